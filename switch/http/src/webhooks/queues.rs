//! Schedules the events that await delivery, in one queue for each webhook. Reads no clock.
//!
//! A webhook returns to one request at a time when its receiver fails, and earns one more with each
//! success. A stored one also starts there. [`Lane`]s keep dead and busy endpoints from taking all
//! requests.

use super::backoff::Backoff;
use super::bypass::{Bypass, Stamp};
use super::outcome::Outcome;
use super::pace::Pace;
use super::target::Target;
use crate::message::FullEvent;
use protocol::id::MchId;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The most events that wait for one file webhook. The sites offer the others again later.
pub(super) const FILE_EVENTS_MAX: usize = 131_072;
/// How many times a file webhook gets an event again after responding to it with a pause. Further
/// retries are left to the sites, or an event that always causes a pause would delay all others for
/// ever.
const FILE_RETRIES: u8 = 3;
/// The most events that wait for all stored webhooks together.
pub(super) const EVENTS_MAX: usize = 262_144;
/// The events that each queue may hold even when that limit is reached.
const GUARANTEED: usize = 8;
/// A failure that takes this long puts its endpoint into [`Lane::Slow`]. A success that takes this
/// long does not widen the window.
const SLOW_MS: u32 = 2_000;
/// A queue that gets no event for this long is emptied, because its webhook may have been removed.
const STALE_AFTER: Duration = Duration::from_secs(300);
/// A slow endpoint is remembered beyond the sites' longest pause between retries.
const SLOW_TTL: Duration = Duration::from_secs(3_600);
const SWEEP_EVERY: Duration = Duration::from_secs(30);

/// A class of requests, in order of priority. The last two may each use a quarter of
/// `requests_max`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    /// An endpoint's only request in flight.
    First,
    /// An endpoint's further, concurrent requests.
    Further,
    /// Requests to an endpoint whose last request hung, or that bypass a full window.
    Slow,
}

/// Names a webhook's queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Key {
    /// A file webhook's ID, which is never reused for another name or URL.
    File(u64),
    Stored(MchId),
}

impl Key {
    fn is_file(self) -> bool {
        matches!(self, Self::File(_))
    }
}

/// A request to make.
pub(super) struct Job {
    pub(super) key: Key,
    pub(super) payload: FullEvent,
    /// How often the event may still be retried after a pause.
    pub(super) retries: u8,
    pub(super) target: Arc<Target>,
    lane: Lane,
    /// The event's stamp, if the request bypasses the window.
    bypass: Option<Stamp>,
}

struct Queue {
    target: Arc<Target>,
    last_event_at: Instant,
    /// The queued events, each with its [`Job::retries`].
    waiting: VecDeque<(FullEvent, u8)>,
    /// The IDs and stamps of the events that are being sent.
    in_flight: Vec<(u64, Stamp)>,
    pace: Pace,
    bypass: Bypass,
    backoff: Backoff,
    is_slow: bool,
    /// For each lane, whether this queue is in `turns`.
    has_turn: [bool; 3],
}

impl Queue {
    /// Returns the next request's lane and its event's position, or `None` if none may start.
    fn next(&self) -> Option<(Lane, usize)> {
        if self.backoff.is_resting() || self.in_flight.len() >= self.pace.ceiling() {
            return None;
        }
        if self.is_window_full() {
            let waiting = self.waiting.iter().map(|(payload, _)| &payload.event);
            return Some((Lane::Slow, self.bypass.choose(waiting, &self.in_flight)?));
        }
        let lane = match self.in_flight.len() {
            _ if self.is_slow => Lane::Slow,
            0 => Lane::First,
            _ => Lane::Further,
        };
        (!self.waiting.is_empty()).then_some((lane, 0))
    }

    fn is_window_full(&self) -> bool {
        self.in_flight.len() >= self.pace.window()
    }

    fn start(&mut self, key: Key, lane: Lane, position: usize) -> Option<Job> {
        let is_bypass = self.is_window_full();
        let (payload, retries) = self.waiting.remove(position)?;
        let stamp = self.bypass.stamp(&payload.event);
        if is_bypass {
            self.bypass.start(stamp);
        }
        self.bypass.is_stuck &= !self.waiting.is_empty();
        self.in_flight.push((payload.event.event_id, stamp));
        let bypass = is_bypass.then_some(stamp);
        Some(Job { key, payload, retries, target: Arc::clone(&self.target), lane, bypass })
    }

