//! Keeps the sums of each *source*, a file or a chunk in memory, so that a repeated totals query
//! reads only the sources that are new to it.
//!
//! **Validity.** Sums serve only an equal query: the same filter, which includes the merchant and
//! the range, and the same zone, grouping and providers. Every query still lists its sources, so a
//! removed file does not count. A source is identified by its immutable allocation, which a
//! rewritten file or an extended chunk does not share. A file must also still have the checksum
//! of its whole content.
//!
//! **Memory.** Each merchant's queries have [`MERCHANT_BYTES`], all merchants' together have
//! [`MERCHANTS_BYTES`], and queries without a merchant have a separate [`SITE_BYTES`]. Whenever a
//! query starts, the least recently used ones beyond these limits are dropped. One query keeps at
//! most a quarter of its limit, and reads its remaining sources every time.

use super::{Group, Sums};
use crate::books::StoredFile;
use crate::chunk::Chunk;
use crate::search::{Rows, Run};
use crate::{Error, Filter, GroupBy, Providers, TotalsQuery};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

const MERCHANT_BYTES: usize = 2 << 20;
const MERCHANTS_BYTES: usize = 32 << 20;
/// A day of 100 million records has about 4,000 sources. With 15 groups each, they take 16 MB.
const SITE_BYTES: usize = 64 << 20;
/// Each query counts as at least this large, which keeps the list of queries short.
const QUERY_BYTES_MIN: usize = 32 << 10;
/// The size of a [`Part`] without its groups, including its source's allocation.
const PART_BYTES: usize = 256;

/// The sums of recent totals queries. Clones share them.
#[derive(Clone, Default)]
pub struct TotalsCache(Arc<Mutex<VecDeque<Arc<CachedQuery>>>>);

struct CachedQuery {
    query: TotalsQuery,
    providers: Providers,
    parts: Mutex<Parts>,
}

struct Parts {
    by_address: HashMap<usize, Part>,
    /// The size of the parts and of their query.
    bytes: usize,
}

/// The sums of one source.
struct Part {
    /// Keeps the source's address from being reused, but does not keep its records.
    source: Source,
    groups: Box<[Group]>,
    tags_missing: bool,
}

type Source = Weak<dyn Send + Sync>;

impl TotalsCache {
    /// Starts a scan's use of the cache.
    pub(super) fn cursor(&self, query: &TotalsQuery, providers: &Providers) -> Cursor {
        let mut queries = locked(&self.0);
        let known = queries.iter().position(|it| it.query == *query && it.providers == *providers);
        let cached = known.and_then(|index| queries.remove(index));
        let cached = cached.unwrap_or_else(|| Arc::new(CachedQuery::new(query, providers)));
        cached.drop_obsolete_parts();
        queries.push_front(Arc::clone(&cached));
        evict(&mut queries);
        Cursor { cached, source: None, is_known: false, collected: None, has_space: true }
    }
}

/// Applies the limits to the queries, which begin with the most recently used.
fn evict(queries: &mut VecDeque<Arc<CachedQuery>>) {
    let (mut by_merchant, mut of_merchants) = (HashMap::new(), 0_usize);
    queries.retain(|cached| {
        let bytes = locked(&cached.parts).bytes.max(QUERY_BYTES_MIN);
        let mch = cached.query.filter.mch;
        let own: &mut usize = by_merchant.entry(mch).or_default();
        let all = of_merchants + if mch.is_some() { bytes } else { 0 };
        let fits = *own + bytes <= cached.limit() && all <= MERCHANTS_BYTES;
        if fits {
            (*own, of_merchants) = (*own + bytes, all);
        }
        fits
    });
}

impl CachedQuery {
    fn new(query: &TotalsQuery, providers: &Providers) -> Self {
        let Filter { account, tags, .. } = &query.filter;
        let tags: usize = tags.iter().map(|(name, value)| name.len() + value.len()).sum();
        let by = if let Some(GroupBy::Tag(name)) = &query.by { name.len() } else { 0 };
        let bytes = size_of::<Self>() + account.as_ref().map_or(0, String::len) + tags + by;
        let parts = Mutex::new(Parts { by_address: HashMap::new(), bytes });
        Self { query: query.clone(), providers: providers.clone(), parts }
    }

