//! Tests of downloading the off-site copy of the backups, and of deleting old backups from it.

use std::collections::HashSet;

use super::super::manifest::{Object, Shard};
use super::super::tail::Tail;
use super::*;

const DAY_MS: u64 = 24 * 3600 * 1000;
const FOLDER: &str = "a";

pub(super) struct Bucket {
    pub(super) to: tempfile::TempDir,
    /// How many more file transfers and listings succeed.
    pub(super) files_left: Cell<usize>,
    pub(super) can_list: bool,
    pub(super) log: RefCell<Vec<(Action, PathBuf, u64)>>,
}

impl Bucket {
    pub(super) fn new() -> Self {
        let (to, files_left) = (tempfile::tempdir().unwrap(), Cell::new(usize::MAX));
        Self { to, files_left, can_list: true, log: RefCell::default() }
    }

    fn step(&self) -> Result<(), Error> {
        let left = self.files_left.get().checked_sub(1);
        self.files_left.set(left.ok_or_else(|| Error::unavailable("interrupted"))?);
        Ok(())
    }

    fn folder(&self) -> PathBuf {
        self.to.path().join(FOLDER)
    }

    fn copy(&self) -> Self {
        let copy = Self::new();
        tree(self.to.path())
            .iter()
            .for_each(|(path, bytes)| put(&copy.to.path().join(path), bytes));
        copy
    }

    /// The bytes uploaded since the last call.
    pub(super) fn uploaded(&self) -> u64 {
        self.log.take().iter().filter(|it| it.0 == Action::Upload).map(|it| it.2).sum()
    }
}

pub(super) fn put(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

impl Remote for Bucket {
    fn transfer(
        &self,
        action: Action,
        folder: &str,
        dir: &Path,
        files: &[PathBuf],
    ) -> Result<(), Error> {
        // A remote promises no order.
        for local in files.iter().rev() {
            self.step()?;
            let name = local.strip_prefix(dir).unwrap();
            let stored = self.to.path().join(folder).join(name);
            let source = if action == Action::Upload { local } else { &stored };
            let bytes = fs::read(source);
            let length = bytes.as_ref().map_or(0, Vec::len) as u64;
            self.log.borrow_mut().push((action, name.into(), length));
            match (action, bytes) {
                (Action::Upload, bytes) => put(&stored, &bytes.unwrap()),
                (Action::Download, Ok(bytes)) => put(local, &bytes),
                (Action::Delete, Ok(_)) => fs::remove_file(stored).unwrap(),
                (_, Err(_)) => {}
            }
        }
        Ok(())
    }

    fn folders(&self, _: &Path) -> Result<Vec<String>, Error> {
        if self.can_list { file_names(self.to.path()) } else { Ok(Vec::new()) }
    }

    fn list(&self, folder: &str, _: &Path, part: &str) -> Result<Vec<(String, u64)>, Error> {
        self.step()?;
        let dir = self.to.path().join(folder).join(part);
        let files = if self.can_list && dir.exists() { tree(&dir) } else { BTreeMap::new() };
        Ok(files.iter().map(|(path, it)| (path.display().to_string(), it.len() as u64)).collect())
    }
}

/// A remote that runs `meanwhile` before the first action that matches `before`.
struct Stalled<'a> {
    bucket: &'a Bucket,
    before: (Action, &'a str),
    meanwhile: Cell<Option<&'a dyn Fn()>>,
}

impl Remote for Stalled<'_> {
    fn transfer(
        &self,
        action: Action,
        folder: &str,
        dir: &Path,
        files: &[PathBuf],
    ) -> Result<(), Error> {
        let part = dir.join(self.before.1);
        if action == self.before.0 && files.iter().any(|file| file.starts_with(&part)) {
            self.meanwhile.take().into_iter().for_each(|meanwhile| meanwhile());
        }
        self.bucket.transfer(action, folder, dir, files)
    }

    fn folders(&self, dir: &Path) -> Result<Vec<String>, Error> {
        self.bucket.folders(dir)
    }

    fn list(&self, folder: &str, dir: &Path, part: &str) -> Result<Vec<(String, u64)>, Error> {
        self.bucket.list(folder, dir, part)
    }
}

