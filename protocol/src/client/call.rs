//! Drives one request from its first send to its response or deadline.
//!
//! The client resends the same bytes (a *copy*) when the connection is lost, or the site is silent,
//! draining or not the leader. A rejection ends the request only if no copy can have been executed.
//! While a copy is unaccounted for, the rejection of another proves nothing, and at the deadline
//! the outcome is unknown.
//!
//! A site that waits for a provider is not silent. While its connection is healthy and the leader
//! is unchanged, a copy is sent only after the request's wait has passed.

use super::connection::Connection;
use super::error::ClientError;
use super::pending::{COPIES_MAX, Response};
use super::reply::Reply;
use super::sites::{KnownLeader, Shared};
use super::{Client, MayRetry};
use crate::code::Code;
use crate::id::MchId;
use crate::message::kind;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The bounds of the back-off after a rejection. A site's `retry_after` may be longer.
const PAUSE: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// How long a site holds a request whose `wait_ms` is 0, unless it is configured otherwise.
const DEFAULT_WAIT: Duration = Duration::from_secs(2);

/// A request's kind, routing and deadline.
pub(super) struct CallOptions<'a> {
    pub(super) kind: u8,
    /// Chooses the site; `None` for requests about no merchant.
    pub(super) mch_id: Option<&'a MchId>,
    /// Chooses the stream.
    pub(super) key: u64,
    pub(super) deadline: Instant,
    /// How long the site may hold the request. No copy is needed for a response that takes this
    /// long.
    pub(super) hold: Duration,
}

impl CallOptions<'_> {
    /// Marks a request that the site may hold for `wait_ms`; 0 selects the site's default.
    pub(super) fn waiting(self, wait_ms: u32) -> Self {
        let hold = if wait_ms == 0 { DEFAULT_WAIT } else { Duration::from_millis(wait_ms.into()) };
        Self { hold, ..self }
    }
}

/// Sends a request and awaits its reply. `encode` writes the frame for a given correlation ID.
pub(super) async fn call(
    client: &Client,
    options: CallOptions<'_>,
    encode: impl FnOnce(u64, &mut Vec<u8>),
) -> Result<Reply, ClientError> {
    let shared = &*client.0.shared;
    let _permit = shared.permit()?;
    let registered = shared.pending.register(options.kind);
    let mut frame = Vec::with_capacity(256);
    encode(registered.correlation, &mut frame);
    let mut state = CallState::new(shared, options, client.1.as_deref());
    loop {
        state.drop_lost_copies();
        state.follow_new_leader();
        let wake = state.send_if_due(registered.correlation, &frame)?;
        tokio::select! {
            // A response that has arrived takes priority over the deadline.
            biased;
            response = poll_fn(|context| registered.poll_next(context)) => {
                if let Some(end) = response.and_then(|response| state.on_response(response)) {
                    return end;
                }
            }
            () = sleep_until(wake) => {
                if Instant::now() >= state.options.deadline {
                    return state.give_up(ClientError::NotSent);
                }
            }
        }
        if shared.stopped() {
            return state.give_up(ClientError::ShutDown);
        }
    }
}

struct CallState<'a> {
    shared: &'a Shared,
    options: CallOptions<'a>,
    may_retry: Option<&'a MayRetry>,
    /// The connections with an outstanding copy. One copy each is enough, as streams are reliable.
    waiting: Vec<Arc<Connection>>,
    /// Copies sent so far.
    sent: u64,
    /// Whether a copy that is no longer outstanding may have been executed.
    in_doubt: bool,
    /// When the last copy was sent.
    sent_at: Instant,
    /// The leader when the last copy was sent, and the last announced term.
    leader: KnownLeader,
    /// The earliest time for the next copy.
    next_send: Instant,
    /// The connection of the last copy, and when its response is overdue. A timer is needed
    /// because a site with a hung worker still acknowledges packets.
    expected: Option<(u64, Instant)>,
    /// The pause after the next rejection.
    pause: Duration,
    /// The last rejection. Boxed, because every request's future contains it.
    rejection: Option<Box<Reply>>,
    /// The connection of the last rejection, which is tried last.
    rejected_by: Option<u64>,
}

