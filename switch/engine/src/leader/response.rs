//! Providers' responses: what they prove, and the log record that follows.
//!
//! A response is first compared with its request (charge ID, amount, currency). That gives its
//! class, such as success or declined; `Silent` is inconclusive, and `Integrity` is a mismatch.
//! Then the transition table picks the next step, and the outcome is proposed. An attempt is one
//! charge on one channel, and its case is the leader's work to learn its outcome. `Evidence` is a
//! response, or a report that there is none.

pub(crate) mod deferred;
pub(crate) mod late;
pub(crate) mod transitions;

use crate::input::{Discount, Evidence, Now, Obstacle, Operation, OperationId, Phase};
use crate::order::{AttemptState, CancelCause, Class, Order};
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{Outcome, Record};
use crate::{Engine, Mutation};
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason};
use protocol::id::ShortText;
use protocol::message::Offer;
use std::sync::Arc;
use transitions::{AttemptOp, Facts, Step, Transition, step};

/// A provider's response, classified by comparison with its request.
pub(crate) struct Statement {
    pub(crate) class: Class,
    pub(crate) reason: Reason,
    pub(crate) amount: i64,
    pub(crate) discount: Option<Discount>,
    pub(crate) channel_ref: ShortText,
    /// The offer that the payer must act on.
    pub(crate) offer: Option<Arc<Offer>>,
    /// Whether the charge could still arrive, or had ended, when the request was sent.
    pub(crate) phase: Phase,
    /// Whether the provider requires the declined charge to be reversed.
    pub(crate) needs_reversal: bool,
    /// Whether `channel_ref` holds an inconclusive result code.
    pub(crate) has_code: bool,
    /// The charge was paid, and then refunded in full.
    pub(crate) is_refunded: bool,
    /// Whether a query reports the charge as reversed. See [`Evidence::REVOKED`].
    pub(crate) is_revoked: bool,
    /// Whether a barcode payment awaits its payer's confirmation. Unlike an offer, it is in doubt.
    pub(crate) is_unconfirmed: bool,
}

impl Statement {
    pub(crate) const fn plain(class: Class, reason: Reason) -> Self {
        Self {
            class,
            reason,
            amount: 0,
            discount: None,
            channel_ref: ShortText::EMPTY,
            offer: None,
            phase: Phase::Open,
            needs_reversal: false,
            has_code: false,
            is_refunded: false,
            is_revoked: false,
            is_unconfirmed: false,
        }
    }
}

impl Engine {
    pub(crate) fn on_evidence(
        &mut self,
        operation: OperationId,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.term.is_none() {
            return self.on_follower_response(operation, evidence, out);
        }
        if operation.shard != self.config.shard
            || self.state.orders.payment(operation.sequence).is_none()
        {
            self.site.unmatched += 1;
            return;
        }
        if let Evidence::RefundedTotal { charge_no, total } = *evidence {
            return self.note_refunded_total(operation.sequence, charge_no, total, now, out);
        }
        if operation.operation != Operation::Charge && self.pace(operation, evidence, now, out) {
            return;
        }
        match operation.operation {
            Operation::Charge => self.charge_response(operation, evidence, now, out),
            Operation::Query => {
                self.charge_evidence(operation, AttemptOp::Query, evidence, now, out)
            }
            Operation::Reverse => {
                self.charge_evidence(operation, AttemptOp::Reverse, evidence, now, out);
            }
            Operation::FollowUp | Operation::QueryFollowUp => {
                self.follow_up_evidence(operation, evidence, now, out);
            }
        }
    }

    #[inline]
    fn charge_response(
        &mut self,
        id: OperationId,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        if self.is_unclear_callback(id, evidence) {
            return self.query_after_callback(id.sequence, evidence, now, out);
        }
        self.score_response(id, evidence);
        match *evidence {
            Evidence::NotSentYet(obstacle) => self.retry_or_end(id, obstacle, now, out),
            Evidence::Lost if self.mutated(Mutation::LostChargeIsRetried) => {
                self.retry_or_end(id, Obstacle::Lease, now, out);
            }
            _ => self.charge_evidence(id, AttemptOp::Charge, evidence, now, out),
        }
    }

