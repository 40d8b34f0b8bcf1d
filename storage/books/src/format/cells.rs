//! Decodes chosen rows of a column chunk.
//!
//! Parquet's library decodes the integers. For texts it only finds and decompresses the pages,
//! because it would make a reference-counted buffer of each value. Every release has written
//! version 1 pages, with plain or dictionary encoding.

use super::{SCHEMA, runs};
use crate::BookRecord;
use crate::column::{Cell, Column, LastValues};
use bytes::Bytes;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::column::page::{Page, PageReader};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::Int64Type;
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use std::sync::Arc;

/// Rows at most this far apart are read in one call, together with the rows between them.
const READ_GAP_MAX: usize = 16;

type Pages = SerializedPageReader<Bytes>;
/// The start and the end of a text in [`Texts::bytes`].
type Span = [u32; 2];

/// The values of one column in chosen rows.
pub(crate) enum Cells {
    Nulls,
    Integers(Vec<Option<i64>>),
    Texts(Texts),
}

impl Cells {
    /// Decodes these rows, which must be ascending, of a column chunk that has `count` rows.
    pub(super) fn decode(
        column: Column,
        pages: Bytes,
        count: usize,
        rows: &[usize],
    ) -> Result<Self, ParquetError> {
        let chunk = ColumnChunkMetaData::builder(SCHEMA.column(column as usize))
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_total_compressed_size(pages.len() as i64)
            .build()?;
        let pages = SerializedPageReader::new(Arc::new(pages), &chunk, count, None)?;
        match column.holds().is_integer() {
            true => integers(column, pages, rows).map(Self::Integers),
            false => Texts::decode(column, pages, rows).map(Self::Texts),
        }
    }

    /// Returns the value of the `index`th selected row.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> Cell<'_> {
        match self {
            Self::Nulls => Cell::Null,
            Self::Integers(values) => values[index].map_or(Cell::Null, Cell::Integer),
            Self::Texts(texts) => texts.values[index].map_or(Cell::Null, |[start, end]| {
                Cell::Text(&texts.bytes[start as usize..end as usize])
            }),
        }
    }
}

/// Calls `each` for the records that all columns' cells make. Returns `None` at an invalid one.
pub(super) fn each_record(
    columns: &[Cells],
    count: usize,
    mut each: impl FnMut(BookRecord),
) -> Option<()> {
    let mut last = LastValues::default();
    for index in 0..count {
        each(BookRecord::from_cells(|column| columns[column as usize].get(index), &mut last)?);
    }
    Some(())
}

fn ends_early(column: Column) -> ParquetError {
    ParquetError::EOF(format!("column {} ends early", column.name()))
}

fn integers(
    column: Column,
    pages: Pages,
    rows: &[usize],
) -> Result<Vec<Option<i64>>, ParquetError> {
    let descriptor = SCHEMA.column(column as usize);
    let mut reader = ColumnReaderImpl::<Int64Type>::new(descriptor, Box::new(pages));
    let mut gathered = Vec::with_capacity(rows.len());
    let (mut levels, mut values, mut next) = (Vec::new(), Vec::new(), 0);
    for run in rows.chunk_by(|row, later| later - row <= READ_GAP_MAX) {
        let span = run[0]..run[run.len() - 1] + 1;
        levels.clear();
        let skipped = reader.skip_records(span.start - next)?;
        let (read, ..) = reader.read_records(span.len(), Some(&mut levels), None, &mut values)?;
        next += skipped + read;
        if next != span.end {
            return Err(ends_early(column));
        }
        if values.len() == run.len() && run.len() == span.len() {
            gathered.extend(values.drain(..).map(Some));
            continue;
        }
        let (mut values, mut wanted) = (values.drain(..), run.iter().peekable());
        for (index, row) in span.enumerate() {
            // A column without nulls has no levels.
            let value = if levels.get(index) == Some(&0) { None } else { values.next() };
            if wanted.next_if_eq(&&row).is_some() {
                gathered.push(value);
            }
        }
    }
    Ok(gathered)
}

