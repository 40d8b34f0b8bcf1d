//! Reads chosen rows and columns of a file.

use super::accounts::AccountFilter;
use super::bloom::{self, Needle};
use super::cells::{self, Cells};
use super::checksums::{Checksums, FileData};
use super::{NAME_KEY, has_our_columns};
use crate::column::{Cell, Column};
use crate::record::FromText;
use crate::{BookRecord, Error, FileName};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use protocol::id::{ShortText, TransactionId};
use std::ops::{Range, RangeInclusive};
use std::sync::OnceLock;

/// The parts of a footer that searches need. At a tenth of its size, thousands can be cached.
pub(crate) struct Index {
    sums: Checksums,
    pub(crate) groups: Vec<RowGroupIndex>,
}

/// The location of one row group, and the ranges of its values.
pub(crate) struct RowGroupIndex {
    pub(crate) rows: usize,
    pub(crate) at: RangeInclusive<u64>,
    merchants: [ShortText; 2],
    pub(crate) transaction_ids: RangeInclusive<TransactionId>,
    /// The column chunks, in the order of [`Column::ALL`].
    chunks: Box<[ColumnChunk]>,
    /// Set by the first search for an account.
    accounts: OnceLock<AccountFilter>,
}

struct ColumnChunk {
    /// The byte range of the pages, which is empty if every value is null.
    pages: Range<u32>,
    /// The byte range of the Bloom filter, which is empty if there is none.
    bloom_filter: Range<u32>,
}

impl Index {
    /// Reads the footer. Rejects a file written under another name, since a copy would count twice.
    pub(crate) fn read(data: &FileData, name: FileName) -> Result<Self, Error> {
        let (sums, footer) = Checksums::read(data)?;
        let footer =
            ParquetMetaDataReader::decode_metadata(&footer).map_err(|error| data.damaged(error))?;
        let file = footer.file_metadata();
        let mut pairs = file.key_value_metadata().into_iter().flatten();
        let written_as = pairs.find(|pair| pair.key == NAME_KEY).and_then(|it| it.value.as_deref());
        if written_as != Some(&name.to_string()) {
            let other = written_as.unwrap_or_default();
            return Err(data.damaged(format_args!("it was written as {other:?}")));
        }
        if !has_our_columns(file.schema_descr()) {
            return Err(data.damaged("its columns do not match the schema of the books"));
        }
        let groups = footer.row_groups().iter().map(RowGroupIndex::new).collect::<Option<_>>();
        Ok(Self {
            sums,
            groups: groups.ok_or_else(|| data.damaged("it lacks Parquet column statistics"))?,
        })
    }

    /// Checks every byte of the file.
    pub(crate) fn check(&self, data: &FileData) -> Result<(), Error> {
        self.sums.check_all(data)
    }

    pub(crate) fn group<'a>(&'a self, group: usize, data: &'a FileData) -> RowGroup<'a> {
        RowGroup { index: &self.groups[group], sums: &self.sums, data }
    }
}

impl RowGroupIndex {
    fn new(group: &RowGroupMetaData) -> Option<Self> {
        let statistics = |column: Column| group.column(column as usize).statistics();
        let texts = |column| {
            let stats = statistics(column)?;
            Some([ShortText::new(stats.min_bytes_opt()?)?, ShortText::new(stats.max_bytes_opt()?)?])
        };
        let Statistics::Int64(at) = statistics(Column::At)? else { return None };
        let [first_id, last_id] =
            texts(Column::TransactionId)?.map(|id| Cell::Text(id.as_bytes()).value());
        let chunks = (0..Column::ALL.len()).map(|column| group.columns().get(column));
        Some(Self {
            rows: group.num_rows().try_into().ok()?,
            at: (*at.min_opt()?).try_into().ok()?..=(*at.max_opt()?).try_into().ok()?,
            merchants: texts(Column::MchId)?,
            transaction_ids: first_id?..=last_id?,
            chunks: chunks
                .map(|chunk| {
                    chunk.map_or(Some(ColumnChunk::NULLS), |it| {
                        ColumnChunk::new(it, group.num_rows())
                    })
                })
                .collect::<Option<_>>()?,
            accounts: OnceLock::new(),
        })
    }

    /// Returns `false` if an earlier search has shown that no row is of this account.
    pub(crate) fn may_have_account(&self, account: &str) -> bool {
        self.accounts.get().is_none_or(|accounts| accounts.may_have(account))
    }

    /// Returns `false` if the footer alone shows that no row has this text in the column.
    pub(crate) fn may_match(&self, column: Column, text: &[u8]) -> bool {
        let [min, max] = &self.merchants;
        match column {
            Column::MchId => (min.as_bytes()..=max.as_bytes()).contains(&text),
            Column::TransactionId => Cell::Text(text)
                .value()
                .is_some_and(|id: TransactionId| self.transaction_ids.contains(&id)),
            _ => !self.chunks[column as usize].pages.is_empty(),
        }
    }
}

