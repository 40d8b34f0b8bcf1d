//! Log compaction: a crash at any step loses nothing that is needed and never makes an intact log
//! fail to open. Missing or altered data after the recorded beginning is rejected. `RELEASE_TRIALS`
//! sets the seeds (default 100).

use storage::disk::{Files, SimDisk, Tear};
use storage::{
    BLOCK_BYTES, Backend, BlockReadError, CHAIN_START, Checkpoint, Damage, DamageCause, FrameKind,
    Log, LogError, LogRelease, Lsn, Notify, Recovery, chain_next, verify,
};

use crate::files::{SHARD, Writer, config, open_with};
use crate::{Chains, Record, SHARDS, chains, finish, settings};

const SEGMENT: u64 = 32 << 10;

/// Writes, checkpoints and compacts a log, and remembers every record.
struct Node {
    disk: SimDisk,
    /// All records, in LSN order.
    records: Vec<Record>,
    acked: usize,
    chains: Chains,
    /// Each shard's commit index. Blocks up to it are never replaced.
    committed: Vec<u64>,
    released: Vec<Option<u64>>,
}

impl Node {
    fn new(seed: u64) -> (Node, Log<SimDisk>) {
        let mut node = Node {
            disk: SimDisk::new(seed, SEGMENT),
            records: Vec::new(),
            acked: 0,
            chains: chains(&[]),
            committed: vec![0; SHARDS],
            released: vec![None; SHARDS],
        };
        let log = node.recover();
        (node, log)
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.disk.random_bits() % bound
    }

    fn try_open(&self) -> Result<(Log<SimDisk>, Vec<Record>, Recovery), LogError> {
        let mut records = Vec::new();
        let (log, recovery) =
            Log::with_disk(self.disk.clone(), settings(SEGMENT, 8 << 10), &mut |frame| {
                records.push(Record::from_frame(frame));
                Ok(())
            })?;
        Ok((log, records, recovery))
    }

    /// Opens the log, and expects all acknowledged records that were not deleted, in order.
    fn recover(&mut self) -> Log<SimDisk> {
        let (log, found, recovery) = self.try_open().expect("a sound log is never rejected");
        let last = recovery.last.0 as usize;
        assert!(last >= self.acked && last <= self.records.len(), "nothing acknowledged is lost");
        assert_eq!(recovery.frames, found.len() as u64);
        let first = last - found.len();
        assert_eq!(found, self.records[first..last]);
        self.check_deleted(first);
        self.records.truncate(last);
        self.acked = last;
        self.chains = chains(&self.records);
        for end in &recovery.shards {
            let chain = &self.chains[usize::from(end.shard)];
            assert_eq!((end.index, end.chain), (chain.len() as u64 - 1, *chain.last().unwrap()));
        }
        log
    }

    /// Asserts that the records before the first recovered one are no longer needed.
    fn check_deleted(&self, first: usize) {
        for (at, record) in self.records[..first].iter().enumerate() {
            let shard = usize::from(record.shard);
            let newer = |other: &Record| (other.kind, other.shard) == (record.kind, record.shard);
            match record.kind {
                FrameKind::Block => assert!(Some(record.index) <= self.released[shard]),
                _ => assert!(self.records[at + 1..].iter().any(newer), "the newest stays"),
            }
        }
    }

    fn append(&mut self, log: &mut Log<SimDisk>) {
        let at = self.random_below(SHARDS as u64) as usize;
        let payload: Vec<u8> =
            vec![self.random_below(250) as u8 + 1; self.random_below(1_800) as usize];
        let (kind, back) = (self.random_below(8), self.random_below(24));
        let record = match kind {
            0 | 1 => {
                Record::other([FrameKind::HardState, FrameKind::Note][kind as usize], at, payload)
            }
            _ => {
                let mut next = self.chains[at].len() as u64;
                if back < 5 {
                    // Only what is not committed is ever replaced.
                    next = next.saturating_sub(back).max(self.committed[at] + 1);
                }
                let chain = chain_next(&self.chains[at][next as usize - 1], &payload);
                Record::block(at, next, chain, payload)
            }
        };
        match log.append(&record.frame()) {
            Ok(_) => self.remember(record),
            Err(LogError::BatchFull) => {}
            Err(error) => panic!("{error}"),
        }
    }

    fn remember(&mut self, record: Record) {
        if record.kind == FrameKind::Block {
            let chain = &mut self.chains[usize::from(record.shard)];
            chain.truncate(record.index as usize);
            chain.push(record.chain);
        }
        self.records.push(record);
    }

