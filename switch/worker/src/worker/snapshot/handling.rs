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
use crate::worker::rows::{Rows, is_rows, read_chunk};

/// Identifies a transfer: the other site and the transfer's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct Which {
    pub(super) site: u8,
    pub(super) id: u64,
}

/// A job for the snapshot thread.
pub(in crate::worker) enum Job {
    /// Opens a checkpoint for sending. Replaces any earlier transfer to that site.
    Open { to: Which, shard: u16, index: u64 },
    /// Reads the next chunk. Rows that are no newer than `since` are skipped.
    Read { to: Which, since: u64 },
    /// Ends an outgoing transfer.
    Close { to: Which },
    /// Starts receiving a snapshot. Replaces any earlier transfer from that site.
    Receive { from: Which, shard: u16, base: Base },
    /// Stores a received chunk.
    Take { from: Which, chunk: Bytes },
    /// Completes a received snapshot.
    Finish { from: Which },
    /// Discards an incoming snapshot.
    Drop { from: Which },
    /// Reads rows for a gap in another site's history.
    ReadRows { to: Which, shard: u16, since: u64, from: u64 },
    /// Writes a chunk of rows for a gap in this site's history.
    WriteRows { id: u64, rows: Rows, chunk: Bytes, is_last: bool },
    /// Frees an old engine's memory, which is slow.
    Forget { engine: Box<Engine> },
}

/// The result of a job.
pub(in crate::worker) enum Done {
    /// A chunk to be sent; an empty one: there are no more.
    Chunk { to: Which, chunk: Bytes },
    /// The checkpoint cannot be read.
    NotRead { to: Which, why: String },
    /// A received chunk was stored.
    Taken { from: Which },
    /// The whole snapshot is durable.
    Received { from: Which, engine: Box<Engine>, bytes: u64 },
    /// The snapshot is invalid or cannot be written.
    NotTaken { from: Which, why: String },
    /// The snapshot was discarded, and no more of it will be written.
    Dropped { from: Which },
    /// Rows for a gap, and where the next ones begin.
    RowsRead { to: Which, shard: u16, from: u64, read: Result<(Bytes, Option<u64>), HistoryError> },
    /// The writer for the gap's next chunk; `None` after the last chunk.
    RowsWritten { id: u64, rows: Result<Option<Rows>, HistoryError> },
}

struct Sent<F: Files> {
    id: u64,
    shard: u16,
    reader: CheckpointReader<F>,
    /// Sequence of the next settled payment to send after the checkpoint; `None`: no more.
    next: Option<u64>,
}

struct Coming<F: Files> {
    id: u64,
    base: Base,
    writer: CheckpointWriter<F>,
    restore: Restore,
    rows: Rows,
}

/// The job runner of the snapshot thread.
pub(in crate::worker) struct Handling<F: Files> {
    checkpoints: Checkpoints<F>,
    engines: Vec<EngineConfig>,
    history: Arc<dyn History>,
    sent: BTreeMap<u8, Sent<F>>,
    coming: BTreeMap<u8, Coming<F>>,
    /// Reports a snapshot as durable before it is.
    #[cfg(test)]
    pub(in crate::worker) hasty: bool,
    #[cfg(test)]
    late: Vec<CheckpointWriter<F>>,
}

impl<F: Files> Handling<F> {
    pub(super) fn new(
        checkpoints: Checkpoints<F>,
        engines: Vec<EngineConfig>,
        history: &Arc<dyn History>,
    ) -> Self {
        Self {
            checkpoints,
            engines,
            history: Arc::clone(history),
            sent: BTreeMap::new(),
            coming: BTreeMap::new(),
            #[cfg(test)]
            hasty: false,
            #[cfg(test)]
            late: Vec::new(),
        }
    }

    fn open(&mut self, to: Which, shard: u16, index: u64) -> Result<(), String> {
        self.sent.remove(&to.site);
        let reader = self.checkpoints.open(shard, index).map_err(|error| error.to_string())?;
        self.sent.insert(to.site, Sent { id: to.id, shard, reader, next: Some(0) });
        Ok(())
    }

