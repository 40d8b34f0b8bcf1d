//! Tests changes of leader with requests in flight, for every *product* (a provider's payment
//! method). A `Shape` holds the parameters of a simulated cluster.

use storage::disk::Tear;

use super::degraded::steady;
use super::{bounded, env_number};
use crate::channel::iso8583::PURCHASE;
use crate::channel::{Product, products};
use crate::worker::sim::cluster::{Cluster, LoadResult};
use crate::worker::sim::faults::{CrashPhase, Fault, Victim};
use crate::worker::sim::setup::{MS, SECOND, Shape};

fn shapes_of(is_wanted: impl Fn(&Product) -> bool) -> Vec<Shape> {
    let wanted = products().enumerate().filter(|(_, product)| is_wanted(product));
    wanted.map(|(at, _)| Shape { product: Some(at), ..steady().varied() }).collect()
}

fn all_shapes() -> Vec<Shape> {
    [vec![steady(), steady().authorising(), steady().sharing()], shapes_of(|_| true)].concat()
}

/// Serves a load at each shape, and then checks all invariants.
fn play(
    shapes: &[Shape],
    disturb: impl Fn(&mut Cluster, u64),
    check: impl Fn(&LoadResult) -> bool,
) {
    let (one, count) = (env_number("SIM_SEED"), shapes.len() as u64);
    let mut follow_ups = 0;
    for seed in one.map_or(0..count * bounded(2_000).div_ceil(100), |seed| seed..seed + 1) {
        println!("SIM_SEED={seed}");
        let mut cluster = Cluster::new(seed, shapes[(seed % count) as usize], one.is_some());
        let served = cluster.run_load(&disturb);
        assert!(check(&served), "{served:?}");
        follow_ups += served.follow_ups;
        cluster.run();
    }
    // In a single seed, every payer may be too slow for a follow-up.
    assert!(follow_ups > 0 || one.is_some(), "no follow-up was accepted");
}

/// Hands over three times within one response time, so the sender leads when it arrives.
fn chain(cluster: &mut Cluster, step: u64) {
    if let at @ (20 | 22 | 24) = step % 30 {
        cluster.inject(Fault::Transfer { shard: 0, to: (at / 2 % 3 + 1) as u8 });
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn undisturbed_handovers_lose_nothing() {
    let planned = |cluster: &mut Cluster, step| match step {
        0..30 => chain(cluster, step),
        35 => cluster.inject(Fault::Drain { site: 1, for_us: 300 * MS }),
        120 => cluster.remove_member(1),
        _ => {}
    };
    play(&all_shapes(), planned, |it| it.unsuccessful + it.retried == 0 && it.terms >= 6);
}

/// The successor misses the request to campaign.
fn abort(cluster: &mut Cluster) {
    cluster.inject(Fault::CutLink { from: 1, to: 2, for_us: 150 * MS });
    cluster.inject(Fault::Transfer { shard: 0, to: 2 });
}

#[test]
fn an_aborted_handover_loses_nothing() {
    let aborted = |cluster: &mut Cluster, step| match step {
        30 => abort(cluster),
        42 => {
            assert_eq!(cluster.leaders_after(0)[0], 1);
            cluster.inject(Fault::Transfer { shard: 0, to: 3 });
        }
        _ => {}
    };
    play(&shapes_of(|it| *it == PURCHASE || it.kind == "wechatpay"), aborted, |it| {
        it.unsuccessful + it.retried == 0
    });
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn disturbed_handovers_hold_under_every_seed() {
    let disturbed = |cluster: &mut Cluster, step| match step {
        0 => cluster.become_unreliable(),
        10 | 105 => abort(cluster),
        45 => cluster.inject(Fault::Storm { loss: 20, for_us: SECOND }),
        _ => chain(cluster, step),
    };
    play(&all_shapes(), disturbed, |it| it.terms > 0);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_crash_loses_card_purchases_but_no_order_with_an_offer() {
    let (victim, phase, tear) = (Victim::Site(1), CrashPhase::After, Tear::Nothing);
    let crash = |cluster: &mut Cluster, step| {
        if step == 30 {
            cluster.inject(Fault::Crash {
                victim,
                writes: 0,
                phase,
                tear,
                down_us: SECOND,
                hint: true,
            });
        }
    };
    play(&shapes_of(|it| it.contract.rules.offers), crash, |it| {
        it.unsuccessful == 0 && it.retried > 0
    });
    play(&shapes_of(|it| *it == PURCHASE), crash, |it| it.unsuccessful > 0);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn sites_that_freeze_lose_no_wallet_sale() {
    for frozen in [&[1][..], &[2, 3], &[1, 2, 3]] {
        let freeze = |cluster: &mut Cluster, step| {
            for &site in frozen.iter().filter(|_| step == 30) {
                cluster.inject(Fault::Pause { victim: Victim::Site(site), for_us: 550 * MS });
            }
        };
        play(&shapes_of(|it| it.kind == "wechatpay"), freeze, |it| it.unsuccessful == 0);
    }
}
