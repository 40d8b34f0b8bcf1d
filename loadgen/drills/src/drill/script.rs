//! Schedules a drill's faults while the load runs.
//!
//! The seed decides times and target sites. Every script undoes its faults; an error ends the drill
//! and all its processes. `inject` injects the faults into the `stage`, the running test
//! deployment.

use super::action::{Action, PlannedFault, Sequence, Target};
use super::locks::FaultLocks;
use super::losses::Losses;
use super::scenarios::open_payments::open_states;
use super::scenarios::restore::{Disaster, RestoreReport};
use super::scenarios::risk::{Freezes, Planted};
use super::scenarios::steady::{LeaderChanges, Sizes};
use super::scenarios::wallet_down::Rerouting;
use crate::stage::Stage;
use futures_util::future::join_all;
use loadgen_cluster::STATUS_AGE;
use loadgen_common::rng::Stream;
use loadgen_common::{Exit, Failure};
use loadgen_load::measure::sales::Sales;
use loadgen_load::plan::schedule::Arrival;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

/// Minimum load before the first fault.
pub(super) const LEAD_IN: Duration = Duration::from_millis(1_500);
/// The first fault starts at a random time within this span after `LEAD_IN`.
const LEAD_IN_SPREAD_MS: u64 = 1_000;
/// Minimum load after the last fault, so that the recovery can be measured.
const TAIL: Duration = Duration::from_millis(1_500);
/// Longest wait for stable leaders, or for a site to catch up.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// Longest wait for a site to lead again. After a stalled write a site declines to lead for 5 s,
/// after the next for 10 s, then for 20 s.
pub(super) const FAILBACK_MAX: Duration = Duration::from_secs(30);
/// The shorter wait for a site that may decline to lead for longer. Its failback is optional.
pub(super) const FAILBACK_SHORT: Duration = Duration::from_secs(10);
pub(super) const POLL: Duration = Duration::from_millis(50);

/// The record of one injected fault.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) what: String,
    /// The site that it hit; 0 when none in particular.
    pub(super) site: u8,
    /// The leader of each shard just before the fault.
    pub(super) leaders: Vec<u8>,
    /// When the fault was injected.
    pub(super) at: Instant,
    /// When it was undone.
    pub(super) healed: Instant,
    /// Time from healing until the site had caught up.
    pub(super) catch_up: Option<Duration>,
    pub(super) failback: Failback,
}

/// Whether a healed site led a shard again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failback {
    /// It led no shard before, or the drill did not require its return.
    NotExpected,
    /// It led again this long after it was healed.
    After(Duration),
    /// It did not lead again within the time limit.
    Never,
}

impl Fault {
    /// Whether the site led this shard.
    pub(super) fn affects(&self, shard: u16) -> bool {
        self.site != 0 && self.leaders.get(usize::from(shard)) == Some(&self.site)
    }

    /// Returns when the fault ended, including its site's catch-up.
    pub(super) fn ended_at(&self) -> Instant {
        self.healed + self.catch_up.unwrap_or_default()
    }

    /// The later of `ended_at` and the time when the site led a shard again.
    pub(super) fn failback_at(&self) -> Instant {
        match self.failback {
            Failback::After(after) => self.ended_at().max(self.healed + after),
            Failback::NotExpected | Failback::Never => self.ended_at(),
        }
    }
}

pub(super) struct ScriptRecord {
    pub(super) faults: Vec<Fault>,
    /// The leader of each shard at the end.
    pub(super) leaders: Vec<u8>,
    pub(super) found: ScenarioData,
}

/// Measurements that only some drills take.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct ScenarioData {
    /// The scenario's own sales. Those of the load are added when it has ended.
    pub(super) sales: Sales,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) changes: Option<LeaderChanges>,
    /// The failed sales, by type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) losses: Option<Losses>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sizes: Option<Sizes>,
    /// Where the wallets' payments went.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wallets: Option<Rerouting>,
    /// The findings and freezes that the drill `risk` expects, until they are evaluated.
    #[serde(skip)]
    pub(super) planted: Option<Planted>,
    /// Whom the risk rules have frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) freezes: Option<Freezes>,
    /// When all sites were lost.
    #[serde(skip)]
    pub(super) disaster: Option<Disaster>,
    /// The unpaid offers of a collection code that were lost with them.
    #[serde(skip)]
    pub(super) lost_offers: Vec<String>,
    /// What the restore has kept and lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<RestoreReport>,
    /// What became of the payment links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) links: Option<super::scenarios::checkout::LinkChecks>,
    /// What became of each phase's sales.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) peak_day: Option<super::scenarios::peak_day::PeakDay>,
    /// The requests of each phase of `two-acquirers`, until they are evaluated.
    #[serde(skip)]
    pub(super) phases: Option<[std::ops::Range<u64>; 3]>,
    /// The providers' own outages, which explain failures on every shard.
    #[serde(skip)]
    pub(super) outages: Vec<std::ops::Range<Instant>>,
    /// The goals that the scenario has measured itself.
    #[serde(skip)]
    pub(super) goals: Vec<super::scenarios::peak_day::Goal>,
    /// The score of each scenario of `bad-days`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) bad_days: Vec<super::scenarios::bad_days::Score>,
}

