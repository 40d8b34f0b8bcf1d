//! Delayed charges that a restore may have lost. Their provider denies them until they execute, so
//! their absence proves nothing until the channel's *deadline*: the time of the restore plus its
//! `executes_within_us`. An account whose list reaches the deadline needs no such wait.

use super::probe::Probe;
use super::verdict::{UNKNOWN, Verdict};
use crate::input::PayInput;
use crate::leader::AttemptOp;
use crate::order::Class;
use crate::routing::{RoutingInput, SkipReason};
use crate::{Engine, Now};

/// For how long a provider may repeat a callback. WeChat Pay states three hours for these charges,
/// but a day for its other payments.
const CALLBACK_LIFE_MS: u64 = 24 * 3_600_000;

impl Engine {
    /// Returns the channel's deadline in Unix milliseconds, or `None` if it delays no charges.
    pub fn lost_charges_end_ms(&self, channel: u16) -> Option<u64> {
        let config = self.config.channels.get(usize::from(channel).wrapping_sub(1))?;
        let within_ms = Some(config.rules.executes_within_us / 1000).filter(|ms| *ms > 0)?;
        Some(self.restore_window().since_ms()? + within_ms)
    }

    /// The time that the channel's list must reach before its restore can be finished.
    pub(crate) fn list_end_ms(&self, channel: u16) -> u64 {
        self.lost_charges_end_ms(channel).unwrap_or(self.restore_window().since_ms)
    }

    /// Since when some unfinished channel's list could have been complete, Unix milliseconds.
    pub fn unfinished_since_ms(&self) -> Option<u64> {
        self.restore_window().channels.keys().map(|it| self.list_end_ms(*it)).min()
    }

    /// Whether a lost charge may have been waiting at this account at that time.
    fn may_wait_at(&self, channel: u16, account: &str, at_us: u64) -> bool {
        self.lost_charges_end_ms(channel)
            .is_some_and(|end_ms| at_us / 1000 < end_ms && !self.has_list(channel, account, end_ms))
    }

    /// The accounts at which a lost charge may have been waiting when the probe began.
    fn waiting_accounts(&self, probe: &Probe, channel: u16) -> impl Iterator<Item = &str> {
        let accounts = self.possible_accounts(probe.merchant, channel).map(|it| &**it);
        accounts.filter(move |it| self.may_wait_at(channel, it, probe.began_us))
    }

    /// Checks that none of these channels can still execute a charge that it has denied. As with an
    /// unqueryable channel, only today's routes count, or every merchant with an account would wait.
    pub(super) fn require_executed(&self, probe: &Probe, channels: &[u16]) -> Result<(), Verdict> {
        let mch_id = &self.state.merchants.at(probe.merchant).merchant.mch_id;
        let routes = &self.site.routes;
        let may_execute = |channel: &u16| {
            let mut rules = routes.rules.iter().chain([&routes.default_route]);
            self.waiting_accounts(probe, *channel).next().is_some()
                && rules.any(|it| {
                    it.channels.contains(channel)
                        && (it.merchants.is_empty() || it.merchants.contains(mch_id))
                })
        };
        if channels.iter().any(may_execute) { Err(UNKNOWN) } else { Ok(()) }
    }

    /// Whether a payment that has ended unpaid at this channel can have continued as a delayed
    /// charge. A wallet's channel either takes no recurring charges, or never fails over.
    pub(super) fn may_precede_delayed(&self, channel: u16) -> bool {
        self.contract(channel).rules.may_fail_over && self.wallet_kind(channel).is_none()
    }

    /// Checks that a payment would repeat its lost charge at the same account and under the same
    /// ID, which the provider executes only once.
    pub(super) fn require_same_charge(
        &self,
        probe: &Probe,
        pay: &PayInput<'_>,
        channels: &[u16],
    ) -> Result<(), Verdict> {
        if self.require_executed(probe, channels).is_ok() {
            return Ok(());
        }
        let choice = self.first_choice(probe.merchant, &RoutingInput::of(pay));
        // Health may have been different for the lost charge.
        let route = choice.candidates().iter().filter(|it| {
            it.skip_reason.is_none_or(|why| {
                why.unavailable().is_some() || matches!(why, SkipReason::Unhealthy(..))
            })
        });
        let route = route.map(|it| it.channel);
        let takes_to = |channel, account: &str| {
            self.lost_charges_end_ms(channel).is_some()
                && self.account(probe.merchant, channel).is_some_and(|it| **it == *account)
        };
        let mut waiting = route.clone().flat_map(|it| self.waiting_accounts(probe, it));
        let is_same = waiting.all(|account| route.clone().all(|it| takes_to(it, account)));
        // A rejection would deny a lost charge that the merchant's earlier accounts had allowed.
        if is_same && !choice.is_ambiguous() { Ok(()) } else { Err(UNKNOWN) }
    }

    /// As [`Self::lost_charges_end_ms`], but a recovery without a window counts too.
    fn any_lost_charges_end_ms(&self, channel: u16) -> Option<u64> {
        let restored_ms = self.restored_ms().max(self.restore_window().since_ms);
        let within_ms = self.contract(channel).rules.executes_within_us / 1000;
        (restored_ms > 0 && within_ms > 0).then_some(restored_ms + within_ms)
    }

    /// Whether a callback can still report that a lost charge has failed at this channel.
    pub fn expects_lost_failures(&self, channel: u16, now: Now) -> bool {
        self.any_lost_charges_end_ms(channel)
            .is_some_and(|end_ms| now.wall_us / 1000 < end_ms + CALLBACK_LIFE_MS)
    }

    /// Whether the newest attempt may be a retry whose lost original still waits.
    pub(crate) fn may_repeat_delayed(&self, sequence: u64, now: Now) -> bool {
        let attempt = &self.state.orders[sequence].attempt;
        self.may_wait_at(attempt.channel, self.state.accounts.text(attempt.account), now.wall_us)
            || self.has_unlisted_losses()
                && self.any_lost_charges_end_ms(attempt.channel) > Some(now.wall_us / 1000)
    }

    /// Whether a charge's failure leaves the outcome to queries. The provider may decline a retry
    /// just because the original has used up the contract's limit.
    #[inline]
    pub(crate) fn may_hide_delayed(
        &self,
        sequence: u64,
        request: AttemptOp,
        class: Class,
        now: Now,
    ) -> bool {
        matches!((request, class), (AttemptOp::Charge, Class::Declined | Class::NotSent))
            && self.may_repeat_delayed(sequence, now)
    }
}
