//! The engine's inputs. They are plain values: the runtime builds them from frames, channel replies
//! and operator requests.

pub use switch_contract::{Discount, Evidence, Obstacle, Operation, OperationId, Phase};

use crate::order::PayFlags;
use crate::text::{Note, WireReason};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::message::{Checkout, OrderRef};
use protocol::money::{Amount, Currency};
use std::sync::Arc;

/// Time as the runtime hands it in. The engine never reads a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// Monotonic microseconds of this process: time-outs, waits, back-off.
    pub mono_us: u64,
    /// Unix microseconds, never running backwards within a process: stamps in
    /// records, expiry, rate limits.
    pub wall_us: u64,
}

/// Where an answer goes. Opaque to the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Waiter {
    /// Connection slot and generation of the gateway front.
    pub connection: u64,
    /// Stream index within the connection.
    pub stream: u32,
    /// Request kind ([`protocol::message::kind`]), so that the reply frame can be built.
    pub kind: u8,
    /// Correlation id of the request.
    pub correlation: u64,
}

/// The fields common to every request. The gateway front has already checked signature, gateway
/// identity and address against the merchant directory.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Where the answer goes.
    pub waiter: Waiter,
    /// The merchant.
    pub mch_id: MchId,
    /// Number of the gateway certificate in the configuration.
    pub gateway: u16,
    /// How long the caller waits from `Now`, microseconds; 0: the engine's bound.
    pub wait_us: u64,
    /// The only term in which a forwarded request may execute; 0: any.
    pub term: u64,
    /// Set for requests of the hosted checkout.
    pub checkout: Option<Checkout>,
}

/// A pay request.
#[derive(Clone, Copy, Debug)]
pub struct PayInput<'a> {
    /// Common part.
    pub origin: Origin,
    /// The merchant's number.
    pub out_trade_no: OutTradeNo,
    /// First 16 bytes of SHA-256(mch_id, 0x00, out_trade_no): index key and
    /// the root of the channel numbers (`protocol::channel::order_digest`).
    pub digest: [u8; 16],
    /// Fingerprint of the immutable content (docs/internals/state-machine.md, C1): first 16
    /// bytes of SHA-256 over its encoding.
    pub fingerprint: [u8; 16],
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// How the payer pays.
    pub method: Method,
    /// Where the payer pays.
    pub scene: Scene,
    /// After this no attempt starts, Unix milliseconds.
    pub time_expire_ms: u64,
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// Hash of the payer token (first 8 bytes of SHA-256), for risk rules.
    pub payer_hash: u64,
    /// Hash of the device id; 0 when none was given.
    pub device_hash: u64,
    /// Whether outcome events are wanted.
    pub notify: bool,
    /// What sets it apart from an ordinary payment.
    pub flags: PayFlags,
    /// A valid second signature came with it.
    pub second_signature: bool,
    /// When the caller signed it, by its own clock, Unix milliseconds; 0: unsigned.
    pub signed_ms: u64,
    /// The payer token is one that the deployment does not take.
    pub forbidden_token: bool,
    /// It is a card payment with a card number in a tag, and the deployment rejects those.
    pub forbidden_tags: bool,
    /// Encoded remaining content (notify target, payer token, device id, tags):
    /// kept in the log, not read by the engine.
    pub content: &'a [u8],
}

/// Query, close or reverse.
#[derive(Clone, Copy, Debug)]
pub struct OrderInput {
    /// Common part.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// Query only: ask the channel when in doubt.
    pub refresh: bool,
    /// Query only: it may wait for a change of an open payment.
    pub watch: bool,
    /// Makes the watch a [long poll](protocol::message::LongPoll) that lasts for `origin.wait_us`.
    pub known_state: Option<u8>,
    /// Query only: its rate was taken by [`super::Engine::prepay_query`].
    pub prepaid: bool,
    /// As [`PayInput::signed_ms`].
    pub signed_ms: u64,
    /// A signed cancel also applies to pays that are signed later. No signature covers this.
    pub blocks_order: bool,
}

/// A capture request.
#[derive(Clone, Copy, Debug)]
pub struct CaptureInput {
    /// Common part.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
}

/// A refund request.
#[derive(Clone, Copy, Debug)]
pub struct RefundInput {
    /// Common part.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// The merchant's number of the refund.
    pub out_refund_no: OutRefundNo,
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// Why; may be empty. It is no part of the refund's identity.
    pub reason: WireReason,
    /// The reason contains a card number, and the deployment rejects those for card payments.
    pub card_like_reason: bool,
}

