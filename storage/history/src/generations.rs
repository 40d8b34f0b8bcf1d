//! Turns finished epochs (slices of a keyspace) into runs (sorted key files), and merges those.
//!
//! An epoch that has ended is *sealed*: its keys become a run. The newest runs are merged like the
//! digits of a binary counter, so that a new payment checks few Bloom filters. A run that is large
//! enough is a *generation*, and stays as it is until it is folded into the cold run.
//!
//! A legacy store converts by the same steps. Each step writes a run, then the manifest, then
//! switches the readers over, and only then deletes anything.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use crate::bloom::Bloom;
use crate::cold::{ColdRun, Fold};
use crate::error::{Damage, HistoryError};
use crate::index::{Index, View};
use crate::manifest::{self, Kind, Manifest};
use crate::run::{self, Entry, Run, RunWriter};
use crate::sizes::Sizes;
use crate::store::Store;
use crate::{Status, progress};

/// The number of threads that load filters at startup.
const LOADERS: usize = 4;

/// A store's runs, with their filters in memory.
#[derive(Default)]
pub(crate) struct LoadedRuns {
    manifest: Option<Manifest>,
    runs: Vec<Arc<Run>>,
}

impl LoadedRuns {
    /// Loads the runs. This writes nothing, and needs no lock.
    pub(crate) fn read(store: &Path) -> Result<LoadedRuns, HistoryError> {
        let dir = store.join(manifest::DIR);
        let Some(manifest) = Manifest::read(&dir)? else { return Ok(LoadedRuns::default()) };
        let mut runs = Vec::new();
        for batch in manifest.runs.chunks(LOADERS) {
            runs.extend(in_parallel(batch, |meta| Run::open(&dir, meta).map(Arc::new))?);
        }
        Ok(LoadedRuns { manifest: Some(manifest), runs })
    }

    /// Builds a keyspace's view. The filters of unsealed epochs are rebuilt from the tables.
    fn view(&self, kind: Kind, store: &Store, sizes: Sizes) -> Result<View, HistoryError> {
        let runs = self.runs.iter().filter(|run| run.meta.kind == kind).cloned();
        let (parts, runs): (Vec<_>, Vec<_>) = runs.partition(|run| run.meta.part.is_some());
        let legacy_epochs = self.manifest.as_ref().map(|it| it.legacy_epochs[kind as usize]);
        let mut view = View { cold: ColdRun(parts), runs, legacy_epochs, ..View::default() };
        let (sealed, count) = (view.sealed(), store.epochs(kind).count());
        let legacy_end = legacy_epochs.unwrap_or(count);
        if kind == Kind::Keys && !view.is_converted() {
            view.legacy = Some(Arc::new(store.legacy_filter(sealed..legacy_end)?));
        }
        for epoch in sealed.max(legacy_end)..count {
            // The epoch may have been written with larger sizes.
            let rows = store.epochs(kind).bytes(epoch) / Sizes::row_bytes(kind);
            let mut filter = Bloom::for_digests(sizes.filter_capacity().max(rows));
            match store.entries(kind, epoch, |entry| filter.insert(run::digest(&entry))) {
                // Only the lookups that meet a damaged late row need to fail.
                Err(error) if kind == Kind::Late && error.is_damage() => {
                    filter = Bloom::saturated()
                }
                read => read?,
            }
            view.unsealed.push((epoch, Arc::new(filter)));
        }
        Ok(view)
    }
}

