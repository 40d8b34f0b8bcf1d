//! Tests adopted payments, which were imported from their providers after a restore.

use super::*;

/// The rules that a paid second attempt breaks, given its charges' ordinals and times.
fn broken(is_restored: bool, charges: &[(u8, u64)]) -> Vec<u8> {
    let mut test = Scenario { adopted: Some(2), ..Scenario::new() };
    if is_restored {
        test.record(Fact::Restored);
    }
    test.begin();
    test.end(2, Ending::Succeeded, false);
    for &(attempt, at_ms) in charges {
        test.book_at(kind::CHARGE, attempt, 0, ChannelStatus::Success, test.amount(), at_ms);
    }
    test.broken()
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
