//! The on-disk history: a store in a directory, which reopens itself after a failure.
//!
//! `lib.rs` defines the terms: put, epoch, run, generation, fold, volume and late row.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::thread::{self, JoinHandle};

use storage::pace::Job;

use crate::cold::PARTS;
use crate::generations::{Generations, LoadedRuns, Step};
use crate::manifest::{self, Kind, Manifest};
use crate::packing::{Packing, StateKind};
use crate::progress::{self, Progress};
use crate::sizes::{GENERATION_KEYS, Sizes};
use crate::store::Store;
use crate::{
    Damage, Extent, History, HistoryError, HistoryWarning, Row, Scrub, Status, covered, files,
    foreign,
};

/// The store's subdirectory, and its temporary name during creation.
const STORE_DIRS: [&str; 2] = ["store", "store.new"];
/// The subdirectory into which other programs' files are moved.
const FOREIGN: &str = "foreign";
/// The free bytes required to reopen a store, since a failed reopen makes it unreadable.
const REOPEN_SPACE: usize = 16 << 20;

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
    /// The key indexes. They are outside the store's lock, so the payment path never blocks.
    generations: Generations,
    allows_generations: AtomicBool,
    allows_folding: AtomicBool,
    /// The progress of deleting replaced tables. The lock is held during each merge step.
    retired: Mutex<Retired>,
    /// The open store, or `None` after a failed reopen.
    store: RwLock<Option<Store>>,
    extents: Mutex<HashMap<u16, Extent>>,
    /// The progress as of the last successful put.
    progress: Mutex<Progress>,
    /// Whether the store was opened with rows beyond its recorded progress.
    has_unrecorded_rows: bool,
    /// Whether the last put succeeded. The lock is held during each put.
    healthy: Mutex<bool>,
    warnings: Warnings,
}

/// How many epochs of each keyspace have had their tables deleted.
#[derive(Default)]
struct Retired {
    keys: Option<u32>,
    states: [u32; 2],
}

#[derive(Default)]
struct Warnings(Mutex<Vec<HistoryWarning>>);

impl Warnings {
    fn lock(&self) -> MutexGuard<'_, Vec<HistoryWarning>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A store whose filters are loaded in the background. Nothing is written before [`Self::finish`].
pub struct HistoryLoader {
    dir: PathBuf,
    filter_mib: Option<u32>,
    site: u64,
    loading: Option<JoinHandle<Result<LoadedRuns, HistoryError>>>,
}

impl HistoryLoader {
    /// Starts to load the store in a directory, if there is one.
    pub fn start(dir: &Path) -> HistoryLoader {
        let (store, thread) =
            (dir.join(STORE_DIRS[0]), thread::Builder::new().name("history-load".into()));
        let loading = thread.spawn(move || LoadedRuns::read(&store)).ok();
        HistoryLoader { dir: dir.to_owned(), filter_mib: None, site: 0, loading }
    }

    /// Limits the filters' memory, from [`History::allow_folding`] on.
    #[must_use]
    pub fn with_filter_mib(self, filter_mib: Option<u32>) -> HistoryLoader {
        HistoryLoader { filter_mib, ..self }
    }

    /// Staggers this site's merges against those of the other sites, which store the same keys.
    #[must_use]
    pub fn at_site(self, site: u64) -> HistoryLoader {
        HistoryLoader { site, ..self }
    }

    /// As [`DiskHistory::open`], with `generation_keys` keys per generation.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn finish(self, cluster: u64, generation_keys: u64) -> Result<DiskHistory, HistoryError> {
        let sizes = Sizes::new(generation_keys).at_site(self.site);
        let sizes = self.filter_mib.map_or(sizes, |mib| sizes.with_filter_mib(mib));
        // If the background load failed, it is repeated and reported under the store's lock.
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

    /// Opens another store with the same sizes and the same permitted on-disk formats.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn open_with_same_settings(&self, dir: &Path) -> Result<DiskHistory, HistoryError> {
        let mut other = DiskHistory::open_with(dir, self.cluster, self.sizes)?;
        *other.allows_generations.get_mut() |= self.generations.sealed_keys().is_some();
        *other.allows_folding.get_mut() |= self.may_fold();
        Ok(other)
    }

    pub(crate) fn open_with(
        dir: &Path,
        cluster: u64,
        sizes: Sizes,
    ) -> Result<DiskHistory, HistoryError> {
        DiskHistory::open_loaded(dir, cluster, sizes, LoadedRuns::default)
    }