    fn read(&mut self, to: Which, since: u64) -> Option<Result<Bytes, String>> {
        let sent = self.sent.get_mut(&to.site).filter(|sent| sent.id == to.id)?;
        let mut chunk = Vec::new();
        Some(match sent.reader.chunk(&mut chunk) {
            Ok(true) => Ok(chunk.into()),
            Ok(false) => {
                sent.chunk_of_rows(&*self.history, since).map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        })
    }

    fn receive(&mut self, from: Which, shard: u16, base: Base) -> Result<(), String> {
        #[cfg(test)]
        for writer in self.late.drain(..) {
            drop(writer.commit());
        }
        self.abandon(from.site);
        let engine = self.engines.iter().find(|engine| engine.shard == shard);
        let engine = engine.ok_or("this site does not serve the shard")?.clone();
        // The local log need not lead up to this snapshot.
        let base = Base { received: true, ..base };
        // This site may be writing its own checkpoint of the same block.
        let created = self.checkpoints.create_beside(base.checkpoint(shard), &base.note());
        let writer = created.map_err(|error| error.to_string())?;
        let (restore, rows) = (Restore::new(engine), Rows::new(&self.history, shard, base.index));
        let coming = Coming { id: from.id, base, writer, restore, rows };
        self.coming.insert(from.site, coming);
        Ok(())
    }

    fn coming(&mut self, from: Which) -> Option<&mut Coming<F>> {
        self.coming.get_mut(&from.site).filter(|coming| coming.id == from.id)
    }

    fn abandon(&mut self, site: u8) {
        if let Some(coming) = self.coming.remove(&site) {
            coming.writer.abandon();
        }
    }

    fn take(&mut self, from: Which, chunk: &[u8]) -> Option<Result<(), String>> {
        let coming = self.coming(from)?;
        Some(coming.take(chunk))
    }

    /// Makes the snapshot durable. From here on it is this site's state.
    fn finish(&mut self, from: Which) -> Option<Result<(Box<Engine>, u64), String>> {
        self.coming(from)?;
        let Coming { base, writer, restore, rows, .. } = self.coming.remove(&from.site)?;
        let engine = match whole(&base, restore, rows, &*self.history) {
            Ok(engine) => engine,
            Err(why) => {
                writer.abandon();
                return Some(Err(why));
            }
        };
        let bytes = writer.bytes();
        #[cfg(test)]
        if self.hasty {
            self.late.push(writer);
            return Some(Ok((Box::new(engine), bytes)));
        }
        let committed = writer.commit().map_err(|error| error.to_string());
        Some(committed.map(|_| (Box::new(engine), bytes)))
    }
}

impl<F: Files> Sent<F> {
    /// Reads the next chunk of settled payments; an empty chunk is the last. The rows may belong to
    /// a later checkpoint: the log holds the changes in between.
    fn chunk_of_rows(&mut self, history: &dyn History, since: u64) -> Result<Bytes, HistoryError> {
        let Some(from) = self.next else { return Ok(Bytes::new()) };
        let (chunk, next) = read_chunk(history, self.shard, since, from)?;
        self.next = next;
        Ok(chunk)
    }
}

impl<F: Files> Coming<F> {
    fn take(&mut self, chunk: &[u8]) -> Result<(), String> {
        if is_rows(chunk) {
            return self.rows.add_chunk(chunk).map_err(|error| error.to_string());
        }
        self.restore.chunk(chunk).map_err(|error| error.to_string())?;
        self.writer.chunk(chunk).map_err(|error| error.to_string())
    }
}

/// Builds the engine, and checks that the snapshot and its settled payments are complete.
fn whole(
    base: &Base,
    restore: Restore,
    mut rows: Rows,
    history: &dyn History,
) -> Result<Engine, String> {
    let engine = restore.finish().map_err(|error| error.to_string())?;
    if engine.applied() != base.index {
        return Err(format!("it contains the state of a different block, {}", engine.applied()));
    }
    rows.write().map_err(|error| error.to_string())?;
    let (left, stored) = (engine.evicted_count(), history.extent(engine.shard()).payments);
    if stored < left {
        return Err(format!("received only {stored} of its {left} final payments"));
    }
    if engine.level().evicts() {
        rows.finish().map_err(|error| error.to_string())?;
    }
    Ok(engine)
}

impl<F: Files> Runner for Handling<F> {
    type Job = Job;
    type Done = Done;

    fn run(&mut self, order: Job) -> Option<Done> {
        match order {
            Job::Open { to, shard, index } => {
                let why = self.open(to, shard, index).err()?;
                Some(Done::NotRead { to, why })
            }
            Job::Read { to, since } => Some(match self.read(to, since)? {
                Ok(chunk) => Done::Chunk { to, chunk },
                Err(why) => Done::NotRead { to, why },
            }),
            Job::Close { to } => {
                if self.sent.get(&to.site).is_some_and(|sent| sent.id == to.id) {
                    self.sent.remove(&to.site);
                }
                None
            }
            Job::Receive { from, shard, base } => {
                let why = self.receive(from, shard, base).err()?;
                Some(Done::NotTaken { from, why })
            }
            Job::Take { from, chunk } => match self.take(from, &chunk)? {
                Ok(()) => Some(Done::Taken { from }),
                Err(why) => {
                    // Frees the file's space: the disk may be full.
                    self.abandon(from.site);
                    Some(Done::NotTaken { from, why })
                }
            },
            Job::Finish { from } => Some(match self.finish(from)? {
                Ok((engine, bytes)) => Done::Received { from, engine, bytes },
                Err(why) => Done::NotTaken { from, why },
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
            Job::Forget { engine } => {
                drop(engine);
                None
            }
            Job::Drop { from } => {
                if self.coming(from).is_some() {
                    self.abandon(from.site);
                }
                Some(Done::Dropped { from })
            }
        }
    }
}
