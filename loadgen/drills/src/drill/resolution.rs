//! Rejects a load that is too light for a drill's goals, before the drill runs.
//!
//! A pause shows only between two requests, so the quietest shard needs several requests within
//! the shortest pause that a goal names. A rare fault needs enough charges to hit one.

use super::action::{Action, Sequence};
use super::catalogue::Drill;
use super::figures::SAMPLES_MIN;
use super::scenarios::slow_providers::SHARDS;
use super::script::Timing;
use super::{DrillArgs, RATE_MAX};
use crate::stage::{MERCHANTS, ZIPF};
use loadgen_common::Failure;
use loadgen_load::plan::schedule::Arrival;
use protocol::id::MchId;
use std::time::Duration;

/// Requests arrive at random, so a shard can get fewer than its share.
const MARGIN: f64 = 1.15;
/// With this many hits expected, a rare fault misses in one run of 150.
const HITS_MIN: f64 = 5.0;
/// The advised rate is a multiple of this.
const RATE_STEP: u32 = 100;

/// Fails unless the drills can be judged at `rate`. `at_rate` returns them for any rate.
pub(super) fn check(
    args: &DrillArgs,
    rate: f64,
    at_rate: impl Fn(f64) -> Vec<Drill>,
) -> Result<(), Failure> {
    let lack_at = |rate| at_rate(rate).iter().find_map(|drill| lack(drill, rate, args));
    let Some(why) = lack_at(rate) else { return Ok(()) };
    let mut higher = (1..=RATE_MAX / RATE_STEP).map(|it| f64::from(it * RATE_STEP));
    let option = if args.plan.is_some() { "the plan's `rate`" } else { "--rate" };
    let remedy = match higher.find(|it| *it > rate && lack_at(*it).is_none()) {
        Some(enough) if args.quick => format!("omit --quick, and set {option} to {enough} or more"),
        Some(enough) => format!("raise {option} to {enough}"),
        None => "no rate is enough, so change the goal or the mix".to_owned(),
    };
    Err(Failure::usage(format_args!("the load is too light to judge {why}: {remedy}")))
}

/// What a drill cannot judge at this rate.
fn lack(drill: &Drill, rate: f64, args: &DrillArgs) -> Option<String> {
    let (load, targets) = (load_during_faults(drill, rate * drill.share), &drill.targets);
    let payments = load * drill.mix.payments() as f64 / drill.mix.all();
    let hold = Timing::hold(Duration::from_secs_f64(args.duration));
    let faults = match &drill.sequence {
        Sequence::One(action) => vec![(action, hold)],
        Sequence::Planned { faults, .. } => faults.iter().map(|it| (&it.action, it.hold)).collect(),
        _ => Vec::new(),
    };
    for (action, hold) in faults {
        if let Action::WrongAmount(share) = action
            && let Ok(percent) = share.trim_end_matches('%').parse::<f64>()
            && payments * hold.as_secs_f64() * percent / 100.0 < HITS_MIN
        {
            return Some(format!("a fault that hits {share} of the payments in {}", drill.name));
        }
    }
    let pauses = [targets.p50_ms, targets.p99_ms, targets.max_ms].map(|ms| (ms, load));
    let goals = pauses.into_iter().chain([(targets.cannot_pay_ms, payments)]);
    let mut goals = goals.filter(|_| !args.waive_timing);
    goals.find_map(|(ms, per_second)| {
        let ms = ms.filter(|ms| per_second * quietest_share() * ms / 1e3 < SAMPLES_MIN * MARGIN)?;
        Some(format!("a pause of {ms} ms in {}", drill.name))
    })
}

/// The lowest mean rate during a planned fault of a site. A plan's phases multiply its load.
fn load_during_faults(drill: &Drill, load: f64) -> f64 {
    let Sequence::Planned { faults, shape, .. } = &drill.sequence else { return load };
    let Ok(arrival) = Arrival::parse(shape) else { return load };
    let rates = faults.iter().filter(|fault| fault.action.hits_a_site()).map(|fault| {
        let span = fault.hold.max(Duration::from_secs(1));
        let requests = arrival.expected(load, fault.at + span) - arrival.expected(load, fault.at);
        requests / span.as_secs_f64()
    });
    rates.reduce(f64::min).unwrap_or(load)
}

/// The fraction of the load that the quietest shard gets.
fn quietest_share() -> f64 {
    let mut shards = [0.0; SHARDS as usize];
    for rank in 1..=MERCHANTS {
        let id = MchId::parse(format!("M{rank:06}").as_bytes()).expect("a valid ID");
        shards[usize::from(id.shard(SHARDS as u16))] += f64::from(rank).powf(-ZIPF);
    }
    shards.into_iter().fold(f64::MAX, f64::min) / shards.iter().sum::<f64>()
}

#[cfg(test)]
mod tests {
    use crate::drill::all::tests::args;
    use crate::drill::check_rate;

    #[test]
    fn every_drill_can_be_judged_at_the_default_rates() {
        for options in [&["all"][..], &["all", "--quick"], &["all", "--quick", "--sites=5"]] {
            assert_eq!(check_rate(&args(options)), Ok(()), "{options:?}");
        }
    }

    #[test]
    fn the_advised_rate_is_the_lowest_that_is_accepted() {
        for name in ["all", "kill-site", "partition-wallet", "channel-wrong-amount"] {
            let at = |rate: u32| check_rate(&args(&[name, &format!("--rate={rate}")]));
            let message = at(100).unwrap_err().message;
            let advised: u32 = message.split_once("raise --rate to ").unwrap().1.parse().unwrap();
            assert!(at(advised).is_ok() && at(advised - 100).is_err(), "{message}");
        }
    }

    #[test]
    fn waived_times_need_no_load_but_a_rare_fault_does() {
        let waived = |name| check_rate(&args(&[name, "--rate=100", "--waive-timing"]));
        assert!(waived("kill-site").is_ok() && waived("channel-wrong-amount").is_err());
    }
}
