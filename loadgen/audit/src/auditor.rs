//! Checks the log, the providers' ledgers and the gateways' acknowledgements against the rules.
//!
//! The auditor does no I/O, and derives all states from the records, independently of the switch.
//! Feed it the log, the ledger (`bookings.rs`) and the acknowledgements (`responses.rs`), then
//! check the final states (`closing.rs`) and the sites' books (`auditor/books.rs`). Throughout,
//! `row` is a payment's index in the table.

mod accounts;
mod adopted;
mod bookings;
pub(super) mod books;
mod captures;
pub(super) mod cards;
mod closing;
mod events;
mod external;
mod ids;
mod links;
mod namespace;
pub(super) mod responses;
mod shares;
mod slow;
mod tombstones;

use super::limits::{Edit, Merchants, Pay};
use super::log::{DumpLine, Ending, Fact, Mode};
use super::table::{ATTEMPTS_MAX, Attempt, Cancel, Payment, State, Table};
use crate::rule::Rule;
use adopted::Restored;
use books::ExpectedBooks;
use captures::Capture;
use cards::{Cards, Purchases};
use data_encoding::HEXLOWER;
use events::SeenEvent;
use ids::IdState;
use loadgen_common::outbound_id::REVERSAL_ORDINAL;
use protocol::channel::{ChannelStatus, charge_number, order_digest};
use protocol::code::RefundState;
use protocol::id::{MchId, OutTradeNo};
use shares::Share;
use slow::SlowOperations;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tombstones::Tombstones;

/// Ordinals above this are refunds of orphan charges.
pub(super) const ORPHAN_ORDINAL: u8 = 110;
/// The maximum number of violations that are kept with their text. All are counted.
const KEPT_MAX: usize = 1_000;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Violation {
    pub(crate) invariant: Rule,
    /// A description of the violation.
    pub(crate) detail: String,
    /// The payment's digest in hexadecimal, or empty if no payment is concerned.
    pub(crate) payment: String,
    #[serde(skip)]
    pub(super) digest: Option<[u8; 16]>,
}

/// The totals of the log and of the provider, in minor units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Sums {
    /// The amount paid, according to the log.
    pub(crate) log_paid: i64,
    /// The amount refunded, according to the log.
    pub(crate) log_refunded: i64,
    /// The amount of the provider's active charges.
    pub(crate) channel_charged: i64,
    /// The amount that the provider refunded.
    pub(crate) channel_refunded: i64,
}

/// Counts of the items that were checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Checked {
    /// Payments in the log.
    pub payments: u64,
    /// Records of the log.
    pub(crate) records: u64,
    /// Entries of the channel's ledger.
    pub(crate) ledger_entries: u64,
    /// Acknowledgements.
    pub acks: u64,
    /// Outcome events that gateways got, repeated ones included.
    pub(crate) events: u64,
    /// Outcome events whose delivery the switch abandoned.
    pub(crate) events_given_up: u64,
    /// Requests that never received a response.
    pub(crate) unknown: u64,
    /// Refunds in the log.
    pub(crate) refunds: u64,
    /// Payments whose payer had to act.
    pub waited: u64,
    /// Payments whose cancel was confirmed while there was something to undo.
    pub(crate) cancels: u64,
    /// Authorisations that were captured.
    pub(crate) captures: u64,
    /// Authorisations that the provider has voided.
    pub(crate) voids: u64,
    /// Shares that the provider has paid.
    pub(crate) shares: u64,
    /// Charges that the provider approved and then reversed.
    pub reversed_approvals: u64,
    /// Payments by card.
    pub purchases: Purchases,
    /// Logs that were compared.
    pub(crate) sites: u64,
    /// Blocks that a majority holds, if there are several sites.
    pub(crate) blocks: u64,
}

