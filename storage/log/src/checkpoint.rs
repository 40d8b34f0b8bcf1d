//! Checkpoint files: a shard's state at an index, as opaque chunks.
//!
//! A thread other than the worker writes a temporary file, syncs it, renames it and syncs the
//! directory. The last two checkpoints of each shard are kept. A file with its final name is
//! complete, so a failed check means damage, reported with file and offset. The format is described
//! in `docs/internals/log.md`.

use std::io;
use std::path::PathBuf;

use hashing::Sha256;

use crate::disk::{DirFiles, DiskError, Files, is_bad_block};
use crate::format::{CheckpointHeader, HeaderFault, Identity, decode_footer, encode_footer};

/// Largest chunk in bytes.
pub const CHECKPOINT_CHUNK_MAX: usize = 1 << 20;
/// The number of readable checkpoints that are kept for each shard.
const KEPT: usize = 2;
/// Appended to the name of a checkpoint that is set aside.
const DAMAGED: &str = ".damaged";
/// Bytes of a [`CheckpointNote`].
pub const CHECKPOINT_NOTE_BYTES: usize = 44;
const HEADER_BYTES: usize = 128;
/// The size of a chunk's prefix: its length and checksum. A zero length marks the footer.
const PREFIX_BYTES: usize = 8;

/// The shard and log position that a checkpoint represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// Shard.
    pub shard: u16,
    /// The index of the last block that the state includes.
    pub index: u64,
    /// That block's Raft term.
    pub term: u64,
    /// The hash chain's value after that block.
    pub chain: [u8; 32],
}

/// The caller's metadata, readable before the chunks. It is stored in the header and not
/// interpreted.
pub type CheckpointNote = [u8; CHECKPOINT_NOTE_BYTES];

/// The defect of a checkpoint file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointFault {
    /// Header, footer or a chunk does not match its checksum, or the file ends
    /// early or late.
    #[error("does not match its checksum")]
    Damaged,
    /// The file belongs to another log, cluster, worker, shard or index.
    #[error("belongs to another log, shard or index")]
    Foreign,
    /// Written in a version this program does not know.
    #[error("unknown format version {0}")]
    Version(u16),
}

/// Why a checkpoint could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A chunk is empty or longer than [`CHECKPOINT_CHUNK_MAX`].
    #[error("invalid chunk size of {0} bytes")]
    ChunkBytes(usize),
    /// There is no such checkpoint.
    #[error("no checkpoint of shard {shard} at index {index}")]
    Missing {
        /// Shard.
        shard: u16,
        /// Index.
        index: u64,
    },
    /// The file is damaged, foreign or of an unknown version.
    #[error("{} offset {offset}: {fault}", file.display())]
    Bad {
        /// The file.
        file: PathBuf,
        /// Byte offset.
        offset: u64,
        /// The defect.
        fault: CheckpointFault,
    },
}

impl CheckpointError {
    /// Whether the file is corrupt, or the disk cannot read its blocks.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Bad { fault, .. } => *fault == CheckpointFault::Damaged,
            Self::Disk(DiskError { errno: Some(errno), .. }) => {
                is_bad_block(&io::Error::from_raw_os_error(*errno))
            }
            _ => false,
        }
    }
}

/// The checkpoints of one log. It can be sent or cloned to any thread that may block on the disk. A
/// shard has at most one writer at a time, plus one from [`Self::create_beside`].
#[derive(Debug, Clone)]
pub struct Checkpoints<F: Files = DirFiles> {
    files: F,
    identity: Identity,
}

fn file_name(shard: u16, index: u64) -> String {
    format!("{shard:04x}-{index:016x}.checkpoint")
}

/// Shard and index of a name.
fn parse_name(name: &str) -> Option<(u16, u64)> {
    let (shard, index) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    let parsed = (u16::from_str_radix(shard, 16).ok()?, u64::from_str_radix(index, 16).ok()?);
    (file_name(parsed.0, parsed.1) == name).then_some(parsed)
}

impl Checkpoints {
    /// Checkpoints of the same log in another directory.
    pub fn in_dir(&self, dir: PathBuf) -> Checkpoints {
        Checkpoints::new(DirFiles::new(dir), self.identity)
    }
}

impl<F: Files> Checkpoints<F> {
    pub(crate) fn new(files: F, identity: Identity) -> Checkpoints<F> {
        Checkpoints { files, identity }
    }

