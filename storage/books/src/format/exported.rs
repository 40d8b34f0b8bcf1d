//! Reads an export in Parquet. Unlike a file of the books, it has no checksums and no size limit.

use super::cells::{self, Cells};
use super::has_our_columns;
use crate::BookRecord;
use crate::column::Column;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaDataReader, RowGroupMetaData};
use parquet::file::reader::ChunkReader;
use std::fs::File;
use std::io;

/// Calls `each` for the records of an export of final records, in its order, and without their
/// tags. A file that is cut short is an error.
pub fn read_export(file: &File, each: &mut dyn FnMut(&BookRecord)) -> io::Result<()> {
    let footer = ParquetMetaDataReader::new().parse_and_finish(file)?;
    if !has_our_columns(footer.file_metadata().schema_descr()) {
        return Err(io::Error::other("its columns do not match the schema of the books"));
    }
    for group in footer.row_groups() {
        let rows = Vec::from_iter(0..usize::try_from(group.num_rows()).map_err(io::Error::other)?);
        let columns = Column::ALL.iter().map(|column| read_column(file, group, *column, &rows));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        cells::each_record(&columns, rows.len(), |record| each(&record))
            .ok_or_else(|| io::Error::other("a record has an invalid value"))?;
    }
    Ok(())
}

fn read_column(
    file: &File,
    group: &RowGroupMetaData,
    column: Column,
    rows: &[usize],
) -> Result<Cells, ParquetError> {
    let Some(chunk) = group.columns().get(column as usize) else { return Ok(Cells::Nulls) };
    let nulls = chunk.statistics().and_then(|it| it.null_count_opt());
    if column == Column::Tags || nulls == Some(rows.len() as u64) {
        return Ok(Cells::Nulls);
    }
    let (start, length) = chunk.byte_range();
    Cells::decode(column, file.get_bytes(start, length as usize)?, rows.len(), rows)
}
