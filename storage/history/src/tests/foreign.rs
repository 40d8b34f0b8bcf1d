//! Files that other programs leave in a store do not count as damage.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use super::damage::{copy, create_store, files, look_up_all};
use super::{CLUSTER, dir};
use crate::{DiskHistory, HistoryError, HistoryWarning};

const SUBDIRS: [&str; 6] = [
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
    let (whole, mut rejected) = (dir(), Vec::new());
    create_store(whole.path());
    for (subdir, as_directory) in
        SUBDIRS.iter().flat_map(|subdir| [(subdir, false), (subdir, true)])
    {
        let dir = dir();
        copy(whole.path(), dir.path());
        for name in FILES.iter().chain([&&b"lost+found"[..]]) {
            let mut path = dir.path().join(subdir).join(OsStr::from_bytes(name));
            if as_directory {
                fs::create_dir(&path).unwrap();
                path.push("file");
            }
            fs::write(path, "foreign").unwrap();
        }
        let result =
            look_up_all(dir.path()).and_then(|()| DiskHistory::verify(dir.path(), CLUSTER));
        let is_foreign = |file: &_| fs::read(file).unwrap() == b"foreign";
        let kept = files(dir.path()).into_iter().filter(is_foreign).count();
        if result.is_err() || kept != FILES.len() + 1 {
            rejected.push(format!("{subdir}, directories {as_directory}: {result:?}, {kept} kept"));
        }
    }
    assert!(rejected.is_empty(), "{rejected:#?}");
}

#[test]
fn a_foreign_file_is_named_when_it_is_moved_and_when_it_cannot_be() {
    let dir = dir();
    drop(DiskHistory::open(dir.path(), CLUSTER).unwrap());
    let (from, aside) =
        (dir.path().join("store/keyspaces/1/tables/.nfs0001"), dir.path().join("foreign"));
    fs::write(&from, "").unwrap();
    fs::write(&aside, "no directory").unwrap();
    let error = DiskHistory::open(dir.path(), CLUSTER).err().unwrap();
    assert!(matches!(&error, HistoryError::ForeignFile(file, _) if *file == from), "{error}");
    assert!(!error.is_damage());

    fs::remove_file(&aside).unwrap();
    let history = DiskHistory::open(dir.path(), CLUSTER).unwrap();
    assert_eq!(
        history.take_warnings(),
        [HistoryWarning::Moved { from, to: aside.join("1/.nfs0001") }]
    );
    assert_eq!(history.take_warnings(), []);
}
