//! Tests the files on disk: their format, seals (signatures), corruption and deletion.

use super::*;
use parquet::file::reader::{FileReader, SerializedFileReader};
use std::fs;

fn payments(sequences: std::ops::Range<u64>) -> Vec<BookRecord> {
    sequences.map(|n| payment("M1", n, MIDNIGHT + n)).collect()
}

#[test]
fn a_file_is_plain_parquet_with_sorted_row_groups_and_bloom_filters() {
    let site = Site::new();
    let shard = mch("M1").shard(SHARDS);
    let merchants: Vec<_> =
        (0..40).map(|n| format!("M{n}")).filter(|id| mch(id).shard(SHARDS) == shard).collect();
    let record = |n: u64| match payment(&merchants[n as usize % merchants.len()], n, MIDNIGHT + n) {
        paid if n.is_multiple_of(3) => BookRecord { tags: None, ..refund(&paid, 1, paid.at) },
        paid => paid,
    };
    let records: Vec<_> = (0..9_000).map(record).collect();
    let name = site.seal(77, &records);
    assert_eq!(name.to_string(), format!("day=2026-12-17/s00{shard}-000000000077.parquet"));
    assert_eq!(site.records().unwrap(), records);
    assert!(site.books.read(name).unwrap().records().eq(records.clone()));
    // These rows are far apart, so they span several pages of each column.
    let few = Filter {
        out_refund_no: records[0].out_refund_no,
        mch: Some(mch("M1")),
        ..Filter::default()
    };
    let few_records = records.iter().filter(|record| few.matches(record));
    assert!(site.view().all(&few).unwrap().iter().eq(few_records));
    for record in records.iter().step_by(499) {
        let filter = Filter { reference: record.channel_ref, ..Filter::default() };
        assert_eq!(site.view().all(&filter).unwrap(), std::slice::from_ref(record));
    }

    // The Bloom filters rule out nearly every row group that lacks an ID.
    let (stored, data) = site.books.open_file(name).unwrap();
    let admitted = (0..2_000).filter(|n| {
        let needle = &mut format::Needle::new(&format!("other-{n}"));
        stored.index.group(0, &data).may_contain(column::Column::ChannelRef, needle).unwrap()
    });
    assert!(admitted.count() < 10);

    let reader = SerializedFileReader::new(fs::File::open(site.books.path(name)).unwrap()).unwrap();
    let groups = reader.metadata().row_groups();
    assert_eq!(Vec::from_iter(groups.iter().map(|group| group.num_rows())), [8_192, 808]);
    let filtered = groups[0].columns().iter().filter(|it| it.bloom_filter_offset().is_some());
    assert_eq!(
        Vec::from_iter(filtered.map(|column| column.column_path().string())).join(" "),
        "transaction_id out_trade_no out_refund_no charge_no refund_no channel_ref capture_ref"
    );
    let order = reader.get_row_iter(None).unwrap().map(|row| {
        use parquet::record::RowAccessor;
        let row = row.unwrap();
        (row.get_string(5).unwrap().clone(), row.get_timestamp_millis(1).unwrap())
    });
    assert!(Vec::from_iter(order).is_sorted());
}

#[test]
fn after_one_search_each_account_reads_only_its_own_row_groups() {
    const ACCOUNTS: u64 = 200;
    let site = Site::new();
    let record = |n: u64| BookRecord {
        mch_id: mch(&format!("M{:03}", n % ACCOUNTS)),
        account: Some(format!("{}/7/app", n % ACCOUNTS).into()),
        ..payment("M1", n, MIDNIGHT + n)
    };
    let records: Vec<_> = (0..10 * ACCOUNTS).map(record).collect();
    let name = site.seal(1, &records);
    // Each of the 20 row groups has ten merchants.
    let bytes = format::encode_in_groups(name, &chunk::pack(&records), 100);
    fs::write(site.books.path(name), bytes).unwrap();
    let of = |account: &str| Filter { account: Some(account.into()), ..Filter::default() };
    let groups =
        |filter: &Filter| site.view().runs(name.day, &search::Search::new(filter)).unwrap().len();
    assert_eq!(groups(&of("0")), 20);
    assert_eq!(site.view().all(&of("0")).unwrap().len(), 10);

    let mut read = 0;
    for account in 0..ACCOUNTS {
        let filter = of(&format!("{account}{}", ["", "/7", "/7/app"][account as usize % 3]));
        let expected = Vec::from_iter(records.iter().filter(|it| filter.matches(it)).cloned());
        assert_eq!((expected.len(), site.view().all(&filter).unwrap()), (10, expected));
        read += groups(&filter);
    }
    // A Bloom filter admits a few row groups in vain.
    assert!((200..250).contains(&read), "{read}");

    let moved = [BookRecord { account: Some("new".into()), ..record(0) }];
    site.seal(1, &moved);
    assert_eq!(site.view().all(&of("new")).unwrap(), moved, "the file was replaced");
}

