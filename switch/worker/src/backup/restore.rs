//! Rebuilds a site's data from a full backup and its tails (the files with the log blocks that
//! follow it), one shard and one file at a time.
//!
//! The result is that of a site which has just received Raft snapshots: a history, checkpoints
//! marked `received`, and an empty log that begins after them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use books::rfc3339;
use bytes::Bytes;
use history::{DiskHistory, History, HistoryLoader};
use storage::{Checkpoints, Log, Notify};

use super::manifest::{Manifest, Position, Shard};
use super::repository::{Repository, Store, items};
use super::tail::{Tail, TailChain};
use super::{Error, book_files, crash_point, rows};
use crate::config::{Config, HISTORY};
use crate::engine::{ApplyError, Engine, EngineConfig, Now, Outputs, Restore};
use crate::progress::{self, Unit};
use crate::replica::{Base, Members};
use crate::worker::{store_final, write_checkpoint};

/// The term of all restored blocks. The new cluster has had no election.
const TERM: u64 = 1;

/// A backup whose files are all present.
pub struct Backup {
    repository: Repository,
    /// The full backup's manifest, with the time, key and channels of the last tail.
    manifest: Manifest,
    tails: Vec<PathBuf>,
}

impl Backup {
    /// Opens a backup, by default the newest. Never falls back to an older one, which would lose
    /// more than the operator expects.
    ///
    /// # Errors
    /// [`Error::Damaged`], [`Error::Gap`].
    pub fn open(dir: &Path, number: Option<u64>) -> Result<Self, Error> {
        Self::open_until(dir, number, None)
    }

    /// As [`Self::open`], by default with the last manifest before `until_ms`, and without the tails
    /// that are not needed to reach that time.
    ///
    /// # Errors
    /// As [`Self::open`], or [`Error::Mismatch`] if the backup cannot end at that time.
    pub fn open_until(
        dir: &Path,
        number: Option<u64>,
        until_ms: Option<u64>,
    ) -> Result<Self, Error> {
        let repository = Repository::reader(dir);
        let number = match number {
            None => choose_manifest(&repository.manifest_numbers()?, until_ms, |number| {
                repository.root(number)
            })?,
            number => number,
        };
        let number =
            number.ok_or_else(|| Error::damaged(&dir.join("manifests"), "has no backup"))?;
        let manifest = repository.manifest(number)?;
        repository.check_complete(&manifest)?;
        let mut backup = Self { repository, manifest, tails: Vec::new() };
        if !backup.manifest.books.keys().all(|name| book_files::is_inside(name)) {
            return Err(Error::damaged(&backup.path(), "names a file outside the books directory"));
        }
        backup.add_tails(dir, until_ms)?;
        Ok(backup)
    }

    fn add_tails(&mut self, dir: &Path, until_ms: Option<u64>) -> Result<(), Error> {
        if until_ms.is_some_and(|until_ms| until_ms < self.time_ms()) {
            let why = format!("is from {}, which is after --until", rfc3339(self.time_ms(), 0));
            return Err(Error::mismatch(&self.path(), why));
        }
        let TailChain { files, head, gap } = TailChain::find(dir, &self.manifest, until_ms)?;
        let ends_early = until_ms.is_some_and(|until_ms| head.time_ms < until_ms);
        let short = ends_early.then(|| Error::mismatch(dir, "ends before --until"));
        if let Some(cause) = gap.or(short) {
            return Err(Error::Gap { cause: cause.into(), until_ms: head.time_ms });
        }
        let Manifest { number, shards, books, .. } = std::mem::take(&mut self.manifest);
        (self.manifest, self.tails) = (Manifest { number, shards, books, ..head }, files);
        Ok(())
    }

    /// The sequence number of its manifest.
    pub fn number(&self) -> u64 {
        self.manifest.number
    }

    /// Everything acknowledged before this time is included, Unix milliseconds.
    pub fn time_ms(&self) -> u64 {
        self.manifest.time_ms
    }

    /// The comma-separated check values of the key-encryption keys that the backup needs.
    pub fn kek_check(&self) -> &str {
        &self.manifest.kek_check
    }

    fn path(&self) -> PathBuf {
        self.repository.manifest_path(self.number())
    }

