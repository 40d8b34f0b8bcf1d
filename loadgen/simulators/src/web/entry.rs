//! An entry of an HTTPS simulator's ledger: the operation, its amount, time and account, and the
//! data that the book needs to continue after a restart.
//!
//! Entries are lines of JSON. The audit converts them to the native simulator's entries.

use super::hash64;
use crate::native::book;
use loadgen_common::outbound_id::{EXTERNAL, OutboundId};
use protocol::channel::{ChannelStatus, kind};
use serde::{Deserialize, Serialize};

/// The operation that an entry records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Op {
    /// An order was created, or its payer was charged.
    Charge,
    /// An order was closed, or a barcode payment reversed.
    Cancel,
    /// A refund was created, or changed its state.
    Refund,
    /// The merchant repaid a closed refund manually, in the console.
    Repay,
    /// The merchant made a refund in the console.
    External,
    /// A share or finish was accepted. `next` has its result.
    Share,
    /// An agreement was signed without a payment. Its `order` has no amount, and is closed.
    Sign,
    /// The agreement that an order has signed was ended.
    Unsign,
    /// No change: a request named an ID that the account does not have.
    Missed,
    /// No change: a request arrived that no merchant may send.
    Forbidden,
}

/// The state of an order or a refund, in WeChat Pay's terms for every provider. A paid order with
/// refunds is `SUCCESS` here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// An order that waits for its payer.
    Notpay,
    /// A barcode payment that its payer must confirm.
    Userpaying,
    /// A recurring charge that waits for its execution.
    Accept,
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
    /// Whether an order in this state can still be paid.
    pub(crate) const fn is_open(self) -> bool {
        matches!(self, Self::Notpay | Self::Userpaying | Self::Accept)
    }
}

/// A scheduled state change: its time (Unix milliseconds) and the new state.
pub type Transition = (u64, State);

/// One change to a book whose orders have the terms `T`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry<T> {
    /// Unix milliseconds.
    pub at_ms: u64,
    /// The operation.
    pub did: Op,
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
    /// The state of the order or refund after the change.
    pub state: State,
    /// The amount of the order or refund, in the currency's smallest unit.
    pub amount: i64,
    /// The currency, or `None` for CNY.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The scheduled state changes from now on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<Transition>,
    /// The terms of a new order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<Box<T>>,
    /// The callback URL of a new refund.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_url: Option<String>,
    /// A hash of all parameters of a new refund.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<u64>,
    /// The receiver of a share, as `TYPE:ACCOUNT`. A finish has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<String>,
}

impl<T> Entry<T> {
    /// An entry about an account's order, without an amount.
    pub(super) fn new(
        (mchid, sub_mchid): (&str, Option<&str>),
        id: &str,
        did: Op,
        state: State,
        at_ms: u64,
    ) -> Self {
        Self {
            at_ms,
            did,
            mchid: mchid.to_owned(),
            sub_mchid: sub_mchid.map(str::to_owned),
            out_trade_no: id.to_owned(),
            out_refund_no: None,
            state,
            amount: 0,
            currency: None,
            next: Vec::new(),
            order: None,
            notify_url: None,
            digest: None,
            receiver: None,
        }
    }

    /// The switch's charge or refund ID in this entry, and the account that it was sent to.
    pub(crate) fn requested_id(&self) -> Option<(OutboundId, String)> {
        let id = self.out_refund_no.as_ref().unwrap_or(&self.out_trade_no);
        let sub = self.sub_mchid.as_ref().map(|sub| format!("/{sub}")).unwrap_or_default();
        Some((OutboundId::parse_text(id.as_bytes())?, format!("{}{sub}", self.mchid)))
    }

    /// Converts the entry for the audit. An ID that no switch issued maps to a payment that no log
    /// has, and the audit reports it as such.
    pub(crate) fn for_audit(&self) -> book::Entry {
        let operation = match self.did {
            Op::Charge => kind::CHARGE,
            Op::Cancel => kind::REVERSE,
            Op::Refund | Op::Repay | Op::External => kind::REFUND,
            Op::Share => kind::SHARE,
            Op::Missed | Op::Forbidden | Op::Sign | Op::Unsign => kind::QUERY,
        };
        let status = match (self.state, self.did) {
            (State::Success, _) => ChannelStatus::Success,
            // An abnormal refund stays pending until the merchant names another account.
            (State::Notpay | State::Userpaying | State::Processing | State::Abnormal, _) => {
                ChannelStatus::Pending
            }
            (State::Accept, _) => ChannelStatus::Pending,
            (State::Closed | State::Revoked, Op::Cancel) => ChannelStatus::Reversed,
            (State::Closed | State::Revoked | State::Payerror, _) => ChannelStatus::Declined,
        };
        book::Entry {
            operation,
            charge: audit_id(&self.out_trade_no, b'P'),
            refund: self
                .out_refund_no
                .as_deref()
                .map(|no| audit_id(no, if self.did == Op::External { EXTERNAL } else { b'R' })),
            status,
            detail: if self.state == State::Accept { book::DELAYED } else { 0 },
            steps: 0,
            amount: self.amount,
            currency: self
                .currency
                .as_ref()
                .map_or(*b"CNY", |it| it.as_bytes().try_into().unwrap_or_default()),
            at_ms: self.at_ms,
        }
    }
}

/// Parses an ID that a switch issued, or derives a placeholder from any other text.
fn audit_id(text: &str, kind: u8) -> OutboundId {
    OutboundId::parse_text(text.as_bytes()).unwrap_or_else(|| {
        let halves = [hash64(text.as_bytes()), hash64(&[text.as_bytes(), b"/"].concat())];
        let mut digest = [0; 16];
        digest[..8].copy_from_slice(&halves[0].to_le_bytes());
        digest[8..].copy_from_slice(&halves[1].to_le_bytes());
        OutboundId::new(digest, kind, 1)
    })
}
