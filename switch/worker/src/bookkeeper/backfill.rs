//! Backfill: when the log no longer has the blocks (Raft entries) that the books need, the missing
//! records are rebuilt from the site's checkpoint and history.
//!
//! A shard of the books that cannot follow the log is "detached". It loads the site's newest
//! checkpoint as its ledger (its state in memory), and backfills that checkpoint's payments at
//! once. It then follows the log again, while the history's payments are backfilled in batches.
//! Only missing records are written, so any step may be repeated after a crash.

use std::collections::{BTreeMap, HashMap};

use books::{BookRecord, Day, GrowingFile, ListedFile, LiveState};
use serde::{Deserialize, Serialize};
use tracing::info;

use super::catch_up::{Lagging, Stuck, catch_up};
use super::error::Error;
use super::ledger::Ledger;
use super::lost::remove_lost;
use super::shard::{LogStart, Shard, booked_tags};
use super::site::Site;
use super::tags::TagCache;
use crate::clock;
use crate::engine::{put_row, rows};
use crate::queues::books::Mark;
use crate::worker::{self, Gap};

/// The progress of a shard's backfill from the history.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Backfill {
    /// The books had all records up to this block.
    pub(super) since: u64,
    /// The checkpoint's block.
    through: u64,
    /// The number of final payments that are in the history instead of the checkpoint.
    #[serde(rename = "settled")]
    stored_payments: u64,
    /// The sequence number of the next payment to read.
    next: u64,
}

impl Backfill {
    /// Whether the history has all the rows needed. It may still be receiving them.
    fn is_possible(&self, site: &Site, shard: u16) -> bool {
        self.stored_payments == 0
            || Gap::of(site.history.extent(shard), self.through, self.stored_payments).is_none()
    }
}

/// History rows (final payments) that wait until the ledger has applied all blocks committed before
/// they were read. Otherwise a record could be backfilled, and then booked again from its block.
pub(super) struct PendingRows {
    /// The time at which the read ended, monotonic microseconds.
    read_at_us: u64,
    bytes: Vec<u8>,
    count: usize,
    /// The first payment that was not read, if any.
    next: Option<u64>,
}

/// Gives each detached shard a new ledger from a checkpoint, if that is possible yet.
pub(super) fn reattach(site: &Site, shards: &mut [Shard], mark: &Mark) -> Result<(), Error> {
    let (files, mut log) = (site.files()?, site.log()?);
    // The log drops a segment only once checkpoints include its blocks. This is read before the
    // checkpoints, so all blocks that follow them are in this segment or a later one.
    let first_segment = log.first_segment().map_err(Error::log)?;
    let (mut behind, mut fills) = (Vec::new(), Vec::new());
    for ((shard, position), files) in shards.iter_mut().zip(&mark.shards).zip(&files) {
        let Some(since) = shard.detached else { continue };
        // Only a site that has caught up can determine that a booked record is lost.
        if !files.is_empty() && mark.current.is_none() {
            continue;
        }
        let ledger = checkpoint(site, shard)?;
        let fill = Backfill {
            since,
            through: ledger.base.index,
            stored_payments: ledger.engine.evicted_count(),
            next: 0,
        };
        if !files.is_empty() && !fill.is_possible(site, shard.id) {
            continue;
        }
        // Existing records may be ahead of the checkpoint, so the ledger must advance past them.
        let target = if files.is_empty() { ledger.base } else { position.applied };
        shard.replace_ledger(site, ledger);
        (shard.replaced_at_us, shard.start) = (clock::mono_us(), LogStart::at(first_segment, true));
        behind.push(Lagging::new(shard, target));
        fills.push((fill, files));
    }
    catch_up(site, &mut behind)?;
    for (Lagging { shard, stuck, .. }, (fill, files)) in behind.into_iter().zip(fills) {
        match stuck {
            None => begin(site, shard, fill, files)?,
            Some(Stuck::Gap(why)) => return Err(Error::Log(why)),
            Some(Stuck::Diverged) => return Err(Error::log("it does not match its checkpoint")),
        }
    }
    Ok(())
}

/// The site's newest checkpoint of a shard, as a ledger.
fn checkpoint(site: &Site, shard: &Shard) -> Result<Ledger, Error> {
    let mut all = storage::checkpoints(&site.log_dir).map_err(Error::log)?;
    let newest = worker::newest_checkpoint(&mut all, &site.settings, shard.id);
    Ok(match newest.map_err(Error::log)? {
        Some((engine, base)) => Ledger::new(engine, base, TagCache::default(), Vec::new()),
        None => shard.empty_ledger(site),
    })
}

