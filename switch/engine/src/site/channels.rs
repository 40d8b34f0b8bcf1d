//! Channel names: the log records which service each channel number stands for.
//!
//! The log identifies a payment's channel by its number in the configuration. If an edit gave that
//! number to another service, the leader would query a charge at the wrong service and repeat it
//! there. So the leader logs the name of every number before any record that uses the number. A
//! site whose configuration has another name there treats the channel as missing (C14 in
//! docs/internals/state-machine.md). Addresses may differ: they do not identify a service.
//!
//! Each shard keeps its own names, because no other log is ordered with its payments. Shard 0 is
//! the reference for the others: a number that is new to a shard is checked against its names, and
//! a rename in shard 0 is copied to every shard.
//!
//! Tested in `tests/rules/channels.rs`.

use super::Engine;
use super::admit::Refused;
use super::config::ChannelConfig;
use super::in_doubt::Recovery;
use super::input::Now;
use super::order::AttemptState;
use super::output::Outputs;
use super::record::{ChannelNamed, Record};
use super::rejection::{Ground, Rejection};
use protocol::code::Code;
use protocol::id::ShortText;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the service behind a channel number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelName {
    /// The channel's number.
    pub channel: u16,
    /// Its name.
    pub name: ShortText,
    /// How often operators have renamed the service.
    pub renames: u32,
}

/// The channel names in the log, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelNames(Vec<ChannelName>);

/// A channel and the count of its open payments and refunds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelUse {
    /// Its number.
    pub channel: u16,
    /// Its name in the log; empty: it has none yet.
    pub name: ShortText,
    /// Payments and refunds without a final state.
    pub open: u64,
}

/// A mismatch between a configured channel and the names in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The log gives the channel's number to the service of this name.
    Number(ShortText),
    /// The log has the service under this other number.
    Service(u16),
}

impl FromIterator<(u16, ShortText)> for ChannelNames {
    fn from_iter<I: IntoIterator<Item = (u16, ShortText)>>(names: I) -> Self {
        let mut all = Self::default();
        for (channel, name) in names {
            all.put(ChannelName { channel, name, renames: 0 });
        }
        all
    }
}

impl Misfit {
    /// Describes the mismatch and its remedy for operators. `number` and `name` are those of the
    /// configured channel.
    pub fn describe(&self, number: u16, name: &str) -> String {
        match self {
            Self::Number(known) => format!(
                "channel {number} is {name} in this site's configuration and {known} in the log: \
                 it is disabled here. Restore the previous IDs in [[channels]]; if it is \
                 the same provider under a new name: payswitch admin channel rename {number} {name}"
            ),
            Self::Service(known) => format!(
                "channel {number} is {name} in this site's configuration, which is channel {known} \
                 in the log: it is disabled here. Restore the previous IDs in [[channels]]"
            ),
        }
    }
}

impl ChannelNames {
    /// All of them, by number.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &ChannelName> {
        self.0.iter()
    }

    fn of(&self, channel: u16) -> Option<&ChannelName> {
        self.0.iter().find(|known| known.channel == channel)
    }

    /// The mismatch, if any, between these names and a configured number and name.
    pub fn misfit(&self, channel: u16, name: &str) -> Option<Misfit> {
        match self.of(channel) {
            Some(known) if known.name.as_str() == name => None,
            Some(known) => Some(Misfit::Number(known.name)),
            None => {
                let named = self.0.iter().find(|known| known.name.as_str() == name);
                named.map(|known| Misfit::Service(known.channel))
            }
        }
    }

    /// Stores a name; `false` if the stored one is at least as recent.
    fn put(&mut self, name: ChannelName) -> bool {
        match self.0.binary_search_by_key(&name.channel, |known| known.channel) {
            Ok(at) if name.renames > self.0[at].renames => self.0[at] = name,
            Ok(_) => return false,
            Err(at) => self.0.insert(at, name),
        }
        true
    }

    /// Appends a name; `false` if its number is out of order.
    pub(super) fn push(&mut self, name: ChannelName) -> bool {
        let follows = self.0.last().is_none_or(|last| last.channel < name.channel);
        if follows {
            self.0.push(name);
        }
        follows
    }
}

/// The settings for a payment whose channel cannot be used here. Nothing is sent; after the usual
/// delays the alarm is raised and the payment becomes MANUAL.
pub(super) fn no_contract() -> ChannelConfig {
    const MINUTE_US: u64 = 60_000_000;
    ChannelConfig {
        number: 0,
        name: String::new(),
        idempotent_pay: false,
        queryable: false,
        reversible: false,
        fence_on_cancel: false,
        max_msg_life_us: 0,
        reply_timeout_us: 0,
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
        rules: super::config::Rules::NATIVE,
        service: None,
        details: false,
    }
}

