//! The rules of payments, refunds, queries and cancellations.
//!
//! The book has the truth: an abandoned payment is closed there, even if queries never say so.

use super::MildReading;
use super::code::{self, Code, one_of};
use super::provider::QfPay;
use crate::web::base::Exchange;
use crate::web::book::{BookIndex, RefundTerms, Terms};
use crate::web::entry::{Op, State, Transition};
use crate::web::form::Form;
use crate::web::keys::random_hex;
use crate::web::payer::{CONFIRM_MS, PayerAction};
use crate::web::{hash64, time};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MINUTE_MS: u64 = 60_000;
const BARCODE: &str = "800008";
/// The types of QR orders that take `expired_time`. The others are not simulated.
const ORDERS: [&str; 3] = ["800201", "800101", "801501"];
const CURRENCIES: [&str; 13] =
    ["AED", "AUD", "CAD", "CNY", "EUR", "HKD", "IDR", "JPY", "MMK", "MYR", "SGD", "THB", "USD"];
/// How far queries lag, unless they find all.
const LAG_MS: u64 = 10_000;
/// How far `txdtm` may be from the present, if requests expire.
const REQUEST_LIFE_MS: u64 = 2 * MINUTE_MS;

/// A merchant: an app code, and the `mchid` if that is an agent's.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Party {
    pub(super) app_code: String,
    pub(super) mchid: Option<String>,
}

impl Party {
    pub(super) fn account(&self) -> (&str, Option<&str>) {
        (&self.app_code, self.mchid.as_deref())
    }
}

/// A barcode payment or a QR order.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Payment {
    pub(super) party: Party,
    pub(super) out_trade_no: String,
    pub(super) txamt: i64,
    pub(super) txcurrcd: String,
    pub(super) pay_type: String,
    pub(super) notify_url: Option<String>,
}

impl Terms for Payment {
    fn account(&self) -> (&str, Option<&str>) {
        self.party.account()
    }

    fn id(&self) -> &str {
        &self.out_trade_no
    }

    fn total(&self) -> i64 {
        self.txamt
    }

    fn currency(&self) -> Option<&str> {
        Some(&self.txcurrcd)
    }

    fn is_barcode(&self) -> bool {
        self.pay_type == BARCODE
    }
}

fn optional(form: &Form, name: &str, is_valid: fn(&str) -> bool) -> Result<Option<String>, Code> {
    form.get(name).map(|it| is_valid(it).then(|| it.to_owned()).ok_or(code::INVALID)).transpose()
}

fn required(form: &Form, name: &str, is_valid: fn(&str) -> bool) -> Result<String, Code> {
    optional(form, name, is_valid)?.ok_or(code::INVALID)
}

fn time_of(form: &Form, name: &str) -> Result<Option<u64>, Code> {
    form.get(name).map(|it| time::parse_beijing(time::PLAIN, it).ok_or(code::INVALID)).transpose()
}

fn month(at_ms: u64) -> (i16, i8) {
    let at = time::beijing(at_ms);
    (at.year(), at.month())
}

/// Returns how long a new payment can be paid, in milliseconds.
fn lifetime_ms(payment: &Payment, form: &Form) -> Result<u64, Code> {
    match (payment.is_barcode(), form.get("auth_code"), form.get("expired_time")) {
        (true, Some(_), None) => Ok(CONFIRM_MS),
        (false, None, minutes) => {
            let minutes = minutes.unwrap_or("120").parse::<u64>().ok();
            Ok(minutes.filter(|it| (5..=120).contains(it)).ok_or(code::INVALID)? * MINUTE_MS)
        }
        _ => Err(code::INVALID),
    }
}

