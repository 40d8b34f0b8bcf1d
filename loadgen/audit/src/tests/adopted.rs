//! Payments that a restored log has adopted.

use super::*;

/// The rules that a paid second attempt breaks, given its charges' ordinals and times.
fn broken(is_restored: bool, charges: &[(u8, u64)]) -> Vec<u8> {
    let mut history = History { adopted: Some(2), ..History::new() };
    if is_restored {
        history.record(Fact::Restored);
    }
    history.begin();
    history.end(2, Ending::Succeeded, false);
    for &(attempt, at_ms) in charges {
        history.book_at(
            kind::CHARGE,
            (attempt, 0),
            ChannelStatus::Success,
            history.amount(),
            at_ms,
        );
    }
    history.broken()
}

#[test]
fn an_adoption_needs_a_restore_and_exactly_one_earlier_charge() {
    let (before, after) = (AT_US / 1_000 - 60_000, AT_US / 1_000 + 60_000);
    assert_eq!(broken(true, &[(2, before)]), CLEAN);
    assert_eq!(broken(false, &[(2, before)]), [2]);
    assert_eq!(broken(true, &[(2, after)]), [1]);
    assert!(broken(true, &[]).contains(&3));
    for other in [1, 3] {
        assert!(broken(true, &[(2, before), (other, before)]).contains(&19));
    }
}
