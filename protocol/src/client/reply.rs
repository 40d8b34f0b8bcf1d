//! Replies of every kind, with the fields that the retry logic needs.

use crate::code::Code;
use crate::message::{DecodeError, ErrorFrame, OrderReply, Parts, Pong, RefundReply, kind};

/// A reply with the parts after its fields (`docs/reference/quic-protocol.md`, 6.3): the offer for
/// the payer, or the field at fault.
///
/// ```
/// # use protocol::{client::WithParts, message::{FieldAtFault, Offer, OrderReply}};
/// fn explain(response: &WithParts<OrderReply>) -> String {
///     if let Some(offer) = Offer::of(response.parts()) {
///         return format!("show the payer this {}: {}", offer.kind.name(), offer.text);
///     }
///     match FieldAtFault::of(response.parts()) {
///         Some(FieldAtFault(name)) => format!("{}: {name}", response.reply.code.name()),
///         None => response.reply.code.name().to_owned(),
///     }
/// }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct WithParts<R> {
    /// The reply.
    pub reply: R,
    parts: Vec<u8>,
}

impl<R> WithParts<R> {
    pub(super) fn from_decoded((reply, parts): (R, Parts<'_>)) -> Self {
        Self { reply, parts: parts.encoded().to_vec() }
    }

    /// The encoded parts. Each part type reads itself from them with its `of` function.
    pub fn parts(&self) -> Parts<'_> {
        Parts::new(&self.parts)
    }
}

impl WithParts<OrderReply> {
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
