//! Encodes and decodes the gateway's requests, and builds their canonical forms: the signed text.
//!
//! Decoding borrows from the frame and allocates nothing; encoding appends to
//! the caller's buffer.

use hashing::Sha256;

use super::{
    Auth, DecodeError, OrderRef, OrderRequest, Parts, Pay, QueryRefund, Refund, Tags, kind,
};
use crate::code::{Method, Scene};
use crate::frame;
use crate::id::{OutTradeNo, ShortText, TransactionId};
use crate::text::{REASON_MAX, is_free, is_plain};
use crate::wire::{
    Reader, amount, currency, fields, mch_id, put_short, put_text, refund_no, wire_bool, wire_value,
};

impl<'a> Auth<'a> {
    /// The authentication fields of an unsigned request.
    pub const NONE: Auth<'static> = Auth { key_id: 0, timestamp_ms: 0, nonce: 0, signature: &[] };

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let key_id = reader.u32("key_id")?;
        let timestamp_ms = reader.u64("timestamp")?;
        let nonce = reader.u64("nonce")?;
        let signature = reader.text(64, "signature")?;
        if !matches!(signature.len(), 0 | 32 | 64) {
            return Err(DecodeError::invalid("signature"));
        }
        Ok(Self { key_id, timestamp_ms, nonce, signature })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        fields::<20>(out)
            .put(self.key_id.to_le_bytes())
            .put(self.timestamp_ms.to_le_bytes())
            .put(self.nonce.to_le_bytes())
            .end();
        put_text(out, self.signature);
    }
}

impl OrderRef {
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let transaction = reader.u64("transaction_id")?;
        let text = reader.text(32, "out_trade_no")?;
        match (transaction, text) {
            (0, text) => OutTradeNo::parse(text)
                .map(Self::OutTradeNo)
                .map_err(|_| DecodeError::invalid("out_trade_no")),
            (raw, []) => TransactionId::from_u64(raw)
                .map(Self::TransactionId)
                .ok_or(DecodeError::invalid("transaction_id")),
            _ => Err(DecodeError::invalid("out_trade_no")),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::OutTradeNo(no) => {
                out.extend_from_slice(&[0; 8]);
                put_short(out, no.short());
            }
            Self::TransactionId(id) => {
                out.extend_from_slice(&id.as_u64().to_le_bytes());
                out.push(0);
            }
        }
    }
}

/// Reads a text that appears unescaped in the canonical form.
fn signable_text<'a>(
    reader: &mut Reader<'a>,
    max: usize,
    field: &'static str,
) -> Result<&'a [u8], DecodeError> {
    let text = reader.text(max, field)?;
    if is_plain(text) { Ok(text) } else { Err(DecodeError::invalid(field)) }
}

fn reason<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let text = reader.text(REASON_MAX, "reason")?;
    if is_free(text) { Ok(text) } else { Err(DecodeError::invalid("reason")) }
}