    /// The bytes that this query shares with the others of its merchant, or of no merchant.
    fn limit(&self) -> usize {
        if self.query.filter.mch.is_some() { MERCHANT_BYTES } else { SITE_BYTES }
    }

    fn drop_obsolete_parts(&self) {
        let mut parts = locked(&self.parts);
        let obsolete = parts.by_address.extract_if(|_, part| part.source.strong_count() == 0);
        let freed: usize = obsolete.map(|(_, part)| part.bytes()).sum();
        parts.bytes -= freed;
    }

    /// Adds a source's sums to `total`. Returns whether they were known.
    fn add_known(&self, source: &Source, total: &mut Sums) -> Result<bool, Error> {
        let parts = locked(&self.parts);
        let Some(part) = parts.by_address.get(&address(source)) else { return Ok(false) };
        total.merge(&part.groups, part.tags_missing).map(|()| true)
    }

    /// Returns `false` if the part does not fit.
    fn insert(&self, part: Part) -> bool {
        let mut parts = locked(&self.parts);
        let bytes = parts.bytes + part.bytes();
        let fits = bytes <= self.limit() / 4;
        if fits {
            let replaced = parts.by_address.insert(address(&part.source), part);
            parts.bytes = bytes - replaced.map_or(0, |it| it.bytes());
        }
        fits
    }
}

impl Part {
    fn bytes(&self) -> usize {
        // The allocator rounds up the currency and the name.
        let size = |it: &Group| size_of::<Group>() + 64 + it.group.as_ref().map_or(0, String::len);
        PART_BYTES + self.groups.iter().map(size).sum::<usize>()
    }
}

/// One scan's use of the cache. It relies on the scan to visit a file's runs consecutively.
pub(super) struct Cursor {
    cached: Arc<CachedQuery>,
    /// The source of the previous run.
    source: Option<Source>,
    /// Whether that source's sums came from the cache.
    is_known: bool,
    /// That source's sums so far, if they are to be kept.
    collected: Option<Sums>,
    /// Whether all sums have fitted. Collecting is slower than adding to the total directly.
    has_space: bool,
}

impl Cursor {
    /// Returns the sums to which the run must be added, or `None` if `total` includes it already.
    pub(super) fn sums_for<'a>(
        &'a mut self,
        run: &Run,
        total: &'a mut Sums,
    ) -> Result<Option<&'a mut Sums>, Error> {
        let source = source_of(run);
        if self.source.as_ref().map(address) != Some(address(&source)) {
            self.end_source(total)?;
            self.is_known = is_unchanged(run)? && self.cached.add_known(&source, total)?;
            if !self.is_known && self.has_space {
                self.collected = Some(Sums::new(&self.cached.query, &self.cached.providers));
            }
            self.source = Some(source);
        }
        Ok(if self.is_known { None } else { Some(self.collected.as_mut().unwrap_or(total)) })
    }

    /// Adds the collected sums to `total`, and keeps them. Call this after a source's last run.
    pub(super) fn end_source(&mut self, total: &mut Sums) -> Result<(), Error> {
        if let Some((source, sums)) = self.source.take().zip(self.collected.take()) {
            let Sums { groups, tags_missing, .. } = sums;
            total.merge(&groups.list, tags_missing)?;
            let part = Part { source, groups: groups.list.into(), tags_missing };
            self.has_space = self.cached.insert(part);
        }
        Ok(())
    }
}

fn source_of(run: &Run) -> Source {
    match run {
        Run::Memory(chunk) => Arc::<Chunk>::downgrade(chunk),
        Run::File { file, .. } => Arc::<StoredFile>::downgrade(file),
    }
}

fn address(source: &Source) -> usize {
    source.as_ptr().addr()
}

/// Detects a file that was overwritten without a change of its inode, length or time.
fn is_unchanged(run: &Run) -> Result<bool, Error> {
    run.read(|rows| match rows {
        Rows::Memory(_) => Ok(true),
        Rows::File(group) => group.is_file_unchanged(),
    })
}

/// Ignores poisoning, because only complete sums are inserted.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