impl QfPay {
    /// Checks the fields that payments and refunds share, and returns the ID and the amount.
    fn id_and_amount(&self, form: &Form, now_ms: u64) -> Result<(String, i64), Code> {
        let is_id = |it: &str| it.len() <= 128 && it.bytes().all(|it| it.is_ascii_graphic());
        let amount = form.get("txamt").and_then(|it| it.parse::<u32>().ok()).filter(|it| *it > 0);
        let age_ms = time_of(form, "txdtm")?.ok_or(code::INVALID)?.abs_diff(now_ms);
        if self.reads(MildReading::Fences) && age_ms > REQUEST_LIFE_MS {
            return Err(code::INVALID);
        }
        Ok((required(form, "out_trade_no", is_id)?, amount.ok_or(code::INVALID)?.into()))
    }

    /// Returns all of an account's payments and refunds that have a merchant's ID.
    fn with_id(&self, party: &Party, id: &str) -> Vec<BookIndex> {
        let book = &self.base.book;
        let refunds = (0..book.len().1 as u32).map(BookIndex::Refund).filter(|it| {
            self.id_of(*it) == id && book.order_of(*it).terms.party.app_code == party.app_code
        });
        refunds.chain(book.find_order(&party.app_code, id).map(BookIndex::Order)).collect()
    }

    /// Returns the merchant's transactions that a request names by either ID.
    fn named(&self, party: &Party, form: &Form) -> Result<Vec<BookIndex>, Code> {
        let mut all = match (form.get("syssn"), form.get("out_trade_no")) {
            (Some(syssn), _) => Vec::from_iter(self.with_syssn(syssn)),
            (None, Some(id)) => self.with_id(party, id),
            (None, None) => return Err(code::INVALID),
        };
        all.retain(|it| self.base.book.order_of(*it).terms.party == *party);
        Ok(all)
    }

    /// Charges a barcode, or creates a QR order. An order's success only means that it exists.
    pub(super) fn pay(
        &mut self,
        party: Party,
        form: &Form,
        exchange: &mut Exchange,
    ) -> Result<Value, Code> {
        let now_ms = exchange.now_ms;
        let (out_trade_no, txamt) = self.id_and_amount(form, now_ms)?;
        optional(form, "goods_name", |it| {
            it.chars().count() <= 20 && it.chars().all(|it| it.is_alphanumeric() || it == ' ')
        })?;
        let payment = Payment {
            party,
            out_trade_no,
            txamt,
            txcurrcd: required(form, "txcurrcd", |it| CURRENCIES.contains(&it))?,
            pay_type: required(form, "pay_type", |it| it == BARCODE || ORDERS.contains(&it))?,
            notify_url: optional(form, "notify_url", |it| it.len() <= 256)?,
        };
        let expires_ms = now_ms + lifetime_ms(&payment, form)?;
        self.accept(&payment, form.get("auth_code"), exchange.bits)?;
        self.base.apply_test_value(exchange, &payment);
        let (state, next) = self.schedule(&payment, expires_ms, exchange);
        let at = self.base.book.add(&payment, state, next, now_ms);
        let index = BookIndex::Order(at);
        if let Some(flaw) = self.base.draw_forgery(hash64(payment.id().as_bytes())) {
            let forged = self.callback_about(index, Some(flaw), now_ms);
            self.base.callbacks.extend(forged);
        }
        let mut response = self.fields(index, now_ms);
        if !payment.is_barcode() {
            let qrcode = format!("https://qr.qfpay.example/{}", random_hex::<12>());
            self.base.offers.add(&qrcode, at, expires_ms);
            (response["respcd"], response["qrcode"]) = (code::SUCCESS.into(), qrcode.into());
        } else if exchange.wrong_amount {
            response["txamt"] = (txamt + 1).into();
        }
        Ok(response)
    }

