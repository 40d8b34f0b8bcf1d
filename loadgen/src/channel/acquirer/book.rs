//! The host's book and its rules.
//!
//! Pure. Replaying the ledger rebuilds it. Tested with the host.

use super::ledger::{Did, Name, Terms};
use super::request::Operation;
use std::collections::HashMap;

/// What the rules make of a message.
pub(super) enum Ruling {
    /// A new purchase: the issuer decides.
    New,
    /// A purchase or refund that the book has.
    Repeat,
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
}

/// A terminal uses a trace number once in an hour.
type Key = (String, u32, u64);

fn key(terms: &Terms, name: Name) -> Key {
    (terms.terminal.clone(), name.trace, name.time / 10_000)
}

/// The amount of a partial approval.
pub(super) const fn part(amount: i64) -> i64 {
    amount / 2
}

/// All purchases and refunds.
#[derive(Default)]
pub(super) struct Book(HashMap<Key, Booked>);

impl Book {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn rule(&self, operation: Operation, terms: &Terms) -> Ruling {
        let is_same = |known: &Booked| {
            known.terms == Terms { sender: known.terms.sender.clone(), ..terms.clone() }
        };
        let own = self.0.get(&key(terms, terms.refund.unwrap_or(terms.purchase)));
        let purchase = self.0.get(&key(terms, terms.purchase));
        let purchase = purchase.filter(|it| it.terms.purchase == terms.purchase);
        match (operation, own, purchase) {
            (Operation::Reversal, _, None) => Ruling::Book(Did::Unmatched, "25"),
            (Operation::Reversal, _, Some(it)) if is_same(it) => Ruling::Book(Did::Reversed, "00"),
            (Operation::Reversal, ..) => Ruling::Breach("77", "a reversal unlike its purchase"),
            (_, Some(known), _) if is_same(known) => Ruling::Repeat,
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
        if let Some(purchase) = self.0.get_mut(&key(terms, terms.purchase)) {
            match did {
                Did::Reversed => purchase.standing = 0,
                Did::Approved => purchase.standing -= terms.amount,
                _ => {}
            }
        }
        let standing = match did {
            Did::Heard | Did::Reversed | Did::Unmatched => return,
            Did::Approved => terms.amount,
            Did::PartlyApproved => part(terms.amount),
            Did::Declined => 0,
        };
        let own = key(terms, terms.refund.unwrap_or(terms.purchase));
        self.0.insert(own, Booked { terms: terms.clone(), standing });
    }
}
