//! A manifest: JSON that lists every object of one backup, wrapped with its own checksum.

use std::collections::BTreeMap;
use std::fmt;

use hashing::Sha256;
use serde::{Deserialize, Serialize};
use storage::CHAIN_START;

use crate::hex;
use crate::replica::Base;

/// A file's length and modification time (seconds, nanoseconds). Manifests store it as an array.
pub(super) type FileVersion = (u64, i64, i64);

/// The format of full backups. Tails have no index and use 1, as did full backups before 0.5.0.
const FORMAT: u32 = 2;
const PREFIX: &str = "{\"sha256\":\"";
const INFIX: &str = "\",\"backup\":";
const SUFFIX: &str = "}\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Sha(pub(super) [u8; 32]);

impl Sha {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        hex::decode(text)?.try_into().ok().map(Self)
    }
}

impl fmt::Display for Sha {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(&self.0))
    }
}

impl From<Sha> for String {
    fn from(sha: Sha) -> Self {
        sha.to_string()
    }
}

impl TryFrom<String> for Sha {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a SHA-256 value")
    }
}

/// A compressed, immutable file of a backup, named by its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Object {
    pub(super) sha256: Sha,
    pub(super) bytes: u64,
}

/// A committed block (Raft entry) of a shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The block's index.
    pub index: u64,
    /// The value of the log's hash chain after this block.
    pub(super) chain: Sha,
}

impl Default for Position {
    fn default() -> Self {
        Self { index: 0, chain: Sha(CHAIN_START) }
    }
}

impl From<Base> for Position {
    fn from(base: Base) -> Self {
        Self { index: base.index, chain: Sha(base.chain) }
    }
}

impl Position {
    pub(super) fn after(self, block: &[u8]) -> Self {
        Self { index: self.index + 1, chain: Sha(storage::chain_next(&self.chain.0, block)) }
    }
}

/// Consecutive log blocks, stored in one object.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Blocks {
    /// The block before the first.
    pub(super) after: Position,
    pub(super) last: u64,
    pub(super) object: Object,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Shard {
    /// The position of the checkpoint.
    pub(super) base: Position,
    /// The checkpoint's objects. Empty if the site had no checkpoint.
    pub(super) checkpoint: Vec<Object>,
    /// The history's rows (final payments), oldest first. A payment's last row counts.
    pub(super) rows: Vec<Object>,
    /// No row is newer than this block.
    pub(super) newest_row: u64,
    /// The hash of the cache file that tells the next backup which rows are stored already.
    pub(super) fingerprints: Option<Sha>,
    /// The log's blocks, from `base` or earlier up to `end`.
    pub(super) blocks: Vec<Blocks>,
    pub(super) end: Position,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BookFile {
    /// The file's version before it was read.
    pub(super) version: FileVersion,
    pub(super) parts: Vec<Object>,
    /// Set if each part is a file with some of the records, instead of a range of bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) increments: Option<Increments>,
}

/// The record count and last block of all parts of an unsealed file.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Increments {
    #[serde(rename = "lines")]
    pub(super) records: usize,
    pub(super) last_block: Option<u64>,
}

/// The log that a directory's backups belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) cluster: String,
    pub(super) site: u16,
    pub(super) log: String,
    /// Identifies the last recovery, which keeps the log's ID but may replace its blocks.
    pub(super) newest_restore: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) number: u64,
    /// Everything acknowledged before this time is included, Unix milliseconds.
    pub(super) time_ms: u64,
    pub(super) origin: Origin,
    pub(super) kek_check: String,
    /// The channels' names, by ID.
    pub(super) channels: Vec<String>,
    /// The log segment where the next backup first looks for new blocks.
    pub(super) segment: u64,
    pub(super) shards: Vec<Shard>,
    /// The books' files, by path relative to their directory.
    pub(super) books: BTreeMap<String, BookFile>,
    /// Set in format 2: the top pages of the index, which hold further rows and books.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) index: Option<Vec<Object>>,
    /// All pages of the index, once their content was added to this manifest.
    #[serde(skip)]
    pub(super) pages: Vec<Object>,
}

#[derive(Serialize)]
struct Versioned<'a> {
    format: u32,
    #[serde(flatten)]
    manifest: &'a Manifest,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

impl Manifest {
    pub(super) fn objects(&self) -> impl Iterator<Item = &Object> {
        let shards = self.shards.iter().flat_map(|shard| {
            let blocks = shard.blocks.iter().map(|blocks| &blocks.object);
            shard.checkpoint.iter().chain(&shard.rows).chain(blocks)
        });
        shards.chain(self.books.values().flat_map(|file| &file.parts)).chain(&self.pages)
    }

    /// The number of blocks that all shards have committed.
    pub(super) fn progress(&self) -> u64 {
        self.shards.iter().fold(0, |sum, shard| sum.saturating_add(shard.end.index))
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.shards.iter().zip(&other.shards).all(|(own, other)| own.end.index >= other.end.index)
    }

    /// Returns the *head*: a manifest without objects, which only marks where this one ends.
    pub(super) fn head(&self) -> Self {
        self.merged(self)
    }

    /// Returns a head that ends, in each shard, at the later end of both manifests.
    pub(super) fn merged(&self, next: &Self) -> Self {
        let shards = self.shards.iter().zip(&next.shards).map(|(own, next)| {
            let end = std::cmp::max_by_key(own.end, next.end, |end| end.index);
            Shard { base: end, end, ..Shard::default() }
        });
        let time_ms = self.time_ms.max(next.time_ms);
        let (books, index, pages) = (BTreeMap::new(), None, Vec::new());
        Self { time_ms, shards: shards.collect(), books, index, pages, ..next.clone() }
    }

    pub(super) fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let format = if self.index.is_some() { FORMAT } else { 1 };
        let body = serde_json::to_string(&Versioned { format, manifest: self })?;
        Ok(format!("{PREFIX}{}{INFIX}{body}{SUFFIX}", Sha::of(body.as_bytes())).into_bytes())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = checked_body(bytes).ok_or("does not match its checksum")?;
        let Version { format } = serde_json::from_str(body).map_err(|error| error.to_string())?;
        if !(1..=FORMAT).contains(&format) {
            return Err(format!("has format {format}, which needs a later version of payswitch"));
        }
        serde_json::from_str(body).map_err(|error| error.to_string())
    }
}

fn checked_body(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let (sha, body) = text.split_once(INFIX)?;
    (Sha::parse(sha)? == Sha::of(body.as_bytes())).then_some(body)
}
