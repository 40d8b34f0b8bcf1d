//! The card drills, and a search for card data in everything that they leave behind.

use data_encoding::{HEXLOWER, HEXUPPER};
use memchr::memmem;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tests::http;

use super::run_passing;
use crate::simulated_host::CARD_PREFIX;

/// The prefix of a drill's order IDs with the default seed. Finding it proves that a search works.
const ORDER_PREFIX: &[u8] = b"0729c890bc6";
/// The zstd magic number, which begins a log archive and each page of the books.
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

#[test]
fn two_acquirers_share_a_merchant_and_their_bills_show_exactly_what_was_planted() {
    let (printed, result) = run_passing(&["two-acquirers", "--quick", "--duration", "3"]);
    assert_eq!(result["passed"], true, "{printed}");
    assert!(printed.contains("planted missing reversal found"), "{printed}");
}

#[test]
fn the_search_finds_a_card_in_any_encoding_also_in_a_packed_file() {
    let cards: [&[u8]; 6] = [
        b"pan=9991007382641235",
        b"\x16\x99\x91\x00\x73\x82\x64\x12\x35",
        b"\x19\x09\x99\x10\x07\x38\x26\x41\x23\x45\x67",
        b"\xf9\xf9\xf9\xf1\xf0\xf0\xf7\xf3\xf8\xf2\xf6\xf4\xf1",
        b"frame F9F9F9F1F0F0F7F3F8F2F6F4F1",
        b"[57, 57, 57, 49, 48, 48, 55, 51, 56, 50, 54, 52, 49]",
    ];
    for card in cards {
        let (mut search, packed) = (Search::default(), zstd::encode_all(card, 1).unwrap());
        search.scan("file", &"a", &[b"PAR1", &packed[..], b"PAR1"].concat());
        assert!(search.leaks.contains("a (file unpacked)"), "{card:?}");
    }
}

/// Runs a drill to a clean audit, and searches its sites. The search must see payments in each of
/// the `kinds` of places. Returns what the drill printed, and its JSON.
pub(super) fn run_and_search(args: &[&str], kinds: &[&str]) -> (String, Value) {
    let (dir, mut search) = (tempfile::tempdir().unwrap(), Search::default());
    let args = [args, &["--dir", dir.path().to_str().unwrap()]].concat();
    let mut pages = 0;
    let outcome = std::thread::scope(|scope| {
        let drill = scope.spawn(|| run_passing(&args));
        while !drill.is_finished() {
            pages += search.pages(dir.path()).unwrap_or(0);
            search.live_log(&dir.path().join("data/site-1/worker-0"));
            std::thread::sleep(Duration::from_secs(1));
        }
        drill.join().unwrap()
    });
    for site in 1..=3 {
        let data = dir.path().join(format!("data/site-{site}"));
        search.output("dump", &["log", "dump"], &data);
        let export = ["books", "export", "--format", "jsonl", "--from", "2000-01-01", "--dir"];
        search.output("export", &export, &data.join("books"));
    }
    // The sites' messages are files in there too.
    search.folder(dir.path());
    assert!(search.leaks.is_empty(), "card data in {:#?}", search.leaks);
    assert!(pages > 0 && kinds.iter().all(|kind| search.seen.contains(*kind)), "{:?}", search.seen);
    outcome
}

#[derive(Default)]
struct Search {
    /// The places with card data.
    leaks: BTreeSet<String>,
    /// The kinds of places with payments.
    seen: BTreeSet<String>,
}

impl Search {
    /// Scans the running sites' metrics and status. Returns the number of pages fetched.
    fn pages(&mut self, dir: &Path) -> Option<usize> {
        let file = std::fs::read_to_string(dir.join("gateway.toml")).ok()?;
        let (gateway, mut pages) = (file.parse::<toml::Table>().ok()?, 0);
        for site in gateway.get("sites")?.as_array()? {
            for path in ["/metrics", "/status"] {
                let Ok(page) = http::get(site.get("admin")?.as_str()?, path) else { continue };
                self.scan("page", &path, page.body.as_bytes());
                pages += usize::from(page.status == 200);
            }
        }
        Some(pages)
    }

    /// By the end of a drill, every segment with a purchase may have been archived.
    fn live_log(&mut self, dir: &Path) {
        for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path()) {
            if !self.seen.contains("wal") && path.extension().is_some_and(|it| it == "wal") {
                self.scan("wal", &path.display(), &std::fs::read(&path).unwrap_or_default());
            }
        }
    }

    fn output(&mut self, kind: &str, args: &[&str], dir: &Path) {
        let mut command = Command::new(tests::binaries().join("payswitch"));
        let printed = tests::done(&command.args(args).arg(dir).output().unwrap());
        self.scan(kind, &dir.display(), printed.as_bytes());
    }

    fn folder(&mut self, dir: &Path) {
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        for path in entries.collect::<Vec<PathBuf>>() {
            let kind = path.extension().unwrap_or_default().to_string_lossy();
            match path.is_dir() {
                true => self.folder(&path),
                false => self.scan(&kind, &path.display(), &std::fs::read(&path).unwrap()),
            }
        }
        if dir.join("keyspaces").is_dir() {
            self.tables(dir);
        }
    }

    /// Scans the rows of a history, whose files are compressed in blocks.
    fn tables(&mut self, dir: &Path) {
        let database = fjall::Database::builder(dir).open().unwrap();
        for name in database.list_keyspace_names() {
            let table = database.keyspace(&name, Default::default).unwrap();
            let rows = table.iter().map(|row| row.into_inner().unwrap());
            let rows: Vec<_> = rows.map(|(key, value)| [&key[..], &value[..]].concat()).collect();
            self.scan("history", &dir.display(), &rows.concat());
        }
    }

    /// Scans bytes, including any compressed data within them.
    fn scan(&mut self, kind: &str, location: &dyn std::fmt::Display, bytes: &[u8]) {
        if encodings().iter().any(|card| memmem::find(bytes, card).is_some()) {
            self.leaks.insert(format!("{location} ({kind})"));
        }
        if memmem::find(bytes, ORDER_PREFIX).is_some() {
            self.seen.insert(kind.to_owned());
        }
        for at in memmem::find_iter(bytes, &ZSTD) {
            let mut frame = zstd::Decoder::with_buffer(&bytes[at..]).unwrap().single_frame();
            let mut unpacked = Vec::new();
            // A frame that a kill has cut counts as far as it goes.
            drop(std::io::copy(&mut frame, &mut unpacked));
            self.scan(&format!("{kind} unpacked"), location, &unpacked);
        }
    }
}

/// The prefix in ASCII, EBCDIC and BCD from either nibble on: raw, in hex, and as a list of bytes.
fn encodings() -> Vec<Vec<u8>> {
    let bcd = |digits: &str| HEXLOWER.decode(digits.as_bytes()).unwrap();
    let ebcdic = CARD_PREFIX.bytes().map(|digit| digit | 0xf0).collect();
    let shown = |raw: Vec<u8>| {
        let list = format!("{raw:?}").trim_matches(['[', ']']).into();
        [HEXLOWER.encode(&raw).into(), HEXUPPER.encode(&raw).into(), list, raw]
    };
    [CARD_PREFIX.into(), ebcdic, bcd(CARD_PREFIX), bcd(&CARD_PREFIX[1..11])].map(shown).concat()
}
