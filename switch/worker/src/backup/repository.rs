//! A directory of backups. Each is a *manifest* and the files (*objects*) that it lists.
//!
//! | path | content |
//! |---|---|
//! | `objects/XX/SHA256` | zstd files, named by their hash and never changed |
//! | `manifests/NUMBER.json` | one for each backup, written after its objects |
//! | `tails/` | the blocks after the last few backups |
//! | `shipped` | how far the off-site copy reaches |
//! | `.fetched` | marks a download, which the next one may replace |
//! | `cache/` | makes the next backup smaller; a restore does not read it |

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use super::manifest::{Manifest, Object, Sha};
use super::{Error, file_names, index, remove_file, sync, write_file};
use crate::progress;

pub(super) const MANIFESTS_KEPT: usize = if cfg!(test) { 3 } else { 48 };
/// How many of the newest manifests also keep their tails.
const KEPT_WITH_TAILS: usize = 3;
/// Uncompressed size at which an object is written. Tests need several objects from little data.
pub(super) const OBJECT_BYTES: usize = if cfg!(test) { 2 << 10 } else { 16 << 20 };
/// The limit for an object, whose last item may take it beyond `OBJECT_BYTES`.
pub(super) const OBJECT_BYTES_MAX: usize = OBJECT_BYTES + 2 * storage::BATCH_BYTES_LIMIT;
const MANIFEST_BYTES_MAX: u64 = 4 << 30;
const ZSTD_LEVEL: i32 = 1;
/// Begins a zstd frame of eight bytes that decoders skip.
const SKIPPED_FRAME: [u8; 8] = [0x50, 0x2a, 0x4d, 0x18, 8, 0, 0, 0];

pub(super) trait Store {
    fn put(&self, content: &[u8]) -> Result<Object, Error>;
    fn get(&self, object: &Object) -> Result<Vec<u8>, Error>;
    fn object_path(&self, object: &Object) -> PathBuf;
}

pub(super) struct Repository {
    dir: PathBuf,
    /// The size of the objects that this process has added.
    added_bytes: Cell<u64>,
    /// See [`Self::begin`].
    salt: u64,
    /// Objects of the previous backup, by the hash of their content.
    reusable: RefCell<HashMap<Sha, Object>>,
    _lock: Option<File>,
}

impl Repository {
    /// Readers take no lock: the medium may be read-only, and a backup must not wait for them.
    pub(super) fn reader(dir: &Path) -> Self {
        let (added, reusable) = Default::default();
        Self { dir: dir.to_owned(), added_bytes: added, salt: 0, reusable, _lock: None }
    }

    pub(super) fn writer(dir: &Path) -> Result<Self, Error> {
        // Private, because the objects hold payment data.
        for part in ["objects", "manifests"].map(|name| dir.join(name)) {
            DirBuilder::new().recursive(true).mode(0o750).create(part).map_err(Error::io(dir))?;
        }
        storage::disk::make_dir(dir).map_err(Error::io(dir))?;
        sync(dir)?;
        Ok(Self { _lock: Some(super::lock(dir)?), ..Self::reader(dir) })
    }

    /// Begins a backup. Its number is appended to each new object, and so changes its hash. A name
    /// that one backup has dropped thus never returns, even if the content does. Pruning a remote
    /// relies on that.
    pub(super) fn begin(&mut self, number: u64) {
        self.salt = number;
    }

    /// Lets [`Store::put`] return these objects, **which the previous backup must list**.
    pub(super) fn allow_reuse(&self, objects: &[Object]) {
        let by_content = |object: &Object| Some((Sha::of(&self.get(object).ok()?), *object));
        self.reusable.borrow_mut().extend(objects.iter().filter_map(by_content));
    }

    pub(super) fn added_bytes(&self) -> u64 {
        self.added_bytes.get()
    }

