//! Creates a payment link: records its terms in a *marker* under its ID, and seals its URL.

use super::{LinkCall, ReturnUrl, TAGS_MAX, tag};
use crate::checkout::link::{CheckoutLink, Recorded};
use crate::checkout::terms;
use crate::checkout::tries::Position;
use crate::engine::CHECKOUT_TAGS;
use crate::fields::{Millis, Tags, Truncated};
use crate::hex;
use crate::json::{object, request};
use crate::problem::{NO_SUCH_PATH, Problem};
use crate::reply::json;
use crate::routes::read;
use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use protocol::client::WithParts;
use protocol::code::{Code, Method, Scene};
use protocol::message::{
    Auth, Detail, FieldAtFault, LinkTerms, OrderReply, Pay, Profile, Tags as WireTags,
};
use protocol::money::{Amount, Currency};
use protocol::text::{self, TAG_VALUE_MAX};
use serde::Serialize;

/// The marker's tag with the digest of `return_url`, which is itself too long for a tag.
const RETURN_URL_TAG: &str = "checkout";

request! {
    /// A payment link. Its terms never change, so a new price needs a new `id`.
    struct PutLinkRequest {
        /// The amount in minor units.
        amount: Amount,
        /// The ISO 4217 currency code.
        currency: Currency,
        /// What the payer buys, cut to 128 bytes of UTF-8, where each of % & = counts as three.
        subject: Truncated<TAG_VALUE_MAX>,
        /// Unix milliseconds, at most 90 days ahead. A retry keeps that of the first request.
        time_expire: Millis,
        /// Where the page sends the payer afterwards. A visit is not proof of payment.
        return_url: Option<ReturnUrl>,
        /// Up to eight tags for the payment, such as `store` or `profit_sharing`.
        tags: Tags,
    }
}

object! {
    /// A new payment link.
    #[derive(Serialize)]
    struct NewLink {
        /// The merchant's link ID.
        id: String,
        /// The payment page.
        url: String,
        /// Unix milliseconds.
        time_expire: u64,
    }
}

pub(super) async fn create(
    call: LinkCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let absent = || Problem::from(NO_SUCH_PATH).because("this server has no [checkout] section");
    let checkout = call.server.checkout.as_deref().ok_or_else(absent)?;
    let body: PutLinkRequest = read(&headers, body).await?;
    let terms = call.auth.finish(call.record(&body).await)?;
    let unfit_wallets = terms.unfit_wallets.iter().map(ToString::to_string).collect();
    let link = CheckoutLink {
        mch_id: call.mch_id,
        id: call.id.clone(),
        amount: Some(terms.amount),
        currency: terms.currency,
        subject: printable(&body.subject),
        return_url: body.return_url.map(|url| url.0),
        // A restore voids the links issued before it, so a retry must keep the original time.
        issued_ms: terms.created_ms,
        expire_ms: terms.expire_ms,
        code: None,
        recorded: Some(Recorded { unfit_wallets }),
    };
    let url = format!("{}{}", checkout.url(), link.seal(&checkout.keys().sealer)?);
    Ok(json(true, 0, &NewLink { id: link.id, url, time_expire: link.expire_ms }))
}

/// Checks that the merchant can be paid in the profile's currency.
fn check_merchant(profile: &Profile) -> Result<(), Problem> {
    if !profile.is_active {
        return Err(Problem::of(Code::MerchantNotActive));
    }
    if profile.wallets.is_empty() {
        let detail = "the merchant has no wallet for QR_CODE or WALLET orders in this currency";
        return Err(Problem::of(Code::NoRoute).because(detail));
    }
    Ok(())
}

fn printable(subject: &Truncated<TAG_VALUE_MAX>) -> String {
    text::decode(subject.wire.as_bytes()).replace(char::is_control, " ")
}

