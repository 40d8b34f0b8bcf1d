//! Checks the ledger of a simulated card acquirer (the "host") against the log.
//!
//! The host knows a payment only by terminal and trace number. This module maps its bookings to
//! charge and refund IDs, so that the rules for all channels apply to them.

mod lost;

use super::Auditor;
use super::bookings::CLOCK_SLACK_MS;
use crate::rule::Rule;
use crate::table::Attempt;
use loadgen_common::outbound_id::OutboundId;
use loadgen_simulators::acquirer::ledger::{BookingKind, Entry, Terms};
use loadgen_simulators::native::book;
use protocol::channel::{ChannelStatus, kind};
use std::collections::{BTreeMap, HashMap};

/// The ISO 4217 numeric and letter codes of the currencies that the audit distinguishes.
const CURRENCIES: [(&str, &[u8; 3]); 5] =
    [("156", b"CNY"), ("392", b"JPY"), ("826", b"GBP"), ("840", b"USD"), ("978", b"EUR")];

/// Counts of card purchases, by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Purchases {
    /// Purchases that reached the host's connection.
    pub(crate) sent: u64,
    /// Purchases that were paid.
    pub paid: u64,
    /// Purchases for which the host approved only part of the amount.
    pub partly_approved: u64,
    /// Purchases for which the host received a reversal, even if the purchase never arrived.
    pub reversed: u64,
    /// Purchases whose first reversal came from a different site.
    pub reversed_elsewhere: u64,
    /// Purchases that were booked after their reversal had arrived.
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
    /// The uses of each trace number, oldest first.
    traced: HashMap<u32, Vec<Traced>>,
    /// The purchases, by payment row and attempt.
    purchases: BTreeMap<(u32, u8), Purchase>,
    /// The unreversed approvals that a restored log lacks, with their times.
    lost: Vec<(u64, BookingKind, Terms)>,
}

#[derive(Clone, Copy)]
struct Traced {
    row: u32,
    attempt: u8,
    /// The refund's ordinal, or `None` for the purchase itself.
    refund: Option<u8>,
    begun_ms: u64,
}

/// What the host has received for an attempt.
#[derive(Default)]
struct Purchase {
    sender: Option<String>,
    is_partial: bool,
    is_declined: bool,
    has_reversal: bool,
}

impl Cards {
    /// Notes the trace number and time of an attempt or refund, unless the number is 0.
    pub(crate) fn note(
        &mut self,
        trace: u32,
        at_us: u64,
        row: u32,
        attempt: u8,
        refund: Option<u8>,
    ) {
        if trace != 0 {
            let traced = Traced { row, attempt, refund, begun_ms: at_us / 1_000 };
            self.traced.entry(trace).or_default().push(traced);
            self.purchases.entry((row, attempt)).or_default();
        }
    }
}

impl Auditor {
    /// Checks an entry of the host's ledger.
    pub(crate) fn check_host_entry(&mut self, entry: &Entry) {
        let (at_ms, action, terms) = match entry {
            Entry::Booking { at_ms, did: action, terms } => (*at_ms, *action, terms),
            Entry::Breach { sender, breach, .. } => {
                let detail = format!("{sender} violated the acquirer's protocol: {breach}");
                return self.report_log(Rule::Cards, detail);
            }
        };
        match self.find_traced(terms, at_ms) {
            Some(traced) => self.check_host_booking(traced, at_ms, action, terms),
            None if self.may_be_lost(terms, at_ms) => self.cards.note_lost(at_ms, action, terms),
            None => self.report_log(
                Rule::LoggedFirst,
                format!("the acquirer recorded {entry:?}, but the log has no such record"),
            ),
        }
    }

