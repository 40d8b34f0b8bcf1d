//! Evaluates the alarms of a site. [`crate::metrics::alarms`] defines them. Prometheus evaluates
//! their conditions from the metrics, and this module evaluates them from the same values.

use crate::api::{RaisedAlarm, SiteState, Status};
use crate::clock;
use crate::engine::output::AlarmKind;
use crate::metrics::alarms::Alarm;
use crate::metrics::reach::{LatencyCause, LinkFault};
use crate::metrics::{Metrics, Reading, backups};
use crate::tls::Audience;
use protocol::code::Code;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Instant;
use switch_base::risk::Rule;

/// A certificate that expires within this time must be replaced.
const EXPIRY_WARNING_MS: i64 = 14 * 24 * 3600 * 1000;
const BACKUP_AGE_MAX_S: u64 = 3600;
const CLOCK_OFFSET_MAX_S: u64 = 2;
/// The largest tolerated replication lag, seconds.
const LAG_MAX_S: u32 = 30;
/// The longest tolerated restore window, seconds.
const WINDOW_AGE_MAX_S: u64 = 2 * 24 * 3600;
/// The fewest attempts from which a channel's approval rate is meaningful.
const ATTEMPTS_MIN: u64 = 50;
/// The fewest payments that polls must find first in an hour. A few overtake a working callback.
const FOUND_BY_POLL_MIN: u64 = 10;
/// The most accounts or merchants that alarms name. The channels' statuses or the log have all.
const ACCOUNTS_MAX: usize = 10;
/// The alarms that are suppressed during a provider's maintenance.
const MAINTENANCE_ALARMS: [Alarm; 4] =
    [Alarm::ChannelDown, Alarm::NotSent, Alarm::ApprovalsFell, Alarm::ChannelFull];

/// The current counters and earlier readings of them.
pub(super) struct Readings<'a> {
    pub(super) now: &'a Reading,
    pub(super) minute_ago: &'a Reading,
    pub(super) five_minutes_ago: &'a Reading,
    pub(super) ten_minutes_ago: &'a Reading,
    pub(super) hour_before: &'a Reading,
}

/// A raised alarm and its text.
pub(crate) struct ActiveAlarm {
    pub(super) alarm: Alarm,
    /// The alarm's message with its labels filled in. It does not change while the alarm is raised.
    pub(super) sentence: String,
    /// Distinguishes alarms with the same message, which may not name an account.
    pub(super) subject: String,
    /// Text that may change while the alarm is raised: a reason or a count.
    pub(super) detail: String,
    /// The values in the sentence.
    pub(super) labels: BTreeMap<String, String>,
}

impl ActiveAlarm {
    pub(crate) fn new(alarm: Alarm, labels: &[(&str, &dyn Display)], detail: String) -> Self {
        let mut sentence = alarm.describe(labels);
        // The label keeps its stable value; only the sentence gets the plain name.
        if let Some((_, shown_to)) = labels.iter().find(|(name, _)| *name == "shown_to") {
            let shown_to = shown_to.to_string();
            sentence = sentence.replace(&shown_to, &Audience::describe(&shown_to));
        }
        let used = labels.iter().filter(|(name, _)| alarm.labels().any(|it| it == *name));
        let labels = used.map(|(name, value)| ((*name).to_owned(), value.to_string())).collect();
        Self { alarm, sentence, subject: String::new(), detail, labels }
    }
}

/// Ends the alarms about payments that operators have since decided. Their counters would keep
/// them raised for ten minutes.
#[derive(Default)]
pub(super) struct DecisionFilter {
    was_waiting: bool,
    /// The counts of [`Self::KINDS`] when the last waiting payment was resolved.
    counts: [u64; 2],
}

impl DecisionFilter {
    const KINDS: [AlarmKind; 2] = [AlarmKind::Integrity, AlarmKind::InDoubtTooLong];

    pub(super) fn clear(&mut self, raised: &mut Vec<ActiveAlarm>, now: &Reading) {
        let is_waiting = raised.iter().any(|it| it.alarm == Alarm::Manual);
        if std::mem::replace(&mut self.was_waiting, is_waiting) && !is_waiting {
            self.counts = Self::KINDS.map(|kind| now.alarms(kind));
        }
        for (kind, count) in Self::KINDS.into_iter().zip(self.counts) {
            raised.retain(|it| it.alarm != Alarm::from(kind) || now.alarms(kind) > count);
        }
    }
}

