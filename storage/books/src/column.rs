//! The columns of the books: the one table from which Parquet and CSV are written and read.
//!
//! Columns are only ever added, at the end.

use crate::record::FromText;
use crate::{BookRecord, Kind, State, Tags};
use protocol::code::{Method, Reason, Scene};
use protocol::id::MchId;
use protocol::money::Currency;
use std::sync::Arc;

/// The type of a column's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnType {
    /// Unix milliseconds.
    Time,
    /// An amount, or a small number.
    Integer,
    /// A name from a short list, such as a state or a currency.
    Enum,
    /// An ID by which records are looked up. It is stored as text, with a Bloom filter.
    Id,
    /// Any text.
    Text,
}

impl ColumnType {
    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Self::Time | Self::Integer)
    }
}

macro_rules! columns {
    ($($column:ident $name:literal $holds:ident $nullable:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Column { $($column,)* }

        impl Column {
            pub(crate) const ALL: &'static [Self] = &[$(Self::$column,)*];

            pub(crate) fn name(self) -> &'static str {
                match self { $(Self::$column => $name,)* }
            }

            /// Compiles `work` once per column, so that its loops need not branch on the column.
            #[inline(always)]
            pub(crate) fn specialize(self, work: impl FnOnce(Self)) {
                match self { $(Self::$column => work(Self::$column),)* }
            }

            pub(crate) fn holds(self) -> ColumnType {
                match self { $(Self::$column => ColumnType::$holds,)* }
            }

            pub(crate) fn is_nullable(self) -> bool {
                match self { $(Self::$column => $nullable,)* }
            }
        }
    };
}

columns! {
    Kind "kind" Enum false,
    // This is null only in an export of open records.
    At "at" Time true,
    CreatedAt "created_at" Time false,
    TransactionId "transaction_id" Id false,
    Ordinal "ordinal" Integer false,
    MchId "mch_id" Text false,
    OutTradeNo "out_trade_no" Id false,
    OutRefundNo "out_refund_no" Id true,
    State "state" Enum false,
    Reason "reason" Enum false,
    Method "method" Enum false,
    Scene "scene" Enum false,
    Currency "currency" Enum false,
    Amount "amount" Integer false,
    Moved "moved" Integer false,
    Net "net" Integer false,
    Channel "channel" Integer true,
    Account "account" Text true,
    ChargeNo "charge_no" Id true,
    RefundNo "refund_no" Id true,
    ChannelRef "channel_ref" Id true,
    RefundReason "refund_reason" Text true,
    Tags "tags" Text true,
    Block "block" Integer true,
    Receiver "receiver" Text true,
    CaptureRef "capture_ref" Id true,
    Origin "origin" Enum true,
}

/// How many columns every release has. Later ones are null in files that lack them.
pub(crate) const FIRST_COLUMNS: usize = Column::Block as usize + 1;

/// One value of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cell<'a> {
    Null,
    Integer(i64),
    /// UTF-8.
    Text(&'a [u8]),
}

impl<'a> Cell<'a> {
    pub(crate) fn integer<T: TryFrom<i64>>(self) -> Option<T> {
        if let Self::Integer(value) = self { value.try_into().ok() } else { None }
    }

    pub(crate) fn text(self) -> Option<&'a str> {
        if let Self::Text(bytes) = self { str::from_utf8(bytes).ok() } else { None }
    }

    pub(crate) fn value<T: FromText>(self) -> Option<T> {
        T::from_text(self.text()?)
    }

    /// As [`Self::value`], but a repeated entry of a dictionary is not parsed again.
    #[inline]
    fn repeated<T: FromText + Clone>(self, last: &mut Last<'a, T>) -> Option<T> {
        let Self::Text(text) = self else { return None };
        if last.as_ref().is_none_or(|it| !std::ptr::eq(it.0, text)) {
            *last = Some((text, self.value()?));
        }
        last.as_ref().map(|it| it.1.clone())
    }

    /// `Some(None)` for null; `None` if `read` fails.
    pub(crate) fn nullable<T>(self, read: impl FnOnce(Self) -> Option<T>) -> Option<Option<T>> {
        if self == Self::Null { Some(None) } else { read(self).map(Some) }
    }
}

/// The previous record's values in the columns with a dictionary. Most records repeat them.
#[derive(Default)]
pub(crate) struct LastValues<'a> {
    kind: Last<'a, Kind>,
    mch_id: Last<'a, MchId>,
    state: Last<'a, State>,
    reason: Last<'a, Reason>,
    method: Last<'a, Method>,
    scene: Last<'a, Scene>,
    currency: Last<'a, Currency>,
    account: Last<'a, Arc<str>>,
}

/// A text, and the value that was parsed from it.
type Last<'a, T> = Option<(&'a [u8], T)>;

/// A buffer for the decimal digits of a transaction ID.
pub(crate) type Scratch = [u8; 18];

