//! `loadgen run --http`: the requests of a plan as JSON, to measure the HTTP front.
//!
//! A connection carries one request at a time, as in HTTP/1.1. A request that is due while all are
//! busy waits, and its latency counts from its planned time, as over QUIC. Tested against a mock
//! front (`tests/http.rs`), and by the system tests against the real one.

mod json;

use crate::config::beside;
use crate::drive::{Expiry, Known, Options, Outcome, Phase, cpu_seconds};
use crate::encode::Encoder;
use crate::exit::Failure;
use crate::host::{CpuTimes, Host};
use crate::interrupt::Stop;
use crate::measure::{Measure, Sample};
use crate::pace::Pacer;
use crate::plan::{Op, Plan};
use crate::schedule::Schedule;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use json::Call;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// Pause before another attempt to connect.
const PAUSE: Duration = Duration::from_millis(10);
/// Open files that the generator needs beside its connections.
const OTHER_FILES: u64 = 64;

/// The HTTP front's address and the caller's token.
#[derive(Args, Clone, Debug)]
pub(crate) struct HttpArgs {
    /// Pay over HTTP at this address instead of QUIC, with a connection for each stream, or for
    /// each request of --closed.
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// The caller's token. Default: http.token beside the configuration.
    #[arg(long, value_name = "FILE", requires = "http")]
    token: Option<PathBuf>,
}

/// The HTTP front under test.
pub(crate) struct Front {
    address: SocketAddr,
    authorization: HeaderValue,
}

type Connection = SendRequest<Full<Bytes>>;
type Answered = (StatusCode, Bytes);

impl HttpArgs {
    /// The front, when one is named.
    pub(crate) fn front(&self, config: &Path) -> Result<Option<Front>, Failure> {
        let Some(address) = self.http else { return Ok(None) };
        let path = self.token.clone().unwrap_or_else(|| beside(config, Path::new("http.token")));
        let unusable = |why: &dyn std::fmt::Display| {
            Failure::usage(format_args!("cannot use the token in {}: {why}", path.display()))
        };
        let token = std::fs::read_to_string(&path).map_err(|error| unusable(&error))?;
        let authorization = format!("Bearer {}", token.trim()).parse();
        let authorization = authorization.map_err(|_| unusable(&"it is no text"))?;
        Ok(Some(Front { address, authorization }))
    }
}

impl Front {
    async fn connect(&self) -> Result<Connection, String> {
        let stream = TcpStream::connect(self.address).await.map_err(|error| error.to_string())?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let shaken = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string());
        let (sender, connection) = shaken?;
        // The request in flight reports any error of the connection.
        tokio::task::spawn_local(async move { drop(connection.await) });
        Ok(sender)
    }

    async fn ask(
        &self,
        connection: &mut Connection,
        call: &Call,
    ) -> Result<Answered, hyper::Error> {
        let mut request = Request::new(Full::new(call.body.clone()));
        *request.method_mut() = call.method.clone();
        // Merchants and numbers are of letters that need no escaping.
        *request.uri_mut() = call.path.parse().unwrap_or_default();
        request.headers_mut().insert(HOST, HeaderValue::from_static("payswitch"));
        request.headers_mut().insert(AUTHORIZATION, self.authorization.clone());
        if let Some(signature) = &call.signature {
            request.headers_mut().insert("payswitch-signature", signature.clone());
        }
        connection.ready().await?;
        let answer = connection.send_request(request).await?;
        let status = answer.status();
        Ok((status, answer.into_body().collect().await?.to_bytes()))
    }

    /// Fails if the front is unreachable or rejects the token.
    async fn check(&self, query: &Call) -> Result<(), Failure> {
        let address = self.address;
        let failed = |why: &dyn std::fmt::Display| {
            Failure::environment(format_args!("cannot pay over HTTP at {address}: {why}"))
        };
        let mut connection = self.connect().await.map_err(|error| failed(&error))?;
        let asked = self.ask(&mut connection, query).await;
        let (status, body) = asked.map_err(|error| failed(&error))?;
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Err(failed(&String::from_utf8_lossy(&body)))
            }
            _ => Ok(()),
        }
    }
}

