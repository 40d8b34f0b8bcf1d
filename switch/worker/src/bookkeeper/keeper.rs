//! The bookkeeper's main loop. The worker queues deliveries: the blocks (Raft entries) that it has
//! applied, and a mark (each shard's log position at that time). Each round books them, which turns
//! the blocks into records in memory, and then does one piece of slow work, such as writing a shard
//! to disk. Booking continues during an ordinary write, unless full files pile up.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use books::Day;
use storage::pace::{Backlog, Job};
use tracing::error;

use super::catch_up::{Lagging, Stuck, catch_up};
use super::error::Error;
use super::offload::Offload;
use super::shard::Shard;
use super::site::Site;
use super::{backfill, copies, recount};
use crate::clock;
use crate::engine::record::Records;
use crate::queues::books::{Blocks, Delivery, Mark, Position};

/// How long records may stay only in memory, microseconds.
const WRITE_INTERVAL_US: u64 = 600_000_000;
const DISK_CHECK_INTERVAL_US: u64 = 1_000_000;
/// The delay before a finished day's files are sealed (signed), in case a leader's clock is late.
const AFTER_MIDNIGHT_MS: u64 = 60_000;

const DIVERGED: &str = "the log differs from the blocks already recorded in the books";

pub(super) struct Keeper {
    pub(super) site: Site,
    shards: Vec<Shard>,
    deliveries: VecDeque<Delivery>,
    /// The mark of the last delivery that was booked.
    pub(super) mark: Option<Mark>,
    backlog: Backlog,
    /// The first log segment whose archive must be kept, because a restart would read it.
    held_segment: Option<u64>,
    disk_check_due_us: u64,
    /// Shards with unwritten changes older than this are due for a write, monotonic microseconds.
    write_before_us: u64,
}

impl Keeper {
    /// Reads the shards' saved states. `since_us` is the time of the bookkeeper's restart, or 0:
    /// marks that were queued before then may be older than those states.
    pub(super) fn open(site: Site, since_us: u64) -> Result<Self, Error> {
        let held = site.log()?.archives_held_from().map_err(Error::log)?;
        let mut shards = Vec::new();
        for (shard_id, files) in (0..).zip(site.files()?) {
            let shard = Shard::open(&site, shard_id, &files, held.unwrap_or(1))?;
            shards.push(Shard { replaced_at_us: since_us, ..shard });
        }
        let (deliveries, mark, backlog) = (VecDeque::new(), None, Backlog::default());
        let mut keeper = Self {
            site,
            shards,
            deliveries,
            mark,
            backlog,
            held_segment: held,
            disk_check_due_us: 0,
            write_before_us: 0,
        };
        count_backfilling(&keeper.site, &keeper.shards);
        keeper.hold_archives()?;
        keeper.site.view.enable_queries(keeper.site.books.clone());
        Ok(keeper)
    }

    /// Makes every shard that follows the log due to be written.
    pub(super) fn write_soon(&mut self) {
        let following = self.shards.iter_mut().filter(|shard| shard.detached.is_none());
        following.for_each(|shard| shard.dirty_since_us = Some(0));
        self.write_before_us = 1;
    }

    #[cfg(test)]
    pub(super) fn check_disk_soon(&mut self) {
        self.disk_check_due_us = 0;
    }

    pub(super) fn has_booked(&self) -> bool {
        self.mark.is_some()
    }

    /// Runs one round. Returns whether more work may wait.
    pub(super) fn round(&mut self) -> Result<bool, Error> {
        self.book_queue()?;
        self.work_once()
    }

    pub(super) fn work_once(&mut self) -> Result<bool, Error> {
        let Some(mark) = self.mark.take() else { return Ok(false) };
        let worked = self.work(&mark);
        self.mark.get_or_insert(mark);
        worked
    }

    /// Books the remaining deliveries for at most `timeout`, and writes everything.
    pub(super) fn finish(mut self, timeout: Duration) -> Result<(), Error> {
        self.site.deadline = Some(Instant::now() + timeout);
        let booked = match self.book_queue() {
            Err(Error::Interrupted) => Err(Error::Interrupted),
            booked => Ok(booked?),
        };
        for shard in self.shards.iter_mut().filter(|shard| shard.dirty_since_us.is_some()) {
            shard.write(&self.site)?;
        }
        self.hold_archives()?;
        booked?;
        if self.shards.iter().any(Shard::is_backfilling) {
            return Ok(());
        }
        self.site.write_stopped(&Vec::from_iter(self.shards.iter().map(|shard| shard.booked)))
    }

    pub(super) fn book_queue(&mut self) -> Result<(), Error> {
        if self.deliveries.is_empty() || self.site.deadline.is_some() {
            self.site.view.queue().take(&mut self.deliveries);
        }
        while let Some(delivery) = self.deliveries.pop_front() {
            if let Err(error) = self.book(&delivery) {
                self.deliveries.push_front(delivery);
                return Err(error);
            }
            self.mark = Some(delivery.mark.clone());
            self.site.view.queue().recycle(delivery);
            self.write_backlog()?;
        }
        Ok(())
    }