    /// Rejects a valid payment that must not be booked. Otherwise uses its barcode up.
    fn accept(&mut self, payment: &Payment, barcode: Option<&str>, bits: u64) -> Result<(), Code> {
        let Payment { party, out_trade_no: id, .. } = payment;
        if !self.with_id(party, id).is_empty() {
            Err(one_of(code::DUPLICATE, bits))
        } else if self.fenced.contains(&(party.clone(), id.clone())) {
            Err(one_of(code::CLOSED, bits))
        } else if self.base.plan.blocked.contains(party.mchid.as_ref().unwrap_or(&party.app_code)) {
            Err(code::BLOCKED)
        } else if barcode.is_some_and(|it| !self.used_barcodes.insert(it.to_owned())) {
            Err(code::USED_BARCODE)
        } else {
            Ok(())
        }
    }

    /// Draws the initial state and the scheduled transitions of a new payment.
    fn schedule(
        &self,
        payment: &Payment,
        expires_ms: u64,
        exchange: &Exchange,
    ) -> (State, Vec<Transition>) {
        let (now_ms, expiry) = (exchange.now_ms, (expires_ms, State::Closed));
        if payment.is_barcode() {
            let end = match self.base.draw_payer(payment, expires_ms - now_ms) {
                PayerAction::PaysAtOnce => return (State::Success, Vec::new()),
                PayerAction::FailsAtOnce => return (State::Payerror, Vec::new()),
                PayerAction::Pays(after_ms) => (now_ms + after_ms, State::Success),
                PayerAction::Fails(after_ms) => (now_ms + after_ms, State::Payerror),
                PayerAction::NeverActs => expiry,
            };
            return (State::Userpaying, vec![end]);
        }
        let shown_ms =
            exchange.delivered_ms().filter(|_| self.base.has_automatic_payer(payment, None));
        let paid_ms = shown_ms.and_then(|shown_ms| {
            match self.base.draw_payer(payment, expires_ms.checked_sub(shown_ms)?) {
                PayerAction::PaysAtOnce => Some(shown_ms + self.base.reaction_ms()),
                PayerAction::Pays(after_ms) => Some(shown_ms + after_ms),
                // A payer without funds leaves the order open.
                _ => None,
            }
        });
        let paid = paid_ms.filter(|it| *it < expires_ms).map(|it| (it, State::Success));
        (State::Notpay, vec![paid.unwrap_or(expiry)])
    }

    pub(super) fn refund(
        &mut self,
        party: &Party,
        form: &Form,
        exchange: &Exchange,
    ) -> Result<Value, Code> {
        let now_ms = exchange.now_ms;
        let (id, amount) = self.id_and_amount(form, now_ms)?;
        required(form, "syssn", |it| matches!(it.len(), 24 | 26))?;
        self.base.plan.follow_up_code.map_or(Ok(()), Err)?;
        let is_taken = |it: &BookIndex| {
            self.reads(MildReading::UniqueIds)
                || matches!(it, BookIndex::Refund(_))
                    && month(self.created_ms(*it)) == month(now_ms)
        };
        if self.with_id(party, &id).iter().any(is_taken) {
            return Err(one_of(code::DUPLICATE, exchange.bits));
        }
        let [BookIndex::Order(order)] = self.named(party, form)?[..] else {
            return Err(code::NO_TRANSACTION);
        };
        let hash = hash64(id.as_bytes());
        self.check_refund(order, amount, hash, now_ms)?;
        // A repeat in a later month gets an ID in the book that the audit finds in no log.
        let is_repeat = self.base.book.refund_of(order, &id).is_some();
        let out_refund_no = if is_repeat { format!("{id} {now_ms}") } else { id };
        let next = self.base.schedule_refund(order, hash, now_ms);
        let is_prompt =
            matches!(next[..], [(_, State::Success)]) && self.base.faults.refund(hash).is_none();
        let start =
            if is_prompt { (State::Success, Vec::new()) } else { (State::Processing, next) };
        let terms = RefundTerms { out_refund_no, amount, notify_url: None, digest: 0 };
        let at = self.base.book.add_refund(order, &terms, start, now_ms);
        Ok(self.fields(BookIndex::Refund(at), now_ms))
    }

