//! Reads UnionPay's file `INNyyMMddnnZM_MERCHANT`: fields of fixed widths in bytes, without a
//! header. Later versions divide the end of a line differently, so that is ignored.
//!
//! Lines hold card numbers, so no error quotes a field before its position has been checked.

mod summary;

use crate::bill::unpack::{Lines, each_text, list_names};
use crate::bill::value::{self, BillDay, PARTS};
use crate::bill::{
    Entry, Expected, Fee, InvalidBill, Kind, Layout, Source, Tally, decode, printable,
};
use books::Day;
use std::ops::Range;
use summary::Sums;

/// UnionPay's bills.
pub static LAYOUT: Layout = Layout {
    kind: "unionpay",
    title: super::NAME[0],
    early_ms: EARLY_S as u64 * 1_000,
    recognises: |line| has_fields(line.as_bytes()) || FileName::parse(line).is_some(),
    read,
};

/// UnionPay's billing day begins at 23:00.
const EARLY_S: i64 = 3_600;
const DAY_S: i64 = 86_400;
/// A line has the time at which its request was sent, which may be this far outside the day.
const SLACK_S: i64 = 300;

/// The byte range of the time, `MMDDhhmmss`.
const TIME: Range<usize> = 35..45;
const AMOUNT: Range<usize> = 66..78;
const QUERY_ID: Range<usize> = 87..108;
const ORDER_ID: Range<usize> = 112..144;
/// The fee in fen, after `D` if the merchant pays it or `C` if it is returned.
const FEE: Range<usize> = 166..179;
/// The amount that the merchant is credited or debited.
const SETTLEMENT: Range<usize> = 180..193;
const TYPE: Range<usize> = 215..217;
const MERCHANT: Range<usize> = 293..308;
/// The `orderId` of a refund's purchase. Shorter layouts lack it.
const ORIGINAL_ORDER_ID: Range<usize> = 476..508;

/// The prefix of the summary's file name, `RD2010yyMMddnn_MERCHANT`.
const SUMMARY: &str = "RD2010";

/// The name of a file in the zip file.
struct FileName<'a> {
    /// `yyMMdd`.
    day: &'a str,
    /// `ZM` for payments, `ZME` for disputes and corrections.
    kind: &'a str,
    merchant: &'a str,
}

impl<'a> FileName<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let (head, rest) = name.strip_prefix("INN")?.split_once('_')?;
        Some(Self { day: head.get(..6)?, kind: head.get(8..)?, merchant: rest.split('.').next()? })
    }
}

fn read(
    file: &mut dyn Source,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), InvalidBill> {
    let mut unread = Vec::new();
    let mut choose = |names: &[String]| {
        let is_disputes = |name: &&String| FileName::parse(name).is_some_and(|it| it.kind == "ZME");
        unread.extend(names.iter().filter(is_disputes).cloned());
        let mut chosen = payment_files(names, bill)?;
        // The summary may include disputes, whose layout is unknown.
        chosen.extend(
            summary_file(names, bill).filter(|at| unread.is_empty() && !chosen.contains(at)),
        );
        Ok(chosen)
    };
    let mut sums = Sums::default();
    each_text(&LAYOUT, file, &mut choose, &mut |lines| match lines.name.starts_with(SUMMARY) {
        true if sums.count > 0 => sums.check(lines).map(|it| tally.totals.remarks.extend(it)),
        _ => read_text(lines, bill, tally, &mut sums),
    })?;
    let remark = |name| format!("{name} contains disputes and corrections. It was not reconciled.");
    tally.totals.remarks.extend(unread.iter().map(remark));
    Ok(())
}

/// Formats the bill's day as `yyMMdd`.
fn short_date(bill: &Expected<'_>) -> String {
    let [year, month, day] = BillDay::new(bill.day).date;
    format!("{:02}{month:02}{day:02}", year % 100)
}

/// Returns the merchant ID to expect in file names. The test system puts a different one there, and
/// each line's merchant is checked anyway.
fn named_merchant<'a>(names: &'a [String], bill: &Expected<'a>) -> &'a str {
    let mut all = names.iter().filter_map(|name| FileName::parse(name)).map(|name| name.merchant);
    all.next().filter(|first| all.all(|it| it == *first)).unwrap_or(bill.account)
}

fn summary_file(names: &[String], bill: &Expected<'_>) -> Option<usize> {
    let name = format!("{SUMMARY}{}01_{}", short_date(bill), named_merchant(names, bill));
    names.iter().position(|it| it.split('.').next() == Some(&name))
}

fn payment_files(names: &[String], bill: &Expected<'_>) -> Result<Vec<usize>, String> {
    let (day, merchant) = (short_date(bill), named_merchant(names, bill));
    let is_wanted = |it: FileName<'_>| (it.day, it.kind, it.merchant) == (&day, "ZM", merchant);
    let found = (0..names.len()).filter(|at| FileName::parse(&names[*at]).is_some_and(is_wanted));
    match (found.collect::<Vec<_>>(), names) {
        // The file was repacked under another name, so its content must identify it.
        (_, [only]) if FileName::parse(only).is_none() => Ok(vec![0]),
        (found, _) if found.is_empty() => Err(format!(
            "expected a file INN{day}??ZM_{} for this day and account, but found {}",
            bill.account,
            list_names(names)
        )),
        (found, _) => Ok(found),
    }
}

