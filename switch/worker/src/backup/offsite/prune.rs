//! Deletes old backups from a remote folder, while its site may be uploading. A backup is a
//! *manifest* and the files (*objects*) that it lists. *Tails* hold the log's later blocks.
//!
//! There is no lock, because an uploader need not be able to read, and either side can stall for
//! any time. Instead, a backup of format 2 lists only its predecessor's objects, and new ones with
//! names that were never used ([`Repository::begin`]). So an object that an old manifest lists and
//! the newest one does not is garbage for ever, whatever is uploaded later.
//!
//! All reads come first. Then the garbage is listed in a journal at the remote, and the manifests
//! are deleted before their objects and tails. After a kill, every remaining manifest can therefore
//! be restored, and the next run finds the rest of the garbage in the journal.
//!
//! [`Repository::begin`]: crate::backup::repository::Repository::begin

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::{Action, Folder, Remote, stored_objects};
use crate::backup::manifest::{Manifest, Object};
use crate::backup::repository::Store;
use crate::backup::{Error, index, write_file};

const JOURNALS: &str = "pruning";
/// The number of complete backups that are kept regardless of age.
const COMPLETE_MIN: usize = 3;
/// Manifests are read in batches of this size. One of format 1 can have 100 MB.
const BATCH_BYTES: u64 = 64 << 20;

/// The result for one folder.
#[derive(Debug, PartialEq, Eq)]
pub struct Pruned {
    /// The numbers of the remaining backups, newest first.
    pub kept: Vec<u64>,
    /// The time of the oldest of them, Unix milliseconds.
    pub since_ms: u64,
    /// The kept backups that lack objects. Only the newest and oldest are checked.
    pub incomplete: Vec<u64>,
    /// The counts of deleted manifests, objects and tails.
    pub deleted: [usize; 3],
}

/// Deletes backups, but keeps enough to restore any time in the `period_ms` before the newest
/// backup, or before `now_ms` if that is earlier. Returns `None` if the folder has no backup of
/// format 2, because no deletion is then safe.
///
/// # Errors
/// [`Error`]. Nothing is deleted after a failed read.
pub fn prune(
    remote: &dyn Remote,
    folder: &str,
    scratch: &Path,
    period_ms: u64,
    now_ms: u64,
) -> Result<Option<Pruned>, Error> {
    let folder = Folder::new(remote, folder, scratch.join(folder))?;
    let manifests = folder.manifests()?;
    let newest = manifests.keys().next_back().map(|number| folder.root(*number)).transpose()?;
    let Some(newest) = newest.filter(|root| root.index.is_some()) else { return Ok(None) };
    let mut plan = Plan {
        // Objects are listed after the manifests, because they are uploaded before them.
        stored: stored_objects(remote, &folder.name, &folder.dir)?,
        cutoff_ms: newest.time_ms.min(now_ms).saturating_sub(period_ms),
        oldest: newest.head(),
        ..Plan::default()
    };
    plan.read_manifests(&folder, &manifests)?;
    let mut journals = plan.read_journals(&folder)?;
    let [tails, _] = folder.tails(&plan.oldest, true)?;
    let garbage = Vec::from_iter(plan.retired_objects.difference(&plan.kept_objects));
    if !plan.retired.is_empty() {
        let path = folder.dir.join(format!("{JOURNALS}/{now_ms}"));
        write_file(&path, &serde_json::to_vec(&garbage).map_err(Error::unavailable)?)?;
        folder.transfer(Action::Upload, std::slice::from_ref(&path))?;
        journals.push(path);
    }
    let objects = Vec::from_iter(garbage.iter().map(|object| folder.local.object_path(object)));
    for files in [&plan.retired, &objects, &tails, &journals] {
        folder.transfer(Action::Delete, files)?;
    }
    let deleted = [plan.retired.len(), objects.len(), tails.len()];
    let Plan { kept, incomplete, oldest, .. } = plan;
    Ok(Some(Pruned { kept, since_ms: oldest.time_ms, incomplete, deleted }))
}

