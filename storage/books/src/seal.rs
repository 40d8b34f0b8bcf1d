//! Writes and verifies seals. A seal is a signed hash of a finished file, stored next to it.

use crate::books::list_dir;
use crate::format::{FileData, Index};
use crate::{
    Books, Error, FileName, GrowingFile, KeySet, ListedFile, Part, ReceiptKey, write_atomically,
};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use hashing::Sha256;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs;
use std::io::ErrorKind;

/// The position in a shard's log up to which a file has records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainPosition {
    /// The last block that was booked.
    pub last_block: u64,
    /// The log's hash chain after that block.
    pub value: [u8; 32],
}

/// The result of verifying all files.
#[derive(Debug, Default)]
pub struct Verified {
    /// The number of files that match their seals.
    pub sealed: u64,
    /// The number of records in those files.
    pub records: u64,
    /// Intact unsealed files that are the newest of their shards. Nothing proves who wrote them.
    pub growing: Vec<FileName>,
    /// An error for each of the other files.
    pub problems: Vec<Error>,
}

#[derive(Serialize, Deserialize)]
struct Seal {
    file: String,
    sha256: String,
    #[serde(rename = "lines")]
    records: u64,
    last_block: u64,
    chain: String,
}

impl Books {
    /// Writes the final version of a file, and then its seal.
    pub fn seal(
        &self,
        growing: &GrowingFile,
        chain: ChainPosition,
        key: &ReceiptKey,
    ) -> Result<(), Error> {
        self.seal_encoded(growing.name(), &growing.encode().into(), chain, key)
    }

    /// As [`Self::seal`], with the bytes of [`GrowingFile::encode`].
    pub fn seal_encoded(
        &self,
        name: FileName,
        bytes: &Bytes,
        chain: ChainPosition,
        key: &ReceiptKey,
    ) -> Result<(), Error> {
        let index = Index::read(&FileData::in_memory(&self.path(name), bytes.clone()), name)?;
        let mut sha256 = Sha256::new();
        for part in bytes.chunks(64 << 10) {
            sha256.update(part);
            storage::pace::pause_point();
        }
        let seal = Seal {
            file: name.to_string(),
            sha256: HEXLOWER.encode(&sha256.finalize()),
            records: index.groups.iter().map(|group| group.rows as u64).sum(),
            last_block: chain.last_block,
            chain: HEXLOWER.encode(&chain.value),
        };
        self.write_encoded(name, bytes)?;
        let path = self.seal_path(name);
        write_atomically(&path, key.sign(TYP, &seal).as_bytes()).map_err(Error::io(&path))
    }

    /// Adds the key to the directory's permanent set of public keys, and returns the set.
    pub fn register_key(&self, key: &ReceiptKey) -> Result<KeySet, Error> {
        let mut keys = match self.keys() {
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                KeySet::default()
            }
            keys => keys?,
        };
        if keys.insert(key) {
            let path = self.dir().join(KEYS);
            write_atomically(&path, keys.to_json().as_bytes()).map_err(Error::io(&path))?;
        }
        Ok(keys)
    }

    /// The public keys that have signed in this directory.
    pub fn keys(&self) -> Result<KeySet, Error> {
        let path = self.dir().join(KEYS);
        let json = fs::read_to_string(&path).map_err(Error::io(&path))?;
        KeySet::from_json(&json).map_err(|error| Error::damaged(&path, error))
    }

    /// Reads every file, and compares it with its seal.
    pub fn verify(&self, keys: &KeySet) -> Result<Verified, Error> {
        let mut verified = Verified::default();
        let mut files = Vec::new();
        for day in self.days()? {
            files.extend(self.files(day)?);
            let dir = self.day_dir(day);
            let mut strays = list_dir(&dir)?;
            strays
                .retain(|name| name.ends_with(".parquet") && FileName::parse(day, name).is_none());
            let cause =
                "payswitch did not write this file name; move it away, or other tools may count it";
            verified
                .problems
                .extend(strays.iter().map(|name| Error::damaged(&dir.join(name), cause)));
        }
        let mut last_sealed: HashMap<u16, Part> = HashMap::new();
        for ListedFile { name, .. } in files.iter().filter(|file| file.sealed) {
            let last = last_sealed.entry(name.shard).or_insert(name.part);
            *last = name.part.max(*last);
        }
        for ListedFile { name, sealed } in files {
            let newest = last_sealed.get(&name.shard).is_none_or(|last| name.part >= *last);
            let checked = match !sealed && newest && matches!(name.part, Part::Block(_)) {
                true => self.verify_checksums(name).map(|()| verified.growing.push(name)),
                false => self.check_seal(name, keys).map(|(seal, _)| {
                    verified.sealed += 1;
                    verified.records += seal.records;
                }),
            };
            verified.problems.extend(checked.err());
        }
        Ok(verified)
    }

    /// Returns the exact bytes that were verified against the file's seal.
    pub(crate) fn sealed_data(&self, name: FileName, keys: &KeySet) -> Result<FileData, Error> {
        self.check_seal(name, keys).map(|(_, data)| data)
    }

    /// Verifies a file against its seal. Returns its records and the seal's log position.
    pub fn read_sealed(&self, name: FileName) -> Result<(GrowingFile, ChainPosition), Error> {
        let (Seal { last_block, chain, .. }, data) = self.check_seal(name, &self.keys()?)?;
        let value = HEXLOWER.decode(chain.as_bytes()).ok().and_then(|it| it.try_into().ok());
        let value = value.ok_or_else(|| Error::damaged(&self.seal_path(name), "invalid chain"))?;
        Ok((GrowingFile::read(name, &data)?, ChainPosition { last_block, value }))
    }

    /// Returns the last log block that a file covers, according to its seal.
    pub fn sealed_through(&self, name: FileName, keys: &KeySet) -> Result<u64, Error> {
        self.read_seal(name, keys).map(|seal| seal.last_block)
    }

    fn read_seal(&self, name: FileName, keys: &KeySet) -> Result<Seal, Error> {
        let (file, path) = (self.path(name), self.seal_path(name));
        let jws = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(Error::Unsealed { file });
            }
            jws => jws.map_err(Error::io(&path))?,
        };
        let seal: Seal = keys.verify(TYP, &String::from_utf8_lossy(&jws)).map_err(|error| {
            Error::damaged(&file, format_args!("its seal is not valid: {error}"))
        })?;
        if seal.file != name.to_string() {
            return Err(Error::damaged(
                &file,
                format_args!("its seal belongs to another file, {}", seal.file),
            ));
        }
        Ok(seal)
    }

    fn check_seal(&self, name: FileName, keys: &KeySet) -> Result<(Seal, FileData), Error> {
        let (file, seal) = (self.path(name), self.read_seal(name, keys)?);
        let bytes = self.read_bytes(name)?;
        if seal.sha256 != HEXLOWER.encode(&Sha256::digest(&bytes)) {
            return Err(Error::damaged(&file, "its SHA-256 does not match its seal"));
        }
        Ok((seal, FileData::in_memory(&file, bytes.into())))
    }

    fn verify_checksums(&self, name: FileName) -> Result<(), Error> {
        let data = FileData::in_memory(&self.path(name), self.read_bytes(name)?.into());
        Index::read(&data, name)?.check(&data)
    }
}

const TYP: &str = "payswitch-seal+jwt";
const KEYS: &str = "receipt-keys.json";
