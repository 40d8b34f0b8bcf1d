//! Every link to the manual has a target, both in the repository and in the package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const INSTALLED: &str = "/usr/share/doc/payswitch/";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The text files below `dir`, without build output.
fn texts(dir: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let is_hidden = name.starts_with('.') && name != ".ci";
        if is_hidden || ["target", "node_modules"].contains(&name) || path.ends_with(file!()) {
            continue;
        }
        if path.is_dir() {
            found.extend(texts(&path));
        } else if let Ok(text) = fs::read_to_string(&path) {
            found.push((path, text));
        }
    }
    found
}

/// The lines outside fenced blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// A heading's anchor, as GitHub derives it.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase();
    Some(title.replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), ""))
}

/// Whether `link` in `file` has a target below `top`.
fn resolves(top: &Path, file: &Path, link: &str) -> bool {
    let (name, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if name.is_empty() { file.to_owned() } else { file.parent().unwrap().join(name) };
    if !target.canonicalize().is_ok_and(|path| path.starts_with(top.canonicalize().unwrap())) {
        return false;
    }
    let page = fs::read_to_string(target).unwrap_or_default();
    wanted.is_empty() || prose(&page).filter_map(anchor).any(|it| it == wanted)
}

/// The targets of a page's relative links and images.
fn links(page: &str) -> impl Iterator<Item = &str> {
    prose(page)
        .flat_map(|line| line.split('`').step_by(2))
        .flat_map(|text| text.split("](").skip(1))
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|link| !link.contains(':'))
}

/// The pages that a comment, message or alert rule names, relative to the manual.
fn mentions(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c))
        .filter(|token| token.contains(".md"))
        .map(|token| token.trim_end_matches('.'))
        .filter_map(|token| {
            let relative = token.trim_start_matches(['.', '/']);
            token.strip_prefix(INSTALLED).or(relative.strip_prefix("docs/"))
        })
}

fn broken(top: &Path, manual: &Path) -> Vec<String> {
    let (mut found, index) = (Vec::new(), manual.join("README.md"));
    for (file, text) in texts(top) {
        let mut bad: Vec<_> = mentions(&text).filter(|it| !resolves(manual, &index, it)).collect();
        if file.extension().is_some_and(|it| it == "md") {
            bad.extend(links(&text).filter(|it| !resolves(top, &file, it)));
        }
        found.extend(bad.iter().map(|link| format!("{}: {link}", file.display())));
    }
    found
}

#[test]
fn no_link_is_broken() {
    let package = tempfile::tempdir().unwrap();
    let manual = package.path();
    let status = Command::new(root().join("packaging/manual.sh")).arg(manual).status().unwrap();
    assert!(status.success());
    let found = [broken(root(), manual), broken(manual, manual)].concat();
    assert!(found.is_empty(), "broken links:\n{}", found.join("\n"));
}

#[test]
fn each_kind_of_broken_link_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let good = "# The `top`\n[a](#the-top) docs/a.md#the-top.\n```\n# code\n[a](b.md)\n```\n";
    let alert = format!("{INSTALLED}a.md#b");
    for bad in ["[a](b.md)", "![a](b.png)", "[a](#code)", "[a](..)", "docs/b.md", alert.as_str()] {
        fs::write(dir.path().join("a.md"), format!("{good}{bad}")).unwrap();
        assert_eq!(broken(dir.path(), dir.path()).len(), 1, "{bad}");
    }
}
