//! Reports a payment link's state, which follows from its terms and its *tries*, and closes it.

use super::{LinkCall, TAGS_MAX, tag};
use crate::checkout::terms::{self, LinkTags};
use crate::checkout::tries::{self, Position, TRIES_MAX, Try};
use crate::fields::{Named, Tags, WireEnum};
use crate::json::{Schema, object};
use crate::problem::{MoneyMoved, Problem};
use crate::reply::{Payment, json};
use crate::routes::{Nothing, read};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use protocol::code::Code;
use protocol::message::{Checkout, LinkTerms, LinkValidity, Marker, Moved};
use serde::Serialize;
use serde_json::Value;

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

#[derive(Clone, Copy)]
pub(super) enum LinkState {
    Open,
    Paid,
    Cancelled,
}

impl WireEnum for LinkState {
    const ALL: &'static [Self] = &[Self::Open, Self::Paid, Self::Cancelled];

    fn name(self) -> &'static str {
        match self {
            Self::Open => "OPEN",
            Self::Paid => "PAID",
            Self::Cancelled => "CANCELLED",
        }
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
    call.close().await?;
    let link = call.report(terms.as_ref()).await.map_err(Problem::after_sending)?;
    Ok(json(!matches!(link.state.0, LinkState::Open), 0, &link))
}

impl LinkCall {
    /// Closes the link's tries in order. If a try is still closing, the next order ID is closed
    /// too. Otherwise the payer could use that ID once the try ends, unless the merchant repeated
    /// the request.
    async fn close(&self) -> Result<(), Problem> {
        let client = self.server.client.acquire().await?;
        let signer = self.signer(Checkout::FOREVER, None);
        for ordinal in 1..=TRIES_MAX {
            let request = tries::request(self.mch_id, &self.id, ordinal)?;
            let response = client.close(&request, &signer, self.server.deadline).await;
            let response = response.map_err(|error| Problem::from(error).after_sending())?;
            if !matches!(Try::new(ordinal, &response).position()?, None | Some(Position::Open(_))) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the state that the tries alone imply, and the one that is paid or in progress.
    fn status(&self, position: Position) -> Result<(LinkState, Option<Payment>), Problem> {
        let (state, current) = match position {
            Position::Free(_) => (LinkState::Open, None),
            Position::Open(current) => (LinkState::Open, Some(current)),
            Position::Paid(current) => (LinkState::Paid, Some(current)),
            Position::Closed | Position::Exhausted => (LinkState::Cancelled, None),
            Position::Conflict => {
                let detail =
                    "another payment already uses an order ID reserved for this link's attempts";
                return Err(Problem::of(Code::IdempotencyConflict).because(detail));
            }
        };
        let payment = |it: Try| {
            // An open try's offer is only for the payer's browser.
            let parts = if it.reply.state.is_final() { it.parts() } else { Default::default() };
            tries::order_id(&self.id, it.ordinal)
                .map(|order_id| Payment::new(&self.mch_id, &order_id, &it.reply, parts))
        };
        Ok((state, current.map(payment).transpose()?))
    }

    /// Returns the link's position and when it was closed. An order ID that has only a tombstone
    /// counts as free, because that may expire.
    async fn locate(&self) -> Result<(Position, u64), Problem> {
        for ordinal in 1..=TRIES_MAX {
            let response = self.query(ordinal).await?;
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
        self.close().await.map_err(Problem::for_read)?;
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
        let (state, payment) = self.status(position)?;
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
            id: self.id.clone(),
            state: Named(end.map_or(state, |_| LinkState::Cancelled)),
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
