//! The state that every HTTPS simulator has: its book and ledger, fault plan and counters.

use super::bill::Downloads;
use super::book::{Book, BookIndex, Terms};
use super::entry::{State, Transition};
use super::hash64;
use super::ledger::Ledger;
use super::message::{Callback, Now, Reaction, Reply, Request};
use super::payer::offers::Offers;
use super::plan::{WebFaults, hit, stream};
use super::quota::{self, Class, LoggedRequest, Usage};
use super::reject;
use super::server::down::DownMode;
use crate::FaultArgs;
use crate::faults::{Faults, Injected, RateCounter};
use crate::pending::STEP_MS;
use crate::test_values::TestValue;
use crate::workers::Workers;
use loadgen_common::Failure;
use loadgen_common::latency::Latency;
use loadgen_common::rng::Stream;
use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// Counters for the summary at exit. Each provider updates the first three.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) rejected: u64,
    pub(crate) unsigned: u64,
    pub(crate) reversed_early: u64,
    requests: u64,
    lost: u64,
    flawed: u64,
    callbacks: u64,
    callbacks_rejected: u64,
    forged: u64,
    forged_accepted: u64,
}

/// One request's time and injected faults. Each provider maps the faults to its own error codes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exchange {
    pub(crate) now_ms: u64,
    /// The provider is unavailable, and executes nothing.
    pub(crate) unavailable: bool,
    /// The request exceeds the rate limit or a quota, and is not executed.
    pub(crate) limited: bool,
    /// Random bits that choose the flaw of the response's signature.
    pub(crate) bad_signature: Option<u64>,
    /// A new payment or refund is executed, but the response is an internal error.
    pub(crate) system_error: bool,
    /// A new payment is executed, but gets the response to a duplicate.
    pub(crate) duplicated: bool,
    /// The response to a barcode payment reports a wrong amount.
    pub(crate) wrong_amount: bool,
    /// Random bits derived from the order or refund ID, to choose among equivalent responses.
    pub(crate) bits: u64,
    injected: Injected,
    /// Random bits of this request, which differ for its retry.
    draw: u64,
    rejected: Option<reject::Mode>,
    /// The time since the fault plan was loaded.
    elapsed: Duration,
    /// Whether losing the request or its response closes the connection, as it does in half the
    /// cases.
    closes: bool,
}

impl Exchange {
    /// Returns when the merchant gets a valid response to a new order, or `None` if it gets none.
    pub(crate) fn delivered_ms(&self) -> Option<u64> {
        let hidden = self.system_error || self.duplicated;
        let arrives = !self.injected.reply_lost && self.bad_signature.is_none() && !hidden;
        arrives.then_some(self.now_ms + self.injected.delay_ns / 1_000_000)
    }
}

/// The provider-independent state of a simulator whose orders have the terms `T`.
pub(crate) struct SimBase<T> {
    pub(crate) book: Book<T>,
    ledger: Ledger,
    pub(crate) faults: Faults,
    pub(crate) plan: WebFaults,
    /// All fault options, including those that only one provider has.
    pub(crate) args: FaultArgs,
    rate: RateCounter,
    workers: Workers,
    usage: Usage,
    request_log: Option<Ledger>,
    start: Instant,
    /// Request counts by the hash of the order or refund ID.
    request_counts: HashMap<u64, u32>,
    /// When each refund first lacked funds, in Unix milliseconds, by the hash of its ID.
    unfunded: HashMap<u64, u64>,
    /// Callbacks that have not been sent yet.
    pub(crate) callbacks: Vec<Callback>,
    pub(crate) downloads: Downloads,
    pub(crate) offers: Offers,
    /// The URL scheme of the simulator's addresses.
    pub(super) scheme: &'static str,
    pub(crate) counters: Counters,
    /// The time from sending a callback until the merchant accepts it.
    callback_latency: Latency,
    pub(super) failure: Option<Failure>,
}

