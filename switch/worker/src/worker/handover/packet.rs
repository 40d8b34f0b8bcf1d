//! The packets in which a former leader lists its in-flight requests to providers, little endian:
//! the length of the rest (u32), the kind (u8), the entries, and the CRC-32C of all earlier bytes.
//!
//! An entry is the operation ID and the term (u64 each), the time left (u32), flags (u8), and the
//! response preceded by its length (u32, or 0 if there is none yet).

use bytes::Buf;

use crate::engine::input::{Evidence, OperationId};
use crate::engine::record::{read_evidence, write_evidence};

const KIND: u8 = 160;
const KIND_OFFSET: usize = 4;
/// A packet ends with the entry that takes it beyond this.
const PACKET_BYTES: usize = 64 << 10;

/// What the sender knows about a charge, or about a follow-up such as a refund.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) operation: OperationId,
    /// The term in which it was sent.
    pub(super) term: u64,
    /// The time until its timeout.
    pub(super) left_us: u32,
    /// Whether no other copy of the request was sent up to the end of that term.
    pub(super) is_only_copy: bool,
    pub(super) response: Option<Evidence>,
}

pub(in crate::worker) fn is_handover(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET) == Some(&KIND)
}

pub(super) fn encode(entries: &[Entry]) -> impl Iterator<Item = Vec<u8>> {
    let mut entries = entries.iter().peekable();
    std::iter::from_fn(move || {
        entries.peek()?;
        let mut packet = vec![0, 0, 0, 0, KIND];
        while let Some(entry) = entries.next_if(|_| packet.len() < PACKET_BYTES) {
            entry.write(&mut packet);
        }
        // The length excludes its own four bytes, but includes the four of the checksum.
        let length = packet.len() as u32;
        packet[..KIND_OFFSET].copy_from_slice(&length.to_le_bytes());
        packet.extend(crc32c::crc32c(&packet).to_le_bytes());
        Some(packet)
    })
}

pub(super) fn decode(packet: &[u8]) -> Option<Vec<Entry>> {
    let (summed, sum) = packet.split_last_chunk()?;
    let is_intact = crc32c::crc32c(summed) == u32::from_le_bytes(*sum);
    let mut rest = summed.get(KIND_OFFSET + 1..).filter(|_| is_intact)?;
    std::iter::from_fn(|| (!rest.is_empty()).then(|| Entry::read(&mut rest))).collect()
}

impl Entry {
    fn write(&self, packet: &mut Vec<u8>) {
        let mut response = Vec::new();
        self.response.iter().for_each(|it| write_evidence(&mut response, it));
        packet.extend(self.operation.pack().to_le_bytes());
        packet.extend(self.term.to_le_bytes());
        packet.extend(self.left_us.to_le_bytes());
        packet.push(self.is_only_copy.into());
        packet.extend((response.len() as u32).to_le_bytes());
        packet.extend(response);
    }

    fn read(rest: &mut &[u8]) -> Option<Self> {
        let operation = OperationId::unpack(rest.try_get_u64_le().ok()?);
        let (term, left_us) = (rest.try_get_u64_le().ok()?, rest.try_get_u32_le().ok()?);
        let is_only_copy = rest.try_get_u8().ok()? & 1 == 1;
        let length = rest.try_get_u32_le().ok()? as usize;
        let bytes = rest.split_off(..length)?;
        // A response that only a later version can read leaves its request in doubt.
        let response = (length > 0).then(|| read_evidence(bytes).unwrap_or(Evidence::Lost));
        Some(Self { operation, term, left_us, is_only_copy, response })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_long_list_is_split_and_read_back() {
        let entries = Vec::from_iter((0..5_000).map(|at| Entry {
            operation: OperationId::unpack(at),
            term: at + 1,
            left_us: at as u32 + 2,
            is_only_copy: at % 2 == 0,
            response: (at % 3 == 0).then_some(Evidence::NeedsReversal { detail: 4 }),
        }));
        assert_eq!(encode(&entries).count(), 2);
        let read = Vec::from_iter(encode(&entries).flat_map(|packet| decode(&packet).unwrap()));
        assert_eq!(format!("{read:?}"), format!("{entries:?}"));
    }

    proptest! {
        #[test]
        fn a_packet_yields_no_more_entries_than_fit_in_it(mut packet in prop::collection::vec(0_u8..2, 0..200)) {
            packet.extend(crc32c::crc32c(&packet).to_le_bytes());
            prop_assert!(decode(&packet).is_none_or(|entries| entries.len() * 25 <= packet.len()));
        }
    }
}