impl<'a> CallState<'a> {
    fn new(shared: &'a Shared, options: CallOptions<'a>, may_retry: Option<&'a MayRetry>) -> Self {
        let now = Instant::now();
        Self {
            shared,
            options,
            may_retry,
            waiting: Vec::new(),
            sent: 0,
            in_doubt: false,
            sent_at: now,
            leader: KnownLeader::default(),
            next_send: now,
            expected: None,
            pause: Duration::ZERO,
            rejection: None,
            rejected_by: None,
        }
    }

    /// Drops the copies on lost connections. If no other is outstanding, the next is due at once.
    fn drop_lost_copies(&mut self) {
        let before = self.waiting.len();
        self.waiting.retain(|conn| conn.alive());
        if self.waiting.len() < before {
            self.in_doubt = true;
            if self.waiting.is_empty() {
                self.next_send = self.next_send.min(Instant::now());
            }
        }
    }

    fn current_leader(&self) -> KnownLeader {
        let mch_id = self.options.mch_id;
        mch_id.map_or_else(KnownLeader::default, |mch_id| self.shared.leaders.of(mch_id))
    }

    /// Resends at once to a newly announced leader if the request is pending at the old leader or
    /// was rejected for lack of a leader. A request pending at a third site gets `resend_after`,
    /// because that site forwards it unless it is cut off too.
    fn follow_new_leader(&mut self) {
        if self.sent == 0 {
            return;
        }
        let now = self.current_leader();
        if now.term <= self.leader.term {
            return;
        }
        let old = std::mem::replace(&mut self.leader, now).site;
        let open_at = |site: u8| self.waiting.iter().any(|conn| conn.hello.site == site);
        let stranded = old != now.site && open_at(old) && !open_at(now.site);
        if !open_at(now.site) {
            self.expected = None;
        }
        let code = self.rejection.as_deref().map(Reply::code);
        let waits = matches!(code, Some(Code::NotLeader | Code::NoLeader));
        if stranded || waits && self.waiting.is_empty() {
            self.rejected_by = None;
            self.next_send = Instant::now();
        }
    }

    /// When the next copy is due.
    fn due(&self) -> Instant {
        let is_healthy = |id| self.waiting.iter().any(|conn| conn.id == id && !conn.is_silent());
        match self.expected {
            Some((conn, overdue)) if is_healthy(conn) => overdue.max(self.next_send),
            _ => self.next_send,
        }
    }

    /// Sends a copy if one is due and a connection is usable. Returns when to check again. Any
    /// change of the connections also wakes the caller.
    fn send_if_due(&mut self, correlation: u64, frame: &[u8]) -> Result<Instant, ClientError> {
        let (now, deadline) = (Instant::now(), self.options.deadline);
        if now >= deadline || self.waiting.len() >= COPIES_MAX {
            return Ok(deadline);
        }
        let due = self.due();
        if now < due {
            return Ok(due.min(deadline));
        }
        if self.sent > 0 && self.may_retry.is_some_and(|may_retry| !may_retry()) {
            if self.waiting.is_empty() {
                self.options.deadline = now;
            }
            return Ok(self.options.deadline);
        }
        let leader = self.current_leader();
        let mut candidates = self.candidates(leader.site);
        let any = !candidates.is_empty();
        // Copies are not throttled: the first one may have moved money.
        if self.sent == 0 {
            // Another site would forward the request to an overloaded leader.
            if candidates
                .iter()
                .any(|conn| conn.hello.site == leader.site && conn.is_throttled(now))
            {
                return Err(ClientError::Full);
            }
            candidates.retain(|conn| !conn.is_throttled(now));
        }
        let taken =
            candidates.into_iter().find(|conn| conn.send(self.options.key, correlation, frame));
        let resend_at = now + self.shared.config.resend_after;
        match taken {
            Some(conn) => {
                // Leave time for another site to respond.
                let hold = self.options.hold.min((deadline - now) / 2);
                self.expected = Some((conn.id, resend_at + hold));
                self.waiting.push(conn);
                self.sent += 1;
                (self.sent_at, self.leader) = (now, leader);
            }
            None if !any => return Ok(deadline),
            None if self.sent == 0 => return Err(ClientError::Full),
            None => {}
        }
        self.next_send = resend_at;
        Ok(self.due().min(deadline))
    }