/// Retry delay when another site or an operator has to step in, milliseconds.
const ELSEWHERE_RETRY_MS: u32 = 5_000;
/// Retry delay when a channel is full or down, milliseconds.
const BUSY_RETRY_MS: u32 = 200;

impl Engine {
    /// The names of the channels, as this shard's log has them.
    pub fn channel_names(&self) -> &Arc<ChannelNames> {
        &self.names
    }

    /// The name of a channel in the log, or else in this site's configuration.
    pub fn channel_name(&self, number: u16) -> String {
        let configured = self.config.channels.iter().find(|channel| channel.number == number);
        match self.names.of(number).or_else(|| self.guide.of(number)) {
            Some(known) => known.name.to_string(),
            None => configured.map_or_else(String::new, |channel| channel.name.clone()),
        }
    }

    /// The mismatch, if any, between a channel of this site's configuration and the log.
    pub fn misfit(&self, channel: &ChannelConfig) -> Option<Misfit> {
        let (number, name) = (channel.number, channel.name.as_str());
        if self.names.of(number).is_some() {
            return self.names.misfit(number, name);
        }
        self.names.misfit(number, name).or_else(|| self.guide.misfit(number, name))
    }

    /// Whether every channel of this site's configuration matches its name in the log.
    pub fn fits(&self) -> bool {
        self.channels.iter().all(|channel| channel.fits)
    }

    /// The channels in the log with their counts of open payments and refunds, by number. Walks
    /// over all open payments.
    pub fn channel_uses(&self) -> Vec<ChannelUse> {
        let mut open: BTreeMap<u16, u64> =
            self.names.iter().map(|known| (known.channel, 0)).collect();
        for sequence in self.orders.busy.ones() {
            let order = &self.orders[sequence];
            if !order.state.is_final() {
                *open.entry(order.attempt.channel).or_default() += 1;
            }
            let refunds = self.orders.refunds_of(sequence).filter(|(_, refund)| refund.is_open());
            for (_, refund) in refunds {
                if let Some(attempt) = self.orders.attempt(sequence, refund.attempt) {
                    *open.entry(attempt.channel).or_default() += 1;
                }
            }
        }
        open.into_iter()
            .map(|(channel, open)| {
                let name = self.names.of(channel).map_or(ShortText::EMPTY, |known| known.name);
                ChannelUse { channel, name, open }
            })
            .collect()
    }

    /// Counts how the newest attempt of a payment ended, if it did.
    #[inline]
    pub(super) fn count_end(&mut self, sequence: u64) {
        let attempt = &self.orders[sequence].attempt;
        let outcome = match attempt.state {
            AttemptState::Succeeded => 0,
            AttemptState::Declined => 1,
            AttemptState::Void => 2,
            _ => return,
        };
        if let Some(place) = usize::from(attempt.channel).checked_sub(1)
            && let Some(channel) = self.channels.get_mut(place)
        {
            channel.ended[outcome] += 1;
        }
    }

    /// Attempts that ended while this site led, since the last call: by channel, how many
    /// were approved, declined, and void.
    pub fn take_ended(&mut self) -> impl Iterator<Item = (u16, [u64; 3])> {
        (1..).zip(self.channels.iter_mut().map(|channel| std::mem::take(&mut channel.ended)))
    }

    /// Requests whose answer did not come in time, since the last call, by channel.
    pub fn take_timeouts(&mut self) -> impl Iterator<Item = (u16, u64)> {
        (1..).zip(self.channels.iter_mut().map(|channel| std::mem::take(&mut channel.timeouts)))
    }

    /// Adopts the channel names of shard 0 as the reference.
    pub fn heed(&mut self, names: &Arc<ChannelNames>, now: Now, out: &mut Outputs) {
        self.guide = Arc::clone(names);
        self.compare_channels(now, out);
    }

    /// The contract of a channel, or the fallback if the channel cannot be used here.
    pub(super) fn contract(&self, number: u16) -> &ChannelConfig {
        self.channel(number).unwrap_or(&self.no_contract)
    }

    /// Checks that the payment's channel can take a refund now.
    pub(super) fn judge_channel(&mut self, sequence: u64, now: Now) -> Result<(), Refused> {
        self.count_follow_up(sequence);
        let attempt = &self.orders[sequence].attempt;
        self.require_lease()?;
        self.judge_card_refund(attempt, now)?;
        let (number, account) = (attempt.channel, self.accounts.text(attempt.account));
        let live = self.channels.get_mut(usize::from(number).wrapping_sub(1));
        if let Some(live) = live.filter(|live| live.fits && live.signers.lacks(account)) {
            live.signers.refused(account, now);
            Err(Refused(Code::ChannelUnavailable, ELSEWHERE_RETRY_MS))
        } else if self.is_held(number) {
            Err(Refused(Code::ChannelUnavailable, ELSEWHERE_RETRY_MS))
        } else if self.has_room(number) {
            Ok(())
        } else if self.channel(number).is_some() {
            Err(Refused(Code::ChannelUnavailable, BUSY_RETRY_MS))
        } else if self.is_configured(number) {
            Err(Refused(Code::ChannelUnavailable, ELSEWHERE_RETRY_MS))
        } else {
            // A retry does not help until an operator configures the channel again.
            Err(Code::NoRoute.into())
        }
    }