    pub(super) fn charge_evidence(
        &mut self,
        operation: OperationId,
        request: AttemptOp,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let (sequence, ordinal) = (operation.sequence, operation.ordinal);
        let newest = self.state.orders[sequence].attempt.ordinal == ordinal;
        if newest {
            self.score_callbacks(sequence, operation.operation, evidence, now);
        }
        // A charge inherited from a former leader may have been sent more than once.
        let is_inherited = self.take_inherited(operation);
        let is_first_send = newest && self.end_in_flight(operation, evidence, now) && !is_inherited;
        if !matches!(evidence, Evidence::Lost | Evidence::NotSent) {
            self.leader.interrupted.remove(&sequence);
        }
        let Some(mut statement) = self.classify_response(operation, evidence, is_first_send, out)
        else {
            return;
        };
        if newest && request == AttemptOp::Charge {
            self.note_copy_result(self.state.orders[sequence].live.case, evidence);
            let is_decline = statement.class == Class::Declined;
            if is_decline && !is_first_send && self.may_decline_one_copy(sequence, now) {
                statement = Statement::plain(Class::Silent, Reason::None);
            }
        }
        let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else {
            self.site.unmatched += 1;
            return;
        };
        if attempt.state.is_definitive() {
            if operation.phase == Phase::Ended {
                self.count_final_query((sequence, ordinal), evidence.is_unsent(), now, out);
            }
            self.on_late_response((sequence, ordinal), request, &statement, now, out);
            return self.end_trade_if_over((sequence, ordinal), &statement, now, out);
        }
        if self.is_capturing(sequence) {
            return;
        }
        if self.state.orders[sequence].live.ending {
            let is_partial = self.is_partial_approval((sequence, ordinal), request, &statement);
            let class = if is_partial { Class::Integrity } else { statement.class };
            return self.defer(operation, evidence, class, out);
        }
        self.apply_response(sequence, request, &statement, now, out);
        // Only now is the case sure to exist.
        let case = self.state.orders[sequence].live.case;
        if request == AttemptOp::Charge {
            self.keep_until_committed(sequence, evidence);
            self.note_copy_result(case, evidence);
        }
        self.note_code(case, operation.operation, evidence);
        self.note_arrival(sequence, evidence);
        self.note_unconfirmed(case, operation.operation, evidence);
    }

    /// Ends an operation in flight. Returns whether it is the charge's first send, not timed out.
    fn end_in_flight(&mut self, operation: OperationId, evidence: &Evidence, now: Now) -> bool {
        let order = &self.state.orders[operation.sequence];
        let (channel, case) = (order.attempt.channel, order.live.case);
        let first = operation.operation == Operation::Charge && order.live.in_flight;
        if case != crate::collections::NIL {
            self.update_backoff(case, operation, evidence, now);
            self.note_recall(case, evidence);
            self.note_unconfirmed(case, operation.operation, evidence);
        }
        if operation.operation == Operation::Query && evidence.is_unsent() {
            self.on_query_unsent(case);
        }
        if first {
            self.set_charge_in_flight(operation.sequence, false);
            self.mark_departed(case, now);
            self.release_in_flight(channel);
        } else {
            self.end_case_request(case, operation, evidence);
        }
        if operation.operation == Operation::Reverse && matches!(evidence, Evidence::NotSent) {
            self.on_reversal_unsent(case);
            self.on_copy_unsent(case);
        }
        if is_response(evidence) {
            self.on_channel_response(channel, now);
        }
        first
    }

