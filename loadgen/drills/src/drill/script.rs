//! Schedules a drill's faults while the load runs.
//!
//! The seed decides times and target sites. Every script undoes its faults; an error ends the drill
//! and all its processes. `inject` injects the faults.

use super::action::{Action, Course, Planned, Target};
use super::losses::Losses;
use super::scenarios::restore::{Disaster, Restored};
use super::scenarios::risk::{Freezes, Planted};
use super::scenarios::services::open_states;
use super::scenarios::steady::{Changes, Sizes};
use super::scenarios::wallet_down::Wallets;
use super::turns::Turns;
use crate::stage::Stage;
use loadgen_cluster::STATUS_AGE;
use loadgen_common::rng::Stream;
use loadgen_common::{Exit, Failure};
use loadgen_load::measure::sales::Sales;
use loadgen_load::plan::schedule::Arrival;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::task::Poll;
use std::time::{Duration, Instant};

/// Minimum load before the first fault.
pub(super) const LEAD: Duration = Duration::from_millis(1_500);
/// The first fault starts at a random time within this span after `LEAD`.
const LEAD_SPREAD_MS: u64 = 1_000;
/// Minimum load after the last fault, so that the recovery can be measured.
const TAIL: Duration = Duration::from_millis(1_500);
/// Longest wait for stable leaders, or for a site to catch up.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// Longest wait for a site to lead again. After a stalled write a site declines to lead for 5 s,
/// after the next for 10 s, then for 20 s.
pub(super) const HOME_MAX: Duration = Duration::from_secs(30);
/// The shorter wait for a site that may decline to lead for longer. Its return is not judged.
pub(super) const HOME_SOON: Duration = Duration::from_secs(10);
pub(super) const POLL: Duration = Duration::from_millis(50);

/// The record of one injected fault.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// A short description.
    pub(super) what: String,
    /// The site that it hit; 0 when none in particular.
    pub(super) site: u8,
    /// The leader of each shard just before the fault.
    pub(super) leaders: Vec<u8>,
    /// When it was done.
    pub(super) at: Instant,
    /// When it was undone.
    pub(super) healed: Instant,
    /// Time from healing until the site had caught up.
    pub(super) level: Option<Duration>,
    /// Whether the site led a shard again.
    pub(super) home: Home,
}

/// Whether a healed site led a shard again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    /// It led no shard before, or the drill did not require its return.
    NotAsked,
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

    /// When it was over: its site caught up, if it hit one.
    pub(super) fn over(&self) -> Instant {
        self.healed + self.level.unwrap_or_default()
    }

    /// The later of [`Self::over`] and the time when the site led a shard again.
    pub(super) fn home(&self) -> Instant {
        match self.home {
            Home::After(after) => self.over().max(self.healed + after),
            Home::NotAsked | Home::Never => self.over(),
        }
    }
}

/// The record of a played script.
pub(super) struct ScriptRecord {
    /// The faults.
    pub(super) faults: Vec<Fault>,
    /// The leader of each shard at the end.
    pub(super) leaders: Vec<u8>,
    /// Measurements that only some drills take.
    pub(super) found: Found,
}

/// Measurements that only some drills take.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Found {
    /// The scenario's own sales. Those of the load are added when it has ended.
    pub(super) sales: Sales,
    /// How often leaders changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) changes: Option<Changes>,
    /// The failed sales, by type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) losses: Option<Losses>,
    /// Disk and memory use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sizes: Option<Sizes>,
    /// Where the wallets' payments went.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wallets: Option<Wallets>,
    /// The risk rules' patterns, until they are judged.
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
    pub(super) restored: Option<Restored>,
    /// What became of the payment links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) links: Option<super::scenarios::checkout::Links>,
    /// What became of each phase's sales.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) peak_day: Option<super::scenarios::peak_day::PeakDay>,
    /// The requests of each phase of `two-acquirers`, until they are judged.
    #[serde(skip)]
    pub(super) phases: Option<[std::ops::Range<u64>; 3]>,
    /// The goals that the scenario has measured itself.
    #[serde(skip)]
    pub(super) goals: Vec<super::scenarios::peak_day::Goal>,
    /// The scorecard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) bad_days: Vec<super::scenarios::bad_days::Score>,
}

/// When a drill's own faults begin, and how long they last.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Timing {
    /// The first fault's moment.
    pub(super) lead: Duration,
    /// How long one lasts.
    pub(super) hold: Duration,
}

