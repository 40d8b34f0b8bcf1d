//! A shard of the books in memory: an engine that follows the log, the tags that the engine does
//! not keep, and the lines of the files that are not sealed yet.

use books::{Chain, Day, FileName, Growing, Line, Part, Tags};
use protocol::text::decode;
use storage::CHAIN_START;

use super::changes::Change;
use super::risk::Source;
use super::tags::TagsOf;
use super::tally::Tallies;
use crate::engine::payer::PayerDetails;
use crate::engine::record::{Begin, Record, Suspend};
use crate::engine::{ApplyError, Ended, Engine, EngineConfig, Now, Outputs};
use crate::queues::books::Block;
use crate::replica::{Base, Members};

/// New payments from one eviction to the next, at least.
const EVICT_AFTER: u64 = if cfg!(test) { 2 } else { 1 << 14 };

pub(super) struct Ledger {
    pub(super) engine: Engine,
    /// The last block that was applied.
    pub(super) base: Base,
    /// Oldest first. A day has at most one that still grows.
    pub(super) files: Vec<Unsealed>,
    pub(super) tallies: Tallies,
    /// Of all unfinished payments whose beginning was seen, and of recent ones.
    tags: TagsOf,
    /// The payment with which the next eviction is due.
    evict_at: u64,
}

/// A file without a seal.
#[derive(Clone)]
pub(super) struct Unsealed {
    pub(super) lines: Growing,
    /// The block with which it ends; `None`: it grows.
    pub(super) end: Option<Chain>,
    /// The lines that its copy on disk is known to have.
    pub(super) written: usize,
}

/// What a block has done. Its buffers are reused for the next block.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) ended: Vec<Ended>,
    /// One for each of `ended`, with the tags that memory has.
    pub(super) lines: Vec<Line>,
    pub(super) changes: Vec<Change>,
    /// The payments of which it has begun a refund.
    pub(super) refunded: Vec<u64>,
    /// The new payments whose source is known.
    pub(super) sources: Vec<(u64, Source)>,
    /// With their stamps, Unix milliseconds.
    pub(super) suspensions: Vec<(Suspend, u64)>,
}

impl Applied {
    fn clear(&mut self) {
        let Self { ended, lines, changes, refunded, sources, suspensions } = self;
        ended.clear();
        lines.clear();
        changes.clear();
        refunded.clear();
        sources.clear();
        suspensions.clear();
    }

    /// Notes a new payment's source. Returns its tags as the merchant wrote them; `None` if its
    /// content was lost or cannot be read.
    fn begin(&mut self, begin: &Begin<'_>) -> Option<Tags> {
        if begin.is_marker() || begin.has_lost_content() {
            return None;
        }
        let client_ip = begin.provider.map_or([0; 16], |service| service.client_ip);
        let payer = PayerDetails::read(begin.method, begin.scene, client_ip, begin.content)?;
        let source = Source::of_payer(&payer, begin.device_hash);
        if source != Source::default() {
            self.sources.push((begin.sequence, source));
        }
        Some(Tags::new(payer.tags.pairs().map(|(name, value)| (decode(name), decode(value)))))
    }
}

impl Ledger {
    /// A shard before its first block.
    pub(super) fn empty(config: EngineConfig, voters: &[u64]) -> Self {
        let members = Members::new(voters);
        let base = Base { index: 0, term: 0, chain: CHAIN_START, members, received: false };
        Self::new(Engine::new(config), base, TagsOf::default(), Vec::new())
    }

    pub(super) fn new(mut engine: Engine, base: Base, tags: TagsOf, files: Vec<Unsealed>) -> Self {
        engine.keep_books();
        let tallies = Tallies::default();
        Self { engine, base: Base { received: false, ..base }, files, tallies, tags, evict_at: 0 }
    }

