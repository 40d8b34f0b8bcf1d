//! Continues a deployment of format level 13, which `tests/released/make-shares.sh` made.
//!
//! The merchant `early` has open profit shares at Alipay. A *parked* one is known to be unsent. The
//! merchant left a WeChat Pay partner's account after a recovery that opened no restore window.

use std::fs;
use std::time::Duration;

use serde_json::json;
use tests::{done, text, wait_for, wait_until};

use super::restore::saved;
use super::sets::{drop_checkpoints, total};
use super::shops::{World, assert_includes};

fn world() -> World {
    // The archive uses the ports 413xx.
    let mut world = World::unpack("level-13.tar.gz", 413);
    world.move_ports("channels/wechat.toml");
    world.start_provider("alipay", "--log-requests");
    world
}

fn partner(world: &World) -> String {
    world.read("saved/partner").split_once('/').unwrap().0.to_owned()
}

fn assert_former_account(world: &World) {
    let plan = world.admin_api("restore/plan", &[]);
    assert_eq!(plan["channels"][1]["former_accounts"], json!([world.read("saved/partner")]));
}

/// A parked share is sent at once, any other is queried first, and a restored one is only queried.
fn complete_shares(world: &World) {
    let ([early, _], prefixes) = (world.shops(), saved(world, "prefixes"));
    let orders = ["parked", "reparked", "finish", "unparked"];
    for order in orders {
        assert_eq!(early.outcome("GET", &format!("{order}/shares/old"), ""), "SUCCESS", "{order}");
    }
    let requests = |order: &str| {
        let all = world.deployment.read("data/channel/alipay-requests.jsonl");
        all.matches(prefixes[order].as_str().unwrap()).count()
    };
    wait_until("the restored share is queried repeatedly", || requests("restored") > 3);
    assert_eq!(orders.map(requests), [1, 1, 1, 2]);
    assert_eq!(total(world, "alipay", &json!({ "did": "share", "state": "PROCESSING" })), 300);
}

fn trade_at_wechat(world: &World) {
    let [early, _] = world.shops();
    assert_former_account(world);
    // That account cannot be queried without its keys, so only its period permits new payments.
    assert_eq!(early.outcome("PUT", "new", &saved(world, "order").to_string()), "PAID");

    let token = "AbCdEf0123456789";
    assert_eq!(world.visit(&format!("/MP_verify_{token}.txt"), "").body, token);
    world.assert_signs_in(&early.saved("code"));
}

fn continue_bills(world: &World) {
    assert_includes(&world.admin_api("bills/uploads?after=0", &[]), &saved(world, "uploads"));
    world.admin_api(&world.read("saved/upload"), &["--data-binary", "@saved/bill.csv"]);
    let listed = wait_for("the change history has the new upload", || {
        std::thread::sleep(Duration::from_millis(500));
        let changes = world.admin_api("books/changes?limit=1000", &[]).to_string();
        changes.contains(r#"\"replaced\":true"#).then(|| changes.matches("bill_upload").count())
    });
    assert_eq!(listed, 2, "the release's upload is not listed again");
    // An account whose keys were removed has no bills due.
    done(&world.payswitch(&format!("reconcile --service wechatpay --account {}", partner(world))));
}

fn restart_and_trade(world: &World) {
    let site = world.serve();
    complete_shares(world);
    site.kill();

    let _site = world.serve();
    trade_at_wechat(world);
    continue_bills(world);
}

#[test]
fn released_open_shares_periods_and_uploads_continue_from_their_checkpoints() {
    restart_and_trade(&world());
}

#[test]
fn released_open_shares_periods_and_uploads_continue_from_their_log() {
    let world = world();
    drop_checkpoints(&world);
    restart_and_trade(&world);
}

#[test]
fn a_released_site_without_a_window_remembers_former_accounts_and_stored_keys() {
    let world = world();
    let data = world.deployment.file("data/site-1");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(world.deployment.file("data/no-window"), data).unwrap();
    let site = world.serve();
    let remove = format!("keys remove wechatpay {}", partner(&world));
    wait_until("the keys are removed", || world.admin_as("alice", &remove).status.success());
    // Only the release's results file says that the account had stored keys.
    wait_until("the removal is noticed", || {
        text(&world.payswitch("reconcile --service wechatpay")).contains("were removed")
    });
    assert!(site.stop().success());

    done(&world.payswitch("recover --restored --hold"));
    let _site = world.serve();
    assert_former_account(&world);
}
