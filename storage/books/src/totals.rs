//! Totals by day, currency and an optional third field. They are never stored on disk.

mod cache;

pub use cache::TotalsCache;

use crate::calendar::offset_text;
use crate::chunk::Row;
use crate::column::{Cell, Column};
use crate::search::Rows;
use crate::{
    Day, Error, GROUPS_MAX, GroupBy, Kind, Providers, Scan, State, TotalsQuery, View, Zone, tags,
};
use cache::Cursor;
use protocol::code::Method;
use protocol::money::Currency;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::HashMap;

/// The result of a totals query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// The inclusive start of the range, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The exclusive end of the range, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// The days' UTC offset, such as `+08:00`. With `time_zone`, it is that of the first day.
    pub utc_offset: String,
    /// The named zone, if the query had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The field whose value is in each `group`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<GroupBy>,
    /// The time up to which the books are complete. Set only if a running site serves the query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// Whether the query uses tags and found records whose tags are unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tags_missing: bool,
    /// The totals, sorted by day, currency and group.
    pub groups: Vec<Group>,
}

/// The sums of one group, in minor units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The local day on which its records became final.
    pub day: Day,
    /// The ISO 4217 currency code.
    pub currency: String,
    /// The value of the `by` field, or `None` if the query or the records have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The channel's wallet, in totals by channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// Whether the tags of the group's records are unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tags_unknown: bool,
    /// Payments that are PAID.
    pub paid_count: u64,
    /// Payments that are FAILED.
    pub failed_count: u64,
    /// Payments that are CLOSED.
    pub closed_count: u64,
    /// Successful refunds and reversals of PAID payments.
    pub refund_count: u64,
    /// The gross amount paid.
    pub paid: i128,
    /// The amount refunded or reversed from PAID payments. It is never negative.
    pub refunded: i128,
    /// `paid` less `refunded`.
    pub net: i128,
    /// The amount returned to payers from charges that never counted as paid.
    pub returned: i128,
    /// The amount paid to the receivers of shares. It is not deducted from `net`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub shared: i128,
}

fn is_zero(sum: &i128) -> bool {
    *sum == 0
}

/// A totals query in progress.
pub struct TotalsScan {
    scan: Scan,
    sums: Sums,
    cursor: Option<Cursor>,
    runs_read: usize,
    /// Whether the result or an error has been returned.
    ended: bool,
}

impl View {
    /// Starts a totals query. This reads nothing yet.
    pub fn totals(&self, query: &TotalsQuery) -> TotalsScan {
        let (scan, sums) = (self.scan(&query.filter), Sums::new(query, &self.live.providers));
        TotalsScan { scan, sums, cursor: None, runs_read: 0, ended: false }
    }

    /// As [`Self::totals`], but reuses the sums of equal queries, and keeps its own.
    pub fn cached_totals(&self, query: &TotalsQuery, cache: &TotalsCache) -> TotalsScan {
        TotalsScan { cursor: Some(cache.cursor(query, &self.live.providers)), ..self.totals(query) }
    }
}

impl TotalsScan {
    /// Adds one more row group, or returns the result if none is left.
    ///
    /// # Panics
    /// If called after the result or an error, because the sums would be incomplete.
    pub fn step(&mut self) -> Result<Option<Totals>, Error> {
        assert!(!self.ended, "the totals have ended");
        let step = self.scan.step(|search, run| {
            let sums = match &mut self.cursor {
                Some(cursor) => cursor.sums_for(run, &mut self.sums)?,
                None => Some(&mut self.sums),
            };
            let Some(sums) = sums else { return Ok(()) };
            self.runs_read += 1;
            run.read(|rows| sums.add_rows(&rows, &search.select(&rows)?))?;
            sums.tags_missing |= std::mem::take(&mut search.tags_missing);
            Ok(())
        });
        self.ended = !matches!(step, Some(Ok(())));
        if let Some(step) = step {
            return step.map(|()| None);
        }
        if let Some(cursor) = &mut self.cursor {
            cursor.end_source(&mut self.sums)?;
        }
        Ok(Some(self.take_result()))
    }

    /// How many row groups and chunks have been read, because no cache had their sums.
    pub fn runs_read(&self) -> usize {
        self.runs_read
    }

    /// Runs the query to completion.
    pub fn finish(mut self) -> Result<Totals, Error> {
        loop {
            if let Some(totals) = self.step()? {
                return Ok(totals);
            }
        }
    }

