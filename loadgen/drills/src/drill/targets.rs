//! A drill's pass criteria, from the clients' view, and their descriptions.

use super::losses::LossGoal;
use super::scenarios::cards::CardGoal;
use super::scenarios::wallet_down::REROUTE_MAX_MS;
use std::fmt;

/// A drill's pass criteria. In addition, the audit must always be clean and every payment must be
/// final.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Targets {
    /// Median unavailability of the affected shards over all repetitions, in milliseconds.
    pub(super) p50_ms: Option<f64>,
    /// Its 99th percentile.
    pub(super) p99_ms: Option<f64>,
    /// Its maximum.
    pub(super) max_ms: Option<f64>,
    /// Whether those three bounds apply to each fault of a repetition separately.
    pub(super) each_fault: bool,
    /// Longest time for which any shard's merchants cannot pay, milliseconds.
    pub(super) cannot_pay_ms: Option<f64>,
    /// Maximum number of elections while a site flaps, over all shards.
    pub(super) elections: Option<f64>,
    /// Maximum number of leader changes.
    pub(super) leader_changes: Option<f64>,
    /// Minimum share of payments whose payer must act. Without them the drill proves nothing.
    pub(super) waited: Option<f64>,
    /// No request of any shard fails.
    pub(super) no_failure: bool,
    /// No request of a shard that is led elsewhere fails.
    pub(super) no_failure_elsewhere: bool,
    /// The only error codes that requests may fail with. `None` allows any.
    pub(super) only: Option<Vec<String>>,
    /// Minimum throughput during the fault, as a share of the throughput before.
    pub(super) throughput: Option<f64>,
    /// Minimum share of the sites' maximum throughput that remains with a WAN delay.
    pub(super) wan_maximum: Option<f64>,
    /// Every rejection for lack of capacity says when to try again.
    pub(super) retry_hints: bool,
    /// Minimum throughput at the end, as a share of the throughput before.
    pub(super) recovered: Option<f64>,
    /// Maximum rise of the median latency during the fault, milliseconds.
    pub(super) added_p50_ms: Option<f64>,
    /// Maximum factor by which the 99th percentile of successful requests rises during the fault.
    pub(super) admitted_p99: Option<f64>,
    /// Maximum catch-up time of a healed site, milliseconds.
    pub(super) catch_up_ms: Option<f64>,
    /// The other wallet takes the QR orders of one that is down, and nothing else.
    pub(super) wallets: bool,
    /// Which sales may fail. This goal also adds slow providers, so that payments are in flight.
    pub(super) losses: Option<LossGoal>,
    /// What must become of the purchases by card.
    pub(super) cards: Option<CardGoal>,
    /// Each merchant that the drill makes trigger a risk rule is frozen once, and no other is
    /// flagged.
    pub(super) freezes: bool,
    /// A restore keeps what was backed up, moves no money wrongly, and reports no wrong outcome.
    pub(super) restores: bool,
    /// No payment link is paid twice, and each paid one stays PAID and is reported.
    pub(super) links: bool,
    /// Sales avoid a degraded acquirer, and reconciliation finds exactly the falsified rows.
    pub(super) two_acquirers: bool,
    /// The goals of each phase of a peak day.
    pub(super) peak_day: bool,
    /// The targets of each scenario of the drill `bad-days`.
    pub(super) bad_days: bool,
    /// Sales complete within QFPay's quota, and few of them need operators.
    pub(super) qfpay: bool,
}

impl fmt::Display for Targets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        let each = if self.each_fault { " for each fault" } else { "" };
        for (name, bound) in [("p50", self.p50_ms), ("p99", self.p99_ms), ("max", self.max_ms)] {
            parts.extend(bound.map(|ms| format!("unavailable {name} <= {ms} ms{each}")));
        }
        parts.extend(self.cannot_pay_ms.map(|ms| format!("could not pay <= {ms} ms")));
        parts.extend(self.elections.map(|most| format!("at most {most} elections")));
        let changes = |most: f64| format!("at most {most} leader changes");
        parts.extend(self.leader_changes.map(changes));
        let waited = |share: f64| format!("{:.0} % of the payers must confirm", share * 100.0);
        parts.extend(self.waited.map(waited));
        parts.extend(self.no_failure.then(|| "no failed request".to_owned()));
        let elsewhere = "no failures on unaffected shards";
        parts.extend(self.no_failure_elsewhere.then(|| elsewhere.to_owned()));
        parts.extend(self.only.as_ref().map(|codes| format!("only {}", codes.join(" or "))));
        parts.extend(self.throughput.map(|share| format!("throughput >= {:.0} %", share * 100.0)));
        let far = |share: f64| {
            format!("maximum throughput >= {:.0} % of that without the delay", share * 100.0)
        };
        parts.extend(self.wan_maximum.map(far));
        parts.extend(self.retry_hints.then(|| "every rejection has a retry delay".to_owned()));
        let again = |share: f64| format!("throughput >= {:.0} % at the end", share * 100.0);
        parts.extend(self.recovered.map(again));
        parts.extend(self.added_p50_ms.map(|ms| format!("at most {ms} ms added to p50")));
        parts.extend(
            self.admitted_p99.map(|times| format!("p99 increase of admitted requests <= {times}x")),
        );
        parts.extend(self.catch_up_ms.map(|ms| format!("caught up in {ms} ms")));
        parts.extend(self.wallets.then(|| format!(
"no QR order fails, orders are rerouted and return within {REROUTE_MAX_MS} ms, an alarm is raised, \
 the other wallet's barcodes are paid, no barcode goes to the wrong wallet")));
        parts.extend(self.losses.and_then(LossGoal::forbidden).map(|what| format!("no {what}")));
        parts
            .extend(self.losses.map(|goal| format!("at least {} in flight", goal.in_flight_min())));
        parts.extend(self.cards.map(|goal| goal.text().to_owned()));
        let freezes = "each risky merchant is frozen once (the device rule only raises an \
             alarm), no other is flagged, and none is frozen in observe mode or after a release";
        parts.extend(self.freezes.then(|| freezes.to_owned()));
        let restores = "at most 5 s of data are lost, wallets resume before any import, \
             every outcome agrees with the provider, no retry moves money twice";
        parts.extend(self.restores.then(|| restores.to_owned()));
        let links = "no link is paid twice, a try paid while it is abandoned stays PAID";
        parts.extend(self.links.then(|| links.to_owned()));
        parts.extend(self.two_acquirers.then(|| super::scenarios::two_acquirers::GOALS.to_owned()));
        parts.extend(self.peak_day.then(|| super::scenarios::peak_day::GOALS.to_owned()));
        parts.extend(self.bad_days.then(|| super::scenarios::bad_days::GOALS.to_owned()));
        parts.extend(self.qfpay.then(|| super::scenarios::qfpay::GOALS.to_owned()));
        parts.push("every payment is final".to_owned());
        f.write_str(&parts.join(", "))
    }
}
