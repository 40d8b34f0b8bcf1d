//! Raft's storage for one shard: the log entries that consensus may still need.
//!
//! Memory holds recent entries, and only the terms of older ones, so that a follower far behind can
//! be probed. The worker reads old entries back from the log files on request
//! ([`Store::take_wanted`], [`Store::put_fetched`]).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use storage::{CHAIN_START, chain_next};

use super::Base;
use super::members;

/// Entries read back from the log files.
struct Fetched {
    first: u64,
    entries: Vec<Entry>,
}

/// Entries that a follower needs and memory no longer holds.
#[derive(Debug)]
pub struct WantedEntries {
    pub from: u64,
    /// The exclusive end index.
    pub to: u64,
    /// An approximate limit on the bytes to read.
    pub max_bytes: u64,
    /// To be handed back with the entries.
    pub context: GetEntriesContext,
}

/// The limit on concurrent reads. Each follower needs at most one.
const WANTED_MAX: usize = 16;

const TAIL_MAX: usize = 4096;

pub struct Store {
    /// The entries from `first` on, each with the hash chain's value after it.
    tail: VecDeque<(Entry, [u8; 32])>,
    first: u64,
    /// The hash chain's value before the entry `first`.
    chain: [u8; 32],
    /// Index, term and chain value of an entry that is about to be appended. Index and term identify
    /// an entry and all before it, so the value cannot go stale.
    pub(super) next_chain: Option<(u64, u64, [u8; 32])>,
    /// The first index and the term of each run of entries with one term, from `known_from` on.
    terms: Vec<(u64, u64)>,
    /// The first index whose term is known, or 0 if the log is complete. Later entries can be
    /// served.
    known_from: u64,
    bytes: usize,
    hard_state: HardState,
    members: ConfState,
    wanted: RefCell<Vec<WantedEntries>>,
    /// First indexes of entries that are being read back.
    reading: RefCell<Vec<u64>>,
    fetched: RefCell<Vec<Fetched>>,
    offered_snapshot: Option<Base>,
    wants_snapshot: Cell<bool>,
}

impl Store {
    pub fn new(voters: &[u64]) -> Self {
        let mut members = ConfState::default();
        members.set_voters(voters.to_vec());
        Self {
            tail: VecDeque::new(),
            first: 1,
            chain: CHAIN_START,
            next_chain: None,
            terms: Vec::new(),
            known_from: 0,
            bytes: 0,
            hard_state: HardState::default(),
            members,
            wanted: RefCell::new(Vec::new()),
            reading: RefCell::new(Vec::new()),
            fetched: RefCell::new(Vec::new()),
            offered_snapshot: None,
            wants_snapshot: Cell::new(false),
        }
    }

    /// A log that starts after a snapshot.
    pub fn from_base(base: &Base) -> Self {
        let mut store = Self::new(&[]);
        store.rebase(base);
        store
    }

    /// Restarts the log after a snapshot.
    pub fn rebase(&mut self, base: &Base) {
        self.tail.clear();
        self.bytes = 0;
        (self.first, self.chain, self.known_from) = (base.index + 1, base.chain, base.index);
        self.terms = vec![(base.index, base.term)];
        self.members = base.members.conf_state();
        self.wanted.get_mut().clear();
        self.reading.get_mut().clear();
        self.fetched.get_mut().clear();
    }

    pub fn offer_snapshot(&mut self, base: Base) {
        if self.offered_snapshot.is_none_or(|offer| offer.index < base.index) {
            self.offered_snapshot = Some(base);
            self.wants_snapshot.set(false);
        }
    }

    pub fn withdraw_snapshot(&mut self, index: u64) {
        if self.offered_snapshot.is_some_and(|offer| offer.index == index) {
            self.offered_snapshot = None;
            self.wants_snapshot.set(true);
        }
    }

    pub fn wants_snapshot(&self) -> bool {
        self.wants_snapshot.get()
    }

    /// Records the term of an entry that the snapshot already includes, as followers may still need
    /// the entry. Later entries are dropped. `first` is set if the log begins with it.
    pub fn note_below_base(&mut self, index: u64, term: u64, first: bool) {
        debug_assert!(index < self.first, "at or below the base");
        self.truncate_tail(self.first);
        if first || index <= self.known_from {
            // Earlier terms are unknown. At index 1 there are none, so the log is complete.
            self.known_from = if index == 1 { 0 } else { index };
            self.terms.clear();
        }
        self.truncate_terms(index);
        self.note_term(index, term);
    }

