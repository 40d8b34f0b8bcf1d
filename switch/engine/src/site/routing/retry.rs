//! A second attempt at the same channel, for an order whose offer was lost with its leader.
//!
//! Nobody has seen the first offer, so nobody can pay it. Only first attempts are retried, which
//! limits the IDs that a lost log can have used. Tested in `tests/rules/failover/handovers.rs`.

use crate::Engine;

impl Engine {
    /// Whether a change of leader can lead to a retry of the newest attempt.
    pub(super) fn is_retriable(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        self.state.level.retries_lost_offers()
            && order.attempt.ordinal == 1
            && !order.is_authorisation()
            && self.brings_offers(order.attempt.channel)
            && !self.state.offers.contains_key(&sequence)
    }

    /// The channel of an attempt that a change of leader interrupted, if it takes the payment again.
    pub(super) fn retry_channel(&self, sequence: u64) -> Option<u16> {
        (self.leader.interrupted.contains(&sequence) && self.is_retriable(sequence))
            .then_some(())?;
        let order = &self.state.orders[sequence];
        let choice = self.choose(order.merchant, &self.wish_of(sequence), std::iter::empty());
        let same = choice.candidates().iter().find(|it| it.channel == order.attempt.channel)?;
        same.passed.is_none().then_some(same.channel)
    }
}