    fn check_host_booking(
        &mut self,
        traced: Traced,
        at_ms: u64,
        action: BookingKind,
        terms: &Terms,
    ) {
        if traced.refund.is_none() {
            self.note_purchase(traced, action, &terms.sender);
        }
        let request = match traced.refund {
            _ if terms.is_capture => kind::CAPTURE,
            Some(_) => kind::REFUND,
            None if terms.is_authorisation => kind::AUTHORISE,
            None => kind::CHARGE,
        };
        let (operation, status) = match action {
            BookingKind::Received => return,
            BookingKind::Approved | BookingKind::PartlyApproved if request == kind::AUTHORISE => {
                (request, ChannelStatus::Pending)
            }
            BookingKind::Approved | BookingKind::PartlyApproved => {
                (request, ChannelStatus::Success)
            }
            BookingKind::Declined => (request, ChannelStatus::Declined),
            BookingKind::Reversed => (kind::REVERSE, ChannelStatus::Reversed),
            // A reversal that matched no purchase undoes nothing, even if the host has booked that
            // purchase with a different time.
            BookingKind::Unmatched => return,
        };
        let (charge, refund) = self.ids_of(traced);
        let own = self.table.get(traced.row).currency;
        let currency = CURRENCIES.iter().find(|(number, _)| *number == terms.currency);
        let (amount, currency) = (terms.amount, currency.map_or(own, |(_, letters)| **letters));
        let (detail, steps) = (0, 0);
        self.check_entry(&book::Entry {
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
        self.find_traced(terms, at_ms).map(|traced| self.table.get(traced.row).digest)
    }

    /// Finds the purchase or refund that had a booking's trace number and terminal at that time.
    fn find_traced(&self, terms: &Terms, at_ms: u64) -> Option<Traced> {
        let fits = |it: &&Traced| {
            it.begun_ms <= at_ms + CLOCK_SLACK_MS && self.has_terminal(it.row, it.attempt, terms)
        };
        let newest =
            |trace: u32| self.cards.traced.get(&trace).into_iter().flatten().rev().filter(fits);
        let mut purchases = newest(terms.purchase.trace).filter(|it| it.refund.is_none());
        let Some(refund) = terms.refund else { return purchases.next().copied() };
        let refund = newest(refund.trace).find(|it| it.refund.is_some())?;
        purchases.any(|it| (it.row, it.attempt) == (refund.row, refund.attempt)).then_some(*refund)
    }

    fn has_terminal(&self, row: u32, attempt: u8, terms: &Terms) -> bool {
        let parts = self.accounts.get(&(row, attempt)).and_then(|account| account.rsplit_once('/'));
        parts.is_some_and(|(terminal, _)| terminal == terms.terminal)
    }

    /// Returns the charge and refund IDs that another kind of channel would have been sent.
    fn ids_of(&self, traced: Traced) -> (OutboundId, Option<OutboundId>) {
        let digest = self.table.get(traced.row).digest;
        let refund = traced.refund.map(|ordinal| {
            let hash = self.refunds.get(&(traced.row, ordinal)).map_or(0, |it| it.hash);
            OutboundId { hash, ..OutboundId::new(digest, b'R', ordinal) }
        });
        (OutboundId::new(digest, b'P', traced.attempt), refund)
    }

    fn note_purchase(
        &mut self,
        Traced { row, attempt, .. }: Traced,
        action: BookingKind,
        sender: &str,
    ) {
        let purchase = self.cards.purchases.entry((row, attempt)).or_default();
        let counts = &mut self.checked.purchases;
        match action {
            BookingKind::Received if purchase.sender.is_some() => {
                let detail = format!("the purchase of attempt {attempt} was sent twice");
                self.report(Rule::Cards, row, detail);
            }
            BookingKind::Received => purchase.sender = Some(sender.to_owned()),
            BookingKind::Declined => purchase.is_declined = true,
            BookingKind::Approved | BookingKind::PartlyApproved => {
                purchase.is_partial = action == BookingKind::PartlyApproved;
                counts.overtaken += u64::from(purchase.has_reversal);
            }
            BookingKind::Reversed | BookingKind::Unmatched => {
                let is_other = purchase.sender.as_ref().is_some_and(|first| first != sender);
                counts.reversed_elsewhere += u64::from(is_other && !purchase.has_reversal);
                purchase.has_reversal = true;
            }
        }
    }

    /// Checks that every sent purchase was ended by the host's response or by a reversal.
    pub(super) fn finish_cards(&mut self) {
        for ((row, attempt), purchase) in std::mem::take(&mut self.cards.purchases) {
            let (ended, is_sent) = (self.table.attempt(row, attempt), purchase.sender.is_some());
            let counts = &mut self.checked.purchases;
            counts.sent += u64::from(is_sent);
            counts.paid += u64::from(ended == Attempt::Succeeded);
            counts.partly_approved += u64::from(purchase.is_partial);
            counts.reversed += u64::from(purchase.has_reversal);
            let needs_reversal = ended == Attempt::Reversed || is_sent && !purchase.is_declined;
            let why = match ended {
                Attempt::Succeeded if purchase.is_partial => "only part of the amount was approved",
                _ if ended.is_unpaid() && needs_reversal && !purchase.has_reversal => {
                    "the acquirer received no reversal"
                }
                _ => continue,
            };
            self.report(Rule::Cards, row, format!("attempt {attempt} is {ended:?}, but {why}"));
        }
    }

    pub(super) fn is_by_card(&self, row: u32, attempt: u8) -> bool {
        self.cards.purchases.contains_key(&(row, attempt))
    }
}
