//! The writer thread's access to its site: the books' disk, the log and the history.
//!
//! Every write to the books passes through here, so that none is made on a disk that is nearly
//! full, and tests can crash at each.

use std::cell::{Cell, RefCell};
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use books::{
    Books, ChainPosition, Day, FILE_RECORDS, FileName, GrowingFile, ListedFile, write_atomically,
    write_parts_atomically,
};
use bytes::Bytes;
use history::History;
use storage::WholeLog;
use storage::disk::{available_bytes, make_dir};
use tracing::{info, warn};

use super::changes::ChangeWriter;
use super::error::Error;
use super::offload::{FileThread, Offload};
use super::retention::RetentionClock;
use super::view::View;
use crate::clock;
use crate::config::Config;
use crate::engine::Now;
use crate::worker::WorkerSettings;

/// The books leave this multiple of `log.reserve_mib` free, so they stop long before payments.
const RESERVE_FACTOR: u64 = 4;
/// The pause between two checks of a disk that is nearly full.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);
const STATE_DIR: &str = "state";
/// The file in `state/` that says how far the books of a stopped site reach.
const STOPPED_FILE: &str = "stopped.json";

/// Whether the files may lack records that their site had applied. Only a completed stop rules that
/// out. A copy without `state/` counts as an archive of finished days, unless a file is unsigned.
pub fn may_be_incomplete(books: &Books) -> bool {
    let state_dir = books.dir().join(STATE_DIR);
    if state_dir.exists() {
        return !state_dir.join(STOPPED_FILE).exists();
    }
    let is_sealed = |day| books.files(day).is_ok_and(|files| files.iter().all(|it| it.sealed));
    !books.days().is_ok_and(|days| days.into_iter().all(is_sealed))
}

pub(super) struct Site {
    pub(super) view: View,
    pub(super) books: Books,
    pub(super) history: Arc<dyn History>,
    pub(super) settings: WorkerSettings,
    pub(super) changes: RefCell<ChangeWriter>,
    pub(super) log_dir: PathBuf,
    /// The number of records at which a file is full.
    pub(super) file_records: usize,
    /// The deadline for long work, once the site is stopping.
    pub(super) deadline: Option<Instant>,
    pub(super) retention: RefCell<RetentionClock>,
    state_dir: PathBuf,
    free_bytes_min: u64,
    /// The first day that `keep_days` keeps, as last applied.
    first_day: Cell<Option<Day>>,
    /// The latest day of which this process has omitted a record because of `keep_days`.
    dropped_day: Cell<Option<Day>>,
    /// Declared before `_lock`, so that the thread is joined before the lock is released.
    pub(super) file_thread: FileThread,
    _lock: File,
    /// How many more writes succeed before all fail.
    #[cfg(test)]
    pub(super) writes_left: Cell<u64>,
    /// Whether the last offloaded write was throttled to its end.
    #[cfg(test)]
    pub(super) was_throttled: Cell<bool>,
}

