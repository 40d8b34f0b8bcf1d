//! The health of this site's channels, which decides where payments go and where shards are led.
//! Charges feed the circuit breakers (`breaker/`). A *lost* charge is one that failed and did not
//! succeed later, and a *trial* is a payment that tests a channel whose breaker is open.

use super::breaker::{Breakers, Outcome, Payment, Scope, Trip, Verdict};
use super::capacity::Capacity;
use super::routing::Choice;
use crate::input::{Evidence, Obstacle, OperationId};
use crate::order::{AttemptState, HealthRating};
use crate::{Engine, Now, Target};
use protocol::channel::ChannelStatus;
use protocol::id::{MchId, ShortText};

/// The failure rate of something that serves no request, in percent.
pub const ALL_FAIL: u8 = 100;

/// What the health probes on a channel's connection have found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkHealth {
    /// Requests have failed, and probes after them too. New payments are rejected.
    pub is_down: bool,
    /// A card channel's session is open, but the acquirer does not respond.
    pub is_silent: bool,
}

/// An open breaker, for operators.
#[derive(Clone, Copy, Debug)]
pub struct OpenBreaker {
    /// The breaker's state.
    pub trip: Trip,
    /// The merchant, if the breaker is a merchant's.
    pub merchant: Option<MchId>,
    /// The account whose keys sign the charges; empty if there is none, or several.
    pub signer: ShortText,
}

/// A channel's open breakers at this site.
#[derive(Clone, Debug, Default)]
pub struct OpenBreakers {
    /// The breakers with the widest scope.
    pub listed: Vec<OpenBreaker>,
    /// The number of open breakers that are not listed.
    pub unlisted: usize,
    /// The widest breaker's percentage of lost charges, if open breakers affect most payments.
    pub lost_percent: Option<u8>,
}

impl Capacity {
    /// Each channel's open breakers. The engine of each shard names its merchants.
    pub fn open_breakers<'a>(
        &self,
        engine: impl Fn(u16) -> Option<&'a Engine>,
    ) -> impl Iterator<Item = OpenBreakers> {
        const LISTED_MAX: usize = 100;
        self.breakers.iter().map(move |breakers| {
            let name = |(shard, index)| engine(shard)?.state.merchants.id_at(index);
            let mut all = breakers.trips();
            let listed =
                all.by_ref().take(LISTED_MAX).map(|(Scope { merchant, signer }, trip, _)| {
                    OpenBreaker { trip, merchant: merchant.and_then(name), signer }
                });
            let lost_percent = breakers.typical_lost_percent();
            OpenBreakers { listed: listed.collect(), unlisted: all.count(), lost_percent }
        })
    }

    /// Ages the failure rates, and returns each channel's highest in percent. Call it a few times a
    /// second, with the engine of shard 0.
    pub fn age_failures(&mut self, engine: &Engine, now: Now) -> impl Iterator<Item = u8> {
        let channels = (1..).zip(&engine.site.channels);
        self.breakers.iter_mut().zip(channels).map(move |(breakers, (id, channel))| {
            breakers.sync_drain(engine.is_drained(id), channel.undrains);
            let is_out = channel.health != LinkHealth::default();
            breakers.age(is_out || !channel.up || !channel.is_reachable, now.mono_us);
            if is_out { ALL_FAIL } else { breakers.reports().map(|it| it.1).max().unwrap_or(0) }
        })
    }

    /// The failure rates that routing could not avoid, but another leader might, in percent.
    pub fn unavoided_failures(&self) -> impl Iterator<Item = (Target, u8)> {
        (1..).zip(&self.breakers).flat_map(|(channel, breakers)| {
            breakers.reports().filter_map(move |(signer, percent, costs_sales)| {
                costs_sales.then_some(((channel, signer), percent))
            })
        })
    }
}

impl Engine {
    /// Counts the first response to a charge for or against its channel.
    #[inline]
    pub(crate) fn score_response(&mut self, id: OperationId, evidence: &Evidence) {
        let order = &self.state.orders[id.sequence];
        let was_excused = order.live.is_slow && order.live.rating != HealthRating::Overdue;
        if !order.live.in_flight || was_excused || order.attempt.ordinal != id.ordinal {
            return;
        }
        let verdict = self.charge_verdict(order.attempt.channel, evidence);
        let outcome = match verdict {
            Verdict::Good => Some(Outcome::Served),
            Verdict::Failed | Verdict::Blamed => Some(Outcome::Lost),
            Verdict::Declined | Verdict::Neutral => None,
        };
        self.record_health(id.sequence, (!order.live.is_slow).then_some(verdict), outcome);
    }