    /// The cluster that the log belongs to.
    pub fn cluster(&self) -> u64 {
        self.identity.cluster
    }

    /// The log's random ID.
    pub fn log(&self) -> u64 {
        self.identity.log
    }

    /// Indexes of a shard's checkpoints, newest first.
    ///
    /// # Errors
    /// [`DiskError`] when the directory cannot be read.
    pub fn list(&mut self, shard: u16) -> Result<Vec<u64>, DiskError> {
        let names = self.files.list()?;
        let of_shard = names.iter().filter_map(|name| parse_name(name));
        let mut indexes: Vec<u64> =
            of_shard.filter(|(owner, _)| *owner == shard).map(|(_, index)| index).collect();
        indexes.sort_unstable_by(|a, b| b.cmp(a));
        Ok(indexes)
    }

    /// Shards and indexes of all checkpoints, each shard's newest first.
    ///
    /// # Errors
    /// [`DiskError`] when the directory cannot be read.
    pub fn list_all(&mut self) -> Result<Vec<(u16, u64)>, DiskError> {
        let names = self.files.list()?;
        let mut all: Vec<_> = names.iter().filter_map(|name| parse_name(name)).collect();
        all.sort_unstable_by_key(|(shard, index)| (*shard, std::cmp::Reverse(*index)));
        Ok(all)
    }

    /// Starts a checkpoint. It exists once [`CheckpointWriter::commit`] succeeds.
    ///
    /// # Errors
    /// [`CheckpointError::Disk`].
    pub fn create(
        &self,
        checkpoint: Checkpoint,
        note: &CheckpointNote,
    ) -> Result<CheckpointWriter<F>, CheckpointError> {
        self.create_as(
            checkpoint,
            note,
            format!("{:04x}-{:016x}.tmp", checkpoint.shard, checkpoint.index),
        )
    }

    /// As [`Self::create`], for a second writer that may write the same checkpoint at the same
    /// time. Each has its own temporary file, and the last commit wins.
    ///
    /// # Errors
    /// [`CheckpointError::Disk`].
    pub fn create_beside(
        &self,
        checkpoint: Checkpoint,
        note: &CheckpointNote,
    ) -> Result<CheckpointWriter<F>, CheckpointError> {
        self.create_as(
            checkpoint,
            note,
            format!("{:04x}-{:016x}.beside.tmp", checkpoint.shard, checkpoint.index),
        )
    }

    fn create_as(
        &self,
        checkpoint: Checkpoint,
        note: &CheckpointNote,
        temporary: String,
    ) -> Result<CheckpointWriter<F>, CheckpointError> {
        let mut store = self.clone();
        store.files.create(&temporary)?;
        let header = CheckpointHeader { identity: self.identity, checkpoint, note: Some(*note) };
        let hash = Sha256::new();
        let mut writer =
            CheckpointWriter { store, temporary, checkpoint, chunks: 0, bytes: 0, hash };
        let mut bytes = [0; HEADER_BYTES];
        header.encode(&mut bytes);
        match writer.put(&bytes) {
            Ok(()) => Ok(writer),
            Err(error) => {
                writer.abandon();
                Err(error.into())
            }
        }
    }

