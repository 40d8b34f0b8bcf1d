//! Validates `[risk]` (docs/reference/configuration.md#risk).

use super::{Config, Problem};
use crate::risk::rules::{MEAN_DAYS, MERCHANTS_MAX, NETWORKS_MAX};
use crate::risk::{Mode, Rules};
use protocol::money::Amount;

impl Config {
    /// The site's risk rules, or `None` if it keeps no books, which the rules need.
    pub fn risk_rules(&self) -> Option<Rules> {
        self.books.as_ref().map(|_| self.risk.clone().unwrap_or_default())
    }
}

pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let Some(rules) = &config.risk else { return };
    let Rules { freezes_per_hour_max, takings, night, addresses, device, cards } = rules;
    if config.books.is_none() {
        let message = "needs [books]: add that section to use risk rules".to_owned();
        problems.push(Problem { key: "risk".to_owned(), message });
    }
    let mut reject =
        |key: &str, message| problems.push(Problem { key: format!("risk.{key}"), message });
    for (key, value, min, max) in [
        ("freezes_per_hour_max", *freezes_per_hour_max, 1, 10_000),
        ("takings.percent", takings.percent, 101, 1_000_000),
        ("takings.days_min", takings.days_min, 1, MEAN_DAYS as u32),
        ("takings.count_min", takings.count_min, 1, 1_000_000),
        ("night.count", night.count, 2, 1_000_000),
        ("addresses.networks", addresses.networks, 2, NETWORKS_MAX as u32),
        ("device.merchants", device.merchants, 1, MERCHANTS_MAX as u32),
        ("cards.declines", cards.declines, 2, 1_000_000),
    ] {
        if !(min..=max).contains(&value) {
            reject(key, format!("{value}; allowed: {min} to {max}"));
        }
    }
    let [from, until] = night.hours;
    if from > 23 || until > 24 || from == until {
        let allowed = "two different hours, such as [0, 6], [22, 5] or [0, 24]";
        reject("night.hours", format!("{:?}; allowed: {allowed}", night.hours));
    }
    for (code, amount) in &night.small {
        let key = format!("night.small.{}", code.0.as_str());
        if code.0.exponent().is_none() {
            reject(&key, "not an ISO 4217 currency code".to_owned());
        } else if !(1..=Amount::MAX.cast_unsigned()).contains(amount) {
            reject(&key, format!("{amount}; allowed: 1 to {} minor units", Amount::MAX));
        }
    }
    let never_freeze = [("device.mode", device.mode), ("cards.mode", cards.mode)];
    for (key, _) in never_freeze.into_iter().filter(|(_, mode)| *mode == Mode::Freeze) {
        let why = "anyone could get a merchant frozen with a few payments";
        reject(key, format!("\"freeze\"; allowed: off, observe or alarm, because {why}"));
    }
}
