//! The waiting places of questions, shared so that nobody can take them all.

use protocol::id::MchId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) const ALL_MAX: usize = 16;
pub(super) const MERCHANTS_MAX: usize = 8;
pub(super) const OF_MERCHANT_MAX: usize = 2;

/// Who asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// An operator, a viewer or another site.
    Operator,
    /// A merchant, who sees its own lines only.
    Merchant(MchId),
}

/// How long a question keeps its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stay {
    Short,
    /// An export. Those get half of each share, so slow readers keep no other question out.
    AsLongAsItsReader,
}

/// Which share of the places is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Full {
    /// All.
    #[error("{ALL_MAX} report queries are already pending; retry later")]
    All,
    /// That of all merchants.
    #[error("{MERCHANTS_MAX} report queries from merchants are already pending; retry later")]
    Merchants,
    /// This merchant's.
    #[error(
        "{OF_MERCHANT_MAX} report queries from this merchant are already pending; send one at a \
         time"
    )]
    Merchant,
    /// That of this merchant's exports.
    #[error("an export for this merchant is in progress; retry when it has finished")]
    OwnExport,
    /// That of operators' or of merchants' exports.
    #[error("{} exports are in progress; retry when one has finished", MERCHANTS_MAX / 2)]
    Exports,
}

#[derive(Clone, Default)]
pub(super) struct Places(Arc<Mutex<Vec<(Asker, Stay)>>>);

/// One question's place, until it is dropped.
pub(super) struct Place(Places, (Asker, Stay));

impl Places {
    pub(super) fn take(&self, asker: Asker, stay: Stay) -> Result<Place, Full> {
        let mut taken = self.taken();
        let is_merchant = |asker: Asker| asker != Asker::Operator;
        let side = || taken.iter().filter(|(other, _)| is_merchant(*other) == is_merchant(asker));
        let own = || taken.iter().filter(|(other, _)| *other == asker);
        let is_export = |(_, stay): &&(Asker, Stay)| *stay == Stay::AsLongAsItsReader;
        let (merchant, export) = (is_merchant(asker), stay == Stay::AsLongAsItsReader);
        let shares = [
            (merchant && export && own().any(|it| is_export(&it)), Full::OwnExport),
            (merchant && own().count() >= OF_MERCHANT_MAX, Full::Merchant),
            (export && side().filter(is_export).count() >= MERCHANTS_MAX / 2, Full::Exports),
            (merchant && side().count() >= MERCHANTS_MAX, Full::Merchants),
            (taken.len() >= ALL_MAX, Full::All),
        ];
        if let Some((_, full)) = shares.into_iter().find(|(is_full, _)| *is_full) {
            return Err(full);
        }
        taken.push((asker, stay));
        Ok(Place(self.clone(), (asker, stay)))
    }

    fn taken(&self) -> MutexGuard<'_, Vec<(Asker, Stay)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.0.taken();
        if let Some(at) = taken.iter().position(|place| *place == self.1) {
            taken.swap_remove(at);
        }
    }
}
