//! One page of lines, newest first.
//!
//! Runs are searched in the order of their newest lines. So when one is next, every line that is
//! newer than all of it has been seen, and the page can end there.

use crate::search::{Run, Search};
use crate::{Day, Error, Line, ListQuery, Position, View};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

/// Lines, newest first, and how to go on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// There may be none although more follow.
    pub lines: Vec<Line>,
    /// The `after` of the next page. Only its absence means the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Position>,
    /// With `next`: no later page has a line that is newer than this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched_back_to: Option<u64>,
    /// The earliest time that the question covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The kept days in which this page looked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<Days>,
    /// Up to when the books are complete, if a site answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// The range reaches into deleted days, which end at this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_before: Option<u64>,
    /// A line has unknown tags: one of the page, or one that a filter on tags could not judge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tags_missing: bool,
}

/// UTC days, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Days {
    /// The oldest.
    pub first: Day,
    /// The newest.
    pub last: Day,
}

impl View {
    /// Soon after the deadline the page ends with what it has, but never where it began.
    pub fn page(&self, query: &ListQuery, deadline: Option<Instant>) -> Result<Page, Error> {
        let mut paging = Paging::new(query, deadline);
        let (mut searched, mut ended_at) = (None::<Days>, None);
        for day in self.whole_days_of(&paging.search)?.into_iter().rev() {
            if paging.is_full() {
                break;
            }
            if searched.is_some() && paging.is_late() {
                ended_at = Some(day.plus(1).start_ms());
                break;
            }
            searched = Some(Days { first: day, last: searched.map_or(day, |days| days.last) });
            ended_at = paging.search_day(self.runs(day, &paging.search)?)?;
            if ended_at.is_some() {
                break;
            }
        }
        let tags_missing = paging.search.tags_missing;
        let (lines, next) = paging.finish(ended_at)?;
        Ok(Page {
            tags_missing: tags_missing || lines.iter().any(|line| line.tags.is_none()),
            lines,
            next,
            searched_back_to: next.map(|next| next.at),
            from: query.filter.from,
            days: searched,
            deleted_before: self.deleted_before(&query.filter)?.map(Day::start_ms),
            as_of: self.live.as_of,
        })
    }
}

struct Paging {
    search: Search,
    limit: usize,
    after: Option<Position>,
    deadline: Option<Instant>,
    /// The newest lines so far, newest first, one more than the limit at most.
    best: Vec<Found>,
    /// The runs that they name.
    runs: Vec<Run>,
}

/// Only the lines that stay on the page are read whole.
struct Found {
    position: Position,
    run: usize,
    row: usize,
}

impl Paging {
    fn new(query: &ListQuery, deadline: Option<Instant>) -> Self {
        let mut search = Search::new(&query.filter);
        if let Some(after) = query.after {
            let to = after.at.saturating_add((after != Position::start_of(after.at)).into());
            search.filter.to = Some(to.min(search.filter.to.unwrap_or(to)));
        }
        let limit = query.limit.max(1);
        Self { search, limit, after: query.after, deadline, best: Vec::new(), runs: Vec::new() }
    }

    /// The line beyond the limit shows that there is a next page.
    fn is_full(&self) -> bool {
        self.best.len() > self.limit
    }

    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// `Some`: time ran out, and only lines from that time on are complete.
    fn search_day(&mut self, mut runs: Vec<Run>) -> Result<Option<u64>, Error> {
        runs.sort_by_key(|run| Reverse(*run.at().end()));
        // Runs that reach past the page's start may have been searched for the page before. At
        // least as many new ones follow them, or a slow machine would creep through the books.
        let to = self.search.filter.to.unwrap_or(u64::MAX);
        let again = runs.partition_point(|run| run.at().end().saturating_add(1) >= to);
        for (done, run) in runs.into_iter().enumerate() {
            if !self.search.overlaps(run.at()) {
                break;
            }
            if done > 2 * again && self.is_late() {
                return Ok(Some(run.at().end() + 1));
            }
            self.search_run(run)?;
        }
        Ok(None)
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
            .filter(|(position, _)| self.after.is_none_or(|after| *position < after))
            .map(|(position, row)| Found { position, run: self.runs.len(), row });
        self.best.extend(found);
        self.runs.push(run);
        self.best.sort_by_key(|found| Reverse(found.position));
        self.best.truncate(self.limit.saturating_add(1));
        if let Some(oldest) = self.best.get(self.limit) {
            self.search.filter.from = Some(oldest.position.at);
        }
        Ok(())
    }

    fn finish(mut self, ended_at: Option<u64>) -> Result<(Vec<Line>, Option<Position>), Error> {
        let mut next = ended_at.map(Position::start_of);
        self.best.retain(|found| next.is_none_or(|next| found.position >= next));
        if self.is_full() {
            self.best.truncate(self.limit);
            next = self.best.last().map(|found| found.position);
        }
        let mut wanted: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for found in &self.best {
            wanted.entry(found.run).or_default().push(found.row);
        }
        let mut lines = Vec::with_capacity(self.best.len());
        for (run, mut rows) in wanted {
            rows.sort_unstable();
            lines.extend(self.runs[run].read(|run| run.lines(&rows))?);
        }
        lines.sort_by_key(|line| Reverse(line.position()));
        Ok((lines, next))
    }
}
