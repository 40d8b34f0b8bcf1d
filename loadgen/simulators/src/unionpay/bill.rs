//! The settlement file: transaction 76/01, and the layout of its lines.
//!
//! Written from what public readers expect. Tested with the service.

use super::call::{Product, Purchase};
use super::code::{BUSY, Code, NO_FILE};
use super::service::UnionPay;
use super::transaction::order_id;
use super::view::{self, CUT_OFF_MS, DAY_MS};
use crate::web::bill::zip::zip;
use crate::web::bill::{Bill, Day, Line, Moved, Wanted, fee, yuan};
use crate::web::book::{Book, Place, Returned};
use crate::web::entry::State;
use crate::web::form::Form;
use crate::web::time;
use data_encoding::BASE64;
use encoding_rs::GBK;
use flate2::{Compression, read::ZlibEncoder};
use std::io::Read;

impl UnionPay {
    /// Only the clock tells a merchant whether a missing file is still to come.
    pub(super) fn file(&self, mer_id: &str, settle_date: &str, now_ms: u64) -> Result<Form, Code> {
        let day = latest(settle_date, now_ms).ok_or(NO_FILE)?;
        let refund_ms = |it: &Returned| (it.state == State::Success).then_some(it.since_ms);
        let wanted = Wanted { account: (mer_id, None), day, refund_ms };
        let mut bill = self.frame.bill(wanted, now_ms).map_err(|_| NO_FILE)?;
        // Assumed: a reversed purchase is never settled.
        bill.lines.retain(|line| {
            let order = self.frame.book.order(line.order);
            order.state != State::Revoked || order.paid_ms == 0
        });
        let date = day.to_string().replace('-', "");
        let rows = bill.lines.iter().map(|line| row(&self.frame.book, line)).collect();
        let file = zip(&[
            (format!("INN{}88ZM_{mer_id}", &date[2..]), rows),
            (format!("RD2010{}01_{mer_id}", &date[2..]), summary(&bill)),
        ])
        .ok_or(BUSY)?;
        let (mut packed, mut told) = (Vec::new(), Form::default());
        let mut packer = ZlibEncoder::new(file.as_slice(), Compression::fast());
        packer.read_to_end(&mut packed).map_err(|_| BUSY)?;
        told.set("fileName", format!("{mer_id}_{date}.zip"));
        told.set("fileContent", BASE64.encode(&packed));
        Ok(told)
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
        let lines = bill.lines.iter().filter(|line| (line.moved == Moved::Paid) == is_paid);
        lines.fold((0, 0), |(sum, fees), line| {
            (sum + line.amount, fees + fee(line.amount) + line.surcharge)
        })
    };
    let ((paid, kept), (refunded, returned)) = (sums(true), sums(false));
    let cells = [refunded, paid, kept, returned, refunded - returned, paid - kept];
    format!(
        "中国银联全渠道商户交易汇总表\r\n\r\n交易类型  交易笔数  交易金额  费用  资金清算差额\r\n\
         {}\r\n总计{:24}{}\r\n",
        "  借  贷".repeat(3),
        bill.lines.len() + bill.miscounted,
        cells.map(|fen| format!("{:>16}", yuan(fen))).concat(),
    )
}

fn row(book: &Book<Purchase>, line: &Line) -> String {
    let order = book.order(line.order);
    let numbered = |txn_type| view::numbered(txn_type, order.taken_ms, line.serial);
    let (purchase_id, product) = (numbered("01"), order.terms.product);
    let (code, txn_type, query_id, number) = match line.moved {
        Moved::Paid if product == Product::Page => {
            ("S56", "01", purchase_id.clone(), line.number.clone())
        }
        Moved::Paid => ("S22", "01", purchase_id.clone(), line.number.clone()),
        Moved::Undone => ("S32", "31", numbered("31"), format!("UNDO{:010}", line.serial)),
        Moved::Refunded(at) => {
            let number = book.refund(at).terms.out_refund_no.clone();
            ("S30", "04", view::query_id(book, Place::Refund(at)), number)
        }
    };
    let (sub_type, [fee_sign, net_sign], original) = match line.moved {
        Moved::Paid => (product.sub_type(), ['D', 'C'], ["", ""]),
        _ => ("00", ['C', 'D'], [purchase_id.as_str(), order_id(&line.number)]),
    };
    let fee = fee(line.amount) + line.surcharge;
    let signed = |sign, fen: i64| format!("{}{fen:012}", if fen == 0 { ' ' } else { sign });
    // A line has the time of its request, which may be on an earlier day.
    let requested_ms = match line.moved {
        Moved::Paid => order.taken_ms,
        Moved::Undone => line.at_ms,
        Moved::Refunded(at) => book.refund(at).taken_ms,
    };
    laid_out(&[
        (0, code),
        (4, "00000000"),
        (16, "00000000"),
        (28, view::trace_no(&query_id)),
        (35, &time::digits(requested_ms)[4..]),
        (46, "622200******0000"),
        (66, &format!("{:012}", line.amount)),
        (79, "5812"),
        (84, "07"),
        (87, &query_id),
        // The column is narrower than the longest `orderId`.
        (112, &format!("{:.32}", order_id(&number))),
        (166, &signed(fee_sign, fee)),
        (180, &signed(net_sign, line.amount - fee)),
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
fn laid_out(cells: &[(usize, &str)]) -> String {
    let (mut row, mut length) = (String::new(), 0);
    for (offset, text) in cells {
        row.extend(std::iter::repeat_n(' ', offset.saturating_sub(length)));
        row += text;
        length = offset + GBK.encode(text).0.len();
    }
    row
}
