//! `payswitch admin status`: the state of each site, the alarms, then the figures.

pub(super) mod summary;

use super::certificate::certificates;
use super::show::{table, time};
use crate::admin::api::{
    BooksStatus, ChannelStatus, MerchantLoad, RaisedAlarm, ShardStatus, SiteState, SiteStatus,
    Status,
};
use crate::engine::{RECOVERY, RESTORE};
use crate::metrics::alarms::{Severity, runbook_entry};
use std::fmt::Write as _;

/// Formats a site's status as text.
pub(super) fn text(status: &Status) -> String {
    let mut text: String =
        status.sites.iter().map(|site| site_line(site, &status.shards)).collect();
    text += &format!("\n{}\n{}", alarms(status), restore_steps(status));
    text + &limited_merchants(status)
        + &lags(status)
        + &super::reach::text(status)
        + &figures(status)
}

/// Formats the replication lags. Empty for a single site.
fn lags(status: &Status) -> String {
    if status.sites.iter().all(|site| site.lag_s.is_none()) {
        return String::new();
    }
    let members = status.sites.iter().filter(|site| site.state != SiteState::NoMember);
    let lags = members.map(|SiteStatus { site, lag_s, .. }| match lag_s {
        Some(lag_s) => format!("{lag_s} s at site {site}"),
        None => format!("unknown at site {site}"),
    });
    format!("replication lag: {}\n\n", Vec::from_iter(lags).join(", "))
}

fn limited_merchants(status: &Status) -> String {
    if status.limited_merchants.is_empty() {
        return String::new();
    }
    let mut text =
        "Merchants that keep hitting a limit (change it with `payswitch admin limit set`):\n"
            .to_owned();
    for it in &status.limited_merchants {
        let _ = writeln!(text, "  {}: {}, last at {}", it.mch, it.limit, time(it.at_ms));
    }
    text + "\n"
}

fn site_line(site: &SiteStatus, shards: &[ShardStatus]) -> String {
    let state = match (site.state, site.unreachable_since_ms) {
        _ if site.disk_hung => "disk hangs".to_owned(),
        (SiteState::Serves, _) => "up".to_owned(),
        (SiteState::Drained, _) => "drained".to_owned(),
        (SiteState::Witness, _) => "up, witness (votes but never leads)".to_owned(),
        (SiteState::NoMember, _) => "not a cluster member".to_owned(),
        (SiteState::Unreachable, Some(since_ms)) => format!("unreachable since {}", time(since_ms)),
        (SiteState::Unreachable, None) => "unreachable since this site started".to_owned(),
    };
    let leads = match site.leads {
        0 => String::new(),
        1 => ", leads 1 shard".to_owned(),
        leads => format!(", leads {leads} shards"),
    };
    let votes = match shards.iter().filter(|it| it.learners.contains(&site.site)).count() {
        0 => String::new(),
        count if count == shards.len() => ", no vote".to_owned(),
        count => format!(", no vote in {count} of {} shards", shards.len()),
    };
    format!("site {}: {state}{leads}{votes}\n", site.site)
}

fn alarms(status: &Status) -> String {
    if status.alarms.is_empty() {
        return "No active alarms.\n".to_owned();
    }
    let mut alarms = Vec::from_iter(&status.alarms);
    // Alarms arrive grouped by site. Show the urgent ones first.
    alarms.sort_by_key(|alarm| alarm.severity != Severity::Page.name());
    let head = "Active alarms (page: act now; ticket: next working day):\n";
    alarms.into_iter().fold(head.to_owned(), |text, it| text + &alarm(it))
}

fn alarm(RaisedAlarm { name, severity, text, since_ms, command, .. }: &RaisedAlarm) -> String {
    let facts =
        [("since:", time(*since_ms)), ("run:", command.clone()), ("runbook:", runbook_entry(name))];
    let facts = facts.map(|(label, value)| format!("    {label:<8} {value}\n"));
    format!("  [{severity}] {name}: {text}\n{}", facts.concat())
}

fn restore_steps(status: &Status) -> String {
    let mut steps = status.restore.as_ref().map(super::restore::next_steps).unwrap_or_default();
    if steps.is_empty() {
        steps.extend(unreleased(status));
    }
    if steps.is_empty() {
        return String::new();
    }
    format!("Action needed to finish the restore:\n  {}\n\n", steps.join("\n  "))
}

/// The steps that end the drains of a recovery that opened no window.
fn unreleased(status: &Status) -> impl Iterator<Item = String> {
    status.channels.iter().filter_map(|channel| {
        let id = channel.number;
        let command = match channel.drained.as_ref()?.operator.as_str() {
            RESTORE => "restore resume".to_owned(),
            RECOVERY => format!("channel undrain {id}"),
            _ => return None,
        };
        Some(format!(
            "channel {id} is paused since the restore. Reconcile first \
             (docs/reference/restore-window.md#a-recovery-without-a-window), then: \
             payswitch admin {command}"
        ))
    })
}

