//! Counts a long poll against the limits for as long as a site may hold it.
//!
//! A site keeps holding a query after its HTTP caller has disconnected. If such queries were not
//! counted, they could fill the connections to the sites, and payments would be rejected.

use super::{ROUND_MS, RequestPermit};
use protocol::client::Client;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

/// One query of a held request.
pub(super) struct Round {
    pub(super) hold_ms: u32,
    /// The client that carries the query. Its `Arc` count measures its load, and the running query
    /// already holds one reference, so this one is weak.
    client: Weak<Client>,
    permit: Option<RequestPermit>,
}

impl Round {
    /// Starts a round. Without a long-poll permit, the site holds the query only briefly.
    pub(super) fn start(
        permit: Option<RequestPermit>,
        client: &Arc<Client>,
        left: Duration,
    ) -> Self {
        let left_ms = left.as_millis() as u32 + 1;
        let hold_ms = if permit.is_some() { left_ms } else { left_ms.min(ROUND_MS) };
        Self { hold_ms, client: Arc::downgrade(client), permit }
    }

    /// Releases the permit at once, because the query has ended.
    pub(super) fn finish(mut self) {
        self.permit = None;
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take()
            && let Some(client) = self.client.upgrade()
            && let Ok(runtime) = Handle::try_current()
        {
            // The permit is kept for the full hold time, which a failover may just have restarted.
            let hold = Duration::from_millis(self.hold_ms.into());
            runtime.spawn(async move {
                tokio::time::sleep(hold).await;
                drop((permit, client));
            });
        }
    }
}
