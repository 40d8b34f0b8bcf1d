//! The native channel protocol: frames over QUIC (ALPN `payswitch-channel/1`) between the switch
//! and a provider that you run yourself.
//!
//! The switch chooses the correlation ID, and the reply echoes it. Every reply also has the charge
//! ID, amount and currency, so that the switch detects a reply to the wrong request.
//!
//! This module also derives the charge and refund IDs ([`ChannelNo`]) sent to providers.

use crate::code::{Code, Method, Scene};
use crate::frame;
use crate::id::{ChannelNo, MchId, OutRefundNo, OutTradeNo, ShortText};
use crate::message::{Parts, Tags, part, put_part};
use crate::money::{Amount, Currency};
use crate::wire::{
    DecodeError, Reader, amount, currency, fields, mch_id, put_short, put_text, short_text,
};
use hashing::Sha256;

/// Message kinds of the native channel.
pub mod kind {
    /// Charge a payer.
    pub const CHARGE: u8 = 0x40;
    /// Query the state of a charge.
    pub const QUERY: u8 = 0x41;
    /// Reverse a charge. If it has not arrived, block its ID from ever being charged.
    pub const REVERSE: u8 = 0x42;
    /// Refund all or part of a charge.
    pub const REFUND: u8 = 0x43;
    /// Query the state of a refund.
    pub const QUERY_REFUND: u8 = 0x44;
    /// Reserve an amount without taking it. It has the body of a charge.
    pub const AUTHORISE: u8 = 0x45;
    /// Take all or part of an authorised amount, and release the rest.
    pub const CAPTURE: u8 = 0x46;
    /// Query the state of a capture.
    pub const QUERY_CAPTURE: u8 = 0x47;
    /// Pay a part of a frozen charge to a receiver. Never sent to native channels.
    pub const SHARE: u8 = 0x48;
    /// Query the state of a share. Never sent to native channels.
    pub const QUERY_SHARE: u8 = 0x49;
    /// Unfreeze what has not been shared. Never sent to native channels.
    pub const FINISH: u8 = 0x4a;
    /// Query the state of a finish. Never sent to native channels.
    pub const QUERY_FINISH: u8 = 0x4b;
    /// The bit that is set in a request's kind to form the kind of its reply.
    pub const REPLY: u8 = 0x80;
}

/// A request to a provider. `kind` selects the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelRequest {
    /// One of [`kind`].
    pub kind: u8,
    /// The charge ID.
    pub charge_no: ChannelNo,
    /// The refund ID, or `None` for operations on the charge.
    pub refund_no: Option<ChannelNo>,
    /// Amount of the operation (the charge's for query and reverse).
    pub amount: Amount,
    /// Currency.
    pub currency: Currency,
    /// The latest time at which the provider may charge, in Unix milliseconds.
    pub time_expire_ms: u64,
}

/// The payer, purpose and origin of a charge. They follow its last field at a channel with
/// `details = true`. The fields are those of the gateway's [`Pay`](crate::message::Pay).
#[derive(Clone, Copy)]
pub struct Details<'a> {
    /// How the payer pays.
    pub method: Method,
    /// Where the payment happens.
    pub scene: Scene,
    /// The payer's address, IPv4 mapped into IPv6; all zero when unknown.
    pub client_ip: [u8; 16],
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// The provider's token for the payer. Never log it.
    pub payer_token: &'a [u8],
    /// The paying device; may be empty.
    pub device_id: &'a [u8],
    /// The merchant's tags. Where a text has the [long form](crate::text), the field on the wire
    /// holds what fits the plain form, for older readers. The part [`part::TAGS`] then follows with
    /// the complete tags.
    pub tags: Tags<'a>,
}

/// The merchant's reason for a refund, as it was written ([`part::REASON`]). It follows the
/// refund's last field at a channel with `details = true`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefundReason<'a>(pub &'a str);

