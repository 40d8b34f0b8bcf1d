//! The types that a channel's link and its adapter exchange: calls, HTTP messages and replies.

use jiff::Timestamp;
use jiff::tz::offset;
use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::Offer;
use protocol::money::{Amount, Currency};
use switch_contract::payer::PayerDetails;
use switch_contract::{Discount, OperationId, StoreProfile};

/// The host's current time, Unix milliseconds. The engine's clock is unsuitable: it follows a step
/// of the host's clock slowly, so signatures would carry a wrong time for an hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostTime(pub u64);

impl HostTime {
    /// Whole seconds.
    pub fn seconds(self) -> u64 {
        self.0 / 1000
    }
}

/// Formats Unix seconds in UTC+8, with the directives of `strftime`.
pub(crate) fn beijing_time(format: &str, unix_s: u64) -> Result<String, Unsent> {
    let at = unix_s.try_into().ok().and_then(|it| Timestamp::from_second(it).ok());
    let at = at.ok_or(Unsent::Unsupported("a time is out of range"))?;
    Ok(offset(8).to_datetime(at).strftime(format).to_string())
}

/// A request to a provider, with all the data that an adapter needs.
#[derive(Clone, Copy)]
pub struct ProviderCall<'a> {
    /// The operation's ID.
    pub id: OperationId,
    /// The engine's request.
    pub request: ChannelRequest,
    /// The account at the provider, as stored in the payment's record.
    pub account: &'a str,
    /// The seller's authorisation for that account, or empty. Set only to build a request.
    pub grant: &'a str,
    /// The amount of the charge. A refund's amount is in `request`.
    pub total: Amount,
    /// When the attempt or refund began, Unix milliseconds.
    pub begun_ms: u64,
    /// When the attempt began, Unix milliseconds, even if this call is about its refund.
    pub charge_begun_ms: u64,
    /// Whether the provider is to freeze the payment's money for profit sharing.
    pub freezes: bool,
    /// The shop's details, if the merchant's assignment has any. Only a charge needs them.
    pub store: Option<&'a StoreProfile>,
    /// The receiver of a share, as `TYPE:ACCOUNT`.
    pub receiver: Option<&'a str>,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The provider's transaction ID for the charge, or empty until the provider reports it.
    pub channel_ref: ShortText,
    /// The merchant's reason for a refund, as written; may be empty.
    pub reason: &'a str,
    /// The merchant.
    pub mch_id: MchId,
    /// The merchant's order ID.
    pub out_trade_no: OutTradeNo,
    /// The payer's details; only for a charge.
    pub payer: Option<PayerDetails<'a>>,
    /// Whether the request may have been sent before. A rejection then applies only to this copy.
    pub is_repeat: bool,
}

impl ProviderCall<'_> {
    /// Whether this is a share, a finish, or the query of one.
    pub(crate) fn is_sharing(&self) -> bool {
        matches!(
            self.request.kind,
            kind::SHARE | kind::QUERY_SHARE | kind::FINISH | kind::QUERY_FINISH
        )
    }

    /// Whether the charge must be queried first. Profit sharing names a payment only by the
    /// provider's transaction ID, which is missing if two operators decided that it was paid.
    pub fn lacks_channel_ref(&self) -> bool {
        self.is_sharing() && self.channel_ref.is_empty()
    }

    /// Whether the hosted checkout started this charge. A merchant may set the `checkout` tag too,
    /// so the order ID's suffix is also checked.
    pub(crate) fn is_checkout_try(&self) -> bool {
        matches!(self.out_trade_no.as_str().as_bytes(), [.., b'*', b'1'..=b'9'])
            && self.payer.as_ref().is_some_and(|payer| payer.encoded_tag("checkout").is_some())
    }
}

/// A signed request. It holds payers' tokens, so it is never printed.
pub struct HttpRequest {
    /// `GET`, `POST` or `PUT`.
    pub method: &'static str,
    /// Path and query as they go on the wire.
    pub path: String,
    /// Headers, except those that the connection adds.
    pub headers: Vec<(&'static str, String)>,
    /// The bytes that were signed.
    pub body: String,
}

/// A received response or callback.
#[derive(Clone, Copy)]
pub struct HttpMessage<'a> {
    /// The HTTP status, or 200 for a callback.
    pub status: u16,
    /// Names and values.
    pub headers: &'a [(&'a str, &'a str)],
    /// The raw bytes.
    pub body: &'a [u8],
}

impl<'a> HttpMessage<'a> {
    /// Returns the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, v)| *v)
    }
}

