//! Decides whether a rate is sustained: the sites serve it, and no background work falls behind.
//!
//! Payments have priority over that work, so a site can respond quickly for minutes at a rate that
//! it cannot hold. `monitor` samples the sites' metrics, and this module evaluates them. Missing
//! data never counts as keeping up.

mod monitor;
mod sample;
#[cfg(test)]
pub(crate) mod tests;

pub use monitor::Monitor;
pub(crate) use monitor::wait_until_drained;

use loadgen_common::{Exit, Failure};
use sample::{Round, Sample};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// A shorter run can show that work falls behind, but not that checkpoints and merges keep up.
const DURATION_MIN_S: f64 = 60.0;
/// Share of requests that may fail at a sustained rate.
const FAILED_MAX: f64 = 0.001;
const ROUNDS_MIN: usize = 3;

/// One kind of background work, and how far it may lag.
struct Work {
    name: &'static str,
    unit: &'static str,
    /// Backlogs rise and fall, but the lag must drop to this level in the run's last fifth.
    caught_up: f64,
    /// The lag that must never be exceeded.
    limit: f64,
    lag: fn(&Sample) -> Option<f64>,
}

const WORK: [Work; 5] = [
    // The limit is that of the site's own alarm.
    Work { name: "books", unit: "s", caught_up: 1.0, limit: 30.0, lag: |it| it.books_s },
    Work { name: "followers", unit: "s", caught_up: 0.0, limit: 10.0, lag: |it| it.follower_s },
    Work {
        name: "checkpoints",
        unit: "s busy",
        caught_up: 30.0,
        limit: f64::INFINITY,
        lag: |it| it.checkpoints_s,
    },
    Work {
        name: "history epochs",
        unit: "waiting",
        caught_up: 2.0,
        limit: f64::INFINITY,
        lag: |it| it.unsealed_epochs,
    },
    Work {
        name: "history merges",
        unit: "s busy",
        caught_up: 30.0,
        limit: f64::INFINITY,
        lag: |it| it.merges_s,
    },
];

/// The log exceeds `keep_mib` by its spare segments, and by those that wait for a checkpoint.
const ARCHIVE: Work = Work {
    name: "archive",
    unit: "MiB",
    caught_up: 512.0,
    limit: f64::INFINITY,
    lag: |it| it.excess_log_mib,
};
const EVENTS: Work =
    Work { name: "events", unit: "s", caught_up: 2.0, limit: 30.0, lag: |it| it.events_s };

/// The backlogs that only some runs can evaluate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scope {
    /// The sites' `log.keep_mib`, which their metrics do not show.
    pub keep_mib: Option<u32>,
    /// Whether the load requests events, by webhook or subscription.
    pub events: bool,
}

impl Scope {
    fn work(self) -> impl Iterator<Item = Work> {
        WORK.into_iter().chain(self.keep_mib.map(|_| ARCHIVE)).chain(self.events.then_some(EVENTS))
    }
}

/// Whether one kind of work kept up, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    KeptUp,
    Unknown,
    Behind,
}

/// The lag of one kind of work, at the site where it was worst.
#[derive(Clone, Debug, Serialize)]
struct Backlog {
    name: &'static str,
    state: State,
    site: u8,
    unit: &'static str,
    peak: Option<f64>,
    last: Option<f64>,
    /// Seconds since the start, and the lag then.
    samples: Vec<(u64, f64)>,
}

impl Work {
    fn at_site(&self, site: u8, rounds: &[Round]) -> Backlog {
        let lags = |rounds: &[Round]| -> Vec<f64> {
            rounds.iter().filter_map(|round| round.sample(site).and_then(self.lag)).collect()
        };
        let fifth = rounds.len().div_ceil(5).max(2);
        let (all, end) = (lags(rounds), lags(&rounds[rounds.len().saturating_sub(fifth)..]));
        let peak = all.iter().copied().reduce(f64::max);
        let stays_behind = !end.is_empty() && end.iter().all(|lag| *lag > self.caught_up);
        let state = if stays_behind || peak > Some(self.limit) {
            State::Behind
        } else if all.len() < ROUNDS_MIN || all.len() * 10 < rounds.len() * 9 {
            State::Unknown
        } else {
            State::KeptUp
        };
        let timed = |round: &Round| {
            Some(((round.at - rounds[0].at).as_secs(), round.sample(site).and_then(self.lag)?))
        };
        let (last, samples) = (all.last().copied(), rounds.iter().filter_map(timed).collect());
        Backlog { name: self.name, state, site, unit: self.unit, peak, last, samples }
    }

    fn at_worst_site(&self, rounds: &[Round]) -> Option<Backlog> {
        let backlogs = sites(rounds).into_iter().map(|site| self.at_site(site, rounds));
        backlogs.reduce(|a, b| if (b.state, b.peak) > (a.state, a.peak) { b } else { a })
    }
}

/// The sites that were members throughout.
fn sites(rounds: &[Round]) -> BTreeSet<u8> {
    let mut sites: BTreeSet<u8> = rounds.iter().flat_map(|it| it.sites.keys().copied()).collect();
    for site in rounds.iter().flat_map(Round::samples).flat_map(|it| &it.non_members) {
        sites.remove(site);
    }
    sites
}

