//! Tests the books of seeded logs, with crashes, backfills and restores of the bookkeeper. A
//! *ledger* is a shard of the books in memory, which applies blocks (Raft entries). A *backfill*
//! rebuilds records from the history when their blocks are gone.

mod adopted;
mod budget;
mod equivalence;
mod risk;
pub(crate) mod scene;
mod tally;

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use books::{BookRecord, Day, FileName, Filter, GrowingFile, Kind, State, StateFilter};
use history::History;
use storage::chain_next;

use super::changes;
use super::changes::Query;
use super::copies::{self, Copied};
use super::error::Error;
use super::ledger::{Applied, Ledger};
use crate::engine::record::Records;
use crate::engine::testing::Random;
use crate::init::testing::Cluster;
use crate::queues::books::Block;
use scene::{Scene, seeded_log, sorted};

const DAY_US: u64 = 86_400_000_000;
const TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns a ledger that has applied these blocks without eviction, and its final records.
fn replayed(cluster: &Cluster, blocks: &[Vec<u8>]) -> (Ledger, Vec<BookRecord>) {
    let (mut ledger, mut records) = (Ledger::empty(cluster.config(1).engine(0), &[1]), Vec::new());
    for (index, bytes) in (1..).zip(blocks) {
        let chain = chain_next(&ledger.base.chain, bytes);
        let mut applied = Applied::default();
        ledger
            .apply(&Block { index, term: 1, previous: None, chain, bytes }, &mut applied)
            .unwrap();
        assert!(applied.records.iter().all(|record| record.block == Some(index)));
        records.extend(applied.records);
    }
    (ledger, sorted(records))
}

/// Strips the records' tags and blocks, which a backfill cannot recover.
fn stripped(records: &[BookRecord]) -> Vec<BookRecord> {
    records.iter().map(|record| BookRecord { tags: None, block: None, ..record.clone() }).collect()
}

/// Repeats `work` with a crash at each of its writes in turn. Returns how many there were.
fn crash_at_each_write(mut work: impl FnMut(u64) -> bool) -> u64 {
    (0..).find(|writes| work(*writes)).unwrap()
}

/// Whether the bookkeeper finished without a simulated crash.
fn survived(run: Result<(), Error>) -> bool {
    assert!(matches!(run, Ok(()) | Err(Error::DiskFull)), "{run:?}");
    run.is_ok()
}

fn assert_sealed_files_verify(scene: &Scene) {
    let books = scene.books();
    let verified = books.verify(&books.keys().unwrap()).unwrap();
    assert!(verified.problems.is_empty(), "{verified:?}");
}

#[test]
fn records_never_change_and_their_net_is_the_money_at_the_channels() {
    let (cluster, mut seen) = (Cluster::new(1), BTreeSet::new());
    for seed in 0..300 {
        let (blocks, balance) = seeded_log(seed);
        let (ledger, records) = replayed(&cluster, &blocks);
        assert_eq!(records.iter().map(|record| record.net).sum::<i64>(), balance, "seed {seed}");
        let at_end =
            (1..ledger.engine.next_sequence()).flat_map(|sequence| ledger.records(sequence));
        assert_eq!(stripped(&records), stripped(&sorted(at_end.collect())), "seed {seed}");
        for record in records {
            let tag = record.tags.as_ref().unwrap().get("store").unwrap();
            assert_eq!(tag, format!("门 {}", record.out_trade_no));
            seen.insert((
                record.kind.name(),
                record.state.name(),
                record.moved > 0,
                record.net.signum(),
            ));
        }
    }
    for case in [
        ("payment", "PAID", true, 1),
        ("payment", "FAILED", false, 0),
        ("payment", "CLOSED", true, 0),
        ("refund", "SUCCESS", true, -1),
        ("refund", "FAILED", false, 0),
        ("reversal", "SUCCESS", true, -1),
        ("reversal", "SUCCESS", true, 0),
        ("orphan", "SUCCESS", true, 0),
    ] {
        assert!(seen.contains(&case), "{case:?} is not among {seen:?}");
    }
}

