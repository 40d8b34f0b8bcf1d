//! Receives snapshots from leaders whose log begins after this site's log ends.
//!
//! There is one transfer per site at a time. Chunks are accepted in order and acknowledged once
//! stored, so the sender's window bounds the backlog, as does the job queue's size. A snapshot is
//! dropped if a newer one from the same site replaces it, if it stalls, or if it is invalid.

use bytes::Bytes;
use storage::Space;
use storage::disk::Files;
use tracing::{info, warn};

use super::SnapshotIo;
use super::packet::{Body, SnapshotPacket};
use super::runner::{Job, TransferId};
use crate::engine::Engine;
use crate::replica::Base;
use crate::worker::rows::is_rows;
use crate::worker::shard::Shard;

/// The announcement of a snapshot.
pub(super) struct Header {
    pub(super) from: TransferId,
    pub(super) shard: u16,
    pub(super) term: u64,
    pub(super) base: Base,
    pub(super) bytes: u64,
}

/// The size of the largest accepted snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// A transfer is dropped after this long without a packet.
const STALE_US: u64 = 30_000_000;

struct Incoming {
    id: u64,
    shard_index: usize,
    shard: u16,
    term: u64,
    base: Base,
    /// Announced bytes that have not arrived yet.
    left: u64,
    /// The number of chunks submitted to the job queue, and of those stored.
    queued: u32,
    stored: u32,
    last_packet_at_us: u64,
}

/// The transfers from one site.
#[derive(Default)]
struct Peer {
    active: Option<Incoming>,
    /// The ID and chunk count of the last completed transfer. The sender may have missed the
    /// acknowledgement.
    completed: Option<(u64, u32)>,
}

/// A received snapshot that is durable at this site.
pub(super) struct Received {
    pub(super) shard_index: usize,
    pub(super) from: u64,
    pub(super) term: u64,
    pub(super) base: Base,
    pub(super) engine: Box<Engine>,
    pub(super) bytes: u64,
}

pub(super) struct Receiver {
    /// Indexed by site ID - 1.
    peers: Vec<Peer>,
    /// Transfers that the thread may still write to, and the indexes of their shards.
    writing: Vec<(TransferId, usize)>,
}

impl Receiver {
    pub(super) fn new(sites: u8) -> Self {
        Self { peers: (0..sites).map(|_| Peer::default()).collect(), writing: Vec::new() }
    }

