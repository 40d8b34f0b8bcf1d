//! The table of alarms. It is the single source of the alert rules (`packaging/alerts.yml`), the
//! runbook, `payswitch admin status`, the log and the page of a site.
//!
//! `{site}`, `{peer}`, `{shard}`, `{channel}` and the like in a sentence are labels of the
//! condition's metric. `switch/tests/alarms.rs` checks the files against the table.

use crate::engine::output::AlarmKind;

/// How soon a person must look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// At once: payments fail, or one more fault would stop them.
    Page,
    /// On the next working day.
    Ticket,
}

impl Severity {
    /// The name used in labels and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Page => "page",
            Self::Ticket => "ticket",
        }
    }
}

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Name of the alert rule, without the prefix `Payswitch`.
    pub name: &'static str,
    /// How soon a person must look.
    pub severity: Severity,
    /// For how long the condition must hold, seconds.
    pub for_s: u32,
    /// When it is raised, as PromQL.
    pub condition: &'static str,
    /// The description of the problem, without a full stop.
    pub sentence: &'static str,
    /// The command that an operator runs first.
    pub command: &'static str,
}

macro_rules! alarms {
    ($($alarm:ident $severity:ident $for_s:literal $condition:literal $sentence:literal
       $command:literal)*) => {
        /// An alarm. The most urgent ones come first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Alarm { $(#[doc = $sentence] $alarm,)* }

        impl Alarm {
            /// All, in their order.
            pub const ALL: &[Self] = &[$(Self::$alarm),*];

            /// The alarm's row of the table.
            pub const fn row(self) -> Row {
                match self {
                    $(Self::$alarm => Row {
                        name: stringify!($alarm),
                        severity: Severity::$severity,
                        for_s: $for_s,
                        condition: $condition,
                        sentence: $sentence,
                        command: $command,
                    },)*
                }
            }
        }
    };
}

