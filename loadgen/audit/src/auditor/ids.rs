//! Tracks the IDs that do not follow from the log's sequences and ordinals: transaction IDs after a
//! restore, and the hashed refund IDs that are sent to providers.

use super::Auditor;
use crate::rule::Rule;
use crate::table::Payment;
use loadgen_common::outbound_id::OutboundId;
use protocol::id::TransactionId;
use std::collections::HashMap;

/// The state from which IDs are derived.
#[derive(Default)]
pub(crate) struct IdState {
    pub(crate) cell: u8,
    pub(crate) namespace: Option<u128>,
    /// Each shard's jumps in transaction IDs, as the next payment's sequence and its ID.
    jumps: HashMap<u16, Vec<(u64, u64)>>,
    /// The ordinals of refunds, by payment and hash.
    ordinals: HashMap<(u32, u32), u8>,
}

impl Auditor {
    /// Notes that the shard's next payment has this ID, unless IDs would then decrease.
    pub(super) fn note_id_jump(&mut self, shard: u16, first_id: u64) {
        let next = self.table.next_sequence(shard);
        self.ids.jumps.entry(shard).or_default().push((next, first_id));
    }

    /// A payment's `transaction_id`.
    pub(crate) fn transaction(&self, row: u32) -> u64 {
        let Payment { shard, sequence, .. } = *self.table.get(row);
        let jumps = self.ids.jumps.get(&shard).into_iter().flatten();
        let ids =
            jumps.filter_map(|(from, first_id)| Some(first_id + sequence.checked_sub(*from)?));
        let of_cell = u64::from(self.ids.cell) << 44;
        TransactionId::new(shard, of_cell + ids.fold(sequence, u64::max)).as_u64()
    }

    /// Notes the refund ID sent to the provider. Returns its hash, or 0 if the log names none.
    pub(super) fn note_refund_id(
        &mut self,
        row: u32,
        attempt: u8,
        ordinal: u8,
        refund_no: &str,
    ) -> u32 {
        if refund_no.is_empty() {
            return 0;
        }
        let digest = self.sent_digest(row, attempt);
        let id = OutboundId::parse_text(refund_no.as_bytes());
        let Some(OutboundId { hash, .. }) = id.filter(|it| it.digest == digest && it.hash != 0)
        else {
            let detail =
                format!("refund {ordinal}: refund ID {refund_no} does not belong to its payment");
            self.report(Rule::RefundOnce, row, detail);
            return 0;
        };
        if let Some(other) = self.ids.ordinals.insert((row, hash), ordinal) {
            let detail = format!("refunds {other} and {ordinal} have the same ID {refund_no}");
            self.report(Rule::RefundOnce, row, detail);
        }
        hash
    }

    /// Returns the ordinal of the logged refund that the provider knows by this ID, if any.
    pub(super) fn refund_ordinal(&self, row: u32, id: &OutboundId) -> Option<u8> {
        let hashed = self.ids.ordinals.get(&(row, id.hash));
        let ordinal = hashed.copied().unwrap_or(id.ordinal);
        let refund = self.refunds.get(&(row, ordinal))?;
        (refund.hash == id.hash).then_some(ordinal)
    }
}
