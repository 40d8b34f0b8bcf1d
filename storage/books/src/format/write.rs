//! Writes records as Parquet: a file of the books, or the stream of an export.

use super::checksums::Checksums;
use super::texts::{TextColumn, Workspace};
use super::{GROUP_RECORDS, NAME_KEY, SCHEMA};
use crate::chunk::{self, Chunk, Row};
use crate::column::{Cell, Column, ColumnType};
use crate::{FileName, Position};
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::Int64Type;
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use std::collections::HashMap;
use std::iter::repeat_n;
use std::sync::Arc;
use storage::pace::pause_point;

/// Encodes a whole file. The bytes do not depend on the order of the records.
pub(crate) fn encode(name: FileName, chunks: &[Arc<Chunk>]) -> Vec<u8> {
    encode_in_groups(name, chunks, GROUP_RECORDS)
}

pub(crate) fn encode_in_groups(
    name: FileName,
    chunks: &[Arc<Chunk>],
    group_records: usize,
) -> Vec<u8> {
    let rows = sorted(chunks);
    let properties = properties()
        .set_key_value_metadata(Some(vec![KeyValue::new(NAME_KEY.into(), name.to_string())]))
        // Small pages let a search for a few records decompress little else.
        .set_data_page_row_count_limit(PAGE_RECORDS)
        .set_write_batch_size(PAGE_RECORDS);
    let write = || {
        let bytes = Vec::with_capacity(rows.len() * RECORD_BYTES);
        let mut stream = Stream::with(properties, bytes)?;
        for group in rows.chunks(group_records) {
            stream.write_group(group, PAGE_RECORDS, Some(group.len()))?;
        }
        stream.finish()
    };
    let mut bytes = write().expect("lines fit the schema, and memory takes every write");
    Checksums::insert(&mut bytes);
    bytes
}

/// Sorts by merchant, then by position. This is cheap, as records arrive almost in time order.
fn sorted(chunks: &[Arc<Chunk>]) -> Vec<Row<'_>> {
    let mut merchants: HashMap<&[u8], Vec<(Position, Row<'_>)>> = HashMap::new();
    for (at, row) in chunk::rows(chunks).enumerate() {
        if at % PAGE_RECORDS == 0 {
            pause_point();
        }
        merchants.entry(row.mch_id()).or_default().push((row.position(), row));
    }
    let mut merchants = Vec::from_iter(merchants);
    merchants.sort_unstable_by_key(|(mch_id, _)| *mch_id);
    let mut all = Vec::with_capacity(chunks.iter().map(|chunk| chunk.len()).sum());
    for (_, mut rows) in merchants {
        pause_point();
        rows.sort_by_key(|(position, _)| position.at);
        for simultaneous in rows.chunk_by_mut(|a, b| a.0.at == b.0.at) {
            simultaneous.sort_by_key(|(position, _)| *position);
        }
        all.extend(rows.iter().map(|(_, row)| *row));
    }
    all
}

/// A Parquet file whose first bytes can be sent before its last records are known.
pub(crate) struct Stream(SerializedFileWriter<Vec<u8>>);

impl Stream {
    pub(crate) fn new() -> Result<Self, ParquetError> {
        Self::with(properties(), Vec::new())
    }

    fn with(properties: WriterPropertiesBuilder, bytes: Vec<u8>) -> Result<Self, ParquetError> {
        let properties = Arc::new(properties.build());
        SerializedFileWriter::new(bytes, SCHEMA.root_schema_ptr(), properties).map(Self)
    }

