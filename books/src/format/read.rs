//! Reads chosen rows and columns of a file.

use super::bloom::{self, Needle};
use super::checksums::{Checksums, FileData};
use super::{NAME_KEY, SCHEMA};
use crate::column::{Cell, Column, FIRST_COLUMNS};
use crate::record::FromText;
use crate::{BookRecord, Error, FileName};
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use parquet::file::statistics::Statistics;
use protocol::id::{ShortText, TransactionId};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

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
        let columns = file.schema_descr().columns();
        let known = columns.len().clamp(FIRST_COLUMNS, Column::ALL.len());
        if !columns.starts_with(&SCHEMA.columns()[..known]) {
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
        })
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
        let pages = self.bytes(pages)?;
        let cells = match column.holds().is_integer() {
            true => self.gather::<Int64Type>(column, pages, rows).map(Cells::Integers),
            false => self.gather::<ByteArrayType>(column, pages, rows).map(Cells::Texts),
        };
        cells.map_err(|error| self.data.damaged(error))
    }

    pub(crate) fn records(&self, rows: &[usize]) -> Result<Vec<BookRecord>, Error> {
        let columns = Column::ALL.iter().map(|column| self.cells(*column, rows));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let record = |index| BookRecord::from_cells(|column| columns[column as usize].get(index));
        (0..rows.len()).map(|index| record(index).ok_or_else(|| self.invalid())).collect()
    }

    /// Whether the file still has the checksum of the content that its index describes.
    pub(crate) fn is_file_unchanged(&self) -> Result<bool, Error> {
        self.sums.is_current(self.data)
    }

    /// Returns the error for a value that is invalid in its column.
    pub(crate) fn invalid(&self) -> Error {
        self.data.damaged("a record has an invalid value")
    }

    fn bytes(&self, range: &Range<u32>) -> Result<bytes::Bytes, Error> {
        self.sums.read_checked(self.data, range.start as usize..range.end as usize)
    }

    fn gather<T: DataType>(
        &self,
        column: Column,
        pages: bytes::Bytes,
        rows: &[usize],
    ) -> Result<Vec<Option<T::T>>, ParquetError> {
        let descriptor = SCHEMA.column(column as usize);
        let chunk = ColumnChunkMetaData::builder(descriptor.clone())
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_total_compressed_size(pages.len() as i64)
            .build()?;
        let pages = SerializedPageReader::new(Arc::new(pages), &chunk, self.index.rows, None)?;
        let mut reader = ColumnReaderImpl::<T>::new(descriptor, Box::new(pages));

        let mut gathered = Vec::with_capacity(rows.len());
        let (mut levels, mut values, mut next) = (Vec::new(), Vec::new(), 0);
        for run in rows.chunk_by(|row, later| later - row <= READ_GAP_MAX) {
            let span = run[0]..run[run.len() - 1] + 1;
            levels.clear();
            let skipped = reader.skip_records(span.start - next)?;
            let (read, ..) =
                reader.read_records(span.len(), Some(&mut levels), None, &mut values)?;
            next += skipped + read;
            if next != span.end {
                return Err(ParquetError::EOF(format!("column {} ends early", column.name())));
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
}

/// The values of one column in chosen rows.
pub(crate) enum Cells {
    Nulls,
    Integers(Vec<Option<i64>>),
    Texts(Vec<Option<ByteArray>>),
}

impl Cells {
    /// Returns the value of the `index`th selected row.
    #[inline]
    pub(crate) fn get(&self, index: usize) -> Cell<'_> {
        match self {
            Self::Nulls => Cell::Null,
            Self::Integers(values) => values[index].map_or(Cell::Null, Cell::Integer),
            Self::Texts(texts) => {
                texts[index].as_ref().map_or(Cell::Null, |it| Cell::Text(it.data()))
            }
        }
    }
}

/// Rows at most this far apart are read in one call, together with the rows between them.
const READ_GAP_MAX: usize = 16;
