//! The four-eyes rule: a decision about money takes effect when two operators, each with their own
//! certificate, have sent the same decision.
//!
//! The module is pure: the caller passes the time. Proposals live in this process only. If a
//! restart loses one, the operator proposes it again.

use crate::engine::input::Ruling;
use crate::engine::text::Note;
use crate::shared::approvals::PROPOSAL_TTL;
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText};
use std::collections::HashMap;
use std::time::Instant;

/// A payment, or one of its refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct DecisionTarget {
    pub(super) mch_id: MchId,
    pub(super) out_trade_no: OutTradeNo,
    pub(super) out_refund_no: Option<OutRefundNo>,
}

/// The result of submitting an operator's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Submission {
    /// Stored as a proposal. Another operator must send the same decision.
    Proposed,
    /// The decision confirms another operator's proposal, so the caller executes it.
    Agreed {
        /// The operator who proposed it.
        first: ShortText,
        /// Their evidence.
        note: Note,
    },
}

/// Why an operator's decision is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalError {
    /// The other operator proposed something else.
    Contradicted {
        /// The operator who made the proposal.
        first: ShortText,
        /// The proposed decision.
        decision: Ruling,
    },
    /// Too many open proposals.
    Full,
}

/// A decision that one operator has made.
pub(super) struct Proposal {
    pub(super) decision: Ruling,
    /// The predicted effect that the operator was shown.
    effect: String,
    pub(super) operator: ShortText,
    pub(super) note: Note,
    pub(super) expires: Instant,
    /// Operators who have sent another decision.
    pub(super) disputed_by: Vec<ShortText>,
}

/// Open proposals, bounded in number and age.
#[derive(Default)]
pub(crate) struct Proposals(HashMap<DecisionTarget, Proposal>);

/// The maximum number of proposals: as many as `in-doubt` can list.
const PROPOSALS_MAX: usize = 10_000;
const DISPUTED_BY_MAX: usize = 8;

impl Proposals {
    /// The unexpired proposal for a payment or refund.
    pub(super) fn find(&self, target: &DecisionTarget, now: Instant) -> Option<&Proposal> {
        self.0.get(target).filter(|proposal| proposal.expires > now)
    }

    /// Drops the proposal for a payment or refund unless it is still valid.
    pub(super) fn drop_invalid(
        &mut self,
        target: &DecisionTarget,
        is_valid: impl Fn(&Proposal) -> bool,
    ) {
        if self.0.get(target).is_some_and(|proposal| !is_valid(proposal)) {
            self.0.remove(target);
        }
    }

    /// Checks that an operator's decision would be accepted.
    pub(super) fn check(
        &mut self,
        target: DecisionTarget,
        decision: Ruling,
        operator: ShortText,
        now: Instant,
    ) -> Result<(), ProposalError> {
        if let Some(known) = self.find(&target, now)
            && known.operator != operator
            && known.decision != decision
        {
            return Err(ProposalError::Contradicted {
                first: known.operator,
                decision: known.decision,
            });
        }
        if self.0.len() >= PROPOSALS_MAX {
            self.0.retain(|_, proposal| proposal.expires > now);
        }
        if self.0.len() >= PROPOSALS_MAX && !self.0.contains_key(&target) {
            return Err(ProposalError::Full);
        }
        Ok(())
    }

    /// Submits an operator's decision. Two decisions agree only if both operators were shown the
    /// same effect. If the channel has since reported another amount, the second is a new proposal.
    pub(super) fn submit(
        &mut self,
        (target, decision): (DecisionTarget, Ruling),
        effect: &str,
        operator: ShortText,
        note: Note,
        now: Instant,
    ) -> Result<Submission, ProposalError> {
        let checked = self.check(target, decision, operator, now);
        if let (Err(ProposalError::Contradicted { .. }), Some(known)) =
            (checked, self.0.get_mut(&target))
            && !known.disputed_by.contains(&operator)
            && known.disputed_by.len() < DISPUTED_BY_MAX
        {
            known.disputed_by.push(operator);
        }
        checked?;
        if let Some(known) = self.find(&target, now)
            && known.operator != operator
            && known.effect == effect
        {
            let (first, note) = (known.operator, known.note);
            self.0.remove(&target);
            return Ok(Submission::Agreed { first, note });
        }
        let (effect, expires) = (effect.to_owned(), now + PROPOSAL_TTL);
        let disputed_by = Vec::new();
        self.0.insert(target, Proposal { decision, effect, operator, note, expires, disputed_by });
        Ok(Submission::Proposed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::money::Amount;

    const MOVED: Ruling = Ruling::Moved(None);

    fn on_order(id: &str, decision: Ruling) -> (DecisionTarget, Ruling) {
        let target = DecisionTarget {
            mch_id: MchId::parse(b"M1").unwrap(),
            out_trade_no: OutTradeNo::parse(id.as_bytes()).unwrap(),
            out_refund_no: None,
        };
        (target, decision)
    }

    fn text(text: &str) -> ShortText {
        ShortText::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn two_operators_must_send_the_same_decision() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee) = (text("ann"), text("lee"));
        let mut submit = |id, decision, who, note| {
            proposals.submit(on_order(id, decision), "PAID", who, Note::parse(note).unwrap(), now)
        };
        assert_eq!(submit("1", MOVED, ann, "a"), Ok(Submission::Proposed));
        assert_eq!(submit("1", MOVED, ann, "b"), Ok(Submission::Proposed));
        assert_eq!(submit("2", MOVED, lee, "c"), Ok(Submission::Proposed));
        let other_amount = Ruling::Moved(Amount::new(60));
        for other in [Ruling::NotMoved, other_amount, Ruling::Refund(None)] {
            let contradicted = Err(ProposalError::Contradicted { first: ann, decision: MOVED });
            assert_eq!(submit("1", other, lee, "d"), contradicted);
        }
        let agreed = Ok(Submission::Agreed { first: ann, note: Note::parse("b").unwrap() });
        assert_eq!(submit("1", MOVED, lee, "e"), agreed);
        assert_eq!(submit("1", MOVED, lee, "f"), Ok(Submission::Proposed));
    }

    #[test]
    fn operators_agree_only_if_shown_the_same_effect() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee, note) = (text("ann"), text("lee"), Note::parse("n").unwrap());
        let mut submit =
            |effect, who| proposals.submit(on_order("1", MOVED), effect, who, note, now);
        assert_eq!(submit("PAID over 60", ann), Ok(Submission::Proposed));
        assert_eq!(submit("PAID over 70", lee), Ok(Submission::Proposed));
        assert_eq!(submit("PAID over 70", ann), Ok(Submission::Agreed { first: lee, note }));
    }

    #[test]
    fn proposals_expire_and_are_bounded() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee, note) = (text("ann"), text("lee"), Note::parse("n").unwrap());
        for id in 0..PROPOSALS_MAX {
            let decision = on_order(&id.to_string(), MOVED);
            assert_eq!(proposals.submit(decision, "", ann, note, now), Ok(Submission::Proposed));
        }
        assert_eq!(
            proposals.submit(on_order("x", MOVED), "", ann, note, now),
            Err(ProposalError::Full)
        );
        assert!(proposals.find(&on_order("1", MOVED).0, now).is_some());
        let later = now + PROPOSAL_TTL;
        assert!(proposals.find(&on_order("1", MOVED).0, later).is_none());
        assert_eq!(
            proposals.submit(on_order("1", MOVED), "", lee, note, later),
            Ok(Submission::Proposed)
        );
    }
}
