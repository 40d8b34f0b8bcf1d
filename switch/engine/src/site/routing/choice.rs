//! The channels of a payment's route, the reasons to skip them, and the pick among the rest.

use super::table::ROUTE_MAX;
use crate::capacity::Bottleneck;
use crate::payer::split_fault;
use crate::site::breaker::{HOPELESS_PERCENT, Trip};
use protocol::code::Code;
use protocol::message::Unavailable;

/// Why routing skips a channel of a payment's route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// The payment has already had an attempt at this channel.
    Tried,
    /// The payment's `wallets` tag excludes the channel's wallet.
    Unwanted,
    /// The payer's token has none of the prefixes that the channel accepts.
    OtherPayer,
    /// The payment may use only one wallet, and the channel's is another.
    OtherWallet,
    /// The merchant has no account at the channel.
    NoAccount,
    /// The wallet's default account does not serve the merchant, which has its own at another
    /// wallet. Counted as [`Self::NoAccount`].
    NoDefault,
    /// The channel needs the payer's details, which this leader lacks.
    PayerUnknown,
    /// The channel cannot accept a field of the payment. [`split_fault`] parses the text.
    Unfit(&'static str),
    /// Operators have drained the channel.
    Drained,
    /// Only a maintenance window drains the channel. Counted as [`Self::Drained`].
    Maintenance,
    /// The connection, provider or card vault is down, or the account's keys are unconfirmed.
    Down,
    /// The channel has too many requests in flight.
    Full,
    /// The channel fails this percentage of its charges, and is chosen only if no better one is
    /// left. Holds the open breaker, or `None` if all of the channel's addresses fail.
    Unhealthy(u8, Option<Trip>),
    /// The shard has used up this period's trace numbers (STANs) for card purchases.
    NoTrace,
    /// The channel lacks the operation, such as authorisation. The text is for the merchant.
    Unsupported(&'static str),
    /// Only the account's WeChat Pay API v2 key is missing. Counted as [`Self::Unsupported`].
    NoV2Key,
    /// The channel has no capacity for another new payment of this merchant.
    Capacity(Bottleneck),
}

impl SkipReason {
    /// The reasons' names in metrics and for operators.
    pub const NAMES: [&'static str; 14] = [
        "tried",
        "unwanted",
        "other_payer",
        "other_wallet",
        "no_account",
        "payer_unknown",
        "unfit",
        "drained",
        "down",
        "full",
        "unhealthy",
        "no_trace",
        "unsupported",
        "capacity",
    ];

    /// The field that the channel cannot take, if that is the reason.
    pub fn field(self) -> Option<&'static str> {
        match self {
            Self::Unfit(fault) => Some(split_fault(fault).0),
            _ => None,
        }
    }

    /// The open breaker, if that is the reason.
    pub fn trip(self) -> Option<Trip> {
        if let Self::Unhealthy(_, trip) = self { trip } else { None }
    }

    /// The cause to report to the caller, if the channel could take the payment later.
    pub(crate) fn unavailable(self) -> Option<Unavailable> {
        Some(match self {
            Self::Down => Unavailable::Down,
            Self::Drained | Self::Maintenance => Unavailable::Drained,
            Self::Capacity(Bottleneck::Connections) => Unavailable::Connections,
            Self::Capacity(Bottleneck::Signing) => Unavailable::Signing,
            Self::Capacity(Bottleneck::Quota) => Unavailable::Quota,
            Self::Capacity(Bottleneck::Rate) => Unavailable::Rate,
            Self::Capacity(Bottleneck::Provider) => Unavailable::InFlight,
            Self::Full => Unavailable::InFlight,
            Self::NoTrace => Unavailable::TraceNumbers,
            _ => return None,
        })
    }

    /// The reason's index in [`Self::NAMES`].
    pub fn index(self) -> usize {
        match self {
            Self::Tried => 0,
            Self::Unwanted => 1,
            Self::OtherPayer => 2,
            Self::OtherWallet => 3,
            Self::NoAccount | Self::NoDefault => 4,
            Self::PayerUnknown => 5,
            Self::Unfit(_) => 6,
            Self::Drained | Self::Maintenance => 7,
            Self::Down => 8,
            Self::Full => 9,
            Self::Unhealthy(..) => 10,
            Self::NoTrace => 11,
            Self::Unsupported(_) | Self::NoV2Key => 12,
            Self::Capacity(_) => 13,
        }
    }
}

/// A channel of a route, evaluated for one payment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Candidate {
    /// The channel ID.
    pub channel: u16,
    /// The channel's weight in the routing rule.
    pub weight: u16,
    /// Why the channel is skipped, or `None` if it is eligible.
    pub skip_reason: Option<SkipReason>,
}

/// A route whose channels have been evaluated for one payment.
#[derive(Clone, Copy, Debug)]
pub struct Choice {
    /// The index of the matching rule, or `None` for the default route.
    pub rule: Option<usize>,
    candidates: [Candidate; ROUTE_MAX],
    len: usize,
    /// An unhealthy channel that is due for a test charge, and is used if the others are full.
    pub(crate) overflow_trial: Option<u16>,
}

impl Choice {
    /// Collects the evaluated channels of a rule.
    pub fn new(rule: Option<usize>, route: impl Iterator<Item = Candidate>) -> Self {
        let mut choice =
            Self { rule, candidates: Default::default(), len: 0, overflow_trial: None };
        for (slot, candidate) in choice.candidates.iter_mut().zip(route) {
            *slot = candidate;
            choice.len += 1;
        }
        choice
    }

    /// The route's channels in their order.
    pub fn candidates(&self) -> &[Candidate] {
        &self.candidates[..self.len]
    }

