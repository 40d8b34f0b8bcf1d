//! The workers' own packets, with their lengths and checksums repaired.

#[path = "../../../../switch/worker/src/worker/handover/packet.rs"]
mod handover;
#[path = "../../../../switch/worker/src/worker/probes/packet.rs"]
mod probe;
#[path = "../../../../switch/worker/src/worker/watermark/promise.rs"]
mod promise;
#[path = "../../../../switch/worker/src/worker/reach/packet.rs"]
mod reach;
#[path = "../../../../switch/worker/src/worker/snapshot/packet.rs"]
mod snapshot;
mod lag {
    #[derive(Debug, PartialEq)]
    pub struct Position {
        pub applied: u64,
        pub stamp_us: u64,
    }

    #[derive(Debug, PartialEq)]
    pub struct Progress {
        pub disk_hung: bool,
        pub positions: Vec<Position>,
        pub lags_s: Vec<Option<u32>>,
    }
}
mod rows {
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct Gap {
        pub since: u64,
        pub through: u64,
    }
}

use crate::queues::reach::{Health, PeerReach, Row};
use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use fuzz::round_trip;
use probe::{ClockReading, Probe};
use promise::{LogEnd, Promise};
use protocol::code::Reason;
use protocol::id::ShortText;
use snapshot::{Body, Capabilities, SnapshotPacket};
use switch_channel::iso8583::{declined, testing::send};
use switch_contract::Operation;
use switch_replica::{Base, Members};

pub fn check(data: &[u8]) -> bool {
    let Some(body) = data.get(4..) else { return false };
    let packet = [&(body.len() as u32).to_le_bytes()[..], body].concat();
    if handover::is_handover(&packet) {
        // Entries cannot be compared, so their encodings are.
        let recode = |it: &[u8]| handover::decode(it).and_then(|all| handover::encode(&all).next());
        round_trip(&with_checksum(packet), recode, Vec::clone)
    } else if promise::is_promise(&packet) {
        round_trip(&with_checksum(packet), Promise::decode, Promise::encode)
    } else if reach::is_demand(&packet) {
        round_trip(&packet, reach::decode_demand, |(shard, demand)| {
            reach::encode_demand(*shard, demand.iter().copied())
        })
    } else if reach::is_reach(&packet) {
        round_trip(&packet, reach::decode, |(row, progress)| reach::encode(row, progress))
    } else {
        round_trip(&packet, Probe::decode, Probe::encode) || check_snapshot(packet)
    }
}

fn with_checksum(mut packet: Vec<u8>) -> Vec<u8> {
    let (summed, sum) = packet.split_last_chunk_mut::<4>().unwrap();
    *sum = crc32c(summed).to_le_bytes();
    packet
}

fn check_snapshot(mut packet: Vec<u8>) -> bool {
    if let Some(body) = packet.get(20..) {
        let sum = crc32c_append(crc32c(&packet[4..16]), body);
        packet[16..20].copy_from_slice(&sum.to_le_bytes());
    }
    let decode = |it: &[u8]| SnapshotPacket::decode(&Bytes::copy_from_slice(it)).ok();
    round_trip(&packet, decode, SnapshotPacket::encode)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let target = (1, ShortText::new(b"signer").unwrap());
    let health = Health { failing: [(target, 50)].into(), ..Health::default() };
    let row =
        Row { links: vec![PeerReach::default()], unreachable: vec![2], health, ..Row::default() };
    let ends = vec![LogEnd { term: 1, index: Some(2) }];
    let positions = vec![lag::Position { applied: 1, stamp_us: 2 }];
    let progress = lag::Progress { disk_hung: true, positions, lags_s: vec![Some(3), None] };
    let clocks = Some(ClockReading { seniority_us: 1, wall_us: 2, host_us: 3 });
    let mut seeds = vec![
        reach::encode(&row, &progress),
        reach::encode_demand(1, [(target, 0.5)].into_iter()),
        Probe { is_response: true, sent_us: 1, sender: Default::default(), clocks }.encode(),
        Promise { time_ms: 2, watermark_ms: 1, ends }.encode(),
    ];
    let send = send(Operation::Charge, 1, false);
    seeds.extend(handover::encode(&[handover::Entry {
        operation: send.operation,
        term: 1,
        left_us: 2,
        is_only_copy: true,
        response: Some(declined(&send, Reason::ALL[1], ShortText::EMPTY)),
    }]));
    let members = Members::new(&[1, 2, 3]);
    let base = Base { index: 9, term: 1, chain: [0; 32], members, received: false };
    let bodies = [
        Body::Begin { term: 1, base, bytes: 5 },
        Body::Chunk { seq: 0, bytes: Bytes::from_static(b"chunk") },
        Body::Ack { chunks: 1, since: 2 },
        Body::Want { gap: rows::Gap { since: 1, through: 2 }, from: 3 },
        Body::Rows { from: 1, next: Some(2), chunk: Bytes::from_static(b"rows") },
        Body::Rejected,
        Body::Capabilities(Capabilities { level: 9, wall_ms: 1 }),
    ];
    seeds.extend(bodies.map(|body| SnapshotPacket { shard: 1, id: 2, body }.encode()));
    seeds
}
