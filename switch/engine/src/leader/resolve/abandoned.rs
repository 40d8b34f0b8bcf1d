//! Closes trades that can be paid although their offer was never shown
//! (docs/internals/state-machine.md, C16). Alipay lists a mini program's trade in its payer's bills.
//!
//! Each round sends a close and a query, until the trade is closed, absent, expired or being
//! refunded. Until a record says so, the attempt is VOID with the class `Pending`, which keeps its
//! payment open for every leader. Tested in `tests/rules/providers/offers/abandoned.rs`.

use crate::Engine;
use crate::collections::Heap;
use crate::input::{Now, Operation, Phase};
use crate::leader::Statement;
use crate::order::{Attempt, Class};
use crate::output::{AlarmKind, Outputs, Priority, raise};
use crate::record::Record;
use protocol::code::Method;
use std::collections::BTreeMap;

/// The pause between rounds grows with the trade's age, within these bounds until it expires.
const PAUSE_MIN_US: u64 = 5_000_000;
const PAUSE_MAX_US: u64 = 60_000_000;

/// A payment and the ordinal of its attempt.
type Key = (u64, u8);

#[derive(Default)]
pub(crate) struct Abandoned {
    trades: BTreeMap<Key, Trade>,
    due: Heap<Key>,
}

struct Trade {
    /// When this leader took it over.
    since_us: u64,
    /// The last round at which it was payable, or its channel in maintenance.
    excused_us: u64,
    /// The record of its end is proposed.
    is_ending: bool,
}

impl Abandoned {
    pub(crate) fn add(&mut self, key: Key, now: Now) {
        let since_us = now.mono_us;
        self.trades.insert(key, Trade { since_us, excused_us: since_us, is_ending: false });
        self.due.push(since_us + PAUSE_MIN_US, key);
    }

    pub(crate) fn remove(&mut self, key: Key) {
        self.trades.remove(&key);
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.due.first().map(|(due_us, _)| due_us)
    }

    fn of(&self, sequence: u64) -> impl Iterator<Item = &Trade> {
        self.trades.range((sequence, 0)..=(sequence, u8::MAX)).map(|(_, trade)| trade)
    }

    pub(crate) fn is_about(&self, sequence: u64) -> bool {
        self.of(sequence).next().is_some()
    }

    pub(crate) fn is_ending(&self, sequence: u64) -> bool {
        self.of(sequence).any(|trade| trade.is_ending)
    }
}

impl Engine {
    /// Whether the newest attempt may be payable without its offer. A QR order names no payer.
    pub(crate) fn is_payable_unseen(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.method == Method::Wallet && self.offers_stand(order.attempt.channel)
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
            let is_excused = !self.trade_has_expired(key, now) || self.is_in_maintenance(channel);
            let Some(trade) = self.leader.abandoned.trades.get_mut(&key).filter(|it| !it.is_ending)
            else {
                continue;
            };
            if is_excused {
                trade.excused_us = now.mono_us;
            }
            let (age_us, doubt_us) = (now.mono_us - trade.since_us, now.mono_us - trade.excused_us);
            if doubt_us > self.contract(channel).manual_after_us.max(2 * PAUSE_MAX_US) {
                raise(out, AlarmKind::Unverified, key.0, key.1);
                self.end_trade(key, now, out);
                continue;
            }
            let may_send = self.has_room(channel)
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

    fn send_round(&self, key: Key, channel: u16, age_us: u64, now: Now, out: &mut Outputs) {
        let phase = match age_us > self.contract(channel).max_msg_life_us {
            true if self.trade_has_expired(key, now) => Phase::Ended,
            true => Phase::Quiet,
            false => Phase::Open,
        };
        let before = out.sends.len();
        self.send_in(Phase::Open, channel, key, Operation::Reverse, out);
        self.send_in(phase, channel, key, Operation::Query, out);
        out.sends[before..].iter_mut().for_each(|send| send.priority = Priority::Bulk);
    }

    /// Whether the payer's time is over, with the margin of [`Self::payable_until_us`].
    fn trade_has_expired(&self, (sequence, ordinal): Key, now: Now) -> bool {
        let channel = self.state.orders.attempt(sequence, ordinal).map_or(0, |it| it.channel);
        let margin_us = 2 * self.contract(channel).max_msg_life_us;
        self.state.orders[sequence].expired(now.wall_us.saturating_sub(margin_us))
    }

    /// Ends the rounds if a statement about a definitive attempt allows it.
    pub(crate) fn follow_trade(
        &mut self,
        key: Key,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let is_over = match (statement.class, statement.phase) {
            // A mismatch has raised its alarm.
            (Class::Reversed | Class::Integrity, _) => true,
            (Class::NotFound | Class::Declined, Phase::Quiet) => !statement.needs_reversal,
            (Class::NotFound | Class::Declined | Class::Pending, Phase::Ended) => {
                self.trade_has_expired(key, now)
            }
            _ => self.is_compensated(key),
        };
        if is_over {
            self.end_trade(key, now, out);
        }
    }

    fn end_trade(&mut self, key @ (sequence, attempt): Key, now: Now, out: &mut Outputs) {
        let Some(trade) = self.leader.abandoned.trades.get_mut(&key) else { return };
        if !self.state.orders.attempt(sequence, attempt).is_some_and(Attempt::is_abandoned) {
            // Its format level could not record it.
            self.leader.abandoned.remove(key);
        } else if !std::mem::replace(&mut trade.is_ending, true) {
            self.propose(now, &Record::TradeEnd { sequence, attempt }, out);
        }
    }
}
