//! Decides when a site counts as slow, and for how long it then avoids leading. Does no I/O. Time
//! is counted in rounds of probes, which are 50 ms apart.
//!
//! Slow network links count almost at once. A lack of CPU counts only if it lasts: each site is
//! briefly busy with background work, and a handover would just make the next leader busy.

/// Consecutive probe rounds before slow links count. Peers' reports may lag half a round trip.
const LINK_ROUNDS: u32 = 8;
/// Probe rounds without slowness after which the links count as recovered.
const LINK_HOLD_ROUNDS: u32 = 100;
/// A lack of CPU counts once it was seen in this many more rounds than not.
const CPU_ROUNDS: u32 = 200;
/// Probe rounds until a CPU-bound site may lead again. The wait is fixed, because a site that has
/// given up its shards cannot tell whether it could carry them again.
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
