//! Checks of a page's scripts and styles, for the console's and the portal's tests.

use super::Assets;
use std::collections::{BTreeMap, BTreeSet};

/// The entries of one table in `zh.js`.
pub fn dictionary(assets: &Assets, table: &str) -> BTreeMap<&'static str, &'static str> {
    let (_, rest) = assets.files["zh.js"].split_once(&format!("const {table} = {{")).unwrap();
    let lines = rest.lines().take_while(|line| *line != "};");
    let entries = lines.filter_map(|line| line.strip_prefix("  \""));
    entries.map(|it| it.strip_suffix("\",").unwrap().split_once("\": \"").unwrap()).collect()
}

/// The source after each call of a function.
pub fn calls(assets: &Assets, function: &str) -> Vec<&'static str> {
    let is_own = |path: &str| {
        path.ends_with(".js") && !["lit-html", "uplot"].iter().any(|it| path.contains(it))
    };
    let (call, mut found) = (format!("{function}("), Vec::new());
    for (_, source) in assets.files().filter(|(path, _)| is_own(path)) {
        for (at, _) in source.match_indices(&call) {
            if !source[..at].ends_with(|it: char| it.is_alphanumeric() || it == '_') {
                found.push(&source[at + call.len()..]);
            }
        }
    }
    found
}

/// The string literal that `source` starts with.
pub fn literal(source: &str) -> Option<&str> {
    Some(source.trim_start().strip_prefix('"')?.split_once('"')?.0)
}

/// The `{names}` in a text.
pub fn placeholders(text: &str) -> BTreeSet<&str> {
    text.split(['{', '}']).skip(1).step_by(2).collect()
}

/// Checks that the style sheets use only what Chrome 109 has.
///
/// A browser silently ignores CSS that it does not know. Look a new name up before you list it.
pub fn check_styles(assets: &Assets) {
    const FUNCTIONS: &str = "attr calc clamp env fit-content grayscale has is lang linear-gradient \
                             max min minmax not nth-child repeat rgb rgba var where";
    const NEWER: &str = "& @scope @starting-style :user- :open :popover- ::details- anchor \
                         field-sizing scrollbar-color scrollbar-width subgrid text-wrap";
    for (path, css) in assets.files().filter(|(path, _)| path.ends_with(".css")) {
        for (at, _) in css.match_indices('(') {
            let name =
                css[..at].rsplit(|it: char| !it.is_alphanumeric() && it != '-').next().unwrap();
            assert!(name.is_empty() || FUNCTIONS.split(' ').any(|it| it == name), "{path}: {name}");
        }
        assert_eq!(NEWER.split(' ').find(|it| css.contains(it)), None, "{path}");
    }
}

/// Checks that `zh.js` translates exactly the texts in use, with the same placeholders.
pub fn check_translations(assets: &Assets) {
    let text =
        |call: &'static str| literal(call).unwrap_or_else(|| panic!("no literal: {call:.60}"));
    let used: BTreeSet<_> =
        ["t", "rich"].into_iter().flat_map(|it| calls(assets, it)).map(text).collect();
    let texts = dictionary(assets, "TEXTS");
    let known: BTreeSet<_> = texts.keys().copied().collect();
    assert_eq!(&used - &known, BTreeSet::new(), "missing in zh.js");
    assert_eq!(&known - &used, BTreeSet::new(), "no longer used");
    for (english, chinese) in texts {
        assert_eq!(placeholders(english), placeholders(chinese), "{english}");
    }
}
