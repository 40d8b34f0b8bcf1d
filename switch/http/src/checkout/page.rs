//! The payment page: one document with its data and script, and a style sheet.

use super::public::{Browser, POLICY};
use super::rejection::Rejection;
use super::status::Status;
use super::visit::Visit;
use crate::hex;
use aws_lc_rs::digest::{SHA256, digest};
use axum::http::Uri;
use axum::http::header::{ACCEPT_LANGUAGE, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use data_encoding::BASE64;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use switch_channel::{Wallet, brands};

const DOCUMENT: &str = include_str!("page/index.html");
const SOURCE: &str = concat!(
    include_str!("page/texts.js"),
    include_str!("page/views.js"),
    include_str!("page/checkout.js")
);

static STYLE: LazyLock<String> = LazyLock::new(|| {
    let rule = |(kind, it): (_, &Wallet)| format!(".{kind} {{ --tone: {}; }}\n", it.colour);
    let rules: String = wallets().map(rule).collect();
    let marker = "/* The server adds each wallet's tone. */\n";
    // The page has a size budget, and each wallet uses some of it.
    include_str!("page/checkout.css").replace(marker, &rules).replace("; }", "}").replace(" {", "{")
});

/// The script without comments. It is part of the document, because during an upgrade a second
/// request could get the script of another version. A block encloses it, so that its names cannot
/// clash with the globals that wallet apps inject.
static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let is_code =
        |line: &&str| !line.is_empty() && !["//", "/**", "*"].iter().any(|it| line.starts_with(it));
    let lines: Vec<_> = SOURCE.lines().map(str::trim).filter(is_code).collect();
    // A literal `</script>` in a string would end the element.
    let wallets = json!(BTreeMap::from_iter(wallets())).to_string().replace('<', "\\u003c");
    let table = format!("const WALLETS = {wallets};");
    let code: String = lines.into_iter().map(shortened).collect();
    format!("'use strict';{{{}}}", code.replace("const WALLETS={};", &table))
});

static PAGE_POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = BASE64.encode(digest(&SHA256, SCRIPT.as_bytes()).as_ref());
    POLICY.replace("script-src ", &format!("script-src 'sha256-{hash}' "))
});

static VERSION: LazyLock<String> = LazyLock::new(|| {
    hex::encode(&digest(&SHA256, [STYLE.as_str(), &SCRIPT].concat().as_bytes()).as_ref()[..8])
});

/// Drops a line's type annotations, and the spaces around punctuation outside strings, because the
/// page has a size budget. The scripts have no escaped quotes, and no other comments after code.
fn shortened(line: &str) -> String {
    const SPACED: [&str; 19] = [
        " = ", " == ", " != ", " => ", " && ", " || ", " ? ", " : ", " + ", ", ", ": ", "; ", "{ ",
        " }", " {", " [", ") ", "] ", " - ",
    ];
    let shorten =
        |code: &str| SPACED.iter().fold(code.to_owned(), |code, it| code.replace(it, it.trim()));
    let uncommented = line.split("/** ").map(|it| it.split_once(" */ ").map_or(it, |it| it.1));
    let line: String = uncommented.collect();
    let parts = line.split('"').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { shorten(part) } else { part.to_owned() });
    let end = if line.ends_with(['{', '[', ',', ';']) { "" } else { "\n" };
    Vec::from_iter(parts).join("\"") + end
}

fn wallets() -> impl Iterator<Item = (&'static str, &'static Wallet)> {
    brands().filter_map(|(kind, brand)| Some((kind, brand.wallet.as_ref()?)))
}

pub(super) fn for_link(visit: &Visit, status: &Status) -> Response {
    let (link, profile) = (&visit.link, &visit.profile);
    let entered = profile.code.as_ref().filter(|_| link.amount.is_none());
    let data = json!({
        "merchant": if profile.name.is_empty() { link.mch_id.as_str() } else { &profile.name },
        "subject": link.subject,
        "max_amount": entered.map(|terms| terms.currency.decimal(terms.max).to_string()),
        "return_url": link.return_url,
        "again": link.code_path().map(|code| code + "?new"),
        "path": visit.path,
        "address": link.page_url(&visit.path),
        "status": status,
    });
    document(&visit.browser, data)
}

