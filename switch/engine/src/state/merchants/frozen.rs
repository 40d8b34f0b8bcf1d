//! Copy-on-write for the merchants that a checkpoint has not written yet.

use super::directory::Entry;
use crate::Level;
use crate::codec::checkpoint::encode;
use std::collections::HashMap;
use std::ops::Range;

/// The unwritten merchants. The directory owns this, so no change of an entry can bypass it.
pub(crate) struct FrozenMerchants {
    level: Level,
    unwritten: Range<u32>,
    /// The bytes of entries that changed before their turn.
    saved: HashMap<u32, Vec<u8>>,
}

impl FrozenMerchants {
    pub(crate) fn new(entries: &[Entry], level: Level) -> Self {
        Self { level, unwritten: 0..entries.len() as u32, saved: HashMap::new() }
    }

    /// Saves an entry that is about to change, if the checkpoint still needs it.
    #[cold]
    pub(crate) fn preserve(&mut self, index: u32, entry: &Entry) {
        if self.unwritten.contains(&index) {
            self.saved.entry(index).or_insert_with(|| {
                let mut bytes = Vec::with_capacity(512);
                encode::merchant_item(&mut bytes, entry, self.level);
                bytes
            });
        }
    }

    pub(crate) fn remaining(&self) -> u64 {
        self.unwritten.len() as u64
    }

    /// Appends the next entry as it was when the checkpoint began.
    pub(crate) fn write_next(&mut self, entries: &[Entry], bytes: &mut Vec<u8>) {
        let Some(index) = self.unwritten.next() else { return };
        match self.saved.remove(&index) {
            Some(saved) => bytes.extend(saved),
            None => encode::merchant_item(bytes, &entries[index as usize], self.level),
        }
    }
}
