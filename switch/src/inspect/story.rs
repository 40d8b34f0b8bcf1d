//! Builds a payment's "story", its summary for operators. It needs only the state, not the log.

use crate::engine::order::PayFlags;
use protocol::channel::order_digest;
use protocol::id::OutRefundNo;

use super::doubt;
use super::sentences::Narrator;
use crate::admin::api::{
    CardIds, Delivery, InDoubt, SkippedChannel, Story, StoryAttempt, StoryEvent, StoryRefund,
};
use crate::engine::record::Record;
use crate::engine::routing::{Skip, SkipReason};
use crate::engine::{AttemptView, Engine, EventView, FollowUpView, OrderView};

/// What an engine knows of a payment.
pub struct Payment {
    /// The payment, and the names that its sentences need.
    pub narrator: Narrator,
    /// The payment's events, oldest first.
    pub events: Vec<EventView>,
    /// The payment's charges and refunds that are in doubt.
    pub in_doubt: Vec<InDoubt>,
    /// The recent requests to its merchant's stored webhook.
    pub deliveries: Vec<crate::engine::WebhookAttempt>,
    /// The ID namespace of the shard's log.
    pub namespace: crate::engine::Namespace,
    /// The channels that routing skipped for each attempt, if this site knows them.
    pub skipped: Vec<Option<Vec<SkippedChannel>>>,
}

impl Payment {
    /// Copies what the story needs.
    pub fn new(engine: &Engine, order: OrderView) -> Self {
        let in_doubt =
            engine.doubts_of(order.sequence).map(|it| doubt::entry(engine, it)).collect();
        Self {
            events: engine.event_views(order.sequence),
            in_doubt,
            deliveries: engine.webhook_state(&order.mch_id).unwrap_or_default().attempts,
            namespace: engine.namespace(),
            skipped: order.attempts.iter().map(|it| skipped(engine, &order, it)).collect(),
            narrator: Narrator::new(engine, order),
        }
    }

    /// Describes a log record of the payment.
    pub fn sentence(&self, record: &Record<'_>) -> String {
        self.narrator.record(record, |id| {
            let event = self.events.iter().find(|event| event.logged_id == id);
            event.map_or("A notification".to_owned(), |event| event_name(self.refund_of(event)))
        })
    }

    /// Builds the story. Given an event's ID in the log, `acked` returns whether its last recorded
    /// delivery was acknowledged.
    pub fn story(&self, acked: impl Fn(u64) -> Option<bool>) -> Story {
        let (narrator, order) = (&self.narrator, &self.narrator.order);
        let link = order
            .out_trade_no
            .as_str()
            .rsplit_once('*')
            .filter(|_| order.flags.has(PayFlags::LINK));
        Story {
            sentence: narrator.payment(),
            method: order.method.name().into(),
            scene: order.scene.name().into(),
            created_at_ms: order.created_at_ms,
            finished_at_ms: order.finished_at_ms,
            expires_at_ms: order.time_expire_ms,
            executes_by_ms: order.executes_by_ms,
            lacks_acceptance: order.lacks_acceptance,
            moved: order.attempts.last().map_or(0, |attempt| narrator.charged(attempt)),
            payer_amount: order.payer_amount,
            cancelled: order.is_cancelled,
            authorised: narrator.is_authorised(),
            sharing: order.flags.has(PayFlags::SHARING),
            link_id: link.map(|(id, _)| id.to_owned()),
            tags_known: false,
            attempts: order.attempts.iter().map(|it| self.attempt(it)).collect(),
            refunds: order.follow_ups.iter().map(|it| self.refund(it)).collect(),
            events: self.events.iter().map(|it| self.event(it, acked(it.logged_id))).collect(),
            waits: self.in_doubt.clone(),
            silent: Vec::new(),
        }
    }

    fn attempt(&self, attempt: &AttemptView) -> StoryAttempt {
        StoryAttempt {
            ordinal: attempt.ordinal,
            channel: attempt.channel,
            channel_name: self.narrator.channel(attempt.ordinal).into(),
            account: attempt.account.to_string(),
            state: attempt.state.name().into(),
            reason: attempt.reason.name().into(),
            charge_no: attempt.charge_no.to_string(),
            card: attempt.trace.map(|trace| CardIds::new(trace, attempt.began_ms)),
            channel_ref: attempt.channel_ref.to_string(),
            moved: self.narrator.charged(attempt),
            sentence: self.narrator.attempt(attempt),
            skipped: self.skipped.get(usize::from(attempt.ordinal) - 1).cloned().flatten(),
        }
    }

