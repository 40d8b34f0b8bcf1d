//! Reads the provider-neutral CSV bill, into which users convert the file of an acquirer or of
//! their own provider (docs/reference/csv-bills.md).

#[cfg(test)]
mod tests;

use super::table::{Column, Header, PREFACE_MAX, Row};
use super::unpack::{Lines, each_text, only_file};
use super::value::{self, BillDay};
use super::{Entry, Expected, Fee, ID_MAX, InvalidBill, Kind, Layout, PARTS, Source, Step, Tally};
use protocol::money::Currency;
use std::borrow::Cow;
use std::io::{self, Cursor, Read, Write};

/// The `kind` of CSV bills. Other bills use their provider's `kind`.
pub const KIND: &str = "csv";
/// The layout of CSV bills.
pub static LAYOUT: Layout =
    Layout { kind: KIND, title: "CSV bill", early_ms: 0, recognises: |_| false, read };

const KINDS: [(&str, Kind, Option<Step>); 8] = [
    ("charge", Kind::Charge, None),
    ("capture", Kind::Charge, Some(Step::Capture)),
    ("refund", Kind::Refund, None),
    // `Kind::Reversal` ignores the amount, which would hide a partial reversal.
    ("reversal", Kind::Refund, None),
    ("authorisation", Kind::Other, Some(Step::Authorisation)),
    ("authorization", Kind::Other, Some(Step::Authorisation)),
    ("void", Kind::Other, Some(Step::Void)),
    ("other", Kind::Other, None),
];
const TOTAL_LABELS: [&str; 7] = ["total", "totals", "sum", "合计", "总计", "小计", "汇总"];
/// The size limit of a UTF-16 file, which is converted in memory.
const UTF16_BYTES_MAX: u64 = 256 << 20;

fn read(
    file: &mut dyn Source,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), InvalidBill> {
    let (day, currency) = (BillDay::new(bill.day), super::currency_of(KIND, bill.account));
    with_lines(file, |lines| {
        let columns = Columns::find(lines, currency)?;
        columns.each_row(lines, |row| {
            let entry = columns.entry(row, &day)?;
            columns.check_belongs(row, bill.account, currency)?;
            tally.add(&entry)
        })
    })
}

/// Copies only the columns that are read, because others may have card numbers. Rows keep their
/// line numbers, which findings quote.
///
/// # Errors
/// The file is not a valid CSV bill, or writing to `out` fails.
pub fn copy_known_columns(
    file: &mut dyn Source,
    currency: Currency,
    out: &mut dyn Write,
) -> Result<(), InvalidBill> {
    let (mut line, mut text) = (1, Vec::new());
    let mut write = |number: u32, cells: &mut dyn Iterator<Item = Cow<'_, [u8]>>| {
        text.clear();
        text.resize(number.saturating_sub(line) as usize, b'\n');
        for cell in cells {
            text.extend_from_slice(&cell);
            text.push(b',');
        }
        text.pop();
        text.push(b'\n');
        line = number.saturating_add(1);
        out.write_all(&text).map_err(|error| format!("cannot store it: {error}"))
    };
    with_lines(file, |lines| {
        let columns = Columns::find(lines, currency)?;
        let known = Vec::from_iter(columns.all());
        let mut names = known.iter().map(|it| Cow::Borrowed(it.name.as_bytes()));
        write(lines.number(), &mut names).map_err(InvalidBill::of_file)?;
        columns.each_row(lines, |row| {
            columns.kind(row)?;
            write(row.number, &mut known.iter().map(|it| stored_cell(row, *it)))
        })
    })
}

/// Returns a cell as it is stored. Compact times get separators.
fn stored_cell<'a>(row: &Row<'a>, column: Column) -> Cow<'a, [u8]> {
    let cell = row.cell(column);
    let cell = if column.name == "time" { expand_time(cell) } else { cell.into() };
    match cell.iter().any(|it| b",\n".contains(it)) {
        true => [b"\"", &cell[..], b"\""].concat().into(),
        false => cell,
    }
}