alarms! {
    ShardWithoutLeader Page 10
        "max by (shard) (payswitch_shard_leader) == 0"
        "no site leads shard {shard}"
        "payswitch admin status"
    LinkDown Page 30
        "payswitch_peer_link_fault{cause=~\"cut|udp_blocked|rejected\"} == 1"
        "site {site} has no direct link to site {peer} ({cause})"
        "payswitch admin status"
    SiteAway Page 10
        "max by (peer) (payswitch_peer_up) == 0 and max by (peer) (payswitch_peer_member) == 1"
        "site {peer} is away"
        "systemctl status payswitch"
    SiteSilent Page 60
        "up{job=\"payswitch\"} == 0"
        "{instance} does not answer"
        "systemctl status payswitch"
    DiskFull Page 0
        "payswitch_disk_full == 1"
        "the disk of site {site} is full: other sites lead in its place, or new payments are refused"
        "df -h"
    HistoryDamaged Page 0
        "payswitch_history_damaged == 1"
        "the history of site {site} is damaged"
        "journalctl -u payswitch -g history"
    MerchantsLockedOut Page 0
        "payswitch_merchants_locked_out > 0"
        "site {site} cannot read the keys of some merchants"
        "payswitch check"
    ChannelMisfit Page 0
        "payswitch_channel_misfit == 1"
        "channel {channel} is another service in the log than at site {site}"
        "payswitch check"
    ChannelDown Page 30
        "(payswitch_channel_up == 0 or payswitch_channel_failing == 1) unless payswitch_channel_unused == 1"
        "site {site} does not reach channel {channel}"
        "payswitch check"
    AccountMissing Page 0
        "payswitch_channel_account_missing == 1"
        "site {site} has no keys for an account that channel {channel} shall charge"
        "journalctl -u payswitch -g 'has no account'"
    NotSent Page 60
        "increase(payswitch_channel_not_sent_total[1m]) > 10 and increase(payswitch_channel_not_sent_total[1m]) > increase(payswitch_channel_answered_total[1m])"
        "most payments do not get from site {site} to channel {channel}, and fail"
        "payswitch admin status"
    NotReady Page 30
        "payswitch_ready == 0"
        "site {site} takes no new payments"
        "payswitch admin status"
    ServerErrors Page 120
        "sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) >= 5 and sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) > 0.05 * sum by (instance) (increase(payswitch_http_requests_total[1m]))"
        "over 5% of the HTTP API's responses at {instance} are 5xx errors"
        "journalctl -u payswitch -u payswitch-http -g 'HTTP error'"
    ServerSilent Page 60
        "up{job=\"payswitch-http\"} == 0"
        "the HTTP API server {instance} does not respond"
        "systemctl status payswitch-http"
    LimitReached Page 0
        "sum without (kind) (increase(payswitch_alarms_total{kind=\"limit_reached\"}[10m])) > 0 or payswitch_limits_reached > 0"
        "a limit is used up, or was within ten minutes: that refuses new payments"
        "journalctl -u payswitch -g 'used up'"
    InvariantViolated Page 0
        "increase(payswitch_alarms_total{kind=\"invariant_violated\"}[10m]) > 0"
        "a refund or failover was rejected because it would violate a money invariant"
        "journalctl -u payswitch -g InvariantViolated"
    MerchantFrozen Page 0
        "max(payswitch_risk_frozen_merchants) > 0"
        "a risk rule has frozen a merchant, whose new payments are refused"
        "payswitch admin risk"
    ApprovalsFell Page 60
        "sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[5m])) / sum by (channel) (rate(payswitch_channel_outcomes_total[5m])) <= 0.5 * (sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[1h] offset 5m)) / sum by (channel) (rate(payswitch_channel_outcomes_total[1h] offset 5m)) > 0) and sum by (channel) (increase(payswitch_channel_outcomes_total[5m])) >= 50"
        "channel {channel} approves at most half of the share that it did in the hour before"
        "payswitch admin status"
    Overloaded Page 120
        "sum by (site) (rate(payswitch_refusals_total{code=\"OVERLOADED\"}[1m])) > 0 or sum by (site) (rate(payswitch_throttles_total[1m])) > 0"
        "site {site} is overloaded: it refuses payments, or tells gateways to"
        "payswitch admin status"
    NoPayments Ticket 0
        "sum(increase(payswitch_channel_outcomes_total[5m])) == 0 and sum(increase(payswitch_channel_outcomes_total[1h] offset 5m)) > 0"
        "no payment has come for five minutes, and there were some in the hour before"
        "payswitch admin status"
    Integrity Ticket 0
        "increase(payswitch_alarms_total{kind=\"integrity\"}[10m]) > 0"
        "a channel named another amount, currency or number than was asked"
        "payswitch admin in-doubt"
    Manual Ticket 0
        "sum(max by (shard) (payswitch_orders_manual)) > 0"
        "payments or refunds wait for a decision"
        "payswitch admin in-doubt"
    RefundStuck Ticket 0
        "sum(max by (shard) (payswitch_refunds_stuck)) > 0"
        "refunds cannot go on until somebody acts at the payment service"
        "payswitch admin in-doubt"
    InDoubtTooLong Ticket 0
        "increase(payswitch_alarms_total{kind=\"in_doubt_too_long\"}[10m]) > 0"
        "a channel leaves payments without an answer; payswitch keeps asking"
        "payswitch admin in-doubt"
    OrphanSuccess Ticket 0
        "increase(payswitch_alarms_total{kind=\"orphan_success\"}[10m]) > 0"
        "a charge appeared after its attempt was given up, and goes back"
        "payswitch admin in-doubt"
    Conflict Ticket 0
        "increase(payswitch_alarms_total{kind=\"conflict\"}[10m]) > 0"
        "a channel contradicted its final word; the outcome stays"
        "payswitch admin in-doubt"
    Unverified Ticket 0
        "increase(payswitch_alarms_total{kind=\"unverified\"}[10m]) > 0"
        "a channel spoke of money that no record counts; the switch does not follow that up"
        "payswitch admin in-doubt"
    RiskFound Ticket 0
        "max by (rule) (increase(payswitch_risk_findings_total{mode!=\"observe\"}[10m])) > 0"
        "the risk rule {rule} has found a merchant"
        "payswitch admin risk"
    BillDiffers Ticket 0
        "payswitch_bills_differing_days > 0"
        "a payment service's bill differs from the books of site {site}"
        "payswitch reconcile"
    BillOverdue Ticket 0
        "payswitch_bills_overdue_days > 0"
        "site {site} has not compared a payment service's bill within a day"
        "journalctl -u payswitch-reconcile"
    WebhookStalled Ticket 300
        "max by (webhook) (payswitch_webhook_stalled) == 1"
        "webhook {webhook} has taken nothing for five minutes, and events wait for it"
        "journalctl -u payswitch -u payswitch-http -g webhook"
    EventsUnsubscribed Ticket 300
        "sum(payswitch_events_unsubscribed) + sum(payswitch_events_without_webhook) > 0"
        "outcome events wait that no webhook and no gateway has subscribed to for five minutes"
        "payswitch check"
    EventsGivenUp Ticket 0
        "sum(max by (shard) (payswitch_events_given_up)) > 0"
        "outcome events were given up, because their receiver was away"
        "payswitch admin events"
    AccountOut Ticket 0
        "payswitch_channel_accounts_out > 0"
        "an account of channel {channel} takes no charges at site {site}"
        "payswitch admin status"
    TraceOverlap Ticket 0
        "payswitch_channel_trace_overlap == 1"
        "channel {channel} shares its trace numbers, so a reversal can undo another payment"
        "payswitch check"
    OnStandby Ticket 0
        "payswitch_channel_on_standby == 1"
        "site {site} reaches channel {channel} at a stand-by address"
        "journalctl -u payswitch -g 'changes to'"
    NoticesRefused Ticket 900
        "sum without (cause) (increase(payswitch_notices_refused_total[10m])) > 0"
        "site {site} keeps refusing the notices of channel {channel}"
        "payswitch admin status"
    CertificateEnds Ticket 0
        "payswitch_certificate_end_timestamp_seconds - time() < 1209600 or payswitch_authority_end_timestamp_seconds - time() < 1209600"
        "a certificate between site {site} and {shown_to} ends within two weeks"
        "payswitch admin status"
    ReloadRefused Ticket 0
        "increase(payswitch_tls_reloads_total{result=\"refused\"}[10m]) > 0"
        "site {site} refused a reload, or a payment service refused its new keys"
        "payswitch check"
    SettingsDiffer Ticket 300
        "payswitch_peer_settings_differ > 0"
        "site {site} and site {peer} differ in settings that must agree"
        "payswitch admin status"
    SiteFlapping Ticket 0
        "max by (peer) (payswitch_peer_flapping) == 1"
        "site {peer} is flapping: it waits longer after each failure before it leads again"
        "journalctl -u payswitch -g 'peer site'"
    ClockOff Ticket 60
        "payswitch_clock_offset_seconds > 2 or min without (peer) (payswitch_peer_clock_offset_seconds and payswitch_peer_up == 1) > 2 or max without (channel) (payswitch_channel_clock_off) == 1"
        "the clock of site {site} is off"
        "timedatectl"
    PeerTooFar Ticket 60
        "payswitch_peer_too_far == 1"
        "the link from site {site} to site {peer} is slower than configured"
        "payswitch admin status"
    LinkDegraded Ticket 30
        "payswitch_peer_link_fault{cause=~\"tcp_blocked|packet_loss\"} == 1"
        "the link from site {site} to site {peer} is degraded ({cause})"
        "payswitch admin status"
    NoGateways Ticket 60
        "payswitch_gateways_missing == 1"
        "gateways reach other sites, but not site {site}"
        "payswitch admin status"
    CheckpointFails Ticket 0
        "increase(payswitch_checkpoint_failures_total[10m]) > 0 or increase(payswitch_history_merge_failures_total[10m]) > 0"
        "site {site} cannot write checkpoints, or cannot merge the tables of its history"
        "df -h"
    CheckpointDamaged Ticket 0
        "payswitch_checkpoints_damaged > 0"
        "site {site} has set aside a corrupt or unreadable checkpoint"
        "journalctl -u payswitch -g checkpoint"
    BackupOld Ticket 0
        "payswitch_backup_age_seconds > 3600"
        "site {site} knows of no full backup in the last hour"
        "journalctl -u payswitch-backup"
    BackupLagging Ticket 0
        "payswitch_backup_lag_seconds > 60"
        "site {site} knows of no continuous backup in the last minute"
        "journalctl -u payswitch-backup-follow"
    HistoryIncomplete Ticket 0
        "payswitch_history_incomplete_shards > 0"
        "site {site} copies its history from the other sites"
        "journalctl -u payswitch -g history"
    RestoreUnfinished Ticket 0
        "payswitch_restore_window_age_seconds > 172800"
        "a restore has been unfinished for two days"
        "payswitch admin status"
    BooksStopped Ticket 0
        "payswitch_books_stopped == 1"
        "the books of site {site} have stopped"
        "journalctl -u payswitch -g books"
    BooksShortOfDisk Ticket 0
        "payswitch_books_short_of_disk == 1"
        "the disk of site {site} is too full for its books"
        "df -h"
    BooksBehind Ticket 270
        "payswitch_books_lag_seconds > 30"
        "the books of site {site} are behind"
        "payswitch admin status"
    BooksLost Ticket 0
        "payswitch_books_lost == 1"
        "the books of site {site} have payments that its log has lost"
        "journalctl -u payswitch -g 'has lost'"
}

