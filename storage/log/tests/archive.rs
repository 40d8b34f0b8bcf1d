//! Archives: a crash at any step of compression loses nothing, and a log and its archives read as
//! one. `RELEASE_TRIALS` sets the number of seeds (default 100).
#![expect(clippy::single_range_in_vec_init, reason = "a report lists its gaps as ranges")]

use std::ops::ControlFlow;
use std::path::Path;

use storage::disk::{Fault, Files, SimDisk, Tear};
use storage::{
    BLOCK_BYTES, CHAIN_START, Checkpoint, DamageCause, FillError, Frame, FrameKind, Log, LogConfig,
    LogRelease, Notify, Position, Settings, VerifyError, WholeLog, WholeReport, chain_next,
};

const SEGMENT: u64 = 32 << 10;
const ALL: std::ops::RangeInclusive<u64> = 1..=u64::MAX;

/// A node that writes blocks of one shard to one disk.
struct Node {
    disk: SimDisk,
    /// Chain values by index.
    chains: Vec<[u8; 32]>,
}

impl Node {
    fn new(seed: u64) -> (Node, Log<SimDisk>) {
        let mut node = Node { disk: SimDisk::new(seed, SEGMENT), chains: vec![CHAIN_START] };
        let log = node.open();
        (node, log)
    }

    fn open(&mut self) -> Log<SimDisk> {
        let settings = Settings {
            cluster: 9,
            worker: 4,
            segment_bytes: SEGMENT,
            batch_max_bytes: 8 << 10,
            idle_seal_us: 1_000,
        };
        let (log, recovery) =
            Log::with_disk(self.disk.clone(), settings, &mut |_| Ok(())).expect("a sound log");
        let last = recovery.shards.first().map_or(0, |end| end.index);
        assert_eq!(last, self.last(), "each block was durable");
        log
    }

    fn last(&self) -> u64 {
        self.chains.len() as u64 - 1
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.disk.random_bits() % bound
    }

    /// Writes durable blocks, one per batch.
    fn write(&mut self, log: &mut Log<SimDisk>, blocks: u64) {
        for _ in 0..blocks {
            let payload = vec![self.random_below(250) as u8 + 1; self.random_below(4_000) as usize];
            let (index, chain) =
                (self.last() + 1, chain_next(&self.chains[self.last() as usize], &payload));
            let (kind, shard, term) = (FrameKind::Block, 0, 1);
            log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
            self.chains.push(chain);
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
        }
    }

    fn release(&self, log: &mut Log<SimDisk>, index: u64) -> Option<LogRelease<SimDisk>> {
        let chain = self.chains[index as usize];
        log.plan_release(&[Checkpoint { shard: 0, index, term: 1, chain }]).unwrap()
    }

    fn read(&self) -> (Result<WholeReport, VerifyError>, Vec<u64>) {
        self.read_some(ALL)
    }

    fn read_some(
        &self,
        segments: std::ops::RangeInclusive<u64>,
    ) -> (Result<WholeReport, VerifyError>, Vec<u64>) {
        let mut indexes = Vec::new();
        let mut whole = WholeLog::with_source(self.disk.clone(), self.disk.clone()).unwrap();
        let report = whole.read(segments, &mut |at| {
            assert_eq!(at.frame.chain, self.chains[at.frame.index as usize]);
            indexes.push(at.frame.index);
            ControlFlow::Continue(())
        });
        (report, indexes)
    }

    /// Asserts that every block ever written is read exactly once.
    fn check(&self) {
        let (report, indexes) = self.read();
        assert_eq!(report.unwrap().gaps, []);
        assert!(indexes.iter().copied().eq(1..=self.last()), "{indexes:?}");
    }
}

