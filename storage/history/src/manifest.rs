//! The manifest, which lists the current runs (sorted key files) in the directory `generations`.
//! Replacing the manifest commits a merge step.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;

use crate::error::{Damage, HistoryError};
use crate::sections::take;
use crate::{crash_point, files};

/// The store's subdirectory.
pub(crate) const DIR: &str = "generations";
pub(crate) const NAME: &str = "manifest";
/// The run that is being written.
pub(crate) const UNFINISHED: &str = "run.new";
const MAGIC: &[u8] = b"GEN\x01";
/// A flag in the kind byte that marks a part of the cold run. Earlier versions reject it.
const COLD: u8 = 0x80;

/// The keyspace that a run is made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An entry maps a payment's digest to its sequence. The run replaces its epochs.
    Keys,
    /// An entry maps a hash of shard and sequence to the epoch of its newest row in `late`.
    Late,
}

impl Kind {
    pub(crate) const ALL: [Kind; 2] = [Kind::Keys, Kind::Late];

    fn name(self) -> &'static str {
        match self {
            Kind::Keys => "keys",
            Kind::Late => "late",
        }
    }
}

/// What distinguishes a part of the cold run from other runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) index: u8,
    /// Identifies the file in the checksums of its blocks, since most of them have no fence.
    pub(crate) seed: u64,
    /// The number of blocks from one fence (sparse index entry) to the next.
    pub(crate) stride: u64,
}

impl Part {
    fn decode(rest: &mut &[u8]) -> Option<Part> {
        let index = u8::from_le_bytes(take(rest)?);
        let [seed, stride] = [take(rest)?, take(rest)?].map(u64::from_le_bytes);
        (stride > 0).then_some(Part { index, seed, stride })
    }
}

/// A run's entry in the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RunMeta {
    pub(crate) kind: Kind,
    pub(crate) epochs: Range<u32>,
    /// The sum of its epochs' keys. A digest that several epochs have counts several times,
    /// except in the cold run.
    pub(crate) keys: u64,
    pub(crate) blocks: u64,
    /// The checksum of fences and filter.
    pub(crate) tail_checksum: u128,
    /// The checksum of the whole file.
    pub(crate) checksum: u128,
    pub(crate) part: Option<Part>,
}

impl RunMeta {
    pub(crate) fn name(&self) -> String {
        let (kind, Range { start, end }) = (self.kind.name(), &self.epochs);
        match self.part {
            None => format!("{kind}-{start}-{end}"),
            Some(part) => format!("cold-{kind}-{end}-{}", part.index),
        }
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.push(self.kind as u8 | self.part.map_or(0, |_| COLD));
        bytes.extend([self.epochs.start, self.epochs.end].map(u32::to_le_bytes).as_flattened());
        bytes.extend([self.keys, self.blocks].map(u64::to_le_bytes).as_flattened());
        bytes.extend([self.tail_checksum, self.checksum].map(u128::to_le_bytes).as_flattened());
        if let Some(part) = self.part {
            bytes.push(part.index);
            bytes.extend([part.seed, part.stride].map(u64::to_le_bytes).as_flattened());
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<RunMeta> {
        let kind = u8::from_le_bytes(take(rest)?);
        Some(RunMeta {
            kind: *Kind::ALL.get(usize::from(kind & !COLD))?,
            epochs: u32::from_le_bytes(take(rest)?)..u32::from_le_bytes(take(rest)?),
            keys: u64::from_le_bytes(take(rest)?),
            blocks: u64::from_le_bytes(take(rest)?),
            tail_checksum: u128::from_le_bytes(take(rest)?),
            checksum: u128::from_le_bytes(take(rest)?),
            part: if kind & COLD == 0 { None } else { Some(Part::decode(rest)?) },
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// For each kind, how many epochs were written before the store had generations.
    pub(crate) legacy_epochs: [u32; 2],
    /// The runs. For each kind they cover the epochs from 0 without a gap, cold parts first.
    pub(crate) runs: Vec<RunMeta>,
}

impl Manifest {
    /// Reads the manifest, or returns `None` if the store has no generations.
    pub(crate) fn read(dir: &Path) -> Result<Option<Manifest>, HistoryError> {
        if !dir.try_exists()? {
            return Ok(None);
        }
        let file = dir.join(NAME);
        Ok(Some(Manifest::decode(&files::read_checksummed(&file)?).ok_or(Damage::Checksum(file))?))
    }

    fn decode(bytes: &[u8]) -> Option<Manifest> {
        let rest = &mut bytes.strip_prefix(MAGIC)?;
        let legacy_epochs = [take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let mut runs = Vec::new();
        while !rest.is_empty() {
            runs.push(RunMeta::decode(rest)?);
        }
        Some(Manifest { legacy_epochs, runs })
    }

    /// Writes the manifest. The directory is created with it, so a missing one means damage.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut bytes = [MAGIC, self.legacy_epochs.map(u32::to_le_bytes).as_flattened()].concat();
        self.runs.iter().for_each(|run| run.encode(&mut bytes));
        if dir.try_exists()? {
            files::write_checksummed(&dir.join(NAME), bytes)?;
            // The process that made the directory may have died before it was durable.
            return files::sync_parent(dir);
        }
        let new = dir.with_extension("new");
        fs::create_dir_all(&new)?;
        files::write_checksummed(&new.join(NAME), bytes)?;
        files::rename(&new, dir)
    }

    /// Deletes the runs that are not listed. Other programs' files stay.
    pub(crate) fn sweep(&self, dir: &Path) -> io::Result<()> {
        // The process that wrote the manifest may have died before syncing it.
        files::sync_parent(&dir.join(NAME))?;
        let listed: Vec<_> = self.runs.iter().map(RunMeta::name).collect();
        for entry in fs::read_dir(dir)? {
            let Ok(name) = entry?.file_name().into_string() else { continue };
            if name == UNFINISHED || is_run(&name) && !listed.contains(&name) {
                storage::disk::remove_gradually(dir, &name)?;
                crash_point();
            }
        }
        Ok(())
    }
}

fn is_run(name: &str) -> bool {
    let name = name.strip_prefix("cold-").unwrap_or(name);
    let [kind, start, end] = name.split('-').collect::<Vec<_>>()[..] else { return false };
    Kind::ALL.map(Kind::name).contains(&kind)
        && start.parse::<u32>().and(end.parse::<u32>()).is_ok()
}
