//! The engine's inputs. They are plain values: the runtime builds them from frames, channel replies
//! and operator requests. A field `digest` is the hash of merchant ID and order ID, by which
//! payments are indexed.

pub use switch_contract::{
    Discount, Evidence, Obstacle, Operation, OperationId, Phase, StoreProfile, query_wait_max_us,
};

use crate::order::PayFlags;
use crate::text::{Note, WireReason};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::message::{Checkout, OrderRef};
use protocol::money::{Amount, Currency};
use std::sync::Arc;

/// The current time, as supplied by the runtime. The engine never reads a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// Monotonic microseconds of this process: time-outs, waits, back-off.
    pub mono_us: u64,
    /// Unix microseconds, never running backwards within a process: timestamps in records, expiry,
    /// rate limits.
    pub wall_us: u64,
}

/// The return address of a request. It is opaque to the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Waiter {
    /// The slot and generation of the gateway's connection.
    pub connection: u64,
    /// Stream index within the connection.
    pub stream: u32,
    /// The request's kind ([`protocol::message::kind`]), from which the reply frame is built.
    pub kind: u8,
    /// The correlation ID of the request.
    pub correlation: u64,
}

/// The fields common to every request. The site has already checked the signature, gateway identity
/// and address against the merchant directory.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Where the response goes.
    pub waiter: Waiter,
    /// The merchant.
    pub mch_id: MchId,
    /// The gateway's ID: the position of its certificate in the configuration.
    pub gateway: u16,
    /// How long the caller waits from `Now`, in microseconds, or 0 for the engine's maximum.
    pub wait_us: u64,
    /// The only Raft term in which a request from another site may execute, or 0 for any.
    pub term: u64,
    /// Set for requests of the hosted checkout.
    pub checkout: Option<Checkout>,
}

/// A pay request.
#[derive(Clone, Copy, Debug)]
pub struct PayInput<'a> {
    /// The fields common to all requests.
    pub origin: Origin,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// First 16 bytes of SHA-256(mch_id, 0x00, out_trade_no): the index key, from which charge IDs
    /// derive (`protocol::channel::order_digest`).
    pub digest: [u8; 16],
    /// The hash of the immutable content, which a retry must match: the first 16 bytes of SHA-256.
    pub fingerprint: [u8; 16],
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// How the payer pays.
    pub method: Method,
    /// Where the payer pays.
    pub scene: Scene,
    /// The time after which no attempt starts, in Unix milliseconds.
    pub time_expire_ms: u64,
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// Hash of the payer token (first 8 bytes of SHA-256), for risk rules.
    pub payer_hash: u64,
    /// Hash of the device id; 0 when none was given.
    pub device_hash: u64,
    /// Whether outcome events are wanted.
    pub notify: bool,
    /// Marks special payments, such as authorisations.
    pub flags: PayFlags,
    /// Whether the request has a valid second signature, which large amounts may require.
    pub second_signature: bool,
    /// The caller's time of signing, in Unix milliseconds, or 0 if the request is unsigned.
    pub signed_ms: u64,
    /// Whether the deployment forbids this kind of payer token.
    pub forbidden_token: bool,
    /// Whether a card payment has a card number in a tag, and the deployment forbids that.
    pub forbidden_tags: bool,
    /// The remaining fields, encoded as in the log: notify target, payer token, device ID and tags.
    pub content: &'a [u8],
}

/// A query, close or reverse request.
#[derive(Clone, Copy, Debug)]
pub struct OrderInput {
    /// The fields common to all requests.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// Whether a query also queries the channel if the payment is in doubt.
    pub refresh: bool,
    /// Whether a query may wait for an open payment to change.
    pub watch: bool,
    /// The state that the caller last saw. It makes the watch a [long
    /// poll](protocol::message::LongPoll) that lasts for `origin.wait_us`.
    pub known_state: Option<u8>,
    /// Whether [`super::Engine::admit_query`] has counted this query towards the rate limit, or it
    /// is exempt.
    pub rate_counted: bool,
}

/// A capture request.
#[derive(Clone, Copy, Debug)]
pub struct CaptureInput {
    /// The fields common to all requests.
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
    /// The fields common to all requests.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// The refund ID.
    pub out_refund_no: OutRefundNo,
    /// Amount.
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// The merchant's reason. It may be empty, and may differ in a retry.
    pub reason: WireReason,
    /// Whether the reason has a card number, and the deployment forbids that for card payments.
    pub card_like_reason: bool,
}

/// A profit-sharing request: a *share* pays a receiver, and a *finish* unfreezes the rest.
#[derive(Clone, Debug)]
pub struct ShareInput {
    /// The fields common to all requests.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// The merchant's ID for the share or finish.
    pub out_share_no: OutRefundNo,
    /// Amount, currency and a valid [receiver](protocol::message::Receiver); `None` for a finish.
    pub payout: Option<(Amount, Currency, Box<str>)>,
    /// May be empty, and may differ in a retry.
    pub description: WireReason,
}

