//! The network thread's end of the queue to the worker.
//!
//! Streams and links add to one open batch. It is sent once all ready streams had their turn, so
//! that a busy site passes few large batches.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::clock;
use crate::engine::input::PayInput;
use crate::queues::exchange::{Batch, Exchange, Item};

/// The size of the open batch at which new requests are shed.
pub const ITEMS_MAX: usize = 4_096;
/// Pause before a full queue is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

pub struct Inbox {
    exchange: Arc<Exchange>,
    open: RefCell<Box<Batch>>,
    /// Whether the worker's queue was full for the last batch.
    stuck: Cell<bool>,
    filled: Notify,
}

impl Inbox {
    pub fn new(exchange: Arc<Exchange>) -> Rc<Self> {
        let open = RefCell::new(exchange.batch());
        Rc::new(Self { exchange, open, stuck: Cell::new(false), filled: Notify::new() })
    }

    pub fn push(&self, shard: u16, item: Item) {
        let mut batch = self.open.borrow_mut();
        if batch.items.is_empty() {
            batch.opened_us = clock::mono_us();
            self.filled.notify_one();
        }
        batch.items.push((shard, item));
    }

    pub fn push_for_all(&self, item: Item) {
        self.push(0, item);
    }

    /// Copies the pay's content into the batch's arena.
    pub fn push_pay(&self, shard: u16, pay: PayInput<'_>) {
        let content = {
            let arena = &mut self.open.borrow_mut().arena;
            let start = arena.len() as u32;
            arena.extend_from_slice(pay.content);
            start..arena.len() as u32
        };
        self.push(shard, Item::Pay(PayInput { content: &[], ..pay }, content));
    }

    /// Whether the worker can take no more requests now.
    pub fn is_full(&self) -> bool {
        self.stuck.get() || self.holds(ITEMS_MAX)
    }

    /// Whether the batch should be sent before whole packets of requests are added. One packet
    /// fills three quarters of a batch.
    pub fn is_filling(&self) -> bool {
        self.holds(ITEMS_MAX / 8)
    }

    /// Whether the batch is half full, which is the limit for items that cannot be rejected.
    pub fn is_half_full(&self) -> bool {
        self.holds(ITEMS_MAX / 2)
    }

    fn holds(&self, items: usize) -> bool {
        self.open.borrow().items.len() >= items
    }

    /// Hands batches to the worker until the process ends.
    pub async fn run(self: Rc<Self>) {
        loop {
            self.filled.notified().await;
            // While the worker is behind, requests are shed and evidence waits in the batch.
            while !self.flush() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Sends the open batch to the worker. Returns `false` if the worker's queue is full.
    fn flush(&self) -> bool {
        if self.open.borrow().items.is_empty() {
            self.stuck.set(false);
            return true;
        }
        let full = self.open.replace(self.exchange.batch());
        let pushed = self.exchange.push(full);
        self.stuck.set(pushed.is_err());
        let Err(back) = pushed else { return true };
        self.exchange.recycle(self.open.replace(back));
        false
    }
}