/// Returns every alarm whose condition holds.
pub(super) fn evaluate(
    status: &Status,
    metrics: &Metrics,
    past: &Readings<'_>,
) -> Vec<ActiveAlarm> {
    let mut all = Vec::new();
    let site = status.site;
    let mut raise = |alarm: Alarm, labels: &[(&str, &dyn Display)], detail: &dyn Display| {
        all.push(ActiveAlarm::new(alarm, labels, detail.to_string()));
    };
    // Only a shard's members know its leader.
    let leaderless = status.shards.iter().filter(|shard| shard.leader == 0 && shard.role != "none");
    let leaderless: Vec<_> = leaderless.map(|shard| shard.shard.to_string()).collect();
    if !leaderless.is_empty() {
        raise(Alarm::ShardWithoutLeader, &[("shard", &leaderless.join(", "))], &"");
    }
    if status.log.disk_full {
        raise(Alarm::DiskFull, &[("site", &site)], &"");
    }
    if status.log.disk_slow {
        raise(Alarm::DiskSlow, &[("site", &site)], &status.log.dir);
    }
    for member in &status.sites {
        if member.disk_hung {
            raise(Alarm::DiskHung, &[("peer", &member.site)], &"");
        }
        if member.lag_s > Some(LAG_MAX_S) {
            raise(Alarm::SiteLagging, &[("peer", &member.site)], &"");
        }
    }
    if metrics.merchants_locked_out.value() > 0 {
        let count = metrics.merchants_locked_out.value();
        raise(Alarm::MerchantsLockedOut, &[("site", &site)], &format_args!("{count} affected"));
    }
    for channel in &status.channels {
        let labels: [(&str, &dyn Display); 2] = [("site", &site), ("channel", &channel.name)];
        let is_unused = metrics.channel(channel.number).is_some_and(|it| it.unused.value() > 0);
        let failing = metrics.channel(channel.number).map_or(0, |it| it.failing_percent());
        if metrics.channel(channel.number).is_some_and(|it| it.blocking.value() > 0) {
            raise(Alarm::ChannelBlocking, &labels, &"");
        }
        if let Some(detail) = failing_account(metrics, channel.number) {
            raise(Alarm::FormerAccountFails, &labels, &detail);
        }
        if !channel.misfit.is_empty() {
            raise(Alarm::ChannelMisfit, &labels, &channel.misfit);
        } else if !channel.up && !is_unused {
            raise(Alarm::ChannelDown, &labels, &"");
        } else if failing > 0 && !is_unused {
            raise(
                Alarm::ChannelDown,
                &labels,
                &format_args!(
                    "{failing}% of recent charges failed or were slow; payments prefer other channels"
                ),
            );
        }
    }
    if !status.ready {
        raise(Alarm::NotReady, &[("site", &site)], &status.reason);
    }
    let mut rejected_accounts = BTreeMap::new();
    for (at, channel) in status.channels.iter().enumerate() {
        let labels: [(&str, &dyn Display); 2] = [("site", &site), ("channel", &channel.name)];
        if let Some(it) = metrics.channel(at as u16 + 1).filter(|it| it.account_missing.value() > 0)
        {
            let accounts = it.missing_accounts.lock().map(|all| all.join(", ")).unwrap_or_default();
            raise(Alarm::AccountMissing, &labels, &accounts);
        }
        if let Some(provider) = metrics.channel(at as u16 + 1).map(|it| &it.provider) {
            for (account, why) in provider.accounts_out() {
                rejected_accounts.entry(account).or_insert((why, &channel.name));
            }
            if provider.trace_overlap.value() > 0 {
                raise(Alarm::TraceOverlap, &labels, &"");
            }
            if provider.on_standby.value() > 0 {
                raise(Alarm::OnStandby, &labels, &"");
            }
        }
        if !channel.rejected_app_secrets.is_empty() {
            raise(Alarm::AppSecretRejected, &labels, &errcodes(&channel.rejected_app_secrets));
        }
        if let Some(load) = channel.load.as_ref().filter(|load| load.full) {
            raise(Alarm::ChannelFull, &labels, &format_args!("limited by {}", load.limit_text()));
        }
        if let Some(why) = past.now.callback_failure(at, past.ten_minutes_ago) {
            let advice = key_advice(&channel.undecryptable_accounts);
            raise(Alarm::NoticesRefused, &labels, &format_args!("{why}{advice}"));
        }
        if let Some(detail) = missing_callbacks(metrics, at, past) {
            raise(Alarm::CallbacksMissing, &labels, &detail);
        }
        if past.now.fails_to_send(at, past.minute_ago) {
            raise(Alarm::NotSent, &labels, &"");
        }
        if approvals_fell(at, past) {
            raise(Alarm::ApprovalsFell, &[("channel", &channel.name)], &"");
        }
    }
    let shed = |reading: &Reading| reading.rejected(Code::Overloaded) + reading.throttles;
    if shed(past.now) > shed(past.minute_ago) {
        raise(Alarm::Overloaded, &[("site", &site)], &"");
    }
    let sum =
        |cert: fn(&crate::api::ShardStatus) -> u64| status.shards.iter().map(cert).sum::<u64>();
    let gauges = status.shards.iter().filter_map(|shard| metrics.shard(shard.shard));
    let overdue = gauges.clone().filter(|shard| shard.backlog_overdue.value() > 0);
    if let Some(age_s) = overdue.map(|shard| shard.backlog_age_s.value()).max() {
        raise(Alarm::BacklogOld, &[], &format_args!("for {age_s} s"));
    }
    for (alarm, count) in [
        (Alarm::Manual, sum(|shard| shard.manual)),
        (Alarm::RefundStuck, gauges.map(|shard| shard.stuck_refunds.value()).sum()),
        (Alarm::EventsGivenUp, sum(|shard| shard.events_given_up)),
    ] {
        if count > 0 {
            raise(alarm, &[], &format_args!("{count} affected"));
        }
    }
    for (alarm, days) in [
        (Alarm::BillDiffers, metrics.bills.differing.value()),
        (Alarm::BillOverdue, metrics.bills.overdue.value()),
    ] {
        if days.count > 0 {
            raise(alarm, &[("site", &site)], &days);
        }
    }
    for webhook in metrics.stalls.webhooks(Instant::now()) {
        raise(Alarm::WebhookStalled, &[("webhook", &webhook)], &"");
    }
    if has_unsubscribed_events(metrics) {
        raise(Alarm::EventsUnsubscribed, &[], &format_args!("at site {site}"));
    }
    let is_recent = |kind| past.now.alarms(kind) > past.ten_minutes_ago.alarms(kind);
    if metrics.limits_reached.value() > 0 || is_recent(AlarmKind::LimitReached) {
        let last = metrics.limit_reached_last.lock().map(|last| last.clone()).unwrap_or_default();
        raise(Alarm::LimitReached, &[], &format_args!("site {site}, {last}"));
    }
    for kind in [
        AlarmKind::InvariantViolated,
        AlarmKind::Integrity,
        AlarmKind::InDoubtTooLong,
        AlarmKind::OrphanSuccess,
        AlarmKind::Conflict,
        AlarmKind::Unverified,
    ] {
        if is_recent(kind) {
            raise(kind.into(), &[], &format_args!("logged at site {site}"));
        }
    }
    let soon_ms = (clock::now().wall_us / 1000) as i64 + EXPIRY_WARNING_MS;
    for cert in &status.certificates {
        let ends = [cert.ends_at_ms, cert.ca_ends_at_ms].into_iter().flatten().min();
        if let Some(ends) = ends.filter(|ends| *ends < soon_ms) {
            let which =
                if cert.ends_at_ms == Some(ends) { cert.file.as_str() } else { "a trusted CA" };
            let expiry = format!("{which} is valid until {}", crate::tls::date(ends / 1000));
            raise(
                Alarm::CertificateEnds,
                &[("site", &site), ("shown_to", &cert.shown_to)],
                &expiry,
            );
        }
    }
    for other in &status.sites {
        let Some(peer) = u8::try_from(other.site).ok().and_then(|it| metrics.peer(it)) else {
            continue;
        };
        if let set @ 1.. = peer.differing_settings.value() {
            let names = super::drift::names(set);
            raise(Alarm::SettingsDiffer, &[("site", &site), ("peer", &other.site)], &names);
        }
        let cause = LatencyCause::ALL.get(peer.latency_cause.value() as usize);
        for (alarm, gauge, detail) in [
            (Alarm::SecondCluster, &peer.second_cluster, ""),
            (Alarm::SiteFlapping, &peer.flapping, ""),
            (Alarm::PeerTooFar, &peer.too_far, cause.map_or("", |it| it.text())),
        ] {
            if gauge.value() == 1 {
                raise(alarm, &[("site", &site), ("peer", &other.site)], &detail);
            }
        }
    }
    if metrics.restore_window_age_s.value() > WINDOW_AGE_MAX_S {
        let windows = status.restore.iter().flat_map(|restore| &restore.windows);
        let channels: Vec<_> = windows.map(|it| format!("channel {}", it.channel)).collect();
        raise(Alarm::RestoreUnfinished, &[], &channels.join(", "));
    }
    if let count @ 1.. = metrics.unclaimed_charges.value() {
        raise(Alarm::UnclaimedCharges, &[], &format_args!("{count} affected"));
    }
    if let Some(why) = metrics.books.stopped() {
        raise(Alarm::BooksStopped, &[("site", &site)], &why);
    }
    for (alarm, is_raised) in [
        (Alarm::ReloadRefused, past.now.reloads_rejected > past.ten_minutes_ago.reloads_rejected),
        (Alarm::HistoryDamaged, metrics.history_damaged.value() > 0),
        (Alarm::CheckpointDamaged, metrics.checkpoints_damaged.value() > 0),
        (Alarm::BackupOld, metrics.backup_age_s.value() > BACKUP_AGE_MAX_S),
        (Alarm::BackupLagging, metrics.backup_lag_s.value() > backups::LAG_MAX_S),
        (Alarm::BackupStalled, metrics.backup_lag_s.value() > backups::STALLED_S),
        (Alarm::BackupLost, metrics.backup_lost.value() > 0),
        (Alarm::HistoryIncomplete, metrics.history_incomplete.value() > 0),
        (Alarm::BooksShortOfDisk, metrics.books.short_of_disk.value() > 0),
        (Alarm::BooksBehind, metrics.books.is_behind()),
        (Alarm::BooksLost, metrics.books.lost.value() > 0),
        (Alarm::NoGateways, metrics.gateways_missing.value() > 0),
        (Alarm::RedundancyReduced, metrics.sites_without_vote.value() > 0),
        (Alarm::NoPayments, payments_stopped(past)),
        (Alarm::ClockOff, clock_is_off(status, metrics)),
        (
            Alarm::CheckpointFails,
            past.now.checkpoint_failures > past.ten_minutes_ago.checkpoint_failures,
        ),
    ] {
        if is_raised {
            raise(alarm, &[("site", &site)], &"");
        }
    }
    for channel in status.channels.iter().filter(|it| it.in_maintenance) {
        all.retain(|it| {
            !MAINTENANCE_ALARMS.contains(&it.alarm)
                || it.labels.get("channel") != Some(&channel.name)
        });
    }
    all.extend(rejected_accounts.into_iter().map(|(account, (why, channel))| {
        let detail = format!("{account}: {why}, at channel {channel} of site {site}");
        ActiveAlarm { subject: account, ..ActiveAlarm::new(Alarm::AccountOut, &[], detail) }
    }));
    all.extend(peer_alarms(status));
    all.extend(risk_alarms(metrics, past));
    all.retain(|it| metrics.non_member.value() == 0 || !it.alarm.is_only_for_members());
    all
}

