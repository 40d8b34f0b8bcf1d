//! The host's wall clock stepped by an hour, under a running switch and over
//! its restart.

use std::time::Duration;

use protocol::code::{Code, OrderState};
use protocol::message::{OrderReply, Pay, kind};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_no, merchant, now_ms, pay, signed_order, signed_pay};
use tests::{Deployment, Process, http, wait_until};

use crate::run;

const HOUR_S: i64 = 3_600;
/// A busy machine may blur a comparison of clocks this much.
const SLACK_MS: u64 = 120_000;

async fn query(gateway: &mut Gateway, m: &Merchant, no: &str) -> OrderReply {
    let order = by_no(no);
    gateway.order(&signed_order(m, kind::QUERY, order, 1)).await
}

async fn settled(gateway: &mut Gateway, m: &Merchant, no: &str) -> OrderReply {
    for _ in 0..1_200 {
        let reply = query(gateway, m, no).await;
        assert_eq!(reply.code, Code::Ok, "{no}");
        if reply.state.is_final() {
            return reply;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{no} has no final state");
}

/// A pay that is Paid at once.
async fn paid(gateway: &mut Gateway, m: &Merchant, no: &str) -> OrderReply {
    let reply = gateway.order(&signed_pay(m, &pay(m, no, 100), 1)).await;
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid), "{no}: {reply:?}");
    reply
}

/// A pay that stays in doubt and expires soon. Returns its number and expiry. On a busy machine it
/// may expire before the switch receives it.
async fn short_lived(deployment: &Deployment, m: &Merchant, no: &str) -> (String, u64) {
    let mut gateway = Gateway::open(deployment).await;
    for at in 0..20 {
        let no = format!("{no}-{at}");
        let expires_ms = m.now_ms() + 3_000;
        let order = Pay { wait_ms: 1, time_expire_ms: expires_ms, ..pay(m, &no, 100) };
        let reply = gateway.order(&signed_pay(m, &order, 1)).await;
        if reply.code == Code::Ok {
            return (no, expires_ms);
        }
        assert_eq!(reply.code, Code::Expired);
    }
    panic!("nothing is heard within 3 s");
}

/// A pay of which the outcome stays unknown.
async fn doubtful(gateway: &mut Gateway, m: &Merchant, no: &str) -> Pay<'static> {
    let order = Pay { wait_ms: 1, ..pay(m, no, 100) };
    let reply = gateway.order(&signed_pay(m, &order, 1)).await;
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing), "{no}");
    order
}

/// The size of the channel's ledger, which outlives the channel's process.
fn booked(deployment: &Deployment) -> u64 {
    let files = std::fs::read_dir(deployment.file("data/channel")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

/// Replaces the channel by one that charges without replying, or by a working one.
fn swap_channel(deployment: &Deployment, channel: Process, sound: bool) -> Process {
    channel.kill();
    wait_until("the link is down", || !deployment.channel_is_up());
    let faults: &[&str] = if sound { &[] } else { &["--drop-reply", "100"] };
    let channel = deployment.channel(faults);
    wait_until("the link is up", || deployment.channel_is_up());
    channel
}

/// A pay with ten minutes by the true clock.
fn timely(m: &Merchant, no: &str) -> Pay<'static> {
    Pay { time_expire_ms: now_ms() + 600_000, ..pay(m, no, 100) }
}

fn ready(deployment: &Deployment) -> (u16, String) {
    let reply = http::get(&deployment.address("admin", "listen"), "/ready");
    reply.map_or_else(|error| (0, error.to_string()), |reply| (reply.status, reply.body))
}

#[test]
fn requests_are_judged_by_a_clock_that_is_set_and_no_deadline_moves() {
    let deployment = Deployment::init(20);
    deployment.set("channels[0].reverse_after_ms", 0);
    let faults = deployment.with_faults();
    let mut channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    for (round, step) in [HOUR_S, -HOUR_S].into_iter().enumerate() {
        let name = |what: &str| format!("{what}-{round}");
        let by_host = Merchant { ahead_ms: step * 1_000, ..m.clone() };
        channel = swap_channel(&deployment, channel, false);
        run(async {
            let mut gateway = Gateway::open(&deployment).await;
            let before = doubtful(&mut gateway, &m, &name("before")).await;
            faults.step_clock(step).unwrap();
            wait_until("the step is shown", || {
                deployment.metric("clock_offset_seconds").abs_diff(3_600) < 60
            });
            // The merchants' clocks are right, so the site refuses them.
            let refused = gateway.order(&signed_pay(&m, &timely(&m, &name("stale")), 1)).await;
            assert_eq!(refused.code, Code::StaleTimestamp);
            wait_until("it says why it is not ready", || {
                let (status, reason) = ready(&deployment);
                status == 503 && reason.contains("the host's clock is 3")
            });
            // Requests by the new clock are served.
            let mut order = Pay { wait_ms: 1, ..timely(&by_host, &name("after")) };
            if step > 0 {
                // As after a pause of the machine: only new payments expire by the host's clock.
                let late = gateway.order(&signed_pay(&by_host, &order, 1)).await;
                assert_eq!(late.code, Code::Expired);
                let before = Pay { auth: order.auth, ..before };
                let retry = gateway.order(&signed_pay(&by_host, &before, 1)).await;
                assert_eq!((retry.code, retry.state), (Code::Ok, OrderState::Processing));
                order.time_expire_ms = by_host.now_ms() + 600_000;
            }
            let reply = gateway.order(&signed_pay(&by_host, &order, 1)).await;
            assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing));
            wait_until("somebody is served", || ready(&deployment).0 == 200);
            let hello = Gateway::open(&deployment).await.hello;
            assert!(hello.time_ms.abs_diff(by_host.now_ms()) < SLACK_MS, "it tells another clock");
        });
        faults.step_clock(0).unwrap();
        wait_until("its time is right again", || deployment.metric("clock_offset_seconds") == 0);
        let (short, expires_ms) = run(short_lived(&deployment, &m, &name("short")));
        wait_until("it has expired", || now_ms() > expires_ms + 1_500);
        channel = swap_channel(&deployment, channel, true);
        run(async {
            let mut gateway = Gateway::open(&deployment).await;
            for no in [name("before"), name("after")] {
                let reply = settled(&mut gateway, &m, &no).await;
                assert_eq!(reply.state, OrderState::Paid, "{no} expired by the step");
            }
            let reply = settled(&mut gateway, &m, &short).await;
            assert_eq!(reply.state, OrderState::Paid, "{short} was charged in time");
            let late = Pay { time_expire_ms: expires_ms, ..pay(&m, &name("late"), 100) };
            let reply = gateway.order(&signed_pay(&m, &late, 1)).await;
            assert_eq!(reply.code, Code::Expired, "it was given more time");
            paid(&mut gateway, &m, &name("normal")).await;
        });
    }
    switch.says("s ahead of this site's time");
    switch.says("s behind this site's");
    assert!(switch.stop().success());
}

