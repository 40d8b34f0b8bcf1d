//! A service's book: the state of every order, code payment and refund.
//!
//! Pure. If payer actions, cancels and refunds race, the earliest wins. Changes are kept as ledger
//! entries, and replaying the entries rebuilds the same book. Never knows keys, HTTP or faults, nor
//! which changes a service allows. Tested through the services.

use super::entry::{Did, Entry, Next, State};
use loadgen_common::number::Number;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

/// What a merchant has asked for with an order or a code payment.
pub(crate) trait Terms: Clone + Serialize + DeserializeOwned {
    /// The account that signed it, and the sub-merchant that a partner acted for.
    fn account(&self) -> (&str, Option<&str>);
    /// The merchant's number.
    fn number(&self) -> &str;
    /// The amount, fen.
    fn total(&self) -> i64;
    /// Whether the merchant has scanned the payer's barcode.
    fn is_barcode(&self) -> bool;
}

/// An order or a code payment.
pub(crate) struct Order<T> {
    pub(crate) terms: T,
    pub(crate) state: State,
    pub(crate) taken_ms: u64,
    /// When it entered its current state.
    pub(crate) since_ms: u64,
    /// When it was paid; 0: never.
    pub(crate) paid_ms: u64,
    /// The agreement that it signed has ended.
    pub(crate) is_unsigned: bool,
    /// Given back, or about to be.
    pub(crate) refunded: i64,
    /// Refunds until now, and when the last one came.
    pub(crate) refunds: u8,
    pub(crate) refund_ms: u64,
    pub(crate) shares: Vec<Share>,
    /// Scheduled state changes, which happen only while it is open.
    pub(crate) next: Vec<Next>,
}

/// A transfer out of an order's frozen money.
#[derive(Clone, Debug)]
pub struct Share {
    /// The merchant's ID of the transfer.
    pub number: String,
    /// `TYPE:ACCOUNT`; `None`: a finish, which gives the rest to the merchant.
    pub receiver: Option<String>,
    /// Fen.
    pub amount: i64,
    /// When it was accepted, Unix milliseconds.
    pub taken_ms: u64,
    /// When it ends, and how.
    pub end: Next,
}

impl Share {
    /// The share that a ledger entry records, if any.
    pub(crate) fn of<T>(entry: &Entry<T>) -> Option<Self> {
        Some(Self {
            end: *entry.next.first().filter(|_| entry.did == Did::Share)?,
            number: entry.out_refund_no.clone()?,
            receiver: entry.receiver.clone(),
            amount: entry.amount,
            taken_ms: entry.at_ms,
        })
    }
}

/// A refund as a merchant asks for it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RefundTerms {
    pub(crate) out_refund_no: String,
    pub(crate) amount: i64,
    pub(crate) notify_url: Option<String>,
    /// A hash of all parameters, to recognize a repeated request; 0: not known.
    pub(crate) digest: u64,
}

/// A refund.
pub(crate) struct Returned {
    pub(crate) terms: RefundTerms,
    pub(crate) order: u32,
    pub(crate) state: State,
    pub(crate) taken_ms: u64,
    /// When it entered its current state.
    pub(crate) since_ms: u64,
    next: Vec<Next>,
    /// It is closed, and its money went back by hand.
    repaid: bool,
}

/// A place in the book.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    Order(u32),
    Refund(u32),
}

/// An order or a refund has entered a state, its first one included.
pub(crate) type News = (Place, State);

/// All orders and refunds.
pub(crate) struct Book<T> {
    orders: Vec<Order<T>>,
    order_places: HashMap<String, u32>,
    refunds: Vec<Returned>,
    refund_places: HashMap<String, Vec<u32>>,
    /// When to look at which schedule. A replaced schedule leaves its moments here.
    waiting: BinaryHeap<Reverse<(u64, Place)>>,
    /// Entries to write to the ledger before any answer is sent.
    pub(super) changes: Vec<Entry<T>>,
    /// Changes for which merchants may be due a notice.
    pub(super) news: Vec<News>,
}

/// A number with the account in whose book it stands.
fn key(account: &str, number: &str) -> String {
    format!("{account}/{number}")
}

impl<T: Terms> Book<T> {
    pub(super) fn new() -> Self {
        Self {
            orders: Vec::new(),
            order_places: HashMap::new(),
            refunds: Vec::new(),
            refund_places: HashMap::new(),
            waiting: BinaryHeap::new(),
            changes: Vec::new(),
            news: Vec::new(),
        }
    }

    /// Number of orders and refunds.
    pub(crate) fn len(&self) -> (usize, usize) {
        (self.orders.len(), self.refunds.len())
    }

