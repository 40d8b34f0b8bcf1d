//! An in-memory Bloom filter of the stored digests, so that a new payment needs no disk read.
//!
//! The filter grows by parts, each for four times as many digests as the one before, up to a
//! size at which further growth would come in too large steps. A digest chooses a cache line by
//! its first half, so that sorted digests are inserted line after line, and one bit in each word
//! of it by its second half. The bits are saved: how they are chosen never changes.
//!
//! Tested by `tests/parts.rs`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::hints;

/// Digests of the first part: 4.5 MiB.
const FIRST: u64 = 1 << 21;
/// Digests of the largest parts: 288 MiB each.
const LARGEST: u64 = 1 << 27;
/// Enough for 34 thousand million digests. Beyond that the last part has more false positives.
const PARTS: usize = 260;
/// Bits per digest. A full part has one false positive in 2,000.
const BITS: u64 = 18;
const LINE_BYTES: usize = size_of::<Line>();
/// Lines that are saved as one row.
const CHUNK_LINES: usize = 4096;

#[derive(Default)]
#[repr(align(64))]
struct Line([AtomicU64; 8]);

pub(crate) struct Filter {
    parts: Box<[OnceLock<Part>]>,
}

struct Part {
    lines: Box<[Line]>,
    /// Inserted so far.
    digests: AtomicU64,
}

/// The number of digests that a part is sized for.
fn capacity(part: usize) -> u64 {
    FIRST << (2 * part).min((LARGEST / FIRST).ilog2() as usize)
}

impl Part {
    fn new(part: usize) -> Part {
        let count = (capacity(part) * BITS / 8) as usize / LINE_BYTES;
        let mut lines = Vec::with_capacity(count);
        hints::huge_pages(lines.spare_capacity_mut());
        lines.resize_with(count, Line::default);
        Part { lines: lines.into(), digests: 0.into() }
    }

    fn line(&self, digest: &[u8; 16]) -> &Line {
        let share = u128::from_be_bytes(*digest) >> 64;
        &self.lines[((share * self.lines.len() as u128) >> 64) as usize]
    }

    /// Words and masks of a digest's bits.
    fn bits(&self, digest: &[u8; 16]) -> impl Iterator<Item = (&AtomicU64, u64)> {
        self.line(digest).0.iter().zip(digest[8..].iter().map(|byte| 1 << (byte % 64)))
    }

    // Relaxed ordering is enough: a thread asks for a stored payment only after the writer has told
    // it that the payment left memory.
    fn contains(&self, digest: &[u8; 16]) -> bool {
        // A branch on each word could not be predicted.
        self.bits(digest).fold(0, |missing, (word, bit)| missing | bit & !word.load(Relaxed)) == 0
    }

    fn insert(&self, digest: &[u8; 16]) {
        self.bits(digest).for_each(|(word, bit)| word.store(word.load(Relaxed) | bit, Relaxed));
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

    /// `false`: never inserted.
    pub(crate) fn contains(&self, digest: &[u8; 16]) -> bool {
        self.parts().any(|part| part.contains(digest))
    }

    pub(crate) fn warm(&self, digest: &[u8; 16]) {
        self.parts().for_each(|part| hints::prefetch(part.line(digest)));
    }

    /// Makes room for that many digests in one part. Sorted digests fill it line by line:
    /// a part that ended among them would have full lines and empty ones.
    pub(crate) fn reserve(&self, digests: u64) {
        if digests == 0 {
            return;
        }
        let fits = |part: &usize| {
            let (there, room) = (self.digests(*part), capacity(*part));
            there + digests <= room || there == 0 && room == LARGEST
        };
        // Accessing a part creates it.
        let _ = (self.newest()..PARTS).find(fits);
    }

    /// One thread inserts, into the newest part.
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

    /// Size of the newest part.
    pub(crate) fn newest_bytes(&self) -> u64 {
        self.parts().last().map_or(0, |part| size_of_val(&*part.lines) as u64)
    }

    /// A part's bits, in chunks.
    pub(crate) fn chunks(&self, part: usize) -> impl Iterator<Item = Vec<u8>> {
        let words = |chunk: &[Line]| {
            chunk
                .iter()
                .flat_map(|line| &line.0)
                .flat_map(|word| word.load(Relaxed).to_le_bytes())
                .collect()
        };
        self.part(part).lines.chunks(CHUNK_LINES).map(words)
    }

    /// Loads a part's saved chunks, in order. `false`: they are missing or malformed.
    pub(crate) fn restore<E>(
        &self,
        part: usize,
        digests: u64,
        mut chunk: impl FnMut(usize) -> Result<Option<fjall::Slice>, E>,
    ) -> Result<bool, E> {
        let part = self.part(part);
        part.digests.store(digests, Relaxed);
        for (number, lines) in part.lines.chunks(CHUNK_LINES).enumerate() {
            let Some(bytes) = chunk(number)?.filter(|bytes| bytes.len() == size_of_val(lines))
            else {
                return Ok(false);
            };
            let (saved, _) = bytes.as_chunks::<8>();
            let bits = saved.iter().map(|word| u64::from_le_bytes(*word));
            let words = lines.iter().flat_map(|line| &line.0);
            words.zip(bits).for_each(|(word, bits)| word.store(bits, Relaxed));
        }
        Ok(true)
    }
}
