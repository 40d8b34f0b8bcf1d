//! Checks adopted payments: those that a restore lost, and that were then imported from their
//! providers. Their money moved before their record, and their other attempts have no record.

use super::Auditor;
use super::bookings::CLOCK_SLACK_MS;
use crate::rule::Rule;
use crate::table::{ATTEMPTS_MAX, Attempt, Cancel, Charge};
use loadgen_simulators::native::book::Entry;
use protocol::channel::kind;
use std::collections::HashMap;

#[derive(Default)]
pub(crate) struct Restored {
    /// The time of the newest restore after which providers were queried for unknown orders.
    pub(crate) since_ms: Option<u64>,
    /// The adopted attempt of each adopted payment, by row.
    pub(crate) adopted: HashMap<u32, u8>,
}

impl Restored {
    pub(crate) fn note_restore(&mut self, at_us: u64) {
        self.since_ms = self.since_ms.max(Some(at_us / 1_000));
    }
}

impl Auditor {
    pub(super) fn adopt(&mut self, row: u32, attempt: u8) {
        if self.restored.since_ms.is_none() {
            let detail =
                "the payment was imported from a provider, but there was no restore".to_owned();
            self.report(Rule::LoggedFirst, row, detail);
        }
        self.restored.adopted.insert(row, attempt);
        (1..attempt).for_each(|earlier| self.table.set_attempt(row, earlier, Attempt::Declined));
        let payment = self.table.get(row);
        if self
            .tombstones
            .get(&payment.digest)
            .is_some_and(|(_, until_ms)| payment.begun_ms < *until_ms)
        {
            self.cancel(row, Cancel::Merchant);
        }
    }

    /// Returns whether a ledger entry dates from the part of the log that the restore lost, and if
    /// so marks its unlogged attempt as declined. Reports an adopted attempt that is first charged
    /// after the import, because the switch must never send it.
    pub(super) fn check_against_adoption(&mut self, row: u32, entry: &Entry) -> bool {
        let Some(&adopted) = self.restored.adopted.get(&row) else { return false };
        let attempt = entry.charge.ordinal;
        if entry.at_ms > self.table.get(row).begun_ms + CLOCK_SLACK_MS {
            let is_first = self.table.charge(row, attempt) == Charge::None;
            if attempt <= adopted && entry.operation == kind::CHARGE && is_first {
                let detail = format!(
                    "attempt {attempt} was sent after the payment was imported from a provider"
                );
                self.report(Rule::OneCharge, row, detail);
            }
            return false;
        }
        // Marking the attempt as declined makes any charge that remains an orphan charge.
        if (1..=ATTEMPTS_MAX).contains(&attempt)
            && self.table.attempt(row, attempt) == Attempt::None
        {
            self.table.set_attempt(row, attempt, Attempt::Declined);
        }
        true
    }

    pub(super) fn is_lost_attempt(&self, row: u32, attempt: u8) -> bool {
        self.restored.adopted.get(&row).is_some_and(|adopted| *adopted != attempt)
    }

    /// Whether the lost log can have given the payment this ID.
    pub(super) fn is_lost_transaction(&self, row: u32, transaction: u64) -> bool {
        self.restored.adopted.contains_key(&row) && transaction < self.transaction(row)
    }
}
