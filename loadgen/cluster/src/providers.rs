//! A deployment's simulated providers, which take QR code, barcode and card payments.

use super::process::POLL;
use super::{Deployment, Process, SITE_STEP, loadgen_path, loopback};
use futures_util::future::try_join_all;
use loadgen_common::Failure;
use loadgen_simulators::web::payer::wallet::{self, PaidCharge};
use loadgen_simulators::web::{Accounts, Kind, console};
use loadgen_simulators::{acquirer, providers, qfpay, wechatpay};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;

/// The offset of the callback port within each site's ports.
pub(super) const CALLBACKS_PORT: u16 = 4;
/// The offset of each provider's two ports, in the order of `providers::all`. The last four
/// lie in the ranges of sites 3 to 6, which do not use them.
const PROVIDER_PORTS: [u16; 8] = [92, 94, 96, 98, 25, 35, 45, 55];

const _: () = assert!(providers::COUNT <= PROVIDER_PORTS.len());

/// Returns each provider with the offsets of its ports.
pub(super) fn ports() -> impl Iterator<Item = (&'static Kind, [u16; 2])> {
    providers::all().zip(PROVIDER_PORTS.map(|first| [first, first + 1]))
}

/// A simulated provider and its faults.
#[derive(Clone, Debug, PartialEq)]
pub struct ProviderSetup {
    /// Its simulator.
    pub kind: &'static Kind,
    /// The faults, as the simulator's command-line arguments.
    pub faults: Vec<String>,
}

/// The IDs of a provider's channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelIds {
    /// For QR orders.
    pub order: u16,
    /// For barcode payments.
    pub barcode: u16,
}

impl ChannelIds {
    /// Returns the IDs of the provider at `index`. They follow the native channel without a gap.
    pub const fn at(index: usize) -> Self {
        let order = 2 + 2 * index as u16;
        Self { order, barcode: order + 1 }
    }
}

impl Deployment {
    /// Starts the providers and configures the sites, which must not run yet. Routes prefer the
    /// wallets in this order. The acquirer's host comes last, because it has only one channel.
    pub async fn start_providers(
        &self,
        all: &[ProviderSetup],
        seed: u64,
    ) -> Result<Vec<Process>, Failure> {
        if all.is_empty() {
            return Ok(Vec::new());
        }
        self.wait_for("the simulators to generate their keys", self.create_providers(all)).await?;
        let mut entries = String::new();
        for (index, ProviderSetup { kind, .. }) in all.iter().enumerate() {
            if kind.is_wallet() {
                let [first, second] = self.addresses(kind);
                listen_also(&self.file(&format!("{}.toml", kind.name)), second)?;
                let access = format!("[\"https://{first}\", \"https://{second}\"]");
                let ChannelIds { order, barcode } = ChannelIds::at(index);
                let numbered = kind.channels.replace("ORDER_NUMBER", &order.to_string());
                entries += &numbered
                    .replace("CODE_NUMBER", &barcode.to_string())
                    .replace("ACCESS", &access);
            }
        }
        self.configure_channels(all, &entries)?;
        self.resume_providers(all, seed).await
    }

    /// Writes the providers' configurations and keys. RSA keys take seconds, so each has a thread.
    async fn create_providers(&self, all: &[ProviderSetup]) -> Result<(), Failure> {
        let spawn = |&ProviderSetup { kind, .. }: &ProviderSetup| {
            let config = self.file(&format!("{}.toml", kind.name));
            let [address, _] = self.addresses(kind);
            std::thread::spawn(move || (kind.create)(&config, address).map(drop))
        };
        let mut threads = Writers(all.iter().map(spawn).collect());
        while !threads.0.iter().all(JoinHandle::is_finished) {
            tokio::time::sleep(POLL).await;
        }
        threads.join()
    }

    /// Starts providers that are already configured, side by side.
    pub async fn resume_providers(
        &self,
        all: &[ProviderSetup],
        seed: u64,
    ) -> Result<Vec<Process>, Failure> {
        try_join_all(all.iter().map(|it| self.start_simulator(it.kind.name, &it.faults, seed)))
            .await
    }

    /// Starts the simulator that `NAME.toml` configures.
    pub(super) async fn start_simulator(
        &self,
        name: &str,
        faults: &[String],
        seed: u64,
    ) -> Result<Process, Failure> {
        let config = self.file(&format!("{name}.toml"));
        self.write_plan(name, faults)?;
        let mut command = Command::new(loadgen_path()?);
        command.args(["channel", "--config"]).arg(config).arg(format!("--seed={seed}"));
        command.arg("--plan").arg(self.plan_file(name));
        let (title, output) = (format!("loadgen channel ({name})"), format!("{name}.out"));
        self.start_until_ready(&title, command, &output).await
    }