impl<T: Terms> SimBase<T> {
    /// Rebuilds the book from the ledger that `dir` has for this kind of provider.
    pub(crate) fn open(
        dir: &Path,
        kind: &str,
        plan: &FaultArgs,
        seed: u64,
    ) -> Result<Self, Failure> {
        let mut book = Book::new();
        let ledger = Ledger::open(dir, kind, |entry| book.apply(&entry))?;
        let open_log = || Ledger::open(dir, &quota::log_name(kind), |_: LoggedRequest| {});
        Ok(Self {
            book,
            ledger,
            faults: plan.faults(seed),
            plan: plan.web.clone(),
            args: plan.clone(),
            rate: RateCounter::default(),
            workers: Workers::default(),
            usage: Usage::default(),
            request_log: plan.web.log_requests.then(open_log).transpose()?,
            start: Instant::now(),
            request_counts: HashMap::new(),
            unfunded: HashMap::new(),
            callbacks: Vec::new(),
            downloads: Downloads::default(),
            offers: Offers::default(),
            scheme: "https",
            counters: Counters::default(),
            callback_latency: Latency::small(),
            failure: None,
        })
    }

    /// Switches to a new fault plan.
    pub(crate) fn replan(&mut self, plan: &FaultArgs, seed: u64) {
        (self.faults, self.plan) = (plan.faults(seed), plan.web.clone());
        (self.args, self.start, self.usage) = (plan.clone(), Instant::now(), Usage::default());
    }

    /// Returns the simulator's origin as the sender of a request addressed it.
    pub(crate) fn origin(&self, request: &Request<'_>) -> String {
        format!("{}://{}", self.scheme, request.header("host"))
    }

    /// Returns which platform certificate signs now, counted from 1.
    pub(crate) fn newest_certificate(&self) -> u32 {
        let rotated = self.plan.rotate_at.is_some_and(|at| self.start.elapsed().as_secs() >= at);
        self.plan.platform_certificate.saturating_add(rotated.into())
    }

    /// Returns how an address (counted from 1) fails now, if at all.
    pub(super) fn down(&self, address: usize) -> Option<DownMode> {
        self.plan.down.iter().find_map(|down| down.mode_at(address, self.start.elapsed()))
    }

    /// Scales one of the provider's waiting times down by `--time-lapse`.
    pub(crate) fn scaled_ms(&self, wait_ms: u64) -> u64 {
        wait_ms / u64::from(self.plan.time_lapse)
    }

    /// Writes the changes to the ledger; false if that failed, now or before.
    pub(crate) fn flush(&mut self) -> bool {
        self.book.changes.drain(..).for_each(|entry| self.ledger.push(&entry));
        if self.failure.is_none() {
            let requests = self.request_log.as_mut().map_or(Ok(()), Ledger::flush);
            self.failure = self.ledger.flush().and(requests).err();
        }
        self.failure.is_none()
    }

    /// Draws the faults for a `call` about the order or refund `id`, and applies due transitions.
    ///
    /// # Errors
    /// The request is lost.
    pub(crate) fn begin(&mut self, call: &str, id: &str, now: Now) -> Result<Exchange, Reaction> {
        self.counters.requests += 1;
        let elapsed = now.at.duration_since(self.start);
        let (seed, id) = (self.faults.seed, hash64(id.as_bytes()));
        let mut count = 0;
        if self.faults.needs_counts() || self.plan.bad_signature > 0.0 || self.plan.reject.is_some()
        {
            let seen = self.request_counts.entry(id).or_default();
            count = *seen;
            *seen += 1;
        }
        let request = id ^ hash64(call.as_bytes());
        let draw = Stream::new(seed, stream::KINDS).draw(request ^ u64::from(count));
        let (injected, closes) = (self.faults.draw(request, count, elapsed), draw & 1 == 0);
        let injected = self.workers.serve(self.faults.workers, injected, now.at);
        if injected.request_lost {
            self.counters.lost += 1;
            return Err(Reaction::Lost { closes });
        }
        self.book.advance(now.unix_ms);
        let (plan, unavailable) = (&self.plan, self.faults.is_unavailable(elapsed));
        let flawed = hit(seed, stream::BAD_SIGNATURE, draw, plan.bad_signature);
        Ok(Exchange {
            now_ms: now.unix_ms,
            unavailable,
            limited: !unavailable && self.rate.is_over(self.faults.rate_limit, elapsed),
            bad_signature: flawed.then_some(draw),
            system_error: hit(seed, stream::SYSTEM_ERROR, id, plan.system_error),
            duplicated: hit(seed, stream::DUPLICATED, id, plan.heard_twice),
            wrong_amount: injected.wrong_amount,
            bits: Stream::new(seed, stream::KINDS).draw(id),
            injected,
            draw,
            rejected: None,
            elapsed,
            closes,
        })
    }

