//! Runs the cluster simulation with many seeds. All invariants must hold for each. A `Shape` fixes
//! a test's parameters, such as the number of sites, and the seed picks the rest.

use std::time::Instant;

use super::cluster::{Cluster, Summary};
use super::setup::{MS, Shape};
use crate::engine::testing::search::{env_number, violation};

mod busy;
mod cities;
mod clocks;
mod congestion;
mod cost;
mod degraded;
// A release build cannot break a rule.
#[cfg(debug_assertions)]
mod flaws;
mod handovers;
mod lost_city;
mod reach;
#[cfg(debug_assertions)]
mod search;
mod stalls;

/// The number of seeds in a full run of each test.
const SEEDS_OF_THREE: u64 = 1_000;
const SEEDS_OF_FIVE: u64 = 460;
const SEEDS_FAR_APART: u64 = 60;
const SEEDS_MIXED: u64 = 60;
const SEEDS_WITH_WITNESS: u64 = 300;
const SEEDS_OF_CHANGES: u64 = 240;
const SEEDS_OF_FORWARDING: u64 = 100;
const SEEDS_OF_CAPTURES: u64 = 40;
const SEEDS_OF_SHARES: u64 = 30;
const SEEDS_OF_PRODUCT: u64 = 12;
/// The number of seeds of each test if `SIM_SEEDS` is not set.
const SEEDS_BY_DEFAULT: u64 = 2;

/// Returns the number of seeds to run: `SIM_SEEDS` is an upper bound, or `all`.
fn bounded(full: u64) -> u64 {
    match std::env::var("SIM_SEEDS").as_deref() {
        Ok("all") => full,
        Ok(most) => full.min(most.parse().expect("SIM_SEEDS is a number or `all`")),
        Err(_) => full.min(SEEDS_BY_DEFAULT),
    }
}

/// Runs a seed. Returns its summary, or the violated invariant.
fn outcome(seed: u64, shape: Shape) -> Result<Summary, String> {
    let verbose = env_number("SIM_SEED").is_some();
    violation(|| Cluster::new(seed, shape, verbose).run())
}

/// Runs `SIM_SEED`, or a [`bounded`] number of seeds.
fn hold(name: &str, shape: Shape, count: u64) {
    let (sites, shape) = (shape.sites, shape.varied());
    let seeds = env_number("SIM_SEED").map_or(0..bounded(count), |seed| seed..seed + 1);
    let (started, mut ran) = (Instant::now(), 0);
    let (mut crashes, mut terms, mut responses, mut virtual_us) = (0, 0, 0, 0);
    let (mut installed, mut raised, mut recalled, mut gaps) = (0, 0, 0, 0);
    let (mut rejected_parts, mut products, mut killed_in) = (0, 0_u64, 0_u8);
    let mut throttled = 0;
    for seed in seeds {
        match outcome(seed, shape.for_seed(seed)) {
            Ok(summary) => {
                crashes += summary.crashes;
                terms += summary.terms;
                responses += summary.responses;
                virtual_us += summary.virtual_us;
                installed += summary.installed;
                raised += summary.levels_raised;
                recalled += summary.lookups;
                gaps += summary.gaps;
                throttled += summary.throttled;
                rejected_parts += summary.rejected_parts;
                products |= summary.products;
                killed_in |= summary.killed_in;
            }
            Err(violated) => panic!(
                "seed {seed} of {sites} sites violates {violated}\n\
                 replay: SIM_SEED={seed} cargo test -p switch-worker sim::tests::{name} -- --nocapture"
            ),
        }
        ran += 1;
    }
    println!(
        "{ran} seeds of {sites} sites in {:.1} s: {} s simulated, {crashes} crashes, \
         {terms} terms, {responses} responses, {installed} snapshots, {raised} levels raised, \
         {recalled} history lookups, {gaps} histories copied, \
         {rejected_parts} split blocks rejected, {throttled} throttled, products {products:b}",
        started.elapsed().as_secs_f64(),
        virtual_us / 1_000_000,
    );
    assert!(installed > 0 || ran < 200, "no site ever needed a state");
    assert!(recalled > 0 || ran < 200, "no payment ever left memory");
    assert!(throttled > 0 || ran < 200, "no bulk request was ever throttled");
    assert!(gaps > 0 || ran < 200, "no site ever lost its history");
    assert!(
        raised > 0 || shape.is_fixed || shape.product.is_some() || ran < 30,
        "no level ever rose under way"
    );
    let is_fixed = shape.authorises || shape.shares;
    assert!(rejected_parts > 0 || is_fixed || ran < 200, "no split block was ever rejected");
    let missed = !killed_in & if shape.authorises { 0b1111 } else { 0b11_0000 };
    assert!(missed == 0 || !is_fixed || ran < 30, "no leader was killed in the states {missed:b}");
    let played = products.count_ones() as usize;
    let drawn = shape.product.map_or(super::setup::drawn_products().len(), |_| 1);
    assert!(played == drawn || is_fixed || ran < 200, "a product never took any money");
}

