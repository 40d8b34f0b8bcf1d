//! The simulated services of a deployment: QR orders, code payments and cards go there.

use super::{Deployment, Process, SITE_STEP, here, loopback};
use loadgen_common::Failure;
use loadgen_simulators::web::payer::wallet::{self, Spent};
use loadgen_simulators::web::{Accounts, Kind, console};
use loadgen_simulators::{acquirer, services};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// Each site's offset for notices.
pub(super) const NOTICES_PORT: u16 = 4;
/// The offset of each service's two ports, in the table's order. The last four lie in the ranges of
/// sites 3 to 6, which do not use them.
const SERVICE_PORTS: [u16; 8] = [92, 94, 96, 98, 25, 35, 45, 55];

const _: () = assert!(services::WALLETS.len() < SERVICE_PORTS.len());

/// Each service, and the offsets of its ports.
pub(super) fn ports() -> impl Iterator<Item = (&'static Kind, [u16; 2])> {
    services::all().zip(SERVICE_PORTS.map(|first| [first, first + 1]))
}

/// A simulated service and its faults.
#[derive(Clone, Debug, PartialEq)]
pub struct Served {
    /// Its simulator.
    pub kind: &'static Kind,
    /// As its arguments.
    pub faults: Vec<String>,
}

/// The numbers of a service's channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Channels {
    /// For QR orders.
    pub order: u16,
    /// For barcode payments.
    pub code: u16,
}

impl Channels {
    /// Of a deployment's service at this place, from 0. Sites allow no gap behind the native channel.
    pub const fn at(place: usize) -> Self {
        let order = 2 + 2 * place as u16;
        Self { order, code: order + 1 }
    }
}

impl Deployment {
    /// Starts the services and configures the sites, which must not run yet. Routes prefer the
    /// wallets in this order. The acquirer's host comes last, because it has only one channel.
    pub async fn services(&self, all: &[Served], seed: u64) -> Result<Vec<Process>, Failure> {
        let mut processes = Vec::new();
        if all.is_empty() {
            return Ok(processes);
        }
        let mut entries = String::new();
        for (place, Served { kind, faults }) in all.iter().enumerate() {
            let (name, [first, second]) = (kind.name, self.addresses(kind));
            let config = self.file(&format!("{name}.toml"));
            (kind.create)(&config, first)?;
            if kind.is_wallet() {
                listen_also(&config, second)?;
                let access = format!("[\"https://{first}\", \"https://{second}\"]");
                let Channels { order, code } = Channels::at(place);
                let numbered = kind.channels.replace("ORDER_NUMBER", &order.to_string());
                entries +=
                    &numbered.replace("CODE_NUMBER", &code.to_string()).replace("ACCESS", &access);
            }
            processes.push(self.simulator(name, faults, seed).await?);
        }
        self.name_channels(all, &entries)?;
        Ok(processes)
    }

    /// Starts the services that an earlier run has configured.
    pub async fn resume_services(
        &self,
        all: &[Served],
        seed: u64,
    ) -> Result<Vec<Process>, Failure> {
        let mut processes = Vec::new();
        for Served { kind, faults } in all {
            processes.push(self.simulator(kind.name, faults, seed).await?);
        }
        Ok(processes)
    }

    /// Starts the simulator that `NAME.toml` configures.
    pub(super) async fn simulator(
        &self,
        name: &str,
        faults: &[String],
        seed: u64,
    ) -> Result<Process, Failure> {
        let config = self.file(&format!("{name}.toml"));
        self.write_plan(name, faults)?;
        let mut command = Command::new(here()?);
        command.args(["channel", "--config"]).arg(config).arg(format!("--seed={seed}"));
        command.arg("--plan").arg(self.plan_file(name));
        let (title, output) = (format!("loadgen channel ({name})"), format!("{name}.out"));
        self.printing_ready(&title, command, &output).await
    }

    /// Adds the wallets' `entries` and all that goes with the services to the sites' files.
    fn name_channels(&self, all: &[Served], entries: &str) -> Result<(), Failure> {
        let wallets = all.iter().take_while(|served| served.kind.is_wallet()).count();
        let (routes, number) = (routes(wallets), Channels::at(wallets).order);
        let host = all.get(wallets).map(|host| self.addresses(host.kind));
        let notices =
            |site: u8| loopback(self.base + u16::from(site - 1) * SITE_STEP + NOTICES_PORT);
        for site in self.places() {
            // All notices go to site 1, which forwards those for shards it does not lead.
            let (listen, public) = (notices(site), notices(1));
            let cards =
                host.map(|host| acquirer::drilled::entries(site, number, host)).unwrap_or_default();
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

    /// Where a service listens.
    pub fn addresses(&self, kind: &Kind) -> [SocketAddr; 2] {
        let (_, offsets) = ports().find(|it| it.0 == kind).expect("every kind is in the table");
        offsets.map(|offset| loopback(self.base + offset))
    }

    /// Repays a refund in a service's console; `false`: the service has not closed it.
    pub async fn repay(&self, kind: &Kind, refund: &str) -> Result<bool, Failure> {
        // The first address may be down for good.
        let [_, second] = self.addresses(kind);
        console::repay(second, &self.file(kind.ca), refund).await
    }

    /// What the wallets of a service's last payers show.
    pub async fn spent(&self, kind: &Kind) -> Result<Vec<Spent>, Failure> {
        wallet::ask(self.addresses(kind)[0], &self.file(kind.ca)).await
    }

    /// The merchants' accounts at a service.
    pub fn accounts(&self, kind: &Kind) -> Result<Accounts, Failure> {
        let path = self.file(&format!("{}.toml", kind.name));
        (kind.accounts)(&loadgen_common::config::read(&path)?).ok_or_else(|| {
            Failure::environment(format_args!("{} lacks an account", path.display()))
        })
    }
}

/// Gives a service's file a second address.
fn listen_also(config: &Path, address: SocketAddr) -> Result<(), Failure> {
    let with = |text| format!("also_listen = [\"{address}\"]\n{text}");
    let written =
        std::fs::read_to_string(config).and_then(|text| std::fs::write(config, with(text)));
    written.map_err(|error| {
        Failure::environment(format_args!("cannot change {}: {error}", config.display()))
    })
}

/// The sites' routes to so many wallets.
fn routes(wallets: usize) -> String {
    if wallets == 0 {
        return String::new();
    }
    let codes: Vec<u16> = (0..wallets).map(|place| Channels::at(place).code).collect();
    let orders: Vec<u16> = (0..wallets).map(|place| Channels::at(place).order).collect();
    let any_wallet = if wallets > 1 { "any_wallet = true\n" } else { "" };
    format!(
        "\n[[routes]]\nmethods = [\"MICROPAY\"]\nchannels = {codes:?}\n\n\
         [[routes]]\nmethods = [\"QR_CODE\"]\nchannels = {orders:?}\n{any_wallet}"
    )
}
