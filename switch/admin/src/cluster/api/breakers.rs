//! Open circuit breakers, as the status, the routes and a payment's timeline show them.

use crate::engine::routing::{BreakerOwner, Trip};
use crate::engine::{OpenBreaker, OpenBreakers};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A channel's open breakers at one site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BreakerList {
    /// The site.
    pub site: u16,
    /// Up to 100, the widest first. Only staff see them.
    pub open: Vec<Breaker>,
    /// The number of the others.
    pub unlisted: usize,
    /// The widest one's percentage of lost charges; absent unless they affect most payments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_percent: Option<u8>,
}

/// An open breaker. Its owner's payments prefer other channels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Breaker {
    /// `merchant`, `account` or `channel`.
    pub owner: String,
    /// The merchant or the signing account. Empty for a channel, and where one payment is meant.
    pub id: String,
    /// Whether the provider rejects the account. Otherwise charges fail or are slow.
    pub blocked: bool,
    /// The good charges in a row that it still needs to close.
    pub good_needed: u8,
    /// The payments that must pass by before the next trial.
    pub trial_in: u8,
}

impl BreakerList {
    /// Converts the open breakers that a site's worker reports.
    pub fn new(site: u16, all: &OpenBreakers) -> Self {
        let named = |it: &OpenBreaker| Breaker {
            id: it.merchant.map_or_else(|| it.signer.to_string(), |id| id.to_string()),
            ..it.trip.into()
        };
        let open = all.listed.iter().map(named).collect();
        Self { site, open, unlisted: all.unlisted, lost_percent: all.lost_percent }
    }

    /// A line for each of the first breakers, and one that counts the rest.
    pub fn text(&self, channel: u16, lines_max: usize) -> String {
        let rest = self.unlisted + self.open.len().saturating_sub(lines_max);
        let lines = self.open.iter().take(lines_max).map(ToString::to_string);
        let lines = lines.chain((rest > 0).then(|| format!("open breakers not listed: {rest}")));
        String::from_iter(lines.map(|it| format!("channel {channel}, site {}: {it}\n", self.site)))
    }
}

impl From<Trip> for Breaker {
    fn from(Trip { owner, is_blamed, good_needed, trial_in }: Trip) -> Self {
        let owner = match owner {
            BreakerOwner::Merchant => "merchant",
            BreakerOwner::Signer => "account",
            BreakerOwner::Channel => "channel",
        };
        Self { owner: owner.into(), id: String::new(), blocked: is_blamed, good_needed, trial_in }
    }
}

impl fmt::Display for Breaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, id, blocked, good_needed, trial_in } = self;
        let whose = if id.is_empty() { format!("the {owner}") } else { format!("{owner} {id}") };
        let why = if *blocked { "account rejected" } else { "charges fail or are slow" };
        write!(f, "breaker open for {whose} ({why}); ")?;
        write!(f, "good charges needed: {good_needed}, payments until a trial: {trial_in}")
    }
}
