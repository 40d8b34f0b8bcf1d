//! Interprets responses and callbacks. A response proves something about money only if it has HTTP
//! status 200 and the request's IDs, because any other status may come from a proxy.

use super::SKEW_MS;
use super::request::PROBE_ID;
use crate::message::short_text;
use crate::{
    Callback, Contract, HostTime, HttpMessage, ProbeError, ProviderReply, Remark, Unverified,
};
use jiff::fmt::rfc2822::DateTimeParser;
use protocol::channel::{ChannelRequest, ChannelStatus, kind};
use protocol::code::Reason;
use protocol::id::{ChannelNo, ShortText};
use protocol::message::{Offer, OfferKind};
use protocol::money::Currency;
use serde::Deserialize;
use serde_json::Value;
use switch_contract::Evidence;

const OK: u16 = 200;
const UNAUTHORIZED: u16 = 401;
const FORBIDDEN: u16 = 403;
const TOO_MANY: u16 = 429;

const DECLINE_REASONS: [Reason; 4] =
    [Reason::InsufficientFunds, Reason::ChannelRisk, Reason::PayerInvalid, Reason::ChannelDeclined];
/// A `reason` with more digits may be a token or a card number.
const CODE_DIGITS_MAX: usize = 4;

/// The name of a field that is missing or invalid.
type BadField = &'static str;

/// The body of a response or callback. Fields are untyped, so that a type error can name one.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    status: Value,
    charge_no: Value,
    refund_no: Value,
    amount: Value,
    currency: Value,
    channel_ref: Value,
    reason: Value,
    offer: Value,
}

#[derive(Deserialize)]
struct OfferBody {
    kind: u8,
    data: String,
    until: Option<u64>,
}

/// Interprets the response to a request.
pub(super) fn read(
    contract: &Contract,
    request: &ChannelRequest,
    message: &HttpMessage<'_>,
) -> ProviderReply {
    let inconclusive = ProviderReply::inconclusive(request.currency);
    match message.status {
        OK => {
            let unreadable = ProviderReply::unverified(request.currency, Unverified::Unreadable);
            let Some(response) = Response::parse(message.body) else { return unreadable };
            let reply = response.reply(contract, request);
            reply.unwrap_or_else(|field| ProviderReply { bad_field: Some(field), ..unreadable })
        }
        TOO_MANY => ProviderReply { throttled: true, ..inconclusive },
        // One account's bad token does not count as a failure of the provider's address.
        UNAUTHORIZED | FORBIDDEN => ProviderReply { keys_rejected: true, ..inconclusive },
        _ => ProviderReply { failed: true, ..inconclusive },
    }
}

/// Interprets the body of a callback that came with the token of `account`.
pub(super) fn callback(account: &str, body: &[u8]) -> Option<Callback> {
    let response = Response::parse(body)?;
    let parse_id = |text: &Value| ChannelNo::parse(text.as_str()?.as_bytes()).ok();
    let refund_no = match &response.refund_no {
        Value::Null => None,
        text => Some(parse_id(text)?),
    };
    // XXX is ISO 4217's "no currency". Only a success is used, and it states its currency.
    let outcome = response.state(Currency::new(*b"XXX")?).ok()?;
    Some(Callback {
        account: account.into(),
        charge_no: parse_id(&response.charge_no)?,
        refund_no,
        begun_s: None,
        order: None,
        outcome,
    })
}

/// Checks that the response to the probe confirms the token and the clock.
pub(super) fn check_probe(message: &HttpMessage<'_>, now: HostTime) -> Result<(), ProbeError> {
    if matches!(message.status, UNAUTHORIZED | FORBIDDEN) {
        let why = format!("the provider rejected the token; HTTP status {}", message.status);
        return Err(ProbeError::Rejected(why));
    }
    let response =
        Response::parse(message.body).filter(|it| message.status == OK && it.charge_no == PROBE_ID);
    match response.and_then(|response| response.status()) {
        Some(ChannelStatus::NotFound) => check_clock(message, now),
        Some(ChannelStatus::Unavailable) => Err(ProbeError::Unavailable),
        _ => Err(ProbeError::Foreign(format!(
            "a query for an unknown charge must return NOT_FOUND with HTTP status 200; got a \
             different response with status {}",
            message.status
        ))),
    }
}

/// Checks the provider's clock. A slow one could start a charge that the switch has given up.
fn check_clock(message: &HttpMessage<'_>, now: HostTime) -> Result<(), ProbeError> {
    let parser = DateTimeParser::new().relaxed_weekday(true);
    let date = message.header("date").and_then(|date| parser.parse_timestamp(date).ok());
    match date.map(|date| date.as_second().abs_diff(now.seconds() as i64)) {
        Some(apart_s) if apart_s > SKEW_MS / 1000 => Err(ProbeError::Rejected(format!(
            "the provider's clock differs from this host's by {apart_s} s; allowed: {} s",
            SKEW_MS / 1000
        ))),
        _ => Ok(()),
    }
}

/// Extracts the details for operators. Omits an error's body, and a `reason` that is not a code,
/// because they may repeat the request with its tokens.
pub(super) fn remark(message: &HttpMessage<'_>) -> Remark {
    let request_id = message.header("x-request-id").unwrap_or_default().to_owned();
    let code =
        Response::parse(message.body).and_then(|response| response.code()).unwrap_or_default();
    Remark { code, message: String::new(), request_id }
}

