//! Sends snapshots to sites whose log ends before this site's log begins.
//!
//! There is one transfer per site at a time, with at most [`WINDOW`] chunks in flight. Chunks are
//! kept until they are acknowledged, and resent when they are lost. If a transfer fails, Raft is
//! informed. It then probes the follower, and requests the newest snapshot if one is still needed.

use std::collections::VecDeque;

use bytes::Bytes;
use tracing::{info, warn};

use super::packet::{Body, SnapshotPacket};
use super::retry::RetryTimer;
use super::runner::{Job, TransferId};
use super::{QUEUED_PER_SITE, SnapshotIo};
use crate::replica::SnapshotSend;
use crate::worker::checkpoint::LastCheckpoint;
use crate::worker::shard::Shard;
use storage::disk::Files;

/// Maximum number of chunks in flight.
const WINDOW: u32 = 4;
/// The `Begin` announcement is repeated after this long.
const ANNOUNCE_US: u64 = 300_000;
/// A transfer is abandoned after this long without a response.
const STALE_US: u64 = 5_000_000;
/// Replaces `STALE_US` while chunks are unacknowledged.
const CHUNK_STALE_US: u64 = 30_000_000;
/// The pause after a site rejects a transfer.
const BACKOFF_US: u64 = 1_000_000;
/// The longest time for which a transfer pins its checkpoint and the log after it.
const HOLD_MAX_US: u64 = 600_000_000;

struct Outgoing {
    shard_index: usize,
    shard: u16,
    sending: SnapshotSend,
    id: u64,
    bytes: u64,
    /// Unacknowledged chunks, oldest first.
    unacked: VecDeque<(u32, Bytes)>,
    /// Whether the receiver has acknowledged the announcement.
    is_accepted: bool,
    /// The receiver's history is complete up to this block.
    since: u64,
    /// The number of chunks requested from the reader, and of those read.
    requested: u32,
    read: u32,
    /// The number of chunks that the receiver has acknowledged.
    acked: u32,
    all_read: bool,
    begun_us: u64,
    announced_us: u64,
    last_active_at_us: u64,
    retry: RetryTimer,
}

/// The transfers to one site.
#[derive(Default)]
struct Peer {
    active: Option<Outgoing>,
    waiting: VecDeque<(usize, SnapshotSend)>,
    /// The end of the pause after a rejection, whose cause (such as a full disk) may last.
    paused_until_us: u64,
}

pub(super) struct Sender {
    /// Indexed by site ID - 1.
    peers: Vec<Peer>,
    last_id: u64,
}

impl Sender {
    pub(super) fn new(sites: u8) -> Self {
        Self { peers: (0..sites).map(|_| Peer::default()).collect(), last_id: 0 }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.peers.resize_with(sites.into(), Peer::default);
    }

    fn peer(&mut self, site: u8) -> Option<&mut Peer> {
        self.peers.get_mut(usize::from(site).checked_sub(1)?)
    }

    /// Queues a snapshot for a follower of this shard.
    pub(super) fn enqueue(&mut self, shard_index: usize, sending: SnapshotSend, shard: &mut Shard) {
        let peer = u8::try_from(sending.site).ok().and_then(|site| self.peer(site));
        let Some(peer) = peer else { return shard.replica.snapshot_failed(&sending) };
        peer.waiting.retain(|(other, _)| *other != shard_index);
        if peer.waiting.len() >= QUEUED_PER_SITE {
            return shard.replica.snapshot_failed(&sending);
        }
        peer.waiting.push_back((shard_index, sending));
    }

