//! An HTTPS simulator's book: its in-memory state of every order, barcode payment and refund.
//!
//! If payer actions, cancels and refunds race, the earliest wins. Each change yields a ledger
//! entry, and replaying the entries rebuilds the book. The book does no I/O, and each provider
//! decides which changes are allowed.

use super::entry::{Entry, Op, State, Transition};
use loadgen_common::outbound_id::OutboundId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

/// The parameters of a merchant's order or barcode payment.
pub(crate) trait Terms: Clone + Serialize + DeserializeOwned {
    /// The account that signed the request, and the sub-merchant that a partner acted for.
    fn account(&self) -> (&str, Option<&str>);
    /// The merchant's order ID.
    fn id(&self) -> &str;
    /// The amount, in the currency's smallest unit.
    fn total(&self) -> i64;
    /// The currency, at a provider's API that has others than CNY.
    fn currency(&self) -> Option<&str> {
        None
    }
    /// The amount that the payer sees, in fen.
    fn total_fen(&self) -> i64 {
        self.total()
    }
    /// Whether the merchant has scanned the payer's barcode.
    fn is_barcode(&self) -> bool;
}

/// An order or a barcode payment. Times are Unix milliseconds.
pub(crate) struct Order<T> {
    pub(crate) terms: T,
    pub(crate) state: State,
    pub(crate) created_ms: u64,
    /// When it entered its current state.
    pub(crate) since_ms: u64,
    /// When it was paid, or 0 if it never was.
    pub(crate) paid_ms: u64,
    /// Whether the agreement that was signed with this order has ended.
    pub(crate) agreement_ended: bool,
    /// The sum of its successful and pending refunds, in fen.
    pub(crate) refunded: i64,
    /// The number of refunds so far, and the time of the last one.
    pub(crate) refunds: u8,
    pub(crate) refund_ms: u64,
    pub(crate) shares: Vec<Share>,
    /// Scheduled state changes, which happen only while it is open.
    pub(crate) next: Vec<Transition>,
}

impl<T: Terms> Order<T> {
    /// Whether it only holds an agreement that was signed without a payment.
    pub(crate) fn is_signing(&self) -> bool {
        self.terms.total() == 0
    }

    /// When its payer paid it or signed it, or 0 if neither has happened.
    pub(crate) fn agreed_ms(&self) -> u64 {
        if self.is_signing() { self.created_ms } else { self.paid_ms }
    }
}

/// A transfer out of an order's frozen money.
#[derive(Clone, Debug)]
pub struct Share {
    /// The merchant's ID of the transfer.
    pub id: String,
    /// The receiver as `TYPE:ACCOUNT`, or `None` for a finish, which unfreezes the rest.
    pub receiver: Option<String>,
    /// The amount, in fen.
    pub amount: i64,
    /// When it was accepted, Unix milliseconds.
    pub created_ms: u64,
    /// The time at which it completes, and its final state.
    pub end: Transition,
}

impl Share {
    /// The share that a ledger entry records, if any.
    pub(crate) fn of<T>(entry: &Entry<T>) -> Option<Self> {
        Some(Self {
            end: *entry.next.first().filter(|_| entry.did == Op::Share)?,
            id: entry.out_refund_no.clone()?,
            receiver: entry.receiver.clone(),
            amount: entry.amount,
            created_ms: entry.at_ms,
        })
    }
}

/// The parameters of a merchant's refund request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RefundTerms {
    pub(crate) out_refund_no: String,
    pub(crate) amount: i64,
    pub(crate) notify_url: Option<String>,
    /// A hash of all parameters, to recognise a retry, or 0 if it is unknown.
    pub(crate) digest: u64,
}

pub(crate) struct BookRefund {
    pub(crate) terms: RefundTerms,
    pub(crate) order: u32,
    pub(crate) state: State,
    pub(crate) created_ms: u64,
    /// When it entered its current state.
    pub(crate) since_ms: u64,
    next: Vec<Transition>,
    /// Whether the refund was closed and then repaid manually in the console.
    repaid: bool,
}

/// The index of an order or a refund in the book.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BookIndex {
    Order(u32),
    Refund(u32),
}

/// The event that an order or a refund has entered a state, including its initial one.
pub(crate) type BookEvent = (BookIndex, State);

