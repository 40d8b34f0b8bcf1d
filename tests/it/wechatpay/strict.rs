//! The switch where WeChat Pay is strict or in trouble: partners, appids, addresses, keys, refunds
//! and failed barcode payments.

use std::net::TcpStream;

use serde_json::{Value, json};
use tests::caller::barcode;
use tests::{Process, Provider, done, wait_until};

use crate::orders::World;

impl World {
    /// Restarts the simulator with a second address, which it returns, and configures both.
    fn with_two_addresses(self, plan: &str) -> (Self, String) {
        let Self { wallet, caller, deployment } = self;
        let second = deployment.local(55);
        wallet.simulator().set("also_listen", [&*second]);
        assert!(wallet.process.stop().success());
        let wallet = deployment.start_wallet(Provider::WeChat, plan);
        deployment.set("channels[1].access", [wallet.url.clone(), format!("https://{second}")]);
        (Self { wallet, caller, deployment }, second)
    }

    /// Starts a site with barcode payments beside the orders. Refunds are queried and repeated
    /// soon.
    fn serve_till(&self) -> Process {
        self.deployment.connect(&self.wallet, "code").set("refund_plan_ms", [500]);
        self.deployment.route(["MICROPAY"], [3]);
        self.serve()
    }

    /// Makes a barcode payment, which must end in this state.
    #[track_caller]
    fn scan(&self, no: &str, state: &str) -> Value {
        let response = self.caller.pay(no, barcode("134567890123456789"));
        assert!(response["state"].is_string(), "{response}");
        self.caller.ends(no, state)
    }

    /// A QR order, once it has its offer or has ended.
    fn shown(&self, no: &str) -> Value {
        self.order(no, "QR_CODE", 600_000)
    }

    fn refund(&self, path: &str, amount: u32) {
        let refund = json!({"amount": amount, "currency": "CNY", "reason": "cold"});
        let response = self.caller.impatient().put(path, &refund);
        assert!(response["state"].is_string(), "{response}");
    }

