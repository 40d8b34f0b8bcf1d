//! The simulated acquirer's host: it books ISO 8583 requests, and builds responses with the faults
//! that its fault plan injects. It uses no sockets.

use super::book::{self, Book, Decision};
use super::ledger::{BookingKind, Entry, Terms};
use super::plan::stream;
use super::request::{Operation, Request};
use super::wire::{BadField, Dialect, Message};
use super::{KIND, vault};
use crate::faults::{Faults, Injected, Late, RateCounter};
use crate::test_values::{LATE_NS, TestValue};
use crate::web::ledger::Ledger;
use crate::web::message::Now;
use crate::web::plan::stream::{DUPLICATED, SYSTEM_ERROR};
use crate::workers::Workers;
use crate::{FaultArgs, web};
use loadgen_common::Failure;
use loadgen_common::rng::mix64;
use std::path::Path;
use std::time::{Duration, Instant};

/// The fields of a request that its response echoes.
const ECHOED: [u8; 13] = [2, 3, 4, 7, 11, 12, 13, 32, 37, 41, 42, 49, 70];
const DECLINES: [&str; 9] = ["05", "51", "54", "59", "61", "1A", "N7", "R1", "46"];
/// The response codes for a repeated reversal: approved, duplicate and already reversed.
const ALREADY_REVERSED: [&str; 3] = ["00", "94", "79"];
/// Response codes that leave open whether money moved. The last one is undocumented.
const UNKNOWN: [&str; 6] = ["06", "09", "68", "91", "96", "Q7"];

/// The other end of a connection.
pub(super) struct Peer {
    pub(super) sender: String,
    pub(super) dialect: Dialect,
    pub(super) is_signed_on: bool,
    /// The number of echo requests that the host has sent since the peer last responded to one.
    pub(super) echoes: u8,
}

/// What the server must do after receiving a message.
pub(super) enum Action {
    Nothing,
    Respond(Output),
    /// Pass the request to [`Host::execute`] after this delay.
    Execute(Box<PendingRequest>, Duration),
}

/// A request that has been received but not booked yet.
pub(super) struct PendingRequest {
    request: Request,
    dialect: Dialect,
    injected: Injected,
    /// Random bits that choose its other faults.
    bits: u64,
}

/// Bytes to write to a connection after a delay.
#[derive(Default)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    pub(super) after: Duration,
    /// Whether the connection is closed after these bytes.
    pub(super) is_last: bool,
}

impl Output {
    fn of(dialect: Dialect, message: &Message) -> Self {
        Self { bytes: dialect.frame(&dialect.encode(message)), ..Self::default() }
    }
}

/// The state of host and vault.
pub(super) struct Host {
    pub(super) book: Book,
    /// The ledger, which must be flushed before any response is sent.
    pub(super) ledger: Ledger,
    terminals: Vec<String>,
    pub(super) plan: FaultArgs,
    faults: Faults,
    start: Instant,
    rate: RateCounter,
    workers: Workers,
    draws: u64,
    pub(super) violations: u64,
}

impl Host {
    /// Rebuilds the book from the ledger in `dir`.
    pub(super) fn open(
        dir: &Path,
        terminals: Vec<String>,
        plan: FaultArgs,
        seed: u64,
    ) -> Result<Self, Failure> {
        let mut book = Book::default();
        let ledger = Ledger::open(dir, KIND.name, |entry| match entry {
            Entry::Booking { did: kind, terms, .. } => book.apply(kind, &terms),
            Entry::Breach { .. } => {}
        })?;
        let (faults, start, rate) = (plan.faults(seed), Instant::now(), RateCounter::default());
        Ok(Self {
            book,
            ledger,
            terminals,
            plan,
            faults,
            start,
            rate,
            workers: Workers::default(),
            draws: 0,
            violations: 0,
        })
    }

