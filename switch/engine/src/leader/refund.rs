//! Refunds (docs/internals/state-machine.md, C9). A durable record reserves the amount before the
//! refund is sent, and the amount stays reserved until the channel reports the outcome. Captures
//! and profit shares use the same mechanism, and all three are called follow-ups. Each send of a
//! follow-up's request is a "copy", and its "case" is the leader's work to learn the outcome. An
//! ordinal numbers a follow-up or charge attempt within its payment. A MANUAL follow-up waits for
//! the operators' decision.

mod capture;
pub(crate) mod external;
mod share;

use super::{CANNOT_WAIT, Owner, Postponed, Rejected, Statement, decline_reason, is_response};
use crate::input::{
    Evidence, Now, Operation, OperationId, Origin, Phase, QueryRefundInput, RefundInput,
};
use crate::merchant::MerchantStatus;
use crate::order::{Class, FollowUp, FollowUpKind, REVERSAL_ORDINAL};
use crate::output::{AlarmKind, Outputs, Priority, Reply, Send, raise};
use crate::record::{FollowUpOutcome, FollowUpStart, Record, RefundedBy};
use crate::{Engine, Mutation};
use protocol::channel::{ChannelRequest, ChannelStatus};
use protocol::code::{Code, Method, OrderState, Reason, RefundState};
use protocol::id::OutRefundNo;
use protocol::message::kind::QUERY_SHARE;
use protocol::money::Amount;
use protocol::text;

/// A follow-up to propose.
#[derive(Clone, Copy)]
pub(super) struct NewFollowUp<'a> {
    sequence: u64,
    kind: FollowUpKind,
    attempt: u8,
    /// The amount, in minor units.
    minor: i64,
    /// A share's receiver; otherwise empty.
    receiver: &'a str,
}

impl NewFollowUp<'_> {
    pub(super) fn new(sequence: u64, kind: FollowUpKind, attempt: u8, minor: i64) -> Self {
        Self { sequence, kind, attempt, minor, receiver: "" }
    }
}

/// Retry delay when another site or an operator has to step in, milliseconds.
const LONG_RETRY_MS: u32 = 5_000;

impl Engine {
    pub(crate) fn refund(&mut self, refund: &RefundInput, now: Now, out: &mut Outputs) {
        if let Err(rejected) = self.try_refund(refund, now, out) {
            let mut reply =
                self.rejection_reply(&refund.origin, &refund.order, &refund.digest, rejected);
            if rejected.0 == Code::InvalidField {
                reply.body.field_at_fault = Some("reason");
            }
            out.replies.push(reply);
        }
    }

    fn try_refund(
        &mut self,
        input: &RefundInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let merchant = self.merchant_of(&input.origin)?;
        let found = self.find_order(merchant, &input.order, &input.digest);
        let sequence = self.or_closed(found, &input.digest, Code::NotPaid, now)?;
        if let Some(slot) = self.find_refund(sequence, &input.out_refund_no) {
            return self.replay_refund(slot, input, now, out);
        }
        if input.card_like_reason && self.state.orders[sequence].method == Method::Card {
            return Err(Code::InvalidField.into());
        }
        let reason = text::decode(input.reason.as_bytes());
        if self.is_finalizing(sequence) {
            self.leader.postponed.push(Postponed::Refund(*input));
            return Ok(());
        }
        let checked = self.check_refundable(sequence, input, now, out);
        if checked.is_err_and(|rejected| self.depends_on_proposal(sequence, rejected)) {
            self.leader.postponed.push(Postponed::Refund(*input));
            return Ok(());
        }
        checked?;
        self.take_refund_rate(merchant, now)?;
        let attempt = self.state.orders[sequence].attempt.ordinal;
        let spec =
            NewFollowUp::new(sequence, FollowUpKind::Merchant, attempt, input.amount.minor());
        let named = Some((input.out_refund_no, &*reason));
        let slot = self.propose_follow_up(None, spec, named, true, now, out)?;
        let origin = &input.origin;
        self.attach(Owner::FollowUp(slot), origin.waiter, origin.wait_us, false, now);
        Ok(())
    }