pub(super) struct LoggedRefund {
    /// The time at which the refund began, in Unix milliseconds.
    pub(super) begun_ms: u64,
    pub(super) amount: i64,
    pub(super) attempt: u8,
    /// The hash in the refund ID sent to the provider, or 0 if that ID uses the ordinal.
    pub(super) hash: u32,
    pub(super) state: RefundState,
    pub(super) booked: Option<ChannelStatus>,
    /// Whether it was made at the provider or by a chargeback, which makes its event optional.
    pub(super) is_external: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct RefundTotals {
    pub(super) reserved: i64,
    pub(super) refunded: i64,
    pub(super) channel_refunded: i64,
    /// The amount of logged refunds made at the provider, minus those found in its ledger.
    pub(super) unbooked: i64,
    /// Whether the merchant requested a refund.
    has_merchant_refund: bool,
}

/// The effect of an attempt's end on its payment.
#[derive(Clone, Copy)]
struct Effect {
    /// Another attempt follows.
    retries: bool,
    /// Whether a successful charge is refunded if the payment was cancelled.
    undoes_charge: bool,
    /// The payment has expired: if it was never charged, it is closed.
    expired: bool,
    /// The payment's new state according to the record.
    logged: State,
}

/// The effect of an operator's decision.
const DECISION: Effect =
    Effect { retries: false, undoes_charge: true, expired: false, logged: State::None };

/// The position reached in a shard's log.
#[derive(Clone, Copy, Default)]
struct LogPosition {
    index: u64,
    record: u32,
    term: u64,
}

/// Remembers the evidence so far, and the violations in it.
#[derive(Default)]
pub(crate) struct Auditor {
    pub(super) table: Table,
    refunds: HashMap<(u32, u8), LoggedRefund>,
    /// The payment row and ordinal of each refund, by [`refund_key`].
    refund_requests: HashMap<Vec<u8>, (u32, u8)>,
    totals: HashMap<u32, RefundTotals>,
    /// Amounts that operators or captures decided; they may differ from the requested ones.
    decided_amounts: HashMap<u32, (u8, i64)>,
    /// Events that gateways got.
    events: Vec<SeenEvent>,
    /// Events whose delivery the switch abandoned, as payment row and event sequence.
    abandoned_events: BTreeSet<(u32, u16)>,
    pub(super) merchants: Merchants,
    positions: HashMap<u16, LogPosition>,
    /// The start of each attempt after the first, in Unix milliseconds.
    retry_begun_ms: HashMap<(u32, u8), u64>,
    /// The account that receives each attempt's money, if the log names one.
    accounts: HashMap<(u32, u8), Box<str>>,
    /// For each payment, whether it is charged without an offer.
    is_direct: Vec<bool>,
    /// The capture state of every authorisation.
    captures: BTreeMap<u32, Capture>,
    /// The shares of every payment that is frozen for profit sharing.
    shares: BTreeMap<u32, Vec<Share>>,
    pub(super) cards: Cards,
    pub(super) slow: SlowOperations,
    markers: links::Markers,
    pub(super) ids: IdState,
    tombstones: Tombstones,
    pub(super) restored: Restored,
    books: ExpectedBooks,
    checked: Checked,
    violations: Vec<Violation>,
    violation_count: u64,
}

impl Auditor {
    /// Counts of the items that were checked.
    pub(crate) fn checked(&self) -> Checked {
        Checked { payments: self.table.len() as u64, ..self.checked }
    }

    /// Returns the number of violations, and those that were kept.
    pub(crate) fn violations(&self) -> (u64, &[Violation]) {
        (self.violation_count, &self.violations)
    }

    pub(super) fn violation(&mut self, invariant: Rule, digest: Option<[u8; 16]>, detail: String) {
        self.violation_count += 1;
        if self.violations.len() < KEPT_MAX {
            let payment = digest.map(|digest| HEXLOWER.encode(&digest)).unwrap_or_default();
            self.violations.push(Violation { invariant, detail, payment, digest });
        }
    }

    /// A payment's effective amount: the one that operators decided, or else the requested one.
    pub(super) fn amount_of(&self, row: u32) -> i64 {
        self.decided_amounts.get(&row).map_or(self.table.get(row).amount, |(_, amount)| *amount)
    }

