//! Proposes a shard's open block (its new records) to Raft, or the part that fits a log write.
//!
//! A committed block that cannot be parsed stops every replica, at every start. So the leader
//! parses each block before it proposes it.

use super::WorkerError;
use super::shard::Shard;
use crate::engine::record::{self, DecodeError, Records};

/// The maximum initial capacity of a new block, in bytes.
const RESERVED_MAX: usize = 16 << 10;

/// The part of an open block that Raft accepted.
#[derive(Clone, Copy, Default)]
pub(super) struct ProposedSize {
    pub(super) bytes: usize,
    pub(super) records: u32,
}

impl Shard {
    /// Proposes the records of the open block that fit into `space` bytes, and at least one. If
    /// Raft rejects them, the open block stays as it was.
    pub(super) fn propose(&mut self, space: usize) -> Result<ProposedSize, WorkerError> {
        let mut block = std::mem::replace(&mut self.out.block, self.replica.take_spare());
        let total = block.len();
        // The next block is probably as long. Growing it from nothing would copy it several times.
        self.out.block.reserve(total.min(RESERVED_MAX));
        let records = match total <= space {
            true => self.out.block_records,
            false => record::split_off(&mut block, space, &mut self.out.block),
        };
        let bytes = block.len();
        self.check(&block)?;
        let rejected = self.try_propose(block).err();
        self.rejected = rejected.is_some();
        if let Some(block) = rejected {
            self.rejoin(block, total - bytes);
            return Ok(ProposedSize::default());
        }
        self.out.block_records -= records;
        Ok(ProposedSize { bytes, records })
    }

    /// Parses a block as every replica will.
    fn check(&self, block: &[u8]) -> Result<(), WorkerError> {
        #[cfg(test)]
        if self.rig.joins_stamp {
            return Ok(());
        }
        parse(block).map_err(|error| WorkerError::Unreadable { shard: self.replica.shard(), error })
    }

    fn try_propose(&mut self, block: Vec<u8>) -> Result<(), Vec<u8>> {
        #[cfg(test)]
        if self.rig.rejects(&self.replica, !self.out.block.is_empty()) {
            return Err(block);
        }
        self.replica.propose(block)
    }

    /// Makes `head` the open block again, and appends the `cut` bytes that were split off it. They
    /// are at the end of the remainder, which begins with a timestamp of its own.
    fn rejoin(&mut self, head: Vec<u8>, cut: usize) {
        let rest = std::mem::replace(&mut self.out.block, head);
        #[cfg(test)]
        let cut = if self.rig.joins_stamp { rest.len() } else { cut };
        self.out.block.extend_from_slice(&rest[rest.len() - cut..]);
        self.replica.recycle(rest);
    }
}

fn parse(block: &[u8]) -> Result<(), DecodeError> {
    Records::new(block)?.try_for_each(|record| record.map(drop))
}
