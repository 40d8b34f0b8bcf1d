//! Sends a merchant's command to each site in turn, until its shard's leader responds.

use super::{CALLER, Cause, Site, Sites};
use crate::engine::RejectKind;
use crate::problem::{NOT_FOUND, NOT_POSSIBLE, Problem, UNAUTHORISED};
use axum::http::{Request, Response};
use bytes::Bytes;
use hyper::body::Incoming;
use protocol::code::Code;
use std::net::IpAddr;

impl Sites {
    /// The command must be idempotent, because a site that fails may have executed it.
    /// `may_have_run` is set while a site has received it and not rejected it, so it also holds
    /// after a timeout.
    pub(crate) async fn post_to_leader(
        &self,
        path: &str,
        caller: IpAddr,
        body: Bytes,
        may_have_run: &mut bool,
    ) -> Result<Response<Incoming>, Problem> {
        for site in self.usable() {
            let request = Request::post(path).header(CALLER, caller.to_string());
            let before = *may_have_run;
            let response = self.send(&site, request, body.clone(), may_have_run).await;
            match response {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(cause)) => {
                    *may_have_run = before || cause.code == "no_answer";
                    site.skip_or_fail(cause)?;
                }
                Err(error) => site.warn("no response", &error.to_string()),
            }
        }
        let detail = "if this persists, the site that leads this merchant's shard is missing \
            from http.books";
        Err(Problem::of(Code::NoLeader).for_read().because(detail))
    }
}

impl Site {
    /// Returns `Ok` if the next site should be tried, and otherwise the error for the caller.
    fn skip_or_fail(&self, cause: Cause) -> Result<(), Problem> {
        let problem = match cause.code.as_str() {
            "not_leader" | "no_leader" => return Ok(()),
            "issuer_revoked" => UNAUTHORISED.into(),
            "not_found" => NOT_FOUND.into(),
            "refused" => return Err(rejection(cause)),
            "refund_limit" => {
                let why = "the payment's refunds would exceed the session's limit";
                return Err(Problem::of(Code::GatewayNotAllowed).field("amount", why));
            }
            "idempotency_conflict" => Problem::of(Code::IdempotencyConflict),
            "merchant_inactive" => Problem::of(Code::MerchantNotActive),
            "rate_limited" => Problem::of(Code::RateLimited),
            "channel_unavailable" => Problem::of(Code::ChannelUnavailable),
            "busy" => Problem::of(Code::Overloaded),
            _ => return self.classify(cause).map(drop),
        };
        Err(problem.because(cause.message))
    }
}

/// Gives a rejected refund or collection code the error that a merchant's refund or link would get.
fn rejection(Cause { reason, message, .. }: Cause) -> Problem {
    let field = |code, name| Problem::of(code).field(name, &message);
    let code = match RejectKind::ALL.iter().find(|it| Some(it.code()) == reason.as_deref()) {
        Some(RejectKind::RefundsChanged) => {
            return field(Code::IdempotencyConflict, "seen_refunded");
        }
        Some(RejectKind::IdInUse) => return field(Code::IdempotencyConflict, "out_refund_no"),
        Some(RejectKind::CardNumber) => return field(Code::InvalidField, "reason"),
        Some(RejectKind::NoPayment) => Code::OrderNotFound,
        Some(RejectKind::NotPaid) => Code::NotPaid,
        Some(RejectKind::NotFinal) => Code::OrderNotFinal,
        Some(RejectKind::Cancelling) => Code::OrderCancelling,
        Some(RejectKind::ExceedsPaid) => Code::RefundExceedsPaid,
        Some(RejectKind::TooMany) => Code::RefundTooMany,
        Some(RejectKind::TooOld) => Code::WindowClosed,
        Some(RejectKind::NoRoute | RejectKind::NoWallet) => Code::NoRoute,
        Some(RejectKind::RateLimited) => Code::RateLimited,
        // After a restore, or without its history, the leader cannot rule out an earlier copy.
        Some(RejectKind::ChannelUnavailable | RejectKind::LostRefunds) => Code::ChannelUnavailable,
        Some(RejectKind::Overloaded | RejectKind::History) => Code::Overloaded,
        _ => return Problem::from(NOT_POSSIBLE).because(message),
    };
    Problem::of(code).because(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page takes 409 and 422 as proof that no earlier copy of the request has refunded.
    #[test]
    fn a_leader_that_cannot_know_of_an_earlier_refund_asks_for_a_retry() {
        for kind in [RejectKind::LostRefunds, RejectKind::History] {
            let (code, reason) = ("refused".to_owned(), Some(kind.code().to_owned()));
            let problem = rejection(Cause { code, reason, message: String::new() });
            assert_eq!(serde_json::json!(problem)["status"], 503, "{kind:?}");
        }
    }
}
