//! Turns authorised requests of gateways and other sites into the engine's inputs.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use protocol::channel::order_digest;
use protocol::code::{Code, Method};
use protocol::id::{MchId, TransactionId};
use protocol::message::{
    Auth, Capture, Checkout, LongPoll, OrderRef, OrderRequest, Parts, Pay, QueryRefund, Refund,
    Share, Watch, kind, part,
};

use crate::config::{GatewayConfig, GatewayEntry};
use crate::engine::Input;
use crate::engine::input::{
    CaptureInput, OrderInput, Origin, PayInput, QueryRefundInput, RefundInput, ShareInput, Waiter,
};
use crate::engine::order::PayFlags;
use crate::engine::payer::encode_content;
use crate::engine::text::WireReason;
use crate::metrics::{Counter, Metrics};
use crate::queues::card::{contains_card_number, is_card_number};
use crate::queues::digests::PayDigests;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;

/// Where a request came from, and how long it may wait.
pub struct RequestContext {
    pub waiter: Waiter,
    pub gateway: u16,
    /// How long the gateway still waits, or 0 for the engine's own limit.
    pub wait_us: u64,
    /// A second signature was verified.
    pub second_signed: bool,
    /// See [`Origin::term`].
    pub term: u64,
}

impl RequestContext {
    fn origin(&self, mch_id: MchId) -> Origin {
        let Self { waiter, gateway, wait_us, term, .. } = *self;
        Origin { waiter, mch_id, gateway, wait_us, term, checkout: None }
    }
}

pub struct Requests {
    inbox: Rc<Inbox>,
    metrics: Arc<Metrics>,
    shards: u16,
    /// Card payments may come with tokens that look like a card number.
    card_like_tokens: bool,
    /// The same for their tags and refund reasons.
    card_like_texts: bool,
    /// The IDs of the gateways with `front`.
    api_servers: Vec<u16>,
    /// One buffer for the content of all pays.
    content: RefCell<Vec<u8>>,
}

impl Requests {
    pub fn new(
        inbox: Rc<Inbox>,
        metrics: Arc<Metrics>,
        shards: u16,
        gateway: &GatewayConfig,
        gateways: &[GatewayEntry],
    ) -> Rc<Self> {
        let GatewayConfig { card_like_tokens, card_like_texts, .. } = *gateway;
        Rc::new(Self {
            inbox,
            metrics,
            shards,
            card_like_tokens,
            card_like_texts,
            api_servers: gateways.iter().filter(|it| it.api_server).map(|it| it.id).collect(),
            content: RefCell::default(),
        })
    }

    pub fn shard(&self, mch_id: &MchId) -> u16 {
        mch_id.shard(self.shards)
    }

    /// Whether a query is exempt from `query_per_minute`, which the merchant's tills need. The HTTP
    /// API server limits reports itself.
    fn is_for_report(&self, parts: Parts<'_>, cx: &RequestContext) -> bool {
        parts.find(part::REPORT).is_some() && self.api_servers.contains(&cx.gateway)
    }

    /// Gives the worker an authorised request, unless its body cannot be read or `admit` rejects
    /// its shard and merchant.
    pub fn deliver(
        &self,
        cx: &RequestContext,
        body: &[u8],
        admit: impl FnOnce(u16, &MchId) -> Result<(), Code>,
    ) -> Result<(), Code> {
        let admitted = |mch_id: &MchId, order: Option<&OrderRef>| {
            let shard = self.shard(mch_id);
            order.map_or(Ok(()), |order| check_shard(order, shard))?;
            admit(shard, mch_id).map(|()| shard)
        };
        match cx.waiter.kind {
            kind::PAY | kind::AUTHORISE | kind::LINK => {
                let (pay, parts) = Pay::decode_with_parts(body).map_err(|error| error.code())?;
                self.pay(admitted(&pay.mch_id, None)?, &pay, parts, PayDigests::of(&pay), cx);
            }
            kind::QUERY | kind::CLOSE | kind::REVERSE => {
                let (request, parts) =
                    OrderRequest::decode_with_parts(body).map_err(|error| error.code())?;
                self.order(admitted(&request.mch_id, Some(&request.order))?, &request, parts, cx);
            }
            kind::CAPTURE => {
                let capture = Capture::decode(body).map_err(|error| error.code())?;
                self.capture(admitted(&capture.mch_id, Some(&capture.order))?, &capture, cx);
            }
            kind::REFUND => {
                let refund = Refund::decode(body).map_err(|error| error.code())?;
                self.refund(admitted(&refund.mch_id, Some(&refund.order))?, &refund, cx);
            }
            kind::SHARE => {
                let (share, _) = Share::decode_with_parts(body).map_err(|error| error.code())?;
                self.share(admitted(&share.mch_id, Some(&share.order))?, &share, cx);
            }
            kind::QUERY_REFUND | kind::QUERY_SHARE => {
                let (query, parts) =
                    QueryRefund::decode_with_parts(body).map_err(|error| error.code())?;
                self.query_refund(admitted(&query.mch_id, Some(&query.order))?, &query, parts, cx);
            }
            _ => return Err(Code::UnknownKind),
        }
        Ok(())
    }

