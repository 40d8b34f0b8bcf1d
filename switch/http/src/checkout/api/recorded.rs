//! `/v1/links`: payment links whose terms are recorded in the log, in a *marker* under the link's
//! ID. Each payment that a payer starts for a link is a *try*.

use super::{LinkCall, LinkState, LinkStatus, ReturnUrl, check_merchant, printable};
use crate::checkout::link::{CheckoutLink, Recorded};
use crate::checkout::terms::{self, LinkTags};
use crate::checkout::tries::{Position, TRIES_MAX};
use crate::engine::CHECKOUT_TAGS;
use crate::fields::{Millis, Named, Tags, Truncated, WireEnum};
use crate::hex;
use crate::json::{Schema, object, request};
use crate::problem::{MoneyMoved, Problem};
use crate::reply::{Payment, json};
use crate::routes::{Nothing, read};
use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use protocol::client::{ClientError, WithParts};
use protocol::code::{Code, Method, Scene};
use protocol::message::{
    Auth, Checkout, Detail, FieldAtFault, LinkTerms, LinkValidity, Marker, Moved, OrderReply, Pay,
    Tags as WireTags,
};
use protocol::money::{Amount, Currency};
use protocol::text::TAG_VALUE_MAX;
use serde::Serialize;
use serde_json::Value;

/// The most tags that a merchant may set. A payment allows four more, which the checkout sets.
const TAGS_MAX: usize = 8;
/// The marker's tag with the digest of `return_url`, which is itself too long for a tag.
const RETURN_URL_TAG: &str = "checkout";
/// The detail of a `NO_ROUTE` error if the site gives none.
const NO_ROUTE: &str = "no wallet of the merchant accepts these terms, or the format level is \
    below 9 (`payswitch admin level raise`)";

request! {
    /// A payment link. Its terms never change, so a new price needs a new `id`.
    struct PutLinkRequest {
        /// The amount in minor units.
        amount: Amount,
        /// The ISO 4217 currency code.
        currency: Currency,
        /// What the payer buys, cut to 128 bytes of UTF-8, where each of % & = counts as three.
        subject: Truncated<TAG_VALUE_MAX>,
        /// Unix milliseconds, at most 24 hours ahead. A retry keeps that of the first request.
        time_expire: Millis,
        /// Where the page sends the payer afterwards. A visit is not proof of payment.
        return_url: Option<ReturnUrl>,
        /// Up to eight tags for the payment, such as `store` or `profit_sharing`.
        tags: Tags,
    }
}

object! {
    /// A payment link. Its terms are absent only if it has a payment but no record, as after a
    /// restore.
    #[derive(Serialize)]
    struct PaymentLink {
        /// The merchant's link ID.
        id: String,
        /// `PAID` and `CANCELLED` are final.
        state: Named<LinkState>,
        /// Why it is `CANCELLED`.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<Named<EndReason>>,
        /// The amount in minor units.
        #[serde(skip_serializing_if = "Option::is_none")]
        amount: Option<i64>,
        /// The ISO 4217 currency code.
        #[serde(skip_serializing_if = "Option::is_none")]
        currency: Option<String>,
        /// What the payer buys.
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<String>,
        /// The merchant's tags.
        #[serde(skip_serializing_if = "Option::is_none")]
        tags: Option<MerchantTags>,
        /// Unix milliseconds.
        #[serde(skip_serializing_if = "Option::is_none")]
        time_expire: Option<u64>,
        /// The attempt that is paid or in progress. Refunds need its `out_trade_no`.
        #[serde(skip_serializing_if = "Option::is_none")]
        payment: Option<Payment>,
    }
}

#[derive(Serialize)]
pub(super) struct MerchantTags(LinkTags);

impl Schema for MerchantTags {
    fn schema() -> Value {
        let mut schema = Tags::schema();
        schema["maxProperties"] = TAGS_MAX.into();
        schema
    }
}

/// Why a link can never be paid.
#[derive(Clone, Copy)]
pub(super) enum EndReason {
    Closed,
    Expired,
    Exhausted,
    Restored,
}

impl WireEnum for EndReason {
    const ALL: &'static [Self] = &[Self::Closed, Self::Expired, Self::Exhausted, Self::Restored];

    fn name(self) -> &'static str {
        match self {
            Self::Closed => "CLOSED",
            Self::Expired => "EXPIRED",
            Self::Exhausted => "EXHAUSTED",
            Self::Restored => "RESTORED",
        }
    }
}

pub(super) fn request_schema() -> Value {
    let mut schema = PutLinkRequest::schema();
    schema["properties"]["tags"]["maxProperties"] = TAGS_MAX.into();
    schema
}

pub(super) async fn create(
    call: LinkCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let checkout = call.checkout()?;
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
    super::respond_with(checkout, link)
}

pub(super) async fn show(call: LinkCall) -> Result<Response, Problem> {
    let (_, terms) = call.auth.finish(call.terms(terms::any_currency()).await)?;
    Ok(json(true, 0, &call.report(terms.as_ref()).await?))
}

