//! The writer thread's state for one shard of the books: how it books a block (turns a Raft entry
//! into records), and what it writes. The shard's data in memory is its ledger. A finished file is
//! sealed (signed); a "stray" is an unsealed file that is not in the saved state.
//!
//! **The state file is written first, and holds the records of all unsealed files.** So no file is
//! ahead of the state. A restart rewrites those files from the state, and continues with the next
//! block: a crash at any write neither loses nor duplicates a record.

use std::fs;
use std::io::ErrorKind;

use books::{BookRecord, Day, GrowingFile, ListedFile, LiveState, Part, Tags};
use bytes::Bytes;
use storage::chain_next;
use tracing::{error, warn};

use super::backfill::{Backfill, PendingRows};
use super::error::Error;
use super::ledger::{Applied, Ledger, UnsealedFile};
use super::offload::Offload;
use super::site::Site;
use super::state::{Snapshot, State};
use crate::clock;
use crate::engine::record::Records;
use crate::queues::books::Block;

pub(super) struct Shard {
    pub(super) id: u16,
    /// The ledger's last block.
    pub(super) booked: u64,
    /// Set while the shard cannot follow the log. Records after this block may be missing.
    pub(super) detached: Option<u64>,
    /// Set while missing records are rebuilt (backfilled) from the history.
    pub(super) backfill: Option<Backfill>,
    pub(super) rows: Option<PendingRows>,
    /// When the ledger was replaced, monotonic microseconds. Log positions that the worker reported
    /// before then may be behind the ledger.
    pub(super) replaced_at_us: u64,
    /// The time of the oldest unwritten change, if any, in monotonic microseconds.
    pub(super) dirty_since_us: Option<u64>,
    pub(super) start: LogStart,
    /// [`LogStart::segment`] as it was at the last write.
    pub(super) written_segment: u64,
    pub(super) applied: Applied,
}

/// Where to start reading the log for the blocks that the ledger has yet to apply.
#[derive(Clone, Copy)]
pub(super) struct LogStart {
    /// No such block is in an earlier segment.
    pub(super) segment: u64,
    /// Whether this process determined `segment`. A value read from disk may have been saved for a
    /// newer state than the ledger's, and so be too high.
    pub(super) is_verified: bool,
    /// A later block, and the value of `segment` once that block is booked.
    next: Option<(u64, u64)>,
}

impl LogStart {
    pub(super) fn at(segment: u64, is_verified: bool) -> Self {
        Self { segment, is_verified, next: None }
    }
}

/// The block does not continue the chain of the ledger: the log was replaced.
pub(super) struct Diverged;

impl Shard {
    /// Reads a shard's state into its ledger. `files` are those that it has on disk.
    pub(super) fn open(
        site: &Site,
        id: u16,
        files: &[ListedFile],
        segment: u64,
    ) -> Result<Self, Error> {
        let mut shard = Self {
            id,
            booked: 0,
            detached: None,
            backfill: None,
            rows: None,
            replaced_at_us: 0,
            dirty_since_us: None,
            start: LogStart::at(segment, false),
            written_segment: segment,
            applied: Applied::default(),
        };
        shard.replace_ledger(site, shard.empty_ledger(site));
        match read_state(site, id, files)? {
            None => {}
            Some(State::OtherCluster) => {
                return Err(Error::OtherCluster(site.view.dir().to_owned()));
            }
            Some(State::Detached(since)) => shard.detached = Some(since),
            Some(State::Following(ledger, backfill, risk)) => {
                // A crash may have come after the state was written, but before its files were.
                shard.dirty_since_us = (!ledger.files.is_empty()).then(clock::mono_us);
                // Only backfilling and copying write files that the state does not hold.
                let resealed = fs::read_to_string(super::copies::resealing_path(site, id));
                let is_stray = |ListedFile { name, .. }: &ListedFile| {
                    backfill.is_some() && matches!(name.part, Part::Backfill(_))
                        || resealed.as_ref().is_ok_and(|it| *it == name.to_string())
                };
                let strays: Vec<_> = files.iter().copied().filter(is_stray).collect();
                shard.backfill = backfill;
                shard.replace_ledger(site, *ledger);
                site.view.watch().load(&site.view.ledger(id).engine, risk.as_deref());
                shard.seal_strays(site, &strays)?;
            }
        }
        Ok(shard)
    }

