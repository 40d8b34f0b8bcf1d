//! Writes lines as Parquet: a file of the books, or the stream of an export.

use super::sums::Sums;
use super::{GROUP_LINES, NAME_KEY, SCHEMA};
use crate::column::{Cell, Column, Holds, Scratch};
use crate::{FileName, Line};
use bytes::Bytes;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType, Int64Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use protocol::id::ShortText;
use std::sync::Arc;

/// A whole file. Equal lines give equal bytes, in whatever order they come.
pub(crate) fn encode<'a>(name: FileName, lines: impl Iterator<Item = &'a Line>) -> Vec<u8> {
    encode_in_groups(name, lines, GROUP_LINES)
}

pub(crate) fn encode_in_groups<'a>(
    name: FileName,
    lines: impl Iterator<Item = &'a Line>,
    group_lines: usize,
) -> Vec<u8> {
    let mut lines: Vec<_> = lines.collect();
    lines.sort_by_cached_key(|line| (padded(line.mch_id.as_bytes()), line.position()));
    let mut properties = properties()
        .set_key_value_metadata(Some(vec![KeyValue::new(NAME_KEY.into(), name.to_string())]))
        // A search that wants a few lines unpacks only their pages.
        .set_data_page_row_count_limit(PAGE_LINES)
        .set_write_batch_size(PAGE_LINES);
    for column in Column::ALL.iter().filter(|column| column.holds() == Holds::Number) {
        properties = properties
            .set_column_bloom_filter_fpp(column.name().into(), BLOOM_FALSE)
            .set_column_bloom_filter_max_ndv(column.name().into(), group_lines as u64);
    }
    let write = || {
        let mut stream = Stream::with(properties)?;
        lines.chunks(group_lines).try_for_each(|group| stream.write(group))?;
        stream.finish()
    };
    let mut bytes = write().expect("lines fit the schema, and memory takes every write");
    Sums::insert(&mut bytes);
    bytes
}

/// Sorts like the text itself, and so like Parquet's statistics.
fn padded(text: &[u8]) -> [u128; 2] {
    let mut bytes = [0; 32];
    bytes[..text.len()].copy_from_slice(text);
    [0, 16].map(|at| u128::from_be_bytes(std::array::from_fn(|byte| bytes[at + byte])))
}

/// A Parquet file whose first bytes can leave before its last lines are known.
pub(crate) struct Stream(SerializedFileWriter<Vec<u8>>);

impl Stream {
    pub(crate) fn new() -> Result<Self, ParquetError> {
        Self::with(properties())
    }

    fn with(properties: WriterPropertiesBuilder) -> Result<Self, ParquetError> {
        let properties = Arc::new(properties.build());
        SerializedFileWriter::new(Vec::new(), SCHEMA.root_schema_ptr(), properties).map(Self)
    }

    /// Adds one row group.
    pub(crate) fn write(&mut self, lines: &[&Line]) -> Result<(), ParquetError> {
        let mut buffers: Vec<_> =
            Column::ALL.iter().map(|it| Buffer::new(*it, lines.len())).collect();
        let mut scratch = Scratch::default();
        // Sorted lines lie all over the memory. A few at a time are fetched side by side, and stay
        // in the cache for all columns.
        for few in lines.chunks(64) {
            for (column, buffer) in Column::ALL.iter().zip(&mut buffers) {
                few.iter().for_each(|line| buffer.push(line.cell(*column, &mut scratch)));
            }
        }
        let mut group = self.0.next_row_group()?;
        for (column, buffer) in Column::ALL.iter().zip(buffers) {
            let mut writer = group.next_column()?.expect("the schema has every column");
            buffer.write(*column, &mut writer)?;
            writer.close()?;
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
struct Buffer {
    /// Parquet's definition levels: 0 for null, else 1.
    levels: Vec<i16>,
    integers: Vec<i64>,
    texts: Vec<u8>,
    text_lengths: Vec<usize>,
}

impl Buffer {
    fn new(column: Column, rows: usize) -> Self {
        let (integers, texts) = if column.holds().is_integer() { (rows, 0) } else { (0, rows) };
        Self {
            levels: Vec::with_capacity(rows),
            integers: Vec::with_capacity(integers),
            texts: Vec::with_capacity(texts * ShortText::MAX),
            text_lengths: Vec::with_capacity(texts),
        }
    }

    fn push(&mut self, cell: Cell<'_>) {
        self.levels.push((!matches!(cell, Cell::Null)).into());
        match cell {
            Cell::Null => {}
            Cell::Integer(value) => self.integers.push(value),
            Cell::Text(text) => {
                self.texts.extend_from_slice(text);
                self.text_lengths.push(text.len());
            }
        }
    }

    fn write(self, column: Column, to: &mut SerializedColumnWriter) -> Result<(), ParquetError> {
        let levels = column.is_nullable().then_some(&self.levels[..]);
        if column.holds().is_integer() {
            return to.typed::<Int64Type>().write_batch(&self.integers, levels, None).map(drop);
        }
        let mut rest = Bytes::from(self.texts);
        let texts: Vec<ByteArray> =
            self.text_lengths.iter().map(|length| rest.split_to(*length).into()).collect();
        to.typed::<ByteArrayType>().write_batch(&texts, levels, None).map(drop)
    }
}

fn properties() -> WriterPropertiesBuilder {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    for &column in Column::ALL {
        let encoding = match (column, column.holds()) {
            (Column::Amount | Column::Moved | Column::Net | Column::Block, _)
            | (_, Holds::Time) => Encoding::DELTA_BINARY_PACKED,
            (Column::Tags, _) | (_, Holds::Number) => Encoding::PLAIN,
            _ => continue,
        };
        properties = properties
            .set_column_dictionary_enabled(column.name().into(), false)
            .set_column_encoding(column.name().into(), encoding);
    }
    properties
}

const PAGE_LINES: usize = 1_024;
/// How often a Bloom filter admits a number that its row group lacks.
const BLOOM_FALSE: f64 = 0.001;
