//! Signs a merchant's requests: fills key id, timestamp, nonce and signature.

use crate::frame;
use crate::message::{Auth, Caller, Checkout, kind, part, put_part};
use crate::sign::SigningKey;
use std::cell::RefCell;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

/// A merchant's signing key (HMAC-SHA256 or Ed25519) and its id on the wire. No
/// `Debug`: it cannot be printed by accident.
#[derive(Clone)]
pub struct Signer {
    /// Boxed, because servers move a signer with every request.
    first: Option<Box<(u32, SigningKey)>>,
    second: Option<Box<(u32, SigningKey)>>,
    /// Signatures made elsewhere, used instead of the keys.
    signed: Option<Box<Signed>>,
    caller: Option<Caller>,
    checkout: Option<Box<Checkout>>,
    is_for_report: bool,
}

impl Signer {
    /// Signs with `key`, which the switch knows as `key_id` (not 0).
    pub fn new(key_id: u32, key: SigningKey) -> Self {
        Self { first: Some(Box::new((key_id, key))), ..Self::certificate() }
    }

    /// Sends unsigned: for deployments that trust this gateway's certificate.
    pub fn certificate() -> Self {
        Self {
            first: None,
            second: None,
            signed: None,
            caller: None,
            checkout: None,
            is_for_report: false,
        }
    }

    /// Forwards the signatures that a merchant made itself, for one request. Only the key id and
    /// signature of `second` are sent; pass [`Auth::NONE`] if there is none. Returns `None` if a
    /// signature is longer than 64 bytes.
    pub fn signed(first: &Auth<'_>, second: &Auth<'_>) -> Option<Self> {
        let Auth { timestamp_ms, nonce, .. } = *first;
        let (first, second) = (Signature::read(first)?, Signature::read(second)?);
        let signed = Some(Box::new(Signed { timestamp_ms, nonce, first, second }));
        Some(Self { signed, ..Self::certificate() })
    }

    /// Also signs payments with a second key, as large amounts require. Other requests carry one
    /// signature.
    #[must_use]
    pub fn with_second(mut self, key_id: u32, key: SigningKey) -> Self {
        self.second = Some(Box::new((key_id, key)));
        self
    }

    /// Sets the address from which this gateway got the requests. A site checks it against the
    /// merchant's `addresses`, if the gateway's entry has `trust_caller_address`.
    #[must_use]
    pub fn for_caller(mut self, address: IpAddr) -> Self {
        self.caller = Some(Caller(address));
        self
    }

    /// Marks the requests as the hosted checkout's. The gateway's entry needs `front`.
    #[must_use]
    pub fn for_checkout(mut self, checkout: Checkout) -> Self {
        self.checkout = Some(Box::new(checkout));
        self
    }

    /// Marks queries as made for a report, so that they do not count towards the merchant's
    /// `query_per_minute`. Sites ignore this unless the gateway's entry has `front`.
    #[must_use]
    pub fn for_report(mut self) -> Self {
        self.is_for_report = true;
        self
    }

    /// Appends a request's frame: the fields that `body` writes, then the parts.
    pub(super) fn frame(
        &self,
        (kind, correlation): (u8, u64),
        out: &mut Vec<u8>,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = frame::begin(out, kind, correlation);
        body(out);
        if let Some(caller) = self.caller {
            caller.encode(out);
        }
        if let Some(checkout) = &self.checkout {
            checkout.encode(out);
        }
        // Without this part, a leader of version 0.9.0 charges a pay that is signed after its close.
        if matches!(kind, kind::CLOSE | kind::REVERSE) {
            put_part(out, 37, |_| {});
        }
        if self.is_for_report && matches!(kind, kind::QUERY | kind::QUERY_REFUND) {
            put_part(out, part::REPORT, |_| {});
        }
        frame::end(out, start);
    }

