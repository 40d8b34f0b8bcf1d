//! A provider's response as bytes, for forwarding between sites. It is never stored. *Evidence* is
//! any result of a request, including its loss.

use super::{Body, put_text, put_u16, put_u64};
use crate::input::{Discount, Evidence};
use protocol::channel::ChannelStatus;
use protocol::id::{ChannelNo, ShortText};
use protocol::money::Currency;

const LOST: u8 = 0;
const NOT_SENT: u8 = 1;
const RESPONDED: u8 = 2;
const AUTHORISED: u8 = 3;
const INCONCLUSIVE: u8 = 4;
const OFFERED: u8 = 5;
const NEEDS_REVERSAL: u8 = 6;
const REJECTED: u8 = 7;
const DUPLICATE: u8 = 8;
const REFUNDED_TOTAL: u8 = 16;

/// Charge ID, amount, currency and the provider's transaction ID.
type Charge = (ChannelNo, i64, Currency, ShortText);

/// Appends a response. Advice for operators is left out: the next retry or query brings it again.
pub fn write_evidence(b: &mut Vec<u8>, evidence: &Evidence) {
    match *evidence {
        Evidence::Lost | Evidence::Stuck { .. } => b.push(LOST),
        Evidence::NotSent
        | Evidence::NotSentYet(_)
        | Evidence::Throttled { by_provider: false } => b.push(NOT_SENT),
        Evidence::Response {
            status,
            detail,
            charge_no,
            amount,
            currency,
            channel_ref,
            discount,
        } => {
            b.extend([RESPONDED, status.wire()]);
            put_u16(b, detail);
            write_charge(b, (charge_no, amount, currency, channel_ref));
            b.extend(discount.map_or(u32::MAX, Discount::minor).to_le_bytes());
        }
        Evidence::Authorised { charge_no, amount, currency, channel_ref } => {
            b.push(AUTHORISED);
            write_charge(b, (charge_no, amount, currency, channel_ref));
        }
        Evidence::Inconclusive { code } => {
            b.push(INCONCLUSIVE);
            put_text(b, code.as_bytes());
        }
        Evidence::Offered { charge_no, ref offer } => {
            b.push(OFFERED);
            put_text(b, charge_no.as_bytes());
            offer.encode(b);
        }
        Evidence::NeedsReversal { detail } => {
            b.push(NEEDS_REVERSAL);
            put_u16(b, detail);
        }
        Evidence::RetryLater { .. } | Evidence::Throttled { .. } => b.push(REJECTED),
        Evidence::Duplicate => b.push(DUPLICATE),
        Evidence::RefundedTotal { charge_no, total } => {
            b.push(REFUNDED_TOTAL);
            put_text(b, charge_no.as_bytes());
            put_u64(b, total.cast_unsigned());
        }
    }
}

/// Reads a response, and ignores what a later version has appended to it.
pub fn read_evidence(bytes: &[u8]) -> Option<Evidence> {
    let b = &mut Body(bytes);
    Some(match b.u8()? {
        LOST => Evidence::Lost,
        NOT_SENT => Evidence::NotSent,
        RESPONDED => {
            let (status, detail) = (ChannelStatus::from_wire(b.u8()?)?, b.u16()?);
            let (charge_no, amount, currency, channel_ref) = read_charge(b)?;
            let discount = Discount::new(b.u32()?);
            Evidence::Response {
                status,
                detail,
                charge_no,
                amount,
                currency,
                channel_ref,
                discount,
            }
        }
        AUTHORISED => {
            let (charge_no, amount, currency, channel_ref) = read_charge(b)?;
            Evidence::Authorised { charge_no, amount, currency, channel_ref }
        }
        INCONCLUSIVE => Evidence::Inconclusive { code: b.short()? },
        OFFERED => {
            Evidence::Offered { charge_no: ChannelNo::parse(b.text()?).ok()?, offer: b.offer()? }
        }
        NEEDS_REVERSAL => Evidence::NeedsReversal { detail: b.u16()? },
        REJECTED => Evidence::RetryLater { advice: None },
        DUPLICATE => Evidence::Duplicate,
        REFUNDED_TOTAL => Evidence::RefundedTotal {
            charge_no: ChannelNo::parse(b.text()?).ok()?,
            total: b.i64()?,
        },
        _ => return None,
    })
}

fn write_charge(b: &mut Vec<u8>, (charge_no, amount, currency, channel_ref): Charge) {
    put_text(b, charge_no.as_bytes());
    put_u64(b, amount.cast_unsigned());
    b.extend(currency.bytes());
    put_text(b, channel_ref.as_bytes());
}

fn read_charge(b: &mut Body<'_>) -> Option<Charge> {
    Some((ChannelNo::parse(b.text()?).ok()?, b.i64()?, Currency::new(b.array()?)?, b.short()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::driver::{charge_no, cny};
    use protocol::message::{Offer, OfferKind};

    #[test]
    fn a_response_is_read_back_whole_or_not_at_all() {
        let (charge_no, amount, currency, detail) = (charge_no("a", 1), 1234, cny(), 3);
        let (status, channel_ref) = (ChannelStatus::Declined, ShortText::new(b"51").unwrap());
        let offer = Offer { kind: OfferKind::Link, until_ms: 7, text: "link".into() }.into();
        let discount = Discount::new(34);
        for evidence in [
            Evidence::Lost,
            Evidence::NotSent,
            Evidence::Response {
                status,
                detail,
                charge_no,
                amount,
                currency,
                channel_ref,
                discount,
            },
            Evidence::Authorised { charge_no, amount, currency, channel_ref },
            Evidence::Inconclusive { code: channel_ref },
            Evidence::Offered { charge_no, offer },
            Evidence::NeedsReversal { detail },
            Evidence::RetryLater { advice: None },
            Evidence::Duplicate,
            Evidence::RefundedTotal { charge_no, total: amount },
        ] {
            let mut bytes = Vec::new();
            write_evidence(&mut bytes, &evidence);
            assert_eq!(format!("{:?}", read_evidence(&bytes).unwrap()), format!("{evidence:?}"));
            assert!((0..bytes.len()).all(|end| read_evidence(&bytes[..end]).is_none()));
        }
    }
}
