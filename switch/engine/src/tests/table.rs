//! Tests of `step`, which decides what a provider's response does to an attempt (one charge on one
//! channel). Its inputs are the attempt's state, the kind of request, the `Class` of the response,
//! and `Facts` about the channel and the payment.
//!
//! A channel *fences* if it never charges an ID whose reversal it has confirmed. `Step::Fence`
//! starts a reversal.

use crate::leader::response::transitions::{AttemptOp, Facts, Step, step};
use crate::order::{AttemptState, Class};
use std::fmt::Write;

fn cell(step: Step) -> String {
    match step {
        Step::To(state) => format!(">{}", state.name()),
        other => format!("{other:?}").to_lowercase(),
    }
}

/// Prints a row for each request and state, and a column for each class of response, impossible
/// pairs included. `RouteEnded` (no channel is left) and `Noted` (a contradiction) only label log
/// records, so they get no column.
fn table(facts: &Facts) -> String {
    let mut text = String::new();
    for operation in [AttemptOp::Charge, AttemptOp::Query, AttemptOp::Reverse] {
        for state in AttemptState::ALL {
            let _ = write!(text, "{operation:?} {}:", state.name());
            for class in
                Class::ALL.iter().filter(|c| !matches!(c, Class::RouteEnded | Class::Noted))
            {
                let _ = write!(text, " {}", cell(step(state, operation, *class, facts)));
            }
            text.push('\n');
        }
    }
    text
}

/// The snapshot shows which entries a change of the rules affects. Its columns are: success,
/// declined, pending, not found, reversed, inconclusive (`Silent`), not sent, a success with the
/// wrong amount, currency or ID (`Integrity`), and no result in time (`BudgetSpent`).
#[test]
fn the_table_of_an_idempotent_fencing_channel() {
    let facts = Facts {
        idempotent_pay: true,
        reversible: true,
        fences: true,
        // The payment is neither cancelled nor expired.
        wanted: true,
        ..Facts::default()
    };
    let expected = include_str!("table.snap");
    let actual = table(&facts);
    assert_eq!(actual, expected, "new table:\n{actual}");
}

/// Tries every combination of the 14 facts. SUCCEEDED, DECLINED and VOID are definitive.
#[test]
fn definitive_states_are_never_left_whatever_the_facts() {
    for bits in 0..1_u32 << 14 {
        let bit = |at: u32| bits >> at & 1 == 1;
        let facts = Facts {
            idempotent_pay: bit(0),
            reversible: bit(1),
            fences: bit(2),
            wanted: bit(3),
            // The provider responded when the charge could no longer reach it.
            lifetime_over: bit(4),
            reversal_rejected: bit(5),
            // The provider has acknowledged the charge before.
            known: bit(8),
            reversal_started: bit(6),
            // A reversal made the attempt VOID, so a report of success may be stale.
            void_by_reversal: bit(7),
            reversal_open: bit(9),
            // The attempt is MANUAL (left to operators) only for lack of a response.
            reopens: bit(10),
            // Only the charge's state confirms a reversal, and a deadline decides when to send one.
            final_by_state: bit(11),
            needs_reversal: bit(12),
            may_repeat_lost: bit(13),
        };
        for operation in [AttemptOp::Charge, AttemptOp::Query, AttemptOp::Reverse] {
            for class in Class::ALL {
                for state in AttemptState::ALL {
                    let to = step(state, operation, class, &facts);
                    if state.is_definitive() {
                        assert!(
                            !matches!(to, Step::To(_) | Step::Resend | Step::Fence),
                            "{state:?}"
                        );
                    }
                    // Silence proves nothing, from any state.
                    if class == Class::Silent {
                        assert!(!matches!(to, Step::To(_)), "{state:?}");
                    }
                    // Without a fence, a delayed charge can still follow a confirmed reversal.
                    let reversal = state == AttemptState::Reversing && class == Class::Reversed;
                    if reversal && !facts.fences && !facts.lifetime_over {
                        assert_eq!(to, Step::Wait);
                    }
                    // "Not found" is final only when no request can still be in transit.
                    if class == Class::NotFound && !facts.lifetime_over {
                        assert!(!matches!(to, Step::To(_)), "{state:?}");
                    }
                }
            }
        }
    }
}

#[test]
fn not_found_resends_fences_or_waits_by_contract() {
    let not_found =
        |facts: &Facts| step(AttemptState::Unknown, AttemptOp::Query, Class::NotFound, facts);
    let base = Facts { wanted: true, ..Facts::default() };
    assert_eq!(not_found(&base), Step::Wait);
    assert_eq!(not_found(&Facts { idempotent_pay: true, ..base }), Step::Resend);
    assert_eq!(not_found(&Facts { reversible: true, ..base }), Step::Fence);
    assert_eq!(not_found(&Facts { idempotent_pay: true, wanted: false, ..base }), Step::Wait);
    assert_eq!(not_found(&Facts { lifetime_over: true, ..base }), Step::To(AttemptState::Void));
    assert_eq!(not_found(&Facts { lifetime_over: true, known: true, ..base }), Step::Wait);
    let patient = Facts { reversible: true, final_by_state: true, ..base };
    assert_eq!(not_found(&patient), Step::Wait);
}

#[test]
fn a_mismatched_charge_goes_to_operators_once_its_reversal_is_rejected() {
    let next = [false, true].map(|reversal_rejected| {
        let facts = Facts { reversal_rejected, ..Facts::default() };
        step(AttemptState::Reversing, AttemptOp::Query, Class::Integrity, &facts)
    });
    assert_eq!(next, [Step::Alarm, Step::To(AttemptState::Manual)]);
}