#[test]
fn a_card_payment_is_found_by_either_part_of_its_reference() {
    let (site, mut records) = (Site::new(), payments(0..3));
    for record in &mut records[1..] {
        record.channel_ref = Some(short("A1B2C3/636112000001"));
        record.capture_ref = Some(short("A1B2C3/636113000002"));
    }
    records[1].method = Method::Card;
    site.seal(1, &records);
    let view = site.books.view(LiveState::default());
    for (part, count) in [("A1B2C3", 1), ("636112000001", 1), ("636113000002", 1), ("636112", 0)] {
        let filter = Filter { card_ref: Some(short(part)), ..Filter::default() };
        assert_eq!(view.all(&filter).unwrap(), records[1..1 + count], "{part}");
        assert_eq!(records.iter().filter(|record| filter.matches(record)).count(), count, "{part}");
    }
}

#[test]
fn a_payment_is_found_by_the_end_of_either_id() {
    let (site, mut records) = (Site::new(), payments(0..3));
    records[1].channel_ref = Some(short("420077779876"));
    site.seal(1, &records);
    let (view, id) = (site.books.view(LiveState::default()), records[1].transaction_id.to_string());
    for (end, count) in [("9876", 1), (&id[14..], 1), ("7777", 0)] {
        let filter = Filter { id_suffix: Some(short(end)), ..Filter::default() };
        assert_eq!(view.all(&filter).unwrap(), records[1..1 + count], "{end}");
        assert_eq!(records.iter().filter(|record| filter.matches(record)).count(), count, "{end}");
    }
}

#[test]
fn equal_records_give_equal_bytes_and_a_snapshot_stays_as_it_was() {
    let mut records = payments(0..700);
    let mut growing = file(1, &records[..600]);
    let snapshot = growing.clone();
    records[600..].iter().for_each(|record| growing.push(record.clone()));
    assert_eq!((snapshot.len(), snapshot.records().count(), growing.len()), (600, 600, 700));

    let restored = GrowingFile::decode(growing.name(), growing.encode().into()).unwrap();
    assert!(restored.records().eq(records.clone()));
    records.reverse();
    assert_eq!(file(1, &records).encode(), growing.encode());
}

#[test]
fn no_bit_flip_or_truncation_silently_changes_a_result() {
    let site = Site::new();
    let records = payments(0..400);
    let name = site.seal(1, &records);
    let path = site.books.path(name);
    let good = fs::read(&path).unwrap();
    let lookup = Filter { any_id: records[7].channel_ref, ..Filter::default() };
    let totals = site.totals().unwrap();
    let named = |error: Error| {
        assert!(matches!(&error, Error::Damaged { file, .. } if *file == path), "{error}");
    };
    // The footer and the checksums are the last kilobytes.
    let offsets =
        (0..good.len()).filter(|at| at % 97 == 0 || good.len() - at < 3_000 && at % 5 == 0);
    let flipped = offsets.chain(good.len() - 8..good.len()).map(|at| {
        let mut bytes = good.clone();
        bytes[at] ^= 1 << (at % 8);
        bytes
    });
    let cut = [0, 3, 8, 20, good.len() / 2, good.len() - 1].map(|length| good[..length].to_vec());
    for bytes in flipped.chain(cut) {
        fs::write(&path, bytes).unwrap();
        let view = Books::open(site.books.dir()).unwrap().view(LiveState::default());
        let query = TotalsQuery { filter: Filter::default(), zone: Zone::Fixed(0), by: None };
        view.totals(&query).finish().map_or_else(named, |result| assert_eq!(result, totals));
        view.all(&lookup).map_or_else(named, |found| assert_eq!(found, records[7..8]));
        named(site.books.read(name).unwrap_err());
    }
    assert!(site.problems()[0].ends_with("is damaged: its SHA-256 does not match its seal"));
}

