//! Tests the host and vault without sockets. Another program encoded `vectors.json`.

use super::host::{Action, Host, Output, Peer};
use super::ledger::{self, Entry};
use super::vault::has_check_digit;
use super::wire::{BadField, Dialect, Message};
use crate::FaultArgs;
use crate::web::message::Request;
use crate::web::server::now;
use data_encoding::HEXUPPER;
use loadgen_common::rng::mix64;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tempfile::TempDir;

const DIALECTS: [(&str, Dialect); 3] =
    [("ascii-binary", Dialect::Ascii), ("bcd", Dialect::Bcd), ("ebcdic", Dialect::Ebcdic)];
const PURCHASE: &str = "purchase_0200";
const REVERSAL: &str = "reversal_advice_0420";
const REFUND: &str = "refund_0200";

fn vectors(kind: &str) -> Vec<Value> {
    let all: Value = serde_json::from_str(include_str!("vectors.json")).unwrap();
    all[kind].as_array().unwrap().clone()
}

fn bytes(hex: &Value) -> Vec<u8> {
    HEXUPPER.decode(hex.as_str().unwrap().as_bytes()).unwrap()
}

fn message(name: &str) -> Message {
    let mut vector = vectors("messages").into_iter().find(|it| it["name"] == name).unwrap();
    let mut fields: BTreeMap<u8, String> = serde_json::from_value(vector["fields"].take()).unwrap();
    Message { mti: fields.remove(&0).unwrap().parse().unwrap(), fields }
}

fn opened(dir: &Path, plan: &str) -> Host {
    let terminals = vec!["MERCHANT0000001/TERM0001".to_owned()];
    Host::open(dir, terminals, FaultArgs::parse(plan).unwrap(), 1).unwrap()
}

/// A host, and a site that has signed on.
struct Fixture {
    host: Host,
    peer: Peer,
    dir: TempDir,
}

impl Fixture {
    fn new(plan: &str) -> Self {
        let (dir, sender) = (tempfile::tempdir().unwrap(), "site-1".to_owned());
        let peer = Peer { sender, dialect: Dialect::Ascii, is_signed_on: false, echoes: 0 };
        let mut sim = Self { host: opened(dir.path(), plan), peer, dir };
        assert_eq!(sim.code(message("sign_on_0800")), "00");
        sim
    }

    fn receive(&mut self, message: &Message) -> Action {
        self.host.receive(&mut self.peer, &Dialect::Ascii.encode(message), now())
    }

    fn send(&mut self, message: &Message) -> Option<Output> {
        match self.receive(message) {
            Action::Nothing => None,
            Action::Respond(output) => Some(output),
            Action::Execute(request, _) => self.host.execute(&request, now()),
        }
    }

    fn code(&mut self, message: Message) -> String {
        let frame = self.send(&message).unwrap().bytes;
        Dialect::Ascii.decode(&frame[2..]).unwrap().get(39).to_owned()
    }

    fn ledger(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        self.host.ledger.flush().unwrap();
        let describe = |entry| match entry {
            Entry::Booking { did, .. } => format!("{did:?}"),
            Entry::Breach { breach, .. } => breach,
        };
        ledger::read(self.dir.path(), |entry| lines.push(describe(entry))).unwrap();
        lines
    }
}

#[test]
fn published_messages_round_trip_and_malformed_ones_are_rejected() {
    for (profile, dialect) in DIALECTS {
        for vector in vectors("messages") {
            let name = vector["name"].as_str().unwrap();
            let (message, packed) = (message(name), bytes(&vector["packed"][profile]));
            assert_eq!(dialect.encode(&message), packed, "{name} {profile}");
            assert!(dialect.decode(&packed) == Ok(message), "{name} {profile}");
            assert_eq!(Dialect::detect(*dialect.frame(&packed).first_chunk().unwrap()), dialect);
        }
        for vector in vectors("malformed").iter().filter(|it| it["profile"] == profile) {
            assert!(dialect.decode(&bytes(&vector["hex"])).is_err(), "{}", vector["name"]);
        }
    }
}

#[test]
fn a_damaged_message_is_rejected_or_round_trips() {
    let (mut sim, reversal) = (Fixture::new(""), message(REVERSAL));
    for bits in (0..3_000).map(mix64) {
        let dialect = DIALECTS[bits as usize % 3].1;
        let mut packed = dialect.encode(&reversal);
        let at = (bits >> 8) as usize % packed.len();
        packed[at] ^= 1 << (bits >> 61);
        assert!(dialect.decode(&packed[..at]).is_err());
        if let Ok(message) = dialect.decode(&packed) {
            assert_eq!(dialect.encode(&message), packed);
            sim.send(&message);
        }
    }
}

