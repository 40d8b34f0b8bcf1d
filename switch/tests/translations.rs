//! A translated page has the commands of its English original, which other tests run.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Each English page of the manual, with its translation.
const PAGES: [(&str, &str); 3] = [
    ("start.md", "zh-CN/start.md"),
    ("operate/deploy.md", "zh-CN/deploy.md"),
    ("back-office/onboarding.md", "zh-CN/onboarding.md"),
];

fn page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name)).unwrap()
}

/// The fenced blocks in order, each with its language.
fn blocks(page: &str) -> Vec<&str> {
    page.split("```").skip(1).step_by(2).collect()
}

/// The inline code spans. They are a set, because a translation may reorder or repeat them.
fn spans(page: &str) -> BTreeSet<&str> {
    page.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2)).collect()
}

fn differences(english: &str, translated: &str) -> Vec<String> {
    let mut found = Vec::new();
    let (wanted, actual) = (blocks(english), blocks(translated));
    for at in 0..wanted.len().max(actual.len()) {
        let (wanted, actual) = (wanted.get(at), actual.get(at));
        if wanted != actual {
            found.push(format!("block {} is {actual:?} instead of {wanted:?}", at + 1));
        }
    }
    let (wanted, actual) = (spans(english), spans(translated));
    found.extend(wanted.difference(&actual).map(|span| format!("`{span}` is missing")));
    found.extend(actual.difference(&wanted).map(|span| format!("`{span}` is not in English")));
    found
}

#[test]
fn translations_have_the_english_commands() {
    for (english, translated) in PAGES {
        let found = differences(&page(english), &page(translated));
        assert!(found.is_empty(), "{translated} differs from {english}:\n{}", found.join("\n"));
    }
}

#[test]
fn a_differing_command_is_found() {
    let english = "Run `init` with `--site`.\n```sh\ncheck\n```\nThen:\n```sh\nserve\n```\n";
    let good = "用 `--site` 运行 `init`。\n```sh\ncheck\n```\n然后：\n```sh\nserve\n```\n";
    assert_eq!(differences(english, good), Vec::<String>::new());
    for bad in [
        good.replace("serve", "serve --force"),
        good.replace("```sh\nserve\n```\n", ""),
        good.replace("`--site`", "--site"),
        format!("{good}```sh\nformat\n```\n"),
        format!("{good}`format`"),
    ] {
        assert_eq!(differences(english, &bad).len(), 1, "{bad}");
    }
}
