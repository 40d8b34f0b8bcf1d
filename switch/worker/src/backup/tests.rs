//! Backups of a shard with a real log, checkpoints and books, fed with the blocks (Raft entries) of
//! a seeded run of the engine. *Rows* are the history's final payments.

mod offsite;
mod size;
mod tails;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;

use history::{DiskHistory, History};

use super::manifest::Manifest;
use super::repository::{MANIFESTS_KEPT, Repository, Store};
use super::*;
use crate::bookkeeper::tests::scene::{self, Scene};
use crate::config::{Config, HISTORY};
use crate::engine::{Engine, Now, Outputs};
use crate::init::testing::Cluster;
use crate::worker::{WorkerSettings, newest_checkpoint};

thread_local! {
    static STEPS_LEFT: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Fails once `STEPS_LEFT` disk changes have been made, which simulates a kill.
pub(super) fn count_down() -> Result<(), Error> {
    STEPS_LEFT.set(STEPS_LEFT.get().checked_sub(1).ok_or_else(|| Error::unavailable("killed"))?);
    Ok(())
}

fn killed_after<T>(steps: u64, work: impl FnOnce() -> T) -> T {
    STEPS_LEFT.set(steps);
    let result = work();
    STEPS_LEFT.set(u64::MAX);
    result
}

type Interruption = fn(&mut Scene, &[Vec<u8>]);

/// A running site and its backup directory.
struct Fixture {
    scene: RefCell<Scene>,
    config: Config,
    blocks: Vec<Vec<u8>>,
    dir: tempfile::TempDir,
    newest_restore: u64,
    /// The simulated time of the log's start. Each block adds a millisecond.
    start_ms: u64,
    /// A hook that gets the remaining blocks when the backup first requests rows.
    interruption: Cell<Option<Interruption>>,
    _cluster: Cluster,
}

impl Site for Fixture {
    fn snapshot(&self) -> Result<Snapshot, Error> {
        let (positions, newest_restore) =
            (vec![self.scene.borrow().base.into()], self.newest_restore);
        Ok(Snapshot {
            time_ms: self.start_ms + self.applied() as u64,
            newest_restore,
            kek_check: "kek".into(),
            positions,
        })
    }

    fn rows(&self, query: RowQuery) -> Result<Vec<u8>, Error> {
        if let Some(meanwhile) = self.interruption.take() {
            let rest = &self.blocks[self.applied()..];
            meanwhile(&mut self.scene.borrow_mut(), rest);
        }
        // This mimics a small history on disk, which cannot tell old rows from new ones.
        let query = RowQuery { since: 0, ..query };
        Ok(read_rows(&*self.scene.borrow().history, query)?.to_vec())
    }
}

impl Fixture {
    /// Uses the nth seed that has final payments halfway through its log, and more later.
    fn new(nth: usize) -> Self {
        let cluster = Cluster::new(3);
        let scene = Scene::new(&cluster);
        let mut config = scene.config.clone();
        config.log.segment_mib = 1;
        let stored = |blocks: &[Vec<u8>]| {
            let mut engine = replayed(&config, blocks);
            engine.evict_all();
            engine.evicted_count()
        };
        let is_useful =
            |all: &Vec<Vec<u8>>| (3..stored(all)).contains(&stored(&all[..all.len() / 2]));
        let blocks = (0..2_000).map(scene::blocks).filter(is_useful).nth(nth).unwrap();
        let (scene, dir, meanwhile) = (scene.into(), tempfile::tempdir().unwrap(), Cell::new(None));
        Self {
            scene,
            config,
            blocks,
            dir,
            newest_restore: 0,
            start_ms: 0,
            interruption: meanwhile,
            _cluster: cluster,
        }
    }

    /// Returns a fixture that has one backup, with every kind of object.
    fn backed_up() -> Self {
        let fixture = Self::new(0);
        fixture.advance(4);
        fixture.checkpoint();
        fixture.advance(6);
        let changes = fixture.config.books.as_ref().unwrap().dir.join("changes/2026-12.jsonl");
        write_file(&changes, b"{}\n").unwrap();
        fixture.back_up().unwrap();
        fixture
    }

    fn applied(&self) -> usize {
        self.scene.borrow().base.index as usize
    }

    /// Commits the first `eighths` eighths of the log.
    fn advance(&self, eighths: usize) {
        let blocks = &self.blocks[self.applied()..self.blocks.len() * eighths / 8];
        self.scene.borrow_mut().commit(blocks);
    }

    fn checkpoint(&self) {
        self.scene.borrow_mut().checkpoint();
    }

    fn back_up(&self) -> Result<CreatedBackup, Error> {
        create(&self.config, self, self.dir.path())
    }

    fn repository(&self) -> Repository {
        Repository::reader(self.dir.path())
    }

    fn target(&self) -> (tempfile::TempDir, Config) {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), self.config.clone());
        (config.cluster, config.data_dir) = (config.cluster ^ 1, dir.path().join("data"));
        config.books.as_mut().unwrap().dir = dir.path().join("books");
        (dir, config)
    }

    fn restore(&self, number: Option<u64>, config: &Config) -> Result<(), Error> {
        let backup = Backup::open(self.dir.path(), number)?;
        let destination = Destination::prepare(config)?;
        backup.load(config)?.finish(config, |_| std::iter::empty())?;
        destination.complete()
    }

    /// Compares the restored state and every payment with a replay of the first `blocks` blocks.
    fn assert_restored(&self, config: &Config, blocks: usize) {
        let expected = replayed(config, &self.blocks[..blocks]);
        let mut checkpoints = storage::checkpoints(config.worker_log().dir).unwrap();
        let newest = newest_checkpoint(&mut checkpoints, &WorkerSettings::of(config), 0);
        let (mut engine, base) = newest.unwrap().unwrap();
        assert!(base.received && base.members.is_sole_voter(1));
        assert_eq!(engine.state_hash(), expected.state_hash());
        let history = DiskHistory::open(&config.data_dir.join(HISTORY), config.cluster).unwrap();
        for sequence in 1..=expected.stats().orders {
            let row = history.state(0, sequence).unwrap().unwrap_or_default();
            let compare = |engine: &Engine| {
                assert_eq!(engine.copy_for_record(sequence), expected.copy_for_record(sequence));
            };
            assert!(engine.with_loaded(sequence, &row, compare), "payment {sequence} is lost");
        }
    }

    fn assert_restores(&self, number: Option<u64>, blocks: usize) {
        let (_dir, config) = self.target();
        self.restore(number, &config).unwrap();
        self.assert_restored(&config, blocks);
    }

    fn assert_rejected(&self, file: &Path) {
        let (_dir, config) = self.target();
        let error = self.restore(None, &config).unwrap_err();
        assert!(matches!(&error, Error::Damaged { path, .. } if path == file), "{error}");
        assert!(!config.data_dir.exists() || Destination::is_interrupted(&config));
    }
}