    pub(super) fn set_plan(&mut self, plan: &FaultArgs, seed: u64) {
        (self.plan, self.faults, self.start) = (plan.clone(), plan.faults(seed), Instant::now());
    }

    /// Decodes and validates one frame's message.
    pub(super) fn receive(&mut self, peer: &mut Peer, bytes: &[u8], now: Now) -> Action {
        let message = match peer.dialect.decode(bytes) {
            Ok(message) => message,
            Err(BadField(field)) => {
                self.violation(&peer.sender, format!("field {field} that cannot be decoded"), now);
                return Action::Nothing;
            }
        };
        let action = match message.mti {
            800 if self.faults.is_in_outage(now.at.duration_since(self.start)) => {
                Ok(Action::Nothing)
            }
            800 | 810 => network(peer, &message),
            432 if message.get(39) == "00" && !message.get(90).is_empty() => Ok(Action::Nothing),
            _ if !peer.is_signed_on => Err("no sign-on".to_owned()),
            _ => Request::parse(&message, &peer.sender)
                .map(|request| self.dispatch(request, peer.dialect, now))
                .map_err(|BadField(field)| format!("a wrong or missing field {field}")),
        };
        action.unwrap_or_else(|why| {
            self.violation(&peer.sender, format!("{:04} with {why}", message.mti), now);
            match (message.mti / 10).is_multiple_of(2) {
                true => Action::Respond(Output::of(peer.dialect, &response_to(&message, "30"))),
                false => Action::Nothing,
            }
        })
    }

    /// Chooses the faults and the delay for a request.
    fn dispatch(&mut self, request: Request, dialect: Dialect, now: Now) -> Action {
        let (bits, mut held) = (self.draw(), Duration::ZERO);
        let mut injected = self.faults.draw(bits, 0, now.at.duration_since(self.start));
        if request.operation == Operation::Purchase {
            self.record(BookingKind::Received, &request.terms, now);
            held = self.delay(stream::HELD, bits, self.plan.cards.host_held);
            match self.plan.test_value(request.terms.amount) {
                Some(TestValue::NeverPaid) => injected.request_lost = true,
                Some(TestValue::PaidLate) => injected.delay_ns = LATE_NS,
                Some(TestValue::ResponseLost) => injected.reply_lost = true,
                _ => {}
            }
        }
        match self.workers.serve(self.faults.workers, injected, now.at) {
            Injected { request_lost: true, .. } => Action::Nothing,
            injected => {
                Action::Execute(Box::new(PendingRequest { request, dialect, injected, bits }), held)
            }
        }
    }

    /// Books a request, even if its connection has closed. Returns `None` if the response is lost.
    pub(super) fn execute(&mut self, pending: &PendingRequest, now: Now) -> Option<Output> {
        let PendingRequest { ref request, dialect, injected, bits } = *pending;
        let code = self.book_request(request, bits, now);
        let mut response = financial_response(request, code, injected.wrong_amount);
        // Some hosts keep the MTI's repeat digit in their response.
        response.mti += request.message.mti % 2 * u16::from(bits & 1 == 0);
        if self.hit(stream::GARBLED, bits, self.plan.cards.host_garbled) {
            response = response.with(2, format!("{}?", request.message.get(2)));
        }
        if dialect != Dialect::Bcd && self.hit(stream::BLANKS, bits, self.plan.cards.host_blanks) {
            response = response.with(15, "    ");
        }
        let mut bytes = Output::of(dialect, &response).bytes;
        let is_paid = (request.operation, code) == (Operation::Purchase, "00");
        if is_paid && self.hit(stream::REVERSES, bits, self.plan.cards.host_reverses) {
            self.record(BookingKind::Reversed, &request.terms, now);
            bytes.extend(Output::of(dialect, &own_reversal(&request.message)).bytes);
        }
        let is_last = self.hit(stream::CUT, bits, self.plan.cards.host_cut);
        if is_last {
            bytes.truncate(1 + bits as usize % (bytes.len() - 1));
        } else if injected.reply_twice {
            bytes.extend_from_within(..);
        }
        let after = Duration::from_nanos(injected.delay_ns);
        (!injected.reply_lost).then_some(Output { bytes, after, is_last })
    }

