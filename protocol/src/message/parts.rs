//! Optional parts after the last field of a message. Each is a u8 kind, a u16 length and
//! that many bytes, in any order. A reader skips unknown kinds.
//!
//! A truncated or malformed part ends the list. Trailing bytes never invalidate the body.

use super::part;
use crate::code::wire_enum;
use crate::frame::BODY_MAX;
use crate::id::ShortText;
use crate::wire::{Reader, put_short, short_text};
use std::net::{IpAddr, Ipv6Addr};

/// The parts of a body, still encoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parts<'a> {
    encoded: &'a [u8],
}

/// How much money moved, in minor units ([`part::MOVED`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moved(pub i64);

/// Until when the provider may execute a delayed charge, in Unix milliseconds
/// ([`part::EXECUTES_BY`]). Every reply has it while the payment waits for that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExecutesBy(pub u64);

/// The name of the field for which a request was rejected ([`part::FIELD_AT_FAULT`]), as
/// `docs/reference/quic-protocol.md` writes it. Never its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldAtFault(pub ShortText);

/// The address from which a gateway got the request that it passes on ([`part::CALLER`]). It
/// follows the request's last field, and the merchant does not sign it. An unspecified address says
/// that the gateway does not know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller(pub IpAddr);

/// Lets a site hold a query of an open payment or refund until its state changes ([`part::WATCH`]).
/// A query without it gets its response at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watch;

/// A [`Watch`] that may last longer than a payment's wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongPoll {
    /// How long the site may hold the query, milliseconds. It replaces the query's own wait.
    pub hold_ms: u32,
    /// The wire value of the state that the client last saw. Any other is reported at once, so that
    /// no change between two queries is missed.
    pub known_state: u8,
}

/// The QR code, link or wallet parameters that the payer needs to pay ([`part::OFFER`]). Every
/// reply carries it while the payment is `WAIT_PAYER`.
#[derive(Clone, PartialEq, Eq)]
pub struct Offer {
    /// The kind of offer.
    pub kind: OfferKind,
    /// Expiry, Unix milliseconds.
    pub until_ms: u64,
    /// The text itself, at most [`Offer::TEXT_MAX`] bytes. Never log it: anyone who has it can pay
    /// or identify the payer.
    pub text: String,
}

/// The wallet that the [`Offer`] beside it is for, such as `wechatpay` ([`part::OFFER_WALLET`]). The
/// name comes from the switch's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferWallet(pub ShortText);

wire_enum! {
    /// The kind of an [`Offer`].
    OfferKind: u8 {
        /// Text of a QR code.
        QrCode = 1,
        /// An address to open.
        Link = 2,
        /// Parameters for the wallet's SDK, as JSON.
        Wallet = 3,
    }
}

wire_enum! {
    /// What a declined payment means for another try ([`part::RETRY_ADVICE`]).
    RetryAdvice: u8 {
        /// Authenticate the payer, then pay under a new order ID.
        Authenticate = 1,
        /// Never try this card again.
        DoNotRetry = 2,
    }
}

wire_enum! {
    /// Where a refund was made that payswitch has only recorded ([`part::REFUND_ORIGIN`]).
    RefundOrigin: u8 {
        /// In the provider's app or portal.
        Provider = 1,
        /// The payer's bank or wallet took the money back.
        Chargeback = 2,
        /// By payswitch, in a part of the log that a restore has lost.
        Lost = 3,
    }
}

impl<'a> Parts<'a> {
    /// Wraps bytes that [`encoded`](Self::encoded) returned.
    pub fn new(encoded: &'a [u8]) -> Self {
        Self { encoded }
    }

    /// Returns the encoded parts, as they follow the body.
    pub fn encoded(self) -> &'a [u8] {
        self.encoded
    }

    /// Kind and content of each part, in their order.
    pub fn iter(self) -> impl Iterator<Item = (u8, &'a [u8])> {
        let mut reader = Reader::new(self.encoded);
        std::iter::from_fn(move || {
            let (kind, length) = (reader.u8("kind").ok()?, reader.u16("length").ok()?);
            reader.bytes(length.into(), "content").ok().map(|content| (kind, content))
        })
    }

    /// The content of the first part of a kind.
    pub fn find(self, wanted: u8) -> Option<&'a [u8]> {
        self.iter().find_map(|(kind, content)| (kind == wanted).then_some(content))
    }
}

impl Moved {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Reader::new(parts.find(part::MOVED)?).i64("moved").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::MOVED, |out| out.extend_from_slice(&self.0.to_le_bytes()));
    }
}

impl ExecutesBy {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Reader::new(parts.find(part::EXECUTES_BY)?).u64("executes_by").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::EXECUTES_BY, |out| out.extend_from_slice(&self.0.to_le_bytes()));
    }
}

