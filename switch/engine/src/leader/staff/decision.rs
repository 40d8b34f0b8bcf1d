//! Operators' decisions about charge attempts and refunds whose outcome payswitch could not
//! establish (MANUAL; docs/internals/state-machine.md, C5). A decision says whether money moved,
//! and is checked against the provider's last response.
//!
//! The leader rejects a decision that would lose money, says what to do instead, and queries the
//! provider once more. The response may end the doubt, or make the decision acceptable.

use crate::input::{Now, Operation, Ruling};
use crate::leader::Statement;
use crate::leader::resolve::Subject;
use crate::order::{Attempt, AttemptState, CancelCause, Class, FollowUp, FollowUpKind};
use crate::output::{AlarmKind, Outputs, raise};
use crate::record::{Decision, FollowUpOutcome, Money, Outcome, Record};
use crate::{Engine, RejectKind, Rejection};
use protocol::code::{OrderState, Reason, RefundState};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::money::{Amount, Currency};

const NOTHING_CAPTURED: &str = "this is an authorisation that was never captured, so no money has \
    moved: have the provider release the amount, and decide --not-moved";

/// What a decision leads to: a code that the console translates, and its text.
type Effect = (&'static str, String);

impl Attempt {
    /// Whether the provider reported a charge, of any amount, that has not been undone.
    fn is_charged(&self) -> bool {
        self.class == Class::Integrity || self.charged > 0
    }
}

impl FollowUp {
    /// The kind of the provider's last response. Format level 1 stores only a reason.
    fn last_class(&self) -> Class {
        let is_mismatch = self.class == Class::Silent && self.reason == Reason::Integrity;
        if is_mismatch { Class::Integrity } else { self.class }
    }
}

impl Engine {
    /// Finds the attempt or refund that a decision is about. The subject must be MANUAL, or a
    /// refund that a restore has put on hold or that the provider keeps rejecting.
    pub(crate) fn find_undecided(
        &self,
        mch_id: &MchId,
        out_trade_no: &OutTradeNo,
        out_refund_no: Option<&OutRefundNo>,
    ) -> Result<Subject, Rejection> {
        let merchant = self.state.merchants.find(mch_id).ok_or(RejectKind::NoMerchant)?;
        let digest = protocol::channel::order_digest(mch_id, out_trade_no);
        let sequence = self
            .state
            .orders
            .find(&digest, merchant, out_trade_no)
            .filter(|&sequence| self.state.orders.payment(sequence).is_some())
            .ok_or(RejectKind::NoPayment)?;
        let order = &self.state.orders[sequence];
        let wanted = |refund: &FollowUp| match out_refund_no {
            Some(no) => refund.out_refund_no == *no,
            None if refund.kind == FollowUpKind::Capture => true,
            None => refund.kind == FollowUpKind::Reversal && order.state == OrderState::Manual,
        };
        let refund = self
            .follow_ups_of(sequence)
            .filter(|(_, refund)| self.is_decidable(refund) && !refund.live.ending)
            .find(|(_, refund)| wanted(refund));
        if let Some((slot, _)) = refund {
            return Ok(Subject::FollowUp(slot));
        }
        let decidable = out_refund_no.is_none()
            && order.attempt.state == AttemptState::Manual
            && !order.live.ending;
        let subject = decidable.then_some(Subject::Attempt(sequence));
        subject.ok_or_else(|| {
            let refund = self.follow_ups_of(sequence).find(|(_, it)| wanted(it));
            let (what, state) = match refund.filter(|_| out_refund_no.is_some()) {
                Some((_, refund)) => ("refund", refund.state.name()),
                None => ("payment", order.state.name()),
            };
            RejectKind::NothingToDecide
                .because(format!("no decision is needed: the {what} is {state}"))
        })
    }

    fn is_decidable(&self, refund: &FollowUp) -> bool {
        refund.state == RefundState::Manual
            || self.is_on_hold(refund)
            || self.leader.resolver.is_always_rejected(refund.live.case)
    }

    /// Whether an open refund's channel is held after a restore. The lost records may have paid the
    /// refund under another time or trace number, which no query finds. Releasing the channel would
    /// resend it, so operators may decide it first.
    fn is_on_hold(&self, refund: &FollowUp) -> bool {
        let attempt = self.state.orders.attempt(refund.sequence, refund.attempt);
        let is_held = attempt.is_some_and(|attempt| self.is_held(attempt.channel));
        is_held && refund.state == RefundState::Processing && !refund.proposed
    }

    /// Blocks any other outcome of the subject. Returns its payment's sequence and its ordinal.
    pub(super) fn mark_decided(&mut self, subject: Subject) -> (u64, u8) {
        match subject {
            Subject::Attempt(sequence) => {
                let live = self.state.live_mut(sequence);
                (live.ending, live.finalizing) = (true, true);
                (sequence, self.state.orders[sequence].attempt.ordinal)
            }
            Subject::FollowUp(slot) => {
                self.mark_ending(slot, None);
                self.state
                    .orders
                    .follow_ups
                    .get(slot)
                    .map_or((0, 0), |it| (it.sequence, it.ordinal))
            }
        }
    }

    /// Checks a decision against the known facts. Returns its amounts.
    pub(crate) fn check_decision(
        &self,
        subject: Subject,
        choice: Ruling,
        out: &mut Outputs,
    ) -> Result<Money, Rejection> {
        let checked = match subject {
            Subject::Attempt(sequence)
                if choice != Ruling::NotMoved && self.is_uncaptured(sequence) =>
            {
                Err(RejectKind::NotCaptured.because(NOTHING_CAPTURED))
            }
            Subject::Attempt(sequence)
                if choice != Ruling::NotMoved && self.reversal_may_apply(sequence) =>
            {
                Err(RejectKind::ReversalInFlight.into())
            }
            Subject::Attempt(sequence) => {
                let order = &self.state.orders[sequence];
                let requested = self.unconfirmed_capture(sequence).unwrap_or(order.amount);
                check_charge_decision(&order.attempt, requested, order.currency, choice)
            }
            Subject::FollowUp(slot) => match self.state.orders.follow_ups.get(slot) {
                Some(refund) => check_follow_up_decision(refund, choice, self.is_on_hold(refund)),
                None => Err(RejectKind::NothingToDecide.into()),
            },
        };
        if let (Ok(_), Ruling::NotMoved, Subject::Attempt(sequence)) = (&checked, choice, subject)
            && let Some(left_us) = self.executes_for_us(&self.state.orders[sequence])
        {
            return Err(RejectKind::RequestInFlight.because(format!(
                "the provider may still execute this charge, even if it denies that it exists; \
                 wait {} minutes, check with the provider again, and then repeat the decision",
                left_us.div_ceil(60_000_000)
            )));
        }
        // Send no query here: "not found" would cause another copy, and restart the wait.
        if checked.is_ok() && choice == Ruling::NotMoved && self.may_yet_move(subject) {
            return Err(RejectKind::RequestInFlight.into());
        }
        if checked.is_err() && choice == Ruling::NotMoved {
            self.query_for_decision(subject, out);
        }
        checked
    }

    /// Whether the payment is an authorisation for which nothing suggests a capture.
    fn is_uncaptured(&self, sequence: u64) -> bool {
        let order = &self.state.orders[sequence];
        order.is_authorisation()
            && !order.attempt.is_charged()
            && !self.may_have_been_paid(sequence)
            && self.unconfirmed_capture(sequence).is_none()
    }

    /// Describes the effect that a decision would have, for the operators. The first line has the
    /// amount that moved and the codes, separated by spaces. The second has the text.
    pub(crate) fn preview_decision(
        &self,
        subject: Subject,
        choice: Ruling,
        money: Option<Money>,
    ) -> String {
        let (mut warning, mut label) = (String::new(), String::new());
        let (code, text) = match subject {
            Subject::Attempt(sequence) => {
                if choice != Ruling::NotMoved {
                    warning = self.reversal_warning(sequence);
                }
                self.charge_preview(sequence, choice, money)
            }
            Subject::FollowUp(slot) => {
                let follow_up = self.state.orders.follow_ups.get(slot);
                label = follow_up.map(|it| self.review_label(it.live.case)).unwrap_or_default();
                follow_up_preview(follow_up, choice)
            }
        };
        let doubt = if warning.is_empty() { "" } else { " may_be_reversed" };
        format!("{} {code}{doubt}\n{text}{warning}{label}", money.map_or(0, |it| it.moved))
    }

    fn charge_preview(&self, sequence: u64, choice: Ruling, money: Option<Money>) -> Effect {
        let order = &self.state.orders[sequence];
        let moved = money.map_or(order.amount, |money| money.moved);
        let [moved, requested] = [moved, order.amount].map(|minor| order.currency.display(minor));
        let is_refunded =
            self.state.cancel_reverses(sequence) || matches!(choice, Ruling::Refund(_));
        let (code, unvoided, unpaid) = match order.cancel.is_cancel() {
            true => ("closed", "closed_without_void", "the payment becomes CLOSED"),
            false => ("failed", "failed_without_void", "the payment becomes FAILED"),
        };
        match (choice, is_refunded) {
            (Ruling::NotMoved, _) if order.is_authorisation() => {
                (unvoided, format!("{unpaid} without a void: have the provider release the amount"))
            }
            (Ruling::NotMoved, _) => (code, unpaid.into()),
            (_, true) => {
                ("refunded", format!("{moved} is refunded, then the payment becomes CLOSED"))
            }
            (_, false) => {
                ("paid", format!("the payment becomes PAID for {moved} (requested: {requested})"))
            }
        }
    }

    /// Sends one query about a MANUAL attempt or refund. This must not move money, so a channel
    /// without queries is sent nothing.
    fn query_for_decision(&self, subject: Subject, out: &mut Outputs) {
        let (sequence, ordinal) = match subject {
            Subject::Attempt(sequence) => (sequence, self.state.orders[sequence].attempt.ordinal),
            Subject::FollowUp(slot) => match self.state.orders.follow_ups.get(slot) {
                Some(refund) => (refund.sequence, refund.attempt),
                None => return,
            },
        };
        let Some(attempt) = self.state.orders.attempt(sequence, ordinal) else { return };
        let channel_id = attempt.channel;
        if !self.channel(channel_id).is_some_and(|c| c.queryable) || !self.has_capacity(channel_id)
        {
            return;
        }
        match subject {
            Subject::Attempt(_) => self.send(channel_id, sequence, Operation::Query, ordinal, out),
            Subject::FollowUp(slot) => {
                self.send_follow_up(channel_id, slot, Operation::QueryFollowUp, true, out);
            }
        }
    }

    /// Logs a response that leaves an attempt MANUAL, because operators base their decision on it.
    pub(crate) fn record_manual_result(
        &mut self,
        sequence: u64,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let order = &self.state.orders[sequence];
        let known = &order.attempt;
        let charged = match statement.class {
            Class::Success | Class::Integrity => statement.amount,
            Class::Reversed => 0,
            _ => return,
        };
        // Keep the class `BudgetSpent` (timed out), so that a later response can still end MANUAL.
        let class = match (known.class, statement.class) {
            (Class::BudgetSpent, Class::Success | Class::Reversed) => Class::BudgetSpent,
            (_, class) => class,
        };
        let is_new = (known.class, known.charged) != (class, charged);
        if known.state != AttemptState::Manual || !is_new {
            return;
        }
        let integrity = statement.class == Class::Integrity;
        let outcome = Outcome {
            sequence,
            attempt: known.ordinal,
            is_reversal: false,
            class,
            attempt_state: AttemptState::Manual,
            order_state: order.state,
            reason: if integrity { Reason::Integrity } else { order.reason },
            amount: charged,
            channel_ref: statement.channel_ref,
            offer: None,
            discount: None,
        };
        if integrity {
            raise(out, AlarmKind::Integrity, sequence, outcome.attempt);
        }
        self.state.live_mut(sequence).ending = true;
        self.propose(now, &Record::Outcome(outcome), out);
    }

    /// As [`Self::record_manual_result`], for a refund.
    pub(crate) fn record_manual_follow_up(
        &mut self,
        slot: u32,
        statement: &Statement,
        now: Now,
        out: &mut Outputs,
    ) {
        let Some(refund) = self.state.orders.follow_ups.get(slot) else { return };
        let is_useful = !matches!(statement.class, Class::Silent | Class::Success);
        if !is_useful || refund.class == statement.class {
            return;
        }
        let no_reason = statement.reason == Reason::None;
        let record = FollowUpOutcome {
            sequence: refund.sequence,
            ordinal: refund.ordinal,
            class: statement.class,
            state: RefundState::Manual,
            reason: if no_reason { refund.reason } else { statement.reason },
            channel_ref: match statement.channel_ref.is_empty() {
                true => refund.channel_ref,
                false => statement.channel_ref,
            },
        };
        if statement.class == Class::Integrity {
            raise(out, AlarmKind::Integrity, record.sequence, record.ordinal);
        }
        self.mark_ending(slot, None);
        self.propose(now, &Record::FollowUpOutcome(record), out);
    }

    /// Whether a decline of this refund goes to operators: the payer would stay charged, and no
    /// merchant would request the refund again.
    pub(crate) fn decline_is_manual(&self, sequence: u64, kind: FollowUpKind) -> bool {
        let order = &self.state.orders[sequence];
        let by_operators = order.cancel == CancelCause::Operators && !order.state.is_final();
        kind == FollowUpKind::Orphan || kind == FollowUpKind::Reversal && by_operators
    }

    /// The text of [`Self::preview_decision`], from the decision's record.
    pub(crate) fn describe_decision(&self, decision: &Decision) -> String {
        let choice = match (decision.success, decision.money) {
            (false, _) => Ruling::NotMoved,
            (true, Some(Money { refund_payer: true, .. })) => Ruling::Refund(None),
            (true, _) => Ruling::Moved(None),
        };
        match decision.is_refund {
            true => {
                let mut all = self.follow_ups_of(decision.sequence).map(|(_, it)| it);
                follow_up_preview(all.find(|it| it.ordinal == decision.ordinal), choice).1
            }
            false => self.charge_preview(decision.sequence, choice, decision.money).1,
        }
    }
}

fn follow_up_preview(follow_up: Option<&FollowUp>, choice: Ruling) -> Effect {
    match (follow_up.map_or(FollowUpKind::Merchant, |it| it.kind), choice) {
        (FollowUpKind::Capture, Ruling::NotMoved) => {
            ("voided", "the authorisation is voided, then the payment becomes FAILED".into())
        }
        (FollowUpKind::Capture, _) => {
            ("paid", "the payment becomes PAID for the captured amount".into())
        }
        (kind, Ruling::NotMoved) => {
            ("follow_up_failed", format!("the {} becomes FAILED", kind.label()))
        }
        (kind, _) => ("follow_up_succeeded", format!("the {} becomes SUCCESS", kind.label())),
    }
}

fn check_charge_decision(
    attempt: &Attempt,
    requested: i64,
    currency: Currency,
    choice: Ruling,
) -> Result<Money, Rejection> {
    let reported = attempt.charged;
    let (amount, give_back) = match choice {
        Ruling::NotMoved if attempt.is_charged() => {
            let charged = match reported {
                0 => "money".to_owned(),
                reported => {
                    format!(
                        "{} (requested: {})",
                        currency.display(reported),
                        currency.display(requested)
                    )
                }
            };
            return Err(RejectKind::ChargeReported.because(format!(
                "the provider reports that it took {charged}, and has not reversed that: use \
                 --give-back to refund it, or --moved to keep it. It is being queried again, so \
                 check the payment in a moment"
            )));
        }
        Ruling::NotMoved => return Ok(Money { reported, moved: 0, refund_payer: false }),
        Ruling::Moved(amount) => (amount, false),
        Ruling::Refund(amount) => (amount, true),
    };
    let moved = match (amount, reported) {
        (Some(amount), _) => amount.minor(),
        // The provider reported another currency or charge, or the log did not keep the amount.
        (None, 0) if attempt.class == Class::Integrity => {
            return Err(RejectKind::AmountRequired.because(format!(
                "the provider charged an unknown amount of {currency}: look it up there, and \
                 specify it with --amount, in minor units. If it charged another currency, have \
                 the provider reverse the charge"
            )));
        }
        (None, 0) => requested,
        // No refund could have this amount.
        (None, reported) if Amount::new(reported).is_none() => {
            return Err(RejectKind::AmountRequired.because(format!(
                "the provider reports an impossible amount of {}: look up the real amount \
                 there, and specify it with --amount, in minor units",
                currency.display(reported)
            )));
        }
        (None, reported) => reported,
    };
    Ok(Money { reported, moved, refund_payer: give_back })
}

fn check_follow_up_decision(
    refund: &FollowUp,
    choice: Ruling,
    is_held: bool,
) -> Result<Money, Rejection> {
    let (reported, give_back, noun) = (0, false, refund.kind.label());
    match (choice, refund.last_class()) {
        (Ruling::Moved(None), _) => {
            Ok(Money { reported, moved: refund.amount, refund_payer: give_back })
        }
        (Ruling::Moved(Some(_)) | Ruling::Refund(_), _) if !refund.kind.is_refund() => {
            Err(RejectKind::Invalid
                .because(format!("a {noun} takes only --moved or --not-moved, without an amount")))
        }
        (Ruling::NotMoved, Class::Pending | Class::Integrity) if !refund.kind.is_refund() => {
            Err(RejectKind::RefundReported.because(format!(
                "the provider reports this {noun} as pending or done; it is queried again"
            )))
        }
        (Ruling::Moved(Some(_)) | Ruling::Refund(_), _) => Err(RejectKind::Invalid.because(
            "--amount and --give-back do not apply to a refund: use --moved if it \
                 succeeded, or --not-moved if it failed",
        )),
        (Ruling::NotMoved, _) if is_held => Err(RejectKind::NothingToDecide.because(format!(
            "a {noun} that has moved no money needs no decision: it continues when its channel is \
             released"
        ))),
        (Ruling::NotMoved, last @ (Class::Pending | Class::Integrity)) => {
            let last = match last {
                Class::Pending => "is processing this refund",
                _ => "has paid out money for this refund",
            };
            Err(RejectKind::RefundReported.because(format!(
                "the provider reports that it {last}, so a new refund could pay twice. Use \
                 --moved once it has succeeded, or have the provider decline it. It is being \
                 queried again, so check the refund in a moment"
            )))
        }
        (Ruling::NotMoved, _) => Ok(Money { reported, moved: 0, refund_payer: give_back }),
    }
}
