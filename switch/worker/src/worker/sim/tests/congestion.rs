//! Tests of channels that are full, throttled or rate-limited.

use super::degraded::steady;
use super::{bounded, env_number};
use crate::worker::sim::cluster::Cluster;
use crate::worker::sim::faults::Fault;
use crate::worker::sim::setup::{SECOND, Shape};

#[test]
fn full_and_throttled_channels_hold_under_every_seed() {
    let (one, mut rejected, mut throttled) = (env_number("SIM_SEED"), 0, 0);
    for seed in one.map_or(0..bounded(100), |seed| seed..seed + 1) {
        println!("SIM_SEED={seed}");
        let rate = seed.is_multiple_of(3).then_some(15);
        let mut cluster =
            Cluster::new(seed, Shape { rate, ..Shape::of(3).varied() }, one.is_some());
        let counts = cluster.flash_sale();
        (rejected, throttled) = (rejected + counts.0, throttled + counts.1);
        cluster.run();
    }
    assert!(one.is_some() || rejected > 0 && throttled > 0, "{rejected} {throttled}");
}

/// Both channels take 15 charges a second.
#[test]
fn a_configured_rate_holds_for_the_whole_cluster_wherever_the_traffic_is() {
    let mut cluster = Cluster::new(0, Shape { rate: Some(15), ..steady() }, false);
    for (is_spread, drains) in [(true, false), (false, false), (true, true)] {
        if drains {
            cluster.inject(Fault::Drain { site: 1, for_us: 2 * SECOND });
        }
        // The sites' parts of the rate follow the demand of the last seconds.
        assert!(cluster.sell(2, is_spread) <= 3 * 30);
        let paid = cluster.sell(6, is_spread);
        assert!((6 * 25..=7 * 30).contains(&paid), "{paid} of {is_spread} {drains}");
    }
}
