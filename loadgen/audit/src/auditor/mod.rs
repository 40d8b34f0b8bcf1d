//! Checks every payment in the log, the ledgers and the acknowledgements against the rules of money.
//!
//! Pure: facts in, violations out. States are derived here from the records by the rules' own
//! tables. Feed the log first, then the ledger (`bookings`), then the acknowledgements (`told`), then
//! check the final states (`closing`) and the sites' books (`lines`). Each other file checks one
//! subject. Tested with doctored histories for every rule, and with clean ones.

mod accounts;
mod adopted;
mod bookings;
mod captures;
pub(super) mod cards;
mod closing;
mod events;
mod external;
mod late;
pub(super) mod lines;
mod links;
mod namespace;
mod numbers;
mod shares;
mod shut;
pub(super) mod told;

use super::limits::{Edit, Merchants, Pay};
use super::log::{Ending, Fact, Line, Mode};
use super::table::{ATTEMPTS_MAX, Attempt, Cancel, Payment, State, Table};
use crate::rule::Rule;
use adopted::Restored;
use captures::Capture;
use cards::{Cards, Purchases};
use events::Noticed;
use late::Late;
use lines::Due;
use loadgen_common::number::REVERSAL_ORDINAL;
use numbers::Numbers;
use protocol::channel::{ChannelStatus, charge_number, order_digest};
use protocol::code::RefundState;
use protocol::id::{MchId, OutTradeNo};
use shares::Share;
use shut::Shut;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Ordinals above this are refunds of orphan charges.
pub(super) const ORPHAN_ORDINAL: u8 = 110;
/// Violations kept with their text; all are counted.
const KEPT_MAX: usize = 1_000;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Violation {
    pub(crate) invariant: Rule,
    /// A description of the violation.
    pub(crate) detail: String,
    /// Digest of the payment, hex; empty when it is about none.
    pub(crate) payment: String,
    #[serde(skip)]
    pub(super) digest: Option<[u8; 16]>,
}

/// Money on both sides, minor units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Sums {
    /// Paid, by the log.
    pub(crate) log_paid: i64,
    /// Given back, by the log.
    pub(crate) log_refunded: i64,
    /// Charged and standing, by the channel.
    pub(crate) channel_charged: i64,
    /// Given back, by the channel.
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
    /// Outcome events that the switch gave up.
    pub(crate) events_given_up: u64,
    /// Requests whose answer never came.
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
    /// Blocks that most of several sites hold.
    pub(crate) blocks: u64,
}

pub(super) struct RefundLine {
    /// When it began, Unix milliseconds.
    pub(super) begun_ms: u64,
    pub(super) amount: i64,
    pub(super) attempt: u8,
    /// Of its number at the service; 0 if the ordinal numbers it there.
    pub(super) hash: u32,
    pub(super) state: RefundState,
    pub(super) channel: Option<ChannelStatus>,
    /// It was made at the provider or by a chargeback, so its event is optional.
    pub(super) is_foreign: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) reserved: i64,
    pub(super) refunded: i64,
    pub(super) channel_refunded: i64,
    /// The log's refunds at the provider, minus those in the ledger.
    pub(super) unbooked: i64,
    /// The merchant asked for a refund.
    wished: bool,
}

/// The effect of an attempt's end on its payment.
#[derive(Clone, Copy)]
struct After {
    /// Another attempt follows.
    goes_on: bool,
    /// A charge of a cancelled payment will be undone.
    undone: bool,
    /// The payment has expired: if it was never charged, it is closed.
    expired: bool,
    /// The payment's new state according to the record.
    said: State,
}

/// The effect of an operator's decision.
const OF_OPERATORS: After =
    After { goes_on: false, undone: true, expired: false, said: State::None };

/// The position reached in a shard's log.
#[derive(Clone, Copy, Default)]
struct Place {
    index: u64,
    record: u32,
    term: u64,
}

