//! A second attempt at the same channel, for a payment whose offer was lost before it was logged.
//!
//! Nobody has seen the first offer, so nobody can pay it. Only first attempts are retried, so that
//! after a restore there are few charge IDs that the lost records can have used.

use super::{Candidate, SkipReason};
use crate::Engine;

impl Engine {
    /// Whether a lost offer can lead to a retry of the newest attempt.
    pub(super) fn is_retriable(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.attempt.ordinal == 1
            && !order.is_authorisation()
            && self.has_offers(order.attempt.channel)
            && !self.state.offers.contains_key(&sequence)
    }

    /// Allows the second attempt unless a failover is better.
    pub(crate) fn note_lost_offer(&mut self, sequence: u64) {
        let channel = self.state.orders[sequence].attempt.channel;
        if self.is_retriable(sequence)
            && !self.prefers_failover(sequence)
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
        let same = self.same_channel(sequence)?;
        (same.skip_reason.is_none() || self.others_are_worse(sequence)).then_some(same.channel)
    }

    /// Whether a next attempt is possible, and at least as promising as a retry.
    pub(crate) fn prefers_failover(&self, sequence: u64) -> bool {
        self.has_next_channel(sequence) && !self.others_are_worse(sequence)
    }

    /// Whether the newest attempt's channel is usable, and fails less than any untried one.
    fn others_are_worse(&self, sequence: u64) -> bool {
        let rank = |it: &Candidate| match it.skip_reason {
            None => Some(0),
            Some(SkipReason::Unhealthy(percent, _)) => Some(1 + percent),
            Some(_) => None,
        };
        let Some(own) = self.same_channel(sequence).as_ref().and_then(rank) else { return false };
        self.next_choice(sequence)
            .is_none_or(|others| others.candidates().iter().filter_map(rank).all(|it| it > own))
    }

    fn same_channel(&self, sequence: u64) -> Option<Candidate> {
        let order = &self.state.orders[sequence];
        let choice = self.choose(order.merchant, &self.routing_input(sequence), std::iter::empty());
        choice.candidates().iter().find(|it| it.channel == order.attempt.channel).copied()
    }
}
