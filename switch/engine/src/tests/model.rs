//! Runs the randomised model (`testing/model`) on fixed seeds, with each rule deliberately broken
//! (a mutation), and as a search over new seeds. A seed's shape is its channels and main failure.

use crate::mutation::Mutation;
use crate::testing::model::{Product, Shape, hash_seed, run_seed};
use crate::testing::search::{Search, env_number, violation};
use std::ops::Range;

const SEEDS: u64 = 5_000;
/// The number of seeds that run by default. An ignored test runs the rest.
const FIRST_SEEDS: u64 = 400;

fn shape(seed: u64) -> Shape {
    let products = switch_channel::products();
    let products =
        products.map(|it| Product { kind: it.kind, name: it.name, contract: it.contract });
    Shape::from_seed(seed, &Vec::from_iter(products))
}

fn run(seed: u64, mutation: Option<Mutation>) -> Result<u64, String> {
    violation(|| run_seed(seed, shape(seed), mutation, false))
}

fn check_seeds(seeds: Range<u64>) {
    let run =
        |seed| run(seed, None).unwrap_or_else(|it| panic!("SEARCH_SEED={seed} violates {it}"));
    let payments: u64 = seeds.clone().map(run).sum();
    assert!(payments > 6 * (seeds.end - seeds.start), "only {payments} payments have begun");
    // `.ci/run` looks for this line.
    println!("seeds {seeds:?} hold");
}

#[test]
fn sound_rules_hold_under_the_first_seeds() {
    check_seeds(0..FIRST_SEEDS);
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn sound_rules_hold_under_the_remaining_seeds() {
    check_seeds(FIRST_SEEDS..SEEDS);
}

/// A change that is meant to keep the behaviour must keep the printed hash.
#[test]
fn the_outputs_depend_only_on_the_seed() {
    let seeds = env_number("HASH_SEEDS").unwrap_or(10);
    let hash = |seed| hash_seed(seed, shape(seed));
    let hashes = Vec::from_iter((0..seeds).map(hash));
    assert_eq!(hashes[0], hash(0));
    assert!(hashes.windows(2).all(|pair| pair[0] != pair[1]));
    println!("{seeds} seeds: outputs {:016x}", hashes.iter().fold(0, |all, it| all ^ it));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn search() {
    let search = Search {
        package: "switch-engine",
        shape: |seed| format!("{:?}", shape(seed)),
        run: |seed, is_traced| run_seed(seed, shape(seed), None, is_traced),
        canary: |seed| _ = run_seed(seed, shape(seed), Some(Mutation::TimeoutIsDecline), false),
        canary_violates: "is charged",
    };
    search.start();
}

/// Seeds whose first channel delays its charges. Few of the others have such a channel.
mod delayed {
    use super::*;

    fn shape(seed: u64) -> Shape {
        let it = &switch_channel::wechatpay::AGREEMENT;
        super::shape(seed).with_first(Product {
            kind: it.kind,
            name: it.name,
            contract: it.contract,
        })
    }

    #[test]
    fn sound_rules_hold_under_the_first_seeds() {
        for seed in 0..FIRST_SEEDS / 4 {
            let outcome = violation(|| run_seed(seed, shape(seed), None, false));
            outcome.unwrap_or_else(|it| panic!("SEARCH_SEED={seed} violates {it}"));
        }
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
    fn a_lost_acceptance_whose_repeat_is_rejected_is_among_the_first_seeds() {
        let mutation = Some(Mutation::RejectedRepeatDeclines);
        let run = |seed| violation(|| run_seed(seed, shape(seed), mutation, false));
        let is_caught = |seed| run(seed).is_err_and(|it| it.contains("while its payer can pay"));
        assert!((0..FIRST_SEEDS / 4).any(is_caught));
    }

    #[test]
    #[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
    fn search() {
        let search = Search {
            package: "switch-engine",
            shape: |seed| format!("{:?}", shape(seed)),
            run: |seed, is_traced| run_seed(seed, shape(seed), None, is_traced),
            canary: |seed| _ = run_seed(seed, shape(seed), Some(Mutation::DelayIsIgnored), false),
            canary_violates: "has ended while its payer can pay",
        };
        search.start();
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn every_mutated_rule_is_caught() {
    for (mutation, violated) in [
        (Mutation::TimeoutIsDecline, "is charged"),
        (Mutation::NotFoundIsFinal, "is charged"),
        (Mutation::GiveUpIsFailed, "is charged"),
        (Mutation::SendBeforeCommitted, "2: "),
        (Mutation::ResponseBeforeCommitted, "6: "),
        (Mutation::LateSuccessFlipsClosed, ""),
        (Mutation::DoubtDropsReservation, ""),
        (Mutation::CancelIgnoresRefunds, ""),
        (Mutation::NewIdOnRefundRetry, "9: "),
        (Mutation::CopyIsNew, ""),
        (Mutation::CloseExpires, "begins behind its cancellation"),
        (Mutation::LeavesUnstored, ""),
        (Mutation::LostChargeIsRetried, "is charged"),
        (Mutation::RestoreIsFailover, "was PAID and is undone"),
        (Mutation::AbsentIsUnpaid, "is denied but charged"),
        (Mutation::FirstFailureReverses, "could have been found paid"),
        (Mutation::DecisionIgnoresTransit, ""),
    ] {
        let is_caught = |seed| run(seed, Some(mutation)).is_err_and(|it| it.contains(violated));
        assert!((0..SEEDS).any(is_caught), "{mutation:?} went unnoticed");
    }
}