#[test]
fn frames_are_reassembled_and_a_bad_length_or_header_fails() {
    let (mut received, mut messages) = (Vec::new(), Vec::new());
    for byte in [0, 0, 0, 6, 0x60, 0, 1, 0, 2, 7] {
        received.push(byte);
        messages.extend(Dialect::Bcd.unframe(&mut received).unwrap());
    }
    assert_eq!(messages, [vec![], vec![7]]);
    assert!(Dialect::Bcd.unframe(&mut Dialect::Bcd.frame(&[7])).is_err(), "addresses are swapped");
    assert!(Dialect::Ascii.unframe(&mut b"GET /".to_vec()).is_err());
}

#[test]
fn a_reversal_that_overtakes_its_purchase_prevents_nothing() {
    let mut sim = Fixture::new("--host-held=100%:500");
    let Action::Execute(purchase, held) = sim.receive(&message(PURCHASE)) else { panic!() };
    assert_eq!((held.as_millis(), sim.code(message(REVERSAL))), (500, "25".to_owned()));
    sim.host.execute(&purchase, now());
    assert_eq!(sim.code(Message { mti: 421, ..message(REVERSAL) }), "00");
    assert_eq!(sim.code(message(REFUND)), "13");
    assert_eq!(sim.ledger(), ["Received", "Unmatched", "Approved", "Reversed", "Declined"]);
}

#[test]
fn a_repeat_moves_no_money_even_after_a_restart_and_an_advice_has_no_limit() {
    let mut sim = Fixture::new("");
    let advice = |mti| Message { mti, ..message(REFUND) }.with(4, "000000009999");
    assert_eq!([sim.code(message(PURCHASE)), sim.code(advice(221))], ["00", "00"]);
    sim.ledger();
    sim.host = opened(sim.dir.path(), "");
    assert_eq!(sim.code(message(PURCHASE)), "94");
    assert!(["00", "94"].contains(&sim.code(advice(220)).as_str()));
    assert_eq!(sim.ledger(), ["Received", "Approved", "Approved", "Received"]);
}

#[test]
fn protocol_violations_are_rejected_and_recorded() {
    let mut sim = Fixture::new("");
    let original = message(REVERSAL).get(90).to_owned();
    for (name, field, value, code) in [
        (REFUND, 11, "000111", "25"),
        (PURCHASE, 11, "000101", "00"),
        (PURCHASE, 41, "TERM0002", "03"),
        (PURCHASE, 7, "0101005959", "94"),
        (PURCHASE, 4, "000000000000", "30"),
        (PURCHASE, 2, "", "30"),
        (REVERSAL, 4, "000000000087", "77"),
        (REVERSAL, 37, "600100000121", "77"),
        (REVERSAL, 32, "87654321", "30"),
        (REVERSAL, 90, &format!("{}1{}", &original[..19], &original[20..]), "25"),
        (REFUND, 2, "6200000000000013", "77"),
        ("sign_on_0800", 70, "002", "00"),
        (PURCHASE, 11, "000102", "30"),
    ] {
        assert_eq!(sim.code(message(name).with(field, value)), code, "{name} {field} {value}");
    }
    assert_eq!(sim.host.violations, 9);
    assert_eq!(sim.ledger().last().unwrap(), "0200 with no sign-on");
}

#[test]
fn money_moves_despite_any_fault_in_the_response() {
    let output = |fault: &str, did: &str| {
        let mut sim = Fixture::new(&format!("--{fault}=100%"));
        let output = sim.send(&message(PURCHASE));
        assert_eq!(sim.ledger().last().unwrap(), did, "{fault}");
        output
    };
    let response = |fault, did| Dialect::Ascii.decode(&output(fault, did).unwrap().bytes[2..]);
    assert!(
        output("drop-reply", "Approved").is_none() && output("drop-request", "Received").is_none()
    );
    assert_eq!(response("heard-twice", "Approved").unwrap().get(39), "94");
    assert_ne!(response("system-error", "Approved").unwrap().get(39), "00");
    assert_eq!(response("host-garbled", "Approved").err(), Some(BadField(2)));
    let part = response("host-partial", "PartlyApproved").unwrap();
    assert_eq!([part.get(39), part.get(4)], ["10", "000000000044"]);
    let mut cut = output("host-cut", "Approved").unwrap();
    assert!(cut.is_last && Dialect::Ascii.unframe(&mut cut.bytes) == Ok(None));
}

#[test]
fn the_vault_gives_a_token_the_same_card_for_each_purpose() {
    let (mut sim, mut headers) = (Fixture::new(""), hyper::HeaderMap::new());
    headers.insert("content-type", "application/json".parse().unwrap());
    let mut fetch = |token: &str, purpose| {
        let body = json!({"token": token, "mch_id": "M000001", "purpose": purpose}).to_string();
        let request =
            Request { method: "POST", url: "/card", headers: &headers, body: body.as_bytes() };
        let reply = sim.host.vault(&request).0;
        let pan = serde_json::from_slice::<Value>(&reply.body).unwrap()["pan"].take();
        pan.as_str().map(str::to_owned).ok_or(reply.status)
    };
    for token in ["a", "b", "c", "卡"] {
        assert!(has_check_digit(&fetch(token, "charge").unwrap()));
        assert_eq!(fetch(token, "charge"), fetch(token, "refund"));
    }
    assert_eq!([fetch("", "charge"), fetch("a", "look")], [Err(404), Err(400)]);
    assert!(has_check_digit("4111111111111111") && !has_check_digit("4111111111111112"));
}

