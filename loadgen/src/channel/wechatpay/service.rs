//! The service: authenticates a request, carries it out, injects planned faults, signs the answer.
//!
//! Never touches a socket: requests come in, answers and notices go out. Tested without one.

use super::book::{Book, Place};
use super::call::{self, Call, Party};
use super::carry_out::Around;
use super::config::{Account, Keys};
use super::fold;
use super::keys::random_hex;
use super::ledger::Ledger;
use super::notice::{self, Notice};
use super::plan::{WechatFaults, hit, stream};
use super::refusal::{
    BANK_ERROR, FREQUENCY_LIMITED, ORDER_PAID, OUT_TRADE_NO_USED, Refusal, Refused, SYSTEM_ERROR,
};
use super::request::{self, Heard};
use super::signature::{self, Flaw, Headers};
use crate::channel::faults::{Fate, Faults, Rate};
use crate::exit::Failure;
use crate::latency::Latency;
use crate::rng::Stream;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The error page of a proxy in front of the unavailable service.
const GATEWAY: &str = "<html><head><title>502 Bad Gateway</title></head></html>";

/// Counters for the summary at exit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) requests: u64,
    pub(super) refused: u64,
    pub(super) unsigned: u64,
    pub(super) lost: u64,
    pub(super) flawed: u64,
    pub(super) reversed_early: u64,
    pub(super) notices: u64,
    pub(super) notices_refused: u64,
    pub(super) forged: u64,
    /// Forged notices that the merchant accepted.
    pub(super) forged_taken: u64,
}

/// The moment at which a request is judged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) at: Instant,
    pub(super) unix_ms: u64,
}

/// An answer, ready to leave.
#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: String,
    pub(super) headers: Headers,
}

/// The service's reaction to a request.
#[derive(Debug)]
pub(super) enum Answer {
    /// A reply, sent after this delay.
    Reply(Reply, Duration),
    /// No reply is sent.
    Lost {
        /// The connection ends.
        ends: bool,
    },
}

/// The state of the simulated WeChat Pay.
pub(super) struct Service {
    pub(super) keys: Keys,
    any_code: bool,
    pub(super) book: Book,
    ledger: Ledger,
    pub(super) faults: Faults,
    pub(super) plan: WechatFaults,
    rate: Rate,
    start: Instant,
    /// Request counts by number.
    asked: HashMap<u64, u32>,
    /// Since when the merchant has no money for a refund, Unix milliseconds.
    pub(super) unfunded: HashMap<u64, u64>,
    pub(super) notices: Vec<Notice>,
    pub(super) counters: Counters,
    /// From sending a notice until the merchant has taken it.
    taking: Latency,
    pub(super) failure: Option<Failure>,
}

/// The result of a request, before faults are applied.
pub(super) struct Done {
    pub(super) status: u16,
    pub(super) body: String,
    /// This request made a payment or refund.
    pub(super) new: bool,
}

impl Service {
    pub(super) fn new(
        (keys, any_code): (Keys, bool),
        (book, ledger): (Book, Ledger),
        (faults, plan): (Faults, WechatFaults),
    ) -> Self {
        Self {
            keys,
            any_code,
            book,
            ledger,
            faults,
            plan,
            rate: Rate::default(),
            start: Instant::now(),
            asked: HashMap::new(),
            unfunded: HashMap::new(),
            notices: Vec::new(),
            counters: Counters::default(),
            taking: Latency::small(),
            failure: None,
        }
    }

    /// Switches to a new fault plan.
    pub(super) fn replan(&mut self, faults: Faults, plan: WechatFaults) {
        (self.faults, self.plan, self.start) = (faults, plan, Instant::now());
    }

    /// Which platform certificate signs now.
    pub(super) fn newest_certificate(&self) -> u32 {
        let rotated = self.plan.rotate_at.is_some_and(|at| self.start.elapsed().as_secs() >= at);
        self.plan.platform_certificate.saturating_add(rotated.into())
    }

    /// Books the state changes that are due; false if the ledger write failed.
    pub(super) fn pass(&mut self, now_ms: u64) -> bool {
        self.book.pass(now_ms);
        self.flush(now_ms)
    }

