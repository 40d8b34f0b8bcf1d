//! The state file, `state/sNNN`, from which a shard of the books resumes after a restart.
//!
//! The file is a series of parts, each preceded by its length (u32), and ends with the CRC-32C of
//! all earlier bytes. The first part is [`Head`] as JSON. The records of each unsealed (not yet
//! signed) file follow, and then the chunks of the engine's checkpoint.

use books::{ChainPosition, Day, FileName, GrowingFile, Part, Tags};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::backfill::Backfill;
use super::ledger::{Ledger, UnsealedFile};
use crate::engine::{Engine, EngineConfig};
use crate::replica::{Base, Members};

const MAGIC: &[u8] = b"payswitch books 1\n";

pub(super) enum State {
    /// The shard follows the log: its data in memory, its progress in rebuilding missing records,
    /// and the risk rules' saved state.
    Following(Box<Ledger>, Option<Backfill>, Option<String>),
    /// The shard must restart from a checkpoint. Records after this block may be missing.
    Detached(u64),
    OtherCluster,
}

#[derive(Serialize, Deserialize)]
struct Head {
    cluster: u64,
    place: SavedState,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SavedState {
    #[serde(rename = "adrift")]
    Detached {
        since: u64,
    },
    Follows(Box<SavedLedger>),
}

#[derive(Serialize, Deserialize)]
struct SavedLedger {
    index: u64,
    term: u64,
    chain: [u8; 32],
    members: Vec<u8>,
    fill: Option<Backfill>,
    files: Vec<File>,
    /// Open payments' sequence numbers, each with its tags as JSON.
    tags: Vec<(u64, String)>,
    /// The risk rules' state, as an opaque string, so that the books never depend on parsing it.
    risk: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct File {
    day: Day,
    first: u64,
    end: Option<(u64, [u8; 32])>,
}

/// A shard's state without its records, which are slow to encode.
pub(super) struct Snapshot {
    head: Head,
    chunks: Bytes,
}

impl Snapshot {
    pub(super) fn detached(cluster: u64, since: u64) -> Self {
        Self { head: Head { cluster, place: SavedState::Detached { since } }, chunks: Bytes::new() }
    }

    pub(super) fn of(cluster: u64, ledger: &Ledger, fill: Option<Backfill>, risk: String) -> Self {
        let Base { index, term, chain, members, .. } = ledger.base;
        let files = ledger.files.iter().map(|file| {
            let FileName { day, part: Part::Block(first) | Part::Backfill(first), .. } =
                file.records.name();
            File { day, first, end: file.end.map(|end| (end.last_block, end.value)) }
        });
        let tags = ledger.open_tags().map(|(sequence, tags)| (sequence, tags.as_json().to_owned()));
        let (members, files, tags) = (members.encode().to_vec(), files.collect(), tags.collect());
        let saved =
            SavedLedger { index, term, chain, members, fill, files, tags, risk: Some(risk) };
        let mut chunks = Vec::new();
        ledger.engine.checkpoint(&mut |chunk| put(&mut chunks, chunk));
        Self {
            head: Head { cluster, place: SavedState::Follows(Box::new(saved)) },
            chunks: chunks.into(),
        }
    }

    /// Omits the files that no longer grow.
    pub(super) fn forget_closed(&mut self) {
        if let SavedState::Follows(saved) = &mut self.head.place {
            saved.files.retain(|file| file.end.is_none());
        }
    }

    /// Returns the state file in pieces, which share the buffers of `records`.
    pub(super) fn encode(&self, records: &[Bytes]) -> Vec<Bytes> {
        let le_bytes = |le_bytes: u32| Bytes::copy_from_slice(&le_bytes.to_le_bytes());
        let mut head = MAGIC.to_vec();
        put(&mut head, &serde_json::to_vec(&self.head).expect("numbers and texts are JSON"));
        let mut pieces = vec![head.into()];
        pieces.extend(
            records.iter().flat_map(|records| [le_bytes(records.len() as u32), records.clone()]),
        );
        pieces.push(self.chunks.clone());
        let sum = pieces.iter().fold(0, |sum, piece| crc32c::crc32c_append(sum, piece));
        pieces.push(le_bytes(sum));
        pieces
    }
}

fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
    bytes.extend_from_slice(part);
}

impl State {
    /// Returns `None` if the file is damaged, or a later version wrote it.
    pub(super) fn decode(bytes: &[u8], cluster: u64, config: EngineConfig) -> Option<Self> {
        let (summed, sum) = bytes.split_last_chunk()?;
        let is_intact = crc32c::crc32c(summed) == u32::from_le_bytes(*sum);
        let mut rest = summed.strip_prefix(MAGIC).filter(|_| is_intact)?;
        let mut parts = std::iter::from_fn(|| {
            let length = u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
            rest.split_off(..length as usize)
        });
        let head: Head = serde_json::from_slice(parts.next()?).ok()?;
        let SavedLedger { index, term, chain, members, fill, files, tags, risk } = match head.place
        {
            _ if head.cluster != cluster => return Some(Self::OtherCluster),
            SavedState::Detached { since } => return Some(Self::Detached(since)),
            SavedState::Follows(saved) => *saved,
        };
        let files = files.into_iter().map(|File { day, first, end }| {
            let name = FileName { day, shard: config.shard, part: Part::Block(first) };
            let records = GrowingFile::decode(name, Bytes::copy_from_slice(parts.next()?)).ok()?;
            let end = end.map(|(last_block, value)| ChainPosition { last_block, value });
            Some(UnsealedFile { records, end, written: 0 })
        });
        let files = files.collect::<Option<_>>()?;
        let tags = tags.iter().map(|(sequence, json)| Some((*sequence, Tags::from_json(json)?)));
        let engine = Engine::restore(config, parts).ok().filter(|it| it.applied() == index)?;
        let base =
            Base { index, term, chain, members: Members::decode(&members)?, received: false };
        let ledger = Ledger::new(engine, base, tags.collect::<Option<_>>()?, files);
        Some(Self::Following(Box::new(ledger), fill, risk))
    }
}
