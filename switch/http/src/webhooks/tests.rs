//! Helpers for the webhook tests, which connect only to their own listeners on loopback.

mod requests;
mod scheduling;

use super::Sender;
use super::outcome::Outcome;
use super::target::Target;
use crate::config::webhooks::WebhookSection;
use crate::message::FullEvent;
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use protocol::message::{DeliveryResult, Endpoint, Event, Parts};
use protocol::money::Currency;
use std::sync::Arc;
use std::time::Duration;

fn event(merchant: u64, index: u64) -> FullEvent {
    let event = Event {
        event_id: (merchant << 32) + index,
        sequence: 1,
        mch_id: MchId::parse(merchant.to_string().as_bytes()).unwrap(),
        out_trade_no: OutTradeNo::parse(b"a").unwrap(),
        transaction_id: TransactionId::from_u64(100_000_000_000_000_001).unwrap(),
        state: OrderState::Paid,
        reason: Reason::None,
        out_refund_no: ShortText::EMPTY,
        refund_state: RefundState::None,
        amount: 1,
        currency: Currency::new(*b"CNY").unwrap(),
        at_ms: 1,
    };
    FullEvent::new(event, Parts::new(&[]))
}

fn endpoint(url: &str) -> Endpoint<'_> {
    Endpoint { url, key: [1; 32], old_key: [0; 32], old_until_ms: 0 }
}

pub(super) fn section(url: &str) -> WebhookSection {
    let secret = format!("whsec_{}", "A".repeat(32));
    let fields =
        serde_json::json!({ "name": "a", "url": url, "secret": secret, "merchants": ["*"] });
    serde_json::from_value(fields).unwrap()
}
