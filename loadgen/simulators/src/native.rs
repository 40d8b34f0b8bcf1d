//! The simulated provider for the native channel protocol: a QUIC server that keeps its charges and
//! refunds across restarts, and injects faults.
//!
//! `book` executes requests, `ledger` persists their changes, and this module does the I/O.

pub mod book;
mod charges;
pub mod confined;
pub mod ledger;
#[cfg(test)]
mod tests;

use super::faults::{Faults, Injected, RateCounter};
use super::{ChannelArgs, on_sighup};
use crate::workers::Workers;
use book::{Book, RequestContext};
use bytes::{Bytes, BytesMut};
use confined::Confinement;
use ledger::Ledger;
use loadgen_common::config::ChannelFile;
use loadgen_common::outbound_id::OutboundId;
use loadgen_common::tls::{self, ALPN_CHANNEL, Credentials};
use loadgen_common::{Failure, Stop, socket};
use protocol::channel::{ChannelReply, ChannelRequest, ChannelStatus, kind};
use protocol::code::Reason;
use protocol::frame::{self, Header, Splitter};
use protocol::id::ShortText;
use protocol::message::Authorised;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;

/// Idle timeout of a connection from a switch.
const IDLE: Duration = Duration::from_secs(3);
/// The maximum number of streams per connection.
const STREAMS: u32 = 64;
/// A stream's requests are not read while it has more bytes of unwritten replies than this.
const UNWRITTEN_MAX: usize = 2 << 20;
/// The number of charges that are prefetched together, so that cache misses overlap.
const PREFETCH: usize = 16;
/// How often due payer actions and refunds are booked, even without requests.
const TICK: Duration = Duration::from_millis(50);
/// The maximum number of delayed replies over all streams. Further ones are dropped.
const DELAYED_MAX: usize = 2_000_000;

/// Counters for the summary at exit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    requests: [u64; 8],
    requests_lost: u64,
    replies_lost: u64,
    replies_late: u64,
    replies_twice: u64,
    wrong_amounts: u64,
    unavailable: u64,
    malformed: u64,
}

pub(super) async fn run(args: &ChannelArgs, stop: &Stop) -> Result<(), Failure> {
    let file = ChannelFile::load(&args.config)?;
    let faults = args.fault_plan()?.faults(args.seed);
    let credentials = Credentials::load(&file.cert, &file.key, &file.ca)?;
    let config = credentials.server(ALPN_CHANNEL, tls::transport(STREAMS, 0, IDLE, None))?;
    let mut book = Book::new();
    let ledger = Ledger::open(&file.ledger_dir, |entry| book.apply(entry))?;
    let (charges, refunds) = book.len();
    let endpoint = socket::endpoint(file.listen, Some(config))?;
    let channel = Channel::new(book, ledger, faults);
    let replanned = Rc::clone(&channel);
    on_sighup(args, move |plan, seed| {
        replanned.state.borrow_mut().replan(plan.faults(seed));
    });
    println!(
        "ready: channel {} on {}, {charges} charges and {refunds} refunds in its ledger",
        file.name, file.listen
    );
    let served = tokio::select! {
        served = serve(&channel, &endpoint) => served,
        () = stop.notified() => Ok(()),
    };
    endpoint.close(0_u32.into(), b"stopped");
    // Gives the close frames a moment to leave; nothing depends on it.
    drop(tokio::time::timeout(Duration::from_millis(200), endpoint.wait_idle()).await);
    channel.state.borrow().print();
    served
}