pub(super) async fn close(
    call: LinkCall,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let Nothing {} = read(&headers, body).await?;
    let (_, terms) = call.auth.finish(call.terms(terms::any_currency()).await)?;
    // A link without terms is closed only if it has a try, or a restore may have lost one.
    if terms.is_none()
        && let Err(problem) = call.report(None).await
        && !problem.is(Code::OrderNotFinal)
    {
        return Err(problem);
    }
    call.close(Checkout::FOREVER).await?;
    let link = call.report(terms.as_ref()).await.map_err(Problem::after_sending)?;
    Ok(json(!matches!(link.state.0, LinkState::Open), 0, &link))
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

fn tag(tags: WireTags<'_>, wanted: &str) -> Option<String> {
    tags.texts().find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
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
        (Code::NoRoute, _) => problem.because(NO_ROUTE),
        (Code::SecondSignatureRequired, _) => {
            problem.because("this amount is not allowed for a payment link")
        }
        (_, Some(FieldAtFault(name))) if name.as_str() == "time_expire" => {
            problem.field("time_expire", "is more than 24 hours ahead")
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
        match client.create_link(&link, &signer, self.server.deadline).await {
            Ok(response) => LinkTerms::of(response.parts())
                .filter(|_| response.reply.code == Code::Ok)
                .ok_or_else(|| rejection(&response, &link)),
            Err(ClientError::Refused(Code::UnknownKind)) => {
                Err(Problem::of(Code::NoRoute).because(NO_ROUTE))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that the ID has no try yet. An unrecorded link, or one lost in a restore, may have
    /// left a try with other terms.
    async fn check_unused(&self) -> Result<(), Problem> {
        let first = self.query(1, &terms::payer_signer(None)).await?.position()?;
        if matches!(first, Some(Position::Free(_))) {
            return Ok(());
        }
        // A copy of this request may have created the link meanwhile.
        terms::find(&self.server, self.mch_id, self.marker_id()?)
            .await?
            .map(drop)
            .ok_or_else(id_conflict)
    }

    /// Returns the link's position and when it was closed. An order ID that has only a tombstone
    /// counts as free, because that may expire.
    async fn locate(&self) -> Result<(Position, u64), Problem> {
        for ordinal in 1..=TRIES_MAX {
            let response = self.query(ordinal, &terms::payer_signer(None)).await?;
            let (marker, closed_ms) = (Marker::of(response.parts()), response.reply.finished_at_ms);
            match response.position().map_err(Problem::for_read)? {
                Some(Position::Closed) if marker.is_none() => {
                    return Ok((Position::Free(ordinal), 0));
                }
                Some(position) => return Ok((position, closed_ms)),
                None => {}
            }
        }
        Ok((Position::Exhausted, 0))
    }

    /// As [`Self::locate`], but first closes an expired link. Otherwise a later leader whose clock
    /// is behind could accept a try after the link was reported as expired.
    async fn locate_or_expire(
        &self,
        terms: Option<&LinkTerms>,
    ) -> Result<(Position, u64), Problem> {
        let found = self.locate().await?;
        let has_expired = terms.is_some_and(|it| it.validity == LinkValidity::Expired);
        if !has_expired || !matches!(found.0, Position::Free(_)) {
            return Ok(found);
        }
        self.close(Checkout::FOREVER).await.map_err(Problem::for_read)?;
        self.locate().await
    }

    /// Builds the response. `terms` must be read before this call reads the tries: if the terms say
    /// that the link has ended, no try can have started since.
    async fn report(&self, terms: Option<&LinkTerms>) -> Result<PaymentLink, Problem> {
        let (position, closed_ms) = self.locate_or_expire(terms).await?;
        let end = match (&position, terms) {
            (Position::Free(_) | Position::Conflict, None) => {
                return Err(Problem::of(Code::OrderNotFound).because("there is no such link"));
            }
            (Position::Free(_), Some(it)) if it.validity == LinkValidity::Restored => {
                Some(EndReason::Restored)
            }
            (Position::Closed, Some(it)) if closed_ms >= it.expire_ms => Some(EndReason::Expired),
            (Position::Closed, _) => Some(EndReason::Closed),
            (Position::Exhausted, _) => Some(EndReason::Exhausted),
            _ => None,
        };
        let is_mispaid = terms.is_some_and(|terms| is_wrong_amount(&position, terms));
        let LinkStatus { id, state, payment } = self.status(position)?;
        if is_mispaid {
            let detail = "a paid link with this ID and a different amount was lost in a restore";
            let problem = Problem::of(Code::IdempotencyConflict).because(detail);
            return Err(Problem {
                money: MoneyMoved::Possibly,
                payment: payment.map(Box::new),
                ..problem
            });
        }
        Ok(PaymentLink {
            id,
            state: end.map_or(state, |_| Named(LinkState::Cancelled)),
            reason: end.map(Named),
            amount: terms.map(|it| it.amount),
            currency: terms.map(|it| it.currency.to_string()),
            subject: terms.and_then(|it| tag(it.tags(), "subject")),
            tags: terms.map(|it| MerchantTags(terms::merchant_tags(it))),
            time_expire: terms.map(|it| it.expire_ms),
            payment,
        })
    }
}

/// Whether the paid try has another amount or currency, unless operators have decided it.
fn is_wrong_amount(position: &Position, terms: &LinkTerms) -> bool {
    let Position::Paid(paid) = position else { return false };
    (paid.reply.amount, paid.reply.currency) != (terms.amount, Some(terms.currency))
        && Moved::of(paid.parts()).is_none()
}
