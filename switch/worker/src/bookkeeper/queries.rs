//! Queries of the books, and the thread that runs them.
//!
//! The thread runs short jobs in order of arrival. A long query is split into many jobs, each
//! queued at the back, so it yields to all others. Between two jobs the caller holds the query's
//! state, so the thread never waits for a reader.

mod slots;
#[cfg(test)]
mod tests;

pub use slots::{Querier, QueueFull};

use std::io;
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use books::{
    Day, Defaults, ExportQuery, Filter, Format, Kind, ListQuery, Page, QueryError, ReceiptQuery,
    StateFilter, Totals, TotalsCache, TotalsQuery,
};
use protocol::id::{MchId, OutTradeNo};
use tokio::sync::oneshot;

use super::changes::{self, search::Search};
use super::{Unavailable, View};
use crate::clock;
use slots::{Slot, SlotKind, Slots};

/// A page is returned after it has searched for this long, even if it is not full.
const PAGE_MAX: Duration = Duration::from_millis(200);
/// The same limit, but including the time for which the page has yielded to other queries.
const PAGE_ELAPSED_MAX: Duration = Duration::from_secs(1);
/// How long an export that filters by tag first scans for records whose tags are missing. If it
/// finds such a record only later, the export is aborted midway.
const TAGS_CHECK_MAX: Duration = Duration::from_secs(1);
/// A long query yields after this time, at the end of its current Parquet row group.
const SLICE: Duration = Duration::from_millis(5);
/// A page yields sooner. With equal slices, one long search would more than double the time of
/// every other query.
const PAGE_SLICE: Duration = Duration::from_millis(1);
/// A missing record may still arrive until the books are complete this far beyond its time, because
/// its timestamp is the leader's and its block may still be in transit.
const ARRIVAL_GRACE_MS: u64 = 5 * 60_000;
/// The lag that is acceptable for a report that extends to the present.
const LAG_MAX_MS: u64 = 30_000;

/// Why a query of the books failed.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// No slot in the queue is free.
    #[error(transparent)]
    Full(#[from] QueueFull),
    /// A parameter is invalid.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The books cannot be queried at present.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The books are known to lack records. Operators still get lists and totals, with `as_of`.
    #[error("the books are catching up; retry later")]
    Incomplete,
    /// A report reaches beyond this time, up to which the books are complete.
    #[error("the books are complete only up to {}: retry later, or end the report at that time", books::rfc3339(*.0, 0))]
    Behind(u64),
    /// A file cannot be read, or the query is too broad.
    #[error(transparent)]
    Books(#[from] books::Error),
    /// The audit trail cannot be read.
    #[error(transparent)]
    Changes(io::Error),
    /// The job panicked.
    #[error("the query failed with an internal error; see the site's log messages")]
    Panicked,
}

type Reply<T> = Result<T, ReportError>;
type Job = Box<dyn FnOnce(&View) + Send>;

/// The decoded names and values of a query's parameters.
pub type Parameters = Vec<(String, String)>;

/// A handle to the query thread, which ends when this and all its queries are dropped.
pub struct QueryRunner {
    /// The job queue. It is bounded by the slots, because each has one job at a time.
    jobs: mpsc::Sender<Job>,
    slots: Slots,
    /// The slot in which all queries run, if this handle is from [`Self::reserve`].
    reserved: Option<Arc<Slot>>,
    /// A reserved handle has none: its many queries for one merchant would evict the operators'.
    cache: Option<TotalsCache>,
}

/// The result of a request for a receipt.
#[derive(Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The compact JWS.
    Signed(String),
    /// The books have not reached the record's time yet.
    NotBooked,
    /// The books have no such record.
    NotFound,
}

