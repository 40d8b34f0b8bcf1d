//! The catalogue: what each drill does, what it measures and when it passes.
//!
//! *The channel* is the simulated provider on payswitch's own QUIC protocol. Options such as
//! `--late` are faults of a simulator (`loadgen channel --help`). `Mix::of` takes the weights of
//! payments, queries and refunds.

use super::DrillArgs;
use super::action::{Action, Needs, PlannedFault, Sequence, Target};
use super::losses::LossGoal;
use super::preparation::Preparation;
use super::scenarios::cards::{self, CardGoal};
use super::script::FAILBACK_MAX;
use super::targets::Targets;
use crate::stage::MIX;
use loadgen_cluster::ProviderSetup;
use loadgen_common::Failure;
use loadgen_load::plan::Mix;
use loadgen_simulators::providers::{WALLETS, WalletKind};
use loadgen_simulators::web::Kind;
use loadgen_simulators::{alipay, wechatpay};
use std::time::Duration;

/// One-way delay of the slow WAN.
const WAN_DELAY_MS: u64 = 5;
/// A mix of channel faults, rare enough not to affect the percentiles.
const CHANNEL_FAULTS: [&str; 3] = ["--drop-reply=0.2%", "--late=0.2%:300", "--duplicate=0.5%"];
/// The channel's latency in the overload drill. Together with a site's concurrency limit it
/// determines the maximum throughput.
const OVERLOAD_LATENCY_MS: u64 = 50;
/// The overload, as a multiple of the full load.
const OVERLOAD: f64 = 3.0;
/// The fraction of the full load (`--rate`) that drills send by default.
pub(super) const DEFAULT_SHARE: f64 = 0.5;
/// The fraction of the requests that wait for the channel.
const CHARGING_SHARE: f64 = 0.85;

/// Payers who must act: some do so in time, some just before the payment expires, and some never.
/// Some refunds are slow.
const LATE_PAYERS: [&str; 5] = [
    "--payers=40%:uniform:500ms..6s",
    "--payers-last=15%",
    "--payers-never=10%",
    "--slow-refunds=20%:uniform:1s..6s",
    "--decline=2%",
];
/// Time until such a payment expires.
const PAYER_TIMEOUT: Duration = Duration::from_secs(8);
/// The request mix with late payers: gateways close or reverse some payments.
const LATE_MIX: Mix = Mix { close: 4, reverse: 2, ..Mix::of(74, 15, 5) };
/// *Stragglers* are responses that arrive after their payment is final. This provider also pays
/// every refund without validation.
const STRAGGLERS: [&str; 2] = ["--stragglers=40%:uniform:1s..8s", "--unchecked-refunds=100%"];
/// How long that fault lasts. The load continues until the last late response has arrived.
const STRAGGLERS_FOR: Duration = Duration::from_secs(7);
/// The request mix with stragglers: many closes overtake a response about their payment.
const CLOSING_MIX: Mix = Mix { close: 25, reverse: 5, ..Mix::of(55, 10, 5) };
/// A simulated wallet's payers, faults and callbacks. A wallet ignores options that it lacks.
const PROVIDER_FAULTS: [&str; 35] = [
    "--down=1:502:8:12",
    "--down=1:hang:12:18",
    "--down=1:refuse:18:3600",
    "--refund-not-ready=20%:5s",
    "--notice-by-certificate=50%",
    "--latency=exp:20ms",
    "--decline=3%",
    "--wrong-amount=1%",
    "--outage=23:24",
    "--unavailable=26:27",
    "--rate-limit=1200",
    "--heard-twice=1%",
    "--slow-refunds=20%:uniform:1s..6s",
    "--refund-abnormal=10%:5s",
    "--refund-closed=5%",
    "--refund-unfunded=10%:5s",
    "--payers=80%:uniform:500ms..6s",
    "--payers-last=10%",
    "--payers-never=10%",
    "--drop-reply=1%",
    "--drop-request=1%",
    "--late=1%:2000",
    "--stragglers=1%:uniform:1s..4s",
    "--unchecked-refunds=50%",
    "--duplicate=5%",
    "--system-error=1%",
    "--bad-signature=1%",
    "--notice-lost=10%",
    "--notice-late=20%:1000",
    "--notice-forged=5%",
    "--query-misses=10%",
    "--reversal-lag=20",
    "--older-forms=50%",
    "--time-lapse=600",
    "--rotate-at=12",
];
const SCANNED_MIX: Mix = Mix { qr: 30, close: 3, reverse: 2, ..Mix::of(35, 15, 5) };
/// A shop with QR orders. Its drill adds both wallets' barcodes.
const WALLETS_MIX: Mix = Mix { qr: 40, ..Mix::of(15, 15, 0) };
/// The options of both wallets while they are healthy.
const WALLET: [&str; 1] = ["--latency=exp:20ms"];
/// How long a wallet is down each time.
const DOWN_FOR: Duration = Duration::from_secs(30);
/// A three-hour outage, compressed a thousandfold: the provider is silent at first, then rejects
/// requests.
const OUTAGE: [&str; 2] = ["--outage=0:7", "--unavailable=7:3600"];
const OUTAGE_FOR: Duration = Duration::from_millis(10_800);
/// How long a killed site stays down.
const KILLED_FOR: Duration = Duration::from_secs(2);
/// Replacements in the sites' configurations. `FAST_QUERIES` queries every 1.5 s instead of every
/// minute, and for payers after 1 s and then every 3 s. `SHORT_TIMEOUTS` compresses time-outs a
/// thousandfold.
const FAST_QUERIES: (&str, &str) =
    ("1500, 3000, 6000, 15000, 60000]", "1500]\npayer_plan_ms = [1000, 3000]");
