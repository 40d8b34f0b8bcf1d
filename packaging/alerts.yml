# Made from switch/base/src/metrics/alarms.rs: UPDATE=1 cargo test --test alarms
groups:
  - name: payswitch
    rules:
      - alert: PayswitchShardWithoutLeader
        expr: "max by (shard) (payswitch_shard_leader) == 0"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "no site leads shard {{ $labels.shard }}"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#shard-without-leader
      - alert: PayswitchLinkDown
        expr: "payswitch_peer_link_fault{cause=~\"cut|udp_blocked|rejected\"} == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has no direct link to site {{ $labels.peer }} ({{ $labels.cause }})"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#link-down
      - alert: PayswitchSiteAway
        expr: "max by (peer) (payswitch_peer_up) == 0 and max by (peer) (payswitch_peer_member) == 1"
        for: 10s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.peer }} is away"
          command: "systemctl status payswitch"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-away
      - alert: PayswitchSiteSilent
        expr: "up{job=\"payswitch\"} == 0"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          command: "systemctl status payswitch"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-silent
      - alert: PayswitchDiskFull
        expr: "payswitch_disk_full == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "the disk of site {{ $labels.site }} is full: other sites lead in its place, or new payments are refused"
          command: "df -h"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#disk-full
      - alert: PayswitchHistoryDamaged
        expr: "payswitch_history_damaged == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "the history of site {{ $labels.site }} is damaged"
          command: "journalctl -u payswitch -g history"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#history-damaged
      - alert: PayswitchMerchantsLockedOut
        expr: "payswitch_merchants_locked_out > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} cannot read the keys of some merchants"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#merchants-locked-out
      - alert: PayswitchChannelMisfit
        expr: "payswitch_channel_misfit == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "channel {{ $labels.channel }} is another service in the log than at site {{ $labels.site }}"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-misfit
      - alert: PayswitchChannelDown
        expr: "(payswitch_channel_up == 0 or payswitch_channel_failing == 1) unless payswitch_channel_unused == 1"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} does not reach channel {{ $labels.channel }}"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#channel-down
      - alert: PayswitchAccountMissing
        expr: "payswitch_channel_account_missing == 1"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} has no keys for an account that channel {{ $labels.channel }} shall charge"
          command: "journalctl -u payswitch -g 'has no account'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#account-missing
      - alert: PayswitchNotSent
        expr: "increase(payswitch_channel_not_sent_total[1m]) > 10 and increase(payswitch_channel_not_sent_total[1m]) > increase(payswitch_channel_answered_total[1m])"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "most payments do not get from site {{ $labels.site }} to channel {{ $labels.channel }}, and fail"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#not-sent
      - alert: PayswitchNotReady
        expr: "payswitch_ready == 0"
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} takes no new payments"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#not-ready
      - alert: PayswitchServerErrors
        expr: "sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) >= 5 and sum by (instance) (increase(payswitch_http_requests_total{status=~\"5..\"}[1m])) > 0.05 * sum by (instance) (increase(payswitch_http_requests_total[1m]))"
        for: 120s
        labels:
          severity: page
        annotations:
          summary: "over 5% of the HTTP API's responses at {{ $labels.instance }} are 5xx errors"
          command: "journalctl -u payswitch -u payswitch-http -g 'HTTP error'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#server-errors
      - alert: PayswitchServerSilent
        expr: "up{job=\"payswitch-http\"} == 0"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "the HTTP API server {{ $labels.instance }} does not respond"
          command: "systemctl status payswitch-http"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#server-silent
      - alert: PayswitchLimitReached
        expr: "sum without (kind) (increase(payswitch_alarms_total{kind=\"limit_reached\"}[10m])) > 0 or payswitch_limits_reached > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a limit is used up, or was within ten minutes: that refuses new payments"
          command: "journalctl -u payswitch -g 'used up'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#limit-reached
      - alert: PayswitchInvariantViolated
        expr: "increase(payswitch_alarms_total{kind=\"invariant_violated\"}[10m]) > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a refund or failover was rejected because it would violate a money invariant"
          command: "journalctl -u payswitch -g InvariantViolated"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#invariant-violated
      - alert: PayswitchMerchantFrozen
        expr: "max(payswitch_risk_frozen_merchants) > 0"
        for: 0s
        labels:
          severity: page
        annotations:
          summary: "a risk rule has frozen a merchant, whose new payments are refused"
          command: "payswitch admin risk"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#merchant-frozen
      - alert: PayswitchApprovalsFell
        expr: "sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[5m])) / sum by (channel) (rate(payswitch_channel_outcomes_total[5m])) <= 0.5 * (sum by (channel) (rate(payswitch_channel_outcomes_total{outcome=\"approved\"}[1h] offset 5m)) / sum by (channel) (rate(payswitch_channel_outcomes_total[1h] offset 5m)) > 0) and sum by (channel) (increase(payswitch_channel_outcomes_total[5m])) >= 50"
        for: 60s
        labels:
          severity: page
        annotations:
          summary: "channel {{ $labels.channel }} approves at most half of the share that it did in the hour before"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#approvals-fell
      - alert: PayswitchOverloaded
        expr: "sum by (site) (rate(payswitch_refusals_total{code=\"OVERLOADED\"}[1m])) > 0 or sum by (site) (rate(payswitch_throttles_total[1m])) > 0"
        for: 120s
        labels:
          severity: page
        annotations:
          summary: "site {{ $labels.site }} is overloaded: it refuses payments, or tells gateways to"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#overloaded
      - alert: PayswitchNoPayments
        expr: "sum(increase(payswitch_channel_outcomes_total[5m])) == 0 and sum(increase(payswitch_channel_outcomes_total[1h] offset 5m)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "no payment has come for five minutes, and there were some in the hour before"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#no-payments
      - alert: PayswitchIntegrity
        expr: "increase(payswitch_alarms_total{kind=\"integrity\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a channel named another amount, currency or number than was asked"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#integrity
      - alert: PayswitchManual
        expr: "sum(max by (shard) (payswitch_orders_manual)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "payments or refunds wait for a decision"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#manual
      - alert: PayswitchRefundStuck
        expr: "sum(max by (shard) (payswitch_refunds_stuck)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "refunds cannot go on until somebody acts at the payment service"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#refund-stuck
      - alert: PayswitchInDoubtTooLong
        expr: "increase(payswitch_alarms_total{kind=\"in_doubt_too_long\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a channel leaves payments without an answer; payswitch keeps asking"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#in-doubt-too-long
      - alert: PayswitchOrphanSuccess
        expr: "increase(payswitch_alarms_total{kind=\"orphan_success\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a charge appeared after its attempt was given up, and goes back"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#orphan-success
      - alert: PayswitchConflict
        expr: "increase(payswitch_alarms_total{kind=\"conflict\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a channel contradicted its final word; the outcome stays"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#conflict
      - alert: PayswitchUnverified
        expr: "increase(payswitch_alarms_total{kind=\"unverified\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a channel spoke of money that no record counts; the switch does not follow that up"
          command: "payswitch admin in-doubt"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#unverified
      - alert: PayswitchRiskFound
        expr: "max by (rule) (increase(payswitch_risk_findings_total{mode!=\"observe\"}[10m])) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the risk rule {{ $labels.rule }} has found a merchant"
          command: "payswitch admin risk"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#risk-found
      - alert: PayswitchBillDiffers
        expr: "payswitch_bills_differing_days > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a payment service's bill differs from the books of site {{ $labels.site }}"
          command: "payswitch reconcile"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#bill-differs
      - alert: PayswitchBillOverdue
        expr: "payswitch_bills_overdue_days > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} has not compared a payment service's bill within a day"
          command: "journalctl -u payswitch-reconcile"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#bill-overdue
      - alert: PayswitchWebhookStalled
        expr: "max by (webhook) (payswitch_webhook_stalled) == 1"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "webhook {{ $labels.webhook }} has taken nothing for five minutes, and events wait for it"
          command: "journalctl -u payswitch -u payswitch-http -g webhook"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#webhook-stalled
      - alert: PayswitchEventsUnsubscribed
        expr: "sum(payswitch_events_unsubscribed) + sum(payswitch_events_without_webhook) > 0"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "outcome events wait that no webhook and no gateway has subscribed to for five minutes"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#events-unsubscribed
      - alert: PayswitchEventsGivenUp
        expr: "sum(max by (shard) (payswitch_events_given_up)) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "outcome events were given up, because their receiver was away"
          command: "payswitch admin events"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#events-given-up
      - alert: PayswitchAccountOut
        expr: "payswitch_channel_accounts_out > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "an account of channel {{ $labels.channel }} takes no charges at site {{ $labels.site }}"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#account-out
      - alert: PayswitchTraceOverlap
        expr: "payswitch_channel_trace_overlap == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "channel {{ $labels.channel }} shares its trace numbers, so a reversal can undo another payment"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#trace-overlap
      - alert: PayswitchOnStandby
        expr: "payswitch_channel_on_standby == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} reaches channel {{ $labels.channel }} at a stand-by address"
          command: "journalctl -u payswitch -g 'changes to'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#on-standby
      - alert: PayswitchNoticesRefused
        expr: "sum without (cause) (increase(payswitch_notices_refused_total[10m])) > 0"
        for: 900s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} keeps refusing the notices of channel {{ $labels.channel }}"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#notices-refused
      - alert: PayswitchCertificateEnds
        expr: "payswitch_certificate_end_timestamp_seconds - time() < 1209600 or payswitch_authority_end_timestamp_seconds - time() < 1209600"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a certificate between site {{ $labels.site }} and {{ $labels.shown_to }} ends within two weeks"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#certificate-ends
      - alert: PayswitchReloadRefused
        expr: "increase(payswitch_tls_reloads_total{result=\"refused\"}[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} refused a reload, or a payment service refused its new keys"
          command: "payswitch check"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#reload-refused
      - alert: PayswitchSettingsDiffer
        expr: "payswitch_peer_settings_differ > 0"
        for: 300s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} and site {{ $labels.peer }} differ in settings that must agree"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#settings-differ
      - alert: PayswitchSiteFlapping
        expr: "max by (peer) (payswitch_peer_flapping) == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.peer }} is flapping: it waits longer after each failure before it leads again"
          command: "journalctl -u payswitch -g 'peer site'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#site-flapping
      - alert: PayswitchClockOff
        expr: "payswitch_clock_offset_seconds > 2 or min without (peer) (payswitch_peer_clock_offset_seconds and payswitch_peer_up == 1) > 2 or max without (channel) (payswitch_channel_clock_off) == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "the clock of site {{ $labels.site }} is off"
          command: "timedatectl"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#clock-off
      - alert: PayswitchPeerTooFar
        expr: "payswitch_peer_too_far == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "the link from site {{ $labels.site }} to site {{ $labels.peer }} is slower than configured"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#peer-too-far
      - alert: PayswitchLinkDegraded
        expr: "payswitch_peer_link_fault{cause=~\"tcp_blocked|packet_loss\"} == 1"
        for: 30s
        labels:
          severity: ticket
        annotations:
          summary: "the link from site {{ $labels.site }} to site {{ $labels.peer }} is degraded ({{ $labels.cause }})"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#link-degraded
      - alert: PayswitchNoGateways
        expr: "payswitch_gateways_missing == 1"
        for: 60s
        labels:
          severity: ticket
        annotations:
          summary: "gateways reach other sites, but not site {{ $labels.site }}"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#no-gateways
      - alert: PayswitchCheckpointFails
        expr: "increase(payswitch_checkpoint_failures_total[10m]) > 0 or increase(payswitch_history_merge_failures_total[10m]) > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} cannot write checkpoints, or cannot merge the tables of its history"
          command: "df -h"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#checkpoint-fails
      - alert: PayswitchCheckpointDamaged
        expr: "payswitch_checkpoints_damaged > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} has set aside a corrupt or unreadable checkpoint"
          command: "journalctl -u payswitch -g checkpoint"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#checkpoint-damaged
      - alert: PayswitchBackupOld
        expr: "payswitch_backup_age_seconds > 3600"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} knows of no full backup in the last hour"
          command: "journalctl -u payswitch-backup"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-old
      - alert: PayswitchBackupLagging
        expr: "payswitch_backup_lag_seconds > 60"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} knows of no continuous backup in the last minute"
          command: "journalctl -u payswitch-backup-follow"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#backup-lagging
      - alert: PayswitchHistoryIncomplete
        expr: "payswitch_history_incomplete_shards > 0"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "site {{ $labels.site }} copies its history from the other sites"
          command: "journalctl -u payswitch -g history"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#history-incomplete
      - alert: PayswitchRestoreUnfinished
        expr: "payswitch_restore_window_age_seconds > 172800"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "a restore has been unfinished for two days"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#restore-unfinished
      - alert: PayswitchBooksStopped
        expr: "payswitch_books_stopped == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the books of site {{ $labels.site }} have stopped"
          command: "journalctl -u payswitch -g books"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-stopped
      - alert: PayswitchBooksShortOfDisk
        expr: "payswitch_books_short_of_disk == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the disk of site {{ $labels.site }} is too full for its books"
          command: "df -h"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-short-of-disk
      - alert: PayswitchBooksBehind
        expr: "payswitch_books_lag_seconds > 30"
        for: 270s
        labels:
          severity: ticket
        annotations:
          summary: "the books of site {{ $labels.site }} are behind"
          command: "payswitch admin status"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-behind
      - alert: PayswitchBooksLost
        expr: "payswitch_books_lost == 1"
        for: 0s
        labels:
          severity: ticket
        annotations:
          summary: "the books of site {{ $labels.site }} have payments that its log has lost"
          command: "journalctl -u payswitch -g 'has lost'"
          runbook_url: /usr/share/doc/payswitch/RUNBOOK.md#books-lost
