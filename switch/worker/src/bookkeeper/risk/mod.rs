//! Risk rules (docs/back-office/risk.md): finds merchants that behave unlike themselves.
//!
//! Paid payments and suspensions go in with the log's stamps. Findings come out, and the freezes
//! that a leader shall propose. It never judges the payment at hand, and must never know a clock,
//! a file or a thread.
//!
//! | file | what |
//! |---|---|
//! | `watcher` | what is known of each shard, and what a payment adds |
//! | `watcher/freezes` | from a finding to a freeze, and what holds one back |
//! | `profile`, `takings` | one merchant: its window, and its days in one currency |
//! | `card_testing` | the fixed table of card payers and their declines |
//! | `devices` | the fixed table of devices |
//! | `payment` | what goes in |
//!
//! Tested in `tests/`, and its memory by `switch/tests/risk_memory.rs`.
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

/// The operator that freezes name in the log. No certificate's name has a dot.
pub const OPERATOR: &str = crate::engine::RISK_OPERATOR;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
