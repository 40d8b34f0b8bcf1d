//! The ledger file of a service: lines of JSON, written before the answers they stand for.
//!
//! Survives kill -9 of the service; a torn last line is cut at the start, damage before it is
//! an error. Tested on restart, torn tails and damage.

use super::entry::{Did, Entry};
use loadgen_common::Failure;
use loadgen_common::growing::GrowingFile;
use loadgen_common::number::Number;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

const INSTANCES: &str = "instances";

/// Beside the ledger of the native channel, so that one folder holds all of a deployment.
pub(crate) fn file(dir: &Path, kind: &str) -> PathBuf {
    dir.join(format!("{kind}.jsonl"))
}

/// The folder for a further instance of a simulator. Readers of `dir` include its ledger.
pub fn instance_dir(dir: &Path, name: &str) -> PathBuf {
    dir.join(INSTANCES).join(name)
}

/// An open ledger.
pub(crate) struct Ledger(GrowingFile);

impl Ledger {
    /// Opens or creates a service's ledger in `dir`, handing every entry in it to `apply`.
    pub(crate) fn open<T: DeserializeOwned>(
        dir: &Path,
        kind: &str,
        apply: impl FnMut(T),
    ) -> Result<Self, Failure> {
        let path = file(dir, kind);
        let failed = |error: std::io::Error| {
            Failure::environment(format_args!("ledger {}: {error}", path.display()))
        };
        std::fs::create_dir_all(dir).map_err(failed)?;
        let whole = if path.exists() { each(&path, apply)? } else { 0 };
        let mut options = File::options();
        let file = options.create(true).truncate(false).write(true).open(&path).map_err(failed)?;
        file.set_len(whole).map_err(failed)?;
        GrowingFile::new(file, &path, 64 << 10).map(Self).map_err(failed)
    }

    /// Takes an entry; it is written at the next [`Ledger::flush`].
    pub(crate) fn push(&mut self, entry: &impl Serialize) {
        let out = self.0.buffer();
        // Writing to memory does not fail, and all keys are texts.
        let _ = serde_json::to_writer(&mut *out, entry);
        out.push(b'\n');
    }

    /// Writes the buffered entries. Their answers may be sent only after this.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush()
    }
}

/// Reads a service's ledger in `dir` without changing it; `false` when there is none.
pub fn read(
    dir: &Path,
    kind: &str,
    mut apply: impl FnMut(&crate::native::book::Entry),
) -> Result<bool, Failure> {
    lines(dir, kind, |entry: Entry<IgnoredAny>| {
        if !matches!(entry.did, Did::Missed | Did::Share | Did::Unsign) {
            apply(&entry.for_audit());
        }
    })
}

/// Calls `apply` with each of the switch's charge or refund numbers in the ledger, and its account.
pub(crate) fn asked(
    dir: &Path,
    kind: &str,
    with_misses: bool,
    mut apply: impl FnMut(Number, &str),
) -> Result<(), Failure> {
    lines(dir, kind, |entry: Entry<IgnoredAny>| {
        let asked = entry.asked().filter(|_| with_misses || entry.did != Did::Missed);
        asked.iter().for_each(|(number, account)| apply(*number, account));
    })
    .map(drop)
}

/// Hands each line of a service's ledgers to `apply`; `false` when there is none.
pub fn lines<T: DeserializeOwned>(
    dir: &Path,
    kind: &str,
    mut apply: impl FnMut(T),
) -> Result<bool, Failure> {
    let (mut paths, instances) = (vec![file(dir, kind)], dir.join(INSTANCES));
    if instances.exists() {
        let failed = |error| Failure::environment(format_args!("{}: {error}", instances.display()));
        for entry in instances.read_dir().map_err(failed)? {
            paths.push(file(&entry.map_err(failed)?.path(), kind));
        }
    }
    paths.retain(|path| path.exists());
    paths.iter().try_for_each(|path| each(path, &mut apply).map(drop))?;
    Ok(!paths.is_empty())
}

/// Hands all whole lines to `apply`; returns where they end.
pub(crate) fn each<T: DeserializeOwned>(
    path: &Path,
    mut apply: impl FnMut(T),
) -> Result<u64, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::environment(format_args!("ledger {}: {reason}", path.display()))
    };
    let file = File::open(path).map_err(|error| failed(&error))?;
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let (mut line, mut whole, mut number) = (Vec::new(), 0, 0);
    loop {
        line.clear();
        let length = reader.read_until(b'\n', &mut line).map_err(|error| failed(&error))?;
        if line.last() != Some(&b'\n') {
            return Ok(whole);
        }
        number += 1;
        let entry = serde_json::from_slice(&line);
        apply(entry.map_err(|_| failed(&format_args!("line {number} is damaged")))?);
        whole += length as u64;
    }
}
