//! Lines packed in memory. They take about half the space of [`Line`]s, and own no allocations.

use crate::column::{Cell, Column, Scratch, put_digits};
use crate::{Kind, Line, Position, State};
use protocol::code::{Method, Reason, Scene};
use protocol::id::ShortText;
use protocol::message::RefundOrigin;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The most lines that a writer copies because a reader holds a snapshot.
pub(crate) const CHUNK_LINES: usize = 512;

/// Some lines, at least one.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    rows: Vec<Fixed>,
    /// For each row, its IDs and then its free texts.
    texts: Vec<u8>,
    pub(crate) at: RangeInclusive<u64>,
}

/// Rows whose texts are loaded in one short loop, so that their cache misses overlap.
const GATHERED: usize = 32;
const IDS: usize = 7;
const FREE_TEXTS: usize = 3;
const ORIGIN_SHIFT: u32 = 29;
const _: () = assert!(IDS * ShortText::MAX <= u8::MAX as usize);
const _: () = assert!(Column::ALL.len() <= ORIGIN_SHIFT as usize);
const _: () = assert!(RefundOrigin::ALL.len() < 1 << (u32::BITS - ORIGIN_SHIFT));

/// The fixed-size part of a line.
#[derive(Clone, Debug)]
struct Fixed {
    at: u64,
    created_at: u64,
    transaction_id: u64,
    amount: i64,
    moved: i64,
    net: i64,
    block: u64,
    /// The offset of the line's texts. The ends below are relative to it.
    start: u32,
    id_ends: [u8; IDS],
    free_ends: [u32; FREE_TEXTS],
    /// The receiver follows the free texts. A fourth end would enlarge every row.
    receiver_len: u8,
    /// A bit for each column. The top bits hold the origin, for which the row has no other room.
    nulls: u32,
    channel: u16,
    ordinal: u8,
    kind: Kind,
    state: State,
    reason: Reason,
    method: Method,
    scene: Scene,
    currency: [u8; 3],
}

/// Adds lines to the last chunk, and to new ones when that is full.
pub(crate) fn append(chunks: &mut Vec<Arc<Chunk>>, mut lines: &[Line]) {
    while let Some(first) = lines.first() {
        let Some(last) = chunks.last_mut().filter(|last| last.len() < CHUNK_LINES) else {
            let texts = Vec::with_capacity(chunks.last().map_or(0, |last| last.texts.len()));
            chunks.push(Arc::new(Chunk { rows: Vec::new(), texts, at: first.at..=first.at }));
            continue;
        };
        let last = Arc::make_mut(last);
        let room = CHUNK_LINES - last.len();
        // Once for a chunk, and again after each copy: doubling would overshoot.
        last.rows.reserve_exact(room);
        let (fitting, rest) = lines.split_at(room.min(lines.len()));
        fitting.iter().for_each(|line| last.push(line));
        if last.len() == CHUNK_LINES {
            last.texts.shrink_to_fit();
        }
        lines = rest;
    }
}

pub(crate) fn pack(lines: &[Line]) -> Vec<Arc<Chunk>> {
    let mut chunks = Vec::new();
    append(&mut chunks, lines);
    chunks
}

pub(crate) fn rows(chunks: &[Arc<Chunk>]) -> impl Iterator<Item = Row<'_>> {
    chunks.iter().flat_map(|chunk| (0..chunk.len()).map(|row| chunk.row(row)))
}

/// The columns in which these rows may differ, a bit each. Most columns have one value for a whole
/// page, and one pass over the rows costs less than one for each of them.
pub(crate) fn varying_columns(rows: &[Row<'_>]) -> u32 {
    let Some(first) = rows.first() else { return 0 };
    let compare = |row: &Row<'_>| {
        let (a, b) = (first.fixed, row.fixed);
        let same = [
            (Column::Kind, a.kind == b.kind),
            (Column::Ordinal, a.ordinal == b.ordinal),
            (Column::State, a.state == b.state),
            (Column::Reason, a.reason == b.reason),
            (Column::Method, a.method == b.method),
            (Column::Scene, a.scene == b.scene),
            (Column::Currency, a.currency == b.currency),
            (Column::Channel, a.channel == b.channel),
            (Column::Origin, (a.nulls ^ b.nulls) >> ORIGIN_SHIFT == 0),
        ];
        let same = same.iter().fold(0, |all, (it, is)| all | u32::from(*is) << *it as u32);
        !(same | a.nulls) | (a.nulls ^ b.nulls)
    };
    rows.iter().fold(0, |all, row| all | compare(row))
}

