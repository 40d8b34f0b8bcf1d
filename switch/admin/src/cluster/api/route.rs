//! Bodies of the requests about routes and drained channels.

use serde::{Deserialize, Serialize};

/// `POST /v1/channel/drain`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ChannelDrainRequest {
    /// Channel ID.
    pub channel: u16,
    /// `true` stops new charges on the channel; `false` resumes them.
    pub drained: bool,
}

/// `POST /v1/route`: a hypothetical payment. POST keeps its data out of logged URLs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RouteRequest {
    /// Merchant.
    pub mch: String,
    /// Name of the method.
    pub method: String,
    /// Name of the scene.
    pub scene: String,
    /// Minor units.
    pub amount: i64,
    /// ISO 4217.
    pub currency: String,
    /// The payer's token, or its beginning.
    #[serde(default)]
    pub payer: String,
    /// The tag `wallets`.
    #[serde(default)]
    pub wallets: String,
    /// The payer's IP address.
    #[serde(default)]
    pub client_ip: Option<std::net::IpAddr>,
}

/// Where a payment would go.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Route {
    /// The site that leads the merchant's shard, and whose routing rules apply.
    pub site: u16,
    /// Index of the rule in `[[routes]]`, from 0; absent: `default_route`.
    pub rule: Option<usize>,
    /// The route's channels in their order.
    pub channels: Vec<RouteChannel>,
    /// The error code that the payment would be rejected with.
    pub refused: Option<String>,
    /// The field that causes the rejection.
    pub field: Option<String>,
}

/// How routing treats one channel for this payment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RouteChannel {
    /// Channel ID.
    pub number: u16,
    /// Name.
    pub name: String,
    /// The wallet app that the payer needs.
    pub wallet: Option<String>,
    /// The channel's share of such payments, from 0 to 1.
    pub share: f64,
    /// Why routing skips or avoids the channel, as in `why` of `payswitch_route_passed_total`.
    pub why: Option<String>,
    /// The payment's field that the channel cannot accept.
    pub field: Option<String>,
}

/// The routes that a site uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RoutesStatus {
    /// 8 hex digits, equal at sites with equal `[[routes]]` and `default_route`.
    pub digest: String,
    /// Changed configuration keys that the last reload could not apply. They need a restart.
    pub wait_for_restart: Vec<String>,
}

/// Who drained a channel, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrainStatus {
    /// The operator.
    pub operator: String,
    /// Unix milliseconds.
    pub since_ms: u64,
}
