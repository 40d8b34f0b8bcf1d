//! What the service allows: which orders a party sees, and when they can be repeated, closed,
//! reversed and refunded.
//!
//! Pure. An account's number is charged once, however often requests repeat. Tested with the
//! service.

use super::call::{Party, Pay, Refund, Trade, Wanted};
use super::refusal::{
    FREQUENCY_LIMITED, INVALID_REQUEST, MUST_BE_REVERSED, ORDER_CLOSED, ORDER_NOT_EXIST,
    ORDER_OF_ANOTHER, ORDER_PAID, OUT_TRADE_NO_USED, REENTRY, RESOURCE_NOT_EXISTS, Refused,
    TRADE_ERROR,
};
use crate::web::book::{self, Terms};
use crate::web::entry::{Did, State};
use crate::web::fold;

/// Partial refunds of one order.
const REFUNDS_MAX: u8 = 50;
/// How long after payment an order can be refunded.
const REFUNDABLE_MS: u64 = 365 * 86_400_000;

pub(super) type Book = book::Book<Pay>;
pub(super) type Order = book::Order<Pay>;

impl Terms for Pay {
    fn account(&self) -> (&str, Option<&str>) {
        self.party.account()
    }

    fn number(&self) -> &str {
        &self.out_trade_no
    }

    fn total(&self) -> i64 {
        self.total
    }

    fn is_barcode(&self) -> bool {
        self.trade == Trade::Micropay
    }
}

/// Finds an order that the party may see. A transaction id finds only paid orders.
pub(super) fn find(book: &Book, wanted: &Wanted, party: &Party) -> Result<u32, Refused> {
    let at = match wanted {
        Wanted::Number(no) => book.order_named(&party.mchid, no),
        Wanted::Transaction(id) => {
            number_in(id).filter(|at| (*at as usize) < book.len().0 && book.order(*at).paid_ms > 0)
        }
    };
    let at = at.ok_or(ORDER_NOT_EXIST)?;
    let owner = &book.order(at).terms.party;
    if owner.mchid != party.mchid {
        return Err(ORDER_NOT_EXIST.into());
    }
    if owner.sub_mchid != party.sub_mchid {
        return Err(ORDER_OF_ANOTHER.into());
    }
    Ok(at)
}

/// Checks an incoming payment against the book: `None` if it is new, or its index if it repeats a
/// known one.
pub(super) fn known(book: &Book, pay: &Pay) -> Result<Option<u32>, Refused> {
    let Some(at) = book.order_named(&pay.party.mchid, &pay.out_trade_no) else { return Ok(None) };
    let order = book.order(at);
    if order.terms.digest != pay.digest {
        return Err(changed_retry(order));
    }
    match (pay.trade, order.state) {
        // A scanned code cannot be used again, so answer with the payment's state.
        (Trade::Micropay, State::Revoked) => Err(ORDER_CLOSED.into()),
        (Trade::Micropay, _) => Ok(Some(at)),
        (_, State::Success) => Err(ORDER_PAID.into()),
        (_, State::Closed) => Err(ORDER_CLOSED.into()),
        _ => Ok(Some(at)),
    }
}

/// Rejects a used ID with other parameters, such as the new `notify_url` after a restore. WeChat Pay
/// does not document which of its checks comes first, so the ID chooses.
fn changed_retry(order: &Order) -> Refused {
    match (order.terms.trade, fold(order.terms.out_trade_no.as_bytes()) % 3, order.state) {
        (Trade::Micropay, ..) | (_, 0, _) => OUT_TRADE_NO_USED.into(),
        (_, 1, State::Success) => ORDER_PAID.into(),
        _ => REENTRY.into(),
    }
}

/// Closes an order that is not paid.
pub(super) fn close(book: &mut Book, at: u32, now_ms: u64) -> Result<(), Refused> {
    let order = book.order(at);
    match (order.terms.trade, order.state) {
        (Trade::Micropay, _) => return Err(MUST_BE_REVERSED.into()),
        (_, State::Success) => return Err(ORDER_PAID.into()),
        (_, State::Closed) => {}
        _ => book.turn(at, Did::Cancel, State::Closed, Vec::new(), now_ms),
    }
    Ok(())
}

/// Undoes a code payment in any state, unless it has refunds.
pub(super) fn reverse(book: &mut Book, at: u32, now_ms: u64) -> Result<(), Refused> {
    let order = book.order(at);
    match (order.terms.trade, order.state) {
        (Trade::Micropay, State::Revoked) => {}
        (Trade::Micropay, _) if order.refunded > 0 || !order.shares.is_empty() => {
            return Err(TRADE_ERROR.into());
        }
        (Trade::Micropay, _) => book.turn(at, Did::Cancel, State::Revoked, Vec::new(), now_ms),
        _ => {
            return Err(Refused::because(INVALID_REQUEST, "only barcode payments can be reversed"));
        }
    }
    Ok(())
}

/// Finds a refund by its number, if it belongs to the party.
pub(super) fn find_refund(book: &Book, number: &str, party: &Party) -> Result<u32, Refused> {
    let at = book.refunds_named(&party.mchid, number).first().copied();
    let owner = |at: &u32| &book.order(book.refund(*at).order).terms.party.sub_mchid;
    Ok(at.filter(|at| *owner(at) == party.sub_mchid).ok_or(RESOURCE_NOT_EXISTS)?)
}

/// As [`known`], for a refund of an order.
pub(super) fn known_refund(book: &Book, at: u32, asked: &Refund) -> Result<Option<u32>, Refused> {
    let named = book.refunds_named(&book.order(at).terms.party.mchid, &asked.terms.out_refund_no);
    let Some(known) = named.first() else { return Ok(None) };
    let refund = book.refund(*known);
    // Earlier ledgers have no digest of a refund.
    let is_same_body = [0, asked.terms.digest].contains(&refund.terms.digest);
    let same = refund.order == at && refund.terms.amount == asked.terms.amount && is_same_body;
    if same { Ok(Some(*known)) } else { Err(REENTRY.into()) }
}

/// Validates a new refund of an order.
///
/// # Errors
/// The refund is invalid, or comes less than `pause_ms` after the order's last one.
pub(super) fn judge_refund(
    order: &Order,
    asked: &Refund,
    (now_ms, pause_ms): (u64, u64),
) -> Result<(), Refused> {
    let no = |issue| Err(Refused::because(INVALID_REQUEST, issue));
    if order.state != State::Success || now_ms > order.paid_ms + REFUNDABLE_MS {
        return no("the order is not in a refundable state");
    }
    if asked.total != order.terms.total {
        return no("amount.total is not the order's");
    }
    if order.refunded + asked.terms.amount > order.terms.total || order.refunds >= REFUNDS_MAX {
        return no("the order's refund limit is exceeded");
    }
    if order.refunds > 0 && now_ms < order.refund_ms + pause_ms {
        return Err(FREQUENCY_LIMITED.into());
    }
    Ok(())
}

/// The order's index, which is encoded at the end of a transaction id.
fn number_in(id: &str) -> Option<u32> {
    let (_, place) = id.split_at_checked(14)?;
    place.parse().ok().filter(|_| id.len() == 28)
}
