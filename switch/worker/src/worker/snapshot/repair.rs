//! A history that is gone, or older than the checkpoints, is copied from the other sites.
//!
//! The site requests a shard's chunks one by one. Any site whose history is complete up to the
//! gap's end can answer, and keeps no state for the transfer. So the requester can switch sites in
//! the middle of a shard when one is silent or cannot read a part. Rows that are ahead of this site
//! do no harm: it leads only once it has applied the records that changed them.
//!
//! Tested under the seeds of the simulation, and by `tests/it/snapshot.rs`.

use std::sync::Arc;

use bytes::Bytes;
use history::{History, HistoryError};
use storage::disk::{Disk, Files};
use tracing::{error, info, warn};

use super::SnapshotIo;
use super::handling::{Job, Which};
use super::packet::{Body, SnapshotPacket};
use super::retry::RetryTimer;
use crate::worker::checkpoint::Checkpointer;
use crate::worker::rows::{Gap, Rows};
use crate::worker::shard::Shard;

/// Shards that are copied at once, so that round trips overlap.
const AT_ONCE: usize = 4;
/// A copy that failed begins anew after this long, microseconds.
const RETRY_US: u64 = 10_000_000;

/// The copy of one shard.
struct Transfer {
    id: u64,
    shard: u16,
    gap: Gap,
    /// The site that was asked last.
    site: u8,
    is_asked: bool,
    /// The sequence to ask for.
    from: u64,
    stage: Stage,
    /// When counting ends, or a failed copy begins again.
    due_us: u64,
    retry: RetryTimer,
}

enum Stage {
    Asking(Rows),
    Writing,
    /// All rows have arrived. A payment that was reopened at the other site arrives with the log.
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

    /// The block up to which the shard's history is complete, at most its newest checkpoint.
    pub(super) fn whole_until(&self, shard: &Shard, checkpoint: u64) -> u64 {
        let covered = self.history.extent(shard.replica.shard()).covered.min(checkpoint);
        shard.gap.map_or(covered, |gap| gap.since.min(covered))
    }

    /// Advances the copies, except for shards for which `waits` is true.
    pub(super) fn run<F: Files>(
        &mut self,
        shards: &mut [Shard],
        waits: impl Fn(usize) -> bool,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) {
        self.transfers.retain_mut(|transfer| {
            let at = usize::from(transfer.shard);
            let wanted = shards[at].gap.is_some() && !waits(at);
            wanted && transfer.go_on(&mut shards[at], &*self.history, io, now_us)
        });
        for (shard, gap) in shards.iter().filter_map(|it| Some((it.replica.shard(), it.gap?))) {
            let runs = self.transfers.iter().any(|transfer| transfer.shard == shard);
            if !runs && !waits(shard.into()) && self.transfers.len() < AT_ONCE {
                self.last_id = (self.last_id + 1).max(io.first_id);
                let (id, site) = (self.last_id, (shard % u16::from(io.cluster_view.sites())) as u8);
                let stage = Stage::Asking(Rows::new(&self.history, shard, gap.through));
                self.transfers.push(Transfer {
                    id,
                    shard,
                    gap,
                    site,
                    is_asked: false,
                    from: 0,
                    stage,
                    due_us: 0,
                    retry: RetryTimer::new(),
                });
            }
        }
    }

    /// A site has answered with the rows from one sequence up to the next.
    pub(super) fn came<F: Files>(
        &mut self,
        Which { site, id }: Which,
        (from, next): (u64, Option<u64>),
        chunk: Bytes,
        io: &mut SnapshotIo<F>,
    ) {
        let asks = |it: &&mut Transfer| {
            (it.id, it.from) == (id, from) && matches!(it.stage, Stage::Asking(_))
        };
        if let Some(transfer) = self.transfers.iter_mut().find(asks)
            && let Stage::Asking(rows) = std::mem::replace(&mut transfer.stage, Stage::Writing)
        {
            (transfer.site, transfer.from) = (site, next.unwrap_or(from));
            io.must(Job::WriteRows { id, rows, chunk, is_last: next.is_none() });
        }
    }

    /// Continues after the thread has stored a chunk.
    pub(super) fn written<F: Files>(
        &mut self,
        id: u64,
        rows: Result<Option<Rows>, HistoryError>,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) {
        let Some(transfer) = self.transfers.iter_mut().find(|it| it.id == id) else { return };
        transfer.due_us = now_us + RETRY_US;
        transfer.stage = match rows {
            Ok(Some(rows)) => {
                transfer.ask(io, now_us);
                Stage::Asking(rows)
            }
            Ok(None) => Stage::Counting,
            Err(error) => {
                failed(transfer.shard, &error);
                Stage::Failed
            }
        };
    }
}

impl Transfer {
    /// Advances the copy; `false` when it has ended.
    fn go_on<F: Files>(
        &mut self,
        shard: &mut Shard,
        history: &dyn History,
        io: &SnapshotIo<F>,
        now_us: u64,
    ) -> bool {
        let number = self.shard;
        match self.stage {
            Stage::Counting if history.extent(number).payments >= shard.engine.evicted_count() => {
                info!(shard = number, "shard {number}: the history is complete again");
                shard.set_gap(None);
                shard.call_for_checkpoint();
                false
            }
            Stage::Writing => true,
            Stage::Asking(_) => {
                self.ask_next_if_due(io, now_us);
                true
            }
            _ if now_us < self.due_us => true,
            Stage::Counting => {
                warn!(
                    shard = number,
                    "shard {number}: the history still lacks payments: copying all of them"
                );
                shard.set_gap(Some(Gap { since: 0, ..self.gap }));
                false
            }
            Stage::Failed => false,
        }
    }

    /// Turns to the next site, unless a response can still be expected.
    fn ask_next_if_due<F: Files>(&mut self, io: &SnapshotIo<F>, now_us: u64) {
        let route = |site| io.cluster_view.route(site).filter(|route| route.is_up());
        if self.is_asked && route(self.site).is_some_and(|it| !self.retry.fires(it, now_us)) {
            return;
        }
        let up = io.cluster_view.others().filter(|site| route(*site).is_some());
        if let Some(site) = up.min_by_key(|site| (*site <= self.site, *site)) {
            self.site = site;
            self.ask(io, now_us);
        }
    }

    fn ask<F: Files>(&mut self, io: &SnapshotIo<F>, now_us: u64) {
        let Some(route) = io.cluster_view.route(self.site) else { return };
        self.retry.start(route, now_us);
        let body = Body::Want { gap: self.gap, from: self.from };
        io.post(self.site, &SnapshotPacket { shard: self.shard, id: self.id, body });
        self.is_asked = true;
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
    if !is_stored && shard.engine.applied() >= gap.through && !checkpoints.writes(at) {
        shard.call_for_checkpoint();
    }
    is_stored && shard.gap.is_none()
}

pub(super) fn failed(shard: u16, error: &HistoryError) {
    error!(shard, "shard {shard}: cannot copy final payments between sites: {error}");
}