fn prune_days(remote: &dyn Remote, days: u64) -> Result<Option<Pruned>, Error> {
    // A clock that is far ahead deletes no more than a correct one.
    prune(remote, FOLDER, tempfile::tempdir().unwrap().path(), days * DAY_MS, u64::MAX)
}

impl Fixture {
    pub(super) fn books_file(&self, name: &str) -> PathBuf {
        self.config.books.as_ref().unwrap().dir.join(name)
    }

    /// Ships a backup on each of six days, with tails before and after. The first has format 1.
    fn after_six_days(bucket: &Bucket) -> Self {
        let mut fixture = Self::new(0);
        let mut writer = TailWriter::open(fixture.dir.path()).unwrap();
        for day in 1..=6 {
            fixture.start_ms = day as u64 * DAY_MS;
            fixture.checkpoint_if_advanced(day);
            // Each day drops a file, and adds some that stay.
            put(&fixture.books_file("lost/today"), &vec![b'a'; day]);
            (0..2).for_each(|n| {
                put(&fixture.books_file(&format!("lost/{day}-{n}")), &[n, day as u8])
            });
            match day {
                1 => fixture.ship_format_1(bucket),
                _ => drop(fixture.ship(bucket, FOLDER).unwrap()),
            }
            fixture.write_tail(&mut writer, day + 1);
            writer.ship(bucket).unwrap();
        }
        fixture
    }

    /// Ships a backup whose manifest has no index, like those that earlier releases have left.
    fn ship_format_1(&self, bucket: &Bucket) {
        let (number, repository) = (self.back_up().unwrap().number, self.repository());
        let plain = Manifest { index: None, ..repository.manifest(number).unwrap() };
        write_file(&repository.manifest_path(number), &plain.encode().unwrap()).unwrap();
        ship(self.dir.path(), number, bucket, FOLDER, &|_| {}).unwrap();
    }

    fn checkpoint_if_advanced(&self, eighths: usize) {
        self.advance(eighths);
        if eighths.is_multiple_of(2) {
            self.checkpoint();
        }
    }

    /// Restores each manifest at the remote, with all later tails. Returns their numbers.
    fn restore_all(&self, bucket: &Bucket, blocks: usize) -> Vec<u64> {
        let numbers = Repository::reader(&bucket.folder()).manifest_numbers().unwrap();
        for number in &numbers {
            let (_dir, config) = self.target();
            let _destination = Destination::prepare(&config).unwrap();
            let backup = Backup::open(&bucket.folder(), Some(*number)).unwrap();
            backup.load(&config).unwrap().finish(&config, |_| std::iter::empty()).unwrap();
            self.assert_restored(&config, blocks);
        }
        numbers
    }

    fn fetch(&self, bucket: &Bucket, dir: &Path, until_ms: Option<u64>) -> Result<String, Error> {
        let wanted = Selection { cluster: self.config.cluster, until_ms, ..Selection::default() };
        fetch(bucket, dir, wanted, &mut |line| println!("{line}"))
    }
}

/// Checks that the directory has exactly the objects that its manifests list.
#[track_caller]
fn assert_no_garbage(dir: &Path) {
    let repository = Repository::reader(dir);
    let manifests =
        repository.manifest_numbers().unwrap().into_iter().map(|it| repository.manifest(it));
    let objects = manifests.flat_map(|it| Vec::from_iter(it.unwrap().objects().copied()));
    assert_eq!(tree(&dir.join("objects")).len(), HashSet::<Object>::from_iter(objects).len());
    assert_eq!(file_names(&dir.join("pruning")).unwrap(), [""; 0]);
}

