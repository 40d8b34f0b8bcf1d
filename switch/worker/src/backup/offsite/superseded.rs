//! Rejects a stale remote folder (one site's backups) that an old configuration or an explicit
//! backup number has selected.

use std::path::Path;

use super::Folder;
use crate::backup::Error;
use crate::backup::manifest::Manifest;
use crate::backup::tail::{self, TAILS};
use crate::engine::Cell;

/// Fails if another folder has later data than `chosen`, whose download ends at `head`.
pub(super) fn check(
    chosen: &Folder<'_>,
    head: &Manifest,
    all: &[Folder<'_>],
    is_by_number: bool,
) -> Result<(), Error> {
    let own = newest(chosen)?.map_or_else(|| head.clone(), |root| head.merged(&root));
    for other in all.iter().filter(|it| it.name != chosen.name) {
        let Some(root) = newest(other)? else { continue };
        let (name, cluster) = (&other.name, &root.origin.cluster);
        let remedy = if *cluster != own.origin.cluster {
            // Compare restores before times: a site of the old cluster may still be running and
            // uploading.
            let order = |it: &Manifest| (it.origin.newest_restore, it.time_ms);
            (is_related(&root, &own) && order(&root) > order(&own)).then(|| {
                format!("the configuration of cluster {cluster}, as saved after a restore")
            })
        } else {
            // Unless a backup number was given, `fetch` has already chosen this cluster's best
            // folder.
            (is_by_number && recency(other, &root)? > recency(chosen, &own)?)
                .then(|| format!("--folder {name}, which numbers its backups separately"))
        };
        if let Some(remedy) = remedy {
            let older = &chosen.name;
            let why =
                format!("has later data. Use {remedy}, or accept the loss with --folder {older}");
            return Err(Error::mismatch(Path::new(name), why));
        }
    }
    Ok(())
}

/// Whether two backups share a cell and a key-encryption key. A restore keeps both, unlike the
/// cluster ID.
fn is_related(one: &Manifest, other: &Manifest) -> bool {
    let cell = |it: &Manifest| u64::from_str_radix(&it.origin.cluster, 16).map(Cell::of_cluster);
    cell(one) == cell(other)
        && one.kek_check.split(',').any(|key| crate::secret::has_keys(&other.kek_check, key))
}

/// Returns the newest intact manifest. Damage is the usual reason to choose a backup by number.
fn newest(folder: &Folder<'_>) -> Result<Option<Manifest>, Error> {
    let mut roots = folder.manifests()?.into_keys().rev().map(|number| folder.root(number));
    roots.find(|root| !matches!(root, Err(Error::Damaged { .. }))).transpose()
}

/// Returns a key that orders the folders of one cluster, regardless of the sites' clocks.
fn recency(folder: &Folder<'_>, root: &Manifest) -> Result<(u64, u64), Error> {
    let tails = folder.list(TAILS)?.into_iter().filter_map(|(name, _)| tail::progress(&name));
    Ok((root.origin.newest_restore, tails.fold(root.progress(), u64::max)))
}
