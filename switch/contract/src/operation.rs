//! The identity of an operation at a provider, and its result.

use crate::Discount;
use protocol::channel::ChannelStatus;
use protocol::id::{ChannelNo, ShortText};
use protocol::message::Offer;
use protocol::money::Currency;
use std::sync::Arc;

/// Names one operation at a channel; packs into the 64-bit correlation id of
/// the native channel protocol, so that a late reply finds its payment even
/// after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct OperationId {
    /// Shard (below 1024).
    pub shard: u16,
    /// Payment sequence within the shard (below 2^44).
    pub sequence: u64,
    /// The kind of request.
    pub operation: Operation,
    /// Attempt number (charge, query, reverse) or refund ordinal (refund,
    /// query-refund) within the payment, from 1 (below 128).
    pub ordinal: u8,
    /// When the request was sent, which is all that is known of its answer's age.
    pub phase: Phase,
}

/// The part of an attempt's life in which a query or reversal was sent. An answer is as old as its
/// question, however late it comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The charge could still reach the channel. All other operations have this phase, too.
    Open,
    /// The charge could not reach the channel any more.
    Quiet,
    /// Queries only: the attempt was definitive, so the channel had given its final word.
    Ended,
}

/// Operations at a channel, as the engine tracks them. Adapters must choose their message by the
/// request's `kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Charge the payer, or authorise.
    Charge,
    /// Ask for a charge's state.
    Query,
    /// Undo a charge or fence its number.
    Reverse,
    /// Execute a follow-up: a refund, capture, share or finish.
    Refund,
    /// Ask for a follow-up's state.
    QueryRefund,
}

/// Operation and phase, by their three bits in a packed id. Services keep such ids in the addresses
/// of notices, so no code changes its meaning.
const CODES: [(Operation, Phase); 8] = [
    (Operation::Charge, Phase::Open),
    (Operation::Query, Phase::Open),
    (Operation::Reverse, Phase::Open),
    (Operation::Refund, Phase::Open),
    (Operation::QueryRefund, Phase::Open),
    (Operation::Query, Phase::Quiet),
    (Operation::Reverse, Phase::Quiet),
    (Operation::Query, Phase::Ended),
];

impl OperationId {
    /// Packs into 64 bits: shard 10, operation and phase 3, ordinal 7, sequence 44.
    pub fn pack(self) -> u64 {
        let code = CODES.iter().position(|code| *code == (self.operation, self.phase));
        debug_assert!(code.is_some(), "{self:?} has no code");
        u64::from(self.shard) << 54
            | (code.unwrap_or_default() as u64) << 51
            | u64::from(self.ordinal) << 44
            | self.sequence
    }

    /// Reads a packed id.
    pub fn unpack(raw: u64) -> Self {
        let (operation, phase) = CODES[(raw >> 51 & 7) as usize];
        Self {
            shard: (raw >> 54) as u16,
            sequence: raw & ((1 << 44) - 1),
            operation,
            ordinal: (raw >> 44 & 127) as u8,
            phase,
        }
    }
}

