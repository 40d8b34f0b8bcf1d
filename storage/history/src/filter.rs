//! The Bloom filter of a legacy store (one without generations), which covers all its digests.
//!
//! The filter grows by adding parts, each four times as large as the previous one, up to a maximum.
//! **A part does not locate a key**: a digest that is a false positive in an older part is never
//! inserted into a newer one.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::bloom::Bloom;

/// The first part's capacity in digests (4.5 MiB).
const FIRST: u64 = 1 << 21;
/// The largest parts' capacity in digests (288 MiB each).
const LARGEST: u64 = 1 << 27;
/// The maximum number of parts, for 34 billion digests. Beyond that, false positives increase.
const PARTS: usize = 260;
/// Bits per digest. A full part has one false positive in 2,000.
const BITS: u64 = 18;

pub(crate) struct Filter {
    parts: Box<[OnceLock<Part>]>,
}

struct Part {
    bloom: Bloom,
    /// The number of digests inserted so far.
    digests: AtomicU64,
}

/// The number of digests that a part is sized for.
fn capacity(part: usize) -> u64 {
    FIRST << (2 * part).min((LARGEST / FIRST).ilog2() as usize)
}

impl Part {
    fn new(part: usize) -> Part {
        Part { bloom: Bloom::with_bits(capacity(part) * BITS), digests: 0.into() }
    }

    fn insert(&self, digest: &[u8; 16]) {
        self.bloom.insert(digest);
        self.digests.store(self.digests.load(Relaxed) + 1, Relaxed);
    }
}

impl Filter {
    pub(crate) fn new() -> Filter {
        Filter { parts: (0..PARTS).map(|_| OnceLock::new()).collect() }
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().map_while(OnceLock::get)
    }

    /// Returns `false` only if the digest was never inserted.
    pub(crate) fn contains(&self, digest: &[u8; 16]) -> bool {
        self.parts().any(|part| part.bloom.contains(digest))
    }

    pub(crate) fn prefetch(&self, digest: &[u8; 16]) {
        self.parts().for_each(|part| part.bloom.prefetch(digest));
    }

    /// Reserves capacity for all these digests in one part. Sorted digests fill its cache lines in
    /// order, so splitting them between parts would overfill some lines and leave others empty.
    pub(crate) fn reserve(&self, digests: u64) {
        if digests == 0 {
            return;
        }
        let fits = |part: &usize| {
            let (used, limit) = (self.digests(*part), capacity(*part));
            used + digests <= limit || used == 0 && limit == LARGEST
        };
        // Accessing a part creates it.
        let _ = (self.newest()..PARTS).find(fits);
    }

    /// Inserts into the newest part. Only one thread may insert.
    pub(crate) fn insert(&self, digest: &[u8; 16]) {
        if !self.contains(digest) {
            self.part(self.newest()).insert(digest);
        }
    }

    fn part(&self, part: usize) -> &Part {
        self.parts[part].get_or_init(|| Part::new(part))
    }

    fn newest(&self) -> usize {
        self.part_count().saturating_sub(1)
    }

    pub(crate) fn part_count(&self) -> usize {
        self.parts().count()
    }

    /// How many digests a part has, to be handed to [`Self::restore`] with its chunks.
    pub(crate) fn digests(&self, part: usize) -> u64 {
        self.part(part).digests.load(Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.parts().map(|part| part.bloom.bytes()).sum()
    }

    /// Size of the newest part.
    pub(crate) fn newest_bytes(&self) -> u64 {
        self.parts().last().map_or(0, |part| part.bloom.bytes())
    }

    /// A part's bits, in chunks.
    pub(crate) fn chunks(&self, part: usize) -> impl Iterator<Item = Vec<u8>> {
        self.part(part).bloom.chunks().map(|chunk| chunk.save())
    }

    /// Loads a part's saved chunks, in order. Returns `false` if one is missing or malformed.
    pub(crate) fn restore<E>(
        &self,
        part: usize,
        digests: u64,
        mut chunk: impl FnMut(usize) -> Result<Option<fjall::Slice>, E>,
    ) -> Result<bool, E> {
        let part = self.part(part);
        part.digests.store(digests, Relaxed);
        for (index, lines) in part.bloom.chunks().enumerate() {
            let Some(bytes) = chunk(index)?.filter(|bytes| bytes.len() == lines.bytes()) else {
                return Ok(false);
            };
            lines.restore(&bytes);
        }
        Ok(true)
    }
}
