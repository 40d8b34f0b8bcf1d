//! Finds out where a browser's request comes from, which a reverse proxy hides.

use crate::auth::login::is_for_loopback;
use crate::config::AdminConfig;
use crate::engine::merchant::AddressRange;
use crate::http::server::{Peer, Quota, WarningLimiter, caller, is_proxied, network};
use crate::shared::request::{ApiError, ApiResult};
use axum::extract::{Extension, Request, State};
use axum::http::{StatusCode, Version};
use axum::middleware::Next;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use switch_base::merchants::directory::{contains, mapped};

/// Marks a request that shows no sign of a proxy.
#[derive(Clone, Copy)]
pub(super) struct Direct;

/// The clients of one listener.
pub(crate) struct Clients {
    proxies: Vec<AddressRange>,
    /// Whether the console has an address that only a proxy can serve, so any request may be
    /// proxied.
    implies_proxy: bool,
    /// Behind a proxy, each open request occupies one of the proxy's connections.
    requests: Quota,
    warning_pause: Mutex<WarningLimiter>,
}

impl Clients {
    pub(crate) fn new(admin: &AdminConfig, requests_max: usize) -> Arc<Self> {
        let is_remote = admin.console_urls.iter().any(|url| url.starts_with("https:"));
        Arc::new(Self {
            proxies: admin.console_proxies.clone(),
            implies_proxy: is_remote && admin.console_listen.is_none(),
            requests: Quota::new(requests_max),
            warning_pause: Mutex::default(),
        })
    }

    fn reject(&self, client: IpAddr) -> ApiError {
        let message = format!("{client} has too many open requests");
        if self.warning_pause.lock().is_ok_and(|mut pause| pause.try_acquire()) {
            tracing::warn!("console: rejected a request: {message}");
        }
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", message)
    }
}

/// Replaces a configured proxy's address in [`Peer`] by its client's, and marks direct requests.
pub(crate) async fn identify(
    State(clients): State<Arc<Clients>>,
    Extension(mut peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> ApiResult {
    let sender = mapped(peer.address.ip());
    if !clients.proxies.iter().any(|range| contains(range, &sender)) {
        if !clients.implies_proxy && looks_direct(&request) {
            request.extensions_mut().insert(Direct);
        }
        return Ok(next.run(request).await);
    }
    let client = caller(&clients.proxies, Some(&peer), request.headers());
    let _permit = clients.requests.take(network(client)).ok_or_else(|| clients.reject(client))?;
    peer.address.set_ip(client);
    request.extensions_mut().insert(peer);
    Ok(next.run(request).await)
}

/// A TCP forwarder adds no header, but keeps `Host`. A bare `proxy_pass` of nginx replaces `Host`
/// too, but its older versions use HTTP/1.0.
fn looks_direct(request: &Request) -> bool {
    let headers = request.headers();
    request.version() == Version::HTTP_11 && is_for_loopback(headers) && !is_proxied(headers)
}
