//! A store in a directory, which reopens itself after a failure.
//!
//! Tested by `tests/model.rs` against a map, by `tests/kill.rs` with a process that is killed,
//! and by `tests/damage.rs` with damaged files.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::thread::{self, JoinHandle};

use storage::pace::Job;

use crate::cold::PARTS;
use crate::generations::{Generations, Loaded, Step};
use crate::manifest::{self, Kind, Manifest};
use crate::packing::{Packing, States};
use crate::progress::{self, Progress};
use crate::sizes::{GENERATION_KEYS, Sizes};
use crate::store::Store;
use crate::{
    Damage, Extent, History, HistoryError, Notice, Row, Scrub, Status, covered, files, foreign,
};

/// The store's subdirectory, and its temporary name during creation.
const NAMES: [&str; 2] = ["store", "store.new"];
/// The subdirectory that takes other programs' files.
const FOREIGN: &str = "foreign";
/// Free space required before a store is reopened: after a failed reopen nothing could be read.
const SPACE: usize = 16 << 20;

/// A store in a directory.
///
/// Puts of some hundred thousand rows cost least per row; small ones are merged more often. When a
/// put fails, put the rows again after a while: that reopens the store, so that merging resumes
/// after a full disk. Closing waits for the running merge.
pub struct DiskHistory {
    dir: PathBuf,
    cluster: u64,
    sizes: Sizes,
    damaged: AtomicBool,
    /// Outside the store's lock, because the payment path must not block.
    generations: Generations,
    allows_generations: AtomicBool,
    allows_folding: AtomicBool,
    /// Held during a step of merging.
    retired: Mutex<Retired>,
    /// `None` after a failed reopen.
    store: RwLock<Option<Store>>,
    extents: Mutex<HashMap<u16, Extent>>,
    /// As of the last successful put.
    progress: Mutex<Progress>,
    /// The store was opened with rows beyond its recorded progress.
    has_unrecorded_rows: bool,
    /// Held during a put. `false`: the last put failed.
    sound: Mutex<bool>,
    notices: Notices,
}

/// How many epochs are known to have lost their tables.
#[derive(Default)]
struct Retired {
    keys: Option<u32>,
    states: [u32; 2],
}

#[derive(Default)]
struct Notices(Mutex<Vec<Notice>>);

impl Notices {
    fn lock(&self) -> MutexGuard<'_, Vec<Notice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A store whose filters are loaded in the background. Nothing is written before [`Self::finish`].
pub struct Opening {
    dir: PathBuf,
    filter_mib: Option<u32>,
    site: u64,
    loading: Option<JoinHandle<Result<Loaded, HistoryError>>>,
}

impl Opening {
    /// Starts to load the store in a directory, if there is one.
    pub fn start(dir: &Path) -> Opening {
        let (store, thread) =
            (dir.join(NAMES[0]), thread::Builder::new().name("history-load".into()));
        let loading = thread.spawn(move || Loaded::read(&store)).ok();
        Opening { dir: dir.to_owned(), filter_mib: None, site: 0, loading }
    }

    /// Limits the filters' memory, from [`History::allow_folding`] on.
    #[must_use]
    pub fn with_filter_mib(self, filter_mib: Option<u32>) -> Opening {
        Opening { filter_mib, ..self }
    }

    /// Makes this site merge at other times than the others, although all store the same keys.
    #[must_use]
    pub fn at_site(self, site: u64) -> Opening {
        Opening { site, ..self }
    }

    /// As [`DiskHistory::open`], with generations of so many keys.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn finish(self, cluster: u64, generation_keys: u64) -> Result<DiskHistory, HistoryError> {
        let sizes = Sizes::new(generation_keys).at_site(self.site);
        let sizes = self.filter_mib.map_or(sizes, |mib| sizes.with_filter_mib(mib));
        // What has failed is repeated under the store's lock, and reported then.
        let loaded =
            || self.loading.and_then(|thread| thread.join().ok()?.ok()).unwrap_or_default();
        DiskHistory::open_loaded(&self.dir, cluster, sizes, loaded)
    }
}