/// Removes lost records, backfills the ledger's payments, and lets the shard follow the log.
fn begin(
    site: &Site,
    shard: &mut Shard,
    fill: Backfill,
    files: &[ListedFile],
) -> Result<(), Error> {
    super::copies::reset(site)?;
    shard.seal_strays(site, files)?;
    let since = fill.since.min(remove_lost(site, shard.id, fill.since, files)?);
    let mut payments = site.view.ledger(shard.id).engine.unstored().peekable();
    while payments.peek().is_some() {
        site.check_running()?;
        let ledger = site.view.ledger(shard.id);
        let batch = payments.by_ref().take(site.file_records);
        let records = batch.flat_map(|sequence| ledger.records(sequence)).collect();
        drop(ledger);
        backfill_records(site, shard.id, records)?;
    }
    site.view.watch().load(&site.view.ledger(shard.id).engine, None);
    shard.backfill = (fill.stored_payments > 0).then_some(Backfill { since, ..fill });
    (shard.detached, shard.dirty_since_us) = (None, Some(clock::mono_us()));
    shard.write(site)
}

/// Backfills one batch from the history. The shards have booked all that was committed by
/// `booked_us`. Returns whether there was work.
pub(super) fn step(site: &Site, shards: &mut [Shard], booked_us: u64) -> Result<bool, Error> {
    let mut worked = false;
    for shard in shards.iter_mut() {
        if let Some(rows) = shard.rows.take_if(|rows| rows.read_at_us < booked_us) {
            backfill_rows(site, shard, &rows)?;
            worked = true;
        }
    }
    // Dividing one file's capacity evenly among the shards would make many small files.
    let mut capacity =
        if shards.iter().any(|shard| shard.rows.is_some()) { 0 } else { site.file_records };
    for shard in shards {
        let is_next =
            |fill: &Backfill| capacity > site.file_records / 2 && fill.is_possible(site, shard.id);
        if let Some(fill) = shard.backfill.filter(is_next) {
            capacity -= shard.rows.insert(read_rows(site, shard.id, fill, capacity)?).count;
        }
    }
    Ok(worked)
}

fn read_rows(site: &Site, shard: u16, fill: Backfill, limit: usize) -> Result<PendingRows, Error> {
    let (mut bytes, mut count, mut next) = (Vec::new(), 0, None);
    site.history.rows(shard, fill.since, fill.next, &mut |sequence, state| {
        if count == limit {
            next = Some(sequence);
            return false;
        }
        put_row(&mut bytes, sequence, state);
        count += 1;
        true
    })?;
    Ok(PendingRows { read_at_us: clock::mono_us(), bytes, count, next })
}

fn backfill_rows(site: &Site, shard: &mut Shard, read: &PendingRows) -> Result<(), Error> {
    let mut records = Vec::with_capacity(read.count);
    for (sequence, state) in rows(&read.bytes) {
        let mut ledger = site.view.ledger(shard.id);
        let tags = ledger.tags_of(sequence);
        let is_read = ledger.engine.with_loaded(sequence, state, |engine| {
            records.extend(
                engine
                    .book_records(sequence)
                    .map(|record| BookRecord { tags: tags.clone(), ..record }),
            );
        });
        if !is_read {
            return Err(Error::Row { shard: shard.id, sequence });
        }
    }
    backfill_records(site, shard.id, records)?;
    shard.backfill = shard.backfill.zip(read.next).map(|(fill, next)| Backfill { next, ..fill });
    shard.dirty_since_us.get_or_insert_with(clock::mono_us);
    if shard.backfill.is_none() {
        info!(shard = shard.id, "books: shard {} is backfilled", shard.id);
        shard.write(site)?;
    }
    Ok(())
}

/// Writes the final records that the books lack to new, sealed files of their days. In `records`,
/// refunds must follow their payment.
fn backfill_records(site: &Site, shard: u16, records: Vec<BookRecord>) -> Result<(), Error> {
    let mut days: BTreeMap<Day, Vec<BookRecord>> = BTreeMap::new();
    // The booked records of refunded payments may have tags that are not in memory.
    let mut refunded = HashMap::new();
    let mut payment = None;
    // After `keep_days` is raised, it may include days that were already deleted. Those are not
    // backfilled, because a partly rebuilt day would look complete.
    let kept_from = site.books.kept_from()?;
    for record in records {
        match record.ordinal {
            0 => payment = Some(record.clone()),
            _ => refunded.extend(payment.take().map(|it| (it.transaction_id, it))),
        }
        if record.state.is_final()
            && Some(record.day()) >= kept_from
            && site.keep_or_drop_day(record.day())?
        {
            days.entry(record.day()).or_default().push(record);
        }
    }
    let ledger = site.view.ledger(shard);
    let (growing, chain) = (ledger.growing().collect(), ledger.chain());
    drop(ledger);
    let view = site.books.view(LiveState { growing, ..LiveState::default() });
    for (day, records) in days {
        let mut records = view.missing(day, shard, records)?;
        for record in records.iter_mut().filter(|record| record.tags.is_none()) {
            if record.ordinal == 0 {
                refunded.remove(&record.transaction_id);
            } else if let Some(payment) = refunded.get(&record.transaction_id) {
                record.tags = booked_tags(site, &site.view.ledger(shard), payment)?;
            }
        }
        if !records.is_empty() {
            let mut file = GrowingFile::new(site.books.next_backfill(day, shard)?);
            file.extend(&records);
            site.seal(&file, chain)?;
            site.view.metrics().records.add(file.len() as u64);
        }
    }
    Ok(())
}