crate::code::wire_enum! {
    /// The outcome that the channel reports.
    ChannelStatus: u8 {
        /// Charged, or refunded: money moved.
        Success = 1,
        /// Declined permanently. `detail` has the reason.
        Declined = 2,
        /// The payer must act, or the provider is still processing.
        Pending = 3,
        /// The provider does not know the ID.
        NotFound = 4,
        /// Reversed: nothing remains charged, and the ID can never be charged again.
        Reversed = 5,
        /// The provider is busy or failing. This says nothing about whether money moved.
        Unavailable = 6,
    }
}

/// A provider's reply to a [`ChannelRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelReply {
    /// Request kind with the top bit set.
    pub kind: u8,
    /// Outcome.
    pub status: ChannelStatus,
    /// The wire value of the decline's [`crate::code::Reason`], or 0 if there is none.
    pub detail: u16,
    /// The charge ID.
    pub charge_no: ChannelNo,
    /// The amount that moved in minor units, or 0 if none did.
    pub amount: i64,
    /// Currency.
    pub currency: Currency,
    /// The provider's transaction ID, which may be empty.
    pub channel_ref: ShortText,
}

/// Whether `part` is one side of a card payment's `channel_ref`, which is `APPROVAL/REFERENCE`.
pub fn is_part_of_card_ref(part: &str, channel_ref: &str) -> bool {
    let parts = channel_ref.split_once('/').filter(|_| !part.is_empty());
    parts.is_some_and(|(approval, reference)| approval == part || reference == part)
}

/// First 16 bytes of SHA-256(mch_id, 0x00, out_trade_no): the payment's index key and the root of
/// its charge and refund IDs.
pub fn order_digest(mch_id: &MchId, out_trade_no: &OutTradeNo) -> [u8; 16] {
    let mut hash = Sha256::new();
    order_digest_input(mch_id, out_trade_no).into_iter().for_each(|piece| hash.update(piece));
    first_half(&hash)
}

/// Returns the input of [`order_digest`], for batch hashing. Not part of the stable interface.
#[doc(hidden)]
#[inline]
pub fn order_digest_input<'a>(mch_id: &'a MchId, out_trade_no: &'a OutTradeNo) -> [&'a [u8]; 3] {
    [mch_id.as_bytes(), &[0], out_trade_no.as_bytes()]
}

pub(crate) fn first_half(hash: &Sha256) -> [u8; 16] {
    let digest = hash.finalize();
    std::array::from_fn(|at| digest[at])
}

/// The kind of operation that a [`ChannelNo`] names: its 27th character.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum NumberKind {
    /// A charge attempt.
    Charge = b'P',
    /// A merchant's refund.
    Refund = b'R',
    /// The full refund that reverses a paid payment.
    Reversal = b'V',
    /// The refund of a charge that appeared after its attempt was given up.
    Orphan = b'X',
}

const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// Derives the ID that a provider gets for an operation: 26 characters of Crockford base32 (the
/// digest, most significant bits first), the kind, and the ordinal as two more base32 characters.
/// An ID is never reused for another operation.
pub fn channel_number(digest: &[u8; 16], kind: NumberKind, ordinal: u8) -> ChannelNo {
    let mut text = [0; 29];
    let value = u128::from_be_bytes(*digest);
    // 26 characters hold 130 bits: the first carries only three. Cut into
    // 8 + 60 + 60 bits so that the shifts stay within 64.
    let (top, middle, low) = ((value >> 120) as u64, (value >> 60) as u64, value as u64);
    let character = |bits: u64| CROCKFORD[(bits & 31) as usize];
    text[0] = character(top >> 5);
    text[1] = character(top);
    for at in 0..12 {
        text[2 + at] = character(middle >> (55 - 5 * at));
        text[14 + at] = character(low >> (55 - 5 * at));
    }
    text[26] = kind as u8;
    text[27] = CROCKFORD[usize::from(ordinal >> 5)];
    text[28] = CROCKFORD[usize::from(ordinal & 31)];
    ChannelNo::from_base32(&text)
}

