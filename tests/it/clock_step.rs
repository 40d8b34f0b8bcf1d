//! The host's wall clock jumps by an hour, while the switch runs and across its restart.

use std::time::Duration;

use protocol::code::{Code, OrderState};
use protocol::message::{OrderReply, Pay, kind};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, by_id, merchant, now_ms, pay, signed_order, signed_pay};
use tests::{Deployment, Process, http, wait_until};

use crate::run;

const HOUR_S: i64 = 3_600;
/// A busy machine may blur a comparison of clocks this much.
const SLACK_MS: u64 = 120_000;

async fn query(gateway: &mut Gateway, m: &Merchant, order_id: &str) -> OrderReply {
    let order = by_id(order_id);
    gateway.order(&signed_order(m, kind::QUERY, order, 1)).await
}

async fn wait_final(gateway: &mut Gateway, m: &Merchant, order_id: &str) -> OrderReply {
    for _ in 0..1_200 {
        let reply = query(gateway, m, order_id).await;
        assert_eq!(reply.code, Code::Ok, "{order_id}");
        if reply.state.is_final() {
            return reply;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{order_id} has no final state");
}

/// Makes a payment that succeeds at once.
async fn paid(gateway: &mut Gateway, m: &Merchant, order_id: &str) -> OrderReply {
    let reply = gateway.order(&signed_pay(m, &pay(m, order_id, 100), 1)).await;
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Paid), "{order_id}: {reply:?}");
    reply
}

/// Makes a payment that stays in doubt and expires soon. Returns its order ID and expiry. On a busy
/// machine it may expire before the switch receives it.
async fn short_lived(deployment: &Deployment, m: &Merchant, order_id: &str) -> (String, u64) {
    let mut gateway = Gateway::open(deployment).await;
    for at in 0..20 {
        let order_id = format!("{order_id}-{at}");
        let expires_ms = m.now_ms() + 3_000;
        let order = Pay { wait_ms: 1, time_expire_ms: expires_ms, ..pay(m, &order_id, 100) };
        let reply = gateway.order(&signed_pay(m, &order, 1)).await;
        if reply.code == Code::Ok {
            return (order_id, expires_ms);
        }
        assert_eq!(reply.code, Code::Expired);
    }
    panic!("nothing is heard within 3 s");
}

/// Makes a payment whose outcome stays unknown.
async fn in_doubt(gateway: &mut Gateway, m: &Merchant, order_id: &str) -> Pay<'static> {
    let order = Pay { wait_ms: 1, ..pay(m, order_id, 100) };
    let reply = gateway.order(&signed_pay(m, &order, 1)).await;
    assert_eq!((reply.code, reply.state), (Code::Ok, OrderState::Processing), "{order_id}");
    order
}

