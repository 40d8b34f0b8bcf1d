//! Barcode reversals without a fence: the provider may still charge a reversed ID
//! (docs/internals/state-machine.md, C16). Losing this leader-only state merely delays the outcome.

use crate::Engine;
use crate::input::Evidence;
use protocol::channel::ChannelStatus;

impl Engine {
    /// Notes a response that shows that the charge, which is sent once, is no longer in transit.
    pub(crate) fn note_arrival(&mut self, sequence: u64, evidence: &Evidence) {
        let is_found = matches!(
            *evidence,
            Evidence::NeedsReversal { .. }
                | Evidence::Response { status: ChannelStatus::Success, .. }
                | Evidence::Response { detail: Evidence::FOUND, .. }
        );
        let order = &self.state.orders[sequence];
        let Some(open) = self.leader.resolver.cases.get_mut(order.live.case) else { return };
        // After a reversal, the order may be one that the reversal itself has created.
        let may_be_reversed = open.has_reversed || order.attempt.reversal_started && open.sent;
        open.has_arrived |= is_found && !may_be_reversed;
    }

    /// Counts a reversal as tried once the provider reports that it needs no retry.
    pub(crate) fn note_recall(&mut self, case: u32, evidence: &Evidence) {
        if matches!(*evidence, Evidence::Response { detail: Evidence::NO_RECALL, .. })
            && let Some(open) = self.leader.resolver.cases.get_mut(case)
        {
            open.reversal_sent |= std::mem::take(&mut open.recalls) > 0;
        }
    }

    /// Whether no reversal can have overtaken the charge.
    pub(crate) fn charge_came_first(&self, sequence: u64) -> bool {
        let open = self.leader.resolver.cases.get(self.state.orders[sequence].live.case);
        open.is_some_and(|it| it.has_arrived && !self.contract(it.channel).idempotent_pay)
            && !self.has_lost_records(sequence)
    }
}