    /// Connections without a waiting copy, best first: not silent, not the one that just rejected,
    /// the leader's, then spread by key.
    fn candidates(&self, leader: u8) -> Vec<Arc<Connection>> {
        let mut conns = self.shared.usable_conns();
        conns.retain(|conn| !self.waiting.iter().any(|waiting| waiting.id == conn.id));
        let start = self.options.key % conns.len().max(1) as u64;
        conns.rotate_left(start as usize);
        // Cached, because another thread may change a key during the sort.
        conns.sort_by_cached_key(|conn| {
            (conn.is_silent(), Some(conn.id) == self.rejected_by, conn.hello.site != leader)
        });
        conns
    }

    /// Handles a response. Returns the request's result, or `None` to keep going.
    fn on_response(&mut self, response: Response) -> Option<Result<Reply, ClientError>> {
        let at = self.waiting.iter().position(|conn| conn.id == response.conn);
        let conn = at.map(|at| self.waiting.swap_remove(at));
        let Some(reply) = response.reply else {
            return Some(Err(ClientError::Unreadable));
        };
        self.learn_leader(&reply, conn.as_deref());
        let code = reply.code();
        if code == Code::Ok {
            return Some(Ok(reply));
        }
        // This copy was already counted as lost. Its late rejection does not clear the doubt about
        // other copies.
        conn?;
        self.in_doubt |= code.may_have_acted();
        (self.rejection, self.rejected_by) = (Some(Box::new(reply.clone())), Some(response.conn));
        let elsewhere = matches!(code, Code::Draining | Code::NotLeader | Code::NoLeader);
        let conclusive = self.reads_only() || (!self.in_doubt && self.waiting.is_empty());
        if conclusive && !elsewhere {
            return Some(Ok(reply));
        }
        if elsewhere || code.retryable() {
            self.next_send = Instant::now() + self.pause_after(&reply);
            return None;
        }
        // The rejection is permanent, but another copy may have been executed.
        if self.waiting.is_empty() { Some(self.give_up(ClientError::NotSent)) } else { None }
    }

    /// The pause before the next copy. The first leader hint is followed at once. Later rejections
    /// back off exponentially, because hints can form a cycle while leaders change.
    fn pause_after(&mut self, reply: &Reply) -> Duration {
        let pause = self.pause;
        self.pause = (pause * 2).clamp(PAUSE.0, PAUSE.1);
        if reply.code() == Code::NotLeader && reply.leader_hint() != 0 {
            return pause;
        }
        pause.max(PAUSE.0).max(Duration::from_millis(reply.retry_after_ms().into()))
    }

    fn learn_leader(&self, reply: &Reply, conn: Option<&Connection>) {
        let (Some(mch_id), Some(conn)) = (self.options.mch_id, conn) else { return };
        let leaders = &self.shared.leaders;
        match (reply.leader_hint(), reply.code()) {
            (0, Code::Ok) => {
                // Other sites were silent meanwhile, so prefer this one.
                if self.sent > 1 {
                    leaders.learn(mch_id, conn.hello.site, self.sent_at);
                }
            }
            (0, Code::NotLeader | Code::NoLeader) => {
                if leaders.of(mch_id).site == conn.hello.site {
                    leaders.learn(mch_id, 0, self.sent_at);
                }
            }
            (0, _) => {}
            (site, _) => leaders.learn(mch_id, site, self.sent_at),
        }
    }

    /// Whether the request changes nothing, so that any copy's response is conclusive.
    fn reads_only(&self) -> bool {
        kind::is_query(self.options.kind) || self.options.kind == kind::PING
    }

    /// Returns the result without a conclusive response: `nothing_sent` if no copy was ever sent.
    fn give_up(&self, nothing_sent: ClientError) -> Result<Reply, ClientError> {
        let rejection = self.rejection.as_deref().cloned();
        let open = !self.waiting.is_empty();
        match rejection {
            // No copy is pending and none can have had an effect: the last rejection is final.
            Some(reply) if !open && (!self.in_doubt || self.reads_only()) => Ok(reply),
            None if !open && !self.in_doubt => Err(nothing_sent),
            _ if self.reads_only() => Err(ClientError::NoAnswer),
            _ => Err(ClientError::OutcomeUnknown { last: rejection.map(|reply| reply.code()) }),
        }
    }
}
