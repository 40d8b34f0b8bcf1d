//! Risk rules (docs/back-office/risk.md): finds merchants that behave unlike themselves.
//!
//! Paid payments and suspensions go in with the log's stamps. Findings come out, and the freezes
//! that a leader shall propose. It never judges the payment at hand, and must never know a clock,
//! a file or a thread.
//!
//! | file | what |
//! |---|---|
//! | `rules` | `[risk]`: each rule's bounds, mode and exceptions |
//! | `watcher` | what is known of each shard, and what a payment adds |
//! | `watcher/freezes` | from a finding to a freeze, and what holds one back |
//! | `profile`, `takings` | one merchant: its window, and its days in one currency |
//! | `card_testing` | the fixed table of card payers and their declines |
//! | `devices` | the fixed table of devices |
//! | `finding`, `payment`, `names` | what comes out and goes in |
//!
//! Tested in `tests/`, and its memory by `switch/tests/risk_memory.rs`.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod card_testing;
mod devices;
mod finding;
mod names;
mod payment;
mod profile;
pub mod rules;
mod takings;
#[cfg(test)]
mod tests;
mod watcher;

pub use finding::{Figures, Finding, Outcome};
pub use names::{CurrencyCode, Mch};
pub use payment::{Payment, Source};
pub use rules::{Mode, Rule, Rules};
pub use takings::Means;
pub use watcher::{Due, FINDINGS_MAX, Freeze, Frozen, Recount, Watcher};

/// The operator that freezes name in the log. No certificate's name has a dot.
pub const OPERATOR: &str = crate::engine::RISK_OPERATOR;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