#[test]
fn a_seal_without_its_file_fails_every_query_that_needs_it() {
    let site = Site::new();
    site.seal(1, &payments(0..3));
    let path = site.books.path(site.seal(4, &payments(3..6)));
    assert_eq!(site.records().unwrap().len(), 6);
    fs::remove_file(&path).unwrap();
    let missing = format!("{} is missing: only its seal (signature file) exists", path.display());
    let page = site.view().page(&ListQuery::of(Filter::default()), None);
    for error in [site.totals().err(), page.err(), site.export(Format::Csv).err()] {
        assert_eq!(error.unwrap().to_string(), missing);
    }
    assert_eq!(site.problems(), [missing]);
    let other_day = Filter { from: Some(MIDNIGHT + 24 * HOUR), ..Filter::default() };
    assert_eq!(site.view().all(&other_day).unwrap(), []);
}

#[test]
fn a_copy_under_another_name_never_counts() {
    let site = Site::new();
    let name = site.seal(1, &payments(0..3));
    let path = site.books.path(name);
    fs::copy(&path, path.with_file_name("copy.parquet")).unwrap();
    assert_eq!(site.records().unwrap().len(), 3);
    assert!(
        site.problems()[0]
            .contains("copy.parquet is damaged: payswitch did not write this file name")
    );

    fs::copy(&path, site.books.path(FileName { part: Part::Block(2), ..name })).unwrap();
    let error = site.totals().unwrap_err().to_string();
    assert!(
        error.ends_with(&format!("2.parquet is damaged: it was written as \"{name}\"")),
        "{error}"
    );
}

#[test]
fn a_scan_keeps_its_version_of_a_growing_file_and_detects_a_deleted_day() {
    let site = Site::new();
    site.books.write(&file(1, &payments(0..3))).unwrap();
    site.seal(9, &[payment("M1", 9, MIDNIGHT + 24 * HOUR)]);
    let mut scan = site.view().scan(&Filter::default());
    assert_eq!(scan.by_ref().take(2).map(|records| records.unwrap().len()).sum::<usize>(), 0);
    site.books.write(&file(1, &payments(0..5))).unwrap();
    assert_eq!(scan.next().unwrap().unwrap(), payments(0..3));
    assert_eq!(site.records().unwrap().len(), 6);

    let day = Day::of(MIDNIGHT);
    assert_eq!(site.books.delete_before(day.plus(1)).unwrap(), [day]);
    assert_eq!(site.records().unwrap().len(), 1);
    site.books.delete_before(day.plus(2)).unwrap();
    assert!(matches!(scan.next(), Some(Err(Error::Changed { .. }))));
    assert!(scan.next().is_none());
    assert_eq!(fs::read_dir(site.books.dir().join("lines")).unwrap().count(), 0);
}

#[test]
fn verify_distinguishes_growing_files_from_missing_or_invalid_seals() {
    let site = Site::new();
    let (first, second) = (site.seal(1, &payments(0..3)), site.seal(4, &payments(3..6)));
    let growing = file(7, &payments(6..9));
    site.books.write(&growing).unwrap();
    let verified = site.books.verify(&site.books.keys().unwrap()).unwrap();
    assert_eq!((verified.sealed, verified.records, verified.problems.len()), (2, 6, 0));
    assert_eq!(verified.growing, [growing.name()]);

    let seal = site.books.seal_path(first);
    assert!(seal.ends_with(format!("_{}.jws", first.file())));
    fs::copy(site.books.seal_path(second), &seal).unwrap();
    assert!(site.problems()[0].ends_with(&format!("its seal belongs to another file, {second}")));
    site.books.seal(&file(1, &payments(0..2)), CHAIN, &ReceiptKey::from_seed([2; 32])).unwrap();
    assert!(site.problems()[0].ends_with("is not in the key set"));
    site.books.write(&file(1, &payments(0..2))).unwrap();
    assert!(site.problems()[0].contains("has no seal"));
}

