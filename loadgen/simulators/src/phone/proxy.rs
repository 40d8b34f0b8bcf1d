//! Passes a browser's requests to the checkout, and keeps the browser inside the app.

use super::{App, SCRIPT, WALLET_PATH, WECHAT, request};
use bytes::Bytes;
use hyper::Response;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;

const FORWARDED: [&str; 5] = ["accept", "accept-language", "content-type", "origin", "referer"];

impl App {
    pub(super) async fn forward(&self, head: &Parts, body: Bytes) -> Option<Response<Bytes>> {
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let mut headers = vec![("user-agent", self.user_agent.clone())];
        for name in FORWARDED {
            headers.extend(
                header(name).map(|value| (name, value.replace(&self.origin, &self.checkout))),
            );
        }
        headers.extend(header("cookie").map(|all| ("cookie", self.own_cookies(all))));
        let url = format!("{}{}", self.checkout, head.uri.path_and_query()?);
        self.adapt(request(&self.http, head.method.as_str(), &url, headers, body).await?)
    }

    /// Browsers share cookies between ports, but apps do not, so each app prefixes their names.
    fn own_cookies(&self, all: &str) -> String {
        let own = all.split("; ").filter_map(|it| it.strip_prefix(self.name)?.strip_prefix('.'));
        own.collect::<Vec<_>>().join("; ")
    }

    pub(super) fn adapt(&self, response: Response<Bytes>) -> Option<Response<Bytes>> {
        let (head, body) = response.into_parts();
        let mut adapted = Response::builder().status(head.status);
        for (name, value) in &head.headers {
            let value = value.to_str().ok()?;
            let value = match name.as_str() {
                "connection" | "content-length" | "transfer-encoding" => continue,
                "set-cookie" => format!("{}.{value}", self.name),
                // A page's CSP does not apply to WeChat's real JavaScript bridge either.
                "content-security-policy" => {
                    value.replace("script-src ", &format!("script-src {}{SCRIPT} ", self.origin))
                }
                _ => self.rewrite_urls(value),
            };
            adapted = adapted.header(name, value);
        }
        let Ok(mut text) = str::from_utf8(&body).map(|text| self.rewrite_urls(text)) else {
            return adapted.body(body).ok();
        };
        let is_page = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
        if is_page && self.name == WECHAT {
            text += &format!(r#"<script type="module" src="{SCRIPT}"></script>"#);
        }
        adapted.body(text.into()).ok()
    }

    /// Points the URLs of the checkout and the wallets to this app.
    pub(super) fn rewrite_urls(&self, text: &str) -> String {
        let text = text.replace(&format!("{}/", self.checkout), &format!("{}/", self.origin));
        let prefixes = self.wallets.iter().flat_map(|wallet| &wallet.prefixes);
        prefixes.filter(|prefix| prefix.starts_with("http")).fold(text, |text, prefix| {
            text.replace(
                prefix,
                &format!("{}{WALLET_PATH}{}", self.origin, prefix.replace(":/", "")),
            )
        })
    }
}