impl Alarm {
    /// Whether operators see it as soon as its condition holds. The others' conditions are normal
    /// until they have lasted for [`Row::for_s`].
    pub fn is_shown_at_once(self) -> bool {
        !matches!(
            self,
            Self::WebhookStalled
                | Self::EventsUnsubscribed
                | Self::NoticesRefused
                | Self::LinkDegraded
                | Self::NoGateways
                | Self::SettingsDiffer
        )
    }

    /// Its heading in docs/RUNBOOK.md: `Site away`.
    pub fn heading(self) -> String {
        let mut heading = String::new();
        for letter in self.row().name.chars() {
            match letter.is_uppercase() && !heading.is_empty() {
                true => heading.extend([' ', letter.to_ascii_lowercase()]),
                false => heading.push(letter),
            }
        }
        heading
    }

    /// The alarm's sentence with `labels` filled in. Labels without a value stay as they are.
    pub fn say(self, labels: &[(&str, &dyn std::fmt::Display)]) -> String {
        let fill = |text: String, (label, value): &(&str, &dyn std::fmt::Display)| {
            text.replace(&format!("{{{label}}}"), &value.to_string())
        };
        labels.iter().fold(self.row().sentence.to_owned(), fill)
    }

    /// The names of the labels in its sentence.
    pub fn labels(self) -> impl Iterator<Item = &'static str> {
        self.row().sentence.split(['{', '}']).skip(1).step_by(2)
    }
}

impl From<AlarmKind> for Alarm {
    fn from(kind: AlarmKind) -> Self {
        match kind {
            AlarmKind::InDoubtTooLong => Self::InDoubtTooLong,
            AlarmKind::Manual => Self::Manual,
            AlarmKind::Integrity => Self::Integrity,
            AlarmKind::OrphanSuccess => Self::OrphanSuccess,
            AlarmKind::Conflict => Self::Conflict,
            AlarmKind::Unverified => Self::Unverified,
            AlarmKind::EventsGivenUp => Self::EventsGivenUp,
            AlarmKind::LimitReached => Self::LimitReached,
            AlarmKind::InvariantViolated => Self::InvariantViolated,
        }
    }
}
