//! Applies a filter to one run of records: a row group of a file, or a chunk in memory.
//!
//! In a file, the search checks the footer, then the Bloom filters, then one column at a time. Each
//! column is read only for the rows that still match.

use crate::books::StoredFile;
use crate::chunk::Chunk;
use crate::column::{Cell, Column};
use crate::filter::{is_of_account, tries_of};
use crate::format::{Cells, FileData, Needle, RowGroup, RowGroupIndex};
use crate::{BookRecord, Error, Filter, Position, StateFilter, Tags, tags};
use protocol::channel::is_part_of_card_ref;
use protocol::code::Method;
use protocol::id::TransactionId;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The records that one step of a search reads.
#[derive(Clone)]
pub(crate) enum Run {
    Memory(Arc<Chunk>),
    File {
        file: Arc<StoredFile>,
        group: usize,
        /// The open file, if the writer may replace it during the search.
        handle: Option<Arc<FileData>>,
    },
}

/// A run, ready to be read.
pub(crate) enum Rows<'a> {
    Memory(&'a Chunk),
    File(RowGroup<'a>),
}

impl Run {
    /// The earliest and the latest `time_range`.
    pub(crate) fn time_range(&self) -> &RangeInclusive<u64> {
        match self {
            Self::Memory(chunk) => &chunk.at,
            Self::File { file, group, .. } => &file.index.groups[*group].at,
        }
    }

    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(Rows<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        match self {
            Self::Memory(chunk) => read(Rows::Memory(chunk)),
            Self::File { file, group, handle: Some(data) } => {
                read(Rows::File(file.index.group(*group, data)))
            }
            Self::File { file, group, handle: None } => {
                read(Rows::File(file.index.group(*group, &file.open()?)))
            }
        }
    }
}

impl Rows<'_> {
    pub(crate) fn records(&self, rows: &[usize]) -> Result<Vec<BookRecord>, Error> {
        match self {
            Self::Memory(chunk) => Ok(rows.iter().map(|row| chunk.row(*row).record()).collect()),
            Self::File(group) => group.records(rows),
        }
    }

    /// Calls `each` for these rows' records, without their tags.
    pub(crate) fn each_without_tags(
        &self,
        rows: &[usize],
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), Error> {
        match self {
            Self::Memory(chunk) => {
                for row in rows {
                    each(&BookRecord { tags: None, ..chunk.row(*row).record() });
                }
                Ok(())
            }
            Self::File(group) => group.each_record(rows, Some(Column::Tags), |it| each(&it)),
        }
    }

    pub(crate) fn tags(&self, rows: &[usize]) -> Result<Vec<Option<Tags>>, Error> {
        let read = |cell: Cell<'_>| cell.text().map(Tags::from_stored);
        Ok(match self {
            Self::Memory(chunk) => {
                rows.iter().map(|row| read(chunk.row(*row).cell(Column::Tags))).collect()
            }
            Self::File(group) => {
                let cells = group.cells(Column::Tags, rows)?;
                (0..rows.len()).map(|index| read(cells.get(index))).collect()
            }
        })
    }

    pub(crate) fn positions(&self, rows: &[usize]) -> Result<Vec<Position>, Error> {
        let group = match self {
            Self::Memory(chunk) => {
                return Ok(rows.iter().map(|row| chunk.row(*row).position()).collect());
            }
            Self::File(group) => group,
        };
        let at = group.cells(Column::At, rows)?;
        let ids = group.cells(Column::TransactionId, rows)?;
        let ordinals = group.cells(Column::Ordinal, rows)?;
        let position = |index| {
            Some(Position {
                at: at.get(index).integer()?,
                transaction_id: ids.get(index).value::<TransactionId>()?.as_u64(),
                ordinal: ordinals.get(index).integer()?,
            })
        };
        (0..rows.len()).map(|index| position(index).ok_or_else(|| group.invalid())).collect()
    }
}

/// A filter, together with its translation into conditions on columns.
pub(crate) struct Search {
    /// The filter. Its `from` and `to` may be narrowed during the search.
    pub(crate) filter: Filter,
    /// Conditions, each met if one of its columns has its text. The most selective come first.
    texts: Vec<Vec<(Column, Needle)>>,
    /// Whether a record that might have matched had unknown tags.
    pub(crate) tags_missing: bool,
}

