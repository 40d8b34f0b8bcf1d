//! A former leader's side of a handover: its requests to providers that have no result in the log
//! yet. It reports them, and their responses (`Evidence`), to the other sites.

use std::collections::BTreeMap;

use super::packet::Entry;
use crate::engine::input::Evidence;
use crate::engine::{Engine, FirstSend, Input, Now};

/// How often all entries are sent again, for lost packets and for sites that have just started.
const REPEAT_US: u64 = 200_000;

struct Request {
    send: FirstSend,
    term: u64,
    /// Whether the request is known to have been sent no more than once.
    is_only_copy: bool,
    response: Option<Evidence>,
}

/// The requests to report. Their count is bounded by the engine's open operations.
#[derive(Default)]
pub(super) struct Outstanding {
    /// By packed operation ID.
    requests: BTreeMap<u64, Request>,
    /// The keys of the requests that have changed since they were last reported.
    changed: Vec<u64>,
    repeat_due_us: u64,
}

impl Outstanding {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds requests. `is_final` means that the term is over, so it cannot send further copies.
    pub(super) fn add(
        &mut self,
        sends: impl IntoIterator<Item = FirstSend>,
        term: u64,
        is_final: bool,
    ) {
        for send in sends {
            let response = (is_final && !send.is_sent).then_some(Evidence::NotSent);
            let request = Request { send, term, is_only_copy: is_final, response };
            self.requests.insert(send.operation.pack(), request);
        }
        self.repeat_due_us = 0;
    }

    /// From now on, a response may belong to a copy that this site sends in its new term.
    pub(super) fn lead_again(&mut self) {
        self.requests.values_mut().for_each(|it| it.is_only_copy &= it.response.is_some());
    }

    /// Keeps the first response to each request.
    #[inline]
    pub(super) fn observe(&mut self, input: &Input<'_>) {
        match input {
            _ if self.is_empty() => {}
            Input::Evidence { evidence: Evidence::RefundedTotal { .. }, .. } => {}
            Input::Evidence { operation, evidence } => {
                self.record_response(operation.pack(), evidence)
            }
            Input::LinkLost { channel } => {
                let lost = self.requests.iter().filter(|(_, it)| it.send.channel == *channel);
                for key in Vec::from_iter(lost.map(|(key, _)| *key)) {
                    self.record_response(key, &Evidence::Lost);
                }
            }
            _ => {}
        }
    }

    pub(super) fn record_response(&mut self, key: u64, evidence: &Evidence) {
        if let Some(request) = self.requests.get_mut(&key).filter(|it| it.response.is_none()) {
            request.response = Some(evidence.clone());
            self.changed.push(key);
        }
    }

    pub(super) fn take_due(&mut self, engine: &Engine, now: Now) -> Vec<Entry> {
        if now.mono_us >= self.repeat_due_us {
            self.repeat_due_us = now.mono_us + REPEAT_US;
            self.requests.retain(|_, Request { send, response, .. }| {
                let is_useful = engine.lacks_result(send.operation)
                    || response.as_ref().is_none_or(Evidence::is_unsent)
                        && engine.is_charge_in_doubt(send.operation);
                now.mono_us < send.due_us + REPEAT_US && is_useful
            });
            self.changed = self.requests.keys().copied().collect();
        }
        let entry = |request: &Request| Entry {
            operation: request.send.operation,
            term: request.term,
            left_us: request.send.due_us.saturating_sub(now.mono_us).try_into().unwrap_or(u32::MAX),
            is_only_copy: request.is_only_copy,
            response: request.response.clone(),
        };
        self.changed.drain(..).filter_map(|key| self.requests.get(&key)).map(entry).collect()
    }
}
