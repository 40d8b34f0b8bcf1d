//! Checks the providers' ledgers against the log and the responses. Each message begins with the
//! number of its invariant or section in docs/internals/state-machine.md.
//!
//! A *sale* is the model's record of one order ID. A *stray* is a charge that the switch could not
//! prevent. A *follow-up* is a later operation, such as a refund or a profit share. The *lost log*
//! is the log's end, which a restore has dropped.

use super::Model;
use super::operators::needs_operators;
use super::shop::{Call, REFUNDS, SHARES};
use crate::OrderView;
use crate::input::Operation;
use crate::order::{AttemptState, FollowUpKind};
use crate::output::{Alarm, AlarmKind, Send};
use crate::testing::providers::{Charge, check_follow_ups, shares};
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason, RefundState};

impl Model {
    pub(super) fn sale_of(&self, sequence: u64) -> usize {
        let id = self.follower.state.orders[sequence].out_trade_no;
        self.sales.iter().position(|it| it.order_id == id.as_str()).expect("a known order")
    }

    fn charges(&self, sale: usize) -> impl Iterator<Item = &Charge> {
        self.providers.charges(&self.sales[sale].prefix)
    }

    /// Counts the charges that hold money, except strays, which the switch can only refund.
    pub(super) fn effective_charges(&self, sale: usize) -> u32 {
        let it = &self.sales[sale];
        let is_stray =
            |id: &str| self.shape.failure.breaks_contract() || it.strays.iter().any(|it| it == id);
        let entries = self.providers.entries(&it.prefix);
        entries
            .filter(|(_, id, it)| it.net_amount() > 0 && !is_stray(id))
            .map(|it| it.2.charged)
            .sum()
    }

    /// Whether a provider may yet execute a delayed charge. No restore excuses ignoring that.
    pub(super) fn may_execute(&self, sale: usize) -> bool {
        self.charges(sale).any(|it| it.is_delayed && it.waits_for_payer())
    }

    /// How often a refund or profit share was paid. Its amount identifies it.
    pub(super) fn payouts(&self, sale: usize, amount: i64) -> usize {
        let follow_ups = self.charges(sale).flat_map(|it| it.refunds.values());
        follow_ups.filter(|it| **it == (amount, ChannelStatus::Success)).count()
    }

    pub(super) fn has_attempt(&self, sale: usize, send: &Send) -> bool {
        let mut attempts = self.sales[sale].view.iter().flat_map(|it| &it.attempts);
        attempts.any(|it| {
            (it.channel, it.charge_no) == (send.channel, send.request.charge_no)
                && send.provider.as_ref().is_none_or(|sent| sent.charge_begun_ms == it.began_ms)
        })
    }

    /// Checks that a request that can move money was logged before it was sent.
    pub(super) fn check_logged(&self, sale: usize, send: &Send) {
        let mut follow_ups = self.sales[sale].view.iter().flat_map(|it| &it.follow_ups);
        match (send.operation.operation, send.request.refund_no) {
            (Operation::Charge, _) => {
                assert!(self.has_attempt(sale, send), "2: #{sale} has no record")
            }
            (Operation::FollowUp, Some(id)) => {
                assert!(
                    follow_ups.any(|it| it.refund_no == id),
                    "9: #{sale} has no record of {id}"
                );
            }
            _ => {}
        }
    }

    pub(super) fn note_alarm(&mut self, alarm: &Alarm) {
        assert!(alarm.kind != AlarmKind::InvariantViolated, "7-8: {alarm:?}");
        let sale = self.sale_of(alarm.sequence);
        self.trace(format_args!("#{sale} alarm {:?}", alarm.kind));
        if matches!(alarm.kind, AlarmKind::InDoubtTooLong | AlarmKind::Manual) {
            self.check_not_waiting(sale, alarm.ordinal);
        }
        let (is_honest, is_restored) = (!self.shape.failure.breaks_contract(), self.is_restored());
        let it = &mut self.sales[sale];
        match alarm.kind {
            AlarmKind::Conflict => {
                let is_overturned = it.overturned_refunds.contains(&alarm.ordinal);
                assert!(
                    !is_honest || is_restored || it.is_exempt || is_overturned,
                    "C8: #{sale} has a conflict at an honest provider"
                );
            }
            AlarmKind::InDoubtTooLong | AlarmKind::Manual => it.clocks.alarms.push(alarm.ordinal),
            AlarmKind::Unverified => it.is_exempt |= !is_honest || !it.strays.is_empty(),
            _ => {}
        }
    }

    /// Checks and stores a payment's new state after a record has changed it.
    pub(super) fn update_payment(&mut self, sale: usize, view: OrderView) {
        let before = self.sales[sale].view.take();
        if let Some(before) = &before {
            let stays = !before.state.is_final() || before.state == view.state;
            let mut attempts = before.attempts.iter().zip(&view.attempts);
            let stay =
                attempts.all(|(old, new)| !old.state.is_definitive() || old.state == new.state);
            assert!(stays && stay, "11: #{sale} has left a final state");
        }
        let mut earlier = view.attempts.iter().rev().skip(1);
        let have_ended =
            earlier.all(|it| matches!(it.state, AttemptState::Declined | AttemptState::Void));
        assert!(have_ended, "7: #{sale} starts an attempt beside another");
        check_follow_ups(sale, &view);
        self.sales[sale].is_exempt |= self.is_paid_by_stray(sale, &view);
        if needs_operators(&view) && !before.as_ref().is_some_and(needs_operators) {
            self.check_doubt(sale, &view);
            self.call_operators(sale);
        }
        self.sales[sale].clocks.recorded_at_us = self.now();
        (self.sales[sale].clocks.active_at_us, self.sales[sale].view) = (self.now(), Some(view));
        self.check_money(sale);
    }