    /// Returns the indexes of the shards whose checkpoints must be kept.
    pub(super) fn pinned_shards(&self, now_us: u64) -> impl Iterator<Item = usize> + '_ {
        let active = self.peers.iter().filter_map(|peer| peer.active.as_ref());
        let held = active.filter(move |out| now_us.saturating_sub(out.begun_us) < HOLD_MAX_US);
        held.map(|out| out.shard_index)
    }

    /// Advances every transfer. `last` returns a shard's newest checkpoint.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &mut [Shard],
        last: impl Fn(usize) -> LastCheckpoint,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        for at in 0..self.peers.len() {
            let site = at as u8 + 1;
            if let Some(out) = &mut self.peers[at].active {
                out.advance(site, shards, io, now_us);
                if out.is_over(shards, now_us) {
                    self.end(site, shards, io, "the site stopped responding");
                }
            }
            while self.peers[at].active.is_none() && now_us >= self.peers[at].paused_until_us {
                let Some((shard, sending)) = self.peers[at].waiting.pop_front() else { break };
                self.begin(site, shard, sending, shards, &last, io, now_us);
            }
        }
    }

    #[expect(clippy::too_many_arguments, reason = "what a transfer is of, and with what")]
    fn begin<F: Files>(
        &mut self,
        site: u8,
        shard_index: usize,
        sending: SnapshotSend,
        shards: &mut [Shard],
        last: &impl Fn(usize) -> LastCheckpoint,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let Some(shard) = shards.get_mut(shard_index) else { return };
        let found = last(shard_index);
        if !shard.replica.awaits_snapshot(&sending) {
            return;
        }
        self.last_id = (self.last_id + 1).max(io.first_id);
        let (id, index, shard_id) = (self.last_id, sending.base.index, shard.replica.shard());
        let to = TransferId { site, id };
        let is_newest = found.index == index;
        if !is_newest
            || shard.gap.is_some()
            || !io.try_submit(Job::Open { to, shard: shard_id, index })
        {
            // The checkpoint was replaced, its final payments are missing, or the thread is busy.
            return shard.replica.snapshot_failed(&sending);
        }
        info!(
            shard = shard_id,
            "shard {shard_id}: sending the snapshot at block {index} to site {site}"
        );
        let out = Outgoing {
            shard_index,
            shard: shard_id,
            sending,
            id,
            bytes: found.bytes,
            unacked: VecDeque::new(),
            is_accepted: false,
            since: 0,
            requested: 0,
            read: 0,
            acked: 0,
            all_read: false,
            begun_us: now_us,
            announced_us: now_us,
            last_active_at_us: now_us,
            retry: RetryTimer::new(),
        };
        io.send(site, &out.begin());
        if let Some(peer) = self.peer(site) {
            peer.active = Some(out);
        }
    }

    fn end<F: Files>(&mut self, site: u8, shards: &mut [Shard], io: &mut SnapshotIo<F>, why: &str) {
        let Some(out) = self.peer(site).and_then(|peer| peer.active.take()) else { return };
        io.submit(Job::Close { to: TransferId { site, id: out.id } });
        let Some(shard) = shards.get_mut(out.shard_index) else { return };
        let (shard_id, index) = (out.shard, out.sending.base.index);
        if shard.replica.awaits_snapshot(&out.sending) {
            shard.replica.snapshot_failed(&out.sending);
            io.metrics.snapshot_failures.add(1);
            warn!(
                shard = shard_id,
                "shard {shard_id}: could not send the snapshot at block {index} to site {site}: \
                 {why}"
            );
        } else if shard.replica.has_installed(&out.sending) {
            io.metrics.snapshots_sent.add(1);
            info!(
                shard = shard_id,
                "shard {shard_id}: sent the snapshot at block {index} to site {site}"
            );
        }
    }

    fn active(&mut self, key: TransferId) -> Option<&mut Outgoing> {
        self.peer(key.site)?.active.as_mut().filter(|out| out.id == key.id)
    }

    /// Sends a chunk that the thread has read. An empty one is the last.
    pub(super) fn send_chunk<F: Files>(
        &mut self,
        to: TransferId,
        chunk: Bytes,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        // Ignores read-ahead past the last chunk.
        let Some(out) = self.active(to).filter(|out| !out.all_read) else { return };
        let seq = out.read;
        out.read += 1;
        out.all_read = chunk.is_empty();
        // Time spent reading the local disk does not count as the receiver's silence.
        out.last_active_at_us = now_us;
        if let Some(route) = io.cluster_view.route(to.site).filter(|_| out.unacked.is_empty()) {
            out.retry.start(route, now_us);
        }
        io.send(to.site, &out.chunk(seq, chunk.clone()));
        out.unacked.push_back((seq, chunk));
    }

    /// Ends a transfer whose checkpoint cannot be read.
    pub(super) fn on_read_failed<F: Files>(
        &mut self,
        to: TransferId,
        why: &str,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
    ) {
        let Some(out) = self.active(to) else { return };
        if let Some(shard) = shards.get_mut(out.shard_index) {
            shard.replica.withdraw(&out.sending);
            // This makes even an idle shard write a new checkpoint.
            shard.log_bytes = shard.log_bytes.max(1);
        }
        self.end(to.site, shards, io, why);
    }

    /// Handles the receiver's acknowledgement of `chunks` chunks.
    pub(super) fn on_ack(&mut self, to: TransferId, chunks: u32, since: u64, now_us: u64) {
        let Some(out) = self.active(to) else { return };
        if !out.is_accepted {
            (out.is_accepted, out.since) = (true, since);
        }
        // After the last chunk, only the follower's Raft response counts as progress. If that is
        // lost, the snapshot is offered again.
        if !out.is_all_acked() {
            out.last_active_at_us = now_us;
        }
        if out.acked < chunks && chunks <= out.read {
            out.acked = chunks;
            out.unacked.retain(|(seq, _)| *seq >= chunks);
            out.retry.postpone(now_us);
        }
    }

    /// Handles a receiver that rejects the transfer or does not know it.
    pub(super) fn on_rejected<F: Files>(
        &mut self,
        to: TransferId,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        if self.active(to).is_some() {
            self.end(to.site, shards, io, "the site rejected it");
        }
        if let Some(peer) = self.peer(to.site) {
            peer.paused_until_us = now_us + BACKOFF_US;
        }
    }
}

