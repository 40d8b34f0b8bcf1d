//! A channel's circuit breakers at one site. They count charges, so the traffic rate is irrelevant.
//!
//! A merchant, its signer (the account whose keys sign its requests) and the channel each have a
//! breaker. The narrowest open one decides about a payment, and hides its charge from the wider
//! ones. While it is open, the channel gets only trial payments, and those without a better channel
//! (docs/providers/routing.md#health).

mod circuit;
mod report;
mod window;

pub(super) use circuit::HOPELESS_PERCENT;
pub use circuit::Trip;

use circuit::Breaker;
use protocol::id::ShortText;
use std::collections::BTreeMap;
use window::Window;

const BREAKERS_MAX: usize = 4_096;
/// The shortest outage. A channel that is down for less may only be losing most health probes.
const OUTAGE_MIN_US: u64 = 3_000_000;
/// The number of charges or payments that represent the channel's current traffic.
const RECENT_TRAFFIC: u32 = 32;
/// With this many recent successes, a merchant's failures are not the site's fault.
const OTHERS_SUCCEED_MIN: u32 = 5;

/// What a charge says about its channel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Good,
    /// A technical error, or no response in time.
    Failed,
    /// The provider rejects the account.
    Blamed,
    /// Another decline, which is the payer's fault.
    Declined,
    /// Throttling, or our own delay.
    Neutral,
}

impl Verdict {
    fn is_bad(self) -> bool {
        matches!(self, Self::Failed | Self::Blamed)
    }
}

/// The kinds of breakers, from the narrowest to the widest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// One merchant.
    Merchant,
    /// The merchants whose requests are signed with one account's keys.
    Signer,
    /// All merchants.
    Channel,
}

impl Owner {
    /// How many of a breaker's bad charges the next wider breaker counts at a time. The limit keeps
    /// two failing merchants, or one signer, from opening the wider breaker.
    const fn spread_max(self) -> usize {
        match self {
            Self::Merchant => 2,
            Self::Signer => 4,
            Self::Channel => 0,
        }
    }
}

/// What became of a charge, however late.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Served,
    Lost,
    /// The charge was counted as lost, but has succeeded after all.
    Recovered,
}

/// How an admitted payment treats a channel whose breaker is open.
#[derive(Clone, Copy)]
pub(super) enum Payment {
    /// The payment would take another channel anyway.
    Ignores,
    /// The payment takes another channel because of the breaker.
    Avoids,
    /// The payment tests whether the channel has recovered.
    Trial { timeout_us: u64 },
    /// The payment takes the channel because it has no better one.
    LastResort,
}

/// Whose charges a breaker counts. The default is the whole channel.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    /// A shard, and a merchant's index in it.
    pub(super) merchant: Option<(u16, u32)>,
    /// The account whose keys sign the charges; empty for the whole channel, or if it has no keys.
    pub(super) signer: ShortText,
}

impl Scope {
    fn owner(self) -> Owner {
        match self.merchant {
            Some(_) => Owner::Merchant,
            None if self.signer.is_empty() => Owner::Channel,
            None => Owner::Signer,
        }
    }

    fn wider(&self) -> Option<Self> {
        match self.owner() {
            Owner::Merchant => Some(Self { merchant: None, ..*self }),
            Owner::Signer => Some(Self::default()),
            Owner::Channel => None,
        }
    }

    fn and_wider(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), Self::wider)
    }
}

/// All breakers of one channel. Times are monotonic microseconds.
#[derive(Default)]
pub(super) struct Breakers {
    /// The breakers that remember a bad charge, widest first.
    all: BTreeMap<Scope, Breaker>,
    /// The charges that were good, and had no open breaker.
    normal: Window,
    /// The payments that met an open breaker, or had a bad charge.
    affected: Window,
    charges: u64,
    down_since_us: Option<u64>,
    /// How often operators had undrained the channel at the last [`Self::sync_drain`].
    undrains: u64,
}

