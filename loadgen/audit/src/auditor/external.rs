//! Checks external refunds. The log and the provider's ledger share no ID for refunds made at the
//! provider, so `closing.rs` compares their totals.

use super::{Auditor, LoggedRefund};
use crate::log::{Ending, Fact};
use loadgen_simulators::native::book::Entry;
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

impl Auditor {
    pub(super) fn check_external_record(&mut self, row: u32, fact: &Fact<'_>) {
        let Fact::External { origin, ordinal, attempt, amount, out_refund_no, refund_no } = *fact
        else {
            return;
        };
        let is_external = origin != "LOST";
        let refund = LoggedRefund {
            // The money may have moved at any time before its record.
            begun_ms: 0,
            amount,
            attempt,
            hash: self.note_refund_id(row, attempt, ordinal, refund_no),
            state: RefundState::Processing,
            // Marking it as paid out makes any refund sent by the switch count as a duplicate.
            booked: is_external.then_some(ChannelStatus::Success),
            is_external,
        };
        self.begin_refund(row, ordinal, refund, out_refund_no);
        self.end_refund(row, ordinal, Ending::Succeeded);
        let totals = self.totals.entry(row).or_default();
        match origin {
            "PROVIDER" => totals.unbooked += amount,
            // No ledger has disputes, so the operators' record is trusted.
            "CHARGEBACK" => totals.channel_refunded += amount,
            _ => {}
        }
    }

    pub(super) fn note_external_entry(&mut self, row: u32, entry: &Entry) {
        let totals = self.totals.entry(row).or_default();
        totals.unbooked -= entry.amount;
        totals.channel_refunded += entry.amount;
    }
}