fn figures(status: &Status) -> String {
    let ready =
        if status.ready { "ready".to_owned() } else { format!("not ready: {}", status.reason) };
    let log = &status.log;
    let fsync = |value: Option<u64>| value.map_or("-".to_owned(), |us| us.to_string());
    let mut text = format!(
        "site {} ({ready}), version {}, up {} s, {} connections, {} requests in flight\n\
         log: {}, {} segments, {} MiB, {} MiB free, fsync p50 {} us, p99 {} us\n",
        status.site,
        status.version,
        status.uptime_s,
        status.connections,
        status.in_flight,
        log.backend,
        log.segments,
        log.bytes >> 20,
        log.disk_free_bytes >> 20,
        fsync(log.fsync_us_p50),
        fsync(log.fsync_us_p99),
    );
    text.extend(status.books.as_ref().map(books));
    text.extend(status.risk.as_ref().map(super::risk::status_line));
    text.extend(lost_messages(status).into_iter().chain(http_shed(status)));
    if let Some(namespace) = &status.namespace {
        let _ = writeln!(text, "namespace of provider IDs: {namespace}");
    }
    let _ = writeln!(text, "{}", status.level.text);
    let head = [
        "shard",
        "role",
        "leader",
        "term",
        "commit",
        "applied",
        "payments",
        "open",
        "in_doubt",
        "manual",
        "events_queued",
        "oldest_event_s",
        "events_abandoned",
        "unpaid",
        "delayed",
    ];
    let rows: Vec<_> = status.shards.iter().map(shard_row).collect();
    let head = format!("\n{}\n", table(&head, &rows));
    text += &head;
    let head = ["channel", "name", "state", "in_flight", "requests", "responses", "no_response"];
    let rows: Vec<_> = status
        .channels
        .iter()
        .map(|channel| {
            let up = if channel.up { "up" } else { "down" };
            let counts = [channel.in_flight, channel.sent, channel.responses, channel.no_response];
            let mut row = vec![channel.number.to_string(), channel.name.clone(), up.to_owned()];
            row.extend(counts.map(|count| count.to_string()));
            row
        })
        .collect();
    text += &table(&head, &rows);
    text.extend(status.channels.iter().filter_map(load));
    text.extend(status.channels.iter().flat_map(key_notes));
    text.extend(
        status
            .channels
            .iter()
            .filter_map(|it| Some(it.breakers.as_ref()?.text(it.number, usize::MAX))),
    );
    text + &super::maintenance::windows(status)
        + &routes(status)
        + &certificates(&status.certificates)
}

fn key_notes(channel: &ChannelStatus) -> Vec<String> {
    let rejected_secrets = Vec::from_iter(channel.rejected_app_secrets.keys().cloned());
    let lists = [
        ("are out", &channel.accounts_out),
        ("cannot decrypt their callbacks", &channel.undecryptable_accounts),
        ("have a rejected AppSecret", &rejected_secrets),
    ];
    let lists = lists.into_iter().filter(|(_, ids)| !ids.is_empty());
    let lists = lists.map(|(what, ids)| format!("accounts that {what}: {}", ids.join(", ")));
    let notes = channel.key_notes.iter().map(|note| format!("account {note}"));
    lists.chain(notes).map(|line| format!("channel {}, {line}\n", channel.number)).collect()
}

fn lost_messages(&Status { messages_lost: lost, .. }: &Status) -> Option<String> {
    (lost > 0)
        .then(|| format!("log messages: {lost} dropped; check the log collector and its disk\n"))
}

fn http_shed(&Status { http_shed: shed, .. }: &Status) -> Option<String> {
    (shed > 0)
        .then(|| format!("HTTP API server: {shed} payments shed; check its CPU and threads\n"))
}

/// How full a channel in use is, what limits it, and who uses it.
fn load(ChannelStatus { number: id, load, .. }: &ChannelStatus) -> Option<String> {
    let load = load.as_ref().filter(|it| it.full || it.percent > 0 || it.is_throttled())?;
    let mut text = match load.full {
        true => format!("channel {id} is full, limited by {}\n", load.limit_text()),
        false => {
            format!("channel {id} uses {}% of its limit on {}\n", load.percent, load.limit_text())
        }
    };
    for quota in &load.quotas {
        let _ = writeln!(text, "  account {}: quota {}/s", quota.account, quota.per_second);
    }
    for account in &load.suspended_quotas {
        let _ = writeln!(text, "  account {account}: quota suspended; throttling is random");
    }
    for MerchantLoad { mch, requested, admitted } in &load.merchants {
        let _ = writeln!(text, "  merchant {mch}: {requested}/s requested, {admitted}/s admitted");
    }
    Some(text)
}

