//! Takes a backup of a running site.
//!
//! The order matters: books, checkpoints, history rows (final payments), and last the log's blocks
//! (Raft entries). Books and rows may be newer than the checkpoint, so the blocks must extend past
//! both. Otherwise a restored site would hold payments that its log lacks, and reuse their sequence
//! numbers. A backup consists of immutable files (*objects*), which its *manifest* lists.

use std::path::Path;
use std::time::Duration;

use storage::{Checkpoints, WholeLog};

use super::manifest::{Manifest, Object, Origin, Position, Shard};
use super::repository::{OBJECT_BYTES, Repository, put_item};
use super::rows::RowQuery;
use super::{Error, blocks, book_files, rows};
use crate::config::Config;
use crate::engine::Engine;
use crate::progress::{self, Unit};
use crate::worker::{WorkerSettings, newest_checkpoint};

/// The most attempts to reach the site's position. Retries are faster, as they keep the copied
/// rows.
const ATTEMPTS: u32 = 5;
/// The pause between reads of the log: a follower may apply a block before its disk has it.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 500 });
/// A checkpoint above this size is replaced only once the blocks after it are as large, or fill
/// `BLOCK_OBJECTS_MAX` objects. Otherwise each backup would store all merchants again.
const SMALL_CHECKPOINT_BYTES: u64 = 16 << 10;
const BLOCK_OBJECTS_MAX: usize = 48;

/// The running site.
pub trait Site {
    /// Returns the applied positions, once they include everything committed before this call.
    ///
    /// # Errors
    /// The site is unreachable, or does not catch up.
    fn snapshot(&self) -> Result<Snapshot, Error>;

    /// The result of [`super::read_rows`] at the site.
    ///
    /// # Errors
    /// The site is unreachable, or rejects the query.
    fn rows(&self, query: RowQuery) -> Result<Vec<u8>, Error>;
}

/// A consistent position of every shard.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Everything committed before this time is included, Unix milliseconds.
    pub time_ms: u64,
    /// See [`Engine::newest_restore`].
    pub newest_restore: u64,
    /// Identifies the site's key-encryption key.
    pub kek_check: String,
    /// The last applied block of each shard.
    pub positions: Vec<Position>,
}

/// A completed backup.
#[derive(Debug)]
pub struct CreatedBackup {
    /// The sequence number of its manifest.
    pub number: u64,
    /// See [`Snapshot::time_ms`].
    pub time_ms: u64,
    /// The size of its new objects.
    pub added_bytes: u64,
    /// The size of all its objects.
    pub total_bytes: u64,
    /// Why old files were not deleted. The backup is complete regardless.
    pub prune_error: Option<Error>,
}

/// Adds a backup to `dir`.
///
/// # Errors
/// [`Error`]. Earlier backups are unchanged.
pub fn create(config: &Config, site: &dyn Site, dir: &Path) -> Result<CreatedBackup, Error> {
    let (snapshot, log_dir) = (site.snapshot()?, config.worker_log().dir);
    let mut job = Job {
        site,
        settings: WorkerSettings::of(config),
        log: WholeLog::open(&log_dir).map_err(Error::unavailable)?,
        checkpoints: storage::checkpoints(&log_dir).map_err(Error::unavailable)?,
        repository: Repository::writer(dir)?,
    };
    let mut manifest = job.previous(&snapshot)?;
    job.check_origin(&manifest, &snapshot)?;
    job.repository.check_complete(&manifest)?;
    job.repository.begin(manifest.number + 1);
    job.repository.allow_reuse(&std::mem::take(&mut manifest.pages));
    manifest.channels = config.channels.iter().map(|channel| channel.name.clone()).collect();
    progress::begin("copying the books", Unit::Bytes);
    manifest.books = match &config.books {
        Some(books) => book_files::copy(&job.repository, &books.dir, &manifest.books)?,
        None => Default::default(),
    };
    progress::begin("copying the payments", Unit::Bytes);
    job.copy_shards(&mut manifest)?;
    manifest.number += 1;
    job.repository.commit(&manifest)?;
    Ok(CreatedBackup {
        number: manifest.number,
        time_ms: manifest.time_ms,
        added_bytes: job.repository.added_bytes(),
        total_bytes: manifest.objects().map(|object| object.bytes).sum(),
        prune_error: job.repository.prune().err(),
    })
}

struct Job<'a> {
    site: &'a dyn Site,
    settings: WorkerSettings,
    log: WholeLog,
    checkpoints: Checkpoints,
    repository: Repository,
}

