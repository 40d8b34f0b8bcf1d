//! Followers that are behind, and what they are sent.

use super::*;

/// A block size that exceeds one message.
const BLOCK: usize = 200_000;

impl Cluster {
    fn propose(&mut self, count: usize, bytes: usize) {
        for n in 0..count {
            let leader = self.leader().expect("somebody leads");
            self.commit(leader, &vec![n as u8; bytes]);
        }
    }

    /// Bytes of blocks that one site's log has taken.
    fn logged(&self, site: u64) -> usize {
        let bytes = |append: &Append| match append {
            Append::Block(entry, _) => entry.data.len(),
            _ => 0,
        };
        self.sites[site as usize - 1].log.iter().map(bytes).sum()
    }
}

#[test]
fn a_site_with_a_hung_disk_buffers_a_bounded_amount_and_catches_up() {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(3).stuck = true;
    for _ in 0..200 {
        cluster.propose(1, BLOCK);
        cluster.ticks(3);
    }
    assert!(cluster.logged(3) < 20 << 20, "{} bytes wait for the disk", cluster.logged(3));
    assert_eq!(cluster.blocks(1).len(), 200, "the others go on");
    cluster.site(3).stuck = false;
    cluster.ticks(50);
    // Once the buffer is below its limit, the leader sends the rest.
    cluster.ticks(200);
    assert_eq!(cluster.blocks(3), cluster.blocks(1));
}

#[test]
fn a_silent_site_is_not_sent_the_same_blocks_repeatedly() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![3];
    cluster.propose(3, BLOCK);
    // The next leader does not know what the third site holds.
    cluster.cut.clear();
    cluster.site(3).stuck = true;
    assert!(cluster.site(1).replica.transfer(2));
    cluster.run_until_idle();
    assert_eq!(cluster.leader(), Some(2));
    let mut sent = 0;
    for _ in 0..100 {
        for site in &mut cluster.sites {
            site.replica.tick();
            for message in site.turn() {
                if message.to == 3 {
                    sent += message.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
                }
                cluster.queue.push_back(message);
            }
        }
        cluster.run_until_idle();
    }
    assert!(sent <= 4 * BLOCK, "{sent} bytes for a disk that hangs");
    cluster.site(3).stuck = false;
    cluster.ticks(100);
    assert_eq!(cluster.blocks(3), cluster.blocks(1));
}

#[test]
fn lost_blocks_are_resent_after_the_next_probe() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![3];
    cluster.propose(2, BLOCK);
    assert!(cluster.site(1).replica.transfer(2));
    cluster.run_until_idle();
    cluster.cut.clear();
    // All other messages arrive.
    let has_blocks = |message: &Message| message.to == 3 && !message.entries.is_empty();
    for _ in 0..6 {
        cluster.site(2).replica.tick();
        cluster.run_dropping(has_blocks);
    }
    assert_eq!(cluster.logged(3), 0);
    cluster.ticks(6);
    assert_eq!(cluster.site(3).replica.last(), cluster.site(2).replica.last());
}

#[test]
fn followers_whose_links_were_lost_get_what_they_missed() {
    for cut_off in [&[3][..], &[2, 3]] {
        let mut cluster = Cluster::with_leader(3);
        cluster.propose(1, 10);
        cluster.cut = cut_off.to_vec();
        for site in cut_off {
            cluster.site(1).replica.report_unreachable(*site);
        }
        // The first block after that is lost with the link.
        cluster.propose(2, 10);
        cluster.cut.clear();
        cluster.ticks(12);
        let last = cluster.site(1).replica.last();
        assert!(
            cut_off.iter().all(|site| cluster.site(*site).replica.last() == last),
            "{cut_off:?}"
        );
        assert_eq!(cluster.blocks(1).len(), 3, "{cut_off:?}");
    }
}

#[test]
fn a_window_that_was_lost_as_a_whole_does_not_hold_up_a_site_that_is_back() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1, 10);
    cluster.cut = vec![3];
    cluster.propose(300, 10);
    cluster.ticks(1);
    cluster.cut.clear();
    // Six heartbeats.
    let heartbeat = Timing::default().heartbeat_ticks;
    cluster.ticks(6 * heartbeat);
    assert_eq!(cluster.site(3).replica.last(), cluster.site(1).replica.last());
}

