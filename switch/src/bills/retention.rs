//! Deletes the providers' files of old days, because they identify payers. Sums and reports stay.

use super::files::{self, if_exists};
use super::results::Results;
use super::sums::{SumsFolder, is_holder};
use crate::channel::bill::UTC_OFFSET_MIN;
use books::Day;
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

/// Deletes the bills of finished days that ended more than `keep_days` before `now_ms`, and returns
/// their number.
///
/// # Errors
/// The first error in reading or deleting an account's files. The others are still visited.
pub fn delete_old(bills: &Path, keep_days: u32, now_ms: u64) -> io::Result<u64> {
    let first_kept = Day::local(now_ms, UTC_OFFSET_MIN).plus(-keep_days.cast_signed());
    let accounts = files::names(bills)?.into_iter().filter(|name| is_holder(name));
    let counts = accounts.map(|name| {
        let count = delete_of_account(bills, &name, first_kept, now_ms);
        count.map_err(|error| io::Error::other(format!("{name}: {error}")))
    });
    Vec::from_iter(counts).into_iter().sum()
}

fn delete_of_account(bills: &Path, name: &str, first_kept: Day, now_ms: u64) -> io::Result<u64> {
    let folder = bills.join(name);
    let day_of = |file: &str| file.split_once('.')?.0.parse::<Day>().ok();
    let mut old = files::names(&folder)?;
    old.retain(|file| day_of(file).is_some_and(|day| day < first_kept));
    if old.is_empty() {
        return Ok(0);
    }
    let Some(_lock) = files::try_lock(&folder)? else { return Ok(0) };
    let results = if_exists(Results::read(&Results::path(bills, name)))?.unwrap_or_default();
    let open = results.days_to_reconcile(now_ms).into_iter().chain(results.differing());
    let mut open = Vec::from_iter(open.chain(results.overdue(now_ms)));
    let sums = SumsFolder::new(bills, name);
    for day in old.iter().filter_map(|file| day_of(file)) {
        open.extend(sums.lacks_discounts(day)?.then_some(day));
    }
    // Keep the bills that an open day's comparison reads: those of adjacent days and within the
    // clearing delay. A CSV bill that is not due yet counts as an open day.
    let margin = 1 + results.delay_days();
    open.extend(results.clearing_days.map(|_| super::last_due(now_ms).plus(1 - margin)));
    let needed = open.iter().flat_map(|it| super::days(it.plus(-margin), it.plus(margin)));
    let needed = BTreeSet::from_iter(needed);
    old.retain(|file| day_of(file).is_some_and(|day| !needed.contains(&day)));
    old.iter().try_for_each(|file| fs::remove_file(folder.join(file)))?;
    Ok(old.len() as u64)
}
