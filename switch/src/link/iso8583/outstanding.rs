//! Remembers the requests written to the host while a response may still arrive. Does no I/O.

use crate::channel::iso8583::MatchKey;
use crate::engine::input::{Operation, OperationId, Phase};
use crate::engine::output::Send;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct Outstanding {
    requests: HashMap<MatchKey, Request>,
    /// The newest reversal of each payment, until it gets a response.
    reversals: HashMap<OperationId, MatchKey>,
    reply_timeout: Duration,
    retention: Duration,
}

/// A request and its retransmissions, which are called copies.
struct Request {
    /// The newest copy, and when it was written.
    send: Send,
    written: Instant,
    /// The session on which the response is expected.
    session: Option<u64>,
    responses_due: u32,
    /// When the last [`Phase::Open`] copy that may still lack its response was written.
    open_copy_written: Option<Instant>,
}

impl Outstanding {
    pub(super) fn new(reply_timeout: Duration, message_life: Duration) -> Self {
        Self {
            requests: HashMap::new(),
            reversals: HashMap::new(),
            reply_timeout,
            retention: reply_timeout + 2 * message_life,
        }
    }

    /// Whether a response with this key could be for another transaction.
    pub(super) fn collides(&self, key: &MatchKey, send: &Send) -> bool {
        self.find(key).is_some_and(|known| transaction(known) != transaction(send))
    }

    /// Gives a reversal its own trace number and time, reusing those of a copy without a response.
    /// After a response it needs new ones, or the host would only replay that response.
    pub(super) fn stamp(&self, send: &mut Send, fresh: impl FnOnce() -> (u32, u64)) {
        let open = self.reversals.get(&transaction(send)).and_then(|key| {
            let provider = self.find(key)?.provider.as_ref()?;
            Some((provider.card.as_ref()?.trace, provider.begun_ms))
        });
        if let Some(provider) = send.provider.as_mut().map(Arc::make_mut)
            && let Some(card) = &mut provider.card
        {
            provider.may_be_retry = open.is_some();
            (card.trace, provider.begun_ms) = open.unwrap_or_else(fresh);
        }
    }

    pub(super) fn insert(&mut self, key: MatchKey, send: Send, session: u64, now: Instant) {
        if send.operation.operation == Operation::Reverse {
            self.reversals.insert(transaction(&send), key.clone());
        }
        let before = self.requests.get(&key).filter(|before| before.responses_due > 0);
        let (pending, early) =
            before.map_or((1, None), |it| (it.responses_due + 1, it.open_copy_written));
        let early = if send.operation.phase == Phase::Open { Some(now) } else { early };
        let request = Request {
            send,
            written: now,
            session: Some(session),
            responses_due: pending,
            open_copy_written: early,
        };
        self.requests.insert(key, request);
    }

    /// Returns the newest request that a response with this key may belong to.
    pub(super) fn find(&self, key: &MatchKey) -> Option<&Send> {
        self.requests.get(key).map(|request| &request.send)
    }

    /// Records a response, and returns the operation that it counts for.
    ///
    /// A response does not say which copy of a reversal it is for. A [`Phase::Open`] copy was sent
    /// while the purchase could still reach the host, so its response does not prove that the
    /// purchase is undone. Any response that may be for such a copy is therefore reported with that
    /// phase.
    pub(super) fn on_response(&mut self, key: &MatchKey, now: Instant) -> Option<OperationId> {
        let request = self.requests.get_mut(key)?;
        self.reversals.remove(&transaction(&request.send));
        let mut operation = request.send.operation;
        if request.responses_due == 0
            || request.open_copy_written.is_some_and(|at| now < at + self.retention)
        {
            operation.phase = Phase::Open;
        }
        (request.responses_due, request.session) = (request.responses_due.saturating_sub(1), None);
        Some(operation)
    }

    /// Returns the requests that a closed session leaves without a response. They stay known,
    /// because some hosts respond over the next connection.
    pub(super) fn end_session(&mut self, session: u64) -> impl Iterator<Item = &Send> {
        self.requests.values_mut().filter_map(move |request| {
            request.session.take_if(|on| *on == session).map(|_| &request.send)
        })
    }

    /// Forgets old requests, and stops awaiting those that have timed out.
    pub(super) fn sweep(&mut self, now: Instant) {
        let overdue =
            self.requests.values_mut().filter(|it| now >= it.written + self.reply_timeout);
        overdue.for_each(|it| it.session = None);
        self.requests.retain(|_, request| now < request.written + self.retention);
        self.reversals.retain(|_, key| self.requests.contains_key(key));
    }
}

/// Returns the ID that all copies of a request share.
fn transaction(send: &Send) -> OperationId {
    OperationId { phase: Phase::Open, ..send.operation }
}
