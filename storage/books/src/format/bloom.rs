//! Probes a Parquet Bloom filter by reading only 32 bytes of it.
//!
//! A value sets bits in one block of a filter, and they are the same in all filters of one size.
//! The `parquet` crate does not expose them, so we insert the value into an empty filter.

use parquet::bloom_filter::Sbbf;
use std::collections::HashMap;

/// The bytes per block. A filter is a header of less than this size, followed by 2^n blocks.
pub(super) const BLOCK: usize = 32;

/// A text that is looked for in many filters.
pub(crate) struct Needle {
    pub(crate) text: Box<[u8]>,
    /// The text's bits for each filter size, in bytes without the header.
    masks: HashMap<usize, Mask>,
}

/// The bits that a text sets.
pub(super) struct Mask {
    /// The byte offset of their block, counted from the first block.
    pub(super) offset: usize,
    bits: [u8; BLOCK],
}

impl Needle {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.as_bytes().into(), masks: HashMap::new() }
    }

    /// Returns the text's bits in a filter of `size` bytes, or `None` if that size is invalid.
    pub(super) fn mask(&mut self, size: usize) -> Option<&Mask> {
        if !self.masks.contains_key(&size) {
            let (mut filter, mut bytes) = (Sbbf::new_with_num_of_bytes(size), Vec::new());
            filter.insert(&self.text[..]);
            filter.write_bitset(&mut bytes).ok().filter(|()| bytes.len() == size)?;
            let (blocks, _) = bytes.as_chunks::<BLOCK>();
            let index = blocks.iter().position(|block| *block != [0; BLOCK])?;
            self.masks.insert(size, Mask { offset: index * BLOCK, bits: blocks[index] });
        }
        self.masks.get(&size)
    }
}

impl Mask {
    pub(super) fn is_in(&self, block: &[u8]) -> bool {
        self.bits.iter().zip(block).all(|(bits, stored)| bits & stored == *bits)
    }
}
