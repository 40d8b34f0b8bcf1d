//! Followers that catch up by a snapshot instead of blocks, and crashes during the installation.

use super::super::members::mask;
use super::recovery::{History, recovered};
use super::*;
use protocol::id::ShortText;

impl Site {
    /// Takes a checkpoint and offers it to followers.
    fn checkpoint(&mut self) -> Base {
        let base = self.replica.base().expect("a chain value");
        self.replica.offer_snapshot(base);
        base
    }

    /// Installs a snapshot, and returns the messages that are sent before the log has it.
    fn install(&mut self, sending: &SnapshotSend) -> Vec<Message> {
        let SnapshotSend { term, base, .. } = *sending;
        assert!(self.replica.would_install(1, term, &base));
        self.replica.install(1, term, &base, &mut self.out);
        self.turn()
    }

    /// Replays the durable frames of the site's log from a checkpoint.
    fn recovers(&self, config: ReplicaConfig, base: Base) -> Result<Replica, ReplayError> {
        let read = replay(config, base, &self.log[..self.durable], None);
        read.map(|(_, recovering)| recovering.start())
    }
}

/// Site 3 was unreachable while the others committed ten blocks, wrote checkpoints and compacted
/// the log. Two more blocks followed.
fn left_behind() -> (Cluster, SnapshotSend) {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![3];
    for number in 0..10 {
        cluster.commit(1, &[number]);
    }
    let base = cluster.site(1).checkpoint();
    cluster.site(1).replica.compacted(base.index);
    for number in 10..12 {
        cluster.commit(1, &[number]);
    }
    cluster.cut.clear();
    cluster.ticks(20);
    let sendings = std::mem::take(&mut cluster.site(1).out.snapshots);
    assert_eq!(sendings.len(), 1, "asked for once");
    assert_eq!((sendings[0].site, sendings[0].base), (3, base));
    assert!(cluster.site(1).replica.awaits_snapshot(&sendings[0]));
    (cluster, sendings[0])
}

#[test]
fn a_late_rejection_does_not_make_a_current_follower_wait_for_a_snapshot() {
    let mut cluster = Cluster::with_leader(3);
    for number in 0..3 {
        cluster.commit(1, &[number]);
    }
    let leader = cluster.site(1);
    let base = leader.checkpoint();
    leader.replica.compacted(base.index);
    assert_eq!(leader.replica.matched(3), Some(base.index));
    leader.replica.report_unreachable(3);
    // Sent while the follower still lacked two blocks, and overtaken by their acknowledgement.
    let mut late = message(MessageType::MsgAppendResponse, 3, 1, base.term);
    (late.reject, late.index) = (true, base.index);
    (late.reject_hint, late.log_term) = (base.index - 2, base.term);
    leader.replica.receive(late);
    cluster.commit(1, &[3]);
    cluster.ticks(10);
    assert!(cluster.site(1).out.snapshots.is_empty());
    assert_eq!(cluster.blocks(3), [[0], [1], [2], [3]]);
}

#[test]
fn a_snapshot_is_acknowledged_once_the_log_records_it() {
    let (mut cluster, sending) = left_behind();
    let site = cluster.site(3);
    site.stuck = true;
    let before = site.install(&sending);
    let is_ack = |m: &Message| m.get_msg_type() == MessageType::MsgAppendResponse && !m.reject;
    assert!(!before.iter().any(is_ack), "not before the log has it");
    assert_eq!(site.restored, Some(sending.base.index));
    site.stuck = false;
    cluster.run_until_idle();
    cluster.ticks(10);
    assert!(
        !cluster.site(1).replica.awaits_snapshot(&sending)
            && cluster.site(1).replica.has_installed(&sending)
    );
    assert_eq!(cluster.blocks(3), [[10], [11]], "what came since, from the log");
    let base = cluster.site(1).replica.base();
    assert_eq!(cluster.site(3).replica.base(), base, "the chain goes on");
    assert!(!cluster.site(3).replica.would_install(1, sending.term, &sending.base));

    // A restart from the checkpoint and the log gives the same state.
    let received = Base { received: true, ..sending.base };
    let again = cluster.site(3).recovers(config(3, 3), received).unwrap();
    assert_eq!(again.last(), base.unwrap().index);
    let none = cluster.site(3).recovers(config(3, 3), beginning(&config(3, 3))).map(drop);
    assert_eq!(none, Err(ReplayError::Missing { shard: 0, base: 0, found: received.index + 1 }));
    // The site can also lead.
    cluster.cut = vec![1];
    cluster.ticks(100);
    cluster.cut = vec![2];
    cluster.ticks(300);
    assert!(cluster.leader().is_some());
}

#[test]
fn after_a_crash_during_installation_the_log_restarts_at_the_snapshot() {
    let (mut cluster, sending) = left_behind();
    // The file is durable, and nothing else.
    let received = Base { received: true, ..sending.base };
    let result = cluster.site(3).recovers(config(3, 3), sending.base).map(drop);
    let ends = ReplayError::EndsBefore { shard: 0, base: received.index, last: 1 };
    assert_eq!(result, Err(ends), "a state of its own would be there by mistake");
    let replica = cluster.site(3).recovers(config(3, 3), received).unwrap();
    assert_eq!((replica.applied(), replica.last()), (received.index, received.index));
    let (log, lsn) = (cluster.site(3).log.clone(), cluster.site(3).lsn);
    let mut site = Site::with_replica(replica);
    (site.durable, site.log, site.lsn) = (log.len(), log, lsn);
    let first = site.durable;
    site.turn();
    assert!(matches!(site.log[first], Append::Base(base) if base == received));
    *cluster.site(3) = site;
    cluster.ticks(30);
    // The leader does not know, and offers it once more.
    cluster.site(1).replica.snapshot_failed(&sending);
    cluster.ticks(30);
    let again = cluster.site(1).out.snapshots.pop().expect("offered again");
    assert!(!cluster.site(3).replica.would_install(1, again.term, &again.base));
    assert!(cluster.site(3).replica.ack_if_installed(1, again.term, &again.base));
    cluster.ticks(30);
    assert!(!cluster.site(1).replica.awaits_snapshot(&again));
    assert_eq!(cluster.blocks(3), [[10], [11]]);
    let again = cluster.site(3).recovers(config(3, 3), received).unwrap();
    assert_eq!(again.last(), cluster.site(1).replica.last());
}

