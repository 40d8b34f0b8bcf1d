//! The folder of a deployment. A temporary one is removed with the deployment.

use loadgen_common::Failure;
use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

const NAMES_MAX: u32 = 100;

#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    temporary: bool,
}

impl Folder {
    pub(super) fn new(wanted: Option<PathBuf>) -> Result<Self, Failure> {
        match wanted {
            Some(path) => Ok(Self { path, temporary: false }),
            None => Self::temporary_in(&std::env::temp_dir()),
        }
    }

    /// Always creates a new folder, so that cleanup never removes an existing one.
    fn temporary_in(parent: &Path) -> Result<Self, Failure> {
        let process = std::process::id();
        let name = |attempt: u32| match attempt {
            0 => format!("payswitch-demo-{process}"),
            _ => format!("payswitch-demo-{process}-{attempt}"),
        };
        let mut last_error = Error::from(ErrorKind::AlreadyExists);
        for path in (0..NAMES_MAX).map(|attempt| parent.join(name(attempt))) {
            match std::fs::create_dir(&path) {
                Ok(()) => return Ok(Self { path, temporary: true }),
                Err(error) => last_error = error,
            }
            if last_error.kind() != ErrorKind::AlreadyExists {
                break;
            }
        }
        let parent = parent.display();
        Err(Failure::environment(format_args!("cannot make a folder in {parent}: {last_error}")))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.temporary {
            // Best effort: `drop` cannot report an error.
            drop(std::fs::remove_dir_all(&self.path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_temporary_folder_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let entries = || std::fs::read_dir(dir.path()).unwrap().count();
        let first = Folder::temporary_in(dir.path()).unwrap();
        std::fs::write(first.path().join("file"), "x").unwrap();
        let second = Folder::temporary_in(dir.path()).unwrap();
        assert_ne!(first.path(), second.path());
        drop(second);
        assert!(first.path().join("file").exists());
        drop(first);
        assert_eq!(entries(), 0);
        let explicit = dir.path().join("asked");
        std::fs::create_dir(&explicit).unwrap();
        drop(Folder::new(Some(explicit)).unwrap());
        assert_eq!(entries(), 1);
        assert!(Folder::temporary_in(&dir.path().join("none")).is_err());
    }
}
