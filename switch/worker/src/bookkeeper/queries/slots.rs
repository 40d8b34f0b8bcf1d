//! Slots for pending queries, with limits so that no caller can take them all.

use protocol::id::MchId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) const ALL_MAX: usize = 16;
pub(super) const MERCHANTS_MAX: usize = 8;
pub(super) const PER_MERCHANT_MAX: usize = 2;

/// Who sends a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Querier {
    /// An operator, a viewer or another site.
    Operator,
    /// A merchant, who sees its own records only.
    Merchant(MchId),
}

/// The kind of a query, which determines how long it holds its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotKind {
    Short,
    /// Lasts as long as its reader. Exports get half of each limit, so they block no other query.
    Export,
}

/// Which limit on pending queries was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueueFull {
    /// The limit for all queries.
    #[error("{ALL_MAX} report queries are already pending; retry later")]
    All,
    /// The limit for all merchants together.
    #[error("{MERCHANTS_MAX} report queries from merchants are already pending; retry later")]
    Merchants,
    /// The limit for one merchant.
    #[error(
        "{PER_MERCHANT_MAX} report queries from this merchant are already pending; send one at a \
         time"
    )]
    Merchant,
    /// The limit of one export per merchant.
    #[error("an export for this merchant is in progress; retry when it has finished")]
    OwnExport,
    /// The limit for all operators' exports, or for all merchants' exports.
    #[error("{} exports are in progress; retry when one has finished", MERCHANTS_MAX / 2)]
    Exports,
}

#[derive(Clone, Default)]
pub(super) struct Slots(Arc<Mutex<Vec<(Querier, SlotKind)>>>);

/// One query's slot, which is freed on drop.
pub(super) struct Slot(Slots, (Querier, SlotKind));

impl Slots {
    pub(super) fn take(&self, caller: Querier, kind: SlotKind) -> Result<Slot, QueueFull> {
        let mut taken = self.taken();
        let is_merchant = |caller: Querier| caller != Querier::Operator;
        let group = || taken.iter().filter(|(other, _)| is_merchant(*other) == is_merchant(caller));
        let own = || taken.iter().filter(|(other, _)| *other == caller);
        let is_export = |(_, kind): &&(Querier, SlotKind)| *kind == SlotKind::Export;
        let (merchant, export) = (is_merchant(caller), kind == SlotKind::Export);
        let limits = [
            (merchant && export && own().any(|it| is_export(&it)), QueueFull::OwnExport),
            (merchant && own().count() >= PER_MERCHANT_MAX, QueueFull::Merchant),
            (export && group().filter(is_export).count() >= MERCHANTS_MAX / 2, QueueFull::Exports),
            (merchant && group().count() >= MERCHANTS_MAX, QueueFull::Merchants),
            (taken.len() >= ALL_MAX, QueueFull::All),
        ];
        if let Some((_, full)) = limits.into_iter().find(|(is_full, _)| *is_full) {
            return Err(full);
        }
        taken.push((caller, kind));
        Ok(Slot(self.clone(), (caller, kind)))
    }

    fn taken(&self) -> MutexGuard<'_, Vec<(Querier, SlotKind)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.0.taken();
        if let Some(at) = taken.iter().position(|slot| *slot == self.1) {
            taken.swap_remove(at);
        }
    }
}
