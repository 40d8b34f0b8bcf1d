//! A record of the books, its sort position, and the parsing of its values from text.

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
pub struct BookRecord {
    /// The kind of record.
    pub kind: Kind,
    /// The time at which the record became final, or `created_at` while it is open.
    pub at: u64,
    /// The time at which the payment or refund was accepted.
    pub created_at: u64,
    /// The ID that payswitch assigned to the payment.
    pub transaction_id: TransactionId,
    /// 0 for a payment, else the refund's ordinal.
    pub ordinal: u8,
    /// The merchant.
    pub mch_id: MchId,
    /// The merchant's order ID.
    pub out_trade_no: OutTradeNo,
    /// The merchant's refund ID.
    pub out_refund_no: Option<OutRefundNo>,
    /// The outcome.
    pub state: State,
    /// The reason for the state.
    pub reason: Reason,
    /// How the payer paid.
    pub method: Method,
    /// Where the payer paid.
    pub scene: Scene,
    /// The currency of `amount`, `moved` and `net`.
    pub currency: Currency,
    /// The amount that was requested or authorised.
    pub amount: i64,
    /// The amount that the provider transferred, in either direction.
    pub moved: i64,
    /// The effect on revenue: `moved` if paid, `-moved` for a refund or reversal of that, else 0.
    pub net: i64,
    /// The channel of the payment's last attempt, or of the refund.
    pub channel: Option<u16>,
    /// The account at the provider.
    pub account: Option<Arc<str>>,
    /// The charge ID that was sent to the provider.
    pub charge_no: Option<ChannelNo>,
    /// The refund ID that was sent to the provider.
    pub refund_no: Option<ChannelNo>,
    /// The provider's transaction ID.
    pub channel_ref: Option<ShortText>,
    /// The provider's ID of a payment's capture. `channel_ref` is that of its authorisation.
    pub capture_ref: Option<ShortText>,
    /// The merchant's reason for the refund, decoded.
    pub refund_reason: Option<Arc<str>>,
    /// The payment's tags, or `None` if they are unknown.
    pub tags: Option<Tags>,
    /// The log block in which the record became final, or `None` if it is backfilled or open.
    pub block: Option<u64>,
    /// The receiver of a share, at most 255 bytes.
    pub receiver: Option<Arc<str>>,
    /// Set for a refund that was made outside payswitch.
    pub origin: Option<RefundOrigin>,
    /// The wallet's ID. It is not stored: reports set it, with [`Providers`](crate::Providers).
    pub provider: Option<Arc<str>>,
}

impl BookRecord {
    /// Returns the record's unique key.
    pub fn key(&self) -> Key {
        Key { transaction_id: self.transaction_id, ordinal: self.ordinal }
    }

    /// Returns the record's sort position in lists.
    pub fn position(&self) -> Position {
        Position {
            at: self.at,
            transaction_id: self.transaction_id.as_u64(),
            ordinal: self.ordinal,
        }
    }

    /// Returns the UTC day whose directory holds the record.
    pub fn day(&self) -> Day {
        Day::of(self.at)
    }
}

/// The unique key of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    /// The payment.
    pub transaction_id: TransactionId,
    /// The refund's ordinal, or 0 for the payment itself.
    pub ordinal: u8,
}

/// A position in the order of all records: by time, then by key. It refers to no file, so it is a
/// valid cursor on every site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Position {
    pub(crate) at: u64,
    pub(crate) transaction_id: u64,
    pub(crate) ordinal: u8,
}

impl Position {
    /// Returns the position after every record that is older than `at`, and before all others.
    pub fn start_of(at: u64) -> Self {
        Self { at, transaction_id: 0, ordinal: 0 }
    }

    /// Returns the record's key, or `None` if the position lies between records.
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

/// The kind of transaction that a record describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// A payment.
    Payment,
    /// A refund that the merchant requested, or an external one.
    Refund,
    /// Undoes the charge of a payment that was cancelled or reversed.
    Reversal,
    /// Refunds a charge that appeared after its attempt had ended.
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

    /// Returns the name used in files and JSON.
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
    /// Open: in progress.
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

    /// Converts a payment's state. Returns `None` if there is no payment.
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

    /// Converts a refund's state. Returns `None` if there is no refund.
    pub fn of_refund(state: RefundState) -> Option<Self> {
        match state {
            RefundState::None => None,
            RefundState::Processing => Some(Self::Processing),
            RefundState::Success => Some(Self::Success),
            RefundState::Failed => Some(Self::Failed),
            RefundState::Manual => Some(Self::Manual),
        }
    }

    /// Whether the state can no longer change.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Paid | Self::Failed | Self::Closed | Self::Success)
    }

    /// Returns the name used in files and JSON.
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
    /// Describes the valid texts, for error messages.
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
