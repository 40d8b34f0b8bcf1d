//! One address for all sites: a browser's request goes to the site that leads, with its token.
//! That site verifies the token itself, so this one needs no right to change anything.

use super::api::{ErrorBody, ErrorDetail};
use super::client::{ClientError, ELECTION_MAX, ELECTION_POLL};
use super::control::ControlError;
use super::neighbours::Neighbours;
use super::request::{JSON, LARGE_BODY_MAX, Refusal, Routed, read_body};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, LOCATION};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

/// Carries a request out here, or at the site that the handler names as the leader. As the command
/// line does, it repeats the request while a leader is elected.
pub(super) async fn at_leader(neighbours: &Neighbours, request: Request, next: Next) -> Routed {
    let (head, body) = request.into_parts();
    let body = read_body(body, LARGE_BODY_MAX).await?;
    let until = Instant::now() + ELECTION_MAX;
    loop {
        let here = Request::from_parts(head.clone(), body.clone().into());
        let mut answer = next.clone().run(here).await;
        if let Some(leader) = refusal(&answer).and_then(|refusal| refusal.leader) {
            answer = pass(neighbours, leader, &head, body.clone()).await.into_response();
        }
        let is_passing = |it: &ErrorDetail| matches!(&*it.code, "no_leader" | "site_unreachable");
        if !refusal(&answer).is_some_and(is_passing) || Instant::now() >= until {
            return Ok(answer);
        }
        sleep(ELECTION_POLL).await;
    }
}

/// Executes a request here. A response that names another site gets the request's URL there.
pub(super) async fn with_location(
    neighbours: &Neighbours,
    request: Request,
    next: Next,
) -> Response {
    let target = request.uri().path_and_query().cloned();
    let mut response = next.run(request).await;
    let address = refusal(&response).and_then(|it| neighbours.address(it.leader?));
    if let Some((address, target)) = address.zip(target)
        && let Ok(location) = format!("https://{address}{target}").parse()
    {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

fn refusal(answer: &Response) -> Option<&ErrorDetail> {
    answer.extensions().get()
}

async fn pass(neighbours: &Neighbours, site: u16, head: &Parts, body: Bytes) -> Routed {
    let mut line = neighbours.connect(site).await.map_err(|error| {
        let message = format!("site {site} must carry this out, and is not reached: {error}");
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "site_unreachable", message)
    })?;
    let (status, body) = line.pass(head, body).await.map_err(|error| lost(site, &error))?;
    let refused = (!status.is_success()).then(|| serde_json::from_slice::<ErrorBody>(&body).ok());
    match refused.flatten().map(|body| body.error) {
        Some(error) if matches!(&*error.code, "not_leader" | "no_leader") => {
            Err(ControlError::NoLeader.into())
        }
        Some(error) if is_from_earlier_version(&error.code, &error.message) => {
            let message = format!(
                "site {site} must carry this out, and its version is too old for that: upgrade it"
            );
            Err(Refusal::new(StatusCode::BAD_GATEWAY, "earlier_version", message))
        }
        _ => Ok((status, [(CONTENT_TYPE, JSON)], body).into_response()),
    }
}

fn is_from_earlier_version(code: &str, message: &str) -> bool {
    match code {
        "no_such_path" | "method_not_allowed" => true,
        // A version without sessions rejects this site's certificate. A later one rejects the
        // session itself, if it already knows that the person's role was lowered.
        "wrong_role" => message.starts_with("the certificate of"),
        _ => false,
    }
}

/// The request has left, so it must not be repeated unseen.
fn lost(site: u16, error: &ClientError) -> Refusal {
    let message = format!(
        "site {site} did not answer ({error}): the command may still be carried out; look before \
         asking again"
    );
    Refusal::new(StatusCode::GATEWAY_TIMEOUT, "no_answer", message)
}

#[cfg(test)]
mod tests {
    use super::is_from_earlier_version;

    #[test]
    fn a_lowered_role_is_not_blamed_on_the_version() {
        let is_earlier = |message| is_from_earlier_version("wrong_role", message);
        assert!(is_earlier("the certificate of site-1 has the role site; a certificate of"));
        assert!(!is_earlier("the session of mei has the role viewer; a session of"));
    }
}