    /// Adds one row group.
    pub(crate) fn write(&mut self, rows: &[Row<'_>]) -> Result<(), ParquetError> {
        self.write_group(rows, GROUP_RECORDS, None)
    }

    fn write_group(
        &mut self,
        rows: &[Row<'_>],
        page_records: usize,
        bloom_rows: Option<usize>,
    ) -> Result<(), ParquetError> {
        let mut space = Workspace::new()?;
        // The copies are declared first, because the buffers borrow from them.
        let mut copies = vec![None; rows.len().div_ceil(page_records)];
        let buffers = Column::ALL.iter().map(|&column| match column.holds().is_integer() {
            true => Ok(Buffer::Integers(Integers::new(column, rows.len()))),
            false => TextColumn::new(column, bloom_rows).map(Buffer::Texts),
        });
        let mut buffers = buffers.collect::<Result<Vec<_>, _>>()?;
        for (page, copy) in rows.chunks(page_records).zip(&mut copies) {
            let copy = &*copy.insert(Chunk::gather(page));
            let page = &Vec::from_iter((0..copy.len()).map(|row| copy.row(row)))[..];
            let varying = chunk::varying_columns(page);
            for (column, buffer) in buffers.iter_mut().enumerate() {
                let (rows, times) =
                    if varying >> column & 1 == 1 { (page, 1) } else { (&page[..1], page.len()) };
                match buffer {
                    Buffer::Integers(integers) => integers.add(rows, times),
                    Buffer::Texts(texts) => texts.add_page(rows, times, &mut space)?,
                }
            }
            // Pausing between columns instead would evict the page's rows from the CPU cache.
            pause_point();
        }
        let mut group = self.0.next_row_group()?;
        for buffer in buffers {
            pause_point();
            match buffer {
                Buffer::Integers(integers) => {
                    integers.write(group.next_column()?.expect("the schema has every column"))?;
                }
                Buffer::Texts(texts) => {
                    let (bytes, closed) = texts.finish(&mut space)?;
                    group.append_column(&bytes, closed)?;
                }
            }
        }
        group.close().map(drop)
    }

    /// Returns the bytes written since the last call.
    pub(crate) fn take(&mut self) -> Result<Vec<u8>, ParquetError> {
        self.0.flush()?;
        Ok(std::mem::take(self.0.inner_mut()))
    }

    /// Writes the footer and returns the remaining bytes.
    pub(crate) fn finish(self) -> Result<Vec<u8>, ParquetError> {
        self.0.into_inner()
    }
}

/// The values of one column of one row group.
enum Buffer<'a> {
    Integers(Integers),
    Texts(TextColumn<'a>),
}

struct Integers {
    column: Column,
    /// Parquet's definition levels: 0 for null, else 1.
    levels: Vec<i16>,
    values: Vec<i64>,
}

impl Integers {
    fn new(column: Column, rows: usize) -> Self {
        Self { column, levels: Vec::with_capacity(rows), values: Vec::with_capacity(rows) }
    }

    /// Adds the rows, or a single row repeated `times` times.
    fn add(&mut self, rows: &[Row<'_>], times: usize) {
        let (start, before) = (self.levels.len(), self.values.len());
        self.levels.resize(start + rows.len(), 1);
        self.column.specialize(
            #[inline(always)]
            |column| {
                for (row, level) in rows.iter().zip(&mut self.levels[start..]) {
                    match row.cell(column) {
                        Cell::Integer(value) if column != Column::At || row.state().is_final() => {
                            self.values.push(value);
                        }
                        _ => *level = 0,
                    }
                }
            },
        );
        self.levels.extend(repeat_n(self.levels[start], times - 1));
        if let Some(&value) = self.values.get(before) {
            self.values.extend(repeat_n(value, times - 1));
        }
    }

    fn write(self, mut to: SerializedColumnWriter<'_>) -> Result<(), ParquetError> {
        let levels = self.column.is_nullable().then_some(&self.levels[..]);
        to.typed::<Int64Type>().write_batch(&self.values, levels, None)?;
        to.close()
    }
}

fn properties() -> WriterPropertiesBuilder {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    for &column in Column::ALL {
        if column.holds() == ColumnType::Time
            || matches!(column, Column::Amount | Column::Moved | Column::Net | Column::Block)
        {
            properties = properties
                .set_column_dictionary_enabled(column.name().into(), false)
                .set_column_encoding(column.name().into(), Encoding::DELTA_BINARY_PACKED);
        }
    }
    properties
}

const PAGE_RECORDS: usize = 1_024;
/// A slight overestimate of a typical record's size in a file.
const RECORD_BYTES: usize = 64;