    /// Writes a block of shard 0 in a batch of its own.
    fn write_block(&mut self, log: &mut Log<SimDisk>) {
        let (payload, index) = (vec![1; 1_500], self.chains[0].len() as u64);
        let chain = chain_next(&self.chains[0][index as usize - 1], &payload);
        let record = Record::block(0, index, chain, payload);
        log.append(&record.frame()).unwrap();
        self.remember(record);
        assert!(log.submit().unwrap());
        finish(log);
    }

    fn checkpoint(&self, shard: usize, index: u64) -> Checkpoint {
        let chain = self.chains[shard][index as usize];
        Checkpoint { shard: shard as u16, index, term: 1, chain }
    }

    /// Writes one durable batch, and commits a part of it.
    fn write(&mut self, log: &mut Log<SimDisk>) {
        for _ in 0..=self.random_below(6) {
            self.append(log);
        }
        log.submit().unwrap();
        while log.in_flight() {
            if let Some(Lsn(lsn)) = log.poll().unwrap() {
                self.acked = lsn as usize;
            }
        }
        if log.unsubmitted() {
            return;
        }
        for at in 0..SHARDS {
            let last = self.chains[at].len() as u64 - 1;
            let more = last - self.committed[at];
            self.committed[at] += self.random_below(more + 1);
        }
    }

    /// Some shards' checkpoints at committed indexes.
    fn checkpoints(&mut self) -> Vec<Checkpoint> {
        let mut checkpoints = Vec::new();
        for at in 0..SHARDS {
            let index = self.committed[at] - self.random_below(self.committed[at].min(4) + 1);
            if index > 0 && self.random_below(8) > 0 {
                self.released[at] = self.released[at].max(Some(index));
                checkpoints.push(self.checkpoint(at, index));
            }
        }
        checkpoints
    }

    fn crash(&mut self, log: Log<SimDisk>) -> Log<SimDisk> {
        drop(log);
        self.disk
            .crash([Tear::Nothing, Tear::Sectors, Tear::Everything][self.random_below(3) as usize]);
        self.recover()
    }

    fn rejected(&self) -> Damage {
        match self.try_open() {
            Err(LogError::Damage(damage)) => *damage,
            Err(error) => panic!("rejected for the wrong reason: {error}"),
            Ok(_) => panic!("opened"),
        }
    }
}

#[test]
fn a_crash_at_every_step_loses_nothing_and_rejects_nothing() {
    let trials = std::env::var("RELEASE_TRIALS").ok().and_then(|text| text.parse().ok());
    let mut releases = 0;
    for seed in 0..trials.unwrap_or(100) {
        println!("seed {seed}");
        let (mut node, mut log) = Node::new(seed);
        for _ in 0..12 {
            for _ in 0..node.random_below(12) {
                node.write(&mut log);
            }
            let checkpoints = node.checkpoints();
            let Some(mut release) = log.plan_release(&checkpoints).unwrap() else { continue };
            releases += 1;
            let first = release.first();
            if node.random_below(2) == 0 {
                node.write(&mut log);
            }
            if node.random_below(3) > 0 {
                let steps = node.random_below(10);
                node.disk.fail_files_after(steps);
            }
            let done = release.run().is_ok();
            assert!(!done || node.disk.contents(first - 1).is_none(), "the segment is gone");
            if node.random_below(2) == 0 || !done {
                log = node.crash(log);
            }
        }
        log = node.crash(log);
        node.write(&mut log);
    }
    assert!(releases > 100, "only {releases} releases");
}

/// A log, and the release of its first segments, which was not run.
fn about_to_release() -> (Node, Log<SimDisk>, LogRelease<SimDisk>) {
    for seed in 0.. {
        let (mut node, mut log) = Node::new(seed);
        for _ in 0..60 {
            node.write(&mut log);
        }
        node.committed = node.chains.iter().map(|chain| chain.len() as u64 - 1).collect();
        let last = |at: usize| node.checkpoint(at, node.committed[at]);
        let checkpoints: Vec<_> = (0..SHARDS).map(last).collect();
        node.released = node.committed.iter().copied().map(Some).collect();
        if let Some(release) = log.plan_release(&checkpoints).unwrap() {
            return (node, log, release);
        }
    }
    unreachable!("some seed releases")
}

/// Returns a closed log whose first segments have been deleted.
fn compacted() -> Node {
    let (mut node, mut log, mut release) = about_to_release();
    release.run().unwrap();
    for _ in 0..8 {
        node.write(&mut log);
    }
    log.close().unwrap();
    node
}

