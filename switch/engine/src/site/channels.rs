//! Channel names: the log records which provider each channel ID stands for.
//!
//! The log identifies a payment's channel by its ID in the configuration. If an edit gave that ID
//! to another provider, the leader would query a charge at the wrong provider and repeat it there.
//! So the leader logs the name of every ID before any record that uses the ID. A site whose
//! configuration has another name there treats the channel as missing
//! (docs/internals/state-machine.md, C14). Addresses may differ: they do not identify a provider.
//!
//! Each shard keeps its own names, because records in different logs have no defined order. Shard 0
//! is the reference for the others: an ID that is new to a shard is checked against its names, and
//! a rename in shard 0 is copied to every shard.

use crate::config::ChannelConfig;
use crate::order::AttemptState;
use crate::{ChannelMismatch, ChannelName, ChannelNames, Engine};
use protocol::id::ShortText;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A channel and the count of its open payments and refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelUse {
    /// The channel ID.
    pub channel: u16,
    /// The channel's name in the log, or empty if it has none yet.
    pub name: ShortText,
    /// Payments and refunds without a final state.
    pub open: u64,
}

/// The settings for a payment whose channel cannot be used here. Nothing is sent; after the usual
/// delays the alarm is raised and operators must decide the payment (MANUAL).
pub(crate) fn fallback_contract() -> ChannelConfig {
    const MINUTE_US: u64 = 60_000_000;
    ChannelConfig {
        id: 0,
        name: String::new(),
        idempotent_pay: false,
        queryable: false,
        reversible: false,
        fence_on_cancel: false,
        max_msg_life_us: 0,
        reply_timeout_us: 0,
        reply_grace_us: 0,
        first_query_after_us: 0,
        query_plan_us: Vec::new(),
        payer_plan_us: Vec::new(),
        slow_poll_us: 0,
        reverse_after_us: 0,
        authorise_max_us: 0,
        sharing: false,
        share_after_us: 0,
        in_doubt_alarm_us: MINUTE_US,
        manual_after_us: 120 * MINUTE_US,
        in_flight_max: 0,
        bulk_in_flight_max: 0,
        resolver_per_second: 0,
        refund_plan_us: Vec::new(),
        rules: crate::config::Rules::NATIVE,
        provider: None,
        takes_payer_details: false,
    }
}

impl Engine {
    /// The names of the channels, as this shard's log has them.
    pub fn channel_names(&self) -> &Arc<ChannelNames> {
        &self.state.channel_names
    }

    /// The name of a channel in the log, or else in this site's configuration.
    pub fn channel_name(&self, id: u16) -> String {
        let configured = self.config.channels.iter().find(|channel| channel.id == id);
        let name = match self.state.channel_names.of(id).or_else(|| self.site.shard0.names.of(id)) {
            Some(known) => known.name.as_str(),
            None => configured.map_or("", |channel| &channel.name),
        };
        ChannelName::split(name).0.to_owned()
    }

    /// The mismatch, if any, between a channel of this site's configuration and the log.
    pub fn name_mismatch(&self, channel: &ChannelConfig) -> Option<ChannelMismatch> {
        let (id, name) = (channel.id, channel.name.as_str());
        if self.state.channel_names.of(id).is_some() {
            return self.state.channel_names.mismatch(id, name);
        }
        self.state
            .channel_names
            .mismatch(id, name)
            .or_else(|| self.site.shard0.names.mismatch(id, name))
    }

    /// Whether every channel of this site's configuration matches its name in the log.
    pub fn channels_match(&self) -> bool {
        self.site.channels.iter().all(|channel| channel.name_ok)
    }

    /// The channels in the log with their counts of open payments and refunds, by ID. Walks over
    /// all open payments.
    pub fn channel_uses(&self) -> Vec<ChannelUse> {
        let mut open: BTreeMap<u16, u64> =
            self.state.channel_names.iter().map(|known| (known.channel, 0)).collect();
        for sequence in self.state.orders.busy.ones() {
            let order = &self.state.orders[sequence];
            if !order.state.is_final() {
                *open.entry(order.attempt.channel).or_default() += 1;
            }
            for attempt in self.state.orders.abandoned(sequence) {
                *open.entry(attempt.channel).or_default() += 1;
            }
            let refunds = self.follow_ups_of(sequence).filter(|(_, refund)| refund.is_open());
            for (_, refund) in refunds {
                if let Some(attempt) = self.state.orders.attempt(sequence, refund.attempt) {
                    *open.entry(attempt.channel).or_default() += 1;
                }
            }
        }
        open.into_iter()
            .map(|(channel, open)| {
                let name = self
                    .state
                    .channel_names
                    .of(channel)
                    .map_or(ShortText::EMPTY, |known| known.name);
                ChannelUse { channel, name, open }
            })
            .collect()
    }

    /// Counts how the newest attempt of a payment ended, if it did.
    #[inline]
    pub(crate) fn count_end(&mut self, sequence: u64) {
        let attempt = &self.state.orders[sequence].attempt;
        let outcome = match attempt.state {
            AttemptState::Succeeded => 0,
            AttemptState::Declined => 1,
            AttemptState::Void => 2,
            _ => return,
        };
        if let Some(index) = usize::from(attempt.channel).checked_sub(1)
            && let Some(channel) = self.site.channels.get_mut(index)
        {
            channel.ended[outcome] += 1;
        }
    }

    /// Attempts that ended while this site led, since the last call: by channel, how many
    /// were approved, declined, and void.
    pub fn take_ended(&mut self) -> impl Iterator<Item = (u16, [u64; 3])> {
        (1..).zip(self.site.channels.iter_mut().map(|channel| std::mem::take(&mut channel.ended)))
    }

    /// Returns the requests that have timed out since the last call, by channel.
    pub fn take_timeouts(&mut self) -> impl Iterator<Item = (u16, u64)> {
        (1..)
            .zip(self.site.channels.iter_mut().map(|channel| std::mem::take(&mut channel.timeouts)))
    }

    /// Offers that were paid since the last call: by channel, how many a callback, a poll, and a
    /// caller's refresh reported first.
    pub fn take_found_by(&mut self) -> impl Iterator<Item = (u16, [u64; 3])> {
        (1..).zip(self.site.channels.iter_mut().map(|it| std::mem::take(&mut it.found_by)))
    }

    /// The settings of a channel, or the fallback if the channel cannot be used here.
    pub(crate) fn contract(&self, id: u16) -> &ChannelConfig {
        self.channel(id).unwrap_or(&self.site.fallback_contract)
    }

    /// Whether the configuration has a channel with this ID, whatever its provider.
    pub(crate) fn is_configured(&self, id: u16) -> bool {
        (1..=self.config.channels.len()).contains(&usize::from(id))
    }

    /// Compares the configuration with the log again.
    pub(crate) fn recheck_channels(&mut self) {
        for at in 0..self.site.channels.len() {
            let fits = self.name_mismatch(&self.config.channels[at]).is_none();
            self.site.channels[at].name_ok = fits;
        }
    }
}
