//! The lines of the host's ledger, `iso8583.jsonl`. None holds a card's number.
//!
//! The host never hears the switch's numbers: the audit finds a payment by its trace number.

use super::KIND;
use crate::web;
use loadgen_common::Failure;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// What names a purchase or a refund at its terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Name {
    /// Field 11.
    pub trace: u32,
    /// Field 7, `MMDDhhmmss`.
    pub time: u64,
}

/// What a financial message says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The name in the sender's certificate, or else its address.
    pub sender: String,
    /// `MERCHANT/TERMINAL`
    pub terminal: String,
    /// The purchase that the message is about.
    pub purchase: Name,
    /// `None`: the message is about the purchase itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refund: Option<Name>,
    /// The purchase is an authorisation (0100), which moves no money.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_authorisation: bool,
    /// `refund` names its capture.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_capture: bool,
    /// Minor units.
    pub amount: i64,
    /// Its number.
    pub currency: String,
    /// A hash that tells cards apart, and is too short to find one.
    pub card: u16,
    /// Fields 37, 13 and 12, which a reversal must repeat.
    pub reference: String,
}

/// What became of a financial message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Did {
    /// A purchase has left its sender. It may be lost or held up from here on.
    Heard,
    /// The whole amount.
    Approved,
    /// Half of the amount.
    PartlyApproved,
    /// No money moves.
    Declined,
    /// The purchase is known, and does not stand any more.
    Reversed,
    /// A reversal has found no purchase, and does not keep it from coming.
    Unmatched,
}

/// A line. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Entry {
    /// A change of the host's book.
    Booking {
        /// When it was booked.
        at_ms: u64,
        /// The change.
        did: Did,
        /// The transaction.
        #[serde(flatten)]
        terms: Terms,
    },
    /// A sender has broken the protocol.
    Breach {
        /// When it was noticed.
        at_ms: u64,
        /// As in [`Terms`].
        sender: String,
        /// What it did.
        breach: String,
    },
}

/// Reads the ledger in `dir`, if there is one, without changing it.
pub fn read(dir: &Path, apply: impl FnMut(Entry)) -> Result<(), Failure> {
    web::ledger::lines(dir, KIND.name, apply).map(drop)
}
