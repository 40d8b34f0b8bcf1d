//! A *promise* is a time before which a site will stamp no more records. Its *watermark* is the
//! time up to which it has applied all sites' records.
//!
//! The wire format is little endian: the length of the rest (u32), the kind (u8), the promised time
//! and the watermark (u64 each), each shard's term and index (u64 each; index 0 if the site does
//! not lead), and the CRC-32C of all preceding bytes.

const KIND: u8 = 150;
const KIND_OFFSET: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Promise {
    /// No record that the site logs after `ends` will have a time before this one.
    pub(super) time_ms: u64,
    pub(super) watermark_ms: u64,
    /// The end of the site's log, indexed by shard.
    pub(super) ends: Vec<LogEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    pub(super) term: u64,
    /// The index of the last proposed block, or `None` if the site does not lead.
    pub(super) index: Option<u64>,
}

pub(in crate::worker) fn is_promise(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET) == Some(&KIND)
}

impl Promise {
    pub(super) fn encode(&self) -> Vec<u8> {
        let length = 1 + 16 * (1 + self.ends.len()) + 4;
        let mut packet = Vec::with_capacity(KIND_OFFSET + length);
        packet.extend((length as u32).to_le_bytes());
        packet.push(KIND);
        let ends = self.ends.iter().flat_map(|end| [end.term, end.index.unwrap_or(0)]);
        let fields = [self.time_ms, self.watermark_ms].into_iter().chain(ends);
        packet.extend(fields.flat_map(u64::to_le_bytes));
        packet.extend(crc32c::crc32c(&packet).to_le_bytes());
        packet
    }

    pub(super) fn decode(packet: &[u8]) -> Option<Self> {
        let (summed, sum) = packet.split_last_chunk()?;
        let is_intact = crc32c::crc32c(summed) == u32::from_le_bytes(*sum);
        let (fields, _) = summed.get(KIND_OFFSET + 1..).filter(|_| is_intact)?.as_chunks();
        let mut pairs = fields.as_chunks::<2>().0.iter().map(|pair| pair.map(u64::from_le_bytes));
        let [time_ms, watermark_ms] = pairs.next()?;
        let ends = pairs.map(|[term, index]| LogEnd { term, index: (index > 0).then_some(index) });
        Some(Self { time_ms, watermark_ms, ends: ends.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_packet_is_decoded() {
        let ends = vec![LogEnd { term: 3, index: Some(9) }, LogEnd { term: 4, index: None }];
        let promise = Promise { time_ms: 7, watermark_ms: 5, ends };
        let packet = promise.encode();
        assert_eq!(usize::from(packet[0]), packet.len() - KIND_OFFSET);
        assert_eq!(Promise::decode(&packet), Some(promise));
        for at in 0..packet.len() {
            let mut changed = packet.clone();
            changed[at] ^= 1;
            assert_eq!([&changed[..], &packet[..at]].map(Promise::decode), [None, None]);
        }
    }
}
