//! When an answer proves that a charge can no longer arrive (docs/internals/state-machine.md, C3).
//!
//! "No such number", and "reversed" from a channel without a fence, describe the moment of their
//! question. They count only if the charge could not reach the channel after that moment.

use crate::input::{Now, Operation, Phase};

/// The charge's last send, and the questions that came after its message life.
pub(super) struct Quiet {
    /// When the charge was last sent, or may have been.
    last_send_us: u64,
    /// A question of [`Phase::Quiet`] was sent since.
    asked: bool,
    /// Such questions without an answer.
    unanswered: u32,
    /// The charge was sent again behind one of those. Its answer would look like a newer one.
    spoiled: bool,
}

impl Quiet {
    pub(super) fn since(now: Now) -> Self {
        Self { last_send_us: now.mono_us, asked: false, unanswered: 0, spoiled: false }
    }

    /// Notes a request, and returns its phase.
    pub(super) fn send(&mut self, operation: Operation, life_us: u64, now: Now) -> Phase {
        match operation {
            Operation::Charge => {
                *self = Self { spoiled: self.spoiled || self.unanswered > 0, ..Self::since(now) };
                Phase::Open
            }
            Operation::Query | Operation::Reverse if self.has_lasted(life_us, now) => {
                (self.asked, self.unanswered) = (true, self.unanswered.saturating_add(1));
                Phase::Quiet
            }
            _ => Phase::Open,
        }
    }

    /// Notes that a request of this phase has got its answer.
    pub(super) fn answered(&mut self, phase: Phase) {
        self.unanswered = self.unanswered.saturating_sub(u32::from(phase == Phase::Quiet));
    }

    /// Whether an answer to a request of this phase was given after the charge's last chance.
    ///
    /// The second message life is for a copy of an answer from before the charge was sent again,
    /// which no phase tells from a newer one.
    pub(super) fn is_proof(&self, phase: Phase, life_us: u64, now: Now) -> bool {
        let is_new = phase == Phase::Quiet && self.asked && !self.spoiled;
        is_new && self.has_lasted(life_us.saturating_mul(2), now)
    }

    fn has_lasted(&self, time_us: u64, now: Now) -> bool {
        time_us > 0 && now.mono_us > self.last_send_us.saturating_add(time_us)
    }
}