    /// Classifies a response by comparing it with its request.
    fn classify_response(
        &mut self,
        operation: OperationId,
        evidence: &Evidence,
        is_first_send: bool,
        out: &mut Outputs,
    ) -> Option<Statement> {
        let order = &self.state.orders[operation.sequence];
        let mut offer = None;
        let (status, detail, charge_no, amount, currency, channel_ref) = match evidence {
            // "Not sent" is proof only for the first send: else an earlier one may be in transit.
            Evidence::NotSent if is_first_send => {
                return Some(Statement::plain(Class::NotSent, Reason::NotSent));
            }
            Evidence::Duplicate if self.stays_reversed(order.live.case) => {
                let reversed = Statement::plain(Class::Reversed, Reason::Cancelled);
                return Some(Statement { phase: operation.phase, ..reversed });
            }
            Evidence::NotSent
            | Evidence::NotSentYet(_)
            | Evidence::Duplicate
            | Evidence::RefundedTotal { .. }
            | Evidence::Lost
            | Evidence::Throttled { .. }
            | Evidence::RetryLater { .. }
            | Evidence::Stuck { .. } => {
                return Some(Statement::plain(Class::Silent, Reason::None));
            }
            Evidence::Response {
                status, detail, charge_no, amount, currency, channel_ref, ..
            } => (*status, *detail, charge_no, *amount, *currency, *channel_ref),
            Evidence::Authorised { charge_no, amount, currency, channel_ref } => {
                if !order.is_authorisation() {
                    return Some(Statement::plain(Class::Silent, Reason::None));
                }
                (ChannelStatus::Pending, 0, charge_no, *amount, *currency, *channel_ref)
            }
            Evidence::Inconclusive { code } => {
                let silent = Statement::plain(Class::Silent, Reason::None);
                return Some(Statement {
                    channel_ref: *code,
                    has_code: true,
                    phase: operation.phase,
                    ..silent
                });
            }
            Evidence::NeedsReversal { detail } => {
                let declined = Statement::plain(Class::Declined, decline_reason(*detail));
                return Some(Statement {
                    phase: operation.phase,
                    needs_reversal: true,
                    ..declined
                });
            }
            Evidence::Offered { charge_no, offer: received } => {
                offer = Some(Arc::clone(received));
                (ChannelStatus::Pending, 0, charge_no, 0, order.currency, ShortText::EMPTY)
            }
        };
        let id_matches =
            *charge_no == self.state.orders.charge_id(operation.sequence, operation.ordinal);
        // Operators may have decided a different amount for the newest attempt.
        let newest = operation.ordinal == order.attempt.ordinal;
        let expected = if newest { order.effective_amount() } else { order.amount };
        let money_matches = amount == expected && currency == order.currency;
        // An amount for another charge or in another currency is not this payment's.
        let is_ours = id_matches && currency == order.currency;
        let amount = if is_ours { amount } else { 0 };
        let (class, reason) = match status {
            ChannelStatus::Success if id_matches && money_matches => (Class::Success, Reason::None),
            ChannelStatus::Success => (Class::Integrity, Reason::Integrity),
            _ if !id_matches => {
                raise(out, AlarmKind::Integrity, operation.sequence, operation.ordinal);
                (Class::Silent, Reason::None)
            }
            ChannelStatus::Declined => (Class::Declined, decline_reason(detail)),
            ChannelStatus::Pending => (Class::Pending, Reason::None),
            ChannelStatus::NotFound => (Class::NotFound, Reason::None),
            ChannelStatus::Reversed
                if detail == Evidence::WAS_PAID
                    && newest
                    && !self.may_have_undone(operation.sequence) =>
            {
                let plain = Statement::plain(Class::Integrity, Reason::Integrity);
                return Some(Statement {
                    channel_ref,
                    phase: operation.phase,
                    is_refunded: true,
                    ..plain
                });
            }
            ChannelStatus::Reversed => (Class::Reversed, Reason::Cancelled),
            ChannelStatus::Unavailable => (Class::Silent, Reason::None),
        };
        let plain = Statement { discount: evidence.discount(), ..Statement::plain(class, reason) };
        let statement = Statement {
            amount,
            channel_ref,
            offer,
            is_revoked: class == Class::Reversed && detail == Evidence::REVOKED,
            is_unconfirmed: class == Class::Silent && id_matches && detail == Evidence::FOUND,
            phase: operation.phase,
            ..plain
        };
        if order.is_authorisation() {
            return Some(self.classify_authorisation(order, evidence, statement));
        }
        Some(statement)
    }

