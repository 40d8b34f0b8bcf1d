//! Lines as CSV, Parquet or JSON, in pieces that can leave as they are made.

use crate::chunk;
use crate::column::{Cell, Column, FIRST_COLUMNS, Holds, Scratch};
use crate::format::Stream;
use crate::{Error, ExportQuery, Format, Line, Scan, View, Zone, rfc3339};
use std::borrow::Cow;
use std::io;

/// Gives the bytes of one row group at a time, which may be none. It ends after an error, and what
/// it gave until then must not pass for a whole file.
pub struct Export {
    scan: Scan,
    /// `None` at the end.
    writer: Option<Writer>,
}

enum Writer {
    Csv { excel: bool, zone: Zone, begun: bool },
    Jsonl,
    Parquet { stream: Option<Box<Stream>>, waiting: Vec<Line> },
}

impl View {
    /// Begins an export, in the order of [`Self::scan`]. This reads nothing yet.
    pub fn export(&self, query: &ExportQuery) -> Export {
        let csv = |excel| Writer::Csv { excel, zone: query.zone.clone(), begun: false };
        let writer = match query.format {
            Format::Csv => csv(false),
            Format::Excel => csv(true),
            Format::Jsonl => Writer::Jsonl,
            Format::Parquet => Writer::Parquet { stream: None, waiting: Vec::new() },
        };
        Export { scan: self.scan(&query.filter), writer: Some(writer) }
    }
}

impl Iterator for Export {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut writer = self.writer.take()?;
        let (lines, last) = match self.scan.next() {
            Some(Err(error)) => return Some(Err(error)),
            Some(Ok(_)) if self.scan.tags_missing() => return Some(Err(Error::TagsMissing)),
            Some(Ok(lines)) => (lines, false),
            None => (Vec::new(), true),
        };
        // Not even a header leaves before the first line, so an early error is the whole answer.
        let bytes =
            if lines.is_empty() && !last { Ok(Vec::new()) } else { writer.write(lines, last) };
        self.writer = (bytes.is_ok() && !last).then_some(writer);
        Some(bytes.map_err(Error::io("the export".as_ref())))
    }
}

impl Writer {
    fn write(&mut self, lines: Vec<Line>, last: bool) -> io::Result<Vec<u8>> {
        match self {
            Self::Csv { excel, zone, begun } => {
                csv(&lines, !std::mem::replace(begun, true), *excel, zone)
            }
            Self::Jsonl => {
                let mut bytes = Vec::new();
                for line in &lines {
                    serde_json::to_writer(&mut bytes, line)?;
                    bytes.push(b'\n');
                }
                Ok(bytes)
            }
            Self::Parquet { stream, waiting } => {
                waiting.extend(lines);
                if waiting.len() < PARQUET_GROUP_LINES && !last {
                    return Ok(Vec::new());
                }
                let mut begun = stream.take().map_or_else(|| Stream::new().map(Box::new), Ok)?;
                if !waiting.is_empty() {
                    begun.write(&Vec::from_iter(chunk::rows(&chunk::pack(waiting))))?;
                    waiting.clear();
                }
                Ok(if last { begun.finish()? } else { stream.insert(begun).take()? })
            }
        }
    }
}

fn csv(lines: &[Line], first: bool, excel: bool, zone: &Zone) -> io::Result<Vec<u8>> {
    let start = if first && excel { "\u{feff}" } else { "" };
    let mut csv =
        csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::from(start));
    // Spreadsheets refer to columns by position, so later ones follow the decimals.
    let (released, later) = Column::ALL.split_at(FIRST_COLUMNS);
    if first {
        let decimals = DECIMALS.into_iter().filter(|_| excel);
        let name = |column: &Column| column.name();
        csv.write_record(released.iter().map(name).chain(decimals).chain(later.iter().map(name)))?;
    }
    let mut scratch = Scratch::default();
    for line in lines {
        for &column in released {
            csv.write_field(
                field(line.cell(column, &mut scratch), column, excel, zone).as_bytes(),
            )?;
        }
        for minor in [line.amount, line.net].into_iter().filter(|_| excel) {
            let decimal =
                line.currency.exponent().map(|_| line.currency.decimal(minor).to_string());
            csv.write_field(decimal.unwrap_or_default())?;
        }
        for &column in later {
            csv.write_field(
                field(line.cell(column, &mut scratch), column, excel, zone).as_bytes(),
            )?;
        }
        csv.write_record(None::<&[u8]>)?;
    }
    csv.into_inner().map_err(csv::IntoInnerError::into_error)
}

fn field<'a>(cell: Cell<'a>, column: Column, excel: bool, zone: &Zone) -> Cow<'a, str> {
    match cell {
        Cell::Integer(ms) if column.holds() == Holds::Time => {
            rfc3339(ms as u64, zone.offset_min(ms as u64)).into()
        }
        Cell::Integer(number) => number.to_string().into(),
        _ => match cell.text().unwrap_or_default() {
            text if excel => defused(text).into(),
            text => text.into(),
        },
    }
}

/// A quoted CSV cell that a spreadsheet keeps as text. Unlike the export, whose form is released,
/// it also protects texts like `MAR1`, `3月1日` and `TRUE`.
pub fn spreadsheet_cell(text: &str) -> String {
    const MONTHS: [&str; 12] =
        ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let (cell, lower) = (defused(text), text.trim().to_lowercase());
    let is_unit = |word: &str| {
        MONTHS.iter().any(|month| word.starts_with(month))
            || ["", "am", "pm", "年", "月", "日", "时", "分", "秒"].contains(&word)
    };
    let is_converted = matches!(&*lower, "true" | "false")
        || lower.contains(char::is_numeric)
            && lower.split(|it: char| !it.is_alphabetic()).all(is_unit);
    let mark = if is_converted && !cell.starts_with('\'') { "'" } else { "" };
    format!("\"{mark}{}\"", cell.replace('"', "\"\""))
}

/// The text with an apostrophe wherever a spreadsheet needs one. One that expects semicolons or
/// tabs overlooks our quotes, and begins a cell in the middle of a text.
fn defused(text: &str) -> String {
    let mut cell = String::from(if spreadsheets_change(text) { "'" } else { "" });
    for (place, piece) in text.split_inclusive([';', '\t', '\r', '\n']).enumerate() {
        let bare = piece.trim_start_matches(|it: char| it.is_whitespace() || it == '"');
        cell.extend((place > 0 && bare.starts_with(FORMULA)).then_some('\''));
        cell.push_str(piece);
    }
    cell
}

/// Whether a spreadsheet would run the text as a formula, or take it for a number or date: it keeps
/// 15 digits, and drops leading zeros. Text that begins with an apostrophe gets another one.
fn spreadsheets_change(text: &str) -> bool {
    let bare = text.trim_start_matches(|it: char| it.is_whitespace() || it.is_control());
    let numeric = |it: char| it.is_ascii_digit() || it.is_ascii_punctuation() || " eE".contains(it);
    text.starts_with(['\'', '\t', '\r', '\n'])
        || bare.starts_with(FORMULA)
        || bare.contains(|it: char| it.is_ascii_digit())
            && !bare.starts_with(['{', 'e', 'E'])
            && bare.chars().all(numeric)
}

/// The spreadsheet form's last columns, in major units. They are empty for an unknown currency.
const DECIMALS: [&str; 2] = ["amount_decimal", "net_decimal"];
/// What begins a formula.
const FORMULA: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Larger than in the books' files: the writer keeps a footer's entry for each until the end.
const PARQUET_GROUP_LINES: usize = 32_768;
