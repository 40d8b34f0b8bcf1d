//! Elections, leadership transfers, and disks that hang under a leader.

use super::*;
use crate::Fitness;

#[test]
fn a_dead_leader_is_followed_by_the_next_in_order_with_everything_committed() {
    let mut cluster = Cluster::with_leader(3);
    cluster.commit(1, b"acknowledged");
    cluster.cut = vec![1];
    cluster.site(1).replica.propose(b"lost".to_vec()).unwrap();
    cluster.ticks(60);
    assert_eq!(cluster.site(2).leads, Some(2));
    assert_eq!(cluster.blocks(2), [b"acknowledged"]);
    assert_eq!(cluster.site(1).leads, None, "without a quorum it steps down by itself");
    cluster.cut.clear();
    cluster.site(2).replica.propose(b"after".to_vec()).unwrap();
    cluster.ticks(10);
    assert_eq!(cluster.blocks(1), [&b"acknowledged"[..], b"after"]);
    // Leadership returns to the preferred site once that has been caught up for a while.
    cluster.ticks(300);
    assert_eq!(cluster.leader(), Some(1));
    assert_eq!(cluster.sites.iter().filter(|site| site.leads.is_some()).count(), 1);
}

/// Whether a shard whose leader is `lost` gets another, if the survivors' writes take these ticks.
fn elects_with_slow_disks(lost: u64, write_ticks: [u32; 2]) -> bool {
    let mut cluster = Cluster::new(3);
    cluster.cut = (1..lost).collect();
    cluster.ticks(60);
    cluster.cut.clear();
    cluster.ticks(6);
    assert_eq!(cluster.leader(), Some(lost));

    cluster.cut = vec![lost];
    cluster.sites.iter_mut().for_each(|site| site.stuck = true);
    let survivors = [3 - lost, 3];
    // What each disk is writing. Later frames wait for its next write.
    let mut writing = [0; 2];
    (1..3_000).any(|tick| {
        for disk in (0..2).filter(|disk| tick % write_ticks[*disk] == 0) {
            let site = cluster.site(survivors[disk]);
            site.replica.on_durable(std::mem::replace(&mut writing[disk], site.lsn));
        }
        cluster.ticks(1);
        survivors.iter().any(|site| cluster.site(*site).leads.is_some())
    })
}

#[test]
fn an_election_ends_however_slowly_the_survivors_write_their_votes() {
    // A disk that is slower than this counts as hung.
    let write_ticks = || (1..=Timing::default().stall_ticks).step_by(6);
    for disks in write_ticks().flat_map(|first| write_ticks().map(move |second| [first, second])) {
        for lost in [1, 2] {
            assert!(elects_with_slow_disks(lost, disks), "site {lost} is lost, writes: {disks:?}");
        }
    }
}

#[test]
fn failed_elections_extend_only_timeouts_that_a_slow_disk_could_outlast() {
    let timeout_ms = |configured_ms: u64, failed_terms| {
        let mut clock = crate::distances::ElectionClock::new(configured_ms * 1_000);
        let ticks = (0..400).filter(|_| clock.tick(failed_terms)).count();
        configured_ms * 400 / ticks as u64
    };
    let failed_terms = [0, 1, 4, 5, u64::MAX];
    assert_eq!(failed_terms.map(|it| timeout_ms(80, it)), [80, 160, 1_280, 1_600, 1_600]);
    assert_eq!(failed_terms.map(|it| timeout_ms(3_000, it)), [3_000; 5]);
}

#[test]
fn a_crash_hint_starts_an_election_but_never_against_a_live_leader() {
    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![1];
    cluster.site(2).replica.peer_gone(1);
    cluster.site(3).replica.peer_gone(1);
    cluster.run_until_idle();
    assert_eq!(cluster.site(2).leads, Some(2), "without a tick");

    let mut cluster = Cluster::with_leader(3);
    cluster.cut = vec![1];
    cluster.site(2).replica.peer_gone(1);
    cluster.ticks(2);
    assert_eq!(cluster.site(2).leads, None, "the other follower takes the leader for alive");
    cluster.site(3).replica.peer_gone(1);
    cluster.ticks(3);
    assert_eq!(cluster.site(2).leads, Some(2), "long before any time-out");

    let mut cluster = Cluster::with_leader(3);
    cluster.site(2).replica.peer_gone(1);
    cluster.run_until_idle();
    cluster.ticks(10);
    assert_eq!(cluster.leader(), Some(1), "the other follower hears the leader");
    assert_eq!(cluster.site(1).leads, Some(1), "no new term");
}

