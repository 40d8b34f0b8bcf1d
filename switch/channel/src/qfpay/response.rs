//! Interprets QFPay's responses. One proves something about money only if it has HTTP status 200,
//! because any other may come from a proxy.

use super::codes::{self, Meaning};
use super::request::{syssn, transaction_id};
use super::{MESSAGE_LIFE_MS, time};
use crate::advice::AWAIT_SALES;
use crate::message::short_text;
use crate::{HostTime, HttpMessage, ProbeError, ProviderCall, ProviderReply, Remark, Unverified};
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason;
use protocol::message::{Offer, OfferKind};
use protocol::money::Currency;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use switch_contract::{Evidence, Phase};

const OK: u16 = 200;
const TOO_MANY: u16 = 429;
/// A word of this length in a message may be a key, a signature or a barcode.
const SECRET_MIN: usize = 16;

/// The name of a field that is missing or invalid.
type BadField = &'static str;

/// A response, a row of a query's response, or a callback. A missing text is empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Fields {
    pub(super) respcd: Text,
    pub(super) out_trade_no: Text,
    pub(super) notify_type: Text,
    pub(super) mchid: Text,
    pub(super) txcurrcd: Text,
    txamt: Text,
    syssn: Text,
    origssn: Text,
    order_type: Text,
    cancel: Text,
    qrcode: Text,
    resperr: Text,
    errmsg: Text,
    data: Value,
}

/// A value that QFPay sends as a string or as a number.
#[derive(Default)]
pub(super) struct Text(pub(super) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self(match Value::deserialize(from)? {
            Value::String(text) => text,
            Value::Null => String::new(),
            other => other.to_string(),
        }))
    }
}

impl Fields {
    /// Returns `None` unless the body is JSON with a code.
    pub(super) fn parse(body: &[u8]) -> Option<Self> {
        serde_json::from_slice::<Self>(body).ok().filter(|it| !it.respcd.0.is_empty())
    }

    pub(super) fn meaning(&self) -> Meaning {
        codes::meaning(&self.respcd.0)
    }

    fn rows(&self) -> Result<Vec<Self>, BadField> {
        Vec::<Self>::deserialize(&self.data).map_err(|_| "data")
    }

    /// Interprets a transaction that has moved money. `currency` applies if it names none.
    fn success(&self, currency: Currency) -> Result<ProviderReply, BadField> {
        let currency = match self.txcurrcd.0.as_bytes() {
            [] => currency,
            code => <[u8; 3]>::try_from(code).ok().and_then(Currency::new).ok_or("txcurrcd")?,
        };
        Ok(ProviderReply {
            status: ChannelStatus::Success,
            amount: self.txamt.0.parse::<i64>().ok().filter(|it| *it > 0).ok_or("txamt")?,
            channel_ref: short_text(&self.syssn.0),
            ..ProviderReply::inconclusive(currency)
        })
    }

    /// As [`Self::success`], for a charge. It keeps its code when its money is returned.
    pub(super) fn paid(&self, currency: Currency) -> Result<ProviderReply, BadField> {
        let paid = self.success(currency)?;
        let (status, detail) = (ChannelStatus::Reversed, Evidence::WAS_PAID);
        match self.cancel.0.as_str() {
            // 5: partly refunded.
            "" | "0" | "5" => Ok(paid),
            "1" | "2" | "3" => Ok(ProviderReply { status, detail, ..paid }),
            _ => Err("cancel"),
        }
    }
}

/// A request, with the context needed to interpret its response.
pub(super) struct SentRequest<'a> {
    pub(super) call: &'a ProviderCall<'a>,
    pub(super) is_order: bool,
    pub(super) now: HostTime,
}