/// Accepts connections until the endpoint closes or the ledger fails.
async fn serve(channel: &Rc<Channel>, endpoint: &quinn::Endpoint) -> Result<(), Failure> {
    let later = Rc::clone(channel);
    tokio::task::spawn_local(async move { later.run_delayed().await });
    let waiting = Rc::clone(channel);
    tokio::task::spawn_local(async move { waiting.run_pending().await });
    loop {
        let incoming = tokio::select! {
            incoming = endpoint.accept() => incoming,
            () = channel.failed.notified() => {
                let failure = channel.state.borrow_mut().failure.take();
                return failure.map_or(Ok(()), Err);
            }
        };
        let Some(incoming) = incoming else { return Ok(()) };
        let channel = Rc::clone(channel);
        tokio::task::spawn_local(async move {
            if let Ok(quic) = incoming.await {
                channel.connection(quic).await;
            }
        });
    }
}

/// Replies that wait to be written on one stream.
struct Outgoing {
    buffer: RefCell<Vec<u8>>,
    wake: Notify,
    written: Notify,
    closed: Cell<bool>,
}

impl Outgoing {
    fn push(&self, frames: &[u8]) {
        if !self.closed.get() {
            self.buffer.borrow_mut().extend_from_slice(frames);
            self.wake.notify_one();
        }
    }
}

/// A delayed reply.
struct Delayed {
    due: Instant,
    frame: Vec<u8>,
    to: Rc<Outgoing>,
}

/// Ordered by time only.
impl PartialEq for Delayed {
    fn eq(&self, other: &Self) -> bool {
        self.due == other.due
    }
}
impl Eq for Delayed {}
impl PartialOrd for Delayed {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Delayed {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.due.cmp(&other.due)
    }
}

/// The simulated provider, shared by the tasks of all connections.
pub(crate) struct Channel {
    state: RefCell<State>,
    delayed: RefCell<BinaryHeap<Reverse<Delayed>>>,
    delay_added: Notify,
    failed: Notify,
}

struct State {
    book: Book,
    ledger: Ledger,
    faults: Faults,
    /// The requests of one batch; kept to reuse the allocation.
    operations: Vec<Operation>,
    needs_counts: bool,
    /// The charges that `--mute-amount` has hit.
    muted: HashSet<OutboundId>,
    start: Instant,
    rate: RateCounter,
    workers: Workers,
    counters: Counters,
    /// Present if it serves only one drill's orders.
    confinement: Option<Confinement>,
    failure: Option<Failure>,
}

impl Channel {
    fn new(book: Book, ledger: Ledger, faults: Faults) -> Rc<Self> {
        let needs_counts = faults.needs_counts();
        let state = State {
            book,
            ledger,
            faults,
            operations: Vec::new(),
            needs_counts,
            muted: HashSet::new(),
            start: Instant::now(),
            rate: RateCounter::default(),
            workers: Workers::default(),
            counters: Counters::default(),
            confinement: None,
            failure: None,
        };
        Rc::new(Self {
            state: RefCell::new(state),
            delayed: RefCell::new(BinaryHeap::new()),
            delay_added: Notify::new(),
            failed: Notify::new(),
        })
    }

    async fn connection(self: Rc<Self>, quic: quinn::Connection) {
        if !tls::peer_has_role(&quic, "site") {
            quic.close(4_u32.into(), b"not a site certificate");
            return;
        }
        if let Some(confinement) = &mut self.state.borrow_mut().confinement {
            confinement.connected(&quic);
        }
        while let Ok((send, recv)) = quic.accept_bi().await {
            let outgoing = Rc::new(Outgoing {
                buffer: RefCell::new(Vec::with_capacity(64 << 10)),
                wake: Notify::new(),
                written: Notify::new(),
                closed: Cell::new(false),
            });
            tokio::task::spawn_local(write(Rc::clone(&outgoing), send));
            let (channel, quic) = (Rc::clone(&self), quic.clone());
            tokio::task::spawn_local(async move { channel.read(&outgoing, recv, &quic).await });
        }
    }

