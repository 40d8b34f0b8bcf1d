//! Filling: lines whose blocks are gone are made from the site's checkpoint and history.
//!
//! A shard that is adrift takes the site's newest checkpoint as its ledger. The payments in that
//! ledger are filled in at once, and the settled ones from the history while the shard follows the
//! log again. Only lines that the books lack are written, so any step may be repeated after a
//! crash. Tested by `tests.rs`.

use std::collections::{BTreeMap, HashMap};

use books::{Day, Growing, Line, Listed, Live};
use serde::{Deserialize, Serialize};
use tracing::info;

use super::catch_up::{Behind, Stuck, catch_up};
use super::error::Error;
use super::ledger::Ledger;
use super::review::review;
use super::shard::{Shard, Start, booked_tags};
use super::site::Site;
use super::tags::TagsOf;
use crate::clock;
use crate::engine::{put_row, rows};
use crate::queues::books::Mark;
use crate::worker::{self, Gap};

/// How far a shard has come in the history.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Fill {
    /// The books had all lines up to this block.
    pub(super) since: u64,
    /// The checkpoint's block.
    through: u64,
    /// The payments that the checkpoint has left to the history.
    settled: u64,
    /// The next payment.
    next: u64,
}

impl Fill {
    /// Whether the history has all that the checkpoint has left to it. It may still be copied.
    fn is_possible(&self, site: &Site, shard: u16) -> bool {
        self.settled == 0
            || Gap::of(site.history.extent(shard), self.through, self.settled).is_none()
    }
}

/// Rows of the history that wait. They may be ahead of the ledger, and a line that it is still to
/// book must not be filled in.
pub(super) struct Rows {
    /// When they had been read, monotonic microseconds.
    read_us: u64,
    bytes: Vec<u8>,
    count: usize,
    /// The first payment that was not read; `None`: there is none.
    next: Option<u64>,
}

