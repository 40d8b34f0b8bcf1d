//! The front's gateway client of the sites. It is replaced when certificates are reloaded or a
//! site's name resolves to a new address. Requests in flight finish on the old client.

use super::problem::{NO_SITE, Problem};
use crate::config::Address;
use crate::config::http::GatewaySite;
use crate::lookup::look_up;
use protocol::client::{Client, ClientConfig, ConnectError, Site};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::sleep;
use tracing::warn;

/// How long a request waits for a site while none is connected. Nothing is sent meanwhile.
const REACH_MAX: Duration = Duration::from_secs(5);
/// How often names are looked up.
const LOOK_UP_EVERY: Duration = Duration::from_secs(10);
/// The placeholder for a name that is not resolved yet. Nothing is sent to it.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The sites in the client's form. [`Way::follow`] resolves their names later, so that a
/// certificate reload does not wait for DNS.
pub(super) fn sites(sites: &[GatewaySite]) -> Vec<Site> {
    let site = |site: &GatewaySite| Site {
        address: match site.address {
            Address::Ip(address) => address,
            Address::Name { .. } => NOWHERE,
        },
        server_name: site.server_name.clone(),
    };
    sites.iter().map(site).collect()
}

pub(super) struct Way(Mutex<(ClientConfig, Client)>);

impl Way {
    /// Needs a runtime.
    pub(super) fn open(config: ClientConfig) -> Result<Self, ConnectError> {
        let client = Client::open(config.clone())?;
        Ok(Self(Mutex::new((config, client))))
    }

    fn lock(&self) -> MutexGuard<'_, (ClientConfig, Client)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn client_now(&self) -> Client {
        self.lock().1.clone()
    }

    /// The client, once it reaches a site: one may just be starting.
    pub(super) async fn client(&self) -> Result<Client, Problem> {
        let client = self.client_now();
        // Drop the cause: callers could do nothing about it.
        client.greeted(REACH_MAX).await.map_err(|_| NO_SITE)?;
        Ok(client)
    }

    /// Requests from now on go over a client with these settings. Needs a runtime.
    pub(super) fn replace(&self, mut config: ClientConfig) {
        for (new, known) in config.sites.iter_mut().zip(&self.lock().0.sites) {
            if new.address == NOWHERE {
                new.address = known.address;
            }
        }
        match Client::open(config.clone()) {
            Ok(client) => *self.lock() = (config, client),
            Err(error) => warn!("the HTTP front keeps its connections to the sites: {error}"),
        }
    }

    pub(super) fn sites_up(&self) -> usize {
        self.client_now().sites().iter().filter(|site| site.is_ok()).count()
    }

    /// Re-resolves the sites' names periodically. Returns at once if all have IP addresses.
    pub(super) async fn follow(&self, sites: &[GatewaySite]) {
        while sites.iter().any(|site| matches!(site.address, Address::Name { .. })) {
            let mut config = self.lock().0.clone();
            let mut has_moved = false;
            for (site, known) in sites.iter().zip(&mut config.sites) {
                // If the lookup fails, keep the old address.
                let Ok(found) = look_up(&site.address).await else { continue };
                if let Some(first) = found.first().filter(|_| !found.contains(&known.address)) {
                    (known.address, has_moved) = (*first, true);
                }
            }
            if has_moved {
                self.replace(config);
            }
            sleep(LOOK_UP_EVERY).await;
        }
    }
}
