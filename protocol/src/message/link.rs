//! What a site reports about a recorded payment link. A *try* is one of the payments behind a link.

use super::{Parts, Tags, part, put_part};
use crate::code::wire_enum;
use crate::id::ShortText;
use crate::money::Currency;
use crate::wire::{Reader, put_short, short_text};

/// What occupies an order ID in place of a payment ([`part::LINK`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Marker {
    /// A payment link has this ID.
    Link(LinkTerms),
    /// The ID belongs to the first unused try of a permanently closed link.
    Closed,
}

wire_enum! {
    /// Whether a link can still get a new try, by the leader's clock.
    LinkValidity: u8 {
        /// The link can get a new try.
        Valid = 1,
        /// Its expiry has passed.
        Expired = 2,
        /// It was created before a restore.
        Restored = 3,
    }
}

/// A recorded link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkTerms {
    /// Whether the link is still valid. Only its tries show whether it is paid or closed.
    pub validity: LinkValidity,
    /// The amount, in minor units.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// When the link was created, in Unix milliseconds.
    pub created_ms: u64,
    /// When the link expires, in Unix milliseconds.
    pub expire_ms: u64,
    /// The tags' count and pairs, encoded as in a request.
    pub encoded_tags: Vec<u8>,
    /// In the response to a LINK: the merchant's wallets that cannot take these terms.
    pub unfit_wallets: Vec<ShortText>,
}

impl Marker {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::LINK)?);
        match reader.u8("validity").ok()? {
            0 => Some(Self::Closed),
            validity => LinkTerms::read(LinkValidity::from_wire(validity)?, reader).map(Self::Link),
        }
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::LINK, |out| match self {
            Self::Link(terms) => terms.write(out),
            Self::Closed => out.push(0),
        });
    }
}

impl LinkTerms {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        match Marker::of(parts)? {
            Marker::Link(terms) => Some(terms),
            Marker::Closed => None,
        }
    }

    /// Its tags.
    pub fn tags(&self) -> Tags<'_> {
        let split = self.encoded_tags.split_first();
        split.map(|(&count, encoded)| Tags { count, encoded }).unwrap_or_default()
    }

    fn read(validity: LinkValidity, reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            validity,
            amount: reader.i64("amount").ok()?,
            currency: Currency::new(reader.array("currency").ok()?)?,
            created_ms: reader.u64("created").ok()?,
            expire_ms: reader.u64("time_expire").ok()?,
            encoded_tags: Tags::decode(reader).map(|it| [&[it.count], it.encoded].concat()).ok()?,
            unfit_wallets: (0..reader.u8("wallets").ok()?)
                .map(|_| short_text(reader, "wallet").ok())
                .collect::<Option<_>>()?,
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.validity.wire());
        out.extend_from_slice(&self.amount.to_le_bytes());
        out.extend_from_slice(&self.currency.bytes());
        out.extend_from_slice(&self.created_ms.to_le_bytes());
        out.extend_from_slice(&self.expire_ms.to_le_bytes());
        self.tags().encode(out);
        let wallets = self.unfit_wallets.iter().take(u8::MAX.into());
        out.push(wallets.len() as u8);
        wallets.for_each(|wallet| put_short(out, wallet));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_read_whole_or_not_at_all() {
        let link = Marker::Link(LinkTerms {
            validity: LinkValidity::Expired,
            amount: 2_000,
            currency: Currency::new(*b"CNY").unwrap(),
            created_ms: 1,
            expire_ms: 2,
            encoded_tags: b"\x01\x01a\x01b".to_vec(),
            unfit_wallets: vec![ShortText::new(b"alipay").unwrap()],
        });
        for marker in [link, Marker::Closed] {
            let mut part = Vec::new();
            marker.encode(&mut part);
            assert_eq!(Marker::of(Parts::new(&part)), Some(marker));
            for length in 0..part[1] {
                part[1] = length;
                assert_eq!(Marker::of(Parts::new(&part)), None);
            }
        }
    }
}