    pub(super) fn manifest_path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("manifests/{number:010}.json"))
    }

    pub(super) fn cache_path(&self, shard: u16) -> PathBuf {
        self.dir.join(format!("cache/{shard:03}"))
    }

    /// Stores and empties a buffer, unless it is empty.
    pub(super) fn flush(&self, buffer: &mut Vec<u8>, list: &mut Vec<Object>) -> Result<(), Error> {
        if !buffer.is_empty() {
            list.push(self.put(buffer)?);
            buffer.clear();
        }
        Ok(())
    }

    fn compressed(&self, object: &Object) -> Result<Vec<u8>, Error> {
        let bytes = read_from_disk(&self.object_path(object), OBJECT_BYTES_MAX as u64)?;
        if Sha::of(&bytes) != object.sha256 {
            return Err(self.damaged(object, "does not match its checksum"));
        }
        Ok(bytes)
    }

    pub(super) fn damaged(&self, object: &Object, why: impl std::fmt::Display) -> Error {
        Error::damaged(&self.object_path(object), why)
    }

    /// Checks that every object exists with its length, without reading it.
    pub(super) fn check_complete(&self, manifest: &Manifest) -> Result<(), Error> {
        for object in manifest.objects() {
            let path = self.object_path(object);
            let found = fs::metadata(&path).map_err(|error| unreadable(&path, error))?.len();
            if found != object.bytes {
                let why = format!("has {found} bytes instead of {}", object.bytes);
                return Err(Error::damaged(&path, why));
            }
        }
        Ok(())
    }

    /// Returns the sequence numbers of the manifests, ascending.
    pub(super) fn manifest_numbers(&self) -> Result<Vec<u64>, Error> {
        Ok(file_names(&self.dir.join("manifests"))?
            .iter()
            .filter_map(|it| manifest_number(it))
            .collect())
    }

    pub(super) fn manifest(&self, number: u64) -> Result<Manifest, Error> {
        index::unpack(self, self.root(number)?)
    }

    /// A manifest without the content of its index.
    pub(super) fn root(&self, number: u64) -> Result<Manifest, Error> {
        let path = self.manifest_path(number);
        let bytes = read_from_disk(&path, MANIFEST_BYTES_MAX)?;
        let manifest = Manifest::decode(&bytes).map_err(|why| Error::damaged(&path, why))?;
        if manifest.number != number {
            return Err(Error::damaged(
                &path,
                format_args!("contains a different backup, {}", manifest.number),
            ));
        }
        Ok(manifest)
    }

    /// Completes a backup.
    pub(super) fn commit(&self, manifest: &Manifest) -> Result<(), Error> {
        let root = index::pack(self, manifest, index::PAGE_ENTRIES)?;
        sync(&self.dir.join("objects"))?;
        let bytes = root.encode().map_err(Error::unavailable)?;
        write_file(&self.manifest_path(manifest.number), &bytes)?;
        self.manifest(manifest.number).map(drop)
    }

    /// Deletes the oldest manifests and tails, and then the objects that no manifest lists.
    pub(super) fn prune(&self) -> Result<(), Error> {
        let numbers = self.manifest_numbers()?;
        let (old, kept) = numbers.split_at(numbers.len().saturating_sub(MANIFESTS_KEPT));
        old.iter().try_for_each(|number| remove_file(&self.manifest_path(*number)))?;
        sync(&self.dir.join("manifests"))?;
        if let Some(number) = kept.iter().nth_back(KEPT_WITH_TAILS - 1) {
            super::tail::prune(&self.dir, &self.root(*number)?)?;
        }
        let mut listed = HashSet::new();
        for number in kept {
            index::collect(self, &[self.root(*number)?], &mut listed, |_| Ok(()))?;
        }
        let used = listed.into_iter().map(|object| object.sha256).collect();
        let objects = self.dir.join("objects");
        let dirs = file_names(&objects)?.into_iter().filter(|name| name.len() == 2);
        for dir in dirs.map(|name| objects.join(name)) {
            let unused = file_names(&dir)?.into_iter().filter(|name| is_garbage(name, &used));
            unused.map(|name| dir.join(name)).try_for_each(|path| remove_file(&path))?;
        }
        Ok(())
    }
}

