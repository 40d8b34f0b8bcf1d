//! Tests of sites and peer connections that are degraded for a long time.

use storage::disk::Tear;

use super::{bounded, env_number};
use crate::replica::Timing;
use crate::worker::sim::cluster::{Cluster, FaultImpact, LONG_FAULT_US};
use crate::worker::sim::faults::{CrashPhase, Fault, Victim};
use crate::worker::sim::setup::{MS, SECOND, Shape};

/// The leaders of shards 0 to 2 in a healthy cluster.
pub(super) const SPREAD: [u8; 3] = [1, 2, 3];

/// Returns the parameters of three sites without random faults or requests.
pub(super) fn steady() -> Shape {
    Shape::of(3).steady()
}

/// Plays a scenario for some seeds, each followed by the usual final checks. One such run costs as
/// much as several ordinary ones.
pub(super) fn play(shape: Shape, scenario: impl Fn(&mut Cluster)) {
    let one = env_number("SIM_SEED");
    for seed in one.map_or(0..bounded(80).div_ceil(20), |seed| seed..seed + 1) {
        println!("SIM_SEED={seed}");
        let mut cluster = Cluster::new(seed, shape, one.is_some());
        scenario(&mut cluster);
        cluster.run();
    }
}

pub(super) fn run_faults(cluster: &mut Cluster, faults: &[Fault]) -> FaultImpact {
    let impact = cluster.run_faults(faults);
    println!("{faults:?}: {impact:?}");
    assert!(impact.checked > 0, "no payment had to succeed");
    impact
}

pub(super) fn slow_site(round_trip_us: u64) -> Fault {
    Fault::SlowSite { victim: Victim::Site(1), round_trip_us, for_us: LONG_FAULT_US }
}

fn slow_links(round_trip_us: u64) -> Fault {
    Fault::SlowLinks { round_trip_us, for_us: LONG_FAULT_US }
}

/// Lets round trips approach `to_us` in steps that trigger no election timeout.
pub(super) fn slow_down(cluster: &mut Cluster, to_us: u64, fault: impl Fn(u64) -> Fault) {
    const STEP_US: u64 = 40 * MS;
    cluster.leaders_after(3 * SECOND);
    for step in 1..to_us.div_ceil(STEP_US) {
        cluster.inject(fault(step * STEP_US));
        cluster.leaders_after(300 * MS);
    }
}

fn flap(for_us: u64) -> Fault {
    Fault::Flap { victim: Victim::Site(1), down_us: 700 * MS, up_us: 2_300 * MS, for_us }
}

fn cut(for_us: u64) -> Fault {
    Fault::Cut { victim: Victim::Site(1), to: true, from: true, for_us, hint: false }
}

/// Site 1 is replaced while a payment commits, and learns of that only 200 ms later.
fn depose_a_distant_leader(cluster: &mut Cluster) {
    cluster.leaders_after(SECOND);
    cluster.inject(slow_site(400 * MS));
    cluster.inject(Fault::SlowLinks { round_trip_us: 400 * MS, for_us: 8 * SECOND });
    cluster.leaders_after(7_750 * MS);
    cluster.pay(0);
    cluster.leaders_after(250 * MS);
    [2, 3].into_iter().for_each(|at| cluster.inject(Fault::FalseHint { at, about: 1 }));
    cluster.leaders_after(SECOND);
}

#[test]
fn a_lease_ends_within_what_the_successor_allows_for() {
    play(steady(), depose_a_distant_leader);
}

#[test]
fn a_slow_site_hands_over_until_it_has_recovered() {
    play(steady(), |cluster| {
        assert_eq!(cluster.leaders_after(3 * SECOND), SPREAD);
        // The delay grows in two steps, so that it triggers no election timeout.
        cluster.inject(slow_site(50 * MS));
        cluster.leaders_after(100 * MS);
        cluster.inject(slow_site(100 * MS));
        assert_eq!(cluster.leaders_after(SECOND), [2, 2, 3]);
        let impact = run_faults(cluster, &[slow_site(100 * MS)]);
        assert_eq!((impact.failed, impact.terms), (0, 0));
        assert_eq!(cluster.leaders_after(9 * SECOND), SPREAD);
    });
}