    /// The amount that an attempt should charge.
    pub(super) fn amount_due(&self, row: u32, attempt: u8) -> i64 {
        let decided = self.decided_amounts.get(&row).filter(|(of, _)| *of == attempt);
        decided.map_or(self.table.get(row).amount, |(_, amount)| *amount)
    }

    /// Returns the last block of a shard that was read.
    pub(super) fn last_block(&self, shard: u16) -> u64 {
        self.positions.get(&shard).map_or(0, |it| it.index)
    }

    /// Reports a violation that concerns no particular payment.
    pub(super) fn report_log(&mut self, invariant: Rule, detail: String) {
        self.violation(invariant, None, detail);
    }

    /// Notes how many sites and blocks were compared.
    pub(super) fn note_compared(&mut self, sites: usize, blocks: u64) {
        self.checked.sites = sites as u64;
        self.checked.blocks = blocks;
    }

    pub(super) fn report(&mut self, invariant: Rule, row: u32, detail: String) {
        let digest = self.table.get(row).digest;
        self.violation(invariant, Some(digest), detail);
    }

    /// Checks a log record. A record already seen from another replica is skipped.
    pub(crate) fn check_record(&mut self, line: &DumpLine<'_>) {
        let last = self.positions.entry(line.shard).or_default();
        if (line.index, line.record) <= (last.index, last.record) && last.index > 0 {
            if line.term > last.term {
                let (shard, index) = (line.shard, line.index);
                let detail = format!(
                    "shard {shard} block {index} was replaced; pass --frames to audit its \
                     replacement"
                );
                self.report_log(Rule::LogIntact, detail);
            }
            return;
        }
        let before = last.term;
        *last = LogPosition { index: line.index, record: line.record, term: line.term.max(before) };
        self.checked.records += 1;
        self.slow.advance(line.at_us / 1_000);
        let (shard, index) = (line.shard, line.index);
        if line.term < before {
            let term = line.term;
            let detail = format!(
                "shard {shard} block {index}: term {term} follows the higher term {before}"
            );
            self.violation(Rule::TermOrder, None, detail);
        }
        if line.has_card_number {
            let detail =
                format!("shard {shard} block {index}: contains what looks like a card number");
            self.violation(Rule::LogIntact, None, detail);
        }
        match line.fact {
            Fact::Begin { .. } => return self.begin_payment(line),
            Fact::Marker { .. } => return self.check_marker(line),
            Fact::Tombstone { .. } => return self.add_tombstone(line),
            Fact::Restored => return self.restored.note_restore(line.at_us),
            Fact::FirstId(first_id) => return self.note_id_jump(shard, first_id),
            _ => {}
        }
        if line.sequence == 0 {
            return self.apply_setting(line);
        }
        let Some(row) = self.table.by_sequence(line.shard, line.sequence) else {
            let detail = format!(
                "shard {} block {}: a record refers to payment {}, which was never created",
                line.shard, line.index, line.sequence
            );
            return self.violation(Rule::LoggedFirst, None, detail);
        };
        if !matches!(line.fact, Fact::Other | Fact::EventGivenUp(_)) {
            self.books.note_possible_end(shard, index);
        }
        if self.check_authorisation_record(row, line) || self.check_sharing_record(row, line) {
            return;
        }
        match line.fact {
            Fact::Attempt(attempt) => {
                self.begin_attempt(row, attempt, line.at_us / 1_000);
                self.note_account(row, attempt, line.account);
                self.cards.note(line.trace, line.at_us, row, attempt, None);
            }
            Fact::End { attempt, ending, retries, logged } => {
                let (undoes_charge, expired) =
                    (logged == State::Processing, self.table.get(row).expired(line.at_us));
                // After a declined capture the payment is FAILED, not CLOSED, even if it expires
                // before its authorisation is voided.
                let expired = expired && self.captures.get(&row) != Some(&Capture::Failed);
                self.end_attempt(
                    row,
                    attempt,
                    ending,
                    Effect { retries, undoes_charge, expired, logged },
                );
            }
            // A charge on a cancelled payment is refunded, even if it is known only from an
            // operator's decision. If no money moved, the payment fails whether or not it has
            // expired.
            Fact::Decided { attempt, moved, amount, refunds } => {
                let ending = if moved { Ending::Succeeded } else { Ending::Void };
                if moved && amount > 0 {
                    self.decided_amounts.insert(row, (attempt, amount));
                }
                if refunds {
                    self.cancel(row, Cancel::Operators);
                }
                let undoes_charge = !self.is_payable_by_decision(row, attempt);
                self.end_attempt(row, attempt, ending, Effect { undoes_charge, ..DECISION });
            }
            Fact::RouteEnd { logged } => self.route_end(row, line.at_us, logged),
            Fact::Awaiting => self.note_payer_needed(row),
            Fact::Offered => self.note_offer(row),
            Fact::Cancel(cause) => self.cancel(row, cause),
            Fact::Refund { ordinal, attempt, amount, out_refund_no, refund_no } => {
                self.cards.note(line.trace, line.at_us, row, attempt, Some(ordinal));
                let line = LoggedRefund {
                    begun_ms: line.at_us / 1_000,
                    amount,
                    attempt,
                    hash: self.note_refund_id(row, attempt, ordinal, refund_no),
                    state: RefundState::Processing,
                    booked: None,
                    is_external: false,
                };
                self.begin_refund(row, ordinal, line, out_refund_no);
            }
            Fact::External { .. } => self.check_external_record(row, &line.fact),
            Fact::RefundEnd { ordinal, ending } => self.end_refund(row, ordinal, ending),
            Fact::EventGivenUp(sequence) => {
                self.checked.events_given_up += 1;
                self.abandoned_events.insert((row, sequence));
            }
            _ => {}
        }
    }

