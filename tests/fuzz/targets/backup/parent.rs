//! Stubs for the included files' parent module, since the real one needs the whole worker.

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::Path;

#[derive(Debug)]
pub struct Error(String);

impl Error {
    pub fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::damaged(path, error)
    }

    pub fn unavailable(why: impl Display) -> Self {
        Self(why.to_string())
    }

    pub fn damaged(path: &Path, why: impl Display) -> Self {
        Self(format!("{}: {why}", path.display()))
    }

    pub fn mismatch(path: &Path, why: impl Display) -> Self {
        Self::damaged(path, why)
    }
}

pub fn file_names(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = fs::read_dir(dir).map_err(Error::io(dir))?;
    Ok(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect())
}

pub fn crash_point() -> Result<(), Error> {
    panic!("reading a backup must not change it")
}

pub fn write_file(_: &Path, _: &[u8]) -> Result<(), Error> {
    crash_point()
}

pub fn remove_file(_: &Path) -> Result<(), Error> {
    crash_point()
}

pub fn sync(_: &Path) -> Result<(), Error> {
    crash_point()
}

pub fn lock(_: &Path) -> Result<File, Error> {
    panic!("readers take no lock")
}
