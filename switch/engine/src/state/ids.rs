//! The externally visible transaction IDs and event IDs (docs/internals/state-machine.md, C18).
//!
//! They derive from a payment's sequence (its position in the shard) until a restore, when a part
//! of the log is lost. Sequences are then reused, so a `FirstId` record moves all later IDs beyond
//! any that the lost part can have issued. Records still identify payments and events by sequence.

use crate::Engine;
use crate::record::{Body, put_u16, put_u64};
use protocol::id::TransactionId;

/// The exclusive upper bound of a shard's IDs. The higher bits identify the cell.
pub(crate) const IDS_END: u64 = 1 << 44;
/// 2026-01-01, Unix milliseconds.
const EPOCH_MS: u64 = 1_767_225_600_000;
/// How many IDs a shard may use per millisecond, on average since its last `FirstId` record. At
/// this rate they last until 2060.
const IDS_PER_MS: u64 = 16;
/// The number of IDs that remain above the highest value of [`first_id`].
const HEADROOM: u64 = 1 << 38;

/// Returns the first ID of a log that resumes at `now_ms` (Unix time), or `None` if the clock is
/// wrong. The ID comes from the clock so that two restores of one backup issue different IDs.
pub fn first_id(now_ms: u64) -> Option<u64> {
    let first = now_ms.checked_sub(EPOCH_MS)?.checked_mul(IDS_PER_MS)?;
    (1..IDS_END - HEADROOM).contains(&first).then_some(first)
}

/// Consecutive IDs, starting at `id`, for the payments from `sequence` up to the next run.
#[derive(Clone, Copy)]
struct Run {
    sequence: u64,
    id: u64,
}

/// The mapping from sequences to IDs, as set by a shard's `FirstId` records.
#[derive(Default)]
pub(crate) struct Ids {
    /// Sorted by both fields. Payments before the first run have their sequence as ID.
    runs: Vec<Run>,
    /// The next event's ID, or 0 while event IDs derive from the payment and the event's number.
    next_event: u64,
}

impl Ids {
    /// Applies a `FirstId` record that precedes payment `sequence`. IDs never decrease.
    pub(crate) fn begin_at(&mut self, first: u64, sequence: u64) {
        let id = first.max(self.id(sequence));
        self.runs.pop_if(|unused| unused.sequence == sequence);
        self.runs.push(Run { sequence, id });
        self.next_event = self.next_event.max(id);
    }

    /// Whether a part of the log has ever been lost.
    pub(crate) fn has_lost_log(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Whether a payment began before the newest restore.
    #[inline]
    pub(crate) fn predates_restore(&self, sequence: u64) -> bool {
        self.runs.last().is_some_and(|run| sequence < run.sequence)
    }

    /// The first ID after the newest restore, equal in all shards, or 0 if there was none.
    pub(crate) fn newest_restore(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.id)
    }

    /// The time of the newest restore, Unix microseconds: the inverse of [`first_id`].
    pub(crate) fn restored_us(&self) -> Option<u64> {
        self.runs.last().map(|run| (EPOCH_MS + run.id / IDS_PER_MS) * 1000)
    }

    /// The highest id that this log is about to issue, with `sequence` as its next payment.
    fn next(&self, sequence: u64) -> u64 {
        self.id(sequence).max(self.next_event)
    }

    #[inline]
    fn id(&self, sequence: u64) -> u64 {
        let run = self.runs.iter().rfind(|run| run.sequence <= sequence);
        run.map_or(sequence, |run| run.id + (sequence - run.sequence))
    }

    /// Returns `None` if the ID was skipped, and so may have been a lost payment's.
    fn sequence(&self, id: u64) -> Option<u64> {
        let run = self.runs.iter().rfind(|run| run.id <= id);
        let sequence = run.map_or(id, |run| run.sequence + (id - run.id));
        (self.id(sequence) == id).then_some(sequence)
    }

    /// Allocates a new event's external ID, or returns 0 if it needs none. An old payment may have
    /// had an event with the same number in the lost log, so events have their own counter.
    #[inline]
    pub(crate) fn take_alias(&mut self) -> u64 {
        let alias = self.next_event;
        self.next_event += u64::from(alias > 0);
        alias
    }

    pub(crate) fn encode(&self, b: &mut Vec<u8>) {
        put_u64(b, self.next_event);
        put_u16(b, self.runs.len() as u16);
        for run in &self.runs {
            put_u64(b, run.sequence);
            put_u64(b, run.id);
        }
    }

    pub(crate) fn read(b: &mut Body<'_>) -> Option<Self> {
        let value = |b: &mut Body<'_>| b.u64().filter(|value| *value < IDS_END);
        let next_event = value(b)?;
        let count = b.u16()?;
        let run = |_| Some(Run { sequence: value(b)?, id: value(b)? });
        let runs: Vec<Run> = (0..count).map(run).collect::<Option<_>>()?;
        let ascend = runs.is_sorted_by(|a, b| a.sequence < b.sequence && a.id < b.id);
        ascend.then_some(Self { runs, next_event })
    }
}

impl Engine {
    #[inline]
    pub(crate) fn transaction_id(&self, sequence: u64) -> TransactionId {
        self.config.cell.transaction_id(self.config.shard, self.state.ids.id(sequence))
    }

    /// The sequence that a payment with this id has or would get.
    pub(crate) fn sequence_of(&self, id: TransactionId) -> Option<u64> {
        let sequence = self.state.ids.sequence(self.config.cell.local_id(id)?);
        sequence.filter(|_| id.shard() == self.config.shard)
    }

    /// Whether a restore has skipped the ID, so that it may be a lost payment's.
    pub(crate) fn is_skipped(&self, id: TransactionId) -> bool {
        let own = self.config.cell.local_id(id).filter(|_| id.shard() == self.config.shard);
        own.is_some_and(|own| self.state.ids.sequence(own).is_none())
    }

    /// The first ID after the newest restore or recovery, or 0 if there was none.
    pub fn newest_restore(&self) -> u64 {
        self.state.ids.newest_restore()
    }

    /// A value above every payment ID and event ID issued so far.
    pub fn next_id(&self) -> u64 {
        self.state.ids.next(self.state.orders.committed)
    }
}