    /// Adds the wallets' `entries`, the card channel, routes and callbacks to the sites' files.
    fn configure_channels(&self, all: &[ProviderSetup], entries: &str) -> Result<(), Failure> {
        let wallets = all.iter().take_while(|provider| provider.kind.is_wallet()).count();
        let (routes, card_id) = (routes(&all[..wallets]), ChannelIds::at(wallets).order);
        let host = all.get(wallets).map(|host| self.addresses(host.kind));
        let callbacks =
            |site: u8| loopback(self.base + u16::from(site - 1) * SITE_STEP + CALLBACKS_PORT);
        for site in self.all_sites() {
            // All callbacks go to site 1, which forwards those for shards it does not lead.
            let (listen, public) = (callbacks(site), callbacks(1));
            let cards = host
                .map(|host| acquirer::drill_config::entries(site, card_id, host))
                .unwrap_or_default();
            let entries = format!(
                "{entries}{cards}{routes}\n[notices]\nlisten = \"{listen}\"\n\
                 public = \"http://{public}/notice\"\n\n[[gateways]]"
            );
            self.rewrite(site, "[[gateways]]", |text| {
                text.contains("[[gateways]]").then(|| text.replacen("[[gateways]]", &entries, 1))
            })?;
        }
        Ok(())
    }

    /// Returns the addresses at which a provider listens.
    pub fn addresses(&self, kind: &Kind) -> [SocketAddr; 2] {
        let (_, offsets) = ports().find(|it| it.0 == kind).expect("every kind is in the table");
        offsets.map(|offset| loopback(self.base + offset))
    }

    /// Repays a closed refund in a provider's console. Returns `false` if it is not closed.
    pub async fn repay(&self, kind: &Kind, refund: &str) -> Result<bool, Failure> {
        // The first address may be down for good.
        let [_, second] = self.addresses(kind);
        console::repay(second, &self.file(kind.ca), refund).await
    }

    /// Returns what the wallets of a provider's most recent payers show.
    pub async fn spent(&self, kind: &Kind) -> Result<Vec<PaidCharge>, Failure> {
        wallet::fetch(self.addresses(kind)[0], &self.file(kind.ca)).await
    }

    /// The merchants' accounts at a provider.
    pub fn accounts(&self, kind: &Kind) -> Result<Accounts, Failure> {
        self.read_accounts(kind, kind.accounts)
    }

    /// The merchants' accounts at WeChat Pay's global API.
    pub fn global_accounts(&self) -> Result<Accounts, Failure> {
        self.read_accounts(&wechatpay::KIND, wechatpay::global_accounts)
    }

    fn read_accounts(
        &self,
        kind: &Kind,
        pick: fn(&toml::Table) -> Option<Accounts>,
    ) -> Result<Accounts, Failure> {
        let path = self.file(&format!("{}.toml", kind.name));
        pick(&loadgen_common::config::read(&path)?).ok_or_else(|| {
            Failure::environment(format_args!("{} lacks an account", path.display()))
        })
    }
}

/// Threads that write to a deployment's folder. They must end before an interruption removes it.
struct Writers(Vec<JoinHandle<Result<(), Failure>>>);

impl Writers {
    fn join(&mut self) -> Result<(), Failure> {
        let panicked = |_| Failure::environment("cannot create a simulator's keys");
        self.0.drain(..).map(|it| it.join().map_err(panicked).flatten()).fold(Ok(()), Result::and)
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        drop(self.join());
    }
}

/// Adds a second listening address to a provider's configuration.
fn listen_also(config: &Path, address: SocketAddr) -> Result<(), Failure> {
    let with = |text| format!("also_listen = [\"{address}\"]\n{text}");
    let written =
        std::fs::read_to_string(config).and_then(|text| std::fs::write(config, with(text)));
    written.map_err(|error| {
        Failure::environment(format_args!("cannot change {}: {error}", config.display()))
    })
}

/// Returns the sites' `[[routes]]` entries for these wallets.
fn routes(all: &[ProviderSetup]) -> String {
    let wallets = all.len();
    if wallets == 0 {
        return String::new();
    }
    let barcodes: Vec<u16> = (0..wallets).map(|index| ChannelIds::at(index).barcode).collect();
    let orders: Vec<u16> = (0..wallets).map(|index| ChannelIds::at(index).order).collect();
    let any_wallet = if wallets > 1 { "any_wallet = true\n" } else { "" };
    // QFPay's orders may not have the checkout's scene.
    let has_qfpay = all.iter().any(|it| *it.kind == qfpay::KIND);
    let scenes = if has_qfpay { "scenes = [\"POS\", \"APP\"]\n" } else { "" };
    format!(
        "\n[[routes]]\nmethods = [\"MICROPAY\"]\nchannels = {barcodes:?}\n\n\
         [[routes]]\nmethods = [\"QR_CODE\"]\nchannels = {orders:?}\n{any_wallet}{scenes}"
    )
}
