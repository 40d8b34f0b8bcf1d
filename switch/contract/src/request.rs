//! The requests that the engine sends to providers.

use crate::{OperationId, StoreProfile};
use protocol::channel::ChannelRequest;
use protocol::code::{Method, Scene};
use protocol::id::{OutTradeNo, ShortText};
use protocol::money::Amount;
use std::sync::Arc;

/// The maximum length of an account's name, in bytes.
pub const ACCOUNT_MAX: usize = 70;

/// A request to a channel.
#[derive(Clone, Debug)]
pub struct Send {
    /// The channel ID.
    pub channel: u16,
    /// The ID that correlates the request with its response.
    pub operation: OperationId,
    /// The term of the leader that sends it.
    pub term: u64,
    /// The engine's send time, in monotonic microseconds. `max_msg_life_ms` counts from it.
    pub since_us: u64,
    /// The priority in the queues of the channel's link.
    pub priority: Priority,
    /// The request.
    pub request: ChannelRequest,
    /// Extra data for a channel that receives payer details.
    pub provider: Option<Arc<ProviderRequest>>,
}

/// The classes of requests that compete for a link's connections and signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Requests that resolve money in doubt, or undo a charge.
    Urgent,
    /// The same for a charge that stays in doubt, while no payer is busy. An outage leaves many.
    Recovery,
    /// Charges, and requests that may compete with them on equal terms.
    Normal,
    /// Requests that can wait. A busy link returns them as [`crate::Evidence::Throttled`].
    Bulk,
}

impl Priority {
    /// Returns the priority of a request that is not routine work.
    pub fn of(operation: crate::Operation) -> Self {
        if operation == crate::Operation::Charge { Self::Normal } else { Self::Urgent }
    }
}

/// The data that a provider's adapter needs beyond the [`ChannelRequest`].
#[derive(Clone)]
pub struct ProviderRequest {
    /// The merchant's account at the provider, which the charge uses.
    pub account: Arc<str>,
    /// The seller's current authorisation for that account, wrapped by the key-encryption key.
    pub grant: Option<Arc<[u8]>>,
    /// The amount of the charge.
    pub total: Amount,
    /// When the attempt or refund began, in Unix milliseconds.
    pub begun_ms: u64,
    /// When the attempt began, in Unix milliseconds, even if the request is about its refund.
    pub charge_begun_ms: u64,
    /// Whether the provider must freeze the payment's money for profit sharing.
    pub freezes: bool,
    /// The shop's details, if the merchant's assignment has any. Only a charge needs them.
    pub store: Option<Arc<StoreProfile>>,
    /// The receiver of a share, as `TYPE:ACCOUNT`.
    pub receiver: Option<Arc<str>>,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The provider's transaction ID, or empty until the provider has reported it.
    pub channel_ref: ShortText,
    /// The merchant's reason for a refund, as written.
    pub reason: Option<Arc<str>>,
    /// The merchant.
    pub mch_id: protocol::id::MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// Whether the request may have been sent before.
    pub may_be_retry: bool,
    /// Method, scene and payer details; set only for a charge.
    pub payer: Option<(Method, Scene, Arc<Payer>)>,
    /// The card data, which is set only at a card channel.
    pub card: Option<CardRequest>,
}

/// The logged data that messages to an acquirer's host need. It is never printed.
#[derive(Clone)]
pub struct CardRequest {
    /// The vault's token.
    pub token: Arc<str>,
    /// The trace number of the refund, or else of the purchase.
    pub trace: u32,
    /// The trace number of the purchase.
    pub purchase_trace: u32,
    /// The amount of the authorisation, in minor units, if the payment began with one.
    pub authorised: Option<i64>,
}

impl std::fmt::Debug for ProviderRequest {
    /// Omits the payer's details.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ProviderRequest({} {})", self.account, self.out_trade_no)
    }
}

/// Payer details: the payer's identity and address, and the purpose. Never printed.
pub struct Payer {
    /// The payer's IP address, with IPv4 mapped into IPv6, or all zeros if it is unknown.
    pub client_ip: [u8; 16],
    /// The other details, as [`super::payer::encode_content`] writes it.
    pub content: Box<[u8]>,
}
