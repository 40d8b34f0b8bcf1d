//! Models a disaster that loses the log's end (the *lost log*), while providers keep their ledgers
//! (docs/internals/state-machine.md, C18 and C23).
//!
//! The restored cluster is on hold until operators resume it. In the *restore window* that follows,
//! it asks providers about unknown order IDs. Operators end the window by importing each channel's
//! list of transactions. `BareRestore` has neither a hold nor a window.

use super::operators::needs_operators;
use super::shop::SHARES;
use super::{Event, FAULTS_US, FailureMode, HOUR, Model, SALES_US};
use crate::LostEntry;
use crate::input::AdminCommand;
use crate::testing::driver::{Store, full_import, lost, mch, no, short};
use protocol::channel::{ChannelStatus, order_digest};
use protocol::code::{OrderState, RefundState};

/// How far a run has got in its disaster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// No disaster has happened yet. The log's first `first_backup` entries set up the merchant,
    /// and are never lost.
    Intact {
        first_backup: usize,
    },
    /// No site runs.
    Destroyed,
    Restored {
        first_term: u64,
    },
}

impl Model {
    pub(super) fn is_restored(&self) -> bool {
        !matches!(self.stage, Stage::Intact { .. })
    }

    pub(super) fn is_lost_term(&self, term: u64) -> bool {
        match self.stage {
            Stage::Intact { .. } => false,
            Stage::Destroyed => true,
            Stage::Restored { first_term } => term < first_term,
        }
    }

    /// Truncates the log after a random record.
    pub(super) fn destroy(&mut self) {
        let Stage::Intact { first_backup } = self.stage else { return };
        let setup = Vec::from_iter(self.world.log.drain(..first_backup));
        self.world.split_log();
        let records = self.world.log.len() as u64;
        let lost_max = records.min(*self.random.pick(&[5, 20, records]));
        self.world.log.truncate((records - self.random.between(0, lost_max)) as usize);
        self.world.log.splice(..0, setup);
        self.follower = self.world.replay(self.world.log.len());
        (self.stage, self.replicas, self.is_commit_planned) = (Stage::Destroyed, None, false);
        self.proposed.clear();
        self.events.retain(|_, it| !matches!(**it, Event::Request(..) | Event::AccountChange));
        (0..self.sales.len()).for_each(|sale| self.lose_records(sale));
        // Requests of the lost log are not in transit any more when the sites return.
        let life_us = self.channel(1).max_msg_life_us.max(self.channel(2).max_msg_life_us);
        let downtime_us = life_us + self.any_delay(HOUR);
        self.plan(downtime_us, Event::Restore);
    }

    /// Forgets the outcomes of one order ID (a sale), except those that must still hold: moved
    /// money, failed profit shares, and a close whose marker is in the backup.
    fn lose_records(&mut self, sale: usize) {
        let it = &mut self.sales[sale];
        let saved = self.follower.order_view(&mch(), &no(&it.order_id));
        let order = saved.as_ref().map(|it| &self.follower.state.orders[it.sequence]);
        // A cancellation or reversal in the backup continues, whatever its lost outcome was.
        let is_undone =
            order.is_some_and(|it| it.cancel.is_cancel() || it.attempt.reversal_started);
        it.was_paid_in_lost_log =
            it.view.as_ref().is_some_and(|it| it.state == OrderState::Paid) && !is_undone;
        it.is_exempt |= self.shape.failure == FailureMode::BareRestore
            && order.is_none_or(|it| it.state.is_final());
        it.follow_ups.retain(|id, state| *state == RefundState::Success || SHARES.contains(id));
        it.has_lost_follow_ups = it.view.as_ref().is_some_and(|it| !it.follow_ups.is_empty());
        it.is_closed =
            self.follower.link_closed_ms(&order_digest(&mch(), &no(&it.order_id))).is_some();
        (it.view, it.outcome) = (saved, None);
        self.trace(format_args!("#{sale} in the backup: {:?}", self.sales[sale].view));
    }