#[test]
fn a_crash_at_any_step_of_compression_loses_nothing() {
    let trials = std::env::var("RELEASE_TRIALS").ok().and_then(|text| text.parse().ok());
    let (mut done, mut cut_short) = (0, 0);
    for seed in 0..trials.unwrap_or(100) {
        println!("seed {seed}");
        let (mut node, mut log) = Node::new(seed);
        for _ in 0..8 {
            let blocks = 1 + node.random_below(30);
            node.write(&mut log, blocks);
            let index = node.random_below(node.last() + 1);
            let Some(mut release) = node.release(&mut log, index) else { continue };
            if node.random_below(3) > 0 {
                node.disk.fail_files_after(node.random_below(24));
            }
            // As in the switch, a segment is deleted only after it is compressed.
            let is_done = release.archive(0).is_ok() && release.run().is_ok();
            (done, cut_short) = (done + u64::from(is_done), cut_short + u64::from(!is_done));
            if node.random_below(2) == 0 || !is_done {
                drop(log);
                let tear = [Tear::Nothing, Tear::Sectors, Tear::Everything];
                node.disk.crash(tear[node.random_below(3) as usize]);
                log = node.open();
            }
            node.check();
        }
    }
    assert!(done > 100 && cut_short > 100, "{done} done, {cut_short} cut short");
}

/// A log of which the first segments are archives.
fn archived(max_bytes: u64) -> Node {
    let (mut node, mut log) = Node::new(3);
    node.write(&mut log, 120);
    let mut release = node.release(&mut log, 100).unwrap();
    assert!(release.first() > 5);
    release.archive(max_bytes).unwrap();
    release.run().unwrap();
    log.close().unwrap();
    node
}

fn sizes(node: &Node) -> Vec<(String, u64)> {
    let mut files = node.disk.clone();
    let mut names = Files::list(&mut files).unwrap();
    names.retain(|name| name.ends_with(".wal.zst"));
    names.sort();
    names.into_iter().map(|name| (name.clone(), files.size(&name).unwrap().unwrap())).collect()
}

#[test]
fn missing_archives_are_reported_and_the_rest_is_read() {
    let node = archived(0);
    node.check();
    let mut files = node.disk.clone();
    Files::remove(&mut files, &sizes(&node)[2].0).unwrap();
    let (report, indexes) = node.read();
    assert_eq!(report.unwrap().gaps, [3..=3]);
    let missing = node.last() - indexes.len() as u64;
    assert!(missing > 0 && indexes.is_sorted() && indexes[0] == 1, "{indexes:?}");

    // The oldest archives are deleted first.
    let all = sizes(&archived(0));
    let bytes = |some: &[(String, u64)]| some.iter().map(|(_, bytes)| bytes).sum::<u64>();
    let node = archived(bytes(&all[2..]));
    assert_eq!(sizes(&node), all[2..]);
    let (report, indexes) = node.read();
    assert_eq!(report.unwrap().gaps, [1..=2]);
    assert_eq!(indexes.last(), Some(&node.last()));
}

#[test]
fn the_first_segment_can_be_read_alone_despite_a_later_anchor() {
    let (mut node, mut log) = Node::new(3);
    node.write(&mut log, 30);
    // A block of another shard keeps the log from here on.
    let (kind, term, chain) = (FrameKind::Block, 1, chain_next(&CHAIN_START, b""));
    log.append(&Frame { kind, shard: 1, term, index: 1, chain, payload: b"" }).unwrap();
    node.write(&mut log, 60);
    let checkpoints = [(0, 85, node.chains[85]), (1, 0, CHAIN_START)]
        .map(|(shard, index, chain)| Checkpoint { shard, index, term, chain });
    let mut release = log.plan_release(&checkpoints).unwrap().unwrap();
    let first = release.first();
    release.run().unwrap();

    let mut whole = WholeLog::with_source(node.disk.clone(), node.disk.clone()).unwrap();
    let report = whole.read(first..=first, &mut |_| ControlFlow::Continue(()));
    assert_eq!(report.unwrap().segments, 1);
}