    /// Returns the indexes of the shards that are receiving a snapshot.
    pub(super) fn receiving_shards(&self) -> impl Iterator<Item = usize> + '_ {
        self.writing.iter().map(|(_, at)| *at)
    }

    /// Notes that the thread has stopped writing for a transfer.
    pub(super) fn on_writing_ended(&mut self, from: TransferId) {
        self.writing.retain(|(key, _)| *key != from);
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.peers.resize_with(sites.into(), Peer::default);
    }

    fn peer(&mut self, site: u8) -> Option<&mut Peer> {
        self.peers.get_mut(usize::from(site).checked_sub(1)?)
    }

    fn active(&mut self, key: TransferId) -> Option<&mut Incoming> {
        self.peer(key.site)?.active.as_mut().filter(|active| active.id == key.id)
    }

    /// Drops stalled transfers and those of an earlier term. Drops all transfers when the disk has
    /// space only for the log.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &[Shard],
        space: Space,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        for (site, peer) in (1..).zip(&mut self.peers) {
            let over = |active: &mut Incoming| {
                let shard = shards.get(active.shard_index);
                now_us.saturating_sub(active.last_packet_at_us) > STALE_US
                    || space != Space::Ok
                    || shard.is_some_and(|shard| shard.replica.term() > active.term)
            };
            if let Some(active) = peer.active.take_if(over) {
                io.submit(Job::Drop { from: TransferId { site, id: active.id } });
            }
        }
    }

    /// Handles the announcement of a snapshot. The local history is complete up to block `since`.
    pub(super) fn begin<F: Files>(
        &mut self,
        Header { from, shard, term, base, bytes }: Header,
        shards: &mut [Shard],
        has_space: bool,
        since: u64,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let ack = |chunks| SnapshotPacket { shard, id: from.id, body: Body::Ack { chunks, since } };
        if let Some(active) = self.active(from) {
            // The announcement was repeated because its acknowledgement was lost.
            active.last_packet_at_us = now_us;
            let stored = active.stored;
            return io.send(from.site, &ack(stored));
        }
        let shard_index = shards.iter().position(|it| it.replica.shard() == shard);
        let shard_index = shard_index.filter(|shard_index| {
            shards[*shard_index].replica.would_install(u64::from(from.site), term, &base)
                && bytes <= SNAPSHOT_BYTES_MAX
                && has_space
                && !self.is_receiving(*shard_index, from.site)
        });
        let Some(shard_index) = shard_index else {
            if let Some(shard) = shards.iter_mut().find(|it| it.replica.shard() == shard) {
                shard.replica.ack_if_installed(u64::from(from.site), term, &base);
            }
            return io.send(from.site, &rejection(shard, from));
        };
        // A newer snapshot from the same site replaces the active one.
        if let Some(active) = self.peer(from.site).and_then(|peer| peer.active.take()) {
            io.submit(Job::Drop { from: TransferId { id: active.id, ..from } });
        }
        if !io.try_submit(Job::Receive { from, shard, base }) {
            // The sender will announce it again.
            return;
        }
        self.writing.push((from, shard_index));
        info!(
            shard,
            "shard {shard}: receiving the snapshot at block {} from site {}", base.index, from.site
        );
        let (id, left, active_us) = (from.id, bytes, now_us);
        let active = Incoming {
            id,
            shard_index,
            shard,
            term,
            base,
            left,
            queued: 0,
            stored: 0,
            last_packet_at_us: active_us,
        };
        if let Some(peer) = self.peer(from.site) {
            peer.active = Some(active);
        }
        io.send(from.site, &ack(0));
    }

    /// Whether another site is already sending a snapshot of the shard.
    fn is_receiving(&self, at: usize, site: u8) -> bool {
        let mut peers = (1..).zip(&self.peers).filter(|(other, _)| *other != site);
        peers.any(|(_, peer)| peer.active.as_ref().is_some_and(|active| active.shard_index == at))
    }

    pub(super) fn on_chunk<F: Files>(
        &mut self,
        from: TransferId,
        shard: u16,
        seq: u32,
        chunk: Bytes,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let ack =
            |chunks| SnapshotPacket { shard, id: from.id, body: Body::Ack { chunks, since: 0 } };
        let last = self.peer(from.site).and_then(|peer| peer.completed);
        let Some(active) = self.active(from) else {
            return match last.filter(|(id, _)| *id == from.id) {
                Some((_, chunks)) => io.send(from.site, &ack(chunks)),
                // The transfer was dropped, or belongs to an earlier run of this process.
                None => io.send(from.site, &rejection(shard, from)),
            };
        };
        active.last_packet_at_us = now_us;
        if seq < active.queued {
            let chunks = active.stored;
            return io.send(from.site, &ack(chunks));
        }
        if seq > active.queued {
            // An earlier chunk was lost, and the sender will resend it.
            return;
        }
        // Final payments do not count towards the announced size.
        let bytes = if is_rows(&chunk) { 0 } else { chunk.len() as u64 };
        let Some(left) = active.left.checked_sub(bytes) else {
            return self.give_up(from, "it is longer than announced", io);
        };
        let is_last = chunk.is_empty();
        let job = if is_last { Job::Finish { from } } else { Job::Store { from, chunk } };
        if io.try_submit(job) {
            active.left = left;
            active.queued += 1;
        }
    }

    pub(super) fn on_stored<F: Files>(&mut self, from: TransferId, io: &mut SnapshotIo<F>) {
        let Some(active) = self.active(from) else { return };
        active.stored += 1;
        let (shard, chunks) = (active.shard, active.stored);
        io.send(
            from.site,
            &SnapshotPacket { shard, id: from.id, body: Body::Ack { chunks, since: 0 } },
        );
    }

    /// Completes a transfer whose snapshot is durable.
    pub(super) fn on_received<F: Files>(
        &mut self,
        from: TransferId,
        engine: Box<Engine>,
        bytes: u64,
        io: &mut SnapshotIo<F>,
    ) -> Option<Received> {
        self.on_writing_ended(from);
        self.on_stored(from, io);
        self.active(from)?;
        let peer = self.peer(from.site)?;
        let Incoming { id, shard_index, term, base, stored, .. } = peer.active.take()?;
        peer.completed = Some((id, stored));
        Some(Received { shard_index, from: u64::from(from.site), term, base, engine, bytes })
    }

    /// Drops an unusable snapshot and informs the sender.
    pub(super) fn give_up<F: Files>(
        &mut self,
        from: TransferId,
        why: &str,
        io: &mut SnapshotIo<F>,
    ) {
        if self.active(from).is_none() {
            return;
        }
        let Some(active) = self.peer(from.site).and_then(|peer| peer.active.take()) else { return };
        let (shard, index) = (active.shard, active.base.index);
        warn!(
            shard,
            "shard {shard}: discarded the snapshot at block {index} from site {}: {why}", from.site
        );
        io.submit(Job::Drop { from });
        io.metrics.snapshot_failures.add(1);
        io.send(from.site, &rejection(shard, from));
    }
}

fn rejection(shard: u16, from: TransferId) -> SnapshotPacket {
    SnapshotPacket { shard, id: from.id, body: Body::Rejected }
}
