//! Checks that each request to a payment service used the account that the log names.
//!
//! Pure. Tested with the books.

use super::Auditor;
use crate::rule::Rule;
use crate::table::Attempt;
use loadgen_common::number::Number;

impl Auditor {
    /// The log names the account of an attempt; native channels know none.
    pub(crate) fn names_account(&mut self, at: u32, attempt: u8, account: &str) {
        if !account.is_empty() {
            self.accounts.insert((at, attempt), account.into());
        }
    }

    /// Whether the attempt was an order whose offer never reached a payer. The simulated service
    /// cannot know that, so its payers may still pay it.
    pub(super) fn is_unseen(&self, at: u32, attempt: u8) -> bool {
        self.accounts.contains_key(&(at, attempt))
            && self.table.attempt(at, attempt) == Attempt::Void
            && !self.was_awaited_by(at, attempt)
            && !self.is_by_card(at, attempt)
    }

    /// A service was asked about a charge or refund, in the name of this account: `mchid`, or
    /// `mchid/sub_mchid`.
    pub(crate) fn asked(&mut self, number: Number, account: &str) {
        // `bookings` reports payments that the log does not have.
        let Some(at) = self.table.find(&self.unmasked(number.digest)) else { return };
        let ordinal = self.refund_ordinal(at, &number).filter(|_| number.kind != b'P');
        let refund = ordinal.and_then(|ordinal| self.refunds.get(&(at, ordinal)));
        let attempt = refund.map_or(number.ordinal, |refund| refund.attempt);
        let named = self.accounts.get(&(at, attempt)).map_or("", |named| &**named);
        if named.is_empty() && self.is_lost_attempt(at, attempt) {
            return;
        }
        // The log also names the merchant's own application.
        if !named.split('/').take(2).eq(account.split('/')) {
            let detail = format!(
                "attempt {attempt} was sent to account {account}, but the log has {named:?}"
            );
            self.about(Rule::SameAccount, at, detail);
        }
    }
}
