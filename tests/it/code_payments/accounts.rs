//! A failing account, a slow provider, and what operators see of both.

use protocol::code::Reason;
use protocol::message::OrderReply;
use tests::caller::barcode;

use super::*;

const BARCODE: &[u8] = b"134567890123456789";

impl World {
    pub(super) fn assign_first_account(&self) {
        self.deployment.assign("*", &self.wallet);
    }

    /// Makes a barcode payment, and returns the first response.
    fn send(&self, id: &str) -> OrderReply {
        let m = merchant(&self.deployment, 0);
        let order = signed_pay(&m, &Pay { wait_ms: 2_000, ..barcode_pay(&m, id, BARCODE) }, 1);
        crate::send_one(&self.deployment, &order)
    }

    fn explain(&self, id: &str) -> String {
        done(&self.deployment.admin(&["explain", merchant(&self.deployment, 0).id.as_str(), id]))
    }
}

#[test]
fn a_damaged_file_takes_one_account_out_until_it_is_replaced() {
    let world = World::start("");
    let deployment = &world.deployment;
    let shown = format!("channel wechat-code as {}", world.wallet.account(0));
    assert!(done(&deployment.check(1)).contains(&format!("for {shown}, until ")));
    let file = world.wallet.account_file(1, "certificate");
    let sound = std::fs::read(&file).unwrap();
    std::fs::write(&file, "damaged").unwrap();
    assert_eq!(deployment.check(1).status.code(), Some(2));

    let switch = deployment.serve();
    world.deployment.wait_alarm("AccountOut", true);
    let status = text(&deployment.admin(&["status"]));
    assert!(status.contains("no readable certificate") && status.contains(&shown), "{status}");
    assert!(
        deployment
            .labelled_metric("certificate_end_timestamp_seconds", &format!("shown_to=\"{shown}\""))
            > 0
    );
    deployment.wait_providers();
    world.assign_first_account();
    assert_eq!(charge(deployment, "beside", BARCODE), (Code::Ok, OrderState::Paid));

    // Notepad saves files with a byte order mark.
    std::fs::write(&file, ["\u{feff}".as_bytes(), &sound].concat()).unwrap();
    switch.signal("HUP");
    world.deployment.wait_alarm("AccountOut", false);
    std::fs::write(&file, "damaged").unwrap();
    switch.signal("HUP");
    switch.wait_log("reload failed");

    deployment
        .add_channel("own", "http", "charge", "http://127.0.0.1:1")
        .set("keys", "absent.toml");
    let faults = text(&deployment.check(1));
    assert!(
        faults.contains("no readable certificate") && faults.contains("absent.toml"),
        "{faults}"
    );
    deployment.set("routes[0].weights", [1, 2]);
    assert!(
        text(&deployment.admin(&["status"]))
            .contains("failed to reload its configuration or keys in the last ten minutes"),
        "despite that route"
    );
}

#[test]
fn a_revoked_certificate_disables_its_account_and_the_providers_error_is_shown() {
    let world = World::start("");
    let switch = world.serve();
    world.assign_first_account();
    world.wallet.replan(&format!("--revoked={}\n", world.wallet.account(0)));
    let mut number = 0;
    wait_until("a charge is rejected unsigned", || {
        number += 1;
        world.send(&format!("till-{number}")).state != OrderState::Paid
    });
    world.deployment.wait_alarm("AccountOut", true);
    let story = world.explain(&format!("till-{number}"));
    let line = story.lines().find(|line| line.contains("charge: HTTP 401, SIGN_ERROR, "));
    assert!(line.is_some_and(|line| line.contains(", request ")), "{story}");
    switch.wait_log("charge: HTTP 401, SIGN_ERROR, ");
    wait_until("payers are rejected at once", || {
        number += 1;
        world.send(&format!("till-{number}")).code == Code::ChannelUnavailable
    });

    world.wallet.replan("");
    world.deployment.wait_alarm("AccountOut", false);
}

#[test]
fn charges_that_get_no_connection_fail_as_not_sent() {
    let world = World::start("");
    let deployment = &world.deployment;
    deployment.set("channels[1].connections", 1);
    let _switch = world.serve();
    world.assign_first_account();
    world.wallet.replan("--down=all:hang\n");
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        // Once the plan applies, one request keeps the only connection for longer than others may
        // wait.
        for round in 0..10 {
            let orders = [0, 1].map(|at| {
                let order = barcode_pay(&m, &format!("till-{round}-{at}"), BARCODE);
                [1, 0].map(|wait_ms| signed_pay(&m, &Pay { wait_ms, ..order }, 1))
            });
            for [hasty, _] in &orders {
                gateway.order(hasty).await;
            }
            // A repeated request waits for the outcome, which follows two retries.
            for _ in 0..10 {
                if gateway.order(&orders[1][1]).await.reason == Reason::NotSent {
                    return;
                }
            }
        }
        panic!("charges that were never sent stay open");
    });
}

#[test]
fn a_blocked_account_is_named_with_its_code_until_a_payment_succeeds() {
    let world = World::start("");
    let _switch = world.serve();
    world.assign_first_account();
    let (caller, mut numbers) = (crate::http::Caller::new(&world.deployment), 0..);
    let pay = tests::caller::payment(barcode("134567890123456789"));
    let mut alarm_after_payment = || {
        caller.send("PUT", &format!("till-{}", numbers.next().unwrap()), &pay.to_string());
        world.deployment.alarm("AccountOut")
    };
    world.wallet.replan(&format!("--blocked={}\n", world.wallet.account(0)));
    wait_until("the alarm is raised", || alarm_after_payment().is_some());
    let alarm = world.deployment.alarm("AccountOut").unwrap().to_string();
    assert!(alarm.contains(&world.wallet.account(0)) && alarm.contains("NO_AUTH"), "{alarm}");
    world.wallet.replan("");
    wait_until("the alarm ends", || alarm_after_payment().is_none());
}

#[test]
fn a_revoked_certificate_is_one_ticket_until_it_stops_most_payments() {
    let mut cluster = Cluster::init(3, 1);
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    cluster.start();
    cluster.deployment.wait_providers();
    let m = merchant(&cluster.deployment, 0);
    cluster.admin(1, &["account", m.id.as_str(), "wechatpay", &wallet.account(0)]);
    wallet.replan(&format!("--revoked={}\n", wallet.account(0)));
    wait_until("all sites have noticed", || {
        let status = |site| cluster.deployment.site_status(site).unwrap_or_default().to_string();
        (1..=3).all(|site| status(site).contains("AccountOut"))
    });
    let status = cluster.admin(1, &["status"]);
    assert_eq!(status.matches("cannot take payments").count(), 1, "{status}");
    assert!(!status.contains("has no working keys"), "{status}");
    let order = signed_pay(&m, &barcode_pay(&m, "stopped", BARCODE), 1);
    wait_until("it pages", || {
        crate::send_one(&cluster.deployment, &order);
        cluster.admin(1, &["status"]).contains("has no working keys")
    });
}
