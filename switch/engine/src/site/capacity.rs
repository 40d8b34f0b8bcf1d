//! Admission of new payments by what their channel can carry (docs/providers/capacity.md).
//!
//! A site has one [`Capacity`] for all of its shards. The worker thread lends it to an engine for
//! each pay request. Admission is the leader's decision alone, and applies only to new payments:
//! whatever is in the log must be able to end. A limit is divided among merchants in *fair shares*.

mod fair_shares;
mod quota;
mod rate;
mod signing;
#[cfg(test)]
mod tests;
mod throttling;

pub use fair_shares::{FairShares, fair_level};
pub use signing::LinkSigning;
pub use throttling::{Throttled, Throttling};

use super::breaker::Breakers;
use super::routing::Choice;
use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::HealthRating;
use protocol::id::MchId;
use quota::Quota;
use rate::Rate;
use signing::Signing;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A channel counts as full for this long after it has lacked capacity, microseconds.
const FULL_US: u64 = 10_000_000;
/// The retry delay of a payment that no channel can carry, milliseconds. It is longer than for a
/// channel that is down, because retries add to the traffic. The checkout recognises this value.
pub const FULL_RETRY_MS: u32 = 500;
/// The most merchants or accounts that a [`ChannelLoad`] lists.
const LISTED_MAX: usize = 5;
/// The part of a fair share that is admitted even when a limit is reached. The remainder is left
/// free, so that the load can fall back below the limit.
const GUARANTEED: f32 = 0.9;
/// The part of a rate's reserve (its allowance above the limit) that is open to merchants who
/// request more than their fair share.
const FLOOD_RESERVE: f32 = 0.25;

/// What limits a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bottleneck {
    /// The channel's connections, at the provider's current response time.
    Connections,
    /// The throughput of the site's threads that sign requests.
    Signing,
    /// The provider's quota for an account.
    Quota,
    /// The configured `charges_per_second`.
    Rate,
    /// This site's limit on open requests, in case the provider queues them.
    Provider,
}

impl Bottleneck {
    /// The names in metrics and for operators, in the order of the variants.
    pub const NAMES: [&'static str; 5] = ["connections", "signing", "quota", "rate", "provider"];

    /// Its entry in [`Self::NAMES`].
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// What a channel's link (its connection to the provider) can carry now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkCapacity {
    /// With more charges in flight, a new one would wait too long.
    pub charges_max: u32,
    /// The link's throughput when it is full.
    pub per_second: u32,
    /// Present if the limit is [`Bottleneck::Provider`].
    pub provider_rate: Option<ProviderRate>,
}

/// What the limit on a provider's open requests follows from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProviderRate {
    /// The requests that the provider completes for this site.
    pub per_second: u32,
    /// Whether the site has tightened the limit, because the provider seems to queue.
    pub is_tight: bool,
}

impl LinkCapacity {
    fn bottleneck(self) -> Bottleneck {
        self.provider_rate.map_or(Bottleneck::Connections, |_| Bottleneck::Provider)
    }
}

/// What a link has learnt about its channel.
#[derive(Clone, Debug)]
pub enum LinkReport {
    /// The link's capacity has changed.
    Capacity(LinkCapacity),
    /// The link no longer has a limit.
    Unlimited,
    /// The provider has throttled a charge.
    Throttled(Throttled),
}

/// How full a channel is at this site.
#[derive(Clone, Debug, PartialEq)]
pub struct ChannelLoad {
    /// The limit that has recently rejected a payment, or else the closest one.
    pub bottleneck: Bottleneck,
    /// How much of that limit is in use.
    pub percent: u32,
    /// Whether the channel has recently rejected more than a few payments, or delayed them too
    /// long.
    pub is_full: bool,
    /// Present if the bottleneck is [`Bottleneck::Provider`].
    pub provider_rate: Option<ProviderRate>,
    /// Payments that the channel has rejected since the start, by [`Bottleneck`].
    pub rejected: [u64; Bottleneck::NAMES.len()],
    /// The busiest accounts with a quota learnt from the provider's throttling, per second.
    pub quotas: Vec<(Arc<str>, u32)>,
    /// Some of the accounts whose learnt quota is not enforced at present.
    pub suspended_quotas: Vec<Arc<str>>,
    /// The busiest merchants, with their payments per second: requested, and admitted.
    pub merchants: Vec<(MchId, u32, u32)>,
}

