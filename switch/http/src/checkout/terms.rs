//! Reads a link's recorded terms, and binds its tries to them.

use super::rejection::Rejection;
use super::visit::Visit;
use crate::engine::CHECKOUT_TAGS;
use crate::front::Front;
use crate::problem::Problem;
use protocol::client::Signer;
use protocol::code::Code;
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, Checkout, CheckoutRole, LinkTerms, OrderRef, OrderRequest, Profile};
use protocol::money::Currency;
use std::collections::BTreeMap;

/// The merchant's own tags of a link.
pub(super) type LinkTags = BTreeMap<String, String>;

/// Makes a query return the profile and the terms, where the wallets do not matter.
pub(super) fn any_currency() -> Option<Currency> {
    Currency::new(*b"XXX")
}

/// Reads as a payer does: it proves no credentials, and takes none of the merchant's rate.
pub(super) fn reader(profile: Option<Currency>) -> Signer {
    let checkout = Checkout { role: CheckoutRole::Link, time_ms: 0, code: [0; 16], profile };
    Signer::certificate().for_checkout(checkout)
}

/// The merchant's profile, and the link with this ID. The signer must ask for the profile.
pub(super) async fn read(
    front: &Front,
    (mch_id, id): (MchId, OutTradeNo),
    signer: &Signer,
) -> Result<(Profile, Option<LinkTerms>), Problem> {
    let order = OrderRef::OutTradeNo(id);
    let request = OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE };
    let told = front.way.client().await?.query_with_parts(&request, signer, front.deadline).await;
    let told = told.map_err(|error| Problem::from(error).of_reading())?;
    match (Profile::of(told.parts()), told.reply.code) {
        (Some(profile), _) => Ok((profile, LinkTerms::of(told.parts()))),
        (None, Code::Ok | Code::OrderNotFound | Code::NoRoute) => Err(Problem::of(Code::NoRoute)
            .because("payment links need a higher format level (`payswitch admin level raise`)")),
        (None, code @ Code::GatewayNotAllowed) => Err(Problem::of(code).because(
            "this server lacks front = true in [[gateways]], or is not in the merchant's \
             `gateways`",
        )),
        (None, code) => Err(Problem::of(code).after(told.reply.retry_after_ms).of_reading()),
    }
}

/// The link with this ID. Reveal it only to a caller whom a site has authenticated.
pub(crate) async fn find(
    front: &Front,
    link: (MchId, OutTradeNo),
) -> Result<Option<LinkTerms>, Problem> {
    Ok(read(front, link, &reader(any_currency())).await?.1)
}

pub(super) fn own_tags(terms: &LinkTerms) -> LinkTags {
    let own = terms.tags().texts().filter(|(name, _)| !CHECKOUT_TAGS.contains(&name.as_bytes()));
    own.map(|(name, value)| (name.into_owned(), value.into_owned())).collect()
}

impl Visit {
    /// The tags that a new try takes from its link. Fails if the URL is not that of the link which
    /// is recorded under its ID.
    pub(super) async fn link_tags(&self) -> Result<LinkTags, Rejection> {
        let link = &self.link;
        if link.code.is_some() {
            return Ok(LinkTags::new());
        }
        self.limits().queries.take(link.party(), 1)?;
        let id = OutTradeNo::parse(link.id.as_bytes()).map_err(|_| Rejection::NotFound)?;
        match (find(&self.browser.public.front, (link.mch_id, id)).await?, &link.recorded) {
            (None, None) => Ok(LinkTags::new()),
            (Some(terms), Some(_)) if terms.created_ms == link.issued_ms => Ok(own_tags(&terms)),
            _ => Err(Rejection::Expired),
        }
    }
}