    fn open_loaded(
        dir: &Path,
        cluster: u64,
        sizes: Sizes,
        loaded: impl FnOnce() -> LoadedRuns,
    ) -> Result<DiskHistory, HistoryError> {
        let [name, new] = STORE_DIRS.map(|name| dir.join(name));
        if !name.try_exists()? {
            create(&new, &name, cluster, sizes)?;
        }
        let warnings = Warnings::default();
        let store = open(dir, sizes, &warnings)?;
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
        if store.late_is_ahead() {
            return Err(Damage::Torn(progress::PAGES).into());
        }
        Ok(DiskHistory {
            dir: dir.to_owned(),
            cluster,
            sizes,
            damaged: AtomicBool::new(false),
            generations,
            allows_generations: AtomicBool::new(false),
            // Once a put has recorded its dependencies, every later put must do so too.
            allows_folding: AtomicBool::new(store.needed_keys().is_some()),
            retired: Mutex::default(),
            extents: Mutex::new(extents),
            progress: Mutex::new(progress),
            has_unrecorded_rows: progress != recorded,
            store: RwLock::new(Some(store)),
            healthy: Mutex::new(true),
            warnings,
        })
    }

    /// Checks that the newest rows have their keys, which every put writes first. This finds a
    /// *torn* copy (one taken while the store was being written) even if its recorded progress is
    /// outdated too, or was never written. `digest_of` reads the digest from a state. Unreadable
    /// rows are left to lookups and the scrub.
    ///
    /// # Errors
    /// [`Damage::Torn`].
    pub fn with_checked_keys(
        self,
        digest_of: fn(&[u8]) -> Option<[u8; 16]>,
    ) -> Result<DiskHistory, HistoryError> {
        let digest = |(_, state): (u64, Vec<u8>)| digest_of(&state);
        let is_torn = self.with_store(|store| {
            let mut borders = store.border_rows().flatten().filter_map(digest);
            let is_lost =
                |digest: [u8; 16]| matches!(store.find(&digest, &self.generations), Ok(None));
            // Late rows need this check only if neither the recorded progress nor their
            // dependencies vouch for them. There may be many, so a filter match counts as found.
            let is_unchecked =
                self.has_unrecorded_rows && store.states(StateKind::Late).deps().is_none();
            let keys = self.generations.index(Kind::Keys);
            let late = store.newest_late_rows().map_while(Result::ok).filter_map(digest);
            let mut late = late.filter(|digest| !keys.view().matches_filter(digest));
            Ok(borders.any(is_lost) || is_unchecked && late.any(is_lost))
        })?;
        if is_torn { Err(Damage::Torn(progress::KEYS).into()) } else { Ok(self) }
    }

    /// Takes the next step of merging, packing or folding, which may last many seconds. Puts and
    /// lookups continue meanwhile. Returns `false` if there is nothing to do for now, or the store
    /// waits for [`History::allow_generations`].
    ///
    /// # Errors
    /// [`HistoryError`]. Nothing is lost, and the step can be repeated.
    pub fn merge_step(&self) -> Result<bool, HistoryError> {
        let mut retired = self.retired.lock().unwrap_or_else(PoisonError::into_inner);
        let generations = &self.generations;
        match generations.sealed_keys() {
            None if !self.allows_generations.load(Ordering::Relaxed) => return Ok(false),
            None => {
                let _writes = self.lock_healthy()?;
                self.with_store(|store| generations.begin_conversion(store))?;
            }
            Some(sealed) if retired.keys != Some(sealed) => {
                let is_converted = generations.index(Kind::Keys).view().is_converted();
                let tables = self.with_store(|store| {
                    Ok(crate::tables::hold_open(&store.epochs(Kind::Keys).keyspace))
                })?;
                self.with_store(|store| store.retire(sealed, is_converted))?;
                tables.into_iter().for_each(storage::disk::LargeFile::free_if_deleted);
                retired.keys = Some(sealed);
            }
            Some(_) => {
                return self.write_file(&mut retired).inspect_err(|error| self.note_damage(error));
            }
        }
        Ok(true)
    }

    fn may_fold(&self) -> bool {
        self.allows_folding.load(Ordering::Relaxed)
    }

