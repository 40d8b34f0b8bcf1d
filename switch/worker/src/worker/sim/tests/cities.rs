//! Tests of moving the voters (a *switch*) between two sites in one city and one in another.

use std::cell::Cell;
use std::ops::Range;

use storage::disk::Tear;

use super::degraded::steady;
use super::{bounded, env_number};
use crate::channel::iso8583::PURCHASE;
use crate::channel::products;
use crate::worker::sim::cluster::Cluster;
use crate::worker::sim::faults::{CrashPhase, Fault, Victim};
use crate::worker::sim::setup::{MS, Shape};

/// Sets of voters, one bit per site ID: the third site alone, and all three.
const THIRD: u64 = 0b1000;
const ALL: u64 = 0b1110;
const INTERRUPTIONS: u64 = 6;

fn seeds(full: u64) -> Range<u64> {
    env_number("SIM_SEED").map_or(0..bounded(full), |seed| seed..seed + 1)
}

fn cluster(seed: u64, shape: Shape) -> Cluster {
    println!("SIM_SEED={seed}");
    Cluster::new(seed, shape, env_number("SIM_SEED").is_some())
}

fn cut(site: u8, for_us: u64) -> Fault {
    Fault::Cut { victim: Victim::Site(site), to: true, from: true, for_us, hint: false }
}

/// Card purchases cannot be queried, so they would show any response that a handover loses.
#[test]
fn a_switch_drill_fails_no_payment() {
    let product = products().position(|it| *it == PURCHASE);
    for seed in seeds(20) {
        let shape = if seed % 2 == 0 { Shape { product, ..steady().varied() } } else { steady() };
        let mut cluster = cluster(seed, shape);
        let served = cluster.run_load(|cluster, step| match step {
            10 => cluster.start_switch(THIRD),
            50 => {
                assert_eq!(cluster.voters(), [THIRD; 3]);
                [1, 2].into_iter().for_each(|site| cluster.inject(cut(site, 500 * MS)));
            }
            90 => {
                assert_eq!(cluster.voters(), [THIRD; 3], "votes never return by themselves");
                cluster.start_switch(ALL);
            }
            _ => {}
        });
        assert_eq!((served.unsuccessful, served.retried), (0, 0), "{served:?}");
        assert_eq!(cluster.voters(), [ALL; 3]);
        cluster.run();
    }
}

fn interrupt(cluster: &mut Cluster, kind: u64) {
    let (phase, tear, down_us) = (CrashPhase::PeersSent, Tear::Nothing, 300 * MS);
    let crash = |site| Fault::Crash {
        victim: Victim::Site(site),
        writes: 0,
        phase,
        tear,
        down_us,
        hint: true,
    };
    match kind % INTERRUPTIONS {
        0 => cluster.inject(crash(1)),
        1 => cluster.inject(crash(3)),
        2 => cluster.inject(cut(1, down_us)),
        3 => cluster.inject(cut(3, down_us)),
        4 => cluster.inject(Fault::Blackout { tear: Tear::Prefix, down_us }),
        _ => {}
    }
}

/// The rerun completes the switch or, at every other step, undoes it.
#[test]
#[ignore = "slow: .ci/run tests"]
fn an_interrupted_switch_holds_under_every_seed() {
    for seed in seeds(2 * INTERRUPTIONS).take(bounded(1_200).div_ceil(100) as usize) {
        for (from, to) in [(ALL, THIRD), (THIRD, ALL)] {
            let (is_complete, mut steps) = (Cell::new(false), 0);
            while !is_complete.get() {
                steps += 1;
                println!("to {to:b}, interrupted after {steps} steps");
                let mut cluster = cluster(seed, steady());
                let rerun =
                    if (seed / INTERRUPTIONS + steps).is_multiple_of(2) { to } else { from };
                cluster.run_load(|cluster, step| match step {
                    0 => cluster.start_switch(from),
                    40 => {
                        assert_eq!(cluster.voters(), [from; 3]);
                        is_complete.set(cluster.run_partial_switch(to, steps));
                        interrupt(cluster, seed + steps);
                    }
                    60 => cluster.start_switch(rerun),
                    _ => {}
                });
                assert_eq!(cluster.voters(), [rerun; 3]);
                cluster.run();
            }
            assert!(steps > 5, "a switch has only {steps} steps");
        }
    }
}

#[test]
fn repeated_switches_hold_under_every_seed() {
    for seed in seeds(400).take(bounded(1_600).div_ceil(4).max(2) as usize) {
        let mut cluster = cluster(seed, Shape::of(if seed % 4 == 3 { 5 } else { 3 }).varied());
        cluster.keep_switching();
        cluster.run();
    }
}
