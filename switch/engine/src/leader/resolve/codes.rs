//! How a provider's code reaches the caller: as the `channel_ref` of whatever has not succeeded.
//!
//! A code that proves nothing stays with its case, and enters the log when the attempt ends without
//! a charge. A failover before then loses it. Tested in `tests/rules/providers/codes.rs`.

use crate::Engine;
use crate::input::{Evidence, Operation};
use crate::leader::Statement;
use crate::order::{Attempt, AttemptState, Class};
use protocol::channel::ChannelStatus;
use protocol::id::ShortText;
use protocol::message::RetryAdvice;
use switch_contract::code;

impl Attempt {
    /// The provider's transaction ID or code, and the advice that is stored with a code.
    #[inline]
    pub(crate) fn reference(&self) -> (ShortText, Option<RetryAdvice>) {
        match self.state {
            AttemptState::Declined | AttemptState::Void => code::split(self.channel_ref),
            _ => (self.channel_ref, None),
        }
    }
}

impl Engine {
    /// Remembers an inconclusive code. That of the charge or refund itself explains the most.
    #[inline]
    pub(crate) fn note_code(&mut self, case: u32, operation: Operation, evidence: &Evidence) {
        let code = match *evidence {
            Evidence::Inconclusive { code } => code,
            Evidence::Answered { status: ChannelStatus::Unavailable, channel_ref, .. }
                if operation == Operation::Refund && !channel_ref.is_empty() =>
            {
                channel_ref
            }
            _ => return,
        };
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        match operation {
            Operation::Charge | Operation::Refund => open.code = code,
            Operation::Query | Operation::QueryRefund if open.code.is_empty() => open.code = code,
            _ => {}
        }
    }

    fn code_of(&self, case: u32) -> Option<ShortText> {
        self.leader.resolver.cases.get(case).map(|open| open.code).filter(|code| !code.is_empty())
    }

    /// `reference`, or the case's code if it is empty.
    #[inline]
    pub(crate) fn or_code(&self, reference: ShortText, case: u32) -> ShortText {
        match reference.is_empty() {
            true => self.code_of(case).map_or(reference, |code| code::split(code).0),
            false => reference,
        }
    }

    /// The inconclusive code that explains why this statement ends the newest attempt unpaid.
    pub(crate) fn failure_code(&self, sequence: u64, statement: &Statement) -> Option<ShortText> {
        match statement.class {
            _ if statement.has_code => Some(statement.channel_ref),
            Class::Declined => None,
            _ => self.code_of(self.state.orders[sequence].live.case),
        }
    }

    /// The `channel_ref` of the record that makes the newest attempt `to`. A MANUAL attempt stores
    /// no code: operators may call it paid, and its refunds would send the code as an ID.
    #[inline]
    pub(crate) fn reference_to_record(
        &self,
        sequence: u64,
        to: AttemptState,
        statement: &Statement,
    ) -> ShortText {
        if !matches!(to, AttemptState::Declined | AttemptState::Void) {
            // A void or refund must still name the approval code after MANUAL.
            let order = &self.state.orders[sequence];
            let keeps = order.is_authorisation() && statement.channel_ref.is_empty();
            return if keeps { order.attempt.channel_ref } else { statement.channel_ref };
        }
        let text = self.failure_code(sequence, statement).unwrap_or(statement.channel_ref);
        if self.state.level.keeps_retry_advice() { text } else { code::split(text).0 }
    }
}