#[test]
fn a_vote_is_not_given_twice_over_a_restart() {
    let mut cluster = Cluster::new(3);
    let mut vote = message(MessageType::MsgRequestVote, 2, 1, 5);
    cluster.site(1).replica.receive(vote.clone());
    let granted = |messages: Vec<Message>| {
        messages
            .iter()
            .any(|m| m.get_msg_type() == MessageType::MsgRequestVoteResponse && !m.reject)
    };
    cluster.site(1).stuck = true;
    assert!(!granted(cluster.site(1).turn()), "not before the vote is durable");
    cluster.site(1).stuck = false;
    cluster.site(1).turn();
    assert!(granted(cluster.site(1).turn()));
    let mut again = cluster.site(1).restarted(config(1, 3));
    vote.from = 3;
    again.replica.receive(vote);
    again.turn();
    assert!(!granted(again.turn()), "voted for another in this term");
}

#[test]
fn a_drained_site_hands_over_at_once_and_takes_nothing_back() {
    let mut cluster = Cluster::with_leader(3);
    for site in 1..=3 {
        cluster.site(site).replica.set_barred(1 << 1);
    }
    cluster.ticks(2);
    assert_eq!(cluster.leader(), Some(2));
    cluster.ticks(400);
    assert_eq!(cluster.leader(), Some(2));
    for site in 1..=3 {
        cluster.site(site).replica.set_barred(0);
    }
    cluster.ticks(300);
    assert_eq!(cluster.leader(), Some(1));
    assert!(cluster.sites[1].replica.counters().transfers >= 1);
}

#[test]
fn an_election_retry_does_not_void_pending_votes() {
    let mut cluster = Cluster::with_leader(3);
    let term = cluster.site(1).replica.term();
    cluster.cut = vec![1];
    cluster.site(3).replica.peer_gone(1);
    // Its own vote takes longer to write than the pause between two attempts.
    cluster.site(2).stuck = true;
    cluster.site(2).replica.peer_gone(1);
    cluster.ticks(12);
    cluster.site(2).stuck = false;
    cluster.run_until_idle();
    assert_eq!(cluster.site(2).leads, Some(term + 1), "in the first term that was asked for");
}

#[test]
fn a_site_that_is_about_to_stop_is_not_given_its_shards_back() {
    let mut cluster = Cluster::with_leader(3);
    // Only site 1 knows that it is stopping.
    cluster.site(1).replica.set_barred(1 << 1);
    cluster.ticks(700);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.site(1).replica.counters().elections, 1, "it led once");
    cluster.site(1).replica.set_barred(0);
    cluster.ticks(400);
    assert_eq!(cluster.leader(), Some(1), "it stayed after all");
}

#[test]
fn a_partly_fit_site_leads_only_if_no_site_is_fitter() {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(1).replica.set_fitness(Fitness::Partial);
    cluster.ticks(700);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.site(1).replica.counters().elections, 1, "it led once");
    // No site is fit: the leader stays.
    for site in [2, 3] {
        cluster.site(site).replica.set_fitness(Fitness::Partial);
    }
    cluster.ticks(20);
    let terms = |cluster: &mut Cluster| [1, 2, 3].map(|site| cluster.site(site).replica.term());
    let (leader, before) = (cluster.leader(), terms(&mut cluster));
    cluster.ticks(700);
    assert_eq!((cluster.leader(), terms(&mut cluster)), (leader, before));
    cluster.site(1).replica.set_fitness(Fitness::Full);
    cluster.ticks(400);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn an_unfit_site_hands_over_to_a_partly_fit_one() {
    let mut cluster = Cluster::with_leader(3);
    for (site, fitness) in [(3, Fitness::Partial), (2, Fitness::Unfit)] {
        cluster.site(site).replica.set_fitness(fitness);
    }
    cluster.ticks(20);
    cluster.site(1).replica.set_fitness(Fitness::Unfit);
    cluster.ticks(700);
    assert_eq!(cluster.leader(), Some(3));
    assert_eq!([1, 2, 3].map(|site| cluster.site(site).replica.counters().elections), [1, 0, 1]);
}

