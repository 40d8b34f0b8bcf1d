//! Injects machine faults into a site without privileges. A small library in C is preloaded into
//! `payswitch serve` and follows a fault plan that can change at run time.
//!
//! The library's source is part of this binary, and `cc` compiles it where the drill runs. If the
//! loader rejects the library, the site would run without faults. So the library confirms in the
//! plan that it is loaded.

use loadgen_common::Failure;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SOURCE: &str = include_str!("../shim/faults.c");
const LIBRARY: &str = "libpayswitch_faults.so";

/// Indices of the plan's 64-bit fields, in the order of `struct plan` in `faults.c`.
const CLOCK_OFFSET_NS: u64 = 0;
const CAPACITY: u64 = 1;
const WRITE_ERRNO: u64 = 2;
const WRITE_MODE: u64 = 3;
const FAILED_CALLS: u64 = 4;
const LOADED: u64 = 5;
const SHIFTED_READS: u64 = 6;
const WORKER_HELD: u64 = 7;
const WRITE_DELAY_MS: u64 = 8;
const FIELDS: u64 = 9;

/// As in Linux's `errno.h`.
pub const EIO: i32 = 5;

/// How much of a failing write reaches the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEffect {
    /// Nothing.
    Nothing = 0,
    /// Everything: only the report is an error.
    All = 1,
    /// The first half of its blocks.
    Half = 2,
    /// Only syncs fail, such as those of segments that are prepared in the background.
    Unsynced = 3,
}

/// Fails unless there is a C compiler.
pub fn check_compiler() -> Result<(), Failure> {
    let result = Command::new("cc")
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    match result {
        Ok(status) if status.success() && cfg!(target_os = "linux") => Ok(()),
        _ => Err(Failure::environment(
            "needs Linux and a C compiler named cc: on Debian, apt-get install gcc libc6-dev",
        )),
    }
}

#[derive(Debug)]
pub(super) struct Shim {
    dir: PathBuf,
}

impl Shim {
    pub(super) fn compile(dir: &Path) -> Result<Self, Failure> {
        check_compiler()?;
        let failed = |what: &dyn std::fmt::Display| {
            Failure::environment(format_args!(
                "the fault injection library does not compile: {what}"
            ))
        };
        // The library compares whole paths.
        let dir = std::fs::canonicalize(dir).map_err(|error| failed(&error))?;
        let (source, library) = (dir.join("faults.c"), dir.join(LIBRARY));
        std::fs::write(&source, SOURCE).map_err(|error| failed(&error))?;
        let output = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-o"])
            .args([&library, &source])
            .arg("-ldl")
            .stdin(Stdio::null())
            .output()
            .map_err(|error| failed(&error))?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(failed(&reason.lines().next().unwrap_or("cc failed")));
        }
        Ok(Self { dir })
    }

    /// Preloads the library into a site's command. The fault plan survives restarts.
    pub(super) fn preload(
        &self,
        site: u8,
        log: &Path,
        command: &mut Command,
    ) -> Result<(), Failure> {
        // The loader splits `LD_PRELOAD` at spaces, which a folder's name may have.
        let mut folders = self.dir.clone().into_os_string();
        if let Some(others) = std::env::var_os("LD_LIBRARY_PATH").filter(|it| !it.is_empty()) {
            folders.extend([":".as_ref(), others.as_os_str()]);
        }
        command.env("LD_LIBRARY_PATH", folders).env("LD_PRELOAD", LIBRARY);
        command.env("PAYSWITCH_FAULT_PLAN", self.plan(site)?.path);
        command.env("PAYSWITCH_FAULT_DIR", self.dir.join(log));
        Ok(())
    }

    pub(super) fn plan(&self, site: u8) -> Result<SiteFaults, Failure> {
        let path = self.dir.join(format!("site-{site}.faults"));
        let plan = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let sized = plan.and_then(|plan| plan.set_len(FIELDS * 8).map(|()| plan));
        Ok(SiteFaults { plan: sized.map_err(|error| failed(&path, &error))?, path })
    }

    pub(super) fn faults(&self, site: u8) -> Result<SiteFaults, Failure> {
        let faults = self.plan(site)?;
        match faults.get(LOADED)? {
            1 => Ok(faults),
            _ => Err(Failure::environment(
                "the fault injection library was not loaded into the site",
            )),
        }
    }
}