    /// Applies a record about a merchant, the format level or the ID namespace.
    fn apply_setting(&mut self, line: &DumpLine<'_>) {
        if let Fact::Namespace { namespace, .. } = line.fact {
            self.note_namespace(line.shard, namespace);
        }
        if let Fact::Level(level) | Fact::Namespace { level, .. } = line.fact {
            return self.merchants.set_level(line.shard, level);
        }
        let (Fact::Merchant { mch_id, .. }
        | Fact::Suspended { mch_id, .. }
        | Fact::Limits { mch_id, .. }
        | Fact::LimitsChange { mch_id, .. }) = line.fact
        else {
            return;
        };
        let Ok(mch_id) = MchId::parse(mch_id.as_bytes()) else { return };
        let (edit, until_ms) = match &line.fact {
            Fact::Merchant { status, limits, .. } => {
                return self.merchants.put(line.shard, mch_id, *status, limits, line.at_us);
            }
            Fact::Suspended { suspended, .. } => {
                return self.merchants.suspend(line.shard, mch_id, *suspended, line.at_us);
            }
            Fact::Limits { limits, until_ms, .. } => (Edit::Whole(limits), *until_ms),
            Fact::LimitsChange { change, until_ms, .. } => (Edit::Part(change), *until_ms),
            _ => return,
        };
        self.merchants.set_limits(line.shard, mch_id, edit, until_ms, line.at_us);
    }