    /// Writes the changes to the ledger, then queues their notices. A change must be in the ledger
    /// before it is reported.
    pub(super) fn flush(&mut self, now_ms: u64) -> bool {
        self.book.changes.drain(..).for_each(|entry| self.ledger.push(&entry));
        if let Err(failure) = self.ledger.flush() {
            self.failure = Some(failure);
            return false;
        }
        for place in std::mem::take(&mut self.book.news) {
            let order = match place {
                Place::Order(at) => at,
                Place::Refund(at) => self.book.refund(at).order,
            };
            if let Some(account) = self.keys.account(&self.book.order(order).pay.party.mchid) {
                self.notices.extend(notice::about(&self.book, place, &account.api_key, now_ms));
            }
        }
        true
    }

    /// Answers a request.
    pub(super) fn answer(&mut self, heard: &Heard<'_>, now: Now) -> Answer {
        if let Some(answer) = self.console(heard, now.unix_ms) {
            return answer;
        }
        self.counters.requests += 1;
        let (now_ms, now_s) = (now.unix_ms, now.unix_ms / 1_000);
        let asked = self.asked(heard, now_s);
        let number = asked.as_ref().map_or(0, |(call, ..)| fold(call.number().as_bytes()));
        let elapsed = now.at.duration_since(self.start);
        let (draw, fate) = self.fate(number, heard, elapsed);
        // Half of the lost exchanges also close their connection.
        let lost = Answer::Lost { ends: draw & 1 == 0 };
        if fate.request_lost {
            self.counters.lost += 1;
            return lost;
        }
        let after = Duration::from_nanos(fate.delay_ns);
        if self.faults.refuses(elapsed) {
            let body = GATEWAY.to_owned();
            return Answer::Reply(Reply { status: 502, body, headers: Headers::new() }, after);
        }
        let flaw = hit(self.faults.seed, stream::BAD_SIGNATURE, draw, self.plan.bad_signature)
            .then(|| Flaw::of(draw));
        let hidden = self.hidden(number, heard);
        let told = !fate.reply_lost && flaw.is_none() && hidden.is_none();
        let told_ms = told.then(|| now_ms + after.as_millis() as u64);
        let around = Around { now_ms, told_ms, wrong_amount: fate.wrong_amount };
        let limited = self.rate.is_over(self.faults.rate_limit, elapsed);
        let done = match asked {
            Ok(_) if limited => Err(FREQUENCY_LIMITED.into()),
            Ok((call, party, account)) => {
                self.book.pass(now_ms);
                let done = self.carry_out(&call, &party, &account, around);
                if done.as_ref().is_err_and(|refused| refused.refusal.status == 404) {
                    self.book.missed(call.number(), &party, now_ms);
                }
                done
            }
            Err(refused) => Err(refused),
        };
        if !self.flush(now_ms) || fate.reply_lost {
            self.counters.lost += 1;
            return lost;
        }
        let done = match (done, hidden) {
            (Ok(Done { new: true, .. }), Some(refusal)) => Err(refusal.into()),
            (done, _) => done,
        };
        Answer::Reply(self.reply(done, flaw, heard, now_s), after)
    }

    /// Authenticates and parses a request into its call, party and signing account.
    fn asked(
        &mut self,
        heard: &Heard<'_>,
        now_s: u64,
    ) -> Result<(Call, Party, Rc<Account>), Refused> {
        let account = request::account(&self.keys.accounts, heard, now_s).cloned();
        self.counters.unsigned += u64::from(account.is_err());
        let account = account?;
        let (call, party) = call::parse(heard, &account.mchid, self.any_code)?;
        Ok((call, party, account))
    }

    /// Random bits for further choices, and the faults for the next request about a number.
    fn fate(&mut self, number: u64, heard: &Heard<'_>, elapsed: Duration) -> (u64, Fate) {
        let mut count = 0;
        if number != 0 && (self.faults.count_operations() || self.plan.bad_signature > 0.0) {
            let asked = self.asked.entry(number).or_default();
            count = *asked;
            *asked += 1;
        }
        let path = heard.url.split('?').next().unwrap_or_default();
        let number = number ^ fold(path.as_bytes());
        let draw = Stream::new(self.faults.seed, stream::KINDS).draw(number ^ u64::from(count));
        (draw, self.faults.fate(number, count, elapsed))
    }

