//! The engine's outputs. The runtime clears and reuses one `Outputs` per batch, so that a payment
//! costs no allocation.

use super::input::{OperationId, Waiter};
use super::merchant::Merchant;
use protocol::channel::ChannelRequest;
use protocol::code::{Code, Method, OrderState, Reason, RefundState, Scene};
use protocol::id::{OutTradeNo, ShortText};
use protocol::message::{
    Event, FieldAtFault, Moved, Offer, OfferWallet, OrderReply, RefundReply, kind,
};
use protocol::money::Amount;
use std::sync::Arc;

/// Outputs of one or more `handle` calls.
///
/// `block` holds proposed records: the runtime hands it to the replica when
/// it can take the next block and then clears it. Everything else may leave at
/// once: the engine emits replies, sends and events only when the record that
/// they rest on was committed (or when they rest on none).
#[derive(Default)]
pub struct Outputs {
    /// Records proposed since the last seal, encoded.
    pub block: Vec<u8>,
    /// Number of records in `block`.
    pub block_records: u32,
    /// Answers to gateways.
    pub replies: Vec<Reply>,
    /// Requests to channels.
    pub sends: Vec<Send>,
    /// Outcome events to subscribers, with the amount that moved if it is not the one requested.
    pub events: Vec<(Waiter, Event, Option<Moved>)>,
    /// Changes of the merchant directory, on every replica.
    pub merchants: Vec<Merchant>,
    /// Answers to operators, by ticket.
    pub admin: Vec<(u64, Done)>,
    /// Alarms for the operator: in-doubt too long, integrity, orphan success.
    pub alarms: Vec<Alarm>,
    /// How long records of some payments took to become durable, microseconds.
    pub stages: Vec<(Stage, u64)>,
    /// Payments of this leader whose first record became durable.
    pub begun: u64,
}

/// The result of an operator's command.
pub type Done = Result<String, NotDone>;

/// Why an operator's command has no known effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotDone {
    /// Another site leads. The command may still have taken effect, and can be repeated.
    #[error("leadership moved: ask the new leader")]
    Moved,
    /// The command was refused for this reason.
    #[error("{0}")]
    Refused(String),
}

/// A stage of a payment that ends with a durable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the decision to admit a pay to its durable BEGIN.
    Begin,
    /// From the evidence that settles an attempt to its durable outcome.
    End,
}

/// An answer to a gateway.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The recipient.
    pub waiter: Waiter,
    /// The content.
    pub body: ReplyBody,
}

impl Reply {
    /// The result code.
    pub fn code(&self) -> Code {
        self.body.code()
    }

    /// An answer that says only why nothing was done, in the layout that the
    /// request's kind asks for.
    pub fn refusal(waiter: Waiter, code: Code, retry_after_ms: u32) -> Self {
        let fields = if matches!(waiter.kind, kind::REFUND | kind::QUERY_REFUND) {
            Fields::Refund(RefundReply {
                code,
                retry_after_ms,
                replayed: false,
                state: RefundState::None,
                reason: Reason::None,
                transaction_id: None,
                amount: 0,
                currency: None,
                refunded: 0,
                refunding: 0,
                finished_at_ms: 0,
                leader_hint: 0,
                channel_ref: ShortText::EMPTY,
            })
        } else {
            Fields::Order(OrderReply {
                code,
                retry_after_ms,
                replayed: false,
                state: OrderState::None,
                reason: Reason::None,
                transaction_id: None,
                amount: 0,
                currency: None,
                refunded: 0,
                refunding: 0,
                channel: 0,
                finished_at_ms: 0,
                leader_hint: 0,
                out_trade_no: ShortText::EMPTY,
                channel_ref: ShortText::EMPTY,
            })
        };
        Self { waiter, body: fields.into() }
    }
}

/// An answer's fields and the optional parts that follow them (docs/WIRE.md, 6.3).
#[derive(Clone, Debug)]
pub struct ReplyBody {
    /// The fields.
    pub fields: Fields,
    /// The offer that the payer must act on.
    pub offer: Option<Arc<Offer>>,
    /// The wallet that the offer is for.
    pub wallet: Option<OfferWallet>,
    /// The amount that moved, if it differs from the amount requested.
    pub moved: Option<Moved>,
    /// Name of the field for which the request is refused.
    pub field_at_fault: Option<&'static str>,
}

/// The two reply layouts.
#[derive(Clone, Copy, Debug)]
pub enum Fields {
    /// To pay, query, close, reverse.
    Order(OrderReply),
    /// To refund and query-refund.
    Refund(RefundReply),
}

impl From<Fields> for ReplyBody {
    fn from(fields: Fields) -> Self {
        Self { fields, offer: None, wallet: None, moved: None, field_at_fault: None }
    }
}

impl ReplyBody {
    /// The result code.
    pub fn code(&self) -> Code {
        match &self.fields {
            Fields::Order(fields) => fields.code,
            Fields::Refund(fields) => fields.code,
        }
    }

    /// Sets the retry delay, milliseconds; 0: a retry does not help, or the delay is unknown.
    pub fn retry_after(&mut self, ms: u32) {
        match &mut self.fields {
            Fields::Order(fields) => fields.retry_after_ms = ms,
            Fields::Refund(fields) => fields.retry_after_ms = ms,
        }
    }

    /// Names the site to ask next time; 0: none.
    pub fn hint(&mut self, leader: u8) {
        match &mut self.fields {
            Fields::Order(fields) => fields.leader_hint = leader,
            Fields::Refund(fields) => fields.leader_hint = leader,
        }
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match &self.fields {
            Fields::Order(fields) => fields.encode(out),
            Fields::Refund(fields) => fields.encode(out),
        }
        if let Some(offer) = &self.offer {
            offer.encode(out);
        }
        if let Some(wallet) = &self.wallet {
            wallet.encode(out);
        }
        if let Some(moved) = self.moved {
            moved.encode(out);
        }
        let name = self.field_at_fault.and_then(|name| ShortText::new(name.as_bytes()));
        if let Some(name) = name {
            FieldAtFault(name).encode(out);
        }
    }
}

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
    /// The request.
    pub request: ChannelRequest,
    /// Extra data for a channel that receives payer details.
    pub service: Option<Arc<ServiceRequest>>,
}

/// The extra data of a request to a payment service.
#[derive(Clone)]
pub struct ServiceRequest {
    /// The account that was charged, or is to be.
    pub account: Arc<str>,
    /// Amount of the charge.
    pub total: Amount,
    /// When the attempt or refund began, Unix milliseconds.
    pub begun_ms: u64,
    /// When the attempt began, Unix milliseconds; also in a request about its refund.
    pub charge_begun_ms: u64,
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

/// Something an operator should see. Also counted by kind in the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// Kind.
    pub kind: AlarmKind,
    /// Payment sequence.
    pub sequence: u64,
    /// Attempt or refund ordinal.
    pub ordinal: u8,
}

/// Kinds of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AlarmKind {
    /// In doubt for longer than the alarm bound.
    InDoubtTooLong,
    /// Handed to an operator: the budget is spent, or a compensation was declined.
    Manual,
    /// Amount, currency or number differ from what was asked.
    Integrity,
    /// A charge appeared after its attempt was declined or void.
    OrphanSuccess,
    /// A definitive state was contradicted.
    Conflict,
    /// A channel spoke of money that no record counts, and no leader follows that up.
    Unverified,
    /// Events of a merchant begin to be given up.
    EventsGivenUp,
    /// A limit is reached that stops service for all merchants. The worker raises this one.
    LimitReached,
}
