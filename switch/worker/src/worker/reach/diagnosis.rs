//! Diagnoses why the connection to another site (a *link*) is faulty. Does no I/O. Sites talk over
//! QUIC, directly or through a relay site, and detect crashes over a separate TCP connection.

use crate::metrics::PeerMetrics;
use crate::queues::reach::{LinkFault, Path};

/// TCP heartbeats come every second. A connection whose packets are dropped stays open for minutes.
const TCP_SILENT_US: u64 = 2_500_000;
/// A cause is reported after this long. TCP, QUIC and the other sites detect a crash or a partition
/// at different times, and would each suggest a wrong cause meanwhile.
const CONFIRM_US: u64 = 3_000_000;
const LOSS_PERCENT_MIN: u64 = 3;

#[derive(Clone, Copy)]
pub(super) struct Symptoms {
    path: Path,
    reached_by_others: bool,
    has_tcp: bool,
    is_rejected: bool,
    is_lossy: bool,
}

impl Symptoms {
    pub(super) fn of(path: Path, others_reach: bool, link: &PeerMetrics, now_us: u64) -> Self {
        Self {
            path,
            reached_by_others: others_reach,
            has_tcp: link.liveness_up.value() == 1
                && now_us < link.heartbeat_us.value() + TCP_SILENT_US,
            is_rejected: link.rejected.value() == 1,
            is_lossy: link.loss_percent.value() >= LOSS_PERCENT_MIN,
        }
    }

    /// Returns `None` if the link is healthy, or if nothing shows that the site is running.
    fn cause(self) -> Option<LinkFault> {
        match self.path {
            Path::Direct if self.is_lossy => Some(LinkFault::PacketLoss),
            Path::Direct => (!self.has_tcp).then_some(LinkFault::TcpBlocked),
            _ if self.is_rejected => Some(LinkFault::Rejected),
            _ if self.has_tcp => Some(LinkFault::UdpBlocked),
            Path::Via(_) => Some(LinkFault::Cut),
            Path::Down => self.reached_by_others.then_some(LinkFault::Cut),
        }
    }
}

#[derive(Default)]
pub(super) struct Diagnosis {
    suspected: Option<LinkFault>,
    since_us: u64,
}

impl Diagnosis {
    /// Returns the confirmed cause.
    pub(super) fn update(&mut self, symptoms: Symptoms, now_us: u64) -> Option<LinkFault> {
        if self.suspected != symptoms.cause() {
            *self = Self { suspected: symptoms.cause(), since_us: now_us };
        }
        self.suspected.filter(|_| now_us >= self.since_us + CONFIRM_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LinkFault::*;

    /// Returns the causes reported in the ten seconds after a fault. The TCP connection stays open.
    fn reported(path: Path, others_reach: bool, tick: fn(&PeerMetrics, u64)) -> Vec<LinkFault> {
        let (link, mut diagnosis) = (PeerMetrics::default(), Diagnosis::default());
        link.liveness_up.set(1);
        let update = |now_us| {
            tick(&link, now_us);
            diagnosis.update(Symptoms::of(path, others_reach, &link, now_us), now_us)
        };
        let mut causes: Vec<_> = (0..10_000_000).step_by(100_000).filter_map(update).collect();
        causes.dedup();
        causes
    }

    #[test]
    fn each_fault_is_reported_with_its_own_cause_only() {
        let beats = |link: &PeerMetrics, now_us| link.heartbeat_us.set(now_us);
        assert_eq!(reported(Path::Direct, true, beats), []);
        assert_eq!(reported(Path::Down, false, |_, _| ()), [], "the site is down");
        assert_eq!(reported(Path::Down, true, |_, _| ()), [Cut]);
        assert_eq!(reported(Path::Via(3), true, |_, _| ()), [Cut]);
        assert_eq!(reported(Path::Via(3), true, beats), [UdpBlocked]);
        assert_eq!(reported(Path::Down, false, beats), [UdpBlocked]);
        assert_eq!(reported(Path::Direct, true, |_, _| ()), [TcpBlocked]);
        assert_eq!(reported(Path::Direct, true, |it, _| it.loss_percent.set(10)), [PacketLoss]);
        assert_eq!(reported(Path::Down, true, |it, _| it.rejected.set(1)), [Rejected]);
    }
}