    fn begin_payment(&mut self, line: &DumpLine<'_>) {
        let Fact::Begin {
            mch_id,
            out_trade_no,
            charge_no,
            amount,
            currency,
            mode,
            expire_ms,
            after_cancel,
            is_try,
            is_direct,
            adopted,
        } = line.fact
        else {
            return;
        };
        let ids = (MchId::parse(mch_id.as_bytes()), OutTradeNo::parse(out_trade_no.as_bytes()));
        let (Ok(mch_id), Ok(out_trade_no)) = ids else {
            let detail = format!("shard {} block {}: unreadable ids", line.shard, line.index);
            return self.violation(Rule::LoggedFirst, None, detail);
        };
        let digest = order_digest(&mch_id, &out_trade_no);
        if self.table.find(&digest).is_some() {
            let detail = format!("{mch_id} {out_trade_no}: two payments have the same order ID");
            self.violation(Rule::OneCharge, Some(digest), detail);
        }
        let (first, is_new) = (adopted.unwrap_or(1), adopted.is_none());
        if is_new {
            self.check_tombstone(&digest, line.at_us / 1_000, after_cancel);
        }
        self.check_unmarked(digest);
        if is_try && is_new {
            self.check_terms(&mch_id, &out_trade_no, (amount, currency), expire_ms);
            self.check_try(&mch_id, &out_trade_no);
        }
        if charge_number(&self.provider_digest(digest, !line.account.is_empty()), first).as_str()
            != charge_no
        {
            let detail = format!(
                "{mch_id} {out_trade_no}: charge ID {charge_no} does not belong to this \
                     payment"
            );
            self.violation(Rule::LoggedFirst, Some(digest), detail);
        }
        let DumpLine { shard, sequence, at_us, .. } = *line;
        let pay = Pay { shard, sequence, mch_id, amount, currency, at_us, is_try };
        if is_new && let Some(detail) = self.merchants.check_payment(pay) {
            self.violation(Rule::Limits, Some(digest), detail);
        }
        let mut letters = [0; 3];
        letters.iter_mut().zip(currency.bytes()).for_each(|(slot, byte)| *slot = byte);
        let begun_ms = line.at_us / 1_000;
        let expires_in = expire_ms.saturating_sub(begun_ms).try_into().unwrap_or(u32::MAX);
        let expires_in = if expire_ms == 0 { u32::MAX } else { expires_in };
        let payment = Payment {
            digest,
            amount,
            sequence: line.sequence,
            begun_ms,
            expires_in_ms: expires_in,
            shard: line.shard,
            currency: letters,
            state: State::Processing,
            ..Payment::default()
        };
        match self.table.add(payment) {
            Ok(row) => {
                self.table.set_attempt(row, first, Attempt::Open);
                if !is_new {
                    self.adopt(row, first);
                }
                self.captures.extend((mode == Mode::Authorise).then_some((row, Capture::None)));
                self.shares.extend((mode == Mode::Freeze).then_some((row, Vec::new())));
                self.note_account(row, first, line.account);
                self.is_direct.push(is_direct);
                self.cards.note(line.trace, at_us, row, first, None);
            }
            Err(last) => {
                let (shard, sequence) = (line.shard, line.sequence);
                let detail = format!(
                    "shard {shard}: payment {sequence} follows {last}: records are missing"
                );
                self.violation(Rule::Durable, Some(digest), detail);
            }
        }
    }

    fn begin_attempt(&mut self, row: u32, attempt: u8, at_ms: u64) {
        if !(2..=ATTEMPTS_MAX).contains(&attempt) {
            let detail = format!("attempt {attempt} is out of range");
            return self.report(Rule::AttemptOrder, row, detail);
        }
        let mut earlier = (1..attempt).map(|it| self.table.attempt(row, it));
        if let Some(earlier) = earlier.find(|earlier| !earlier.is_unpaid()) {
            let detail = format!("attempt {attempt} began while an earlier one was {earlier:?}");
            self.report(Rule::AttemptOrder, row, detail);
        }
        if self.table.attempt(row, attempt) != Attempt::None {
            return self.report(Rule::OneCharge, row, format!("attempt {attempt} began twice"));
        }
        let state = self.table.get(row).state;
        if state.is_final() {
            let detail = format!("attempt {attempt} began while the payment was {state:?}");
            self.report(Rule::StaysFinal, row, detail);
        }
        self.table.set_attempt(row, attempt, Attempt::Open);
        self.retry_begun_ms.insert((row, attempt), at_ms);
        self.table.get_mut(row).retries = false;
    }

