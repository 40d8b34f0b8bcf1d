//! The names of the books' files.

use crate::Day;
use std::fmt;

/// Names a file below `lines/`: `day=2026-12-17/s005-000000000077.parquet`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FileName {
    /// The UTC day of all its records.
    pub day: Day,
    /// The shard of all its records.
    pub shard: u16,
    /// Which file of that day and shard.
    pub part: Part,
}

/// Distinguishes the files of one day and shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// Records that were backfilled from the history. The value is the file's sequence number.
    Backfill(u64),
    /// Records from the log, from this block on.
    Block(u64),
}

impl FileName {
    /// Parses the name of a file in a day's directory. Only the canonical spelling is valid, so
    /// that a copy of a file is never counted as well.
    pub fn parse(day: Day, file: &str) -> Option<Self> {
        let (shard, part) = file.strip_prefix('s')?.strip_suffix(".parquet")?.split_once('-')?;
        let part = match part.strip_prefix("fill-") {
            Some(count) => Part::Backfill(count.parse().ok()?),
            None => Part::Block(part.parse().ok()?),
        };
        Some(Self { day, shard: shard.parse().ok()?, part }).filter(|name| name.file() == file)
    }

    /// The name within the day's directory.
    pub fn file(&self) -> String {
        match self.part {
            Part::Backfill(count) => format!("s{:03}-fill-{count}.parquet", self.shard),
            Part::Block(first) => format!("s{:03}-{first:012}.parquet", self.shard),
        }
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "day={}/{}", self.day, self.file())
    }
}
