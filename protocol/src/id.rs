//! Identifiers, parsed once at the edge and trusted afterwards.

/// Why an identifier was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdError {
    /// Empty, or longer than its limit.
    Length,
    /// A byte outside the identifier's alphabet, at this offset.
    Alphabet(usize),
}

/// Up to 32 bytes of ASCII, kept inline so that records and requests need no
/// allocation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ShortText {
    len: u8,
    bytes: [u8; 32],
}

impl ShortText {
    /// Longest text in bytes.
    pub const MAX: usize = 32;

    /// The empty text.
    pub const EMPTY: Self = Self { len: 0, bytes: [0; 32] };

    /// Copies `text`; `None` when it is longer than 32 bytes or not printable ASCII.
    #[inline]
    pub fn new(text: &[u8]) -> Option<Self> {
        let is_printable = |byte: u8| byte.wrapping_sub(0x20) < 0x5f;
        if text.len() > Self::MAX || !all(text, is_printable) {
            return None;
        }
        Some(Self::copied(text))
    }

    /// The first 32 bytes of `text`, which is what the switch stores of a provider's ID. `None`
    /// when they are not printable ASCII.
    pub fn truncated(text: &[u8]) -> Option<Self> {
        Self::new(&text[..text.len().min(Self::MAX)])
    }

    /// Copies a text of at most 32 bytes, which the caller validates. The bytes are assembled in
    /// registers: reading them back from overlapping stores would stall the processor.
    #[inline(always)]
    fn copied(text: &[u8]) -> Self {
        let (low, high) = text.split_at(text.len().min(16));
        let mut bytes = [0; Self::MAX];
        bytes[..16].copy_from_slice(&zero_extended(low).to_le_bytes());
        bytes[16..].copy_from_slice(&zero_extended(high).to_le_bytes());
        Self { len: text.len() as u8, bytes }
    }

    /// Counts the allowed bytes among all 32, for comparison with the length; the zero padding is
    /// never allowed. Branch-free, so that the compiler can vectorize it.
    #[inline]
    fn count(&self, allowed: impl Fn(u8) -> bool) -> usize {
        self.bytes.iter().map(|&byte| u8::from(allowed(byte))).sum::<u8>().into()
    }

    /// Appends the text to `out` with a fixed-size copy of 32 bytes, then truncates the padding.
    #[inline]
    pub(crate) fn append_to(&self, out: &mut Vec<u8>) {
        let end = out.len() + usize::from(self.len);
        out.extend_from_slice(&self.bytes);
        out.truncate(end);
    }

