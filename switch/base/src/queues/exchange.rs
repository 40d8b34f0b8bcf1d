//! The bounded queues between the network thread and a worker. They carry whole batches, which are
//! reused. The worker is woken only if it sleeps.

mod sleeper;

use std::ops::Range;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use crossbeam::queue::ArrayQueue;
use storage::Notify;

pub use self::sleeper::Sleeper;
use crate::engine::input::{Input, Origin, PayInput, Waiter};
use crate::engine::merchant::Merchant;
use crate::engine::output::{EventParts, Reply, Send};
use crate::engine::{AdminResult, Engine, HistoryKey};
use crate::replica::Replica;
use protocol::id::ShortText;
use protocol::message::Event;

/// Something for the worker to do.
pub enum Item {
    /// A pay request, with the range of its content in the batch's arena.
    Pay(PayInput<'static>, Range<u32>),
    /// Any other input of the engine.
    Input(Input<'static>),
    /// What a channel's link has learnt about the provider's capacity.
    LinkReport(u16, crate::engine::capacity::LinkReport),
    /// The reloaded `charges_per_second` of the channels that have one.
    Rates(Vec<(u16, u32)>),
    /// A leadership transfer: the ticket that identifies its response, and the target site.
    Transfer(u64, u16),
    /// A response that waits in the worker for proof that its shard still leads.
    Held(Reply),
    /// A request to raise the format level: the response's ticket, and the operator.
    RaiseLevel(u64, ShortText),
    /// A closure that runs on the replica and sends its own response; taken once.
    WithReplica(std::cell::Cell<Option<ReplicaFn>>),
    /// A closure that reads the engine for the admin API; taken once.
    Inspect(std::cell::Cell<Option<InspectFn>>),
    /// Like `Inspect`, once this payment is in memory. Dropped if the payment cannot be read.
    InspectPayment(HistoryKey, std::cell::Cell<Option<InspectFn>>),
}

impl Item {
    /// The origin of a gateway's request.
    pub fn origin(&self) -> Option<&Origin> {
        match self {
            Item::Pay(pay, _) => Some(&pay.origin),
            Item::Input(input) => input.origin(),
            _ => None,
        }
    }

    pub fn waiter(&self) -> Option<Waiter> {
        match self {
            Item::Held(reply) => Some(reply.waiter),
            _ => self.origin().map(|origin| origin.waiter),
        }
    }
}

pub type InspectFn = Box<dyn FnOnce(&Engine) + std::marker::Send>;

pub type ReplicaFn = Box<dyn FnOnce(&mut Replica) + std::marker::Send>;

/// Items of one turn of the network thread.
#[derive(Default)]
pub struct Batch {
    /// When the first item was added.
    pub opened_us: u64,
    pub items: Vec<(u16, Item)>,
    /// The contents of the pay requests.
    pub arena: Vec<u8>,
}

impl Batch {
    /// The number of items, without providers' responses: the load limit already accounts for a
    /// payment's outcome when it counts the payment.
    fn load(&self) -> u64 {
        self.items
            .iter()
            .filter(|(_, item)| !matches!(item, Item::Input(Input::Evidence { .. })))
            .count() as u64
    }

    /// Empties the batch and keeps its memory.
    pub fn clear(&mut self) {
        self.items.clear();
        self.arena.clear();
    }
}

/// Results of one turn of the worker.
#[derive(Default)]
pub struct OutBatch {
    /// When the batch was passed to the network thread.
    pub ready_us: u64,
    pub replies: Vec<Reply>,
    pub sends: Vec<Send>,
    pub events: Vec<(Waiter, Event, EventParts)>,
    pub merchants: Vec<Merchant>,
    pub admin: Vec<(u64, AdminResult)>,
    /// Shards that this site has come to lead, and the terms. This batch or an earlier one holds
    /// all their merchants that were committed before.
    pub newly_led: Vec<(u16, u64)>,
}

impl OutBatch {
    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
            && self.sends.is_empty()
            && self.events.is_empty()
            && self.merchants.is_empty()
            && self.admin.is_empty()
            && self.newly_led.is_empty()
    }

    /// Empties the batch and keeps its memory.
    pub fn clear(&mut self) {
        self.replies.clear();
        self.sends.clear();
        self.events.clear();
        self.merchants.clear();
        self.admin.clear();
        self.newly_led.clear();
    }
}

/// Replica messages from another site.
pub struct Packet {
    /// The sender's site ID, according to its certificate.
    pub from: u8,
    pub bytes: Bytes,
}

/// Packets of other sites that may wait for the worker. More are dropped, which consensus survives.
const PACKETS_MAX: usize = 4096;
const PACKETS_BYTES_MAX: usize = 64 << 20;

/// Events that wake the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum WakeOn {
    /// The worker looks at the queues when it wakes by itself.
    Nothing,
    /// Packets from other sites, which wait for the worker's response.
    Packets,
    All,
}

