//! `[risk]`: each rule's thresholds, mode and exceptions. `config` checks the ranges.

use std::collections::{BTreeMap, BTreeSet};

use protocol::id::MchId;
use protocol::money::Currency;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CurrencyCode, Mch};

/// How many days with takings a merchant's daily mean covers.
pub const MEAN_DAYS: usize = 28;
/// The limit of `addresses.networks`.
pub const NETWORKS_MAX: usize = 64;
/// The limit of `device.merchants`.
pub const MERCHANTS_MAX: usize = 8;

/// A risk rule: a check for unusual merchant activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// See [`Takings`].
    Takings,
    /// See [`Night`].
    Night,
    /// See [`Addresses`].
    Addresses,
    /// See [`Device`].
    Device,
    /// See [`Cards`].
    Cards,
}

impl Rule {
    /// All rules, in the order of their discriminants.
    pub const ALL: [Self; 5] =
        [Self::Takings, Self::Night, Self::Addresses, Self::Device, Self::Cards];

    /// The rule's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Takings => "takings",
            Self::Night => "night",
            Self::Addresses => "addresses",
            Self::Device => "device",
            Self::Cards => "cards",
        }
    }
}

/// What a rule does. Each mode includes those before it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// It counts nothing.
    Off,
    /// It lists its findings.
    Observe,
    /// It raises an alarm.
    Alarm,
    /// It suspends the merchant.
    Freeze,
}

impl Mode {
    /// All modes, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Off, Self::Observe, Self::Alarm, Self::Freeze];

    /// The mode's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Observe => "observe",
            Self::Alarm => "alarm",
            Self::Freeze => "freeze",
        }
    }
}

/// The `[risk]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rules {
    /// The limit on freezes per hour. Beyond it, findings only raise an alarm.
    pub freezes_per_hour_max: u32,
    /// `[risk.takings]`.
    pub takings: Takings,
    /// `[risk.night]`.
    pub night: Night,
    /// `[risk.addresses]`.
    pub addresses: Addresses,
    /// `[risk.device]`.
    pub device: Device,
    /// `[risk.cards]`. The defaults leave the digest equal to that of releases without this rule.
    #[serde(skip_serializing_if = "Cards::is_default")]
    pub cards: Cards,
}

impl Default for Rules {
    fn default() -> Self {
        let (takings, night, addresses, device, cards) = Default::default();
        Self { freezes_per_hour_max: 10, takings, night, addresses, device, cards }
    }
}

impl Rules {
    /// A rule's mode for a merchant, or its general mode if `merchant` is `None`.
    pub fn mode(&self, rule: Rule, merchant: Option<MchId>) -> Mode {
        let (mode, except) = match rule {
            Rule::Takings => (self.takings.mode, &self.takings.except),
            Rule::Night => (self.night.mode, &self.night.except),
            Rule::Addresses => (self.addresses.mode, &self.addresses.except),
            Rule::Device => (self.device.mode, &self.device.except),
            Rule::Cards => (self.cards.mode, &self.cards.except),
        };
        if merchant.is_some_and(|id| except.contains(&Mch(id))) { Mode::Off } else { mode }
    }

    /// 8 hex digits by which operators compare the rules of sites.
    pub fn digest(&self) -> String {
        let text = serde_json::to_vec(self).expect("numbers and texts are JSON");
        format!("{:08x}", crc32c::crc32c(&text))
    }
}

/// Declares a rule's table with its defaults. A flattened common part would let serde accept
/// unknown keys.
macro_rules! rule {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $key:ident: $type:ty = $default:expr,)* }) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $name {
            /// What a finding leads to.
            pub mode: Mode,
            /// The merchants for which the rule is off.
            pub except: BTreeSet<Mch>,
            $($(#[$doc])* pub $key: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { mode: Mode::Observe, except: BTreeSet::new(), $($key: $default,)* }
            }
        }
    };
}

rule! {
    /// Flags a day whose sum or count is far above the merchant's daily mean.
    Takings {
        /// The threshold, as a percentage of the mean.
        percent: u32 = 200,
        /// The minimum number of days that the mean needs.
        days_min: u32 = 7,
        /// The minimum number of payments before a day is checked.
        count_min: u32 = 20,
    }
}

rule! {
    /// Flags many small payments within ten minutes at night.
    Night {
        /// The night's first hour, and the first after it, on the merchant's clock.
        hours: [u8; 2] = [0, 6],
        /// The number of small payments that triggers a finding.
        count: u32 = 30,
        /// The largest small amount of each currency, minor units.
        small: BTreeMap<CurrencyCode, u64> =
            Currency::new(*b"CNY").map(|cny| (CurrencyCode(cny), 1_000)).into_iter().collect(),
    }
}

rule! {
    /// Flags a point of sale with payers from many networks within ten minutes.
    Addresses {
        /// The number of networks that triggers a finding.
        networks: u32 = 30,
    }
}

rule! {
    /// Flags a device that pays many merchants within ten minutes.
    Device {
        /// The number of merchants that is tolerated. Each further one is flagged.
        merchants: u32 = 5,
    }
}

rule! {
    /// Flags card testing: one payer has many declines in ten minutes, and fewer approvals.
    Cards {
        /// The number of declines that triggers a finding.
        declines: u32 = 20,
    }
}

impl Cards {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
