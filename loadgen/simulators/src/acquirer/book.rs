//! The host's book and its rules.
//!
//! Pure. Replaying the ledger rebuilds it. Tested with the host.

use super::ledger::{Did, Name, Terms};
use super::request::Operation;
use crate::web::fold;
use std::collections::HashMap;

/// What the rules make of a message.
pub(super) enum Ruling {
    /// A new purchase: the issuer decides.
    New,
    /// A purchase or refund that the book has.
    Repeat { is_declined: bool },
    /// A reversal of a purchase that is already reversed.
    ReversedBefore,
    /// With its response code.
    Book(Did, &'static str),
    /// A response code, and what the sender has done wrong.
    Breach(&'static str, &'static str),
}

/// A purchase or a refund.
struct Booked {
    terms: Terms,
    /// Approved, and neither reversed nor refunded.
    standing: i64,
    last: Did,
}

/// A terminal uses a trace number once in an hour.
type Key = (String, u32, u64);

pub(super) fn key(terms: &Terms, name: Name) -> Key {
    (terms.terminal.clone(), name.trace, name.time / 10_000)
}

/// The amount of a partial approval.
pub(super) const fn part(amount: i64) -> i64 {
    amount / 2
}

/// Field 38 of an approval.
pub(super) fn approval(terms: &Terms) -> String {
    format!("{:06X}", fold(terms.reference.as_bytes()) >> 40)
}

/// All purchases and refunds.
#[derive(Default)]
pub(super) struct Book {
    booked: HashMap<Key, Booked>,
    /// The first purchase with each trace number and time, at any terminal.
    originals: HashMap<(u32, u64), Key>,
}

impl Book {
    pub(super) fn len(&self) -> usize {
        self.booked.len()
    }

    /// The purchase that a reversal finds instead of its own: field 90 names no terminal.
    pub(super) fn namesake(&self, terms: &Terms) -> Option<Terms> {
        let first = self.originals.get(&(terms.purchase.trace, terms.purchase.time))?;
        Some(&self.booked.get(first)?.terms).filter(|it| it.terminal != terms.terminal).cloned()
    }

    /// The purchase or authorisation that a message names.
    fn original(&self, terms: &Terms) -> Option<&Booked> {
        let named = |it: &Terms| (it.purchase, it.is_authorisation);
        self.booked.get(&key(terms, terms.purchase)).filter(|it| named(&it.terms) == named(terms))
    }

    /// The approval code of that purchase or authorisation.
    pub(super) fn approval_of(&self, terms: &Terms) -> Option<String> {
        self.original(terms).filter(|it| it.last != Did::Declined).map(|it| approval(&it.terms))
    }

    /// The amount of that purchase or authorisation.
    pub(super) fn amount_of(&self, terms: &Terms) -> Option<i64> {
        self.original(terms).map(|it| it.terms.amount)
    }

    pub(super) fn rule(&self, operation: Operation, terms: &Terms) -> Ruling {
        let is_same = |known: &Booked| {
            known.terms == Terms { sender: known.terms.sender.clone(), ..terms.clone() }
        };
        let own = self.booked.get(&key(terms, terms.refund.unwrap_or(terms.purchase)));
        match (operation, own, self.original(terms)) {
            (Operation::Reversal, _, None) => Ruling::Book(Did::Unmatched, "25"),
            // A capture has consumed the authorisation.
            (Operation::Reversal, _, Some(it)) if terms.is_authorisation && it.standing > 0 => {
                Ruling::Book(Did::Unmatched, "25")
            }
            (Operation::Reversal, _, Some(it)) if is_same(it) && it.last == Did::Reversed => {
                Ruling::ReversedBefore
            }
            (Operation::Reversal, _, Some(it)) if is_same(it) => Ruling::Book(Did::Reversed, "00"),
            (Operation::Reversal, ..) => Ruling::Breach("77", "a reversal unlike its purchase"),
            (_, Some(known), _) if is_same(known) => {
                Ruling::Repeat { is_declined: known.last == Did::Declined }
            }
            (_, Some(_), _) => Ruling::Breach("94", "a trace number twice in an hour"),
            (Operation::Purchase, ..) => Ruling::New,
            (_, _, None) => Ruling::Breach("25", "a refund without a purchase"),
            (_, _, Some(it)) if it.terms.card != terms.card => {
                Ruling::Breach("77", "a refund to another card")
            }
            (Operation::Refund, _, Some(it)) if it.standing < terms.amount => {
                Ruling::Book(Did::Declined, "13")
            }
            // An advice tells what is done, so it is paid out whatever stands.
            _ => Ruling::Book(Did::Approved, "00"),
        }
    }

    /// Applies a booking: a new one, or one read from the ledger.
    pub(super) fn apply(&mut self, did: Did, terms: &Terms) {
        if let Some(purchase) = self.booked.get_mut(&key(terms, terms.purchase)) {
            match did {
                Did::Reversed => (purchase.standing, purchase.last) = (0, did),
                Did::Approved if terms.is_capture => purchase.standing += terms.amount,
                Did::Approved => purchase.standing -= terms.amount,
                _ => {}
            }
        }
        let standing = match did {
            Did::Heard | Did::Reversed | Did::Unmatched => return,
            _ if terms.is_authorisation => 0,
            Did::Approved => terms.amount,
            Did::PartlyApproved => part(terms.amount),
            Did::Declined => 0,
        };
        let own = key(terms, terms.refund.unwrap_or(terms.purchase));
        if terms.refund.is_none() {
            self.originals
                .entry((terms.purchase.trace, terms.purchase.time))
                .or_insert_with(|| own.clone());
        }
        self.booked.insert(own, Booked { terms: terms.clone(), standing, last: did });
    }
}