/// The result of one channel operation, as far as the link can tell.
#[derive(Clone, Debug)]
pub enum Evidence {
    /// The channel's answer (signature or transport identity already verified).
    Answered {
        /// Outcome.
        status: ChannelStatus,
        /// Decline class (a `protocol::code::Reason` number).
        detail: u16,
        /// The charge number the channel answered for.
        charge_no: ChannelNo,
        /// Amount, minor units.
        amount: i64,
        /// Currency.
        currency: Currency,
        /// The channel's own number.
        channel_ref: ShortText,
        /// Of a successful charge, if the provider reports it.
        discount: Option<Discount>,
    },
    /// The provider has reserved an amount. No money has moved.
    Authorised {
        /// The charge ID in the response.
        charge_no: ChannelNo,
        /// The reserved amount, minor units.
        amount: i64,
        /// Currency.
        currency: Currency,
        /// The provider's transaction ID.
        channel_ref: ShortText,
    },
    /// The provider responded with a code that proves nothing, but that the caller should see.
    Inconclusive {
        /// The provider's code.
        code: ShortText,
    },
    /// The channel has created the charge, and the payer must act on its offer.
    Offered {
        /// The charge number the channel answered for.
        charge_no: ChannelNo,
        /// The offer that the payer must act on.
        offer: Arc<Offer>,
    },
    /// The charge has failed, and the service asks for its reversal: until then the payer's money
    /// may be held, or the payer may try again.
    NeedsReversal {
        /// Decline class (a `protocol::code::Reason` number).
        detail: u16,
    },
    /// The service did not take a refund, and may take it later. An earlier request for the same
    /// refund may have been taken.
    TurnedAway {
        /// What a person must do first, if anything.
        advice: Option<&'static str>,
    },
    /// The service has accepted a refund, and cannot finish it without a person.
    Stuck {
        /// What that person must do.
        advice: &'static str,
        /// The service's own number.
        channel_ref: ShortText,
    },
    /// The sum of a charge's refunds, whoever made them. It is no operation's result: it comes in a
    /// callback, or ahead of a refund's result.
    RefundedTotal {
        /// The charge ID.
        charge_no: ChannelNo,
        /// Minor units.
        total: i64,
    },
    /// An acquirer has seen this reversal or refund before, and does not say what became of it.
    Duplicate,
    /// A bulk request or a follow-up was not executed for lack of capacity.
    Throttled {
        /// The provider's quota was exceeded. Otherwise the request was never sent.
        by_provider: bool,
    },
    /// Proof that not one byte was handed to the transport, in this process's life.
    NotSent,
    /// The same proof about a charge, for a cause that may soon be gone.
    NotSentYet(Obstacle),
    /// Something may have been sent and no answer will come on this path
    /// (connection lost, unparsable answer).
    Lost,
}

/// A momentary reason why a charge was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its site had no lease.
    Lease,
    /// The provider has throttled it, or the link was full.
    Busy,
    /// There was no connection to the provider.
    Connection,
}

impl Obstacle {
    /// The evidence that it has kept a request from being sent.
    pub fn evidence(self, id: OperationId) -> Evidence {
        if id.operation == Operation::Charge {
            Evidence::NotSentYet(self)
        } else {
            Evidence::NotSent
        }
    }
}

impl Evidence {
    /// The `detail` of a closed charge that had been paid, in the response to a query.
    pub const WAS_PAID: u16 = u16::MAX;
    /// The `detail` of an inconclusive response to a charge, if the provider has failed. Without
    /// it, the payer may merely be entering a password.
    pub const PROVIDER_ERROR: u16 = u16::MAX - 1;
    /// The `detail` of an inconclusive response to a charge or query that the provider throttled.
    pub const THROTTLED: u16 = u16::MAX - 2;
    /// The `detail` of an inconclusive response that shows that the provider has the charge.
    pub const FOUND: u16 = u16::MAX - 3;
    /// The `detail` of a reversed order, in the response to a query. Only a charge that had not
    /// arrived before the reversal can still be paid.
    pub const REVOKED: u16 = u16::MAX - 4;
    /// The `detail` of a response to a reversal, if the provider asks for no retry.
    pub const NO_RECALL: u16 = u16::MAX - 5;
    /// The `detail` of a response to a charge, if the provider rejects the merchant's account. The
    /// number above it stands for a native channel's unknown reasons. Both mean a plain decline.
    pub const ACCOUNT_BLAMED: u16 = u16::MAX - 7;

    /// Whether it proves that this copy of a request was never executed.
    pub fn is_unsent(&self) -> bool {
        matches!(self, Self::NotSent | Self::NotSentYet(_) | Self::Throttled { by_provider: false })
    }

    /// The discount, if the provider reports it.
    pub fn discount(&self) -> Option<Discount> {
        if let Self::Answered { discount, .. } = *self { discount } else { None }
    }

    /// What a person must do so that a refund can go on.
    pub fn advice(&self) -> Option<&'static str> {
        match *self {
            Self::TurnedAway { advice } => advice,
            Self::Stuck { advice, .. } => Some(advice),
            _ => None,
        }
    }
}
