//! Plans a scenario's sales, and compares their outcomes with the *possible* sales, which an ideal
//! switch completes. A *standby* is a second channel, and a *trial* is a sale that the switch sends
//! to a bad channel to test it.

use super::table::{Extra, Limit, Scenario, Standby, Step, TARGET};
use crate::drill::scenarios::peak_day::Goal;
use crate::peak::{SaleOutcome, WhileOpen};
use loadgen_load::measure::sales::Sales;
use protocol::code::OrderState;
use serde::Serialize;
use std::fmt;

/// Every third sale is cancelled during a refund batch. The rate limit alone would allow that.
const CANCELLED_ONE_IN: u32 = 3;
/// The tolerance, in standard deviations, where chance decides which sales are possible.
const DEVIATIONS: f64 = 3.0;
/// Extra trials of a bad channel that may fail, one at each end of the scored time. The regular
/// trials, one sale in twenty, already use up the target's margin.
const EXTRA_TRIALS: f64 = 2.0;
/// The percentage of the admitted sales that may fail at a queue.
pub(super) const FAILED_PERCENT: u32 = 2;
/// The share of its capacity that a queue with a budget must keep in use beside a standby.
const USED_CAPACITY: f64 = 0.85;

pub(super) const HEADER: &str = "scenario            offered  raw %  completed/possible  score %  \
    floor  target  afterwards  standby  requests/sale  elections  normal after";

#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedSale {
    /// Seconds since the sale's step began.
    pub(super) at_s: f64,
    pub(super) then: WhileOpen,
    limit: Limit,
}

impl Scenario {
    /// The steps before, during and after the incident.
    pub(super) fn periods(&self) -> [Vec<Step>; 3] {
        let calm = |seconds| Vec::from_iter((seconds > 0).then_some((seconds, "", Limit::Nothing)));
        [calm(self.before_s), self.incident.to_vec(), calm(self.after_s)]
    }

    /// Plans a step's sales, evenly spaced so that their number does not depend on chance.
    pub(super) fn sales(&self, step: Step) -> impl Iterator<Item = PlannedSale> {
        let cancels = self.extra == Extra::RefundBatch && self.incident.contains(&step);
        let rate = self.rate * if self.incident.contains(&step) { self.surge } else { 1.0 };
        (0..(f64::from(step.0) * rate).round() as u32).map(move |n| {
            let then = match self.extra {
                Extra::ShopPolls => WhileOpen::Poll,
                _ if cancels && n.is_multiple_of(CANCELLED_ONE_IN) => WhileOpen::Cancel,
                _ => WhileOpen::Wait,
            };
            PlannedSale { at_s: f64::from(n) / rate, then, limit: step.2 }
        })
    }
}

type Sale = (PlannedSale, SaleOutcome);

fn is_completed((planned, receipt): &Sale) -> bool {
    let wanted =
        if planned.then == WhileOpen::Cancel { OrderState::Closed } else { OrderState::Paid };
    receipt.state == Some(wanted)
}

fn used_standby((_, receipt): &Sale) -> bool {
    receipt.requests[1] > 0
}

/// The scored sales of one period.
#[derive(Clone, Copy, Debug, Serialize)]
struct Count {
    possible: u64,
    /// The fewest completed sales that meet the target, allowing for bad luck and trials.
    needed: u64,
    admitted: u64,
    completed: u64,
    on_standby: u64,
}

impl Count {
    fn new(scenario: &Scenario, sales: &[Sale], from_s: u32, target: u32) -> Self {
        let scored = || sales.iter().filter(|it| it.0.at_s >= f64::from(from_s));
        let (mut possible, mut variance, mut trials) = (0.0, 0.0, 0.0);
        for (PlannedSale { limit, .. }, _) in scored() {
            let share = scenario.possible(*limit);
            possible += share;
            match limit {
                Limit::Fails(_) if scenario.standby == Standby::Healthy => trials = EXTRA_TRIALS,
                Limit::Fails(_) | Limit::Declines(_) => variance += share * (1.0 - share),
                Limit::Nothing | Limit::Quota(_) | Limit::Workers(_) => {}
            }
        }
        let possible = f64::round(possible);
        let unlucky = possible - DEVIATIONS * f64::sqrt(variance);
        Self {
            possible: possible as u64,
            needed: unlucky.min(possible * f64::from(target) / 100.0 - trials) as u64,
            admitted: scored().filter(|it| !it.1.is_rejected).count() as u64,
            completed: scored().filter(|it| is_completed(it)).count() as u64,
            on_standby: scored().filter(|it| used_standby(it)).count() as u64,
        }
    }
}

/// One line of the scorecard.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Score {
    name: &'static str,
    deadline_s: u32,
    detection_s: u32,
    /// All sales of the scenario, including those that are not scored.
    pub(crate) sales: Sales,
    /// The sales during the incident, including the time for detection, and how many completed.
    offered: u64,
    raw_percent: f64,
    during: Count,
    /// The sales from [`Scenario::recovery_s`] after the incident on.
    afterwards: Count,
    /// The score of `during`, or of `afterwards` if no sale is possible during the incident.
    score_percent: f64,
    floor_percent: Option<u32>,
    target_percent: u32,
    requests_per_sale: Option<f64>,
    elections: u64,
    /// Time from the incident's end until all further sales completed on the first channel.
    normal_after_s: Option<f64>,
    #[serde(skip)]
    scenario: &'static Scenario,
}