/// Why a request cannot be built at this site. This proves that it was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsent {
    /// This site has no keys for the payment's account.
    #[error("no keys are configured for this account")]
    NoKeys,
    /// The product does not support the request.
    #[error("cannot send the request to the provider: {0}")]
    Unsupported(&'static str),
}

/// Why a response or callback cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unverified {
    /// The message has no signature.
    #[error("it is not signed")]
    Unsigned,
    /// Signed by an unknown key.
    #[error("it is signed by an unknown key")]
    UnknownKey,
    /// The signature is invalid.
    #[error("its signature is invalid")]
    Forged,
    /// The signature is valid, but its timestamp is too far from the host's time.
    #[error("its timestamp differs from this host's clock by five minutes or more")]
    Clock,
    /// Verified, but the account's symmetric key does not decrypt it.
    #[error("the account's symmetric key does not decrypt it")]
    Undecryptable,
    /// Verified, but the content is not in a known format.
    #[error("it cannot be parsed")]
    Unreadable,
}

impl Unverified {
    /// Every cause with its name in metrics, in the order of the variants.
    pub const NAMES: [(Self, &'static str); 6] = [
        (Self::Unsigned, "unsigned"),
        (Self::UnknownKey, "unknown_key"),
        (Self::Forged, "bad_signature"),
        (Self::Clock, "clock"),
        (Self::Undecryptable, "undecryptable"),
        (Self::Unreadable, "unreadable"),
    ];
}

/// The interpretation of a provider's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderReply {
    /// The outcome. [`ChannelStatus::Unavailable`] is inconclusive, so the engine tries again.
    pub status: ChannelStatus,
    /// The reason for a rejection, even an inconclusive one, or 0 if there is none.
    pub detail: u16,
    /// The amount moved, minor units. With a success, 0 means that the amount is unknown.
    pub amount: i64,
    /// The currency of `amount`.
    pub currency: Currency,
    /// The provider's transaction ID, or the error code of a rejection.
    pub channel_ref: ShortText,
    /// The discount on a successful charge, if the provider reports what the payer paid.
    pub discount: Option<Discount>,
    /// The sum of all the charge's refunds, if it may include others than the one requested.
    pub refunded_total: Option<i64>,
    /// The response has a code that the adapter does not know.
    pub unknown_code: bool,
    /// The field that makes the response unreadable.
    pub bad_field: Option<&'static str>,
    /// With `Pending`: the amount is reserved for a capture.
    pub authorised: bool,
    /// The offer that the payer must act on.
    pub offer: Option<Offer>,
    /// The provider rejected the request without processing it. A charge counts as not sent, so
    /// this is set only for its first send. A refund is repeated later.
    pub unprocessed: bool,
    /// The provider failed: a server error under any HTTP status, or an unreadable or unverified
    /// response. This counts against its address.
    pub failed: bool,
    /// The provider rejects the account's keys. The rejection may be unsigned, so it only makes the
    /// link test the keys again.
    pub keys_rejected: bool,
    /// The provider rejects one seller's authorisation. The rejection may be unsigned.
    pub grant_rejected: bool,
    /// With a decline: the provider asks for a reversal of the failed charge.
    pub needs_reversal: bool,
    /// The provider asks the switch to back off.
    pub throttled: bool,
    /// Why the response cannot be trusted.
    pub unverified: Option<Unverified>,
    /// What a person must do so that a refund can proceed.
    pub advice: Option<&'static str>,
}

impl ProviderReply {
    /// Returns a reply that proves nothing about money.
    pub fn inconclusive(currency: Currency) -> Self {
        Self {
            status: ChannelStatus::Unavailable,
            detail: 0,
            amount: 0,
            currency,
            channel_ref: ShortText::EMPTY,
            discount: None,
            refunded_total: None,
            unknown_code: false,
            bad_field: None,
            authorised: false,
            offer: None,
            unprocessed: false,
            failed: false,
            keys_rejected: false,
            grant_rejected: false,
            needs_reversal: false,
            throttled: false,
            unverified: None,
            advice: None,
        }
    }

    /// Returns the reply for an unverified response, which proves nothing.
    pub fn unverified(currency: Currency, why: Unverified) -> Self {
        Self { failed: true, unverified: Some(why), ..Self::inconclusive(currency) }
    }

    /// Returns a final decline.
    pub fn declined(currency: Currency, reason: Reason) -> Self {
        let status = ChannelStatus::Declined;
        Self { status, detail: reason.wire(), ..Self::inconclusive(currency) }
    }
}

/// Truncates a provider's ID or code to the length that records store.
pub(crate) fn short_text(text: &str) -> ShortText {
    ShortText::truncated(text.as_bytes()).unwrap_or_default()
}
