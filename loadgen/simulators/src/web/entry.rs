//! A line of a service's ledger: the operation, its amount, time and account, and the data that
//! the book needs to continue after a restart.
//!
//! Lines of JSON, for people and for the audit, which reads them as those of the native
//! channel. Pure. Tested through the services.

use super::fold;
use crate::native::book;
use loadgen_common::number::{EXTERNAL, Number};
use protocol::channel::{ChannelStatus, kind};
use serde::{Deserialize, Serialize};

/// The operation that an entry records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Did {
    /// An order was taken, or its payer charged.
    Charge,
    /// An order was closed, or a code payment reversed.
    Cancel,
    /// Money went back.
    Refund,
    /// The merchant paid a closed refund back by hand, in the console.
    Repay,
    /// The merchant made a refund in the console.
    External,
    /// A share or finish was accepted. `next` has its result.
    Share,
    /// The agreement that an order has signed was ended.
    Unsign,
    /// No change: a request named a number that the account does not have.
    Missed,
}

/// State of an order or a refund, in WeChat Pay's words for every service. A paid order with refunds is
/// `SUCCESS` here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// An order that waits for its payer.
    Notpay,
    /// A barcode payment that its payer must confirm.
    Userpaying,
    /// Paid, or refunded.
    Success,
    /// A declined payment.
    Payerror,
    /// Ended without moving money.
    Closed,
    /// A reversed payment.
    Revoked,
    /// A refund in progress.
    Processing,
    /// A refund that needs the merchant's attention.
    Abnormal,
}

impl State {
    /// An order that may still be paid.
    pub(crate) const fn is_open(self) -> bool {
        matches!(self, Self::Notpay | Self::Userpaying)
    }
}

/// A scheduled state change: its time (Unix milliseconds) and the new state.
pub type Next = (u64, State);

/// One change to a book whose orders have the terms `T`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry<T> {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// The operation.
    pub did: Did,
    /// The account that signed the request.
    pub mchid: String,
    /// The sub-merchant that a partner acted for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sub_mchid: Option<String>,
    /// The merchant's ID of the order.
    pub out_trade_no: String,
    /// The merchant's ID of the refund, if the entry is about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_refund_no: Option<String>,
    /// Of the order or the refund, after the change.
    pub state: State,
    /// Of the order, or of the refund, fen.
    pub amount: i64,
    /// The scheduled state changes from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<Next>,
    /// Of a new order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<Box<T>>,
    /// Of a new refund.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_url: Option<String>,
    /// Of a new refund: a hash of all its parameters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<u64>,
    /// Of a share, as `TYPE:ACCOUNT`. A finish has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
}

impl<T> Entry<T> {
    /// An entry about an account's order, without an amount.
    pub(super) fn new(
        (mchid, sub_mchid): (&str, Option<&str>),
        number: &str,
        did: Did,
        state: State,
        at_ms: u64,
    ) -> Self {
        Self {
            at_ms,
            did,
            mchid: mchid.to_owned(),
            sub_mchid: sub_mchid.map(str::to_owned),
            out_trade_no: number.to_owned(),
            out_refund_no: None,
            state,
            amount: 0,
            next: Vec::new(),
            order: None,
            notify_url: None,
            digest: None,
            receiver: None,
        }
    }

    /// The switch's charge or refund number in this entry, and the account that it was sent to.
    pub(crate) fn asked(&self) -> Option<(Number, String)> {
        let number = self.out_refund_no.as_ref().unwrap_or(&self.out_trade_no);
        let sub = self.sub_mchid.as_ref().map(|sub| format!("/{sub}")).unwrap_or_default();
        Some((Number::parse_text(number.as_bytes())?, format!("{}{sub}", self.mchid)))
    }

    /// Converts the entry for the audit. A number that no switch issued maps to a payment that no
    /// log has, and the audit reports it as such.
    pub(crate) fn for_audit(&self) -> book::Entry {
        let operation = match self.did {
            Did::Charge => kind::CHARGE,
            Did::Cancel => kind::REVERSE,
            Did::Refund | Did::Repay | Did::External => kind::REFUND,
            Did::Share => kind::SHARE,
            Did::Missed | Did::Unsign => kind::QUERY,
        };
        let status = match (self.state, self.did) {
            (State::Success, _) => ChannelStatus::Success,
            // An abnormal refund stays pending until the merchant names another account.
            (State::Notpay | State::Userpaying | State::Processing | State::Abnormal, _) => {
                ChannelStatus::Pending
            }
            (State::Closed | State::Revoked, Did::Cancel) => ChannelStatus::Reversed,
            (State::Closed | State::Revoked | State::Payerror, _) => ChannelStatus::Declined,
        };
        book::Entry {
            operation,
            charge: number(&self.out_trade_no, b'P'),
            refund: self
                .out_refund_no
                .as_deref()
                .map(|no| number(no, if self.did == Did::External { EXTERNAL } else { b'R' })),
            status,
            detail: 0,
            steps: 0,
            amount: self.amount,
            currency: *b"CNY",
            at_ms: self.at_ms,
        }
    }
}

/// The number as the switch wrote it, or one that stands for a foreign text.
fn number(text: &str, kind: u8) -> Number {
    Number::parse_text(text.as_bytes()).unwrap_or_else(|| {
        let halves = [fold(text.as_bytes()), fold(&[text.as_bytes(), b"/"].concat())];
        let mut digest = [0; 16];
        digest[..8].copy_from_slice(&halves[0].to_le_bytes());
        digest[8..].copy_from_slice(&halves[1].to_le_bytes());
        Number::new(digest, kind, 1)
    })
}
