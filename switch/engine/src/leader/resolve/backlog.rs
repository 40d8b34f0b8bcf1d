//! A channel's queue of bulk work: routine polls and follow-ups (such as refunds) that can wait.
//!
//! Each merchant has a lane for each kind of work, and lanes are served round-robin. If the
//! provider throttles a request, only its lane slows down, by leaving a gap between requests. If
//! the channel's link (its connection) cannot keep up, it shrinks the window: the limit on bulk
//! requests in flight, which all lanes share. A "direct" request bypasses the queue and the window.

use crate::collections::Heap;
use crate::config::ChannelConfig;
use std::collections::{BTreeMap, BTreeSet};

const SECOND_US: u64 = 1_000_000;
/// The first and the longest gap between a throttled lane's requests.
const GAP_US: (u64, u64) = (10_000, SECOND_US);
/// A lane that has been idle for this long forgets its gap.
const IDLE_US: u64 = 60 * SECOND_US;
/// The number of responses that widen the window by one. A dropped request narrows it by one.
const GROWTH: u64 = 32;
/// The follow-ups that a merchant may have in flight before further ones are bulk work.
const DIRECT_MAX: u32 = 4;

/// A lane's kind of work. The first three poll and close unpaid offers: those of API requests,
/// payment links and collection codes (printed QR codes). They are separate because anybody can
/// flood the last two. Providers have separate quotas for follow-ups and their queries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    Offers,
    Links,
    Codes,
    FollowUps,
    FollowUpQueries,
}

/// A merchant's index, and its kind of work.
pub(super) type LaneId = (u32, Work);

/// The time at which a case (an open attempt or refund) became due, and the case's index.
pub(super) type Entry = (u64, u32);

#[derive(Default)]
struct Lane {
    waiting: BTreeSet<Entry>,
    in_flight: u32,
    /// Whether the lane has an entry in `Backlog::turns`.
    scheduled: bool,
    /// The minimum time between two requests, and the time at which the next may be sent.
    gap_us: u64,
    next_at_us: u64,
    /// The earliest times at which the gap may grow and shrink again.
    grow_at_us: u64,
    shrink_at_us: u64,
}

#[derive(Default)]
pub(crate) struct Backlog {
    /// The lanes that have work or a gap.
    lanes: BTreeMap<LaneId, Lane>,
    turns: Heap<LaneId>,
    /// The cases in all lanes, and the throttled ones that will return to theirs.
    due: BTreeSet<Entry>,
    /// The numbers of bulk requests and of direct requests in flight.
    bulk: u32,
    direct: u32,
    /// The limit on `bulk`, times [`GROWTH`]. The limit grows up to `max`.
    window: u64,
    max: u32,
}

impl Backlog {
    pub(crate) fn new(channel: &ChannelConfig) -> Self {
        let max = channel.bulk_in_flight_max.min(channel.in_flight_max / 4).max(1);
        // All shards share an adapter's connections and signing threads.
        let first = if channel.provider.is_some() { max.div_ceil(16) } else { max };
        Self { window: u64::from(first) * GROWTH, max, ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.due.len()
    }

    /// Returns the time at which the oldest case became due.
    pub(crate) fn oldest_us(&self) -> Option<u64> {
        self.due.first().map(|(since_us, _)| *since_us)
    }

    /// Returns the time from which [`Self::pop`] may yield a case.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.turns.first().filter(|_| self.has_space()).map(|(due_us, _)| due_us)
    }

    pub(super) fn has_space(&self) -> bool {
        u64::from(self.bulk) < self.window / GROWTH
    }

    pub(super) fn waiting_in(&self, id: LaneId) -> usize {
        self.lanes.get(&id).map_or(0, |lane| lane.waiting.len())
    }

    fn is_clear(&self, id: LaneId) -> bool {
        self.lanes.get(&id).is_none_or(|lane| lane.waiting.is_empty() && lane.gap_us == 0)
    }

    /// Whether a follow-up's lane is unthrottled, has no queue, and has fewer than [`DIRECT_MAX`]
    /// in flight, counting `more` that are only proposed.
    pub(super) fn is_among_first(&self, id: LaneId, more: u32) -> bool {
        let in_flight = self.lanes.get(&id).map_or(0, |lane| lane.in_flight);
        self.is_clear(id) && in_flight + more < DIRECT_MAX.min(self.max)
    }

