//! The drills in which a site is only partly broken. Pure.
//!
//! Each fault lasts much longer than its goal allows, so a cluster that waits for the repair fails.

use crate::drill::action::{Action, Course, Planned, Target};
use crate::drill::catalogue::{Case, case, planned};
use crate::drill::losses::LossGoal;
use crate::drill::targets::Targets;
use loadgen_cluster::{Provider, Served};
use loadgen_load::plan::Mix;
use loadgen_simulators::wechatpay;
use std::time::Duration;

/// The second at which the first fault begins, and the seconds of load after the last.
const MARGIN_S: u64 = 3;

pub(crate) fn all() -> [Case; 6] {
    [provider(), wallet(), link(), slow_site(), slow_links(), flapping_site()]
}

fn drill(name: &'static str, about: &'static str, course: Course, cannot_pay_ms: f64) -> Case {
    let targets = Targets { cannot_pay_ms: Some(cannot_pay_ms), ..Targets::default() };
    let case = case([name, about, "how long merchants could not take payments"], course, targets);
    // The provider has no faults of its own, so every unpaid payment is due to the drill's.
    Case { channel: Vec::new(), share: 0.1, ..case }
}

fn held(action: Action, target: Target, seconds: u64) -> Course {
    let [at, hold] = [MARGIN_S, seconds].map(Duration::from_secs);
    let faults = vec![Planned { at, hold, target, action }];
    Course::Planned { faults, length: hold + 2 * at, shape: "poisson".to_owned() }
}

fn provider() -> Case {
    let about = "a site reaches its peers but not the native provider, for 20 s";
    let course = held(Action::CutProvider(Provider::Native), Target::Drawn, 20);
    drill("partition-provider", about, course, 10_000.0)
}

fn wallet() -> Case {
    let about = "a site reaches its peers and the native provider but not WeChat Pay, for 20 s";
    let kind = &wechatpay::KIND;
    let course = held(Action::CutProvider(Provider::Wallet(kind)), Target::Drawn, 20);
    let mut case = drill("partition-wallet", about, course, 10_000.0);
    case.needs.services = vec![Served { kind, faults: vec!["--payers=100%:1s".to_owned()] }];
    // Native payments would succeed throughout, and hide the outage.
    Case { share: 0.01, mix: Mix { qr: 85, ..Mix::of(0, 15, 0) }, ..case }
}

fn link() -> Case {
    let about = "the link between sites 1 and 2 is cut for 12 s; the last site is a witness, and \
                 the gateway reaches only site 1";
    let course = held(Action::CutLink, Target::Site(1), 12);
    let mut case = drill("partition-link", about, course, 3_000.0);
    (case.needs.witness, case.needs.local_gateway) = (true, true);
    case
}

fn slow_site() -> Case {
    let about = "one site's round trips take 100 ms, longer than its lease, for 10 s";
    let course = held(Action::SlowSite("delay=50ms".to_owned()), Target::Drawn, 10);
    let mut case = drill("slow-site", about, course, 2_000.0);
    case.targets.losses = Some(LossGoal::Degraded);
    case
}

fn slow_links() -> Case {
    let about = "all round trips take 80 ms for 10 s, and later 280 ms";
    let delay = |at, ms| (at, Duration::from_secs(10), Action::Wan(format!("delay={ms}ms")));
    let course = planned(&[delay(MARGIN_S, 40), delay(15, 140)], 25 + MARGIN_S);
    drill("slow-links", about, course, 5_000.0)
}

fn flapping_site() -> Case {
    let about = "a site is isolated six times in 18 s, for 0.7 s each";
    let mut case =
        drill("flapping-site", about, held(Action::FlapSite, Target::Drawn, 18), 1_000.0);
    // Its four shards may leave and return three times, not six.
    case.targets.elections = Some(24.0);
    case.targets.losses = Some(LossGoal::Degraded);
    case
}
