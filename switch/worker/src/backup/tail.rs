//! Tails: the files of a continuous backup. Each has the blocks (Raft entries) that all shards
//! committed in one period.
//!
//! A tail is a series of compressed objects, each preceded by its SHA-256 and its length (u32,
//! little endian). The last is a manifest without checkpoints, rows or books. The file is named by
//! [`Manifest::progress`], the total block count, so names sort in log order whatever the clock
//! does.
//!
//! A tail continues from a log position, not from a particular full backup. So tails and full
//! backups can be written independently.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::manifest::{Manifest, Object, Sha};
use super::repository::{OBJECT_BYTES_MAX, Store, compress, decompress};
use super::{Error, crash_point, file_names, remove_file, sync};

pub(super) const TAILS: &str = "tails";
const HEADER_BYTES: u64 = 36;
const OBJECTS_MAX: usize = 1 << 16;

pub(super) struct Tail {
    path: PathBuf,
    file: File,
    /// The objects, each with the file offset of its content.
    objects: RefCell<Vec<(Object, u64)>>,
}

impl Tail {
    /// Begins a tail, replacing an unfinished one.
    pub(super) fn create(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(TAILS).join(".next.tmp");
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        Ok(Self { file: file.map_err(Error::io(&path))?, path, objects: RefCell::default() })
    }

    pub(super) fn commit(self, dir: &Path, manifest: &Manifest) -> Result<(), Error> {
        self.put(&manifest.encode().map_err(Error::unavailable)?)?;
        self.file.sync_all().map_err(Error::io(&self.path))?;
        crash_point()?;
        fs::rename(&self.path, path(dir, manifest.progress())).map_err(Error::io(&self.path))?;
        sync(&dir.join(TAILS))
    }

    pub(super) fn open(path: &Path) -> Result<(Self, Manifest), Error> {
        let file = File::open(path).map_err(Error::io(path))?;
        let objects = list_objects(&file).map_err(Error::io(path))?;
        let (last, _) = *objects.last().ok_or_else(|| Error::damaged(path, "is incomplete"))?;
        let tail = Self { path: path.to_owned(), file, objects: objects.into() };
        let manifest = Manifest::decode(&tail.get(&last)?);
        Ok((tail, manifest.map_err(|why| Error::damaged(path, why))?))
    }

    fn compressed(&self, object: &Object) -> Result<Vec<u8>, Error> {
        let found = self.objects.borrow().iter().find(|(it, _)| it == object).copied();
        let corrupt = || Error::damaged(&self.path, "does not match its checksum");
        let (_, offset) = found.ok_or_else(corrupt)?;
        let mut bytes = vec![0; object.bytes as usize];
        self.file.read_exact_at(&mut bytes, offset).map_err(Error::io(&self.path))?;
        if Sha::of(&bytes) == object.sha256 { Ok(bytes) } else { Err(corrupt()) }
    }
}

impl Store for Tail {
    fn put(&self, content: &[u8]) -> Result<Object, Error> {
        crash_point()?;
        let (object, bytes) = compress(content).map_err(Error::io(&self.path))?;
        for part in [&object.sha256.0[..], &(object.bytes as u32).to_le_bytes(), &bytes] {
            (&self.file).write_all(part).map_err(Error::io(&self.path))?;
        }
        let mut objects = self.objects.borrow_mut();
        let end = objects.last().map_or(0, |(last, offset)| offset + last.bytes);
        objects.push((object, end + HEADER_BYTES));
        Ok(object)
    }

    fn get(&self, object: &Object) -> Result<Vec<u8>, Error> {
        let content =
            decompress(&self.compressed(object)?).inspect(|it| crate::progress::add(it.len()));
        content.ok_or_else(|| Error::damaged(&self.path, "cannot be decompressed"))
    }

    fn object_path(&self, _: &Object) -> PathBuf {
        self.path.clone()
    }
}

