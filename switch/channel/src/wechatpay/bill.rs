//! Reads WeChat Pay's trade bill of the type `ALL`: a header, lines, and a summary under a header
//! of its own. Some merchants still get a legacy layout with other column names.

use crate::bill::table::{Column, Header, PREFACE_MAX, Row};
use crate::bill::unpack::{Lines, each_text, only_file};
use crate::bill::value::{self, BillDay, Rate, yuan};
use crate::bill::{
    CURRENCY, Entry, Expected, Fee, InvalidBill, Kind, Layout, Source, Tally, decode,
};

/// The layout of WeChat Pay's bills.
pub static LAYOUT: Layout = Layout {
    kind: "wechatpay",
    title: super::NAME[0],
    early_ms: 0,
    recognises: |line| line.contains("微信订单号") || line.contains("微信支付业务单号"),
    read,
};

const COUNT: &str = "总交易单数";
/// Each column that a summary may add up, and the names of its sum.
const SUMMED: [(&str, &[&str]); 9] = [
    ("订单金额", &["订单总金额"]),
    ("申请退款金额", &["申请退款总金额"]),
    ("总金额", &["总交易额"]),
    ("应结订单金额", &["应结订单总金额"]),
    ("退款金额", &["退款总金额", "总退款金额"]),
    ("充值券退款金额", &["充值券退款总金额"]),
    ("企业红包退款金额", &["总企业红包退款金额"]),
    ("代金券或立减优惠退款金额", &["总代金券或立减优惠退款金额"]),
    ("手续费", &["手续费总金额"]),
];

/// The running sum of a column.
struct Sum {
    column: Column,
    names: &'static [&'static str],
    parts: i128,
}

impl Sum {
    fn all_of(header: &Header) -> Result<Vec<Self>, String> {
        let present = SUMMED.into_iter().filter(|(name, _)| header.has(name));
        present
            .map(|(name, names)| Ok(Self { column: header.column(name)?, names, parts: 0 }))
            .collect()
    }
}

fn read(
    file: &mut dyn Source,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), InvalidBill> {
    each_text(&LAYOUT, file, &mut only_file, &mut |lines| read_text(lines, bill, tally))
}

fn read_text(
    lines: &mut Lines<'_>,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), InvalidBill> {
    let header = find_header(lines)?;
    let columns = Columns::from_header(&header).map_err(|cause| lines.reject(cause))?;
    let mut sums = Sum::all_of(&header).map_err(|cause| lines.reject(cause))?;
    let (day, mut cells) = (BillDay::new(bill.day), Vec::new());
    loop {
        if !lines.advance()? {
            return Err(lines.reject("the file is truncated: its summary is missing"));
        }
        // The summary's header has no digits, unlike an entry whose product name contains `COUNT`.
        if !lines.line().iter().any(u8::is_ascii_digit) && decode(lines.line()).contains(COUNT) {
            break;
        }
        let row = header.split(lines, &mut cells)?;
        let added = columns.entry(&row, bill, &day).and_then(|entry| {
            for sum in &mut sums {
                sum.parts += i128::from(row.parts_or_zero(sum.column)?);
            }
            tally.add(&entry)
        });
        added.map_err(|cause| InvalidBill::at(row.number, cause))?;
    }
    check_summary(lines, columns.is_legacy, tally.totals.lines, &sums)?;
    if tally.totals.lines == 0 && !bill.is_delivered {
        return Err(InvalidBill::of_file(
            "the bill has no records, so its account and day cannot be verified",
        ));
    }
    match lines.advance()? {
        true => Err(lines.reject("unexpected content after the summary")),
        false => Ok(()),
    }
}

fn find_header(lines: &mut Lines<'_>) -> Result<Header, InvalidBill> {
    while lines.number() < PREFACE_MAX && lines.advance()? {
        let text = decode(lines.line());
        if (LAYOUT.recognises)(&text) {
            return Ok(Header::new(lines.line()));
        }
        LAYOUT.check_provider(&text).map_err(|cause| lines.reject(cause))?;
    }
    Err(InvalidBill::at(
        1,
        "no WeChat Pay header found, in UTF-8 or GBK: expected the column 微信订单号",
    ))
}

struct Columns {
    is_legacy: bool,
    time: Column,
    account: Column,
    sub_merchant: Column,
    charge_no: Column,
    refund_no: Column,
    attach: Option<Column>,
    state: Column,
    refund_state: Column,
    currency: Column,
    /// The gross amount, which coupons do not reduce. The same holds for `refunded`.
    paid: Column,
    refunded: Column,
    fee: Column,
    /// The amount without coupons, on which the fee is charged. The legacy layout lacks it.
    settlement: Option<Column>,
    /// A refund without its share of the merchant's coupons.
    refund_settlement: Option<Column>,
    rate: Option<Column>,
}

