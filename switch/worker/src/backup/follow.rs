//! Continuous backup: writes a running site's new log blocks (Raft entries) to small files, called
//! tails. A *snapshot* here is only each shard's applied position. A *head* is a manifest that only
//! marks where a backup ends.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use storage::{Bookmark, WholeLog};

use super::blocks::{self, Start};
use super::create::{RETRY_PAUSE, Site, Snapshot, check_continues, has_reached, origin};
use super::manifest::Manifest;
use super::repository::Repository;
use super::ship::TailShipper;
use super::tail::{TAILS, Tail, TailChain};
use super::{Error, Remote, lock, sync};
use crate::config::Config;

/// The wait for the site to write its newest blocks. Searching for a block that is not on disk yet
/// would read all spare log segments.
const WRITE_DELAY: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 50 });
const BACKOFF_MAX: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 30 });

/// The only writer of a directory's tails.
pub struct TailWriter {
    dir: PathBuf,
    /// Where the next tail begins, or `None` if that must be read from the directory.
    head: Option<Manifest>,
    /// Where to resume reading the log. No block after `head` precedes this position.
    bookmark: Option<Bookmark>,
    shipper: TailShipper,
    _lock: File,
}

impl TailWriter {
    /// Locks the tails of `dir`. Full backups can run meanwhile.
    ///
    /// # Errors
    /// The directory cannot be written, or has another writer.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let tails = dir.join(TAILS);
        DirBuilder::new().recursive(true).mode(0o750).create(&tails).map_err(Error::io(dir))?;
        sync(dir)?;
        let (dir, shipper) = (dir.to_owned(), TailShipper::default());
        Ok(Self { dir, head: None, bookmark: None, shipper, _lock: lock(&tails)? })
    }

    /// Writes a tail if there are new blocks. Returns the [`Snapshot::time_ms`] now covered.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a later call may succeed.
    pub fn write(&mut self, config: &Config, site: &dyn Site) -> Result<u64, Error> {
        // The head is read first, or a concurrent full backup could overtake the snapshot.
        let mut next = self.head.take().map_or_else(|| self.stored_head(), Ok)?;
        self.head = Some(next.clone());
        let snapshot = site.snapshot()?;
        let log_dir = config.worker_log().dir;
        let checkpoints = storage::checkpoints(&log_dir).map_err(Error::unavailable)?;
        check_continues(&next, &origin(&checkpoints, config.site, &snapshot), &snapshot)
            .map_err(|why| Error::mismatch(&self.dir, why))?;
        if has_reached(&next, &snapshot) {
            return Ok(snapshot.time_ms);
        }
        // After a failure, a newer full backup may be the only place to continue from.
        self.head = None;
        let (bookmark, tail) = (self.bookmark.take(), Tail::create(&self.dir)?);
        let bookmark = copy(&log_dir, bookmark, &snapshot, &tail, &mut next)?;
        (next.time_ms, next.kek_check) = (snapshot.time_ms, snapshot.kek_check);
        next.channels = config.channels.iter().map(|channel| channel.name.clone()).collect();
        tail.commit(&self.dir, &next)?;
        (self.head, self.bookmark) = (Some(next.head()), bookmark);
        Ok(next.time_ms)
    }

    /// Uploads tails. Succeeds only if the remote copy then restores all that was written.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a later call may succeed.
    pub fn ship(&mut self, remote: &dyn Remote) -> Result<(), Error> {
        self.shipper.ship(&self.dir, remote, self.head.as_ref())
    }

    fn stored_head(&self) -> Result<Manifest, Error> {
        let repository = Repository::reader(&self.dir);
        let newest = repository.manifest_numbers()?.pop();
        let newest = newest.ok_or_else(|| Error::unavailable("waiting for a full backup"))?;
        Ok(TailChain::find(&self.dir, &repository.root(newest)?, None)?.head)
    }
}

/// Extends `manifest` to the snapshot, and returns the next bookmark.
fn copy(
    log_dir: &Path,
    bookmark: Option<Bookmark>,
    snapshot: &Snapshot,
    tail: &Tail,
    manifest: &mut Manifest,
) -> Result<Option<Bookmark>, Error> {
    let started = Instant::now();
    let mut log = WholeLog::open(log_dir).map_err(Error::unavailable)?;
    let first = log.first_segment().map_err(Error::unavailable)?;
    let segment = if manifest.segment == 0 { first } else { manifest.segment };
    let likely = bookmark.map_or(Start::Segment(segment), Start::Bookmark);
    let mut why = "the site's log lacks some blocks".to_owned();
    for (pause, start) in
        [(WRITE_DELAY, likely), (RETRY_PAUSE, likely), (RETRY_PAUSE, Start::Segment(first))]
    {
        std::thread::sleep(pause);
        match blocks::copy(tail, &mut log, start, &snapshot.positions, manifest) {
            Ok(bookmark) if has_reached(manifest, snapshot) => return Ok(bookmark),
            Ok(_) => {}
            Err(Error::Unavailable(error)) => why = error,
            Err(error) => return Err(error),
        }
    }
    // Back off, so that repeated searches of the whole log do not slow the site's own disk writes.
    std::thread::sleep(BACKOFF_MAX.min(4 * started.elapsed()));
    Err(Error::unavailable(format_args!("waiting for the next full backup: {why}")))
}