impl ColumnChunk {
    const NULLS: Self = Self { pages: 0..0, bloom_filter: 0..0 };

    fn new(chunk: &ColumnChunkMetaData, rows: i64) -> Option<Self> {
        let range = |start: i64, length: i64| {
            Some(start.try_into().ok()?..start.checked_add(length)?.try_into().ok()?)
        };
        if chunk.statistics()?.null_count_opt() == rows.try_into().ok() {
            return Some(Self::NULLS);
        }
        let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset());
        let bloom_filter = chunk.bloom_filter_offset().zip(chunk.bloom_filter_length());
        let (bloom_start, bloom_length) = bloom_filter.unwrap_or_default();
        Some(Self {
            pages: range(start, chunk.compressed_size())?,
            bloom_filter: range(bloom_start, bloom_length.into())?,
        })
    }
}

/// One row group of an open file. Its methods take row indexes in ascending order.
pub(crate) struct RowGroup<'a> {
    pub(crate) index: &'a RowGroupIndex,
    sums: &'a Checksums,
    data: &'a FileData,
}

impl RowGroup<'_> {
    /// Returns `false` if the statistics or the Bloom filter rule out this text in the column.
    pub(crate) fn may_contain(&self, column: Column, needle: &mut Needle) -> Result<bool, Error> {
        let filter = &self.index.chunks[column as usize].bloom_filter;
        let possible = self.index.may_match(column, &needle.text);
        if !possible || filter.is_empty() {
            return Ok(possible);
        }
        let size = filter.len() / bloom::BLOCK * bloom::BLOCK;
        let mask = needle
            .mask(size)
            .ok_or_else(|| self.data.damaged("a Bloom filter has an invalid size"))?;
        let start = filter.end as usize - size + mask.offset;
        Ok(mask.is_in(&self.sums.read_checked(self.data, start..start + bloom::BLOCK)?))
    }

    /// Returns `false` if no row is of this account. Only the first call reads the file.
    pub(crate) fn may_have_account(&self, account: &str) -> Result<bool, Error> {
        if self.index.accounts.get().is_none() {
            let accounts = self.cells(Column::Account, &Vec::from_iter(0..self.index.rows))?;
            self.index.accounts.get_or_init(|| AccountFilter::new(&accounts, self.index.rows));
        }
        Ok(self.index.may_have_account(account))
    }

    /// Reads these rows of an enum column. A run of equal values is parsed only once.
    pub(crate) fn enums<T: FromText + Copy>(
        &self,
        column: Column,
        rows: &[usize],
    ) -> Result<Vec<T>, Error> {
        let cells = self.cells(column, rows)?;
        let (mut previous, mut value) = (Cell::Null, None);
        let values = (0..rows.len()).map(|index| cells.get(index)).map(|cell| {
            if cell != previous {
                (previous, value) = (cell, cell.value());
            }
            value
        });
        values.collect::<Option<_>>().ok_or_else(|| self.invalid())
    }

    /// The column's values in these rows.
    pub(crate) fn cells(&self, column: Column, rows: &[usize]) -> Result<Cells, Error> {
        let pages = &self.index.chunks[column as usize].pages;
        if pages.is_empty() || rows.is_empty() {
            return Ok(Cells::Nulls);
        }
        let pages = self.sums.read_checked(self.data, pages.start as usize..pages.end as usize)?;
        Cells::decode(column, pages, self.index.rows, rows).map_err(|it| self.data.damaged(it))
    }

    pub(crate) fn records(&self, rows: &[usize]) -> Result<Vec<BookRecord>, Error> {
        let mut records = Vec::with_capacity(rows.len());
        self.each_record(rows, None, |record| records.push(record))?;
        Ok(records)
    }

    /// Calls `each` for these rows' records. The `skipped` column is taken as null.
    pub(crate) fn each_record(
        &self,
        rows: &[usize],
        skipped: Option<Column>,
        each: impl FnMut(BookRecord),
    ) -> Result<(), Error> {
        let columns = Column::ALL.iter().map(|&column| match Some(column) == skipped {
            true => Ok(Cells::Nulls),
            false => self.cells(column, rows),
        });
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        cells::each_record(&columns, rows.len(), each).ok_or_else(|| self.invalid())
    }

    /// Whether the file still has the checksum of the content that its index describes.
    pub(crate) fn is_file_unchanged(&self) -> Result<bool, Error> {
        self.sums.is_current(self.data)
    }

    /// Returns the error for a value that is invalid in its column.
    pub(crate) fn invalid(&self) -> Error {
        self.data.damaged("a record has an invalid value")
    }
}
