//! The wire format of snapshot transfers and format level announcements between sites. One message
//! per packet, little endian, fixed layout. *Rows* are final payments from the history, and a *gap*
//! is the range of blocks (Raft entries) whose rows a site lacks.
//!
//! | offset | field | type |
//! |---|---|---|
//! | 0 | bytes after this field | u32 |
//! | 4 | kind: 128 begin, 129 chunk, 130 ack, 131 reject, 132 capabilities, 133 want, 134 rows | u8 |
//! | 5 | zero | u8 |
//! | 6 | shard | u16 |
//! | 8 | the transfer's ID, chosen by the sender | u64 |
//! | 16 | CRC32C of bytes 4 to 15 and of everything after this field | u32 |
//! | 20 | body | |
//!
//! `Begin` has the leader's term, the last block's index and term (u64 each), its chain hash (32
//! bytes), the members (44 bytes) and the checkpoint's size (u64). `Chunk` has its sequence from 0
//! (u32), then its bytes. `Ack` has `chunks` (u32), then `since` (u64) unless that is 0. `Want` has
//! the gap's two blocks and `from` (u64 each). `Rows` has `from` and `next` (u64 each; 0 if there
//! is no next), then a chunk of rows. `Capabilities`, with shard and ID 0, has `level` (u16) and
//! optionally `wall_ms` (u64); readers skip any further bytes. Raft messages have kinds below 128,
//! which distinguishes them from these packets.

use bytes::Bytes;
use storage::{CHECKPOINT_NOTE_BYTES, Checkpoint, CheckpointNote};

use crate::engine::CHUNK_BYTES_MAX;
use crate::replica::Base;
use crate::worker::rows::Gap;

const KIND_OFFSET: usize = 4;
const BEGIN: u8 = 128;
const CHUNK: u8 = 129;
const ACK: u8 = 130;
const REJECTED: u8 = 131;
const CAPABILITIES: u8 = 132;
const WANT: u8 = 133;
const ROWS: u8 = 134;
const HEADER_LEN: usize = 20;
const CRC_OFFSET: usize = 16;
const BEGIN_LEN: usize = 8 + 8 + 8 + 32 + CHECKPOINT_NOTE_BYTES + 8;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct SnapshotPacket {
    pub(super) shard: u16,
    pub(super) id: u64,
    pub(super) body: Body,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Body {
    /// Announces a snapshot of this many bytes.
    Begin { term: u64, base: Base, bytes: u64 },
    /// A snapshot chunk. An empty one is the last.
    Chunk { seq: u32, bytes: Bytes },
    /// Acknowledges `chunks` chunks. Payments that were final at block `since` need not be sent.
    Ack { chunks: u32, since: u64 },
    /// Requests the rows of a gap in the sender's history, starting at sequence `from`.
    Want { gap: Gap, from: u64 },
    /// A chunk of those rows.
    Rows { from: u64, next: Option<u64>, chunk: Bytes },
    /// The receiver rejects or has dropped the transfer.
    Rejected,
    /// The sender's highest readable format level, and its clock.
    Capabilities(Capabilities),
}

/// A site's announcement about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct Capabilities {
    /// The highest format level that it can read.
    pub(in crate::worker) level: u16,
    /// The site's clock in Unix milliseconds, or 0 if it was not sent.
    pub(in crate::worker) wall_ms: u64,
}

/// The error for a packet that is malformed or fails its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) struct Unreadable;

/// Whether a packet's kind is 128 or above. Other modules' kinds match too: check them first.
pub(in crate::worker) fn is_snapshot(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET).is_some_and(|kind| *kind >= BEGIN)
}

impl Capabilities {
    pub(in crate::worker) fn packet(self) -> Vec<u8> {
        SnapshotPacket { shard: 0, id: 0, body: Body::Capabilities(self) }.encode()
    }
}

fn put_u64s(out: &mut Vec<u8>, values: &[u64]) {
    for value in values {
        out.extend_from_slice(&value.to_le_bytes());
    }
}

