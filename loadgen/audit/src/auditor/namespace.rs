//! The log's namespace, which masks the digest in the IDs of every attempt with an account.
//!
//! Pure. Tested with the books.

use super::Auditor;
use super::bookings::is_unpaid_trial;
use crate::rule::Rule;
use loadgen_common::number::{EXTERNAL, Number};
use loadgen_simulators::native::book::Entry;

impl Auditor {
    /// A shard's first level record has this namespace.
    pub(crate) fn names_namespace(&mut self, shard: u16, namespace: u128) {
        if *self.numbers.namespace.get_or_insert(namespace) != namespace {
            let detail =
                format!("shard {shard} has a different ID namespace from the other shards");
            self.about_log(Rule::LoggedFirst, detail);
        }
    }

    /// The digest that an attempt's provider must get.
    pub(super) fn provider_digest(&self, order: [u8; 16], has_account: bool) -> [u8; 16] {
        let mask = self.numbers.namespace.filter(|_| has_account).unwrap_or(0);
        (u128::from_be_bytes(order) ^ mask).to_be_bytes()
    }

    /// The same for an attempt that has begun.
    pub(super) fn sent_digest(&self, at: u32, attempt: u8) -> [u8; 16] {
        self.provider_digest(self.table.get(at).digest, self.accounts.contains_key(&(at, attempt)))
    }

    /// The digest of the order that a provider's ID belongs to.
    pub(crate) fn unmasked(&self, sent: [u8; 16]) -> [u8; 16] {
        let order = self.provider_digest(sent, true);
        if order != sent && self.table.find(&order).is_some() { order } else { sent }
    }

    /// Takes an entry with the IDs that the provider got.
    pub(crate) fn provider_entry(&mut self, entry: &Entry) {
        // Its ID has no namespace.
        if is_unpaid_trial(entry) {
            return;
        }
        if self.numbers.namespace.is_none() {
            return self.entry(entry);
        }
        let unmask = |id: Number| Number { digest: self.unmasked(id.digest), ..id };
        let (charge, refund) = (unmask(entry.charge), entry.refund.map(unmask));
        if let Some(at) = self.table.find(&charge.digest) {
            let due = self.sent_digest(at, charge.ordinal);
            let own_refund = entry.refund.filter(|it| it.kind != EXTERNAL);
            if entry.charge.digest != due || own_refund.is_some_and(|it| it.digest != due) {
                let detail = format!("attempt {} has an ID of another namespace", charge.ordinal);
                self.about(Rule::LoggedFirst, at, detail);
            }
        }
        self.entry(&Entry { charge, refund, ..*entry });
    }
}