    /// Reads a checkpoint and passes its chunks to `each`, in order, each after its checksum is
    /// verified. Only `Ok` means that the checkpoint was complete.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub fn read(
        &mut self,
        shard: u16,
        index: u64,
        each: &mut dyn FnMut(&[u8]),
    ) -> Result<(Checkpoint, Option<CheckpointNote>), CheckpointError> {
        let mut reader = self.open(shard, index)?;
        let mut chunk = Vec::new();
        while reader.chunk(&mut chunk)? {
            each(&chunk);
        }
        Ok((reader.checkpoint(), reader.note()))
    }

    /// Opens a checkpoint to be read chunk by chunk. It stays readable when it is
    /// replaced meanwhile, where the file system keeps files that are open.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub fn open(&self, shard: u16, index: u64) -> Result<CheckpointReader<F>, CheckpointError> {
        let mut reader = CheckpointReader {
            files: self.files.clone(),
            name: file_name(shard, index),
            offset: 0,
            hash: Sha256::new(),
            checkpoint: Checkpoint { shard, index, term: 0, chain: [0; 32] },
            note: None,
            chunks: 0,
            ended: false,
        };
        let missing = CheckpointError::Missing { shard, index };
        let mut header = [0; HEADER_BYTES];
        if !reader.fill(&mut header)?.ok_or(missing)? {
            return Err(reader.bad(0, CheckpointFault::Damaged));
        }
        let header =
            CheckpointHeader::decode(&header).map_err(|fault| reader.bad_header(0, fault))?;
        if header.identity != self.identity
            || (header.checkpoint.shard, header.checkpoint.index) != (shard, index)
        {
            return Err(reader.bad(0, CheckpointFault::Foreign));
        }
        (reader.checkpoint, reader.note) = (header.checkpoint, header.note);
        Ok(reader)
    }

    /// Removes a damaged checkpoint from the list. The file is kept for inspection, under a name
    /// that ends in `.damaged`.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn set_aside(&mut self, shard: u16, index: u64) -> Result<(), DiskError> {
        let name = file_name(shard, index);
        self.files.rename(&name, &format!("{name}{DAMAGED}"))?;
        self.files.sync_dir()
    }

    /// The files that were set aside.
    ///
    /// # Errors
    /// [`DiskError`] when the directory cannot be read.
    pub fn list_damaged(&mut self) -> Result<Vec<PathBuf>, DiskError> {
        let is_damaged = |name: &String| name.strip_suffix(DAMAGED).and_then(parse_name).is_some();
        let names = self.files.list()?.into_iter().filter(is_damaged);
        Ok(names.map(|name| self.files.dir().join(name)).collect())
    }

    /// Removes a shard's checkpoints that are older than its two newest readable ones. The fallback
    /// is read first, so that a good checkpoint is never deleted in favour of a bad one.
    fn prune(&mut self, written: Checkpoint) -> Result<(), DiskError> {
        let (shard, mut readable) = (written.shard, 0);
        for index in self.list(shard)? {
            if readable == KEPT {
                self.files.remove(&file_name(shard, index))?;
            } else if index == written.index {
                readable += 1;
            } else {
                match self.read(shard, index, &mut |_| {}) {
                    Ok(_) => readable += 1,
                    Err(error) if error.is_damage() => self.set_aside(shard, index)?,
                    // The error may be temporary. The file stays, but does not count.
                    Err(_) => {}
                }
            }
        }
        Ok(())
    }
}

/// A checkpoint being written.
pub struct CheckpointWriter<F: Files = DirFiles> {
    store: Checkpoints<F>,
    /// The file's name until it is complete.
    temporary: String,
    checkpoint: Checkpoint,
    chunks: u64,
    bytes: u64,
    hash: Sha256,
}

impl<F: Files> CheckpointWriter<F> {
    /// Adds a chunk.
    ///
    /// # Errors
    /// [`CheckpointError`], after which the caller must discard the checkpoint.
    pub fn chunk(&mut self, chunk: &[u8]) -> Result<(), CheckpointError> {
        if chunk.is_empty() || chunk.len() > CHECKPOINT_CHUNK_MAX {
            return Err(CheckpointError::ChunkBytes(chunk.len()));
        }
        let mut prefix = [0; PREFIX_BYTES];
        prefix[..4].copy_from_slice(&(chunk.len() as u32).to_le_bytes());
        prefix[4..].copy_from_slice(&crc32c::crc32c(chunk).to_le_bytes());
        self.put(&prefix)?;
        self.put(chunk)?;
        self.chunks += 1;
        Ok(())
    }

    /// Returns the bytes written so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Makes the checkpoint durable and removes those it replaces. Until this returns `Ok` the
    /// blocks that it covers must not be released.
    ///
    /// # Errors
    /// [`CheckpointError::Disk`]; the checkpoint may or may not exist then, and its temporary file
    /// is removed.
    pub fn commit(mut self) -> Result<Checkpoint, CheckpointError> {
        if let Err(error) = self.finish() {
            self.abandon();
            return Err(error.into());
        }
        // The checkpoint is durable even if pruning fails. The next checkpoint removes any older
        // files that remain.
        let _ = self.store.prune(self.checkpoint);
        Ok(self.checkpoint)
    }

