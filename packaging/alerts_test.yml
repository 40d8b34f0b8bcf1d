# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - name: One of three sites dies. The others lead its shards after a moment.
    interval: 5s
    input_series:
      - { series: 'up{job="payswitch", instance="a"}', values: 1x120 }
      - { series: 'up{job="payswitch", instance="c"}', values: 1x60 0x60 }
      - { series: 'payswitch_peer_up{site="1", peer="3"}', values: 1x60 0x60 }
      - { series: 'payswitch_peer_up{site="2", peer="3"}', values: 1x60 0x60 }
      - { series: 'payswitch_peer_member{site="2", peer="3"}', values: 1x120 }
      - { series: 'payswitch_peer_up{site="2", peer="1"}', values: 1x120 }
      - { series: 'payswitch_shard_leader{site="1", shard="4"}', values: 0x61 1x59 }
      - { series: 'payswitch_shard_leader{site="3", shard="4"}', values: 1x60 stale }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
      - expr: count by (alertname, peer, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="PayswitchSiteAway", peer="3"}', value: 1 }
          - { labels: '{alertname="PayswitchSiteSilent", instance="c"}', value: 1 }

  - name: The disk of site 2 hangs, and all sites report it once. Site 1 is slow, and site 3 lags briefly.
    interval: 5s
    input_series:
      - { series: 'payswitch_disk_hung{site="1", peer="2"}', values: 0 1x20 }
      - { series: 'payswitch_disk_hung{site="2", peer="2"}', values: 0 1x20 }
      - { series: 'payswitch_disk_hung{site="1", peer="3"}', values: 0 1 0x19 }
      - { series: 'payswitch_disk_slow{site="1"}', values: 1x20 }
      - { series: 'payswitch_disk_slow{site="3"}', values: 0x20 }
      - { series: 'payswitch_replication_lag_seconds{site="1", peer="2"}', values: 0+5x20 }
      - { series: 'payswitch_replication_lag_seconds{site="3", peer="2"}', values: 0+5x20 }
      - { series: 'payswitch_replication_lag_seconds{site="1", peer="3"}', values: 0+5x6 0x13 }
    promql_expr_test:
      - expr: count by (alertname, site, peer) (last_over_time(ALERTS{alertstate="firing"}[1m]))
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="PayswitchDiskHung", peer="2"}', value: 1 }
          - { labels: '{alertname="PayswitchDiskSlow", site="1"}', value: 1 }
          - { labels: '{alertname="PayswitchSiteLagging", peer="2"}', value: 1 }

  - name: A backup that lags by a minute is a ticket, and pages after five.
    interval: 1m
    input_series:
      - { series: 'payswitch_backup_lag_seconds{site="1"}', values: 1+60x10 }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="PayswitchBackupLagging", severity="ticket"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="page"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="PayswitchBackupStalled"}', value: 1 }

  - name: A shard without a leader is told, a link that one site alone has lost is not.
    interval: 5s
    input_series:
      - { series: 'payswitch_shard_leader{site="1", shard="4"}', values: 1x10 0x50 }
      - { series: 'payswitch_shard_leader{site="2", shard="4"}', values: 0x60 }
      - { series: 'payswitch_shard_leader{site="2", shard="5"}', values: 1x60 }
      - { series: 'payswitch_peer_up{site="1", peer="3"}', values: 0x60 }
      - { series: 'payswitch_peer_member{site="1", peer="3"}', values: 1x60 }
      - { series: 'payswitch_peer_up{site="2", peer="3"}', values: 1x60 }
    promql_expr_test:
      - expr: count by (alertname, shard) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="PayswitchShardWithoutLeader", shard="4"}', value: 1 }

  - name: Site 4 awaits `member add`, and does not know that site 3 was removed.
    interval: 5s
    input_series:
      - { series: 'payswitch_non_member{site="1"}', values: 0x20 }
      - { series: 'payswitch_non_member{site="4"}', values: 1x20 }
      - { series: 'payswitch_ready{site="1"}', values: 0x20 }
      - { series: 'payswitch_ready{site="4"}', values: 0x20 }
      - { series: 'payswitch_peer_up{site="4", peer="3"}', values: 0x20 }
      - { series: 'payswitch_peer_member{site="1", peer="3"}', values: 0x20 }
      - { series: 'payswitch_peer_member{site="4", peer="3"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, site) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="PayswitchNotReady", site="1"}', value: 1 }

  - name: An unused channel may be down.
    interval: 5s
    input_series:
      - { series: 'payswitch_channel_up{site="1", channel="old"}', values: 0x20 }
      - { series: 'payswitch_channel_unused{site="1", channel="old"}', values: 1x20 }
      - { series: 'payswitch_channel_up{site="2", channel="old"}', values: 0x20 }
      - { series: 'payswitch_channel_unused{site="2", channel="old"}', values: 0x20 }
      - { series: 'payswitch_channel_up{site="1", channel="planned"}', values: 0x20 }
      - { series: 'payswitch_channel_maintenance{site="1", channel="planned"}', values: 1x20 }
      - { series: 'payswitch_channel_up{site="4", channel="old"}', values: 1x20 }
      - { series: 'payswitch_channel_failing{site="4", channel="old"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, site) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="PayswitchChannelDown", site="2"}', value: 1 }
          - { labels: '{alertname="PayswitchChannelDown", site="4"}', value: 1 }

  - name: Each further account that is out is a new alert, also at another channel. Sites share one.
    interval: 1m
    input_series:
      - { series: 'payswitch_channel_accounts_out{site="1", channel="wechat"}', values: 1x5 2x3 }
      - { series: 'payswitch_channel_accounts_out{site="2", channel="wechat"}', values: 1x9 }
      - { series: 'payswitch_channel_accounts_out{site="1", channel="alipay"}', values: 0x2 1x6 }
    promql_expr_test:
      - expr: count(last_over_time(ALERTS{alertname="PayswitchAccountOut"}[10m]))
        eval_time: 2m
        exp_samples: [{ labels: "{}", value: 1 }]
      - expr: count(last_over_time(ALERTS{alertname="PayswitchAccountOut"}[10m]))
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 2 }]
      - expr: count(last_over_time(ALERTS{alertname="PayswitchAccountOut"}[10m]))
        eval_time: 8m
        exp_samples: [{ labels: "{}", value: 3 }]

  - name: Polls find most payments first. That is normal without callbacks, for a few, and for refreshes.
    interval: 5m
    input_series:
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="blocked", found_by="poll"}', values: 0+5x12 60x18 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="blocked", found_by="callback"}', values: 0x12 5+5x17 }
      - { series: 'payswitch_channel_expects_callbacks{site="1", channel="blocked"}', values: 1x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="bridge", found_by="poll"}', values: 0+5x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="bridge", found_by="callback"}', values: 0x30 }
      - { series: 'payswitch_channel_expects_callbacks{site="1", channel="bridge"}', values: 0x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="quiet", found_by="poll"}', values: 0x3 5x26 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="quiet", found_by="callback"}', values: 0x30 }
      - { series: 'payswitch_channel_expects_callbacks{site="1", channel="quiet"}', values: 1x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="sound", found_by="poll"}', values: 0+5x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="1", channel="sound", found_by="refresh"}', values: 0+50x30 }
      - { series: 'payswitch_channel_paid_offers_total{site="2", channel="sound", found_by="callback"}', values: 0+6x30 }
      - { series: 'payswitch_channel_expects_callbacks{site="1", channel="sound"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname, channel) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="PayswitchCallbacksMissing", channel="blocked"}', value: 1 }
      - expr: ALERTS
        eval_time: 100m

  - name: A leader rejects a record that would violate a money invariant.
    interval: 5s
    input_series:
      - { series: 'payswitch_alarms_total{site="1", kind="invariant_violated"}', values: 0x30 1x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="PayswitchInvariantViolated"}', value: 1 }

  - name: A channel declines half of the payments that it approved before. A quiet one may.
    interval: 1m
    input_series:
      - { series: 'payswitch_channel_outcomes_total{site="1", channel="bank", outcome="approved"}', values: 0+95x90 8550+45x10 }
      - { series: 'payswitch_channel_outcomes_total{site="1", channel="bank", outcome="declined"}', values: 0+5x90 450+55x10 }
      - { series: 'payswitch_channel_outcomes_total{site="1", channel="quiet", outcome="approved"}', values: 0+4x90 360x10 }
      - { series: 'payswitch_channel_outcomes_total{site="1", channel="quiet", outcome="declined"}', values: 0x90 0+4x10 }
    promql_expr_test:
      - expr: count by (alertname, channel) (ALERTS{alertstate="firing"})
        eval_time: 85m
      - expr: count by (alertname, channel) (ALERTS{alertstate="firing"})
        eval_time: 98m
        exp_samples:
          - { labels: '{alertname="PayswitchApprovalsFell", channel="bank"}', value: 1 }

  - name: A finding is told once for all sites, unless it is only observed. A freeze is told until its release.
    interval: 1m
    input_series:
      - { series: 'payswitch_risk_findings_total{site="1", rule="takings", mode="observe"}', values: 0+1x40 }
      - { series: 'payswitch_risk_findings_total{site="1", rule="night", mode="freeze"}', values: 0x5 1x35 }
      - { series: 'payswitch_risk_findings_total{site="2", rule="night", mode="freeze"}', values: 0x5 1x35 }
      - { series: 'payswitch_risk_frozen_merchants{site="1"}', values: 0x5 1x25 0x10 }
    promql_expr_test:
      - expr: count by (alertname, rule) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="PayswitchRiskFound", rule="night"}', value: 1 }
          - { labels: '{alertname="PayswitchMerchantFrozen"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PayswitchMerchantFrozen"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 38m

  - name: Lasting 5xx responses fire. A burst, a small share, a trickle and 4xx responses do not.
    interval: 15s
    input_series:
      - { series: 'payswitch_http_requests_total{instance="failing", status="200"}', values: 0+90x40 }
      - { series: 'payswitch_http_requests_total{instance="failing", status="503"}', values: 0+5x24 120x16 }
      - { series: 'payswitch_http_requests_total{instance="failing", status="504"}', values: 0+4x24 96x16 }
      - { series: 'payswitch_http_requests_total{instance="burst", status="503"}', values: 0x6 5000x34 }
      - { series: 'payswitch_http_requests_total{instance="busy", status="200"}', values: 0+1000x40 }
      - { series: 'payswitch_http_requests_total{instance="busy", status="503"}', values: 0+40x40 }
      - { series: 'payswitch_http_requests_total{instance="quiet", status="503"}', values: 0+1x40 }
      - { series: 'payswitch_http_requests_total{instance="misused", status="401"}', values: 0+100x40 }
      - { series: 'up{job="payswitch-http", instance="down"}', values: 0x24 1x16 }
    promql_expr_test:
      - expr: count by (alertname, instance) (last_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="PayswitchServerErrors", instance="failing"}', value: 1 }
          - { labels: '{alertname="PayswitchServerSilent", instance="down"}', value: 1 }
      - expr: ALERTS
        eval_time: 9m

  - name: An unclaimed charge fires, unless a probe adopts it soon.
    interval: 1m
    input_series:
      - { series: 'payswitch_unclaimed_charges{site="1"}', values: 0 2x9 }
      - { series: 'payswitch_unclaimed_charges{site="2"}', values: 0 9 3 0x7 }
    promql_expr_test:
      - expr: count by (alertname, site) (last_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="PayswitchUnclaimedCharges", site="1"}', value: 1 }