    /// Writes each shard that has several full files in memory. A round normally writes only one
    /// shard, so under load such files would pile up without bound.
    fn write_backlog(&mut self) -> Result<(), Error> {
        for shard in &mut self.shards {
            let closed = self.site.view.ledger(shard.id).closed_count();
            if closed > 1 {
                shard.write(&self.site)?;
            }
        }
        Ok(())
    }

    /// Brings every shard that follows the log up to a delivery's mark.
    fn book(&mut self, Delivery { mark, blocks }: &Delivery) -> Result<(), Error> {
        let site = &self.site;
        site.delete_old_days(mark.now)?;
        let mut behind = Vec::new();
        for ((shard, position), blocks) in self.shards.iter_mut().zip(&mark.shards).zip(blocks) {
            if shard.detached.is_some() {
                continue;
            }
            if !book_blocks(site, shard, blocks)? || !matches_log(site, shard, position, mark) {
                shard.detach(site, DIVERGED)?;
            } else if shard.booked < position.applied.index {
                behind.push(Lagging::new(shard, position.applied));
            }
        }
        catch_up(site, &mut behind)?;
        for Lagging { shard, stuck, .. } in behind {
            match stuck {
                None => {}
                Some(Stuck::Diverged) => shard.detach(site, DIVERGED)?,
                Some(Stuck::Gap(why)) if has_later_checkpoint(site, shard)? => {
                    shard.detach(site, &why)?
                }
                Some(Stuck::Gap(why)) => {
                    return Err(Error::Log(format!("shard {}: {why}", shard.id)));
                }
            }
        }
        publish(site, &mut self.shards, mark);
        Ok(())
    }

    /// Does one piece of slow work, if there is any.
    fn work(&mut self, mark: &Mark) -> Result<bool, Error> {
        if self.site.view.watch().take_new_rules() {
            self.write_soon();
        }
        let booked = mark.current.filter(|_| has_reached(&self.shards, mark));
        if mark.now.mono_us >= self.disk_check_due_us {
            self.disk_check_due_us = mark.now.mono_us + DISK_CHECK_INTERVAL_US;
            self.site.has_space()?;
            self.site.update_lost_alarm();
            self.hold_archives()?;
            if self.shards.iter().any(|shard| shard.detached.is_some()) {
                backfill::reattach(&self.site, &mut self.shards, mark)?;
                return Ok(true);
            }
        }
        let booked_ms = booked.map_or(0, |booked| booked.wall_us / 1000);
        let today = Day::of(booked_ms.saturating_sub(AFTER_MIDNIGHT_MS));
        let before_us =
            mark.now.mono_us.saturating_sub(WRITE_INTERVAL_US).max(self.write_before_us);
        let is_recovering = booked.is_none() || self.shards.iter().any(Shard::is_backfilling);
        for shard in self.shards.iter_mut().filter(|shard| shard.detached.is_none()) {
            let mut ledger = self.site.view.ledger(shard.id);
            ledger.close_before(today);
            // A restart should not depend on archives, which a full disk deletes.
            let needs_archives =
                shard.written_segment < mark.first_segment.min(shard.start.segment);
            let is_due = ledger.has_closed()
                || shard
                    .dirty_since_us
                    .is_some_and(|since_us| since_us < before_us || needs_archives);
            drop(ledger);
            if is_due && (is_recovering || needs_archives || shard.dirty_since_us == Some(0)) {
                return shard.write(&self.site).map(|()| true);
            } else if is_due {
                let index = usize::from(shard.id);
                return self.write_throttled(index).map(|()| true);
            }
        }
        self.backlog = Backlog::default();
        Ok(backfill::step(&self.site, &mut self.shards, booked.map_or(0, |booked| booked.mono_us))?
            || recount::step(&self.site, &mut self.shards, mark.now.wall_us / 1000)?
            || copies::step(&self.site, &mut self.shards)?)
    }

    /// Writes a shard, and keeps booking. The write is throttled unless something waits for it.
    pub(super) fn write_throttled(&mut self, index: usize) -> Result<(), Error> {
        let Self { site, shards, deliveries, mark, backlog, .. } = self;
        let mut write = shards[index].begin_write(site);
        let (mut hurry, mut booked) = (None, Ok(true));
        let meanwhile = &mut || {
            if hurry.is_none() {
                booked = book_during_write(site, shards, deliveries, mark);
                if let Err(error) = &booked {
                    // A ledger may now be inconsistent. Stop queries at once, because the write may
                    // wait a long time for disk space before the error is returned.
                    site.view.disable_queries(error.to_string());
                    error!("books: stopped, will retry: {error}");
                }
                let is_awaited = !matches!(booked, Ok(true))
                    || site.view.is_stopping()
                    || site.view.watch().awaits_bookkeeper(shards.len() as u16);
                hurry = is_awaited.then(|| Job::Books.hurry());
            }
        };
        backlog.begin();
        let offload =
            &mut Offload::Thread { thread: &site.file_thread, backlog: *backlog, meanwhile };
        let written = write.run(site, offload);
        #[cfg(test)]
        site.was_throttled.set(hurry.is_none());
        // A booking error takes precedence, as `Interrupted` would be treated as a clean stop.
        booked.and(written)?;
        shards[index].end_write(site, &write);
        Ok(())
    }

