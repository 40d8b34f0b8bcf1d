//! Off-site storage (docs/operate/offsite-backup.md). It has a folder for each backup directory,
//! with the same layout. Folders share nothing, so sites that upload at once never conflict.

mod fetch;
mod prune;
mod superseded;

use std::collections::{BTreeMap, HashSet};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

pub use fetch::{Selection, fetch};
pub use prune::{Pruned, prune};

use super::Error;
use super::manifest::{Manifest, Object, Sha};
use super::repository::{Repository, Store, manifest_number};
use super::tail::{self, TAILS, Tail};

/// The operation of a [`Remote::transfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Store the files at the remote. Some may be there already.
    Upload,
    /// Replace the local files. Those that the remote lacks may be skipped.
    Download,
    /// Delete them at the remote. Some may be gone already.
    Delete,
}

/// Off-site storage. `dir` is the local directory that corresponds to a folder.
pub trait Remote {
    /// Acts on these files below `dir`, in any order.
    ///
    /// # Errors
    /// The transfer failed. Any of the files may be unchanged or incomplete.
    fn transfer(
        &self,
        action: Action,
        folder: &str,
        dir: &Path,
        files: &[PathBuf],
    ) -> Result<(), Error>;

    /// The names of the folders.
    ///
    /// # Errors
    /// The remote did not return a complete list.
    fn folders(&self, dir: &Path) -> Result<Vec<String>, Error>;

    /// All files below the subdirectory `part` of a folder, with their lengths.
    ///
    /// # Errors
    /// The remote did not return a complete list.
    fn list(&self, folder: &str, dir: &Path, part: &str) -> Result<Vec<(String, u64)>, Error>;
}

/// Returns all folders, newest first, or just the folder `only`.
///
/// # Errors
/// No folder matches. That includes a `--ship` program (the operator's transfer command) that can
/// only upload: it lists nothing, so the caller stops before asking it to download or delete.
pub fn folders(remote: &dyn Remote, dir: &Path, only: Option<&str>) -> Result<Vec<String>, Error> {
    let mut names = remote.folders(dir)?;
    let only = only.map(|name| name.trim_end_matches('/'));
    let is_plain = |name: &str| !name.is_empty() && !name.starts_with('.') && !name.contains('/');
    names.retain(|name| is_plain(name) && only.is_none_or(|only| only == name));
    names.sort_unstable_by(|a, b| b.cmp(a));
    if names.is_empty() {
        return Err(Error::unavailable(format_args!(
            "the remote lists no folder{}: check its bucket and password, and that the --ship \
             program can list (docs/operate/offsite-backup.md)",
            only.map(|name| format!(" {name}")).unwrap_or_default()
        )));
    }
    Ok(names)
}

/// Lists a folder's objects (the backups' data files). An incomplete one has the wrong length, so
/// it matches no manifest.
pub(super) fn stored_objects(
    remote: &dyn Remote,
    folder: &str,
    dir: &Path,
) -> Result<HashSet<Object>, Error> {
    let object = |(path, bytes): (String, u64)| {
        let (prefix, name) = path.split_once('/')?;
        let sha256 = Sha::parse(name).filter(|_| name.get(..2) == Some(prefix))?;
        Some(Object { sha256, bytes })
    };
    Ok(remote.list(folder, dir, "objects")?.into_iter().filter_map(object).collect())
}

/// A remote folder, and the directory that receives its files.
struct Folder<'a> {
    remote: &'a dyn Remote,
    name: String,
    dir: PathBuf,
    local: Repository,
}

impl<'a> Folder<'a> {
    fn new(remote: &'a dyn Remote, name: &str, dir: PathBuf) -> Result<Self, Error> {
        // Private, because the files hold payment data.
        for part in ["manifests", "objects", TAILS].map(|name| dir.join(name)) {
            DirBuilder::new().recursive(true).mode(0o750).create(part).map_err(Error::io(&dir))?;
        }
        Ok(Self { remote, name: name.to_owned(), local: Repository::reader(&dir), dir })
    }

    fn list(&self, part: &str) -> Result<Vec<(String, u64)>, Error> {
        self.remote.list(&self.name, &self.dir, part)
    }

    fn transfer(&self, action: Action, files: &[PathBuf]) -> Result<(), Error> {
        self.remote.transfer(action, &self.name, &self.dir, files)
    }

    fn download(&self, files: &[PathBuf]) -> Result<(), Error> {
        self.transfer(Action::Download, files)?;
        let missing = files.iter().find(|file| !file.exists());
        missing.map_or(Ok(()), |file| Err(Error::damaged(file, "is missing at the remote")))
    }

    /// Downloads the objects that are missing or incomplete locally.
    fn download_objects(&self, objects: &[Object]) -> Result<(), Error> {
        let lacking = |object: &Object| {
            let path = self.local.object_path(object);
            (!path.metadata().is_ok_and(|file| file.len() == object.bytes)).then_some(path)
        };
        self.download(&Vec::from_iter(objects.iter().filter_map(lacking)))
    }

    /// The length of each manifest, by number.
    fn manifests(&self) -> Result<BTreeMap<u64, u64>, Error> {
        let numbered = |(name, bytes): (String, u64)| Some((manifest_number(&name)?, bytes));
        Ok(self.list("manifests")?.into_iter().filter_map(numbered).collect())
    }

    fn root(&self, number: u64) -> Result<Manifest, Error> {
        let path = self.local.manifest_path(number);
        if !path.exists() {
            self.download(&[path])?;
        }
        self.local.root(number)
    }

    /// Returns the tails that `manifest` already includes, and the later ones. Unless `is_strict`,
    /// a corrupt tail counts as included if its name places it before the manifest's end, as in a
    /// restore.
    fn tails(&self, manifest: &Manifest, is_strict: bool) -> Result<[Vec<PathBuf>; 2], Error> {
        let listed = self.list(TAILS)?;
        let mut all = Vec::from_iter(listed.iter().filter_map(|(name, _)| tail::progress(name)));
        all.sort_unstable();
        let mut covered = all.partition_point(|progress| *progress <= manifest.progress());
        let mut all = Vec::from_iter(all.into_iter().map(|it| tail::path(&self.dir, it)));
        // A tail's name is only the sum of its shards' positions. A tail written during the full
        // backup can have a lower sum and still be ahead in some shard.
        while let Some(last) = all[..covered].last() {
            self.download(std::slice::from_ref(last))?;
            match Tail::open(last) {
                Ok((_, tail)) if !manifest.covers(&tail) => covered -= 1,
                Err(error) if is_strict => return Err(error),
                _ => break,
            }
        }
        let later = all.split_off(covered);
        Ok([all, later])
    }
}