    async fn read(
        &self,
        outgoing: &Rc<Outgoing>,
        mut recv: quinn::RecvStream,
        quic: &quinn::Connection,
    ) {
        let mut chunks: [Bytes; 64] = std::array::from_fn(|_| Bytes::new());
        let (mut splitter, mut replies) = (Splitter::new(), Vec::with_capacity(64 << 10));
        while let Ok(Some(count)) = recv.read_chunks(&mut chunks).await {
            if !self.process(&mut chunks[..count], &mut splitter, &mut replies, outgoing) {
                quic.close(2_u32.into(), b"not a frame of this protocol");
                break;
            }
            outgoing.push(&replies);
            replies.clear();
            while outgoing.buffer.borrow().len() > UNWRITTEN_MAX && !outgoing.closed.get() {
                outgoing.written.notified().await;
            }
        }
        outgoing.closed.set(true);
        outgoing.wake.notify_one();
    }

    /// Executes a batch and writes its ledger entries, after which the replies may be sent. Returns
    /// `false` if the bytes are not valid frames.
    fn process(
        &self,
        chunks: &mut [Bytes],
        splitter: &mut Splitter,
        replies: &mut Vec<u8>,
        outgoing: &Rc<Outgoing>,
    ) -> bool {
        let mut state = self.state.borrow_mut();
        let (now, now_ms) = (Instant::now(), unix_ms());
        let mut delayed = false;
        let mut operations = std::mem::take(&mut state.operations);
        operations.clear();
        for chunk in chunks {
            let bytes = std::mem::take(chunk);
            let split = splitter.push(&bytes, |header, body| match parse(header, body) {
                Some(operation) => operations.push(operation),
                None => state.counters.malformed += 1,
            });
            if split.is_err() {
                state.counters.malformed += 1;
                return false;
            }
        }
        state.advance(now_ms);
        for (at, operation) in operations.iter().enumerate() {
            if at % PREFETCH == 0 {
                operations[at..]
                    .iter()
                    .take(PREFETCH)
                    .for_each(|next| state.book.prefetch(&next.charge));
            }
            let before = replies.len();
            let Some(injected) = state.respond(operation, now, now_ms, replies) else { continue };
            if injected.delay_ns > 0 {
                let due = now + Duration::from_nanos(injected.delay_ns);
                self.delay(due, replies.split_off(before), outgoing);
                delayed = true;
            }
        }
        state.operations = operations;
        if !self.flush(&mut state) {
            // Never send a reply whose change is not in the ledger.
            replies.clear();
        }
        if delayed {
            self.delay_added.notify_one();
        }
        true
    }

    /// Flushes the ledger. On failure, stops the simulator and returns false.
    fn flush(&self, state: &mut State) -> bool {
        let Err(failure) = state.ledger.flush() else { return true };
        state.failure = Some(failure);
        self.failed.notify_one();
        false
    }

    /// Periodically books the pending operations that are due.
    async fn run_pending(&self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut state = self.state.borrow_mut();
            state.advance(unix_ms());
            self.flush(&mut state);
        }
    }

    fn delay(&self, due: Instant, frame: Vec<u8>, to: &Rc<Outgoing>) {
        let mut delayed = self.delayed.borrow_mut();
        if delayed.len() < DELAYED_MAX {
            delayed.push(Reverse(Delayed { due, frame, to: Rc::clone(to) }));
        }
    }

    /// Sends delayed replies when they are due.
    async fn run_delayed(&self) {
        loop {
            let next = self.delayed.borrow().peek().map(|delayed| delayed.0.due);
            match next {
                None => self.delay_added.notified().await,
                Some(due) if due > Instant::now() => {
                    tokio::select! {
                        () = tokio::time::sleep_until(due.into()) => {}
                        () = self.delay_added.notified() => {}
                    }
                }
                Some(_) => {
                    if let Some(Reverse(delayed)) = self.delayed.borrow_mut().pop() {
                        delayed.to.push(&delayed.frame);
                    }
                }
            }
        }
    }
}

fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

