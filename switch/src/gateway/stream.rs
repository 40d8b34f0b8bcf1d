//! The streams of a gateway's connection: their slots, their output buffers, and the rule for
//! reusing a slot.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::sync::Notify;

use super::event_lag::EventLag;

use crate::config::STREAMS_MAX;

/// One long-lived or single-use stream of a connection.
pub struct Stream {
    /// The slot within the connection, by which responses find the stream.
    pub slot: u32,
    /// An ID that is unique among all streams of the connection, past ones included. Events find
    /// the stream by it, because they can arrive at any time.
    pub id: u32,
    /// Frames to write.
    pub buffer: RefCell<Vec<u8>>,
    /// The number of outstanding requests.
    pub pending: Cell<u32>,
    /// Whether the peer has finished or reset its side, so that nothing more is read.
    pub finished: Cell<bool>,
    /// Whether the write side has failed or ended.
    pub closed: Cell<bool>,
    /// Whether the stream is subscribed to events.
    pub subscribed: Cell<bool>,
    /// Whether its events are paused until the buffer has drained.
    pub paused: Cell<bool>,
    /// The bytes of `buffer` that are events.
    pub event_bytes: Cell<usize>,
    /// How far its subscriber is behind.
    pub lag: RefCell<EventLag>,
    /// When the current bytes were read, in monotonic microseconds, or 0 before the first read.
    pub read_us: Cell<u64>,
    /// When an unfinished frame began, in monotonic microseconds, or 0 if there is none.
    pub partial_since_us: Cell<u64>,
    /// Whether there is new output to write.
    pub dirty: Cell<bool>,
    /// Wakes its writer.
    pub wake: Notify,
}

impl Stream {
    fn new(slot: u32, id: u32) -> Self {
        Self {
            slot,
            id,
            buffer: RefCell::new(Vec::new()),
            pending: Cell::new(0),
            finished: Cell::new(false),
            closed: Cell::new(false),
            subscribed: Cell::new(false),
            paused: Cell::new(false),
            event_bytes: Cell::new(0),
            lag: RefCell::default(),
            read_us: Cell::new(0),
            partial_since_us: Cell::new(0),
            dirty: Cell::new(false),
            wake: Notify::new(),
        }
    }

    /// How long the request being processed has waited since it was read.
    pub fn waited_us(&self, now_us: u64) -> u64 {
        let read_us = self.read_us.get();
        if read_us == 0 { 0 } else { now_us.saturating_sub(read_us) }
    }

    /// Records the result of a read: whether it completed frames, and whether one is unfinished. An
    /// unfinished frame's time-out runs from its own first bytes, not from an earlier frame's.
    pub fn record_read(&self, completed: bool, unfinished: bool, now_us: u64) {
        if !unfinished {
            self.partial_since_us.set(0);
        } else if completed || self.partial_since_us.get() == 0 {
            self.partial_since_us.set(now_us.max(1));
        }
    }

    /// Whether a frame has been unfinished for longer than allowed.
    pub fn is_stalled(&self, now_us: u64, allowed_us: u64) -> bool {
        let since_us = self.partial_since_us.get();
        since_us != 0 && now_us.saturating_sub(since_us) > allowed_us
    }
}

/// All streams of a connection.
#[derive(Default)]
pub struct Streams {
    slots: RefCell<Vec<Option<Rc<Stream>>>>,
    opened: Cell<u32>,
}

impl Streams {
    /// Opens a stream, or returns `None` if all slots are in use. Most are then held by streams
    /// that the peer abandoned before their responses came.
    pub fn open(&self) -> Option<Rc<Stream>> {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.iter().position(Option::is_none).unwrap_or(slots.len());
        if slot >= STREAMS_MAX as usize {
            return None;
        }
        if slot == slots.len() {
            slots.push(None);
        }
        self.opened.set(self.opened.get().wrapping_add(1));
        let slot_number = slot as u32;
        let stream = Rc::new(Stream::new(slot_number, stream_id(slot_number, self.opened.get())));
        slots[slot] = Some(Rc::clone(&stream));
        Some(stream)
    }

    /// The stream in a slot.
    pub fn get(&self, slot: u32) -> Option<Rc<Stream>> {
        self.slots.borrow().get(slot as usize).cloned().flatten()
    }

    /// Frees a stream's slot once both its sides have ended and no request is outstanding, so that
    /// a late response never reaches a newer stream.
    pub fn release(&self, stream: &Stream) {
        if stream.closed.get()
            && stream.finished.get()
            && stream.pending.get() == 0
            && let Some(slot) = self.slots.borrow_mut().get_mut(stream.slot as usize)
            && slot.as_ref().is_some_and(|held| held.id == stream.id)
        {
            *slot = None;
        }
    }

