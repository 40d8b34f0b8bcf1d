//! Replica messages between sites. A packet holds length-prefixed messages of any shards, little
//! endian.
//!
//! The layout is our own: payloads share the packet's memory, every length is checked, and only
//! kinds that a peer may send are taken.

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::lease;
use super::members;

const HEADER_LEN: usize = 84;
const ENTRY_HEADER_LEN: usize = 24;
/// More than any sender puts into one message.
const ENTRIES_MAX: usize = 1 << 16;
const CONTEXT_MAX: usize = 64;

/// A malformed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    #[error("truncated replication message")]
    Short,
    #[error("replication message of unknown kind {0}")]
    Kind(u8),
    #[error("replication message with an invalid {0}")]
    Field(&'static str),
}

/// Whether a message belongs on the ordered stream of blocks.
pub fn is_bulk(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgSnapshot)
}

pub fn encode(shard: u16, message: &Message, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    out.push(message.get_msg_type() as u8);
    out.push(u8::from(message.reject));
    out.extend_from_slice(&shard.to_le_bytes());
    for field in [
        message.from,
        message.to,
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.reject_hint,
        stamp_or_priority(message),
    ] {
        out.extend_from_slice(&field.to_le_bytes());
    }
    out.extend_from_slice(&(message.context.len() as u32).to_le_bytes());
    out.extend_from_slice(&(message.entries.len() as u32).to_le_bytes());
    out.extend_from_slice(&message.context);
    for entry in message.entries.iter() {
        out.extend_from_slice(&entry.index.to_le_bytes());
        out.extend_from_slice(&entry.term.to_le_bytes());
        out.extend_from_slice(&(entry.get_entry_type() as u32).to_le_bytes());
        out.extend_from_slice(&(entry.data.len() as u32).to_le_bytes());
        out.extend_from_slice(&entry.data);
    }
    let bytes = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&bytes.to_le_bytes());
}

/// The header's last field: the leader's lease stamp, or the priority of a vote.
fn stamp_or_priority(message: &Message) -> u64 {
    match lease::is_stamped(message.get_msg_type()) {
        true => message.deprecated_priority,
        false => message.priority as u64,
    }
}

/// Takes the next message off a packet and shares the packet's memory. After an error the rest of
/// the packet is unusable.
pub fn decode(packet: &mut Bytes) -> Result<Option<(u16, Message)>, MessageError> {
    if packet.is_empty() {
        return Ok(None);
    }
    let length = take(packet, 4)?;
    let mut rest = take(packet, read_u32(&length, 0) as usize)?;
    let head = take(&mut rest, HEADER_LEN)?;
    let mut message = Message::default();
    message.set_msg_type(kind(head[0])?);
    message.reject = flag(head[1])?;
    let shard = u16::from_le_bytes([head[2], head[3]]);
    let field = |at: usize| read_u64(&head, 4 + 8 * at);
    message.from = field(0);
    message.to = field(1);
    message.term = field(2);
    message.log_term = field(3);
    message.index = field(4);
    message.commit = field(5);
    message.commit_term = field(6);
    message.reject_hint = field(7);
    if lease::is_stamped(message.get_msg_type()) {
        message.deprecated_priority = field(8);
    } else {
        message.priority = field(8) as i64;
    }
    let (context, entries) = (read_u32(&head, 76) as usize, read_u32(&head, 80) as usize);
    if context > CONTEXT_MAX {
        return Err(MessageError::Field("context"));
    }
    if entries > ENTRIES_MAX || entries * ENTRY_HEADER_LEN > rest.len() {
        return Err(MessageError::Field("number of entries"));
    }
    message.context = take(&mut rest, context)?;
    let mut list = Vec::with_capacity(entries);
    for _ in 0..entries {
        list.push(decode_entry(&mut rest)?);
    }
    if message.term == 0 {
        // The library treats a message with term 0 as local, and skips its checks.
        return Err(MessageError::Field("term"));
    }
    check_order(&message, &list)?;
    message.set_entries(list.into());
    if !rest.is_empty() {
        return Err(MessageError::Field("length"));
    }
    Ok(Some((shard, message)))
}

fn decode_entry(rest: &mut Bytes) -> Result<Entry, MessageError> {
    let head = take(rest, ENTRY_HEADER_LEN)?;
    let mut entry = Entry::default();
    entry.set_index(read_u64(&head, 0));
    entry.term = read_u64(&head, 8);
    entry.set_entry_type(match read_u32(&head, 16) {
        0 => EntryType::EntryNormal,
        2 => EntryType::EntryConfChangeV2,
        _ => return Err(MessageError::Field("entry type")),
    });
    entry.data = take(rest, read_u32(&head, 20) as usize)?;
    let changes = entry.get_entry_type() != EntryType::EntryNormal;
    if changes && members::parse(&entry.data).is_none() {
        return Err(MessageError::Field("change of members"));
    }
    Ok(entry)
}

