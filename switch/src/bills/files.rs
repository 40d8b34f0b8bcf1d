//! File helpers for `bills/`. Bills name payers, so other users cannot read them. Files that root
//! writes are given to the folder's owner, so that scheduled runs can still use them.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use tempfile::NamedTempFile;

pub(super) const DRAFT: &str = ".draft-";

/// Makes a folder with its parents.
pub(super) fn make_folder(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), make_folder)?;
    match DirBuilder::new().mode(0o750).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| inherit_owner(&File::open(path)?, &path.join(".."))),
    }
}

/// Locks an account's folder until the result is dropped, or returns `None` if it is locked.
pub(super) fn try_lock(folder: &Path) -> io::Result<Option<File>> {
    let file = File::open(folder)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// The names in a folder. A missing folder has none.
pub(super) fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = if_exists(fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Turns a "not found" error into `None`.
pub(super) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Creates a temporary file that disappears unless it is [published](publish).
pub(super) fn draft(folder: &Path) -> io::Result<NamedTempFile> {
    let mode = Permissions::from_mode(0o640);
    let draft = tempfile::Builder::new().prefix(DRAFT).permissions(mode).tempfile_in(folder)?;
    inherit_owner(draft.as_file(), folder)?;
    Ok(draft)
}

/// Durably renames a draft to `path`.
pub(super) fn publish(draft: NamedTempFile, path: &Path) -> io::Result<()> {
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Removes the drafts of a process that was killed.
pub(super) fn remove_drafts(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(DRAFT) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn inherit_owner(file: &File, folder: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let folder = fs::metadata(folder)?;
    fchown(file, Some(folder.uid()), Some(folder.gid()))
}

/// Atomically replaces the file at `path`, using a temporary file in `drafts`.
pub(super) fn replace(drafts: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), make_folder)?;
    let mut draft = draft(drafts)?;
    draft.write_all(bytes)?;
    publish(draft, path)
}
