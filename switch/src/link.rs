//! The channels' links: their connections to the providers, over QUIC, HTTPS or ISO 8583. This
//! module knows nothing of gateways or other sites.

mod blocking;
mod health;
pub mod https;
pub mod iso8583;
pub mod links;
pub mod native;
mod open_requests;
pub mod provider;
mod provider_limit;
pub mod send_by;
mod stream;
