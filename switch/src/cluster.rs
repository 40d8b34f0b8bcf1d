//! Connections between sites, and the forwarding of requests to their leaders. This module does not
//! depend on gateways or providers.

pub mod forward;
pub mod peer;
