//! The books as one question sees them: the files, and what the writer holds in memory.

use crate::books::Stored;
use crate::format::Data;
use crate::search::{Run, Search};
use crate::{Books, Day, Error, FileName, Filter, Growing, Key, Kind, Line, Listed, Tags, chunk};
use protocol::id::{MchId, TransactionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a site knows beyond its files. A directory without a site has the default.
#[derive(Clone, Debug, Default)]
pub struct Live {
    /// The files that are not sealed yet. Their copies on disk do not count.
    pub growing: Vec<Growing>,
    /// Unfinished payments and refunds. Only a filter that [wants](Filter::wants_open) them looks.
    pub open: Arc<[Line]>,
    /// How many shards there are. With it, a search for a merchant skips the other shards.
    pub shards: Option<u16>,
    /// Every line with an earlier time is booked.
    pub as_of: Option<u64>,
}

/// Answers questions. It has every line that was booked when its [`Live`] was taken, each once.
#[derive(Clone)]
pub struct View {
    pub(crate) books: Books,
    pub(crate) live: Live,
}

impl Books {
    /// A view for one question. This reads nothing yet.
    pub fn view(&self, live: Live) -> View {
        View { books: self.clone(), live }
    }
}

impl View {
    /// The UTC days that are kept, oldest first.
    pub fn days(&self) -> Result<Vec<Day>, Error> {
        let growing = self.live.growing.iter().map(|file| file.name().day);
        Ok(Vec::from_iter(BTreeSet::from_iter(self.books.days()?.into_iter().chain(growing))))
    }

    /// The lines that pass, day by day from the oldest, and file by file.
    pub fn scan(&self, filter: &Filter) -> Scan {
        Scan { view: self.clone(), search: Search::new(filter), days: None, runs: Vec::new() }
    }

    /// The lines that pass, oldest first. For filters that let few pass.
    pub fn all(&self, filter: &Filter) -> Result<Vec<Line>, Error> {
        let mut lines = Vec::new();
        for some in self.scan(filter) {
            lines.extend(some?);
        }
        lines.sort_by_key(Line::position);
        Ok(lines)
    }

    /// Those of the lines whose keys the books lack on that day and shard.
    pub fn lacking(&self, day: Day, shard: u16, mut lines: Vec<Line>) -> Result<Vec<Line>, Error> {
        let mut lacking: BTreeSet<Key> = lines.iter().map(Line::key).collect();
        let mut search = Search::new(&Filter::default());
        for run in self.runs_of(day, Some(shard), self.books.files(day)?, &search)? {
            if let Run::File { file, group, .. } = &run {
                let ids = &file.index.groups[*group].transaction_ids;
                let first =
                    lacking.range(Key { transaction_id: *ids.start(), ordinal: 0 }..).next();
                if !first.is_some_and(|key| ids.contains(&key.transaction_id)) {
                    continue;
                }
            }
            let positions = run.read(|rows| rows.positions(&search.select(&rows)?))?;
            for key in positions.iter().filter_map(|position| position.key()) {
                lacking.remove(&key);
            }
        }
        lines.retain(|line| lacking.contains(&line.key()));
        Ok(lines)
    }

    /// The tags of the payment that became final at that time. `None`: it has no line, or its tags
    /// are unknown.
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
        // Every refund asks this, so the directory is listed only if no file seen before helps.
        let mut near = self.runs_of(day, Some(shard), Vec::new(), &search)?;
        for file in self.books.seen(day, shard) {
            add_groups(&mut near, &file, None, &search);
        }
        if let Ok(Some(tags)) = first_tags(&near, &mut search) {
            return Ok(tags);
        }
        let all = self.runs_of(day, Some(shard), self.books.files(day)?, &search)?;
        Ok(first_tags(&all, &mut search)?.flatten())
    }

    /// The known tags in one day's lines of `count` consecutive transaction IDs.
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
                && let held = &file.index.groups[*group].transaction_ids
                && (*held.end() < first || held.start().as_u64() >= ids.end)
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

    /// The transaction ID and the time of each line of a file whose tags are unknown, sorted.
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

    /// The days that can hold a line that passes, oldest first.
    pub(crate) fn days_of(&self, search: &Search) -> Result<Vec<Day>, Error> {
        let mut days = match search.filter.wants_open() {
            true => Vec::from_iter(BTreeSet::from_iter(self.live.open.iter().map(Line::day))),
            false => self.days()?,
        };
        days.retain(|day| {
            search.overlaps(&(day.start_ms()..=day.plus(1).start_ms().saturating_sub(1)))
        });
        Ok(days)
    }

    /// As [`Self::days_of`], unless the search reaches into days that are deleted.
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
        let noted = if filter.wants_open() { None } else { self.books.kept_from()? };
        let days = Day::of(filter.from.unwrap_or(0)).0..noted.map_or(0, |day| day.0);
        // Operators may have copied days back, and not all of them.
        let mut gone = days.map(Day).filter(|day| !self.books.is_restored(*day));
        let first = gone.next().filter(|day| filter.to.is_none_or(|to| day.start_ms() < to));
        Ok(first.map(|first| gone.next_back().unwrap_or(first).plus(1)))
    }

    /// As [`Self::days_of`], unless a list would show part of a day. A search by ID needs no more.
    pub(crate) fn whole_days_of(&self, search: &Search) -> Result<Vec<Day>, Error> {
        let days = self.days_of(search)?;
        if search.filter.wants_open() || search.filter.has_number() {
            return Ok(days);
        }
        let kept_from = self.books.kept_from()?;
        match days.iter().rfind(|day| Some(**day) < kept_from && !self.books.is_restored(**day)) {
            Some(partial) => Err(Error::NotKept(partial.plus(1))),
            None => Ok(days),
        }
    }

    /// The runs of one of [those days](Self::days_of) that can hold a line that passes.
    pub(crate) fn runs(&self, day: Day, search: &Search) -> Result<Vec<Run>, Error> {
        let filter = &search.filter;
        if filter.wants_open() {
            let mut chunks = Vec::new();
            for line in self.live.open.iter().filter(|line| line.day() == day) {
                if filter.matches_but_for_tags(line) {
                    chunk::append(&mut chunks, std::slice::from_ref(line));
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
        files: Vec<Listed>,
        search: &Search,
    ) -> Result<Vec<Run>, Error> {
        let wanted = |of: u16| shard.is_none_or(|shard| shard == of);
        let growing = self.live.growing.iter();
        let growing: Vec<_> =
            growing.filter(|file| file.name().day == day && wanted(file.name().shard)).collect();
        let (mut runs, mut held) = (Vec::new(), 0);
        for Listed { name, sealed } in files {
            if !wanted(name.shard) || growing.iter().any(|file| file.name() == name) {
                continue;
            }
            if sealed || held == HELD_MAX {
                add_groups(&mut runs, &self.books.stored(name)?, None, search);
            } else {
                let (file, data) = self.books.opened(name)?;
                add_groups(&mut runs, &file, Some(&Arc::new(data)), search);
                held += 1;
            }
        }
        let chunks = growing.iter().flat_map(|file| &file.chunks);
        runs.extend(chunks.filter(|chunk| search.overlaps(&chunk.at)).cloned().map(Run::Memory));
        Ok(runs)
    }
}

fn add_groups(runs: &mut Vec<Run>, file: &Arc<Stored>, held: Option<&Arc<Data>>, search: &Search) {
    let groups = file.index.groups.iter().enumerate().filter(|(_, group)| search.admits(group));
    runs.extend(groups.map(|(group, _)| Run::File {
        file: file.clone(),
        group,
        held: held.cloned(),
    }));
}

/// The tags of the first line that passes, if one does.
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

/// Gives the lines of one row group at a time, which may be none. It ends after an error.
pub struct Scan {
    pub(crate) view: View,
    pub(crate) search: Search,
    /// Still to come, the next one last. `None`: not listed yet.
    days: Option<Vec<Day>>,
    /// Of the present day, the next one last.
    runs: Vec<Run>,
}

impl Scan {
    /// Whether a filter on tags has met a line whose tags are unknown.
    pub fn tags_missing(&self) -> bool {
        self.search.tags_missing
    }

    /// Reads one run, or lists one day and gives the default. `None` at the end.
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
    type Item = Result<Vec<Line>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(Search::lines)
    }
}

/// Most files that one day of one question keeps open. Only a copy without its seals has more that
/// are not sealed, and nobody replaces those.
const HELD_MAX: usize = 128;