/// All orders and refunds.
pub(crate) struct Book<T> {
    orders: Vec<Order<T>>,
    orders_by_id: HashMap<String, u32>,
    refunds: Vec<BookRefund>,
    refunds_by_id: HashMap<String, Vec<u32>>,
    /// The due times of scheduled transitions. A replaced schedule leaves stale entries here.
    timers: BinaryHeap<Reverse<(u64, BookIndex)>>,
    /// Entries to write to the ledger before any response is sent.
    pub(super) changes: Vec<Entry<T>>,
    /// Changes that may need a callback to the merchant.
    pub(super) events: Vec<BookEvent>,
}

/// Qualifies an order or refund ID with its account.
fn key(account: &str, id: &str) -> String {
    format!("{account}/{id}")
}

impl<T: Terms> Book<T> {
    pub(super) fn new() -> Self {
        Self {
            orders: Vec::new(),
            orders_by_id: HashMap::new(),
            refunds: Vec::new(),
            refunds_by_id: HashMap::new(),
            timers: BinaryHeap::new(),
            changes: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Number of orders and refunds.
    pub(crate) fn len(&self) -> (usize, usize) {
        (self.orders.len(), self.refunds.len())
    }

    pub(crate) fn order(&self, at: u32) -> &Order<T> {
        &self.orders[at as usize]
    }

    pub(crate) fn refund(&self, at: u32) -> &BookRefund {
        &self.refunds[at as usize]
    }

    /// Returns the order at this index, or the order of the refund at it.
    pub(crate) fn order_of(&self, index: BookIndex) -> &Order<T> {
        match index {
            BookIndex::Order(at) => self.order(at),
            BookIndex::Refund(at) => self.order(self.refund(at).order),
        }
    }

    /// Returns the index of the account's order with this ID.
    pub(crate) fn find_order(&self, account: &str, id: &str) -> Option<u32> {
        self.orders_by_id.get(&key(account, id)).copied()
    }

    /// Returns the indexes of the account's refunds with this ID, each of a different order.
    pub(crate) fn find_refunds(&self, account: &str, id: &str) -> &[u32] {
        self.refunds_by_id.get(&key(account, id)).map_or(&[], Vec::as_slice)
    }

    /// Returns the index of the order's refund with this ID.
    pub(crate) fn refund_of(&self, order: u32, id: &str) -> Option<u32> {
        let named = self.find_refunds(self.order(order).terms.account().0, id);
        named.iter().copied().find(|at| self.refund(*at).order == order)
    }

    /// Applies the scheduled state changes that are due: payer actions and refund results.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        while self.timers.peek().is_some_and(|next| next.0.0 <= now_ms) {
            let Some(Reverse((at_ms, index))) = self.timers.pop() else { return };
            let due = |next: &[Transition]| next.first().filter(|it| it.0 == at_ms).map(|it| it.1);
            match index {
                BookIndex::Order(at) => {
                    let order = self.order(at);
                    if let Some(state) = due(&order.next).filter(|_| order.state.is_open()) {
                        self.update(at, Op::Charge, state, Vec::new(), at_ms);
                    }
                }
                BookIndex::Refund(at) => {
                    if let Some(state) = due(&self.refund(at).next) {
                        self.record(self.refund_entry(at, Op::Refund, state, at_ms));
                        self.events.push((index, state));
                    }
                }
            }
        }
    }

    fn record(&mut self, entry: Entry<T>) {
        self.apply(&entry);
        self.changes.push(entry);
    }

    /// Adds a payment whose ID the account has not used, and returns its index.
    pub(crate) fn add(
        &mut self,
        terms: &T,
        state: State,
        next: Vec<Transition>,
        now_ms: u64,
    ) -> u32 {
        let (at, order) = (self.orders.len() as u32, Some(Box::new(terms.clone())));
        self.record(Entry { next, order, ..entry(terms, Op::Charge, state, now_ms) });
        self.events.push((BookIndex::Order(at), state));
        at
    }

    /// Changes an order's state. `next` replaces its schedule, unless it is empty.
    pub(crate) fn update(
        &mut self,
        at: u32,
        op: Op,
        state: State,
        next: Vec<Transition>,
        at_ms: u64,
    ) {
        self.record(Entry { next, ..entry(&self.order(at).terms, op, state, at_ms) });
        self.events.push((BookIndex::Order(at), state));
    }