/// Over such links, even the longest lease for sending to providers expires before it is granted.
#[test]
fn a_leader_without_a_lease_uses_up_no_order_id() {
    play(steady(), |cluster| {
        let round_trip_us = Timing::default().lease_max_us() + 60 * MS;
        slow_down(cluster, round_trip_us, |round_trip_us| Fault::SlowLinks {
            round_trip_us,
            for_us: SECOND,
        });
        cluster.inject(Fault::SlowLinks { round_trip_us, for_us: 4_500 * MS });
        cluster.leaders_after(2 * SECOND);
        let impact = run_faults(cluster, &[]);
        assert!(impact.failed == 0 && impact.terms > 0 && impact.wait_max_us > 2 * SECOND);
    });
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn payments_continue_when_all_links_are_slow() {
    for round_trip_us in [80 * MS, 200 * MS, Timing::ROUND_TRIP_CAP_US] {
        play(steady(), |cluster| {
            let impact = run_faults(cluster, &[slow_links(round_trip_us)]);
            assert!(impact.terms <= 9 && impact.failed <= 3, "only the onset disturbs");
            assert_eq!(cluster.flapping(), [0; 0]);
        });
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn leaders_are_elected_over_slow_links() {
    let blackout = Fault::Blackout { tear: Tear::Nothing, down_us: SECOND };
    let five = Shape::of(5).steady();
    let cut = cut(LONG_FAULT_US);
    for (shape, fault) in [(steady(), blackout), (steady().with_witness(), cut), (five, cut)] {
        play(shape, |cluster| {
            run_faults(cluster, &[slow_links(Timing::ROUND_TRIP_CAP_US), fault]);
        });
    }
}

#[test]
fn a_slow_site_leads_if_no_other_may() {
    play(steady().with_witness(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        cluster.inject(Fault::SlowSite {
            victim: Victim::Site(1),
            round_trip_us: 300 * MS,
            for_us: 2 * LONG_FAULT_US,
        });
        assert_eq!(cluster.leaders_after(2 * SECOND), [2; 3]);
        run_faults(cluster, &[Fault::Drain { site: 2, for_us: LONG_FAULT_US }]);
        assert_eq!(cluster.leaders_after(0), [1; 3]);
    });
}

#[test]
fn failover_is_fast_again_once_the_links_are() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        cluster.inject(Fault::SlowLinks { round_trip_us: 300 * MS, for_us: 3 * SECOND });
        assert_eq!(cluster.leaders_after(6 * SECOND), SPREAD);
        cluster.inject(cut(SECOND));
        assert_eq!(cluster.leaders_after(170 * MS), [2, 2, 3]);
    });
}

#[test]
fn a_flapping_site_waits_until_it_is_stable() {
    play(steady(), |cluster| {
        assert_eq!(run_faults(cluster, &[flap(18 * SECOND)]).terms, 3, "away, back once, and away");
        assert_eq!(cluster.flapping(), [1]);
        assert_eq!(cluster.leaders_after(18 * SECOND), [2, 2, 3]);
        assert_eq!(cluster.leaders_after(4 * SECOND), SPREAD);
    });
}

fn stall(site: u8, for_us: u64) -> Fault {
    Fault::Pause { victim: Victim::Site(site), for_us }
}

/// Sites 2 and 3 exchange no heartbeats.
fn one_leader() -> Shape {
    Shape { priorities: &[1], ..steady() }
}

#[test]
fn a_site_with_short_stalls_stays_a_follower() {
    for (shape, for_us) in [(steady(), 160 * MS), (one_leader(), 125 * MS)] {
        play(shape, |cluster| {
            let home = cluster.leaders_after(3 * SECOND);
            for round in 0..6 {
                cluster.inject(stall(1, for_us));
                let leaders = cluster.leaders_after(2_503 * MS);
                assert_eq!(leaders.contains(&1), round == 0, "round {round}");
            }
            assert_eq!(cluster.flapping(), [1]);
            assert_eq!(cluster.leaders_after(24 * SECOND), home);
        });
    }
}

/// A long wait must not stop payments that no other site can serve.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_that_freezes_every_35_s_stays_a_follower_until_it_is_needed() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        for round in 0..7 {
            cluster.inject(stall(1, 3 * SECOND));
            assert_eq!(cluster.leaders_after(35 * SECOND).contains(&1), round < 5, "round {round}");
        }
        let down = [(2, 1), (2, 2), (3, 1), (3, 2)].map(|(site, channel)| Fault::ChannelDown {
            victim: Victim::Site(site),
            channel,
            for_us: LONG_FAULT_US,
        });
        run_faults(cluster, &down);
    });
}

#[test]
fn harmless_and_shared_stalls_are_no_flapping() {
    let cases: [(Shape, &[u8], u64, u64); 5] = [
        (steady(), &[1], 70 * MS, 0),
        (one_leader(), &[2], 70 * MS, 0),
        (steady().with_witness(), &[3], 160 * MS, 0),
        // A busy machine stalls its sites together, or in turn.
        (steady(), &SPREAD, 400 * MS, 0),
        (steady(), &SPREAD, 160 * MS, 300 * MS),
    ];
    for (shape, sites, for_us, apart_us) in cases {
        play(shape, |cluster| {
            let home = cluster.leaders_after(3 * SECOND);
            for _ in 0..6 {
                for site in sites {
                    cluster.inject(stall(*site, for_us));
                    cluster.leaders_after(apart_us);
                }
                cluster.leaders_after(607 * MS);
            }
            assert_eq!(cluster.flapping(), [0; 0], "{sites:?} for {for_us}");
            assert_eq!(cluster.leaders_after(2 * SECOND), home);
        });
    }
}

