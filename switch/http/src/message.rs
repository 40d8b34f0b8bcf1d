//! The body of a webhook request.

use super::fields::{Named, lower};
use super::json::{Schema, object};
use jiff::Timestamp;
use protocol::client::WithParts;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::message::{
    ChannelRef, Event, EventContext, Parts, PayerWallet, RefundOrigin, Tags, part,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// An event, with the optional parts of its frame that the webhook's body needs.
#[derive(Clone)]
pub(super) struct FullEvent {
    pub(super) event: Event,
    /// The parts stay encoded, which takes the least memory in a queue.
    parts: Box<[u8]>,
}

impl FullEvent {
    /// Leaves out the endpoint, which holds secrets.
    pub(super) fn new(event: Event, parts: Parts<'_>) -> Self {
        let needed = || parts.iter().filter(|(kind, _)| *kind != part::ENDPOINT);
        let mut kept = Vec::with_capacity(needed().map(|(_, content)| 3 + content.len()).sum());
        for (kind, content) in needed() {
            kept.push(kind);
            kept.extend_from_slice(&(content.len() as u16).to_le_bytes());
            kept.extend_from_slice(content);
        }
        Self { event, parts: kept.into() }
    }
}

impl From<&WithParts<Event>> for FullEvent {
    fn from(received: &WithParts<Event>) -> Self {
        Self::new(received.reply, received.parts())
    }
}

object! {
    /// A webhook event. Its `webhook-id` is the same in every delivery.
    #[derive(Serialize)]
    struct Message {
        /// What happened.
        r#type: EventType,
        /// The time of the event, in ISO 8601.
        timestamp: String,
        /// The payment or refund that the event is about.
        data: Outcome,
    }
}

object! {
    /// What happened to a payment, or to a refund of it.
    #[derive(Serialize)]
    struct Outcome {
        /// Counts a payment's events from 1 without gaps.
        sequence: u32,
        /// The merchant.
        mch_id: String,
        /// The merchant's order ID.
        out_trade_no: String,
        /// The transaction ID that payswitch assigned, 18 digits.
        transaction_id: String,
        /// The state of the payment.
        state: Named<OrderState>,
        /// The reason for the state.
        reason: Named<Reason>,
        /// The amount of the payment or refund, in minor units.
        amount: i64,
        /// The ISO 4217 currency code.
        currency: String,
        /// The provider's ID of the payment or refund, or its response code after a failure.
        #[serde(skip_serializing_if = "Option::is_none")]
        channel_ref: Option<String>,
        /// The merchant's refund ID.
        #[serde(skip_serializing_if = "Option::is_none")]
        out_refund_no: Option<String>,
        /// The state of the refund.
        #[serde(skip_serializing_if = "Option::is_none")]
        refund_state: Option<Named<RefundState>>,
        /// Only for an external refund: `PROVIDER`, `CHARGEBACK` or `LOST`.
        #[serde(skip_serializing_if = "Option::is_none")]
        origin: Option<String>,
        /// The payment's successful refunds up to and including this event, minor units.
        #[serde(skip_serializing_if = "Option::is_none")]
        refunded: Option<i64>,
        /// What the payer paid after discounts, minor units; also in a refund's event.
        /// Absent: unknown.
        #[serde(skip_serializing_if = "Option::is_none")]
        payer_amount: Option<i64>,
        /// The wallet that took a paid payment, such as `wechatpay` or `alipay`.
        #[serde(skip_serializing_if = "Option::is_none")]
        wallet: Option<String>,
        /// The payment link.
        #[serde(skip_serializing_if = "Option::is_none")]
        link_id: Option<String>,
        /// The collection code.
        #[serde(skip_serializing_if = "Option::is_none")]
        code_id: Option<String>,
        /// The tag `store`.
        #[serde(skip_serializing_if = "Option::is_none")]
        store: Option<String>,
        /// The tags of the payment, link or code.
        #[serde(skip_serializing_if = "Option::is_none")]
        tags: Option<TagMap>,
        /// True if `tags`, `store` and `code_id` are unknown: the payment's record has no tags,
        /// or a restore lost its request.
        #[serde(skip_serializing_if = "Option::is_none")]
        tags_missing: Option<bool>,
    }
}

/// Tags as the merchant wrote them.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct TagMap(BTreeMap<String, String>);

impl TagMap {
    fn of(tags: Tags<'_>) -> Self {
        Self(tags.texts().map(|(name, value)| (name.into_owned(), value.into_owned())).collect())
    }
}

impl Schema for TagMap {
    fn schema() -> Value {
        json!({ "type": "object", "additionalProperties": String::schema() })
    }
}

/// An event's type, such as `payment.paid` or `refund.success`.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct EventType(String);

impl EventType {
    fn payment(state: OrderState) -> Self {
        Self(format!("payment.{}", lower(state.name())))
    }

    fn refund(state: RefundState) -> Self {
        Self(format!("refund.{}", lower(state.name())))
    }
}

impl Schema for EventType {
    fn schema() -> Value {
        let payments = OrderState::ALL.iter().filter(|state| state.is_final());
        let refunds = [RefundState::Success, RefundState::Failed].map(Self::refund);
        let all: Vec<_> = payments.map(|state| Self::payment(*state)).chain(refunds).collect();
        json!({ "type": "string", "enum": all })
    }
}

/// Formats a time as RFC 3339, with milliseconds.
fn timestamp(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", at.unwrap_or(Timestamp::UNIX_EPOCH))
}

impl Message {
    pub(super) fn of(FullEvent { event, parts }: &FullEvent) -> Self {
        let parts = Parts::new(parts);
        let context = EventContext::of(parts);
        let refund_state = event.refund_state;
        let is_refund = refund_state != RefundState::None;
        Self {
            r#type: if is_refund {
                EventType::refund(refund_state)
            } else {
                EventType::payment(event.state)
            },
            timestamp: timestamp(event.at_ms),
            data: Outcome {
                sequence: event.sequence,
                mch_id: event.mch_id.to_string(),
                out_trade_no: event.out_trade_no.to_string(),
                transaction_id: event.transaction_id.to_string(),
                state: Named(event.state),
                reason: Named(event.reason),
                amount: event.amount,
                currency: event.currency.to_string(),
                channel_ref: ChannelRef::of(parts).map(|ChannelRef(id)| id.to_string()),
                out_refund_no: is_refund.then(|| event.out_refund_no.as_str().to_owned()),
                refund_state: is_refund.then_some(Named(refund_state)),
                origin: RefundOrigin::of(parts).map(|origin| origin.name().to_owned()),
                refunded: context.refunded,
                payer_amount: context.payer_amount.map(|paid| paid.0),
                wallet: PayerWallet::of(parts).map(|PayerWallet(name)| name.to_string()),
                link_id: context.link_id.map(|id| id.to_string()),
                code_id: context.code_id.map(|id| id.to_string()),
                store: context.store().map(String::from),
                tags: context.tags.map(TagMap::of),
                tags_missing: context.tags.is_none().then_some(true),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
    use protocol::message::Endpoint;
    use protocol::money::Currency;

    #[test]
    fn an_older_sites_event_is_marked_as_missing_its_tags() {
        let event = Event {
            event_id: 1,
            sequence: 1,
            mch_id: MchId::parse(b"shop").unwrap(),
            out_trade_no: OutTradeNo::parse(b"a").unwrap(),
            transaction_id: TransactionId::new(3, 7),
            state: OrderState::Paid,
            reason: Reason::None,
            out_refund_no: ShortText::EMPTY,
            refund_state: RefundState::None,
            amount: 100,
            currency: Currency::new(*b"CNY").unwrap(),
            at_ms: 1,
        };
        let (url, mut parts) = ("http://127.0.0.1/", Vec::new());
        Endpoint { url, key: [1; 32], old_key: [2; 32], old_until_ms: 0 }.encode(&mut parts);
        let full = FullEvent::new(event, Parts::new(&parts));
        assert!(full.parts.is_empty());
        let data = json!(Message::of(&full).data);
        assert_eq!(data["tags_missing"], true);
        assert_eq!(["tags", "refunded", "payer_amount"].map(|name| data.get(name)), [None; 3]);
    }
}
