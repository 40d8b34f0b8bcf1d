//! Tests of *tails*, the small files with the log's blocks after a full backup, and of their
//! upload. `advance(n)` commits the first n eighths of a fixed log.

use super::super::blocks::{self, Start};
use super::super::manifest::Shard;
use super::super::tail::{Tail, TailChain};
use super::offsite::Bucket;
use super::*;

impl Fixture {
    /// Returns a fixture with a full backup of the log's first eighth, and its tail writer.
    pub(super) fn with_tail_writer() -> (Self, TailWriter) {
        let fixture = Self::new(0);
        let mut writer = TailWriter::open(fixture.dir.path()).unwrap();
        assert!(matches!(writer.write(&fixture.config, &fixture), Err(Error::Unavailable(_))));
        fixture.advance(1);
        fixture.back_up().unwrap();
        (fixture, writer)
    }

    /// Returns the new tail, and its number of blocks, which is also its time.
    pub(super) fn write_tail(&self, writer: &mut TailWriter, eighths: usize) -> (PathBuf, u64) {
        self.advance(eighths);
        writer.write(&self.config, self).unwrap();
        (self.dir.path().join(format!("tails/{:020}", self.applied())), self.applied() as u64)
    }

    pub(super) fn assert_reaches(&self, dir: &Path, until_ms: Option<u64>, blocks: u64) {
        let ((_dir, config), backup) = (self.target(), Backup::open_until(dir, None, until_ms));
        let _destination = Destination::prepare(&config).unwrap();
        backup.unwrap().load(&config).unwrap().finish(&config, |_| std::iter::empty()).unwrap();
        self.assert_restored(&config, blocks as usize);
    }

    pub(super) fn ship(&self, bucket: &dyn Remote, new_folder: &str) -> Result<String, Error> {
        ship(self.dir.path(), self.back_up()?.number, bucket, new_folder, &|_| {})
    }
}

#[test]
fn tails_continue_any_full_backup_with_exactly_the_committed_blocks() {
    let (fixture, mut writer) = Fixture::with_tail_writer();
    assert!(TailWriter::open(fixture.dir.path()).is_err());
    for eighths in [3, 5, 7] {
        fixture.scene.borrow_mut().log_uncommitted(&[0xff; 3000]);
        fixture.advance(eighths - 1);
        fixture.checkpoint();
        fixture.back_up().unwrap();
        fixture.advance(eighths);
        fixture.scene.borrow_mut().log_uncommitted(b"uncommitted");
        fixture.scene.borrow_mut().commit(&[]);
        fixture.write_tail(&mut writer, eighths);
        fixture.assert_restores(None, fixture.applied());
    }
    fixture.assert_restores(Some(2), fixture.applied());
    fixture.back_up().unwrap();
    fixture.write_tail(&mut writer, 7);
    assert_eq!(tree(&fixture.dir.path().join("tails")).len(), 2, "one pruned, none while idle");
    fixture.assert_restores(Some(3), fixture.applied());
}

#[test]
fn a_missing_or_corrupt_tail_is_an_error_unless_the_loss_is_accepted() {
    let (fixture, mut writer) = Fixture::with_tail_writer();
    let [(_, intact), (file, _), (_, end)] =
        [3, 5, 7].map(|it| fixture.write_tail(&mut writer, it));
    let (dir, bytes) = (fixture.dir.path(), fs::read(&file).unwrap());
    let gap = |until| match Backup::open_until(dir, None, until) {
        Err(Error::Gap { until_ms, .. }) => Some(until_ms),
        _ => None,
    };
    assert_eq!([None, Some(end), Some(end + 1)].map(gap), [None, None, Some(end)]);
    assert!(matches!(Backup::open_until(dir, None, Some(0)), Err(Error::Mismatch { .. })));
    for at in (0..bytes.len()).step_by(11) {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &bytes[..at]] {
            fs::write(&file, damaged).unwrap();
            assert_eq!(gap(None), Some(intact), "byte {at}");
        }
    }
    fs::remove_file(&file).unwrap();
    assert_eq!([None, Some(intact + 1)].map(gap), [Some(intact); 2]);
    fixture.assert_reaches(dir, Some(intact), intact);

    drop(writer);
    fixture.write_tail(&mut TailWriter::open(dir).unwrap(), 8);
    fixture.assert_restores(None, fixture.applied());
}

