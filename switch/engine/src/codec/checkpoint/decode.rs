//! Loads a checkpoint; "restore" here does not mean a restore from a backup. Every length, value
//! and reference is validated, so that only a complete and unaltered checkpoint is accepted.
//! "Level" means the format level.

use super::{CHUNK_BYTES_MAX, HASHED_LEN, HEADER_LEN, Kind, MAGIC, chunk_hash};
use crate::collections::NIL;
use crate::merchant::{Merchant, Suspension, TemporaryLimits};
use crate::order::{
    Attempt, AttemptState, CancelCause, Class, EarlierAttempt, FollowUp, FollowUpKind,
    FollowUpLive, Live, Order, PayFlags, Purchase, stored_reason,
};
use crate::record::{Body, read_channel_name, read_extra_limits, read_limits, read_merchant};
use crate::settings::Settings;
use crate::state::merchants::daily::{DailySum, DailyTotals, Sum, Sums};
use crate::state::orders::context::ContextFlags;
use crate::state::{
    AccountNames, Accounts, Entry, Gcra, IDS_END, Ids, Replicated, State, Stored, Tombstone,
    Traces, UndeliveredEvent, Usage, oldest_held,
};
use crate::{ChannelNames, Drains, Engine, EngineConfig, Level, Namespace};
use protocol::code::{Method, OrderState, RefundState, Scene};
use protocol::id::{OutRefundNo, OutTradeNo};
use protocol::message::Offer;
use protocol::money::Currency;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Transaction IDs have fifteen digits for the payment's sequence.
const PAYMENTS_MAX: u64 = 1_000_000_000_000_000;

/// Why a checkpoint is rejected. No part of a rejected checkpoint is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// A chunk has no valid header, or its length differs from that in the header.
    #[error("checkpoint chunk {chunk} is truncated, too long or malformed")]
    Chunk {
        /// The chunk's index, from 0.
        chunk: u32,
    },
    /// A version that this program does not know.
    #[error("the checkpoint has the unsupported format version {0}")]
    Version(u16),
    /// A chunk of another shard, or with another log index than the earlier chunks.
    #[error("chunk {chunk} belongs to another checkpoint")]
    Foreign {
        /// The chunk's index.
        chunk: u32,
    },
    /// A chunk's index or hash does not continue the chain of the earlier chunks.
    #[error("checkpoint chunk {chunk} is corrupt or out of order")]
    Altered {
        /// The chunk's index.
        chunk: u32,
    },
    /// An invalid item.
    #[error("checkpoint chunk {chunk} contains an unreadable entry")]
    Item {
        /// The chunk's index.
        chunk: u32,
    },
    /// The end chunk is missing, or came before all payments and merchants.
    #[error("the checkpoint is incomplete")]
    Incomplete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Head,
    Items,
    Ended,
    Failed,
}

/// Rebuilds a shard's state from a checkpoint, chunk by chunk.
pub struct Restore {
    config: EngineConfig,
    state: Replicated,
    stage: Stage,
    next_chunk: u32,
    hash: [u8; 32],
    /// The number of merchants that the checkpoint's head announces.
    merchant_count: u32,
    /// The number of payments ever begun. Up to level 3 the checkpoint holds all of them.
    payments: u64,
    /// The sequences of the payments that the checkpoint holds, from level 4 on.
    open: BTreeSet<u64>,
}

/// Reads the mask of provider IDs from a first chunk, for readers that have no configuration.
pub fn checkpoint_namespace(first_chunk: &[u8]) -> Option<Namespace> {
    /// The length in bytes of the head item at format level 1.
    const FIXED_LEN: usize = 44;
    let level = Level::known(Body(first_chunk.strip_prefix(&MAGIC)?).u16()?)?;
    if !level.has_namespace() {
        return Some(Namespace::NONE);
    }
    Body(first_chunk.get(HEADER_LEN + FIXED_LEN..)?).array().map(Namespace::from_bytes)
}

