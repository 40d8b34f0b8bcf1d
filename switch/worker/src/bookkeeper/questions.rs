//! The thread that answers questions to the books, and the questions that it takes.
//!
//! The thread runs short jobs in the order of their coming. A long question is many jobs, each at
//! the end of the queue, so it gives way to all others. Between two jobs its asker holds it: the
//! thread never waits for a reader.

mod places;
#[cfg(test)]
mod tests;

pub use places::{Asker, Full};

use std::io;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use books::{
    Defaults, ExportQuery, Filter, Format, Kind, ListQuery, Page, QueryError, States, Totals,
    TotalsQuery, Wanted,
};
use protocol::id::{MchId, OutTradeNo};
use tokio::sync::oneshot;

use super::{Unavailable, View};
use crate::clock;
use places::{Place, Places, Stay};

/// A page ends after this time with what it has.
const PAGE_MAX: Duration = Duration::from_millis(200);
/// How long an export looks for unknown tags before it begins. Later ones abort it.
const TAGS_CHECK_MAX: Duration = Duration::from_secs(1);
/// A long question gives way after the row group in which this time ends.
const SLICE: Duration = Duration::from_millis(5);
/// A line counts as coming until the books are complete this far beyond its time. Its stamp is the
/// leader's, and its block may still be on its way here.
const COMING_MS: u64 = 5 * 60_000;
/// A report that reaches the present may lack this much, as current books may.
const LAG_MAX_MS: u64 = 30_000;

/// Why a question has no answer.
#[derive(Debug, thiserror::Error)]
pub enum QuestionError {
    /// No place is free.
    #[error(transparent)]
    Full(#[from] Full),
    /// A parameter cannot be read.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The books answer nothing at present.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The books are known to lack lines. Operators get lists and totals all the same, with `as_of`.
    #[error("the books are catching up; retry later")]
    Incomplete,
    /// A report reaches beyond this time, up to which the books are complete.
    #[error("the books are complete only up to {}: retry later, or end the report at that time", books::rfc3339(*.0, 0))]
    Behind(u64),
    /// A file cannot be read, or the question is too wide.
    #[error(transparent)]
    Books(#[from] books::Error),
    /// The operators' changes cannot be read.
    #[error(transparent)]
    Changes(io::Error),
    /// The job panicked.
    #[error("the query failed with an internal error; see the site's log messages")]
    Panicked,
}

type Answer<T> = Result<T, QuestionError>;
type Job = Box<dyn FnOnce(&View) + Send>;

/// The decoded names and values of a question's parameters.
pub type Parameters = Vec<(String, String)>;

/// Takes questions. The thread ends when this and all its questions are dropped.
pub struct Questions {
    /// Not longer than there are places: each has one job at a time.
    jobs: mpsc::Sender<Job>,
    places: Places,
}

/// What became of a request for a receipt.
#[derive(Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The compact JWS.
    Signed(String),
    /// The books have not come so far yet.
    NotBooked,
    /// They have no such line.
    NotFound,
}

impl Questions {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn start(view: View) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        // Never joined: a stopping site does not wait for a disk that hangs.
        super::spawn("books-answers", super::QUERY_NICE, move || {
            queue.iter().for_each(|job| job(&view))
        })?;
        Ok(Self { jobs, places: Places::default() })
    }

