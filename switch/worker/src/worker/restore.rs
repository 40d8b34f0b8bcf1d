//! Loads the shards' states from their newest intact checkpoints, before the log is replayed.
//! Several shards load in parallel, because this is most of the start-up work.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use storage::disk::Files;
use storage::{CheckpointError, CheckpointFault, Checkpoints};
use tracing::error;

use super::WorkerSettings;
use crate::engine::{ApplyError, Engine, EngineConfig, Restore, RestoreError};
use crate::replica::Base;

pub(super) struct Restored {
    pub(super) engine: Engine,
    pub(super) base: Base,
    pub(super) bytes: u64,
}

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    File(#[from] CheckpointError),
    #[error(transparent)]
    State(#[from] RestoreError),
    #[error("it contains the state of a different block, {0}")]
    Index(u64),
    #[error("its metadata cannot be read")]
    Metadata,
}

impl LoadError {
    /// Whether the file is corrupt or on bad blocks, as opposed to a newer format or another I/O
    /// error.
    fn is_damage(&self) -> bool {
        match self {
            Self::File(CheckpointError::Bad { fault, .. }) => {
                !matches!(fault, CheckpointFault::Version(_))
            }
            Self::File(error) => error.is_damage(),
            Self::State(_) | Self::Index(_) | Self::Metadata => true,
        }
    }
}

/// Whether the caller owns the checkpoints. Only their owner quarantines a damaged one.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Ownership {
    Owner,
    Reader,
}

/// Restores every shard. The entry of a shard without an intact checkpoint is `None`.
///
/// # Errors
/// [`ApplyError::UnknownLevel`], as [`restore`].
pub(super) fn restore_all<F: Files + Sync>(
    checkpoints: &Checkpoints<F>,
    engines: &[EngineConfig],
    voters: &[u64],
    ownership: Ownership,
) -> Result<Vec<Option<Restored>>, ApplyError> {
    let threads = thread::available_parallelism().map_or(1, usize::from).min(engines.len());
    let next = AtomicUsize::new(0);
    let restored = Mutex::new(Vec::from_iter(engines.iter().map(|_| Ok(None))));
    thread::scope(|scope| {
        for _ in 0..threads {
            let mut checkpoints = checkpoints.clone();
            let (next, restored) = (&next, &restored);
            scope.spawn(move || {
                while let Some((at, config)) = claim_next(next, engines) {
                    let shard = restore(&mut checkpoints, config, voters, ownership);
                    if let Ok(mut restored) = restored.lock() {
                        restored[at] = shard;
                    }
                }
            });
        }
    });
    restored.into_inner().unwrap_or_default().into_iter().collect()
}

/// Loads a shard from the newest intact checkpoint of a running site.
///
/// # Errors
/// [`ApplyError::UnknownLevel`], as [`restore`].
pub(crate) fn newest_checkpoint(
    checkpoints: &mut Checkpoints,
    settings: &WorkerSettings,
    shard: u16,
) -> Result<Option<(Engine, Base)>, ApplyError> {
    let config = &settings.engines[usize::from(shard)];
    let restored = restore(checkpoints, config, &settings.voters, Ownership::Reader)?;
    Ok(restored.map(|Restored { engine, base, .. }| (engine, base)))
}

fn claim_next<'e>(
    next: &AtomicUsize,
    engines: &'e [EngineConfig],
) -> Option<(usize, &'e EngineConfig)> {
    let at = next.fetch_add(1, Ordering::Relaxed);
    engines.get(at).map(|config| (at, config))
}

/// Loads the newest intact checkpoint, and logs those that it skips.
///
/// # Errors
/// [`ApplyError::UnknownLevel`]: a newer version wrote the checkpoint, so the log after it cannot
/// be read either.
fn restore<F: Files>(
    checkpoints: &mut Checkpoints<F>,
    config: &EngineConfig,
    voters: &[u64],
    ownership: Ownership,
) -> Result<Option<Restored>, ApplyError> {
    let shard = config.shard;
    let indexes = match checkpoints.list(shard) {
        Ok(indexes) => indexes,
        Err(error) => {
            error!(shard, "checkpoints of shard {shard} cannot be listed: {error}");
            return Ok(None);
        }
    };
    for index in indexes {
        match read(checkpoints, config, voters, index) {
            Ok(restored) => return Ok(Some(restored)),
            Err(LoadError::State(RestoreError::Version(level))) => {
                return Err(ApplyError::UnknownLevel(level));
            }
            Err(why) => {
                error!(
                    shard,
                    index,
                    "checkpoint of shard {shard} at block {index} is NOT USED: {why}; falling \
                     back to the previous checkpoint, or to the log alone"
                );
                if why.is_damage()
                    && ownership == Ownership::Owner
                    && let Err(error) = checkpoints.set_aside(shard, index)
                {
                    error!(shard, index, "cannot quarantine the unusable checkpoint: {error}");
                }
            }
        }
    }
    Ok(None)
}

fn read<F: Files>(
    checkpoints: &mut Checkpoints<F>,
    config: &EngineConfig,
    voters: &[u64],
    index: u64,
) -> Result<Restored, LoadError> {
    let mut restore = Restore::new(config.clone());
    let (mut failed, mut bytes) = (None, 0);
    let (header, metadata) = checkpoints.read(config.shard, index, &mut |chunk| {
        bytes += chunk.len() as u64;
        if failed.is_none() {
            failed = restore.chunk(chunk).err();
        }
    })?;
    if let Some(error) = failed {
        return Err(error.into());
    }
    let engine = restore.finish()?;
    if engine.applied() != header.index {
        return Err(LoadError::Index(engine.applied()));
    }
    let base = Base::of(header, metadata, voters).ok_or(LoadError::Metadata)?;
    Ok(Restored { engine, base, bytes })
}