    /// Checks that a saved configuration and its key-encryption key belong to this backup.
    ///
    /// # Errors
    /// [`Error::Mismatch`].
    pub fn check(&self, saved: &Config, kek_check: &str) -> Result<(), Error> {
        let (manifest, file) = (&self.manifest, saved.path.display());
        let differs = |(index, name): &(usize, &String)| {
            saved.channels.get(*index).is_none_or(|channel| channel.name != **name)
        };
        let why = if manifest.origin.cluster != format!("{:016x}", saved.cluster) {
            format!(
                "is a backup of cluster {}, but {file} configures another cluster",
                manifest.origin.cluster
            )
        } else if manifest.shards.len() != usize::from(saved.shards) {
            format!("has {} shards, but {file} has {}", manifest.shards.len(), saved.shards)
        } else if !switch_base::secret::has_keys(kek_check, &manifest.kek_check) {
            format!(
                "needs another key-encryption key than {}: the backup uses {}, and the file has \
                 {kek_check}. Add each missing key as a line (docs/operate/keys.md)",
                saved.keys.kek.display(),
                manifest.kek_check
            )
        } else if let Some((index, name)) = manifest.channels.iter().enumerate().find(differs) {
            format!("has {name} as channel {}, but {file} does not", index + 1)
        } else if saved.books.is_none() && !manifest.books.is_empty() {
            format!("includes books, but {file} has no [books]")
        } else {
            return Ok(());
        };
        Err(Error::mismatch(&self.path(), why))
    }

    /// Loads the backup into the empty directories of `config`, and verifies every byte.
    ///
    /// # Errors
    /// [`Error`].
    pub fn load(&self, config: &Config) -> Result<Restored, Error> {
        if let Some(books) = &config.books {
            book_files::load(&self.repository, &self.manifest.books, &books.dir)?;
        }
        progress::begin("loading the payments", Unit::Bytes);
        let opening = HistoryLoader::start(&config.data_dir.join(HISTORY))
            .with_filter_mib(config.history.filter_mib);
        let disk = opening.finish(config.cluster, config.history.generation_keys);
        let disk = Arc::new(disk.map_err(Error::unavailable)?);
        let mut shards = Vec::new();
        for (shard_id, shard) in (0..).zip(&self.manifest.shards) {
            let engine = self.checkpoint(config.engine(shard_id), shard)?;
            allow_formats(&disk, &engine);
            rows::load(&self.repository, shard_id, shard, &disk)?;
            let mut replay = Replay { engine, position: shard.base, history: disk.clone() };
            self.replay(shard, &mut replay)?;
            self.check_rows(&replay)?;
            shards.push(replay);
        }
        Ok(Restored { shards })
    }

    fn checkpoint(&self, config: EngineConfig, shard: &Shard) -> Result<Engine, Error> {
        if shard.checkpoint.is_empty() {
            return Ok(Engine::new(config));
        }
        let mut restore = Restore::new(config);
        for object in &shard.checkpoint {
            for chunk in items(&self.repository.get(object)?) {
                restore.chunk(chunk).map_err(|error| self.repository.damaged(object, error))?;
            }
        }
        restore.finish().map_err(|error| Error::damaged(&self.path(), error))
    }

    fn replay(&self, shard: &Shard, replay: &mut Replay) -> Result<(), Error> {
        replay.extend(&self.repository, shard, &self.path())?;
        for path in &self.tails {
            let (tail, manifest) = Tail::open(path)?;
            let shard = manifest.shards.get(usize::from(replay.engine.shard()));
            let shard = shard.ok_or_else(|| Error::damaged(path, "lacks a shard"))?;
            if shard.end.index >= replay.position.index {
                replay.extend(&tail, shard, path)?;
            }
        }
        replay.store()
    }

    /// Checks that every payment is either in the history or still in memory.
    fn check_rows(&self, Replay { engine, history, .. }: &Replay) -> Result<(), Error> {
        let (shard, expected) = (engine.shard(), engine.stats().orders);
        let mut found = history.extent(shard).payments;
        for sequence in engine.unstored() {
            // A payment with an open refund is in both.
            let row = history.state(shard, sequence).map_err(Error::unavailable)?;
            found += u64::from(row.is_none());
        }
        if found == expected {
            return Ok(());
        }
        let why = format!("shard {shard} has {found} payments instead of {expected}");
        Err(Error::damaged(&self.path(), why))
    }
}

