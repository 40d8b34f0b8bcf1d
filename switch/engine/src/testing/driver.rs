//! Drives one engine in tests, with manual commits, scripted providers and a manual clock.

use crate::config::{ChannelConfig, EngineConfig, Rules};
use crate::input::{
    AccountOf, AdminCommand, AdminInput, Evidence, Input, Now, Operation, OperationId, OrderInput,
    Origin, PayInput, QueryRefundInput, RefundInput, Ruling, Waiter,
};
use crate::merchant::{Limits, LimitsChange, Merchant, MerchantStatus};
use crate::output::{AdminError, Fields, Outputs, ReplyBody, Send};
use crate::record::{ChannelDrain, Record, split_off};
use crate::text::{Note, WireReason};
use crate::{
    Action, CheckpointProgress, Engine, HistoryKey, IfExists, Level, LostEntry, Mutation,
    Namespace, OrderView, RejectKind, RestoreRecord, RestoreStep, StaffAction, digest_of, first_id,
    rows,
};
use protocol::channel::{ChannelStatus, charge_number, order_digest};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText};
use protocol::message::{OrderRef, OrderReply, RefundReply, kind};
use protocol::money::{Amount, Currency};
use std::collections::BTreeMap;

pub const SECOND: u64 = 1_000_000;
pub const START_WALL: u64 = 1_764_000_000 * SECOND;
/// How far the clock must advance before a restore. A restore derives new IDs from the time since
/// the start of 2026, and `START_WALL` is earlier.
pub const RESTORABLE: u64 = 50 * 86_400 * SECOND;

pub fn cny() -> Currency {
    Currency::new(*b"CNY").expect("letters")
}

/// A channel without an adapter that supports retries, queries and reversals.
pub fn channel(id: u16) -> ChannelConfig {
    ChannelConfig {
        id,
        name: format!("channel-{id}"),
        idempotent_pay: true,
        queryable: true,
        reversible: true,
        fence_on_cancel: true,
        max_msg_life_us: 60 * SECOND,
        reply_timeout_us: 5 * SECOND,
        reply_grace_us: 0,
        first_query_after_us: SECOND,
        query_plan_us: vec![SECOND, 2 * SECOND, 4 * SECOND],
        payer_plan_us: vec![10 * SECOND, 30 * SECOND],
        slow_poll_us: 0,
        reverse_after_us: 0,
        authorise_max_us: 0,
        sharing: false,
        share_after_us: 0,
        in_doubt_alarm_us: 60 * SECOND,
        manual_after_us: 7200 * SECOND,
        in_flight_max: 1000,
        bulk_in_flight_max: u32::MAX,
        resolver_per_second: 1000,
        refund_plan_us: Vec::new(),
        rules: Rules::NATIVE,
        provider: None,
        takes_payer_details: false,
    }
}

pub fn config(channels: Vec<ChannelConfig>) -> EngineConfig {
    EngineConfig {
        shard: 3,
        cell: Default::default(),
        sync_wait_us: 10 * SECOND,
        orders_max: 100_000,
        history_cache_us: 200_000,
        verifies_copies: true,
        waiters_per_order_max: 4,
        refunds_per_order_max: 5,
        refund_window_us: 365 * 86_400 * SECOND,
        reverse_window_us: 86_400 * SECOND,
        expire_max_us: 7 * 86_400 * SECOND,
        outbox_max: 1000,
        event_retry_us: 2 * SECOND,
        event_tries_max: 3,
        event_batch_max: 1_024,
        webhook_attempts_max: 1_024,
        leader_change_batch: 512,
        checkout_gateways: Vec::new(),
        utc_offset_min: 0,
        gateways: vec![ShortText::new(b"gw-1").expect("short")],
        default_route: channels.iter().map(|c| c.id).collect(),
        channels,
        routes: Vec::new(),
    }
}

pub fn limits() -> Limits {
    Limits {
        pay_per_minute: 60_000_000,
        query_per_minute: 60_000_000,
        refund_per_minute: 60_000_000,
        burst: 1_000_000,
        daily_cap: 0,
        single_max: 0,
        second_signature_from: 0,
        ..Limits::default()
    }
}

pub fn merchant() -> Merchant {
    Merchant {
        mch_id: mch(),
        status: MerchantStatus::Active,
        keys: Vec::new(),
        gateways: Vec::new(),
        addresses: Vec::new(),
        limits: limits(),
        temporary: Vec::new(),
        suspended: None,
        settings: Default::default(),
    }
}

