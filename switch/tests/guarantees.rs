//! Every row of docs/concepts/guarantees.md is mapped to tests in switch/tests/guarantees.md, and
//! those tests exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const CLAIMS: &str = "docs/concepts/guarantees.md";
const MAPPING: &str = "switch/tests/guarantees.md";

/// The heading of each table of claims, and that of its mapping.
const TABLES: [(&str, &str); 4] = [
    ("What is guaranteed", "Guarantees"),
    ("Changes of leader", "Changes of leader"),
    ("Covered faults", "Covered faults"),
    ("Loss of most or all sites", "Guarantees after a restore"),
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).unwrap()
}

/// The Rust sources below `dir`, without build output.
fn sources(dir: &Path) -> String {
    let mut found = String::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.starts_with('.') || ["target", "node_modules"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            found.push_str(&sources(&path));
        } else if name.ends_with(".rs") {
            found.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
    found
}

/// The names of the functions that have a test attribute.
fn test_names(source: &str) -> BTreeSet<&str> {
    ["#[test]", "#[tokio::test"]
        .into_iter()
        .flat_map(|attribute| source.split(attribute).skip(1))
        .filter_map(|rest| Some(rest.split_once("fn ")?.1.split_once('(')?.0))
        .collect()
}

/// The cells of the table below a heading, without its header.
fn rows<'a>(page: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    let section = page.split("\n## ").find(|it| it.lines().next() == Some(heading));
    let lines = section.unwrap_or_else(|| panic!("no heading {heading:?}")).lines();
    let rows = lines.filter(|line| line.starts_with("| ")).skip(1);
    rows.map(|row| row.split('|').skip(1).map(str::trim).collect()).collect()
}

/// Returns each row's label: the bold part of its first cell, or else the whole cell.
fn labels<'a>(page: &'a str, heading: &str) -> Vec<&'a str> {
    let cells = rows(page, heading).into_iter().map(|row| row[0]);
    cells.map(|cell| cell.split("**").nth(1).unwrap_or(cell).trim_end_matches('.')).collect()
}

fn quoted(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

#[test]
fn every_guarantee_and_fault_has_a_row_in_the_mapping() {
    let (claims, mapping) = (read(CLAIMS), read(MAPPING));
    for (claimed, mapped) in TABLES {
        let wanted = labels(&claims, claimed);
        assert!(!wanted.is_empty(), "{CLAIMS} has no table below {claimed:?}");
        assert_eq!(labels(&mapping, mapped), wanted, "{MAPPING}, {mapped:?}");
    }
    let tables = claims.lines().filter(|line| line.starts_with("|---")).count();
    assert_eq!(tables, TABLES.len(), "{CLAIMS} has a table without a mapping");
}

#[test]
fn every_mapped_test_and_drill_exists() {
    let (mapping, source) = (read(MAPPING), sources(root()));
    let (tests, loadgen) = (test_names(&source), sources(&root().join("loadgen")));
    for row in TABLES.into_iter().flat_map(|(_, mapped)| rows(&mapping, mapped)) {
        let (label, drills, named) = (row[0], quoted(row[1]), quoted(row[2]));
        assert!(!named.is_empty(), "{label}: no test is named");
        for test in named {
            assert!(tests.contains(test), "{label}: there is no test {test}");
        }
        for drill in drills {
            assert!(
                loadgen.contains(&format!("\"{drill}\"")),
                "{label}: there is no drill {drill}"
            );
        }
    }
}