    /// Retains the log archives that a restart would read.
    fn hold_archives(&mut self) -> Result<(), Error> {
        let first = self.shards.iter().map(|shard| shard.written_segment).min();
        if first != self.held_segment {
            self.site.log()?.hold_archives(first).map_err(Error::log)?;
            self.held_segment = first;
        }
        Ok(())
    }
}

/// Books the queue. Returns `false` if the next delivery needs the log or a write of its own.
fn book_during_write(
    site: &Site,
    shards: &mut [Shard],
    deliveries: &mut VecDeque<Delivery>,
    last_mark: &mut Option<Mark>,
) -> Result<bool, Error> {
    site.view.queue().take(deliveries);
    while let Some(Delivery { mark, blocks }) = deliveries.front() {
        if site.view.ledgers().any(|ledger| ledger.closed_count() > 1) {
            return Ok(false);
        }
        for ((shard, position), blocks) in shards.iter_mut().zip(&mark.shards).zip(blocks) {
            if !book_blocks(site, shard, blocks)? || !matches_log(site, shard, position, mark) {
                return Ok(false);
            }
        }
        if !has_reached(shards, mark) {
            return Ok(false);
        }
        publish(site, shards, mark);
        *last_mark = Some(mark.clone());
        deliveries.pop_front().into_iter().for_each(|it| site.view.queue().recycle(it));
    }
    Ok(true)
}

/// Records that the shards have reached a mark, and up to when the books are complete.
fn publish(site: &Site, shards: &mut [Shard], mark: &Mark) {
    for (shard, position) in shards.iter_mut().zip(&mark.shards) {
        shard.note_segment(position.last, mark.segment);
    }
    count_backfilling(site, shards);
    let metrics = site.view.metrics();
    let is_complete = !shards.iter().any(Shard::is_backfilling) && has_reached(shards, mark);
    let has_advanced = mark.watermark_ms > metrics.as_of_ms.value();
    if let Some(current) = mark.current.filter(|_| is_complete && has_advanced) {
        metrics.lags_since_us.set(current.mono_us);
        metrics.initial_lag_ms.set((current.wall_us / 1000).saturating_sub(mark.watermark_ms));
        metrics.as_of_ms.set(mark.watermark_ms);
    }
}

/// Whether the shards that follow the log have booked all that the site had applied.
fn has_reached(shards: &[Shard], mark: &Mark) -> bool {
    let is_caught_up = |(shard, position): (&Shard, &Position)| {
        shard.detached.is_some() || shard.booked >= position.applied.index
    };
    mark.shards.len() == shards.len() && shards.iter().zip(&mark.shards).all(is_caught_up)
}

fn count_backfilling(site: &Site, shards: &[Shard]) {
    let backfilling = shards.iter().filter(|shard| shard.is_backfilling());
    site.view.metrics().filling.set(backfilling.count() as u64);
}

/// Books a shard's next blocks. Returns `false` if they do not continue its hash chain.
fn book_blocks(site: &Site, shard: &mut Shard, blocks: &Blocks) -> Result<bool, Error> {
    let mut oldest_us = None;
    for block in blocks.iter() {
        if block.index == shard.booked + 1 {
            if shard.apply(site, &block)?.is_err() {
                return Ok(false);
            }
            let stamp_us = Records::new(block.bytes).map_or(0, |records| records.stamp());
            oldest_us = oldest_us.or(Some(stamp_us).filter(|stamp_us| *stamp_us > 0));
        }
    }
    if let Some(oldest_us) = oldest_us {
        site.view.metrics().delay.record(clock::now().wall_us.saturating_sub(oldest_us));
    }
    Ok(true)
}

/// Whether the site's log may hold the shard's last block. Books can be ahead of what a site has
/// applied since its start, but never of its log.
fn matches_log(site: &Site, shard: &Shard, position: &Position, mark: &Mark) -> bool {
    match shard.booked == position.applied.index {
        true => site.view.ledger(shard.id).base.chain == position.applied.chain,
        false => shard.booked <= position.last || mark.now.mono_us <= shard.replaced_at_us,
    }
}

/// Whether a checkpoint is newer than the shard's last booked block.
fn has_later_checkpoint(site: &Site, shard: &Shard) -> Result<bool, Error> {
    let mut all = storage::checkpoints(&site.log_dir).map_err(Error::log)?;
    let indexes = all.list(shard.id).map_err(Error::log)?;
    Ok(indexes.first().is_some_and(|newest| *newest > shard.booked))
}
