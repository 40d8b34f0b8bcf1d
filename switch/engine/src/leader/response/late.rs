//! Late statements about definitive attempts (docs/internals/state-machine.md, C8). The leader
//! records them, verifies them by query, or refunds the charge. None changes an outcome.
//!
//! An answer is as old as its question. So a statement that an honest channel may have made before
//! its final word only starts a query, and only that query's answer counts.
//!
//! The state of these queries is volatile, bounded, and kept apart from the orders: contradictions
//! are rare, and a new leader begins without any. A leader that drops one raises an alarm.

use super::Statement;
use super::transitions::{Asked, Facts, Step, step};
use crate::collections::Heap;
use crate::input::{Now, Operation, Phase};
use crate::leader::Postponed;
use crate::order::{AttemptState, Class, FollowUpKind};
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{Outcome, Record};
use crate::{Engine, Mutation};
use std::collections::BTreeMap;

/// A payment and the ordinal of its attempt.
type Key = (u64, u8);

/// The contradicted attempts that this leader is tracking.
#[derive(Default)]
pub(crate) struct Contradictions {
    known: BTreeMap<Key, Contradiction>,
    /// When to ask again.
    due: Heap<Key>,
}

struct Contradiction {
    /// From this time on a success is believed. Until then, a copy of the reversal may still arrive,
    /// or some of the provider's servers may not know of it.
    believed_us: u64,
    /// Queries that may still be sent.
    left: u8,
    /// No further query is needed.
    settled: bool,
    /// Its record is proposed.
    noted: bool,
}

/// Most contradicted attempts that are remembered; the oldest payments are
/// forgotten first, and would be asked about anew.
const KNOWN_MAX: usize = 65_536;
/// Most queries about a reversed charge, the first one included.
const QUESTIONS_MAX: u8 = 6;
/// Shortest time between two such queries.
const PAUSE_US: u64 = 1_000_000;

impl Contradictions {
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.due.first().map(|(due, _)| due)
    }

    /// Remembers a contradicted attempt; `false` when it is known.
    fn learn(&mut self, key: Key, believed_us: u64, out: &mut Outputs) -> bool {
        if self.known.contains_key(&key) {
            return false;
        }
        if self.known.len() >= KNOWN_MAX
            && let Some((oldest, contradiction)) = self.known.pop_first()
        {
            contradiction.give_up(oldest, out);
        }
        let left = QUESTIONS_MAX - 1;
        self.known.insert(key, Contradiction { believed_us, left, settled: false, noted: false });
        true
    }

    /// Whether the payment has an unresolved contradiction.
    pub(crate) fn is_about(&self, sequence: u64) -> bool {
        let mut known = self.known.range((sequence, 0)..=(sequence, u8::MAX));
        known.any(|(_, contradiction)| !contradiction.settled)
    }

    fn settle(&mut self, key: Key) {
        if let Some(known) = self.known.get_mut(&key) {
            known.settled = true;
        }
    }

    fn forget_settled(&mut self, key: Key) {
        if self.known.get(&key).is_some_and(|known| known.settled) {
            self.known.remove(&key);
        }
    }

    fn believes(&self, key: Key, now: Now) -> bool {
        self.known.get(&key).is_some_and(|known| now.mono_us >= known.believed_us)
    }
}

impl Contradiction {
    /// Leaves an open question to operators.
    fn give_up(&self, (sequence, ordinal): Key, out: &mut Outputs) {
        if !self.settled {
            raise(out, AlarmKind::Unverified, sequence, ordinal);
        }
    }
}