impl Score {
    /// `receipts` are in the order of the planned sales.
    pub(super) fn new(
        scenario: &'static Scenario,
        receipts: &[SaleOutcome],
        elections: u64,
    ) -> Self {
        let mut rest = receipts.iter().copied();
        let periods: [Vec<Sale>; 3] = scenario.periods().map(|steps| {
            steps.into_iter().flat_map(|step| scenario.sales(step)).zip(&mut rest).collect()
        });
        let [_, incident, after] = &periods;
        let during = Count::new(scenario, incident, scenario.detection_s, scenario.target);
        let afterwards =
            Count::new(scenario, after, scenario.recovery_s, scenario.target.max(TARGET));
        let scored = if during.possible > 0 { during } else { afterwards };
        let sales = totals(periods.iter().flatten());
        let requests: u64 = receipts.iter().flat_map(|it| it.requests).sum();
        let normal = after.iter().rev().take_while(|it| is_completed(it) && !used_standby(it));
        let completed = incident.iter().filter(|it| is_completed(it)).count();
        Self {
            name: scenario.name,
            deadline_s: scenario.deadline_s,
            detection_s: scenario.detection_s,
            offered: incident.len() as u64,
            raw_percent: 100.0 * completed as f64 / incident.len() as f64,
            during,
            afterwards,
            score_percent: 100.0 * scored.completed as f64 / scored.possible as f64,
            floor_percent: scenario.floor(),
            target_percent: scenario.target,
            requests_per_sale: (sales.completed > 0)
                .then(|| requests as f64 / sales.completed as f64),
            elections,
            // A last few lucky sales are no recovery.
            normal_after_s: normal
                .last()
                .map(|it| it.0.at_s)
                .filter(|at_s| at_s + 2.0 <= scenario.after_s.into()),
            sales,
            scenario,
        }
    }

    pub(crate) fn goals(&self) -> Vec<Goal> {
        let Self { name, during, afterwards, scenario, .. } = *self;
        let goal = |what: &str, is_minimum, bound: u64, value: u64| Goal {
            what: format!("{name}: {what}"),
            is_minimum,
            bound: bound as f64,
            value: Some(value as f64),
        };
        let mut goals = Vec::new();
        // A known miss bounds the score, which is that of `afterwards` if no sale was possible before.
        let later_floor = scenario.floor().filter(|_| during.possible == 0);
        let periods = [("", during, scenario.floor()), (" afterwards", afterwards, later_floor)];
        for (when, count, floor) in periods {
            let Count { possible, needed, completed, .. } = count;
            let target = floor.map(|_| format!(", target {needed}")).unwrap_or_default();
            let what = format!("sales{when} ({possible} possible{target})");
            let bound = floor.map_or(needed, |floor| possible * u64::from(floor) / 100);
            goals.extend((possible > 0).then(|| goal(&what, true, bound, completed)));
        }
        if let [(length_s, _, Limit::Workers(per_second))] = scenario.incident {
            let Count { possible, admitted, completed, on_standby, .. } = during;
            let part = |percent: u32| admitted * u64::from(percent) / 100;
            let (allowed, ceiling) = (part(FAILED_PERCENT), scenario.failed_ceiling());
            let target = ceiling.map(|_| format!(", target {allowed}")).unwrap_or_default();
            let what = format!("admitted sales that failed ({admitted} admitted{target})");
            goals.push(goal(&what, false, ceiling.map_or(allowed, part), admitted - completed));
            if scenario.standby == Standby::Healthy && scenario.budget_ms.is_some() {
                let kept = USED_CAPACITY * per_second * f64::from(length_s - scenario.detection_s);
                let most = (possible as f64 - kept) as u64;
                goals.push(goal("sales on the standby", false, most, on_standby));
            }
        }
        if matches!(scenario.incident, [(.., Limit::Declines(_))]) {
            goals.push(goal("sales on the standby", false, 0, during.on_standby));
        } else if scenario.standby == Standby::Healthy {
            let Count { possible, on_standby, .. } = afterwards;
            goals.push(goal("sales on the standby afterwards", false, possible / 2, on_standby));
        }
        goals
    }
}

fn totals<'a>(sales: impl Iterator<Item = &'a Sale>) -> Sales {
    let mut all = Sales::default();
    for sale @ (planned, receipt) in sales {
        all.offered += 1;
        *match (receipt.state, planned.limit) {
            (Some(OrderState::Paid), _) if is_completed(sale) => &mut all.completed,
            _ if is_completed(sale) => &mut all.cancelled,
            (Some(OrderState::Failed), Limit::Declines(_)) => &mut all.declined,
            _ if receipt.is_rejected => &mut all.rejected,
            _ => &mut all.failed,
        } += 1;
    }
    all
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, offered, raw_percent, score_percent, target_percent, elections, .. } =
            self;
        let floor = self.floor_percent.map_or("-".to_owned(), |it| it.to_string());
        let [during, afterwards] = [self.during, self.afterwards].map(|it| match it.possible {
            0 => "-".to_owned(),
            possible => format!("{}/{possible}", it.completed),
        });
        let requests = self.requests_per_sale.map_or("-".to_owned(), |it| format!("{it:.2}"));
        let normal = match (self.normal_after_s, self.scenario.after_s) {
            (Some(seconds), _) => format!("{seconds:.1} s"),
            (None, 0) => "-".to_owned(),
            (None, _) => "not yet".to_owned(),
        };
        write!(
            f,
            "{name:<20}{offered:>7}{raw_percent:>7.0}{during:>20}{score_percent:>9.0}\
             {floor:>7}{target_percent:>8}{afterwards:>12}{:>9}{requests:>15}\
             {elections:>11}{normal:>14}",
            self.during.on_standby
        )
    }
}