impl<'a> Pay<'a> {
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
    #[inline]
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            amount: amount(reader)?,
            time_expire_ms: reader.u64("time_expire")?,
            wait_ms: reader.u32("wait")?,
            currency: currency(reader)?,
            method: wire_value!(reader, Method, u8, "method")?,
            scene: wire_value!(reader, Scene, u8, "scene")?,
            client_ip: reader.array("client_ip")?,
            mch_id: mch_id(reader)?,
            out_trade_no: OutTradeNo::parse(reader.text(32, "out_trade_no")?)
                .map_err(|_| DecodeError::invalid("out_trade_no"))?,
            payer_token: signable_text(reader, 128, "payer_token")?,
            device_id: signable_text(reader, 64, "device_id")?,
            notify: signable_text(reader, 64, "notify")?,
            tags: Tags::decode(reader)?,
            auth: Auth::decode(reader)?,
            second: Auth::decode(reader)?,
        };
        Ok((request, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        fields::<41>(out)
            .put(self.amount.minor().to_le_bytes())
            .put(self.time_expire_ms.to_le_bytes())
            .put(self.wait_ms.to_le_bytes())
            .put(self.currency.bytes())
            .put([self.method.wire(), self.scene.wire()])
            .put(self.client_ip)
            .end();
        put_short(out, self.mch_id.short());
        put_short(out, self.out_trade_no.short());
        put_text(out, self.payer_token);
        put_text(out, self.device_id);
        put_text(out, self.notify);
        self.tags.encode(out);
        self.auth.encode(out);
        self.second.encode(out);
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind::PAY, correlation);
        self.encode(out);
        frame::end(out, start);
    }

    /// Appends the canonical form that `auth` signs; `second` signs the same.
    pub fn canonical(&self, out: &mut Vec<u8>) {
        self.canonical_as(kind::PAY, out);
    }

    /// As [`Self::canonical`]; `kind` is PAY, AUTHORISE or LINK.
    pub fn canonical_as(&self, kind: u8, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        form.number(b"amount=", self.amount.minor().unsigned_abs());
        if self.client_ip != [0; 16] {
            form.hex(b"&client_ip=", &self.client_ip);
        }
        form.fixed(b"&currency=", self.currency.bytes());
        form.text(b"&device_id=", self.device_id);
        form.number(b"&key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.text(b"&method=", self.method.name().as_bytes());
        form.number(b"&nonce=", self.auth.nonce);
        form.text(b"&notify=", self.notify);
        match kind {
            kind::AUTHORISE => form.fixed(b"&op=", *b"authorise"),
            kind::LINK => form.fixed(b"&op=", *b"link"),
            _ => form.fixed(b"&op=", *b"pay"),
        }
        form.short(b"&out_trade_no=", self.out_trade_no.short());
        form.text(b"&payer_token=", self.payer_token);
        form.text(b"&scene=", self.scene.name().as_bytes());
        for (name, value) in self.tags.pairs() {
            form.tag(name, value);
        }
        form.number(b"&time_expire=", self.time_expire_ms);
        form.number(b"&timestamp=", self.auth.timestamp_ms);
    }

    /// Fingerprint of the immutable content: first 16 bytes of SHA-256 over its
    /// encoding in a fixed order. Never covers nonce, timestamp, signature,
    /// address or device.
    pub fn fingerprint(&self) -> [u8; 16] {
        let mut hash = Sha256::new();
        self.fingerprint_input(|piece| hash.update(piece));
        crate::channel::first_half(&hash)
    }

    /// Writes the fingerprint's input, for batch hashing. Not part of the stable interface.
    #[doc(hidden)]
    #[inline]
    pub fn fingerprint_input(&self, mut write: impl FnMut(&[u8])) {
        let mut fixed = [0; 21];
        fixed[..8].copy_from_slice(&self.amount.minor().to_le_bytes());
        fixed[8..16].copy_from_slice(&self.time_expire_ms.to_le_bytes());
        fixed[16..19].copy_from_slice(&self.currency.bytes());
        fixed[19] = self.method.wire();
        fixed[20] = self.scene.wire();
        write(&fixed);
        for field in
            [self.mch_id.as_bytes(), self.out_trade_no.as_bytes(), self.payer_token, self.notify]
        {
            write(&[field.len() as u8]);
            write(field);
        }
        write(&[self.tags.count]);
        write(self.tags.encoded);
    }
}

/// Writes a canonical form: `name=value` pairs joined by `&`, without empty values. Callers pass
/// the fields in dictionary order, with the separators in the names, which therefore have a
/// constant size. No form begins with an optional field.
pub(super) struct Form<'a> {
    out: &'a mut Vec<u8>,
}

impl<'a> Form<'a> {
    #[inline]
    pub(super) fn new(out: &'a mut Vec<u8>) -> Self {
        Self { out }
    }

    /// A value of constant size.
    #[inline]
    pub(super) fn fixed<const N: usize, const M: usize>(&mut self, name: &[u8; N], value: [u8; M]) {
        self.out.extend_from_slice(name);
        self.out.extend_from_slice(&value);
    }

    /// An identifier, which is never empty.
    #[inline]
    pub(super) fn short<const N: usize>(&mut self, name: &[u8; N], value: &ShortText) {
        self.out.extend_from_slice(name);
        value.append_to(self.out);
    }

    #[inline]
    pub(super) fn text<const N: usize>(&mut self, name: &[u8; N], value: &[u8]) {
        if !value.is_empty() {
            self.out.extend_from_slice(name);
            self.out.extend_from_slice(value);
        }
    }

