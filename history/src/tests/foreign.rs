//! Files that other programs leave in a store are no damage.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use super::damage::{ask, copy, files, store};
use super::{CLUSTER, dir};
use crate::{DiskHistory, HistoryError, Notice};

const PLACES: [&str; 6] = [
    "",
    "store",
    "store/keyspaces",
    "store/keyspaces/1",
    "store/keyspaces/0/tables",
    "store/keyspaces/3/tables",
];
const FILES: [&[u8]; 8] =
    [b".nfs0001", b".DS_Store", b"._0.jnl", b"1~", b"01", b"v1.bak", b"blobs", b"caf\xe9"];

#[test]
fn foreign_files_are_neither_damage_nor_deleted() {
    let (whole, mut refused) = (dir(), Vec::new());
    store(whole.path());
    for (place, as_directory) in PLACES.iter().flat_map(|place| [(place, false), (place, true)]) {
        let dir = dir();
        copy(whole.path(), dir.path());
        for name in FILES.iter().chain([&&b"lost+found"[..]]) {
            let mut path = dir.path().join(place).join(OsStr::from_bytes(name));
            if as_directory {
                fs::create_dir(&path).unwrap();
                path.push("file");
            }
            fs::write(path, "foreign").unwrap();
        }
        let asked = ask(dir.path()).and_then(|()| DiskHistory::verify(dir.path(), CLUSTER));
        let is_foreign = |file: &_| fs::read(file).unwrap() == b"foreign";
        let kept = files(dir.path()).into_iter().filter(is_foreign).count();
        if asked.is_err() || kept != FILES.len() + 1 {
            refused.push(format!("{place}, directories {as_directory}: {asked:?}, {kept} kept"));
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn a_foreign_file_is_named_when_it_is_moved_and_when_it_cannot_be() {
    let dir = dir();
    drop(DiskHistory::open(dir.path(), CLUSTER).unwrap());
    let (from, aside) =
        (dir.path().join("store/keyspaces/1/tables/.nfs0001"), dir.path().join("foreign"));
    fs::write(&from, "").unwrap();
    fs::write(&aside, "no directory").unwrap();
    let refused = DiskHistory::open(dir.path(), CLUSTER).err().unwrap();
    assert!(matches!(&refused, HistoryError::InTheWay(file, _) if *file == from), "{refused}");
    assert!(!refused.is_damage());

    fs::remove_file(&aside).unwrap();
    let history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    assert_eq!(history.take_notices(), [Notice::Moved { from, to: aside.join("1/.nfs0001") }]);
    assert_eq!(history.take_notices(), []);
}
