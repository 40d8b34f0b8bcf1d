//! The filter that selects a query's records.

use crate::{BookRecord, Kind, State};
use protocol::channel::is_part_of_card_ref;
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, ShortText, TransactionId};
use protocol::money::Currency;

/// Conditions that must all hold. The default matches every final record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// The merchant.
    pub mch: Option<MchId>,
    /// The inclusive lower bound of `at`, in Unix milliseconds.
    pub from: Option<u64>,
    /// The exclusive upper bound of `at`, in Unix milliseconds.
    pub to: Option<u64>,
    /// The kind of record.
    pub kind: Option<Kind>,
    /// The state, or `None` for every final state.
    pub state: Option<StateFilter>,
    /// The currency.
    pub currency: Option<Currency>,
    /// The minimum requested amount.
    pub amount_min: Option<i64>,
    /// The maximum requested amount.
    pub amount_max: Option<i64>,
    /// The minimum amount that the provider transferred.
    pub moved_min: Option<i64>,
    /// The maximum amount that the provider transferred.
    pub moved_max: Option<i64>,
    /// The requested amount, in whatever currency the record has.
    pub amount_decimal: Option<MajorUnits>,
    /// The amount that the provider transferred, in whatever currency the record has.
    pub moved_decimal: Option<MajorUnits>,
    /// The channel.
    pub channel: Option<u16>,
    /// The account at the provider. A partner's also matches its sub-merchants, `PARTNER/...`.
    pub account: Option<String>,
    /// How the payer paid.
    pub method: Option<Method>,
    /// Where the payer paid. A refund has its payment's scene.
    pub scene: Option<Scene>,
    /// The order ID. It matches the payment and its refunds.
    pub out_trade_no: Option<OutTradeNo>,
    /// The refund ID.
    pub out_refund_no: Option<OutRefundNo>,
    /// The transaction ID. It matches the payment and its refunds.
    pub transaction_id: Option<TransactionId>,
    /// Any of `channel_ref`, `capture_ref`, `charge_no` and `refund_no`.
    pub reference: Option<ShortText>,
    /// An ID of any kind: those of `reference`, or an order, refund or transaction ID. A payment
    /// link's ID matches its tries.
    pub any_id: Option<ShortText>,
    /// The approval code or the acquirer's reference in a card's `channel_ref` or `capture_ref`. It
    /// has no index.
    pub card_ref: Option<ShortText>,
    /// The end of `transaction_id` or `channel_ref`, as a shopkeeper reads it out. It has no index.
    pub id_suffix: Option<ShortText>,
    /// Names of tags, each with the value that it must have.
    pub tags: Vec<(String, String)>,
}

/// An amount without a currency: `500` is both 500 JPY and 500.00 CNY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MajorUnits {
    /// The amount in minor units of a currency with [`Self::DECIMALS`].
    scaled: u64,
}

impl MajorUnits {
    /// The most decimals that any currency has.
    const DECIMALS: usize = 4;

    pub(crate) fn parse(text: &str) -> Result<Self, &'static str> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = format!("{whole}{fraction:0<width$}", width = Self::DECIMALS);
        let is_valid = !whole.is_empty() && fraction.len() <= Self::DECIMALS;
        let scaled = digits.parse().ok().filter(|_| is_valid);
        scaled.map(|scaled| Self { scaled }).ok_or("expected a decimal number, such as 12.50")
    }

    fn equals_with(self, minor: i64, decimals: usize) -> bool {
        let unit = 10_i128.pow(Self::DECIMALS.saturating_sub(decimals) as u32);
        i128::from(minor) * unit == i128::from(self.scaled)
    }

    pub(crate) fn equals(self, minor: i64, currency: Currency) -> bool {
        self.equals_with(minor, currency.exponent().unwrap_or(0).into())
    }

    /// Whether the amounts are equal in some currency.
    pub(crate) fn may_equal(self, minor: i64) -> bool {
        (0..=Self::DECIMALS).any(|decimals| self.equals_with(minor, decimals))
    }
}

/// The states that a filter matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFilter {
    /// Every state that is not final.
    Open,
    /// Exactly this state.
    Only(State),
}

impl Filter {
    /// Whether the filter selects unfinished payments and refunds, which are in no file.
    pub fn wants_open(&self) -> bool {
        match self.state {
            None => false,
            Some(StateFilter::Open) => true,
            Some(StateFilter::Only(state)) => !state.is_final(),
        }
    }