/// Derives the charge ID of an attempt, counted from 1.
pub fn charge_number(digest: &[u8; 16], attempt: u8) -> ChannelNo {
    channel_number(digest, NumberKind::Charge, attempt)
}

/// Derives the ID of the payment's refund `ordinal`, counted from 1.
pub fn refund_number(digest: &[u8; 16], kind: NumberKind, ordinal: u8) -> ChannelNo {
    channel_number(digest, kind, ordinal)
}

/// Derives the ID that a provider gets for a refund from `out_refund_no`: the digest as in
/// [`channel_number`], `R`, and the first 25 bits of SHA-256(digest, `out_refund_no`) as five more
/// characters. Two refunds of one payment may collide; the switch rejects the second.
pub fn hashed_refund_number(digest: &[u8; 16], out_refund_no: &OutRefundNo) -> ChannelNo {
    hashed_id(digest, b'R', out_refund_no)
}

/// As [`hashed_refund_number`] for a share, with the letter `S`.
pub fn share_number(digest: &[u8; 16], out_share_no: &OutRefundNo) -> ChannelNo {
    hashed_id(digest, b'S', out_share_no)
}

/// As [`share_number`] for a finish, with `F`. The letter differs because a finish under the ID of
/// a share that a restore has lost would report success and unfreeze nothing.
pub fn finish_number(digest: &[u8; 16], out_share_no: &OutRefundNo) -> ChannelNo {
    hashed_id(digest, b'F', out_share_no)
}

fn hashed_id(digest: &[u8; 16], letter: u8, out_refund_no: &OutRefundNo) -> ChannelNo {
    let (no, mut hashed) = (out_refund_no.as_bytes(), [0; 48]);
    hashed[..16].copy_from_slice(digest);
    hashed[16..16 + no.len()].copy_from_slice(no);
    let hash = Sha256::digest(&hashed[..16 + no.len()]);
    let bits = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    let mut text = [0; 32];
    text[..29].copy_from_slice(channel_number(digest, NumberKind::Refund, 0).as_bytes());
    text[26] = letter;
    for (at, character) in text[27..].iter_mut().enumerate() {
        *character = CROCKFORD[(bits >> (27 - 5 * at) & 31) as usize];
    }
    ChannelNo::from_base32(&text)
}

fn channel_no(reader: &mut Reader<'_>, field: &'static str) -> Result<ChannelNo, DecodeError> {
    ChannelNo::parse(reader.text(32, field)?).map_err(|_| DecodeError::invalid(field))
}

impl ChannelRequest {
    /// Reads a body; `kind` is the frame's.
    ///
    /// # Errors
    /// [`DecodeError`] naming the field at fault.
    pub fn decode(kind: u8, body: &[u8]) -> Result<Self, DecodeError> {
        if !(kind::CHARGE..=kind::QUERY_CAPTURE).contains(&kind) {
            return Err(DecodeError::new(Code::UnknownKind, "kind"));
        }
        Self::read(kind, &mut Reader::new(body))
    }

    fn read(kind: u8, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let amount = amount(reader)?;
        let time_expire_ms = reader.u64("time_expire")?;
        let currency = currency(reader)?;
        let charge_no = channel_no(reader, "charge_no")?;
        let refund_no = match reader.text(32, "refund_no")? {
            [] => None,
            text => Some(ChannelNo::parse(text).map_err(|_| DecodeError::invalid("refund_no"))?),
        };
        if refund_no.is_some() != matches!(kind, kind::REFUND | kind::QUERY_REFUND) {
            return Err(DecodeError::invalid("refund_no"));
        }
        Ok(Self { kind, charge_no, refund_no, amount, currency, time_expire_ms })
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fields::<19>(out)
            .put(self.amount.minor().to_le_bytes())
            .put(self.time_expire_ms.to_le_bytes())
            .put(self.currency.bytes())
            .end();
        put_short(out, self.charge_no.short());
        match &self.refund_no {
            Some(no) => put_short(out, no.short()),
            None => out.push(0),
        }
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, self.kind, correlation);
        self.encode(out);
        frame::end(out, start);
    }
}

