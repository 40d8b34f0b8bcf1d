//! Estimates the growth of a site's log from its segments, and warns about retention and space.

use storage::disk::available_bytes;
use storage::{VerifyError, WholeLog};

use crate::config::Config;
use crate::inspect::log_time::first_timestamp;
use crate::serve::backup::stamp_path;

const HOUR_US: u64 = 3_600_000_000;

/// The daily growth of the log and its archives. `None` if too little was written to estimate it.
pub(super) fn growth(config: &Config) -> Result<Option<String>, VerifyError> {
    let mut log = WholeLog::open(config.worker_log().dir)?;
    let (first, segments) = (log.first_segment()?, log.segments()?);
    let mut newest = None;
    // The last segments may be empty.
    for segment in segments.into_iter().rev().take_while(|segment| *segment > first) {
        newest = first_timestamp(&mut log, segment)?.map(|at_us| (segment, at_us));
        if newest.is_some() {
            break;
        }
    }
    let first_us = first_timestamp(&mut log, first)?;
    let (Some((last, last_us)), Some(first_us)) = (newest, first_us) else { return Ok(None) };
    let bytes = (last - first) * config.worker_log().segment_bytes;
    let Some(per_day) = per_day(bytes, first_us, last_us) else { return Ok(None) };
    let period = match (last_us - first_us) / HOUR_US {
        0 => format!("{} minutes", (last_us - first_us) / (HOUR_US / 60)),
        hours => format!("{hours} hours"),
    };
    let mut text = format!("grows by {} a day, based on the last {period}", gigabytes(per_day));
    let oldest_us = first_timestamp(&mut log, 1)?.unwrap_or(first_us);
    if let Some(per_day) = self::per_day(log.archive_bytes()?, oldest_us, first_us) {
        text += &format!("; compressed archives grow by {}", gigabytes(per_day));
        if let Some(max) = config.log.archive_mib.filter(|max| *max > 0) {
            let days = (f64::from(max) * f64::from(1 << 20)) / per_day.max(1) as f64;
            text += &format!(", so that archive_mib = {max} holds {days:.1} days");
        }
    }
    Ok(Some(text))
}

/// Warns when a single site cannot restore a damaged history, or soon will not be able to.
pub(super) fn without_copy(config: &Config) -> Option<String> {
    let mut log = WholeLog::open(config.worker_log().dir).ok()?;
    if config.sites.len() > 1 || log.first_segment().ok()? == 1 {
        return None;
    }
    let why = match log.archives_kept_from().ok()? {
        None if stamp_path(config).metadata().is_ok_and(|stamp| stamp.len() > 0) => return None,
        None => return Some("the history has no backup: see docs/operate/backup.md".to_owned()),
        Some(kept) if !log.segments().ok()?.contains(&kept) => {
            "the history's copy is too old to be updated from the log"
        }
        Some(_) => return None,
    };
    Some(format!("{why}: see `payswitch history copy` in docs/operate/storage.md#copy-the-history"))
}

/// Warns when books that fall behind would lose tags.
pub(super) fn books_without_archives(config: &Config) -> Option<String> {
    let is_deleted = config.log.keep_mib > 0 && config.log.archive_mib.is_none();
    let text = "without log.archive_mib, books that fall behind lose the tags of those payments";
    (config.books.is_some() && is_deleted).then(|| text.to_owned())
}

/// Warns when the log would fill its disk before it deletes any segment.
pub(super) fn disk_too_small(config: &Config) -> Option<String> {
    // A site that never ran has no folder yet.
    let (_, bytes) = config.data_dir.ancestors().find_map(|dir| available_bytes(dir).ok())?;
    let log = &config.log;
    // The current segment and two preallocated ones.
    let segments = 3 * u64::from(log.segment_mib);
    let (needed, has) =
        (u64::from(log.keep_mib) + u64::from(log.reserve_mib) + segments, bytes >> 20);
    (has < needed).then(|| {
        format!(
            "the disk of data_dir has {has} MiB, but the log alone needs {needed}: use a larger \
             disk, or lower log.keep_mib"
        )
    })
}

/// Scales the bytes written between two timestamps to bytes per day.
fn per_day(bytes: u64, from_us: u64, to_us: u64) -> Option<u64> {
    let span_us = to_us.checked_sub(from_us).filter(|span| *span > 0)?;
    let per_day = u128::from(bytes) * u128::from(24 * HOUR_US) / u128::from(span_us);
    Some(per_day as u64).filter(|bytes| *bytes > 0)
}

fn gigabytes(bytes: u64) -> String {
    format!("{:.1} GB", bytes as f64 / 1e9)
}