#[test]
fn a_crash_at_any_write_neither_loses_nor_duplicates_a_record_or_change() {
    let cluster = Cluster::new(1);
    for seed in 0..3 {
        let (blocks, _) = seeded_log(seed);
        let mut outcomes = Vec::new();
        let writes = crash_at_each_write(|writes| {
            let (mut scene, mut keeper) = (Scene::new(&cluster), None);
            let mut left = Some(writes);
            for some in blocks.chunks(blocks.len() / 4 + 1) {
                scene.commit(some);
                let open = || scene.open(left.take().unwrap_or(u64::MAX)).unwrap();
                if !survived(scene.deliver(keeper.get_or_insert_with(open))) {
                    keeper = None;
                }
            }
            let keeper = keeper.filter(|keeper| keeper.site.writes_left.get() <= writes);
            let is_whole = keeper.is_some_and(|keeper| survived(keeper.finish(TIMEOUT)));
            scene.book(u64::MAX).unwrap();
            assert_eq!(
                scene.records(),
                replayed(&cluster, &blocks).1,
                "seed {seed}, write {writes}"
            );
            assert_sealed_files_verify(&scene);
            outcomes.push(read_changes(scene.books().dir(), Query::newest(100)));
            is_whole
        });
        assert!(writes > 3 && !outcomes[0].changes.is_empty(), "seed {seed}: {writes} writes");
        assert!(outcomes.iter().all(|changes| *changes == outcomes[0]), "seed {seed}");
    }
}