    fn take_result(&mut self) -> Totals {
        let mut groups = std::mem::take(&mut self.sums.groups.list);
        let by_channel = self.sums.by == Some(GroupBy::Channel);
        for group in groups.iter_mut().filter(|_| by_channel) {
            let channel = group.group.as_ref().and_then(|id| id.parse().ok());
            let provider = channel.and_then(|id| self.sums.providers.of_channel(id));
            group.provider = provider.map(|it| it.id.to_string());
        }
        groups.sort_by_cached_key(|it| {
            let digits = it.group.as_ref().filter(|_| by_channel).map(String::len);
            (
                it.day,
                it.currency.clone(),
                it.tags_unknown,
                it.group.is_none(),
                digits,
                it.group.clone(),
            )
        });
        let zone = &self.sums.zone;
        let start = self.scan.search.filter.from.or(groups.first().map(|it| zone.start_ms(it.day)));
        Totals {
            from: self.scan.search.filter.from,
            to: self.scan.search.filter.to,
            utc_offset: offset_text(zone.offset_min(start.unwrap_or_default())),
            time_zone: zone.name().map(String::from),
            by: self.sums.by.clone(),
            as_of: self.scan.view.live.as_of,
            tags_missing: self.sums.tags_missing || groups.iter().any(|it| it.tags_unknown),
            groups,
        }
    }
}

struct Sums {
    by: Option<GroupBy>,
    zone: Zone,
    providers: Providers,
    groups: Groups,
    /// The index of the previous record's group. Adjacent records mostly share a group.
    last: usize,
    /// Whether a filter on tags has met a record whose tags are unknown.
    tags_missing: bool,
}

#[derive(Default)]
struct Groups {
    list: Vec<Group>,
    /// Indexes into `list`: by day, currency and `tags_unknown`, then by `group`.
    by_key: HashMap<(Day, Currency, bool), GroupIndexes>,
}

#[derive(Default)]
struct GroupIndexes {
    unnamed: Option<usize>,
    named: HashMap<String, usize>,
}

/// The fields of a record that totals need.
struct Entry<'a> {
    at: u64,
    kind: Kind,
    state: State,
    currency: Currency,
    moved: i64,
    net: i64,
    /// The column that `by` names.
    by: Cell<'a>,
    /// Read only together with the channel, because both determine the provider.
    method: Option<Method>,
}

impl<'a> Entry<'a> {
    fn of(row: Row<'a>, by: Option<Column>) -> Option<Self> {
        Some(Self {
            at: row.position().at,
            kind: row.kind(),
            state: row.state(),
            currency: row.cell(Column::Currency).value()?,
            moved: row.cell(Column::Moved).integer()?,
            net: row.cell(Column::Net).integer()?,
            by: by.map_or(Cell::Null, |column| row.cell(column)),
            method: (by == Some(Column::Channel))
                .then(|| row.cell(Column::Method).value())
                .flatten(),
        })
    }
}

impl Sums {
    fn new(query: &TotalsQuery, providers: &Providers) -> Self {
        Self {
            by: query.by.clone(),
            zone: query.zone.clone(),
            providers: providers.clone(),
            groups: Groups::default(),
            last: 0,
            tags_missing: false,
        }
    }

    /// Adds the sums of other records.
    fn merge(&mut self, groups: &[Group], tags_missing: bool) -> Result<(), Error> {
        self.tags_missing |= tags_missing;
        for other in groups {
            let currency: Currency =
                Cell::Text(other.currency.as_bytes()).value().expect("it was a currency");
            let name = other.group.as_deref();
            let index = self.groups.index_of(other.day, currency, name, other.tags_unknown)?;
            self.groups.list[index].merge(other);
        }
        Ok(())
    }

    fn add_rows(&mut self, rows: &Rows<'_>, selected: &[usize]) -> Result<(), Error> {
        let column = self.by.as_ref().map(|by| match by {
            GroupBy::Mch => Column::MchId,
            GroupBy::Channel | GroupBy::Provider => Column::Channel,
            GroupBy::Reason => Column::Reason,
            GroupBy::Hour => Column::At,
            GroupBy::Account => Column::Account,
            GroupBy::Method => Column::Method,
            GroupBy::Scene => Column::Scene,
            GroupBy::Receiver => Column::Receiver,
            GroupBy::Tag(_) => Column::Tags,
        });
        match rows {
            Rows::Memory(chunk) => selected.iter().try_for_each(|row| {
                self.add(
                    &Entry::of(chunk.row(*row), column).expect("the cells are those of a line"),
                )
            }),
            Rows::File(group) => {
                let cells = |column| group.cells(column, selected);
                let (at, by) = (cells(Column::At)?, column.map(cells).transpose()?);
                let (moved, net) = (cells(Column::Moved)?, cells(Column::Net)?);
                let kinds: Vec<Kind> = group.enums(Column::Kind, selected)?;
                let states: Vec<State> = group.enums(Column::State, selected)?;
                let currencies: Vec<Currency> = group.enums(Column::Currency, selected)?;
                let methods: Vec<Method> = match column {
                    Some(Column::Channel) => group.enums(Column::Method, selected)?,
                    _ => Vec::new(),
                };
                let entry = |index| {
                    Some(Entry {
                        at: at.get(index).integer()?,
                        kind: kinds[index],
                        state: states[index],
                        currency: currencies[index],
                        moved: moved.get(index).integer()?,
                        net: net.get(index).integer()?,
                        by: by.as_ref().map_or(Cell::Null, |by| by.get(index)),
                        method: methods.get(index).copied(),
                    })
                };
                (0..selected.len())
                    .try_for_each(|index| self.add(&entry(index).ok_or_else(|| group.invalid())?))
            }
        }
    }

