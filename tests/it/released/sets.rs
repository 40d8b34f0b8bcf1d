//! Continues a deployment of version 0.6.0 from three states: its checkpoints, its log alone, and
//! its backup. `tests/released/make-sets.sh` made them.
//!
//! The deployment has CSV bills, channels with maintenance *windows*, and named *account sets*,
//! which give a merchant separate accounts for channels of one kind.

use std::fs;

use serde_json::{Value, json};
use tests::{Process, done, wait_until};

use super::records;
use super::restore::{admin, ledger_totals, refund, saved};
use super::shops::{World, assert_includes};

fn world() -> World {
    // The archive has format level 11, and uses the ports 211xx.
    let mut world = World::unpack("level-11.tar.gz", 211);
    world.start_provider("iso8583", "");
    world
}

pub(super) fn drop_checkpoints(world: &World) {
    let data = world.deployment.file("data/site-1");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(world.deployment.file("data/log-only"), data).unwrap();
}

/// Starts the site, and checks what all three states have in common.
fn serve_preserved(world: &World) -> Process {
    let site = world.serve();
    let channels = || world.deployment.status().unwrap()["channels"].take();
    wait_until("every channel is up, and the window is in force", || {
        let channels = channels();
        (0..5).all(|at| channels[at]["up"] == true) && channels[1]["in_maintenance"] == true
    });
    for shop in world.shops() {
        shop.assert_responses("responses");
    }
    let day = world.read("saved/day");
    let statement = format!("statement --mch late --from {day} --to {day} --json");
    let mut printed = Vec::new();
    wait_until("the statement is complete", || {
        let output = world.payswitch(&statement);
        printed = output.stdout;
        output.status.success()
    });
    assert_includes(&serde_json::from_slice(&printed).unwrap(), &saved(world, "statement"));
    assert_includes(&channels(), &saved(world, "channels"));
    site
}

/// The stored report is readable, and the stored file still has the difference that was accepted.
fn assert_bills(world: &World) {
    let day = world.read("saved/day");
    let report = format!("bills/report?site=1&service=csv&account=cardsEUR&day={day}");
    assert_includes(&world.admin_api(&report, &[]), &saved(world, "report"));
    for (currency, verdict) in [("CNY", "No differences"), ("EUR", "1 difference. Accepted")] {
        let line = format!("reconcile --service csv --account cards{currency} --day {day}");
        let printed = done(&world.payswitch(&line));
        assert!(printed.contains(verdict), "{printed}");
    }
}

/// The sum of the provider's ledger entries that have these fields.
pub(super) fn total(world: &World, provider: &str, fields: &Value) -> i64 {
    let (ledger, fields) =
        (world.read(&format!("data/channel/{provider}.jsonl")), fields.as_object().unwrap());
    let entries = ledger.lines().filter_map(|line| line.parse::<Value>().ok());
    let matching = entries.filter(|it| fields.iter().all(|(key, value)| it[key] == *value));
    matching.map(|it| it["amount"].as_i64().unwrap()).sum()
}

/// Each merchant replays, pays and refunds by wallet and by card, all in the named sets.
fn trade(world: &World) {
    // The release's recovery had no hold, so no window keeps these channels from an undrain.
    let status = tests::text(&world.admin_as("alice", "status"));
    assert!(status.contains("payswitch admin channel undrain 5"), "{status}");
    let undrained = admin(world, "channel undrain 4");
    assert!(undrained.contains("an operator's drain remains"), "{undrained}");
    admin(world, "channel undrain 5");
    for shop in world.shops() {
        for (old, channel) in [("order", 3), ("card", 5)] {
            let (new, body) = (format!("new-{old}"), saved(world, old).to_string());
            assert_eq!([old, new.as_str()].map(|id| shop.outcome("PUT", id, &body)), ["PAID"; 2]);
            assert_eq!(shop.query(&format!("payments/{}/{new}", shop.id))["channel"], channel);
            assert_eq!(refund(&shop, &format!("{old}/refunds/own"), 100), "SUCCESS");
            assert_eq!(refund(&shop, &format!("{old}/refunds/new"), 50), "SUCCESS");
        }
    }

    // A second operator approves a proposed change of account. New payments then leave the former
    // account, which is a WeChat Pay partner's, but refunds of its payments stay there.
    let ([early, _], account) = (world.shops(), world.read("saved/account"));
    done(&world.admin_as("bob", &format!("account early wechatpay:second {account} --propose")));
    assert_eq!(early.outcome("PUT", "moved", &saved(world, "order").to_string()), "PAID");
    assert_eq!(refund(&early, "order/refunds/moved", 7), "SUCCESS");

    let partner = world.read("saved/partner");
    let at_partner = ["charge", "refund"].map(|did| {
        total(world, "wechatpay", &json!({ "did": did, "state": "SUCCESS", "mchid": partner }))
    });
    assert_eq!((ledger_totals(world), at_partner), ([5_000, 307], [2_000, 157]));
    let approved = json!({ "did": "approved", "terminal": "SHOP2/T2" });
    assert_eq!(total(world, "iso8583", &approved), 5_000 + 300);
}

fn restart_and_trade(world: &World) -> Process {
    let site = serve_preserved(world);
    site.kill();

    let site = serve_preserved(world);
    trade(world);
    assert_bills(world);
    site
}

#[test]
fn released_sets_windows_and_bills_continue_from_their_checkpoints() {
    let world = world();
    let _site = restart_and_trade(&world);
    // The release uploaded a backup without confirming its arrival. Uploads must still continue.
    done(&world.payswitch("backup backups --ship ./ship"));
    let verified = done(&world.payswitch("backup verify offsite --scratch ."));
    assert!(verified.starts_with("backup 3 ") && verified.contains(": 10 payments"), "{verified}");
}

#[test]
fn released_sets_windows_and_bills_continue_from_their_log() {
    let world = world();
    drop_checkpoints(&world);
    // The release ran `recover --restored`, so everything after the log's last request may be lost.
    // That request closed an unknown order (`shut`), and the step `unlisted` records its time.
    let [tombstone, loss] =
        ["shut", "restore"].map(|kind| records(&world.deployment, kind).remove(0));
    let from_ms = tombstone["at_us"].as_u64().unwrap() / 1_000;
    assert_includes(&loss, &json!({ "step": "unlisted", "lost_from_ms": from_ms }));
    let _site = restart_and_trade(&world);
}

#[test]
fn a_released_backup_with_sets_windows_and_bills_is_restored() {
    let mut world = world();
    world.restore("offsite");
    let _site = serve_preserved(&world);
}
