//! Removes whatever may name a merchant from a site's status and metrics. Gateways may belong to
//! merchants, who must learn nothing about each other, and anybody may be behind a proxy.

use crate::api::{RaisedAlarm, Status};
use crate::metrics::alarms::Alarm;
use crate::shared::request::{ApiError, ApiResult};
use crate::tls::Audience;
use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use serde_json::{Value, from_str, from_value, json, to_string, to_value};
use std::collections::BTreeMap;
use std::fmt::Display;

const HIDDEN: &str = "the reason is visible only to authenticated staff";
/// The labels of alarms that never name a merchant.
const PUBLIC_LABELS: [&str; 6] = ["site", "peer", "shard", "channel", "cause", "rule"];

/// Redacts the response of an [`Access::Local`](super::Access::Local) route. An unknown route is
/// rejected, so that a new one leaks nothing.
pub(super) async fn response(path: &str, response: Response) -> ApiResult {
    if response.status().is_client_error() {
        return Ok(response);
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.ok();
    let body =
        body.and_then(|body| redact(path, head.status.is_success(), str::from_utf8(&body).ok()?));
    let denied = || ApiError::new(StatusCode::FORBIDDEN, "wrong_role", "only staff may read this");
    head.headers.remove(CONTENT_LENGTH);
    Ok(Response::from_parts(head, body.ok_or_else(denied)?.into()))
}

fn redact(path: &str, is_success: bool, body: &str) -> Option<String> {
    match path {
        "/ready" if !is_success => Some(format!("not ready: {HIDDEN}\n")),
        "/ready" | "/v1/receipt-keys" => Some(body.to_owned()),
        "/metrics" => Some(metrics(body)),
        "/status" => to_string(&status(from_str(body).ok()?)).ok(),
        "/alarms" => to_string(&alarms(from_str(body).ok()?)).ok(),
        "/v1/sample" => to_string(&sample(from_str(body).ok()?)?).ok(),
        "/v1/live" => to_string(&live(from_str(body).ok()?)?).ok(),
        _ => None,
    }
}

/// Returns the prefixes of `shown_to` labels that may name an account or a member of staff.
fn private_audiences() -> [String; 2] {
    [Audience::Channel, Audience::Access].map(|audience| audience(String::new()).to_string())
}

/// Alerts must still fire, so the private series of a gauge become one, with their least value:
/// the earliest expiry, or 1 for a stalled webhook.
fn metrics(page: &str) -> String {
    let [channels, staff] = private_audiences().map(|start| format!("shown_to=\"{start}"));
    let private = ["webhook=\"".to_owned(), channels, staff];
    let mut public = String::new();
    let lines: Vec<_> = page.split_inclusive('\n').collect();
    for family in lines.chunk_by(|_, next| !next.starts_with('#')) {
        let mut hidden = Vec::new();
        for line in family {
            match private.iter().filter_map(|it| Some(line.find(it.as_str())? + it.len())).min() {
                Some(at) => hidden.extend(value(line).map(|value| (value, &line[..at]))),
                None => public.push_str(line),
            }
        }
        if family[0].ends_with(" gauge\n")
            && let Some((least, start)) = hidden.into_iter().min()
        {
            public += &format!("{start}hidden\"}} {least}\n");
        }
    }
    public
}

fn value(sample: &str) -> Option<i64> {
    sample.split_whitespace().next_back()?.parse().ok()
}

fn live(mut live: Value) -> Option<Value> {
    live["own"] = sample(live["own"].take())?;
    for theirs in live["others"].as_array_mut()?.iter_mut().filter_map(|it| it.get_mut("sample")) {
        *theirs = sample(theirs.take())?;
    }
    Some(live)
}

fn sample(mut sample: Value) -> Option<Value> {
    let full = from_value(sample.get_mut("status")?.take()).ok()?;
    sample["status"] = to_value(status(full)).ok()?;
    sample["events"] = json!([]);
    Some(sample)
}

fn status(mut status: Status) -> Status {
    let problem = status.books.as_mut().map(|books| &mut books.problem);
    for reason in problem.into_iter().chain([&mut status.reason]).filter(|it| !it.is_empty()) {
        HIDDEN.clone_into(reason);
    }
    status.limited_merchants.clear();
    for it in &mut status.channels {
        (it.key_notes, it.accounts_out, it.undecryptable_accounts) = Default::default();
        it.rejected_app_secrets.clear();
    }
    for list in status.channels.iter_mut().filter_map(|channel| channel.breakers.as_mut()) {
        list.unlisted += std::mem::take(&mut list.open).len();
    }
    for load in status.channels.iter_mut().filter_map(|channel| channel.load.as_mut()) {
        (load.merchants, load.quotas, load.suspended_quotas) = Default::default();
    }
    status.alarms = alarms(status.alarms);
    // The digest would confirm a guessed token.
    status.tokens_digest = None;
    let private = private_audiences();
    status.certificates.retain(|it| !private.iter().any(|start| it.shown_to.starts_with(start)));
    status
}

fn alarms(all: Vec<RaisedAlarm>) -> Vec<RaisedAlarm> {
    all.into_iter().map(alarm).collect()
}

/// Rebuilds an alarm from the table and its public labels, so that none of its free text remains.
/// Where that is impossible, as for a site of another version, the text is the alarm's name.
fn alarm(raised: RaisedAlarm) -> RaisedAlarm {
    let RaisedAlarm { name, severity, since_ms, mut labels, command, .. } = raised;
    labels.retain(|label, _| PUBLIC_LABELS.contains(&label.as_str()));
    let known = Alarm::ALL.iter().copied().find(|it| it.row().name == name);
    let text = known.and_then(|it| alarm_text(it, &labels)).unwrap_or_else(|| name.clone());
    let listen = command.split(' ').find_map(|it| it.strip_suffix("/metrics")?.parse().ok());
    let command = known.map(Alarm::row).map_or_else(String::new, |row| {
        listen.map_or_else(|| row.command.to_owned(), |listen| row.command_at(listen))
    });
    RaisedAlarm { name, severity, text, since_ms, command, labels, detail: String::new() }
}

fn alarm_text(alarm: Alarm, labels: &BTreeMap<String, String>) -> Option<String> {
    let values = alarm.labels().map(|name| Some((name, labels.get(name)? as &dyn Display)));
    Some(alarm.describe(&values.collect::<Option<Vec<_>>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{
        AccountQuota, Breaker, BreakerList, CertificateStatus, ChannelStatus, LimitedMerchant,
        LoadStatus, MerchantLoad,
    };
    use crate::cluster::alarms::ActiveAlarm;
    use crate::metrics::{CertificateExpiry, Metrics};
    use protocol::id::ShortText;
    use protocol::message::Stalled;
    use std::time::{Duration, Instant};

    #[test]
    fn a_command_keeps_the_sites_address() {
        let command = Alarm::NoPayments.row().command_at(([127, 0, 0, 1], 7_412).into());
        let raised = ActiveAlarm::new(Alarm::NoPayments, &[], String::new()).since(0);
        let shown = alarm(RaisedAlarm { command, ..raised }).command;
        assert!(shown.starts_with("curl -sS 127.0.0.1:7412/metrics "), "{shown}");
    }

    #[test]
    fn no_text_of_this_site_or_another_names_a_merchant() {
        let labels: [(&str, &dyn Display); 3] =
            [("webhook", &"M77"), ("shown_to", &"M77"), ("peer", &2)];
        let alarms = Alarm::ALL.iter().flat_map(|alarm| {
            let current = ActiveAlarm::new(*alarm, &labels, "M77".to_owned()).since(0);
            let reworded =
                RaisedAlarm { text: "M77".into(), command: "M77".into(), ..current.clone() };
            [current, RaisedAlarm { labels: BTreeMap::new(), ..reworded.clone() }, reworded]
        });
        let (shown_to, file) = ("channel wallet".to_owned(), "M77.pem".to_owned());
        let load = Some(LoadStatus {
            quotas: vec![AccountQuota { account: "M77".into(), per_second: 1 }],
            suspended_quotas: vec!["M77".into()],
            merchants: vec![MerchantLoad { mch: "M77".into(), ..Default::default() }],
            ..Default::default()
        });
        let status = Status {
            channels: vec![ChannelStatus {
                load,
                key_notes: vec!["M77".into()],
                accounts_out: vec!["M77".into()],
                undecryptable_accounts: vec!["M77".into()],
                rejected_app_secrets: [("M77".into(), 40_125)].into(),
                breakers: Some(BreakerList {
                    open: vec![Breaker { id: "M77".into(), ..Default::default() }],
                    ..Default::default()
                }),
                ..Default::default()
            }],
            reason: "M77".to_owned(),
            alarms: alarms.collect(),
            limited_merchants: vec![LimitedMerchant { mch: "M77".into(), ..Default::default() }],
            certificates: vec![CertificateStatus { shown_to, file, ..Default::default() }],
            ..Status::default()
        };
        let sample = json!({ "status": status, "events": [{ "text": "suspended M77" }] });
        let live = json!({ "own": sample, "others": [{ "why": "down" }, { "sample": sample }] });
        let shown = redact("/v1/live", true, &live.to_string()).unwrap();
        assert!(
            !shown.contains("M77") && shown.contains(&Alarm::SiteAway.describe(&labels)),
            "{shown}"
        );
        assert!(!redact("/ready", false, "M77").unwrap().contains("M77"));
        assert_eq!(redact("/v1/new", true, "M77"), None);
    }

    #[test]
    fn metrics_keep_what_alerts_need_without_names() {
        let (site, mut page) = (Metrics::sized(1, 1, []), String::new());
        let webhooks = ["M77", r#"M78\"} 0"#].map(|name| ShortText::new(name.as_bytes()).unwrap());
        let later = Instant::now() + Duration::from_secs(3_600);
        site.stalls.record(&Stalled::new(webhooks, false), later);
        for (to, end) in [
            ("channel M77", 10),
            ("gateways", 5),
            ("channel M78 webhook=", 9),
            ("access by M79", 11),
        ] {
            let expiry =
                CertificateExpiry { shown_to: to.into(), certificate: Some(end), ca: None };
            site.certificates.lock().unwrap().push(expiry);
        }
        site.render(&mut page);
        let shown = redact("/metrics", true, &page).unwrap();
        let (hidden, public): (Vec<_>, Vec<_>) =
            shown.lines().partition(|it| it.contains("hidden"));
        assert_eq!(public, Vec::from_iter(page.lines().filter(|it| !it.contains("M7"))));
        let expected = [
            r#"payswitch_certificate_end_timestamp_seconds{site="1",shown_to="channel hidden"} 9"#,
            r#"payswitch_webhook_stalled{site="1",webhook="hidden"} 1"#,
        ];
        assert_eq!(hidden, expected);
    }
}
