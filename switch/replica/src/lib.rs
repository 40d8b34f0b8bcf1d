//! Consensus: how a majority of sites commits a block.
//!
//! Each shard has one replica per site, a pure state machine. A single site runs the same code with
//! one voter. The protocol is that of the `raft` crate (Ongaro and Ousterhout, "In Search of an
//! Understandable Consensus Algorithm", 2014), with pre-vote and check-quorum (Ongaro's
//! dissertation, sections 9.6 and 6.2).
//!
//! | file | what |
//! |---|---|
//! | `core` | the replica and its inputs |
//! | `ready` | its outputs, and what waits for the disk |
//! | `leading` | elections and leadership transfers |
//! | `placement` | which site should lead |
//! | `lease` | how long a leader may send to channels |
//! | `timing` | heartbeats, election time-outs, leases |
//! | `distances` | measured round trips, which extend those times |
//! | `store` | the entries that consensus may still need |
//! | `recover` | a replica while its log is read back |
//! | `members`, `membership` | the sites that hold the log; how they change |
//! | `force` | an operator's forced membership change without a majority |
//! | `base`, `snapshot` | a snapshot's log position; sites that catch up by a snapshot |
//! | `message` | messages between sites, as bytes |
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs)]
// Docs are optional because the items are public only for this workspace. Printing is linted
// because a running site must never block on the reader of its output: see `messages`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod base;
mod core;
mod distances;
mod force;
mod leading;
mod lease;
mod members;
mod membership;
pub mod message;
mod offline;
mod placement;
mod ready;
mod recover;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;
mod timing;

use switch_engine as engine;

pub use base::Base;
pub use core::{Append, Counters, Outputs, Replica, ReplicaConfig, Step};
pub use distances::Distances;
pub use members::{ChangeOrigin, Members, sites};
pub use membership::{ChangeError, Stage};
pub use placement::{Fitness, Priorities, preference};
pub use recover::Recovering;
pub use snapshot::SnapshotSend;
pub use store::{WantedEntries, entry};
pub use timing::Timing;

/// Raft's persistent state. It must be durable before this replica acts in the term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The site that this replica voted for, or 0 if there is none.
    pub vote: u64,
    pub commit: u64,
}

impl HardState {
    pub const LEN: usize = 24;

    pub fn encode(&self) -> [u8; Self::LEN] {
        let mut out = [0; Self::LEN];
        out[..8].copy_from_slice(&self.term.to_le_bytes());
        out[8..16].copy_from_slice(&self.vote.to_le_bytes());
        out[16..].copy_from_slice(&self.commit.to_le_bytes());
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let field = |at: usize| {
            let mut field = [0; 8];
            field.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(field)
        };
        Some(Self { term: field(0), vote: field(8), commit: field(16) })
    }
}

/// Why a recovered log is inconsistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    #[error("gap in the log: block {found} of shard {shard} follows block {last}")]
    Gap { shard: u16, last: u64, found: u64 },
    #[error("the Raft term decreases from {last} to {found} at block {index} of shard {shard}")]
    TermBackwards { shard: u16, index: u64, last: u64, found: u64 },
    #[error(
        "the log of shard {shard} begins with block {found}, but valid checkpoints only reach \
         block {base}: restore its checkpoint files from a copy, or replace the site \
         (docs/operate/sites.md#replace-a-site)"
    )]
    Missing { shard: u16, base: u64, found: u64 },
    #[error("the log of shard {shard} ends with block {last}, before its checkpoint at {base}")]
    EndsBefore { shard: u16, base: u64, last: u64 },
    #[error("the checkpoint of shard {shard} at block {base} does not match this log")]
    OtherHistory { shard: u16, base: u64 },
    #[error("cannot decode the Raft term and vote of shard {shard}")]
    HardState { shard: u16 },
    #[error("shard {shard} has over a gigabyte of uncommitted log after block {applied}")]
    Uncommitted { shard: u16, applied: u64 },
}
