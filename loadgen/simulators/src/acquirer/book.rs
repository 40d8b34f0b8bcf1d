//! The simulated acquirer's book of transactions, and the rules that decide each new message.
//!
//! The book is in memory. Replaying the ledger rebuilds it.

use super::ledger::{BookingKind, Terms, TraceId};
use super::request::Operation;
use crate::web::hash64;
use std::collections::HashMap;

/// How the host must handle a message, given its book.
pub(super) enum Decision {
    /// A new purchase: the issuer decides.
    New,
    /// A purchase or refund that is already in the book.
    Repeat {
        is_declined: bool,
    },
    AlreadyReversed,
    /// A booking to make, with its response code.
    Book(BookingKind, &'static str),
    /// A protocol violation, with its response code and description.
    Violation(&'static str, &'static str),
}

/// A purchase or a refund.
struct Booked {
    terms: Terms,
    /// The amount that was approved, and has been neither reversed nor refunded.
    balance: i64,
    last: BookingKind,
}

/// The terminal, trace number and hour. A terminal uses each trace number once per hour.
type Key = (String, u32, u64);

pub(super) fn key(terms: &Terms, id: TraceId) -> Key {
    (terms.terminal.clone(), id.trace, id.time / 10_000)
}

/// The amount of a partial approval.
pub(super) const fn partial_amount(amount: i64) -> i64 {
    amount / 2
}

/// Returns the approval code for field 38.
pub(super) fn approval_code(terms: &Terms) -> String {
    format!("{:06X}", hash64(terms.reference.as_bytes()) >> 40)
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

    /// Finds another terminal's purchase that a reversal matches, since field 90 has no terminal.
    pub(super) fn colliding_purchase(&self, terms: &Terms) -> Option<Terms> {
        let first = self.originals.get(&(terms.purchase.trace, terms.purchase.time))?;
        Some(&self.booked.get(first)?.terms).filter(|it| it.terminal != terms.terminal).cloned()
    }

    /// The purchase or authorisation that a message names.
    fn original(&self, terms: &Terms) -> Option<&Booked> {
        let named = |it: &Terms| (it.purchase, it.is_authorisation);
        self.booked.get(&key(terms, terms.purchase)).filter(|it| named(&it.terms) == named(terms))
    }

    /// Returns the approval code of a message's original purchase or authorisation.
    pub(super) fn approval_of(&self, terms: &Terms) -> Option<String> {
        self.original(terms)
            .filter(|it| it.last != BookingKind::Declined)
            .map(|it| approval_code(&it.terms))
    }

    /// Returns the amount of a message's original purchase or authorisation.
    pub(super) fn amount_of(&self, terms: &Terms) -> Option<i64> {
        self.original(terms).map(|it| it.terms.amount)
    }

    pub(super) fn decide(&self, operation: Operation, terms: &Terms) -> Decision {
        let is_same = |known: &Booked| {
            known.terms == Terms { sender: known.terms.sender.clone(), ..terms.clone() }
        };
        let own = self.booked.get(&key(terms, terms.refund.unwrap_or(terms.purchase)));
        match (operation, own, self.original(terms)) {
            (Operation::Reversal, _, None) => Decision::Book(BookingKind::Unmatched, "25"),
            // A capture has consumed the authorisation.
            (Operation::Reversal, _, Some(it)) if terms.is_authorisation && it.balance > 0 => {
                Decision::Book(BookingKind::Unmatched, "25")
            }
            (Operation::Reversal, _, Some(it))
                if is_same(it) && it.last == BookingKind::Reversed =>
            {
                Decision::AlreadyReversed
            }
            (Operation::Reversal, _, Some(it)) if is_same(it) => {
                Decision::Book(BookingKind::Reversed, "00")
            }
            (Operation::Reversal, ..) => {
                Decision::Violation("77", "a reversal unlike its purchase")
            }
            (_, Some(known), _) if is_same(known) => {
                Decision::Repeat { is_declined: known.last == BookingKind::Declined }
            }
            (_, Some(_), _) => Decision::Violation("94", "a trace number twice in an hour"),
            (Operation::Purchase, ..) => Decision::New,
            (_, _, None) => Decision::Violation("25", "a refund without a purchase"),
            (_, _, Some(it)) if it.terms.card != terms.card => {
                Decision::Violation("77", "a refund to another card")
            }
            (Operation::Refund, _, Some(it)) if it.balance < terms.amount => {
                Decision::Book(BookingKind::Declined, "13")
            }
            // An advice reports a completed transaction, so it is booked whatever the balance is.
            _ => Decision::Book(BookingKind::Approved, "00"),
        }
    }

    /// Applies a booking: a new one, or one read from the ledger.
    pub(super) fn apply(&mut self, did: BookingKind, terms: &Terms) {
        if let Some(purchase) = self.booked.get_mut(&key(terms, terms.purchase)) {
            match did {
                BookingKind::Reversed => (purchase.balance, purchase.last) = (0, did),
                BookingKind::Approved if terms.is_capture => purchase.balance += terms.amount,
                BookingKind::Approved => purchase.balance -= terms.amount,
                _ => {}
            }
        }
        let balance = match did {
            BookingKind::Received | BookingKind::Reversed | BookingKind::Unmatched => return,
            _ if terms.is_authorisation => 0,
            BookingKind::Approved => terms.amount,
            BookingKind::PartlyApproved => partial_amount(terms.amount),
            BookingKind::Declined => 0,
        };
        let own = key(terms, terms.refund.unwrap_or(terms.purchase));
        if terms.refund.is_none() {
            self.originals
                .entry((terms.purchase.trace, terms.purchase.time))
                .or_insert_with(|| own.clone());
        }
        self.booked.insert(own, Booked { terms: terms.clone(), balance, last: did });
    }
}
