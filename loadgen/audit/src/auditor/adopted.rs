//! Payments that a restored log has found at their providers. Their money moved before their record,
//! and their other attempts have no record at all.
//!
//! Pure. Tested with the books.

use super::Auditor;
use super::bookings::CLOCK_SLACK_MS;
use crate::rule::Rule;
use crate::table::{ATTEMPTS_MAX, Attempt, Cancel, Charge};
use loadgen_simulators::native::book::Entry;
use protocol::channel::kind;
use std::collections::HashMap;

#[derive(Default)]
pub(crate) struct Restored {
    /// The time of the newest restore with a hold.
    pub(crate) since_ms: Option<u64>,
    /// The adopted attempt of each such payment.
    pub(crate) adopted: HashMap<u32, u8>,
}

impl Restored {
    pub(crate) fn open(&mut self, at_us: u64) {
        self.since_ms = self.since_ms.max(Some(at_us / 1_000));
    }
}

impl Auditor {
    pub(super) fn adopt(&mut self, at: u32, attempt: u8) {
        if self.restored.since_ms.is_none() {
            let detail =
                "the payment was imported from a provider, but there was no restore".to_owned();
            self.about(Rule::LoggedFirst, at, detail);
        }
        self.restored.adopted.insert(at, attempt);
        (1..attempt).for_each(|earlier| self.table.set_attempt(at, earlier, Attempt::Declined));
        let payment = self.table.get(at);
        if self.shut.get(&payment.digest).is_some_and(|(_, until_ms)| payment.begun_ms < *until_ms)
        {
            self.cancel(at, Cancel::Merchant);
        }
    }

    /// Whether a ledger entry dates from the lost log. An adopted attempt itself is never sent.
    pub(super) fn precedes_adoption(&mut self, at: u32, entry: &Entry) -> bool {
        let Some(&adopted) = self.restored.adopted.get(&at) else { return false };
        let attempt = entry.charge.ordinal;
        if entry.at_ms > self.table.get(at).begun_ms + CLOCK_SLACK_MS {
            let is_first = self.table.charge(at, attempt) == Charge::None;
            if attempt <= adopted && entry.operation == kind::CHARGE && is_first {
                let detail = format!(
                    "attempt {attempt} was sent after the payment was imported from a provider"
                );
                self.about(Rule::OneCharge, at, detail);
            }
            return false;
        }
        // As with the earlier ones, a charge that stands is then an orphan.
        if (1..=ATTEMPTS_MAX).contains(&attempt) && self.table.attempt(at, attempt) == Attempt::None
        {
            self.table.set_attempt(at, attempt, Attempt::Declined);
        }
        true
    }

    pub(super) fn is_lost_attempt(&self, at: u32, attempt: u8) -> bool {
        self.restored.adopted.get(&at).is_some_and(|adopted| *adopted != attempt)
    }

    /// Whether the lost log can have given the payment this ID.
    pub(super) fn is_lost_transaction(&self, at: u32, transaction: u64) -> bool {
        self.restored.adopted.contains_key(&at) && transaction < self.transaction(at)
    }
}