    #[inline]
    pub(crate) fn follow_ups_of(&self, sequence: u64) -> impl Iterator<Item = (u32, &FollowUp)> {
        self.state.orders.follow_ups_of(sequence)
    }

    pub(super) fn find_refund(&self, sequence: u64, no: &OutRefundNo) -> Option<u32> {
        self.follow_ups_of(sequence)
            .find(|(_, r)| r.kind.has_refund_id() && r.out_refund_no == *no)
            .map(|(slot, _)| slot)
    }

    /// The refund or share that a query names.
    pub(super) fn find_queried(&self, sequence: u64, query: &QueryRefundInput) -> Option<u32> {
        match query.origin.waiter.kind {
            QUERY_SHARE => self.find_share(sequence, &query.out_refund_no).map(|(slot, _)| slot),
            _ => self.find_refund(sequence, &query.out_refund_no),
        }
    }

    fn replay_refund(
        &mut self,
        slot: u32,
        input: &RefundInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else {
            return Err(Code::RefundNotFound.into());
        };
        let same = refund.amount == input.amount.minor()
            && self.state.orders[refund.sequence].currency == input.currency;
        self.replay_follow_up(slot, same, &input.origin, now, out)
    }

    /// Handles a request with an existing follow-up's ID. `same` says whether its content matches.
    fn replay_follow_up(
        &mut self,
        slot: u32,
        same: bool,
        origin: &Origin,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let refund = self.state.orders.follow_ups.get(slot).ok_or(Code::RefundNotFound)?;
        if !same {
            // A conflict is permanent, but a crash could still lose a proposed refund and free its
            // ID.
            let code = Code::IdempotencyConflict;
            return Err(if refund.proposed { CANNOT_WAIT } else { code.into() });
        }
        let running = refund.state == RefundState::Processing;
        let owner = Owner::FollowUp(slot);
        if !running || !self.attach(owner, origin.waiter, origin.wait_us, true, now) {
            if !self.is_durable(owner) {
                return Err(CANNOT_WAIT);
            }
            let body = self.follow_up_body(slot, origin.waiter.kind, true);
            out.replies.push(Reply { waiter: origin.waiter, body });
        }
        Ok(())
    }