    /// Whether a restored payment was paid by an attempt that the lost log had abandoned. The lost
    /// log's next attempt has then charged the payer too, and operators must refund that.
    fn is_paid_by_stray(&self, sale: usize, view: &OrderView) -> bool {
        let paid = view.attempts.last().filter(|it| it.state == AttemptState::Succeeded);
        let mut strays = self.sales[sale].strays.iter();
        self.is_restored()
            && paid.is_some_and(|paid| strays.any(|it| it.starts_with(paid.charge_no.as_str())))
            && self.effective_charges(sale) > 0
    }

    /// Checks the invariants that must hold at all times.
    pub(super) fn check_money(&self, sale: usize) {
        let it = &self.sales[sale];
        if it.is_exempt {
            return;
        }
        let charged = self.effective_charges(sale);
        assert!(charged <= 1, "1: #{sale} is charged {charged} times");
        let has_charge = || self.charges(sale).any(|it| it.charged > 0);
        let stays_paid = it.was_paid_in_lost_log && !it.reversal_requested;
        assert!(!stays_paid || has_charge(), "C18: #{sale} was PAID and is undone");
        match it.view.as_ref().map(|it| it.state) {
            Some(OrderState::Paid) => assert!(has_charge(), "3: #{sale} is PAID without a charge"),
            Some(OrderState::Failed | OrderState::Closed) => {
                assert_eq!(charged, 0, "3: #{sale} has ended unpaid but is charged");
                assert!(!stays_paid, "C18: #{sale} was PAID and has ended unpaid");
                let is_payable = !self.is_restored() && self.charges(sale).any(Charge::is_payable);
                assert!(!is_payable, "24: #{sale} has ended while its payer can pay");
                assert!(!self.may_execute(sale), "24: #{sale} has ended while its charge waits");
            }
            _ => {}
        }
        if !it.follow_ups.is_empty() || self.charges(sale).any(|it| !it.refunds.is_empty()) {
            self.check_payouts(sale);
        }
    }

    fn check_payouts(&self, sale: usize) {
        let it = &self.sales[sale];
        let paid = self.charges(sale).flat_map(|it| it.refunds.values());
        let paid = Vec::from_iter(paid.filter(|it| it.1 == ChannelStatus::Success).map(|it| it.0));
        for id in REFUNDS.into_iter().chain(SHARES) {
            let (count, reported) =
                (paid.iter().filter(|it| **it == id).count(), it.follow_ups.get(&id));
            let expected =
                reported.map_or(count.min(1), |it| usize::from(*it == RefundState::Success));
            assert_eq!(
                count, expected,
                "9: payouts of follow-up {id} of #{sale}, which is {reported:?}"
            );
        }
        // Only the provider can count refunds that the log has lost and nobody has queried.
        if !it.has_lost_follow_ups {
            let fits = self.charges(sale).all(|it| it.refunded() <= it.taken());
            assert!(fits, "8: #{sale} has refunded more than it took");
            it.view.iter().for_each(|view| shares::check(sale, view, &self.providers, &it.prefix));
        }
    }

    /// Checks that everything ends final, and that the log agrees with the ledgers.
    pub(super) fn check_end(&mut self) {
        for sale in 0..self.sales.len() {
            if let Some(view) = &self.sales[sale].view {
                let is_open = self.follower.unfinished().any(|it| it == view.sequence);
                assert!(!is_open, "16-18: #{sale} stays open: {view:?}");
                self.check_totals(sale, view);
                self.request(sale, Call::Query);
                self.take_outputs();
            }
        }
        let stats = self.world.engine.stats();
        let in_flight = stats.channels.iter().map(|it| u64::from(it.in_flight + it.charges)).sum();
        let left = [
            stats.proposed,
            stats.manual,
            stats.in_doubt,
            stats.outbox,
            stats.waiters,
            stats.backlog,
            in_flight,
            self.follower.state.tombstones.since_restore.len() as u64,
        ];
        assert_eq!(left, [0; 8], "16-18: {stats:?}");
        assert_eq!(
            self.world.engine.state_hash(),
            self.follower.state_hash(),
            "15: replicas differ"
        );
    }

    fn check_totals(&self, sale: usize, view: &OrderView) {
        let it = &self.sales[sale];
        if it.is_exempt {
            return;
        }
        let net: i64 = self.charges(sale).map(Charge::net_amount).sum();
        let taken = self.follower.state.orders[view.sequence].effective_amount();
        let expected = if view.state == OrderState::Paid { taken - view.refunded } else { 0 };
        let agrees = net == expected || it.has_lost_follow_ups && net < expected;
        assert!(agrees, "20: the providers hold {net} for #{sale}: {view:?}");
        let has_offer =
            view.attempts.last().is_some_and(|it| self.channel(it.channel).rules.offers);
        let is_refunded = view.follow_ups.iter().any(|it| it.kind == FollowUpKind::Reversal);
        let is_denied = has_offer && is_refunded && view.reason == Reason::Expired;
        assert!(!is_denied, "21: #{sale} was paid in time, and has expired");
        let has_all = it.events.last() == Some(&(it.events.len() as u32));
        assert!(has_all || self.is_restored(), "14: #{sale} has the events {:?}", it.events);
    }
}