    #[inline]
    fn charge_verdict(&self, channel: u16, evidence: &Evidence) -> Verdict {
        // Only at a wallet can an inconclusive response mean that the payer is entering a password.
        let is_wallet =
            || self.contract(channel).provider.as_ref().is_some_and(|it| it.cards.is_none());
        match *evidence {
            Evidence::Response { status, detail, .. } => match (status, detail) {
                (_, Evidence::ACCOUNT_BLAMED) => Verdict::Blamed,
                (_, Evidence::PROVIDER_ERROR) => Verdict::Failed,
                (_, Evidence::THROTTLED) => Verdict::Neutral,
                (ChannelStatus::Declined, _) => Verdict::Declined,
                (ChannelStatus::Unavailable, _) if !is_wallet() => Verdict::Failed,
                _ => Verdict::Good,
            },
            Evidence::Offered { .. } | Evidence::Authorised { .. } => Verdict::Good,
            Evidence::Inconclusive { .. } => Verdict::Failed,
            Evidence::NotSentYet(Obstacle::Connection) | Evidence::NotSent | Evidence::Lost
                if !self.is_excused(channel) =>
            {
                Verdict::Failed
            }
            _ => Verdict::Neutral,
        }
    }

    /// Counts an overdue charge as failed, but not yet as lost.
    pub(crate) fn score_overdue(&mut self, sequence: u64) {
        self.record_health(sequence, Some(Verdict::Failed), None);
    }

    /// Counts what became of a bad charge: its attempt's next state, or `Unknown` at its timeout.
    #[inline]
    pub(crate) fn score_result(&mut self, sequence: u64, state: AttemptState) {
        let outcome = match (self.state.orders[sequence].live.rating, state) {
            (HealthRating::Lost, AttemptState::Succeeded | AttemptState::Awaiting) => {
                Outcome::Recovered
            }
            (HealthRating::Overdue, AttemptState::Succeeded | AttemptState::Awaiting) => {
                Outcome::Served
            }
            (HealthRating::Overdue, AttemptState::Unknown) => Outcome::Lost,
            _ => return,
        };
        self.record_health(sequence, None, Some(outcome));
    }

    #[inline]
    fn record_health(&mut self, sequence: u64, verdict: Option<Verdict>, outcome: Option<Outcome>) {
        self.state.live_mut(sequence).rating = match (verdict, outcome) {
            (_, Some(Outcome::Lost)) => HealthRating::Lost,
            (Some(Verdict::Failed), _) => HealthRating::Overdue,
            _ => HealthRating::Fine,
        };
        let order = &self.state.orders[sequence];
        let channel = order.attempt.channel;
        if self
            .breakers(channel)
            .is_none_or(|it| order.live.rating == HealthRating::Fine && it.is_clean())
        {
            return;
        }
        let source = self.breaker_scope(
            channel,
            order.merchant,
            self.state.accounts.text(order.attempt.account),
        );
        let breakers = &mut self.site.capacity.breakers[usize::from(channel) - 1];
        verdict.into_iter().for_each(|it| breakers.record(source, it, sequence, self.now.mono_us));
        outcome.into_iter().for_each(|it| breakers.record_outcome(source, it));
    }

    /// Returns the open breaker for a merchant's charges, and its percentage of lost charges.
    #[inline]
    pub(super) fn trip(&self, channel: u16, merchant: u32, account: &str) -> Option<(Trip, u8)> {
        let breakers = self.breakers(channel).filter(|it| !it.is_clean())?;
        breakers.trip(self.breaker_scope(channel, merchant, account))
    }

