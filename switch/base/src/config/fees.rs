//! `[[fees]]`: the fee rates agreed with providers. Only `payswitch reconcile` reads them.

use super::{Config, Problem};
use crate::channel::bill::{Layout, Rate, csv};
use crate::channel::is_account;
use books::Day;
use serde::Deserialize;
use std::collections::BTreeSet;

/// An account's fee rate, starting on a given day.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FeeSection {
    /// The provider's kind.
    #[serde(rename = "service")]
    pub provider: String,
    /// An account, or a partner with all its merchants.
    pub account: String,
    /// The first day of bills to which it applies.
    pub from: Day,
    /// The fee as a percentage of each charge.
    pub percent: Rate,
    /// The channels that the rate applies to, or empty for all.
    #[serde(default)]
    pub channels: Vec<u16>,
    /// The minimum fee per charge, in fen.
    pub min: Option<u32>,
    /// The maximum fee per charge, in fen.
    pub max: Option<u32>,
}

pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let mut seen = BTreeSet::new();
    for (at, fee) in config.fees.iter().enumerate() {
        let mut report = |key: &str, message: &str| {
            problems.push(Problem { key: format!("fees[{at}].{key}"), message: message.into() });
        };
        if Layout::of(&fee.provider).is_none() {
            let kinds = Vec::from_iter(Layout::all().map(|it| it.kind).chain([csv::KIND]));
            report("service", &format!("allowed: {}", kinds.join(", ")));
        } else if fee.provider == csv::KIND {
            if !config.bills.iter().flat_map(|it| it.holders()).any(|it| it == fee.account) {
                report("account", "expected the name of a [[bills]] entry, followed by a currency");
            }
        } else if !is_account(&fee.provider, &fee.account) {
            report("account", "not a valid account ID for this provider");
        }
        if fee.min.zip(fee.max).is_some_and(|(min, max)| min > max) {
            report("min", "must not exceed max");
        }
        if !fee.channels.iter().all(|id| config.channels.iter().any(|it| it.id == *id)) {
            report("channels", "names a channel that is not configured");
        }
        let channels = if fee.channels.is_empty() { &[0][..] } else { &fee.channels[..] };
        if !channels.iter().all(|it| seen.insert((&fee.provider, &fee.account, fee.from, *it))) {
            report("from", "this account and channel already have a rate from that day");
        }
    }
}