fn replayed(config: &Config, blocks: &[Vec<u8>]) -> Engine {
    let mut engine = Engine::new(config.engine(0));
    for (index, block) in (1..).zip(blocks) {
        engine.apply(index, 1, block, Now::default(), &mut Outputs::default()).unwrap();
    }
    engine
}

/// The content of every file, by relative path.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut pending) = (BTreeMap::new(), vec![dir.to_owned()]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(file_names(&path).unwrap().iter().map(|name| path.join(name)));
        } else {
            files.insert(path.strip_prefix(dir).unwrap().to_owned(), fs::read(&path).unwrap());
        }
    }
    files
}

#[test]
fn every_backup_of_a_series_restores_exactly_the_committed_blocks() {
    for nth in 0..3 {
        let fixture = Fixture::new(nth);
        for eighths in [2, 4, 5, 6, 8] {
            fixture.advance(eighths - 1);
            if (eighths + nth) % 3 > 0 {
                fixture.checkpoint();
            }
            // The larger block fills an object before it is replaced.
            fixture.scene.borrow_mut().log_uncommitted(&vec![0xff; [10, 3000][eighths % 2]]);
            fixture.advance(eighths);
            fixture.scene.borrow_mut().log_uncommitted(b"uncommitted");
            fixture.back_up().unwrap();
            fixture.assert_restores(None, fixture.applied());
        }
        fixture.assert_restores(Some(3), fixture.blocks.len() * 5 / 8);
    }
}

#[test]
fn a_checkpoint_that_appears_after_a_later_backup_is_used() {
    let fixture = Fixture::new(0);
    fixture.advance(4);
    fixture.checkpoint();
    let name = format!("0000-{:016x}.checkpoint", fixture.applied());
    let file = fixture.config.worker_log().dir.join(name);
    fs::rename(&file, file.with_extension("tmp")).unwrap();
    fixture.advance(6);
    fixture.back_up().unwrap();
    fs::rename(file.with_extension("tmp"), &file).unwrap();
    fixture.advance(8);
    fixture.back_up().unwrap();
    assert!(!fixture.repository().manifest(2).unwrap().shards[0].checkpoint.is_empty());
    fixture.assert_restores(None, fixture.applied());
}

#[test]
fn a_checkpoint_replaces_the_blocks_up_to_and_including_its_own() {
    let fixture = Fixture::new(0);
    fixture.advance(4);
    fixture.back_up().unwrap();
    fixture.checkpoint();
    fixture.back_up().unwrap();
    let manifests = [1, 2].map(|number| fixture.repository().manifest(number).unwrap());
    assert_eq!(manifests.map(|it| it.shards[0].blocks.is_empty()), [false, true]);
    fixture.assert_restores(None, fixture.applied());
}

