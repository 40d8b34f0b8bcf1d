//! `bills/uploads.json`: who uploaded which bill at this site.

use super::files;
use crate::admin::api::BillUpload;
use std::io;
use std::path::Path;

const FILE: &str = "uploads.json";
/// How many uploads the file keeps. Older ones remain in the change history.
const KEPT: usize = 2_000;

pub(crate) fn read(bills: &Path) -> io::Result<Vec<BillUpload>> {
    match std::fs::read(bills.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// Appends an upload. The runner's one thread is the only writer.
pub(crate) fn add(bills: &Path, mut upload: BillUpload) -> io::Result<()> {
    let mut all = read(bills)?;
    upload.at_ms = upload.at_ms.max(all.last().map_or(0, |it| it.at_ms + 1));
    all.push(upload);
    let kept = &all[all.len().saturating_sub(KEPT)..];
    files::replace(bills, &bills.join(FILE), &serde_json::to_vec(kept)?)
}
