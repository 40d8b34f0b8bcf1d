//! An acquirer's messages. Input: a dialect, and a frame or a bare message.
#![no_main]

use fuzz::prefixed;
use std::hint::black_box;
use std::sync::LazyLock;
use switch_channel::iso8583::testing::{CARD, fields_of, load, send};
use switch_channel::iso8583::{Acquirer, Call, Card, FRAME_MAX, Message};
use switch_contract::{CardRefunds, Operation};

fuzz::target!(check, seeds);

const OPERATIONS: [Operation; 3] = [Operation::Charge, Operation::Reverse, Operation::FollowUp];

static DIALECTS: LazyLock<[Acquirer; 6]> = LazyLock::new(|| {
    ["ascii", "bcd", "ebcdic", "base24", "iso1993", "postilion"].map(|name| {
        let profile = fuzz::file(&format!("switch/cards/{name}.toml"));
        load(str::from_utf8(&profile).unwrap(), CardRefunds::Request).unwrap()
    })
});

fn check(data: &[u8]) -> bool {
    let Some((&dialect, bytes)) = data.split_first() else { return false };
    let acquirer = &DIALECTS[usize::from(dialect) % DIALECTS.len()];
    let Ok(Some(frame)) = acquirer.profile.split(bytes) else {
        return decode(acquirer, bytes).is_some();
    };
    assert!(frame.size <= FRAME_MAX);
    assert!(matches!(acquirer.profile.split(&bytes[..frame.size - 1]), Ok(None)));
    let Some(message) = decode(acquirer, frame.message) else { return false };
    check_echo(acquirer, frame.header, &message);
    true
}

fn decode<'a>(acquirer: &Acquirer, bytes: &'a [u8]) -> Option<Message<'a>> {
    let profile = &acquirer.profile;
    let message = profile.decode(bytes).ok()?;
    assert!(profile.decode(&bytes[..bytes.len() - 1]).is_err(), "truncated");
    assert!(profile.decode(&[bytes, &b"0"[..]].concat()).is_err(), "extended");
    for value in fields_of(&message).values() {
        assert!(value.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "unsafe to log");
    }
    black_box((acquirer.response_key(&message), profile.identify(&message)));
    for operation in OPERATIONS {
        black_box(acquirer.evidence(&send(operation, 1, true), &message));
    }
    Some(message)
}

/// Checks that our response only echoes fields of the request, apart from its response code.
fn check_echo(acquirer: &Acquirer, header: &[u8], request: &Message<'_>) {
    let Ok(wire) = acquirer.acknowledge(header, request) else { return };
    let frame = acquirer.profile.split(&wire).unwrap().unwrap();
    assert_eq!(frame.size, wire.len());
    for (number, value) in fields_of(&acquirer.profile.decode(frame.message).unwrap()) {
        assert!(number == 39 || request.field(number) == Some(value), "field {number}");
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let (card, mut seeds) = (Card::parse(CARD.as_bytes()).unwrap(), Vec::new());
    for (dialect, acquirer) in (0..).zip(DIALECTS.iter()) {
        for send in OPERATIONS.map(|operation| send(operation, 1, false)) {
            let wire = acquirer.request(&Call::of(&send).unwrap(), Some(&card));
            seeds.extend(wire.ok().map(|wire| prefixed(dialect, &wire)));
        }
    }
    let vectors = fuzz::file("switch/channel/src/iso8583/vectors/iso8583.json");
    let vectors: serde_json::Value = serde_json::from_slice(&vectors).unwrap();
    for message in vectors["messages"].as_array().unwrap() {
        for (dialect, name) in (0..).zip(["ascii-binary", "bcd", "ebcdic"]) {
            seeds.push(prefixed(dialect, &fuzz::unhex(message["packed"][name].as_str().unwrap())));
        }
    }
    seeds
}