impl Restore {
    /// Creates an empty state that expects the first chunk.
    pub fn new(config: EngineConfig) -> Self {
        let (state, stage, open) = (Replicated::new(&config), Stage::Head, BTreeSet::new());
        Self {
            config,
            state,
            stage,
            next_chunk: 0,
            hash: [0; 32],
            merchant_count: 0,
            payments: 0,
            open,
        }
    }

    /// Validates and loads the next chunk.
    ///
    /// # Errors
    /// [`RestoreError`]; all later calls fail too.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        let result = self.load_chunk(chunk);
        match result {
            Ok(()) => self.next_chunk += 1,
            Err(_) => self.stage = Stage::Failed,
        }
        result
    }

    /// The shard being restored.
    pub fn shard(&self) -> u16 {
        self.config.shard
    }

    /// Whether the last chunk has been loaded.
    pub fn is_complete(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// The restored engine.
    ///
    /// # Errors
    /// [`RestoreError::Incomplete`] unless the last chunk has been loaded.
    pub fn finish(self) -> Result<Engine, RestoreError> {
        self.is_complete().then_some(()).ok_or(RestoreError::Incomplete)?;
        let stored = match self.state.level.evicts() {
            true => Stored::all_but(self.open, self.payments + 1),
            false => Stored::empty(),
        };
        let mut engine = Engine::with_state(self.config, State::new(self.state, stored));
        engine.recheck_channels();
        Ok(engine)
    }

    fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        let index = self.next_chunk;
        let (header, body) =
            chunk.split_first_chunk::<HEADER_LEN>().ok_or(RestoreError::Chunk { chunk: index })?;
        let mut fields = Body(&header[..HASHED_LEN]);
        let read = (|| {
            let magic = fields.array::<4>()?;
            let version = fields.u16()?;
            let [kind, zero] = fields.array()?;
            let (shard, zeros) = (fields.u16()?, fields.u16()?);
            let (nth, applied) = (fields.u32()?, fields.u64()?);
            let (bytes, items) = (fields.u32()?, fields.u32()?);
            (magic == MAGIC)
                .then_some((version, kind, zero, shard, zeros, nth, applied, bytes, items))
        })();
        let Some((version, kind, zero, shard, zeros, nth, applied, bytes, items)) = read else {
            return Err(RestoreError::Chunk { chunk: index });
        };
        let level = Level::known(version).ok_or(RestoreError::Version(version))?;
        if bytes as usize != body.len() || chunk.len() > CHUNK_BYTES_MAX || zero != 0 || zeros != 0
        {
            return Err(RestoreError::Chunk { chunk: index });
        }
        let first = self.stage == Stage::Head;
        let follows = (level, applied) == (self.state.level, self.state.applied);
        if shard != self.config.shard || !first && !follows {
            return Err(RestoreError::Foreign { chunk: index });
        }
        let hash = chunk_hash(&self.hash, chunk);
        if nth != index || hash != header[HASHED_LEN..] {
            return Err(RestoreError::Altered { chunk: index });
        }
        (self.hash, self.state.applied, self.state.level) = (hash, applied, level);
        self.state.last_suspension = applied;
        self.read_items(kind, items, body)
    }

    fn read_items(&mut self, kind: u8, items: u32, body: &[u8]) -> Result<(), RestoreError> {
        let bad = RestoreError::Item { chunk: self.next_chunk };
        let mut b = Body(body);
        let is_kind = |of: Kind| kind == of as u8;
        let mut each = |this: &mut Self, read: fn(&mut Self, &mut Body<'_>) -> Option<()>| {
            (0..items).try_for_each(|_| read(this, &mut b)).ok_or(bad)
        };
        match self.stage {
            Stage::Head if is_kind(Kind::Head) && items == 1 => {
                each(self, Self::read_head)?;
                self.stage = Stage::Items;
            }
            Stage::Items if is_kind(Kind::Window) && self.state.level.has_restore_windows() => {
                each(self, |this, b| this.state.read_window(b))?
            }
            Stage::Items if is_kind(Kind::Keys) && self.state.level.has_provider_keys() => {
                each(self, |this, b| this.state.keys.read_account(b))?
            }
            Stage::Items if is_kind(Kind::Merchants) => each(self, Self::load_merchant)?,
            Stage::Items if is_kind(Kind::Tombstones) => each(self, Self::load_tombstone)?,
            Stage::Items if is_kind(Kind::Payments) => each(self, Self::load_payment)?,
            Stage::Items if is_kind(Kind::GivenUp) => each(self, Self::load_given_up_event)?,
            Stage::Items if is_kind(Kind::End) && items == 0 => {
                let merchants = self.state.merchants.entries().len();
                if self.state.orders.committed - 1 != self.payments
                    || merchants != self.merchant_count as usize
                {
                    return Err(RestoreError::Incomplete);
                }
                self.state.outbox.finish_restore();
                self.stage = Stage::Ended;
            }
            _ => return Err(bad),
        }
        if b.0.is_empty() { Ok(()) } else { Err(bad) }
    }

    fn read_head(&mut self, b: &mut Body<'_>) -> Option<()> {
        self.payments = b.u64().filter(|payments| *payments < PAYMENTS_MAX)?;
        self.merchant_count = b.u32()?;
        let counters = &mut self.state.counters;
        counters.ignored_records = b.u64()?;
        counters.manual_attempts = b.u64()?;
        counters.manual_follow_ups = b.u64()?;
        self.state.drained_sites = b.u64()?;
        if self.state.level.has_namespace() {
            self.state.orders.namespace = Namespace::from_bytes(b.array()?);
        }
        if self.state.level.records_links() {
            self.state.counters.markers = b.u64().filter(|count| *count <= self.payments)?;
        }
        if self.state.level.remembers_forced_removals() {
            self.state.forced_out = b.u64()?;
        }
        if self.state.level.lists_given_up_events() {
            self.state.outbox.given_up_total = b.u64()?;
        }
        if self.state.level.names_channels() {
            let mut names = ChannelNames::default();
            for _ in 0..b.u16()? {
                read_channel_name(b).filter(|name| names.push(*name))?;
            }
            self.state.channel_names = Arc::new(names);
        }
        if self.state.level.has_accounts() {
            self.state.default_accounts = read_accounts(b)?;
        }
        if self.state.level.survives_restores() {
            self.state.ids = Ids::read(b)?;
        }
        if self.state.level.drains_channels() {
            self.state.drains = Arc::new(Drains::read(self.state.level, b)?);
        }
        if self.state.level.dates_unlisted_losses() {
            Arc::make_mut(&mut self.state.restore).unlisted_from_ms = b.u64()?;
        }
        if self.state.level.has_cards() {
            self.state.traces = Traces::read(self.state.level, b)?;
        }
        if self.state.level.has_settings() {
            self.state.settings = Settings::read(b)?;
        }
        if self.state.level.evicts() {
            self.state.orders.begin_at(self.payments + 1);
        }
        Some(())
    }

    fn load_merchant(&mut self, b: &mut Body<'_>) -> Option<()> {
        let by_currency = self.state.level.has_currency_limits();
        let mut merchant = read_merchant(b)?;
        if by_currency {
            read_temporary(b, &mut merchant)?;
            if b.flag()? {
                let (operator, note, since_ms) = (b.short()?, b.note()?, b.u64()?);
                merchant.suspended = Some(Box::new(Suspension { operator, note, since_ms }));
            }
        } else if b.flag()? {
            let limits = std::mem::replace(&mut merchant.limits, read_limits(b)?);
            merchant.temporary.push(TemporaryLimits { until_ms: b.u64()?, limits });
        }
        let applied = Usage {
            pay: Gcra { tat_ns: b.u64()? },
            refund: Gcra { tat_ns: b.u64()? },
            daily: if by_currency {
                DailyTotals::ByCurrency(read_sums(b)?)
            } else {
                DailyTotals::Combined(DailySum { day: b.u64()?, sum: b.i64()? })
            },
        };
        let mut entry = Entry::restored(merchant, applied);
        if self.state.level.has_accounts() {
            entry.accounts = read_accounts(b)?;
        }
        if self.state.level.has_settings() {
            entry.merchant.settings = Settings::read(b)?;
        }
        self.state.merchants.add(entry)
    }

    fn load_tombstone(&mut self, b: &mut Body<'_>) -> Option<()> {
        let digest = b.array()?;
        let tombstone = Tombstone {
            merchant: b.u32()?,
            signed_ms: b.u64()?,
            since_ms: b.u64()?,
            until_ms: b.u64()?,
        };
        let valid = (tombstone.merchant as usize) < self.state.merchants.entries().len()
            && self.state.tombstones.last().is_none_or(|last| *last < digest)
            && self.state.orders.resident_count() == 0;
        valid.then(|| self.state.tombstones.put(digest, tombstone))
    }

    fn load_payment(&mut self, b: &mut Body<'_>) -> Option<()> {
        let level = self.state.level;
        if level.evicts() {
            let sequence = b.u64()?;
            let follows = self.open.last().is_none_or(|last| *last < sequence);
            (follows && (1..=self.payments).contains(&sequence)).then_some(())?;
            self.open.insert(sequence);
            return self.state.read_payment(b, sequence, level);
        }
        let sequence = self.state.orders.committed;
        (sequence <= self.payments).then_some(())?;
        self.state.read_payment(b, sequence, level)?;
        self.state.orders.committed += 1;
        Some(())
    }

    fn load_given_up_event(&mut self, b: &mut Body<'_>) -> Option<()> {
        let payment = b.u64()?;
        let order = self.state.orders.committed(payment)?;
        let refunds = self.state.committed_follow_ups(payment);
        let event = read_event(b, payment, order, &refunds, self.state.level)?;
        let valid = self.state.level.lists_given_up_events()
            && (1..=order.events).contains(&event.ordinal)
            && self.state.outbox.restore_given_up(event);
        valid.then_some(())
    }
}

