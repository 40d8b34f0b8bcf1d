//! The driver, which sends a plan's requests to the sites over QUIC when they are due, and reads
//! the responses.
//!
//! It runs on one thread, which a timer (the pacer) wakes. `state` makes the decisions, `link` owns
//! the connections, and `slots` holds the requests in flight.

#[cfg(test)]
mod cluster_tests;
mod events;
mod growth;
mod known;
mod link;
mod multi;
mod response;
mod sites;
mod slots;
mod state;
#[cfg(test)]
mod tests;
mod throttle;

use crate::acks::AckWriter;
use crate::measure::Measurements;
use crate::measure::host::{CpuTimes, Host};
use crate::measure::live::{Progress, View};
use crate::measure::series::Timeline;
use crate::measure::trace::TraceEntry;
use crate::pace::{Pace, Pacer, Pacing};
use crate::plan::Plan;
use crate::plan::encode::Encoder;
use crate::plan::schedule::{Arrival, Schedule};
pub use events::EventCounts;
pub(crate) use known::Expiry;
pub use known::KnownState;
use link::SiteLink;
use loadgen_common::config::{GatewayFile, SiteEntry};
use loadgen_common::tls::{self, ALPN_GATEWAY, Credentials};
use loadgen_common::{Failure, Stop, Watch, interrupt, output};
pub use response::SiteResponse;
use state::State;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

pub(crate) use slots::IN_FLIGHT_LIMIT;
pub(crate) use state::DURATION_MAX;

/// The driver's settings.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of connections, spread over the sites. Each site gets at least one.
    pub connections: usize,
    /// The limit per site up to which connections are added on demand, or `None` to add none.
    pub grow_to: Option<usize>,
    /// The number of streams per connection.
    pub streams: usize,
    /// The maximum number of requests in flight or waiting to be sent.
    pub in_flight_max: usize,
    /// Whether to send and queue requests even beyond a site's throttle.
    pub ignores_throttle: bool,
    /// Whether to reject a request when its connection is full, as the client libraries do.
    pub rejects_excess: bool,
    /// How long to wait for a response before the outcome counts as unknown.
    pub deadline: Duration,
    /// How long after its first send a `PROCESSING` payment is retried to get its outcome.
    pub follow: Duration,
    /// How the pacer waits.
    pub pace: Pace,
    /// The interval between the pacer's batches.
    pub tick: Duration,
    /// The part of the plan that this driver sends.
    pub part: Part,
    /// Whether phases may be stopped long before their nominal duration, as in a drill.
    pub stops_early: bool,
    /// Whether to subscribe to outcome events at every site.
    pub events: bool,
}

impl Options {
    /// How a phase is paced.
    pub(crate) fn pacing(&self, phase: &Phase) -> Pacing {
        let (watch_from, watch_until) = (phase.warmup, phase.duration);
        Pacing { pace: self.pace, tick: self.tick, watch_from, watch_until }
    }
}

/// One worker's share of the plan. Requests and times do not depend on the number of workers. All
/// requests about a payment go to the worker that has the payment.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    /// The worker's index, from 0.
    pub(crate) index: u64,
    /// The number of workers.
    pub(crate) count: u64,
}

impl Part {
    /// The whole plan.
    pub const ALL: Self = Self { index: 0, count: 1 };
}

/// A period of load with one set of parameters.
#[derive(Clone, Debug)]
pub struct Phase {
    /// How requests arrive.
    pub arrival: Arrival,
    /// Requests per second.
    pub rate: f64,
    /// The length of the phase, including the warm-up.
    pub duration: Duration,
    /// The initial part that is not measured.
    pub warmup: Duration,
    /// For a closed loop, the number of requests to keep in flight. It replaces `rate`.
    pub closed_loop: Option<usize>,
    /// The progress display.
    pub live: Progress,
    /// Whether to keep the outcome of every request.
    pub traced: bool,
}

impl Phase {
    /// The requests to reserve memory for. It is bounded, because a long run may be stopped early.
    pub(crate) fn reserved_requests(&self) -> usize {
        (self.arrival.expected(self.rate, self.duration) as usize).min(64 << 20)
    }
}