const SHORT_TIMEOUTS: (&str, &str) = (
    "reply_timeout_ms",
    "reverse_after_ms = 3000\nin_doubt_alarm_ms = 5000\nmanual_after_ms = 7200\nreply_timeout_ms",
);

/// Duration of the steady drill: by default, within `all`, and with `--quick`.
const STEADY: Duration = Duration::from_secs(30 * 60);
const STEADY_IN_ALL: Duration = Duration::from_secs(60);
const STEADY_QUICK: Duration = Duration::from_secs(6);
/// The steady drill sends mostly queries, because payments take up memory and disk.
const STEADY_MIX: Mix = Mix::of(10, 88, 2);
/// Payments made before a drill that needs a history.
const HISTORY: u64 = 1_000_000;
const QUICK_HISTORY: u64 = 5_000;
/// The most payments that a restarted site can replay and still catch up in time. A million take
/// about 2 s, and the log also holds the drill's own payments.
const REPLAY_MAX: u64 = 500_000;
/// With checkpoints a restart reads less than this much log, MiB: about the size of `REPLAY_MAX`
/// payments.
const CHECKPOINT_MIB: u32 = 128;

#[derive(Clone, Debug)]
pub(super) struct Drill {
    pub(super) name: String,
    pub(super) about: String,
    /// Its measurements, beyond those of every drill.
    pub(super) measures: &'static str,
    pub(super) sequence: Sequence,
    pub(super) needs: Needs,
    /// Channel faults that are active throughout.
    pub(super) channel: Vec<String>,
    /// The fraction of the full load that the drill sends.
    pub(super) share: f64,
    pub(super) targets: Targets,
    pub(super) preparation: Preparation,
    /// The request mix.
    pub(super) mix: Mix,
    /// Time until a payment expires, or `None` for the default of days.
    pub(super) expire: Option<Duration>,
}

fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(ToString::to_string).collect()
}

