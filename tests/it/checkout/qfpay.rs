//! Payment links beside a QFPay channel, whose orders live longer than a link's tries.

use super::{OTHER, SHOP, World, terms};
use serde_json::{Value, json};
use tests::{Caller, Provider, wait_for};

#[test]
fn a_link_neither_offers_qfpays_wallet_nor_loses_the_direct_one() {
    let mut qfpay = None;
    let world = World::with(|it| {
        let wallet = it.wallet(Provider::QfPay, "");
        wallet.keys().set("pay_type", 800_101);
        it.connect(&wallet, "order").set("wallet", "alipay");
        it.route(["QR_CODE", "WALLET"], [2, 3]);
        qfpay = Some(wallet);
        it.set("routes[0].scenes", ["POS"]);
        it.set("routes[0].methods", ["QR_CODE"]).set("routes[0].channels", [4, 2, 3])
    });
    let qfpay = qfpay.unwrap();
    for merchant in [SHOP, OTHER] {
        world.deployment.assign(merchant, &qfpay);
    }
    world.deployment.wait_providers();

    // The route prefers QFPay for the orders of tills.
    let caller = Caller::new(&world.deployment);
    caller.pay("till", json!({ "method": "QR_CODE", "scene": "POS" }));
    caller.ends("till", "PAID");
    let orders = || qfpay.ledger().matches("\"order\"").count();
    assert_eq!(orders(), 1);

    let (link, mut payer) = (world.link("a", Value::Null), world.payer(1));
    payer.pay(&link, r#"{"wallet":"alipay"}"#);
    let offer = wait_for("Alipay's own QR code", || {
        payer.status(&link)["offer"]["text"].as_str().map(str::to_owned)
    });
    assert!(!offer.contains("qfpay") && orders() == 1, "{offer}");

    // This merchant reaches Alipay only through QFPay.
    let created = world.api("PUT", &format!("links/{OTHER}/b"), &terms(Value::Null));
    let status = world.payer(2).status(created["url"].as_str().unwrap());
    let names = Vec::from_iter(status["wallets"].as_array().unwrap().iter().map(|it| &it["name"]));
    assert_eq!(names, ["wechatpay"], "{status}");
    assert!(!status["scan"].as_array().unwrap().contains(&json!("alipay")), "{status}");
}