    /// Whether the filter selects a payment or refund by an ID.
    pub fn has_id(&self) -> bool {
        self.out_trade_no.is_some()
            || self.out_refund_no.is_some()
            || self.transaction_id.is_some()
            || self.reference.is_some()
            || self.any_id.is_some()
            || self.card_ref.is_some()
    }

    /// Whether the record meets all conditions.
    pub fn matches(&self, record: &BookRecord) -> bool {
        self.matches_ignoring_tags(record) && self.matches_tags(record)
    }

    pub(crate) fn matches_ignoring_tags(&self, record: &BookRecord) -> bool {
        let state = match self.state {
            None => record.state.is_final(),
            Some(StateFilter::Open) => !record.state.is_final(),
            Some(StateFilter::Only(state)) => record.state == state,
        };
        state
            && self.mch.is_none_or(|mch| record.mch_id == mch)
            && self.from.is_none_or(|from| record.at >= from)
            && self.to.is_none_or(|to| record.at < to)
            && self.kind.is_none_or(|kind| record.kind == kind)
            && self.currency.is_none_or(|currency| record.currency == currency)
            && self.amount_min.is_none_or(|min| record.amount >= min)
            && self.amount_max.is_none_or(|max| record.amount <= max)
            && self.moved_min.is_none_or(|min| record.moved >= min)
            && self.moved_max.is_none_or(|max| record.moved <= max)
            && self.amount_decimal.is_none_or(|it| it.equals(record.amount, record.currency))
            && self.moved_decimal.is_none_or(|it| it.equals(record.moved, record.currency))
            && self.channel.is_none_or(|channel| record.channel == Some(channel))
            && self.account.as_deref().is_none_or(|wanted| {
                record.account.as_deref().is_some_and(|it| is_of_account(it.as_bytes(), wanted))
            })
            && self.method.is_none_or(|method| record.method == method)
            && self.scene.is_none_or(|scene| record.scene == scene)
            && self.out_trade_no.is_none_or(|wanted_id| record.out_trade_no == wanted_id)
            && self.out_refund_no.is_none_or(|wanted_id| record.out_refund_no == Some(wanted_id))
            && self.transaction_id.is_none_or(|id| record.transaction_id == id)
            && self.reference.is_none_or(|wanted_id| has_reference(record, wanted_id))
            && self.any_id.is_none_or(|wanted_id| has_id(record, wanted_id))
            && self.id_suffix.is_none_or(|end| {
                record.transaction_id.to_string().ends_with(end.as_str())
                    || record.channel_ref.is_some_and(|it| it.as_str().ends_with(end.as_str()))
            })
            && self.card_ref.is_none_or(|part| {
                record.method == Method::Card
                    && [record.channel_ref, record.capture_ref]
                        .iter()
                        .flatten()
                        .any(|it| is_part_of_card_ref(part.as_str(), it.as_str()))
            })
    }

    fn matches_tags(&self, record: &BookRecord) -> bool {
        self.tags.iter().all(|(name, value)| {
            record.tags.as_ref().and_then(|tags| tags.get(name)).is_some_and(|it| it == *value)
        })
    }
}

pub(crate) fn is_of_account(account: &[u8], wanted: &str) -> bool {
    matches!(account.strip_prefix(wanted.as_bytes()), Some([] | [b'/', ..]))
}

fn has_reference(record: &BookRecord, id: ShortText) -> bool {
    [
        record.channel_ref,
        record.capture_ref,
        record.charge_no.map(Into::into),
        record.refund_no.map(Into::into),
    ]
    .contains(&Some(id))
}

/// The order IDs that the tries of a payment link with this ID would have.
pub(crate) fn tries_of(id: ShortText) -> impl Iterator<Item = String> {
    let ids = (1..=9).map(move |ordinal| format!("{id}*{ordinal}"));
    ids.filter(|it| OutTradeNo::parse(it.as_bytes()).is_ok())
}

fn has_id(record: &BookRecord, id: ShortText) -> bool {
    has_reference(record, id)
        || [Some(record.out_trade_no.into()), record.out_refund_no.map(Into::into)]
            .contains(&Some(id))
        || tries_of(id).any(|it| it == record.out_trade_no.as_str())
        || id.len() == 18 && id.as_str().parse() == Ok(record.transaction_id.as_u64())
}
