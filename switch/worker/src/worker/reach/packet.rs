//! The wire format, little endian, of a *row* (what one site can reach) and of *demand* (a shard's
//! recent payments by target). Readers skip appended fields, and unknown causes of link faults.
//!
//! | field of a row | type |
//! |---|---|
//! | bytes after this field | u32 |
//! | kind: 145 | u8 |
//! | gateway connections; 1 if any is remote | u16, u8 |
//! | number of sites, and of unreachable channels | u8, u16 |
//! | for each site: path (0 down, 255 direct, else the relay); cause (0 none) | u8, u8 |
//! | the channels, ascending | u16 each |
//! | zero | u8 |
//! | shards without keys | list of u16 |
//! | failure rates in percent | list of (target, u8) |
//! | 1 if its disk hangs | u8 |
//! | for each shard: applied index; timestamp of its newest records | list of (u64, u64) |
//! | for each site: lag in seconds (all ones: unknown) | list of u32 |
//! | the channels whose open requests it limits | list of u16 |
//!
//! A demand packet has the length, kind 146, the shard (u16) and a list of (target, f32). A list
//! starts with its count (u16). A target is a channel (u16), and a signer (the account whose keys
//! sign requests) prefixed by its length (u8).

use super::lag::{Position, Progress};
use crate::engine::{ALL_FAIL, Target};
use crate::queues::reach::{Health, LinkFault, Path, PeerReach, Row};
use protocol::id::ShortText;

const KIND_OFFSET: usize = 4;
const KIND: u8 = 145;
const DEMAND_KIND: u8 = 146;
const DOWN: u8 = 0;
const DIRECT: u8 = u8::MAX;

pub(in crate::worker) fn is_reach(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET) == Some(&KIND) || is_demand(packet)
}

pub(super) fn is_demand(packet: &[u8]) -> bool {
    packet.get(KIND_OFFSET) == Some(&DEMAND_KIND)
}

pub(super) fn encode(row: &Row, progress: &Progress) -> Vec<u8> {
    let mut out = vec![0, 0, 0, 0, KIND];
    out.extend(row.gateways.to_le_bytes());
    out.extend([row.has_remote_gateway.into(), row.links.len() as u8]);
    out.extend((row.unreachable.len() as u16).to_le_bytes());
    for link in &row.links {
        let path = match link.path {
            Path::Down => DOWN,
            Path::Direct => DIRECT,
            Path::Via(site) => site,
        };
        out.extend([path, link.fault.map_or(0, |fault| fault as u8)]);
    }
    out.extend(row.unreachable.iter().flat_map(|channel| channel.to_le_bytes()));
    out.push(0);
    out.extend((row.health.shards_without_keys.len() as u16).to_le_bytes());
    out.extend(row.health.shards_without_keys.iter().flat_map(|shard| shard.to_le_bytes()));
    put_targets(&mut out, row.health.failing.iter().map(|(target, rate)| (*target, [*rate])));
    put_progress(&mut out, progress);
    out.extend((row.limited.len() as u16).to_le_bytes());
    out.extend(row.limited.iter().flat_map(|channel| channel.to_le_bytes()));
    with_length(out)
}

fn put_progress(out: &mut Vec<u8>, Progress { disk_hung, positions, lags_s }: &Progress) {
    out.push((*disk_hung).into());
    out.extend((positions.len() as u16).to_le_bytes());
    out.extend(
        positions.iter().flat_map(|it| [it.applied, it.stamp_us]).flat_map(u64::to_le_bytes),
    );
    out.extend((lags_s.len() as u16).to_le_bytes());
    out.extend(lags_s.iter().flat_map(|lag_s| lag_s.unwrap_or(u32::MAX).to_le_bytes()));
}

pub(super) fn encode_demand(
    shard: u16,
    demand: impl ExactSizeIterator<Item = (Target, f64)>,
) -> Vec<u8> {
    let mut out = vec![0, 0, 0, 0, DEMAND_KIND];
    out.extend(shard.to_le_bytes());
    put_targets(&mut out, demand.map(|(target, weight)| (target, (weight as f32).to_le_bytes())));
    with_length(out)
}

fn put_targets<const N: usize>(
    out: &mut Vec<u8>,
    entries: impl ExactSizeIterator<Item = (Target, [u8; N])>,
) {
    out.extend((entries.len() as u16).to_le_bytes());
    for ((channel, signer), value) in entries {
        out.extend(channel.to_le_bytes());
        out.push(signer.as_bytes().len() as u8);
        out.extend(signer.as_bytes());
        out.extend(value);
    }
}

fn with_length(mut packet: Vec<u8>) -> Vec<u8> {
    let length = (packet.len() - KIND_OFFSET) as u32;
    packet[..KIND_OFFSET].copy_from_slice(&length.to_le_bytes());
    packet
}