impl Replicated {
    /// Reads a payment into memory: the next in sequence, or one that is not in memory.
    pub(crate) fn read_payment(
        &mut self,
        b: &mut Body<'_>,
        sequence: u64,
        level: Level,
    ) -> Option<()> {
        let mut order = read_order(b, level)?;
        let marker = if order.is_marker() { Some(read_marker(b, level)?) } else { None };
        let merchant_count = self.merchants.entries().len();
        let valid = (order.merchant as usize) < merchant_count
            && order.amount > 0
            && order.refunded >= 0
            && order.reserved >= 0;
        let (orders, accounts) = (&mut self.orders, &mut self.accounts);
        if !valid || orders.find(&order.digest, order.merchant, &order.out_trade_no).is_some() {
            return None;
        }
        let attempts = b.u8().filter(|count| *count > 0)?;
        for ordinal in 1..attempts {
            let (attempt, None, None) = read_attempt(b, ordinal, level, accounts)? else {
                return None;
            };
            let earlier = EarlierAttempt { attempt, next: order.earlier };
            order.earlier = orders.earlier.insert(earlier);
        }
        let (newest, offer, purchase) = read_attempt(b, attempts, level, accounts)?;
        order.attempt = newest;
        if let Some(offer) = offer {
            self.offers.insert(sequence, offer);
        }
        if order.refunded.checked_add(order.reserved)? > order.effective_amount() {
            return None;
        }
        let events = order.events;
        if let Some(tags) = marker {
            orders.put_marker(sequence, tags);
        }
        orders.put(sequence, order);
        let has_traces = purchase.is_some();
        orders.purchases.extend(purchase.map(|purchase| (sequence, purchase)));
        orders.read_context(b, sequence)?;
        let mut slots = Vec::new();
        for _ in 0..b.u16()? {
            let mut refund = read_follow_up(b, sequence, level)?;
            if has_traces {
                refund.trace = Some(b.u32()?).filter(|trace| *trace > 0);
            }
            if !(1..=attempts).contains(&refund.attempt) || refund.amount <= 0 {
                return None;
            }
            // A payment's refunds and similar operations are counted in a `u8`.
            if slots.len() >= usize::from(u8::MAX) {
                return None;
            }
            slots.push(orders.add_follow_up(refund));
        }
        orders.update_busy(sequence);
        for _ in 0..b.u16()? {
            let event = read_event(b, sequence, &orders[sequence], &slots, level)?;
            if !(oldest_held(events)..=events).contains(&event.ordinal)
                || !self.outbox.restore(event)
            {
                return None;
            }
        }
        Some(())
    }
}

