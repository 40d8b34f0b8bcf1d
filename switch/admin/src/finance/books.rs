//! The books' routes: for operators, and for gateways that speak for one merchant.

pub(crate) mod asker;
pub(crate) mod copies;
mod parameters;

use crate::api::BooksStart;
use crate::auth::access::Caller;
use crate::bookkeeper::queries::{Export, Querier, QueryRunner, Receipt, ReportError};
use crate::bookkeeper::{TallyReader, changes};
use crate::config::{Config, GatewayEntry};
use crate::control::Control;
use crate::http::AS_OF;
use crate::http::stream::{self, Writer};
use crate::shared::request::{Json, Refusal, Routed, json};
use crate::shared::{Context, Site};
use asker::{Asked, Operator, Who};
use axum::extract::{Extension, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{StatusCode, Version};
use axum::response::{AppendHeaders, IntoResponse};
use books::{Filter, LIMIT_DEFAULT, LIMIT_MAX, Page, Totals, Wanted};
use parameters::Named;
use serde::Serialize;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use switch_base::merchants::store::{QUERIES_MAX, TallyRequest};
use tracing::warn;

/// A question ends before the port would close its connection without a word.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(50);

/// The site's books, if it keeps any, and the gateways that may ask them.
pub(crate) struct Books {
    questions: Option<QueryRunner>,
    tallies: Option<TallyReader>,
    gateways: Vec<GatewayEntry>,
}

impl Books {
    pub(crate) fn start(config: &Config, control: &dyn Control) -> io::Result<Self> {
        let questions = control.books().map(QueryRunner::start).transpose()?;
        let tallies = control.books().map(TallyReader::start).transpose()?;
        Ok(Self { questions, tallies, gateways: config.gateways.clone() })
    }

    fn questions(&self) -> Result<&QueryRunner, Refusal> {
        self.questions.as_ref().ok_or_else(no_books)
    }
}

pub(crate) fn no_books() -> Refusal {
    let message = "this site keeps no books: its configuration has no [books]";
    Refusal::new(StatusCode::NOT_FOUND, "no_books", message)
}

/// What `GET /v1/books/lines` answers an operator to this query string.
pub(crate) async fn page(site: &Context, query: &str) -> Result<Page, Refusal> {
    answer(site.books.questions()?.page(Querier::Operator, parameters::decode(query)?)).await
}

/// As [`page`], for `GET /v1/books/totals`.
pub(super) async fn sums(site: &Context, query: &str) -> Result<Totals, Refusal> {
    let parameters = parameters::decode(query)?;
    answer(site.books.questions()?.totals(Querier::Operator, parameters, Totals::clone)).await
}

/// A new cluster records its channels and merchants before any payment.
pub(super) async fn start(site: &Context) -> Result<BooksStart, Refusal> {
    let read = site.books.questions()?.run(Querier::Operator, |view| {
        if view.as_of().is_none() || view.is_backfilling() {
            return Ok(None);
        }
        let oldest = changes::oldest_ms(view.dir()).map_err(ReportError::Changes)?;
        let (files, live) = view.live(None)?;
        let first_day = files.days()?.into_iter().min();
        for earlier in files.view(live).scan(&Filter { to: oldest, ..Filter::default() }) {
            if !earlier?.is_empty() {
                // Backfilled books lack the early changes. A payment may be billed a day earlier.
                return Ok(first_day.map(|day| day.plus(-1).start_ms()));
            }
        }
        Ok(oldest)
    });
    Ok(BooksStart { start_ms: answer(read).await? })
}

/// See [`changes::containing`].
pub(crate) async fn changes_containing(
    site: &Context,
    since: books::Day,
    text: String,
) -> Result<Vec<serde_json::Value>, Refusal> {
    let read = site.books.questions()?.run(Querier::Operator, move |view| {
        changes::containing(view.dir(), since, &text).map_err(ReportError::Changes)
    });
    answer(read).await
}

/// See [`changes::accounts`].
pub(crate) async fn recorded_accounts(site: &Context) -> Result<BTreeSet<String>, Refusal> {
    let questions = site.books.questions()?;
    let read = questions
        .run(Querier::Operator, |view| changes::accounts(view.dir()).map_err(ReportError::Changes));
    answer(read).await
}

pub(crate) async fn show_start(State(site): Site) -> Routed {
    Ok(json(&start(&site).await?))
}

pub(crate) async fn lines<W: Who>(State(site): Site, asked: Asked<W>) -> Routed {
    Ok(json(&answer(site.books.questions()?.page(asked.asker, asked.parameters)).await?))
}

pub(crate) async fn totals<W: Who>(State(site): Site, asked: Asked<W>) -> Routed {
    answer(site.books.questions()?.totals(asked.asker, asked.parameters, json)).await
}

pub(crate) async fn export<W: Who>(State(site): Site, version: Version, asked: Asked<W>) -> Routed {
    if !stream::supports_chunks(version) {
        return Err(Refusal::bad_request(stream::NEEDS_CHUNKS));
    }
    let mut export = answer(site.books.questions()?.export(asked.asker, asked.parameters)).await?;
    // What fails at once gets a status and a message, and not a broken connection.
    let first = answer(export.next()).await?;
    let name = format!("attachment; filename=\"books.{}\"", export.format.extension());
    let headers =
        [(CONTENT_TYPE, export.format.content_type().to_owned()), (CONTENT_DISPOSITION, name)];
    let as_of = AppendHeaders(export.as_of.map(|as_of| (AS_OF, as_of)));
    let (writer, body) = stream::open();
    tokio::spawn(send(first, export, writer));
    Ok((headers, as_of, body).into_response())
}

/// Every early return drops the writer, which breaks the reader's connection.
async fn send(mut part: Option<Vec<u8>>, mut export: Export, writer: Writer) -> Option<()> {
    while let Some(bytes) = part {
        writer.write(bytes.into()).await.ok()?;
        let next = answer(export.next()).await;
        part = next.inspect_err(|why| warn!("books: export aborted: {}", why.message)).ok()?;
    }
    // Its place is free before its reader can ask again.
    drop(export);
    writer.finish().await.ok()
}

pub(crate) async fn refunds<W: Who>(State(site): Site, asked: Asked<W>) -> Routed {
    let (asker, mut named) = (asked.asker, Named::new(asked.parameters));
    let (payment, from) = (named.payment(asker)?, named.time("from")?);
    named.end()?;
    Ok(json(&answer(site.books.questions()?.refunds(asker, payment, from)).await?))
}

pub(crate) async fn receipt<W: Who>(State(site): Site, asked: Asked<W>) -> Routed {
    let (asker, mut named) = (asked.asker, Named::new(asked.parameters));
    let (mch_id, out_trade_no) = named.payment(asker)?;
    let out_refund_no = named.take("out_refund_no", crate::shared::request::out_refund_no)?;
    let wanted = Wanted { mch_id, out_trade_no, out_refund_no, at: named.time("at")? };
    named.end()?;
    match answer(site.books.questions()?.receipt(asker, wanted)).await? {
        Receipt::Signed(jws) => Ok(([(CONTENT_TYPE, "application/jose")], jws).into_response()),
        Receipt::NotBooked => {
            Err(Refusal::new(StatusCode::CONFLICT, "not_booked", "not in the books yet: retry"))
        }
        Receipt::NotFound => {
            let message = "record not found: it is not final, or its day is no longer retained";
            Err(Refusal::new(StatusCode::NOT_FOUND, "not_found", message))
        }
    }
}

pub(crate) async fn tallies(
    State(site): Site,
    Extension(caller): Extension<Caller>,
    Json(TallyRequest { queries }): Json<TallyRequest, { 256 * QUERIES_MAX }>,
) -> Routed {
    let gateway = asker::trusted_gateway(&site, Some(&caller))?.name.clone();
    if queries.len() > QUERIES_MAX {
        return Err(Refusal::bad_request(format!("queries: at most {QUERIES_MAX}")));
    }
    let reader = site.books.tallies.as_ref().ok_or_else(no_books)?;
    Ok(json(&answer(reader.read(gateway, queries)).await?))
}

pub(crate) async fn keys(State(site): Site) -> Routed {
    let questions = site.books.questions()?;
    let keys = questions.run(Querier::Operator, |view| Ok(view.live(None)?.0.keys()?.to_json()));
    Ok(([(CONTENT_TYPE, "application/jwk-set+json")], answer(keys).await?).into_response())
}

/// Operators' changes, newest first.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Changes {
    #[cfg_attr(test, schemars(with = "Vec<crate::openapi::shapes::ChangeRecord>"))]
    changes: Vec<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    as_of: Option<u64>,
}

