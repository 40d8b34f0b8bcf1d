//! A CSV bill's `void` either cancels a purchase, which returns money, or releases an authorisation.
//!
//! Each void enters the comparison as a reversal, so that its record and its charge are searched
//! for. It remains a reversal if the books or a `charge` row show a purchase, or if it names a
//! capture by that capture's own reference and amount. The others are dropped before the final
//! verdicts.

use super::Comparison;
use super::ids::{Digest, Tail};
use super::rules::ENTRIES_MAX;
use super::sides::{Billed, Payment};
use crate::channel::bill::{Kind, Step};
use books::BookRecord;
use std::collections::{HashMap, HashSet};

/// The payments that were authorised and then captured.
#[derive(Default)]
pub(super) struct Captures {
    /// The captured payments. An amount marks one that may instead be a purchase that operators
    /// reduced: a void of exactly that amount returns money.
    payments: HashMap<Digest, Option<i64>>,
    /// The keys and amounts of the captures that have a reference of their own.
    own: HashSet<(Digest, i64)>,
}

impl Captures {
    pub(super) fn add(&mut self, payment: Digest, record: &BookRecord, keys: [Option<Digest>; 2]) {
        // Without its reference, a partial capture looks like a purchase that operators reduced.
        if record.capture_ref.is_some() || (1..record.amount).contains(&record.moved) {
            let is_distinct =
                record.capture_ref.is_none() && record.amount - record.moved != record.moved;
            self.payments.insert(payment, is_distinct.then_some(record.moved));
            self.own.extend(keys[1].filter(|_| keys[0] != keys[1]).map(|key| (key, record.moved)));
        }
    }

    /// Makes the void of a capture a plain reversal. Call it before the entry's reference hash is
    /// replaced by our ID.
    pub(super) fn confirm(&self, entry: &mut Billed) {
        if entry.is_void() && self.own.contains(&(entry.payment, entry.fen)) {
            entry.step = None;
        }
    }

    /// Whether an entry is a void that returns no money, as far as is known.
    pub(super) fn is_release(&self, payment: Payment<'_>, entry: &Billed) -> bool {
        let is_charge =
            |it: &Billed| (it.kind, it.step, it.charge) == (Kind::Charge, None, entry.charge);
        let may_return_money = || {
            entry.refund != Tail::NONE
                || entry.charge == Tail::AMBIGUOUS
                || payment.paid_by(entry.charge).is_some()
                || payment.billed.iter().take(ENTRIES_MAX).any(is_charge)
        };
        let is_captured =
            self.payments.get(&payment.digest).is_some_and(|it| *it != Some(entry.fen));
        entry.is_void() && (is_captured || !may_return_money())
    }
}

impl Billed {
    pub(super) fn is_void(&self) -> bool {
        self.step == Some(Step::Void)
    }
}

impl Comparison {
    /// Drops the voids that return no money, keeping their fees. Returns whether there were any.
    pub(super) fn drop_releases(&mut self) -> bool {
        self.sides.sort();
        let (captures, mut releases) = (&self.sides.index.captures, HashSet::new());
        for payment in self.sides.payments() {
            for entry in payment.billed.iter().filter(|it| captures.is_release(payment, it)) {
                releases.insert((entry.day, entry.line));
                let equals_capture = payment
                    .paid_by(entry.charge)
                    .is_some_and(|at| payment.booked[at].moved == entry.fen);
                if entry.day == self.day && (payment.booked.is_empty() || equals_capture) {
                    self.doubtful_voids.insert(entry.line);
                }
            }
        }
        self.sides.billed.retain(|it| !releases.contains(&(it.day, it.line)));
        self.voided = self.sides.fees.resolve_voids(|line| releases.contains(&(self.day, line)));
        !releases.is_empty()
    }
}
