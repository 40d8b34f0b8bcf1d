//! A relay between each site and a provider. It is separate from the relay between the sites, so
//! that an isolated site still reaches its providers.

use super::{ALL_SITES_MAX, CHANNEL_PORT, Deployment, Relay, SITE_STEP, loopback};
use crate::wan::RelayRoute;
use loadgen_common::Failure;
use loadgen_simulators::web::Kind;

/// Offsets within each site's ports, one for each address of the provider.
pub(super) const PORTS: [u16; 2] = [8, 9];
/// Offset from the base port.
pub(super) const CONTROL_PORT: u16 = 7;
/// The ID that stands for the provider at the relay. No site has it.
const PROVIDER_ID: u8 = ALL_SITES_MAX + 1;

/// A simulated provider.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Provider {
    /// The native channel.
    Native,
    /// A provider that speaks HTTPS.
    Wallet(&'static Kind),
}

impl Deployment {
    /// Puts a relay between a provider and the sites, which must not run yet.
    pub async fn provider_relay(&self, provider: Provider, seed: u64) -> Result<Relay, Failure> {
        let targets = match provider {
            Provider::Native => vec![loopback(self.base + CHANNEL_PORT)],
            Provider::Wallet(kind) => self.addresses(kind).to_vec(),
        };
        let mut routes = Vec::new();
        for site in self.all_sites() {
            for (&target, port) in targets.iter().zip(PORTS) {
                let listen = loopback(self.base + u16::from(site - 1) * SITE_STEP + port);
                let [direct, relayed] = [target, listen].map(|address| format!("{address}\""));
                self.rewrite(site, "address of the provider", |text| {
                    text.contains(&direct).then(|| text.replace(&direct, &relayed))
                })?;
                routes.push(RelayRoute { from: site, to: PROVIDER_ID, listen, target });
            }
        }
        self.start_relay(&routes, CONTROL_PORT, seed, "provider-wan.out").await
    }
}
