//! Parses Alipay's bill of the type `trade`: a zip file with tables of transactions ("details").
//! Lines that begin with `#` name the account and day above each table, and summarise it below.

mod columns;
mod summary;

use crate::bill::table::{Header, PREFACE_MAX};
use crate::bill::unpack::{Lines, each_text, list_names};
use crate::bill::value::BillDay;
use crate::bill::{Expected, InvalidBill, Layout, Source, Tally, decode, printable};
use columns::Columns;
use summary::Sums;

/// The layout of Alipay's bills.
pub static LAYOUT: Layout = Layout {
    kind: "alipay",
    title: super::NAME[0],
    early_ms: 0,
    recognises: |line| ["#支付宝", "支付宝交易号", "_业务明细"].iter().any(|it| line.contains(it)),
    read,
};

/// The suffix that turns a seller ID into the number of the seller's yuan account.
const YUAN_ACCOUNT: &str = "0156";

/// Extracts the seller ID from a text that is either that ID or the seller's account number.
pub fn seller_id(text: &str) -> Option<&str> {
    let id = text.strip_suffix(YUAN_ACCOUNT).filter(|id| id.len() == 16).unwrap_or(text);
    let is_id =
        id.len() == 16 && id.starts_with("2088") && id.bytes().all(|it| it.is_ascii_digit());
    is_id.then_some(id)
}

fn read(
    file: &mut dyn Source,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), InvalidBill> {
    let mut all: Option<Sums> = None;
    each_text(&LAYOUT, file, &mut parts, &mut |lines| match &mut all {
        Some(all) if is_summary(lines.name) => all.check_summary_file(lines),
        all => read_text(lines, bill, tally).map(|sums| all.get_or_insert_default().merge(&sums)),
    })
}

fn is_summary(name: &str) -> bool {
    name.contains("业务") && name.contains("汇总") || name.contains("_SUMMARY")
}

fn is_details(name: &str) -> bool {
    (name.contains("业务明细") || name.contains("_DETAILS")) && !is_summary(name)
}

/// Returns the indexes of the files with details, and then of the summary files.
fn parts(names: &[String]) -> Result<Vec<usize>, String> {
    let indexes = |is: fn(&str) -> bool| (0..names.len()).filter(move |at| is(&names[*at]));
    match indexes(is_details).collect::<Vec<_>>() {
        // A single file may have been repacked under another name, so its content decides.
        _ if names.len() == 1 => Ok(vec![0]),
        found if found.is_empty() => Err(format!(
            "expected a bill of type trade, with a file *_业务明细.csv, but found {}",
            list_names(names)
        )),
        found => Ok(found.into_iter().chain(indexes(is_summary)).collect()),
    }
}

fn read_text(
    lines: &mut Lines<'_>,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<Sums, InvalidBill> {
    let header = read_preface(lines, bill, tally)?;
    let columns = Columns::of(&header).map_err(|cause| lines.reject(cause))?;
    let (day, mut cells) = (BillDay::new(bill.day), Vec::new());
    let mut sums = Sums::default();
    while lines.advance()? {
        if comment(lines.line()).is_some() {
            return sums.check_footer(lines).map(|()| sums);
        }
        let row = header.split(lines, &mut cells)?;
        let added = columns.parse_row(row, &day).and_then(|read| {
            sums.add(&read);
            tally.add(&read.entry)
        });
        added.map_err(|cause| InvalidBill::at(row.number, cause))?;
    }
    Err(lines.reject("the file is truncated: its summary is missing"))
}

/// Returns the text after a line's leading `#`.
fn comment(line: &[u8]) -> Option<String> {
    let line = line.trim_ascii_start();
    Some(decode(line.strip_prefix(b"\"").unwrap_or(line).strip_prefix(b"#")?).into_owned())
}

/// Returns the text between a label and the next `end`.
fn between<'a>(text: &'a str, label: &str, end: char) -> Option<&'a str> {
    Some(text.split_once(label)?.1.split_once(end)?.0.trim())
}

/// Checks the bill's type, account and day, and returns the table header that follows them.
fn read_preface(
    lines: &mut Lines<'_>,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<Header, InvalidBill> {
    let (mut has_account, mut has_day) = (false, false);
    while lines.number() < PREFACE_MAX && lines.advance()? {
        let text = decode(lines.line());
        let reject = |cause: String| lines.reject(cause);
        LAYOUT.check_provider(&text).and_then(|()| check_kind(&text)).map_err(reject)?;
        if let Some(account) = between(&text, "#账号：[", ']') {
            check_account(account, bill, tally).map_err(reject)?;
            has_account = true;
        } else if let Some(from) = between(&text, "#起始日期：[", ']') {
            let to = between(&text, "终止日期：[", ']').unwrap_or_default();
            check_day(from, to, bill).map_err(reject)?;
            has_day = true;
        } else if text.contains("支付宝交易号") {
            return match has_account && has_day {
                true => Ok(Header::new(lines.line())),
                false => {
                    Err(lines.reject("the lines #账号 and #起始日期 are missing above the header"))
                }
            };
        }
    }
    Err(InvalidBill::at(
        1,
        "no Alipay header found, in UTF-8 or GBK: expected the column 支付宝交易号",
    ))
}

fn check_kind(line: &str) -> Result<(), String> {
    match () {
        () if line.contains("#支付宝业务汇总") => {
            Err("this file has only totals: use the zip file, or its *_业务明细.csv".to_owned())
        }
        () if line.contains("#支付宝账务") => {
            Err("this is a fund flow bill: use the bill of type trade".to_owned())
        }
        () => Ok(()),
    }
}

/// Checks the bill's seller. A bill names no application, so an `app_id` cannot be checked.
fn check_account(named: &str, bill: &Expected<'_>, tally: &mut Tally<'_>) -> Result<(), String> {
    let (is_same, named) =
        (seller_id(named) == seller_id(bill.account), printable(named.as_bytes()));
    match seller_id(bill.account) {
        Some(_) if is_same => {}
        Some(_) => return Err(format!("this is the bill of {named}, not of {}", bill.account)),
        None if bill.is_delivered || !tally.totals.remarks.is_empty() => {}
        None => tally.totals.remarks.push(format!(
            "This is the bill of {named}. To verify that it belongs to this account, set \
             seller_id in the keys file."
        )),
    }
    Ok(())
}

fn check_day(from: &str, to: &str, bill: &Expected<'_>) -> Result<(), String> {
    let is = |text: &str, day, second| BillDay::new(day).second(text.as_bytes()) == Ok(second);
    match is(from, bill.day, 0) && (is(to, bill.day.plus(1), 0) || is(to, bill.day, 86_399)) {
        true => Ok(()),
        false => {
            let [from, to] = [from, to].map(|text| printable(text.as_bytes()));
            Err(format!("this bill covers {from} to {to}, not {}", bill.day))
        }
    }
}
