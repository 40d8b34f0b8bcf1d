//! Who may read the data, books, bills and backups that the commands create.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::geteuid;
use serde_json::json;
use tests::{Caller, Deployment, done};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

/// A folder and all below it.
fn tree(path: PathBuf) -> Vec<PathBuf> {
    let entries = fs::read_dir(&path).into_iter().flatten();
    entries.flat_map(|it| tree(it.unwrap().path())).chain([path]).collect()
}

/// Makes a payment and a backup, and stops the site.
fn pay_and_back_up(deployment: &Deployment) {
    let (_channel, site) = (deployment.channel(&[]), deployment.serve());
    let caller = Caller::new(deployment);
    caller.pay("M000001/a", json!({ "method": "WALLET", "scene": "APP", "payer_token": "tok_1" }));
    caller.ends("M000001/a", "PAID");
    deployment.wait_booked(1, deployment.now_ms());
    done(&deployment.run("backup backups"));
    assert!(site.stop().success());
}

fn restore(deployment: &Deployment) {
    done(&deployment.run_confirmed("restore backups --like site-1.toml --dir new"));
}

#[test]
fn new_files_are_closed_to_other_users_but_not_to_the_group() {
    let deployment = Deployment::init(1);
    fs::write(deployment.file("probe"), "").unwrap();
    let group = mode(&deployment.file("probe")) & 0o040;
    let existing = deployment.file("data/site-1");
    fs::create_dir_all(&existing).unwrap();
    fs::set_permissions(&existing, Permissions::from_mode(0o755)).unwrap();
    let before = tree(existing.clone());
    pay_and_back_up(&deployment);
    restore(&deployment);

    assert_eq!(mode(&existing), 0o755);
    let all = ["data/site-1", "backups", "new/data"].map(|it| tree(deployment.file(it))).concat();
    for path in all.iter().filter(|it| !before.contains(it)) {
        // The history's library creates `current` as a private temporary file.
        let is_private = path.ends_with("endpoint.key") || path.ends_with("current");
        let expected = if is_private { 0 } else { group };
        assert_eq!(mode(path) & 0o047, expected, "{}", path.display());
    }
    assert!(all.iter().any(|it| it.ends_with("books")));
}

#[test]
fn the_sites_user_can_read_what_root_has_restored() {
    const USER: u32 = 1;
    if !geteuid().is_root() {
        return;
    }
    let deployment = Deployment::init(1);
    pay_and_back_up(&deployment);
    let key = deployment.file(deployment.config()["keys"]["kek"].as_str().unwrap());
    chown(key, Some(USER), Some(USER)).unwrap();
    restore(&deployment);
    for path in tree(deployment.file("new/data")).into_iter().chain([deployment.file("new")]) {
        assert_eq!(fs::metadata(&path).unwrap().gid(), USER, "{}", path.display());
    }
}

/// Gives the deployment to another user, who must still own all data of site 1 after `work`.
pub fn assert_root_owns_no_data_after(deployment: &Deployment, work: impl FnOnce()) {
    done(
        &Command::new("chown")
            .args(["-R", "54321:54321"])
            .arg(deployment.file(""))
            .output()
            .unwrap(),
    );
    work();
    for path in tree(deployment.file("data/site-1")) {
        assert_eq!(fs::metadata(&path).unwrap().uid(), 54_321, "{}", path.display());
    }
}

#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_history_copy_and_a_recovery_write_the_sites_files_as_its_user_when_run_as_root() {
    let deployment = Deployment::init(1);
    pay_and_back_up(&deployment);
    for line in ["history copy spare", "recover --restored --hold"] {
        assert_root_owns_no_data_after(&deployment, || drop(done(&deployment.run(line))));
    }
}
