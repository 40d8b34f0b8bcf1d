//! One request from first send to answer or deadline.
//!
//! The client resends the same bytes when the connection is lost, when the site is silent, and when
//! the site is draining or does not lead. A refusal ends the request only if no copy can have been
//! executed. While a copy is unaccounted for, the refusal of another copy proves nothing, and at
//! the deadline the outcome is unknown.
//!
//! A site that waits for a provider is not silent. While its connection is healthy and the leader
//! is unchanged, a copy is sent only after the request's wait has passed.

use super::error::ClientError;
use super::link::Link;
use super::pending::{Answer, COPIES_MAX};
use super::reply::Reply;
use super::sites::{Led, Shared};
use super::{Client, MayRetry};
use crate::code::Code;
use crate::id::MchId;
use crate::message::kind;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Shortest and longest pause before the same bytes are sent again after a
/// refusal; a site's own `retry_after` may be longer.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// How long a site keeps a request that names no wait, unless it is configured otherwise.
const USUAL_WAIT: Duration = Duration::from_secs(2);

/// A request's kind, routing and deadline.
pub(super) struct Question<'a> {
    pub(super) kind: u8,
    /// Chooses the site; `None` for requests about no merchant.
    pub(super) mch_id: Option<&'a MchId>,
    /// Chooses the stream.
    pub(super) key: u64,
    /// Gives up at this moment.
    pub(super) deadline: Instant,
    /// For this long the site is expected to keep the request, so its silence calls for no copy.
    pub(super) kept: Duration,
}

impl Question<'_> {
    /// Marks a request that the site may keep for `wait_ms`; 0 selects the site's default.
    pub(super) fn waiting(self, wait_ms: u32) -> Self {
        let kept = if wait_ms == 0 { USUAL_WAIT } else { Duration::from_millis(wait_ms.into()) };
        Self { kept, ..self }
    }
}

/// Asks and waits. `encode` writes the frame for the correlation id it is given.
pub(super) async fn ask(
    client: &Client,
    question: Question<'_>,
    encode: impl FnOnce(u64, &mut Vec<u8>),
) -> Result<Reply, ClientError> {
    let shared = &*client.0.shared;
    let _permit = shared.permit()?;
    let registered = shared.pending.register(question.kind);
    let mut frame = Vec::with_capacity(256);
    encode(registered.correlation, &mut frame);
    let mut asking = Asking::new(shared, question, client.1.as_deref());
    loop {
        asking.notice_lost();
        asking.notice_leader();
        let wake = asking.send_if_due(registered.correlation, &frame)?;
        tokio::select! {
            // An answer that has arrived takes priority over the deadline.
            biased;
            answer = poll_fn(|context| registered.poll_next(context)) => {
                if let Some(end) = answer.and_then(|answer| asking.judge(answer)) {
                    return end;
                }
            }
            () = sleep_until(wake) => {
                if Instant::now() >= asking.question.deadline {
                    return asking.unanswered(ClientError::NotSent);
                }
            }
        }
        if shared.stopped() {
            return asking.unanswered(ClientError::ShutDown);
        }
    }
}

struct Asking<'a> {
    shared: &'a Shared,
    question: Question<'a>,
    may_retry: Option<&'a MayRetry>,
    /// Connections with a copy that may still be answered; one copy each, for
    /// streams do not lose frames.
    waiting: Vec<Arc<Link>>,
    /// Copies sent so far.
    sent: u64,
    /// A copy that will not be answered any more may have been carried out.
    doubt: bool,
    /// When the last copy was sent.
    sent_at: Instant,
    /// The leader at that time, and the term of the last leader notice.
    led: Led,
    /// The earliest time for the next copy.
    next_send: Instant,
    /// The connection of the last copy, and when its response is overdue. A timer is needed
    /// because a site with a hung worker still acknowledges packets.
    expected: Option<(u64, Instant)>,
    /// Pause after the next refusal.
    pause: Duration,
    /// Last refusal. Boxed, because every request's future contains it.
    refusal: Option<Box<Reply>>,
    /// The connection that the refusal came on; it is tried last.
    refuser: Option<u64>,
}