impl Site {
    /// Makes the books' directories, and locks them.
    pub(super) fn open(
        config: &Config,
        view: &View,
        history: Arc<dyn History>,
    ) -> Result<Self, Error> {
        let state_dir = view.dir().join(STATE_DIR);
        make_dir(&state_dir).map_err(Error::io(&state_dir))?;
        let lock = File::open(&state_dir).map_err(Error::io(&state_dir))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::Locked(view.dir().to_owned()),
            TryLockError::Error(error) => Error::io(&state_dir)(error),
        })?;
        let stopped = state_dir.join(STOPPED_FILE);
        match fs::remove_file(&stopped) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.and_then(|()| lock.sync_all()).map_err(Error::io(&stopped))?,
        }
        let books = Books::create(view.dir())?;
        books.register_key(view.receipt_key())?;
        Ok(Self {
            view: view.clone(),
            books,
            history,
            settings: WorkerSettings::of(config),
            changes: RefCell::new(ChangeWriter::new(view.dir())),
            log_dir: config.worker_log().dir,
            file_records: FILE_RECORDS,
            deadline: None,
            retention: RefCell::new(RetentionClock::open(state_dir.join("clock.json"))),
            state_dir,
            free_bytes_min: RESERVE_FACTOR * config.worker_log().reserve_bytes,
            first_day: Cell::new(None),
            dropped_day: Cell::new(None),
            file_thread: FileThread::start().map_err(Error::io(view.dir()))?,
            _lock: lock,
            #[cfg(test)]
            writes_left: Cell::new(u64::MAX),
            #[cfg(test)]
            was_throttled: Cell::new(false),
        })
    }

    pub(super) fn log(&self) -> Result<WholeLog, Error> {
        WholeLog::open(&self.log_dir).map_err(Error::log)
    }

    /// Fails if the site is stopping, which ends long work.
    pub(super) fn check_running(&self) -> Result<(), Error> {
        let is_over = self.deadline.map_or(self.view.is_stopping(), |end| Instant::now() > end);
        if is_over { Err(Error::Interrupted) } else { Ok(()) }
    }

    /// The files of all shards, by day.
    pub(super) fn files(&self) -> Result<Vec<Vec<ListedFile>>, Error> {
        let mut shards: Vec<_> = self.settings.engines.iter().map(|_| Vec::new()).collect();
        for day in self.books.days()? {
            for file in self.books.files(day)? {
                if let Some(files) = shards.get_mut(usize::from(file.name.shard)) {
                    files.push(file);
                }
            }
        }
        Ok(shards)
    }

    pub(super) fn state_path(&self, shard: u16) -> PathBuf {
        self.state_dir.join(format!("s{shard:03}"))
    }

    pub(super) fn write_state(
        &self,
        shard: u16,
        parts: Vec<Bytes>,
        offload: &mut Offload<'_>,
    ) -> Result<(), Error> {
        self.before_write()?;
        // A restart does not reread the blocks before the state, so their changes must be durable.
        self.changes.borrow_mut().sync()?;
        let path = self.state_path(shard);
        offload.run(move || write_parts_atomically(&path, &parts).map_err(Error::io(&path)))
    }

    /// Writes a file, with its seal if it has an end.
    pub(super) fn write_records(
        &self,
        name: FileName,
        bytes: Bytes,
        end: Option<ChainPosition>,
        offload: &mut Offload<'_>,
    ) -> Result<(), Error> {
        self.before_write()?;
        self.books.mark_if_dropped(name.day)?;
        let (books, view) = (self.books.clone(), self.view.clone());
        Ok(offload.run(move || match end {
            Some(end) => books.seal_encoded(name, &bytes, end, view.receipt_key()),
            None => books.write_encoded(name, &bytes),
        })?)
    }

    pub(super) fn seal(&self, records: &GrowingFile, end: ChainPosition) -> Result<(), Error> {
        self.write_records(records.name(), records.encode().into(), Some(end), &mut Offload::Inline)
    }

    /// Saves the last block of each shard, once the files have all records up to it.
    pub(super) fn write_stopped(&self, blocks: &[u64]) -> Result<(), Error> {
        self.before_write()?;
        let (path, text) =
            (self.state_dir.join(STOPPED_FILE), serde_json::json!({ "blocks": blocks }));
        write_atomically(&path, format!("{text}\n").as_bytes()).map_err(Error::io(&path))
    }

    /// Waits while the disk is nearly full. The log holds the blocks that come meanwhile.
    pub(super) fn before_write(&self) -> Result<(), Error> {
        #[cfg(test)]
        self.writes_left.set(self.writes_left.get().checked_sub(1).ok_or(Error::DiskFull)?);
        while !self.has_space()? {
            if self.deadline.is_some() {
                return Err(Error::DiskFull);
            }
            thread::park_timeout(DISK_FULL_PAUSE);
            self.check_running()?;
            self.delete_old_days(clock::now())?;
        }
        Ok(())
    }

    /// Whether the disk has enough free space. Logs when that changes.
    pub(super) fn has_space(&self) -> Result<bool, Error> {
        let (free, _) = available_bytes(&self.state_dir).map_err(Error::io(&self.state_dir))?;
        let (is_short, gauge) = (free < self.free_bytes_min, &self.view.metrics().short_of_disk);
        match (is_short, gauge.value() == 1) {
            (true, false) => warn!(
                "books: writing is paused until the disk has {} MiB free; it has {} MiB",
                self.free_bytes_min >> 20,
                free >> 20
            ),
            (false, true) => info!("books: the disk has enough free space again"),
            _ => {}
        }
        gauge.set(is_short.into());
        Ok(!is_short)
    }

    pub(super) fn update_lost_alarm(&self) {
        let entries = fs::read_dir(self.view.dir().join("lost"));
        self.view.metrics().lost.set(entries.is_ok_and(|mut all| all.next().is_some()).into());
    }

    /// Whether `keep_days` keeps a day that has records. If not, marks the day as dropped.
    pub(super) fn keep_or_drop_day(&self, day: Day) -> Result<bool, Error> {
        let is_kept = self.first_day.get().is_none_or(|first| day >= first);
        if !is_kept && self.dropped_day.get() < Some(day) {
            self.books.note_dropped(day)?;
            self.dropped_day.set(Some(day));
        }
        Ok(is_kept)
    }

    /// Applies `keep_days`, once a day.
    pub(super) fn delete_old_days(&self, now: Now) -> Result<(), Error> {
        // The site's clock stays wrong long after the host's has been corrected.
        let wall_us = now.wall_us.min(clock::host().wall_us);
        let now_ms = self.retention.borrow_mut().read(Now { wall_us, ..now });
        let Some(days) = self.view.keep_days() else { return Ok(()) };
        let first = Day::of(now_ms).plus(-days.cast_signed());
        if self.first_day.replace(Some(first)) != Some(first) {
            for day in self.books.delete_before(first)? {
                info!("books: deleted {day} (books.keep_days = {days})");
            }
        }
        Ok(())
    }
}