impl SnapshotPacket {
    pub(super) fn encode(&self) -> Vec<u8> {
        let kind = match &self.body {
            Body::Begin { .. } => BEGIN,
            Body::Chunk { .. } => CHUNK,
            Body::Ack { .. } => ACK,
            Body::Want { .. } => WANT,
            Body::Rows { .. } => ROWS,
            Body::Rejected => REJECTED,
            Body::Capabilities(_) => CAPABILITIES,
        };
        let mut out = vec![0, 0, 0, 0, kind, 0];
        out.extend_from_slice(&self.shard.to_le_bytes());
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        match &self.body {
            Body::Begin { term, base, bytes } => {
                put_u64s(&mut out, &[*term, base.index, base.term]);
                out.extend_from_slice(&base.chain);
                out.extend_from_slice(&base.note());
                put_u64s(&mut out, &[*bytes]);
            }
            Body::Chunk { seq, bytes } => {
                out.extend_from_slice(&seq.to_le_bytes());
                out.extend_from_slice(bytes);
            }
            Body::Ack { chunks, since } => {
                out.extend_from_slice(&chunks.to_le_bytes());
                if *since > 0 {
                    put_u64s(&mut out, &[*since]);
                }
            }
            Body::Want { gap, from } => put_u64s(&mut out, &[gap.since, gap.through, *from]),
            Body::Rows { from, next, chunk } => {
                put_u64s(&mut out, &[*from, next.unwrap_or(0)]);
                out.extend_from_slice(chunk);
            }
            Body::Rejected => {}
            Body::Capabilities(Capabilities { level, wall_ms }) => {
                out.extend_from_slice(&level.to_le_bytes());
                put_u64s(&mut out, &[*wall_ms]);
            }
        }
        let crc = checksum(&out).to_le_bytes();
        out[CRC_OFFSET..HEADER_LEN].copy_from_slice(&crc);
        let length = (out.len() - KIND_OFFSET) as u32;
        out[..KIND_OFFSET].copy_from_slice(&length.to_le_bytes());
        out
    }

    /// Reads a packet. A chunk's bytes share its memory.
    pub(super) fn decode(packet: &Bytes) -> Result<Self, Unreadable> {
        let (head, body) = packet.split_first_chunk::<HEADER_LEN>().ok_or(Unreadable)?;
        let [l0, l1, l2, l3, kind, zero, s0, s1, rest @ ..] = *head;
        let [id @ .., c0, c1, c2, c3] = rest;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let crc = u32::from_le_bytes([c0, c1, c2, c3]);
        if length != packet.len() - KIND_OFFSET || zero != 0 || crc != checksum(packet) {
            return Err(Unreadable);
        }
        let body = match kind {
            BEGIN => decode_begin(body)?,
            CHUNK => {
                let (seq, rest) = body.split_first_chunk().ok_or(Unreadable)?;
                if rest.len() > CHUNK_BYTES_MAX {
                    return Err(Unreadable);
                }
                let bytes = packet.slice(packet.len() - rest.len()..);
                Body::Chunk { seq: u32::from_le_bytes(*seq), bytes }
            }
            ACK => {
                let (chunks, rest) = body.split_first_chunk().ok_or(Unreadable)?;
                let [since] = if rest.is_empty() { [0] } else { read_u64s(rest)? };
                Body::Ack { chunks: u32::from_le_bytes(*chunks), since }
            }
            WANT => {
                let [since, through, from] = read_u64s(body)?;
                Body::Want { gap: Gap { since, through }, from }
            }
            ROWS if body.len() <= 16 + CHUNK_BYTES_MAX => {
                let [from, next] = read_u64s(body)?;
                Body::Rows {
                    from,
                    next: (next > 0).then_some(next),
                    chunk: packet.slice(HEADER_LEN + 16..),
                }
            }
            REJECTED if body.is_empty() => Body::Rejected,
            CAPABILITIES => {
                let (level, rest) = body.split_first_chunk().ok_or(Unreadable)?;
                let wall_ms = rest.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
                Body::Capabilities(Capabilities { level: u16::from_le_bytes(*level), wall_ms })
            }
            _ => return Err(Unreadable),
        };
        let shard = u16::from_le_bytes([s0, s1]);
        Ok(Self { shard, id: u64::from_le_bytes(id), body })
    }
}

