//! QFPay's drills, one for each set of readings of its documents.
//!
//! An abandoned order ends about ten minutes after its creation. A quick run does not wait for
//! that, and requires only that every payment which QFPay has charged is final.

use super::peak_day::Goal;
use super::wallet_down;
use crate::drill::DrillArgs;
use crate::drill::action::{Action, Needs};
use crate::drill::catalogue::{self, Drill};
use crate::drill::operators::{InDoubtEntry, MANUAL, list_in_doubt};
use crate::drill::targets::Targets;
use crate::stage::Stage;
use clap::ValueEnum;
use loadgen_cluster::{ChannelIds, ProviderSetup};
use loadgen_common::rng::Stream;
use loadgen_common::{Failure, Stop};
use loadgen_load::drive::KnownState;
use loadgen_load::plan::Mix;
use loadgen_simulators::qfpay::{KIND, MildReading};
use loadgen_simulators::web::ledger;
use loadgen_simulators::web::quota::{LoggedRequest, log_name};
use loadgen_simulators::{alipay, unionpay, wechatpay};
use protocol::channel::ChannelStatus;
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::time::Duration;

pub(crate) const GOALS: &str = "half of the sales complete, no request exceeds the quota, no order \
    and few barcodes and refunds end as MANUAL";
const HARSH: &str = "qfpay-harsh";
const MILD: &str = "qfpay-mild";
/// Requests per second. With their polls, they use about half of the busier account's quota.
const RATE: f64 = 4.0;
const MIX: Mix = Mix { qr: 35, close: 3, reverse: 2, ..Mix::of(0, 5, 25) };
/// The random stream that the readings are drawn from.
const READINGS_STREAM: u64 = 401;
/// There are few sales, so faults are frequent.
const FAULTS: [&str; 17] = [
    "--latency=uniform:100ms..600ms",
    "--payers=60%:uniform:500ms..6s",
    "--payers-last=5%",
    "--payers-never=10%",
    "--decline=4%",
    "--drop-request=2%",
    "--drop-reply=3%",
    "--late=2%:2500",
    "--duplicate=10%",
    "--system-error=5%",
    "--heard-twice=2%",
    "--slow-refunds=20%:uniform:1s..6s",
    "--refund-unfunded=20%:5s",
    "--notice-lost=10%",
    "--notice-forged=10%",
    "--time-lapse=2",
    "--log-requests",
];
/// A little more than the shortest life of an order.
const EXPIRY: Duration = Duration::from_secs(330);
/// How long a full run and a quick one wait for open payments.
const FULL_WAIT: Duration = Duration::from_secs(720);
const QUICK_WAIT: Duration = Duration::from_secs(30);
/// Operators begin only when the sites have had the time to end a lost charge themselves.
const OPERATORS_AFTER: Duration = Duration::from_secs(300);
const OPERATORS_PAUSE: Duration = Duration::from_secs(5);

/// The channel of each charge or refund that ended as MANUAL, by its ID at QFPay. A refund has none.
type ManualCases = BTreeMap<String, Option<String>>;

pub(in super::super) fn drills() -> [Drill; 3] {
    let about = "QR orders, barcodes and refunds at QFPay within its quota, with provider faults \
        and three killed leaders; the readings of its documents are drawn from the seed, and an \
        unpaid order takes ten minutes to end";
    [
        (KIND.name, about),
        (HARSH, "as qfpay, with all harsh readings"),
        (MILD, "as qfpay, with all mild readings"),
    ]
    .map(|(name, about)| {
        let kills = [5, 12, 19].map(|at| (at, Duration::from_secs(2), Action::Kill));
        let only = Some(vec!["CHANNEL_UNAVAILABLE".to_owned()]);
        let targets =
            Targets { qfpay: true, no_failure_elsewhere: true, only, ..Targets::default() };
        let texts = [name, about, "completed sales; the cases that need operators"];
        let provider = ProviderSetup { kind: &KIND, faults: FAULTS.map(str::to_owned).into() };
        Drill {
            mix: MIX.with_barcodes([&wechatpay::KIND, &alipay::KIND, &unionpay::KIND], [10; 3]),
            expire: Some(EXPIRY),
            needs: Needs { providers: vec![provider], ..Needs::default() },
            ..catalogue::drill(texts, catalogue::planned(&kills, 25), targets)
        }
    })
}

