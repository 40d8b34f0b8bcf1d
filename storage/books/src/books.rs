//! The books' directory: lists, writes and deletes the Parquet files.
//!
//! A seal is a finished file's signature. It is written after its file and removed before it, so it
//! never exists without the exact bytes that it signs.

use crate::format::{FileData, Index};
use crate::{Day, Error, FileName, GrowingFile, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The books in one directory. Clones share a cache of the files' footers.
#[derive(Clone)]
pub struct Books(Arc<Shared>);

struct Shared {
    dir: PathBuf,
    footers: Mutex<BTreeMap<FileName, Arc<StoredFile>>>,
}

/// An entry in the listing of a day's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedFile {
    /// The file's name.
    pub name: FileName,
    /// Whether the file has a seal. The file is listed even if only its seal is left.
    pub sealed: bool,
}

/// The cached footer of one version of a file.
pub(crate) struct StoredFile {
    pub(crate) name: FileName,
    pub(crate) index: Index,
    path: PathBuf,
    version: Version,
}

/// A file's inode, length and modification time (seconds and nanoseconds).
type Version = (u64, u64, i64, i64);

impl Books {
    /// Opens existing books.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let books = Self(Arc::new(Shared { dir: dir.into(), footers: Mutex::default() }));
        let records = books.records_dir();
        fs::read_dir(&records).map_err(Error::io(&records))?;
        Ok(books)
    }

    /// Opens the books for their only writer. Creates the directory, or cleans up after a crash.
    pub fn create(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let dir = dir.into();
        let records = dir.join(RECORDS_DIR);
        make_dir(&records)?;
        let books = Self::open(dir)?;
        for name in list_dir(&records)?.iter().filter(|name| is_temporary(name)) {
            fs::remove_dir_all(records.join(name)).map_err(Error::io(&records.join(name)))?;
        }
        for day in books.days()?.into_iter().map(|day| books.day_dir(day)) {
            for name in list_dir(&day)?.iter().filter(|name| is_temporary(name)) {
                remove_file(&day.join(name))?;
            }
        }
        Ok(books)
    }

    /// The directory that holds `lines/`.
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Returns the path of a file.
    pub fn path(&self, name: FileName) -> PathBuf {
        self.records_dir().join(name.to_string())
    }

    /// The UTC days that have a directory, oldest first.
    pub fn days(&self) -> Result<Vec<Day>, Error> {
        let names = list_dir(&self.records_dir())?;
        Ok(names.iter().filter_map(|name| name.strip_prefix("day=")?.parse().ok()).collect())
    }

    /// The files of a day, by shard and part.
    pub fn files(&self, day: Day) -> Result<Vec<ListedFile>, Error> {
        Ok(self.listing(day)?.unwrap_or_default())
    }

    /// Returns the next unused name for a file of backfilled records.
    pub fn next_backfill(&self, day: Day, shard: u16) -> Result<FileName, Error> {
        let counts = self.files(day)?.into_iter().filter_map(|file| match file.name.part {
            Part::Backfill(count) if file.name.shard == shard => Some(count),
            _ => None,
        });
        Ok(FileName { day, shard, part: Part::Backfill(counts.max().unwrap_or(0) + 1) })
    }

    /// Writes a file without a seal, replacing any file of that name.
    pub fn write(&self, growing: &GrowingFile) -> Result<(), Error> {
        self.write_encoded(growing.name(), &growing.encode())
    }

    /// As [`Self::write`], with the bytes of [`GrowingFile::encode`].
    pub fn write_encoded(&self, name: FileName, bytes: &[u8]) -> Result<(), Error> {
        make_dir(&self.day_dir(name.day))?;
        remove_file(&self.seal_path(name))?;
        let path = self.path(name);
        write_atomically(&path, bytes).map_err(Error::io(&path))
    }

    /// Reads all records of a file. Verifies its checksums, but not its seal.
    pub fn read(&self, name: FileName) -> Result<GrowingFile, Error> {
        GrowingFile::read(
            name,
            &FileData::in_memory(&self.path(name), self.read_bytes(name)?.into()),
        )
    }

    /// Removes a file and its seal, if they are there.
    pub fn remove(&self, name: FileName) -> Result<(), Error> {
        remove_file(&self.seal_path(name))?;
        remove_file(&self.path(name))
    }

    /// Deletes and returns the days before `first_kept`. Each day disappears atomically.
    pub fn delete_before(&self, first_kept: Day) -> Result<Vec<Day>, Error> {
        let mut days = self.days()?;
        days.retain(|day| *day < first_kept);
        let mark = || days.last().map_or(Ok(()), |last| self.note_dropped(*last));
        // A full disk may have space for the marker file only after the deletion.
        let marked = mark();
        for dir in days.iter().map(|day| self.day_dir(*day)) {
            let temp = temporary(&dir);
            let delete = || {
                // Leftovers from an earlier failure would block the rename.
                if temp.exists() {
                    fs::remove_dir_all(&temp)?;
                }
                fs::rename(&dir, &temp)?;
                sync_parent(&dir)?;
                fs::remove_dir_all(&temp)
            };
            delete().map_err(Error::io(&dir))?;
        }
        self.footers().retain(|name, _| name.day >= first_kept);
        marked.or_else(|_| mark())?;
        Ok(days)
    }

    /// Notes that this day's records were deleted or skipped, so it is not mistaken for empty.
    pub fn note_dropped(&self, day: Day) -> Result<(), Error> {
        if self.kept_from()? > Some(day) {
            return Ok(());
        }
        let (path, text) = (self.dir().join(KEPT_FROM), format!("{}\n", day.plus(1)));
        write_atomically(&path, text.as_bytes()).map_err(Error::io(&path))
    }

    /// Call this before the writer adds a file to a day. If the day was dropped, its new directory
    /// is marked, so that it is not mistaken for a complete day that operators have copied back.
    pub fn mark_if_dropped(&self, day: Day) -> Result<(), Error> {
        let dir = self.day_dir(day);
        if dir.is_dir() || self.kept_from()? <= Some(day) {
            return Ok(());
        }
        let temp = temporary(&dir);
        make_dir(&temp)?;
        let marked = write_atomically(&temp.join(PARTIAL), b"");
        marked
            .and_then(|()| fs::rename(&temp, &dir))
            .and_then(|()| sync_parent(&dir))
            .map_err(Error::io(&dir))
    }

    /// Whether a dropped day was copied back.
    pub(crate) fn is_restored(&self, day: Day) -> bool {
        let dir = self.day_dir(day);
        dir.is_dir() && matches!(dir.join(PARTIAL).try_exists(), Ok(false))
    }

    /// The day after the last one that was dropped, if any was.
    pub fn kept_from(&self) -> Result<Option<Day>, Error> {
        let path = self.dir().join(KEPT_FROM);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.map_err(Error::io(&path))?,
        };
        text.trim().parse().map(Some).map_err(|cause| Error::damaged(&path, cause))
    }

    /// Lists a day's files, or returns `None` if the day has no directory.
    pub(crate) fn listing(&self, day: Day) -> Result<Option<Vec<ListedFile>>, Error> {
        let names = match list_dir(&self.day_dir(day)) {
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(None);
            }
            names => names?,
        };
        let mut files = BTreeMap::new();
        for name in &names {
            let sealed = name.strip_prefix('_').and_then(|name| name.strip_suffix(".jws"));
            if let Some(file) = FileName::parse(day, sealed.unwrap_or(name)) {
                *files.entry(file).or_insert(false) |= sealed.is_some();
            }
        }
        Ok(Some(files.into_iter().map(|(name, sealed)| ListedFile { name, sealed }).collect()))
    }

    /// Returns the footer of the file's current version.
    pub(crate) fn stored(&self, name: FileName) -> Result<Arc<StoredFile>, Error> {
        let metadata =
            fs::metadata(self.path(name)).map_err(|error| self.open_error(name, error))?;
        match self.cached(name, version(&metadata)) {
            Some(stored) => Ok(stored),
            None => self.open_file(name).map(|(stored, _)| stored),
        }
    }

    /// Opens the file's current version, which stays readable even if the file is replaced.
    pub(crate) fn open_file(&self, name: FileName) -> Result<(Arc<StoredFile>, FileData), Error> {
        let path = self.path(name);
        let (data, version) = open(&path).map_err(|error| self.open_error(name, error))?;
        if let Some(stored) = self.cached(name, version) {
            return Ok((stored, data));
        }
        let stored = Arc::new(StoredFile { name, index: Index::read(&data, name)?, path, version });
        let mut footers = self.footers();
        footers.insert(name, Arc::clone(&stored));
        if footers.len() > FOOTERS_MAX {
            // Evict from the oldest day, because most queries are about the newest.
            footers.pop_first();
        }
        Ok((stored, data))
    }

    pub(crate) fn read_bytes(&self, name: FileName) -> Result<Vec<u8>, Error> {
        fs::read(self.path(name)).map_err(|error| self.open_error(name, error))
    }

    /// Returns the files of a day and shard whose footers are cached. There may be others.
    pub(crate) fn cached_files(&self, day: Day, shard: u16) -> Vec<Arc<StoredFile>> {
        let name = |part| FileName { day, shard, part };
        let all = name(Part::Backfill(0))..=name(Part::Block(u64::MAX));
        self.footers().range(all).map(|(_, stored)| Arc::clone(stored)).collect()
    }

    pub(crate) fn day_dir(&self, day: Day) -> PathBuf {
        self.records_dir().join(format!("day={day}"))
    }

    pub(crate) fn seal_path(&self, name: FileName) -> PathBuf {
        self.day_dir(name.day).join(format!("_{}.jws", name.file()))
    }

    fn records_dir(&self) -> PathBuf {
        self.0.dir.join(RECORDS_DIR)
    }

    fn cached(&self, name: FileName, version: Version) -> Option<Arc<StoredFile>> {
        self.footers().get(&name).filter(|stored| stored.version == version).cloned()
    }

    /// Returns the error for a listed file that cannot be opened.
    fn open_error(&self, name: FileName, error: io::Error) -> Error {
        let file = self.path(name);
        match error.kind() {
            ErrorKind::NotFound if self.seal_path(name).exists() => Error::Missing { file },
            ErrorKind::NotFound => Error::Changed { file },
            _ => Error::Io { file, source: error },
        }
    }

    fn footers(&self) -> MutexGuard<'_, BTreeMap<FileName, Arc<StoredFile>>> {
        // Poisoning is harmless: entries are inserted whole, and are validated before use.
        self.0.footers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoredFile {
    /// Opens the file. Fails if it is no longer the version that the index describes.
    pub(crate) fn open(&self) -> Result<FileData, Error> {
        match open(&self.path) {
            Ok((data, version)) if version == self.version => Ok(data),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::io(&self.path)(error)),
            _ => Err(Error::Changed { file: self.path.clone() }),
        }
    }
}

