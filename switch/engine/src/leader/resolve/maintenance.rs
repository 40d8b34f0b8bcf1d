//! Follow-ups (refunds, captures and profit shares) during a provider's maintenance window
//! (docs/internals/state-machine.md, C11).
//!
//! A follow-up is retried until its deadline, and then goes to operators (MANUAL). A window pauses
//! that deadline's clock only where a late retry is safe: for a capture, and for a follow-up that
//! the provider has not processed. An acquirer may not recognise a late retry of any other refund,
//! and pay it twice. A case is the leader's state for one follow-up.
//!
//! A new leader must know which card refunds are unprocessed, so the log marks them as *parked*
//! (`parking.rs`).

use super::{Case, Subject};
use crate::input::{Evidence, Now};
use crate::leader::{BUSY_RETRY_MS, Rejected};
use crate::order::{Class, FollowUp, FollowUpKind};
use crate::{Engine, LinkHealth, Outputs};
use protocol::code::{Code, RefundState};

/// The response codes for "issuer or switch inoperative" in the two editions of ISO 8583.
const INOPERATIVE: [&str; 2] = ["91", "907"];
/// How often cases and callers recheck, because windows can be added or cancelled at any time.
const RECHECK_MS: u32 = 60_000;
/// The longest pause between retries of a parked refund. Each retry costs two log records.
const PARKED_MAX_US: u64 = 600_000_000;
/// Consecutive failed follow-ups that make an outage. Fewer may be due to the cards' issuers.
const OUTAGE_FAILURES: u32 = 3;
/// An outage ends this long after its last failure, because no retry may be left to see a recovery.
const OUTAGE_US: u64 = 6 * PARKED_MAX_US;

/// The follow-ups that have failed in a window since their channel last responded.
#[derive(Default)]
pub(super) struct Outage {
    /// The start of the channel's silence, which identifies the outage.
    since_us: Option<u64>,
    count: u32,
    last_failed_us: u64,
}

/// What is known about the requests ("copies") that were made for one follow-up.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Copies {
    /// Every copy was either not sent, or found the acquirer inoperative.
    Unprocessed,
    /// As `Unprocessed`, except that the newest copy has no response yet.
    InFlight,
    /// The provider may have processed a copy.
    #[default]
    MaybeBooked,
}

#[derive(Default)]
pub(super) struct WindowState {
    pub(super) copies: Copies,
    /// The time from which the case's deadlines count. Each window moves it forward.
    pub(super) clock_start_us: u64,
    checked_us: u64,
    /// Whether the clock was paused at `checked_us`.
    pub(super) stops_clock: bool,
    /// Whether the follow-up has been counted in an [`Outage`].
    has_failed: bool,
}

impl WindowState {
    pub(super) fn on_copy_sent(&mut self) {
        let is_only = self.copies == Copies::Unprocessed;
        self.copies = if is_only { Copies::InFlight } else { Copies::MaybeBooked };
    }
}

impl Engine {
    /// Returns how long a caller should wait before it retries at an unavailable channel.
    pub(crate) fn retry_ms(&self, channel: u16) -> u32 {
        self.maintenance_left_ms(channel).clamp(BUSY_RETRY_MS.into(), RECHECK_MS.into()) as u32
    }

    /// Rejects a refund or share while its channel is failing in a window. Captures and reversals
    /// are not checked, because their deadlines may pass before the window ends.
    pub(crate) fn admit_in_window(&self, sequence: u64, now: Now) -> Result<(), Rejected> {
        let channel = self.state.orders[sequence].attempt.channel;
        match self.fails_in_window(channel, now) {
            true => Err(Rejected(Code::ChannelUnavailable, self.retry_ms(channel))),
            false => Ok(()),
        }
    }

    /// Whether a channel is in a window, and its health checks or latest follow-ups have failed.
    fn fails_in_window(&self, channel: u16, now: Now) -> bool {
        self.is_in_maintenance(channel) && self.is_up(channel) && {
            let live = &self.site.channels[usize::from(channel) - 1];
            let outage = self.leader.resolver.outages.get(&channel);
            live.health != LinkHealth::default()
                || outage.is_some_and(|it| {
                    let recheck_us = u64::from(RECHECK_MS) * 1000;
                    let lasts_us = if it.count >= OUTAGE_FAILURES { OUTAGE_US } else { recheck_us };
                    it.since_us == live.silent_since_us
                        && now.mono_us < it.last_failed_us + lasts_us
                })
        }
    }

