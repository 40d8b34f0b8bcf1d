//! `loadgen run --http`: sends a plan's requests as JSON, to measure the HTTP API server.
//!
//! A connection carries one request at a time, as in HTTP/1.1. A request that finds the pool empty
//! waits, and its latency counts from its planned time, as over QUIC.

mod client;
mod connection;
mod json;
mod pool;
mod response;
pub mod server;

use crate::acks::{Ack, AckWriter, flag};
use crate::drive::{Expiry, KnownState, Options, Outcome, Phase, SiteResponse, cpu_seconds};
use crate::measure::host::{CpuTimes, Host};
use crate::measure::live::{Frame, View};
use crate::measure::sales::Sale;
use crate::measure::{Measurements, Sample};
use crate::pace::Pacer;
use crate::plan::encode::Encoder;
use crate::plan::schedule::Schedule;
use crate::plan::{Op, Plan};
use bytes::Bytes;
use clap::Args;
pub use client::{Client, Wait};
use connection::Connection;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use json::Call;
pub use json::event;
use loadgen_common::config::resolve_path;
use loadgen_common::{Failure, Stop, output};
pub(crate) use pool::connections;
use pool::{Pool, RECONNECT_EVERY, Slot};
use protocol::code::Code;
use server::{Server, Url};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::time::{sleep, timeout};

/// The interval of periodic work, such as flushing acknowledgements.
const HOUSEKEEPING: Duration = Duration::from_millis(20);
/// The longest wait for the first response. It exceeds the server's own wait for the sites.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The HTTP front's address and the caller's token.
#[derive(Args, Clone, Debug)]
pub struct HttpArgs {
    /// Pay over HTTP instead of QUIC: `HOST:PORT` or `http[s]://HOST[:PORT]`. Each request
    /// in flight has a connection. With --connections, their number is that times --streams.
    #[arg(long, value_name = "URL", value_parser = Url::parse, help_heading = "HTTP")]
    http: Option<Url>,
    /// Trust only the CAs in this PEM file for HTTPS. Default: the system's and Mozilla's.
    #[arg(long, value_name = "FILE", requires = "http", help_heading = "HTTP")]
    ca: Option<PathBuf>,
    /// The caller's token. Default: http.token beside the configuration.
    #[arg(long, value_name = "FILE", requires = "http", help_heading = "HTTP")]
    token: Option<PathBuf>,
    /// Request a webhook event for every payment.
    #[arg(long, requires = "http", help_heading = "HTTP")]
    pub(crate) notify: bool,
}

/// The HTTP API server under test.
pub struct ApiServer {
    server: Server,
    /// The header lines of every request.
    headers: String,
    notify: bool,
}

type RawResponse = (StatusCode, Bytes);

impl HttpArgs {
    /// Returns the HTTP API server that `--http` names, if any.
    pub fn api_server(&self, config: &Path) -> Result<Option<ApiServer>, Failure> {
        let Some(url) = &self.http else { return Ok(None) };
        if self.ca.is_some() && !url.is_https() {
            return Err(Failure::usage("--ca needs an https:// URL in --http"));
        }
        let server = Server::new(url.clone(), self.ca.as_deref())?;
        let path =
            self.token.clone().unwrap_or_else(|| resolve_path(config, Path::new("http.token")));
        let unusable = |why: &dyn std::fmt::Display| {
            Failure::usage(format_args!("cannot use the token in {}: {why}", path.display()))
        };
        let token = std::fs::read_to_string(&path).map_err(|error| unusable(&error))?;
        let (host, token) = (url.authority(), token.trim());
        HeaderValue::from_str(token).map_err(|_| unusable(&"it contains invalid characters"))?;
        let headers = format!("host: {host}\r\nauthorization: Bearer {token}\r\n");
        Ok(Some(ApiServer { server, headers, notify: self.notify }))
    }
}

