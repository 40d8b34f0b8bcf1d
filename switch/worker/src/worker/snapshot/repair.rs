//! Repairs a history that is lost, or older than the checkpoints, by copying the missing final
//! payments (*rows*) from other sites. The *gap* is the range of log blocks whose rows are missing.
//!
//! The site requests a shard's chunks one by one. Any site whose history is complete up to the
//! gap's end can respond, and keeps no state for the transfer. So the requester can switch sites in
//! the middle of a shard when one is silent or cannot read a part. A copied row may include changes
//! that this site has not applied yet. That does no harm, because the site leads only once it has
//! applied the records that changed them.

use std::sync::Arc;

use bytes::Bytes;
use history::{History, HistoryError};
use storage::disk::{Disk, Files};
use tracing::{error, info, warn};

use super::SnapshotIo;
use super::packet::{Body, SnapshotPacket};
use super::retry::RetryTimer;
use super::runner::{Job, TransferId};
use crate::worker::checkpoint::Checkpointer;
use crate::worker::rows::{Gap, RowWriter};
use crate::worker::shard::Shard;

/// The number of shards that are copied concurrently, so that round trips overlap.
const COPIES_MAX: usize = 4;
/// The delay before a failed copy starts again.
const RETRY_US: u64 = 10_000_000;

/// The copy of one shard.
struct Transfer {
    id: u64,
    shard: u16,
    gap: Gap,
    /// The site that got the last request.
    site: u8,
    has_requested: bool,
    /// The sequence of the next row to request.
    from: u64,
    stage: Stage,
    /// The time at which `Stage::Counting` times out, or a failed copy starts again.
    due_us: u64,
    retry: RetryTimer,
}

enum Stage {
    Requesting(RowWriter),
    Writing,
    /// All rows have arrived. Waits until the history holds as many payments as the engine has
    /// evicted from memory. Payments that have changed since arrive through the log instead.
    Counting,
    Failed,
}

/// Fills the gaps in this site's history from other sites.
pub(super) struct Repair {
    history: Arc<dyn History>,
    transfers: Vec<Transfer>,
    last_id: u64,
}

impl Repair {
    pub(super) fn new(history: &Arc<dyn History>) -> Self {
        Self { history: Arc::clone(history), transfers: Vec::new(), last_id: 0 }
    }

    /// Returns the block up to which the shard's history is complete, at most `checkpoint`.
    pub(super) fn complete_until(&self, shard: &Shard, checkpoint: u64) -> u64 {
        let covered = self.history.extent(shard.replica.shard()).covered.min(checkpoint);
        shard.gap.map_or(covered, |gap| gap.since.min(covered))
    }

    /// Advances the copies, except those of paused shards.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &mut [Shard],
        is_paused: impl Fn(usize) -> bool,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) {
        self.transfers.retain_mut(|transfer| {
            let at = usize::from(transfer.shard);
            let wanted = shards[at].gap.is_some() && !is_paused(at);
            wanted && transfer.advance(&mut shards[at], &*self.history, io, now_us)
        });
        for (shard, gap) in shards.iter().filter_map(|it| Some((it.replica.shard(), it.gap?))) {
            let runs = self.transfers.iter().any(|transfer| transfer.shard == shard);
            if !runs && !is_paused(shard.into()) && self.transfers.len() < COPIES_MAX {
                self.last_id = (self.last_id + 1).max(io.first_id);
                let (id, site) = (self.last_id, (shard % u16::from(io.cluster_view.sites())) as u8);
                let stage = Stage::Requesting(RowWriter::new(&self.history, shard, gap.through));
                self.transfers.push(Transfer {
                    id,
                    shard,
                    gap,
                    site,
                    has_requested: false,
                    from: 0,
                    stage,
                    due_us: 0,
                    retry: RetryTimer::new(),
                });
            }
        }
    }

    /// Handles a site's response with the rows from sequence `from` up to `next`.
    pub(super) fn on_rows<F: Files>(
        &mut self,
        TransferId { site, id }: TransferId,
        from: u64,
        next: Option<u64>,
        chunk: Bytes,
        io: &mut SnapshotIo<F>,
    ) {
        let expects = |it: &&mut Transfer| {
            (it.id, it.from) == (id, from) && matches!(it.stage, Stage::Requesting(_))
        };
        if let Some(transfer) = self.transfers.iter_mut().find(expects)
            && let Stage::Requesting(rows) = std::mem::replace(&mut transfer.stage, Stage::Writing)
        {
            (transfer.site, transfer.from) = (site, next.unwrap_or(from));
            io.submit(Job::WriteRows { id, rows, chunk, is_last: next.is_none() });
        }
    }

    /// Continues after the thread has stored a chunk.
    pub(super) fn on_written<F: Files>(
        &mut self,
        id: u64,
        rows: Result<Option<RowWriter>, HistoryError>,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) {
        let Some(transfer) = self.transfers.iter_mut().find(|it| it.id == id) else { return };
        transfer.due_us = now_us + RETRY_US;
        transfer.stage = match rows {
            Ok(Some(rows)) => {
                transfer.request(io, now_us);
                Stage::Requesting(rows)
            }
            Ok(None) => Stage::Counting,
            Err(error) => {
                log_failure(transfer.shard, &error);
                Stage::Failed
            }
        };
    }
}

