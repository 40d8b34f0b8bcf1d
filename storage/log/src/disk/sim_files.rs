//! The simulated disk's non-segment files, and the effects of a power cut on them. Unsynced content
//! survives in part or as zeros, and a random prefix of the unsynced directory operations survives.
//! Operations can be made to fail from the n-th on, which simulates a process crash.

use std::collections::BTreeMap;

use super::{DiskError, DiskOp};

#[derive(Debug, Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    synced: usize,
}

#[derive(Debug, Clone)]
enum DirOp {
    Create(String, u64),
    Rename(String, String),
    Remove(String),
}

#[derive(Debug, Default)]
pub(super) struct SimFiles {
    contents: BTreeMap<u64, Content>,
    names: BTreeMap<String, u64>,
    durable: BTreeMap<String, u64>,
    pending: Vec<DirOp>,
    last_id: u64,
    /// The number of operations that will succeed before the injected failure.
    pub(super) fail_after: Option<u64>,
    /// Whether only one operation fails, instead of all later ones.
    pub(super) fail_once: bool,
    pub(super) operations: u64,
}

fn apply(names: &mut BTreeMap<String, u64>, op: &DirOp) {
    match op {
        DirOp::Create(name, id) => {
            names.insert(name.clone(), *id);
        }
        DirOp::Rename(from, to) => {
            if let Some(id) = names.remove(from) {
                names.insert(to.clone(), id);
            }
        }
        DirOp::Remove(name) => {
            names.remove(name);
        }
    }
}

impl SimFiles {
    /// Counts a modifying operation, and fails it if the injected failure is due.
    pub(super) fn step(&mut self) -> Result<(), DiskError> {
        self.operations += 1;
        match &mut self.fail_after {
            Some(0) => {
                if std::mem::take(&mut self.fail_once) {
                    self.fail_after = None;
                }
                Err(DiskError { op: DiskOp::Write, errno: Some(5) })
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn change_dir(&mut self, op: DirOp) {
        apply(&mut self.names, &op);
        self.pending.push(op);
    }

    pub(super) fn list(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    /// Creates a file and returns its ID.
    pub(super) fn create(&mut self, name: &str) -> Result<u64, DiskError> {
        self.step()?;
        self.last_id += 1;
        self.contents.insert(self.last_id, Content::default());
        self.change_dir(DirOp::Create(name.to_owned(), self.last_id));
        Ok(self.last_id)
    }

    pub(super) fn append(&mut self, file: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.step()?;
        if let Some(content) = self.contents.get_mut(&file) {
            content.bytes.extend_from_slice(bytes);
        }
        Ok(())
    }

    pub(super) fn sync(&mut self, file: u64) -> Result<(), DiskError> {
        self.step()?;
        if let Some(content) = self.contents.get_mut(&file) {
            content.synced = content.bytes.len();
        }
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.step()?;
        self.change_dir(DirOp::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.step()?;
        self.change_dir(DirOp::Remove(name.to_owned()));
        Ok(())
    }

    pub(super) fn sync_dir(&mut self) -> Result<(), DiskError> {
        self.step()?;
        self.durable = self.names.clone();
        self.pending.clear();
        Ok(())
    }

    pub(super) fn read(&self, name: &str) -> Option<&[u8]> {
        let id = self.names.get(name)?;
        self.contents.get(id).map(|content| &content.bytes[..])
    }

    /// Returns a file's content, so that a test can corrupt it.
    pub(super) fn edit(&mut self, name: &str) -> Option<&mut Vec<u8>> {
        let id = self.names.get(name)?;
        self.contents.get_mut(id).map(|content| &mut content.bytes)
    }

    /// Simulates a power cut.
    pub(super) fn crash(&mut self, mut random: impl FnMut() -> u64) {
        let survive = (random() % (self.pending.len() as u64 + 1)) as usize;
        let mut names = self.durable.clone();
        for op in self.pending.drain(..).take(survive) {
            apply(&mut names, &op);
        }
        for content in self.contents.values_mut() {
            let unsynced = content.bytes.len() - content.synced;
            let kept = content.synced + (random() % (unsynced as u64 + 1)) as usize;
            if random() & 1 == 0 {
                content.bytes.truncate(kept);
            } else {
                content.bytes[kept..].fill(0);
            }
            content.synced = content.bytes.len();
        }
        self.durable = names.clone();
        self.names = names;
        (self.fail_after, self.fail_once) = (None, false);
    }
}
