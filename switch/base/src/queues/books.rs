//! The queue of applied blocks from the worker to the bookkeeper, which writes the books.
//!
//! The bookkeeper has a low priority and may stall at any point. So the worker never waits for the
//! queue's lock, and a full queue drops its oldest blocks, which the log still has. Blocks are
//! copied into recycled buffers: sharing them would keep the worker from reusing its memory.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};

use crate::engine::Now;
use crate::replica::Base;

/// The memory limit of the queued blocks, in bytes.
pub const BYTES_MAX: usize = 64 << 20;
/// The queue length from which only large deliveries are accepted.
const SMALL_MAX: usize = 64;
/// The size in bytes from which a delivery counts as large.
pub const LARGE_BYTES: usize = 1 << 20;
/// Used deliveries that are kept for their buffers.
const SPARE_MAX: usize = 8;

/// A committed block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block<'a> {
    pub index: u64,
    pub term: u64,
    /// The hash chain's value before it, if the replica has linked the two. It saves a second hash.
    pub previous: Option<[u8; 32]>,
    /// The hash chain's value after it.
    pub chain: [u8; 32],
    pub bytes: &'a [u8],
}

/// Consecutive blocks of one shard, serialised into one buffer.
#[derive(Default)]
pub struct Blocks(Vec<u8>);

impl Blocks {
    pub fn push(&mut self, block: &Block<'_>) {
        for number in [block.index, block.term, block.bytes.len() as u64] {
            self.0.extend_from_slice(&number.to_le_bytes());
        }
        self.0.push(block.previous.is_some().into());
        self.0.extend_from_slice(&block.previous.unwrap_or_default());
        self.0.extend_from_slice(&block.chain);
        self.0.extend_from_slice(block.bytes);
    }

    pub fn iter(&self) -> impl Iterator<Item = Block<'_>> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let mut number = || Some(u64::from_le_bytes(*rest.split_off(..8)?.first_chunk()?));
            let (index, term, length) = (number()?, number()?, number()?);
            let is_linked = *rest.split_off_first()? == 1;
            let previous = is_linked.then_some(*rest.split_off(..32)?.first_chunk()?);
            let chain = *rest.split_off(..32)?.first_chunk()?;
            Some(Block { index, term, previous, chain, bytes: rest.split_off(..length as usize)? })
        })
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// A shard's log position at this site.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The last block that was applied.
    pub applied: Base,
    /// The last block of its log.
    pub last: u64,
}

/// The site's progress at the time of a delivery.
#[derive(Clone, Default)]
pub struct Mark {
    pub now: Now,
    /// All that the cluster had committed by this time is applied. `None`: the site has not known
    /// such a time since its start.
    pub current: Option<Now>,
    /// Every record with an earlier time is applied, and no more will come. 0 if unknown.
    pub watermark_ms: u64,
    /// The segment that the log writes. Blocks after a shard's last are not in earlier ones.
    pub segment: u64,
    /// The segment with which the log begins; earlier ones are archived or deleted.
    pub first_segment: u64,
    pub shards: Vec<Position>,
}

/// The blocks that the site has applied since the previous delivery.
#[derive(Default)]
pub struct Delivery {
    pub mark: Mark,
    /// By shard.
    pub blocks: Vec<Blocks>,
}

impl Delivery {
    fn memory(&self) -> usize {
        self.blocks.iter().map(|blocks| blocks.0.capacity()).sum()
    }
}

/// The queue of deliveries, shared by the worker and the bookkeeper.
#[derive(Default)]
pub struct BookQueue(Mutex<BookQueueState>);

/// The queue's state behind its lock.
#[derive(Default)]
pub struct BookQueueState {
    deliveries: VecDeque<Delivery>,
    memory: usize,
    spare: Vec<Delivery>,
}

impl BookQueue {
    /// Locks the queue, unless the bookkeeper holds it or a delivery of `bytes` is too small now.
    pub fn try_lock_for(&self, bytes: usize) -> Option<MutexGuard<'_, BookQueueState>> {
        let waiting = match self.0.try_lock() {
            Ok(waiting) => waiting,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        (bytes >= LARGE_BYTES || waiting.deliveries.len() < SMALL_MAX).then_some(waiting)
    }

    /// Waits for the lock. A worker that serves requests must not call this.
    pub fn lock(&self) -> MutexGuard<'_, BookQueueState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes all deliveries, oldest first.
    pub fn take(&self, into: &mut VecDeque<Delivery>) {
        let mut waiting = self.lock();
        into.append(&mut waiting.deliveries);
        waiting.memory = 0;
    }

    /// Returns a delivery's buffers for reuse.
    pub fn recycle(&self, delivery: Delivery) {
        let mut waiting = self.lock();
        if waiting.spare.len() < SPARE_MAX {
            waiting.spare.push(delivery);
        }
    }
}

impl BookQueueState {
    /// Queues a delivery that `fill` fills. Returns how many old ones were dropped for it.
    pub fn deliver(&mut self, fill: impl FnOnce(&mut Delivery)) -> u64 {
        let mut delivery = self.spare.pop().unwrap_or_default();
        delivery.blocks.iter_mut().for_each(Blocks::clear);
        fill(&mut delivery);
        self.memory += delivery.memory();
        let mut dropped = 0;
        while self.memory > BYTES_MAX
            && let Some(oldest) = self.deliveries.pop_front()
        {
            self.memory -= oldest.memory();
            dropped += 1;
            if self.spare.len() < SPARE_MAX {
                self.spare.push(oldest);
            }
        }
        self.deliveries.push_back(delivery);
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliver(queue: &BookQueue, index: u64, bytes: &[u8]) -> Option<u64> {
        Some(queue.try_lock_for(bytes.len())?.deliver(|delivery| {
            delivery.blocks.resize_with(1, Blocks::default);
            delivery.blocks[0].push(&Block {
                index,
                term: 3,
                previous: None,
                chain: [7; 32],
                bytes,
            });
        }))
    }

    fn indexes(queue: &BookQueue) -> Vec<u64> {
        let mut all = VecDeque::new();
        queue.take(&mut all);
        all.iter().flat_map(|delivery| delivery.blocks[0].iter()).map(|it| it.index).collect()
    }

    #[test]
    fn blocks_come_out_as_they_went_in() {
        let all = [(1, &b"first"[..]), (2, b""), (3, b"third")];
        let all = all.map(|(index, bytes)| Block {
            index,
            term: 9,
            previous: (index > 1).then_some([7; 32]),
            chain: [index as u8; 32],
            bytes,
        });
        let mut blocks = Blocks::default();
        all.iter().for_each(|block| blocks.push(block));
        assert_eq!(blocks.iter().collect::<Vec<_>>(), all);
    }

    #[test]
    fn a_full_queue_drops_its_oldest() {
        let (queue, large) = (BookQueue::default(), vec![0; 4 << 20]);
        let dropped: u64 = (1..=40).map(|index| deliver(&queue, index, &large).unwrap()).sum();
        assert!(dropped >= 24, "{dropped}");
        assert_eq!(indexes(&queue), Vec::from_iter(dropped + 1..=40));
    }

    #[test]
    fn the_worker_never_waits_for_the_bookkeeper() {
        let queue = BookQueue::default();
        let held = queue.lock();
        assert_eq!(deliver(&queue, 1, b"block"), None);
        drop(held);
        let taken = (1..=100).map_while(|index| deliver(&queue, index, b"block")).count();
        assert_eq!(taken, SMALL_MAX, "small blocks gather at the worker");
        assert_eq!(deliver(&queue, 65, &vec![0; LARGE_BYTES]), Some(0));
    }
}
