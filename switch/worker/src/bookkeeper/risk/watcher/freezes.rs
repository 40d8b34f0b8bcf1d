//! Decides when a finding (a triggered risk rule) becomes a freeze, which suspends its merchant.
//!
//! Every site derives the findings, and keeps a freeze pending until it appears in the log. Only
//! the shard's leader proposes it. So a new leader proposes what the old one could not, and no site
//! needs the response to its proposal.

use protocol::id::MchId;

use super::{Shard, Watcher};
use crate::bookkeeper::risk::{HOUR_MS, MINUTE_MS, OPERATOR, Payment};
use crate::engine::merchant::Merchant;
use crate::engine::record::Suspend;
use crate::engine::text::Note;
use crate::risk::{Finding, Frozen, Mch, Mode, Outcome};

/// The age after which a finding no longer causes a freeze.
const AGE_MAX_MS: u64 = 10 * MINUTE_MS;
/// How long a merchant is exempt from freezes after it was resumed.
const GRACE_MS: u64 = 24 * HOUR_MS;

pub(super) fn frozen_by_rule(merchant: &Merchant) -> Option<Frozen> {
    let by = merchant.suspended.as_ref().filter(|by| by.operator.as_str() == OPERATOR)?;
    Some(Frozen { mch_id: Mch(merchant.mch_id), since_ms: by.since_ms, note: by.note.to_string() })
}

/// A freeze to propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freeze {
    /// The merchant.
    pub mch_id: MchId,
    /// The rule, and the measurement that triggered it.
    pub note: Note,
    /// The last block of its shard that the watcher has read.
    pub read: u64,
}

/// What is to be done about the pending freezes.
#[derive(Debug, Default)]
pub struct Due {
    /// The freezes to send or resend.
    pub freezes: Vec<Freeze>,
    /// The findings whose freeze was abandoned.
    pub withheld: Vec<Finding>,
}

impl Watcher {
    /// Applies a log record that suspends or resumes a merchant.
    pub fn apply_suspend(&mut self, shard: u16, record: &Suspend, at_ms: u64) {
        let (mch_id, state) = (Mch(record.mch_id), self.shard(shard));
        let outcome = if !record.suspended {
            state.frozen.remove(&mch_id);
            state.profiles.entry(mch_id).or_default().released_until_ms = at_ms + GRACE_MS;
            Outcome::Released
        } else if record.operator.as_str() == OPERATOR {
            let note = record.note.to_string();
            state.frozen.insert(mch_id, Frozen { mch_id, since_ms: at_ms, note });
            state.freezes.retain(|earlier| is_within_an_hour(*earlier, at_ms));
            state.freezes.push(at_ms);
            self.correct_withheld(record, at_ms);
            Outcome::Frozen
        } else {
            state.frozen.remove(&mch_id);
            Outcome::Suspended
        };
        self.resolve(shard, |finding| (finding.mch_id == mch_id).then_some(outcome));
    }

    /// Ends a shard's recount of missed payments, and starts a grace period without freezes. A
    /// resumed merchant is exempt for `GRACE_MS`, and the blocks that the watcher missed may have
    /// resumed any merchant.
    pub fn end_recount(&mut self, shard: u16, now_ms: u64) {
        let state = self.shard(shard);
        (state.recount, state.filled_until_ms) = (None, now_ms + GRACE_MS);
    }

    /// The merchants that are frozen.
    pub fn frozen(&self) -> impl Iterator<Item = &Frozen> {
        self.shards.iter().flat_map(|shard| shard.frozen.values())
    }

    /// Abandons the freezes that are no longer allowed, and returns those of the shards led here.
    pub fn poll_freezes(&mut self, now_ms: u64, leads: impl Fn(u16) -> bool) -> Due {
        if self.shards.iter().all(|shard| shard.pending.is_empty()) {
            return Due::default();
        }
        let logged = self.shards.iter().flat_map(|shard| &shard.freezes);
        let logged = logged.filter(|at_ms| is_within_an_hour(**at_ms, now_ms)).count();
        let allowed = (self.rules.freezes_per_hour_max as usize).saturating_sub(logged);
        let withheld = self.withhold(now_ms, allowed);
        let in_flight = self.shards.iter().filter(|shard| shard.in_flight.is_some()).count();
        let (mut quota, mut freezes) = (allowed.saturating_sub(in_flight), Vec::new());
        for (_, shard) in (0..).zip(&mut self.shards).filter(|(id, _)| leads(*id)) {
            freezes.extend(shard.next_freeze(&mut quota));
        }
        Due { freezes, withheld }
    }

    fn withhold(&mut self, now_ms: u64, allowed: usize) -> Vec<Finding> {
        let rules = self.rules.clone();
        let obstacle = |finding: &Finding| {
            if rules.mode(finding.figures.rule(), Some(finding.mch_id.0)) != Mode::Freeze {
                Some(Outcome::Alarmed)
            } else if now_ms.saturating_sub(finding.at_ms) > AGE_MAX_MS {
                Some(Outcome::Late)
            } else {
                (allowed == 0).then_some(Outcome::Capped)
            }
        };
        (0..self.shards.len() as u16).flat_map(|shard| self.resolve(shard, obstacle)).collect()
    }

    /// Ends the pending findings that get an outcome, and returns them.
    pub(super) fn resolve(
        &mut self,
        shard: u16,
        outcome: impl Fn(&Finding) -> Option<Outcome>,
    ) -> Vec<Finding> {
        let Shard { pending, in_flight, .. } = self.shard(shard);
        pending.iter_mut().for_each(|it| it.outcome = outcome(it).unwrap_or(Outcome::Pending));
        let ended: Vec<_> = pending.extract_if(.., |it| it.outcome != Outcome::Pending).collect();
        in_flight.take_if(|id| pending.iter().all(|it| it.mch_id != *id));
        ended.iter().for_each(|finding| self.upsert(*finding));
        ended
    }

    /// Corrects a finding that this site had abandoned, but that the leader froze.
    fn correct_withheld(&mut self, record: &Suspend, at_ms: u64) {
        let recent = self.findings.values_mut().rev();
        for finding in recent.take_while(|it| it.at_ms + AGE_MAX_MS >= at_ms) {
            if finding.mch_id.0 == record.mch_id && finding.figures.note() == record.note {
                finding.outcome = Outcome::Frozen;
            }
        }
    }
}

impl Shard {
    /// The first outcome of a finding in the mode `freeze`.
    pub(super) fn initial_outcome(&self, payment: &Payment) -> Outcome {
        let profile = self.profiles.get(&Mch(payment.mch_id));
        if payment.is_suspended {
            Outcome::Suspended
        } else if profile.is_some_and(|it| payment.at_ms < it.released_until_ms) {
            Outcome::Released
        } else if self.recount.is_some() || payment.at_ms < self.filled_until_ms {
            Outcome::Filled
        } else {
            Outcome::Pending
        }
    }

    /// Returns one freeze, since the leader rejects a second until the watcher has read the first.
    fn next_freeze(&mut self, quota: &mut usize) -> Option<Freeze> {
        let finding =
            self.pending.iter().find(|it| self.in_flight.is_none_or(|id| id == it.mch_id))?;
        if self.in_flight.is_none() {
            *quota = quota.checked_sub(1)?;
            self.in_flight = Some(finding.mch_id);
        }
        Some(Freeze { mch_id: finding.mch_id.0, note: finding.figures.note(), read: self.read })
    }
}

/// Compares in both directions, because the leaders' clocks differ.
fn is_within_an_hour(one_ms: u64, other_ms: u64) -> bool {
    one_ms.abs_diff(other_ms) < HOUR_MS
}
