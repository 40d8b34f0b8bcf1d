//! Compresses log segments before their deletion, which is called a release.
//!
//! A low-priority thread does the work, throttled so that it does not delay payments. If
//! compression fails, the segments are kept and compression is retried, unless the disk is full and
//! the archives have a size limit, which permits their loss.

use std::marker::PhantomData;
use std::sync::Arc;

use storage::disk::Disk;
use storage::pace::{Backlog, Job};
use storage::{DiskError, FileDisk, LogRelease, Space};
use tracing::{error, warn};

use super::jobs::{JobQueue, Runner, SubmitError};
use super::release::SEGMENTS_PER_RUN;
use crate::engine::Now;
use crate::queues::exchange::Exchange;

/// Delay before a failed compression is retried, microseconds.
const RETRY_US: u64 = 10_000_000;

/// Holds one release at a time until its segments are compressed.
pub(super) struct Archiver<D: Disk = FileDisk> {
    jobs: JobQueue<Compressor<D>>,
    max_bytes: u64,
    waiting: Option<Box<LogRelease<D>>>,
    is_working: bool,
    not_before_us: u64,
}

impl Archiver {
    /// Starts the thread. `max_bytes` limits the total size of the archives, unless it is 0.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(super) fn start(max_bytes: u64, exchange: &Arc<Exchange>) -> std::io::Result<Self> {
        let compressor = Compressor { max_bytes, first: 1, disk: PhantomData };
        Ok(Self::with_jobs(JobQueue::thread("log-archive", compressor, 1, exchange)?, max_bytes))
    }
}

impl<D: Disk> Archiver<D> {
    /// An archiver without a thread: the test harness runs its jobs.
    #[cfg(test)]
    pub(super) fn inline(max_bytes: u64) -> Self {
        let compressor = Compressor { max_bytes, first: 1, disk: PhantomData };
        Self::with_jobs(JobQueue::inline(compressor, 1), max_bytes)
    }

    #[cfg(test)]
    pub(super) fn jobs(&mut self) -> &mut JobQueue<Compressor<D>> {
        &mut self.jobs
    }

    fn with_jobs(jobs: JobQueue<Compressor<D>>, max_bytes: u64) -> Self {
        Self { jobs, max_bytes, waiting: None, is_working: false, not_before_us: 0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_working && self.waiting.is_none()
    }

    /// Queues a release. [`Self::run`] returns it once it may proceed.
    pub(super) fn submit(&mut self, release: LogRelease<D>) {
        debug_assert!(self.is_idle(), "one at a time");
        self.waiting = Some(Box::new(release));
    }

    /// Advances the work. Returns a release whose segments may now be deleted.
    pub(super) fn run(&mut self, space: Space, now: Now) -> Option<LogRelease<D>> {
        if let Some((release, result)) = self.jobs.take() {
            self.is_working = false;
            let first = release.first();
            match result {
                Ok(unreadable) => {
                    for segment in unreadable {
                        error!(
                            segment,
                            "log: segment {segment} cannot be read: deleting it without an archive"
                        );
                    }
                    return Some(*release);
                }
                Err(error) if space == Space::Reserve && self.max_bytes > 0 => {
                    warn!(
                        segment = first,
                        "log: the disk is full, so segments before {first} are deleted without an \
                         archive: {error}"
                    );
                    return Some(*release);
                }
                Err(error) => {
                    warn!(
                        segment = first,
                        "log: cannot compress segments before {first}, will retry: {error}"
                    );
                    self.not_before_us = now.mono_us + RETRY_US;
                    self.waiting = Some(release);
                }
            }
        }
        if now.mono_us >= self.not_before_us
            && let Some(release) = self.waiting.take()
        {
            match self.jobs.submit(release) {
                Ok(()) => self.is_working = true,
                Err(SubmitError::Full(release)) => self.waiting = Some(release),
                // The site is shutting down.
                Err(SubmitError::Closed) => self.is_working = true,
            }
        }
        None
    }
}

/// The job runner of the archive thread.
pub(super) struct Compressor<D> {
    max_bytes: u64,
    /// The first segment after the previous release.
    first: u64,
    disk: PhantomData<fn() -> D>,
}

impl<D: Disk> Runner for Compressor<D> {
    type Job = Box<LogRelease<D>>;
    /// The release, and which of its segments have no archive.
    type Done = (Box<LogRelease<D>>, Result<Vec<u64>, DiskError>);
    const NICE: i32 = 10;

    fn run(&mut self, mut release: Self::Job) -> Option<Self::Done> {
        // The segments in a release measure the backlog: they pile up while the archiver lags.
        let debt = release.first().saturating_sub(self.first) as f32 / SEGMENTS_PER_RUN as f32;
        let backlog = Backlog::from_debt(Job::Archive, debt);
        let result = Job::Archive.run(&backlog, || release.archive(self.max_bytes));
        if result.is_ok() {
            self.first = release.first();
        }
        Some((release, result))
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::SimDisk;
    use storage::{Checkpoint, Frame, FrameKind, Log, Settings, chain_next};

    use super::*;

    /// A release of the first segments of a log.
    fn release(disk: &SimDisk) -> LogRelease<SimDisk> {
        let settings = Settings {
            cluster: 1,
            worker: 0,
            segment_bytes: 68 << 10,
            batch_max_bytes: 64 << 10,
            idle_seal_us: 1_000,
        };
        let (mut log, _) = Log::with_disk(disk.clone(), settings, &mut |_| Ok(())).unwrap();
        let (mut chain, payload) = (storage::CHAIN_START, [7; 40 << 10]);
        for index in 1..=4 {
            chain = chain_next(&chain, &payload);
            let (kind, shard, term) = (FrameKind::Block, 0, 1);
            log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
        }
        let checkpoint = Checkpoint { shard: 0, index: 4, term: 1, chain };
        log.plan_release(&[checkpoint]).unwrap().expect("something to release")
    }

    /// Uncompressed segments are kept until the disk is full.
    #[test]
    fn segments_wait_for_their_archives() {
        for (max_bytes, space, is_deleted) in [
            (1 << 30, Space::Ok, false),
            (1 << 30, Space::Reserve, true),
            (0, Space::Reserve, false),
        ] {
            let disk = SimDisk::new(3, 68 << 10);
            let mut archiver = Archiver::inline(max_bytes);
            let turn = |archiver: &mut Archiver<SimDisk>, mono_us, space| {
                let done = archiver.run(space, Now { mono_us, ..Now::default() });
                (archiver.jobs().work(), done.is_some())
            };
            archiver.submit(release(&disk));
            disk.fail_files_after(0);
            assert_eq!(turn(&mut archiver, 1, space), (true, false));
            assert_eq!(turn(&mut archiver, 2, space), (false, is_deleted));
            disk.fail_files_after(u64::MAX);
            if is_deleted {
                continue;
            }
            assert_eq!(turn(&mut archiver, RETRY_US, space), (false, false), "not at once");
            assert!(!archiver.is_idle());
            assert_eq!(turn(&mut archiver, RETRY_US + 2, space), (true, false));
            assert_eq!(turn(&mut archiver, RETRY_US + 3, space), (false, true));
            assert!(archiver.is_idle());
        }
    }
}