impl Breakers {
    /// Whether no breaker remembers a bad charge, so that good ones need not be counted.
    #[inline]
    pub(super) fn is_clean(&self) -> bool {
        self.all.is_empty()
    }

    /// Counts the charge of payment `sequence`. A relapse shows that the provider rejects accounts
    /// at random, so it counts as a failure, and so does the rejection before it.
    pub(super) fn record(&mut self, source: Scope, verdict: Verdict, sequence: u64, now_us: u64) {
        let is_relapse = |it: &Breaker| verdict == Verdict::Blamed && it.is_relapse(sequence);
        if self.all.get(&source).is_some_and(is_relapse) {
            (0..2).for_each(|_| self.count(source, Verdict::Failed, now_us));
        } else {
            self.count(source, verdict, now_us);
        }
        self.all.entry(source).and_modify(|it| it.track_account(verdict, sequence));
    }

    fn count(&mut self, source: Scope, verdict: Verdict, now_us: u64) {
        let open = self.deciding(source).map(|it| it.0);
        self.count_charge(verdict, open.is_some());
        for scope in source.and_wider().take_while(|it| Some(*it) != open) {
            self.record_at(scope, verdict, now_us);
            if verdict.is_bad() && !self.try_spread(scope, verdict) {
                break;
            }
        }
        if let Some(scope) = open {
            let is_excused = verdict == Verdict::Failed && self.fails_alone(source, scope);
            self.record_at(scope, if is_excused { Verdict::Declined } else { verdict }, now_us);
        }
    }

    /// Whether a merchant keeps failing while the others' trials succeed. Its own breaker is about
    /// to open, and until then its failures must not keep the wider one open.
    fn fails_alone(&self, source: Scope, open: Scope) -> bool {
        source != open
            && self.all.get(&source).is_some_and(Breaker::keeps_failing)
            && self.all.get(&open).is_some_and(Breaker::is_recovering)
    }

    fn count_charge(&mut self, verdict: Verdict, is_open: bool) {
        if self.is_clean() {
            (self.normal, self.affected) = Default::default();
        }
        self.charges += 1;
        if matches!(verdict, Verdict::Good | Verdict::Failed) {
            self.normal.push(verdict == Verdict::Good && !is_open);
        }
        if !is_open {
            self.affected.push(verdict.is_bad());
        }
    }

    fn record_at(&mut self, scope: Scope, verdict: Verdict, now_us: u64) {
        if verdict.is_bad() {
            self.all.entry(scope).or_insert_with(|| Breaker::new(self.charges));
        }
        let Some(breaker) = self.all.get_mut(&scope) else { return };
        let had_failed = breaker.trip.is_some_and(|it| !it.is_blamed);
        breaker.record(scope.owner(), verdict, now_us);
        let has_recovered = had_failed && breaker.trip.is_none();
        if breaker.is_blank() {
            self.all.remove(&scope);
        }
        if has_recovered && scope.owner() != Owner::Merchant {
            let within = self.all.iter_mut().filter(|it| it.0.and_wider().any(|it| it == scope));
            within.for_each(|(_, it)| it.on_wider_closed());
        }
    }

    fn try_spread(&mut self, from: Scope, verdict: Verdict) -> bool {
        let wider = from.wider().and_then(|it| self.all.get(&it));
        let wider_position = wider.map_or(self.charges, |it| it.position);
        self.all
            .get_mut(&from)
            .is_some_and(|it| it.try_spread(from.owner(), verdict, wider_position))
    }

    pub(super) fn record_outcome(&mut self, source: Scope, outcome: Outcome) {
        for scope in source.and_wider() {
            let Some(breaker) = self.all.get_mut(&scope) else { continue };
            breaker.record_outcome(outcome);
            // A blocked account's losses say nothing about the others' chances.
            if breaker.trip.is_some() || breaker.was_just_blamed() {
                return;
            }
        }
    }