/// Sets a drill's rate, which the quota fixes, and its readings.
pub(in super::super) fn apply_args(drill: &mut Drill, args: &DrillArgs) {
    drill.share = RATE / args.full_rate();
    let draws = Stream::new(args.scenario.seed, READINGS_STREAM);
    for (at, reading) in (0..).zip(MildReading::value_variants()) {
        let is_mild = drill.name == MILD || drill.name != HARSH && draws.below(at, 2) == 1;
        if let Some(value) = reading.to_possible_value().filter(|_| is_mild) {
            let option = format!("--qfpay={}", value.get_name());
            drill.about += &format!("; {option}");
            drill.needs.providers[0].faults.push(option);
        }
    }
}

/// Waits for the open payments. Returns how many of them should be final, and the drill's goals.
pub(in super::super) async fn finish(
    stage: &Stage,
    stop: &Stop,
) -> Result<(usize, Vec<Goal>), Failure> {
    let (mut manual, is_quick) = (ManualCases::new(), stage.leaves_open);
    let bound = if is_quick { QUICK_WAIT } else { FULL_WAIT };
    let mut not_final = tokio::select! {
        not_final = stage.await_final_within(bound, stop) => not_final?,
        never = act_as_operators(stage, &mut manual) => match never {},
    };
    let (moved, open) = (moved_ids(stage)?, list_in_doubt(&stage.deployment, 1).await?);
    manual.extend(open.iter().filter(|it| it.state == MANUAL).map(manual_case));
    if is_quick {
        println!("   {} payments and refunds are left open", open.len());
        let charges = open.iter().filter(|it| it.out_refund_no.is_none());
        not_final = charges.filter(|it| moved.contains(&it.provider_id)).count();
    }
    Ok((not_final, goals(stage, &manual)?))
}

fn manual_case(entry: &InDoubtEntry) -> (String, Option<String>) {
    (entry.provider_id.clone(), entry.out_refund_no.is_none().then(|| entry.channel.clone()))
}

/// The IDs of the charges and refunds that have moved money.
fn moved_ids(stage: &Stage) -> Result<HashSet<String>, Failure> {
    let mut all = HashSet::new();
    ledger::read(&stage.deployment.gateway.channel_ledger_dir, KIND.name, |entry| {
        if entry.status == ChannelStatus::Success {
            all.insert(entry.refund.unwrap_or(entry.charge).text());
        }
    })?;
    Ok(all)
}

async fn act_as_operators(stage: &Stage, manual: &mut ManualCases) -> Infallible {
    tokio::time::sleep(OPERATORS_AFTER).await;
    loop {
        if let Err(failure) = fail_unmoved(stage, manual).await {
            println!("   operators try again: {}", failure.message);
        }
        tokio::time::sleep(OPERATORS_PAUSE).await;
    }
}

/// Decides the MANUAL cases that moved no money. The ledger stands in for QFPay's console. Any
/// other case stays open and fails the drill, because a query can prove it.
async fn fail_unmoved(stage: &Stage, manual: &mut ManualCases) -> Result<(), Failure> {
    let (moved, open) = (moved_ids(stage)?, list_in_doubt(&stage.deployment, 1).await?);
    for entry in open.iter().filter(|it| it.state == MANUAL && !moved.contains(&it.provider_id)) {
        manual.extend([manual_case(entry)]);
        let mut decision = vec!["--not-moved"];
        decision.extend(entry.out_refund_no.iter().flat_map(|id| ["--refund", id.as_str()]));
        entry.decide(&stage.deployment, 1, &decision).await?;
        println!("   operators failed {}, which moved no money at QFPay", entry.provider_id);
    }
    Ok(())
}

fn goals(stage: &Stage, manual: &ManualCases) -> Result<Vec<Goal>, Failure> {
    let offered = stage.session.payments(|known| known != KnownState::Nothing).len() as f64;
    let completed = wallet_down::logged(stage)?.values().filter(|it| it.paid).count() as f64;
    let (dir, mut throttled) = (&stage.deployment.gateway.channel_ledger_dir, 0.0);
    ledger::lines(dir, &log_name(KIND.name), |it: LoggedRequest| {
        throttled += f64::from(u8::from(it.throttled));
    })?;
    let order_channel = Some(ChannelIds::at(0).order.to_string());
    let orders = manual.values().filter(|channel| **channel == order_channel).count() as f64;
    let others = manual.len() as f64 - orders;
    let goal = |what: &str, is_minimum, bound, value| Goal {
        what: what.to_owned(),
        is_minimum,
        bound,
        value: (offered > 0.0).then_some(value),
    };
    Ok(vec![
        goal("sales completed", true, (offered / 2.0).ceil(), completed),
        goal("requests over the quota", false, 0.0, throttled),
        goal("orders that ended as MANUAL", false, 0.0, orders),
        goal("barcodes and refunds that ended as MANUAL", false, (offered / 5.0).ceil(), others),
    ])
}