/// A share or a finish.
#[derive(Clone, Debug)]
pub struct ShareInput {
    /// Common part.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// The merchant's ID for it.
    pub out_share_no: OutRefundNo,
    /// Amount, currency and a valid [receiver](protocol::message::Receiver); `None` for a finish.
    pub payout: Option<(Amount, Currency, Box<str>)>,
    /// May be empty, and may differ in a retry.
    pub description: WireReason,
}

/// A query of a refund, or of a share if its waiter has that kind.
#[derive(Clone, Copy, Debug)]
pub struct QueryRefundInput {
    /// Common part.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// Which refund.
    pub out_refund_no: OutRefundNo,
    /// As [`OrderInput::prepaid`].
    pub prepaid: bool,
    /// It may wait for a change of an open refund.
    pub watch: bool,
    /// Makes the watch a [long poll](protocol::message::LongPoll) that lasts for `origin.wait_us`.
    pub known_state: Option<u8>,
}

/// An operator's command, already authenticated and authorised.
#[derive(Clone, Debug)]
pub struct AdminInput {
    /// Ticket of the answer.
    pub ticket: u64,
    /// The operator's certificate name, at most 32 bytes of ASCII.
    pub operator: ShortText,
    /// The command.
    pub command: AdminCommand,
}

/// Operators' commands. Each becomes a record with operator, time, before and after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// Create or replace a merchant.
    PutMerchant {
        /// The record.
        merchant: crate::merchant::Merchant,
        /// How to treat an existing entry.
        existing: crate::Existing,
    },
    /// Change settings and accounts, or create a merchant with them.
    EditSettings(Box<crate::settings::Edit>),
    /// Suspend or resume a merchant.
    SuspendMerchant {
        /// The merchant.
        mch_id: MchId,
        /// The operator's reason.
        note: Note,
        /// `true` suspends: the merchant can make no new payments.
        suspended: bool,
    },
    /// Suspend a merchant for a risk rule. It is refused if the shard has a suspension or a release
    /// that the sender has not read, so that it undoes no release.
    FreezeMerchant {
        /// The merchant.
        mch_id: MchId,
        /// The rule and its figure.
        note: Note,
        /// The last block that the sender has read.
        read: u64,
    },
    /// Name the account that a payment service charges for a merchant.
    PutAccount {
        /// The merchants that the account is for.
        whose: AccountOf,
        /// Kind of the service.
        kind: ShortText,
        /// The account; empty: none.
        account: Box<str>,
    },
    /// Change limits until a given time (Unix milliseconds; 0: permanently).
    ChangeLimits {
        /// The merchant.
        mch_id: MchId,
        /// The changes.
        change: crate::merchant::LimitsChange,
        /// When the previous limits come back; 0: never.
        until_ms: u64,
    },
    /// Let a site lead shards or not. Kept in shard 0, valid for all.
    SetDrained {
        /// Site, from 1.
        site: u8,
        /// It shall not lead.
        drained: bool,
        /// The other sites that can lead, a bit per number. At least one must remain undrained.
        others: u64,
    },
    /// Record a request to add a site to the cluster or remove it. Kept in shard 0, valid for all.
    SetMember {
        /// Site, from 1.
        site: u8,
        /// It shall be a member.
        member: bool,
    },
    /// Send events again that were given up.
    SendEventsAgain(crate::GivenUpEvents),
    /// Query every open attempt and refund at a channel, within its budget.
    AskChannel {
        /// Number.
        channel: u16,
    },
    /// Validate a decision and describe its effect without making it, so that a second operator is
    /// not asked to confirm a decision that would be refused.
    Weigh {
        /// The merchant.
        mch_id: MchId,
        /// The payment.
        out_trade_no: OutTradeNo,
        /// Refund number when the decision is about a refund; else `None`.
        out_refund_no: Option<OutRefundNo>,
        /// The operators' finding about the money.
        word: Word,
        /// The operator's evidence.
        note: Note,
    },
    /// Record a payment link. The response is its time of creation, Unix milliseconds.
    CreateLink(Box<crate::StaffLink>),
    /// Refund a payment for its merchant. The response comes when the refund is durable.
    Refund(Box<crate::StaffRefund>),
    /// Close, capture or finish a payment, or resend its event. The response comes when that is
    /// durable.
    Act(Box<crate::StaffAction>),
    /// Record money that went back outside payswitch, or only describe the effect.
    Returned(Box<crate::Returned>),
    /// Rename a channel's service. Kept by shard 0, valid for all.
    RenameChannel {
        /// Its number.
        channel: u16,
        /// Its name from now on.
        name: ShortText,
    },
    /// Stop a channel's new charges, or let them go on. Kept by shard 0, valid for all.
    DrainChannel {
        /// Its number.
        channel: u16,
        /// It shall get no new charges.
        drained: bool,
    },
    /// Schedule or cancel maintenance windows, all or none. Kept by shard 0, valid for all.
    PlanMaintenance {
        /// The channel's number.
        channel: u16,
        /// `false` cancels them.
        scheduled: bool,
        /// The windows.
        periods: Vec<crate::Period>,
    },
    /// Release the channels that a restore has drained or held, together. Kept by shard 0.
    ReleaseChannels {
        /// Held channels stay held.
        keep_held: bool,
    },
    /// Change the list of lost charges and refunds. Kept by shard 0.
    ImportLost {
        /// The channel that made them.
        channel: u16,
        /// At most [`super::IMPORT_BATCH_MAX`].
        entries: Vec<crate::LostEntry>,
        /// The IDs of those charges that name an order, and its ID.
        names: Vec<(ShortText, OutTradeNo)>,
        /// What the whole list covers.
        periods: Vec<crate::ListPeriod>,
        /// The accounts that need a list, from [`crate::Engine::list_accounts`] of all shards.
        accounts: Vec<String>,
        /// No further batch follows.
        is_complete: bool,
    },
    /// End a channel's restore window. Kept by shard 0.
    FinishRestore {
        /// Its number.
        channel: u16,
    },
    /// Probe an order that has a listed charge. The site sends this by itself.
    Claim {
        /// The merchant.
        mch_id: MchId,
        /// The order.
        out_trade_no: OutTradeNo,
    },
    /// Stop reporting a listed charge as unclaimed. Kept by shard 0.
    DismissCharge {
        /// The channel whose list has it.
        channel: u16,
        /// Its ID in that list.
        id: ShortText,
    },
    /// Decide a MANUAL attempt or refund. Either result is about money and needs a second operator.
    Decide {
        /// The merchant.
        mch_id: MchId,
        /// The payment.
        out_trade_no: OutTradeNo,
        /// Refund number when the decision is about a refund; else `None`.
        out_refund_no: Option<OutRefundNo>,
        /// The operators' finding about the money.
        word: Word,
        /// The second operator.
        second: ShortText,
        /// Evidence, as each of the two describes it.
        notes: Box<[Note; 2]>,
    },
}

