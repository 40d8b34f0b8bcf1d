//! Opens connections on demand.
//!
//! A site limits the requests in flight on each connection. With a slow provider, a fixed number of
//! connections would therefore limit the rate, however idle the site is.

use super::Session;
use super::link::SiteLink;
use std::rc::Rc;

impl Session {
    /// Opens one more connection to each site that needs it.
    pub(super) fn grow(&self) {
        let Some(limit) = self.options.grow_to else { return };
        let mut state = self.state.borrow_mut();
        for site in &self.sites {
            if needs_another(&state.links, site.id, limit) {
                let link = SiteLink::new(state.links.len(), site, self.options.streams);
                link.keep_connected(&self.state, &self.client);
                state.links.push(link);
                state.sites.iter_mut().for_each(|sites| sites.add_link());
            }
        }
    }
}

/// Whether the site's connections are over half full, which leaves time for a handshake. A site
/// that throttles or rejects a connection gets no more.
fn needs_another(links: &[Rc<SiteLink>], site: u8, limit: usize) -> bool {
    let links = || links.iter().filter(|link| link.site == site);
    let in_flight: u64 = links().map(|link| u64::from(link.in_flight.get())).sum();
    let capacity: Option<u64> = links().map(|link| link.capacity().map(u64::from)).sum();
    links().count() < limit && capacity.is_some_and(|capacity| in_flight * 2 > capacity)
}
