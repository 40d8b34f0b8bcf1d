//! The gateway's messages: one struct per request, borrowed from the frame, and
//! one per reply. Layouts are in `docs/reference/quic-protocol.md`.

mod capture;
mod checkout;
mod context;
mod cut_off;
mod existing;
mod forced_quorum;
mod leaders;
mod link;
mod parts;
mod rejection;
mod reply;
mod request;
mod service_account;
mod share;
mod stalled;
mod tags;
#[cfg(test)]
mod tests;
mod webhook;
mod webhook_merchants;

use crate::code::{CloseCode, Code, Method, OrderState, Reason, RefundState, Scene};
use crate::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use crate::money::{Amount, Currency};
pub use crate::wire::DecodeError;
pub use capture::{Authorised, Capture};
pub use checkout::{
    Checkout, CheckoutRole, ClosesLate, CodeTags, CodeTerms, Profile, WalletRoute, WithoutH5,
};
pub use context::{EventContext, PayerAmount, PayerWallet};
pub use cut_off::CutOff;
pub use existing::Existing;
pub use forced_quorum::ForcedQuorum;
pub use leaders::LEADERS_MAX;
pub use link::{LinkTerms, LinkValidity, Marker};
pub(crate) use parts::put_part;
pub use parts::{
    Caller, ExecutesBy, FieldAtFault, LongPoll, Moved, Offer, OfferKind, OfferWallet, Parts,
    RefundOrigin, RetryAdvice, Watch,
};
pub use rejection::{Detail, RouteWallets, Unavailable};
pub use service_account::{DomainToken, OAuthCode, Openid, PageApp, PageApps};
pub use share::{Payout, Receiver, Share};
pub use stalled::Stalled;
pub use tags::TAGS_MAX;
pub use webhook::{ChannelRef, DeliveryAttempt, DeliveryCause, DeliveryResult, Endpoint};
pub use webhook_merchants::WebhookMerchants;

/// Message kinds. A reply's kind is its request's with the top bit set.
pub mod kind {
    /// Server to client, first frame of the server's control stream.
    pub const HELLO: u8 = 0x01;
    /// Server to client on the control stream: finish outstanding requests and reconnect elsewhere.
    pub const GOAWAY: u8 = 0x02;
    /// Check liveness and measure the round trip.
    pub const PING: u8 = 0x03;
    /// Server to client on the control stream: the leaders of shards.
    pub const LEADER: u8 = 0x04;
    /// Server to client on the control stream: the site is overloaded, send less.
    pub const THROTTLE: u8 = 0x05;
    /// Charge a payer.
    pub const PAY: u8 = 0x10;
    /// Query the state of a payment.
    pub const QUERY: u8 = 0x11;
    /// Refund all or part of a paid payment.
    pub const REFUND: u8 = 0x12;
    /// Query the state of a refund.
    pub const QUERY_REFUND: u8 = 0x13;
    /// Cancel an unpaid payment.
    pub const CLOSE: u8 = 0x14;
    /// Reverse a payment whose outcome is unknown, or that was just paid.
    pub const REVERSE: u8 = 0x15;
    /// Reserve an amount for a later capture. It has the body of a pay.
    pub const AUTHORISE: u8 = 0x16;
    /// Take all or part of an authorised amount.
    pub const CAPTURE: u8 = 0x17;
    /// Pay a part of a frozen payment to a receiver, or unfreeze the rest.
    pub const SHARE: u8 = 0x18;
    /// Query the state of a share. It has the body of a refund query.
    pub const QUERY_SHARE: u8 = 0x19;
    /// Record a payment link. It has the body of a pay. For HTTP API servers only.
    pub const LINK: u8 = 0x1a;
    /// Exchange a payer's OAuth code with an account's AppSecret. For HTTP API servers only.
    pub const OAUTH: u8 = 0x1b;
    /// Whether an account has a domain verification file. For HTTP API servers only.
    pub const DOMAIN_TOKEN: u8 = 0x1c;
    /// Subscribe to outcome events on this stream.
    pub const SUBSCRIBE: u8 = 0x20;
    /// Server to client: an outcome event.
    pub const EVENT: u8 = 0x21;
    /// Client to server: acknowledges an event.
    pub const ACK: u8 = 0x22;
    /// Subscribe to the events of stored webhooks on this stream. For HTTP API servers only.
    pub const SUBSCRIBE_WEBHOOKS: u8 = 0x23;
    /// Top bit of every reply.
    pub const REPLY: u8 = 0x80;
    /// A reply to a frame that could not be attributed to a request kind.
    pub const ERROR: u8 = 0xff;

