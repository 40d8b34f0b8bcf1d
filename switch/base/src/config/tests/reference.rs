//! docs/reference/configuration.md lists exactly the accepted keys, and their real defaults.

use crate::channel::{KeysFile, products_of};
use crate::config::http::HttpConfig;
use crate::config::merchants::{self, MerchantSpec};
use crate::config::{Config, Document, Quotes, cards};
use std::collections::BTreeSet;
use std::path::Path;
use toml::{Table, Value};

const PAGE: &str = include_str!("../../../../../docs/reference/configuration.md");

/// A documented TOML table.
struct Section {
    file: &'static str,
    /// `[a.b]` or `[[a.b]]`; empty for the top level.
    header: &'static str,
    /// Each key, with its default if that is a TOML literal.
    keys: Vec<(&'static str, Option<&'static str>)>,
}

impl Section {
    fn path(&self) -> Vec<&'static str> {
        self.header.split(['[', ']', '.']).filter(|name| !name.is_empty()).collect()
    }
}

fn literal(cell: &str) -> Option<&str> {
    cell.trim().strip_prefix('`')?.strip_suffix('`').filter(|text| !text.contains('`'))
}

fn sections() -> Vec<Section> {
    let (mut all, mut file, mut in_keys) = (Vec::new(), "", false);
    for line in PAGE.lines() {
        let quoted = line.split('`').nth(1).unwrap_or_default();
        in_keys = line.starts_with("| Key |") || (in_keys && line.starts_with('|'));
        if line.starts_with("## `") {
            file = quoted;
            all.push(Section { file, header: "", keys: Vec::new() });
        } else if line.starts_with("### `") {
            all.push(Section { file, header: quoted, keys: Vec::new() });
        } else if in_keys && line.starts_with("| `") {
            all.last_mut().unwrap().keys.push((quoted, line.split('|').nth(2).and_then(literal)));
        }
    }
    all
}

/// The error with which the program rejects `text`.
fn rejection(file: &str, text: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(file);
    std::fs::write(&path, text).unwrap();
    let kind = match file.trim_end_matches(".toml") {
        "site" => return Config::load(&path).unwrap_err().to_string(),
        "http" => return HttpConfig::load(&path).unwrap_err().to_string(),
        "merchants" => return merchants::specs(&path).map(drop).unwrap_err().to_string(),
        "own-service" => "http",
        kind => kind,
    };
    let files = vec![(file, text.as_bytes().to_vec())];
    let keys =
        KeysFile { path: Path::new(file), callbacks: "", access: "", now_s: 0, files: &files };
    let product = products_of(kind).next().unwrap();
    (product.provider().unwrap().load)(product, &keys).map(drop).unwrap_err().to_string()
}

/// The keys that the error for an unknown key lists.
fn expected(error: &str) -> BTreeSet<&str> {
    let list = error.split_once("no_such_key").and_then(|(_, rest)| rest.split_once("expected"));
    let (_, list) = list.unwrap_or_else(|| panic!("{error}"));
    let list = list.lines().next().unwrap().split(" in `").next().unwrap();
    list.split('`').skip(1).step_by(2).collect()
}

#[test]
fn documented_keys_are_the_accepted_keys() {
    let all = sections();
    assert!(all.len() > 40, "the page's headings have changed form");
    for section in &all {
        let (path, mut lines) = (section.path(), Vec::new());
        let mut documented: BTreeSet<&str> = section.keys.iter().map(|(key, _)| *key).collect();
        for other in all.iter().filter(|other| other.file == section.file) {
            if path.starts_with(&other.path()) {
                lines.push(other.header);
            } else if other.path().starts_with(&path) {
                documented.insert(other.path()[path.len()]);
            }
        }
        if section.header == "[channels.vault]" {
            lines.insert(lines.len() - 1, "kind = 'iso8583'");
        }
        let error = rejection(section.file, &(lines.join("\n") + "\nno_such_key = 1"));
        let mut accepted = expected(&error);
        match (section.file, section.header) {
            ("site.toml", "[[channels]]") => accepted.extend(cards::CARD_KEYS),
            // Documented once, under site.toml.
            ("http.toml", "") => {
                documented.extend(["http", "checkout", "tokens", "webhooks", "messages"])
            }
            _ => {}
        }
        assert_eq!(documented, accepted, "{} {}", section.file, section.header);
    }
}

/// The table at `path`, created if absent. In a list of tables, it is the one at `index`.
fn table_at<'a>(table: &'a mut Table, path: &[&str], index: usize) -> &'a mut Table {
    let Some((name, rest)) = path.split_first() else { return table };
    let value = match table.entry(*name).or_insert(Value::Table(Table::new())) {
        Value::Array(list) => &mut list[index],
        value => value,
    };
    table_at(value.as_table_mut().unwrap(), rest, index)
}

/// What the program reads from a site's or merchants' file, before it validates the values.
fn parsed(file: &str, table: Table) -> String {
    let path = Path::new(file);
    let mut document = Document::parse(path, "", Quotes::Text).unwrap();
    document.table = table;
    let meaning = match file {
        "site.toml" => format!("{:?}", Config::from_document(path, &mut document)),
        _ => {
            let specs = document.list::<MerchantSpec>("merchants").unwrap();
            format!("{:?}", specs[0].seal(&crate::secret::Kek::new(&[3; 32])).unwrap())
        }
    };
    let problems = document.finish();
    assert!(problems.is_empty(), "{problems:?}");
    meaning
}

/// Provider keys files are not covered: a loaded adapter does not expose its settings.
#[test]
fn writing_a_documented_default_equals_omitting_it() {
    let site = super::cards::with_channels(&["M/T"])
        + "[[routes]]\nchannels = [1]\n[http]\nlisten = '127.0.0.1:1'"
        + "\n[notices]\nlisten = '127.0.0.1:3'\npublic = 'https://a.example'"
        + "\n[[webhooks]]\nname = 'a'\nurl = 'https://a.example'\nmerchants = ['*']"
        + "\nsecret = 'whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA'"
        + "\n[checkout]\nlisten = '127.0.0.1:2'\nurl = 'https://a.example'\nlink_key = 'k'";
    let mut compared = 0;
    for section in sections() {
        let (file, path) = (section.file, section.path());
        let base: Table = match file {
            "site.toml" => site.parse().unwrap(),
            "merchants.toml" => "[[merchants]]\nid = 'M1'".parse().unwrap(),
            _ => continue,
        };
        for &(key, default) in &section.keys {
            let Some(default) = default else { continue };
            // The second channel is the card channel.
            let is_card_key = section.header == "[[channels]]" && cards::CARD_KEYS.contains(&key);
            let index = usize::from(is_card_key || section.header == "[channels.vault]");
            let (mut omitted, mut written) = (base.clone(), base.clone());
            table_at(&mut omitted, &path, index).remove(key);
            let entry: Table = format!("{key} = {default}").parse().unwrap();
            table_at(&mut written, &path, index).extend(entry);
            assert_eq!(parsed(file, written), parsed(file, omitted), "{} {key}", section.header);
            compared += 1;
        }
    }
    assert!(compared > 90, "the page's tables have changed form");
}
