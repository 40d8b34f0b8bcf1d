use super::*;
use crate::admin::api::*;

fn healthy() -> Status {
    let site = |site| SiteStatus { site, leads: 12, lag_s: Some(0), ..Default::default() };
    let links = vec![LinkStatus { to: 2, up: true, ..Default::default() }];
    let load = Some(LoadStatus { percent: 79, ..Default::default() });
    let channel = ChannelStatus { name: "bank".into(), up: true, load, ..Default::default() };
    Status {
        site: 1,
        version: "0.6.0".into(),
        uptime_s: 99_999_999,
        ready: true,
        sites: (1..=9).map(site).collect(),
        reach: vec![ReachStatus { site: 1, links, ..Default::default() }],
        shards: vec![ShardStatus { leader: 1, open: 99_999, ..Default::default() }; 108],
        channels: vec![channel; 32],
        certificates: vec![CertificateStatus::default(); 40],
        books: Some(BooksStatus { state: "current".into(), ..Default::default() }),
        risk: Some(RiskStatus { digest: "87da54c0".into(), differs_at: Vec::new() }),
        level: LevelStatus { text: "format level 10 is in force".into(), ..Default::default() },
        ..Default::default()
    }
}

fn raise(status: &mut Status, name: &str) {
    status.alarms = vec![RaisedAlarm { name: name.into(), ..Default::default() }];
}

fn drain(channel: &mut ChannelStatus) {
    channel.drained = Some(DrainStatus::default());
}