    /// The bytes of the text.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len as usize]
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        // Only printable ASCII gets in through `new`.
        std::str::from_utf8(self.as_bytes()).unwrap_or("")
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether the text is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl Default for ShortText {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl std::fmt::Debug for ShortText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

impl std::fmt::Display for ShortText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether all of at most 32 bytes are allowed. Two windows that may overlap cover them, and each
/// is tested without a branch, so that the compiler can vectorize it.
#[inline(always)]
fn all(text: &[u8], allowed: impl Fn(u8) -> bool) -> bool {
    #[inline(always)]
    fn ends<const N: usize>(text: &[u8], allowed: impl Fn(u8) -> bool) -> bool {
        let (head, tail) = (&text[..N], &text[text.len() - N..]);
        let mut all = true;
        for at in 0..N {
            all &= allowed(head[at]) & allowed(tail[at]);
        }
        all
    }
    match text.len() {
        16.. => ends::<16>(text, allowed),
        8.. => ends::<8>(text, allowed),
        4.. => ends::<4>(text, allowed),
        _ => text.iter().all(|&byte| allowed(byte)),
    }
}

/// Up to 16 bytes as a little-endian number, from two loads that may overlap.
#[inline(always)]
fn zero_extended(bytes: &[u8]) -> u128 {
    if let (Some(head), Some(tail)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let high = u64::from_le_bytes(*tail).unbounded_shr(8 * (16 - bytes.len() as u32));
        u128::from(u64::from_le_bytes(*head)) | u128::from(high) << 64
    } else if let (Some(head), Some(tail)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let tail = u64::from(u32::from_le_bytes(*tail)) << (8 * (bytes.len() - 4));
        (u64::from(u32::from_le_bytes(*head)) | tail).into()
    } else {
        bytes.iter().rev().fold(0, |value, byte| value << 8 | u32::from(*byte)).into()
    }
}

#[inline]
fn alphanumeric(byte: u8) -> bool {
    (byte.wrapping_sub(b'0') < 10) | ((byte | 0x20).wrapping_sub(b'a') < 26)
}

#[inline]
fn is_mch_id_byte(byte: u8) -> bool {
    alphanumeric(byte) | (byte == b'_') | (byte == b'-')
}

#[inline]
fn is_order_id_byte(byte: u8) -> bool {
    is_mch_id_byte(byte) | (byte == b'|') | (byte == b'*')
}

#[inline(always)]
fn checked(text: &[u8], allowed: impl Fn(u8) -> bool) -> Result<ShortText, IdError> {
    if text.is_empty() || text.len() > ShortText::MAX {
        return Err(IdError::Length);
    }
    if all(text, &allowed) {
        return Ok(ShortText::copied(text));
    }
    Err(IdError::Alphabet(text.iter().position(|&byte| !allowed(byte)).unwrap_or(0)))
}

#[inline]
fn checked_padded(
    bytes: [u8; ShortText::MAX],
    allowed: impl Fn(u8) -> bool,
) -> Result<ShortText, IdError> {
    let [low, high] =
        [0, 16].map(|at| u128::from_le_bytes(std::array::from_fn(|byte| bytes[at + byte])));
    let zeros = if high == 0 { 128 + low.leading_zeros() } else { high.leading_zeros() };
    let text = ShortText { len: (ShortText::MAX as u32 - zeros / 8) as u8, bytes };
    match text.count(&allowed) {
        _ if text.is_empty() => Err(IdError::Length),
        count if count == text.len() => Ok(text),
        _ => Err(IdError::Alphabet(bytes.iter().position(|&byte| !allowed(byte)).unwrap_or(0))),
    }
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $allowed:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
        pub struct $name(ShortText);

        impl $name {
            /// Parses the identifier.
            ///
            /// # Errors
            /// [`IdError`] when the length or a byte is not allowed.
            #[inline]
            pub fn parse(text: &[u8]) -> Result<Self, IdError> {
                checked(text, $allowed).map(Self)
            }

            /// Parses an identifier that is zero-padded to 32 bytes. It is handled as two words,
            /// for callers that build an identifier and read it at once.
            ///
            /// # Errors
            /// [`IdError`] when the length or a byte is not allowed.
            #[inline]
            pub fn parse_padded(text: [u8; ShortText::MAX]) -> Result<Self, IdError> {
                checked_padded(text, $allowed).map(Self)
            }

            /// The identifier's bytes.
            #[inline]
            pub fn as_bytes(&self) -> &[u8] {
                self.0.as_bytes()
            }

            /// The identifier's text, as fields carry it.
            #[inline]
            pub(crate) fn short(&self) -> &ShortText {
                &self.0
            }

            /// The identifier as text.
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
        }

        impl From<$name> for ShortText {
            #[inline]
            fn from(id: $name) -> Self {
                id.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.0.as_str())
            }
        }
    };
}

text_id!(
    /// A merchant ID: 1-32 of `[0-9A-Za-z_-]`.
    MchId,
    is_mch_id_byte
);
text_id!(
    /// An order ID, which the merchant chooses: 1-32 of `[0-9A-Za-z_|*-]`.
    OutTradeNo,
    is_order_id_byte
);
text_id!(
    /// A refund ID, which the merchant chooses: same alphabet as [`OutTradeNo`].
    OutRefundNo,
    is_order_id_byte
);
text_id!(
    /// The deterministic charge or refund ID that is sent to a provider: 29 characters (see
    /// [`crate::channel::channel_number`]), or 32 if it is hashed.
    ChannelNo,
    alphanumeric
);

impl ChannelNo {
    /// Takes text that `channel_number` built from the base32 alphabet.
    #[inline]
    pub(crate) fn from_base32<const N: usize>(text: &[u8; N]) -> Self {
        debug_assert!(Self::parse(text).is_ok());
        Self(ShortText::copied(text))
    }
}

/// The ID of a shard, which is a partition of the merchants; see [`MchId::shard`].
pub type ShardId = u16;

impl MchId {
    /// The shard that owns this merchant: FNV-1a (64 bit) of the id, modulo
    /// the number of shards. Stable: it is part of the wire specification.
    pub fn shard(&self, shards: u16) -> ShardId {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for byte in self.as_bytes() {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        (hash % u64::from(shards)) as ShardId
    }
}

/// The ID that payswitch assigns to a payment, with 18 decimal digits:
/// `(100 + shard) * 10^15 + sequence`. Each shard assigns its sequence in log order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct TransactionId(u64);

const SEQUENCES: u64 = 1_000_000_000_000_000;

impl TransactionId {
    /// The id of payment number `sequence` (below 10^15) of `shard` (below 900).
    pub fn new(shard: ShardId, sequence: u64) -> Self {
        debug_assert!(sequence < SEQUENCES && shard < 900);
        Self((100 + u64::from(shard)) * SEQUENCES + sequence)
    }

    /// Reads an id from the wire; `None` unless it has exactly 18 digits.
    pub fn from_u64(raw: u64) -> Option<Self> {
        (100 * SEQUENCES..1000 * SEQUENCES).contains(&raw).then_some(Self(raw))
    }

