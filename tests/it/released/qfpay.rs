//! Continues a deployment of version 0.10.0, which `tests/released/make-qfpay.sh` made.
//!
//! The merchant `early` has stored keys at QFPay, stored SM2 keys at Alipay, a closed order ID and
//! a link that lasts for months. The merchant `late` takes yen.

use serde_json::{Value, json};
use tests::{Process, done, wait_until};

use super::restore::{admin, ledger_totals};
use super::sets::drop_checkpoints;
use super::shops::{World, assert_includes};

const HOUR_S: i64 = 3_600;

fn world() -> World {
    // The archive has format level 14, and uses the ports 415xx.
    let mut world = World::unpack("release-0.10.0.tar.gz", 415);
    for name in ["wechat", "alipay"] {
        world.move_ports(&format!("channels/{name}.toml"));
    }
    for name in ["alipay", "qfpay"] {
        world.start_provider(name, "--time-lapse 600");
    }
    world
}

fn serve(world: &World) -> Process {
    let site = world.serve();
    wait_until("every channel is up", || {
        let status = world.deployment.status().unwrap();
        (0..6).all(|at| status["channels"][at]["up"] == true)
    });
    site
}

/// The keys files have no accounts at QFPay and Alipay, so those refunds need the stored keys.
fn refund_all(world: &World) {
    let [early, late] = world.shops();
    for (shop, id, amount, currency, expected) in [
        (&early, "till", 901, "HKD", "REFUND_EXCEEDS_PAID"),
        (&early, "till", 200, "HKD", "SUCCESS"),
        (&early, "open", 50, "HKD", "SUCCESS"),
        (&early, "sm2", 400, "CNY", "SUCCESS"),
        (&late, "yen", 500, "JPY", "SUCCESS"),
    ] {
        let body = json!({ "amount": amount, "currency": currency }).to_string();
        let path = format!("{id}/refunds/r-{amount}");
        assert_eq!(shop.outcome("PUT", &path, &body), expected, "{path}");
    }
}

fn assert_books(world: &World) {
    world.assert_totals(0, 4 * 1_000 - 100 - 200 - 50 - 400 - 500);
    for (scene, currency, net) in
        [("POS", "HKD", 700), ("UNATTENDED", "HKD", 950), ("APP", "CNY", 600), ("WEB", "JPY", 500)]
    {
        let line = format!("books totals --from yesterday --scene {scene} --json");
        let totals: Value = done(&world.payswitch(&line)).parse().unwrap();
        assert_includes(&totals["groups"], &json!([{ "currency": currency, "net": net }]));
    }
}

fn trade(mut world: World) {
    let site = serve(&world);
    for shop in world.shops() {
        shop.assert_responses("responses");
    }
    let merchant: Value = admin(&world, "--json merchant show M000001").parse().unwrap();
    assert_eq!(merchant["external_refund_events"], true, "{merchant}");
    site.kill();

    world.skip(HOUR_S);
    let site = serve(&world);
    let [early, _] = world.shops();
    assert_eq!(early.outcome("GET", "open", ""), "PAID");
    refund_all(&world);
    assert_books(&world);
    site.kill();

    world.skip(88 * 24 * HOUR_S);
    let _site = serve(&world);
    let [early, _] = world.shops();
    let order = json!({ "amount": 700, "currency": "CNY", "method": "QR_CODE", "scene": "WEB" });
    assert_eq!(early.outcome("PUT", "overtaken", &order.to_string()), "CLOSED");
    world.pay(&early.saved("link"), "10.00");
    assert_eq!(ledger_totals(&world), [2 * 1_000, 500]);
    wait_until("the release's day is sealed", || {
        let verified = world.payswitch("books verify");
        verified.status.success() && !verified.stdout.starts_with(b"0 files")
    });
}

#[test]
fn released_qfpay_sm2_keys_closed_ids_and_long_links_continue_from_their_checkpoints() {
    let world = world();
    let verified = done(&world.payswitch("backup verify offsite --scratch ."));
    // The link and the closed order ID count too.
    assert!(verified.contains("is intact: 6 payments"), "{verified}");
    trade(world);
}

#[test]
fn released_qfpay_sm2_keys_closed_ids_and_long_links_continue_from_their_log() {
    let world = world();
    drop_checkpoints(&world);
    trade(world);
}
