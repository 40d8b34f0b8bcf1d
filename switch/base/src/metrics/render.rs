//! A site's page of metrics: the exported fields, and the metrics that are computed at a scrape.

use super::bills::BillMetrics;
use super::books::BooksMetrics;
use super::page::{Page, by, counter, flag, gauge, one};
use super::provider::lock;
use super::reach::LinkFault;
use super::risk::RiskMetrics;
use super::{ChannelMetrics, Counter, Metrics, PeerMetrics, ShardMetrics};
use crate::channel::Unverified;
use crate::engine::output::AlarmKind;
use crate::risk::{Mode, Rule};
use protocol::code::{Code, OrderState, RefundState};
use std::path::Path;
use std::time::Instant;

const ALARMS: [(AlarmKind, &str); 9] = [
    (AlarmKind::InDoubtTooLong, "in_doubt_too_long"),
    (AlarmKind::Manual, "manual"),
    (AlarmKind::Integrity, "integrity"),
    (AlarmKind::OrphanSuccess, "orphan_success"),
    (AlarmKind::Conflict, "conflict"),
    (AlarmKind::Unverified, "unverified"),
    (AlarmKind::EventsGivenUp, "events_given_up"),
    (AlarmKind::LimitReached, "limit_reached"),
    (AlarmKind::InvariantViolated, "invariant_violated"),
];

impl Metrics {
    /// Appends all metrics as Prometheus text.
    pub fn render(&self, out: &mut String) {
        let page = &mut Page::new("payswitch", Some(self.site));
        Self::export(page, &one(self));
        BillMetrics::export(page, &one(&self.bills));
        ShardMetrics::export(page, &by("shard", self.shards.iter().enumerate()));
        self.add_responses(page);
        self.add_cpu_times(page);
        self.add_certificates(page);
        self.add_webhooks(page);
        self.add_site_health(page);
        self.add_books(page);
        self.add_channels(page);
        if self.peers.count() > 0 {
            self.add_peers(page);
        }
        page.write(out);
    }

    fn add_responses(&self, page: &mut Page) {
        let codes = Code::ALL.iter().filter(|code| **code != Code::Ok);
        let codes = by("code", codes.map(|it| (it.name(), self.rejections.of(*it))));
        page.add("refusals", "Error responses, by code.", codes.each(Counter::series));
        let orders = by("state", OrderState::ALL.iter().map(|it| (it.name(), *it)));
        let orders = orders.each(|state| self.outcomes.order(state).series());
        page.add("order_states", "Payment states sent to gateways.", orders);
        let refunds = by("state", RefundState::ALL.iter().map(|it| (it.name(), *it)));
        let refunds = refunds.each(|state| self.outcomes.refund(state).series());
        page.add("refund_states", "Refund states sent to gateways.", refunds);
        let alarms = by("kind", ALARMS.map(|(kind, name)| (name, self.alarm(kind))));
        page.add("alarms", "Alarms raised, by kind.", alarms.each(Counter::series));
    }

    fn add_cpu_times(&self, page: &mut Page) {
        let mut times = lock(&self.cpu);
        times.update(Path::new("/proc/self"));
        let help = "User and system CPU time, by kind of work.";
        page.add("cpu_seconds", help, by("work", times.seconds()).each(counter));
    }

    fn add_certificates(&self, page: &mut Page) {
        let all = lock(&self.certificates);
        let own = all.iter().filter_map(|it| Some((&it.shown_to, it.certificate?)));
        let help = "Expiry of this site's certificate, as Unix time.";
        page.add("certificate_end_timestamp_seconds", help, by("shown_to", own).each(gauge));
        let cas = all.iter().filter_map(|it| Some((&it.shown_to, it.ca?)));
        let help = "Earliest expiry of a trusted CA, as Unix time.";
        page.add("authority_end_timestamp_seconds", help, by("shown_to", cas).each(gauge));
        let results = [("done", &self.tls_reloads), ("refused", &self.tls_reloads_rejected)];
        let help = "Reloads of certificates and keys, by result.";
        page.add("tls_reloads", help, by("result", results).each(Counter::series));
    }

    fn add_webhooks(&self, page: &mut Page) {
        let now = Instant::now();
        let stalled = self.stalls.webhooks(now).into_iter().map(|name| (name, true));
        let help = "1 if all deliveries to the webhook are failing.";
        page.add("webhook_stalled", help, by("webhook", stalled).each(flag));
        let help = "1 if queued events have no webhook.";
        page.add("events_without_webhook", help, flag(self.stalls.uncovered(now)));
    }

