//! What a till learns when it repeats or reverses a barcode payment.

use super::*;
use crate::http::Caller;
use serde_json::{Value, json};
use tests::caller::{barcode, with};
use tests::gateway::now_ms;

/// A sale without `time_expire`, unless the fields have one.
fn sale(fields: Value) -> Value {
    let money = json!({ "amount": 1_250, "currency": "CNY", "notify": true, "tags": { "a": "b" } });
    with(with(barcode("134567890123456789"), money), fields)
}

fn expiring_in(life_ms: u64) -> Value {
    sale(json!({ "time_expire": now_ms() + life_ms }))
}

#[test]
fn a_retry_may_compute_its_expiry_again_or_omit_it() {
    let world = World::start("");
    let _switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(&world.deployment);
    let other_code = sale(barcode("134567890123456780"));
    for (id, first) in [("stated", expiring_in(600_000)), ("omitted", other_code.clone())] {
        let paid = caller.put(id, &first);
        assert_eq!(paid["state"], "PAID", "{paid}");
        for time_expire in [json!(now_ms() + 601_000), json!(now_ms() - 1), Value::Null] {
            let again = caller.put(id, &with(first.clone(), json!({ "time_expire": time_expire })));
            assert_eq!(again, with(paid.clone(), json!({ "replayed": true })), "{time_expire}");
        }
        let other = caller.put(id, &with(first, json!({ "tags": { "a": "c" } })));
        assert_eq!(other["code"], "IDEMPOTENCY_CONFLICT");
        assert_eq!((&other["money"], &other["field"]), (&json!("possibly"), &Value::Null));
    }
    let rejected = caller.put("reserved", &sale(json!({ "capture": "manual" })));
    assert_eq!((&rejected["status"], &rejected["field"]), (&json!(400), &json!("time_expire")));
}

#[test]
fn a_conflict_with_an_unpaid_payment_says_that_no_money_moved() {
    let world = World::start("--decline 100%");
    let _switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(&world.deployment);
    caller.put("a", &expiring_in(600_000));
    caller.ends("a", "FAILED");
    let other = caller.put("a", &with(expiring_in(600_000), json!({ "amount": 1 })));
    assert_eq!((&other["status"], &other["money"]), (&json!(409), &json!("no")), "{other}");
}

#[test]
fn a_reversal_is_not_final_while_its_refund_is_open() {
    let world = World::start("--refund-unfunded 100%:3600s");
    let _switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(&world.deployment);
    assert_eq!(caller.put("a", &expiring_in(600_000))["state"], "PAID");
    for _ in 0..2 {
        let open = caller.send_with("POST", "a/reverse", &[("Prefer", "wait=1")], "");
        let payment = open.json();
        assert_eq!((open.status, &payment["final"]), (202, &json!(false)), "{payment}");
        assert_eq!((&payment["state"], &payment["refunding"]), (&json!("PAID"), &json!(1_250)));
    }
    assert_eq!(caller.send("GET", "a", "").status, 200);
}

#[test]
fn a_reversal_whose_refund_is_declined_reports_the_order_as_paid() {
    let world = World::start("--refund-closed 100%");
    let _switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(&world.deployment);
    assert_eq!(caller.put("a", &expiring_in(600_000))["state"], "PAID");
    for _ in 0..2 {
        let problem = tests::wait_for("the reversal ends", || {
            Some(caller.send("POST", "a/reverse", "")).filter(|it| it.status != 202)
        })
        .json();
        assert_eq!(problem["code"], "ORDER_PAID", "{problem}");
        assert_eq!(problem["payment"]["refunded"], 0);
        assert!(problem["detail"].as_str().unwrap().contains("declined"), "{problem}");
    }
}
