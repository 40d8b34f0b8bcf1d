//! The embedded files of the console and of the portal, which browsers may cache for ever.
//!
//! A page's own files and those of `switch/web/shared` are served from one folder, whose name is a hash of
//! them all. The shared scripts import `api.js`, `parts.js` and `zh.js`, which each page supplies.
//!
//! A server has only its own version. During an upgrade behind a load balancer, it responds to
//! requests for another with 404, so no browser runs or caches a mix of two versions. The index page
//! then asks for a reload, which fetches only the missing files.

pub mod testing;

use crate::checkout::amount::SYMBOLS;
use crate::hex;
use aws_lc_rs::digest::{Context, SHA256};
use axum::Router;
use axum::http::HeaderMap;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use flate2::{Compression, bufread::GzEncoder};
use protocol::message::WithoutH5;
use protocol::money::Currency;
use serde_json::json;
use std::collections::BTreeMap;
use std::future::ready;
use std::io::Read;
use std::sync::{Arc, LazyLock};
use switch_channel::brands;

/// A file's name and content.
pub type File = (&'static str, &'static str);

const SHARED: [File; 13] = [
    ("address.js", include_str!("../../web/shared/address.js")),
    ("base.css", include_str!("../../web/shared/base.css")),
    ("browser.js", include_str!("../../web/shared/browser.js")),
    ("csv.js", include_str!("../../web/shared/csv.js")),
    ("currency.js", include_str!("../../web/shared/currency.js")),
    ("dialog.js", include_str!("../../web/shared/dialog.js")),
    ("format.js", include_str!("../../web/shared/format.js")),
    ("language.js", include_str!("../../web/shared/language.js")),
    ("pending.js", include_str!("../../web/shared/pending.js")),
    ("providers.js", include_str!("../../web/shared/providers.js")),
    ("redraw.js", include_str!("../../web/shared/redraw.js")),
    ("widgets.js", include_str!("../../web/shared/widgets.js")),
    ("lit-html.js", include_str!("../../web/vendor/lit-html.js")),
];

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types lit-html";

/// Every currency that has minor units, in alphabetical order.
pub static CURRENCIES: LazyLock<Vec<Currency>> = LazyLock::new(|| {
    let letters = || b'A'..=b'Z';
    let pairs = letters().flat_map(|a| letters().map(move |b| (a, b)));
    let codes = pairs.flat_map(|(a, b)| letters().filter_map(move |c| Currency::new([a, b, c])));
    codes.filter(|code| code.exponent().is_some()).collect()
});

/// The currencies' decimals and symbols. Browsers know decimals too, but depart from ISO 4217.
static CURRENCY_TABLES: LazyLock<String> = LazyLock::new(|| {
    let decimals = BTreeMap::from_iter(CURRENCIES.iter().map(|it| (it.as_str(), it.exponent())));
    json!({ "decimals": decimals, "symbols": SYMBOLS }).to_string()
});

static PROVIDERS: LazyLock<String> = LazyLock::new(|| {
    let has_h5 = |kind| WithoutH5::WALLETS.contains(&kind);
    let row = |(kind, brand)| json!({ "kind": kind, "brand": brand, "has_h5": has_h5(kind) });
    json!(Vec::from_iter(brands().map(row))).to_string()
});

/// One page's document and files.
pub struct Assets {
    root: &'static str,
    /// `root`, followed by the version.
    folder: String,
    index: String,
    files: BTreeMap<&'static str, &'static str>,
}

impl Assets {
    /// Adds the shared files to a page's own. In `index`, `{assets}` stands for their folder.
    pub fn new(root: &'static str, index: &str, own: &[File]) -> Self {
        let tables =
            [("currencies.json", CURRENCY_TABLES.as_str()), ("providers.json", &PROVIDERS)];
        let (mut files, mut hash) = (BTreeMap::new(), Context::new(&SHA256));
        for &(name, content) in SHARED.iter().chain(&tables).chain(own) {
            assert!(files.insert(name, content).is_none(), "two files are named {name}");
            hash.update(format!("{name} {}\n", content.len()).as_bytes());
            hash.update(content.as_bytes());
        }
        let folder = format!("{root}/{}", hex::encode(&hash.finish().as_ref()[..8]));
        Self { root, index: index.replace("{assets}", &folder), folder, files }
    }

    /// Every file but the document.
    pub fn files(&self) -> impl Iterator<Item = File> {
        self.files.iter().map(|(name, content)| (*name, *content))
    }

    /// The document. It names the version, so browsers request it on every visit.
    pub fn index(&self) -> Response {
        let headers = [
            (CACHE_CONTROL, "no-cache"),
            (CONTENT_SECURITY_POLICY, POLICY),
            (REFERRER_POLICY, "no-referrer"),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        (headers, Html(self.index.clone())).into_response()
    }

    /// Serves the files where the document expects them.
    pub fn routes<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.routes_below(&self.folder, "public, max-age=31536000, immutable")
    }

    /// Serves the files at paths that stay the same in every version.
    pub fn unversioned_routes<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        self.routes_below(self.root, "no-cache")
    }

    fn routes_below<S>(&self, folder: &str, caching: &'static str) -> Router<S>
    where
        S: Clone + Send + Sync + 'static,
    {
        self.files().fold(Router::new(), |router, (name, content)| {
            let headers = [
                (CONTENT_TYPE, content_type(name)),
                (CACHE_CONTROL, caching),
                (VARY, "accept-encoding"),
                (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            ];
            let gzipped = Arc::new(LazyLock::new(move || gzip(content)));
            let respond = move |request: HeaderMap| {
                ready(match accepts_gzip(&request) {
                    true => {
                        (headers, [(CONTENT_ENCODING, "gzip")], (**gzipped).clone()).into_response()
                    }
                    false => (headers, content).into_response(),
                })
            };
            router.route(&format!("{folder}/{name}"), get(respond))
        })
    }
}

/// A client that gives gzip a weight, which may be zero, gets the plain file.
fn accepts_gzip(request: &HeaderMap) -> bool {
    let codings = request.get(ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    codings.is_some_and(|all| all.split(',').any(|it| it.trim() == "gzip"))
}

fn gzip(content: &str) -> Bytes {
    let mut gzipped = Vec::new();
    let mut encoder = GzEncoder::new(content.as_bytes(), Compression::default());
    encoder.read_to_end(&mut gzipped).expect("memory can always be read");
    gzipped.into()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("json") => "application/json",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_sent_only_to_a_client_that_accepts_it_without_a_weight() {
        for (codings, expected) in [("br, gzip", true), ("gzip;q=0", false), ("br", false)] {
            let request = HeaderMap::from_iter([(ACCEPT_ENCODING, codings.parse().unwrap())]);
            assert_eq!(accepts_gzip(&request), expected, "{codings}");
        }
    }

    #[test]
    fn the_version_follows_the_names_and_contents() {
        let index = |file| Assets::new("/assets", "{assets}/a.js", &[file]).index;
        assert_eq!(index(("a.js", "1")), index(("a.js", "1")));
        assert_ne!(index(("a.js", "1")), index(("a.js", "2")));
        assert_ne!(index(("a.js", "1")), index(("b.js", "1")));
    }
}
