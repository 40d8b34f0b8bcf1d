//! Splits lines into cells under a header, in the CSV dialects of providers and spreadsheets.
//!
//! No reader needs a cell that holds a merchant's text. So cells are only found, never unescaped.

use super::unpack::Lines;
use super::value::{self, BillDay};
use super::{InvalidBill, decode, printable};
use std::ops::Range;

/// The maximum number of lines above a header.
pub(crate) const PREFACE_MAX: u32 = 50;
/// The limit on quoted line breaks in a row, because the row is split again after each one.
const BREAKS_MAX: u32 = 1_000;

/// The names of the columns, and the byte between them.
pub(crate) struct Header {
    names: Vec<String>,
    separator: u8,
}

/// A column that a reader has found by its name.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    index: usize,
    pub(crate) name: &'static str,
}

impl Column {
    pub(crate) fn is_before(self, other: Self) -> bool {
        self.index < other.index
    }
}

impl Header {
    pub(crate) fn new(line: &[u8]) -> Self {
        let count = |separator: &u8| line.iter().filter(|byte| *byte == separator).count();
        // Among equally frequent separators, the last one wins.
        let separator = b"\t;,".iter().copied().max_by_key(count).unwrap_or(b',');
        let text = decode(line);
        let name = |name: &str| {
            decode(trim_cell(name.as_bytes()))
                .replace('(', "（")
                .replace(')', "）")
                .trim()
                .to_owned()
        };
        let mut names: Vec<_> = text.split(char::from(separator)).map(name).collect();
        // A spreadsheet pads every line to the width of the widest.
        while names.pop_if(|name| name.is_empty()).is_some() {}
        Self { names, separator }
    }

    pub(crate) fn width(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|known| known == name)
    }

    pub(crate) fn column(&self, name: &'static str) -> Result<Column, String> {
        let mut indexes = (0..self.names.len()).filter(|at| self.names[*at] == name);
        match (indexes.next(), indexes.next()) {
            (Some(at), None) => Ok(Column { index: at, name }),
            (Some(_), Some(_)) => Err(format!("the column {name} appears twice")),
            (None, _) => Err(format!("the column {name} is missing")),
        }
    }

    /// Finds a column that some layouts lack.
    pub(crate) fn optional(&self, name: &'static str) -> Result<Option<Column>, String> {
        self.has(name).then(|| self.column(name)).transpose()
    }

    /// Finds the cells of the current row, which continues past line breaks inside quotes. There
    /// may be more cells than columns.
    pub(crate) fn split<'a>(
        &self,
        lines: &'a mut Lines<'_>,
        cells: &'a mut Vec<Range<usize>>,
    ) -> Result<Row<'a>, InvalidBill> {
        let (width, number) = (self.names.len(), lines.number());
        cells.clear();
        if matches!(lines.line(), [b'`', ..] | [b'"', b'`', ..]) {
            split_ticked(lines.line(), self.separator, cells);
        }
        // A cell that a person has added has no back-tick.
        if cells.len() < width {
            while !split_quoted(lines.line(), self.separator, cells) {
                // A provider may leave a quote in a merchant's text unescaped.
                split_plain(lines.line(), self.separator, cells);
                if cells.len() >= width {
                    self.join_remark(lines, cells)?;
                    break;
                }
                if lines.number() - number >= BREAKS_MAX || !lines.append()? {
                    break;
                }
            }
        }
        // Two unescaped quotes look like a matching pair.
        if cells.len() < width {
            split_plain(lines.line(), self.separator, cells);
        }
        if cells.len() < width {
            let cause = format!(
                "it has {} of {width} cells: the file is truncated or was edited",
                cells.len()
            );
            return Err(InvalidBill::at(number, cause));
        }
        let (line, separator) = (lines.line(), self.separator);
        Ok(Row { line, cells, separator, number, width, shifts: [(0, 0); 3] })
    }

    /// Handles a line that has all its cells but ends inside quotes. Later lines are joined to it
    /// if the quotes close before any line that could be a row. Otherwise the quote is stray, and
    /// joining would hide payments.
    fn join_remark(
        &self,
        lines: &mut Lines<'_>,
        cells: &mut Vec<Range<usize>>,
    ) -> Result<(), InvalidBill> {
        let (start, mut joined) = (lines.mark(), Vec::new());
        for _ in 0..BREAKS_MAX {
            let length = lines.line().len();
            if !lines.append()? {
                break;
            }
            split_plain(&lines.line()[length..], self.separator, &mut joined);
            if joined.len() >= self.width() {
                break;
            }
            if split_quoted(lines.line(), self.separator, &mut joined)
                && joined.len() >= self.width()
            {
                *cells = joined;
                return Ok(());
            }
        }
        lines.rewind(start);
        Ok(())
    }
}

/// Splits WeChat Pay's format: a back-tick begins each cell, and other separators are text.
fn split_ticked(line: &[u8], separator: u8, cells: &mut Vec<Range<usize>>) {
    let mut start = 0;
    each_position(line, separator, |at| {
        if matches!(line[at + 1..], [b'`', ..] | [b'"', b'`', ..]) {
            cells.push(start..at);
            start = at + 1;
        }
    });
    // A spreadsheet adds empty cells, quoted or not.
    let filled = line.iter().rposition(|it| ![separator, b'"'].contains(it)).map_or(0, |it| it + 1);
    cells.push(start..filled);
}