/// The texts of chosen rows. Rows with the same entry of the dictionary share its bytes.
#[derive(Default)]
pub(crate) struct Texts {
    bytes: Vec<u8>,
    dictionary: Vec<Span>,
    values: Vec<Option<Span>>,
}

impl Texts {
    fn decode(column: Column, mut pages: Pages, mut rows: &[usize]) -> Result<Self, ParquetError> {
        let mut texts = Self { values: Vec::with_capacity(rows.len()), ..Self::default() };
        let invalid = || ParquetError::General(format!("column {} is invalid", column.name()));
        let mut first = 0_usize;
        while !rows.is_empty() {
            let next = pages.peek_next_page()?.ok_or_else(|| ends_early(column))?;
            let end = first.saturating_add(next.num_levels.unwrap_or(0));
            let (wanted, later) = rows.split_at(rows.partition_point(|row| *row < end));
            if wanted.is_empty() && !next.is_dict {
                pages.skip_next_page()?;
            } else {
                let page = pages.get_next_page()?.ok_or_else(|| ends_early(column))?;
                texts.add_page(column, &page, first, wanted).ok_or_else(invalid)?;
            }
            (rows, first) = (later, end);
        }
        Ok(texts)
    }

    /// Adds the dictionary, or the `wanted` rows of a page that begins with the row `first`.
    fn add_page(
        &mut self,
        column: Column,
        page: &Page,
        first: usize,
        wanted: &[usize],
    ) -> Option<()> {
        match page {
            Page::DictionaryPage { buf, num_values, .. } => {
                self.dictionary = self.add_plain(buf, *num_values as usize)?;
            }
            Page::DataPage { buf, encoding, .. } => {
                let values =
                    self.page_values(column, buf, *encoding, wanted.last()? - first + 1)?;
                self.values.extend(wanted.iter().map(|row| values[row - first]));
            }
            Page::DataPageV2 { .. } => return None,
        }
        Some(())
    }

    /// Decodes the first `count` rows of a data page.
    fn page_values(
        &mut self,
        column: Column,
        mut page: &[u8],
        encoding: Encoding,
        count: usize,
    ) -> Option<Vec<Option<Span>>> {
        // Parquet's definition levels: 0 for null, else 1.
        let levels = match column.is_nullable() {
            true => runs::decode(take_prefixed(&mut page)?, 1, count)?,
            false => vec![1; count],
        };
        let present = levels.iter().filter(|level| **level != 0).count();
        let spans = match encoding {
            Encoding::PLAIN => self.add_plain(page, present)?,
            Encoding::RLE_DICTIONARY => self.look_up(page, present)?,
            _ => return None,
        };
        let mut spans = spans.into_iter();
        Some(levels.iter().map(|level| if *level == 0 { None } else { spans.next() }).collect())
    }

    /// Copies the first `count` texts in plain encoding.
    fn add_plain(&mut self, page: &[u8], count: usize) -> Option<Vec<Span>> {
        let page_end = u32::try_from(self.bytes.len() + page.len()).ok()?;
        let (mut rest, mut spans) = (page, Vec::with_capacity(count.min(page.len())));
        for _ in 0..count {
            let length = take_prefixed(&mut rest)?.len() as u32;
            let end = page_end - rest.len() as u32;
            spans.push([end - length, end]);
        }
        self.bytes.extend_from_slice(&page[..page.len() - rest.len()]);
        Some(spans)
    }

    /// Finds the first `count` texts in dictionary encoding.
    fn look_up(&self, page: &[u8], count: usize) -> Option<Vec<Span>> {
        let (width, indexes) = page.split_first()?;
        let mut spans = Vec::with_capacity(count);
        for index in runs::decode(indexes, u32::from(*width), count)? {
            spans.push(*self.dictionary.get(index as usize)?);
        }
        Some(spans)
    }
}

/// Takes bytes that follow their length.
#[inline]
fn take_prefixed<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let all: &'a [u8] = bytes;
    let (length, rest) = all.split_first_chunk::<4>()?;
    let (taken, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(taken)
}
