//! Builds a backup of a single site's history from its log.
//!
//! The backup, called the copy here, has its own checkpoints. From those it replays the site's log
//! up to the site's newest checkpoints, and must reach the same states. It never opens the site's
//! history. So it can be made while the site serves, inherits no damage, and can still be updated
//! when that history is lost.
//!
//! Each run verifies the whole copy, so that damage is found while a new copy can still be made
//! from the site's history. The site may delete log archives only after that verification.

use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use history::{DiskHistory, History, HistoryError, HistoryLoader, HistoryWarning};
use storage::{
    CHAIN_START, CheckpointError, Checkpoints, Frame, FrameKind, VerifyError, WholeLog, chain_next,
};

use super::WorkerSettings;
use super::restore::{Ownership, Restored, restore_all};
use super::rows::{Gap, RowWriter};
use crate::config::{Config, HISTORY};
use crate::engine::{ApplyError, CheckpointProgress, Engine, Now, Outputs, digest_of};
use crate::replica::Base;
use crate::secret::User;

/// The file that names the segment with which the next copy begins.
const NEXT_SEGMENT: &str = "next-segment";
const SLICE_PAYMENTS: u64 = 4096;

/// Why a copy was not made.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Blocks between the copy and the log are gone.
    #[error(
        "the log of shard {0} does not reach back to the copy: start a new copy from the stopped \
         site (docs/operate/storage.md#copy-the-history). Archives need log.archive_mib \
         and free disk space"
    )]
    TooOld(u16),
    /// The directory holds a copy that does not match this log.
    #[error(
        "shard {0} of the copy does not match this site's log: start a new copy \
         (docs/operate/storage.md#copy-the-history)"
    )]
    Mismatch(u16),
    /// The copy would change a site's data, or a backup of it.
    #[error("it contains a log: choose another directory")]
    HoldsLog,
    /// The site is not the only member. Such a log can hold blocks that were never committed.
    #[error(
        "this command is for a single site: in a cluster, sites copy the history from each other"
    )]
    NotAlone,
    /// The site has checkpoints of a shard, and none can be used.
    #[error("the site's checkpoints of shard {0} cannot be read")]
    Unreadable(u16),
    /// A block cannot be applied.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The log cannot be read.
    #[error("{0} (see docs/operate/storage.md#repair-an-archive)")]
    Log(#[from] VerifyError),
    /// The copy's history is damaged.
    #[error(
        "{0}. Check the copy's disk, move the copy away, and start a new one while the site's own \
         history is intact (docs/operate/storage.md#copy-the-history)"
    )]
    Damaged(HistoryError),
    /// A checkpoint of the copy was damaged, and is set aside.
    #[error(
        "its checkpoint of shard {shard} at block {index} is damaged, and is set aside: {error}. \
         Check the copy's disk, and run the command again"
    )]
    DamagedCheckpoint {
        /// The shard ID.
        shard: u16,
        /// The index of the checkpoint's block.
        index: u64,
        /// The damage.
        error: CheckpointError,
    },
    /// The copy's history cannot be used for another reason than damage.
    #[error(transparent)]
    History(HistoryError),
    /// The copy's checkpoints cannot be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The copy's directory cannot be written.
    #[error(transparent)]
    Directory(#[from] io::Error),
}

impl From<HistoryError> for CopyError {
    fn from(error: HistoryError) -> Self {
        if error.is_damage() { Self::Damaged(error) } else { Self::History(error) }
    }
}

/// Brings the copy in `dir` up to date, and verifies it. Returns how many final payments it has.
/// `report` gets the diagnostics of the copy's history.
///
/// # Errors
/// [`CopyError`]; the site keeps the archives that the copy needed before.
pub fn copy_history(
    config: &Config,
    dir: &Path,
    report: fn(HistoryWarning),
) -> Result<u64, CopyError> {
    let log_dir = config.worker_log().dir;
    let mut log = WholeLog::open(&log_dir)?;
    // All blocks after the checkpoints that are read next are in this segment or later ones.
    let next_segment = log.first_segment()?;
    let site_checkpoints = storage::checkpoints(&log_dir)?;
    if dir.join(log_dir.file_name().unwrap_or_default()).exists() {
        return Err(CopyError::HoldsLog);
    }
    let targets = targets(config, site_checkpoints.clone())?;
    let own_dir = dir.join("checkpoints");
    fs::create_dir_all(&own_dir)?;
    let mut own = site_checkpoints.in_dir(own_dir);
    verify_checkpoints(&mut own)?;
    // Update before verifying. Even a damaged copy may be the only history left, and a site cannot
    // start with a history that is older than its checkpoints.
    let updated = update(config, dir, &mut log, &own, targets, report);
    if matches!(updated, Ok(_) | Err(CopyError::Damaged(_))) {
        DiskHistory::verify(&dir.join(HISTORY), config.cluster)?;
    }
    let payments = updated?;
    verify_checkpoints(&mut own)?;
    fs::write(dir.join(NEXT_SEGMENT), next_segment.to_string())?;
    // The site reads this file, and could not if root created it.
    let owner = User::owner_of(&log_dir).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
    owner.run(|| log.keep_archives_from(next_segment))?.map_err(CheckpointError::from)?;
    Ok(payments)
}

