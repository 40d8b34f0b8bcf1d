//! Blocks read back by index: against a model with replaced suffixes and
//! restarts on the simulated disk, beside a running writer on files, and on
//! damaged logs. `READER_TRIALS` sets the seeds (default 60).

use std::sync::mpsc;

use storage::disk::{Fault, SimDisk, Tear};
use storage::{
    BATCH_HEADER_BYTES, BLOCK_BYTES, Backend, BlockReadError, CHAIN_START, Damage, DamageCause,
    Frame, FrameKind, Log, LogConfig, Position, ReadPlan, Settings, chain_next,
};

use crate::files::{SHARD, config, open_with};
use crate::{SHARDS, finish, settings};

#[derive(Debug, Clone, PartialEq, Eq)]
struct Block {
    index: u64,
    term: u64,
    chain: [u8; 32],
    payload: Vec<u8>,
}

impl Block {
    fn from_frame(frame: Frame<'_>) -> Block {
        assert_eq!(frame.kind, FrameKind::Block);
        let Frame { term, index, chain, payload, .. } = frame;
        Block { index, term, chain, payload: payload.to_vec() }
    }
}

/// A shard's expected state: where it starts, and the blocks that were not replaced.
#[derive(Debug, Clone)]
struct Shard {
    base: u64,
    base_chain: [u8; 32],
    blocks: Vec<Block>,
}

impl Shard {
    fn chain_before(&self, index: u64) -> [u8; 32] {
        match index - self.base - 1 {
            0 => self.base_chain,
            at => self.blocks[at as usize - 1].chain,
        }
    }

    fn next(&self) -> u64 {
        self.base + self.blocks.len() as u64 + 1
    }

    fn get(&self, index: u64) -> Option<&Block> {
        self.blocks.get(index.checked_sub(self.base + 1)? as usize)
    }
}

struct Model {
    disk: SimDisk,
    settings: Settings,
    /// The shards' states after all appended frames, and after only the durable ones.
    appended: Vec<Shard>,
    durable: Vec<Shard>,
    /// The shards' states once the write in flight has completed.
    in_flight: Vec<Shard>,
    term: u64,
}

impl Model {
    fn new(seed: u64) -> Model {
        let kib = if seed.is_multiple_of(8) { 2048 } else { 64 };
        let settings = settings(kib << 10, 16 << 10);
        let shard = Shard { base: 0, base_chain: CHAIN_START, blocks: Vec::new() };
        let shards = vec![shard; SHARDS];
        Model {
            disk: SimDisk::new(seed, settings.segment_bytes),
            settings,
            appended: shards.clone(),
            durable: shards.clone(),
            in_flight: shards,
            term: 1,
        }
    }

    fn random_below(&self, bound: u64) -> u64 {
        self.disk.random_bits() % bound
    }

    fn open(&self) -> Log<SimDisk> {
        Log::with_disk(self.disk.clone(), self.settings, &mut |_| Ok(())).unwrap().0
    }

    fn append(&mut self, log: &mut Log<SimDisk>) {
        let at = self.random_below(SHARDS as u64) as usize;
        let (back, bytes) = (self.random_below(40), self.random_below(2_500));
        let (kind, jump) = (self.random_below(400), 1 + self.random_below(1_000));
        let shard = &mut self.appended[at];
        let payload: Vec<u8> = (0..bytes).map(|n| (n * 7 + bytes) as u8).collect();
        let mut next = shard.next();
        if back < 6 {
            // Consensus replaces an unconfirmed suffix.
            self.term += 1;
            next = next.saturating_sub(back).max(shard.base + 1);
        }
        let frame = if kind == 0 {
            // A replica that starts anew from a checkpoint.
            let (index, chain) = (next + jump, [kind as u8 + 3; 32]);
            let kind = FrameKind::Base;
            Frame { kind, shard: at as u16, term: self.term, index, chain, payload: &[] }
        } else {
            let chain = chain_next(&shard.chain_before(next), &payload);
            let kind = FrameKind::Block;
            Frame { kind, shard: at as u16, term: self.term, index: next, chain, payload: &payload }
        };
        if log.append(&frame).is_err() {
            return;
        }
        if frame.kind == FrameKind::Base {
            let (base, base_chain) = (frame.index, frame.chain);
            *shard = Shard { base, base_chain, blocks: Vec::new() };
        } else {
            shard.blocks.truncate((next - shard.base - 1) as usize);
            shard.blocks.push(Block::from_frame(frame));
        }
    }

    fn submit(&mut self, log: &mut Log<SimDisk>) {
        if log.submit().unwrap() {
            self.in_flight = self.appended.clone();
        }
    }

    fn poll(&mut self, log: &mut Log<SimDisk>) {
        finish(log);
        self.durable = self.in_flight.clone();
    }

