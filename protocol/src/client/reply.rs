//! Replies of every kind, with the fields that the retry logic needs.

use crate::code::Code;
use crate::id::ShortText;
use crate::message::{
    Authorised, DecodeError, Detail, ErrorFrame, Event, EventContext, ExecutesBy, Existing,
    FieldAtFault, Moved, Offer, OfferWallet, OrderReply, Parts, PayerAmount, PayerWallet, Pong,
    RefundReply, RetryAdvice, kind,
};
use std::ops::Deref;

/// The result of a call, or an event. It dereferences to the message's fields, and its methods
/// decode the optional parts after them (`docs/reference/quic-protocol.md`, 6.3).
///
/// ```
/// # use protocol::{client::WithParts, message::OrderReply};
/// fn explain(response: &WithParts<OrderReply>) -> String {
///     if let Some(offer) = response.offer() {
///         return format!("show the payer this {}: {}", offer.kind.name(), offer.text);
///     }
///     response.detail().unwrap_or_else(|| response.code.name().to_owned())
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct WithParts<R> {
    /// The fields.
    pub reply: R,
    parts: Vec<u8>,
}

impl<R> WithParts<R> {
    pub(super) fn from_decoded((reply, parts): (R, Parts<'_>)) -> Self {
        Self { reply, parts: parts.encoded().to_vec() }
    }

    /// The encoded parts. Read one that has no method here with the `of` function of its type.
    pub fn parts(&self) -> Parts<'_> {
        Parts::new(&self.parts)
    }

    /// Why the request was rejected, or what the merchant must do, in English. The wording may
    /// change.
    pub fn detail(&self) -> Option<String> {
        Detail::of(self.parts()).map(|it| it.0)
    }

    /// The name of the field for which the request was rejected.
    pub fn field_at_fault(&self) -> Option<ShortText> {
        FieldAtFault::of(self.parts()).map(|it| it.0)
    }

    /// The amount that moved, in minor units, if it differs from `amount`.
    pub fn moved(&self) -> Option<i64> {
        Moved::of(self.parts()).map(|it| it.0)
    }

    /// The wallet that the offer is for, or that took the payment.
    pub fn wallet(&self) -> Option<ShortText> {
        let offered = OfferWallet::of(self.parts()).map(|it| it.0);
        offered.or_else(|| PayerWallet::of(self.parts()).map(|it| it.0))
    }
}

impl<R> Deref for WithParts<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.reply
    }
}

/// A result without parts, for a caller's tests.
impl<R> From<R> for WithParts<R> {
    fn from(reply: R) -> Self {
        Self { reply, parts: Vec::new() }
    }
}

impl WithParts<Event> {
    /// The payment's tags, link or code ID, and further amounts.
    pub fn context(&self) -> EventContext<'_> {
        EventContext::of(self.parts())
    }
}

impl WithParts<OrderReply> {
    /// The QR code, link or wallet parameters with which the payer pays.
    pub fn offer(&self) -> Option<Offer> {
        Offer::of(self.parts())
    }

    /// The amount that is reserved for a capture, in minor units.
    pub fn authorised(&self) -> Option<i64> {
        Authorised::of(self.parts()).map(|it| it.0)
    }

    /// What the payer paid after discounts, in minor units, if the provider reported it.
    pub fn payer_amount(&self) -> Option<i64> {
        PayerAmount::of(self.parts()).map(|it| it.0)
    }

    /// Until when the provider may execute a delayed charge, in Unix milliseconds.
    pub fn executes_by_ms(&self) -> Option<u64> {
        ExecutesBy::of(self.parts()).map(|it| it.0)
    }

    /// What a decline means for another try.
    pub fn retry_advice(&self) -> Option<RetryAdvice> {
        RetryAdvice::of(self.parts())
    }

    /// The payment with which the request conflicts. `None` does not mean that the order is unpaid.
    pub fn existing(&self) -> Option<Self> {
        Existing::of(self.parts()).map(|it| Self::from_decoded((it.reply, it.parts)))
    }

    fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        OrderReply::decode_with_parts(body).map(Self::from_decoded)
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Reply {
    Order(WithParts<OrderReply>),
    Refund(WithParts<RefundReply>),
    Pong(Pong),
    Error { code: Code, retry_after_ms: u32 },
}

impl Reply {
    /// Decodes the response to a request of kind `request`. Returns `None` if it is invalid.
    pub(super) fn decode(request: u8, kind: u8, body: &[u8]) -> Option<Self> {
        if kind == kind::ERROR {
            let ErrorFrame { code, retry_after_ms, .. } = ErrorFrame::decode(body).ok()?;
            // An error frame whose code says that the request may have been executed is invalid.
            return (!code.may_have_acted()).then_some(Self::Error { code, retry_after_ms });
        }
        if kind != request | kind::REPLY {
            return None;
        }
        match request {
            kind::AUTHORISE
            | kind::CAPTURE
            | kind::LINK
            | kind::OAUTH
            | kind::DOMAIN_TOKEN
            | kind::PAY
            | kind::QUERY
            | kind::CLOSE
            | kind::REVERSE => WithParts::decode(body).ok().map(Self::Order),
            request if kind::has_refund_reply(request) => RefundReply::decode_with_parts(body)
                .ok()
                .map(WithParts::from_decoded)
                .map(Self::Refund),
            kind::PING => Pong::decode(body).ok().map(Self::Pong),
            _ => None,
        }
    }

    pub(super) fn code(&self) -> Code {
        match self {
            Self::Order(it) => it.reply.code,
            Self::Refund(it) => it.reply.code,
            Self::Pong(_) => Code::Ok,
            Self::Error { code, .. } => *code,
        }
    }

    pub(super) fn retry_after_ms(&self) -> u32 {
        match self {
            Self::Order(it) => it.reply.retry_after_ms,
            Self::Refund(it) => it.reply.retry_after_ms,
            Self::Pong(_) => 0,
            Self::Error { retry_after_ms, .. } => *retry_after_ms,
        }
    }

    /// Returns the leader's site ID, or 0 if it is the responding site or unknown.
    pub(super) fn leader_hint(&self) -> u8 {
        match self {
            Self::Order(it) => it.reply.leader_hint,
            Self::Refund(it) => it.reply.leader_hint,
            Self::Pong(_) | Self::Error { .. } => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::OfferKind;

    /// The fields of a payment's response, all zero or empty.
    const FIELDS: [u8; 58] = [0; 58];

    fn response(parts: impl FnOnce(&mut Vec<u8>)) -> WithParts<OrderReply> {
        let mut body = FIELDS.to_vec();
        parts(&mut body);
        WithParts::decode(&body).unwrap()
    }

    #[test]
    fn a_result_has_its_offer_amounts_and_causes() {
        let offer = Offer { kind: OfferKind::QrCode, until_ms: 1, text: "weixin://1".to_owned() };
        let wallet = ShortText::new(b"wechatpay").unwrap();
        let found = response(|out| {
            offer.encode(out);
            OfferWallet(wallet).encode(out);
            Moved(2).encode(out);
            Authorised(3).encode(out);
            PayerAmount(4).encode(out);
            ExecutesBy(5).encode(out);
            RetryAdvice::DoNotRetry.encode(out);
            Detail::encode_text("why", out);
            Existing::encode_with(out, |out| {
                out.extend(FIELDS);
                PayerWallet(wallet).encode(out);
            });
        });
        assert_eq!((found.offer(), found.wallet()), (Some(offer), Some(wallet)));
        assert_eq!([found.moved(), found.authorised(), found.payer_amount()], [2, 3, 4].map(Some));
        assert_eq!(found.executes_by_ms(), Some(5));
        assert_eq!(found.retry_advice(), Some(RetryAdvice::DoNotRetry));
        assert_eq!(found.detail().as_deref(), Some("why"));
        let existing = found.existing().unwrap();
        assert_eq!((existing.wallet(), existing.offer()), (Some(wallet), None));
    }
}