impl Outgoing {
    fn begin(&self) -> SnapshotPacket {
        let SnapshotSend { term, base, .. } = self.sending;
        self.packet(Body::Begin { term, base, bytes: self.bytes })
    }

    fn chunk(&self, seq: u32, bytes: Bytes) -> SnapshotPacket {
        self.packet(Body::Chunk { seq, bytes })
    }

    fn packet(&self, body: Body) -> SnapshotPacket {
        SnapshotPacket { shard: self.shard, id: self.id, body }
    }

    fn is_all_acked(&self) -> bool {
        self.all_read && self.acked == self.read
    }

    /// Reads ahead, and resends lost packets.
    fn advance<F: Files>(
        &mut self,
        site: u8,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let awaited = shards
            .get(self.shard_index)
            .is_some_and(|it| it.replica.awaits_snapshot(&self.sending));
        if !awaited {
            return;
        }
        let to = TransferId { site, id: self.id };
        while self.is_accepted
            && !self.all_read
            && self.requested - self.acked < WINDOW
            && io.try_submit(Job::Read { to, since: self.since })
        {
            self.requested += 1;
        }
        let Some(route) = io.cluster_view.route(site).filter(|it| it.is_up()) else { return };
        if self.is_accepted {
            // Keeps the leadership here, because a new leader would have to restart the transfer.
            shards[self.shard_index].replica.postpone_rebalancing();
        } else if now_us >= self.announced_us + ANNOUNCE_US {
            self.announced_us = now_us;
            io.send(site, &self.begin());
        }
        if self.unacked.is_empty() || !self.retry.take_due(route, now_us) {
            return;
        }
        for (seq, bytes) in &self.unacked {
            io.send(site, &self.chunk(*seq, bytes.clone()));
        }
    }

    /// Whether the snapshot has arrived, is no longer needed, or has timed out.
    fn is_over(&self, shards: &[Shard], now_us: u64) -> bool {
        let awaited = shards
            .get(self.shard_index)
            .is_some_and(|it| it.replica.awaits_snapshot(&self.sending));
        let reads = self.requested > self.read && !self.all_read;
        let stale_us = if self.unacked.is_empty() { STALE_US } else { CHUNK_STALE_US };
        !awaited || !reads && now_us.saturating_sub(self.last_active_at_us) > stale_us
    }
}
