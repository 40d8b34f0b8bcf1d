//! The books as one query sees them: the files, and the records in the writer's memory.

use crate::books::StoredFile;
use crate::format::FileData;
use crate::search::{Run, Search};
use crate::{
    BookRecord, Books, Day, Error, FileName, Filter, GrowingFile, Key, Kind, ListedFile, Providers,
    Tags, chunk,
};
use protocol::id::{MchId, TransactionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A running site's in-memory part of the books. Use the default to read a directory alone.
#[derive(Clone, Debug, Default)]
pub struct LiveState {
    /// The files that are not sealed yet. Their copies on disk are ignored.
    pub growing: Vec<GrowingFile>,
    /// Unfinished payments and refunds, searched only if [`Filter::wants_open`] is true.
    pub open: Arc<[BookRecord]>,
    /// How many shards there are. With it, a search for a merchant skips the other shards.
    pub shards: Option<u16>,
    /// The time before which every record is in the books.
    pub as_of: Option<u64>,
    /// The channels' wallets, which pages, totals, exports and receipts name.
    pub providers: Providers,
}

/// Serves queries. Every record booked before its [`LiveState`] was taken appears exactly once.
#[derive(Clone)]
pub struct View {
    pub(crate) books: Books,
    pub(crate) live: LiveState,
}

impl Books {
    /// Creates a view for one query. This reads nothing yet.
    pub fn view(&self, live: LiveState) -> View {
        View { books: self.clone(), live }
    }
}

impl View {
    /// The UTC days that are kept, oldest first.
    pub fn days(&self) -> Result<Vec<Day>, Error> {
        let growing = self.live.growing.iter().map(|file| file.name().day);
        Ok(Vec::from_iter(BTreeSet::from_iter(self.books.days()?.into_iter().chain(growing))))
    }

    /// Scans the matching records, day by day from the oldest, and file by file.
    pub fn scan(&self, filter: &Filter) -> Scan {
        Scan { view: self.clone(), search: Search::new(filter), days: None, runs: Vec::new() }
    }

    /// Calls `each` for the records of [`Self::scan`], without their tags. This is faster, because
    /// it neither reads the tags nor collects the records.
    pub fn each_without_tags(
        &self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), Error> {
        let mut scan = self.scan(filter);
        while let Some(result) = scan.step(|search, run| {
            run.read(|rows| rows.each_without_tags(&search.select(&rows)?, each))
        }) {
            result?;
        }
        Ok(())
    }

    /// Collects the matching records, oldest first. Use this only with selective filters.
    pub fn all(&self, filter: &Filter) -> Result<Vec<BookRecord>, Error> {
        let mut records = Vec::new();
        for batch in self.scan(filter) {
            records.extend(batch?);
        }
        records.sort_by_key(BookRecord::position);
        Ok(records)
    }

    /// Returns those of the given records whose keys are missing from that day and shard.
    pub fn missing(
        &self,
        day: Day,
        shard: u16,
        mut records: Vec<BookRecord>,
    ) -> Result<Vec<BookRecord>, Error> {
        let mut missing: BTreeSet<Key> = records.iter().map(BookRecord::key).collect();
        let mut search = Search::new(&Filter::default());
        for run in self.runs_of(day, Some(shard), self.books.files(day)?, &search)? {
            if let Run::File { file, group, .. } = &run {
                let ids = &file.index.groups[*group].transaction_ids;
                let first =
                    missing.range(Key { transaction_id: *ids.start(), ordinal: 0 }..).next();
                if !first.is_some_and(|key| ids.contains(&key.transaction_id)) {
                    continue;
                }
            }
            let positions = run.read(|rows| rows.positions(&search.select(&rows)?))?;
            for key in positions.iter().filter_map(|position| position.key()) {
                missing.remove(&key);
            }
        }
        records.retain(|record| missing.contains(&record.key()));
        Ok(records)
    }

    /// Returns the tags of the payment that became final at `at`, if it is booked with known tags.
    pub fn tags(&self, mch: MchId, id: TransactionId, at: u64) -> Result<Option<Tags>, Error> {
        let mut search = Search::new(&Filter {
            mch: Some(mch),
            transaction_id: Some(id),
            kind: Some(Kind::Payment),
            from: Some(at),
            to: Some(at.saturating_add(1)),
            ..Filter::default()
        });
        let (day, shard) = (Day::of(at), id.shard());
        // This runs for every refund, so try the cached files before listing the directory.
        let mut cached = self.runs_of(day, Some(shard), Vec::new(), &search)?;
        for file in self.books.cached_files(day, shard) {
            add_groups(&mut cached, &file, None, &search);
        }
        if let Ok(Some(tags)) = first_tags(&cached, &mut search) {
            return Ok(tags);
        }
        let all = self.runs_of(day, Some(shard), self.books.files(day)?, &search)?;
        Ok(first_tags(&all, &mut search)?.flatten())
    }

    /// Returns the known tags of `count` consecutive transaction IDs, from one day's records.
    pub fn tags_from(
        &self,
        day: Day,
        first: TransactionId,
        count: u64,
    ) -> Result<BTreeMap<u64, Tags>, Error> {
        let (mut search, mut known) = (Search::new(&Filter::default()), BTreeMap::new());
        let ids = first.as_u64()..first.as_u64().saturating_add(count);
        for run in self.runs_of(day, Some(first.shard()), self.books.files(day)?, &search)? {
            if let Run::File { file, group, .. } = &run
                && let range = &file.index.groups[*group].transaction_ids
                && (*range.end() < first || range.start().as_u64() >= ids.end)
            {
                continue;
            }
            run.read(|rows| {
                let mut wanted = search.select(&rows)?;
                let all = rows.positions(&wanted)?;
                wanted.retain(|row| ids.contains(&all[*row].transaction_id));
                let found = wanted.iter().zip(rows.tags(&wanted)?);
                known.extend(
                    found.filter_map(|(row, tags)| Some((all[*row].transaction_id, tags?))),
                );
                Ok(())
            })?;
        }
        Ok(known)
    }

    /// Returns the transaction ID and time of a file's records with unknown tags, sorted.
    pub fn untagged(&self, name: FileName) -> Result<Vec<(u64, u64)>, Error> {
        let (mut search, mut runs, mut found) = (Search::new(&Filter::default()), vec![], vec![]);
        match self.live.growing.iter().find(|file| file.name() == name) {
            Some(file) => runs.extend(file.chunks.iter().cloned().map(Run::Memory)),
            None => add_groups(&mut runs, &self.books.stored(name)?, None, &search),
        }
        for run in runs {
            let positions = run.read(|rows| {
                let mut wanted = search.select(&rows)?;
                let tags = rows.tags(&wanted)?;
                wanted.retain(|row| tags[*row].is_none());
                rows.positions(&wanted)
            })?;
            found.extend(positions.iter().map(|it| (it.transaction_id, it.at)));
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Returns the days that may hold a matching record, oldest first.
    pub(crate) fn days_of(&self, search: &Search) -> Result<Vec<Day>, Error> {
        let mut days = match search.filter.wants_open() {
            true => Vec::from_iter(BTreeSet::from_iter(self.live.open.iter().map(BookRecord::day))),
            false => self.days()?,
        };
        days.retain(|day| {
            search.overlaps(&(day.start_ms()..=day.plus(1).start_ms().saturating_sub(1)))
        });
        Ok(days)
    }

    /// As [`Self::days_of`], but fails if the search has a start time and includes deleted days.
    fn all_days_of(&self, search: &Search) -> Result<Vec<Day>, Error> {
        let days = self.days_of(search)?;
        if search.filter.from.is_some()
            && let Some(first_kept) = self.deleted_before(&search.filter)?
        {
            return Err(Error::NotKept(first_kept));
        }
        Ok(days)
    }

    /// The day after the last deleted one, if the filter reaches into any.
    pub(crate) fn deleted_before(&self, filter: &Filter) -> Result<Option<Day>, Error> {
        let kept_from = if filter.wants_open() { None } else { self.books.kept_from()? };
        let days = Day::of(filter.from.unwrap_or(0)).0..kept_from.map_or(0, |day| day.0);
        // Operators may have copied some of the deleted days back.
        let mut deleted = days.map(Day).filter(|day| !self.books.is_restored(*day));
        let first = deleted.next().filter(|day| filter.to.is_none_or(|to| day.start_ms() < to));
        Ok(first.map(|first| deleted.next_back().unwrap_or(first).plus(1)))
    }

    /// As [`Self::days_of`], but fails if a list would show a partial day. ID lookups are exempt.
    pub(crate) fn whole_days_of(&self, search: &Search) -> Result<Vec<Day>, Error> {
        let days = self.days_of(search)?;
        if search.filter.wants_open() || search.filter.has_id() {
            return Ok(days);
        }
        let kept_from = self.books.kept_from()?;
        match days.iter().rfind(|day| Some(**day) < kept_from && !self.books.is_restored(**day)) {
            Some(partial) => Err(Error::NotKept(partial.plus(1))),
            None => Ok(days),
        }
    }

    /// Returns a day's runs (row groups, or chunks in memory) that may hold a matching record.
    pub(crate) fn runs(&self, day: Day, search: &Search) -> Result<Vec<Run>, Error> {
        let filter = &search.filter;
        if filter.wants_open() {
            let mut chunks = Vec::new();
            for record in self.live.open.iter().filter(|record| record.day() == day) {
                if filter.matches_ignoring_tags(record) {
                    chunk::append(&mut chunks, std::slice::from_ref(record));
                }
            }
            return Ok(chunks.into_iter().map(Run::Memory).collect());
        }
        let files = match self.books.listing(day)? {
            Some(files) => files,
            None if self.live.growing.iter().any(|file| file.name().day == day) => Vec::new(),
            None => return Err(Error::Changed { file: self.books.day_dir(day) }),
        };
        let of_merchant = filter.mch.zip(self.live.shards).map(|(mch, shards)| mch.shard(shards));
        self.runs_of(day, filter.transaction_id.map(|id| id.shard()).or(of_merchant), files, search)
    }

    fn runs_of(
        &self,
        day: Day,
        shard: Option<u16>,
        files: Vec<ListedFile>,
        search: &Search,
    ) -> Result<Vec<Run>, Error> {
        let wanted = |of: u16| shard.is_none_or(|shard| shard == of);
        let growing = self.live.growing.iter();
        let growing: Vec<_> =
            growing.filter(|file| file.name().day == day && wanted(file.name().shard)).collect();
        let (mut runs, mut open_files) = (Vec::new(), 0);
        for ListedFile { name, sealed } in files {
            if !wanted(name.shard) || growing.iter().any(|file| file.name() == name) {
                continue;
            }
            if sealed || open_files == OPEN_FILES_MAX {
                add_groups(&mut runs, &self.books.stored(name)?, None, search);
            } else {
                let (file, data) = self.books.open_file(name)?;
                add_groups(&mut runs, &file, Some(&Arc::new(data)), search);
                open_files += 1;
            }
        }
        let chunks = growing.iter().flat_map(|file| &file.chunks);
        runs.extend(chunks.filter(|chunk| search.overlaps(&chunk.at)).cloned().map(Run::Memory));
        Ok(runs)
    }
}

fn add_groups(
    runs: &mut Vec<Run>,
    file: &Arc<StoredFile>,
    handle: Option<&Arc<FileData>>,
    search: &Search,
) {
    let groups = file.index.groups.iter().enumerate().filter(|(_, group)| search.may_match(group));
    runs.extend(groups.map(|(group, _)| Run::File {
        file: file.clone(),
        group,
        handle: handle.cloned(),
    }));
}

/// Returns the tags of the first matching record, if there is one.
fn first_tags(runs: &[Run], search: &mut Search) -> Result<Option<Option<Tags>>, Error> {
    for run in runs {
        let tags = run.read(|rows| {
            let Some(&row) = search.select(&rows)?.first() else { return Ok(None) };
            Ok(rows.tags(&[row])?.pop())
        })?;
        if tags.is_some() {
            return Ok(tags);
        }
    }
    Ok(None)
}

/// Yields the matching records, if any, of one row group at a time. It ends after an error.
pub struct Scan {
    pub(crate) view: View,
    pub(crate) search: Search,
    /// The remaining days in reverse order, or `None` until they have been listed.
    days: Option<Vec<Day>>,
    /// The current day's remaining runs, in reverse order.
    runs: Vec<Run>,
}

impl Scan {
    /// Whether a filter on tags has met a record whose tags are unknown.
    pub fn tags_missing(&self) -> bool {
        self.search.tags_missing
    }

    /// Reads one run, or lists one day and returns `T::default()`. Returns `None` at the end.
    pub(crate) fn step<T: Default>(
        &mut self,
        read: impl FnOnce(&mut Search, &Run) -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        let result = match (self.runs.pop(), &mut self.days) {
            (Some(run), _) => read(&mut self.search, &run),
            (None, Some(days)) => self.view.runs(days.pop()?, &self.search).map(|runs| {
                self.runs = runs.into_iter().rev().collect();
                T::default()
            }),
            (None, None) => self.view.all_days_of(&self.search).map(|days| {
                self.days = Some(days.into_iter().rev().collect());
                T::default()
            }),
        };
        if result.is_err() {
            (self.days, self.runs) = (Some(Vec::new()), Vec::new());
        }
        Some(result)
    }
}

impl Iterator for Scan {
    type Item = Result<Vec<BookRecord>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(Search::records)
    }
}

/// The maximum number of unsealed files that a query keeps open per day. Only a copy of the books
/// without its seals has more, and no writer replaces those.
const OPEN_FILES_MAX: usize = 128;