    /// Calls `each` with every stream.
    pub fn each(&self, each: impl FnMut(&Rc<Stream>)) {
        self.slots.borrow().iter().flatten().for_each(each);
    }

    /// Whether a frame of any stream has been unfinished for longer than allowed.
    pub fn is_stalled(&self, now_us: u64, allowed_us: u64) -> bool {
        self.slots.borrow().iter().flatten().any(|stream| stream.is_stalled(now_us, allowed_us))
    }
}

const STREAM_BITS: u32 = STREAMS_MAX.ilog2();
const STAMP_UNIT_US: u64 = 16;

/// Packs a stream slot and the time of arrival (16 us units, 67 s range) into the waiter's stream
/// field, which the engine carries without looking at it.
pub fn stamp_stream(slot: u32, now_us: u64) -> u32 {
    slot | ((now_us / STAMP_UNIT_US) as u32) << STREAM_BITS
}

/// The stream slot of a stamped stream field.
pub fn stream_slot(stamped: u32) -> u32 {
    stamped & (STREAMS_MAX - 1)
}

/// Returns the ID of a connection's `opened`th stream, in `slot`. It is unique among four million
/// consecutive streams.
pub fn stream_id(slot: u32, opened: u32) -> u32 {
    slot | opened << STREAM_BITS
}

/// How long ago a stamp was made, microseconds.
pub fn stamp_age_us(stamped: u32, now_us: u64) -> u64 {
    let mask = (1_u32 << (32 - STREAM_BITS)) - 1;
    let stamp = stamped >> STREAM_BITS;
    let now = (now_us / STAMP_UNIT_US) as u32 & mask;
    u64::from(now.wrapping_sub(stamp) & mask) * STAMP_UNIT_US
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frames_time_counts_from_its_own_beginning() {
        let streams = Streams::default();
        let stream = streams.open().unwrap();
        // (read at, completed, unfinished, stalled at 1000 when 500 are allowed)
        for (at, completed, unfinished, stalled) in [
            (100, false, true, true),
            // More of the same frame: the time-out still runs from its first bytes.
            (900, false, true, true),
            // It ends, and the next has begun with the same read.
            (950, true, true, false),
            (960, true, false, false),
            (400, true, true, true),
            (970, true, false, false),
        ] {
            stream.record_read(completed, unfinished, at);
            assert_eq!(streams.is_stalled(1_000, 500), stalled, "{at}");
        }
    }

    #[test]
    fn a_slot_is_used_again_only_when_nothing_can_reach_it() {
        let streams = Streams::default();
        let first = streams.open().unwrap();
        first.pending.set(1);
        for end in [&first.closed, &first.finished] {
            end.set(true);
            streams.release(&first);
            let other = streams.open().unwrap();
            assert_eq!(other.slot, 1);
            other.closed.set(true);
            other.finished.set(true);
            streams.release(&other);
            assert!(streams.get(1).is_none());
        }
        first.pending.set(0);
        first.finished.set(false);
        streams.release(&first);
        assert!(streams.get(0).is_some(), "its requests are still read");
        first.finished.set(true);
        streams.release(&first);
        let next = streams.open().unwrap();
        assert_eq!(next.slot, first.slot);
        assert_ne!(next.id, first.id, "an event for the first must not reach it");
        streams.release(&first);
        assert!(streams.get(0).is_some(), "not its slot any more");
    }

    #[test]
    fn no_stream_is_opened_without_a_free_slot() {
        let streams = Streams::default();
        for slot in 0..STREAMS_MAX {
            assert_eq!(streams.open().unwrap().slot, slot);
        }
        assert!(streams.open().is_none());
        let one = streams.get(77).unwrap();
        one.closed.set(true);
        one.finished.set(true);
        streams.release(&one);
        assert_eq!(streams.open().unwrap().slot, 77);
        assert!(streams.open().is_none());
    }

    #[test]
    fn a_stamp_encodes_slot_and_age() {
        for (slot, at, later) in [(0, 0, 160), (1023, 5_000_000, 16), (7, 1 << 40, 32)] {
            let stamped = stamp_stream(slot, at);
            assert_eq!(stream_slot(stamped), slot);
            let age = stamp_age_us(stamped, at + later);
            assert!(age <= later + STAMP_UNIT_US && age + STAMP_UNIT_US >= later, "age {age}");
        }
    }
}