/// Remembers the evidence so far, and the violations in it.
#[derive(Default)]
pub(crate) struct Auditor {
    pub(super) table: Table,
    refunds: HashMap<(u32, u8), RefundLine>,
    /// Refunds of a run, by the merchant's number.
    refund_requests: HashMap<Vec<u8>, (u32, u8)>,
    totals: HashMap<u32, Totals>,
    /// Amounts that operators or captures decided; they may differ from the requested ones.
    decided: HashMap<u32, (u8, i64)>,
    /// Events that gateways got.
    events: Vec<Noticed>,
    /// Events that the switch gave up: payment, and number within it.
    given_up: BTreeSet<(u32, u16)>,
    pub(super) merchants: Merchants,
    last: HashMap<u16, Place>,
    /// When attempts behind the first began, Unix milliseconds.
    later: HashMap<(u32, u8), u64>,
    /// The account that each attempt charges, if the log names one.
    accounts: HashMap<(u32, u8), Box<str>>,
    /// By payment: whether it is charged without an offer.
    is_direct: Vec<bool>,
    /// Has an entry for every authorisation.
    captures: BTreeMap<u32, Capture>,
    /// Has an entry for every frozen payment.
    shares: BTreeMap<u32, Vec<Share>>,
    pub(super) cards: Cards,
    pub(super) late: Late,
    markers: links::Markers,
    pub(super) numbers: Numbers,
    shut: Shut,
    pub(super) restored: Restored,
    due: Due,
    checked: Checked,
    violations: Vec<Violation>,
    violation_count: u64,
}

impl Auditor {
    /// Counts of the items that were checked.
    pub(crate) fn checked(&self) -> Checked {
        Checked { payments: self.table.len() as u64, ..self.checked }
    }

    /// Violations found: their number and the first of them.
    pub(crate) fn violations(&self) -> (u64, &[Violation]) {
        (self.violation_count, &self.violations)
    }

    pub(super) fn violation(&mut self, invariant: Rule, digest: Option<[u8; 16]>, detail: String) {
        self.violation_count += 1;
        if self.violations.len() < KEPT_MAX {
            let payment = digest.map_or_else(String::new, |digest| {
                digest.iter().map(|byte| format!("{byte:02x}")).collect()
            });
            self.violations.push(Violation { invariant, detail, payment, digest });
        }
    }

    /// A payment's effective amount: the one that operators decided, or else the requested one.
    pub(super) fn counted(&self, at: u32) -> i64 {
        self.decided.get(&at).map_or(self.table.get(at).amount, |(_, amount)| *amount)
    }

    /// The amount that an attempt should charge.
    pub(super) fn due_of(&self, at: u32, attempt: u8) -> i64 {
        let decided = self.decided.get(&at).filter(|(of, _)| *of == attempt);
        decided.map_or(self.table.get(at).amount, |(_, amount)| *amount)
    }

    /// The last block of a shard whose records were taken.
    pub(super) fn last_block(&self, shard: u16) -> u64 {
        self.last.get(&shard).map_or(0, |place| place.index)
    }

    /// Something is wrong with the logs themselves.
    pub(super) fn about_log(&mut self, invariant: Rule, detail: String) {
        self.violation(invariant, None, detail);
    }

    /// Logs were compared.
    pub(super) fn compared(&mut self, sites: usize, blocks: u64) {
        self.checked.sites = sites as u64;
        self.checked.blocks = blocks;
    }

    pub(super) fn about(&mut self, invariant: Rule, at: u32, detail: String) {
        let digest = self.table.get(at).digest;
        self.violation(invariant, Some(digest), detail);
    }