    pub(super) fn restore(&mut self) {
        self.trace(format_args!("the cluster is restored"));
        self.world.store = Store::default();
        if self.shape.failure == FailureMode::BareRestore {
            self.world.restore_at(self.world.log.len());
            self.world.engine.site.shard0.newest_restore = self.world.engine.newest_restore();
        } else {
            self.world.restore_with_hold(self.world.log.len());
            let hold_us = self.any_delay(SALES_US);
            self.plan(hold_us, Event::Resume);
            for sale in 0..self.sales.len() {
                // A restore uses up this hour's trace numbers, so card requests succeed only later.
                let pause_us = *self.random.pick(&[2 * SALES_US, HOUR]);
                self.plan_requests(sale, 0);
                self.plan_requests(sale, pause_us);
            }
        }
        self.stage = Stage::Restored { first_term: self.world.term };
        self.follower = self.world.replay(self.world.log.len());
        self.faults_until_us = self.now() + FAULTS_US;
        for sale in 0..self.sales.len() {
            self.sales[sale].view =
                self.follower.order_view(&mch(), &no(&self.sales[sale].order_id));
            if self.sales[sale].view.as_ref().is_some_and(needs_operators) {
                self.call_operators(sale);
            }
            if self.sales[sale].is_closed {
                self.plan_repeats(sale);
            }
        }
        self.connect();
        // As the manual requires, operators first repeat the lost account assignments.
        (0..=self.account_changes).for_each(|account| self.assign_accounts(account));
        self.plan_faults();
    }

    pub(super) fn resume(&mut self) {
        self.trace(format_args!("operators resume"));
        self.command(AdminCommand::ResumeRestore).expect("it is on hold");
        for channel in 1..=2 {
            // A list is complete only once the lost log's delayed charges have executed.
            let within_us = self.channel(channel).rules.executes_within_us;
            let after_us = within_us + self.random.below(3 * SALES_US);
            self.plan(after_us, Event::Import(channel));
        }
    }

    /// Whether a refund is pending that the log lacks, and that no query can find.
    fn has_hidden_refund(&self, channel: u16) -> bool {
        let config = self.channel(channel);
        config.rules.held_after_restore
            && self.sales.iter().any(|sale| {
                let logged = sale.view.iter().flat_map(|it| &it.follow_ups);
                let logged =
                    logged.map(|it| self.providers.id(config, it.refund_no, "", it.created_at_ms));
                let logged = Vec::from_iter(logged);
                let charges = self.providers.entries(&sale.prefix).filter(|it| it.0 == channel);
                let mut refunds = charges.flat_map(|it| &it.2.refunds);
                refunds.any(|(id, it)| it.1 == ChannelStatus::Pending && !logged.contains(id))
            })
    }

    /// Imports what the provider's portal shows as paid or pending, and finishes the channel.
    pub(super) fn import(&mut self, channel: u16) {
        // Operators must await such a refund's outcome, because a listed one counts as a success.
        if self.has_hidden_refund(channel) {
            return self.plan(SALES_US, Event::Import(channel));
        }
        self.trace(format_args!("operators finish channel {channel}"));
        let is_listed = |it| matches!(it, ChannelStatus::Success | ChannelStatus::Pending);
        let mut entries = Vec::new();
        for sale in &self.sales {
            let order = Some(order_digest(&mch(), &no(&sale.order_id)));
            for (_, id, charge) in self.providers.entries(&sale.prefix).filter(|it| it.0 == channel)
            {
                let account = id.split(' ').nth(1).unwrap_or_default();
                let entry = |id: &str, is_refund, amount| {
                    let id = short(id.split(' ').next().unwrap_or(id));
                    LostEntry { order, account: account.into(), ..lost(id, is_refund, amount) }
                };
                entries.extend(
                    charge.state.is_some_and(is_listed).then(|| entry(id, false, charge.amount)),
                );
                let refunds = charge
                    .refunds
                    .iter()
                    .filter(|(id, it)| is_listed(it.1) && !charge.shares.contains_key(*id));
                entries.extend(refunds.map(|(id, it)| entry(id, true, it.0)));
            }
        }
        for command in [full_import(channel, entries), AdminCommand::FinishRestore { channel }] {
            self.command(command).expect("C23: a true list is accepted");
        }
    }
}
