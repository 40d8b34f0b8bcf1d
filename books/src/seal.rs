//! Seals: a signed statement, beside each finished file, of what it holds.

use crate::books::names;
use crate::format::{Data, Index};
use crate::{Books, Error, FileName, Growing, KeySet, Listed, Part, ReceiptKey, write_atomically};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use hashing::Sha256;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs;
use std::io::ErrorKind;

/// The place in a shard's log up to which a file's lines reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The last block that was booked.
    pub last_block: u64,
    /// The log's hash chain after that block.
    pub value: [u8; 32],
}

/// What a check of all files found.
#[derive(Debug, Default)]
pub struct Verified {
    /// How many files fit their seals.
    pub sealed: u64,
    /// The lines in those.
    pub lines: u64,
    /// Files that are whole, and the newest of their shards. Nothing proves who wrote them.
    pub growing: Vec<FileName>,
    /// One for each other file.
    pub problems: Vec<Error>,
}

#[derive(Serialize, Deserialize)]
struct Seal {
    file: String,
    sha256: String,
    lines: u64,
    last_block: u64,
    chain: String,
}

impl Books {
    /// Writes a file for good, and then its seal.
    pub fn seal(&self, growing: &Growing, chain: Chain, key: &ReceiptKey) -> Result<(), Error> {
        self.seal_encoded(growing.name(), &growing.encode().into(), chain, key)
    }

    /// As [`Self::seal`], with the bytes of [`Growing::encode`].
    pub fn seal_encoded(
        &self,
        name: FileName,
        bytes: &Bytes,
        chain: Chain,
        key: &ReceiptKey,
    ) -> Result<(), Error> {
        let index = Index::read(&Data::in_memory(&self.path(name), bytes.clone()), name)?;
        let mut sha256 = Sha256::new();
        for part in bytes.chunks(64 << 10) {
            sha256.update(part);
            storage::pace::pause_point();
        }
        let seal = Seal {
            file: name.to_string(),
            sha256: HEXLOWER.encode(&sha256.finalize()),
            lines: index.groups.iter().map(|group| group.rows as u64).sum(),
            last_block: chain.last_block,
            chain: HEXLOWER.encode(&chain.value),
        };
        self.write_encoded(name, bytes)?;
        let path = self.seal_path(name);
        write_atomically(&path, key.sign(TYP, &seal).as_bytes()).map_err(Error::io(&path))
    }

    /// Adds the key to the public keys that the directory keeps for ever, and gives them all.
    pub fn keep_key(&self, key: &ReceiptKey) -> Result<KeySet, Error> {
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
            let mut strays = names(&dir)?;
            strays
                .retain(|name| name.ends_with(".parquet") && FileName::parse(day, name).is_none());
            let cause =
                "payswitch did not write this file name; move it away, or other tools may count it";
            verified
                .problems
                .extend(strays.iter().map(|name| Error::damaged(&dir.join(name), cause)));
        }
        let mut last_sealed: HashMap<u16, Part> = HashMap::new();
        for Listed { name, .. } in files.iter().filter(|file| file.sealed) {
            let last = last_sealed.entry(name.shard).or_insert(name.part);
            *last = name.part.max(*last);
        }
        for Listed { name, sealed } in files {
            let newest = last_sealed.get(&name.shard).is_none_or(|last| name.part >= *last);
            let checked = match !sealed && newest && matches!(name.part, Part::Block(_)) {
                true => self.check_sums(name).map(|()| verified.growing.push(name)),
                false => self.check_seal(name, keys).map(|(seal, _)| {
                    verified.sealed += 1;
                    verified.lines += seal.lines;
                }),
            };
            verified.problems.extend(checked.err());
        }
        Ok(verified)
    }

    /// The very bytes that were found to fit their seal.
    pub(crate) fn sealed_data(&self, name: FileName, keys: &KeySet) -> Result<Data, Error> {
        self.check_seal(name, keys).map(|(_, data)| data)
    }

    /// The lines of a file that matches its seal, and the place in the log that the seal names.
    pub fn read_sealed(&self, name: FileName) -> Result<(Growing, Chain), Error> {
        let (Seal { last_block, chain, .. }, data) = self.check_seal(name, &self.keys()?)?;
        let value = HEXLOWER.decode(chain.as_bytes()).ok().and_then(|it| it.try_into().ok());
        let value = value.ok_or_else(|| Error::damaged(&self.seal_path(name), "invalid chain"))?;
        Ok((Growing::read(name, &data)?, Chain { last_block, value }))
    }

    /// The block up to which a file's seal says that it reaches.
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

    fn check_seal(&self, name: FileName, keys: &KeySet) -> Result<(Seal, Data), Error> {
        let (file, seal) = (self.path(name), self.read_seal(name, keys)?);
        let bytes = self.bytes(name)?;
        if seal.sha256 != HEXLOWER.encode(&Sha256::digest(&bytes)) {
            return Err(Error::damaged(&file, "its SHA-256 does not match its seal"));
        }
        Ok((seal, Data::in_memory(&file, bytes.into())))
    }

    fn check_sums(&self, name: FileName) -> Result<(), Error> {
        let data = Data::in_memory(&self.path(name), self.bytes(name)?.into());
        Index::read(&data, name)?.check(&data)
    }
}

const TYP: &str = "payswitch-seal+jwt";
const KEYS: &str = "receipt-keys.json";