impl ApiServer {
    async fn send(
        &self,
        connection: &mut Connection,
        call: &Call,
    ) -> Result<RawResponse, server::Error> {
        // Merchant and order IDs consist of characters that need no escaping.
        let Call { method, path, headers, body } = call;
        let request = [method, " ", path, " HTTP/1.1\r\n", &self.headers, headers, "\r\n", body];
        let response = connection.exchange(&request.map(str::as_bytes)).await?;
        Ok((response.status, response.body))
    }

    /// Fails if the server is unreachable, is not payswitch, or rejects the token.
    async fn check(&self, query: &Call) -> Result<(), Failure> {
        let url = self.server.url();
        let failed = |why: &dyn std::fmt::Display| {
            Failure::environment(format_args!("cannot pay over HTTP at {url}: {why}"))
        };
        let result = async { self.send(&mut Connection::open(&self.server).await?, query).await };
        let result = timeout(CHECK_TIMEOUT, result).await.map_err(|_| failed(&"timed out"))?;
        let (status, body) = result.map_err(|error| failed(&error))?;
        let is_ours = json::parse_response(Op::Query, &body).is_some();
        match (status, json::problem_code(&body).as_deref()) {
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, Some(_)) => {
                Err(failed(&String::from_utf8_lossy(&body)))
            }
            (_, Some("NO_SUCH_PATH")) => {
                Err(failed(&"status 404, NO_SUCH_PATH: a proxy changes the request's path"))
            }
            // A rate limit says nothing about the route.
            (_, Some(_)) | (StatusCode::TOO_MANY_REQUESTS, _) => Ok(()),
            _ if is_ours => Ok(()),
            _ => Err(failed(&format_args!(
                "status {status} did not come from payswitch; check the URL, and the load \
                 balancer's route for the host {}",
                url.authority()
            ))),
        }
    }
}

/// The name under which responses that are not payswitch's are counted.
fn status_name(status: StatusCode) -> &'static str {
    static NAMES: LazyLock<Vec<String>> =
        LazyLock::new(|| (0..1_000).map(|status| format!("HTTP_{status}")).collect());
    &NAMES[usize::from(status.as_u16())]
}

/// The state that the connections share.
struct Load {
    api: ApiServer,
    plan: Rc<Plan>,
    encoder: Encoder,
    deadline: Duration,
    follow: Duration,
    start: Instant,
    /// The time until which a closed loop sends, or 0 if requests follow a schedule.
    closed_until_ns: Cell<u64>,
    /// Whether all sending has stopped, including retries.
    is_halted: Cell<bool>,
    pool: RefCell<Pool>,
    /// Requests that wait for a connection, with their planned times.
    due: RefCell<VecDeque<(u64, u64)>>,
    acks: Option<RefCell<AckWriter>>,
    /// The known state of each request so far.
    known: RefCell<Vec<KnownState>>,
    expiry: RefCell<Expiry>,
    measure: RefCell<Measurements>,
}

