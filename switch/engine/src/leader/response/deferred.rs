//! Statements that come while another outcome of their attempt or refund is proposed. They are
//! heard again after its commit, because they may contradict it (docs/internals/state-machine.md,
//! C8).
//!
//! Volatile state of the leader. Tested in `tests/rules/resolve/late.rs` and
//! `tests/rules/failover/step_downs.rs`.

use crate::Engine;
use crate::input::{Evidence, Now, OperationId};
use crate::order::{AttemptState, Class};
use crate::output::{AlarmKind, Outputs, raise};
use protocol::code::RefundState;

/// Most statements that wait.
const DEFERRED_MAX: usize = 4096;

/// A statement that waits for a commit.
pub(crate) struct Deferred {
    operation: OperationId,
    evidence: Evidence,
    /// The proposed outcome may be definitive, so no other leader would ask again.
    is_last_chance: bool,
}

impl Engine {
    /// Defers a statement about the newest attempt, unless it adds nothing to the proposed outcome.
    pub(super) fn defer(
        &mut self,
        operation: OperationId,
        evidence: &Evidence,
        class: Class,
        out: &mut Outputs,
    ) {
        use AttemptState as S;
        let becomes = self.state.orders[operation.sequence].live.becomes;
        let is_last_chance = becomes.is_none_or(S::is_definitive);
        let is_news = match (class, becomes) {
            (Class::Success | Class::Pending, Some(S::Succeeded)) => false,
            (Class::Declined | Class::Reversed, Some(S::Declined | S::Void)) => false,
            (Class::Success | Class::Integrity, _) => true,
            (Class::Declined | Class::Reversed | Class::Pending, _) => is_last_chance,
            _ => false,
        };
        if is_news {
            // A successor would not learn of the contradiction, so it must reverse the purchase.
            self.leader.uncommitted.remove(&operation.sequence);
            self.keep(Deferred { operation, evidence: evidence.clone(), is_last_chance }, out);
        }
    }

    /// As [`Self::defer`], about a refund.
    pub(crate) fn defer_about_refund(
        &mut self,
        place: u32,
        operation: OperationId,
        evidence: &Evidence,
        class: Class,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.refunds.get(place) else { return };
        let (becomes, case) = (refund.live.becomes, refund.live.case);
        let is_last_chance =
            !matches!(becomes, Some(RefundState::Processing | RefundState::Manual));
        let is_news = match class {
            Class::Success => becomes != Some(RefundState::Success),
            Class::Declined => becomes != Some(RefundState::Failed),
            // It forbids a reopening.
            _ if matches!(evidence, Evidence::Duplicate) => !is_last_chance,
            _ => class == Class::Integrity,
        };
        if is_news {
            self.leader.resolver.uncommitted.remove(&case);
            self.keep(Deferred { operation, evidence: evidence.clone(), is_last_chance }, out);
        }
    }

    fn keep(&mut self, deferred: Deferred, out: &mut Outputs) {
        if self.leader.deferred.len() < DEFERRED_MAX {
            self.leader.deferred.push(deferred);
        } else {
            deferred.give_up(out);
        }
    }

    /// Processes the deferred statements again; those with a proposed outcome stay deferred.
    pub(crate) fn hear_deferred(&mut self, now: Now, out: &mut Outputs) {
        for Deferred { operation, evidence, .. } in std::mem::take(&mut self.leader.deferred) {
            self.evidence(operation, &evidence, now, out);
        }
    }

    /// Drops the deferred statements on step-down.
    pub(crate) fn give_up_deferred(&mut self, out: &mut Outputs) {
        self.leader.deferred.drain(..).for_each(|deferred| deferred.give_up(out));
    }
}

impl Deferred {
    fn give_up(self, out: &mut Outputs) {
        if self.is_last_chance {
            raise(out, AlarmKind::Unverified, self.operation.sequence, self.operation.ordinal);
        }
    }
}
