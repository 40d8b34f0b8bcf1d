//! The entries of the simulated acquirer's ledger, `iso8583.jsonl`. None holds a card number.
//!
//! The host never sees payswitch's IDs, so the audit finds a payment by its trace number.

use super::KIND;
use crate::web;
use loadgen_common::Failure;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The identity of a purchase or refund at its terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceId {
    /// The trace number (STAN) in field 11.
    pub trace: u32,
    /// The transmission time in field 7, as `MMDDhhmmss`.
    pub time: u64,
}

/// The details of the transaction that a financial message describes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The name in the sender's certificate, or else its address.
    pub sender: String,
    /// The merchant and terminal IDs, as `MERCHANT/TERMINAL`.
    pub terminal: String,
    /// The purchase that the message is about.
    pub purchase: TraceId,
    /// The refund or capture, or `None` if the message is about the purchase itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refund: Option<TraceId>,
    /// Whether the purchase is an authorisation (0100), which moves no money.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_authorisation: bool,
    /// Whether `refund` identifies the authorisation's capture instead of a refund.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_capture: bool,
    /// The amount in minor units.
    pub amount: i64,
    /// The numeric ISO 4217 currency code.
    pub currency: String,
    /// A hash that distinguishes cards, but is too short to reveal a card number.
    pub card: u16,
    /// Fields 37, 13 and 12, which a reversal must repeat.
    pub reference: String,
}

/// What the host did with a financial message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BookingKind {
    /// A purchase was received. Injected faults may still drop or delay it.
    #[serde(rename = "heard")]
    Received,
    /// The whole amount was approved.
    Approved,
    /// Half of the amount was approved.
    PartlyApproved,
    /// The request was declined, and no money moved.
    Declined,
    /// A known purchase was reversed.
    Reversed,
    /// A reversal found no purchase. It does not block a purchase that arrives later.
    Unmatched,
}

/// One entry of the ledger. Times are in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Entry {
    /// A change of the host's book.
    Booking {
        /// When it was booked.
        at_ms: u64,
        /// The change.
        did: BookingKind,
        /// The transaction.
        #[serde(flatten)]
        terms: Terms,
    },
    /// A sender has violated the protocol.
    Breach {
        /// When it was noticed.
        at_ms: u64,
        /// The sender, as in [`Terms`].
        sender: String,
        /// A description of the violation.
        breach: String,
    },
}

/// Reads the ledger in `dir`, if there is one, without changing it.
pub fn read(dir: &Path, apply: impl FnMut(Entry)) -> Result<(), Failure> {
    web::ledger::lines(dir, KIND.name, apply).map(drop)
}