/// A site's view of its channels' capacity and health.
#[derive(Default)]
pub struct Capacity {
    /// Indexed by channel ID - 1.
    channels: Vec<Limits>,
    /// `None` if no channel signs. Boxed, because this struct is moved for each input.
    signing: Option<Box<Signing>>,
    pub(super) breakers: Vec<Breakers>,
    /// Whether the last count was skipped because no channel had a limit. The engines'
    /// `later_attempts` may then have accumulated for days, and must not count towards a rate.
    was_unlimited: bool,
}

#[derive(Default)]
struct Limits {
    link: Option<LinkCapacity>,
    signing: Option<LinkSigning>,
    /// Charges without a response in all shards, including proposed ones.
    in_flight: u32,
    /// This site's part of the configured rate.
    rate: Option<Rate>,
    quotas: BTreeMap<Arc<str>, Quota>,
    shares: FairShares,
    rejected: [u64; Bottleneck::NAMES.len()],
    /// The limit that last made the channel full, and when, in monotonic microseconds.
    last_full: Option<(Bottleneck, u64)>,
    /// Until when [`Bottleneck::Provider`] counts as rejecting payments.
    rejects_until_us: u64,
}

impl Capacity {
    /// Creates the state for this many channels, without limits.
    pub fn new(channels: usize) -> Self {
        Self {
            channels: (0..channels).map(|_| Limits::default()).collect(),
            breakers: (0..channels).map(|_| Breakers::default()).collect(),
            ..Self::default()
        }
    }

    fn channel(&mut self, channel_id: u16) -> Option<&mut Limits> {
        self.channels.get_mut(usize::from(channel_id).checked_sub(1)?)
    }

    /// Applies a link's report.
    pub fn report(&mut self, channel: u16, report: &LinkReport, now: Now) {
        let Some(limits) = self.channel(channel) else { return };
        match report {
            LinkReport::Capacity(link) => limits.link = Some(*link),
            LinkReport::Unlimited => limits.link = None,
            LinkReport::Throttled(throttled) => match limits.quotas.get_mut(&throttled.account) {
                Some(quota) => quota.on_throttled(throttled, now.mono_us),
                None if throttled.is_heavy => {
                    let quota = Quota::new(throttled, now.mono_us);
                    limits.quotas.insert(Arc::clone(&throttled.account), quota);
                }
                None => {}
            },
        }
    }

    /// Sets this site's part of a channel's configured rate. Bursts are allowed while the cluster
    /// is far below that rate.
    pub fn set_rate(&mut self, channel: u16, per_second: f32, allows_bursts: bool, now: Now) {
        if let Some(limits) = self.channel(channel) {
            let rate = limits.rate.get_or_insert_default();
            rate.set(per_second, now.mono_us);
            rate.allows_bursts = allows_bursts;
        }
    }

    /// Prepares for a reloaded rate of the cluster; `None` removes the limit.
    pub fn change_rate(&mut self, channel: u16, old: u32, new: Option<u32>) {
        let Some(limits) = self.channel(channel) else { return };
        match (&mut limits.rate, new) {
            (Some(rate), Some(new)) if new < old => rate.lower(new as f32 / old as f32),
            (rate, None) => *rate = None,
            _ => {}
        }
    }

    /// The new payments per second that have recently requested a channel, admitted or not.
    pub fn demand(&mut self, channel: u16, now: Now) -> f32 {
        self.channel(channel).map_or(0.0, |limits| limits.shares.demand(now.mono_us))
    }

    /// Sets each channel's use of the signer threads, for the next [`Self::count`].
    pub fn set_signing(&mut self, links: impl Iterator<Item = Option<LinkSigning>>) {
        self.channels.iter_mut().zip(links).for_each(|(limits, link)| limits.signing = link);
    }

    /// Sets the network's part of a commit, during which a charge is not queueing.
    pub fn set_round_trip(&mut self, round_trip_us: u32) {
        if let Some(signing) = &mut self.signing {
            signing.round_trip_s = round_trip_us as f32 / 1e6;
        }
    }