    /// Power loss: unconfirmed blocks are gone.
    fn crash(&mut self, log: Log<SimDisk>) -> Log<SimDisk> {
        drop(log);
        self.disk.crash(Tear::Nothing);
        self.appended = self.durable.clone();
        self.in_flight = self.durable.clone();
        self.open()
    }

    /// Whether block `index` is durable and no pending write replaces it.
    fn readable(&self, at: usize, index: u64) -> Option<&Block> {
        let block = self.durable[at].get(index)?;
        let stays = |shard: &Shard| shard.get(index) == Some(block);
        (stays(&self.in_flight[at]) && stays(&self.appended[at])).then_some(block)
    }

    fn check(&self, log: &Log<SimDisk>) {
        let mut reader = log.reader().clone();
        for at in 0..SHARDS {
            let shard = &self.durable[at];
            let from = shard.base + 1 + self.random_below(shard.blocks.len() as u64 + 2);
            let to = from + self.random_below(60);
            let expected: Vec<_> =
                (from..to).map_while(|index| self.readable(at, index)).cloned().collect();
            let max_bytes = [1, 3_000, 1 << 20][self.random_below(3) as usize];
            let mut found = Vec::new();
            let mut next = from;
            while let Ok(plan) = log.plan_read(at as u16, next, to) {
                assert!(plan.from() == next && plan.to() <= to.max(next));
                let plan = match shard.base {
                    base if next > base && next <= shard.next() => {
                        plan.after(shard.chain_before(next))
                    }
                    _ => plan,
                };
                let mut bytes = 0;
                let before = found.len();
                let reached = reader
                    .blocks(&plan, max_bytes, &mut |frame| {
                        bytes += frame.payload.len() + storage::FRAME_HEADER_BYTES;
                        found.push(Block::from_frame(frame));
                    })
                    .unwrap();
                assert!(bytes <= max_bytes || found.len() == before + 1, "bounded by bytes");
                assert_eq!(reached, next + (found.len() - before) as u64);
                if reached == next {
                    break;
                }
                next = reached;
            }
            assert_eq!(found, expected, "shard {at} blocks {from}..{to}");
        }
    }
}

#[test]
fn replaced_blocks_are_never_read() {
    let trials = std::env::var("READER_TRIALS").ok().and_then(|text| text.parse().ok());
    for seed in 0..trials.unwrap_or(60) {
        println!("seed {seed}");
        let mut model = Model::new(seed);
        let mut log = model.open();
        for _ in 0..60 {
            for _ in 0..model.random_below(12) {
                model.append(&mut log);
            }
            match model.random_below(12) {
                0 => log = model.crash(log),
                1 => {}
                _ => model.submit(&mut log),
            }
            model.check(&log);
            if model.random_below(3) > 0 {
                model.poll(&mut log);
            }
            model.check(&log);
        }
    }
}

/// A log of one shard on the simulated disk with `blocks` blocks, each a batch.
fn log_with_blocks(blocks: u64) -> (SimDisk, Log<SimDisk>) {
    let disk = SimDisk::new(1, 64 << 10);
    let (mut log, _) =
        Log::with_disk(disk.clone(), settings(64 << 10, 16 << 10), &mut |_| Ok(())).unwrap();
    let mut chain = CHAIN_START;
    for index in 1..=blocks {
        let payload = vec![index as u8; 1_000];
        chain = chain_next(&chain, &payload);
        let kind = FrameKind::Block;
        log.append(&Frame { kind, shard: 0, term: 1, index, chain, payload: &payload }).unwrap();
        assert!(log.submit().unwrap());
        finish(&mut log);
    }
    (disk, log)
}

fn read_all(log: &Log<SimDisk>, plan: &ReadPlan) -> (u64, Result<u64, BlockReadError>) {
    let mut blocks = 0;
    let end = log.reader().blocks(plan, usize::MAX, &mut |_| blocks += 1);
    (blocks, end)
}

fn damaged(log: &Log<SimDisk>) -> (u64, Damage) {
    let plan = log.plan_read(0, 1, u64::MAX).unwrap();
    match read_all(log, &plan) {
        (blocks, Err(BlockReadError::Damage(damage))) => (blocks, *damage),
        (blocks, other) => panic!("after {blocks} blocks: {other:?}"),
    }
}

/// Returns the position of a block of `log_with_blocks`. Each takes one page, 15 to a segment,
/// after one page of header and, at the very start, one for the opening seal.
fn page(index: u64) -> Position {
    let nth = index;
    Position { segment: nth / 15 + 1, offset: (nth % 15 + 1) * BLOCK_BYTES as u64 }
}

