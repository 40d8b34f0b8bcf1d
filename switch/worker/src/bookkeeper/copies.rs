//! Adds what a backfill cannot recover, and another site has: tags and the audit trail.
//!
//! The admin server fetches them, and the writing thread stores them. Both only add what is
//! missing, so any step can be repeated. Tested by `tests.rs`.

use std::collections::{BTreeMap, HashSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use books::{Day, FileName, Growing, Line, Tags, write_atomically};
use tokio::sync::oneshot;

use super::changes::Change;
use super::error::Error;
use super::shard::Shard;
use super::site::Site;
use super::view::{View, locked};
use crate::clock;

const PROGRESS: &str = "state/copied";

/// Data from another site.
pub enum Copied {
    /// Lines of the audit trail.
    Trail(String),
    /// Tags for the lines of a file, by transaction ID.
    Tags(FileName, BTreeMap<u64, Tags>),
}

/// An error concerns only that file, and does not stop the books.
type Stored = Result<(), books::Error>;

/// What the writing thread shares with the one task that fetches.
#[derive(Default)]
pub struct Copies {
    gaps: AtomicU64,
    waiting: Mutex<Option<(Copied, oneshot::Sender<Stored>)>>,
}

impl Copies {
    /// Rises whenever there may be more to copy.
    pub fn gaps(&self) -> u64 {
        self.gaps.load(Ordering::Acquire)
    }

    pub(super) fn note_gap(&self) {
        self.gaps.fetch_add(1, Ordering::Release);
    }

    /// The result comes once the data is durable. There is none if the books fail or backfill.
    pub fn store(&self, copied: Copied) -> oneshot::Receiver<Stored> {
        let (sender, result) = oneshot::channel();
        *locked(&self.waiting) = Some((copied, sender));
        result
    }
}

/// The files for which one other site has nothing more, so that a restart does not ask again.
pub struct Progress {
    site: u16,
    done: HashSet<String>,
    /// A backfill deletes the file, which also voids what is still written through this handle.
    file: File,
}

impl Progress {
    /// Reads the list.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open(view: &View, site: u16) -> io::Result<Self> {
        let path = view.dir().join(PROGRESS);
        let file = File::options().read(true).append(true).create(true).open(path)?;
        let done = io::read_to_string(&file)?.lines().map(String::from).collect();
        Ok(Self { site, done, file })
    }

    /// Whether the name was listed when this was opened.
    pub fn has(&self, name: &str) -> bool {
        self.done.contains(&format!("{} {name}", self.site))
    }

    /// Lists a name. A failure only repeats work.
    pub fn add(&self, name: &str) {
        drop((&self.file).write_all(format!("{} {name}\n", self.site).as_bytes()));
    }
}

/// Begins anew, because a backfill has skipped blocks.
pub(super) fn reset(site: &Site) -> Result<(), Error> {
    let path = site.view.dir().join(PROGRESS);
    site.view.copies().note_gap();
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::at(&path)),
    }
}

/// Names the file whose seal is being replaced, so that a start can complete that.
pub(super) fn resealing_path(site: &Site, shard: u16) -> PathBuf {
    site.state_path(shard).with_extension("resealing")
}

/// Stores what waits. Returns whether there was work.
pub(super) fn step(site: &Site, shards: &mut [Shard]) -> Result<bool, Error> {
    let waiting = locked(&site.view.copies().waiting).take();
    let Some((copied, sender)) = waiting else { return Ok(false) };
    match copied {
        Copied::Trail(lines) => {
            site.before_write()?;
            let mut changes = site.changes.borrow_mut();
            changes.append(&Vec::from_iter(Change::parse_all(lines.as_bytes())))?;
            changes.sync()?;
            drop(sender.send(Ok(())));
        }
        Copied::Tags(name, tags) => {
            if let Some(shard) =
                shards.get_mut(usize::from(name.shard)).filter(|it| !it.is_filling())
            {
                drop(sender.send(add_tags(site, shard, name, &tags)?));
            }
        }
    }
    Ok(true)
}

fn add_tags(
    site: &Site,
    shard: &mut Shard,
    name: FileName,
    tags: &BTreeMap<u64, Tags>,
) -> Result<Stored, Error> {
    // Backups assume that an unsealed file only grows.
    site.view.ledger(name.shard).close(|file| file.name() == name);
    if site.view.ledger(name.shard).has_closed() {
        shard.write(site)?;
    }
    let (old, chain) = match site.books.read_sealed(name) {
        Ok(sealed) => sealed,
        Err(error) => return Ok(Err(error)),
    };
    let mut new = Growing::new(name);
    for line in old.lines() {
        let tags = line.tags.or_else(|| tags.get(&line.transaction_id.as_u64()).cloned());
        new.push(Line { tags, ..line });
    }
    let marker = resealing_path(site, name.shard);
    write_atomically(&marker, name.to_string().as_bytes()).map_err(Error::at(&marker))?;
    site.seal(&new, chain)?;
    fs::remove_file(&marker).map_err(Error::at(&marker))?;
    // A store's page shows two local days, and loads them again.
    if name.day >= Day::of(clock::now().wall_us / 1000).plus(-2) {
        site.view.ledger(name.shard).tallies = Default::default();
    }
    Ok(Ok(()))
}
