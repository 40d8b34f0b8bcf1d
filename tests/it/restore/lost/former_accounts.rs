//! A merchant's account changes around a restore.
//!
//! A lost charge may be at a *former* (replaced) account, so the restored site queries those too,
//! and rejects payments while such a query fails. `restore period` makes it rely on the imported
//! list of charges instead. A listed charge is *unclaimed* if no payment accounts for it.

use super::*;

#[test]
fn retries_find_a_replaced_account_and_bills_find_a_forgotten_one() {
    let mut world = World::new(&[WECHAT]);
    let [partner, sub] = world.wallet(WECHAT).partner();
    let assign = format!("account M000001 wechatpay {partner}/{sub}");
    let pay = |world: &World, name: &str| {
        [world.pay(&format!("{name}-qr"), None), world.pay(&format!("{name}-code"), Some(WECHAT))]
    };
    done(&world.run("backup backups"));
    assert_eq!(pay(&world, "before"), ["PAID"; 2]);
    world.admin(&assign);
    assert_eq!(pay(&world, "after"), ["PAID"; 2]);
    world.restore();
    assert!(text(&world.run("admin status")).contains("account assignments"));
    world.admin("restore resume");
    // The restore has lost the assignment, so these retries go to the old account and miss their
    // charges.
    assert_eq!(world.pay("after-qr", None), "PAID");
    // A real wallet declines the used barcode.
    world.wallet(WECHAT).replan("--time-lapse=600\n--bill-early\n--decline=100%");
    assert_eq!(world.pay("after-code", Some(WECHAT)), "FAILED");
    world.wallet(WECHAT).replan("--time-lapse=600\n--bill-early");
    world.admin(&assign);
    world.start_at(21);
    assert_eq!(pay(&world, "before"), ["PAID"; 2]);
    assert_eq!(world.refund("before-qr/refunds/r-1"), "SUCCESS");
    assert_eq!(world.ledger_totals(WECHAT), [5_000, 300]);

    world.deployment.wait_booked(1, world.noon_ms + 21 * MINUTE_MS);
    let day = Day::local(world.noon_ms, BEIJING_MIN);
    world.run(&format!(
        "reconcile --service wechatpay --account {partner} --day {day} --lost l.csv"
    ));
    // A portal's list also has the charge that the log knows.
    let list = world.deployment.read("l.csv");
    let row = list.lines().find(|it| it.ends_with("after-qr")).expect(&list);
    let (id, account) = (row.split(',').nth(1).unwrap(), world.wallet(WECHAT).account(0));
    world.deployment.write("l.csv", &format!("{list}charge,{id},1000,CNY,,,,{account},\n"));
    for channel in [2, 3] {
        world.admin(&format!("restore import {channel} l.csv"));
    }
    let shown = wait_for("both are unclaimed", || {
        Some(world.admin("restore unclaimed")).filter(|it| it.contains("2 of 2"))
    });
    assert!(shown.contains("after-qr") && shown.contains("after-code"), "{shown}");
}

#[test]
fn a_mistyped_account_raises_an_alarm_whose_command_lets_the_shop_sell() {
    const ALARM: &str = "FormerAccountFails";
    let mut world = World::new(&[WECHAT]);
    let [partner, sub] = world.wallet(WECHAT).partner();
    let [right, wrong] = [&*sub, "1999999999"].map(|it| format!("{partner}/{it}"));
    let assign = |world: &World, to: &str| world.admin(&format!("account M000001 wechatpay {to}"));
    assert!(!assign(&world, &right).contains("restore"));
    done(&world.run("backup backups"));
    assert_eq!(world.pay("lost", None), "PAID");
    world.restore();
    world.admin("restore resume");
    assign(&world, &wrong);
    let output = assign(&world, &right);
    let sell = || [world.pay("qr", None), world.pay("code", Some(WECHAT))];
    wait_until("the alarm", || {
        assert_eq!(world.without_retries(sell), [UNAVAILABLE; 2]);
        world.deployment.alarm(ALARM).is_some()
    });
    let command = format!("restore period {wrong}");
    for shown in [output, text(&world.run("admin status"))] {
        assert!(shown.contains("M000001") && shown.contains(&command), "{shown}");
    }
    for other in [&right, &partner] {
        assert!(text(&world.run(&format!("admin restore period {other}"))).contains("spelling"));
    }
    // An import stops after its first batch, and is repeated.
    let id = "17YX5Q8RJ0Q2B5AT8JJG9YNN9YP01";
    let entry = json!({"kind": "charge", "id": id, "amount": 1, "currency": "CNY"});
    let batch = json!({"channel": 3, "entries": [entry], "complete": false});
    assert_eq!(
        crate::console_access::post(&world.deployment, 0, "/v1/restore/import", &batch),
        200
    );
    tests::assert_fails(&world.run(&format!("admin {command}")), 1, "channel 3 is incomplete");
    assert_eq!(world.without_retries(sell), [UNAVAILABLE; 2]);
    world.deployment.write("l.csv", &format!("kind,id,amount,currency\ncharge,{id},1,CNY\n"));
    world.admin("restore import 3 l.csv");
    world.admin(&command);
    world.deployment.wait_alarm(ALARM, false);
    assert_eq!(sell(), ["PAID"; 2]);
    assert!(text(&world.run("admin restore finish 2")).contains(&partner));

    world.start_at(21);
    assert_eq!(["lost", "next"].map(|it| world.pay(it, None)), ["PAID"; 2]);
    assert_eq!(world.ledger_totals(WECHAT), [4_000, 0]);
    world.start_at(3 * 24 * 60);
    wait_until("the bills finish the wallet", || {
        world.run("admin restore bills --offer-minutes 0").status.success()
    });
}
