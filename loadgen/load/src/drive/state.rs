//! The driver's state machine, without sockets or tasks. Throughout, `n` is a request's index in
//! the plan, and `k` is the index of the payment that it is about.
//!
//! One limit covers requests in flight and waiting. Beyond it, a request is shed and counted.

mod responses;

use super::events::Events;
use super::known::{Expiry, KnownState};
use super::link::SiteLink;
use super::response::{Received, SiteResponse};
use super::sites::Sites;
use super::slots::{Attempt, NO_LINK, Slot, Slots, correlation};
use super::{Options, Part, Phase};
use crate::acks::{AckWriter, flag};
use crate::measure::Measurements;
use crate::measure::live::Frame;
use crate::measure::sales::Sale;
use crate::measure::trace::{End, TraceEntry};
use crate::plan::encode::Encoder;
use crate::plan::schedule::Schedule;
use crate::plan::{Op, Plan};
use loadgen_common::Failure;
use protocol::code::Code;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The buffered bytes after which a batch continues on the next stream.
const STREAM_BATCH: usize = 48 << 10;
/// The buffered bytes above which a stream accepts no more requests.
const STREAM_FULL: usize = 1 << 20;

pub(super) struct State {
    pub(super) plan: Rc<Plan>,
    pub(super) encoder: Encoder,
    pub(super) acks: Option<AckWriter>,
    /// Tracks outcome events, if the driver subscribes to them.
    pub(super) events: Option<Events>,
    pub(super) links: Vec<Rc<SiteLink>>,
    /// Whether any link is throttled.
    pub(super) is_throttling: bool,
    /// Leaders and the sites' health, when links lead to several sites.
    pub(super) sites: Option<Box<Sites>>,
    /// The decoded responses of one batch. The allocation is reused.
    received: Vec<Received>,
    pub(super) options: Options,
    start: Instant,
    start_ms: u64,
    pub(super) slots: Slots,
    known: Vec<KnownState>,
    expiry: Expiry,
    pub(super) next_n: u64,
    schedule: Option<Schedule>,
    phase_start_ns: u64,
    pub(super) closed_loop: Option<usize>,
    closed_until_ns: u64,
    backlog: VecDeque<(u64, u64)>,
    /// Payments to be queried, in place of a schedule.
    queries: VecDeque<u64>,
    /// The due time, slot index and plan index of each request to resend, earliest first.
    pub(super) resend: BinaryHeap<Reverse<(u64, u32, u64)>>,
    /// The number of shards in the cluster.
    pub(super) shards: u16,
    cursor: usize,
    dirty: Vec<(usize, usize)>,
    pub(super) measure: Measurements,
    /// The outcome of every request, if the phase is traced.
    trace: Option<Vec<TraceEntry>>,
    failure: Option<Failure>,
    /// The drill's latest action, for the live view.
    note: Option<String>,
}

impl State {
    pub(super) fn new(
        plan: Rc<Plan>,
        encoder: Encoder,
        acks: Option<AckWriter>,
        links: Vec<Rc<SiteLink>>,
        shards: u16,
        options: Options,
    ) -> Self {
        let several = links.iter().any(|link| link.site != links[0].site);
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let known = plan.params().known;
        let deadline_ns = options.deadline.as_nanos() as u64;
        Self {
            plan,
            encoder,
            acks,
            events: options.events.then(Events::default),
            sites: several.then(|| {
                Box::new(Sites::new(shards, options.in_flight_max, links.len(), deadline_ns))
            }),
            links,
            is_throttling: false,
            received: Vec::new(),
            options,
            start: Instant::now(),
            start_ms: wall.as_millis() as u64,
            slots: Slots::new(options.in_flight_max),
            known: vec![KnownState::Paid; known as usize],
            expiry: Expiry::default(),
            next_n: known,
            schedule: None,
            phase_start_ns: 0,
            closed_loop: None,
            closed_until_ns: 0,
            backlog: VecDeque::new(),
            queries: VecDeque::new(),
            resend: BinaryHeap::new(),
            shards,
            cursor: 0,
            dirty: Vec::new(),
            measure: Measurements::new(0, 0),
            trace: None,
            failure: None,
            note: None,
        }
    }

    pub(super) fn links(&self) -> &[Rc<SiteLink>] {
        &self.links
    }

    /// Returns the nanoseconds since the session started.
    pub(super) fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn now_ms(&self, now_ns: u64) -> u64 {
        self.start_ms + now_ns / 1_000_000
    }