fn failed(path: &Path, error: &std::io::Error) -> Failure {
    Failure::environment(format_args!("fault plan {}: {error}", path.display()))
}

/// The plan of one site's faults. All calls fail only when the plan cannot be read or written.
#[derive(Debug)]
pub struct SiteFaults {
    plan: File,
    path: PathBuf,
}

impl SiteFaults {
    /// Offsets the site's wall clock from the true time.
    pub fn step_clock(&self, seconds: i64) -> Result<(), Failure> {
        self.set(CLOCK_OFFSET_NS, seconds * 1_000_000_000)
    }

    /// Sets the apparent size of the log directory's file system; `None`: the real size.
    pub fn disk_capacity(&self, bytes: Option<u64>) -> Result<(), Failure> {
        self.set(CAPACITY, bytes.map_or(0, |bytes| bytes.clamp(1, 1 << 60) as i64))
    }

    /// Makes every write and sync of the log directory fail with `errno`.
    pub fn fail_writes(&self, errno: i32, effect: WriteEffect) -> Result<(), Failure> {
        self.set(WRITE_MODE, effect as i64)?;
        self.set(WRITE_ERRNO, errno.into())
    }

    /// Makes writes and syncs succeed again.
    pub fn restore_writes(&self) -> Result<(), Failure> {
        self.set(WRITE_ERRNO, 0)
    }

    /// Delays every write to the log directory. A lower value also releases the writes that wait.
    pub fn delay_writes(&self, ms: u32) -> Result<(), Failure> {
        self.set(WRITE_DELAY_MS, ms.into())
    }

    /// Suspends or resumes the worker's thread.
    pub fn hold_worker(&self, held: bool) -> Result<(), Failure> {
        self.set(WORKER_HELD, held.into())
    }

    /// Calls that were made to fail so far.
    pub fn failed_calls(&self) -> Result<i64, Failure> {
        self.get(FAILED_CALLS)
    }

    /// Number of shifted wall-clock readings so far.
    pub fn shifted_reads(&self) -> Result<i64, Failure> {
        self.get(SHIFTED_READS)
    }

    fn set(&self, field: u64, value: i64) -> Result<(), Failure> {
        let written = self.plan.write_all_at(&value.to_ne_bytes(), field * 8);
        written.map_err(|error| failed(&self.path, &error))
    }

    fn get(&self, field: u64) -> Result<i64, Failure> {
        let mut bytes = [0; 8];
        self.plan
            .read_exact_at(&mut bytes, field * 8)
            .map_err(|error| failed(&self.path, &error))?;
        Ok(i64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_obeys_its_plan() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::compile(dir.path()).ok().unwrap();
        let year = |shim: &Shim| {
            let mut date = Command::new("date");
            date.args(["-u", "+%Y"]);
            shim.preload(1, Path::new("log"), &mut date).ok().unwrap();
            let output = date.output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().parse::<i64>().unwrap()
        };
        let now = year(&shim);
        let faults = shim.faults(1).ok().unwrap();
        assert_eq!(faults.shifted_reads().ok(), Some(0));
        faults.step_clock(3 * 366 * 86_400).ok().unwrap();
        assert!((now + 3..=now + 4).contains(&year(&shim)));
        assert_eq!(faults.failed_calls().ok(), Some(0));
        assert!(faults.shifted_reads().is_ok_and(|shifted| shifted > 0));
    }

    #[test]
    fn a_process_without_the_library_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let shim = Shim::compile(dir.path()).ok().unwrap();
        assert!(shim.faults(1).is_err(), "it has not started yet");
        let mut never = Command::new("true");
        shim.preload(1, Path::new("log"), &mut never).ok().unwrap();
        let failure = shim.faults(1).err().unwrap();
        assert!(failure.message.contains("not loaded"), "{}", failure.message);
    }
}
