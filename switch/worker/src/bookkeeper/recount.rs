//! Recount: rebuilds the merchants' daily mean takings (paid sums and counts) from the books'
//! files. This is needed when the risk rules have missed log blocks, as after a *backfill*, which
//! rebuilds the books from the history.
//!
//! Each step reads one file, once the shard is backfilled. The progress is saved with the sums, so
//! a crash counts no payment twice.

use std::collections::BTreeSet;

use books::{Day, FileName, Part};
use tracing::error;

use super::error::Error;
use super::risk::{Payment, Recount, Source};
use super::shard::Shard;
use super::site::Site;
use super::watch::payment;
use crate::clock;
use crate::risk::Mode;
use crate::risk::rules::MEAN_DAYS;

/// How many past UTC days cover the period of a mean in every time zone.
const DAYS_BACK: i32 = MEAN_DAYS as i32 + 2;

/// Takes a step at the first shard that needs one. Returns whether there was work.
pub(super) fn step(site: &Site, shards: &mut [Shard], now_ms: u64) -> Result<bool, Error> {
    let watch = site.view.watch();
    let mut filled = shards.iter_mut().filter(|shard| !shard.is_backfilling());
    let next = filled.find_map(|shard| Some((watch.lock().recount(shard.id)?, shard)));
    let Some((Recount { through, next }, shard)) = next else { return Ok(false) };
    let (shard_id, today) = (shard.id, Day::of(now_ms));
    let kept = site.view.keep_days().map_or(DAYS_BACK, u32::cast_signed);
    let first = today.plus(-kept.min(DAYS_BACK));
    let (day, done) = next.unwrap_or((first, 0));
    shard.dirty_since_us.get_or_insert_with(clock::mono_us);
    if day > today || watch.lock().rules().takings.mode == Mode::Off {
        watch.lock().end_recount(shard_id, now_ms);
        return Ok(true);
    }
    let (mut payments, next) = match files(site, shard_id, day, through)?.into_iter().nth(done) {
        Some(name) => (payments(site, name, through), (day, done + 1)),
        None => (Vec::new(), (day.plus(1), 0)),
    };
    // Files hold UTC days, so a merchant's first local day may begin before the first file. Skip
    // that day, because counting only a part of it would lower the mean.
    payments.retain(|it| Day::local(it.at_ms, it.utc_offset_min) > first);
    watch.lock().advance_recount(shard_id, &payments, Recount { through, next: Some(next) });
    Ok(true)
}

/// Lists a day's files that may have records up to block `through`. Later blocks add no such file.
fn files(site: &Site, shard: u16, day: Day, through: u64) -> Result<BTreeSet<FileName>, Error> {
    let mut names = BTreeSet::from_iter(site.books.files(day)?.iter().map(|file| file.name));
    names.extend(site.view.ledger(shard).growing().map(|records| records.name()));
    names.retain(|name| {
        (name.day, name.shard) == (day, shard)
            && !matches!(name.part, Part::Block(first) if first > through)
    });
    Ok(names)
}

/// A file's paid payments up to a block. A damaged file of the past must not stop the books.
fn payments(site: &Site, name: FileName, through: u64) -> Vec<Payment> {
    let growing = site.view.ledger(name.shard).growing().find(|records| records.name() == name);
    let file = growing.map_or_else(|| site.books.read(name), Ok);
    let file = file.inspect_err(|error| {
        error!("risk: daily averages omit the payments in an unreadable file: {error}")
    });
    let records = file.iter().flat_map(|file| file.records());
    let unread = records.filter(|record| record.block.is_none_or(|block| block <= through));
    unread
        .filter_map(|record| {
            payment(&site.view.ledger(name.shard).engine, &record, Source::default())
        })
        .collect()
}
