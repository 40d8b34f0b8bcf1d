//! Decides for how long a site that is slower than another leaves its shards to the others. Pure.
//!
//! Slow links count almost at once. A lack of CPU must last, because sites take turns with their
//! background work, and a handover makes the next site busy.

/// Consecutive rounds until slow links count. The peers' reports may be half a round trip behind.
const LINK_ROUNDS: u32 = 8;
/// Rounds until they have recovered.
const LINK_HOLD_ROUNDS: u32 = 100;
/// A lack of CPU counts once it was seen in this many more rounds than not.
const CPU_ROUNDS: u32 = 200;
/// Rounds until such a site leads again. Without shards it cannot tell whether it has recovered.
const CPU_HOLD_ROUNDS: u32 = 600;

/// Why another site reaches a majority much faster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Links,
    Cpu,
}

#[derive(Default)]
pub(super) struct Slowness {
    link_rounds: u32,
    cpu_rounds: u32,
    hold_rounds: u32,
}

impl Slowness {
    /// Takes a round's result, and returns whether the site is slow.
    pub(super) fn update(&mut self, cause: Option<Cause>) -> bool {
        self.link_rounds = if cause == Some(Cause::Links) { self.link_rounds + 1 } else { 0 };
        let step = if cause == Some(Cause::Cpu) { 1 } else { -1 };
        self.cpu_rounds = self.cpu_rounds.saturating_add_signed(step).min(CPU_ROUNDS);
        self.hold_rounds = self.hold_rounds.saturating_sub(1);
        if self.cpu_rounds == CPU_ROUNDS {
            self.hold_rounds = CPU_HOLD_ROUNDS;
        } else if self.link_rounds >= LINK_ROUNDS || cause.is_some() && self.hold_rounds > 0 {
            self.hold_rounds = self.hold_rounds.max(LINK_HOLD_ROUNDS);
        }
        self.hold_rounds > 0
    }
}
