//! Checks the entries of the simulated provider's ledger against the log.

use super::{Auditor, ORPHAN_ORDINAL};
use crate::rule::Rule;
use crate::table::{Attempt, Cancel, Charge};
use loadgen_common::outbound_id::{EXTERNAL, OutboundId};
use loadgen_simulators::native::book::{DELAYED, Entry};
use protocol::channel::{ChannelStatus, kind};

/// The tolerated difference between the clocks of the log and the provider.
pub(super) const CLOCK_SLACK_MS: u64 = 1_000;

impl Auditor {
    /// Prefetches the memory for a payment's look-up.
    pub(crate) fn prefetch(&self, digest: &[u8; 16]) {
        self.table.prefetch(digest);
    }

    /// Checks an entry of the provider's ledger.
    pub(crate) fn check_entry(&mut self, entry: &Entry) {
        self.checked.ledger_entries += 1;
        self.slow.advance(entry.at_ms);
        let digest = entry.charge.digest;
        let Some(row) = self.table.find(&digest) else {
            // A restore may have lost this order. It must be imported only if it moved money.
            if self.restored.since_ms.is_some() && entry.status != ChannelStatus::Success {
                return;
            }
            let detail = format!(
                "the provider recorded {}, but the log has no such payment",
                describe(entry)
            );
            return self.violation(Rule::LoggedFirst, Some(digest), detail);
        };
        let ordinal = entry.charge.ordinal;
        let is_lost = self.check_against_adoption(row, entry);
        if self.table.attempt(row, ordinal) == Attempt::None {
            let detail = format!(
                "the provider recorded {}, but the log has no such attempt",
                describe(entry)
            );
            return self.report(Rule::LoggedFirst, row, detail);
        }
        let payment = self.table.get(row);
        let later =
            if ordinal > 1 { self.retry_begun_ms.get(&(row, ordinal)).copied() } else { None };
        let begun_ms = later.unwrap_or(payment.begun_ms);
        // Closing an order whose offer never reached a payer is not a cancel. Neither is closing a
        // delayed charge that has stayed open.
        let is_stalled = self.slow.delayed.contains(&(row, ordinal))
            && self.table.charge(row, ordinal) == Charge::Pending;
        let is_cancel =
            entry.operation == kind::REVERSE && !self.is_unseen_offer(row, ordinal) && !is_stalled;
        if is_cancel && !is_lost && payment.cancel == Cancel::None {
            let detail = format!(
                "the provider recorded {}, but the log has no cancellation",
                describe(entry)
            );
            self.report(Rule::LoggedFirst, row, detail);
        }
        if !is_lost {
            self.check_time(row, entry, begun_ms);
        }
        if self.check_authorisation_entry(row, entry) {
            return;
        }
        match entry.refund {
            Some(refund) if refund.kind == EXTERNAL => self.note_external_entry(row, entry),
            Some(refund) => self.check_refund_entry(row, entry, refund),
            None => self.check_charge_entry(row, entry),
        }
    }

    /// Checks that the provider booked nothing before its log record was written.
    fn check_time(&mut self, row: u32, entry: &Entry, begun_ms: u64) {
        if entry.at_ms + CLOCK_SLACK_MS < begun_ms {
            let early_ms = begun_ms - entry.at_ms;
            let detail = format!(
                "{} reached the provider {early_ms} ms before it was logged",
                describe(entry)
            );
            self.report(Rule::LoggedFirst, row, detail);
        }
    }

