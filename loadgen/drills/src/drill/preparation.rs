//! Preparation before a drill's load: building a history, or measuring maximum throughput.
//!
//! A history is built in a closed loop: a fixed number of requests is in flight, so the sites set
//! the pace.

use super::maximum::{self, Maximum, WanComparison};
use super::sweep::{self, Sweep};
use super::{forward_signals, stopped, under_load};
use crate::stage::Stage;
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::drive::{KnownState, Phase};
use loadgen_load::measure::live::Progress;
use loadgen_load::plan::Mix;
use serde::Serialize;
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Requests in flight while a history is built: enough to put many into each log write, and far
/// below the point where a site sheds load.
const HISTORY_IN_FLIGHT: usize = 512;
/// Time limit for building a history.
const HISTORY_MAX: Duration = Duration::from_secs(1_800);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);
/// For the disk estimate: a search for the maximum writes about as much as `STEPS` steps at full
/// load, and a history is built at `HISTORY_RATE` requests per second or more.
const STEPS: f64 = 12.0;
const HISTORY_RATE: f64 = 2_000.0;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Preparation {
    #[default]
    Nothing,
    /// Make this many payments.
    History(u64),
    /// Measure the maximum throughput, and use it as the load.
    Maximum,
    /// Measure the maximum throughput without and with this delay between the sites.
    WanDelay(String),
    /// Offer multiples of the highest rate of sales that the sites complete. No repetition follows.
    Sweep(sweep::Options),
}

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Prepared {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) history: Option<History>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) maximum: Option<Maximum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) distance: Option<WanComparison>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sweep: Option<Sweep>,
}

impl Preparation {
    /// Runs the preparation. A search starts at `rate`, and each step lasts `length`.
    pub(super) async fn prepare(
        &self,
        stage: &Stage,
        rate: f64,
        length: Duration,
        stop: &Stop,
    ) -> Result<Prepared, Failure> {
        let mut prepared = Prepared::default();
        match self {
            Self::Nothing => {}
            Self::Sweep(options) => prepared.sweep = Some(sweep::run(stage, options, stop).await?),
            Self::History(payments) => {
                prepared.history = Some(history(stage, *payments, stop).await?);
            }
            Self::Maximum => {
                let found = maximum::maximum(stage, rate, length, stop).await?;
                println!("maximum     {:.0} requests/s", found.goodput);
                prepared.maximum = Some(found);
            }
            Self::WanDelay(setting) => {
                let found = maximum::compare_wan(stage, setting, rate, length, stop).await?;
                prepared.distance = Some(found);
            }
        }
        Ok(prepared)
    }
}

impl Preparation {
    /// Estimates the preparation's seconds and requests, for a load of `rate` requests per second
    /// and search steps of length `step`.
    pub(super) fn estimate(&self, mix: &Mix, rate: f64, step: Duration) -> (f64, f64) {
        let searched = STEPS * step.as_secs_f64();
        match self {
            Self::Nothing => (0.0, 0.0),
            Self::History(payments) => {
                let requests = *payments as f64 * mix.all() / mix.payments().max(1) as f64;
                (requests / HISTORY_RATE, requests)
            }
            Self::Maximum => (searched, searched * rate),
            Self::Sweep(_) => (6.0 * searched, 18.0 * searched * rate),
            Self::WanDelay(_) => (2.0 * searched, 2.0 * searched * rate),
        }
    }
}

/// The payments made before the drill.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct History {
    /// Payments that were acknowledged as paid.
    pub(super) payments: u64,
    /// How long that took.
    pub(super) seconds: f64,
    /// Requests per second that the sites sustained.
    pub(super) rate: f64,
}

/// Makes at least `payments` payments in a closed loop, as fast as the sites accept them.
async fn history(stage: &Stage, payments: u64, stop: &Stop) -> Result<History, Failure> {
    println!(
        "history     creating {payments} payments at full speed, with {HISTORY_IN_FLIGHT} \
         requests in flight"
    );
    let (started, mut sent, mut created) = (Instant::now(), 0, paid(stage));
    while created < payments {
        let requests = stage.plan.params().requests_for(payments - created);
        sent += requests_in_a_loop(stage, requests, started, stop).await?;
        let now = paid(stage);
        if now <= created {
            let text =
                format_args!("cannot create the history: {sent} requests produced no new payment");
            return Err(Failure::new(Exit::Invalid, text));
        }
        created = now;
    }
    let seconds = started.elapsed().as_secs_f64();
    let history = History { payments: created, seconds, rate: sent as f64 / seconds };
    println!(
        "history     {} payments in {seconds:.1} s, {:.0} requests/s",
        history.payments, history.rate
    );
    Ok(history)
}

fn paid(stage: &Stage) -> u64 {
    stage.session.payments(|known| known == KnownState::Paid).len() as u64
}

/// Sends about `requests` requests, and returns how many were planned.
async fn requests_in_a_loop(
    stage: &Stage,
    requests: u64,
    started: Instant,
    stop: &Stop,
) -> Result<u64, Failure> {
    let (first, halt) = (stage.session.planned(), Stop::new());
    let (finished, interrupted) = (Notify::new(), Cell::new(false));
    let planned = || stage.session.planned() - first;
    let phase = Phase {
        closed_loop: Some(HISTORY_IN_FLIGHT),
        live: Progress::Terminal,
        ..stage.phase(HISTORY_MAX)
    };
    let load = async {
        tokio::select! {
            biased;
            driven = stage.session.drive(&phase, &halt) => driven,
            never = forward_signals(stop, &finished, &halt, &interrupted) => match never {},
        }
    };
    let watch = async {
        let mut printed_at = Instant::now();
        while planned() < requests {
            tokio::select! {
                () = tokio::time::sleep(POLL) => {}
                () = stop.notified() => {
                    halt.notify_one();
                    finished.notify_one();
                    return Err(stopped());
                }
            }
            if started.elapsed() > HISTORY_MAX {
                halt.notify_one();
                let bound = HISTORY_MAX.as_secs();
                let text =
                    format_args!("cannot create the history within {bound} s: lower --history");
                return Err(Failure::new(Exit::Invalid, text));
            }
            if printed_at.elapsed() > PROGRESS_INTERVAL {
                printed_at = Instant::now();
                println!("history     {} of {requests} requests", planned());
            }
        }
        halt.notify_one();
        finished.notify_one();
        Ok(())
    };
    under_load(load, watch).await?.1?;
    if interrupted.get() { Err(stopped()) } else { Ok(planned()) }
}