/// Splits according to RFC 4180. Returns `false` if the line ends inside quotes.
fn split_quoted(line: &[u8], separator: u8, cells: &mut Vec<Range<usize>>) -> bool {
    if !line.contains(&b'"') {
        split_plain(line, separator, cells);
        return true;
    }
    cells.clear();
    let (mut start, mut is_quoted) = (0, false);
    for (at, byte) in line.iter().enumerate() {
        if *byte == b'"' && line[start] == b'"' {
            is_quoted = !is_quoted;
        } else if *byte == separator && !is_quoted {
            cells.push(start..at);
            start = at + 1;
        }
    }
    cells.push(start..line.len());
    !is_quoted
}

fn split_plain(line: &[u8], separator: u8, cells: &mut Vec<Range<usize>>) {
    cells.clear();
    let mut start = 0;
    each_position(line, separator, |at| {
        cells.push(start..at);
        start = at + 1;
    });
    cells.push(start..line.len());
}

/// Calls `each` with every index of `byte`, ascending. It compares eight bytes at a time, because
/// cells are too short for a new search after each.
fn each_position(line: &[u8], byte: u8, mut each: impl FnMut(usize)) {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
    let (words, rest) = line.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let difference = u64::from_le_bytes(*word) ^ u64::from_le_bytes([byte; 8]);
        // This sets the top bit of each byte that is zero, and no other.
        let mut found = !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS);
        while found != 0 {
            each(8 * index + found.trailing_zeros() as usize / 8);
            found &= found - 1;
        }
    }
    (line.len() - rest.len()..line.len()).filter(|at| line[*at] == byte).for_each(each);
}

/// Strips blanks and text markers. A trailing back-tick stays: it may be half a GBK character.
fn trim_cell(mut cell: &[u8]) -> &[u8] {
    while let [b' ' | b'\t' | b'"' | b'`' | b'=' | b'\'', rest @ ..] = cell {
        cell = rest;
    }
    while let [rest @ .., b' ' | b'\t' | b'"'] = cell {
        cell = rest;
    }
    cell
}

/// The cells of a line.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    line: &'a [u8],
    cells: &'a [Range<usize>],
    separator: u8,
    pub(crate) number: u32,
    width: usize,
    /// Pairs of a column's index and the number of cells by which later columns are shifted.
    shifts: [(usize, usize); 3],
}

impl<'a> Row<'a> {
    /// Returns the number of cells that neither the header nor widened columns account for.
    pub(crate) fn surplus(&self) -> usize {
        self.cells.len() - self.width - self.shifts.iter().map(|it| it.1).sum::<usize>()
    }

    /// Returns the row with the column `text` spanning `by` more cells, at most [`Self::surplus`].
    /// Up to three columns can be widened.
    pub(crate) fn widened(self, text: Column, by: usize) -> Self {
        Self { shifts: [(text.index, by), self.shifts[0], self.shifts[1]], ..self }
    }

    /// Rejects non-empty cells beyond the last column.
    pub(crate) fn check_width(&self) -> Result<(), String> {
        let is_empty = |cell: &Range<usize>| trim_cell(&self.line[cell.clone()]).is_empty();
        match self.cells[self.width..].iter().all(is_empty) {
            true => Ok(()),
            false => {
                Err(format!("it has {} cells, but the header has {}", self.cells.len(), self.width))
            }
        }
    }

    pub(crate) fn cell(&self, column: Column) -> &'a [u8] {
        let shift: usize = self.shifts.iter().filter(|it| column.index > it.0).map(|it| it.1).sum();
        trim_cell(&self.line[self.cells[column.index + shift].clone()])
    }

    /// Returns a cell that the provider never leaves empty.
    pub(crate) fn required(&self, column: Column) -> Result<&'a [u8], String> {
        match self.cell(column) {
            [] => Err(format!("{} is empty: use the provider's original file", column.name)),
            cell => Ok(cell),
        }
    }

    /// Returns the error message for an invalid cell.
    pub(crate) fn error(&self, column: Column, why: impl std::fmt::Display) -> String {
        let cell = self.cell(column);
        let hint = match value::is_rounded(cell) {
            true => "; a spreadsheet has rounded it, so use the provider's original file",
            false => "",
        };
        format!("{} is \"{}\", {why}{hint}", column.name, printable(cell))
    }

    /// Parses an amount in yuan into [`value::PARTS`] of a fen.
    pub(crate) fn parts(&self, column: Column) -> Result<i64, String> {
        let read = value::parts(self.cell(column), self.separator != b',');
        read.ok_or_else(|| self.error(column, "not an amount like 1234.50"))
    }

    /// As [`Self::parts`], for a cell that may be empty.
    pub(crate) fn parts_or_zero(&self, column: Column) -> Result<i64, String> {
        if self.cell(column).is_empty() { Ok(0) } else { self.parts(column) }
    }

    /// Parses an amount in yuan into fen.
    pub(crate) fn fen(&self, column: Column) -> Result<i64, String> {
        value::whole_fen(self.parts(column)?)
            .ok_or_else(|| self.error(column, "not a whole number of fen"))
    }

    /// Parses a time on the bill's day into seconds since midnight.
    pub(crate) fn second(&self, column: Column, day: &BillDay) -> Result<u32, String> {
        day.second(self.cell(column)).map_err(|why| self.error(column, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::sample::select;

    proptest! {
        #[test]
        fn cells_are_those_of_a_plain_split(
            line in prop::collection::vec(select(&b",,-+a\0\xac\xff"[..]), 0..40),
        ) {
            let mut cells = Vec::new();
            split_plain(&line, b',', &mut cells);
            let cells = Vec::from_iter(cells.into_iter().map(|it| &line[it]));
            prop_assert_eq!(cells, Vec::from_iter(line.split(|it| *it == b',')));
        }
    }
}
