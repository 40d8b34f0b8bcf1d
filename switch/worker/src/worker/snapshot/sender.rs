//! Sends snapshots to sites whose log ends before this site's log begins.
//!
//! There is one transfer per site at a time, with at most [`WINDOW`] chunks in flight. Chunks are
//! kept until they are acknowledged, and resent when they are lost. If a transfer fails, the
//! consensus library is told. It probes the follower and asks for the newest snapshot if one is
//! still needed.

use std::collections::VecDeque;

use bytes::Bytes;
use tracing::{info, warn};

use super::handling::{Job, Which};
use super::packet::{Body, SnapshotPacket};
use super::retry::RetryTimer;
use super::{QUEUED_PER_SITE, SnapshotIo};
use crate::replica::Sending;
use crate::worker::checkpoint::Last;
use crate::worker::shard::Shard;
use storage::disk::Files;

/// Maximum number of chunks in flight.
const WINDOW: u32 = 4;
/// An announcement is repeated after this long, microseconds.
const ANNOUNCE_US: u64 = 300_000;
/// A transfer is abandoned after this long without an answer, microseconds.
const STALE_US: u64 = 5_000_000;
/// The same while chunks are unacknowledged.
const CHUNK_STALE_US: u64 = 30_000_000;
/// Wait after a refusal, microseconds.
const REFUSED_US: u64 = 1_000_000;
/// Longest time for which a transfer keeps its checkpoint from being replaced and the log after it
/// from being compacted, microseconds.
const HOLD_MAX_US: u64 = 600_000_000;

/// A transfer under way.
struct Outgoing {
    at: usize,
    shard: u16,
    sending: Sending,
    id: u64,
    bytes: u64,
    /// Unacknowledged chunks, oldest first.
    kept: VecDeque<(u32, Bytes)>,
    /// The other side has answered.
    heard: bool,
    /// The receiver's history is complete up to this block.
    since: u64,
    /// Chunks requested from the reader, and chunks read.
    asked: u32,
    read: u32,
    /// Chunks acknowledged by the receiver.
    taken: u32,
    /// The last chunk was read.
    whole: bool,
    begun_us: u64,
    announced_us: u64,
    heard_us: u64,
    retry: RetryTimer,
}

/// The transfers to one site.
#[derive(Default)]
struct Lane {
    active: Option<Outgoing>,
    waiting: VecDeque<(usize, Sending)>,
    /// End of the pause after a refusal, whose cause (a full disk, say) may last.
    rests_until_us: u64,
}

/// The sending end of snapshot transfers.
pub(super) struct Sender {
    /// By site - 1.
    lanes: Vec<Lane>,
    last_id: u64,
}

impl Sender {
    pub(super) fn new(sites: u8) -> Self {
        Self { lanes: (0..sites).map(|_| Lane::default()).collect(), last_id: 0 }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.lanes.resize_with(sites.into(), Lane::default);
    }

    fn lane(&mut self, site: u8) -> Option<&mut Lane> {
        self.lanes.get_mut(usize::from(site).checked_sub(1)?)
    }

    /// Queues a snapshot for a follower of this shard.
    pub(super) fn wanted(&mut self, at: usize, sending: Sending, shard: &mut Shard) {
        let lane = u8::try_from(sending.site).ok().and_then(|site| self.lane(site));
        let Some(lane) = lane else { return shard.replica.not_sent(&sending) };
        lane.waiting.retain(|(other, _)| *other != at);
        if lane.waiting.len() >= QUEUED_PER_SITE {
            return shard.replica.not_sent(&sending);
        }
        lane.waiting.push_back((at, sending));
    }

