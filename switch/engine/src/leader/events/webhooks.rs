//! Webhooks that are stored in merchants' settings: who delivers to them, and recent attempts.
//!
//! The delivery attempts are kept only in the leader's memory.

use super::PER_CALL;
use crate::Engine;
use crate::collections::FoldHasher;
use crate::merchant::Merchant;
use crate::settings::Kind;
use crate::state::outbox::list;
use crate::state::{Stage, UndeliveredEvent};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{DeliveryAttempt, DeliveryCause};
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;

/// The most attempts kept for one merchant.
const PER_MERCHANT_MAX: usize = 20;

/// The subscribers that receive a merchant's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Ordinary subscribers.
    Gateways,
    /// The HTTP API servers that deliver stored webhooks.
    Webhooks,
}

impl Audience {
    #[inline]
    pub(super) fn of(merchant: &Merchant) -> Self {
        match merchant.settings.secrets(Kind::Webhook).next() {
            Some(_) => Self::Webhooks,
            None => Self::Gateways,
        }
    }
}

/// A request to a stored webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WebhookAttempt {
    /// The event's payment.
    pub out_trade_no: OutTradeNo,
    /// What the HTTP API server reported.
    pub report: DeliveryAttempt,
    /// Why the attempt failed, if the report's result does not say.
    pub cause: Option<DeliveryCause>,
}

/// The delivery of a merchant's events, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WebhookState {
    /// The number of undelivered events that are still retried.
    pub waiting: u32,
    /// The next retry, Unix milliseconds.
    pub next_retry_ms: Option<u64>,
    /// The recent attempts, newest first.
    pub attempts: Vec<WebhookAttempt>,
}

#[derive(Default)]
pub(super) struct Attempts {
    /// Each merchant's attempts, newest first. No list is empty.
    by_merchant: HashMap<u32, VecDeque<WebhookAttempt>, BuildHasherDefault<FoldHasher>>,
    /// The same merchants, in the order in which they are evicted.
    merchants: VecDeque<u32>,
    total: usize,
}

impl Attempts {
    fn add(&mut self, merchant: u32, attempt: WebhookAttempt, total_max: usize) {
        let own = self.by_merchant.entry(merchant).or_default();
        if own.is_empty() {
            self.merchants.push_back(merchant);
        }
        self.total += usize::from(own.len() < PER_MERCHANT_MAX);
        own.truncate(PER_MERCHANT_MAX - 1);
        own.push_front(attempt);
        if self.total > total_max {
            self.evict();
        }
    }

    /// Drops one merchant's oldest attempt, choosing the merchants round-robin.
    fn evict(&mut self) {
        let Some(merchant) = self.merchants.pop_front() else { return };
        let Some(mut own) = self.by_merchant.remove(&merchant) else { return };
        own.pop_back();
        self.total -= 1;
        if own.len() * 4 <= own.capacity() {
            own.shrink_to(own.len() * 2);
        }
        if !own.is_empty() {
            self.by_merchant.insert(merchant, own);
            self.merchants.push_back(merchant);
        }
    }
}

impl Engine {
    #[inline]
    pub(super) fn audience(&self, merchant: u32) -> Audience {
        Audience::of(&self.state.merchants.at(merchant).merchant)
    }

    /// Retries a merchant's waiting events at once, because their endpoint or audience is new.
    pub(crate) fn webhook_changed(&mut self, mch_id: &MchId) {
        let Some(merchant) = self.state.merchants.find(mch_id) else { return };
        if self.term.is_some() {
            self.state.event_queue_mut(merchant).unserved_epoch = 0;
            self.retry_waiting(Some(merchant));
        }
    }

    /// Keeps an attempt, unless its event has left the outbox.
    pub(crate) fn note_webhook_attempt(
        &mut self,
        report: DeliveryAttempt,
        cause: Option<DeliveryCause>,
    ) {
        let outbox = &self.state.outbox;
        let slot = outbox.logged_id(report.event_id).and_then(|id| outbox.slots.get(&id).copied());
        if let Some(event) = slot.and_then(|slot| outbox.events.get(slot).copied())
            && self.term.is_some()
        {
            let out_trade_no = self.state.orders[event.payment].out_trade_no;
            let total_max = self.config.webhook_attempts_max;
            let attempt = WebhookAttempt { out_trade_no, report, cause };
            self.delivery.attempts.add(event.merchant, attempt, total_max);
        }
    }

    pub(crate) fn next_retry_ms(&self, event: &UndeliveredEvent) -> Option<u64> {
        let wall_us = self.now.wall_us + event.due_us.saturating_sub(self.now.mono_us);
        matches!(event.stage, Stage::Offered { .. }).then_some(wall_us / 1000)
    }

    /// Returns the delivery state of a merchant's events, or `None` for an unknown merchant.
    pub fn webhook_state(&self, mch_id: &MchId) -> Option<WebhookState> {
        let (merchant, outbox) = (self.state.merchants.find(mch_id)?, &self.state.outbox);
        // Read only the newest events, which retry most often, so that a backlog cannot stall the
        // shard.
        let newest = outbox.events.get(outbox.queues.newest(merchant));
        let events = std::iter::successors(newest, |event| outbox.events.get(list::older(event)));
        let attempts = self.delivery.attempts.by_merchant.get(&merchant);
        Some(WebhookState {
            waiting: outbox.queues.count(merchant),
            next_retry_ms: events.take(PER_CALL).filter_map(|it| self.next_retry_ms(it)).min(),
            attempts: attempts.into_iter().flatten().copied().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::message::DeliveryResult;

    #[test]
    fn attempts_are_bounded_for_each_merchant_and_in_all() {
        let attempt = |at_ms| WebhookAttempt {
            out_trade_no: OutTradeNo::parse(b"a").unwrap(),
            cause: None,
            report: DeliveryAttempt {
                event_id: 1,
                at_ms,
                duration_ms: 0,
                status: 0,
                result: DeliveryResult::Timeout,
            },
        };
        let mut attempts = Attempts::default();
        (0..30).for_each(|at_ms| attempts.add(0, attempt(at_ms), 50));
        assert!(attempts.by_merchant[&0].iter().map(|it| it.report.at_ms).eq((10..30).rev()));
        (1..5_000).for_each(|merchant| attempts.add(merchant, attempt(0), 50));
        assert_eq!(attempts.by_merchant.values().map(VecDeque::len).sum::<usize>(), 50);
        assert!(attempts.merchants.len() == 50 && attempts.by_merchant.contains_key(&4_999));
    }
}