#[test]
fn a_tail_writer_killed_at_any_step_leaves_no_gap() {
    let (fixture, mut writer) = Fixture::with_tail_writer();
    let (_, before) = fixture.write_tail(&mut writer, 3);
    fixture.advance(8);
    let mut steps = 0;
    while killed_after(steps, || writer.write(&fixture.config, &fixture)).is_err() {
        assert_eq!(Backup::open(fixture.dir.path(), None).unwrap().time_ms(), before);
        drop(writer);
        (writer, steps) = (TailWriter::open(fixture.dir.path()).unwrap(), steps + 1);
    }
    assert!(steps > 2);
    fixture.assert_restores(None, fixture.applied());
}

#[test]
fn after_a_snapshot_tails_wait_for_a_full_backup_and_after_a_recovery_they_stop() {
    let (mut fixture, mut writer) = Fixture::with_tail_writer();
    let bucket = Bucket::new();
    fixture.ship(&bucket, "a").unwrap();
    fixture.write_tail(&mut writer, 2);
    let skipped = &fixture.blocks[fixture.applied()..fixture.blocks.len() / 2];
    fixture.scene.borrow_mut().install(skipped);
    assert!(matches!(writer.write(&fixture.config, &fixture), Err(Error::Unavailable(_))));
    let number = fixture.back_up().unwrap().number;
    let (_, end) = fixture.write_tail(&mut writer, 6);
    assert!(writer.ship(&bucket).is_err(), "the remote copy cannot use this tail yet");
    ship(fixture.dir.path(), number, &bucket, "", &|_| {}).unwrap();
    writer.ship(&bucket).unwrap();
    fixture.assert_reaches(&bucket.to.path().join("a"), None, end);
    fixture.newest_restore = 1;
    assert!(matches!(writer.write(&fixture.config, &fixture), Err(Error::Mismatch { .. })));
}

#[test]
fn interrupted_uploads_are_repeated_and_lost_objects_return_the_next_day() {
    let (mut fixture, mut writer) = Fixture::with_tail_writer();
    let dir = fixture.dir.path().to_owned();
    let bucket = Bucket::new();
    let copy = bucket.to.path().join("0");
    fixture.write_tail(&mut writer, 4);
    for files in 0.. {
        assert!(writer.ship(&bucket).is_err() && !copy.join("manifests").exists());
        bucket.files_left.set(files);
        if fixture.ship(&bucket, &files.to_string()).is_ok() {
            break;
        }
    }
    let [_, (_, end)] = [5, 6].map(|eighths| fixture.write_tail(&mut writer, eighths));
    for (files, is_enough) in [(1, false), (2, true), (0, true)] {
        bucket.files_left.set(files);
        assert_eq!(writer.ship(&bucket).is_ok(), is_enough);
    }
    fixture.assert_reaches(&copy, None, end);

    bucket.files_left.set(usize::MAX);
    fs::remove_dir_all(copy.join("objects")).unwrap();
    fixture.ship(&bucket, "").unwrap();
    assert!(Backup::open(&copy, None).is_err(), "only new objects were uploaded");
    fixture.start_ms = 24 * 3600 * 1000;
    fixture.ship(&bucket, "").unwrap();
    fixture.assert_reaches(&copy, None, end);

    fs::remove_file(dir.join("shipped")).unwrap();
    fixture.ship(&bucket, "new").unwrap();
    let (_, end) = fixture.write_tail(&mut writer, 8);
    writer.ship(&bucket).unwrap();
    fixture.assert_reaches(&bucket.to.path().join("new"), None, end);
}

