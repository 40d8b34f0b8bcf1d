//! One account in trouble, a service that is slow, and what operators learn of both.

use protocol::code::Reason;
use protocol::message::OrderReply;
use serde_json::Value;

use super::*;

const CODE: &[u8] = b"134567890123456789";
const OTHER_CHANNEL: &str = "[[channels]]\nnumber = 3\nname = \"own\"\nkind = \"http\"\n\
    product = \"charge\"\nkeys = \"absent.toml\"\naccess = [\"http://127.0.0.1:1\"]\n\n[[gateways]]";

impl World {
    fn alarm(&self, name: &str) -> Option<Value> {
        let status = self.deployment.status().ok()?;
        status["alarms"].as_array()?.iter().find(|alarm| alarm["name"] == name).cloned()
    }

    /// A file that the keys file names for its account at this place.
    fn file_of(&self, account: usize, key: &str) -> PathBuf {
        let keys = std::fs::read_to_string(self.deployment.file("channels/wechat.toml")).unwrap();
        let keys: toml::Table = keys.parse().unwrap();
        self.deployment.file("channels").join(keys["accounts"][account][key].as_str().unwrap())
    }

    pub(super) fn charges_all_to_the_first_account(&self) {
        done(&self.deployment.admin(&["account", "*", "wechatpay", &self.mchid]));
    }

    pub(super) fn plan(&self, plan: &str) {
        std::fs::write(self.deployment.file("wechatpay.plan"), plan).unwrap();
        self.service.signal("HUP");
    }

    /// The first answer to a code payment.
    fn send(&self, no: &str) -> OrderReply {
        let m = merchant(&self.deployment, 0);
        let order = signed_pay(&m, &code_pay(&m, no, CODE), 1);
        run(async { Gateway::open(&self.deployment).await.order(&order).await })
    }

    fn explain(&self, no: &str) -> String {
        done(&self.deployment.admin(&["explain", merchant(&self.deployment, 0).id.as_str(), no]))
    }
}

#[test]
fn a_damaged_file_takes_one_account_out_until_it_is_replaced() {
    let world = World::start("");
    let deployment = &world.deployment;
    let shown = format!("channel wechat-code as {}", world.mchid);
    assert!(done(&deployment.check(1)).contains(&format!("for {shown}, until ")));
    let file = world.file_of(1, "certificate");
    let sound = std::fs::read(&file).unwrap();
    std::fs::write(&file, "damaged").unwrap();
    assert_eq!(deployment.check(1).status.code(), Some(2));

    let switch = deployment.serve();
    wait_until("the alarm stands", || world.alarm("AccountOut").is_some());
    let status = text(&deployment.admin(&["status"]));
    assert!(status.contains("no readable certificate") && status.contains(&shown), "{status}");
    assert!(
        deployment
            .labelled_metric("certificate_end_timestamp_seconds", &format!("shown_to=\"{shown}\""))
            > 0
    );
    wait_until("the other is confirmed", || {
        deployment.status().unwrap()["channels"][1]["up"] == true
    });
    world.charges_all_to_the_first_account();
    assert_eq!(charge(deployment, "beside", CODE), (Code::Ok, OrderState::Paid));

    // As Notepad saves it.
    std::fs::write(&file, ["\u{feff}".as_bytes(), &sound].concat()).unwrap();
    switch.signal("HUP");
    wait_until("the alarm ends", || world.alarm("AccountOut").is_none());
    std::fs::write(&file, "damaged").unwrap();
    switch.signal("HUP");
    switch.says("reload failed");

    deployment.edit("[[gateways]]", OTHER_CHANNEL);
    let faults = text(&deployment.check(1));
    assert!(
        faults.contains("no readable certificate") && faults.contains("absent.toml"),
        "{faults}"
    );
    deployment.edit("channels = [2]", "channels = [2]\nweights = [1, 2]");
    assert!(
        text(&deployment.admin(&["status"])).contains("failed to reload"),
        "despite that route"
    );
}

#[test]
fn a_revoked_certificate_takes_its_account_out_and_the_service_s_words_are_shown() {
    let world = World::start("");
    let switch = world.serve();
    world.charges_all_to_the_first_account();
    world.plan(&format!("--revoked={}\n", world.mchid));
    let mut number = 0;
    wait_until("a charge is refused unsigned", || {
        number += 1;
        world.send(&format!("till-{number}")).state != OrderState::Paid
    });
    wait_until("the alarm stands", || world.alarm("AccountOut").is_some());
    let story = world.explain(&format!("till-{number}"));
    let line = story.lines().find(|line| line.contains("charge: HTTP 401, SIGN_ERROR, "));
    assert!(line.is_some_and(|line| line.contains(", request ")), "{story}");
    switch.says("charge: HTTP 401, SIGN_ERROR, ");
    wait_until("payers are refused at once", || {
        number += 1;
        world.send(&format!("till-{number}")).code == Code::ChannelUnavailable
    });

    world.plan("");
    wait_until("the alarm ends", || world.alarm("AccountOut").is_none());
}

#[test]
fn charges_that_get_no_connection_fail_as_not_sent() {
    let world = World::start("");
    let deployment = &world.deployment;
    deployment.edit("product = \"code\"", "product = \"code\"\nconnections = 1");
    let _switch = world.serve();
    world.charges_all_to_the_first_account();
    world.plan("--down=all:hang\n");
    let m = merchant(deployment, 0);
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        // Once the plan holds, one request keeps the only connection for longer than others may wait.
        for round in 0..10 {
            let orders = [0, 1, 2].map(|at| {
                let order = code_pay(&m, &format!("till-{round}-{at}"), CODE);
                [1, 0].map(|wait_ms| signed_pay(&m, &Pay { wait_ms, ..order }, 1))
            });
            for [hasty, _] in &orders {
                gateway.order(hasty).await;
            }
            // A repeated pay waits for the outcome.
            let mut unsent = [false; 3];
            for (at, [_, patient]) in orders.iter().enumerate().cycle().take(6) {
                unsent[at] = gateway.order(patient).await.reason == Reason::NotSent;
            }
            if unsent[1..] == [true; 2] {
                return;
            }
        }
        panic!("charges that were never sent stay open");
    });
}

#[test]
fn a_blocked_account_is_named_with_its_code_until_a_payment_succeeds() {
    let world = World::start("");
    let _switch = world.serve();
    world.charges_all_to_the_first_account();
    let (caller, mut numbers) = (crate::http::Caller::new(&world.deployment), 0..);
    let pay = serde_json::json!({
        "amount": 100, "currency": "CNY", "method": "MICROPAY", "scene": "POS",
        "payer_token": "134567890123456789", "time_expire": tests::gateway::now_ms() + 600_000,
    });
    let mut alarm_after_payment = || {
        caller.ask("PUT", &format!("till-{}", numbers.next().unwrap()), &pay.to_string());
        world.alarm("AccountOut")
    };
    world.plan(&format!("--blocked={}\n", world.mchid));
    wait_until("the alarm is raised", || alarm_after_payment().is_some());
    let alarm = world.alarm("AccountOut").unwrap().to_string();
    assert!(alarm.contains(&world.mchid) && alarm.contains("NO_AUTH"), "{alarm}");
    world.plan("");
    wait_until("the alarm ends", || alarm_after_payment().is_none());
}