    /// Whether our own cancellation or refund can explain that the newest attempt's money has
    /// returned. Otherwise the seller has refunded a payment that we never saw as paid.
    #[cold]
    fn may_have_undone(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.attempt.state.is_definitive()
            || self.must_refund(order, order.effective_cancel())
            // Closing an offer refunds nothing.
            || !self.has_offers(order.attempt.channel)
                && (order.attempt.reversal_started || self.has_lost_records(sequence))
    }

    /// Looks up a response about the open attempt in the transition table, and takes the step.
    pub(super) fn apply_response(
        &mut self,
        sequence: u64,
        request: AttemptOp,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let case = self.state.orders[sequence].live.case;
        if self.state.restore.since_ms().is_some()
            && (self.adoption_needs_operators(sequence, statement.class)
                || self.is_refunded_orphan(sequence))
        {
            return match self.state.orders[sequence].attempt.state {
                AttemptState::Manual => self.next_step(case, now),
                _ => self.give_up(sequence, now, out),
            };
        }
        if self.state.restore.since_ms().is_some() {
            self.note_finding(sequence, request, statement);
        }
        if (request, statement.class) == (AttemptOp::Query, Class::Pending) {
            self.allow_another_close(sequence);
        }
        match statement.class {
            Class::Pending => self.mark_case_known(case),
            Class::Success | Class::Integrity => self.set_case_charged(case, statement.amount),
            Class::Reversed => self.set_case_charged(case, 0),
            Class::Declined if statement.needs_reversal => {
                self.set_case_failure(case, statement.reason)
            }
            _ => {}
        }
        if self.state.restore.since_ms().is_some()
            && (statement.class == Class::Success || statement.is_refunded)
            && self.probe_reversal(sequence, now, out)
        {
            return self.next_step(case, now);
        }
        let is_purchase = self.state.orders.purchases.contains_key(&sequence);
        let class = match is_purchase {
            true => self.classify_card_response(sequence, request, statement),
            false if self.may_hide_delayed(sequence, request, statement.class, now) => {
                Class::Silent
            }
            false if self.has_delayed_charges(self.state.orders[sequence].attempt.channel) => {
                self.classify_delayed(sequence, request, statement)
            }
            false => statement.class,
        };
        let order = &self.state.orders[sequence];
        let state = self.state_with_proposals(order);
        let facts = self.facts(sequence, statement, now);
        // If a reversal ends the attempt, this reason still decides whether it may fail over.
        if class == Class::Declined && facts.may_be_stale(request, class) {
            self.set_case_failure(case, statement.reason);
        }
        let next = match step(state, request, class, &facts) {
            // The query has overtaken the charge.
            Step::Resend | Step::Fence
                if class == Class::NotFound && self.is_charge_outstanding(sequence) =>
            {
                Step::Wait
            }
            Step::Wait
                if (state, class) == (AttemptState::Unknown, Class::NotFound)
                    && self.waits_unconfirmed(sequence, statement) =>
            {
                Step::To(AttemptState::Awaiting)
            }
            step => step,
        };
        let transition = Transition { step: next, facts: &facts };
        if facts.reversal_started
            && self.handle_stalled_reversal(sequence, request, statement, transition, now, out)
        {
            return;
        }
        if next == Step::Doubt && self.may_repeat_lost_order(sequence, statement) {
            return self.mark_in_doubt(sequence, now.mono_us, now, out);
        }
        if self.ends_unshown(sequence, next, statement, facts.wanted)
            || self.is_unpaid_repeat(sequence, state, class)
        {
            if class != Class::Pending && !statement.has_code && facts.wanted {
                self.note_lost_offer(sequence);
            }
            let unseen = Statement::plain(Class::Silent, Reason::None);
            let unseen = if statement.has_code { statement } else { &unseen };
            return self.conclude(sequence, AttemptState::Void, unseen, now, out);
        }
        match self.mutate_step(next, state, request, statement) {
            Step::To(to)
                if self.may_have_failed_over(sequence, to, statement.class, now)
                    && !self.can_query_lost_attempt(sequence) =>
            {
                let is_probing = self.probe_failover(sequence, now, out);
                match state {
                    AttemptState::Manual => {
                        self.record_manual_result(sequence, statement, now, out)
                    }
                    _ if is_probing => self.continue_case(sequence, now, out),
                    _ => self.give_up(sequence, now, out),
                }
            }
            Step::To(to) => self.conclude(sequence, to, statement, now, out),
            Step::Doubt => {
                let first_us =
                    self.first_query_us(self.state.orders[sequence].attempt.channel, now);
                self.mark_in_doubt(sequence, first_us, now, out);
            }
            Step::Wait => self.continue_case(sequence, now, out),
            Step::Alarm => {
                raise(
                    out,
                    AlarmKind::Integrity,
                    sequence,
                    self.state.orders[sequence].attempt.ordinal,
                );
                self.continue_case(sequence, now, out);
            }
            Step::Resend => self.resend(sequence, now, out),
            Step::Fence => self.start_cancel(sequence, CancelCause::GaveUp, now, out),
            Step::QueryCharge => self.on_reversal_rejected(sequence, now),
            Step::Reopen => {
                let to = match statement.class {
                    _ if self.state.orders[sequence].attempt.reversal_started => {
                        AttemptState::Reversing
                    }
                    Class::Pending => AttemptState::Awaiting,
                    _ => AttemptState::Unknown,
                };
                self.conclude(sequence, to, statement, now, out);
            }
            Step::Ignore => {
                self.record_manual_result(sequence, statement, now, out);
                // Follow the query schedule, or the request's timeout would start the next query
                // too soon for the wallet's rate limit.
                if self.contract(self.state.orders[sequence].attempt.channel).queries_reversals() {
                    self.next_step(case, now);
                }
            }
            Step::Orphan | Step::Watch | Step::Residue | Step::Conflict => {
                debug_assert!(false, "only definitive attempts are contradicted");
            }
        }
        // A partial approval is not final, but has moved money. Its case may be new.
        if is_purchase && class == Class::Silent && statement.amount > 0 {
            self.set_case_charged(self.state.orders[sequence].live.case, statement.amount);
        }
    }