    fn has_space(&self, key: Key, total: usize) -> bool {
        if key.is_file() {
            return self.waiting.len() < FILE_EVENTS_MAX;
        }
        // Endpoints without a recent success leave half of the capacity to the others.
        let total_max = if self.pace.window() > 1 { EVENTS_MAX } else { EVENTS_MAX / 2 };
        self.waiting.len() < if total < total_max { EVENTS_MAX / 4 } else { GUARANTEED }
    }
}

/// The queues of one kind of webhook. `R` is the receipt that acknowledges an event.
pub(super) struct Queues<R> {
    by_key: HashMap<Key, Queue>,
    /// The receipts of all queued and in-flight events, by event ID.
    receipts: HashMap<u64, R>,
    /// For each lane, the queues that wait for their turn, and the number of requests in flight.
    turns: [VecDeque<Key>; 3],
    in_flight: [usize; 3],
    requests_max: usize,
    /// The ends of pauses and rests, earliest first.
    paused: BinaryHeap<Reverse<(Instant, Key)>>,
    swept_at: Instant,
}

impl<R> Queues<R> {
    pub(super) fn new(requests_max: usize, now: Instant) -> Self {
        Self {
            by_key: HashMap::new(),
            receipts: HashMap::new(),
            turns: Default::default(),
            in_flight: [0; 3],
            requests_max,
            paused: BinaryHeap::new(),
            swept_at: now,
        }
    }

    pub(super) fn target(&self, key: Key) -> Option<&Target> {
        self.by_key.get(&key).map(|queue| &*queue.target)
    }

    /// Creates a queue, or redirects its waiting events.
    pub(super) fn set_target(&mut self, key: Key, target: Arc<Target>, now: Instant) {
        let queue = self.by_key.entry(key).or_insert_with(|| Queue {
            target: Arc::clone(&target),
            last_event_at: now,
            waiting: VecDeque::new(),
            in_flight: Vec::new(),
            pace: Pace::default(),
            bypass: Bypass::default(),
            backoff: Backoff::default(),
            is_slow: false,
            has_turn: [false; 3],
        });
        if !key.is_file() {
            (queue.pace, queue.is_slow) = (Pace::default().slowed(), false);
            queue.backoff = Backoff::default();
        }
        queue.pace.set_limit(target.sender.limits.per_webhook);
        queue.target = target;
        self.schedule(key);
    }

    /// Drops all waiting events, and the queues that are not kept. Events in flight from those
    /// queues are forgotten, so if the sites send one again, it can go to its new webhook at once.
    pub(super) fn restart(&mut self, is_kept: impl Fn(Key) -> bool) {
        self.by_key.retain(|key, _| is_kept(*key));
        self.by_key.values_mut().for_each(|queue| queue.waiting = VecDeque::new());
        let in_flight = self.by_key.values().flat_map(|queue| &queue.in_flight);
        self.receipts = in_flight.filter_map(|(id, _)| self.receipts.remove_entry(id)).collect();
    }

    pub(super) fn has_space(&self, key: Key) -> bool {
        self.by_key.get(&key).is_some_and(|queue| queue.has_space(key, self.receipts.len()))
    }

    pub(super) fn has_waiting(&self, key: Key) -> bool {
        self.by_key.get(&key).is_some_and(|queue| !queue.waiting.is_empty())
    }

    pub(super) fn paused_until(&self, key: Key) -> Option<Instant> {
        self.by_key.get(&key)?.pace.paused_until()
    }

    /// When the next pause or rest may end.
    pub(super) fn next_resume(&self) -> Option<Instant> {
        self.paused.peek().map(|Reverse((until, _))| *until)
    }

    /// Queues an event unless it is a duplicate. Returns `false` if its queue is full or missing.
    pub(super) fn add(&mut self, key: Key, payload: FullEvent, receipt: R, now: Instant) -> bool {
        let Some(queue) = self.by_key.get_mut(&key) else { return false };
        let event_id = payload.event.event_id;
        queue.last_event_at = now;
        let fits =
            queue.has_space(key, self.receipts.len()) || self.receipts.contains_key(&event_id);
        if fits && self.receipts.insert(event_id, receipt).is_none() {
            queue.waiting.push_back((payload, if key.is_file() { FILE_RETRIES } else { 0 }));
            self.schedule(key);
        }
        fits
    }

    /// The next request that may start now.
    pub(super) fn next_job(&mut self) -> Option<Job> {
        if self.in_flight.iter().sum::<usize>() >= self.requests_max {
            return None;
        }
        [Lane::First, Lane::Further, Lane::Slow].into_iter().find_map(|lane| self.next_in(lane))
    }

