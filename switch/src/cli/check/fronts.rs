//! Warns of HTTP fronts whose own address is judged in place of their callers', and of a site that
//! has too little room for its front.

use crate::config::http::{FRONT_NAME, REQUESTS_PER_CLIENT};
use crate::config::{Config, GatewayEntry};
use crate::tls::identity;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

/// A warning for each front among the gateways that lacks `trust_caller_address`. A front is the
/// site's own, or a gateway with the usual name.
pub(super) fn judged_for_their_callers(config: &Config) -> Vec<String> {
    let own = own_front(config);
    let is_front = |name: &str| name == FRONT_NAME || Some(name) == own.as_deref();
    let fronts = config.gateways.iter().filter(|gateway| is_front(&gateway.name));
    let warning = |name: &str| {
        format!(
            "merchants' IP allowlists apply to the HTTP API server {name}, not to its clients, so \
             they admit all clients or none. Add trust_caller_address = true to its entry in \
             [[gateways]] at every site"
        )
    };
    fronts.filter(|front| !front.trust_caller_address).map(|front| warning(&front.name)).collect()
}

/// A warning for each limit of `[gateway]` that refuses callers before `http.connections_max` does.
pub(super) fn short_of_room(config: &Config) -> Vec<String> {
    let (Some(http), gateway) = (&config.http, &config.gateway) else { return Vec::new() };
    let own = own_front(config);
    let entry = config.gateways.iter().find(|entry| Some(&entry.name) == own.as_ref());
    let most = gateway.connections_of(entry.is_none_or(GatewayEntry::is_http_server));
    let (callers, mut warnings) = (http.connections_max, Vec::new());
    let needed = config.http_server_connections();
    if (most as usize) < needed {
        warnings.push(format!(
            "gateway.connections_per_identity_max is {most}, but the HTTP API servers of all sites \
             need {needed} during a reload. Raise it, or lower http.threads and \
             http.connections_max"
        ));
    }
    let (most, needed) = (gateway.in_flight_max, callers.min(REQUESTS_PER_CLIENT));
    if (most as usize) < needed {
        warnings.push(format!(
            "gateway.in_flight_max is {most}, but the HTTP API server needs {needed} for {callers} \
             concurrent clients. Raise it, or lower http.connections_max"
        ));
    }
    warnings
}

/// A warning if the sites would reject the requests of this site's checkout.
pub(super) fn checkout_without_front(config: &Config) -> Option<String> {
    let name = own_front(config).filter(|_| config.checkout.is_some())?;
    let is_front = config.gateways.iter().any(|gateway| gateway.name == name && gateway.front);
    (!is_front).then(|| format!("[checkout] needs front = true for {name} in [[gateways]]"))
}

/// The name in the certificate that the site's own front shows to the sites.
fn own_front(config: &Config) -> Option<String> {
    let path = config.http.as_ref()?.gateway_cert.as_ref()?;
    Some(identity(&CertificateDer::from_pem_file(path).ok()?).ok()?.name)
}
