//! External refunds. Log and ledger share no ID for those made at the provider, so `closing` compares
//! their totals.

use super::{Auditor, RefundLine};
use crate::log::{Ending, Fact};
use loadgen_simulators::native::book::Entry;
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;

impl Auditor {
    pub(super) fn external_record(&mut self, at: u32, fact: &Fact<'_>) {
        let Fact::External { origin, ordinal, attempt, amount, out_refund_no, refund_no } = *fact
        else {
            return;
        };
        let is_foreign = origin != "LOST";
        let line = RefundLine {
            // The money moved at any time before its record.
            begun_ms: 0,
            amount,
            attempt,
            hash: self.names_refund(at, attempt, ordinal, refund_no),
            state: RefundState::Processing,
            // If the switch sent it nevertheless, it has moved money twice.
            channel: is_foreign.then_some(ChannelStatus::Success),
            is_foreign,
        };
        self.refund(at, ordinal, line, out_refund_no);
        self.refund_end(at, ordinal, Ending::Succeeded);
        let totals = self.totals.entry(at).or_default();
        match origin {
            "PROVIDER" => totals.unbooked += amount,
            // No ledger has disputes, so the operators' word counts.
            "CHARGEBACK" => totals.channel_refunded += amount,
            _ => {}
        }
    }

    pub(super) fn external_entry(&mut self, at: u32, entry: &Entry) {
        let totals = self.totals.entry(at).or_default();
        totals.unbooked -= entry.amount;
        totals.channel_refunded += entry.amount;
    }
}
