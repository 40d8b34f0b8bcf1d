//! Rust identifiers use the terms of docs/concepts/glossary.md, and not their older synonyms.
//!
//! A name that follows `.` or `::` is skipped: it is checked where it is defined, or is a library's.
//! Words that are often right, such as "number", "line", "code" and "word", are left to reviewers.

use proc_macro2::{TokenStream, TokenTree};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The forms of each old word, and what to write instead.
const OLD_WORDS: &[(&str, &str)] = &[
    ("answer answers answered answering unanswered", "response or respond"),
    ("refuse refuses refused refusing refusal refusals", "reject or rejection"),
    ("notice notices", "callback"),
    ("service services", "provider"),
    ("front fronts", "API server"),
    ("takeover takeovers", "leader change or failover"),
    ("away", "unreachable"),
    ("authority authorities", "CA"),
    ("settled unsettled", "final"),
    ("news", "event"),
    ("room rooms", "capacity or layer"),
    ("way ways", "client or path"),
];

/// Standard or released terms that contain an old word.
const TERMS: &[&str] = &[
    "service_provider",
    "service_account",
    "own_service",
    "service_fn",
    "go_away",
    "one_way",
    "push_front",
];

/// Names that keep an old word, in the files whose paths begin with the given text.
const EXCEPTIONS: &[(&str, &str)] = &[
    // Released: public items, flags, alarms and JSON.
    ("protocol/src/", "Authority CancelRefused Link NoAnswer Refused"),
    ("loadgen/audit/src/lib.rs", "unsettled"),
    ("loadgen/simulators/src/web/plan.rs", "notice_forged notice_late notice_lost notice_never"),
    ("loadgen/simulators/src/wechatpay/plan.rs", "notice_by_certificate"),
    ("switch/base/src/metrics/alarms.rs", "NoticesRefused ReloadRefused SiteAway"),
    ("switch/http/src/checkout/status.rs", "Link"),
    ("switch/src/cli/admin/account.rs", "service"),
    ("switch/src/cli/admin/keys.rs", "service"),
    ("switch/src/cli/reconcile.rs", "service"),
    // A URL's authority, hyper's services, and TCP's refused connections.
    ("loadgen/drills/src/sandbox/webhook.rs", "authority service"),
    ("loadgen/load/src/http/server.rs", "authority"),
    ("loadgen/simulators/src/phone.rs", "service"),
    ("loadgen/simulators/src/web/server", "Refuses service"),
    ("switch/admin/src/auth/login/hosts.rs", "Authority authority"),
    ("switch/base/src/config/webhooks.rs", "authority"),
    ("switch/base/src/egress.rs", "Refused"),
    ("switch/http/src/server.rs", "service"),
    ("switch/src/cli/check.rs", "authority"),
];

fn snake_case(name: &str) -> String {
    let (mut snake, mut previous) = (String::new(), '_');
    for letter in name.chars() {
        if letter.is_uppercase() && (previous.is_lowercase() || previous.is_numeric()) {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    snake
}

/// Returns what to write instead of a name, if it has an old word.
fn replacement(name: &str) -> Option<&'static str> {
    if name == "Link" {
        return Some("what it links");
    }
    let name = TERMS.iter().fold(snake_case(name), |name, term| name.replace(term, ""));
    let has_word = |old: &str| name.split('_').any(|it| it == old);
    OLD_WORDS.iter().find(|(forms, _)| forms.split(' ').any(has_word)).map(|it| it.1)
}

fn collect_names(tokens: TokenStream, names: &mut BTreeSet<String>) {
    let mut punctuation = String::new();
    for token in tokens {
        match token {
            TokenTree::Punct(mark) => {
                punctuation.push(mark.as_char());
                continue;
            }
            TokenTree::Group(group) => collect_names(group.stream(), names),
            _ if punctuation.ends_with('.') || punctuation.ends_with("::") => {}
            TokenTree::Ident(name) => names.extend([name.to_string()]),
            TokenTree::Literal(_) => {}
        }
        punctuation.clear();
    }
}

fn old_names(source: &str) -> Vec<(String, &'static str)> {
    let mut names = BTreeSet::new();
    collect_names(source.parse().unwrap(), &mut names);
    names.into_iter().filter_map(|name| replacement(&name).map(|new| (name, new))).collect()
}

fn sources(path: PathBuf) -> Vec<PathBuf> {
    let name = path.file_name().unwrap().to_string_lossy();
    if name.ends_with(".rs") {
        return vec![path];
    }
    if !path.is_dir() || name.starts_with('.') || ["target", "node_modules"].contains(&&*name) {
        return Vec::new();
    }
    fs::read_dir(&path).unwrap().flat_map(|entry| sources(entry.unwrap().path())).collect()
}

#[test]
fn no_identifier_has_an_old_word() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let (mut problems, mut unused) = (Vec::new(), BTreeSet::from_iter(EXCEPTIONS));
    for file in sources(root.into()) {
        let path = file.strip_prefix(root).unwrap().to_str().unwrap();
        for (name, new) in old_names(&fs::read_to_string(&file).unwrap()) {
            let allows = |(prefix, names): &&(&str, &str)| {
                path.starts_with(prefix) && names.split(' ').any(|it| it == name)
            };
            match EXCEPTIONS.iter().find(allows) {
                Some(exception) => drop(unused.remove(exception)),
                None => problems.push(format!("{path}: rename `{name}`; write {new}")),
            }
        }
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    assert!(unused.is_empty(), "remove these exceptions: {unused:?}");
}

#[test]
fn only_whole_words_in_our_own_names_are_found() {
    let source = r#"
        /// An answer.
        struct Link { late_answer: NoticeId, gateway: ServiceAccount }
        const ROOM_MAX: u8 = queue.front("refused", Code::CancelRefused);"#;
    let names = Vec::from_iter(old_names(source).into_iter().map(|it| it.0));
    assert_eq!(names, ["Link", "NoticeId", "ROOM_MAX", "late_answer"]);
}