    pub fn pay(
        &self,
        shard: u16,
        pay: &Pay<'_>,
        parts: Parts<'_>,
        digests: PayDigests,
        cx: &RequestContext,
    ) {
        let checkout = Checkout::of(parts);
        let count = &self.metrics.card_like_tokens;
        let forbidden_token = is_forbidden(pay, self.card_like_tokens, count);
        let content = &mut *self.content.borrow_mut();
        content.clear();
        encode_content(pay, content);
        let input = PayInput {
            origin: Origin { checkout, ..cx.origin(pay.mch_id) },
            out_trade_no: pay.out_trade_no,
            digest: digests.order,
            fingerprint: digests.fingerprint,
            amount: pay.amount,
            currency: pay.currency,
            method: pay.method,
            scene: pay.scene,
            time_expire_ms: pay.time_expire_ms,
            client_ip: pay.client_ip,
            payer_hash: digests.payer,
            device_hash: digests.device,
            notify: !pay.notify.is_empty(),
            flags: PayFlags::of_tags(pay.tags)
                | match cx.waiter.kind {
                    kind::AUTHORISE => PayFlags::AUTHORISE,
                    kind::LINK => PayFlags::MARKER,
                    _ => PayFlags::of_checkout(checkout),
                },
            second_signature: cx.second_signed,
            signed_ms: signed_ms(&pay.auth),
            forbidden_token,
            forbidden_tags: !self.card_like_texts && has_card_in_tags(pay),
            content,
        };
        self.inbox.push_pay(shard, input);
    }

    pub fn order(
        &self,
        shard: u16,
        request: &OrderRequest<'_>,
        parts: Parts<'_>,
        cx: &RequestContext,
    ) {
        let input = OrderInput {
            origin: Origin { checkout: Checkout::of(parts), ..cx.origin(request.mch_id) },
            order: request.order,
            digest: digest(&request.mch_id, &request.order),
            refresh: request.refresh,
            watch: Watch::of(parts).is_some(),
            known_state: LongPoll::of(parts).map(|poll| poll.known_state),
            rate_counted: self.is_for_report(parts, cx),
        };
        let item = match cx.waiter.kind {
            kind::CLOSE => Item::Input(Input::Close(input)),
            kind::REVERSE => Item::Input(Input::Reverse(input)),
            _ => Item::Input(Input::Query(input)),
        };
        self.inbox.push(shard, item);
    }

    pub fn capture(&self, shard: u16, capture: &Capture<'_>, cx: &RequestContext) {
        let input = CaptureInput {
            origin: cx.origin(capture.mch_id),
            order: capture.order,
            digest: digest(&capture.mch_id, &capture.order),
            amount: capture.amount,
            currency: capture.currency,
        };
        self.inbox.push(shard, Item::Input(Input::Capture(input)));
    }

    pub fn refund(&self, shard: u16, refund: &Refund<'_>, cx: &RequestContext) {
        let order_id = match &refund.order {
            OrderRef::OutTradeNo(id) => id.as_bytes(),
            OrderRef::TransactionId(_) => &[],
        };
        let input = RefundInput {
            origin: cx.origin(refund.mch_id),
            order: refund.order,
            digest: digest(&refund.mch_id, &refund.order),
            out_refund_no: refund.out_refund_no,
            amount: refund.amount,
            currency: refund.currency,
            // Decoding has checked the text.
            reason: WireReason::new(refund.reason).unwrap_or_default(),
            card_like_reason: !self.card_like_texts
                && contains_card_number(refund.reason, order_id),
        };
        self.inbox.push(shard, Item::Input(Input::Refund(input)));
    }

    pub fn share(&self, shard: u16, share: &Share<'_>, cx: &RequestContext) {
        let input = ShareInput {
            origin: cx.origin(share.mch_id),
            order: share.order,
            digest: digest(&share.mch_id, &share.order),
            out_share_no: share.out_share_no,
            payout: share.payout.map(|it| (it.amount, it.currency, it.receiver.as_str().into())),
            // Decoding has checked the text.
            description: WireReason::new(share.description).unwrap_or_default(),
        };
        self.inbox.push(shard, Item::Input(Input::Share(Box::new(input))));
    }