pub(crate) async fn list_changes(State(site): Site, asked: Asked<Operator>) -> Routed {
    let mut named = Named::new(asked.parameters);
    let mch_id = named.take("mch", crate::shared::request::mch_id)?;
    let after = named.take("after", |text| {
        text.parse::<changes::Position>()
            .map_err(|why| Refusal::bad_request(format!("after: {why}")))
    })?;
    let limit = named.take("limit", |text| {
        let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| Refusal::bad_request(format!("limit: 1 to {LIMIT_MAX}")))
    })?;
    named.end()?;
    let read = site.books.questions()?.run(Querier::Operator, move |view| {
        let as_of = view.as_of();
        let page =
            changes::read(view.dir(), mch_id.as_ref(), after, limit.unwrap_or(LIMIT_DEFAULT));
        let changes::Page { changes, next } = page.map_err(ReportError::Changes)?;
        Ok(Changes { changes, next: next.map(|next| next.to_string()), as_of })
    });
    Ok(json(&answer(read).await?))
}

async fn answer<T>(asked: impl Future<Output = Result<T, ReportError>>) -> Result<T, Refusal> {
    let Ok(answer) = tokio::time::timeout(ANSWER_MAX, asked).await else {
        let message = format!(
            "timed out after {} s: request fewer days, or query a copy of the books with --dir",
            ANSWER_MAX.as_secs()
        );
        return Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, "too_long", message));
    };
    Ok(answer?)
}

impl From<ReportError> for Refusal {
    fn from(error: ReportError) -> Self {
        let (status, code) = match &error {
            ReportError::Query(_) | ReportError::Books(books::Error::TooManyGroups) => {
                (StatusCode::BAD_REQUEST, "bad_request")
            }
            ReportError::Books(books::Error::NotKept(_)) => (StatusCode::NOT_FOUND, "not_kept"),
            ReportError::Books(books::Error::TagsMissing) => (StatusCode::CONFLICT, "tags_missing"),
            ReportError::Full(_) => (StatusCode::SERVICE_UNAVAILABLE, "overloaded"),
            ReportError::Unavailable(_)
            | ReportError::Incomplete
            | ReportError::Behind(_)
            | ReportError::Books(books::Error::Changed { .. }) => {
                (StatusCode::SERVICE_UNAVAILABLE, "books_unavailable")
            }
            ReportError::Books(_) | ReportError::Changes(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, "books_damaged")
            }
            ReportError::Panicked => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        };
        Self::new(status, code, error.to_string())
    }
}
