//! Classifies each sale, and adds up each phase. *Bystanders* are the merchants other than the busy
//! one that causes the overload.

use super::LEARNING;
use super::evidence::{Evidence, WalletView};
use protocol::code::{OrderState, RefundState};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A payer leaves after this time without a QR code or a result.
pub(super) const PAYER_WAIT_MS: u64 = 10_000;
/// A payment that begins this soon after a kill may still reach the dying leader.
const FAILOVER_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    QrOrder,
    WechatBarcode,
    AlipayBarcode,
}

/// A sale as its merchant saw it. Times are Unix milliseconds.
#[derive(Clone, Debug)]
pub(super) struct Sale {
    pub(super) phase: usize,
    pub(super) is_bystander: bool,
    pub(super) product: Product,
    pub(super) shard: u16,
    pub(super) digest: [u8; 16],
    pub(super) sent_ms: u64,
    /// When it first had a state other than `PROCESSING`, or an error.
    pub(super) responded_ms: Option<u64>,
    /// When it first had a final state.
    pub(super) ended_ms: Option<u64>,
    pub(super) state: OrderState,
    /// The code that ended it, and whether that was a retryable rejection of its first request.
    pub(super) error: Option<(Box<str>, bool)>,
    /// Whether a webhook event has reported its final state.
    pub(super) is_reported: bool,
    pub(super) refund: Option<Refund>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Refund {
    pub(super) phase: usize,
    pub(super) state: RefundState,
    /// When a webhook event reported its final state.
    pub(super) reported_ms: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome<'a> {
    Completed,
    Abandoned,
    Rejected(&'a str),
    Failed(&'a str),
}

/// The part of a sale that an overload sweep needs. It is small, as a sweep keeps millions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) sent_ms: u64,
    pub(crate) wait_ms: u32,
    pub(crate) outcome: SampleOutcome,
    pub(crate) is_bystander: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SampleOutcome {
    Completed,
    Rejected,
    Failed,
}

impl Sale {
    fn wait_ms(&self) -> u64 {
        self.responded_ms.map_or(PAYER_WAIT_MS, |ms| ms.saturating_sub(self.sent_ms))
    }

    /// Without the wallets' evidence, an order that awaits its payer counts as completed.
    pub(super) fn sample(&self, seen: Option<WalletView>) -> Sample {
        let outcome = match self.outcome(seen.unwrap_or_default()) {
            Outcome::Completed => SampleOutcome::Completed,
            Outcome::Rejected(_) => SampleOutcome::Rejected,
            _ if seen.is_none() && self.state == OrderState::WaitPayer => SampleOutcome::Completed,
            _ => SampleOutcome::Failed,
        };
        let Self { sent_ms, is_bystander, .. } = *self;
        Sample { sent_ms, wait_ms: self.wait_ms() as u32, outcome, is_bystander }
    }

    /// When the payer confirmed its barcode, if that was needed. Until then it has no result.
    fn confirmed_ms(&self, seen: WalletView) -> Option<u64> {
        seen.confirmed_ms.filter(|_| self.product != Product::QrOrder)
    }

    pub(super) fn outcome(&self, seen: WalletView) -> Outcome<'_> {
        let due_ms = self.confirmed_ms(seen).unwrap_or(self.sent_ms) + PAYER_WAIT_MS;
        let is_in_time = self.responded_ms.is_some_and(|ms| ms <= due_ms);
        let is_unwanted = self.product == Product::QrOrder && !seen.has_payer;
        match (&self.error, self.state) {
            (Some((code, true)), OrderState::None) if seen.requests == 0 => Outcome::Rejected(code),
            (Some((_, true)), _) => Outcome::Failed("executed after its rejection"),
            (Some((code, false)), _) => Outcome::Failed(code),
            _ if !is_in_time => Outcome::Failed("no result in time"),
            (_, OrderState::Paid) => Outcome::Completed,
            (_, OrderState::WaitPayer | OrderState::Closed)
                if is_unwanted && seen.charged_ms.is_some() =>
            {
                Outcome::Abandoned
            }
            (_, state) => Outcome::Failed(state.name()),
        }
    }

    /// Whether its merchant still expects a webhook event, other than that of an abandoned order.
    pub(super) fn awaits_event(&self, seen: WalletView) -> bool {
        let is_due = self.state.is_final() || seen.has_payer;
        let is_refunding = |it: Refund| it.reported_ms.is_none() && it.state != RefundState::Failed;
        is_due && !self.is_reported || self.refund.is_some_and(is_refunding)
    }
}

/// The sales that share a limit.
#[derive(Clone, Debug)]
pub(crate) enum Scope {
    /// Those of one site's shards.
    Shards(Vec<u16>),
    BusyMerchant,
    Cluster,
}

/// A limit that a phase exceeds for its first `length`.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    pub(crate) per_second: f64,
    pub(crate) product: Product,
    pub(crate) scope: Scope,
    pub(crate) length: Duration,
}

impl Capacity {
    /// The share that became sales, once the switch could know the limit. It goes by the
    /// wallet's clock, so that a long queue adds nothing.
    fn used(&self, from_ms: u64, sales: &[(&Sale, WalletView)]) -> f64 {
        let [from, until] = [LEARNING, self.length].map(|it| from_ms + it.as_millis() as u64);
        let counts = |(sale, seen): &&(&Sale, WalletView)| {
            let is_covered = match &self.scope {
                Scope::Shards(shards) => shards.contains(&sale.shard),
                Scope::BusyMerchant => !sale.is_bystander,
                Scope::Cluster => true,
            };
            is_covered
                && sale.product == self.product
                && seen.charged_ms.is_some_and(|ms| (from..until).contains(&ms))
                && sale.outcome(*seen) == Outcome::Completed
        };
        let possible = self.per_second * (self.length - LEARNING).as_secs_f64();
        sales.iter().filter(counts).count() as f64 / possible
    }
}

#[derive(Clone, Debug)]
pub(super) struct Phase {
    pub(super) name: &'static str,
    pub(super) from_ms: u64,
    /// The CPU seconds of all sites, or `None` if one restarted.
    pub(super) cpu_s: Option<f64>,
    pub(super) capacity: Option<Capacity>,
}

/// The death of a site that led these shards.
#[derive(Clone, Debug)]
pub(crate) struct Kill {
    pub(crate) at_ms: u64,
    pub(crate) shards: Vec<u16>,
}

impl Kill {
    fn hits(&self, sale: &Sale) -> bool {
        self.shards.contains(&sale.shard)
            && (self.at_ms - PAYER_WAIT_MS..self.at_ms + FAILOVER_MS).contains(&sale.sent_ms)
            && sale.responded_ms.is_none_or(|ms| ms >= self.at_ms)
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Counts {
    pub(crate) offered: u64,
    pub(crate) completed: u64,
    pub(crate) abandoned: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
    /// The failed sales that were in flight at the kill.
    pub(crate) in_flight_at_kill: u64,
}

/// The sales that began in one phase, whenever they ended.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct PhaseFigures {
    pub(crate) name: &'static str,
    pub(crate) busy_merchant: Counts,
    pub(crate) bystanders: Counts,
    /// Time until a bystander had a QR code, a result or an error, unless the payer had to confirm.
    bystanders_p50_ms: Option<u64>,
    bystanders_p99_ms: Option<u64>,
    bystanders_p999_ms: Option<u64>,
    /// Rejections and failures, by cause.
    causes: BTreeMap<String, u64>,
    requests_per_sale: Option<f64>,
    pub(crate) requests_per_qr_order: Option<f64>,
    pub(crate) throttled_requests: u64,
    cpu_ms_per_sale: Option<f64>,
    pub(crate) capacity_used: Option<f64>,
    pub(crate) refunds: u64,
    pub(crate) refunds_succeeded: u64,
    /// From the phase's start until the last refund was reported.
    refunds_finished_s: Option<f64>,
}

impl PhaseFigures {
    fn new(at: usize, phase: &Phase, all: &[(&Sale, WalletView)], kill: Option<&Kill>) -> Self {
        let mut it = Self { name: phase.name, ..Self::default() };
        let own = || all.iter().filter(|(sale, _)| sale.phase == at);
        own().for_each(|(sale, seen)| it.count(sale, *seen, kill));
        let per = |sum: f64, count: u64| (count > 0).then(|| sum / count as f64);
        let completed = it.busy_merchant.completed + it.bystanders.completed;
        let requests: u64 = own().map(|(_, seen)| seen.requests).sum();
        it.requests_per_sale = per(requests as f64, completed);
        it.cpu_ms_per_sale = phase.cpu_s.and_then(|seconds| per(seconds * 1e3, completed));
        let orders = own().filter(|(sale, _)| sale.product == Product::QrOrder);
        let costs = orders.map(|(_, seen)| seen.requests).filter(|requests| *requests > 0);
        it.requests_per_qr_order = per(costs.clone().sum::<u64>() as f64, costs.count() as u64);
        let timed =
            own().filter(|(sale, seen)| sale.is_bystander && sale.confirmed_ms(*seen).is_none());
        let mut waits: Vec<_> = timed.map(|it| it.0.wait_ms()).collect();
        waits.sort_unstable();
        [it.bystanders_p50_ms, it.bystanders_p99_ms, it.bystanders_p999_ms] =
            [500, 990, 999].map(|rank| waits.get(waits.len() * rank / 1_000).copied());
        it.capacity_used = phase.capacity.as_ref().map(|limit| limit.used(phase.from_ms, all));
        let refunds = all.iter().filter_map(|(sale, _)| sale.refund).filter(|it| it.phase == at);
        it.refunds = refunds.clone().count() as u64;
        let succeeded = refunds.filter(|it| it.state == RefundState::Success);
        let reported = succeeded.filter_map(|it| it.reported_ms);
        it.refunds_succeeded = reported.clone().count() as u64;
        it.refunds_finished_s =
            reported.max().map(|ms| ms.saturating_sub(phase.from_ms) as f64 / 1e3);
        it
    }

