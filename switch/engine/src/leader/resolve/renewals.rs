//! Repeats a delayed charge that may not have been accepted (docs/internals/state-machine.md, C28).
//!
//! Queries cannot tell such a charge from one that waits, so without a repeat it would be stranded
//! until its deadline. The provider charges an ID at most once, so a *copy* with the same ID and
//! account is safe. Only the leader that accepted the payment sends copies, a few within the
//! charge's time in transit, until one is accepted or rejected.
//!
//! Once there may be several copies, the rejection of one says nothing about the others.

use super::Subject;
use crate::input::{Evidence, Now};
use crate::order::AttemptState;
use crate::{Engine, Mutation};
use protocol::channel::ChannelStatus;
use std::ops::Range;

/// The pause after each repeat but the last, in sixteenths of `max_msg_life_us`. They are ranges,
/// so that a billing run's repeats do not meet the provider's quota together.
const PAUSES: [Range<u64>; 3] = [1..2, 2..4, 4..6];
/// A copy is sent within one `max_msg_life_us`, and arrives within two. Its response has come or
/// is lost after this many.
const RESPONSE_LIVES: u64 = 4;

/// A case's repeats of its charge.
#[derive(Default)]
pub(super) struct Repeats {
    pub(super) sent: u8,
    /// Whether the provider has responded in a way that another copy would not change.
    is_stopped: bool,
}

/// Whether the provider may not have processed a copy.
fn is_worth_repeating(evidence: &Evidence) -> bool {
    match *evidence {
        Evidence::Response { status, detail, .. } => {
            let causes = [Evidence::PROVIDER_ERROR, Evidence::THROTTLED, Evidence::ACCOUNT_BLAMED];
            status == ChannelStatus::Unavailable && causes.contains(&detail)
        }
        Evidence::Lost | Evidence::Throttled { .. } => true,
        _ => evidence.is_unsent(),
    }
}

impl Engine {
    fn repeats(&self, sequence: u64) -> Option<&Repeats> {
        let open = self.leader.resolver.cases.get(self.state.orders[sequence].live.case)?;
        Some(&open.repeats)
    }

    /// Whether the newest attempt is a delayed charge that gets another copy, once the last one
    /// has ended without an outcome.
    pub(super) fn will_repeat(&self, sequence: u64, now: Now) -> bool {
        let order = &self.state.orders[sequence];
        let arrives_us = now.wall_us + self.contract(order.attempt.channel).max_msg_life_us;
        let has_more = |it: &Repeats| !it.is_stopped && usize::from(it.sent) <= PAUSES.len();
        self.executes_until_us(order).is_some_and(|deadline_us| arrives_us < deadline_us)
            && matches!(order.attempt.state, AttemptState::Started | AttemptState::Unknown)
            && sequence >= self.leader.first_sequence
            && self.repeats(sequence).is_some_and(has_more)
            && self.may_send_unsent(sequence, now)
    }

    /// Returns the pause before a charge's next copy, or `None` if it gets none.
    pub(super) fn repeat_pause_us(&self, subject: Subject, now: Now) -> Option<u64> {
        let Subject::Attempt(sequence) = subject else { return None };
        let sent = self.repeats(sequence).filter(|_| self.will_repeat(sequence, now))?.sent;
        let (order, pause) = (&self.state.orders[sequence], &PAUSES[usize::from(sent.max(1) - 1)]);
        let unit_us = (self.contract(order.attempt.channel).max_msg_life_us / 16).max(1000);
        Some(order.jitter(pause.start * unit_us..pause.end * unit_us, now))
    }

    /// Whether this leader has repeated the newest attempt's charge.
    pub(crate) fn is_repeated(&self, sequence: u64) -> bool {
        self.repeats(sequence).is_some_and(|it| it.sent > 0)
            && !self.mutated(Mutation::RejectedRepeatDeclines)
    }

    /// Notes the response to a copy of a charge.
    #[inline]
    pub(crate) fn note_copy_result(&mut self, case: u32, evidence: &Evidence) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.repeats.is_stopped |= !is_worth_repeating(evidence);
        }
    }

    /// Whether a decline may be the late response to one of several copies. A callback looks the
    /// same, but the provider repeats that until it is recorded.
    pub(crate) fn may_decline_one_copy(&self, sequence: u64, now: Now) -> bool {
        let attempt = &self.state.orders[sequence].attempt;
        let age_us = now.wall_us.saturating_sub(attempt.began_ms.saturating_mul(1000));
        // Another leader's repeats are unknown, and so are those of a case that has ended.
        let is_unknown = sequence < self.leader.first_sequence || attempt.state.is_definitive();
        self.has_delayed_charges(attempt.channel)
            && (is_unknown || self.is_repeated(sequence))
            && age_us < RESPONSE_LIVES * self.contract(attempt.channel).max_msg_life_us
    }
}
