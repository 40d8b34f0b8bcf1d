//! The engine's outputs. The runtime clears and reuses one `Outputs` per batch, so that a payment
//! costs no allocation.

pub use crate::state::orders::context::Labels;
pub use switch_contract::{CardRequest, Payer, Priority, ProviderRequest, Send};

use crate::input::{Discount, Waiter};
use crate::merchant::Merchant;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::ShortText;
use protocol::message::{
    Authorised, ChannelRef, ClosesLate, CodeTags, Detail, Event, EventContext, ExecutesBy,
    Existing, FieldAtFault, Marker, Moved, Offer, OfferWallet, OrderReply, PageApps, PayerAmount,
    PayerWallet, Profile, RefundOrigin, RefundReply, RetryAdvice, RouteWallets, Unavailable,
    WithoutH5, kind,
};
use std::sync::Arc;

/// Outputs of one or more `handle` calls.
///
/// `block` is the next Raft entry: the runtime proposes it when Raft can take one, and then clears
/// it. Everything else may be sent at once: the engine emits replies, sends and events only when
/// the record that they depend on, if any, is committed.
#[derive(Default)]
pub struct Outputs {
    /// The encoded records that were proposed since the runtime last took the block.
    pub block: Vec<u8>,
    /// Number of records in `block`.
    pub block_records: u32,
    /// The shortest wait that any of those records allows. It is meaningless without records.
    pub block_delay: Delay,
    /// Responses to gateways.
    pub replies: Vec<Reply>,
    /// Requests to channels.
    pub sends: Vec<Send>,
    /// Outcome events to subscribers.
    pub events: Vec<(Waiter, Event, EventParts)>,
    /// Changes of the merchant directory, on every replica.
    pub merchants: Vec<Merchant>,
    /// Responses to operators' commands, by ticket.
    pub admin: Vec<(u64, AdminResult)>,
    /// Alarms for the operators.
    pub alarms: Vec<Alarm>,
    /// How long records of some payments took to become durable, microseconds.
    pub stages: Vec<(Stage, u64)>,
    /// The number of this leader's payments whose first record became durable.
    pub begun: u64,
}

/// How long a record may wait for others, to share their write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delay {
    /// No delay: for cards, commands, and channels that speak payswitch's own protocol.
    #[default]
    None,
    /// A short delay, because the payment's provider takes far longer.
    Short,
    /// A long delay, because nobody waits for the record.
    Long,
}

/// The optional parts that follow an event's fixed fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventParts {
    /// The amount that moved, if it differs from the amount requested.
    pub moved: Option<Moved>,
    /// The provider's ID of the payment or refund; may be empty.
    pub channel_ref: ShortText,
    /// The origin of an external refund.
    pub origin: Option<RefundOrigin>,
    /// Whether the subscriber delivers the event to the merchant's stored webhook.
    pub needs_endpoint: bool,
    /// The payment's tags and collection code ID, if known.
    pub labels: Option<Labels>,
    /// The payment link that the payment belongs to.
    pub link_id: Option<ShortText>,
    /// The payment's refunded total when the event was created.
    pub refunded: Option<i64>,
    /// What the payer paid after discounts.
    pub payer_amount: Option<PayerAmount>,
    /// The wallet that took the payment.
    pub wallet: Option<PayerWallet>,
}

impl EventParts {
    /// Appends the parts to an event's body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(moved) = self.moved {
            moved.encode(out);
        }
        if !self.channel_ref.is_empty() {
            ChannelRef(self.channel_ref).encode(out);
        }
        if let Some(origin) = self.origin {
            origin.encode(out);
        }
        let (code_id, tags) = self.labels.as_ref().map(Labels::split).unzip();
        let context = EventContext {
            tags,
            link_id: self.link_id,
            code_id: code_id.flatten(),
            refunded: self.refunded,
            payer_amount: self.payer_amount,
        };
        context.encode(out);
        if let Some(wallet) = &self.wallet {
            wallet.encode(out);
        }
    }
}

/// The result of an operator's command.
pub type AdminResult = Result<String, AdminError>;

/// Why an operator's command has no known effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// Another site leads. The command may still have taken effect, and can be repeated.
    #[error("the leader has changed; retry at the new leader")]
    NotLeader,
    /// The command was rejected for this reason.
    #[error("{0}")]
    Rejected(crate::Rejection),
}

/// A stage of a payment that ends with a durable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the decision to admit a pay to its first durable record.
    Begin,
    /// From the provider's final response to the attempt's durable outcome.
    End,
}