impl<'a> Details<'a> {
    /// Reads the details from the body of a charge; `None` if they are absent or malformed.
    pub fn of(body: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader::new(body);
        ChannelRequest::read(kind::CHARGE, reader).ok()?;
        Some(Self {
            method: Method::from_wire(reader.u8("method").ok()?)?,
            scene: Scene::from_wire(reader.u8("scene").ok()?)?,
            client_ip: reader.bytes(16, "client_ip").ok()?.try_into().ok()?,
            mch_id: mch_id(reader).ok()?,
            out_trade_no: OutTradeNo::parse(reader.text(32, "out_trade_no").ok()?).ok()?,
            payer_token: reader.text(255, "payer_token").ok()?,
            device_id: reader.text(255, "device_id").ok()?,
            tags: Self::whole_tags(reader)?,
        })
    }

    fn whole_tags(reader: &mut Reader<'a>) -> Option<Tags<'a>> {
        let plain = Tags::decode(reader).ok()?;
        let whole = Parts::new(reader.remaining()).find(part::TAGS);
        whole.map_or(Some(plain), |whole| Tags::decode(&mut Reader::new(whole)).ok())
    }

    /// Appends the details to the body of a charge.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.method.wire(), self.scene.wire()]);
        out.extend_from_slice(&self.client_ip);
        let ids = [self.mch_id.as_bytes(), self.out_trade_no.as_bytes()];
        for text in ids.into_iter().chain([self.payer_token, self.device_id]) {
            put_text(out, text);
        }
        if self.tags.is_plain() {
            return self.tags.encode(out);
        }
        self.tags.encode_plain(out);
        put_part(out, part::TAGS, |out| self.tags.encode(out));
    }
}

impl<'a> RefundReason<'a> {
    /// Reads the reason from the body of a refund; `None` if it is absent or malformed.
    pub fn of(body: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader::new(body);
        ChannelRequest::read(kind::REFUND, reader).ok()?;
        str::from_utf8(Parts::new(reader.remaining()).find(part::REASON)?).ok().map(Self)
    }

    /// Appends the reason to the body of a refund.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::REASON, |out| out.extend_from_slice(self.0.as_bytes()));
    }
}

impl ChannelReply {
    /// Reads a body; `kind` is the frame's.
    ///
    /// # Errors
    /// [`DecodeError`] naming the field at fault.
    pub fn decode(kind: u8, body: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with_parts(kind, body).map(|(reply, _)| reply)
    }

    /// As [`Self::decode`], but also returns the parts after the last field, such as an offer.
    ///
    /// # Errors
    /// [`DecodeError`] naming the field at fault.
    pub fn decode_with_parts(kind: u8, body: &[u8]) -> Result<(Self, Parts<'_>), DecodeError> {
        let request = kind & !kind::REPLY;
        if kind & kind::REPLY == 0 || !(kind::CHARGE..=kind::QUERY_CAPTURE).contains(&request) {
            return Err(DecodeError::new(Code::UnknownKind, "kind"));
        }
        let reader = &mut Reader::new(body);
        let reply = Self {
            kind,
            amount: reader.i64("amount")?,
            detail: reader.u16("detail")?,
            status: ChannelStatus::from_wire(reader.u8("status")?)
                .ok_or(DecodeError::invalid("status"))?,
            currency: currency(reader)?,
            charge_no: channel_no(reader, "charge_no")?,
            channel_ref: short_text(reader, "channel_ref")?,
        };
        Ok((reply, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fields::<14>(out)
            .put(self.amount.to_le_bytes())
            .put(self.detail.to_le_bytes())
            .put([self.status.wire()])
            .put(self.currency.bytes())
            .end();
        put_short(out, self.charge_no.short());
        put_short(out, &self.channel_ref);
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, self.kind, correlation);
        self.encode(out);
        frame::end(out, start);
    }
}

#[cfg(test)]
mod tests;
