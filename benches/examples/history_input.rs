//! Fills a site with years of paid payments in minutes, to measure their cost.
//!
//! `cargo run --release -p benches --example history_input -- site-1.toml 400000000`
//!
//! The site must be the only one of a `payswitch init` deployment. It must be stopped and have a
//! checkpoint of every shard. The switch's own engine applies the payments and its own history
//! stores them. To the site, the result looks like a snapshot from another site. No log or channel
//! has these payments, so the deployment cannot be audited afterwards. Their keys are merged into
//! generations of `history.generation_keys`, and folded beyond `history.filter_mib`.

use std::error::Error;
use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use history::{DiskHistory, History, HistoryLoader, Row};
use protocol::channel::order_digest;
use protocol::code::{Method, OrderState, Reason, Scene};
use protocol::id::{MchId, OutTradeNo, ShortText};
use protocol::money::{Amount, Currency};
use storage::{CHECKPOINT_NOTE_BYTES, Checkpoint, CheckpointNote, FrameKind, WholeLog};
use switch::clock;
use switch::config::{Config, HISTORY};
use switch::engine::order::{AttemptState, Class};
use switch::engine::record::{Begin, Outcome, Record, append};
use switch::engine::{CheckpointProgress, Engine, Now, Outputs, Restore, digest_of, rows};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The number of payments per log block.
const BLOCK: u64 = 256;
/// The number of payments that a checkpoint visits in one step.
const SLICE: u64 = 4096;
/// How many of the merchants from `init` are used, counted from the first.
const MERCHANTS: u32 = 200;
/// Offset of the flag in a checkpoint's note that says the log does not lead up to it.
const RECEIVED_OFFSET: usize = CHECKPOINT_NOTE_BYTES - 3;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [path, payments] = &args[..] else { return Err("usage: SITE.toml PAYMENTS".into()) };
    let config = &Config::load(Path::new(path))?;
    if config.sites.len() > 1 {
        return Err("the site must be alone".into());
    }
    let per_shard = payments.parse::<u64>()? / u64::from(config.shards);
    // This fails while the site is running.
    let opening = HistoryLoader::start(&config.data_dir.join(HISTORY))
        .with_filter_mib(config.history.filter_mib);
    let history = &opening.finish(config.cluster, config.history.generation_keys)?;
    let mut shards = Shard::restore_all(config)?;
    history.allow_generations();
    history.allow_folding();
    let half = shards.len().div_ceil(2);
    std::thread::scope(|scope| {
        let fill = |shards: &mut [Shard]| -> Result<()> {
            shards.iter_mut().try_for_each(|shard| shard.fill(per_shard, config, history))
        };
        let threads: Vec<_> =
            shards.chunks_mut(half).map(|shards| scope.spawn(move || fill(shards))).collect();
        // Sealing each epoch promptly avoids having to merge its tables first.
        while !threads.iter().all(|thread| thread.is_finished()) {
            if !history.merge_step()? {
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        while history.merge_step()? {}
        threads.into_iter().try_for_each(|thread| thread.join().expect("no panic"))
    })
}

struct Shard {
    engine: Engine,
    checkpoint: Checkpoint,
    note: CheckpointNote,
}

impl Shard {
    /// Restores as at startup: loads the newest checkpoints, then replays the log.
    fn restore_all(config: &Config) -> Result<Vec<Self>> {
        let shards = (0..config.shards).map(|shard| Self::restore(config, shard));
        let mut shards = shards.collect::<Result<Vec<_>>>()?;
        let mut log = WholeLog::open(config.worker_log().dir)?;
        let (first, mut applied) = (log.first_segment()?, Ok(()));
        log.read(first..=u64::MAX, &mut |found| {
            let frame = found.frame;
            if let Some(shard) = shards.get_mut(usize::from(frame.shard))
                && frame.kind == FrameKind::Block
                && frame.index > shard.engine.applied()
            {
                shard.checkpoint.term = frame.term;
                applied = shard.apply(frame.payload);
            }
            if applied.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        applied.map(|()| shards)
    }

    fn restore(config: &Config, shard: u16) -> Result<Self> {
        let mut checkpoints = storage::checkpoints(&config.worker_log().dir)?;
        let newest = checkpoints.list(shard)?.first().copied();
        let newest = newest.ok_or("a shard has no checkpoint yet: send more load first")?;
        let mut reader = checkpoints.open(shard, newest)?;
        let (mut restore, mut chunk) = (Restore::new(config.engine(shard)), Vec::new());
        while reader.chunk(&mut chunk)? {
            restore.chunk(&chunk)?;
        }
        let note = reader.note().ok_or("the checkpoint is of an earlier version")?;
        Ok(Self { engine: restore.finish()?, checkpoint: reader.checkpoint(), note })
    }

    fn apply(&mut self, block: &[u8]) -> Result<()> {
        let (index, out) = (self.engine.applied() + 1, &mut Outputs::default());
        Ok(self.engine.apply(index, self.checkpoint.term, block, Now::default(), out)?)
    }

    fn fill(&mut self, payments: u64, config: &Config, history: &DiskHistory) -> Result<()> {
        let shard = self.checkpoint.shard;
        let all = (1..=MERCHANTS).flat_map(|n| MchId::parse(format!("M{n:06}").as_bytes()));
        let merchants: Vec<_> = all.filter(|id| id.shard(config.shards) == shard).collect();
        let mut block = Vec::new();
        for _ in 0..payments.div_ceil(BLOCK) {
            let (next, now_us) = (self.payment_count() + 1, clock::host().wall_us);
            for (sequence, mch_id) in (next..next + BLOCK).zip(merchants.iter().cycle()) {
                pay(&mut block, now_us, sequence, *mch_id);
            }
            self.apply(&block)?;
            block.clear();
            if self.engine.has_many_unstored() {
                self.store(history)?;
            }
        }
        self.store(history)?;
        self.write_checkpoint(config, history)?;
        println!("shard {shard} has {} payments", self.payment_count());
        Ok(())
    }

    fn payment_count(&self) -> u64 {
        self.engine.evicted_count() + self.engine.resident_count()
    }

    /// Moves the final payments from memory to the history.
    fn store(&mut self, history: &DiskHistory) -> Result<()> {
        let index = self.engine.begin_checkpoint(&mut |_| {});
        while self.engine.checkpoint_slice(SLICE, &mut |_| {}) != CheckpointProgress::None {}
        let packed = self.engine.take_checkpoint_rows();
        let row = |(sequence, state): (u64, &[u8])| Row {
            sequence,
            digest: digest_of(state).expect("a payment"),
            state: state.to_vec(),
        };
        // The rows are collected first, so that the store knows their count.
        let all: Vec<_> = rows(&packed).collect();
        history.put(self.checkpoint.shard, index, &mut all.into_iter().map(row))?;
        self.engine.on_checkpoint_durable(Now::default());
        self.engine.evict(0, u32::MAX, Now { mono_us: u64::MAX, ..Now::default() });
        Ok(())
    }

    fn write_checkpoint(&mut self, config: &Config, history: &DiskHistory) -> Result<()> {
        (self.checkpoint.index, self.note[RECEIVED_OFFSET]) = (self.engine.applied(), 1);
        history.cover(self.checkpoint.shard, self.checkpoint.index)?;
        let checkpoints = storage::checkpoints(&config.worker_log().dir)?;
        let (mut writer, mut chunks) =
            (checkpoints.create(self.checkpoint, &self.note)?, Vec::new());
        self.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
        chunks.iter().try_for_each(|chunk| writer.chunk(chunk))?;
        Ok(writer.commit().map(drop)?)
    }
}

/// Appends the two records of a payment that is as large, and as random, as the load generator's.
fn pay(block: &mut Vec<u8>, now_us: u64, sequence: u64, mch_id: MchId) {
    let out_trade_no =
        OutTradeNo::parse(&with_suffix(*b"old-0000000000000000", sequence)).expect("valid");
    let digest = order_digest(&mch_id, &out_trade_no);
    let random =
        u128::from_le_bytes(digest).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    let amount = 1 + (random % 100_000) as i64;
    let begin = Begin {
        sequence,
        mch_id,
        out_trade_no,
        digest,
        fingerprint: random.to_be_bytes(),
        amount: Amount::new(amount).expect("positive"),
        currency: Currency::new(*b"CNY").expect("letters"),
        method: Method::Wallet,
        scene: Scene::App,
        channel: 1,
        gateway: 1,
        time_expire_ms: now_us / 1_000 + 600_000,
        payer_hash: 0,
        device_hash: 0,
        notify: false,
        flags: Default::default(),
        second_signature: false,
        after_cancel: false,
        ordinal: 1,
        hashed_refunds: false,
        provider: None,
        content: &[],
    };
    append(block, now_us, &Record::Begin(begin));
    let outcome = Outcome {
        sequence,
        attempt: 1,
        is_reversal: false,
        class: Class::Success,
        attempt_state: AttemptState::Succeeded,
        order_state: OrderState::Paid,
        reason: Reason::None,
        amount,
        channel_ref: ShortText::new(&with_suffix(*b"P000000000000", (random >> 80) as u64))
            .expect("short"),
        offer: None,
        discount: None,
    };
    append(block, now_us, &Record::Outcome(outcome));
}

/// Overwrites the last 12 bytes with a number in hexadecimal, more cheaply than `format!`.
fn with_suffix<const N: usize>(mut text: [u8; N], number: u64) -> [u8; N] {
    for (index, digit) in text.iter_mut().rev().take(12).enumerate() {
        *digit = b"0123456789abcdef"[(number >> (4 * index)) as usize % 16];
    }
    text
}
