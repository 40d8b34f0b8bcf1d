//! Checks authorisations: at most one capture, and never both a capture and a void.
//!
//! Only a capture makes the attempt succeed and its charge stand, so the rules of refunds catch a
//! refund of anything uncaptured. Pure. Tested with the books.

use super::Auditor;
use crate::log::{Ending, Fact, Line};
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
    pub(super) fn authorisation_record(&mut self, at: u32, line: &Line<'_>) -> bool {
        let Some(&capture) = self.captures.get(&at) else { return false };
        match (&line.fact, capture) {
            (Fact::Refund { ordinal: CAPTURE_ORDINAL, amount, .. }, _) => {
                self.cards.note((line.trace, line.at_us), at, 1, Some(CAPTURE_ORDINAL));
                self.begin_capture(at, capture, *amount);
                return true;
            }
            (Fact::RefundEnd { ordinal: CAPTURE_ORDINAL, ending }, Capture::Open(amount)) => {
                self.end_capture(at, amount, *ending);
                return true;
            }
            (Fact::Cancel(_) | Fact::End { .. }, Capture::Open(_)) => {
                let detail =
                    "the payment was cancelled or ended while its capture was pending".to_owned();
                self.about(Rule::CaptureOrVoid, at, detail);
            }
            (Fact::End { ending: Ending::Succeeded, .. } | Fact::Attempt(_), _) => {
                let detail = "an authorisation was treated as a charge".to_owned();
                self.about(Rule::OneCapture, at, detail);
            }
            _ => {}
        }
        false
    }

    fn begin_capture(&mut self, at: u32, earlier: Capture, amount: i64) {
        let payment = *self.table.get(at);
        let reserved = if self.was_awaited(at) { payment.amount } else { 0 };
        if earlier != Capture::None || !(1..=reserved).contains(&amount) {
            let detail = format!(
                "invalid capture of {amount} from {reserved} authorised; previous capture: \
                     {earlier:?}"
            );
            self.about(Rule::OneCapture, at, detail);
        } else if payment.cancel != Cancel::None || self.table.attempt(at, 1) != Attempt::Open {
            self.about(Rule::CaptureOrVoid, at, "a capture began after the void".to_owned());
        }
        self.captures.insert(at, Capture::Open(amount));
    }

    fn end_capture(&mut self, at: u32, amount: i64, ending: Ending) {
        match ending {
            Ending::Manual => {}
            Ending::Succeeded => {
                self.checked.captures += 1;
                self.captures.insert(at, Capture::Succeeded(amount));
                self.captured(at, amount);
            }
            _ => {
                self.captures.insert(at, Capture::Failed);
                // The void has no record of its own.
                self.cancel(at, Cancel::GaveUp);
            }
        }
    }

    /// Checks a provider's booking. Returns whether no other rule applies to it.
    pub(super) fn authorisation_entry(&mut self, at: u32, entry: &Entry) -> bool {
        let capture = self.captures.get(&at).copied();
        match (entry.operation, capture) {
            (kind::CAPTURE, _) => {
                self.capture_entry(at, entry, capture.unwrap_or(Capture::None));
                return true;
            }
            (kind::CHARGE, Some(_)) | (kind::AUTHORISE, None) => {
                let detail = "a charge was treated as an authorisation, or vice versa".to_owned();
                self.about(Rule::OneCapture, at, detail);
            }
            (kind::REVERSE, Some(Capture::Open(_) | Capture::Succeeded(_))) => {
                let detail = "a void was sent despite the capture".to_owned();
                self.about(Rule::CaptureOrVoid, at, detail);
            }
            _ => {}
        }
        false
    }

    fn capture_entry(&mut self, at: u32, entry: &Entry, logged: Capture) {
        if entry.status != ChannelStatus::Success && logged != Capture::None {
            return;
        }
        let (amount, was) = (entry.amount, self.table.charge(at, 1));
        let fits = [Capture::Open(amount), Capture::Succeeded(amount)].contains(&logged)
            && entry.currency == self.table.get(at).currency;
        if !fits || was != Charge::Waits {
            let rule = if was == Charge::Fenced { Rule::CaptureOrVoid } else { Rule::OneCapture };
            let detail = format!(
                "unexpected capture of {amount} for a charge in state {was:?}; the log has \
                 {logged:?}"
            );
            self.about(rule, at, detail);
        }
        if entry.status == ChannelStatus::Success {
            self.table.set_charge(at, 1, Charge::Stands);
        }
    }

    /// An authorisation that has ended unpaid holds no money.
    pub(super) fn finish_authorisations(&mut self) {
        for at in std::mem::take(&mut self.captures).into_keys() {
            let (attempt, charge) = (self.table.attempt(at, 1), self.table.charge(at, 1));
            self.checked.voids += u64::from(charge == Charge::Fenced);
            if attempt.clear() && charge == Charge::Waits {
                let detail =
                    format!("the attempt is {attempt:?}, but its authorisation was not released");
                self.about(Rule::AmountsAgree, at, detail);
            }
        }
    }
}
