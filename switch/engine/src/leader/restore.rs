//! Requests after a restore, when providers know more than the log
//! (docs/internals/state-machine.md, C18 and C23). The *lost log* is the records that the backup
//! lacks. The *list* holds their charges and refunds, from imports and callbacks. A channel's
//! *window* lasts until operators finish its restore. Requests may move money only after operators
//! *resume* payments. An *adopted* payment was recreated from a lost charge.
//!
//! `screen` holds a request back, `probe` queries the providers, `verdict` interprets the results,
//! and `adopt` records a lost charge. `claims` starts probes without a request. `links`,
//! `findings` and `delayed` have the rules for the checkout, open payments and delayed charges.

mod adopt;
mod backlog;
mod claims;
pub(crate) mod commands;
pub(crate) mod coverage;
mod delayed;
mod failovers;
mod findings;
mod former_accounts;
pub(crate) mod import;
pub(crate) mod links;
mod open_payments;
pub(crate) mod probe;
mod refunds;
mod reversals;
pub(crate) mod screen;
mod verdict;

use super::Rejected;
use crate::order::PayFlags;
use crate::{ChannelName, Engine, LostEntry, Now};
use protocol::code::Code;

/// The response while an outcome cannot be known, with a retry delay in milliseconds.
const UNAVAILABLE: Rejected = Rejected(Code::ChannelUnavailable, 1_000);

impl Engine {
    #[inline]
    pub(crate) fn awaits_resume(&self) -> bool {
        self.state.restore.since_ms != 0 && self.restore_window().is_held
    }

    #[inline]
    pub(crate) fn is_adopted(&self, sequence: u64) -> bool {
        self.state.orders[sequence].flags.has(PayFlags::ADOPTED)
    }

    /// Whether a lost part of the log may have had records of this payment.
    #[inline]
    pub(super) fn has_lost_records(&self, sequence: u64) -> bool {
        self.state.ids.has_lost_log()
            && (self.state.ids.predates_restore(sequence) || self.is_adopted(sequence))
    }

    /// Whether queries cannot find what the lost log has sent to the channel.
    pub(crate) fn is_unqueryable(&self, channel: u16) -> bool {
        let config = self.config.channels.get(usize::from(channel).wrapping_sub(1));
        config.is_none_or(|it| !it.queryable || it.rules.held_after_restore)
    }

    /// Whether requests that depend on the channel's list must wait for it.
    fn awaits_list(&self, channel: u16) -> bool {
        // Such a channel is held (unused) until its list arrives, but up to version 0.5.0 `undrain`
        // could end that hold early.
        let is_undrained =
            self.contract(channel).rules.held_after_restore && !self.is_held(channel);
        self.restore_window().channels.get(&channel).is_some_and(|it| !it.is_released)
            && !is_undrained
    }

    /// Why the channel's window makes this leader reject new payments, if it does.
    pub(crate) fn blocking_cause(&self, channel: u16) -> Option<&'static str> {
        if self.term.is_none() || !self.restore_window().is_open(channel) {
            return None;
        }
        if !self.is_unqueryable(channel) {
            return (!self.is_up(channel)).then_some("is down");
        }
        let mut routes = self.site.routes.rules.iter().chain([&self.site.routes.default_route]);
        let counts =
            self.channel(channel).is_none() || routes.any(|it| it.channels.contains(&channel));
        (counts && self.awaits_list(channel)).then_some("cannot be queried")
    }

    /// The response to `restore resume`.
    pub(crate) fn describe_resume(&self) -> String {
        let blocking = self.config.channels.iter().filter_map(|it| {
            let (id, cause) = (it.id, self.blocking_cause(it.id)?);
            let (name, _) = ChannelName::split(&it.name);
            Some(format!(
                "Unfinished channel {id} ({name}) {cause}, and blocks every payment that it \
                 could have taken. "
            ))
        });
        let blocking = String::from_iter(blocking);
        format!("payments are resumed. {blocking}`payswitch admin status` lists the next steps")
    }

    /// When every lost order has expired, Unix microseconds.
    fn lost_orders_end_us(&self) -> u64 {
        (self.state.restore.since_ms * 1000).saturating_add(self.config.expire_max_us)
    }

    /// Whether a lost order may still be unlisted, be paid or be retried. The time limit counts
    /// from the list's arrival, because retries may have waited for it.
    pub fn expects_lost_orders(&self, now: Now) -> bool {
        let window = self.restore_window();
        let age_us = now.wall_us.saturating_sub(window.listed_at_ms * 1000);
        self.state.restore.since_ms != 0
            && (!window.channels.is_empty() || age_us < self.config.expire_max_us)
    }

    /// Whether a restore had no window, so that any later payment may repeat a lost one.
    pub(crate) fn has_unlisted_losses(&self) -> bool {
        self.state.restore.follows_unlisted || self.restored_ms() > self.state.restore.since_ms
    }

    /// Returns the listed entries that name no order, and could be this account's. Charges count
    /// only while they can be retried. Refunds always count, because their requests never expire.
    fn unassigned_entries<'a>(
        &'a self,
        channel: u16,
        account: &'a str,
        now: Now,
    ) -> impl Iterator<Item = &'a LostEntry> {
        let (counts, is_recent) = (self.is_unqueryable(channel), self.expects_lost_orders(now));
        let entries = self.restore_window().entries(None).take_while(move |_| counts);
        entries
            .filter(move |(at, entry)| *at == channel && account.starts_with(&*entry.account))
            .map(|(_, entry)| entry)
            .filter(move |entry| entry.is_refund || is_recent)
    }

    /// Whether an offer of the lost log may still be paid, if there was one.
    fn is_within_lost_offers(&self, now: Now) -> bool {
        self.state.restore.since_ms().is_some()
            && now.wall_us / 1000 < self.lost_orders_end_ms() + self.lost_try_ms()
    }

    /// Whether a payer may still pay an offer that no provider knows yet. It can be any merchant's,
    /// because the assignment of an account may be lost too.
    pub(super) fn has_payable_lost_offers(&self, now: Now) -> bool {
        self.is_within_lost_offers(now) && self.config.channels.iter().any(|it| it.rules.offers)
    }

    /// Whether every charge of the lost log is in the list by now.
    pub(super) fn is_past_lost_orders(&self, now: Now) -> bool {
        !self.is_within_lost_offers(now) && !self.expects_lost_orders(now)
    }
}