    /// Applies the next block, and replaces `applied` with what it has done.
    pub(super) fn apply(
        &mut self,
        block: &Block<'_>,
        applied: &mut Applied,
    ) -> Result<(), ApplyError> {
        let Block { index, term, chain, bytes, .. } = *block;
        applied.clear();
        let mut place = 0;
        let mut observe = |engine: &Engine, record: &Record<'_>, at_us: u64| {
            match record {
                Record::Begin(begin) => self.tags.begin(begin.sequence, applied.begin(begin)),
                Record::RefundStart(start) => applied.refunded.push(start.sequence),
                Record::Suspend(suspend) => applied.suspensions.push((*suspend, at_us / 1000)),
                _ => {}
            }
            if let Some(change) = Change::of(engine, (index, place), record, at_us) {
                applied.changes.push(change);
            }
            place += 1;
        };
        let (now, out) = (Now::default(), &mut Outputs::default());
        self.engine.apply_observed((index, term, bytes), now, out, Some(&mut observe))?;
        let members = self.base.members.after_block(bytes);
        self.base = Base { index, term, chain, members, received: false };
        self.take_lines(applied);
        Ok(())
    }

    fn take_lines(&mut self, Applied { ended, lines, .. }: &mut Applied) {
        ended.extend(self.engine.take_endings());
        ended.retain(|it| {
            self.engine.book_record(it.sequence, it.ordinal).map(|line| lines.push(line)).is_some()
        });
        for (line, ended) in lines.iter_mut().zip(&*ended) {
            (line.tags, line.block) = (self.tags_of(ended.sequence), Some(self.base.index));
        }
    }

    /// The lines of a payment in memory, final or not, with the tags that memory has.
    pub(super) fn lines(&self, sequence: u64) -> impl Iterator<Item = Line> {
        self.engine
            .book_records(sequence)
            .map(move |line| Line { tags: self.tags_of(sequence), ..line })
    }

    pub(super) fn open_lines(&self) -> impl Iterator<Item = Line> {
        let lines = self.engine.unfinished().flat_map(|sequence| self.lines(sequence));
        lines.filter(|line| !line.state.is_final())
    }

    pub(super) fn tags_of(&self, sequence: u64) -> Option<Tags> {
        self.tags.get(sequence).cloned()
    }

    /// Takes back the tags of a payment that had been forgotten.
    pub(super) fn recall_tags(&mut self, sequence: u64, tags: Tags) {
        self.tags.insert(sequence, tags);
    }

    /// The tags that no line may have yet.
    pub(super) fn open_tags(&self) -> impl Iterator<Item = (u64, &Tags)> {
        self.engine.unfinished().filter_map(|sequence| Some((sequence, self.tags.get(sequence)?)))
    }

    /// Adds lines of the last block to the growing file of their day.
    pub(super) fn book(&mut self, day: Day, lines: &[Line]) {
        let block = self.base.index;
        let grows = |file: &Unsealed| file.end.is_none() && file.lines.name().day == day;
        let at = self.files.iter().position(grows).unwrap_or_else(|| {
            let name = FileName { day, shard: self.engine.shard(), part: Part::Block(block) };
            self.files.push(Unsealed { lines: Growing::new(name), end: None, written: 0 });
            self.files.len() - 1
        });
        self.files[at].lines.extend(lines);
        self.tallies.add(lines);
    }

    /// Ends the chosen growing files with the last block.
    pub(super) fn close(&mut self, is_chosen: impl Fn(&Growing) -> bool) {
        let chain = self.chain();
        for file in self.files.iter_mut().filter(|file| is_chosen(&file.lines)) {
            file.end.get_or_insert(chain);
        }
    }

    /// Ends the growing files of the days before this one.
    pub(super) fn close_before(&mut self, day: Day) {
        self.close(|lines| lines.name().day < day);
    }

    pub(super) fn has_closed(&self) -> bool {
        self.closed() > 0
    }

    /// The files that only wait for their seal.
    pub(super) fn closed(&self) -> usize {
        self.files.iter().filter(|file| file.end.is_some()).count()
    }

    /// A snapshot of the lines of all unsealed files.
    pub(super) fn growing(&self) -> impl Iterator<Item = Growing> {
        self.files.iter().map(|file| file.lines.clone())
    }

    pub(super) fn chain(&self) -> Chain {
        Chain { last_block: self.base.index, value: self.base.chain }
    }

    /// Evicts once enough payments have come to pay for the walk over those that stay.
    pub(super) fn evict_sometimes(&mut self) {
        if self.engine.next_sequence() >= self.evict_at {
            self.evict();
        }
    }

    /// Forgets settled payments, and the tags of old ones. All their lines must be booked.
    pub(super) fn evict(&mut self) {
        self.engine.evict_all();
        let (engine, next) = (&self.engine, self.engine.next_sequence());
        self.tags.evict(|sequence| engine.is_unfinished(sequence));
        self.evict_at = next + EVICT_AFTER.max(engine.resident_count() / 4);
    }
}