impl Search {
    pub(crate) fn new(filter: &Filter) -> Self {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.map(|value| value.to_string())
        }
        let state = match filter.state {
            Some(StateFilter::Only(state)) => Some(state.name()),
            Some(StateFilter::Open) | None => None,
        };
        let texts: [(&'static [Column], _); _] = [
            (&[Column::MchId], text(filter.mch)),
            (&[Column::TransactionId], text(filter.transaction_id)),
            (&[Column::OutRefundNo], text(filter.out_refund_no)),
            (&[Column::OutTradeNo], text(filter.out_trade_no)),
            (&ID_COLUMNS[..4], text(filter.reference)),
            (ID_COLUMNS, text(filter.any_id)),
            (&[Column::Kind], text(filter.kind.map(|kind| kind.name()))),
            (&[Column::State], text(state)),
            (&[Column::Currency], text(filter.currency)),
            (&[Column::Method], text(filter.method.map(|method| method.name()))),
            (&[Column::Scene], text(filter.scene.map(|scene| scene.name()))),
            (&[Column::Method], text(filter.card_ref.map(|_| Method::Card.name()))),
        ];
        let texts = texts.into_iter().filter_map(|(columns, text)| {
            let text = text?;
            let link = filter.any_id.filter(|_| columns == ID_COLUMNS);
            let tries = link.into_iter().flat_map(tries_of);
            let tries = tries.map(|id| (Column::OutTradeNo, Needle::new(&id)));
            Some(columns.iter().map(|it| (*it, Needle::new(&text))).chain(tries).collect())
        });
        Self { filter: filter.clone(), texts: texts.collect(), tags_missing: false }
    }

    /// Whether this time range overlaps the filter's.
    pub(crate) fn overlaps(&self, at: &RangeInclusive<u64>) -> bool {
        self.filter.from.is_none_or(|from| *at.end() >= from)
            && self.filter.to.is_none_or(|to| *at.start() < to)
    }

    /// Returns `false` if the cached index shows that no record in the row group matches.
    pub(crate) fn may_match(&self, group: &RowGroupIndex) -> bool {
        self.overlaps(&group.at)
            && self.filter.account.as_deref().is_none_or(|it| group.may_have_account(it))
            && self.texts.iter().all(|either| {
                either.iter().any(|(column, needle)| group.may_match(*column, &needle.text))
            })
    }

    /// Returns the matching records of a run.
    pub(crate) fn records(&mut self, run: &Run) -> Result<Vec<BookRecord>, Error> {
        run.read(|rows| rows.records(&self.select(&rows)?))
    }

    /// Returns the matching rows, ascending. The view has already chosen open or final records.
    pub(crate) fn select(&mut self, run: &Rows<'_>) -> Result<Vec<usize>, Error> {
        let (rows, at) = match run {
            Rows::Memory(chunk) => (Some(self.select_in_memory(chunk)), &chunk.at),
            Rows::File(group) => (self.select_by_texts(group)?, &group.index.at),
        };
        let Some(mut rows) = rows else { return Ok(Vec::new()) };
        let filter = &self.filter;
        if let Some(part) = filter.card_ref {
            let columns = [Column::ChannelRef, Column::CaptureRef];
            retain_by_either(run, &mut rows, columns, |it| is_part_of_card_ref(part.as_str(), it))?;
        }
        if let Some(end) = filter.id_suffix {
            let columns = [Column::TransactionId, Column::ChannelRef];
            retain_by_either(run, &mut rows, columns, |it| it.ends_with(end.as_str()))?;
        }
        let mut narrow = |column, passes: &mut dyn FnMut(Cell<'_>) -> bool| {
            match run {
                Rows::Memory(chunk) => rows.retain(|row| passes(chunk.row(*row).cell(column))),
                Rows::File(group) => {
                    let cells = group.cells(column, &rows)?;
                    retain_by_index(&mut rows, |index| passes(cells.get(index)));
                }
            }
            Ok::<_, Error>(())
        };
        if let Some(account) = &filter.account {
            narrow(
                Column::Account,
                &mut |cell| matches!(cell, Cell::Text(text) if is_of_account(text, account)),
            )?;
        }
        let span = filter.from.unwrap_or(0)..filter.to.unwrap_or(u64::MAX);
        if !(span.contains(at.start()) && span.contains(at.end())) {
            narrow(Column::At, &mut |at| at.integer().is_some_and(|at: u64| span.contains(&at)))?;
        }
        if filter.channel.is_some() {
            narrow(Column::Channel, &mut |channel| channel.integer() == filter.channel)?;
        }
        for (column, min, max) in [
            (Column::Amount, filter.amount_min, filter.amount_max),
            (Column::Moved, filter.moved_min, filter.moved_max),
        ] {
            if min.or(max).is_some() {
                let amounts = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
                narrow(column, &mut |it| {
                    it.integer().is_some_and(|it: i64| amounts.contains(&it))
                })?;
            }
        }
        for (column, wanted) in
            [(Column::Amount, filter.amount_decimal), (Column::Moved, filter.moved_decimal)]
        {
            let (Some(wanted), mut amounts) = (wanted, Vec::new()) else { continue };
            narrow(column, &mut |it| {
                let minor = it.integer().filter(|minor| wanted.may_equal(*minor));
                amounts.extend(minor);
                minor.is_some()
            })?;
            let mut amounts = amounts.into_iter();
            narrow(Column::Currency, &mut |it| {
                amounts.next().zip(it.value()).is_some_and(|(minor, it)| wanted.equals(minor, it))
            })?;
        }
        if !filter.tags.is_empty() {
            narrow(Column::Tags, &mut |cell| {
                self.tags_missing |= cell == Cell::Null;
                let value = |name| tags::value_of(cell.text()?, name);
                filter.tags.iter().all(|(name, wanted)| value(name).is_some_and(|it| it == *wanted))
            })?;
        }
        Ok(rows)
    }