impl FieldAtFault {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let content = parts.find(part::FIELD_AT_FAULT)?;
        short_text(&mut Reader::new(content), "field_at_fault").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::FIELD_AT_FAULT, |out| put_short(out, &self.0));
    }
}

impl Caller {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let octets: [u8; 16] = *parts.find(part::CALLER)?.first_chunk()?;
        Some(Self(Ipv6Addr::from(octets).to_canonical()))
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        let address = match self.0 {
            IpAddr::V4(v4) => v4.to_ipv6_mapped(),
            IpAddr::V6(v6) => v6,
        };
        put_part(out, part::CALLER, |out| out.extend_from_slice(&address.octets()));
    }
}

impl Watch {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        parts.find(part::WATCH).map(|_| Self)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::WATCH, |_| {});
    }
}

impl LongPoll {
    /// Sites shorten a longer `hold_ms` to this.
    pub const HOLD_MAX_MS: u32 = 30_000;

    /// Reads it from a body's parts.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::WATCH)?);
        Some(Self { hold_ms: reader.u32("hold").ok()?, known_state: reader.u8("state").ok()? })
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::WATCH, |out| {
            out.extend_from_slice(&self.hold_ms.to_le_bytes());
            out.push(self.known_state);
        });
    }
}

impl Offer {
    /// Longest text in bytes.
    pub const TEXT_MAX: usize = 8_192;

    /// Finds and decodes this part. `None` also for a kind that this version does not know.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::OFFER)?);
        let kind = OfferKind::from_wire(reader.u8("kind").ok()?)?;
        let until_ms = reader.u64("until").ok()?;
        let text = std::str::from_utf8(reader.remaining()).ok()?;
        (text.len() <= Self::TEXT_MAX).then(|| Self { kind, until_ms, text: text.to_owned() })
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        debug_assert!(self.text.len() <= Self::TEXT_MAX, "whoever takes an offer over looks");
        put_part(out, part::OFFER, |out| {
            out.push(self.kind.wire());
            out.extend_from_slice(&self.until_ms.to_le_bytes());
            out.extend_from_slice(self.text.as_bytes());
        });
    }
}

impl OfferWallet {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        short_text(&mut Reader::new(parts.find(part::OFFER_WALLET)?), "wallet").ok().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::OFFER_WALLET, |out| put_short(out, &self.0));
    }
}

impl RetryAdvice {
    /// Finds and decodes this part. `None` also for advice that this version does not know.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Self::from_wire(*parts.find(part::RETRY_ADVICE)?.first()?)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::RETRY_ADVICE, |out| out.push(self.wire()));
    }
}

impl RefundOrigin {
    /// Finds and decodes this part. `None` also for an origin that this version does not know.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Self::from_wire(*parts.find(part::REFUND_ORIGIN)?.first()?)
    }

    /// Appends the part to a body.
    pub fn encode(self, out: &mut Vec<u8>) {
        put_part(out, part::REFUND_ORIGIN, |out| out.push(self.wire()));
    }
}

// With the longest reply before it, an offer fits into a frame.
const _: () = assert!(Offer::TEXT_MAX + 1_024 <= BODY_MAX);

impl std::fmt::Debug for Offer {
    /// Omits the text, which must never be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Offer({} until {})", self.kind.name(), self.until_ms)
    }
}

