//! Uploads ("ships") the files that the off-site copy lacks, in a safe order: first a backup's data
//! files (*objects*), then the *manifest* that lists them. *Tails*, with later log blocks, follow.

use std::collections::{BTreeSet, HashSet};
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::manifest::{Manifest, Object};
use super::offsite::{Action, Remote, stored_objects};
use super::repository::{Repository, Store, manifest_number};
use super::tail::TailChain;
use super::{Error, write_file};

const STATE_FILE: &str = "shipped";
const DAY_MS: u64 = 24 * 3600 * 1000;
/// The time span of the tails in one upload, which bounds the work that a failure repeats.
const STEP_MS: u64 = 20_000;

#[derive(Serialize, Deserialize)]
struct State {
    /// The remote folder. Each directory has its own, because all number their manifests from 1.
    folder: String,
    /// The number and end positions of the last full backup that was uploaded completely.
    head: Option<Manifest>,
    /// The number of an earlier manifest whose presence on the remote could not be checked yet. The
    /// next successful listing must show it, or the manifest of `head` if this is `None`.
    unconfirmed: Option<u64>,
}

impl State {
    fn load(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(STATE_FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.map_err(Error::io(&path))?)
                .map_err(|_| Error::mismatch(&path, "is corrupt: delete it to begin a new copy")),
        }
    }

    /// Whether `next` may be uploaded to this folder. A folder holds the backups of only one log,
    /// and its newest manifest must have the highest number.
    fn accepts(&self, next: &Manifest) -> bool {
        self.head
            .as_ref()
            .is_none_or(|head| head.origin == next.origin && head.number <= next.number)
    }

    fn save(&self, dir: &Path) -> Result<(), Error> {
        write_file(&dir.join(STATE_FILE), &serde_json::to_vec(self).map_err(Error::unavailable)?)
    }
}

/// Whether an off-site copy of `dir` was begun.
pub fn is_shipped(dir: &Path) -> bool {
    dir.join(STATE_FILE).exists()
}

/// Uploads a full backup, and returns its remote folder. A new copy goes to `new_folder`. If the
/// remote has lost the previous backup, this calls `on_loss`, and then replaces the lost objects.
///
/// # Errors
/// [`Error`]. The next call repeats what may be missing.
pub fn ship(
    dir: &Path,
    number: u64,
    remote: &dyn Remote,
    new_folder: &str,
    on_loss: &dyn Fn(&str),
) -> Result<String, Error> {
    // The lock keeps other backups from pruning the files.
    let repository = Repository::writer(dir)?;
    let manifest = repository.manifest(number)?;
    let state = State::load(dir)?.filter(|state| state.accepts(&manifest));
    let mut state =
        state.unwrap_or(State { folder: new_folder.into(), head: None, unconfirmed: None });
    if state.head.is_none() {
        state.save(dir)?;
    }
    // A deleted manifest's number may be reused, so the times must match too.
    let load = |head: &Manifest| {
        repository.manifest(head.number).ok().filter(|it| it.time_ms == head.time_ms)
    };
    let previous = state.head.as_ref().and_then(load);
    let stored = match &previous {
        Some(it) if it.time_ms / DAY_MS == manifest.time_ms / DAY_MS => {
            it.objects().copied().collect()
        }
        None if state.head.is_none() => HashSet::new(),
        // Each day's first upload replaces the objects that the remote has lost. An upload program
        // that cannot list gets all objects.
        _ => stored_objects(remote, &state.folder, dir).unwrap_or_default(),
    };
    if !stored.is_empty()
        && previous.iter().flat_map(Manifest::objects).any(|it| !stored.contains(it))
    {
        on_loss(&state.folder);
    }
    let upload = |files: &[_]| remote.transfer(Action::Upload, &state.folder, dir, files);
    let missing = |stored: HashSet<Object>| {
        let objects = manifest.objects().filter(|object| !stored.contains(object));
        Vec::from_iter(BTreeSet::from_iter(objects.map(|object| repository.object_path(object))))
    };
    upload(&missing(stored))?;
    upload(&[repository.manifest_path(number)])?;
    if let Some(earlier) = state.unconfirmed.or(state.head.as_ref().map(|head| head.number)) {
        // An upload program that cannot list files looks like an empty remote. So the listing is
        // trusted only if it shows the manifest that has just been uploaded.
        let listed = remote.list(&state.folder, dir, "manifests").unwrap_or_default();
        let has = |number| listed.iter().any(|(name, _)| manifest_number(name) == Some(number));
        state.unconfirmed = (!has(number)).then_some(earlier);
        if has(number) && !has(earlier) {
            on_loss(&state.folder);
            upload(&missing(stored_objects(remote, &state.folder, dir)?))?;
        }
    }
    state.head = Some(manifest.head());
    state.save(dir)?;
    Ok(state.folder)
}

/// Uploads the tails that continue the remote's last full backup.
#[derive(Default)]
pub(super) struct TailShipper {
    /// The remote folder, and the log positions up to which it is complete. This is not saved, so a
    /// new process uploads the last few minutes again.
    reached: Option<(String, Manifest)>,
}

impl TailShipper {
    pub(super) fn ship(
        &mut self,
        dir: &Path,
        remote: &dyn Remote,
        target: Option<&Manifest>,
    ) -> Result<(), Error> {
        let waiting = || Error::unavailable("waiting for a full backup to be shipped");
        let Some(State { folder, head: Some(full), .. }) = State::load(dir)? else {
            return Err(waiting());
        };
        let base = match &self.reached {
            Some((known, head)) if *known == folder => full.merged(head),
            _ => full,
        };
        let (folder, reached) = self.reached.insert((folder, base));
        loop {
            let TailChain { files, head, .. } =
                TailChain::find(dir, reached, Some(reached.time_ms + STEP_MS))?;
            if files.is_empty() {
                let is_complete =
                    target.is_none_or(|target| head.origin == target.origin && head.covers(target));
                return if is_complete { Ok(()) } else { Err(waiting()) };
            }
            remote.transfer(Action::Upload, folder, dir, &files)?;
            *reached = head;
        }
    }
}