/// Drives a phase to its end; `stop` ends it early, and a second stop also ends all retries. A
/// failure in mid-phase is returned with the outcome so far.
pub async fn drive(
    api: ApiServer,
    (plan, encoder): (Rc<Plan>, Encoder),
    phase: &Phase,
    options: Options,
    acks: Option<AckWriter>,
    stop: &Stop,
) -> Result<(Outcome, Result<(), Failure>), Failure> {
    let pool = RefCell::new(Pool::new(phase, &options)?);
    let merchant = encoder.merchant(plan.merchant(0));
    let query = json::call(&plan, merchant, 0, Op::Query, 0, (0, 0), false);
    api.check(&query).await?;
    let mut known = vec![KnownState::Paid; plan.params().known as usize];
    known.reserve(phase.reserved_requests());
    let (from_ns, until_ns) = (phase.warmup.as_nanos() as u64, phase.duration.as_nanos() as u64);
    let measure =
        Measurements::new(from_ns, until_ns).with_series(0, phase.duration + options.deadline);
    let (cpu_before, before, start) = (cpu_seconds(), CpuTimes::read(), Instant::now());
    let load = Rc::new(Load {
        api,
        known: RefCell::new(known),
        expiry: RefCell::default(),
        plan,
        encoder,
        deadline: options.deadline,
        follow: options.follow,
        start,
        closed_until_ns: Cell::new(phase.closed_loop.map_or(0, |_| until_ns)),
        is_halted: Cell::new(false),
        pool,
        due: RefCell::default(),
        acks: acks.map(RefCell::new),
        measure: RefCell::new(measure),
    });
    (0..phase.closed_loop.unwrap_or(0)).for_each(|_| load.dispatch(load.next_index(), 0, 0));
    let cannot_pace = |error: std::io::Error| {
        Failure::environment(format_args!("cannot start the send timer: {error}"))
    };
    let seed = load.plan.params().seed;
    let schedule = Schedule::new(phase.arrival.clone(), phase.rate, phase.duration, seed);
    let pacer =
        phase.closed_loop.is_none().then(|| Pacer::start(&schedule, start, options.pacing(phase)));
    let pacer = pacer.transpose().map_err(cannot_pace)?;
    let offered = async {
        match &pacer {
            Some(pacer) => load.pace(schedule, pacer, options.in_flight_max).await?,
            None => sleep(phase.duration).await,
        }
        std::io::Result::Ok(())
    };
    let (interrupted, ended) = tokio::select! {
        offered = offered => (offered.is_err(), offered.map_err(cannot_pace)),
        failure = load.housekeeping(phase) => (true, Err(failure)),
        () = stop.notified() => (true, Ok(())),
    };
    if interrupted {
        load.measure.borrow_mut().end_at(load.now_ns());
    }
    let ended = ended.and(load.drain(stop).await);
    let host = Host::new(before, CpuTimes::read(), pacer.map(Pacer::finish));
    let mut measure = load.measure.replace(Measurements::new(0, 0));
    measure.close_second(measure.seconds.last().map_or(1, |last| last.at_s + 1));
    let timeline = measure.series.take().unwrap_or_default();
    let cpu_s = cpu_seconds() - cpu_before;
    Ok((Outcome { measure, trace: Vec::new(), timeline, start, cpu_s, host, interrupted }, ended))
}

impl Load {
    fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn next_index(&self) -> u64 {
        let mut known = self.known.borrow_mut();
        known.push(KnownState::Nothing);
        known.len() as u64 - 1
    }

    /// Dispatches each request of the schedule at its planned time.
    async fn pace(
        self: &Rc<Self>,
        mut schedule: Schedule,
        pacer: &Pacer,
        waiting_max: usize,
    ) -> std::io::Result<()> {
        while schedule.peek().is_some() {
            pacer.due().await;
            let now_ns = self.now_ns();
            while schedule.peek().is_some_and(|planned_ns| planned_ns <= now_ns)
                && let Some(planned_ns) = schedule.next()
            {
                self.measure.borrow_mut().record_due(planned_ns, now_ns);
                self.dispatch(self.next_index(), planned_ns, waiting_max);
            }
            pacer.wait_for(schedule.peek())?;
        }
        Ok(())
    }

    /// Writes acknowledgements and closes each second, until a write fails.
    async fn housekeeping(self: &Rc<Self>, phase: &Phase) -> Failure {
        let (mut view, mut second) = (View::new(phase.live), 0);
        loop {
            sleep(HOUSEKEEPING).await;
            if let Err(failure) = self.flush() {
                return failure;
            }
            self.start_due();
            let (in_flight, waiting) = (self.pool.borrow().in_use(), self.due.borrow().len());
            let mut measure = self.measure.borrow_mut();
            if let Some(series) = &mut measure.series {
                series.record_gauges(self.now_ns(), in_flight, waiting);
            }
            if self.start.elapsed().as_secs() > second {
                second = self.start.elapsed().as_secs();
                let frame = measure.frame(second, Some(phase.duration));
                view.show(&Frame { in_flight, waiting, sites: Vec::new(), ..frame });
                output::stop_if_lost();
            }
        }
    }