impl Timing {
    /// A pure function of the seed and the repetition's number.
    pub(super) fn new(seed: u64, repetition: u64, duration: Duration) -> Self {
        let spread = Stream::new(seed, 300).below(repetition * 64 + 1, LEAD_SPREAD_MS);
        Self { lead: LEAD + Duration::from_millis(spread), hold: duration.mul_f64(0.35) }
    }

    /// The load that goes with a course.
    pub(super) fn arrival(self, course: &Course) -> Result<Arrival, Failure> {
        let shape = match course {
            Course::One(Action::Load(times)) => {
                let (lead, hold) = (self.lead.as_secs_f64(), self.hold.as_secs_f64());
                format!("poisson+spike:{lead:.3}+{hold:.3}={times}")
            }
            Course::Planned { shape, .. } => shape.clone(),
            _ => return Ok(Arrival::Poisson),
        };
        Arrival::parse(&shape).map_err(Failure::usage)
    }
}

/// Plays a drill's script; load runs beside it for `duration` at least.
pub(super) struct Script<'a> {
    pub(super) stage: &'a Stage,
    moments: Stream,
    repetition: u64,
    draws: Cell<u64>,
    duration: Duration,
    timing: Timing,
    /// One fault at a time at each place.
    pub(super) turns: Turns,
    /// States that [`Action::KillInEveryState`] has not met yet.
    pub(super) unmet: RefCell<Vec<&'static str>>,
    /// The leader changes during [`Action::FlapSite`].
    pub(super) flapped: Cell<Option<Changes>>,
}

impl<'a> Script<'a> {
    /// The script of one repetition.
    pub(super) fn new(stage: &'a Stage, seed: u64, repetition: u64, duration: Duration) -> Self {
        let timing = Timing::new(seed, repetition, duration);
        let moments = Stream::new(seed, 300);
        let turns = Turns::new(stage.deployment.places().count());
        let unmet = RefCell::new(open_states(stage));
        // The first draw is the timing's.
        let (draws, flapped) = (Cell::new(1), Cell::new(None));
        Self { stage, moments, repetition, draws, duration, timing, turns, unmet, flapped }
    }

    /// When its own faults come.
    pub(super) fn timing(&self) -> Timing {
        self.timing
    }

    /// A seeded random number below `bound`.
    pub(super) fn draw(&self, bound: u64) -> u64 {
        self.draws.set(self.draws.get() + 1);
        self.moments.below(self.repetition * 64 + self.draws.get() % 64, bound)
    }

