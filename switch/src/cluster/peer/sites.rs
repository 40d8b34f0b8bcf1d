//! Follows the configured sites across reloads.

use std::rc::Rc;

use super::{PeerCore, Peers};
use crate::config::SiteConfig;
use crate::tls;

impl Peers {
    /// Connects to appended sites; `sites` must not be shorter than before. A changed address
    /// applies from the next attempt on, so a mistake breaks no link that works.
    pub fn set_sites(&self, sites: &[SiteConfig]) {
        // Grow these first, so that an accepted site always has its queues.
        self.shared.metrics.grow_peers(sites.len() as u8);
        self.shared.cluster_view.grow(sites.len() as u8);
        self.sites.send_replace(sites.to_vec());
    }
}

impl PeerCore {
    /// Starts a dialler for each other site, now and whenever one is appended.
    pub(super) async fn dial_sites(self: Rc<Self>) {
        let (mut sites, mut started) = (self.sites.clone(), 0);
        loop {
            let count = sites.borrow_and_update().len() as u8;
            self.addresses.grow(count);
            for site in (started + 1..=count).filter(|site| *site != self.settings.hello.site) {
                tokio::task::spawn_local(Rc::clone(&self).keep_connected(site));
            }
            started = count;
            if sites.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) fn site_config(&self, site: u8) -> SiteConfig {
        self.sites.borrow()[usize::from(site) - 1].clone()
    }

    /// The configured site that the peer's certificate names.
    pub(super) fn identify(&self, quic: &quinn::Connection) -> Result<u8, String> {
        let sites = self.sites.borrow();
        let names = sites.iter().map(|site| site.server_name.as_str());
        tls::peer_site(quic, names).map_err(|error| error.to_string())
    }
}
