//! Streams records as CSV, Parquet or JSON Lines.

mod sheet;

use crate::chunk::{self, Chunk};
use crate::column::{Cell, Column, ColumnType, FIRST_COLUMNS, Scratch};
use crate::format::Stream;
use crate::{BookRecord, Error, ExportQuery, Format, Providers, Scan, View, Zone, rfc3339};
use std::borrow::Cow;
use std::io;
use std::sync::Arc;

/// Yields an export's bytes, one row group at a time. A piece may be empty. The iterator ends after
/// an error, and its output must then not be presented as a complete file.
pub struct Export {
    scan: Scan,
    /// The encoder, or `None` once the export has ended.
    writer: Option<Writer>,
}

enum Writer {
    Csv { excel: bool, zone: Zone, started: bool },
    Sheet { zone: Zone, providers: Providers, lang: usize, started: bool },
    Jsonl,
    Parquet { stream: Option<Box<Stream>>, buffered: Vec<Arc<Chunk>> },
}

impl View {
    /// Begins an export, in the order of [`Self::scan`]. This reads nothing yet.
    pub fn export(&self, query: &ExportQuery) -> Export {
        let csv = |excel| Writer::Csv { excel, zone: query.zone.clone(), started: false };
        let writer = match query.format {
            Format::Csv => csv(false),
            Format::Excel => csv(true),
            Format::English | Format::Chinese => {
                let (zone, providers) = (query.zone.clone(), self.live.providers.clone());
                let lang = usize::from(query.format == Format::Chinese);
                Writer::Sheet { zone, providers, lang, started: false }
            }
            Format::Jsonl => Writer::Jsonl,
            Format::Parquet => Writer::Parquet { stream: None, buffered: Vec::new() },
        };
        Export { scan: self.scan(&query.filter), writer: Some(writer) }
    }
}

impl Iterator for Export {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut writer = self.writer.take()?;
        let (mut records, last) = match self.scan.next() {
            Some(Err(error)) => return Some(Err(error)),
            Some(Ok(_)) if self.scan.tags_missing() => return Some(Err(Error::TagsMissing)),
            Some(Ok(records)) => (records, false),
            None => (Vec::new(), true),
        };
        self.scan.view.live.providers.name(&mut records);
        // The header waits for the first record, so that an early error can be the whole response.
        let bytes =
            if records.is_empty() && !last { Ok(Vec::new()) } else { writer.write(&records, last) };
        self.writer = (bytes.is_ok() && !last).then_some(writer);
        Some(bytes.map_err(Error::io("the export".as_ref())))
    }
}

impl Writer {
    fn write(&mut self, records: &[BookRecord], last: bool) -> io::Result<Vec<u8>> {
        match self {
            Self::Csv { excel, zone, started } => {
                csv(records, !std::mem::replace(started, true), *excel, zone)
            }
            Self::Sheet { zone, providers, lang, started } => {
                Ok(sheet::csv(records, !std::mem::replace(started, true), zone, providers, *lang))
            }
            Self::Jsonl => {
                let mut bytes = Vec::new();
                for record in records {
                    serde_json::to_writer(&mut bytes, record)?;
                    bytes.push(b'\n');
                }
                Ok(bytes)
            }
            Self::Parquet { stream, buffered } => {
                chunk::append(buffered, records);
                let count: usize = buffered.iter().map(|chunk| chunk.len()).sum();
                if count < PARQUET_GROUP_RECORDS && !last {
                    return Ok(Vec::new());
                }
                let mut started = stream.take().map_or_else(|| Stream::new().map(Box::new), Ok)?;
                if !buffered.is_empty() {
                    started.write(&Vec::from_iter(chunk::rows(buffered)))?;
                    buffered.clear();
                }
                Ok(if last { started.finish()? } else { stream.insert(started).take()? })
            }
        }
    }
}

