//! Verifies UnionPay's answers, then interprets them.
//!
//! The signature covers neither the request nor a time. So an answer settles something only if it
//! names the transaction. `respCode` 00 never says that money has moved.

use super::Account;
use super::codes::{self, Meaning};
use super::fields::{Fields, time};
use super::request::{CURRENCY_CODE, Way, order_id};
use crate::message::short;
use crate::{
    HostTime, HttpMessage, Product, Remark, ServiceCall, ServiceReply, Unproven, Unverified,
};
use protocol::channel::{ChannelStatus, kind};
use protocol::code::Reason;
use protocol::id::ShortText;
use protocol::message::{Offer, OfferKind};
use protocol::money::Currency;
use serde_json::json;
use switch_contract::Phase;

/// HTTP status of a proxy that asks for a pause. UnionPay itself does so under 200.
const TOO_MANY: u16 = 429;

/// The fields of an answer, and whether UnionPay has signed them.
pub(super) fn open<'a>(
    account: &Account,
    body: &'a [u8],
    now: HostTime,
) -> (Fields<'a>, Result<(), Unverified>) {
    let Some(fields) = Fields::of_answer(body) else {
        return (Fields::default(), Err(Unverified::Unreadable));
    };
    let verified = account.authority.verify(&fields, now);
    (fields, verified)
}

/// A request, with the context needed to interpret its answer.
pub(super) struct Question<'a> {
    pub(super) product: &'static Product,
    pub(super) call: &'a ServiceCall<'a>,
}

impl Question<'_> {
    /// Verifies an answer, then interprets it.
    pub(super) fn answer(
        &self,
        account: &Account,
        answer: &HttpMessage<'_>,
        now: HostTime,
    ) -> ServiceReply {
        let (fields, verified) = open(account, answer.body, now);
        let read = verified.and_then(|()| self.read(&fields).ok_or(Unverified::Unreadable));
        let code = fields.text("respCode");
        // These two hints are honoured unverified, too: they only cost time.
        ServiceReply {
            slow: codes::meaning(code) == Meaning::Slow || answer.status == TOO_MANY,
            keys_refused: code == codes::BAD_SIGNATURE,
            ..read.unwrap_or_else(|why| ServiceReply::unverified(self.call.request.currency, why))
        }
    }

    /// Interprets verified fields; `None` if they do not answer this request.
    fn read(&self, fields: &Fields<'_>) -> Option<ServiceReply> {
        let named = ["merId", "orderId", "txnTime"].map(|name| fields.text(name));
        if named != [self.call.account, order_id(self.call), &time(self.call.begun_ms)] {
            return None;
        }
        let (asked, code) = (self.call.request.kind, fields.text("respCode"));
        match codes::meaning(code) {
            Meaning::Unknown => Some(self.unknown(ChannelStatus::Unavailable, code)),
            _ if matches!(asked, kind::CHARGE | kind::REFUND) => self.about_request(fields),
            // Only a later query proves a reversal.
            Meaning::Done | Meaning::Absent if asked == kind::REVERSE => Some(self.nothing()),
            Meaning::Done => self.found(fields),
            Meaning::Absent => Some(self.absent()),
            Meaning::Closed | Meaning::Busy => {
                Some(ServiceReply { failed: true, ..self.nothing() })
            }
            // The query has failed, not its transaction.
            _ => Some(self.nothing()),
        }
    }

    /// Interprets the answer to a charge or a refund.
    fn about_request(&self, fields: &Fields<'_>) -> Option<ServiceReply> {
        let (code, again) = (fields.text("respCode"), self.call.again);
        let is_refund = self.call.request.kind == kind::REFUND;
        let refused = |reason: Reason| match again {
            // Refusing a resent request says nothing about the earlier copy.
            true => {
                ServiceReply { detail: reason.wire(), channel_ref: short(code), ..self.nothing() }
            }
            false => self.declined(reason, code),
        };
        Some(match codes::meaning(code) {
            Meaning::Done if is_refund => self.says(ChannelStatus::Pending),
            Meaning::Done if self.product.contract.rules.offers => self.offer(fields)?,
            Meaning::Failed(reason) => refused(reason),
            // It is the charge that UnionPay does not find.
            Meaning::Absent if is_refund && !again => refused(Reason::ChannelDeclined),
            // The engine repeats a refund that is turned away, and takes a charge for not sent.
            Meaning::Closed | Meaning::Busy => {
                ServiceReply { failed: true, turned_away: is_refund || !again, ..self.nothing() }
            }
            _ => self.nothing(),
        })
    }

    fn offer(&self, fields: &Fields<'_>) -> Option<ServiceReply> {
        let (kind, text) = match Way::of(self.call.method, self.call.scene)? {
            Way::App => (OfferKind::Wallet, json!({ "tn": fields.get("tn")? }).to_string()),
            _ => (OfferKind::QrCode, fields.get("qrCode")?.to_owned()),
        };
        let offer = Some(Offer { kind, until_ms: self.call.request.time_expire_ms, text });
        Some(ServiceReply { offer, ..self.says(ChannelStatus::Pending) })
    }

    /// Interprets the state of the transaction that a query has found.
    fn found(&self, fields: &Fields<'_>) -> Option<ServiceReply> {
        let code = fields.get("origRespCode")?;
        let is_refund = self.call.request.kind == kind::QUERY_REFUND;
        let is_order = !is_refund && self.product.contract.rules.offers;
        Some(match codes::meaning(code) {
            Meaning::Done => moved(fields, self.call.request.currency)?,
            // An order that was opened and abandoned keeps such a code for ever.
            _ if is_order && codes::lapses(code) && self.call.id.phase != Phase::Open => {
                self.absent()
            }
            Meaning::Working if is_order || is_refund => self.says(ChannelStatus::Pending),
            Meaning::Working | Meaning::Doubt => self.nothing(),
            Meaning::Unknown if is_order => self.unknown(ChannelStatus::NotFound, code),
            Meaning::Unknown => self.unknown(ChannelStatus::Unavailable, code),
            // The payer may try again until the order ends, and only then this counts.
            _ if is_order => self.says(ChannelStatus::NotFound),
            _ if code == codes::REVERSED && !is_refund => self.says(ChannelStatus::Reversed),
            Meaning::Failed(reason) => self.declined(reason, code),
            Meaning::Closed => self.declined(Reason::ChannelDeclined, code),
            Meaning::Absent => self.absent(),
            Meaning::Busy | Meaning::Slow | Meaning::Other => self.nothing(),
        })
    }

    /// UnionPay may fail to find a barcode payment that it has charged, and any that is queried may
    /// have been accepted. A refund that is not found is retried under the same name.
    fn absent(&self) -> ServiceReply {
        match self.call.request.kind == kind::QUERY && !self.product.contract.rules.offers {
            true => self.nothing(),
            false => self.says(ChannelStatus::NotFound),
        }
    }

    fn unknown(&self, status: ChannelStatus, code: &str) -> ServiceReply {
        ServiceReply { unknown_code: true, channel_ref: short(code), ..self.says(status) }
    }

    fn nothing(&self) -> ServiceReply {
        ServiceReply::nothing(self.call.request.currency)
    }

    fn says(&self, status: ChannelStatus) -> ServiceReply {
        ServiceReply { status, ..self.nothing() }
    }

    fn declined(&self, reason: Reason, code: &str) -> ServiceReply {
        let channel_ref = short(code);
        ServiceReply { channel_ref, ..ServiceReply::declined(self.call.request.currency, reason) }
    }
}