    pub(super) fn empty_ledger(&self, site: &Site) -> Ledger {
        let settings = &site.settings;
        Ledger::empty(settings.engines[usize::from(self.id)].clone(), &settings.voters)
    }

    pub(super) fn replace_ledger(&mut self, site: &Site, ledger: Ledger) {
        self.booked = ledger.base.index;
        site.view.watch().load(&ledger.engine, None);
        *site.view.ledger(self.id) = ledger;
    }

    /// Seals those of these files that a crash has left without a seal.
    pub(super) fn seal_strays(&self, site: &Site, files: &[ListedFile]) -> Result<(), Error> {
        let chain = site.view.ledger(self.id).chain();
        files
            .iter()
            .filter(|file| !file.sealed)
            .try_for_each(|ListedFile { name, .. }| site.seal(&site.books.read(*name)?, chain))
    }

    /// Applies the next block, and books the payments and refunds that it has ended. A detached
    /// shard books nothing, and keeps every payment in memory for the backfill.
    pub(super) fn apply(
        &mut self,
        site: &Site,
        block: &Block<'_>,
    ) -> Result<Result<(), Diverged>, Error> {
        let mut ledger = site.view.ledger(self.id);
        if !continues(&ledger.base.chain, block) {
            return Ok(Err(Diverged));
        }
        let stamp_us = Records::new(block.bytes).map_or(0, |records| records.stamp());
        ledger.close_before(Day::of(stamp_us / 1000));
        let (shard, index) = (self.id, block.index);
        let applied = &mut self.applied;
        ledger.apply(block, applied).map_err(|source| Error::Apply { shard, index, source })?;
        self.booked = index;
        if self.detached.is_none() {
            site.view.watch().read(&ledger.engine, applied);
            book(site, &mut ledger, applied)?;
            let stagger =
                storage::pace::stagger(site.settings.site, shard, site.file_records as u64 / 3);
            ledger.close(|file| file.len() >= site.file_records - stagger as usize);
            ledger.evict_if_due();
            self.dirty_since_us.get_or_insert_with(clock::mono_us);
        }
        site.changes.borrow_mut().append(&applied.changes)?;
        Ok(Ok(()))
    }

    /// Notes that the blocks after `last` are not in segments before this one.
    pub(super) fn note_segment(&mut self, last: u64, segment: u64) {
        let reached = |(last, _): &(u64, u64)| self.booked >= *last;
        let (newest, next) = ((last, segment.max(1)), self.start.next);
        if let Some((_, segment)) = Some(newest).filter(reached).or(next.filter(reached)) {
            self.start = LogStart::at(segment, true);
        }
        self.start.next.get_or_insert(newest);
        if self.dirty_since_us.is_none() && self.detached.is_none() {
            self.written_segment = self.start.segment;
        }
    }

    /// Writes the shard at once.
    pub(super) fn write(&mut self, site: &Site) -> Result<(), Error> {
        let mut write = self.begin_write(site);
        write.run(site, &mut Offload::Inline)?;
        self.end_write(site, &write);
        Ok(())
    }

    /// Snapshots the shard. Until [`Self::end_write`], it may apply blocks, but not write again.
    pub(super) fn begin_write(&self, site: &Site) -> Write {
        let risk = site.view.watch().lock().save(self.id);
        let mut ledger = site.view.ledger(self.id);
        ledger.evict();
        Write {
            shard: self.id,
            snapshot: Snapshot::of(site.settings.cluster, &ledger, self.backfill, risk),
            files: ledger.files.clone(),
            booked: self.booked,
            segment: self.start.segment,
        }
    }

