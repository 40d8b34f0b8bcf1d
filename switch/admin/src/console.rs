//! The console's files. They are embedded, load nothing from other hosts, and use only the admin API.
//!
//! The scripts are grouped like the crate, but all are served from one folder, with the shared ones.
//! So each imports any other as `./NAME.js`, and names must be unique.

#[cfg(test)]
mod tests;

use crate::shared::Context;
use crate::shared::request::TEXT;
use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY, X_CONTENT_TYPE_OPTIONS};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::sync::{Arc, LazyLock};
use switch_http::assets::{Assets, File};

/// The scripts of each folder, followed by the other files.
macro_rules! files {
    ($($folder:ident: $($name:ident)+;)+ => $($other:expr,)+) => {
        &[$($((
            concat!(stringify!($name), ".js"),
            include_str!(concat!("console/", stringify!($folder), "/", stringify!($name), ".js")),
        ),)+)+ $($other,)+]
    };
}

const FILES: &[File] = files! {
    shared: api names page parts words zh;
    auth: changes login passkey staff tabs;
    merchants: accounts agreements codes key_form keys links merchant merchants onboarding
        portal_link risk stores tokens trial webhook;
    payments: actions clues decide evidence export payment payments places receipt refund
        refunded returned search timeline;
    finance: bill bills books month reconcile statement sums totals upload;
    cluster: charts live overview routes runbook sites verdict;
    =>
    ("page.css", include_str!("console/page.css")),
    ("runbook.md", include_str!("../../../docs/RUNBOOK.md")),
    ("uplot.js", include_str!("../../web/vendor/uplot.js")),
    ("uplot.css", include_str!("../../web/vendor/uplot.css")),
};
pub(super) const LICENSES: &str = include_str!("../../web/vendor/LICENSES");

pub(super) static ASSETS: LazyLock<Assets> =
    LazyLock::new(|| Assets::new("/assets", include_str!("console/index.html"), FILES));

/// The response to `GET /` for clients that do not accept HTML.
const PATHS: &str = "/ready\n/status\n/metrics\n/v1/live\n";

/// The console's files. They reveal nothing about the cluster, so they need no session.
pub(super) fn files() -> Router<Arc<Context>> {
    Router::new()
        .route("/", get(index))
        .route("/licenses", get(async || text(LICENSES)))
        .merge(ASSETS.routes())
        // Paths that do not change, such as /assets/runbook.md.
        .merge(ASSETS.unversioned_routes())
}

fn text(content: &'static str) -> Response {
    ([(CONTENT_TYPE, TEXT), (X_CONTENT_TYPE_OPTIONS, "nosniff")], content).into_response()
}

async fn index(headers: HeaderMap) -> Response {
    let wanted = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let response = if wanted.contains("text/html") { ASSETS.index() } else { text(PATHS) };
    ([(VARY, "accept")], response).into_response()
}
