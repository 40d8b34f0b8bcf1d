//! A finding: a risk rule's match on a merchant, with its measurements and the action taken.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CurrencyCode, Mch, Mode, Rule};
use crate::engine::text::Note;

/// A rule has found a merchant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The time of the payment that crossed the threshold, in Unix milliseconds.
    pub at_ms: u64,
    /// The merchant.
    pub mch_id: Mch,
    /// The rule's mode at that time.
    pub mode: Mode,
    /// The measurements that triggered the rule.
    pub figures: Figures,
    /// The action taken.
    pub outcome: Outcome,
}

/// Sorts findings by time. A block that is read again gives the same keys.
pub type Key = (u64, Mch, Rule);

impl Finding {
    /// The summary for an alarm. Every gateway may read alarms, so it reveals no takings.
    pub fn headline(&self) -> String {
        match self.figures {
            Figures::Sum { percent, .. } | Figures::Count { percent, .. } => {
                format!("{}, {percent}% of its daily average", self.mch_id.0)
            }
            _ => self.to_string(),
        }
    }

    /// The finding's sort key.
    pub fn key(&self) -> Key {
        (self.at_ms, self.mch_id, self.figures.rule())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.mch_id.0, self.figures)
    }
}

/// The measurements that triggered a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Figures {
    /// The day's sum, minor units.
    Sum {
        /// The payments' currency.
        currency: CurrencyCode,
        /// Today's value so far.
        today: u64,
        /// The daily average.
        mean: u64,
        /// `today` as a percentage of `mean`, rounded up.
        percent: u64,
    },
    /// The day's number of payments.
    Count {
        /// The payments' currency.
        currency: CurrencyCode,
        /// Today's value so far.
        today: u64,
        /// The daily average.
        mean: u64,
        /// `today` as a percentage of `mean`, rounded up.
        percent: u64,
    },
    /// Many small payments within ten minutes at night.
    Night {
        /// The number of small payments.
        payments: u32,
    },
    /// Payers from many networks at a point of sale within ten minutes.
    Addresses {
        /// The number of distinct networks.
        networks: u32,
    },
    /// One device paying many merchants within ten minutes.
    Device {
        /// The first half of the device ID's hash, as stored in the log.
        device: u32,
        /// A lower bound on the number of merchants, including this one.
        merchants: u32,
    },
    /// Many card declines from one address or device within ten minutes.
    Cards {
        /// The number of declined payments, across all merchants.
        declines: u32,
    },
}

impl Figures {
    /// The rule that produces these measurements.
    pub fn rule(&self) -> Rule {
        match self {
            Self::Sum { .. } | Self::Count { .. } => Rule::Takings,
            Self::Night { .. } => Rule::Night,
            Self::Addresses { .. } => Rule::Addresses,
            Self::Device { .. } => Rule::Device,
            Self::Cards { .. } => Rule::Cards,
        }
    }

    /// The reason that a freeze has in the log.
    pub fn note(&self) -> Note {
        let text = match self {
            Self::Sum { percent, .. } | Self::Count { percent, .. } => {
                format!("takings {percent}%")
            }
            Self::Night { payments } => format!("night {payments} payments"),
            Self::Addresses { networks } => format!("addresses {networks} networks"),
            Self::Device { merchants, .. } => format!("device {merchants} merchants"),
            Self::Cards { declines } => format!("cards {declines} declines"),
        };
        Note::parse(&text).expect("the largest numbers make 29 characters")
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Sum { currency, today, mean, percent } => {
                let money = |minor: u64| currency.0.display(minor.try_into().unwrap_or(i64::MAX));
                write!(f, "{} in a day, {percent}% of the mean {}", money(today), money(mean))
            }
            Self::Count { currency, today, mean, percent } => {
                let code = currency.0.as_str();
                write!(f, "{today} payments ({code}) in a day, {percent}% of the daily mean {mean}")
            }
            Self::Night { payments } => write!(f, "{payments} small payments in ten minutes"),
            Self::Addresses { networks } => {
                write!(f, "payers from {networks} networks in ten minutes")
            }
            Self::Cards { declines } => {
                write!(f, "{declines} declined cards from one address or device in ten minutes")
            }
            Self::Device { device, merchants } => {
                write!(f, "device {device:08x} at {merchants} or more merchants in ten minutes")
            }
        }
    }
}

/// The action taken for a finding. `Pending` and later values occur only in the mode `freeze`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It is only listed.
    Observed,
    /// It has raised the alarm.
    Alarmed,
    /// Its freeze is not in the log yet.
    Pending,
    /// The log has its freeze.
    Frozen,
    /// The merchant was suspended already.
    Suspended,
    /// An operator has resumed the merchant within a day.
    Released,
    /// The last hour had too many freezes.
    Capped,
    /// It became too old.
    Late,
    /// Part of the last day's log was not read, so an operator may have resumed the merchant.
    Filled,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Observed => "observed",
            Self::Alarmed => "alarm",
            Self::Pending => "freeze in progress",
            Self::Frozen => "frozen",
            Self::Suspended => "already suspended",
            Self::Released => "not frozen: resumed within 24 hours",
            Self::Capped => "not frozen: too many freezes in an hour",
            Self::Late => "not frozen: the activity is older than ten minutes",
            Self::Filled => "not frozen: books backfilled within 24 hours",
        })
    }
}

/// A merchant that a rule has frozen, and no operator has released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Frozen {
    /// The merchant.
    pub mch_id: Mch,
    /// When the merchant was frozen, in Unix milliseconds.
    pub since_ms: u64,
    /// The rule, and the measurement that triggered it.
    pub note: String,
}

/// A merchant's totals for today, and its rounded daily averages. Amounts are in minor units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Means {
    /// The payments' currency.
    pub currency: CurrencyCode,
    /// Paid today.
    pub sum: u64,
    /// The number of payments today.
    pub count: u64,
    /// The number of days with payments that the averages cover.
    pub days: u32,
    /// The average amount paid per day.
    pub mean_sum: u64,
    /// The average number of payments per day.
    pub mean_count: u64,
}
