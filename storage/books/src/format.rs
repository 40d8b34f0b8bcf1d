//! The file format: Parquet, with added checksums that other readers ignore.

mod accounts;
mod bloom;
mod cells;
mod checksums;
mod exported;
mod read;
mod runs;
mod texts;
mod write;

pub(crate) use bloom::Needle;
pub(crate) use cells::Cells;
pub(crate) use checksums::FileData;
pub use exported::read_export;
pub(crate) use read::{Index, RowGroup, RowGroupIndex};
#[cfg(test)]
pub(crate) use write::encode_in_groups;
pub(crate) use write::{Stream, encode};

use crate::column::{Column, ColumnType, FIRST_COLUMNS};
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::{SchemaDescriptor, Type};
use std::sync::{Arc, LazyLock};

/// The number of records per row group, which is the unit that a search reads or skips.
const GROUP_RECORDS: usize = 8_192;
/// The key under which the footer holds the file's own name.
const NAME_KEY: &str = "payswitch.file";

static SCHEMA: LazyLock<SchemaDescriptor> = LazyLock::new(|| {
    let fields = Column::ALL.iter().map(|column| {
        let (physical, logical) = match column.holds() {
            ColumnType::Time => {
                (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS)))
            }
            ColumnType::Integer => (Physical::INT64, None),
            _ => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        };
        let repetition =
            if column.is_nullable() { Repetition::OPTIONAL } else { Repetition::REQUIRED };
        let field = Type::primitive_type_builder(column.name(), physical)
            .with_logical_type(logical)
            .with_repetition(repetition);
        Arc::new(field.build().expect("the types fit each other"))
    });
    let record = Type::group_type_builder("line").with_fields(fields.collect());
    SchemaDescriptor::new(Arc::new(record.build().expect("a group of plain fields is valid")))
});

/// Whether a file has the columns of this release, or those of an earlier or a later one.
fn has_our_columns(schema: &SchemaDescriptor) -> bool {
    let known = schema.columns().len().clamp(FIRST_COLUMNS, Column::ALL.len());
    schema.columns().starts_with(&SCHEMA.columns()[..known])
}