pub(super) fn decode(packet: &[u8]) -> Option<(Row, Progress)> {
    let mut fields = Fields::of(packet)?;
    let (gateways, [remote, sites], channels) = (fields.u16()?, fields.array()?, fields.u16()?);
    let link = |[path, fault]: [u8; 2]| PeerReach {
        path: match path {
            DOWN => Path::Down,
            DIRECT => Path::Direct,
            site => Path::Via(site),
        },
        fault: LinkFault::ALL.into_iter().find(|known| *known as u8 == fault),
    };
    let mut row = Row {
        limited: Vec::new(),
        links: (0..sites).map(|_| fields.array().map(link)).collect::<Option<_>>()?,
        unreachable: (0..channels).map(|_| fields.u16()).collect::<Option<_>>()?,
        gateways,
        has_remote_gateway: remote == 1,
        health: fields.health()?,
    };
    let progress = fields.progress()?;
    row.limited = fields.list(Fields::u16)?;
    row.unreachable.is_sorted().then_some((row, progress))
}

pub(super) fn decode_demand(packet: &[u8]) -> Option<(u16, Vec<(Target, f64)>)> {
    let mut fields = Fields::of(packet)?;
    let weight = |bytes| Some(f64::from(f32::from_le_bytes(bytes))).filter(|it| it.is_finite());
    Some((fields.u16()?, fields.list(|it| Some((it.target()?, weight(it.array()?)?)))?))
}

/// The unread part of a packet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn of(packet: &'a [u8]) -> Option<Self> {
        let (length, body) = packet.split_first_chunk()?;
        body.get(1..).filter(|_| u32::from_le_bytes(*length) as usize == body.len()).map(Self)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn list<T, C: FromIterator<T>>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<C> {
        (0..self.u16()?).map(|_| item(self)).collect()
    }

    fn target(&mut self) -> Option<Target> {
        let (channel, length) = (self.u16()?, usize::from(self.u8()?));
        Some((channel, ShortText::new(self.0.split_off(..length)?)?))
    }

    fn health(&mut self) -> Option<Health> {
        let _zero = self.u8()?;
        Some(Health {
            shards_without_keys: self.list(Self::u16)?,
            failing: self.list(|it| Some((it.target()?, it.u8()?.min(ALL_FAIL))))?,
        })
    }

    fn progress(&mut self) -> Option<Progress> {
        let lag_s = |bytes| Some(u32::from_le_bytes(bytes)).filter(|it| *it != u32::MAX);
        Some(Progress {
            disk_hung: self.u8()? == 1,
            positions: self
                .list(|it| Some(Position { applied: it.u64()?, stamp_us: it.u64()? }))?,
            lags_s: self.list(|it| it.array().map(lag_s))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_survives_appended_fields_but_no_truncation() {
        let links = vec![
            PeerReach::default(),
            PeerReach { path: Path::Via(3), fault: Some(LinkFault::Cut) },
            PeerReach { path: Path::Direct, fault: None },
        ];
        let failing = [((2, ShortText::new(b"19").unwrap()), 70)].into();
        let row = Row {
            links,
            unreachable: vec![2, 256],
            limited: vec![300],
            gateways: 9,
            has_remote_gateway: true,
            health: Health { shards_without_keys: [5].into(), failing },
        };
        let positions = vec![Position { applied: 7, stamp_us: 1 << 56 }];
        let progress = Progress { disk_hung: true, positions, lags_s: vec![None, Some(9)] };
        let mut packet = encode(&row, &progress);
        let released: [&[u8]; 5] = [
            &[63, 0, 0, 0, 145, 9, 0, 1, 3, 2, 0, 0, 0, 3, 1, 255, 0, 2, 0, 0, 1],
            &[0, 1, 0, 5, 0, 1, 0, 2, 0, 2, b'1', b'9', 70],
            &[1, 1, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
            &[2, 0, 255, 255, 255, 255, 9, 0, 0, 0],
            &[1, 0, 44, 1],
        ];
        assert_eq!(packet, released.concat());
        for length in KIND_OFFSET..packet.len() {
            assert_eq!(decode(&with_length(packet[..length].to_vec())), None);
        }
        packet.push(7);
        packet[0] += 1;
        assert_eq!(decode(&packet), Some((row, progress)));
    }

    #[test]
    fn demand_must_be_complete_and_finite() {
        let target = (2, ShortText::new(b"19").unwrap());
        let packet = |weight| encode_demand(7, [(target, weight)].into_iter());
        let whole = packet(0.5);
        assert_eq!(decode_demand(&whole), Some((7, vec![(target, 0.5)])));
        for length in KIND_OFFSET..whole.len() {
            assert_eq!(decode_demand(&with_length(whole[..length].to_vec())), None);
        }
        assert_eq!(decode_demand(&packet(f64::INFINITY)), None);
    }
}
