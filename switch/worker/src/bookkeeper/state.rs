//! `state/sNNN`: all that a shard needs to go on after its last write.
//!
//! The file is a row of parts, each behind its length (u32), and ends with the CRC-32C of all
//! before. The first part is [`Head`] as JSON. The lines of each unsealed file follow, and then the
//! chunks of the engine's checkpoint. Tested by `tests.rs`.

use books::{Chain, Day, FileName, Growing, Part, Tags};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::fill::Fill;
use super::ledger::{Ledger, Unsealed};
use crate::engine::{Engine, EngineConfig};
use crate::replica::{Base, Members};

const MAGIC: &[u8] = b"payswitch books 1\n";

/// What a state file says.
pub(super) enum State {
    /// The shard follows the log. The text is what the risk rules have saved.
    Follows(Box<Ledger>, Option<Fill>, Option<String>),
    /// It must start again from a checkpoint of the site. Lines after this block may be missing.
    Adrift(u64),
    /// It is the state of another cluster.
    Foreign,
}

#[derive(Serialize, Deserialize)]
struct Head {
    cluster: u64,
    place: Place,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Place {
    Adrift { since: u64 },
    Follows(Box<Follows>),
}

#[derive(Serialize, Deserialize)]
struct Follows {
    index: u64,
    term: u64,
    chain: [u8; 32],
    members: Vec<u8>,
    fill: Option<Fill>,
    files: Vec<File>,
    /// Sequences, and tags as JSON.
    tags: Vec<(u64, String)>,
    /// A text of its own, so that the books never depend on reading it.
    risk: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct File {
    day: Day,
    first: u64,
    end: Option<(u64, [u8; 32])>,
}

/// A shard's state but for its lines, which take long to encode.
pub(super) struct Snapshot {
    head: Head,
    chunks: Bytes,
}

impl Snapshot {
    pub(super) fn adrift(cluster: u64, since: u64) -> Self {
        Self { head: Head { cluster, place: Place::Adrift { since } }, chunks: Bytes::new() }
    }

    pub(super) fn of(cluster: u64, ledger: &Ledger, fill: Option<Fill>, risk: String) -> Self {
        let Base { index, term, chain, members, .. } = ledger.base;
        let files = ledger.files.iter().map(|file| {
            let FileName { day, part: Part::Block(first) | Part::Fill(first), .. } =
                file.lines.name();
            File { day, first, end: file.end.map(|end| (end.last_block, end.value)) }
        });
        let tags = ledger.open_tags().map(|(sequence, tags)| (sequence, tags.as_json().to_owned()));
        let (members, files, tags) = (members.encode().to_vec(), files.collect(), tags.collect());
        let follows = Follows { index, term, chain, members, fill, files, tags, risk: Some(risk) };
        let mut chunks = Vec::new();
        ledger.engine.checkpoint(&mut |chunk| put(&mut chunks, chunk));
        Self {
            head: Head { cluster, place: Place::Follows(Box::new(follows)) },
            chunks: chunks.into(),
        }
    }

    /// Leaves out the files that have an end.
    pub(super) fn forget_closed(&mut self) {
        if let Place::Follows(follows) = &mut self.head.place {
            follows.files.retain(|file| file.end.is_none());
        }
    }

    /// The file in pieces, which share the encoded lines of the ledger's files.
    pub(super) fn encode(&self, lines: &[Bytes]) -> Vec<Bytes> {
        let number = |number: u32| Bytes::copy_from_slice(&number.to_le_bytes());
        let mut head = MAGIC.to_vec();
        put(&mut head, &serde_json::to_vec(&self.head).expect("numbers and texts are JSON"));
        let mut pieces = vec![head.into()];
        pieces.extend(lines.iter().flat_map(|lines| [number(lines.len() as u32), lines.clone()]));
        pieces.push(self.chunks.clone());
        let sum = pieces.iter().fold(0, |sum, piece| crc32c::crc32c_append(sum, piece));
        pieces.push(number(sum));
        pieces
    }
}

fn put(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
    bytes.extend_from_slice(part);
}

impl State {
    /// `None`: the file is damaged, or a later version wrote it.
    pub(super) fn decode(bytes: &[u8], cluster: u64, config: EngineConfig) -> Option<Self> {
        let (summed, sum) = bytes.split_last_chunk()?;
        let is_whole = crc32c::crc32c(summed) == u32::from_le_bytes(*sum);
        let mut rest = summed.strip_prefix(MAGIC).filter(|_| is_whole)?;
        let mut parts = std::iter::from_fn(|| {
            let length = u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
            rest.split_off(..length as usize)
        });
        let head: Head = serde_json::from_slice(parts.next()?).ok()?;
        let Follows { index, term, chain, members, fill, files, tags, risk } = match head.place {
            _ if head.cluster != cluster => return Some(Self::Foreign),
            Place::Adrift { since } => return Some(Self::Adrift(since)),
            Place::Follows(follows) => *follows,
        };
        let files = files.into_iter().map(|File { day, first, end }| {
            let name = FileName { day, shard: config.shard, part: Part::Block(first) };
            let lines = Growing::decode(name, Bytes::copy_from_slice(parts.next()?)).ok()?;
            let end = end.map(|(last_block, value)| Chain { last_block, value });
            Some(Unsealed { lines, end, written: 0 })
        });
        let files = files.collect::<Option<_>>()?;
        let tags = tags.iter().map(|(sequence, json)| Some((*sequence, Tags::from_json(json)?)));
        let engine = Engine::restore(config, parts).ok().filter(|it| it.applied() == index)?;
        let base =
            Base { index, term, chain, members: Members::decode(&members)?, received: false };
        let ledger = Ledger::new(engine, base, tags.collect::<Option<_>>()?, files);
        Some(Self::Follows(Box::new(ledger), fill, risk))
    }
}