/// A success; `None` without a readable amount. What is settled after discounts is ignored.
pub(super) fn moved(fields: &Fields<'_>, currency: Currency) -> Option<ServiceReply> {
    let digits = fields.get("txnAmt").filter(|fen| fen.bytes().all(|it| it.is_ascii_digit()))?;
    let is_yuan = fields.get("currencyCode").is_none_or(|code| code == CURRENCY_CODE);
    Some(ServiceReply {
        status: ChannelStatus::Success,
        // An unknown amount brings the payment to operators.
        amount: if is_yuan { digits.parse().ok()? } else { 0 },
        channel_ref: ShortText::new(fields.text("queryId").as_bytes()).unwrap_or_default(),
        ..ServiceReply::nothing(currency)
    })
}

/// Whether the answer to the probe is UnionPay's signed "no such transaction". The gateway checks
/// number and signature first, so that proves both, and the authorities.
pub(super) fn proves(
    account: &Account,
    answer: &HttpMessage<'_>,
    now: HostTime,
) -> Result<(), Unproven> {
    let (fields, verified) = open(account, answer.body, now);
    let code = fields.text("respCode");
    let why = match (codes::meaning(code), verified) {
        (Meaning::Absent, Ok(())) => return Ok(()),
        _ if code == codes::BAD_SIGNATURE => {
            "UnionPay rejected the account's key or certificate".to_owned()
        }
        (Meaning::Failed(_), Ok(())) => "UnionPay rejected a test query".to_owned(),
        (Meaning::Closed | Meaning::Busy | Meaning::Slow, _)
        | (_, Ok(()) | Err(Unverified::Unreadable)) => return Err(Unproven::Unasked),
        (_, Err(why)) => {
            let fault = account.authority.signer_of(&fields, now).err();
            let fault = fault.filter(|_| why == Unverified::UnknownKey);
            format!("cannot verify the response: {}", fault.unwrap_or_else(|| why.to_string()))
        }
    };
    Err(Unproven::Refused(format!("{why} (HTTP {}{})", answer.status, words(&fields))))
}

/// UnionPay's own words in an answer, verified or not.
pub(super) fn remark(answer: &HttpMessage<'_>) -> Remark {
    words(&Fields::of_answer(answer.body).unwrap_or_default())
}

pub(super) fn words(fields: &Fields<'_>) -> Remark {
    let said = [["respCode", "respMsg"], ["origRespCode", "origRespMsg"]];
    let mut said = said.into_iter().map(|names| names.map(|name| fields.text(name).to_owned()));
    let [code, message] = said.find(|[code, _]| code != "00").unwrap_or_default();
    Remark { code, message, request_id: fields.text("queryId").to_owned() }
}