/// When a drill's own faults begin, and how long they last.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Timing {
    /// Time from the start of the load to the first fault.
    pub(super) lead_in: Duration,
    /// How long each fault lasts.
    pub(super) hold: Duration,
}

impl Timing {
    /// A pure function of the seed and the repetition's number.
    pub(super) fn new(seed: u64, repetition: u64, duration: Duration) -> Self {
        let spread = Stream::new(seed, 300).below(repetition * 64 + 1, LEAD_IN_SPREAD_MS);
        Self { lead_in: LEAD_IN + Duration::from_millis(spread), hold: Self::hold(duration) }
    }

    pub(super) fn hold(duration: Duration) -> Duration {
        duration.mul_f64(0.35)
    }

    /// Returns the shape of the load for a sequence of faults.
    pub(super) fn arrival(self, sequence: &Sequence) -> Result<Arrival, Failure> {
        let shape = match sequence {
            Sequence::One(Action::Load(times)) => {
                let (lead_in, hold) = (self.lead_in.as_secs_f64(), self.hold.as_secs_f64());
                format!("poisson+spike:{lead_in:.3}+{hold:.3}={times}")
            }
            Sequence::Planned { shape, .. } => shape.clone(),
            _ => return Ok(Arrival::Poisson),
        };
        Arrival::parse(&shape).map_err(Failure::usage)
    }
}

/// Injects the faults of one repetition, while load runs for at least `duration`.
pub(super) struct Script<'a> {
    pub(super) stage: &'a Stage,
    rng: Stream,
    repetition: u64,
    draws: Cell<u64>,
    duration: Duration,
    timing: Timing,
    pub(super) locks: FaultLocks,
    /// States that [`Action::KillInEveryState`] has not hit yet.
    pub(super) untested: RefCell<Vec<&'static str>>,
    /// The leader changes during [`Action::FlapSite`].
    pub(super) flapped: Cell<Option<LeaderChanges>>,
}

impl<'a> Script<'a> {
    /// The script of one repetition.
    pub(super) fn new(stage: &'a Stage, seed: u64, repetition: u64, duration: Duration) -> Self {
        let timing = Timing::new(seed, repetition, duration);
        let rng = Stream::new(seed, 300);
        let locks = FaultLocks::new(stage.deployment.all_sites().count());
        let untested = RefCell::new(open_states(stage));
        // The first draw is the timing's.
        let (draws, flapped) = (Cell::new(1), Cell::new(None));
        Self { stage, rng, repetition, draws, duration, timing, locks, untested, flapped }
    }

    pub(super) fn timing(&self) -> Timing {
        self.timing
    }

    /// A seeded random number below `bound`.
    pub(super) fn draw(&self, bound: u64) -> u64 {
        self.draws.set(self.draws.get() + 1);
        self.rng.below(self.repetition * 64 + self.draws.get() % 64, bound)
    }