/// Renders an error page. `retry_url` is where the payer can retry, if not at the same URL.
pub(super) fn error(
    browser: &Browser,
    rejection: Rejection,
    retry_url: Option<String>,
) -> Response {
    let data = json!({ "error": rejection, "again": retry_url });
    (rejection.status(), document(browser, data)).into_response()
}

fn document(browser: &Browser, mut data: Value) -> Response {
    data["device"] = json!(browser.device);
    data["icp"] = json!(browser.public.checkout.config.icp);
    let accepted = browser.headers.get(ACCEPT_LANGUAGE).and_then(|it| it.to_str().ok());
    let page = DOCUMENT.replace("{language}", language(accepted.unwrap_or_default()));
    // The data comes last, so that nothing in it is replaced. Without `<` it cannot end its element.
    let data = data.to_string().replace('<', "\\u003c");
    let page = page.replace("{version}", &VERSION).replace("{data}", &data);
    let page = format!("{page}<script>{}</script>\n", *SCRIPT);
    ([(CONTENT_SECURITY_POLICY, PAGE_POLICY.as_str())], Html(page)).into_response()
}

/// Picks the first supported language. Browsers list theirs in order of preference.
fn language(accepted: &str) -> &'static str {
    let known = |tag: &str| match tag.trim().split(['-', '_', ';']).next()? {
        "zh" => Some("zh-CN"),
        "en" => Some("en"),
        _ => None,
    };
    accepted.split(',').find_map(known).unwrap_or("en")
}

pub(super) async fn style(uri: Uri) -> Response {
    // During an upgrade, another server's page may ask for another version.
    let is_ours = uri.query() == Some(VERSION.as_str());
    let caching = if is_ours { "public, max-age=31536000, immutable" } else { "no-store" };
    let headers = [(CONTENT_TYPE, "text/css; charset=utf-8"), (CACHE_CONTROL, caching)];
    (headers, STYLE.as_str()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_with_its_data_and_qr_code_is_under_40_kb() {
        let code = switch_base::qr::for_screen(&"aB".repeat(150)).unwrap();
        let bytes = DOCUMENT.len() + STYLE.len() + SCRIPT.len() + code.len() + 1_000;
        assert!(bytes < 40_000, "{bytes}");
    }

    #[test]
    fn both_languages_have_the_same_placeholders_here_and_on_the_stores_page() {
        for source in [include_str!("page/texts.js"), include_str!("store/texts.js")] {
            let table = source.split_once("const TEXTS = {").unwrap().1.split_once("\n};").unwrap();
            let texts = Vec::from_iter(table.0.split('"').skip(1).step_by(2));
            let marks = |text: &str| ["%", "{}", "|"].map(|mark| text.matches(mark).count());
            assert!(texts.len() > 2);
            for pair in texts.chunks(2) {
                assert_eq!(marks(pair[0]), marks(pair[1]), "{pair:?}");
            }
        }
    }

    #[test]
    fn shortening_the_script_changes_no_text() {
        let line = r#"a = /** @type {B} */ b ? { c: "d, e = f" } : [1, 2];"#;
        assert_eq!(shortened(line), r#"a=b?{c:"d, e = f"}:[1,2];"#);
        for line in SOURCE.lines().map(str::trim).filter(|it| !it.starts_with("//")) {
            assert!(!line.contains(r#"\""#) && !line.contains(" // "), "{line}");
        }
    }

    #[test]
    fn the_page_has_the_table_of_wallets() {
        assert!(STYLE.contains("\n.unionpay{ --tone: #d3202f}\n"));
        assert!(SCRIPT.contains(r#""wechatpay":{"app":["WeChat","微信"],"#));
    }

    #[test]
    fn the_style_sheet_avoids_what_chrome_69_lacks() {
        let newer = [
            " gap:",
            " max(",
            " min(",
            "clamp(",
            " inset:",
            "aspect-ratio",
            "anywhere",
            ":is(",
            ":has(",
            ":where(",
            "-inline:",
            "-block:",
        ];
        assert_eq!(newer.iter().find(|it| STYLE.contains(**it)), None);
    }

    #[test]
    fn the_first_known_language_wins() {
        let accepted = ["zh-TW,en;q=0.8", "ja, zh;q=0.9", "en-US,zh-CN;q=0.9", "de", ""];
        assert_eq!(accepted.map(language), ["zh-CN", "zh-CN", "en", "en", "en"]);
    }
}
