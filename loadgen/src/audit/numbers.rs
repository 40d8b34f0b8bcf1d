//! The numbers that others know payments and refunds by, where these do not follow from the log's
//! sequences and ordinals: ids with an offset, and hashed refund numbers.
//!
//! Pure. Tested with the books.

use super::books::Books;
use crate::channel::number::Number;
use protocol::id::TransactionId;
use std::collections::HashMap;

/// What the log has said about numbers.
#[derive(Default)]
pub(super) struct Numbers {
    /// By shard, in the log's order: the first payment that an offset holds for, and the offset.
    offsets: HashMap<u16, Vec<(u32, u64)>>,
    /// The ordinals of refunds, by payment and hash.
    ordinals: HashMap<(u32, u32), u8>,
}

impl Books {
    /// The shard's later payments carry this offset in their ids.
    pub(super) fn offsets_ids(&mut self, shard: u16, offset: u64) {
        let first = self.table.len() as u32;
        self.numbers.offsets.entry(shard).or_default().push((first, offset));
    }

    /// A payment's `transaction_id`.
    pub(super) fn transaction(&self, at: u32) -> u64 {
        let payment = self.table.get(at);
        let offsets = self.numbers.offsets.get(&payment.shard).into_iter().flatten();
        let offset = offsets.rev().find(|(first, _)| *first <= at).map_or(0, |(_, offset)| *offset);
        TransactionId::new(payment.shard, payment.sequence + offset).as_u64()
    }

    /// Notes a refund's number at the service. Returns its hash, or 0 if the log names none.
    pub(super) fn names_refund(&mut self, at: u32, ordinal: u8, refund_no: &str) -> u32 {
        if refund_no.is_empty() {
            return 0;
        }
        let digest = self.table.get(at).digest;
        let number = Number::parse_text(refund_no.as_bytes());
        let Some(Number { hash, .. }) = number.filter(|it| it.digest == digest && it.hash != 0)
        else {
            self.about(9, at, format!("refund {ordinal}: {refund_no} is no number of its payment"));
            return 0;
        };
        if let Some(other) = self.numbers.ordinals.insert((at, hash), ordinal) {
            self.about(9, at, format!("refunds {other} and {ordinal} are both {refund_no}"));
        }
        hash
    }

    /// The ordinal of the refund that the service must know by this number, if the log has one.
    pub(super) fn refund_ordinal(&self, at: u32, number: &Number) -> Option<u8> {
        let hashed = self.numbers.ordinals.get(&(at, number.hash));
        let ordinal = hashed.copied().unwrap_or(number.ordinal);
        let line = self.refunds.get(&(at, ordinal))?;
        (line.hash == number.hash).then_some(ordinal)
    }
}