/// The requests that the sites counted. Fails if one of them restarted, which resets its backlogs.
fn requests_seen(rounds: &[Round]) -> Result<u64, String> {
    let of_site = |site: u8| {
        let samples = rounds.iter().filter_map(|round| round.sample(site));
        let counts: Vec<u64> = samples.map(|sample| sample.requests).collect();
        if !counts.is_sorted() {
            return Err(format!("site {site} restarted"));
        }
        Ok(counts.first().zip(counts.last()).map_or(0, |(first, last)| last - first))
    };
    sites(rounds).into_iter().map(of_site).sum()
}

/// A run's result as the load generator saw it.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How long the load lasted.
    pub duration_s: f64,
    /// Requests that ended without an error.
    pub ok: u64,
    /// Requests that ended in an error.
    pub failed: u64,
    /// Whether the run completed, and the generator was not the bottleneck.
    pub is_valid: bool,
    /// The background work that applies to this run.
    pub scope: Scope,
}

/// The verdict on a run's rate.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Sustained {
    /// Whether the rate is sustained, or `None` if that is unknown.
    pub(crate) verdict: Option<bool>,
    reason: String,
    /// The work that fell behind, and `requests` if too many of them failed.
    limited_by: Vec<&'static str>,
    backlogs: Vec<Backlog>,
    /// The peak resident memory of any site.
    memory_peak_bytes: Option<u64>,
}

impl Sustained {
    /// Evaluates a run from the rounds of samples that its [`Monitor`] took.
    pub fn evaluate(mut rounds: Vec<Round>, load: Load) -> Self {
        sample::derive_lags(&mut rounds, load.scope.keep_mib);
        let unusable = unusable(&rounds, load);
        let rounds = if unusable.is_some() { &[] } else { rounds.as_slice() };
        let mut result = Self {
            backlogs: load.scope.work().filter_map(|work| work.at_worst_site(rounds)).collect(),
            memory_peak_bytes: rounds
                .iter()
                .flat_map(Round::samples)
                .filter_map(|it| it.memory)
                .max(),
            ..Self::default()
        };
        result.limited_by = result.names(State::Behind);
        let mut causes = Vec::from_iter(result.behind());
        let failed = load.failed as f64 / (load.ok + load.failed).max(1) as f64;
        if failed > FAILED_MAX && load.is_valid {
            result.limited_by.push("requests");
            causes.push(format!("{:.2} % of the requests failed", failed * 100.0));
        }
        (result.verdict, result.reason) = match unusable.or_else(|| result.inconclusive(load)) {
            _ if !causes.is_empty() => (Some(false), causes.join("; ")),
            Some(reason) => (None, reason),
            None => (Some(true), format!("nothing fell behind in {:.0} s", load.duration_s)),
        };
        result
    }

    fn names(&self, state: State) -> Vec<&'static str> {
        self.backlogs.iter().filter(|it| it.state == state).map(|it| it.name).collect()
    }

    /// Names the background work that fell behind, if any did.
    pub(crate) fn behind(&self) -> Option<String> {
        let names = self.names(State::Behind);
        (!names.is_empty()).then(|| format!("{} fell behind", names.join(", ")))
    }

    fn inconclusive(&self, load: Load) -> Option<String> {
        let unknown = self.names(State::Unknown);
        if !unknown.is_empty() {
            Some(format!("metrics are missing for {}", unknown.join(", ")))
        } else if !load.is_valid {
            Some("the run is invalid".to_owned())
        } else {
            (load.duration_s.round() < DURATION_MIN_S).then(too_short)
        }
    }

    /// Fails unless the rate is known to be sustained.
    pub fn require(&self) -> Result<(), Failure> {
        let (exit, text) = match self.verdict {
            Some(true) => return Ok(()),
            Some(false) => (Exit::Missed, "the rate is not sustained"),
            None => (Exit::Invalid, "it is not known whether the rate is sustained"),
        };
        Err(Failure::new(exit, format_args!("{text}: {}", self.reason)))
    }

    /// Prints the verdict and its figures.
    pub fn print(&self) {
        for Backlog { name, state, site, unit, peak, last, .. } in &self.backlogs {
            let state = match state {
                State::KeptUp => "kept up",
                State::Unknown => "unknown",
                State::Behind => "BEHIND ",
            };
            let figures = peak.zip(*last).map_or_else(
                || "no data".to_owned(),
                |(peak, last)| format!("at most {peak:.1} {unit}, {last:.1} at the end"),
            );
            println!("backlog   {name:<15} {state}  site {site}: {figures}");
        }
        if let Some(bytes) = self.memory_peak_bytes {
            println!("memory    at most {} MB per site", bytes / 1_000_000);
        }
        println!("sustained {self}");
    }
}

fn too_short() -> String {
    format!("the run is shorter than {DURATION_MIN_S} s; let it run longer")
}

/// Returns the reason if the samples cannot be used to evaluate this load.
fn unusable(rounds: &[Round], load: Load) -> Option<String> {
    if rounds.iter().flat_map(Round::samples).next().is_none() {
        return Some("no metrics at the `admin` addresses of the gateway's sites".to_owned());
    }
    match requests_seen(rounds) {
        Err(restart) => Some(restart),
        Ok(_) if rounds.len() < ROUNDS_MIN => Some(too_short()),
        // A loopback `admin` address may belong to another, idle deployment.
        Ok(seen) if seen <= load.ok / 4 => {
            Some("the sites at the `admin` addresses did not receive this load".to_owned())
        }
        Ok(_) => None,
    }
}

impl fmt::Display for Sustained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = self.verdict.map_or("unknown", |is| if is { "yes" } else { "NO" });
        write!(f, "{verdict}: {}", self.reason)
    }
}
