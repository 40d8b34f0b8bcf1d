//! Verifies and reads a log without locking or changing it, even while its site runs.
//!
//! `payswitch log verify` uses these functions. If the site deletes its oldest segments meanwhile,
//! the reader continues at the log's new beginning.

use std::path::Path;

use crate::checkpoint::Checkpoints;
use crate::disk::{DirFiles, Directory, Source};
use crate::error::{Damage, DamageCause, LogError, VerifyError};
use crate::format::{HeaderFault, Identity, Released};
use crate::frame::{Frame, Lsn};
use crate::scan::{Bookmark, Position, ScanError, ScanStart, ShardEnd, TornTail, scan};

/// A summary of an intact log.
#[derive(Debug, Clone)]
pub struct VerifyReport {
    /// The cluster that owns the log.
    pub cluster: u64,
    /// The worker that owns the log.
    pub worker: u16,
    /// Segments that hold data.
    pub segments: u64,
    /// Batches, seals included.
    pub batches: u64,
    /// The number of frames.
    pub frames: u64,
    /// Blocks among the frames.
    pub blocks: u64,
    /// The last frame.
    pub last: Lsn,
    /// Where the log ends.
    pub end: Position,
    /// Whether the last batch was a seal.
    pub sealed: bool,
    /// A torn tail that the next start will cut; a batch being written looks
    /// the same.
    pub torn: Option<TornTail>,
    /// Last block of each shard.
    pub shards: Vec<ShardEnd>,
}

/// A frame and its position in the log.
#[derive(Debug, Clone, Copy)]
pub struct FrameAt<'a> {
    /// The frame's log sequence number.
    pub lsn: Lsn,
    /// Batch that holds it.
    pub batch: u64,
    /// Where its header starts.
    pub at: Position,
    /// The start of its batch, or `None` for a block that another site supplied.
    pub bookmark: Option<Bookmark>,
    /// The frame.
    pub frame: Frame<'a>,
}

/// Verifies every byte of the log in `dir`.
pub fn verify(dir: impl AsRef<Path>) -> Result<VerifyReport, VerifyError> {
    read(dir, &mut |_| {})
}

