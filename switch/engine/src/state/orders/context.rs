//! A payment's tags and discount, kept for its events (docs/internals/state-machine.md, C24).
//!
//! Both are stored apart from the payments, so that payments without them take no extra space.

use super::Orders;
use super::order::{Order, PayFlags};
use crate::Level;
use crate::input::Discount;
use crate::payer::PayerDetails;
use crate::record::{Begin, Body, put_text, put_u16};
use protocol::id::ShortText;
use protocol::message::Tags;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The tags that the checkout adds to payments, except `store`. Changing them needs a format level.
pub const CHECKOUT_TAGS: [&[u8]; 5] = [b"appid", b"checkout", b"code", b"subject", b"wallets"];
/// The memory that a payment without tags takes.
pub(crate) const PAYMENT_BYTES: usize = 300;
/// The memory of a map entry and its allocation.
pub(crate) const ENTRY_BYTES: usize = 64;

/// What is known of a payment's tags and discount. Four bits, all clear below format level 9.
#[derive(Clone, Copy, Default)]
pub(crate) struct ContextFlags(u8);

impl ContextFlags {
    /// The payment is known to have no tags.
    const UNTAGGED: u8 = 1;
    const TAGGED: u8 = 2;
    /// The payment is known to have no discount.
    const FULL_PRICE: u8 = 4;
    const DISCOUNTED: u8 = 8;

    pub(crate) fn from_wire(raw: u8, level: Level) -> Option<Self> {
        (raw == 0 || level.keeps_context()).then_some(Self(raw))
    }

    pub(crate) fn wire(self) -> u8 {
        self.0
    }

    #[inline]
    fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }
}

/// A payment's *labels*: its collection code ID as a string, then its tags in their wire form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(Option<Arc<[u8]>>);

impl Labels {
    /// The code ID and the tags.
    pub(crate) fn split(&self) -> (Option<ShortText>, Tags<'_>) {
        self.0.as_deref().and_then(Self::parse).unwrap_or_default()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |bytes| bytes.len())
    }

    fn parse(bytes: &[u8]) -> Option<(Option<ShortText>, Tags<'_>)> {
        let mut b = Body(bytes);
        let code_id = ShortText::new(b.text()?).filter(|id| !id.is_empty());
        Some((code_id, Tags { count: b.u8()?, encoded: b.0 }))
    }

    /// Encodes a payment's labels, and returns whether it has any.
    fn write(payer: &PayerDetails<'_>, flags: PayFlags, b: &mut Vec<u8>) -> bool {
        // Any caller can send a tag `code`, but only the checkout can set the flag.
        let code_id = flags.has(PayFlags::CODE).then(|| payer.encoded_tag("code")).flatten();
        put_text(b, code_id.unwrap_or_default());
        let count_at = b.len();
        b.push(0);
        for (name, value) in payer.tags.pairs().take(payer.tags.count.into()) {
            if !(flags.has(PayFlags::CHECKOUT) && CHECKOUT_TAGS.contains(&name)) {
                b[count_at] += 1;
                put_text(b, name);
                put_text(b, value);
            }
        }
        code_id.is_some() || b[count_at] > 0
    }
}

/// Labels and discounts by payment sequence. A hash map would stall the shard as it grows.
#[derive(Default)]
pub(crate) struct Contexts {
    labels: BTreeMap<u64, Arc<[u8]>>,
    discounts: BTreeMap<u64, Discount>,
    label_bytes: usize,
    buffer: Vec<u8>,
}

impl Contexts {
    /// The number of payments that would take as much memory as the tags.
    #[inline]
    pub(crate) fn load(&self) -> u64 {
        ((self.label_bytes + self.labels.len() * ENTRY_BYTES) / PAYMENT_BYTES) as u64
    }

    #[inline]
    pub(crate) fn forget(&mut self, sequence: u64, flags: ContextFlags) {
        if flags.has(ContextFlags::TAGGED) {
            self.label_bytes -= self.labels.remove(&sequence).map_or(0, |it| it.len());
        }
        if flags.has(ContextFlags::DISCOUNTED) {
            self.discounts.remove(&sequence);
        }
    }

