//! Lets a sandbox begin again in a `--dir` whose first start was interrupted.
//!
//! During the first start, a locked marker file lists what the folder held before. If a later start
//! finds the marker unlocked, it moves everything else aside. It deletes nothing, because the user
//! may have added files since.

use loadgen_common::Failure;
use std::fs::{self, File, TryLockError};
use std::io::{self, Seek};
use std::path::{Path, PathBuf};

const MARKER: &str = "first-start.json";
/// What a deployment creates first, and the folders that it fills.
const OWN_NAMES: [&str; 4] = ["site-1.toml", "certs", "channels", "data"];
const SET_ASIDE: &str = "interrupted-";

/// A first start that is under way.
pub(super) struct FirstStart {
    dir: PathBuf,
    _lock: File,
}

impl FirstStart {
    /// Prepares a folder in which no sandbox has ever been ready.
    pub(super) fn claim(dir: &Path) -> Result<Self, Failure> {
        let (marker, shown) = (dir.join(MARKER), dir.display());
        if let Some(name) = own_name(dir).filter(|_| !marker.exists()) {
            let text =
                format_args!("{shown} has {name}, but no sandbox to resume: use an empty --dir");
            return Err(Failure::usage(text));
        }
        let failed = |error| Failure::environment(format_args!("cannot use {shown}: {error}"));
        fs::create_dir_all(dir).map_err(failed)?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let mut lock = options.open(&marker).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                failed(io::Error::other("another sandbox is starting in it"))
            }
            TryLockError::Error(error) => failed(error),
        })?;
        prepare(dir, &mut lock).map_err(failed)?;
        Ok(Self { dir: dir.to_owned(), _lock: lock })
    }

    /// Ends the first start, once the sandbox can resume. Its files are never moved from then on.
    pub(super) fn finish(dir: &Path) {
        // Later starts find no marker.
        drop(fs::remove_file(dir.join(MARKER)));
    }
}

impl Drop for FirstStart {
    /// A start that has created nothing leaves no marker, which would claim a later deployment.
    fn drop(&mut self) {
        if own_name(&self.dir).is_none() {
            Self::finish(&self.dir);
        }
    }
}

fn own_name(dir: &Path) -> Option<&'static str> {
    OWN_NAMES.into_iter().find(|name| dir.join(name).exists())
}

fn prepare(dir: &Path, marker: &mut File) -> io::Result<()> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    // Nothing is created until the list is complete.
    let Ok(before) = serde_json::from_reader::<_, Vec<String>>(io::BufReader::new(&*marker)) else {
        marker.set_len(0)?;
        marker.rewind()?;
        let names = Vec::from_iter(names.iter().map(|name| name.to_string_lossy()));
        return Ok(serde_json::to_writer(marker, &names)?);
    };
    names.retain(|name| {
        let name = name.to_string_lossy();
        !name.starts_with(SET_ASIDE) && !before.iter().any(|it| *it == name)
    });
    if names.is_empty() {
        return Ok(());
    }
    let aside = (1..).map(|n| dir.join(format!("{SET_ASIDE}{n}"))).find(|it| !it.exists());
    let aside = aside.expect("a folder has few entries");
    fs::create_dir(&aside)?;
    names.iter().try_for_each(|name| fs::rename(dir.join(name), aside.join(name)))?;
    let shown = aside.display();
    println!("The first start was interrupted. Beginning again; you can delete {shown}.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> String {
        let names =
            fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
        Vec::from_iter(std::collections::BTreeSet::from_iter(names)).join(" ")
    }

    #[test]
    fn an_interrupted_start_is_set_aside_and_no_file_of_the_user_is_lost() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        let write = |name: &str| fs::write(dir.join(name), "text").unwrap();
        write("notes");
        for _ in 0..2 {
            let interrupted = FirstStart::claim(dir).unwrap();
            ["site-1.toml", "added-later"].into_iter().for_each(write);
            let second = FirstStart::claim(dir).err().unwrap();
            assert!(second.message.contains("another sandbox"), "{}", second.message);
            drop(interrupted);
        }
        drop(FirstStart::claim(dir).unwrap());
        assert_eq!(names(dir), "interrupted-1 interrupted-2 notes");
        assert_eq!(names(&dir.join("interrupted-2")), "added-later site-1.toml");
    }

    #[test]
    fn another_deployment_is_left_alone() {
        for name in ["site-1.toml", "data"] {
            let dir = tempfile::tempdir().unwrap();
            // This start fails before it has created anything.
            drop(FirstStart::claim(dir.path()).unwrap());
            fs::write(dir.path().join(name), "").unwrap();
            assert!(FirstStart::claim(dir.path()).is_err());
            assert_eq!(names(dir.path()), name);
        }
    }
}