    fn healthy(&self) -> impl Iterator<Item = &Candidate> {
        self.candidates().iter().filter(|candidate| candidate.skip_reason.is_none())
    }

    fn total_weight(&self) -> u64 {
        self.healthy().map(|candidate| u64::from(candidate.weight)).sum()
    }

    /// The channel that gets all payments if no healthy channel has a weight.
    fn first(&self) -> Option<u16> {
        // Rejecting a full channel's overflow beats sending it to near-certain failure.
        let is_viable = |&(channel, percent): &(u16, u8)| {
            percent < HOPELESS_PERCENT || !self.lacks_capacity() || self.is_overflow_trial(channel)
        };
        let last_resort = || Some(self.unhealthy().filter(is_viable).min_by_key(|it| it.1)?.0);
        self.healthy().next().map(|candidate| candidate.channel).or_else(last_resort)
    }

    pub(crate) fn is_overflow_trial(&self, channel: u16) -> bool {
        self.overflow_trial == Some(channel) && self.lacks_capacity()
    }

    /// The unhealthy channels, with their failure rates.
    pub(crate) fn unhealthy(&self) -> impl Iterator<Item = (u16, u8)> {
        self.candidates().iter().filter_map(|it| match it.skip_reason {
            Some(SkipReason::Unhealthy(percent, _)) => Some((it.channel, percent)),
            _ => None,
        })
    }

    /// The choice as it would be if a channel were healthy.
    pub(crate) fn assuming_healthy(mut self, channel: u16) -> Self {
        self.candidates
            .iter_mut()
            .filter(|it| it.channel == channel)
            .for_each(|it| it.skip_reason = None);
        self
    }

    /// Whether the payment would go to `channel` if only that channel were healthy.
    pub(crate) fn avoids(&self, channel: u16, digest: &[u8; 16]) -> bool {
        self.pick(digest) != Some(channel)
            && self.assuming_healthy(channel).pick(digest) == Some(channel)
    }

    /// Whether any channel takes the payment.
    pub fn has_channel(&self) -> bool {
        self.first().is_some()
    }

    /// Picks a channel by weight, using the order digest in place of a random number.
    pub(crate) fn pick(&self, digest: &[u8; 16]) -> Option<u16> {
        let Some(mut offset) =
            (u128::from_be_bytes(*digest) as u64).checked_rem(self.total_weight())
        else {
            return self.first();
        };
        self.healthy().find_map(|candidate| match offset.checked_sub(candidate.weight.into()) {
            Some(rest) => {
                offset = rest;
                None
            }
            None => Some(candidate.channel),
        })
    }

    /// Excludes a channel that has no capacity for the payment.
    pub(crate) fn skip_full(&mut self, channel: u16, limit: Bottleneck) {
        for candidate in self.candidates.iter_mut().filter(|it| it.channel == channel) {
            candidate.skip_reason = Some(SkipReason::Capacity(limit));
        }
    }

    pub(crate) fn lacks_capacity(&self) -> bool {
        self.reasons().any(|it| matches!(it, SkipReason::Capacity(_)))
    }

    /// The picked channel, and those that a site without faults might have picked instead.
    pub(crate) fn preferred(&self, picked: Option<u16>) -> impl Iterator<Item = u16> {
        let all = self.candidates().iter().enumerate();
        let served =
            all.clone().find(|(_, it)| Some(it.channel) == picked && it.skip_reason.is_none());
        all.filter_map(move |(index, it)| {
            let has_fault = matches!(
                it.skip_reason,
                Some(
                    SkipReason::Down
                        | SkipReason::Full
                        | SkipReason::Capacity(_)
                        | SkipReason::Unhealthy(..)
                )
            );
            let is_preferred =
                it.weight > 0 || served.is_none_or(|(at, by)| by.weight == 0 && index < at);
            (Some(it.channel) == picked || has_fault && is_preferred).then_some(it.channel)
        })
    }

    /// The fraction of such payments that a channel gets, from 0 to 1.
    pub fn share(&self, candidate: &Candidate) -> f64 {
        match self.total_weight() {
            0 => f64::from(self.first() == Some(candidate.channel)),
            _ if candidate.skip_reason.is_some() => 0.0,
            all => f64::from(candidate.weight) / all as f64,
        }
    }

    fn reasons(&self) -> impl Iterator<Item = SkipReason> {
        self.candidates().iter().filter_map(|candidate| candidate.skip_reason)
    }

    /// Why no channel takes the payment now. Capacity ranks first, as that channel still works.
    pub(crate) fn unavailable(&self) -> Option<Unavailable> {
        let full = self.reasons().filter(|it| matches!(it, SkipReason::Capacity(_)));
        full.chain(self.reasons()).find_map(SkipReason::unavailable)
    }

    /// Whether the tag `wallets` excludes every channel.
    pub(crate) fn is_unwanted(&self) -> bool {
        self.len > 0
            && self.candidates().iter().all(|it| it.skip_reason == Some(SkipReason::Unwanted))
    }

    /// The result code and the field at fault for a payment that no channel takes. A temporary
    /// cause takes precedence, so that the caller is never told to correct a valid request.
    pub fn rejection(&self) -> (Code, Option<&'static str>) {
        let field = self.reasons().find_map(SkipReason::field);
        if self.unavailable().is_some() {
            (Code::ChannelUnavailable, None)
        } else if self.reasons().any(|it| it == SkipReason::NoV2Key) {
            (Code::NoRoute, None)
        } else if field.is_some() {
            (Code::InvalidField, field)
        } else if self.is_unwanted() {
            (Code::InvalidField, Some("tags"))
        } else {
            (Code::NoRoute, None)
        }
    }
}
