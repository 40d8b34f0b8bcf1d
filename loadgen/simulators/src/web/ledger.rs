//! An HTTPS simulator's ledger: one line of JSON per change, written before the response is sent.
//!
//! The file survives `kill -9`. Opening truncates a torn last line, and earlier damage is an error.

use super::entry::{Entry, Op};
use loadgen_common::Failure;
use loadgen_common::growing::GrowingFile;
use loadgen_common::outbound_id::OutboundId;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

const INSTANCES: &str = "instances";

/// Returns a ledger's path. All ledgers of a deployment share one folder.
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
    /// Opens or creates a provider's ledger in `dir`, handing every entry in it to `apply`.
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
        let valid_len = if path.exists() { read_file(&path, apply)? } else { 0 };
        let mut options = File::options();
        let file = options.create(true).truncate(false).write(true).open(&path).map_err(failed)?;
        file.set_len(valid_len).map_err(failed)?;
        GrowingFile::new(file, &path, 64 << 10).map(Self).map_err(failed)
    }

    /// Buffers an entry until the next [`Ledger::flush`].
    pub(crate) fn push(&mut self, entry: &impl Serialize) {
        let out = self.0.buffer();
        // Writing to memory does not fail, and all keys are texts.
        let _ = serde_json::to_writer(&mut *out, entry);
        out.push(b'\n');
    }

    /// Writes the buffered entries. Their responses may be sent only after this.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush()
    }
}

/// Reads a provider's ledger in `dir` without changing it. Returns `false` if there is none.
pub fn read(
    dir: &Path,
    kind: &str,
    mut apply: impl FnMut(&crate::native::book::Entry),
) -> Result<bool, Failure> {
    lines(dir, kind, |entry: Entry<IgnoredAny>| {
        if !matches!(entry.did, Op::Missed | Op::Forbidden | Op::Share | Op::Sign | Op::Unsign) {
            apply(&entry.for_audit());
        }
    })
}

/// Calls `apply` with each of the switch's charge or refund IDs in the ledger, and its account.
pub(crate) fn requested_ids(
    dir: &Path,
    kind: &str,
    with_misses: bool,
    mut apply: impl FnMut(OutboundId, &str),
) -> Result<(), Failure> {
    lines(dir, kind, |entry: Entry<IgnoredAny>| {
        let requested = entry.requested_id().filter(|_| with_misses || entry.did != Op::Missed);
        requested.iter().for_each(|(id, account)| apply(*id, account));
    })
    .map(drop)
}

/// Passes each line of a provider's ledgers to `apply`. Returns `false` if it has no ledger.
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
    paths.iter().try_for_each(|path| read_file(path, &mut apply).map(drop))?;
    Ok(!paths.is_empty())
}

/// Passes all complete lines to `apply`, and returns the offset at which they end.
pub(crate) fn read_file<T: DeserializeOwned>(
    path: &Path,
    mut apply: impl FnMut(T),
) -> Result<u64, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::environment(format_args!("ledger {}: {reason}", path.display()))
    };
    let file = File::open(path).map_err(|error| failed(&error))?;
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let (mut line, mut valid_len, mut number) = (Vec::new(), 0, 0);
    loop {
        line.clear();
        let length = reader.read_until(b'\n', &mut line).map_err(|error| failed(&error))?;
        if line.last() != Some(&b'\n') {
            return Ok(valid_len);
        }
        number += 1;
        let entry = serde_json::from_slice(&line);
        apply(entry.map_err(|_| failed(&format_args!("line {number} is damaged")))?);
        valid_len += length as u64;
    }
}
