//! Counts the failed sales of a drill that disrupts a site, by payment method.
//!
//! A sale fails unless its merchant learns within [`PAYER_WAIT`] that it is paid, or *payable*: it
//! has an offer for the payer. A count of failed requests misses these, because a FAILED payment is
//! reported with code OK. No money or record is lost, but the released JSON format calls them
//! `lost`.

#[cfg(test)]
mod tests;

use super::sales::{LaterReports, PAYER_WAIT};
use super::script::{Failback, Fault};
use loadgen_load::drive::Outcome;
use loadgen_load::measure::trace::TraceEntry;
use loadgen_load::plan::Op;
use protocol::code::Method;
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};

/// A failing leader may still accept payments for this long: the longest pause that a crash drill
/// allows.
const FAILOVER: Duration = Duration::from_millis(500);

/// Which losses a drill allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LossGoal {
    /// No sale may fail.
    Handover,
    /// Cards and barcodes that were in flight at the failed site.
    Crash,
    /// Any. The site fails gradually or repeatedly, so losses are only reported.
    Degraded,
}

impl LossGoal {
    /// The losses that fail the drill.
    pub(super) const fn forbidden(self) -> Option<&'static str> {
        match self {
            Self::Handover => Some("failed sales"),
            Self::Crash => Some("failed sales (except cards and barcodes in flight)"),
            Self::Degraded => None,
        }
    }

    /// With fewer payments in flight at the slow providers, a repetition proves nothing.
    pub(super) const fn in_flight_min(self) -> u64 {
        match self {
            Self::Handover => 100,
            Self::Crash | Self::Degraded => 1,
        }
    }

    fn allows(self, payment: &Payment, faults: &[Fault]) -> bool {
        match (self, payment.method) {
            (Self::Crash, Method::Card | Method::Micropay) => payment.was_hit_by_crash(faults),
            _ => self == Self::Degraded,
        }
    }
}

/// One order ID, as its merchant saw it.
#[derive(Clone, Copy)]
struct Payment {
    method: Method,
    shard: u16,
    begun: Instant,
    /// When its pay request ended.
    responded: Instant,
    /// When it was first reported as paid or payable.
    payable: Option<Instant>,
}

impl Payment {
    /// Whether it was in flight when its shard left the fault's site, or returned there.
    fn was_moved_by(&self, fault: &Fault) -> bool {
        let is_open = |at| (self.begun..self.responded).contains(&at);
        let at_return =
            matches!(fault.failback, Failback::After(after) if is_open(fault.healed + after));
        (fault.site == 0 || fault.affects(self.shard)) && (is_open(fault.at) || at_return)
    }

    fn was_hit_by_crash(&self, faults: &[Fault]) -> bool {
        // A second victim may still owe responses for shards that it has just returned to the first.
        let mut since_first = faults.iter().skip_while(|fault| !fault.affects(self.shard));
        since_first.any(|fault| self.begun < fault.at + FAILOVER && fault.at <= self.responded)
    }
}

/// The payments of one method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Tally {
    pub(super) sent: u64,
    /// The number in flight on a shard when its leader changed.
    pub(super) in_flight: u64,
    pub(super) lost: u64,
    /// The number that failed although the drill's goal forbids it.
    pub(super) unexpected: u64,
    /// The longest wait of a payment that was not lost.
    pub(super) slowest_ms: u64,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            sent: self.sent + other.sent,
            in_flight: self.in_flight + other.in_flight,
            lost: self.lost + other.lost,
            unexpected: self.unexpected + other.unexpected,
            slowest_ms: self.slowest_ms.max(other.slowest_ms),
        }
    }
}

/// The payments of one or more repetitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Losses {
    pub(super) card: Tally,
    pub(super) qr: Tally,
    pub(super) barcode: Tally,
    pub(super) native: Tally,
}

impl Losses {
    /// Counts all payments of a load, once they are final.
    pub(super) fn count(
        outcome: &Outcome,
        later: &LaterReports,
        faults: &[Fault],
        goal: LossGoal,
    ) -> Self {
        let pays = outcome.trace.iter().filter(|done| done.op == Op::Pay);
        let at = |ns| outcome.start + Duration::from_nanos(ns);
        let payment = |done: &TraceEntry| Payment {
            method: done.method,
            shard: done.shard,
            begun: at(done.planned_ns),
            responded: at(done.done_ns),
            payable: if done.is_payable {
                Some(at(done.done_ns))
            } else {
                later[&done.payment].map(|it| it.0)
            },
        };
        Self::of(pays.map(payment), faults, goal)
    }

    fn of(payments: impl Iterator<Item = Payment>, faults: &[Fault], goal: LossGoal) -> Self {
        let mut all = Self::default();
        for payment in payments {
            let tally = match payment.method {
                Method::Card => &mut all.card,
                Method::QrCode => &mut all.qr,
                Method::Micropay => &mut all.barcode,
                Method::Wallet | Method::Bank => &mut all.native,
            };
            let wait = payment.payable.map(|at| at - payment.begun).filter(|it| *it <= PAYER_WAIT);
            *tally = tally.plus(Tally {
                sent: 1,
                in_flight: faults.iter().any(|fault| payment.was_moved_by(fault)).into(),
                lost: wait.is_none().into(),
                unexpected: (wait.is_none() && !goal.allows(&payment, faults)).into(),
                slowest_ms: wait.unwrap_or_default().as_millis() as u64,
            });
        }
        all
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            card: self.card.plus(other.card),
            qr: self.qr.plus(other.qr),
            barcode: self.barcode.plus(other.barcode),
            native: self.native.plus(other.native),
        }
    }

    /// The payments at the slow providers.
    pub(super) fn slow(self) -> Tally {
        self.card.plus(self.qr).plus(self.barcode)
    }

    pub(super) fn total(self) -> Tally {
        self.slow().plus(self.native)
    }
}

/// One line for each type.
impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { card, qr, barcode, native } = self;
        let types = [("cards", card), ("QR orders", qr), ("barcodes", barcode), ("native", native)];
        for (name, Tally { sent, in_flight, lost, unexpected, slowest_ms }) in types {
            writeln!(
                f,
                "failed sales  {name:<10}{lost} of {sent} ({unexpected} unexpected); {in_flight} \
                 in flight, slowest success {slowest_ms} ms"
            )?;
        }
        Ok(())
    }
}