#[test]
fn a_site_with_short_outages_does_not_blame_the_others() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        let (victim, for_us) = (Victim::Site(1), 5 * SECOND);
        cluster.inject(Fault::Flap { victim, down_us: 160 * MS, up_us: 443 * MS, for_us });
        assert_eq!(cluster.leaders_after(for_us), [2, 2, 3]);
        assert_eq!(cluster.flapping(), [1]);
    });
}

/// Waits until site 3 leads again and nothing more is sent. Payments must succeed meanwhile.
fn finish_transfers(cluster: &mut Cluster) {
    run_faults(cluster, &[]);
    let ends = (0..100).any(|_| {
        let (sent, distinct) = cluster.chunks();
        assert_eq!(sent, distinct, "chunks were sent again");
        // Simulated clocks drift by up to 2 s between two reports.
        assert!(cluster.clock_error_ms() < 2_100, "a clock report was delayed");
        cluster.leaders_after(5 * SECOND) == SPREAD && cluster.chunks().0 == sent
    });
    assert!(ends && cluster.chunks().0 >= 6, "{:?}", cluster.chunks());
    assert_eq!(cluster.flapping(), [0; 0]);
}

#[test]
fn a_snapshot_is_sent_once_on_a_slow_link() {
    play(Shape { compacts: true, ..steady() }, |cluster| {
        cluster.limit_snapshots(800);
        let down = Fault::Stop { site: 3, down_us: LONG_FAULT_US };
        // Site 1 wants its shard back in the middle of the transfer.
        run_faults(cluster, &[down, Fault::Drain { site: 1, for_us: LONG_FAULT_US + SECOND }]);
        finish_transfers(cluster);
    });
}

#[test]
fn a_history_is_copied_once_on_a_slow_link() {
    play(Shape { compacts: true, ..steady() }, |cluster| {
        run_faults(cluster, &[]);
        cluster.limit_snapshots(800);
        cluster.lose_history(3);
        finish_transfers(cluster);
    });
}

#[test]
fn a_site_that_keeps_crashing_is_flapping() {
    let (victim, phase, tear) = (Victim::Site(1), CrashPhase::Before, Tear::Nothing);
    let crash = Fault::Crash { victim, writes: 0, phase, tear, down_us: 500 * MS, hint: true };
    play(steady(), |cluster| {
        for expected in [SPREAD, SPREAD, [2, 2, 3]] {
            assert_eq!(cluster.leaders_after(3 * SECOND), expected);
            cluster.inject(crash);
        }
        cluster.leaders_after(SECOND);
        assert_eq!(cluster.flapping(), [1]);
    });
}

#[test]
fn undrain_and_planned_restarts_stay_quick() {
    let restart = Fault::Stop { site: 1, down_us: 500 * MS };
    for planned in [restart, Fault::Drain { site: 1, for_us: 700 * MS }] {
        // A site that restarts with a slow clock rightly waits until that has caught up.
        play(Shape { has_close_clocks: true, ..steady() }, |cluster| {
            cluster.leaders_after(3 * SECOND);
            cluster.inject(flap(7 * SECOND));
            assert_eq!(cluster.leaders_after(7 * SECOND), [2, 2, 3]);
            for _ in 0..3 {
                cluster.inject(planned);
                assert_eq!(cluster.leaders_after(2_500 * MS), SPREAD);
                assert_eq!(cluster.flapping(), [0; 0]);
            }
        });
    }
}

#[test]
fn sites_of_the_highest_priority_share_the_shards() {
    play(Shape { priorities: &[1, 0, 1], ..steady() }, |cluster| {
        assert_eq!(cluster.leaders_after(3 * SECOND), [1, 3, 3]);
        cluster.inject(cut(4 * SECOND));
        assert_eq!(cluster.leaders_after(200 * MS), [3; 3]);
        cluster.inject(Fault::Drain { site: 3, for_us: 2 * SECOND });
        assert_eq!(cluster.leaders_after(SECOND), [2; 3]);
        assert_eq!(cluster.leaders_after(5 * SECOND), [1, 3, 3]);
    });
}

#[test]
fn sites_with_different_timeouts_keep_their_leaders() {
    play(steady().with_mixed_timeouts(), |cluster| {
        assert_eq!(cluster.leaders_after(5 * SECOND), SPREAD);
        let impact = run_faults(cluster, &[]);
        assert_eq!((impact.failed, impact.terms), (0, 0));
        assert!(impact.wait_max_us < 100 * MS);
    });
}