fn read_temporary(b: &mut Body<'_>, merchant: &mut Merchant) -> Option<()> {
    read_extra_limits(b, &mut merchant.limits)?;
    for _ in 0..b.u8()? {
        let (until_ms, mut limits) = (b.u64()?, read_limits(b)?);
        read_extra_limits(b, &mut limits)?;
        merchant.temporary.push(TemporaryLimits { until_ms, limits });
    }
    Some(())
}

fn read_sums(b: &mut Body<'_>) -> Option<Sums> {
    let read = |b: &mut Body<'_>| {
        let (stamped, day) = (b.u64()?, b.u64()?);
        let currency = match b.array()? {
            [0, 0, 0] => None,
            code => Some(Currency::new(code)?),
        };
        Some(Sum { stamped_day_ms: stamped, day, currency, sum: b.i64()? })
    };
    (0..b.u16()?).map(|_| read(b)).collect::<Option<_>>().map(Sums)
}

fn read_order(b: &mut Body<'_>, level: Level) -> Option<Order> {
    Some(Order {
        digest: b.array()?,
        fingerprint: b.array()?,
        amount: b.i64()?,
        refunded: b.i64()?,
        reserved: b.i64()?,
        reserving: 0,
        time_expire_ms: b.u64()?,
        created_ms: b.u64()?,
        finished_ms: b.u64()?,
        merchant: b.u32()?,
        events: b.u32()?,
        gateway: b.u16()?,
        reason: b.reason()?,
        currency: Currency::new(b.array()?)?,
        method: Method::from_wire(b.u8()?)?,
        scene: Scene::from_wire(b.u8()?)?,
        state: OrderState::from_wire(b.u8()?)?,
        // `cancel` shares a byte with `context`, and `notify` with `flags`.
        cancel: CancelCause::from_wire(b.0.first()? & 15)?,
        context: ContextFlags::from_wire(b.u8()? >> 4, level)?,
        notify: b.0.first()? & 1 != 0,
        flags: PayFlags::from_wire(b.u8()? >> 1)
            .filter(|flags| *flags == PayFlags::NONE || level.has_pay_flags())?,
        out_trade_no: OutTradeNo::parse(b.text()?).ok()?,
        earlier: NIL,
        follow_ups: NIL,
        follow_up_count: 0,
        attempt: crate::order::new_attempt(1, 0),
        live: Live::NONE,
    })
}