    /// Books a request, and returns its response code.
    fn book_request(&mut self, request: &Request, bits: u64, now: Now) -> &'static str {
        let elapsed = now.at.duration_since(self.start);
        if self.faults.is_unavailable(elapsed) || self.rate.is_over(self.faults.rate_limit, elapsed)
        {
            return "91";
        }
        let Request { operation, terms, .. } = request;
        if *operation == Operation::Reversal
            && let Some(other) = self.book.colliding_purchase(terms)
        {
            self.record(BookingKind::Reversed, &other, now);
            return "00";
        }
        if terms.is_capture
            && self.book.approval_of(terms).as_deref() != Some(request.message.get(38))
        {
            self.violation(&terms.sender, "a capture without its approval".to_owned(), now);
            return "25";
        }
        let value = self.book.amount_of(terms).and_then(|amount| self.plan.test_value(amount));
        let is_closed = (value == Some(TestValue::RefundFailed) && !terms.is_capture)
            || self.hit(stream::REFUND_DECLINED, bits, self.plan.cards.host_refund_declined);
        let (kind, code) = match self.book.decide(*operation, terms) {
            Decision::New => self.authorize(request, bits),
            Decision::Book(BookingKind::Approved, _) if is_closed => (BookingKind::Declined, "46"),
            Decision::AlreadyReversed => (
                BookingKind::Reversed,
                self.plan.cards.host_repeat_code.unwrap_or(pick(&ALREADY_REVERSED, bits)),
            ),
            Decision::Book(BookingKind::Unmatched, _)
                if self.plan.cards.host_confirms_unmatched =>
            {
                (BookingKind::Unmatched, "00")
            }
            Decision::Book(kind, code) => (kind, code),
            Decision::Repeat { is_declined: false }
                if matches!(operation, Operation::RefundAdvice | Operation::Capture)
                    && bits & 2 == 0 =>
            {
                return "00";
            }
            Decision::Repeat { .. } => return "94",
            Decision::Violation(code, why) => {
                let trace = request.message.get(11);
                self.violation(&terms.sender, format!("{why}, trace number {trace}"), now);
                return code;
            }
        };
        self.record(kind, terms, now);
        match operation {
            _ if self.hit(SYSTEM_ERROR, bits, self.plan.web.system_error) => pick(&UNKNOWN, bits),
            Operation::Purchase if self.hit(DUPLICATED, bits, self.plan.web.heard_twice) => "94",
            _ => code,
        }
    }

    /// Decides a new purchase.
    fn authorize(&self, request: &Request, bits: u64) -> (BookingKind, &'static str) {
        let terminal = &request.terms.terminal;
        if !self.terminals.contains(terminal) || self.plan.web.blocked.contains(terminal) {
            (BookingKind::Declined, "03")
        } else if !vault::has_check_digit(request.message.get(2)) {
            (BookingKind::Declined, "14")
        } else if self.plan.test_value(request.terms.amount) == Some(TestValue::Declined) {
            (BookingKind::Declined, "51")
        } else if self.faults.declines(bits) {
            (BookingKind::Declined, pick(&DECLINES, bits))
        } else if self.hit(stream::PARTIAL, bits, self.plan.cards.host_partial) {
            (BookingKind::PartlyApproved, "10")
        } else {
            (BookingKind::Approved, "00")
        }
    }

    /// Returns a keep-alive frame, followed by an echo request from the host.
    pub(super) fn echo(&mut self, peer: &mut Peer, now: Now) -> Output {
        peer.echoes += 1;
        let fields = [(7, utc(now.unix_ms)), (11, format!("{:06}", 1 + self.draw() % 999_999))];
        let echo = Message { mti: 800, fields: fields.into() }.with(70, "301");
        let bytes = [peer.dialect.keep_alive(), &Output::of(peer.dialect, &echo).bytes].concat();
        Output { bytes, ..Output::default() }
    }

    fn record(&mut self, kind: BookingKind, terms: &Terms, now: Now) {
        self.book.apply(kind, terms);
        self.ledger.push(&Entry::Booking { at_ms: now.unix_ms, did: kind, terms: terms.clone() });
    }

    /// Records a sender's protocol violation.
    pub(super) fn violation(&mut self, sender: &str, breach: String, now: Now) {
        self.violations += 1;
        self.ledger.push(&Entry::Breach { at_ms: now.unix_ms, sender: sender.to_owned(), breach });
    }

    /// Random bits for the next request.
    pub(super) fn draw(&mut self) -> u64 {
        self.draws += 1;
        mix64(self.draws)
    }

    pub(super) fn hit(&self, stream: u64, bits: u64, share: f64) -> bool {
        web::plan::hit(self.faults.seed, stream, bits, share)
    }

    pub(super) fn delay(&self, stream: u64, bits: u64, late: Option<Late>) -> Duration {
        let late = late.filter(|late| self.hit(stream, bits, late.share));
        Duration::from_nanos(late.map_or(0, |late| late.delay_ns))
    }
}