    /// Positions of the shards whose checkpoints must be kept.
    pub(super) fn held(&self, now_us: u64) -> impl Iterator<Item = usize> + '_ {
        let active = self.lanes.iter().filter_map(|lane| lane.active.as_ref());
        let held = active.filter(move |out| now_us.saturating_sub(out.begun_us) < HOLD_MAX_US);
        held.map(|out| out.at)
    }

    /// Advances every transfer. `last` returns a shard's newest checkpoint.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &mut [Shard],
        last: impl Fn(usize) -> Last,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        for at in 0..self.lanes.len() {
            let site = at as u8 + 1;
            if let Some(out) = &mut self.lanes[at].active {
                out.go_on(site, shards, io, now_us);
                if out.is_over(shards, now_us) {
                    self.end(site, shards, io, "the site stopped responding");
                }
            }
            while self.lanes[at].active.is_none() && now_us >= self.lanes[at].rests_until_us {
                let Some((place, sending)) = self.lanes[at].waiting.pop_front() else { break };
                self.begin(site, place, sending, shards, &last, io, now_us);
            }
        }
    }

    #[expect(clippy::too_many_arguments, reason = "what a transfer is of, and with what")]
    fn begin<F: Files>(
        &mut self,
        site: u8,
        at: usize,
        sending: Sending,
        shards: &mut [Shard],
        last: &impl Fn(usize) -> Last,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let Some(shard) = shards.get_mut(at) else { return };
        let found = last(at);
        if !shard.replica.awaits(&sending) {
            return;
        }
        self.last_id = (self.last_id + 1).max(io.first_id);
        let (id, index, number) = (self.last_id, sending.base.index, shard.replica.shard());
        let to = Which { site, id };
        let is_newest = found.index == index;
        if !is_newest || shard.gap.is_some() || !io.order(Job::Open { to, shard: number, index }) {
            // The checkpoint was replaced, its settled payments are missing, or the thread is busy.
            return shard.replica.not_sent(&sending);
        }
        info!(
            shard = number,
            "shard {number}: sending the snapshot at block {index} to site {site}"
        );
        let out = Outgoing {
            at,
            shard: number,
            sending,
            id,
            bytes: found.bytes,
            kept: VecDeque::new(),
            heard: false,
            since: 0,
            asked: 0,
            read: 0,
            taken: 0,
            whole: false,
            begun_us: now_us,
            announced_us: now_us,
            heard_us: now_us,
            retry: RetryTimer::new(),
        };
        io.post(site, &out.begin());
        if let Some(lane) = self.lane(site) {
            lane.active = Some(out);
        }
    }

    fn end<F: Files>(&mut self, site: u8, shards: &mut [Shard], io: &mut SnapshotIo<F>, why: &str) {
        let Some(out) = self.lane(site).and_then(|lane| lane.active.take()) else { return };
        io.must(Job::Close { to: Which { site, id: out.id } });
        let Some(shard) = shards.get_mut(out.at) else { return };
        let (number, index) = (out.shard, out.sending.base.index);
        if shard.replica.awaits(&out.sending) {
            shard.replica.not_sent(&out.sending);
            io.metrics.snapshot_failures.add(1);
            warn!(
                shard = number,
                "shard {number}: could not send the snapshot at block {index} to site {site}: \
                 {why}"
            );
        } else if shard.replica.is_at(&out.sending) {
            io.metrics.snapshots_sent.add(1);
            info!(
                shard = number,
                "shard {number}: sent the snapshot at block {index} to site {site}"
            );
        }
    }

    fn active(&mut self, which: Which) -> Option<&mut Outgoing> {
        self.lane(which.site)?.active.as_mut().filter(|out| out.id == which.id)
    }

    /// A chunk was read; an empty one is the last.
    pub(super) fn chunk<F: Files>(
        &mut self,
        to: Which,
        chunk: Bytes,
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        // Ignores read-ahead past the last chunk.
        let Some(out) = self.active(to).filter(|out| !out.whole) else { return };
        let number = out.read;
        out.read += 1;
        out.whole = chunk.is_empty();
        // Time spent reading the local disk does not count as the receiver's silence.
        out.heard_us = now_us;
        if let Some(route) = io.cluster_view.route(to.site).filter(|_| out.kept.is_empty()) {
            out.retry.start(route, now_us);
        }
        io.post(to.site, &out.chunk(number, chunk.clone()));
        out.kept.push_back((number, chunk));
    }

    /// The checkpoint cannot be read.
    pub(super) fn not_read<F: Files>(
        &mut self,
        to: Which,
        why: &str,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
    ) {
        let Some(out) = self.active(to) else { return };
        if let Some(shard) = shards.get_mut(out.at) {
            shard.replica.withdraw(&out.sending);
            // A quiet shard writes another one too.
            shard.grown = shard.grown.max(1);
        }
        self.end(to.site, shards, io, why);
    }

    /// Handles the receiver's acknowledgement of `chunks` chunks.
    pub(super) fn taken(&mut self, to: Which, chunks: u32, since: u64, now_us: u64) {
        let Some(out) = self.active(to) else { return };
        if !out.heard {
            (out.heard, out.since) = (true, since);
        }
        // After the last chunk only the consensus library's own answer counts as progress. If that
        // answer is lost, the snapshot is offered again.
        if !out.is_taken() {
            out.heard_us = now_us;
        }
        if out.taken < chunks && chunks <= out.read {
            out.taken = chunks;
            out.kept.retain(|(number, _)| *number >= chunks);
            out.retry.postpone(now_us);
        }
    }

    /// The receiver refuses the transfer or does not know it.
    pub(super) fn refused<F: Files>(
        &mut self,
        to: Which,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        if self.active(to).is_some() {
            self.end(to.site, shards, io, "the site rejected it");
        }
        if let Some(lane) = self.lane(to.site) {
            lane.rests_until_us = now_us + REFUSED_US;
        }
    }
}

