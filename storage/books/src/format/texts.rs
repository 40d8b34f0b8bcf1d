//! Encodes the pages of a text column.
//!
//! Parquet's library needs a reference-counted buffer for each value, and hashes and compares every
//! one. That costs more than the compression. The library still writes page headers, Bloom filters
//! and the footer, and the tests read every file with it.

use super::SCHEMA;
use super::runs::Runs;
use crate::chunk::Row;
use crate::column::{Cell, Column, ColumnType};
use bytes::Bytes;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::bloom_filter::Sbbf;
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::column::writer::ColumnCloseResult;
use parquet::data_type::ByteArray;
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use std::collections::HashMap;
use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

/// The target false-positive probability of the Bloom filters.
const BLOOM_FPP: f64 = 0.001;
/// Up to this size, scanning a dictionary is faster than hashing.
const LINEAR_SCAN_MAX: usize = 8;
/// Log2 of zstd's hash table size. Similar values are adjacent; distant matches mostly add cost.
const HASH_LOG: u32 = 8;

/// The buffers that all columns share.
pub(super) struct Workspace {
    compressor: Compressor<'static>,
    /// Parquet's definition levels: 0 for null, else 1.
    levels: Runs,
    indexes: Runs,
    values: Vec<u8>,
    page: Vec<u8>,
    compressed: Vec<u8>,
}

impl Workspace {
    pub(super) fn new() -> Result<Self, ParquetError> {
        let mut compressor = Compressor::new(ZstdLevel::default().compression_level())?;
        compressor.set_parameter(CParameter::HashLog(HASH_LOG))?;
        Ok(Self {
            compressor,
            levels: Runs::default(),
            indexes: Runs::default(),
            values: Vec::new(),
            page: Vec::new(),
            compressed: Vec::new(),
        })
    }

    /// Drains the levels and values into a page. Returns it compressed, with its uncompressed size.
    fn take_page(&mut self, has_levels: bool) -> Result<(Bytes, usize), ParquetError> {
        self.page.clear();
        if has_levels {
            self.page.extend([0; 4]);
            self.levels.encode(1, &mut self.page);
            let length = self.page.len() as u32 - 4;
            self.page[..4].copy_from_slice(&length.to_le_bytes());
        }
        self.levels.clear();
        self.page.append(&mut self.values);
        self.compressed.clear();
        self.compressed.reserve(zstd::zstd_safe::compress_bound(self.page.len()));
        self.compressor.compress_to_buffer(&self.page, &mut self.compressed)?;
        Ok((Bytes::copy_from_slice(&self.compressed), self.page.len()))
    }
}

/// One text column of one row group.
pub(super) struct TextColumn<'a> {
    column: Column,
    /// The dictionary, or `None` if the column uses plain encoding.
    dictionary: Option<Dictionary<'a>>,
    bloom_filter: Option<Sbbf>,
    /// The minimum and the maximum value.
    bounds: Option<[&'a [u8]; 2]>,
    rows: u64,
    nulls: u64,
    pages: Vec<CompressedPage>,
}

impl<'a> TextColumn<'a> {
    /// `bloom_rows`: the capacity of an ID column's Bloom filter, if it gets one.
    pub(super) fn new(column: Column, bloom_rows: Option<usize>) -> Result<Self, ParquetError> {
        let is_id = column.holds() == ColumnType::Id;
        let filter = |rows| Sbbf::new_with_ndv_fpp(rows as u64, BLOOM_FPP);
        Ok(Self {
            column,
            dictionary: (!is_id && column != Column::Tags).then(Dictionary::default),
            bloom_filter: bloom_rows.filter(|_| is_id).map(filter).transpose()?,
            bounds: None,
            rows: 0,
            nulls: 0,
            pages: Vec::new(),
        })
    }