    /// Writes the next file, or returns `false` if none is due. Folds go last: they may take hours.
    fn write_file(&self, retired: &mut Retired) -> Result<bool, HistoryError> {
        if self.write_run()? {
            return Ok(true);
        }
        if !self.may_fold() {
            return Ok(false);
        }
        let [pages, late] = &mut retired.states;
        Ok(self.pack_step(StateKind::Pages, pages)?
            || self.pack_step(StateKind::Late, late)?
            || self.generations.fold_step()?)
    }

    /// Deletes the last volume's tables, or writes the next volume. Returns `false` if idle.
    fn pack_step(&self, states: StateKind, retired: &mut u32) -> Result<bool, HistoryError> {
        let packed = self.with_store(|store| Ok(store.states(states).packed()))?;
        if *retired < packed {
            if self.with_store(|store| store.drop_packed(states))? {
                *retired = packed;
            }
            return Ok(*retired == packed);
        }
        let ended = match states {
            StateKind::Pages => self.with_store(|store| Ok(store.states(states).newest()))?,
            StateKind::Late => self.generations.index(Kind::Late).view().sealed(),
        };
        // Recent epochs stay unpacked, so that a site that was down briefly is sent only those.
        let count = self.sizes.volume_epochs[states as usize];
        if ended < packed + count + count.div_ceil(2) {
            return Ok(false);
        }
        let (dir, epochs) = (states.dir(&self.dir.join(STORE_DIRS[0])), packed..packed + count);
        let mut packing = self.with_store(|store| Packing::begin(&dir, store, states, epochs))?;
        while self.with_store(|store| packing.copy_slice(store))? {}
        let volume = packing.finish()?;
        self.with_store(|store| {
            volume.commit(&dir)?;
            store.add_volume(states, volume);
            Ok(true)
        })
    }

    /// Returns the store's status, without reading the disk.
    ///
    /// # Errors
    /// [`HistoryError::Stopped`].
    pub fn status(&self) -> Result<Status, HistoryError> {
        self.with_store(|store| Ok(self.generations.status(store, self.may_fold())))
    }

