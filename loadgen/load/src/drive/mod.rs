//! Drives the load: connections to the sites, a table of requests in flight, and the loop that
//! sends due requests and reads answers.
//!
//! One thread does it all (a current-thread runtime); the pacer wakes it. `state` decides, `link`
//! moves bytes, `slots` holds the requests. Never judges the figures. Tested against in-process
//! servers over loopback.

mod answer;
#[cfg(test)]
mod cluster_tests;
mod events;
mod growth;
mod known;
mod link;
mod multi;
mod sites;
mod slots;
mod state;
#[cfg(test)]
mod tests;
mod throttle;

use crate::acks::AckWriter;
use crate::measure::Measure;
use crate::measure::host::{CpuTimes, Host};
use crate::measure::live::{Progress, View};
use crate::measure::series::Timeline;
use crate::measure::trace::Done;
use crate::pace::{Pace, Pacer, Pacing};
use crate::plan::Plan;
use crate::plan::encode::Encoder;
use crate::plan::schedule::{Arrival, Schedule};
pub use answer::Answer;
pub use events::EventCounts;
pub(crate) use known::Expiry;
pub use known::Known;
use link::Link;
use loadgen_common::config::{GatewayFile, SiteEntry};
use loadgen_common::tls::{self, ALPN_GATEWAY, Credentials};
use loadgen_common::{Failure, Stop, Watch, interrupt, output};
use state::State;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

pub(crate) use slots::IN_FLIGHT_LIMIT;
pub(crate) use state::DURATION_MAX;

/// How to drive.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Connections, spread over the sites; at least one to each.
    pub connections: usize,
    /// More are opened on demand, up to this many to each site. `None`: the number is fixed.
    pub grow_to: Option<usize>,
    /// Streams of each.
    pub streams: usize,
    /// Most requests in flight or waiting to be sent.
    pub in_flight_max: usize,
    /// Send and queue requests even beyond a site's throttle.
    pub ignores_throttle: bool,
    /// A request that finds no room on its connection is not queued, as in the client libraries.
    pub rejects_excess: bool,
    /// A request without answer for this long is given up as unknown.
    pub deadline: Duration,
    /// A `PROCESSING` payment is retried until it has an outcome, or was first sent this long ago.
    pub follow: Duration,
    /// How the pacer waits.
    pub pace: Pace,
    /// Its tick.
    pub tick: Duration,
    /// Which of the plan's requests are sent here.
    pub part: Part,
    /// Phases may be stopped long before their nominal duration, as in a drill.
    pub stops_early: bool,
    /// Subscribe to outcome events, at every site.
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
    /// Which, from 0.
    pub(crate) index: u64,
    /// Of how many.
    pub(crate) of: u64,
}

impl Part {
    /// All of it.
    pub const ALL: Self = Self { index: 0, of: 1 };
}

