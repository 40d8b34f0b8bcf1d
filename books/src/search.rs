//! Applies a filter to one run of lines: a row group of a file, or a chunk in memory.
//!
//! In a file it asks the footer first, then the Bloom filters, then one column after the other,
//! each only for the rows that are left.

use crate::books::Stored;
use crate::chunk::Chunk;
use crate::column::{Cell, Column};
use crate::filter::is_of_account;
use crate::format::{Cells, Data, Needle, RowGroup, RowGroupIndex};
use crate::{Error, Filter, Line, Position, States, Tags, tags};
use protocol::channel::is_part_of_card_ref;
use protocol::code::Method;
use protocol::id::TransactionId;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The lines that one step of a search reads.
#[derive(Clone)]
pub(crate) enum Run {
    Memory(Arc<Chunk>),
    File {
        file: Arc<Stored>,
        group: usize,
        /// Kept open if the writer may replace the file meanwhile.
        held: Option<Arc<Data>>,
    },
}

/// A run, ready to be read.
pub(crate) enum Rows<'a> {
    Memory(&'a Chunk),
    File(RowGroup<'a>),
}

impl Run {
    /// The earliest and the latest `at`.
    pub(crate) fn at(&self) -> &RangeInclusive<u64> {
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
            Self::File { file, group, held: Some(data) } => {
                read(Rows::File(file.index.group(*group, data)))
            }
            Self::File { file, group, held: None } => {
                read(Rows::File(file.index.group(*group, &file.open()?)))
            }
        }
    }
}

impl Rows<'_> {
    pub(crate) fn lines(&self, rows: &[usize]) -> Result<Vec<Line>, Error> {
        match self {
            Self::Memory(chunk) => Ok(rows.iter().map(|row| chunk.row(*row).line()).collect()),
            Self::File(group) => group.lines(rows),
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
                (0..rows.len()).map(|place| read(cells.get(place))).collect()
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
        let position = |place| {
            Some(Position {
                at: at.get(place).integer()?,
                transaction_id: ids.get(place).value::<TransactionId>()?.as_u64(),
                ordinal: ordinals.get(place).integer()?,
            })
        };
        (0..rows.len()).map(|place| position(place).ok_or_else(|| group.invalid())).collect()
    }
}

/// A filter, and the same as conditions on columns.
pub(crate) struct Search {
    /// Its `from` and `to` may be narrowed during the search.
    pub(crate) filter: Filter,
    /// Each is a text that one of the columns must have. The most telling come first.
    texts: Vec<(&'static [Column], Needle)>,
    /// A line that might have passed had unknown tags.
    pub(crate) tags_missing: bool,
}

impl Search {
    pub(crate) fn new(filter: &Filter) -> Self {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.map(|value| value.to_string())
        }
        let state = match filter.state {
            Some(States::Only(state)) => Some(state.name()),
            Some(States::Open) | None => None,
        };
        let texts: [(&'static [Column], _); _] = [
            (&[Column::MchId], text(filter.mch)),
            (&[Column::TransactionId], text(filter.transaction_id)),
            (&[Column::OutRefundNo], text(filter.out_refund_no)),
            (&[Column::OutTradeNo], text(filter.out_trade_no)),
            (&NUMBERS[..4], text(filter.reference)),
            (NUMBERS, text(filter.number)),
            (&[Column::Kind], text(filter.kind.map(|kind| kind.name()))),
            (&[Column::State], text(state)),
            (&[Column::Currency], text(filter.currency)),
            (&[Column::Method], text(filter.method.map(|method| method.name()))),
            (&[Column::Method], text(filter.card_ref.map(|_| Method::Card.name()))),
        ];
        let texts =
            texts.into_iter().filter_map(|(columns, text)| Some((columns, Needle::new(&text?))));
        Self { filter: filter.clone(), texts: texts.collect(), tags_missing: false }
    }

    /// `false`: no line between these times passes.
    pub(crate) fn overlaps(&self, at: &RangeInclusive<u64>) -> bool {
        self.filter.from.is_none_or(|from| *at.end() >= from)
            && self.filter.to.is_none_or(|to| *at.start() < to)
    }

    /// `false`: the footer shows that no line of the row group passes.
    pub(crate) fn admits(&self, group: &RowGroupIndex) -> bool {
        self.overlaps(&group.at)
            && self.texts.iter().all(|(columns, needle)| {
                columns.iter().any(|column| group.admits(*column, &needle.text))
            })
    }

    /// The lines of a run that pass.
    pub(crate) fn lines(&mut self, run: &Run) -> Result<Vec<Line>, Error> {
        run.read(|rows| rows.lines(&self.select(&rows)?))
    }

    /// The rows that pass, in rising order. The view has chosen between open and final lines.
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
                    retain_by_place(&mut rows, |place| passes(cells.get(place)));
                }
            }
            Ok::<_, Error>(())
        };
        let span = filter.from.unwrap_or(0)..filter.to.unwrap_or(u64::MAX);
        if !(span.contains(at.start()) && span.contains(at.end())) {
            narrow(Column::At, &mut |at| at.integer().is_some_and(|at: u64| span.contains(&at)))?;
        }
        if filter.channel.is_some() {
            narrow(Column::Channel, &mut |channel| channel.integer() == filter.channel)?;
        }
        if let Some(account) = &filter.account {
            narrow(Column::Account, &mut |it| {
                it.text().is_some_and(|it| is_of_account(it, account))
            })?;
        }
        for (column, least, most) in [
            (Column::Amount, filter.amount_min, filter.amount_max),
            (Column::Moved, filter.moved_min, filter.moved_max),
        ] {
            if least.or(most).is_some() {
                let amounts = least.unwrap_or(i64::MIN)..=most.unwrap_or(i64::MAX);
                narrow(column, &mut |it| {
                    it.integer().is_some_and(|it: i64| amounts.contains(&it))
                })?;
            }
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
        for (columns, needle) in &self.texts {
            let wanted = Cell::Text(&needle.text);
            rows.retain(|row| columns.iter().any(|it| chunk.row(*row).cell(*it) == wanted));
        }
        rows
    }

    /// `None`: no row is left, and no column had to be read to know it.
    fn select_by_texts(&mut self, group: &RowGroup<'_>) -> Result<Option<Vec<usize>>, Error> {
        let mut likely = Vec::with_capacity(self.texts.len());
        for (columns, needle) in &mut self.texts {
            let mut left = Vec::new();
            for &column in *columns {
                left.extend(group.may_hold(column, needle)?.then_some(column));
            }
            if left.is_empty() {
                return Ok(None);
            }
            likely.push((left, Cell::Text(&needle.text)));
        }
        let mut rows = Vec::from_iter(0..group.index.rows);
        for (columns, wanted) in likely {
            let columns = columns.into_iter().map(|column| group.cells(column, &rows));
            let columns: Vec<Cells> = columns.collect::<Result<_, _>>()?;
            retain_by_place(&mut rows, |place| columns.iter().any(|it| it.get(place) == wanted));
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
            retain_by_place(rows, |place| cells.iter().any(|it| has_it(it.get(place))));
        }
    }
    Ok(())
}

fn retain_by_place(rows: &mut Vec<usize>, mut stays: impl FnMut(usize) -> bool) {
    let mut places = 0..;
    rows.retain(|_| places.next().is_some_and(&mut stays));
}

/// The columns of `number`. The first four are those of `ref`.
const NUMBERS: &[Column] = &[
    Column::ChannelRef,
    Column::CaptureRef,
    Column::ChargeNo,
    Column::RefundNo,
    Column::OutTradeNo,
    Column::OutRefundNo,
    Column::TransactionId,
];
