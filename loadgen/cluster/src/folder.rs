//! The folder of a deployment. A temporary one is removed with the deployment.

use loadgen_common::Failure;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

#[derive(Debug)]
pub(super) enum Folder {
    Kept(PathBuf),
    Temporary(TempDir),
}

impl Folder {
    pub(super) fn new(wanted: Option<PathBuf>) -> Result<Self, Failure> {
        match wanted {
            Some(path) => Ok(Self::Kept(path)),
            None => Self::temporary_in(&std::env::temp_dir()),
        }
    }

    fn temporary_in(parent: &Path) -> Result<Self, Failure> {
        TempDir::with_prefix_in("payswitch-demo-", parent)
            .map(Self::Temporary)
            .map_err(|error| Failure::environment(format_args!("cannot make a folder: {error}")))
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Kept(path) => path,
            Self::Temporary(dir) => dir.path(),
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