/// Replaces a file so that a crash leaves the old or the new one. Meanwhile there is `.NAME.tmp`,
/// which readers of Parquet skip.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_parts_atomically(path, &[bytes])
}

/// As [`write_atomically`], with the concatenation of these parts.
pub fn write_parts_atomically(path: &Path, parts: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let temp = temporary(path);
    let write = || {
        let (mut file, mut unsynced) = (File::create(&temp)?, 0);
        for part in parts.iter().flat_map(|part| part.as_ref().chunks(SYNC_BYTES)) {
            file.write_all(part)?;
            unsynced += part.len();
            // One large flush would hold up the log, which may share the disk.
            if unsynced >= SYNC_BYTES {
                file.sync_data()?;
                storage::pace::transferred(std::mem::take(&mut unsynced));
            }
        }
        file.sync_data()?;
        fs::rename(&temp, path)?;
        sync_parent(path)
    };
    // Free the space, in case the disk is full. A failure of this cleanup is ignored.
    write().inspect_err(|_| drop(fs::remove_file(&temp)))
}

/// Durably creates a directory and its parents.
pub(crate) fn make_dir(dir: &Path) -> Result<(), Error> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), make_dir)?;
    fs::create_dir(dir).and_then(|()| sync_parent(dir)).map_err(Error::io(dir))
}

/// The entries of a directory, sorted.
pub(crate) fn list_dir(dir: &Path) -> Result<BTreeSet<String>, Error> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
    fs::read_dir(dir).and_then(|entries| entries.map(name).collect()).map_err(Error::io(dir))
}

fn remove_file(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(path)).map_err(Error::io(path)),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

fn open(path: &Path) -> io::Result<(FileData, Version)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    Ok((FileData::on_disk(path, file, metadata.len()), version(&metadata)))
}

fn version(file: &Metadata) -> Version {
    (file.ino(), file.len(), file.mtime(), file.mtime_nsec())
}

fn temporary(path: &Path) -> PathBuf {
    path.with_file_name(format!(".{}.tmp", path.file_name().unwrap_or_default().display()))
}

fn is_temporary(name: &str) -> bool {
    name.starts_with('.') && name.ends_with(".tmp")
}

const RECORDS_DIR: &str = "lines";
const KEPT_FROM: &str = "kept-from";
const PARTIAL: &str = "_partial";
const SYNC_BYTES: usize = 1 << 20;
/// The cache's capacity, enough for a billion records: 18 KB per full file, 150 MB in all.
const FOOTERS_MAX: usize = 8_192;
