//! Routes the items in the worker's inbox (requests, providers' responses and commands) to the
//! shards' engines, or rejects them. An engine adds records to its *open block*, the Raft entry
//! that it will propose next. A *turn* is one iteration of the worker's loop.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::code::Code;
use storage::disk::Disk;

use super::Worker;
use super::shard::Shard;
use crate::engine::input::{PayInput, Waiter};
use crate::engine::mutation::Mutation;
use crate::engine::output::Reply;
use crate::engine::prefetch::prefetch;
use crate::engine::{AdminError, Input, Now, RejectKind};
use crate::queues::exchange::{Batch, Item};

/// Batches taken from the inbox between two polls of the log.
const BATCHES_PER_TURN: usize = 64;
/// Retry delay advised when the disk is full, milliseconds. Free space is checked four times a
/// second, and an operator needs at least this long to free some.
const STORAGE_RETRY_MS: u32 = 1_000;
/// Items prefetched at once: few enough that their data is still in the cache when it is needed.
const PREFETCH_ITEMS: usize = 16;
/// A gap of this length between turns counts as a stall of the process. It is twice the worker's
/// longest sleep.
const STALL_US: u64 = 100_000;

impl<D: Disk> Worker<D> {
    /// Feeds waiting batches to the engines; returns how many it took.
    pub(super) fn drain_inbox(&mut self, now: Now) -> usize {
        let exchange = Arc::clone(&self.shared.exchange);
        let mut taken = 0;
        // Input waits while the open blocks are large. A shard that cannot propose is not counted,
        // or it would hold up the others.
        let free = self.shards.iter().filter(|shard| !shard.cannot_propose());
        let open: usize = free.map(|shard| shard.out.block.len()).sum();
        let has_capacity = open < self.settings.blocks_bytes_max / 2;
        while has_capacity && taken < BATCHES_PER_TURN {
            let Some(batch) = exchange.pop() else { break };
            self.feed(&batch, now);
            exchange.recycle(batch);
            taken += 1;
        }
        taken
    }

    /// Notifies the engines if this site has stalled until `seen_us`.
    pub(super) fn detect_stall(&mut self, seen_us: u64, now: Now) {
        let awake_us = self.awake_at_us.unwrap_or(seen_us);
        self.awake_at_us = Some(awake_us.max(seen_us));
        if seen_us > awake_us + STALL_US {
            let stall = awake_us.min(now.mono_us)..seen_us;
            self.shards.iter_mut().for_each(|shard| shard.engine.note_stall(stall.clone()));
        }
    }

    fn feed(&mut self, batch: &Batch, now: Now) {
        // A stall within this turn does not show in `now`.
        self.detect_stall(batch.opened_us, now);
        let delay_us = now.mono_us.saturating_sub(batch.opened_us);
        self.shared.metrics.queue_delay.record_n(delay_us, batch.items.len() as u64);
        let (block_max, retry_ms) = (self.settings.blocks_bytes_max / 2, self.retry_after_ms());
        let full = self.shared.storage_full.load(Ordering::Relaxed);
        for (at, (shard, item)) in batch.items.iter().enumerate() {
            if at % PREFETCH_ITEMS == 0 {
                self.prefetch_items(&batch.items[at..]);
            }
            let full = full && !self.may_be_retry(*shard, item);
            if let Some(waiter) = needs_disk_space(item).filter(|_| full) {
                self.out.replies.push(storage_full(waiter));
                continue;
            }
            match item {
                Item::Input(input) if input.is_for_all() => {
                    for shard in &mut self.shards {
                        handle(shard, item, &batch.arena, now);
                    }
                }
                Item::LinkReport(channel, report) => self.capacity.report(*channel, report, now),
                Item::Rates(rates) => self.channel_rates.replace(rates, &mut self.capacity),
                Item::RaiseLevel(ticket, operator) => self.request_level(*ticket, *operator),
                _ => match (self.shards.get_mut(usize::from(*shard)), item.waiter()) {
                    (Some(shard), Some(waiter)) if shard.is_blocked(block_max) => {
                        shard.out.replies.push(Reply::rejection(
                            waiter,
                            Code::Overloaded,
                            retry_ms,
                        ));
                    }
                    (Some(shard), _) => shard.with_capacity(&mut self.capacity, |shard| {
                        route(shard, item, &batch.arena, self.alone, now);
                    }),
                    (None, _) => {
                        debug_assert!(false, "the gateway server knows the number of shards")
                    }
                },
            }
        }
    }

    /// Whether an item may be a retried pay request, whose response needs no disk space.
    fn may_be_retry(&self, shard: u16, item: &Item) -> bool {
        let Item::Pay(pay, _) = item else { return false };
        self.shards.get(usize::from(shard)).is_some_and(|shard| {
            shard.engine.has_payment(pay) || shard.parking.may_be_stored(&pay.digest)
        })
    }