    fn add(&mut self, entry: &Entry<'_>) -> Result<(), Error> {
        let group = self.group_of(entry)?;
        let net = i128::from(entry.net);
        group.net += net;
        group.paid += net.max(0);
        group.refunded -= net.min(0);
        match (entry.kind, entry.state) {
            (Kind::Payment, State::Paid) => group.paid_count += 1,
            (Kind::Payment, State::Failed) => group.failed_count += 1,
            (Kind::Payment, State::Closed) => group.closed_count += 1,
            (Kind::Payment | Kind::Finish, _) => {}
            (Kind::Share, _) => group.shared += i128::from(entry.moved),
            _ if net < 0 => group.refund_count += 1,
            _ => group.returned += i128::from(entry.moved),
        }
        Ok(())
    }

    fn group_of(&mut self, entry: &Entry<'_>) -> Result<&mut Group, Error> {
        let day = self.zone.day_of(entry.at);
        let (name, tags_unknown) = match (&self.by, entry.by) {
            (Some(GroupBy::Tag(_)), Cell::Null) => (None, true),
            (Some(GroupBy::Tag(tag)), tags) => {
                (tags.text().and_then(|it| tags::value_of(it, tag)), false)
            }
            (Some(GroupBy::Provider), channel) => {
                let provider = entry.method.and_then(|it| self.providers.of(channel.integer(), it));
                (provider.map(|it| Cow::Borrowed(&*it.id)), false)
            }
            (Some(GroupBy::Hour), _) => {
                (Some(Cow::Owned(format!("{:02}", self.zone.hour_of(entry.at)))), false)
            }
            (_, Cell::Integer(number)) => (Some(Cow::Owned(number.to_string())), false),
            (_, text) => (text.text().map(Cow::Borrowed), false),
        };
        let name = name.as_deref();
        let same = self.groups.list.get(self.last).is_some_and(|last| {
            (last.day, last.tags_unknown, last.group.as_deref()) == (day, tags_unknown, name)
                && last.currency.as_bytes() == entry.currency.bytes()
        });
        if !same {
            self.last = self.groups.index_of(day, entry.currency, name, tags_unknown)?;
        }
        Ok(&mut self.groups.list[self.last])
    }
}

impl Groups {
    /// Finds a group, or adds an empty one.
    fn index_of(
        &mut self,
        day: Day,
        currency: Currency,
        name: Option<&str>,
        tags_unknown: bool,
    ) -> Result<usize, Error> {
        let indexes = self.by_key.entry((day, currency, tags_unknown)).or_default();
        if let Some(known) = name.map_or(indexes.unnamed, |name| indexes.named.get(name).copied()) {
            return Ok(known);
        }
        let index = self.list.len();
        if index == GROUPS_MAX {
            return Err(Error::TooManyGroups);
        }
        match name {
            Some(name) => indexes.named.extend([(name.into(), index)]),
            None => indexes.unnamed = Some(index),
        }
        self.list.push(Group::empty(day, currency, name, tags_unknown));
        Ok(index)
    }
}

impl Group {
    fn empty(day: Day, currency: Currency, name: Option<&str>, tags_unknown: bool) -> Self {
        Self {
            day,
            currency: currency.to_string(),
            group: name.map(String::from),
            provider: None,
            tags_unknown,
            paid_count: 0,
            failed_count: 0,
            closed_count: 0,
            refund_count: 0,
            paid: 0,
            refunded: 0,
            net: 0,
            returned: 0,
            shared: 0,
        }
    }

    fn merge(&mut self, other: &Self) {
        self.paid_count += other.paid_count;
        self.failed_count += other.failed_count;
        self.closed_count += other.closed_count;
        self.refund_count += other.refund_count;
        self.paid += other.paid;
        self.refunded += other.refunded;
        self.net += other.net;
        self.returned += other.returned;
        self.shared += other.shared;
    }
}