    /// Waits for the requests that are due or in flight.
    async fn drain(self: &Rc<Self>, stop: &Stop) -> Result<(), Failure> {
        self.closed_until_ns.set(0);
        let is_busy = || self.pool.borrow().in_use() > 0;
        while is_busy() {
            self.start_due();
            if timeout(HOUSEKEEPING, stop.notified()).await.is_ok() {
                self.is_halted.set(true);
                for (n, planned_ns) in self.due.take() {
                    self.measure.borrow_mut().not_sent(self.plan.op(n), planned_ns);
                }
            }
        }
        self.flush()
    }

    fn flush(&self) -> Result<(), Failure> {
        self.acks.as_ref().map_or(Ok(()), |acks| acks.borrow_mut().flush())
    }

    /// Sends, queues or sheds a request that is due.
    fn dispatch(self: &Rc<Self>, n: u64, planned_ns: u64, waiting_max: usize) {
        self.due.borrow_mut().push_back((n, planned_ns));
        self.start_due();
        let mut due = self.due.borrow_mut();
        if due.len() > waiting_max {
            due.pop_back();
            self.measure.borrow_mut().not_sent(self.plan.op(n), planned_ns);
        }
    }

    /// Starts waiting requests, for as long as the pool has connections for them.
    fn start_due(self: &Rc<Self>) {
        let mut due = self.due.borrow_mut();
        while let Some(&first) = due.front()
            && let Some(slot) = self.pool.borrow_mut().take(|| self.start.elapsed())
        {
            due.pop_front();
            tokio::task::spawn_local(Rc::clone(self).serve(slot, first));
        }
    }

    /// The next request for a free connection, with its planned time.
    fn next(&self) -> Option<(u64, u64)> {
        let now_ns = self.now_ns();
        if now_ns < self.closed_until_ns.get() {
            return Some((self.next_index(), now_ns));
        }
        self.due.borrow_mut().pop_front()
    }

    /// Uses a connection until no request waits for one.
    async fn serve(self: Rc<Self>, mut slot: Slot, first: (u64, u64)) {
        let mut next = Some(first);
        while let Some((n, planned_ns)) = next {
            self.exchange(&mut slot, n, planned_ns).await;
            // Skipped requests never await anything, so yield to other tasks here.
            tokio::task::consume_budget().await;
            next = self.next();
        }
        self.pool.borrow_mut().put(slot);
    }

    /// Sends request `n` and records its outcome.
    async fn exchange(&self, slot: &mut Slot, n: u64, planned_ns: u64) {
        let op = self.plan.op(n);
        let Some(call) = self.call(n, op) else {
            return self.measure.borrow_mut().skipped(planned_ns);
        };
        let sample = Sample { op, planned_ns, sent_ns: self.now_ns() };
        self.measure.borrow_mut().sent(sample);
        let response = timeout(self.deadline, self.send(slot, &call)).await;
        let now_ns = self.now_ns();
        let (response, was_retried) = response.ok().unzip();
        match response.as_ref().and_then(|(_, body)| json::parse_response(op, body)) {
            Some(parsed) => {
                self.acknowledge(n, op, &parsed, now_ns);
                if op == Op::Pay && parsed.code == Code::Ok {
                    let latency = Duration::from_nanos(now_ns - sample.sent_ns);
                    self.pool.borrow_mut().record_payment(latency);
                }
                let response = (&parsed, was_retried == Some(true));
                let is_open = self.measure.borrow_mut().first_response(sample, response, 1, now_ns);
                if is_open {
                    let left =
                        self.follow.saturating_sub(Duration::from_nanos(now_ns - sample.sent_ns));
                    // Boxed, so that the task of each request stays small.
                    let sale = Box::pin(timeout(left, self.follow(slot, n, &call, parsed))).await;
                    let sale = sale.unwrap_or(Sale::OVERDUE);
                    self.measure.borrow_mut().end_sale(planned_ns, sale, self.now_ns());
                }
            }
            None => {
                let mut measure = self.measure.borrow_mut();
                match response.filter(|(_, body)| json::problem_code(body).is_none()) {
                    Some((status, _)) => measure.foreign(sample, status_name(status), now_ns),
                    None => measure.timed_out(sample),
                }
                // A proxy's error does not say whether it forwarded the request.
                self.record(&SiteResponse::bare(Code::Ok).ack(n, now_ns, flag::UNKNOWN));
            }
        }
    }