fn read_marker(b: &mut Body<'_>, level: Level) -> Option<Box<[u8]>> {
    let length = b.u16().filter(|_| level.records_links())?;
    let (tags, rest) = b.0.split_at_checked(length.into())?;
    b.0 = rest;
    Some(tags.into())
}

fn read_accounts(b: &mut Body<'_>) -> Option<Accounts> {
    let mut accounts = Accounts::default();
    for _ in 0..b.u8()? {
        accounts.push(b.short()?, b.account()?).then_some(())?;
    }
    Some(accounts)
}

fn read_attempt(
    b: &mut Body<'_>,
    ordinal: u8,
    level: Level,
    accounts: &mut AccountNames,
) -> Option<(Attempt, Option<Arc<Offer>>, Option<Purchase>)> {
    let (state, class) = (AttemptState::from_wire(b.u8()?)?, Class::from_wire(b.u8()?)?);
    let flags = b.u8()?;
    let mut attempt = Attempt {
        account: 0,
        began_ms: 0,
        charged: 0,
        state,
        class,
        noted: flags & 1 != 0,
        reversal_started: flags & 2 != 0,
        hashed_refunds: flags & 8 != 0 && level.survives_restores(),
        channel: b.u16()?,
        reason: b.reason()?,
        channel_ref: b.short()?,
        ordinal,
    };
    if level.has_attempt_times() {
        (attempt.began_ms, attempt.charged) = (b.u64()?, b.i64()?);
        let account = b.account()?;
        (account.is_empty() || level.has_accounts()).then_some(())?;
        attempt.account = accounts.intern(account);
    }
    let offer = if flags & 4 != 0 && level.keeps_offers() { Some(b.offer()?) } else { None };
    let purchase = match flags & 16 != 0 && level.has_cards() {
        true => Some(Purchase { trace: b.trace()?, token: b.token()?.into() }),
        false => None,
    };
    let known = u8::from(offer.is_some()) << 2
        | u8::from(attempt.hashed_refunds) << 3
        | u8::from(purchase.is_some()) << 4;
    (flags & !3 == known).then_some((attempt, offer, purchase))
}