    /// Whether the configuration has a channel of this number, whichever service it is.
    pub(super) fn is_configured(&self, number: u16) -> bool {
        (1..=self.config.channels.len()).contains(&usize::from(number))
    }

    /// As [`Self::look_at_channels`]. The leader also proposes the names that the log lacks, ahead
    /// of any record that depends on them.
    pub(super) fn compare_channels(&mut self, now: Now, out: &mut Outputs) {
        self.look_at_channels();
        if self.term.is_none() || !self.level.names_channels() {
            return;
        }
        for at in 0..self.channels.len() {
            if !self.channels[at].naming {
                self.name_channel(at, now, out);
            }
        }
    }

    /// Compares the configuration with the log again.
    pub(super) fn look_at_channels(&mut self) {
        let named = self.level.names_channels();
        for at in 0..self.channels.len() {
            let fits = !named || self.misfit(&self.config.channels[at]).is_none();
            self.channels[at].fits = fits;
        }
    }

    /// Restores the names from a checkpoint.
    pub(super) fn restore_channel_names(&mut self, names: ChannelNames) {
        self.names = Arc::new(names);
        self.look_at_channels();
    }

    /// Proposes the name of a channel that is new to the log, or was renamed in shard 0.
    fn name_channel(&mut self, at: usize, now: Now, out: &mut Outputs) {
        let channel = &self.config.channels[at];
        let guide = self.guide.of(channel.number).copied();
        let name = match self.names.of(channel.number) {
            Some(known) => guide.filter(|guide| guide.renames > known.renames),
            None if !self.channels[at].fits => None,
            None => guide.or_else(|| {
                let name = ShortText::new(channel.name.as_bytes())?;
                Some(ChannelName { channel: channel.number, name, renames: 0 })
            }),
        };
        if let Some(name) = name {
            self.channels[at].naming = true;
            let operator = ShortText::EMPTY;
            self.propose(now, &Record::ChannelNamed(ChannelNamed { operator, name }), out);
        }
    }

    /// Validates an operator's rename of a channel, and returns the new entry.
    pub(super) fn rename_channel(
        &mut self,
        number: u16,
        name: ShortText,
    ) -> Result<ChannelName, Rejection> {
        self.level.require(2)?;
        let legal = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        if name.is_empty() || !name.as_bytes().iter().all(legal) {
            return Err(Ground::Invalid.because("a channel's name: 1 to 32 of a-z, 0-9 and -"));
        }
        let Some(known) = self.names.of(number) else {
            return Err(Ground::NoChannel.because(format!("there is no channel {number}")));
        };
        if let Some(other) = self.names.0.iter().find(|other| other.name == name) {
            return match other.channel == number {
                true => {
                    Err(Ground::ChannelName
                        .because(format!("channel {number} already has this name")))
                }
                false => Err(Ground::ChannelName.because(format!(
                    "{name} is the name of channel {}, and a channel ID must keep its provider. \
                     Restore the original IDs in [[channels]]",
                    other.channel
                ))),
            };
        }
        let renamed = ChannelName { channel: number, name, renames: known.renames + 1 };
        let live = self.live_channel(number).ok_or(Ground::NoChannel)?;
        if std::mem::replace(&mut live.naming, true) {
            return Err(Ground::Busy.because("the channel is being renamed; retry"));
        }
        Ok(renamed)
    }

    pub(super) fn apply_channel_named(
        &mut self,
        named: &ChannelNamed,
        leads: bool,
        now: Now,
        out: &mut Outputs,
    ) {
        let number = named.name.channel;
        let was_usable = self.channel(number).is_some();
        Arc::make_mut(&mut self.names).put(named.name);
        if leads && let Some(live) = self.live_channel(number) {
            live.naming = false;
        }
        self.compare_channels(now, out);
        if leads && !was_usable && self.channel(number).is_some() {
            self.ask_all(number, Recovery::Declared, now);
            self.work_due(now, out);
        }
        if !named.operator.is_empty() {
            self.answer_ticket(leads, out, || {
                format!("channel {number} is renamed to {}", named.name.name)
            });
        }
    }
}
