//! Closes abandoned trades: provider orders that can be paid although their offer was never shown
//! (docs/internals/state-machine.md, C16). For example, Alipay shows a mini program's unpaid order
//! in the payer's wallet, where the payer can still pay it.
//!
//! Each round sends a close and a query, until the trade is closed, absent, expired or being
//! refunded. Until a record says so, the log shows the trade's attempt (its charge) as VOID with
//! the response class `Pending`, which keeps the payment open for every leader.

use crate::Engine;
use crate::collections::Heap;
use crate::input::{Now, Operation, Phase};
use crate::leader::AttemptKey;
use crate::leader::Statement;
use crate::order::{Attempt, Class};
use crate::output::{AlarmKind, Outputs, Priority, raise};
use crate::record::Record;
use protocol::code::Method;
use std::collections::BTreeMap;

/// The pause between rounds grows with the trade's age, within these bounds until it expires.
const PAUSE_MIN_US: u64 = 5_000_000;
const PAUSE_MAX_US: u64 = 60_000_000;

#[derive(Default)]
pub(crate) struct Abandoned {
    trades: BTreeMap<AttemptKey, Trade>,
    due: Heap<AttemptKey>,
}

struct Trade {
    /// The time at which this leader began to close the trade.
    since_us: u64,
    /// The time of the last round in which the trade was payable, or its channel in maintenance.
    doubt_from_us: u64,
    /// Whether the record that ends the trade is proposed.
    is_ending: bool,
}

impl Abandoned {
    pub(crate) fn add(&mut self, key: AttemptKey, now: Now) {
        let since_us = now.mono_us;
        self.trades.insert(key, Trade { since_us, doubt_from_us: since_us, is_ending: false });
        self.due.push(since_us + PAUSE_MIN_US, key);
    }

    pub(crate) fn remove(&mut self, key: AttemptKey) {
        self.trades.remove(&key);
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.due.first().map(|(due_us, _)| due_us)
    }

    fn of(&self, sequence: u64) -> impl Iterator<Item = &Trade> {
        self.trades.range((sequence, 0)..=(sequence, u8::MAX)).map(|(_, trade)| trade)
    }

    pub(crate) fn has_payment(&self, sequence: u64) -> bool {
        self.of(sequence).next().is_some()
    }

    pub(crate) fn is_ending(&self, sequence: u64) -> bool {
        self.of(sequence).any(|trade| trade.is_ending)
    }
}

impl Engine {
    /// Whether the payer may find and pay the newest attempt's order without its offer. That is
    /// impossible for a QR order, which names no payer and so appears in no wallet.
    pub(crate) fn is_payable_unshown(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.method == Method::Wallet && self.is_irrevocable(order.attempt.channel)
    }

    pub(crate) fn has_abandoned_at(&self, channel: u16) -> bool {
        let keys = self.leader.abandoned.trades.keys();
        keys.filter_map(|key| self.state.orders.attempt(key.0, key.1))
            .any(|it| it.channel == channel)
    }

    /// Starts the rounds that are due.
    pub(crate) fn close_abandoned(&mut self, now: Now, out: &mut Outputs) {
        while let Some(key) = self.leader.abandoned.due.pop_due(now.mono_us) {
            let Some(&Attempt { channel, .. }) = self.state.orders.attempt(key.0, key.1) else {
                continue;
            };
            let may_wait = !self.trade_has_expired(key, now) || self.is_in_maintenance(channel);
            let Some(trade) = self.leader.abandoned.trades.get_mut(&key).filter(|it| !it.is_ending)
            else {
                continue;
            };
            if may_wait {
                trade.doubt_from_us = now.mono_us;
            }
            let (age_us, doubt_us) =
                (now.mono_us - trade.since_us, now.mono_us - trade.doubt_from_us);
            if doubt_us > self.contract(channel).manual_after_us.max(2 * PAUSE_MAX_US) {
                raise(out, AlarmKind::Unverified, key.0, key.1);
                self.end_trade(key, now, out);
                continue;
            }
            let may_send = self.has_capacity(channel)
                && self.live_channel(channel).is_some_and(|it| it.budget.take(now.mono_us));
            let mut pause_us = PAUSE_MIN_US;
            if may_send {
                self.send_round(key, channel, age_us, now, out);
                pause_us = age_us.clamp(PAUSE_MIN_US, PAUSE_MAX_US).max(doubt_us / 4);
            }
            let pause_us = self.state.orders[key.0].jitter(pause_us / 2..pause_us, now);
            self.leader.abandoned.due.push(now.mono_us + pause_us, key);
        }
    }

    fn send_round(&self, key: AttemptKey, channel: u16, age_us: u64, now: Now, out: &mut Outputs) {
        let phase = match age_us > self.contract(channel).max_msg_life_us {
            true if self.trade_has_expired(key, now) => Phase::Ended,
            true => Phase::Quiet,
            false => Phase::Open,
        };
        let before = out.sends.len();
        self.send_in_phase(Phase::Open, channel, key, Operation::Reverse, out);
        self.send_in_phase(phase, channel, key, Operation::Query, out);
        out.sends[before..].iter_mut().for_each(|send| send.priority = Priority::Bulk);
    }

    /// Whether the payer's deadline has passed, with the margin of [`Self::payable_until_us`].
    fn trade_has_expired(&self, (sequence, ordinal): AttemptKey, now: Now) -> bool {
        let channel = self.state.orders.attempt(sequence, ordinal).map_or(0, |it| it.channel);
        let margin_us = 2 * self.contract(channel).max_msg_life_us;
        self.state.orders[sequence].expired(now.wall_us.saturating_sub(margin_us))
    }

    /// Ends the rounds if a response about the already ended attempt shows the trade is over.
    pub(crate) fn end_trade_if_over(
        &mut self,
        key: AttemptKey,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let is_over = match (statement.class, statement.phase) {
            // A mismatch has already raised an alarm.
            (Class::Reversed | Class::Integrity, _) => true,
            (Class::NotFound | Class::Declined, Phase::Quiet) => !statement.needs_reversal,
            (Class::NotFound | Class::Declined | Class::Pending, Phase::Ended) => {
                self.trade_has_expired(key, now)
            }
            _ => self.has_orphan_refund(key),
        };
        if is_over {
            self.end_trade(key, now, out);
        }
    }

    fn end_trade(&mut self, key @ (sequence, attempt): AttemptKey, now: Now, out: &mut Outputs) {
        let Some(trade) = self.leader.abandoned.trades.get_mut(&key) else { return };
        if !self.state.orders.attempt(sequence, attempt).is_some_and(Attempt::is_abandoned) {
            // The log does not have the trade as abandoned.
            self.leader.abandoned.remove(key);
        } else if !std::mem::replace(&mut trade.is_ending, true) {
            self.propose(now, &Record::TradeEnd { sequence, attempt }, out);
        }
    }
}