/// Keeps the newest alarms about accounts, so that old ones never hide a new one.
pub(super) fn limit_accounts(alarms: &mut Vec<RaisedAlarm>) {
    let is_out = |it: &RaisedAlarm| it.name == Alarm::AccountOut.row().name;
    let Some(first) = alarms.iter().position(is_out) else { return };
    let count = alarms[first..].iter().take_while(|it| is_out(it)).count();
    alarms[first..first + count].sort_by_key(|it| std::cmp::Reverse(it.since_ms));
    if count > ACCOUNTS_MAX {
        alarms.drain(first + ACCOUNTS_MAX..first + count);
        let (last, more) = (&mut alarms[first + ACCOUNTS_MAX - 1], more_suffix(count));
        last.text += &more;
        last.detail += &more;
    }
}

/// Returns a suffix that counts the accounts left out.
fn more_suffix(count: usize) -> String {
    match count.saturating_sub(ACCOUNTS_MAX) {
        0 => String::new(),
        rest => format!("; and {rest} more"),
    }
}

/// Names the accounts whose callbacks cannot be decrypted.
fn key_advice(accounts: &[String]) -> String {
    match accounts[..accounts.len().min(ACCOUNTS_MAX)].join(", ").as_str() {
        "" => String::new(),
        named => format!("; check the API v3 key of {named}{}", more_suffix(accounts.len())),
    }
}