    /// Whether a bulk request can be sent at once, without overtaking a queued one.
    pub(super) fn can_send_now(&self, id: LaneId) -> bool {
        self.has_space() && self.turns.first().is_none() && self.is_clear(id)
    }

    /// Whether the channel accepts a follow-up that cannot wait, counting `more` ahead of it.
    pub(super) fn takes_direct(&self, more: u32) -> bool {
        self.direct + more < self.max
    }

    pub(super) fn push(&mut self, id: LaneId, entry: Entry, now_us: u64) {
        self.due.insert(entry);
        let lane = self.lanes.entry(id).or_default();
        if now_us > lane.next_at_us + IDLE_US {
            lane.gap_us = 0;
        }
        lane.waiting.insert(entry);
        if !std::mem::replace(&mut lane.scheduled, true) {
            self.turns.push(lane.next_at_us.max(now_us), id);
        }
    }

    /// Counts a case as due while it is in no lane.
    pub(super) fn mark_due(&mut self, entry: Entry) {
        self.due.insert(entry);
    }

    pub(super) fn remove(&mut self, id: Option<LaneId>, entry: Entry) {
        self.due.remove(&entry);
        if let Some(lane) = id.and_then(|id| self.lanes.get_mut(&id)) {
            lane.waiting.remove(&entry);
        }
    }

    /// Removes the oldest case of the next lane. Returns `None` if that lane has become empty.
    pub(super) fn pop(&mut self, now_us: u64) -> Option<u32> {
        let id = self.turns.pop_due(now_us)?;
        let lane = self.lanes.get_mut(&id)?;
        let entry = lane.waiting.pop_first();
        (lane.next_at_us, lane.scheduled) = (now_us + lane.gap_us, !lane.waiting.is_empty());
        if lane.scheduled {
            self.turns.push(lane.next_at_us, id);
        }
        self.remove_if_idle(id);
        entry.map(|(_, case)| case)
    }

    pub(super) fn start(&mut self, id: LaneId, is_bulk: bool) {
        *(if is_bulk { &mut self.bulk } else { &mut self.direct }) += 1;
        self.lanes.entry(id).or_default().in_flight += 1;
    }

    pub(super) fn end(&mut self, id: LaneId, is_bulk: bool) {
        *(if is_bulk { &mut self.bulk } else { &mut self.direct }) -= 1;
        self.lanes.entry(id).and_modify(|lane| lane.in_flight -= 1);
        self.remove_if_idle(id);
    }

    fn remove_if_idle(&mut self, id: LaneId) {
        if self
            .lanes
            .get(&id)
            .is_some_and(|it| !it.scheduled && it.in_flight == 0 && it.gap_us == 0)
        {
            self.lanes.remove(&id);
        }
    }

    /// Narrows the window, because the channel's link has dropped a request.
    pub(super) fn shrink(&mut self) {
        self.window = (self.window - GROWTH).max(GROWTH);
    }

    /// Halves a throttled lane's rate, at most once a second, because quotas are per second.
    pub(super) fn slow_down(&mut self, id: LaneId, now_us: u64) {
        if let Some(lane) = self.lanes.get_mut(&id).filter(|lane| lane.grow_at_us <= now_us) {
            lane.gap_us = (2 * lane.gap_us).clamp(GAP_US.0, GAP_US.1);
            lane.next_at_us = now_us + lane.gap_us;
            (lane.grow_at_us, lane.shrink_at_us) = (now_us + SECOND_US, now_us + SECOND_US);
        }
    }

    /// Raises the window and the lane's rate, because the provider has served a request.
    pub(super) fn speed_up(&mut self, id: LaneId, now_us: u64) {
        // Grow only a full window: otherwise nothing shows that the link can handle its size.
        if !self.has_space() {
            self.window = (self.window + 1).min(u64::from(self.max) * GROWTH);
        }
        if let Some(lane) = self.lanes.get_mut(&id).filter(|lane| lane.shrink_at_us <= now_us) {
            lane.gap_us = if lane.gap_us < GAP_US.0 / 10 { 0 } else { lane.gap_us / 8 * 7 };
            lane.shrink_at_us = now_us + SECOND_US;
        }
    }
}