/// The result of a phase.
pub struct Outcome {
    /// The counters and latencies of the whole phase.
    pub measure: Measurements,
    /// The outcome of every request, if the phase was traced.
    pub trace: Vec<TraceEntry>,
    /// The measurements over time.
    pub timeline: Timeline,
    /// When the phase began.
    pub start: Instant,
    /// CPU seconds of this process.
    pub cpu_s: f64,
    /// Steal time and stalls of the host.
    pub host: Host,
    /// Whether it was stopped before its end.
    pub interrupted: bool,
}

const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const KEEP_ALIVE: Duration = Duration::from_millis(100);
/// How long to wait for all sites before a majority is enough.
const CONNECT_ALL_WAIT: Duration = Duration::from_secs(2);
/// Longest wait for the first connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of periodic work, which determines how soon a silent site is detected.
const HOUSEKEEPING: Duration = Duration::from_millis(10);

/// The maximum number of queries in flight during a bulk query.
const QUERIES_AT_ONCE: usize = 1_000;
/// The pause before payments that are still open are queried again.
const REQUERY_PAUSE: Duration = Duration::from_millis(200);

/// A gateway's connections to the sites, over which phases run one after the other.
pub struct Session {
    state: Rc<RefCell<State>>,
    client: quinn::ClientConfig,
    sites: Vec<SiteEntry>,
    options: Options,
    seed: u64,
}

impl Session {
    /// Connects to every site; must run in a [`tokio::task::LocalSet`].
    pub async fn connect(
        gateway: &GatewayFile,
        plan: Rc<Plan>,
        encoder: Encoder,
        acks: Option<AckWriter>,
        options: Options,
    ) -> Result<Self, Failure> {
        let session = Self::open(gateway, plan, encoder, acks, options)?;
        Watch::new().unless_interrupted("start-up", session.wait_connected()).await?;
        Ok(session)
    }

    /// As [`Session::connect`], but connects in the background.
    pub fn open(
        gateway: &GatewayFile,
        plan: Rc<Plan>,
        encoder: Encoder,
        acks: Option<AckWriter>,
        options: Options,
    ) -> Result<Self, Failure> {
        let credentials = Credentials::load(&gateway.cert, &gateway.key, &gateway.ca)?;
        let transport = tls::transport(0, 4, IDLE_TIMEOUT, Some(KEEP_ALIVE));
        let client = credentials.client(ALPN_GATEWAY, transport)?;
        let seed = plan.params().seed;
        let sites: &[SiteEntry] = &gateway.sites;
        let links = (0..options.connections.max(sites.len()))
            .map(|index| SiteLink::new(index, &sites[index % sites.len()], options.streams))
            .collect();
        let state = State::new(plan, encoder, acks, links, gateway.shards, options);
        let state = Rc::new(RefCell::new(state));
        for (index, link) in state.borrow().links().iter().enumerate() {
            // One subscription per site is enough, because subscriptions share the events.
            link.subscribes.set(options.events && index < sites.len());
            link.keep_connected(&state, &client);
        }
        Ok(Self { state, client, sites: sites.to_vec(), options, seed })
    }