impl Columns {
    fn from_header(header: &Header) -> Result<Self, String> {
        let other = match () {
            () if header.has("记账时间") => Some("a fund flow bill"),
            () if header.has("退款申请时间") => Some("a bill of refunds only"),
            () if !header.has("微信退款单号") => Some("a bill of payments only"),
            () => None,
        };
        if let Some(other) = other {
            return Err(format!("this is {other}: use the trade bill of type ALL"));
        }
        let is_legacy = header.has("总金额");
        let sub_merchant =
            if header.has("子商户号") { "子商户号" } else { "特约商户号" };
        Ok(Self {
            is_legacy,
            time: header.column("交易时间")?,
            account: header.column("商户号")?,
            sub_merchant: header.column(sub_merchant)?,
            charge_no: header.column("商户订单号")?,
            refund_no: header.column("商户退款单号")?,
            attach: header.optional("商户数据包")?,
            state: header.column("交易状态")?,
            refund_state: header.column("退款状态")?,
            currency: header.column("货币种类")?,
            paid: header.column(if is_legacy { "总金额" } else { "订单金额" })?,
            refunded: header.column(if is_legacy {
                "退款金额"
            } else {
                "申请退款金额"
            })?,
            fee: header.column("手续费")?,
            settlement: header.optional("应结订单金额")?,
            refund_settlement: header.optional("退款金额")?,
            rate: header.optional("费率")?,
        })
    }

    fn entry<'a>(
        &self,
        row: &Row<'a>,
        bill: &Expected<'_>,
        day: &BillDay,
    ) -> Result<Entry<'a>, String> {
        row.check_width()?;
        if row.cell(self.account) != bill.account.as_bytes() {
            return Err(row.error(self.account, format_args!("not the account {}", bill.account)));
        }
        let optional = |column| Some(row.cell(column)).filter(|it| *it != b"0").unwrap_or_default();
        let sub_merchant = optional(self.sub_merchant);
        if !sub_merchant.iter().all(u8::is_ascii_digit) {
            return Err(row.error(self.sub_merchant, "not a merchant ID"));
        }
        if row.cell(self.currency) != CURRENCY.as_bytes() {
            return Err(row.error(self.currency, format_args!("not {CURRENCY}")));
        }
        let fen_in =
            |column| value::check_amount(row.fen(column)?).map_err(|why| row.error(column, why));
        let (kind, paid, refunded) = (self.kind(row)?, fen_in(self.paid)?, fen_in(self.refunded)?);
        let base = match kind {
            Kind::Charge => self.settlement.unwrap_or(self.paid),
            _ => self.refund_settlement.unwrap_or(self.refunded),
        };
        Ok(Entry {
            line: row.number,
            second: row.second(self.time, day)?,
            kind,
            step: None,
            sub_merchant,
            charge_no: row.required(self.charge_no)?,
            refund_no: optional(self.refund_no),
            order: self.attach.map(|it| row.cell(it)).unwrap_or_default(),
            reference: &[],
            fen: if kind == Kind::Charge { paid } else { refunded },
            fee: Fee {
                parts: row.parts(self.fee)?,
                base: row.parts_or_zero(base)?,
                rate: self.rate.and_then(|it| Rate::parse(row.cell(it).strip_suffix(b"%")?)),
            },
        })
    }

    fn kind(&self, row: &Row<'_>) -> Result<Kind, String> {
        Ok(match (row.cell(self.state), row.cell(self.refund_state)) {
            (b"SUCCESS", _) => Kind::Charge,
            (b"REVOKED", _) => Kind::Reversal,
            (b"REFUND", b"SUCCESS") => Kind::Refund,
            (b"REFUND", b"FAIL" | b"CLOSED" | b"REFUNDCLOSE") => Kind::RefundFailed,
            (b"REFUND", _) => Kind::RefundAccepted,
            _ => return Err(row.error(self.state, "not SUCCESS, REFUND or REVOKED")),
        })
    }
}

/// Checks the summary, whose header is the current line, against the totals of the entries.
fn check_summary(
    lines: &mut Lines<'_>,
    is_legacy: bool,
    count: u64,
    sums: &[Sum],
) -> Result<(), InvalidBill> {
    let (header, mut cells) = (Header::new(lines.line()), Vec::new());
    if !lines.advance()? {
        return Err(lines.reject("the file is truncated inside its summary"));
    }
    let row = header.split(lines, &mut cells)?;
    let check = |name: &'static str, fen: i128, found: String| {
        let column = header.column(name)?;
        // Fees have five decimals, and their sum may have two.
        match value::rounded_fen(row.parts(column)?.into()) == fen {
            true => Ok(()),
            false => Err(row.error(column, format_args!("but the lines above add up to {found}"))),
        }
    };
    let required = if is_legacy {
        ["总交易额", "总退款金额"]
    } else {
        ["订单总金额", "申请退款总金额"]
    };
    let check_sum = |sum: &Sum| {
        let fen = value::rounded_fen(sum.parts);
        let mut stated = sum.names.iter().filter(|it| header.has(it) || required.contains(it));
        stated.try_for_each(|name| check(name, fen, yuan(fen)))
    };
    // The count is written like an amount: `45.0`.
    check(COUNT, i128::from(count) * 100, count.to_string())
        .and_then(|()| sums.iter().try_for_each(check_sum))
        .map_err(|cause| InvalidBill::at(row.number, cause))
}
