//! What passes between the link and an adapter: calls, HTTP messages and their meaning.

use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::message::Offer;
use protocol::money::{Amount, Currency};
use switch_contract::payer::PayerDetails;
use switch_contract::{Discount, OperationId};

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

/// A request to a payment service, with all the data that an adapter needs.
#[derive(Clone, Copy)]
pub struct ServiceCall<'a> {
    /// Names the operation.
    pub id: OperationId,
    /// The engine's request.
    pub request: ChannelRequest,
    /// The account at the service, as the payment's record names it.
    pub account: &'a str,
    /// The seller's authorisation for that account; empty: none. Set only to build a request.
    pub grant: &'a str,
    /// Amount of the charge; `request` has the refund's.
    pub total: Amount,
    /// When the attempt or refund began, Unix milliseconds.
    pub begun_ms: u64,
    /// When the attempt began, Unix milliseconds; also in a call about its refund.
    pub charge_begun_ms: u64,
    /// The provider is to freeze the payment's money for profit sharing.
    pub freezes: bool,
    /// The receiver of a share, as `TYPE:ACCOUNT`.
    pub receiver: Option<&'a str>,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The service's own number of the charge; empty until the service has named it.
    pub channel_ref: ShortText,
    /// The merchant's reason for a refund, as written; may be empty.
    pub reason: &'a str,
    /// The merchant.
    pub mch_id: MchId,
    /// The merchant's number of the payment.
    pub out_trade_no: OutTradeNo,
    /// The payer's details; only for a charge.
    pub payer: Option<PayerDetails<'a>>,
    /// The request may have been sent before, so a refusal says nothing about the earlier copy.
    pub again: bool,
}

impl ServiceCall<'_> {
    /// Whether this is a share, a finish, or the query of one.
    pub(crate) fn is_sharing(&self) -> bool {
        matches!(
            self.request.kind,
            kind::SHARE | kind::QUERY_SHARE | kind::FINISH | kind::QUERY_FINISH
        )
    }

    /// Whether the charge must be queried first. Profit sharing names a payment only by the
    /// provider's transaction ID, which an operators' decision does not record.
    pub fn lacks_charge_id(&self) -> bool {
        self.is_sharing() && self.channel_ref.is_empty()
    }

    /// Whether this charge is a try of a payment link. The tag alone may be a merchant's own.
    pub(crate) fn is_checkout_try(&self) -> bool {
        matches!(self.out_trade_no.as_str().as_bytes(), [.., b'*', b'1'..=b'9'])
            && self.payer.as_ref().is_some_and(|payer| payer.encoded_tag("checkout").is_some())
    }
}

/// A request, signed. It holds payers' tokens: never printed.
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

/// An answer or a notice as received.
#[derive(Clone, Copy)]
pub struct HttpMessage<'a> {
    /// HTTP status; 200 for a notice.
    pub status: u16,
    /// Names and values.
    pub headers: &'a [(&'a str, &'a str)],
    /// The raw bytes.
    pub body: &'a [u8],
}

impl<'a> HttpMessage<'a> {
    /// The first header of this name, whatever its case.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, v)| *v)
    }
}

/// Why a request cannot be built at this site. This proves that it was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsent {
    /// This site has no keys of the payment's account.
    #[error("no keys are configured for this account")]
    NoKeys,
    /// The product does not support the request.
    #[error("cannot send the request to the provider: {0}")]
    Unfit(&'static str),
}

/// Why an answer or a notice proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unverified {
    /// Without a signature.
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

/// The interpretation of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceReply {
    /// Outcome. [`ChannelStatus::Unavailable`]: it settles nothing, ask again.
    pub status: ChannelStatus,
    /// Reason of a refusal, also of one that settles nothing; else 0.
    pub detail: u16,
    /// The amount moved, minor units. With a success, 0 means that the amount is unknown.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// The service's own number, or the error code of a refusal.
    pub channel_ref: ShortText,
    /// Of a successful charge, if the provider reports what the payer paid.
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
    /// The service rejected the request without processing it. A charge counts as not sent, so
    /// this is set only for its first send. A refund is repeated later.
    pub turned_away: bool,
    /// The service failed: a server error under any HTTP status, or an unreadable or unverified
    /// answer. This counts against its address.
    pub failed: bool,
    /// The service says that it does not accept the account's keys. That may be unsigned: the link
    /// only has the keys confirmed again.
    pub keys_refused: bool,
    /// The provider rejects one seller's authorisation. That may be unsigned.
    pub grant_refused: bool,
    /// With a decline: the service asks for a reversal of the failed charge.
    pub needs_reversal: bool,
    /// The service asks the switch to back off.
    pub slow: bool,
    /// Why the answer proves nothing.
    pub unverified: Option<Unverified>,
    /// What a person must do so that a refund can go on.
    pub advice: Option<&'static str>,
}

impl ServiceReply {
    /// Says nothing about money.
    pub fn nothing(currency: Currency) -> Self {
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
            turned_away: false,
            failed: false,
            keys_refused: false,
            grant_refused: false,
            needs_reversal: false,
            slow: false,
            unverified: None,
            advice: None,
        }
    }

    /// An unverified answer, which proves nothing.
    pub fn unverified(currency: Currency, why: Unverified) -> Self {
        Self { failed: true, unverified: Some(why), ..Self::nothing(currency) }
    }

    /// A final decline.
    pub fn declined(currency: Currency, reason: Reason) -> Self {
        let status = ChannelStatus::Declined;
        Self { status, detail: reason.wire(), ..Self::nothing(currency) }
    }
}

/// Truncates a provider's ID or code to the length that records store.
pub(crate) fn short(text: &str) -> ShortText {
    ShortText::truncated(text.as_bytes()).unwrap_or_default()
}
