//! Writes lines as Parquet: a file of the books, or the stream of an export.

use super::sums::Sums;
use super::texts::{Texts, Workspace};
use super::{GROUP_LINES, NAME_KEY, SCHEMA};
use crate::chunk::{self, Chunk, Row};
use crate::column::{Cell, Column, Holds};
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

/// A whole file. Equal lines give equal bytes, in whatever order they come.
pub(crate) fn encode(name: FileName, chunks: &[Arc<Chunk>]) -> Vec<u8> {
    encode_in_groups(name, chunks, GROUP_LINES)
}

pub(crate) fn encode_in_groups(
    name: FileName,
    chunks: &[Arc<Chunk>],
    group_lines: usize,
) -> Vec<u8> {
    let rows = sorted(chunks);
    let properties = properties()
        .set_key_value_metadata(Some(vec![KeyValue::new(NAME_KEY.into(), name.to_string())]))
        // A search that wants a few lines unpacks only their pages.
        .set_data_page_row_count_limit(PAGE_LINES)
        .set_write_batch_size(PAGE_LINES);
    let write = || {
        let bytes = Vec::with_capacity(rows.len() * LINE_BYTES);
        let mut stream = Stream::with(properties, bytes)?;
        for group in rows.chunks(group_lines) {
            stream.write_group(group, PAGE_LINES, Some(group.len()))?;
        }
        stream.finish()
    };
    let mut bytes = write().expect("lines fit the schema, and memory takes every write");
    Sums::insert(&mut bytes);
    bytes
}

/// By merchant, then by position. Lines arrive almost in order of time, so little is compared.
fn sorted(chunks: &[Arc<Chunk>]) -> Vec<Row<'_>> {
    let mut merchants: HashMap<&[u8], Vec<(Position, Row<'_>)>> = HashMap::new();
    for (at, row) in chunk::rows(chunks).enumerate() {
        if at % PAGE_LINES == 0 {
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

/// A Parquet file whose first bytes can leave before its last lines are known.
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
        self.write_group(rows, GROUP_LINES, None)
    }

    fn write_group(
        &mut self,
        rows: &[Row<'_>],
        page_lines: usize,
        bloom_rows: Option<usize>,
    ) -> Result<(), ParquetError> {
        let mut space = Workspace::new()?;
        // The buffers borrow from them.
        let mut copies = vec![None; rows.len().div_ceil(page_lines)];
        let buffers = Column::ALL.iter().map(|&column| match column.holds().is_integer() {
            true => Ok(Buffer::Integers(Integers::new(column, rows.len()))),
            false => Texts::new(column, bloom_rows).map(Buffer::Texts),
        });
        let mut buffers = buffers.collect::<Result<Vec<_>, _>>()?;
        for (page, copy) in rows.chunks(page_lines).zip(&mut copies) {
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
            // Not between columns: the page's rows would leave the cache.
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

    /// The bytes since the last call.
    pub(crate) fn take(&mut self) -> Result<Vec<u8>, ParquetError> {
        self.0.flush()?;
        Ok(std::mem::take(self.0.inner_mut()))
    }

    /// The remaining bytes.
    pub(crate) fn finish(self) -> Result<Vec<u8>, ParquetError> {
        self.0.into_inner()
    }
}

/// The values of one column of one row group.
enum Buffer<'a> {
    Integers(Integers),
    Texts(Texts<'a>),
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

    /// Adds the rows, or a single one so many times.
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
        if column.holds() == Holds::Time
            || matches!(column, Column::Amount | Column::Moved | Column::Net | Column::Block)
        {
            properties = properties
                .set_column_dictionary_enabled(column.name().into(), false)
                .set_column_encoding(column.name().into(), Encoding::DELTA_BINARY_PACKED);
        }
    }
    properties
}

const PAGE_LINES: usize = 1_024;
/// A little more than a typical line takes in a file.
const LINE_BYTES: usize = 64;
