//! Lists all of `init`'s unfilled placeholders at once. Loading a file reports only its first.

use super::{Exit, Failure};
use crate::channel::setup::unfilled;
use crate::config::Config;
use std::collections::BTreeSet;
use std::path::Path;

/// Fails if a site's file or a keys file has placeholders. Other faults are left to their loaders.
pub(in crate::cli) fn require_filled(path: &Path) -> Result<(), Failure> {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let channels = Config::parse(path, &read(path)).map(|it| it.channels).unwrap_or_default();
    let files: BTreeSet<&Path> =
        channels.iter().map(|it| it.keys.as_path()).chain([path]).collect();
    let mut found = Vec::new();
    for file in files {
        found.extend(unfilled(&read(file)).map(|line| format!("{}: {line}", file.display())));
    }
    if found.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Usage, found.join("\n"))) }
}