#[test]
fn damage_is_located_and_earlier_blocks_are_delivered() {
    for (offset, cause) in [
        (5, DamageCause::BatchHeader),
        (BATCH_HEADER_BYTES as u64 + 100, DamageCause::BatchBody),
        (BLOCK_BYTES as u64 - 1, DamageCause::Padding),
    ] {
        let (disk, log) = log_with_blocks(40);
        let at = page(20);
        disk.edit(at.segment, |bytes| bytes[(at.offset + offset) as usize] ^= 1);
        let (blocks, damage) = damaged(&log);
        assert_eq!((blocks, damage.cause), (19, cause));
        assert_eq!(damage.offset, at.offset);
        assert!(damage.file.ends_with(format!("{:016x}.wal", at.segment)));
    }
}

#[test]
fn a_page_that_vanished_or_cannot_be_read_is_damage() {
    let (disk, log) = log_with_blocks(40);
    let at = page(29);
    disk.edit(at.segment, |bytes| bytes[at.offset as usize..].fill(0));
    let (blocks, damage) = damaged(&log);
    assert_eq!((blocks, damage.cause, damage.offset), (28, DamageCause::BatchHeader, at.offset));

    let (disk, log) = log_with_blocks(40);
    disk.inject(Fault::Unreadable { at: page(3) });
    assert_eq!(damaged(&log).1.cause, DamageCause::Unreadable);

    let (disk, log) = log_with_blocks(40);
    disk.edit(2, |bytes| bytes.truncate(8 * BLOCK_BYTES));
    let (blocks, damage) = damaged(&log);
    assert_eq!((blocks, damage.cause), (page_count(8), DamageCause::BatchHeader));
}

/// Blocks before the one whose page would be the `pages`-th of segment 2.
fn page_count(pages: u64) -> u64 {
    15 + pages - 2
}

#[test]
fn an_older_copy_of_a_page_is_noticed() {
    let (disk, log) = log_with_blocks(40);
    let (from, to) = (page(10), page(21));
    let old = disk.contents(from.segment).unwrap();
    let old = old[from.offset as usize..from.offset as usize + BLOCK_BYTES].to_vec();
    disk.edit(to.segment, |bytes| {
        bytes[to.offset as usize..to.offset as usize + BLOCK_BYTES].copy_from_slice(&old);
    });
    let (blocks, damage) = damaged(&log);
    assert_eq!((blocks, damage.cause), (20, DamageCause::Misplaced));
}

#[test]
fn a_missing_segment_is_gone_and_a_wrong_predecessor_is_rejected() {
    let (disk, log) = log_with_blocks(40);
    let plan = log.plan_read(0, 1, 41).unwrap();
    disk.remove(2);
    let (blocks, end) = read_all(&log, &plan);
    assert!(matches!(end, Err(BlockReadError::Gone(gone)) if gone.index == blocks + 1));
    assert_eq!(log.first_index(0), Some(1));
    assert!(log.plan_read(1, 1, 2).is_err(), "a shard without blocks");

    let (_, log) = log_with_blocks(3);
    let plan = log.plan_read(0, 2, 4).unwrap().after([9; 32]);
    let (_, end) = read_all(&log, &plan);
    assert_eq!(end.unwrap(), 4, "passing the predecessor gives the chain");
    let plan = log.plan_read(0, 1, 4).unwrap().after([9; 32]);
    let (blocks, end) = read_all(&log, &plan);
    let Err(BlockReadError::Damage(damage)) = end else { panic!("accepted") };
    assert_eq!((blocks, damage.cause), (0, DamageCause::Chain { shard: 0, index: 1 }));
}

#[test]
fn another_thread_reads_while_the_log_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let config = LogConfig { segment_bytes: 256 << 10, ..config(dir.path(), Backend::Auto) };
    let (mut writer, ..) = open_with(config).unwrap();
    let payload = |index: u64| vec![index as u8; (index * 37 % 3_000) as usize];
    let (routes, inbox) = mpsc::channel::<ReadPlan>();
    let mut reader = writer.log.reader();
    let read = std::thread::spawn(move || {
        let (mut blocks, mut rounds) = (0, 0);
        while let Ok(plan) = inbox.recv() {
            let mut next = plan.from();
            let end = reader
                .blocks(&plan, usize::MAX, &mut |frame| {
                    assert_eq!((frame.index, frame.payload), (next, &payload(next)[..]));
                    next += 1;
                })
                .unwrap();
            assert_eq!(end, next);
            blocks += next - plan.from();
            rounds += 1;
        }
        (blocks, rounds)
    });
    let mut expected = 0;
    for index in 1..=600 {
        writer.append(&payload(index));
        writer.submit();
        // Read the earlier, durable blocks while this one is written.
        if index > 1 {
            let from = (index * 31) % (index - 1) + 1;
            let plan = writer.log.plan_read(SHARD, from, u64::MAX).unwrap();
            expected += plan.to().min(index) - from;
            routes.send(plan).unwrap();
        }
        writer.finish();
    }
    drop(routes);
    assert_eq!(read.join().unwrap(), (expected, 599));
    assert!(writer.log.stats().segment > 3, "several segments");
}