    /// Whether a request of this kind only reads a payment, refund or share.
    #[inline]
    pub fn is_query(kind: u8) -> bool {
        matches!(kind, QUERY | QUERY_REFUND | QUERY_SHARE)
    }

    /// Whether a request of this kind gets a [`RefundReply`](super::RefundReply).
    #[inline]
    pub fn has_refund_reply(kind: u8) -> bool {
        matches!(kind, REFUND | QUERY_REFUND | SHARE | QUERY_SHARE)
    }
}

/// Kinds of [`Parts`]: the optional extensions after a body's last field.
pub mod part {
    /// See [`Offer`](super::Offer).
    pub const OFFER: u8 = 1;
    /// See [`Moved`](super::Moved).
    pub const MOVED: u8 = 2;
    /// See [`FieldAtFault`](super::FieldAtFault).
    pub const FIELD_AT_FAULT: u8 = 3;
    /// See [`Caller`](super::Caller).
    pub const CALLER: u8 = 4;
    /// The whole tags of a charge. See [`Details`](crate::channel::Details).
    pub const TAGS: u8 = 5;
    /// See [`RefundReason`](crate::channel::RefundReason).
    pub const REASON: u8 = 6;
    /// See [`Watch`](super::Watch) and [`LongPoll`](super::LongPoll).
    pub const WATCH: u8 = 7;
    /// See [`Stalled`](super::Stalled).
    pub const STALLED: u8 = 8;
    /// See [`OfferWallet`](super::OfferWallet).
    pub const OFFER_WALLET: u8 = 9;
    /// See [`RetryAdvice`](super::RetryAdvice).
    pub const RETRY_ADVICE: u8 = 10;
    /// See [`Authorised`](super::Authorised).
    pub const AUTHORISED: u8 = 11;
    /// See [`Marker`](super::Marker).
    pub const LINK: u8 = 12;
    /// See [`Checkout`](super::Checkout).
    pub const CHECKOUT: u8 = 14;
    /// See [`Profile`](super::Profile).
    pub const PROFILE: u8 = 15;
    /// See [`WithoutH5`](super::WithoutH5).
    pub const WITHOUT_H5: u8 = 29;
    /// See [`ChannelRef`](super::ChannelRef).
    pub const CHANNEL_REF: u8 = 16;
    /// See [`Endpoint`](super::Endpoint).
    pub const ENDPOINT: u8 = 17;
    /// See [`DeliveryAttempt`](super::DeliveryAttempt).
    pub const DELIVERY: u8 = 18;
    /// See [`RefundOrigin`](super::RefundOrigin).
    pub const REFUND_ORIGIN: u8 = 19;
    /// See [`PayerAmount`](super::PayerAmount).
    pub const PAYER_AMOUNT: u8 = 30;
    /// See [`EventContext`](super::EventContext).
    pub const REFUNDED: u8 = 31;
    /// See [`EventContext`](super::EventContext).
    pub const LINK_ID: u8 = 32;
    /// See [`EventContext`](super::EventContext).
    pub const CODE_ID: u8 = 33;
    /// See [`Existing`](super::Existing).
    pub const EXISTING: u8 = 34;
    /// See [`ForcedQuorum`](super::ForcedQuorum).
    pub const FORCED_OUT: u8 = 35;
    /// See [`CutOff`](super::CutOff).
    pub const CUT_OFF: u8 = 36;
    // 37 is reserved: closes and reversals carry it for leaders up to version 0.9.0.
    /// See [`Unavailable`](super::Unavailable).
    pub const UNAVAILABLE: u8 = 38;
    /// See [`RouteWallets`](super::RouteWallets).
    pub const ROUTE_WALLETS: u8 = 39;
    /// See [`PayerWallet`](super::PayerWallet).
    pub const PAYER_WALLET: u8 = 40;
    /// See [`Detail`](super::Detail).
    pub const DETAIL: u8 = 41;
    /// See [`PageApps`](super::PageApps).
    pub const PAGE_APPS: u8 = 42;
    /// See [`Openid`](super::Openid).
    pub const OPENID: u8 = 43;
    /// Empty. A query that an HTTP API server makes for a report is exempt from the rate limit.
    pub const REPORT: u8 = 44;
    /// See [`ClosesLate`](super::ClosesLate).
    pub const CLOSES_LATE: u8 = 45;
    /// See [`ExecutesBy`](super::ExecutesBy).
    pub const EXECUTES_BY: u8 = 46;
    /// See [`WebhookMerchants`](super::WebhookMerchants).
    pub const WEBHOOK_MERCHANTS: u8 = 50;
}

