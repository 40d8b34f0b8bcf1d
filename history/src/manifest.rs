//! The directory `generations`, and the file in it that lists the runs in force. Replacing that
//! file commits a step of merging. Tested by `tests/conversion.rs` and `tests/generations.rs`.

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
/// Set in the kind of a part of the cold run. Earlier versions reject it.
const COLD: u8 = 0x80;

/// The keyspace that a run is made from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An entry leads from a payment's digest to its sequence. The run replaces its epochs.
    Keys,
    /// An entry leads from a hash of shard and sequence to the epoch of the newest late row.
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
    pub(crate) number: u8,
    /// Identifies the file in the checksums of its blocks, since most of them have no fence.
    pub(crate) seed: u64,
    /// Blocks from one fence to the next.
    pub(crate) stride: u64,
}

impl Part {
    fn decode(rest: &mut &[u8]) -> Option<Part> {
        let number = u8::from_le_bytes(take(rest)?);
        let [seed, stride] = [take(rest)?, take(rest)?].map(u64::from_le_bytes);
        (stride > 0).then_some(Part { number, seed, stride })
    }
}

/// Describes a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) kind: Kind,
    pub(crate) epochs: Range<u32>,
    /// The sum of its epochs' keys. A digest that several epochs have counts several times,
    /// except in the cold run.
    pub(crate) keys: u64,
    pub(crate) blocks: u64,
    /// The checksum of fences and filter.
    pub(crate) tail_sum: u128,
    /// The checksum of the whole file.
    pub(crate) sum: u128,
    pub(crate) part: Option<Part>,
}

impl Listed {
    pub(crate) fn name(&self) -> String {
        let (kind, Range { start, end }) = (self.kind.name(), &self.epochs);
        match self.part {
            None => format!("{kind}-{start}-{end}"),
            Some(part) => format!("cold-{kind}-{end}-{}", part.number),
        }
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.push(self.kind as u8 | self.part.map_or(0, |_| COLD));
        bytes.extend([self.epochs.start, self.epochs.end].map(u32::to_le_bytes).as_flattened());
        bytes.extend([self.keys, self.blocks].map(u64::to_le_bytes).as_flattened());
        bytes.extend([self.tail_sum, self.sum].map(u128::to_le_bytes).as_flattened());
        if let Some(part) = self.part {
            bytes.push(part.number);
            bytes.extend([part.seed, part.stride].map(u64::to_le_bytes).as_flattened());
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Listed> {
        let kind = u8::from_le_bytes(take(rest)?);
        Some(Listed {
            kind: *Kind::ALL.get(usize::from(kind & !COLD))?,
            epochs: u32::from_le_bytes(take(rest)?)..u32::from_le_bytes(take(rest)?),
            keys: u64::from_le_bytes(take(rest)?),
            blocks: u64::from_le_bytes(take(rest)?),
            tail_sum: u128::from_le_bytes(take(rest)?),
            sum: u128::from_le_bytes(take(rest)?),
            part: if kind & COLD == 0 { None } else { Some(Part::decode(rest)?) },
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// For each kind, how many epochs were written before the store had generations.
    pub(crate) legacy_epochs: [u32; 2],
    /// Those of each kind cover its epochs from 0 on, without a gap. Cold parts come first.
    pub(crate) runs: Vec<Listed>,
}

impl Manifest {
    /// `None`: the store has no generations.
    pub(crate) fn read(dir: &Path) -> Result<Option<Manifest>, HistoryError> {
        if !dir.try_exists()? {
            return Ok(None);
        }
        let file = dir.join(NAME);
        Ok(Some(Manifest::decode(&files::read_summed(&file)?).ok_or(Damage::Checksum(file))?))
    }

    fn decode(bytes: &[u8]) -> Option<Manifest> {
        let rest = &mut bytes.strip_prefix(MAGIC)?;
        let legacy_epochs = [take(rest)?, take(rest)?].map(u32::from_le_bytes);
        let mut runs = Vec::new();
        while !rest.is_empty() {
            runs.push(Listed::decode(rest)?);
        }
        Some(Manifest { legacy_epochs, runs })
    }

    /// The directory appears together with its first manifest, so one missing later was lost.
    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut bytes = [MAGIC, self.legacy_epochs.map(u32::to_le_bytes).as_flattened()].concat();
        self.runs.iter().for_each(|run| run.encode(&mut bytes));
        if dir.try_exists()? {
            files::write_summed(&dir.join(NAME), bytes)?;
            // The process that made the directory may have died before it was durable.
            return files::sync_parent(dir);
        }
        let new = dir.with_extension("new");
        fs::create_dir_all(&new)?;
        files::write_summed(&new.join(NAME), bytes)?;
        files::rename(&new, dir)
    }

    /// Deletes the runs that are not listed. Other programs' files stay.
    pub(crate) fn sweep(&self, dir: &Path) -> io::Result<()> {
        // The manifest may be that of a process that died before it was durable.
        files::sync_parent(&dir.join(NAME))?;
        let listed: Vec<_> = self.runs.iter().map(Listed::name).collect();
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