/// Names the accounts whose AppSecrets are rejected.
fn errcodes(accounts: &BTreeMap<String, i64>) -> String {
    let named =
        accounts.iter().take(ACCOUNTS_MAX).map(|(id, code)| format!("{id} (errcode {code})"));
    Vec::from_iter(named).join(", ") + &more_suffix(accounts.len())
}

/// Describes the first former account that blocks payments at a channel.
fn failing_account(metrics: &Metrics, channel: u16) -> Option<String> {
    let all = metrics.channel(channel)?.failing_accounts.lock().ok()?;
    let (account, mch_id) = all.first_key_value()?;
    let more = if all.len() > 1 { format!("; and {} more", all.len() - 1) } else { String::new() };
    let advice = super::restore::period_advice(account);
    Some(format!("{mch_id}, account {account}. If it is mistyped or closed, {advice}{more}"))
}

/// The alarms about other sites and this site's connections to them.
fn peer_alarms(status: &Status) -> Vec<ActiveAlarm> {
    let (own, mut all) = (status.reach.iter().find(|row| row.site == status.site), Vec::new());
    for other in &status.sites {
        let link = own.and_then(|own| own.links.iter().find(|link| link.to == other.site));
        let cause = link.and_then(|link| link.cause.as_deref());
        let fault = LinkFault::ALL.into_iter().find(|fault| Some(fault.name()) == cause);
        let alarm = match fault {
            Some(LinkFault::TcpBlocked | LinkFault::PacketLoss) => Alarm::LinkDegraded,
            Some(_) => Alarm::LinkDown,
            None if other.state == SiteState::Unreachable => Alarm::SiteAway,
            None => continue,
        };
        let cause = fault.map_or("", LinkFault::text);
        let labels: [(&str, &dyn Display); 3] =
            [("site", &status.site), ("peer", &other.site), ("cause", &cause)];
        let detail =
            link.and_then(|link| link.via).map(|via| format!("site {via} relays the traffic"));
        all.push(ActiveAlarm::new(alarm, &labels, detail.unwrap_or_default()));
    }
    all
}