impl<'a> Asking<'a> {
    fn new(shared: &'a Shared, question: Question<'a>, may_retry: Option<&'a MayRetry>) -> Self {
        let now = Instant::now();
        Self {
            shared,
            question,
            may_retry,
            waiting: Vec::new(),
            sent: 0,
            doubt: false,
            sent_at: now,
            led: Led::default(),
            next_send: now,
            expected: None,
            pause: Duration::ZERO,
            refusal: None,
            refuser: None,
        }
    }

    /// A copy on a lost connection gets no answer: when no other copy waits,
    /// the next one is due at once.
    fn notice_lost(&mut self) {
        let before = self.waiting.len();
        self.waiting.retain(|link| link.alive());
        if self.waiting.len() < before {
            self.doubt = true;
            if self.waiting.is_empty() {
                self.next_send = self.next_send.min(Instant::now());
            }
        }
    }

    fn led_now(&self) -> Led {
        let mch_id = self.question.mch_id;
        mch_id.map_or_else(Led::default, |mch_id| self.shared.leaders.of(mch_id))
    }

    /// Resends at once to a newly announced leader if the request is pending at the old leader or
    /// was refused for lack of a leader. A request pending at a third site gets `resend_after`,
    /// because that site forwards it unless it is cut off too.
    fn notice_leader(&mut self) {
        if self.sent == 0 {
            return;
        }
        let now = self.led_now();
        if now.term <= self.led.term {
            return;
        }
        let old = std::mem::replace(&mut self.led, now).site;
        let open_at = |site: u8| self.waiting.iter().any(|link| link.hello.site == site);
        let stranded = old != now.site && open_at(old) && !open_at(now.site);
        if !open_at(now.site) {
            self.expected = None;
        }
        let code = self.refusal.as_deref().map(Reply::code);
        let waits = matches!(code, Some(Code::NotLeader | Code::NoLeader));
        if stranded || waits && self.waiting.is_empty() {
            self.refuser = None;
            self.next_send = Instant::now();
        }
    }

    /// When the next copy is due.
    fn due(&self) -> Instant {
        let is_healthy = |id| self.waiting.iter().any(|link| link.id == id && !link.is_silent());
        match self.expected {
            Some((link, overdue)) if is_healthy(link) => overdue.max(self.next_send),
            _ => self.next_send,
        }
    }

    /// Sends a copy when one is due and a connection is there; returns when to
    /// look again. A change of the connections wakes the asker in any case.
    fn send_if_due(&mut self, correlation: u64, frame: &[u8]) -> Result<Instant, ClientError> {
        let (now, deadline) = (Instant::now(), self.question.deadline);
        if now >= deadline || self.waiting.len() >= COPIES_MAX {
            return Ok(deadline);
        }
        let due = self.due();
        if now < due {
            return Ok(due.min(deadline));
        }
        if self.sent > 0 && self.may_retry.is_some_and(|may_retry| !may_retry()) {
            if self.waiting.is_empty() {
                self.question.deadline = now;
            }
            return Ok(self.question.deadline);
        }
        let led = self.led_now();
        let mut candidates = self.candidates(led.site);
        let any = !candidates.is_empty();
        // Copies are not throttled: the first one may have moved money.
        if self.sent == 0 {
            // Another site would forward the request to an overloaded leader.
            if candidates.iter().any(|link| link.hello.site == led.site && link.is_throttled(now)) {
                return Err(ClientError::Full);
            }
            candidates.retain(|link| !link.is_throttled(now));
        }
        let taken =
            candidates.into_iter().find(|link| link.send(self.question.key, correlation, frame));
        let resend_at = now + self.shared.config.resend_after;
        match taken {
            Some(link) => {
                // Leave time for another site to respond.
                let kept = self.question.kept.min((deadline - now) / 2);
                self.expected = Some((link.id, resend_at + kept));
                self.waiting.push(link);
                self.sent += 1;
                (self.sent_at, self.led) = (now, led);
            }
            None if !any => return Ok(deadline),
            None if self.sent == 0 => return Err(ClientError::Full),
            None => {}
        }
        self.next_send = resend_at;
        Ok(self.due().min(deadline))
    }

