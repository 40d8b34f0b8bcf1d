//! Takes the lines out of the books that the site no longer knows, as after a restore.
//!
//! A line holds if the site's own state gives the same line. A log loses only its end. So the
//! search goes back from the newest file, and ends where files hold. Tested by `tests.rs`.

use std::cell::RefCell;

use books::{Day, Line, Listed, Losing, Part};
use tracing::error;

use super::error::Error;
use super::site::Site;
use crate::engine::Engine;

/// The search ends after so many days without a lost line. Leaders' clocks differ, so the newest
/// line need not lie in the last day.
const SOUND_DAYS: usize = 2;

/// Moves a shard's lost lines to `lost/`. Returns a block up to which none was lost. The ledger and
/// the history must hold every payment of the site between them. `booked` names the occasion: it is
/// the block up to which the books were complete.
pub(super) fn review(site: &Site, shard: u16, booked: u64, files: &[Listed]) -> Result<u64, Error> {
    let (sound_block, lost_since) = search(site, shard, files)?;
    let Some(since) = lost_since else { return Ok(sound_block) };
    let failed = RefCell::new(Ok(()));
    let is_lost = |line: &Line| {
        line.block.is_none_or(|block| block > sound_block)
            && holds(site, shard, line).map_or_else(
                |error| {
                    *failed.borrow_mut() = Err(error);
                    false
                },
                |holds| !holds,
            )
    };
    site.before_write()?;
    let chain = site.view.ledger(shard).chain();
    // A crash leaves the shard adrift with the same block, so a repeat has the same label.
    let label = format!("s{shard:03}-{booked:012}");
    let losing = Losing { shard, since, label: &label, chain };
    let lines = site.books.lose(&losing, is_lost, site.view.receipt_key())?;
    failed.into_inner()?;
    site.look_at_lost();
    error!(
        shard,
        lines,
        "books: the log has lost {lines} payments and refunds of shard {shard}. Their records are \
         in {}",
        site.view.dir().join("lost").display()
    );
    Ok(sound_block)
}

/// The newest block of the files that hold, and the first day with a file that does not.
fn search(site: &Site, shard: u16, files: &[Listed]) -> Result<(u64, Option<Day>), Error> {
    let (mut sound_block, mut lost_since, mut sound_days) = (0, None, 0);
    let mut names: Vec<_> = files.iter().map(|file| file.name).collect();
    names.sort_unstable_by(|a, b| b.cmp(a));
    for day in names.chunk_by(|a, b| a.day == b.day) {
        let mut has_sound_block = false;
        for name in day {
            site.go_on()?;
            if has_sound_block && matches!(name.part, Part::Block(_)) {
                continue;
            }
            let file = site.books.read(*name)?;
            let Some(newest) = file.lines().max_by_key(|line| (line.block, line.at)) else {
                continue;
            };
            if holds(site, shard, &newest)? {
                has_sound_block |= newest.block.is_some();
                sound_block = sound_block.max(newest.block.unwrap_or(0));
            } else {
                lost_since = Some(name.day);
            }
        }
        sound_days += usize::from(lost_since != Some(day[0].day));
        if sound_days == SOUND_DAYS {
            break;
        }
    }
    Ok((sound_block, lost_since))
}

/// Whether the site's state gives this line.
fn holds(site: &Site, shard: u16, line: &Line) -> Result<bool, Error> {
    let engine = &mut site.view.ledger(shard).engine;
    let Some(sequence) = engine.sequence_by_id(line.transaction_id) else { return Ok(false) };
    let unreadable = || Error::Row { shard, sequence };
    let row = match engine.needed_payment_read(sequence) {
        Some(_) => site.history.state(shard, sequence)?.ok_or_else(unreadable)?,
        None => Vec::new(),
    };
    let (bare, mut own) = (Line { tags: None, block: None, ..line.clone() }, None);
    let look = |engine: &Engine| own = engine.book_record(sequence, line.ordinal);
    engine.with_loaded(sequence, &row, look).then(|| own == Some(bare)).ok_or_else(unreadable)
}
