//! Read-only views of the state: reply bodies, statistics, and payments as operators see them. An
//! *ordinal* numbers an attempt or refund within its payment. MANUAL ones await a human decision.

use crate::input::{Origin, Waiter};
use crate::leader::{CANNOT_WAIT, Owner, Rejected};
use crate::order::{Attempt, AttemptState, Class, FollowUp, FollowUpKind, Order, PayFlags};
use crate::output::{Fields, RareParts, Reply, ReplyBody};
use crate::{ChannelMismatch, Engine};
use protocol::channel::order_digest;
use protocol::code::{Code, Method, OrderState, Reason, RefundState, Scene};
use protocol::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::message::{Authorised, ExecutesBy, Moved, OrderRef, OrderReply, RefundReply, kind};
use protocol::money::Currency;
use std::sync::Arc;
use switch_contract::advice::{AWAIT_SALES, TOP_UP, TOP_UP_AND_REPEAT, UNFREEZE};

const NO_ACCEPTANCE: &str = "no acceptance of this charge was seen, but the provider may still \
    execute it: do not charge the payer under another order ID before this payment is final";

/// The statistics of one shard's engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The committed order IDs: payments, plus `markers`.
    pub orders: u64,
    /// The committed order IDs that record a payment link, or its closing, instead of a payment.
    pub markers: u64,
    /// Payments in memory. Every 300 bytes of their tags count as one more.
    pub held: u64,
    /// Payments that are proposed, but not yet committed.
    pub proposed: u64,
    /// Payments that are not final or have an open refund.
    pub open: u64,
    /// Attempts and follow-ups in doubt, being undone or waiting for the payer.
    pub in_doubt: u64,
    /// The part of `in_doubt` that waits for a payer whose offer has not expired.
    pub unpaid: u64,
    /// The part of `unpaid` that is delayed charges before their deadline.
    pub delayed: u64,
    /// MANUAL attempts and follow-ups.
    pub manual: u64,
    /// Refunds that the provider rejects until a person acts. Only a leader knows them.
    pub stuck_refunds: u64,
    /// Low-priority requests that are queued at channels that are up: polls and closes of unpaid
    /// offers, refunds and profit shares.
    pub backlog: u64,
    /// How long the oldest request in the backlog has waited, in seconds.
    pub backlog_age_s: u64,
    /// The channels whose backlog is older than ten times their `in_doubt_alarm_ms`.
    pub backlog_overdue: u64,
    /// Requests that wait for an outcome.
    pub waiters: u64,
    /// Events that await delivery.
    pub outbox: u64,
    /// Since when the oldest undelivered event waits, in Unix milliseconds, or 0 if there is none.
    pub outbox_since_ms: u64,
    /// Undelivered events that no subscriber may receive. Only a leader counts them.
    pub events_unsubscribed: u64,
    /// Events whose delivery was abandoned.
    pub events_given_up: u64,
    /// The refunds, captures and profit-sharing operations in memory.
    pub refunds: u64,
    /// Committed records that did not fit the state and changed nothing.
    pub ignored_records: u64,
    /// Providers' responses about payments that do not exist here.
    pub unmatched: u64,
    /// Merchants that keep hitting a limit. Only a leader knows them.
    pub limit_hits: crate::LimitHits,
    /// The statistics of each channel, in the order of the configuration.
    pub channels: Vec<ChannelStats>,
    /// The replaced accounts that block new payments, each with its channel and the merchant last
    /// affected. After a restore a new payment may repeat a lost one, so the leader first queries
    /// every account that the merchant may have used, and rejects the payment if a query fails.
    pub failing_accounts: Vec<(u16, Arc<str>, MchId)>,
}

/// The statistics of one channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChannelStats {
    /// The channel ID.
    pub id: u16,
    /// Whether the channel takes requests.
    pub up: bool,
    /// Requests that await their response.
    pub in_flight: u32,
    /// The charges in flight, which count towards the channel's capacity.
    pub charges: u32,
    /// Whether this leader has an open payment or refund there.
    pub has_work: bool,
    /// Whether the channel blocks new payments although operators have resumed them after a
    /// restore. The channel is down or takes no queries, so a repeat of a lost payment cannot be
    /// ruled out.
    pub is_blocking: bool,
    /// How the channel's configured name differs from the one that the log has for its ID. The ID
    /// may then mean another provider, so this site sends nothing to the channel.
    pub mismatch: Option<ChannelMismatch>,
}

