//! One circuit breaker. While open, it lets occasional payments through as *trials*. A charge is
//! *blamed* if the provider rejects its account, and *bad* if it is blamed or fails technically.
//! Bad charges open the breaker. *Lost* charges, the bad ones that did not succeed later, rank the
//! channel among other unhealthy ones.
//!
//! From narrow to wide, a merchant, its *signer* (the account whose keys sign its requests) and the
//! channel each have a breaker. A breaker *spreads* only `spread_max` bad charges at a time to the
//! next wider one, so that one failing merchant or signer cannot open that breaker for all.
//!
//! A *hit* is a bad charge in the window `bad`, and a lost charge in the window `lost`. Every other
//! charge in a window is a *miss*.

use super::report::Report;
use super::window::Window;
use super::{Outcome, Owner, Payment, Verdict};

/// The bad charges in a row that open a breaker.
const OPEN_IN_A_ROW: u32 = 5;
/// The bad charges among the last 64 that open a breaker: between a normal 2% and a harmful 20%.
const OPEN_IN_WINDOW: u32 = 8;
/// The fewest blamed charges in a row that open a signer's or channel's breaker.
const OPEN_BLAMED_IN_A_ROW: u32 = 8;
/// The good charges in a row that close a breaker. A channel that fails 20% rarely passes 20.
const CLOSE_IN_A_ROW: u8 = 20;
/// The payments between trials, so trials are at most 5% of traffic. A bad trial doubles the gap.
const TRIAL_GAP: u8 = 20;
/// The good charges that a new breaker assumes, so that one unlucky run does not rank it as dead.
const ASSUMED_SERVED: u32 = 5;
/// The outcomes that show a channel's present state. Older ones are dropped when a breaker opens.
const RECENT_OUTCOMES: u32 = 20;
/// A channel that loses this percentage of charges gets no overflow from a full one.
pub(crate) const HOPELESS_PERCENT: u8 = 90;
/// The time between trials of a rejected account, where payments wait for them.
const BLOCKED_TRIAL_US: u64 = 60_000_000;
/// The highest loss percentage. 100 is reserved for outages that probes confirm.
const LOST_PERCENT_MAX: u8 = 99;

/// The state of an open breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trip {
    /// Whose charges the breaker counts.
    pub owner: Owner,
    /// Whether the provider rejects the account. Otherwise charges fail or are slow.
    pub is_blamed: bool,
    /// The good charges in a row that it still needs to close.
    pub good_needed: u8,
    /// The payments that must pass by before the next trial.
    pub trial_in: u8,
}

/// The last change in how the provider treats a merchant's account, with that payment's sequence.
/// Sequences give the order, because responses overtake each other.
#[derive(Clone, Copy, Default)]
enum Account {
    #[default]
    Accepted,
    Rejected(u64),
    AcceptedAgain(u64),
}

#[derive(Default)]
pub(super) struct Breaker {
    /// The open state, or `None` if the breaker is closed.
    pub(super) trip: Option<Trip>,
    /// Until when the current trial awaits its response.
    trial_until_us: u64,
    /// When the account was last rejected, or got a payment since.
    tried_us: u64,
    /// The recent bad charges. They are kept on closing, so that a new fault reopens it sooner.
    bad: Window,
    /// The recent charges in which the provider rejected or accepted the account.
    blamed: Window,
    account: Account,
    lost: Window,
    /// The charges counted, which serve as the clock for `spread_until`. It starts at the channel's
    /// total, so that it never goes back when a breaker is dropped and recreated.
    pub(super) position: u64,
    /// For each failure passed on to the wider breaker, that breaker's `position` at which the
    /// failure leaves its window. Another failure may then be passed on.
    spread_until: [u64; Owner::Signer.spread_max()],
    pub(super) report: Report,
}

impl Breaker {
    pub(super) fn new(position: u64) -> Self {
        Self { position, lost: Window::of_misses(ASSUMED_SERVED), ..Self::default() }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.trip.is_none() && self.bad.hits() == 0 && self.blamed.hits() == 0
    }

    pub(super) fn was_just_blamed(&self) -> bool {
        self.blamed.hits_in_a_row() > 0
    }

    /// When the next trial is due, if the breaker is open and the provider still rejects the account.
    pub(super) fn blocked_until_us(&self) -> Option<u64> {
        (self.trip.is_some() && self.was_just_blamed()).then(|| self.tried_us + BLOCKED_TRIAL_US)
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.bad.hits_in_a_row() as usize > Owner::Merchant.spread_max()
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.bad.hits_in_a_row() == 0
    }

    /// Whether a rejection of this payment is a *relapse*: the merchant was rejected before, and has
    /// succeeded in between. Neither a block nor its end looks like that.
    pub(super) fn is_relapse(&self, sequence: u64) -> bool {
        matches!(self.account, Account::AcceptedAgain(at) if at < sequence)
    }

    pub(super) fn track_account(&mut self, verdict: Verdict, sequence: u64) {
        self.account = match (self.account, verdict) {
            (Account::Accepted, Verdict::Blamed) => Account::Rejected(sequence),
            (_, Verdict::Blamed) if self.is_relapse(sequence) => Account::Rejected(sequence),
            (Account::Rejected(at), Verdict::Good) if at < sequence => {
                Account::AcceptedAgain(sequence)
            }
            (account, _) => account,
        };
    }

