//! Reads chosen rows and columns of a file.

use super::bloom::{self, Needle};
use super::sums::{Data, Sums};
use super::{NAME_KEY, SCHEMA};
use crate::column::{Cell, Column, FIRST_COLUMNS};
use crate::line::FromText;
use crate::{Error, FileName, Line};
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

/// What searches need of a footer. It is a tenth of the parsed footer, so thousands can be kept.
pub(crate) struct Index {
    sums: Sums,
    pub(crate) groups: Vec<RowGroupIndex>,
}

/// Where one row group lies, and what it can hold.
pub(crate) struct RowGroupIndex {
    pub(crate) rows: usize,
    pub(crate) at: RangeInclusive<u64>,
    merchants: [ShortText; 2],
    pub(crate) transaction_ids: RangeInclusive<TransactionId>,
    /// In the order of [`Column::ALL`].
    chunks: Box<[Chunk]>,
}

struct Chunk {
    /// Empty: every value is null.
    pages: Range<u32>,
    /// Empty: there is none.
    bloom_filter: Range<u32>,
}

impl Index {
    /// Refuses a file that was written under another name: a copy would count twice.
    pub(crate) fn read(data: &Data, name: FileName) -> Result<Self, Error> {
        let (sums, footer) = Sums::read(data)?;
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
    pub(crate) fn check(&self, data: &Data) -> Result<(), Error> {
        self.sums.check_all(data)
    }

    pub(crate) fn group<'a>(&'a self, group: usize, data: &'a Data) -> RowGroup<'a> {
        RowGroup { index: &self.groups[group], sums: &self.sums, data }
    }
}

impl RowGroupIndex {
    fn new(group: &RowGroupMetaData) -> Option<Self> {
        let statistics = |column: Column| group.column(column as usize).statistics();
        let texts = |column| {
            let known = statistics(column)?;
            Some([ShortText::new(known.min_bytes_opt()?)?, ShortText::new(known.max_bytes_opt()?)?])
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
                    chunk.map_or(Some(Chunk::NULLS), |it| Chunk::new(it, group.num_rows()))
                })
                .collect::<Option<_>>()?,
        })
    }

    /// `false`: the footer alone shows that no row has this text in the column.
    pub(crate) fn admits(&self, column: Column, text: &[u8]) -> bool {
        let [least, most] = &self.merchants;
        match column {
            Column::MchId => (least.as_bytes()..=most.as_bytes()).contains(&text),
            Column::TransactionId => Cell::Text(text)
                .value()
                .is_some_and(|id: TransactionId| self.transaction_ids.contains(&id)),
            _ => !self.chunks[column as usize].pages.is_empty(),
        }
    }
}

impl Chunk {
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

/// One row group of an open file. Rows are always asked for in rising order.
pub(crate) struct RowGroup<'a> {
    pub(crate) index: &'a RowGroupIndex,
    sums: &'a Sums,
    data: &'a Data,
}

impl RowGroup<'_> {
    /// `false`: statistics or the Bloom filter show that no row has this text in the column.
    pub(crate) fn may_hold(&self, column: Column, needle: &mut Needle) -> Result<bool, Error> {
        let filter = &self.index.chunks[column as usize].bloom_filter;
        let admitted = self.index.admits(column, &needle.text);
        if !admitted || filter.is_empty() {
            return Ok(admitted);
        }
        let size = filter.len() / bloom::BLOCK * bloom::BLOCK;
        let mark = needle
            .mark(size)
            .ok_or_else(|| self.data.damaged("a Bloom filter has an invalid size"))?;
        let start = filter.end as usize - size + mark.offset;
        Ok(mark.is_in(&self.sums.checked(self.data, start..start + bloom::BLOCK)?))
    }

    /// The values in these rows of a column of words, which mostly repeat.
    pub(crate) fn words<T: FromText + Copy>(
        &self,
        column: Column,
        rows: &[usize],
    ) -> Result<Vec<T>, Error> {
        let cells = self.cells(column, rows)?;
        let (mut before, mut word) = (Cell::Null, None);
        let words = (0..rows.len()).map(|place| cells.get(place)).map(|cell| {
            if cell != before {
                (before, word) = (cell, cell.value());
            }
            word
        });
        words.collect::<Option<_>>().ok_or_else(|| self.invalid())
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

    /// The lines in these rows.
    pub(crate) fn lines(&self, rows: &[usize]) -> Result<Vec<Line>, Error> {
        let columns = Column::ALL.iter().map(|column| self.cells(*column, rows));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let line = |place| Line::from_cells(|column| columns[column as usize].get(place));
        (0..rows.len()).map(|place| line(place).ok_or_else(|| self.invalid())).collect()
    }

    /// For a value that its column cannot have.
    pub(crate) fn invalid(&self) -> Error {
        self.data.damaged("a record has an invalid value")
    }

    fn bytes(&self, range: &Range<u32>) -> Result<bytes::Bytes, Error> {
        self.sums.checked(self.data, range.start as usize..range.end as usize)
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
        for run in rows.chunk_by(|row, later| later - row <= GAP_READ) {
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
            for (place, row) in span.enumerate() {
                // A column without nulls has no levels.
                let value = if levels.get(place) == Some(&0) { None } else { values.next() };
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
    /// The value at this place among the chosen rows.
    #[inline]
    pub(crate) fn get(&self, place: usize) -> Cell<'_> {
        match self {
            Self::Nulls => Cell::Null,
            Self::Integers(values) => values[place].map_or(Cell::Null, Cell::Integer),
            Self::Texts(texts) => {
                texts[place].as_ref().map_or(Cell::Null, |it| Cell::Text(it.data()))
            }
        }
    }
}

/// Rows this close together are read in one go, with those between them.
const GAP_READ: usize = 16;
