//! One line of the books, its place among the others, and its values as text.

mod json;

use crate::{Day, Tags, text_serde};
use protocol::code::{Method, OrderState, Reason, RefundState, Scene};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::message::RefundOrigin;
use protocol::money::Currency;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A payment or a refund. Once final it never changes. Times are Unix milliseconds, and amounts
/// minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "json::Json", try_from = "json::Json")]
pub struct Line {
    /// Payment, or which kind of refund.
    pub kind: Kind,
    /// When it became final. While it is open: `created_at`.
    pub at: u64,
    /// When it was accepted.
    pub created_at: u64,
    /// The switch's number of the payment.
    pub transaction_id: TransactionId,
    /// 0 for a payment, else the refund's ordinal.
    pub ordinal: u8,
    /// The merchant.
    pub mch_id: MchId,
    /// The merchant's number of the payment.
    pub out_trade_no: OutTradeNo,
    /// The merchant's number of the refund.
    pub out_refund_no: Option<OutRefundNo>,
    /// The outcome.
    pub state: State,
    /// Why it is so.
    pub reason: Reason,
    /// How the payer paid.
    pub method: Method,
    /// Where the payer paid.
    pub scene: Scene,
    /// Of all three amounts.
    pub currency: Currency,
    /// What was asked.
    pub amount: i64,
    /// What moved at the payment service, in either direction.
    pub moved: i64,
    /// What the merchant gained: `moved` if paid, minus `moved` if that was given back, else 0.
    pub net: i64,
    /// Of the last attempt, or of the refund.
    pub channel: Option<u16>,
    /// The account at the payment service.
    pub account: Option<Arc<str>>,
    /// The number of the charge that the payment service saw.
    pub charge_no: Option<ChannelNo>,
    /// The number of the refund that the payment service saw.
    pub refund_no: Option<ChannelNo>,
    /// The payment service's own number.
    pub channel_ref: Option<ShortText>,
    /// The provider's ID of a payment's capture. `channel_ref` is that of its authorisation.
    pub capture_ref: Option<ShortText>,
    /// The merchant's reason for the refund, decoded.
    pub refund_reason: Option<Arc<str>>,
    /// The payment's tags. `None`: unknown.
    pub tags: Option<Tags>,
    /// The block of the log in which it became final. `None`: filled in, or open.
    pub block: Option<u64>,
    /// The receiver of a share, at most 255 bytes.
    pub receiver: Option<Arc<str>>,
    /// Set for a refund that was made outside payswitch.
    pub origin: Option<RefundOrigin>,
}

impl Line {
    /// What no other line has.
    pub fn key(&self) -> Key {
        Key { transaction_id: self.transaction_id, ordinal: self.ordinal }
    }

    /// Its place in lists.
    pub fn position(&self) -> Position {
        Position {
            at: self.at,
            transaction_id: self.transaction_id.as_u64(),
            ordinal: self.ordinal,
        }
    }

    /// The UTC day in whose directory it lies.
    pub fn day(&self) -> Day {
        Day::of(self.at)
    }
}

/// Names one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// The payment.
    pub transaction_id: TransactionId,
    /// 0 for the payment itself.
    pub ordinal: u8,
}

/// A place in the order of all lines: by time, then by key. It names no file, so every site
/// understands it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Position {
    pub(crate) at: u64,
    pub(crate) transaction_id: u64,
    pub(crate) ordinal: u8,
}

impl Position {
    /// Behind every line that is older than `at`, and before all others.
    pub fn start_of(at: u64) -> Self {
        Self { at, transaction_id: 0, ordinal: 0 }
    }

    /// `None`: it lies between lines.
    pub(crate) fn key(self) -> Option<Key> {
        Some(Key {
            transaction_id: TransactionId::from_u64(self.transaction_id)?,
            ordinal: self.ordinal,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.at, self.transaction_id, self.ordinal)
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let mut parts = text.splitn(3, '-');
            Some(Self {
                at: parts.next()?.parse().ok()?,
                transaction_id: parts.next()?.parse().ok()?,
                ordinal: parts.next()?.parse().ok()?,
            })
        };
        read().ok_or("expected the `next` cursor of an earlier page")
    }
}

text_serde!(Position);

/// What a line is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// A payment.
    Payment,
    /// A refund that the merchant asked for, or an external one.
    Refund,
    /// Gives back the charge of a payment that was cancelled or reversed.
    Reversal,
    /// Gives back a charge that appeared after its attempt had ended.
    Orphan,
    /// Pays a part of a frozen payment to a receiver.
    Share,
    /// Unfreezes what was not shared.
    Finish,
}