    pub(super) fn check_refundable(
        &mut self,
        sequence: u64,
        input: &RefundInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<(), Rejected> {
        let order = &self.state.orders[sequence];
        match order.state {
            OrderState::Paid => {}
            OrderState::Failed | OrderState::Closed => return Err(Code::NotPaid.into()),
            _ => {
                if self.take_query_rate(&input.origin, false, now).is_ok() {
                    self.query_soon(sequence, now, out);
                }
                return Err(Code::OrderNotFinal.into());
            }
        }
        if order.currency != input.currency {
            return Err(Code::CurrencyMismatch.into());
        }
        self.check_refund_period(sequence, now)?;
        let refunds =
            self.follow_ups_of(sequence).filter(|(_, r)| r.kind == FollowUpKind::Merchant);
        if refunds.count() >= usize::from(self.config.refunds_per_order_max)
            || order.follow_up_count + 1 >= REVERSAL_ORDINAL
        {
            return Err(Code::RefundTooMany.into());
        }
        let taken = order.refunded + order.reserved + order.reserving;
        if taken + input.amount.minor() > order.effective_amount() {
            return Err(Code::RefundExceedsPaid.into());
        }
        if self.collides(sequence, FollowUpKind::Merchant, &input.out_refund_no) {
            return Err(Code::IdempotencyConflict.into());
        }
        self.check_follow_up_channel(sequence, now)?;
        self.admit_in_window(sequence, now)?;
        self.admit_follow_up(sequence)
    }

    /// Checks that a payment is not being reversed, and not too old to refund.
    pub(super) fn check_refund_period(&self, sequence: u64, now: Now) -> Result<(), Rejected> {
        let being_reversed = self.follow_ups_of(sequence).any(|(_, refund)| {
            refund.kind == FollowUpKind::Reversal && refund.state != RefundState::Failed
        });
        // Check the reversal, not the order's cancel: after a failed reversal, refunds are allowed.
        if being_reversed {
            return Err(Code::OrderCancelling.into());
        }
        if now.wall_us
            > self.state.orders[sequence].finished_ms * 1000 + self.config.refund_window_us
        {
            return Err(Code::WindowClosed.into());
        }
        Ok(())
    }

    /// Whether the provider or operators would mistake a new refund or share for another one.
    fn collides(&self, sequence: u64, kind: FollowUpKind, no: &OutRefundNo) -> bool {
        let mut others = self.follow_ups_of(sequence).peekable();
        let id = others.peek().and_then(|_| self.state.orders.hashed_id(sequence, kind, no));
        others.any(|(_, it)| {
            it.kind.takes_next_ordinal() && it.out_refund_no == *no
                || id.is_some_and(|id| self.state.orders.refund_id(it) == id)
        })
    }

    /// Whether the refunds of an attempt that begins at this channel get provider IDs that are
    /// hashed from the merchant's refund ID. The provider then recognises a retry even after a
    /// restore.
    pub(super) fn hashes_refunds(&self, channel: u16) -> bool {
        self.contract(channel).rules.hashed_refund_ids
    }

    /// Allocates a follow-up's slot and proposes its record, which may name a member of staff or a
    /// share's receiver. `id_and_reason` come from the merchant. A refund that payswitch starts by
    /// itself has neither, and goes by the ID that is sent to the channel.
    pub(super) fn propose_follow_up(
        &mut self,
        by: Option<RefundedBy<'_>>,
        NewFollowUp { sequence, kind, attempt, minor, receiver }: NewFollowUp<'_>,
        id_and_reason: Option<(OutRefundNo, &str)>,
        counted: bool,
        now: Now,
        out: &mut Outputs,
    ) -> Result<u32, Rejected> {
        let order = &self.state.orders[sequence];
        let (out_refund_no, reason_text) = id_and_reason.unzip();
        let foreign = self.follow_ups_of(sequence).filter(|(_, it)| it.kind.is_foreign());
        let ordinal = kind.ordinal(order.follow_up_count, foreign.count() as u8, attempt);
        let own =
            || kind.provider_id(&self.state.orders.provider_digest(sequence, attempt), ordinal);
        let refund_no =
            out_refund_no.and_then(|no| self.state.orders.hashed_id(sequence, kind, &no));
        let out_refund_no = out_refund_no.unwrap_or_else(|| {
            OutRefundNo::parse(own().as_bytes())
                .unwrap_or_else(|_| unreachable!("a channel number is a refund number"))
        });
        let amount = self.check_follow_up(sequence, kind, attempt, minor, ordinal, out)?;
        let channel = self.state.orders.purchase(sequence, attempt).map(|_| order.attempt.channel);
        // The acquirer would take a reused trace number for a retry. If none is free, the refund
        // gets none and becomes MANUAL.
        let channel = channel.filter(|it| kind.origin().is_none() && self.has_trace(*it, now));
        let trace = channel.and_then(|it| Some((it, self.take_trace(it, now, out)?)));
        let state = &self.copy_for_record(sequence);
        let record = FollowUpStart {
            sequence,
            ordinal,
            kind,
            attempt,
            amount,
            out_refund_no,
            counted,
            refund_no,
            reason_text: reason_text.unwrap_or_default(),
            receiver,
            trace,
            by,
            payment_copy: state,
        };
        let slot = self.state.propose_follow_up(&record);
        self.propose(now, &Record::FollowUpStart(record), out);
        Ok(slot)
    }

    /// Starts a refund that the switch itself needs; no request waits for it.
    pub(crate) fn start_auto_refund(
        &mut self,
        sequence: u64,
        kind: FollowUpKind,
        attempt: u8,
        amount: i64,
        now: Now,
        out: &mut Outputs,
    ) {
        // A rejection has already raised an alarm.
        let _ = self.propose_follow_up(
            None,
            NewFollowUp::new(sequence, kind, attempt, amount),
            None,
            false,
            now,
            out,
        );
    }

    pub(crate) fn query_refund(&mut self, query: &QueryRefundInput, now: Now, out: &mut Outputs) {
        if query.watch && self.watch_follow_up(query, now, out) {
            return;
        }
        let waiter = query.origin.waiter;
        let found = self
            .take_query_rate(&query.origin, query.rate_counted, now)
            .and_then(|merchant| {
                let found = self.find_order(merchant, &query.order, &query.digest);
                self.or_closed(found, &query.digest, Code::RefundNotFound, now)
            })
            .and_then(|sequence| match self.find_queried(sequence, query) {
                None if waiter.kind == QUERY_SHARE && self.may_lack_shares(sequence) => {
                    Err(Rejected(Code::ChannelUnavailable, LONG_RETRY_MS))
                }
                slot => slot.ok_or(Code::RefundNotFound.into()),
            });
        match found {
            Ok(slot) => {
                let owner = Owner::FollowUp(slot);
                let reply = if self.is_durable(owner) {
                    Reply { waiter, body: self.refund_body(slot, Code::Ok, false) }
                } else if self.wait_for_commit(owner, waiter, false, now) {
                    return;
                } else {
                    CANNOT_WAIT.reply(waiter)
                };
                out.replies.push(reply);
            }
            Err(rejected) if rejected.0 == Code::RefundNotFound => {
                out.replies.push(self.rejection_reply(
                    &query.origin,
                    &query.order,
                    &query.digest,
                    rejected,
                ));
            }
            Err(rejected) => out.replies.push(rejected.reply(waiter)),
        }
    }

    /// Sends or queries a follow-up. `again` means that it may have been sent before.
    pub(super) fn send_follow_up(
        &self,
        channel: u16,
        slot: u32,
        operation: Operation,
        again: bool,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return };
        let order = &self.state.orders[refund.sequence];
        let Some(amount) = Amount::new(refund.amount) else { return };
        let mut refund_no = self.state.orders.refund_id(refund);
        if self.mutated(Mutation::NewIdOnRefundRetry) && operation == Operation::FollowUp {
            let salt = self.next_salt();
            refund_no = refund.kind.provider_id(&order.digest, salt);
        }
        let again = again || self.may_repeat_lost_share(refund);
        let (execute, query) = refund.kind.requests();
        let kind = if operation == Operation::FollowUp { execute } else { query };
        out.sends.push(Send {
            channel,
            // `Engine::handle` fills in these two for all sends of an input.
            term: 0,
            since_us: 0,
            priority: Priority::Urgent,
            operation: OperationId {
                shard: self.config.shard,
                sequence: refund.sequence,
                operation,
                ordinal: refund.ordinal,
                phase: Phase::Open,
            },
            request: ChannelRequest {
                kind,
                charge_no: self.state.orders.charge_id(refund.sequence, refund.attempt),
                refund_no: (refund.kind != FollowUpKind::Capture).then_some(refund_no),
                amount,
                currency: order.currency,
                time_expire_ms: 0,
            },
            provider: self.follow_up_request_data(channel, refund, again),
        });
    }