    fn mutate_step(
        &self,
        next: Step,
        state: AttemptState,
        request: AttemptOp,
        statement: &Statement,
    ) -> Step {
        let silent_charge = request == AttemptOp::Charge && statement.class == Class::Silent;
        if self.mutated(Mutation::TimeoutIsDecline)
            && silent_charge
            && state == AttemptState::Started
        {
            return Step::To(AttemptState::Declined);
        }
        let absent = statement.class == Class::NotFound && request == AttemptOp::Query;
        if self.mutated(Mutation::NotFoundIsFinal) && absent && state != AttemptState::Reversing {
            return Step::To(AttemptState::Void);
        }
        next
    }

    /// The newest attempt's state as it will be once proposals are applied.
    fn state_with_proposals(&self, order: &Order) -> AttemptState {
        let state = order.attempt.state;
        let open = !state.is_definitive() && state != AttemptState::Manual;
        if order.live.reversing && open {
            return AttemptState::Reversing;
        }
        // Doubt is known before its record is applied.
        if state == AttemptState::Started && order.live.case != crate::collections::NIL {
            return AttemptState::Unknown;
        }
        state
    }

    fn facts(&self, sequence: u64, statement: &Statement, now: Now) -> Facts {
        let order = &self.state.orders[sequence];
        let Some(channel) = self.channel(order.attempt.channel) else { return Facts::default() };
        let (case, phase) = (order.live.case, statement.phase);
        let (lifetime_over, reversal_rejected) = self.case_facts(case, phase, channel, now);
        let outlasted_reversals = channel.rules.hides_rejected_reversals
            && statement.class == Class::Success
            && order.attempt.charged > 0;
        let mut facts = Facts {
            idempotent_pay: channel.idempotent_pay,
            reversible: channel.reversible,
            fences: channel.fence_on_cancel
                || self.void_is_last(sequence)
                || self.order_was_offered(sequence)
                || statement.is_revoked && self.charge_came_first(sequence),
            wanted: !order.effective_cancel().is_cancel() && !order.expired(now.wall_us),
            lifetime_over,
            known: self.case_is_known(case),
            // The provider closes only unpaid orders, so a success is final.
            reversal_rejected: reversal_rejected || self.has_offers(channel.id),
            reversal_open: self.reversal_is_open(case),
            reopens: order.attempt.class == Class::BudgetSpent && !outlasted_reversals,
            reversal_started: order.attempt.reversal_started,
            void_by_reversal: false,
            final_by_state: channel.rules.final_by_state,
            needs_reversal: statement.needs_reversal
                && channel.reversible
                && !self.lacks_offer(sequence)
                // The payer can retry an offer until it is closed, so its reversals have no limit.
                && (self.has_offers(channel.id) || !self.reversals_exhausted(case)),
            // Wallets reject a charge whose ID has already failed. Without a message lifetime, no
            // decline would ever be conclusive, and operators would have to decide each one.
            may_repeat_lost: !channel.rules.final_by_state
                && (channel.max_msg_life_us > 0 || statement.class != Class::Declined)
                && self.expects_lost_orders(now),
        };
        if self.may_have_been_paid(sequence) {
            facts = facts.after_restore(statement.class);
        }
        if self.has_delayed_charges(channel.id) {
            return facts.of_delayed(phase);
        }
        if self.is_irrevocable(channel.id) { self.facts_of_offer(facts, phase) } else { facts }
    }

