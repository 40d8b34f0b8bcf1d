//! Continues three states that version 0.4.0 left: a site, its off-site backup, and a site in the
//! middle of a restore from that backup. `tests/released/make-restore.sh` made them.
//!
//! The merchant `early` is in the full backup, `late` only in its *tails* (the later changes), and
//! the payments `lost-*` in neither. A restored channel has a *window*, in which it checks unknown
//! orders at its provider. Operators import a list of the provider's transactions, and then
//! *finish* the channel, which closes the window.

use std::fs;

use serde_json::{Value, json};
use tests::{done, text, wait_until};

use super::shops::{Shop, World, assert_includes};

/// What each merchant has in the backup: an order and a link, less three refunds.
const NET: i64 = 2_000 - 600;
/// Two payments and a refund of `late`, which the backup lacks.
const LOST_NET: i64 = 2_000 - 100;

fn world() -> World {
    // The archive has format level 9, and uses the ports 215xx.
    World::unpack("level-9.tar.gz", 215)
}

pub(super) fn saved(world: &World, name: &str) -> Value {
    world.read(&format!("saved/{name}.json")).parse().unwrap()
}

pub(super) fn admin(world: &World, line: &str) -> String {
    done(&world.admin_as("alice", line))
}

#[track_caller]
pub(super) fn assert_rejected(world: &World, name: &str, line: &str, reason: &str) {
    let output = world.admin_as(name, line);
    assert!(!output.status.success() && text(&output).contains(reason), "{output:?}");
}

pub(super) fn refund(shop: &Shop<'_>, path: &str, amount: i64) -> String {
    shop.outcome("PUT", path, &json!({ "amount": amount, "currency": "CNY" }).to_string())
}

fn assert_link(shop: &Shop<'_>, id: &str, expected: &Value) {
    assert_includes(&shop.query(&format!("links/{}/{id}", shop.id)), expected);
}

/// What the wallet has charged and refunded.
pub(super) fn ledger_totals(world: &World) -> [i64; 2] {
    let ledger = world.read("data/channel/wechatpay.jsonl");
    ["charge", "refund"].map(|did| {
        let entries = ledger.lines().filter_map(|line| line.parse::<Value>().ok());
        let moved = entries.filter(|it| it["did"] == did && it["state"] == "SUCCESS");
        moved.map(|it| it["amount"].as_i64().unwrap()).sum()
    })
}

/// Checks what all three states have in common.
fn assert_preserved(world: &World) {
    assert_eq!(world.deployment.status().unwrap()["namespace"], saved(world, "namespace"));
    assert_includes(&admin(world, "--json staff list").parse().unwrap(), &saved(world, "staff"));
    assert_rejected(world, "admin", "merchant list", "staff_disabled");
    assert_rejected(world, "admin-2", "merchant list", "staff_unlisted");
    assert_rejected(world, "carol", "merchant suspend early --note test", "wrong_role");
    for shop in world.shops() {
        shop.assert_responses("responses");
        for (store, status) in [("store", 200), ("reset-store", 410)] {
            let tally = format!("{}/tally", shop.saved(store));
            wait_until(&tally, || world.visit(&tally, "").status == status);
        }
        for (origin, total) in [("provider", 300), ("chargeback", 200)] {
            let line = format!("returned {} order --origin {origin} --total {total}", shop.id);
            assert_rejected(world, "alice", &format!("{line} --note again"), "already recorded");
        }
    }
}

/// Refunds what is left after the refunds made outside payswitch. That needs the log's *namespace*,
/// a random value that is mixed into the IDs which the wallet knows.
fn refund_the_rest(world: &World) {
    for shop in world.shops() {
        assert_eq!(refund(&shop, "order/refunds/excess", 401), "REFUND_EXCEEDS_PAID");
        assert_eq!(refund(&shop, "order/refunds/rest", 400), "SUCCESS");
    }
}

/// The merchant retries what the restore has lost, which must move no money.
fn retry_the_lost(world: &World) {
    let ([_, late], before) = (world.shops(), ledger_totals(world));
    let expire = late.query("links/late/paid-link")["time_expire"].take();
    let order = json!({
        "amount": 1_000, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
        "tags": { "store": "望京店" }, "time_expire": expire,
    });
    for id in ["lost-adopted", "lost-listed"] {
        assert_eq!(late.outcome("PUT", id, &order.to_string()), "PAID", "{id}");
    }
    assert_eq!(refund(&late, "lost-listed/refunds/lost", 100), "SUCCESS");
    assert_eq!((before, ledger_totals(world)), ([6_000, 300], before));
}

/// Finishes channel 1, which has lost nothing, and then the wallet's channel 2.
fn finish(world: &World) {
    crate::restore::finish(&world.deployment, 1, |line| drop(admin(world, line)));
    admin(world, "restore finish 2 --offer-minutes 0");
    wait_until("no window is left", || {
        world.deployment.status().unwrap()["restore"]["windows"][0].is_null()
    });
}