    fn count(&mut self, sale: &Sale, seen: WalletView, kill: Option<&Kill>) {
        let counts = if sale.is_bystander { &mut self.bystanders } else { &mut self.busy_merchant };
        counts.offered += 1;
        self.throttled_requests += seen.throttled;
        match sale.outcome(seen) {
            Outcome::Completed => counts.completed += 1,
            Outcome::Abandoned => counts.abandoned += 1,
            Outcome::Rejected(code) => {
                counts.rejected += 1;
                *self.causes.entry(format!("rejected: {code}")).or_default() += 1;
            }
            Outcome::Failed(cause) => {
                counts.failed += 1;
                counts.in_flight_at_kill += u64::from(kill.is_some_and(|kill| kill.hits(sale)));
                *self.causes.entry(format!("failed: {cause}")).or_default() += 1;
            }
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Day {
    pub(crate) phases: Vec<PhaseFigures>,
    /// Final payments that no webhook event has reported.
    pub(crate) missing_events: u64,
    /// The share of sales that the generator sent late.
    pub(crate) sent_late: f64,
    #[serde(skip)]
    pub(crate) samples: Vec<Sample>,
}

impl Day {
    pub(super) fn new(
        phases: &[Phase],
        sales: &[Sale],
        evidence: &Evidence,
        kill: Option<&Kill>,
        late: u64,
    ) -> Self {
        let seen = |sale: &Sale| evidence.get(&sale.digest).copied().unwrap_or_default();
        let all: Vec<_> = sales.iter().map(|sale| (sale, seen(sale))).collect();
        let figures = |(at, phase)| PhaseFigures::new(at, phase, &all, kill);
        let missing = sales.iter().filter(|sale| sale.state.is_final() && !sale.is_reported);
        Self {
            phases: phases.iter().enumerate().map(figures).collect(),
            missing_events: missing.count() as u64,
            samples: all.iter().map(|(sale, seen)| sale.sample(Some(*seen))).collect(),
            sent_late: late as f64 / sales.len().max(1) as f64,
        }
    }

    /// Whether the generator offered the planned load.
    pub(crate) fn is_valid(&self) -> bool {
        self.sent_late <= 0.01
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "phase            merchants  offered completed abandoned rejected failed  p50 ms  \
             p99 ms  p99.9 ms  requests/sale /QR order  CPU ms/sale  capacity used"
        )?;
        let shown = |value: Option<f64>| value.map_or("-".to_owned(), |it| format!("{it:.2}"));
        let ms = |value: Option<u64>| value.map_or("-".to_owned(), |it| it.to_string());
        let row = |name: &str, who: &str, it: Counts| {
            let Counts { offered, completed, abandoned, rejected, failed, .. } = it;
            format!(
                "{name:<17}{who:<10}{offered:>8}{completed:>10}{abandoned:>10}{rejected:>9}{failed:>7}"
            )
        };
        for phase in &self.phases {
            writeln!(
                f,
                "{}{:>8}{:>8}{:>10}{:>15}{:>10}{:>13}{:>15}",
                row(phase.name, "bystanders", phase.bystanders),
                ms(phase.bystanders_p50_ms),
                ms(phase.bystanders_p99_ms),
                ms(phase.bystanders_p999_ms),
                shown(phase.requests_per_sale),
                shown(phase.requests_per_qr_order),
                shown(phase.cpu_ms_per_sale),
                phase.capacity_used.map_or("-".to_owned(), |it| format!("{:.0} %", it * 100.0)),
            )?;
            if phase.busy_merchant.offered > 0 {
                writeln!(f, "{}", row("", "busy", phase.busy_merchant))?;
            }
            for (cause, count) in &phase.causes {
                writeln!(f, "{:17}{count} {cause}", "")?;
            }
        }
        let sum = |of: fn(&PhaseFigures) -> u64| self.phases.iter().map(of).sum::<u64>();
        let slowest = self.phases.iter().filter_map(|it| it.refunds_finished_s).reduce(f64::max);
        write!(
            f,
            "refunds {} of {} succeeded, the last {} s after its phase began; {} requests \
             throttled; {} webhook events missing",
            sum(|it| it.refunds_succeeded),
            sum(|it| it.refunds),
            shown(slowest),
            sum(|it| it.throttled_requests),
            self.missing_events,
        )
    }
}

#[cfg(test)]
mod tests;
