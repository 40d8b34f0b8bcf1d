//! Moves records out of the books when a restore has removed them from the log.

use crate::books::make_dir;
use crate::format::{self, FileData};
use crate::{
    BookRecord, Books, ChainPosition, Day, Error, FileName, GrowingFile, ListedFile, ReceiptKey,
    chunk,
};
use std::io::ErrorKind;

/// Where to look for lost records, and where to move them.
#[derive(Clone, Copy, Debug)]
pub struct LossScope<'a> {
    /// The shard whose log was restored.
    pub shard: u16,
    /// The first day that can hold a lost record.
    pub since: Day,
    /// The name of the destination directory below `lost/`.
    pub label: &'a str,
    /// The log position for the new seals (signatures) of the remaining files.
    pub chain: ChainPosition,
}

impl Books {
    /// Moves lost records to `lost/LABEL/`, reseals the rest, and returns how many were moved.
    /// Records are copied before they are removed, so the call can be repeated after a crash.
    pub fn move_lost(
        &self,
        scope: &LossScope<'_>,
        is_lost: impl Fn(&BookRecord) -> bool,
        key: &ReceiptKey,
    ) -> Result<u64, Error> {
        let keys = self.register_key(key)?;
        let mut count = 0;
        for day in self.days()?.into_iter().filter(|day| *day >= scope.since) {
            for ListedFile { name, sealed } in self.files(day)? {
                if name.shard != scope.shard {
                    continue;
                }
                // Verify the old seal first, so that the new one never signs modified data.
                let file = match sealed {
                    true => GrowingFile::read(name, &self.sealed_data(name, &keys)?)?,
                    false => self.read(name)?,
                };
                let (lost, kept): (Vec<_>, Vec<_>) = file.records().partition(&is_lost);
                if sealed && lost.is_empty() {
                    continue;
                }
                count += lost.len() as u64;
                self.set_aside(scope.label, name, lost)?;
                let mut rest = GrowingFile::new(name);
                rest.extend(&kept);
                match rest.is_empty() {
                    true => self.remove(name)?,
                    false => self.seal(&rest, scope.chain, key)?,
                }
            }
        }
        Ok(count)
    }

    /// Writes records to `lost/`, merged with those that an earlier run put in the same file.
    fn set_aside(&self, label: &str, name: FileName, lost: Vec<BookRecord>) -> Result<(), Error> {
        if lost.is_empty() {
            return Ok(());
        }
        let path = self.dir().join("lost").join(label).join(name.to_string());
        let earlier = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => GrowingFile::new(name),
            bytes => {
                let bytes = bytes.map_err(Error::io(&path))?;
                GrowingFile::read(name, &FileData::in_memory(&path, bytes.into()))?
            }
        };
        let mut records: Vec<_> = earlier.records().chain(lost).collect();
        records.sort_by_key(|record| record.position());
        records.dedup();
        path.parent().map_or(Ok(()), make_dir)?;
        let bytes = format::encode(name, &chunk::pack(&records));
        crate::write_atomically(&path, &bytes).map_err(Error::io(&path))
    }
}