/// Verifies the log in `dir` and hands each frame to `each`, in order and once.
pub fn read(
    dir: impl AsRef<Path>,
    each: &mut dyn FnMut(FrameAt<'_>),
) -> Result<VerifyReport, VerifyError> {
    read_from(&mut Directory::new(dir.as_ref()), each)
}

/// The checkpoint files of the log in `dir`, for reading.
///
/// # Errors
/// As [`verify`].
pub fn checkpoints(dir: impl AsRef<Path>) -> Result<Checkpoints, VerifyError> {
    let dir = dir.as_ref();
    let identity = identity(&mut Directory::new(dir))?;
    Ok(Checkpoints::new(DirFiles::new(dir.to_path_buf()), identity))
}

fn read_from<S: Source>(
    source: &mut S,
    each: &mut dyn FnMut(FrameAt<'_>),
) -> Result<VerifyReport, VerifyError> {
    let identity = identity(source)?;
    let mut released = beginning(source, &identity)?;
    let mut seen = None;
    let (verified, torn, blocks) = loop {
        let mut blocks = 0;
        let mut visit = |found: crate::scan::FrameLocation, frame: Frame<'_>| {
            blocks += u64::from(frame.kind == crate::frame::FrameKind::Block);
            let Lsn(lsn) = found.lsn;
            if seen.is_none_or(|seen| lsn > seen) {
                seen = Some(lsn);
                each(found.with_frame(frame));
            }
            Ok(())
        };
        let error =
            match scan(source, identity, ScanStart::after(released.as_ref()), true, &mut visit) {
                Ok((verified, torn)) => break (verified, torn, blocks),
                Err(error) => error,
            };
        // The running node may have deleted its oldest segments meanwhile. Unread segments may be
        // gone, and the log then begins later.
        let now = beginning(source, &identity)?;
        if now == released {
            return Err(scan_error(error));
        }
        released = now;
    };
    let end = |(shard, index, chain)| ShardEnd { shard, index, chain };
    Ok(VerifyReport {
        cluster: identity.cluster,
        worker: identity.worker,
        segments: verified.segments,
        batches: verified.batches,
        frames: verified.next_lsn - verified.first_lsn,
        blocks,
        last: Lsn(verified.next_lsn - 1),
        end: verified.end,
        sealed: verified.sealed,
        torn,
        shards: verified.chains.ends().map(end).collect(),
    })
}

/// Reads where the log begins, if old segments were deleted.
pub(crate) fn beginning<S: Source>(
    source: &mut S,
    identity: &Identity,
) -> Result<Option<Released>, VerifyError> {
    crate::log::load_released(source, identity).map_err(|error| match error {
        LogError::Damage(damage) => VerifyError::Damage(damage),
        LogError::Disk(error) => VerifyError::Disk(error),
        _ => unreachable!("loading a file fails by damage or disk"),
    })
}

pub(crate) fn identity<S: Source>(source: &mut S) -> Result<Identity, VerifyError> {
    let dir = source.dir();
    let stored = source.load_identity().map_err(VerifyError::Disk)?;
    let Some(block) = stored else {
        return Err(VerifyError::NoLog(dir));
    };
    Identity::decode(&block).map_err(|fault| {
        let cause = match fault {
            HeaderFault::Damaged => DamageCause::Identity,
            HeaderFault::Version(version) => DamageCause::UnknownVersion(version),
        };
        let file = dir.join("identity");
        let damage = Damage { file, offset: 0, batch: 1, record: None, cause, durable: None };
        VerifyError::Damage(Box::new(damage))
    })
}

pub(crate) fn scan_error(error: ScanError) -> VerifyError {
    match error {
        ScanError::Damage(damage) => VerifyError::Damage(damage),
        ScanError::Disk(error) => VerifyError::Disk(error),
        ScanError::Replay(..) => unreachable!("the offline visitor never rejects a frame"),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::Checkpoint;
    use crate::config::Settings;
    use crate::disk::{DiskError, DiskOp, Fault, Files, SegmentFile, SimDisk, VisitPiece};
    use crate::format::BLOCK_BYTES;
    use crate::frame::{CHAIN_START, FrameKind, chain_next};
    use crate::log::{Log, LogRelease};

    const SEGMENT: u64 = 32 << 10;

    /// A log of `blocks` blocks, each in a batch of its own, and their chain values.
    fn log_with_blocks(blocks: u64) -> (SimDisk, Log<SimDisk>, Vec<[u8; 32]>) {
        let disk = SimDisk::new(1, SEGMENT);
        let settings = Settings {
            cluster: 9,
            worker: 4,
            segment_bytes: SEGMENT,
            batch_max_bytes: 8 << 10,
            idle_seal_us: 1_000,
        };
        let (mut log, _) = Log::with_disk(disk.clone(), settings, &mut |_| Ok(())).unwrap();
        let mut chains = vec![CHAIN_START];
        for index in 1..=blocks {
            let payload = [index as u8; 500];
            let chain = chain_next(&chains[index as usize - 1], &payload);
            let (kind, shard, term) = (FrameKind::Block, 0, 1);
            log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
            chains.push(chain);
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
        }
        (disk, log, chains)
    }

    fn release(log: &mut Log<SimDisk>, chains: &[[u8; 32]], index: u64) -> LogRelease<SimDisk> {
        let chain = chains[index as usize];
        let checkpoint = Checkpoint { shard: 0, index, term: 1, chain };
        log.plan_release(&[checkpoint]).unwrap().expect("something to release")
    }

    #[test]
    fn an_unreadable_block_is_not_a_clean_end() {
        let (mut disk, log, _) = log_with_blocks(40);
        log.close().unwrap();
        let end = read_from(&mut disk, &mut |_| {}).unwrap().end;
        let block = BLOCK_BYTES as u64;
        // Unreadable are: only the seal, then the last batch too, then everything.
        for back in [1, 2, u64::MAX] {
            let (mut disk, log, _) = log_with_blocks(40);
            log.close().unwrap();
            for segment in 1..=end.segment {
                let last = if segment == end.segment { end.offset } else { SEGMENT };
                let blocks = (0..last / block).rev();
                let few = if segment == end.segment { back } else { back.saturating_sub(2) };
                for nth in blocks.take(few.min(SEGMENT) as usize) {
                    let at = Position { segment, offset: nth * block };
                    disk.inject(Fault::Unreadable { at });
                }
            }
            let rejected = read_from(&mut disk, &mut |_| {});
            let Err(VerifyError::Damage(damage)) = rejected else { panic!("{rejected:?}") };
            assert_eq!(damage.cause, DamageCause::Unreadable);
        }
    }

    /// The log of a running node that deletes segments when a scan reaches the n-th piece, so that
    /// the next segment cannot be opened.
    struct LiveLog {
        disk: SimDisk,
        pieces: usize,
        release: Option<LogRelease<SimDisk>>,
    }

    impl Source for LiveLog {
        fn dir(&self) -> PathBuf {
            Source::dir(&self.disk)
        }

        fn load_identity(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
            self.disk.load_identity()
        }

        fn load_prepared(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
            self.disk.load_prepared()
        }

        fn load_released(&mut self) -> Result<Option<Vec<u8>>, DiskError> {
            self.disk.load_released()
        }

        fn segments(&mut self) -> Result<Vec<SegmentFile>, DiskError> {
            self.disk.segments()
        }

        fn scan(
            &mut self,
            from: Position,
            segments: &[SegmentFile],
            visit: &mut VisitPiece<'_>,
        ) -> Result<(), DiskError> {
            let Some(mut release) = self.release.take() else {
                return self.disk.scan(from, segments, visit);
            };
            let mut left = self.pieces;
            self.disk.scan(from, segments, &mut |piece| {
                if left == 0 {
                    return std::ops::ControlFlow::Break(());
                }
                left -= 1;
                visit(piece)
            })?;
            release.run()?;
            Err(DiskError { op: DiskOp::Open, errno: Some(2) })
        }
    }

    #[test]
    fn a_read_during_compaction_continues_at_the_new_beginning() {
        for pieces in 0..12 {
            let (disk, mut log, chains) = log_with_blocks(40);
            let release = release(&mut log, &chains, 40);
            let first = log.first_index(0).unwrap();
            let mut running = LiveLog { disk, pieces, release: Some(release) };
            let mut indexes = Vec::new();
            let report = read_from(&mut running, &mut |at| indexes.push(at.frame.index)).unwrap();
            assert_eq!((report.blocks, report.frames), (41 - first, 41 - first));
            assert_eq!(report.shards[0].index, 40);
            assert!(indexes.windows(2).all(|pair| pair[0] < pair[1]), "{indexes:?}");
            assert!(indexes.ends_with(&(first..=40).collect::<Vec<_>>()), "{indexes:?}");
        }
    }

    #[test]
    fn a_read_resumes_at_any_batch_that_was_not_deleted() {
        use std::ops::ControlFlow;

        for archives in [true, false] {
            let (mut disk, mut log, chains) = log_with_blocks(40);
            let mut bookmarks = Vec::new();
            read_from(&mut disk, &mut |at| bookmarks.push(at.bookmark.unwrap())).unwrap();
            let mut release = release(&mut log, &chains, 20);
            if archives {
                release.archive(0).unwrap();
            }
            release.run().unwrap();
            let mut whole = crate::WholeLog::with_source(disk.clone(), disk).unwrap();
            for (first, bookmark) in (1..).zip(&bookmarks) {
                let mut indexes = Vec::new();
                let read = whole.resume(bookmark, &mut |at| {
                    indexes.push(at.frame.index);
                    ControlFlow::Continue(())
                });
                let exists = archives || bookmark.at.segment >= release.first();
                assert_eq!(read.ok().map(|()| indexes), exists.then(|| Vec::from_iter(first..=40)));
            }
        }
    }

    #[test]
    fn a_segment_that_is_gone_without_a_release_is_an_error() {
        let (disk, mut log, chains) = log_with_blocks(40);
        let mut release = release(&mut log, &chains, 40);
        release.run().unwrap();
        drop(log);
        let first = release.first();
        let mut files = disk.clone();
        Files::remove(&mut files, &format!("{first:016x}.wal")).unwrap();
        let mut running = LiveLog { disk, pieces: 0, release: None };
        let rejected = read_from(&mut running, &mut |_| {});
        let Err(VerifyError::Damage(damage)) = rejected else { panic!("{rejected:?}") };
        assert_eq!(damage.cause, DamageCause::MissingSegment);
    }
}
