//! Checks the ID namespace: a mask that is XORed into the IDs of every attempt with an account.

use super::Auditor;
use super::bookings::is_unpaid_trial;
use crate::rule::Rule;
use loadgen_common::outbound_id::{EXTERNAL, OutboundId};
use loadgen_simulators::native::book::Entry;

impl Auditor {
    /// Notes the namespace in a shard's first format level record. All shards must agree.
    pub(crate) fn note_namespace(&mut self, shard: u16, namespace: u128) {
        if *self.ids.namespace.get_or_insert(namespace) != namespace {
            let detail =
                format!("shard {shard} has a different ID namespace from the other shards");
            self.report_log(Rule::LoggedFirst, detail);
        }
    }

    /// The digest that an attempt's provider must get.
    pub(super) fn provider_digest(&self, order: [u8; 16], has_account: bool) -> [u8; 16] {
        let mask = self.ids.namespace.filter(|_| has_account).unwrap_or(0);
        (u128::from_be_bytes(order) ^ mask).to_be_bytes()
    }

    /// Returns the digest that the provider must have received for an attempt that has begun.
    pub(super) fn sent_digest(&self, row: u32, attempt: u8) -> [u8; 16] {
        self.provider_digest(
            self.table.get(row).digest,
            self.accounts.contains_key(&(row, attempt)),
        )
    }

    /// The digest of the order that a provider's ID belongs to.
    pub(crate) fn unmasked(&self, sent: [u8; 16]) -> [u8; 16] {
        let order = self.provider_digest(sent, true);
        if order != sent && self.table.find(&order).is_some() { order } else { sent }
    }

    /// Unmasks the IDs of a ledger entry, and checks the entry.
    pub(crate) fn check_provider_entry(&mut self, entry: &Entry) {
        // The test order of `payswitch try` has no namespace in its ID.
        if is_unpaid_trial(entry) {
            return;
        }
        if self.ids.namespace.is_none() {
            return self.check_entry(entry);
        }
        let unmask = |id: OutboundId| OutboundId { digest: self.unmasked(id.digest), ..id };
        let (charge, refund) = (unmask(entry.charge), entry.refund.map(unmask));
        if let Some(row) = self.table.find(&charge.digest) {
            let due = self.sent_digest(row, charge.ordinal);
            let own_refund = entry.refund.filter(|it| it.kind != EXTERNAL);
            if entry.charge.digest != due || own_refund.is_some_and(|it| it.digest != due) {
                let detail = format!("attempt {} has an ID of another namespace", charge.ordinal);
                self.report(Rule::LoggedFirst, row, detail);
            }
        }
        self.check_entry(&Entry { charge, refund, ..*entry });
    }
}
