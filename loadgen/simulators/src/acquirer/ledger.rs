//! The lines of the host's ledger, `iso8583.jsonl`. None holds a card's number.
//!
//! The host never hears the switch's numbers: the audit finds a payment by its trace number.

use super::KIND;
use crate::channel::web;
use crate::exit::Failure;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// What names a purchase or a refund at its terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Name {
    /// Field 11.
    pub(crate) trace: u32,
    /// Field 7, `MMDDhhmmss`.
    pub(crate) time: u64,
}

/// What a financial message says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Terms {
    /// The name in the sender's certificate, or else its address.
    pub(crate) sender: String,
    /// `MERCHANT/TERMINAL`
    pub(crate) terminal: String,
    pub(crate) purchase: Name,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) refund: Option<Name>,
    /// The purchase is an authorisation (0100), which moves no money.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_authorisation: bool,
    /// `refund` names its capture.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_capture: bool,
    /// Minor units.
    pub(crate) amount: i64,
    /// Its number.
    pub(crate) currency: String,
    /// A hash that tells cards apart, and is too short to find one.
    pub(crate) card: u16,
    /// Fields 37, 13 and 12, which a reversal must repeat.
    pub(crate) reference: String,
}

/// What became of a financial message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Did {
    /// A purchase has left its sender. It may be lost or held up from here on.
    Heard,
    Approved,
    /// Half of the amount.
    PartlyApproved,
    Declined,
    /// The purchase is known, and does not stand any more.
    Reversed,
    /// A reversal has found no purchase, and does not keep it from coming.
    Unmatched,
}

/// A line. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Entry {
    Booking {
        at_ms: u64,
        did: Did,
        #[serde(flatten)]
        terms: Terms,
    },
    /// A sender has broken the protocol.
    Breach { at_ms: u64, sender: String, breach: String },
}

/// Reads the ledger in `dir`, if there is one, without changing it.
pub(crate) fn read(dir: &Path, apply: impl FnMut(Entry)) -> Result<(), Failure> {
    web::ledger::lines(dir, KIND.name, apply).map(drop)
}
