//! The console's files. They are embedded, load nothing from other hosts, and use only the admin API.
//!
//! The scripts are grouped like the crate, but all are served below `/assets/`. So each imports any
//! other as `./NAME.js`, and names must be unique.

#[cfg(test)]
mod tests;

use crate::channel::brands;
use crate::shared::Context;
use crate::shared::request::{TEXT, json};
use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{
    ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use protocol::message::WithoutH5;
use protocol::money::Currency;
use serde_json::json;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, LazyLock};

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

/// The scripts of each folder, followed by the other files.
macro_rules! files {
    ($($folder:ident: $($name:ident)+;)+ => $($other:expr,)+) => {
        &[$($((
            concat!("/assets/", stringify!($name), ".js"),
            SCRIPT,
            include_str!(concat!(stringify!($folder), "/", stringify!($name), ".js")),
        ),)+)+ $($other,)+]
    };
}

/// Each file's path, content type and content.
pub(super) const FILES: &[(&str, &str, &str)] = files! {
    shared: address api csv dialog format language names page parts providers redraw words zh;
    auth: changes login passkey staff tabs;
    merchants: accounts codes key_form keys links merchant merchants onboarding risk stores tokens
        trial webhook;
    payments: actions clues decide evidence export payment payments places receipt refund
        refunded returned search timeline;
    finance: bill bills books month reconcile statement sums totals upload;
    cluster: charts live overview routes runbook sites verdict;
    =>
    ("/assets/page.css", STYLE, include_str!("page.css")),
    ("/assets/runbook.md", TEXT, include_str!("../../../../docs/RUNBOOK.md")),
    ("/assets/lit-html.js", SCRIPT, include_str!("../../../../web/vendor/lit-html.js")),
    ("/assets/uplot.js", SCRIPT, include_str!("../../../../web/vendor/uplot.js")),
    ("/assets/uplot.css", STYLE, include_str!("../../../../web/vendor/uplot.css")),
    ("/licenses", TEXT, include_str!("../../../../web/vendor/LICENSES")),
};
const INDEX: &str = include_str!("index.html");

/// The response to `GET /` for clients that do not accept HTML.
const PATHS: &str = "/ready\n/status\n/metrics\n/v1/live\n";

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types lit-html";

/// The console's files. They reveal nothing about the cluster, so they need no session.
pub(super) fn files() -> Router<Arc<Context>> {
    let files = Router::new()
        .route("/", get(index))
        .route("/assets/currencies.json", get(async || json(&*DECIMALS)))
        .route("/assets/providers.json", get(providers));
    FILES.iter().fold(files, |files, &(path, kind, content)| {
        let headers = move || [(CONTENT_TYPE, kind), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
        files.route(path, get(move || ready((headers(), content))))
    })
}

/// The decimals of every currency. Browsers have a list too, but it departs from ISO 4217.
static DECIMALS: LazyLock<BTreeMap<String, u8>> = LazyLock::new(|| {
    let letters = || b'A'..=b'Z';
    let pairs = letters().flat_map(|a| letters().map(move |b| (a, b)));
    let codes = pairs.flat_map(|(a, b)| letters().filter_map(move |c| Currency::new([a, b, c])));
    codes.filter_map(|code| Some((code.to_string(), code.exponent()?))).collect()
});

async fn providers() -> Response {
    let has_h5 = |kind| WithoutH5::WALLETS.contains(&kind);
    let row = |(kind, brand)| json!({ "kind": kind, "brand": brand, "has_h5": has_h5(kind) });
    json(&Vec::from_iter(brands().map(row)))
}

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