    /// `peer` includes this site, so that one rule covers what it and the others report.
    fn add_site_health(&self, page: &mut Page) {
        let sites = lock(&self.sites).clone();
        let hung = by("peer", sites.iter().map(|it| (it.site, it.disk_hung)));
        page.add("disk_hung", "1 if a log write at the peer has taken over 5 s.", hung.each(flag));
        let lags = by("peer", sites.iter().filter_map(|it| Some((it.site, it.lag_s?))));
        let help = "Age of the oldest committed change that the peer lacks.";
        page.add("replication_lag_seconds", help, lags.each(gauge));
    }

    fn add_books(&self, page: &mut Page) {
        BooksMetrics::export(page, &one(&self.books));
        let help = "1 if an error has stopped the books (reporting data).";
        page.add("books_stopped", help, flag(self.books.stopped().is_some()));
        let help = "How far the books lag behind payments.";
        page.add("books_lag_seconds", help, gauge(self.books.lag_ms() as f64 / 1e3));
        RiskMetrics::export(page, &one(&self.risk));
        let modes = [Mode::Observe, Mode::Alarm, Mode::Freeze].map(|mode| (mode.name(), mode));
        let findings = by("rule", Rule::ALL.map(|rule| (rule.name(), rule)))
            .each(|rule| by("mode", modes).each(|mode| counter(self.risk.findings(rule, mode))));
        page.add("risk_findings", "Times that a risk rule flagged a merchant.", findings);
    }

    fn add_channels(&self, page: &mut Page) {
        let all = by("channel", self.channels.iter().map(|it| (&it.name, it)));
        ChannelMetrics::export(page, &all);
        let help = "1 if many requests fail or get no response.";
        page.add("channel_failing", help, all.each(|it| flag(it.failing_percent() > 0)));
        let failing = all.each(|it| gauge(lock(&it.failing_accounts).len()));
        let help = "Former accounts that block payments.";
        page.add("channel_former_accounts_failing", help, failing);
        let polled = all.each(|it| {
            let [_callback, poll, refresh] = it.found_by.values();
            counter(poll + refresh)
        });
        let help = "Paid orders that a poll found before any callback arrived.";
        page.add("channel_found_by_poll", help, polled);

        let providers = all.each(|it| one(&*it.provider));
        let help = "Responses with an unknown code.";
        page.add("channel_unknown_codes", help, providers.each(|it| it.unknown_codes.series()));
        let help = "1 if another channel may use the same STANs.";
        page.add("channel_trace_overlap", help, providers.each(|it| it.trace_overlap.series()));
        let help = "1 if the channel is using a standby address.";
        page.add("channel_on_standby", help, providers.each(|it| it.on_standby.series()));
        let out = providers.each(|it| gauge(it.accounts_out().len()));
        page.add("channel_accounts_out", "Provider accounts that cannot take payments.", out);
        let secrets = providers.each(|it| gauge(it.rejected_secrets().len()));
        let help = "Accounts whose AppSecret WeChat rejects.";
        page.add("channel_app_secrets_rejected", help, secrets);
        let causes = Unverified::NAMES.map(|(_, cause)| cause);
        let callbacks =
            providers.each(|it| by("cause", causes.into_iter().zip(it.callbacks_rejected())));
        let help = "Provider callbacks that failed verification.";
        page.add("notices_refused", help, callbacks.each(counter));
    }

    fn add_peers(&self, page: &mut Page) {
        page.add("leaderless", "Requests waiting for a leader.", self.leaderless.series());
        let help = "1 if remote gateways are connected to other sites, but not to this one.";
        page.add("gateways_missing", help, self.gateways_missing.series());
        let others = (1_u16..).zip(self.peers.iter()).filter(|(site, _)| *site != self.site);
        let all = by("peer", others);
        PeerMetrics::export(page, &all);
        let differing = all.each(|it| gauge(it.differing_settings.value().count_ones()));
        let help = "Settings that must match but differ at the peer.";
        page.add("peer_settings_differ", help, differing);
        let faults = by("cause", LinkFault::ALL.map(|fault| (fault.name(), fault as u64)));
        let faults = all.each(|it| {
            faults.each(|fault| flag(it.member.value() == 1 && it.fault.value() == fault))
        });
        page.add("peer_link_fault", "1 if the direct link to the peer has this fault.", faults);
        let seconds = all.each(|it| gauge(it.round_trip_us.value() as f64 / 1e6));
        page.add("peer_round_trip_seconds", "Smoothed round-trip time to the peer.", seconds);
    }
}
