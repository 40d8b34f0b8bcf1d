//! Checks the Chinese dictionary against the texts and codes that need it.

use super::ASSETS;
use crate::engine::RejectKind;
use crate::metrics::alarms::Alarm;
use std::fs;
use std::path::Path;
use switch_http::assets::testing::{
    calls, check_styles, check_translations, dictionary, literal, placeholders,
};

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

#[test]
fn the_style_sheets_use_only_what_chrome_109_has() {
    check_styles(&ASSETS);
}

#[test]
fn every_text_has_a_translation_with_the_same_placeholders() {
    check_translations(&ASSETS);
}

#[test]
fn every_alarm_names_the_same_values_in_chinese() {
    let known = dictionary(&ASSETS, "CODES");
    for row in Alarm::ALL.iter().map(|alarm| alarm.row()) {
        let chinese = known[format!("alarm.{}", row.name).as_str()];
        assert_eq!(placeholders(chinese), placeholders(row.sentence), "{}", row.name);
    }
}

#[test]
fn every_error_and_alarm_has_a_translation() {
    let mut codes = error_codes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    assert!(codes.iter().any(|code| code == "error.wrong_role"), "the search finds nothing");
    codes.extend(Alarm::ALL.iter().map(|alarm| format!("alarm.{}", alarm.row().name)));
    codes.extend(RejectKind::ALL.iter().map(|ground| format!("reason.{}", ground.code())));
    codes.extend(calls(&ASSETS, "by_code").into_iter().filter_map(literal).map(str::to_owned));
    for source in [
        include_str!("../../../channel/src/keys.rs"),
        include_str!("../../../channel/src/stored.rs"),
        include_str!("../merchants/keys.rs"),
    ] {
        let rests = source.split("\"key_").skip(1).filter_map(|it| it.split_once('"'));
        codes.extend(rests.map(|(rest, _)| format!("reason.key_{rest}")));
    }
    let known = dictionary(&ASSETS, "CODES");
    codes.retain(|code| !known.contains_key(code.as_str()));
    assert!(codes.is_empty(), "missing in zh.js: {codes:?}");
}