    pub(super) fn count_window_failure(&mut self, case: u32, now: Now) {
        let channel = self.case_follow_up(case).map(|(open, _)| open.channel);
        let Some(channel) = channel.filter(|it| self.is_in_maintenance(*it)) else { return };
        self.mark_channel_silent(channel, now);
        let since_us = self.live_channel(channel).and_then(|it| it.silent_since_us);
        let open = self.leader.resolver.cases.get_mut(case);
        let is_first = open.is_some_and(|it| !std::mem::replace(&mut it.window.has_failed, true));
        let outage = self.leader.resolver.outages.entry(channel).or_default();
        let count = if outage.since_us == since_us { outage.count } else { 0 };
        if is_first || count >= OUTAGE_FAILURES {
            *outage = Outage {
                since_us,
                count: count + u32::from(is_first),
                last_failed_us: now.mono_us,
            };
        }
    }

    pub(crate) fn on_copy_result(&mut self, case: u32, evidence: &Evidence) {
        let open = self.leader.resolver.cases.get_mut(case);
        let Some(open) = open.filter(|it| it.window.copies == Copies::InFlight) else { return };
        open.window.copies = match evidence {
            Evidence::Inconclusive { code } if INOPERATIVE.contains(&code.as_str()) => {
                Copies::Unprocessed
            }
            _ if evidence.is_unsent() => Copies::Unprocessed,
            _ => Copies::MaybeBooked,
        };
    }

    /// The case's follow-up, if a window would stop its clock.
    fn pausable_follow_up(&self, open: &Case) -> Option<&FollowUp> {
        let Subject::FollowUp(slot) = open.subject else { return None };
        let it = self.state.orders.follow_ups.get(slot)?;
        let is_safe = open.window.copies == Copies::Unprocessed || self.is_timely_capture(it);
        (is_safe && it.state == RefundState::Processing).then_some(it)
    }

    /// When [`Self::track_maintenance`] is due.
    pub(super) fn window_due_us(&self, open: &Case, now: Now) -> Option<u64> {
        self.pausable_follow_up(open)?;
        let ms = if open.window.stops_clock { self.retry_ms(open.channel) } else { RECHECK_MS };
        Some(now.mono_us + u64::from(ms) * 1000)
    }

    /// Pauses a follow-up's clock during a window, parks it, and retries it when the window ends.
    pub(crate) fn track_maintenance(&mut self, case: u32, now: Now, out: &mut Outputs) {
        let Some((open, it)) = self.case_follow_up(case) else { return };
        let is_pausable = self.pausable_follow_up(open).is_some();
        let stops_clock = is_pausable && self.is_in_maintenance(open.channel);
        let parks = stops_clock
            && self.cards(open.channel).is_some()
            && it.kind != FollowUpKind::Capture
            && !(it.is_parked() || it.live.ending || self.follow_up_is_unsendable(case));
        let clock_us = self.clock_start_us(open, now);
        let Some(open) = self.leader.resolver.cases.get_mut(case) else { return };
        let has_ended = is_pausable && open.window.stops_clock && !stops_clock;
        if stops_clock || has_ended {
            let paused_us = now.mono_us.saturating_sub(open.window.checked_us);
            open.window.clock_start_us = clock_us.saturating_add(paused_us).min(now.mono_us);
        }
        if has_ended {
            (open.step, open.plan_us) = (0, now.mono_us);
        }
        (open.window.checked_us, open.window.stops_clock) = (now.mono_us, stops_clock);
        if parks {
            self.propose_parking(case, Class::NotSent, now, out);
        }
    }

    /// The pause of a parked refund, which grows with its age.
    pub(super) fn parked_pause_us(&self, open: &Case, now: Now) -> u64 {
        let parked =
            self.pausable_follow_up(open).filter(|it| open.window.stops_clock && it.is_parked());
        parked.map_or(0, |it| {
            now.wall_us.saturating_sub(it.created_ms.saturating_mul(1000)).min(PARKED_MAX_US)
        })
    }
}