    /// Takes a record of the log. Records of other replicas that were seen
    /// already are passed over.
    pub(crate) fn record(&mut self, line: &Line<'_>) {
        let last = self.last.entry(line.shard).or_default();
        if (line.index, line.record) <= (last.index, last.record) && last.index > 0 {
            if line.term > last.term {
                let (shard, index) = (line.shard, line.index);
                let detail = format!(
                    "shard {shard} block {index} was replaced; pass --frames to audit its \
                     replacement"
                );
                self.about_log(Rule::LogIntact, detail);
            }
            return;
        }
        let before = last.term;
        *last = Place { index: line.index, record: line.record, term: line.term.max(before) };
        self.checked.records += 1;
        self.late.passes(line.at_us / 1_000);
        let (shard, index) = (line.shard, line.index);
        if line.term < before {
            let term = line.term;
            let detail = format!(
                "shard {shard} block {index}: term {term} follows the higher term {before}"
            );
            self.violation(Rule::TermOrder, None, detail);
        }
        if line.card {
            let detail =
                format!("shard {shard} block {index}: contains what looks like a card number");
            self.violation(Rule::LogIntact, None, detail);
        }
        match line.fact {
            Fact::Begin { .. } => return self.begin(line),
            Fact::Marker { .. } => return self.marker(line),
            Fact::Shut { .. } => return self.shut(line),
            Fact::Restored => return self.restored.open(line.at_us),
            Fact::FirstId(first_id) => return self.moves_ids(shard, first_id),
            _ => {}
        }
        if line.sequence == 0 {
            return self.rule(line);
        }
        let Some(at) = self.table.by_sequence(line.shard, line.sequence) else {
            let detail = format!(
                "shard {} block {}: a record refers to payment {}, which was never created",
                line.shard, line.index, line.sequence
            );
            return self.violation(Rule::LoggedFirst, None, detail);
        };
        if !matches!(line.fact, Fact::Other | Fact::EventGivenUp(_)) {
            self.due.may_end(shard, index);
        }
        if self.authorisation_record(at, line) || self.sharing_record(at, line) {
            return;
        }
        match line.fact {
            Fact::Attempt(attempt) => {
                self.attempt(at, attempt, line.at_us / 1_000);
                self.names_account(at, attempt, line.account);
                self.cards.note((line.trace, line.at_us), at, attempt, None);
            }
            Fact::End { attempt, ending, goes_on, said } => {
                let (undone, expired) =
                    (said == State::Processing, self.table.get(at).expired(line.at_us));
                // A declined capture fails the payment, however late its void ends.
                let expired = expired && self.captures.get(&at) != Some(&Capture::Failed);
                self.end(at, attempt, ending, After { goes_on, undone, expired, said });
            }
            // A charge on a cancelled payment goes back, even if operators decided it. If no money
            // moved, the payment fails whether or not it has expired.
            Fact::Decided { attempt, moved, amount, gives_back } => {
                let ending = if moved { Ending::Succeeded } else { Ending::Void };
                if moved && amount > 0 {
                    self.decided.insert(at, (attempt, amount));
                }
                if gives_back {
                    self.cancel(at, Cancel::Operators);
                }
                let undone = !self.had_only_expired(at, attempt);
                self.end(at, attempt, ending, After { undone, ..OF_OPERATORS });
            }
            Fact::RouteEnd { said } => self.route_end(at, line.at_us, said),
            Fact::Awaiting => self.awaits(at),
            Fact::Offered => self.offers(at),
            Fact::Cancel(cause) => self.cancel(at, cause),
            Fact::Refund { ordinal, attempt, amount, out_refund_no, refund_no } => {
                self.cards.note((line.trace, line.at_us), at, attempt, Some(ordinal));
                let line = RefundLine {
                    begun_ms: line.at_us / 1_000,
                    amount,
                    attempt,
                    hash: self.names_refund(at, attempt, ordinal, refund_no),
                    state: RefundState::Processing,
                    channel: None,
                    is_foreign: false,
                };
                self.refund(at, ordinal, line, out_refund_no);
            }
            Fact::External { .. } => self.external_record(at, &line.fact),
            Fact::RefundEnd { ordinal, ending } => self.refund_end(at, ordinal, ending),
            Fact::EventGivenUp(number) => {
                self.checked.events_given_up += 1;
                self.given_up.insert((at, number));
            }
            _ => {}
        }
    }

