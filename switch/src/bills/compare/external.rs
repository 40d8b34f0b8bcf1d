//! Compares external refunds, which were made at the provider. Bills and books share no ID for
//! them, and operators may record several at once, days later. So their running totals are
//! compared.

use super::ids::{Digest, Tail};
use super::rules::{has_same_id, total_returned};
use super::sides::{Billed, Booked, Payment, Sides};
use crate::channel::bill::Kind;
use books::{BookRecord, Day, State};
use protocol::code::Reason;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::RefundOrigin;
use std::collections::HashMap;

impl Payment<'_> {
    /// The sum of the external refunds in the books, up to and including the refund `last`.
    pub(super) fn recorded_externally(&self, last: Tail) -> i64 {
        let records = self.booked.iter().filter(|it| it.refund.is_external() && it.refund <= last);
        records.map(|it| it.moved).sum()
    }

    /// Whether the entry refunds the payment's charge without a refund ID of ours.
    pub(super) fn is_external(&self, entry: &Billed) -> bool {
        entry.refund == Tail::NONE
            && entry.kind != Kind::Charge
            && self.paid_by(entry.charge).is_some()
    }

    /// The first day whose bill may have the charge, if either side has an external refund. Running
    /// totals need every bill from that day on.
    pub(super) fn totals_since(&self) -> Option<Day> {
        let own = self.booked[self.own_record()?];
        let has_any = self.recorded_externally(Tail::NONE) > 0
            || self.billed.iter().any(|it| self.is_external(it));
        has_any.then_some(own.first)
    }

    /// Whether the total billed by this external refund's last day reaches the books' running
    /// total.
    pub(super) fn is_billed(&self, record: &Booked) -> bool {
        let charge = self.paid_by(record.charge).map_or(record, |at| &self.booked[at]);
        let entries = &self.billed[..self.billed.partition_point(|it| it.day <= record.last)];
        billed_total(entries, charge) >= self.recorded_externally(record.refund)
    }
}

/// Returns how much of `charge` these entries refund without a refund ID of ours.
pub(super) fn billed_total(entries: &[Billed], charge: &Booked) -> i64 {
    let whole = |any: &Billed| Billed { charge: charge.charge, fen: charge.moved, ..*any };
    entries.first().map_or(0, |any| total_returned(entries, &whole(any)))
}

/// The merchants and order IDs of the payments that were looked up. They fill in the suggested
/// command that records an external refund. `None` suppresses that command, because the books may
/// already have the refund, as a chargeback or as one that operators repaid by hand.
#[derive(Default)]
pub(super) struct Orders(HashMap<Digest, Option<(MchId, OutTradeNo)>>);

impl Orders {
    pub(super) fn note(&mut self, payment: Digest, record: &BookRecord) {
        let known = self.0.entry(payment).or_insert(Some((record.mch_id, record.out_trade_no)));
        let is_decided = (record.state, record.reason) == (State::Success, Reason::Operator);
        if is_decided && matches!(record.origin, None | Some(RefundOrigin::Chargeback)) {
            *known = None;
        }
    }
}

/// Whether a CSV row may be an unbilled refund of ours, under the ID or reference of its charge.
pub(super) fn may_be_ours(sides: &Sides, entry: &Billed) -> bool {
    let billed = &sides.billed[sides.billed.partition_point(|it| it.payment < entry.payment)..];
    let booked = &sides.booked[sides.booked.partition_point(|it| it.payment < entry.payment)..];
    let rows = || billed.iter().take_while(|it| it.payment == entry.payment);
    booked.iter().take_while(|it| it.payment == entry.payment).any(|record| {
        let is_ours = record.refund != Tail::NONE && !record.refund.is_external();
        is_ours && record.state != State::Failed && !rows().any(|it| has_same_id(it, record))
    })
}

/// The command that records a paid payment's external refunds up to the entry's day.
pub(super) fn command(sides: &Sides, entry: &Billed, paid: &Booked) -> Option<String> {
    let (mch_id, order) = (*sides.orders.0.get(&entry.payment)?)?;
    let start = sides.billed.partition_point(|it| it.payment < entry.payment);
    let end = sides.billed.partition_point(|it| (it.payment, it.day) <= (entry.payment, entry.day));
    let (total, day) = (billed_total(&sides.billed[start..end], paid), entry.day);
    let applies = paid.state == State::Paid
        && (entry.charge, entry.refund) == (paid.charge, Tail::NONE)
        && total <= paid.moved;
    let quote = if order.as_str().contains(['|', '*']) { "'" } else { "" };
    let payment = format!("{mch_id} {quote}{order}{quote}");
    applies.then(|| format!("payswitch admin returned {payment} --total {total} --note bill-{day}"))
}