    fn end_attempt(&mut self, row: u32, attempt: u8, ending: Ending, effect: Effect) {
        let was = self.table.attempt(row, attempt);
        if ending == Ending::Manual && effect.logged == State::Processing && was == Attempt::Manual
        {
            return self.reopen(row, attempt);
        }
        let now = match ending {
            Ending::Succeeded => Attempt::Succeeded,
            Ending::Declined => Attempt::Declined,
            Ending::Void => Attempt::Void,
            Ending::Reversed => Attempt::Reversed,
            Ending::Manual => Attempt::Manual,
        };
        match was {
            Attempt::Open | Attempt::Manual => {}
            // The same evidence twice changes nothing.
            _ if was == now => return,
            Attempt::None => {
                let detail = format!("attempt {attempt} ended but never began");
                return self.report(Rule::LoggedFirst, row, detail);
            }
            _ => {
                let detail = format!("attempt {attempt} was {was:?} and became {now:?}");
                return self.report(Rule::StaysFinal, row, detail);
            }
        }
        self.table.set_attempt(row, attempt, now);
        let payment = self.table.get_mut(row);
        payment.retries = effect.retries && now.is_unpaid();
        let state = match now {
            Attempt::Succeeded if effect.undoes_charge && payment.cancelled() => State::Processing,
            Attempt::Succeeded => State::Paid,
            Attempt::Manual => State::Manual,
            _ if payment.cancelled() => State::Closed,
            _ if payment.retries => State::Processing,
            Attempt::Void | Attempt::Reversed if effect.expired => State::Closed,
            _ => State::Failed,
        };
        self.set_state(row, state);
        self.check_state(row, effect.logged, state);
        let attempts = self.table.attempts(row);
        let won = attempts.filter(|(_, attempt, _)| *attempt == Attempt::Succeeded).count();
        if won > 1 {
            self.report(Rule::OneCharge, row, format!("{won} attempts succeeded"));
        }
    }

    /// Checks that the state that a record names matches the state that the rules derive.
    fn check_state(&mut self, row: u32, logged: State, state: State) {
        if logged != State::None && logged != state {
            let detail = format!("the logged state is {logged:?}, but it should be {state:?}");
            self.report(Rule::Outcome, row, detail);
        }
    }

    fn route_end(&mut self, row: u32, at_us: u64, logged: State) {
        let declined = self.table.attempt(row, self.table.newest(row)) == Attempt::Declined;
        let payment = self.table.get_mut(row);
        if !std::mem::take(&mut payment.retries) {
            let detail = "routing ended while an attempt was still open".to_owned();
            return self.report(Rule::AttemptOrder, row, detail);
        }
        let closed = payment.cancelled() || payment.expired(at_us) && !declined;
        let state = if closed { State::Closed } else { State::Failed };
        if !payment.state.is_final() {
            self.set_state(row, state);
        }
        self.check_state(row, logged, state);
    }

    fn set_state(&mut self, row: u32, state: State) {
        let was = self.table.get(row).state;
        if was.is_final() && was != state {
            let detail = format!("the payment was {was:?} and became {state:?}");
            self.report(Rule::StaysFinal, row, detail);
        }
        let payment = self.table.get_mut(row);
        payment.state = state;
        if state.is_final() {
            self.merchants.note_end(payment.shard, payment.sequence, state == State::Paid);
        }
    }

    /// Marks an authorisation as paid by a capture of this amount.
    pub(super) fn mark_captured(&mut self, row: u32, amount: i64) {
        self.decided_amounts.insert(row, (1, amount));
        self.end_attempt(row, 1, Ending::Succeeded, DECISION);
    }

    pub(super) fn cancel(&mut self, row: u32, cause: Cancel) {
        let payment = self.table.get_mut(row);
        if payment.state.is_final() {
            // The switch ignores a cancel that lost the race.
            return;
        }
        if cause == Cancel::GaveUp {
            if payment.cancel == Cancel::None {
                payment.cancel = Cancel::GaveUp;
            }
            return;
        }
        if payment.cancel != Cancel::Merchant {
            payment.cancel = cause;
        }
        if payment.retries {
            self.set_state(row, State::Closed);
        }
    }

