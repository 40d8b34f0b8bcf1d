//! Suggestions for callers who guess a path or method from another payment API.

use super::{CAPTURE, CLOSE, PAYMENT, REFUND, REVERSE, share::SHARE};
use crate::checkout::api::LINK;
use crate::problem::{Kind, Problem};
use axum::extract::Request;
use axum::http::Method;

/// Prefixes of guessed path segments, with their task, method and route. The first match wins.
const GUESSES: [(&[&str], &str, &str, &str); 7] = [
    (&["refund"], "refund a payment", "PUT", REFUND),
    (&["share"], "share a payment", "PUT", SHARE),
    (&["link", "payment_link", "payment-link", "checkout"], "create a payment link", "PUT", LINK),
    (&["capture"], "capture a payment", "POST", CAPTURE),
    (&["close", "cancel", "void"], "close a payment", "POST", CLOSE),
    (&["revers"], "reverse a payment", "POST", REVERSE),
    (&["pay", "order", "charge", "transaction"], "create a payment", "PUT", PAYMENT),
];

/// Rejects a request that has no route.
pub(super) fn reject(kind: Kind, request: &Request) -> Problem {
    let hint = hint(request.method(), request.uri().path()).unwrap_or_default();
    Problem::from(kind).because(format!("{hint}/docs lists all paths"))
}

fn hint(used: &Method, path: &str) -> Option<String> {
    // IDs such as `refund-1` say nothing about the caller's intent.
    let segments = path.split('/').filter(|it| !it.contains(|c: char| c.is_ascii_digit()));
    let occurs = |start: &&str| segments.clone().any(|segment| segment.starts_with(start));
    let (_, task, method, route) = GUESSES.iter().find(|row| row.0.iter().any(occurs))?;
    // Whatever PUT creates, GET reads at the same path.
    if *used == Method::GET && *method == "PUT" {
        return Some(format!("to query, use GET {route}; "));
    }
    Some(format!("to {task}, use {method} {route}; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guess_leads_to_its_route() {
        for (path, route) in [
            ("/api/pay/unifiedOrder", PAYMENT),
            ("/v1/payments/M1/refund-1", PAYMENT),
            ("/v1/payments/M1/a/refund", REFUND),
            ("/v1/orders/a/cancel", CLOSE),
            ("/v1/payment_links", LINK),
        ] {
            assert!(hint(&Method::POST, path).unwrap().ends_with(&format!("{route}; ")), "{path}");
        }
        assert_eq!(hint(&Method::GET, "/favicon.ico"), None);
        let query = hint(&Method::GET, "/v1/payment/M1/a");
        assert_eq!(query, Some(format!("to query, use GET {PAYMENT}; ")));
    }
}