pub struct Exchange {
    inbox: ArrayQueue<Box<Batch>>,
    inbox_pool: ArrayQueue<Box<Batch>>,
    packets: ArrayQueue<Packet>,
    packets_bytes: AtomicUsize,
    outbox: ArrayQueue<Box<OutBatch>>,
    outbox_pool: ArrayQueue<Box<OutBatch>>,
    /// A [`WakeOn`]; other than `Nothing` only while the worker sleeps.
    wake_on: AtomicU8,
    notify: Notify,
    /// Set once the worker has a [`Sleeper`]. On its own thread, this wake-up is no system call.
    packet_wake: OnceLock<tokio::sync::Notify>,
    net_wake: Arc<tokio::sync::Notify>,
    /// [`Batch::load`] of the batches that wait for the worker.
    items: AtomicU64,
    /// Payments whose first record is not durable yet.
    pub begun: AtomicU64,
    /// The limit on the sum of `begun` and the queued items.
    pub load_max: AtomicU64,
}

impl Exchange {
    /// The worker sleeps on `notify`, the network thread waits for `net_wake`.
    pub fn new(batches: usize, notify: Notify, net_wake: Arc<tokio::sync::Notify>) -> Self {
        Self {
            inbox: ArrayQueue::new(batches),
            inbox_pool: ArrayQueue::new(batches),
            packets: ArrayQueue::new(PACKETS_MAX),
            packets_bytes: AtomicUsize::new(0),
            outbox: ArrayQueue::new(batches),
            outbox_pool: ArrayQueue::new(batches),
            wake_on: AtomicU8::new(WakeOn::Nothing as u8),
            notify,
            packet_wake: OnceLock::new(),
            net_wake,
            items: AtomicU64::new(0),
            begun: AtomicU64::new(0),
            load_max: AtomicU64::new(u64::MAX),
        }
    }

    pub fn batch(&self) -> Box<Batch> {
        self.inbox_pool.pop().unwrap_or_default()
    }

    /// Hands a batch to the worker, or returns it when the queue is full.
    pub fn push(&self, batch: Box<Batch>) -> Result<(), Box<Batch>> {
        // Counted first, so that the worker never subtracts items before they were added.
        let items = batch.load();
        self.items.fetch_add(items, Ordering::Relaxed);
        if let Err(batch) = self.inbox.push(batch) {
            self.items.fetch_sub(items, Ordering::Relaxed);
            return Err(batch);
        }
        self.wake_for(WakeOn::All);
        Ok(())
    }

    /// Hands a packet to the worker, or returns it when the worker is behind.
    pub fn push_packet(&self, packet: Packet) -> Result<(), Packet> {
        let bytes = packet.bytes.len();
        if self.packets_bytes.load(Ordering::Relaxed) + bytes > PACKETS_BYTES_MAX {
            return Err(packet);
        }
        // Counted first, as in [`Self::push`].
        self.packets_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Err(packet) = self.packets.push(packet) {
            self.packets_bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(packet);
        }
        match self.packet_wake.get() {
            Some(wake) => wake.notify_one(),
            None => self.wake_for(WakeOn::Packets),
        }
        Ok(())
    }

    pub fn pop_packet(&self) -> Option<Packet> {
        let packet = self.packets.pop()?;
        self.packets_bytes.fetch_sub(packet.bytes.len(), Ordering::Relaxed);
        Some(packet)
    }

    /// Wakes the worker if it sleeps with a [`WakeOn`] level of at least `level`.
    fn wake_for(&self, level: WakeOn) {
        // Pairs with the fence in `park`: the worker sees the new item, or this thread sees that it
        // sleeps.
        fence(Ordering::SeqCst);
        if self.wake_on.load(Ordering::Relaxed) >= level as u8 {
            self.wake_on.store(WakeOn::Nothing as u8, Ordering::Relaxed);
            self.notify.wake();
        }
    }

    pub fn waiting(&self) -> usize {
        self.inbox.len()
    }

    pub fn pop(&self) -> Option<Box<Batch>> {
        let batch = self.inbox.pop()?;
        self.items.fetch_sub(batch.load(), Ordering::Relaxed);
        Some(batch)
    }

    /// Requests that wait for the worker, and payments that wait for their first durable record.
    pub fn load(&self) -> u64 {
        self.items.load(Ordering::Relaxed) + self.begun.load(Ordering::Relaxed)
    }

    /// Reuses an emptied batch.
    pub fn recycle(&self, mut batch: Box<Batch>) {
        batch.clear();
        // A full pool frees the memory.
        drop(self.inbox_pool.push(batch));
    }