    /// Signs the canonical form that `canonical` writes for the signature data
    /// it is given.
    pub(super) fn sign(&self, canonical: impl FnOnce(Auth<'static>, &mut Vec<u8>)) -> Signed {
        if let Some(signed) = self.signed.as_deref() {
            return signed.clone();
        }
        let key_id = self.first.as_deref().map_or(0, |(key_id, _)| *key_id);
        let (timestamp_ms, nonce) = (now_ms(), random());
        let mut form = Vec::new();
        if self.first.is_some() || self.second.is_some() {
            form.reserve(512);
            canonical(Auth { key_id, timestamp_ms, nonce, signature: &[] }, &mut form);
        }
        Signed {
            timestamp_ms,
            nonce,
            first: Signature::of(&form, self.first.as_deref()),
            second: Signature::of(&form, self.second.as_deref()),
        }
    }
}

/// The signatures of one request.
#[derive(Clone)]
pub(super) struct Signed {
    timestamp_ms: u64,
    nonce: u64,
    first: Signature,
    second: Signature,
}

impl Signed {
    pub(super) fn auth(&self) -> Auth<'_> {
        self.block(&self.first)
    }

    /// The second signature block of a pay; `Auth::NONE` when there is no
    /// second key.
    pub(super) fn second(&self) -> Auth<'_> {
        if self.second.len == 0 { Auth::NONE } else { self.block(&self.second) }
    }

    fn block<'a>(&self, signature: &'a Signature) -> Auth<'a> {
        Auth {
            key_id: signature.key_id,
            timestamp_ms: self.timestamp_ms,
            nonce: self.nonce,
            signature: &signature.bytes[..signature.len],
        }
    }
}

/// A signature on the stack; empty without a key.
#[derive(Clone)]
struct Signature {
    key_id: u32,
    bytes: [u8; 64],
    len: usize,
}

impl Signature {
    fn read(auth: &Auth<'_>) -> Option<Self> {
        let len = auth.signature.len();
        let mut signature = Self { key_id: auth.key_id, bytes: [0; 64], len };
        signature.bytes.get_mut(..len)?.copy_from_slice(auth.signature);
        Some(signature)
    }

    fn of(form: &[u8], key: Option<&(u32, SigningKey)>) -> Self {
        let mut signature = Self { key_id: 0, bytes: [0; 64], len: 0 };
        if let Some((key_id, key)) = key {
            signature.key_id = *key_id;
            signature.len = key.sign(form, &mut signature.bytes);
        }
        signature
    }
}

fn now_ms() -> u64 {
    since_epoch().as_millis() as u64
}

fn since_epoch() -> std::time::Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A random number, or the clock's nanoseconds if the system's generator fails. Nonces and pauses
/// only have to differ.
pub(super) fn random() -> u64 {
    thread_local! {
        // A call of the generator costs about the same for 8 bytes as for 512.
        static UNUSED: RefCell<Vec<[u8; 8]>> = const { RefCell::new(Vec::new()) };
    }
    let bytes = UNUSED.with_borrow_mut(|unused| {
        if unused.is_empty() {
            let mut batch = [[0; 8]; 64];
            aws_lc_rs::rand::fill(batch.as_flattened_mut()).ok()?;
            unused.extend(batch);
        }
        unused.pop()
    });
    bytes.map_or_else(|| since_epoch().as_nanos() as u64, u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::{Signer, frame, kind};

    #[test]
    fn only_closes_and_reversals_end_with_the_reserved_part() {
        for (kind, has_part) in [(kind::CLOSE, true), (kind::REVERSE, true), (kind::QUERY, false)] {
            let mut out = Vec::new();
            Signer::certificate().frame((kind, 1), &mut out, |_| {});
            let parts: &[u8] = if has_part { &[37, 0, 0] } else { &[] };
            assert_eq!(&out[frame::HEADER_LEN..], parts);
        }
    }

    #[test]
    fn nonces_differ_within_and_across_batches() {
        let nonces: std::collections::HashSet<_> = (0..200).map(|_| super::random()).collect();
        assert_eq!(nonces.len(), 200);
    }
}
