//! The events of links, codes and discounted payments, over QUIC and as webhooks.

use super::{SHOP, WECHAT, World, code_id};
use crate::events::subscribe;
use crate::run;
use crate::shop::Shop;
use protocol::message::{Event, EventContext};
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::wait_until;

/// `gw-1` has opted in, and the simulated payers pay.
fn world() -> World {
    let world = World::with(|it| {
        it.set("gateways[0].checkout_events", true).set("http.webhook_networks", ["127.0.0.1"])
    });
    world.wallets.iter().for_each(|wallet| wallet.replan("--payers 100ms\n"));
    world
}

fn data(shop: &Shop, id: &str, sequence: u32) -> Value {
    let find = || {
        let messages = shop.messages().into_iter().filter(|it| it.order_id == id);
        let mut all = messages.map(|it| it.body.parse::<Value>().unwrap()["data"].take());
        all.find(|it| it["sequence"] == sequence)
    };
    wait_until(id, || find().is_some());
    find().unwrap()
}

#[test]
fn subscribers_and_webhooks_learn_what_was_paid_for() {
    let (world, shop) = (world(), Shop::open());
    let code = world
        .admin(&format!("merchant code create {SHOP} --amount 1800 --store 东门 --tag table=7"));
    let mut payer = world.payer(1);
    let purchase = payer.scan(&code);
    payer.pay(&purchase, WECHAT);
    let id = run(async {
        let (_, body) = subscribe(&world.deployment).await.read().await.unwrap();
        let (event, parts) = Event::decode_with_parts(&body).unwrap();
        let context = EventContext::of(parts);
        assert_eq!(context.code_id.unwrap().as_str(), code_id(&code));
        assert_eq!(context.store().unwrap(), "东门");
        assert!(matches!(context.payer_amount.unwrap().0, 1_620 | 1_800));
        event.out_trade_no.to_string()
    });

    world.admin(&format!("merchant webhook set {SHOP} {}", shop.url()));
    let scan = data(&shop, &id, 1);
    assert!(scan["code_id"] == code_id(&code) && scan["link_id"].is_null(), "{scan}");
    assert!(
        scan["store"] == "东门" && scan["tags"] == json!({ "store": "东门", "table": "7" }),
        "{scan}"
    );

    let tags = json!({ "cart": "7", "store": "web" });
    payer.pay(&world.link("beans", json!({ "tags": tags })), WECHAT);
    let link = data(&shop, "beans*1", 1);
    assert!(link["link_id"] == "beans" && link["code_id"].is_null(), "{link}");
    assert!(link["tags"] == tags && link["tags_missing"].is_null(), "{link}");

    a_discount_leaves_the_whole_amount_refundable(&world, &shop);
}

fn a_discount_leaves_the_whole_amount_refundable(world: &World, shop: &Shop) {
    let tags = json!({ "cart": "7&8=15%", "wallets": "alipay" });
    let order = json!({
        "amount": 10_000, "currency": "CNY", "method": "QR_CODE", "scene": "WEB", "tags": tags,
        "time_expire": now_ms() + 600_000,
    });
    // Every other payer has a voucher.
    let id = (0..40).map(|at| format!("cart-{at}")).find(|id| {
        world.api("PUT", &format!("payments/{SHOP}/{id}"), &order);
        data(shop, id, 1)["payer_amount"] != 10_000
    });
    let id = id.unwrap();
    let path = format!("payments/{SHOP}/{id}");
    let payment = world.api("GET", &path, &Value::Null);
    assert!(payment["amount"] == 10_000 && payment["payer_amount"] == 9_000, "{payment}");
    world.api("PUT", &format!("{path}/refunds/r"), &json!({ "amount": 10_000, "currency": "CNY" }));
    for (sequence, refunded) in [(1, 0), (2, 10_000)] {
        let event = data(shop, &id, sequence);
        assert!(event["tags"] == tags && event["refunded"] == refunded, "{event}");
        assert!(event["amount"] == 10_000 && event["payer_amount"] == 9_000, "{event}");
    }
}
