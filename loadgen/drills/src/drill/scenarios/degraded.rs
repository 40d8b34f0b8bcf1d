//! The drills in which a site is only partly broken.
//!
//! Each fault lasts much longer than its goal allows, so a cluster that waits for the repair fails.
//! The *native* provider is the simulator on payswitch's own QUIC protocol. A drill's `share` is
//! the fraction of the full load that it sends.

use crate::drill::action::{Action, PlannedFault, Sequence, Target};
use crate::drill::catalogue::{Drill, drill, planned};
use crate::drill::losses::LossGoal;
use crate::drill::targets::Targets;
use loadgen_cluster::{Provider, ProviderSetup};
use loadgen_load::plan::Mix;
use loadgen_simulators::wechatpay;
use std::time::Duration;

/// The second at which the first fault begins, and the seconds of load after the last.
const MARGIN_S: u64 = 3;

pub(crate) fn all() -> [Drill; 6] {
    [provider(), wallet(), link(), slow_site(), slow_links(), flapping_site()]
}

fn degraded(
    name: &'static str,
    about: &'static str,
    sequence: Sequence,
    cannot_pay_ms: f64,
) -> Drill {
    let targets = Targets { cannot_pay_ms: Some(cannot_pay_ms), ..Targets::default() };
    let base =
        drill([name, about, "how long merchants could not take payments"], sequence, targets);
    // The provider has no faults of its own, so every unpaid payment is due to the drill's.
    Drill { channel: Vec::new(), share: 0.1, ..base }
}

fn single_fault(action: Action, target: Target, seconds: u64) -> Sequence {
    let [at, hold] = [MARGIN_S, seconds].map(Duration::from_secs);
    let faults = vec![PlannedFault { at, hold, target, action }];
    Sequence::Planned { faults, length: hold + 2 * at, shape: "poisson".to_owned() }
}

fn provider() -> Drill {
    let about = "a site reaches its peers but not the native provider, for 20 s";
    let sequence = single_fault(Action::CutProvider(Provider::Native), Target::Random, 20);
    degraded("partition-provider", about, sequence, 10_000.0)
}

fn wallet() -> Drill {
    let about = "a site reaches its peers and the native provider but not WeChat Pay, for 20 s";
    let kind = &wechatpay::KIND;
    let sequence = single_fault(Action::CutProvider(Provider::Wallet(kind)), Target::Random, 20);
    let mut base = degraded("partition-wallet", about, sequence, 10_000.0);
    base.needs.providers =
        vec![ProviderSetup { kind, faults: vec!["--payers=100%:1s".to_owned()] }];
    // Native payments would succeed throughout, and hide the outage.
    Drill { share: 0.01, mix: Mix { qr: 85, ..Mix::of(0, 15, 0) }, ..base }
}

fn link() -> Drill {
    let about = "the link between sites 1 and 2 is cut for 12 s; the last site is a witness, and \
                 the gateway reaches only site 1";
    let sequence = single_fault(Action::CutLink, Target::Site(1), 12);
    let mut base = degraded("partition-link", about, sequence, 3_000.0);
    (base.needs.witness, base.needs.local_gateway) = (true, true);
    base
}

fn slow_site() -> Drill {
    let about = "one site's round trips take 100 ms, longer than its lease, for 10 s";
    let sequence = single_fault(Action::SlowSite("delay=50ms".to_owned()), Target::Random, 10);
    let mut base = degraded("slow-site", about, sequence, 2_000.0);
    base.targets.losses = Some(LossGoal::Degraded);
    base
}

fn slow_links() -> Drill {
    let about = "all round trips take 80 ms for 10 s, and later 280 ms";
    let delay = |at, ms| (at, Duration::from_secs(10), Action::Wan(format!("delay={ms}ms")));
    let sequence = planned(&[delay(MARGIN_S, 40), delay(15, 140)], 25 + MARGIN_S);
    degraded("slow-links", about, sequence, 5_000.0)
}

fn flapping_site() -> Drill {
    let about = "a site is isolated six times in 18 s, for 0.7 s each";
    let mut base = degraded(
        "flapping-site",
        about,
        single_fault(Action::FlapSite, Target::Random, 18),
        1_000.0,
    );
    // Its four shards may leave and return three times, not six.
    base.targets.elections = Some(24.0);
    base.targets.losses = Some(LossGoal::Degraded);
    base
}
