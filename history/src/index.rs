//! Knows in memory which epochs and runs of a keyspace may have a digest.
//!
//! Every filter here has all digests of its own epoch or run, whatever other filters say of them.
//! Otherwise a false positive elsewhere would hide a payment, and it would be charged twice.
//! Tested by `tests/generations.rs`.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};

use crate::HistoryError;
use crate::bloom::Bloom;
use crate::filter::Filter;
use crate::run::Run;

/// The current [`View`]. Readers take no lock.
pub(crate) struct Index {
    view: ArcSwap<View>,
    changing: Mutex<()>,
    /// Digests that the filter of an epoch is sized for.
    capacity: u64,
}

#[derive(Clone, Default)]
pub(crate) struct View {
    /// Oldest first.
    pub(crate) runs: Vec<Arc<Run>>,
    /// How many epochs have no filter of their own. `None`: all, as the store has no generations.
    pub(crate) legacy_epochs: Option<u32>,
    /// The common filter of those epochs, until all of them are in runs. `late` has none.
    pub(crate) legacy: Option<Arc<Filter>>,
    /// The later epochs that are in no run yet.
    pub(crate) unsealed: Vec<(u32, Arc<Bloom>)>,
}

impl Index {
    pub(crate) fn new(view: View, capacity: u64) -> Index {
        Index { view: ArcSwap::from_pointee(view), changing: Mutex::new(()), capacity }
    }

    /// The holder must wait for no lock, and must not change the index.
    pub(crate) fn view(&self) -> Guard<Arc<View>> {
        self.view.load()
    }

    /// Returns when no reader has an earlier view. So the caller may delete what only those relied
    /// on, and it never falls to the payment path to free a filter.
    pub(crate) fn change(&self, change: impl FnOnce(&mut View)) {
        let _alone = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut view = View::clone(&self.view());
        change(&mut view);
        let mut earlier = self.view.swap(Arc::new(view));
        while let Err(shared) = Arc::try_unwrap(earlier) {
            earlier = shared;
            thread::sleep(Duration::from_micros(200));
        }
    }

    /// Notes a digest before it is written to an epoch. One thread inserts.
    pub(crate) fn insert(&self, epoch: u32, digest: &[u8; 16]) {
        let view = self.view();
        if view.is_legacy(epoch) {
            return view.legacy.iter().for_each(|filter| filter.insert(digest));
        }
        if let Some(filter) = view.filter(epoch) {
            return filter.insert(digest);
        }
        drop(view);
        let filter = Bloom::for_digests(self.capacity);
        filter.insert(digest);
        self.change(|view| view.unsealed.push((epoch, Arc::new(filter))));
    }
}

impl View {
    /// The epochs before this one are in runs.
    pub(crate) fn sealed(&self) -> u32 {
        self.runs.last().map_or(0, |run| run.listed.epochs.end)
    }

    /// Whether every legacy epoch is in a run.
    pub(crate) fn is_converted(&self) -> bool {
        !self.is_legacy(self.sealed())
    }

    fn is_legacy(&self, epoch: u32) -> bool {
        self.legacy_epochs.is_none_or(|count| epoch < count)
    }

    fn filter(&self, epoch: u32) -> Option<&Bloom> {
        self.unsealed.iter().rfind(|(of, _)| *of == epoch).map(|(_, filter)| &**filter)
    }

    fn filters(&self) -> impl Iterator<Item = &Bloom> {
        let unsealed = self.unsealed.iter().map(|(_, filter)| &**filter);
        unsealed.chain(self.runs.iter().map(|run| &run.filter))
    }

    /// Of `keys`. `false`: never inserted.
    pub(crate) fn contains(&self, digest: &[u8; 16]) -> bool {
        self.filters().any(|filter| filter.contains(digest))
            || self.legacy.as_ref().is_some_and(|filter| filter.contains(digest))
    }

    pub(crate) fn warm(&self, digest: &[u8; 16]) {
        self.filters().for_each(|filter| filter.warm(digest));
        self.legacy.iter().for_each(|filter| filter.warm(digest));
    }

    /// Whether an epoch's tables must be searched before the runs.
    pub(crate) fn must_search(&self, epoch: u32, digest: &[u8; 16]) -> bool {
        if !self.is_legacy(epoch) {
            return self.filter(epoch).is_some_and(|filter| filter.contains(digest));
        }
        epoch >= self.sealed() && self.legacy.as_ref().is_none_or(|filter| filter.contains(digest))
    }

    /// The newest entry that the runs have.
    pub(crate) fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.runs.iter().rev().find_map(|run| run.find(digest).transpose()).transpose()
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