    /// Proposes the attempt's new state and what it means for the payment.
    pub(super) fn conclude(
        &mut self,
        sequence: u64,
        to: AttemptState,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        // "Not found" does not show that the provider has received the charge.
        if statement.class != Class::NotFound {
            self.score_result(sequence, to);
        }
        let order = &self.state.orders[sequence];
        let (order_state, reason) = self.order_after(sequence, to, statement, now);
        let is_abandoned = (to, statement.class) == (AttemptState::Void, Class::Silent)
            && self.is_payable_unshown(sequence);
        let outcome = Outcome {
            sequence,
            attempt: order.attempt.ordinal,
            is_reversal: self.state_with_proposals(order) == AttemptState::Reversing,
            class: if is_abandoned { Class::Pending } else { statement.class },
            attempt_state: to,
            order_state,
            reason,
            amount: statement.amount,
            channel_ref: self.reference_to_record(sequence, to, statement),
            offer: statement.offer.clone().filter(|_| to == AttemptState::Awaiting),
            discount: statement.discount.filter(|_| to == AttemptState::Succeeded),
        };
        match statement.class {
            Class::Integrity => raise(out, AlarmKind::Integrity, sequence, outcome.attempt),
            Class::BudgetSpent => raise(out, AlarmKind::Manual, sequence, outcome.attempt),
            _ => {}
        }
        let live = self.state.live_mut(sequence);
        (live.ending, live.finalizing, live.next_state) = (true, order_state.is_final(), Some(to));
        self.propose(now, &Record::Outcome(outcome), out);
        let ended_unpaid = matches!(to, AttemptState::Declined | AttemptState::Void);
        if ended_unpaid
            && order_state == OrderState::Processing
            && let Some(channel) = self.next_channel(sequence, now)
        {
            // The next attempt is in the same log block as this outcome, which saves one commit.
            self.start_next(sequence, channel, now, out);
        }
        if self.mutated(Mutation::ResponseBeforeCommitted) {
            self.reply_uncommitted(sequence, order_state, reason, now, out);
        }
    }

