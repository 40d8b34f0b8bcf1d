//! The portal's page. Its files reveal nothing about a merchant, so they need no session.

use crate::assets::{Assets, File};
use axum::Router;
use axum::response::Redirect;
use axum::routing::get;
use std::sync::LazyLock;

macro_rules! files {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("page/", $name)))),+] };
}

const INDEX: &str = include_str!("page/index.html");
const FILES: &[File] = files! {
    "advice.js" "api.js" "codes.js" "login.js" "operations.js" "page.css" "page.js" "parts.js"
    "payment.js" "payments.js" "receipt.js" "records.js" "refund.js" "reports.js" "session.js"
    "statement.js" "sums.js" "time.js" "today.js" "words.js" "zh.js"
};

static ASSETS: LazyLock<Assets> = LazyLock::new(|| Assets::new("/m/assets", INDEX, FILES));

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/m", get(async || Redirect::temporary("/m/")))
        .route("/m/", get(async || ASSETS.index()))
        .merge(ASSETS.routes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assets::testing::{check_styles, check_translations};
    use crate::problem::Kind;
    use protocol::code::Reason;

    const WORDS: &str = include_str!("page/words.js");

    #[test]
    fn all_files_together_are_under_200_kb() {
        let bytes = INDEX.len() + ASSETS.files().map(|(_, content)| content.len()).sum::<usize>();
        assert!(bytes < 200_000, "{bytes}");
    }

    #[test]
    fn every_text_has_a_translation_with_the_same_placeholders() {
        check_translations(&ASSETS);
    }

    #[test]
    fn the_style_sheets_use_no_unlisted_features() {
        check_styles(&ASSETS);
    }

    #[test]
    fn every_reason_is_explained() {
        for reason in Reason::ALL {
            assert!(WORDS.contains(&format!("  {}: t(", reason.name())), "{reason:?}");
        }
    }

    #[test]
    fn every_explained_error_exists() {
        let (_, table) = WORDS.split_once("const PROBLEMS = {\n").unwrap();
        let rows = table.lines().take_while(|line| *line != "};");
        let codes = rows.filter_map(|row| row.trim().split([':', ',']).next());
        let codes: Vec<_> = codes.filter(|code| code.starts_with(char::is_uppercase)).collect();
        assert!(codes.contains(&"OVERLOADED"), "the search finds nothing");
        for code in codes {
            assert!(Kind::all().any(|kind| kind.code == code), "{code}");
        }
    }
}
