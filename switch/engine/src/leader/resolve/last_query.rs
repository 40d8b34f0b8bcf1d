//! Detects the end of the last query before a reversal (docs/internals/state-machine.md, C11).
//!
//! Responses do not identify their query. So the last query ends only when all earlier ones have
//! their responses too, or when it times out.

use super::Case;
use crate::Engine;
use crate::input::{Now, Operation};

#[derive(Default)]
pub(super) struct Queries {
    /// The number of queries that may still get a response.
    pending: u8,
    /// Whether the newest query is the last one before a reversal.
    is_last: bool,
    /// Whether the newest query may be unsent, or is the last one and may have been throttled.
    pub(super) must_repeat: bool,
}

impl Case {
    /// Counts a query. Call it before `sent_us` changes.
    pub(super) fn count_query(&mut self, is_last: bool, timeout_us: u64, now: Now) {
        // The channel's link starts its timeout only when the request leaves its queue.
        let are_lost = now.mono_us >= self.sent_us + 2 * timeout_us;
        let pending = if are_lost { 1 } else { self.queries.pending.saturating_add(1) };
        self.queries = Queries { pending, is_last, must_repeat: false };
    }

    /// Counts a response. Returns whether the last query may still be outstanding.
    pub(super) fn awaits_last_query(&mut self, operation: Operation) -> bool {
        let queries = &mut self.queries;
        if operation == Operation::Query {
            queries.pending = queries.pending.saturating_sub(1);
            queries.must_repeat |= queries.is_last && self.backoff.is_only_throttled();
        }
        self.pending == Some(Operation::Query) && queries.is_last && queries.pending > 0
    }

    /// Whether the newest request is a query that must be repeated.
    pub(super) fn repeats_query(&self) -> bool {
        self.queries.must_repeat && self.sent_us > self.reversed_us
    }

    /// Records that the newest request has timed out.
    pub(super) fn time_out(&mut self) {
        if !self.queries.must_repeat {
            self.silent_us = self.sent_us;
        }
        if self.queries.is_last {
            self.queries = Queries { must_repeat: self.queries.must_repeat, ..Queries::default() };
        }
    }
}

impl Engine {
    /// Notes a query that never left this site. That is no timeout, and permits no reversal.
    pub(crate) fn query_was_not_sent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.queries.must_repeat = true;
            // Further reversals would fill the queue in which their queries expire.
            open.query_next |= open.reversal_sent;
        }
    }
}