/// Replays the log into the copy, and closes its history. Returns how many payments it has.
fn update(
    config: &Config,
    dir: &Path,
    log: &mut WholeLog,
    own: &Checkpoints,
    targets: Vec<Option<Restored>>,
    report: fn(HistoryWarning),
) -> Result<u64, CopyError> {
    let opening =
        HistoryLoader::start(&dir.join(HISTORY)).with_filter_mib(config.history.filter_mib);
    let disk = opening.finish(config.cluster, config.history.generation_keys)?;
    let disk = Arc::new(disk.with_checked_keys(digest_of)?);
    if targets.iter().flatten().any(|target| target.engine.level().has_generations()) {
        disk.allow_generations();
    }
    if targets.iter().flatten().any(|target| target.engine.level().folds_history()) {
        disk.allow_folding();
    }
    disk.take_warnings().into_iter().for_each(report);
    let mut shards = shards(config, own, targets, &disk)?;
    let first = fs::read_to_string(dir.join(NEXT_SEGMENT)).ok().and_then(|text| text.parse().ok());
    match replay(log, first.unwrap_or(1), &mut shards) {
        // If the copy has lost a shard's newest checkpoint, that shard needs earlier segments.
        Err(CopyError::TooOld(_)) if first > Some(1) => replay(log, 1, &mut shards),
        replayed => replayed,
    }?;
    shards.into_iter().flatten().try_for_each(|shard| shard.finish(own))?;
    while disk.merge_step()? {}
    disk.take_warnings().into_iter().for_each(report);
    Ok((0..config.shards).map(|shard| disk.extent(shard).payments).sum())
}