pub fn short(text: &str) -> ShortText {
    ShortText::new(text.as_bytes()).expect("short")
}

pub fn note(text: &str) -> Note {
    Note::new(text.as_bytes()).expect("short")
}

pub fn mch() -> MchId {
    MchId::parse(b"shop").expect("valid")
}

pub fn no(text: &str) -> OutTradeNo {
    OutTradeNo::parse(text.as_bytes()).expect("valid")
}

/// A provider's response that it charged `amount`.
pub fn success(send: &Send, amount: i64) -> Evidence {
    Evidence::Response {
        status: ChannelStatus::Success,
        detail: 0,
        charge_no: send.request.charge_no,
        amount,
        currency: cny(),
        channel_ref: ShortText::EMPTY,
        discount: None,
    }
}

/// An imported charge or refund that a restore may have lost.
pub fn lost(id: impl Into<ShortText>, is_refund: bool, amount: i64) -> LostEntry {
    LostEntry {
        order: None,
        is_refund,
        id: id.into(),
        amount,
        currency: cny(),
        account: "".into(),
        reference: ShortText::EMPTY,
        is_imported: true,
    }
}

/// An engine with its log, clock and outputs. Its records collect in an open *block* (one Raft
/// entry), and take effect only when the test commits that.
pub struct World {
    pub config: EngineConfig,
    pub engine: Engine,
    pub now: Now,
    pub out: Outputs,
    /// The committed blocks.
    pub log: Vec<Vec<u8>>,
    pub term: u64,
    last_request: u64,
    /// How long the next requests wait for an outcome.
    pub wait_us: u64,
    /// The signing time of the next pay requests, or 0 to leave them unsigned.
    pub signed_ms: u64,
    pub store: Store,
}

/// A stand-in for the site's history, which holds evicted payments.
#[derive(Default)]
pub struct Store {
    states: BTreeMap<u64, Vec<u8>>,
    by_digest: BTreeMap<[u8; 16], u64>,
}

impl Store {
    pub fn put(&mut self, bytes: &[u8]) {
        for (sequence, state) in rows(bytes) {
            self.by_digest.insert(digest_of(state).expect("a row"), sequence);
            self.states.insert(sequence, state.to_vec());
        }
    }

    /// Finds the evicted payment that an input needs, as a real site's worker thread does.
    fn find(&self, engine: &Engine, input: &Input<'_>) -> Option<(u64, &[u8])> {
        let may_contain = |digest: &[u8; 16]| self.by_digest.contains_key(digest);
        let needed = |origin: &Origin, order: &OrderRef, digest: &[u8; 16]| {
            engine.needed_read(&origin.mch_id, order, digest, may_contain)
        };
        let wanted = match input {
            Input::Pay(pay) => {
                needed(&pay.origin, &OrderRef::OutTradeNo(pay.out_trade_no), &pay.digest)
            }
            Input::Query(of) | Input::Close(of) | Input::Reverse(of) => {
                needed(&of.origin, &of.order, &of.digest)
            }
            Input::Capture(of) => needed(&of.origin, &of.order, &of.digest),
            Input::Refund(of) => needed(&of.origin, &of.order, &of.digest),
            Input::Share(of) => needed(&of.origin, &of.order, &of.digest),
            Input::QueryRefund(of) => needed(&of.origin, &of.order, &of.digest),
            Input::Admin(AdminInput { command: AdminCommand::Act(of), .. }) => {
                let digest = order_digest(&of.mch_id, &of.out_trade_no);
                engine.needed_order_read(&of.mch_id, &of.out_trade_no, &digest, may_contain)
            }
            Input::Admin(AdminInput {
                command: AdminCommand::Claim { mch_id, out_trade_no },
                ..
            }) => engine.needed_order_read(
                mch_id,
                out_trade_no,
                &order_digest(mch_id, out_trade_no),
                may_contain,
            ),
            Input::Evidence { operation, .. } => engine.needed_payment_read(operation.sequence),
            _ => None,
        };
        let sequence = match wanted? {
            HistoryKey::Payment(sequence) => sequence,
            HistoryKey::Digest(digest) => *self.by_digest.get(&digest)?,
        };
        Some((sequence, self.states.get(&sequence).expect("what has left memory is stored")))
    }
}

impl World {
    pub fn new() -> Self {
        Self::with(config(vec![channel(1)]))
    }