impl QueryRunner {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(view: View) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        // The thread is never joined, so a stopping site does not wait for a disk that hangs.
        super::spawn("books-answers", super::QUERY_NICE, move || {
            queue.iter().for_each(|job| job(&view))
        })?;
        Ok(Self {
            jobs,
            slots: Slots::default(),
            reserved: None,
            cache: Some(TotalsCache::default()),
        })
    }

    /// Returns a handle whose queries all run in one slot of `caller`, which it holds until it is
    /// dropped. It serves a report that is made of many queries.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn reserve(&self, caller: Querier) -> Reply<Self> {
        let task = self.admit(caller, SlotKind::Short)?;
        task.begin(|_| Ok(())).await?;
        Ok(Self {
            jobs: task.jobs,
            slots: self.slots.clone(),
            reserved: Some(task.slot),
            cache: None,
        })
    }

    /// Runs short `work` on the thread.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn run<T: Send + 'static>(
        &self,
        caller: Querier,
        work: impl FnOnce(&View) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        self.admit(caller, SlotKind::Short)?.begin(work).await
    }

    /// Returns one page of records.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn page(&self, caller: Querier, parameters: Parameters) -> Reply<Page> {
        let task = QueryTask { slice: PAGE_SLICE, ..self.admit(caller, SlotKind::Short)? };
        let scan = task.begin(move |view| {
            let (parameters, defaults) = scoped(view, caller, parameters)?;
            let query = ListQuery::parse(parameters, defaults)?;
            Ok(read(view, caller, &query.filter)?.page_scan(&query)?)
        });
        let (scan, deadline) = (scan.await?, Instant::now() + PAGE_ELAPSED_MAX);
        let page = task.finish((scan, Duration::ZERO), move |(scan, spent)| {
            let since = Instant::now();
            let page = scan.step(*spent >= PAGE_MAX || since >= deadline)?;
            *spent += since.elapsed();
            Ok(page)
        });
        page.await
    }

    /// Computes totals, and converts them with `write` on the thread, because there may be many.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn totals<T: Send + 'static>(
        &self,
        caller: Querier,
        parameters: Parameters,
        write: fn(&Totals) -> T,
    ) -> Reply<T> {
        let task = self.admit(caller, SlotKind::Short)?;
        let cache = self.cache.clone();
        let sums = task.begin(move |view| {
            let (parameters, defaults) = scoped(view, caller, parameters)?;
            let query = TotalsQuery::parse(parameters, defaults)?;
            let books = read(view, caller, &query.filter)?;
            Ok(cache.map_or_else(|| books.totals(&query), |it| books.cached_totals(&query, &it)))
        });
        let sums = sums.await?;
        task.finish(sums, move |sums| Ok(sums.step()?.as_ref().map(write))).await
    }

    /// Begins an export.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn export(&self, caller: Querier, parameters: Parameters) -> Reply<Export> {
        let task = self.admit(caller, SlotKind::Export)?;
        let begun = task.begin(move |view| {
            let (parameters, defaults) = scoped(view, caller, parameters)?;
            let query = ExportQuery::parse(parameters, defaults)?;
            // Read `as_of` before the records, so that they are complete at least up to that time.
            let as_of = view.as_of();
            let books = view.read(&query.filter)?;
            // Operators need complete books too, because an exported file does not show `as_of`.
            require_complete(as_of, query.filter.to)?;
            Ok((query, as_of, books))
        });
        let (query, as_of, books) = begun.await?;
        if !query.filter.tags.is_empty() {
            // An error before the first byte lets the HTTP API server try another site.
            let since = Instant::now();
            let check = move |scan: &mut books::Scan| match scan.next().transpose()? {
                _ if scan.tags_missing() => Err(books::Error::TagsMissing.into()),
                records => {
                    Ok((records.is_none() || since.elapsed() > TAGS_CHECK_MAX).then_some(()))
                }
            };
            task.finish(books.scan(&query.filter), check).await?;
        }
        Ok(Export { format: query.format, as_of, task, rest: Some(books.export(&query)) })
    }

    /// Returns the refunds that a merchant has requested for one payment, including open ones, in
    /// order of request. None is older than `from`.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn refunds(
        &self,
        caller: Querier,
        mch_id: MchId,
        out_trade_no: OutTradeNo,
        from: Option<u64>,
    ) -> Reply<Page> {
        let (mch, out_trade_no, kind) = (Some(mch_id), Some(out_trade_no), Some(Kind::Refund));
        let booked = Filter { mch, out_trade_no, kind, from, ..Filter::default() };
        let open = Filter { state: Some(StateFilter::Open), ..booked.clone() };
        let task = self.admit(caller, SlotKind::Short)?;
        let begun = task.begin(move |view| {
            // One snapshot for both, or a refund that ends in between would be in neither.
            let (books, live) = view.live(Some(&open))?;
            let (as_of, books) = (live.as_of, books.view(live));
            require_for_merchant(caller, as_of, None)?;
            let page = Page { records: books.all(&open)?, as_of, ..Page::default() };
            Ok(((books.scan(&booked), page), view.providers().clone()))
        });
        let (begun, providers) = begun.await?;
        let page = task.finish(begun, |(scan, page)| match scan.next() {
            Some(records) => {
                page.records.extend(records?);
                Ok(None)
            }
            None => Ok(Some(std::mem::take(page))),
        });
        let mut page = page.await?;
        providers.name(&mut page.records);
        page.records.sort_by_key(|record| record.ordinal);
        page.tags_missing = page.records.iter().any(|record| record.tags.is_none());
        Ok(page)
    }

    /// The receipt of a payment or refund.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn receipt(&self, caller: Querier, mut wanted: ReceiptQuery) -> Reply<Receipt> {
        let task = self.admit(caller, SlotKind::Short)?;
        let begun = task.begin(move |view| {
            let is_backfilling = view.is_backfilling();
            let (books, live) = view.live(None)?;
            // A payment's receipt includes the sum of its refunds, so it needs complete books.
            if wanted.out_refund_no.is_none() {
                if is_backfilling {
                    return Err(ReportError::Incomplete);
                }
                require_for_merchant(caller, live.as_of, None)?;
            }
            Ok((live.as_of, books.keys()?, books.view(live)))
        });
        let (as_of, keys, books) = begun.await?;
        let may_arrive =
            |at: u64| as_of.is_none_or(|as_of| as_of < at.saturating_add(ARRIVAL_GRACE_MS));
        let absent = match wanted.at.is_some_and(may_arrive) {
            true => Receipt::NotBooked,
            false => Receipt::NotFound,
        };
        if wanted.at.is_none() {
            wanted.at = task.finish((books.clone(), query_of(&wanted)), time_of_newest).await?;
        }
        if wanted.at.is_none() {
            return Ok(absent);
        }
        let draft =
            task.run(move |view| Ok(books.draft_receipt(&wanted, view.cluster(), &keys)?));
        let Some(draft) = draft.await? else { return Ok(absent) };
        let receipt = task.finish(draft, |draft| Ok(draft.step()?)).await?;
        task.run(move |view| Ok(Receipt::Signed(receipt.sign(view.receipt_key())))).await
    }

    /// Returns a page of the audit trail, and the time up to which the books are complete. A
    /// merchant gets only its own changes, and `days` are in its time zone.
    ///
    /// # Errors
    /// [`ReportError`].
    pub async fn changes(
        &self,
        caller: Querier,
        mut query: changes::Query,
        days: Option<Range<Day>>,
    ) -> Reply<(changes::Page, Option<u64>)> {
        let task = self.admit(caller, SlotKind::Short)?;
        let begun = task.begin(move |view| {
            if let Querier::Merchant(mch_id) = caller {
                query.mch_id = Some(mch_id);
            }
            let offset_min = query.mch_id.and_then(|mch_id| view.merchant_offset_min(&mch_id));
            let start_ms =
                |day: Day| day.local_start_ms(offset_min.unwrap_or(view.utc_offset_min()));
            query.period_ms = days.map(|days| start_ms(days.start)..start_ms(days.end));
            let as_of = view.as_of();
            require_for_merchant(caller, as_of, query.period_ms.as_ref().map(|it| it.end))?;
            let gap_ms = super::copies::trail_gap_ms(view).map_err(ReportError::Changes)?;
            let has_gap = query.period_ms.as_ref().map_or(0, |it| it.start) < gap_ms;
            Ok((Search::new(view.dir(), query).map_err(ReportError::Changes)?, as_of, has_gap))
        });
        let (search, as_of, has_gap) = begun.await?;
        let page = task.finish(search, |search| search.step().map_err(ReportError::Changes));
        Ok((changes::Page { has_gap, ..page.await? }, as_of))
    }

    fn admit(&self, caller: Querier, kind: SlotKind) -> Result<QueryTask, QueueFull> {
        let slot = match &self.reserved {
            Some(slot) => Arc::clone(slot),
            None => Arc::new(self.slots.take(caller, kind)?),
        };
        Ok(QueryTask { caller, slot, jobs: self.jobs.clone(), slice: SLICE })
    }
}

