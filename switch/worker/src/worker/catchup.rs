//! Reads old blocks (Raft entries) from the log files for lagging followers. A separate thread
//! reads them, so that the worker never waits for the disk.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::thread;

use bytes::Bytes;
use crossbeam::queue::ArrayQueue;
use raft::eraftpb::Entry;
use storage::disk::{Disk, Pages};
use storage::{BlockReader, Log, ReadPlan};
use tracing::error;

use super::shard::Shard;
use crate::queues::exchange::Exchange;
use crate::replica::{self, WantedEntries};

/// Maximum number of queued reads. If the queue is full, the follower's next heartbeat triggers the
/// read again.
const READS_MAX: usize = 32;

struct Request {
    token: u64,
    plan: ReadPlan,
    max_bytes: usize,
}

struct ReadResult {
    token: u64,
    entries: Vec<Entry>,
}

pub(super) struct CatchUp {
    requests: SyncSender<Request>,
    results: Arc<ArrayQueue<ReadResult>>,
    /// The pending reads by token: the shard's index in the worker's list, and its range.
    open: HashMap<u64, (usize, WantedEntries)>,
    next_token: u64,
}

impl CatchUp {
    /// Starts the reader. It ends with the worker.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(super) fn start(log: &Log, exchange: &Arc<Exchange>) -> std::io::Result<Self> {
        let (requests, inbox) = mpsc::sync_channel::<Request>(READS_MAX);
        // Each request has one result, so the pending ones always fit.
        let results = Arc::new(ArrayQueue::new(2 * READS_MAX));
        let mut reader = log.reader();
        let (out, exchange) = (Arc::clone(&results), Arc::clone(exchange));
        thread::Builder::new().name("catch-up".into()).spawn(move || {
            while let Ok(request) = inbox.recv() {
                let entries = read(&mut reader, &request.plan, request.max_bytes);
                drop(out.push(ReadResult { token: request.token, entries }));
                exchange.wake();
            }
        })?;
        Ok(Self { requests, results, open: HashMap::new(), next_token: 1 })
    }

    /// Queues the reads that followers need, and passes finished reads to the replicas.
    pub(super) fn run<D: Disk>(&mut self, shards: &mut [Shard], log: &Log<D>) {
        while let Some(ReadResult { token, entries }) = self.results.pop() {
            if let Some((index, wanted)) = self.open.remove(&token)
                && let Some(shard) = shards.get_mut(index)
            {
                shard.replica.fetched(wanted, entries);
            }
        }
        for (index, shard) in shards.iter_mut().enumerate() {
            while let Some(wanted) = shard.replica.take_wanted() {
                let shard_id = shard.replica.shard();
                if let Some(first) = first_available(log, shard_id, &wanted) {
                    // A follower that needs these blocks gets a snapshot instead.
                    shard.replica.compacted(first);
                    shard.replica.fetched(wanted, Vec::new());
                } else if let Err(wanted) = self.queue_read(index, shard_id, wanted, log) {
                    shard.replica.fetched(wanted, Vec::new());
                }
            }
        }
    }

    fn queue_read<D: Disk>(
        &mut self,
        index: usize,
        shard: u16,
        wanted: WantedEntries,
        log: &Log<D>,
    ) -> Result<(), WantedEntries> {
        let Ok(plan) = log.plan_read(shard, wanted.from, wanted.to) else { return Err(wanted) };
        let token = self.next_token;
        let max_bytes = usize::try_from(wanted.max_bytes).unwrap_or(usize::MAX);
        match self.requests.try_send(Request { token, plan, max_bytes }) {
            Ok(()) => {
                self.next_token += 1;
                self.open.insert(token, (index, wanted));
                Ok(())
            }
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => Err(wanted),
        }
    }
}

/// The first block whose position in the log is known, if the wanted range starts before it. The
/// log keeps only a limited number of positions in memory.
fn first_available<D: Disk>(log: &Log<D>, shard: u16, wanted: &WantedEntries) -> Option<u64> {
    log.first_index(shard).filter(|first| *first > wanted.from)
}

/// Reads the planned blocks, or as many of them as can be read.
pub(super) fn read<P: Pages>(
    reader: &mut BlockReader<P>,
    plan: &ReadPlan,
    max_bytes: usize,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    let done = reader.blocks(plan, max_bytes, &mut |frame| {
        let payload = Bytes::copy_from_slice(frame.payload);
        entries.push(replica::entry(frame.index, frame.term, payload));
    });
    if let Err(error) = done {
        // The blocks before the error are intact. The follower stays behind until an operator
        // intervenes.
        error!(
            block = plan.from(),
            "catch-up: cannot read the log blocks that another site needs: {error}"
        );
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::GetEntriesContext;
    use storage::{Frame, FrameKind, Settings, SimDisk};

    #[test]
    fn blocks_without_a_known_position_are_not_requested_repeatedly() {
        let settings = Settings {
            cluster: 1,
            worker: 0,
            segment_bytes: 64 << 10,
            batch_max_bytes: 16 << 10,
            idle_seal_us: 1_000,
        };
        let disk = SimDisk::new(1, settings.segment_bytes);
        let mut log = Log::with_disk(disk, settings, &mut |_| Ok(())).unwrap().0;
        let context = || GetEntriesContext::empty(false);
        let wanted = |from| WantedEntries { from, to: from + 1, max_bytes: 1, context: context() };
        assert_eq!(first_available(&log, 0, &wanted(1)), None, "nothing is known of an empty log");
        // The log's start is gone, as in a log with more segments than it tracks.
        let chain = [3; 32];
        let payload = b"a block".as_slice();
        let base =
            Frame { kind: FrameKind::Base, shard: 0, term: 1, index: 50, chain, payload: &[] };
        log.append(&base).unwrap();
        let chain = storage::chain_next(&chain, payload);
        let block = Frame { kind: FrameKind::Block, index: 51, chain, payload, ..base };
        log.append(&block).unwrap();
        log.submit().unwrap();
        while log.poll().unwrap().is_none() {}
        assert_eq!(first_available(&log, 0, &wanted(1)), Some(51));
        assert_eq!(first_available(&log, 0, &wanted(51)), None);
    }
}
