//! A live drill's result: the summary, the JSON and the exit status.

use super::figures::{Interruption, LeaderPeriod};
use loadgen_audit::live::Comparison;
use loadgen_common::{Exit, Failure};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The most violations to print.
const PRINTED_MAX: usize = 5;

/// What a live drill adds to the result of its load. Times count from the load's start.
#[derive(Serialize)]
pub(super) struct Findings {
    /// The test merchants of each shard.
    pub(super) coverage: Vec<Vec<String>>,
    /// The mean time between the payments of a shard with one merchant.
    pub(super) spacing_ms: f64,
    pub(super) interruptions: Vec<Interruption>,
    pub(super) leaders: Vec<LeaderPeriod>,
    /// When the first and the last lost payment were acknowledged.
    pub(super) lost_between_ms: Option<[u64; 2]>,
    /// Charges that the simulator declined because they were not the drill's.
    pub(super) foreign_charges: u64,
    #[serde(flatten)]
    pub(super) audit: Comparison,
    /// Why the drill did not pass.
    pub(super) failure: Option<String>,
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(items.into_iter().map(|it| it.to_string())).join(", ")
}

fn counts(by_name: &BTreeMap<&str, u64>) -> String {
    let total: u64 = by_name.values().sum();
    let each = list(by_name.iter().map(|(name, count)| format!("{name} {count}")));
    if total == 0 { "0".to_owned() } else { format!("{total} ({each})") }
}

impl Findings {
    /// A violation outranks an early end, which outranks the rest.
    pub(super) fn verdict(
        &self,
        ended: Result<(), Failure>,
        rto_s: Option<f64>,
    ) -> Result<(), Failure> {
        let fail = |exit, text: String| Err(Failure::new(exit, text));
        let Comparison { lost, violation_count, unverified, acknowledged, .. } = &self.audit;
        if *violation_count > 0 {
            let others = violation_count - lost;
            let text = format!(
                "{lost} acknowledged payments were lost; {others} others contradict the ledger"
            );
            return fail(Exit::Audit, text);
        }
        ended?;
        if !unverified.is_empty() {
            let text =
                format!("the audit is incomplete; unverified payments: {}", counts(unverified));
            return fail(Exit::Invalid, text);
        }
        if *acknowledged == 0 {
            return fail(Exit::Invalid, "no data: no payment was acknowledged".to_owned());
        }
        if self.interruptions.iter().any(|it| !it.recovered) {
            return fail(Exit::Missed, "payments had not resumed when the load ended".to_owned());
        }
        match rto_s.filter(|goal| self.longest_s() > *goal) {
            Some(goal) => fail(Exit::Missed, format!("an interruption exceeded --rto {goal}")),
            None => Ok(()),
        }
    }

    fn longest_s(&self) -> f64 {
        self.interruptions.iter().map(|it| (it.until_ms - it.from_ms) / 1e3).fold(0.0, f64::max)
    }

    pub(super) fn print(&self) {
        let Comparison { acknowledged, lost, adopted, failed, paid_late, .. } = &self.audit;
        println!(
            "RTO       {:.2} s; interruptions: {}",
            self.longest_s(),
            self.interruptions.len()
        );
        for Interruption { from_ms, until_ms, shards, recovered } in &self.interruptions {
            let (from, length) = (from_ms / 1e3, (until_ms - from_ms) / 1e3);
            let open = if *recovered { "" } else { "at least " };
            println!("          at {from:.1} s for {open}{length:.2} s: shards {}", list(shards));
        }
        println!("RPO       {lost} of {acknowledged} acknowledged payments lost");
        if let Some([from, until]) = self.lost_between_ms.map(|it| it.map(|ms| ms as f64 / 1e3)) {
            println!(
                "          acknowledged from {from:.2} s to {until:.2} s; {adopted} adopted since"
            );
        }
        let sales = self.audit.paid_at_us.len();
        println!("sales     {sales}; failed: {}; paid after failing: {paid_late}", counts(failed));
        if self.foreign_charges > 0 {
            println!(
                "simulator declined {} charges that were not this drill's",
                self.foreign_charges
            );
        }
        let (violations, unverified) = (self.audit.violation_count, &self.audit.unverified);
        println!("audit     violations: {violations}; unverified: {}", counts(unverified));
        self.audit.violations().take(PRINTED_MAX).for_each(|line| println!("          {line}"));
        println!("verdict   {}", if self.failure.is_none() { "passed" } else { "FAILED" });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_and_recovered_drill_passes() {
        let exit = |change: fn(&mut Findings), ended, rto_s| {
            let shards = [0].into();
            let pause = Interruption { from_ms: 0.0, until_ms: 2_000.0, shards, recovered: true };
            let mut findings = Findings {
                coverage: Vec::new(),
                spacing_ms: 1.0,
                interruptions: vec![pause],
                leaders: Vec::new(),
                lost_between_ms: None,
                foreign_charges: 0,
                audit: Comparison::default(),
                failure: None,
            };
            findings.audit.acknowledged = 10;
            change(&mut findings);
            findings.verdict(ended, rto_s).err().map(|failure| failure.exit)
        };
        let stopped = || Err(Failure::usage("stopped"));
        assert_eq!(exit(|_| (), Ok(()), Some(2.0)), None);
        assert_eq!(exit(|_| (), Ok(()), Some(1.9)), Some(Exit::Missed));
        assert_eq!(exit(|_| (), stopped(), None), Some(Exit::Usage));
        let open = |it: &mut Findings| it.interruptions[0].recovered = false;
        assert_eq!(exit(open, Ok(()), None), Some(Exit::Missed));
        assert_eq!(exit(|it| it.audit.acknowledged = 0, Ok(()), None), Some(Exit::Invalid));
        let unverified = |it: &mut Findings| it.audit.unverified = [("MANUAL", 1)].into();
        assert_eq!(exit(unverified, Ok(()), None), Some(Exit::Invalid));
        assert_eq!(exit(|it| it.audit.violation_count = 1, stopped(), None), Some(Exit::Audit));
    }
}