/// Handles sign-on, sign-off and echo requests, and the response to the host's own echo.
fn network(peer: &mut Peer, message: &Message) -> Result<Action, String> {
    if message.get(7).is_empty() || message.get(11).is_empty() {
        return Err("no field 7 or 11".to_owned());
    }
    match (message.mti, message.get(70), message.get(39)) {
        (800, "001", _) => peer.is_signed_on = true,
        (800, "002", _) => peer.is_signed_on = false,
        (800, "301", _) => {}
        (810, "301", "00") => {
            peer.echoes = 0;
            return Ok(Action::Nothing);
        }
        _ => return Err("a wrong field 70 or 39".to_owned()),
    }
    Ok(Action::Respond(Output::of(peer.dialect, &response_to(message, "00"))))
}

fn response_to(request: &Message, code: &str) -> Message {
    let mut fields = request.fields.clone();
    fields.retain(|field, _| ECHOED.contains(field));
    Message { mti: request.mti / 10 * 10 + 10, fields }.with(39, code)
}

fn own_reversal(purchase: &Message) -> Message {
    let [trace, time, acquirer, forwarder] = [11, 7, 32, 33].map(|field| purchase.get(field));
    let mti = purchase.mti / 10 * 10;
    let original = format!("{mti:04}{trace}{time}{acquirer:0>11}{forwarder:0>11}");
    Message { mti: 422, ..response_to(purchase, "22") }.with(90, original)
}

fn financial_response(request: &Request, code: &str, has_wrong_amount: bool) -> Message {
    let Request { operation, terms, message } = request;
    let response = response_to(message, code).with(15, message.get(13));
    let approval = book::approval_code(terms);
    match (operation, code) {
        (Operation::Purchase, "10") => {
            let part = format!("{:012}", book::partial_amount(terms.amount));
            response
                .with(38, approval)
                .with(54, format!("0002{}D{part}", terms.currency))
                .with(4, part)
        }
        (Operation::Purchase, "00") if has_wrong_amount => {
            response.with(38, approval).with(4, format!("{:012}", terms.amount - 1))
        }
        (Operation::Purchase | Operation::Refund, "00") => response.with(38, approval),
        _ => response,
    }
}

fn pick(codes: &[&'static str], bits: u64) -> &'static str {
    codes[(bits >> 8) as usize % codes.len()]
}

/// Formats a time as `MMDDhhmmss` in UTC.
fn utc(at_ms: u64) -> String {
    web::time::utc(at_ms).strftime("%m%d%H%M%S").to_string()
}
