//! The relay's delay queue, which holds each packet in transit until it is due.
//!
//! The queue has its own thread, because the runtime's timers are up to a millisecond late. Its
//! size in bytes is bounded: excess packets are dropped, as in a network.

use super::udp::{Packet, Port};
use loadgen_common::Failure;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::sync::atomic::{AtomicU64, Ordering as Order};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 64 << 20;
/// How often the idle thread checks whether it should exit.
const IDLE: Duration = Duration::from_millis(200);

struct Delayed {
    due: Instant,
    sequence: u64,
    port: Arc<Port>,
    packet: Packet,
}

impl PartialEq for Delayed {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for Delayed {}

impl PartialOrd for Delayed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Delayed {
    /// Reversed, so that the heap yields the earliest packet first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.due, other.sequence).cmp(&(self.due, self.sequence))
    }
}

#[derive(Default)]
struct Queue {
    held: BinaryHeap<Delayed>,
    bytes: usize,
    sequence: u64,
}

#[derive(Default)]
pub(super) struct DelayQueue {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// Packets dropped because this queue or the kernel's buffer was full.
    dropped: AtomicU64,
}

impl DelayQueue {
    /// Starts the queue's thread, which ends when the queue is dropped.
    pub(super) fn start() -> Result<Arc<Self>, Failure> {
        let queue = Arc::new(Self::default());
        let weak = Arc::downgrade(&queue);
        let work = move || {
            while let Some(queue) = weak.upgrade() {
                queue.send_due();
            }
        };
        let spawned = std::thread::Builder::new().name("wan-delay".to_owned()).spawn(work);
        spawned.map_err(|error| {
            Failure::environment(format_args!("cannot start a thread: {error}"))
        })?;
        Ok(queue)
    }

    /// Sends a packet now.
    pub(super) fn send(&self, port: &Port, packet: &Packet) {
        self.dropped.fetch_add(port.send(packet), Order::Relaxed);
    }

    /// Packets dropped so far because a buffer was full.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Order::Relaxed)
    }

    /// Holds a packet until it is due, or drops it if the queue is full.
    pub(super) fn hold(&self, due: Instant, port: &Arc<Port>, packet: Packet) {
        let mut queue = self.lock();
        if queue.bytes + packet.bytes.len() > BYTES_MAX {
            drop(queue);
            self.dropped.fetch_add(packet.count(), Order::Relaxed);
            return;
        }
        queue.bytes += packet.bytes.len();
        queue.sequence += 1;
        let (sequence, port) = (queue.sequence, Arc::clone(port));
        queue.held.push(Delayed { due, sequence, port, packet });
        drop(queue);
        self.changed.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        // The queue is consistent wherever a panic can occur, so poisoning is ignored.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the due packets, or waits for the next one.
    fn send_due(&self) {
        let mut queue = self.lock();
        let wait = match queue.held.peek() {
            None => IDLE,
            Some(next) => next.due.saturating_duration_since(Instant::now()),
        };
        if !wait.is_zero() {
            drop(self.changed.wait_timeout(queue, wait.min(IDLE)));
            return;
        }
        let Some(held) = queue.held.pop() else { return };
        queue.bytes -= held.packet.bytes.len();
        drop(queue);
        self.send(&held.port, &held.packet);
    }
}