    /// Notes what a successful write has saved. Later blocks remain unwritten.
    pub(super) fn end_write(&mut self, site: &Site, write: &Write) {
        // New files are appended, so the saved files are a prefix of the ledger's.
        let mut saved = write.files.iter();
        site.view.ledger(self.id).files.retain_mut(|file| {
            let Some(saved) = saved.next() else { return true };
            file.written = saved.records.len();
            saved.end.is_none()
        });
        self.dirty_since_us = (self.booked > write.booked).then(clock::mono_us);
        self.written_segment = write.segment;
    }

    /// Seals the shard's files and discards its ledger, because the log does not continue it.
    pub(super) fn detach(&mut self, site: &Site, why: &str) -> Result<(), Error> {
        let (shard, block) = (self.id, self.booked);
        warn!(shard, block, "books: shard {shard} restarts from a checkpoint: {why}");
        site.view.ledger(shard).close(|_| true);
        if site.view.ledger(shard).has_closed() {
            self.write(site)?;
        }
        let since = self.backfill.map_or(block, |backfill| backfill.since);
        let state = Snapshot::detached(site.settings.cluster, since).encode(&[]);
        site.write_state(shard, state, &mut Offload::Inline)?;
        (self.detached, self.backfill, self.rows, self.dirty_since_us) =
            (Some(since), None, None, None);
        // Readers must not mistake the empty ledger for a shard without merchants.
        let filling = &site.view.metrics().filling;
        filling.set(filling.value().max(1));
        self.replace_ledger(site, self.empty_ledger(site));
        Ok(())
    }

    pub(super) fn is_backfilling(&self) -> bool {
        self.detached.is_some() || self.backfill.is_some()
    }
}

/// A shard's state at one block, and the files that it holds.
pub(super) struct Write {
    shard: u16,
    snapshot: Snapshot,
    files: Vec<UnsealedFile>,
    booked: u64,
    segment: u64,
}

impl Write {
    /// Writes the state, and then the files that have changed.
    pub(super) fn run(&mut self, site: &Site, offload: &mut Offload<'_>) -> Result<(), Error> {
        let files = self.files.clone();
        let records: Vec<Bytes> =
            offload.run(move || files.iter().map(|file| file.records.encode().into()).collect());
        site.write_state(self.shard, self.snapshot.encode(&records), offload)?;
        let mut growing = Vec::new();
        for (file, bytes) in self.files.iter().zip(records) {
            let (name, has_changed) = (file.records.name(), file.written < file.records.len());
            if (has_changed || file.end.is_some()) && site.keep_or_drop_day(name.day)? {
                site.write_records(name, bytes.clone(), file.end, offload)?;
            }
            growing.extend(file.end.is_none().then_some(bytes));
        }
        if growing.len() < self.files.len() {
            // Remove the sealed files from the state. Otherwise a restart would write them again,
            // overwriting any that an operator has replaced.
            self.snapshot.forget_closed();
            site.write_state(self.shard, self.snapshot.encode(&growing), offload)?;
        }
        Ok(())
    }
}

/// Whether the block follows this value of the hash chain.
fn continues(chain: &[u8; 32], block: &Block<'_>) -> bool {
    match &block.previous {
        Some(previous) => previous == chain,
        None => chain_next(chain, block.bytes) == block.chain,
    }
}

/// Books the records of the last block.
fn book(site: &Site, ledger: &mut Ledger, applied: &mut Applied) -> Result<(), Error> {
    // Refunds carry their payment's tags, which are loaded when the refund starts. If a backfill
    // skipped that start, the second loop loads them when the refund ends.
    for &sequence in &applied.refunded {
        restore_tags(site, ledger, sequence)?;
    }
    for (ended, record) in applied.ended.iter().zip(&mut applied.records) {
        if ended.ordinal > 0 && record.tags.is_none() {
            restore_tags(site, ledger, ended.sequence)?;
            record.tags = ledger.tags_of(ended.sequence);
        }
        if record.tags.is_none() {
            site.view.copies().note_gap();
        }
    }
    for records in applied.records.chunk_by(|a, b| a.day() == b.day()) {
        let day = records[0].day();
        if site.keep_or_drop_day(day)? {
            ledger.book(day, records);
            site.view.metrics().records.add(records.len() as u64);
        }
    }
    Ok(())
}