    /// The log no longer holds the entries up to `index`.
    pub fn compact(&mut self, index: u64) {
        if index <= self.known_from || index > self.last() {
            return;
        }
        let term = self.term_of(index);
        let later = self.terms.partition_point(|(first, _)| *first <= index);
        self.terms.splice(..later, [(index, term)]);
        self.known_from = index;
    }

    pub fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    pub fn set_members(&mut self, members: ConfState) {
        self.members = members;
    }

    /// The last index, or 0 if the log is empty.
    pub fn last(&self) -> u64 {
        self.first + self.tail.len() as u64 - 1
    }

    /// An entry's term, or 0 if the index is outside the log.
    pub fn term_of(&self, index: u64) -> u64 {
        self.term(index).unwrap_or(0)
    }

    pub fn is_tail_empty(&self) -> bool {
        self.tail.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends an entry, which replaces the entries from its index on. Returns the chain value
    /// after it.
    pub fn append(&mut self, entry: Entry) -> [u8; 32] {
        self.truncate(entry.index);
        let hash = || chain_next(&self.chain_end(), &payload(&entry));
        let known = self.next_chain.filter(|it| (it.0, it.1) == (entry.index, entry.term));
        debug_assert!(known.is_none_or(|it| it.2 == hash()));
        let chain = known.map_or_else(hash, |it| it.2);
        self.push(entry, chain);
        chain
    }

    /// As [`Self::append`], with the chain value that the log has verified.
    pub fn recover(&mut self, entry: Entry, chain: [u8; 32]) {
        self.truncate(entry.index);
        self.push(entry, chain);
    }

    /// Notes an applied entry whose payload will not be requested.
    pub fn skip(&mut self, index: u64, term: u64, chain: [u8; 32]) {
        debug_assert!(self.tail.is_empty() && index == self.first);
        self.note_term(index, term);
        self.first = index + 1;
        self.chain = chain;
    }

    fn chain_end(&self) -> [u8; 32] {
        self.tail.back().map_or(self.chain, |(_, chain)| *chain)
    }

    /// The chain value after an entry, while memory holds it. That of the last applied one is
    /// always there.
    pub fn chain_at(&self, index: u64) -> Option<[u8; 32]> {
        match (index + 1).checked_sub(self.first)? {
            0 => Some(self.chain),
            nth => self.tail.get(nth as usize - 1).map(|(_, chain)| *chain),
        }
    }

    fn note_term(&mut self, index: u64, term: u64) {
        if self.terms.last().is_none_or(|(_, last)| *last != term) {
            self.terms.push((index, term));
        }
    }

    fn push(&mut self, entry: Entry, chain: [u8; 32]) {
        debug_assert_eq!(entry.index, self.last() + 1, "entries have no gaps");
        self.note_term(entry.index, entry.term);
        self.bytes += entry.data.len();
        self.tail.push_back((entry, chain));
    }

    fn truncate(&mut self, index: u64) {
        // Consensus never replaces applied entries, and memory drops only those.
        debug_assert!(index >= self.first, "entries dropped from memory are committed");
        self.truncate_tail(index);
        self.truncate_terms(index);
    }

    fn truncate_tail(&mut self, index: u64) {
        while self.last() >= index && !self.tail.is_empty() {
            if let Some((entry, _)) = self.tail.pop_back() {
                self.bytes -= entry.data.len();
            }
        }
    }

    fn truncate_terms(&mut self, index: u64) {
        while self.terms.last().is_some_and(|(first, _)| *first >= index) {
            self.terms.pop();
        }
    }

    /// Drops the oldest entries up to `applied` until at most `bytes_max` are left, and reuses
    /// their memory.
    pub fn trim(&mut self, applied: u64, bytes_max: usize, spare: &mut Vec<Vec<u8>>) {
        while (self.bytes > bytes_max || self.tail.len() > TAIL_MAX) && self.first <= applied {
            let Some((entry, chain)) = self.tail.pop_front() else { return };
            self.bytes -= entry.data.len();
            self.first += 1;
            self.chain = chain;
            reclaim(entry.data, spare);
        }
    }

    pub fn entry(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.first)?;
        self.tail.get(at as usize).map(|(entry, _)| entry)
    }

    pub fn take_wanted(&mut self) -> Option<WantedEntries> {
        self.wanted.get_mut().pop()
    }

    /// Stores the entries read back for a follower. They are empty if the read failed.
    pub fn put_fetched(&mut self, from: u64, entries: Vec<Entry>) {
        self.reading.get_mut().retain(|first| *first != from);
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        let fetched = self.fetched.get_mut();
        if fetched.len() >= WANTED_MAX {
            fetched.remove(0);
        }
        fetched.push(Fetched { first, entries });
    }

