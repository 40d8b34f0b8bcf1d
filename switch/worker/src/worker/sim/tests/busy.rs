//! Tests of sites that are short of CPU, so that each *turn* (iteration of the worker's loop) is
//! slow. `leaders_after` returns each shard's leader; `SPREAD` means that site n leads shard n - 1.

use super::degraded::{SPREAD, play, slow_site, steady};
use crate::worker::sim::cluster::Cluster;
use crate::worker::sim::faults::{Fault, Victim};
use crate::worker::sim::setup::{MS, SECOND};

/// Plays a scenario after the workers' turns have had these lengths for a second.
fn play_busy(turns_ms: [u64; 3], scenario: impl Fn(&mut Cluster)) {
    play(steady(), |cluster| {
        assert_eq!(cluster.leaders_after(3 * SECOND), SPREAD);
        cluster.set_turn_times(turns_ms);
        cluster.leaders_after(SECOND);
        scenario(cluster);
        cluster.set_turn_times([0; 3]);
    });
}

fn terms(cluster: &Cluster) -> [u64; 3] {
    SPREAD.map(|site| cluster.terms_led(site))
}

#[test]
fn load_that_all_sites_share_moves_no_shard() {
    play_busy([8; 3], |cluster| {
        let before = terms(cluster);
        for turns_ms in [[40, 8, 8], [8, 40, 8], [40; 3], [8, 60, 60], [100; 3], [8; 3]] {
            cluster.set_turn_times(turns_ms);
            let endured = cluster.run_faults(&[]);
            assert_eq!((terms(cluster), endured.failed), (before, 0), "{turns_ms:?}");
            assert_eq!(cluster.flapping(), [0; 0]);
        }
    });
}

#[test]
fn long_turns_under_load_cause_no_election() {
    play_busy([8; 3], |cluster| {
        let before = terms(cluster);
        for sites in [&[1][..], &[1], &[1], &[2, 3], &SPREAD] {
            sites.iter().for_each(|site| cluster.block_worker(*site, 400 * MS));
            cluster.leaders_after(SECOND);
            assert_eq!((terms(cluster), cluster.flapping()), (before, vec![]), "{sites:?}");
        }
    });
}

#[test]
fn a_worker_that_hangs_is_replaced_although_its_process_responds() {
    for (turn_ms, within_us) in [(0, 170 * MS), (8, 900 * MS)] {
        play_busy([turn_ms; 3], |cluster| {
            let before = terms(cluster);
            cluster.block_worker(1, SECOND);
            cluster.leaders_after(within_us);
            assert_ne!(terms(cluster), before);
        });
    }
}

#[test]
fn load_does_not_hide_a_frozen_isolated_or_distant_site() {
    let (victim, for_us) = (Victim::Site(1), SECOND);
    for (fault, within_us) in [
        (Fault::Pause { victim, for_us }, 300 * MS),
        (Fault::Cut { victim, to: false, from: true, for_us, hint: false }, 300 * MS),
        (slow_site(60 * MS), SECOND),
    ] {
        play_busy([8; 3], |cluster| {
            let before = terms(cluster);
            cluster.inject(fault);
            cluster.leaders_after(within_us);
            assert_ne!(terms(cluster), before, "{fault:?}");
        });
    }
}

#[test]
fn without_load_a_link_is_slow_even_if_pings_are_fast() {
    play_busy([0; 3], |cluster| {
        cluster.exempt_pings();
        cluster.inject(slow_site(50 * MS));
        assert_eq!(cluster.leaders_after(SECOND), [2, 2, 3]);
    });
}

#[test]
fn a_site_that_alone_stays_short_of_cpu_hands_over_for_a_while() {
    play_busy([40, 0, 0], |cluster| {
        assert_eq!(cluster.leaders_after(7 * SECOND), SPREAD, "it may be writing a checkpoint");
        assert_eq!(cluster.leaders_after(8 * SECOND), [2, 2, 3]);
        cluster.set_turn_times([0; 3]);
        assert_eq!(cluster.leaders_after(25 * SECOND), [2, 2, 3]);
        assert_eq!(cluster.leaders_after(8 * SECOND), SPREAD);
    });
}

#[test]
fn spare_cpu_at_a_site_that_may_not_lead_moves_no_shard() {
    let drain = Fault::Drain { site: 3, for_us: 22 * SECOND };
    for (shape, fault) in [(steady().with_witness(), None), (steady(), Some(drain))] {
        play(shape, |cluster| {
            cluster.leaders_after(3 * SECOND);
            fault.inspect(|it| cluster.inject(*it));
            let before = cluster.leaders_after(SECOND);
            cluster.set_turn_times([40, 8, 0]);
            assert_eq!(cluster.leaders_after(20 * SECOND), before);
            cluster.set_turn_times([0; 3]);
        });
    }
}

#[test]
fn pings_are_ignored_on_a_relayed_link() {
    play_busy([8; 3], |cluster| {
        for (from, to) in [(1, 2), (2, 1)] {
            cluster.inject(Fault::CutLink { from, to, for_us: 9 * SECOND });
        }
        assert_eq!(cluster.leaders_after(6 * SECOND), SPREAD);
        cluster.inject(slow_site(60 * MS));
        assert!(!cluster.leaders_after(2 * SECOND).contains(&1));
    });
}

#[test]
fn slow_links_widen_admission_but_busy_workers_do_not() {
    play_busy([0; 3], |cluster| {
        let idle = cluster.queue_limit(1);
        cluster.set_turn_times([500; 3]);
        for _ in 0..10 {
            cluster.leaders_after(SECOND);
            assert_eq!(cluster.queue_limit(1), idle);
        }
        cluster.set_turn_times([8; 3]);
        cluster.inject(Fault::SlowLinks { round_trip_us: 300 * MS, for_us: 3 * SECOND });
        cluster.leaders_after(2 * SECOND);
        assert!(cluster.queue_limit(1) > idle);
    });
}