    pub fn query_refund(
        &self,
        shard: u16,
        query: &QueryRefund<'_>,
        parts: Parts<'_>,
        cx: &RequestContext,
    ) {
        let input = QueryRefundInput {
            origin: cx.origin(query.mch_id),
            order: query.order,
            digest: digest(&query.mch_id, &query.order),
            out_refund_no: query.out_refund_no,
            watch: Watch::of(parts).is_some(),
            known_state: LongPoll::of(parts).map(|poll| poll.known_state),
            rate_counted: self.is_for_report(parts, cx),
        };
        self.inbox.push(shard, Item::Input(Input::QueryRefund(input)));
    }
}

/// Whether a card payment's token is a card number and such tokens are not `allowed`. Counts them.
/// Other methods are not checked: one in ten of a wallet's barcodes has the right check digit.
fn is_forbidden(pay: &Pay<'_>, allowed: bool, count: &Counter) -> bool {
    if pay.method != Method::Card || !is_card_number(pay.payer_token) {
        return false;
    }
    count.add(1);
    !allowed
}

fn has_card_in_tags(pay: &Pay<'_>) -> bool {
    let has_card = |text| contains_card_number(text, pay.out_trade_no.as_bytes());
    pay.method == Method::Card
        && pay.tags.pairs().any(|(name, value)| has_card(name) || has_card(value))
}

/// The caller's timestamp, or 0 if it is unsigned and so not trusted.
fn signed_ms(auth: &Auth<'_>) -> u64 {
    if auth.key_id == 0 || auth.signature.is_empty() { 0 } else { auth.timestamp_ms }
}

/// The merchant that a request of this kind names; `None` if it is malformed.
pub fn merchant_of(request: u8, body: &[u8]) -> Option<MchId> {
    match request {
        kind::PAY | kind::AUTHORISE | kind::LINK => Pay::decode(body).map(|it| it.mch_id),
        kind::CAPTURE => Capture::decode(body).map(|it| it.mch_id),
        kind::REFUND => Refund::decode(body).map(|it| it.mch_id),
        kind::SHARE => Share::decode_with_parts(body).map(|(it, _)| it.mch_id),
        kind::QUERY_REFUND | kind::QUERY_SHARE => QueryRefund::decode(body).map(|it| it.mch_id),
        _ => OrderRequest::decode(body).map(|it| it.mch_id),
    }
    .ok()
}

/// Rejects a transaction of another shard: it cannot be this merchant's.
pub fn check_shard(order: &OrderRef, shard: u16) -> Result<(), Code> {
    match order {
        OrderRef::TransactionId(id) if TransactionId::shard(*id) != shard => {
            Err(Code::OrderNotFound)
        }
        _ => Ok(()),
    }
}

fn digest(mch_id: &MchId, order: &OrderRef) -> [u8; 16] {
    match order {
        OrderRef::OutTradeNo(no) => order_digest(mch_id, no),
        OrderRef::TransactionId(_) => [0; 16],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::code::Scene;
    use protocol::id::OutTradeNo;
    use protocol::message::Tags;
    use protocol::money::{Amount, Currency};

    #[test]
    fn card_numbers_are_counted_and_forbidden_unless_allowed() {
        let pay = |method: Method, payer_token: &'static str| Pay {
            mch_id: MchId::parse(b"M000001").unwrap(),
            out_trade_no: OutTradeNo::parse(b"T1").unwrap(),
            amount: Amount::new(100).unwrap(),
            currency: Currency::new(*b"CNY").unwrap(),
            method,
            scene: Scene::App,
            payer_token: payer_token.as_bytes(),
            device_id: b"",
            client_ip: [0; 16],
            time_expire_ms: 1,
            notify: b"",
            wait_ms: 0,
            tags: Tags::default(),
            auth: Auth::NONE,
            second: Auth::NONE,
        };
        let count = Counter::default();
        for &method in Method::ALL {
            let card = method == Method::Card;
            let before = count.value();
            assert_eq!(is_forbidden(&pay(method, "4111111111111111"), false, &count), card);
            assert!(!is_forbidden(&pay(method, "4111 1111 1111 1111"), true, &count));
            assert!(!is_forbidden(&pay(method, "tok_5f3c"), false, &count));
            assert_eq!(count.value() - before, if card { 2 } else { 0 });
        }
    }

    #[test]
    fn only_a_signature_makes_a_timestamp_the_callers_own() {
        let auth = |signature| Auth { key_id: 1, timestamp_ms: 5, nonce: 0, signature };
        assert_eq!((signed_ms(&auth(b"s")), signed_ms(&auth(b""))), (5, 0));
        assert_eq!(signed_ms(&Auth { key_id: 0, ..auth(b"token") }), 0);
    }
}
