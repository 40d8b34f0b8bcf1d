//! The common tick: a time at which all sites propose their wallet payments' records, so that these
//! share packets, log writes and wake-ups.
//!
//! A wallet provider takes hundreds of milliseconds, so a short delay matters little, and such
//! records are too rare for the batching of a busy cluster (`rounds`). They wait for the tick, and
//! travel with its heartbeats. A record that must not wait is proposed at once, with all waiting
//! ones. Safety is unaffected: nothing is sent or acknowledged before its record commits. A shard's
//! waiting records are its *open block*.

use crate::engine::output::Delay;

/// The longest time between two common ticks.
pub(super) const INTERVAL_MAX_US: u64 = 15_000;
/// The blocks that near sites propose at a tick arrive within this time.
pub(super) const GATHER_US: u64 = 1_000;
/// The longest wait of [`Delay::Long`].
const LONG_US: u64 = 50_000;
/// The size at which open blocks stop waiting, well before their payments could cause load
/// shedding.
const BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Empty,
    Waiting {
        since_us: u64,
    },
    /// The open blocks are due, and stay so until they are proposed.
    Due {
        by_tick: bool,
    },
}

#[derive(Default)]
pub(super) struct CommonTick {
    state: State,
    next_us: u64,
    is_in_use: bool,
}

impl CommonTick {
    /// Updates the state, once a turn. `bytes` is the size of the open blocks, `delay` the shortest
    /// of their delays, and `next_us` the next common tick.
    pub(super) fn update(&mut self, bytes: usize, delay: Delay, now_us: u64, next_us: u64) {
        let is_tick = std::mem::replace(&mut self.next_us, next_us) <= now_us;
        let since_us = if let State::Waiting { since_us } = self.state { since_us } else { now_us };
        self.state = match self.state {
            _ if bytes == 0 => State::Empty,
            _ if delay == Delay::None || bytes >= BYTES_MAX => State::Due { by_tick: false },
            due @ State::Due { .. } => due,
            _ if is_tick && (delay == Delay::Short || next_us > since_us + LONG_US) => {
                State::Due { by_tick: true }
            }
            _ => State::Waiting { since_us },
        };
    }

    /// The tick that the open blocks wait for.
    pub(super) fn awaited_us(&self) -> Option<u64> {
        matches!(self.state, State::Waiting { .. }).then_some(self.next_us)
    }

    /// Records a proposal. The `left` bytes that did not fit or were rejected stay due.
    pub(super) fn proposed(&mut self, left: usize) {
        self.is_in_use = self.state == State::Due { by_tick: true };
        self.state = if left == 0 { State::Empty } else { State::Due { by_tick: false } };
    }

    /// Whether a tick caused the last proposal.
    pub(super) fn is_in_use(&self) -> bool {
        self.is_in_use
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When the blocks become due, in milliseconds, and whether by a tick.
    fn due(open: impl Fn(u64) -> (usize, Delay)) -> (u64, bool) {
        let mut tick = CommonTick { next_us: 15_000, ..CommonTick::default() };
        let ms = (1..).find(|ms| {
            let (bytes, delay) = open(*ms);
            tick.update(bytes, delay, ms * 1_000, (ms / 15 + 1) * 15_000);
            tick.awaited_us().is_none()
        });
        tick.proposed(0);
        (ms.unwrap(), tick.is_in_use())
    }

    #[test]
    fn blocks_wait_as_long_as_their_most_urgent_record_may() {
        assert_eq!(due(|_| (100, Delay::None)), (1, false));
        assert_eq!(due(|_| (100, Delay::Short)), (15, true));
        assert_eq!(due(|_| (100, Delay::Long)), (45, true));
        assert_eq!(due(|ms| (100, if ms < 20 { Delay::Long } else { Delay::Short })), (30, true));
        assert_eq!(due(|ms| (100, if ms < 7 { Delay::Short } else { Delay::None })), (7, false));
        assert_eq!(due(|ms| (ms as usize * BYTES_MAX / 4, Delay::Long)), (4, false));
    }

    #[test]
    fn blocks_that_miss_their_tick_stay_due() {
        let mut tick = CommonTick::default();
        tick.update(100, Delay::Short, 0, 15_000);
        tick.update(200, Delay::Short, 2_000, 15_000);
        assert_eq!(tick.awaited_us(), None);
        for (left, awaited_us) in [(100, None), (0, Some(15_000))] {
            tick.proposed(left);
            tick.update(100, Delay::Short, 3_000, 15_000);
            assert_eq!(tick.awaited_us(), awaited_us);
        }
    }
}
