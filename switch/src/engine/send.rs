//! Requests to a channel about an attempt, and the choice of the next channel.

use super::Engine;
use super::input::{Operation, OperationId, Phase};
use super::output::{Outputs, Send};
use protocol::channel::{ChannelRequest, charge_number, kind};
use protocol::code::Code;
use protocol::money::Amount;

/// Most attempts of one order; also bounded by the ordinal's 7 bits.
const ATTEMPTS_MAX: u8 = 16;

impl Engine {
    /// The next channel of the order's route that was not tried yet.
    pub(super) fn next_channel(&self, sequence: u64) -> Result<u16, Code> {
        let order = &self.orders[sequence];
        let is_last = !self.contract(order.attempt.channel).rules.may_fail_over;
        if order.attempt.ordinal >= ATTEMPTS_MAX || is_last {
            return Err(Code::NoRoute);
        }
        let tried = |channel| {
            (1..=order.attempt.ordinal).any(|ordinal| {
                self.orders.attempt(sequence, ordinal).is_some_and(|a| a.channel == channel)
            })
        };
        let may_take = |channel| !tried(channel) && self.may_be_next(sequence, channel);
        self.choose_channel(order.method, order.currency, order.amount, order.merchant, may_take)
            .map_err(|refused| refused.0)
    }

    /// Sends the first request of the newest attempt.
    pub(super) fn send_charge(&self, sequence: u64, out: &mut Outputs) {
        let attempt = &self.orders[sequence].attempt;
        self.send(attempt.channel, sequence, Operation::Charge, attempt.ordinal, out);
    }

    /// Emits a request about an attempt, whose answer may be as old as the attempt.
    pub(super) fn send(
        &self,
        channel: u16,
        sequence: u64,
        operation: Operation,
        ordinal: u8,
        out: &mut Outputs,
    ) {
        self.send_in(Phase::Open, channel, (sequence, ordinal), operation, out);
    }

    /// Emits a request about an attempt that is in this phase.
    pub(super) fn send_in(
        &self,
        phase: Phase,
        channel: u16,
        (sequence, ordinal): (u64, u8),
        operation: Operation,
        out: &mut Outputs,
    ) {
        let order = &self.orders[sequence];
        let Some(amount) = Amount::new(order.amount) else { return };
        let kind = match operation {
            Operation::Charge => kind::CHARGE,
            Operation::Query => kind::QUERY,
            Operation::Reverse => kind::REVERSE,
            Operation::Refund => kind::REFUND,
            Operation::QueryRefund => kind::QUERY_REFUND,
        };
        out.sends.push(Send {
            channel,
            // `Engine::handle` fills in these two for all sends of an input.
            term: 0,
            since_us: 0,
            operation: OperationId {
                shard: self.config.shard,
                sequence,
                operation,
                ordinal,
                phase,
            },
            request: ChannelRequest {
                kind,
                charge_no: charge_number(&order.digest, ordinal),
                refund_no: None,
                amount,
                currency: order.currency,
                time_expire_ms: order.time_expire_ms,
            },
            service: self.ask_service(channel, sequence, operation, ordinal),
        });
    }
}
