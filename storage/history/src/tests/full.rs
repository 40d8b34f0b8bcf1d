//! A full disk: puts report it, stored payments stay readable, and puts resume when there is space.
//! The test reruns itself where it can mount a small private disk.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{CLUSTER, digest, row, state};
use crate::{DiskHistory, History, HistoryError};

const ROWS: u64 = 10_000;

fn put(history: &DiskHistory, index: u64) -> Result<(), HistoryError> {
    let rows = index * ROWS..(index + 1) * ROWS;
    history.put(0, 1, &mut rows.map(|sequence| row(0, sequence, 0)))
}

fn check(history: &DiskHistory, puts: u64) {
    for sequence in (0..puts * ROWS).step_by(997) {
        assert_eq!(history.state(0, sequence).unwrap(), Some(state(0, sequence, 0)));
        assert_eq!(history.find(&digest(0, sequence)).unwrap(), Some((0, sequence)));
    }
}

fn on_small_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    let script = r#"mount -t tmpfs -o size=240m none "$HISTORY_TEST_SMALL_DISK" && exec "$@""#;
    command.args(["--map-root-user", "--mount", "sh", "-c", script, "sh"]);
    command.env("HISTORY_TEST_SMALL_DISK", dir.path()).arg(std::env::current_exe().unwrap());
    let output = command.args(["--ignored", "a_full_disk_heals_as_root"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{output:?}");
}

#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_full_disk_heals_as_root() {
    let Some(dir) = std::env::var_os("HISTORY_TEST_SMALL_DISK") else { return on_small_disk() };
    let (dir, other) = (Path::new(&dir).join("history"), Path::new(&dir).join("other"));
    fs::write(&other, vec![0; 200 << 20]).unwrap();
    let history = DiskHistory::open(&dir, CLUSTER).unwrap();
    let full = (0..).find(|index| put(&history, *index).is_err()).unwrap();
    for _ in 0..3 {
        let result = put(&history, full);
        assert!(matches!(result, Err(HistoryError::Full)), "{result:?}");
        check(&history, full);
    }
    fs::remove_file(other).unwrap();
    (full..full + 5).for_each(|index| put(&history, index).unwrap());
    check(&history, full + 5);
    assert_eq!(history.extent(0).payments, (full + 5) * ROWS);
    drop(history);
    check(&DiskHistory::open(&dir, CLUSTER).unwrap(), full + 5);
}