fn csv(records: &[BookRecord], first: bool, excel: bool, zone: &Zone) -> io::Result<Vec<u8>> {
    let start = if first && excel { "\u{feff}" } else { "" };
    let mut csv =
        csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::from(start));
    // Spreadsheets refer to columns by position, so later ones follow the decimals. A column that
    // the books gain must follow `provider`.
    let (released, later) = Column::ALL.split_at(FIRST_COLUMNS);
    if first {
        let decimals = DECIMALS.into_iter().filter(|_| excel);
        let name = |column: &Column| column.name();
        let later = later.iter().map(name).chain(["provider"]);
        csv.write_record(released.iter().map(name).chain(decimals).chain(later))?;
    }
    let mut scratch = Scratch::default();
    for record in records {
        for &column in released {
            csv.write_field(
                field(record.cell(column, &mut scratch), column, excel, zone).as_bytes(),
            )?;
        }
        for minor in [record.amount, record.net].into_iter().filter(|_| excel) {
            let decimal =
                record.currency.exponent().map(|_| record.currency.decimal(minor).to_string());
            csv.write_field(decimal.unwrap_or_default())?;
        }
        for &column in later {
            csv.write_field(
                field(record.cell(column, &mut scratch), column, excel, zone).as_bytes(),
            )?;
        }
        let provider = record.provider.as_deref().unwrap_or_default();
        csv.write_field(if excel { escape_cell(provider) } else { provider.into() })?;
        csv.write_record(None::<&[u8]>)?;
    }
    csv.into_inner().map_err(csv::IntoInnerError::into_error)
}

fn field<'a>(cell: Cell<'a>, column: Column, excel: bool, zone: &Zone) -> Cow<'a, str> {
    match cell {
        Cell::Integer(ms) if column.holds() == ColumnType::Time => {
            rfc3339(ms as u64, zone.offset_min(ms as u64)).into()
        }
        Cell::Integer(number) => number.to_string().into(),
        _ => match cell.text().unwrap_or_default() {
            text if excel => escape_cell(text).into(),
            text => text.into(),
        },
    }
}

/// A quoted CSV cell that a spreadsheet keeps as text. Unlike the export, whose form is released,
/// it also protects texts like `MAR1`, `3月1日` and `TRUE`.
pub fn spreadsheet_cell(text: &str) -> String {
    const MONTHS: [&str; 12] =
        ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let (cell, lower) = (escape_cell(text), text.trim().to_lowercase());
    let is_unit = |part: &str| {
        MONTHS.iter().any(|month| part.starts_with(month))
            || ["", "am", "pm", "年", "月", "日", "时", "分", "秒"].contains(&part)
    };
    let is_converted = matches!(&*lower, "true" | "false")
        || lower.contains(char::is_numeric)
            && lower.split(|it: char| !it.is_alphabetic()).all(is_unit);
    let mark = if is_converted && !cell.starts_with('\'') { "'" } else { "" };
    format!("\"{mark}{}\"", cell.replace('"', "\"\""))
}

/// Inserts apostrophes so that a spreadsheet keeps the text as text. A spreadsheet that splits at
/// semicolons or tabs ignores our quotes, and starts a cell in the middle of a text.
fn escape_cell(text: &str) -> String {
    let mut cell = String::from(if needs_escape(text) { "'" } else { "" });
    for (index, piece) in text.split_inclusive([';', '\t', '\r', '\n']).enumerate() {
        let bare = piece.trim_start_matches(|it: char| it.is_whitespace() || it == '"');
        cell.extend((index > 0 && bare.starts_with(FORMULA)).then_some('\''));
        cell.push_str(piece);
    }
    cell
}

/// Whether a spreadsheet would run the text as a formula, or take it for a number or date: it keeps
/// 15 digits, and drops leading zeros. Text that begins with an apostrophe gets another one.
fn needs_escape(text: &str) -> bool {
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
/// The characters that start a formula.
const FORMULA: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// Row groups are larger than in the books' files, because each one's metadata stays in memory.
const PARQUET_GROUP_RECORDS: usize = 32_768;
