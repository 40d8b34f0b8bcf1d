//! Receives snapshots from leaders whose log begins after this site's log ends.
//!
//! There is one transfer per site at a time. Chunks are accepted in order and acknowledged once
//! stored, so the sender's window bounds the backlog, and the job queue does in any case. A
//! snapshot is dropped if a newer one from the same site replaces it, if it stalls, or if it is
//! invalid.

use bytes::Bytes;
use storage::Space;
use storage::disk::Files;
use tracing::{info, warn};

use super::SnapshotIo;
use super::handling::{Job, Which};
use super::packet::{Body, SnapshotPacket};
use crate::engine::Engine;
use crate::replica::Base;
use crate::worker::rows::is_rows;
use crate::worker::shard::Shard;

/// Largest accepted snapshot, bytes.
const STATE_BYTES_MAX: u64 = 1 << 40;
/// A transfer is dropped after this long without a packet, microseconds.
const STALE_US: u64 = 30_000_000;

/// An incoming snapshot.
struct Incoming {
    id: u64,
    at: usize,
    shard: u16,
    term: u64,
    base: Base,
    /// Announced bytes that have not arrived yet.
    left: u64,
    /// Chunks passed to the job queue, and chunks stored.
    ordered: u32,
    taken: u32,
    heard_us: u64,
}

/// The transfers from one site.
#[derive(Default)]
struct Lane {
    active: Option<Incoming>,
    /// The number and chunk count of the last completed transfer. The sender may have missed the
    /// acknowledgement.
    whole: Option<(u64, u32)>,
}

/// A received snapshot that is durable at this site.
pub(super) struct Arrived {
    pub(super) at: usize,
    pub(super) from: u64,
    pub(super) term: u64,
    pub(super) base: Base,
    pub(super) engine: Box<Engine>,
    pub(super) bytes: u64,
}

/// The receiving end of snapshot transfers.
pub(super) struct Receiver {
    /// By site - 1.
    lanes: Vec<Lane>,
    /// Transfers that the thread may still write to, and the positions of their shards.
    written: Vec<(Which, usize)>,
}

impl Receiver {
    pub(super) fn new(sites: u8) -> Self {
        Self { lanes: (0..sites).map(|_| Lane::default()).collect(), written: Vec::new() }
    }

