//! A volume: an immutable file with the states of many epochs, sorted by shard and sequence.
//!
//! The file is a tree. A leaf has rows of one shard, compressed with LZ4: each is the distance from
//! the previous sequence (8 bytes), a length (2) and the state. Other nodes are arrays of
//! [`NodeRef`]s. Each has its target's checksum, so every read is verified from the root, which is
//! all that stays in memory.

use std::fs::File;
use std::io;
use std::mem;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Damage, HistoryError};
use crate::files;
use crate::output::Output;
use crate::sections::take;
use crate::store::RowResult;

/// Uncompressed size at which a leaf ends.
const LEAF_BYTES: usize = if cfg!(test) { 512 } else { 8192 };
const FANOUT: usize = if cfg!(test) { 3 } else { 128 };
const REF_BYTES: usize = 31;
const UNFINISHED: &str = "volume.new";

/// Shard and sequence.
type Key = (u16, u64);

/// A reference to a node of the tree.
#[derive(Clone, Copy)]
pub(crate) struct NodeRef {
    /// The highest key in the node's subtree.
    last: Key,
    /// The node's height, which is 0 for a leaf.
    height: u8,
    offset: u64,
    bytes: u32,
    checksum: u64,
}

impl NodeRef {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend(self.last.0.to_le_bytes());
        bytes.extend(self.last.1.to_le_bytes());
        bytes.push(self.height);
        bytes.extend(self.offset.to_le_bytes());
        bytes.extend(self.bytes.to_le_bytes());
        bytes.extend(self.checksum.to_le_bytes());
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<NodeRef> {
        Some(NodeRef {
            last: (u16::from_le_bytes(take(rest)?), u64::from_le_bytes(take(rest)?)),
            height: u8::from_le_bytes(take(rest)?),
            offset: u64::from_le_bytes(take(rest)?),
            bytes: u32::from_le_bytes(take(rest)?),
            checksum: u64::from_le_bytes(take(rest)?),
        })
    }
}

#[derive(Clone)]
pub(crate) struct Volume {
    pub(crate) path: PathBuf,
    pub(crate) root: NodeRef,
    /// The checksum of the whole file.
    pub(crate) checksum: u128,
}

impl Volume {
    /// Finds a missing or truncated file without reading it. The root is written last.
    pub(crate) fn check_length(&self) -> Result<(), HistoryError> {
        let file = self.path.metadata().map_err(|error| files::read_error(&self.path, error))?;
        if file.len() != self.root.offset + u64::from(self.root.bytes) {
            return Err(Damage::Checksum(self.path.clone()).into());
        }
        Ok(())
    }

    pub(crate) fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        Ok(self.leaf_rows(shard, sequence..=sequence)?.pop().map(|(_, state)| state))
    }

    /// A shard's rows in ascending order. An error is the last item.
    pub(crate) fn rows(
        self,
        shard: u16,
        range: RangeInclusive<u64>,
    ) -> impl Iterator<Item = RowResult> {
        let mut next = Some(*range.start());
        let leaves = std::iter::from_fn(move || {
            Some(match self.leaf_rows(shard, next.take()?..=*range.end()) {
                Ok(rows) => {
                    next = rows.last()?.0.checked_add(1);
                    rows.into_iter().map(Ok).collect::<Vec<RowResult>>()
                }
                Err(error) => vec![Err(error)],
            })
        });
        leaves.flatten()
    }

    /// Returns the rows of the range that are in its first leaf.
    fn leaf_rows(
        &self,
        shard: u16,
        range: RangeInclusive<u64>,
    ) -> Result<Vec<(u64, Vec<u8>)>, HistoryError> {
        let leaf = self.leaf((shard, *range.start()))?;
        let (mut rest, mut sequence, mut rows) = (&leaf[..], 0, Vec::new());
        while !rest.is_empty() {
            let (distance, state) = take_row(&mut rest).ok_or(Damage::Row)?;
            sequence += distance;
            if range.contains(&sequence) {
                rows.push((sequence, state.to_vec()));
            }
        }
        Ok(rows)
    }

    /// The leaf with the shard's first row from this key on; empty if there is none.
    fn leaf(&self, key: Key) -> Result<Vec<u8>, HistoryError> {
        let mut child = self.root;
        if child.last < key {
            return Ok(Vec::new());
        }
        // There are too many volumes to keep them open.
        let file = File::open(&self.path).map_err(|error| files::read_error(&self.path, error))?;
        while child.height > 0 {
            let node = self.read(&file, child)?;
            let mut children =
                node.chunks(REF_BYTES).map_while(|mut child| NodeRef::decode(&mut child));
            child = children.find(|child| key <= child.last).ok_or(Damage::Row)?;
        }
        if child.last.0 != key.0 {
            return Ok(Vec::new());
        }
        let leaf = lz4_flex::block::decompress_size_prepended(&self.read(&file, child)?);
        leaf.map_err(|_| Damage::Row.into())
    }

    fn read(&self, file: &File, child: NodeRef) -> Result<Vec<u8>, HistoryError> {
        let mut node = vec![0; child.bytes as usize];
        let read = file.read_exact_at(&mut node, child.offset);
        read.map_err(|error| files::read_error(&self.path, error))?;
        if xxh3_64(&node) != child.checksum {
            return Err(Damage::Checksum(self.path.clone()).into());
        }
        Ok(node)
    }
}