#[test]
fn dropped_blocks_are_read_from_the_log_but_not_those_that_were_replaced() {
    let cluster = Cluster::new(3);
    for seed in 0..8 {
        let (blocks, mut random) = (seeded_log(seed).0, Random(seed));
        let mut scene = Scene::new(&cluster);
        let mut keeper = scene.open(u64::MAX).unwrap();
        for (at, block) in blocks.iter().enumerate() {
            if random.percent(20) {
                scene.log_uncommitted(&blocks[random.below(blocks.len() as u64) as usize]);
            }
            scene.commit(std::slice::from_ref(block));
            if random.percent(40) {
                scene.drop_blocks();
            }
            if random.percent(10) {
                drop(keeper);
                keeper = scene.open(u64::MAX).unwrap();
            }
            if random.percent(30) || at + 1 == blocks.len() {
                scene.deliver(&mut keeper).unwrap();
                let (view, all) = (&keeper.site.view, Filter::default());
                let (ledger, records) = replayed(&cluster, &blocks[..=at]);
                assert_eq!(
                    sorted(view.read(&all).unwrap().all(&all).unwrap()),
                    records,
                    "seed {seed}"
                );
                let open = Filter { state: Some(StateFilter::Open), ..all };
                let shown = view.read(&open).unwrap().all(&open).unwrap();
                assert_eq!(sorted(shown), sorted(ledger.open_records().collect()), "seed {seed}");
                assert!(!view.is_backfilling(), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_block_whose_replacement_is_in_a_lost_archive_is_not_booked() {
    let (cluster, blocks) = (Cluster::new(3), seeded_log(0).0);
    let records = |count: usize| replayed(&cluster, &blocks[..count]).1;
    let stale = (1..blocks.len()).find(|at| records(at + 1).len() > records(*at).len()).unwrap();
    let mut scene = Scene::new(&cluster);
    scene.commit(&blocks[..stale]);
    scene.log_uncommitted(&blocks[stale]);
    let lost = scene.next_segment();
    scene.commit(&[Vec::new()]);
    scene.archive_without(lost);
    scene.book_all();
    assert_eq!(stripped(&scene.records()), stripped(&records(stale)));
}

/// Returns a seeded log up to the first block that ends a payment, and that block.
fn until_first_record(cluster: &Cluster) -> (Vec<Vec<u8>>, Vec<u8>) {
    let blocks = seeded_log(0).0;
    let at = (1..blocks.len()).find(|at| !replayed(cluster, &blocks[..=*at]).1.is_empty()).unwrap();
    (blocks[..at].to_vec(), blocks[at].clone())
}

#[test]
fn a_replaced_block_is_not_booked_if_a_repair_supplied_only_another_shard() {
    let cluster = Cluster::new(3);
    let (blocks, stale) = until_first_record(&cluster);
    let (mut scene, mut peer) = (Scene::new(&cluster), Scene::new(&cluster));
    scene.commit(&blocks);
    scene.log_uncommitted(&stale);
    let lost = scene.next_segment();
    scene.commit(&[Vec::new()]);
    scene.log_other_shard();
    scene.archive_without(lost);
    // A repair copies blocks only for the shards that have one after the gap.
    scene.log_other_shard();
    peer.commit(&blocks);
    peer.commit(&[Vec::new()]);
    peer.log_other_shard();
    assert_eq!(scene.repair(lost, &peer), 1);
    scene.book_all();
    assert_eq!(scene.records(), []);
}

#[test]
fn a_replaced_block_is_not_booked_if_a_repaired_archive_follows_the_lost_one() {
    let cluster = Cluster::new(3);
    let (blocks, stale) = until_first_record(&cluster);
    let (mut scene, mut peer) = (Scene::new(&cluster), Scene::new(&cluster));
    scene.commit(&blocks);
    scene.log_uncommitted(&stale);
    let lost = scene.next_segment();
    scene.commit(&[Vec::new()]);
    let repaired = scene.next_segment();
    scene.commit(&[Vec::new()]);
    scene.archive_without(repaired);
    scene.commit(&[Vec::new()]);
    peer.commit(&blocks);
    peer.commit(&[Vec::new(), Vec::new()]);
    assert_eq!(scene.repair(repaired, &peer), 1);
    scene.lose_archive(lost);
    scene.book_all();
    assert_eq!(scene.records(), []);
    assert!(!scene.books().dir().join("lost").exists(), "a record was booked and then removed");
}

#[test]
fn the_blocks_of_a_repaired_archive_are_booked_with_their_tags() {
    let cluster = Cluster::new(3);
    let (mut blocks, ending) = until_first_record(&cluster);
    let (mut scene, mut peer) = (Scene::new(&cluster), Scene::new(&cluster));
    scene.commit(&blocks);
    scene.log_uncommitted(&[]);
    let lost = scene.next_segment();
    scene.commit(std::slice::from_ref(&ending));
    scene.archive_without(lost);
    scene.commit(&[Vec::new()]);
    blocks.push(ending);
    peer.commit(&blocks);
    assert_eq!(scene.repair(lost, &peer), 1);
    scene.book_all();
    assert_eq!(scene.records(), replayed(&cluster, &blocks).1);
}

#[test]
fn a_backfill_matches_a_replay_except_for_tags_despite_crashes() {
    let (cluster, mut filled, mut from_history) = (Cluster::new(3), 0, 0);
    for seed in 0..8 {
        let (blocks, mut random) = (seeded_log(seed).0, Random(seed));
        let expected = replayed(&cluster, &blocks).1;
        // With every second seed, the site is new.
        let from = random.below(blocks.len() as u64 / 2) as usize * (seed % 2) as usize;
        let to =
            blocks.len() - random.below(blocks.len() as u64 / 4) as usize * (seed % 3) as usize;
        let (mut scene, mut left) = (Scene::new(&cluster), 0);
        scene.commit(&blocks[..from]);
        if from > 0 {
            scene.book(u64::MAX).unwrap();
        }
        scene.install(&blocks[from..to]);
        scene.commit(&blocks[to..]);
        from_history += scene.history.extent(0).payments;
        // Each run gets one write further, or begins where the last one stopped.
        while !survived(scene.book(left)) {
            left += 1;
        }
        let records = scene.records();
        assert_eq!(stripped(&records), stripped(&expected), "seed {seed}");
        for (record, expected) in records.iter().zip(&expected) {
            assert!(
                record.tags.is_none() || record.tags == expected.tags,
                "seed {seed}: {record:?}"
            );
            assert!(
                record.block.is_none() || record.block == expected.block,
                "seed {seed}: {record:?}"
            );
            let payment = expected_payment(&records, record);
            assert!(record.tags.is_some() || payment.tags.is_none(), "seed {seed}: {record:?}");
            filled += usize::from(record.block.is_none());
        }
        assert_sealed_files_verify(&scene);
        assert!(!scene.books().dir().join("lost").exists(), "seed {seed}");
    }
    assert!(filled > 10 && from_history > 0, "{filled} lines, {from_history} rows");
}

/// Copies tags and the audit trail, as the admin server does.
fn copy_all(from: &Scene, to: &mut Scene, writes: u64) -> Result<(), Error> {
    let (mut all, mut cursor, books) = (Vec::new(), String::new(), to.books());
    let mut keeper = to.open(writes)?;
    to.run_until_idle(&mut keeper)?;
    while let Some((records, next)) = changes::read_part(from.books().dir(), &cursor).unwrap() {
        all.push(Copied::Trail(records));
        cursor = next;
    }
    for file in books.days()?.into_iter().flat_map(|day| books.files(day).unwrap()) {
        let own = keeper.site.view.read(&Filter::default()).unwrap();
        for (id, _) in own.untagged(file.name)? {
            let id = protocol::id::TransactionId::from_u64(id).unwrap();
            let tags = from.books().view(Default::default()).tags_from(file.name.day, id, 1)?;
            assert_eq!(tags.len(), 1);
            all.push(Copied::Tags(file.name, tags));
        }
    }
    for copied in all {
        let mut result = keeper.site.view.copies().store(copied);
        let delivered = to.deliver(&mut keeper);
        if let Ok(name) = fs::read_to_string(copies::resealing_path(&keeper.site, 0))
            && delivered.is_err()
        {
            // The crash comes between the old seal and the new one.
            let seal = format!("lines/{}.jws", name.replace('/', "/_"));
            fs::remove_file(books.dir().join(seal)).unwrap();
        }
        delivered?;
        result.try_recv().unwrap()?;
    }
    keeper.finish(TIMEOUT)
}

#[test]
fn a_new_site_gets_the_tags_and_the_trail_of_another_whenever_it_crashes() {
    let cluster = Cluster::new(3);
    for seed in 0..4 {
        let (blocks, _) = seeded_log(seed);
        let (mut old, mut new) = (Scene::new(&cluster), Scene::new(&cluster));
        old.commit(&blocks);
        old.book_all();
        new.install(&blocks[..blocks.len() / 2]);
        new.commit(&blocks[blocks.len() / 2..]);
        new.book_all();
        assert!(new.records().iter().any(|record| record.tags.is_none()), "seed {seed}");
        crash_at_each_write(|writes| survived(copy_all(&old, &mut new, writes)));
        let content = |scene: &Scene| {
            let records =
                scene.records().into_iter().map(|record| BookRecord { block: None, ..record });
            (Vec::from_iter(records), read_changes(scene.books().dir(), Query::newest(100)))
        };
        assert_eq!(content(&new), content(&old), "seed {seed}");
        assert_sealed_files_verify(&new);
    }
}

fn expected_payment<'a>(records: &'a [BookRecord], of: &BookRecord) -> &'a BookRecord {
    records.iter().find(|record| record.transaction_id == of.transaction_id).unwrap()
}

#[test]
fn rows_that_are_ahead_of_the_books_duplicate_no_record() {
    let cluster = Cluster::new(3);
    for seed in 0..6 {
        let (blocks, _) = seeded_log(seed);
        let (early, late) = blocks.split_at(blocks.len() * 2 / 3);
        let mut scene = Scene::new(&cluster);
        scene.install(early);
        let mut keeper = scene.open(u64::MAX).unwrap();
        scene.deliver(&mut keeper).unwrap();
        scene.commit(late);
        scene.checkpoint();
        keeper.check_disk_soon();
        keeper.round().unwrap();
        scene.run_until_idle(&mut keeper).unwrap();
        keeper.finish(TIMEOUT).unwrap();
        assert_eq!(
            stripped(&scene.records()),
            stripped(&replayed(&cluster, &blocks).1),
            "seed {seed}"
        );
    }
}

/// The records below `lost/`.
fn lost(scene: &Scene) -> Vec<BookRecord> {
    let entries = |dir| fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let files = entries(scene.books().dir().join("lost")).flat_map(entries).flat_map(entries);
    let records = files.flat_map(|path| {
        let day = path.parent().unwrap().to_str().unwrap().rsplit_once('=').unwrap().1;
        let name = path.file_name().unwrap().to_str().unwrap();
        let name = FileName::parse(day.parse().unwrap(), name).unwrap();
        let file = GrowingFile::decode(name, fs::read(&path).unwrap().into()).unwrap();
        file.records().collect::<Vec<_>>()
    });
    sorted(records.collect())
}

#[test]
fn records_that_a_restored_log_lacks_are_set_aside_despite_crashes() {
    let (cluster, mut set_aside) = (Cluster::new(1), 0);
    for seed in 0..6 {
        let (blocks, _) = seeded_log(seed);
        let kept = &blocks[..blocks.len() / 2];
        let mut first = Scene::new(&cluster);
        first.commit(&blocks);
        first.book(u64::MAX).unwrap();

        let mut restored = Scene::with_books_of(&cluster, &first);
        restored.commit(&kept[..kept.len() / 2]);
        restored.checkpoint();
        restored.commit(&kept[kept.len() / 2..]);
        // The restored log ends before the books, with them, or beyond them.
        let more = [1, blocks.len() - kept.len(), blocks.len()][seed as usize % 3];
        restored.commit(&vec![Vec::new(); more]);
        crash_at_each_write(|writes| survived(restored.book(writes)));

        let is_kept = |record: &BookRecord| record.block <= Some(kept.len() as u64);
        let (stay, gone): (Vec<_>, Vec<_>) =
            replayed(&cluster, &blocks).1.into_iter().partition(is_kept);
        set_aside += gone.len();
        assert_eq!((restored.records(), lost(&restored)), (stay, gone), "seed {seed}");
        assert_sealed_files_verify(&restored);
    }
    assert!(set_aside > 10, "{set_aside}");
}

#[test]
fn lost_records_with_an_unknown_seal_stop_the_books_until_its_key_is_added() {
    let cluster = Cluster::new(1);
    let (kept, gone) = until_first_record(&cluster);
    let mut first = Scene::new(&cluster);
    first.commit(&kept);
    first.commit(&[gone]);
    first.book_all();
    let (copy, records) = (first.books(), first.records());
    let name = copy.files(records[0].day()).unwrap()[0].name;
    let end = books::ChainPosition { last_block: first.base.index, value: first.base.chain };
    let unknown = books::ReceiptKey::from_seed([7; 32]);
    copy.seal(&copy.read(name).unwrap(), end, &unknown).unwrap();

    let mut restored = Scene::with_books_of(&cluster, &first);
    restored.commit(&kept);
    let why = restored.book(u64::MAX).unwrap_err().to_string();
    for part in [name.to_string().as_str(), "the log has lost", "receipt-keys.json"] {
        assert!(why.contains(part), "{why}");
    }
    assert_eq!(restored.records(), records);

    copy.register_key(&unknown).unwrap();
    restored.book_all();
    assert_eq!((restored.records(), lost(&restored)), (Vec::new(), records));
}

#[test]
fn books_with_a_lost_damaged_or_old_state_keep_their_records_and_get_the_rest() {
    let cluster = Cluster::new(1);
    for seed in 0..6 {
        let (blocks, _) = seeded_log(seed);
        let parts: Vec<_> = blocks.chunks(blocks.len() / 3 + 1).collect();
        let mut scene = Scene::new(&cluster);
        scene.commit(parts[0]);
        scene.book(u64::MAX).unwrap();
        let path = scene.books().dir().join("state/s000");
        let mut old = fs::read(&path).unwrap();
        scene.commit(parts[1]);
        scene.book(u64::MAX).unwrap();
        let before = scene.records();
        old[40] ^= u8::from(seed % 3 == 1);
        if seed % 3 == 0 { fs::remove_file(&path) } else { fs::write(&path, old) }.unwrap();
        scene.checkpoint();
        scene.commit(parts[2]);
        scene.book(u64::MAX).unwrap();
        let records = scene.records();
        assert_eq!(stripped(&records), stripped(&replayed(&cluster, &blocks).1), "seed {seed}");
        assert!(before.iter().all(|record| records.contains(record)), "seed {seed}");
    }
}

/// Returns the blocks and records of a log that spans midnight.
fn two_days(cluster: &Cluster) -> (Vec<Vec<u8>>, Vec<BookRecord>) {
    let all = (0..100)
        .map(|seed| seeded_log(seed).0)
        .map(|blocks| (replayed(cluster, &blocks).1, blocks));
    let mut both =
        all.filter(|(records, _)| records.iter().any(|record| record.day() != records[0].day()));
    both.next().map(|(records, blocks)| (blocks, records)).unwrap()
}

#[test]
fn a_file_is_sealed_by_a_later_day_or_soon_after_its_own() {
    let cluster = Cluster::new(1);
    let (blocks, records) = two_days(&cluster);
    let mut scene = Scene::new(&cluster);
    let mut keeper = scene.open(u64::MAX).unwrap();
    keeper.site.file_records = usize::MAX;
    let files = |scene: &Scene| -> Vec<_> {
        let books = scene.books();
        let files = books.days().unwrap().into_iter().flat_map(|day| books.files(day).unwrap());
        files.map(|file| file.sealed).collect()
    };
    scene.commit(&blocks);
    scene.deliver(&mut keeper).unwrap();
    assert_eq!(files(&scene), [true, false]);
    scene.wall_us = scene.wall_us.next_multiple_of(DAY_US) + 59_000_000;
    scene.deliver(&mut keeper).unwrap();
    assert_eq!(files(&scene), [true, false], "a leader's clock may be late");
    scene.wall_us += 1_000_000;
    scene.deliver(&mut keeper).unwrap();
    assert_eq!((files(&scene), scene.records()), (vec![true, true], records));
}

#[test]
fn days_beyond_keep_days_are_deleted_and_not_backfilled() {
    let cluster = Cluster::new(1);
    let (blocks, mut records) = two_days(&cluster);
    let mut scene = Scene::new(&cluster);
    scene.config.books.as_mut().unwrap().keep_days = Some(1);
    scene.commit(&blocks);
    scene.checkpoint();
    scene.book(u64::MAX).unwrap();
    assert_eq!(scene.records(), records);
    records.retain(|record| record.day() == Day::of(scene.wall_us / 1000));
    scene.wall_us += DAY_US;
    scene.book(u64::MAX).unwrap();
    assert_eq!(scene.records(), records);
    fs::remove_file(scene.books().dir().join("state/s000")).unwrap();
    scene.book(u64::MAX).unwrap();
    assert_eq!(scene.records(), records);
}

#[test]
fn full_files_do_not_pile_up_while_the_queue_keeps_the_bookkeeper_busy() {
    let cluster = Cluster::new(1);
    let (blocks, mut scene) = (seeded_log(1).0, Scene::new(&cluster));
    let mut keeper = scene.open(u64::MAX).unwrap();
    keeper.site.file_records = 1;
    for some in blocks.chunks(8) {
        scene.commit(some);
        scene.enqueue(&keeper);
    }
    keeper.book_queue().unwrap();
    assert!(keeper.site.view.ledger(0).closed_count() <= 1 && scene.records().len() > 1);
    keeper.finish(TIMEOUT).unwrap();
    assert_eq!(scene.records(), replayed(&cluster, &blocks).1);
}

/// Some deliveries lack their blocks, which only the next round may read from the log.
#[test]
fn blocks_are_booked_during_a_write_and_survive_a_crash_at_any_write() {
    let (cluster, mut overlaps) = (Cluster::new(1), 0);
    for seed in 0..3 {
        let (blocks, _) = seeded_log(seed);
        crash_at_each_write(|writes| {
            let (mut scene, mut random) = (Scene::new(&cluster), Random(seed));
            let mut keeper = scene.open(writes).unwrap();
            let mut rest = blocks.chunks(4);
            let ran = rest.try_for_each(|some| {
                scene.commit(some);
                if random.percent(20) {
                    scene.drop_blocks();
                }
                scene.enqueue(&keeper);
                let before = keeper.site.view.ledger(0).base.index;
                keeper.work_once()?;
                overlaps += u32::from(keeper.site.view.ledger(0).base.index > before);
                keeper.book_queue()
            });
            let is_whole = survived(ran.and_then(|()| keeper.finish(TIMEOUT)));
            if !is_whole {
                rest.for_each(|some| scene.commit(some));
                scene.book(u64::MAX).unwrap();
            }
            assert_eq!(
                scene.records(),
                replayed(&cluster, &blocks).1,
                "seed {seed}, write {writes}"
            );
            assert_sealed_files_verify(&scene);
            is_whole
        });
    }
    assert!(overlaps > 10, "{overlaps}");
}

#[test]
fn the_lag_is_the_age_of_the_watermark() {
    let cluster = Cluster::new(1);
    let mut scene = Scene::new(&cluster);
    let mut keeper = scene.open(u64::MAX).unwrap();
    scene.commit(&seeded_log(0).0);
    scene.watermark_lag_ms = 3_600_000;
    scene.run_until_idle(&mut keeper).unwrap();
    assert!(keeper.site.view.metrics().lag_ms() >= scene.watermark_lag_ms);
}

#[test]
fn a_start_with_a_clock_far_ahead_deletes_nothing() {
    let cluster = Cluster::new(1);
    let ((blocks, records), mut scene) = (two_days(&cluster), Scene::new(&cluster));
    scene.config.books.as_mut().unwrap().keep_days = Some(1);
    scene.commit(&blocks);
    scene.book(u64::MAX).unwrap();
    (scene.wall_us, scene.is_clock_confirmed) = (scene.wall_us + 100 * DAY_US, false);
    scene.book(u64::MAX).unwrap();
    assert_eq!((scene.records(), scene.books().kept_from().unwrap()), (records, None));
}

#[test]
fn new_records_of_a_deleted_day_do_not_make_it_look_complete() {
    let cluster = Cluster::new(1);
    let ((blocks, records), mut scene) = (two_days(&cluster), Scene::new(&cluster));
    let today = records.iter().map(BookRecord::day).max().unwrap();
    scene.open(u64::MAX).unwrap().site.books.note_dropped(today).unwrap();
    scene.commit(&blocks);
    scene.book(u64::MAX).unwrap();
    assert_eq!(scene.records(), records);
    let view = scene.books().view(books::LiveState::default());
    let filter = Filter { from: Some(today.start_ms()), ..Filter::default() };
    assert!(matches!(view.all(&filter), Err(books::Error::NotKept(_))));
    assert!(matches!(
        view.page(&books::ListQuery::of(filter), None),
        Err(books::Error::NotKept(_))
    ));
}

#[test]
fn days_that_were_too_old_to_be_booked_do_not_look_empty() {
    let cluster = Cluster::new(3);
    let (blocks, records) = two_days(&cluster);
    for arrive in [Scene::commit, Scene::install] {
        let mut scene = Scene::new(&cluster);
        scene.config.books.as_mut().unwrap().keep_days = Some(1);
        arrive(&mut scene, &blocks);
        scene.wall_us += DAY_US;
        scene.book(u64::MAX).unwrap();
        let view = scene.books().view(books::LiveState::default());
        let since = |from| view.all(&Filter { from, ..Filter::default() });
        assert!(since(records.iter().map(|record| record.at).min()).is_err());
        assert!(!since(records.iter().map(|record| record.at).max()).unwrap().is_empty());
    }
}

#[test]
fn a_backfill_restores_no_part_of_a_deleted_day_when_more_days_are_kept() {
    let (cluster, mut tried) = (Cluster::new(3), 0);
    for seed in 0..40 {
        let (blocks, _) = seeded_log(seed);
        let records = replayed(&cluster, &blocks).1;
        let Some(first) = records.iter().map(BookRecord::day).min() else { continue };
        let later = records.iter().filter(|record| record.day() > first);
        let Some(last) = later.filter_map(|record| record.block).max() else { continue };
        let (mut scene, (early, late)) = (Scene::new(&cluster), blocks.split_at(last as usize - 1));
        scene.config.books.as_mut().unwrap().keep_days = Some(1);
        scene.commit(early);
        scene.checkpoint();
        scene.commit(&late[..1]);
        scene.wall_us += DAY_US;
        scene.book(u64::MAX).unwrap();

        scene.config.books.as_mut().unwrap().keep_days = None;
        scene.install(&[&late[1..], &[Vec::new()]].concat());
        let whole = Filter { from: Some(first.start_ms()), ..Filter::default() };
        let count = |scene: &mut Scene| {
            scene.book(u64::MAX).unwrap();
            scene.books().view(books::LiveState::default()).all(&whole).ok().map(|it| it.len())
        };
        assert_eq!(count(&mut scene).unwrap_or(records.len()), records.len(), "seed {seed}");

        // This is the manual's procedure to recover the days.
        fs::remove_dir_all(scene.books().dir().join("state")).unwrap();
        fs::remove_file(scene.books().dir().join("kept-from")).unwrap();
        assert_eq!(count(&mut scene), Some(records.len()), "seed {seed}");
        tried += 1;
    }
    assert!(tried > 3, "{tried}");
}

#[test]
fn replacing_an_unfinished_day_duplicates_no_record() {
    let (cluster, mut tried) = (Cluster::new(1), 0);
    for seed in 0..5 {
        let (blocks, _) = seeded_log(seed);
        let records = replayed(&cluster, &blocks).1;
        let day = records.iter().map(BookRecord::day).min().unwrap();
        let folder = |scene: &Scene| scene.books().dir().join(format!("lines/day={day}"));
        // The other site has the day in one file, and this one in many.
        let mut other = Scene::new(&cluster);
        let mut keeper = other.open(u64::MAX).unwrap();
        keeper.site.file_records = usize::MAX;
        other.commit(&blocks);
        other.wall_us += 2 * DAY_US;
        other.deliver(&mut keeper).unwrap();

        for stop in
            records.iter().filter(|record| record.day() == day).filter_map(|record| record.block)
        {
            let (mut scene, (early, late)) = (Scene::new(&cluster), blocks.split_at(stop as usize));
            scene.commit(early);
            scene.book(u64::MAX).unwrap();
            fs::remove_dir_all(folder(&scene)).unwrap();
            fs::create_dir(folder(&scene)).unwrap();
            for file in fs::read_dir(folder(&other)).unwrap().map(Result::unwrap) {
                fs::copy(file.path(), folder(&scene).join(file.file_name())).unwrap();
            }
            scene.commit(late);
            scene.book(u64::MAX).unwrap();
            assert_eq!(scene.records().len(), records.len(), "seed {seed}, block {stop}");
            assert_eq!(stripped(&scene.records()), stripped(&records), "seed {seed}, block {stop}");
            tried += 1;
        }
    }
    assert!(tried > 6, "{tried}");
}

#[test]
fn archives_are_held_from_where_a_start_would_read() {
    let cluster = Cluster::new(1);
    let mut scene = Scene::new(&cluster);
    let held = |scene: &Scene| {
        storage::WholeLog::open(scene.config.worker_log().dir)
            .unwrap()
            .archives_held_from()
            .unwrap()
    };
    let mut keeper = scene.open(u64::MAX).unwrap();
    // Each write takes a page of the log.
    (0..40).for_each(|_| scene.commit(&[Vec::new()]));
    scene.deliver(&mut keeper).unwrap();
    assert_eq!(held(&scene), Some(1), "nothing is written yet");
    keeper.finish(TIMEOUT).unwrap();
    assert!(held(&scene) > Some(2));
    super::release_archives(&scene.config);
    assert_eq!(held(&scene), None);
}

#[test]
fn books_belong_to_one_site_and_one_cluster() {
    let cluster = Cluster::new(1);
    let mut scene = Scene::new(&cluster);
    scene.commit(&seeded_log(0).0);
    let keeper = scene.open(u64::MAX).unwrap();
    assert!(matches!(scene.open(u64::MAX), Err(Error::Locked(_))));
    drop(keeper);
    scene.book(u64::MAX).unwrap();
    scene.config.cluster += 1;
    assert!(matches!(scene.open(u64::MAX), Err(Error::OtherCluster(_))));
}

fn read_changes(books: &std::path::Path, query: Query) -> changes::Page {
    changes::search::tests::search(books, query).unwrap().0
}

#[test]
fn changes_name_the_payment_and_the_notes_and_are_read_in_pages() {
    let cluster = Cluster::new(1);
    let decides = |block: &Vec<u8>| {
        Records::new(block).unwrap().any(|it| it.unwrap().record.name() == "decided")
    };
    let blocks = (0..5_000).map(scene::blocks).find(|blocks| blocks.iter().any(decides));
    let mut scene = Scene::new(&cluster);
    scene.commit(&blocks.unwrap());
    scene.book(u64::MAX).unwrap();
    let dir = scene.books().dir().to_owned();
    let all = read_changes(&dir, Query::newest(100));
    let decided = all.changes.iter().find(|change| change["kind"] == "decided").unwrap();
    assert_eq!(["operator", "second", "note"].map(|key| &decided[key]), ["anna", "ben", "ledger"]);
    let is_decided =
        |record: &&BookRecord| decided["transaction_id"] == record.transaction_id.to_string();
    let records = scene.records();
    let record =
        records.iter().filter(is_decided).find(|record| record.kind == Kind::Payment).unwrap();
    assert!(
        decided["out_trade_no"] == record.out_trade_no.as_str() && record.state != State::Manual
    );

    // A line that a crash has truncated is ignored.
    let month = fs::read_dir(dir.join("changes")).unwrap().next().unwrap().unwrap().path();
    fs::write(&month, fs::read_to_string(&month).unwrap() + "{\"shard\":0,\"blo").unwrap();
    let (mut paged, mut after) = (Vec::new(), None);
    loop {
        let page = read_changes(&dir, Query { after, ..Query::newest(1) });
        paged.extend(page.changes);
        let Some(next) = page.next else { break };
        after = Some(next.to_string().parse().unwrap());
    }
    assert_eq!((paged, all.next), (all.changes.clone(), None));
    let own =
        read_changes(&dir, Query { mch_id: Some(record.mch_id), ..Query::newest(100) }).changes;
    assert!(own.len() < all.changes.len() && own.contains(decided));
    assert!("1-2-3".parse::<changes::Position>().is_err());
}

#[test]
fn books_that_resume_forget_their_retry_pause() {
    let cluster = Cluster::new(1);
    let (mut scene, mut pause) = (Scene::new(&cluster), super::RETRY_MAX);
    let keeper = scene.open(u64::MAX).unwrap();
    scene.commit(&seeded_log(1).0);
    scene.enqueue(&keeper);
    let view = keeper.site.view.clone();
    view.metrics().set_stopped(Some("an earlier failure".into()));
    std::thread::scope(|scope| {
        let has_resumed = || view.metrics().stopped().is_none();
        let waiting = scope.spawn(move || crate::init::testing::eventually("resumed", has_resumed));
        // Stop after a timeout too, or the test would hang.
        let stopping = scope.spawn(|| {
            let resumed = waiting.join();
            view.request_stop();
            resumed
        });
        super::run(keeper, &view, &mut pause).unwrap();
        stopping.join().unwrap().unwrap();
    });
    assert_eq!(pause, super::RETRY);
}
