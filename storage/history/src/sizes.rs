//! How large the parts of a store grow. A store may be opened with other sizes at any time.

use crate::manifest::Kind;

/// The default number of keys in a generation (a full-size run): a file of 3.9 GB.
pub const GENERATION_KEYS: u64 = 1 << 27;
/// Keys whose filters and fences take one MiB.
pub const KEYS_PER_FILTER_MIB: u64 = 403_000;
/// At least this many generations must fit the filter limit. A merge needs memory for one more.
const GENERATIONS_MIN: u64 = 8;
/// The maximum rows per epoch. Startup reads the unsealed epochs row by row.
const EPOCH_ROWS_MAX: u64 = 1_600_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    /// Size at which an epoch of pages ends, or a legacy one of keys. Smaller ones cost less to
    /// merge; larger ones are fewer to search.
    pub(crate) epoch_bytes: u64,
    /// Approximate rows of the other epochs.
    pub(crate) epoch_rows: u64,
    pub(crate) generation_keys: u64,
    pub(crate) cache_bytes: u64,
    /// The memory limit for the runs' filters and fences. Above it, the oldest runs are folded.
    pub(crate) filter_bytes: u64,
    /// Epochs in a volume of `pages`, and of `late`, whose epochs are larger.
    pub(crate) volume_epochs: [u32; 2],
}

impl Sizes {
    pub(crate) fn new(generation_keys: u64) -> Sizes {
        let epoch_rows = (generation_keys / 16).clamp(1, EPOCH_ROWS_MAX);
        Sizes {
            epoch_bytes: 128 << 20,
            epoch_rows,
            generation_keys,
            cache_bytes: 64 << 20,
            filter_bytes: u64::MAX,
            volume_epochs: [128, 32],
        }
    }

    /// Shortens the epochs by up to a quarter, depending on the site, so that sites merge at
    /// different times. A mere delay would still let long merges overlap.
    pub(crate) fn at_site(self, site: u64) -> Sizes {
        let rows_max = EPOCH_ROWS_MAX - storage::pace::stagger(site, 0, EPOCH_ROWS_MAX / 4);
        Sizes { epoch_rows: self.epoch_rows.min(rows_max), ..self }
    }

    pub(crate) fn with_filter_mib(self, mib: u32) -> Sizes {
        let keys_max = u64::from(mib.max(1)) * KEYS_PER_FILTER_MIB / GENERATIONS_MIN;
        Sizes {
            epoch_rows: self.epoch_rows.min(keys_max),
            generation_keys: self.generation_keys.min(keys_max),
            filter_bytes: u64::from(mib) << 20,
            ..self
        }
    }

    /// Approximate size of a row with its key.
    pub(crate) fn row_bytes(kind: Kind) -> u64 {
        match kind {
            Kind::Keys => 21,
            Kind::Late => 100,
        }
    }

    pub(crate) fn epoch_bytes_of(self, kind: Kind) -> u64 {
        self.epoch_rows * Sizes::row_bytes(kind)
    }

    /// Includes 25 % headroom: an epoch that ends within a sorted put fills its filter unevenly.
    pub(crate) fn filter_capacity(self) -> u64 {
        self.epoch_rows * 5 / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sites_end_their_epochs_at_different_payments() {
        let mut rows = [1, 2, 3, 4, 5].map(|it| Sizes::new(GENERATION_KEYS).at_site(it).epoch_rows);
        rows.sort_unstable();
        assert!(rows.is_sorted_by(|a, b| a + 50_000 < *b) && rows[4] <= EPOCH_ROWS_MAX, "{rows:?}");
    }
}