    /// Handles a channel's response about a follow-up.
    pub(super) fn follow_up_evidence(
        &mut self,
        operation: OperationId,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let found = self
            .follow_ups_of(operation.sequence)
            .find(|(_, r)| r.ordinal == operation.ordinal && !r.proposed)
            .map(|(slot, r)| (slot, r.live.case, r.state, r.live.ending, r.kind, r.attempt));
        let Some((slot, case, state, ending, kind, attempt)) = found else {
            self.site.unmatched += 1;
            return;
        };
        self.end_case_request(case, operation, evidence);
        self.note_code(case, operation.operation, evidence);
        if is_response(evidence)
            && let Some(attempt) = self.state.orders.attempt(operation.sequence, attempt)
        {
            self.on_channel_response(attempt.channel, now);
        }
        if !is_response(evidence) {
            self.on_follow_up_error(case, operation.operation == Operation::QueryFollowUp, now);
        }
        if matches!(evidence, Evidence::NotSent) {
            self.on_copy_unsent(case);
        }
        let may_miss_share = self.may_miss_share(operation.sequence, kind);
        if operation.operation == Operation::FollowUp {
            self.on_copy_result(case, evidence);
            // If the only copy was certainly not executed, the next one counts as the first. A
            // decline of that copy is then final, and needs no operator.
            let is_unsent = matches!(evidence, Evidence::NotSent);
            let is_void =
                is_unsent || may_miss_share && matches!(evidence, Evidence::RetryLater { .. });
            if is_void && self.is_only_copy(case) {
                self.mark_never_sent(case);
            }
            if is_unsent {
                self.discount_miss(case);
            }
        }
        let mut statement = self.classify_follow_up(slot, evidence);
        // A decline is ignored if another copy may have been executed. An acquirer's response does
        // not say which copy of a card refund it is about.
        let is_card = self.state.orders.purchase(operation.sequence, attempt).is_some();
        // Likewise, a share's first copy may be declined after its retry was sent, and an inherited
        // request may have been sent again by another leader.
        let is_ambiguous = is_card || may_miss_share || self.is_inherited(case);
        if is_ambiguous && statement.class == Class::Declined && !self.is_only_copy(case) {
            statement = Statement::plain(Class::Silent, Reason::None);
        }
        let is_final = matches!(state, RefundState::Success | RefundState::Failed);
        if is_final {
            let contradicts = matches!(
                (state, statement.class),
                (RefundState::Success, Class::Declined)
                    | (RefundState::Failed, Class::Success)
                    | (_, Class::Integrity)
            );
            if contradicts {
                raise(out, AlarmKind::Conflict, operation.sequence, operation.ordinal);
            }
            return;
        }
        if ending {
            return self.defer_follow_up_response(slot, operation, evidence, statement.class, out);
        }
        let executes = operation.operation == Operation::FollowUp;
        if executes {
            self.mark_departed(case, now);
            self.note_follow_up_rejection(case, evidence, now);
        } else if statement.class == Class::NotFound
            && state == RefundState::Processing
            && let Some((since_us, reason)) = self.case_rejection(case)
        {
            if now.mono_us < since_us.saturating_add(REJECTION_WAIT_US) {
                return self.next_step(case, now);
            }
            let channel = self.leader.resolver.cases.get(case).map_or(0, |open| open.channel);
            let may_miss = may_miss_share || self.contract(channel).rules.may_miss_refunds;
            // Finishing profit sharing twice does no harm, so the merchant can simply retry.
            if may_miss && kind != FollowUpKind::Finish {
                let unproven = Statement::plain(Class::NotFound, reason);
                return self.conclude_follow_up(slot, RefundState::Manual, &unproven, now, out);
            }
            statement = Statement::plain(Class::Declined, reason);
        }
        match statement.class {
            Class::Success => {
                self.on_follow_up_success(case, now);
                self.conclude_follow_up(slot, RefundState::Success, &statement, now, out)
            }
            // payswitch started this refund, so no merchant would retry it and the payer would stay
            // charged.
            Class::Declined if self.decline_is_manual(operation.sequence, kind) => {
                if state == RefundState::Manual {
                    self.record_manual_follow_up(slot, &statement, now, out);
                } else {
                    self.conclude_follow_up(slot, RefundState::Manual, &statement, now, out);
                }
            }
            Class::Declined
                if state == RefundState::Processing
                    && self.is_last_finish(operation.sequence, kind) =>
            {
                self.retry_follow_up_later(case, None, now);
            }
            Class::Declined => {
                self.conclude_follow_up(slot, RefundState::Failed, &statement, now, out)
            }
            Class::Integrity if state == RefundState::Processing => {
                self.conclude_follow_up(slot, RefundState::Manual, &statement, now, out);
            }
            Class::Pending | Class::NotFound if self.follow_up_reopens(slot, statement.class) => {
                self.conclude_follow_up(slot, RefundState::Processing, &statement, now, out);
            }
            Class::NotFound if self.start_trial(case, now) => {
                self.conclude_follow_up(slot, RefundState::Processing, &statement, now, out);
            }
            // "Duplicate" does not say whether the first copy succeeded, and neither would a retry.
            _ if matches!(evidence, Evidence::Duplicate) => {
                let unknown = Statement::plain(Class::BudgetSpent, Reason::BudgetSpent);
                if self
                    .state
                    .orders
                    .follow_ups
                    .get(slot)
                    .is_some_and(|it| it.class == Class::Silent)
                    || state == RefundState::Processing
                {
                    self.conclude_follow_up(slot, RefundState::Manual, &unknown, now, out);
                }
            }
            _ if state == RefundState::Manual => {
                self.record_manual_follow_up(slot, &statement, now, out);
                self.next_step(case, now);
            }
            Class::Pending => self.on_follow_up_pending(case, executes, evidence.advice(), now),
            // A refund ID moves money only once, so sending it again is safe.
            Class::NotFound if !executes && state == RefundState::Processing => {
                self.on_follow_up_missing(case, now);
                if self.last_copy_is_missing(case) {
                    self.run_deadlines(case, now, out);
                    return self.next_step(case, now);
                }
                self.open_follow_up_case(slot, true, now.mono_us, now);
                self.start_now(case, now, out);
            }
            Class::Silent if !executes && kind.is_refund() && self.needs_repeat(case, evidence) => {
                self.repeat_unconfirmed(slot, case, now, out);
            }
            _ if matches!(evidence, Evidence::RetryLater { .. }) => {
                self.on_follow_up_postponed(case, evidence.advice(), now);
            }
            _ => {
                self.track_maintenance(case, now, out);
                self.next_step(case, now);
            }
        }
        self.keep_follow_up_response(case, evidence);
        self.park_unsent_share(case, now, out);
    }