pub(crate) fn put_part(out: &mut Vec<u8>, kind: u8, content: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[kind, 0, 0]);
    let start = out.len();
    content(out);
    let length = (out.len() - start) as u16;
    out[start - 2..start].copy_from_slice(&length.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Appends a part of any kind.
    fn put(out: &mut Vec<u8>, (kind, content): &(u8, Vec<u8>)) {
        put_part(out, *kind, |out| out.extend_from_slice(content));
    }

    fn other_parts() -> impl Strategy<Value = Vec<(u8, Vec<u8>)>> {
        let kind = prop_oneof![Just(part::OFFER), 4..=u8::MAX];
        vec((kind, vec(any::<u8>(), 0..60)), 0..5)
    }

    proptest! {
        #[test]
        fn each_kind_is_found_in_any_order_among_other_parts(
            (before, between, behind) in (other_parts(), other_parts(), other_parts()),
            moved: i64, field in "[a-z_.]{0,32}", moved_first: bool,
        ) {
            let moved = Moved(moved);
            let field = FieldAtFault(ShortText::new(field.as_bytes()).unwrap());
            let mut out = Vec::new();
            before.iter().for_each(|part| put(&mut out, part));
            if moved_first { moved.encode(&mut out) } else { field.encode(&mut out) }
            between.iter().for_each(|part| put(&mut out, part));
            if moved_first { field.encode(&mut out) } else { moved.encode(&mut out) }
            behind.iter().for_each(|part| put(&mut out, part));
            let parts = Parts::new(&out);
            prop_assert_eq!((Moved::of(parts), FieldAtFault::of(parts)), (Some(moved), Some(field)));
            prop_assert_eq!(parts.iter().count(), before.len() + between.len() + behind.len() + 2);
            prop_assert_eq!(parts.encoded(), &out[..]);
        }

        #[test]
        fn complete_parts_before_a_truncation_are_read(
            sent in vec((any::<u8>(), vec(any::<u8>(), 0..60)), 1..6), cut in 1..40_usize,
        ) {
            let mut out = Vec::new();
            let mut ends = Vec::new();
            for part in &sent {
                put(&mut out, part);
                ends.push(out.len());
            }
            let kept = out.len().saturating_sub(cut);
            let whole = ends.iter().filter(|&&end| end <= kept).count();
            let read: Vec<_> = Parts::new(&out[..kept]).iter().map(|(k, c)| (k, c.to_vec())).collect();
            prop_assert_eq!(&read[..], &sent[..whole]);
        }

        #[test]
        fn arbitrary_bytes_never_panic(noise in vec(any::<u8>(), 0..300)) {
            let parts = Parts::new(&noise);
            let read: usize = parts.iter().map(|(_, content)| content.len() + 3).sum();
            prop_assert!(read <= noise.len());
            let _ = (Moved::of(parts), FieldAtFault::of(parts), Offer::of(parts));
        }
    }

    #[test]
    fn an_offer_has_these_bytes_and_its_text_is_never_printed() {
        let text = "weixin://wxpay/bizpayurl?pr=1".to_owned();
        let offer = Offer { kind: OfferKind::QrCode, until_ms: 0x0102, text };
        let mut out = Vec::new();
        Moved(5).encode(&mut out);
        let start = out.len();
        offer.encode(&mut out);
        let expected = [&[1, 38, 0, 1, 2, 1, 0, 0, 0, 0, 0, 0], offer.text.as_bytes()].concat();
        assert_eq!(out[start..], expected);
        assert_eq!(Offer::of(Parts::new(&out)).as_ref(), Some(&offer));
        assert_eq!(format!("{offer:?}"), "Offer(QR_CODE until 258)");
        for kind in [0, 4, 255] {
            out[start + 3] = kind;
            assert_eq!(Offer::of(Parts::new(&out)), None, "no offer of a kind to come");
        }
        let longest = Offer { text: "x".repeat(Offer::TEXT_MAX), ..offer };
        out.clear();
        longest.encode(&mut out);
        assert_eq!(Offer::of(Parts::new(&out)), Some(longest));
        let length = out.len() as u16 - 2;
        out[1..3].copy_from_slice(&length.to_le_bytes());
        out.push(b'x');
        assert_eq!(Offer::of(Parts::new(&out)), None, "too long");
    }

    #[test]
    fn a_long_poll_is_a_watch_with_these_bytes() {
        let (poll, mut out) = (LongPoll { hold_ms: 0x0102, known_state: 2 }, Vec::new());
        poll.encode(&mut out);
        assert_eq!(out, [7, 5, 0, 2, 1, 0, 0, 2]);
        let read = |bytes: &[u8]| (Watch::of(Parts::new(bytes)), LongPoll::of(Parts::new(bytes)));
        assert_eq!(read(&out), (Some(Watch), Some(poll)));
        assert_eq!(read(&[7, 0, 0]), (Some(Watch), None));
    }

    #[test]
    fn a_caller_has_these_bytes() {
        let mut out = Vec::new();
        let caller = Caller([203, 0, 113, 7].into());
        caller.encode(&mut out);
        assert_eq!(out, [4, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 203, 0, 113, 7]);
        assert_eq!(Caller::of(Parts::new(&out)), Some(caller));
    }

    #[test]
    fn extra_content_is_ignored_and_short_content_is_none() {
        let mut out = Vec::new();
        put(&mut out, &(part::MOVED, vec![5, 0, 0, 0, 0, 0, 0, 0, 99]));
        put(&mut out, &(part::FIELD_AT_FAULT, b"\x06amount and more".to_vec()));
        let parts = Parts::new(&out);
        assert_eq!(Moved::of(parts), Some(Moved(5)));
        assert_eq!(FieldAtFault::of(parts).unwrap().0.as_str(), "amount");
        out.clear();
        put(&mut out, &(part::MOVED, vec![5; 7]));
        put(&mut out, &(part::FIELD_AT_FAULT, b"\x06amou".to_vec()));
        assert_eq!((Moved::of(Parts::new(&out)), FieldAtFault::of(Parts::new(&out))), (None, None));
    }
}
