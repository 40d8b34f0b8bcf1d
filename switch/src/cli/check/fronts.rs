//! Warns of HTTP fronts whose own address is judged in place of their callers', and of a site that
//! has too little room for its front.

use crate::config::Config;
use crate::config::http::{FRONT_NAME, REQUESTS_PER_CLIENT};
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
    let callers = http.connections_max;
    let limits = [
        ("connections_per_identity_max", gateway.connections_per_identity_max, http.clients_max()),
        ("in_flight_max", gateway.in_flight_max, callers.min(REQUESTS_PER_CLIENT)),
    ];
    let short = limits.into_iter().filter(|(_, is, needed)| (*is as usize) < *needed);
    let warning = |(key, is, needed)| {
        format!(
            "gateway.{key} is {is}, but the HTTP API server needs {needed} for {callers} \
             concurrent clients. Raise it, or lower http.connections_max"
        )
    };
    short.map(warning).collect()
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