    /// Whether a query's response without a result calls for another copy of its refund. A rejected
    /// copy ends the repeats, but proves nothing about the earlier ones.
    fn needs_repeat(&self, case: u32, evidence: &Evidence) -> bool {
        let open = self.leader.resolver.cases.get(case).filter(|open| !open.known);
        matches!(
            evidence,
            Evidence::Inconclusive { .. }
                | Evidence::Response { status: ChannelStatus::Unavailable, .. }
        ) && open.is_some_and(|it| self.contract(it.channel).rules.repeats_unconfirmed_refunds)
            && self.case_rejection(case).is_none()
    }

    /// Whether a response reopens a refund that is MANUAL for lack of a result. "Not found" does
    /// not reopen a refund that became MANUAL because queries kept missing it.
    fn follow_up_reopens(&self, slot: u32, class: Class) -> bool {
        let waits = |refund: &FollowUp| {
            refund.state == RefundState::Manual
                && refund.reason == Reason::BudgetSpent
                && (refund.class, class) != (Class::NotFound, Class::NotFound)
        };
        self.state.orders.follow_ups.get(slot).is_some_and(waits)
    }

    fn classify_follow_up(&self, slot: u32, evidence: &Evidence) -> Statement {
        let silent = Statement::plain(Class::Silent, Reason::None);
        if let Evidence::Stuck { channel_ref, .. } = *evidence {
            return Statement { channel_ref, ..Statement::plain(Class::Pending, Reason::None) };
        }
        let Evidence::Response { status, detail, charge_no, amount, currency, channel_ref, .. } =
            evidence
        else {
            return silent;
        };
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return silent };
        let order = &self.state.orders[refund.sequence];
        let same_id = *charge_no == self.state.orders.charge_id(refund.sequence, refund.attempt);
        let same_money = *amount == refund.amount && *currency == order.currency;
        let (class, reason) = match status {
            ChannelStatus::Success if same_id && same_money => (Class::Success, Reason::None),
            ChannelStatus::Success => (Class::Integrity, Reason::Integrity),
            _ if !same_id => return silent,
            ChannelStatus::Declined => (Class::Declined, decline_reason(*detail)),
            ChannelStatus::Pending => (Class::Pending, Reason::None),
            // Drop the query's result code, or it would replace the one that says why the follow-up
            // is missing.
            ChannelStatus::NotFound => return Statement::plain(Class::NotFound, Reason::None),
            ChannelStatus::Reversed | ChannelStatus::Unavailable => return silent,
        };
        Statement { amount: *amount, channel_ref: *channel_ref, ..Statement::plain(class, reason) }
    }

    /// Proposes a refund's new state.
    pub(super) fn conclude_follow_up(
        &mut self,
        slot: u32,
        state: RefundState,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return };
        let (sequence, ordinal, case) = (refund.sequence, refund.ordinal, refund.live.case);
        self.mark_ending(slot, Some(state));
        match statement.class {
            Class::Integrity => raise(out, AlarmKind::Integrity, sequence, ordinal),
            _ if state == RefundState::Manual => raise(out, AlarmKind::Manual, sequence, ordinal),
            _ => {}
        }
        let record = FollowUpOutcome {
            sequence,
            ordinal,
            class: statement.class,
            state,
            reason: statement.reason,
            channel_ref: match state {
                RefundState::Success => statement.channel_ref,
                _ => self.or_code(statement.channel_ref, case),
            },
        };
        self.propose(now, &Record::FollowUpOutcome(record), out);
    }

    /// Notes that an outcome of a follow-up is proposed, and its state if that is known.
    pub(super) fn mark_ending(&mut self, slot: u32, becomes: Option<RefundState>) {
        if let Some(live) = self.state.follow_up_live_mut(slot) {
            (live.ending, live.next_state) = (true, becomes.or(live.next_state));
        }
    }

    fn reply_to_follow_up_waiters(&mut self, slot: u32, out: &mut Outputs) {
        while let Some(wait) = self.take_waiter(Owner::FollowUp(slot)) {
            let body = self.current_reply(&wait);
            out.replies.push(Reply { waiter: wait.waiter, body });
        }
    }

    /// Checks that the payment's channel can take a refund now.
    pub(super) fn check_follow_up_channel(
        &mut self,
        sequence: u64,
        now: Now,
    ) -> Result<(), Rejected> {
        self.count_follow_up(sequence);
        let attempt = &self.state.orders[sequence].attempt;
        self.require_lease()?;
        self.check_card_follow_up(attempt, now)?;
        let (channel_id, account) = (attempt.channel, self.state.accounts.text(attempt.account));
        let status = self.state.merchants.at(self.state.orders[sequence].merchant).merchant.status;
        let live = self.site.channels.get_mut(usize::from(channel_id).wrapping_sub(1));
        if let Some(live) = live.filter(|live| live.name_ok && live.signers.lacks(account)) {
            // Noting a missing key can move the shard to another leader. A suspended merchant may
            // have left, so its key does not count.
            if status != MerchantStatus::Suspended {
                live.signers.note_rejected_refund(account, now);
            }
            Err(Rejected(Code::ChannelUnavailable, LONG_RETRY_MS))
        } else if self.is_held(channel_id) {
            Err(Rejected(Code::ChannelUnavailable, LONG_RETRY_MS))
        } else if self.has_capacity_soon(channel_id) {
            Ok(())
        } else if self.channel(channel_id).is_some() {
            Err(Rejected(Code::ChannelUnavailable, self.retry_ms(channel_id)))
        } else if self.is_configured(channel_id) {
            Err(Rejected(Code::ChannelUnavailable, LONG_RETRY_MS))
        } else {
            // A retry does not help until an operator configures the channel again.
            Err(Code::NoRoute.into())
        }
    }

    pub(crate) fn after_follow_up(
        &mut self,
        sequence: u64,
        slot: u32,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return };
        let (case, kind, state) = (refund.live.case, refund.kind, refund.state);
        match state {
            RefundState::Processing if self.on_parking_commit(case, now, out) => return,
            RefundState::Processing => return self.restart_follow_up(slot, now, out),
            RefundState::Manual => self.query_slowly(case, now),
            _ => self.close_case(case),
        }
        if kind == FollowUpKind::Capture {
            self.after_capture(sequence, now, out);
        }
        self.reply_to_follow_up_waiters(slot, out);
        self.reply_to_waiters(sequence, now, out);
        self.deliver_new(now, out);
    }
}

/// A resent refund that was rejected has failed only if a query finds nothing this much later.
/// Until then the provider may still execute an earlier request.
pub(crate) const REJECTION_WAIT_US: u64 = 60_000_000;
