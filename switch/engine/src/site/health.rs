//! What this site can serve, which decides where payments go and where shards are led.
//!
//! Tested in `tests/rules/providers/health.rs`.

use super::capacity::Capacity;
use super::failure_rates::{FailureRates, Source};
use super::routing::Choice;
use crate::input::{Evidence, Obstacle, OperationId};
use crate::{Engine, Now, Target};
use protocol::channel::ChannelStatus;
use protocol::id::ShortText;

/// The failure rate of something that serves no request, in percent.
pub const ALL_FAIL: u8 = 100;

/// What a link's probes have found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkHealth {
    /// Requests have failed, and probes after them too. New payments are rejected.
    pub is_down: bool,
    /// The session is open, but the acquirer does not respond.
    pub is_silent: bool,
}

impl Capacity {
    /// Ages the failure rates, and returns each channel's highest in percent. Call it a few times a
    /// second, with any of the site's engines.
    pub fn age_failures(&mut self, engine: &Engine, now: Now) -> impl Iterator<Item = u8> {
        self.failures.iter_mut().zip(&engine.site.channels).map(move |(rates, channel)| {
            let is_out = channel.health != LinkHealth::default();
            rates.age(is_out || !channel.up || !channel.reached, now.mono_us);
            if is_out { ALL_FAIL } else { rates.worst() }
        })
    }

    /// The failure rates that another leader might improve on, in percent.
    pub fn unavoided_failures(&self) -> impl Iterator<Item = (Target, u8)> {
        (1..).zip(&self.failures).flat_map(|(channel, rates)| {
            rates.unavoided().map(move |(signer, percent)| ((channel, signer), percent))
        })
    }
}

impl Engine {
    /// Counts the first response to a charge for or against its channel.
    #[inline]
    pub(crate) fn rate_response(&mut self, id: OperationId, evidence: &Evidence) {
        let order = &self.state.orders[id.sequence];
        if !order.live.in_flight || order.live.is_slow || order.attempt.ordinal != id.ordinal {
            return;
        }
        let failed = match *evidence {
            Evidence::NotSentYet(Obstacle::Lease | Obstacle::Busy) => return,
            Evidence::Answered { status: ChannelStatus::Unavailable, detail, .. } => {
                let service = self.contract(order.attempt.channel).service.as_ref();
                detail == Evidence::PROVIDER_ERROR || service.is_none_or(|it| it.cards.is_some())
            }
            Evidence::NotSentYet(_) | Evidence::NotSent | Evidence::Lost
                if self.is_excused(order.attempt.channel) =>
            {
                return;
            }
            _ => !crate::leader::is_answer(evidence),
        };
        self.rate_charge(id.sequence, failed);
    }

    /// Counts the charge of a payment's newest attempt.
    #[inline]
    pub(crate) fn rate_charge(&mut self, sequence: u64, failed: bool) {
        let order = &self.state.orders[sequence];
        let (channel, merchant, account) =
            (order.attempt.channel, order.merchant, order.attempt.account);
        if self.failures_mut(channel).is_none_or(|rates| !failed && rates.count_if_calm()) {
            return;
        }
        let source = self.source(channel, merchant, self.state.accounts.text(account));
        let now_us = self.now.mono_us;
        if let Some(rates) = self.failures_mut(channel) {
            rates.record(source, failed, now_us);
        }
    }

    /// The percentage of such charges that fails; `None` while the channel is healthy for them.
    #[inline]
    pub(super) fn failure_rate(&self, channel: u16, merchant: u32, account: &str) -> Option<u8> {
        let rates = self.site.capacity.failures.get(usize::from(channel) - 1);
        rates.filter(|it| !it.is_calm())?.percent(self.source(channel, merchant, account))
    }

    /// Now and then lets a new payment try an unhealthy channel that it would normally take.
    #[inline]
    pub(crate) fn admit_trial(&mut self, choice: &mut Choice, merchant: u32, digest: &[u8; 16]) {
        let trial = choice.unhealthy().find(|&(channel, percent)| {
            let account = self.account(merchant, channel).map_or("", |account| &**account);
            let (source, now_us) = (self.source(channel, merchant, account), self.now.mono_us);
            let timeout_us = self.contract(channel).overdue_us();
            let Some(rates) = self.failures_mut(channel) else { return false };
            if choice.pick(digest) == Some(channel) {
                rates.note_unavoided(source);
                return false;
            }
            percent < ALL_FAIL
                && choice.trusting(channel).pick(digest) == Some(channel)
                && rates.admits_trial(source, timeout_us, now_us)
        });
        if let Some((channel, _)) = trial {
            *choice = choice.trusting(channel);
        }
    }

    fn failures_mut(&mut self, channel: u16) -> Option<&mut FailureRates> {
        self.site.capacity.failures.get_mut(usize::from(channel).checked_sub(1)?)
    }

    fn source(&self, channel: u16, merchant: u32, account: &str) -> Source {
        let (_, signer) = self.target(channel, || Some(account)).unwrap_or_default();
        Source { signer, merchant: (self.config.shard, merchant) }
    }

    /// The channels that new payments may be routed to, ascending.
    pub fn routed_channels(&self) -> impl Iterator<Item = u16> {
        (1..=self.site.channels.len() as u16).filter(|number| self.is_routed(*number))
    }

    pub(super) fn is_routed(&self, number: u16) -> bool {
        self.site.routes.names(number) && !self.is_drained(number)
    }

    /// The channels that serve no request.
    pub fn failed_links(&self) -> impl Iterator<Item = Target> {
        (1..).zip(&self.site.channels).filter_map(|(number, channel)| {
            let is_down = !channel.up || !channel.fits || channel.health != LinkHealth::default();
            is_down.then_some((number, ShortText::EMPTY))
        })
    }

    /// The signers in demand for which this site has no confirmed keys, at channels that are up.
    pub fn unconfirmed_demand(&self) -> impl Iterator<Item = Target> {
        self.demand().map(|(target, _)| target).filter(|(number, signer)| {
            let channel = &self.site.channels[usize::from(*number) - 1];
            channel.up && !signer.is_empty() && channel.signers.is_unconfirmed(signer.as_str())
        })
    }

    /// Whether this site has confirmed keys for all of the shard's accounts.
    pub fn has_all_keys(&self) -> bool {
        self.site.channels.iter().all(|channel| channel.signers.has_all())
    }
}