    pub fn with(config: EngineConfig) -> Self {
        Self::with_mutation(config, None)
    }

    pub fn with_mutation(config: EngineConfig, mutation: Option<Mutation>) -> Self {
        Self::at_level(Level::NEWEST, config, mutation)
    }

    /// A world whose log stays at format level 1, the oldest version of the records.
    pub fn at_level_1(config: EngineConfig) -> Self {
        Self::at_level(Level::FIRST, config, None)
    }

    /// A world whose records are applied by the rules of an older level. Its leader decides by
    /// today's, so use it only for records that the old leader wrote in the same way.
    pub fn at_level(level: Level, config: EngineConfig, mutation: Option<Mutation>) -> Self {
        let mut world = Self::following(config);
        world.engine.mutation = mutation;
        for channel in &mut world.engine.config.channels {
            channel.rules.hashed_refund_ids &= level.survives_restores();
        }
        world.raise(level);
        world.lead();
        if !level.names_channels() {
            world.propose();
        }
        world.put_merchant(merchant());
        world.run_until_idle();
        world
    }

    /// A follower of an empty log.
    pub fn following(config: EngineConfig) -> Self {
        Self {
            engine: Engine::new(config.clone()),
            config,
            now: Now { mono_us: SECOND, wall_us: START_WALL },
            out: Outputs::default(),
            log: Vec::new(),
            term: 1,
            last_request: 0,
            wait_us: 0,
            signed_ms: 0,
            store: Store::default(),
        }
    }

    /// Raises the format level, unless it is already as high.
    pub fn raise(&mut self, level: Level) {
        if self.engine.level() < level {
            Record::Level(level.number(), Namespace::NONE)
                .append(self.now.wall_us, &mut self.out.block);
            assert!(self.commit());
        }
    }

    /// Writes a checkpoint, stores its rows, and evicts as many payments as possible.
    pub fn evict(&mut self) {
        self.engine.begin_checkpoint(&mut |_| {});
        while self.engine.checkpoint_slice(2, &mut |_| {}) == CheckpointProgress::More {}
        self.store.put(&self.engine.take_checkpoint_rows());
        self.engine.on_checkpoint_durable(self.now);
        self.engine.evict(0, u32::MAX, self.now);
    }

    /// Makes the engine the leader, with every channel up.
    pub fn lead(&mut self) {
        self.feed(Input::Lead { term: self.term });
        for channel in 1..=self.config.channels.len() as u16 {
            self.feed(Input::ChannelUp { channel, up: true });
        }
    }

    pub fn put_merchant(&mut self, merchant: Merchant) {
        self.feed(Input::Admin(AdminInput {
            ticket: 1,
            operator: ShortText::new(b"ops").expect("short"),
            command: AdminCommand::PutMerchant { merchant, existing: IfExists::Replaced },
        }));
    }

    /// Sets a merchant's account at WeChat Pay, or the default account.
    pub fn put_account(&mut self, mch_id: Option<MchId>, account: &str) -> Result<String, String> {
        let whose = mch_id.map_or(AccountOf::Others(3), AccountOf::Merchant);
        let kind = ShortText::new(b"wechatpay").expect("short");
        let command = AdminCommand::PutAccount { owner: whose, kind, account: account.into() };
        let operator = ShortText::new(b"ops").expect("short");
        self.feed(Input::Admin(AdminInput { ticket: 3, operator, command }));
        self.run_until_idle();
        self.out.admin.pop().expect("a response").1.map_err(|why| why.to_string())
    }

    /// Changes the limits until `until_ms`, and returns the response.
    pub fn change_limits(&mut self, change: LimitsChange, until_ms: u64) -> Result<String, String> {
        self.feed(Input::Admin(AdminInput {
            ticket: 5,
            operator: ShortText::new(b"ops").expect("short"),
            command: AdminCommand::ChangeLimits { mch_id: mch(), change, until_ms },
        }));
        self.run_until_idle();
        let (ticket, response) = self.out.admin.pop().expect("a response");
        assert_eq!(ticket, 5);
        response.map_err(|why| why.to_string())
    }

    /// Returns the error for a change of limits that must be rejected.
    pub fn rejected_limits(&mut self, change: LimitsChange, until_ms: u64) -> String {
        self.change_limits(change, until_ms).expect_err("a rejection")
    }