    /// Recounts the charges in flight in all of the site's engines.
    pub fn count<'a>(&mut self, engines: impl Iterator<Item = &'a mut Engine>, now: Now) {
        let is_unlimited = !self.channels.iter().any(Limits::applies);
        let is_stale = std::mem::replace(&mut self.was_unlimited, is_unlimited);
        if is_unlimited {
            return;
        }
        self.channels.iter_mut().for_each(|limits| limits.in_flight = 0);
        let mut inherited = 0;
        for engine in engines {
            inherited += engine.leader.inherited.len() as u32;
            for (limits, channel) in self.channels.iter_mut().zip(&mut engine.site.channels) {
                limits.in_flight += channel.charges;
                let later_attempts = std::mem::take(&mut channel.later_attempts);
                if let Some(rate) = limits.rate.as_mut().filter(|_| later_attempts > 0 && !is_stale)
                {
                    rate.take(later_attempts, now.mono_us);
                }
            }
        }
        self.count_backlog(inherited, now.mono_us);
    }

    /// Updates the signing backlog. A charge in flight that its link does not have is committing or
    /// awaits a retry, unless it is `inherited` from another site.
    fn count_backlog(&mut self, inherited: u32, now_us: u64) {
        let links = self.channels.iter().filter_map(|it| Some((it.in_flight, it.signing?)));
        let Some((_, LinkSigning { per_second, .. })) = links.clone().next() else { return };
        let waiting: u32 = links.clone().map(|(_, link)| link.waiting).sum();
        let coming: u32 = links.map(|(all, link)| all.saturating_sub(link.charges)).sum();
        let signing = self.signing.get_or_insert_default();
        let in_transit = (per_second as f32 * signing.round_trip_s) as u32;
        let backlog = waiting + coming.saturating_sub(inherited).saturating_sub(in_transit);
        signing.update(backlog, per_second, now_us);
    }

    /// The provider's rate, while the limit on its open requests is tight or rejects payments.
    pub fn provider_rate(&self, channel: u16, now_us: u64) -> Option<u32> {
        let limits = self.channels.get(usize::from(channel).checked_sub(1)?)?;
        Some(limits.notable_link(now_us)?.provider_rate?.per_second)
    }

    /// The load of each channel; `None` for one without limits. Call it a few times a second,
    /// because it also drops the quotas that no longer hold.
    pub fn loads(&mut self, now: Now) -> impl Iterator<Item = Option<ChannelLoad>> {
        let signing = self.signing.as_ref().map(|it| it.usage());
        self.channels.iter_mut().map(move |limits| {
            limits.quotas.retain(|_, quota| !quota.has_expired(now.mono_us));
            limits.load(limits.signing.and(signing), now.mono_us)
        })
    }
}

impl Limits {
    fn applies(&self) -> bool {
        self.link.is_some() || self.rate.is_some() || !self.quotas.is_empty()
    }

    /// The link's capacity, unless it is a loose limit that rejects nothing. That is normal for a
    /// slow provider.
    fn notable_link(&self, now_us: u64) -> Option<LinkCapacity> {
        let rejects = now_us < self.rejects_until_us;
        self.link.filter(|link| rejects || link.provider_rate.is_none_or(|it| it.is_tight))
    }

    /// Counts a request, and returns the limit that its charge would exceed.
    fn count_and_check(
        &mut self,
        merchant: &MchId,
        account: &str,
        now_us: u64,
    ) -> Option<Bottleneck> {
        self.reached_limit(merchant, account, now_us).map(|limit| self.reject(limit, now_us))
    }

    fn reject(&mut self, bottleneck: Bottleneck, now_us: u64) -> Bottleneck {
        self.rejected[bottleneck as usize] += 1;
        if bottleneck == Bottleneck::Provider {
            self.rejects_until_us = now_us + FULL_US;
        }
        if self.shares.is_overloaded() {
            self.last_full = Some((bottleneck, now_us));
        }
        bottleneck
    }

