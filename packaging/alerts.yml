# Made from switch/base/src/metrics/alarms.rs: UPDATE=1 cargo test -p switch alarms
groups:
  - name: payswitch
    rules:
      - alert: PayswitchShardWithoutLeader
        expr: "max by (shard) (payswitch_shard_leader) == 0"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "shard {{ $labels.shard }} has no leader, so its payments cannot be processed"
          command: "journalctl -u payswitch -r -g 'peer site|majority'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#shard-without-leader
      - alert: PayswitchSecondCluster
        expr: "payswitch_peer_second_cluster == 1"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.peer }} still runs, although a forced quorum has separated it from site {{ $labels.site }}; both may be taking payments"
          command: "journalctl -u payswitch -r -g 'forced quorum'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#second-cluster
      - alert: PayswitchLinkDown
        expr: "payswitch_peer_link_fault{cause=~\"cut|udp_blocked|rejected\"} == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has no direct link to site {{ $labels.peer }} ({{ $labels.cause }})"
          command: "journalctl -u payswitch -r -g 'peer site'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#link-down
      - alert: PayswitchSiteAway
        expr: "max by (peer) (payswitch_peer_up) == 0 and max by (peer) (payswitch_peer_member unless ignoring (peer) payswitch_non_member == 1) == 1"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.peer }} is down or unreachable"
          command: "systemctl status payswitch"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-away
      - alert: PayswitchSiteSilent
        expr: "up{job=\"payswitch\"} == 0"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "Prometheus cannot scrape the site at {{ $labels.instance }}"
          command: "systemctl status payswitch"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-silent
      - alert: PayswitchDiskHung
        expr: "max by (peer) (payswitch_disk_hung) == 1"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "the disk of site {{ $labels.peer }} hangs, so that site cannot store or commit payments"
          command: "dmesg -T"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#disk-hung
      - alert: PayswitchDiskFull
        expr: "payswitch_disk_full == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} is out of disk space; new payments are rejected unless another site takes over"
          command: "df -h"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#disk-full
      - alert: PayswitchHistoryDamaged
        expr: "payswitch_history_damaged == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has corrupt history files and cannot read some past payments"
          command: "journalctl -u payswitch -r -g history"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#history-damaged
      - alert: PayswitchMerchantsLockedOut
        expr: "payswitch_merchants_locked_out > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} cannot decrypt some merchants' secrets with its key-encryption key (keys.kek)"
          command: "journalctl -u payswitch -r -g 'keys of merchant|kek'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#merchants-locked-out
      - alert: PayswitchChannelMisfit
        expr: "payswitch_channel_misfit == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has disabled channel {{ $labels.channel }} because its configured ID conflicts with stored data"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-misfit
      - alert: PayswitchChannelDown
        expr: "(payswitch_channel_up == 0 or payswitch_channel_failing == 1) unless payswitch_channel_unused == 1 unless payswitch_channel_maintenance == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "channel {{ $labels.channel }} is unreachable or failing at site {{ $labels.site }}"
          command: "journalctl -u payswitch -r -g channel"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-down
      - alert: PayswitchChannelBlocking
        expr: "max by (channel) (payswitch_channel_blocking) == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "channel {{ $labels.channel }} is unfinished after a restore and cannot be queried, so payments that it could have taken are rejected"
          command: "journalctl -u payswitch -r -g channel"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-blocking
      - alert: PayswitchFormerAccountFails
        expr: "payswitch_channel_former_accounts_failing > 0"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} rejects a merchant's payments after a restore, because channel {{ $labels.channel }} cannot query its former account"
          command: "journalctl -u payswitch -r -g FormerAccountFails"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#former-account-fails
      - alert: PayswitchAccountMissing
        expr: "payswitch_channel_account_missing == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has no working keys for a provider account that channel {{ $labels.channel }} needs"
          command: "journalctl -u payswitch -r -g AccountMissing"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#account-missing
      - alert: PayswitchNotSent
        expr: "increase(payswitch_channel_not_sent_total[1m]) > 10 and increase(payswitch_channel_not_sent_total[1m]) > increase(payswitch_channel_answered_total[1m]) unless payswitch_channel_maintenance == 1"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "most payments for channel {{ $labels.channel }} are failing because site {{ $labels.site }} cannot send them"
          command: "journalctl -u payswitch -r -g 'majority|channel'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#not-sent
      - alert: PayswitchNotReady
        expr: "payswitch_ready == 0 unless payswitch_non_member == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} is not accepting new payments"
          command: "journalctl -u payswitch -r -g 'NotReady|not ready'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#not-ready
      - alert: PayswitchServerErrors
        expr: "sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) >= 5 and sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) > 0.05 * sum by (instance) (increase(payswitch_http_requests_total[1m]))"
        for: 120s
        labels:
          severity: page
        annotations:
          summary: "over 5% of the HTTP API's responses at {{ $labels.instance }} are 5xx errors"
          command: "journalctl -u payswitch -u payswitch-http -r -g 'HTTP error'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#server-errors
      - alert: PayswitchServerSilent
        expr: "up{job=\"payswitch-http\"} == 0"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "Prometheus cannot scrape the HTTP API server at {{ $labels.instance }}"
          command: "systemctl status payswitch-http"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#server-silent
      - alert: PayswitchCheckoutSecretRejected
        expr: "payswitch_http_checkout_secret_rejected == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "WeChat rejects the checkout's AppSecret at {{ $labels.instance }}, so payers cannot pay inside WeChat"
          command: "journalctl -u payswitch -u payswitch-http -r -g checkout"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#checkout-secret-rejected
      - alert: PayswitchLimitReached
        expr: "sum without (kind) (increase(payswitch_alarms_total{kind=\"limit_reached\"}[10m])) > 0 or payswitch_limits_reached > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a capacity limit was reached in the last 10 minutes; new payments may be rejected"
          command: "journalctl -u payswitch -r -g LimitReached"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#limit-reached
      - alert: PayswitchInvariantViolated
        expr: "increase(payswitch_alarms_total{kind=\"invariant_violated\"}[10m]) > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a safety check blocked an excess refund or a second charge; report this payswitch bug"
          command: "journalctl -u payswitch -r -g InvariantViolated"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#invariant-violated
      - alert: PayswitchMerchantFrozen
        expr: "max(payswitch_risk_frozen_merchants) > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a risk rule has frozen a merchant, so its new payments are rejected"
          command: "payswitch admin risk"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#merchant-frozen
      - alert: PayswitchApprovalsFell
        expr: "sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[5m])) / sum by (channel) (rate(payswitch_channel_outcomes_total[5m])) <= 0.5 * (sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[1h] offset 5m)) / sum by (channel) (rate(payswitch_channel_outcomes_total[1h] offset 5m)) > 0) and sum by (channel) (increase(payswitch_channel_outcomes_total[5m])) >= 50 unless on (channel) payswitch_channel_maintenance == 1"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "the approval rate of channel {{ $labels.channel }} has fallen by half or more since the previous hour"
          command: "payswitch books list --state FAILED --json"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#approvals-fell
      - alert: PayswitchOverloaded
        expr: "sum by (site) (rate(payswitch_refusals_total{code=\"OVERLOADED\"}[1m])) > 0 or sum by (site) (rate(payswitch_throttles_total[1m])) > 0"
        for: 120s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} is overloaded and is rejecting or throttling payments"
          command: "vmstat 1 5"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#overloaded
      - alert: PayswitchChannelFull
        expr: "payswitch_channel_full == 1 unless payswitch_channel_maintenance == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "channel {{ $labels.channel }} has more traffic than it can carry at site {{ $labels.site }}, so new payments are rerouted or rejected"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'channel_over_capacity|channel_load'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-full
      - alert: PayswitchNoPayments
        expr: "sum(increase(payswitch_channel_outcomes_total[5m])) == 0 and sum(increase(payswitch_channel_outcomes_total[1h] offset 5m)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "payment traffic has stopped for 5 minutes, after activity in the previous hour"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'connections|requests_total|refusals'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#no-payments
      - alert: PayswitchIntegrity
        expr: "increase(payswitch_alarms_total{kind=\"integrity\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider reported an amount, currency or ID that does not match the request"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#integrity
      - alert: PayswitchManual
        expr: "sum(max by (shard) (payswitch_orders_manual)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "payments or refunds need a manual decision by two operators"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#manual
      - alert: PayswitchRefundStuck
        expr: "sum(max by (shard) (payswitch_refunds_stuck)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "refunds are blocked at the provider and need manual action"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#refund-stuck
      - alert: PayswitchBacklogOld
        expr: "sum(payswitch_backlog_overdue) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "refunds or polls of unpaid orders have waited too long for capacity at a provider"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'backlog|channel_timeouts'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backlog-old
      - alert: PayswitchInDoubtTooLong
        expr: "increase(payswitch_alarms_total{kind=\"in_doubt_too_long\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider is overdue with the results of some payments; payswitch keeps querying it"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#in-doubt-too-long
      - alert: PayswitchOrphanSuccess
        expr: "increase(payswitch_alarms_total{kind=\"orphan_success\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider charged a payer after the attempt was abandoned; payswitch is refunding it"
          command: "journalctl -u payswitch -r -g OrphanSuccess"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#orphan-success
      - alert: PayswitchConflict
        expr: "increase(payswitch_alarms_total{kind=\"conflict\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider contradicted its own final result; the payment is unchanged, so verify it manually"
          command: "journalctl -u payswitch -r -g 'Conflict|the acquirer sent'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#conflict
      - alert: PayswitchUnverified
        expr: "increase(payswitch_alarms_total{kind=\"unverified\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider reported a charge or refund that payswitch has not recorded; verify it manually"
          command: "journalctl -u payswitch -r -g 'Unverified|restored log'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#unverified
      - alert: PayswitchRiskFound
        expr: "max by (rule) (increase(payswitch_risk_findings_total{mode!=\"observe\"}[10m])) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the risk rule {{ $labels.rule }} has found a merchant with suspicious payments"
          command: "payswitch admin risk"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#risk-found
      - alert: PayswitchBillDiffers
        expr: "payswitch_bills_differing_days > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "reconciliation at site {{ $labels.site }} found differences from a provider's bill"
          command: "payswitch reconcile"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#bill-differs
      - alert: PayswitchBillOverdue
        expr: "payswitch_bills_overdue_days > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} has not reconciled a provider's bill within 24 hours"
          command: "journalctl -u payswitch-reconcile -r"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#bill-overdue
      - alert: PayswitchWebhookStalled
        expr: "max by (webhook) (payswitch_webhook_stalled) == 1"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "deliveries to webhook {{ $labels.webhook }} have been failing for 5 minutes"
          command: "journalctl -u payswitch -u payswitch-http -r -g webhook"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#webhook-stalled
      - alert: PayswitchEventsUnsubscribed
        expr: "sum(payswitch_events_unsubscribed) + sum(payswitch_events_without_webhook) > 0"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "payment events have been queued for 5 minutes with no webhook or gateway to receive them"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'unsubscribed|without_webhook'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#events-unsubscribed
      - alert: PayswitchEventsGivenUp
        expr: "sum(max by (shard) (payswitch_events_given_up)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "payment events could not be delivered and are no longer retried"
          command: "payswitch admin events"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#events-given-up
      - alert: PayswitchAccountOut
        expr: "count_values by (channel) (\"accounts\", max by (channel) (payswitch_channel_accounts_out) > 0)"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a provider account cannot take payments"
          command: "journalctl -u payswitch -r -g 'AccountOut|channel'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#account-out
      - alert: PayswitchTraceOverlap
        expr: "payswitch_channel_trace_overlap == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the trace numbers (STANs) of card channel {{ $labels.channel }} may overlap with another's, so a reversal could undo the wrong payment"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#trace-overlap
      - alert: PayswitchAppSecretRejected
        expr: "count_values by (site, channel) (\"accounts\", payswitch_channel_app_secrets_rejected > 0)"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "WeChat rejects an account's AppSecret at channel {{ $labels.channel }} of site {{ $labels.site }}, so its payers cannot pay inside WeChat"
          command: "journalctl -u payswitch -r -g AppSecret"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#app-secret-rejected
      - alert: PayswitchOnStandby
        expr: "payswitch_channel_on_standby == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} has failed over to a standby address of channel {{ $labels.channel }}"
          command: "journalctl -u payswitch -r -g channel"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#on-standby
      - alert: PayswitchNoticesRefused
        expr: "sum without (cause) (increase(payswitch_notices_refused_total[10m])) > 0"
        for: 900s
        labels:
          severity: ticket
        annotations:
          summary: "provider callbacks for channel {{ $labels.channel }} keep failing verification at site {{ $labels.site }}"
          command: "journalctl -u payswitch -r -g callback"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#notices-refused
      - alert: PayswitchCallbacksMissing
        expr: "(sum by (channel) (increase(payswitch_channel_paid_offers_total{found_by=\"poll\"}[1h])) >= 10) > sum by (channel) (increase(payswitch_channel_paid_offers_total{found_by=\"callback\"}[1h])) and on (channel) payswitch_channel_expects_callbacks == 1"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "most callbacks for channel {{ $labels.channel }} are missing or late, so payments wait for a poll"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'paid_offers|notices_refused'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#callbacks-missing
      - alert: PayswitchCertificateEnds
        expr: "payswitch_certificate_end_timestamp_seconds - time() < 1209600 or payswitch_authority_end_timestamp_seconds - time() < 1209600"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a certificate or CA that site {{ $labels.site }} uses for {{ $labels.shown_to }} has expired or expires within 14 days"
          command: "journalctl -u payswitch -r -g CertificateEnds"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#certificate-ends
      - alert: PayswitchReloadRefused
        expr: "increase(payswitch_tls_reloads_total{result=\"refused\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} failed to reload its configuration or keys in the last ten minutes"
          command: "journalctl -u payswitch -r -g reload"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#reload-refused
      - alert: PayswitchSettingsDiffer
        expr: "payswitch_peer_settings_differ > 0"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} and site {{ $labels.peer }} have different values for settings that must match"
          command: "journalctl -u payswitch -r -g 'SettingsDiffer|reload'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#settings-differ
      - alert: PayswitchRedundancyReduced
        expr: "max(payswitch_sites_without_vote) > 0"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "some sites have no vote, so the cluster tolerates fewer failures"
          command: "payswitch admin switch back --dry-run"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#redundancy-reduced
      - alert: PayswitchSiteFlapping
        expr: "max by (peer) (payswitch_peer_flapping) == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.peer }} keeps failing and recovering, so it is temporarily not chosen as a leader"
          command: "journalctl -u payswitch -r -g 'peer site'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-flapping
      - alert: PayswitchDiskSlow
        expr: "payswitch_disk_slow == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the disk of site {{ $labels.site }} is slow, and log writes repeatedly take over 250 ms"
          command: "vmstat 1 5"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#disk-slow
      - alert: PayswitchSiteLagging
        expr: "max by (peer) (payswitch_replication_lag_seconds) > 30"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.peer }} is over 30 seconds behind, so losing the other sites would lose payments"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'replication_lag|peer_up|disk_hung|disk_slow'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-lagging
      - alert: PayswitchClockOff
        expr: "payswitch_clock_offset_seconds > 2 or min without (peer) (payswitch_peer_clock_offset_seconds and payswitch_peer_up == 1) > 2 or max without (channel) (payswitch_channel_clock_off) == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "the clock of site {{ $labels.site }} has jumped, or differs from other sites' or a provider's; once the host's clock is right, restart the site"
          command: "timedatectl"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#clock-off
      - alert: PayswitchPeerTooFar
        expr: "payswitch_peer_too_far == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "latency from site {{ $labels.site }} to site {{ $labels.peer }} is too high for replication.round_trip_ms"
          command: "journalctl -u payswitch -r -g 'peer site'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#peer-too-far
      - alert: PayswitchLinkDegraded
        expr: "payswitch_peer_link_fault{cause=~\"tcp_blocked|packet_loss\"} == 1"
        for: 30s
        labels:
          severity: ticket
        annotations:
          summary: "the link from site {{ $labels.site }} to site {{ $labels.peer }} is degraded ({{ $labels.cause }})"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'peer_link_fault|peer_round_trip'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#link-degraded
      - alert: PayswitchNoGateways
        expr: "payswitch_gateways_missing == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "remote gateways are connected to other sites, but not to site {{ $labels.site }}"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'connections|handshakes'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#no-gateways
      - alert: PayswitchCheckpointFails
        expr: "increase(payswitch_checkpoint_failures_total[10m]) > 0 or increase(payswitch_history_merge_failures_total[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} cannot write checkpoints or compact its history files"
          command: "journalctl -u payswitch -r -g checkpoint"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#checkpoint-fails
      - alert: PayswitchCheckpointDamaged
        expr: "payswitch_checkpoints_damaged > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} has quarantined a corrupt or unreadable checkpoint file; check its disk"
          command: "journalctl -u payswitch -r -g checkpoint"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#checkpoint-damaged
      - alert: PayswitchBackupOld
        expr: "payswitch_backup_age_seconds > 3600 unless payswitch_non_member == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "no full backup has completed in the last hour, according to site {{ $labels.site }}"
          command: "journalctl -u payswitch-backup -r"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-old
      - alert: PayswitchBackupLagging
        expr: "payswitch_backup_lag_seconds > 60"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the continuous backup is over a minute behind, according to site {{ $labels.site }}"
          command: "journalctl -u payswitch-backup-follow -r"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-lagging
      - alert: PayswitchBackupStalled
        expr: "payswitch_backup_lag_seconds > 300"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "the continuous backup is over five minutes behind, according to site {{ $labels.site }}"
          command: "journalctl -u payswitch-backup-follow -r"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-stalled
      - alert: PayswitchBackupLost
        expr: "payswitch_backup_lost == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the off-site storage has lost backups of site {{ $labels.site }}"
          command: "journalctl -u payswitch-backup -r"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-lost
      - alert: PayswitchHistoryIncomplete
        expr: "payswitch_history_incomplete_shards > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} is still copying past payments from the other sites"
          command: "journalctl -u payswitch -r -g history"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#history-incomplete
      - alert: PayswitchRestoreUnfinished
        expr: "payswitch_restore_window_age_seconds > 172800"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a restore began over 2 days ago, and some channels still need `payswitch admin restore finish`"
          command: "journalctl -u payswitch -r -g RestoreUnfinished"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#restore-unfinished
      - alert: PayswitchUnclaimedCharges
        expr: "payswitch_unclaimed_charges > 0"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "providers have taken money for orders that a restore lost, and no merchant has been told"
          command: "payswitch admin restore unclaimed"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#unclaimed-charges
      - alert: PayswitchBooksStopped
        expr: "payswitch_books_stopped == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the books (reporting data) of site {{ $labels.site }} have stopped updating after an error"
          command: "journalctl -u payswitch -r -g books"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-stopped
      - alert: PayswitchBooksShortOfDisk
        expr: "payswitch_books_short_of_disk == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the books (reporting data) of site {{ $labels.site }} are paused because disk space is low"
          command: "df -h"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-short-of-disk
      - alert: PayswitchBooksBehind
        expr: "payswitch_books_lag_seconds > 30 unless payswitch_non_member == 1"
        for: 270s
        labels:
          severity: ticket
        annotations:
          summary: "the books (reporting data) of site {{ $labels.site }} are over 30 seconds behind"
          command: "curl -sS 127.0.0.1:7402/metrics | grep -E 'books_lag|books_filling|books_lines'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-behind
      - alert: PayswitchBooksLost
        expr: "payswitch_books_lost == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the books (reporting data) of site {{ $labels.site }} contain payments that were lost in a restore or recovery; resolve them manually"
          command: "journalctl -u payswitch -r -g books"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-lost