    /// Returns the ID for the next [signing](Self::add_signing), which no request can name.
    pub(crate) fn next_signing_id(&self) -> String {
        format!("signing {}", self.orders.len())
    }

    /// Adds an agreement without a payment, as a closed order of no amount. Returns its index.
    pub(crate) fn add_signing(&mut self, terms: &T, now_ms: u64) -> u32 {
        let (at, order) = (self.orders.len() as u32, Some(Box::new(terms.clone())));
        self.record(Entry { order, ..entry(terms, Op::Sign, State::Closed, now_ms) });
        at
    }

    /// Ends the agreement that an order has signed.
    pub(crate) fn unsign(&mut self, at: u32, now_ms: u64) {
        self.record(entry(&self.order(at).terms, Op::Unsign, State::Closed, now_ms));
    }

    /// Adds a refund of an order, with its first state and its schedule.
    pub(crate) fn add_refund(
        &mut self,
        order: u32,
        terms: &RefundTerms,
        (state, next): (State, Vec<Transition>),
        now_ms: u64,
    ) -> u32 {
        let at = self.refunds.len() as u32;
        self.record(Entry {
            out_refund_no: Some(terms.out_refund_no.clone()),
            amount: terms.amount,
            next,
            notify_url: terms.notify_url.clone(),
            digest: Some(terms.digest),
            ..entry(&self.order(order).terms, Op::Refund, state, now_ms)
        });
        self.events.push((BookIndex::Refund(at), state));
        at
    }

    pub(crate) fn add_share(&mut self, order: u32, share: Share) {
        self.record(Entry {
            out_refund_no: Some(share.id),
            receiver: share.receiver,
            amount: share.amount,
            next: vec![share.end],
            ..entry(&self.order(order).terms, Op::Share, State::Processing, share.created_ms)
        });
    }

    fn refund_entry(&self, at: u32, op: Op, state: State, at_ms: u64) -> Entry<T> {
        let BookRefund { terms, order, .. } = self.refund(at);
        Entry {
            out_refund_no: Some(terms.out_refund_no.clone()),
            amount: terms.amount,
            ..entry(&self.order(*order).terms, op, state, at_ms)
        }
    }

    /// Pays out a closed refund's amount, once. The refund itself stays closed. Returns whether the
    /// payer was owed it, or `None` if there is no such refund.
    pub(super) fn repay(&mut self, out_refund_no: &str, now_ms: u64) -> Option<bool> {
        let at = self.refunds.iter().position(|it| it.terms.out_refund_no == out_refund_no)?;
        let refund = &self.refunds[at];
        if refund.repaid {
            return Some(true);
        }
        let order = self.order(refund.order);
        let fits = order.refunded + refund.terms.amount <= order.terms.total();
        let owed = refund.state == State::Closed && fits;
        if owed {
            self.record(self.refund_entry(at as u32, Op::Repay, State::Success, now_ms));
        }
        Some(owed)
    }

    /// Refunds an order under an ID of the provider's. Returns whether the amount was refundable,
    /// or `None` if there is no such order.
    pub(super) fn refund_in_console(&mut self, id: &str, amount: i64, now_ms: u64) -> Option<bool> {
        let order = self.orders.iter().find(|it| it.terms.id() == id)?;
        let (left, at) = (order.terms.total() - order.refunded, self.refunds.len() as u32);
        if order.state != State::Success || !(1..=left).contains(&amount) {
            return Some(false);
        }
        let refund = entry(&order.terms, Op::External, State::Success, now_ms);
        self.record(Entry { out_refund_no: Some(format!("{now_ms}{at:07}")), amount, ..refund });
        // Not every Alipay product sends a callback for the refund that closes a trade.
        self.events.extend((amount < left).then_some((BookIndex::Refund(at), State::Success)));
        Some(true)
    }

    /// Records for the audit that a request named a switch's ID that the account does not have.
    pub(crate) fn log_miss(&mut self, id: &str, account: (&str, Option<&str>), now_ms: u64) {
        if OutboundId::parse_text(id.as_bytes()).is_some() {
            self.changes.push(Entry::new(account, id, Op::Missed, State::Notpay, now_ms));
        }
    }