    /// Sleeps until input for `wake_on` arrives, the log reports, or the time-out expires.
    pub fn park(&self, timeout_us: u64, wake_on: WakeOn) {
        if self.prepare_sleep(wake_on) {
            self.notify.wait(timeout_us);
            self.wake_on.store(WakeOn::Nothing as u8, Ordering::Relaxed);
        }
    }

    /// Announces the worker's sleep. Returns `false` if input is already waiting.
    fn prepare_sleep(&self, wake_on: WakeOn) -> bool {
        if wake_on == WakeOn::Nothing {
            return true;
        }
        self.wake_on.store(wake_on as u8, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let batches = wake_on == WakeOn::All && !self.inbox.is_empty();
        if batches || !self.packets.is_empty() {
            self.wake_on.store(WakeOn::Nothing as u8, Ordering::Relaxed);
            return false;
        }
        true
    }

    pub fn out_batch(&self) -> Box<OutBatch> {
        self.outbox_pool.pop().unwrap_or_default()
    }

    /// Hands results to the network thread, or returns them if its queue is full.
    pub fn push_out(&self, out: Box<OutBatch>) -> Result<(), Box<OutBatch>> {
        self.outbox.push(out)?;
        self.net_wake.notify_one();
        Ok(())
    }

    pub fn pop_out(&self) -> Option<Box<OutBatch>> {
        self.outbox.pop()
    }

    pub fn recycle_out(&self, mut out: Box<OutBatch>) {
        out.clear();
        drop(self.outbox_pool.push(out));
    }

    /// Wakes the worker unconditionally.
    pub fn wake(&self) {
        self.notify.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::input::{Evidence, Operation, OperationId};

    #[test]
    fn a_worker_that_listens_to_packets_sleeps_through_batches() {
        let exchange = || {
            let net_wake = Arc::new(tokio::sync::Notify::new());
            Exchange::new(4, Notify::new().unwrap(), net_wake)
        };
        let packet = || Packet { from: 2, bytes: Bytes::from_static(b"x") };
        // Each row shows whether an item that arrives before or during the sleep wakes the worker.
        for (wake_on, for_batch, for_packet) in [
            (WakeOn::Nothing, false, false),
            (WakeOn::Packets, false, true),
            (WakeOn::All, true, true),
        ] {
            for (is_packet, wakes) in [(false, for_batch), (true, for_packet)] {
                let hand_in = |exchange: &Exchange| match is_packet {
                    true => assert!(exchange.push_packet(packet()).is_ok()),
                    false => assert!(exchange.push(exchange.batch()).is_ok()),
                };
                let before = exchange();
                hand_in(&before);
                assert_eq!(before.prepare_sleep(wake_on), !wakes, "{wake_on:?} {is_packet}");
                let during = exchange();
                assert!(during.prepare_sleep(wake_on));
                hand_in(&during);
                let left = if wakes { WakeOn::Nothing } else { wake_on };
                assert_eq!(during.wake_on.load(Ordering::Relaxed), left as u8, "{wake_on:?}");
            }
        }
    }

    #[test]
    fn provider_responses_do_not_count_as_load() {
        let exchange = Exchange::new(4, Notify::new().unwrap(), Arc::default());
        let charge = OperationId {
            shard: 0,
            sequence: 1,
            operation: Operation::Charge,
            ordinal: 1,
            phase: crate::engine::input::Phase::Open,
        };
        let mut batch = exchange.batch();
        batch.items.push((
            0,
            Item::Input(Input::Evidence { operation: charge, evidence: Evidence::Lost }),
        ));
        batch.items.push((0, Item::Input(Input::ConnectionClosed { connection: 7 })));
        assert!(exchange.push(batch).is_ok());
        assert_eq!(exchange.load(), 1);
        assert!(exchange.pop().is_some());
        assert_eq!(exchange.load(), 0);
    }

    #[test]
    fn packets_are_bounded_in_number_and_bytes() {
        let net_wake = Arc::new(tokio::sync::Notify::new());
        let exchange = Exchange::new(4, Notify::new().unwrap(), net_wake);
        let packet = |bytes: usize| Packet { from: 2, bytes: Bytes::from(vec![0; bytes]) };
        assert!(exchange.push_packet(packet(PACKETS_BYTES_MAX)).is_ok());
        assert!(exchange.push_packet(packet(1)).is_err());
        assert_eq!(exchange.pop_packet().map(|packet| packet.from), Some(2));
        for _ in 0..PACKETS_MAX {
            assert!(exchange.push_packet(packet(1)).is_ok());
        }
        assert!(exchange.push_packet(packet(1)).is_err());
        while exchange.pop_packet().is_some() {}
        assert!(exchange.push_packet(packet(PACKETS_BYTES_MAX)).is_ok(), "nothing is left over");
    }
}