fn in_parallel<I: Sync, O: Send>(
    inputs: &[I],
    work: impl Fn(&I) -> Result<O, HistoryError> + Sync,
) -> Result<Vec<O>, HistoryError> {
    let work = &work;
    thread::scope(|scope| {
        let spawn = |input| thread::Builder::new().spawn_scoped(scope, move || work(input));
        let threads = inputs.iter().map(spawn).collect::<io::Result<Vec<_>>>()?;
        let ended = threads.into_iter().map(thread::ScopedJoinHandle::join);
        ended.map(|ended| ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// What to do next for a keyspace.
pub(crate) enum Step {
    Seal(Kind, u32),
    Merge(Vec<Arc<Run>>),
}

/// The indexes of a store. Only one thread at a time may begin, seal or merge.
pub(crate) struct Generations {
    dir: PathBuf,
    sizes: Sizes,
    /// One index for each [`Kind`].
    indexes: Vec<Index>,
}

impl Generations {
    /// Opens and checks the indexes. `loaded` may predate the store's lock, and so be stale.
    pub(crate) fn open(
        store_dir: &Path,
        store: &Store,
        sizes: Sizes,
        mut loaded: LoadedRuns,
    ) -> Result<Generations, HistoryError> {
        let dir = store_dir.join(manifest::DIR);
        if loaded.manifest != Manifest::read(&dir)? {
            loaded = LoadedRuns::read(store_dir)?;
        }
        let index = |kind: &Kind| {
            Ok(Index::new(loaded.view(*kind, store, sizes)?, sizes.filter_capacity()))
        };
        let this = Generations { dir, sizes, indexes: in_parallel(&Kind::ALL, index)? };
        if store.retired()? > this.sealed_keys() || this.lacks_epochs(store) {
            return Err(Damage::Outdated(this.dir).into());
        }
        if this.is_ahead_of_keys(store) {
            return Err(Damage::Torn(progress::KEYS).into());
        }
        if store.epochs(Kind::Late).count() < this.index(Kind::Late).view().sealed() {
            return Err(Damage::Torn(progress::LATE).into());
        }
        if let Some(manifest) = &loaded.manifest {
            manifest.sweep(&this.dir)?;
        }
        this.skip_closed_epochs(store);
        Ok(this)
    }

    /// Whether some epochs are in neither the tables nor a run. The stored count of deleted epochs
    /// misses this if it comes from the same outdated copy as the runs.
    fn lacks_epochs(&self, store: &Store) -> bool {
        let (keys, sealed) = (store.epochs(Kind::Keys), |kind| self.index(kind).view().sealed());
        (sealed(Kind::Keys)..keys.count()).any(|epoch| keys.bytes(epoch) == 0)
            || sealed(Kind::Late) < store.epochs(Kind::Late).packed()
    }

    /// Whether the runs are newer than the tables of `keys`. An epoch is sealed only when a later
    /// one has rows, except for the last legacy epoch.
    fn is_ahead_of_keys(&self, store: &Store) -> bool {
        let count = store.epochs(Kind::Keys).count();
        let view = self.index(Kind::Keys).view();
        let sealed = view.sealed();
        sealed > 0 && view.legacy_epochs != Some(sealed) && count <= sealed
    }

    pub(crate) fn index(&self, kind: Kind) -> &Index {
        &self.indexes[kind as usize]
    }

    /// Returns how many epochs of `keys` are in runs, or `None` if there are no generations.
    pub(crate) fn sealed_keys(&self) -> Option<u32> {
        let view = self.index(Kind::Keys).view();
        view.legacy_epochs.map(|_| view.sealed())
    }

    /// Whether a conversion has begun and not ended.
    pub(crate) fn is_converting(&self) -> bool {
        let is_converted = |index: &Index| index.view().is_converted();
        self.sealed_keys().is_some() && !self.indexes.iter().all(is_converted)
    }

    /// Keeps the puts of a newly opened store out of legacy and sealed epochs.
    pub(crate) fn skip_closed_epochs(&self, store: &Store) {
        for kind in Kind::ALL {
            let view = self.index(kind).view();
            let Some(first) = view.legacy_epochs.map(|end| end.max(view.sealed())) else { return };
            drop(view);
            store.epochs(kind).continue_from(first, self.sizes.epoch_bytes_of(kind));
        }
    }

    /// Ends the legacy epochs. No put may run meanwhile.
    pub(crate) fn begin_conversion(&self, store: &Store) -> Result<(), HistoryError> {
        let legacy_epochs = Kind::ALL.map(|kind| store.epochs(kind).count());
        Manifest { legacy_epochs, runs: Vec::new() }.write(&self.dir)?;
        for (index, count) in self.indexes.iter().zip(legacy_epochs) {
            index.change(|view| {
                view.legacy_epochs = Some(count);
                view.prune();
            });
        }
        self.skip_closed_epochs(store);
        Ok(())
    }

    /// Returns the next step that is due. `late` has priority: it is small, and must not starve.
    pub(crate) fn next_step(&self, store: &Store) -> Option<Step> {
        [Kind::Late, Kind::Keys].into_iter().find_map(|kind| self.next_step_of(kind, store))
    }

    fn next_step_of(&self, kind: Kind, store: &Store) -> Option<Step> {
        let (newest, full) = (store.epochs(kind).newest(), self.sizes.generation_keys);
        let view = self.index(kind).view();
        // A merge must not reach into the runs that are being folded.
        let is_final =
            |run: &Arc<Run>| run.meta.keys >= full || run.meta.epochs.end <= view.cold.target();
        let open = view.runs.rsplit(is_final).next().unwrap_or_default();
        let keys = |runs: &[Arc<Run>]| runs.iter().map(|run| run.meta.keys).sum::<u64>();
        if let Some(end) = (2..=open.len()).find(|end| keys(&open[..*end]) >= full) {
            return Some(Step::Merge(open[..end].to_vec()));
        }
        // A backlog is sealed first, so that its keys are merged only once.
        if view.sealed() < newest {
            return Some(Step::Seal(kind, view.sealed()));
        }
        // Merge from the first run that is no larger than all newer ones together. Allow 10 % of
        // slack, because epochs differ a little in size.
        let is_matched = |at: &usize| 9 * open[*at].meta.keys <= 10 * keys(&open[at + 1..]);
        let first = (0..open.len().saturating_sub(1)).find(is_matched)?;
        Some(Step::Merge(open[first..].to_vec()))
    }

    pub(crate) fn seal(
        &self,
        kind: Kind,
        epoch: u32,
        mut entries: Vec<Entry>,
    ) -> Result<(), HistoryError> {
        entries.sort_unstable_by_key(run::sort_key);
        let mut writer = RunWriter::new(&self.dir, entries.len() as u64)?;
        entries.into_iter().try_for_each(|entry| writer.push(&entry))?;
        self.commit(writer.finish(kind, epoch..epoch + 1)?)
    }

    pub(crate) fn merge(&self, runs: Vec<Arc<Run>>) -> Result<(), HistoryError> {
        let merged = Run::merge(&self.dir, &runs)?;
        // Only closed files can be deleted gradually.
        drop(runs);
        self.commit(merged)
    }

    fn views(&self) -> [View; 2] {
        Kind::ALL.map(|kind| View::clone(&self.index(kind).view()))
    }

    fn next_fold(&self) -> Option<Fold> {
        let views = self.views();
        views.iter().find_map(Fold::resume).or_else(|| Fold::begin(&views, self.sizes.filter_bytes))
    }

    /// Writes one part of the cold run. Returns `false` if no fold is due.
    pub(crate) fn fold_step(&self) -> Result<bool, HistoryError> {
        let Some(fold) = self.next_fold() else { return Ok(false) };
        let part = fold.write(&self.dir)?;
        drop(fold);
        self.commit(part)?;
        Ok(true)
    }

    pub(crate) fn status(&self, store: &Store, folds: bool) -> Status {
        let views = self.views();
        let mut status = Status {
            filter_bytes: views.iter().map(View::memory_bytes).sum(),
            cold_keys: views[Kind::Keys as usize].cold.keys(),
            backlog_keys: self.next_fold().filter(|_| folds).map_or(0, |fold| fold.keys_left()),
            unsealed_epochs: 0,
            tables: store.tables() as u64,
        };
        if self.sealed_keys().is_none() {
            return status;
        }
        for (kind, view) in Kind::ALL.into_iter().zip(&views) {
            let unsealed = u64::from(store.epochs(kind).newest().saturating_sub(view.sealed()));
            status.unsealed_epochs += unsealed;
            status.backlog_keys += unsealed * self.sizes.epoch_rows;
            if let Some(Step::Merge(runs)) = self.next_step_of(kind, store) {
                status.backlog_keys += runs.iter().map(|run| run.meta.keys).sum::<u64>();
            }
        }
        status
    }

    /// Durably replaces the runs that this run covers.
    fn commit(&self, run: Run) -> Result<(), HistoryError> {
        let (kind, run, mut views) = (run.meta.kind, Arc::new(run), self.views());
        views[kind as usize].add(Arc::clone(&run));
        let manifest = Manifest {
            legacy_epochs: views.each_ref().map(|view| view.legacy_epochs.expect("it has begun")),
            runs: views.iter().flat_map(View::files).map(|run| run.meta.clone()).collect(),
        };
        manifest.write(&self.dir)?;
        self.index(kind).change(|view| view.add(run));
        Ok(manifest.sweep(&self.dir)?)
    }
}
