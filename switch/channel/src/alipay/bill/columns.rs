//! Parses one row of an Alipay bill. Unquoted separators in texts cause surplus cells, so later
//! cells are located by their types. An alignment is one assignment of cells to columns.

use crate::bill::table::{Column, Header, Row};
use crate::bill::value::{self, BillDay};
use crate::bill::{Entry, Fee, Kind, decode};

pub(super) const RECEIVED: &str = "商家实收（元）";
pub(super) const DISCOUNT: &str = "商家优惠（元）";
const GROSS: &str = "订单金额（元）";
const FEE: &str = "服务费（元）";
/// The amount columns of all known layouts.
pub(super) const AMOUNTS: [&str; 12] = [
    GROSS,
    RECEIVED,
    "支付宝红包（元）",
    "集分宝（元）",
    "支付宝优惠（元）",
    DISCOUNT,
    "券核销金额（元）",
    "商家红包消费金额（元）",
    "卡消费金额（元）",
    FEE,
    "分润（元）",
    "实收净额（元）",
];

/// The maximum number of unquoted separators in adjacent text columns.
const SURPLUS_MAX: usize = 256;
/// The maximum number of alignments tried per row, which bounds the search.
const ALIGNMENTS_MAX: usize = 16;
const AMBIGUOUS: &str = "its columns are ambiguous: put text cells in quotes";

pub(super) struct Columns {
    charge_no: Column,
    refund_no: Column,
    kind: Column,
    product: Column,
    time: Column,
    coupon: Option<Column>,
    gross: Column,
    received: Column,
    fee: Column,
    amounts: [Option<Column>; AMOUNTS.len()],
}

/// An entry, with the amounts that summaries add up.
pub(super) struct ParsedRow<'a> {
    pub(super) entry: Entry<'a>,
    /// The [`AMOUNTS`], in fractions of a fen (`value::parts`), or `None` for a missing column.
    pub(super) amounts: [Option<i64>; AMOUNTS.len()],
}

impl Columns {
    pub(super) fn of(header: &Header) -> Result<Self, String> {
        let received = header.column(RECEIVED)?;
        let mut amounts = [None; AMOUNTS.len()];
        for (column, name) in amounts.iter_mut().zip(AMOUNTS) {
            *column = header.optional(name)?;
        }
        let old_refund_no = header.optional("退款批次号")?;
        Ok(Self {
            charge_no: header.column("商户订单号")?,
            refund_no: old_refund_no.map_or_else(|| header.column("退款批次号/请求号"), Ok)?,
            kind: header.column("业务类型")?,
            product: header.column("商品名称")?,
            time: header.column("完成时间")?,
            coupon: header.optional("券名称")?,
            gross: header.column(GROSS)?,
            received,
            fee: header.column(FEE)?,
            amounts,
        })
    }

    /// Accepts a row with surplus cells only if all valid alignments agree on its IDs and amounts.
    pub(super) fn parse_row<'a>(
        &self,
        row: Row<'a>,
        day: &BillDay,
    ) -> Result<ParsedRow<'a>, String> {
        if row.surplus() == 0 {
            return self.entry(&row, day);
        }
        // An empty amount looks like an empty text, so it is allowed only if nothing else fits.
        for amount in [Row::parts, Row::parts_or_zero] {
            let rows = self.alignments(row, day, &|row, column| amount(row, column).is_ok())?;
            // The last alignment has the completion time. Others may have the creation time.
            let mut all = rows.iter().rev().filter_map(|row| self.entry(row, day).ok());
            let Some(read) = all.next() else { continue };
            let content = |it: &ParsedRow<'a>| (Entry { second: 0, ..it.entry }, it.amounts);
            let agree = all.all(|other| content(&other) == content(&read));
            return if agree { Ok(read) } else { Err(AMBIGUOUS.into()) };
        }
        self.entry(&row, day)
    }

    /// Distributes surplus cells over the product, the texts from store to payer, and the coupons.
    /// The rest belong to the remark at the end.
    fn alignments<'a>(
        &self,
        row: Row<'a>,
        day: &BillDay,
        is_amount: &dyn Fn(&Row<'a>, Column) -> bool,
    ) -> Result<Vec<Row<'a>>, String> {
        let amounts = || self.amounts.iter().flatten().copied();
        let precedes_coupon = |it: &Column| self.coupon.is_none_or(|coupon| it.is_before(coupon));
        let rows = widen(&[row], self.product, |row, _| row.second(self.time, day).is_ok())?;
        let rows = widen(&rows, self.time, |row, _| {
            amounts().filter(precedes_coupon).all(|it| is_amount(row, it))
        })?;
        let Some(coupon) = self.coupon else { return Ok(rows) };
        widen(&rows, coupon, |row, by| {
            (by == 0 || !row.cell(coupon).is_empty()) && amounts().all(|it| is_amount(row, it))
        })
    }

    fn entry<'a>(&self, row: &Row<'a>, day: &BillDay) -> Result<ParsedRow<'a>, String> {
        let (second, gross) = (row.second(self.time, day)?, row.fen(self.gross)?);
        let (kind, fen) = match &*decode(row.cell(self.kind)) {
            "交易" => (Kind::Charge, gross),
            "退款" => (Kind::Refund, -gross),
            _ => (Kind::Other, gross.abs()),
        };
        let entry = Entry {
            line: row.number,
            second,
            kind,
            step: None,
            sub_merchant: &[],
            charge_no: match kind {
                Kind::Other => row.cell(self.charge_no),
                _ => row.required(self.charge_no)?,
            },
            refund_no: row.cell(self.refund_no),
            order: row.cell(self.product),
            reference: &[],
            fen: value::check_amount(fen).map_err(|why| row.error(self.gross, why))?,
            fee: Fee::default(),
        };
        if entry.refund_no.contains(&b'.') && row.surplus() > 0 && row.parts(self.refund_no).is_ok()
        {
            return Err(
                row.error(self.refund_no, "which looks like an amount: the columns have shifted")
            );
        }
        let mut amounts = [None; AMOUNTS.len()];
        for (amount, column) in amounts.iter_mut().zip(self.amounts) {
            *amount = column.map(|column| row.parts_or_zero(column)).transpose()?;
        }
        let fee = Fee {
            parts: -row.parts(self.fee)?,
            base: row.parts_or_zero(self.received)?.abs(),
            rate: None,
        };
        Ok(ParsedRow { entry: Entry { fee, ..entry }, amounts })
    }
}

/// Returns all alignments with surplus cells after `column` that satisfy `fit`.
fn widen<'a>(
    rows: &[Row<'a>],
    column: Column,
    fit: impl Fn(&Row<'a>, usize) -> bool,
) -> Result<Vec<Row<'a>>, String> {
    let candidates = rows.iter().flat_map(|row| {
        (0..=row.surplus().min(SURPLUS_MAX)).map(|by| (row.widened(column, by), by))
    });
    let fitting = candidates.filter_map(|(row, by)| fit(&row, by).then_some(row));
    let rows: Vec<_> = fitting.take(ALIGNMENTS_MAX + 1).collect();
    if rows.len() > ALIGNMENTS_MAX { Err(AMBIGUOUS.into()) } else { Ok(rows) }
}
