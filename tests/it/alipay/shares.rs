//! Profit sharing at Alipay.

use super::*;
use tests::caller::{payment, with};

const SELLER: &str = "2088000000000001";
const PARTNER: &str = "ALIPAY_USER_ID:2088000000000222";

#[test]
fn a_seller_shares_once_it_has_a_receiver_although_responses_are_errors() {
    let deployment = Deployment::init(2);
    deployment.init_wallet(Provider::Alipay);
    let keys = deployment.settings("channels/alipay.toml");
    keys.set("accounts[0].service_provider", true);
    let app = keys.text("accounts[0].app_id");
    let seller = deployment.settings("alipay.toml").push("sellers");
    seller.set("provider", &*app).set("seller_id", SELLER);
    seller.set("tokens", ["202612BBtoken"]).set("codes", ["code"]);
    let alipay = deployment.start_wallet(Provider::Alipay, "--time-lapse=600");
    let channel = deployment.connect(&alipay, "code");
    channel.set("sharing", true).set("share_after_ms", 200).set("refund_plan_ms", [200]);
    deployment.route(["MICROPAY"], [2]);
    let _switch = deployment.serve_providers();
    let (caller, admin) = (Caller::new(&deployment), |line: &str| deployment.admin_line(line));
    done(&admin(&format!("account M000001 alipay {app}/{SELLER} --app-auth-code code")));

    let put = |path: &str, body: &Value| caller.send("PUT", path, &body.to_string()).json();
    let frozen = json!({ "amount": 1_000, "tags": { "profit_sharing": "true" } });
    let sale = payment(with(barcode(ALIPAY_CODE), frozen));
    let add = format!("receiver add M000001 {PARTNER}");
    assert!(text(&admin(&format!("{add} --name 别家"))).contains("USERNAME_NOT_MATCH"));
    assert_eq!(put("a", &sale)["code"], "NO_ROUTE");
    done(&admin(&add));
    for id in ["a", "b", "c"] {
        put(id, &sale);
        assert_eq!(caller.ends(id, "PAID")["wallet"], "alipay");
    }
    let share = |to: &str| json!({ "amount": 100, "currency": "CNY", "receiver": to });
    assert_eq!(put("a/shares/s", &share("MERCHANT_ID:7"))["field"], "receiver");

    alipay.replan("--time-lapse=600\n--system-error=100%\n--sharing=rejects-repeats\n");
    for (path, body) in [("a/shares/s", share(PARTNER)), ("b/shares/f", json!({ "finish": true }))]
    {
        put(path, &body);
        caller.ends(path, "SUCCESS");
    }
    assert_eq!(alipay.ledger().matches(PARTNER).count(), 1);

    alipay.replan("--time-lapse=600");
    done(&admin(&format!("receiver remove M000001 {PARTNER} --last")));
    assert_eq!(put("d", &sale)["code"], "NO_ROUTE");
    put("c/shares/s", &share(PARTNER));
    assert_eq!(caller.ends("c/shares/s", "FAILED")["channel_ref"], "ROYALTY_RECEIVER_INVALID");
}

/// A site whose first merchant has a receiver.
fn sharing_site(configure: fn(&tests::Settings)) -> (Deployment, Wallet, Process) {
    let deployment = Deployment::init(2);
    let alipay = deployment.wallet(Provider::Alipay, "--time-lapse=600");
    let channel = deployment.connect(&alipay, "code");
    channel.set("sharing", true).set("share_after_ms", 200);
    channel.set("refund_plan_ms", [200]).set("query_plan_ms", [200]);
    configure(&channel);
    deployment.route(["MICROPAY"], [2]);
    let switch = deployment.serve_providers();
    deployment.assign("M000001", &alipay);
    done(&deployment.admin_line(&format!("receiver add M000001 {PARTNER}")));
    (deployment, alipay, switch)
}

fn frozen_sale() -> Value {
    with(barcode(ALIPAY_CODE), json!({ "tags": { "profit_sharing": "true" } }))
}

fn partners_share() -> Value {
    json!({ "amount": 100, "currency": "CNY", "receiver": PARTNER })
}

#[test]
fn a_share_that_never_arrived_is_resent_whatever_error_its_query_gets() {
    let (deployment, alipay, _switch) = sharing_site(|_| {});
    let (caller, orders) = (Caller::new(&deployment), ["a", "b", "c"]);
    let plan = "--time-lapse=600\n--sharing=query-error";
    alipay.replan(&format!("{plan}\n--follow-up-code=ACQ.TRADE_SETTLE_ERROR"));
    for id in orders {
        caller.pay(id, frozen_sale());
        caller.ends(id, "PAID");
        caller.impatient().put(&format!("{id}/shares/s"), &partners_share());
        wait_until("the first copy is in doubt", || {
            text(&deployment.admin(&["explain", id])).contains("TRADE_SETTLE_ERROR")
        });
    }
    alipay.replan(plan);
    for id in orders {
        caller.ends(&format!("{id}/shares/s"), "SUCCESS");
    }
    assert_eq!(alipay.ledger().matches(PARTNER).count(), orders.len());
}

#[test]
fn a_payment_that_operators_decided_is_shared_and_finished() {
    let (deployment, alipay, _switch) = sharing_site(|channel| {
        channel.set("in_doubt_alarm_ms", 1_000).set("manual_after_ms", 2_000);
    });
    let caller = Caller::new(&deployment);
    alipay.replan("--time-lapse=600\n--bad-signature=100%");
    caller.impatient().pay("a", frozen_sale());
    caller.reaches("a", "MANUAL");
    for name in ["admin", "admin-2"] {
        done(&deployment.admin_as(name, "decide M000001 a --moved --note=portal"));
    }
    assert_eq!(caller.ends("a", "PAID")["channel_ref"], Value::Null);
    // Only a query reveals the share's success, and only its own response that of the finish.
    for (path, body, plan) in [
        ("a/shares/s", partners_share(), "--system-error=100%\n--sharing=rejects-repeats"),
        ("a/shares/f", json!({ "finish": true }), "--sharing=vague-finish"),
    ] {
        alipay.replan(&format!("--time-lapse=600\n{plan}"));
        wait_until("the request is accepted", || caller.put(path, &body)["state"].is_string());
        assert_eq!(caller.until(path, |it| it["final"] == true)["state"], "SUCCESS");
    }
    assert_eq!(alipay.ledger().matches(PARTNER).count(), 1);
}

#[test]
fn a_new_account_warns_that_it_needs_the_receivers_again() {
    let (deployment, alipay, _switch) = sharing_site(|_| {});
    let admin = |line: String| done(&deployment.admin_line(&line));
    for (owner, account, warns) in [
        ("M000001", 0, false),
        ("M000001", 1, true),
        ("M000002", 1, false),
        ("*", 0, false),
        ("*", 1, true),
    ] {
        let output = admin(format!("account {owner} alipay {}", alipay.account(account)));
        assert_eq!(output.contains("receiver add"), warns, "{output}");
    }
    let shown = MERCHANTS.map(|it| admin(format!("merchant show {it}")).contains("Alipay sharing"));
    assert_eq!(shown, [true, false]);
}
