//! The sandbox's test values: amounts and contracts with which a caller chooses an outcome.
//!
//! Each selects a fault that the simulators already have, so the responses keep the providers' codes.

use super::faults::{Distribution, Faults};
use super::pending::Slow;
use super::plan::FaultArgs;

/// The delay of a late payer. It is longer than a site waits before it responds `PROCESSING`.
pub(super) const LATE_NS: u64 = 5_000_000_000;

/// An outcome, whose discriminant is the payment's amount in minor units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestValue {
    /// The provider declines the payment.
    Declined = 400_001,
    /// The payer never pays.
    NeverPaid = 400_002,
    /// The payer takes some seconds.
    PaidLate = 400_003,
    /// The provider's response is lost.
    ResponseLost = 400_004,
    /// The payment succeeds, and its refunds fail.
    RefundFailed = 400_005,
    /// The payment succeeds, and its payer signs no agreement.
    Unsigned = 400_006,
}

/// A contract at WeChat Pay that every account has, with `--test-values`. Its `contract_id` begins
/// with the discriminant, so that a caller has many: only one charge of a contract can wait. Any
/// other ID, such as `400010`, is a contract that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestContract {
    /// A password-free contract.
    PaysAtOnce = 400_011,
    /// A renewal, which is paid after the delay.
    PaysLate = 400_012,
    /// A renewal, which fails after the delay. A signed contract's charges fail too if its
    /// `contract_display_account` begins with this value.
    FailsLate = 400_013,
    /// A renewal with notice.
    NeedsReminder = 400_014,
}

impl FaultArgs {
    /// The contract that a `contract_id` selects, if test values are enabled.
    pub(super) fn test_contract(&self, id: &str) -> Option<TestContract> {
        use TestContract::{FailsLate, NeedsReminder, PaysAtOnce, PaysLate};
        let all = [PaysAtOnce, PaysLate, FailsLate, NeedsReminder];
        all.into_iter().find(|it| self.test_values && id.starts_with(&(*it as u32).to_string()))
    }

    /// The outcome that a payment's amount selects, if test values are enabled.
    pub(super) fn test_value(&self, amount: i64) -> Option<TestValue> {
        use TestValue::{Declined, NeverPaid, PaidLate, RefundFailed, ResponseLost, Unsigned};
        let all = [Declined, NeverPaid, PaidLate, ResponseLost, RefundFailed, Unsigned];
        all.into_iter().find(|value| self.test_values && *value as i64 == amount)
    }
}

impl Faults {
    /// These faults, with the payer that a test value selects.
    pub(super) fn with_payer(&self, value: Option<TestValue>) -> Self {
        let (usual, late) = (self.clone(), Some(Slow::all(Distribution::Constant(LATE_NS))));
        match value {
            Some(TestValue::Declined) => Self { decline: 1.0, ..usual },
            Some(TestValue::NeverPaid) => Self { payers: late, payers_never: 1.0, ..usual },
            Some(TestValue::PaidLate) => Self { payers: late, ..usual },
            _ => usual,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_select_nothing_outside_the_sandbox() {
        for (plan, expected) in [("", 0), ("--test-values", 6)] {
            let plan = FaultArgs::parse(plan).unwrap();
            assert_eq!((0..500_000).filter_map(|amount| plan.test_value(amount)).count(), expected);
        }
    }
}
