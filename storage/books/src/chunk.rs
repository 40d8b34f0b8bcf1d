//! Packs records in memory, in about half the space of [`BookRecord`]s and with no allocation each.

use crate::column::{Cell, Column, LastValues, Scratch, put_digits};
use crate::{BookRecord, Kind, Position, State};
use protocol::code::{Method, Reason, Scene};
use protocol::id::ShortText;
use protocol::message::RefundOrigin;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A chunk's capacity. It limits what the writer must copy while a reader holds a snapshot.
pub(crate) const CHUNK_RECORDS: usize = 512;

/// A non-empty batch of packed records.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    rows: Vec<FixedPart>,
    /// For each row, its IDs and then its free texts.
    texts: Vec<u8>,
    pub(crate) at: RangeInclusive<u64>,
}

/// How many rows' texts are prefetched in one short loop, so that their cache misses overlap.
const PREFETCH_ROWS: usize = 32;
const IDS: usize = 7;
const FREE_TEXTS: usize = 3;
const ORIGIN_SHIFT: u32 = 29;
const _: () = assert!(IDS * ShortText::MAX <= u8::MAX as usize);
const _: () = assert!(Column::ALL.len() <= ORIGIN_SHIFT as usize);
const _: () = assert!(RefundOrigin::ALL.len() < 1 << (u32::BITS - ORIGIN_SHIFT));

/// The fixed-size part of a record.
#[derive(Clone, Debug)]
struct FixedPart {
    at: u64,
    created_at: u64,
    transaction_id: u64,
    amount: i64,
    moved: i64,
    net: i64,
    block: u64,
    /// The offset of the record's texts. The ends below are relative to it.
    start: u32,
    id_ends: [u8; IDS],
    free_ends: [u32; FREE_TEXTS],
    /// The length of the receiver, which follows the free texts. A `u32` would enlarge every row.
    receiver_len: u8,
    /// One bit per column, set if it is null. To save space, the top bits hold the refund's origin.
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

/// Adds records to the last chunk, and to new ones when that is full.
pub(crate) fn append(chunks: &mut Vec<Arc<Chunk>>, mut records: &[BookRecord]) {
    while let Some(first) = records.first() {
        let Some(last) = chunks.last_mut().filter(|last| last.len() < CHUNK_RECORDS) else {
            let texts = Vec::with_capacity(chunks.last().map_or(0, |last| last.texts.len()));
            chunks.push(Arc::new(Chunk { rows: Vec::new(), texts, at: first.at..=first.at }));
            continue;
        };
        let last = Arc::make_mut(last);
        let space = CHUNK_RECORDS - last.len();
        // This allocates once per chunk and once after each copy. Doubling would overshoot.
        last.rows.reserve_exact(space);
        let (fitting, rest) = records.split_at(space.min(records.len()));
        fitting.iter().for_each(|record| last.push(record));
        if last.len() == CHUNK_RECORDS {
            last.texts.shrink_to_fit();
        }
        records = rest;
    }
}

pub(crate) fn pack(records: &[BookRecord]) -> Vec<Arc<Chunk>> {
    let mut chunks = Vec::new();
    append(&mut chunks, records);
    chunks
}

pub(crate) fn rows(chunks: &[Arc<Chunk>]) -> impl Iterator<Item = Row<'_>> {
    chunks.iter().flat_map(|chunk| (0..chunk.len()).map(|row| chunk.row(row)))
}

/// Returns a bit mask of the columns in which these rows may differ. Most columns are constant
/// within a page, and one pass over the rows costs less than one pass per column.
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
    /// Copies scattered rows into contiguous memory. Otherwise encoding would miss the cache and
    /// the TLB for every row of every column.
    pub(crate) fn gather(rows: &[Row<'_>]) -> Self {
        let mut texts = Vec::with_capacity(rows.len() * size_of::<FixedPart>());
        let mut fixed = Vec::with_capacity(rows.len());
        for rows in rows.chunks(PREFETCH_ROWS) {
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

    fn push(&mut self, record: &BookRecord) {
        let mut texts =
            Packer { start: self.texts.len(), texts: &mut self.texts, nulls: 0, record };
        // The order must match the indexes in `Row::cell`.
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
        // Few records have a `capture_ref`, so its length is stored with the texts.
        texts.texts.extend(record.capture_ref.map(|it| it.len() as u8));
        texts.add(Column::CaptureRef);
        self.rows.push(FixedPart {
            at: record.at,
            created_at: record.created_at,
            transaction_id: record.transaction_id.as_u64(),
            amount: record.amount,
            moved: record.moved,
            net: record.net,
            block: record.block.unwrap_or(0),
            start: texts.start as u32,
            id_ends,
            free_ends,
            receiver_len: receiver_len.try_into().expect("a record's texts are bounded"),
            nulls: texts.nulls
                | u32::from(record.origin.map_or(0, RefundOrigin::wire)) << ORIGIN_SHIFT
                | u32::from(record.channel.is_none()) << Column::Channel as u32
                | u32::from(record.block.is_none()) << Column::Block as u32,
            channel: record.channel.unwrap_or(0),
            ordinal: record.ordinal,
            kind: record.kind,
            state: record.state,
            reason: record.reason,
            method: record.method,
            scene: record.scene,
            currency: record.currency.bytes(),
        });
        assert!(u32::try_from(self.texts.len()).is_ok(), "a record's texts are bounded");
        self.at = record.at.min(*self.at.start())..=record.at.max(*self.at.end());
    }
}

/// Appends the texts of one record.
struct Packer<'a> {
    record: &'a BookRecord,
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
        put_digits(self.record.transaction_id.as_u64(), digits);
        (self.texts.len() - self.start) as u32
    }

    /// Appends a column's text and returns its end. Inlined, so that the column is a constant.
    #[inline(always)]
    fn add(&mut self, column: Column) -> u32 {
        match self.record.cell(column, &mut Scratch::default()) {
            Cell::Text(text) => self.texts.extend_from_slice(text),
            _ => self.nulls |= 1 << column as u32,
        }
        (self.texts.len() - self.start) as u32
    }
}

/// A packed record.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    fixed: &'a FixedPart,
    chunk: &'a Chunk,
}

impl<'a> Row<'a> {
    /// As [`BookRecord::cell`], except that `at` is not null for an open record.
    #[inline(always)]
    pub(crate) fn cell(self, column: Column) -> Cell<'a> {
        let row = self.fixed;
        let name = |text: &'a str| Cell::Text(text.as_bytes());
        let (ids, free) = (&row.id_ends, &row.free_ends);
        match column {
            _ if row.nulls >> column as u32 & 1 == 1 => Cell::Null,
            Column::Kind => name(row.kind.name()),
            Column::At => Cell::Integer(row.at as i64),
            Column::CreatedAt => Cell::Integer(row.created_at as i64),
            Column::Ordinal => Cell::Integer(row.ordinal.into()),
            Column::State => name(row.state.name()),
            Column::Reason => name(row.reason.name()),
            Column::Method => name(row.method.name()),
            Column::Scene => name(row.scene.name()),
            Column::Origin => RefundOrigin::from_wire((row.nulls >> ORIGIN_SHIFT) as u8)
                .map_or(Cell::Null, |it| name(it.name())),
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
        let FixedPart { at, transaction_id, ordinal, .. } = *self.fixed;
        Position { at, transaction_id, ordinal }
    }

    pub(crate) fn record(self) -> BookRecord {
        BookRecord::from_cells(|column| self.cell(column), &mut LastValues::default())
            .expect("the cells are those of a line")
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
        self.rows.capacity() * size_of::<FixedPart>() + self.texts.capacity()
    }
}
