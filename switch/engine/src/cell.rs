//! A cluster's number among the clusters of one platform (docs/operate/cells.md). It keeps their
//! ids apart.

use crate::state::IDS_END;
use protocol::id::TransactionId;

/// A cell's number. A cluster that names none is cell 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cell(u8);

impl Cell {
    /// The highest number whose ids fit into a `transaction_id`.
    pub const MAX: u8 = 55;
    /// The shard numbers that each cell has in the ids of events.
    pub const SHARDS: u16 = 16;
    /// The first three bytes of a cluster's id that names a cell in its fourth.
    const MARK: u64 = 0xce_11_00;

    /// The cell of this number, if there is one.
    pub fn new(number: u8) -> Option<Self> {
        (number <= Self::MAX).then_some(Self(number))
    }

    /// Its number.
    pub fn number(self) -> u8 {
        self.0
    }

    /// The id of a new cluster. Log, history, books and peers all refuse another cluster's id, so
    /// a cell that is a part of the id can neither change nor differ between sites.
    pub fn cluster_id(self, random: u64) -> u64 {
        if self == Self::of_cluster(random) {
            return random;
        }
        Self::MARK << 40 | u64::from(self.0) << 32 | random & u64::from(u32::MAX)
    }

    /// The cell that a cluster's id names.
    pub fn of_cluster(id: u64) -> Self {
        Self::new((id >> 32) as u8).filter(|_| id >> 40 == Self::MARK).unwrap_or_default()
    }

    #[inline]
    pub(super) fn transaction_id(self, shard: u16, id: u64) -> TransactionId {
        TransactionId::new(shard, u64::from(self.0) * IDS_END + id)
    }

    /// The id within the shard. `None`: the payment is another cell's.
    pub(super) fn own_id(self, id: TransactionId) -> Option<u64> {
        (id.sequence() / IDS_END == u64::from(self.0)).then_some(id.sequence() % IDS_END)
    }

    /// A shard's number in the ids of its events.
    pub(super) fn event_prefix(self, shard: u16) -> u16 {
        u16::from(self.0) * Self::SHARDS + shard
    }

    /// The shard of an event. For another cell's event it is one that does not exist.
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
                prop_assert_eq!(cell.own_id(payment), (cell == own).then_some(id));
                prop_assert_eq!(cell.event_shard(event) < Cell::SHARDS, cell == own);
                prop_assert_eq!(Cell::of_cluster(cell.cluster_id(own.cluster_id(random))), cell);
            }
        }
    }
}