fn read_u64s<const N: usize>(body: &[u8]) -> Result<[u64; N], Unreadable> {
    Ok(body.as_chunks().0.first_chunk().ok_or(Unreadable)?.map(u64::from_le_bytes))
}

fn checksum(packet: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&packet[KIND_OFFSET..CRC_OFFSET]), &packet[HEADER_LEN..])
}

fn decode_begin(body: &[u8]) -> Result<Body, Unreadable> {
    let body: &[u8; BEGIN_LEN] = body.try_into().map_err(|_| Unreadable)?;
    let u64_at = |at: usize| u64::from_le_bytes(std::array::from_fn(|i| body[at + i]));
    let chain = std::array::from_fn(|i| body[24 + i]);
    let note: CheckpointNote = std::array::from_fn(|i| body[56 + i]);
    let of = Checkpoint { shard: 0, index: u64_at(8), term: u64_at(16), chain };
    let base = Base::of(of, Some(note), &[]).ok_or(Unreadable)?;
    Ok(Body::Begin { term: u64_at(0), base, bytes: u64_at(56 + CHECKPOINT_NOTE_BYTES) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::Members;
    use proptest::prelude::*;

    fn packets() -> Vec<SnapshotPacket> {
        let members = Members::new(&[1, 2, 4]);
        let base = Base { index: 90, term: 3, chain: [8; 32], members, received: true };
        let body = [
            Body::Begin { term: 7, base, bytes: 1 << 33 },
            Body::Chunk { seq: 2, bytes: Bytes::from_static(b"part of a state") },
            Body::Chunk { seq: 3, bytes: Bytes::new() },
            Body::Ack { chunks: 4, since: 0 },
            Body::Ack { chunks: 0, since: 80 },
            Body::Want { gap: Gap { since: 3, through: 90 }, from: 17 },
            Body::Rows { from: 17, next: Some(19), chunk: Bytes::from_static(b"rows") },
            Body::Rows { from: 19, next: None, chunk: Bytes::new() },
            Body::Rejected,
            Body::Capabilities(Capabilities { level: 2, wall_ms: 1_764_000_000_000 }),
        ];
        body.into_iter().map(|body| SnapshotPacket { shard: 11, id: u64::MAX - 5, body }).collect()
    }

    #[test]
    fn packets_round_trip_and_differ_from_replica_messages() {
        for packet in packets() {
            let bytes = Bytes::from(packet.encode());
            assert!(is_snapshot(&bytes));
            assert_eq!(SnapshotPacket::decode(&bytes), Ok(packet));
        }
        let mut packet = Vec::new();
        crate::replica::message::encode(3, &raft::eraftpb::Message::default(), &mut packet);
        assert!(!is_snapshot(&packet) && !is_snapshot(b""));
    }

    #[test]
    fn an_oversized_chunk_is_rejected() {
        let bytes = Bytes::from(vec![0; CHUNK_BYTES_MAX + 1]);
        let packet = SnapshotPacket { shard: 1, id: 2, body: Body::Chunk { seq: 0, bytes } };
        assert_eq!(SnapshotPacket::decode(&Bytes::from(packet.encode())), Err(Unreadable));
    }

    proptest! {
        #[test]
        fn whatever_is_altered_is_noticed_and_noise_never_panics(
            noise in prop::collection::vec(any::<u8>(), 0..200),
            nth in 0usize..10,
            at in any::<prop::sample::Index>(),
            xor in 1u8..,
        ) {
            prop_assert!(SnapshotPacket::decode(&Bytes::from(noise)).is_err());
            let mut packet = packets()[nth].encode();
            let at = at.index(packet.len());
            packet[at] ^= xor;
            prop_assert_eq!(SnapshotPacket::decode(&Bytes::from(packet)), Err(Unreadable));
        }
    }
}