async fn write(outgoing: Rc<Outgoing>, mut send: quinn::SendStream) {
    let mut chunk = BytesMut::with_capacity(64 << 10);
    loop {
        {
            let mut buffer = outgoing.buffer.borrow_mut();
            chunk.extend_from_slice(&buffer);
            buffer.clear();
        }
        outgoing.written.notify_one();
        if chunk.is_empty() {
            if outgoing.closed.get() {
                // Fails only when the stream is already gone.
                drop(send.finish());
                return;
            }
            outgoing.wake.notified().await;
            continue;
        }
        if send.write_chunk(chunk.split().freeze()).await.is_err() {
            outgoing.closed.set(true);
            outgoing.written.notify_one();
            return;
        }
    }
}

impl State {
    /// Switches to a new fault plan.
    fn replan(&mut self, faults: Faults) {
        self.needs_counts = faults.needs_counts();
        self.faults = faults;
        self.start = Instant::now();
    }

    /// Books the pending operations that are due.
    fn advance(&mut self, now_ms: u64) {
        let ledger = &mut self.ledger;
        self.book.advance(now_ms, &mut |entry| ledger.push(entry));
    }

    /// Draws the outcome and delay of an incoming charge or refund.
    fn context(&self, operation: &Operation, now_ms: u64) -> RequestContext {
        let (hash, request) = (operation.charge.spread(), &operation.request);
        // Some captures of approved authorisations are declined too.
        let declines = self.faults.declines(hash ^ u64::from(request.kind == kind::CAPTURE));
        let wait = match (request.kind, operation.refund) {
            (kind::CHARGE, _) => {
                let left_ms = request.time_expire_ms.saturating_sub(now_ms);
                self.faults.payer(hash, declines, left_ms)
            }
            (kind::REFUND, Some(refund)) => self.faults.refund(refund.spread() ^ refund.suffix()),
            _ => None,
        };
        RequestContext { now_ms, declines, wait, unchecked: self.faults.is_unchecked(hash) }
    }

    /// Executes a request and appends its reply. Returns `None` if there is no reply to send.
    fn respond(
        &mut self,
        operation: &Operation,
        now: Instant,
        now_ms: u64,
        replies: &mut Vec<u8>,
    ) -> Option<Injected> {
        let Operation { correlation, ref request, charge, refund } = *operation;
        self.counters.requests[usize::from(request.kind - kind::CHARGE)] += 1;
        let elapsed = now.duration_since(self.start);
        let injected = self.draw_faults(request, &charge, refund.as_ref(), elapsed);
        let injected = self.workers.serve(self.faults.workers, injected, now);
        if injected.request_lost {
            self.counters.requests_lost += 1;
            return None;
        }
        let mut reply = ChannelReply {
            kind: request.kind | kind::REPLY,
            status: ChannelStatus::Unavailable,
            detail: 0,
            charge_no: request.charge_no,
            amount: 0,
            currency: request.currency,
            channel_ref: channel_ref(refund.as_ref().unwrap_or(&charge)),
        };
        if self.confinement.as_mut().is_some_and(|it| !it.admits(request.kind, &charge, now)) {
            (reply.status, reply.detail) =
                (ChannelStatus::Declined, Reason::ChannelDeclined.wire());
        } else if self.faults.is_unavailable(elapsed)
            || self.rate.is_over(self.faults.rate_limit, elapsed)
        {
            self.counters.unavailable += 1;
        } else {
            let ctx = self.context(operation, now_ms);
            let ledger = &mut self.ledger;
            let outcome =
                self.book.handle(request, charge, refund, ctx, &mut |entry| ledger.push(entry));
            (reply.status, reply.detail, reply.amount) =
                (outcome.status, outcome.detail, outcome.amount);
        }
        if injected.wrong_amount && request.kind == kind::CHARGE && reply.amount > 0 {
            self.counters.wrong_amounts += 1;
            reply.amount += 1;
        }
        if injected.reply_lost {
            self.counters.replies_lost += 1;
            return None;
        }
        encode_reply(&reply, correlation, replies);
        if injected.reply_twice {
            self.counters.replies_twice += 1;
            encode_reply(&reply, correlation, replies);
        }
        self.counters.replies_late += u64::from(injected.delay_ns > 0);
        Some(injected)
    }

