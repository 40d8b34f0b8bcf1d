//! Payments that a restore found open, and that the lost records had cancelled and refunded. Most
//! providers still report their charge as a success, so a *probe* queries the refund before the
//! payment becomes PAID.

use super::probe::{Probe, ProbeQuery, Topic};
use super::verdict::{State, UNKNOWN, Verdict};
use crate::order::{CancelCause, FollowUpKind};
use crate::{Engine, Now, Outputs};

impl Engine {
    /// Starts a probe for a lost refund, if needed. Returns whether the charge's success must wait.
    #[cold]
    pub(crate) fn probe_reversal(&mut self, sequence: u64, now: Now, out: &mut Outputs) -> bool {
        let (order, probes) = (&self.state.orders[sequence], &self.leader.probes);
        if !self.state.ids.predates_restore(sequence)
            || self.must_refund(order, order.effective_cancel())
            || probes.unreversed.contains(&sequence)
        {
            return false;
        }
        let probe =
            Probe::new(order.merchant, order.digest, order.out_trade_no, Some(sequence), now);
        match self.verdict(&probe, None, now) {
            Verdict::Proceed => return false,
            _ if probes.has_order(&probe.digest) => {}
            verdict => self.apply_verdict(probe, verdict, now, out),
        }
        true
    }

    /// Whether the lost log had given the attempt up and refunded its late charge. Only operators
    /// can tell how the payment ended.
    pub(crate) fn is_refunded_orphan(&self, sequence: u64) -> bool {
        self.leader.probes.orphans.contains(&sequence)
            && self.state.orders[sequence].cancel != CancelCause::Operators
    }

    pub(super) fn reversal_verdict(
        &self,
        probe: &Probe,
        sequence: u64,
    ) -> Result<Verdict, Verdict> {
        Ok(if self.has_lost_refund(probe, sequence, FollowUpKind::Reversal)? {
            // Cancelling again cannot refund twice, because its refund has the lost refund's ID.
            Verdict::Cancel(sequence)
        } else if self.has_lost_refund(probe, sequence, FollowUpKind::Orphan)? {
            Verdict::Orphan(sequence)
        } else {
            Verdict::Proceed
        })
    }

    fn has_lost_refund(
        &self,
        probe: &Probe,
        sequence: u64,
        kind: FollowUpKind,
    ) -> Result<bool, Verdict> {
        let order = &self.state.orders[sequence];
        let (channel, ordinal) = (order.attempt.channel, order.attempt.ordinal);
        let digest = self.state.orders.provider_digest(sequence, ordinal);
        let id = kind.provider_id(&digest, kind.ordinal(0, 0, ordinal));
        let is_listed =
            self.restore_window().entries(Some(order.digest)).any(|(_, it)| it.id == id.into());
        let state = match self.is_unqueryable(channel) {
            _ if order.state.is_final() => State::Absent,
            true if is_listed => State::Paid,
            true if self.awaits_list(channel) => State::Unknown,
            false if is_listed || self.restore_window().is_open(channel) => {
                let topic = Topic::Refund(id);
                probe.result(ProbeQuery { channel, account: 0, ordinal, topic })?.state
            }
            _ => State::Absent,
        };
        match state {
            State::Unknown => Err(UNKNOWN),
            _ => Ok(matches!(state, State::Paid | State::Open)),
        }
    }
}
