//! Checks the channel's ledger against the log.
//!
//! Pure. Tested with the books.

use super::{Auditor, ORPHAN_ORDINAL};
use crate::rule::Rule;
use crate::table::{Attempt, Cancel, Charge};
use loadgen_common::number::{EXTERNAL, Number};
use loadgen_simulators::native::book::Entry;
use protocol::channel::{ChannelStatus, kind};

/// Clocks of log and channel may differ by this.
pub(super) const CLOCK_SLACK_MS: u64 = 1_000;

impl Auditor {
    /// Prefetches the memory for a payment's look-up.
    pub(crate) fn warm(&self, digest: &[u8; 16]) {
        self.table.warm(digest);
    }

    /// Takes an entry of the channel's ledger.
    pub(crate) fn entry(&mut self, entry: &Entry) {
        self.checked.ledger_entries += 1;
        self.late.passes(entry.at_ms);
        let digest = entry.charge.digest;
        let Some(at) = self.table.find(&digest) else {
            // A lost order that has moved no money needs no adoption.
            if self.restored.since_ms.is_some() && entry.status != ChannelStatus::Success {
                return;
            }
            let detail =
                format!("the provider recorded {}, but the log has no such payment", named(entry));
            return self.violation(Rule::LoggedFirst, Some(digest), detail);
        };
        let ordinal = entry.charge.ordinal;
        let is_lost = self.precedes_adoption(at, entry);
        if self.table.attempt(at, ordinal) == Attempt::None {
            let detail =
                format!("the provider recorded {}, but the log has no such attempt", named(entry));
            return self.about(Rule::LoggedFirst, at, detail);
        }
        let payment = self.table.get(at);
        let later = if ordinal > 1 { self.later.get(&(at, ordinal)).copied() } else { None };
        let begun_ms = later.unwrap_or(payment.begun_ms);
        // Closing an order whose offer never reached a payer is not a cancel.
        let is_cancel = entry.operation == kind::REVERSE && !self.is_unseen(at, ordinal);
        if is_cancel && !is_lost && payment.cancel == Cancel::None {
            let detail =
                format!("the provider recorded {}, but the log has no cancellation", named(entry));
            self.about(Rule::LoggedFirst, at, detail);
        }
        if !is_lost {
            self.judge_time(at, entry, begun_ms);
        }
        if self.authorisation_entry(at, entry) {
            return;
        }
        match entry.refund {
            Some(refund) if refund.kind == EXTERNAL => self.external_entry(at, entry),
            Some(refund) => self.channel_refund(at, entry, refund),
            None => self.channel_charge(at, entry),
        }
    }

    /// Nothing is booked before its record was written.
    fn judge_time(&mut self, at: u32, entry: &Entry, begun_ms: u64) {
        if entry.at_ms + CLOCK_SLACK_MS < begun_ms {
            let early_ms = begun_ms - entry.at_ms;
            let detail =
                format!("{} reached the provider {early_ms} ms before it was logged", named(entry));
            self.about(Rule::LoggedFirst, at, detail);
        }
    }

    fn channel_charge(&mut self, at: u32, entry: &Entry) {
        let (payment, number) = (self.table.get(at), entry.charge.ordinal);
        let (amount, currency) = (self.due_of(at, number), payment.currency);
        let was = self.table.charge(at, number);
        let charged = entry.operation == kind::CHARGE && entry.status == ChannelStatus::Success;
        // Operators have not yet decided this attempt's amount.
        let undecided = self.table.attempt(at, number) == Attempt::Manual;
        if charged && !undecided && (entry.amount != amount || entry.currency != currency) {
            let detail = format!(
                "the provider charged {}, but the payment's amount is {amount}",
                entry.amount
            );
            self.about(Rule::Outcome, at, detail);
        }
        if charged && was == Charge::Stands {
            let detail = format!("attempt {number} was charged twice under the same ID");
            self.about(Rule::OneCharge, at, detail);
        }
        if charged && !self.is_unseen(at, number) {
            self.charged(at, entry.at_ms);
        }
        let now = match (entry.operation, entry.status) {
            (_, ChannelStatus::Success) => Charge::Stands,
            (_, ChannelStatus::Pending) => Charge::Waits,
            (_, ChannelStatus::Reversed) if was == Charge::Stands => Charge::Undone,
            (_, ChannelStatus::Reversed) => Charge::Fenced,
            _ => Charge::Declined,
        };
        self.checked.reversed_approvals += u64::from(now == Charge::Undone);
        self.table.set_charge(at, number, now);
    }

