//! The driver's record of the payments of its session.
//!
//! Pure.

use crate::measure::Business;
use crate::plan::{Op, Params};
use protocol::code::{Code, OrderState};

/// The known state of each request of the run, for later requests that refer to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Known {
    /// Not sent, or not about a payment of its own.
    Nothing,
    /// A payment whose outcome is not known: sent, and not answered finally.
    Open,
    /// As [`Self::Open`], and the last answer said that the payer must act.
    Waits,
    /// As [`Self::Open`], and it was rejected for lack of a channel, so it may not exist.
    Rejected,
    /// A payment that was acknowledged as paid.
    Paid,
    /// A payment with another final answer, refused before it existed, or being reversed.
    Over,
}

impl Known {
    /// Whether a final answer is still to come.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Open | Self::Waits | Self::Rejected)
    }

    /// Whether `op` on such a payment has an answer that can be expected.
    pub(crate) fn admits(self, op: Op) -> bool {
        match op {
            Op::Conflict | Op::Refund => self == Self::Paid,
            Op::Query | Op::Reverse => matches!(self, Self::Paid | Self::Waits),
            Op::Close => self != Self::Nothing,
            Op::Pay | Op::Duplicate | Op::BadSignature => true,
        }
    }

    /// A request about the payment has left.
    pub(crate) fn sent(&mut self, op: Op) {
        *self = match op {
            Op::Pay => Self::Open,
            Op::Reverse if *self == Self::Waits => Self::Open,
            // Nothing more is asked about it: what it will say is not known.
            Op::Reverse => Self::Over,
            _ => return,
        };
    }

    /// Its pay was answered, or the query that stands in for the pay.
    pub(crate) fn learn(&mut self, told: (Code, Business), requery: bool) {
        *self = match told {
            (Code::Ok, Business::Order(OrderState::Paid)) => Self::Paid,
            (Code::Ok, Business::Order(state)) if state.is_final() => Self::Over,
            (Code::Ok, Business::Order(OrderState::WaitPayer)) => Self::Waits,
            (Code::Ok, _) if *self == Self::Rejected => Self::Open,
            (Code::Ok, _) => return,
            // A refusal of the pay is final, one of the query only when it says
            // that the payment never came to be.
            (Code::OrderNotFound, _) => Self::Over,
            (code, _) if !requery && !code.retryable() => Self::Over,
            (Code::ChannelUnavailable, _) if !requery && *self == Self::Open => Self::Rejected,
            _ => return,
        };
    }
}

/// `time_expire` of payments that each have their own.
#[derive(Default)]
pub(crate) struct Expiry {
    /// When the first of them was sent, Unix milliseconds.
    since_ms: u64,
    /// Milliseconds from then; 0: it was never sent.
    of: Vec<u32>,
}

impl Expiry {
    /// The expiry of payment `k`, fixed when it is first sent, so that every resend has the same.
    pub(crate) fn of(&mut self, params: &Params, k: u64, now_ms: u64) -> u64 {
        if params.expire_after_ms == 0 {
            return params.expire_ms;
        }
        if self.of.is_empty() {
            self.since_ms = now_ms;
        }
        let at = k as usize;
        if self.of.len() <= at {
            self.of.resize(at + 1, 0);
        }
        if self.of[at] == 0 {
            self.of[at] = (now_ms + params.expire_after_ms).saturating_sub(self.since_ms) as u32;
        }
        self.since_ms + u64::from(self.of[at])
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
        let (mut known, state) = (Known::Open, Business::Order(OrderState::Processing));
        known.learn((Code::ChannelUnavailable, state), false);
        assert!(known == Known::Rejected && known.is_open());
        known.learn((Code::Ok, state), true);
        assert!(known == Known::Open);
    }

    #[test]
    fn an_expiry_is_near_after_half_of_the_time() {
        let params = Params { expire_after_ms: 8_000, ..crate::testing::params() };
        let mut expiry = Expiry::default();
        let near = [1_000, 5_000, 5_001, 20_000].map(|now_ms| expiry.is_near(&params, 0, now_ms));
        assert_eq!(near, [false, false, true, true]);
    }
}
