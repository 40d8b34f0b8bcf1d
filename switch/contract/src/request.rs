//! The requests that the engine sends to providers.

use crate::OperationId;
use protocol::channel::ChannelRequest;
use protocol::code::{Method, Scene};
use protocol::id::{OutTradeNo, ShortText};
use protocol::money::Amount;
use std::sync::Arc;

/// Longest name of an account.
pub const ACCOUNT_MAX: usize = 70;

/// A request to a channel.
#[derive(Clone, Debug)]
pub struct Send {
    /// Channel number of the configuration.
    pub channel: u16,
    /// Correlation.
    pub operation: OperationId,
    /// The term of the leader that sends it.
    pub term: u64,
    /// When the engine emitted it, monotonic microseconds. Its message life counts from then.
    pub since_us: u64,
    /// Its class in a link's queues.
    pub priority: Priority,
    /// The request.
    pub request: ChannelRequest,
    /// Extra data for a channel that receives payer details.
    pub service: Option<Arc<ServiceRequest>>,
}

/// The classes of requests that compete for a link's connections and signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// It resolves money in doubt, or undoes a charge.
    Urgent,
    /// Charges, and what may delay them no more than another charge would.
    Normal,
    /// Nothing is lost if it is late. A busy link returns it as [`crate::Evidence::Throttled`].
    Bulk,
}

impl Priority {
    /// The class of a request that is not routine work.
    pub fn of(operation: crate::Operation) -> Self {
        if operation == crate::Operation::Charge { Self::Normal } else { Self::Urgent }
    }
}

/// The extra data of a request to a payment service.
#[derive(Clone)]
pub struct ServiceRequest {
    /// The account that was charged, or is to be.
    pub account: Arc<str>,
    /// The seller's current authorisation for that account, wrapped by the key-encryption key.
    pub grant: Option<Arc<[u8]>>,
    /// Amount of the charge.
    pub total: Amount,
    /// When the attempt or refund began, Unix milliseconds.
    pub begun_ms: u64,
    /// When the attempt began, Unix milliseconds; also in a request about its refund.
    pub charge_begun_ms: u64,
    /// The provider is to freeze the payment's money for profit sharing.
    pub freezes: bool,
    /// The receiver of a share, as `TYPE:ACCOUNT`.
    pub receiver: Option<Arc<str>>,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The service's own number of the charge; empty until the service has named it.
    pub channel_ref: ShortText,
    /// The merchant's reason for a refund, as written.
    pub reason: Option<Arc<str>>,
    /// The merchant.
    pub mch_id: protocol::id::MchId,
    /// The merchant's number of the payment.
    pub out_trade_no: OutTradeNo,
    /// It may have been sent before.
    pub again: bool,
    /// Method, scene and payer details; set only for a charge.
    pub payer: Option<(Method, Scene, Arc<Payer>)>,
    /// Set at a card channel.
    pub card: Option<CardRequest>,
}

/// What the log keeps for the messages to an acquirer's host. Never printed.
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

impl std::fmt::Debug for ServiceRequest {
    /// Without the payer.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ServiceRequest({} {})", self.account, self.out_trade_no)
    }
}

/// Payer details: the payer's identity and address, and the purpose. Never printed.
pub struct Payer {
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// The rest, as [`super::payer::encode_content`] writes it.
    pub content: Box<[u8]>,
}
