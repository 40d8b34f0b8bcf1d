//! Refunds that a payment service turns away for now, works on, or cannot finish without a person
//! (docs/internals/state-machine.md, C9).
//!
//! None of this is in the log: a new leader queries each open refund, repeats the unknown ones, and
//! hears the same answers. Tested in `tests/rules/providers/services/held_up.rs`.

use super::{Case, Resolver};
use crate::{Engine, Now, Progress};

/// A refund that is turned away so many times in a row needs a person, and is repeated less often.
const TURNED_AWAY_MAX: u8 = 30;
const TURNED_AWAY_TOO_OFTEN: &str =
    "the provider keeps rejecting the refund: contact its support; payswitch is still retrying";
/// The pause before a repeat at a channel without a plan for refunds.
const REPEAT_US: u64 = 60_000_000;

impl Resolver {
    /// Refunds that need a person.
    pub(crate) fn stuck(&self) -> usize {
        self.advice.len()
    }

    /// Whether a follow-up is rejected again and again, and no copy is in flight. Operators may
    /// decide it, because the account may never work again.
    pub(crate) fn is_always_rejected(&self, case: u32) -> bool {
        let open = self.cases.get(case);
        open.is_some_and(|it| it.turned_away >= TURNED_AWAY_MAX && it.resend && it.missed == 0)
    }

    /// What the service last said about a refund's case.
    pub(crate) fn progress(&self, case: u32) -> Progress {
        match (self.advice.get(&case), self.cases.get(case)) {
            (Some(advice), _) => Progress::Stuck(advice),
            (_, Some(Case { known: true, .. })) => Progress::Accepted,
            (_, Some(Case { resend: true, turned_away: 1.., .. })) => Progress::TurnedAway,
            _ => Progress::Unknown,
        }
    }
}

impl Engine {
    /// The service did not take the refund. It is repeated under its number, which moves money
    /// once, and is not in doubt until then.
    pub(crate) fn refund_is_turned_away(
        &mut self,
        case: u32,
        advice: Option<&'static str>,
        now: Now,
    ) {
        let Some(open) = self.leader.resolver.cases.get(case) else { return };
        let times = open.turned_away.saturating_add(1);
        let is_too_often = times >= TURNED_AWAY_MAX;
        // The plan's first step is the time that an accepted refund takes.
        let plan = &self.contract(open.channel).refund_plan_us;
        let pause_us = plan.get(1 + usize::from(is_too_often)).or(plan.last());
        let repeat_us = now.mono_us.saturating_add(pause_us.copied().unwrap_or(REPEAT_US));
        let resolver = &mut self.leader.resolver;
        if let Some(open) = resolver.cases.get_mut(case) {
            (open.turned_away, open.repeat_us, open.resend) = (times, repeat_us, true);
            (open.known, open.alarmed, open.refusal) = (false, false, None);
            open.missed = 0;
        }
        // A rate limit does not say that a low balance has been topped up.
        if let Some(advice) = advice {
            resolver.advice.insert(case, advice);
        } else if is_too_often {
            resolver.advice.entry(case).or_insert(TURNED_AWAY_TOO_OFTEN);
        }
        self.next_step(case, now);
    }

    /// A query did not find the refund. If the provider had accepted it, it is in doubt again once a
    /// retry has not helped. A provider that may miss refunds calls every retry a duplicate.
    pub(crate) fn refund_is_missing(&mut self, case: u32, now: Now) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        let may_miss = self.contract(channel).rules.may_miss_refunds;
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        open.missed = open.missed.saturating_add(1);
        if (may_miss || open.missed > 1) && std::mem::take(&mut open.known) {
            open.repeat_us = now.mono_us;
        }
    }

    /// The channel has the refund: no doubt, however long it takes. `accepts`: this is its answer
    /// to the refund itself.
    pub(crate) fn refund_is_worked_on(
        &mut self,
        case: u32,
        accepts: bool,
        advice: Option<&'static str>,
        now: Now,
    ) {
        let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
        // A native channel may have no queries, and then accepts the refund again at every step.
        let begins = accepts && !self.contract(channel).refund_plan_us.is_empty();
        let resolver = &mut self.leader.resolver;
        let Some(open) = resolver.cases.get_mut(case) else { return };
        if begins || !open.known {
            // Requests that were in vain say nothing of how long the work takes.
            open.step = 0;
        }
        (open.known, open.alarmed, open.missed) = (true, false, 0);
        (open.turned_away, open.resend, open.refusal) = (0, false, None);
        match advice {
            Some(advice) => resolver.advice.insert(case, advice),
            None => resolver.advice.remove(&case),
        };
        self.next_step(case, now);
    }
}
