//! Checks packed records and text pages against the original records and Parquet's own reader.

use super::*;
use crate::column::{Cell, Column, Scratch};
use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::file::writer::SerializedFileWriter;
use parquet::record::Field;

/// A record whose values change every `run` records. Each nullable column has its own pattern.
fn varied(n: u64, run: u64) -> BookRecord {
    let step = (n / run) as usize;
    let has = |bit: u32| step >> bit & 1 == 1;
    let id = |letter: &str| format!("{step}{}", letter.repeat(32))[..1 + step % 32].to_owned();
    BookRecord {
        kind: Kind::ALL[step % Kind::ALL.len()],
        ordinal: step as u8,
        state: State::ALL[step % 4],
        reason: Reason::ALL[step % Reason::ALL.len()],
        method: Method::ALL[step % Method::ALL.len()],
        scene: Scene::ALL[step % Scene::ALL.len()],
        currency: Currency::new([b'A' + (step % 26) as u8, b'B', b'C']).unwrap(),
        amount: i64::MAX - n as i64,
        moved: n as i64,
        net: -(n as i64),
        out_trade_no: OutTradeNo::parse(id("t").as_bytes()).unwrap(),
        out_refund_no: has(0).then(|| OutRefundNo::parse(id("o").as_bytes()).unwrap()),
        charge_no: has(1).then(|| ChannelNo::parse(id("c").as_bytes()).unwrap()),
        refund_no: has(2).then(|| ChannelNo::parse(id("r").as_bytes()).unwrap()),
        channel_ref: has(3).then(|| short(&id("x")[1..])),
        channel: has(4).then_some(step as u16 % 3),
        account: has(0).then(|| format!("account-{step}").into()),
        refund_reason: has(5).then(|| "退".repeat(step % 27).into()),
        tags: (!has(1)).then(|| Tags::new(has(2).then(|| ("note", "\"".repeat(step % 300))))),
        capture_ref: has(2).then(|| short(&format!("A1/{}", step % 1_000))),
        origin: protocol::message::RefundOrigin::from_wire((step % 5) as u8),
        receiver: has(3).then(|| format!("MERCHANT_ID:{step}").into()),
        block: has(6).then_some(step as u64 % 5),
        transaction_id: TransactionId::new(1, n * 333_333_333_331),
        ..payment(&"M".repeat(32), n, MIDNIGHT + n)
    }
}

fn cell(field: &Field) -> Cell<'_> {
    match field {
        Field::Null => Cell::Null,
        Field::Long(value) | Field::TimestampMillis(value) => Cell::Integer(*value),
        Field::Str(text) => Cell::Text(text.as_bytes()),
        other => panic!("no column holds {other:?}"),
    }
}

#[test]
fn every_value_and_statistic_survives_packing_and_encoding() {
    for (count, run) in [(1, 1), (9, 1), (2_500, 1), (1_025, 7), (2_048, 40), (2_100, 1_024)] {
        let records: Vec<_> = (0..count).map(|n| varied(n, run)).collect();
        let mut growing = file(1, &records[..1]);
        records[1..].chunks(700).for_each(|records| growing.extend(records));
        assert_eq!(Vec::from_iter(growing.records()), records);
        let bytes = Bytes::from(growing.encode());
        let decoded = GrowingFile::decode(growing.name(), bytes.clone()).unwrap();
        assert_eq!(Vec::from_iter(decoded.records()), records);

        let reader = SerializedFileReader::new(bytes).unwrap();
        let rows = reader.get_row_iter(None).unwrap().map(|row| row.unwrap().into_columns());
        let rows: Vec<_> = rows.collect();
        assert_eq!(rows.len(), records.len());
        for &column in Column::ALL {
            let cells: Vec<_> = rows.iter().map(|row| cell(&row[column as usize].1)).collect();
            for (cell, record) in cells.iter().zip(&records) {
                assert_eq!(*cell, record.cell(column, &mut Scratch::default()), "{column:?}");
            }
            let known = reader.metadata().row_group(0).column(column as usize);
            let known = known.statistics().unwrap();
            let nulls = cells.iter().filter(|cell| **cell == Cell::Null).count();
            assert_eq!(known.null_count_opt(), Some(nulls as u64), "{column:?}");
            if !column.holds().is_integer() && column != Column::Tags {
                let texts = cells.iter().filter_map(|cell| cell.text().map(str::as_bytes));
                assert_eq!(known.min_bytes_opt(), texts.clone().min(), "{column:?}");
                assert_eq!(known.max_bytes_opt(), texts.max(), "{column:?}");
            }
        }
    }
}