/// One stretch of load.
#[derive(Clone, Debug)]
pub struct Phase {
    /// How requests arrive.
    pub arrival: Arrival,
    /// Requests per second.
    pub rate: f64,
    /// How long.
    pub duration: Duration,
    /// The initial part that is not measured.
    pub warmup: Duration,
    /// Instead of a rate: this many always in flight.
    pub closed: Option<usize>,
    /// The progress display.
    pub live: Progress,
    /// Keep the outcome of every request.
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
    /// Figures.
    pub measure: Measure,
    /// The outcome of every request, if the phase was traced.
    pub trace: Vec<Done>,
    /// Figures over time.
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

/// The idle time-out of a connection, and the keep-alive interval.
const IDLE: Duration = Duration::from_secs(2);
const KEEP_ALIVE: Duration = Duration::from_millis(100);
/// Wait for the sites that are still missing when most are connected.
const CONNECT_MOST: Duration = Duration::from_secs(2);
/// Longest wait for the first connections.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Interval of everything that is not per request. With several sites this is how
/// soon a silent one is noticed.
const HOUSEKEEPING: Duration = Duration::from_millis(10);

/// Queries in flight at once when many payments are asked for.
const QUERIES_AT_ONCE: usize = 1_000;
/// Pause before payments that are still open are asked for again.
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

/// Connected gateway; runs phases one after the other.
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
        let credentials = Credentials::load(&gateway.cert, &gateway.key, &gateway.ca)?;
        let transport = tls::transport(0, 4, IDLE, Some(KEEP_ALIVE));
        let client = credentials.client(ALPN_GATEWAY, transport)?;
        let seed = plan.params().seed;
        let sites: &[SiteEntry] = &gateway.sites;
        let links = (0..options.connections.max(sites.len()))
            .map(|number| Link::new(number, &sites[number % sites.len()], options.streams))
            .collect();
        let state = State::new(plan, encoder, acks, links, gateway.shards, options);
        let state = Rc::new(RefCell::new(state));
        for (number, link) in state.borrow().links().iter().enumerate() {
            // One to each site is enough: subscriptions share the events.
            link.listens.set(options.events && number < sites.len());
            link.keep_up(&state, &client);
        }
        let session = Self { state, client, sites: sites.to_vec(), options, seed };
        Watch::new().unless_told("start-up", session.wait_connected()).await?;
        Ok(session)
    }

    async fn wait_connected(&self) -> Result<(), Failure> {
        let started = Instant::now();
        loop {
            let (up, all, error) = {
                let state = self.state.borrow();
                let up = state.links().iter().filter(|link| link.is_up()).count();
                (up, state.links().len(), state.links().iter().find_map(|link| link.last_error()))
            };
            // A majority of the sites can serve everything, so the rest get only a short wait.
            let most = self.state.borrow().sites.is_some() && up * 2 > all;
            if up == all || most && started.elapsed() > CONNECT_MOST {
                return Ok(());
            }
            if started.elapsed() > CONNECT_MAX {
                let hint = hint(error.as_ref().is_some_and(|error| error.is_tls));
                let reason = error.map_or_else(|| "no response".to_owned(), |error| error.text);
                return Err(Failure::environment(format_args!(
                    "cannot connect to a majority of sites within {} s: {reason}; {hint}",
                    CONNECT_MAX.as_secs()
                )));
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Runs a phase to its end, every request answered or given up. `stop`
    /// ends it early.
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
        let pacer = match phase.closed {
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
                        self.state.borrow_mut().give_all_up();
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
                        output::look_after();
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
            self.state.borrow_mut().give_all_up();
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
    pub fn follow(&self, limit: Duration) {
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

    /// The options that it was connected with.
    pub fn options(&self) -> Options {
        self.state.borrow().options
    }

    /// Requests of the session that were planned so far.
    pub fn planned(&self) -> u64 {
        self.state.borrow().planned()
    }

    /// Notices of this phase that named another leader of a shard than before.
    pub fn leader_changes(&self) -> u64 {
        self.state.borrow().measure.leader_changes
    }

    /// The session's payments whose known state matches `wanted`.
    pub fn payments(&self, wanted: impl Fn(Known) -> bool) -> Vec<u64> {
        self.state.borrow().payments(wanted)
    }

    /// Tells the session about payments of an earlier run.
    pub fn remember(&self, payments: impl Iterator<Item = u64>) {
        self.state.borrow_mut().remember(payments);
    }

    /// Queries each of these payments once. Fails if it is stopped before the end.
    pub async fn query(&self, payments: &[u64], stop: &Stop) -> Result<Measure, Failure> {
        let watch = Watch::new();
        let (measure, told) = self.queried(payments, stop).await?;
        let what = "the payment queries";
        if told { Err(interrupt::stopped(what)) } else { watch.check(what).map(|()| measure) }
    }

    /// As [`Session::query`], but returns whether it was stopped along with the figures.
    async fn queried(&self, payments: &[u64], stop: &Stop) -> Result<(Measure, bool), Failure> {
        let mut told = false;
        self.state.borrow_mut().begin_queries(payments, QUERIES_AT_ONCE);
        self.state.borrow_mut().pump()?;
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING);
        while !self.state.borrow().is_done() {
            tokio::select! {
                _ = housekeeping.tick() => self.state.borrow_mut().sweep()?,
                () = stop.notified() => {
                    told = true;
                    self.state.borrow_mut().stop();
                    self.state.borrow_mut().give_all_up();
                }
            }
        }
        self.state.borrow_mut().flush()?;
        Ok((self.state.borrow_mut().take_measure(), told))
    }

    /// Queries every open payment until it has a final answer, and waits for the events that are
    /// due. Gives up after `bound` or when stopped. Returns how many payments and events are left.
    pub async fn settle(&self, bound: Duration, stop: &Stop) -> Result<usize, Failure> {
        let (started, watch, mut told) = (Instant::now(), Watch::new(), false);
        loop {
            let open = self.payments(Known::is_open);
            let missing = self.events().map_or(0, |events| events.missing);
            let done = open.is_empty() && missing == 0;
            if done || told || started.elapsed() > bound || !watch.quiet() {
                return Ok(open.len() + missing as usize);
            }
            if !open.is_empty() {
                told = self.queried(&open, stop).await?.1;
            }
            tokio::time::sleep(SETTLE_PAUSE).await;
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

/// A closed loop waits for answers only.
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
    // The name in parentheses may hold anything; fields count from behind it.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / 100.0)
}
