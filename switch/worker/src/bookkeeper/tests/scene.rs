//! A site of one shard as its bookkeeper sees it: a real log, checkpoints, a history, and
//! deliveries of applied blocks (Raft entries).

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use books::{BookRecord, Books, Filter, LiveState};
use history::{History, MemoryHistory, Row};
use protocol::message::Tags;
use storage::{
    Backend, CHAIN_START, Checkpoint, Frame, FrameKind, Log, Notify, WholeLog, chain_next,
};

use crate::bookkeeper::View;
use crate::bookkeeper::error::Error;
use crate::bookkeeper::keeper::Keeper;
use crate::bookkeeper::ledger::Ledger;
use crate::bookkeeper::site::Site;
use crate::clock;
use crate::config::Config;
use crate::engine::payer::encode_fields;
use crate::engine::record::{Begin, Record, Records};
use crate::engine::{CheckpointProgress, Engine, Now, Outputs, digest_of, rows, testing};
use crate::init::testing::Cluster;
use crate::metrics::Metrics;
use crate::queues::books::{Block, Blocks, Mark, Position};
use crate::replica::{Base, HardState};

/// Returns the log of a seeded run of the engine's model, and the net amount paid at its end. Each
/// payment has its order ID as a tag.
pub(super) fn seeded_log(seed: u64) -> (Vec<Vec<u8>>, i64) {
    let (blocks, balance) = testing::history(seed, &crate::channel::wechatpay::ORDER.contract);
    assert!(blocks.len() > 6, "seed {seed} has no payments");
    (tagged_log(&blocks), balance)
}

/// The log of [`history`], even if it has no payments.
pub(crate) fn blocks(seed: u64) -> Vec<Vec<u8>> {
    tagged_log(&testing::history(seed, &crate::channel::wechatpay::ORDER.contract).0)
}

pub(super) fn tagged_log(blocks: &[Vec<u8>]) -> Vec<Vec<u8>> {
    blocks.iter().map(|block| tagged(block)).collect()
}

fn tagged(block: &[u8]) -> Vec<u8> {
    let mut tagged = Vec::new();
    for mut stamped in Records::new(block).unwrap().map(Result::unwrap) {
        // Event IDs begin with the shard, which must be 0 here, or no payment would become final.
        if let Record::Delivered { event_id, .. } = &mut stamped.record {
            *event_id &= u64::MAX >> 10;
        }
        let Record::Begin(begin) = stamped.record else {
            stamped.record.append(stamped.at_us, &mut tagged);
            continue;
        };
        let (value, mut content) = (format!("%E9%97%A8 {}", begin.out_trade_no), Vec::new());
        let encoded = [b"\x05store", &[value.len() as u8][..], value.as_bytes()].concat();
        encode_fields([b"", b"payer", b""], Tags { count: 1, encoded: &encoded }, &mut content);
        Record::Begin(Begin { content: &content, ..begin }).append(stamped.at_us, &mut tagged);
    }
    tagged
}

pub(crate) struct Scene {
    pub(crate) config: Config,
    pub(crate) history: Arc<MemoryHistory>,
    /// The site's time, Unix microseconds.
    pub(super) wall_us: u64,
    /// Whether the site has run with that time for a day.
    pub(super) is_clock_confirmed: bool,
    /// How far the time up to which all records are applied trails `wall_us`.
    pub(super) watermark_lag_ms: u64,
    pub(crate) base: Base,
    /// The last block of a second shard, which shares the log but has no books.
    other_shard: Option<Checkpoint>,
    log: Log,
    engine: Engine,
    undelivered: Blocks,
    _dir: tempfile::TempDir,
}