#[test]
fn a_duplicate_response_does_not_reveal_what_was_booked() {
    let mut sim = Fixture::new("--host-refund-declined=100%");
    sim.code(message(PURCHASE));
    assert_eq!(
        [220, 221, 221].map(|mti| sim.code(Message { mti, ..message(REFUND) })),
        ["46", "94", "94"]
    );
    assert_eq!(sim.ledger(), ["Received", "Approved", "Declined"]);
    let codes: Vec<_> = (0..20).map(|_| sim.code(message(REVERSAL))).collect();
    assert!(codes[0] == "00" && ["79", "94"].iter().all(|it| codes.contains(&it.to_string())));
}

#[test]
fn a_reversal_undoes_another_terminals_purchase_with_the_same_field_90() {
    let mut sim = Fixture::new("");
    sim.code(message(PURCHASE));
    assert_eq!(sim.code(message(REVERSAL).with(41, "TERM0002")), "00");
    assert_eq!(sim.code(message(REFUND)), "13");
}

#[test]
fn the_host_sends_blanks_and_reversals_of_its_own() {
    let mut sim = Fixture::new("--host-blanks=100% --host-reverses=100%");
    let mut bytes = sim.send(&message(PURCHASE)).unwrap().bytes;
    let mut next = || Dialect::Ascii.decode(&Dialect::Ascii.unframe(&mut bytes).unwrap().unwrap());
    assert_eq!(next().err(), Some(BadField(15)));
    let reversal = next().unwrap();
    assert_eq!((reversal.mti, reversal.get(90)), (422, message(REVERSAL).get(90)));
    assert!(sim.send(&Message { mti: 432, ..reversal }.with(39, "00")).is_none());
    assert_eq!(sim.ledger(), ["Received", "Approved", "Reversed"]);
}

#[test]
fn a_capture_names_its_authorisation_and_only_then_can_be_refunded() {
    let mut sim = Fixture::new("");
    let frame = sim.send(&Message { mti: 100, ..message(PURCHASE) }).unwrap().bytes;
    let approved = Dialect::Ascii.decode(&frame[2..]).unwrap();
    assert_eq!((approved.mti, approved.get(39)), (110, "00"));
    assert_eq!(sim.code(message(REVERSAL)), "25", "its field 90 names a purchase");
    let original = message(REVERSAL).get(90).replacen("0200", "0100", 1);
    let later = |name, trace: &str| message(name).with(90, original.clone()).with(11, trace);
    assert_eq!(sim.code(later(REFUND, "900001")), "13");
    let capture = |code: &str| Message { mti: 220, ..later(PURCHASE, "900002") }.with(38, code);
    assert_eq!(sim.code(capture("WRONG1")), "25");
    assert_eq!(sim.code(capture(approved.get(38))), "00");
    sim.code(Message { mti: 221, ..capture(approved.get(38)) });
    assert_eq!(sim.code(later(REFUND, "900003")), "00");
    assert_eq!(sim.ledger()[4..], ["a capture without its approval", "Approved", "Approved"]);
}

#[test]
fn a_plan_sets_the_codes_of_unmatched_and_repeated_reversals() {
    let mut sim = Fixture::new("--host-confirms-unmatched --host-repeat-code 12");
    let codes = [REVERSAL, PURCHASE, REVERSAL, REVERSAL].map(|it| sim.code(message(it)));
    assert_eq!(codes, ["00", "00", "00", "12"]);
    assert_eq!(Fixture::new("--blocked MERCHANT0000001/TERM0001").code(message(PURCHASE)), "03");
}

#[test]
fn a_bill_has_only_the_money_that_moved() {
    let amount = |name| message(name).get(4).parse::<i64>().unwrap();
    let (paid, refunded) = (amount(PURCHASE), amount(REFUND));
    for (plan, then, expected) in [
        ("", REFUND, vec![("charge", paid), ("refund", -refunded)]),
        ("--system-error=100%", REVERSAL, vec![("charge", paid), ("reversal", -paid)]),
        ("--host-partial=100%", REVERSAL, vec![("charge", paid / 2), ("reversal", -paid / 2)]),
        ("--decline=100%", REVERSAL, vec![]),
    ] {
        let mut sim = Fixture::new(plan);
        for name in [PURCHASE, PURCHASE, then, then] {
            sim.send(&message(name).with(49, "156"));
        }
        sim.ledger();
        let rows = super::bill::rows(sim.dir.path()).unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|it| (it.kind, it.amount))), expected, "{plan}");
        for (row, name) in rows.iter().zip([PURCHASE, then]) {
            assert_eq!(row.reference, message(name).get(37));
        }
    }
}