    fn next_in(&mut self, lane: Lane) -> Option<Job> {
        let at = lane as usize;
        if lane != Lane::First && self.in_flight[at] >= self.requests_max.div_ceil(4) {
            return None;
        }
        loop {
            let key = self.turns[at].pop_front()?;
            let Some(queue) = self.by_key.get_mut(&key) else { continue };
            queue.has_turn[at] = false;
            // If the queue's lane has changed, it has a turn in the new lane.
            if let Some((_, position)) = queue.next().filter(|(its, _)| *its == lane) {
                let job = queue.start(key, lane, position)?;
                self.in_flight[at] += 1;
                self.schedule(key);
                return Some(job);
            }
        }
    }

    /// Ends a request. Returns its event's receipt, unless the event is queued again or its queue
    /// is gone.
    pub(super) fn finish(&mut self, job: Job, outcome: &Outcome, now: Instant) -> Option<R> {
        let Job { key, payload, retries, target, lane, bypass } = job;
        let (event_id, mch_id) = (payload.event.event_id, payload.event.mch_id);
        self.in_flight[lane as usize] -= 1;
        let queue = self.by_key.get_mut(&key)?;
        queue.in_flight.retain(|(id, _)| *id != event_id);
        if let Some(stamp) = bypass {
            queue.bypass.finish(stamp, outcome.is_delivered());
        }
        let started = now - Duration::from_millis(outcome.attempt.duration_ms.into());
        let is_prompt = outcome.is_delivered() && outcome.attempt.duration_ms < SLOW_MS;
        queue.pace.adapt(is_prompt && !queue.waiting.is_empty());
        let mut is_queued = false;
        if outcome.is_delivered() {
            queue.is_slow = false;
            queue.backoff.on_delivered(mch_id, started);
            queue.pace.on_delivered();
        } else if !key.is_file() && !Arc::ptr_eq(&queue.target, &target) {
            // The endpoint changed while this request was in flight, so the event goes to the new
            // one.
            queue.waiting.push_front((payload, retries));
            is_queued = true;
        } else {
            queue.bypass.failed_merchant = Some(mch_id);
            if queue.backoff.on_failed(mch_id, started, now) {
                queue.is_slow = outcome.attempt.duration_ms >= SLOW_MS;
                queue.bypass.is_stuck |= queue.is_slow && !queue.waiting.is_empty();
                queue.pace = queue.pace.slowed();
            }
            let rest = queue.backoff.rest(outcome.is_sent(), started, now);
            self.paused.extend(rest.map(|until| Reverse((until, key))));
            if outcome.pause.is_some_and(|length| queue.pace.pause(length, now)) {
                self.paused.extend(queue.pace.paused_until().map(|until| Reverse((until, key))));
            }
            if outcome.pause.is_some() && retries > 0 {
                queue.waiting.push_back((payload, retries - 1));
                is_queued = true;
            }
        }
        self.schedule(key);
        if is_queued { None } else { self.receipts.remove(&event_id) }
    }

    /// Ends the pauses and rests that are over, and forgets the idle queues of stored webhooks.
    pub(super) fn tick(&mut self, now: Instant) {
        while self.next_resume().is_some_and(|until| until <= now)
            && let Some(Reverse((_, key))) = self.paused.pop()
        {
            let Some(queue) = self.by_key.get_mut(&key) else { continue };
            queue.pace.resume(now);
            queue.backoff.resume(now);
            match queue.pace.paused_until() {
                Some(extended) => self.paused.push(Reverse((extended, key))),
                None => self.schedule(key),
            }
        }
        if now >= self.swept_at + SWEEP_EVERY {
            self.sweep(now);
        }
    }

    fn sweep(&mut self, now: Instant) {
        self.swept_at = now;
        self.by_key.retain(|key, queue| {
            if key.is_file() {
                return true;
            }
            if now >= queue.last_event_at + STALE_AFTER {
                for (payload, _) in queue.waiting.drain(..) {
                    self.receipts.remove(&payload.event.event_id);
                }
            }
            queue.waiting.shrink_to(2 * queue.waiting.len());
            let is_recent =
                now < queue.last_event_at + if queue.is_slow { SLOW_TTL } else { STALE_AFTER };
            is_recent || !queue.in_flight.is_empty() || queue.pace.paused_until().is_some()
        });
    }

    /// Gives a queue a turn, if it can make a request.
    fn schedule(&mut self, key: Key) {
        if let Some(queue) = self.by_key.get_mut(&key)
            && let Some((lane, _)) = queue.next()
            && !std::mem::replace(&mut queue.has_turn[lane as usize], true)
        {
            self.turns[lane as usize].push_back(key);
        }
    }
}