#[test]
fn pruning_keeps_the_period_three_backups_and_their_tails() {
    let bucket = Bucket::new();
    let fixture = Fixture::after_six_days(&bucket);
    let (orphan, _) =
        super::super::repository::compress(b"an upload without its manifest").unwrap();
    let orphan = Repository::reader(&bucket.folder()).object_path(&orphan);
    let other_site = bucket.to.path().join("b/manifests/0000000001.json");
    [&orphan, &other_site].into_iter().for_each(|path| put(path, b"stays"));
    for (days, kept) in [
        (9, vec![1, 2, 3, 4, 5, 6]),
        (4, vec![2, 3, 4, 5, 6]),
        (1, vec![4, 5, 6]),
        (0, vec![4, 5, 6]),
    ] {
        let pruned = prune_days(&bucket, days).unwrap().unwrap();
        assert!(pruned.kept.iter().rev().eq(&kept) && pruned.incomplete.is_empty(), "{pruned:?}");
        assert_eq!(fixture.restore_all(&bucket, fixture.applied()), kept);
        assert_eq!(file_names(&bucket.folder().join("tails")).unwrap().len(), kept.len());
    }
    assert_eq!(prune_days(&bucket, 0).unwrap().unwrap().deleted, [0; 3]);
    [orphan, other_site].into_iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_no_garbage(&bucket.folder());
}

#[test]
fn pruning_that_is_killed_at_any_step_leaves_only_whole_backups_and_is_completed_later() {
    let before = Bucket::new();
    let fixture = Fixture::after_six_days(&before);
    let (mut states, mut failed_reads) = (HashSet::new(), 0);
    for steps in 0.. {
        let bucket = before.copy();
        bucket.files_left.set(steps);
        let result = prune_days(&bucket, 0);
        let log = bucket.log.take();
        let mut changes = log.iter().skip_while(|it| it.0 == Action::Download).peekable();
        failed_reads += usize::from(changes.peek().is_none());
        assert!(changes.all(|it| it.0 != Action::Download), "a read follows a change: {log:?}");
        if !states.insert(Vec::from_iter(tree(&bucket.folder()).into_keys())) && result.is_err() {
            continue;
        }
        let numbers = Repository::reader(&bucket.folder()).manifest_numbers().unwrap();
        assert!(numbers.ends_with(&[4, 5, 6]), "{numbers:?}");
        for number in numbers {
            // Checks all objects and tails. A restore adds little, and is slow.
            let backup = Backup::open(&bucket.folder(), Some(number)).unwrap();
            assert_eq!(backup.time_ms(), fixture.snapshot().unwrap().time_ms);
        }
        if states.len() % 8 == 4 || result.is_ok() {
            fixture.restore_all(&bucket, fixture.applied());
        }
        bucket.files_left.set(usize::MAX);
        // A longer period keeps whatever has survived.
        prune_days(&bucket, [0, 9][steps % 2]).unwrap();
        assert_no_garbage(&bucket.folder());
        if result.is_ok() {
            break;
        }
    }
    assert!(failed_reads > 10 && states.len() > 10, "{failed_reads} {}", states.len());
}

#[test]
fn pruning_deletes_nothing_if_a_file_is_unreadable_and_counts_only_complete_backups() {
    let before = Bucket::new();
    let fixture = Fixture::after_six_days(&before);
    let bucket = before.copy();
    prune_days(&bucket, 0).unwrap();
    let read = bucket.log.take().into_iter().filter(|it| it.0 == Action::Download);
    for file in HashSet::<PathBuf>::from_iter(read.map(|it| it.1)) {
        let bucket = before.copy();
        let mut bytes = fs::read(bucket.folder().join(&file)).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        put(&bucket.folder().join(&file), &bytes);
        assert!(prune_days(&bucket, 0).is_err(), "{file:?}");
        assert!(bucket.log.take().iter().all(|it| it.0 == Action::Download), "{file:?}");
    }

    let repository = Repository::reader(&before.folder());
    for number in [5, 6] {
        let object = repository.manifest(number).unwrap().books["lost/today"].parts[0];
        put(&repository.object_path(&object), b"cut");
    }
    let pruned = prune_days(&before, 0).unwrap().unwrap();
    assert_eq!((pruned.kept, pruned.incomplete), (vec![6, 5, 4, 3, 2], vec![6, 5]));
    [5, 6].into_iter().for_each(|it| fs::remove_file(repository.manifest_path(it)).unwrap());
    assert_eq!(fixture.restore_all(&before, fixture.applied()), [2, 3, 4]);
}