/// The library relies on entries that follow the message's index without gaps.
fn check_order(message: &Message, entries: &[Entry]) -> Result<(), MessageError> {
    if !entries.is_empty() && message.get_msg_type() != MessageType::MsgAppend {
        return Err(MessageError::Field("number of entries"));
    }
    let (mut index, mut term) = (message.index, message.log_term);
    for entry in entries {
        let follows = index.checked_add(1) == Some(entry.index);
        if !follows || entry.term < term || entry.term > message.term {
            return Err(MessageError::Field("entry order"));
        }
        (index, term) = (entry.index, entry.term);
    }
    Ok(())
}

/// Proposals and read barriers stay at the leader and never travel.
fn kind(number: u8) -> Result<MessageType, MessageError> {
    use MessageType::{
        MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse, MsgRequestPreVote,
        MsgRequestPreVoteResponse, MsgRequestVote, MsgRequestVoteResponse, MsgTimeoutNow,
    };
    [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTimeoutNow,
    ]
    .into_iter()
    .find(|kind| *kind as u8 == number)
    .ok_or(MessageError::Kind(number))
}

fn flag(byte: u8) -> Result<bool, MessageError> {
    match byte {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(MessageError::Field("flag")),
    }
}

fn take(bytes: &mut Bytes, count: usize) -> Result<Bytes, MessageError> {
    if bytes.len() < count {
        return Err(MessageError::Short);
    }
    Ok(bytes.split_to(count))
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

#[cfg(test)]
mod tests {
    use super::super::store::entry;
    use super::*;
    use proptest::prelude::*;

    fn append(entries: Vec<Entry>) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to, message.term) = (1, 3, 9);
        (message.log_term, message.index, message.commit) = (7, 41, 40);
        message.set_entries(entries.into());
        message
    }

    #[test]
    fn messages_of_several_shards_share_a_packet() {
        let mut response = Message::default();
        response.set_msg_type(MessageType::MsgHeartbeatResponse);
        (response.from, response.to, response.term, response.reject) = (2, 1, 9, true);
        response.deprecated_priority = u64::MAX;
        response.context = Bytes::from_static(&[5; 8]);
        let mut vote = Message::default();
        vote.set_msg_type(MessageType::MsgRequestVote);
        (vote.from, vote.to, vote.term, vote.priority) = (2, 3, 8, -4);
        let first =
            append(vec![entry(42, 7, Bytes::from_static(b"block")), entry(43, 9, Bytes::new())]);
        let mut packet = Vec::new();
        encode(3, &first, &mut packet);
        encode(11, &response, &mut packet);
        encode(2, &vote, &mut packet);
        let mut packet = Bytes::from(packet);
        assert_eq!(decode(&mut packet), Ok(Some((3, first))));
        assert_eq!(decode(&mut packet), Ok(Some((11, response))));
        assert_eq!(decode(&mut packet), Ok(Some((2, vote))));
        assert_eq!(decode(&mut packet), Ok(None));
    }

    #[test]
    fn entries_out_of_order_and_foreign_kinds_are_rejected() {
        let rejected = |message: &Message| {
            let mut packet = Vec::new();
            encode(0, message, &mut packet);
            decode(&mut Bytes::from(packet)).unwrap_err()
        };
        let gap = append(vec![entry(43, 7, Bytes::new())]);
        assert_eq!(rejected(&gap), MessageError::Field("entry order"));
        let back = append(vec![entry(42, 6, Bytes::new())]);
        assert_eq!(rejected(&back), MessageError::Field("entry order"));
        let ahead = append(vec![entry(42, 10, Bytes::new())]);
        assert_eq!(rejected(&ahead), MessageError::Field("entry order"));
        for kind in [MessageType::MsgPropose, MessageType::MsgReadIndex, MessageType::MsgHup] {
            let mut message = append(Vec::new());
            message.set_msg_type(kind);
            assert_eq!(rejected(&message), MessageError::Kind(kind as u8));
        }
        let mut vote = append(vec![entry(42, 7, Bytes::new())]);
        vote.set_msg_type(MessageType::MsgRequestVote);
        assert_eq!(rejected(&vote), MessageError::Field("number of entries"));
    }

    #[test]
    fn a_message_without_a_term_is_rejected() {
        let mut heartbeat = Message { from: 1, to: 2, commit: 9, ..Message::default() };
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        let mut packet = Vec::new();
        encode(0, &heartbeat, &mut packet);
        assert_eq!(decode(&mut Bytes::from(packet)), Err(MessageError::Field("term")));
    }

    proptest! {
        #[test]
        fn noise_and_cut_packets_never_panic(
            noise in prop::collection::vec(any::<u8>(), 0..300),
            cut in 0usize..200,
            at in 0usize..200,
            byte in any::<u8>(),
        ) {
            let mut packet = Bytes::from(noise);
            while let Ok(Some(_)) = decode(&mut packet) {}
            let mut good = Vec::new();
            encode(3, &append(vec![entry(42, 7, Bytes::from_static(b"block"))]), &mut good);
            let length = good.len();
            good[at % length] = byte;
            good.truncate(length - cut % length);
            let mut packet = Bytes::from(good);
            while let Ok(Some(_)) = decode(&mut packet) {}
        }
    }
}
