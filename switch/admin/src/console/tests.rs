//! Checks the Chinese dictionary against the texts and codes that need it.

use super::FILES;
use crate::engine::RejectKind;
use crate::metrics::alarms::Alarm;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const ZH: &str = include_str!("shared/zh.js");

/// The entries of one table in `zh.js`.
fn dictionary(table: &str) -> BTreeMap<&'static str, &'static str> {
    let (_, rest) = ZH.split_once(&format!("const {table} = {{")).unwrap();
    let lines = rest.lines().take_while(|line| *line != "};");
    let entries = lines.filter_map(|line| line.strip_prefix("  \""));
    entries.map(|it| it.strip_suffix("\",").unwrap().split_once("\": \"").unwrap()).collect()
}

/// The source after each call of a function.
fn calls(function: &str) -> Vec<&'static str> {
    let is_own = |path: &str| {
        path.ends_with(".js") && !["lit-html", "uplot"].iter().any(|it| path.contains(it))
    };
    let (call, mut found) = (format!("{function}("), Vec::new());
    for &(_, _, source) in FILES.iter().filter(|(path, ..)| is_own(path)) {
        for (at, _) in source.match_indices(&call) {
            if !source[..at].ends_with(|it: char| it.is_alphanumeric() || it == '_') {
                found.push(&source[at + call.len()..]);
            }
        }
    }
    found
}

fn literal(source: &str) -> Option<&str> {
    Some(source.trim_start().strip_prefix('"')?.split_once('"')?.0)
}

fn placeholders(text: &str) -> BTreeSet<&str> {
    text.split(['{', '}']).skip(1).step_by(2).collect()
}

/// The error codes that follow an HTTP status in the Rust files below `folder`.
fn error_codes(folder: &Path) -> Vec<String> {
    let mut codes = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            codes.extend(error_codes(&path));
        } else if path.extension().is_some_and(|it| it == "rs") && !path.ends_with("tests.rs") {
            for rest in fs::read_to_string(&path).unwrap().split("StatusCode::").skip(1) {
                let rest = rest.trim_start_matches(|it: char| it.is_uppercase() || it == '_');
                let code = rest.strip_prefix(',').and_then(literal);
                let code = code.filter(|it| it.chars().all(|it| it.is_lowercase() || it == '_'));
                codes.extend(code.map(|code| format!("error.{code}")));
            }
        }
    }
    codes
}

/// A browser silently ignores CSS that it does not know. Look a new name up before you list it.
#[test]
fn the_style_sheets_use_only_what_chrome_109_has() {
    const FUNCTIONS: &str = "attr calc clamp fit-content grayscale has is lang linear-gradient max \
                             min minmax not nth-child repeat rgb rgba var where";
    const NEWER: &str = "& @scope @starting-style :user- :open :popover- ::details- anchor \
                         field-sizing scrollbar-color scrollbar-width subgrid text-wrap";
    for (path, _, css) in FILES.iter().filter(|(path, ..)| path.ends_with(".css")) {
        for (at, _) in css.match_indices('(') {
            let name =
                css[..at].rsplit(|it: char| !it.is_alphanumeric() && it != '-').next().unwrap();
            assert!(name.is_empty() || FUNCTIONS.split(' ').any(|it| it == name), "{path}: {name}");
        }
        assert_eq!(NEWER.split(' ').find(|it| css.contains(it)), None, "{path}");
    }
}

#[test]
fn every_text_has_a_translation_with_the_same_placeholders() {
    let text =
        |call: &'static str| literal(call).unwrap_or_else(|| panic!("no literal: {call:.60}"));
    let used: BTreeSet<_> = ["t", "rich"].into_iter().flat_map(calls).map(text).collect();
    let texts = dictionary("TEXTS");
    let known: BTreeSet<_> = texts.keys().copied().collect();
    assert_eq!(&used - &known, BTreeSet::new(), "missing in zh.js");
    assert_eq!(&known - &used, BTreeSet::new(), "no longer used");
    for (english, chinese) in texts {
        assert_eq!(placeholders(english), placeholders(chinese), "{english}");
    }
}

#[test]
fn every_error_and_alarm_has_a_translation() {
    let mut codes = error_codes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(codes.iter().any(|code| code == "error.wrong_role"), "the search finds nothing");
    codes.extend(Alarm::ALL.iter().map(|alarm| format!("alarm.{}", alarm.row().name)));
    codes.extend(RejectKind::ALL.iter().map(|ground| format!("reason.{}", ground.code())));
    codes.extend(calls("by_code").into_iter().filter_map(literal).map(str::to_owned));
    for source in [
        include_str!("../../../channel/src/keys.rs"),
        include_str!("../../../channel/src/stored.rs"),
        include_str!("../merchants/keys.rs"),
    ] {
        let rests = source.split("\"key_").skip(1).filter_map(|it| it.split_once('"'));
        codes.extend(rests.map(|(rest, _)| format!("reason.key_{rest}")));
    }
    let known = dictionary("CODES");
    codes.retain(|code| !known.contains_key(code.as_str()));
    assert!(codes.is_empty(), "missing in zh.js: {codes:?}");
}