    /// A record about a merchant.
    fn rule(&mut self, line: &Line<'_>) {
        if let Fact::Namespace { namespace, .. } = line.fact {
            self.names_namespace(line.shard, namespace);
        }
        if let Fact::Level(level) | Fact::Namespace { level, .. } = line.fact {
            return self.merchants.level(line.shard, level);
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
                return self.merchants.put(line.shard, mch_id, (*status, limits), line.at_us);
            }
            Fact::Suspended { is, .. } => {
                return self.merchants.suspend(line.shard, mch_id, *is, line.at_us);
            }
            Fact::Limits { limits, until_ms, .. } => (Edit::Whole(limits), *until_ms),
            Fact::LimitsChange { change, until_ms, .. } => (Edit::Part(change), *until_ms),
            _ => return,
        };
        self.merchants.limit(line.shard, mch_id, (edit, until_ms), line.at_us);
    }

    fn begin(&mut self, line: &Line<'_>) {
        let Fact::Begin {
            mch_id,
            out_trade_no,
            charge_no,
            amount,
            currency,
            mode,
            expire_ms,
            behind_cancel,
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
            self.judge_shut(&digest, line.at_us / 1_000, behind_cancel);
        }
        self.check_unmarked(digest);
        if is_try && is_new {
            self.check_terms((&mch_id, &out_trade_no), (amount, currency), expire_ms);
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
        let Line { shard, sequence, at_us, .. } = *line;
        let pay = Pay { shard, sequence, mch_id, amount, currency, at_us, is_try };
        if is_new && let Some(detail) = self.merchants.pay(pay) {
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
            expires_in,
            shard: line.shard,
            currency: letters,
            state: State::Processing,
            ..Payment::default()
        };
        match self.table.add(payment) {
            Ok(at) => {
                self.table.set_attempt(at, first, Attempt::Open);
                if !is_new {
                    self.adopt(at, first);
                }
                self.captures.extend((mode == Mode::Authorise).then_some((at, Capture::None)));
                self.shares.extend((mode == Mode::Freeze).then_some((at, Vec::new())));
                self.names_account(at, first, line.account);
                self.is_direct.push(is_direct);
                self.cards.note((line.trace, at_us), at, first, None);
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

    fn attempt(&mut self, at: u32, attempt: u8, at_ms: u64) {
        if !(2..=ATTEMPTS_MAX).contains(&attempt) {
            let detail = format!("attempt {attempt} is out of range");
            return self.about(Rule::AttemptOrder, at, detail);
        }
        let mut earlier = (1..attempt).map(|number| self.table.attempt(at, number));
        if let Some(earlier) = earlier.find(|earlier| !earlier.clear()) {
            let detail = format!("attempt {attempt} began while an earlier one was {earlier:?}");
            self.about(Rule::AttemptOrder, at, detail);
        }
        if self.table.attempt(at, attempt) != Attempt::None {
            return self.about(Rule::OneCharge, at, format!("attempt {attempt} began twice"));
        }
        let state = self.table.get(at).state;
        if state.is_final() {
            let detail = format!("attempt {attempt} began while the payment was {state:?}");
            self.about(Rule::StaysFinal, at, detail);
        }
        self.table.set_attempt(at, attempt, Attempt::Open);
        self.later.insert((at, attempt), at_ms);
        self.table.get_mut(at).goes_on = false;
    }

    fn end(&mut self, at: u32, attempt: u8, ending: Ending, after: After) {
        let was = self.table.attempt(at, attempt);
        if ending == Ending::Manual && after.said == State::Processing && was == Attempt::Manual {
            return self.reopen(at, attempt);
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
                return self.about(Rule::LoggedFirst, at, detail);
            }
            _ => {
                let detail = format!("attempt {attempt} was {was:?} and became {now:?}");
                return self.about(Rule::StaysFinal, at, detail);
            }
        }
        self.table.set_attempt(at, attempt, now);
        let payment = self.table.get_mut(at);
        payment.goes_on = after.goes_on && now.clear();
        let state = match now {
            Attempt::Succeeded if after.undone && payment.cancelled() => State::Processing,
            Attempt::Succeeded => State::Paid,
            Attempt::Manual => State::Manual,
            _ if payment.cancelled() => State::Closed,
            _ if payment.goes_on => State::Processing,
            Attempt::Void | Attempt::Reversed if after.expired => State::Closed,
            _ => State::Failed,
        };
        self.become_state(at, state);
        self.judge_said(at, after.said, state);
        let attempts = self.table.attempts(at);
        let won = attempts.filter(|(_, attempt, _)| *attempt == Attempt::Succeeded).count();
        if won > 1 {
            self.about(Rule::OneCharge, at, format!("{won} attempts succeeded"));
        }
    }

    /// Checks that the state that a record names matches the state that the rules derive.
    fn judge_said(&mut self, at: u32, said: State, state: State) {
        if said != State::None && said != state {
            let detail = format!("the logged state is {said:?}, but it should be {state:?}");
            self.about(Rule::Outcome, at, detail);
        }
    }

    fn route_end(&mut self, at: u32, at_us: u64, said: State) {
        let declined = self.table.attempt(at, self.table.newest(at)) == Attempt::Declined;
        let payment = self.table.get_mut(at);
        if !std::mem::take(&mut payment.goes_on) {
            let detail = "routing ended while an attempt was still open".to_owned();
            return self.about(Rule::AttemptOrder, at, detail);
        }
        let closed = payment.cancelled() || payment.expired(at_us) && !declined;
        let state = if closed { State::Closed } else { State::Failed };
        if !payment.state.is_final() {
            self.become_state(at, state);
        }
        self.judge_said(at, said, state);
    }

    fn become_state(&mut self, at: u32, state: State) {
        let was = self.table.get(at).state;
        if was.is_final() && was != state {
            let detail = format!("the payment was {was:?} and became {state:?}");
            self.about(Rule::StaysFinal, at, detail);
        }
        let payment = self.table.get_mut(at);
        payment.state = state;
        if state.is_final() {
            self.merchants.ended(payment.shard, payment.sequence, state == State::Paid);
        }
    }

    /// A capture has paid an authorisation with this amount.
    pub(super) fn captured(&mut self, at: u32, amount: i64) {
        self.decided.insert(at, (1, amount));
        self.end(at, 1, Ending::Succeeded, OF_OPERATORS);
    }

    pub(super) fn cancel(&mut self, at: u32, cause: Cancel) {
        let payment = self.table.get_mut(at);
        if payment.state.is_final() {
            // The switch leaves a cancel out that lost the race.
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
        if payment.goes_on {
            self.become_state(at, State::Closed);
        }
    }

    pub(super) fn refund(&mut self, at: u32, ordinal: u8, line: RefundLine, number: &str) {
        self.checked.refunds += 1;
        let (amount, attempt) = (line.amount, line.attempt);
        if self.refunds.insert((at, ordinal), line).is_some() {
            self.about(Rule::RefundOnce, at, format!("refund {ordinal} began twice"));
        }
        if !number.is_empty() {
            let key = refund_key(&self.table.get(at).digest, number.as_bytes());
            if self.refund_requests.insert(key, (at, ordinal)).is_some() {
                self.about(Rule::RefundOnce, at, format!("refund ID {number} was used twice"));
            }
        }
        let of = self.table.attempt(at, attempt);
        if amount <= 0 {
            let detail = format!("refund {ordinal} has the invalid amount {amount}");
            self.about(Rule::RefundTotal, at, detail);
        }
        if ordinal > ORPHAN_ORDINAL {
            if !of.clear() {
                let detail =
                    format!("attempt {attempt} was refunded as abandoned, but it is {of:?}");
                self.about(Rule::RefundTotal, at, detail);
            }
            return;
        }
        let payment = self.table.get(at);
        let undoes = ordinal == REVERSAL_ORDINAL && payment.cancelled();
        if (payment.state != State::Paid && !undoes) || of != Attempt::Succeeded {
            let detail = format!(
                "refund {ordinal} of attempt {attempt} ({of:?}) began while the payment was \
                     {:?}",
                payment.state
            );
            self.about(Rule::RefundTotal, at, detail);
        }
        let payment = self.table.get(at);
        // If the channel refused the reversal, the payment stays paid, and the merchant may still
        // refund it.
        let reversal = self.refunds.get(&(at, REVERSAL_ORDINAL)).map(|line| line.state);
        let cancelled = reversal.map_or(payment.cancelled(), |state| state != RefundState::Failed);
        if ordinal < REVERSAL_ORDINAL && cancelled {
            let detail = format!("refund {ordinal} began after the payment was cancelled");
            self.about(Rule::RefundOrReversal, at, detail);
        }
        let totals = self.totals.entry(at).or_default();
        if ordinal == REVERSAL_ORDINAL && totals.wished {
            let detail = "the payment was reversed after a refund".to_owned();
            self.about(Rule::RefundOrReversal, at, detail);
        }
        let totals = self.totals.entry(at).or_default();
        totals.wished |= ordinal < REVERSAL_ORDINAL;
        totals.reserved += amount;
        let taken = totals.reserved + totals.refunded;
        let paid = self.counted(at);
        if taken > paid {
            let detail =
                format!("completed and pending refunds total {taken}, but only {paid} was paid");
            self.about(Rule::RefundTotal, at, detail);
        }
    }

    pub(super) fn refund_end(&mut self, at: u32, ordinal: u8, ending: Ending) {
        let Some(line) = self.refunds.get_mut(&(at, ordinal)) else {
            let detail = format!("refund {ordinal} ended but never began");
            return self.about(Rule::RefundOnce, at, detail);
        };
        let state = match ending {
            Ending::Succeeded => RefundState::Success,
            Ending::Manual => RefundState::Manual,
            _ => RefundState::Failed,
        };
        let (was, amount) = (line.state, line.amount);
        if was == state {
            return;
        }
        if matches!(was, RefundState::Success | RefundState::Failed) {
            let detail = format!("refund {ordinal} was {was:?} and became {state:?}");
            return self.about(Rule::StaysFinal, at, detail);
        }
        line.state = state;
        if ordinal <= ORPHAN_ORDINAL && state != RefundState::Manual {
            let totals = self.totals.entry(at).or_default();
            totals.reserved -= amount;
            if state == RefundState::Success {
                totals.refunded += amount;
            }
        }
        let payment = self.table.get(at);
        if ordinal == REVERSAL_ORDINAL && payment.cancelled() && !payment.state.is_final() {
            // Undone; or it cannot be, and the cancel is refused.
            let state = match state {
                RefundState::Success => State::Closed,
                RefundState::Failed => State::Paid,
                _ => State::Manual,
            };
            self.become_state(at, state);
        }
    }
}

/// Refund numbers are unique per payment; the merchant is in its digest.
pub(super) fn refund_key(digest: &[u8; 16], number: &[u8]) -> Vec<u8> {
    [&digest[..], number].concat()
}