    /// Runs a sequence of faults.
    pub(super) async fn run(self, sequence: &Sequence) -> Result<ScriptRecord, Failure> {
        let started = Instant::now();
        let Timing { lead_in, hold } = self.timing;
        let mut found = ScenarioData::default();
        let faults = match sequence {
            Sequence::Planned { faults, .. } => self.run_planned(faults, started).await?,
            Sequence::One(action) => {
                tokio::time::sleep(lead_in).await;
                let victim = self.victim_of(action, 0).await?;
                self.inject(action, victim, hold).await?
            }
            Sequence::Twice(action) => {
                tokio::time::sleep(lead_in).await;
                let first = self.victim(0).await?;
                let mut faults = self.inject(action, first, hold).await?;
                // The second fault follows as soon as the first site has caught up.
                let second = self.victim(first).await?;
                faults.extend(self.inject(action, second, hold).await?);
                faults
            }
            Sequence::SecondKill => {
                tokio::time::sleep(lead_in).await;
                let first = self.victim(0).await?;
                let mut faults = vec![self.kill_and_catch_up(first, hold).await?];
                // Do not wait for stable leaders: transfers back are part of the test.
                let leaders = self.stage.deployment.leaders().await;
                let second = self.pick(&leaders, first)?;
                faults.extend(self.inject(&Action::Kill, second, hold).await?);
                faults
            }
            Sequence::Steady(length) => {
                tokio::time::sleep(lead_in).await;
                self.stable_leaders().await?;
                let (period, changes) = self.run_steady(*length).await?;
                found.changes = Some(changes);
                vec![period]
            }
            Sequence::Each(action) => {
                tokio::time::sleep(lead_in).await;
                let mut faults = Vec::new();
                for site in self.stage.deployment.sites() {
                    self.stable_leaders().await?;
                    faults.extend(self.inject(action, site, hold).await?);
                }
                faults
            }
            Sequence::Lifecycle => self.lifecycle().await?,
            Sequence::TwoAcquirers => {
                let (fault, phases) = self.degrade_acquirer().await?;
                found.phases = Some(phases);
                vec![fault]
            }
            Sequence::PeakDay(options) => {
                let (faults, day) = self.peak_day(*options).await?;
                found.sales = super::sales::of_counts(day.counts());
                found.peak_day = Some(day);
                faults
            }
            Sequence::BadDays(options) => {
                let (faults, scores) = self.bad_days(options).await?;
                scores.iter().for_each(|score| found.sales.add(&score.sales));
                found.bad_days = scores;
                faults
            }
            Sequence::Risk => {
                tokio::time::sleep(lead_in).await;
                let (fault, planted) = self.risk(self.victim(0).await?).await?;
                found.planted = Some(planted);
                vec![fault]
            }
            Sequence::Checkout => {
                tokio::time::sleep(lead_in).await;
                let (fault, links) = self.race_for_links(self.victim(0).await?, hold).await?;
                found.links = Some(links);
                vec![fault]
            }
            Sequence::Restore => {
                tokio::time::sleep(lead_in).await;
                // No site is left to wait for.
                return self.back_up_and_kill(self.duration).await;
            }
            Sequence::Upgrade => {
                tokio::time::sleep(lead_in).await;
                self.upgrade().await?
            }
        };
        found.changes = found.changes.or(self.flapped.get());
        let length = match sequence {
            Sequence::Planned { length, .. } => *length,
            _ => self.duration,
        };
        let rest = length.saturating_sub(started.elapsed());
        let over = faults.iter().map(Fault::ended_at);
        let tail = over.max().map_or(TAIL, |healed| TAIL.saturating_sub(healed.elapsed()));
        tokio::time::sleep(rest.max(tail)).await;
        Ok(ScriptRecord { faults, leaders: self.stable_leaders().await?, found })
    }

    /// Runs timed faults. They may overlap, but not on the same site or resource.
    async fn run_planned(
        &self,
        faults: &[PlannedFault],
        started: Instant,
    ) -> Result<Vec<Fault>, Failure> {
        let leaders = self.stable_leaders().await?;
        let mut used: Vec<u8> = Vec::new();
        for fault in faults {
            used.extend(match fault.target {
                Target::Site(site) => Some(site),
                Target::Random => None,
            });
        }
        let mut running = Vec::new();
        for fault in faults {
            let victim = match fault.target {
                _ if !fault.action.hits_a_site() => 0,
                Target::Site(site) => site,
                Target::Random => self.choose(&leaders, &mut used)?,
            };
            running.push(async move {
                tokio::time::sleep_until((started + fault.at).into()).await;
                self.inject(&fault.action, victim, fault.hold).await
            });
        }
        let mut done = Vec::new();
        for result in join_all(running).await {
            done.extend(result?);
        }
        if faults.iter().any(|fault| fault.action == Action::KillInEveryState) {
            self.check_states_covered()?;
        }
        done.sort_by_key(|fault| fault.at);
        Ok(done)
    }

    /// A random site that leads a shard, preferably one not used yet.
    fn choose(&self, leaders: &[u8], used: &mut Vec<u8>) -> Result<u8, Failure> {
        let mut leading = leaders.to_vec();
        leading.sort_unstable();
        leading.dedup();
        let fresh: Vec<u8> = leading.iter().copied().filter(|site| !used.contains(site)).collect();
        let from = if fresh.is_empty() { &leading } else { &fresh };
        let at = self.draw(from.len().max(1) as u64) as usize;
        let site = from.get(at).copied();
        let site = site.ok_or_else(|| Failure::new(Exit::Invalid, "no site leads a shard"))?;
        used.push(site);
        Ok(site)
    }

    async fn victim_of(&self, action: &Action, except: u8) -> Result<u8, Failure> {
        match action {
            // The load spike has a fixed start, so nothing may delay it.
            Action::Load(_) => Ok(0),
            action if !action.hits_a_site() => self.stable_leaders().await.map(|_| 0),
            _ => self.victim(except).await,
        }
    }

    /// Waits for stable leaders and picks one other than `except`.
    pub(super) async fn victim(&self, except: u8) -> Result<u8, Failure> {
        let leaders = self.stable_leaders().await?;
        self.pick(&leaders, except)
    }