#[test]
fn a_missing_segment_of_the_log_itself_is_no_gap() {
    let node = archived(0);
    let first = sizes(&node).len() as u64 + 1;
    node.disk.remove(first + 1);
    let Err(VerifyError::Damage(damage)) = node.read().0 else { panic!("it is read") };
    assert_eq!(damage.cause, DamageCause::MissingSegment);
}

#[test]
fn archive_damage_is_reported_unless_the_content_is_intact() {
    let node = archived(0);
    let (name, bytes) = sizes(&node)[1].clone();
    let mut damaged = 0;
    for at in 0..bytes as usize {
        node.disk.edit_file(&name, |bytes| bytes[at] ^= 1 << (at % 8));
        match node.read_some(2..=2).0 {
            // Some bits do not affect the content.
            Ok(_) => node.check(),
            Err(VerifyError::Damage(damage)) => {
                assert!(damage.file.ends_with(&name), "byte {at}: {damage}");
                damaged += 1;
            }
            Err(error) => panic!("{error}"),
        }
        node.disk.edit_file(&name, |bytes| bytes[at] ^= 1 << (at % 8));
    }
    assert!(damaged > bytes / 10 * 9, "{damaged} of {bytes}");
}

#[test]
fn an_unreadable_segment_is_deleted_without_an_archive() {
    let (mut node, mut log) = Node::new(3);
    node.write(&mut log, 120);
    let mut release = node.release(&mut log, 100).unwrap();
    let at = Position { segment: 2, offset: 8 << 10 };
    node.disk.inject(Fault::Unreadable { at });
    assert_eq!(release.archive(0).unwrap(), [2]);
    release.run().unwrap();
    assert_eq!(node.read().0.unwrap().gaps, [2..=2]);
}

/// Names of archives in a directory.
fn archives_in(dir: &Path) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut archives: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "zst")).collect();
    archives.sort();
    archives
}

/// On files: an archive unpacks to its segment, and a reader continues while the log is compressed
/// and compacted.
#[test]
fn a_reader_follows_a_running_node_into_its_archives() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig {
        segment_bytes: 64 << 10,
        batch_max_bytes: 16 << 10,
        reserve_bytes: 0,
        ..LogConfig::new(dir.path(), 7, 1)
    };
    let notify = Notify::new().unwrap();
    let (mut log, _) = Log::open(config, notify.clone(), &mut |_| Ok(())).unwrap();
    let mut chains = vec![CHAIN_START];
    for index in 1..=600 {
        let payload = vec![index as u8; 3_000];
        let chain = chain_next(chains.last().unwrap(), &payload);
        let (kind, shard, term) = (FrameKind::Block, 0, 1);
        log.append(&Frame { kind, shard, term, index, chain, payload: &payload }).unwrap();
        chains.push(chain);
        while !log.submit().unwrap() {
            assert!(notify.wait(20_000_000));
        }
        while log.in_flight() {
            if log.poll().unwrap().is_none() {
                assert!(notify.wait(20_000_000));
            }
        }
    }
    let chain = chains[500];
    let mut release =
        log.plan_release(&[Checkpoint { shard: 0, index: 500, term: 1, chain }]).unwrap().unwrap();
    let first = std::fs::read(dir.path().join(format!("{:016x}.wal", 1))).unwrap();
    let (mut next, mut released) = (1, None);
    let mut whole = WholeLog::open(dir.path()).unwrap();
    let report = whole.read(ALL, &mut |at| {
        assert_eq!(at.frame.index, next);
        next += 1;
        if next == 30 {
            release.archive(0).unwrap();
            release.run().unwrap();
            released = Some(release.first());
        }
        ControlFlow::Continue(())
    });
    assert_eq!((report.unwrap().gaps, next), (vec![], 601));
    let archives = archives_in(dir.path());
    assert_eq!(Some(archives.len() as u64 + 1), released);
    let unpacked = zstd::stream::decode_all(std::fs::File::open(&archives[0]).unwrap()).unwrap();
    assert!(unpacked == first, "byte for byte");

    // Without archives, the unread segments become a gap, and the read continues after it.
    let mut seen = Vec::new();
    let report = whole.read(ALL, &mut |at| {
        if seen.is_empty() {
            archives.iter().for_each(|archive| std::fs::remove_file(archive).unwrap());
        }
        seen.push(at.frame.index);
        ControlFlow::Continue(())
    });
    assert_eq!(report.unwrap().gaps, [2..=archives.len() as u64]);
    assert_eq!(seen.last(), Some(&600));
}

