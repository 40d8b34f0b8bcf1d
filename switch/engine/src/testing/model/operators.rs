//! The model's operators. They change the merchant's provider accounts, and decide MANUAL charges
//! and follow-ups (such as refunds), whose outcome the engine could not find, from the ledgers.

use super::{Business, Event, Model};
use crate::config::EngineConfig;
use crate::input::{AccountOf, AdminCommand, Ruling};
use crate::order::{AttemptState, FollowUpKind};
use crate::settings::{Change, Edit, Owner};
use crate::testing::driver::{SECOND, World, mch, note, short};
use crate::{AttemptView, FollowUpView, OrderView};
use protocol::channel::ChannelStatus;
use protocol::code::RefundState;
use protocol::id::OutRefundNo;
use protocol::money::Amount;

pub(super) fn onboard(world: &mut World, business: Business) {
    for command in assignments(&world.config, 0) {
        world.command(command).expect("an account");
    }
    if business == Business::Sharing {
        let edit = Edit::new(
            Owner::Merchant(mch()),
            Default::default(),
            vec![Change::alipay_sharing(true)],
        );
        world.command(AdminCommand::EditSettings(edit.into())).expect("a setting");
    }
}

fn assignments(config: &EngineConfig, account: u8) -> Vec<AdminCommand> {
    let kinds = config.channels.iter().filter_map(|it| Some(it.provider.as_ref()?.kind));
    let (whose, account) = (AccountOf::Merchant(mch()), format!("account-{account}"));
    kinds
        .map(|kind| AdminCommand::PutAccount {
            owner: whose,
            kind,
            account: account.as_str().into(),
        })
        .collect()
}

pub(super) fn needs_operators(view: &OrderView) -> bool {
    view.attempts.iter().any(|it| it.state == AttemptState::Manual)
        || view.follow_ups.iter().any(|it| it.state == RefundState::Manual)
}

impl Model {
    pub(super) fn assign_accounts(&mut self, account: u8) {
        self.trace(format_args!("operators assign account-{account}"));
        for command in assignments(&self.world.config, account) {
            self.command(command).expect("an account can change at any time");
        }
    }

    pub(super) fn call_operators(&mut self, sale: usize) {
        let after_us = SECOND + self.any_delay(600 * SECOND);
        self.plan(after_us, Event::Decision(sale));
    }

    /// A decision can be rejected or lost, so operators return until nothing is MANUAL.
    pub(super) fn decide(&mut self, sale: usize) {
        let Some(view) = self.sales[sale].view.clone().filter(needs_operators) else { return };
        self.disturb(sale, 0);
        if let Some(attempt) = view.attempts.last().filter(|it| it.state == AttemptState::Manual) {
            let decision = self.examine_charge(sale, &view, attempt);
            self.submit_decision(sale, &view, None, decision);
        }
        for it in view.follow_ups.iter().filter(|it| it.state == RefundState::Manual) {
            let decision = if self.examine_follow_up(sale, &view, it) {
                Ruling::Moved(None)
            } else {
                Ruling::NotMoved
            };
            self.submit_decision(sale, &view, Some(it.out_refund_no), decision);
        }
        self.call_operators(sale);
    }

    fn submit_decision(
        &mut self,
        sale: usize,
        view: &OrderView,
        out_refund_no: Option<OutRefundNo>,
        decision: Ruling,
    ) {
        let (mch_id, out_trade_no) = (view.mch_id, view.out_trade_no);
        let (second, notes) = (short("ben"), Box::new([note("ledger"); 2]));
        self.world.out.admin.clear();
        self.submit(AdminCommand::Decide {
            mch_id,
            out_trade_no,
            out_refund_no,
            ruling: decision,
            second,
            notes,
        });
        self.trace(format_args!(
            "#{sale} decision {out_refund_no:?} {decision} {:?}",
            self.world.out.admin
        ));
    }

    /// The ledger's ID of an attempt's charge. The ID can include the charge's time, which a
    /// payment that was recreated after a restore lacks, so the ledger is searched first.
    fn ledger_id(&self, attempt: &AttemptView) -> String {
        let AttemptView { channel, charge_no, account, began_ms, .. } = attempt;
        let mut entries = self.providers.entries(charge_no.as_str());
        match entries
            .find(|(at, id, it)| at == channel && it.charged > 0 && (id.contains(&**account)))
        {
            Some((_, id, _)) => id.to_owned(),
            None => self.providers.id(self.channel(*channel), *charge_no, account, *began_ms),
        }
    }

    /// Operators look the charge up at the provider.
    fn examine_charge(&mut self, sale: usize, view: &OrderView, attempt: &AttemptView) -> Ruling {
        let id = self.ledger_id(attempt);
        let is_paid = self.providers.decide_charge(attempt.channel, &id);
        if self.is_restored() {
            // Operators resolve the lost log's other effects by hand (docs/operate/backup.md).
            let it = &mut self.sales[sale];
            it.is_exempt |= self.providers.entries(&it.prefix).any(|(at, other, charge)| {
                (at, other) != (attempt.channel, &*id)
                    && (charge.charged > 0 || charge.waits_for_payer())
                    || charge.refunds.values().any(|refund| refund.0 == charge.amount)
            });
        }
        let taken = self.providers.charge_mut(attempt.channel, &id).amount;
        let amount = Amount::new(taken).filter(|_| taken != view.amount);
        if !is_paid {
            Ruling::NotMoved
        } else if !self.sales[sale].was_paid_in_lost_log
            && (amount.is_some() || self.happens("give back", 20))
        {
            Ruling::Refund(amount)
        } else {
            Ruling::Moved(amount)
        }
    }

    /// Operators look a follow-up up at the provider. Returns whether it has moved money.
    fn examine_follow_up(&mut self, sale: usize, view: &OrderView, it: &FollowUpView) -> bool {
        let attempt = &view.attempts[usize::from(it.attempt) - 1];
        let (channel, charge) = (attempt.channel, self.ledger_id(attempt));
        if it.kind == FollowUpKind::Capture {
            return self.providers.decide_capture(channel, &charge);
        }
        let id = self.providers.id(self.channel(channel), it.refund_no, "", it.created_at_ms);
        let mut is_paid = self.providers.decide_follow_up(channel, &charge, &id);
        let entry = self.providers.charge_mut(channel, &charge);
        if it.kind.is_sharing() {
            entry.shares.insert(id, it.receiver.clone());
            return is_paid;
        }
        // A lost log may have sent the refund under another ID, or another refund under this one.
        if self.sales[sale].has_lost_follow_ups {
            let same = entry
                .refunds
                .iter_mut()
                .filter(|(id, other)| other.0 == it.amount && !entry.shares.contains_key(*id));
            is_paid = false;
            for (_, (_, status)) in same
                .filter(|(_, it)| matches!(it.1, ChannelStatus::Pending | ChannelStatus::Success))
            {
                (*status, is_paid) = (ChannelStatus::Success, true);
            }
        }
        // No merchant would request this refund again, so operators have the provider make it.
        if !is_paid && self.follower.decline_is_manual(view.sequence, it.kind) {
            entry.refunds.insert(id, (it.amount, ChannelStatus::Success));
            self.sales[sale].overturned_refunds.push(it.ordinal);
            return true;
        }
        is_paid
    }
}