fn take_row<'a>(rest: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let distance = u64::from_le_bytes(take(rest)?);
    let bytes = usize::from(u16::from_le_bytes(take(rest)?));
    Some((distance, rest.split_off(..bytes)?))
}

/// Writes a volume. The same rows always give the same file.
pub(crate) struct VolumeWriter {
    output: Output,
    offset: u64,
    last: Option<Key>,
    /// The unfinished node of each height.
    nodes: Vec<Vec<u8>>,
}

impl VolumeWriter {
    pub(crate) fn new(dir: &Path, space: u64) -> Result<VolumeWriter, HistoryError> {
        let output = Output::create(dir, UNFINISHED, space)?;
        Ok(VolumeWriter { output, offset: 0, last: None, nodes: vec![Vec::new()] })
    }

    /// Appends a row. Rows must come in ascending order.
    pub(crate) fn push(&mut self, shard: u16, sequence: u64, state: &[u8]) -> io::Result<()> {
        assert!(self.last < Some((shard, sequence)), "a volume is sorted");
        let (last_shard, mut previous) = self.last.unwrap_or((shard, 0));
        if last_shard != shard || self.nodes[0].len() >= LEAF_BYTES {
            let mut height = 0;
            while height == 0 || self.nodes[height].len() == FANOUT * REF_BYTES {
                self.end_node(height)?;
                height += 1;
            }
            previous = 0;
        }
        let leaf = &mut self.nodes[0];
        leaf.extend((sequence - previous).to_le_bytes());
        leaf.extend((state.len() as u16).to_le_bytes());
        leaf.extend_from_slice(state);
        self.last = Some((shard, sequence));
        Ok(())
    }

    /// Writes a node, and links it into its parent.
    fn end_node(&mut self, height: usize) -> io::Result<NodeRef> {
        let mut node = mem::replace(&mut self.nodes[height], Vec::with_capacity(2 * LEAF_BYTES));
        if height == 0 {
            node = lz4_flex::block::compress_prepend_size(&node);
        }
        let child = NodeRef {
            last: self.last.unwrap_or_default(),
            height: height as u8,
            offset: self.offset,
            bytes: node.len() as u32,
            checksum: xxh3_64(&node),
        };
        self.output.write(&node)?;
        self.offset += node.len() as u64;
        self.nodes.resize(self.nodes.len().max(height + 2), Vec::new());
        child.encode(&mut self.nodes[height + 1]);
        Ok(child)
    }

    /// Makes the volume durable under its name. It takes effect once it is listed.
    pub(crate) fn finish(mut self, name: &str) -> io::Result<Volume> {
        let top = self.nodes.len() - 1;
        for height in 0..top {
            self.end_node(height)?;
        }
        let (root, checksum) = (self.end_node(top)?, self.output.sync()?);
        Ok(Volume { path: self.output.rename(name)?, root, checksum })
    }
}
