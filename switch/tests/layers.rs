//! A module uses only modules above it in the table of docs/internals/architecture.md. Cargo orders
//! the crates; this orders the modules within `switch`, `switch-base` and `switch-worker`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns each module's row number, from rows such as `| 3 | `config` | ...`.
fn rows() -> BTreeMap<String, u32> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/architecture.md");
    let page = fs::read_to_string(page).unwrap();
    let mut rows = BTreeMap::new();
    for line in page.lines() {
        let mut cells = line.split('|').map(str::trim).skip(1);
        let Some(row) = cells.next().and_then(|cell| cell.parse().ok()) else { continue };
        let modules = cells.next().unwrap_or_default();
        for module in modules.split('`').skip(1).step_by(2) {
            assert_eq!(rows.insert(module.to_owned(), row), None, "{module} stands in two rows");
        }
    }
    rows
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        // Tests and the cluster simulation may use any module.
        let is_test =
            ["tests", "sim", "testing"].iter().any(|it| path.with_extension("").ends_with(it));
        if is_test {
            continue;
        }
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Returns the top-level modules that a file refers to, including its own.
fn used(text: &str) -> impl Iterator<Item = &str> {
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = product.lines().filter(|line| !line.trim_start().starts_with("//"));
    let named = code.flat_map(|line| line.split("crate::").skip(1));
    let is_name = |c: char| c.is_ascii_lowercase() || c == '_';
    named.map(move |rest| rest.split(|c| !is_name(c)).next().unwrap_or_default())
}

#[test]
fn a_module_uses_only_modules_above_it() {
    for src in ["src", "base/src", "worker/src"] {
        check(&Path::new(env!("CARGO_MANIFEST_DIR")).join(src));
    }
}

fn check(src: &Path) {
    let rows = rows();
    let mut files = Vec::new();
    sources(src, &mut files);
    let mut wrong = Vec::new();
    let mut seen = 0;
    for file in files {
        let inner = file.strip_prefix(src).unwrap();
        let module = inner.components().next().unwrap().as_os_str().to_str().unwrap();
        let module = module.trim_end_matches(".rs");
        if matches!(module, "lib" | "main") {
            continue;
        }
        let Some(row) = rows.get(module) else { panic!("{module} stands in no row") };
        for other in used(&fs::read_to_string(&file).unwrap()).filter(|other| *other != module) {
            seen += 1;
            if rows.get(other).is_none_or(|of| of >= row) {
                wrong.push(format!("{} uses {other}", inner.display()));
            }
        }
    }
    assert!(seen > 30 && rows.len() > 20, "the table or the sources were not found");
    assert!(wrong.is_empty(), "not above them: {wrong:#?}");
}
