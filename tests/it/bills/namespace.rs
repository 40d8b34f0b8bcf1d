//! The audit and the bills of a log with a namespace, through a crash and both kinds of restore.

use super::*;
use crate::namespace::as_in_production;

impl World {
    /// At each provider, refunds a part of the previous payment and makes this one.
    fn continue_with(&self, index: u64) {
        for provider in [WECHAT, ALIPAY] {
            let (kind, previous) = (self.kind(provider), index - 1);
            let path = format!("M00000{}/{kind}-{previous}/refunds/r-2", 1 + previous % 2);
            self.caller.put(&path, &json!({ "amount": 100, "currency": "CNY" }));
            self.caller.ends(&path, "SUCCESS");
            self.pay(provider, index);
        }
    }

    fn resume(&self) {
        let admin = |line: &str| drop(done(&self.run("admin", &Vec::from_iter(line.split(' ')))));
        admin("restore resume");
        // The native channel does not run here, so it could not be queried about new orders.
        crate::restore::finish(&self.deployment, 1, admin);
    }

    /// Builds a new cluster from a backup. Its log begins with checkpoints.
    fn rebuild(&mut self) {
        done(&self.deployment.run("backup backups"));
        self.site = None;
        self.deployment.restore_in_place();
    }
}

#[test]
fn audit_and_bills_are_clean_after_a_crash_and_restores() {
    let mut world = World::with(|deployment| as_in_production(deployment, 1));
    let namespace = world.deployment.status().unwrap()["namespace"].take();
    assert!(namespace.is_string());
    (0..2).for_each(|provider| world.trade(provider));

    world.site.take().unwrap().kill();
    world.move_to(13 * HOUR_MS);
    world.continue_with(12);

    world.site.take().unwrap().kill();
    done(&world.run("recover", &["--restored", "--hold"]));
    world.move_to(14 * HOUR_MS);
    world.resume();
    world.continue_with(13);
    world.deployment.assert_audit("log: paid 28182 ");

    world.rebuild();
    world.move_to(15 * HOUR_MS);
    world.resume();
    world.continue_with(14);
    assert_eq!(world.deployment.status().unwrap()["namespace"], namespace);
    let dump = world.deployment.dump();
    let begin = dump.lines().find(|line| line.contains("\"alipay-14\"")).unwrap();
    let begin: Value = serde_json::from_str(begin).unwrap();
    assert!(world.wallets[ALIPAY].ledger().contains(begin["charge_no"].as_str().unwrap()));

    world.move_to(59 * HOUR_MS);
    for provider in 0..2 {
        let report = world.report(provider, world.day, 0);
        assert_eq!([&report["bill"]["payments"], &report["findings"]], [&json!(15), &json!([])]);
    }
}
