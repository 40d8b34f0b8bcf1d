//! Checks that each request to a provider used the account that the log names.

use super::Auditor;
use crate::rule::Rule;
use crate::table::Attempt;
use loadgen_common::outbound_id::OutboundId;

impl Auditor {
    /// Notes the account that the log names for an attempt. Native channels have none.
    pub(crate) fn note_account(&mut self, row: u32, attempt: u8, account: &str) {
        if !account.is_empty() {
            self.accounts.insert((row, attempt), account.into());
        }
    }

    /// Whether the attempt's offer (such as a QR code) never reached a payer. The simulated
    /// provider cannot know that, so its payers may still pay it.
    pub(super) fn is_unseen_offer(&self, row: u32, attempt: u8) -> bool {
        self.accounts.contains_key(&(row, attempt))
            && self.table.attempt(row, attempt) == Attempt::Void
            && !self.needed_payer_up_to(row, attempt)
            && !self.is_by_card(row, attempt)
    }

    /// Checks the account (`mchid` or `mchid/sub_mchid`) of a request about a charge or refund.
    pub(crate) fn check_account(&mut self, id: OutboundId, account: &str) {
        // `bookings` reports payments that the log does not have.
        let Some(row) = self.table.find(&self.unmasked(id.digest)) else { return };
        let ordinal = self.refund_ordinal(row, &id).filter(|_| id.kind != b'P');
        let refund = ordinal.and_then(|ordinal| self.refunds.get(&(row, ordinal)));
        let attempt = refund.map_or(id.ordinal, |refund| refund.attempt);
        let logged = self.accounts.get(&(row, attempt)).map_or("", |logged| &**logged);
        if logged.is_empty() && self.is_lost_attempt(row, attempt) {
            return;
        }
        // The logged account may have a third part, the merchant's app ID, which is ignored.
        if !logged.split('/').take(2).eq(account.split('/')) {
            let detail = format!(
                "attempt {attempt} was sent to account {account}, but the log has {logged:?}"
            );
            self.report(Rule::SameAccount, row, detail);
        }
    }
}
