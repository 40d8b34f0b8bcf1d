//! Reports a round trip that is too long for the timeouts, and its cause.
//!
//! QUIC's round trip includes the time that packets wait for the worker at both ends. The liveness
//! threads do no other work, so their probes measure the link alone.

use tracing::error;

use super::{PeerCore, Settings};
use crate::metrics::reach::LatencyCause;
use crate::queues::reach::Path;

/// Ticks in a row with too long a round trip before payswitch reports it. One lost packet does not
/// make a site distant.
const FAR_TICKS: u32 = 10;
/// Ticks before a cause is named. They span three probes: the first may predate the delay, and a
/// busy host may delay one.
const CAUSE_TICKS: u32 = 25;

/// An unbroken run of ticks with too long a round trip.
#[derive(Default)]
pub(super) struct Episode {
    ticks: u32,
    /// Ticks in a row at which the last probe was slow too.
    slow_ticks: u32,
    cause: Option<LatencyCause>,
}

impl Episode {
    fn extend(&mut self, probe_us: u64, limit_us: u64) {
        // Over a link this close to the limit, even idle sites exceed it.
        let is_slow = probe_us > limit_us / 5 * 4;
        self.ticks = self.ticks.saturating_add(1);
        self.slow_ticks = if is_slow { self.slow_ticks.saturating_add(1) } else { 0 };
        self.cause = match self.slow_ticks {
            _ if self.ticks < CAUSE_TICKS => None,
            0 if probe_us == 0 => Some(LatencyCause::Unknown),
            0 => Some(LatencyCause::BusySite),
            CAUSE_TICKS.. => Some(LatencyCause::SlowLink),
            _ => self.cause,
        };
    }
}

impl PeerCore {
    /// Records a tick's round trip. Logs each cause once.
    pub(super) fn check_latency(&self, site: u8, episode: &mut Episode, round_trip_us: u64) {
        let Some(metrics) = self.metrics(site) else { return };
        let Settings { round_trip_max_us, hello, .. } = &self.settings;
        // A relay's detour says nothing about the distance.
        let route = self.shared.cluster_view.route(site);
        if round_trip_us > *round_trip_max_us && route.is_some_and(|it| it.path() == Path::Direct) {
            episode.extend(metrics.probe_us.value(), *round_trip_max_us);
        } else {
            *episode = Episode::default();
        }
        metrics.latency_cause.set(episode.cause.unwrap_or(LatencyCause::Unknown) as u64);
        metrics.too_far.set((episode.ticks >= FAR_TICKS).into());
        if let Some(cause) = episode.cause
            && !self.peer(site).logged_causes[cause as usize].replace(true)
        {
            error!(
                peer = site,
                "peer site {site}: {} for the configured timeouts: its round trip is {:.1} ms, \
                 but an election timeout of {} ms allows {:.1} ms. Payments and failovers are \
                 slower: {}",
                if cause == LatencyCause::BusySite { "TOO BUSY" } else { "TOO FAR" },
                round_trip_us as f64 / 1e3,
                hello.election_us / 1_000,
                *round_trip_max_us as f64 / 1e3,
                cause.text()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The causes in order of appearance, given each second's probe and a limit of 13 ms.
    fn causes(probes_ms: &[u64]) -> Vec<LatencyCause> {
        let (mut episode, mut causes) = (Episode::default(), Vec::new());
        for probe_us in probes_ms.iter().flat_map(|ms| [ms * 1_000; 10]) {
            episode.extend(probe_us, 13_000);
            causes.extend(episode.cause);
        }
        causes.dedup();
        causes
    }

    #[test]
    fn probes_distinguish_a_busy_site_from_a_slow_link() {
        use LatencyCause::{BusySite, SlowLink, Unknown};
        assert_eq!(causes(&[1, 1, 1, 20, 20, 1]), [BusySite], "some probes were delayed");
        assert_eq!(causes(&[1, 50, 50, 50]), [SlowLink], "the first probe predates the delay");
        assert_eq!(causes(&[12, 12, 12]), [SlowLink], "the link leaves no margin");
        assert_eq!(causes(&[1, 1, 1, 50, 50, 50, 1]), [BusySite, SlowLink, BusySite]);
        assert_eq!(causes(&[0, 0, 0]), [Unknown], "the peer returns no probes");
    }
}