    /// Retries payment `n` until it has an outcome.
    async fn follow(&self, slot: &mut Slot, n: u64, call: &Call, mut last: SiteResponse) -> Sale {
        while !self.is_halted.get() {
            sleep(last.follow_pause()).await;
            let ((_, body), _) = self.send(slot, call).await;
            // A proxy's error gets the same pause as a site's.
            last = json::parse_response(Op::Pay, &body)
                .unwrap_or(SiteResponse::bare(Code::Overloaded));
            if let Some(sale) = Sale::of(&last) {
                self.acknowledge(n, Op::Pay, &last, self.now_ns());
                return sale;
            }
        }
        Sale::OVERDUE
    }

    fn acknowledge(&self, n: u64, op: Op, response: &SiteResponse, now_ns: u64) {
        if op == Op::Pay {
            self.known.borrow_mut()[n as usize].update((response.code, response.state), false);
        }
        self.record(&response.ack(n, now_ns, 0));
    }

    fn record(&self, ack: &Ack) {
        if let Some(acks) = &self.acks {
            acks.borrow_mut().push(ack);
        }
    }

    /// Builds request `n` and marks it as sent, or returns `None` if its payment's state forbids
    /// it.
    fn call(&self, n: u64, op: Op) -> Option<Call> {
        let (plan, k) = (&self.plan, self.plan.target(n));
        self.known.borrow_mut().get_mut(k as usize).filter(|known| known.allows(op))?.sent(op);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = now.as_millis() as u64;
        let times = (now_ms, self.expiry.borrow_mut().of(plan.params(), k, now_ms));
        let merchant = self.encoder.merchant(plan.merchant(k));
        Some(json::call(plan, merchant, n, op, k, times, self.api.notify))
    }

    async fn connect(&self) -> Option<Connection> {
        self.pool.borrow_mut().may_connect(self.start.elapsed()).then_some(())?;
        let connection = Connection::open(&self.api.server).await.ok();
        self.pool.borrow_mut().record_connect(connection.is_some(), self.start.elapsed());
        connection
    }

    /// Resends a request until it has a response; its IDs make that idempotent. The connection is
    /// put back only then, so a late response never matches another request. Also returns whether
    /// it was resent.
    async fn send(&self, connection: &mut Slot, call: &Call) -> (RawResponse, bool) {
        let mut was_retried = false;
        loop {
            // A proxy may close the connection after any response, which causes no retry.
            connection.take_if(|it| !it.is_open());
            let is_new = connection.is_none();
            let taken = match connection.take() {
                // Boxed, so that the task of each request stays small.
                None => Box::pin(self.connect()).await,
                open => open,
            };
            if self.is_halted.get() {
                return std::future::pending().await;
            }
            if let Some(mut taken) = taken {
                if let Ok(response) = self.api.send(&mut taken, call).await {
                    *connection = Some(taken);
                    return (response, was_retried);
                }
                self.measure.borrow_mut().resent += 1;
                was_retried = true;
            }
            if is_new {
                sleep(RECONNECT_EVERY).await;
            }
        }
    }
}