/// A query of a refund, or of a share if its waiter has that kind.
#[derive(Clone, Copy, Debug)]
pub struct QueryRefundInput {
    /// The fields common to all requests.
    pub origin: Origin,
    /// Which payment.
    pub order: OrderRef,
    /// `order_digest`, when the payment is named by `out_trade_no`; else zero.
    pub digest: [u8; 16],
    /// Which refund.
    pub out_refund_no: OutRefundNo,
    /// As [`OrderInput::rate_counted`].
    pub rate_counted: bool,
    /// Whether the query may wait for an open refund to change.
    pub watch: bool,
    /// As [`OrderInput::known_state`].
    pub known_state: Option<u8>,
}

/// An operator's command, already authenticated and authorised.
#[derive(Clone, Debug)]
pub struct AdminInput {
    /// The ID that matches the response to this command.
    pub ticket: u64,
    /// The operator's certificate name, at most 32 bytes of ASCII.
    pub operator: ShortText,
    /// The command.
    pub command: AdminCommand,
}

/// The merchants of `[[webhooks]]` entries, with the ID of the gateway that has announced them.
pub type FileWebhooks = Vec<(u16, protocol::message::WebhookMerchants)>;

/// An operator's command. Each is logged with its operator, its time and the change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminCommand {
    /// Create or replace a merchant.
    PutMerchant {
        /// The merchant's new entry.
        merchant: crate::merchant::Merchant,
        /// How to treat an existing entry.
        existing: crate::IfExists,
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
    /// Suspend a merchant for a risk rule. The command is rejected if the shard has a suspension or
    /// release that the sender has not read, so that it cannot undo a release.
    FreezeMerchant {
        /// The merchant.
        mch_id: MchId,
        /// The rule and its measured value.
        note: Note,
        /// The index of the last log block that the sender has read.
        read_index: u64,
    },
    /// Set a merchant's account at a provider.
    PutAccount {
        /// The merchants that the account is for.
        owner: AccountOf,
        /// The set of accounts: the kind of provider, optionally followed by `:SET`.
        kind: ShortText,
        /// The account, or empty to remove it.
        account: Box<str>,
    },
    /// Change a merchant's limits, temporarily or permanently.
    ChangeLimits {
        /// The merchant.
        mch_id: MchId,
        /// The changes.
        change: crate::merchant::LimitsChange,
        /// When the previous limits return, in Unix milliseconds, or 0 for never.
        until_ms: u64,
    },
    /// Drain or undrain a site. Shard 0 logs this for all shards.
    SetDrained {
        /// Site, from 1.
        site: u8,
        /// Whether the site is barred from leading.
        drained: bool,
        /// The other sites that can lead, one bit per site ID. One must remain undrained.
        others: u64,
    },
    /// Request that a site be added or removed. Shard 0 logs this for all shards.
    SetMember {
        /// Site, from 1.
        site: u8,
        /// `true` adds the site, and `false` removes it.
        member: bool,
    },
    /// Resend events that were given up.
    ResendEvents(crate::GivenUpEvents),
    /// Query every open attempt and refund at a channel, within its budget.
    QueryChannel {
        /// The channel's ID.
        channel: u16,
    },
    /// Validate a decision and describe its effect without making it, so that a second operator is
    /// not asked to confirm a decision that would be rejected.
    PreviewDecision {
        /// The merchant.
        mch_id: MchId,
        /// The payment.
        out_trade_no: OutTradeNo,
        /// The refund ID, if the decision is about a refund.
        out_refund_no: Option<OutRefundNo>,
        /// The operators' ruling on whether the money moved.
        ruling: Ruling,
    },
    /// Record a payment link. The response is its time of creation, Unix milliseconds.
    CreateLink(Box<crate::StaffLink>),
    /// Refund a payment for its merchant. The response comes when the refund is durable.
    Refund(Box<crate::StaffRefund>),
    /// Close, capture or finish a payment, or resend its event. The response comes when that is
    /// durable.
    Act(Box<crate::StaffAction>),
    /// Record a refund that was made outside payswitch, or only describe the effect.
    ExternalRefund(Box<crate::ExternalRefundInput>),
    /// Rename a channel. Shard 0 logs this for all shards.
    RenameChannel {
        /// The channel's ID.
        channel: u16,
        /// The new name.
        name: ShortText,
    },
    /// Stop or resume a channel's new charges. Shard 0 logs this for all shards.
    DrainChannel {
        /// The channel's ID.
        channel: u16,
        /// Whether the channel is barred from new charges.
        drained: bool,
    },
    /// Schedule or cancel maintenance windows, atomically. Shard 0 logs this for all shards.
    PlanMaintenance {
        /// The channel's ID.
        channel: u16,
        /// `true` schedules the windows, and `false` cancels them.
        scheduled: bool,
        /// The windows.
        periods: Vec<crate::Period>,
    },
    /// End the hold after a restore. Channels that cannot recognise a retry (UnionPay, cards) stay
    /// held until they are finished. Kept by shard 0.
    ResumeRestore,
    /// Change the list of charges and refunds that a restore may have lost. Kept by shard 0.
    ImportLost {
        /// The channel that made them.
        channel: u16,
        /// At most [`super::IMPORT_BATCH_MAX`].
        entries: Vec<crate::LostEntry>,
        /// Pairs of charge ID and order ID, for the charges that name their order.
        order_ids: Vec<(ShortText, OutTradeNo)>,
        /// The periods that the whole list covers.
        periods: Vec<crate::ListPeriod>,
        /// The accounts that need a list, from [`crate::Engine::list_accounts`] of all shards.
        accounts: Vec<String>,
        /// Whether this is the last batch.
        is_complete: bool,
    },
    /// End a channel's restore window, and so its checks for lost payments. Kept by shard 0.
    FinishRestore {
        /// The channel's ID.
        channel: u16,
    },
    /// Query the provider about an order whose charge is listed as lost. Sites send this.
    Claim {
        /// The merchant.
        mch_id: MchId,
        /// The order.
        out_trade_no: OutTradeNo,
    },
    /// Stop reporting that a listed lost charge has no payment. Kept by shard 0.
    DismissCharge {
        /// The channel whose list has the charge.
        channel: u16,
        /// The charge's ID in that list.
        id: ShortText,
    },
    /// Decide a MANUAL attempt or refund. Every ruling needs two operators.
    Decide {
        /// The merchant.
        mch_id: MchId,
        /// The payment.
        out_trade_no: OutTradeNo,
        /// The refund ID, if the decision is about a refund.
        out_refund_no: Option<OutRefundNo>,
        /// The operators' ruling on whether the money moved.
        ruling: Ruling,
        /// The second operator.
        second: ShortText,
        /// The evidence of each of the two operators.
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

/// The operators' ruling on whether the money of a MANUAL attempt or refund moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The money moved, and the result stands. The amount defaults to the one that the channel
    /// reported, or else to the one requested.
    Moved(Option<Amount>),
    /// The money moved and is refunded to the payer. The payment is closed.
    Refund(Option<Amount>),
    /// The money did not move.
    NotMoved,
}

impl std::fmt::Display for Ruling {
    /// Formats the ruling as options of `payswitch admin decide`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (option, amount) = match self {
            Self::Moved(amount) => ("--moved", amount),
            Self::Refund(amount) => ("--give-back", amount),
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
    /// Subscribes to outcome events. Replaces any subscription on the same connection and stream.
    Subscribe {
        /// Where events go.
        waiter: Waiter,
        /// The gateway, which gets the events of the merchants that it may act for.
        gateway: u16,
    },
    /// As `Subscribe`, for the events of all merchants with a stored webhook.
    SubscribeWebhooks {
        /// Where events go.
        waiter: Waiter,
        /// An HTTP API server.
        gateway: u16,
    },
    /// The merchants that the gateways have `[[webhooks]]` entries for, from now on.
    FileWebhooks(Arc<FileWebhooks>),
    /// An HTTP API server has made a request to a stored webhook.
    WebhookAttempt(protocol::message::DeliveryAttempt, Option<protocol::message::DeliveryCause>),
    /// A subscription's stream is full, or has drained.
    PauseEvents {
        /// `Waiter::connection`.
        connection: u64,
        /// `Waiter::stream`.
        stream: u32,
        /// Whether the stream is full.
        paused: bool,
    },
    /// A subscriber is working through a backlog, of any shard.
    EventLag {
        /// Its subscription.
        waiter: Waiter,
        /// The microseconds since the event that it has just acknowledged was sent.
        lag_us: u64,
    },
    /// A subscription has ended, but its connection stays open.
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
    /// The site is stopping: respond to the queries that wait for a change.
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
        /// Whether it is certain that no former leader has sent another copy of the request.
        is_only_copy: bool,
    },
    /// The channel's link (its connection) is lost, so no outstanding request gets a response.
    LinkLost {
        /// The channel's ID.
        channel: u16,
    },
    /// Which accounts this site can sign for at a provider.
    ChannelKeys {
        /// The channel's ID.
        channel: u16,
        /// The results of checking all of this site's keys.
        verdicts: std::sync::Arc<crate::KeyVerdicts>,
    },
    /// Whether a channel can take requests now (link state, back-pressure).
    ChannelUp {
        /// The channel's ID.
        channel: u16,
        /// Up or down.
        up: bool,
    },
    /// Whether a provider is reachable. An unreachable one is the last choice of its routes.
    ChannelReached {
        /// The channel's ID.
        channel: u16,
        /// Whether the provider responds.
        reached: bool,
    },
    /// How well a channel's requests are served at this site.
    ChannelHealth {
        /// The channel's ID.
        channel: u16,
        /// The report of the channel's link.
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

    /// Whether the input concerns the whole site, so that every shard's engine needs it.
    pub fn is_for_all(&self) -> bool {
        matches!(
            self,
            Self::Subscribe { .. }
                | Self::SubscribeWebhooks { .. }
                | Self::FileWebhooks(_)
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