    /// Counts a valid request about `id` against the account's quota, unless `--reject` hits it.
    pub(crate) fn meter(&mut self, exchange: &mut Exchange, class: Class, account: &str, id: &str) {
        let reject = self.plan.reject.filter(|it| {
            it.class.is_none_or(|only| only == class)
                && hit(self.faults.seed, stream::REJECTED, exchange.draw, it.share)
        });
        exchange.rejected = reject.map(|it| it.mode);
        exchange.limited |= reject.is_some()
            || !exchange.unavailable
                && self.usage.exceeds(&self.plan.quota, class, account, exchange.elapsed);
        if let Some(log) = &mut self.request_log {
            let (at_ms, throttled) = (exchange.now_ms, exchange.limited);
            log.push(&LoggedRequest { at_ms, class, id: id.to_owned(), throttled });
        }
    }

    /// Loses the response to a new payment if its test value says so.
    pub(crate) fn apply_test_value(&self, exchange: &mut Exchange, terms: &T) {
        if self.args.test_value(terms.total()) == Some(TestValue::ResponseLost)
            && self.book.find_order(terms.account().0, terms.id()).is_none()
        {
            (exchange.injected.reply_lost, exchange.closes) = (true, true);
        }
    }

    /// Flushes the ledger, and returns the reply unless a fault drops it.
    pub(crate) fn finish(&mut self, exchange: &Exchange, reply: Reply) -> Reaction {
        if !self.flush() || exchange.injected.reply_lost {
            self.counters.lost += 1;
            return Reaction::Lost { closes: exchange.closes };
        }
        self.counters.flawed += u64::from(exchange.bad_signature.is_some());
        let delay = Duration::from_nanos(exchange.injected.delay_ns);
        match exchange.rejected {
            Some(mode) => mode.apply(reply, delay),
            None => Reaction::Reply(reply, delay),
        }
    }

    /// Draws the scheduled transitions of a new refund that does not complete at once.
    pub(crate) fn schedule_refund(&self, order: u32, hash: u64, now_ms: u64) -> Vec<Transition> {
        let (seed, plan) = (self.faults.seed, &self.plan);
        let steps = self.faults.refund(hash).map_or(1, |wait| u64::from(wait.steps));
        let end_ms = now_ms + steps * STEP_MS;
        let streams = (stream::ABNORMAL, stream::ABNORMAL_TIMES);
        let abnormal = plan.refund_abnormal.and_then(|slow| slow.steps(seed, streams, hash));
        if let Some(steps) = abnormal {
            return vec![(end_ms, State::Abnormal), (end_ms + steps * STEP_MS, State::Success)];
        }
        let closed = self.closes_refund(order, hash);
        vec![(end_ms, if closed { State::Closed } else { State::Success })]
    }

    /// Whether a new refund of an order fails.
    pub(crate) fn closes_refund(&self, order: u32, hash: u64) -> bool {
        self.args.test_value(self.book.order(order).terms.total()) == Some(TestValue::RefundFailed)
            || hit(self.faults.seed, stream::CLOSED, hash, self.plan.refund_closed)
    }