/// Lists the objects with their offsets, or none unless they fill the file exactly.
fn list_objects(file: &File) -> std::io::Result<Vec<(Object, u64)>> {
    let (end, mut offset, mut objects) = (file.metadata()?.len(), 0, Vec::new());
    while offset + HEADER_BYTES <= end && objects.len() < OBJECTS_MAX {
        let mut header = [0; HEADER_BYTES as usize];
        file.read_exact_at(&mut header, offset)?;
        let [sha256 @ .., a, b, c, d] = header;
        let bytes = u64::from(u32::from_le_bytes([a, b, c, d]));
        if bytes > OBJECT_BYTES_MAX as u64 {
            break;
        }
        objects.push((Object { sha256: Sha(sha256), bytes }, offset + HEADER_BYTES));
        offset += HEADER_BYTES + bytes;
    }
    Ok(if offset == end { objects } else { Vec::new() })
}

pub(super) fn path(dir: &Path, progress: u64) -> PathBuf {
    dir.join(format!("{TAILS}/{progress:020}"))
}

pub(super) fn progress(name: &str) -> Option<u64> {
    name.parse().ok().filter(|_| name.len() == 20)
}

/// Splits the tails into those whose blocks `manifest` already includes, and the later ones.
fn split(dir: &Path, manifest: &Manifest) -> Result<(Vec<u64>, Vec<u64>), Error> {
    let mut all =
        Vec::from_iter(file_names(&dir.join(TAILS))?.iter().filter_map(|it| progress(it)));
    let behind = all.partition_point(|progress| *progress <= manifest.progress());
    // A tail taken at about the same time as `manifest` may have less progress in total, yet be
    // ahead in some shards. Such a tail counts as later.
    let overlaps = |progress: &&u64| {
        Tail::open(&path(dir, **progress)).is_ok_and(|(_, tail)| !manifest.covers(&tail))
    };
    let overlapping = all[..behind].iter().rev().take_while(overlaps).count();
    let later = all.split_off(behind - overlapping);
    Ok((all, later))
}

/// Deletes the tails that `manifest` covers.
pub(super) fn prune(dir: &Path, manifest: &Manifest) -> Result<(), Error> {
    split(dir, manifest)?.0.into_iter().try_for_each(|progress| remove_file(&path(dir, progress)))
}

/// The intact tails that continue a backup.
pub(super) struct TailChain {
    pub(super) files: Vec<PathBuf>,
    /// See [`Manifest::head`].
    pub(super) head: Manifest,
    /// Why a later tail cannot be used.
    pub(super) gap: Option<Error>,
}

impl TailChain {
    /// Follows the tails until they include everything before `until_ms`, or else to their end.
    pub(super) fn find(dir: &Path, base: &Manifest, until_ms: Option<u64>) -> Result<Self, Error> {
        let mut chain = Self { files: Vec::new(), head: base.head(), gap: None };
        for progress in split(dir, base)?.1 {
            if until_ms.is_some_and(|until_ms| chain.head.time_ms >= until_ms) {
                break;
            }
            match chain.extend(path(dir, progress)) {
                // A restarted writer bridges a gap with a longer tail.
                Ok(()) => chain.gap = None,
                Err(error) => chain.gap = chain.gap.or(Some(error)),
            }
        }
        Ok(chain)
    }

    fn extend(&mut self, path: PathBuf) -> Result<(), Error> {
        let (tail, next) = Tail::open(&path)?;
        if next.origin != self.head.origin || next.shards.len() != self.head.shards.len() {
            return Err(Error::mismatch(&path, "belongs to another log"));
        }
        let mut shards = self.head.shards.iter().zip(&next.shards);
        if shards.any(|(reached, next)| reached.end.index < next.base.index) {
            return Err(Error::damaged(&path, "follows a missing file of the continuous backup"));
        }
        next.objects().try_for_each(|object| tail.compressed(object).map(drop))?;
        self.head = self.head.merged(&next);
        self.files.push(path);
        Ok(())
    }
}