    /// Records for the audit that a request about an ID should not have been sent.
    pub(crate) fn log_forbidden(&mut self, id: &str, account: (&str, Option<&str>), now_ms: u64) {
        self.changes.push(Entry::new(account, id, Op::Forbidden, State::Notpay, now_ms));
    }

    /// Applies a change: a new one, or one read from the ledger.
    pub(super) fn apply(&mut self, entry: &Entry<T>) {
        if matches!(entry.did, Op::Missed | Op::Forbidden) {
            return;
        }
        if let Some(terms) = &entry.order {
            let key = key(&entry.mchid, &entry.out_trade_no);
            self.orders_by_id.insert(key, self.orders.len() as u32);
            self.orders.push(Order {
                terms: (**terms).clone(),
                state: entry.state,
                created_ms: entry.at_ms,
                since_ms: entry.at_ms,
                paid_ms: 0,
                agreement_ended: false,
                refunded: 0,
                refunds: 0,
                refund_ms: 0,
                shares: Vec::new(),
                next: Vec::new(),
            });
        }
        let Some(at) = self.find_order(&entry.mchid, &entry.out_trade_no) else { return };
        if entry.did == Op::Unsign {
            self.orders[at as usize].agreement_ended = true;
            return;
        }
        if let Some(share) = Share::of(entry) {
            return self.orders[at as usize].shares.push(share);
        }
        let index = match &entry.out_refund_no {
            Some(id) => BookIndex::Refund(self.apply_refund(at, id, entry)),
            None => {
                let order = &mut self.orders[at as usize];
                (order.state, order.since_ms) = (entry.state, entry.at_ms);
                if entry.state == State::Success {
                    order.paid_ms = entry.at_ms;
                }
                BookIndex::Order(at)
            }
        };
        self.reschedule(index, entry);
    }

    /// Adopts the entry's schedule, or removes the scheduled transition that the entry executed.
    fn reschedule(&mut self, index: BookIndex, entry: &Entry<T>) {
        let next = match index {
            BookIndex::Order(at) => &mut self.orders[at as usize].next,
            BookIndex::Refund(at) => &mut self.refunds[at as usize].next,
        };
        if !entry.next.is_empty() {
            next.clone_from(&entry.next);
            self.timers.extend(next.iter().map(|(at_ms, _)| Reverse((*at_ms, index))));
        } else if next.first() == Some(&(entry.at_ms, entry.state)) {
            next.remove(0);
        }
    }

    /// Applies a refund's entry, and returns the refund's index.
    fn apply_refund(&mut self, at: u32, id: &str, entry: &Entry<T>) -> u32 {
        let known = self.refund_of(at, id);
        let order = &mut self.orders[at as usize];
        if let Some(known) = known {
            let refund = &mut self.refunds[known as usize];
            if entry.did == Op::Repay {
                refund.repaid = true;
                order.refunded += entry.amount;
                return known;
            }
            (refund.state, refund.since_ms) = (entry.state, entry.at_ms);
            if entry.state == State::Closed {
                order.refunded -= entry.amount;
            }
            return known;
        }
        order.refunded += entry.amount;
        order.refunds = order.refunds.saturating_add(1);
        order.refund_ms = entry.at_ms;
        let index = self.refunds.len() as u32;
        self.refunds.push(BookRefund {
            terms: RefundTerms {
                out_refund_no: id.to_owned(),
                amount: entry.amount,
                notify_url: entry.notify_url.clone(),
                digest: entry.digest.unwrap_or_default(),
            },
            order: at,
            state: entry.state,
            created_ms: entry.at_ms,
            since_ms: entry.at_ms,
            next: Vec::new(),
            repaid: false,
        });
        self.refunds_by_id.entry(key(&entry.mchid, id)).or_default().push(index);
        index
    }
}

/// Builds a ledger entry for an order.
fn entry<T: Terms>(terms: &T, op: Op, state: State, at_ms: u64) -> Entry<T> {
    let entry = Entry::new(terms.account(), terms.id(), op, state, at_ms);
    Entry { amount: terms.total(), currency: terms.currency().map(str::to_owned), ..entry }
}