impl Store for Repository {
    /// Stores content durably, and reads it back.
    fn put(&self, content: &[u8]) -> Result<Object, Error> {
        progress::add(content.len());
        if let Some(object) = self.reusable.borrow().get(&Sha::of(content)) {
            return Ok(*object);
        }
        let mut bytes = zstd::bulk::compress(content, ZSTD_LEVEL).map_err(Error::io(&self.dir))?;
        bytes.extend([SKIPPED_FRAME, self.salt.to_le_bytes()].as_flattened());
        let object = Object { sha256: Sha::of(&bytes), bytes: bytes.len() as u64 };
        let path = self.object_path(&object);
        if self.compressed(&object).is_ok() {
            // The object exists, but the backup that wrote it may have been killed before syncing
            // its directory.
            path.parent().map_or(Ok(()), sync)?;
            return Ok(object);
        }
        write_file(&path, &bytes)?;
        self.compressed(&object)?;
        self.added_bytes.set(self.added_bytes.get() + object.bytes);
        Ok(object)
    }

    fn get(&self, object: &Object) -> Result<Vec<u8>, Error> {
        let content = decompress(&self.compressed(object)?).inspect(|it| progress::add(it.len()));
        content.ok_or_else(|| self.damaged(object, "cannot be decompressed"))
    }

    fn object_path(&self, object: &Object) -> PathBuf {
        let name = object.sha256.to_string();
        self.dir.join("objects").join(&name[..2]).join(&name)
    }
}

pub(super) fn manifest_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".json")?.parse().ok()?;
    (name == format!("{number:010}.json")).then_some(number)
}

pub(super) fn compress(content: &[u8]) -> io::Result<(Object, Vec<u8>)> {
    let bytes = zstd::bulk::compress(content, ZSTD_LEVEL)?;
    Ok((Object { sha256: Sha::of(&bytes), bytes: bytes.len() as u64 }, bytes))
}

pub(super) fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let size = zstd::zstd_safe::get_frame_content_size(bytes).ok().flatten();
    let size = size.filter(|size| *size <= OBJECT_BYTES_MAX as u64)?;
    zstd::bulk::decompress(bytes, size as usize).ok()
}

/// Whether a file is an unfinished or unused object. Other programs' files are left alone.
fn is_garbage(name: &str, used: &HashSet<Sha>) -> bool {
    match name.strip_prefix('.').and_then(|name| name.strip_suffix(".tmp")) {
        Some(unfinished) => Sha::parse(unfinished).is_some(),
        None => Sha::parse(name).is_some_and(|sha| !used.contains(&sha)),
    }
}

/// Bypasses the page cache, which would hide a bad disk and which the site needs for itself.
pub(super) fn read_from_disk(path: &Path, bytes_max: u64) -> Result<Vec<u8>, Error> {
    let read = || -> io::Result<Vec<u8>> {
        let file = File::open(path)?;
        let mut bytes = Vec::with_capacity(file.metadata()?.len().min(bytes_max) as usize);
        // This is only advice, which some file systems do not support.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        (&file).take(bytes_max).read_to_end(&mut bytes)?;
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(bytes)
    };
    read().map_err(|error| unreadable(path, error))
}

fn unreadable(path: &Path, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound => Error::damaged(path, "is missing"),
        _ => Error::io(path)(error),
    }
}

/// Appends a block or a checkpoint's chunk, after its length.
pub(super) fn put_item(content: &mut Vec<u8>, item: &[u8]) {
    content.extend_from_slice(&(item.len() as u32).to_le_bytes());
    content.extend_from_slice(item);
}

/// Reads what [`put_item`] wrote. Hash chains reveal a missing item.
pub(super) fn items(mut content: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = content.split_first_chunk()?;
        let (item, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        content = rest;
        Some(item)
    })
}
