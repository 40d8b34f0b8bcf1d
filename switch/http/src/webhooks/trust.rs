//! The CAs that a webhook's certificate is verified against.

use crate::tls::{TlsError, provider_client, system_client};
use rustls::ClientConfig;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

type LazyConfig = Arc<OnceCell<Arc<ClientConfig>>>;

/// Loaded on first use, because the system's store has hundreds of files.
static DEFAULT: Mutex<Option<LazyConfig>> = Mutex::new(None);

/// The configured CAs, or else the system's and the bundled ones.
pub(super) struct Trust(Option<Arc<ClientConfig>>);

impl Trust {
    pub(super) fn read(ca: Option<&Path>) -> Result<Self, TlsError> {
        ca.map(|ca| provider_client(Some(ca))).transpose().map(Self)
    }

    /// Makes the next connection read the system's store again.
    pub(super) fn reload_system() {
        *DEFAULT.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(super) async fn connector(&self) -> io::Result<TlsConnector> {
        if let Some(configured) = &self.0 {
            return Ok(Arc::clone(configured).into());
        }
        let lazy: LazyConfig =
            DEFAULT.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_default().clone();
        let config = lazy.get_or_try_init(|| tokio::task::spawn_blocking(system_client)).await?;
        Ok(Arc::clone(config).into())
    }
}