    /// Positions of the shards that are receiving a snapshot.
    pub(super) fn held(&self) -> impl Iterator<Item = usize> + '_ {
        self.written.iter().map(|(_, at)| *at)
    }

    /// Notes that the thread has stopped writing for a transfer.
    pub(super) fn ended(&mut self, from: Which) {
        self.written.retain(|(which, _)| *which != from);
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.lanes.resize_with(sites.into(), Lane::default);
    }

    fn lane(&mut self, site: u8) -> Option<&mut Lane> {
        self.lanes.get_mut(usize::from(site).checked_sub(1)?)
    }

    fn active(&mut self, which: Which) -> Option<&mut Incoming> {
        self.lane(which.site)?.active.as_mut().filter(|coming| coming.id == which.id)
    }

    /// Drops stalled transfers and those of an earlier term. Drops all transfers when the disk has
    /// room only for the log.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &[Shard],
        space: Space,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        for (site, lane) in (1..).zip(&mut self.lanes) {
            let over = |coming: &mut Incoming| {
                let shard = shards.get(coming.at);
                now_us.saturating_sub(coming.heard_us) > STALE_US
                    || space != Space::Ok
                    || shard.is_some_and(|shard| shard.replica.term() > coming.term)
            };
            if let Some(coming) = lane.active.take_if(over) {
                io.must(Job::Drop { from: Which { site, id: coming.id } });
            }
        }
    }

    /// Handles the announcement of a snapshot. The local history is complete up to block `since`.
    #[expect(clippy::too_many_arguments, reason = "an announcement, and who judges it")]
    pub(super) fn begin<F: Files>(
        &mut self,
        from: Which,
        shard: u16,
        (term, base, bytes): (u64, Base, u64),
        shards: &mut [Shard],
        (has_space, since): (bool, u64),
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let answer =
            |chunks| SnapshotPacket { shard, id: from.id, body: Body::Taken { chunks, since } };
        if let Some(coming) = self.active(from) {
            // A repeated announcement: the answer was lost.
            coming.heard_us = now_us;
            let taken = coming.taken;
            return io.post(from.site, &answer(taken));
        }
        let at = shards.iter().position(|it| it.replica.shard() == shard);
        let at = at.filter(|at| {
            shards[*at].replica.would_take(u64::from(from.site), term, &base)
                && bytes <= STATE_BYTES_MAX
                && has_space
                && !self.is_coming(*at, from.site)
        });
        let Some(at) = at else {
            if let Some(shard) = shards.iter_mut().find(|it| it.replica.shard() == shard) {
                shard.replica.has_already(u64::from(from.site), term, &base);
            }
            return io.post(from.site, &refused(shard, from));
        };
        // A newer snapshot from the same site replaces the active one.
        if let Some(coming) = self.lane(from.site).and_then(|lane| lane.active.take()) {
            io.must(Job::Drop { from: Which { id: coming.id, ..from } });
        }
        if !io.order(Job::Receive { from, shard, base }) {
            // The sender will announce it again.
            return;
        }
        self.written.push((from, at));
        info!(
            shard,
            "shard {shard}: receiving the snapshot at block {} from site {}", base.index, from.site
        );
        let (id, left, heard_us) = (from.id, bytes, now_us);
        let coming = Incoming { id, at, shard, term, base, left, ordered: 0, taken: 0, heard_us };
        if let Some(lane) = self.lane(from.site) {
            lane.active = Some(coming);
        }
        io.post(from.site, &answer(0));
    }

    /// Whether another site is already sending a snapshot of the shard.
    fn is_coming(&self, at: usize, site: u8) -> bool {
        let mut lanes = (1..).zip(&self.lanes).filter(|(other, _)| *other != site);
        lanes.any(|(_, lane)| lane.active.as_ref().is_some_and(|coming| coming.at == at))
    }

    /// Handles a received chunk.
    pub(super) fn chunk<F: Files>(
        &mut self,
        from: Which,
        shard: u16,
        (number, chunk): (u32, Bytes),
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let taken =
            |chunks| SnapshotPacket { shard, id: from.id, body: Body::Taken { chunks, since: 0 } };
        let whole = self.lane(from.site).and_then(|lane| lane.whole);
        let Some(coming) = self.active(from) else {
            return match whole.filter(|(id, _)| *id == from.id) {
                Some((_, chunks)) => io.post(from.site, &taken(chunks)),
                // The transfer was dropped, or belongs to an earlier run of this process.
                None => io.post(from.site, &refused(shard, from)),
            };
        };
        coming.heard_us = now_us;
        if number < coming.ordered {
            let chunks = coming.taken;
            return io.post(from.site, &taken(chunks));
        }
        if number > coming.ordered {
            // An earlier chunk was lost, and the sender will resend it.
            return;
        }
        // Settled payments do not count towards the announced size.
        let bytes = if is_rows(&chunk) { 0 } else { chunk.len() as u64 };
        let Some(left) = coming.left.checked_sub(bytes) else {
            return self.give_up(from, "it is longer than announced", io);
        };
        let is_last = chunk.is_empty();
        let order = if is_last { Job::Finish { from } } else { Job::Take { from, chunk } };
        if io.order(order) {
            coming.left = left;
            coming.ordered += 1;
        }
    }

    /// Acknowledges a stored chunk.
    pub(super) fn taken<F: Files>(&mut self, from: Which, io: &mut SnapshotIo<F>) {
        let Some(coming) = self.active(from) else { return };
        coming.taken += 1;
        let (shard, chunks) = (coming.shard, coming.taken);
        io.post(
            from.site,
            &SnapshotPacket { shard, id: from.id, body: Body::Taken { chunks, since: 0 } },
        );
    }

    /// Completes a transfer whose snapshot is durable.
    pub(super) fn received<F: Files>(
        &mut self,
        from: Which,
        (engine, bytes): (Box<Engine>, u64),
        io: &mut SnapshotIo<F>,
    ) -> Option<Arrived> {
        self.ended(from);
        self.taken(from, io);
        self.active(from)?;
        let lane = self.lane(from.site)?;
        let Incoming { id, at, term, base, taken, .. } = lane.active.take()?;
        lane.whole = Some((id, taken));
        Some(Arrived { at, from: u64::from(from.site), term, base, engine, bytes })
    }

    /// Drops an unusable snapshot and tells the sender.
    pub(super) fn give_up<F: Files>(&mut self, from: Which, why: &str, io: &mut SnapshotIo<F>) {
        if self.active(from).is_none() {
            return;
        }
        let Some(coming) = self.lane(from.site).and_then(|lane| lane.active.take()) else { return };
        let (shard, index) = (coming.shard, coming.base.index);
        warn!(
            shard,
            "shard {shard}: discarded the snapshot at block {index} from site {}: {why}", from.site
        );
        io.must(Job::Drop { from });
        io.metrics.snapshot_failures.add(1);
        io.post(from.site, &refused(shard, from));
    }
}

fn refused(shard: u16, from: Which) -> SnapshotPacket {
    SnapshotPacket { shard, id: from.id, body: Body::Refused }
}
