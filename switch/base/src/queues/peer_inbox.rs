//! The queue from the peer thread to the network thread: forwarded requests, responses, and closed
//! connections. While it is full the peer thread stops reading.

use std::sync::Arc;

use bytes::Bytes;
use crossbeam::queue::ArrayQueue;
use tokio::sync::Notify;

const ARRIVALS_MAX: usize = 64;

pub enum Arrival {
    /// Requests for this site to execute.
    Forwards {
        from: u8,
        /// The ID of the sender's connection. Responses for an earlier connection are useless.
        link: u32,
        packet: Bytes,
    },
    /// Responses to requests of this site.
    Responses { from: u8, packet: Bytes },
    /// A site's connection ended, so its requests need no responses.
    Closed { from: u8, link: u32 },
}

pub struct PeerInbox {
    arrivals: ArrayQueue<Arrival>,
    net_wake: Arc<Notify>,
}

impl PeerInbox {
    pub fn new(net_wake: Arc<Notify>) -> Self {
        Self { arrivals: ArrayQueue::new(ARRIVALS_MAX), net_wake }
    }

    /// Queues an arrival, or returns it if the queue is full.
    pub fn push(&self, arrival: Arrival) -> Result<(), Arrival> {
        self.arrivals.push(arrival)?;
        self.wake();
        Ok(())
    }

    pub fn pop(&self) -> Option<Arrival> {
        self.arrivals.pop()
    }

    /// Wakes the network thread, so that it checks the routes to peers.
    pub fn wake(&self) {
        self.net_wake.notify_one();
    }
}
