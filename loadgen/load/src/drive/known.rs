//! Tracks what the driver knows about each payment of its session: its state and its expiry.

use crate::measure::BusinessState;
use crate::plan::{Op, Params};
use protocol::code::{Code, OrderState};

/// The known state of each request of the run, for later requests that refer to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KnownState {
    /// The request was not sent, or does not create a payment.
    Nothing,
    /// The payment was sent, and has had no final response.
    Open,
    /// Like [`Self::Open`], but the last response said that the payer must act.
    WaitPayer,
    /// Like [`Self::Open`], but rejected for lack of a channel, so the payment may not exist.
    Rejected,
    /// A payment that was acknowledged as paid.
    Paid,
    /// The payment has another final state, was rejected outright, or is being reversed.
    Ended,
}

impl KnownState {
    /// Whether a final response is still to come.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Open | Self::WaitPayer | Self::Rejected)
    }

    /// Whether the response to `op` is predictable in this state, so that `op` may be sent.
    pub(crate) fn allows(self, op: Op) -> bool {
        match op {
            Op::Conflict | Op::Refund => self == Self::Paid,
            Op::Query | Op::Reverse => matches!(self, Self::Paid | Self::WaitPayer),
            Op::Close => self != Self::Nothing,
            Op::Pay | Op::Duplicate | Op::BadSignature => true,
        }
    }

    /// Updates the state after a request about the payment has been sent.
    pub(crate) fn sent(&mut self, op: Op) {
        *self = match op {
            Op::Pay => Self::Open,
            Op::Reverse if *self == Self::WaitPayer => Self::Open,
            // The payment's state is now unpredictable, so it is not queried again.
            Op::Reverse => Self::Ended,
            _ => return,
        };
    }

    /// Applies the response to the payment request, or to a later query if `requery` is set.
    pub(crate) fn update(&mut self, response: (Code, BusinessState), requery: bool) {
        *self = match response {
            (Code::Ok, BusinessState::Order(OrderState::Paid)) => Self::Paid,
            (Code::Ok, BusinessState::Order(state)) if state.is_final() => Self::Ended,
            (Code::Ok, BusinessState::Order(OrderState::WaitPayer)) => Self::WaitPayer,
            (Code::Ok, _) if *self == Self::Rejected => Self::Open,
            (Code::Ok, _) => return,
            // A rejected payment request is final. A rejected query is final only if it says that
            // the payment does not exist.
            (Code::OrderNotFound, _) => Self::Ended,
            (code, _) if !requery && !code.retryable() => Self::Ended,
            (Code::ChannelUnavailable, _) if !requery && *self == Self::Open => Self::Rejected,
            _ => return,
        };
    }
}

/// The `time_expire` of each payment, for plans in which it depends on the send time.
#[derive(Default)]
pub(crate) struct Expiry {
    /// The time at which the first payment was sent, in Unix milliseconds.
    since_ms: u64,
    /// Each payment's expiry in milliseconds after `since_ms`, or 0 if it was never sent.
    offsets: Vec<u32>,
}

impl Expiry {
    /// Returns payment `k`'s expiry. It is fixed at the first send, so retries are identical.
    pub(crate) fn of(&mut self, params: &Params, k: u64, now_ms: u64) -> u64 {
        if params.expire_after_ms == 0 {
            return params.expire_ms;
        }
        if self.offsets.is_empty() {
            self.since_ms = now_ms;
        }
        let at = k as usize;
        if self.offsets.len() <= at {
            self.offsets.resize(at + 1, 0);
        }
        if self.offsets[at] == 0 {
            self.offsets[at] =
                (now_ms + params.expire_after_ms).saturating_sub(self.since_ms) as u32;
        }
        self.since_ms + u64::from(self.offsets[at])
    }

    /// Whether payment `k` has less than half of its time left.
    pub(crate) fn is_near(&mut self, params: &Params, k: u64, now_ms: u64) -> bool {
        self.of(params, k, now_ms) < now_ms + params.expire_after_ms / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payment_counts_as_rejected_until_it_is_known_to_exist() {
        let (mut known, state) = (KnownState::Open, BusinessState::Order(OrderState::Processing));
        known.update((Code::ChannelUnavailable, state), false);
        assert!(known == KnownState::Rejected && known.is_open());
        known.update((Code::Ok, state), true);
        assert!(known == KnownState::Open);
    }

    #[test]
    fn an_expiry_is_near_after_half_of_the_time() {
        let params = Params { expire_after_ms: 8_000, ..crate::testing::params() };
        let mut expiry = Expiry::default();
        let near = [1_000, 5_000, 5_001, 20_000].map(|now_ms| expiry.is_near(&params, 0, now_ms));
        assert_eq!(near, [false, false, true, true]);
    }
}