/// Encodes the merchant's tags, and the other terms that a retry must repeat.
fn marker_tags<'a>(
    body: &PutLinkRequest,
    buffer: &'a mut Vec<u8>,
) -> Result<WireTags<'a>, Problem> {
    let invalid = |why: &str| Problem::of(Code::InvalidField).field("tags", why);
    let own: Vec<_> = body.tags.wire().texts().collect();
    let mut pairs: Vec<_> = own.iter().map(|(name, value)| (&**name, &**value)).collect();
    if pairs.len() > TAGS_MAX {
        return Err(invalid(&format!("a link has at most {TAGS_MAX} tags")));
    }
    if let Some((name, _)) = pairs.iter().find(|(name, _)| CHECKOUT_TAGS.contains(&name.as_bytes()))
    {
        return Err(invalid(&format!("the name {name:?} is reserved")));
    }
    let subject = printable(&body.subject);
    let hash = |url: &ReturnUrl| hex::encode(&digest(&SHA256, url.0.as_bytes()).as_ref()[..16]);
    let return_url = body.return_url.as_ref().map(hash);
    pairs.push(("subject", subject.as_str()));
    pairs.extend(return_url.as_deref().map(|hash| (RETURN_URL_TAG, hash)));
    WireTags::from_texts(&pairs, buffer).ok_or_else(|| invalid("a value is too long"))
}

fn id_conflict() -> Problem {
    Problem::of(Code::IdempotencyConflict).because(
        "a payment or an earlier link has used this ID; GET shows whether that link is paid",
    )
}

fn rejection(response: &WithParts<OrderReply>, sent: &Pay<'_>) -> Problem {
    let problem = Problem::of(response.reply.code).retry_in(response.reply.retry_after_ms);
    if let Some(known) = LinkTerms::of(response.parts()) {
        let differs = |name| tag(known.tags(), name) != tag(sent.tags, name);
        let fields = [
            ("amount", known.amount != sent.amount.minor()),
            ("currency", known.currency != sent.currency),
            ("subject", differs("subject")),
            ("return_url", differs(RETURN_URL_TAG)),
        ];
        let field = fields.iter().find(|it| it.1).map_or("tags", |it| it.0);
        return problem
            .field(field, "differs from the link with this ID; close it and use a new ID");
    }
    match (response.reply.code, FieldAtFault::of(response.parts())) {
        (Code::IdempotencyConflict, _) => id_conflict(),
        _ if Detail::of(response.parts()).is_some() => {
            crate::reply::with_detail(problem, response.parts())
        }
        (Code::NoRoute, _) => problem.because("no wallet of the merchant accepts these terms"),
        (Code::SecondSignatureRequired, _) => {
            problem.because("this amount is not allowed for a payment link")
        }
        (_, Some(FieldAtFault(name))) if name.as_str() == "time_expire" => {
            let why = "is more than 90 days ahead, or 24 hours while a site runs version 0.9.0";
            problem.field("time_expire", why)
        }
        (_, Some(FieldAtFault(name))) => {
            problem.field(name.as_str(), "no wallet of the merchant accepts this value")
        }
        _ => problem,
    }
}

impl LinkCall {
    async fn record(&self, body: &PutLinkRequest) -> Result<LinkTerms, Problem> {
        let mut buffer = Vec::new();
        let link = Pay {
            mch_id: self.mch_id,
            out_trade_no: self.marker_id()?,
            amount: body.amount,
            currency: body.currency,
            method: Method::QrCode,
            scene: Scene::Web,
            payer_token: b"",
            device_id: b"",
            client_ip: [0; 16],
            time_expire_ms: body.time_expire.0,
            notify: b"",
            wait_ms: 0,
            tags: marker_tags(body, &mut buffer)?,
            auth: Auth::NONE,
            second: Auth::NONE,
        };
        if let (profile, None) = self.terms(Some(body.currency)).await? {
            check_merchant(&profile)?;
            self.check_unused().await?;
        }
        let (client, signer) = (self.server.client.acquire().await?, self.signer(0, None));
        let response = client.create_link(&link, &signer, self.server.deadline).await?;
        LinkTerms::of(response.parts())
            .filter(|_| response.reply.code == Code::Ok)
            .ok_or_else(|| rejection(&response, &link))
    }

    /// Checks that the ID has no try yet. A link that exists only in its URL, or one lost in a
    /// restore, may have left a try with other terms.
    async fn check_unused(&self) -> Result<(), Problem> {
        let first = self.query(1).await?.position()?;
        if matches!(first, Some(Position::Free(_))) {
            return Ok(());
        }
        // A copy of this request may have created the link meanwhile.
        terms::find(&self.server, self.mch_id, self.marker_id()?)
            .await?
            .map(drop)
            .ok_or_else(id_conflict)
    }
}
