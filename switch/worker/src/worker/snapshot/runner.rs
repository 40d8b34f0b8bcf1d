//! The snapshot thread's jobs: it reads outgoing checkpoints, and writes and restores incoming
//! ones. There is at most one transfer per site and direction.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use history::{History, HistoryError};
use storage::disk::Files;
use storage::{CheckpointReader, CheckpointWriter, Checkpoints};

use crate::engine::{Engine, EngineConfig, Restore};
use crate::replica::Base;
use crate::worker::jobs::Runner;
use crate::worker::rows::{RowWriter, is_rows, read_chunk};

/// Identifies a transfer by the other site's ID and the ID that its initiator chose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct TransferId {
    pub(super) site: u8,
    pub(super) id: u64,
}

pub(in crate::worker) enum Job {
    /// Opens a checkpoint for sending. Replaces any earlier transfer to that site.
    Open { to: TransferId, shard: u16, index: u64 },
    /// Reads the next chunk. Skips rows (final payments) that are no newer than block `since`.
    Read { to: TransferId, since: u64 },
    /// Ends an outgoing transfer.
    Close { to: TransferId },
    /// Starts receiving a snapshot. Replaces any earlier transfer from that site.
    Receive { from: TransferId, shard: u16, base: Base },
    /// Stores a received chunk.
    Store { from: TransferId, chunk: Bytes },
    /// Completes a received snapshot.
    Finish { from: TransferId },
    /// Discards an incoming snapshot.
    Drop { from: TransferId },
    /// Reads rows for a gap in another site's history.
    ReadRows { to: TransferId, shard: u16, since: u64, from: u64 },
    /// Writes a chunk of rows for a gap in this site's history.
    WriteRows { id: u64, rows: RowWriter, chunk: Bytes, is_last: bool },
    /// Frees an old engine's memory, which is slow.
    Free { engine: Box<Engine> },
}

pub(in crate::worker) enum Done {
    /// A chunk to send. An empty one is the last.
    Chunk { to: TransferId, chunk: Bytes },
    /// The checkpoint cannot be read.
    ReadFailed { to: TransferId, why: String },
    /// A received chunk was stored.
    Stored { from: TransferId },
    /// The whole snapshot is durable.
    Received { from: TransferId, engine: Box<Engine>, bytes: u64 },
    /// The snapshot is invalid or cannot be written.
    StoreFailed { from: TransferId, why: String },
    /// The snapshot was discarded, and no more of it will be written.
    Dropped { from: TransferId },
    /// Rows for a gap, and where the next ones begin.
    RowsRead {
        to: TransferId,
        shard: u16,
        from: u64,
        read: Result<(Bytes, Option<u64>), HistoryError>,
    },
    /// The writer for the gap's next chunk; `None` after the last chunk.
    RowsWritten { id: u64, rows: Result<Option<RowWriter>, HistoryError> },
}

struct Upload<F: Files> {
    id: u64,
    shard: u16,
    reader: CheckpointReader<F>,
    /// The sequence of the next final payment to send after the checkpoint, if any remain.
    next: Option<u64>,
}

struct Download<F: Files> {
    id: u64,
    base: Base,
    writer: CheckpointWriter<F>,
    restore: Restore,
    rows: RowWriter,
}

pub(in crate::worker) struct SnapshotJobs<F: Files> {
    checkpoints: Checkpoints<F>,
    engines: Vec<EngineConfig>,
    history: Arc<dyn History>,
    uploads: BTreeMap<u8, Upload<F>>,
    downloads: BTreeMap<u8, Download<F>>,
    /// Injects a bug: a snapshot is reported as durable before it is.
    #[cfg(test)]
    pub(in crate::worker) early_install: bool,
    #[cfg(test)]
    uncommitted: Vec<CheckpointWriter<F>>,
}

impl<F: Files> SnapshotJobs<F> {
    pub(super) fn new(
        checkpoints: Checkpoints<F>,
        engines: Vec<EngineConfig>,
        history: &Arc<dyn History>,
    ) -> Self {
        Self {
            checkpoints,
            engines,
            history: Arc::clone(history),
            uploads: BTreeMap::new(),
            downloads: BTreeMap::new(),
            #[cfg(test)]
            early_install: false,
            #[cfg(test)]
            uncommitted: Vec::new(),
        }
    }

    fn open(&mut self, to: TransferId, shard: u16, index: u64) -> Result<(), String> {
        self.uploads.remove(&to.site);
        let reader = self.checkpoints.open(shard, index).map_err(|error| error.to_string())?;
        self.uploads.insert(to.site, Upload { id: to.id, shard, reader, next: Some(0) });
        Ok(())
    }