impl DiskHistory {
    /// Opens a cluster's store in a directory, and creates both if they are not there.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn open(dir: &Path, cluster: u64) -> Result<DiskHistory, HistoryError> {
        DiskHistory::open_with(dir, cluster, Sizes::new(GENERATION_KEYS))
    }

    /// Opens another store with this one's sizes, which may take the form that this one has.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn open_alike(&self, dir: &Path) -> Result<DiskHistory, HistoryError> {
        let mut other = DiskHistory::open_with(dir, self.cluster, self.sizes)?;
        *other.allows_generations.get_mut() |= self.generations.sealed_keys().is_some();
        *other.allows_folding.get_mut() |= self.folds();
        Ok(other)
    }

    pub(crate) fn open_with(
        dir: &Path,
        cluster: u64,
        sizes: Sizes,
    ) -> Result<DiskHistory, HistoryError> {
        DiskHistory::open_loaded(dir, cluster, sizes, Loaded::default)
    }

    fn open_loaded(
        dir: &Path,
        cluster: u64,
        sizes: Sizes,
        loaded: impl FnOnce() -> Loaded,
    ) -> Result<DiskHistory, HistoryError> {
        let [name, new] = NAMES.map(|name| dir.join(name));
        if !name.try_exists()? {
            create(&new, &name, cluster, sizes)?;
        }
        let notices = Notices::default();
        let store = open(dir, sizes, &notices)?;
        let mut extents = store.extents();
        let (covered, recorded) = covered::read(&name, cluster)?;
        for (shard, block) in covered {
            extents.entry(shard).or_default().covered = block;
        }
        let generations = Generations::open(&name, &store, sizes, loaded())?;
        let progress = store.progress();
        let reached = progress.with_sealed_keys(generations.sealed_keys().unwrap_or(0));
        reached.check(recorded)?;
        reached.check(Progress([0, 0, store.needed_keys().unwrap_or(0)]))?;
        if store.has_outrun_pages() {
            return Err(Damage::Torn(progress::PAGES).into());
        }
        Ok(DiskHistory {
            dir: dir.to_owned(),
            cluster,
            sizes,
            damaged: AtomicBool::new(false),
            generations,
            allows_generations: AtomicBool::new(false),
            // Once a put has recorded its needs, every later one must.
            allows_folding: AtomicBool::new(store.needed_keys().is_some()),
            retired: Mutex::default(),
            extents: Mutex::new(extents),
            progress: Mutex::new(progress),
            has_unrecorded_rows: progress != recorded,
            store: RwLock::new(Some(store)),
            sound: Mutex::new(true),
            notices,
        })
    }

    /// Checks that the newest rows have their keys, which every put writes first. This finds a torn
    /// copy even if its recorded progress is outdated too, or was never written. `digest_of` reads
    /// the digest from a state. Unreadable rows are left to lookups and the scrub.
    ///
    /// # Errors
    /// [`Damage::Torn`].
    pub fn with_checked_keys(
        self,
        digest_of: fn(&[u8]) -> Option<[u8; 16]>,
    ) -> Result<DiskHistory, HistoryError> {
        let digest = |(_, state): (u64, Vec<u8>)| digest_of(&state);
        let is_torn = self.ask(|store| {
            let mut borders = store.border_rows().flatten().filter_map(digest);
            let is_lost =
                |digest: [u8; 16]| matches!(store.find(&digest, &self.generations), Ok(None));
            // These may be many, so a filter's match is enough. Recorded needs are checked already.
            let is_unchecked =
                self.has_unrecorded_rows && store.states(States::Late).needs().is_none();
            let keys = self.generations.index(Kind::Keys);
            let late = store.newest_late_rows().map_while(Result::ok).filter_map(digest);
            let mut late = late.filter(|digest| !keys.view().matches_filter(digest));
            Ok(borders.any(is_lost) || is_unchecked && late.any(is_lost))
        })?;
        if is_torn { Err(Damage::Torn(progress::KEYS).into()) } else { Ok(self) }
    }

    /// Takes the next step of merging, packing or folding, which may last many seconds. Puts and
    /// lookups go on meanwhile. `false`: there is nothing to do for now, or the store waits for
    /// [`History::allow_generations`].
    ///
    /// # Errors
    /// [`HistoryError`]. Nothing is lost, and the step can be repeated.
    pub fn merge_step(&self) -> Result<bool, HistoryError> {
        let mut retired = self.retired.lock().unwrap_or_else(PoisonError::into_inner);
        let generations = &self.generations;
        match generations.sealed_keys() {
            None if !self.allows_generations.load(Ordering::Relaxed) => return Ok(false),
            None => {
                let _writes = self.lock_sound()?;
                self.ask(|store| generations.begin(store))?;
            }
            Some(sealed) if retired.keys != Some(sealed) => {
                let is_converted = generations.index(Kind::Keys).view().is_converted();
                let tables =
                    self.ask(|store| Ok(crate::tables::hold(&store.epochs(Kind::Keys).keyspace)))?;
                self.ask(|store| store.retire(sealed, is_converted))?;
                tables.into_iter().for_each(storage::disk::LargeFile::free_if_deleted);
                retired.keys = Some(sealed);
            }
            Some(_) => return self.write_file(&mut retired).inspect_err(|error| self.note(error)),
        }
        Ok(true)
    }

    fn folds(&self) -> bool {
        self.allows_folding.load(Ordering::Relaxed)
    }

    /// `false`: none is due. A fold comes last, because it may take hours.
    fn write_file(&self, retired: &mut Retired) -> Result<bool, HistoryError> {
        if self.write_run()? {
            return Ok(true);
        }
        if !self.folds() {
            return Ok(false);
        }
        let [pages, late] = &mut retired.states;
        Ok(self.pack_step(States::Pages, pages)?
            || self.pack_step(States::Late, late)?
            || self.generations.fold_step()?)
    }

    /// Deletes the tables of the last volume, or writes the next. `false`: neither is due.
    fn pack_step(&self, states: States, retired: &mut u32) -> Result<bool, HistoryError> {
        let packed = self.ask(|store| Ok(store.states(states).packed()))?;
        if *retired < packed {
            if self.ask(|store| store.drop_packed(states))? {
                *retired = packed;
            }
            return Ok(*retired == packed);
        }
        let ended = match states {
            States::Pages => self.ask(|store| Ok(store.states(states).newest()))?,
            States::Late => self.generations.index(Kind::Late).view().sealed(),
        };
        // Recent epochs stay apart, so that a site that was down briefly is sent only those.
        let count = self.sizes.volume_epochs[states as usize];
        if ended < packed + count + count.div_ceil(2) {
            return Ok(false);
        }
        let (dir, epochs) = (states.dir(&self.dir.join(NAMES[0])), packed..packed + count);
        let mut packing = self.ask(|store| Packing::begin(&dir, store, states, epochs))?;
        while self.ask(|store| packing.copy_slice(store))? {}
        let volume = packing.finish()?;
        self.ask(|store| {
            volume.commit(&dir)?;
            store.add_volume(states, volume);
            Ok(true)
        })
    }

    /// Does not read the disk.
    ///
    /// # Errors
    /// [`HistoryError::Stopped`].
    pub fn status(&self) -> Result<Status, HistoryError> {
        self.ask(|store| Ok(self.generations.status(store, self.folds())))
    }

    /// [`Status::cold_keys`] of a store that another process may have open.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn cold_keys(dir: &Path) -> Result<u64, HistoryError> {
        let manifest = Manifest::read(&dir.join(NAMES[0]).join(manifest::DIR))?;
        let mut parts = manifest.map_or_else(Vec::new, |manifest| manifest.runs);
        parts.retain(|run| run.kind == Kind::Keys && run.part.is_some());
        Ok(if parts.len() < PARTS { 0 } else { parts.iter().map(|part| part.keys).sum() })
    }

    /// `false`: no run is due.
    fn write_run(&self) -> Result<bool, HistoryError> {
        match self.ask(|store| Ok(self.generations.next_step(store)))? {
            Some(Step::Seal(kind, epoch)) => {
                let mut entries = Vec::with_capacity(self.sizes.filter_capacity() as usize);
                self.ask(|store| store.entries(kind, epoch, |entry| entries.push(entry)))?;
                self.generations.seal(kind, epoch, entries)?;
            }
            Some(Step::Merge(runs)) => self.generations.merge(runs)?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the store has generations, and earlier payments that are in none yet.
    pub fn is_converting(&self) -> bool {
        self.generations.is_converting()
    }

    #[cfg(test)]
    pub(crate) fn keys_index(&self) -> &crate::index::Index {
        self.generations.index(Kind::Keys)
    }

    /// Reads the next part of the files, so that their checksums reveal damage. Returns the bytes
    /// read; `None` at the end.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn scrub(&self, scrub: &mut Scrub) -> Result<Option<usize>, HistoryError> {
        scrub.step(&self.dir.join(NAMES[0]), self.cluster).inspect_err(|error| self.note(error))
    }

    /// Scrubs a whole store at full speed, from the disk and not from the page cache. Does not open
    /// the store, so it also names the damaged file of one that does not open.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn verify(dir: &Path, cluster: u64) -> Result<(), HistoryError> {
        let (store, mut scrub) = (dir.join(NAMES[0]), Scrub::from_disk());
        while scrub.step(&store, cluster)?.is_some() {}
        Ok(())
    }

    /// What has happened since the last call. May wait for a put.
    pub fn take_notices(&self) -> Vec<Notice> {
        self.note_failed_merge(&self.store.read().unwrap_or_else(PoisonError::into_inner));
        std::mem::take(&mut self.notices.lock())
    }

    /// Whether the store is open and merges its tables.
    pub(crate) fn merges(&self) -> bool {
        self.ask(Store::merges).is_ok()
    }

    #[cfg(test)]
    pub(crate) fn waiting(&self) -> usize {
        self.ask(|store| Ok(store.waiting())).unwrap()
    }

    fn note_failed_merge(&self, store: &Option<Store>) {
        if store.as_ref().is_some_and(Store::take_failed_merge) {
            self.notices.lock().push(Notice::MergeFailed);
        }
    }

    fn extents(&self) -> MutexGuard<'_, HashMap<u16, Extent>> {
        self.extents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, shard: u16, change: impl FnOnce(&mut Extent)) {
        change(self.extents().entry(shard).or_default());
    }

    /// Calls `ask` with the store, which stays open meanwhile.
    fn ask<T>(
        &self,
        ask: impl FnOnce(&Store) -> Result<T, HistoryError>,
    ) -> Result<T, HistoryError> {
        let store: RwLockReadGuard<_> = self.store.read().unwrap_or_else(PoisonError::into_inner);
        ask(store.as_ref().ok_or(HistoryError::Stopped)?).inspect_err(|error| self.note(error))
    }

    fn note(&self, error: &HistoryError) {
        self.damaged.fetch_or(error.is_damage(), Ordering::Relaxed);
    }

    /// A checkpoint may pause with this lock, and a snapshot must not wait for that.
    fn lock_writes(&self) -> MutexGuard<'_, bool> {
        let _hurry = Job::Checkpoint.hurry();
        self.sound.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the writer's lock, and reopens the store if it has failed.
    fn lock_sound(&self) -> Result<MutexGuard<'_, bool>, HistoryError> {
        let mut sound = self.lock_writes();
        if !*sound || !self.merges() {
            self.open_again().inspect_err(|error| self.note(error))?;
            *sound = true;
        }
        Ok(sound)
    }

    /// Reopens the store, which removes a failed put's leftovers and restarts merging.
    fn open_again(&self) -> Result<(), HistoryError> {
        let probe = self.dir.join("space");
        let space = fs::write(&probe, vec![0; SPACE]);
        // Nothing else depends on it.
        let _ = fs::remove_file(&probe);
        space?;
        // A merge may pause with the read lock, and lookups queue behind a waiting writer.
        let _hurry = Job::Merge.hurry();
        let mut store = self.store.write().unwrap_or_else(PoisonError::into_inner);
        self.note_failed_merge(&store);
        // The old instance must close before the new one opens.
        drop(store.take());
        self.generations.direct(store.insert(open(&self.dir, self.sizes, &self.notices)?));
        Ok(())
    }
}

