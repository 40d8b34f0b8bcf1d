//! Checks authorisations: at most one capture, and never both a capture and a void.
//!
//! Only a capture makes the attempt succeed and its charge active, so the refund rules catch a
//! refund of anything uncaptured.

use super::Auditor;
use crate::log::{DumpLine, Ending, Fact};
use crate::rule::Rule;
use crate::table::{Attempt, Cancel, Charge};
use loadgen_simulators::native::book::Entry;
use protocol::channel::{ChannelStatus, kind};

const CAPTURE_ORDINAL: u8 = 101;

/// What the log says about an authorisation's capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Capture {
    None,
    Open(i64),
    Succeeded(i64),
    Failed,
}

impl Auditor {
    /// Checks a record about an authorisation. Returns whether no other rule applies to it.
    pub(super) fn check_authorisation_record(&mut self, row: u32, line: &DumpLine<'_>) -> bool {
        let Some(&capture) = self.captures.get(&row) else { return false };
        match (&line.fact, capture) {
            (Fact::Refund { ordinal: CAPTURE_ORDINAL, amount, .. }, _) => {
                self.cards.note(line.trace, line.at_us, row, 1, Some(CAPTURE_ORDINAL));
                self.begin_capture(row, capture, *amount);
                return true;
            }
            (Fact::RefundEnd { ordinal: CAPTURE_ORDINAL, ending }, Capture::Open(amount)) => {
                self.end_capture(row, amount, *ending);
                return true;
            }
            (Fact::Cancel(_) | Fact::End { .. }, Capture::Open(_)) => {
                let detail =
                    "the payment was cancelled or ended while its capture was pending".to_owned();
                self.report(Rule::CaptureOrVoid, row, detail);
            }
            (Fact::End { ending: Ending::Succeeded, .. } | Fact::Attempt(_), _) => {
                let detail = "an authorisation was treated as a charge".to_owned();
                self.report(Rule::OneCapture, row, detail);
            }
            _ => {}
        }
        false
    }

    fn begin_capture(&mut self, row: u32, earlier: Capture, amount: i64) {
        let payment = *self.table.get(row);
        let reserved = if self.needed_payer(row) { payment.amount } else { 0 };
        if earlier != Capture::None || !(1..=reserved).contains(&amount) {
            let detail = format!(
                "invalid capture of {amount} from {reserved} authorised; previous capture: \
                     {earlier:?}"
            );
            self.report(Rule::OneCapture, row, detail);
        } else if payment.cancel != Cancel::None || self.table.attempt(row, 1) != Attempt::Open {
            self.report(Rule::CaptureOrVoid, row, "a capture began after the void".to_owned());
        }
        self.captures.insert(row, Capture::Open(amount));
    }

    fn end_capture(&mut self, row: u32, amount: i64, ending: Ending) {
        match ending {
            Ending::Manual => {}
            Ending::Succeeded => {
                self.checked.captures += 1;
                self.captures.insert(row, Capture::Succeeded(amount));
                self.mark_captured(row, amount);
            }
            _ => {
                self.captures.insert(row, Capture::Failed);
                // A failed capture voids the authorisation, and the log has no record for that.
                self.cancel(row, Cancel::GaveUp);
            }
        }
    }

    /// Checks a provider's booking. Returns whether no other rule applies to it.
    pub(super) fn check_authorisation_entry(&mut self, row: u32, entry: &Entry) -> bool {
        let capture = self.captures.get(&row).copied();
        match (entry.operation, capture) {
            (kind::CAPTURE, _) => {
                self.check_capture_entry(row, entry, capture.unwrap_or(Capture::None));
                return true;
            }
            (kind::CHARGE, Some(_)) | (kind::AUTHORISE, None) => {
                let detail = "a charge was treated as an authorisation, or vice versa".to_owned();
                self.report(Rule::OneCapture, row, detail);
            }
            (kind::REVERSE, Some(Capture::Open(_) | Capture::Succeeded(_))) => {
                let detail = "a void was sent despite the capture".to_owned();
                self.report(Rule::CaptureOrVoid, row, detail);
            }
            _ => {}
        }
        false
    }

    fn check_capture_entry(&mut self, row: u32, entry: &Entry, logged: Capture) {
        if entry.status != ChannelStatus::Success && logged != Capture::None {
            return;
        }
        let (amount, was) = (entry.amount, self.table.charge(row, 1));
        let fits = [Capture::Open(amount), Capture::Succeeded(amount)].contains(&logged)
            && entry.currency == self.table.get(row).currency;
        if !fits || was != Charge::Pending {
            let rule = if was == Charge::Fenced { Rule::CaptureOrVoid } else { Rule::OneCapture };
            let detail = format!(
                "unexpected capture of {amount} for a charge in state {was:?}; the log has \
                 {logged:?}"
            );
            self.report(rule, row, detail);
        }
        if entry.status == ChannelStatus::Success {
            self.table.set_charge(row, 1, Charge::Active);
        }
    }

    /// Checks that no authorisation that ended unpaid still holds money.
    pub(super) fn finish_authorisations(&mut self) {
        for row in std::mem::take(&mut self.captures).into_keys() {
            let (attempt, charge) = (self.table.attempt(row, 1), self.table.charge(row, 1));
            self.checked.voids += u64::from(charge == Charge::Fenced);
            if attempt.is_unpaid() && charge == Charge::Pending {
                let detail =
                    format!("the attempt is {attempt:?}, but its authorisation was not released");
                self.report(Rule::AmountsAgree, row, detail);
            }
        }
    }
}