    /// Whether the merchant has no money for a refund yet.
    pub(crate) fn is_unfunded(&mut self, hash: u64, now_ms: u64) -> bool {
        let streams = (stream::UNFUNDED, stream::UNFUNDED_TIMES);
        let Some(slow) = self.plan.refund_unfunded else { return false };
        let Some(steps) = slow.steps(self.faults.seed, streams, hash) else { return false };
        let since_ms = *self.unfunded.entry(hash).or_insert(now_ms);
        now_ms < since_ms + steps * STEP_MS
    }

    /// Returns random bits that select a flaw, if this order is to get a forged "paid" callback.
    pub(crate) fn draw_forgery(&self, hash: u64) -> Option<u64> {
        let seed = self.faults.seed;
        hit(seed, stream::FORGED, hash, self.plan.notice_forged)
            .then(|| Stream::new(seed, stream::FORGED_KINDS).draw(hash))
    }

    /// Takes the queued callbacks, each with the time at which to send it.
    pub(super) fn take_callbacks(&mut self, now: Instant) -> Vec<(Instant, Callback)> {
        let mut outgoing = Vec::new();
        for callback in std::mem::take(&mut self.callbacks) {
            if let (BookIndex::Order(at), Some(nth)) = (callback.index, self.plan.notice_never)
                && (at + 1).is_multiple_of(nth)
            {
                continue;
            }
            let hit = |stream, share| hit(self.faults.seed, stream, callback.hash, share);
            let late = self.plan.notice_late.filter(|late| hit(stream::CALLBACK_LATE, late.share));
            // A callback must not overtake the charges that still queue.
            let queued = self.workers.wait(self.faults.workers, now);
            let due = now + queued + Duration::from_nanos(late.map_or(0, |late| late.delay_ns));
            if hit(stream::CALLBACK_TWICE, self.faults.duplicate) {
                outgoing.push((due, callback.clone()));
            }
            outgoing.push((due, callback));
        }
        outgoing
    }

    /// Whether all attempts of a callback are signed with the suite that its merchant does not use.
    pub(crate) fn has_other_suite(&self, callback: &Callback) -> bool {
        hit(self.faults.seed, stream::OTHER_SUITE, callback.hash, self.plan.other_suite)
    }

    /// Whether a callback's next attempt gets lost.
    pub(super) fn loses(&self, callback: &Callback, now: Instant) -> bool {
        let hash = callback.hash ^ u64::from(callback.tries) << 48;
        hit(self.faults.seed, stream::CALLBACK_LOST, hash, self.plan.notice_lost)
            || self.faults.is_in_outage(now.duration_since(self.start))
    }

    /// Records whether and how fast the merchant accepted a callback.
    pub(super) fn record_delivery(&mut self, callback: &Callback, latency: Option<Duration>) {
        let accepted = latency
            .inspect(|latency| self.callback_latency.record(latency.as_nanos() as u64))
            .is_some();
        let counters = &mut self.counters;
        if callback.forged.is_some() {
            counters.forged += 1;
            counters.forged_accepted += u64::from(accepted);
        } else {
            counters.callbacks += u64::from(accepted);
            counters.callbacks_rejected += u64::from(!accepted);
        }
    }

    /// Prints the summary at exit.
    pub(super) fn print(&self) {
        let it = &self.counters;
        let (orders, refunds) = self.book.len();
        println!(
            "requests: {}; rejected {}, of these badly signed {}\n\
             faults: lost {}, badly signed responses {}; reversed within 15 s {}\n\
             callbacks: accepted {}, not accepted {}; forged {}, of these ACCEPTED {}\n\
             book: {orders} orders, {refunds} refunds",
            it.requests,
            it.rejected,
            it.unsigned,
            it.lost,
            it.flawed,
            it.reversed_early,
            it.callbacks,
            it.callbacks_rejected,
            it.forged,
            it.forged_accepted,
        );
        if it.callbacks > 0 {
            let ms = |share| self.callback_latency.quantile(share).unwrap_or(0) as f64 / 1e6;
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(ms);
            println!("callback latency: p50 {p50:.1} ms, p99 {p99:.1} ms, longest {max:.1} ms");
        }
    }
}
