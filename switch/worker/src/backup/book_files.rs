//! Backs up the books' files, because their tags (merchants' labels on payments) and audit trail
//! are not in the history.
//!
//! `state/` is omitted. Without it, a restored site checks the files against its payments, seals
//! (signs) those that were still growing, and backfills the remaining records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path};

use storage::disk::make_dir;

use super::manifest::{BookFile, FileVersion};
use super::repository::{OBJECT_BYTES, Repository, Store};
use super::{Error, crash_point, file_names, growing, sync};

/// The paths to copy, in order. The last two describe the others, and the site updates them first.
/// Copying them last ensures that they are no older than the files that they describe.
const COPIED_PATHS: [&str; 6] =
    ["lines", "lost", "changes", "statements", "receipt-keys.json", "kept-from"];
/// The audit trail grows at its end, so only its last part is stored again.
const APPENDED_PART_BYTES: usize = OBJECT_BYTES / 64;

type Files = BTreeMap<String, BookFile>;

/// Copies the files that differ from those of the previous backup, and returns all files.
pub(super) fn copy(repository: &Repository, dir: &Path, previous: &Files) -> Result<Files, Error> {
    let mut files = Files::new();
    let mut pending: Vec<String> = COPIED_PATHS.iter().rev().map(ToString::to_string).collect();
    while let Some(name) = pending.pop() {
        let path = dir.join(&name);
        let is_optional = !name.contains('/') || name.ends_with(".jws");
        let metadata = match path.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound && is_optional => continue,
            metadata => metadata.map_err(Error::io(&path))?,
        };
        if metadata.is_dir() {
            pending.extend(entries(&path)?.iter().map(|entry| format!("{name}/{entry}")));
        } else if metadata.is_file() {
            let version = version(&metadata);
            let file = match previous.get(&name) {
                // Reuse an unchanged file's copy, unless it was stored as increments (batches of
                // records) and the file has since been sealed. The seal signs the exact bytes,
                // which increments do not preserve.
                Some(known)
                    if known.version == version
                        && !(known.increments.is_some() && growing::is_sealed(&path)) =>
                {
                    known.clone()
                }
                known => copy_file(repository, &name, &path, version, known)?,
            };
            files.insert(name, file);
        }
    }
    // Drop the seal of each file that changed after it was copied (tags were added), or was stored
    // as increments: the seal would not match the copy. A restored site seals the copy again.
    let is_exact = |name: &str, copy: &BookFile| {
        copy.increments.is_none()
            && dir.join(name).metadata().is_ok_and(|it| version(&it) == copy.version)
    };
    let changed = files.iter().filter(|(name, copy)| !is_exact(name, copy));
    let changed = changed.filter_map(|(name, _)| name.rsplit_once('/'));
    for seal in Vec::from_iter(changed.map(|(day, file)| format!("{day}/_{file}.jws"))) {
        files.remove(&seal);
    }
    Ok(files)
}

fn version(file: &std::fs::Metadata) -> FileVersion {
    (file.len(), file.mtime(), file.mtime_nsec())
}

/// Lists `dir`, without temporary files and seals whose file appeared too late to be listed.
fn entries(dir: &Path) -> Result<Vec<String>, Error> {
    let all = BTreeSet::from_iter(file_names(dir)?);
    let is_copied = |name: &&String| {
        let sealed = name.strip_prefix('_').and_then(|name| name.strip_suffix(".jws"));
        !name.starts_with('.') && sealed.is_none_or(|file| all.contains(file))
    };
    Ok(all.iter().filter(is_copied).cloned().collect())
}

fn copy_file(
    repository: &Repository,
    name: &str,
    path: &Path,
    version: FileVersion,
    known: Option<&BookFile>,
) -> Result<BookFile, Error> {
    if let Some(file) = growing::read(name, path) {
        let (parts, increments) = growing::copy(repository, &file, known)?;
        return Ok(BookFile { version, parts, increments: Some(increments) });
    }
    known.into_iter().for_each(|known| repository.allow_reuse(&known.parts));
    let part_bytes = if name.starts_with("changes/") { APPENDED_PART_BYTES } else { OBJECT_BYTES };
    let file = File::open(path).map_err(Error::io(path))?;
    let (mut parts, mut buffer) = (Vec::new(), Vec::new());
    while (&file).take(part_bytes as u64).read_to_end(&mut buffer).map_err(Error::io(path))? > 0 {
        repository.flush(&mut buffer, &mut parts)?;
    }
    Ok(BookFile { version, parts, increments: None })
}

/// Whether a path in a manifest stays inside the books' directory.
pub(super) fn is_inside(name: &str) -> bool {
    Path::new(name).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Writes the files durably.
pub(super) fn load(repository: &Repository, files: &Files, dir: &Path) -> Result<(), Error> {
    for (name, BookFile { parts, increments, .. }) in files {
        let path = dir.join(name);
        let parent = path.parent().unwrap_or(dir);
        crash_point()?;
        make_dir(parent).map_err(Error::io(parent))?;
        let mut file = File::create_new(&path).map_err(Error::io(&path))?;
        if increments.is_some() {
            file.write_all(&growing::join(repository, name, parts)?).map_err(Error::io(&path))?;
        } else {
            for part in parts {
                file.write_all(&repository.get(part)?).map_err(Error::io(&path))?;
            }
        }
        file.sync_all().map_err(Error::io(&path))?;
        sync(parent)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn temporary_files_and_seals_without_their_file_are_not_copied() {
        let dir = tempfile::tempdir().unwrap();
        for name in [".draft", "_late.jws", "_sealed.jws", "growing", "sealed"] {
            std::fs::write(dir.path().join(name), b"").unwrap();
        }
        assert_eq!(super::entries(dir.path()).unwrap(), ["_sealed.jws", "growing", "sealed"]);
    }

    #[test]
    fn a_file_is_read_again_only_if_its_length_or_time_has_changed() {
        use super::{File, Files, Repository, Store, copy};
        use std::time::{Duration, UNIX_EPOCH};

        let dir = tempfile::tempdir().unwrap();
        let repository = Repository::writer(dir.path()).unwrap();
        let (path, mut files) = (dir.path().join("kept-from"), Files::new());
        for (content, second, stored) in
            [("a", 1, "a"), ("b", 1, "a"), ("c", 2, "c"), ("dd", 2, "dd")]
        {
            std::fs::write(&path, content).unwrap();
            let modified = UNIX_EPOCH + Duration::from_secs(second);
            File::open(&path).unwrap().set_modified(modified).unwrap();
            files = copy(&repository, dir.path(), &files).unwrap();
            assert_eq!(repository.get(&files["kept-from"].parts[0]).unwrap(), stored.as_bytes());
        }
    }
}