    fn channel_refund(&mut self, at: u32, entry: &Entry, refund: Number) {
        let known = self.refund_ordinal(at, &refund);
        let found = known.and_then(|it| Some((it, self.refunds.get_mut(&(at, it))?)));
        let Some((ordinal, line)) = found else {
            let detail =
                format!("the provider recorded {}, but the log has no such refund", named(entry));
            return self.about(Rule::RefundOnce, at, detail);
        };
        let before = line.channel.replace(entry.status);
        let (amount, attempt, begun_ms) = (line.amount, line.attempt, line.begun_ms);
        self.judge_time(at, entry, begun_ms);
        if before == Some(ChannelStatus::Success) {
            self.about(Rule::RefundOnce, at, format!("refund {ordinal} moved money twice"));
        }
        if attempt != entry.charge.ordinal || refund.digest != entry.charge.digest {
            let detail = format!("refund {ordinal} was applied to the wrong charge");
            self.about(Rule::RefundOnce, at, detail);
        }
        if entry.status != ChannelStatus::Success {
            return;
        }
        let currency = self.table.get(at).currency;
        if entry.amount != amount || entry.currency != currency {
            let told = String::from_utf8_lossy(&entry.currency);
            let detail =
                format!("the provider refunded {} {told} instead of {amount}", entry.amount);
            self.about(Rule::RefundOnce, at, detail);
        }
        if ordinal > ORPHAN_ORDINAL {
            self.orphan_refund(at, attempt, entry.amount);
        } else {
            let totals = self.totals.entry(at).or_default();
            totals.channel_refunded += entry.amount;
            let back = totals.channel_refunded;
            // A service that does not check pays out refunds of a charge that it has reversed.
            let stands = self.table.charge(at, attempt) == Charge::Stands;
            let paid = if stands { self.counted(at) } else { 0 };
            if back > paid {
                let detail = format!("the provider refunded {back} of {paid} paid");
                self.about(Rule::RefundTotal, at, detail);
            }
        }
    }

    /// An orphan charge is given back, and as a whole.
    fn orphan_refund(&mut self, at: u32, attempt: u8, amount: i64) {
        let charged = match self.table.charge(at, attempt) {
            Charge::Stands => self.due_of(at, attempt),
            _ => 0,
        };
        if amount > charged {
            let detail = format!("the provider returned {amount} of {charged} charged");
            self.about(Rule::RefundTotal, at, detail);
        }
        if amount >= charged && charged > 0 {
            self.table.set_charge(at, attempt, Charge::Undone);
        }
    }
}

/// Whether it creates or closes the test order of `payswitch try`, and moves no money.
pub(super) fn is_unpaid_trial(entry: &Entry) -> bool {
    entry.charge.is_trial()
        && matches!(entry.operation, kind::CHARGE | kind::REVERSE)
        && entry.status != ChannelStatus::Success
        && entry.amount <= 1
}

fn named(entry: &Entry) -> String {
    let operation = match entry.operation {
        kind::CHARGE => "a charge",
        kind::REVERSE => "a reversal",
        kind::AUTHORISE => "an authorisation",
        kind::CAPTURE => "a capture",
        _ => "a refund",
    };
    format!("{operation} ({:?}, attempt {})", entry.status, entry.charge.ordinal)
}