    fn draw_faults(
        &mut self,
        request: &ChannelRequest,
        charge: &OutboundId,
        refund: Option<&OutboundId>,
        elapsed: Duration,
    ) -> Injected {
        if let Some(amount) = self.faults.mute_amount.filter(|_| refund.is_none()) {
            if self.muted.contains(charge) {
                return Injected { request_lost: true, ..Injected::NONE };
            }
            if request.kind == kind::CHARGE && request.amount.minor() == amount {
                self.muted.insert(*charge);
                return Injected { reply_lost: true, ..Injected::NONE };
            }
        }
        if !self.needs_counts && self.faults.outage.is_none() {
            return Injected::NONE;
        }
        let count = if self.needs_counts { self.book.count(charge) } else { 0 };
        let salt = (u64::from(request.kind) << 8) ^ refund.unwrap_or(charge).suffix();
        self.faults.draw(charge.spread() ^ salt, count, elapsed)
    }

    fn print(&self) {
        let counters = &self.counters;
        let [charge, query, reverse, refund, query_refund, authorise, capture, query_capture] =
            counters.requests;
        let (charges, refunds) = self.book.len();
        println!(
            "requests: charge {charge}, query {query}, reverse {reverse}, refund {refund}, query \
             refund {query_refund}; malformed {}\n\
             faults: requests lost {}, responses lost {}, late {}, duplicated {}, wrong amount \
             {}, unavailable {}\n\
             book: {charges} charges, {refunds} refunds",
            counters.malformed,
            counters.requests_lost,
            counters.replies_lost,
            counters.replies_late,
            counters.replies_twice,
            counters.wrong_amounts,
            counters.unavailable,
        );
        if authorise > 0 {
            println!(
                "authorisations: {authorise}, captures {capture}, capture queries {query_capture}"
            );
        }
    }
}

/// Encodes a reply. An authorised amount has not moved, so it goes in an `Authorised` part.
fn encode_reply(reply: &ChannelReply, correlation: u64, out: &mut Vec<u8>) {
    if reply.status != ChannelStatus::Pending || reply.amount == 0 {
        return reply.encode_frame(correlation, out);
    }
    let start = frame::begin(out, reply.kind, correlation);
    ChannelReply { amount: 0, ..*reply }.encode(out);
    Authorised(reply.amount).encode(out);
    frame::end(out, start);
}

/// A request with its parsed charge and refund IDs.
struct Operation {
    correlation: u64,
    request: ChannelRequest,
    charge: OutboundId,
    refund: Option<OutboundId>,
}

/// Parses a frame. Returns `None` if it is not a request that a switch would send.
fn parse(header: Header, body: &[u8]) -> Option<Operation> {
    let request = ChannelRequest::decode(header.kind, body).ok()?;
    let charge = OutboundId::parse(&request.charge_no)?;
    let refund = match request.refund_no {
        None => None,
        Some(no) => Some(OutboundId::parse(&no).filter(|refund| refund.digest == charge.digest)?),
    };
    let correlation = header.correlation;
    (charge.kind == b'P').then_some(Operation { correlation, request, charge, refund })
}

/// Derives the provider's transaction ID, which is the same for every retry.
fn channel_ref(id: &OutboundId) -> ShortText {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut text = [id.kind; 13];
    let value = id.spread() ^ u64::from(id.ordinal) << 56 ^ u64::from(id.hash) << 16;
    for (at, slot) in text[1..].iter_mut().enumerate() {
        *slot = HEX[(value >> (60 - 4 * at) & 15) as usize];
    }
    ShortText::new(&text).unwrap_or_default()
}