    /// Starts a phase whose schedule counts from `start`.
    pub(super) fn begin(&mut self, phase: &Phase, schedule: Schedule, start: Instant) {
        let start_ns = start.saturating_duration_since(self.start).as_nanos() as u64;
        let end_ns = start_ns + phase.duration.as_nanos() as u64;
        let from_ns = start_ns + phase.warmup.as_nanos() as u64;
        let length = if self.options.stops_early { Duration::ZERO } else { phase.duration };
        self.measure = Measurements::new(from_ns, end_ns)
            .with_series(start_ns, length + self.options.deadline);
        self.phase_start_ns = start_ns;
        self.note = None;
        self.trace = phase.traced.then(Vec::new);
        self.closed_loop = phase.closed_loop;
        self.closed_until_ns = end_ns;
        self.schedule = phase.closed_loop.is_none().then_some(schedule);
        self.known.reserve(phase.reserved_requests());
    }

    /// Starts to query these payments, at most `at_once` at a time.
    pub(super) fn begin_queries(&mut self, payments: &[u64], at_once: usize) {
        let now_ns = self.now_ns();
        self.measure = Measurements::new(now_ns, u64::MAX);
        self.trace = None;
        self.schedule = None;
        self.closed_loop = Some(at_once);
        self.closed_until_ns = 0;
        self.queries = payments.iter().copied().collect();
    }

    /// Registers the payments of an earlier run as open.
    pub(super) fn remember(&mut self, payments: impl Iterator<Item = u64>) {
        for k in payments {
            if self.known.len() as u64 <= k {
                self.known.resize(k as usize + 1, KnownState::Nothing);
            }
            self.known[k as usize] = KnownState::Open;
        }
    }

    /// Requests of the session that were planned so far.
    pub(super) fn planned(&self) -> u64 {
        self.next_n
    }

    /// Returns the payments whose known state matches `wanted`.
    pub(super) fn payments(&self, wanted: impl Fn(KnownState) -> bool) -> Vec<u64> {
        let known = self.known.iter().enumerate();
        known.filter(|(_, known)| wanted(**known)).map(|(k, _)| k as u64).collect()
    }

    /// Plans no more requests.
    pub(super) fn stop(&mut self) {
        self.schedule = None;
        self.closed_loop = None;
        self.queries.clear();
        let now_ns = self.now_ns();
        self.measure.end_at(now_ns);
        while let Some((n, planned_ns)) = self.backlog.pop_front() {
            self.not_sent(n, planned_ns);
        }
    }

    /// Whether every planned request has a response or has been abandoned.
    pub(super) fn is_done(&self) -> bool {
        let ended = self.schedule.as_ref().is_none_or(|schedule| schedule.peek().is_none())
            && self.closed_loop.is_none_or(|_| self.now_ns() >= self.closed_until_ns);
        ended && self.backlog.is_empty() && self.queries.is_empty() && self.slots.len() == 0
    }

    /// Abandons all requests in flight, and counts them as having no response.
    pub(super) fn abandon_all(&mut self) {
        let now_ns = self.now_ns();
        for (index, slot) in self.slots_where(|_| true) {
            self.abandon(index, &slot, now_ns);
        }
    }

    pub(super) fn take_measure(&mut self) -> Measurements {
        std::mem::replace(&mut self.measure, Measurements::new(0, 0))
    }

    /// Sends all due requests, as far as the links have capacity.
    pub(super) fn pump(&mut self) -> Result<(), Failure> {
        let now_ns = self.now_ns();
        self.end_throttles(now_ns);
        self.enqueue_due(now_ns);
        self.send_retries(now_ns);
        self.send_backlog(now_ns);
        self.fill_closed_loop(now_ns);
        self.send_queries(now_ns);
        self.wake_streams();
        self.failure.take().map_or(Ok(()), Err)
    }

    /// When the next request is due, as an offset into the phase.
    pub(super) fn next_due(&self) -> Option<u64> {
        self.schedule.as_ref().and_then(Schedule::peek)
    }

    fn enqueue_due(&mut self, now_ns: u64) {
        let elapsed_ns = now_ns.saturating_sub(self.phase_start_ns);
        let due = |schedule: &mut Schedule| {
            schedule.peek().filter(|offset| *offset <= elapsed_ns).inspect(|_| schedule.skip())
        };
        while let Some(offset) = self.schedule.as_mut().and_then(due) {
            let (n, planned_ns) = (self.next_n, self.phase_start_ns + offset);
            self.next_n += 1;
            self.known.push(KnownState::Nothing);
            if !self.is_ours(n) {
                continue;
            }
            self.measure.record_due(planned_ns, now_ns);
            if self.backlog.len() + self.slots.len() < self.options.in_flight_max {
                self.backlog.push_back((n, planned_ns));
            } else {
                self.not_sent(n, planned_ns);
            }
        }
    }