    /// The error, if any, that replaces the answer to a newly executed payment or refund.
    fn hidden(&self, number: u64, heard: &Heard<'_>) -> Option<Refusal> {
        let (seed, plan) = (self.faults.seed, &self.plan);
        let even = Stream::new(seed, stream::KINDS).draw(number) & 1 == 0;
        if hit(seed, stream::SYSTEM_ERROR, number, plan.system_error) {
            return Some(if even { SYSTEM_ERROR } else { BANK_ERROR });
        }
        let twice = hit(seed, stream::HEARD_TWICE, number, plan.heard_twice);
        // Nobody can have paid an order whose offer is new.
        let is_unpaid = !heard.url.contains("/codepay");
        (twice && !heard.url.starts_with("/v3/refund")).then_some(if even || is_unpaid {
            OUT_TRADE_NO_USED
        } else {
            ORDER_PAID
        })
    }

    fn reply(
        &mut self,
        done: Result<Done, Refused>,
        flaw: Option<Flaw>,
        heard: &Heard<'_>,
        now_s: u64,
    ) -> Reply {
        let (status, body, error) = match done {
            Ok(done) => (done.status, done.body, 0),
            Err(refused) => {
                self.counters.refused += 1;
                (refused.refusal.status, refused.body(), refused.refusal.number)
            }
        };
        self.counters.flawed += u64::from(flaw.is_some());
        let key = self.keys.signs(heard.wants_public_key(), self.newest_certificate());
        let mut headers = signature::headers(key, &body, now_s, flaw);
        headers.push(("Request-ID", format!("{}-{error}", random_hex::<22>().to_uppercase())));
        Reply { status, body, headers }
    }

    /// Notices that are to leave, and when.
    pub(super) fn leaving(&mut self, now: Instant) -> Vec<(Instant, Notice)> {
        let mut leaving = Vec::new();
        for notice in std::mem::take(&mut self.notices) {
            let hit = |stream, share| hit(self.faults.seed, stream, notice.number, share);
            let late = self.plan.notice_late.filter(|late| hit(stream::NOTICE_LATE, late.share));
            let due = now + Duration::from_nanos(late.map_or(0, |late| late.delay_ns));
            if hit(stream::NOTICE_TWICE, self.faults.duplicate) {
                leaving.push((due, notice.clone()));
            }
            leaving.push((due, notice));
        }
        leaving
    }

    /// The headers of a notice; `None` when it gets lost.
    pub(super) fn sign_notice(&self, notice: &Notice, now: Now) -> Option<Headers> {
        let number = notice.number ^ u64::from(notice.tries) << 48;
        let lost = hit(self.faults.seed, stream::NOTICE_LOST, number, self.plan.notice_lost);
        if lost || self.faults.is_out(now.at.duration_since(self.start)) {
            return None;
        }
        let key = self.keys.signs(notice.public_key, self.newest_certificate());
        Some(signature::headers(key, &notice.body, now.unix_ms / 1_000, notice.forged))
    }

    /// Records whether and how fast the merchant accepted a notice. Returns the retry delay.
    pub(super) fn heard_back(
        &mut self,
        notice: &Notice,
        took: Option<Duration>,
    ) -> Option<Duration> {
        let taken = took.inspect(|took| self.taking.record(took.as_nanos() as u64)).is_some();
        let counters = &mut self.counters;
        if notice.forged.is_some() {
            counters.forged += 1;
            counters.forged_taken += u64::from(taken);
            return None;
        }
        counters.notices += u64::from(taken);
        counters.notices_refused += u64::from(!taken);
        if taken { None } else { notice.repeated_after(self.plan.time_lapse) }
    }

    /// The lines at the end.
    pub(super) fn print(&self) {
        let it = &self.counters;
        let (orders, refunds) = self.book.len();
        println!(
            "requests: {}; refused {}, of these not signed as they must be {}\n\
             faults: lost {}, badly signed answers {}; reversed within 15 s {}\n\
             notices: taken {}, not taken {}; forged {}, of these BELIEVED {}\n\
             book: {orders} orders, {refunds} refunds",
            it.requests,
            it.refused,
            it.unsigned,
            it.lost,
            it.flawed,
            it.reversed_early,
            it.notices,
            it.notices_refused,
            it.forged,
            it.forged_taken,
        );
        if it.notices > 0 {
            let ms = |share| self.taking.quantile(share).unwrap_or(0) as f64 / 1e6;
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(ms);
            println!("taking a notice: p50 {p50:.1} ms, p99 {p99:.1} ms, longest {max:.1} ms");
        }
    }
}
