//! The rate search as a pure state machine: it proposes a rate, learns whether the goals were met,
//! and ends with the highest confirmed rate. Drills use a faster, less precise setting.
//!
//! Single runs on a shared host are noisy, so two runs decide. A rate is missed when two runs
//! missed the goals, and confirmed when two of at most three met them. A run in which the generator
//! was the bottleneck says nothing about the switch, and is repeated once. A second such run ends
//! the search without a result, and so do full sites.

/// The number of runs that must meet the goals to confirm a rate.
pub(super) const CONFIRMATIONS: u32 = 2;
/// Bisection ends once the failing rate is at most this multiple of the passing rate.
pub(super) const PRECISION: f64 = 1.03;
/// The factor by which the rate is multiplied when a confirmation fails.
const STEP_DOWN: f64 = 0.97;
/// The maximum number of runs in one search.
pub(super) const TRIES_MAX: u32 = 60;
/// The lowest rate that is tried, in requests per second.
pub(super) const RATE_MIN: f64 = 1.0;

/// The search's next rate, or its end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SearchState {
    /// Try this rate.
    Try(f64),
    /// This rate is confirmed.
    Found(f64),
    /// Not even the lowest rate meets the goals.
    NotFound,
    /// The maximum number of runs was reached.
    Exhausted {
        /// The highest rate that met the goals, unconfirmed.
        good: Option<f64>,
    },
    /// At this rate the generator was the bottleneck, twice: the switch's limit is not known.
    Limited {
        /// The rate that the generator could not send.
        rate: f64,
        /// The highest rate that met the goals, unconfirmed.
        good: Option<f64>,
    },
    /// The search was stopped early.
    Stopped {
        /// The highest rate that met the goals, unconfirmed.
        good: Option<f64>,
    },
    /// The sites are full, so no further run could meet the goals.
    Full {
        /// The highest rate that met the goals, unconfirmed.
        good: Option<f64>,
    },
}

/// A run's verdict on its rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The goals were met.
    Met,
    /// A goal was missed.
    Missed,
    /// The generator was the bottleneck.
    Generator,
    /// The sites have no capacity left for payments.
    Full,
}

/// How thorough a search is.
#[derive(Clone, Copy, Debug)]
struct Settings {
    /// The factor by which the rate grows until a run misses the goals.
    climb: f64,
    precision: f64,
    confirmations: u32,
    /// Runs at one rate that must miss the goals before it counts as missed.
    misses: u32,
}

/// A search between the highest passing rate, `good`, and the lowest failing one, `bad`.
#[derive(Clone, Debug)]
pub struct Search {
    settings: Settings,
    good: Option<f64>,
    bad: Option<f64>,
    max: f64,
    trying: f64,
    confirming: bool,
    tries: u32,
    /// The numbers of runs at the current rate that met the goals, and that missed them.
    met: u32,
    missed: u32,
    /// Whether the current run repeats an inconclusive one.
    is_repeat: bool,
    ended: Option<SearchState>,
}

impl Search {
    /// Starts at a rate, never above `max`.
    pub(crate) fn new(start: f64, max: f64) -> Self {
        Self {
            settings: Settings {
                climb: 2.0,
                precision: PRECISION,
                confirmations: CONFIRMATIONS,
                misses: 2,
            },
            good: None,
            bad: None,
            max,
            trying: start.clamp(RATE_MIN, max),
            confirming: false,
            tries: 0,
            met: 0,
            missed: 0,
            is_repeat: false,
            ended: None,
        }
    }

    /// Starts a quick search that trusts single runs, and ends a few percent below the limit.
    pub fn short(start: f64, max: f64) -> Self {
        let settings = Settings { climb: 1.6, precision: 1.07, confirmations: 0, misses: 1 };
        Self { settings, ..Self::new(start, max) }
    }

    /// The next rate, or the end.
    pub fn state(&self) -> SearchState {
        self.ended.unwrap_or(SearchState::Try(self.trying))
    }

    /// Whether the current try is a confirmation.
    pub(crate) fn confirming(&self) -> bool {
        self.confirming
    }

    /// Ends the search early, keeping the best rate so far.
    pub(crate) fn stop(&mut self) {
        self.ended = Some(SearchState::Stopped { good: self.good });
    }

    /// Records the result of a run at the current rate.
    pub fn record(&mut self, verdict: Verdict) {
        self.tries += 1;
        let was_repeat = std::mem::replace(&mut self.is_repeat, verdict == Verdict::Generator);
        match verdict {
            Verdict::Met => self.met += 1,
            Verdict::Missed => self.missed += 1,
            Verdict::Generator if was_repeat => {
                self.ended = Some(SearchState::Limited { rate: self.trying, good: self.good });
            }
            Verdict::Generator => {}
            Verdict::Full => self.ended = Some(SearchState::Full { good: self.good }),
        }
        if self.ended.is_none() {
            self.decide();
        }
        if self.tries >= TRIES_MAX && self.ended.is_none() {
            self.ended = Some(SearchState::Exhausted { good: self.good });
        }
    }

    /// Moves to the next rate once enough runs at this one agree.
    fn decide(&mut self) {
        if self.confirming && self.met == self.settings.confirmations {
            self.ended = Some(SearchState::Found(self.trying));
        } else if self.confirming && self.missed == self.settings.misses {
            let lower = self.trying * STEP_DOWN;
            if lower < RATE_MIN {
                self.ended = Some(SearchState::NotFound);
            }
            self.try_next(lower);
        } else if !self.confirming && self.met > 0 {
            self.good = Some(self.trying);
            self.narrow();
        } else if !self.confirming && self.missed == self.settings.misses {
            self.bad = Some(self.trying);
            self.narrow();
        }
    }

    fn narrow(&mut self) {
        let Settings { climb, precision, .. } = self.settings;
        match (self.good, self.bad) {
            (Some(good), _) if good >= self.max => self.confirm(good),
            (Some(good), None) => self.try_next((good * climb).min(self.max)),
            (Some(good), Some(bad)) if bad / good <= precision => self.confirm(good),
            (Some(good), Some(bad)) => self.try_next((good * bad).sqrt()),
            (None, Some(bad)) if bad <= RATE_MIN => self.ended = Some(SearchState::NotFound),
            (None, Some(bad)) => self.try_next((bad / (climb * climb)).max(RATE_MIN)),
            (None, None) => {}
        }
    }

    fn confirm(&mut self, rate: f64) {
        self.confirming = true;
        if self.settings.confirmations == 0 {
            self.ended = Some(SearchState::Found(rate));
        }
        self.try_next(rate);
    }

    fn try_next(&mut self, rate: f64) {
        (self.trying, self.met, self.missed) = (rate, 0, 0);
    }
}
