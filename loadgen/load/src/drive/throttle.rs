//! The gateway's reaction to THROTTLE: it neither sends nor queues new requests beyond the site's
//! limit.

use super::link::SiteLink;
use super::state::State;
use protocol::message::Throttle;

impl State {
    pub(super) fn on_throttle(&mut self, link: &SiteLink, throttle: Throttle) {
        // A closed loop keeps its fixed number in flight and ignores throttles.
        if !self.options.ignores_throttle && self.closed_loop.is_none() {
            let until_ns = self.now_ns() + u64::from(throttle.duration_ms) * 1_000_000;
            link.throttle.set(Some((throttle.in_flight_max, until_ns)));
            self.is_throttling = true;
        }
    }

    /// Removes expired throttles.
    pub(super) fn end_throttles(&mut self, now_ns: u64) {
        if self.is_throttling {
            for link in &self.links {
                link.throttle.update(|it| it.filter(|(_, until_ns)| now_ns < *until_ns));
            }
            self.is_throttling = self.links.iter().any(|link| link.throttle.get().is_some());
        }
    }

    /// Whether throttles leave no capacity for a new request about payment `k`. With a known leader
    /// only its links count: another site would forward the request there.
    pub(super) fn is_throttled(&self, k: u64) -> bool {
        let leader = self.sites.as_ref().map_or(0, |sites| sites.leader(self.shard(k)));
        let links = self.links.iter().filter(|link| leader == 0 || link.site == leader);
        let mut links = links.filter(|link| link.is_up()).peekable();
        links.peek().is_some()
            && links.all(|link| link.throttle.get().is_some() && !link.has_capacity())
    }
}