/// A payment, as `payswitch admin explain` shows it.
#[derive(Clone, Debug)]
pub struct OrderView {
    /// The ID that payswitch assigned.
    pub transaction_id: TransactionId,
    /// The merchant ID.
    pub mch_id: MchId,
    /// The merchant's order ID.
    pub out_trade_no: OutTradeNo,
    /// Sequence in the shard, from 1.
    pub sequence: u64,
    /// The payment's state.
    pub state: OrderState,
    /// The reason for that state.
    pub reason: Reason,
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The flags of a special payment, such as an authorisation.
    pub flags: PayFlags,
    /// The requested amount, in minor units.
    pub amount: i64,
    /// What the payer paid after discounts, if the provider reported it.
    pub payer_amount: Option<i64>,
    /// The currency of all amounts.
    pub currency: Currency,
    /// The refunded sum, in minor units.
    pub refunded: i64,
    /// The sum reserved for open refunds, in minor units.
    pub reserved: i64,
    /// When the payment was accepted, in Unix milliseconds.
    pub created_at_ms: u64,
    /// When the payment became final, in Unix milliseconds, or 0 if it is open.
    pub finished_at_ms: u64,
    /// Expiry, Unix milliseconds.
    pub time_expire_ms: u64,
    /// Until when its delayed charge may execute, in Unix milliseconds, while it waits for that.
    pub executes_by_ms: Option<u64>,
    /// Whether that charge waits although no response has shown that the provider accepted it.
    pub lacks_acceptance: bool,
    /// Whether the payment is cancelled.
    pub is_cancelled: bool,
    /// Attempts, oldest first.
    pub attempts: Vec<AttemptView>,
    /// The follow-ups, oldest first.
    pub follow_ups: Vec<FollowUpView>,
}

/// An attempt or refund that is in doubt or MANUAL.
#[derive(Clone, Debug)]
pub struct DoubtView {
    /// The payment.
    pub order: OrderView,
    /// Refund ordinal, or 0 for the payment's newest attempt.
    pub ordinal: u8,
    /// State of the attempt or refund.
    pub state: &'static str,
    /// The channel ID.
    pub channel: u16,
    /// The channel's name; empty if unknown.
    pub channel_name: String,
    /// Whether this site can query the channel.
    pub channel_is_up: bool,
    /// When the doubt began, in microseconds of the monotonic or the Unix clock.
    pub since_us: u64,
    /// Whether `since_us` is monotonic.
    pub monotonic: bool,
    /// What the leader knows beyond the log.
    pub progress: Progress,
}

/// How far an open attempt or refund has come at its channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// Nothing is known.
    Unknown,
    /// The provider has accepted the request.
    Accepted,
    /// The provider has temporarily rejected the refund, which waits for its retry.
    AwaitingRetry,
    /// The refund cannot go on without a person. The text says what they must do.
    Stuck(&'static str),
}

/// An attempt for `explain`.
#[derive(Clone, Debug)]
pub struct AttemptView {
    /// The attempt's position within the payment, from 1.
    pub ordinal: u8,
    /// The channel ID.
    pub channel: u16,
    /// The account that receives the money; empty if the channel has no accounts.
    pub account: Arc<str>,
    /// The charge ID that is sent to the provider.
    pub charge_no: ChannelNo,
    /// The ISO 8583 trace number (STAN), at a card channel.
    pub trace: Option<u32>,
    /// When the attempt began, Unix milliseconds.
    pub began_ms: u64,
    /// The attempt's state.
    pub state: AttemptState,
    /// The reason for that state.
    pub reason: Reason,
    /// The classification of the provider's last recorded response.
    pub class: Class,
    /// The amount charged according to that response, in minor units, or 0 if none is recorded.
    pub charged: i64,
    /// The provider's transaction ID, or its result code.
    pub channel_ref: ShortText,
}