#[test]
fn released_links_stores_external_refunds_and_staff_work_before_and_after_a_crash() {
    let world = world();
    let site = world.serve();
    assert_preserved(&world);
    wait_until("the history was read", || world.deployment.metric("history_reads_total") > 0);
    site.kill();

    let _site = world.serve();
    assert_preserved(&world);
    refund_the_rest(&world);
    for (shop, net) in world.shops().iter().zip(["20.00", "39.00"]) {
        assert_link(shop, "closed-link", &json!({ "state": "CANCELLED", "reason": "CLOSED" }));
        assert_link(shop, "open-link", &json!({ "state": "OPEN", "subject": "Latte" }));
        world.pay(&shop.saved("open-link"), "10.00");
        let tally = format!("{}/tally", shop.saved("store"));
        wait_until("the store's page adds up old and new records", || {
            world.visit(&tally, "").json()["tally"]["totals"][0]["net"] == net
        });
    }
    assert_eq!(ledger_totals(&world), [8_000, 1_100]);
    world.assert_totals(0, 2 * (NET - 400 + 1_000) + LOST_NET);
    let export = done(&world.payswitch("books export --from yesterday --format jsonl"));
    assert_eq!(["\"PROVIDER\"", "\"CHARGEBACK\""].map(|it| export.matches(it).count()), [2, 2]);

    // The remote folder continues with this version's backups.
    done(&world.payswitch("backup backups --ship ./ship"));
    let verified = done(&world.payswitch("backup verify offsite --scratch ."));
    assert!(verified.starts_with("backup 2 ") && verified.contains(": 16 payments"), "{verified}");
    let before = fs::read_dir(world.deployment.file("offsite/manifests")).unwrap().count();
    let rejected = world.payswitch("backup prune --keep-days 0 --scratch . --ship ./ship");
    assert!(
        text(&rejected).contains("listing by ./ship failed"),
        "it can only upload: {rejected:?}"
    );
    assert_eq!(fs::read_dir(world.deployment.file("offsite/manifests")).unwrap().count(), before);
}

#[test]
fn a_released_off_site_backup_is_restored_with_its_tails() {
    let mut world = world();
    let verify = |world: &World| done(&world.payswitch("backup verify offsite --scratch ."));
    let [tails, aside] = ["offsite/tails", "aside"].map(|name| world.deployment.file(name));
    fs::rename(&tails, &aside).unwrap();
    assert!(verify(&world).contains("is intact: 6 payments"), "`late` is only in the tails");
    fs::rename(aside, tails).unwrap();
    assert!(verify(&world).contains("is intact: 12 payments"));

    world.restore("offsite");
    let _site = world.serve();
    admin(&world, "restore resume");
    admin(&world, "restore import 2 saved/lost.csv");
    assert_rejected(&world, "alice", "restore finish 2", "lacks a list from");
    retry_the_lost(&world);
    crate::restore::finish(&world.deployment, 2, |line| drop(admin(&world, line)));
    assert_preserved(&world);
    refund_the_rest(&world);
    world.assert_totals(0, 2 * (NET - 400) + LOST_NET);
}

#[test]
#[ignore = "needs rclone: .ci/run tests"]
fn a_released_remote_is_fetched_and_survives_pruning() {
    let world = world();
    let config = world.deployment.file("rclone.conf");
    let remote = format!("remote={}", world.deployment.path("bucket"));
    for line in [
        &format!("config create offsite crypt {remote} password=a --obscure"),
        "copy offsite offsite:old",
    ] {
        let mut rclone = std::process::Command::new("rclone");
        rclone.args(line.split(' ')).env("RCLONE_CONFIG", &config);
        done(&rclone.current_dir(world.deployment.file("")).output().unwrap());
    }
    let ship = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/payswitch-ship");
    let mut prune = world.deployment.command("payswitch", "backup prune --keep-days 0 --scratch .");
    let pruned =
        done(&prune.args(["--ship", ship]).env("RCLONE_CONFIG", &config).output().unwrap());
    assert!(pruned.starts_with("old: skipped"), "{pruned}");
    let verified =
        done(&world.payswitch(&format!("backup verify copy --scratch . --fetch --ship {ship}")));
    assert!(verified.contains("is intact: 12 payments"), "{verified}");
}

#[test]
fn a_restore_that_a_release_left_unfinished_is_finished_after_the_level_rises() {
    let mut world = world();
    world.config = "restored.toml";
    world.move_ports(world.config);
    let assert_unfinished = || {
        assert_includes(&world.deployment.status().unwrap()["restore"], &saved(&world, "restore"));
        assert_rejected(&world, "alice", "restore finish 1", "restore import 1");
        let by_staff = "refund early order staff --amount 1 --currency CNY --seen-refunded 600";
        assert_rejected(&world, "alice", by_staff, "restore finish 2");
    };
    let site = world.serve();
    assert_unfinished();
    site.kill();

    let _site = world.serve();
    assert_unfinished();
    let [_, late] = world.shops();
    late.assert_responses("restored-responses");
    // Once the window is closed, only the imported list says that `lost-listed` was paid.
    finish(&world);
    assert_eq!(late.outcome("GET", "lost-listed", ""), "PAID");
    retry_the_lost(&world);
    assert_preserved(&world);
    for shop in world.shops() {
        assert_link(&shop, "open-link", &json!({ "state": "CANCELLED", "reason": "RESTORED" }));
    }
    world.pay(&late.saved("new-link"), "10.00");
    refund_the_rest(&world);
    world.assert_totals(0, 2 * (NET - 400) + LOST_NET + 1_000);
}

#[test]
fn a_restore_that_a_release_left_unfinished_is_finished_from_bills() {
    let mut world = world();
    world.config = "restored.toml";
    world.move_ports(world.config);
    let _site = world.serve();
    // The release's list ends before the lost offers have expired.
    assert_rejected(&world, "alice", "restore bills", "lost offers can be paid until");
    assert!(admin(&world, "restore bills --offer-minutes 0").contains("finished: WeChat Pay"));
    crate::restore::finish(&world.deployment, 1, |line| drop(admin(&world, line)));
    retry_the_lost(&world);
}