    /// Whether request `n` belongs to this part of the plan.
    fn is_ours(&self, n: u64) -> bool {
        let Part { index, count } = self.options.part;
        count == 1 || self.payment_of(n) % count == index
    }

    /// The payment that request `n` is about.
    fn payment_of(&self, n: u64) -> u64 {
        if self.plan.op(n) == Op::Pay { n } else { self.plan.target(n) }
    }

    fn send_retries(&mut self, now_ns: u64) {
        while let Some(&Reverse((due_ns, index, n))) = self.resend.peek() {
            if due_ns > now_ns {
                return;
            }
            let waiting = self.slots.get_mut(index, n).map(|slot| *slot);
            let Some(slot) = waiting.filter(|slot| slot.link == NO_LINK) else {
                // The request has since been completed, abandoned or sent.
                self.resend.pop();
                continue;
            };
            let k = self.payment(&slot);
            let Some(route) = self.route(k) else { return };
            self.resend.pop();
            self.resend_at(route, index, &slot, now_ns);
        }
    }

    /// Resends a request on the given link and stream.
    pub(super) fn resend_at(
        &mut self,
        route: (usize, usize),
        index: u32,
        slot: &Slot,
        now_ns: u64,
    ) {
        if !self.move_copy(route.0, index, slot, now_ns) {
            return;
        }
        if let Some(slot) = self.slots.get_mut(index, slot.n) {
            slot.link = route.0 as u16;
            if slot.attempt != Attempt::Follow {
                slot.attempt = Attempt::Retry;
                self.measure.resent += 1;
            }
        }
        self.write(route, index, slot, self.payment(slot), now_ns);
    }

    /// The payment that a request is about.
    pub(super) fn payment(&self, slot: &Slot) -> u64 {
        if slot.own { slot.n } else { self.plan.target(slot.n) }
    }

    fn send_backlog(&mut self, now_ns: u64) {
        while let Some(&(n, planned_ns)) = self.backlog.front() {
            if self.is_throttling && self.is_throttled(self.payment_of(n)) {
                self.measure.throttled(planned_ns);
                self.not_sent(n, planned_ns);
            } else if !self.send(n, planned_ns, now_ns) {
                if !self.options.rejects_excess {
                    return;
                }
                self.not_sent(n, planned_ns);
            }
            self.backlog.pop_front();
        }
    }

    fn fill_closed_loop(&mut self, now_ns: u64) {
        let Some(wanted) = self.closed_loop.filter(|_| now_ns < self.closed_until_ns) else {
            return;
        };
        while self.slots.len() < wanted {
            let n = self.next_n;
            if self.known.len() as u64 == n {
                self.known.push(KnownState::Nothing);
            }
            if self.is_ours(n) && !self.send(n, now_ns, now_ns) {
                return;
            }
            self.next_n += 1;
        }
    }

    fn send_queries(&mut self, now_ns: u64) {
        let at_once = self.closed_loop.unwrap_or(0);
        while let Some(&k) = self.queries.front() {
            if self.slots.len() >= at_once || !self.transmit(k, Op::Query, k, now_ns, now_ns) {
                return;
            }
            self.queries.pop_front();
        }
    }

    /// Sends or skips request `n`. Returns false if there is no capacity yet.
    fn send(&mut self, n: u64, planned_ns: u64, now_ns: u64) -> bool {
        let op = self.plan.op(n);
        let k = if op == Op::Pay { n } else { self.plan.target(n) };
        let known = self.known.get(k as usize).copied().unwrap_or(KnownState::Nothing);
        // This would create the payment, but with the original's expiry.
        let is_too_late = (op, known) == (Op::Duplicate, KnownState::Rejected)
            && self.expiry.is_near(self.plan.params(), k, self.now_ms(now_ns));
        if !known.allows(op) || is_too_late {
            self.measure.skipped(planned_ns);
            return true;
        }
        if !self.transmit(n, op, k, planned_ns, now_ns) {
            return false;
        }
        if let Some(known) = self.known.get_mut(k as usize) {
            known.sent(op);
        }
        true
    }

