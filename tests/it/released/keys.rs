//! Continues a deployment of version 0.7.0, which `tests/released/make-keys.sh` made.
//!
//! The cluster stores its providers' keys, and has profit shares and agreements for recurring
//! charges at Alipay. A restore has lost each merchant's order `lost`, which was paid at a WeChat
//! Pay account that a partner's account has since replaced.

use std::fs;

use serde_json::{Value, json};
use tests::{done, text, wait_for, wait_until};

use super::restore::{ledger_totals, refund, saved};
use super::sets::{drop_checkpoints, total};
use super::shops::{World, assert_includes};

fn world() -> World {
    // The archive has format level 12, and uses the ports 412xx.
    let mut world = World::unpack("level-12.tar.gz", 412);
    // An open trade in the ledger has a callback URL, whose port `read` moves.
    let ledger = "data/channel/alipay.jsonl";
    fs::write(world.deployment.file(ledger), world.read(ledger) + "\n").unwrap();
    world.start_provider("iso8583", "");
    world.start_provider("alipay", "--time-lapse 600 --payers 100ms");
    world
}

/// Waits until the keys that the release left `pending` or `proposed` (the `slot`) are current.
fn await_current(world: &World, account: &str, slot: &str) {
    let expected = saved(world, slot);
    let current = wait_for(&format!("the {slot} keys take over"), || {
        let output = world.admin_as("alice", &format!("--json keys show {account}"));
        let current = serde_json::from_slice::<Value>(&output.stdout).ok()?["current"].take();
        (current["version"] == expected["version"]).then_some(current)
    });
    assert_includes(&current, &expected);
}

fn rotate_keys(world: &World) {
    await_current(world, &format!("alipay {}", world.read("saved/app")), "pending");
    let partner = format!("wechatpay {}", world.read("saved/partner"));
    let proposed = saved(world, "proposed");
    let version = proposed["version"].as_str().unwrap();
    done(&world.admin_as("bob", &format!("keys approve {partner} {version}")));
    await_current(world, &partner, "proposed");
}

/// Retries find the lost orders at the former account, so only new ones charge the partner.
fn trade_at_wechat(world: &World) {
    wait_until("both charges with one ID are listed", || {
        text(&world.admin_as("alice", "restore unclaimed")).contains("2 of 2")
    });
    let order = saved(world, "order").to_string();
    for shop in world.shops() {
        assert_eq!(["lost", "new"].map(|id| shop.outcome("PUT", id, &order)), ["PAID"; 2]);
        assert_eq!(refund(&shop, "lost/refunds/new", 50), "SUCCESS");
    }
    let at_partner = json!({ "state": "SUCCESS", "mchid": world.read("saved/partner") });
    assert_eq!(
        (ledger_totals(world), total(world, "wechatpay", &at_partner)),
        ([5_000, 100], 2_000)
    );
}

fn trade_at_alipay(world: &World) {
    let [early, _] = world.shops();
    early.assert_responses("responses");
    // A payment with profit sharing has a route only if the stored receiver has survived.
    assert_eq!(early.outcome("PUT", "new-frozen", &saved(world, "frozen").to_string()), "PAID");
    let share = saved(world, "share").to_string();
    for id in ["old", "new"] {
        assert_eq!(early.outcome("PUT", &format!("frozen/shares/{id}"), &share), "SUCCESS");
    }
    assert_eq!(total(world, "alipay", &json!({ "did": "share", "state": "PROCESSING" })), 200);

    // The agreement's scene is a stored tag of the payment. Only that tag reveals a wrong one.
    for (scene, expected) in [("OTHER", "INVALID_FIELD"), ("MOBILE", "ENDED")] {
        let path = format!("signed/agreement/cancel?sign_scene=INDUSTRY%7C{scene}");
        assert_eq!(early.outcome("POST", &path, ""), expected);
    }
    wait_until("the second abandoned trade is closed too", || {
        total(world, "alipay", &json!({ "did": "cancel", "amount": 1_000 })) == 2_000
    });
}

fn restart_and_trade(world: &World) {
    let site = world.serve();
    rotate_keys(world);
    let [early, _] = world.shops();
    assert_eq!(early.outcome("GET", "card/refunds/parked", ""), "SUCCESS");
    site.kill();

    let _site = world.serve();
    trade_at_wechat(world);
    trade_at_alipay(world);
    assert_eq!(total(world, "iso8583", &json!({ "did": "approved" })), 1_000 + 100);
}

#[test]
fn released_keys_shares_and_agreements_continue_from_their_checkpoints() {
    restart_and_trade(&world());
}

#[test]
fn released_keys_shares_and_agreements_continue_from_their_log() {
    let world = world();
    drop_checkpoints(&world);
    restart_and_trade(&world);
}
