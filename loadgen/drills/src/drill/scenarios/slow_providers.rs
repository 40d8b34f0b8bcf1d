//! The cards, QR orders and barcodes that are added to the load of drills which disrupt a site.
//!
//! The usual provider, on the native (QUIC) channel, responds at once, so a change of leader finds
//! almost none of its payments in flight. These providers are as slow as real ones. They decline
//! nothing, so every unpaid payment is due to the drill's fault.

use crate::drill::action::{Action, Sequence};
use crate::drill::catalogue::Drill;
use crate::stage::Stage;
use loadgen_cluster::{Deployment, ProviderSetup};
use loadgen_common::{Failure, Stop, Watch};
use loadgen_load::drive::Phase;
use loadgen_load::plan::Mix;
use loadgen_load::plan::schedule::Arrival;
use loadgen_simulators::{acquirer, wechatpay};
use std::time::Duration;

/// The time lapse shortens the minute that WeChat Pay requires between two refunds of an order.
const WALLET: [&str; 2] = ["--latency=300ms", "--time-lapse=60"];
const ACQUIRER: [&str; 1] = ["--latency=1s"];
/// Both providers respond within this time, with a margin.
pub(super) const RESPONDED_WITHIN: Duration = Duration::from_secs(2);
/// Wallet payments per second. Each takes several RSA signatures, so they do not grow with the load.
const QR_ORDERS: u32 = 30;
const BARCODES: u32 = 10;
/// The fewest cards in flight over a repetition's handovers: 100, with a margin for chance.
const CARDS_IN_FLIGHT: u32 = 140;
/// Cards are this fraction of the load, up to `CARDS_MAX` a second. At that rate, over 100 are in
/// flight when one of three sites hands over its shards.
const CARD_SHARE: f64 = 0.04;
const CARDS_MAX: u32 = 400;
/// The number of shards that `payswitch init` configures.
pub(crate) const SHARDS: u32 = 12;
/// The sites' nice value. On a busy machine they would starve the single-threaded simulators.
pub(super) const SITE_NICE: u8 = 10;
pub(crate) const BALANCED_MAX: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_millis(1_500);
const WARM_UP_SHAPE: &str = "poisson+step:0=0.1,0.5=0.3,1=0.6";

/// Adds the providers and their payments to a drill whose full load is `rate`.
pub(crate) fn add(drill: &mut Drill, rate: f64, sites: u8) {
    for (kind, faults) in [(&wechatpay::KIND, &WALLET[..]), (&acquirer::KIND, &ACQUIRER)] {
        let faults = faults.iter().map(ToString::to_string).collect();
        drill.needs.providers.push(ProviderSetup { kind, faults });
    }
    let (load, mix) = (rate * drill.share, drill.mix);
    let per_second = |weight: u32| (load * f64::from(weight) / mix.all()).round() as u32;
    let shards_moved = match drill.sequence {
        Sequence::One(Action::Drain) => 2 * (SHARDS / u32::from(sites)),
        Sequence::One(Action::Transfers | Action::SwitchCities) => SHARDS,
        // A rolling restart moves each shard twice. Crashes need no more cards than that.
        _ => 2 * SHARDS,
    };
    let fewest_cards = CARDS_IN_FLIGHT * SHARDS / shards_moved;
    drill.mix = Mix {
        // Half of `pay` would be routed to the acquirer.
        wallet: per_second(mix.pay),
        card: ((load * CARD_SHARE) as u32).min(CARDS_MAX).max(fewest_cards),
        qr: QR_ORDERS,
        ..Mix::of(0, per_second(mix.query), per_second(mix.refund))
    }
    .with_barcodes([&wechatpay::KIND], [BARCODES]);
    drill.share = drill.mix.all() / rate;
}

/// Prepares the sites for the slow providers.
pub(crate) fn configure(deployment: &Deployment) -> Result<(), Failure> {
    deployment.set_nice(SITE_NICE);
    // The other drills have a faster acquirer.
    deployment.configure("reply_timeout_ms = 2000", "reply_timeout_ms = 5000")
}

/// Waits until a site that started late has received its shards.
pub(crate) async fn await_balance(stage: &Stage) -> Result<(), Failure> {
    Watch::new()
        .unless_interrupted("start-up", stage.deployment.wait_balanced(BALANCED_MAX))
        .await?;
    Ok(())
}

/// Keeps the cluster's start out of the count: its first handovers, and the burst of TLS handshakes
/// that a sudden load causes while the connection pools are empty.
pub(crate) async fn warm_up(stage: &Stage, stop: &Stop) -> Result<(), Failure> {
    await_balance(stage).await?;
    let arrival = Arrival::parse(WARM_UP_SHAPE).map_err(Failure::usage)?;
    let outcome = stage.session.run(&Phase { arrival, ..stage.phase(WARM_UP) }, stop).await?;
    if outcome.interrupted { Err(crate::drill::stopped()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use crate::drill::all::tests::args;
    use crate::drill::catalogue::{for_args, named};
    use loadgen_load::plan::{Op, Params, Plan};
    use loadgen_load::testing::params;
    use protocol::code::Method::{Card, Micropay, QrCode, Wallet};

    #[test]
    fn providers_add_to_the_native_load() {
        let drill = named("drain-site", for_args(&args(&["drain-site", "--quick"]))).unwrap();
        let params = Params { mix: drill.mix, duplicates_ppm: 0, conflicts_ppm: 0, ..params() };
        let (plan, seconds) = (Plan::new(params).unwrap(), 200.0);
        for (method, rate) in [(Wallet, 1_600.0), (Card, 210.0), (QrCode, 30.0), (Micropay, 10.0)] {
            let requests = 0..(4_000.0 * drill.share * seconds) as u64;
            let sent = requests.filter(|n| plan.op(*n) == Op::Pay && plan.method(*n) == method);
            assert!((0.9..1.1).contains(&(sent.count() as f64 / seconds / rate)), "{method:?}");
        }
    }

    #[test]
    fn a_custom_mix_stays_on_the_native_channel() {
        let drill = named("kill-site", for_args(&args(&["kill-site", "--mix=qr=1"]))).unwrap();
        assert!(drill.needs.providers.is_empty() && drill.targets.losses.is_none());
    }
}
