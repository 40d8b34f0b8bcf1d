//! The index: the part of a manifest that grows with the history, as a tree of *pages*. A manifest
//! lists the *objects* (immutable files) of one backup, and each page is an object too.
//!
//! A page ends after an entry whose first hash byte is a multiple of `PAGE_ENTRIES`. So a new entry
//! changes only one page on each level, and successive backups share all the others.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::Error;
use super::manifest::{BookFile, Manifest, Object, Sha};
use super::repository::Store;

/// The average number of entries in a page, and the most that a manifest lists directly.
pub(super) const PAGE_ENTRIES: u8 = if cfg!(test) { 4 } else { 128 };

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Entry {
    Rows(usize, Object),
    Book(String, BookFile),
    Page(Object),
}

impl Entry {
    fn ends_page(&self, per_page: u8) -> bool {
        let hash = match self {
            Self::Rows(_, object) | Self::Page(object) => object.sha256,
            Self::Book(name, _) => Sha::of(name.as_bytes()),
        };
        hash.0[0].is_multiple_of(per_page)
    }
}

/// Stores the pages of a manifest, and returns its root: what remains for the manifest's own file.
pub(super) fn pack(
    store: &dyn Store,
    manifest: &Manifest,
    per_page: u8,
) -> Result<Manifest, Error> {
    let mut root = Manifest { index: Some(Vec::new()), ..manifest.clone() };
    let rows: usize = root.shards.iter().map(|shard| shard.rows.len()).sum();
    if rows + root.books.len() <= per_page.into() {
        return Ok(root);
    }
    let mut entries = Vec::new();
    for (shard_id, shard) in root.shards.iter_mut().enumerate() {
        entries.extend(shard.rows.drain(..).map(|object| Entry::Rows(shard_id, object)));
    }
    let books = std::mem::take(&mut root.books);
    entries.extend(books.into_iter().map(|(name, file)| Entry::Book(name, file)));
    loop {
        let put =
            |page: &[Entry]| store.put(&serde_json::to_vec(page).map_err(Error::unavailable)?);
        let pages: Vec<Object> = entries
            .split_inclusive(|it| it.ends_page(per_page))
            .map(put)
            .collect::<Result<_, _>>()?;
        if pages.len() <= per_page.into() {
            return Ok(Manifest { index: Some(pages), ..root });
        }
        entries = pages.into_iter().map(Entry::Page).collect();
    }
}

/// Reverses [`pack`].
pub(super) fn unpack(store: &dyn Store, mut root: Manifest) -> Result<Manifest, Error> {
    let top = root.index.iter_mut().flat_map(std::mem::take);
    let mut pending: Vec<Entry> = top.rev().map(Entry::Page).collect();
    while let Some(entry) = pending.pop() {
        match entry {
            Entry::Rows(shard_id, object) => {
                let unknown = || Error::damaged(&store.object_path(&object), "has no shard");
                root.shards.get_mut(shard_id).ok_or_else(unknown)?.rows.push(object);
            }
            Entry::Book(name, file) => drop(root.books.insert(name, file)),
            Entry::Page(page) => {
                pending.extend(read(store, &page)?.into_iter().rev());
                root.pages.push(page);
            }
        }
    }
    Ok(root)
}

/// Adds all objects of these roots to `listed`, and reads no page that is in it already. `prepare`
/// gets each level's pages before they are read, and may remove some.
pub(super) fn collect(
    store: &dyn Store,
    roots: &[Manifest],
    listed: &mut HashSet<Object>,
    prepare: impl Fn(&mut Vec<Object>) -> Result<(), Error>,
) -> Result<(), Error> {
    listed.extend(roots.iter().flat_map(Manifest::objects));
    let mut pages: Vec<Object> = roots.iter().flat_map(|it| it.index.clone()).flatten().collect();
    while !pages.is_empty() {
        pages.retain(|page| listed.insert(*page));
        prepare(&mut pages)?;
        for page in std::mem::take(&mut pages) {
            for entry in read(store, &page)? {
                match entry {
                    Entry::Rows(_, object) => listed.extend([object]),
                    Entry::Book(_, file) => listed.extend(file.parts),
                    Entry::Page(page) => pages.push(page),
                }
            }
        }
    }
    Ok(())
}

fn read(store: &dyn Store, page: &Object) -> Result<Vec<Entry>, Error> {
    serde_json::from_slice(&store.get(page)?)
        .map_err(|error| Error::damaged(&store.object_path(page), error))
}