/// The alarms of the risk rules, each with the details of its latest finding.
fn risk_alarms(metrics: &Metrics, past: &Readings<'_>) -> Vec<ActiveAlarm> {
    let (risk, mut all) = (&metrics.risk, Vec::new());
    let mut raise = |alarm: Alarm, rule: &str, last: String, count: u64| {
        let detail = match count {
            0 => return,
            1 => last,
            _ => format!("{last}; and {} more", count - 1),
        };
        all.push(ActiveAlarm::new(alarm, &[("rule", &rule)], detail));
    };
    raise(Alarm::MerchantFrozen, "", risk.frozen_last.value(), risk.frozen.value());
    for rule in Rule::ALL {
        let [now, then] = [past.now, past.ten_minutes_ago].map(|it| it.risks[rule as usize]);
        raise(Alarm::RiskFound, rule.name(), risk.alarmed_last(rule), now.saturating_sub(then));
    }
    all
}

/// Whether the host's clock has jumped, or differs from that of every other site or from that of a
/// provider.
fn clock_is_off(status: &Status, metrics: &Metrics) -> bool {
    let peers = status.sites.iter().filter_map(|other| metrics.peer(other.site.try_into().ok()?));
    let offsets = peers.filter(|peer| peer.up.value() == 1).map(|peer| peer.clock_offset_s.value());
    let mut channels = (1..=status.channels.len() as u16).filter_map(|at| metrics.channel(at));
    metrics.clock_offset_s.value().max(offsets.min().unwrap_or(0)) > CLOCK_OFFSET_MAX_S
        || channels.any(|channel| channel.clock_off.value() > 0)
}

fn has_unsubscribed_events(metrics: &Metrics) -> bool {
    let mut shards = (0..).map_while(|shard| metrics.shard(shard));
    shards.any(|shard| shard.events_unsubscribed.value() > 0)
        || metrics.stalls.uncovered(Instant::now())
}

fn payments_stopped(past: &Readings<'_>) -> bool {
    let payments = past.now.payments;
    payments == past.five_minutes_ago.payments && (1..payments).contains(&past.hour_before.payments)
}

