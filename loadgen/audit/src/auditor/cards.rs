//! Checks the ledger of an acquirer's host against the log.
//!
//! The host knows a payment only by terminal and trace number. Its bookings are given their numbers
//! here, and then pass the rules of every channel. Pure. Tested with the books.

mod lost;

use super::Auditor;
use super::bookings::CLOCK_SLACK_MS;
use crate::rule::Rule;
use crate::table::Attempt;
use loadgen_common::number::Number;
use loadgen_simulators::acquirer::ledger::{Did, Entry, Terms};
use loadgen_simulators::native::book;
use protocol::channel::{ChannelStatus, kind};
use std::collections::{BTreeMap, HashMap};

/// The numbers of the currencies that the audit can tell apart.
const CURRENCIES: [(&str, &[u8; 3]); 5] =
    [("156", b"CNY"), ("392", b"JPY"), ("826", b"GBP"), ("840", b"USD"), ("978", b"EUR")];

/// What became of the purchases by card.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Purchases {
    /// They reached the host's connection.
    pub(crate) sent: u64,
    /// They were paid.
    pub paid: u64,
    /// The host approved only a part of the amount.
    pub partly_approved: u64,
    /// The host got a reversal, with or without the purchase.
    pub reversed: u64,
    /// The first reversal came from another site than the purchase.
    pub reversed_elsewhere: u64,
    /// They were booked after a reversal had come.
    pub overtaken: u64,
}

impl Purchases {
    pub(crate) fn print(&self) {
        let Self { sent, paid, reversed, reversed_elsewhere, overtaken, .. } = self;
        if *self != Self::default() {
            println!(
                "cards     {sent} purchases sent, {paid} paid; {reversed} reversed, \
                 {reversed_elsewhere} by another site, {overtaken} before they arrived"
            );
        }
    }
}

/// The attempts and refunds that have a trace number.
#[derive(Default)]
pub(crate) struct Cards {
    /// By trace number, oldest first.
    traced: HashMap<u32, Vec<Traced>>,
    /// By payment and attempt.
    purchases: BTreeMap<(u32, u8), Purchase>,
    /// The unreversed approvals that a restored log lacks, with their times.
    lost: Vec<(u64, Did, Terms)>,
}

#[derive(Clone, Copy)]
struct Traced {
    at: u32,
    attempt: u8,
    /// Its ordinal; `None`: it is the purchase.
    refund: Option<u8>,
    begun_ms: u64,
}

/// What the host has heard of an attempt.
#[derive(Default)]
struct Purchase {
    sender: Option<String>,
    is_partial: bool,
    is_declined: bool,
    has_reversal: bool,
}

impl Cards {
    /// Notes the trace number and time of an attempt, or of one of its refunds. 0 is none.
    pub(crate) fn note(
        &mut self,
        (trace, at_us): (u32, u64),
        at: u32,
        attempt: u8,
        refund: Option<u8>,
    ) {
        if trace != 0 {
            let traced = Traced { at, attempt, refund, begun_ms: at_us / 1_000 };
            self.traced.entry(trace).or_default().push(traced);
            self.purchases.entry((at, attempt)).or_default();
        }
    }
}

impl Auditor {
    /// Takes a line of the host's ledger.
    pub(crate) fn host_entry(&mut self, entry: &Entry) {
        let (at_ms, did, terms) = match entry {
            Entry::Booking { at_ms, did, terms } => (*at_ms, *did, terms),
            Entry::Breach { sender, breach, .. } => {
                let detail = format!("{sender} violated the acquirer's protocol: {breach}");
                return self.about_log(Rule::Cards, detail);
            }
        };
        match self.traced(terms, at_ms) {
            Some(traced) => self.host_booking(traced, at_ms, did, terms),
            None if self.may_be_lost(terms, at_ms) => self.cards.note_lost(at_ms, did, terms),
            None => self.about_log(
                Rule::LoggedFirst,
                format!("the acquirer recorded {entry:?}, but the log has no such record"),
            ),
        }
    }

    fn host_booking(&mut self, traced: Traced, at_ms: u64, did: Did, terms: &Terms) {
        if traced.refund.is_none() {
            self.host_purchase(traced, did, &terms.sender);
        }
        let moving = match traced.refund {
            _ if terms.is_capture => kind::CAPTURE,
            Some(_) => kind::REFUND,
            None if terms.is_authorisation => kind::AUTHORISE,
            None => kind::CHARGE,
        };
        let (operation, status) = match did {
            Did::Heard => return,
            Did::Approved | Did::PartlyApproved if moving == kind::AUTHORISE => {
                (moving, ChannelStatus::Pending)
            }
            Did::Approved | Did::PartlyApproved => (moving, ChannelStatus::Success),
            Did::Declined => (moving, ChannelStatus::Declined),
            Did::Reversed => (kind::REVERSE, ChannelStatus::Reversed),
            // It undoes nothing, even if the purchase stands under another time.
            Did::Unmatched => return,
        };
        let (charge, refund) = self.numbers_of(traced);
        let own = self.table.get(traced.at).currency;
        let currency = CURRENCIES.iter().find(|(number, _)| *number == terms.currency);
        let (amount, currency) = (terms.amount, currency.map_or(own, |(_, letters)| **letters));
        let (detail, steps) = (0, 0);
        self.entry(&book::Entry {
            operation,
            charge,
            refund,
            status,
            detail,
            steps,
            amount,
            currency,
            at_ms,
        });
    }