/// Restricts a query's parameters to the calling merchant, and picks its default time zone.
fn scoped(
    view: &View,
    caller: Querier,
    mut parameters: Parameters,
) -> Reply<(Parameters, Defaults)> {
    let mch_id = match caller {
        Querier::Merchant(_) if parameters.iter().any(|(name, _)| name == "mch") => {
            let cause = "not allowed, because the path already specifies the merchant".to_owned();
            return Err(QueryError { parameter: "mch".to_owned(), cause }.into());
        }
        Querier::Merchant(mch_id) => {
            parameters.push(("mch".to_owned(), mch_id.to_string()));
            Some(mch_id)
        }
        Querier::Operator => {
            let named = parameters.iter().find(|(name, _)| name == "mch");
            named.and_then(|(_, text)| MchId::parse(text.trim().as_bytes()).ok())
        }
    };
    let of_merchant = mch_id.and_then(|mch_id| view.merchant_offset_min(&mch_id));
    let utc_offset_min = of_merchant.unwrap_or(view.utc_offset_min());
    Ok((parameters, Defaults { now_ms: clock::now().wall_us / 1000, utc_offset_min }))
}

/// Returns a snapshot of the books for a list or totals.
fn read(view: &View, caller: Querier, filter: &Filter) -> Reply<books::View> {
    let (as_of, books) = (view.as_of(), view.read(filter)?);
    // Open records depend on the present, regardless of when they began.
    require_for_merchant(caller, as_of, filter.to.filter(|_| !filter.wants_open()))?;
    Ok(books)
}