fn read_text(
    lines: &mut Lines<'_>,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
    sums: &mut Sums,
) -> Result<(), InvalidBill> {
    let (dates, before) = (Dates::around(bill.day), tally.totals.lines);
    // A line has the time of its order, which may be on an earlier day, so only the file's name
    // proves the bill's day. If the file was renamed, lines from earlier days are accepted only if
    // another line is from the expected day, and lines from later days never are.
    let has_original_name = FileName::parse(lines.name).is_some();
    let (mut has_day, mut older) = (has_original_name, None);
    while lines.advance()? {
        let (line, reject) = (lines.line(), |cause: String| lines.reject(cause));
        let parsed = parse_line(line, lines.number(), bill, &dates).map_err(reject)?;
        let outside = || {
            let (time, day) = (printable(&line[TIME]), bill.day);
            reject(format!("its time {time} (MMDDhhmmss) is not in the bill of {day}"))
        };
        match parsed.since_s {
            since if since < -SLACK_S => older = older.or_else(|| Some(outside())),
            since if since >= DAY_S + SLACK_S && !has_original_name => return Err(outside()),
            since => has_day |= since >= SLACK_S,
        }
        sums.add(&parsed);
        tally.add(&parsed.entry).map_err(reject)?;
    }
    match older {
        Some(rejection) if !has_day => Err(rejection),
        _ if tally.totals.lines == before => Err(InvalidBill::of_file("the file is empty")),
        _ => Ok(()),
    }
}

/// Whether the fields are at their expected positions, each between blanks.
fn has_fields(line: &[u8]) -> bool {
    let is_apart = |field: &Range<usize>| {
        line[field.start - 1] == b' ' && line.get(field.end).is_none_or(|byte| *byte == b' ')
    };
    let is_number = |field: Range<usize>| line[field].iter().all(u8::is_ascii_digit);
    line.len() >= MERCHANT.end
        && [TIME, AMOUNT, ORDER_ID, FEE, TYPE, MERCHANT].iter().all(is_apart)
        && [TIME, AMOUNT, TYPE].into_iter().all(is_number)
}

/// A parsed line. Amounts are in fen.
struct ParsedLine<'a> {
    entry: Entry<'a>,
    /// Seconds since the bill's day began; negative for an older order.
    since_s: i64,
    settlement: i64,
}

fn parse_line<'a>(
    line: &'a [u8],
    number: u32,
    bill: &Expected<'_>,
    dates: &Dates,
) -> Result<ParsedLine<'a>, String> {
    if !has_fields(line) {
        LAYOUT.check_provider(&decode(line))?;
        return Err(match line.len() {
            short @ ..308 => {
                format!(
                    "it has {short} of at least 308 bytes: the file is truncated, or is not a bill"
                )
            }
            _ => "its fixed-width fields are misaligned: use UnionPay's original file".into(),
        });
    }
    let field = |range: Range<usize>| line[range].trim_ascii();
    if field(MERCHANT) != bill.account.as_bytes() {
        return Err(format!(
            "its merchant is {}, not {}",
            printable(field(MERCHANT)),
            bill.account
        ));
    }
    let since_s = dates.since_s(field(TIME));
    let since_s =
        since_s.ok_or_else(|| format!("its time {} is not MMDDhhmmss", printable(field(TIME))))?;
    let second = since_s.clamp(0, DAY_S - 1) as u32;
    let fen = value::check_amount(value::number(field(AMOUNT)).unwrap_or(-1));
    let fen = fen.map_err(|why| format!("its amount is {why}"))?;
    let fee = -credit(field(FEE)).ok_or("its fee is not C or D followed by a number")?;
    let settlement =
        credit(field(SETTLEMENT)).ok_or("its settled amount is not C or D followed by a number")?;
    let original = line.get(ORIGINAL_ORDER_ID).unwrap_or_default().trim_ascii();
    let (kind, charge_no, refund_no) = match field(TYPE) {
        b"01" => (Kind::Charge, field(ORDER_ID), &[][..]),
        // A void (31) is an order of its own, like a refund.
        b"04" | b"31" => (Kind::Refund, original, field(ORDER_ID)),
        // A reversal has its purchase's ID, and undoes it only if the merchant is debited.
        b"99" if settlement < 0 => (Kind::Reversal, field(ORDER_ID), &[][..]),
        _ => (Kind::Other, field(ORDER_ID), &[][..]),
    };
    let fee = Fee { parts: fee * PARTS, base: fen * PARTS, rate: None };
    let entry = Entry {
        line: number,
        second,
        kind,
        step: None,
        sub_merchant: &[],
        charge_no,
        refund_no,
        order: &[],
        reference: field(QUERY_ID),
        fen,
        fee,
    };
    Ok(ParsedLine { entry, since_s, settlement })
}

/// Parses a signed amount, which is positive for a credit. A zero has no sign.
fn credit(field: &[u8]) -> Option<i64> {
    match field {
        [b'C', digits @ ..] => value::number(digits),
        [b'D', digits @ ..] => value::number(digits).map(|fen| -fen),
        digits => value::number(digits).filter(|fen| *fen == 0),
    }
}

/// Month and day of the dates around a bill's, nearest first, with their distance in days. Lines
/// have no year.
struct Dates(Vec<([i64; 2], i32)>);

impl Dates {
    fn around(day: Day) -> Self {
        let dated = |distance| {
            let [_, month, day] = BillDay::new(day.plus(distance)).date;
            ([month, day], distance)
        };
        Self((0..183).flat_map(|days| [-days, days + 1]).map(dated).collect())
    }

    fn since_s(&self, time: &[u8]) -> Option<i64> {
        let part = |at: usize| value::number(&time[at..at + 2]);
        let (date, hour, minute, second) = ([part(0)?, part(2)?], part(4)?, part(6)?, part(8)?);
        let (_, distance) = self.0.iter().find(|(known, _)| *known == date)?;
        (hour < 24 && minute < 60 && second < 60)
            .then(|| i64::from(*distance) * DAY_S + EARLY_S + hour * 3_600 + minute * 60 + second)
    }
}