/// Describes a channel (by index) at which polls find more payments first than callbacks do.
/// Refreshes count for neither, because callers send them just as the payer has paid.
fn missing_callbacks(metrics: &Metrics, channel: usize, past: &Readings<'_>) -> Option<String> {
    let is_expected = metrics.channels().get(channel)?.expects_callbacks.value() > 0;
    let [callback, poll, _refresh] = past.now.found_by(channel, past.hour_before);
    (is_expected && poll >= FOUND_BY_POLL_MIN && poll > callback)
        .then(|| format!("polls found {poll} payments first, and callbacks {callback}"))
}

/// Whether a channel's approval rate is at most half of its rate in the hour before.
fn approvals_fell(channel: usize, past: &Readings<'_>) -> bool {
    let (approved, ended) = past.now.approved(channel, past.five_minutes_ago);
    let (approved_before, ended_before) = past.five_minutes_ago.approved(channel, past.hour_before);
    ended >= ATTEMPTS_MIN
        && approved_before > 0
        && 2 * approved * ended_before <= approved_before * ended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{ChannelStatus, SiteStatus};
    use protocol::id::ShortText;
    use protocol::message::Stalled;

    #[test]
    fn payments_are_missed_only_where_there_were_some() {
        let stopped = |counts: [u64; 3]| {
            let none = || Metrics::sized(1, 1, []).read();
            let [hour_before, ago, now] = &counts.map(|payments| {
                let mut reading = none();
                reading.payments = payments;
                reading
            });
            payments_stopped(&Readings {
                now,
                minute_ago: ago,
                five_minutes_ago: ago,
                ten_minutes_ago: ago,
                hour_before,
            })
        };
        assert_eq!(
            [[5, 9, 9], [5, 9, 10], [9, 9, 9], [0, 9, 9]].map(stopped),
            [true, false, false, false]
        );
    }

    #[test]
    fn events_that_wait_raise_alarms_and_a_stalled_webhook_is_named() {
        let sentences = |cause: &dyn Fn(&Metrics)| -> Vec<_> {
            let metrics = Metrics::sized(1, 2, []);
            cause(&metrics);
            let (status, now) = (Status { ready: true, ..Status::default() }, &metrics.read());
            let past = Readings {
                now,
                minute_ago: now,
                five_minutes_ago: now,
                ten_minutes_ago: now,
                hour_before: now,
            };
            evaluate(&status, &metrics, &past).into_iter().map(|raised| raised.sentence).collect()
        };
        let later = Instant::now() + std::time::Duration::from_secs(3_600);
        let reported = |report| sentences(&|metrics| metrics.stalls.record(&report, later));
        assert_eq!(
            reported(Stalled::new(ShortText::new(b"shop"), false)),
            ["deliveries to webhook shop have been failing for 5 minutes"]
        );
        let unsubscribed = [Alarm::EventsUnsubscribed.describe(&[])];
        assert_eq!(reported(Stalled::new(None, true)), unsubscribed);
        assert_eq!(sentences(&|it| it.shard(1).unwrap().events_unsubscribed.set(1)), unsubscribed);
    }

    #[test]
    fn a_peers_differing_settings_and_the_cause_of_its_latency_are_named() {
        let metrics = Metrics::sized(1, 1, []);
        metrics.grow_peers(2);
        metrics.peer(2).unwrap().differing_settings.set(0b11);
        metrics.peer(2).unwrap().too_far.set(1);
        metrics.peer(2).unwrap().latency_cause.set(LatencyCause::BusySite as u64);
        let (peer, now) = (SiteStatus { site: 2, ..SiteStatus::default() }, &metrics.read());
        let status = Status { site: 1, ready: true, sites: vec![peer], ..Status::default() };
        let past = Readings {
            now,
            minute_ago: now,
            five_minutes_ago: now,
            ten_minutes_ago: now,
            hour_before: now,
        };
        let all = evaluate(&status, &metrics, &past);
        assert_eq!((all[0].alarm, &*all[0].detail), (Alarm::SettingsDiffer, "routes, tokens"));
        let far = all.iter().find(|it| it.alarm == Alarm::PeerTooFar).unwrap();
        assert_eq!(far.detail, LatencyCause::BusySite.text());
    }

    #[test]
    fn a_lag_raises_an_alarm_above_the_limit_of_its_alert() {
        let metrics = Metrics::sized(1, 1, []);
        let site = |(site, lag_s)| SiteStatus { site, lag_s, ..SiteStatus::default() };
        let sites = (1..).zip([None, Some(LAG_MAX_S), Some(LAG_MAX_S + 1)]).map(site).collect();
        let (status, now) = (Status { ready: true, sites, ..Status::default() }, &metrics.read());
        let past = Readings {
            now,
            minute_ago: now,
            five_minutes_ago: now,
            ten_minutes_ago: now,
            hour_before: now,
        };
        let all =
            Vec::from_iter(evaluate(&status, &metrics, &past).into_iter().map(|it| it.sentence));
        assert_eq!(all, [Alarm::SiteLagging.describe(&[("peer", &3)])]);
        assert!(Alarm::SiteLagging.row().condition.ends_with(&format!("> {LAG_MAX_S}")));
    }

    #[test]
    fn the_last_decision_ends_the_alarm_until_the_next_case() {
        let (metrics, mut decided) = (Metrics::sized(1, 1, []), DecisionFilter::default());
        let mut stays = |new_cases, others: &[Alarm]| {
            metrics.alarm(AlarmKind::Integrity).add(new_cases);
            let raise = |alarm| ActiveAlarm::new(alarm, &[], String::new());
            let mut all =
                Vec::from_iter(others.iter().copied().chain([Alarm::Integrity]).map(raise));
            decided.clear(&mut all, &metrics.read());
            all.len() > others.len()
        };
        assert!(stays(1, &[]), "not every case needs a decision");
        assert!(stays(1, &[Alarm::Manual]));
        assert!(!stays(0, &[]));
        assert!(stays(1, &[]));
    }

    #[test]
    fn failing_callbacks_name_their_accounts_even_among_those_of_strangers() {
        use crate::channel::Unverified::{Undecryptable, Unsigned};
        let metrics = Metrics::sized(1, 1, ["wallet".to_owned()]);
        let (then, provider) = (&metrics.read(), &metrics.channel(1).unwrap().provider);
        [Unsigned, Unsigned, Undecryptable]
            .into_iter()
            .for_each(|it| provider.count_bad_callback(it));
        let undecryptable_accounts = vec!["19".into(), "20".into()];
        let channel = ChannelStatus { up: true, undecryptable_accounts, ..Default::default() };
        let status = Status { ready: true, channels: vec![channel], ..Status::default() };
        let past = Readings {
            now: &metrics.read(),
            minute_ago: then,
            five_minutes_ago: then,
            ten_minutes_ago: then,
            hour_before: then,
        };
        let detail = &evaluate(&status, &metrics, &past)[0].detail;
        assert_eq!(detail, "it is not signed; check the API v3 key of 19, 20");
    }

    #[test]
    fn callbacks_are_missing_if_expected_and_polls_find_most_payments_first() {
        let is_raised = |expects: bool, found| {
            let metrics = Metrics::sized(1, 1, ["wallet".to_owned()]);
            metrics.channel(1).unwrap().expects_callbacks.set(expects.into());
            metrics.count_found(1, [1_000, 0, 0]);
            let hour_before = &metrics.read();
            metrics.count_found(1, found);
            let (channel, now) = (ChannelStatus::default(), &metrics.read());
            let status = Status { channels: vec![channel], ..Status::default() };
            let past = Readings {
                now,
                minute_ago: now,
                five_minutes_ago: now,
                ten_minutes_ago: now,
                hour_before,
            };
            evaluate(&status, &metrics, &past).iter().any(|it| it.alarm == Alarm::CallbacksMissing)
        };
        assert!(is_raised(true, [9, 10, 50]));
        assert!(!is_raised(true, [10, 10, 50]), "not most of them");
        assert!(!is_raised(true, [0, 9, 50]), "too few");
        assert!(!is_raised(false, [0, 10, 0]));
        let condition = Alarm::CallbacksMissing.row().condition;
        assert!(condition.contains(&format!(">= {FOUND_BY_POLL_MIN})")));
    }

    #[test]
    fn maintenance_silences_only_its_own_channel() {
        let metrics = Metrics::sized(1, 1, ["planned", "other"].map(str::to_owned));
        let then = &metrics.read();
        metrics.channels().iter().for_each(|it| it.not_sent.add(20));
        let channels = [("planned", true), ("other", false)].map(|(name, in_maintenance)| {
            ChannelStatus { name: name.into(), in_maintenance, ..Default::default() }
        });
        let status = Status { ready: true, channels: channels.into(), ..Status::default() };
        let past = Readings {
            now: &metrics.read(),
            minute_ago: then,
            five_minutes_ago: then,
            ten_minutes_ago: then,
            hour_before: then,
        };
        let all = evaluate(&status, &metrics, &past);
        let all = Vec::from_iter(all.iter().map(|it| (it.alarm, it.labels["channel"].as_str())));
        assert_eq!(all, [(Alarm::ChannelDown, "other"), (Alarm::NotSent, "other")]);
    }

    #[test]
    fn a_full_channel_s_alarm_suggests_the_budget_once_the_limit_is_tight() {
        let metrics = Metrics::sized(1, 1, ["wallet".to_owned()]);
        let now = &metrics.read();
        let past = Readings {
            now,
            minute_ago: now,
            five_minutes_ago: now,
            ten_minutes_ago: now,
            hour_before: now,
        };
        for provider_queues in [false, true] {
            let load = Some(crate::api::LoadStatus {
                full: true,
                provider_per_second: Some(20),
                provider_queues,
                ..Default::default()
            });
            let channel = ChannelStatus { up: true, load, ..Default::default() };
            let status = Status { ready: true, channels: vec![channel], ..Status::default() };
            let detail = &evaluate(&status, &metrics, &past)[0].detail;
            assert!(detail.contains("payswitch itself") && detail.contains("queue_budget_ms"));
            assert_eq!(detail.contains("consider setting"), provider_queues, "{detail}");
        }
    }

    #[test]
    fn old_rejected_accounts_do_not_hide_a_new_one() {
        let raise =
            |alarm, at: u64| ActiveAlarm::new(alarm, &[], format!("account {at}")).since(at);
        let mut all = vec![raise(Alarm::Manual, 0)];
        all.extend((1..=12).map(|at| raise(Alarm::AccountOut, at)));
        all.push(raise(Alarm::BillOverdue, 99));
        limit_accounts(&mut all);
        let times = Vec::from_iter(all.iter().map(|it| it.since_ms));
        assert_eq!(times, [0, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 99]);
        assert!(all[10].text.ends_with("account 3; and 2 more"), "{}", all[10].text);
    }

    #[test]
    fn counters_raise_alarms_for_a_while() {
        let metrics = Metrics::sized(1, 1, ["wallet".to_owned()]);
        let channel = ChannelStatus { name: "wallet".into(), up: true, ..Default::default() };
        let status = Status { ready: true, channels: vec![channel], ..Status::default() };
        let hour_before = metrics.read();
        metrics.count_outcomes(1, [900, 100, 0]);
        let before = metrics.read();
        let names = || -> Vec<_> {
            let now = metrics.read();
            let past = Readings {
                now: &now,
                minute_ago: &before,
                five_minutes_ago: &before,
                ten_minutes_ago: &before,
                hour_before: &hour_before,
            };
            evaluate(&status, &metrics, &past).into_iter().map(|raised| raised.alarm).collect()
        };
        assert_eq!(names(), []);
        metrics.count_outcomes(1, [40, 0, 9]);
        assert_eq!(names(), [], "too few to judge by");
        metrics.count_outcomes(1, [0, 39, 0]);
        assert_eq!(names(), [], "more than half");
        metrics.count_outcomes(1, [0, 1, 0]);
        assert_eq!(names(), [Alarm::ApprovalsFell], "40 of 89, after 900 of 1000");
        metrics.alarm(AlarmKind::Integrity).add(1);
        assert_eq!(names(), [Alarm::ApprovalsFell, Alarm::Integrity]);
        metrics.channel(1).unwrap().responses.add(20);
        metrics.channel(1).unwrap().not_sent.add(20);
        assert_eq!(names().len(), 2, "half of them were sent");
        metrics.channel(1).unwrap().not_sent.add(1);
        assert_eq!(names(), [Alarm::NotSent, Alarm::ApprovalsFell, Alarm::Integrity]);
        metrics.channel(1).unwrap().account_missing.set(1);
        assert_eq!(names()[..2], [Alarm::AccountMissing, Alarm::NotSent]);
        metrics.channel(1).unwrap().clock_off.set(1);
        assert_eq!(names().last(), Some(&Alarm::ClockOff));
        let (provider, before) = (&metrics.channel(1).unwrap().provider, names());
        provider.set_accounts([("19".into(), "revoked".into())].into(), Vec::new());
        provider.on_standby.set(1);
        provider.count_bad_callback(crate::channel::Unverified::Undecryptable);
        let new: Vec<_> = names().into_iter().filter(|it| !before.contains(it)).collect();
        assert_eq!(new, [Alarm::OnStandby, Alarm::NoticesRefused, Alarm::AccountOut]);
    }
}