impl Kind {
    /// Every kind.
    pub const ALL: &'static [Self] =
        &[Self::Payment, Self::Refund, Self::Reversal, Self::Orphan, Self::Share, Self::Finish];

    /// Whether it belongs to profit sharing, which moves no money to or from the payer.
    pub fn is_sharing(self) -> bool {
        matches!(self, Self::Share | Self::Finish)
    }

    /// As files and JSON have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Payment => "payment",
            Self::Refund => "refund",
            Self::Reversal => "reversal",
            Self::Orphan => "orphan",
            Self::Share => "share",
            Self::Finish => "finish",
        }
    }
}

/// The state of a payment or a refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum State {
    /// The payer has paid.
    Paid,
    /// The payment or refund has failed.
    Failed,
    /// The payment was cancelled or has expired.
    Closed,
    /// The refund was made.
    Success,
    /// Open: under way.
    Processing,
    /// Open: the payer must act.
    WaitPayer,
    /// Open: operators must decide.
    Manual,
}

impl State {
    /// Every state.
    pub const ALL: &'static [Self] = &[
        Self::Paid,
        Self::Failed,
        Self::Closed,
        Self::Success,
        Self::Processing,
        Self::WaitPayer,
        Self::Manual,
    ];

    /// `None`: there is no payment.
    pub fn of_order(state: OrderState) -> Option<Self> {
        match state {
            OrderState::None => None,
            OrderState::Processing => Some(Self::Processing),
            OrderState::WaitPayer => Some(Self::WaitPayer),
            OrderState::Paid => Some(Self::Paid),
            OrderState::Failed => Some(Self::Failed),
            OrderState::Closed => Some(Self::Closed),
            OrderState::Manual => Some(Self::Manual),
        }
    }

    /// `None`: there is no refund.
    pub fn of_refund(state: RefundState) -> Option<Self> {
        match state {
            RefundState::None => None,
            RefundState::Processing => Some(Self::Processing),
            RefundState::Success => Some(Self::Success),
            RefundState::Failed => Some(Self::Failed),
            RefundState::Manual => Some(Self::Manual),
        }
    }

    /// Whether the state stays for ever.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Paid | Self::Failed | Self::Closed | Self::Success)
    }

    /// As files and JSON have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Paid => "PAID",
            Self::Failed => "FAILED",
            Self::Closed => "CLOSED",
            Self::Success => "SUCCESS",
            Self::Processing => "PROCESSING",
            Self::WaitPayer => "WAIT_PAYER",
            Self::Manual => "MANUAL",
        }
    }
}

/// A value that files, JSON and filters hold as text.
pub(crate) trait FromText: Sized {
    /// What a valid text looks like.
    fn expected() -> String;

    fn from_text(text: &str) -> Option<Self>;
}

macro_rules! from_name {
    ($($type:ty),*) => {$(
        impl FromText for $type {
            fn expected() -> String {
                let names: Vec<_> = Self::ALL.iter().map(|value| value.name()).collect();
                format!("one of {}", names.join(", "))
            }

            fn from_text(text: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|value| value.name().eq_ignore_ascii_case(text))
            }
        }
    )*};
}
from_name!(Kind, State, Reason, Method, Scene, RefundOrigin);

macro_rules! from_text {
    ($($type:ty: $expected:literal, $read:expr;)*) => {$(
        impl FromText for $type {
            fn expected() -> String {
                $expected.into()
            }

            fn from_text(text: &str) -> Option<Self> {
                let read: fn(&str) -> Option<Self> = $read;
                read(text)
            }
        }
    )*};
}
from_text! {
    MchId: "1 to 32 letters, digits, _ or -", |text| Self::parse(text.as_bytes()).ok();
    OutTradeNo: "1 to 32 letters, digits or _ - | *", |text| Self::parse(text.as_bytes()).ok();
    OutRefundNo: "1 to 32 letters, digits or _ - | *", |text| Self::parse(text.as_bytes()).ok();
    ChannelNo: "1 to 32 letters or digits", |text| Self::parse(text.as_bytes()).ok();
    ShortText: "at most 32 characters of ASCII", |text| Self::new(text.as_bytes());
    TransactionId: "18 digits", |text| Self::from_u64(text.parse().ok()?).filter(|_| text.len() == 18);
    Currency: "three letters, such as CNY", |text| {
        Self::new(<[u8; 3]>::try_from(text.as_bytes()).ok()?.map(|byte| byte.to_ascii_uppercase()))
    };
    Arc<str>: "text", |text| Some(text.into());
}
