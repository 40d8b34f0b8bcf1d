//! Reads a payment link's recorded terms, and binds its payments (its *tries*) to them.

use super::rejection::Rejection;
use super::visit::Visit;
use crate::api_server::ApiServer;
use crate::engine::CHECKOUT_TAGS;
use crate::problem::Problem;
use protocol::client::Signer;
use protocol::code::Code;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, Checkout, CheckoutRole, LinkTerms, OrderRef, OrderRequest, Profile};
use protocol::money::Currency;
use std::collections::BTreeMap;

/// The tags that the merchant has set on a link.
pub(super) type LinkTags = BTreeMap<String, String>;

/// Returns a placeholder currency, to query the profile and terms when wallets do not matter.
pub(super) fn any_currency() -> Option<Currency> {
    Currency::new(*b"XXX")
}

/// Returns a signer that reads as a payer: without credentials or the merchant's rate limit.
pub(super) fn payer_signer(profile: Option<Currency>) -> Signer {
    let checkout = Checkout { role: CheckoutRole::Link, time_ms: 0, code: [0; 16], profile };
    Signer::certificate().for_checkout(checkout)
}

/// Reads the merchant's profile and this link's terms. `signer` must request the profile.
pub(super) async fn read(
    server: &ApiServer,
    mch_id: MchId,
    id: OutTradeNo,
    signer: &Signer,
) -> Result<(Profile, Option<LinkTerms>), Problem> {
    let order = OrderRef::OutTradeNo(id);
    let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
    let response = server.client.acquire().await?.query(&request, signer, server.deadline).await;
    let response = response.map_err(|error| Problem::from(error).for_read())?;
    match (Profile::of(response.parts()), response.reply.code) {
        (Some(profile), _) => Ok((profile, LinkTerms::of(response.parts()))),
        (None, code @ Code::GatewayNotAllowed) => Err(Problem::of(code).because(
            "this server lacks front = true in [[gateways]], or is not in the merchant's \
             `gateways`",
        )),
        (None, code) => Err(Problem::of(code).retry_in(response.reply.retry_after_ms).for_read()),
    }
}

/// Reads this link's terms. Reveal them only to a caller whom a site has authenticated.
pub(crate) async fn find(
    server: &ApiServer,
    mch_id: MchId,
    id: OutTradeNo,
) -> Result<Option<LinkTerms>, Problem> {
    Ok(read(server, mch_id, id, &payer_signer(any_currency())).await?.1)
}

pub(super) fn merchant_tags(terms: &LinkTerms) -> LinkTags {
    let own = terms.tags().texts().filter(|(name, _)| !CHECKOUT_TAGS.contains(&name.as_bytes()));
    own.map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
}

impl Visit {
    /// Returns the tags that a new try inherits from its link. Fails if the URL does not match the
    /// link that is recorded under its ID.
    pub(super) async fn link_tags(&self) -> Result<LinkTags, Rejection> {
        let link = &self.link;
        if link.code.is_some() {
            return Ok(LinkTags::new());
        }
        self.limits().queries.take(link.party(), 1)?;
        let id = OutTradeNo::parse(link.id.as_bytes()).map_err(|_| Rejection::NotFound)?;
        match (find(&self.browser.public.server, link.mch_id, id).await?, &link.recorded) {
            (None, None) => Ok(LinkTags::new()),
            (Some(terms), Some(_)) if terms.created_ms == link.issued_ms => {
                Ok(merchant_tags(&terms))
            }
            _ => Err(Rejection::Expired),
        }
    }
}