#[test]
fn an_incremental_backup_stores_no_row_twice() {
    let fixture = Fixture::backed_up();
    assert_eq!(fixture.back_up().unwrap().added_bytes, 0);
    fixture.advance(8);
    fixture.checkpoint();
    fixture.back_up().unwrap();
    let repository = fixture.repository();
    let shard = repository.manifest(3).unwrap().shards.remove(0);
    assert!(shard.rows.len() > 1 && shard.blocks.is_empty());
    let content: Vec<u8> = shard.rows.iter().flat_map(|it| repository.get(it).unwrap()).collect();
    let mut seen = std::collections::HashSet::new();
    assert!(crate::engine::rows(&content).all(|row| seen.insert(row)));
}

#[test]
fn the_site_may_store_newer_rows_or_install_a_snapshot_during_a_backup() {
    let stores: Interruption = |scene, blocks| {
        scene.commit(blocks);
        scene.checkpoint();
    };
    for meanwhile in [stores, Scene::install] {
        let fixture = Fixture::new(0);
        fixture.advance(4);
        fixture.checkpoint();
        fixture.interruption.set(Some(meanwhile));
        fixture.back_up().unwrap();
        fixture.assert_restores(None, fixture.blocks.len());
    }
}

#[test]
fn a_history_that_is_incomplete_or_ahead_of_the_log_gives_no_backup() {
    let loses: Interruption = |scene, _| scene.history = Default::default();
    let overtakes: Interruption = |scene, _| {
        let row = history::Row { sequence: 9999, digest: [1; 16], state: vec![1; 40] };
        scene.history.put(0, scene.base.index + 1, &mut [row].into_iter()).unwrap();
    };
    for meanwhile in [loses, overtakes] {
        let fixture = Fixture::new(0);
        fixture.advance(4);
        fixture.checkpoint();
        fixture.interruption.set(Some(meanwhile));
        assert!(matches!(fixture.back_up(), Err(Error::Unavailable(_))));
        assert!(fixture.repository().manifest_numbers().unwrap().is_empty());
    }
}

#[test]
fn the_books_are_restored_without_their_state() {
    let fixture = Fixture::new(0);
    for eighths in [4, 8] {
        fixture.advance(eighths);
        fixture.scene.borrow_mut().book_all();
        fixture.back_up().unwrap();
    }
    let (_dir, config) = fixture.target();
    fixture.restore(None, &config).unwrap();
    let [mut expected, found] =
        [&fixture.config, &config].map(|config| tree(&config.books.as_ref().unwrap().dir));
    expected.retain(|path, _| !path.starts_with("state"));
    assert!(found.keys().any(|path| path.starts_with("lines")));
    assert!(found == expected, "{:?} {:?}", found.keys(), expected.keys());
}

#[test]
fn every_corrupt_truncated_or_missing_file_is_named() {
    let fixture = Fixture::backed_up();
    fixture.back_up().unwrap();
    let repository = fixture.repository();
    let manifest = repository.manifest(2).unwrap();
    let objects: Vec<_> = manifest.objects().map(|it| repository.object_path(it)).collect();
    for file in objects.iter().chain([&repository.manifest_path(2)]) {
        let bytes = fs::read(file).unwrap();
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 2] ^= 1;
        for damaged in [&flipped[..], &bytes[..bytes.len() - 1]] {
            fs::write(file, damaged).unwrap();
            fixture.assert_rejected(file);
        }
        if objects.contains(file) {
            fs::remove_file(file).unwrap();
            fixture.assert_rejected(file);
        }
        assert!(matches!(fixture.back_up(), Err(Error::Damaged { path, .. }) if path == *file));
        fs::write(file, bytes).unwrap();
    }
    fs::remove_dir_all(fixture.dir.path().join("cache")).unwrap();
    fixture.assert_restores(None, fixture.applied());
}

#[test]
fn an_inconsistent_manifest_is_rejected_despite_its_checksum() {
    let fixture = Fixture::backed_up();
    let repository = fixture.repository();
    // Without pages, which would bring back the entries that an edit removes.
    let intact = Manifest { index: Some(Vec::new()), ..repository.manifest(1).unwrap() };
    let edits: [fn(&mut Manifest); 5] = [
        |manifest| manifest.shards[0].rows.clear(),
        |manifest| manifest.shards[0].blocks.clear(),
        |manifest| manifest.shards[0].end.chain.0[0] ^= 1,
        |manifest| manifest.number += 1,
        |manifest| {
            let (_, file) = manifest.books.pop_first().unwrap();
            manifest.books.insert("../outside".into(), file);
        },
    ];
    for edit in edits {
        let mut manifest = intact.clone();
        edit(&mut manifest);
        fs::write(repository.manifest_path(1), manifest.encode().unwrap()).unwrap();
        fixture.assert_rejected(&repository.manifest_path(1));
    }
}