#[test]
fn startup_removes_the_leftovers_of_a_crash() {
    let site = Site::new();
    let name = site.seal(1, &payments(0..3));
    let leftovers = [
        site.books.path(name).with_file_name(format!(".{}.tmp", name.file())),
        site.books.dir().join("lines/.day=2026-12-01.tmp/s000-fill-1.parquet"),
    ];
    for path in &leftovers {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "half").unwrap();
    }
    assert_eq!((site.records().unwrap().len(), site.problems().len()), (3, 0));
    Books::create(site.books.dir()).unwrap();
    assert!(!leftovers.iter().any(|path| path.exists()));
    assert_eq!(site.books.files(name.day).unwrap(), [ListedFile { name, sealed: true }]);

    let fill = site.books.next_backfill(name.day, name.shard).unwrap();
    site.books.seal(&GrowingFile::new(fill), CHAIN, &key()).unwrap();
    assert_eq!(site.books.next_backfill(name.day, name.shard).unwrap().part, Part::Backfill(2));
    assert_eq!(site.records().unwrap().len(), 3);
}

#[test]
fn moving_lost_records_keeps_them_and_is_idempotent() {
    let site = Site::new();
    let name = site.seal(0, &payments(0..3));
    site.seal(3, &payments(3..6));
    site.books.write(&file(6, &payments(6..9))).unwrap();
    let scope = LossScope { shard: name.shard, since: name.day, label: "restore", chain: CHAIN };
    let lose =
        |after| site.books.move_lost(&scope, |record| record.block > Some(after), &key()).unwrap();
    assert_eq!([lose(4), lose(4), lose(3)], [4, 0, 1]);
    assert_eq!((site.records().unwrap(), site.problems()), (payments(0..4), vec![]));

    let lost = |block| {
        let name = FileName { part: Part::Block(block), ..name };
        let bytes = fs::read(site.books.dir().join(format!("lost/restore/{name}"))).unwrap();
        Vec::from_iter(GrowingFile::decode(name, bytes.into()).unwrap().records())
    };
    assert_eq!([lost(3), lost(6)].concat(), payments(4..9));
}

#[test]
fn no_total_or_export_reaches_into_deleted_days() {
    let (site, day) = (Site::new(), Day::of(MIDNIGHT));
    // Both payments fall on 18 December in Beijing.
    let [early, late] = [20, 30].map(|hour| [payment("M1", hour, MIDNIGHT + hour * HOUR)]);
    site.seal(1, &early);
    site.seal(2, &late);
    let net_from = |hour: u64| {
        let filter = Filter { from: Some(MIDNIGHT + hour * HOUR), ..Filter::default() };
        let export =
            ExportQuery { filter: filter.clone(), zone: Zone::Fixed(0), format: Format::Csv };
        let totals = site.view().totals(&TotalsQuery { filter, zone: Zone::Fixed(480), by: None });
        let net = totals.finish().map(|it| it.groups[0].net).map_err(|it| it.to_string());
        assert_eq!(site.view().export(&export).next().unwrap().is_ok(), net.is_ok());
        let page = site.view().page(&ListQuery::of(export.filter), None).unwrap();
        assert_eq!(page.deleted_before.is_none(), net.is_ok());
        net
    };
    site.books.delete_before(day).unwrap();
    assert_eq!(net_from(16), Ok(2_500));
    site.books.delete_before(day.plus(1)).unwrap();
    let error = net_from(16).unwrap_err();
    assert!(error.contains("before 2026-12-18T00:00:00Z"), "{error}");
    assert_eq!(net_from(24), Ok(1_250));
    site.seal(1, &early);
    assert_eq!(net_from(16), Ok(2_500), "the day was copied back");
}

#[test]
fn a_restored_day_does_not_hide_later_deleted_days() {
    let (site, day) = (Site::new(), Day::of(MIDNIGHT));
    let days = [1, 25, 49].map(|hour| [payment("M1", hour, MIDNIGHT + hour * HOUR)]);
    for (block, records) in (1..).zip(&days) {
        site.seal(block, records);
    }
    site.books.delete_before(day.plus(2)).unwrap();
    let count_until = |hour: u64| {
        let (from, to) = (Some(MIDNIGHT), Some(MIDNIGHT + hour * HOUR));
        site.view().all(&Filter { from, to, ..Filter::default() }).ok().map(|records| records.len())
    };
    site.seal(1, &days[0]);
    assert_eq!([24, 29, 72].map(count_until), [Some(1), None, None]);
    site.seal(2, &days[1]);
    assert_eq!([24, 29, 72].map(count_until), [Some(1), Some(2), Some(3)]);
}
