//! Passes a provider's result code to the caller, as the `channel_ref` of an unsuccessful request.
//!
//! An inconclusive code stays in the leader's in-memory state for the charge attempt (its case). It
//! is logged when the attempt ends without a charge, so a change of leader before then loses it.

use crate::Engine;
use crate::input::{Evidence, Operation};
use crate::leader::Statement;
use crate::order::{Attempt, AttemptState, Class};
use protocol::channel::ChannelStatus;
use protocol::id::ShortText;
use protocol::message::RetryAdvice;
use switch_contract::code;

impl Attempt {
    /// Returns the provider's transaction ID or result code, and a code's retry advice.
    #[inline]
    pub(crate) fn reference(&self) -> (ShortText, Option<RetryAdvice>) {
        match self.state {
            _ if self.has_appid() => (ShortText::EMPTY, None),
            AttemptState::Declined | AttemptState::Void => code::split(self.channel_ref),
            _ => (self.channel_ref, None),
        }
    }

    /// Whether `channel_ref` holds the appid of a delayed charge, which only its queries need.
    #[inline]
    pub(crate) fn has_appid(&self) -> bool {
        code::appid(&self.channel_ref).is_some()
    }
}

impl Engine {
    /// Remembers an inconclusive code, preferring that of the charge or refund to a query's.
    #[inline]
    pub(crate) fn note_code(&mut self, case: u32, operation: Operation, evidence: &Evidence) {
        let code = match *evidence {
            Evidence::Inconclusive { code } => code,
            Evidence::Response { status: ChannelStatus::Unavailable, channel_ref, .. }
                if operation == Operation::FollowUp && !channel_ref.is_empty() =>
            {
                channel_ref
            }
            _ => return,
        };
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        match operation {
            Operation::Charge | Operation::FollowUp => open.code = code,
            Operation::Query | Operation::QueryFollowUp if open.code.is_empty() => open.code = code,
            _ => {}
        }
    }

    fn code_of(&self, case: u32) -> Option<ShortText> {
        self.leader.resolver.cases.get(case).map(|open| open.code).filter(|code| !code.is_empty())
    }

    /// Returns `reference` or, if that is empty, the case's result code.
    #[inline]
    pub(crate) fn or_code(&self, reference: ShortText, case: u32) -> ShortText {
        match reference.is_empty() {
            true => self.code_of(case).map_or(reference, |code| code::split(code).0),
            false => reference,
        }
    }

    /// The inconclusive code that explains why this response ends the newest attempt unpaid.
    pub(crate) fn failure_code(&self, sequence: u64, statement: &Statement) -> Option<ShortText> {
        match statement.class {
            _ if statement.has_code => Some(statement.channel_ref),
            Class::Declined => None,
            _ => self.code_of(self.state.orders[sequence].live.case),
        }
    }

    /// Returns the `channel_ref` to log with the attempt's new state `to`. An attempt that waits
    /// for operators (MANUAL) stores no code: operators may declare it paid, and its refunds would
    /// send the code as an ID.
    #[inline]
    pub(crate) fn reference_to_record(
        &self,
        sequence: u64,
        to: AttemptState,
        statement: &Statement,
    ) -> ShortText {
        if !matches!(to, AttemptState::Declined | AttemptState::Void) {
            // After MANUAL, a void or refund must still name the approval code, and a query the
            // appid.
            let order = &self.state.orders[sequence];
            let keeps = (order.is_authorisation() || order.attempt.has_appid())
                && statement.channel_ref.is_empty();
            return if keeps { order.attempt.channel_ref } else { statement.channel_ref };
        }
        self.failure_code(sequence, statement).unwrap_or(statement.channel_ref)
    }
}