#[derive(Default)]
struct Plan {
    /// The objects at the remote.
    stored: HashSet<Object>,
    cutoff_ms: u64,
    /// The number of kept backups that are known to be complete.
    complete: usize,
    /// Whether a kept, complete backup is at least as old as the cutoff.
    covers_period: bool,
    incomplete: Vec<u64>,
    kept: Vec<u64>,
    /// The log positions of the kept backup that ends first.
    oldest: Manifest,
    kept_objects: HashSet<Object>,
    /// The manifests to delete.
    retired: Vec<PathBuf>,
    retired_objects: HashSet<Object>,
}

impl Plan {
    fn read_manifests(
        &mut self,
        folder: &Folder<'_>,
        all: &BTreeMap<u64, u64>,
    ) -> Result<(), Error> {
        let per_batch = BATCH_BYTES / all.values().copied().fold(1, u64::max);
        for batch in Vec::from_iter(all.keys().rev()).chunks(per_batch.max(1) as usize) {
            let paths = Vec::from_iter(batch.iter().map(|it| folder.local.manifest_path(**it)));
            folder.download(&paths)?;
            let (mut kept, mut retired) = (Vec::new(), Vec::new());
            for (number, path) in batch.iter().zip(paths) {
                let root = folder.local.root(**number)?;
                fs::remove_file(&path).map_err(Error::io(&path))?;
                if self.should_keep(folder, &root)? {
                    self.kept.push(root.number);
                    if root.progress() <= self.oldest.progress() {
                        self.oldest = root.head();
                    }
                    kept.push(root);
                } else {
                    self.retired.push(path);
                    retired.push(root);
                }
            }
            // A missing page is an error here, because it hides objects that must stay.
            let download = |pages: &mut Vec<Object>| folder.download_objects(pages);
            index::collect(&folder.local, &kept, &mut self.kept_objects, download)?;
            collect_stored(folder, &self.stored, &retired, &mut self.retired_objects)?;
        }
        Ok(())
    }

    /// Decides whether to keep a backup. Must be called from the newest to the oldest.
    fn should_keep(&mut self, folder: &Folder<'_>, root: &Manifest) -> Result<bool, Error> {
        let is_old = root.time_ms <= self.cutoff_ms;
        if self.complete >= COMPLETE_MIN && (self.covers_period || !is_old) {
            return Ok(!is_old);
        }
        let mut objects = HashSet::new();
        collect_stored(folder, &self.stored, std::slice::from_ref(root), &mut objects)?;
        if objects.is_subset(&self.stored) {
            self.complete += 1;
            self.covers_period |= is_old;
        } else {
            self.incomplete.push(root.number);
        }
        Ok(true)
    }

    /// Adds what interrupted runs have left, and returns their journals.
    fn read_journals(&mut self, folder: &Folder<'_>) -> Result<Vec<PathBuf>, Error> {
        let names = folder.list(JOURNALS)?.into_iter().filter(|it| it.0.parse::<u64>().is_ok());
        let paths = Vec::from_iter(names.map(|(name, _)| folder.dir.join(JOURNALS).join(name)));
        folder.download(&paths)?;
        for path in &paths {
            // A run that did not finish its journal has deleted nothing.
            let objects = serde_json::from_slice(&fs::read(path).map_err(Error::io(path))?);
            self.retired_objects.extend::<Vec<Object>>(objects.unwrap_or_default());
        }
        Ok(paths)
    }
}

/// As [`index::collect`], without looking below the pages that the remote lacks.
fn collect_stored(
    folder: &Folder<'_>,
    stored: &HashSet<Object>,
    roots: &[Manifest],
    listed: &mut HashSet<Object>,
) -> Result<(), Error> {
    index::collect(&folder.local, roots, listed, |pages| {
        pages.retain(|page| stored.contains(page));
        folder.download_objects(pages)
    })
}