#[test]
fn a_backup_belongs_to_one_log_and_its_configuration() {
    let mut fixture = Fixture::backed_up();
    let file = fixture.repository().manifest_path(1);
    let is_named = |error: Error| matches!(error, Error::Mismatch { path, .. } if path == file);
    let other = Fixture::backed_up();
    assert!(is_named(create(&other.config, &other, fixture.dir.path()).unwrap_err()));
    fixture.newest_restore = 1;
    assert!(is_named(fixture.back_up().unwrap_err()));
    fixture.newest_restore = 0;
    fixture.scene.get_mut().base.index -= 1;
    assert!(is_named(fixture.back_up().unwrap_err()));

    let backup = Backup::open(fixture.dir.path(), None).unwrap();
    backup.check(&fixture.config, "kek").unwrap();
    assert!(is_named(backup.check(&fixture.config, "another").unwrap_err()));
    let edits: [fn(&mut Config); 5] = [
        |config| config.cluster ^= 1,
        |config| config.shards += 1,
        |config| config.channels[0].name.push('x'),
        |config| config.channels.clear(),
        |config| config.books = None,
    ];
    for edit in edits {
        let mut config = fixture.config.clone();
        edit(&mut config);
        assert!(is_named(backup.check(&config, "kek").unwrap_err()));
    }
}

#[test]
fn a_second_writer_is_rejected_and_existing_data_is_never_replaced() {
    let fixture = Fixture::backed_up();
    let _first = Repository::writer(fixture.dir.path()).unwrap();
    assert!(matches!(fixture.back_up(), Err(Error::Unavailable(_))));
    assert!(matches!(fixture.restore(None, &fixture.config), Err(Error::Mismatch { .. })));
    let (_dir, mut config) = fixture.target();
    drop(Destination::prepare(&config).unwrap());
    config.books.clone_from(&fixture.config.books);
    assert!(matches!(fixture.restore(None, &config), Err(Error::Mismatch { .. })));
}

#[test]
fn a_backup_killed_at_any_step_leaves_earlier_ones_whole() {
    let mut fixture = Fixture::backed_up();
    fixture.checkpoint();
    (1..MANIFESTS_KEPT).for_each(|_| drop(fixture.back_up().unwrap()));
    fixture.advance(7);
    fixture.checkpoint();
    fixture.advance(8);
    let before = tree(fixture.dir.path());
    for steps in 0.. {
        fixture.dir = tempfile::tempdir().unwrap();
        for (path, bytes) in &before {
            let path = fixture.dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        let result = killed_after(steps, || fixture.back_up());
        let (repository, mut listed) = (fixture.repository(), std::collections::HashSet::new());
        assert!(repository.manifest_numbers().unwrap().len() >= MANIFESTS_KEPT);
        for number in repository.manifest_numbers().unwrap() {
            for object in repository.manifest(number).unwrap().objects() {
                repository.get(object).unwrap();
                listed.insert(object.sha256);
            }
        }
        if result.is_ok_and(|created| created.prune_error.is_none()) {
            assert!(steps > 5, "{steps}");
            assert_eq!(repository.manifest_numbers().unwrap(), [2, 3, 4]);
            assert_eq!(tree(&fixture.dir.path().join("objects")).len(), listed.len());
            break;
        }
        fixture.back_up().unwrap();
        fixture.assert_restores(None, fixture.applied());
    }
}

#[test]
fn a_restore_killed_at_any_step_cannot_start_and_can_be_repeated() {
    let fixture = Fixture::backed_up();
    let before = tree(fixture.dir.path());
    for steps in 0.. {
        let (_dir, config) = fixture.target();
        if killed_after(steps, || fixture.restore(None, &config)).is_ok() {
            assert!(steps > 5 && !Destination::is_interrupted(&config));
            break;
        }
        assert!(Destination::is_interrupted(&config) || tree(&config.data_dir).is_empty());
        fixture.restore(None, &config).unwrap();
        fixture.assert_restored(&config, fixture.applied());
    }
    assert!(tree(fixture.dir.path()) == before);
}

#[test]
fn blocks_share_an_object_until_it_is_full() {
    let fixture = Fixture::new(0);
    fixture.advance(8);
    fixture.back_up().unwrap();
    let store = fixture.repository();
    let shard = store.manifest(1).unwrap().shards.remove(0);
    let (_last, full) = shard.blocks.split_last().unwrap();
    for part in full {
        assert!(store.get(&part.object).unwrap().len() >= super::repository::OBJECT_BYTES);
    }
}
