//! The directory of the books: which files there are, and how they come and go.
//!
//! At no moment does a seal stand beside other bytes than it signs, or beside none: it is written
//! after its file, and removed before it.

use crate::format::{Data, Index};
use crate::{Day, Error, FileName, Growing, Part};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The books in one directory. Clones share what they know of the files' footers.
#[derive(Clone)]
pub struct Books(Arc<Shared>);

struct Shared {
    dir: PathBuf,
    footers: Mutex<BTreeMap<FileName, Arc<Stored>>>,
}

/// A file of one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its name.
    pub name: FileName,
    /// Whether it has a seal. It is listed even if only the seal is left.
    pub sealed: bool,
}

/// One version of one file.
pub(crate) struct Stored {
    pub(crate) name: FileName,
    pub(crate) index: Index,
    path: PathBuf,
    version: Version,
}

/// Inode, length and time of the last change.
type Version = (u64, u64, i64, i64);

impl Books {
    /// Books that exist.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let books = Self(Arc::new(Shared { dir: dir.into(), footers: Mutex::default() }));
        let lines = books.lines_dir();
        fs::read_dir(&lines).map_err(Error::io(&lines))?;
        Ok(books)
    }

    /// For the one writer: makes the directory, or clears away what a crash left half done.
    pub fn create(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let dir = dir.into();
        let lines = dir.join(LINES);
        make_dir(&lines)?;
        let books = Self::open(dir)?;
        for name in names(&lines)?.iter().filter(|name| is_temporary(name)) {
            fs::remove_dir_all(lines.join(name)).map_err(Error::io(&lines.join(name)))?;
        }
        for day in books.days()?.into_iter().map(|day| books.day_dir(day)) {
            for name in names(&day)?.iter().filter(|name| is_temporary(name)) {
                remove_file(&day.join(name))?;
            }
        }
        Ok(books)
    }

    /// The directory that holds `lines/`.
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// Where a file lies.
    pub fn path(&self, name: FileName) -> PathBuf {
        self.lines_dir().join(name.to_string())
    }

    /// The UTC days that have a directory, oldest first.
    pub fn days(&self) -> Result<Vec<Day>, Error> {
        let names = names(&self.lines_dir())?;
        Ok(names.iter().filter_map(|name| name.strip_prefix("day=")?.parse().ok()).collect())
    }

    /// The files of a day, by shard and part.
    pub fn files(&self, day: Day) -> Result<Vec<Listed>, Error> {
        Ok(self.listing(day)?.unwrap_or_default())
    }

    /// A name that no file with filled-in lines has yet.
    pub fn next_fill(&self, day: Day, shard: u16) -> Result<FileName, Error> {
        let counts = self.files(day)?.into_iter().filter_map(|file| match file.name.part {
            Part::Fill(count) if file.name.shard == shard => Some(count),
            _ => None,
        });
        Ok(FileName { day, shard, part: Part::Fill(counts.max().unwrap_or(0) + 1) })
    }

    /// Writes a file without a seal, in place of any file of that name.
    pub fn write(&self, growing: &Growing) -> Result<(), Error> {
        self.write_encoded(growing.name(), &growing.encode())
    }

    /// As [`Self::write`], with the bytes of [`Growing::encode`].
    pub fn write_encoded(&self, name: FileName, bytes: &[u8]) -> Result<(), Error> {
        make_dir(&self.day_dir(name.day))?;
        remove_file(&self.seal_path(name))?;
        let path = self.path(name);
        write_atomically(&path, bytes).map_err(Error::io(&path))
    }

    /// All lines of a file. Its checksums are checked, and its seal is not.
    pub fn read(&self, name: FileName) -> Result<Growing, Error> {
        Growing::read(name, &Data::in_memory(&self.path(name), self.bytes(name)?.into()))
    }

    /// Removes a file and its seal, if they are there.
    pub fn remove(&self, name: FileName) -> Result<(), Error> {
        remove_file(&self.seal_path(name))?;
        remove_file(&self.path(name))
    }

    /// Deletes the days before this one, and names them. A reader sees a day whole or not at all.
    pub fn delete_before(&self, first_kept: Day) -> Result<Vec<Day>, Error> {
        let mut days = self.days()?;
        days.retain(|day| *day < first_kept);
        let note = || days.last().map_or(Ok(()), |last| self.note_dropped(*last));
        // A full disk may have room for the note only afterwards.
        let noted = note();
        for dir in days.iter().map(|day| self.day_dir(*day)) {
            let aside = temporary(&dir);
            let delete = || {
                // What an earlier failure left would be in the way.
                if aside.exists() {
                    fs::remove_dir_all(&aside)?;
                }
                fs::rename(&dir, &aside)?;
                sync_parent(&dir)?;
                fs::remove_dir_all(&aside)
            };
            delete().map_err(Error::io(&dir))?;
        }
        self.footers().retain(|name, _| name.day >= first_kept);
        noted.or_else(|_| note())?;
        Ok(days)
    }

    /// Notes that lines of this day are deleted or left out, so that it never passes for empty.
    pub fn note_dropped(&self, day: Day) -> Result<(), Error> {
        if self.kept_from()? > Some(day) {
            return Ok(());
        }
        let (path, text) = (self.dir().join(KEPT_FROM), format!("{}\n", day.plus(1)));
        write_atomically(&path, text.as_bytes()).map_err(Error::io(&path))
    }

    /// Call this before the writer adds a file to a day. If the day was dropped, its new directory
    /// is marked, so that it does not pass for a whole day that operators have copied back.
    pub fn mark_if_dropped(&self, day: Day) -> Result<(), Error> {
        let dir = self.day_dir(day);
        if dir.is_dir() || self.kept_from()? <= Some(day) {
            return Ok(());
        }
        let aside = temporary(&dir);
        make_dir(&aside)?;
        let marked = write_atomically(&aside.join(PARTIAL), b"");
        marked
            .and_then(|()| fs::rename(&aside, &dir))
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

    /// `None`: the day has no directory.
    pub(crate) fn listing(&self, day: Day) -> Result<Option<Vec<Listed>>, Error> {
        let names = match names(&self.day_dir(day)) {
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
        Ok(Some(files.into_iter().map(|(name, sealed)| Listed { name, sealed }).collect()))
    }

    /// The file as it is now.
    pub(crate) fn stored(&self, name: FileName) -> Result<Arc<Stored>, Error> {
        let now = fs::metadata(self.path(name)).map_err(|error| self.absent(name, error))?;
        match self.known(name, version(&now)) {
            Some(stored) => Ok(stored),
            None => self.opened(name).map(|(stored, _)| stored),
        }
    }

    /// The file as it is now, and its bytes, which stay even if it is replaced.
    pub(crate) fn opened(&self, name: FileName) -> Result<(Arc<Stored>, Data), Error> {
        let path = self.path(name);
        let (data, version) = open(&path).map_err(|error| self.absent(name, error))?;
        if let Some(stored) = self.known(name, version) {
            return Ok((stored, data));
        }
        let stored = Arc::new(Stored { name, index: Index::read(&data, name)?, path, version });
        let mut footers = self.footers();
        footers.insert(name, Arc::clone(&stored));
        if footers.len() > FOOTERS_MAX {
            // The oldest day goes: most questions are about the newest.
            footers.pop_first();
        }
        Ok((stored, data))
    }

    /// All bytes of a file.
    pub(crate) fn bytes(&self, name: FileName) -> Result<Vec<u8>, Error> {
        fs::read(self.path(name)).map_err(|error| self.absent(name, error))
    }

    /// The files of a day and shard whose footers were read before. There may be others.
    pub(crate) fn seen(&self, day: Day, shard: u16) -> Vec<Arc<Stored>> {
        let name = |part| FileName { day, shard, part };
        let all = name(Part::Fill(0))..=name(Part::Block(u64::MAX));
        self.footers().range(all).map(|(_, stored)| Arc::clone(stored)).collect()
    }

    pub(crate) fn day_dir(&self, day: Day) -> PathBuf {
        self.lines_dir().join(format!("day={day}"))
    }

    pub(crate) fn seal_path(&self, name: FileName) -> PathBuf {
        self.day_dir(name.day).join(format!("_{}.jws", name.file()))
    }

    fn lines_dir(&self) -> PathBuf {
        self.0.dir.join(LINES)
    }

    fn known(&self, name: FileName, version: Version) -> Option<Arc<Stored>> {
        self.footers().get(&name).filter(|stored| stored.version == version).cloned()
    }

    /// Tells why a file that was listed cannot be opened.
    fn absent(&self, name: FileName, error: io::Error) -> Error {
        let file = self.path(name);
        match error.kind() {
            ErrorKind::NotFound if self.seal_path(name).exists() => Error::Missing { file },
            ErrorKind::NotFound => Error::Changed { file },
            _ => Error::Io { file, source: error },
        }
    }

    fn footers(&self) -> MutexGuard<'_, BTreeMap<FileName, Arc<Stored>>> {
        // Entries are whole and are checked before use, whatever thread has panicked.
        self.0.footers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stored {
    /// The bytes that the index describes.
    pub(crate) fn open(&self) -> Result<Data, Error> {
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
    let aside = temporary(path);
    let write = || {
        let (mut file, mut unsynced) = (File::create(&aside)?, 0);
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
        fs::rename(&aside, path)?;
        sync_parent(path)
    };
    // On a full disk the space matters more than why it cannot be given back.
    write().inspect_err(|_| drop(fs::remove_file(&aside)))
}

/// Makes a directory and those above it, durably.
pub(crate) fn make_dir(dir: &Path) -> Result<(), Error> {
    if dir.as_os_str().is_empty() || dir.is_dir() {
        return Ok(());
    }
    dir.parent().map_or(Ok(()), make_dir)?;
    fs::create_dir(dir).and_then(|()| sync_parent(dir)).map_err(Error::io(dir))
}

/// The entries of a directory, sorted.
pub(crate) fn names(dir: &Path) -> Result<BTreeSet<String>, Error> {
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

fn open(path: &Path) -> io::Result<(Data, Version)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    Ok((Data::on_disk(path, file, metadata.len()), version(&metadata)))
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

const LINES: &str = "lines";
const KEPT_FROM: &str = "kept-from";
const PARTIAL: &str = "_partial";
const SYNC_BYTES: usize = 1 << 20;
/// The footers of a billion lines: 18 KB for a full file, 150 MB in all.
const FOOTERS_MAX: usize = 8_192;
