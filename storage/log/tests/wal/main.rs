//! The log: crashes, damage, reading back, releasing, checkpoints, on simulated and real disks.
//!
//! Three guarantees are checked. After a mere crash, the log opens and has every acknowledged
//! frame. Damage to data proven durable is reported with its position. No loss is silent.

mod checkpoint;
mod crashes;
mod damage;
mod files;
mod machine;
mod node;
mod reader;
mod release;

use storage::disk::SimDisk;
use storage::{CHAIN_START, Frame, FrameKind, Log, Settings};

const SHARDS: usize = 3;

fn settings(segment_bytes: u64, batch_max_bytes: usize) -> Settings {
    Settings { cluster: 9, worker: 4, segment_bytes, batch_max_bytes, idle_seal_us: 1_000 }
}

/// A frame that was written.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Record {
    kind: FrameKind,
    shard: u16,
    term: u64,
    index: u64,
    chain: [u8; 32],
    payload: Vec<u8>,
}

impl Record {
    fn block(shard: usize, index: u64, chain: [u8; 32], payload: Vec<u8>) -> Self {
        Self { kind: FrameKind::Block, shard: shard as u16, term: 1, index, chain, payload }
    }

    /// Creates a record that is not a block.
    fn other(kind: FrameKind, shard: usize, payload: Vec<u8>) -> Self {
        Self { kind, shard: shard as u16, term: 2, index: 0, chain: [0; 32], payload }
    }

    fn from_frame(frame: Frame<'_>) -> Self {
        let Frame { kind, shard, term, index, chain, payload } = frame;
        Self { kind, shard, term, index, chain, payload: payload.to_vec() }
    }

    fn frame(&self) -> Frame<'_> {
        let Self { kind, shard, term, index, chain, payload } = self;
        Frame { kind: *kind, shard: *shard, term: *term, index: *index, chain: *chain, payload }
    }
}

/// Chain values by index, per shard; index 0 precedes the first block.
type Chains = Vec<Vec<[u8; 32]>>;

fn chains(records: &[Record]) -> Chains {
    let mut chains = vec![vec![CHAIN_START]; SHARDS];
    for record in records.iter().filter(|record| record.kind == FrameKind::Block) {
        let chain = &mut chains[usize::from(record.shard)];
        chain.truncate(record.index as usize);
        chain.push(record.chain);
    }
    chains
}

/// Waits for the write in flight.
fn finish(log: &mut Log<SimDisk>) {
    while log.in_flight() {
        log.poll().unwrap();
    }
}
