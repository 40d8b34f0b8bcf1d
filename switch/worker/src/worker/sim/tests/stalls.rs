//! Tests of sites that freeze under load.

use super::degraded::steady;
use super::{bounded, env_number};
use crate::channel::iso8583::PURCHASE;
use crate::channel::products;
use crate::engine::config::ChannelConfig;
use crate::worker::sim::cluster::{Cluster, LoadResult};
use crate::worker::sim::faults::{Fault, Victim};
use crate::worker::sim::setup::{MS, SECOND, Shape};

/// Freezes the leader, its followers, a majority including it, or all; then checks invariants.
fn freeze(shape: Shape, contract: fn(&mut ChannelConfig), check: fn(&LoadResult) -> bool) {
    let one = env_number("SIM_SEED");
    for seed in one.map_or(0..4 * bounded(400).div_ceil(20), |seed| seed..seed + 1) {
        println!("SIM_SEED={seed}");
        let frozen = [&[1][..], &[2, 3], &[1, 2], &[1, 2, 3]][seed as usize % 4];
        let for_us = (800 + seed * 137 % 500) * MS;
        let mut cluster = Cluster::new(seed, shape, one.is_some());
        cluster.change_contracts(contract);
        let served = cluster.run_load(|cluster, step| {
            for &site in frozen.iter().filter(|_| step == 30) {
                cluster.inject(Fault::Pause { victim: Victim::Site(site), for_us });
                // The followers also miss the outcomes that the leader proposes meanwhile.
                if seed % 16 == 1 {
                    cluster.inject(Fault::CutLink { from: 1, to: site, for_us: for_us + 400 * MS });
                }
            }
        });
        assert!(check(&served), "{frozen:?}: {served:?}");
        cluster.run();
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_freeze_fails_and_rejects_no_payment_at_an_idempotent_provider() {
    let contract = |it: &mut ChannelConfig| {
        (it.idempotent_pay, it.queryable) = (true, true);
        (it.reply_timeout_us, it.reverse_after_us) = (SECOND, 0);
    };
    freeze(steady(), contract, |it| it.unsuccessful + it.unavailable == 0);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_freeze_reverses_no_card_purchase() {
    let shape = Shape { product: products().position(|it| *it == PURCHASE), ..steady().varied() };
    freeze(shape, |it| it.reply_timeout_us = 5 * SECOND, |it| it.reversed == 0);
}
