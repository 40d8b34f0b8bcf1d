//! Backs up the books' files that are still growing, and so are not sealed (signed) yet. The site
//! sorts and rewrites each one every ten minutes, so successive copies would share no objects (the
//! backup's files). A backup therefore stores only the new records, in small files of that format.

use std::path::Path;

use books::{BookRecord, FileName, GrowingFile};

use super::Error;
use super::manifest::{BookFile, Increments, Object};
use super::repository::{Repository, Store};

/// The records per part. They fit into one object, even with the longest tags.
const PART_RECORDS: usize = 4096;

fn parse(name: &str) -> Option<FileName> {
    let (day, file) = name.strip_prefix("lines/day=")?.split_once('/')?;
    FileName::parse(day.parse().ok()?, file)
}

/// Reads an unsealed file. Returns `None` for any other file, which must be copied exactly.
pub(super) fn read(name: &str, path: &Path) -> Option<GrowingFile> {
    let name = parse(name).filter(|_| !is_sealed(path))?;
    GrowingFile::decode(name, std::fs::read(path).ok()?.into()).ok()
}

pub(super) fn is_sealed(path: &Path) -> bool {
    let file = path.file_name().unwrap_or_default().display();
    path.with_file_name(format!("_{file}.jws")).exists()
}

/// Stores the records that `known`, the previous backup's copy, lacks, and returns all parts.
pub(super) fn copy(
    repository: &Repository,
    file: &GrowingFile,
    known: Option<&BookFile>,
) -> Result<(Vec<Object>, Increments), Error> {
    let is_in = |stored: Increments, record: &BookRecord| record.block <= stored.last_block;
    // A repair may have replaced the file instead of extending it.
    let known = known
        .and_then(|known| Some((&known.parts, known.increments?)))
        .filter(|(_, it)| file.records().filter(|record| is_in(*it, record)).count() == it.records);
    let mut parts = known.map(|(parts, _)| parts.clone()).unwrap_or_default();
    let mut last_block = known.and_then(|(_, stored)| stored.last_block);
    let is_new = |record: &BookRecord| known.is_none_or(|(_, stored)| !is_in(stored, record));
    for records in Vec::from_iter(file.records().filter(is_new)).chunks(PART_RECORDS) {
        let mut part = GrowingFile::new(file.name());
        part.extend(records);
        parts.push(repository.put(&part.encode())?);
        last_block = records.iter().map(|record| record.block).fold(last_block, Ord::max);
    }
    Ok((parts, Increments { records: file.len(), last_block }))
}

/// Returns a file with the records of all parts.
pub(super) fn join(
    repository: &Repository,
    name: &str,
    parts: &[Object],
) -> Result<Vec<u8>, Error> {
    let invalid = || Error::damaged(Path::new(name), "is not a data file of the books");
    let mut file = GrowingFile::new(parse(name).ok_or_else(invalid)?);
    for object in parts {
        let part = GrowingFile::decode(file.name(), repository.get(object)?.into());
        let part = part.map_err(|error| repository.damaged(object, error))?;
        file.extend(&Vec::from_iter(part.records()));
    }
    Ok(file.encode())
}