fn with_lines(
    file: &mut dyn Source,
    mut read: impl FnMut(&mut Lines<'_>) -> Result<(), InvalidBill>,
) -> Result<(), InvalidBill> {
    match from_utf16(file).map_err(InvalidBill::of_file)? {
        Some(text) => each_text(&LAYOUT, &mut Cursor::new(text), &mut only_file, &mut read),
        None => each_text(&LAYOUT, file, &mut only_file, &mut read),
    }
}

/// Converts a UTF-16 file to UTF-8. Returns `None` if it is not UTF-16, or is too large.
fn from_utf16(file: &mut dyn Source) -> io::Result<Option<Vec<u8>>> {
    let (size, mut bytes) = (file.seek(io::SeekFrom::End(0))?, Vec::new());
    file.rewind()?;
    (&mut *file).take(2).read_to_end(&mut bytes)?;
    if size > UTF16_BYTES_MAX || !matches!(bytes[..], [0xff, 0xfe] | [0xfe, 0xff]) {
        return Ok(None);
    }
    file.read_to_end(&mut bytes)?;
    Ok(Some(crate::text_file::decode(bytes)))
}

fn has_kind(cells: &Header) -> bool {
    KINDS.iter().any(|it| cells.has(it.0))
}

fn is_total(line: &[u8]) -> bool {
    let text = super::decode(line).to_lowercase();
    let label = text.split([',', ';', '\t']).find(|it| it.contains(char::is_alphanumeric));
    let label = label.unwrap_or_default().trim_end_matches(|it: char| !it.is_alphabetic());
    TOTAL_LABELS.iter().any(|it| label.ends_with(it)) && !has_kind(&Header::new(text.as_bytes()))
}

struct Columns {
    header: Header,
    kind: Column,
    id: Option<Column>,
    reference: Option<Column>,
    amount: Column,
    currency: Column,
    fee: Column,
    time: Column,
    bill: Option<Column>,
}

impl Columns {
    /// Finds the header, skipping titles. A data row above it, as sorting can cause, is an error.
    fn find(lines: &mut Lines<'_>, currency: Currency) -> Result<Self, InvalidBill> {
        let mut first_wide = None;
        while lines.advance()? && lines.number() <= PREFACE_MAX {
            let cells = Header::new(&lines.line().to_ascii_lowercase());
            if cells.has("kind") {
                return Self::from_header(cells).map_err(|cause| lines.reject(cause));
            } else if cells.width() >= 5 {
                first_wide.get_or_insert(lines.number());
                if has_kind(&cells) || cells.has(&currency.as_str().to_ascii_lowercase()) {
                    break;
                }
            }
        }
        let cause = "expected the header kind,id,reference,amount,currency,fee,time: remove any \
                     title above it, and move rows below it";
        Err(InvalidBill::at(first_wide.unwrap_or(lines.number()), cause))
    }

    fn from_header(header: Header) -> Result<Self, String> {
        Ok(Self {
            kind: header.column("kind")?,
            id: header.optional("id")?,
            reference: header.optional("reference")?,
            amount: header.column("amount")?,
            currency: header.column("currency")?,
            fee: header.column("fee")?,
            time: header.column("time")?,
            bill: header.optional("bill")?,
            header,
        })
    }

    fn all(&self) -> impl Iterator<Item = Column> {
        let values = [self.amount, self.currency, self.fee, self.time];
        [self.kind].into_iter().chain(self.id).chain(self.reference).chain(values).chain(self.bill)
    }

    fn each_row(
        &self,
        lines: &mut Lines<'_>,
        mut each: impl FnMut(&Row<'_>) -> Result<(), String>,
    ) -> Result<(), InvalidBill> {
        let mut cells = Vec::new();
        while lines.advance()? {
            let read = self.header.split(lines, &mut cells).and_then(|row| {
                let read = row.check_width().and_then(|()| each(&row));
                read.map_err(|cause| InvalidBill::at(row.number, cause))
            });
            if read.is_err() && is_total(lines.line()) {
                return Err(lines.reject("it is a total: remove it"));
            }
            read?;
        }
        Ok(())
    }

    fn kind(&self, row: &Row<'_>) -> Result<(Kind, Option<Step>), String> {
        let name = row.cell(self.kind);
        let known = KINDS.iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes()));
        let hint = if name.is_empty() { "; if the row is a total, remove it" } else { "" };
        let unknown = || format!("not one of {}{hint}", KINDS.map(|it| it.0).join(", "));
        known.map(|it| (it.1, it.2)).ok_or_else(|| row.error(self.kind, unknown()))
    }

    fn check_belongs(&self, row: &Row<'_>, name: &str, currency: Currency) -> Result<(), String> {
        if !row.cell(self.currency).eq_ignore_ascii_case(&currency.bytes()) {
            let why = format_args!("not {currency}: each currency needs its own file");
            return Err(row.error(self.currency, why));
        }
        let other = self.bill.filter(|it| row.cell(*it) != name.as_bytes());
        other.map_or(Ok(()), |column| Err(row.error(column, format_args!("not {name}"))))
    }

    fn entry<'a>(&self, row: &Row<'a>, day: &BillDay) -> Result<Entry<'a>, String> {
        let (kind, step) = self.kind(row)?;
        let (id, reference) = (identifier(row, self.id)?, identifier(row, self.reference)?);
        if id.is_empty() && reference.is_empty() && kind != Kind::Other {
            return Err("it has neither an id nor a reference".to_owned());
        }
        let fen = value::check_amount(minor_units(row, self.amount)?);
        let fen = fen.map_err(|why| row.error(self.amount, why))?;
        let fee = if row.cell(self.fee).is_empty() { 0 } else { minor_units(row, self.fee)? };
        Ok(Entry {
            line: row.number,
            second: second_of_day(row.cell(self.time), day)
                .map_err(|why| row.error(self.time, why + "; use the provider's local time"))?,
            kind,
            step,
            sub_merchant: &[],
            // The format of our IDs shows whether one belongs to a charge or a refund.
            charge_no: id,
            refund_no: id,
            order: &[],
            reference: if reference.is_empty() { id } else { reference },
            fen,
            fee: Fee { parts: fee * PARTS, base: fen * PARTS, rate: None },
        })
    }
}

