//! The capture request, and the part that reports an authorisation.

use super::request::Form;
use super::{Auth, DecodeError, OrderRef, Parts, kind, part, put_part};
use crate::frame;
use crate::id::MchId;
use crate::money::{Amount, Currency};
use crate::wire::{Reader, amount, currency, fields, mch_id, put_short};

/// Take all or part of an authorised amount, and release the rest.
#[derive(Clone, Copy, Debug)]
pub struct Capture<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub order: OrderRef,
    /// Amount to take.
    pub amount: Amount,
    /// The currency, which must be the payment's.
    pub currency: Currency,
    /// How long the caller waits in milliseconds, or 0 for the server's limit.
    pub wait_ms: u32,
    /// Signature data.
    pub auth: Auth<'a>,
}

/// The amount that is reserved and not yet captured, in minor units ([`part::AUTHORISED`]). It
/// follows the switch's `WAIT_PAYER`, and a native channel's `PENDING`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Authorised(pub i64);

impl<'a> Capture<'a> {
    /// Reads a body.
    ///
    /// # Errors
    /// [`DecodeError`] with the code to respond with and the field at fault.
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        Self::decode_with_parts(body).map(|(request, _)| request)
    }

    /// As [`Self::decode`], but also returns the unsigned parts after the last field.
    ///
    /// # Errors
    /// [`DecodeError`] with the code to respond with and the field at fault.
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            amount: amount(reader)?,
            wait_ms: reader.u32("wait")?,
            currency: currency(reader)?,
            order: OrderRef::decode(reader)?,
            mch_id: mch_id(reader)?,
            auth: Auth::decode(reader)?,
        };
        Ok((request, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fields::<15>(out)
            .put(self.amount.minor().to_le_bytes())
            .put(self.wait_ms.to_le_bytes())
            .put(self.currency.bytes())
            .end();
        self.order.encode(out);
        put_short(out, self.mch_id.short());
        self.auth.encode(out);
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind::CAPTURE, correlation);
        self.encode(out);
        frame::end(out, start);
    }

    /// Appends the canonical form.
    pub fn canonical(&self, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        form.number(b"amount=", self.amount.minor().unsigned_abs());
        form.fixed(b"&currency=", self.currency.bytes());
        form.number(b"&key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.number(b"&nonce=", self.auth.nonce);
        form.fixed(b"&op=", *b"capture");
        form.order(&self.order);
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}

impl Authorised {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Reader::new(parts.find(part::AUTHORISED)?).i64("authorised").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::AUTHORISED, |out| out.extend_from_slice(&self.0.to_le_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capture_has_these_bytes_and_this_canonical_form() {
        let fixed = b"\x3c\0\0\0\0\0\0\0\x05\0\0\0EUR\0\0\0\0\0\0\0\0";
        let body = [&fixed[..], b"\x02o1\x02M1\x07", &[0; 20]].concat();
        let capture = Capture::decode(&body).unwrap();
        let (mut encoded, mut form) = (Vec::new(), Vec::new());
        capture.encode(&mut encoded);
        capture.canonical(&mut form);
        assert_eq!(encoded, body);
        assert_eq!(
            form,
            b"amount=60&currency=EUR&key_id=7&mch_id=M1&nonce=0&op=capture&out_trade_no=o1\
              &timestamp=0"
        );
        assert!((0..body.len()).all(|cut| Capture::decode(&body[..cut]).is_err()));
    }

    #[test]
    fn an_authorised_amount_has_these_bytes() {
        let mut part = Vec::new();
        Authorised(258).encode(&mut part);
        assert_eq!(part, [11, 8, 0, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Authorised::of(Parts::new(&part)), Some(Authorised(258)));
    }
}