#[test]
fn a_site_that_has_not_responded_yet_needs_no_snapshot() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(5, 10);
    cluster.cut = vec![3];
    for site in [1, 2] {
        let index = cluster.site(site).replica.applied();
        cluster.site(site).replica.compacted(index);
    }
    assert!(cluster.site(1).replica.transfer(2));
    cluster.run_until_idle();
    cluster.ticks(3);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.site(2).replica.beyond_log(), 0);
}

#[test]
fn followers_with_slow_disks_are_not_dead() {
    let mut cluster = Cluster::with_leader(3);
    let counters = |cluster: &Cluster| -> Vec<Counters> {
        cluster.sites.iter().map(|site| site.replica.counters()).collect()
    };
    let before = counters(&cluster);
    for site in [2, 3] {
        cluster.site(site).stuck = true;
    }
    cluster.site(1).replica.propose(b"slow".to_vec()).unwrap();
    let election_ticks = Timing::default().election_ticks;
    cluster.ticks(3 * election_ticks);
    assert_eq!((cluster.leader(), counters(&cluster)), (Some(1), before));
    assert!(cluster.site(1).replica.read_barrier(5));
    cluster.run_until_idle();
    assert_eq!(cluster.site(1).reads, [5], "what they know of leaders is no matter of their disks");
    assert!(cluster.blocks(1).is_empty(), "what they hold is");
    cluster.site(2).stuck = false;
    cluster.run_until_idle();
    assert_eq!(cluster.blocks(1), [b"slow"]);
}

#[test]
fn a_follower_far_behind_gets_what_memory_no_longer_holds() {
    let mut cluster = Cluster::new(3);
    cluster.ticks(30);
    cluster.cut = vec![3];
    for number in 0..40_u8 {
        cluster.commit(1, &[number; 100_000]);
        cluster.site(1).replica.trim();
    }
    cluster.cut.clear();
    let mut fetches = 0;
    for _ in 0..60 {
        cluster.ticks(1);
        while let Some(wanted) = cluster.site(1).replica.take_wanted() {
            let entries = cluster.sites[0]
                .log
                .iter()
                .filter_map(|append| match append {
                    Append::Block(entry, _) if entry.index >= wanted.from => Some(entry.clone()),
                    _ => None,
                })
                .take_while(|entry| entry.index < wanted.to)
                .take(5)
                .collect();
            cluster.site(1).replica.fetched(wanted, entries);
            fetches += 1;
        }
    }
    assert!(fetches > 1);
    assert_eq!(cluster.blocks(3).len(), 40);
    assert_eq!(cluster.sites[2].applied, cluster.sites[0].applied);
}

/// A heartbeat response makes the leader send an empty append. After a rejection, the library would
/// add the missing entries to that message, although it names a later index.
#[test]
fn blocks_that_are_sent_again_follow_the_index_of_their_message() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![2];
    cluster.commit(1, b"lost");
    cluster.site(1).replica.propose(b"early".to_vec()).unwrap();
    for sent in cluster.site(1).turn().into_iter().filter(|sent| sent.to == 2) {
        cluster.site(2).replica.receive(sent);
    }
    let rejection = cluster.site(2).turn().pop().filter(|response| response.reject).unwrap();
    let leader = cluster.site(1);
    leader.replica.receive(message(MessageType::MsgHeartbeatResponse, 2, 1, rejection.term));
    leader.replica.receive(rejection);
    let mut packet = Vec::new();
    for sent in leader.turn().iter().filter(|sent| sent.to == 2) {
        message::encode(0, sent, &mut packet);
    }
    let mut packet = Bytes::from(packet);
    while let Some((_, sent)) = message::decode(&mut packet).unwrap() {
        cluster.site(2).replica.receive(sent);
    }
    assert_eq!(cluster.site(2).replica.last(), cluster.site(1).replica.last());
}
