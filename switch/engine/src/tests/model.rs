//! The seeded model holds under every seed, and catches every mutated rule.

use crate::mutation::Mutation;
use crate::testing::model::run_seed;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use switch_channel::wechatpay::ORDER;

/// `None` when the seed shows no violation, else what was violated.
fn violation(seed: u64, mutation: Option<Mutation>, rogue: bool) -> Option<String> {
    let result =
        catch_unwind(AssertUnwindSafe(|| run_seed(seed, mutation, rogue, &ORDER.contract)));
    result.err().map(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|s| s.to_string())).unwrap_or_default()
    })
}

const SEEDS: u64 = 2_000;
/// The ignored tests run the rest.
const FIRST_SEEDS: u64 = 120;

fn hold(seeds: Range<u64>, rogue: bool) {
    for seed in seeds.clone() {
        if let Some(violated) = violation(seed, None, rogue) {
            panic!("ENGINE_SEED={seed} violates {violated}");
        }
    }
    // `.ci/run` looks for this line.
    println!("seeds {seeds:?} hold");
}

/// The seed that `ENGINE_SEED` names, or else the first `count`.
fn chosen_seeds(count: u64) -> Range<u64> {
    let one = std::env::var("ENGINE_SEED").ok().and_then(|seed| seed.parse().ok());
    one.map_or(0..count, |seed: u64| seed..seed + 1)
}

#[test]
fn sound_rules_hold_under_every_seed() {
    hold(chosen_seeds(FIRST_SEEDS), false);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn sound_rules_hold_under_the_remaining_seeds() {
    hold(FIRST_SEEDS..SEEDS, false);
}

/// The switch refunds charges that appear after their attempt ended, and charges that the channel
/// kept despite a reversal. No answer changes because of them.
#[test]
fn orphans_are_compensated_under_every_seed() {
    hold(chosen_seeds(FIRST_SEEDS / 4), true);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn orphans_are_compensated_under_the_remaining_seeds() {
    hold(FIRST_SEEDS / 4..SEEDS / 4, true);
}

fn must_be_caught(mutation: Mutation) {
    let rogue = mutation == Mutation::LateSuccessFlipsClosed;
    let caught =
        (0..SEEDS).find_map(|seed| violation(seed, Some(mutation), rogue).map(|v| (seed, v)));
    let (seed, violated) = caught.unwrap_or_else(|| panic!("{mutation:?} went unnoticed"));
    println!("{mutation:?} caught at seed {seed}: {violated}");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn every_mutated_rule_is_caught() {
    for mutation in [
        Mutation::TimeoutIsDecline,
        Mutation::NotFoundIsFinal,
        Mutation::GiveUpIsFailed,
        Mutation::SendBeforeCommitted,
        Mutation::AnswerBeforeCommitted,
        Mutation::LateSuccessFlipsClosed,
        Mutation::DoubtDropsReservation,
        Mutation::CancelIgnoresRefunds,
        Mutation::NewNumberOnRefundRetry,
        Mutation::CopyIsNew,
        Mutation::LeavesUnstored,
        Mutation::LostChargeIsRetried,
    ] {
        must_be_caught(mutation);
    }
}