    /// The digest of the payment that a booking concerns.
    pub(crate) fn digest_of(&self, terms: &Terms, at_ms: u64) -> Option<[u8; 16]> {
        self.traced(terms, at_ms).map(|traced| self.table.get(traced.at).digest)
    }

    /// The purchase or refund that had a booking's trace numbers at its terminal then.
    fn traced(&self, terms: &Terms, at_ms: u64) -> Option<Traced> {
        let fits = |it: &&Traced| {
            it.begun_ms <= at_ms + CLOCK_SLACK_MS && self.has_terminal(it.at, it.attempt, terms)
        };
        let newest =
            |trace: u32| self.cards.traced.get(&trace).into_iter().flatten().rev().filter(fits);
        let mut purchases = newest(terms.purchase.trace).filter(|it| it.refund.is_none());
        let Some(refund) = terms.refund else { return purchases.next().copied() };
        let refund = newest(refund.trace).find(|it| it.refund.is_some())?;
        purchases.any(|it| (it.at, it.attempt) == (refund.at, refund.attempt)).then_some(*refund)
    }

    fn has_terminal(&self, at: u32, attempt: u8, terms: &Terms) -> bool {
        let parts = self.accounts.get(&(at, attempt)).and_then(|account| account.rsplit_once('/'));
        parts.is_some_and(|(terminal, _)| terminal == terms.terminal)
    }

    /// The numbers of charge and refund that another channel would have been told.
    fn numbers_of(&self, traced: Traced) -> (Number, Option<Number>) {
        let digest = self.table.get(traced.at).digest;
        let refund = traced.refund.map(|ordinal| {
            let hash = self.refunds.get(&(traced.at, ordinal)).map_or(0, |line| line.hash);
            Number { hash, ..Number::new(digest, b'R', ordinal) }
        });
        (Number::new(digest, b'P', traced.attempt), refund)
    }

    fn host_purchase(&mut self, Traced { at, attempt, .. }: Traced, did: Did, sender: &str) {
        let purchase = self.cards.purchases.entry((at, attempt)).or_default();
        let counts = &mut self.checked.purchases;
        match did {
            Did::Heard if purchase.sender.is_some() => {
                let detail = format!("the purchase of attempt {attempt} was sent twice");
                self.about(Rule::Cards, at, detail);
            }
            Did::Heard => purchase.sender = Some(sender.to_owned()),
            Did::Declined => purchase.is_declined = true,
            Did::Approved | Did::PartlyApproved => {
                purchase.is_partial = did == Did::PartlyApproved;
                counts.overtaken += u64::from(purchase.has_reversal);
            }
            Did::Reversed | Did::Unmatched => {
                let is_other = purchase.sender.as_ref().is_some_and(|first| first != sender);
                counts.reversed_elsewhere += u64::from(is_other && !purchase.has_reversal);
                purchase.has_reversal = true;
            }
        }
    }

    /// A purchase that has left ends by the host's word or by a reversal, never by a guess.
    pub(super) fn finish_cards(&mut self) {
        for ((at, attempt), purchase) in std::mem::take(&mut self.cards.purchases) {
            let (ended, is_sent) = (self.table.attempt(at, attempt), purchase.sender.is_some());
            let counts = &mut self.checked.purchases;
            counts.sent += u64::from(is_sent);
            counts.paid += u64::from(ended == Attempt::Succeeded);
            counts.partly_approved += u64::from(purchase.is_partial);
            counts.reversed += u64::from(purchase.has_reversal);
            let needs_reversal = ended == Attempt::Reversed || is_sent && !purchase.is_declined;
            let why = match ended {
                Attempt::Succeeded if purchase.is_partial => "only part of the amount was approved",
                _ if ended.clear() && needs_reversal && !purchase.has_reversal => {
                    "the acquirer received no reversal"
                }
                _ => continue,
            };
            self.about(Rule::Cards, at, format!("attempt {attempt} is {ended:?}, but {why}"));
        }
    }

    pub(super) fn is_by_card(&self, at: u32, attempt: u8) -> bool {
        self.cards.purchases.contains_key(&(at, attempt))
    }
}
