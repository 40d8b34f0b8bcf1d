//! The service's book: the state of every order, code payment and refund.
//!
//! Pure and idempotent: an account's number is charged once, however often requests repeat. If
//! payer actions, cancels and refunds race, the earliest wins. Changes are kept as ledger entries,
//! and replaying the entries rebuilds the same book. Never knows keys, HTTP or faults. Tested on
//! these rules.

use super::call::{Party, Pay, Refund, Trade, Wanted};
use super::entry::{Did, Entry, Next, State};
use super::refusal::{
    FREQUENCY_LIMITED, INVALID_REQUEST, MUST_BE_REVERSED, ORDER_CLOSED, ORDER_NOT_EXIST,
    ORDER_OF_ANOTHER, ORDER_PAID, OUT_TRADE_NO_USED, REENTRY, RESOURCE_NOT_EXISTS, Refused,
    TRADE_ERROR,
};
use crate::channel::number::Number;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

/// Partial refunds of one order.
const REFUNDS_MAX: u8 = 50;
/// How long after payment an order can be refunded.
const REFUNDABLE_MS: u64 = 365 * 86_400_000;

/// An order or a code payment.
pub(super) struct Order {
    pub(super) pay: Pay,
    pub(super) state: State,
    taken_ms: u64,
    /// When it was paid.
    pub(super) paid_ms: u64,
    /// Given back, or about to be.
    pub(super) refunded: i64,
    /// Refunds until now, and when the last one came.
    refunds: u8,
    refund_ms: u64,
}

impl Order {
    /// How long ago it was taken, milliseconds.
    pub(super) fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.taken_ms)
    }

    fn become_state(&mut self, state: State, at_ms: u64) {
        self.state = state;
        if state == State::Success {
            self.paid_ms = at_ms;
        }
    }
}

/// A refund.
pub(super) struct Returned {
    pub(super) out_refund_no: String,
    pub(super) order: u32,
    pub(super) state: State,
    pub(super) amount: i64,
    pub(super) taken_ms: u64,
    /// When it entered its current state.
    pub(super) since_ms: u64,
    pub(super) notify_url: Option<String>,
    /// It is closed, and its money went back by hand.
    repaid: bool,
}

/// A place in the book.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Order(u32),
    Refund(u32),
}

/// All orders and refunds.
#[derive(Default)]
pub(super) struct Book {
    orders: Vec<Order>,
    order_places: HashMap<String, u32>,
    refunds: Vec<Returned>,
    refund_places: HashMap<String, u32>,
    /// Scheduled state changes.
    waiting: BinaryHeap<Reverse<(u64, Place, State)>>,
    /// Entries to write to the ledger before any answer is sent.
    pub(super) changes: Vec<Entry>,
    /// Orders and refunds whose merchants are due a notice.
    pub(super) news: Vec<Place>,
}

/// A number with the merchant in whose book it stands.
fn key(mchid: &str, number: &str) -> String {
    format!("{mchid}/{number}")
}

impl Book {
    /// Number of orders and refunds.
    pub(super) fn len(&self) -> (usize, usize) {
        (self.orders.len(), self.refunds.len())
    }

    pub(super) fn order(&self, at: u32) -> &Order {
        &self.orders[at as usize]
    }

    pub(super) fn refund(&self, at: u32) -> &Returned {
        &self.refunds[at as usize]
    }

    /// Finds an order that the party may see. A transaction id finds only paid orders.
    pub(super) fn find(&self, wanted: &Wanted, party: &Party) -> Result<u32, Refused> {
        let at = match wanted {
            Wanted::Number(no) => self.order_places.get(&key(&party.mchid, no)).copied(),
            Wanted::Transaction(id) => number_in(id)
                .filter(|at| self.orders.get(*at as usize).is_some_and(|order| order.paid_ms > 0)),
        };
        let at = at.ok_or(ORDER_NOT_EXIST)?;
        let owner = &self.order(at).pay.party;
        if owner.mchid != party.mchid {
            return Err(ORDER_NOT_EXIST.into());
        }
        if owner.sub_mchid != party.sub_mchid {
            return Err(ORDER_OF_ANOTHER.into());
        }
        Ok(at)
    }

    /// Applies the scheduled state changes that are due: payer actions and refund results.
    pub(super) fn pass(&mut self, now_ms: u64) {
        while self.waiting.peek().is_some_and(|next| next.0.0 <= now_ms) {
            let Some(Reverse((at_ms, place, state))) = self.waiting.pop() else { return };
            match place {
                Place::Order(at) if self.order(at).state.is_open() => {
                    self.turn(at, Did::Charge, state, at_ms);
                }
                // Skip changes that the ledger already had.
                Place::Refund(at) if self.refund(at).since_ms < at_ms => {
                    self.turn_refund(at, state, at_ms);
                }
                _ => {}
            }
        }
    }

    fn record(&mut self, entry: Entry) {
        self.apply(&entry);
        self.changes.push(entry);
    }

