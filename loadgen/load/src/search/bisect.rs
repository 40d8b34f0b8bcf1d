//! The search as a pure state machine: it asks for a rate, is told whether the goals were kept,
//! and ends with the highest confirmed rate. Drills use a shorter setting of it.
//!
//! A shared host spoils single runs, so two runs decide. A rate is missed when two runs missed the
//! goals, and confirmed when two of at most three kept them. A run in which the generator was the
//! bottleneck says nothing about the switch, and is repeated once. A second such run ends the
//! search without a result, and so do full sites.

/// Runs that must keep the goals at the found rate.
pub(super) const CONFIRMATIONS: u32 = 2;
/// The bracket is this narrow when bisection ends.
pub(super) const PRECISION: f64 = 1.03;
/// Factor on the rate when a confirmation fails.
const STEP_DOWN: f64 = 0.97;
/// Rates that are tried at most.
pub(super) const TRIES_MAX: u32 = 60;
/// Slowest rate that is tried.
pub(super) const RATE_MIN: f64 = 1.0;

/// The search's next rate, or its end.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Want {
    /// Try this rate.
    Try(f64),
    /// Confirmed.
    Found(f64),
    /// Not even the slowest rate keeps the goals.
    NotFound,
    /// The tries are used up.
    Spent {
        /// The highest rate that kept the goals, unconfirmed.
        good: Option<f64>,
    },
    /// At this rate the generator was the bottleneck, twice: the switch's limit is not known.
    Limited {
        /// The rate.
        rate: f64,
        /// The highest one that kept the goals, unconfirmed.
        good: Option<f64>,
    },
    /// It was stopped before its end.
    Stopped {
        /// The highest rate that kept the goals, unconfirmed.
        good: Option<f64>,
    },
    /// The sites hold all that they can: no rate would be kept any more.
    Full {
        /// The highest rate that kept the goals, unconfirmed.
        good: Option<f64>,
    },
}

/// A run's verdict on its rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The goals were kept.
    Kept,
    /// They were not.
    Missed,
    /// The generator was the bottleneck.
    Generator,
    /// The sites have no room left for payments.
    Full,
}

/// How thorough a search is.
#[derive(Clone, Copy, Debug)]
struct Care {
    /// Factor of the climb.
    climb: f64,
    precision: f64,
    confirmations: u32,
    /// Runs at one rate that must miss the goals before it counts as missed.
    misses: u32,
}

/// The search.
#[derive(Clone, Debug)]
pub struct Search {
    care: Care,
    good: Option<f64>,
    bad: Option<f64>,
    max: f64,
    trying: f64,
    confirming: bool,
    tries: u32,
    /// Runs at the rate being tried that kept the goals, and that missed them.
    kept: u32,
    missed: u32,
    /// The last run said nothing: this one repeats it.
    again: bool,
    ended: Option<Want>,
}

impl Search {
    /// Starts at a rate, never above `max`.
    pub(crate) fn new(start: f64, max: f64) -> Self {
        Self {
            care: Care {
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
            kept: 0,
            missed: 0,
            again: false,
            ended: None,
        }
    }

    /// One that believes every run, and ends some percent below the limit.
    pub fn short(start: f64, max: f64) -> Self {
        let care = Care { climb: 1.6, precision: 1.07, confirmations: 0, misses: 1 };
        Self { care, ..Self::new(start, max) }
    }

    /// The next rate, or the end.
    pub fn want(&self) -> Want {
        self.ended.unwrap_or(Want::Try(self.trying))
    }

    /// Whether the current try is a confirmation.
    pub(crate) fn confirming(&self) -> bool {
        self.confirming
    }

    /// Ends it as far as it is.
    pub(crate) fn stop(&mut self) {
        self.ended = Some(Want::Stopped { good: self.good });
    }

    /// Takes the result of the rate that was wanted.
    pub fn tell(&mut self, verdict: Verdict) {
        self.tries += 1;
        let again = std::mem::replace(&mut self.again, verdict == Verdict::Generator);
        match verdict {
            Verdict::Kept => self.kept += 1,
            Verdict::Missed => self.missed += 1,
            Verdict::Generator if again => {
                self.ended = Some(Want::Limited { rate: self.trying, good: self.good });
            }
            Verdict::Generator => {}
            Verdict::Full => self.ended = Some(Want::Full { good: self.good }),
        }
        if self.ended.is_none() {
            self.decide();
        }
        if self.tries >= TRIES_MAX && self.ended.is_none() {
            self.ended = Some(Want::Spent { good: self.good });
        }
    }

    /// Goes on when enough runs at this rate say the same.
    fn decide(&mut self) {
        if self.confirming && self.kept == self.care.confirmations {
            self.ended = Some(Want::Found(self.trying));
        } else if self.confirming && self.missed == self.care.misses {
            let lower = self.trying * STEP_DOWN;
            if lower < RATE_MIN {
                self.ended = Some(Want::NotFound);
            }
            self.try_next(lower);
        } else if !self.confirming && self.kept > 0 {
            self.good = Some(self.trying);
            self.narrow();
        } else if !self.confirming && self.missed == self.care.misses {
            self.bad = Some(self.trying);
            self.narrow();
        }
    }

    fn narrow(&mut self) {
        let Care { climb, precision, .. } = self.care;
        match (self.good, self.bad) {
            (Some(good), _) if good >= self.max => self.confirm(good),
            (Some(good), None) => self.try_next((good * climb).min(self.max)),
            (Some(good), Some(bad)) if bad / good <= precision => self.confirm(good),
            (Some(good), Some(bad)) => self.try_next((good * bad).sqrt()),
            (None, Some(bad)) if bad <= RATE_MIN => self.ended = Some(Want::NotFound),
            (None, Some(bad)) => self.try_next((bad / (climb * climb)).max(RATE_MIN)),
            (None, None) => {}
        }
    }

    fn confirm(&mut self, rate: f64) {
        self.confirming = true;
        if self.care.confirmations == 0 {
            self.ended = Some(Want::Found(rate));
        }
        self.try_next(rate);
    }

    fn try_next(&mut self, rate: f64) {
        (self.trying, self.kept, self.missed) = (rate, 0, 0);
    }
}
