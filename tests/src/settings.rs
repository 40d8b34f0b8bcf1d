//! Changes to configuration files by key. Lines are edited in place, so comments and order stay.

use std::ops::Range;
use std::path::PathBuf;

use serde_json::Value;

/// The same table in one or more TOML files, at first their top level.
///
/// Keys are written as in the product's messages: `shards`, `log.keep_mib`, `channels[0].name`.
pub struct Settings {
    paths: Vec<PathBuf>,
    prefix: String,
}

impl Settings {
    pub(crate) fn of(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        Self { paths: Vec::from_iter(paths), prefix: String::new() }
    }

    /// Sets a key to a number, boolean, string or list of them. Creates a missing `[table]`.
    pub fn set(&self, key: &str, value: impl Into<Value>) -> &Self {
        // JSON and TOML write these alike.
        let (key, value) = (format!("{}{key}", self.prefix), value.into().to_string());
        self.change(|text| with_key(text, &key, Some(&value)))
    }

    /// Removes a key, which must be there.
    pub fn unset(&self, key: &str) -> &Self {
        self.change(|text| with_key(text, &format!("{}{key}", self.prefix), None))
    }

    /// Appends whole tables.
    pub fn add(&self, tables: &str) -> &Self {
        self.change(|text| format!("{text}\n{tables}\n"))
    }

    /// Appends an empty `[[list]]` entry, and returns it.
    pub fn push(&self, list: &str) -> Self {
        let prefix = format!("{list}[{}].", self.count(list));
        self.add(&format!("[[{list}]]"));
        Self { paths: self.paths.clone(), prefix }
    }

    /// The number of `[[list]]` entries.
    pub fn count(&self, list: &str) -> usize {
        self.get(list).as_array().map_or(0, Vec::len)
    }

    /// A value of the first file, or null.
    pub fn get(&self, key: &str) -> Value {
        let text = std::fs::read_to_string(&self.paths[0]).expect("a configuration");
        let pointer = format!("/{}{key}", self.prefix).replace(['.', '['], "/").replace(']', "");
        let all: Value = toml::from_str(&text).expect("TOML");
        all.pointer(&pointer).cloned().unwrap_or_default()
    }

    /// As [`Self::get`], for a string that must be there.
    #[track_caller]
    pub fn text(&self, key: &str) -> String {
        self.get(key).as_str().unwrap_or_else(|| panic!("{key} is no string")).to_owned()
    }

    fn change(&self, change: impl Fn(&str) -> String) -> &Self {
        for path in &self.paths {
            let text = std::fs::read_to_string(path).expect("a configuration");
            std::fs::write(path, change(&text)).expect("writable");
        }
        self
    }
}

fn with_key(text: &str, key: &str, value: Option<&str>) -> String {
    let (table, name) = key.rsplit_once('.').unwrap_or(("", key));
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    let body = body_of(&lines, table).unwrap_or_else(|| {
        assert!(!table.ends_with(']'), "there is no {table} in:\n{text}");
        lines.push(format!("[{table}]"));
        lines.len()..lines.len()
    });
    let is_it = |at: &usize| lines[*at].split('=').next().map(str::trim) == Some(name);
    match (body.clone().find(is_it), value) {
        (Some(at), Some(value)) => lines[at] = format!("{name} = {value}"),
        (None, Some(value)) => lines.insert(body.start, format!("{name} = {value}")),
        (Some(at), None) => drop(lines.remove(at)),
        (None, None) => panic!("there is no {key} in:\n{text}"),
    }
    lines.join("\n") + "\n"
}

/// The lines between a table's header and the next one.
fn body_of(lines: &[String], table: &str) -> Option<Range<usize>> {
    let (header, nth) = match table.strip_suffix(']').and_then(|it| it.split_once('[')) {
        Some((list, nth)) => (format!("[[{list}]]"), nth.parse().expect("an index")),
        None => (format!("[{table}]"), 0),
    };
    let mut headers = (0..lines.len()).filter(|at| lines[*at].starts_with(&header));
    let start = if table.is_empty() { 0 } else { headers.nth(nth)? + 1 };
    Some(start..(start..lines.len()).find(|at| lines[*at].starts_with('[')).unwrap_or(lines.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_changes_only_in_its_own_table() {
        let text = "a = 1 # top\n[t]\n# a = 2\n[[l]]\na = 3\n[[l]]\nab = 4\na = 5\n";
        for (key, value, from, to) in [
            ("a", Some("9"), "a = 1 # top", "a = 9"),
            ("t.a", Some("9"), "[t]", "[t]\na = 9"),
            ("l[1].a", Some("9"), "a = 5", "a = 9"),
            ("l[0].a", None, "a = 3\n", ""),
            ("new.a", Some("9"), "a = 5", "a = 5\n[new]\na = 9"),
        ] {
            assert_eq!(with_key(text, key, value), text.replace(from, to), "{key}");
        }
    }
}