impl SentRequest<'_> {
    pub(super) fn interpret(&self, response: &HttpMessage<'_>) -> ProviderReply {
        let unreadable = ProviderReply::unverified(self.currency(), Unverified::Unreadable);
        match (response.status, Fields::parse(response.body)) {
            // QFPay does not say that it has left such a request unprocessed.
            (TOO_MANY, _) => ProviderReply { throttled: true, ..self.inconclusive() },
            (_, Some(fields)) if fields.meaning() == Meaning::KeyRejected => {
                ProviderReply { keys_rejected: true, ..self.rejected_copy(&fields) }
            }
            (OK, Some(fields)) => self
                .read(&fields)
                .unwrap_or_else(|field| ProviderReply { bad_field: Some(field), ..unreadable }),
            (OK, None) => unreadable,
            _ => ProviderReply { failed: true, ..self.inconclusive() },
        }
    }

    fn read(&self, fields: &Fields) -> Result<ProviderReply, BadField> {
        let id = fields.out_trade_no.0.as_str();
        match self.call.request.kind {
            _ if !id.is_empty() && id != transaction_id(self.call) => Err("out_trade_no"),
            kind::CHARGE => self.charge_outcome(fields),
            // Without the charge's ID, a query was sent in place of the refund.
            kind::REFUND if syssn(self.call).is_some() => self.refund_outcome(fields),
            _ => match fields.meaning() {
                Meaning::Done => self.query_outcome(&fields.rows()?),
                // The query has failed, not its transaction.
                Meaning::InDoubt => Ok(ProviderReply { failed: true, ..self.inconclusive() }),
                _ => Ok(self.in_doubt(fields)),
            },
        }
    }

    /// Interprets the response to a charge, which is sent only once.
    fn charge_outcome(&self, fields: &Fields) -> Result<ProviderReply, BadField> {
        Ok(match fields.meaning() {
            Meaning::Done | Meaning::Pending if self.is_order => self.offer(&fields.qrcode.0)?,
            Meaning::Done => fields.paid(self.currency())?,
            Meaning::Pending => self.with_status(ChannelStatus::Pending),
            Meaning::PayerDeclined(reason) => self.declined(reason, fields),
            Meaning::Rejected => self.declined(Reason::ChannelDeclined, fields),
            Meaning::Closed => self.with_status(ChannelStatus::Reversed),
            Meaning::InDoubt => ProviderReply { failed: true, ..self.inconclusive() },
            _ => self.in_doubt(fields),
        })
    }

    fn offer(&self, text: &str) -> Result<ProviderReply, BadField> {
        (1..=Offer::TEXT_MAX).contains(&text.len()).then_some(()).ok_or("qrcode")?;
        let until_ms = time::offer_end_ms(self.call, self.now);
        let offer = Some(Offer { kind: OfferKind::QrCode, until_ms, text: text.to_owned() });
        Ok(ProviderReply { offer, ..self.with_status(ChannelStatus::Pending) })
    }

    fn refund_outcome(&self, fields: &Fields) -> Result<ProviderReply, BadField> {
        Ok(match fields.meaning() {
            Meaning::TooFewSales => {
                let advice = Some(AWAIT_SALES);
                ProviderReply { unprocessed: true, advice, ..self.inconclusive() }
            }
            Meaning::Duplicate => self.rejected_copy(fields),
            // A rejected retry goes to operators. So would each refund that still waits for sales.
            _ if self.call.is_repeat
                && fields.respcd.0 == codes::NO_REFUND_NOW
                && time::is_night(self.now) =>
            {
                ProviderReply { unprocessed: true, ..self.inconclusive() }
            }
            _ => match self.refund_state(fields)? {
                reply if reply.status == ChannelStatus::Declined && self.call.is_repeat => {
                    self.rejected_copy(fields)
                }
                reply => reply,
            },
        })
    }

    /// Interprets the transactions that a query has found.
    fn query_outcome(&self, rows: &[Fields]) -> Result<ProviderReply, BadField> {
        let is_refund = self.call.request.refund_no.is_some();
        let wanted = (transaction_id(self.call), if is_refund { "refund" } else { "payment" });
        let is_own = |it: &&Fields| (&*it.out_trade_no.0, &*it.order_type.0) == wanted;
        let own = Vec::from_iter(rows.iter().filter(is_own));
        let moved = Vec::from_iter(own.iter().copied().filter(|it| it.meaning() == Meaning::Done));
        match (&own[..], &moved[..]) {
            ([], _) if !rows.is_empty() => Err("out_trade_no"),
            ([], _) if time::is_current_month(self.call.begun_ms, self.now) => {
                Ok(self.with_status(ChannelStatus::NotFound))
            }
            (_, [row]) | ([row], _) if is_refund => self.refund_state(row),
            (_, [row]) | ([row], _) if self.is_order => self.order_state(row),
            (_, [row]) | ([row], _) => self.barcode_state(row),
            (_, []) => Ok(self.inconclusive()),
            // One ID has moved money twice. A success without an amount goes to operators.
            _ => Ok(self.with_status(ChannelStatus::Success)),
        }
    }

    fn barcode_state(&self, row: &Fields) -> Result<ProviderReply, BadField> {
        let is_conclusive = self.call.id.phase != Phase::Open
            && self.now.0 >= self.call.begun_ms + 2 * MESSAGE_LIFE_MS;
        match row.meaning() {
            Meaning::DeclinedIfLasting if is_conclusive => {
                Ok(self.declined(Reason::ChannelDeclined, row))
            }
            Meaning::InDoubt => Ok(self.inconclusive()),
            _ => self.charge_outcome(row),
        }
    }

    fn order_state(&self, row: &Fields) -> Result<ProviderReply, BadField> {
        let is_open = self.call.id.phase == Phase::Open;
        Ok(self.with_status(match row.meaning() {
            Meaning::Done => return row.paid(self.currency()),
            // An order expires before its payment, which must then expire too, and not fail over.
            Meaning::Closed if self.now.0 < self.call.request.time_expire_ms && is_open => {
                ChannelStatus::Pending
            }
            Meaning::Closed => ChannelStatus::Reversed,
            // A payer who was declined may try again, and an expired order may stay pending. Only
            // the payer's deadline ends these.
            Meaning::Pending
            | Meaning::PayerDeclined(_)
            | Meaning::Rejected
            | Meaning::DeclinedIfLasting => match is_open {
                true => ChannelStatus::Pending,
                false => ChannelStatus::NotFound,
            },
            _ => return Ok(self.in_doubt(row)),
        }))
    }

    fn refund_state(&self, row: &Fields) -> Result<ProviderReply, BadField> {
        let charge = row.origssn.0.as_str();
        Ok(match row.meaning() {
            _ if !charge.is_empty() && syssn(self.call).is_some_and(|it| it != charge) => {
                return Err("origssn");
            }
            Meaning::Done => row.success(self.currency())?,
            Meaning::Pending => self.with_status(ChannelStatus::Pending),
            Meaning::PayerDeclined(_) | Meaning::Rejected | Meaning::RefundDeclined => {
                self.declined(Reason::ChannelDeclined, row)
            }
            _ => self.in_doubt(row),
        })
    }

    /// Returns the rejection of one copy of a request, which says nothing about the earlier ones.
    fn rejected_copy(&self, fields: &Fields) -> ProviderReply {
        let status = ChannelStatus::Unavailable;
        match self.call.request.kind {
            kind::REFUND => {
                ProviderReply { status, ..self.declined(Reason::ChannelDeclined, fields) }
            }
            _ => self.inconclusive(),
        }
    }

    fn in_doubt(&self, fields: &Fields) -> ProviderReply {
        let unknown_code = fields.meaning() == Meaning::Unknown;
        let channel_ref = short_text(if unknown_code { &fields.respcd.0 } else { "" });
        ProviderReply { unknown_code, channel_ref, ..self.inconclusive() }
    }

    fn declined(&self, reason: Reason, fields: &Fields) -> ProviderReply {
        let channel_ref = short_text(&fields.respcd.0);
        ProviderReply { channel_ref, ..ProviderReply::declined(self.currency(), reason) }
    }

    fn with_status(&self, status: ChannelStatus) -> ProviderReply {
        ProviderReply { status, ..self.inconclusive() }
    }

    fn inconclusive(&self) -> ProviderReply {
        ProviderReply::inconclusive(self.currency())
    }

    fn currency(&self) -> Currency {
        self.call.request.currency
    }
}