    /// Waits a few seconds for connections to a majority of the sites.
    pub async fn wait_connected(&self) -> Result<(), Failure> {
        let started = Instant::now();
        loop {
            let (up, all, error) = {
                let state = self.state.borrow();
                let up = state.links().iter().filter(|link| link.is_up()).count();
                (up, state.links().len(), state.links().iter().find_map(|link| link.last_error()))
            };
            // A majority of the sites can serve everything, so the rest get only a short wait.
            let majority = self.state.borrow().sites.is_some() && up * 2 > all;
            if up == all || majority && started.elapsed() > CONNECT_ALL_WAIT {
                return Ok(());
            }
            if started.elapsed() > CONNECT_TIMEOUT {
                let hint = hint(error.as_ref().is_some_and(|error| error.is_tls));
                let reason = error.map_or_else(|| "no response".to_owned(), |error| error.text);
                return Err(Failure::environment(format_args!(
                    "cannot connect to a majority of sites within {} s: {reason}; {hint}",
                    CONNECT_TIMEOUT.as_secs()
                )));
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Runs a phase until every request has a response or has timed out. `stop` ends it early.
    pub async fn run(&self, phase: &Phase, stop: &Stop) -> Result<Outcome, Failure> {
        let (outcome, ended) = self.drive(phase, stop).await?;
        ended.map(|()| outcome)
    }

    /// As [`Session::run`], but a failure in mid-phase is returned with the outcome so far.
    pub async fn drive(
        &self,
        phase: &Phase,
        stop: &Stop,
    ) -> Result<(Outcome, Result<(), Failure>), Failure> {
        let cpu_before = cpu_seconds();
        let start = Instant::now();
        let schedule = Schedule::new(phase.arrival.clone(), phase.rate, phase.duration, self.seed);
        let pacer = match phase.closed_loop {
            Some(_) => None,
            None => Some(
                Pacer::start(&schedule, start, self.options.pacing(phase)).map_err(cannot_pace)?,
            ),
        };
        self.state.borrow_mut().begin(phase, schedule, start);
        let mut ended = self.state.borrow_mut().pump();
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        housekeeping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut interrupted, mut second) = (false, 0);
        let mut view = View::new(phase.live);
        let (mut before, mut after) = (None, None);
        while ended.is_ok() {
            tokio::select! {
                biased;
                () = due(pacer.as_ref()) => ended = self.pump(pacer.as_ref()),
                () = stop.notified() => {
                    self.state.borrow_mut().stop();
                    // A second stop abandons the open requests.
                    if std::mem::replace(&mut interrupted, true) {
                        self.state.borrow_mut().abandon_all();
                    }
                }
                _ = housekeeping.tick() => {
                    self.grow();
                    let mut state = self.state.borrow_mut();
                    ended = state.sweep();
                    let elapsed = start.elapsed();
                    if before.is_none() && elapsed >= phase.warmup {
                        before = Some(CpuTimes::read());
                    }
                    if after.is_none() && elapsed >= phase.duration {
                        after = Some(CpuTimes::read());
                    }
                    if elapsed.as_secs() > second {
                        second = elapsed.as_secs();
                        // A drill stops its phase long before the nominal duration.
                        let duration = (!phase.traced).then_some(phase.duration);
                        view.show(&state.close_second(second, duration));
                        output::stop_if_lost();
                    }
                    if state.is_done() {
                        break;
                    }
                }
            }
        }
        if ended.is_err() {
            interrupted = true;
            self.state.borrow_mut().stop();
            self.state.borrow_mut().abandon_all();
        }
        let after = after.unwrap_or_else(CpuTimes::read);
        let host = Host::new(before.flatten(), after, pacer.map(Pacer::finish));
        let flushed = self.state.borrow_mut().flush();
        let mut measure = self.state.borrow_mut().take_measure();
        let timeline = measure.series.take().unwrap_or_default();
        let trace = self.state.borrow_mut().take_trace();
        let cpu_s = cpu_seconds() - cpu_before;
        let outcome = Outcome { measure, trace, timeline, start, cpu_s, host, interrupted };
        Ok((outcome, ended.and(flushed)))
    }

    /// Sends the due requests and sets the pacer for the next one.
    fn pump(&self, pacer: Option<&Pacer>) -> Result<(), Failure> {
        let mut state = self.state.borrow_mut();
        state.pump()?;
        pacer.map_or(Ok(()), |pacer| pacer.wait_for(state.next_due()).map_err(cannot_pace))
    }

    /// Changes [`Options::follow`].
    pub fn set_follow(&self, limit: Duration) {
        self.state.borrow_mut().options.follow = limit;
    }

    /// Shows a note about the current fault in the live view.
    pub fn note(&self, text: String) {
        self.state.borrow_mut().note(text);
    }

    /// The time by the clock of the acknowledgement log.
    pub fn now_us(&self) -> u64 {
        self.state.borrow().now_ns() / 1_000
    }

    /// Returns the session's current options.
    pub fn options(&self) -> Options {
        self.state.borrow().options
    }

    /// Requests of the session that were planned so far.
    pub fn planned(&self) -> u64 {
        self.state.borrow().planned()
    }

    /// Returns how many changes of leader the sites have announced in this phase.
    pub fn leader_changes(&self) -> u64 {
        self.state.borrow().measure.leader_changes
    }

    /// The session's payments whose known state matches `wanted`.
    pub fn payments(&self, wanted: impl Fn(KnownState) -> bool) -> Vec<u64> {
        self.state.borrow().payments(wanted)
    }

    /// Registers the payments of an earlier run as open.
    pub fn remember(&self, payments: impl Iterator<Item = u64>) {
        self.state.borrow_mut().remember(payments);
    }

    /// Queries each of these payments once. Fails if it is stopped before the end.
    pub async fn query(&self, payments: &[u64], stop: &Stop) -> Result<Measurements, Failure> {
        let watch = Watch::new();
        let (measure, stopped) = self.run_queries(payments, stop).await?;
        let what = "the payment queries";
        if stopped { Err(interrupt::stopped(what)) } else { watch.check(what).map(|()| measure) }
    }

    /// Like [`Session::query`], but also returns whether it was stopped, instead of failing.
    async fn run_queries(
        &self,
        payments: &[u64],
        stop: &Stop,
    ) -> Result<(Measurements, bool), Failure> {
        let mut stopped = false;
        self.state.borrow_mut().begin_queries(payments, QUERIES_AT_ONCE);
        self.state.borrow_mut().pump()?;
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        while !self.state.borrow().is_done() {
            tokio::select! {
                _ = housekeeping.tick() => self.state.borrow_mut().sweep()?,
                () = stop.notified() => {
                    stopped = true;
                    self.state.borrow_mut().stop();
                    self.state.borrow_mut().abandon_all();
                }
            }
        }
        self.state.borrow_mut().flush()?;
        Ok((self.state.borrow_mut().take_measure(), stopped))
    }

    /// Queries every open payment until it is final, and waits for the events that are due. Gives
    /// up after `bound` or when stopped. Returns how many payments and events are left.
    pub async fn await_final(&self, bound: Duration, stop: &Stop) -> Result<usize, Failure> {
        let (started, watch, mut stopped) = (Instant::now(), Watch::new(), false);
        loop {
            let open = self.payments(KnownState::is_open);
            let missing = self.events().map_or(0, |events| events.missing);
            let done = open.is_empty() && missing == 0;
            if done || stopped || started.elapsed() > bound || !watch.is_quiet() {
                return Ok(open.len() + missing as usize);
            }
            if !open.is_empty() {
                stopped = self.run_queries(&open, stop).await?.1;
            }
            tokio::time::sleep(REQUERY_PAUSE).await;
        }
    }

    /// Counts of the events, when they are subscribed to.
    pub(crate) fn events(&self) -> Option<EventCounts> {
        self.state.borrow().event_counts()
    }

    /// Closes the connections.
    pub async fn close(self) {
        let endpoints: Vec<_> =
            self.state.borrow().links().iter().filter_map(|link| link.close()).collect();
        let idle = async {
            for endpoint in &endpoints {
                endpoint.wait_idle().await;
            }
        };
        // Gives the close frames a moment to leave; nothing depends on it.
        drop(tokio::time::timeout(Duration::from_millis(200), idle).await);
    }
}

/// Waits until a request is due. A closed loop has no pacer, and only responses drive it.
async fn due(pacer: Option<&Pacer>) {
    match pacer {
        Some(pacer) => pacer.due().await,
        None => std::future::pending().await,
    }
}

fn cannot_pace(error: std::io::Error) -> Failure {
    Failure::environment(format_args!("cannot start the send timer: {error}"))
}

/// Advice for the user when no site accepts a connection.
fn hint(is_tls: bool) -> &'static str {
    match is_tls {
        true => "do cert, key and ca of the gateway's configuration belong to this cluster?",
        false => "is `payswitch serve` running?",
    }
}

impl Outcome {
    /// Merges the outcome of another worker of the same phase.
    pub(crate) fn add(&mut self, other: Self) {
        self.measure.add(&other.measure);
        self.timeline.add(other.timeline);
        self.trace.extend(other.trace);
        // Each worker measures the CPU time of the whole process.
        self.cpu_s = self.cpu_s.max(other.cpu_s);
        self.host.add(&other.host);
        self.interrupted |= other.interrupted;
    }
}

/// CPU seconds of this process so far, in the kernel's steps of 10 ms.
pub(crate) fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    cpu_of_stat(&stat).unwrap_or(0.0)
}

/// User and system time of a `/proc/PID/stat` line, in seconds.
pub fn cpu_of_stat(stat: &str) -> Option<f64> {
    // The name in parentheses may contain anything, so count the fields after it.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / 100.0)
}
