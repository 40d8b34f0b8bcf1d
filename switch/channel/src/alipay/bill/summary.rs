//! Checks an Alipay bill's rows against their footer, and against the summary file's total row.

use super::columns::{AMOUNTS, DISCOUNT, ParsedRow, RECEIVED};
use super::{between, comment};
use crate::bill::table::{Header, Row};
use crate::bill::unpack::Lines;
use crate::bill::value::{self, rounded_fen, yuan};
use crate::bill::{InvalidBill, Kind, decode, printable};

/// The footer's labels of count, receipts and discounts: for payments, and for refunds.
const LABELS: [[&str; 3]; 2] = [
    ["交易合计：", "商家实收共", "商家优惠共"],
    ["退款合计：", "商家实收退款共", "商家优惠退款共"],
];
/// The summary file's columns for the counts of payments and refunds.
const COUNTS: [&str; 2] = ["交易订单总笔数", "退款订单总笔数"];

/// The totals of the rows. Each triple is for payments, refunds and other business.
#[derive(Default)]
pub(super) struct Sums {
    counts: [i64; 3],
    /// The [`AMOUNTS`], in fractions of a fen (`value::parts`), or `None` if no row had the column.
    amounts: [Option<[i128; 3]>; AMOUNTS.len()],
}

impl Sums {
    pub(super) fn add(&mut self, read: &ParsedRow<'_>) {
        let kind = match read.entry.kind {
            Kind::Charge => 0,
            Kind::Other => 2,
            _ => 1,
        };
        self.counts[kind] += 1;
        for (sum, parts) in self.amounts.iter_mut().zip(read.amounts) {
            if let Some(parts) = parts {
                sum.get_or_insert_default()[kind] += i128::from(parts);
            }
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.counts = std::array::from_fn(|kind| self.counts[kind] + other.counts[kind]);
        for (sum, more) in self.amounts.iter_mut().zip(other.amounts) {
            let old = sum.unwrap_or_default();
            *sum = more.map(|more| std::array::from_fn(|kind| old[kind] + more[kind])).or(*sum);
        }
    }

    /// Returns a column's totals in fen, or `None` if the rows lack it.
    fn fen(&self, name: &str) -> Option<[i128; 3]> {
        let parts = self.amounts[AMOUNTS.iter().position(|it| *it == name)?];
        Some(parts.or((self.counts == [0; 3]).then_some([0; 3]))?.map(rounded_fen))
    }

    /// Checks the footer, which begins at the current line.
    pub(super) fn check_footer(&self, lines: &mut Lines<'_>) -> Result<(), InvalidBill> {
        let mut seen = [false; 2];
        loop {
            let text = comment(lines.line()).filter(|text| !text.starts_with("支付宝"));
            let text = text.ok_or_else(|| lines.reject("unexpected content after the summary"))?;
            if let Some(kind) = LABELS.iter().position(|[label, ..]| text.starts_with(label)) {
                self.check_footer_line(&text, kind).map_err(|found| {
                    let footer = printable(text.as_bytes());
                    lines.reject(format_args!(
                        "the summary says \"{footer}\", but the lines above add up to {found}"
                    ))
                })?;
                seen[kind] = true;
            }
            if !lines.advance()? {
                return match seen {
                    [true, true] => Ok(()),
                    _ => Err(lines.reject("the file is truncated inside its summary")),
                };
            }
        }
    }

    /// Checks one line of the footer. The error has the actual totals of the rows.
    fn check_footer_line(&self, text: &str, kind: usize) -> Result<(), String> {
        let [count_label, received_label, discount_label] = LABELS[kind];
        let stated = |label| {
            let parts = value::parts(between(text, label, '元')?.as_bytes(), false)?;
            value::whole_fen(parts).map(i128::from)
        };
        let (count, received) = (self.counts[kind], self.fen(RECEIVED).unwrap_or_default()[kind]);
        let counted = between(text, count_label, '笔').and_then(|it| it.parse().ok());
        if (counted, stated(received_label)) != (Some(count), Some(received)) {
            return Err(format!("{count} and {}", yuan(received)));
        }
        // The sign of a refunded discount is not documented.
        match self.fen(DISCOUNT).filter(|_| text.contains(discount_label)) {
            Some(fen) if stated(discount_label).map(i128::abs) != Some(fen[kind].abs()) => {
                Err(format!("discounts of {}", yuan(fen[kind])))
            }
            _ => Ok(()),
        }
    }

    /// Checks the summary file, which has a row for each store and a total row, or no table.
    pub(super) fn check_summary_file(&self, lines: &mut Lines<'_>) -> Result<(), InvalidBill> {
        let (mut header, mut cells, mut result) = (None, Vec::new(), Ok(()));
        while lines.advance()? {
            let text = decode(lines.line());
            match &header {
                None if text.contains("商家实收") => header = Some(Header::new(lines.line())),
                // A store may also be named 合计 ("total"), so only the last such row counts.
                Some(header) if text.trim_start_matches('"').starts_with("合计") => {
                    let row = header.split(lines, &mut cells)?;
                    result = self
                        .check_total(header, &row)
                        .map_err(|it| InvalidBill::at(row.number, it));
                }
                _ => {}
            }
        }
        result
    }

    fn check_total(&self, header: &Header, row: &Row<'_>) -> Result<(), String> {
        let differs =
            |column, found| row.error(column, format_args!("but the details add up to {found}"));
        for (name, count) in COUNTS.into_iter().zip(self.counts) {
            if let Some(column) = header.optional(name)?
                && value::number(row.cell(column)) != Some(count)
            {
                return Err(differs(column, count.to_string()));
            }
        }
        for name in AMOUNTS {
            let Some((column, [paid, refunded, other])) =
                header.optional(name)?.zip(self.fen(name))
            else {
                continue;
            };
            // Alipay documents neither the signs, nor which kinds of rows a total includes.
            let readings = [paid, paid + refunded, paid + refunded + other].map(i128::abs);
            if !readings.contains(&rounded_fen(row.parts_or_zero(column)?.into()).abs()) {
                return Err(differs(column, yuan(paid + refunded)));
            }
        }
        Ok(())
    }
}
