//! Continues a deployment of format level 14, which `tests/released/make-agreements.sh` made.
//!
//! The merchant `early` has an agreement at WeChat Pay, and renewals that wait for their execution.
//! The merchant `late` has a global account.

use serde_json::json;

use super::restore::{ledger_totals, refund, saved};
use super::sets::drop_checkpoints;
use super::shops::World;

const DEADLINE_S: i64 = 36 * 3_600;

fn world() -> World {
    // The archive uses the ports 414xx.
    let world = World::unpack("level-14.tar.gz", 414);
    world.move_ports("channels/wechat.toml");
    world
}

fn trade(world: &World) {
    let [early, late] = world.shops();
    // The provider rejects this payment without the store profile's category code.
    assert_eq!(late.outcome("PUT", "new", &saved(world, "abroad").to_string()), "PAID");
    let body = json!({ "amount": 250, "currency": "HKD" }).to_string();
    assert_eq!(late.outcome("PUT", "abroad/refunds/r", &body), "SUCCESS");
    world.assert_signs_in(&early.saved("code"));
    assert_eq!(early.outcome("POST", "signed/agreement/cancel?sign_scene=1002", ""), "ENDED");
}

fn renew(mut world: World) {
    let site = world.serve();
    for shop in world.shops() {
        shop.assert_responses("responses");
    }
    trade(&world);
    site.kill();

    let site = world.serve();
    let [early, _] = world.shops();
    early.assert_responses("renewals");
    site.kill();

    world.skip(DEADLINE_S);
    let _site = world.serve();
    let [early, _] = world.shops();
    let renewals = ["accepted", "unknown", "cancelled"];
    assert_eq!(renewals.map(|it| early.outcome("GET", it, "")), ["PAID", "PAID", "CLOSED"]);
    assert_eq!(refund(&early, "accepted/refunds/r", 100), "SUCCESS");
    assert_eq!(ledger_totals(&world), [5 * 1_000 + 400_004, 250 + 1_000 + 100]);
}

#[test]
fn released_agreements_renewals_and_global_accounts_continue_from_their_checkpoints() {
    renew(world());
}

#[test]
fn released_agreements_renewals_and_global_accounts_continue_from_their_log() {
    let world = world();
    drop_checkpoints(&world);
    renew(world);
}
