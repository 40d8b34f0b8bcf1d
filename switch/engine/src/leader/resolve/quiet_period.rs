//! When a response proves that a charge can no longer arrive (docs/internals/state-machine.md, C3).
//!
//! "Not found" does not rule out a charge that is still in transit. Nor does "reversed", if the
//! provider may still charge a reversed ID. So these responses count only if their request was sent
//! after the *quiet period*: the charge's maximum time in transit, counted from its last send.

use crate::input::{Now, Operation, Phase};

/// The charge's last send, and the requests sent after its maximum time in transit.
pub(super) struct QuietPeriod {
    /// When the charge was last sent, or may have been.
    last_send_us: u64,
    /// Whether a request was sent after the quiet period. Its phase is [`Phase::Quiet`].
    queried: bool,
    /// The number of such requests without a response.
    pending: u32,
    /// Whether the charge was resent while such a request was outstanding. That request's response
    /// predates the resend, but would look like proof about it.
    tainted: bool,
}

impl QuietPeriod {
    pub(super) fn since(now: Now) -> Self {
        Self { last_send_us: now.mono_us, queried: false, pending: 0, tainted: false }
    }

    /// Notes a request, and returns its phase.
    pub(super) fn on_send(&mut self, operation: Operation, life_us: u64, now: Now) -> Phase {
        match operation {
            Operation::Charge => {
                *self = Self { tainted: self.tainted || self.pending > 0, ..Self::since(now) };
                Phase::Open
            }
            Operation::Query | Operation::Reverse if self.has_lasted(life_us, now) => {
                (self.queried, self.pending) = (true, self.pending.saturating_add(1));
                Phase::Quiet
            }
            _ => Phase::Open,
        }
    }

    pub(super) fn on_response(&mut self, phase: Phase) {
        self.pending = self.pending.saturating_sub(u32::from(phase == Phase::Quiet));
    }

    /// Whether a response in this phase dates from after the charge could last arrive.
    ///
    /// Waiting twice `life_us` excludes a duplicate response from before the charge was resent,
    /// which the phase cannot distinguish from a newer one.
    pub(super) fn is_conclusive(&self, phase: Phase, life_us: u64, now: Now) -> bool {
        let is_new = phase == Phase::Quiet && self.queried && !self.tainted;
        is_new && self.has_lasted(life_us.saturating_mul(2), now)
    }

    fn has_lasted(&self, time_us: u64, now: Now) -> bool {
        time_us > 0 && now.mono_us > self.last_send_us.saturating_add(time_us)
    }
}