    /// Returns the wire value.
    pub fn as_u64(self) -> u64 {
        self.0
    }

    /// The shard that assigned it.
    pub fn shard(self) -> ShardId {
        (self.0 / SEQUENCES - 100) as ShardId
    }

    /// The payment's sequence number within its shard.
    pub fn sequence(self) -> u64 {
        self.0 % SEQUENCES
    }
}

impl std::fmt::Display for TransactionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:018}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alphabets_are_exactly_as_specified() {
        for byte in 0..=255_u8 {
            let (alnum, text) = (byte.is_ascii_alphanumeric(), [byte]);
            let merchant = alnum || b"_-".contains(&byte);
            let order_id = alnum || b"_|*-".contains(&byte);
            assert_eq!(MchId::parse(&text).is_ok(), merchant, "{byte}");
            assert_eq!(OutTradeNo::parse(&text).is_ok(), order_id, "{byte}");
            assert_eq!(OutRefundNo::parse(&text).is_ok(), order_id, "{byte}");
            assert_eq!(ChannelNo::parse(&text).is_ok(), alnum, "{byte}");
        }
        assert_eq!(MchId::parse(b""), Err(IdError::Length));
        assert_eq!(MchId::parse(&[b'a'; 33]), Err(IdError::Length));
        assert_eq!(MchId::parse(&[b'a'; 32]).map(|id| id.as_bytes().len()), Ok(32));
        assert_eq!(MchId::parse(b"ab c"), Err(IdError::Alphabet(2)));
    }

    #[test]
    fn texts_of_every_length_are_copied_and_checked_at_every_offset() {
        let text: Vec<u8> = (b'0'..=b'9').chain(b'A'..=b'Z').collect();
        for len in 0..=ShortText::MAX {
            let short = ShortText::new(&text[..len]).unwrap();
            assert_eq!(short.as_bytes(), &text[..len]);
            assert_eq!(short.bytes[len..], [0; 32][len..]);
            let mut out = b"before".to_vec();
            short.append_to(&mut out);
            assert_eq!(out[6..], text[..len]);
            for at in 0..len {
                for bad in [0, 0x1f, 0x7f, 0x80, 0xff] {
                    let mut spoilt = text[..len].to_vec();
                    spoilt[at] = bad;
                    assert_eq!(ShortText::new(&spoilt), None, "{bad} at {at} of {len}");
                    assert_eq!(OutTradeNo::parse(&spoilt), Err(IdError::Alphabet(at)));
                }
            }
        }
        assert_eq!(ShortText::new(&text[..33]), None);
    }

    #[test]
    fn padded_texts_parse_like_unpadded_ones() {
        let text: Vec<u8> = (b'0'..=b'9').chain(b'A'..=b'Z').collect();
        let padded = |text: &[u8]| {
            let mut padded = [0; 32];
            padded[..text.len()].copy_from_slice(text);
            padded
        };
        for len in 0..=ShortText::MAX {
            let text = &text[..len];
            assert_eq!(OutTradeNo::parse_padded(padded(text)), OutTradeNo::parse(text));
            for at in 0..len {
                for bad in [0, b' ', 0x80, 0xff] {
                    let mut spoilt = text.to_vec();
                    spoilt[at] = bad;
                    // A zero at its end only makes it shorter.
                    let end = spoilt.len() - usize::from(bad == 0 && at + 1 == len);
                    let expected = OutTradeNo::parse(&spoilt[..end]);
                    assert_eq!(OutTradeNo::parse_padded(padded(&spoilt)), expected, "{bad} {at}");
                }
            }
        }
    }

    #[test]
    fn short_texts_hold_exactly_printable_ascii() {
        for byte in 0..=255_u8 {
            assert_eq!(ShortText::new(&[byte]).is_some(), (0x20..0x7f).contains(&byte), "{byte}");
        }
    }

    #[test]
    fn shard_function_has_the_specified_values() {
        // FNV-1a 64 of "a" is af63dc4c8601ec8c (the function's own test vector).
        let id = MchId::parse(b"a").ok();
        assert_eq!(id.map(|id| id.shard(12)), Some((0xaf63_dc4c_8601_ec8c_u64 % 12) as u16));
        assert_eq!(id.map(|id| id.shard(1)), Some(0));
    }

    #[test]
    fn transaction_ids_have_18_digits_and_encode_the_shard() {
        let id = TransactionId::new(7, 42);
        assert_eq!(id.to_string(), "107000000000000042");
        assert_eq!((id.shard(), id.sequence()), (7, 42));
        assert_eq!(TransactionId::from_u64(id.as_u64()), Some(id));
        assert_eq!(TransactionId::from_u64(99_999_999_999_999_999), None);
        assert_eq!(TransactionId::from_u64(1_000_000_000_000_000_000), None);
        assert_eq!(TransactionId::from_u64(u64::MAX), None);
    }
}