fn first_kept(disk: &SimDisk) -> u64 {
    (1..).find(|segment| disk.contents(*segment).is_some()).unwrap()
}

#[test]
fn a_compacted_log_opens_only_with_all_its_remaining_segments() {
    let mut node = compacted();
    let first = first_kept(&node.disk);
    assert!(first > 1);
    let log = node.recover();
    let early = log.plan_read(0, 1, 2).unwrap_err();
    assert_eq!(early.first, log.first_index(0));
    drop(log);

    let node = compacted();
    node.disk.edit(first, |bytes| bytes[100] ^= 1);
    let damage = node.rejected();
    assert_eq!((damage.cause, damage.offset), (DamageCause::SegmentHeader, 0));

    let node = compacted();
    node.disk.edit(first, |bytes| bytes.fill(0));
    assert_eq!(node.rejected().cause, DamageCause::SegmentHeader);

    let node = compacted();
    node.disk.edit(first, |bytes| bytes[BLOCK_BYTES + 300] ^= 1);
    let damage = node.rejected();
    assert!(damage.file.ends_with(format!("{first:016x}.wal")));

    let node = compacted();
    node.disk.remove(first);
    let damage = node.rejected();
    assert_eq!(damage.cause, DamageCause::MissingSegment);
    assert!(damage.file.ends_with(format!("{first:016x}.wal")));
}

#[test]
fn the_record_of_the_beginning_is_checked() {
    let node = compacted();
    let mut files = node.disk.clone();
    Files::remove(&mut files, "released").unwrap();
    assert_eq!(node.rejected().cause, DamageCause::MissingSegment);

    let node = compacted();
    let mut whole = Vec::new();
    node.disk.edit_file("released", |bytes| whole = bytes.clone());
    for at in 0..whole.len() {
        node.disk.edit_file("released", |bytes| bytes[at] ^= 1 << (at % 8));
        let damage = node.rejected();
        assert!(damage.file.ends_with("released"), "{damage}");
        node.disk.edit_file("released", |bytes| bytes.clone_from(&whole));
    }
    node.disk.edit_file("released", |bytes| bytes.truncate(128));
    node.rejected();

    // The record of another state of the same log: its anchors do not fit.
    let (mut node, mut log) = Node::new(77);
    for _ in 0..60 {
        node.write(&mut log);
    }
    let index = node.committed[0];
    let wrong = Checkpoint { shard: 0, index, term: 1, chain: [7; 32] };
    let mut checkpoints = vec![wrong];
    checkpoints.extend((1..SHARDS).map(|at| node.checkpoint(at, node.committed[at])));
    log.plan_release(&checkpoints).unwrap().expect("something to release").run().unwrap();
    drop(log);
    let cause = node.rejected().cause;
    assert!(matches!(cause, DamageCause::Chain { shard: 0, .. }), "{cause}");
}

#[test]
fn segments_that_are_still_needed_are_kept() {
    let (mut node, mut log) = Node::new(5);
    let early = Record::other(FrameKind::HardState, 2, b"vote".to_vec());
    log.append(&early.frame()).unwrap();
    node.records.push(early.clone());
    for _ in 0..40 {
        node.write_block(&mut log);
    }
    let beyond = Checkpoint { shard: 0, index: 41, term: 1, chain: [0; 32] };
    assert!(matches!(log.plan_release(&[beyond]), Err(LogError::IndexGap { shard: 0, index: 41 })));
    let all = [node.checkpoint(0, 40)];
    assert!(log.plan_release(&all).unwrap().is_none(), "the only hard state lies in the first");
    log.append(&early.frame()).unwrap();
    node.write_block(&mut log);
    let older = [node.checkpoint(0, 3)];
    assert!(log.plan_release(&older).unwrap().is_some(), "an older one changes nothing");
    let replaced = Record { index: 30, ..node.records[1].clone() };
    let rejected = log.append(&replaced.frame());
    assert!(matches!(rejected, Err(LogError::IndexGap { shard: 0, index: 30 })));
}