/// Builds a log of 60 blocks, most of them archived. Every `interval` blocks, it first writes a
/// block that is then replaced.
fn with_rewrites(salt: u8, per_batch: u64, interval: u64) -> (Node, Log<SimDisk>) {
    let (mut node, mut log) = Node::new(interval);
    for index in 1..=60 {
        let (before, mut chain) = (node.chains[index as usize - 1], CHAIN_START);
        for byte in [!salt, salt].into_iter().skip(usize::from(index % interval != 0)) {
            let (kind, payload) = (FrameKind::Block, &[byte; 900]);
            chain = chain_next(&before, payload);
            log.append(&Frame { kind, shard: 0, term: 1, index, chain, payload }).unwrap();
        }
        node.chains.push(chain);
        if index % per_batch == 0 {
            log.submit().unwrap();
            while log.in_flight() {
                log.poll().unwrap();
            }
        }
    }
    let mut release = node.release(&mut log, 55).unwrap();
    release.archive(0).unwrap();
    release.run().unwrap();
    (node, log)
}

fn whole(node: &Node) -> WholeLog<SimDisk, SimDisk> {
    WholeLog::with_source(node.disk.clone(), node.disk.clone()).unwrap()
}

#[test]
fn lost_archives_are_filled_from_a_site_with_the_same_blocks_only() {
    let ((other, _), (foreign, _)) = (with_rewrites(1, 3, 4), with_rewrites(2, 3, 4));
    for gap in [1..=1, 2..=2, 3..=5] {
        let (mut node, _log) = with_rewrites(1, 1, 100);
        gap.clone().for_each(|segment| {
            Files::remove(&mut node.disk, &format!("{segment:016x}.wal.zst")).unwrap()
        });
        let rejected = whole(&node).fill(gap.clone(), &mut whole(&foreign));
        assert!(matches!(rejected, Err(FillError::MissingBlocks(0))), "{rejected:?}");
        let (report, left) = node.read();
        assert_eq!(report.unwrap().gaps, std::slice::from_ref(&gap));
        assert_eq!(whole(&node).fill(gap.clone(), &mut whole(&other)).unwrap(), 60 - left.len());
        node.check();

        node.disk.create(&format!("{:016x}.blocks.zst", gap.start())).unwrap();
        assert!(matches!(node.read().0, Err(VerifyError::Damage(_))), "a patch that is cut");
    }
}

#[test]
fn archives_that_a_backup_needs_outlast_the_size_limit() {
    let (mut node, mut log) = with_rewrites(1, 1, 100);
    whole(&node).keep_archives_from(4).unwrap();
    node.write(&mut log, 30);
    let mut release = node.release(&mut log, 85).unwrap();
    release.archive(1).unwrap();
    release.run().unwrap();
    assert_eq!(node.read().0.unwrap().gaps, [1..=3]);
}

#[test]
fn archives_stay_for_the_earlier_of_two_readers_until_its_hold_ends() {
    for (held, ends, gone) in [(3, false, 2), (5, false, 3), (3, true, 3)] {
        let (mut node, mut log) = with_rewrites(1, 1, 100);
        whole(&node).keep_archives_from(4).unwrap();
        whole(&node).hold_archives(Some(held)).unwrap();
        if ends {
            whole(&node).hold_archives(None).unwrap();
        }
        node.write(&mut log, 30);
        let mut release = node.release(&mut log, 85).unwrap();
        release.archive(1).unwrap();
        release.run().unwrap();
        assert_eq!(node.read().0.unwrap().gaps, [1..=gone]);
    }
}

