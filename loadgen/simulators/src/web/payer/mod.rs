//! What the fault plan makes a payer do, and what the payer's app sees (`offers`, `wallet`).
//!
//! Only `wallet::ask` does I/O. Tested through the services.

pub(crate) mod offers;
pub mod wallet;

use super::book::Terms;
use super::fold;
use super::frame::Frame;
use crate::faults::Faults;
use crate::waiting::STEP_MS;
use protocol::code::Reason;

/// How long a payer stays at the till.
pub(crate) const AT_THE_TILL_MS: u64 = 60_000;

/// What a payer does, and after how many milliseconds.
pub(crate) enum Act {
    PaysAtOnce,
    FailsAtOnce,
    Pays(u64),
    Fails(u64),
    StaysAway,
}

impl<T: Terms> Frame<T> {
    /// The least time from an offer to its payment. In the sandbox, the caller must see the offer
    /// first even on a busy machine.
    pub(crate) const fn reaction_ms(&self) -> u64 {
        if self.args.test_values { 1_000 } else { STEP_MS }
    }

    /// The faults that decide what this payment's payer does.
    pub(crate) fn payer_faults(&self, terms: &T) -> Faults {
        let mut faults = self.faults.clone();
        if let Some(payers) = self.plan.barcode_payers.filter(|_| terms.is_barcode()) {
            (faults.payers, faults.payers_last, faults.payers_never) = (Some(payers), 0.0, 0.0);
        }
        faults.with_payer(self.args.test_value(terms.total()))
    }

    /// Draws what the payer does within `left_ms`.
    pub(crate) fn act(&self, terms: &T, left_ms: u64) -> Act {
        let number = fold(terms.number().as_bytes());
        let faults = self.payer_faults(terms);
        let declines = faults.declines(number);
        match faults.payer(number, declines, left_ms) {
            None if declines => Act::FailsAtOnce,
            None => Act::PaysAtOnce,
            Some(wait) if wait.detail == Reason::Expired.wire() => Act::StaysAway,
            Some(wait) if declines => Act::Fails(u64::from(wait.steps) * STEP_MS),
            Some(wait) => Act::Pays(u64::from(wait.steps) * STEP_MS),
        }
    }
}
