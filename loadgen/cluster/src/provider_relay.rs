//! A relay between each site and a provider. It is separate from the relay between the sites, so
//! that an isolated site still reaches its providers.

use super::{CHANNEL_PORT, Deployment, PLACES_MAX, Relay, SITE_STEP, loopback};
use crate::wan::Link;
use loadgen_common::Failure;
use loadgen_simulators::web::Kind;

/// Offsets within each site's ports, one for each address of the provider.
pub(super) const PORTS: [u16; 2] = [8, 9];
/// Offset from the base port.
pub(super) const CONTROL_PORT: u16 = 7;
/// The provider's number at the relay, which no site has.
const NUMBER: u8 = PLACES_MAX + 1;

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
        let mut links = Vec::new();
        for site in self.places() {
            for (&target, port) in targets.iter().zip(PORTS) {
                let listen = loopback(self.base + u16::from(site - 1) * SITE_STEP + port);
                let [direct, relayed] = [target, listen].map(|address| format!("{address}\""));
                self.rewrite(site, "address of the provider", |text| {
                    text.contains(&direct).then(|| text.replace(&direct, &relayed))
                })?;
                links.push(Link { from: site, to: NUMBER, listen, target });
            }
        }
        self.start_relay(&links, CONTROL_PORT, seed, "provider-wan.out").await
    }
}