impl Response {
    fn parse(body: &[u8]) -> Option<Self> {
        serde_json::from_slice(body).ok()
    }

    fn status(&self) -> Option<ChannelStatus> {
        ChannelStatus::ALL.iter().copied().find(|status| self.status == status.name())
    }

    /// Interprets this body as the response to `request`.
    fn reply(
        self,
        contract: &Contract,
        request: &ChannelRequest,
    ) -> Result<ProviderReply, BadField> {
        let refund_no = request.refund_no.as_ref().map(ChannelNo::as_str);
        if self.charge_no != request.charge_no.as_str() {
            return Err("charge_no");
        }
        if !refund_no.map_or(self.refund_no.is_null(), |id| self.refund_no == id) {
            return Err("refund_no");
        }
        let state = self.state(request.currency)?;
        let is_follow_up =
            refund_no.is_some() || matches!(request.kind, kind::CAPTURE | kind::QUERY_CAPTURE);
        let (inconclusive, offers) =
            (ProviderReply::inconclusive(request.currency), contract.rules.offers);
        Ok(match (request.kind, state.status) {
            (kind::AUTHORISE | kind::QUERY | kind::REVERSE, _) if state.authorised => state,
            _ if state.authorised => return Err("status"),
            (_, ChannelStatus::Reversed) if is_follow_up => return Err("status"),
            _ if is_follow_up => state,
            // SUCCESS should mean "the charge is still paid", but a provider may use it for "the
            // reversal has succeeded", so queries decide. For the product `charge` it counts as a
            // rejected reversal; after three rejections, a paid charge is final.
            (kind::REVERSE, ChannelStatus::Success) => {
                let status = if offers { ChannelStatus::Pending } else { ChannelStatus::Declined };
                ProviderReply { status, ..inconclusive }
            }
            (kind::CHARGE, ChannelStatus::Pending) if offers => {
                let offered = OfferBody::deserialize(self.offer).ok();
                let offer = offered.and_then(|it| it.into_offer(request.time_expire_ms));
                ProviderReply { offer: Some(offer.ok_or("offer")?), ..state }
            }
            // While the payer is confirming, the charge stays in doubt, so that it is reversed in
            // time. If the provider cannot reverse, the payer has until `time_expire`.
            (kind, ChannelStatus::Pending) if !offers && contract.reversible => {
                let detail = if kind == kind::QUERY { Evidence::UNPAID } else { 0 };
                ProviderReply { detail, ..inconclusive }
            }
            _ => state,
        })
    }

    /// Returns the reported state. `currency` is used if the body need not have one.
    fn state(&self, currency: Currency) -> Result<ProviderReply, BadField> {
        let authorised = self.status == "AUTHORISED";
        let status =
            self.status().or(authorised.then_some(ChannelStatus::Pending)).ok_or("status")?;
        let channel_ref = match &self.channel_ref {
            Value::Null => ShortText::EMPTY,
            named => short_text(&text_or_integer(named).ok_or("channel_ref")?),
        };
        let state = ProviderReply {
            status,
            authorised,
            channel_ref,
            ..ProviderReply::inconclusive(currency)
        };
        Ok(match status {
            _ if authorised || status == ChannelStatus::Success => {
                let amount = self.amount.as_i64().filter(|n| *n > 0).ok_or("amount")?;
                ProviderReply { amount, currency: self.currency().ok_or("currency")?, ..state }
            }
            ChannelStatus::Declined => self.declined(state),
            ChannelStatus::Unavailable => ProviderReply { failed: true, ..state },
            _ => state,
        })
    }

    fn declined(&self, mut reply: ProviderReply) -> ProviderReply {
        let reason = DECLINE_REASONS.into_iter().find(|it| self.reason == it.name());
        reply.detail = reason.unwrap_or(Reason::ChannelDeclined).wire();
        reply.unknown_code = reason.is_none() && !self.reason.is_null() && self.reason != "";
        // Callers rely on the provider's transaction ID, so the code never replaces it.
        if reply.unknown_code && reply.channel_ref.is_empty() {
            reply.channel_ref = short_text(&self.code().unwrap_or_default());
        }
        reply
    }

    fn currency(&self) -> Option<Currency> {
        let letters: [u8; 3] = self.currency.as_str()?.as_bytes().try_into().ok()?;
        Currency::new(letters.map(|letter| letter.to_ascii_uppercase()))
    }

    /// The `reason`, if it has the form of a code.
    fn code(&self) -> Option<String> {
        text_or_integer(&self.reason).filter(|text| {
            text.bytes().all(|it| matches!(it, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
                && text.bytes().filter(u8::is_ascii_digit).count() <= CODE_DIGITS_MAX
        })
    }
}

fn text_or_integer(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        _ => None,
    }
}

impl OfferBody {
    /// Builds the offer, expiring by `time_expire_ms`, or `None` if gateways cannot show it.
    fn into_offer(self, time_expire_ms: u64) -> Option<Offer> {
        let until_ms = self.until.map_or(time_expire_ms, |until| until.min(time_expire_ms));
        let offer = Offer { kind: OfferKind::from_wire(self.kind)?, until_ms, text: self.data };
        (1..=Offer::TEXT_MAX).contains(&offer.text.len()).then_some(offer)
    }
}