    /// The lines of the provider's ledger.
    fn entries(&self) -> Vec<Value> {
        self.wallet.ledger().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

#[test]
fn a_partners_merchant_pays_and_refunds() {
    let world = World::start("");
    let _switch = world.serve_till();
    let [mchid, sub] = world.wallet.partner();
    done(&world.deployment.admin(&["account", "M000001", "wechatpay", &format!("{mchid}/{sub}")]));

    world.scan("till", "PAID");
    world.shown("order");
    world.caller.ends("order", "PAID");
    world.refund("till/refunds/r", 250);
    world.caller.ends("till/refunds/r", "SUCCESS");
    assert!(
        world.entries().iter().all(|entry| entry["sub_mchid"] == sub),
        "{}",
        world.wallet.ledger()
    );
}

#[test]
fn an_app_a_page_and_a_mini_program_each_pay_with_their_own_appid() {
    let world = World::start("--payer-after=1s\n--payer-never=100%\n");
    let _switch = world.serve_till();
    let bound = world.wallet.simulator().get("accounts[0].appids");
    let [official, app, mini] = [(0, "official_account"), (1, "app"), (2, "mini_program")]
        .map(|(at, kind)| bound[at][kind].as_str().unwrap());
    let appid_of = |no: &str, fields: Value, name: &str| {
        let shown = world.caller.pay(no, fields);
        let data = shown["offer"]["data"].as_str().unwrap_or_else(|| panic!("{no}: {shown}"));
        serde_json::from_str::<Value>(data).unwrap()[name].clone()
    };
    // The simulator derives an openid's application from its suffix.
    let page =
        |appid| json!({"method": "WALLET", "scene": "WEB", "payer_token": format!("o{appid}")});
    let tagged = |mut fields: Value, appid| {
        fields["tags"] = json!({"appid": appid});
        fields
    };

    assert_eq!(appid_of("app", json!({"method": "WALLET", "scene": "APP"}), "appid"), app);
    assert_eq!(appid_of("page", page(official), "appId"), official);
    assert_eq!(appid_of("mini", tagged(page(mini), mini), "appId"), mini);
    let unlisted = world.caller.pay("unlisted", tagged(page(app), app));
    assert_eq!((&unlisted["offer"], world.entries().len()), (&Value::Null, 3), "{unlisted}");
}

#[test]
fn orders_avoid_an_address_that_fails() {
    let (world, second) =
        World::start("").with_two_addresses("--payer-after=1s\n--payer-never=100%\n");
    let _switch = world.serve();
    let is_shown = |no: &str| world.shown(no)["state"] == "WAIT_PAYER";
    assert!(is_shown("before"));

    // The kept connection leads to the 502. Orders that were written there are lost, but few.
    world.wallet.replan("--down=1:502\n--payer-after=1s\n--payer-never=100%\n");
    assert!((0..10).any(|n| is_shown(&format!("gateway-{n}"))), "the second address gets none");
    world.deployment.wait_alarm("OnStandby", true);

    // An order that cannot be written to one address is not lost at all.
    world.wallet.replan("--down=2:refuse\n--payer-after=1s\n--payer-never=100%\n");
    wait_until("the port is closed", || TcpStream::connect(&second).is_err());
    assert!((0..10).all(|n| is_shown(&format!("refused-{n}"))));
}

#[test]
fn callbacks_count_under_both_keys_while_a_merchant_migrates() {
    let world = World::start("--notice-by-certificate=100%\n");
    // Only a callback can report that an order is paid.
    world.deployment.set("channels[1].payer_plan_ms", [3_600_000]);
    let _switch = world.serve_till();
    world.shown("certificate");
    world.caller.ends("certificate", "PAID");
    world.wallet.replan("");
    world.shown("public-key");
    world.caller.ends("public-key", "PAID");
}

#[test]
fn a_temporarily_rejected_refund_is_retried_and_an_abnormal_one_waits_for_operators() {
    // An order's refunds must be two seconds apart.
    let world = World::start("--refund-not-ready=2s\n--refund-unfunded=1s\n--time-lapse=30\n");
    let _switch = world.serve_till();
    world.scan("till", "PAID");
    let refunds = ["till/refunds/first", "till/refunds/second"];
    refunds.iter().for_each(|refund| world.refund(refund, 100));
    for refund in refunds {
        world.caller.ends(refund, "SUCCESS");
    }
    let is_back = |entry: &&Value| entry["did"] == "refund" && entry["state"] == "SUCCESS";
    assert_eq!(world.entries().iter().filter(is_back).count(), 2);

    world.wallet.replan("--refund-abnormal=3600s\n--time-lapse=30\n");
    world.refund("till/refunds/abnormal", 333);
    world.deployment.wait_alarm("RefundStuck", true);
    let doubts = done(&world.deployment.admin(&["in-doubt", "--json"]));
    let doubt = &serde_json::from_str::<Value>(&doubts).unwrap()[0];
    assert_eq!((&doubt["out_refund_no"], &doubt["amount"]), (&json!("abnormal"), &json!(333)));
    assert!(doubt["why"].as_str().unwrap().contains("account"), "{doubt}");
}

#[test]
fn a_failed_barcode_payment_is_reversed_once_and_a_rate_limited_one_leaves_no_doubt() {
    let world = World::start("--payer-after=500ms\n--decline=100%\n");
    let _switch = world.serve_till();
    assert_eq!(world.scan("declined", "FAILED")["reason"], "CHANNEL_DECLINED");
    let states: Vec<Value> = world.entries().iter().map(|entry| entry["state"].clone()).collect();
    assert_eq!(states, ["USERPAYING", "PAYERROR", "REVOKED"]);

    // Half of them get RATELIMIT_EXCEEDED. One in doubt would never end, since no query succeeds.
    world.wallet.replan("--rate-limit=0\n");
    for n in 0..8 {
        // The site soon takes this for a quota, and rejects some.
        let id = format!("limited-{n}");
        let pay = || world.caller.pay(&id, barcode("134567890123456789"));
        wait_until("it is accepted", || pay()["state"].is_string());
        world.caller.ends(&id, "FAILED");
    }
    assert!(world.wallet.process.stop().success());
    let log = world.deployment.read("wechatpay.out");
    assert!(log.contains("reversed within 15 s 0") && log.contains("a reversal: 0"), "{log}");
}