/// A change to a healthy status, and the text that it must produce.
type Case = (fn(&mut Status), &'static str);

fn changed(change: fn(&mut Status)) -> String {
    let mut status = healthy();
    change(&mut status);
    text(&status)
}

#[test]
fn a_large_healthy_cluster_fits_a_screen_between_two_prompts() {
    let shown = text(&healthy());
    assert!(shown.starts_with("Payments are operational.\nNo active alarms.\n"), "{shown}");
    assert!(shown.lines().count() <= 22 && shown.lines().all(|it| it.len() <= 80), "{shown}");
}

#[test]
fn the_verdict_comes_first() {
    let cases: &[Case] = &[
        (|it| (it.ready, it.reason) = (false, "x".into()), "Site 1 is not ready for payments: x."),
        (|it| raise(it, "NotSent"), "Payments are failing."),
        (|it| raise(it, "ShardWithoutLeader"), "Payments are failing."),
        (|it| it.channels.iter_mut().for_each(drain), "Site 1 has no available channel."),
        (|it| it.channels = vec![Default::default()], "Site 1 has no available channel."),
        (
            |it| {
                it.unserved = vec![Unserved { wallet: Some("a".into()), methods: vec!["B".into()] }]
            },
            "Some payments have no channel: a (B).",
        ),
        (|it| raise(it, "SiteAway"), "Payments are operational, but check the alarms."),
        (|it| it.drained = vec![2], "Payments are operational, but site 2 is drained."),
    ];
    for &(change, verdict) in cases {
        assert_eq!(changed(change).lines().next(), Some(verdict));
    }
}

#[test]
fn no_trouble_is_hidden_even_without_an_alarm() {
    let cases: &[Case] = &[
        (|it| raise(it, "DiskFull"), "RUNBOOK.md#disk-full"),
        (|it| it.restore.get_or_insert_default().held = true, "restore resume"),
        (|it| it.limited_merchants.push(Default::default()), "keep hitting a limit"),
        (|it| it.sites[1].state = SiteState::Unreachable, "site 2: unreachable"),
        (|it| it.sites[1].lag_s = Some(7), "7 s at site 2"),
        (|it| it.sites[1].lag_s = None, "unknown at site 2"),
        (|it| it.reach[0].links[0].up = false, "link from"),
        (|it| it.reach[0].links[0].via = Some(3), "link from"),
        (|it| it.reach[0].links[0].cause = Some("packet_loss".into()), "link from"),
        (|it| it.reach[0].unreachable_channels.push("bank".into()), "bank"),
        (|it| it.reach[0].gateways_missing = true, "none remote"),
        (|it| it.shards[5].learners.push(2), "no vote"),
        (|it| (it.shards[5].in_doubt, it.shards[5].unpaid) = (9, 2), " 7 in doubt"),
        (|it| it.shards[5].manual = 7, " 7 manual"),
        (|it| it.shards[5].events_age_s = 7, "oldest for 7 s"),
        (|it| it.shards[5].events_given_up = 7, " 7 abandoned"),
        (|it| it.books.as_mut().unwrap().state = "behind".into(), "books: behind"),
        (|it| it.risk.as_mut().unwrap().differs_at.push(2), "site 2 has other rules"),
        (|it| it.messages_lost = 7, "7 dropped"),
        (|it| it.http_shed = 7, "7 payments shed"),
        (|it| it.level.text += "; level 11 waits", "level 11 waits"),
        (|it| it.channels[3].up = false, "(bank) is down"),
        (|it| it.channels[3].failing_percent = 70, "fails up to 70%"),
        (
            |it| it.channels[3].breakers.get_or_insert_default().open = vec![Breaker::default(); 5],
            "not listed: 2",
        ),
        (|it| it.channels[3].no_response = 7, " 7 requests got no response"),
        (|it| drain(&mut it.channels[3]), "is drained"),
        (|it| it.channels[..2].iter_mut().for_each(drain), "32 of 32 up, 2 drained,"),
        (|it| it.channels[3].load.as_mut().unwrap().full = true, "is full"),
        (|it| it.channels[3].load.as_mut().unwrap().percent = 80, "uses 80%"),
        (|it| it.channels[3].load.as_mut().unwrap().quotas.push(Default::default()), "quota"),
        (
            |it| it.channels[3].load.as_mut().unwrap().suspended_quotas.push("a".into()),
            "a: quota suspended",
        ),
        (|it| it.routes.wait_for_restart.push("log".into()), "restart needed"),
        (|it| it.certificates[3].rejected = "wrong CA".into(), "wrong CA"),
    ];
    for &(change, trouble) in cases {
        let shown = changed(change);
        assert!(shown.contains(trouble), "{trouble}: {shown}");
        assert!(!text(&healthy()).contains(trouble), "{trouble}");
    }
}

#[test]
fn a_channel_that_gets_no_payments_is_not_available() {
    let shown = changed(|it| {
        (it.channels[0].unrouted, it.channels[1].misfit) = (true, "disabled".into());
        it.channels[2..].iter_mut().for_each(drain);
    });
    assert!(shown.starts_with("Site 1 has no available channel."), "{shown}");
}

#[test]
fn a_witness_does_not_report_its_channels_as_down() {
    let shown = changed(|it| {
        it.sites[0].state = SiteState::Witness;
        it.channels = vec![ChannelStatus::default()];
    });
    assert!(shown.starts_with("Site 1 is a working witness") && !shown.contains("down"), "{shown}");
}

#[test]
fn a_channels_maintenance_windows_take_one_line() {
    let mut status = healthy();
    let window = DrainStatus { until_ms: Some(9_000_000), ..Default::default() };
    status.channels[0].maintenance = vec![window.clone(); 7];
    let line = "channel 0 has maintenance at 1970-01-01 08:00:00 +08:00 for 2h 30m (+6 more)\n";
    assert!(text(&status).contains(line), "{}", text(&status));

    (status.channels[0].in_maintenance, status.channels[0].drained) = (true, Some(window));
    let shown = text(&status);
    assert!(shown.contains("is in maintenance until 1970-01-01 10:30:00 +08:00"), "{shown}");
    assert_eq!(shown.lines().count(), text(&healthy()).lines().count() + 1, "{shown}");
}
