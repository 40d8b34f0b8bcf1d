//! API v2's callbacks about orders and contracts, which are signed but not encrypted.

use super::Variant;
use super::message::Message;
use crate::web::book::{BookEvent, BookIndex};
use crate::web::entry::State;
use crate::web::keys::random_hex;
use crate::web::message::Callback;
use crate::web::{hash64, time};
use crate::wechatpay::provider::WechatPay;
use crate::wechatpay::view;

/// The waits between attempts, in seconds: three hours in all.
pub(crate) const RETRY_S: &[u64] = &[15, 15, 30, 180, 1_800, 1_800, 1_800, 1_800, 3_600];

pub(crate) fn is_xml(callback: &Callback) -> bool {
    callback.content.starts_with("<xml>")
}

pub(crate) fn is_ack(status: u16, body: &[u8]) -> bool {
    status == 200 && Message::parse(body).is_some_and(|it| it.get("return_code") == "SUCCESS")
}

impl WechatPay {
    /// The callback about an order's outcome. Only a recurring charge has one if it is not paid.
    pub(crate) fn order_callback(&self, at: u32, state: State) -> Option<Callback> {
        let pay = &self.base.book.order(at).terms;
        let mut fields = match state {
            State::Success => self.paid(at, 0),
            State::Payerror => self.failed(at)?,
            State::Notpay => self.system_error(at)?,
            _ => return None,
        };
        if state == State::Success && pay.charged_contract().is_some() && !self.is_harsh() {
            fields.set("trade_state", "SUCCESS");
        }
        self.xml_callback(at, fields, pay.notify_url.as_deref()?, None)
    }

    fn failed(&self, at: u32) -> Option<Message> {
        let order = self.base.book.order(at);
        let (pay, mut fields) = (&order.terms, Message::default());
        let id = pay.charged_contract()?;
        let code = match self.contract(&pay.party, id, order.since_ms) {
            Some(_) => self.failure_code(),
            None => "CONTRACT_NOT_EXIST",
        };
        fields.set("out_trade_no", &pay.out_trade_no).set("contract_id", id);
        // The official sample differs from a success only by lacking the amount and transaction.
        if self.has(Variant::BareFailures) {
            return Some(fields);
        }
        fields.set("err_code", code);
        if !self.is_harsh() {
            fields.set("result_code", "FAIL");
            return Some(fields);
        }
        // Each form breaks only one of the conditions for a payment.
        fields.set("total_fee", pay.total);
        if at.is_multiple_of(2) {
            let id = view::format_id(order.since_ms, at);
            fields.set("transaction_id", id).set("trade_state", "PAY_FAIL");
        }
        Some(fields)
    }

    /// The fields of a callback with `SYSTEMERROR`, which does not end the charge.
    fn system_error(&self, at: u32) -> Option<Message> {
        let (pay, mut fields) = (&self.base.book.order(at).terms, Message::default());
        fields.set("out_trade_no", &pay.out_trade_no).set("contract_id", pay.charged_contract()?);
        fields.set("result_code", "FAIL").set("err_code", "SYSTEMERROR");
        Some(fields)
    }

    /// Queues a callback that falsely reports an order as paid, if the plan says so.
    pub(crate) fn forge_v2(&mut self, at: u32, now_ms: u64) {
        let pay = &self.base.book.order(at).terms;
        if let Some(flaw) = self.base.draw_forgery(hash64(pay.out_trade_no.as_bytes())) {
            let (mut fields, url) = (self.paid(at, 0), pay.notify_url.as_deref());
            fields.set("time_end", time::digits(now_ms));
            let callback = url.and_then(|url| self.xml_callback(at, fields, url, Some(flaw)));
            self.base.callbacks.extend(callback);
        }
    }

    /// The callback about the contract that a payment has signed, if it has.
    pub(crate) fn signed_callback(&self, event: BookEvent) -> Option<Callback> {
        let (BookIndex::Order(at), State::Success) = event else { return None };
        let url = &self.base.book.order(at).terms.signing()?.notify_url;
        self.contract_callback(at, "ADD", url, self.signed_ms(at)?)
    }

    pub(super) fn contract_callback(
        &self,
        at: u32,
        change: &str,
        url: &str,
        at_ms: u64,
    ) -> Option<Callback> {
        let mut fields = self.contract_fields(at);
        fields.set("change_type", change).set("operate_time", time::plain(at_ms));
        self.xml_callback(at, fields, url, None)
    }

    fn xml_callback(
        &self,
        at: u32,
        mut fields: Message,
        url: &str,
        forged: Option<u64>,
    ) -> Option<Callback> {
        let pay = &self.base.book.order(at).terms;
        let key = self.keys.account(&pay.party.mchid)?.api_v2_key.as_deref()?;
        fields.set("return_code", "SUCCESS").set("mch_id", &pay.party.mchid);
        if fields.get("result_code").is_empty() {
            fields.set("result_code", "SUCCESS");
        }
        // A contract's callback has neither an appid nor a nonce.
        if fields.get("change_type").is_empty() {
            fields.set("appid", &pay.party.appid).set("nonce_str", random_hex::<8>());
        }
        pay.party.sub_mchid.iter().for_each(|sub| _ = fields.set("sub_mch_id", sub));
        let signature = match forged.map(|bits| bits % 2) {
            None => fields.signature("MD5", key),
            Some(0) => fields.signature("MD5", "another key"),
            Some(_) => String::new(),
        };
        Some(Callback {
            url: url.to_owned(),
            index: BookIndex::Order(at),
            content: fields.set("sign", signature).xml(),
            forged,
            hash: hash64(pay.out_trade_no.as_bytes()),
            tries: 0,
        })
    }
}