    /// Runs short `work` on the thread.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn ask<T: Send + 'static>(
        &self,
        asker: Asker,
        work: impl FnOnce(&View) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        self.admit(asker, Stay::Short)?.begin(work).await
    }

    /// One page of lines.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn page(&self, asker: Asker, parameters: Parameters) -> Answer<Page> {
        let work = move |view: &View| {
            let (parameters, defaults) = scoped(view, asker, parameters)?;
            let query = ListQuery::parse(parameters, defaults)?;
            Ok(read(view, asker, &query.filter)?.page(&query, Some(Instant::now() + PAGE_MAX))?)
        };
        self.ask(asker, work).await
    }

    /// Totals, as `write` makes them into an answer on the thread: there may be many.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn totals<T: Send + 'static>(
        &self,
        asker: Asker,
        parameters: Parameters,
        write: fn(&Totals) -> T,
    ) -> Answer<T> {
        let question = self.admit(asker, Stay::Short)?;
        let sums = question.begin(move |view| {
            let (parameters, defaults) = scoped(view, asker, parameters)?;
            let query = TotalsQuery::parse(parameters, defaults)?;
            Ok(read(view, asker, &query.filter)?.totals(&query))
        });
        let sums = sums.await?;
        question.finish(sums, move |sums| Ok(sums.step()?.as_ref().map(write))).await
    }

    /// Begins an export.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn export(&self, asker: Asker, parameters: Parameters) -> Answer<Export> {
        let question = self.admit(asker, Stay::AsLongAsItsReader)?;
        let begun = question.begin(move |view| {
            let (parameters, defaults) = scoped(view, asker, parameters)?;
            let query = ExportQuery::parse(parameters, defaults)?;
            // Before the lines, which are at least as new as it says.
            let as_of = view.as_of();
            let books = view.read(&query.filter)?;
            // For operators too: a saved file does not say how far it reaches.
            require_complete(as_of, query.filter.to)?;
            Ok((query, as_of, books))
        });
        let (query, as_of, books) = begun.await?;
        if !query.filter.tags.is_empty() {
            // An error before the first byte lets the HTTP API server try another site.
            let since = Instant::now();
            let check = move |scan: &mut books::Scan| match scan.next().transpose()? {
                _ if scan.tags_missing() => Err(books::Error::TagsMissing.into()),
                lines => Ok((lines.is_none() || since.elapsed() > TAGS_CHECK_MAX).then_some(())),
            };
            question.finish(books.scan(&query.filter), check).await?;
        }
        Ok(Export { format: query.format, as_of, question, rest: Some(books.export(&query)) })
    }

    /// The refunds that a merchant has asked for one payment, open ones too, in the order of asking.
    /// None of them is older than `from`.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn refunds(
        &self,
        asker: Asker,
        (mch_id, out_trade_no): (MchId, OutTradeNo),
        from: Option<u64>,
    ) -> Answer<Page> {
        let (mch, out_trade_no, kind) = (Some(mch_id), Some(out_trade_no), Some(Kind::Refund));
        let booked = Filter { mch, out_trade_no, kind, from, ..Filter::default() };
        let open = Filter { state: Some(States::Open), ..booked.clone() };
        let question = self.admit(asker, Stay::Short)?;
        let begun = question.begin(move |view| {
            // One snapshot for both, or a refund that ends in between would be in neither.
            let (books, live) = view.live(Some(&open))?;
            let (as_of, books) = (live.as_of, books.view(live));
            require_for_merchant(asker, as_of, None)?;
            Ok((books.scan(&booked), Page { lines: books.all(&open)?, as_of, ..Page::default() }))
        });
        let begun = begun.await?;
        let page = question.finish(begun, |(scan, page)| match scan.next() {
            Some(lines) => {
                page.lines.extend(lines?);
                Ok(None)
            }
            None => Ok(Some(std::mem::take(page))),
        });
        let mut page = page.await?;
        page.lines.sort_by_key(|line| line.ordinal);
        page.tags_missing = page.lines.iter().any(|line| line.tags.is_none());
        Ok(page)
    }

    /// The receipt of a payment or refund.
    ///
    /// # Errors
    /// [`QuestionError`].
    pub async fn receipt(&self, asker: Asker, mut wanted: Wanted) -> Answer<Receipt> {
        let question = self.admit(asker, Stay::Short)?;
        let begun = question.begin(move |view| {
            let is_filling = view.is_filling();
            let (books, live) = view.live(None)?;
            // A payment's receipt adds up its refunds.
            if wanted.out_refund_no.is_none() {
                if is_filling {
                    return Err(QuestionError::Incomplete);
                }
                require_for_merchant(asker, live.as_of, None)?;
            }
            Ok((live.as_of, books.keys()?, books.view(live)))
        });
        let (as_of, keys, books) = begun.await?;
        let is_coming = |at: u64| as_of.is_none_or(|as_of| as_of < at.saturating_add(COMING_MS));
        let absent = match wanted.at.is_some_and(is_coming) {
            true => Receipt::NotBooked,
            false => Receipt::NotFound,
        };
        if wanted.at.is_none() {
            wanted.at = question.finish((books.clone(), query_of(&wanted)), time_of_first).await?;
        }
        if wanted.at.is_none() {
            return Ok(absent);
        }
        let draft =
            question.run(move |view| Ok(books.draft_receipt(&wanted, view.cluster(), &keys)?));
        let Some(draft) = draft.await? else { return Ok(absent) };
        let receipt = question.finish(draft, |draft| Ok(draft.step()?)).await?;
        question.run(move |view| Ok(Receipt::Signed(receipt.sign(view.receipt_key())))).await
    }

    fn admit(&self, asker: Asker, stay: Stay) -> Result<Question, Full> {
        let place = Arc::new(self.places.take(asker, stay)?);
        Ok(Question { asker, place, jobs: self.jobs.clone() })
    }
}

/// A question's parameters, held to the merchant that asks, and what they mean by a day.
fn scoped(view: &View, asker: Asker, mut parameters: Parameters) -> Answer<(Parameters, Defaults)> {
    let mch_id = match asker {
        Asker::Merchant(_) if parameters.iter().any(|(name, _)| name == "mch") => {
            let cause = "not allowed, because the path already specifies the merchant".to_owned();
            return Err(QueryError { parameter: "mch".to_owned(), cause }.into());
        }
        Asker::Merchant(mch_id) => {
            parameters.push(("mch".to_owned(), mch_id.to_string()));
            Some(mch_id)
        }
        Asker::Operator => {
            let named = parameters.iter().find(|(name, _)| name == "mch");
            named.and_then(|(_, text)| MchId::parse(text.trim().as_bytes()).ok())
        }
    };
    let of_merchant = mch_id.and_then(|mch_id| view.merchant_offset_min(&mch_id));
    let utc_offset_min = of_merchant.unwrap_or(view.utc_offset_min());
    Ok((parameters, Defaults { now_ms: clock::now().wall_us / 1000, utc_offset_min }))
}