#[test]
fn old_archives_expire_from_the_beginning_unless_a_reader_needs_them() {
    // Segment 5 is the first young one, and the clock was wrong when 6 was written.
    let is_old = |name: &str| !name.starts_with(&format!("{:016x}", 5));
    for (kept, held, gone) in [(9, None, 4), (3, None, 2), (9, Some(2), 1)] {
        let (node, _log) = with_rewrites(1, 1, 100);
        whole(&node).keep_archives_from(kept).unwrap();
        whole(&node).hold_archives(held).unwrap();
        assert_eq!(whole(&node).expire_archives(is_old).unwrap(), gone);
        assert_eq!(node.read().0.unwrap().gaps, [1..=gone]);
    }
}

#[test]
fn a_damaged_keep_marker_keeps_all_archives() {
    let (mut node, mut log) = with_rewrites(1, 1, 100);
    whole(&node).keep_archives_from(4).unwrap();
    node.disk.edit_file("keep-archives-from", |bytes| bytes.fill(0));
    node.write(&mut log, 30);
    let mut release = node.release(&mut log, 85).unwrap();
    release.archive(1).unwrap();
    release.run().unwrap();
    node.check();
}

/// Changes a segment inside its archive, as if it was damaged before it was compressed.
fn edit_archive(node: &Node, segment: u64, change: impl FnOnce(&mut Vec<u8>)) {
    node.disk.edit_file(&format!("{segment:016x}.wal.zst"), |packed| {
        let mut bytes = zstd::decode_all(&packed[..]).unwrap();
        change(&mut bytes);
        *packed = zstd::bulk::compress(&bytes, 1).unwrap();
    });
}

/// Where the last batch of a segment begins.
fn last_batch(segment: &[u8]) -> usize {
    let mut blocks = segment.chunks(BLOCK_BYTES);
    blocks.rposition(|block| block.starts_with(b"PSWB")).unwrap() * BLOCK_BYTES
}

fn assert_damaged(node: &Node, read: std::ops::RangeInclusive<u64>, segment: u64) {
    let report = node.read_some(read).0;
    let Err(VerifyError::Damage(damage)) = report else { panic!("{segment}: {report:?}") };
    assert!(damage.file.to_string_lossy().contains(&format!("{segment:016x}.wal")), "{damage}");
}

#[test]
fn a_segment_whose_header_is_lost_is_not_the_end_of_the_log() {
    let node = archived(0);
    edit_archive(&node, 2, |bytes| bytes[..BLOCK_BYTES].fill(0));
    assert_damaged(&node, 2..=u64::MAX, 2);

    let (mut node, mut log) = Node::new(3);
    node.write(&mut log, 40);
    node.disk.edit(2, |bytes| bytes[..BLOCK_BYTES].fill(0));
    assert_damaged(&node, 2..=u64::MAX, 2);
    let segment = log.stats().segment;
    assert_eq!(node.read_some(segment + 1..=u64::MAX).0.unwrap().segments, 0, "a spare");
    node.disk.inject(Fault::Unreadable { at: Position { segment, offset: 0 } });
    assert_damaged(&node, segment..=u64::MAX, segment);
}

/// The next segment's header states where a segment ends, even if it is not being read.
#[test]
fn a_lost_end_of_the_last_requested_segment_is_detected() {
    let lose_end = |bytes: &mut Vec<u8>| {
        let at = last_batch(bytes);
        bytes[at..].fill(0);
    };
    let node = archived(0);
    let last = sizes(&node).len() as u64;
    edit_archive(&node, last, lose_end);
    assert_damaged(&node, 1..=last, last);

    let (mut node, mut log) = Node::new(3);
    node.write(&mut log, 40);
    node.disk.edit(2, lose_end);
    assert_damaged(&node, 2..=2, 2);
    node.disk.edit(3, |bytes| {
        let at = last_batch(bytes);
        bytes[at + 40] ^= 1;
    });
    assert_damaged(&node, 3..=3, 3);
}

