//! Removes records from the books that the site no longer has, for example after a restore.
//!
//! A record is valid if the site's state yields the same record. A log can lose only its newest
//! blocks (Raft entries), so the search goes back from the newest file, and stops at valid files.

use std::cell::RefCell;

use books::{BookRecord, Day, ListedFile, LossScope, Part};
use tracing::error;

use super::error::Error;
use super::site::Site;
use crate::engine::Engine;

/// The search ends after this many days without a lost record. Leaders' clocks differ, so the
/// newest record need not be in the last day.
const VALID_DAYS: usize = 2;

/// Moves a shard's lost records to `lost/`, and returns a block up to which none was lost. The
/// ledger (the books' own engine) and the history together must hold every payment of the site.
/// `booked`, the block up to which the books were complete, labels the moved files.
pub(super) fn remove_lost(
    site: &Site,
    shard: u16,
    booked: u64,
    files: &[ListedFile],
) -> Result<u64, Error> {
    let (valid_block, lost_since) = search(site, shard, files)?;
    let Some(since) = lost_since else { return Ok(valid_block) };
    let failed = RefCell::new(Ok(()));
    let is_lost = |record: &BookRecord| {
        record.block.is_none_or(|block| block > valid_block)
            && is_valid(site, shard, record).map_or_else(
                |error| {
                    *failed.borrow_mut() = Err(error);
                    false
                },
                |valid| !valid,
            )
    };
    site.before_write()?;
    let chain = site.view.ledger(shard).chain();
    // After a crash, this runs again with the same `booked`, so a repeat has the same label.
    let label = format!("s{shard:03}-{booked:012}");
    let scope = LossScope { shard, since, label: &label, chain };
    let lines = match site.books.move_lost(&scope, is_lost, site.view.receipt_key()) {
        Err(error @ books::Error::Damaged { .. }) => return Err(Error::Unverified(error)),
        moved => moved?,
    };
    failed.into_inner()?;
    site.update_lost_alarm();
    error!(
        shard,
        lines,
        "books: the log has lost {lines} payments and refunds of shard {shard}. Their records are \
         in {}",
        site.view.dir().join("lost").display()
    );
    Ok(valid_block)
}

/// Returns the newest block of the valid files, and the first day with an invalid one.
fn search(site: &Site, shard: u16, files: &[ListedFile]) -> Result<(u64, Option<Day>), Error> {
    let (mut valid_block, mut lost_since, mut valid_days) = (0, None, 0);
    let mut names: Vec<_> = files.iter().map(|file| file.name).collect();
    names.sort_unstable_by(|a, b| b.cmp(a));
    for day in names.chunk_by(|a, b| a.day == b.day) {
        let mut has_valid_block = false;
        for name in day {
            site.check_running()?;
            if has_valid_block && matches!(name.part, Part::Block(_)) {
                continue;
            }
            let file = site.books.read(*name)?;
            let Some(newest) = file.records().max_by_key(|record| (record.block, record.at)) else {
                continue;
            };
            if is_valid(site, shard, &newest)? {
                has_valid_block |= newest.block.is_some();
                valid_block = valid_block.max(newest.block.unwrap_or(0));
            } else {
                lost_since = Some(name.day);
            }
        }
        valid_days += usize::from(lost_since != Some(day[0].day));
        if valid_days == VALID_DAYS {
            break;
        }
    }
    Ok((valid_block, lost_since))
}

/// Whether the site's state yields this record.
fn is_valid(site: &Site, shard: u16, record: &BookRecord) -> Result<bool, Error> {
    let engine = &mut site.view.ledger(shard).engine;
    let Some(sequence) = engine.sequence_by_id(record.transaction_id) else { return Ok(false) };
    let unreadable = || Error::Row { shard, sequence };
    let row = match engine.needed_payment_read(sequence) {
        Some(_) => site.history.state(shard, sequence)?.ok_or_else(unreadable)?,
        None => Vec::new(),
    };
    let (booked, mut derived) = (BookRecord { tags: None, block: None, ..record.clone() }, None);
    let read = |engine: &Engine| derived = engine.book_record(sequence, record.ordinal);
    engine.with_loaded(sequence, &row, read).then(|| derived == Some(booked)).ok_or_else(unreadable)
}