fn open(dir: &Path, sizes: Sizes, notices: &Notices) -> Result<Store, HistoryError> {
    let store = dir.join(NAMES[0]);
    files::check(&store)?;
    foreign::clear(&store, &dir.join(FOREIGN), |notice| notices.lock().push(notice))?;
    Store::open(&store, sizes)
}

/// Creates an empty store. It is renamed once complete, so a file missing later was lost.
fn create(new: &Path, name: &Path, cluster: u64, sizes: Sizes) -> Result<(), HistoryError> {
    if new.try_exists()? {
        fs::remove_dir_all(new)?;
    }
    fs::create_dir_all(new)?;
    drop(Store::open(new, sizes)?);
    covered::write(new, cluster, std::iter::empty(), Progress::default())?;
    Ok(files::rename(new, name)?)
}

impl History for DiskHistory {
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError> {
        let mut sound = self.lock_sound()?;
        *sound = false;
        // Updated before any reader can see the rows.
        self.change(shard, |extent| extent.newest = extent.newest.max(block));
        let count = self.ask(|store| {
            store.put(shard, block, rows, &self.generations, self.folds())?;
            *self.progress() = store.progress();
            Ok(store.count(shard))
        })?;
        self.change(shard, |extent| extent.payments = count);
        *sound = true;
        Ok(())
    }

    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError> {
        let _writes = self.lock_writes();
        let mut all = self.extents().clone();
        all.entry(shard).or_default().covered = block;
        let all = all.into_iter().map(|(shard, extent)| (shard, extent.covered));
        covered::write(&self.dir.join(NAMES[0]), self.cluster, all, *self.progress())?;
        self.change(shard, |extent| extent.covered = block);
        Ok(())
    }

    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        self.ask(|store| store.state(shard, sequence, &self.generations))
    }

    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.ask(|store| store.find(digest, &self.generations))
    }

    fn perhaps(&self, digest: &[u8; 16]) -> bool {
        self.generations.index(Kind::Keys).view().contains(digest)
    }

    fn warm(&self, digest: &[u8; 16]) {
        self.generations.index(Kind::Keys).view().warm(digest);
    }

    fn allow_generations(&self) {
        self.allows_generations.store(true, Ordering::Relaxed);
    }

    fn allow_folding(&self) {
        self.allows_folding.store(true, Ordering::Relaxed);
    }

    fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    fn extent(&self, shard: u16) -> Extent {
        self.extents().get(&shard).copied().unwrap_or_default()
    }

    fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), HistoryError> {
        self.ask(|store| {
            let _layout = store.hold_layout();
            for row in store.rows(shard, since, from) {
                let (sequence, state) = row?;
                if !take(sequence, &state) {
                    break;
                }
            }
            Ok(())
        })
    }
}
