//! When a follow-up (such as a refund) is sent again, and what became of its earlier copies
//! (docs/internals/state-machine.md, C9 and C11). A charge that was not found, and the reversal of
//! a MANUAL attempt, are resent in the same way.

use crate::Now;
use protocol::code::Reason;

/// After this many rejections in a row, a refund needs human help and is retried less often.
const SOFT_REJECTS_MAX: u8 = 30;

/// How often a follow-up or reversal may have been sent.
pub(super) struct Sends {
    any: bool,
    /// Whether the newest copy may have had a predecessor, perhaps from another leader.
    is_repeat: bool,
    /// When this leader sent the newest copy, or 0.
    last_us: u64,
}

impl Sends {
    /// What a leader must assume about an operation that it has not started itself.
    pub(super) const UNKNOWN: Self = Self { any: true, is_repeat: true, last_us: 0 };

    pub(super) fn any(&self) -> bool {
        self.any
    }

    pub(super) fn is_first(&self) -> bool {
        !self.is_repeat
    }

    pub(super) fn last_us(&self) -> u64 {
        self.last_us
    }

    pub(super) fn on_sent(&mut self, now: Now) {
        *self = Self { any: true, is_repeat: self.any, last_us: now.mono_us };
    }

    /// Discounts the newest copy, which was not executed.
    pub(super) fn withdraw(&mut self) {
        self.any = self.is_repeat;
    }

    pub(super) fn mark_never_sent(&mut self) {
        self.any = false;
    }

    /// Notes a former leader's report about its copies.
    pub(super) fn inherit(&mut self, is_only_copy: bool) {
        self.is_repeat = !is_only_copy;
    }
}

/// Whether a refund was repeated although no query has missed its earlier copy.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Doubt {
    #[default]
    None,
    Repeated,
    /// The repeat was temporarily rejected, and awaits a query.
    Postponed,
}

#[derive(Default)]
pub(super) struct Retries {
    /// Whether the next request is another copy, instead of a query.
    is_next: bool,
    /// When to send that copy; 0 if unset.
    at_us: u64,
    /// When and why the provider rejected a follow-up that may have been sent before.
    rejection: Option<(u64, Reason)>,
    /// How many times in a row the provider has temporarily rejected the follow-up.
    soft_rejects: u8,
    /// How many queries in a row did not find the follow-up.
    misses: u8,
    pub(super) doubt: Doubt,
    /// How often this leader has taken the follow-up out of MANUAL.
    reopened: u32,
    /// Whether the follow-up has left MANUAL for one resend, although queries never found it.
    is_on_trial: bool,
}

impl Retries {
    pub(super) fn is_next(&self) -> bool {
        self.is_next
    }

    pub(super) fn at_us(&self) -> u64 {
        self.at_us
    }

    pub(super) fn rejection(&self) -> Option<(u64, Reason)> {
        self.rejection
    }

    pub(super) fn was_rejected(&self) -> bool {
        self.soft_rejects > 0
    }

    pub(super) fn is_always_rejected(&self) -> bool {
        self.soft_rejects >= SOFT_REJECTS_MAX
    }

    pub(super) fn misses(&self) -> u8 {
        self.misses
    }

    pub(super) fn reopened(&self) -> u32 {
        self.reopened
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.is_on_trial
    }

    /// Sets whether the next request is another copy.
    pub(super) fn set_next(&mut self, is_next: bool) {
        self.is_next = is_next;
    }

    pub(super) fn wait_until(&mut self, at_us: u64) {
        self.at_us = at_us;
    }

    /// Notes a copy. The rejection of an earlier one says nothing about it.
    pub(super) fn on_sent(&mut self) {
        (self.is_next, self.rejection) = (false, None);
    }

    /// Discounts the next "not found", because the last copy never left this site.
    pub(super) fn on_unsent(&mut self) {
        self.misses = self.misses.saturating_sub(1);
    }

    pub(super) fn on_accepted(&mut self) {
        (self.is_next, self.rejection, self.soft_rejects, self.misses) = (false, None, 0, 0);
    }

    /// Notes a rejection that proves nothing about an earlier copy.
    pub(super) fn on_rejected(&mut self, reason: Reason, now: Now) {
        self.rejection.get_or_insert((now.mono_us, reason));
        self.is_next = false;
    }

    pub(super) fn on_rejected_for_now(&mut self) {
        self.soft_rejects = self.soft_rejects.saturating_add(1);
        (self.is_next, self.rejection, self.misses) = (true, None, 0);
    }

    pub(super) fn on_missing(&mut self) {
        self.misses = self.misses.saturating_add(1);
    }

    pub(super) fn on_query_failed(&mut self) {
        self.misses = 0;
    }

    pub(super) fn start_trial(&mut self) {
        (self.is_on_trial, self.misses) = (true, 0);
    }

    pub(super) fn on_reopened(&mut self) {
        self.reopened = self.reopened.saturating_add(1);
    }
}
