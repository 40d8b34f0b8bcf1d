//! Detects the end of the last query before a reversal (docs/internals/state-machine.md, C11).
//!
//! Before it reverses a charge in doubt, the leader queries once more, in case the payer has paid.
//! Responses do not identify their query, so a response to an earlier one could be mistaken for the
//! last. The last query therefore ends only when all queries have responses, or when it times out.

use super::Case;
use crate::Engine;
use crate::input::{Now, Operation};

/// The queries of one case, which is the leader's state for a charge in doubt.
#[derive(Default)]
pub(super) struct Queries {
    /// The number of queries that may still get a response.
    outstanding: u8,
    /// Whether the newest query is the last one before a reversal.
    is_last: bool,
    /// Whether the newest query must be repeated, because the provider may not have processed it.
    /// This is set if a query is reported as unsent, or as throttled while `is_last` is set.
    pub(super) must_repeat: bool,
}

impl Case {
    /// Counts a query. Call it before `sent_us` changes.
    pub(super) fn count_query(&mut self, is_last: bool, timeout_us: u64, now: Now) {
        // Earlier queries count as lost only after two timeouts, because the channel's link starts
        // its own timeout when a request leaves its send queue.
        let are_lost = now.mono_us >= self.sent_us + 2 * timeout_us;
        let outstanding = if are_lost { 1 } else { self.queries.outstanding.saturating_add(1) };
        self.queries = Queries { outstanding, is_last, must_repeat: false };
    }

    /// Counts a response. Returns `true` if the last query may still be outstanding.
    pub(super) fn count_response(&mut self, operation: Operation) -> bool {
        let queries = &mut self.queries;
        if operation == Operation::Query {
            queries.outstanding = queries.outstanding.saturating_sub(1);
            queries.must_repeat |= queries.is_last && self.backoff.is_only_throttled();
        }
        self.pending == Some(Operation::Query) && queries.is_last && queries.outstanding > 0
    }

    /// Whether the newest request is a query that must be repeated.
    pub(super) fn repeats_query(&self) -> bool {
        self.queries.must_repeat && self.sent_us > self.reversed_us
    }

    /// Records that the newest request has timed out.
    pub(super) fn time_out(&mut self) {
        if !self.queries.must_repeat {
            self.timed_out_send_us = self.sent_us;
        }
        if self.queries.is_last {
            self.queries = Queries { must_repeat: self.queries.must_repeat, ..Queries::default() };
        }
    }
}

impl Engine {
    /// Notes a query that never left this site. Unlike a timeout, this permits no reversal.
    pub(crate) fn on_query_unsent(&mut self, case: u32) {
        if let Some(open) = self.leader.resolver.cases.get_mut(case) {
            open.queries.must_repeat = true;
            // If the query was to verify a reversal, repeat the query, not the reversal. The query
            // may have expired in a full send queue, which more reversals would keep full.
            open.query_next |= open.reversal_sent;
        }
    }
}