impl Job<'_> {
    fn origin(&self, snapshot: &Snapshot) -> Origin {
        origin(&self.checkpoints, self.settings.site as u16, snapshot)
    }

    /// The newest manifest, or an empty one.
    fn previous(&self, snapshot: &Snapshot) -> Result<Manifest, Error> {
        if let Some(number) = self.repository.manifest_numbers()?.last() {
            return self.repository.manifest(*number);
        }
        let shards = vec![Shard::default(); snapshot.positions.len()];
        Ok(Manifest { origin: self.origin(snapshot), shards, ..Manifest::default() })
    }

    /// Checks that the site's log continues the manifest.
    fn check_origin(&self, manifest: &Manifest, snapshot: &Snapshot) -> Result<(), Error> {
        if snapshot.positions.len() != self.settings.engines.len() {
            let why = "`shards` differs from the running site";
            return Err(Error::mismatch(&self.settings.config, why));
        }
        check_continues(manifest, &self.origin(snapshot), snapshot)
            .map_err(|why| Error::mismatch(&self.repository.manifest_path(manifest.number), why))
    }

    fn copy_shards(&mut self, manifest: &mut Manifest) -> Result<(), Error> {
        for attempt in 0..ATTEMPTS {
            // Read this before the checkpoints, so that all blocks after them are in this or later
            // segments.
            let first_segment = self.log.first_segment().map_err(Error::unavailable)?;
            for (shard_id, shard) in (0..).zip(&mut manifest.shards) {
                // A retry means that the log lacked some blocks, which only a newer checkpoint can
                // replace.
                if attempt > 0 || is_checkpoint_due(shard) {
                    self.copy_checkpoint(shard_id, shard)?;
                }
            }
            let snapshot = self.site.snapshot()?;
            self.check_origin(manifest, &snapshot)?;
            let likely = manifest.segment.max(first_segment);
            for segment in [likely, likely, first_segment] {
                blocks::copy(
                    &self.repository,
                    &mut self.log,
                    blocks::Start::Segment(segment),
                    &snapshot.positions,
                    manifest,
                )?;
                if has_reached(manifest, &snapshot) {
                    (manifest.time_ms, manifest.kek_check) = (snapshot.time_ms, snapshot.kek_check);
                    return Ok(());
                }
                std::thread::sleep(RETRY_PAUSE);
            }
        }
        Err(Error::unavailable(
            "the site's log does not cover all changes since the backup. If this recurs, raise \
             log.keep_mib or use a new directory",
        ))
    }

    /// Replaces the shard's checkpoint if the site has a newer one, and adds the rows for it.
    fn copy_checkpoint(&mut self, shard_id: u16, shard: &mut Shard) -> Result<(), Error> {
        let since = shard.base.index;
        let listed = self.checkpoints.list(shard_id).map_err(Error::unavailable)?;
        if listed.first().is_none_or(|newest| *newest <= since) {
            return Ok(());
        }
        let newest = newest_checkpoint(&mut self.checkpoints, &self.settings, shard_id);
        let newest = newest.map_err(Error::unavailable)?.filter(|(_, base)| base.index > since);
        let Some((engine, base)) = newest else { return Ok(()) };
        let (through, payments) = (base.index, engine.evicted_count());
        shard.checkpoint = store_checkpoint(&self.repository, engine)?;
        if payments > 0 {
            let query = RowQuery { shard: shard_id, since, through, payments, from: 0 };
            rows::copy(&self.repository, self.site, query, shard)?;
        }
        shard.base = base.into();
        shard.blocks.retain(|blocks| blocks.last > through);
        if shard.blocks.is_empty() {
            shard.end = shard.base;
        }
        Ok(())
    }
}

fn is_checkpoint_due(shard: &Shard) -> bool {
    let checkpoint: u64 = shard.checkpoint.iter().map(|object| object.bytes).sum();
    let blocks: u64 = shard.blocks.iter().map(|blocks| blocks.object.bytes).sum();
    checkpoint <= blocks.max(SMALL_CHECKPOINT_BYTES) || shard.blocks.len() >= BLOCK_OBJECTS_MAX
}

pub(super) fn origin(checkpoints: &Checkpoints, site: u16, snapshot: &Snapshot) -> Origin {
    Origin {
        cluster: format!("{:016x}", checkpoints.cluster()),
        site,
        log: format!("{:016x}", checkpoints.log()),
        newest_restore: snapshot.newest_restore,
    }
}

pub(super) fn check_continues(
    manifest: &Manifest,
    origin: &Origin,
    snapshot: &Snapshot,
) -> Result<(), String> {
    let continues =
        |(shard, now): (&Shard, &Position)| shard.end.index < now.index || shard.end == *now;
    if manifest.origin == *origin
        && manifest.shards.len() == snapshot.positions.len()
        && manifest.shards.iter().zip(&snapshot.positions).all(continues)
    {
        return Ok(());
    }
    let Origin { cluster, site, .. } = &manifest.origin;
    Err(format!(
        "is a backup of another log (site {site} of cluster {cluster}), or predates a recovery: \
         use a new directory"
    ))
}

pub(super) fn has_reached(manifest: &Manifest, snapshot: &Snapshot) -> bool {
    // After a forced quorum, a row may refer to a lost block, which the log need not reach.
    let covers_rows =
        |shard: &Shard| shard.newest_row <= shard.end.index || snapshot.newest_restore > 0;
    let mut shards = manifest.shards.iter().zip(&snapshot.positions);
    shards.all(|(shard, target)| shard.end == *target && covers_rows(shard))
}

fn store_checkpoint(repository: &Repository, engine: Engine) -> Result<Vec<Object>, Error> {
    let (mut objects, mut buffer, mut stored) = (Vec::new(), Vec::new(), Ok(()));
    engine.checkpoint(&mut |chunk| {
        put_item(&mut buffer, chunk);
        if buffer.len() >= OBJECT_BYTES && stored.is_ok() {
            stored = repository.flush(&mut buffer, &mut objects);
        }
    });
    stored?;
    repository.flush(&mut buffer, &mut objects)?;
    Ok(objects)
}
