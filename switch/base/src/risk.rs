//! The risk rules' configuration and results (docs/back-office/risk.md). The bookkeeper evaluates
//! the rules.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod finding;
mod names;
pub mod rules;

pub use finding::{Figures, Finding, Frozen, Key, Means, Outcome};
pub use names::{CurrencyCode, Mch};
pub use rules::{Mode, Rule, Rules};
