//! Tracks the leaders that one gateway knows of, and encodes the changes for it.
//!
//! It stores the last state sent instead of a queue of updates. A gateway that does not read
//! therefore costs nothing, and gets the newest state when it reads again.

use protocol::message::{CutOff, ForcedQuorum, Hello, LEADERS_MAX, Leader, Leaders};

use crate::queues::cluster_view::ClusterView;

/// The leaders that were last sent to a gateway.
#[derive(Default)]
pub struct LeaderUpdates {
    /// The cluster view's change count at the last check.
    changes: Option<u64>,
    /// The term and leader of each shard.
    shards: Vec<(u64, u8)>,
    forced_quorum: ForcedQuorum,
    cut_off: CutOff,
}

impl LeaderUpdates {
    /// Appends the HELLO. It names the sites that were forced out, so that the gateway leaves them
    /// before it uses this site.
    pub fn greet(&mut self, hello: &Hello, cluster_view: &ClusterView, out: &mut Vec<u8>) {
        self.forced_quorum = ForcedQuorum(cluster_view.forced_out());
        self.forced_quorum.encode_hello(hello, out);
    }

    /// Appends frames for the leaders that were not sent yet, if any, and marks them as sent.
    /// Shards without a leader are skipped: their next leader is announced soon enough.
    pub fn encode_changes(&mut self, cluster_view: &ClusterView, out: &mut Vec<u8>) {
        let forced_quorum = ForcedQuorum(cluster_view.forced_out());
        if std::mem::replace(&mut self.forced_quorum, forced_quorum) != forced_quorum {
            forced_quorum.encode_leaders(out);
        }
        let cut_off = CutOff(cluster_view.is_cut_off());
        if std::mem::replace(&mut self.cut_off, cut_off) != cut_off {
            cut_off.encode_leaders(out);
        }
        // The count rises after publication, so the next call sees any change missed here.
        let changes = Some(cluster_view.changes());
        if self.changes == changes {
            return;
        }
        self.changes = changes;
        self.shards.resize(cluster_view.shards(), (0, 0));
        let mut fresh = Vec::new();
        for (shard, known) in (0..).zip(&mut self.shards) {
            let (term, site) = cluster_view.leader_of(shard);
            if site != 0 && *known != (term, site) {
                *known = (term, site);
                fresh.push(Leader { shard, site, term });
            }
        }
        for chunk in fresh.chunks(LEADERS_MAX) {
            Leaders::encode_frame(chunk, 0, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::frame::Splitter;
    use protocol::message::kind;

    fn read(frames: &[u8]) -> Vec<(u16, u8, u64)> {
        let mut found = Vec::new();
        Splitter::new()
            .push(frames, |header, body| {
                assert_eq!((header.kind, header.correlation), (kind::LEADER, 0));
                let leaders = Leaders::decode(body).unwrap();
                found.extend(leaders.iter().map(|leader| (leader.shard, leader.site, leader.term)));
            })
            .unwrap();
        found
    }

    #[test]
    fn only_the_newest_changes_are_sent() {
        let cluster_view = ClusterView::new(1, 3, 4);
        let (mut known, mut frames) = (LeaderUpdates::default(), Vec::new());
        let mut updates = |cluster_view: &ClusterView| {
            frames.clear();
            known.encode_changes(cluster_view, &mut frames);
            read(&frames)
        };
        assert_eq!(updates(&cluster_view), []);
        cluster_view.publish_leader(0, 4, 2);
        cluster_view.publish_leader(3, 5, 1);
        assert_eq!(updates(&cluster_view), [(0, 2, 4), (3, 1, 5)]);
        assert_eq!(updates(&cluster_view), [], "told already");
        // Several changes happen while the gateway does not read.
        cluster_view.publish_leader(0, 5, 0);
        cluster_view.publish_leader(0, 6, 3);
        cluster_view.publish_leader(3, 6, 0);
        assert_eq!(updates(&cluster_view), [(0, 3, 6)], "without a leader there is no news");
        cluster_view.publish_leader(3, 6, 1);
        assert_eq!(updates(&cluster_view), [(3, 1, 6)]);
        assert_eq!(
            read(&{
                let mut all = Vec::new();
                LeaderUpdates::default().encode_changes(&cluster_view, &mut all);
                all
            }),
            [(0, 3, 6), (3, 1, 6)],
            "a new connection is told everything"
        );
    }

    #[test]
    fn a_forced_quorum_that_the_site_learns_of_later_is_sent_once() {
        let cluster_view = ClusterView::new(4, 4, 1);
        let (mut known, mut frames) = (LeaderUpdates::default(), Vec::new());
        known.encode_changes(&cluster_view, &mut frames);
        let changes = cluster_view.changes();
        cluster_view.publish_forced_out(1 << 1 | 1 << 2);
        assert_ne!(cluster_view.changes(), changes, "nothing would wake the connections");
        (0..2).for_each(|_| known.encode_changes(&cluster_view, &mut frames));
        let mut sent = Vec::new();
        Splitter::new().push(&frames, |_, body| sent.push(ForcedQuorum::of_leaders(body))).unwrap();
        assert_eq!(sent, [ForcedQuorum(0b11)]);
    }

    #[test]
    fn the_largest_cluster_fits_a_frame() {
        let cluster_view = ClusterView::new(1, 3, 900);
        (0..900).for_each(|shard| assert!(cluster_view.publish_leader(shard, 7, 1)));
        let mut frames = Vec::new();
        LeaderUpdates::default().encode_changes(&cluster_view, &mut frames);
        assert_eq!(read(&frames).len(), 900);
    }
}
