//! The table of who reaches whom, in `GET /status`.

use serde::{Deserialize, Serialize};

/// What one site reaches, by its own report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReachStatus {
    /// The reporting site.
    pub site: u16,
    /// Its links to the other members.
    pub links: Vec<LinkStatus>,
    /// The names of the routed channels that it cannot reach. Empty for a witness.
    pub unreachable_channels: Vec<String>,
    /// Its gateway connections.
    pub gateways: u64,
    /// Gateways reach other sites, but not this one.
    pub gateways_missing: bool,
}

/// A link from one site to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LinkStatus {
    /// The other site.
    pub to: u16,
    /// Whether there is a connection, direct or relayed.
    pub up: bool,
    /// The site that relays it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<u16>,
    /// `cut`, `udp_blocked`, `tcp_blocked`, `packet_loss` or `rejected`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// A summary, as text.
    pub text: String,
}
