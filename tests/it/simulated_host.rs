//! The simulated acquirer over plain TCP and HTTP. The drills of cards use it with TLS.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;
use tests::{Process, http};

/// The prefix of the simulated vault's card numbers and one-time values.
pub(crate) const CARD_PREFIX: &str = "999100738264";
const FILE: &str = r#"kind = "iso8583"
name = "cards"
listen = "127.0.0.1:0"
vault = "127.0.0.1:0"
ledger_dir = "."
terminals = []
"#;
const SIGN_ON: &[u8] = b"\0\x270800\x82\x20\0\0\0\0\0\0\x04\0\0\0\0\0\0\x000101000000000001001";

#[test]
fn it_responds_to_a_fragmented_frame_and_disconnects_at_a_bad_length() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("cards.toml"), FILE).unwrap();
    let mut command = Command::new(tests::binaries().join("loadgen"));
    command.args(["channel", "--config"]).arg(dir.path().join("cards.toml"));
    let host = Process::start("host", command, &dir.path().join("out"));
    host.wait_log("\n");
    let printed = host.printed();
    let address =
        |scheme| printed.split([' ', ',', '\n']).find_map(|it| it.strip_prefix(scheme)).unwrap();

    let mut link = TcpStream::connect(address("tcp://")).unwrap();
    link.set_nodelay(true).unwrap();
    link.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    SIGN_ON.chunks(1).for_each(|byte| link.write_all(byte).unwrap());
    let mut response = [0; 43];
    link.read_exact(&mut response).unwrap();
    assert!(
        response.starts_with(b"\0\x290810") && response.ends_with(b"00000100001"),
        "{response:?}"
    );
    link.write_all(&[0xff; 2]).unwrap();
    link.read_to_end(&mut Vec::new()).unwrap();
    let ledger = std::fs::read_to_string(dir.path().join("iso8583.jsonl")).unwrap();
    assert!(ledger.contains("a bad length"), "{ledger}");

    let json = [("Content-Type", "application/json")];
    let wanted = r#"{"token": "tok_1", "mch_id": "M000001", "purpose": "charge"}"#;
    let card = http::send(address("http://"), "POST", "/card", &json, wanted).unwrap().json();
    assert!(card["pan"].as_str().unwrap().starts_with(CARD_PREFIX), "{card}");
}
