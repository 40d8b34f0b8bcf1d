//! UnionPay's bill (settlement file): the download, transaction 76/01, and its fixed-width rows.
//!
//! The layout follows what public parsers of the file expect.

use super::call::{Product, Purchase};
use super::code::{BUSY, Code, NO_FILE};
use super::provider::UnionPay;
use super::transaction::order_id;
use super::view::{self, CUT_OFF_MS, DAY_MS};
use crate::web::bill::zip::zip;
use crate::web::bill::{Bill, BillQuery, BillRecord, Day, RecordKind, fee, yuan};
use crate::web::book::{Book, BookIndex, BookRefund};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::time;
use data_encoding::BASE64;
use encoding_rs::GBK;
use flate2::{Compression, read::ZlibEncoder};
use std::io::Read;

impl UnionPay {
    /// Returns a day's file. A file that is not ready gets the same error as one that will never
    /// exist.
    pub(super) fn file(&self, mer_id: &str, settle_date: &str, now_ms: u64) -> Result<Form, Code> {
        let day = latest(settle_date, now_ms).ok_or(NO_FILE)?;
        let refund_ms = |it: &BookRefund| (it.state == State::Success).then_some(it.since_ms);
        let wanted = BillQuery { account: (mer_id, None), day, refund_ms };
        let mut bill = self.base.bill(wanted, now_ms).map_err(|_| NO_FILE)?;
        // We assume that a reversed purchase never appears in a settlement file.
        bill.records.retain(|record| {
            let order = self.base.book.order(record.order);
            order.state != State::Revoked || order.paid_ms == 0
        });
        let date = day.to_string().replace('-', "");
        let rows = bill.records.iter().map(|record| row(&self.base.book, record)).collect();
        let file = zip(&[
            (format!("INN{}88ZM_{mer_id}", &date[2..]), rows),
            (format!("RD2010{}01_{mer_id}", &date[2..]), summary(&bill)),
        ])
        .ok_or(BUSY)?;
        let (mut packed, mut fields) = (Vec::new(), Form::default());
        let mut packer = ZlibEncoder::new(file.as_slice(), Compression::fast());
        packer.read_to_end(&mut packed).map_err(|_| BUSY)?;
        fields.set("fileName", format!("{mer_id}_{date}.zip"));
        fields.set("fileContent", BASE64.encode(&packed));
        Ok(fields)
    }
}

/// The last settlement day with this `MMDD` that has begun.
fn latest(settle_date: &str, now_ms: u64) -> Option<Day> {
    let mut days = (0..366).filter_map(|back| (now_ms + CUT_OFF_MS).checked_sub(back * DAY_MS));
    let at_ms = days.find(|at_ms| time::digits(*at_ms)[4..8] == *settle_date)?;
    Some(Day { begins_ms: Day::parse(&time::text(at_ms)[..10])?.begins_ms - CUT_OFF_MS })
}

/// The printed table with the day's totals, each as debit and credit.
fn summary(bill: &Bill) -> String {
    let sums = |is_paid: bool| {
        let records =
            bill.records.iter().filter(|record| (record.kind == RecordKind::Paid) == is_paid);
        records.fold((0, 0), |(sum, fees), record| {
            (sum + record.amount, fees + fee(record.amount) + record.surcharge)
        })
    };
    let ((paid, kept), (refunded, returned)) = (sums(true), sums(false));
    let cells = [refunded, paid, kept, returned, refunded - returned, paid - kept];
    format!(
        "中国银联全渠道商户交易汇总表\r\n\r\n交易类型  交易笔数  交易金额  费用  资金清算差额\r\n\
         {}\r\n总计{:24}{}\r\n",
        "  借  贷".repeat(3),
        bill.records.len() + bill.miscounted,
        cells.map(|fen| format!("{:>16}", yuan(fen))).concat(),
    )
}

fn row(book: &Book<Purchase>, record: &BillRecord) -> String {
    let order = book.order(record.order);
    let id_for = |txn_type| view::format_id(txn_type, order.created_ms, record.serial);
    let (purchase_id, product) = (id_for("01"), order.terms.product);
    let (code, txn_type, query_id, id) = match record.kind {
        RecordKind::Paid if product == Product::Page => {
            ("S56", "01", purchase_id.clone(), record.id.clone())
        }
        RecordKind::Paid => ("S22", "01", purchase_id.clone(), record.id.clone()),
        RecordKind::Reversed => ("S32", "31", id_for("31"), format!("UNDO{:010}", record.serial)),
        RecordKind::Refunded(at) => {
            let id = book.refund(at).terms.out_refund_no.clone();
            ("S30", "04", view::query_id(book, BookIndex::Refund(at)), id)
        }
    };
    let (sub_type, [fee_sign, net_sign], original) = match record.kind {
        RecordKind::Paid => (product.sub_type(), ['D', 'C'], ["", ""]),
        _ => ("00", ['C', 'D'], [purchase_id.as_str(), order_id(&record.id)]),
    };
    let fee = fee(record.amount) + record.surcharge;
    let signed = |sign, fen: i64| format!("{}{fen:012}", if fen == 0 { ' ' } else { sign });
    // A record has the time of its request, which may be on an earlier day.
    let requested_ms = match record.kind {
        RecordKind::Paid => order.created_ms,
        RecordKind::Reversed => record.at_ms,
        RecordKind::Refunded(at) => book.refund(at).created_ms,
    };
    fixed_width(&[
        (0, code),
        (4, "00000000"),
        (16, "00000000"),
        (28, view::trace_no(&query_id)),
        (35, &time::digits(requested_ms)[4..]),
        (46, "622200******0000"),
        (66, &format!("{:012}", record.amount)),
        (79, "5812"),
        (84, "07"),
        (87, &query_id),
        // The column is narrower than the longest `orderId`.
        (112, &format!("{:.32}", order_id(&id))),
        (166, &signed(fee_sign, fee)),
        (180, &signed(net_sign, record.amount - fee)),
        (215, txn_type),
        (218, sub_type),
        (221, product.biz_type()),
        (271, original[0]),
        (293, &order.terms.name.mer_id),
        (327, "一号店"),
        (476, &format!("{:.32}", original[1])),
        (607, "\r\n"),
    ])
}

/// Puts each text at its offset, which counts bytes of GBK.
fn fixed_width(cells: &[(usize, &str)]) -> String {
    let (mut row, mut length) = (String::new(), 0);
    for (offset, text) in cells {
        row.extend(std::iter::repeat_n(' ', offset.saturating_sub(length)));
        row += text;
        length = offset + GBK.encode(text).0.len();
    }
    row
}
