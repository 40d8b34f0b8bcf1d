//! The table of alarms. It is the single source of the alert rules (`packaging/alerts.yml`), the
//! runbook, `payswitch admin status`, the log and the console.
//!
//! `{site}`, `{peer}`, `{shard}`, `{channel}` and the like in a sentence are labels of the
//! condition's metric. `switch/src/cli/tests/alarms.rs` checks the files against the table.

use crate::engine::output::AlarmKind;

/// How urgently a person must react.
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

/// The definition of one alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Name of the alert rule, without the prefix `Payswitch`.
    pub name: &'static str,
    /// How urgently a person must react.
    pub severity: Severity,
    /// For how long the condition must hold, seconds.
    pub for_s: u32,
    /// When it is raised, as PromQL.
    pub condition: &'static str,
    /// The description of the problem, without a full stop. It has no ": ", which separates it from
    /// the detail.
    pub sentence: &'static str,
    /// The command that finds the cause.
    pub command: &'static str,
}

impl Row {
    /// The command for a site whose `admin.listen` is not the default, which the table has.
    pub fn command_at(&self, listen: std::net::SocketAddr) -> String {
        self.command.replace("127.0.0.1:7402", &listen.to_string())
    }
}

macro_rules! alarms {
    ($($alarm:ident $severity:ident $for_s:literal $condition:literal $sentence:literal
       $command:literal)*) => {
        /// An alarm. The most urgent ones come first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Alarm { $(#[doc = $sentence] $alarm,)* }

        impl Alarm {
            /// All alarms, the most urgent first.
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
        "shard {shard} has no leader, so its payments cannot be processed"
        "journalctl -u payswitch -r -g 'peer site|majority'"
    SecondCluster Page 10
        "payswitch_peer_second_cluster == 1"
        "site {peer} still runs, although a forced quorum has separated it from site {site}; both may be taking payments"
        "journalctl -u payswitch -r -g 'forced quorum'"
    LinkDown Page 30
        "payswitch_peer_link_fault{cause=~\"cut|udp_blocked|rejected\"} == 1"
        "site {site} has no direct link to site {peer} ({cause})"
        "journalctl -u payswitch -r -g 'peer site'"
    SiteAway Page 10
        "max by (peer) (payswitch_peer_up) == 0 and max by (peer) (payswitch_peer_member unless ignoring (peer) payswitch_non_member == 1) == 1"
        "site {peer} is down or unreachable"
        "systemctl status payswitch"
    SiteSilent Page 60
        "up{job=\"payswitch\"} == 0"
        "Prometheus cannot scrape the site at {instance}"
        "systemctl status payswitch"
    DiskHung Page 10
        "max by (peer) (payswitch_disk_hung) == 1"
        "the disk of site {peer} hangs, so that site cannot store or commit payments"
        "dmesg -T"
    DiskFull Page 0
        "payswitch_disk_full == 1"
        "site {site} is out of disk space; new payments are rejected unless another site takes over"
        "df -h"
    HistoryDamaged Page 0
        "payswitch_history_damaged == 1"
        "site {site} has corrupt history files and cannot read some past payments"
        "journalctl -u payswitch -r -g history"
    MerchantsLockedOut Page 0
        "payswitch_merchants_locked_out > 0"
        "site {site} cannot decrypt some merchants' secrets with its key-encryption key (keys.kek)"
        "journalctl -u payswitch -r -g 'keys of merchant|kek'"
    ChannelMisfit Page 0
        "payswitch_channel_misfit == 1"
        "site {site} has disabled channel {channel} because its configured ID conflicts with stored data"
        "payswitch check"
    ChannelDown Page 30
        "(payswitch_channel_up == 0 or payswitch_channel_failing == 1) unless payswitch_channel_unused == 1 unless payswitch_channel_maintenance == 1"
        "channel {channel} is unreachable or failing at site {site}"
        "journalctl -u payswitch -r -g channel"
    ChannelBlocking Page 30
        "max by (channel) (payswitch_channel_blocking) == 1"
        "channel {channel} is unfinished after a restore and cannot be queried, so payments that it could have taken are rejected"
        "journalctl -u payswitch -r -g channel"
    FormerAccountFails Page 30
        "payswitch_channel_former_accounts_failing > 0"
        "site {site} rejects a merchant's payments after a restore, because channel {channel} cannot query its former account"
        "journalctl -u payswitch -r -g FormerAccountFails"
    AccountMissing Page 0
        "payswitch_channel_account_missing == 1"
        "site {site} has no working keys for a provider account that channel {channel} needs"
        "journalctl -u payswitch -r -g AccountMissing"
    NotSent Page 60
        "increase(payswitch_channel_not_sent_total[1m]) > 10 and increase(payswitch_channel_not_sent_total[1m]) > increase(payswitch_channel_answered_total[1m]) unless payswitch_channel_maintenance == 1"
        "most payments for channel {channel} are failing because site {site} cannot send them"
        "journalctl -u payswitch -r -g 'majority|channel'"
    NotReady Page 30
        "payswitch_ready == 0 unless payswitch_non_member == 1"
        "site {site} is not accepting new payments"
        "journalctl -u payswitch -r -g 'NotReady|not ready'"
    ServerErrors Page 120
        "sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) >= 5 and sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) > 0.05 * sum by (instance) (increase(payswitch_http_requests_total[1m]))"
        "over 5% of the HTTP API's responses at {instance} are 5xx errors"
        "journalctl -u payswitch -u payswitch-http -r -g 'HTTP error'"
    ServerSilent Page 60
        "up{job=\"payswitch-http\"} == 0"
        "Prometheus cannot scrape the HTTP API server at {instance}"
        "systemctl status payswitch-http"
    CheckoutSecretRejected Page 0
        "payswitch_http_checkout_secret_rejected == 1"
        "WeChat rejects the checkout's AppSecret at {instance}, so payers cannot pay inside WeChat"
        "journalctl -u payswitch -u payswitch-http -r -g checkout"
    LimitReached Page 0
        "sum without (kind) (increase(payswitch_alarms_total{kind=\"limit_reached\"}[10m])) > 0 or payswitch_limits_reached > 0"
        "a capacity limit was reached in the last 10 minutes; new payments may be rejected"
        "journalctl -u payswitch -r -g LimitReached"
    InvariantViolated Page 0
        "increase(payswitch_alarms_total{kind=\"invariant_violated\"}[10m]) > 0"
        "a safety check blocked an excess refund or a second charge; report this payswitch bug"
        "journalctl -u payswitch -r -g InvariantViolated"
    MerchantFrozen Page 0
        "max(payswitch_risk_frozen_merchants) > 0"
        "a risk rule has frozen a merchant, so its new payments are rejected"
        "payswitch admin risk"
    ApprovalsFell Page 60
        "sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[5m])) / sum by (channel) (rate(payswitch_channel_outcomes_total[5m])) <= 0.5 * (sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[1h] offset 5m)) / sum by (channel) (rate(payswitch_channel_outcomes_total[1h] offset 5m)) > 0) and sum by (channel) (increase(payswitch_channel_outcomes_total[5m])) >= 50 unless on (channel) payswitch_channel_maintenance == 1"
        "the approval rate of channel {channel} has fallen by half or more since the previous hour"
        "payswitch books list --state FAILED --json"
    Overloaded Page 120
        "sum by (site) (rate(payswitch_refusals_total{code=\"OVERLOADED\"}[1m])) > 0 or sum by (site) (rate(payswitch_throttles_total[1m])) > 0"
        "site {site} is overloaded and is rejecting or throttling payments"
        "vmstat 1 5"
    ChannelFull Page 30
        "payswitch_channel_full == 1 unless payswitch_channel_maintenance == 1"
        "channel {channel} has more traffic than it can carry at site {site}, so new payments are rerouted or rejected"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'channel_over_capacity|channel_load'"
    NoPayments Ticket 0
        "sum(increase(payswitch_channel_outcomes_total[5m])) == 0 and sum(increase(payswitch_channel_outcomes_total[1h] offset 5m)) > 0"
        "payment traffic has stopped for 5 minutes, after activity in the previous hour"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'connections|requests_total|refusals'"
    Integrity Ticket 0
        "increase(payswitch_alarms_total{kind=\"integrity\"}[10m]) > 0"
        "a provider reported an amount, currency or ID that does not match the request"
        "payswitch admin in-doubt"
    Manual Ticket 0
        "sum(max by (shard) (payswitch_orders_manual)) > 0"
        "payments or refunds need a manual decision by two operators"
        "payswitch admin in-doubt"
    RefundStuck Ticket 0
        "sum(max by (shard) (payswitch_refunds_stuck)) > 0"
        "refunds are blocked at the provider and need manual action"
        "payswitch admin in-doubt"
    BacklogOld Ticket 0
        "sum(payswitch_backlog_overdue) > 0"
        "refunds or polls of unpaid orders have waited too long for capacity at a provider"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'backlog|channel_timeouts'"
    InDoubtTooLong Ticket 0
        "increase(payswitch_alarms_total{kind=\"in_doubt_too_long\"}[10m]) > 0"
        "a provider is overdue with the results of some payments; payswitch keeps querying it"
        "payswitch admin in-doubt"
    OrphanSuccess Ticket 0
        "increase(payswitch_alarms_total{kind=\"orphan_success\"}[10m]) > 0"
        "a provider charged a payer after the attempt was abandoned; payswitch is refunding it"
        "journalctl -u payswitch -r -g OrphanSuccess"
    Conflict Ticket 0
        "increase(payswitch_alarms_total{kind=\"conflict\"}[10m]) > 0"
        "a provider contradicted its own final result; the payment is unchanged, so verify it manually"
        "journalctl -u payswitch -r -g 'Conflict|the acquirer sent'"
    Unverified Ticket 0
        "increase(payswitch_alarms_total{kind=\"unverified\"}[10m]) > 0"
        "a provider reported a charge or refund that payswitch has not recorded; verify it manually"
        "journalctl -u payswitch -r -g 'Unverified|restored log'"
    RiskFound Ticket 0
        "max by (rule) (increase(payswitch_risk_findings_total{mode!=\"observe\"}[10m])) > 0"
        "the risk rule {rule} has found a merchant with suspicious payments"
        "payswitch admin risk"
    BillDiffers Ticket 0
        "payswitch_bills_differing_days > 0"
        "reconciliation at site {site} found differences from a provider's bill"
        "payswitch reconcile"
    BillOverdue Ticket 0
        "payswitch_bills_overdue_days > 0"
        "site {site} has not reconciled a provider's bill within 24 hours"
        "journalctl -u payswitch-reconcile -r"
    WebhookStalled Ticket 300
        "max by (webhook) (payswitch_webhook_stalled) == 1"
        "deliveries to webhook {webhook} have been failing for 5 minutes"
        "journalctl -u payswitch -u payswitch-http -r -g webhook"
    EventsUnsubscribed Ticket 300
        "sum(payswitch_events_unsubscribed) + sum(payswitch_events_without_webhook) > 0"
        "payment events have been queued for 5 minutes with no webhook or gateway to receive them"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'unsubscribed|without_webhook'"
    EventsGivenUp Ticket 0
        "sum(max by (shard) (payswitch_events_given_up)) > 0"
        "payment events could not be delivered and are no longer retried"
        "payswitch admin events"
    // With a channel's count as a label, each further account is a new alert for Alertmanager.
    AccountOut Ticket 0
        "count_values by (channel) (\"accounts\", max by (channel) (payswitch_channel_accounts_out) > 0)"
        "a provider account cannot take payments"
        "journalctl -u payswitch -r -g 'AccountOut|channel'"
    TraceOverlap Ticket 0
        "payswitch_channel_trace_overlap == 1"
        "the trace numbers (STANs) of card channel {channel} may overlap with another's, so a reversal could undo the wrong payment"
        "payswitch check"
    AppSecretRejected Ticket 0
        "count_values by (site, channel) (\"accounts\", payswitch_channel_app_secrets_rejected > 0)"
        "WeChat rejects an account's AppSecret at channel {channel} of site {site}, so its payers cannot pay inside WeChat"
        "journalctl -u payswitch -r -g AppSecret"
    OnStandby Ticket 0
        "payswitch_channel_on_standby == 1"
        "site {site} has failed over to a standby address of channel {channel}"
        "journalctl -u payswitch -r -g channel"
    NoticesRefused Ticket 900
        "sum without (cause) (increase(payswitch_notices_refused_total[10m])) > 0"
        "provider callbacks for channel {channel} keep failing verification at site {site}"
        "journalctl -u payswitch -r -g callback"
    CallbacksMissing Ticket 300
        "(sum by (channel) (increase(payswitch_channel_paid_offers_total{found_by=\"poll\"}[1h])) >= 10) > sum by (channel) (increase(payswitch_channel_paid_offers_total{found_by=\"callback\"}[1h])) and on (channel) payswitch_channel_expects_callbacks == 1"
        "most callbacks for channel {channel} are missing or late, so payments wait for a poll"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'paid_offers|notices_refused'"
    CertificateEnds Ticket 0
        "payswitch_certificate_end_timestamp_seconds - time() < 1209600 or payswitch_authority_end_timestamp_seconds - time() < 1209600"
        "a certificate or CA that site {site} uses for {shown_to} has expired or expires within 14 days"
        "journalctl -u payswitch -r -g CertificateEnds"
    ReloadRefused Ticket 0
        "increase(payswitch_tls_reloads_total{result=\"refused\"}[10m]) > 0"
        "site {site} failed to reload its configuration or keys in the last ten minutes"
        "journalctl -u payswitch -r -g reload"
    SettingsDiffer Ticket 300
        "payswitch_peer_settings_differ > 0"
        "site {site} and site {peer} have different values for settings that must match"
        "journalctl -u payswitch -r -g 'SettingsDiffer|reload'"
    RedundancyReduced Ticket 60
        "max(payswitch_sites_without_vote) > 0"
        "some sites have no vote, so the cluster tolerates fewer failures"
        "payswitch admin switch back --dry-run"
    SiteFlapping Ticket 0
        "max by (peer) (payswitch_peer_flapping) == 1"
        "site {peer} keeps failing and recovering, so it is temporarily not chosen as a leader"
        "journalctl -u payswitch -r -g 'peer site'"
    DiskSlow Ticket 0
        "payswitch_disk_slow == 1"
        "the disk of site {site} is slow, and log writes repeatedly take over 250 ms"
        "vmstat 1 5"
    SiteLagging Ticket 0
        "max by (peer) (payswitch_replication_lag_seconds) > 30"
        "site {peer} is over 30 seconds behind, so losing the other sites would lose payments"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'replication_lag|peer_up|disk_hung|disk_slow'"
    ClockOff Ticket 60
        "payswitch_clock_offset_seconds > 2 or min without (peer) (payswitch_peer_clock_offset_seconds and payswitch_peer_up == 1) > 2 or max without (channel) (payswitch_channel_clock_off) == 1"
        "the clock of site {site} has jumped, or differs from other sites' or a provider's; once the host's clock is right, restart the site"
        "timedatectl"
    PeerTooFar Ticket 60
        "payswitch_peer_too_far == 1"
        "latency from site {site} to site {peer} is too high for replication.round_trip_ms"
        "journalctl -u payswitch -r -g 'peer site'"
    LinkDegraded Ticket 30
        "payswitch_peer_link_fault{cause=~\"tcp_blocked|packet_loss\"} == 1"
        "the link from site {site} to site {peer} is degraded ({cause})"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'peer_link_fault|peer_round_trip'"
    NoGateways Ticket 60
        "payswitch_gateways_missing == 1"
        "remote gateways are connected to other sites, but not to site {site}"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'connections|handshakes'"
    CheckpointFails Ticket 0
        "increase(payswitch_checkpoint_failures_total[10m]) > 0 or increase(payswitch_history_merge_failures_total[10m]) > 0"
        "site {site} cannot write checkpoints or compact its history files"
        "journalctl -u payswitch -r -g checkpoint"
    CheckpointDamaged Ticket 0
        "payswitch_checkpoints_damaged > 0"
        "site {site} has quarantined a corrupt or unreadable checkpoint file; check its disk"
        "journalctl -u payswitch -r -g checkpoint"
    BackupOld Ticket 0
        "payswitch_backup_age_seconds > 3600 unless payswitch_non_member == 1"
        "no full backup has completed in the last hour, according to site {site}"
        "journalctl -u payswitch-backup -r"
    BackupLagging Ticket 0
        "payswitch_backup_lag_seconds > 60"
        "the continuous backup is over a minute behind, according to site {site}"
        "journalctl -u payswitch-backup-follow -r"
    BackupStalled Page 0
        "payswitch_backup_lag_seconds > 300"
        "the continuous backup is over five minutes behind, according to site {site}"
        "journalctl -u payswitch-backup-follow -r"
    BackupLost Ticket 0
        "payswitch_backup_lost == 1"
        "the off-site storage has lost backups of site {site}"
        "journalctl -u payswitch-backup -r"
    HistoryIncomplete Ticket 0
        "payswitch_history_incomplete_shards > 0"
        "site {site} is still copying past payments from the other sites"
        "journalctl -u payswitch -r -g history"
    RestoreUnfinished Ticket 0
        "payswitch_restore_window_age_seconds > 172800"
        "a restore began over 2 days ago, and some channels still need `payswitch admin restore finish`"
        "journalctl -u payswitch -r -g RestoreUnfinished"
    UnclaimedCharges Ticket 300
        "payswitch_unclaimed_charges > 0"
        "providers have taken money for orders that a restore lost, and no merchant has been told"
        "payswitch admin restore unclaimed"
    BooksStopped Ticket 0
        "payswitch_books_stopped == 1"
        "the books (reporting data) of site {site} have stopped updating after an error"
        "journalctl -u payswitch -r -g books"
    BooksShortOfDisk Ticket 0
        "payswitch_books_short_of_disk == 1"
        "the books (reporting data) of site {site} are paused because disk space is low"
        "df -h"
    BooksBehind Ticket 270
        "payswitch_books_lag_seconds > 30 unless payswitch_non_member == 1"
        "the books (reporting data) of site {site} are over 30 seconds behind"
        "curl -sS 127.0.0.1:7402/metrics | grep -E 'books_lag|books_filling|books_lines'"
    BooksLost Ticket 0
        "payswitch_books_lost == 1"
        "the books (reporting data) of site {site} contain payments that were lost in a restore or recovery; resolve them manually"
        "journalctl -u payswitch -r -g books"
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
                | Self::CallbacksMissing
                | Self::LinkDegraded
                | Self::NoGateways
                | Self::SettingsDiffer
                | Self::SecondCluster
        )
    }

    /// The alarm's heading in docs/RUNBOOK.md, such as `Disk full`.
    pub fn heading(self) -> String {
        heading(self.row().name)
    }

    /// Whether its condition is normal at a site that awaits `member add`. Such a site gets no log,
    /// so it also takes removed sites for members.
    pub fn is_only_for_members(self) -> bool {
        matches!(self, Self::SiteAway | Self::NotReady | Self::BackupOld | Self::BooksBehind)
    }

    /// The alarm's sentence with `labels` filled in. Labels without a value stay as they are.
    pub fn describe(self, labels: &[(&str, &dyn std::fmt::Display)]) -> String {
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

/// Where the installed runbook explains an alarm. It takes a name, because a newer site may report
/// an alarm that this version lacks.
pub fn runbook_entry(name: &str) -> String {
    let anchor = heading(name).to_lowercase().replace(' ', "-");
    format!("/usr/share/doc/payswitch/RUNBOOK.md#{anchor}")
}

fn heading(name: &str) -> String {
    let mut heading = String::new();
    for letter in name.chars() {
        match letter.is_uppercase() && !heading.is_empty() {
            true => heading.extend([' ', letter.to_ascii_lowercase()]),
            false => heading.push(letter),
        }
    }
    heading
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