    /// Returns for how many milliseconds a merchant's delayed charges must wait, because the provider
    /// rejects its account. A rejection without a signature proves nothing, so each charge that
    /// met one would be stranded until its deadline.
    pub(crate) fn account_wait_ms(&self, channel: u16, merchant: u32) -> Option<u32> {
        let source = self.current_scope(channel, merchant);
        let until_us = self.breakers(channel)?.blocked_until_us(source)?;
        let left_us = until_us.checked_sub(self.now.mono_us).filter(|it| *it > 0)?;
        Some(left_us.div_ceil(1000) as u32)
    }

    /// Lets a new payment take an unhealthy channel whose trial is due, and returns that channel.
    #[inline]
    pub(crate) fn offer_trial(
        &self,
        choice: &mut Choice,
        merchant: u32,
        digest: &[u8; 16],
    ) -> Option<u16> {
        let is_due = |&(channel, percent): &(u16, u8)| {
            let source = self.current_scope(channel, merchant);
            percent < ALL_FAIL
                && self
                    .breakers(channel)
                    .is_some_and(|it| it.is_trial_due(source, self.now.mono_us))
        };
        let (first_due, _) = choice.unhealthy().find(is_due)?;
        let wanted = choice.unhealthy().find(|it| is_due(it) && choice.avoids(it.0, digest));
        choice.overflow_trial = Some(first_due);
        let (channel, _) = wanted?;
        *choice = choice.assuming_healthy(channel);
        Some(channel)
    }

    /// Counts a payment only once it is admitted, so that a rejected one uses up no trial.
    #[inline]
    pub(crate) fn count_admitted(
        &mut self,
        choice: &Choice,
        trial: Option<u16>,
        merchant: u32,
        digest: &[u8; 16],
    ) {
        for channel in choice.unhealthy().map(|it| it.0).chain(trial) {
            let timeout_us = self.contract(channel).overdue_us();
            let payment = match choice.pick(digest) == Some(channel) {
                true if trial == Some(channel) || choice.is_overflow_trial(channel) => {
                    Payment::Trial { timeout_us }
                }
                true => Payment::LastResort,
                false if choice.avoids(channel, digest) => Payment::Avoids,
                false => Payment::Ignores,
            };
            let source = self.current_scope(channel, merchant);
            if let Some(it) = self.site.capacity.breakers.get_mut(usize::from(channel) - 1) {
                it.count_payment(source, payment, self.now.mono_us);
            }
        }
    }

    fn breakers(&self, channel: u16) -> Option<&Breakers> {
        self.site.capacity.breakers.get(usize::from(channel).checked_sub(1)?)
    }

    fn current_scope(&self, channel: u16, merchant: u32) -> Scope {
        self.breaker_scope(
            channel,
            merchant,
            self.account(merchant, channel).map_or("", |it| &**it),
        )
    }

    fn breaker_scope(&self, channel: u16, merchant: u32, account: &str) -> Scope {
        let (_, signer) = self.target(channel, || Some(account)).unwrap_or_default();
        Scope { signer, merchant: Some((self.config.shard, merchant)) }
    }

    /// The channels that new payments may be routed to, ascending.
    pub fn routed_channels(&self) -> impl Iterator<Item = u16> {
        (1..=self.site.channels.len() as u16).filter(|id| self.is_routed(*id))
    }

    pub(super) fn is_routed(&self, id: u16) -> bool {
        self.site.routes.uses_channel(id) && !self.is_drained(id)
    }

    /// The channels that serve no request.
    pub fn failed_links(&self) -> impl Iterator<Item = Target> {
        (1..).zip(&self.site.channels).filter_map(|(id, channel)| {
            let is_down =
                !channel.up || !channel.name_ok || channel.health != LinkHealth::default();
            is_down.then_some((id, ShortText::EMPTY))
        })
    }

    /// The recently needed signers (accounts with keys) for which this site has no confirmed keys,
    /// at channels that are up.
    pub fn unconfirmed_demand(&self) -> impl Iterator<Item = Target> {
        self.demand().map(|(target, _)| target).filter(|(id, signer)| {
            let channel = &self.site.channels[usize::from(*id) - 1];
            channel.up && !signer.is_empty() && channel.signers.is_unconfirmed(signer.as_str())
        })
    }

    /// Whether this site has confirmed keys for all of the shard's accounts.
    pub fn has_all_keys(&self) -> bool {
        self.site.channels.iter().all(|channel| channel.signers.has_all())
    }
}
