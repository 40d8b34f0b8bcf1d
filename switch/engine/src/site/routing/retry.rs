//! A second attempt at the same channel, for an order whose offer was lost.
//!
//! Nobody has seen the first offer, so nobody can pay it. Only first attempts are retried, which
//! limits the IDs that a lost log can have used. Tested in `tests/rules/failover/handovers.rs`.

use super::Passed;
use crate::Engine;

impl Engine {
    /// Whether a lost offer can lead to a retry of the newest attempt.
    pub(super) fn is_retriable(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        self.state.level.retries_lost_offers()
            && order.attempt.ordinal == 1
            && !order.is_authorisation()
            && self.brings_offers(order.attempt.channel)
            && !self.state.offers.contains_key(&sequence)
    }

    /// Allows the second attempt if no other channel takes the order.
    pub(crate) fn note_lost_offer(&mut self, sequence: u64) {
        let channel = self.state.orders[sequence].attempt.channel;
        if self.is_retriable(sequence)
            && !self.has_next_channel(sequence)
            && (self.is_excused(channel)
                || self.live_channel(channel).is_some_and(|it| it.retry_budget.take()))
        {
            self.leader.interrupted.insert(sequence);
        }
    }

    /// The channel of an attempt whose offer is lost, if it takes the payment again.
    pub(super) fn retry_channel(&self, sequence: u64) -> Option<u16> {
        (self.leader.interrupted.contains(&sequence) && self.is_retriable(sequence))
            .then_some(())?;
        let order = &self.state.orders[sequence];
        let choice = self.choose(order.merchant, &self.wish_of(sequence), std::iter::empty());
        let same = choice.candidates().iter().find(|it| it.channel == order.attempt.channel)?;
        let is_last = || !self.next_choice(sequence).is_some_and(|others| others.is_taken());
        let takes = |passed| matches!(passed, Passed::Unhealthy(_)) && is_last();
        same.passed.is_none_or(takes).then_some(same.channel)
    }
}