    pub(crate) fn order(&self, at: u32) -> &Order<T> {
        &self.orders[at as usize]
    }

    pub(crate) fn refund(&self, at: u32) -> &Returned {
        &self.refunds[at as usize]
    }

    /// The order at this place, or the order of the refund there.
    pub(crate) fn order_of(&self, place: Place) -> &Order<T> {
        match place {
            Place::Order(at) => self.order(at),
            Place::Refund(at) => self.order(self.refund(at).order),
        }
    }

    /// The account's order with this number.
    pub(crate) fn order_named(&self, account: &str, number: &str) -> Option<u32> {
        self.order_places.get(&key(account, number)).copied()
    }

    /// The account's refunds with this number, each of another order.
    pub(crate) fn refunds_named(&self, account: &str, number: &str) -> &[u32] {
        self.refund_places.get(&key(account, number)).map_or(&[], Vec::as_slice)
    }

    /// The order's refund with this number.
    pub(crate) fn refund_of(&self, order: u32, number: &str) -> Option<u32> {
        let named = self.refunds_named(self.order(order).terms.account().0, number);
        named.iter().copied().find(|at| self.refund(*at).order == order)
    }

    /// Applies the scheduled state changes that are due: payer actions and refund results.
    pub(crate) fn pass(&mut self, now_ms: u64) {
        while self.waiting.peek().is_some_and(|next| next.0.0 <= now_ms) {
            let Some(Reverse((at_ms, place))) = self.waiting.pop() else { return };
            let due = |next: &[Next]| next.first().filter(|it| it.0 == at_ms).map(|it| it.1);
            match place {
                Place::Order(at) => {
                    let order = self.order(at);
                    if let Some(state) = due(&order.next).filter(|_| order.state.is_open()) {
                        self.turn(at, Did::Charge, state, Vec::new(), at_ms);
                    }
                }
                Place::Refund(at) => {
                    if let Some(state) = due(&self.refund(at).next) {
                        self.record(self.refund_entry(at, Did::Refund, state, at_ms));
                        self.news.push((place, state));
                    }
                }
            }
        }
    }

    fn record(&mut self, entry: Entry<T>) {
        self.apply(&entry);
        self.changes.push(entry);
    }

    /// Takes a new payment, whose number the account has not used.
    pub(crate) fn take(&mut self, terms: &T, state: State, next: Vec<Next>, now_ms: u64) -> u32 {
        let (at, order) = (self.orders.len() as u32, Some(Box::new(terms.clone())));
        self.record(Entry { next, order, ..entry(terms, Did::Charge, state, now_ms) });
        self.news.push((Place::Order(at), state));
        at
    }

    /// Changes an order's state. `next` replaces its schedule, unless it is empty.
    pub(crate) fn turn(&mut self, at: u32, did: Did, state: State, next: Vec<Next>, at_ms: u64) {
        self.record(Entry { next, ..entry(&self.order(at).terms, did, state, at_ms) });
        self.news.push((Place::Order(at), state));
    }

    /// Ends the agreement that an order has signed.
    pub(crate) fn unsign(&mut self, at: u32, now_ms: u64) {
        self.record(entry(&self.order(at).terms, Did::Unsign, State::Closed, now_ms));
    }

    /// Takes a new refund of an order, with its first state and its schedule.
    pub(crate) fn take_refund(
        &mut self,
        order: u32,
        terms: &RefundTerms,
        (state, next): (State, Vec<Next>),
        now_ms: u64,
    ) -> u32 {
        let at = self.refunds.len() as u32;
        self.record(Entry {
            out_refund_no: Some(terms.out_refund_no.clone()),
            amount: terms.amount,
            next,
            notify_url: terms.notify_url.clone(),
            digest: Some(terms.digest),
            ..entry(&self.order(order).terms, Did::Refund, state, now_ms)
        });
        self.news.push((Place::Refund(at), state));
        at
    }

    /// Takes a new share of an order.
    pub(crate) fn take_share(&mut self, order: u32, share: Share) {
        self.record(Entry {
            out_refund_no: Some(share.number),
            receiver: share.receiver,
            amount: share.amount,
            next: vec![share.end],
            ..entry(&self.order(order).terms, Did::Share, State::Processing, share.taken_ms)
        });
    }

    fn refund_entry(&self, at: u32, did: Did, state: State, at_ms: u64) -> Entry<T> {
        let Returned { terms, order, .. } = self.refund(at);
        Entry {
            out_refund_no: Some(terms.out_refund_no.clone()),
            amount: terms.amount,
            ..entry(&self.order(*order).terms, did, state, at_ms)
        }
    }

