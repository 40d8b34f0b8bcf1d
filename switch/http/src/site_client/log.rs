//! Logs which sites the server cannot reach, and which it avoids.

use super::SiteStatus;
use crate::api_server::ApiServer;
use protocol::client::ForcedOut;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tracing::{error, info, warn};

/// A failure is logged only if two checks in a row find it, so a quick reconnection is not.
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, Default, PartialEq, Eq)]
enum State {
    #[default]
    Connected,
    Unreachable(String),
    ForcedOut,
    ConflictingQuorum,
}

/// Runs until the server stops.
pub(crate) async fn run(server: Arc<ApiServer>) {
    // The map holds each site's state at the last check, and its last logged state.
    let mut sites: HashMap<u16, (State, State)> = HashMap::new();
    while !server.is_stopping() {
        for status in server.client.statuses() {
            let Some(state) = State::of(&status, server.client.forced_out()) else { continue };
            let (seen, logged) = sites.entry(status.site.id).or_default();
            let is_new_failure = matches!(state, State::Unreachable(_)) && state != *seen;
            if state != *logged && !is_new_failure {
                state.log(&status);
                logged.clone_from(&state);
            }
            *seen = state;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

impl State {
    /// Returns `None` during the first attempt to connect.
    fn of(status: &SiteStatus, forced_out: &ForcedOut) -> Option<Self> {
        match u8::try_from(status.site.id) {
            Ok(id) if forced_out.is_disputed_by(id) => Some(Self::ConflictingQuorum),
            Ok(id) if forced_out.avoids(id) => Some(Self::ForcedOut),
            _ if status.is_up => Some(Self::Connected),
            _ => status.failure.clone().map(Self::Unreachable),
        }
    }

    fn log(&self, status: &SiteStatus) {
        let site = status.site.id;
        let name = format!("site {site} at {}", status.address);
        match self {
            Self::Connected => info!(peer = site, "the HTTP API server is connected to {name}"),
            Self::Unreachable(cause) => {
                warn!(peer = site, "the HTTP API server cannot reach {name}: {cause}");
            }
            Self::ForcedOut => warn!(
                peer = site,
                "the HTTP API server no longer uses {name}: a forced quorum removed it"
            ),
            Self::ConflictingQuorum => error!(
                peer = site,
                "two clusters are running: {name} reports a conflicting forced quorum. The HTTP \
                 API server keeps to the one that it saw first, and does not use this site. Stop \
                 one cluster, then restart all HTTP API servers"
            ),
        }
    }
}