impl Scene {
    /// The first site of a cluster, with a new log and new books.
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), cluster.config(1).clone());
        (config.shards, config.data_dir) = (1, dir.path().to_owned());
        (config.log.reserve_mib, config.log.batch_max_kib) = (0, 64);
        config.books.as_mut().unwrap().dir = dir.path().join("books");
        // Few blocks fill a segment, so that reads begin in the middle of the log.
        let log_config = storage::LogConfig {
            segment_bytes: 68 << 10,
            backend: Backend::Blocking,
            ..config.worker_log()
        };
        fs::create_dir_all(&log_config.dir).unwrap();
        let (log, _) = Log::open(log_config, Notify::new().unwrap(), &mut |_| Ok(())).unwrap();
        let base = Ledger::empty(config.engine(0), &config.first_voters()).base;
        let engine = Engine::new(config.engine(0));
        let (history, undelivered) = (Arc::default(), Blocks::default());
        Self {
            config,
            history,
            wall_us: 0,
            is_clock_confirmed: true,
            watermark_lag_ms: 0,
            base: Base { term: 1, ..base },
            other_shard: None,
            log,
            engine,
            undelivered,
            _dir: dir,
        }
    }

    /// Like [`Self::new`], with the books of another site, as after a restore of that site.
    pub(super) fn with_books_of(cluster: &Cluster, other: &Self) -> Self {
        let mut scene = Self::new(cluster);
        scene.config.books.clone_from(&other.config.books);
        scene
    }

    /// Logs and applies blocks. The log learns of each commit with the next block.
    pub(crate) fn commit(&mut self, blocks: &[Vec<u8>]) {
        for block in blocks {
            let state = HardState { term: self.base.term, vote: 1, commit: self.base.index };
            let previous = Some(self.base.chain);
            self.apply(block);
            let Base { index, term, chain, .. } = self.base;
            self.append(FrameKind::Block, self.base, block);
            self.append(
                FrameKind::HardState,
                Base { index: 0, chain: [0; 32], ..self.base },
                &state.encode(),
            );
            self.undelivered.push(&Block { index, term, previous, chain, bytes: block });
        }
        self.flush();
    }

    /// Logs a block of a leader that is then replaced.
    pub(crate) fn log_uncommitted(&mut self, block: &[u8]) {
        let (index, chain) = (self.base.index + 1, chain_next(&self.base.chain, block));
        self.append(FrameKind::Block, Base { index, chain, ..self.base }, block);
        self.base.term += 1;
    }

    /// Logs an empty block of a second shard.
    pub(super) fn log_other_shard(&mut self) {
        let (last, previous) = self.other_shard.map_or((0, CHAIN_START), |it| (it.index, it.chain));
        let (shard, term, index, chain) = (1, 1, last + 1, chain_next(&previous, &[]));
        let frame = Frame { kind: FrameKind::Block, shard, term, index, chain, payload: &[] };
        self.log.append(&frame).unwrap();
        self.flush();
        self.other_shard = Some(Checkpoint { shard, index, term, chain });
    }

    /// Installs these blocks as a snapshot, so the log never has them.
    pub(crate) fn install(&mut self, blocks: &[Vec<u8>]) {
        blocks.iter().for_each(|block| self.apply(block));
        self.checkpoint();
        self.append(FrameKind::Base, self.base, &[]);
        self.flush();
    }

    /// Moves final payments to the history, and writes a checkpoint.
    pub(crate) fn checkpoint(&mut self) {
        let base = self.base;
        let mut writer = self.log.checkpoints().create(base.checkpoint(0), &base.note()).unwrap();
        self.engine.begin_checkpoint(&mut |chunk| writer.chunk(chunk).unwrap());
        let slice =
            self.engine.checkpoint_slice(u64::MAX, &mut |chunk| writer.chunk(chunk).unwrap());
        assert!(matches!(slice, CheckpointProgress::Done { .. }));
        let final_rows = self.engine.take_checkpoint_rows();
        let row = |(sequence, state)| Row {
            sequence,
            digest: digest_of(state).unwrap(),
            state: state.to_vec(),
        };
        self.history.put(0, base.index, &mut rows(&final_rows).map(row)).unwrap();
        self.history.cover(0, base.index).unwrap();
        writer.commit().unwrap();
        self.engine.on_checkpoint_durable(Now::default());
    }

    /// Pads the log until its next segment begins. Returns that segment's number.
    pub(super) fn next_segment(&mut self) -> u64 {
        let segment = self.log.stats().segment;
        while self.log.stats().segment == segment {
            self.append(FrameKind::Note, Base { index: 0, chain: [0; 32], ..self.base }, &[]);
            self.flush();
        }
        segment + 1
    }

    /// Archives the segments so far, and loses one of the archives.
    pub(super) fn archive_without(&mut self, lost: u64) {
        self.next_segment();
        let state = HardState { term: self.base.term, vote: 1, commit: self.base.index };
        let at = Base { index: 0, chain: [0; 32], ..self.base };
        self.append(FrameKind::HardState, at, &state.encode());
        self.flush();
        self.checkpoint();
        let mut checkpoints = vec![self.base.checkpoint(0)];
        checkpoints.extend(self.other_shard);
        let mut release = self.log.plan_release(&checkpoints).unwrap().unwrap();
        release.archive(u64::MAX).unwrap();
        release.run().unwrap();
        self.lose_archive(lost);
    }

    pub(super) fn lose_archive(&self, lost: u64) {
        fs::remove_file(self.config.worker_log().dir.join(format!("{lost:016x}.wal.zst"))).unwrap();
    }

    /// Replaces a lost archive as `log repair` does. Returns how many blocks were copied.
    pub(super) fn repair(&self, lost: u64, from: &Self) -> usize {
        let open = |scene: &Self| WholeLog::open(scene.config.worker_log().dir).unwrap();
        open(self).fill(lost..=lost, &mut open(from)).unwrap()
    }

    fn apply(&mut self, block: &[u8]) {
        let (index, chain) = (self.base.index + 1, chain_next(&self.base.chain, block));
        self.engine.apply(index, 0, block, Now::default(), &mut Outputs::default()).unwrap();
        self.base = Base { index, chain, ..self.base };
        self.wall_us = self.wall_us.max(Records::new(block).unwrap().stamp());
    }

    fn append(&mut self, kind: FrameKind, at: Base, payload: &[u8]) {
        if self.log.remaining() < payload.len() + storage::FRAME_HEADER_BYTES {
            self.flush();
        }
        let Base { index, term, chain, .. } = at;
        self.log.append(&Frame { kind, shard: 0, term, index, chain, payload }).unwrap();
    }

    fn flush(&mut self) {
        while self.log.unsubmitted() || self.log.in_flight() {
            self.log.submit().unwrap();
            self.log.poll().unwrap();
            std::thread::sleep(Duration::from_micros(100));
        }
    }

    /// Simulates a queue that loses the undelivered blocks.
    pub(super) fn drop_blocks(&mut self) {
        self.undelivered.clear();
    }

    /// Starts a bookkeeper that crashes after the given number of writes.
    pub(super) fn open(&self, writes: u64) -> Result<Keeper, Error> {
        let view = View::of(&self.config, &Arc::new(Metrics::sized(1, 1, []))).unwrap().unwrap();
        let mut site = Site::open(&self.config, &view, self.history.clone())?;
        site.file_records = 2;
        // All tests of this process would share one budget.
        std::mem::forget(storage::pace::Job::Books.hurry());
        if self.is_clock_confirmed {
            site.retention.get_mut().confirm();
        }
        site.writes_left.set(writes);
        Keeper::open(site, 0)
    }

    /// Delivers, and lets the bookkeeper work until it is idle.
    pub(super) fn deliver(&mut self, keeper: &mut Keeper) -> Result<(), Error> {
        self.enqueue(keeper);
        keeper.check_disk_soon();
        while keeper.round()? {}
        Ok(())
    }

    pub(super) fn enqueue(&mut self, keeper: &Keeper) {
        let now = Now { mono_us: clock::mono_us() + 1, wall_us: self.wall_us };
        let (log, shards) =
            (self.log.stats(), vec![Position { applied: self.base, last: self.base.index }]);
        let (segment, first_segment) = (log.segment, log.first_segment);
        keeper.site.view.queue().lock().deliver(|delivery| {
            delivery.mark = Mark {
                now,
                current: Some(now),
                watermark_ms: now.wall_us / 1000 - self.watermark_lag_ms,
                segment,
                first_segment,
                shards,
            };
            delivery.blocks = vec![std::mem::take(&mut self.undelivered)];
        });
    }

    pub(super) fn run_until_idle(&mut self, keeper: &mut Keeper) -> Result<(), Error> {
        for _ in 0..100 {
            keeper.site.view.metrics().as_of_ms.set(0);
            self.deliver(keeper)?;
            if keeper.site.view.as_of().is_some() {
                return Ok(());
            }
        }
        panic!("the books do not become complete");
    }

    /// Starts a bookkeeper, lets it complete the books, and stops it.
    pub(super) fn book(&mut self, writes: u64) -> Result<(), Error> {
        self.drop_blocks();
        let mut keeper = self.open(writes)?;
        self.run_until_idle(&mut keeper)?;
        keeper.finish(Duration::from_secs(3600))
    }

    /// As [`Self::book`], without a crash.
    pub(crate) fn book_all(&mut self) {
        self.book(u64::MAX).unwrap();
    }

    pub(super) fn books(&self) -> Books {
        Books::open(&self.config.books.as_ref().unwrap().dir).unwrap()
    }

    /// Returns the records in the files, sorted by key.
    pub(super) fn records(&self) -> Vec<BookRecord> {
        sorted(self.books().view(LiveState::default()).all(&Filter::default()).unwrap())
    }
}

pub(super) fn sorted(mut records: Vec<BookRecord>) -> Vec<BookRecord> {
    records.sort_by_key(|record| (record.transaction_id.as_u64(), record.ordinal));
    records
}