/// The state that the connections share.
struct Load {
    front: Front,
    plan: Rc<Plan>,
    encoder: Encoder,
    deadline: Duration,
    start: Instant,
    /// Until when a closed loop sends; `None`: requests are due by a schedule.
    closed_until_ns: Option<u64>,
    /// Requests that are due, with their planned times. The semaphore counts them, and is closed
    /// at the end of the phase.
    due: RefCell<VecDeque<(u64, u64)>>,
    count: Semaphore,
    /// An entry for each request so far.
    known: RefCell<Vec<Known>>,
    expiry: RefCell<Expiry>,
    measure: RefCell<Measure>,
}

/// How many connections a phase uses.
pub(crate) fn connections(phase: &Phase, options: &Options) -> usize {
    phase.closed.unwrap_or(options.connections * options.streams)
}

/// Drives a phase to its end; `stop` ends it early.
pub(crate) async fn drive(
    front: Front,
    (plan, encoder): (Rc<Plan>, Encoder),
    (phase, options): (&Phase, Options),
    stop: &Stop,
) -> Result<Outcome, Failure> {
    let connections = connections(phase, &options);
    allow_files(connections as u64)?;
    let merchant = encoder.merchant(plan.merchant(0));
    front.check(&json::call(&plan, merchant, (0, Op::Query, 0), (0, 0))).await?;
    let (cpu_before, before, start) = (cpu_seconds(), CpuTimes::read(), Instant::now());
    let (from_ns, until_ns) = (phase.warmup.as_nanos() as u64, phase.duration.as_nanos() as u64);
    let load = Rc::new(Load {
        front,
        known: RefCell::new(vec![Known::Paid; plan.params().known as usize]),
        expiry: RefCell::default(),
        plan,
        encoder,
        deadline: options.deadline,
        start,
        closed_until_ns: phase.closed.map(|_| until_ns),
        due: RefCell::default(),
        count: Semaphore::new(0),
        measure: RefCell::new(Measure::new(from_ns, until_ns).with_series(0)),
    });
    let connections: Vec<_> =
        (0..connections).map(|_| tokio::task::spawn_local(Rc::clone(&load).serve())).collect();
    let cannot_pace =
        |error: std::io::Error| Failure::environment(format_args!("cannot pace: {error}"));
    let seed = load.plan.params().seed;
    let schedule = Schedule::new(phase.arrival.clone(), phase.rate, phase.duration, seed);
    let pacer =
        phase.closed.is_none().then(|| Pacer::start(&schedule, start, options.pacing(phase)));
    let pacer = pacer.transpose().map_err(cannot_pace)?;
    let offered = async {
        match &pacer {
            Some(pacer) => load.pace(schedule, pacer, options.in_flight_max).await?,
            None => sleep(phase.duration).await,
        }
        Ok(())
    };
    let interrupted = tokio::select! {
        offered = offered => offered.map(|()| false).map_err(cannot_pace)?,
        () = stop.notified() => {
            load.measure.borrow_mut().ends(load.now_ns());
            true
        }
    };
    // Each connection ends when nothing is due any more.
    load.count.close();
    for connection in connections {
        drop(connection.await);
    }
    let host = Host::new(before, CpuTimes::read(), pacer.map(Pacer::finish));
    let mut measure = load.measure.replace(Measure::new(0, 0));
    let timeline = measure.series.take().unwrap_or_default();
    let cpu_s = cpu_seconds() - cpu_before;
    Ok(Outcome { measure, trace: Vec::new(), timeline, start, cpu_s, host, interrupted })
}

