//! Continues a deployment that version 0.5.0 left after a *forced quorum*: site 1 was restarted as
//! the only member, from an outdated log that lacks the payments `lost-*`.
//!
//! Operators then imported lists of the providers' charges. From those, the site *adopted*
//! (recorded again) the lost payments. An adopted charge is *unclaimed* while its merchant may not
//! know of it, until an operator *dismisses* it. `restore finish` ends this work for a channel; the
//! wallet's channel 2 is still unfinished. `tests/released/make-forced.sh` made the archive.

use std::fs;
use std::time::Duration;

use tests::{Process, done, text};

use super::restore::{admin, ledger_totals, refund, saved};
use super::shops::{World, assert_includes};

fn world() -> World {
    // The archive has format level 10, and uses the ports 225xx.
    World::unpack("level-10.tar.gz", 225)
}

/// Checks that the site reports what 0.5.0 reported, which the archive has in `saved/`.
fn assert_preserved(world: &World) {
    let [early, late] = world.shops();
    early.assert_responses("responses");
    late.assert_responses("responses");
    late.assert_responses("adopted-responses");
    // Neither the dismissed charge nor the decided card payment is listed again.
    let unclaimed = admin(world, "--json restore unclaimed");
    assert_includes(&unclaimed.parse().unwrap(), &saved(world, "unclaimed"));
    assert_includes(&world.deployment.status().unwrap()["restore"], &saved(world, "restore"));
    // Finishing needs a list for each of the wallet's accounts, and only one was imported. The
    // error must not name that account.
    let uncovered = text(&world.admin_as("alice", "restore finish 2"));
    let covered = world.read("saved/account");
    assert!(uncovered.contains("lacks a list") && !uncovered.contains(&covered), "{uncovered}");
}

fn continue_the_restore(world: &World) {
    let site = world.serve();
    assert_preserved(world);
    site.kill();

    let _site = world.serve();
    assert_preserved(world);
    // Site 2 has not yet learnt that the forced quorum removed it.
    world.move_ports("site-2.toml");
    let command = world.command("payswitch", "serve --config site-2.toml");
    let mut removed = Process::start("site 2", command, &world.deployment.file("site-2.out"));
    assert!(!removed.wait(Duration::from_secs(120)).success());
    assert!(removed.printed().contains("has removed this site"), "{}", removed.printed());

    crate::restore::finish(&world.deployment, 2, |line| drop(admin(world, line)));
    let [_, late] = world.shops();
    assert_eq!(late.outcome("POST", "lost-link/close", ""), "IDEMPOTENCY_CONFLICT");
    assert_eq!(refund(&late, "lost-dismissed/refunds/new", 50), "SUCCESS");
    assert_eq!(ledger_totals(world), [5_000, 250]);
}

#[test]
fn a_released_forced_quorum_continues_from_its_checkpoints() {
    continue_the_restore(&world());
}

#[test]
fn a_released_forced_quorum_continues_from_its_log() {
    let world = world();
    let data = world.deployment.file("data/site-1");
    fs::remove_dir_all(&data).unwrap();
    fs::rename(world.deployment.file("data/log-only"), data).unwrap();
    continue_the_restore(&world);
}

/// The archive's two backups precede the loss. They share an *index* of their history's files.
#[test]
fn a_released_backup_with_an_index_is_restored() {
    let mut world = world();
    let verified = done(&world.payswitch("backup verify offsite --scratch ."));
    assert!(verified.starts_with("backup 2 ") && verified.contains(": 2 payments"), "{verified}");
    world.restore("offsite");
    let _site = world.serve();
    for shop in world.shops() {
        shop.assert_responses("responses");
    }
}
