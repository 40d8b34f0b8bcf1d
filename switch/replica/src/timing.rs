//! Raft's timing. Heartbeats and leases are derived from the election timeout.

/// A replica's intervals, in ticks of [`Timing::tick_us`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub tick_us: u64,
    pub heartbeat_ticks: u32,
    /// A follower that receives nothing for this long stands for election. Less preferred sites
    /// wait longer.
    pub election_ticks: u32,
    /// A leader transfers leadership if a write takes longer than this. It is at least four ticks,
    /// a quarter of the election time-out.
    pub stall_ticks: u32,
}

impl Timing {
    /// Failed elections extend the timeout up to this. It covers both writes of a vote, each behind
    /// another write, on disks that almost count as hung.
    pub(super) const BACKOFF_MAX_US: u64 = 4 * STALL_US;

    /// The longest round trip to which timeouts and leases adapt.
    pub const ROUND_TRIP_CAP_US: u64 = EXTENDED_MAX_US / ROUND_TRIPS_EXTENDED;

    /// Derives the timing from an election timeout. Only the tick's length changes, so the ratios
    /// between intervals hold, except that the limit for a hung disk stays a fixed time. The tick
    /// is rounded up, so that the timeout keeps its whole milliseconds.
    pub fn of_election(election_us: u64) -> Self {
        let tick_us = election_us.div_ceil(u64::from(ELECTION_TICKS)).max(1);
        let stall_ticks = (STALL_US / tick_us).clamp(STALL_TICKS_MIN, STALL_US) as u32;
        let (heartbeat_ticks, election_ticks) = (HEARTBEAT_TICKS, ELECTION_TICKS);
        Self { tick_us, heartbeat_ticks, election_ticks, stall_ticks }
    }

    pub fn of_round_trip(round_trip_us: u64) -> Self {
        Self::of_election((round_trip_us * ROUND_TRIPS).max(ELECTION_MIN_US))
    }

    /// Returns this timing, or an *extended* one if the measured round trip is too long for it.
    pub fn extended_for(&self, round_trip_us: u32) -> Self {
        let needed_us = (u64::from(round_trip_us) * ROUND_TRIPS_EXTENDED).min(EXTENDED_MAX_US);
        if needed_us > self.election_us() { Self::of_election(needed_us) } else { *self }
    }

    /// The longest lease that any site of the cluster can hold.
    pub fn lease_max_us(&self) -> u64 {
        self.extended_for(u32::MAX).lease_us()
    }

    /// Whether sites with these election timeouts can work together: neither times out between
    /// the other's heartbeats, and both have the same [`Self::lease_max_us`].
    pub fn are_compatible(a_us: u64, b_us: u64) -> bool {
        a_us == b_us || a_us.max(b_us) <= (2 * a_us.min(b_us)).min(EXTENDED_MAX_US)
    }

    pub fn election_us(&self) -> u64 {
        u64::from(self.election_ticks) * self.tick_us
    }

    pub fn heartbeat_us(&self) -> u64 {
        u64::from(self.heartbeat_ticks) * self.tick_us
    }

    /// How long a leader may send to channels after a message that a majority acknowledged: less
    /// than any follower waits before it stands for election.
    pub fn lease_us(&self) -> u64 {
        self.election_us() / 10 * 9
    }

    /// Longest round trip with which the time-outs work. A vote takes two round trips, and the next
    /// site campaigns a third of the time-out later. A lease outlasts a round trip and two
    /// heartbeats, one of them lost.
    pub fn round_trip_max_us(&self) -> u64 {
        self.election_us() / ROUND_TRIPS_MIN
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::of_election(ELECTION_MIN_US)
    }
}

const HEARTBEAT_TICKS: u32 = 3;
const ELECTION_TICKS: u32 = 16;
/// A disk counts as hung when a write takes longer than this.
const STALL_US: u64 = 400_000;
const STALL_TICKS_MIN: u64 = 4;
/// A shorter time-out would take pauses of a busy machine for crashes, however near the sites are.
const ELECTION_MIN_US: u64 = 80_000;
/// Round trips in an election time-out: by default, and at least.
const ROUND_TRIPS: u64 = 8;
const ROUND_TRIPS_MIN: u64 = 6;
/// Round trips in an extended timeout. Fewer, so that the configured round trip never extends it.
const ROUND_TRIPS_EXTENDED: u64 = 4;
/// The longest extended election timeout. A new leader assumes that the old one's lease was derived
/// from at most this value, so raising it needs a new format level.
const EXTENDED_MAX_US: u64 = 1_600_000;