    /// The rows that have the wanted texts.
    fn select_in_memory(&self, chunk: &Chunk) -> Vec<usize> {
        let mut rows = Vec::from_iter(0..chunk.len());
        for either in &self.texts {
            rows.retain(|row| {
                let row = chunk.row(*row);
                either.iter().any(|(column, needle)| row.cell(*column) == Cell::Text(&needle.text))
            });
        }
        rows
    }

    /// Returns the rows with the wanted texts, or `None` if the metadata alone rules them all out.
    fn select_by_texts(&mut self, group: &RowGroup<'_>) -> Result<Option<Vec<usize>>, Error> {
        let mut candidates = Vec::with_capacity(self.texts.len());
        for either in &mut self.texts {
            let mut possible = Vec::new();
            for (column, needle) in either {
                if group.may_contain(*column, needle)? {
                    possible.push((*column, Cell::Text(&needle.text)));
                }
            }
            if possible.is_empty() {
                return Ok(None);
            }
            candidates.push(possible);
        }
        if let Some(account) = &self.filter.account
            && !group.may_have_account(account)?
        {
            return Ok(None);
        }
        let mut rows = Vec::from_iter(0..group.index.rows);
        for possible in candidates {
            let columns = possible.iter().map(|(column, _)| group.cells(*column, &rows));
            let columns: Vec<Cells> = columns.collect::<Result<_, _>>()?;
            retain_by_index(&mut rows, |index| {
                columns.iter().zip(&possible).any(|(cells, (_, text))| cells.get(index) == *text)
            });
        }
        Ok(Some(rows))
    }
}

/// Keeps the rows in which the text of either column passes.
fn retain_by_either(
    run: &Rows<'_>,
    rows: &mut Vec<usize>,
    columns: [Column; 2],
    passes: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    let has_it = |cell: Cell<'_>| cell.text().is_some_and(&passes);
    match run {
        Rows::Memory(chunk) => {
            rows.retain(|row| columns.iter().any(|it| has_it(chunk.row(*row).cell(*it))));
        }
        Rows::File(group) => {
            let cells = [group.cells(columns[0], rows)?, group.cells(columns[1], rows)?];
            retain_by_index(rows, |index| cells.iter().any(|it| has_it(it.get(index))));
        }
    }
    Ok(())
}

fn retain_by_index(rows: &mut Vec<usize>, mut keep: impl FnMut(usize) -> bool) {
    let mut indexes = 0..;
    rows.retain(|_| indexes.next().is_some_and(&mut keep));
}

/// The columns that hold IDs. The query parameter `ref` searches only the first four.
const ID_COLUMNS: &[Column] = &[
    Column::ChannelRef,
    Column::CaptureRef,
    Column::ChargeNo,
    Column::RefundNo,
    Column::OutTradeNo,
    Column::OutRefundNo,
    Column::TransactionId,
];