    /// Plays a course of faults.
    pub(super) async fn play(self, course: &Course) -> Result<ScriptRecord, Failure> {
        let started = Instant::now();
        let Timing { lead, hold } = self.timing;
        let mut found = Found::default();
        let faults = match course {
            Course::Planned { faults, .. } => self.planned(faults, started).await?,
            Course::One(action) => {
                tokio::time::sleep(lead).await;
                let victim = self.victim_of(action, 0).await?;
                self.act(action, victim, hold).await?
            }
            Course::Twice(action) => {
                tokio::time::sleep(lead).await;
                let first = self.victim(0).await?;
                let mut faults = self.act(action, first, hold).await?;
                // The second fault follows as soon as the first site has caught up.
                let second = self.victim(first).await?;
                faults.extend(self.act(action, second, hold).await?);
                faults
            }
            Course::Second => {
                tokio::time::sleep(lead).await;
                let first = self.victim(0).await?;
                let mut faults = vec![self.kill_until_level(first, hold).await?];
                // Do not wait for stable leaders: transfers back are part of the test.
                let leaders = self.stage.deployment.leaders().await;
                let second = self.pick(&leaders, first)?;
                faults.extend(self.act(&Action::Kill, second, hold).await?);
                faults
            }
            Course::Steady(length) => {
                tokio::time::sleep(lead).await;
                self.steady().await?;
                let (stretch, changes) = self.watched(*length).await?;
                found.changes = Some(changes);
                vec![stretch]
            }
            Course::Each(action) => {
                tokio::time::sleep(lead).await;
                let mut faults = Vec::new();
                for site in self.stage.deployment.sites() {
                    self.steady().await?;
                    faults.extend(self.act(action, site, hold).await?);
                }
                faults
            }
            Course::Lifecycle => self.lifecycle().await?,
            Course::TwoAcquirers => {
                let (fault, phases) = self.degrade_acquirer().await?;
                found.phases = Some(phases);
                vec![fault]
            }
            Course::PeakDay(options) => {
                let (faults, day) = self.peak_day(*options).await?;
                found.sales = super::sales::of_counts(day.counts());
                found.peak_day = Some(day);
                faults
            }
            Course::BadDays(options) => {
                let (faults, scores) = self.bad_days(options).await?;
                scores.iter().for_each(|score| found.sales.add(&score.sales));
                found.bad_days = scores;
                faults
            }
            Course::Risk => {
                tokio::time::sleep(lead).await;
                let (fault, planted) = self.risk(self.victim(0).await?).await?;
                found.planted = Some(planted);
                vec![fault]
            }
            Course::Checkout => {
                tokio::time::sleep(lead).await;
                let (fault, links) = self.race_for_links(self.victim(0).await?, hold).await?;
                found.links = Some(links);
                vec![fault]
            }
            Course::Restore => {
                tokio::time::sleep(lead).await;
                // No site is left to wait for.
                return self.back_up_and_kill(self.duration).await;
            }
            Course::Upgrade => {
                tokio::time::sleep(lead).await;
                self.upgrade().await?
            }
        };
        found.changes = found.changes.or(self.flapped.get());
        let length = match course {
            Course::Planned { length, .. } => *length,
            _ => self.duration,
        };
        let rest = length.saturating_sub(started.elapsed());
        let over = faults.iter().map(Fault::over);
        let tail = over.max().map_or(TAIL, |healed| TAIL.saturating_sub(healed.elapsed()));
        tokio::time::sleep(rest.max(tail)).await;
        Ok(ScriptRecord { faults, leaders: self.steady().await?, found })
    }