/// How often each site has led after site 1 was drained. Site 2 is next in order, but unfit.
fn terms_led_after_a_drain(third: Fitness, before_drain: impl Fn(&mut Cluster)) -> [u64; 3] {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(2).replica.set_fitness(Fitness::Unfit);
    cluster.site(3).replica.set_fitness(third);
    cluster.ticks(20);
    before_drain(&mut cluster);
    (1..=3).for_each(|site| cluster.site(site).replica.set_barred(1 << 1));
    cluster.ticks(Timing::default().election_ticks + 1);
    [1, 2, 3].map(|site| cluster.site(site).replica.counters().elections)
}

#[test]
fn a_drained_leader_picks_an_unfit_site_last() {
    assert_eq!(terms_led_after_a_drain(Fitness::Partial, |_| ()), [1, 0, 1]);
    assert_eq!(terms_led_after_a_drain(Fitness::Unfit, |_| ()), [1, 1, 0]);
}

#[test]
fn a_drained_leader_waits_to_learn_that_a_site_has_recovered() {
    let recover = |cluster: &mut Cluster| cluster.site(3).replica.set_fitness(Fitness::Full);
    assert_eq!(terms_led_after_a_drain(Fitness::Unfit, recover), [1, 0, 1]);
}

#[test]
fn a_new_leader_that_is_drained_waits_to_learn_who_is_fit() {
    let take_over = |cluster: &mut Cluster| {
        for (from, to) in [(1, 3), (3, 1)] {
            assert!(cluster.site(from).replica.transfer(to));
            cluster.run_until_idle();
        }
    };
    assert_eq!(terms_led_after_a_drain(Fitness::Full, take_over), [2, 0, 2]);
}

#[test]
fn a_long_election_timeout_does_not_hold_up_a_stop() {
    let timing = Timing::of_election(8_000_000);
    let mut cluster = Cluster::of((1..=3).map(|site| ReplicaConfig { timing, ..config(site, 3) }));
    (2..=3).for_each(|site| cluster.site(site).replica.set_fitness(Fitness::Unfit));
    cluster.ticks(30);
    assert_eq!(cluster.leader(), Some(1));
    cluster.site(1).replica.set_barred(1 << 1);
    cluster.ticks(2);
    assert_eq!(cluster.leader(), Some(2));
}

#[test]
fn a_leader_with_a_hung_disk_hands_over() {
    let mut cluster = Cluster::with_leader(3);
    cluster.site(1).stuck = true;
    cluster.site(1).replica.propose(b"slow".to_vec()).unwrap();
    cluster.ticks(120);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.blocks(2), [b"slow"], "two disks have it");
}

#[test]
fn a_leader_with_a_hung_disk_hands_over_even_to_an_unwilling_site() {
    let mut cluster = Cluster::with_leader(3);
    for site in [2, 3] {
        // Their disks hung a moment ago.
        cluster.site(site).replica.set_stalled(true);
        cluster.site(site).replica.set_stalled(false);
    }
    cluster.ticks(5);
    cluster.site(1).stuck = true;
    cluster.site(1).replica.propose(b"slow".to_vec()).unwrap();
    // The handover happens long before the leader would step down.
    let stall_ticks = Timing::default().stall_ticks;
    cluster.ticks(stall_ticks + stall_ticks / 2);
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.site(1).replica.counters().transfers, 1);
    assert_eq!(cluster.blocks(2), [b"slow"], "two disks have it");
}

#[test]
fn a_leader_whose_disk_hangs_on_the_first_entry_of_its_term_is_replaced() {
    let mut cluster = Cluster::new(3);
    while !cluster.site(1).stuck {
        for site in &mut cluster.sites {
            site.replica.tick();
            cluster.queue.extend(site.turn());
        }
        while let Some(message) = cluster.queue.pop_front() {
            let to = message.to;
            cluster.site(to).replica.receive(message);
            // Site 1 is elected, but has written nothing in its term yet.
            let elected = cluster.site(1).replica.matched(2).is_some();
            cluster.site(1).stuck |= elected;
            for site in &mut cluster.sites {
                cluster.queue.extend(site.turn());
            }
        }
    }
    cluster.ticks(20);
    assert_eq!(cluster.leader(), None, "what it wrote is not durable");
    cluster.ticks(100);
    assert_eq!(cluster.leader(), Some(2));
}