#[test]
fn a_backup_that_replaces_a_deleted_manifest_is_shipped_with_its_objects() {
    let (fixture, _) = Fixture::with_tail_writer();
    let bucket = Bucket::new();
    fixture.ship(&bucket, "a").unwrap();
    fs::remove_file(fixture.repository().manifest_path(2)).unwrap();
    fixture.advance(4);
    let folder = fixture.ship(&bucket, "b").unwrap();
    fixture.assert_reaches(&bucket.to.path().join(folder), None, fixture.applied() as u64);
}

#[test]
fn backups_that_begin_again_get_a_new_remote_folder() {
    let (mut fixture, mut writer) = Fixture::with_tail_writer();
    let dir = fixture.dir.path().to_owned();
    let bucket = Bucket::new();
    fixture.ship(&bucket, "a").unwrap();
    fs::remove_dir_all(dir.join("manifests")).unwrap();
    assert_eq!(fixture.ship(&bucket, "b").unwrap(), "b", "a restore would prefer the old backup 2");

    fixture.newest_restore = 1;
    fs::remove_dir_all(dir.join("manifests")).unwrap();
    fixture.back_up().unwrap();
    writer.write(&fixture.config, &fixture).unwrap();
    assert!(writer.ship(&bucket).is_err(), "the remote has only the log before the recovery");
    assert_eq!(fixture.ship(&bucket, "c").unwrap(), "c");
    writer.ship(&bucket).unwrap();
    fixture.assert_reaches(&bucket.to.path().join("c"), None, fixture.applied() as u64);
}

#[test]
fn a_tail_that_is_ahead_of_a_full_backup_in_only_one_shard_is_used() {
    let at = |index| Position { index, ..Position::default() };
    let manifest = |shards: [(u64, u64); 2]| {
        let shard = |(base, end)| Shard { base: at(base), end: at(end), ..Shard::default() };
        Manifest { shards: shards.map(shard).into(), ..Manifest::default() }
    };
    let dir = tempfile::tempdir().unwrap();
    let _follower = TailWriter::open(dir.path()).unwrap();
    for shards in [[(0, 1), (0, 1)], [(1, 3), (1, 6)], [(3, 9), (6, 9)]] {
        Tail::create(dir.path()).unwrap().commit(dir.path(), &manifest(shards)).unwrap();
    }
    let chain = TailChain::find(dir.path(), &manifest([(0, 5), (0, 5)]), None).unwrap();
    assert_eq!((chain.files.len(), chain.head.progress(), chain.gap.is_none()), (2, 18, true));
}

#[test]
fn a_bookmark_precedes_the_uncommitted_blocks_of_every_shard() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), Cluster::new(3));
    let mut config = cluster.config(1).clone();
    (config.data_dir, config.log.segment_mib) = (dir.path().to_owned(), 1);
    (config.log.reserve_mib, config.log.batch_max_kib) = (0, 64);
    let (none, one) = (Position::default(), Position::default().after(b"block"));
    fs::create_dir_all(config.worker_log().dir).unwrap();
    let notify = storage::Notify::new().unwrap();
    let (mut log, _) = storage::Log::open(config.worker_log(), notify, &mut |_| Ok(())).unwrap();
    for shard in 0..2 {
        let (kind, chain, payload) = (storage::FrameKind::Block, one.chain.0, b"block");
        log.append(&storage::Frame { kind, shard, term: 1, index: 1, chain, payload }).unwrap();
        while log.unsubmitted() || log.in_flight() {
            log.submit().unwrap();
            log.poll().unwrap();
        }
    }
    let mut whole = storage::WholeLog::open(config.worker_log().dir).unwrap();
    let mut manifest = Manifest { shards: vec![Shard::default(); 2], ..Manifest::default() };
    let (store, mut start) = (Repository::writer(dir.path()).unwrap(), Start::Segment(1));
    for goals in [[none, one], [one, one]] {
        let bookmark = blocks::copy(&store, &mut whole, start, &goals, &mut manifest);
        start = Start::Bookmark(bookmark.unwrap().unwrap());
    }
    assert_eq!(manifest.progress(), 2);
}
