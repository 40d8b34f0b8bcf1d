//! The payswitch write-ahead log.
//!
//! One [`Log`] belongs to one worker thread. The worker copies frames into the
//! open batch, submits it, sleeps on a [`Notify`], and learns with
//! [`Log::poll`] up to which [`Lsn`] everything is durable. Exactly one batch is
//! in flight; the next one fills meanwhile. Format, recovery and failure rules
//! are written down in `docs/internals/log.md`.
//!
//! This crate treats payloads as opaque, and knows nothing of payments, consensus or networks.
//! Unsafe code lives in `disk/sys.rs` (system calls without a safe wrapper) and `disk/uring.rs`
//! (the ring) only.
#![deny(unsafe_code)]

mod archive;
mod block_index;
mod chain;
mod checkpoint;
mod config;
pub mod disk;
mod error;
mod format;
mod frame;
mod log;
mod notify;
pub mod pace;
mod patch;
mod reader;
mod release;
mod scan;
mod verify;
mod whole_log;

pub use block_index::{NotInLog, ReadPlan};
pub use chain::CHAIN_HISTORY;
pub use checkpoint::{
    CHECKPOINT_CHUNK_MAX, CHECKPOINT_NOTE_BYTES, Checkpoint, CheckpointError, CheckpointFault,
    CheckpointNote, CheckpointReader, CheckpointWriter, Checkpoints,
};
pub use config::{BATCH_BYTES_LIMIT, BATCH_BYTES_MIN, Backend, LogConfig, Settings};
pub use disk::{
    BackendKind, DiskError, DiskInfo, DiskOp, DiskUsage, Fallback, FileDisk, SimDisk, Space,
};
pub use error::{ConfigFault, Damage, DamageCause, LogError, ReplayError, VerifyError};
pub use format::{BATCH_HEADER_BYTES, BLOCK_BYTES, FORMAT_VERSION, FRAME_HEADER_BYTES};
pub use frame::{CHAIN_START, Frame, FrameKind, Lsn, chain_next};
pub use log::{LockedLog, Log, LogRelease, LogStats, Recovery, Replay};
pub use notify::Notify;
pub use patch::FillError;
pub use reader::{BlockReadError, BlockReader};
pub use release::Release;
pub use scan::{Bookmark, Position, ShardEnd, TornTail};
pub use verify::{FrameAt, VerifyReport, checkpoints, read, verify};
pub use whole_log::{WholeLog, WholeReport};
