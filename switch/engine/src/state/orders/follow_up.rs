//! The kinds of *follow-ups*: operations on an existing charge, such as refunds and captures.
//!
//! Each is durable before it is sent, is retried under one ID, is never reversed, and goes to
//! operators if necessary. `leader/refund/` has that mechanism. Every match here is exhaustive, so
//! that a new kind cannot be mistaken for a refund. An *ordinal* numbers a follow-up within its
//! payment, and "level" means the format level.

use protocol::channel::{NumberKind, charge_number, kind, refund_number};
use protocol::id::ChannelNo;
use protocol::message::RefundOrigin;

/// The ordinal of the reversal. The merchant's refunds have lower ones.
pub(crate) const REVERSAL_ORDINAL: u8 = 100;
/// Ordinal of the only capture.
const CAPTURE_ORDINAL: u8 = 101;
/// The ordinal of an orphan refund is this plus the attempt's ordinal.
const ORPHAN_ORDINAL: u8 = 110;
/// Marks the byte of an external refund, whose low bits are its origin.
const EXTERNAL: u8 = 0x10;

/// What a follow-up does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FollowUpKind {
    /// A refund that the merchant requested.
    Merchant,
    /// Refunds the charge of a cancelled payment, or a paid payment that is reversed.
    Reversal,
    /// Refunds a charge that appeared after its attempt ended.
    Orphan,
    /// Takes all or part of an authorised amount. From level 8 on.
    Capture,
    /// Pays a profit share: a part of a frozen payment, for a receiver. From level 8 on.
    Share,
    /// Unfreezes what has not been shared. From level 8 on.
    Finish,
    /// Records a refund made outside the switch, so it is never sent. From level 9 on.
    External(RefundOrigin),
}

impl FollowUpKind {
    /// Every kind.
    pub const ALL: [Self; 9] = [
        Self::Merchant,
        Self::Reversal,
        Self::Orphan,
        Self::Capture,
        Self::Share,
        Self::Finish,
        Self::External(RefundOrigin::Provider),
        Self::External(RefundOrigin::Chargeback),
        Self::External(RefundOrigin::Lost),
    ];

    /// The kind's byte in records and checkpoints.
    pub fn wire(self) -> u8 {
        match self {
            Self::Merchant => 1,
            Self::Reversal => 2,
            Self::Orphan => 3,
            Self::Capture => 4,
            Self::Share => 5,
            Self::Finish => 6,
            Self::External(origin) => EXTERNAL | origin.wire(),
        }
    }

    /// The origin of an external refund.
    pub fn origin(self) -> Option<RefundOrigin> {
        if let Self::External(origin) = self { Some(origin) } else { None }
    }

    /// Whether it is a refund that payswitch never sent, so that nobody knows it by an ID of ours.
    pub fn is_foreign(self) -> bool {
        self.origin().is_some_and(|origin| origin != RefundOrigin::Lost)
    }

    /// Whether the merchant's refund requests and queries find it by its ID.
    pub(crate) fn has_refund_id(self) -> bool {
        self.is_refund() && self.takes_next_ordinal()
    }

    /// Reads the kind from a record.
    pub fn from_wire(raw: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.wire() == raw)
    }

    /// The kind's name in logs and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Merchant => "MERCHANT",
            Self::Reversal => "REVERSAL",
            Self::Orphan => "ORPHAN",
            Self::Capture => "CAPTURE",
            Self::Share => "SHARE",
            Self::Finish => "FINISH",
            Self::External(_) => "EXTERNAL",
        }
    }

    /// The kind's name in messages, usable as a noun or verb.
    pub fn label(self) -> &'static str {
        match self {
            Self::Merchant | Self::External(_) | Self::Reversal | Self::Orphan => "refund",
            Self::Capture => "capture",
            Self::Share => "share",
            Self::Finish => "finish",
        }
    }

    /// Whether the payer gets money back.
    pub fn is_refund(self) -> bool {
        match self {
            Self::Merchant | Self::External(_) | Self::Reversal | Self::Orphan => true,
            Self::Capture | Self::Share | Self::Finish => false,
        }
    }

    /// Whether it belongs to profit sharing.
    pub fn is_sharing(self) -> bool {
        match self {
            Self::Share | Self::Finish => true,
            Self::Merchant | Self::External(_) | Self::Reversal | Self::Orphan | Self::Capture => {
                false
            }
        }
    }

    /// Whether it counts in the payment's reserved and refunded amounts, and can have an event.
    pub fn reduces_payment(self) -> bool {
        match self {
            Self::Merchant | Self::External(_) | Self::Reversal => true,
            Self::Orphan | Self::Capture | Self::Share | Self::Finish => false,
        }
    }

    /// Whether the merchant knows it by an ID. Only those share the ordinals below the reversal's.
    pub fn takes_next_ordinal(self) -> bool {
        match self {
            Self::Merchant | Self::External(_) | Self::Share | Self::Finish => true,
            Self::Reversal | Self::Orphan | Self::Capture => false,
        }
    }

    /// Returns a new follow-up's ordinal. `named` counts the earlier ones that the merchant knows
    /// by an ID, and `foreign` those of them that were made outside payswitch.
    pub(crate) fn ordinal(self, named: u8, foreign: u8, attempt: u8) -> u8 {
        match self {
            // Foreign refunds count down, so that they do not shift the merchant's ordinals.
            // Otherwise a refund that is retried after a restore could get another ID at the
            // provider.
            Self::External(_) if self.is_foreign() => REVERSAL_ORDINAL - 1 - foreign,
            Self::Merchant | Self::External(_) | Self::Share | Self::Finish => named - foreign + 1,
            Self::Reversal => REVERSAL_ORDINAL,
            Self::Capture => CAPTURE_ORDINAL,
            Self::Orphan => ORPHAN_ORDINAL + attempt,
        }
    }

    /// The follow-up's ID at the provider, unless that is hashed from the merchant's refund ID.
    pub(crate) fn provider_id(self, digest: &[u8; 16], ordinal: u8) -> ChannelNo {
        let letter = match self {
            Self::Merchant | Self::External(_) | Self::Share | Self::Finish => NumberKind::Refund,
            Self::Reversal => NumberKind::Reversal,
            Self::Orphan => NumberKind::Orphan,
            // An authorisation has one attempt and one capture.
            Self::Capture => return charge_number(digest, 1),
        };
        refund_number(digest, letter, ordinal)
    }

    /// The kinds of the requests that execute it and that query it.
    pub(crate) fn requests(self) -> (u8, u8) {
        match self {
            Self::Merchant | Self::External(_) | Self::Reversal | Self::Orphan => {
                (kind::REFUND, kind::QUERY_REFUND)
            }
            Self::Capture => (kind::CAPTURE, kind::QUERY_CAPTURE),
            Self::Share => (kind::SHARE, kind::QUERY_SHARE),
            Self::Finish => (kind::FINISH, kind::QUERY_FINISH),
        }
    }
}