    fn tag(&mut self, name: &[u8], value: &[u8]) {
        self.out.extend_from_slice(b"&tag.");
        self.out.extend_from_slice(name);
        self.out.push(b'=');
        self.out.extend_from_slice(value);
    }

    #[inline]
    pub(super) fn number<const N: usize>(&mut self, name: &[u8; N], value: u64) {
        self.out.extend_from_slice(name);
        self.out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
    }

    fn hex<const N: usize>(&mut self, name: &[u8; N], value: &[u8]) {
        self.out.extend_from_slice(name);
        for byte in value {
            self.out.push(HEX[usize::from(byte >> 4)]);
            self.out.push(HEX[usize::from(byte & 15)]);
        }
    }

    pub(super) fn order(&mut self, order: &OrderRef) {
        if let OrderRef::OutTradeNo(no) = order {
            self.short(b"&out_trade_no=", no.short());
        }
    }

    pub(super) fn transaction(&mut self, order: &OrderRef) {
        if let OrderRef::TransactionId(id) = order {
            self.number(b"&transaction_id=", id.as_u64());
        }
    }
}

const HEX: &[u8; 16] = b"0123456789abcdef";

impl<'a> OrderRequest<'a> {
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
    #[inline]
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            wait_ms: reader.u32("wait")?,
            refresh: wire_bool(reader, "refresh")?,
            order: OrderRef::decode(reader)?,
            mch_id: mch_id(reader)?,
            auth: Auth::decode(reader)?,
        };
        Ok((request, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.wait_ms.to_le_bytes());
        out.push(self.refresh.into());
        self.order.encode(out);
        put_short(out, self.mch_id.short());
        self.auth.encode(out);
    }

    /// Appends the whole frame; `kind` is QUERY, CLOSE or REVERSE.
    pub fn encode_frame(&self, kind: u8, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind, correlation);
        self.encode(out);
        frame::end(out, start);
    }

    /// Appends the canonical form; `kind` is QUERY, CLOSE or REVERSE.
    pub fn canonical(&self, kind: u8, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        form.number(b"key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.number(b"&nonce=", self.auth.nonce);
        let op: &[u8] = match kind {
            kind::CLOSE => b"close",
            kind::REVERSE => b"reverse",
            _ => b"query",
        };
        form.text(b"&op=", op);
        form.order(&self.order);
        if self.refresh {
            form.fixed(b"&refresh=", *b"1");
        }
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}

impl<'a> Refund<'a> {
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
    #[inline]
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            amount: amount(reader)?,
            wait_ms: reader.u32("wait")?,
            currency: currency(reader)?,
            order: OrderRef::decode(reader)?,
            mch_id: mch_id(reader)?,
            out_refund_no: refund_no(reader)?,
            reason: reason(reader)?,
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
        put_short(out, self.out_refund_no.short());
        put_text(out, self.reason);
        self.auth.encode(out);
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind::REFUND, correlation);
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
        form.fixed(b"&op=", *b"refund");
        form.short(b"&out_refund_no=", self.out_refund_no.short());
        form.order(&self.order);
        form.text(b"&reason=", self.reason);
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}

impl<'a> QueryRefund<'a> {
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
    #[inline]
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            order: OrderRef::decode(reader)?,
            mch_id: mch_id(reader)?,
            out_refund_no: refund_no(reader)?,
            auth: Auth::decode(reader)?,
        };
        Ok((request, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.order.encode(out);
        put_short(out, self.mch_id.short());
        put_short(out, self.out_refund_no.short());
        self.auth.encode(out);
    }

    /// Appends the whole frame.
    pub fn encode_frame(&self, correlation: u64, out: &mut Vec<u8>) {
        let start = frame::begin(out, kind::QUERY_REFUND, correlation);
        self.encode(out);
        frame::end(out, start);
    }

    /// Appends the canonical form.
    pub fn canonical(&self, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        form.number(b"key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.number(b"&nonce=", self.auth.nonce);
        form.fixed(b"&op=", *b"query_refund");
        form.short(b"&out_refund_no=", self.out_refund_no.short());
        form.order(&self.order);
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}