    fn check_refund(&mut self, at: u32, amount: i64, hash: u64, now_ms: u64) -> Result<(), Code> {
        let is_unfunded = self.base.is_unfunded(hash, now_ms);
        let (order, clock) = (self.base.book.order(at), time::beijing(now_ms));
        // A faster simulator has no night, so that tests and drills can run at any hour.
        let is_night = self.base.plan.time_lapse == 1
            && matches!((clock.hour(), clock.minute()), (23, 30..) | (0, ..30));
        match order.state {
            State::Success if order.refunded + amount > order.terms.txamt => Err(code::TOO_MUCH),
            State::Success if is_night => Err(code::NO_REFUNDS_AT_NIGHT),
            State::Success if is_unfunded || self.takings(&order.terms, now_ms) < amount => {
                Err(code::LOW_TAKINGS)
            }
            State::Success => Ok(()),
            _ => Err(code::NO_TRANSACTION),
        }
    }

    /// The unsettled takings of a payment's merchant in its currency: today's payments and refunds.
    fn takings(&self, like: &Payment, now_ms: u64) -> i64 {
        let (book, today) = (&self.base.book, time::beijing(now_ms).date());
        let counts = |terms: &Payment, at_ms| {
            (&terms.party, &terms.txcurrcd) == (&like.party, &like.txcurrcd)
                && time::beijing(at_ms).date() == today
        };
        let orders = (0..book.len().0 as u32).map(|at| book.order(at));
        let paid = orders.filter(|it| it.state == State::Success && counts(&it.terms, it.paid_ms));
        let refunds = (0..book.len().1 as u32).map(|at| book.refund(at)).filter(|it| {
            it.state != State::Closed && counts(&book.order(it.order).terms, it.created_ms)
        });
        paid.map(|it| it.terms.txamt).chain(refunds.map(|it| -it.terms.amount)).sum()
    }

    /// Lists transactions. The outer code says only that the query has worked.
    pub(super) fn query(&mut self, party: &Party, form: &Form, now_ms: u64) -> Result<Value, Code> {
        let period = match (time_of(form, "start_time")?, time_of(form, "end_time")?) {
            (None, None) => None,
            (Some(start), Some(end)) if start <= end && month(start) == month(end) => {
                Some(start..end + 1_000)
            }
            _ => return Err(code::INVALID),
        };
        let mut found = self.named(party, form)?;
        if let Some(id) = form.get("out_trade_no").filter(|_| found.is_empty()) {
            self.base.book.log_miss(id, party.account(), now_ms);
        }
        let mut as_of_ms = now_ms;
        if !self.reads(MildReading::FindsAll) {
            as_of_ms -= self.base.scaled_ms(LAG_MS);
            found.retain(|it| {
                let at_ms = self.created_ms(*it);
                let is_recent = month(at_ms) == month(now_ms);
                at_ms <= as_of_ms && period.as_ref().map_or(is_recent, |it| it.contains(&at_ms))
            });
        }
        let data = Vec::from_iter(found.into_iter().map(|it| self.row(it, as_of_ms)));
        Ok(json!({ "respcd": code::SUCCESS, "resperr": "请求成功", "data": data }))
    }

    /// Closes or reverses a payment. As in the older manuals, a paid one returns its money.
    pub(super) fn cancel(&mut self, party: Party, form: &Form, now_ms: u64) -> Result<Value, Code> {
        let Some(&BookIndex::Order(at)) = self.named(&party, form)?.last() else {
            let id = form.get("out_trade_no").filter(|_| self.reads(MildReading::Fences));
            self.fenced.extend(id.map(|id| (party, id.to_owned())));
            return Err(code::NO_TRANSACTION);
        };
        let order = self.base.book.order(at);
        if order.state.is_open() || order.state == State::Success && order.refunded == 0 {
            self.base.book.update(at, Op::Cancel, State::Revoked, Vec::new(), now_ms);
        }
        Ok(json!({ "respcd": code::SUCCESS }))
    }
}