#[test]
fn content_that_returns_survives_a_stalled_upload_and_a_stalled_pruning() {
    for before in [(Action::Upload, "manifests"), (Action::Delete, "objects")] {
        let bucket = Bucket::new();
        let fixture = Fixture::after_six_days(&bucket);
        // Only backup 2 has this content, so its object is about to be deleted.
        put(&fixture.books_file("lost/today"), b"aa");
        let upload = |remote: &dyn Remote| drop(fixture.ship(remote, "").unwrap());
        let prune = |remote: &dyn Remote| {
            assert_eq!(prune_days(remote, 0).unwrap().unwrap().kept, [6, 5, 4])
        };
        type Task<'a> = &'a dyn Fn(&dyn Remote);
        let [stalled, other]: [Task<'_>; 2] =
            if before.0 == Action::Upload { [&upload, &prune] } else { [&prune, &upload] };
        let meanwhile = || other(&bucket);
        stalled(&Stalled { bucket: &bucket, before, meanwhile: Cell::new(Some(&meanwhile)) });
        assert_eq!(fixture.restore_all(&bucket, fixture.applied()), [4, 5, 6, 7]);
        assert_no_garbage(&bucket.folder());
    }
}

#[test]
fn a_folder_is_not_pruned_while_its_newest_backup_has_format_1() {
    let (bucket, fixture) = (Bucket::new(), Fixture::new(0));
    fixture.advance(2);
    (0..5).for_each(|_| fixture.ship_format_1(&bucket));
    let newest = Repository::reader(&bucket.folder()).manifest_path(5);
    assert!(fs::read_to_string(newest).unwrap().contains("\"format\":1,"));
    assert_eq!(prune_days(&bucket, 0).unwrap(), None);
}

#[test]
fn a_tail_that_is_ahead_in_only_one_shard_is_kept_and_fetched() {
    let at = |index| Position { index, ..Position::default() };
    let manifest = |shards: [(u64, u64); 2]| {
        let shard = |(base, end)| Shard { base: at(base), end: at(end), ..Shard::default() };
        let mut manifest = Manifest { shards: shards.map(shard).into(), ..Manifest::default() };
        manifest.origin.cluster = "0".repeat(16);
        manifest
    };
    let bucket = Bucket::new();
    let (dir, _follower) = (bucket.folder(), TailWriter::open(&bucket.folder()).unwrap());
    for shards in [[(0, 1), (0, 1)], [(1, 3), (1, 6)], [(3, 9), (6, 9)]] {
        Tail::create(&dir).unwrap().commit(&dir, &manifest(shards)).unwrap();
    }
    let full = Manifest { number: 1, ..manifest([(0, 5), (0, 5)]) };
    Repository::writer(&dir).unwrap().commit(&full).unwrap();
    assert_eq!(prune_days(&bucket, 0).unwrap().unwrap().deleted, [0, 0, 1]);
    let copy = tempfile::tempdir().unwrap();
    fetch(&bucket, copy.path(), Selection::default(), &mut |_| {}).unwrap();
    assert_eq!(tree(&copy.path().join("tails")).len(), 2);
    Backup::open(copy.path(), None).unwrap();
}

#[test]
fn a_fetch_takes_one_backup_and_its_tails_also_by_time() {
    let (bucket, copy) = (Bucket::new(), tempfile::tempdir().unwrap());
    let (fixture, copy) = (Fixture::after_six_days(&bucket), copy.path());
    let blocks = |eighths: usize| (fixture.blocks.len() * eighths / 8) as u64;
    for (until_ms, number, end) in [
        (None, 6, blocks(7)),
        (Some(3 * DAY_MS + blocks(3) + 1), 3, blocks(4)),
        (Some(DAY_MS + blocks(1)), 1, blocks(1)),
    ] {
        fixture.fetch(&bucket, copy, until_ms).unwrap();
        assert_eq!(Repository::reader(copy).manifest_numbers().unwrap(), [number]);
        assert_eq!(Backup::open_until(&bucket.folder(), None, until_ms).unwrap().number(), number);
        assert_no_garbage(copy);
        assert!(
            file_names(&copy.join("tails")).unwrap().len() <= 2,
            "one, and that before the backup"
        );
        fixture.assert_reaches(copy, None, end);
    }
    assert!(matches!(fixture.fetch(&bucket, copy, Some(1)), Err(Error::Mismatch { .. })));
    let own = tree(fixture.dir.path());
    assert!(
        fixture.fetch(&bucket, fixture.dir.path(), None).is_err()
            && tree(fixture.dir.path()) == own
    );
}

#[test]
fn an_interrupted_fetch_is_not_restored_and_continues() {
    let bucket = Bucket::new();
    let fixture = Fixture::after_six_days(&bucket);
    let (copy, mut objects) = (tempfile::tempdir().unwrap(), Vec::new());
    bucket.log.take();
    for steps in 0.. {
        bucket.files_left.set(steps);
        let result = fixture.fetch(&bucket, copy.path(), None);
        objects.extend(bucket.log.take().into_iter().filter(|it| it.1.starts_with("objects")));
        assert_eq!(Backup::open(copy.path(), None).is_ok(), result.is_ok(), "{steps}");
        if result.is_ok() {
            break;
        }
    }
    assert_eq!(objects.len(), tree(&copy.path().join("objects")).len(), "each only once");
    fixture.assert_reaches(copy.path(), None, fixture.applied() as u64);
}

#[test]
fn a_fetch_chooses_the_folder_of_its_cluster_that_reaches_furthest_without_a_gap() {
    let (bucket, copy) = (Bucket::new(), tempfile::tempdir().unwrap());
    let (mut fixture, mut writer) = Fixture::with_tail_writer();
    fixture.ship(&bucket, "tails").unwrap();
    let (gap, _) = fixture.write_tail(&mut writer, 3);
    let first_dir = std::mem::replace(&mut fixture.dir, tempfile::tempdir().unwrap());
    // The other site's clock is ahead.
    fixture.start_ms = DAY_MS;
    fixture.ship(&bucket, "x-full").unwrap();
    (fixture.dir, fixture.start_ms) = (first_dir, 0);
    let (_, end) = fixture.write_tail(&mut writer, 5);
    writer.ship(&bucket).unwrap();
    let foreign = Fixture::new(0);
    foreign.advance(8);
    foreign.ship(&bucket, "z-foreign").unwrap();
    let repository = Repository::reader(&bucket.to.path().join("z-foreign"));
    let mut manifest = repository.root(1).unwrap();
    manifest.origin.cluster = "other".into();
    put(&repository.manifest_path(1), &manifest.encode().unwrap());
    put(&bucket.to.path().join("z-unfinished/objects/00/x"), b"");

    assert_eq!(fixture.fetch(&bucket, copy.path(), None).unwrap(), "tails");
    fixture.assert_reaches(copy.path(), None, end);
    fs::remove_file(bucket.to.path().join("tails/tails").join(gap.file_name().unwrap())).unwrap();
    let error = fixture.fetch(&bucket, copy.path(), None).unwrap_err().to_string();
    assert!(error.starts_with("tails: has newer") && error.ends_with("--folder x-full"), "{error}");
    let cluster = fixture.config.cluster;
    let wanted = Selection { cluster, folder: Some("x-full/"), ..Selection::default() };
    assert_eq!(fetch(&bucket, copy.path(), wanted, &mut |_| {}).unwrap(), "x-full");
    put(&bucket.to.path().join("tails/manifests/0000000003.json"), b"cut");
    assert!(matches!(fixture.fetch(&bucket, copy.path(), None), Err(Error::Damaged { .. })));
}

#[test]
fn a_fetch_by_time_chooses_the_folder_that_overshoots_it_least() {
    let (bucket, copy) = (Bucket::new(), tempfile::tempdir().unwrap());
    let (mut fixture, mut early) = Fixture::with_tail_writer();
    fixture.ship(&bucket, "early").unwrap();
    let mut other_dir = std::mem::replace(&mut fixture.dir, tempfile::tempdir().unwrap());
    fixture.ship(&bucket, "late").unwrap();
    let mut late = TailWriter::open(fixture.dir.path()).unwrap();
    std::mem::swap(&mut fixture.dir, &mut other_dir);
    let (_, end) = fixture.write_tail(&mut early, 3);
    fixture.write_tail(&mut late, 6);
    [early, late].into_iter().for_each(|mut writer| writer.ship(&bucket).unwrap());
    assert_eq!(fixture.fetch(&bucket, copy.path(), Some(end)).unwrap(), "early");
    fixture.assert_reaches(copy.path(), None, end);
    assert_eq!(fixture.fetch(&bucket, copy.path(), Some(end + 1)).unwrap(), "late");
}

#[test]
fn an_older_folder_needs_an_explicit_choice() {
    let (bucket, copy, mut fixture) =
        (Bucket::new(), tempfile::tempdir().unwrap(), Fixture::new(0));
    for eighths in 1..=3 {
        fixture.advance(eighths);
        fixture.ship(&bucket, "old").unwrap();
    }
    (fixture.dir, fixture.start_ms) = (tempfile::tempdir().unwrap(), DAY_MS);
    fixture.advance(5);
    fixture.ship(&bucket, "new").unwrap();
    let cluster = fixture.config.cluster;
    let take = |number, folder| {
        let wanted = Selection { cluster, number, folder, until_ms: None };
        fetch(&bucket, copy.path(), wanted, &mut |_| {}).unwrap_or_else(|it| it.to_string())
    };
    let repository = Repository::reader(&bucket.to.path().join("new"));
    put(&repository.manifest_path(2), b"cut");
    let error = take(Some(3), None);
    assert!(error.contains("--folder new") && error.ends_with("--folder old"), "{error}");
    assert_eq!([take(Some(3), Some("old")), take(Some(1), None)], ["old", "new"]);
    fs::remove_file(repository.manifest_path(2)).unwrap();

    let other_cell = crate::engine::Cell::new(1).unwrap().cluster_id(cluster);
    let old_ms = Repository::reader(&bucket.to.path().join("old")).root(3).unwrap().time_ms;
    for (other, keys, (newest_restore, time_ms), is_successor) in [
        (cluster ^ 1, "next,kek", (1, DAY_MS), true),
        (cluster ^ 1, "kek", (1, 0), true),
        (cluster ^ 1, "kek", (0, 0), false),
        (cluster ^ 1, "kek", (0, old_ms), false),
        (cluster ^ 1, "kek", (0, old_ms + 1), true),
        (cluster ^ 1, "staging", (1, DAY_MS), false),
        (other_cell, "kek", (1, DAY_MS), false),
    ] {
        let mut root = Manifest { kek_check: keys.into(), time_ms, ..repository.root(1).unwrap() };
        root.origin.cluster = format!("{other:016x}");
        root.origin.newest_restore = newest_restore;
        put(&repository.manifest_path(1), &root.encode().unwrap());
        for result in [take(None, None), take(Some(3), None)] {
            assert!(if is_successor { result.ends_with("--folder old") } else { result == "old" });
        }
        assert_eq!(take(None, Some("old")), "old");
        let wanted = Selection { cluster: other, ..Selection::default() };
        let is_current = newest_restore > 0 || time_ms >= old_ms;
        assert_eq!(fetch(&bucket, copy.path(), wanted, &mut |_| {}).is_ok(), is_current);
    }
}

#[test]
fn a_loss_at_the_remote_is_reported_and_repaired_even_after_a_failed_listing() {
    let (mut bucket, mut fixture) = (Bucket::new(), Fixture::backed_up());
    let finds_loss = |fixture: &Fixture, bucket: &Bucket| {
        let (number, is_lost) = (fixture.back_up().unwrap().number, Cell::new(false));
        ship(fixture.dir.path(), number, bucket, FOLDER, &|_| is_lost.set(true)).unwrap();
        assert_eq!(Backup::open(&bucket.folder(), None).is_ok(), bucket.can_list);
        is_lost.get()
    };
    assert!(!finds_loss(&fixture, &bucket));
    fs::remove_dir_all(bucket.folder()).unwrap();
    for (can_list, is_found) in [(false, false), (true, true), (true, false)] {
        bucket.can_list = can_list;
        assert_eq!(finds_loss(&fixture, &bucket), is_found);
    }
    let remote = Repository::reader(&bucket.folder());
    let newest = remote.manifest(remote.manifest_numbers().unwrap().pop().unwrap()).unwrap();
    fs::remove_file(remote.object_path(newest.objects().next().unwrap())).unwrap();
    for is_found in [true, false] {
        fixture.start_ms += DAY_MS;
        assert_eq!(finds_loss(&fixture, &bucket), is_found);
    }
}
