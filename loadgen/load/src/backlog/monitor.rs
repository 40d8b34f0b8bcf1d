//! Samples the sites' metrics during a run, on its own thread so that it delays no request.

use super::sample::{self, Round, Sample};
use super::{WORK, sites};
use loadgen_common::admin::metrics;
use loadgen_common::config::SiteEntry;
use loadgen_common::{Failure, on_runtime};
use std::collections::BTreeMap;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The sampling interval. It exceeds the age of the Raft indexes in a site's metrics, so that a
/// healthy follower shows no lag.
const INTERVAL: Duration = Duration::from_secs(1);
/// Longer runs are sampled less often.
const ROUNDS_MAX: u32 = 10_000;
const DRAIN_ROUNDS_MAX: usize = 60;

/// A thread that samples metrics until this handle is finished or dropped.
pub struct Monitor {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<Vec<Round>, Failure>>,
}

impl Monitor {
    /// Starts sampling for a run of this duration.
    pub fn start(sites: &[SiteEntry], duration: Duration) -> Result<Self, Failure> {
        let (stop, stopped) = oneshot::channel();
        let (sites, interval) = (sites.to_vec(), INTERVAL.max(duration / ROUNDS_MAX));
        let run = move || on_runtime(async { Ok(sample_until(stopped, &sites, interval).await) });
        let thread = std::thread::Builder::new().name("monitor".to_owned()).spawn(run);
        let failed = |error| Failure::environment(format_args!("cannot start a thread: {error}"));
        Ok(Self { stop, thread: thread.map_err(failed)? })
    }

    /// Returns the rounds up to `end`. Later ones would show idle sites catching up.
    pub fn finish(self, end: Instant) -> Vec<Round> {
        drop(self.stop);
        // Without rounds, the verdict is "unknown".
        let mut rounds = self.thread.join().ok().and_then(Result::ok).unwrap_or_default();
        rounds.retain(|round| round.at <= end);
        rounds
    }
}

async fn sample_until(
    mut stopped: oneshot::Receiver<()>,
    sites: &[SiteEntry],
    interval: Duration,
) -> Vec<Round> {
    let mut rounds = Vec::new();
    loop {
        let next = async {
            rounds.push(read(sites).await);
            tokio::time::sleep(interval).await;
        };
        tokio::select! {
            _ = &mut stopped => break,
            () = next => {}
        }
    }
    rounds
}

async fn read(entries: &[SiteEntry]) -> Round {
    let (at, mut sites) = (Instant::now(), BTreeMap::new());
    for site in entries {
        sites.insert(site.id, metrics(site.admin).await.as_deref().and_then(Sample::parse));
    }
    Round { at, sites }
}

/// Waits up to a minute for idle sites to catch up, so that a run does not inherit a backlog.
pub(crate) async fn wait_until_drained(entries: &[SiteEntry]) {
    let mut rounds = vec![read(entries).await];
    while rounds.len() < DRAIN_ROUNDS_MAX {
        tokio::time::sleep(INTERVAL).await;
        rounds.push(read(entries).await);
        sample::derive_lags(&mut rounds, None);
        let lags = |sample: &Sample| WORK.iter().any(|it| (it.lag)(sample) > Some(it.caught_up));
        if !sites(&rounds).into_iter().filter_map(|site| rounds.last()?.sample(site)).any(lags) {
            return;
        }
    }
}