    /// Adds a page in which each row is repeated `times` times.
    pub(super) fn add_page(
        &mut self,
        rows: &[Row<'a>],
        times: usize,
        space: &mut Workspace,
    ) -> Result<(), ParquetError> {
        let (column, mut cells) = (self.column, Vec::with_capacity(rows.len()));
        column.specialize(
            #[inline(always)]
            |column| {
                for row in rows {
                    cells.push(if let Cell::Text(text) = row.cell(column) {
                        Some(text)
                    } else {
                        None
                    });
                }
            },
        );
        // Most columns repeat one value many times, so the work is done once for each run.
        for run in cells.chunk_by(|a, b| is_same(*a, *b)) {
            self.add_run(run[0], (run.len() * times) as u32, space);
        }
        if let Some(dictionary) = &self.dictionary {
            let width = (dictionary.values.len().max(2) - 1).ilog2() + 1;
            space.values.push(width as u8);
            space.indexes.encode(width, &mut space.values);
            space.indexes.clear();
        }
        let (buf, size) = space.take_page(column.is_nullable())?;
        let page = Page::DataPage {
            buf,
            num_values: (rows.len() * times) as u32,
            encoding: self.encoding(),
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        self.pages.push(CompressedPage::new(page, size));
        self.rows += (rows.len() * times) as u64;
        Ok(())
    }

    #[inline(always)]
    fn add_run(&mut self, value: Option<&'a [u8]>, count: u32, space: &mut Workspace) {
        space.levels.push(value.is_some().into(), count);
        let Some(text) = value else {
            self.nulls += u64::from(count);
            return;
        };
        match &mut self.dictionary {
            Some(dictionary) => space.indexes.push(dictionary.index(text), count),
            None => (0..count).for_each(|_| put_plain(&mut space.values, text)),
        }
        if let Some(filter) = &mut self.bloom_filter {
            filter.insert(text);
        }
        // The bounds of JSON texts help no query, and may be long.
        if self.column != Column::Tags {
            let [min, max] = self.bounds.get_or_insert([text; 2]);
            if is_less(max, text) {
                *max = text;
            } else if is_less(text, min) {
                *min = text;
            }
        }
    }

    /// Returns the column chunk in the form that a row group writer appends.
    pub(super) fn finish(
        mut self,
        space: &mut Workspace,
    ) -> Result<(Bytes, ColumnCloseResult), ParquetError> {
        let mut sink = TrackedWrite::new(Vec::new());
        let mut writer = SerializedPageWriter::new(&mut sink);
        let (mut data_offset, mut uncompressed) = (0, 0);
        if let Some(dictionary) = &self.dictionary {
            let written = writer.write_page(dictionary.page(space)?)?;
            (data_offset, uncompressed) = (written.compressed_size, written.uncompressed_size);
        }
        for page in self.pages.drain(..) {
            uncompressed += writer.write_page(page)?.uncompressed_size;
        }
        let bytes = Bytes::from(sink.into_inner()?);
        let [min, max] = [0, 1].map(|at| self.bounds.map(|it| ByteArray::from(it[at].to_vec())));
        let metadata = ColumnChunkMetaData::builder(SCHEMA.column(self.column as usize))
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_encodings(vec![Encoding::PLAIN, Encoding::RLE, self.encoding()])
            .set_num_values(self.rows as i64)
            .set_total_compressed_size(bytes.len() as i64)
            .set_total_uncompressed_size(uncompressed as i64)
            .set_dictionary_page_offset(self.dictionary.is_some().then_some(0))
            .set_data_page_offset(data_offset as i64)
            .set_statistics(Statistics::byte_array(min, max, None, Some(self.nulls), false))
            .build()?;
        if let Some(filter) = &mut self.bloom_filter {
            filter.fold_to_target_fpp(BLOOM_FPP);
        }
        let closed = ColumnCloseResult {
            bytes_written: bytes.len() as u64,
            rows_written: self.rows,
            metadata,
            bloom_filter: self.bloom_filter,
            column_index: None,
            offset_index: None,
        };
        Ok((bytes, closed))
    }

    fn encoding(&self) -> Encoding {
        if self.dictionary.is_some() { Encoding::RLE_DICTIONARY } else { Encoding::PLAIN }
    }
}

/// A fast `==`: equal enum names mostly share an address, and different IDs differ at the end.
#[inline(always)]
fn is_same(one: Option<&[u8]>, other: Option<&[u8]>) -> bool {
    match (one, other) {
        (Some(a), Some(b)) => std::ptr::eq(a, b) || a.last() == b.last() && a == b,
        (a, b) => a.is_none() && b.is_none(),
    }
}

/// `a < b`. The first 16 bytes of IDs mostly decide that, without a call to `memcmp`.
#[inline(always)]
fn is_less(a: &[u8], b: &[u8]) -> bool {
    match [a, b].map(|text| text.first_chunk().copied().map(u128::from_be_bytes)) {
        [Some(a), Some(b)] if a != b => a < b,
        _ => a < b,
    }
}

#[inline]
fn put_plain(values: &mut Vec<u8>, text: &[u8]) {
    values.extend_from_slice(&(text.len() as u32).to_le_bytes());
    values.extend_from_slice(text);
}

#[derive(Default)]
struct Dictionary<'a> {
    values: Vec<&'a [u8]>,
    indexes: HashMap<&'a [u8], u32>,
}

impl<'a> Dictionary<'a> {
    fn index(&mut self, text: &'a [u8]) -> u32 {
        if self.values.len() <= LINEAR_SCAN_MAX
            && let Some(index) = self.values.iter().position(|value| *value == text)
        {
            return index as u32;
        }
        *self.indexes.entry(text).or_insert_with(|| {
            self.values.push(text);
            self.values.len() as u32 - 1
        })
    }

    fn page(&self, space: &mut Workspace) -> Result<CompressedPage, ParquetError> {
        self.values.iter().for_each(|value| put_plain(&mut space.values, value));
        let ((buf, size), num_values) = (space.take_page(false)?, self.values.len() as u32);
        let page =
            Page::DictionaryPage { buf, num_values, encoding: Encoding::PLAIN, is_sorted: false };
        Ok(CompressedPage::new(page, size))
    }
}
