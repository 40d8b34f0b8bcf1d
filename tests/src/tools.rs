//! Programs that some tests need beside Rust. Such a test is marked as ignored, with the reason,
//! and fails when it is run without them.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

const INSTALL: &str = "`.ci/run tests` installs it";

/// The Python of the project's virtual environment, if that is there.
pub(crate) fn installed_python() -> Option<PathBuf> {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).parent()?.join(".venv/bin/python");
    python.is_file().then_some(python)
}

/// The Python that has `tests/python/requirements.txt`.
pub fn python() -> PathBuf {
    installed_python().unwrap_or_else(|| panic!(".venv is missing: {INSTALL}"))
}

/// The Node that finds this package of `tests/node`.
pub fn node(package: &str) -> &'static Path {
    let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("node/node_modules");
    assert!(modules.join(package).is_dir(), "{package} is missing: {INSTALL}");
    Path::new("node")
}

/// The name under which Chromium is installed.
pub fn browser() -> &'static str {
    let runs = |name: &&str| {
        let output = Command::new(name).arg("--version").output();
        output.is_ok_and(|output| output.status.success())
    };
    let found = ["chromium", "chromium-browser", "google-chrome"].into_iter().find(runs);
    found.unwrap_or_else(|| panic!("Chromium is missing: {INSTALL}"))
}

/// nginx: the one that `.ci/run` unpacks, else the system's.
pub fn nginx() -> PathBuf {
    let unpacked = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/nginx/usr/sbin/nginx");
    let found = [unpacked, "/usr/sbin/nginx".into()].into_iter().find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("nginx is missing: {INSTALL}"))
}

/// The last release's `payswitch`, which an upgrade test starts from. `None` means the current
/// build.
pub fn last_release() -> Option<PathBuf> {
    let program = std::env::var_os("PAYSWITCH_TEST_RELEASED").map(PathBuf::from);
    if program.is_none() {
        let note = format!(
            "note: {} upgrades this build from itself, because PAYSWITCH_TEST_RELEASED is not set\n",
            std::thread::current().name().unwrap_or("a test")
        );
        // The harness would hide the output of `eprintln!` in a test that passes.
        std::io::stderr().write_all(note.as_bytes()).unwrap();
    }
    program
}