    /// [`Status::cold_keys`] of a store that another process may have open.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn cold_keys(dir: &Path) -> Result<u64, HistoryError> {
        let manifest = Manifest::read(&dir.join(STORE_DIRS[0]).join(manifest::DIR))?;
        let mut parts = manifest.map_or_else(Vec::new, |manifest| manifest.runs);
        parts.retain(|run| run.kind == Kind::Keys && run.part.is_some());
        Ok(if parts.len() < PARTS { 0 } else { parts.iter().map(|part| part.keys).sum() })
    }

    /// Seals an epoch or merges runs. Returns `false` if neither is due.
    fn write_run(&self) -> Result<bool, HistoryError> {
        match self.with_store(|store| Ok(self.generations.next_step(store)))? {
            Some(Step::Seal(kind, epoch)) => {
                let mut entries = Vec::with_capacity(self.sizes.filter_capacity() as usize);
                self.with_store(|store| store.entries(kind, epoch, |entry| entries.push(entry)))?;
                self.generations.seal(kind, epoch, entries)?;
            }
            Some(Step::Merge(runs)) => self.generations.merge(runs)?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the conversion of a legacy store to generations is still in progress.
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
        scrub
            .step(&self.dir.join(STORE_DIRS[0]), self.cluster)
            .inspect_err(|error| self.note_damage(error))
    }

    /// Scrubs a whole store at full speed, from the disk and not from the page cache. Does not open
    /// the store, so it also names the damaged file of one that does not open.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn verify(dir: &Path, cluster: u64) -> Result<(), HistoryError> {
        let (store, mut scrub) = (dir.join(STORE_DIRS[0]), Scrub::from_disk());
        while scrub.step(&store, cluster)?.is_some() {}
        Ok(())
    }

    /// Returns the warnings since the last call. May wait for a put.
    pub fn take_warnings(&self) -> Vec<HistoryWarning> {
        self.note_failed_merge(&self.store.read().unwrap_or_else(PoisonError::into_inner));
        std::mem::take(&mut self.warnings.lock())
    }

    /// Whether the store is open and its background merging has not failed.
    pub(crate) fn is_merging(&self) -> bool {
        self.with_store(Store::check_merging).is_ok()
    }

    #[cfg(test)]
    pub(crate) fn l0_tables(&self) -> usize {
        self.with_store(|store| Ok(store.l0_tables())).unwrap()
    }

    fn note_failed_merge(&self, store: &Option<Store>) {
        if store.as_ref().is_some_and(Store::take_failed_merge) {
            self.warnings.lock().push(HistoryWarning::MergeFailed);
        }
    }

    fn extents(&self) -> MutexGuard<'_, HashMap<u16, Extent>> {
        self.extents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update_extent(&self, shard: u16, change: impl FnOnce(&mut Extent)) {
        change(self.extents().entry(shard).or_default());
    }

    /// Calls `f` with the store, which stays open meanwhile.
    fn with_store<T>(
        &self,
        f: impl FnOnce(&Store) -> Result<T, HistoryError>,
    ) -> Result<T, HistoryError> {
        let store: RwLockReadGuard<_> = self.store.read().unwrap_or_else(PoisonError::into_inner);
        f(store.as_ref().ok_or(HistoryError::Stopped)?).inspect_err(|error| self.note_damage(error))
    }

    fn note_damage(&self, error: &HistoryError) {
        self.damaged.fetch_or(error.is_damage(), Ordering::Relaxed);
    }

    /// Takes the writer's lock. A checkpoint may hold it while pausing to limit its disk load, so
    /// those pauses are suspended meanwhile: a snapshot must not wait for them.
    fn lock_writes(&self) -> MutexGuard<'_, bool> {
        let _hurry = Job::Checkpoint.hurry();
        self.healthy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the writer's lock, and reopens the store if it has failed.
    fn lock_healthy(&self) -> Result<MutexGuard<'_, bool>, HistoryError> {
        let mut healthy = self.lock_writes();
        if !*healthy || !self.is_merging() {
            self.reopen().inspect_err(|error| self.note_damage(error))?;
            *healthy = true;
        }
        Ok(healthy)
    }

    /// Reopens the store, which removes a failed put's leftovers and restarts merging.
    fn reopen(&self) -> Result<(), HistoryError> {
        let probe = self.dir.join("space");
        let space = fs::write(&probe, vec![0; REOPEN_SPACE]);
        // A leftover probe file is harmless.
        let _ = fs::remove_file(&probe);
        space?;
        // Suspend the merge's pauses: it may hold the read lock, and while this thread waits for
        // the write lock, all lookups wait too.
        let _hurry = Job::Merge.hurry();
        let mut store = self.store.write().unwrap_or_else(PoisonError::into_inner);
        self.note_failed_merge(&store);
        // The old instance must close before the new one opens.
        drop(store.take());
        self.generations.skip_closed_epochs(store.insert(open(
            &self.dir,
            self.sizes,
            &self.warnings,
        )?));
        Ok(())
    }
}

fn open(dir: &Path, sizes: Sizes, warnings: &Warnings) -> Result<Store, HistoryError> {
    let store = dir.join(STORE_DIRS[0]);
    files::check(&store)?;
    foreign::clear(&store, &dir.join(FOREIGN), |warning| warnings.lock().push(warning))?;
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
        let mut healthy = self.lock_healthy()?;
        *healthy = false;
        // Update the extent before any reader can see the rows.
        self.update_extent(shard, |extent| extent.newest = extent.newest.max(block));
        let count = self.with_store(|store| {
            store.put(shard, block, rows, &self.generations, self.may_fold())?;
            *self.progress() = store.progress();
            Ok(store.count(shard))
        })?;
        self.update_extent(shard, |extent| extent.payments = count);
        *healthy = true;
        Ok(())
    }

    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError> {
        let _writes = self.lock_writes();
        let mut all = self.extents().clone();
        all.entry(shard).or_default().covered = block;
        let all = all.into_iter().map(|(shard, extent)| (shard, extent.covered));
        covered::write(&self.dir.join(STORE_DIRS[0]), self.cluster, all, *self.progress())?;
        self.update_extent(shard, |extent| extent.covered = block);
        Ok(())
    }

    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        self.with_store(|store| store.state(shard, sequence, &self.generations))
    }

    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.with_store(|store| store.find(digest, &self.generations))
    }

    fn may_contain(&self, digest: &[u8; 16]) -> bool {
        self.generations.index(Kind::Keys).view().contains(digest)
    }

    fn prefetch(&self, digest: &[u8; 16]) {
        self.generations.index(Kind::Keys).view().prefetch(digest);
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
        self.with_store(|store| {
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