    /// Writes the footer, syncs the file and gives it its final name.
    fn finish(&mut self) -> Result<(), DiskError> {
        self.put(&[0; PREFIX_BYTES])?;
        let mut footer = [0; HEADER_BYTES];
        let hash = self.hash.finalize();
        encode_footer(self.chunks, self.bytes, &hash, &mut footer);
        let files = &mut self.store.files;
        files.append(&footer)?;
        files.sync()?;
        files.rename(&self.temporary, &file_name(self.checkpoint.shard, self.checkpoint.index))?;
        files.sync_dir()
    }

    /// Abandons the checkpoint and frees its space. If the removal fails, the next start removes
    /// the file.
    pub fn abandon(mut self) {
        let _ = self.store.files.remove(&self.temporary);
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), DiskError> {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        self.store.files.append(bytes)
    }
}

/// A checkpoint being read from its beginning.
pub struct CheckpointReader<F: Files = DirFiles> {
    files: F,
    name: String,
    offset: u64,
    hash: Sha256,
    checkpoint: Checkpoint,
    note: Option<CheckpointNote>,
    chunks: u64,
    ended: bool,
}

impl<F: Files> CheckpointReader<F> {
    /// The shard and log position of the checkpoint.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint
    }

    /// The writer's note; `None` in files of version 1.
    pub fn note(&self) -> Option<CheckpointNote> {
        self.note
    }

    /// Reads and verifies the next chunk. Returns `false` at the end, once the footer has proved
    /// the checkpoint complete.
    ///
    /// # Errors
    /// [`CheckpointError`].
    pub fn chunk(&mut self, chunk: &mut Vec<u8>) -> Result<bool, CheckpointError> {
        if self.ended {
            return Ok(false);
        }
        if self.next(chunk)? {
            self.chunks += 1;
            return Ok(true);
        }
        self.footer(self.chunks)?;
        self.ended = true;
        Ok(false)
    }

    /// Fills `buffer`. Returns `Some(false)` if the file is too short, and `None` if it is missing.
    fn fill(&mut self, buffer: &mut [u8]) -> Result<Option<bool>, DiskError> {
        let read = self.files.read(&self.name, self.offset, buffer)?;
        let Some(read) = read else { return Ok(None) };
        self.hash.update(&buffer[..read]);
        self.offset += read as u64;
        Ok(Some(read == buffer.len()))
    }

    fn must_fill(&mut self, buffer: &mut [u8]) -> Result<(), CheckpointError> {
        let at = self.offset;
        match self.fill(buffer)? {
            Some(true) => Ok(()),
            _ => Err(self.bad(at, CheckpointFault::Damaged)),
        }
    }

    /// The next chunk; `false` at the footer.
    fn next(&mut self, chunk: &mut Vec<u8>) -> Result<bool, CheckpointError> {
        let at = self.offset;
        let mut prefix = [0; PREFIX_BYTES];
        self.must_fill(&mut prefix)?;
        let [l0, l1, l2, l3, c0, c1, c2, c3] = prefix;
        let bytes = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let crc = u32::from_le_bytes([c0, c1, c2, c3]);
        if bytes > CHECKPOINT_CHUNK_MAX {
            return Err(self.bad(at, CheckpointFault::Damaged));
        }
        chunk.resize(bytes, 0);
        let whole = self.fill(chunk)? == Some(true);
        if !whole || crc32c::crc32c(chunk) != crc {
            return Err(self.bad(at, CheckpointFault::Damaged));
        }
        Ok(bytes > 0)
    }

    fn footer(&mut self, chunks: u64) -> Result<(), CheckpointError> {
        let at = self.offset;
        let hash: [u8; 32] = self.hash.finalize();
        let mut footer = [0; HEADER_BYTES];
        self.must_fill(&mut footer)?;
        let read = decode_footer(&footer).map_err(|fault| self.bad_header(at, fault))?;
        let ends = self.fill(&mut [0])? == Some(false);
        if read == (chunks, at, hash) && ends {
            return Ok(());
        }
        Err(self.bad(at, CheckpointFault::Damaged))
    }

    fn bad_header(&self, offset: u64, fault: HeaderFault) -> CheckpointError {
        let fault = match fault {
            HeaderFault::Damaged => CheckpointFault::Damaged,
            HeaderFault::Version(version) => CheckpointFault::Version(version),
        };
        self.bad(offset, fault)
    }

    fn bad(&self, offset: u64, fault: CheckpointFault) -> CheckpointError {
        CheckpointError::Bad { file: self.files.dir().join(&self.name), offset, fault }
    }
}
