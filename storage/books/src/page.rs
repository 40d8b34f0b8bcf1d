//! One page of records, newest first.
//!
//! Runs (row groups, or chunks in memory) are searched in the order of their newest records. All
//! records newer than the next run have therefore been seen, so a page can end before any run.

use crate::search::{Run, Search};
use crate::{BookRecord, Day, Error, ListQuery, Position, View};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

/// A page of records, newest first, with the cursor for the next page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The records. A page may be empty even though more pages follow.
    #[serde(rename = "lines")]
    pub records: Vec<BookRecord>,
    /// The `after` of the next page. Only its absence means the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Position>,
    /// No later page has a record that is newer than this time. Set only together with `next`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched_back_to: Option<u64>,
    /// The earliest time that the query covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The retained days that were searched for this page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<Days>,
    /// The time up to which the books are complete. Set only if a running site serves the query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// The time at which the deleted days end, if the range includes any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_before: Option<u64>,
    /// Whether a record on the page, or one that a tag filter had to test, has unknown tags.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tags_missing: bool,
}

/// An inclusive range of UTC days.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Days {
    /// The oldest day.
    pub first: Day,
    /// The newest day.
    pub last: Day,
}

impl View {
    /// Returns one page. The search stops soon after the deadline, but always makes progress.
    pub fn page(&self, query: &ListQuery, deadline: Option<Instant>) -> Result<Page, Error> {
        let mut scan = self.page_scan(query)?;
        loop {
            if let Some(page) = scan.step(deadline.is_some_and(|it| Instant::now() >= it))? {
                return Ok(page);
            }
        }
    }

    /// Starts the search for one page. This only lists the days.
    pub fn page_scan(&self, query: &ListQuery) -> Result<PageScan, Error> {
        let mut search = Search::new(&query.filter);
        if let Some(after) = query.after {
            let to = after.at.saturating_add((after != Position::start_of(after.at)).into());
            search.filter.to = Some(to.min(search.filter.to.unwrap_or(to)));
        }
        Ok(PageScan {
            view: self.clone(),
            query: ListQuery { limit: query.limit.max(1), ..query.clone() },
            days: self.whole_days_of(&search)?,
            search,
            searched: None,
            pending: Vec::new().into_iter(),
            required: 0,
            newest: Vec::new(),
            runs: Vec::new(),
            ended: false,
        })
    }
}

/// The search for a page, in progress.
pub struct PageScan {
    view: View,
    query: ListQuery,
    search: Search,
    /// The remaining days, oldest first.
    days: Vec<Day>,
    searched: Option<Days>,
    /// The current day's remaining runs, newest first.
    pending: std::vec::IntoIter<Run>,
    /// How many of those must be searched even if the page is late.
    required: usize,
    /// The newest matches so far, newest first. There are at most `limit + 1`.
    newest: Vec<Hit>,
    /// The runs that the matches refer to.
    runs: Vec<Run>,
    /// Whether the page or an error has been returned.
    ended: bool,
}

/// The location of a matching record. Only those that end up on the page are read in full.
struct Hit {
    position: Position,
    run: usize,
    row: usize,
}

impl PageScan {
    /// Lists one day, searches one row group, or returns the page. A page that is late ends as soon
    /// as it has made progress.
    ///
    /// # Panics
    /// If called after the page or an error, because records would be skipped.
    pub fn step(&mut self, is_late: bool) -> Result<Option<Page>, Error> {
        assert!(!self.ended, "the page has ended");
        let step = self.advance(is_late);
        self.ended = !matches!(step, Ok(None));
        step
    }

    fn advance(&mut self, is_late: bool) -> Result<Option<Page>, Error> {
        if let Some(run) = self.pending.next().filter(|run| self.search.overlaps(run.time_range()))
        {
            if is_late && self.required == 0 {
                return self.finish(Some(run.time_range().end() + 1)).map(Some);
            }
            self.required = self.required.saturating_sub(1);
            return self.search_run(run).map(|()| None);
        }
        match self.days.pop().filter(|_| !self.is_full()) {
            None => self.finish(None).map(Some),
            Some(day) if is_late && self.searched.is_some() => {
                self.finish(Some(day.plus(1).start_ms())).map(Some)
            }
            Some(day) => self.list_day(day).map(|()| None),
        }
    }

    /// The record beyond the limit shows that there is a next page.
    fn is_full(&self) -> bool {
        self.newest.len() > self.query.limit
    }

    fn list_day(&mut self, day: Day) -> Result<(), Error> {
        let mut runs = self.view.runs(day, &self.search)?;
        runs.sort_by_key(|run| Reverse(*run.time_range().end()));
        // Runs that reach past the page's start may have been searched for the page before. At
        // least as many new ones follow them, or a slow machine would barely advance.
        let to = self.search.filter.to.unwrap_or(u64::MAX);
        let repeated = runs.partition_point(|run| run.time_range().end().saturating_add(1) >= to);
        (self.pending, self.required) = (runs.into_iter(), 2 * repeated + 1);
        self.searched = Some(Days { first: day, last: self.searched.map_or(day, |it| it.last) });
        Ok(())
    }

    fn search_run(&mut self, run: Run) -> Result<(), Error> {
        let (rows, positions) = run.read(|rows| {
            let selected = self.search.select(&rows)?;
            let positions = rows.positions(&selected)?;
            Ok((selected, positions))
        })?;
        if rows.is_empty() {
            return Ok(());
        }
        let found = std::iter::zip(positions, rows)
            .filter(|(position, _)| self.query.after.is_none_or(|after| *position < after))
            .map(|(position, row)| Hit { position, run: self.runs.len(), row });
        self.newest.extend(found);
        self.runs.push(run);
        self.newest.sort_by_key(|found| Reverse(found.position));
        self.newest.truncate(self.query.limit.saturating_add(1));
        if let Some(oldest) = self.newest.get(self.query.limit) {
            self.search.filter.from = Some(oldest.position.at);
        }
        Ok(())
    }

    /// Returns the page. `ended_at` is the time from which the matches are complete, if the search
    /// was cut short.
    fn finish(&mut self, ended_at: Option<u64>) -> Result<Page, Error> {
        let mut next = ended_at.map(Position::start_of);
        self.newest.retain(|found| next.is_none_or(|next| found.position >= next));
        if self.is_full() {
            self.newest.truncate(self.query.limit);
            next = self.newest.last().map(|found| found.position);
        }
        let mut records = self.read_hits()?;
        self.view.live.providers.name(&mut records);
        Ok(Page {
            tags_missing: self.search.tags_missing || records.iter().any(|it| it.tags.is_none()),
            records,
            next,
            searched_back_to: next.map(|next| next.at),
            from: self.query.filter.from,
            days: self.searched,
            deleted_before: self.view.deleted_before(&self.query.filter)?.map(Day::start_ms),
            as_of: self.view.live.as_of,
        })
    }

    fn read_hits(&self) -> Result<Vec<BookRecord>, Error> {
        let mut wanted: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for found in &self.newest {
            wanted.entry(found.run).or_default().push(found.row);
        }
        let mut records = Vec::with_capacity(self.newest.len());
        for (run, mut rows) in wanted {
            rows.sort_unstable();
            records.extend(self.runs[run].read(|run| run.records(&rows))?);
        }
        records.sort_by_key(|record| Reverse(record.position()));
        Ok(records)
    }
}