/// The authentication fields of every signed request.
#[derive(Clone, Copy, Debug)]
pub struct Auth<'a> {
    /// Which of the merchant's keys signed; 0 when the deployment trusts the
    /// gateway's certificate and the request is unsigned.
    pub key_id: u32,
    /// When the request was signed, Unix milliseconds.
    pub timestamp_ms: u64,
    /// Chosen at random by the signer.
    pub nonce: u64,
    /// 32 bytes (HMAC-SHA256), 64 bytes (Ed25519) or none.
    pub signature: &'a [u8],
}

/// Charge a payer.
#[derive(Clone, Copy, Debug)]
pub struct Pay<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID, which together with `mch_id` is the idempotency key.
    pub out_trade_no: OutTradeNo,
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The payer as a token, never card data; at most 128 bytes.
    pub payer_token: &'a [u8],
    /// The paying device, at most 64 bytes; may be empty.
    pub device_id: &'a [u8],
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// The time after which no new attempt starts, in Unix milliseconds. In an unsigned PAY, 0
    /// means 30 minutes after the payment begins.
    pub time_expire_ms: u64,
    /// The name of the subscription for outcome events, at most 64 bytes. Empty for no events.
    pub notify: &'a [u8],
    /// How long the caller waits for a response in milliseconds, or 0 for the server's limit.
    pub wait_ms: u32,
    /// The merchant's tags, at most 12.
    pub tags: Tags<'a>,
    /// Signature data.
    pub auth: Auth<'a>,
    /// Second signature for large amounts; `key_id` 0 when absent.
    pub second: Auth<'a>,
}

/// The tags of a payment, still encoded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tags<'a> {
    /// Number of pairs.
    pub count: u8,
    /// `count` pairs of length-prefixed name and value.
    pub encoded: &'a [u8],
}

/// How a query, close or reverse names its payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderRef {
    /// By the merchant's order ID.
    OutTradeNo(OutTradeNo),
    /// By the transaction ID that payswitch assigned.
    TransactionId(TransactionId),
}

/// Body shared by query, close and reverse.
#[derive(Clone, Copy, Debug)]
pub struct OrderRequest<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub order: OrderRef,
    /// In a query: also query the provider if the payment is in doubt, within its budget.
    pub refresh: bool,
    /// How long the caller waits in milliseconds, or 0 for the server's limit.
    pub wait_ms: u32,
    /// Signature data.
    pub auth: Auth<'a>,
}

/// Refund all or part of a paid payment.
#[derive(Clone, Copy, Debug)]
pub struct Refund<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub order: OrderRef,
    /// The refund ID, which the merchant chooses.
    pub out_refund_no: OutRefundNo,
    /// The amount to refund.
    pub amount: Amount,
    /// The currency, which must be the payment's.
    pub currency: Currency,
    /// Free text, at most 80 bytes.
    pub reason: &'a [u8],
    /// How long the caller waits in milliseconds, or 0 for the server's limit.
    pub wait_ms: u32,
    /// Signature data.
    pub auth: Auth<'a>,
}

/// Query the state of a refund.
#[derive(Clone, Copy, Debug)]
pub struct QueryRefund<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub order: OrderRef,
    /// The refund ID.
    pub out_refund_no: OutRefundNo,
    /// Signature data.
    pub auth: Auth<'a>,
}

/// Reply to pay, query, close and reverse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderReply {
    /// Whether the request was executed, and if not, why.
    pub code: Code,
    /// How long to wait before a retry in milliseconds, or 0 if that does not apply.
    pub retry_after_ms: u32,
    /// Whether this is the stored outcome of an earlier identical request.
    pub replayed: bool,
    /// The payment's state.
    pub state: OrderState,
    /// The reason for the state.
    pub reason: Reason,
    /// The transaction ID, or `None` if the reply describes no payment.
    pub transaction_id: Option<TransactionId>,
    /// Amount of the payment in minor units; 0 when the reply describes no payment.
    pub amount: i64,
    /// Currency of the payment; `None` when the reply describes no payment.
    pub currency: Option<Currency>,
    /// The amount refunded so far, in minor units.
    pub refunded: i64,
    /// Reserved by refunds in progress, minor units.
    pub refunding: i64,
    /// The channel ID of the attempt that determines the outcome, or 0 if there is none.
    pub channel: u16,
    /// When the state became final, Unix milliseconds; 0 when it is not.
    pub finished_at_ms: u64,
    /// The ID of the site that leads the shard, or 0 if it is unknown or this site.
    pub leader_hint: u8,
    /// The order ID, or empty if the reply describes no payment.
    pub out_trade_no: ShortText,
    /// The provider's transaction ID, which may be empty.
    pub channel_ref: ShortText,
}

