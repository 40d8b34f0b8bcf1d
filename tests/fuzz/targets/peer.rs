//! Packets between sites. Input: an index into [`CHECKS`], and a packet.
#![no_main]

#[path = "../../../switch/src/cluster/forward/envelope.rs"]
mod envelope;
#[path = "../../../switch/src/cluster/peer/packets.rs"]
mod packets;
#[path = "peer/worker.rs"]
mod worker;
#[path = "../../../switch/base/src/metrics"]
mod metrics {
    pub mod reach;
}
#[path = "../../../switch/base/src/queues"]
mod queues {
    pub mod reach;
}

use bytes::Bytes;
use envelope::{Request, Response};
use fuzz::{prefixed, written};
use raft::eraftpb::{Message, MessageType};
use switch_engine as engine;
use switch_engine::record::{Members, Record};
use switch_replica as replica;
use switch_replica::message;

fuzz::target!(check, seeds);

const CHECKS: [fn(&[u8]) -> bool; 5] = [stream, replication, request, response, worker::check];

fn check(data: &[u8]) -> bool {
    let Some((&which, packet)) = data.split_first() else { return false };
    CHECKS[usize::from(which) % CHECKS.len()](packet)
}

fn stream(data: &[u8]) -> bool {
    let split = |chunk_size: usize| {
        let (mut packets, mut all) = (packets::Packets::new(1 << 20), Vec::new());
        for chunk in data.chunks(chunk_size) {
            packets.push(Bytes::copy_from_slice(chunk));
            while let Some(packet) = packets.next().ok()? {
                all.push(packet);
            }
        }
        Some(all)
    };
    let whole = split(usize::MAX);
    assert_eq!(split(3), whole);
    whole.is_some()
}

fn replication(data: &[u8]) -> bool {
    let mut rest = Bytes::copy_from_slice(data);
    let Ok(Some((shard, decoded))) = message::decode(&mut rest) else { return false };
    let encoded = written(|out| message::encode(shard, &decoded, out));
    assert_eq!(encoded, data[..data.len() - rest.len()]);
    // The raft crate would pass its entries to protobuf's parser.
    assert_ne!(decoded.get_msg_type(), MessageType::MsgPropose);
    true
}

fn request(mut data: &[u8]) -> bool {
    let Ok(Some(request)) = Request::decode(&mut data) else { return false };
    let encoded = written(|out| request.encode(out));
    assert_eq!(Request::decode(&mut &encoded[..]), Ok(Some(request)));
    true
}

fn response(data: &[u8]) -> bool {
    let mut rest = data;
    let Ok(Some(response)) = Response::decode(&mut rest) else { return false };
    assert_eq!(encode_response(response), data[..data.len() - rest.len()]);
    true
}

fn encode_response(response: Response<'_>) -> Vec<u8> {
    written(|out| {
        let start = Response::begin(response.ticket, response.kind, out);
        out.extend_from_slice(response.body);
        Response::end(start, out);
    })
}

fn append() -> Vec<u8> {
    let (operator, changes) = (Default::default(), &[[0, 4], [2, 5], [1, 1]]);
    let change = Record::Members(Members { operator, forced: false, transition: 1, changes });
    let mut append = Message { from: 1, to: 2, term: 1, ..Message::default() };
    append.set_msg_type(MessageType::MsgAppend);
    for (index, block) in [(1, b"block".to_vec()), (2, written(|out| change.append(9, out)))] {
        append.mut_entries().push(replica::entry(index, 1, block.into()));
    }
    written(|out| message::encode(3, &append, out))
}

fn seeds() -> Vec<Vec<u8>> {
    let (ticket, kind, body) = (1, 0x10, &b"body"[..]);
    let request = Request {
        ticket,
        term: 2,
        auth_hash: 3,
        wait_ms: 4,
        gateway: 5,
        kind,
        second_signed: true,
        body,
    };
    let mut seeds = vec![
        prefixed(0, &append()),
        prefixed(1, &append()),
        prefixed(2, &written(|out| request.encode(out))),
        prefixed(3, &encode_response(Response { ticket, kind, body })),
    ];
    seeds.extend(worker::seeds().iter().map(|packet| prefixed(4, packet)));
    seeds
}
