//! Payments and refunds as responses, query rows and callbacks show them.

use super::MildReading;
use super::code::{self, Code, one_of};
use super::provider::QfPay;
use crate::web::book::BookIndex;
use crate::web::entry::State;
use crate::web::{hash64, time};
use serde_json::{Value, json};

/// QFPay's ID of a transaction, with 24 or 26 digits: the day, the type and the book's index.
pub(super) fn syssn(index: BookIndex, created_ms: u64) -> String {
    let (kind, at) = match index {
        BookIndex::Order(at) => ('1', at),
        BookIndex::Refund(at) => ('2', at),
    };
    let width = if at.is_multiple_of(2) { 17 } else { 15 };
    format!("{}{kind}{at:0width$}", &time::digits(created_ms)[..8])
}

pub(super) fn order_type(index: BookIndex) -> &'static str {
    match index {
        BookIndex::Order(_) => "payment",
        BookIndex::Refund(_) => "refund",
    }
}

impl QfPay {
    /// The merchant's ID of a transaction. In the book, a repeated refund's has a second word.
    pub(super) fn id_of(&self, index: BookIndex) -> &str {
        let id = match index {
            BookIndex::Order(at) => &self.base.book.order(at).terms.out_trade_no,
            BookIndex::Refund(at) => &self.base.book.refund(at).terms.out_refund_no,
        };
        id.split(' ').next().unwrap_or_default()
    }

    pub(super) fn created_ms(&self, index: BookIndex) -> u64 {
        match index {
            BookIndex::Order(at) => self.base.book.order(at).created_ms,
            BookIndex::Refund(at) => self.base.book.refund(at).created_ms,
        }
    }

    fn syssn_of(&self, index: BookIndex) -> String {
        syssn(index, self.created_ms(index))
    }

    pub(super) fn with_syssn(&self, text: &str) -> Option<BookIndex> {
        let (at, (orders, refunds)) = (text.get(9..)?.parse::<u32>().ok()?, self.base.book.len());
        let all = [(BookIndex::Order(at), orders), (BookIndex::Refund(at), refunds)];
        let known = all.into_iter().filter(|(_, count)| (at as usize) < *count);
        known.map(|(index, _)| index).find(|index| self.syssn_of(*index) == text)
    }

    /// A transaction's own result at a time.
    fn result(&self, index: BookIndex, as_of_ms: u64, bits: u64) -> Code {
        let (order, pending) = (self.base.book.order_of(index), one_of(code::PENDING, bits));
        if let BookIndex::Refund(at) = index {
            let refund = self.base.book.refund(at);
            return match refund.state {
                _ if refund.since_ms > as_of_ms => pending,
                State::Success => code::SUCCESS,
                State::Closed => code::REFUND_FAILED,
                _ => pending,
            };
        }
        match order.state {
            // A payment keeps this code after its money has been returned.
            _ if (1..=as_of_ms).contains(&order.paid_ms) => code::SUCCESS,
            _ if order.since_ms > as_of_ms => pending,
            State::Payerror => self.base.plan.decline_code.unwrap_or(one_of(code::DECLINES, bits)),
            State::Closed if self.reads(MildReading::Closes) => one_of(code::CLOSED, bits),
            State::Revoked => one_of(code::CLOSED, bits),
            _ => pending,
        }
    }

    /// The fields of a transaction in a response or a callback.
    pub(super) fn fields(&self, index: BookIndex, as_of_ms: u64) -> Value {
        let (terms, id) = (&self.base.book.order_of(index).terms, self.id_of(index));
        let amount = match index {
            BookIndex::Order(_) => terms.txamt,
            BookIndex::Refund(at) => self.base.book.refund(at).terms.amount,
        };
        let bits = hash64(id.as_bytes());
        let txamt = if bits & 1 == 0 { json!(amount) } else { json!(amount.to_string()) };
        let mut fields = json!({
            "respcd": self.result(index, as_of_ms, bits),
            "syssn": self.syssn_of(index),
            "out_trade_no": id,
            "pay_type": terms.pay_type,
            "txamt": txamt,
            "txcurrcd": terms.txcurrcd,
            "txdtm": time::plain(self.created_ms(index)),
        });
        if let Some(mchid) = &terms.party.mchid {
            fields["mchid"] = mchid.as_str().into();
        }
        fields
    }

    /// A query's row.
    pub(super) fn row(&self, index: BookIndex, as_of_ms: u64) -> Value {
        let (mut row, order) = (self.fields(index, as_of_ms), self.base.book.order_of(index));
        let is_odd = hash64(self.id_of(index).as_bytes()) & 2 != 0;
        let cancel = match index {
            BookIndex::Refund(at) => {
                let charge = BookIndex::Order(self.base.book.refund(at).order);
                row["origssn"] = self.syssn_of(charge).into();
                "0"
            }
            _ if order.state == State::Revoked => ["1", "2"][usize::from(is_odd)],
            _ if order.refunded == order.terms.txamt => ["1", "3"][usize::from(is_odd)],
            _ if order.refunded > 0 => "5",
            _ => "0",
        };
        (row["order_type"], row["cancel"]) = (order_type(index).into(), cancel.into());
        row
    }
}