impl Chunk {
    /// Copies rows that lie all over the memory. Otherwise every column would miss the cache and
    /// the TLB for each of them.
    pub(crate) fn gather(rows: &[Row<'_>]) -> Self {
        let mut texts = Vec::with_capacity(rows.len() * size_of::<Fixed>());
        let mut fixed = Vec::with_capacity(rows.len());
        for rows in rows.chunks(GATHERED) {
            let first = fixed.len();
            fixed.extend(rows.iter().map(|row| row.fixed.clone()));
            let touch = |sum, it: &[u8]| sum | it[0] | it[it.len() / 2] | it[it.len() - 1];
            std::hint::black_box(rows.iter().map(|row| row.all_texts()).fold(0, touch));
            for (copy, row) in fixed[first..].iter_mut().zip(rows) {
                copy.start = texts.len().try_into().expect("a record's texts are bounded");
                texts.extend_from_slice(row.all_texts());
            }
        }
        Self { rows: fixed, texts, at: 0..=u64::MAX }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn row(&self, row: usize) -> Row<'_> {
        Row { fixed: &self.rows[row], chunk: self }
    }

    fn push(&mut self, line: &Line) {
        let mut texts = Packer { start: self.texts.len(), texts: &mut self.texts, nulls: 0, line };
        // In the order in which `Row::cell` numbers them.
        let id_ends = [
            texts.add(Column::MchId) as u8,
            texts.add_transaction_id() as u8,
            texts.add(Column::OutTradeNo) as u8,
            texts.add(Column::OutRefundNo) as u8,
            texts.add(Column::ChargeNo) as u8,
            texts.add(Column::RefundNo) as u8,
            texts.add(Column::ChannelRef) as u8,
        ];
        let free_ends =
            [texts.add(Column::Account), texts.add(Column::RefundReason), texts.add(Column::Tags)];
        let receiver_len = texts.add(Column::Receiver) - free_ends[FREE_TEXTS - 1];
        // Few lines have one, so its length is among the texts.
        texts.texts.extend(line.capture_ref.map(|it| it.len() as u8));
        texts.add(Column::CaptureRef);
        self.rows.push(Fixed {
            at: line.at,
            created_at: line.created_at,
            transaction_id: line.transaction_id.as_u64(),
            amount: line.amount,
            moved: line.moved,
            net: line.net,
            block: line.block.unwrap_or(0),
            start: texts.start as u32,
            id_ends,
            free_ends,
            receiver_len: receiver_len.try_into().expect("a record's texts are bounded"),
            nulls: texts.nulls
                | u32::from(line.origin.map_or(0, RefundOrigin::wire)) << ORIGIN_SHIFT
                | u32::from(line.channel.is_none()) << Column::Channel as u32
                | u32::from(line.block.is_none()) << Column::Block as u32,
            channel: line.channel.unwrap_or(0),
            ordinal: line.ordinal,
            kind: line.kind,
            state: line.state,
            reason: line.reason,
            method: line.method,
            scene: line.scene,
            currency: line.currency.bytes(),
        });
        assert!(u32::try_from(self.texts.len()).is_ok(), "a record's texts are bounded");
        self.at = line.at.min(*self.at.start())..=line.at.max(*self.at.end());
    }
}

/// Appends the texts of one line.
struct Packer<'a> {
    line: &'a Line,
    texts: &'a mut Vec<u8>,
    start: usize,
    nulls: u32,
}

impl Packer<'_> {
    /// Writes the digits in place: copying bytes that were just written singly stalls the processor.
    #[inline(always)]
    fn add_transaction_id(&mut self) -> u32 {
        self.texts.extend_from_slice(&Scratch::default());
        let digits = self.texts.last_chunk_mut().expect("they were just added");
        put_digits(self.line.transaction_id.as_u64(), digits);
        (self.texts.len() - self.start) as u32
    }

    /// Returns where the text ends. Inlined, so that the column is a constant.
    #[inline(always)]
    fn add(&mut self, column: Column) -> u32 {
        match self.line.cell(column, &mut Scratch::default()) {
            Cell::Text(text) => self.texts.extend_from_slice(text),
            _ => self.nulls |= 1 << column as u32,
        }
        (self.texts.len() - self.start) as u32
    }
}