fn books(books: &BooksStatus) -> String {
    let state = match books.state.as_str() {
        "stopped" => format!("stopped ({})", books.problem),
        "filling" => format!("backfilling {} shards", books.filling),
        state => state.replace('_', " "),
    };
    let as_of = books.as_of.map(|ms| format!(", complete up to {}", time(ms))).unwrap_or_default();
    format!("books: {state}{as_of}, {} records since startup\n", books.lines)
}

/// The drained channels, the digest of the routes, and what a reload could not change.
fn routes(status: &Status) -> String {
    let mut text = String::new();
    for channel in &status.channels {
        if let Some(drain) = channel.drained.as_ref().filter(|it| it.until_ms.is_none()) {
            let (id, operator, since) = (channel.number, &drain.operator, time(drain.since_ms));
            let state =
                if operator == RECOVERY { "held (no charges, no refunds)" } else { "drained" };
            let _ = writeln!(text, "channel {id} is {state}, by {operator} since {since}");
        }
    }
    let routes = &status.routes;
    let _ = writeln!(text, "routes: digest {}", routes.digest);
    if !routes.wait_for_restart.is_empty() {
        let _ = writeln!(text, "restart needed to apply: {}", routes.wait_for_restart.join(", "));
    }
    text
}

fn shard_row(shard: &ShardStatus) -> Vec<String> {
    let mut row = vec![shard.shard.to_string(), shard.role.clone(), shard.leader.to_string()];
    let numbers = [
        shard.term,
        shard.commit,
        shard.applied,
        shard.orders,
        shard.open,
        shard.in_doubt.saturating_sub(shard.unpaid),
        shard.manual,
        shard.events,
        shard.events_age_s,
        shard.events_given_up,
        shard.unpaid.saturating_sub(shard.delayed),
        shard.delayed,
    ];
    row.extend(numbers.map(|number| number.to_string()));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::api::DrainStatus;

    fn site(
        site: u16,
        state: SiteState,
        unreachable_since_ms: Option<u64>,
        leads: u64,
    ) -> SiteStatus {
        SiteStatus { site, state, unreachable_since_ms, leads, ..SiteStatus::default() }
    }

    #[test]
    fn channels_wait_for_their_release_after_a_restore_but_not_after_a_drain() {
        let steps = [(RESTORE, "restore resume"), (RECOVERY, "channel undrain 4"), ("alice", "")];
        for (operator, step) in steps {
            let drained = Some(DrainStatus { operator: operator.into(), ..Default::default() });
            let channels = vec![ChannelStatus { number: 4, drained, ..Default::default() }];
            let shown = text(&Status { channels, ..Status::default() });
            assert_eq!(shown.contains("Action needed"), !step.is_empty(), "{shown}");
            assert!(shown.contains(step), "{shown}");
        }
    }

    #[test]
    fn status_begins_with_the_sites_and_the_most_urgent_alarm() {
        let shard =
            ShardStatus { role: "leader".into(), in_doubt: 41, manual: 2, ..Default::default() };
        let raised = |name: &str, severity: &str| RaisedAlarm {
            name: name.into(),
            severity: severity.into(),
            text: "a problem".into(),
            command: "df -h".into(),
            ..RaisedAlarm::default()
        };
        let mut status = Status {
            site: 1,
            ready: true,
            sites: vec![
                site(1, SiteState::Serves, None, 12),
                site(2, SiteState::Drained, None, 0),
                site(3, SiteState::Unreachable, Some(1_766_437_200_000), 0),
            ],
            shards: vec![ShardStatus { shard: 7, ..shard }],
            alarms: vec![raised("Manual", "ticket"), raised("DiskFull", "page")],
            ..Status::default()
        };
        let shown = text(&status);
        let lines: Vec<_> = shown.lines().collect();
        assert_eq!(lines[..2], ["site 1: up, leads 12 shards", "site 2: drained"]);
        assert!(lines[2].starts_with("site 3: unreachable since 2025-12-2"), "{shown}");
        assert!(lines[4].starts_with("Active alarms"), "{shown}");
        assert_eq!(lines[5], "  [page] DiskFull: a problem");
        assert_eq!(lines[7], "    run:     df -h");
        assert_eq!(lines[8], "    runbook: /usr/share/doc/payswitch/RUNBOOK.md#disk-full");
        assert_eq!(lines[9], "  [ticket] Manual: a problem");
        let row = shown.lines().find(|line| line.contains("leader ") && line.contains("41"));
        assert!(row.is_some_and(|row| row.trim_start().starts_with('7')), "{shown}");

        status.alarms.clear();
        assert_eq!(text(&status).lines().nth(4), Some("No active alarms."));
    }
}
