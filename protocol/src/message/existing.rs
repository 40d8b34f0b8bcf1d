//! The payment with which a request conflicts.

use super::{OrderReply, Parts, part, put_part};

/// The payment that already has the order ID of a rejected PAY or AUTHORISE ([`part::EXISTING`]).
/// Its absence does not mean that the order is unpaid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Existing<'a> {
    /// The response that a query would get.
    pub reply: OrderReply,
    /// That response's parts, except for the offer.
    pub parts: Parts<'a>,
}

impl<'a> Existing<'a> {
    /// Reads it from a body's parts. `None` also if this version cannot decode it.
    pub fn of(parts: Parts<'a>) -> Option<Self> {
        let (reply, parts) = OrderReply::decode_with_parts(parts.find(part::EXISTING)?).ok()?;
        Some(Self { reply, parts })
    }

    /// Appends the part to a body. `payment` writes the payment's fields and parts.
    pub fn encode_with(out: &mut Vec<u8>, payment: impl FnOnce(&mut Vec<u8>)) {
        put_part(out, part::EXISTING, payment);
    }
}