/// Writes the 18 digits of a transaction ID, in three groups whose divisions run in parallel.
#[inline]
pub(crate) fn put_digits(id: u64, digits: &mut Scratch) {
    let groups = [id / 1_000_000_000_000, id / 1_000_000 % 1_000_000, id % 1_000_000];
    for (group, digits) in groups.into_iter().zip(digits.as_chunks_mut::<6>().0) {
        let mut rest = group as u32;
        for digit in digits.iter_mut().rev() {
            (*digit, rest) = (b'0' + (rest % 10) as u8, rest / 10);
        }
    }
}

impl BookRecord {
    #[inline(always)]
    pub(crate) fn cell<'a>(&'a self, column: Column, scratch: &'a mut Scratch) -> Cell<'a> {
        let name = |text: &'a str| Cell::Text(text.as_bytes());
        let text = |text: Option<&'a [u8]>| text.map_or(Cell::Null, Cell::Text);
        let integer = |value: Option<u64>| value.map_or(Cell::Null, |it| Cell::Integer(it as i64));
        match column {
            Column::Kind => name(self.kind.name()),
            Column::At => integer(self.state.is_final().then_some(self.at)),
            Column::CreatedAt => integer(Some(self.created_at)),
            Column::TransactionId => {
                put_digits(self.transaction_id.as_u64(), scratch);
                Cell::Text(scratch)
            }
            Column::Ordinal => Cell::Integer(self.ordinal.into()),
            Column::MchId => Cell::Text(self.mch_id.as_bytes()),
            Column::OutTradeNo => Cell::Text(self.out_trade_no.as_bytes()),
            Column::OutRefundNo => text(self.out_refund_no.as_ref().map(|it| it.as_bytes())),
            Column::State => name(self.state.name()),
            Column::Reason => name(self.reason.name()),
            Column::Method => name(self.method.name()),
            Column::Scene => name(self.scene.name()),
            Column::Currency => name(self.currency.as_str()),
            Column::Amount => Cell::Integer(self.amount),
            Column::Moved => Cell::Integer(self.moved),
            Column::Net => Cell::Integer(self.net),
            Column::Channel => integer(self.channel.map(Into::into)),
            Column::Account => text(self.account.as_deref().map(str::as_bytes)),
            Column::ChargeNo => text(self.charge_no.as_ref().map(|it| it.as_bytes())),
            Column::RefundNo => text(self.refund_no.as_ref().map(|it| it.as_bytes())),
            Column::ChannelRef => text(self.channel_ref.as_ref().map(|it| it.as_bytes())),
            Column::CaptureRef => text(self.capture_ref.as_ref().map(|it| it.as_bytes())),
            Column::RefundReason => text(self.refund_reason.as_deref().map(str::as_bytes)),
            Column::Tags => text(self.tags.as_ref().map(|tags| tags.as_json().as_bytes())),
            Column::Block => integer(self.block),
            Column::Origin => self.origin.map_or(Cell::Null, |it| name(it.name())),
            Column::Receiver => text(self.receiver.as_deref().map(str::as_bytes)),
        }
    }

    /// Builds a record from its cells, or returns `None` if one is invalid.
    pub(crate) fn from_cells<'a>(
        cell: impl Fn(Column) -> Cell<'a>,
        last: &mut LastValues<'a>,
    ) -> Option<Self> {
        Some(Self {
            kind: cell(Column::Kind).repeated(&mut last.kind)?,
            at: cell(Column::At).integer()?,
            created_at: cell(Column::CreatedAt).integer()?,
            transaction_id: cell(Column::TransactionId).value()?,
            ordinal: cell(Column::Ordinal).integer()?,
            mch_id: cell(Column::MchId).repeated(&mut last.mch_id)?,
            out_trade_no: cell(Column::OutTradeNo).value()?,
            out_refund_no: cell(Column::OutRefundNo).nullable(Cell::value)?,
            state: cell(Column::State).repeated(&mut last.state)?,
            reason: cell(Column::Reason).repeated(&mut last.reason)?,
            method: cell(Column::Method).repeated(&mut last.method)?,
            scene: cell(Column::Scene).repeated(&mut last.scene)?,
            currency: cell(Column::Currency).repeated(&mut last.currency)?,
            amount: cell(Column::Amount).integer()?,
            moved: cell(Column::Moved).integer()?,
            net: cell(Column::Net).integer()?,
            channel: cell(Column::Channel).nullable(Cell::integer)?,
            account: cell(Column::Account).nullable(|it| it.repeated(&mut last.account))?,
            charge_no: cell(Column::ChargeNo).nullable(Cell::value)?,
            refund_no: cell(Column::RefundNo).nullable(Cell::value)?,
            channel_ref: cell(Column::ChannelRef).nullable(Cell::value)?,
            capture_ref: cell(Column::CaptureRef).nullable(Cell::value)?,
            refund_reason: cell(Column::RefundReason).nullable(Cell::value)?,
            tags: cell(Column::Tags).nullable(|tags| tags.text().map(Tags::from_stored))?,
            block: cell(Column::Block).nullable(Cell::integer)?,
            receiver: cell(Column::Receiver).nullable(Cell::value)?,
            origin: cell(Column::Origin).nullable(Cell::value)?,
            provider: None,
        })
    }
}
