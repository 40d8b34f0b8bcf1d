//! After a restore, a WeChat Pay partner's bill has a sub-merchant whose onboarding was lost. It
//! could belong to another cell, so its charges are listed as `foreign`. Once the merchant is
//! created again, the site *adopts* them (records them again).

use super::*;

#[test]
fn an_unknown_sub_merchant_is_listed_apart_until_it_is_onboarded_again() {
    let mut world = World::new(&[WECHAT]);
    let [partner, sub] = world.wallet(WECHAT).partner();
    let account = format!("{partner}/{sub}");
    let onboard = format!("merchant create tea --account wechatpay={account}");
    let body = json!({
        "amount": 1_000, "currency": "CNY", "method": "MICROPAY", "scene": "POS",
        "payer_token": WECHAT.barcode(1), "time_expire": world.noon_ms + 60 * MINUTE_MS,
    });
    let pay = |world: &World| {
        wait_until("it is paid", || {
            world.outcome("PUT", "/v1/payments/tea/a", &body.to_string()) == "PAID"
        });
    };
    done(&world.run("backup backups"));
    world.admin(&onboard);
    pay(&world);
    world.restore();
    world.admin("restore resume");
    world.deployment.wait_booked(1, world.noon_ms + 20 * MINUTE_MS);

    let day = Day::local(world.noon_ms, BEIJING_MIN);
    let counts = |more: &str| {
        let line = format!("reconcile --service wechatpay --account {partner} --day {day} --json");
        let output = world.run(&(line + more));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["counts"].take()
    };
    let unclaimed = || world.admin("--json restore unclaimed").parse::<Value>().unwrap();
    assert_eq!(counts(" --lost lost.csv"), json!({"foreign": 1}));
    for channel in [2, 3] {
        world.admin(&format!("restore import {channel} lost.csv"));
    }
    let list = wait_for("the list", || Some(unclaimed()).filter(|it| it["foreign"] != json!([])));
    let sum = &list["foreign"][0];
    assert!(sum["account"] == account && sum["count"] == 1 && sum["amount"] == 1_000, "{list}");
    assert!(list["count"] == 0 && list["charges"] == json!([]), "{list}");
    let shown = world.admin("restore unclaimed");
    assert!(shown.contains(&account) && shown.contains("Do not refund"), "{shown}");

    // An account stays ours after it is replaced, also as the default.
    world.admin(&format!("account * wechatpay {account}"));
    world.deployment.assign("*", world.wallet(WECHAT));
    wait_until("it is a difference", || counts("") == json!({"only_there": 1}));

    world.admin(&onboard);
    wait_until("it is adopted", || {
        let list = unclaimed();
        let is_listed = list["count"] == 1 || list["foreign"] != json!([]);
        assert!(is_listed, "{}", world.admin("explain tea a"));
        list["charges"][0]["adopted"] == true
    });
    assert_eq!(unclaimed()["foreign"], json!([]));
    pay(&world);
    assert_eq!(world.ledger_totals(WECHAT), [1_000, 0]);
}
