//! The numbers that others know payments and refunds by, where these do not follow from the log's
//! sequences and ordinals: ids after a restore, and hashed refund numbers.
//!
//! Pure. Tested with the books.

use super::Auditor;
use crate::rule::Rule;
use crate::table::Payment;
use loadgen_common::number::Number;
use protocol::id::TransactionId;
use std::collections::HashMap;

/// What the log has said about numbers.
#[derive(Default)]
pub(crate) struct Numbers {
    pub(crate) cell: u8,
    pub(crate) namespace: Option<u128>,
    /// By shard, for each record that moved the ids: the sequence behind it, and its first id.
    moves: HashMap<u16, Vec<(u64, u64)>>,
    /// The ordinals of refunds, by payment and hash.
    ordinals: HashMap<(u32, u32), u8>,
}

impl Auditor {
    /// The shard's next payment has this id, unless ids would go back by that.
    pub(super) fn moves_ids(&mut self, shard: u16, first_id: u64) {
        let next = self.table.next_sequence(shard);
        self.numbers.moves.entry(shard).or_default().push((next, first_id));
    }

    /// A payment's `transaction_id`.
    pub(crate) fn transaction(&self, at: u32) -> u64 {
        let Payment { shard, sequence, .. } = *self.table.get(at);
        let moves = self.numbers.moves.get(&shard).into_iter().flatten();
        let ids =
            moves.filter_map(|(from, first_id)| Some(first_id + sequence.checked_sub(*from)?));
        let of_cell = u64::from(self.numbers.cell) << 44;
        TransactionId::new(shard, of_cell + ids.fold(sequence, u64::max)).as_u64()
    }

    /// Notes a refund's number at the service. Returns its hash, or 0 if the log names none.
    pub(super) fn names_refund(
        &mut self,
        at: u32,
        attempt: u8,
        ordinal: u8,
        refund_no: &str,
    ) -> u32 {
        if refund_no.is_empty() {
            return 0;
        }
        let digest = self.sent_digest(at, attempt);
        let number = Number::parse_text(refund_no.as_bytes());
        let Some(Number { hash, .. }) = number.filter(|it| it.digest == digest && it.hash != 0)
        else {
            let detail =
                format!("refund {ordinal}: refund ID {refund_no} does not belong to its payment");
            self.about(Rule::RefundOnce, at, detail);
            return 0;
        };
        if let Some(other) = self.numbers.ordinals.insert((at, hash), ordinal) {
            let detail = format!("refunds {other} and {ordinal} have the same ID {refund_no}");
            self.about(Rule::RefundOnce, at, detail);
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
