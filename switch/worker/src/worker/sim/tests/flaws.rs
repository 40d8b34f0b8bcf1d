//! Each test injects one bug (a *flaw*), and searches for a seed at which the checker finds it.
//! Texts such as "2:" name invariants in docs/internals/state-machine.md, section C13.

use super::degraded::{slow_down, slow_site};
use super::{outcome, violation};
use crate::engine::mutation::Mutation;
use crate::worker::sim::cluster::Cluster;
use crate::worker::sim::faults::{Fault, Victim};
use crate::worker::sim::setup::{Flaw, MS, SECOND, Shape};

/// A flaw must be found within this many seeds. The rarest shows in about one of a thousand.
const SEEDS_OF_FLAW: u64 = 6_000;

/// Asserts that some seed detects the flaw, with a violation text that starts with one of `by`.
fn found(flaw: Flaw, by: &[&str]) {
    found_in(Shape::of(3), flaw, by);
}

/// Like `found`, in clusters with these parameters. `SIM_SEEDS` does not bound the search, which
/// would then prove nothing.
fn found_in(shape: Shape, flaw: Flaw, by: &[&str]) {
    search(flaw, by, |seed| outcome(seed, shape.with(flaw)).err());
}

/// Like `found`, for any `run` that returns the violated invariant.
fn search(flaw: Flaw, by: &[&str], run: impl Fn(u64) -> Option<String>) {
    let follows = |violated: &String| {
        let text = violated.trim_start_matches("assertion `left == right` failed: ");
        by.iter().any(|by| text.starts_with(by))
    };
    let finds = |seed| {
        let violated = run(seed).filter(follows)?;
        Some((seed, violated))
    };
    let (seed, violated) =
        (0..SEEDS_OF_FLAW).find_map(finds).unwrap_or_else(|| panic!("{flaw:?} went unnoticed"));
    println!("{flaw:?} found by seed {seed}: {violated}");
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_send_before_begin_is_durable_is_found() {
    found(Flaw::Rule(Mutation::SendBeforeCommitted), &["2:"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn an_acknowledgement_before_commit_is_found() {
    found(Flaw::Rule(Mutation::ResponseBeforeCommitted), &["6:"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_vote_forgotten_over_a_restart_is_found() {
    found(Flaw::ForgetVote, &["two leaders"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_missing_fsync_is_found() {
    found(Flaw::SkipSync, &["logs of shard", "forgotten", "to_commit", "4:", "6:", "two leaders"]);
}

/// The flaw is also found by its consequences if the site that it stopped is restarted.
#[test]
#[ignore = "slow: .ci/run long"]
fn a_missing_fsync_is_found_by_its_consequences() {
    let by = ["logs of shard", "to_commit", "4:", "6:", "two leaders"];
    found(Flaw::SkipSyncStartAgain, &by);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_snapshot_installed_before_it_is_durable_is_found() {
    found(Flaw::EarlyInstall, &["site"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_failover_on_timeout_is_found() {
    found(Flaw::Rule(Mutation::TimeoutIsDecline), &["1:", "3:"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_forwarded_copy_that_executes_after_its_rejection_is_found() {
    for flaw in [Flaw::Rule(Mutation::StaleForwardExecutes), Flaw::ForgetsCopies] {
        found_in(Shape { forwards: true, ..Shape::of(3) }, flaw, &["27:"]);
    }
}

#[test]
fn a_read_without_barrier_is_found() {
    let flaw = Flaw::Rule(Mutation::ReadWithoutBarrier);
    let sound = Shape::of(3).steady();
    search(flaw, &["4:", "6:"], |seed| {
        Cluster::new(seed, sound, false).query_a_replaced_leader();
        violation(|| Cluster::new(seed, sound.with(flaw), false).query_a_replaced_leader()).err()
    });
}

#[test]
#[ignore = "slow: .ci/run long"]
fn proposals_kept_over_a_step_down_are_found() {
    let by = ["4:", "6:", "16-18:", "block", "state of shard"];
    found(Flaw::Rule(Mutation::StepDownKeepsProposals), &by);
}

/// No random run lasts until that close expires.
#[test]
#[ignore = "slow: .ci/run long"]
fn a_closed_order_id_that_becomes_free_again_is_found() {
    let (flaw, sound) = (Flaw::Rule(Mutation::CloseExpires), Shape::of(3).steady());
    let run = |shape| violation(|| Cluster::new(0, shape, false).pay_long_after_a_close());
    assert_eq!(run(sound), Ok(()));
    assert!(run(sound.with(flaw)).unwrap_err().ends_with("begins behind its cancel"));
}

#[test]
#[ignore = "slow: .ci/run long"]
fn limits_that_start_anew_after_a_failover_are_found() {
    found(Flaw::Rule(Mutation::LimitsStayUnused), &["13:"]);
}

/// Random faults seldom keep a replaced leader sending for longer than its lease.
#[test]
#[ignore = "slow: .ci/run long"]
fn a_replaced_leader_that_goes_on_sending_is_found() {
    let flaw = Flaw::Rule(Mutation::SendWithoutLease);
    let sound = Shape::of(3).steady();
    search(flaw, &["12:"], |seed| {
        freeze_a_busy_leader(&mut Cluster::new(seed, sound, false));
        violation(|| freeze_a_busy_leader(&mut Cluster::new(seed, sound.with(flaw), false))).err()
    });
}

/// Site 1 is replaced while it is frozen with open payments, and resumes without learning of that.
fn freeze_a_busy_leader(cluster: &mut Cluster) {
    cluster.leaders_after(3 * SECOND);
    for _ in 0..20 {
        cluster.pay(0);
        cluster.leaders_after(2 * MS);
    }
    let victim = Victim::Site(1);
    cluster.inject(Fault::Pause { victim, for_us: 2 * SECOND });
    cluster.inject(Fault::Cut { victim, to: true, from: true, for_us: 3 * SECOND, hint: false });
    cluster.leaders_after(3 * SECOND);
}

#[test]
fn each_broken_rule_of_captures_is_found() {
    for (rule, by) in [
        (Mutation::CapturesTwice, "28:"),
        (Mutation::CaptureIgnoresVoid, "29:"),
        (Mutation::VoidIgnoresCapture, "29:"),
        (Mutation::AuthorisationIsCharge, "3:"),
        (Mutation::UncapturedRestCounts, "8:"),
    ] {
        found_in(Shape::of(3).authorising(), Flaw::Rule(rule), &[by]);
    }
}

#[test]
#[ignore = "slow: .ci/run long"]
fn each_broken_rule_of_shares_is_found() {
    for (rule, by) in [
        (Mutation::NewIdOnRefundRetry, "30: a share"),
        (Mutation::SharesTwice, "30: the log"),
        (Mutation::OpenSharesDoNotCount, "31:"),
    ] {
        found_in(Shape::of(3).sharing(), Flaw::Rule(rule), &[by]);
    }
}

#[test]
fn a_slow_leader_that_keeps_its_shards_is_found() {
    let flaw = Flaw::Rule(Mutation::LeadsWithoutLease);
    // A payment needs two round trips, which then take longer than a merchant waits.
    let round_trip_us = 1_200 * MS;
    search(flaw, &["availability:"], |seed| {
        violation(|| {
            let mut cluster = Cluster::new(seed, Shape::of(3).steady().with(flaw), false);
            slow_down(&mut cluster, round_trip_us, slow_site);
            cluster.run_faults(&[slow_site(round_trip_us)]);
        })
        .err()
    });
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_leader_that_has_not_applied_all_is_found() {
    let by = ["4:", "6:", "16-18:", "block", "state of shard", "site"];
    found(Flaw::Rule(Mutation::LeadsTooEarly), &by);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_payment_that_leaves_memory_before_its_newest_state_is_stored_is_found() {
    let by = ["1:", "4:", "6:", "8:", "9:", "16-18:", "20:", "block", "state of shard"];
    found(Flaw::Rule(Mutation::LeavesUnstored), &by);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_refund_that_does_not_wait_for_an_outcome_is_found() {
    let by = ["4:", "6:", "8:", "9:", "16-18:", "20:", "block", "state of shard"];
    let (flaw, shape) = (Flaw::Rule(Mutation::RefundsDoNotWait), Shape::of(3).steady());
    let race = |seed, shape| {
        violation(|| {
            let mut cluster = Cluster::new(seed, shape, false);
            cluster.race_refunds();
            cluster.run();
        })
        .err()
    };
    search(flaw, &by, |seed| {
        assert_eq!(race(seed, shape), None, "seed {seed} with the rule in force");
        race(seed, shape.with(flaw))
    });
}

#[test]
#[ignore = "slow: .ci/run long"]
fn a_rejected_block_that_is_joined_with_a_stamp_is_found() {
    found_in(Shape::of(3).varied(), Flaw::JoinsStamp, &["block"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn an_offer_that_is_given_up_while_its_payer_can_pay_is_found() {
    let flaw = Flaw::Rule(Mutation::ShownOfferEndsUnseen);
    found_in(Shape::of(3).varied(), flaw, &["1:", "3:"]);
}

#[test]
#[ignore = "slow: .ci/run long"]
fn an_order_that_is_closed_while_its_offer_still_works_is_found() {
    let flaw = Flaw::Rule(Mutation::UnknownOrderIsUnpayable);
    let product = crate::channel::products()
        .position(|it| it.contract.rules.offers && !it.contract.reversible);
    found_in(Shape { product, ..Shape::of(3).varied() }, flaw, &["3: CLOSED while"]);
}

#[test]
fn a_double_refund_after_a_stale_response_is_found() {
    let flaw = Flaw::Rule(Mutation::StaleQueryShowsCharge);
    let sound = Shape::of(3).steady();
    search(flaw, &["8:"], |seed| {
        Cluster::new(seed, sound, false).overtake_a_query();
        violation(|| Cluster::new(seed, sound.with(flaw), false).overtake_a_query()).err()
    });
}

/// Searches that need hundreds of seeds.
mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_reservation_dropped_in_doubt_is_found() {
        found(Flaw::Rule(Mutation::DoubtDropsReservation), &["8:"]);
    }
}
