//! Reads the neutral bill, into which users convert the file of an acquirer or of their own
//! provider (docs/back-office/csv-bills.md).

#[cfg(test)]
mod tests;

use super::table::{Column, Header, PREFACE_MAX, Row};
use super::unpack::{Lines, each_text, only_file};
use super::value::{self, Calendar};
use super::{Entry, Expected, Fee, ID_MAX, Kind, Layout, PARTS, Refusal, Source, Tally};
use protocol::money::Currency;
use std::io::{self, Cursor, Read};

/// Stands where other bills name their provider.
pub const KIND: &str = "csv";
/// The neutral bills.
pub static LAYOUT: Layout =
    Layout { kind: KIND, title: "CSV bill", early_ms: 0, is_marked_by: |_| false, read };

const KINDS: [(&str, Kind); 8] = [
    ("charge", Kind::Charge),
    ("capture", Kind::Charge),
    ("refund", Kind::Refund),
    // `Kind::Reversal` ignores the amount, which would hide a partial reversal.
    ("reversal", Kind::Refund),
    ("authorisation", Kind::Other),
    ("authorization", Kind::Other),
    ("void", Kind::Other),
    ("other", Kind::Other),
];
/// UTF-16 is converted in memory.
const UTF16_BYTES_MAX: u64 = 256 << 20;

fn read(file: &mut dyn Source, bill: &Expected<'_>, tally: &mut Tally<'_>) -> Result<(), Refusal> {
    let mut read = |lines: &mut Lines<'_>| read_text(lines, bill, tally);
    match from_utf16(file).map_err(Refusal::of_file)? {
        Some(text) => each_text(&LAYOUT, &mut Cursor::new(text), &mut only_file, &mut read),
        None => each_text(&LAYOUT, file, &mut only_file, &mut read),
    }
}

/// `None`: it is not UTF-16, or too large.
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

fn read_text(
    lines: &mut Lines<'_>,
    bill: &Expected<'_>,
    tally: &mut Tally<'_>,
) -> Result<(), Refusal> {
    let header = find_header(lines)?;
    let columns = Columns::of(&header).map_err(|cause| lines.refuse(cause))?;
    let currency = super::currency_of(KIND, bill.account);
    let (day, mut cells) = (Calendar::new(bill.day), Vec::new());
    while lines.advance()? {
        let row = header.split(lines, &mut cells)?;
        let added = row.check_width().and_then(|()| {
            columns.check_belongs(&row, bill.account, currency)?;
            tally.add(&columns.entry(&row, &day)?)
        });
        added.map_err(|cause| Refusal::at(row.number, cause))?;
    }
    Ok(())
}

/// Skips titles, but no line with enough cells to be a row: sorting can move rows above the header.
fn find_header(lines: &mut Lines<'_>) -> Result<Header, Refusal> {
    while lines.advance()? && lines.number() <= PREFACE_MAX {
        let header = Header::new(&lines.line().to_ascii_lowercase());
        if header.has("kind") {
            return Ok(header);
        } else if header.width() >= 5 {
            break;
        }
    }
    Err(lines.refuse("expected the header kind,id,reference,amount,currency,fee,time"))
}

struct Columns {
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
    fn of(header: &Header) -> Result<Self, String> {
        Ok(Self {
            kind: header.column("kind")?,
            id: header.optional("id")?,
            reference: header.optional("reference")?,
            amount: header.column("amount")?,
            currency: header.column("currency")?,
            fee: header.column("fee")?,
            time: header.column("time")?,
            bill: header.optional("bill")?,
        })
    }

    fn check_belongs(&self, row: &Row<'_>, name: &str, currency: Currency) -> Result<(), String> {
        if !row.cell(self.currency).eq_ignore_ascii_case(&currency.bytes()) {
            let why = format_args!("not {currency}: each currency needs its own file");
            return Err(row.wrong(self.currency, why));
        }
        let other = self.bill.filter(|it| row.cell(*it) != name.as_bytes());
        other.map_or(Ok(()), |column| Err(row.wrong(column, format_args!("not {name}"))))
    }

    fn entry<'a>(&self, row: &Row<'a>, day: &Calendar) -> Result<Entry<'a>, String> {
        let name = row.cell(self.kind);
        let known = KINDS.iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes()));
        let unknown = || format!("not one of {}", KINDS.map(|it| it.0).join(", "));
        let &(_, kind) = known.ok_or_else(|| row.wrong(self.kind, unknown()))?;
        let (id, reference) = (identifier(row, self.id)?, identifier(row, self.reference)?);
        if id.is_empty() && reference.is_empty() && kind != Kind::Other {
            return Err("it has neither an id nor a reference".to_owned());
        }
        let fen = value::moved(minor_units(row, self.amount)?);
        let fen = fen.map_err(|why| row.wrong(self.amount, why))?;
        let fee = if row.cell(self.fee).is_empty() { 0 } else { minor_units(row, self.fee)? };
        Ok(Entry {
            line: row.number,
            second: second(row.cell(self.time), day).map_err(|why| row.wrong(self.time, why))?,
            kind,
            sub_merchant: &[],
            // Our IDs show which of the two they are.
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
        Err(row.wrong(column, "a formatted number instead of text"))
    } else if cell.len() > ID_MAX || !cell.iter().all(|it| matches!(it, b' '..=b'~')) {
        Err(row.wrong(column, format_args!("not printable ASCII of up to {ID_MAX} characters")))
    } else {
        Ok(cell)
    }
}

fn minor_units(row: &Row<'_>, column: Column) -> Result<i64, String> {
    let number = str::from_utf8(row.cell(column)).ok().and_then(|it| it.parse().ok());
    let number = number.filter(|it| (-value::FEN_MAX..=value::FEN_MAX).contains(it));
    number.ok_or_else(|| row.wrong(column, "not an amount in minor units, like 1250 for 12.50"))
}

/// The provider's own date counts, so a zone is ignored.
fn second(time: &[u8], day: &Calendar) -> Result<u32, String> {
    match time.get(19) {
        Some(b'.' | b'+' | b'-') => day.second(&time[..19]),
        _ if time.contains(&b':') => day.second(time),
        _ => day.second(&[time, b" 0:0"].concat()),
    }
}