fn read_follow_up(b: &mut Body<'_>, sequence: u64, level: Level) -> Option<FollowUp> {
    let mut refund = FollowUp {
        sequence,
        amount: b.i64()?,
        created_ms: b.u64()?,
        finished_ms: b.u64()?,
        reason: b.reason()?,
        kind: FollowUpKind::from_wire(b.u8()?)?,
        state: RefundState::from_wire(b.u8()?)?,
        ordinal: b.u8()?,
        attempt: b.u8()?,
        out_refund_no: OutRefundNo::parse(b.text()?).ok()?,
        reason_text: None,
        receiver: None,
        trace: None,
        channel_ref: b.short()?,
        class: Class::Silent,
        is_restored: false,
        next: NIL,
        proposed: false,
        live: FollowUpLive::NONE,
    };
    if level.keeps_moved_amount() {
        let byte = b.u8()?;
        refund.is_restored = level.marks_restored_follow_ups() && byte >> 7 == 1;
        refund.class = Class::from_wire(byte ^ u8::from(refund.is_restored) << 7)?;
    }
    if level.keeps_texts() {
        refund.reason_text = stored_reason(b.reason_text()?);
    }
    if refund.kind == FollowUpKind::Share {
        refund.receiver = Some(b.receiver()?.into());
    }
    Some(refund)
}

fn read_event(
    b: &mut Body<'_>,
    payment: u64,
    order: &Order,
    refunds: &[u32],
    level: Level,
) -> Option<UndeliveredEvent> {
    let (number, since_ms, reason) = (b.u32()?, b.u64()?, b.reason()?);
    let refund = match b.u16()? {
        0 => None,
        nth => Some(*refunds.get(usize::from(nth) - 1)?),
    };
    let (state, refund_state) = (OrderState::from_wire(b.u8()?)?, RefundState::from_wire(b.u8()?)?);
    let key = (payment, number);
    let mut event =
        UndeliveredEvent::new(key, order.merchant, state, reason, refund, refund_state, since_ms);
    event.is_checkout = order.flags.has(PayFlags::CHECKOUT);
    if level.survives_restores() {
        event.alias = b.u64().filter(|alias| *alias < IDS_END)?;
    }
    if level.keeps_context() {
        let refunded = b.i64().filter(|refunded| *refunded >= -1)?;
        event.refunded = (refunded >= 0).then_some(refunded);
    }
    Some(event)
}