impl Transfer {
    /// Advances the copy. Returns `false` when it has ended.
    fn advance<F: Files>(
        &mut self,
        shard: &mut Shard,
        history: &dyn History,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) -> bool {
        let shard_id = self.shard;
        match self.stage {
            Stage::Counting
                if history.extent(shard_id).payments >= shard.engine.evicted_count() =>
            {
                info!(shard = shard_id, "shard {shard_id}: the history is complete again");
                shard.set_gap(None);
                shard.request_checkpoint();
                false
            }
            Stage::Writing => true,
            Stage::Requesting(_) => {
                self.retry_if_due(io, now_us);
                true
            }
            _ if now_us < self.due_us => true,
            Stage::Counting => {
                warn!(
                    shard = shard_id,
                    "shard {shard_id}: the history still lacks payments: copying all of them"
                );
                shard.set_gap(Some(Gap { since: 0, ..self.gap }));
                false
            }
            Stage::Failed => false,
        }
    }

    /// Sends the request to the next site, unless a response can still be expected.
    fn retry_if_due<F: Files>(&mut self, io: &SnapshotIo<F>, now_us: u64) {
        let route = |site| io.cluster_view.route(site).filter(|route| route.is_up());
        if self.has_requested && route(self.site).is_some_and(|it| !self.retry.take_due(it, now_us))
        {
            return;
        }
        let up = io.cluster_view.others().filter(|site| route(*site).is_some());
        if let Some(site) = up.min_by_key(|site| (*site <= self.site, *site)) {
            self.site = site;
            self.request(io, now_us);
        }
    }

    fn request<F: Files>(&mut self, io: &SnapshotIo<F>, now_us: u64) {
        let Some(route) = io.cluster_view.route(self.site) else { return };
        self.retry.start(route, now_us);
        let body = Body::Want { gap: self.gap, from: self.from };
        io.send(self.site, &SnapshotPacket { shard: self.shard, id: self.id, body });
        self.has_requested = true;
    }
}

/// Whether this site can fill another's gap. Requests a checkpoint if the rows are only in memory.
pub(super) fn can_fill<D: Disk>(
    gap: Gap,
    shard: &mut Shard,
    checkpoints: &Checkpointer<D>,
) -> bool {
    let at = usize::from(shard.replica.shard());
    let is_stored = checkpoints.last(at).index >= gap.through;
    if !is_stored && shard.engine.applied() >= gap.through && !checkpoints.is_writing(at) {
        shard.request_checkpoint();
    }
    is_stored && shard.gap.is_none()
}

pub(super) fn log_failure(shard: u16, error: &HistoryError) {
    error!(shard, "shard {shard}: cannot copy final payments between sites: {error}");
}
