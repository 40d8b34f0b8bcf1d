use super::*;
use crate::peak::WhileOpen;
use loadgen_simulators::FaultArgs;
use protocol::code::OrderState;

const PAID: SaleOutcome =
    SaleOutcome { state: Some(OrderState::Paid), is_rejected: false, requests: [1, 0] };
const LOST: SaleOutcome = SaleOutcome { state: None, ..PAID };
const MOVED: SaleOutcome = SaleOutcome { requests: [0, 1], ..PAID };

/// The goals that a scenario misses, given each sale's receipt by its period and plan.
fn missed(name: &str, receipt: impl Fn(usize, score::PlannedSale) -> SaleOutcome) -> Vec<String> {
    let scenario = ROUNDS.iter().copied().flatten().find(|it| it.name == name).unwrap();
    let mut receipts = Vec::new();
    for (period, steps) in scenario.periods().into_iter().enumerate() {
        let sales = steps.into_iter().flat_map(|step| scenario.sales(step));
        receipts.extend(sales.map(|sale| receipt(period, sale)));
    }
    let goals = Score::new(scenario, &receipts, 0).goals().into_iter();
    let missed = goals.filter(|it| match it.is_minimum {
        true => it.value < Some(it.bound),
        false => it.value > Some(it.bound),
    });
    missed.map(|it| format!("{} {}", &it.what[name.len() + 2..], it.bound)).collect()
}

#[test]
fn every_scenario_has_valid_faults_and_its_own_merchants_and_can_fail() {
    let mut used = std::collections::HashSet::new();
    for Lane { scenario, route, .. } in Options::default().rounds().into_iter().flatten() {
        assert!(!route.merchants.is_empty());
        assert!(route.merchants.into_iter().chain(route.channels).all(|it| used.insert(it)));
        for (_, faults, _) in scenario.incident {
            FaultArgs::parse(&plan(scenario.always, faults).join(" ")).unwrap();
        }
        assert!(!missed(scenario.name, |_, _| LOST).is_empty(), "{}", scenario.name);
    }
}

#[test]
fn possible_sales_follow_from_the_scenario_alone() {
    for (name, goal) in [
        ("shed-10", "sales (200 possible) 160"),
        ("shed-20-unsigned", "sales (160 possible, target 128) 72"),
        ("quota-shrinks", "sales (300 possible, target 285) 279"),
        ("fail-30", "sales (42 possible) 31"),
        ("lost-offers", "sales (115 possible) 108"),
        ("fail-100", "sales afterwards (15 possible) 14"),
        ("freeze-all", "sales (200 possible) 200"),
    ] {
        assert_eq!(missed(name, |_, _| LOST)[0], goal);
    }
}

#[test]
fn each_known_miss_has_its_scenarios_goal_a_bound_and_a_cause() {
    for line in crate::drill::known_misses::LIST
        .lines()
        .filter(|it| !it.starts_with('#') && !it.starts_with("overload-"))
    {
        let words = Vec::from_iter(line.split_whitespace());
        let [name, goal, bound, _cause, ..] = words[..] else { panic!("{line}") };
        let named = |name: &str| ROUNDS.iter().copied().flatten().find(|it| it.name == name);
        let expected = match name.strip_suffix("-failed") {
            Some(name) => named(name).map(|it| (score::FAILED_PERCENT, it.failed_ceiling())),
            None => named(name).map(|it| (it.target, it.floor())),
        };
        let listed = (goal.parse().expect(line), Some(bound.parse().expect(line)));
        assert_eq!(expected, Some(listed), "{line}");
    }
}

#[test]
fn traffic_must_leave_a_bad_channel_in_time_and_return() {
    let moving = |leaves_s, returns_s| {
        missed("fail-100-standby", |period, sale| match period {
            1 if sale.at_s < leaves_s => LOST,
            1 => MOVED,
            2 if sale.at_s < returns_s => MOVED,
            _ => PAID,
        })
    };
    assert!(moving(10.0, 10.0).is_empty());
    assert_eq!(moving(12.0, 10.0), ["sales (60 possible) 55"]);
    assert_eq!(moving(10.0, 20.0), ["sales on the standby afterwards 36"]);
    assert_eq!(missed("declines", |_, _| MOVED), ["sales on the standby 0"]);
}

#[test]
fn a_cancelled_sale_must_not_be_paid() {
    let closed = SaleOutcome { state: Some(OrderState::Closed), ..PAID };
    let obeyed =
        |_, sale: score::PlannedSale| if sale.then == WhileOpen::Cancel { closed } else { PAID };
    assert!(missed("refund-batch", obeyed).is_empty());
    assert_eq!(missed("refund-batch", |_, _| PAID), ["sales (30 possible) 28"]);
}

#[test]
fn the_excess_of_a_queueing_provider_must_be_rejected_or_moved() {
    let with_excess = |name, excess| {
        missed(name, |period, it| if period == 1 && it.at_s.fract() >= 0.5 { excess } else { PAID })
    };
    assert!(with_excess("budget-2", SaleOutcome { is_rejected: true, ..LOST }).is_empty());
    assert_eq!(with_excess("budget-2", LOST), ["admitted sales that failed (900 admitted) 18"]);
    assert!(with_excess("queue-2", SaleOutcome { is_rejected: true, ..LOST }).is_empty());
    let most = 18 * crate::drill::known_misses::bound("queue-2-failed").unwrap();
    let goal = format!("admitted sales that failed (1800 admitted, target 36) {most}");
    assert_eq!(with_excess("queue-2", LOST), [goal]);
    assert!(with_excess("budget-standby", MOVED).is_empty());
    let all_move = |period, _| if period == 1 { MOVED } else { PAID };
    assert_eq!(missed("budget-standby", all_move), ["sales on the standby 517"]);
}