/// The facts against which a provider's callback about a charge is checked.
#[derive(Clone, Debug)]
pub struct ChargeView {
    /// The channel ID.
    pub channel: u16,
    /// The account that receives the money; empty if the channel has no accounts.
    pub account: Arc<str>,
    /// The charge ID that is sent to the provider.
    pub charge_no: ChannelNo,
    /// When the attempt began, Unix milliseconds.
    pub began_ms: u64,
    /// The log says that the payer paid, or that the charge has a refund.
    pub is_paid: bool,
    /// The log has the attempt's final outcome.
    pub is_final: bool,
    /// The recorded refunds, for comparison with the provider's total, or `None` if no external
    /// refund can be recorded for this charge.
    pub refunded: Option<i64>,
}

/// A refund for `explain`.
#[derive(Clone, Debug)]
pub struct FollowUpView {
    /// The refund's ordinal within the payment.
    pub ordinal: u8,
    /// The refund's purpose.
    pub kind: FollowUpKind,
    /// The merchant's refund ID, or one that payswitch generated.
    pub out_refund_no: OutRefundNo,
    /// The merchant's reason, as written.
    pub reason_text: Option<Arc<str>>,
    /// The receiver of a profit share.
    pub receiver: Option<Arc<str>>,
    /// The refund ID that is sent to the provider.
    pub refund_no: ChannelNo,
    /// The ISO 8583 trace number (STAN), at a card channel.
    pub trace: Option<u32>,
    /// The refund's state.
    pub state: RefundState,
    /// The reason for that state.
    pub reason: Reason,
    /// The classification of the provider's last recorded response.
    pub class: Class,
    /// The provider's ID of the refund, or its result code.
    pub channel_ref: ShortText,
    /// Amount, minor units.
    pub amount: i64,
    /// The ordinal of the attempt that is refunded.
    pub attempt: u8,
    /// When the refund was accepted, in Unix milliseconds.
    pub created_at_ms: u64,
    /// When the refund became final, in Unix milliseconds, or 0 if it is open.
    pub finished_at_ms: u64,
}

impl Engine {
    /// Builds a reply with a payment's current state.
    #[inline]
    pub(crate) fn order_body(&self, sequence: u64, code: Code, replayed: bool) -> ReplyBody {
        let order = &self.state.orders[sequence];
        let (state, offer) = self.state_and_offer(sequence);
        let (channel_ref, advice) = order.attempt.reference();
        let fields = Fields::Order(OrderReply {
            code,
            retry_after_ms: 0,
            replayed,
            state,
            reason: order.reported_reason(),
            transaction_id: Some(self.transaction_id(sequence)),
            amount: order.effective_amount(),
            currency: Some(order.currency),
            refunded: order.refunded,
            refunding: order.reserved,
            channel: order.attempt.channel,
            finished_at_ms: order.finished_ms,
            leader_hint: 0,
            out_trade_no: order.out_trade_no.into(),
            channel_ref: self.or_code(channel_ref, order.live.case),
        });
        let has_wallet = offer.is_some() || state == OrderState::Paid;
        let wallet = if has_wallet { self.wallet(order.attempt.channel) } else { None };
        let retry_advice = advice.filter(|_| state.is_final());
        ReplyBody {
            offer,
            wallet,
            retry_advice,
            moved: order.other_amount().map(Moved),
            discount: self.state.orders.discount(sequence),
            authorised: self
                .awaits_capture(sequence, self.now.wall_us)
                .then_some(Authorised(order.amount)),
            rare: self.executes_by_ms(order).map(|ms| {
                let advice = self.lacks_acceptance(order, self.now).then_some(NO_ACCEPTANCE);
                let detail = advice.map(|it| protocol::message::Detail(it.into()));
                Box::new(RareParts {
                    executes_by: Some(ExecutesBy(ms)),
                    detail,
                    ..RareParts::default()
                })
            }),
            ..fields.into()
        }
    }

    /// Returns until when a waiting charge may execute, in Unix milliseconds.
    #[inline]
    fn executes_by_ms(&self, order: &Order) -> Option<u64> {
        self.awaits_execution(order, self.now).then_some(())?;
        Some(self.executes_until_us(order)? / 1000)
    }