    pub fn feed(&mut self, input: Input<'_>) {
        if let Some((sequence, state)) = self.store.find(&self.engine, &input) {
            assert!(self.engine.load_payment(sequence, state, self.now), "it can be read");
        }
        self.engine.handle(input, self.now, &mut self.out).expect("a sound block");
    }

    /// Commits and applies the open block; `false` when it is empty.
    pub fn commit(&mut self) -> bool {
        if self.out.block.is_empty() {
            return false;
        }
        let block = self.propose();
        self.apply(&block);
        true
    }

    /// Takes the open block, as if for consensus. Further records join the next one.
    pub fn propose(&mut self) -> Vec<u8> {
        self.out.block_records = 0;
        std::mem::take(&mut self.out.block)
    }

    /// Commits and applies a block of [`Self::propose`].
    pub fn apply(&mut self, block: &[u8]) {
        self.log.push(block.to_vec());
        self.feed(Input::Committed { index: self.log.len() as u64, term: self.term, block });
    }

    /// Changes the leader. `kept` is whether the open block has reached the new one.
    pub fn hand_over(&mut self, kept: bool) {
        let block = self.propose();
        self.feed(Input::StepDown);
        if kept {
            self.apply(&block);
        }
        self.term += 1;
        self.out.sends.clear();
        self.lead();
        self.run_until_idle();
    }

    /// Commits until nothing is proposed any more.
    pub fn run_until_idle(&mut self) {
        for _ in 0..50 {
            if !self.commit() {
                return;
            }
        }
        panic!("the engine proposes without end");
    }

    /// Advances both clocks, and runs the timers that fall due meanwhile.
    pub fn advance(&mut self, micros: u64) {
        let end = self.now.mono_us + micros;
        for _ in 0..100_000 {
            match self.engine.next_due() {
                Some(due) if due <= end => {
                    self.jump(due.max(self.now.mono_us));
                    let (before, at) = (self.out.sends.len(), self.now.mono_us);
                    let takes_over = self.engine.is_changing_role();
                    self.feed(Input::Tick);
                    self.run_until_idle();
                    let moved = takes_over || self.engine.next_due() != Some(due);
                    if !moved && self.out.sends.len() == before {
                        assert!(at < end || due < end, "time stands still at {due}");
                        self.jump((at + 1000).min(end));
                        if at == end {
                            return;
                        }
                    }
                }
                _ => {
                    self.jump(end);
                    return;
                }
            }
        }
        panic!("ticks without end");
    }

    pub fn jump(&mut self, mono_us: u64) {
        let step = mono_us.saturating_sub(self.now.mono_us);
        self.now.mono_us += step;
        self.now.wall_us += step;
    }

    pub fn origin(&mut self, kind: u8) -> Origin {
        self.last_request += 1;
        let waiter = Waiter { connection: 7, stream: 0, kind, correlation: self.last_request };
        Origin { waiter, mch_id: mch(), gateway: 1, wait_us: self.wait_us, term: 0, checkout: None }
    }