/// Requires complete books for merchants: the error makes the HTTP API server try another site.
/// Operators chose this site, perhaps to investigate it, and are shown `as_of`.
fn require_for_merchant(caller: Querier, as_of: Option<u64>, to: Option<u64>) -> Reply<()> {
    if caller == Querier::Operator { Ok(()) } else { require_complete(as_of, to) }
}

/// Rejects a report up to `to` that would lack records.
fn require_complete(as_of: Option<u64>, to: Option<u64>) -> Reply<()> {
    let now_ms = clock::now().wall_us / 1000;
    let needed = to.unwrap_or(u64::MAX).min(now_ms.saturating_sub(LAG_MAX_MS));
    match as_of.ok_or(ReportError::Incomplete)? {
        as_of if as_of < needed => Err(ReportError::Behind(as_of)),
        _ => Ok(()),
    }
}

fn query_of(wanted: &ReceiptQuery) -> ListQuery {
    ListQuery::of(Filter {
        mch: Some(wanted.mch_id),
        out_trade_no: Some(wanted.out_trade_no),
        out_refund_no: wanted.out_refund_no,
        kind: Some(wanted.out_refund_no.map_or(Kind::Payment, |_| Kind::Refund)),
        ..Filter::default()
    })
}

/// Runs one step of the search for the newest matching record. The result is its time, if any.
fn time_of_newest((books, query): &mut (books::View, ListQuery)) -> Reply<Option<Option<u64>>> {
    let Page { records, next, .. } = books.page(query, Some(Instant::now() + SLICE))?;
    query.after = next;
    let at = records.first().map(|record| record.at);
    Ok((at.is_some() || next.is_none()).then_some(at))
}

/// A query that holds a slot in the queue.
struct QueryTask {
    caller: Querier,
    /// The queued job shares the slot, so a caller that leaves does not free it early.
    slot: Arc<Slot>,
    jobs: mpsc::Sender<Job>,
    /// The time after which [`Self::finish`] yields.
    slice: Duration,
}

impl QueryTask {
    /// Runs the first job.
    async fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        let is_merchant = self.caller != Querier::Operator;
        let first = move |view: &View| {
            let is_complete = view.as_of().is_some() && !view.is_backfilling();
            // Run the work first: if the books have stopped, its error says more than `Incomplete`.
            let begun = work(view)?;
            if is_merchant && !is_complete { Err(ReportError::Incomplete) } else { Ok(begun) }
        };
        self.run(first).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View) -> Reply<T> + Send + 'static,
    ) -> Reply<T> {
        let (sender, receiver) = oneshot::channel();
        let slot = Arc::clone(&self.slot);
        let job = move |view: &View| {
            if sender.is_closed() {
                return;
            }
            // Catching a panic is safe, because jobs share only caches of complete entries.
            let done = catch_unwind(AssertUnwindSafe(|| work(view)));
            drop(slot);
            drop(sender.send(done.unwrap_or(Err(ReportError::Panicked))));
        };
        // If the thread is gone, the job is dropped and the receiver reports an error.
        drop(self.jobs.send(Box::new(job)));
        receiver.await.unwrap_or(Err(ReportError::Panicked))
    }

    /// Repeats `step` until it has a result, and yields after each slice.
    async fn finish<S: Send + 'static, T: Send + 'static>(
        &self,
        mut state: S,
        step: impl Fn(&mut S) -> Reply<Option<T>> + Copy + Send + 'static,
    ) -> Reply<T> {
        let length = self.slice;
        loop {
            let slice = self.run(move |_| {
                let since = Instant::now();
                loop {
                    match step(&mut state)? {
                        Some(result) => return Ok(ControlFlow::Break(result)),
                        None if since.elapsed() >= length => {
                            return Ok(ControlFlow::Continue(state));
                        }
                        None => {}
                    }
                }
            });
            state = match slice.await? {
                ControlFlow::Continue(state) => state,
                ControlFlow::Break(result) => return Ok(result),
            };
        }
    }
}

/// An export in progress. Between requests for its parts, it only occupies its slot.
pub struct Export {
    /// The kind of file.
    pub format: Format,
    /// The time up to which the export is complete, Unix milliseconds.
    pub as_of: Option<u64>,
    task: QueryTask,
    rest: Option<books::Export>,
}

impl Export {
    /// Returns the next row group's bytes, which may be empty, or `None` at the end of the file.
    ///
    /// # Errors
    /// [`ReportError`]; every later call fails too.
    pub async fn next(&mut self) -> Reply<Option<Vec<u8>>> {
        let mut rest = self.rest.take().ok_or(ReportError::Panicked)?;
        let (bytes, rest) = self.task.run(|_| Ok((rest.next().transpose()?, rest))).await?;
        self.rest = Some(rest);
        Ok(bytes)
    }
}