#[test]
fn any_rows_of_a_column_are_read_as_they_were_written() {
    for (run, step) in [(1, 1), (1, 3), (7, 1_023), (40, 1_024), (1_024, 1_799)] {
        let records: Vec<_> = (0..2_900).map(|n| varied(n, run)).collect();
        let (site, rows) = (Site::new(), Vec::from_iter((1_100..2_900).step_by(step)));
        let (stored, data) = site.books.open_file(site.seal(1, &records)).unwrap();
        let read = stored.index.group(0, &data).records(&rows).unwrap();
        assert!(read.iter().eq(rows.iter().map(|row| &records[*row])), "{run} {step}");
    }
}

/// Early releases left the texts to Parquet's library, which may give up a dictionary midway.
#[test]
fn texts_are_read_as_parquets_own_writer_encodes_them() {
    for (run, dictionary_bytes) in [(1, 1 << 20), (1, 2_000), (40, 1 << 20), (5_000, 1 << 20)] {
        let records: Vec<_> = (0..2_500).map(|n| varied(n, run)).collect();
        let mut read = Vec::new();
        let file = written_by_the_library(&records, dictionary_bytes);
        read_export(&file, &mut |record| read.push(record.clone())).unwrap();
        assert_eq!(read, without_tags(&records));
    }
}

fn written_by_the_library(records: &[BookRecord], dictionary_bytes: usize) -> std::fs::File {
    let ours = SerializedFileReader::new(Bytes::from(file(1, records).encode())).unwrap();
    let schema = ours.metadata().file_metadata().schema_descr().root_schema_ptr();
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_dictionary_page_size_limit(dictionary_bytes)
        .set_data_page_row_count_limit(100)
        .set_write_batch_size(100);
    let (out, properties) = (tempfile::tempfile().unwrap(), properties.build().into());
    let mut writer = SerializedFileWriter::new(out, schema, properties).unwrap();
    let mut group = writer.next_row_group().unwrap();
    for &column in Column::ALL {
        let (mut levels, mut integers, mut texts) = (Vec::new(), Vec::new(), Vec::new());
        let mut scratch = Scratch::default();
        for record in records {
            let cell = record.cell(column, &mut scratch);
            levels.push(i16::from(cell != Cell::Null));
            integers.extend(cell.integer::<i64>());
            texts.extend(cell.text().map(ByteArray::from));
        }
        let levels = column.is_nullable().then_some(&levels[..]);
        let mut to = group.next_column().unwrap().unwrap();
        let written = match column.holds().is_integer() {
            true => to.typed::<Int64Type>().write_batch(&integers, levels, None),
            false => to.typed::<ByteArrayType>().write_batch(&texts, levels, None),
        };
        written.and_then(|_| to.close()).unwrap();
    }
    group.close().unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn records_of_one_millisecond_give_equal_bytes_in_any_order() {
    let mut records: Vec<_> = (0..50).map(|n| payment("M1", n, MIDNIGHT + n % 3)).collect();
    records.extend([2, 1].map(|ordinal| refund(&records[0], ordinal, MIDNIGHT)));
    let bytes = file(1, &records).encode();
    records.reverse();
    assert_eq!(file(1, &records).encode(), bytes);
}

#[test]
fn a_tagged_payment_takes_under_200_bytes_of_memory() {
    let records: Vec<_> = (0..2_048).map(|n| payment("M1", n, MIDNIGHT)).collect();
    let bytes: usize = file(1, &records).chunks.iter().map(|chunk| chunk.allocated()).sum();
    assert!(bytes < 200 * records.len(), "{bytes}");
}

#[test]
fn tags_are_sorted_and_the_last_of_equal_names_counts() {
    let tags = Tags::new([("b", "1"), ("a", "\""), ("b", "2")]);
    assert_eq!(tags.as_json(), r#"{"a":"\"","b":"2"}"#);
}