/// Checks that QFPay has accepted the probe's signature.
pub(super) fn check_probe(response: &HttpMessage<'_>) -> Result<(), ProbeError> {
    let details = || format!("HTTP {}{}", response.status, remark(response));
    let Some(fields) = Fields::parse(response.body) else {
        return Err(ProbeError::Foreign(format!("the response is not QFPay's ({})", details())));
    };
    match (response.status, fields.meaning()) {
        (_, Meaning::KeyRejected) => {
            Err(ProbeError::Rejected(format!("QFPay rejected the app code or key ({})", details())))
        }
        // A probe has no `mchid`, so QFPay may decline it if the app code needs one.
        (OK, Meaning::Done | Meaning::Rejected) => Ok(()),
        _ => Err(ProbeError::Unavailable),
    }
}

/// Extracts the code and message of a response, or of its first row if the query has worked.
pub(super) fn remark(response: &HttpMessage<'_>) -> Remark {
    let outer = Fields::parse(response.body).unwrap_or_default();
    let row = outer.rows().ok().and_then(|rows| rows.into_iter().next());
    let fields = row.filter(|_| outer.meaning() == Meaning::Done).unwrap_or(outer);
    if fields.meaning() == Meaning::Done {
        return Remark { request_id: fields.syssn.0, ..Remark::default() };
    }
    // QFPay may quote what it has hashed, which ends in the key.
    let text = format!("{} {}", fields.resperr.0, fields.errmsg.0);
    let secrets = text.split(|it: char| !it.is_ascii_alphanumeric());
    let secrets = secrets.filter(|it| it.len() >= SECRET_MIN);
    let message = secrets.fold(text.trim().to_owned(), |all, it| all.replace(it, "[redacted]"));
    Remark { code: fields.respcd.0, message, request_id: fields.syssn.0 }
}
