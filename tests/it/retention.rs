//! `log.archive_days` at a real site. `bills/losses.rs` covers the bills.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use tests::{Deployment, wait_until};

/// As if the site had run for two days with today's clock.
pub(crate) fn confirm_clock(deployment: &Deployment) {
    let far = u64::MAX;
    let state =
        serde_json::json!({ "confirmed_us": far, "candidate_us": far, "probation_left_us": far });
    deployment.write("data/site-1/retention-clock.json", &state.to_string());
}

#[test]
fn old_archives_are_deleted_unless_a_history_copy_needs_them() {
    let deployment = Deployment::init(20);
    deployment.set("log.checkpoint_mib", 1).set("log.keep_mib", 1).set("log.archive_days", 30);
    let _channel = deployment.channel(&[]);
    let archive = |segment: u64| deployment.log_dir().join(format!("{segment:016x}.wal.zst"));
    let site = deployment.serve();
    crate::checkpoint::fill_until(&deployment, || archive(3).exists());
    assert!(site.stop().success());
    for (segment, days) in [(1, 31), (2, 31), (3, 29)] {
        let written = SystemTime::now() - Duration::from_secs(days * 86_400);
        File::open(archive(segment)).unwrap().set_modified(written).unwrap();
    }
    for (round, needed_from, left) in [(1, 2, [false, true, true]), (2, 9, [false, false, true])] {
        fs::write(deployment.log_dir().join("keep-archives-from"), format!("{needed_from}\n"))
            .unwrap();
        confirm_clock(&deployment);
        let site = deployment.serve();
        wait_until("it deletes", || {
            site.printed().matches("retention: deleted 1 of the archives").count() == round
        });
        assert_eq!([1, 2, 3].map(|segment| archive(segment).exists()), left);
        assert!(site.stop().success());
    }
}
