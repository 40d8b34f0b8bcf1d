//! Parses the IDs under which the switch sends charges and refunds to a provider. An ID's 29 base32
//! characters encode the payment's digest, a kind and an ordinal. A refund's ID may have 32
//! characters instead, with a hash in place of the ordinal.

use protocol::id::ChannelNo;

/// The ordinal of the refund that a reversal makes. Ordinals from here on belong to refunds without
/// a merchant's refund ID.
pub const REVERSAL_ORDINAL: u8 = 100;

/// The kind that stands for the ID of a refund in the provider's console.
pub const EXTERNAL: u8 = b'E';

/// Set above the 25 bits of a hash, so that no hash is zero.
const HASHED: u32 = 1 << 25;

/// The ID under which the switch sends a charge or refund to a provider.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OutboundId {
    /// The payment's digest.
    pub digest: [u8; 16],
    /// P charge, R refund, V reversal, X orphan.
    pub kind: u8,
    /// The ordinal of the attempt or refund, or 0 if there is a hash.
    pub ordinal: u8,
    /// The opaque last five characters of a hashed refund ID, or 0 for other IDs.
    pub hash: u32,
}

impl std::hash::Hash for OutboundId {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        // Use other bytes than `spread`, which may already have selected the table.
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.digest[..8]);
        let own = u64::from(self.kind) << 32 | self.suffix();
        state.write_u64(u64::from_le_bytes(bytes) ^ own.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    }
}

impl OutboundId {
    /// Creates an ID of 29 characters.
    pub const fn new(digest: [u8; 16], kind: u8, ordinal: u8) -> Self {
        Self { digest, kind, ordinal, hash: 0 }
    }

    /// Creates a refund ID of 32 characters.
    pub const fn hashed(digest: [u8; 16], hash: u32) -> Self {
        Self { digest, kind: b'R', ordinal: 0, hash: hash | HASHED }
    }

    /// Whether it is the test order of `payswitch try`, which no log has and no payer sees.
    pub fn is_trial(&self) -> bool {
        self.digest.ends_with(b"try-only") && (self.kind, self.ordinal) == (b'P', 1)
    }

    /// Returns the ordinal or the hash, which distinguishes a payment's IDs of one kind.
    pub fn suffix(&self) -> u64 {
        u64::from(self.hash) | u64::from(self.ordinal)
    }

    /// Returns eight bytes of the digest, which are uniformly distributed.
    pub fn spread(&self) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.digest[8..]);
        u64::from_le_bytes(bytes)
    }

    /// Four other bytes of the digest, mixed with the ordinal. This distinguishes almost all IDs
    /// that share a table.
    pub fn tag(&self) -> u32 {
        let [a, b, c, d, ..] = self.digest;
        u32::from_le_bytes([a, b, c, d]) ^ u32::from(self.ordinal).wrapping_mul(0x9e37_79b9)
    }

    /// Parses an ID, or returns `None` if it does not have the switch's format.
    pub fn parse(no: &ChannelNo) -> Option<Self> {
        Self::parse_text(no.as_bytes())
    }

    /// The inverse of [`Self::parse_text`].
    pub fn text(&self) -> String {
        let digits = |value: u128, count: u32| {
            (0..count).rev().map(move |at| CROCKFORD[(value >> (5 * at)) as usize & 31])
        };
        let suffix = digits(self.suffix().into(), if self.hash == 0 { 2 } else { 5 });
        let head = digits(u128::from_be_bytes(self.digest), 26).chain([self.kind]);
        head.chain(suffix).map(char::from).collect()
    }

    /// Like [`Self::parse`], but for raw text.
    pub fn parse_text(text: &[u8]) -> Option<Self> {
        let (head, tail) = text.split_first_chunk()?;
        let (digest, (&kind, suffix)) = (digest(head)?, tail.split_first()?);
        match (kind, suffix.len()) {
            (b'P' | b'R' | b'V' | b'X', 2) => {
                Some(Self::new(digest, kind, base32(suffix)?.try_into().ok()?))
            }
            (b'R', 5) => Some(Self::hashed(digest, base32(suffix)? as u32)),
            _ => None,
        }
    }
}

/// Decodes the digest from 26 base32 characters.
fn digest(text: &[u8; 26]) -> Option<[u8; 16]> {
    // The first character carries three bits only, so 26 hold 8 + 60 + 60: shifts stay within 64.
    let first = u8::try_from(base32(&text[..2])?).ok()?;
    let (middle, low) = (base32(&text[2..14])?, base32(&text[14..])?);
    let mut digest = [0; 16];
    digest[..8].copy_from_slice(&(u64::from(first) << 56 | middle >> 4).to_be_bytes());
    digest[8..].copy_from_slice(&(middle << 60 | low).to_be_bytes());
    Some(digest)
}

/// The value of up to twelve characters; `None` if one is outside the alphabet.
fn base32(text: &[u8]) -> Option<u64> {
    let (bits, all) = text.iter().fold((0, 0), |(bits, all), byte| {
        let digit = DIGITS[usize::from(*byte)];
        (bits << 5 | u64::from(digit), all | digit)
    });
    (all < 32).then_some(bits)
}

const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// Value of a base32 character, 255 for others.
const DIGITS: [u8; 256] = {
    let mut digits = [255; 256];
    let mut at = 0;
    while at < CROCKFORD.len() {
        digits[CROCKFORD[at] as usize] = at as u8;
        at += 1;
    }
    digits
};

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::channel::{NumberKind, channel_number};

    #[test]
    fn ids_are_parsed_as_the_protocol_writes_them() {
        for seed in 0..=255_u8 {
            let digest: [u8; 16] = std::array::from_fn(|at| seed.wrapping_mul(31) ^ at as u8);
            for kind in [NumberKind::Charge, NumberKind::Refund, NumberKind::Orphan] {
                let id = OutboundId::parse(&channel_number(&digest, kind, seed)).unwrap();
                assert_eq!(id, OutboundId::new(digest, kind as u8, seed));
            }
        }
    }

    #[test]
    fn only_a_refund_has_a_hashed_id_and_no_hash_is_an_ordinal() {
        let short = channel_number(&[7; 16], NumberKind::Refund, 0);
        let read =
            |tail| OutboundId::parse_text(format!("{}{tail}", &short.as_str()[..26]).as_bytes());
        assert_eq!(read("RZZZZZ"), Some(OutboundId::hashed([7; 16], (1 << 25) - 1)));
        assert_eq!(read("R00000"), Some(OutboundId::hashed([7; 16], 0)));
        assert_ne!(read("R00000"), OutboundId::parse(&short));
        for other in ["P00001", "V00001", "X00001", "R0001", "R000001", "R0000U", "R80", ""] {
            assert_eq!(read(other), None, "{other}");
        }
    }

    #[test]
    fn other_texts_are_rejected() {
        let good = channel_number(&[7; 16], NumberKind::Charge, 1);
        for at in 0..29 {
            let mut text = good.as_bytes().to_vec();
            text[at] = b'U';
            assert_eq!(OutboundId::parse_text(&text), None, "{at}");
        }
        assert_eq!(OutboundId::parse_text(b"short"), None);
    }
}
