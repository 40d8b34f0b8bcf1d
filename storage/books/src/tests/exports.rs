//! Tests exports as CSV, JSON and Parquet.

use super::*;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::RowAccessor;

#[test]
fn csv_has_a_header_and_every_value_as_it_is() {
    let site = Site::new();
    let header = "kind,at,created_at,transaction_id,ordinal,mch_id,out_trade_no,out_refund_no,state,\
                  reason,method,scene,currency,amount,moved,net,channel,account,charge_no,refund_no,\
                  channel_ref,refund_reason,tags,block,receiver,capture_ref,origin,provider\r\n";
    assert_eq!(site.export(Format::Csv).unwrap(), header.as_bytes());
    let record = refund(&payment("M1", 3, MIDNIGHT), 1, MIDNIGHT + 16 * HOUR + 5);
    let id = record.transaction_id;
    site.seal(1, &[BookRecord { refund_reason: Some("=太小, \"sorry\"\n".into()), ..record }]);
    let expected = format!(
        "{header}refund,2026-12-18T00:00:00.005+08:00,2026-12-17T23:59:59.965+08:00,{id},1,M1,\
         order-3,r-1,SUCCESS,NONE,WALLET,APP,CNY,250,250,-250,1,1900000109,C3P01,C3R1,R3-1,\
         \"=太小, \"\"sorry\"\"\n\",\"{{\"\"store\"\":\"\"12\"\"}}\",3,,,,\r\n"
    );
    assert_eq!(String::from_utf8(site.export(Format::Csv).unwrap()).unwrap(), expected);
}

#[test]
fn for_spreadsheets_text_stays_text_and_amounts_stay_numbers() {
    let marked = [
        "=1+1", "+1", "-2+3", "@SUM(A1)", " =cmd", "\ta", "\r", "＝1", "'", "007", "1E5", "12-17",
        "12:30", "50%", "(5)",
    ];
    let plain = ["too small", "太小 =1", "a=1", "order-1", "E5", "2 cups"];
    let site = Site::new();
    let record = |(n, reason): (u64, &&str)| BookRecord {
        refund_reason: Some((*reason).into()),
        ..refund(&payment("M1", n, MIDNIGHT), 1, MIDNIGHT)
    };
    let records: Vec<_> = (0..).zip(marked.iter().chain(&plain)).map(record).collect();
    site.seal(1, &records);
    let bytes = site.export(Format::Excel).unwrap();
    let mut reader = csv::Reader::from_reader(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap());
    let rows: Vec<_> = reader.records().map(Result::unwrap).collect();
    let expected = marked.iter().map(|text| format!("'{text}")).chain(plain.map(String::from));
    assert_eq!(Vec::from_iter(rows.iter().map(|row| &row[21])), Vec::from_iter(expected));
    let id = format!("'{}", records[0].transaction_id);
    assert_eq!([&rows[0][3], &rows[0][15], &rows[0][17]], [&id, "-250", "'1900000109"]);
    assert_eq!(
        Vec::from_iter(reader.headers().unwrap())[23..],
        ["block", "amount_decimal", "net_decimal", "receiver", "capture_ref", "origin", "provider"]
    );
    assert_eq!([&rows[0][24], &rows[0][25]], ["2.50", "-2.50"]);
}

#[test]
fn parquet_and_json_are_streamed_and_hold_every_record() {
    let mut site = Site::new();
    let rows = |bytes: Vec<u8>| {
        let reader = SerializedFileReader::new(bytes::Bytes::from(bytes)).unwrap();
        let rows = reader.get_row_iter(None).unwrap().map(Result::unwrap);
        Vec::from_iter(rows.map(|row| row.get_string(6).unwrap().clone()))
    };
    assert!(rows(site.export(Format::Parquet).unwrap()).is_empty());

    let records: Vec<_> = (0..34_000).map(|n| payment("M1", n, MIDNIGHT + n)).collect();
    site.seal(1, &records[..100]);
    site.live.growing.push(file(100, &records[100..]));
    let query =
        ExportQuery { filter: Filter::default(), zone: Zone::Fixed(0), format: Format::Parquet };
    let mut pieces: Vec<_> = site.view().export(&query).map(Result::unwrap).collect();
    pieces.retain(|piece| !piece.is_empty());
    assert_eq!(pieces.len(), 2);
    assert!(
        rows(pieces.concat()).iter().eq(records.iter().map(|record| record.out_trade_no.as_str()))
    );

    site.live.growing.clear();
    let json = String::from_utf8(site.export(Format::Jsonl).unwrap()).unwrap();
    let read = json.lines().map(|record| serde_json::from_str::<BookRecord>(record).unwrap());
    assert_eq!(Vec::from_iter(read), records[..100]);
}

#[test]
fn an_export_in_parquet_is_read_whole_or_not_at_all() {
    let read = |bytes: &[u8]| {
        let (mut file, mut records) = (tempfile::tempfile().unwrap(), Vec::new());
        std::io::Write::write_all(&mut file, bytes).unwrap();
        read_export(&file, &mut |record| records.push(record.clone())).map(|()| records)
    };
    let mut site = Site::new();
    assert!(read(&site.export(Format::Parquet).unwrap()).unwrap().is_empty());

    let mut records: Vec<_> = (0..34_000).map(|n| payment("M1", n, MIDNIGHT + n)).collect();
    records.push(refund(&records[0], 1, MIDNIGHT + HOUR));
    site.seal(1, &records[..100]);
    site.live.growing.push(file(100, &records[100..]));
    let bytes = site.export(Format::Parquet).unwrap();
    assert!(read(&bytes).unwrap() == without_tags(&records));
    for length in [0, 4, bytes.len() / 2, bytes.len() - 1] {
        assert!(read(&bytes[..length]).is_err(), "{length}");
    }
}

#[test]
fn a_spreadsheet_that_splits_at_semicolons_or_tabs_finds_no_formula() {
    let site = Site::new();
    let (refund_reason, tags) = ("a;=1+1;b; c\t@d\n -e;\"+f", Tags::new([("store", "g;=2+2;")]));
    let record = refund(&payment("M1", 1, MIDNIGHT), 1, MIDNIGHT);
    site.seal(
        1,
        &[BookRecord { refund_reason: Some(refund_reason.into()), tags: Some(tags), ..record }],
    );
    let file = String::from_utf8(site.export(Format::Excel).unwrap()).unwrap();
    assert!(file.contains("a;'=1+1;b; c\t'@d\n' -e;'\"\"+f"), "{file}");
    assert!(file.contains("g;'=2+2;"), "{file}");
}