    fn insert_labels(&mut self, sequence: u64, labels: Arc<[u8]>) {
        self.label_bytes += labels.len();
        let replaced = self.labels.insert(sequence, labels);
        debug_assert!(replaced.is_none(), "they leave memory with their payment");
    }
}

impl Order {
    /// The ID of the payment link that this payment belongs to.
    pub(crate) fn link_id(&self) -> Option<ShortText> {
        let id = self.flags.has(PayFlags::LINK).then(|| self.out_trade_no.as_bytes())?;
        let [link_id @ .., b'*', _] = id else { return None };
        ShortText::new(link_id)
    }
}

impl Orders {
    pub(crate) fn keep_labels(&mut self, begin: &Begin<'_>) {
        let payer = PayerDetails::read(begin.method, begin.scene, [0; 16], begin.content);
        let Some(payer) = payer.filter(|_| !begin.has_lost_content()) else { return };
        let contexts = &mut self.contexts;
        contexts.buffer.clear();
        let flag = if Labels::write(&payer, begin.flags, &mut contexts.buffer) {
            let labels = Arc::from(contexts.buffer.as_slice());
            contexts.insert_labels(begin.sequence, labels);
            ContextFlags::TAGGED
        } else {
            ContextFlags::UNTAGGED
        };
        self[begin.sequence].context.0 |= flag;
    }

    pub(crate) fn keep_discount(&mut self, sequence: u64, discount: Discount) {
        if discount == Discount::ZERO {
            self[sequence].context.0 |= ContextFlags::FULL_PRICE;
        } else {
            self[sequence].context.0 |= ContextFlags::DISCOUNTED;
            self.contexts.discounts.insert(sequence, discount);
        }
    }

    /// Returns `None` if the labels are unknown.
    pub(crate) fn labels(&self, sequence: u64) -> Option<Labels> {
        let flags = self[sequence].context;
        match flags.has(ContextFlags::TAGGED) {
            true => Some(Labels(self.contexts.labels.get(&sequence).cloned())),
            false => flags.has(ContextFlags::UNTAGGED).then_some(Labels(None)),
        }
    }

    /// Returns `None` if the discount is unknown.
    #[inline]
    pub(crate) fn discount(&self, sequence: u64) -> Option<Discount> {
        let flags = self[sequence].context;
        match flags.has(ContextFlags::DISCOUNTED) {
            true => self.contexts.discounts.get(&sequence).copied(),
            false => flags.has(ContextFlags::FULL_PRICE).then_some(Discount::ZERO),
        }
    }

    pub(crate) fn payer_amount(&self, sequence: u64) -> Option<i64> {
        Some(self.discount(sequence)?.payer_amount(self[sequence].effective_amount()))
    }

    /// Appends the labels and the discount, if the payment has them.
    pub(crate) fn encode_context(&self, b: &mut Vec<u8>, sequence: u64) {
        let flags = self[sequence].context;
        if flags.has(ContextFlags::TAGGED) {
            let labels = &self.contexts.labels[&sequence];
            put_u16(b, labels.len() as u16);
            b.extend_from_slice(labels);
        }
        if flags.has(ContextFlags::DISCOUNTED) {
            b.extend_from_slice(&self.contexts.discounts[&sequence].minor().to_le_bytes());
        }
    }

    pub(crate) fn read_context(&mut self, b: &mut Body<'_>, sequence: u64) -> Option<()> {
        let flags = self[sequence].context;
        if flags.has(ContextFlags::TAGGED) {
            let length = usize::from(b.u16()?);
            let labels = b.0.split_off(..length)?;
            Labels::parse(labels)?;
            self.contexts.insert_labels(sequence, labels.into());
        }
        if flags.has(ContextFlags::DISCOUNTED) {
            self.contexts.discounts.insert(sequence, Discount::new(b.u32()?)?);
        }
        Some(())
    }
}
