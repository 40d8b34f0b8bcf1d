//! The routes with which merchants create, read and close payment links.
//!
//! A link's terms are in the log, in a record called its *marker*. A *try* is one payment for a
//! link.

mod create;
mod state;

use super::terms;
use super::tries::{self, Try};
use crate::api_server::ApiServer;
use crate::caller::CallerAuth;
use crate::json::{FromJson, Json, Schema};
use crate::problem::Problem;
use crate::proxies;
use crate::routes::PathParams;
use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::routing::{post, put};
use protocol::client::Signer;
use protocol::code::Code;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Checkout, CheckoutRole, LinkTerms, Profile, Tags};
use protocol::money::Currency;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) const LINK: &str = "/v1/links/{mch_id}/{id}";
pub(crate) const LINK_CLOSE: &str = "/v1/links/{mch_id}/{id}/close";
/// The limit on `return_url`. A link must fit a QR code, and a cookie path's 1,024 bytes.
const URL_MAX: usize = 256;
/// The most tags that a merchant may set. A payment allows four more, which the checkout sets.
const TAGS_MAX: usize = 8;

pub(crate) struct ReturnUrl(pub(crate) String);

impl Schema for ReturnUrl {
    fn schema() -> Value {
        serde_json::json!({ "type": "string", "maxLength": URL_MAX, "pattern": "^https?://" })
    }
}

impl FromJson for ReturnUrl {
    fn read(value: Json<'_>) -> Result<Self, Cow<'static, str>> {
        let is_valid = |url: &str| {
            url.len() <= URL_MAX
                && url.bytes().all(|it| it.is_ascii_graphic() && !b"\"\\".contains(&it))
                && url
                    .parse::<Uri>()
                    .is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
        };
        match value {
            Json::Text(url) if is_valid(&url) => Ok(Self(url.into_owned())),
            _ => {
                Err(format!("expected an http or https URL of at most {URL_MAX} ASCII characters")
                    .into())
            }
        }
    }
}

/// The schemas of the OpenAPI document. `request` adjusts those of request bodies.
pub(crate) fn schemas(request: impl Fn(Value) -> Value) -> [(&'static str, Value); 3] {
    let mut put_link = create::PutLinkRequest::schema();
    put_link["properties"]["tags"]["maxProperties"] = TAGS_MAX.into();
    [
        ("PutLinkRequest", request(put_link)),
        ("PaymentLink", state::PaymentLink::schema()),
        ("NewLink", create::NewLink::schema()),
    ]
}

pub(crate) fn routes() -> Router<Arc<ApiServer>> {
    Router::new()
        .route(LINK, put(create::create).get(state::show))
        .route(LINK_CLOSE, post(state::close))
}

/// A merchant's API call about a payment link. Only a site can verify its credentials.
struct LinkCall {
    server: Arc<ApiServer>,
    mch_id: MchId,
    id: String,
    auth: CallerAuth,
}

impl FromRequestParts<Arc<ApiServer>> for LinkCall {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        server: &Arc<ApiServer>,
    ) -> Result<Self, Problem> {
        let params = PathParams::read(parts, server).await?;
        let (mch_id, id) =
            (params.mch_id()?, String::from_utf8_lossy(params.raw("id")).into_owned());
        let peer = parts.extensions.get();
        let caller = proxies::caller(&server.proxies, peer, &parts.headers);
        // Signatures are not accepted, because they would cover none of a link's fields.
        let auth = server.callers.authorise_unsigned(&parts.headers, peer, caller, &mch_id)?;
        Ok(Self { server: Arc::clone(server), mch_id, id, auth })
    }
}

impl LinkCall {
    fn signer(&self, time_ms: u64, profile: Option<Currency>) -> Signer {
        let checkout = Checkout { role: CheckoutRole::Merchant, time_ms, code: [0; 16], profile };
        self.auth.signer.clone().for_checkout(checkout)
    }

    /// Returns the order ID of the marker that records the link. A try's suffix must also fit.
    fn marker_id(&self) -> Result<OutTradeNo, Problem> {
        tries::order_id(&self.id, 1)?;
        OutTradeNo::parse(self.id.as_bytes())
            .map_err(|_| Problem::of(Code::InvalidField).field("id", "is empty"))
    }

    /// Reads a try without credentials, so [`Self::terms`] must have verified them.
    async fn query(&self, ordinal: u8) -> Result<Try, Problem> {
        let request = tries::request(self.mch_id, &self.id, ordinal)?;
        let (client, signer) = (self.server.client.acquire().await?, terms::payer_signer(None));
        let response = client.query(&request, &signer, self.server.deadline).await;
        Ok(Try::new(ordinal, &response.map_err(|error| Problem::from(error).for_read())?))
    }

    /// Verifies the credentials, and reads the profile and the link's terms.
    async fn terms(
        &self,
        currency: Option<Currency>,
    ) -> Result<(Profile, Option<LinkTerms>), Problem> {
        terms::read(&self.server, self.mch_id, self.marker_id()?, &self.signer(0, currency)).await
    }
}

fn tag(tags: Tags<'_>, wanted: &str) -> Option<String> {
    tags.texts().find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
}
