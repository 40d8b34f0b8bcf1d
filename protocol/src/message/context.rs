//! The parts that relate an outcome to the merchant's own records.

use super::{Parts, Tags, part, put_part};
use crate::id::ShortText;
use crate::wire::{Reader, put_short, short_text};
use std::borrow::Cow;

/// What the payer paid after discounts, minor units ([`part::PAYER_AMOUNT`]). It may be zero, and is
/// absent if the provider did not report it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PayerAmount(pub i64);

/// The wallet that took a paid payment, such as `alipay` ([`part::PAYER_WALLET`]). The name comes
/// from the switch's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PayerWallet(pub ShortText);

/// The details of an event's payment. They are the same in every redelivery.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventContext<'a> {
    /// The merchant's tags ([`part::TAGS`]); `None`: unknown.
    pub tags: Option<Tags<'a>>,
    /// The payment link ([`part::LINK_ID`]).
    pub link_id: Option<ShortText>,
    /// The collection code ([`part::CODE_ID`]).
    pub code_id: Option<ShortText>,
    /// The sum of successful refunds up to and including this event ([`part::REFUNDED`]).
    pub refunded: Option<i64>,
    /// What the payer paid for the payment, even in a refund's event.
    pub payer_amount: Option<PayerAmount>,
}

impl PayerAmount {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Reader::new(parts.find(part::PAYER_AMOUNT)?).i64("payer_amount").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::PAYER_AMOUNT, |out| out.extend_from_slice(&self.0.to_le_bytes()));
    }
}

impl PayerWallet {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        short_text(&mut Reader::new(parts.find(part::PAYER_WALLET)?), "wallet").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::PAYER_WALLET, |out| put_short(out, &self.0));
    }
}

impl<'a> EventContext<'a> {
    /// Reads it from an event's parts.
    pub fn of(parts: Parts<'a>) -> Self {
        let reader = |kind| parts.find(kind).map(Reader::new);
        let id = |kind| short_text(&mut reader(kind)?, "id").ok();
        Self {
            tags: reader(part::TAGS).and_then(|mut it| Tags::decode(&mut it).ok()),
            link_id: id(part::LINK_ID),
            code_id: id(part::CODE_ID),
            refunded: reader(part::REFUNDED).and_then(|mut it| it.i64("refunded").ok()),
            payer_amount: PayerAmount::of(parts),
        }
    }

    /// The tag `store`, unless it is empty.
    pub fn store(&self) -> Option<Cow<'a, str>> {
        let (_, store) = self.tags?.texts().find(|(name, _)| name == "store")?;
        (!store.is_empty()).then_some(store)
    }

    /// Appends its parts to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(tags) = self.tags {
            put_part(out, part::TAGS, |out| tags.encode(out));
        }
        if let Some(amount) = self.payer_amount {
            amount.encode(out);
        }
        if let Some(refunded) = self.refunded {
            put_part(out, part::REFUNDED, |out| out.extend_from_slice(&refunded.to_le_bytes()));
        }
        for (kind, id) in [(part::LINK_ID, &self.link_id), (part::CODE_ID, &self.code_id)] {
            if let Some(id) = id {
                put_part(out, kind, |out| put_short(out, id));
            }
        }
    }
}
