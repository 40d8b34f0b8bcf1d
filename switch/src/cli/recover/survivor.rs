//! Prepares the history of a site that will continue alone. The history must hold every payment
//! that the log relies on it for, and no payment that the log does not know.

use std::fs;
use std::path::Path;

use history::{DiskHistory, History, HistoryError, HistoryLoader, Row};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::cli::{Exit, Failure};
use crate::config::{Config, HISTORY};
use crate::engine::digest_of;
use crate::worker::Recovering;

const BATCH_ROWS: usize = 200_000;

/// Opens the history. Fails on a gap: no other site could fill it, so this one would never lead.
pub(super) fn open_history(config: &Config, log: &Recovering) -> Result<DiskHistory, Failure> {
    let opening = HistoryLoader::start(&config.data_dir.join(HISTORY))
        .with_filter_mib(config.history.filter_mib);
    let opened = opening.finish(config.cluster, config.history.generation_keys);
    let why = match opened.and_then(|history| history.with_checked_keys(digest_of)) {
        Ok(history) if log.is_history_complete(&history) => return Ok(history),
        Ok(_) => "its history lacks final payments".to_owned(),
        Err(error) => error.to_string(),
    };
    let next = "Recover a surviving site with a complete history instead, or run both until this \
                one has copied it";
    Err(Failure::new(Exit::Usage, format_args!("this site cannot continue alone: {why}. {next}")))
}

/// Removes the payments that the log does not know from the history.
pub(super) fn trim_history(
    history: DiskHistory,
    config: &Config,
    log: &Recovering,
) -> Result<(), Failure> {
    let begun: Vec<u64> = log.engines().map(|engine| engine.stats().orders).collect();
    let cut = truncate(history, &config.data_dir.join(HISTORY), &begun);
    cut.map_err(|error| Failure::new(Exit::Environment, error))
}

/// Removes rows that a transfer brought beyond the payments that have `begun` in each shard. New
/// payments reuse those sequences, so a resent payment would be found at the wrong sequence.
fn truncate(old: DiskHistory, dir: &Path, begun: &[u64]) -> Result<(), HistoryError> {
    let mut is_ahead = false;
    for (shard, last) in (0..).zip(begun) {
        is_ahead |= !read(&old, shard, last + 1, u64::MAX)?.is_empty();
    }
    if !is_ahead {
        return Ok(());
    }
    let new_dir = dir.with_extension("new");
    if new_dir.try_exists()? {
        fs::remove_dir_all(&new_dir)?;
    }
    let new = old.open_with_same_settings(&new_dir)?;
    for (shard, &last) in (0..).zip(begun) {
        let (extent, mut rows) = (old.extent(shard), read(&old, shard, 0, last)?);
        while let Some(next) = rows.last().map(|row| row.sequence + 1) {
            new.put(shard, extent.newest, &mut rows.into_iter())?;
            while new.merge_step()? {}
            rows = read(&old, shard, next, last)?;
        }
        new.cover(shard, extent.covered)?;
    }
    drop((old, new));
    renameat_with(CWD, &new_dir, CWD, dir, RenameFlags::EXCHANGE).map_err(std::io::Error::from)?;
    fs::File::open(dir.join(".."))?.sync_all()?;
    Ok(fs::remove_dir_all(new_dir)?)
}

/// Reads up to `BATCH_ROWS` rows from sequence `first` to `last`.
fn read(
    history: &DiskHistory,
    shard: u16,
    first: u64,
    last: u64,
) -> Result<Vec<Row>, HistoryError> {
    let mut rows = Vec::new();
    history.rows(shard, 0, first, &mut |sequence, state| {
        let digest = digest_of(state).filter(|_| sequence <= last);
        rows.extend(digest.map(|digest| Row { sequence, digest, state: state.to_vec() }));
        sequence < last && rows.len() < BATCH_ROWS
    })?;
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payments_that_the_log_does_not_know_are_taken_out() {
        let data = tempfile::tempdir().unwrap();
        let dir = data.path().join(HISTORY);
        let history = DiskHistory::open(&dir, 7).unwrap();
        let row = |n: u8| Row { sequence: n.into(), digest: [n; 16], state: vec![n; 40] };
        history.put(0, 9, &mut (1..=5).map(row)).unwrap();
        history.cover(0, 4).unwrap();
        history.allow_generations();
        while history.merge_step().unwrap() {}
        truncate(history, &dir, &[3, 0]).unwrap();
        let history = DiskHistory::open(&dir, 7).unwrap();
        assert_eq!(read(&history, 0, 0, u64::MAX).unwrap(), [1, 2, 3].map(row));
        assert_eq!([3, 4].map(|n| history.find(&[n; 16]).unwrap()), [Some((0, 3)), None]);
        assert_eq!(history.extent(0).covered, 4);
    }
}