    /// Changes an order's state.
    fn turn(&mut self, at: u32, did: Did, state: State, at_ms: u64) {
        self.record(entry(&self.order(at).pay, did, state, at_ms));
        if state == State::Success && self.order(at).pay.notify_url.is_some() {
            self.news.push(Place::Order(at));
        }
    }

    fn turn_refund(&mut self, at: u32, state: State, at_ms: u64) {
        let refund = self.refund(at);
        let wanted = refund.notify_url.is_some();
        self.record(Entry {
            out_refund_no: Some(refund.out_refund_no.clone()),
            amount: refund.amount,
            ..entry(&self.order(refund.order).pay, Did::Refund, state, at_ms)
        });
        if wanted {
            self.news.push(Place::Refund(at));
        }
    }

    /// Checks an incoming payment against the book: `None` if it is new, or its index if it repeats
    /// a known one.
    pub(super) fn known(&self, pay: &Pay) -> Result<Option<u32>, Refused> {
        let Some(at) = self.order_places.get(&key(&pay.party.mchid, &pay.out_trade_no)) else {
            return Ok(None);
        };
        let order = self.order(*at);
        if order.pay.digest != pay.digest {
            return Err(OUT_TRADE_NO_USED.into());
        }
        match (pay.trade, order.state) {
            // A scanned code cannot be used again, so answer with the payment's state.
            (Trade::Micropay, State::Revoked) => Err(ORDER_CLOSED.into()),
            (Trade::Micropay, _) => Ok(Some(*at)),
            (_, State::Success) => Err(ORDER_PAID.into()),
            (_, State::Closed) => Err(ORDER_CLOSED.into()),
            _ => Ok(Some(*at)),
        }
    }

    /// Takes a new payment.
    pub(super) fn take(&mut self, pay: &Pay, state: State, next: Option<Next>, now_ms: u64) -> u32 {
        self.record(Entry {
            next: next.into_iter().collect(),
            order: Some(Box::new(pay.clone())),
            ..entry(pay, Did::Charge, state, now_ms)
        });
        self.orders.len() as u32 - 1
    }

    /// Closes an order that is not paid.
    pub(super) fn close(&mut self, at: u32, now_ms: u64) -> Result<(), Refused> {
        let order = self.order(at);
        match (order.pay.trade, order.state) {
            (Trade::Micropay, _) => return Err(MUST_BE_REVERSED.into()),
            (_, State::Success) => return Err(ORDER_PAID.into()),
            (_, State::Closed) => {}
            _ => self.turn(at, Did::Cancel, State::Closed, now_ms),
        }
        Ok(())
    }

    /// Undoes a code payment in any state, unless it has refunds.
    pub(super) fn reverse(&mut self, at: u32, now_ms: u64) -> Result<(), Refused> {
        let order = self.order(at);
        match (order.pay.trade, order.state) {
            (Trade::Micropay, State::Revoked) => {}
            (Trade::Micropay, _) if order.refunded > 0 => return Err(TRADE_ERROR.into()),
            (Trade::Micropay, _) => self.turn(at, Did::Cancel, State::Revoked, now_ms),
            _ => return Err(Refused::because(INVALID_REQUEST, "only code payments are reversed")),
        }
        Ok(())
    }

    /// Finds a refund by its number, if it belongs to the party.
    pub(super) fn find_refund(&self, out_refund_no: &str, party: &Party) -> Result<u32, Refused> {
        let at = self.refund_places.get(&key(&party.mchid, out_refund_no)).copied();
        let owner = |at: &u32| &self.order(self.refund(*at).order).pay.party.sub_mchid;
        Ok(at.filter(|at| *owner(at) == party.sub_mchid).ok_or(RESOURCE_NOT_EXISTS)?)
    }

    /// As [`Self::known`], for a refund of an order.
    pub(super) fn known_refund(&self, at: u32, asked: &Refund) -> Result<Option<u32>, Refused> {
        let key = key(&self.order(at).pay.party.mchid, &asked.out_refund_no);
        let Some(known) = self.refund_places.get(&key) else { return Ok(None) };
        let refund = self.refund(*known);
        let same = refund.order == at && refund.amount == asked.refund;
        if same { Ok(Some(*known)) } else { Err(REENTRY.into()) }
    }

    /// Validates a new refund of an order.
    ///
    /// # Errors
    /// The refund is invalid, or comes less than `pause_ms` after the order's last one.
    pub(super) fn judge_refund(
        &self,
        at: u32,
        asked: &Refund,
        (now_ms, pause_ms): (u64, u64),
    ) -> Result<(), Refused> {
        let order = self.order(at);
        let no = |issue| Err(Refused::because(INVALID_REQUEST, issue));
        if order.state != State::Success || now_ms > order.paid_ms + REFUNDABLE_MS {
            return no("the order is not in a refundable state");
        }
        if asked.total != order.pay.total {
            return no("amount.total is not the order's");
        }
        if order.refunded + asked.refund > order.pay.total || order.refunds >= REFUNDS_MAX {
            return no("more refunds than the order has room for");
        }
        if order.refunds > 0 && now_ms < order.refund_ms + pause_ms {
            return Err(FREQUENCY_LIMITED.into());
        }
        Ok(())
    }

