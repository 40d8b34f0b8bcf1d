//! An account's keys move from a file into the cluster after the last backup.

use super::*;
use crate::code_payments::stored_keys::StoredAccount;

#[test]
fn an_alarm_names_lost_keys_and_storing_them_again_finds_the_lost_payments() {
    let mut world = World::new(&[WECHAT]);
    done(&world.run("backup backups"));
    world.site = None;
    let keys = StoredAccount::take_from(&world.deployment, world.wallet(WECHAT));
    world.site = Some(world.deployment.serve());
    keys.put(&world.deployment);
    assert_eq!(world.pay("sale", Some(WECHAT)), "PAID");

    world.site = None;
    world.deployment.restore_in_place();
    world.deployment.set_time(world.noon_ms + 20 * MINUTE_MS);
    world.site = Some(world.deployment.serve());
    let alarm = wait_for("the alarm", || world.deployment.alarm("AccountMissing")).to_string();
    assert!(alarm.contains(&keys.id), "{alarm}");
    keys.put(&world.deployment);
    world.deployment.wait_alarm("AccountMissing", false);

    world.deployment.wait_booked(1, world.noon_ms + 20 * MINUTE_MS);
    let (id, day) = (&keys.id, Day::local(world.noon_ms, BEIJING_MIN));
    world.run(&format!("reconcile --service wechatpay --account {id} --day {day} --lost l.csv"));
    let list = world.deployment.read("l.csv");
    assert!(list.lines().any(|it| it.starts_with("charge,") && it.ends_with("sale")), "{list}");
    world.admin("restore import 3 l.csv");
    world.admin("restore resume");
    assert_eq!(world.pay("sale", Some(WECHAT)), "PAID");
    assert_eq!(world.ledger_totals(WECHAT), [1_000, 0]);
}