/// Returns the newest manifest up to `until_ms`, or else the oldest. A damaged manifest is treated
/// as newer than `until_ms`. Choosing an older one loses nothing, because the tails must continue
/// it up to that time anyway.
pub(super) fn choose_manifest(
    numbers: &[u64],
    until_ms: Option<u64>,
    read: impl Fn(u64) -> Result<Manifest, Error>,
) -> Result<Option<u64>, Error> {
    let (Some(until_ms), Some(newest)) = (until_ms, numbers.last()) else {
        return Ok(numbers.last().copied());
    };
    let mut failed = None;
    let mut is_before = |number: &u64| match read(*number) {
        Ok(root) => root.time_ms <= until_ms,
        Err(Error::Damaged { .. }) => false,
        Err(error) => {
            failed = Some(error);
            false
        }
    };
    let before = if is_before(newest) { numbers.len() } else { numbers.partition_point(is_before) };
    failed.map_or(Ok(Some(numbers[before.saturating_sub(1)])), Err)
}

fn allow_formats(history: &DiskHistory, engine: &Engine) {
    if engine.level().has_generations() {
        history.allow_generations();
    }
    if engine.level().folds_history() {
        history.allow_folding();
    }
}

/// A loaded backup, which has no log yet.
pub struct Restored {
    shards: Vec<Replay>,
}

impl Restored {
    /// The shards' states at the end of the backup.
    pub fn engines(&self) -> impl Iterator<Item = &Engine> + Clone {
        self.shards.iter().map(|shard| &shard.engine)
    }

    /// Applies each shard's last blocks, and creates a log whose only voter is this site.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish<B: Iterator<Item = Bytes>>(
        self,
        config: &Config,
        blocks: impl Fn(u16) -> B,
    ) -> Result<(), Error> {
        crash_point()?;
        let notify = Notify::new().map_err(Error::unavailable)?;
        let opened = Log::open(config.worker_log(), notify, &mut |_| Ok(()));
        let (log, _) = opened.map_err(Error::unavailable)?;
        let checkpoints = log.checkpoints();
        log.close().map_err(Error::unavailable)?;
        for (shard_id, mut shard) in (0..).zip(self.shards) {
            blocks(shard_id)
                .try_for_each(|block| shard.apply(&block))
                .map_err(Error::unavailable)?;
            shard.store()?;
            shard.save(&checkpoints, Members::new(&[config.site.into()]))?;
        }
        Ok(())
    }
}

struct Replay {
    engine: Engine,
    position: Position,
    history: Arc<DiskHistory>,
}

impl Replay {
    /// Applies the blocks that are still missing up to the shard's end in the file `listed_in`.
    fn extend(&mut self, store: &dyn Store, shard: &Shard, listed_in: &Path) -> Result<(), Error> {
        for blocks in &shard.blocks {
            let content = store.get(&blocks.object)?;
            let applied = self.position.index.saturating_sub(blocks.after.index);
            for block in items(&content).skip(applied as usize) {
                let damaged = |why| Error::damaged(&store.object_path(&blocks.object), why);
                self.apply(block).map_err(damaged)?;
                if self.engine.has_many_unstored() {
                    self.store()?;
                }
            }
        }
        if self.position != shard.end || self.engine.applied() != shard.end.index {
            let why = format!("the hash chain of shard {} is broken", self.engine.shard());
            return Err(Error::damaged(listed_in, why));
        }
        Ok(())
    }

    fn apply(&mut self, block: &[u8]) -> Result<(), ApplyError> {
        self.position = self.position.after(block);
        self.engine.apply(self.position.index, TERM, block, Now::default(), &mut Outputs::default())
    }

    /// Moves final payments from memory to the history.
    fn store(&mut self) -> Result<(), Error> {
        crash_point()?;
        allow_formats(&self.history, &self.engine);
        store_final(&mut self.engine, &self.history).map_err(Error::unavailable)?;
        while self.history.merge_step().map_err(Error::unavailable)? {}
        Ok(())
    }

    fn save(&self, checkpoints: &Checkpoints, members: Members) -> Result<(), Error> {
        let Position { index, chain } = self.position;
        self.history.cover(self.engine.shard(), index).map_err(Error::unavailable)?;
        crash_point()?;
        let base = Base { index, term: TERM, chain: chain.0, members, received: true };
        write_checkpoint(checkpoints, &self.engine, &base).map_err(Error::unavailable)
    }
}