    /// Counts a request, and returns the limit that it has reached. A merchant below its fair share
    /// may exceed each limit a little, and the others then wait until that is repaid.
    fn reached_limit(
        &mut self,
        merchant: &MchId,
        account: &str,
        now_us: u64,
    ) -> Option<Bottleneck> {
        let usage = self.shares.record(merchant, now_us);
        let reserve = |shares: &mut FairShares, per_second| {
            if shares.is_occasional(usage)
                || is_guaranteed(shares, usage.requested - 1.0, per_second)
            {
                1.0
            } else if is_guaranteed(shares, usage.admitted, per_second) {
                FLOOD_RESERVE
            } else {
                0.0
            }
        };
        if let Some(quota) = self.quotas.get_mut(account) {
            quota.record(merchant, now_us);
            if !quota.rate.allows(now_us, |it| reserve(&mut quota.shares, it)) {
                return Some(Bottleneck::Quota);
            }
        }
        if let Some(rate) = &mut self.rate
            && !rate.allows(now_us, |it| reserve(&mut self.shares, it))
        {
            return Some(Bottleneck::Rate);
        }
        let full = self.link.filter(|link| self.in_flight >= link.charges_max)?;
        // The link carries less than it estimates, so the shares must shrink.
        let is_overfull = self.in_flight - full.charges_max > full.per_second / 2;
        let admitted = usage.admitted * if is_overfull { 3.0 } else { 1.0 };
        (!is_guaranteed(&mut self.shares, admitted, full.per_second as f32))
            .then_some(full.bottleneck())
    }

    fn take(&mut self, merchant: &MchId, account: &str, now_us: u64) {
        self.in_flight += 1;
        self.shares.admit(merchant);
        let quota = self.quotas.get_mut(account).map(|quota| &mut quota.rate);
        quota.into_iter().chain(&mut self.rate).for_each(|rate| rate.take(1, now_us));
    }

    fn load(&mut self, signing: Option<f32>, now_us: u64) -> Option<ChannelLoad> {
        let link = self.notable_link(now_us);
        if let Some(link) = link.filter(|link| self.in_flight > link.charges_max) {
            self.last_full = Some((link.bottleneck(), now_us));
        }
        let provider_rate = self.link.and_then(|link| link.provider_rate);
        // A provider that completes nothing is down, which has its own alarm.
        self.last_full.take_if(|_| provider_rate.is_some_and(|it| it.per_second == 0));
        let link = link.map(|link| {
            (link.bottleneck(), self.in_flight as f32 / link.charges_max.max(1) as f32)
        });
        let rate = self.rate.as_mut().map(|rate| (Bottleneck::Rate, rate.usage(now_us)));
        let quotas = self.quotas.values_mut().map(|it| (Bottleneck::Quota, it.usage(now_us)));
        let all = quotas.chain(signing.map(|it| (Bottleneck::Signing, it))).chain(link).chain(rate);
        let closest = all.max_by(|a, b| a.1.total_cmp(&b.1))?;
        let full = self.last_full.filter(|(_, at_us)| now_us < at_us + FULL_US);
        let mut quotas = Vec::from_iter(
            self.quotas.iter_mut().filter(|it| !it.1.is_suspended()).map(|(account, quota)| {
                (quota.shares.demand(now_us), Arc::clone(account), quota.rate.per_second() as u32)
            }),
        );
        quotas.sort_by(|a, b| b.0.total_cmp(&a.0));
        let suspended = self.quotas.iter().filter(|it| it.1.is_suspended());
        let bottleneck = full.map_or(closest.0, |(bottleneck, _)| bottleneck);
        Some(ChannelLoad {
            bottleneck,
            provider_rate: provider_rate.filter(|_| bottleneck == Bottleneck::Provider),
            percent: (closest.1.min(1.0) * 100.0) as u32,
            is_full: full.is_some(),
            rejected: self.rejected,
            quotas: quotas.into_iter().take(LISTED_MAX).map(|it| (it.1, it.2)).collect(),
            suspended_quotas: suspended.take(LISTED_MAX).map(|it| Arc::clone(it.0)).collect(),
            merchants: self.shares.busiest(LISTED_MAX, now_us),
        })
    }
}