/// An hour ahead from its start on; then its host's clock is put right.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_whose_clock_is_not_the_others_says_so_and_does_not_lead() {
    let mut cluster = Cluster::init(3, 40).with_quick_returns();
    let _channel = cluster.deployment.channel(&[]);
    (2..=3).for_each(|site| cluster.start_site(site));
    (2..=3).for_each(|site| cluster.wait_ready(site));
    let faults = cluster.deployment.with_faults();
    faults.step_clock(HOUR_S).unwrap();
    cluster.bring_up(1);
    wait_until("all say so", || {
        let says = |site: u8| cluster.process(site).printed().contains("one of them is wrong");
        (1..=3).all(says)
    });
    cluster.process(1).says("this site does not lead");
    let deployment = &cluster.deployment;
    let off = deployment.labelled_metric("peer_clock_offset_seconds", "peer=\"2\"");
    assert!(off.abs_diff(3_600) < 60, "{off}");
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        let refused = gateway.order(&signed_pay(&m, &pay(&m, "stale", 100), 1)).await;
        assert_eq!(refused.code, Code::StaleTimestamp);
        wait_until("it names a site", || ready(deployment).1.contains("ahead of site"));

        faults.step_clock(0).unwrap();
        wait_until("the clock is right", || ready(deployment).0 == 200);
        // The site's own clock is still wrong, so it forwards everything.
        for at in 0..40 {
            paid(&mut gateway, &merchant(deployment, at), "early").await;
        }
    });
    assert!(!cluster.process(1).printed().contains("site 1 leads"));
    cluster.stop(1);
    cluster.bring_up(1);
    wait_until("it leads again", || (0..12).any(|shard| cluster.leader(1, shard) == 1));
}

#[test]
fn a_step_over_a_restart_charges_nothing_twice_and_shuts_nobody_out() {
    let deployment = Deployment::init(20);
    let faults = deployment.with_faults();
    let channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let mut m = merchant(&deployment, 0);
    let early = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        paid(&mut gateway, &m, "early").await
    });
    let channel = swap_channel(&deployment, channel, false);
    let before = booked(&deployment);
    let doubt = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        doubtful(&mut gateway, &m, "doubt").await
    });
    wait_until("it is charged", || booked(&deployment) > before);
    switch.kill();

    faults.step_clock(HOUR_S).unwrap();
    // After the expiry, the switch would reverse the charge at a silent channel.
    channel.kill();
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    m.ahead_ms = HOUR_S * 1_000;
    let (late, told) = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert!(gateway.hello.time_ms.abs_diff(m.now_ms()) < SLACK_MS);
        // By the site's clock it has expired, but its charge was in time.
        let doubt = settled(&mut gateway, &m, "doubt").await;
        assert_eq!(doubt.state, OrderState::Paid);
        let again = query(&mut gateway, &m, "early").await;
        assert_eq!((again.state, again.finished_at_ms), (OrderState::Paid, early.finished_at_ms));
        (paid(&mut gateway, &m, "late").await, doubt)
    });

    faults.step_clock(0).unwrap();
    m.ahead_ms = 0;
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for _ in 0..120 {
            let refused = gateway.order(&signed_pay(&m, &pay(&m, "too-early", 100), 1)).await;
            assert_eq!(refused.code, Code::Expired);
            if ready(&deployment).1.contains("Restart the site") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        panic!("it never says what helps");
    });
    switch.kill();

    let switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert!(gateway.hello.time_ms.abs_diff(now_ms()) < SLACK_MS);
        // The merchant's last payments are an hour in the future.
        for at in 0..20 {
            paid(&mut gateway, &m, &format!("again-{at}")).await;
        }
        let outcome = |reply: &OrderReply| {
            (reply.state, reply.transaction_id, reply.finished_at_ms, reply.refunded)
        };
        for (no, told) in [("early", &early), ("late", &late), ("doubt", &told)] {
            let found = query(&mut gateway, &m, no).await;
            assert_eq!(outcome(&found), outcome(told), "{no} changed");
        }
        // Its expiry is in the future again, and its outcome does not change.
        let replay = gateway.order(&signed_pay(&m, &doubt, 9)).await;
        assert_eq!(
            (replay.code, replay.state, replay.replayed),
            (Code::Ok, OrderState::Paid, true)
        );
    });
    assert!(switch.stop().success());
}