    /// Builds a reply with a refund's current state.
    pub(crate) fn refund_body(&self, slot: u32, code: Code, replayed: bool) -> ReplyBody {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else {
            let nobody = Waiter { kind: kind::REFUND, ..Waiter::default() };
            return Reply::rejection(nobody, code, 0).body;
        };
        let order = &self.state.orders[refund.sequence];
        let fields = Fields::Refund(RefundReply {
            code,
            retry_after_ms: 0,
            replayed,
            state: refund.state,
            reason: refund.reason,
            transaction_id: Some(self.transaction_id(refund.sequence)),
            amount: refund.reported_amount(),
            currency: Some(order.currency),
            refunded: order.refunded,
            refunding: order.reserved,
            finished_at_ms: refund.finished_ms,
            leader_hint: 0,
            channel_ref: self.or_code(refund.channel_ref, refund.live.case),
        });
        let mut body = ReplyBody::from(fields);
        body.set_cause(None, self.merchant_advice(refund).map(str::to_owned));
        body
    }

    /// What the merchant must do if its balance is too low for a refund.
    fn merchant_advice(&self, refund: &FollowUp) -> Option<&'static str> {
        // At a card host, this reason also covers the card's limits.
        let is_wallet = self.state.orders[refund.sequence].method != Method::Card;
        match (refund.state, refund.reason) {
            (RefundState::Processing, _) => match self.leader.resolver.progress(refund.live.case) {
                Progress::Stuck(advice @ (TOP_UP | UNFREEZE | AWAIT_SALES)) => Some(advice),
                _ => None,
            },
            (RefundState::Failed, Reason::InsufficientFunds) => {
                (is_wallet && refund.kind.is_refund()).then_some(TOP_UP_AND_REPEAT)
            }
            _ => None,
        }
    }

    /// Rejects a request about a payment, and includes that payment's state, so that the rejection
    /// does not read as "no such payment".
    pub(crate) fn rejection_reply(
        &self,
        origin: &Origin,
        order: &OrderRef,
        digest: &[u8; 16],
        rejection: Rejected,
    ) -> Reply {
        let Rejected(code, retry_ms) = rejection;
        let mut reply = rejection.reply(origin.waiter);
        let found = self.merchant_of(origin).and_then(|of| self.find_order(of, order, digest));
        // A request with other content under a known ID learns nothing about the payment.
        let Some(sequence) = found.ok().filter(|_| code != Code::IdempotencyConflict) else {
            return reply;
        };
        if !self.is_durable(Owner::Order(sequence)) {
            // Never reveal a payment that a crash could still lose, as the 3xx result codes would.
            let reveals_it = matches!(code.wire(), 300..=399);
            return if reveals_it { CANNOT_WAIT.reply(origin.waiter) } else { reply };
        }
        match &mut reply.body.fields {
            Fields::Order(_) => {
                reply.body = self.order_body(sequence, code, false);
                reply.body.set_retry_after(retry_ms);
            }
            // There is no refund to report, so report the payment's sums.
            Fields::Refund(fields) => {
                let order = &self.state.orders[sequence];
                fields.transaction_id = Some(self.transaction_id(sequence));
                fields.currency = Some(order.currency);
                (fields.refunded, fields.refunding) = (order.refunded, order.reserved);
            }
        }
        reply
    }

    /// Payments whose first record is not committed yet.
    pub fn proposed(&self) -> u64 {
        self.state.orders.len() - self.state.orders.committed
    }

    /// Returns the statistics for metrics and status.
    pub fn stats(&self) -> Stats {
        let channels = self.site.channels.iter().zip(&self.config.channels);
        let manual = self.state.counters.manual_attempts + self.state.counters.manual_follow_ups;
        let backlogs = channels.clone().filter(|(live, _)| live.up && live.name_ok);
        let ages = backlogs.clone().filter_map(|(live, config)| {
            let age_us = self.now.mono_us.saturating_sub(live.backlog.oldest_us()?);
            Some((age_us, age_us / 10 > config.in_doubt_alarm_us))
        });
        Stats {
            backlog: backlogs.map(|(live, _)| live.backlog.len() as u64).sum(),
            backlog_age_s: ages.clone().map(|(age_us, _)| age_us / 1_000_000).max().unwrap_or(0),
            backlog_overdue: ages.filter(|(_, is_overdue)| *is_overdue).count() as u64,
            orders: self.state.orders.committed - 1,
            markers: self.state.counters.markers,
            held: self.state.orders.load(),
            proposed: self.proposed(),
            open: self.state.orders.busy.count(),
            in_doubt: u64::from(self.leader.resolver.count()).saturating_sub(manual),
            unpaid: self.leader.resolver.unpaid,
            delayed: self.leader.resolver.delayed,
            manual,
            stuck_refunds: self.leader.resolver.stuck() as u64,
            waiters: u64::from(self.leader.waiters.count()),
            outbox: self.state.outbox.len() as u64,
            outbox_since_ms: self.state.outbox.oldest_ms().unwrap_or_default(),
            events_unsubscribed: self.events_unsubscribed(),
            events_given_up: self.state.outbox.given_up_count as u64,
            refunds: u64::from(self.state.orders.follow_ups.used()),
            ignored_records: self.state.counters.ignored_records,
            unmatched: self.site.unmatched,
            limit_hits: self.leader.limit_hits,
            failing_accounts: self.failing_accounts(),
            channels: channels
                .map(|(live, config)| ChannelStats {
                    id: config.id,
                    up: live.up && live.name_ok,
                    in_flight: live.in_flight,
                    charges: live.charges,
                    has_work: live.in_flight > 0
                        || self.leader.resolver.has_case_at(config.id)
                        || self.has_abandoned_at(config.id),
                    is_blocking: !self.awaits_resume() && self.blocking_cause(config.id).is_some(),
                    mismatch: if live.name_ok { None } else { self.name_mismatch(config) },
                })
                .collect(),
        }
    }

    /// Returns a payment's merchant ID and order ID.
    pub fn order_key(&self, sequence: u64) -> Option<(&MchId, &OutTradeNo)> {
        let order = self.state.orders.get(sequence).filter(|_| sequence > 0)?;
        Some((&self.state.merchants.at(order.merchant).merchant.mch_id, &order.out_trade_no))
    }

    /// Finds a committed payment by its order ID.
    pub fn order_view(&self, mch_id: &MchId, out_trade_no: &OutTradeNo) -> Option<OrderView> {
        let merchant = self.state.merchants.find(mch_id)?;
        let digest = order_digest(mch_id, out_trade_no);
        self.view(self.state.orders.find(&digest, merchant, out_trade_no)?)
    }

    /// An attempt of a committed payment.
    pub fn charge_view(&self, sequence: u64, ordinal: u8) -> Option<ChargeView> {
        self.state.orders.payment(sequence)?;
        let attempt = self.state.orders.attempt(sequence, ordinal)?;
        let mut refunds = self.follow_ups_of(sequence);
        let has_refund = refunds.any(|(_, refund)| {
            refund.kind.is_refund() && refund.attempt == ordinal && !refund.proposed
        });
        Some(ChargeView {
            channel: attempt.channel,
            account: Arc::clone(self.state.accounts.text(attempt.account)),
            charge_no: self.state.orders.charge_id(sequence, ordinal),
            began_ms: attempt.began_ms,
            is_paid: attempt.state == AttemptState::Succeeded || has_refund,
            is_final: attempt.state.is_definitive(),
            refunded: self.recorded_total(sequence, ordinal),
        })
    }

    /// A committed payment in memory.
    pub fn view(&self, sequence: u64) -> Option<OrderView> {
        let order = self.state.orders.payment(sequence)?;
        let mut follow_ups: Vec<_> = self
            .follow_ups_of(sequence)
            .filter(|(_, refund)| !refund.proposed)
            .map(|(_, refund)| self.follow_up_view(refund))
            .collect();
        follow_ups.reverse();
        Some(OrderView {
            transaction_id: self.transaction_id(sequence),
            mch_id: self.state.merchants.at(order.merchant).merchant.mch_id,
            out_trade_no: order.out_trade_no,
            sequence,
            state: order.state,
            reason: order.reason,
            method: order.method,
            scene: order.scene,
            flags: order.flags,
            amount: order.amount,
            payer_amount: self.state.orders.payer_amount(sequence),
            currency: order.currency,
            refunded: order.refunded,
            reserved: order.reserved,
            created_at_ms: order.created_ms,
            finished_at_ms: order.finished_ms,
            time_expire_ms: order.time_expire_ms,
            executes_by_ms: self.executes_by_ms(order),
            lacks_acceptance: self.lacks_acceptance(order, self.now),
            is_cancelled: order.cancel.is_cancel(),
            attempts: (1..=order.attempt.ordinal)
                .filter_map(|ordinal| self.state.orders.attempt(sequence, ordinal))
                .map(|attempt| self.attempt_view(sequence, attempt))
                .collect(),
            follow_ups,
        })
    }

    /// Attempts and follow-ups that are in doubt, await the payer, are being reversed or are MANUAL:
    /// oldest payment first, at most `limit`. Waiting delayed charges are omitted, because they are
    /// old and numerous enough to hide all others.
    pub fn doubt_views(&self, limit: usize) -> Vec<DoubtView> {
        self.unfinished().flat_map(|sequence| self.doubts_of(sequence)).take(limit).collect()
    }

    /// As [`Self::doubt_views`], for one payment, which must be in memory.
    pub fn doubts_of(&self, sequence: u64) -> impl Iterator<Item = DoubtView> {
        let order = &self.state.orders[sequence];
        let open = !order.attempt.state.is_definitive()
            && !self.awaits_execution(order, self.now)
            && !self.awaits_capture(sequence, self.now.wall_us)
            && !self.is_capturing(sequence);
        let attempt = open.then(|| {
            let state = order.attempt.state.name();
            self.doubt_of(sequence, 0, order.attempt.ordinal, state, order.live.case)
        });
        let follow_ups = self.follow_ups_of(sequence).filter(|(_, r)| r.is_open() && !r.proposed);
        let follow_ups = follow_ups.map(move |(_, r)| {
            self.doubt_of(sequence, r.ordinal, r.attempt, r.state.name(), r.live.case)
        });
        attempt.into_iter().chain(follow_ups).flatten()
    }

    /// Returns `None` for an attempt that only awaits its first response.
    fn doubt_of(
        &self,
        sequence: u64,
        ordinal: u8,
        attempt: u8,
        state: &'static str,
        case: u32,
    ) -> Option<DoubtView> {
        let since = self.leader.resolver.since_us(case);
        if since.is_none() && self.term.is_some() && state == AttemptState::Started.name() {
            return None;
        }
        let order = self.view(sequence)?;
        let channel = self.state.orders.attempt(sequence, attempt).map_or(0, |of| of.channel);
        let live = self.site.channels.get(usize::from(channel).wrapping_sub(1));
        Some(DoubtView {
            ordinal,
            state,
            channel,
            channel_name: self.channel_name(channel),
            channel_is_up: live.is_some_and(|live| live.up && live.name_ok),
            since_us: since.unwrap_or(order.created_at_ms.saturating_mul(1000)),
            monotonic: since.is_some(),
            progress: self.leader.resolver.progress(case),
            order,
        })
    }

    fn follow_up_view(&self, refund: &FollowUp) -> FollowUpView {
        FollowUpView {
            ordinal: refund.ordinal,
            kind: refund.kind,
            out_refund_no: refund.out_refund_no,
            reason_text: refund.reason_text.clone(),
            receiver: refund.receiver.clone(),
            refund_no: self.state.orders.refund_id(refund),
            trace: refund.trace,
            state: refund.state,
            reason: refund.reason,
            class: refund.class,
            channel_ref: self.or_code(refund.channel_ref, refund.live.case),
            amount: refund.reported_amount(),
            attempt: refund.attempt,
            created_at_ms: refund.created_ms,
            finished_at_ms: refund.finished_ms,
        }
    }

    fn attempt_view(&self, sequence: u64, attempt: &Attempt) -> AttemptView {
        let order = &self.state.orders[sequence];
        AttemptView {
            ordinal: attempt.ordinal,
            channel: attempt.channel,
            account: Arc::clone(self.state.accounts.text(attempt.account)),
            charge_no: self.state.orders.charge_id(sequence, attempt.ordinal),
            trace: self.state.orders.purchase(sequence, attempt.ordinal).map(|it| it.trace),
            began_ms: attempt.began_ms,
            state: attempt.state,
            reason: attempt.reason,
            class: attempt.class,
            charged: attempt.charged,
            channel_ref: match attempt.state.is_definitive() {
                true => attempt.reference().0,
                false => self.or_code(attempt.reference().0, order.live.case),
            },
        }
    }
}
