//! Operators' requests about channels, the routing rules, and where a payment would go.

mod overview;

pub(crate) use overview::overview;

use crate::api::{ChannelDrainRequest, ChannelRequest, RouteRequest};
use crate::engine::input::AdminCommand;
use crate::engine::payer::encode_fields;
use crate::engine::routing::{RoutingInput, WALLETS_TAG};
use crate::shared::Site;
use crate::shared::command::Command;
use crate::shared::request::{ApiError, ApiResult, Json, json, mch_id, text, wait};
use axum::extract::State;
use protocol::code::{Method, Scene};
use protocol::id::MchId;
use protocol::message::Tags;
use protocol::money::{Amount, Currency};
use std::net::IpAddr;

/// The maximum length of the payer's token and of the `wallets` tag.
const TEXT_MAX: usize = 128;

/// A hypothetical payment whose routing an operator wants to preview.
pub struct RouteQuery {
    /// The merchant.
    pub mch_id: MchId,
    /// The routing input, without the payer.
    input: RoutingInput<'static>,
    client_ip: [u8; 16],
    content: Vec<u8>,
}

impl RouteQuery {
    /// Returns the input for routing.
    pub fn input(&self) -> RoutingInput<'_> {
        RoutingInput { payer: Some((self.client_ip, &self.content)), ..self.input }
    }

    fn parse(request: &RouteRequest) -> Result<Self, ApiError> {
        let bad = ApiError::bad_request;
        let currency = request.currency.as_bytes().try_into().ok().and_then(Currency::new);
        let currency = currency.filter(|currency| currency.exponent().is_some());
        let input = RoutingInput {
            flags: Default::default(),
            time_expire_ms: 0,
            method: parse_enum("method", &request.method, Method::ALL, |it| it.name())?,
            scene: parse_enum("scene", &request.scene, Scene::ALL, |it| it.name())?,
            currency: currency.ok_or_else(|| bad("currency: expected an ISO 4217 code"))?,
            amount: Amount::new(request.amount)
                .ok_or_else(|| bad("amount: expected 1 to 10^15 minor units"))?
                .minor(),
            payer: None,
        };
        let client_ip = request.client_ip.map_or([0; 16], |address| match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
            IpAddr::V6(v6) => v6.octets(),
        });
        Ok(Self { mch_id: mch_id(&request.mch)?, input, client_ip, content: content(request)? })
    }
}

/// The content that such a payment would have.
fn content(request: &RouteRequest) -> Result<Vec<u8>, ApiError> {
    for (key, text) in [("payer", &request.payer), ("wallets", &request.wallets)] {
        if text.len() > TEXT_MAX {
            return Err(ApiError::bad_request(format!("{key}: at most {TEXT_MAX} bytes")));
        }
    }
    let (mut encoded, mut content) = (Vec::new(), Vec::new());
    for text in [WALLETS_TAG, &request.wallets] {
        encoded.push(text.len() as u8);
        encoded.extend_from_slice(text.as_bytes());
    }
    let tags = Tags { count: 1, encoded: &encoded };
    encode_fields([b"", request.payer.as_bytes(), b""], tags, &mut content);
    Ok(content)
}

fn parse_enum<T: Copy>(
    key: &str,
    text: &str,
    all: &[T],
    name: fn(&T) -> &'static str,
) -> Result<T, ApiError> {
    all.iter().find(|it| name(it) == text).copied().ok_or_else(|| {
        let names: Vec<_> = all.iter().map(name).collect();
        ApiError::bad_request(format!("{key}: expected one of {}", names.join(", ")))
    })
}

pub(crate) async fn route(State(site): Site, Json(request): Json<RouteRequest>) -> ApiResult {
    Ok(json(&wait(site.control.route(RouteQuery::parse(&request)?)).await?))
}

impl Command for ChannelDrainRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let Self { channel, drained, windows } = self;
        let Some(windows) = windows else {
            return Ok(AdminCommand::DrainChannel { channel, drained });
        };
        let periods = windows.iter().map(|it| (it.since_ms, it.until_ms)).collect();
        Ok(AdminCommand::PlanMaintenance { channel, scheduled: drained, periods })
    }
}

pub(crate) async fn channels(State(site): Site) -> ApiResult {
    Ok(json(&wait(site.control.channels()).await?))
}

impl Command for ChannelRequest {
    fn command(self) -> Result<AdminCommand, ApiError> {
        let ChannelRequest { channel, name } = self;
        Ok(AdminCommand::RenameChannel { channel, name: text("name", &name)? })
    }
}
