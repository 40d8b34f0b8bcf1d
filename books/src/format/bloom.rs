//! Asks a Bloom filter by reading 32 bytes of it.
//!
//! A text sets bits in one block of a filter, and which ones depends only on the filter's size.
//! Parquet's library tells them in no other way than by setting them in an empty filter.

use parquet::bloom_filter::Sbbf;
use std::collections::HashMap;

/// Bytes of a block. A filter is a header that is shorter than this, and a power of two of blocks.
pub(super) const BLOCK: usize = 32;

/// A text that is looked for in many filters.
pub(crate) struct Needle {
    pub(crate) text: Box<[u8]>,
    /// By the bytes of a filter's blocks.
    marks: HashMap<usize, Mark>,
}

/// The bits that a text sets.
pub(super) struct Mark {
    /// Where their block begins among the blocks.
    pub(super) offset: usize,
    bits: [u8; BLOCK],
}

impl Needle {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: text.as_bytes().into(), marks: HashMap::new() }
    }

    /// `None`: no filter has this size.
    pub(super) fn mark(&mut self, size: usize) -> Option<&Mark> {
        if !self.marks.contains_key(&size) {
            let (mut filter, mut bytes) = (Sbbf::new_with_num_of_bytes(size), Vec::new());
            filter.insert(&self.text[..]);
            filter.write_bitset(&mut bytes).ok().filter(|()| bytes.len() == size)?;
            let (blocks, _) = bytes.as_chunks::<BLOCK>();
            let place = blocks.iter().position(|block| *block != [0; BLOCK])?;
            self.marks.insert(size, Mark { offset: place * BLOCK, bits: blocks[place] });
        }
        self.marks.get(&size)
    }
}

impl Mark {
    pub(super) fn is_in(&self, block: &[u8]) -> bool {
        self.bits.iter().zip(block).all(|(bits, has)| bits & has == *bits)
    }
}