/// The merchants that an account is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountOf {
    /// One merchant.
    Merchant(MchId),
    /// All merchants of this shard that have no account of their own.
    Others(u16),
}

/// The operators' finding about the money of a MANUAL attempt or refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// The money moved and counts. Without an amount: the one that the channel reported, or else
    /// the one requested.
    Moved(Option<Amount>),
    /// It moved, goes back to the payer, and the payment is closed.
    GiveBack(Option<Amount>),
    /// It did not move.
    NotMoved,
}

impl std::fmt::Display for Word {
    /// As the options of `payswitch admin decide`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (option, amount) = match self {
            Self::Moved(amount) => ("--moved", amount),
            Self::GiveBack(amount) => ("--give-back", amount),
            Self::NotMoved => ("--not-moved", &None),
        };
        f.write_str(option)?;
        amount.map_or(Ok(()), |amount| write!(f, " --amount {}", amount.minor()))
    }
}

/// One input of the engine.
#[derive(Clone, Debug)]
pub enum Input<'a> {
    /// A pay request. Leader only.
    Pay(PayInput<'a>),
    /// A query. Leader only.
    Query(OrderInput),
    /// A close. Leader only.
    Close(OrderInput),
    /// A reverse. Leader only.
    Reverse(OrderInput),
    /// A capture. Leader only.
    Capture(CaptureInput),
    /// A refund. Leader only.
    Refund(RefundInput),
    /// A share or finish. Leader only. Boxed, so that it does not enlarge every input.
    Share(Box<ShareInput>),
    /// A query of a refund or share. Leader only.
    QueryRefund(QueryRefundInput),
    /// A subscriber of outcome events for these merchants; replaces an earlier
    /// one with the same connection and stream.
    Subscribe {
        /// Where events go.
        waiter: Waiter,
        /// The gateway: it gets events of the merchants it is allowed for.
        gateway: u16,
    },
    /// As `Subscribe`, for the events of all merchants with a stored webhook.
    SubscribeWebhooks {
        /// Where events go.
        waiter: Waiter,
        /// An HTTP API server.
        gateway: u16,
    },
    /// An HTTP API server has made a request to a stored webhook.
    WebhookAttempt(protocol::message::DeliveryAttempt, Option<protocol::message::DeliveryCause>),
    /// A subscription's stream is full, or has drained.
    PauseEvents {
        /// `Waiter::connection`.
        connection: u64,
        /// `Waiter::stream`.
        stream: u32,
        /// It is full.
        paused: bool,
    },
    /// A subscriber is working through a backlog, of any shard.
    EventLag {
        /// Its subscription.
        waiter: Waiter,
        /// How long ago the event was sent that it has just acknowledged.
        lag_us: u64,
    },
    /// A subscription ended, its connection lives on.
    Unsubscribe {
        /// `Waiter::connection`.
        connection: u64,
        /// `Waiter::stream`.
        stream: u32,
    },
    /// A subscriber acknowledged an event. Counts only from the connection and stream of a
    /// subscription whose gateway may receive the event.
    EventAck {
        /// The event.
        event_id: u64,
        /// The subscription that acknowledges it.
        waiter: Waiter,
    },
    /// The site stops: respond to the queries that wait for a change.
    EndWatches,
    /// A gateway connection ended: forget its waiters and subscriptions.
    ConnectionClosed {
        /// `Waiter::connection`.
        connection: u64,
    },
    /// The result of an operation at a channel. Leader only.
    Evidence {
        /// Which operation.
        operation: OperationId,
        /// The result.
        evidence: Evidence,
    },
    /// The result of an operation that a former leader sent.
    Forwarded {
        /// Which operation.
        operation: OperationId,
        /// The result.
        evidence: Evidence,
        /// No former leader has sent another copy of the request.
        is_only_copy: bool,
    },
    /// No operation sent on this channel's link so far will ever be answered on it.
    LinkLost {
        /// Channel number.
        channel: u16,
    },
    /// Which accounts this site can sign for at a payment service.
    ChannelKeys {
        /// Channel number.
        channel: u16,
        /// The verdicts on all of this site's keys.
        verdicts: std::sync::Arc<crate::Verdicts>,
    },
    /// Whether a channel can take requests now (link state, back-pressure).
    ChannelUp {
        /// Channel number.
        channel: u16,
        /// Up or down.
        up: bool,
    },
    /// Whether a payment service answers. One that does not is the last choice of its routes.
    ChannelReached {
        /// Channel number.
        channel: u16,
        /// It answers.
        reached: bool,
    },
    /// How well a channel's requests are served at this site.
    ChannelHealth {
        /// Channel number.
        channel: u16,
        /// Its link's report.
        health: crate::LinkHealth,
    },
    /// This site's routing table from now on.
    Routes(Arc<crate::routing::Routes>),
    /// An operator's command. Leader only.
    Admin(AdminInput),
    /// Time passed: run the timers that are due.
    Tick,
    /// A committed block, in log order, on leaders and followers alike.
    Committed {
        /// Log index of the block.
        index: u64,
        /// Term it was proposed in.
        term: u64,
        /// The block as `Outputs::block` built it.
        block: &'a [u8],
    },
    /// This replica leads the shard from now on in this term: every record
    /// before has been applied.
    Lead {
        /// Term.
        term: u64,
    },
    /// This replica no longer leads.
    StepDown,
}

impl Input<'_> {
    /// The origin of a gateway's request.
    pub fn origin(&self) -> Option<&Origin> {
        match self {
            Self::Pay(pay) => Some(&pay.origin),
            Self::Query(of) | Self::Close(of) | Self::Reverse(of) => Some(&of.origin),
            Self::Capture(of) => Some(&of.origin),
            Self::Refund(of) => Some(&of.origin),
            Self::Share(of) => Some(&of.origin),
            Self::QueryRefund(of) => Some(&of.origin),
            _ => None,
        }
    }

    /// Whether it is about the site, so that the engine of every shard needs it.
    pub fn is_for_all(&self) -> bool {
        matches!(
            self,
            Self::Subscribe { .. }
                | Self::SubscribeWebhooks { .. }
                | Self::Unsubscribe { .. }
                | Self::PauseEvents { .. }
                | Self::EventLag { .. }
                | Self::EndWatches
                | Self::ConnectionClosed { .. }
                | Self::ChannelUp { .. }
                | Self::ChannelReached { .. }
                | Self::ChannelHealth { .. }
                | Self::Routes(_)
                | Self::ChannelKeys { .. }
                | Self::LinkLost { .. }
        )
    }
}
