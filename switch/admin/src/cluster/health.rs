//! Readiness, status, alarms and metrics, for probes and the first page of the console.

use super::ReadyFor;
use super::live::Sample;
use crate::api::{RaisedAlarm, SiteState, Status};
use crate::clock;
use crate::metrics::alarms::Alarm;
use crate::metrics::page;
use crate::shared::Site;
use crate::shared::neighbours::Other;
use crate::shared::request::{ApiError, ApiResult, JSON, Query, TEXT, json};
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

/// All sites, as seen from the responding site.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Live {
    own: Sample,
    others: Vec<Other>,
}

pub(crate) async fn ready(State(site): Site, query: Query) -> ApiResult {
    let work = match query.optional("for")?.as_deref() {
        None | Some("payments") => ReadyFor::Payments,
        Some("queries") => ReadyFor::Queries,
        Some("liveness") => ReadyFor::Liveness,
        Some(_) => {
            return Err(ApiError::bad_request("for: expected payments, queries or liveness"));
        }
    };
    let (status, text) = match site.control.ready(work) {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    };
    Ok((status, [(CONTENT_TYPE, TEXT)], text).into_response())
}

pub(crate) async fn status(State(site): Site) -> Response {
    json(&site.live.status())
}

/// Lists this site's alarms, then those of the other sites. A reachable site that does not return
/// its alarms gets an alarm itself, or it would appear healthy.
pub(crate) async fn alarms(State(site): Site) -> Response {
    let Status { site: own, alarms: mut all, sites, .. } = site.live.status();
    let mut responses = site.neighbours.get_all("/status").await;
    for other in sites.iter().filter(|other| other.site != own) {
        let at = responses.iter().position(|response| response.site == other.site);
        let theirs = match alarms_of(at.map(|at| responses.swap_remove(at))) {
            Ok(theirs) => theirs,
            Err(_) if matches!(other.state, SiteState::Unreachable | SiteState::NoMember) => {
                continue;
            }
            Err(why) => vec![RaisedAlarm {
                name: Alarm::SiteSilent.row().name.to_owned(),
                severity: "ticket".to_owned(),
                text: format!("cannot fetch the alarms of site {} ({why})", other.site),
                since_ms: clock::now().wall_us / 1000,
                command: "payswitch check".to_owned(),
                ..RaisedAlarm::default()
            }],
        };
        for alarm in theirs {
            if !all.iter().any(|known| is_same(known, &alarm)) {
                all.push(alarm);
            }
        }
    }
    json(&all)
}

/// Compares two alarms. Text after an account's ID is ignored, because it differs among sites.
fn is_same(one: &RaisedAlarm, other: &RaisedAlarm) -> bool {
    let parts = if one.name == Alarm::AccountOut.row().name { 2 } else { usize::MAX };
    one.text.split(": ").take(parts).eq(other.text.split(": ").take(parts))
}

/// The alarms in another site's response to `GET /status`, or why there are none.
fn alarms_of(response: Option<Other>) -> Result<Vec<RaisedAlarm>, String> {
    let response = response.ok_or("its [[sites]] entry has no `admin`")?;
    let status = response.sample.ok_or(response.why.unwrap_or_default())?;
    let status: Status = serde_json::from_value(status).map_err(|error| error.to_string())?;
    Ok(status.alarms)
}

pub(crate) async fn metrics(State(site): Site) -> Response {
    let mut text = String::with_capacity(64 << 10);
    site.control.render_metrics(&mut text);
    ([(CONTENT_TYPE, page::CONTENT_TYPE)], text).into_response()
}

pub(crate) async fn live(State(site): Site, query: Query) -> ApiResult {
    let since = query.since()?;
    let respond = async {
        let others = site.neighbours.get_all(&format!("/v1/sample?since={since}")).await;
        let live = Live { own: site.live.sample(since), others };
        // Strings and numbers always serialise.
        bytes::Bytes::from(serde_json::to_vec(&live).unwrap_or_default())
    };
    let body = site.live.polls.share(since, respond).await;
    Ok(([(CONTENT_TYPE, JSON)], body).into_response())
}

pub(crate) async fn sample(State(site): Site, query: Query) -> ApiResult {
    Ok(json(&site.live.sample(query.since()?)))
}