    /// Sends a request. Returns false if there is no capacity.
    fn transmit(&mut self, n: u64, op: Op, k: u64, planned_ns: u64, now_ns: u64) -> bool {
        if self.slots.is_full() || self.is_throttling && self.is_throttled(k) {
            return false;
        }
        let Some(route) = self.route(k) else { return false };
        let link = route.0 as u16;
        let slot =
            Slot { n, planned_ns, sent_ns: now_ns, op, own: n == k, link, attempt: Attempt::First };
        let Some(index) = self.slots.insert(slot) else { return false };
        self.measure.sent(slot.sample());
        if self.sites.is_some() {
            let shard = self.shard(k);
            self.sites.iter_mut().for_each(|sites| sites.begin(index, shard, now_ns));
        }
        self.write(route, index, &slot, k, now_ns);
        true
    }

    /// Chooses the link and stream for a request about payment `k`. A batch keeps them while they
    /// have capacity, so that it leaves in one write.
    fn route(&self, k: u64) -> Option<(usize, usize)> {
        match &self.sites {
            None => self.links().iter().enumerate().find_map(|(offset, _)| self.route_at(offset)),
            Some(sites) => self.route_among(sites, self.shard(k), 0),
        }
    }

    /// Returns the link and stream `offset` steps ahead in the round robin, unless they are full.
    pub(super) fn route_at(&self, offset: usize) -> Option<(usize, usize)> {
        let count = self.links.len();
        let link_id = (self.cursor + offset) % count;
        let link = &self.links[link_id];
        let stream = (self.cursor / count) % link.streams.len();
        let fits = link.has_capacity() && link.streams[stream].buffer.borrow().len() <= STREAM_FULL;
        fits.then_some((link_id, stream))
    }

    /// The shard of payment `k`.
    pub(super) fn shard(&self, k: u64) -> u16 {
        let merchant = self.encoder.merchant(self.plan.merchant(k));
        merchant.id.shard(self.shards)
    }

    fn write(
        &mut self,
        (link_id, stream): (usize, usize),
        index: u32,
        slot: &Slot,
        k: u64,
        now_ns: u64,
    ) {
        if let Some(sites) = &mut self.sites {
            sites.wrote(link_id, now_ns);
        }
        let timestamp_ms = self.now_ms(slot.sent_ns);
        let expire_ms = self.expiry.of(self.plan.params(), k, timestamp_ms);
        let link = &self.links[link_id];
        link.in_flight.set(link.in_flight.get() + 1);
        let mut buffer = link.streams[stream].buffer.borrow_mut();
        if buffer.is_empty() {
            self.dirty.push((link_id, stream));
        }
        let request = (slot.n, slot.op, k);
        let id = correlation(index, slot.n);
        self.encoder.request(&self.plan, request, id, timestamp_ms, expire_ms, &mut buffer);
        if buffer.len() > STREAM_BATCH {
            self.cursor = self.cursor.wrapping_add(1);
        }
    }

    fn wake_streams(&mut self) {
        for (link, stream) in self.dirty.drain(..) {
            self.links[link].wake(stream);
        }
        self.cursor = self.cursor.wrapping_add(1);
    }