    /// Pays out a closed refund's amount, once. The refund itself stays closed. Returns whether the
    /// payer was owed it; `None`: there is no such refund.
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
            self.record(self.refund_entry(at as u32, Did::Repay, State::Success, now_ms));
        }
        Some(owed)
    }

    /// Refunds an order under an ID of the provider's. Returns whether so much was refundable;
    /// `None`: there is no such order.
    pub(super) fn refund_in_console(
        &mut self,
        number: &str,
        amount: i64,
        now_ms: u64,
    ) -> Option<bool> {
        let order = self.orders.iter().find(|it| it.terms.number() == number)?;
        let (left, at) = (order.terms.total() - order.refunded, self.refunds.len() as u32);
        if order.state != State::Success || !(1..=left).contains(&amount) {
            return Some(false);
        }
        let refund = entry(&order.terms, Did::External, State::Success, now_ms);
        self.record(Entry { out_refund_no: Some(format!("{now_ms}{at:07}")), amount, ..refund });
        // Not every Alipay product sends a callback for the refund that closes a trade.
        self.news.extend((amount < left).then_some((Place::Refund(at), State::Success)));
        Some(true)
    }

    /// Records for the audit a request for a switch's number that the account does not have.
    pub(crate) fn missed(&mut self, number: &str, account: (&str, Option<&str>), now_ms: u64) {
        if Number::parse_text(number.as_bytes()).is_some() {
            self.changes.push(Entry::new(account, number, Did::Missed, State::Notpay, now_ms));
        }
    }

    /// Applies a change: a new one, or one read from the ledger.
    pub(super) fn apply(&mut self, entry: &Entry<T>) {
        if entry.did == Did::Missed {
            return;
        }
        if let Some(terms) = &entry.order {
            let key = key(&entry.mchid, &entry.out_trade_no);
            self.order_places.insert(key, self.orders.len() as u32);
            self.orders.push(Order {
                terms: (**terms).clone(),
                state: entry.state,
                taken_ms: entry.at_ms,
                since_ms: entry.at_ms,
                paid_ms: 0,
                is_unsigned: false,
                refunded: 0,
                refunds: 0,
                refund_ms: 0,
                shares: Vec::new(),
                next: Vec::new(),
            });
        }
        let Some(at) = self.order_named(&entry.mchid, &entry.out_trade_no) else { return };
        if entry.did == Did::Unsign {
            self.orders[at as usize].is_unsigned = true;
            return;
        }
        if let Some(share) = Share::of(entry) {
            return self.orders[at as usize].shares.push(share);
        }
        let place = match &entry.out_refund_no {
            Some(number) => Place::Refund(self.apply_refund(at, number, entry)),
            None => {
                let order = &mut self.orders[at as usize];
                (order.state, order.since_ms) = (entry.state, entry.at_ms);
                if entry.state == State::Success {
                    order.paid_ms = entry.at_ms;
                }
                Place::Order(at)
            }
        };
        self.reschedule(place, entry);
    }

    /// Takes the entry's schedule, or strikes off the step that the entry carried out.
    fn reschedule(&mut self, place: Place, entry: &Entry<T>) {
        let next = match place {
            Place::Order(at) => &mut self.orders[at as usize].next,
            Place::Refund(at) => &mut self.refunds[at as usize].next,
        };
        if !entry.next.is_empty() {
            next.clone_from(&entry.next);
            self.waiting.extend(next.iter().map(|(at_ms, _)| Reverse((*at_ms, place))));
        } else if next.first() == Some(&(entry.at_ms, entry.state)) {
            next.remove(0);
        }
    }

    /// Returns the refund's place.
    fn apply_refund(&mut self, at: u32, number: &str, entry: &Entry<T>) -> u32 {
        let known = self.refund_of(at, number);
        let order = &mut self.orders[at as usize];
        if let Some(known) = known {
            let refund = &mut self.refunds[known as usize];
            if entry.did == Did::Repay {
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
        let place = self.refunds.len() as u32;
        self.refunds.push(Returned {
            terms: RefundTerms {
                out_refund_no: number.to_owned(),
                amount: entry.amount,
                notify_url: entry.notify_url.clone(),
                digest: entry.digest.unwrap_or_default(),
            },
            order: at,
            state: entry.state,
            taken_ms: entry.at_ms,
            since_ms: entry.at_ms,
            next: Vec::new(),
            repaid: false,
        });
        self.refund_places.entry(key(&entry.mchid, number)).or_default().push(place);
        place
    }
}

/// An order's line of the ledger.
fn entry<T: Terms>(terms: &T, did: Did, state: State, at_ms: u64) -> Entry<T> {
    let entry = Entry::new(terms.account(), terms.number(), did, state, at_ms);
    Entry { amount: terms.total(), ..entry }
}
