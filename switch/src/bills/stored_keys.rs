//! A marker file which shows that this site has had stored keys. `payswitch reconcile` checks it
//! when the site does not respond.
//!
//! The file is never removed, because keys also seem absent while the site replays its log.

use super::files;
use crate::engine::keys::KeyStore;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch::Receiver;

const MARKER: &str = "has-stored-keys";
const RETRY: Duration = Duration::from_secs(10);

pub(crate) fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(MARKER).exists()
}

/// Waits for the first stored keys, and creates the file.
pub(crate) async fn mark(data_dir: PathBuf, mut store: Receiver<KeyStore>) {
    if store.wait_for(|it| it.all().next().is_some()).await.is_err() {
        return;
    }
    loop {
        let dir = data_dir.clone();
        let create = move || files::replace(&dir, &dir.join(MARKER), &[]);
        let Ok(Err(error)) = tokio::task::spawn_blocking(create).await else { return };
        tracing::warn!("cannot create {MARKER} in the data directory: {error}");
        tokio::time::sleep(RETRY).await;
    }
}
