//! Downloads what one restore needs: a manifest, the files (*objects*) that it lists, and the
//! *tails* (files with the log's later blocks). The remote has a *folder* for each backup
//! directory. A manifest's *root* is its own file, without the index pages that it refers to.

use std::collections::HashSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{Folder, Remote, folders, superseded};
use crate::backup::manifest::Manifest;
use crate::backup::repository::Repository;
use crate::backup::restore::choose_manifest;
use crate::backup::tail::{self, TAILS, TailChain};
use crate::backup::{Error, index, require_empty, write_file};

/// Marks a directory whose content a download may replace.
const MARKER: &str = ".fetched";
/// The batch size when downloading tails up to a given time, which their names do not show.
const TAILS_PER_STEP: usize = 64;

/// Which backup to download. By default, the one that reaches furthest.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection<'a> {
    /// The cluster's ID.
    pub cluster: u64,
    /// The remote folder.
    pub folder: Option<&'a str>,
    /// The sequence number of the manifest.
    pub number: Option<u64>,
    /// The time to reach, Unix milliseconds.
    pub until_ms: Option<u64>,
}

impl Selection<'_> {
    fn is_reached(&self, head: &Manifest) -> bool {
        self.until_ms.is_some_and(|until_ms| head.time_ms >= until_ms)
    }
}

/// A folder's backup, of which the manifest's root and the tails were downloaded.
struct Candidate<'a> {
    folder: &'a Folder<'a>,
    root: Manifest,
    /// How far its tails reach without a gap.
    head: Manifest,
    /// The [`Manifest::progress`] (total block count) of its last tail, which may follow a gap.
    listed_progress: u64,
}

/// Replaces the backup in `dir`, and returns its folder. `report` gets a line about each folder.
///
/// # Errors
/// Any unreadable folder is an error, since it could be the best. A retry keeps the objects.
pub fn fetch(
    remote: &dyn Remote,
    dir: &Path,
    wanted: Selection<'_>,
    report: &mut dyn FnMut(&str),
) -> Result<String, Error> {
    if !dir.join(MARKER).exists() {
        require_empty(dir)?;
        write_file(&dir.join(MARKER), b"")?;
    }
    let (repository, scratch) = (Repository::writer(dir)?, dir.join(".folders"));
    remove_dir(&scratch)?;
    let open = |name: String| Folder::new(remote, &name, scratch.join(&name));
    let all = folders(remote, dir, wanted.folder)?.into_iter().map(open);
    let (all, mut candidates) = (all.collect::<Result<Vec<_>, _>>()?, Vec::new());
    for folder @ Folder { name, .. } in &all {
        match find_root(folder, wanted)? {
            Ok(root) => {
                let [_, tails] = folder.tails(&root, false)?;
                let head = download_tails(folder, &root, &tails, wanted)?;
                let listed = tails.last().and_then(|it| tail::progress(it.file_name()?.to_str()?));
                report(&format!("{name} reaches {}", books::rfc3339(head.time_ms, 0)));
                candidates.push(Candidate {
                    folder,
                    root,
                    head,
                    listed_progress: listed.unwrap_or(0),
                });
            }
            Err(why) => report(&format!("{name} {why}")),
        }
    }
    let best = best(candidates, wanted, dir)?;
    if all.len() > 1 && !wanted.is_reached(&best.head) {
        superseded::check(best.folder, &best.head, &all, wanted.number.is_some())?;
    }
    let name = best.install(dir)?;
    remove_dir(&scratch)?;
    repository.prune()?;
    Ok(name)
}