    /// Prefetches the data of the next items, so that their cache misses overlap.
    fn prefetch_items(&self, items: &[(u16, Item)]) {
        // Another core wrote the items, so they are not in this core's cache.
        items.iter().skip(PREFETCH_ITEMS).take(PREFETCH_ITEMS).for_each(prefetch);
        let items = items.iter().take(PREFETCH_ITEMS);
        let items = items.filter_map(|(at, item)| Some((self.shards.get(usize::from(*at))?, item)));
        // Two short loops: the processor overlaps the misses of a few hundred instructions only.
        for (shard, item) in items.clone() {
            match item {
                Item::Pay(pay, _) => shard.engine.prefetch_key(&pay.digest),
                Item::Input(Input::Evidence { operation, .. }) => {
                    shard.engine.prefetch_order(operation.sequence)
                }
                _ => {}
            }
        }
        for (shard, item) in items {
            if let Item::Pay(pay, _) = item {
                shard.parking.history.prefetch(&pay.digest);
                shard.engine.prefetch_merchant(&pay.origin.mch_id);
            }
        }
    }

    fn retry_after_ms(&self) -> u32 {
        (self.settings.queue_delay_max_us / 1000).clamp(1, 1_000) as u32
    }
}

pub(super) fn storage_full(waiter: Waiter) -> Reply {
    Reply::rejection(waiter, Code::StorageFull, STORAGE_RETRY_MS)
}

/// Returns the waiter of a request that must be rejected when the disk is full. Providers'
/// responses, events and operators' commands are never rejected.
fn needs_disk_space(item: &Item) -> Option<Waiter> {
    match item {
        Item::Pay(pay, _) => Some(pay.origin.waiter),
        Item::Input(Input::Capture(capture)) => Some(capture.origin.waiter),
        Item::Input(Input::Refund(refund)) => Some(refund.origin.waiter),
        Item::Input(Input::Share(share)) => Some(share.origin.waiter),
        _ => None,
    }
}

/// Passes an item to its engine. Requests go only to a leader, and queries wait until its
/// leadership is confirmed.
fn route(shard: &mut Shard, item: &Item, arena: &[u8], alone: bool, now: Now) {
    match item.waiter() {
        Some(waiter) if !shard.replica.leads() => return shard.reject(waiter),
        _ if alone || shard.engine.mutated(Mutation::ReadWithoutBarrier) => {}
        _ => match item {
            Item::Input(Input::Query(query)) => {
                return shard.queue_read(Item::Input(Input::Query(*query)));
            }
            Item::Input(Input::QueryRefund(query)) => {
                return shard.queue_read(Item::Input(Input::QueryRefund(*query)));
            }
            _ => {}
        },
    }
    shard.dispatch(item, arena, now);
}

fn transfer(shard: &mut Shard, ticket: u64, site: u16) {
    let response = if !shard.replica.leads() {
        Err(AdminError::NotLeader)
    } else if shard.replica.transfer(u64::from(site)) {
        Ok(format!("transferring leadership of shard {} to site {site}", shard.replica.shard()))
    } else {
        Err(RejectKind::Handover
            .because(format!("site {site} cannot become the shard's leader now"))
            .into())
    };
    shard.out.admin.push((ticket, response));
}

/// Passes an item to its engine. The item's payment is in memory or does not exist.
pub(super) fn handle(shard: &mut Shard, item: &Item, arena: &[u8], now: Now) {
    if shard.intercept(item) {
        return;
    }
    let input = match item {
        Item::Pay(pay, content) => {
            let content = arena.get(content.start as usize..content.end as usize).unwrap_or(&[]);
            Input::Pay(PayInput { content, ..*pay })
        }
        Item::Input(input) => input.clone(),
        Item::Transfer(ticket, site) => return transfer(shard, *ticket, *site),
        // The worker handles these itself.
        Item::RaiseLevel(..) | Item::LinkReport(..) | Item::Rates(_) => return,
        Item::Held(reply) => return shard.out.replies.push(reply.clone()),
        Item::WithReplica(access) => {
            if let Some(access) = access.take() {
                access(&mut shard.replica);
            }
            return;
        }
        Item::Inspect(inspect) | Item::InspectPayment(_, inspect) => {
            if let Some(inspect) = inspect.take() {
                inspect(&shard.engine);
            }
            return;
        }
    };
    let before = shard.out.replies.len();
    // Only a committed block can fail to apply.
    let handled = shard.engine.handle(input, now, &mut shard.out);
    debug_assert!(handled.is_ok());
    if shard.out.replies.len() > before {
        hold_response(shard, item);
    }
}

/// Holds an immediate response until a read barrier confirms leadership, as for a query. No commit
/// has proved that this site still leads, and a deposed leader could deny a payment that its
/// successor has made, or return an outdated state.
fn hold_response(shard: &mut Shard, item: &Item) {
    let is_confirmed = matches!(item, Item::Input(Input::Query(_) | Input::QueryRefund(_)));
    let waiter = item.waiter().filter(|_| !is_confirmed);
    let is_final = |reply: &mut Reply| Some(reply.waiter) == waiter && !reply.code().retryable();
    if let Some(reply) = shard.out.replies.pop_if(is_final) {
        shard.queue_read(Item::Held(reply));
    }
}
