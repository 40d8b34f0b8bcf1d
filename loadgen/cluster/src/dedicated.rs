//! Channels that have their own instance of a simulator, so that its faults reach no other channel.

use super::{Channels, Deployment, Process, Served};
use loadgen_common::Failure;
use loadgen_simulators::acquirer::{self, drilled};
use loadgen_simulators::web::{Kind, ledger};

/// The name of a second acquirer's simulator, channel and account set.
pub const SECOND_ACQUIRER: &str = "second";
/// The first of the routes that all merchants share.
const SHARED_ROUTES: &str = "\n[[routes]]\nmethods = [\"MICROPAY\"]";
/// With more routes, the signatures of idle channels' probes would take a core, so these get rare.
const PROBED_ROUTES_MAX: usize = 12;

/// A route of its own for some merchants.
#[derive(Clone, Debug)]
pub struct DedicatedRoute {
    /// One of the deployment's wallets, whose keys and accounts the instances share.
    pub kind: &'static Kind,
    /// It takes barcodes, not QR orders.
    pub is_barcode: bool,
    /// Their IDs.
    pub merchants: Vec<String>,
    /// The names of its channels and their fault plans, in order of preference.
    pub channels: Vec<String>,
}

impl Deployment {
    /// Adds routes to sites that have these `wallets`, and do not run yet. Returns each channel's
    /// name and simulator.
    pub async fn dedicate(
        &self,
        wallets: &[Served],
        routes: &[DedicatedRoute],
        seed: u64,
    ) -> Result<Vec<(String, Process)>, Failure> {
        let (mut instances, mut entries) = (Vec::new(), String::new());
        let probes = if routes.len() > PROBED_ROUTES_MAX { "idle_probe_ms = 60000\n" } else { "" };
        for DedicatedRoute { kind, is_barcode, merchants, channels } in routes {
            let (product, method) =
                if *is_barcode { ("code", "MICROPAY") } else { ("order", "QR_CODE") };
            let keys = kind.channels.lines().find(|it| it.starts_with("keys")).unwrap_or_default();
            let mut numbers = Vec::new();
            for name in channels {
                let number = Channels::at(wallets.len()).order + instances.len() as u16;
                let process = self.instance(kind, name, seed, |config| config).await?;
                let ready = process.printed();
                let access: Vec<_> =
                    ready.split([' ', ',']).filter(|it| it.contains("://")).collect();
                entries += &format!(
                    "\n[[channels]]\nnumber = {number}\nname = {name:?}\nkind = {:?}\n\
                     product = {product:?}\n{keys}\naccess = {access:?}\nca = {:?}\n{probes}",
                    kind.name, kind.ca
                );
                numbers.push(number);
                instances.push((name.clone(), process));
            }
            entries += &format!(
                "\n[[routes]]\nmerchants = {merchants:?}\nmethods = [{method:?}]\n\
                 channels = {numbers:?}\n"
            );
        }
        if !routes.is_empty() {
            self.configure(SHARED_ROUTES, &(entries + SHARED_ROUTES))?;
        }
        Ok(instances)
    }

    /// Gives half of the cards to a second acquirer, which has another terminal and the same vault.
    /// The first must be the only service, and the sites must not run yet.
    pub async fn add_acquirer(&self, seed: u64) -> Result<(String, Process), Failure> {
        let terminal = format!("{:?}", drilled::OTHER_TERMINAL);
        let with_terminal = |text: String| text.replace(drilled::TERMINALS, &terminal);
        let process = self.instance(&acquirer::KIND, SECOND_ACQUIRER, seed, with_terminal).await?;
        let host = process.printed().split(['/', ',']).find_map(|it| it.parse().ok());
        let host = host.ok_or_else(|| process.failure("printed no address"))?;
        // Only different institution IDs tell the sites that trace numbers cannot collide.
        for (dialect, _) in acquirer::PROFILES {
            let profile = self.read(&format!("channels/acquirer-{dialect}.toml"))?;
            let profile = profile.replace("\nacquirer = \"1", "\nacquirer = \"7");
            self.write(&format!("channels/other-acquirer-{dialect}.toml"), &profile)?;
        }
        let [_, vault] = self.addresses(&acquirer::KIND);
        let names = format!("name = {SECOND_ACQUIRER:?}\naccount_set = {SECOND_ACQUIRER:?}");
        let route = "\n[[routes]]\nmethods = [\"CARD\"]\nchannels = [2]\n";
        for site in self.places() {
            let entries = with_terminal(drilled::entries(site, 3, [host, vault]))
                .replace("name = \"cards\"", &names)
                .replace("keys = \"channels/", "keys = \"channels/other-")
                .replace("channels = [3]", "channels = [2, 3]\nweights = [50, 50]");
            self.rewrite(site, "route for cards", |text| {
                text.contains(route).then(|| text.replace(route, &entries))
            })?;
        }
        Ok((SECOND_ACQUIRER.to_owned(), process))
    }

    /// Starts another simulator of a service on any free ports, with a changed copy of its file.
    async fn instance(
        &self,
        kind: &Kind,
        name: &str,
        seed: u64,
        change: impl Fn(String) -> String,
    ) -> Result<Process, Failure> {
        let dir = "data/channel";
        let own_dir = ledger::instance_dir(dir.as_ref(), name);
        let mut config = change(self.read(&format!("{}.toml", kind.name))?);
        for address in self.addresses(kind) {
            config = config.replace(&address.to_string(), "127.0.0.1:0");
        }
        self.write(&format!("{name}.toml"), &config.replace(dir, &own_dir.to_string_lossy()))?;
        self.simulator(name, &["--log-requests".to_owned()], seed).await
    }
}