    /// Connections without a waiting copy, best first: not silent, not the one that just
    /// refused, the leader's, then spread by key.
    fn candidates(&self, leader: u8) -> Vec<Arc<Link>> {
        let mut links = self.shared.usable_links();
        links.retain(|link| !self.waiting.iter().any(|waiting| waiting.id == link.id));
        let start = self.question.key % links.len().max(1) as u64;
        links.rotate_left(start as usize);
        // Cached, because another thread may change a key during the sort.
        links.sort_by_cached_key(|link| {
            (link.is_silent(), Some(link.id) == self.refuser, link.hello.site != leader)
        });
        links
    }

    /// Handles an answer. Returns the request's result, or `None` to keep going.
    fn judge(&mut self, answer: Answer) -> Option<Result<Reply, ClientError>> {
        let at = self.waiting.iter().position(|link| link.id == answer.link);
        let link = at.map(|at| self.waiting.swap_remove(at));
        let Some(reply) = answer.reply else {
            return Some(Err(ClientError::Unreadable));
        };
        self.learn(&reply, link.as_deref());
        let code = reply.code();
        if code == Code::Ok {
            return Some(Ok(reply));
        }
        // This copy was already counted as lost. Its late refusal does not clear the doubt about
        // other copies.
        link?;
        self.doubt |= code.may_have_acted();
        (self.refusal, self.refuser) = (Some(Box::new(reply.clone())), Some(answer.link));
        let elsewhere = matches!(code, Code::Draining | Code::NotLeader | Code::NoLeader);
        let conclusive = self.reads_only() || (!self.doubt && self.waiting.is_empty());
        if conclusive && !elsewhere {
            return Some(Ok(reply));
        }
        if elsewhere || code.retryable() {
            self.next_send = Instant::now() + self.pause_after(&reply);
            return None;
        }
        // Refused for good, but another copy may have been carried out.
        if self.waiting.is_empty() { Some(self.unanswered(ClientError::NotSent)) } else { None }
    }

    /// The pause before the next copy. The first leader hint is followed at once. Later refusals
    /// back off exponentially, because hints can form a cycle while leaders change.
    fn pause_after(&mut self, reply: &Reply) -> Duration {
        let pause = self.pause;
        self.pause = (pause * 2).clamp(PAUSE.0, PAUSE.1);
        if reply.code() == Code::NotLeader && reply.leader_hint() != 0 {
            return pause;
        }
        pause.max(PAUSE.0).max(Duration::from_millis(reply.retry_after_ms().into()))
    }

    fn learn(&self, reply: &Reply, link: Option<&Link>) {
        let (Some(mch_id), Some(link)) = (self.question.mch_id, link) else { return };
        let leaders = &self.shared.leaders;
        match (reply.leader_hint(), reply.code()) {
            (0, Code::Ok) => {
                // Other sites were silent meanwhile, so prefer this one.
                if self.sent > 1 {
                    leaders.learn(mch_id, link.hello.site, self.sent_at);
                }
            }
            (0, Code::NotLeader | Code::NoLeader) => {
                if leaders.of(mch_id).site == link.hello.site {
                    leaders.learn(mch_id, 0, self.sent_at);
                }
            }
            (0, _) => {}
            (site, _) => leaders.learn(mch_id, site, self.sent_at),
        }
    }

    /// Whether the request changes nothing, so that any copy's answer is conclusive.
    fn reads_only(&self) -> bool {
        kind::is_query(self.question.kind) || self.question.kind == kind::PING
    }

    /// The end without a conclusive answer; `nothing_sent` when no copy ever left.
    fn unanswered(&self, nothing_sent: ClientError) -> Result<Reply, ClientError> {
        let refusal = self.refusal.as_deref().cloned();
        let open = !self.waiting.is_empty();
        match refusal {
            // No copy is pending and none can have had an effect: the last refusal is final.
            Some(reply) if !open && (!self.doubt || self.reads_only()) => Ok(reply),
            None if !open && !self.doubt => Err(nothing_sent),
            _ if self.reads_only() => Err(ClientError::NoAnswer),
            _ => Err(ClientError::OutcomeUnknown { last: refusal.map(|reply| reply.code()) }),
        }
    }
}
