//! Fuzzes backup manifests and tails (files of log blocks between snapshots). Input: a line with a
//! backup's manifest, a line with a tail's manifest, and the tail's other objects. Both manifests
//! get valid checksums.
#![no_main]

#[path = "../../../switch/base/src/hex.rs"]
mod hex;
#[path = "../../../switch/worker/src/backup/index.rs"]
mod index;
#[path = "../../../switch/worker/src/backup/manifest.rs"]
mod manifest;
#[path = "backup/parent.rs"]
mod parent;
#[path = "../../../switch/base/src/progress.rs"]
mod progress;
#[path = "../../../switch/worker/src/backup/repository.rs"]
mod repository;
#[path = "../../../switch/worker/src/backup/tail.rs"]
mod tail;

use fuzz::{round_trip, written};
use manifest::{Blocks, BookFile, Manifest, Object, Position, Sha, Shard};
use parent::*;
use repository::{Store, compress, decompress, items, put_item};
use std::{env, fs, process};
use switch_replica as replica;
use tail::{TAILS, Tail, TailChain};

fuzz::target!(check, seeds);

fn check(data: &[u8]) -> bool {
    let parts: Vec<&[u8]> = data.splitn(3, |byte| *byte == b'\n').collect();
    let [base, next, objects] = parts[..] else { return false };
    // In a tail, a mutated object would fail its checksum.
    if let Some(content) = objects.get(36..).and_then(decompress) {
        assert!(
            content.starts_with(&written(|out| items(&content).for_each(|it| put_item(out, it))))
        );
    }
    let base = with_checksum(base);
    round_trip(&base, |it| Some(Manifest::decode(it).ok()?.encode().unwrap()), Vec::clone);
    let Ok(base) = Manifest::decode(&base) else { return false };
    check_tail(&base, &[objects, &stored(&with_checksum(next)).1[..]].concat())
}

fn check_tail(base: &Manifest, file: &[u8]) -> bool {
    let dir = env::temp_dir().join(format!("payswitch-fuzz-{}", process::id()));
    let path = dir.join(format!("{TAILS}/{:020}", 5));
    fs::create_dir_all(dir.join(TAILS)).unwrap();
    fs::write(&path, file).unwrap();
    let chain = TailChain::find(&dir, base, None).unwrap();
    assert!(chain.head.covers(base) && chain.head.time_ms >= base.time_ms);
    assert_eq!((&chain.head.origin, chain.head.shards.len()), (&base.origin, base.shards.len()));
    let accepted = !chain.files.is_empty();
    if accepted {
        let (tail, next) = Tail::open(&path).unwrap();
        assert!(chain.head.covers(&next));
        assert!(base.shards.iter().zip(&next.shards).all(|(a, b)| b.base.index <= a.end.index));
        assert!(next.objects().all(|object| tail.get(object).is_ok()));
    }
    // Overwriting would make some file systems flush it.
    fs::remove_file(path).unwrap();
    accepted
}

fn with_checksum(body: &[u8]) -> Vec<u8> {
    let prefix = format!("{{\"sha256\":\"{}\",\"backup\":", Sha::of(body));
    [prefix.as_bytes(), body, &b"}\n"[..]].concat()
}

/// An object, and its bytes in a tail.
fn stored(content: &[u8]) -> (Object, Vec<u8>) {
    let (object, bytes) = compress(content).unwrap();
    let length = (bytes.len() as u32).to_le_bytes();
    (object, [&object.sha256.0[..], &length[..], &bytes[..]].concat())
}

fn seeds() -> Vec<Vec<u8>> {
    let (object, objects) = stored(&written(|out| put_item(out, b"block")));
    let line = |base: Position| {
        let end = base.after(b"block");
        let blocks = vec![Blocks { after: base, last: end.index, object }];
        let shards = vec![Shard { base, blocks, end, ..Shard::default() }];
        let file = BookFile { version: (1, 2, 3), parts: vec![object], increments: None };
        let books = [("lines/1".to_owned(), file)].into();
        let encoded = Manifest { shards, books, ..Manifest::default() }.encode().unwrap();
        let wrapped: serde_json::Value = serde_json::from_slice(&encoded).unwrap();
        format!("{}\n", wrapped["backup"]).into_bytes()
    };
    let start = Position::default();
    vec![[line(start), line(start.after(b"block")), objects].concat()]
}