    /// A random leader other than `except`.
    pub(super) fn pick(&self, leaders: &[u8], except: u8) -> Result<u8, Failure> {
        let mut leading = leaders.to_vec();
        leading.sort_unstable();
        leading.dedup();
        leading.retain(|site| *site != except && *site != 0);
        let at = self.draw(leading.len().max(1) as u64) as usize;
        leading.get(at).copied().ok_or_else(|| {
            Failure::new(Exit::Invalid, format_args!("no other site leads a shard: {leaders:?}"))
        })
    }

    /// The leader of each shard, once all shards have one and two polls agree.
    pub(super) async fn stable_leaders(&self) -> Result<Vec<u8>, Failure> {
        let started = Instant::now();
        let mut before = Vec::new();
        while started.elapsed() < RECOVERY_MAX {
            let leaders = self.stage.deployment.leaders().await;
            if leaders == before && !leaders.contains(&0) {
                return Ok(leaders);
            }
            before = leaders;
            tokio::time::sleep(STATUS_AGE).await;
        }
        Err(Failure::new(Exit::Missed, format_args!("some shards have no leader: {before:?}")))
    }

    /// Starts a fault's record with the current leaders. The caller has waited for stable ones.
    pub(super) async fn begin(&self, site: u8, what: impl Into<String>) -> Fault {
        let what = what.into();
        self.stage.session.note(what.clone());
        let leaders = self.stage.deployment.leaders().await;
        let now = Instant::now();
        let failback = Failback::NotExpected;
        Fault { what, site, leaders, at: now, healed: now, catch_up: None, failback }
    }

    /// Marks the end of a fault that hit no particular site.
    pub(super) fn end(&self, fault: &mut Fault, what: &str) {
        fault.healed = Instant::now();
        self.stage.session.note(what.to_owned());
    }

    /// Marks the site as healed and waits until it has caught up.
    pub(super) async fn recover(&self, fault: &mut Fault) -> Result<(), Failure> {
        fault.healed = Instant::now();
        self.await_catch_up(fault).await
    }

    /// As [`Self::recover`], for a site that was healed earlier.
    pub(super) async fn await_catch_up(&self, fault: &mut Fault) -> Result<(), Failure> {
        self.await_catch_up_of(fault.site, fault).await
    }

    /// As `await_catch_up`, for a site that replaces another.
    pub(super) async fn await_catch_up_of(
        &self,
        site: u8,
        fault: &mut Fault,
    ) -> Result<(), Failure> {
        self.stage.session.note(format!("site {site} is back"));
        while !self.stage.is_caught_up(site).await {
            if fault.healed.elapsed() > RECOVERY_MAX {
                let bound = RECOVERY_MAX.as_secs();
                let text = format_args!("site {site} has not caught up after {bound} s");
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
        fault.catch_up = Some(fault.healed.elapsed());
        Ok(())
    }

    /// Waits up to [`FAILBACK_MAX`] until a site that led a shard leads one again. The drill's
    /// verdict includes the result.
    pub(super) async fn await_failback(&self, fault: &mut Fault) {
        self.await_failback_within(FAILBACK_MAX, fault).await;
    }

    /// As [`Self::await_failback`], for at most `bound`.
    pub(super) async fn await_failback_within(&self, bound: Duration, fault: &mut Fault) {
        if !fault.leaders.contains(&fault.site) {
            return;
        }
        let started = Instant::now();
        fault.failback = Failback::Never;
        while started.elapsed() < bound {
            if self.stage.deployment.leaders().await.contains(&fault.site) {
                fault.failback = Failback::After(fault.healed.elapsed());
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_times_follow_the_seed_and_vary() {
        let duration = Duration::from_secs(6);
        let lead_in = |repetition| Timing::new(7, repetition, duration).lead_in;
        assert_eq!(lead_in(3), Timing::new(7, 3, duration).lead_in);
        let bound = LEAD_IN + Duration::from_millis(LEAD_IN_SPREAD_MS);
        assert!((0..100).map(lead_in).all(|lead_in| (LEAD_IN..bound).contains(&lead_in)));
        assert!((1..100).any(|repetition| lead_in(repetition) != lead_in(0)));
        assert_eq!(Timing::new(7, 0, duration).hold, Duration::from_millis(2_100));
    }

    #[test]
    fn an_overload_is_planned_for_the_time_of_its_fault() {
        let timing = Timing { lead_in: Duration::from_secs(2), hold: Duration::from_secs(3) };
        let arrival = timing.arrival(&Sequence::One(Action::Load(6.0))).ok().unwrap();
        let expected = |seconds| arrival.expected(100.0, Duration::from_secs(seconds));
        assert_eq!((expected(2), expected(5), expected(6)), (200.0, 2_000.0, 2_100.0));
        assert_eq!(timing.arrival(&Sequence::Twice(Action::Kill)).ok(), Some(Arrival::Poisson));
    }
}