    pub fn pay_input(&mut self, id: &str, minor: i64) -> PayInput<'static> {
        let mut fingerprint = [0; 16];
        fingerprint[..8].copy_from_slice(&minor.to_le_bytes());
        PayInput {
            origin: self.origin(kind::PAY),
            out_trade_no: no(id),
            digest: order_digest(&mch(), &no(id)),
            fingerprint,
            amount: Amount::new(minor).expect("positive"),
            currency: cny(),
            method: Method::Wallet,
            scene: Scene::App,
            time_expire_ms: (self.now.wall_us + 600 * SECOND) / 1000,
            client_ip: [0; 16],
            payer_hash: 1,
            device_hash: 2,
            notify: true,
            flags: Default::default(),
            second_signature: false,
            signed_ms: self.signed_ms,
            forbidden_token: false,
            forbidden_tags: false,
            content: b"content",
        }
    }

    pub fn pay(&mut self, id: &str, minor: i64) -> u64 {
        let pay = self.pay_input(id, minor);
        self.feed(Input::Pay(pay));
        pay.origin.waiter.correlation
    }

    pub fn order_input(&mut self, id: &str, kind: u8) -> OrderInput {
        OrderInput {
            origin: self.origin(kind),
            order: OrderRef::OutTradeNo(no(id)),
            digest: order_digest(&mch(), &no(id)),
            refresh: false,
            watch: false,
            known_state: None,
            rate_counted: false,
        }
    }

    pub fn query(&mut self, id: &str) -> OrderReply {
        let request = self.send_query(id);
        self.order_reply(request).expect("queries of durable payments get a response at once")
    }

    pub fn send_query(&mut self, id: &str) -> u64 {
        let input = self.order_input(id, kind::QUERY);
        self.feed(Input::Query(input));
        input.origin.waiter.correlation
    }

    pub fn close(&mut self, id: &str) -> u64 {
        let input = self.order_input(id, kind::CLOSE);
        self.feed(Input::Close(input));
        input.origin.waiter.correlation
    }

    pub fn reverse(&mut self, id: &str) -> u64 {
        let input = self.order_input(id, kind::REVERSE);
        self.feed(Input::Reverse(input));
        input.origin.waiter.correlation
    }

    pub fn refund(&mut self, id: &str, refund: &str, minor: i64) -> u64 {
        self.refund_with_reason(id, refund, minor, "too small")
    }

    /// `reason` is in its wire form.
    pub fn refund_with_reason(&mut self, id: &str, refund: &str, minor: i64, reason: &str) -> u64 {
        let input = self.refund_input(id, refund, minor, reason);
        self.feed(Input::Refund(input));
        input.origin.waiter.correlation
    }

    pub fn refund_input(
        &mut self,
        id: &str,
        refund: &str,
        minor: i64,
        reason: &str,
    ) -> RefundInput {
        RefundInput {
            origin: self.origin(kind::REFUND),
            order: OrderRef::OutTradeNo(no(id)),
            digest: order_digest(&mch(), &no(id)),
            out_refund_no: OutRefundNo::parse(refund.as_bytes()).expect("valid"),
            amount: Amount::new(minor).expect("positive"),
            currency: cny(),
            reason: WireReason::new(reason.as_bytes()).expect("short"),
            card_like_reason: false,
        }
    }

    pub fn query_refund(&mut self, id: &str, refund: &str) -> RefundReply {
        let request = self.send_refund_query(id, refund);
        self.refund_reply(request).expect("queries of durable refunds get a response at once")
    }

    pub fn send_refund_query(&mut self, id: &str, refund: &str) -> u64 {
        let origin = self.origin(kind::QUERY_REFUND);
        self.feed(Input::QueryRefund(QueryRefundInput {
            origin,
            order: OrderRef::OutTradeNo(no(id)),
            digest: order_digest(&mch(), &no(id)),
            out_refund_no: OutRefundNo::parse(refund.as_bytes()).expect("valid"),
            watch: false,
            known_state: None,
            rate_counted: false,
        }));
        origin.waiter.correlation
    }

    /// Takes the response to a request, if there is one.
    pub fn order_reply(&mut self, correlation: u64) -> Option<OrderReply> {
        match self.take_reply(correlation)?.fields {
            Fields::Order(reply) => Some(reply),
            Fields::Refund(reply) => panic!("a refund reply to an order request: {reply:?}"),
        }
    }

    pub fn refund_reply(&mut self, correlation: u64) -> Option<RefundReply> {
        match self.take_reply(correlation)?.fields {
            Fields::Refund(reply) => Some(reply),
            Fields::Order(reply) => panic!("an order reply to a refund request: {reply:?}"),
        }
    }

    /// As [`Self::order_reply`], with the optional parts.
    pub fn take_reply(&mut self, correlation: u64) -> Option<ReplyBody> {
        let at = self.out.replies.iter().position(|r| r.waiter.correlation == correlation)?;
        Some(self.out.replies.remove(at).body)
    }

    /// Takes the oldest request to a provider, and asserts its operation.
    pub fn sent(&mut self, operation: Operation) -> Send {
        assert!(!self.out.sends.is_empty(), "{operation:?} expected, nothing was sent");
        let send = self.out.sends.remove(0);
        assert_eq!(send.operation.operation, operation);
        send
    }

    pub fn assert_nothing_sent(&self) {
        let sent: Vec<_> = self.out.sends.iter().map(|s| s.operation).collect();
        assert!(sent.is_empty(), "unexpected: {sent:?}");
    }

    /// Responds as the provider, with the request's ID, amount and currency, and commits.
    pub fn respond(&mut self, send: &Send, status: ChannelStatus) {
        self.respond_as(send.operation, send, status, 0);
    }

    /// As [`Self::respond`], but nothing is committed.
    pub fn respond_uncommitted(&mut self, send: &Send, status: ChannelStatus) {
        let amount = if status == ChannelStatus::Success { send.request.amount.minor() } else { 0 };
        let mut evidence = success(send, amount);
        if let Evidence::Response { status: reported, .. } = &mut evidence {
            *reported = status;
        }
        self.feed(Input::Evidence { operation: send.operation, evidence });
    }

    pub fn respond_as(
        &mut self,
        operation: OperationId,
        send: &Send,
        status: ChannelStatus,
        detail: u16,
    ) {
        let evidence = Evidence::Response {
            status,
            detail,
            charge_no: send.request.charge_no,
            amount: if status == ChannelStatus::Success { send.request.amount.minor() } else { 0 },
            currency: cny(),
            channel_ref: ShortText::new(b"ref-1").expect("short"),
            discount: None,
        };
        self.feed(Input::Evidence { operation, evidence });
        self.run_until_idle();
    }

    pub fn evidence(&mut self, operation: OperationId, evidence: Evidence) {
        self.feed(Input::Evidence { operation, evidence });
        self.run_until_idle();
    }

    /// Starts a payment, and returns the charge that was sent.
    pub fn pay_until_sent(&mut self, id: &str, minor: i64) -> Send {
        self.pay(id, minor);
        self.run_until_idle();
        self.sent(Operation::Charge)
    }

    /// The operator anna decides order "a", or one of its refunds, with a second operator.
    pub fn decide(&mut self, refund: Option<&str>, success: bool, second: &str) {
        let decision = if success { Ruling::Moved(None) } else { Ruling::NotMoved };
        self.decide_as(refund, decision, second);
    }

    pub fn decide_as(&mut self, refund: Option<&str>, decision: Ruling, second: &str) {
        let short = |text: &str| ShortText::new(text.as_bytes()).expect("short");
        let out_refund_no = refund.map(|no| OutRefundNo::parse(no.as_bytes()).expect("valid"));
        self.feed(Input::Admin(AdminInput {
            ticket: 9,
            operator: short("anna"),
            command: AdminCommand::Decide {
                mch_id: mch(),
                out_trade_no: no("a"),
                out_refund_no,
                ruling: decision,
                second: short(second),
                notes: Box::new([note("bill of today"), note("ledger")]),
            },
        }));
    }

    /// Runs a payment until it is PAID, and returns its charge.
    pub fn paid(&mut self, id: &str, minor: i64) -> Send {
        let request = self.pay(id, minor);
        self.run_until_idle();
        let send = self.sent(Operation::Charge);
        self.respond(&send, ChannelStatus::Success);
        self.order_reply(request).expect("a response");
        send
    }

    pub fn view(&self, id: &str) -> OrderView {
        self.engine.order_view(&mch(), &no(id)).expect("exists")
    }

    /// Builds a follower from the first `blocks` blocks.
    pub fn replay(&self, blocks: usize) -> Engine {
        let mut engine = Engine::new(self.config.clone());
        engine.mutation = self.engine.mutation;
        let mut out = Outputs::default();
        for (at, block) in self.log[..blocks].iter().enumerate() {
            engine
                .apply(at as u64 + 1, self.term, block, Now::default(), &mut out)
                .expect("a sound block");
        }
        assert!(out.replies.is_empty() && out.sends.is_empty() && out.events.is_empty());
        assert!(out.block.is_empty() && out.alarms.is_empty() && out.admin.is_empty());
        engine
    }

    /// Crashes, and restarts as the leader with only the first `blocks` blocks.
    pub fn crash_at(&mut self, blocks: usize) {
        self.engine = self.replay(blocks);
        self.log.truncate(blocks);
        self.out = Outputs::default();
        self.term += 1;
        self.jump(self.now.mono_us + SECOND);
        self.lead();
        self.run_until_idle();
    }

    /// Starts from a backup of the first `blocks` blocks, with the records that `payswitch recover`
    /// wrote without `--hold` up to version 0.9.0. New transaction IDs start at 5,000.
    pub fn restore_at(&mut self, blocks: usize) {
        self.restore_with_ids(blocks, 5_000);
    }

    /// As [`Self::restore_at`], with new transaction IDs from `first`, which also dates the restore.
    pub fn restore_with_ids(&mut self, blocks: usize, first: u64) {
        self.log.truncate(blocks);
        for record in [Record::Level(5, Namespace::NONE), Record::FirstId(first)] {
            let mut block = Vec::new();
            record.append(self.now.wall_us, &mut block);
            self.log.push(block);
        }
        self.crash_at(self.log.len());
    }

    /// As [`Self::restore_at`], with `--hold`: payments cannot change until operators resume, and
    /// the engine then asks providers about unknown order IDs.
    pub fn restore_with_hold(&mut self, blocks: usize) {
        let (operator, channel) = (ShortText::EMPTY, self.config.channels.len() as u16);
        let held = self.config.channels.iter().filter(|it| it.rules.held_after_restore);
        let mut records = vec![Record::Level(Level::FLOOR.number(), Namespace::NONE)];
        records.extend(held.flat_map(|it| ChannelDrain::hold(it.id)).map(Record::ChannelDrain));
        let backup = self.replay(blocks);
        let step = RestoreStep::Open {
            lost_from_ms: START_WALL / 1000,
            has_sequential_refunds: !backup.level().survives_restores(),
        };
        records.push(Record::Restore(RestoreRecord { operator, channel, step }));
        records.extend(backup.awaiting_markers(self.now.wall_us / 1000).map(Record::Tombstone));
        records.push(Record::FirstId(first_id(self.now.wall_us / 1000).expect("after RESTORABLE")));
        self.log.truncate(blocks);
        for record in records {
            let mut block = Vec::new();
            record.append(self.now.wall_us, &mut block);
            self.log.push(block);
        }
        self.crash_at(self.log.len());
        // A site learns of restores from shard 0, and the test's only shard stands in for it.
        self.engine.site.shard0.newest_restore = self.engine.newest_restore();
    }

    /// Commits an operator's command, and returns the response.
    pub fn command(&mut self, command: AdminCommand) -> Result<String, String> {
        let operator = ShortText::new(b"anna").expect("short");
        self.feed(Input::Admin(AdminInput { ticket: 7, operator, command }));
        self.run_until_idle();
        self.out.admin.pop().expect("a response").1.map_err(|why| why.to_string())
    }

    /// Submits a staff action as the operator mei.
    pub fn request_action(&mut self, id: &str, action: Action) {
        let request = StaffAction { mch_id: mch(), out_trade_no: no(id), action };
        let (operator, command) =
            (ShortText::new(b"mei").expect("short"), AdminCommand::Act(request.into()));
        self.out.admin.clear();
        self.feed(Input::Admin(AdminInput { ticket: 7, operator, command }));
    }

    /// Submits and commits a staff action.
    pub fn act(&mut self, id: &str, action: Action) -> Result<(), RejectKind> {
        self.request_action(id, action);
        self.run_until_idle();
        self.out.admin.pop().expect("a response").1.map(drop).map_err(|why| match why {
            AdminError::Rejected(rejection) => rejection.kind,
            AdminError::NotLeader => panic!("it does not lead"),
        })
    }

    /// The dump of the open block.
    pub fn proposed_json(&self) -> String {
        let mut json = String::new();
        let records = crate::record::Records::new(&self.out.block).expect("a block");
        records.for_each(|record| record.expect("a record").to_json(&mut json));
        json
    }

    /// Gives each record its own block, as the smallest log writes would.
    pub fn split_log(&mut self) {
        for mut block in std::mem::take(&mut self.log) {
            while !block.is_empty() {
                let mut rest = Vec::new();
                split_off(&mut block, 0, &mut rest);
                self.log.push(std::mem::replace(&mut block, rest));
            }
        }
    }

    /// Asserts that replaying the log yields the leader's state.
    pub fn assert_follower_agrees(&self) {
        assert!(self.out.block.is_empty(), "compare only when nothing is proposed");
        let follower = self.replay(self.log.len());
        assert_eq!(self.engine.state_hash(), follower.state_hash());
    }
}

pub fn charge_no(id: &str, attempt: u8) -> protocol::id::ChannelNo {
    charge_number(&order_digest(&mch(), &no(id)), attempt)
}

/// Imports a provider's list of the transactions that a restore may have lost, for all time.
pub fn full_import(channel: u16, entries: Vec<LostEntry>) -> AdminCommand {
    let (provider, account) = (format!("channel {channel}"), String::new());
    let periods = vec![crate::ListPeriod { provider, account, from_ms: 0, to_ms: u64::MAX }];
    let (names, accounts) = Default::default();
    AdminCommand::ImportLost {
        channel,
        entries,
        order_ids: names,
        periods,
        accounts,
        is_complete: true,
    }
}
