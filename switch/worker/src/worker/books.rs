//! Hands applied blocks (Raft entries) to the bookkeeper, the thread that writes the books. Each
//! *delivery* also states the time up to which the blocks are complete.
//!
//! The worker never waits for the bookkeeper, except when it stops.

use std::sync::Arc;

use storage::LogStats;
use storage::disk::Disk;

use super::Worker;
use super::shard::Shard;
use crate::engine::Now;
use crate::queues::books::{BYTES_MAX, Blocks, BookQueue, Delivery, LARGE_BYTES, Position};

/// The time between two deliveries, unless one is large, microseconds.
const DELIVERY_EVERY_US: u64 = 20_000;
/// How long a follower may take to learn its leader's commit index, which heartbeats omit.
const STEADY_US: u64 = 500_000;

/// The worker's end of the bookkeeper's queue.
pub(super) struct Feed {
    queue: Arc<BookQueue>,
    due_us: u64,
    horizon: Horizon,
}

/// Finds the latest time such that this site has applied all that was committed by then.
#[derive(Default)]
pub(super) struct Horizon {
    current: Option<Now>,
    /// The time since which every shard has had a leader, monotonic microseconds.
    led_since_us: Option<u64>,
    /// The next value of `current`, once the shards have applied the commit indexes in `targets`.
    next: Option<Now>,
    targets: Vec<u64>,
}

impl Horizon {
    pub(super) fn update(&mut self, shards: &[Shard], now: Now) -> Option<Now> {
        self.advance(shards);
        let is_led = shards.iter().all(|shard| shard.replica.known_commit().is_some());
        self.led_since_us = is_led.then(|| self.led_since_us.unwrap_or(now.mono_us));
        let is_steady = self.led_since_us.is_some_and(|since_us| {
            now.mono_us >= since_us + STEADY_US || shards.iter().all(|shard| shard.replica.leads())
        });
        if is_steady && self.next.is_none() {
            self.targets.clear();
            self.targets.extend(shards.iter().filter_map(|shard| shard.replica.known_commit()));
            self.next = Some(now);
            self.advance(shards);
        }
        self.current
    }

    fn advance(&mut self, shards: &[Shard]) {
        if shards.iter().zip(&self.targets).all(|(shard, target)| shard.engine.applied() >= *target)
        {
            self.current = self.next.take().or(self.current);
        }
    }
}

impl<D: Disk> Worker<D> {
    /// From now on, applied blocks also go into this queue.
    pub fn feed_books(&mut self, queue: Arc<BookQueue>) {
        self.shards.iter_mut().for_each(|shard| shard.for_books = Some(Blocks::default()));
        self.books = Some(Feed { queue, due_us: 0, horizon: Horizon::default() });
    }

    /// Delivers the blocks that have gathered, when it is time and the queue is free.
    pub(super) fn deliver_blocks(&mut self, now: Now) {
        let Some(feed) = &mut self.books else { return };
        let gathered = self.shards.iter().filter_map(|shard| shard.for_books.as_ref());
        let bytes: usize = gathered.map(Blocks::bytes).sum();
        if now.mono_us < feed.due_us && bytes < LARGE_BYTES {
            return;
        }
        feed.due_us = now.mono_us + DELIVERY_EVERY_US;
        let (current, shards) = (feed.horizon.update(&self.shards, now), &mut self.shards);
        let watermark_ms = self.watermark.ms();
        let dropped = match feed.queue.try_lock_for(bytes) {
            Some(mut queue) => queue.deliver(|it| {
                fill_delivery(it, shards, &self.log.stats(), now, current, watermark_ms)
            }),
            None if bytes > BYTES_MAX => {
                shards.iter_mut().for_each(|shard| shard.for_books = Some(Blocks::default()));
                1
            }
            None => 0,
        };
        self.shared.metrics.books.dropped.add(dropped);
    }

    /// Delivers the last blocks of a worker that stops.
    pub(super) fn deliver_last_blocks(&mut self, now: Now) {
        let Some(feed) = &mut self.books else { return };
        let current = feed.horizon.update(&self.shards, now);
        let watermark_ms = self.watermark.ms();
        feed.queue.lock().deliver(|it| {
            fill_delivery(it, &mut self.shards, &self.log.stats(), now, current, watermark_ms)
        });
    }
}

fn fill_delivery(
    into: &mut Delivery,
    shards: &mut [Shard],
    log: &LogStats,
    now: Now,
    current: Option<Now>,
    watermark_ms: u64,
) {
    let Delivery { mark, blocks } = into;
    (mark.now, mark.current, mark.watermark_ms) = (now, current, watermark_ms);
    (mark.segment, mark.first_segment) = (log.segment, log.first_segment);
    mark.shards.clear();
    mark.shards.extend(shards.iter().map_while(|Shard { replica, .. }| {
        Some(Position { applied: replica.base()?, last: replica.last() })
    }));
    blocks.resize_with(shards.len(), Blocks::default);
    let gathered = shards.iter_mut().filter_map(|shard| shard.for_books.as_mut());
    gathered.zip(blocks).for_each(|(gathered, blocks)| std::mem::swap(gathered, blocks));
}