/// Reads a shard's state file, or returns `None` if the shard has never written anything.
fn read_state(site: &Site, shard: u16, files: &[ListedFile]) -> Result<Option<State>, Error> {
    let (path, config) =
        (site.state_path(shard), site.settings.engines[usize::from(shard)].clone());
    let why = match fs::read(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::io(&path)(error)),
        Err(_) if files.is_empty() => return Ok(None),
        Err(_) => "is missing",
        Ok(bytes) => match State::decode(&bytes, site.settings.cluster, config) {
            None => "cannot be read",
            Some(State::Following(ledger, ..)) if has_newer_files(&ledger, files) => {
                "is older than the data files"
            }
            Some(State::Following(ledger, backfill, _))
                if is_sealed_beyond(site, &ledger, backfill.is_some(), files)?
                    || has_duplicate(site, &ledger) =>
            {
                "does not match the files copied from another site"
            }
            state => return Ok(state),
        },
    };
    warn!(shard, "books: {} {why}: verifying and backfilling the shard's records", path.display());
    Ok(Some(State::Detached(0)))
}

/// Whether there are files from after the state, as in a copy that was made while the site ran.
fn has_newer_files(ledger: &Ledger, files: &[ListedFile]) -> bool {
    files.iter().any(|file| {
        let grows =
            || ledger.files.iter().any(|it| it.end.is_none() && it.records.name() == file.name);
        matches!(file.name.part, Part::Block(first) if first > ledger.base.index)
            || file.sealed && grows()
    })
}

/// Whether a file of the newest days reaches beyond the state, as one from another site may.
fn is_sealed_beyond(
    site: &Site,
    ledger: &Ledger,
    is_backfilling: bool,
    files: &[ListedFile],
) -> Result<bool, Error> {
    let keys = site.books.keys()?;
    let newest = files.chunk_by(|a, b| a.name.day == b.name.day).rev().take(2).flatten();
    // A backfill seals its own files ahead of the state.
    let checked = newest.filter(|it| !is_backfilling || matches!(it.name.part, Part::Block(_)));
    let mut ends = checked.filter_map(|it| site.books.sealed_through(it.name, &keys).ok());
    Ok(ends.any(|end| end > ledger.base.index))
}

/// Whether the first record of an unsealed file is in another file too. A damaged file must not
/// stop the books, so it is assumed not to have that record.
fn has_duplicate(site: &Site, ledger: &Ledger) -> bool {
    ledger.growing().any(|file| {
        let (name, first) = (file.name(), file.records().take(1).collect());
        // An empty file in memory hides its own copy on disk.
        let others = site
            .books
            .view(LiveState { growing: vec![GrowingFile::new(name)], ..LiveState::default() });
        others.missing(name.day, name.shard, first).is_ok_and(|lacking| lacking.is_empty())
    })
}

/// Reloads a payment's tags from its booked record, unless they are in memory.
fn restore_tags(site: &Site, ledger: &mut Ledger, sequence: u64) -> Result<(), Error> {
    if ledger.tags_of(sequence).is_none()
        && let Some(payment) = ledger.engine.book_record(sequence, 0)
        && let Some(tags) = booked_tags(site, ledger, &payment)?
    {
        ledger.restore_tags(sequence, tags);
    }
    Ok(())
}

/// Returns the tags in a payment's booked record. A damaged old file must not stop today's books,
/// so its tags count as unknown.
pub(super) fn booked_tags(
    site: &Site,
    ledger: &Ledger,
    payment: &BookRecord,
) -> Result<Option<Tags>, Error> {
    if !payment.state.is_final() {
        return Ok(None);
    }
    let view =
        site.books.view(LiveState { growing: ledger.growing().collect(), ..LiveState::default() });
    match view.tags(payment.mch_id, payment.transaction_id, payment.at) {
        Err(error @ (books::Error::Damaged { .. } | books::Error::Missing { .. })) => {
            error!(
                "books: a refund of {} was recorded without tags: {error}",
                payment.transaction_id
            );
            Ok(None)
        }
        tags => Ok(tags?),
    }
}
