//! The four-eyes rule: a decision about money takes effect when two operators, each with their own
//! certificate, have sent the same decision.
//!
//! The module is pure: the caller passes the time. Proposals live in this process only. If a
//! restart loses one, the operator proposes it again.

use crate::engine::input::Ruling;
use crate::engine::text::Note;
use crate::shared::approvals::PROPOSAL_LIFE;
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
pub(super) enum Verdict {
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

/// Why an operator's decision is not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objection {
    /// The other operator proposed something else.
    Contradicted {
        /// The operator who made the proposal.
        first: ShortText,
        /// The proposed decision.
        word: Ruling,
    },
    /// Too many open proposals.
    Full,
}

/// A decision that one operator has made.
pub(super) struct Proposal {
    pub(super) word: Ruling,
    /// The predicted effect that the operator was shown.
    outlook: String,
    pub(super) operator: ShortText,
    pub(super) note: Note,
    pub(super) expires: Instant,
    /// Operators who have sent another decision.
    pub(super) disputed_by: Vec<ShortText>,
}

/// Open proposals, bounded in number and age.
#[derive(Default)]
pub(crate) struct Proposals(HashMap<DecisionTarget, Proposal>);

/// As many as `in-doubt` can list.
const PROPOSALS_MAX: usize = 10_000;
const DISPUTED_BY_MAX: usize = 8;

impl Proposals {
    /// The unexpired proposal for a payment or refund.
    pub(super) fn about(&self, matter: &DecisionTarget, now: Instant) -> Option<&Proposal> {
        self.0.get(matter).filter(|proposal| proposal.expires > now)
    }

    /// Drops the proposal for a payment or refund unless its author still counts.
    pub(super) fn review(&mut self, matter: &DecisionTarget, counts: impl Fn(&Proposal) -> bool) {
        if self.0.get(matter).is_some_and(|proposal| !counts(proposal)) {
            self.0.remove(matter);
        }
    }

    /// Checks that an operator's decision would be taken.
    pub(super) fn check(
        &mut self,
        (matter, word): (DecisionTarget, Ruling),
        operator: ShortText,
        now: Instant,
    ) -> Result<(), Objection> {
        if let Some(known) = self.about(&matter, now)
            && known.operator != operator
            && known.word != word
        {
            return Err(Objection::Contradicted { first: known.operator, word: known.word });
        }
        if self.0.len() >= PROPOSALS_MAX {
            self.0.retain(|_, proposal| proposal.expires > now);
        }
        if self.0.len() >= PROPOSALS_MAX && !self.0.contains_key(&matter) {
            return Err(Objection::Full);
        }
        Ok(())
    }

    /// Submits an operator's decision. Two decisions agree only if both operators were shown the
    /// same effect. If the channel has since reported another amount, the second is a new proposal.
    pub(super) fn say(
        &mut self,
        (matter, word): (DecisionTarget, Ruling),
        outlook: &str,
        (operator, note): (ShortText, Note),
        now: Instant,
    ) -> Result<Verdict, Objection> {
        let checked = self.check((matter, word), operator, now);
        if let (Err(Objection::Contradicted { .. }), Some(known)) =
            (checked, self.0.get_mut(&matter))
            && !known.disputed_by.contains(&operator)
            && known.disputed_by.len() < DISPUTED_BY_MAX
        {
            known.disputed_by.push(operator);
        }
        checked?;
        if let Some(known) = self.about(&matter, now)
            && known.operator != operator
            && known.outlook == outlook
        {
            let (first, note) = (known.operator, known.note);
            self.0.remove(&matter);
            return Ok(Verdict::Agreed { first, note });
        }
        let (outlook, expires) = (outlook.to_owned(), now + PROPOSAL_LIFE);
        let disputed_by = Vec::new();
        self.0.insert(matter, Proposal { word, outlook, operator, note, expires, disputed_by });
        Ok(Verdict::Proposed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::money::Amount;

    const MOVED: Ruling = Ruling::Moved(None);

    fn decision(number: &str, word: Ruling) -> (DecisionTarget, Ruling) {
        let matter = DecisionTarget {
            mch_id: MchId::parse(b"M1").unwrap(),
            out_trade_no: OutTradeNo::parse(number.as_bytes()).unwrap(),
            out_refund_no: None,
        };
        (matter, word)
    }

    fn text(text: &str) -> ShortText {
        ShortText::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn it_takes_two_who_say_the_same() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee) = (text("ann"), text("lee"));
        let mut say = |number, word, who, note| {
            proposals.say(decision(number, word), "PAID", (who, Note::parse(note).unwrap()), now)
        };
        assert_eq!(say("1", MOVED, ann, "a"), Ok(Verdict::Proposed));
        assert_eq!(say("1", MOVED, ann, "b"), Ok(Verdict::Proposed));
        assert_eq!(say("2", MOVED, lee, "c"), Ok(Verdict::Proposed));
        let other_amount = Ruling::Moved(Amount::new(60));
        for other in [Ruling::NotMoved, other_amount, Ruling::Refund(None)] {
            let contradicted = Err(Objection::Contradicted { first: ann, word: MOVED });
            assert_eq!(say("1", other, lee, "d"), contradicted);
        }
        let agreed = Ok(Verdict::Agreed { first: ann, note: Note::parse("b").unwrap() });
        assert_eq!(say("1", MOVED, lee, "e"), agreed);
        assert_eq!(say("1", MOVED, lee, "f"), Ok(Verdict::Proposed));
    }

    #[test]
    fn two_agree_only_on_what_both_were_told() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee, note) = (text("ann"), text("lee"), Note::parse("n").unwrap());
        let mut say = |outlook, who| proposals.say(decision("1", MOVED), outlook, (who, note), now);
        assert_eq!(say("PAID over 60", ann), Ok(Verdict::Proposed));
        assert_eq!(say("PAID over 70", lee), Ok(Verdict::Proposed));
        assert_eq!(say("PAID over 70", ann), Ok(Verdict::Agreed { first: lee, note }));
    }

    #[test]
    fn proposals_expire_and_are_bounded() {
        let (mut proposals, now) = (Proposals::default(), Instant::now());
        let (ann, lee, note) = (text("ann"), text("lee"), Note::parse("n").unwrap());
        for number in 0..PROPOSALS_MAX {
            let decision = decision(&number.to_string(), MOVED);
            assert_eq!(proposals.say(decision, "", (ann, note), now), Ok(Verdict::Proposed));
        }
        assert_eq!(proposals.say(decision("x", MOVED), "", (ann, note), now), Err(Objection::Full));
        assert!(proposals.about(&decision("1", MOVED).0, now).is_some());
        let later = now + PROPOSAL_LIFE;
        assert!(proposals.about(&decision("1", MOVED).0, later).is_none());
        assert_eq!(
            proposals.say(decision("1", MOVED), "", (lee, note), later),
            Ok(Verdict::Proposed)
        );
    }
}