impl Outgoing {
    fn begin(&self) -> SnapshotPacket {
        let Sending { term, base, .. } = self.sending;
        self.packet(Body::Begin { term, base, bytes: self.bytes })
    }

    fn chunk(&self, number: u32, bytes: Bytes) -> SnapshotPacket {
        self.packet(Body::Chunk { number, bytes })
    }

    fn packet(&self, body: Body) -> SnapshotPacket {
        SnapshotPacket { shard: self.shard, id: self.id, body }
    }

    fn is_taken(&self) -> bool {
        self.whole && self.taken == self.read
    }

    /// Reads ahead, and resends lost packets.
    fn go_on<F: Files>(
        &mut self,
        site: u8,
        shards: &mut [Shard],
        io: &mut SnapshotIo<F>,
        now_us: u64,
    ) {
        let awaited = shards.get(self.at).is_some_and(|it| it.replica.awaits(&self.sending));
        if !awaited {
            return;
        }
        let to = Which { site, id: self.id };
        while self.heard
            && !self.whole
            && self.asked - self.taken < WINDOW
            && io.order(Job::Read { to, since: self.since })
        {
            self.asked += 1;
        }
        let Some(route) = io.cluster_view.route(site).filter(|it| it.is_up()) else { return };
        if self.heard {
            // The next leader would have to start again.
            shards[self.at].replica.postpone_rebalancing();
        } else if now_us >= self.announced_us + ANNOUNCE_US {
            self.announced_us = now_us;
            io.post(site, &self.begin());
        }
        if self.kept.is_empty() || !self.retry.fires(route, now_us) {
            return;
        }
        for (number, bytes) in &self.kept {
            io.post(site, &self.chunk(*number, bytes.clone()));
        }
    }

    /// Whether the snapshot has arrived, is no longer needed, or has timed out.
    fn is_over(&self, shards: &[Shard], now_us: u64) -> bool {
        let awaited = shards.get(self.at).is_some_and(|it| it.replica.awaits(&self.sending));
        let reads = self.asked > self.read && !self.whole;
        let stale_us = if self.kept.is_empty() { STALE_US } else { CHUNK_STALE_US };
        !awaited || !reads && now_us.saturating_sub(self.heard_us) > stale_us
    }
}