    /// Takes a new refund.
    pub(super) fn take_refund(
        &mut self,
        at: u32,
        asked: &Refund,
        next: Vec<Next>,
        now_ms: u64,
    ) -> u32 {
        self.record(Entry {
            out_refund_no: Some(asked.out_refund_no.clone()),
            amount: asked.refund,
            next,
            notify_url: asked.notify_url.clone(),
            ..entry(&self.order(at).pay, Did::Refund, State::Processing, now_ms)
        });
        self.refunds.len() as u32 - 1
    }

    /// Pays out a closed refund's amount, once. The refund itself stays closed.
    pub(super) fn repay(&mut self, out_refund_no: &str, now_ms: u64) -> Result<(), Refused> {
        let refund = self.refunds.iter().find(|refund| refund.out_refund_no == out_refund_no);
        let refund = refund.ok_or(RESOURCE_NOT_EXISTS)?;
        if refund.repaid {
            return Ok(());
        }
        let order = self.order(refund.order);
        if refund.state != State::Closed || order.refunded + refund.amount > order.pay.total {
            return Err(Refused::because(INVALID_REQUEST, "the payer is not owed this refund"));
        }
        self.record(Entry {
            out_refund_no: Some(out_refund_no.to_owned()),
            amount: refund.amount,
            ..entry(&order.pay, Did::Repay, State::Success, now_ms)
        });
        Ok(())
    }

    /// Records for the audit a request for a switch's number that the account does not have.
    pub(super) fn missed(&mut self, number: &str, party: &Party, now_ms: u64) {
        if Number::parse_text(number.as_bytes()).is_some() {
            self.changes.push(Entry {
                at_ms: now_ms,
                did: Did::Missed,
                mchid: party.mchid.clone(),
                sub_mchid: party.sub_mchid.clone(),
                out_trade_no: number.to_owned(),
                out_refund_no: None,
                state: State::Notpay,
                amount: 0,
                next: Vec::new(),
                order: None,
                notify_url: None,
            });
        }
    }

    /// Applies a change: a new one, or one read from the ledger.
    pub(super) fn apply(&mut self, entry: &Entry) {
        if entry.did == Did::Missed {
            return;
        }
        let key = key(&entry.mchid, &entry.out_trade_no);
        if let Some(pay) = &entry.order {
            let at = self.orders.len() as u32;
            let mut order = Order {
                pay: (**pay).clone(),
                state: entry.state,
                taken_ms: entry.at_ms,
                paid_ms: 0,
                refunded: 0,
                refunds: 0,
                refund_ms: 0,
            };
            order.become_state(entry.state, entry.at_ms);
            self.orders.push(order);
            self.order_places.insert(key, at);
            self.goes_on(Place::Order(at), entry);
        } else if let Some(at) = self.order_places.get(&key).copied() {
            match &entry.out_refund_no {
                Some(no) => self.apply_refund(at, no, entry),
                None => self.orders[at as usize].become_state(entry.state, entry.at_ms),
            }
        }
    }

    fn goes_on(&mut self, place: Place, entry: &Entry) {
        let next = entry.next.iter().map(|(at_ms, state)| Reverse((*at_ms, place, *state)));
        self.waiting.extend(next);
    }

    fn apply_refund(&mut self, at: u32, no: &str, entry: &Entry) {
        let order = &mut self.orders[at as usize];
        let key = key(&entry.mchid, no);
        if let Some(known) = self.refund_places.get(&key) {
            let refund = &mut self.refunds[*known as usize];
            if entry.did == Did::Repay {
                refund.repaid = true;
                order.refunded += entry.amount;
                return;
            }
            (refund.state, refund.since_ms) = (entry.state, entry.at_ms);
            if entry.state == State::Closed {
                order.refunded -= entry.amount;
            }
            return;
        }
        order.refunded += entry.amount;
        order.refunds = order.refunds.saturating_add(1);
        order.refund_ms = entry.at_ms;
        let place = self.refunds.len() as u32;
        self.refunds.push(Returned {
            out_refund_no: no.to_owned(),
            order: at,
            state: entry.state,
            amount: entry.amount,
            taken_ms: entry.at_ms,
            since_ms: entry.at_ms,
            notify_url: entry.notify_url.clone(),
            repaid: false,
        });
        self.refund_places.insert(key, place);
        self.goes_on(Place::Refund(place), entry);
    }
}

/// An order's line of the ledger.
fn entry(pay: &Pay, did: Did, state: State, at_ms: u64) -> Entry {
    Entry {
        at_ms,
        did,
        mchid: pay.party.mchid.clone(),
        sub_mchid: pay.party.sub_mchid.clone(),
        out_trade_no: pay.out_trade_no.clone(),
        out_refund_no: None,
        state,
        amount: pay.total,
        next: Vec::new(),
        order: None,
        notify_url: None,
    }
}

/// The order's index, which is encoded at the end of a transaction id.
fn number_in(id: &str) -> Option<u32> {
    let (_, place) = id.split_at_checked(14)?;
    place.parse().ok().filter(|_| id.len() == 28)
}