/// Applies the blocks from a segment on, until each shard has reached its target.
fn replay(
    log: &mut WholeLog,
    first: u64,
    shards: &mut [Option<ShardCopy>],
) -> Result<(), CopyError> {
    let mut applied = Ok(());
    log.read(first..=u64::MAX, &mut |at| {
        if let Some(Some(shard)) = shards.get_mut(usize::from(at.frame.shard)) {
            applied = shard.apply(&at.frame);
        }
        let has_more = applied.is_ok() && shards.iter().flatten().any(ShardCopy::is_behind);
        if has_more { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    applied?;
    let behind = shards.iter().flatten().find(|shard| shard.is_behind());
    behind.map_or(Ok(()), |shard| Err(CopyError::TooOld(shard.engine.shard())))
}

/// Reads the copy's checkpoints. Sets a damaged one aside, so that the next run continues without
/// it.
fn verify_checkpoints(own: &mut Checkpoints) -> Result<(), CopyError> {
    for (shard, index) in own.list_all().map_err(CheckpointError::from)? {
        let Err(error) = own.read(shard, index, &mut |_| {}) else { continue };
        match &error {
            _ if error.is_damage() => {}
            // `restore_all` handles checkpoints of another log or version.
            CheckpointError::Bad { .. } => continue,
            _ => return Err(error.into()),
        }
        own.set_aside(shard, index).map_err(CheckpointError::from)?;
        return Err(CopyError::DamagedCheckpoint { shard, index, error });
    }
    Ok(())
}

/// The site's newest checkpoints.
fn targets(config: &Config, mut site: Checkpoints) -> Result<Vec<Option<Restored>>, CopyError> {
    let WorkerSettings { engines, voters, site: site_id, .. } = WorkerSettings::of(config);
    let listed = site.list_all().map_err(CheckpointError::from)?;
    let targets = restore_all(&site, &engines, &voters, Ownership::Reader)?;
    for (shard, target) in (0..).zip(&targets) {
        if target.is_none() && listed.iter().any(|(of, _)| *of == shard) {
            return Err(CopyError::Unreadable(shard));
        }
        if !target
            .as_ref()
            .map_or(voters == [site_id], |target| target.base.members.is_sole_voter(site_id))
        {
            return Err(CopyError::NotAlone);
        }
    }
    Ok(targets)
}

/// The shards as the copy has them; `None` where the site has no checkpoint.
fn shards(
    config: &Config,
    own: &Checkpoints,
    targets: Vec<Option<Restored>>,
    history: &Arc<DiskHistory>,
) -> Result<Vec<Option<ShardCopy>>, CopyError> {
    let WorkerSettings { engines, voters, .. } = WorkerSettings::of(config);
    let starts = restore_all(own, &engines, &voters, Ownership::Owner)?;
    let mut shards = Vec::new();
    for ((config, start), target) in engines.into_iter().zip(starts).zip(targets) {
        let extent = history.extent(config.shard);
        let chain = start.as_ref().map_or(CHAIN_START, |start| start.base.chain);
        let engine = start.map_or_else(|| Engine::new(config), |start| start.engine);
        if engine.evicted_count() > 0
            && Gap::of(extent, engine.applied(), engine.evicted_count()).is_some()
        {
            return Err(CopyError::Mismatch(engine.shard()));
        }
        shards.push(target.map(|target| ShardCopy {
            engine,
            chain,
            target,
            history: Arc::clone(history),
        }));
    }
    Ok(shards)
}

struct ShardCopy {
    engine: Engine,
    /// Hash chain value of the applied blocks.
    chain: [u8; 32],
    /// The site's newest checkpoint.
    target: Restored,
    history: Arc<DiskHistory>,
}

impl ShardCopy {
    fn is_behind(&self) -> bool {
        self.engine.applied() < self.target.base.index
    }

    fn apply(&mut self, frame: &Frame<'_>) -> Result<(), CopyError> {
        let Frame { kind, shard, index, term, payload, .. } = *frame;
        if kind != FrameKind::Block || index <= self.engine.applied() || !self.is_behind() {
            return Ok(());
        }
        if index > self.engine.applied() + 1 {
            return Err(CopyError::TooOld(shard));
        }
        self.chain = chain_next(&self.chain, payload);
        if self.chain != frame.chain {
            return Err(CopyError::Mismatch(shard));
        }
        self.engine.apply(index, term, payload, Now::default(), &mut Outputs::default())?;
        if self.engine.has_many_unstored() {
            store_final(&mut self.engine, &self.history)?;
            // A long replay would otherwise exceed the limits on filters and tables.
            while self.history.merge_step()? {}
        }
        Ok(())
    }

    fn finish(mut self, own: &Checkpoints) -> Result<(), CopyError> {
        let (shard, base) = (self.engine.shard(), self.target.base);
        if self.chain != base.chain || self.engine.state_hash() != self.target.engine.state_hash() {
            return Err(CopyError::Mismatch(shard));
        }
        if self.engine.level().evicts() {
            store_final(&mut self.engine, &self.history)?.finish()?;
        }
        Ok(write_checkpoint(own, &self.engine, &base)?)
    }
}

/// Moves the final payments from memory to the history.
pub(crate) fn store_final(
    engine: &mut Engine,
    disk: &Arc<DiskHistory>,
) -> Result<RowWriter, HistoryError> {
    let index = engine.begin_checkpoint(&mut |_| {});
    let history: Arc<dyn History> = disk.clone();
    let mut rows = RowWriter::new(&history, engine.shard(), index);
    while engine.checkpoint_slice(SLICE_PAYMENTS, &mut |_| {}) != CheckpointProgress::None {
        rows.add(engine.take_checkpoint_rows())?;
    }
    rows.write()?;
    engine.on_checkpoint_durable(Now::default());
    engine.evict(0, u32::MAX, Now { mono_us: u64::MAX, ..Now::default() });
    Ok(rows)
}

/// Writes the engine's whole state as the checkpoint at `base`.
pub(crate) fn write_checkpoint(
    checkpoints: &Checkpoints,
    engine: &Engine,
    base: &Base,
) -> Result<(), CheckpointError> {
    let mut writer = checkpoints.create(base.checkpoint(engine.shard()), &base.note())?;
    let mut written = Ok(());
    engine.checkpoint(&mut |chunk| {
        if written.is_ok() {
            written = writer.chunk(chunk);
        }
    });
    written?;
    writer.commit()?;
    Ok(())
}

#[cfg(test)]
mod tests;
