//! Warns if IP allowlists would see an HTTP API server's address instead of its clients', or if a
//! site's limits are too low for its HTTP API server.

use crate::config::http::{API_SERVER_NAME, REQUESTS_PER_CLIENT};
use crate::config::{Config, GatewayEntry};
use crate::tls::identity;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// Warns of each HTTP API server among the gateways that lacks `trust_caller_address`. It
/// recognises the site's own server, and a gateway with the usual name.
pub(super) fn client_address_warnings(config: &Config) -> Vec<String> {
    let own = own_server_name(config);
    let is_server = |name: &str| name == API_SERVER_NAME || Some(name) == own.as_deref();
    let servers = config.gateways.iter().filter(|gateway| is_server(&gateway.name));
    let warning = |name: &str| {
        format!(
            "merchants' IP allowlists apply to the HTTP API server {name}, not to its clients, so \
             they admit all clients or none. Add trust_caller_address = true to its entry in \
             [[gateways]] at every site"
        )
    };
    servers
        .filter(|server| !server.trust_caller_address)
        .map(|server| warning(&server.name))
        .collect()
}

/// A warning for each limit of `[gateway]` that rejects callers before `http.connections_max` does.
pub(super) fn capacity_warnings(config: &Config) -> Vec<String> {
    let (Some(http), gateway) = (&config.http, &config.gateway) else { return Vec::new() };
    let own = own_server_name(config);
    let entry = config.gateways.iter().find(|entry| Some(&entry.name) == own.as_ref());
    let limit = gateway.connections_of(entry.is_none_or(GatewayEntry::is_http_server));
    let (callers, mut warnings) = (http.connections_max, Vec::new());
    let needed = config.http_server_connections();
    if (limit as usize) < needed {
        warnings.push(format!(
            "gateway.connections_per_identity_max is {limit}, but the HTTP API servers of all sites \
             need {needed} during a reload. Raise it, or lower http.threads and \
             http.connections_max"
        ));
    }
    let (limit, needed) = (gateway.in_flight_max, callers.min(REQUESTS_PER_CLIENT));
    if (limit as usize) < needed {
        warnings.push(format!(
            "gateway.in_flight_max is {limit}, but the HTTP API server needs {needed} for {callers} \
             concurrent clients. Raise it, or lower http.connections_max"
        ));
    }
    warnings
}

/// A warning if the sites would reject the requests of this site's checkout.
pub(super) fn checkout_warning(config: &Config) -> Option<String> {
    let name = own_server_name(config).filter(|_| config.checkout.is_some())?;
    let is_server =
        config.gateways.iter().any(|gateway| gateway.name == name && gateway.api_server);
    (!is_server).then(|| format!("[checkout] needs front = true for {name} in [[gateways]]"))
}

/// The name in the client certificate of the site's own HTTP API server.
fn own_server_name(config: &Config) -> Option<String> {
    let path = config.http.as_ref()?.gateway_cert.as_ref()?;
    Some(identity(&CertificateDer::from_pem_file(path).ok()?).ok()?.name)
}
