//! Copies committed blocks (Raft entries) from the log of a running site.
//!
//! The log on disk also holds uncommitted blocks that a later leader replaced. When an index
//! appears again, the copy drops its blocks from that index on. It ends when its hash chain equals
//! that of a block which the site has applied, and this verifies all earlier blocks.

use std::ops::ControlFlow;
use std::time::Duration;

use storage::{Bookmark, Frame, FrameAt, FrameKind, WholeLog};

use super::Error;
use super::manifest::{Blocks, Manifest, Position, Shard};
use super::repository::{OBJECT_BYTES, Store, items, put_item};

/// Memory for the unwritten blocks of all shards.
const BUFFER_BYTES: usize = 64 << 20;
/// The pause after each MiB of log, which leaves the disk to the site's own writes.
const PAUSE: Duration = Duration::from_millis(4);

/// Where reading starts: at a log file, or at a position that an earlier read has saved.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Segment(u64),
    Bookmark(Bookmark),
}

/// Copies each shard's blocks up to its target position. A shard whose target is not found stays
/// unchanged. Returns where to look for the blocks after the targets.
pub(super) fn copy(
    store: &dyn Store,
    log: &mut WholeLog,
    start: Start,
    targets: &[Position],
    manifest: &mut Manifest,
) -> Result<Option<Bookmark>, Error> {
    let shards = &mut manifest.shards;
    let buffer_max = OBJECT_BYTES.min(BUFFER_BYTES / shards.len());
    let begin = |(shard, target): (&Shard, &Position)| {
        (shard.end != *target).then(|| Extension::new(store, shard.end, *target, buffer_max))
    };
    let mut open: Vec<_> = shards.iter().zip(targets).map(begin).collect();
    let mut remaining = open.iter().flatten().count();
    if remaining == 0 {
        return Ok(None);
    }
    let (mut failed, mut first_end, mut mebibyte) = (None, None, 0);
    let (mut bookmark, mut passed_target) = (None, false);
    let mut on_frame = |at: FrameAt<'_>| {
        if std::mem::replace(&mut mebibyte, at.at.offset >> 20) != mebibyte {
            std::thread::sleep(PAUSE);
        }
        let shard_id = usize::from(at.frame.shard);
        if !passed_target {
            bookmark = at.bookmark;
            passed_target = at.frame.kind == FrameKind::Block
                && targets.get(shard_id).is_some_and(|target| at.frame.index > target.index);
        }
        let Some(Some(extension)) = open.get_mut(shard_id) else {
            return ControlFlow::Continue(());
        };
        failed = extension.add(&at.frame).err();
        if failed.is_none() && extension.end == extension.target {
            shards[shard_id].blocks.append(&mut extension.written);
            shards[shard_id].end = extension.end;
            first_end.get_or_insert(at.at.segment);
            open[shard_id] = None;
            remaining -= 1;
        }
        if failed.is_some() || remaining == 0 {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    let read = match start {
        Start::Segment(segment) => log.read(segment..=u64::MAX, &mut on_frame).map(drop),
        Start::Bookmark(from) => log.resume(&from, &mut on_frame),
    };
    manifest.segment = first_end.unwrap_or(manifest.segment);
    failed.map_or_else(|| read.map(|()| bookmark).map_err(Error::unavailable), Err)
}

/// The new blocks of one shard.
struct Extension<'a> {
    store: &'a dyn Store,
    /// The index of the last block that the backup already has.
    start: u64,
    written: Vec<Blocks>,
    /// The block before those in the buffer.
    before_buffer: Position,
    buffer: Vec<u8>,
    buffer_max: usize,
    end: Position,
    target: Position,
}

impl<'a> Extension<'a> {
    fn new(store: &'a dyn Store, end: Position, target: Position, buffer_max: usize) -> Self {
        let (start, written, buffer) = (end.index, Vec::new(), Vec::new());
        Self { store, start, written, before_buffer: end, buffer, buffer_max, end, target }
    }

    fn add(&mut self, frame: &Frame<'_>) -> Result<(), Error> {
        let wanted = self.start + 1..=self.target.index.min(self.end.index + 1);
        if frame.kind != FrameKind::Block || !wanted.contains(&frame.index) {
            return Ok(());
        }
        if frame.index <= self.end.index {
            self.truncate(frame.index - 1)?;
        }
        put_item(&mut self.buffer, frame.payload);
        self.end = self.end.after(frame.payload);
        if self.buffer.len() >= self.buffer_max || self.end == self.target {
            let object = self.store.put(&self.buffer)?;
            self.written.push(Blocks { after: self.before_buffer, last: self.end.index, object });
            self.before_buffer = self.end;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Drops the blocks after `last`.
    fn truncate(&mut self, last: u64) -> Result<(), Error> {
        while let Some(blocks) = self.written.pop_if(|blocks| blocks.last > last) {
            (self.before_buffer, self.buffer) = (blocks.after, self.store.get(&blocks.object)?);
        }
        let buffer = std::mem::take(&mut self.buffer);
        self.end = self.before_buffer;
        for block in items(&buffer).take((last - self.end.index) as usize) {
            put_item(&mut self.buffer, block);
            self.end = self.end.after(block);
        }
        Ok(())
    }
}