/// The size of the channel's ledger, which outlives the channel's process.
fn ledger_size(deployment: &Deployment) -> u64 {
    let files = std::fs::read_dir(deployment.file("data/channel")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

/// Replaces the channel by one that charges without replying, or by a working one.
fn swap_channel(deployment: &Deployment, channel: Process, works: bool) -> Process {
    channel.kill();
    wait_until("the link is down", || !deployment.channel_is_up());
    let faults: &[&str] = if works { &[] } else { &["--drop-reply", "100"] };
    let channel = deployment.channel(faults);
    wait_until("the link is up", || deployment.channel_is_up());
    channel
}

/// A payment request that expires in ten minutes by the true clock.
fn timely(m: &Merchant, order_id: &str) -> Pay<'static> {
    Pay { time_expire_ms: now_ms() + 600_000, ..pay(m, order_id, 100) }
}

fn ready(deployment: &Deployment) -> (u16, String) {
    let reply = http::get(&deployment.address("admin", "listen"), "/ready");
    reply.map_or_else(|error| (0, error.to_string()), |reply| (reply.status, reply.body))
}

#[test]
fn requests_are_checked_by_the_stepped_clock_and_no_deadline_moves() {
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
            let before = in_doubt(&mut gateway, &m, &name("before")).await;
            faults.step_clock(step).unwrap();
            wait_until("the step is shown", || {
                deployment.metric("clock_offset_seconds").abs_diff(3_600) < 60
            });
            // The merchants' clocks are right, so the site rejects their requests.
            let rejected = gateway.order(&signed_pay(&m, &timely(&m, &name("stale")), 1)).await;
            assert_eq!(rejected.code, Code::StaleTimestamp);
            wait_until("it says why it is not ready", || {
                let (status, reason) = ready(&deployment);
                status == 503 && reason.contains("the host's clock is 3")
            });
            // Requests by the new clock are served.
            let mut order = Pay { wait_ms: 1, ..timely(&by_host, &name("after")) };
            if step > 0 {
                // A step forward looks like a pause of the machine, in which the hour has really
                // passed. A new payment's expiry is therefore checked against the host's clock,
                // while a payment that was already accepted keeps its remaining time.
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
            for order_id in [name("before"), name("after")] {
                let reply = wait_final(&mut gateway, &m, &order_id).await;
                assert_eq!(reply.state, OrderState::Paid, "{order_id} expired by the step");
            }
            let reply = wait_final(&mut gateway, &m, &short).await;
            assert_eq!(reply.state, OrderState::Paid, "{short} was charged in time");
            let late = Pay { time_expire_ms: expires_ms, ..pay(&m, &name("late"), 100) };
            let reply = gateway.order(&signed_pay(&m, &late, 1)).await;
            assert_eq!(reply.code, Code::Expired, "it was given more time");
            paid(&mut gateway, &m, &name("normal")).await;
        });
    }
    switch.wait_log("s ahead of this site's time");
    switch.wait_log("s behind this site's");
    assert!(switch.stop().success());
}

/// The site starts an hour ahead, and then its host's clock is corrected.
#[test]
#[ignore = "slow: .ci/run tests"]
fn a_site_with_a_skewed_clock_reports_it_and_does_not_lead() {
    let mut cluster = Cluster::init(3, 40).with_fast_failback();
    let _channel = cluster.deployment.channel(&[]);
    (2..=3).for_each(|site| cluster.start_site(site));
    (2..=3).for_each(|site| cluster.wait_ready(site));
    let faults = cluster.deployment.with_faults();
    faults.step_clock(HOUR_S).unwrap();
    cluster.bring_up(1);
    wait_until("all say so", || {
        let has_logged =
            |site: u8| cluster.process(site).printed().contains("one of them is wrong");
        (1..=3).all(has_logged)
    });
    cluster.process(1).wait_log("this site does not lead");
    let deployment = &cluster.deployment;
    let off = deployment.labelled_metric("peer_clock_offset_seconds", "peer=\"2\"");
    assert!(off.abs_diff(3_600) < 60, "{off}");
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        let rejected = gateway.order(&signed_pay(&m, &pay(&m, "stale", 100), 1)).await;
        assert_eq!(rejected.code, Code::StaleTimestamp);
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
fn a_step_across_a_restart_charges_nothing_twice_and_locks_nobody_out() {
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
    let before = ledger_size(&deployment);
    let doubt = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        in_doubt(&mut gateway, &m, "doubt").await
    });
    wait_until("it is charged", || ledger_size(&deployment) > before);
    switch.kill();

    faults.step_clock(HOUR_S).unwrap();
    // After the expiry, the switch would reverse the charge at a silent channel.
    channel.kill();
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    m.ahead_ms = HOUR_S * 1_000;
    let (late, reported) = run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert!(gateway.hello.time_ms.abs_diff(m.now_ms()) < SLACK_MS);
        // By the site's clock it has expired, but its charge was in time.
        let doubt = wait_final(&mut gateway, &m, "doubt").await;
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
            let rejected = gateway.order(&signed_pay(&m, &pay(&m, "too-early", 100), 1)).await;
            assert_eq!(rejected.code, Code::Expired);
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
        for (order_id, reported) in [("early", &early), ("late", &late), ("doubt", &reported)] {
            let found = query(&mut gateway, &m, order_id).await;
            assert_eq!(outcome(&found), outcome(reported), "{order_id} changed");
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
