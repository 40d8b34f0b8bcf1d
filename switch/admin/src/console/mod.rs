//! The console's files, and the figures of its first page. The files are embedded, and load nothing
//! from other hosts.

use super::access::{Access, Table};
#[cfg(test)]
mod tests;

use super::live::Sample;
use super::request::{JSON, Query, Routed, TEXT, json};
use super::routes::{Context, Site};
use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use protocol::money::Currency;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, LazyLock};

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// The row of [`FILES`] for a script of the console.
macro_rules! script {
    ($name:literal) => {
        (concat!("/assets/", $name, ".js"), SCRIPT, include_str!(concat!("page/", $name, ".js")))
    };
}

/// Path, type and content.
pub(super) const FILES: &[(&str, &str, &str)] = &[
    script!("accounts"),
    script!("actions"),
    script!("address"),
    script!("api"),
    script!("bill"),
    script!("bills"),
    script!("books"),
    script!("changes"),
    script!("charts"),
    script!("clues"),
    script!("codes"),
    script!("csv"),
    script!("decide"),
    script!("dialog"),
    script!("evidence"),
    script!("export"),
    script!("format"),
    script!("language"),
    script!("links"),
    script!("live"),
    script!("login"),
    script!("merchant"),
    script!("merchants"),
    script!("names"),
    script!("onboarding"),
    script!("overview"),
    script!("page"),
    script!("parts"),
    script!("passkey"),
    script!("payment"),
    script!("payments"),
    script!("receipt"),
    script!("redraw"),
    script!("refund"),
    script!("refunded"),
    script!("returned"),
    script!("risk"),
    script!("routes"),
    script!("runbook"),
    script!("search"),
    script!("sites"),
    script!("staff"),
    script!("statement"),
    script!("month"),
    script!("reconcile"),
    script!("stores"),
    script!("sums"),
    script!("tabs"),
    script!("timeline"),
    script!("tokens"),
    script!("totals"),
    script!("verdict"),
    script!("webhook"),
    script!("words"),
    script!("zh"),
    ("/assets/page.css", STYLE, include_str!("page/page.css")),
    ("/assets/runbook.md", TEXT, include_str!("../../../docs/RUNBOOK.md")),
    ("/assets/lit-html.js", SCRIPT, include_str!("../../../web/vendor/lit-html.js")),
    ("/assets/uplot.js", SCRIPT, include_str!("../../../web/vendor/uplot.js")),
    ("/assets/uplot.css", STYLE, include_str!("../../../web/vendor/uplot.css")),
    ("/licenses", TEXT, include_str!("../../../web/vendor/LICENSES")),
];
pub(super) const INDEX: &str = include_str!("page/index.html");

/// The answer to `GET /` for clients that do not ask for HTML.
const PATHS: &str = "/ready\n/status\n/metrics\n/v1/live\n";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types lit-html";

/// The console's files. They tell nothing about the cluster, so they need no session.
pub(super) fn files() -> Router<Arc<Context>> {
    let files = Router::new()
        .route("/", get(index))
        .route("/assets/currencies.json", get(async || json(&*DECIMALS)));
    FILES.iter().fold(files, |files, &(path, kind, content)| {
        let headers = move || [(CONTENT_TYPE, kind), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
        files.route(path, get(move || ready((headers(), content))))
    })
}

/// The routes of the figures.
pub(super) fn routes(table: Table) -> Table {
    table.get("/v1/live", Access::Local, live).get("/v1/sample", Access::Local, sample)
}

/// The decimals of every currency. Browsers have a list too, but it departs from ISO 4217.
static DECIMALS: LazyLock<BTreeMap<String, u8>> = LazyLock::new(|| {
    let letters = || b'A'..=b'Z';
    let pairs = letters().flat_map(|a| letters().map(move |b| (a, b)));
    let codes = pairs.flat_map(|(a, b)| letters().filter_map(move |c| Currency::new([a, b, c])));
    codes.filter_map(|code| Some((code.to_string(), code.exponent()?))).collect()
});

async fn index(headers: HeaderMap) -> Response {
    let wanted = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let (kind, content) = match wanted.contains("text/html") {
        true => (HTML, INDEX),
        false => (TEXT, PATHS),
    };
    let headers = [
        (CONTENT_TYPE, kind),
        (VARY, "accept"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, content).into_response()
}

/// All sites, as seen from the responding site.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Live {
    own: Sample,
    others: Vec<Other>,
}

/// Another site's response.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Other {
    pub(super) site: u16,
    /// The site's host name or IP address.
    pub(super) machine: String,
    /// The site's response to `GET /v1/sample`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Sample>"))]
    pub(super) sample: Option<Value>,
    /// Why the site did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) why: Option<String>,
}

async fn live(State(site): Site, query: Query) -> Routed {
    let since = query.since()?;
    let respond = async {
        let others = site.neighbours.ask(&format!("/v1/sample?since={since}")).await;
        let live = Live { own: site.live.sample(since), others };
        // Texts and numbers always serialise.
        bytes::Bytes::from(serde_json::to_vec(&live).unwrap_or_default())
    };
    let body = site.live.polls.share(since, respond).await;
    Ok(([(CONTENT_TYPE, JSON)], body).into_response())
}

async fn sample(State(site): Site, query: Query) -> Routed {
    Ok(json(&site.live.sample(query.since()?)))
}
