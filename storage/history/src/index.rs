//! The in-memory index of which epochs and runs of a keyspace may contain a digest.
//!
//! Each Bloom filter contains all digests of its own epoch or run, even if another filter matches
//! them. Otherwise a false positive could hide a payment, which would then be charged twice.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};

use crate::HistoryError;
use crate::bloom::Bloom;
use crate::cold::ColdRun;
use crate::filter::Filter;
use crate::run::Run;

/// The current [`View`]. Readers take no lock.
pub(crate) struct Index {
    view: ArcSwap<View>,
    write_lock: Mutex<()>,
    /// Digests that the filter of an epoch is sized for.
    capacity: u64,
}

#[derive(Clone, Default)]
pub(crate) struct View {
    /// The cold run, which covers the epochs before those of `runs`.
    pub(crate) cold: ColdRun,
    /// The runs (sorted key files), oldest first.
    pub(crate) runs: Vec<Arc<Run>>,
    /// The number of *legacy* epochs, which predate generations and have no filter of their own, or
    /// `None` if the store has no generations yet, so that all epochs are legacy.
    pub(crate) legacy_epochs: Option<u32>,
    /// The common filter of those epochs, until all of them are in runs. `late` has none.
    pub(crate) legacy: Option<Arc<Filter>>,
    /// The later epochs that are in no run yet.
    pub(crate) unsealed: Vec<(u32, Arc<Bloom>)>,
}

impl Index {
    pub(crate) fn new(view: View, capacity: u64) -> Index {
        Index { view: ArcSwap::from_pointee(view), write_lock: Mutex::new(()), capacity }
    }

    /// Returns the current view. Its holder must not wait for a lock or change the index.
    pub(crate) fn view(&self) -> Guard<Arc<View>> {
        self.view.load()
    }

    /// Updates the view, and waits until no reader holds the old one. The caller may then delete
    /// what only the old view used, and the payment path never has to free a filter.
    pub(crate) fn change(&self, change: impl FnOnce(&mut View)) {
        let _lock = self.write_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let mut view = View::clone(&self.view());
        change(&mut view);
        let mut earlier = self.view.swap(Arc::new(view));
        while let Err(shared) = Arc::try_unwrap(earlier) {
            earlier = shared;
            thread::sleep(Duration::from_micros(200));
        }
    }

    /// Returns a function that adds a digest to an epoch's filter. Only one thread may call it,
    /// before it writes the digest's row.
    pub(crate) fn inserter(&self) -> impl FnMut(u32, &[u8; 16]) {
        let mut current: Option<(u32, Option<Arc<Bloom>>)> = None;
        move |epoch: u32, digest: &[u8; 16]| {
            current.take_if(|(of, _)| *of != epoch);
            match &current.get_or_insert_with(|| (epoch, self.filter_for(epoch))).1 {
                Some(filter) => filter.insert(digest),
                None => self.view().legacy.iter().for_each(|filter| filter.insert(digest)),
            }
        }
    }

    /// Finds or adds an epoch's filter. Returns `None` for a legacy epoch.
    fn filter_for(&self, epoch: u32) -> Option<Arc<Bloom>> {
        let view = self.view();
        if view.is_legacy(epoch) {
            return None;
        }
        if let Some(filter) = view.filter(epoch) {
            return Some(Arc::clone(filter));
        }
        drop(view);
        let filter = Arc::new(Bloom::for_digests(self.capacity));
        self.change(|view| view.unsealed.push((epoch, Arc::clone(&filter))));
        Some(filter)
    }
}

impl View {
    /// Returns the number of epochs that are sealed into runs.
    pub(crate) fn sealed(&self) -> u32 {
        self.runs.last().map_or(self.cold.end(), |run| run.meta.epochs.end)
    }

    /// The memory that folding can free.
    pub(crate) fn run_bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.memory_bytes()).sum()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let unsealed = self.unsealed.iter().map(|(_, filter)| filter.bytes());
        let legacy = self.legacy.iter().map(|filter| filter.bytes());
        self.files().map(|run| run.memory_bytes()).chain(unsealed).chain(legacy).sum()
    }

    /// The cold run's parts, and then the other runs.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.cold.0.iter().chain(&self.runs)
    }

    /// Adds a run, replacing those that it covers.
    pub(crate) fn add(&mut self, run: Arc<Run>) {
        if let Some(part) = run.meta.part {
            self.cold.replace(part.index.into(), run);
            self.runs.retain(|run| run.meta.epochs.end > self.cold.end());
        } else {
            let at = |epoch| self.runs.partition_point(|run| run.meta.epochs.start < epoch);
            let covered = at(run.meta.epochs.start)..at(run.meta.epochs.end);
            self.runs.splice(covered, [run]);
        }
        let follows =
            |end, run: &Arc<Run>| (run.meta.epochs.start == end).then_some(run.meta.epochs.end);
        let end = self.runs.iter().try_fold(self.cold.end(), follows);
        assert!(end.is_some(), "runs leave no epoch out");
        self.prune();
    }

    /// Whether every legacy epoch is in a run.
    pub(crate) fn is_converted(&self) -> bool {
        !self.is_legacy(self.sealed())
    }

    fn is_legacy(&self, epoch: u32) -> bool {
        self.legacy_epochs.is_none_or(|count| epoch < count)
    }

    fn filter(&self, epoch: u32) -> Option<&Arc<Bloom>> {
        self.unsealed.iter().rfind(|(of, _)| *of == epoch).map(|(_, filter)| filter)
    }

    fn filters(&self) -> impl Iterator<Item = &Bloom> {
        let unsealed = self.unsealed.iter().map(|(_, filter)| &**filter);
        unsealed.chain(self.runs.iter().flat_map(|run| &run.filter))
    }

    /// Returns `false` only if the digest was never inserted. Valid only for the keyspace `keys`.
    pub(crate) fn contains(&self, digest: &[u8; 16]) -> bool {
        self.cold.end() > 0 || self.matches_filter(digest)
    }

    pub(crate) fn matches_filter(&self, digest: &[u8; 16]) -> bool {
        self.filters().any(|filter| filter.contains(digest))
            || self.legacy.as_ref().is_some_and(|filter| filter.contains(digest))
    }

    pub(crate) fn prefetch(&self, digest: &[u8; 16]) {
        if self.cold.end() > 0 {
            return;
        }
        self.filters().for_each(|filter| filter.prefetch(digest));
        self.legacy.iter().for_each(|filter| filter.prefetch(digest));
    }

    /// Whether an epoch's tables must be searched before the runs.
    pub(crate) fn must_search(&self, epoch: u32, digest: &[u8; 16]) -> bool {
        if !self.is_legacy(epoch) {
            return self.filter(epoch).is_some_and(|filter| filter.contains(digest));
        }
        epoch >= self.sealed() && self.legacy.as_ref().is_none_or(|filter| filter.contains(digest))
    }

    /// The newest entry that the runs have. The caller knows that no epoch before `oldest` has one.
    pub(crate) fn find(
        &self,
        digest: &[u8; 16],
        oldest: u32,
    ) -> Result<Option<(u16, u64)>, HistoryError> {
        match self.runs.iter().rev().find_map(|run| run.find(digest).transpose()) {
            None if oldest < self.cold.end() => self.cold.find(digest),
            found => found.transpose(),
        }
    }

    /// Frees the filters that runs have replaced.
    pub(crate) fn prune(&mut self) {
        let sealed = self.sealed();
        self.unsealed.retain(|(epoch, _)| *epoch >= sealed);
        if self.is_converted() {
            self.legacy = None;
        }
    }
}
