//! The log in a process that is killed, and on a file system that fills up.

use std::path::Path;

use storage::{Backend, BackendKind, LogConfig, Lsn, Space};

use crate::files::{Writer, config, open_with, payload};

const CHILD_DIR: &str = "STORAGE_TEST_CHILD_DIR";
const CHILD_BACKEND: &str = "STORAGE_TEST_CHILD_BACKEND";

/// Not a test by itself: the process that `kill_nine` kills. It prints each LSN once it is durable.
#[test]
fn child_of_kill_nine() {
    use std::io::Write;
    let Some(dir) = std::env::var_os(CHILD_DIR) else { return };
    let uring = std::env::var_os(CHILD_BACKEND).is_some_and(|name| name == "uring");
    let backend = if uring { Backend::Uring } else { Backend::Blocking };
    let (mut writer, ..) = open_with(config(Path::new(&dir), backend)).unwrap();
    let mut out = std::io::stdout().lock();
    loop {
        for _ in 0..3 {
            let next = writer.index + 1;
            writer.append(&payload(next));
        }
        let Lsn(durable) = writer.flush();
        writeln!(out, "durable {durable}").unwrap();
    }
}

#[test]
fn kill_nine_loses_nothing_acknowledged() {
    use std::io::{BufRead, BufReader};
    for name in ["blocking", "uring"] {
        let dir = tempfile::tempdir().unwrap();
        let mut acked = 0;
        for round in 1..=6u64 {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap())
                .args(["machine::child_of_kill_nine", "--exact", "--nocapture"])
                .env(CHILD_DIR, dir.path())
                .env(CHILD_BACKEND, name)
                .stdout(std::process::Stdio::piped())
                .spawn()
                .unwrap();
            let lines = BufReader::new(child.stdout.take().unwrap()).lines();
            let mut reported = 0;
            for line in lines {
                let line = line.unwrap_or_default();
                let number = line.strip_prefix("durable ").and_then(|text| text.parse().ok());
                acked = number.unwrap_or(acked);
                reported += u64::from(number.is_some());
                if reported == 20 * round {
                    child.kill().unwrap();
                }
            }
            child.wait().unwrap();
            assert!(reported >= 20 * round, "the child ended by itself");
            let (_writer, recovery, payloads) =
                open_with(config(dir.path(), Backend::Blocking)).unwrap();
            assert!(recovery.last.0 >= acked, "{} of {acked}", recovery.last);
            assert!((1..).zip(&payloads).all(|(n, bytes)| *bytes == payload(n)));
        }
    }
}

/// A small file system that fills up: needs the right to mount a tmpfs.
#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_full_file_system_keeps_the_reserve_and_recovers_as_root() {
    let dir = tempfile::tempdir().unwrap();
    let mount = std::process::Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=24m", "tmpfs"])
        .arg(dir.path())
        .status();
    assert!(mount.unwrap().success());
    let log_dir = dir.path().join("log");
    let result = std::panic::catch_unwind(|| full_file_system(dir.path(), &log_dir));
    let unmounted = std::process::Command::new("umount").arg(dir.path()).status();
    assert!(unmounted.is_ok_and(|status| status.success()));
    if let Err(panic) = result {
        std::panic::resume_unwind(panic);
    }
}

fn full_file_system(root: &Path, log_dir: &Path) {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        batch_max_bytes: 64 << 10,
        reserve_bytes: 2 << 20,
        ..config(log_dir, Backend::Blocking)
    };
    let (mut writer, recovery, _) = open_with(config.clone()).unwrap();
    assert!(recovery.disk.backend == BackendKind::Blocking);
    wait_for_space(&mut writer, Space::Ok);
    // Wait for both spares, or the filler would take the space of an unfinished one.
    for _ in 0..200 {
        if writer.log.stats().disk.spares == 2 {
            break;
        }
        writer.notify.wait(50_000);
    }
    assert_eq!(writer.log.stats().disk.spares, 2);
    // Someone else fills the file system.
    let filler = root.join("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while std::io::Write::write_all(&mut file, &[1; 16 << 10]).is_ok() {}
    wait_for_space(&mut writer, Space::Reserve);
    // Payments in progress can still be logged, for several more segments.
    let before = writer.log.stats().segment;
    let mut last = Lsn(0);
    while writer.log.stats().segment < before + 3 {
        writer.append(&[7; 30_000]);
        last = writer.flush();
    }
    assert_eq!(writer.log.space(), Space::Reserve);
    drop(file);
    std::fs::remove_file(&filler).unwrap();
    wait_for_space(&mut writer, Space::Ok);
    writer.append(b"after");
    assert!(writer.flush() > last);
    let appended = writer.log.appended().0;
    drop(writer);
    assert_eq!(open_with(config).unwrap().2.len() as u64, appended);
}

fn wait_for_space(writer: &mut Writer, space: Space) {
    for _ in 0..200 {
        if writer.log.space() == space {
            return;
        }
        writer.notify.wait(50_000);
    }
    panic!("space never became {space:?}");
}