/// Whether one more payment is within a merchant's guaranteed share.
fn is_guaranteed(shares: &mut FairShares, admitted: f32, per_second: f32) -> bool {
    admitted + 1.0 <= GUARANTEED * shares.fair_share(per_second)
}

impl Engine {
    /// Borrows the site's capacity, or returns it. Without it, no channel has a limit.
    #[inline]
    pub fn swap_capacity(&mut self, capacity: &mut Capacity) {
        std::mem::swap(&mut self.site.capacity, capacity);
    }

    /// Skips the channels of a new payment's route that cannot carry it, until one can.
    #[inline]
    pub(crate) fn skip_full_channels(
        &mut self,
        choice: &mut Choice,
        merchant: u32,
        pay: &PayInput<'_>,
    ) {
        // What exceeds the merchant's own limit is rejected anyway, and must not count as demand.
        if !self.site.capacity.channels.iter().any(Limits::applies)
            || self.pay_rate(merchant, pay, self.now).is_err()
        {
            return;
        }
        // A payment is one request for the signing threads, however many channels it tries.
        let mut can_sign = None;
        while let Some(channel) = choice.pick(&pay.digest)
            && let Some(Some(limit)) =
                self.with_limits(channel, merchant, |limits, signing, id, account, now_us| {
                    limits.count_and_check(id, account, now_us).or_else(|| {
                        let signing = signing?;
                        let fits = *can_sign.get_or_insert_with(|| signing.try_admit(id, now_us));
                        (!fits).then(|| limits.reject(Bottleneck::Signing, now_us))
                    })
                })
        {
            choice.skip_full(channel, limit);
        }
    }

    /// Counts a new payment towards its channel's limits.
    #[inline]
    pub(crate) fn take_capacity(&mut self, channel: u16, merchant: u32) {
        self.with_limits(channel, merchant, |limits, signing, id, account, now_us| {
            limits.take(id, account, now_us);
            signing.into_iter().for_each(|it| it.take(id));
        });
    }

    /// Whether a charge is overdue because it queued for a signature here: the queue was long since
    /// the charge began, and the provider responded in time to all that was written.
    pub(crate) fn is_overdue_from_queueing(&self, channel_index: usize, now: Now) -> bool {
        let Capacity { channels, signing: Some(signing), .. } = &self.site.capacity else {
            return false;
        };
        let sent_us = now.mono_us.saturating_sub(self.config.channels[channel_index].overdue_us());
        signing.last_long_at_us > sent_us
            && channels[channel_index].signing.is_some_and(|it| it.last_overdue_us <= sent_us)
    }

    /// Runs `work` on a channel's limits, or returns `None` if it has none.
    #[inline]
    fn with_limits<T>(
        &mut self,
        channel: u16,
        merchant: u32,
        work: impl FnOnce(&mut Limits, Option<&mut Signing>, &MchId, &str, u64) -> T,
    ) -> Option<T> {
        self.site.capacity.channel(channel).filter(|limits| limits.applies())?;
        let mut capacity = std::mem::take(&mut self.site.capacity);
        let account = self.account(merchant, channel).map_or("", |account| &**account);
        let mch_id = &self.state.merchants.at(merchant).merchant.mch_id;
        let limits = &mut capacity.channels[usize::from(channel) - 1];
        let signing = limits.signing.and(capacity.signing.as_deref_mut());
        let result = work(limits, signing, mch_id, account, self.now.mono_us);
        self.site.capacity = capacity;
        Some(result)
    }

    /// Sets whether the charge of a payment's newest attempt awaits its response.
    #[inline]
    pub(crate) fn set_charge_in_flight(&mut self, sequence: u64, in_flight: bool) {
        let (live, channel_id) =
            self.state.find_live_mut(sequence).expect("the payment is in memory");
        let was = std::mem::replace(&mut live.in_flight, in_flight);
        live.is_slow = false;
        live.rating = if in_flight { HealthRating::Fine } else { live.rating };
        self.leader.retries.forget(sequence);
        if let Some(channel) = self.live_channel(channel_id) {
            channel.charges = (channel.charges + u32::from(in_flight)).saturating_sub(was.into());
        }
    }
}