#[test]
fn a_snapshot_replaces_a_stale_suffix_with_or_without_its_base_frame() {
    let mut history = History::of(8);
    let stale = history.frames.clone();
    history.chain.truncate(3);
    for number in 0..4 {
        history.append(3, vec![number, 7]);
    }
    let at = history.base(5);
    let other = recovered(config(1, 3), at, &stale, 8).map(drop);
    assert_eq!(other, Err(ReplayError::OtherHistory { shard: 0, base: 5 }));
    let (applied, replica) =
        recovered(config(1, 3), Base { received: true, ..at }, &stale, 8).unwrap();
    assert_eq!((applied.len(), replica.last(), replica.term_at(5)), (0, 5, 3));
}

#[test]
fn a_failed_snapshot_is_retried_with_the_newest_checkpoint() {
    let (mut cluster, sending) = left_behind();
    cluster.ticks(50);
    assert!(cluster.site(1).out.snapshots.is_empty(), "one at a time");
    let newer = cluster.site(1).checkpoint();
    cluster.site(1).replica.snapshot_failed(&sending);
    assert!(!cluster.site(1).replica.awaits_snapshot(&sending));
    cluster.ticks(20);
    let again = cluster.site(1).out.snapshots.pop().expect("asked for again");
    assert_eq!((again.site, again.base), (3, newer));
    cluster.site(1).replica.snapshot_failed(&sending);
    assert!(
        cluster.site(1).replica.awaits_snapshot(&again),
        "the old one is nobody's business any more"
    );
    cluster.site(3).install(&again);
    cluster.ticks(10);
    let base = cluster.site(1).replica.base();
    assert_eq!(cluster.site(3).replica.base(), base);
    // A snapshot from a deposed leader is not installed.
    cluster.cut = vec![1];
    cluster.ticks(100);
    let late = Base { index: 1_000, ..newer };
    let site = cluster.site(3);
    assert!(site.replica.term() > again.term);
    for term in [0, again.term] {
        assert!(!site.replica.would_install(1, term, &late));
        assert!(!site.replica.ack_if_installed(1, term, &newer));
        site.replica.install(1, term, &late, &mut site.out);
        site.turn();
        assert_eq!(site.restored, Some(newer.index), "the one before");
    }
}

#[test]
fn a_new_site_gets_a_snapshot_that_lists_it() {
    let mut cluster = Cluster::of((1..=4).map(|site| config(site, 3)));
    cluster.ticks(30);
    for number in 0..5 {
        cluster.commit(1, &[number]);
    }
    let old = cluster.site(1).checkpoint();
    cluster.site(1).replica.compacted(old.index);
    let by = ChangeOrigin { operator: ShortText::EMPTY, at_us: 1, forced: false };
    cluster.site(1).replica.change_members(&[1, 2, 3], &[4], by).unwrap();
    cluster.ticks(20);
    assert!(cluster.site(1).out.snapshots.is_empty());
    assert!(cluster.site(1).replica.wants_checkpoint(), "the one there is does not know it");
    let base = cluster.site(1).checkpoint();
    assert_eq!(base.members.learners, mask(&[4]));
    assert!(!cluster.site(1).replica.wants_checkpoint());
    cluster.ticks(20);
    let sending = cluster.site(1).out.snapshots.pop().expect("a state that knows it");
    assert_eq!((sending.site, sending.base), (4, base));
    cluster.site(4).install(&sending);
    cluster.ticks(20);
    assert_eq!(cluster.site(4).replica.members(), cluster.site(1).replica.members());
    assert_eq!(cluster.site(4).replica.applied(), cluster.site(1).replica.applied());
    // A start from the checkpoint alone knows the members, too.
    let received = Base { received: true, ..base };
    let again = cluster.site(4).recovers(config(4, 3), received);
    assert_eq!(again.unwrap().members().learners, mask(&[4]));
}

/// A lone site treats its log as committed, except for a stale suffix from its time with peers that
/// precedes the blocks which replaced it.
#[test]
fn a_lone_site_does_not_treat_a_stale_suffix_as_committed() {
    let mut history = History::of(8);
    history.chain.truncate(2);
    for number in 0..4 {
        history.append(2, vec![number, 9]);
    }
    let members = Members { removed: mask(&[2, 3]), ..Members::new(&[1]) };
    let at = Base { members, ..history.base(4) };
    let (applied, replica) = recovered(config(1, 3), at, &history.frames, 6).unwrap();
    assert!(applied.is_empty(), "what the log holds counts once all of it was read");
    assert_eq!((replica.committed(), replica.last()), (6, 7), "it stands for election");
    assert_eq!((replica.term_at(5), replica.members()), (2, members));
}