/// A vote in flight does not replace a durable one: a crash may leave nothing of it.
#[test]
fn a_vote_in_flight_does_not_release_the_one_before() {
    for tear in [Tear::Nothing, Tear::Everything] {
        let (mut node, mut log) = Node::new(5);
        let vote = |term: u8| Record::other(FrameKind::HardState, 2, vec![term; 24]);
        log.append(&vote(1).frame()).unwrap();
        node.records.push(vote(1));
        while log.stats().segment < 3 {
            node.write_block(&mut log);
        }
        let all = [node.checkpoint(0, node.chains[0].len() as u64 - 1)];
        log.append(&vote(2).frame()).unwrap();
        assert!(log.submit().unwrap() && log.in_flight());
        if let Some(mut release) = log.plan_release(&all).unwrap() {
            release.run().unwrap();
        }
        drop(log);
        node.disk.crash(tear);
        let (mut log, found, _) = node.try_open().unwrap();
        let votes: Vec<_> = found.iter().filter(|record| record.shard == 2).cloned().collect();
        match tear {
            Tear::Nothing => assert_eq!(votes, [vote(1)]),
            _ => assert_eq!(votes, [vote(1), vote(2)]),
        }
        // Once the newer one is durable the older one may go.
        log.append(&vote(3).frame()).unwrap();
        log.submit().unwrap();
        finish(&mut log);
        let mut release = log.plan_release(&all).unwrap().expect("something to release");
        release.run().unwrap();
        drop(log);
        let (_, found, _) = node.try_open().unwrap();
        assert_eq!(found.last(), Some(&vote(3)));
        assert!(!found.contains(&vote(1)));
    }
}

/// The process ends when `released` has its name but the directory is not synced. The power fails
/// during the next start.
#[test]
fn a_start_deletes_nothing_for_a_beginning_that_is_not_durable() {
    for trial in 0..24 {
        let (mut node, log, mut release) = about_to_release();
        node.disk.fail_files_after(4);
        assert!(release.run().is_err());
        drop(log);
        node.disk.fail_files_after(1 + trial % 2);
        let open =
            || Log::with_disk(node.disk.clone(), settings(SEGMENT, 8 << 10), &mut |_| Ok(()));
        assert!(open().is_err(), "ends while it deletes");
        for _ in 0..trial {
            node.disk.random_bits();
        }
        node.disk.crash(Tear::Nothing);
        let (log, _) = open().expect("a log is never rejected after a crash");
        drop(node.crash(log));
    }
}

#[test]
fn a_release_that_failed_can_be_run_again() {
    for failing in 0..6 {
        let (mut node, log, mut release) = about_to_release();
        let first = release.first();
        node.disk.fail_one_file_after(failing);
        assert!(release.run().is_err());
        release.run().unwrap();
        assert_eq!(first_kept(&node.disk), first);
        drop(node.crash(log));
    }
}

#[test]
fn on_files_the_log_shrinks_and_is_verified_and_read() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path(), Backend::Auto);
    let (mut writer, ..) = open_with(config.clone()).unwrap();
    let mut chains = vec![CHAIN_START];
    let write = |writer: &mut Writer, chains: &mut Vec<[u8; 32]>, count: u64| {
        for _ in 0..count {
            writer.write(&vec![chains.len() as u8; 3_000]);
            chains.push(writer.chain);
        }
    };
    write(&mut writer, &mut chains, 120);
    let old = writer.log.plan_read(SHARD, 1, 121).unwrap();
    let mut reader = writer.log.reader();
    let checkpoint = Checkpoint { shard: SHARD, index: 100, term: 1, chain: chains[100] };
    let mut release = writer.log.plan_release(&[checkpoint]).unwrap().unwrap();
    let first = release.first();
    std::thread::spawn(move || release.run()).join().unwrap().unwrap();
    assert!(matches!(reader.blocks(&old, 1, &mut |_| ()), Err(BlockReadError::Gone(_))));
    write(&mut writer, &mut chains, 30);
    let from = writer.log.first_index(SHARD).unwrap();
    assert!((2..=101).contains(&from));
    let route = writer.log.plan_read(SHARD, from, 151).unwrap();
    assert_eq!(reader.blocks(&route, usize::MAX, &mut |_| ()).unwrap(), 151);
    let report = verify(dir.path()).unwrap();
    assert_eq!((report.last, report.blocks), (Lsn(150), 151 - from));
    assert_eq!(report.frames, report.blocks);
    drop(writer);
    assert!(!dir.path().join(format!("{:016x}.wal", first - 1)).exists());
    let mut blocks = 0;
    let (log, recovery) = Log::open(config, Notify::new().unwrap(), &mut |frame| {
        assert_eq!((frame.index, frame.chain), (from + blocks, chains[frame.index as usize]));
        blocks += 1;
        Ok(())
    })
    .unwrap();
    assert_eq!((recovery.frames, blocks), (151 - from, 151 - from));
    assert_eq!(recovery.shards[0].index, 150);
    assert_eq!(log.first_index(SHARD), Some(from));
}