pub(super) fn drill(about: [&'static str; 3], sequence: Sequence, targets: Targets) -> Drill {
    let [name, about, measures] = about;
    Drill {
        name: name.to_owned(),
        about: about.to_owned(),
        measures,
        needs: sequence.needs(),
        sequence,
        channel: strings(&CHANNEL_FAULTS),
        share: DEFAULT_SHARE,
        targets,
        preparation: Preparation::Nothing,
        mix: MIX,
        expire: None,
    }
}

/// A sequence of faults, each with its start second and duration, under `seconds` of load.
pub(super) fn planned(faults: &[(u64, Duration, Action)], seconds: u64) -> Sequence {
    let planned = |(at, hold, action): &(u64, Duration, Action)| PlannedFault {
        at: Duration::from_secs(*at),
        hold: *hold,
        target: Target::Random,
        action: action.clone(),
    };
    Sequence::Planned {
        faults: faults.iter().map(planned).collect(),
        length: Duration::from_secs(seconds),
        shape: "poisson".to_owned(),
    }
}

/// Returns the needs of a provider with all its faults, and of sites that are killed often.
fn faulty(kind: &'static Kind) -> Needs {
    Needs {
        providers: vec![ProviderSetup { kind, faults: strings(&PROVIDER_FAULTS) }],
        // A restart reads whole segments, and these hold little data.
        settings: vec![("[log]".to_owned(), "[log]\nsegment_mib = 8".to_owned())],
        ..Needs::default()
    }
}

/// Adds payers who must act, and makes the sites query their payments early.
fn with_late_payers(mut drill: Drill, settings: &[(&str, &str)]) -> Drill {
    drill.channel.extend(strings(&LATE_PAYERS));
    let lines = settings.iter().chain([&FAST_QUERIES]);
    drill.needs.settings.extend(lines.map(|(from, to)| (from.to_string(), to.to_string())));
    Drill { mix: LATE_MIX, expire: Some(PAYER_TIMEOUT), ..drill }
}

/// Returns all drills, for a full load of `rate` requests per second on `sites` sites.
#[rustfmt::skip]
pub(super) fn all(rate: f64, sites: u8) -> Vec<Drill> {
    use Sequence::{Each, One, SecondKill, Steady, Twice, Upgrade};
    let none = Targets::default;
    let failover = |p50_ms, p99_ms| Targets {
        p50_ms: Some(p50_ms),
        p99_ms: Some(p99_ms),
        no_failure_elsewhere: true,
        ..none()
    };
    let no_failure = || Targets { no_failure: true, ..none() };
    let crash = |p50_ms, p99_ms| Targets { losses: Some(LossGoal::Crash), ..failover(p50_ms, p99_ms) };
    let handover = || Targets { losses: Some(LossGoal::Handover), ..no_failure() };
    let only = |codes: &[&str]| Targets { only: Some(strings(codes)), ..none() };
    let recovered = Some(0.9);
    // Bounds the added median latency, and requires throughput to recover by the end.
    let added = |ms| Targets { added_p50_ms: Some(ms), recovered, ..no_failure() };
    let catches_up = |targets| Targets { catch_up_ms: Some(5_000.0), ..targets };
    let channel = |faults: &[&str]| One(Action::Channel(strings(faults)));
    let kill = |at| (at, KILLED_FOR, Action::Kill);
    let kills_in_every_state = [4, 9, 14, 19, 24].map(|at| (at, KILLED_FOR, Action::KillInEveryState));
    // Rejected connections come last: they leave nothing in doubt that the end of the drill would
    // wait for.
    let wallet_down = [(5, "hang"), (55, "502"), (105, "refuse")].map(|(at, mode)| (at, DOWN_FOR, Action::WalletDown(mode)));
    let wan = format!("delay={WAN_DELAY_MS}ms");
    let waiting = rate * CHARGING_SHARE * OVERLOAD_LATENCY_MS as f64 / 1e3;
    let per_site = (waiting / f64::from(sites.max(1))).ceil().max(1.0) as u64;
    let mut overload = drill(
        ["overload", "three times the cluster's maximum load, which is measured first; with \
          --wallets or --sweep, 0.5 to 10 times the load that fills the CPU",
         "successful requests compared with that maximum; latency of admitted requests; whether \
          every rejection has a retry delay"],
        One(Action::Load(OVERLOAD)),
        Targets {
            // A share of the measured maximum, which is also the load before the fault.
            throughput: Some(0.9),
            admitted_p99: Some(2.0),
            retry_hints: true,
            recovered,
            ..only(&["OVERLOADED", "RATE_LIMITED"])
        },
    );
    let setting = format!("[worker]\noutstanding_max = {per_site}");
    overload.needs.settings.push(("[worker]".to_owned(), setting));
    let mut all = vec![
        drill(["kill-site", "a site is killed (kill -9) and restarted",
 "failover and recovery"],
 One(Action::Kill), crash(100.0, 250.0)),
        // The restarts keep the machine busy.
        drill(["kill-in-recovery", "a site is killed (kill -9), then three more times while it starts",
 "failover; whether the site catches up"],
 One(Action::KillInRecovery), crash(150.0, 300.0)),
        drill(["pause-site", "a site's process is paused (SIGSTOP) and resumed",
 "failover and recovery"],
 One(Action::Pause), crash(150.0, 300.0)),
        drill(["drain-site", "an operator drains a site and returns it to service",
 "the leadership transfer"],
 One(Action::Drain), Targets { max_ms: Some(20.0), ..handover() }),
        drill(["rolling-restart", "every site is stopped (SIGTERM) and started, one by one",
 "the leadership transfers"],
 Each(Action::Restart), handover()),
        drill(["upgrade", "rolling upgrade from an earlier version (--from); one site is rolled \
         back and upgraded again; then the format level is raised, and a site is restarted",
 "the leadership transfers; the effect of raising the format level"],
 Upgrade, handover()),
        drill(["double-failure", "a site is killed and catches up, then the next is killed",
 "both failovers; catch-up time"],
 Twice(Action::Kill), catches_up(crash(100.0, 250.0))),
        Drill { preparation: Preparation::History(HISTORY), ..drill(["second-kill", "with a long history \
         (--history): a site is killed, and another as soon as the first has caught up",
 "each failover; catch-up time after the restart"],
 SecondKill, Targets { each_fault: true, ..catches_up(failover(100.0, 250.0)) }) },
        Drill { preparation: Preparation::History(HISTORY), ..drill(["history-transfer", "with a long history (--history): a site is killed, loses its history, and copies it from the others",
 "failover; time to copy the history (at most 300 s)"],
 One(Action::LostHistory), failover(100.0, 250.0)) },
        Drill { mix: STEADY_MIX, ..drill(["steady", "steady load without faults, for --minutes (default 30; 1 in `all`)",
 "leader changes seen by sites and by clients; latency; memory and disk usage"],
 Steady(STEADY), Targets { leader_changes: Some(0.0), ..no_failure() }) },
        drill(["transfer-storm", "an operator transfers shard leadership ten times a second",
 "leadership transfers under load"],
 One(Action::Transfers), handover()),
        drill(["partition-site", "a site is cut off from the other sites, but gateways still reach it",
 "failover and recovery"],
 One(Action::Isolate), crash(150.0, 300.0)),
        drill(["partition-oneway", "a site's links to the other sites work in one direction only",
 "failover and recovery"],
 One(Action::OneWay), crash(150.0, 300.0)),
        Drill { preparation: Preparation::WanDelay(wan.clone()), ..drill(["wan-delay", "5 ms each way between all sites",
 "maximum throughput with and without the delay; latency at half load"],
 One(Action::Wan(wan.clone())), Targets {
                    throughput: Some(0.8),
                    wan_maximum: Some(0.8),
                    // Two round trips, and what their scheduling costs.
                    added_p50_ms: Some(4.0 * WAN_DELAY_MS as f64 + 10.0),
                    ..no_failure()
                }) },
        drill(["slow-disk", "a site's disk is limited to 20 writes a second (needs root and a \
         cgroup I/O controller)",
 "failover and recovery"],
 One(Action::SlowDisk), Targets { max_ms: Some(2_000.0), losses: Some(LossGoal::Degraded), ..none() }),
        // The fault library slows every write.
        drill(["fsync-error", "a log write fails with EIO; the site must exit at once, and is \
         restarted (needs a C compiler)",
 "that the site logs the error and exits; failover and recovery"],
 One(Action::SyncError), crash(250.0, 500.0)),
        drill(["full-disk", "the disk under a site's log is full for a while (needs a C compiler)",
 "which requests are rejected; that service resumes automatically"],
 One(Action::FullDisk), Targets { losses: Some(LossGoal::Degraded), no_failure_elsewhere: true, recovered, ..only(&["STORAGE_FULL"]) }),
        drill(["torn-tail", "a site is killed with an incomplete last write; on restart it must \
         truncate and report it",
 "failover and recovery"],
 One(Action::TornTail), crash(100.0, 250.0)),
        drill(["damaged-middle", "a site is killed and a bit in its log is flipped; it must fail \
         to start and report the offset, and a site with a new ID replaces it",
 "that the corrupt log is rejected; failover; the new site's catch-up time"],
 One(Action::DamagedMiddle), crash(100.0, 250.0)),
        drill(["clock-step", "a site's wall clock jumps ahead by four minutes, and back (needs a C compiler)",
 "that clients are unaffected"],
 One(Action::ClockStep(240)), added(20.0)),
        drill(["certificate-rotation", "every site reloads (SIGHUP) a certificate from a new CA, one by one",
 "that new connections use it and existing ones stay open"],
 One(Action::Rotate), no_failure()),
        drill(["certificate-expiry", "a site's certificate expires, and is renewed with SIGHUP",
 "that new connections fail until the renewal and existing ones stay open"],
 One(Action::Expire), no_failure()),
        drill(["channel-outage", "the provider stops responding",
 "requests with an unknown outcome; recovery"],
 channel(&["--outage=0:3600"]), Targets { recovered, ..only(&["CHANNEL_UNAVAILABLE"]) }),
        drill(["channel-slow", "the provider responds after 200 to 800 ms",
 "added latency"],
 channel(&["--latency=uniform:200ms..800ms"]), added(1_000.0)),
        drill(["channel-flapping", "the provider is repeatedly down for 0.25 s and up for 1 s",
 "requests with an unknown outcome; recovery"],
 One(Action::Flap), Targets { recovered, ..only(&["CHANNEL_UNAVAILABLE"]) }),
        drill(["channel-duplicates", "half of the provider's responses arrive twice",
 "that nothing is counted twice"],
 channel(&["--duplicate=50%"]), added(20.0)),
        drill(["channel-late", "20% of the provider's responses take 1.5 s, and arrive after the \
         switch has asked again",
 "requests with an unknown outcome"],
 channel(&["--late=20%:1500"]), added(20.0)),
        Drill { mix: CLOSING_MIX, channel: strings(&STRAGGLERS[1..]), ..drill(["channel-stragglers", "\
         40% of the provider's responses take 1 to 8 s and arrive out of order, while gateways \
         close payments; the provider pays every refund unchecked",
 "that no stale response causes a double refund"],
 planned(&[(2, STRAGGLERS_FOR, Action::Channel(strings(&STRAGGLERS)))], 18), Targets { recovered, ..no_failure() }) },
        drill(["channel-lost", "20% of the provider's responses and 5% of the requests are lost",
 "requests with an unknown outcome"],
 channel(&["--drop-reply=20%", "--drop-request=5%"]), added(20.0)),
        drill(["channel-wrong-amount", "one in 200 charge responses has a wrong amount; two operators resolve those payments",
 "that no wrong amount is accepted"],
 One(Action::WrongAmount("0.5%".to_owned())), added(20.0)),
        with_late_payers(drill(["channel-away", "the provider is down for three hours (simulated \
         at 1000x speed), and a site is killed meanwhile",
 "that open payments become final without an operator"],
 planned(&[(3, OUTAGE_FOR, Action::Channel(strings(&OUTAGE))), kill(7)], 18), only(&["CHANNEL_UNAVAILABLE"])), &[SHORT_TIMEOUTS]),
        with_late_payers(drill(["late-payers", "40% of payers must confirm: most within seconds, \
         some just before the payment expires, some never; two sites are killed meanwhile",
 "that payments confirmed in time succeed, and that acknowledged cancellations take effect"],
 planned(&[kill(4), kill(10)], 15), Targets { waited: Some(0.2), no_failure_elsewhere: true, ..none() }), &[]),
    ];
    all.extend(WALLETS.iter().map(|&&WalletKind { kind, drill_share, drill_texts: [about, measures], .. }| Drill {
        share: drill_share, mix: SCANNED_MIX.with_barcodes([kind], [10]), expire: Some(PAYER_TIMEOUT), needs: faulty(kind),
        ..drill([kind.name, about, measures],
 planned(&kills_in_every_state, 29), Targets { waited: Some(0.2), no_failure_elsewhere: true, ..only(&["CHANNEL_UNAVAILABLE"]) }) }));
    let abroad = all.iter().find(|it| it.name == wechatpay::KIND.name).map(super::scenarios::wechat_global::drills);
    all.extend(abroad.into_iter().flatten());
    all.extend(super::scenarios::sm2::drills(&all));
    let both = [&wechatpay::KIND, &alipay::KIND];
    all.extend([
        Drill { share: 0.01, mix: WALLETS_MIX.with_barcodes(both, [15, 15]),
            needs: Needs {
                providers: both.map(|kind| ProviderSetup { kind, faults: strings(&WALLET) }).to_vec(),
                ..Needs::default()
            },
            ..drill(["wallet-down", "QR orders and barcode payments at WeChat Pay and Alipay; \
             WeChat Pay hangs, returns 502 and refuses connections, for 30 s each",
 "how soon new orders go to Alipay alone, and how soon they return"],
 planned(&wallet_down, 155), Targets { wallets: true, ..only(&["CHANNEL_UNAVAILABLE"]) }) },
        Drill { share: 0.025, mix: cards::CANCELLING_MIX, needs: cards::host(&cards::FAULTS),
            ..drill(["cards", "card purchases and refunds at an acquirer, in three dialects; \
             responses are lost, late, truncated or partial approvals, the vault fails, and five \
             leaders are killed with payments in every state",
 "that no purchase is sent twice, and that each one with an unknown outcome is reversed"],
 planned(&kills_in_every_state, 29), Targets { cards: Some(CardGoal::EveryDoubt), ..only(&["CHANNEL_UNAVAILABLE", "ORDER_CANCELLING"]) }) },
        Drill { share: 0.025, mix: cards::CALM_MIX, needs: cards::host(&cards::SLOW),
            ..drill(["cards-restart", "every site is stopped (SIGTERM) and started, one by one, while purchases wait for an acquirer's host",
 "that purchases in flight survive each handover"],
 Each(Action::Restart), Targets { cards: Some(CardGoal::NoReversal), ..no_failure() }) },
        Drill { share: 0.1, ..drill(["risk", "merchants trigger each risk rule among 1,000 ordinary \
         ones, first in observe mode and then in freeze mode; the leader is killed between \
         detection and freeze",
 "which merchants are flagged, and which are frozen"],
 Sequence::Risk, Targets { freezes: true, ..none() }) },
        // Both ends of every handshake use this machine's CPU.
        drill(["reconnect-storm", "sixteen gateways connect and disconnect as fast as they can",
 "the effect on other gateways' requests"],
 One(Action::Reconnect), added(50.0)),
        Drill {
            share: 1.0,
            preparation: Preparation::Maximum,
            channel: vec![format!("--latency={OVERLOAD_LATENCY_MS}ms")],
            ..overload
        },
    ]);
    all.extend(super::scenarios::degraded::all());
    all.push(super::scenarios::cities::drill());
    all.push(super::scenarios::checkout::drill());
    all.push(super::scenarios::lifecycle::drill());
    all.push(super::scenarios::two_acquirers::drill());
    all.push(super::scenarios::restore::drill());
    all.push(super::scenarios::peak_day::drill());
    all.push(super::scenarios::bad_days::drill());
    all.extend(super::scenarios::qfpay::drills());
    all
}

/// All drills, adjusted by the command line.
pub(super) fn for_args(args: &DrillArgs) -> Vec<Drill> {
    all(args.full_rate(), args.sites).into_iter().map(|drill| apply_args(drill, args)).collect()
}

fn apply_args(mut drill: Drill, args: &DrillArgs) -> Drill {
    if drill.name == "overload" && args.is_sweep() {
        drill = super::sweep::drill(args);
    }
    if let Preparation::History(payments) = &mut drill.preparation {
        let usual = if args.quick { QUICK_HISTORY } else { *payments };
        *payments = args.history.unwrap_or(usual);
    }
    if let Some(mix) = args.mix {
        // A custom mix may cancel payments, or exceed what the slow providers can serve.
        (drill.mix, drill.targets.losses) = (mix, None);
    }
    if drill.targets.losses.is_some() {
        super::scenarios::slow_providers::add(&mut drill, args.full_rate(), args.sites);
    }
    if let Some(ms) = args.round_trip {
        let (settings, section) = (&mut drill.needs.settings, "[replication]");
        settings.retain(|(_, line)| !line.contains("round_trip_ms"));
        settings.push((section.to_owned(), format!("{section}\nround_trip_ms = {ms}")));
    }
    if let Sequence::BadDays(options) = &mut drill.sequence {
        (options.only, options.is_quick) = (args.only.clone(), args.quick);
        drill.share = super::scenarios::bad_days::NATIVE_RATE / args.full_rate();
    }
    if drill.targets.qfpay {
        super::scenarios::qfpay::apply_args(&mut drill, args);
    }
    if let Sequence::PeakDay(options) = &mut drill.sequence {
        (options.sales, options.is_quick) = (args.sales, args.quick);
    }
    if let Some(earlier) = &mut drill.needs.earlier {
        *earlier = args.from.clone().unwrap_or_default();
        let settings = args.from_level.into_iter().flat_map(super::scenarios::upgrade::settings);
        drill.needs.settings.extend(settings);
    }
    if let Sequence::Steady(length) = &mut drill.sequence {
        let usual = match (args.quick, args.is_all()) {
            (true, _) => STEADY_QUICK,
            (false, true) => STEADY_IN_ALL,
            (false, false) => *length,
        };
        *length = args.minutes.map_or(usual, |minutes| Duration::from_secs_f64(minutes * 60.0));
    }
    if matches!(drill.preparation, Preparation::History(payments) if payments > REPLAY_MAX) {
        let setting = format!("[log]\ncheckpoint_mib = {CHECKPOINT_MIB}");
        drill.needs.settings.push(("[log]".to_owned(), setting));
        drill.about += &format!("; log.checkpoint_mib = {CHECKPOINT_MIB}, to catch up in time");
    } else if drill.sequence == Sequence::One(Action::LostHistory) {
        // Payments reach the history with checkpoints.
        drill.needs.settings.push(("[log]".to_owned(), "[log]\ncheckpoint_mib = 1".to_owned()));
    }
    drill
}

pub(super) fn named(name: &str, mut drills: Vec<Drill>) -> Result<Drill, Failure> {
    let at = drills.iter().position(|drill| drill.name == name).ok_or_else(|| {
        Failure::usage(format_args!("unknown drill {name:?}: see `loadgen drill list --all`"))
    })?;
    Ok(drills.swap_remove(at))
}

/// The drills that most users need, each with the question that it settles.
const MAIN: [(&str, &str); 12] = [
    ("kill-site", "how long merchants wait when a site dies"),
    ("partition-site", "the same, when a site is cut off from the others"),
    ("rolling-restart", "whether restarting every site fails a sale"),
    ("upgrade", "whether an upgrade from --from, and its rollback, fails a sale"),
    ("city-switch", "whether a planned switch between two cities fails a sale"),
    ("restore", "what is lost with all sites, and how soon a backup serves again"),
    ("wallet-down", "how soon QR orders move from a failed wallet to another"),
    ("wechatpay", "whether money is right under every fault of WeChat Pay"),
    ("cards", "the same for a card acquirer"),
    ("peak-day", "whether one busy merchant harms the others"),
    ("overload", "whether sites reject the excess, and complete the rest"),
    ("bad-days", "how many sales complete while a provider is degraded"),
];

/// Prints the main drills, a line each.
pub(super) fn list_main() {
    println!("Each drill starts a cluster on this machine, and shows:\n");
    for (name, question) in MAIN {
        println!("{name:<17}{question}");
    }
    let count = all(0.0, 3).len();
    println!("\nRun one:  loadgen drill kill-site --quick");
    println!("See all {count} drills with their goals:  loadgen drill list --all");
}

/// Prints a description of every drill.
pub(super) fn list_all() {
    println!(
        "Every drill measures what clients see: downtime of each affected shard, failed requests \
         by code,\n\
         and latency before, during and after the fault. It passes if the audit is clean and its \
         targets are met.\n\
         A former leader must lead again within {} s of its recovery (except in slow-disk).\n",
        FAILBACK_MAX.as_secs()
    );
    for drill in all(0.0, 3) {
        println!("{:<22}{}", drill.name, drill.about);
        println!("{:<22}  measures  {}", "", drill.measures);
        println!("{:<22}  passes    {}", "", drill.targets);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_drill_has_a_unique_name() {
        let drills = all(6_000.0, 3);
        let names: std::collections::BTreeSet<&str> =
            drills.iter().map(|drill| drill.name.as_str()).collect();
        assert_eq!(names.len(), drills.len());
        for drill in &drills {
            assert_eq!(named(&drill.name, drills.clone()).unwrap().about, drill.about);
            assert_ne!(drill.targets, Targets::default(), "{} asks for nothing", drill.name);
        }
        assert!(MAIN.iter().all(|(name, _)| names.contains(name)));
        let failure = named("kill", drills).err().unwrap();
        assert!(failure.message.contains("drill list"));
    }

    #[test]
    fn providers_are_drilled_under_every_fault() {
        use loadgen_simulators::FaultArgs;
        let all = <FaultArgs as clap::Args>::augment_args(clap::Command::new("faults"));
        let of_cards = |it: &&&str| it.starts_with("--host-") || it.starts_with("--vault-");
        let faults = || PROVIDER_FAULTS.iter().chain(cards::FAULTS.iter().filter(of_cards));
        let drilled = |name: &&str| faults().any(|it| it.starts_with(&format!("--{name}=")));
        let names = all.get_arguments().filter_map(clap::Arg::get_long);
        // Drills fetch no bills, and only the native channel can be mute.
        let concerns_drills = |name: &&str| !name.starts_with("bill-") && *name != "mute-amount";
        let others: Vec<_> = names.filter(concerns_drills).filter(|name| !drilled(name)).collect();
        let undrilled = [
            "workers",               // In bad-days.
            "test-values",           // Only for the sandbox.
            "quota",                 // In peak-day.
            "reject",                // In bad-days.
            "log-requests",          // Not a fault.
            "barcode-payers",        // In peak-day.
            "manual-payers",         // Not a fault.
            "decline-code",          // Only chooses the code of --decline.
            "follow-up-code",        // No refund or share could succeed.
            "blocked",               // No payment of that account could.
            "no-standalone-signing", // Drills make no offers.
            "sharing",               // In lifecycle.
            "notice-never",          // In bad-days.
            "notice-other-suite",    // In wechatpay-sm2 and alipay-sm2.
            "platform-certificate",  // --rotate-at raises it.
            "qfpay",                 // In qfpay.
            "v2",                    // Chooses a reading of the protocol.
            "global-reading",        // In wechat-global.
            "recurring-delay-ms",    // Not a fault.
            "recurring-reading",     // Chooses a reading of the protocol.
            "plan-notify-url",       // Not a fault.
            // With these, payments do not become final without an operator.
            "revoked",
            "host-refund-declined",
            "host-reverses",
            "host-repeat-code",
            "host-confirms-unmatched", // A dialect, which needs its own profile.
            "vault-unknown",
        ];
        assert_eq!(others, undrilled);
        assert!(FaultArgs::parse(&PROVIDER_FAULTS.join(" ")).is_ok());
        assert!(FaultArgs::parse(&cards::FAULTS.join(" ")).is_ok());
    }

    #[test]
    fn the_overload_drill_limits_concurrency_by_its_rate() {
        let drill = named("overload", all(6_000.0, 3)).unwrap();
        let wanted = "[worker]\noutstanding_max = 85";
        assert!(drill.needs.settings.iter().any(|(_, to)| *to == wanted), "{:?}", drill.needs);
    }
}
