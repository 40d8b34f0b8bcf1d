//! Stores gateways' pending requests with their frames, so that a request can be resent to another
//! site if the first one fails. Slots and their buffers are reused.

use std::hash::{BuildHasher, RandomState};

use super::Incoming;
use crate::engine::output::ReplyBody;
use crate::queues::cluster_view::ClusterView;
use crate::queues::copies::Copies;

/// The most bytes of stored frames. Further requests are shed.
const BYTES_MAX: usize = 256 << 20;
/// The largest buffer that a slot keeps for its next request, in bytes.
const BUFFER_KEPT_MAX: usize = 1 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// No reachable leader has accepted the request.
    Waiting {
        /// The site that rejected it, or 0 if none did.
        rejected_by: u8,
        /// When to retry at that site.
        retry_us: u64,
    },
    Local,
    At(u8),
}

impl Location {
    pub const NOWHERE: Self = Self::Waiting { rejected_by: 0, retry_us: 0 };
}

/// A request that has no response yet.
pub struct PendingRequest {
    pub incoming: Incoming,
    pub copies: Copies,
    /// When its gateway stops waiting.
    pub until_us: u64,
    /// When to stop waiting for a leader, or 0 if the request has never had to wait.
    pub give_up_us: u64,
    pub location: Location,
    pub body: Vec<u8>,
}

impl PendingRequest {
    /// Records a send to the shard's leader. Returns the term that this copy is tied to.
    pub(super) fn next_copy(&mut self, view: &ClusterView) -> u64 {
        let (term, _) = view.leader_of(self.incoming.shard);
        self.copies.send(term);
        term
    }

    /// Whether the response to the newest copy ends the request.
    pub fn is_ended_by(&self, body: &ReplyBody) -> bool {
        self.copies.is_final(self.incoming.waiter.kind, body)
    }
}

struct Slot {
    generation: u32,
    request: Option<PendingRequest>,
    buffer: Vec<u8>,
}

/// The pending requests by *ticket*: a slot index, and a generation in the upper 32 bits. Each
/// resend gets a new ticket, so that an earlier site's late response finds nothing.
pub struct Pending {
    slots: Vec<Slot>,
    free: Vec<u32>,
    generation: u32,
    bytes: usize,
}

impl Default for Pending {
    /// Generations count from a random number, because responses for the site's previous process
    /// may still arrive.
    fn default() -> Self {
        let generation = RandomState::new().hash_one(0) as u32;
        Self { slots: Vec::new(), free: Vec::new(), generation, bytes: 0 }
    }
}

impl Pending {
    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    pub fn insert(&mut self, mut held: PendingRequest, body: &[u8]) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, request: None, buffer: Vec::new() });
            (self.slots.len() - 1) as u32
        });
        let generation = self.next_generation();
        let slot = &mut self.slots[index as usize];
        held.body = std::mem::take(&mut slot.buffer);
        held.body.extend_from_slice(body);
        self.bytes += body.len();
        (slot.generation, slot.request) = (generation, Some(held));
        ticket(generation, index)
    }

    fn next_generation(&mut self) -> u32 {
        self.generation = self.generation.wrapping_add(1);
        self.generation
    }

    fn slot(&mut self, ticket: u64) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(ticket as u32 as usize)?;
        (slot.generation == (ticket >> 32) as u32 && slot.request.is_some()).then_some(slot)
    }

    pub fn get(&mut self, ticket: u64) -> Option<&mut PendingRequest> {
        self.slot(ticket)?.request.as_mut()
    }

    /// Gives a request a new ticket. The old one finds nothing.
    pub fn renew(&mut self, old: u64) -> Option<u64> {
        let generation = self.next_generation();
        self.slot(old)?.generation = generation;
        Some(ticket(generation, old as u32))
    }

    /// Ends a request. The slot keeps the memory of its body.
    pub fn remove(&mut self, ticket: u64) -> Option<PendingRequest> {
        let slot = self.slot(ticket)?;
        let mut held = slot.request.take()?;
        let mut buffer = std::mem::take(&mut held.body);
        let bytes = buffer.len();
        if buffer.capacity() <= BUFFER_KEPT_MAX {
            buffer.clear();
            slot.buffer = buffer;
        }
        self.bytes -= bytes;
        self.free.push(ticket as u32);
        Some(held)
    }

    pub fn tickets(&self, wanted: impl Fn(&PendingRequest) -> bool) -> Vec<u64> {
        let slots = (0_u32..).zip(&self.slots);
        slots
            .filter(|(_, slot)| slot.request.as_ref().is_some_and(&wanted))
            .map(|(index, slot)| ticket(slot.generation, index))
            .collect()
    }
}

fn ticket(generation: u32, index: u32) -> u64 {
    u64::from(generation) << 32 | u64::from(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::input::Waiter;
    use protocol::id::MchId;

    fn held(shard: u16) -> PendingRequest {
        let (waiter, mch_id) = (Waiter::default(), MchId::parse(b"M").unwrap());
        PendingRequest {
            incoming: Incoming {
                waiter,
                mch_id,
                auth_hash: 0,
                gateway: 1,
                shard,
                second_signed: false,
            },
            copies: Copies::default(),
            until_us: 0,
            give_up_us: 0,
            location: Location::Local,
            body: Vec::new(),
        }
    }

    #[test]
    fn a_ticket_finds_its_request_until_it_is_renewed_or_removed() {
        let mut holder = Pending::default();
        let first = holder.insert(held(1), b"one");
        let second = holder.insert(held(2), b"two");
        assert_eq!(holder.get(first).unwrap().body, b"one");
        let renewed = holder.renew(first).unwrap();
        assert!(holder.get(first).is_none() && holder.renew(first).is_none());
        assert_eq!(holder.get(renewed).unwrap().incoming.shard, 1);
        assert_eq!(holder.tickets(|held| held.incoming.shard == 2), [second]);
        assert_eq!(holder.remove(renewed).unwrap().incoming.shard, 1);
        assert!(holder.remove(renewed).is_none());
        let third = holder.insert(held(3), b"3");
        assert_eq!(third as u32, first as u32, "the slot is used again");
        assert_eq!(holder.tickets(|_| true).len(), 2);
        assert!(holder.get(renewed).is_none());
        assert_eq!(holder.get(third).unwrap().body, b"3");
    }

    #[test]
    fn bytes_are_counted_and_large_bodies_not_kept() {
        let mut holder = Pending::default();
        let large = vec![0; 16 << 10];
        let tickets: Vec<u64> =
            (0..BYTES_MAX / large.len()).map(|_| holder.insert(held(0), &large)).collect();
        assert!(holder.is_full());
        for ticket in tickets {
            holder.remove(ticket);
        }
        assert!(!holder.is_full() && holder.bytes == 0);
        assert!(holder.slots.iter().all(|slot| slot.buffer.capacity() == 0));
    }
}
