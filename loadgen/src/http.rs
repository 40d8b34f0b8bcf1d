//! `loadgen run --http`: the payments of a plan as JSON, to measure the HTTP front.
//!
//! A connection carries one request at a time, as in HTTP/1.1. A request that is due while all are
//! busy waits, and its latency counts from its planned time, as over QUIC. Tested against a mock
//! front (`tests/http.rs`), and by the system tests against the real one.

use crate::config::{GatewayFile, beside};
use crate::drive::{Options, Outcome, Phase, cpu_seconds};
use crate::encode::Encoder;
use crate::exit::Failure;
use crate::host::{CpuTimes, Host};
use crate::interrupt::Stop;
use crate::measure::{Business, Measure, Sample};
use crate::pace::Pacer;
use crate::plan::{Op, Plan};
use crate::schedule::Schedule;
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, HOST, HeaderValue};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use protocol::code::{Code, OrderState};
use serde::Deserialize;
use serde_json::json;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// Pause before another attempt to connect.
const PAUSE: Duration = Duration::from_millis(10);

/// The HTTP front's address and the caller's token.
#[derive(Args, Clone, Debug)]
pub(crate) struct HttpArgs {
    /// Pay over HTTP at this address instead of QUIC, with a connection for each stream.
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
        method: Method,
        path: String,
        body: Bytes,
    ) -> Result<Answered, hyper::Error> {
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        // Merchants and numbers are of letters that need no escaping.
        *request.uri_mut() = path.parse().unwrap_or_default();
        request.headers_mut().insert(HOST, HeaderValue::from_static("payswitch"));
        request.headers_mut().insert(AUTHORIZATION, self.authorization.clone());
        connection.ready().await?;
        let answer = connection.send_request(request).await?;
        let status = answer.status();
        Ok((status, answer.into_body().collect().await?.to_bytes()))
    }

    /// Fails if the front is unreachable or rejects the token.
    async fn check(&self, path: String) -> Result<(), Failure> {
        let address = self.address;
        let failed = |why: &dyn std::fmt::Display| {
            Failure::environment(format_args!("cannot pay over HTTP at {address}: {why}"))
        };
        let mut connection = self.connect().await.map_err(|error| failed(&error))?;
        let asked = self.ask(&mut connection, Method::GET, path, Bytes::new()).await;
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
    /// Requests that are due, with their planned times; the semaphore counts them.
    due: RefCell<VecDeque<(u64, u64)>>,
    count: Semaphore,
    measure: RefCell<Measure>,
}

/// Drives a phase to its end; `stop` ends it early.
pub(crate) async fn drive(
    gateway: &GatewayFile,
    front: Front,
    (plan, encoder): (Rc<Plan>, Encoder),
    (phase, options): (&Phase, Options),
    stop: &Stop,
) -> Result<Outcome, Failure> {
    if phase.closed.is_some() || (0..1_000).any(|n| plan.op(n) != Op::Pay) {
        let name = &gateway.name;
        return Err(Failure::usage(format_args!("{name}: --http takes pays at a --rate only")));
    }
    front.check(path(&plan, &encoder, 0)).await?;
    let cannot_pace =
        |error: std::io::Error| Failure::environment(format_args!("cannot pace: {error}"));
    let (cpu_before, before, start) = (cpu_seconds(), CpuTimes::read(), Instant::now());
    let seed = plan.params().seed;
    let mut schedule = Schedule::new(phase.arrival.clone(), phase.rate, phase.duration, seed);
    let pacer = Pacer::start(&schedule, start, options.pacing(phase)).map_err(cannot_pace)?;
    let (from_ns, until_ns) = (phase.warmup.as_nanos() as u64, phase.duration.as_nanos() as u64);
    let load = Rc::new(Load {
        front,
        plan,
        encoder,
        deadline: options.deadline,
        start,
        due: RefCell::default(),
        count: Semaphore::new(0),
        measure: RefCell::new(Measure::new(from_ns, until_ns).with_series(0)),
    });
    let connections = 0..options.connections * options.streams;
    let connections: Vec<_> =
        connections.map(|_| tokio::task::spawn_local(Rc::clone(&load).serve())).collect();
    let (mut interrupted, mut next) = (false, 0);
    while schedule.peek().is_some() {
        tokio::select! {
            biased;
            () = pacer.due() => {}
            () = stop.notified() => {
                interrupted = true;
                load.measure.borrow_mut().ends(load.now_ns());
                break;
            }
        }
        let now_ns = load.now_ns();
        while schedule.peek().is_some_and(|planned_ns| planned_ns <= now_ns)
            && let Some(planned_ns) = schedule.next()
        {
            load.plan((next, planned_ns), now_ns, options.in_flight_max);
            next += 1;
        }
        pacer.wait_for(schedule.peek()).map_err(cannot_pace)?;
    }
    // Each connection ends when nothing is due any more.
    load.count.close();
    for connection in connections {
        drop(connection.await);
    }
    let host = Host::new(before, CpuTimes::read(), Some(pacer.finish()));
    let mut measure = load.measure.replace(Measure::new(0, 0));
    let timeline = measure.series.take().unwrap_or_default();
    let cpu_s = cpu_seconds() - cpu_before;
    Ok(Outcome { measure, trace: Vec::new(), timeline, start, cpu_s, host, interrupted })
}