/// Reply to refund and query-refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefundReply {
    /// Whether the request was executed, and if not, why.
    pub code: Code,
    /// How long to wait before a retry in milliseconds, or 0 if that does not apply.
    pub retry_after_ms: u32,
    /// Whether this is the stored outcome of an earlier identical request.
    pub replayed: bool,
    /// The refund's state.
    pub state: RefundState,
    /// The reason for the state.
    pub reason: Reason,
    /// The payment's transaction ID.
    pub transaction_id: Option<TransactionId>,
    /// The amount of this refund in minor units, or 0 if it was rejected.
    pub amount: i64,
    /// Currency of the payment; `None` when the reply describes no payment.
    pub currency: Option<Currency>,
    /// The sum of the payment's successful refunds, in minor units.
    pub refunded: i64,
    /// Reserved by refunds in progress, minor units.
    pub refunding: i64,
    /// When the state became final, Unix milliseconds; 0 when it is not.
    pub finished_at_ms: u64,
    /// The ID of the site that leads the shard, or 0 if it is unknown or this site.
    pub leader_hint: u8,
    /// The provider's ID of the refund, which may be empty.
    pub channel_ref: ShortText,
}

/// The server's first frame on its control stream (a unidirectional stream that the server opens as
/// soon as it has verified the client's certificate).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The maximum number of outstanding requests per connection.
    pub in_flight_max: u32,
    /// Number of shards, for [`MchId::shard`].
    pub shards: u16,
    /// The ID of this site, counted from 1.
    pub site: u8,
    /// Number of sites.
    pub sites: u8,
    /// Server's clock, Unix milliseconds.
    pub time_ms: u64,
    /// Identifies the cluster.
    pub cluster: u64,
}

/// An outcome event, delivered at least once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    /// Unique per event: equal for every delivery of the same event.
    pub event_id: u64,
    /// Sequence within the payment, from 1, gap-free.
    pub sequence: u32,
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// The transaction ID.
    pub transaction_id: TransactionId,
    /// The payment's state.
    pub state: OrderState,
    /// The reason for the state.
    pub reason: Reason,
    /// The refund ID, or empty if the event is not about a refund.
    pub out_refund_no: ShortText,
    /// The refund's state.
    pub refund_state: RefundState,
    /// Amount of the payment or refund, minor units.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// When it happened, Unix milliseconds.
    pub at_ms: u64,
}

/// Server's request to finish and reconnect elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoAway {
    /// The reason for closing.
    pub code: CloseCode,
    /// How long the server waits for outstanding requests to finish, in milliseconds.
    pub deadline_ms: u32,
}

/// An overloaded server's request to reject callers instead of sending or queuing their requests.
/// The server does not enforce it. A newer one replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttle {
    /// The maximum number of outstanding requests that the server wants on this connection.
    pub in_flight_max: u32,
    /// How long the limit applies, in milliseconds.
    pub duration_ms: u32,
}

/// The leader of a shard, as one site knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The shard.
    pub shard: u16,
    /// The site (1-based) that leads it.
    pub site: u8,
    /// The leader's Raft term, from 1. Of two announcements, that with the higher term is newer.
    pub term: u64,
}

/// The encoded body of a LEADER frame: all known leaders after HELLO, and later those that have
/// changed. It is only a hint, and a client need not wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaders<'a> {
    encoded: &'a [u8],
}

/// Checks liveness and measures the round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ping {
    /// Any value, which the [`Pong`] echoes.
    pub token: u64,
}

/// The response to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pong {
    /// The ping's token.
    pub token: u64,
    /// Server's clock, Unix milliseconds.
    pub time_ms: u64,
}

/// Subscribe to the outcome events of the merchants that this gateway may act for. The body is
/// empty; events follow on this stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscribe;

/// Acknowledges an event, so that it need not be delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The acknowledged event.
    pub event_id: u64,
}

/// The response to a frame that cannot be attributed to a request kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorFrame<'a> {
    /// The error code.
    pub code: Code,
    /// How long to wait before a retry in milliseconds, or 0 if that does not apply.
    pub retry_after_ms: u32,
    /// A human-readable description, at most 128 bytes of ASCII.
    pub detail: &'a [u8],
}