/// How often site 1 is elected while its disk hangs intermittently. The shard is idle while another
/// site leads it, so the disk looks healthy to it.
fn elected_while_the_disk_hangs(reports_stall: bool) -> u64 {
    let mut cluster = Cluster::with_leader(3);
    for _ in 0..40 {
        cluster.site(1).stuck = true;
        for _ in 0..110 {
            for site in &mut cluster.sites {
                let stalled = site.replica.is_stalled();
                site.replica.set_stalled(stalled && reports_stall);
            }
            cluster.ticks(1);
        }
        cluster.site(1).stuck = false;
        cluster.run_until_idle();
        if cluster.leader() == Some(1) {
            // The next write hangs.
            cluster.site(1).stuck = true;
            drop(cluster.site(1).replica.propose(b"more".to_vec()));
        }
    }
    cluster.site(1).replica.counters().elections - 1
}

#[test]
fn a_disk_that_hangs_again_and_again_does_not_get_its_shard_back_each_time() {
    let before = elected_while_the_disk_hangs(false);
    assert!(before >= 6, "it would: {before} times");
    let now = elected_while_the_disk_hangs(true);
    assert!(now <= 2, "{now} times");
}

#[test]
fn a_follower_without_memory_falls_behind_and_catches_up() {
    let mut cluster = Cluster::with_leader(3);
    let last = |cluster: &mut Cluster| [1, 2, 3].map(|site| cluster.site(site).replica.last());
    let before = last(&mut cluster)[0];
    cluster.site(3).replica.set_full(true);
    cluster.site(1).replica.propose(b"more".to_vec()).unwrap();
    cluster.ticks(200);
    assert_eq!((cluster.leader(), last(&mut cluster)), (Some(1), [before + 1, before + 1, before]));
    cluster.site(3).replica.set_full(false);
    cluster.ticks(200);
    assert_eq!(last(&mut cluster), [before + 1; 3]);
}

#[test]
fn heartbeats_leave_in_the_same_ticks_whenever_the_leader_was_elected() {
    let beats = |elected_after| {
        let mut cluster = Cluster::with_leader(3);
        cluster.ticks(elected_after);
        assert!(cluster.site(1).replica.transfer(2));
        cluster.run_until_idle();
        cluster.ticks(3 - elected_after);
        let leader = cluster.site(2);
        [(); 6].map(|()| {
            leader.replica.tick();
            leader.turn().iter().filter(|it| it.get_msg_type() == MessageType::MsgHeartbeat).count()
        })
    };
    assert_eq!([0, 1, 2].map(beats), [[0, 0, 2, 0, 0, 2]; 3]);
}

#[test]
fn entries_in_transit_on_slow_links_do_not_prevent_a_handover() {
    let hands_over = |round_trip_us: u32| {
        let mut cluster = Cluster::with_leader(3);
        cluster.ticks(6);
        let leader = &mut cluster.site(1).replica;
        let mut distances = Distances::default();
        for site in [2, 3] {
            distances.set(site, Some(round_trip_us));
        }
        leader.set_distances(&distances);
        // A busy shard proposes this many blocks in 300 ms.
        for _ in 0..660 {
            leader.propose(b"pay".to_vec()).unwrap();
        }
        leader.set_ranks(&Priorities::default(), 1 << 1);
        leader.tick();
        leader.is_handing_over()
    };
    assert!(hands_over(300_000));
    assert!(!hands_over(2_000), "on fast links these followers are behind");
}

#[test]
fn a_wrong_clock_counts_only_while_another_site_can_lead() {
    let mut cluster = Cluster::with_leader(3);
    let replica = &mut cluster.site(2).replica;
    for (wrong, expected) in [(0b0100, true), (0b0110, true), (0b1110, false), (0b1010, false)] {
        replica.set_clocks(wrong, true);
        assert_eq!(replica.has_wrong_clock(), expected, "{wrong:b}");
    }
    replica.set_incomplete(true);
    assert!(!replica.has_wrong_clock(), "it is a witness for another reason");
}

#[test]
fn only_a_transfer_from_a_better_site_delays_the_next_move() {
    for (better, delays) in [(1 << 1, true), (1 << 2, false)] {
        let mut cluster = Cluster::with_leader(3);
        cluster.site(3).replica.set_reach(better, 0, true);
        cluster.ticks(20);
        assert_eq!(cluster.site(3).replica.keeps_lead_until, 0);
        assert!(cluster.site(1).replica.transfer(3));
        cluster.ticks(10);
        assert_eq!(cluster.site(3).replica.keeps_lead_until > 0, delays);
    }
}
