//! A blocked Bloom filter of a fixed size.
//!
//! The first half of a digest selects a cache line, so sorted digests are inserted sequentially.
//! The second half selects one bit in each 64-bit word of that line. Filters are saved on disk, so
//! this mapping must never change.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::hints;

/// Bits per digest. A full filter has about one false positive in 4,000.
const BITS: u64 = 20;
const LINE_BITS: u64 = 8 * size_of::<CacheLine>() as u64;
/// The number of cache lines that are saved or loaded at once.
const CHUNK_LINES: usize = 4096;

#[derive(Default)]
#[repr(align(64))]
struct CacheLine([AtomicU64; 8]);

pub(crate) struct Bloom(Box<[CacheLine]>);

/// Consecutive cache lines of a filter.
pub(crate) struct Chunk<'a>(&'a [CacheLine]);

impl Bloom {
    pub(crate) fn for_digests(digests: u64) -> Bloom {
        Bloom::with_bits(digests * BITS)
    }

    pub(crate) fn with_bits(bits: u64) -> Bloom {
        let count = bits.div_ceil(LINE_BITS).max(1) as usize;
        let mut lines = Vec::with_capacity(count);
        hints::huge_pages(lines.spare_capacity_mut());
        lines.resize_with(count, CacheLine::default);
        Bloom(lines.into())
    }

    /// A filter that excludes no digest.
    pub(crate) fn saturated() -> Bloom {
        Bloom(Box::new([CacheLine([u64::MAX; 8].map(AtomicU64::new))]))
    }

    fn line(&self, digest: &[u8; 16]) -> &CacheLine {
        let high = u128::from_be_bytes(*digest) >> 64;
        &self.0[((high * self.0.len() as u128) >> 64) as usize]
    }

    /// Words and masks of a digest's bits.
    fn bits(&self, digest: &[u8; 16]) -> impl Iterator<Item = (&AtomicU64, u64)> {
        self.line(digest).0.iter().zip(digest[8..].iter().map(|byte| 1 << (byte % 64)))
    }

    // Relaxed ordering is enough: a thread looks up a stored payment only after the writer has
    // notified it that the payment left memory.
    pub(crate) fn contains(&self, digest: &[u8; 16]) -> bool {
        // A branch on each word could not be predicted.
        self.bits(digest).fold(0, |missing, (word, bit)| missing | bit & !word.load(Relaxed)) == 0
    }

    /// Adds a digest. Only one thread may insert.
    pub(crate) fn insert(&self, digest: &[u8; 16]) {
        self.bits(digest).for_each(|(word, bit)| word.store(word.load(Relaxed) | bit, Relaxed));
    }

    pub(crate) fn prefetch(&self, digest: &[u8; 16]) {
        hints::prefetch(self.line(digest));
    }

    pub(crate) fn bytes(&self) -> u64 {
        size_of_val(&*self.0) as u64
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = Chunk<'_>> {
        self.0.chunks(CHUNK_LINES).map(Chunk)
    }
}

impl Chunk<'_> {
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.0)
    }

    pub(crate) fn save(&self) -> Vec<u8> {
        let line =
            |line: &CacheLine| line.0.each_ref().map(|word| word.load(Relaxed).to_le_bytes());
        self.0.iter().map(line).collect::<Vec<_>>().into_flattened().into_flattened()
    }

    pub(crate) fn restore(&self, saved: &[u8]) {
        assert_eq!(saved.len(), self.bytes());
        for (line, saved) in self.0.iter().zip(saved.as_chunks::<{ size_of::<CacheLine>() }>().0) {
            let words = line.0.iter().zip(saved.as_chunks().0);
            words.for_each(|(word, bits)| word.store(u64::from_le_bytes(*bits), Relaxed));
        }
    }
}