    fn read(&mut self, to: TransferId, since: u64) -> Option<Result<Bytes, String>> {
        let upload = self.uploads.get_mut(&to.site).filter(|upload| upload.id == to.id)?;
        let mut chunk = Vec::new();
        Some(match upload.reader.chunk(&mut chunk) {
            Ok(true) => Ok(chunk.into()),
            Ok(false) => {
                upload.chunk_of_rows(&*self.history, since).map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        })
    }

    fn receive(&mut self, from: TransferId, shard: u16, base: Base) -> Result<(), String> {
        #[cfg(test)]
        for writer in self.uncommitted.drain(..) {
            drop(writer.commit());
        }
        self.abandon(from.site);
        let engine = self.engines.iter().find(|engine| engine.shard == shard);
        let engine = engine.ok_or("this site does not serve the shard")?.clone();
        // Marks the checkpoint as received, because the local log may end before its block.
        let base = Base { received: true, ..base };
        // Avoids a clash with this site's own checkpoint of that block, which may be in progress.
        let created = self.checkpoints.create_beside(base.checkpoint(shard), &base.note());
        let writer = created.map_err(|error| error.to_string())?;
        let (restore, rows) =
            (Restore::new(engine), RowWriter::new(&self.history, shard, base.index));
        let download = Download { id: from.id, base, writer, restore, rows };
        self.downloads.insert(from.site, download);
        Ok(())
    }

    fn download(&mut self, from: TransferId) -> Option<&mut Download<F>> {
        self.downloads.get_mut(&from.site).filter(|download| download.id == from.id)
    }

    fn abandon(&mut self, site: u8) {
        if let Some(download) = self.downloads.remove(&site) {
            download.writer.abandon();
        }
    }

    fn store(&mut self, from: TransferId, chunk: &[u8]) -> Option<Result<(), String>> {
        let download = self.download(from)?;
        Some(download.store(chunk))
    }

    /// Makes the snapshot durable. From here on it is this site's state.
    fn finish(&mut self, from: TransferId) -> Option<Result<(Box<Engine>, u64), String>> {
        self.download(from)?;
        let Download { base, writer, restore, rows, .. } = self.downloads.remove(&from.site)?;
        let engine = match build_engine(&base, restore, rows, &*self.history) {
            Ok(engine) => engine,
            Err(why) => {
                writer.abandon();
                return Some(Err(why));
            }
        };
        let bytes = writer.bytes();
        #[cfg(test)]
        if self.early_install {
            self.uncommitted.push(writer);
            return Some(Ok((Box::new(engine), bytes)));
        }
        let committed = writer.commit().map_err(|error| error.to_string());
        Some(committed.map(|_| (Box::new(engine), bytes)))
    }
}

impl<F: Files> Upload<F> {
    /// Reads the next chunk of final payments; an empty chunk is the last. The rows may belong to a
    /// later checkpoint: the log holds the changes in between.
    fn chunk_of_rows(&mut self, history: &dyn History, since: u64) -> Result<Bytes, HistoryError> {
        let Some(from) = self.next else { return Ok(Bytes::new()) };
        let (chunk, next) = read_chunk(history, self.shard, since, from)?;
        self.next = next;
        Ok(chunk)
    }
}

impl<F: Files> Download<F> {
    fn store(&mut self, chunk: &[u8]) -> Result<(), String> {
        if is_rows(chunk) {
            return self.rows.add_chunk(chunk).map_err(|error| error.to_string());
        }
        self.restore.chunk(chunk).map_err(|error| error.to_string())?;
        self.writer.chunk(chunk).map_err(|error| error.to_string())
    }
}

/// Builds the engine, and checks that the snapshot and its final payments are complete.
fn build_engine(
    base: &Base,
    restore: Restore,
    mut rows: RowWriter,
    history: &dyn History,
) -> Result<Engine, String> {
    let engine = restore.finish().map_err(|error| error.to_string())?;
    if engine.applied() != base.index {
        return Err(format!("it contains the state of a different block, {}", engine.applied()));
    }
    rows.write().map_err(|error| error.to_string())?;
    let (evicted, stored) = (engine.evicted_count(), history.extent(engine.shard()).payments);
    if stored < evicted {
        return Err(format!("received only {stored} of its {evicted} final payments"));
    }
    if engine.level().evicts() {
        rows.finish().map_err(|error| error.to_string())?;
    }
    Ok(engine)
}

impl<F: Files> Runner for SnapshotJobs<F> {
    type Job = Job;
    type Done = Done;

    fn run(&mut self, job: Job) -> Option<Done> {
        match job {
            Job::Open { to, shard, index } => {
                let why = self.open(to, shard, index).err()?;
                Some(Done::ReadFailed { to, why })
            }
            Job::Read { to, since } => Some(match self.read(to, since)? {
                Ok(chunk) => Done::Chunk { to, chunk },
                Err(why) => Done::ReadFailed { to, why },
            }),
            Job::Close { to } => {
                if self.uploads.get(&to.site).is_some_and(|upload| upload.id == to.id) {
                    self.uploads.remove(&to.site);
                }
                None
            }
            Job::Receive { from, shard, base } => {
                let why = self.receive(from, shard, base).err()?;
                Some(Done::StoreFailed { from, why })
            }
            Job::Store { from, chunk } => match self.store(from, &chunk)? {
                Ok(()) => Some(Done::Stored { from }),
                Err(why) => {
                    // Frees the file's space: the disk may be full.
                    self.abandon(from.site);
                    Some(Done::StoreFailed { from, why })
                }
            },
            Job::Finish { from } => Some(match self.finish(from)? {
                Ok((engine, bytes)) => Done::Received { from, engine, bytes },
                Err(why) => Done::StoreFailed { from, why },
            }),
            Job::ReadRows { to, shard, since, from } => {
                let read = read_chunk(&*self.history, shard, since, from);
                Some(Done::RowsRead { to, shard, from, read })
            }
            Job::WriteRows { id, mut rows, chunk, is_last } => {
                let rows = rows.add_chunk(&chunk).and_then(|()| match is_last {
                    true => rows.finish().map(|()| None),
                    false => Ok(Some(rows)),
                });
                Some(Done::RowsWritten { id, rows })
            }
            Job::Free { engine } => {
                drop(engine);
                None
            }
            Job::Drop { from } => {
                if self.download(from).is_some() {
                    self.abandon(from.site);
                }
                Some(Done::Dropped { from })
            }
        }
    }
}
