//! The IDs that we send to providers (docs/reference/quic-protocol.md, section 10), packed into 20
//! bytes because a comparison holds millions of them.

use crate::engine::Namespace;
use books::BookRecord;
use protocol::channel::order_digest;
use sha2::{Digest as _, Sha256};

const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const KINDS: &[u8; 4] = b"PRVX";
/// The base-32 value of each byte, or at least 32 if it is not a digit.
const VALUES: [u8; 256] = {
    let (mut values, mut at) = ([u8::MAX; 256], 0);
    while at < CROCKFORD.len() {
        values[CROCKFORD[at] as usize] = at as u8;
        at += 1;
    }
    values
};

/// The first 26 characters of an ID, which all IDs of one payment share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Digest([u64; 2]);

impl Digest {
    /// Hashes a provider's reference, as a placeholder for its payment's digest.
    pub(super) fn of_reference(reference: &[u8]) -> Self {
        let hash = Sha256::digest(reference);
        Self([0, 8].map(|start| u64::from_be_bytes(std::array::from_fn(|at| hash[start + at]))))
    }

    /// The index of its range, if all digests are divided into `count` equal ranges.
    pub(super) fn bucket(self, count: usize) -> usize {
        ((u128::from(self.0[0]) * count as u128) >> 64) as usize
    }

    fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.0[0]) << 64 | u128::from(self.0[1])).to_be_bytes()
    }

    /// Converts between the digest sent to native channels and the one sent to providers' accounts,
    /// which is XORed with the log's namespace. The conversion is its own inverse.
    pub(super) fn masked(self, namespace: Namespace) -> Self {
        let digest = u128::from_be_bytes(namespace.mask(&self.to_bytes()));
        Self([(digest >> 64) as u64, digest as u64])
    }
}

/// Derives the log's namespace from a record. This works for any record with an account.
pub fn namespace_of(record: &BookRecord) -> Option<Namespace> {
    let (sent, _) = parse(record.charge_no.filter(|_| record.account.is_some())?.as_bytes())?;
    let (sent, own) = (sent.to_bytes(), order_digest(&record.mch_id, &record.out_trade_no));
    Some(Namespace::from_bytes(std::array::from_fn(|at| sent[at] ^ own[at])))
}

/// The rest of an ID: a letter for its kind, and an ordinal or a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tail(u32);

impl Tail {
    /// The absence of an ID of ours.
    pub(super) const NONE: Self = Self(u32::MAX);
    /// Stands in for the charge ID of a CSV row whose reference no record has.
    pub(super) const UNKNOWN: Self = Self(256);
    /// Stands in for the charge ID of a CSV row whose reference several records have.
    pub(super) const AMBIGUOUS: Self = Self(257);
    const KIND_SHIFT: u32 = 26;
    const HASHED: u32 = 1 << 25;
    const EXTERNAL: u32 = 4 << Self::KIND_SHIFT;

    /// A placeholder for an external refund, which has no ID of ours. These sort by ordinal.
    pub(super) fn external(ordinal: u8) -> Self {
        Self(Self::EXTERNAL | u32::from(ordinal))
    }

    pub(super) fn is_external(self) -> bool {
        self.0 & !0xff == Self::EXTERNAL
    }

    pub(super) fn is_unmatched(self) -> bool {
        self == Self::UNKNOWN || self == Self::AMBIGUOUS
    }

    pub(super) fn is_charge(self) -> bool {
        self.0 >> Self::KIND_SHIFT == 0
    }

    /// The charges that may follow this one: a payment has at most eight attempts.
    pub(super) fn later_charges(self) -> impl Iterator<Item = Self> {
        (self.0.saturating_add(1)..=8).map(Self)
    }
}

/// Parses an ID. Returns `None` if payswitch cannot have generated it.
pub(super) fn parse(text: &[u8]) -> Option<(Digest, Tail)> {
    let (head, [kind, rest @ ..]) = text.split_at_checked(26)? else { return None };
    let (top, middle, bottom) = (value(&head[..2])?, value(&head[2..14])?, value(&head[14..])?);
    let digest = (top < 256).then_some([top << 56 | middle >> 4, middle << 60 | bottom])?;
    let low = value(rest)?;
    let low = match (kind, rest.len()) {
        (_, 2) if low < 256 => low as u32,
        (b'R', 5) => low as u32 | Tail::HASHED,
        _ => return None,
    };
    let kind = KINDS.iter().position(|known| known == kind)? as u32;
    Some((Digest(digest), Tail(kind << Tail::KIND_SHIFT | low)))
}

/// The value of up to 12 base-32 digits. They are validated together, which saves a branch each.
fn value(text: &[u8]) -> Option<u64> {
    let digits = text.iter().map(|byte| u64::from(VALUES[usize::from(*byte)]));
    let (value, bits) =
        digits.fold((0_u64, 0_u64), |(value, bits), it| (value << 5 | it, bits | it));
    (bits < 32).then_some(value)
}

/// Formats an ID: the inverse of [`parse`].
pub(super) fn format_id(Digest([high, low]): Digest, Tail(tail): Tail) -> String {
    let digits = |value: u128, count: u32| {
        (0..count).rev().map(move |at| char::from(CROCKFORD[(value >> (5 * at)) as usize & 31]))
    };
    let kind = char::from(KINDS[(tail >> Tail::KIND_SHIFT) as usize & 3]);
    let rest = digits(tail.into(), if tail & Tail::HASHED == 0 { 2 } else { 5 });
    digits(u128::from(high) << 64 | u128::from(low), 26).chain([kind]).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use protocol::channel::{NumberKind, channel_number, hashed_refund_number};
    use protocol::id::OutRefundNo;

    proptest! {
        #[test]
        fn every_id_round_trips(digest: [u8; 16], ordinal: u8, no in "[a-z]{1,32}") {
            use NumberKind::{Charge, Orphan, Refund, Reversal};
            let hashed = hashed_refund_number(&digest, &OutRefundNo::parse(no.as_bytes()).unwrap());
            let counted = [Charge, Refund, Reversal, Orphan].map(|it| channel_number(&digest, it, ordinal));
            for number in counted.into_iter().chain([hashed]) {
                let (payment, tail) = parse(number.as_bytes()).unwrap();
                prop_assert_eq!(format_id(payment, tail), number.as_str());
                prop_assert_eq!(tail.is_charge(), number == counted[0]);
            }
        }
    }

    #[test]
    fn other_ids_are_foreign() {
        assert!(parse(b"217P2QPTH4BPNA96135QS2T78NP01").is_some());
        for other in [
            "",
            "217P2QPTH4BPNA96135QS2T78N",
            "217P2QPTH4BPNA96135QS2T78NP0",
            "217P2QPTH4BPNA96135QS2T78NP80",
            "217P2QPTH4BPNA96135QS2T78NP00001",
            "217P2QPTH4BPNA96135QS2T78NQ01",
            "817P2QPTH4BPNA96135QS2T78NP01",
            "217P2QPTH4BPNA96135QS2T78UP01",
            "42000002632019021677001342121",
        ] {
            assert_eq!(parse(other.as_bytes()), None, "{other}");
        }
    }
}