/// Without enough files, the generator's own failures to connect would count against the front.
fn allow_files(connections: u64) -> Result<(), Failure> {
    let (limit, needed) = (getrlimit(Resource::Nofile), connections + OTHER_FILES);
    let current = limit.current.map(|current| current.max(needed));
    setrlimit(Resource::Nofile, Rlimit { current, ..limit }).map_err(|_| {
        let text = format_args!("{connections} connections need `ulimit -Hn` of {needed} or more");
        Failure::environment(text)
    })
}

impl Load {
    fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn next_number(&self) -> u64 {
        let mut known = self.known.borrow_mut();
        known.push(Known::Nothing);
        known.len() as u64 - 1
    }

    /// Makes each request of the schedule due at its time.
    async fn pace(
        &self,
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
                self.make_due(planned_ns, now_ns, waiting_max);
            }
            pacer.wait_for(schedule.peek())?;
        }
        Ok(())
    }

    fn make_due(&self, planned_ns: u64, now_ns: u64, waiting_max: usize) {
        let (mut measure, mut due) = (self.measure.borrow_mut(), self.due.borrow_mut());
        let n = self.next_number();
        measure.pulled(planned_ns, now_ns);
        if due.len() >= waiting_max {
            return measure.not_sent(self.plan.op(n), planned_ns);
        }
        due.push_back((n, planned_ns));
        self.count.add_permits(1);
    }

    /// The next request of a connection, with its planned time; `None` at the end.
    async fn next(&self) -> Option<(u64, u64)> {
        if let Some(until_ns) = self.closed_until_ns {
            // Requests that are left out wait for nothing.
            tokio::task::consume_budget().await;
            let now_ns = self.now_ns();
            if now_ns >= until_ns || self.count.is_closed() {
                return None;
            }
            return Some((self.next_number(), now_ns));
        }
        // Once the semaphore is closed, the remaining due requests are still sent.
        if let Ok(one) = self.count.acquire().await {
            one.forget();
        }
        self.due.borrow_mut().pop_front()
    }

    /// A connection: one request after the other.
    async fn serve(self: Rc<Self>) {
        let mut connection = None;
        while let Some((n, planned_ns)) = self.next().await {
            let op = self.plan.op(n);
            let Some(call) = self.call(n, op) else {
                self.measure.borrow_mut().skipped(planned_ns);
                continue;
            };
            let sample = Sample { op, planned_ns, sent_ns: self.now_ns() };
            self.measure.borrow_mut().sent(sample);
            let answer = timeout(self.deadline, self.ask(&mut connection, &call)).await;
            let Some(told) = answer.ok().and_then(|(_, body)| json::told(op, &body)) else {
                self.measure.borrow_mut().unanswered(sample);
                continue;
            };
            if op == Op::Pay {
                self.known.borrow_mut()[n as usize].learn(told, false);
            }
            self.measure.borrow_mut().answered(sample, told, 1, self.now_ns());
        }
    }

    /// Request `n`, which counts as sent; `None` if its payment is not in a state for it.
    fn call(&self, n: u64, op: Op) -> Option<Call> {
        let (plan, k) = (&self.plan, self.plan.target(n));
        self.known.borrow_mut().get_mut(k as usize).filter(|known| known.admits(op))?.sent(op);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = now.as_millis() as u64;
        let times = (now_ms, self.expiry.borrow_mut().of(plan.params(), k, now_ms));
        Some(json::call(plan, self.encoder.merchant(plan.merchant(k)), (n, op, k), times))
    }

    /// Resends a request until it is answered; its numbers make that idempotent. The connection is
    /// put back only then, so a late answer is never matched to another request.
    async fn ask(&self, connection: &mut Option<Connection>, call: &Call) -> Answered {
        loop {
            let is_new = connection.is_none();
            let taken = if is_new { self.front.connect().await.ok() } else { connection.take() };
            if let Some(mut taken) = taken {
                if let Ok(answer) = self.front.ask(&mut taken, call).await {
                    *connection = Some(taken);
                    return answer;
                }
                self.measure.borrow_mut().resent += 1;
            }
            if is_new {
                sleep(PAUSE).await;
            }
        }
    }
}
