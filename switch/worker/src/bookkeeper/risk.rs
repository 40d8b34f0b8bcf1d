//! Risk rules (docs/back-office/risk.md), which detect unusual activity of a merchant.
//!
//! The input is paid payments and suspensions, with the log's timestamps. The output is findings
//! (triggered rules) and freezes (automatic suspensions) for a leader to propose. This module never
//! decides a payment in progress, and must not use clocks, files or threads.
//!
//! | file | what |
//! |---|---|
//! | `watcher` | each shard's state, and how a payment updates it |
//! | `watcher/freezes` | when a finding becomes a freeze |
//! | `profile`, `takings` | one merchant: its window, and its days in one currency |
//! | `card_testing` | the fixed table of card payers and their declines |
//! | `devices` | the fixed table of devices |
//! | `payment` | the rules' input |
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod card_testing;
mod devices;
mod payment;
mod profile;
mod takings;
#[cfg(test)]
mod tests;
mod watcher;

pub use payment::{Payment, Source};
pub use watcher::{Due, FINDINGS_MAX, Freeze, Recount, Watcher};

use crate::risk::{CurrencyCode, Figures, Finding, Mch, Means, Mode, Outcome, Rule, Rules, rules};

/// The operator name under which freezes are logged. No certificate's name has a dot.
pub const OPERATOR: &str = crate::engine::RISK_OPERATOR;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