/// The books for a list or totals.
fn read(view: &View, asker: Asker, filter: &Filter) -> Answer<books::View> {
    let (as_of, books) = (view.as_of(), view.read(filter)?);
    // What is open depends on the present, whenever it began.
    require_for_merchant(asker, as_of, filter.to.filter(|_| !filter.wants_open()))?;
    Ok(books)
}

/// The error makes the HTTP API server ask another site. Operators chose this one, perhaps to
/// investigate it, and are shown `as_of`.
fn require_for_merchant(asker: Asker, as_of: Option<u64>, to: Option<u64>) -> Answer<()> {
    if asker == Asker::Operator { Ok(()) } else { require_complete(as_of, to) }
}

/// Rejects a report up to `to` that would lack lines.
fn require_complete(as_of: Option<u64>, to: Option<u64>) -> Answer<()> {
    let now_ms = clock::now().wall_us / 1000;
    let needed = to.unwrap_or(u64::MAX).min(now_ms.saturating_sub(LAG_MAX_MS));
    match as_of.ok_or(QuestionError::Incomplete)? {
        as_of if as_of < needed => Err(QuestionError::Behind(as_of)),
        _ => Ok(()),
    }
}

fn query_of(wanted: &Wanted) -> ListQuery {
    ListQuery::of(Filter {
        mch: Some(wanted.mch_id),
        out_trade_no: Some(wanted.out_trade_no),
        out_refund_no: wanted.out_refund_no,
        kind: Some(wanted.out_refund_no.map_or(Kind::Payment, |_| Kind::Refund)),
        ..Filter::default()
    })
}

/// One step of the search for the newest line that passes. It ends with that line's time, if any.
fn time_of_first((books, query): &mut (books::View, ListQuery)) -> Answer<Option<Option<u64>>> {
    let Page { lines, next, .. } = books.page(query, Some(Instant::now() + SLICE))?;
    query.after = next;
    let at = lines.first().map(|line| line.at);
    Ok((at.is_some() || next.is_none()).then_some(at))
}

/// A question that has its place.
struct Question {
    asker: Asker,
    /// Its job holds it too, so that an asker who leaves makes no room in the queue.
    place: Arc<Place>,
    jobs: mpsc::Sender<Job>,
}

impl Question {
    /// Runs the first job.
    async fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let is_merchant = self.asker != Asker::Operator;
        let first = move |view: &View| {
            let is_complete = view.as_of().is_some() && !view.is_filling();
            // After the work, which knows better why stopped books do not answer.
            let begun = work(view)?;
            if is_merchant && !is_complete { Err(QuestionError::Incomplete) } else { Ok(begun) }
        };
        self.run(first).await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&View) -> Answer<T> + Send + 'static,
    ) -> Answer<T> {
        let (answer, answered) = oneshot::channel();
        let place = Arc::clone(&self.place);
        let job = move |view: &View| {
            if answer.is_closed() {
                return;
            }
            // A job changes only what it owns.
            let done = catch_unwind(AssertUnwindSafe(|| work(view)));
            drop(place);
            drop(answer.send(done.unwrap_or(Err(QuestionError::Panicked))));
        };
        // If the thread is gone, so is the job, and the receiver says it.
        drop(self.jobs.send(Box::new(job)));
        answered.await.unwrap_or(Err(QuestionError::Panicked))
    }

    /// Repeats `step` until it has a result, and gives way after each [`SLICE`].
    async fn finish<S: Send + 'static, T: Send + 'static>(
        &self,
        mut state: S,
        step: impl Fn(&mut S) -> Answer<Option<T>> + Copy + Send + 'static,
    ) -> Answer<T> {
        loop {
            let slice = self.run(move |_| {
                let since = Instant::now();
                loop {
                    match step(&mut state)? {
                        Some(result) => return Ok(ControlFlow::Break(result)),
                        None if since.elapsed() >= SLICE => {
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

/// An export under way. It costs nothing but its place while nobody asks for its next part.
pub struct Export {
    /// The kind of file.
    pub format: Format,
    /// Up to when it is complete.
    pub as_of: Option<u64>,
    question: Question,
    rest: Option<books::Export>,
}

impl Export {
    /// The bytes of the next row group, which may be none. `None`: the file is complete.
    ///
    /// # Errors
    /// [`QuestionError`]; every later call fails too.
    pub async fn next(&mut self) -> Answer<Option<Vec<u8>>> {
        let mut rest = self.rest.take().ok_or(QuestionError::Panicked)?;
        let (bytes, rest) = self.question.run(|_| Ok((rest.next().transpose()?, rest))).await?;
        self.rest = Some(rest);
        Ok(bytes)
    }
}