fn path(plan: &Plan, encoder: &Encoder, n: u64) -> String {
    let merchant = &encoder.merchant(plan.merchant(n)).id;
    format!("/v1/payments/{merchant}/{}", plan.out_trade_no(n))
}

impl Load {
    fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn plan(&self, request: (u64, u64), now_ns: u64, waiting_max: usize) {
        let (mut measure, mut due) = (self.measure.borrow_mut(), self.due.borrow_mut());
        measure.pulled(request.1, now_ns);
        if due.len() >= waiting_max {
            return measure.not_sent(Op::Pay, request.1);
        }
        due.push_back(request);
        self.count.add_permits(1);
    }

    /// A connection: one request after the other.
    async fn serve(self: Rc<Self>) {
        let mut connection = None;
        loop {
            // Once the semaphore is closed, the remaining due requests are still sent.
            if let Ok(one) = self.count.acquire().await {
                one.forget();
            }
            let Some((n, planned_ns)) = self.due.borrow_mut().pop_front() else { return };
            let sample = Sample { op: Op::Pay, planned_ns, sent_ns: self.now_ns() };
            self.measure.borrow_mut().sent(sample);
            let answer = timeout(self.deadline, self.pay(&mut connection, n)).await;
            let told = answer.ok().and_then(|(_, body)| told(&body));
            let mut measure = self.measure.borrow_mut();
            match told {
                Some(told) => measure.answered(sample, told, 1, self.now_ns()),
                None => {
                    // Drop the connection: a late answer must not be matched to another request.
                    connection = None;
                    measure.unanswered(sample);
                }
            }
        }
    }

    /// Resends a payment until it is answered. Its number makes the resends idempotent.
    async fn pay(&self, connection: &mut Option<Connection>, n: u64) -> Answered {
        let plan = &self.plan;
        let body = json!({
            "amount": plan.amount(n).minor(), "currency": plan.currency().to_string(),
            "method": "WALLET", "scene": "APP", "payer_token": format!("P{:06}", plan.payer(n)),
            "time_expire": plan.params().expire_ms,
        });
        let body = Bytes::from(body.to_string());
        loop {
            let mut taken = match connection.take() {
                Some(connection) => connection,
                None => match self.front.connect().await {
                    Ok(connection) => connection,
                    Err(_) => {
                        sleep(PAUSE).await;
                        continue;
                    }
                },
            };
            let path = path(plan, &self.encoder, n);
            if let Ok(answer) = self.front.ask(&mut taken, Method::PUT, path, body.clone()).await {
                *connection = Some(taken);
                return answer;
            }
        }
    }
}

/// Parses an answer; `None` if it does not give the payment's outcome.
fn told(body: &[u8]) -> Option<(Code, Business)> {
    #[derive(Deserialize)]
    struct AnswerBody {
        state: Option<String>,
        code: Option<String>,
    }
    let AnswerBody { state, code } = serde_json::from_slice(body).ok()?;
    if let Some(code) = code {
        let known = Code::ALL.iter().find(|known| known.name() == code);
        return known.map(|code| (*code, Business::Order(OrderState::None)));
    }
    let known = OrderState::ALL.iter().find(|known| Some(known.name()) == state.as_deref());
    known.map(|state| (Code::Ok, Business::Order(*state)))
}