impl Engine {
    /// A statement about a definitive attempt.
    pub(super) fn late(
        &mut self,
        (sequence, ordinal): Key,
        asked: Asked,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let key = (sequence, ordinal);
        let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else { return };
        let state = attempt.state;
        let is_purchase = self.state.orders.purchase(sequence, ordinal).is_some();
        // Operators may have ended an attempt whose reversal the channel carried out in silence.
        let void_by_reversal = attempt.class == Class::Reversed || attempt.reversal_started;
        let has_no_query = is_purchase || self.verifiable(key).is_none();
        let names_no_amount = statement.class == Class::Integrity && statement.amount == 0;
        let facts = Facts { void_by_reversal, ..Facts::default() };
        // Reversals go on while operators decide, so one may undo what they have called paid.
        let is_undone =
            is_purchase && state == AttemptState::Succeeded && statement.class == Class::Reversed;
        let next = match state {
            _ if is_undone => Step::Conflict,
            AttemptState::Void if self.approves_part(key, asked, statement) => Step::Residue,
            _ => step(state, asked, statement.class, &facts),
        };
        match next {
            Step::Orphan if self.mutated(Mutation::LateSuccessFlipsClosed) => {
                self.flip_to_paid(sequence);
            }
            Step::Orphan => self.compensate(key, now, out),
            // The provider has not confirmed that it undid this charge, and no query can tell.
            Step::Residue if has_no_query && attempt.class != Class::Reversed => {
                raise(out, AlarmKind::Unverified, sequence, ordinal);
            }
            Step::Residue => self.residue(key, asked, statement, now, out),
            // The payer cannot pay an offer that was never shown, or its trade is being closed.
            Step::Watch if attempt.class == Class::Silent || attempt.is_abandoned() => {}
            // A confirmed void has overtaken this approval, and no payer can complete it.
            Step::Watch
                if attempt.class == Class::Reversed
                    && self.state.orders[sequence].is_authorisation() => {}
            Step::Watch => self.watch(key, statement.phase, now, out),
            // A service may name no amount of a charge once a refund has taken from it.
            Step::Conflict if names_no_amount && self.has_refund(key) => {}
            Step::Conflict => {
                let stale_us = self.verifiable(key).unwrap_or_default();
                let first = self.leader.contradictions.learn(
                    key,
                    now.mono_us.saturating_add(stale_us),
                    out,
                );
                self.note(key, statement, now, out);
                if first {
                    self.leader.contradictions.settle(key);
                    self.ask_what_stands(key, out);
                }
            }
            _ if statement.phase == Phase::Ended => self.nothing_stands(key, statement.class, now),
            _ => {}
        }
    }

    /// Handles a success for a charge that was reversed. Only the answer to a query that was sent
    /// after the attempt's end shows that the charge stands; any other starts such a query.
    fn residue(
        &mut self,
        key: Key,
        asked: Asked,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let stands = statement.phase == Phase::Ended
            || asked == Asked::Query && self.mutated(Mutation::StaleQueryShowsCharge);
        if stands && self.leader.contradictions.believes(key, now) {
            self.note(key, statement, now, out);
            self.leader.contradictions.settle(key);
            return self.compensate(key, now, out);
        }
        let Some(stale_us) = self.verifiable(key) else { return };
        // A notice has the id of its charge, however new it is. Only a fence rules that out.
        let is_fenced =
            self.state.orders.attempt(key.0, key.1).is_some_and(|it| it.class == Class::Reversed);
        if asked == Asked::Charge && !is_fenced && !self.is_compensated(key) {
            self.leader.contradictions.forget_settled(key);
        }
        let believed_us = now.mono_us.saturating_add(stale_us);
        if self.leader.contradictions.learn(key, believed_us, out) {
            self.ask_what_stands(key, out);
            self.leader.contradictions.due.push(believed_us, key);
        }
        if stands {
            self.note(key, statement, now, out);
        }
    }

    /// Watches an ended attempt that the payer can still pay. Until the order expires, every
    /// pending answer to the watch renews its budget.
    fn watch(&mut self, key: Key, phase: Phase, now: Now, out: &mut Outputs) {
        let Some(stale_us) = self.verifiable(key) else { return };
        if self.leader.contradictions.learn(key, now.mono_us.saturating_add(stale_us), out) {
            self.leader.contradictions.due.push(now.mono_us.saturating_add(PAUSE_US), key);
        } else if phase == Phase::Ended
            && !self.state.orders[key.0].expired(now.wall_us)
            && let Some(known) = self.leader.contradictions.known.get_mut(&key)
        {
            known.left = QUESTIONS_MAX - 1;
        }
    }

    /// Stops querying if an answer from after the attempt's end says that no charge stands. A
    /// success that this answer has overtaken moves no money.
    fn nothing_stands(&mut self, key: Key, class: Class, now: Now) {
        let is_sound = !self.mutated(Mutation::StaleQueryShowsCharge);
        // A server of the channel may not know of the charge yet.
        let is_absent = class == Class::NotFound && self.leader.contradictions.believes(key, now);
        if (is_absent || matches!(class, Class::Reversed | Class::Declined))
            && let Some(known) = self.leader.contradictions.known.get_mut(&key)
        {
            known.settled = true;
            if is_sound {
                known.believed_us = u64::MAX;
            }
        }
    }

    /// For how long a response may still describe the past; `None` for a channel that cannot be
    /// queried. That is one message life for the reversal, and one for the response.
    fn verifiable(&self, (sequence, ordinal): Key) -> Option<u64> {
        let attempt = self.state.orders.attempt(sequence, ordinal)?;
        let channel = self.channel(attempt.channel).filter(|channel| channel.queryable)?;
        // At least the reply time-out, in case the channel guarantees no message life.
        Some(channel.max_msg_life_us.max(channel.reply_timeout_us).saturating_mul(2))
    }