    pub(super) fn record(&mut self, owner: Owner, verdict: Verdict, now_us: u64) {
        self.trial_until_us = 0;
        if !matches!(verdict, Verdict::Failed | Verdict::Neutral) {
            self.blamed.push(verdict == Verdict::Blamed);
        }
        match verdict {
            Verdict::Neutral => {}
            Verdict::Declined => self.allow_trial(),
            Verdict::Good => self.record_good(),
            Verdict::Blamed if owner != Owner::Merchant => self.record_shared_blame(owner),
            Verdict::Blamed | Verdict::Failed => self.record_bad(owner, verdict, now_us),
        }
    }

    fn push(&mut self, verdict: Verdict) {
        self.position += 1;
        self.bad.push(verdict.is_bad());
        self.report.count(verdict);
    }

    fn record_good(&mut self) {
        self.push(Verdict::Good);
        let Some(trip) = &mut self.trip else { return };
        (trip.good_needed, trip.trial_in) = (trip.good_needed - 1, 0);
        if trip.good_needed == 0 {
            self.trip = None;
            self.report.recover();
        }
    }

    fn record_bad(&mut self, owner: Owner, verdict: Verdict, now_us: u64) {
        self.push(verdict);
        self.tried_us = now_us;
        let opens = self.bad.hits_in_a_row() >= OPEN_IN_A_ROW || self.bad.hits() >= OPEN_IN_WINDOW;
        if opens || self.trip.is_some() {
            self.open(owner, verdict, CLOSE_IN_A_ROW);
            if verdict == Verdict::Failed {
                self.report.raise(owner, now_us);
            }
        }
    }

    /// Counts a blamed charge at a signer's or channel's breaker. Only an unbroken run suggests
    /// that the signer is revoked, so one good charge closes the breaker again. Many blocked
    /// merchants make runs by chance, so the run must also hold most of the recent rejections.
    fn record_shared_blame(&mut self, owner: Owner) {
        let run = self.blamed.hits_in_a_row();
        match run >= OPEN_BLAMED_IN_A_ROW && 2 * run > self.blamed.hits() {
            true => self.open(owner, Verdict::Blamed, 1),
            false => self.allow_trial(),
        }
    }

    fn open(&mut self, owner: Owner, cause: Verdict, good_needed: u8) {
        if self.trip.is_none() {
            self.lost = self.lost.newest(RECENT_OUTCOMES);
        }
        let trial_in = TRIAL_GAP + self.trip.map_or(0, |it| it.trial_in.min(TRIAL_GAP));
        let is_blamed = cause == Verdict::Blamed;
        self.trip = Some(Trip { owner, is_blamed, good_needed, trial_in });
    }

    fn allow_trial(&mut self) {
        self.trip.iter_mut().for_each(|it| it.trial_in = 0);
    }

    /// Lets one good charge close this breaker, after a wider one has closed. It does not close at
    /// once, because its merchant or signer may have a separate fault.
    pub(super) fn on_wider_closed(&mut self) {
        if let Some(trip) = self.trip.as_mut().filter(|it| !it.is_blamed) {
            (trip.good_needed, trip.trial_in, self.report) = (1, 0, Report::default());
        }
    }

    /// Whether the wider breaker should count this bad charge too, which uses up an allowance.
    pub(super) fn try_spread(
        &mut self,
        owner: Owner,
        verdict: Verdict,
        wider_position: u64,
    ) -> bool {
        if verdict == Verdict::Blamed {
            return self.blamed.hits_in_a_row() as usize <= owner.spread_max();
        }
        let free =
            self.spread_until[..owner.spread_max()].iter_mut().find(|it| **it <= wider_position);
        free.map(|until| *until = wider_position + u64::from(Window::LEN)).is_some()
    }

    pub(super) fn record_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Recovered => self.lost.undo_newest_hit(),
            Outcome::Served | Outcome::Lost => self.lost.push(outcome == Outcome::Lost),
        }
    }

    pub(super) fn lost_percent(&self) -> u8 {
        let is_blocked = self.trip.is_some_and(|it| it.is_blamed)
            && self.blamed.hits_in_a_row() >= OPEN_IN_A_ROW;
        let percent = match self.lost.newest(RECENT_OUTCOMES).percent() {
            _ if is_blocked => LOST_PERCENT_MAX,
            recent @ HOPELESS_PERCENT.. => recent,
            _ => self.lost.percent(),
        };
        percent.min(LOST_PERCENT_MAX)
    }

    /// Each trial waits until the last has a response or is overdue. Otherwise quick successes
    /// would hide the charges that hang.
    pub(super) fn is_trial_due(&self, now_us: u64) -> bool {
        now_us >= self.trial_until_us && self.trip.is_some_and(|it| it.trial_in == 0)
    }

    pub(super) fn count_payment(&mut self, payment: Payment, few_succeed: bool, now_us: u64) {
        let Some(trip) = &mut self.trip else { return };
        trip.trial_in = trip.trial_in.saturating_sub(1);
        self.tried_us = now_us;
        match payment {
            Payment::Ignores => {}
            Payment::Avoids => self.report.renew(now_us),
            Payment::Trial { timeout_us } => {
                (trip.trial_in, self.trial_until_us) = (TRIAL_GAP, now_us + timeout_us);
            }
            Payment::LastResort => {
                let may_be_sites_fault = trip.owner != Owner::Merchant || few_succeed;
                let lost_percent = self.lost.newest(RECENT_OUTCOMES).percent();
                self.report.count_last_resort(may_be_sites_fault, lost_percent);
            }
        }
    }
}