    fn take_fetched(&self, low: u64) -> Option<Vec<Entry>> {
        let mut fetched = self.fetched.borrow_mut();
        let at = fetched.iter().position(|found| found.first == low)?;
        Some(fetched.remove(at).entries)
    }
}

/// Reuses a payload's memory unless it is still shared.
fn reclaim(data: Bytes, spare: &mut Vec<Vec<u8>>) {
    const SPARE_MAX: usize = 8;
    if spare.len() < SPARE_MAX
        && let Ok(unique) = data.try_into_mut()
    {
        let mut buffer = Vec::from(unique);
        buffer.clear();
        if buffer.capacity() > 0 {
            spare.push(buffer);
        }
    }
}

pub fn entry(index: u64, term: u64, block: Bytes) -> Entry {
    let mut entry = Entry { index, term, ..Entry::default() };
    match members::of_block(&block) {
        Some(change) => {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
            entry.data = members::data(&change);
        }
        None => {
            entry.set_entry_type(EntryType::EntryNormal);
            entry.data = block;
        }
    }
    entry
}

/// The entry's block in the log.
pub(super) fn payload(entry: &Entry) -> Bytes {
    match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data.clone(),
        // An unreadable change was already rejected on arrival.
        _ => members::block(&members::parse(&entry.data).unwrap_or_default()),
    }
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max = max_size.into().unwrap_or(u64::MAX);
        if low <= self.known_from {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if low < self.first {
            if let Some(found) = self.take_fetched(low) {
                return Ok(within(found.iter(), high, max));
            }
            if !context.can_async() {
                return Err(raft::Error::Store(StorageError::Compacted));
            }
            let mut reading = self.reading.borrow_mut();
            let mut wanted = self.wanted.borrow_mut();
            if reading.len() < WANTED_MAX && !reading.contains(&low) {
                reading.push(low);
                let to = high.min(self.first);
                wanted.push(WantedEntries { from: low, to, max_bytes: max, context });
            }
            return Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable));
        }
        let from = (low - self.first) as usize;
        Ok(within(self.tail.range(from..).map(|(entry, _)| entry), high, max))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == 0 && self.known_from == 0 {
            return Ok(0);
        }
        if index < self.known_from {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if index > self.last() {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let at = self.terms.partition_point(|(first, _)| *first <= index);
        match at.checked_sub(1) {
            Some(at) => Ok(self.terms[at].1),
            None => Err(raft::Error::Store(StorageError::Compacted)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.known_from + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // The log must continue after the snapshot, and the follower must be one of its members.
        let fits = |base: &&Base| {
            base.index >= request_index && base.index >= self.known_from && base.is_for(to)
        };
        match self.offered_snapshot.as_ref().filter(fits) {
            Some(base) => Ok(base.snapshot()),
            None => {
                self.wants_snapshot.set(true);
                Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

/// The entries below `high` until `max` bytes are reached, at least one.
fn within<'a>(entries: impl Iterator<Item = &'a Entry>, high: u64, max: u64) -> Vec<Entry> {
    const ENTRY_BYTES: u64 = 32;
    let mut out = Vec::new();
    let mut bytes = 0;
    for entry in entries {
        bytes += ENTRY_BYTES + entry.data.len() as u64;
        if entry.index >= high || bytes > max && !out.is_empty() {
            break;
        }
        out.push(entry.clone());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::super::Members;
    use super::*;

    fn filled(terms: &[u64]) -> Store {
        let mut store = Store::new(&[1, 2, 3]);
        for (at, term) in terms.iter().enumerate() {
            store.append(entry(at as u64 + 1, *term, Bytes::from(vec![at as u8; 100])));
        }
        store
    }

    fn indexes(entries: &[Entry]) -> Vec<u64> {
        entries.iter().map(|entry| entry.index).collect()
    }

    #[test]
    fn the_term_of_every_index_stays_known() {
        let mut store = filled(&[1, 1, 3, 3, 4]);
        store.trim(4, 0, &mut Vec::new());
        let terms: Vec<u64> = (0..=5).map(|index| store.term(index).unwrap()).collect();
        assert_eq!(terms, [0, 1, 1, 3, 3, 4]);
        assert!(store.term(6).is_err());
        assert_eq!((store.first, store.last(), store.bytes()), (5, 5, 100));
    }

    #[test]
    fn a_later_term_replaces_the_suffix_and_its_chain() {
        let mut store = filled(&[1, 1, 1, 2]);
        let second = store.tail[1].1;
        let chain = store.append(entry(3, 5, Bytes::from_static(b"other")));
        assert_eq!(chain, chain_next(&second, b"other"));
        assert_eq!((store.last(), store.term(3).unwrap(), store.bytes()), (3, 5, 205));
    }

    #[test]
    fn entries_are_bounded_by_bytes_but_never_none() {
        let store = filled(&[1; 10]);
        let take = |low, high, max| {
            indexes(&store.entries(low, high, max, GetEntriesContext::empty(false)).unwrap())
        };
        assert_eq!(take(2, 11, None), [2, 3, 4, 5, 6, 7, 8, 9, 10]);
        assert_eq!(take(2, 5, None), [2, 3, 4]);
        assert_eq!(take(2, 11, Some(0)), [2]);
        assert_eq!(take(2, 11, Some(264)), [2, 3]);
    }

    #[test]
    fn trimmed_entries_are_fetched_once() {
        let mut store = filled(&[1; 10]);
        store.trim(8, 300, &mut Vec::new());
        let result = store.entries(2, 11, None, GetEntriesContext::empty(true));
        assert_eq!(
            result.unwrap_err(),
            raft::Error::Store(StorageError::LogTemporarilyUnavailable)
        );
        let wanted = store.take_wanted().unwrap();
        assert_eq!((wanted.from, wanted.to), (2, 8));
        assert!(store.take_wanted().is_none());
        assert!(store.entries(2, 11, None, GetEntriesContext::empty(true)).is_err());
        assert!(store.take_wanted().is_none(), "it is being read");
        store.put_fetched(2, (2..6).map(|index| entry(index, 1, Bytes::new())).collect());
        let found = store.entries(2, 11, None, GetEntriesContext::empty(true)).unwrap();
        assert_eq!(indexes(&found), [2, 3, 4, 5]);
        assert!(store.entries(2, 11, None, GetEntriesContext::empty(false)).is_err(), "taken");
    }

    #[test]
    fn compaction_removes_only_released_entries() {
        let mut store = filled(&[1, 1, 3, 3, 4, 4]);
        store.trim(5, 0, &mut Vec::new());
        store.compact(4);
        assert_eq!(store.first_index().unwrap(), 5);
        let terms: Vec<Option<u64>> = (0..=7).map(|index| store.term(index).ok()).collect();
        assert_eq!(terms, [None, None, None, None, Some(3), Some(4), Some(4), None]);
        let compacted = store.entries(4, 6, None, GetEntriesContext::empty(true));
        assert_eq!(compacted.unwrap_err(), raft::Error::Store(StorageError::Compacted));
        assert!(store.take_wanted().is_none(), "nobody is asked for it");
        store.compact(2);
        store.compact(9);
        assert_eq!((store.first_index().unwrap(), store.last()), (5, 6), "never back or beyond");
    }

    #[test]
    fn a_checkpoint_is_offered_only_to_its_members() {
        let mut store = filled(&[1, 1, 2]);
        let base = |index, voters: &[u64]| Base {
            index,
            term: 1,
            chain: [7; 32],
            members: Members::new(voters),
            received: false,
        };
        assert!(store.snapshot(0, 2).is_err() && store.wants_snapshot());
        store.offer_snapshot(base(2, &[1, 2, 3]));
        assert!(!store.wants_snapshot());
        assert_eq!(store.snapshot(0, 2).unwrap().get_metadata().index, 2);
        assert!(store.snapshot(3, 2).is_err(), "asked for a newer one");
        store.offer_snapshot(base(1, &[1, 2, 3, 4]));
        assert!(store.snapshot(0, 4).is_err() && store.wants_snapshot(), "an old one is not taken");
        store.offer_snapshot(base(3, &[1, 2, 3, 4]));
        assert_eq!(store.snapshot(0, 4).unwrap().get_metadata().index, 3);
    }

    #[test]
    fn a_log_restarts_after_a_snapshot() {
        let mut store = filled(&[1, 1, 2]);
        let (members, chain) = (Members::new(&[1, 2, 4]), [3; 32]);
        store.rebase(&Base { index: 50, term: 6, chain, members, received: true });
        assert_eq!((store.first_index().unwrap(), store.last(), store.bytes()), (51, 50, 0));
        assert_eq!((store.term(50).unwrap(), store.term(3).is_err()), (6, true));
        assert_eq!(store.append(entry(51, 7, Bytes::new())), chain_next(&chain, b""));
        assert_eq!(store.initial_state().unwrap().conf_state.get_voters(), [1, 2, 4]);
    }

    #[test]
    fn dropped_payloads_are_reused() {
        let mut store = filled(&[1; 3]);
        let held = store.entry(2).unwrap().data.clone();
        let mut spare = Vec::new();
        store.trim(3, 0, &mut spare);
        assert_eq!(spare.len(), 2, "all but the one that is held elsewhere");
        drop(held);
    }
}
