//! Channels that only some merchants use. Each has its own instance of a wallet's simulator, so
//! that its faults reach no other channel.

use super::{Channels, Deployment, Process, Served};
use loadgen_common::Failure;
use loadgen_simulators::web::{Kind, ledger};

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
                let process = self.instance(kind, name, seed).await?;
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

    /// Starts another simulator of a wallet, on any free ports.
    async fn instance(&self, kind: &Kind, name: &str, seed: u64) -> Result<Process, Failure> {
        let dir = "data/channel";
        let own_dir = ledger::instance_dir(dir.as_ref(), name);
        let mut config = self.read(&format!("{}.toml", kind.name))?;
        for address in self.addresses(kind) {
            config = config.replace(&address.to_string(), "127.0.0.1:0");
        }
        self.write(&format!("{name}.toml"), &config.replace(dir, &own_dir.to_string_lossy()))?;
        self.simulator(name, &["--log-requests".to_owned()], seed).await
    }
}