/// Gives the shards that are adrift a new ledger, as far as they can have one yet.
pub(super) fn moor(site: &Site, shards: &mut [Shard], mark: &Mark) -> Result<(), Error> {
    let (files, mut log) = (site.files()?, site.log()?);
    // Before the checkpoints: the blocks after them are not in earlier segments.
    let first_segment = log.first_segment().map_err(Error::log)?;
    let (mut behind, mut fills) = (Vec::new(), Vec::new());
    for ((shard, position), files) in shards.iter_mut().zip(&mark.shards).zip(&files) {
        let Some(since) = shard.adrift else { continue };
        // Only a site that lacks nothing can tell that a booked line is lost.
        if !files.is_empty() && mark.current.is_none() {
            continue;
        }
        let ledger = checkpoint(site, shard)?;
        let fill = Fill {
            since,
            through: ledger.base.index,
            settled: ledger.engine.evicted_count(),
            next: 0,
        };
        if !files.is_empty() && !fill.is_possible(site, shard.number) {
            continue;
        }
        // Books that have lines may be ahead of the checkpoint, so their ledger must pass them.
        let goal = if files.is_empty() { ledger.base } else { position.applied };
        shard.replace(site, ledger);
        (shard.since_us, shard.start) = (clock::mono_us(), Start::at(first_segment, true));
        behind.push(Behind::new(shard, goal));
        fills.push((fill, files));
    }
    catch_up(site, &mut behind)?;
    for (Behind { shard, stuck, .. }, (fill, files)) in behind.into_iter().zip(fills) {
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
    let newest = worker::newest_checkpoint(&mut all, &site.settings, shard.number);
    Ok(match newest.map_err(Error::log)? {
        Some((engine, base)) => Ledger::new(engine, base, TagsOf::default(), Vec::new()),
        None => shard.empty(site),
    })
}

/// Takes lost lines out, fills in those of the ledger's payments, and lets the shard follow.
fn begin(site: &Site, shard: &mut Shard, fill: Fill, files: &[Listed]) -> Result<(), Error> {
    super::copies::reset(site)?;
    shard.seal_strays(site, files)?;
    let since = fill.since.min(review(site, shard.number, fill.since, files)?);
    let mut payments = site.view.ledger(shard.number).engine.unstored().peekable();
    while payments.peek().is_some() {
        site.go_on()?;
        let ledger = site.view.ledger(shard.number);
        let some = payments.by_ref().take(site.file_lines);
        let lines = some.flat_map(|sequence| ledger.lines(sequence)).collect();
        drop(ledger);
        fill_in(site, shard.number, lines)?;
    }
    site.view.watch().load(&site.view.ledger(shard.number).engine, None);
    shard.fill = (fill.settled > 0).then_some(Fill { since, ..fill });
    (shard.adrift, shard.unwritten_us) = (None, Some(clock::mono_us()));
    shard.write(site)
}

/// Takes a step through the history. The shards have booked all that was committed by `booked_us`.
/// Returns whether there was work.
pub(super) fn step(site: &Site, shards: &mut [Shard], booked_us: u64) -> Result<bool, Error> {
    let mut worked = false;
    for shard in shards.iter_mut() {
        if let Some(rows) = shard.rows.take_if(|rows| rows.read_us < booked_us) {
            fill_in_rows(site, shard, &rows)?;
            worked = true;
        }
    }
    // A share of a file's lines for each shard would make many small files.
    let mut room =
        if shards.iter().any(|shard| shard.rows.is_some()) { 0 } else { site.file_lines };
    for shard in shards {
        let is_next =
            |fill: &Fill| room > site.file_lines / 2 && fill.is_possible(site, shard.number);
        if let Some(fill) = shard.fill.filter(is_next) {
            room -= shard.rows.insert(read_rows(site, shard.number, fill, room)?).count;
        }
    }
    Ok(worked)
}

fn read_rows(site: &Site, shard: u16, fill: Fill, most: usize) -> Result<Rows, Error> {
    let (mut bytes, mut count, mut next) = (Vec::new(), 0, None);
    site.history.rows(shard, fill.since, fill.next, &mut |sequence, state| {
        if count == most {
            next = Some(sequence);
            return false;
        }
        put_row(&mut bytes, sequence, state);
        count += 1;
        true
    })?;
    Ok(Rows { read_us: clock::mono_us(), bytes, count, next })
}

fn fill_in_rows(site: &Site, shard: &mut Shard, read: &Rows) -> Result<(), Error> {
    let mut lines = Vec::with_capacity(read.count);
    for (sequence, state) in rows(&read.bytes) {
        let mut ledger = site.view.ledger(shard.number);
        let tags = ledger.tags_of(sequence);
        let is_read = ledger.engine.with_loaded(sequence, state, |engine| {
            lines.extend(
                engine.book_records(sequence).map(|line| Line { tags: tags.clone(), ..line }),
            );
        });
        if !is_read {
            return Err(Error::Row { shard: shard.number, sequence });
        }
    }
    fill_in(site, shard.number, lines)?;
    shard.fill = shard.fill.zip(read.next).map(|(fill, next)| Fill { next, ..fill });
    shard.unwritten_us.get_or_insert_with(clock::mono_us);
    if shard.fill.is_none() {
        info!(shard = shard.number, "books: shard {} is backfilled", shard.number);
        shard.write(site)?;
    }
    Ok(())
}

/// Seals those of these lines that are final and not in the books into new files of their days.
/// A refund comes with its payment.
fn fill_in(site: &Site, shard: u16, lines: Vec<Line>) -> Result<(), Error> {
    let mut days: BTreeMap<Day, Vec<Line>> = BTreeMap::new();
    // The booked lines of these may have tags that memory has not.
    let mut refunded = HashMap::new();
    let mut payment = None;
    // A larger `keep_days` may cover deleted days again. A part of one would pass for all of it.
    let kept_from = site.books.kept_from()?;
    for line in lines {
        match line.ordinal {
            0 => payment = Some(line.clone()),
            _ => refunded.extend(payment.take().map(|it| (it.transaction_id, it))),
        }
        if line.state.is_final() && Some(line.day()) >= kept_from && site.keeps(line.day())? {
            days.entry(line.day()).or_default().push(line);
        }
    }
    let ledger = site.view.ledger(shard);
    let (growing, chain) = (ledger.growing().collect(), ledger.chain());
    drop(ledger);
    let view = site.books.view(Live { growing, ..Live::default() });
    for (day, lines) in days {
        let mut lines = view.lacking(day, shard, lines)?;
        for line in lines.iter_mut().filter(|line| line.tags.is_none()) {
            if line.ordinal == 0 {
                refunded.remove(&line.transaction_id);
            } else if let Some(payment) = refunded.get(&line.transaction_id) {
                line.tags = booked_tags(site, &site.view.ledger(shard), payment)?;
            }
        }
        if !lines.is_empty() {
            let mut file = Growing::new(site.books.next_fill(day, shard)?);
            file.extend(&lines);
            site.seal(&file, chain)?;
            site.view.figures().lines.add(file.len() as u64);
        }
    }
    Ok(())
}