fn best<'a>(
    mut candidates: Vec<Candidate<'a>>,
    wanted: Selection<'_>,
    dir: &Path,
) -> Result<Candidate<'a>, Error> {
    // Log positions order the copies of one log, regardless of the sites' clocks. Of the copies
    // that reach the wanted time, the shortest overshoots it least.
    candidates.sort_by_key(|Candidate { head, .. }| {
        let is_reached = wanted.is_reached(head);
        let progress = if is_reached { u64::MAX - head.progress() } else { head.progress() };
        (is_reached, head.origin.newest_restore, progress, head.time_ms)
    });
    let none = || Error::mismatch(dir, "no remote folder has a matching backup");
    let best = candidates.pop().ok_or_else(none)?;
    let has_more = |other: &&Candidate<'_>| {
        other.head.origin.newest_restore == best.head.origin.newest_restore
            && other.listed_progress > best.head.progress()
    };
    match candidates.iter().find(has_more).filter(|_| !wanted.is_reached(&best.head)) {
        None => Ok(best),
        Some(other) => Err(Error::mismatch(
            Path::new(&other.folder.name),
            format_args!(
                "has newer tails, but after a missing or corrupt one. Retry, or accept their loss \
                 with --folder {}",
                best.folder.name
            ),
        )),
    }
}

/// The inner error says why the folder does not qualify.
fn find_root(
    folder: &Folder<'_>,
    wanted: Selection<'_>,
) -> Result<Result<Manifest, String>, Error> {
    let mut numbers = Vec::from_iter(folder.manifests()?.into_keys());
    numbers.retain(|number| wanted.number.is_none_or(|wanted| wanted == *number));
    let Some(number) = choose_manifest(&numbers, wanted.until_ms, |number| folder.root(number))?
    else {
        return Ok(Err("has no such backup".into()));
    };
    let root = folder.root(number)?;
    let time = books::rfc3339(root.time_ms, 0);
    Ok(if root.origin.cluster != format!("{:016x}", wanted.cluster) {
        Err(format!("has a backup of another cluster, {}, from {time}", root.origin.cluster))
    } else if wanted.until_ms.is_some_and(|until_ms| until_ms < root.time_ms) {
        Err(format!("begins at {time}"))
    } else {
        Ok(root)
    })
}

/// Downloads the tails, and returns the position that they reach.
fn download_tails(
    folder: &Folder<'_>,
    root: &Manifest,
    tails: &[PathBuf],
    wanted: Selection<'_>,
) -> Result<Manifest, Error> {
    let (mut head, mut last) = (root.head(), None);
    for step in tails.chunks(wanted.until_ms.map_or(usize::MAX, |_| TAILS_PER_STEP)) {
        let downloaded = folder.download(step);
        let mut chain = TailChain::find(&folder.dir, &head, wanted.until_ms)?;
        (head, last) = (chain.head, chain.files.pop().or(last));
        if wanted.is_reached(&head) {
            // A restore without `--until` must end here too.
            for file in step.iter().filter(|it| Some(*it) > last.as_ref() && it.exists()) {
                fs::remove_file(file).map_err(Error::io(file))?;
            }
            break;
        }
        downloaded.map_err(|cause| Error::Gap { cause: cause.into(), until_ms: head.time_ms })?;
    }
    Ok(head)
}

impl Candidate<'_> {
    /// The manifest comes last, so that an interrupted download cannot be restored.
    fn install(self, dir: &Path) -> Result<String, Error> {
        let (from, number) = (self.folder, self.root.number);
        ["manifests", TAILS].into_iter().try_for_each(|name| remove_dir(&dir.join(name)))?;
        let (to, mut objects) = (Folder::new(from.remote, &from.name, dir.into())?, HashSet::new());
        index::collect(&to.local, &[self.root], &mut objects, |pages| to.download_objects(pages))?;
        to.download_objects(&Vec::from_iter(objects))?;
        fs::rename(from.dir.join(TAILS), dir.join(TAILS))
            .and_then(|()| {
                fs::rename(from.local.manifest_path(number), to.local.manifest_path(number))
            })
            .map_err(Error::io(dir))?;
        Ok(from.name.clone())
    }
}

fn remove_dir(dir: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::io(dir)),
    }
}