    /// The payment's state and reason after its newest attempt becomes `to`.
    fn order_after(
        &self,
        sequence: u64,
        to: AttemptState,
        statement: &Statement,
        now: Now,
    ) -> (OrderState, Reason) {
        let order = &self.state.orders[sequence];
        let cancel = order.effective_cancel();
        match to {
            // Nobody is asked to act on a delayed charge.
            AttemptState::Awaiting if self.has_delayed_charges(order.attempt.channel) => {
                (OrderState::Processing, Reason::None)
            }
            AttemptState::Awaiting => (OrderState::WaitPayer, Reason::None),
            AttemptState::Manual => (OrderState::Manual, statement.reason),
            // The payment is cancelled but was charged: the refund comes first.
            AttemptState::Succeeded if self.must_refund(order, cancel) => {
                (OrderState::Processing, Reason::None)
            }
            AttemptState::Succeeded => (OrderState::Paid, Reason::None),
            AttemptState::Declined | AttemptState::Void => {
                if self.mutated(Mutation::GiveUpIsFailed) && statement.class == Class::BudgetSpent {
                    return (OrderState::Failed, Reason::BudgetSpent);
                }
                self.order_after_unpaid(sequence, to, statement, cancel, now)
            }
            AttemptState::Started | AttemptState::Unknown | AttemptState::Reversing => {
                (OrderState::Processing, Reason::None)
            }
        }
    }

    fn order_after_unpaid(
        &self,
        sequence: u64,
        to: AttemptState,
        statement: &Statement,
        cancel: CancelCause,
        now: Now,
    ) -> (OrderState, Reason) {
        if cancel.is_cancel() {
            return (OrderState::Closed, cancel.reason());
        }
        if let Some((_, declined)) = self.capture_of(sequence) {
            return (OrderState::Failed, declined.reason);
        }
        if self.may_have_failed_over(sequence, to, statement.class, now)
            && self.can_query_lost_attempt(sequence)
        {
            return (OrderState::Processing, Reason::None);
        }
        let expired = self.state.orders[sequence].expired(now.wall_us);
        let failure = self.case_failure(self.state.orders[sequence].live.case);
        let failure =
            failure.or(self.failure_code(sequence, statement).map(|_| Reason::ChannelDeclined));
        let fails_over = match to {
            AttemptState::Void if statement.class == Class::Declined => {
                may_cascade(statement.reason) && failure.is_none_or(may_cascade)
            }
            AttemptState::Void => failure.is_none_or(may_cascade),
            _ => may_cascade(statement.reason),
        };
        if fails_over && !expired && self.has_next_channel(sequence) {
            return (OrderState::Processing, Reason::None);
        }
        match to {
            AttemptState::Void if expired => (OrderState::Closed, Reason::Expired),
            AttemptState::Void if failure.is_none() && self.is_adopted(sequence) => {
                (OrderState::Closed, Reason::Cancelled)
            }
            // The charge was declined while it was being reversed.
            AttemptState::Void if statement.class == Class::Declined => {
                (OrderState::Failed, statement.reason)
            }
            AttemptState::Void => (OrderState::Failed, failure.unwrap_or(Reason::NotSent)),
            _ => (OrderState::Failed, statement.reason),
        }
    }
}

/// Whether the provider responded, even if only that it has no result yet.
pub(crate) fn is_response(evidence: &Evidence) -> bool {
    match evidence {
        Evidence::Response { status, .. } => *status != ChannelStatus::Unavailable,
        Evidence::Inconclusive { .. }
        | Evidence::NotSent
        | Evidence::NotSentYet(_)
        | Evidence::Lost => false,
        _ => true,
    }
}

/// Decodes a decline's reason. An unknown value is a plain decline.
pub(crate) fn decline_reason(detail: u16) -> Reason {
    match Reason::from_wire(detail) {
        Some(
            reason @ (Reason::InsufficientFunds
            | Reason::ChannelRisk
            | Reason::PayerInvalid
            | Reason::ChannelDeclined),
        ) => reason,
        _ => Reason::ChannelDeclined,
    }
}

/// Whether another channel might accept what this one declined: the payer's
/// balance and risk standing follow the payer, a channel's own rules do not.
fn may_cascade(reason: Reason) -> bool {
    matches!(reason, Reason::ChannelDeclined | Reason::PayerInvalid)
}