/// A response to a gateway.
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

    /// Builds a rejection, in the layout that the request's kind requires.
    pub fn rejection(waiter: Waiter, code: Code, retry_after_ms: u32) -> Self {
        let fields = if kind::has_refund_reply(waiter.kind) {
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

/// A response's fields and the optional parts that follow them (docs/reference/quic-protocol.md,
/// 6.3).
#[derive(Clone, Debug)]
pub struct ReplyBody {
    /// The fields.
    pub fields: Fields,
    /// The offer that the payer must act on.
    pub offer: Option<Arc<Offer>>,
    /// The wallet that the offer is for, or else the one that took the payment.
    pub wallet: Option<ShortText>,
    /// The amount that moved, if it differs from the amount requested.
    pub moved: Option<Moved>,
    /// The part of the payment's amount that the payer did not pay, if known.
    pub discount: Option<Discount>,
    /// The reserved amount, while it can be captured.
    pub authorised: Option<Authorised>,
    /// Whether and how a declined payment may be retried.
    pub retry_advice: Option<RetryAdvice>,
    /// Why no channel takes the payment now.
    pub unavailable: Option<Unavailable>,
    /// Rarely used parts, boxed so that other responses stay small.
    pub rare: Option<Box<RareParts>>,
    /// Name of the field for which the request is rejected.
    pub field_at_fault: Option<&'static str>,
}

/// The parts of a response that concern payment links, collection codes, conflicts, invalid tags
/// and delayed charges.
#[derive(Clone, Debug, Default)]
pub struct RareParts {
    /// The merchant's checkout profile.
    pub profile: Option<Profile>,
    /// The tags of the profile's collection code.
    pub code_tags: Option<CodeTags>,
    /// The wallets that the profile's page does not offer in a phone's browser.
    pub without_h5: WithoutH5,
    /// Whether the profile's page has orders that cannot be closed at once.
    pub closes_late: bool,
    /// The WeChat apps (appids) in which the profile's page can take payments, if they are known.
    pub page_apps: Option<PageApps>,
    /// The payment link, or its close, that the order ID holds instead of a payment.
    pub marker: Option<Marker>,
    /// The payment with which the request conflicts.
    pub existing: Option<ReplyBody>,
    /// The valid values of the tag `wallets`.
    pub wallets: Option<RouteWallets>,
    /// Why the request is rejected, or what the merchant must do about a refund.
    pub detail: Option<Detail>,
    /// Until when a delayed charge may execute.
    pub executes_by: Option<ExecutesBy>,
}

impl RareParts {
    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(tags) = &self.code_tags {
            tags.encode(out);
        }
        if let Some(profile) = &self.profile {
            profile.encode(out);
            self.without_h5.encode(out);
            ClosesLate(self.closes_late).encode(out);
            self.page_apps.iter().for_each(|apps| apps.encode(out));
        }
        if let Some(marker) = &self.marker {
            marker.encode(out);
        }
        if let Some(wallets) = &self.wallets {
            wallets.encode(out);
        }
        if let Some(detail) = &self.detail {
            detail.encode(out);
        }
        if let Some(executes_by) = self.executes_by {
            executes_by.encode(out);
        }
        if let Some(existing) = &self.existing {
            Existing::encode_with(out, |out| existing.encode(out));
        }
    }
}

/// The two reply layouts.
#[derive(Clone, Copy, Debug)]
pub enum Fields {
    /// The reply to a pay, query, close or reverse request.
    Order(OrderReply),
    /// The reply to a refund request or refund query.
    Refund(RefundReply),
}

impl From<Fields> for ReplyBody {
    fn from(fields: Fields) -> Self {
        Self {
            fields,
            offer: None,
            wallet: None,
            moved: None,
            discount: None,
            authorised: None,
            retry_advice: None,
            unavailable: None,
            rare: None,
            field_at_fault: None,
        }
    }
}

impl ReplyBody {
    /// Adds what is known about the cause of a rejection, or of a refund's state.
    pub fn set_cause(&mut self, field: Option<&'static str>, detail: Option<String>) {
        self.field_at_fault = field;
        if let Some(detail) = detail {
            self.rare.get_or_insert_default().detail = Some(Detail(detail));
        }
    }

    /// The result code.
    pub fn code(&self) -> Code {
        match &self.fields {
            Fields::Order(fields) => fields.code,
            Fields::Refund(fields) => fields.code,
        }
    }

    /// Sets the retry delay in milliseconds, or 0 if it is unknown or a retry does not help.
    pub fn set_retry_after(&mut self, ms: u32) {
        match &mut self.fields {
            Fields::Order(fields) => fields.retry_after_ms = ms,
            Fields::Refund(fields) => fields.retry_after_ms = ms,
        }
    }

    /// Sets the site that the caller should use next time, or 0 if there is none.
    pub fn set_leader_hint(&mut self, leader: u8) {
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
        match self.wallet {
            Some(name) if self.offer.is_some() => OfferWallet(name).encode(out),
            Some(name) => PayerWallet(name).encode(out),
            None => {}
        }
        if let Some(moved) = self.moved {
            moved.encode(out);
        }
        if let (Some(discount), Fields::Order(fields)) = (self.discount, &self.fields) {
            PayerAmount(discount.payer_amount(fields.amount)).encode(out);
        }
        if let Some(authorised) = self.authorised {
            authorised.encode(out);
        }
        if let Some(advice) = self.retry_advice {
            advice.encode(out);
        }
        if let Some(cause) = self.unavailable {
            cause.encode(out);
        }
        if let Some(rare) = &self.rare {
            rare.encode(out);
        }
        let name = self.field_at_fault.and_then(|name| ShortText::new(name.as_bytes()));
        if let Some(name) = name {
            FieldAtFault(name).encode(out);
        }
    }
}

/// Something an operator should see. Also counted by kind in the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The kind of problem.
    pub kind: AlarmKind,
    /// The payment's sequence number in its shard.
    pub sequence: u64,
    /// The number of the attempt or refund within the payment.
    pub ordinal: u8,
}

/// Kinds of alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AlarmKind {
    /// In doubt for longer than the alarm bound.
    InDoubtTooLong,
    /// Operators must decide: the time in doubt has run out, or an automatic refund was declined.
    Manual,
    /// The amount, currency or ID in a response differs from the request.
    Integrity,
    /// A charge appeared after its attempt was declined or void.
    OrphanSuccess,
    /// A final state was contradicted.
    Conflict,
    /// A provider reported money that no record accounts for, and no leader is verifying it.
    Unverified,
    /// The delivery of a merchant's events has begun to be abandoned.
    EventsGivenUp,
    /// A limit is reached that blocks all merchants. The worker raises this alarm.
    LimitReached,
    /// The leader rejected its own record, which would have violated a money invariant.
    InvariantViolated,
}

pub(super) fn raise(out: &mut Outputs, kind: AlarmKind, sequence: u64, ordinal: u8) {
    out.alarms.push(Alarm { kind, sequence, ordinal });
}