    /// The narrowest open breaker.
    fn deciding(&self, source: Scope) -> Option<(Scope, &Breaker)> {
        let mut breakers = source.and_wider().filter_map(|it| Some((it, self.all.get(&it)?)));
        breakers.find(|(_, it)| it.trip.is_some())
    }

    /// The deciding breaker and its percentage of lost charges, or `None` if the channel is
    /// healthy.
    pub(super) fn trip(&self, source: Scope) -> Option<(Trip, u8)> {
        self.deciding(source).and_then(|(_, it)| Some((it.trip?, it.lost_percent())))
    }

    /// See [`Breaker::blocked_until_us`]. Only the merchant's own breaker counts.
    pub(super) fn blocked_until_us(&self, source: Scope) -> Option<u64> {
        self.all.get(&source)?.blocked_until_us()
    }

    /// All open breakers with their percentages of lost charges, the widest first.
    pub(super) fn trips(&self) -> impl Iterator<Item = (Scope, Trip, u8)> {
        self.all.iter().filter_map(|(scope, it)| Some((*scope, it.trip?, it.lost_percent())))
    }

    /// The widest open breaker's losses, if open breakers decide about most payments.
    pub(super) fn typical_lost_percent(&self) -> Option<u8> {
        let are_most = self.affected.newest(RECENT_TRAFFIC).percent() > 50;
        let (_, widest, percent) = self.trips().next()?;
        (are_most || widest.owner == Owner::Channel).then_some(percent)
    }

    pub(super) fn is_trial_due(&self, source: Scope, now_us: u64) -> bool {
        self.deciding(source).is_some_and(|(_, it)| it.is_trial_due(now_us))
    }

    pub(super) fn count_payment(&mut self, source: Scope, payment: Payment, now_us: u64) {
        let Some((scope, _)) = self.deciding(source) else { return };
        if !matches!(payment, Payment::Ignores) {
            self.affected.push(true);
        }
        let few_succeed = self.normal.newest(RECENT_TRAFFIC).hits() < OTHERS_SUCCEED_MIN;
        self.all.entry(scope).and_modify(|it| it.count_payment(payment, few_succeed, now_us));
    }

    /// Each report's signer and failure rate, and whether payments had no way to avoid the fault.
    pub(super) fn reports(&self) -> impl Iterator<Item = (ShortText, u8, bool)> {
        self.all.iter().filter_map(|(scope, it)| {
            it.report.get().map(|(percent, costs_sales)| (scope.signer, percent, costs_sales))
        })
    }

    /// Closes all breakers after an undrain. They also stay closed during a drain, so that the
    /// first payment after a maintenance window finds them closed.
    pub(super) fn sync_drain(&mut self, is_drained: bool, undrains: u64) {
        if std::mem::replace(&mut self.undrains, undrains) != undrains || is_drained {
            self.all.clear();
        }
    }

    /// Expires reports. An outage that probes see explains the failures, so it closes all breakers.
    pub(super) fn age(&mut self, is_down: bool, now_us: u64) {
        self.down_since_us = is_down.then(|| self.down_since_us.unwrap_or(now_us));
        if self.down_since_us.is_some_and(|since_us| now_us >= since_us + OUTAGE_MIN_US) {
            self.all.clear();
        }
        if self.all.len() > BREAKERS_MAX {
            let mut slots = 0..BREAKERS_MAX / 2;
            self.all.retain(|_, it| it.trip.is_some() && slots.next().is_some());
        }
        self.all.values_mut().for_each(|it| it.report.age(now_us));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgets_closed_breakers_and_keeps_open_ones() {
        let scope = |index| Scope { merchant: Some((0, index)), ..Scope::default() };
        let mut breakers = Breakers::default();
        (0..5).for_each(|at| breakers.record(scope(0), Verdict::Failed, at, 0));
        breakers.all.extend((1..).take(BREAKERS_MAX).map(|it| (scope(it), Breaker::default())));
        breakers.age(false, 0);
        assert!(breakers.trip(scope(0)).is_some());
        assert_eq!(breakers.all.len(), 1);
    }
}
