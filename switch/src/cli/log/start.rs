//! Checks what a start needs beyond a sound log: intact checkpoints, and a log that leads up to
//! each shard's newest checkpoint and continues from it.
//!
//! The rules are those of `replica::Recovering`, but this check needs no configuration and keeps no
//! blocks, so it works on a log in any directory.

use std::collections::BTreeMap;
use std::path::Path;

use storage::{CheckpointError, Frame, FrameKind, ShardEnd, chain_next};

use crate::cli::{Exit, Failure};
use crate::replica::{Base, Members};

/// The checkpoints that a start would begin from.
pub(super) struct StartCheck {
    shards: BTreeMap<u16, Shard>,
    /// The checkpoints at load time, to detect whether a running site has written others since.
    listed: Vec<(u16, u64)>,
    /// The number of intact checkpoints.
    pub(super) intact: u64,
    /// One error message for each of the other checkpoints.
    pub(super) damaged: Vec<String>,
}

struct Shard {
    /// The base of the shard's newest intact checkpoint. Its index is 0 if there is none.
    base: Base,
    /// The index of the last block that was read.
    last_index: Option<u64>,
    /// Whether the log's block at the base has the checkpoint's term and chain value.
    matches_base: bool,
    /// Whether the block after the base continues the checkpoint's term and hash chain.
    follows_base: bool,
    /// The index after which the log begins, if that leaves a gap after the base.
    gap_end: Option<u64>,
}

impl Shard {
    fn new(base: Base) -> Self {
        Self { base, last_index: None, matches_base: true, follows_base: true, gap_end: None }
    }

    fn none() -> Self {
        let chain = storage::CHAIN_START;
        Self::new(Base { index: 0, term: 0, chain, members: Members::new(&[]), received: false })
    }

    fn observe(&mut self, frame: &Frame<'_>) {
        let (base, index) = (self.base.index, frame.index);
        let begins = self.last_index.is_none() || frame.kind == FrameKind::Base;
        let previous = if frame.kind == FrameKind::Base { index } else { index.saturating_sub(1) };
        if begins && previous > base {
            self.gap_end.get_or_insert(previous);
        }
        self.last_index = Some(index);
        if index <= base {
            let is_base = (frame.term, frame.chain) == (self.base.term, self.base.chain);
            self.matches_base = index < base || is_base;
            self.follows_base = true;
        } else if index == base + 1 && frame.kind == FrameKind::Block {
            let chain = chain_next(&self.base.chain, frame.payload);
            self.follows_base = frame.term >= self.base.term && chain == frame.chain;
        }
    }

    /// The reason why a start would reject this shard, if any.
    fn start_error(&self, id: u16, end: Option<u64>) -> Option<String> {
        let base = self.base.index;
        let last = self.last_index.or(end).unwrap_or(0);
        let late = self.gap_end.or(end.filter(|end| self.last_index.is_none() && *end > base));
        if let Some(previous) = late {
            let first = previous + 1;
            return Some(format!(
                "the log of shard {id} begins with block {first}, but its newest intact \
                 checkpoint is of block {base}"
            ));
        }
        let reaches_base = last >= base && self.matches_base;
        if self.base.received && !reaches_base {
            // The log restarts after a checkpoint that was received from another site.
            return None;
        }
        if last < base {
            return Some(format!(
                "the log of shard {id} ends with block {last}, before its checkpoint of \
                 block {base}"
            ));
        }
        (!(self.matches_base && self.follows_base))
            .then(|| format!("the log of shard {id} does not match its checkpoint of block {base}"))
    }
}

impl StartCheck {
    /// Reads the checkpoints of the log in `dir`.
    pub(super) fn load(dir: &Path) -> Result<Self, Failure> {
        let unreadable = |error| Failure::new(Exit::Environment, error);
        let mut checkpoints = storage::checkpoints(dir)?;
        let listed = checkpoints.list_all().map_err(unreadable)?;
        let (mut shards, mut intact, mut damaged) = (BTreeMap::new(), 0, Vec::new());
        for &(shard, index) in &listed {
            match checkpoints.read(shard, index, &mut |_| {}) {
                Ok((of, note)) => match Base::of(of, note, &[]) {
                    Some(base) => {
                        intact += 1;
                        // The newest of each shard comes first.
                        shards.entry(shard).or_insert_with(|| Shard::new(base));
                    }
                    None => damaged.push(format!(
                        "checkpoint of shard {shard} at block {index}: its metadata cannot be read"
                    )),
                },
                // The running site has removed this older checkpoint.
                Err(CheckpointError::Missing { .. }) => {}
                Err(CheckpointError::Disk(error)) => return Err(unreadable(error)),
                Err(error) => damaged.push(error.to_string()),
            }
        }
        Ok(Self { shards, listed, intact, damaged })
    }

    /// Whether the checkpoints are still the same.
    pub(super) fn is_current(&self, dir: &Path) -> Result<bool, Failure> {
        let unreadable = |error| Failure::new(Exit::Environment, error);
        let listed = storage::checkpoints(dir)?.list_all().map_err(unreadable)?;
        Ok(listed == self.listed)
    }

    /// Processes the log's next frame.
    pub(super) fn frame(&mut self, frame: &Frame<'_>) {
        if matches!(frame.kind, FrameKind::Block | FrameKind::Base) {
            self.shards.entry(frame.shard).or_insert_with(Shard::none).observe(frame);
        }
    }

    /// The reason why a start would fail, if any. Call it after the last frame.
    pub(super) fn start_error(&mut self, ends: &[ShardEnd]) -> Option<String> {
        for end in ends {
            self.shards.entry(end.shard).or_insert_with(Shard::none);
        }
        self.shards.iter().find_map(|(id, shard)| {
            let end = ends.iter().find(|end| end.shard == *id);
            shard.start_error(*id, end.map(|end| end.index))
        })
    }
}
