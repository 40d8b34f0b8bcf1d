//! Cells: the independent clusters of one platform (docs/operate/cells.md). The cell is part of
//! every transaction ID and event ID, so that no two clusters issue the same one.

use crate::state::IDS_END;
use protocol::id::TransactionId;

/// A cell's ID. A cluster without a configured cell is cell 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cell(u8);

impl Cell {
    /// The highest cell ID that fits into a `transaction_id`.
    pub const MAX: u8 = 55;
    /// The number of shard prefixes that each cell owns in event IDs.
    pub const SHARDS: u16 = 16;
    /// The first three bytes of a cluster ID whose fourth byte is its cell.
    const MAGIC: u64 = 0xce_11_00;

    /// Returns the cell with this ID, or `None` if the ID exceeds [`Self::MAX`].
    pub fn new(id: u8) -> Option<Self> {
        (id <= Self::MAX).then_some(Self(id))
    }

    /// Returns the cell's ID.
    pub fn id(self) -> u8 {
        self.0
    }

    /// Returns the ID for a new cluster, which encodes its cell. Log, history, books and peers all
    /// reject another cluster's ID, so the cell can neither change nor differ between sites.
    pub fn cluster_id(self, random: u64) -> u64 {
        if self == Self::of_cluster(random) {
            return random;
        }
        Self::MAGIC << 40 | u64::from(self.0) << 32 | random & u64::from(u32::MAX)
    }

    /// Returns the cell that a cluster ID encodes.
    pub fn of_cluster(id: u64) -> Self {
        Self::new((id >> 32) as u8).filter(|_| id >> 40 == Self::MAGIC).unwrap_or_default()
    }

    #[inline]
    pub(super) fn transaction_id(self, shard: u16, id: u64) -> TransactionId {
        TransactionId::new(shard, u64::from(self.0) * IDS_END + id)
    }

    /// Returns a payment's ID within its shard, or `None` if it belongs to another cell.
    pub(super) fn local_id(self, id: TransactionId) -> Option<u64> {
        (id.sequence() / IDS_END == u64::from(self.0)).then_some(id.sequence() % IDS_END)
    }

    /// Returns the prefix of a shard's event IDs.
    pub(super) fn event_prefix(self, shard: u16) -> u16 {
        u16::from(self.0) * Self::SHARDS + shard
    }

    /// Returns an event's shard. For another cell's event, that shard does not exist.
    pub fn event_shard(self, event_id: u64) -> u16 {
        crate::state::outbox::event_prefix(event_id).wrapping_sub(self.event_prefix(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::outbox::event_id;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_id_belongs_to_one_cell(
            own in 0..=Cell::MAX,
            shard in 0..Cell::SHARDS,
            id in prop_oneof![Just(0), Just(IDS_END - 1), 0..IDS_END],
            random: u64,
        ) {
            let own = Cell(own);
            let payment = own.transaction_id(shard, id);
            let event = event_id(own.event_prefix(shard), id, 1023);
            prop_assert_eq!((payment.shard(), own.event_shard(event)), (shard, shard));
            for cell in (0..=Cell::MAX).map(Cell) {
                prop_assert_eq!(cell.local_id(payment), (cell == own).then_some(id));
                prop_assert_eq!(cell.event_shard(event) < Cell::SHARDS, cell == own);
                prop_assert_eq!(Cell::of_cluster(cell.cluster_id(own.cluster_id(random))), cell);
            }
        }
    }
}