    /// Puts a contradiction on record, once per attempt.
    fn note(&mut self, key: Key, statement: &Statement, now: Now, out: &mut Outputs) {
        let (sequence, ordinal) = key;
        let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else { return };
        let (attempt_state, on_record) = (attempt.state, attempt.noted);
        let Some(known) = self.leader.contradictions.known.get_mut(&key) else { return };
        if std::mem::replace(&mut known.noted, true) {
            return;
        }
        raise(out, AlarmKind::Conflict, sequence, ordinal);
        if on_record {
            return;
        }
        let order = &self.state.orders[sequence];
        let outcome = Outcome {
            sequence,
            attempt: ordinal,
            cancel_result: false,
            class: Class::Noted,
            attempt_state,
            order_state: order.state,
            reason: order.reason,
            amount: statement.amount,
            channel_ref: statement.channel_ref,
            offer: None,
            discount: None,
        };
        self.propose(now, &Record::Outcome(outcome), out);
    }

    /// Sends one query about a definitive attempt.
    pub(crate) fn ask_what_stands(&self, (sequence, ordinal): Key, out: &mut Outputs) {
        let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else { return };
        if self.channel(attempt.channel).is_some_and(|channel| channel.queryable) {
            self.send_in(Phase::Ended, attempt.channel, (sequence, ordinal), Operation::Query, out);
        }
    }

    /// Repeats the due queries about reversed charges that have no conclusive answer yet.
    pub(crate) fn ask_again_due(&mut self, now: Now, out: &mut Outputs) {
        while let Some(key) = self.leader.contradictions.due.pop_due(now.mono_us) {
            let (sequence, ordinal) = key;
            let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else { continue };
            let number = attempt.channel;
            let pause = self.channel(number).and_then(|c| c.query_plan_us.last().copied());
            let room = self.has_room(number);
            let Some(known) = self.leader.contradictions.known.get_mut(&key) else { continue };
            if known.settled {
                continue;
            }
            if known.left == 0 && now.mono_us < known.believed_us {
                // No response so far could have proved a charge, so one more query follows.
                known.left = 1;
                let believed_us = known.believed_us;
                self.leader.contradictions.due.push(believed_us, key);
                continue;
            }
            if known.left == 0 {
                known.give_up(key, out);
                known.settled = true;
                continue;
            }
            known.left -= u8::from(room);
            let next_us = now.mono_us.saturating_add(pause.unwrap_or(PAUSE_US).max(PAUSE_US));
            self.leader.contradictions.due.push(next_us, key);
            if room {
                self.ask_what_stands(key, out);
            }
        }
    }

    /// On step-down, leaves to operators what the next leader will not know of.
    pub(crate) fn give_up_contradictions(&mut self, out: &mut Outputs) {
        let Contradictions { known, .. } = std::mem::take(&mut self.leader.contradictions);
        known.into_iter().for_each(|(key, contradiction)| contradiction.give_up(key, out));
        let orders = &self.state.orders;
        let proposed = orders.proposed_refunds.iter().filter_map(|(_, at)| orders.refunds.get(*at));
        for orphan in proposed.filter(|refund| refund.kind == FollowUpKind::Orphan) {
            // Operators were told that it goes back, and its record may be lost.
            raise(out, AlarmKind::Conflict, orphan.sequence, orphan.attempt);
        }
    }

    fn has_refund(&self, (sequence, ordinal): Key) -> bool {
        self.refunds_of(sequence).any(|(_, it)| it.kind.is_refund() && it.attempt == ordinal)
    }

    pub(crate) fn is_compensated(&self, (sequence, ordinal): Key) -> bool {
        let mut refunds = self.refunds_of(sequence);
        refunds.any(|(_, refund)| refund.kind == FollowUpKind::Orphan && refund.attempt == ordinal)
    }

    /// Refunds an orphan success, once per attempt.
    pub(crate) fn compensate(&mut self, (sequence, ordinal): Key, now: Now, out: &mut Outputs) {
        if self.is_compensated((sequence, ordinal)) {
            return;
        }
        if self.is_settling(sequence) {
            self.leader.postponed.push(Postponed::Orphan((sequence, ordinal)));
            return;
        }
        raise(out, AlarmKind::OrphanSuccess, sequence, ordinal);
        let amount = self.state.orders[sequence].amount;
        self.start_refund_of_our_own(sequence, FollowUpKind::Orphan, ordinal, amount, now, out);
    }
}