#[test]
fn three_sites_hold_under_every_seed() {
    hold("three_sites_hold_under_every_seed", Shape::of(3), SEEDS_OF_THREE);
}

#[test]
fn five_sites_hold_under_every_seed() {
    hold("five_sites_hold_under_every_seed", Shape::of(5), SEEDS_OF_FIVE);
}

/// The sites are 60 ms apart, with the timeouts that the configuration derives from that.
#[test]
fn sites_far_apart_hold_under_every_seed() {
    let shape = Shape::of(3).apart(60 * MS);
    hold("sites_far_apart_hold_under_every_seed", shape, SEEDS_FAR_APART);
}

#[test]
fn mixed_timeouts_and_priorities_hold_under_every_seed() {
    let shape = Shape { priorities: &[0, 1, 1], ..Shape::of(3).with_mixed_timeouts() };
    hold("mixed_timeouts_and_priorities_hold_under_every_seed", shape, SEEDS_MIXED);
}

#[test]
fn two_sites_and_a_witness_hold_under_every_seed() {
    let shape = Shape::of(3).with_witness();
    hold("two_sites_and_a_witness_hold_under_every_seed", shape, SEEDS_WITH_WITNESS);
}

#[test]
fn forwarded_pays_hold_under_every_seed() {
    let shape = Shape { forwards: true, ..Shape::of(3) };
    hold("forwarded_pays_hold_under_every_seed", shape, SEEDS_OF_FORWARDING);
}

#[test]
fn captures_and_voids_hold_under_every_seed() {
    hold("captures_and_voids_hold_under_every_seed", Shape::of(3).authorising(), SEEDS_OF_CAPTURES);
}

#[test]
fn shares_hold_under_every_seed() {
    hold("shares_hold_under_every_seed", Shape::of(3).sharing(), SEEDS_OF_SHARES);
}

/// A fourth site catches up by a snapshot, while others crash and leave.
#[test]
fn members_that_change_while_states_travel_hold_under_every_seed() {
    let shape = Shape::of(3).joined_by_one();
    let name = "members_that_change_while_states_travel_hold_under_every_seed";
    hold(name, shape, SEEDS_OF_CHANGES);
}

/// Other runs draw a given product in one seed of twenty. `SIM_PRODUCT` names one by its position.
#[test]
fn all_products_hold_under_every_seed() {
    for (at, product) in crate::channel::products().enumerate() {
        if env_number("SIM_PRODUCT").is_none_or(|only| only == at as u64) {
            println!("SIM_PRODUCT={at}: {} {}", product.kind, product.name);
            let shape = Shape { product: Some(at), ..Shape::of(3) };
            hold("all_products_hold_under_every_seed", shape, SEEDS_OF_PRODUCT);
        }
    }
}

/// Without faults the sites elect once, move each shard to its preferred site once, and send every
/// channel request at once.
#[test]
fn sites_far_apart_keep_their_leaders_and_their_lease() {
    let calm = |seed, shape: Shape| outcome(seed, Shape { calm: true, ..shape }).unwrap();
    for seed in 0..bounded(8) {
        for round_trip_us in [30 * MS, 60 * MS] {
            let near = calm(seed, Shape::of(3));
            let far = calm(seed, Shape::of(3).apart(round_trip_us));
            assert_eq!((near.held_back, far.held_back), (0, 0), "seed {seed}");
            assert!(far.terms <= near.terms, "seed {seed}: {} {}", near.terms, far.terms);
        }
    }
    // Faults do hold requests back, so the count above can fail.
    assert!((0..40).any(|seed| outcome(seed, Shape::of(3)).unwrap().held_back > 0));
}

/// The disk hangs repeatedly, without reporting an error.
#[test]
fn a_site_whose_disk_hangs_does_not_get_its_shards_back() {
    let mut elected = 0;
    for seed in 0..bounded(20) {
        let shape = Shape { calm: true, quiet: true, ..Shape::of(3) };
        let mut cluster = Cluster::new(seed, shape, env_number("SIM_SEED").is_some());
        let site = 1 + seed as u8 % 3;
        let times = cluster.elected_while_hanging(site, 3_000 * MS, 15_000 * MS);
        println!("seed {seed}: site {site} was elected {times} times");
        elected += times;
        cluster.run();
    }
    assert_eq!(elected, 0);
}

#[test]
fn a_seed_replays_identically() {
    for seed in 0..bounded(10) {
        for sites in [3, 5] {
            let [first, second] =
                [0, 1].map(|_| outcome(seed, Shape::of(sites).varied().for_seed(seed)));
            assert_eq!(first, second, "seed {seed} of {sites} sites");
        }
    }
}