/// A packed line.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    fixed: &'a Fixed,
    chunk: &'a Chunk,
}

impl<'a> Row<'a> {
    /// As [`Line::cell`], except that an open line has its `at`.
    #[inline(always)]
    pub(crate) fn cell(self, column: Column) -> Cell<'a> {
        let row = self.fixed;
        let word = |text: &'a str| Cell::Text(text.as_bytes());
        let (ids, free) = (&row.id_ends, &row.free_ends);
        match column {
            _ if row.nulls >> column as u32 & 1 == 1 => Cell::Null,
            Column::Kind => word(row.kind.name()),
            Column::At => Cell::Integer(row.at as i64),
            Column::CreatedAt => Cell::Integer(row.created_at as i64),
            Column::Ordinal => Cell::Integer(row.ordinal.into()),
            Column::State => word(row.state.name()),
            Column::Reason => word(row.reason.name()),
            Column::Method => word(row.method.name()),
            Column::Scene => word(row.scene.name()),
            Column::Origin => RefundOrigin::from_wire((row.nulls >> ORIGIN_SHIFT) as u8)
                .map_or(Cell::Null, |it| word(it.name())),
            Column::Currency => Cell::Text(&row.currency),
            Column::Amount => Cell::Integer(row.amount),
            Column::Moved => Cell::Integer(row.moved),
            Column::Net => Cell::Integer(row.net),
            Column::Channel => Cell::Integer(row.channel.into()),
            Column::Block => Cell::Integer(row.block as i64),
            Column::MchId => Cell::Text(self.mch_id()),
            Column::TransactionId => Cell::Text(self.text(ids[0], ids[1])),
            Column::OutTradeNo => Cell::Text(self.text(ids[1], ids[2])),
            Column::OutRefundNo => Cell::Text(self.text(ids[2], ids[3])),
            Column::ChargeNo => Cell::Text(self.text(ids[3], ids[4])),
            Column::RefundNo => Cell::Text(self.text(ids[4], ids[5])),
            Column::ChannelRef => Cell::Text(self.text(ids[5], ids[6])),
            Column::CaptureRef => {
                let at = free[2] + u32::from(row.receiver_len) + 1;
                Cell::Text(self.text(at, at + u32::from(self.text(at - 1, at)[0])))
            }
            Column::Account => Cell::Text(self.text(ids[IDS - 1], free[0])),
            Column::RefundReason => Cell::Text(self.text(free[0], free[1])),
            Column::Tags => Cell::Text(self.text(free[1], free[2])),
            Column::Receiver => {
                Cell::Text(self.text(free[2], free[2] + u32::from(row.receiver_len)))
            }
        }
    }

    pub(crate) fn mch_id(self) -> &'a [u8] {
        self.text(0_u8, self.fixed.id_ends[0])
    }

    pub(crate) fn kind(self) -> Kind {
        self.fixed.kind
    }

    pub(crate) fn state(self) -> State {
        self.fixed.state
    }

    pub(crate) fn position(self) -> Position {
        let Fixed { at, transaction_id, ordinal, .. } = *self.fixed;
        Position { at, transaction_id, ordinal }
    }

    pub(crate) fn line(self) -> Line {
        Line::from_cells(|column| self.cell(column)).expect("the cells are those of a line")
    }

    #[inline]
    fn all_texts(self) -> &'a [u8] {
        let end = self.fixed.free_ends[FREE_TEXTS - 1] + u32::from(self.fixed.receiver_len);
        match self.cell(Column::CaptureRef) {
            Cell::Text(text) => self.text(0_u8, end + 1 + text.len() as u32),
            _ => self.text(0_u8, end),
        }
    }

    #[inline(always)]
    fn text(self, from: impl Into<u32>, to: impl Into<u32>) -> &'a [u8] {
        let start = self.fixed.start as usize;
        &self.chunk.texts[start + from.into() as usize..start + to.into() as usize]
    }
}

#[cfg(test)]
impl Chunk {
    pub(crate) fn allocated(&self) -> usize {
        self.rows.capacity() * size_of::<Fixed>() + self.texts.capacity()
    }
}
