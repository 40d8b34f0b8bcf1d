//! Accounts for a long poll as long as a site may hold it.
//!
//! A query cannot be withdrawn. If those of disconnected callers were not counted, they could fill
//! the connections to the sites, and payments would be rejected.

use super::{Place, ROUND_MS};
use protocol::client::Client;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

/// One query of a held request.
pub(super) struct Round {
    pub(super) hold_ms: u32,
    /// Weak, because references count a client's requests, and the query has its own.
    client: Weak<Client>,
    place: Option<Place>,
}

impl Round {
    /// Without a place among the long polls, the round is short.
    pub(super) fn start(place: Option<Place>, client: &Arc<Client>, left: Duration) -> Self {
        let left_ms = left.as_millis() as u32 + 1;
        let hold_ms = if place.is_some() { left_ms } else { left_ms.min(ROUND_MS) };
        Self { hold_ms, client: Arc::downgrade(client), place }
    }

    /// The query has ended.
    pub(super) fn finish(mut self) {
        self.place = None;
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if let Some(place) = self.place.take()
            && let Some(client) = self.client.upgrade()
            && let Ok(runtime) = Handle::try_current()
        {
            // The whole time, because a failover may just have restarted it.
            let hold = Duration::from_millis(self.hold_ms.into());
            runtime.spawn(async move {
                tokio::time::sleep(hold).await;
                drop((place, client));
            });
        }
    }
}