#[test]
fn a_torn_write_that_opens_a_segment_is_no_damage_wherever_the_read_begins() {
    let (mut node, mut log) = Node::new(3);
    while log.stats().segment < 3 {
        node.write(&mut log, 1);
    }
    node.disk.edit(3, |bytes| bytes[BLOCK_BYTES..][..512].fill(0));
    assert_eq!(node.read().1.last(), Some(&(node.last() - 1)));
    let (report, indexes) = node.read_some(3..=u64::MAX);
    assert_eq!((report.unwrap().segments, indexes), (0, vec![]));
}

#[test]
fn files_with_names_like_ours_are_neither_read_nor_deleted() {
    let foreign = ["+000000000000001.wal", "000000000000000A.wal.zst", "2.blocks.zst"];
    let dir = tempfile::tempdir().unwrap();
    let (segment_bytes, batch_max_bytes) = (8 << 10, 4 << 10);
    let config = LogConfig::new(dir.path(), 7, 1);
    let config = LogConfig { segment_bytes, batch_max_bytes, reserve_bytes: 0, ..config };
    let open = || Log::open(config.clone(), Notify::new().unwrap(), &mut |_| Ok(())).unwrap().0;
    // Each start fills a segment with its seal.
    (0..3).for_each(|_| drop(open()));
    let mut log = open();
    foreign.iter().for_each(|name| std::fs::write(dir.path().join(name), b"foreign").unwrap());
    log.plan_release(&[]).unwrap().unwrap().run().unwrap();
    let report = WholeLog::open(dir.path()).unwrap().read(ALL, &mut |_| ControlFlow::Continue(()));
    assert_eq!(report.unwrap().gaps, [1..=3]);
    assert!(foreign.iter().all(|name| dir.path().join(name).exists()));
}

#[test]
fn a_repair_that_fails_takes_no_space() {
    let ((other, _), (mut node, _log)) = (with_rewrites(1, 3, 4), with_rewrites(1, 1, 100));
    Files::remove(&mut node.disk, &format!("{:016x}.wal.zst", 2)).unwrap();
    let before = Files::list(&mut node.disk).unwrap();
    node.disk.fail_one_file_after(2);
    assert!(whole(&node).fill(2..=2, &mut whole(&other)).is_err());
    assert_eq!(Files::list(&mut node.disk).unwrap(), before);
}

/// A leader's last blocks were never committed, and the gap ends in their middle. No other site has
/// the predecessor of the first block after the gap.
#[test]
fn a_gap_that_ends_among_replaced_blocks_is_filled() {
    let (other, _) = with_rewrites(1, 3, 4);
    let (mut node, mut log) = Node::new(5);
    let mut write = |index: u64, before: &[u8; 32], byte: u8| {
        let (kind, payload) = (FrameKind::Block, &[byte; 900]);
        let chain = chain_next(before, payload);
        log.append(&Frame { kind, shard: 0, term: 1, index, chain, payload }).unwrap();
        log.submit().unwrap();
        while log.poll().unwrap().is_none() {}
        (chain, log.stats().segment)
    };
    let mut stale = other.chains[11];
    for index in 1..=40 {
        if index == 12 {
            let mut segments = Vec::new();
            for index in 12..=15 {
                let (chain, segment) = write(index, &stale, 9);
                stale = chain;
                segments.push(segment);
            }
            assert_eq!(segments, [2, 2, 3, 3]);
        }
        write(index, &other.chains[index as usize - 1], 1);
    }
    node.chains.clone_from(&other.chains);
    let mut release = node.release(&mut log, 35).unwrap();
    release.archive(0).unwrap();
    release.run().unwrap();
    Files::remove(&mut node.disk, &format!("{:016x}.wal.zst", 2)).unwrap();
    assert_eq!(whole(&node).fill(2..=2, &mut whole(&other)).unwrap(), (7..=11).count());
}
