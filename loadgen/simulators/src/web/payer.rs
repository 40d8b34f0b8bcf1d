//! What the fault plan makes a payer do, and what the payer's app sees (`offers`, `wallet`).

pub(crate) mod offers;
pub mod wallet;

use super::base::SimBase;
use super::book::Terms;
use super::hash64;
use crate::faults::Faults;
use crate::pending::STEP_MS;
use protocol::code::Reason;

/// How long the payer of a barcode payment has to confirm it.
pub(crate) const CONFIRM_MS: u64 = 60_000;

/// What a payer does, and after how many milliseconds.
pub(crate) enum PayerAction {
    PaysAtOnce,
    FailsAtOnce,
    Pays(u64),
    Fails(u64),
    NeverActs,
}

impl<T: Terms> SimBase<T> {
    /// The minimum time from an offer to its payment. In the sandbox, the caller must see the offer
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
    pub(crate) fn draw_payer(&self, terms: &T, left_ms: u64) -> PayerAction {
        let hash = hash64(terms.id().as_bytes());
        let faults = self.payer_faults(terms);
        let declines = faults.declines(hash);
        match faults.payer(hash, declines, left_ms) {
            None if declines => PayerAction::FailsAtOnce,
            None => PayerAction::PaysAtOnce,
            Some(wait) if wait.detail == Reason::Expired.wire() => PayerAction::NeverActs,
            Some(wait) if declines => PayerAction::Fails(u64::from(wait.steps) * STEP_MS),
            Some(wait) => PayerAction::Pays(u64::from(wait.steps) * STEP_MS),
        }
    }
}
