//! The requests that were written, for as long as an answer may come. Pure.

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
    /// How long a request is remembered.
    memory: Duration,
}

/// A request with its repeats.
struct Request {
    /// The newest copy, and when it was written.
    send: Send,
    written: Instant,
    /// The session on which its answer is awaited.
    session: Option<u64>,
    unanswered: u32,
    /// When the last copy of [`Phase::Open`] was written that may still be without its answer.
    early: Option<Instant>,
}

impl Outstanding {
    pub(super) fn new(reply_timeout: Duration, message_life: Duration) -> Self {
        Self {
            requests: HashMap::new(),
            reversals: HashMap::new(),
            reply_timeout,
            memory: reply_timeout + 2 * message_life,
        }
    }

    /// Whether a response with this key could be for another transaction.
    pub(super) fn is_taken(&self, key: &MatchKey, send: &Send) -> bool {
        self.find(key).is_some_and(|known| transaction(known) != transaction(send))
    }

    /// Gives a reversal its own trace number and time. It repeats a copy that has no response.
    /// Otherwise it is a new message, because the host would only replay its response.
    pub(super) fn stamp(&self, send: &mut Send, fresh: impl FnOnce() -> (u32, u64)) {
        let open = self.reversals.get(&transaction(send)).and_then(|key| {
            let service = self.find(key)?.provider.as_ref()?;
            Some((service.card.as_ref()?.trace, service.begun_ms))
        });
        if let Some(service) = send.provider.as_mut().map(Arc::make_mut)
            && let Some(card) = &mut service.card
        {
            service.again = open.is_some();
            (card.trace, service.begun_ms) = open.unwrap_or_else(fresh);
        }
    }

    pub(super) fn insert(&mut self, key: MatchKey, send: Send, session: u64, now: Instant) {
        if send.operation.operation == Operation::Reverse {
            self.reversals.insert(transaction(&send), key.clone());
        }
        let before = self.requests.get(&key).filter(|before| before.unanswered > 0);
        let (unanswered, early) = before.map_or((1, None), |it| (it.unanswered + 1, it.early));
        let early = if send.operation.phase == Phase::Open { Some(now) } else { early };
        let request = Request { send, written: now, session: Some(session), unanswered, early };
        self.requests.insert(key, request);
    }

    /// The newest request that an answer with this key may be for.
    pub(super) fn find(&self, key: &MatchKey) -> Option<&Send> {
        self.requests.get(key).map(|request| &request.send)
    }

    /// Notes an answer, and returns the operation that it counts for.
    ///
    /// Answers to the copies of a reversal look alike. One that may be to a copy from the time
    /// when the purchase could still arrive must not pass for a later one.
    pub(super) fn answered(&mut self, key: &MatchKey, now: Instant) -> Option<OperationId> {
        let request = self.requests.get_mut(key)?;
        self.reversals.remove(&transaction(&request.send));
        let mut operation = request.send.operation;
        if request.unanswered == 0 || request.early.is_some_and(|at| now < at + self.memory) {
            operation.phase = Phase::Open;
        }
        (request.unanswered, request.session) = (request.unanswered.saturating_sub(1), None);
        Some(operation)
    }

    /// The requests that a closed session leaves without an answer. They stay known, because some
    /// hosts answer over the next connection.
    pub(super) fn lose(&mut self, session: u64) -> impl Iterator<Item = &Send> {
        self.requests.values_mut().filter_map(move |request| {
            request.session.take_if(|on| *on == session).map(|_| &request.send)
        })
    }

    /// Forgets old requests, and stops awaiting those that have timed out.
    pub(super) fn sweep(&mut self, now: Instant) {
        let overdue =
            self.requests.values_mut().filter(|it| now >= it.written + self.reply_timeout);
        overdue.for_each(|it| it.session = None);
        self.requests.retain(|_, request| now < request.written + self.memory);
        self.reversals.retain(|_, key| self.requests.contains_key(key));
    }
}

/// What all copies of a request have in common.
fn transaction(send: &Send) -> OperationId {
    OperationId { phase: Phase::Open, ..send.operation }
}