    pub(super) fn begin_refund(&mut self, row: u32, ordinal: u8, refund: LoggedRefund, id: &str) {
        self.checked.refunds += 1;
        let (amount, attempt) = (refund.amount, refund.attempt);
        if self.refunds.insert((row, ordinal), refund).is_some() {
            self.report(Rule::RefundOnce, row, format!("refund {ordinal} began twice"));
        }
        if !id.is_empty() {
            let key = refund_key(&self.table.get(row).digest, id.as_bytes());
            if self.refund_requests.insert(key, (row, ordinal)).is_some() {
                self.report(Rule::RefundOnce, row, format!("refund ID {id} was used twice"));
            }
        }
        let attempt_state = self.table.attempt(row, attempt);
        if amount <= 0 {
            let detail = format!("refund {ordinal} has the invalid amount {amount}");
            self.report(Rule::RefundTotal, row, detail);
        }
        if ordinal > ORPHAN_ORDINAL {
            if !attempt_state.is_unpaid() {
                let detail = format!(
                    "attempt {attempt} was refunded as abandoned, but it is {attempt_state:?}"
                );
                self.report(Rule::RefundTotal, row, detail);
            }
            return;
        }
        let payment = self.table.get(row);
        let undoes = ordinal == REVERSAL_ORDINAL && payment.cancelled();
        if (payment.state != State::Paid && !undoes) || attempt_state != Attempt::Succeeded {
            let detail = format!(
                "refund {ordinal} of attempt {attempt} ({attempt_state:?}) began while the payment was \
                     {:?}",
                payment.state
            );
            self.report(Rule::RefundTotal, row, detail);
        }
        let payment = self.table.get(row);
        // If the channel rejected the reversal, the payment stays paid, and the merchant may still
        // refund it.
        let reversal = self.refunds.get(&(row, REVERSAL_ORDINAL)).map(|refund| refund.state);
        let cancelled = reversal.map_or(payment.cancelled(), |state| state != RefundState::Failed);
        if ordinal < REVERSAL_ORDINAL && cancelled {
            let detail = format!("refund {ordinal} began after the payment was cancelled");
            self.report(Rule::RefundOrReversal, row, detail);
        }
        let totals = self.totals.entry(row).or_default();
        if ordinal == REVERSAL_ORDINAL && totals.has_merchant_refund {
            let detail = "the payment was reversed after a refund".to_owned();
            self.report(Rule::RefundOrReversal, row, detail);
        }
        let totals = self.totals.entry(row).or_default();
        totals.has_merchant_refund |= ordinal < REVERSAL_ORDINAL;
        totals.reserved += amount;
        let taken = totals.reserved + totals.refunded;
        let paid = self.amount_of(row);
        if taken > paid {
            let detail =
                format!("completed and pending refunds total {taken}, but only {paid} was paid");
            self.report(Rule::RefundTotal, row, detail);
        }
    }

    pub(super) fn end_refund(&mut self, row: u32, ordinal: u8, ending: Ending) {
        let Some(refund) = self.refunds.get_mut(&(row, ordinal)) else {
            let detail = format!("refund {ordinal} ended but never began");
            return self.report(Rule::RefundOnce, row, detail);
        };
        let state = match ending {
            Ending::Succeeded => RefundState::Success,
            Ending::Manual => RefundState::Manual,
            _ => RefundState::Failed,
        };
        let (was, amount) = (refund.state, refund.amount);
        if was == state {
            return;
        }
        if matches!(was, RefundState::Success | RefundState::Failed) {
            let detail = format!("refund {ordinal} was {was:?} and became {state:?}");
            return self.report(Rule::StaysFinal, row, detail);
        }
        refund.state = state;
        if ordinal <= ORPHAN_ORDINAL && state != RefundState::Manual {
            let totals = self.totals.entry(row).or_default();
            totals.reserved -= amount;
            if state == RefundState::Success {
                totals.refunded += amount;
            }
        }
        let payment = self.table.get(row);
        if ordinal == REVERSAL_ORDINAL && payment.cancelled() && !payment.state.is_final() {
            // Either the charge was undone, or that failed and the cancel is rejected.
            let state = match state {
                RefundState::Success => State::Closed,
                RefundState::Failed => State::Paid,
                _ => State::Manual,
            };
            self.set_state(row, state);
        }
    }
}

/// Returns a refund's unique key: its payment's digest, followed by the merchant's refund ID.
pub(super) fn refund_key(digest: &[u8; 16], refund_id: &[u8]) -> Vec<u8> {
    [&digest[..], refund_id].concat()
}