    /// Writes the buffered acknowledgements to their log.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        if let Some(acks) = &mut self.acks {
            acks.flush()?;
        }
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Flushes early. Returns false on failure, which ends the phase.
    pub(super) fn try_flush(&mut self) -> bool {
        let flushed = self.flush();
        let written = flushed.is_ok();
        self.defer_failure(|_| flushed);
        written
    }

    /// Schedules a request to be resent at `due_ns`.
    pub(super) fn send_later(&mut self, index: u32, slot: &Slot, due_ns: u64) {
        if let Some(slot) = self.slots.get_mut(index, slot.n) {
            slot.link = NO_LINK;
        }
        self.resend.push(Reverse((due_ns, index, slot.n)));
    }

    /// Sends waiting requests, for which a batch of responses may have freed capacity.
    pub(super) fn after_responses(&mut self) {
        if self.closed_loop.is_some()
            || !self.queries.is_empty()
            || !self.backlog.is_empty()
            || !self.resend.is_empty()
        {
            self.defer_failure(|state| state.pump());
        }
    }

    /// Sends waiting requests after a link has connected.
    pub(super) fn link_up(&mut self) {
        self.defer_failure(|state| state.pump());
    }

    /// Resends the requests of a lost link, byte for byte.
    pub(super) fn link_lost(&mut self, link_id: usize) {
        let now_ns = self.now_ns();
        let lost = self.slots_where(|slot| usize::from(slot.link) == link_id);
        for (index, slot) in lost {
            if !self.fall_back_to_copy(index, &slot) {
                self.send_later(index, &slot, now_ns);
            }
        }
        self.forget_link(link_id);
        self.defer_failure(|state| state.pump());
    }

    /// Calls `run`, and stores any failure so that the next `pump` ends the phase.
    pub(super) fn defer_failure(&mut self, run: impl FnOnce(&mut Self) -> Result<(), Failure>) {
        if let Err(failure) = run(self) {
            self.failure = Some(failure);
        }
    }

    /// Returns the requests in flight that match `wanted`, with their slot indexes.
    pub(super) fn slots_where(&self, wanted: impl Fn(&Slot) -> bool) -> Vec<(u32, Slot)> {
        let found = self.slots.iter().filter(|(_, slot)| wanted(slot));
        found.map(|(index, slot)| (index, *slot)).collect()
    }

    pub(super) fn deadline(&self, slot: &Slot) -> u64 {
        match slot.attempt {
            Attempt::Follow => slot.sent_ns + self.options.follow.as_nanos() as u64,
            _ => slot.planned_ns + self.options.deadline.as_nanos() as u64,
        }
    }

    /// Handles silent sites, abandons requests past their deadline, and flushes acknowledgements.
    pub(super) fn sweep(&mut self) -> Result<(), Failure> {
        let now_ns = self.now_ns();
        if let Some(series) = &mut self.measure.series {
            series.record_gauges(now_ns, self.slots.len(), self.backlog.len());
        }
        self.watch_sites(now_ns);
        let expired = self.slots_where(|slot| self.deadline(slot) <= now_ns);
        for (index, slot) in expired {
            self.abandon(index, &slot, now_ns);
        }
        let deadline_ns = self.options.deadline.as_nanos() as u64;
        while self.backlog.front().is_some_and(|(_, planned)| planned + deadline_ns <= now_ns) {
            if let Some((n, planned_ns)) = self.backlog.pop_front() {
                self.not_sent(n, planned_ns);
            }
        }
        self.pump()?;
        self.flush()
    }

    /// Counts a planned request that will never be sent.
    fn not_sent(&mut self, n: u64, planned_ns: u64) {
        let (op, now_ns) = (self.plan.op(n), self.now_ns());
        self.measure.not_sent(op, planned_ns);
        self.trace(op, self.plan.target(n), planned_ns, End::NotSent, false, now_ns);
    }

    fn trace(&mut self, op: Op, k: u64, planned_ns: u64, end: End, is_payable: bool, done_ns: u64) {
        if self.trace.is_none() {
            return;
        }
        let shard = self.shard(k);
        let since = |ns: u64| ns.saturating_sub(self.phase_start_ns);
        let (planned_ns, done_ns) = (since(planned_ns), since(done_ns));
        let method = self.plan.method(k);
        let done =
            TraceEntry { planned_ns, done_ns, shard, payment: k, method, op, end, is_payable };
        self.trace.iter_mut().for_each(|trace| trace.push(done));
    }

    pub(super) fn take_trace(&mut self) -> Vec<TraceEntry> {
        self.trace.take().unwrap_or_default()
    }

    fn abandon(&mut self, index: u32, slot: &Slot, now_ns: u64) {
        if let Some(link) = self.links.get(usize::from(slot.link)) {
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        }
        self.forget_copy(index);
        self.slots.remove(index);
        if slot.attempt == Attempt::Follow {
            return self.measure.end_sale(slot.planned_ns, Sale::OVERDUE, now_ns);
        }
        self.measure.timed_out(slot.sample());
        self.trace(slot.op, self.payment(slot), slot.planned_ns, End::TimedOut, false, now_ns);
        let requery = slot.own && slot.op == Op::Query;
        let flags = flag::UNKNOWN | if requery { flag::REQUERY } else { 0 };
        let unknown = SiteResponse::bare(Code::Ok);
        self.record(slot.n, &unknown, now_ns, flags);
    }

    /// Shows the drill's action in the live view.
    pub(super) fn note(&mut self, text: String) {
        self.note = Some(text);
    }

    /// Closes a second of the live view.
    pub(super) fn close_second(&mut self, at_s: u64, duration: Option<Duration>) -> Frame {
        Frame {
            in_flight: self.slots.len(),
            waiting: self.backlog.len(),
            connected: self.links.iter().any(|link| link.is_up()),
            note: self.note.clone(),
            ..self.measure.frame(at_s, duration)
        }
    }
}

/// The maximum length of a phase, which guards against typing errors.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(7 * 86_400);