    /// Plays timed faults. They may overlap, but not at the same place.
    async fn planned(&self, faults: &[Planned], started: Instant) -> Result<Vec<Fault>, Failure> {
        let leaders = self.steady().await?;
        let mut used: Vec<u8> = Vec::new();
        for fault in faults {
            used.extend(match fault.target {
                Target::Site(site) => Some(site),
                Target::Drawn => None,
            });
        }
        let mut running = Vec::new();
        for fault in faults {
            let victim = match fault.target {
                _ if !fault.action.hits_a_site() => 0,
                Target::Site(site) => site,
                Target::Drawn => self.choose(&leaders, &mut used)?,
            };
            running.push(async move {
                tokio::time::sleep_until((started + fault.at).into()).await;
                self.act(&fault.action, victim, fault.hold).await
            });
        }
        let mut done = Vec::new();
        for told in join_all(running).await {
            done.extend(told?);
        }
        if faults.iter().any(|fault| fault.action == Action::KillInEveryState) {
            self.every_state_was_met()?;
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

    async fn victim_of(&self, action: &Action, not: u8) -> Result<u8, Failure> {
        match action {
            // The load spike has a fixed start, so nothing may delay it.
            Action::Load(_) => Ok(0),
            action if !action.hits_a_site() => self.steady().await.map(|_| 0),
            _ => self.victim(not).await,
        }
    }

    /// Waits for stable leaders and picks one other than `not`.
    pub(super) async fn victim(&self, not: u8) -> Result<u8, Failure> {
        let leaders = self.steady().await?;
        self.pick(&leaders, not)
    }

    /// A random leader other than `not`.
    pub(super) fn pick(&self, leaders: &[u8], not: u8) -> Result<u8, Failure> {
        let mut leading = leaders.to_vec();
        leading.sort_unstable();
        leading.dedup();
        leading.retain(|site| *site != not && *site != 0);
        let at = self.draw(leading.len().max(1) as u64) as usize;
        leading.get(at).copied().ok_or_else(|| {
            Failure::new(Exit::Invalid, format_args!("no other site leads a shard: {leaders:?}"))
        })
    }

    /// The leader of each shard, once all shards have one and two polls agree.
    pub(super) async fn steady(&self) -> Result<Vec<u8>, Failure> {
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
        let home = Home::NotAsked;
        Fault { what, site, leaders, at: now, healed: now, level: None, home }
    }

    /// Marks the end of a fault that hit no particular site.
    pub(super) fn over(&self, fault: &mut Fault, what: &str) {
        fault.healed = Instant::now();
        self.stage.session.note(what.to_owned());
    }

    /// Marks the site as healed and waits until it has caught up.
    pub(super) async fn recover(&self, fault: &mut Fault) -> Result<(), Failure> {
        fault.healed = Instant::now();
        self.level(fault).await
    }

    /// As [`Self::recover`], for a site that was healed earlier.
    pub(super) async fn level(&self, fault: &mut Fault) -> Result<(), Failure> {
        self.level_of(fault.site, fault).await
    }

    /// As [`Self::level`], for a site that replaces another.
    pub(super) async fn level_of(&self, site: u8, fault: &mut Fault) -> Result<(), Failure> {
        self.stage.session.note(format!("site {site} is back"));
        while !self.stage.is_caught_up(site).await {
            if fault.healed.elapsed() > RECOVERY_MAX {
                let bound = RECOVERY_MAX.as_secs();
                let text = format_args!("site {site} has not caught up after {bound} s");
                return Err(Failure::new(Exit::Missed, text));
            }
            tokio::time::sleep(POLL).await;
        }
        fault.level = Some(fault.healed.elapsed());
        Ok(())
    }

    /// Waits up to [`HOME_MAX`] until a site that led a shard leads one again. The drill's verdict
    /// includes the result.
    pub(super) async fn returned(&self, fault: &mut Fault) {
        self.returned_within(HOME_MAX, fault).await;
    }

    /// As [`Self::returned`], for at most `bound`.
    pub(super) async fn returned_within(&self, bound: Duration, fault: &mut Fault) {
        if !fault.leaders.contains(&fault.site) {
            return;
        }
        let started = Instant::now();
        fault.home = Home::Never;
        while started.elapsed() < bound {
            if self.stage.deployment.leaders().await.contains(&fault.site) {
                fault.home = Home::After(fault.healed.elapsed());
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Runs all futures concurrently on this task, and returns their results in order.
pub(super) async fn join_all<T>(futures: Vec<impl Future<Output = T>>) -> Vec<T> {
    enum Slot<F, T> {
        Running(F),
        Done(T),
    }
    let mut slots: Vec<_> =
        futures.into_iter().map(|future| Slot::Running(Box::pin(future))).collect();
    poll_fn(|context| {
        let mut all = true;
        for slot in &mut slots {
            let Slot::Running(future) = slot else { continue };
            match future.as_mut().poll(context) {
                Poll::Ready(done) => *slot = Slot::Done(done),
                Poll::Pending => all = false,
            }
        }
        if all { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    let done = |slot| match slot {
        Slot::Done(done) => Some(done),
        Slot::Running(_) => None,
    };
    slots.into_iter().filter_map(done).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_the_seeds_and_spread() {
        let duration = Duration::from_secs(6);
        let lead = |repetition| Timing::new(7, repetition, duration).lead;
        assert_eq!(lead(3), Timing::new(7, 3, duration).lead);
        let bound = LEAD + Duration::from_millis(LEAD_SPREAD_MS);
        assert!((0..100).map(lead).all(|lead| (LEAD..bound).contains(&lead)));
        assert!((1..100).any(|repetition| lead(repetition) != lead(0)));
        assert_eq!(Timing::new(7, 0, duration).hold, Duration::from_millis(2_100));
    }

    #[test]
    fn an_overload_is_planned_for_the_time_of_its_fault() {
        let timing = Timing { lead: Duration::from_secs(2), hold: Duration::from_secs(3) };
        let arrival = timing.arrival(&Course::One(Action::Load(6.0))).ok().unwrap();
        let expected = |seconds| arrival.expected(100.0, Duration::from_secs(seconds));
        assert_eq!((expected(2), expected(5), expected(6)), (200.0, 2_000.0, 2_100.0));
        assert_eq!(timing.arrival(&Course::Twice(Action::Kill)).ok(), Some(Arrival::Poisson));
    }

    #[tokio::test]
    async fn faults_that_overlap_run_at_the_same_time() {
        // The first ends only if the second runs beside it.
        let met = tokio::sync::Notify::new();
        let told = &met;
        let one = |number: u32| async move {
            match number {
                1 => told.notified().await,
                _ => told.notify_one(),
            }
            number
        };
        assert_eq!(join_all(vec![one(1), one(2), one(3)]).await, [1, 2, 3]);
    }
}