fn identifier<'a>(row: &Row<'a>, column: Option<Column>) -> Result<&'a [u8], String> {
    let Some(column) = column else { return Ok(&[]) };
    let cell = row.cell(column);
    let is_formatted = cell.iter().all(|it| it.is_ascii_digit() || b".,' Ee+".contains(it))
        && cell.iter().any(|it| b".,' +".contains(it));
    if is_formatted {
        Err(row.error(column, "a formatted number instead of text"))
    } else if cell.len() > ID_MAX || !cell.iter().all(|it| matches!(it, b' '..=b'~')) {
        Err(row.error(column, format_args!("not printable ASCII of up to {ID_MAX} characters")))
    } else {
        Ok(cell)
    }
}

fn minor_units(row: &Row<'_>, column: Column) -> Result<i64, String> {
    let number = str::from_utf8(row.cell(column)).ok().and_then(|it| it.parse().ok());
    let number = number.filter(|it| (-value::FEN_MAX..=value::FEN_MAX).contains(it));
    let why = "not a whole number of minor units: write 12.50 yuan as 1250, and round a fraction \
               of a minor unit as the provider does";
    let why = if row.cell(column).is_empty() { "write 0 if no money moved" } else { why };
    number.ok_or_else(|| row.error(column, why))
}

/// Adds the separators to a compact date or time, as in `20261217090004`.
fn expand_time(time: &[u8]) -> Cow<'_, [u8]> {
    let digits = |text: &[u8]| text.iter().take_while(|it| it.is_ascii_digit()).count();
    let (date, rest): (Cow<'_, [u8]>, _) = match digits(time) {
        8.. => ([&time[..4], &time[4..6], &time[6..8]].join(&b'-').into(), &time[8..]),
        _ if matches!(time.get(10), Some(b' ' | b'T')) => (time[..10].into(), &time[10..]),
        _ => return time.into(),
    };
    let clock = rest.strip_prefix(b"T").unwrap_or(rest).trim_ascii_start();
    let (second, end) = match digits(clock) {
        4 => (&b"00"[..], &clock[4..]),
        count @ (6 | 9) => (&clock[4..6], &clock[count..]),
        _ if time.starts_with(&date) => return time.into(),
        _ => return [&date[..], rest].concat().into(),
    };
    [&date[..], b" ", &clock[..2], b":", &clock[2..4], b":", second, end].concat().into()
}

/// Parses a time of day. The provider's own date counts, so a time zone is ignored.
fn second_of_day(time: &[u8], day: &BillDay) -> Result<u32, String> {
    let time = &*expand_time(time);
    match time.get(19) {
        Some(b'.' | b'+' | b'-') => day.second(&time[..19]),
        _ if time.contains(&b':') => day.second(time),
        _ => day.second(&[time, b" 0:0"].concat()),
    }
}