    fn refund(&self, refund: &FollowUpView) -> StoryRefund {
        StoryRefund {
            out_refund_no: refund.out_refund_no.to_string(),
            kind: refund.kind.name().into(),
            state: refund.state.name().into(),
            reason: refund.reason.name().into(),
            amount: refund.amount,
            attempt: refund.attempt,
            channel_name: self.narrator.channel(refund.attempt).into(),
            refund_no: if refund.kind.is_foreign() {
                String::new()
            } else {
                refund.refund_no.to_string()
            },
            card: refund.trace.map(|trace| CardIds::new(trace, refund.created_at_ms)),
            origin: refund.kind.origin().map(|origin| origin.name().into()),
            channel_ref: refund.channel_ref.to_string(),
            refund_reason: refund.reason_text.as_deref().map(str::to_owned),
            receiver: refund.receiver.as_deref().map(str::to_owned),
            created_at_ms: refund.created_at_ms,
            finished_at_ms: refund.finished_at_ms,
            sentence: self.narrator.refund(refund),
        }
    }

    fn event(&self, event: &EventView, acked: Option<bool>) -> StoryEvent {
        let (delivery, outcome) = match (event.held, acked) {
            (Some(held), _) if held.is_given_up => {
                (Delivery::GivenUp, "could not be delivered; an operator can resend it")
            }
            (Some(_), _) => (Delivery::Waiting, "has not been delivered yet"),
            (None, Some(true)) => (Delivery::Delivered, "was delivered"),
            (None, Some(false)) => {
                (Delivery::Dropped, "could not be delivered, and can no longer be resent")
            }
            (None, None) => {
                (Delivery::Unknown, "is no longer queued; this site has no record of its delivery")
            }
        };
        let refund = self.refund_of(event);
        let is_own =
            |it: &&crate::engine::WebhookAttempt| Some(it.report.event_id) == event.shown_id;
        StoryEvent {
            attempts: self.deliveries.iter().filter(is_own).map(Into::into).collect(),
            next_retry_ms: event.held.and_then(|held| held.next_retry_ms),
            event_id: event.shown_id.map(|id| id.to_string()),
            sequence: event.number,
            out_refund_no: refund.map(|refund_id| refund_id.to_string()),
            delivery,
            sentence: format!("{} {outcome}.", event_name(refund)),
        }
    }

    /// Returns the refund that an event reports. The first event reports the payment, and one more
    /// follows for each refund that becomes final once the payment is paid.
    fn refund_of(&self, event: &EventView) -> Option<OutRefundNo> {
        if let Some(held) = event.held {
            return held.out_refund_no;
        }
        if event.refund.is_some() {
            return event.refund;
        }
        let later = self.events.last().filter(|_| event.number > 1)?.number - event.number;
        let refunds = self.narrator.order.follow_ups.iter();
        let mut ended: Vec<_> =
            refunds.filter(|it| it.kind.reduces_payment() && it.finished_at_ms > 0).collect();
        ended.sort_by_key(|refund| refund.finished_at_ms);
        ended.iter().rev().nth(later as usize).map(|refund| refund.out_refund_no)
    }
}

fn skipped(engine: &Engine, order: &OrderView, of: &AttemptView) -> Option<Vec<SkippedChannel>> {
    let view = |skip: &Skip| SkippedChannel {
        channel: skip.channel,
        channel_name: engine.channel_name(skip.channel),
        why: SkipReason::NAMES[usize::from(skip.reason)].into(),
        detail: skip.detail.map(str::to_owned),
        breaker: skip.trip.map(Into::into),
    };
    let skips = engine.skips(&order_digest(&order.mch_id, &order.out_trade_no), of)?;
    Some(skips.iter().map(view).collect())
}

fn event_name(refund: Option<OutRefundNo>) -> String {
    match refund {
        Some(refund_id) => format!("The notification of refund {refund_id}"),
        None => "The payment notification".to_owned(),
    }
}