    fn check_charge_entry(&mut self, row: u32, entry: &Entry) {
        let (payment, attempt) = (self.table.get(row), entry.charge.ordinal);
        let (amount, currency) = (self.amount_due(row, attempt), payment.currency);
        let was = self.table.charge(row, attempt);
        let charged = entry.operation == kind::CHARGE && entry.status == ChannelStatus::Success;
        // Operators have not yet decided this attempt's amount.
        let undecided = self.table.attempt(row, attempt) == Attempt::Manual;
        if charged && !undecided && (entry.amount != amount || entry.currency != currency) {
            let detail = format!(
                "the provider charged {}, but the payment's amount is {amount}",
                entry.amount
            );
            self.report(Rule::Outcome, row, detail);
        }
        if charged && was == Charge::Active {
            let detail = format!("attempt {attempt} was charged twice under the same ID");
            self.report(Rule::OneCharge, row, detail);
        }
        if charged && !self.is_unseen_offer(row, attempt) {
            self.note_charge(row, entry.at_ms);
        }
        self.slow.delayed.extend((entry.detail == DELAYED).then_some((row, attempt)));
        let now = match (entry.operation, entry.status) {
            (_, ChannelStatus::Success) => Charge::Active,
            (_, ChannelStatus::Pending) => Charge::Pending,
            (_, ChannelStatus::Reversed) if was == Charge::Active => Charge::Undone,
            (_, ChannelStatus::Reversed) => Charge::Fenced,
            _ => Charge::Declined,
        };
        self.checked.reversed_approvals += u64::from(now == Charge::Undone);
        self.table.set_charge(row, attempt, now);
    }

    fn check_refund_entry(&mut self, row: u32, entry: &Entry, refund: OutboundId) {
        let known = self.refund_ordinal(row, &refund);
        let found = known.and_then(|it| Some((it, self.refunds.get_mut(&(row, it))?)));
        let Some((ordinal, logged)) = found else {
            let detail = format!(
                "the provider recorded {}, but the log has no such refund",
                describe(entry)
            );
            return self.report(Rule::RefundOnce, row, detail);
        };
        let before = logged.booked.replace(entry.status);
        let (amount, attempt, begun_ms) = (logged.amount, logged.attempt, logged.begun_ms);
        self.check_time(row, entry, begun_ms);
        if before == Some(ChannelStatus::Success) {
            self.report(Rule::RefundOnce, row, format!("refund {ordinal} moved money twice"));
        }
        if attempt != entry.charge.ordinal || refund.digest != entry.charge.digest {
            let detail = format!("refund {ordinal} was applied to the wrong charge");
            self.report(Rule::RefundOnce, row, detail);
        }
        if entry.status != ChannelStatus::Success {
            return;
        }
        let currency = self.table.get(row).currency;
        if entry.amount != amount || entry.currency != currency {
            let actual = String::from_utf8_lossy(&entry.currency);
            let detail =
                format!("the provider refunded {} {actual} instead of {amount}", entry.amount);
            self.report(Rule::RefundOnce, row, detail);
        }
        if ordinal > ORPHAN_ORDINAL {
            self.check_orphan_refund(row, attempt, entry.amount);
        } else {
            let totals = self.totals.entry(row).or_default();
            totals.channel_refunded += entry.amount;
            let refunded = totals.channel_refunded;
            // A provider that does not check would even refund a charge that it has reversed.
            let is_active = self.table.charge(row, attempt) == Charge::Active;
            let paid = if is_active { self.amount_of(row) } else { 0 };
            if refunded > paid {
                let detail = format!("the provider refunded {refunded} of {paid} paid");
                self.report(Rule::RefundTotal, row, detail);
            }
        }
    }

    /// Checks an orphan charge's refund. Only a full refund undoes the charge.
    fn check_orphan_refund(&mut self, row: u32, attempt: u8, amount: i64) {
        let charged = match self.table.charge(row, attempt) {
            Charge::Active => self.amount_due(row, attempt),
            _ => 0,
        };
        if amount > charged {
            let detail = format!("the provider returned {amount} of {charged} charged");
            self.report(Rule::RefundTotal, row, detail);
        }
        if amount >= charged && charged > 0 {
            self.table.set_charge(row, attempt, Charge::Undone);
        }
    }
}

/// Whether the entry creates or closes the test order of `payswitch try`, and moves no money.
pub(super) fn is_unpaid_trial(entry: &Entry) -> bool {
    entry.charge.is_trial()
        && matches!(entry.operation, kind::CHARGE | kind::REVERSE)
        && entry.status != ChannelStatus::Success
        && entry.amount <= 1
}

fn describe(entry: &Entry) -> String {
    let operation = match entry.operation {
        kind::CHARGE => "a charge",
        kind::REVERSE => "a reversal",
        kind::AUTHORISE => "an authorisation",
        kind::CAPTURE => "a capture",
        _ => "a refund",
    };
    format!("{operation} ({:?}, attempt {})", entry.status, entry.charge.ordinal)
}
