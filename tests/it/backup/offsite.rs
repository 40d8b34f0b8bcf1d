//! Continuous backup to a real rclone `crypt` remote, as docs/operate/offsite-backup.md describes
//! it.
//!
//! To *ship* is to upload. *Tails* hold the changes since a full backup. The modification times of
//! the *stamp* files `last-backup` and `last-tail` show how far each reaches.

use std::os::unix::fs::PermissionsExt;

use super::*;

const SHIP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/payswitch-ship");
/// While the file `cut` exists, this lets rclone store only the start of each file, and fails.
const UNRELIABLE_SHIP: &str = r#"#!/bin/sh
[ -e ../cut ] || exec "$SHIP"
[ -s ../cut ] && exit 1
while read -r file; do
  head -c 50 "$file" | rclone rcat "offsite:$PAYSWITCH_BACKUP_FOLDER/$file"
done
echo done > ../cut
exit 1
"#;
/// Kills payswitch after its first deletion.
const KILLING_SHIP: &str = r#"#!/bin/sh
"$SHIP" || exit
[ "$PAYSWITCH_BACKUP_ACTION" != delete ] || kill -9 $PPID
"#;
const VERIFY_COPY: &str = "backup verify copy --scratch .";

fn rclone(deployment: &Deployment, line: &str) -> String {
    let mut command = Command::new("rclone");
    command.args(line.split(' ')).current_dir(deployment.file(""));
    let output = command.env("RCLONE_CONFIG", deployment.file("rclone.conf")).output().unwrap();
    done(&output);
    String::from_utf8(output.stdout).unwrap()
}

fn shipping(deployment: &Deployment, options: &str) -> Command {
    let mut command =
        deployment.command("payswitch", format!("backup local --ship ./ship {options}").trim());
    command.env("RCLONE_CONFIG", deployment.file("rclone.conf")).env("SHIP", SHIP);
    command
}

fn stamp(deployment: &Deployment, name: &str) -> SystemTime {
    fs::metadata(deployment.file("data/site-1").join(name)).unwrap().modified().unwrap()
}

fn wait_shipped(deployment: &Deployment) {
    let now = SystemTime::now();
    wait_until("the tails are shipped", || stamp(deployment, "last-tail") > now);
}

/// Ships a full backup after two failures, and returns its remote path.
fn ship_first_backup(deployment: &Deployment) -> String {
    fs::write(deployment.file("ship"), UNRELIABLE_SHIP).unwrap();
    fs::set_permissions(deployment.file("ship"), fs::Permissions::from_mode(0o755)).unwrap();
    let (bucket, ship) = (deployment.file("bucket"), || shipping(deployment, "").output().unwrap());
    let remote = format!("remote={}", bucket.display());
    rclone(deployment, &format!("config create offsite alias {remote}"));
    assert_fails(&ship(), 3, "password not set");
    assert!(!bucket.exists());
    rclone(deployment, &format!("config create offsite crypt {remote} password=test --obscure"));
    fs::write(deployment.file("cut"), "").unwrap();
    assert_fails(&ship(), 3, "upload by ./ship failed");
    assert!(fs::read(deployment.file("data/site-1/last-backup")).unwrap().is_empty());
    fs::remove_file(deployment.file("cut")).unwrap();
    done(&ship());
    let plain = Command::new("grep").args(["-r", "kek_check"]).arg(&bucket).output().unwrap();
    assert_eq!(plain.status.code(), Some(1));
    format!("offsite:{}", rclone(deployment, "lsf offsite:").trim())
}

/// Checks that the remote copy has a gap, and returns what `backup verify` reports before it.
fn verify_until_gap(deployment: &Deployment, folder: &str, defect: &str) -> String {
    rclone(deployment, &format!("sync {folder} copy"));
    let output = deployment.run(VERIFY_COPY);
    assert_fails(&output, 2, defect);
    let error = text(&output);
    let until = error.split_once("use --until ").unwrap().1.trim();
    done(&deployment.run(&format!("{VERIFY_COPY} --until {until}")))
}

#[test]
#[ignore = "needs rclone: .ci/run tests"]
fn payments_after_the_last_full_backup_are_restored_from_an_encrypted_remote() {
    let deployment = &Deployment::init(2);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let output = deployment.file("follow.out");
    let follower = Process::start("backup --follow", shipping(deployment, "--follow"), &output);
    follower.wait_log("waiting for a full backup");
    let first = paid(deployment, "first");
    let folder = ship_first_backup(deployment);
    let second = paid(deployment, "second");
    wait_shipped(deployment);

    fs::write(deployment.file("cut"), "").unwrap();
    let third = paid(deployment, "third");
    let paid_at = SystemTime::now();
    follower.wait_log("upload by ./ship failed");
    assert!(verify_until_gap(deployment, &folder, "is incomplete").contains(": 2 payments"));
    assert!(stamp(deployment, "last-tail") < paid_at);
    fs::remove_file(deployment.file("cut")).unwrap();

    switch.kill();
    let switch = deployment.serve();
    let fourth = paid(deployment, "fourth");
    wait_shipped(deployment);
    let shipped_at = stamp(deployment, "last-backup");
    done(&deployment.run("backup local"));
    assert_eq!(stamp(deployment, "last-backup"), shipped_at);
    drop((switch, follower));
    for lost in ["data/site-1", "local"] {
        fs::remove_dir_all(deployment.file(lost)).unwrap();
    }

    rclone(deployment, &format!("copy {folder} backups"));
    done(&restore(deployment, ""));
    assert!(deployment.file("new/rclone.conf").exists());
    let site = serve(deployment, "new/site.toml");
    site.wait_log("serves gateways");
    let is_current = || deployment.status().unwrap()["books"]["state"] == "current";
    wait_until("the books are backfilled", is_current);
    let restored =
        ["first", "second", "third", "fourth"].map(|order_id| found(deployment, order_id));
    assert_eq!(restored, [first, second, third, fourth]);

    let tails = rclone(deployment, &format!("lsf {folder}tails"));
    rclone(deployment, &format!("deletefile {folder}tails/{}", tails.lines().min().unwrap()));
    assert!(
        verify_until_gap(deployment, &folder, "follows a missing file").contains(": 1 payments")
    );
}

#[test]
#[ignore = "needs rclone: .ci/run tests"]
fn an_upload_fails_if_it_would_stay_in_the_directory_or_split_a_folder() {
    let deployment = &Deployment::init(1);
    let set_up = |remote: &str, password: &str| {
        let options = format!("remote={remote} password={password} --obscure");
        rclone(deployment, &format!("config create offsite crypt {options}"));
    };
    let ship = |folder: &str| {
        let mut sh = Command::new("sh");
        sh.args(["-c", "echo site-1.toml | \"$0\"", SHIP]).current_dir(deployment.file(""));
        sh.env("RCLONE_CONFIG", "rclone.conf").env("PAYSWITCH_BACKUP_FOLDER", folder);
        sh.output().unwrap()
    };
    set_up("store/bucket", "first");
    assert!(!ship("a").status.success(), "without its colon, the remote is a relative path");
    let bucket = deployment.path("bucket");
    set_up(&bucket, "first");
    done(&ship("a"));
    set_up(&bucket, "second");
    assert_fails(&ship("a"), 1, "begin a new folder");
    done(&ship("b"));
}

/// Runs a command that reaches the remote through the packaged program.
fn remotely(deployment: &Deployment, line: &str) -> Output {
    let mut command = deployment.command("payswitch", line);
    command.args(["--ship", SHIP]).env("RCLONE_CONFIG", deployment.file("rclone.conf"));
    command.output().unwrap()
}

#[test]
#[ignore = "needs rclone: .ci/run tests"]
fn after_a_killed_pruning_each_backup_is_fetched_by_time_or_number() {
    let (deployment, _channel, _site) = &Deployment::serving(1);
    let remote = format!("remote={}", deployment.path("bucket"));
    rclone(deployment, &format!("config create offsite crypt {remote} password=test --obscure"));
    let prune = "backup prune --keep-days 0 --scratch .";
    assert_fails(&remotely(deployment, prune), 3, "lists no folder");
    let mut times = Vec::new();
    for number in 1..=4 {
        paid(deployment, &format!("order-{number}"));
        done(&remotely(deployment, "backup local"));
        let since_1970 = stamp(deployment, "last-backup").duration_since(SystemTime::UNIX_EPOCH);
        times.push(books::rfc3339(since_1970.unwrap().as_millis() as u64, 8 * 60));
    }
    deployment.write("ship", KILLING_SHIP);
    fs::set_permissions(deployment.file("ship"), fs::Permissions::from_mode(0o755)).unwrap();
    let mut killed = deployment.command("payswitch", &format!("{prune} --ship ./ship"));
    killed.env("RCLONE_CONFIG", deployment.file("rclone.conf")).env("SHIP", SHIP);
    assert_eq!(killed.status().unwrap().code(), None);
    let verify = |options: &str| remotely(deployment, &format!("{VERIFY_COPY} --fetch {options}"));
    assert!(done(&verify("--manifest 2")).contains(": 2 payments"));
    let has_journal = || rclone(deployment, "lsf -R --files-only offsite:").contains("pruning/");
    assert!(has_journal());
    let pruned = done(&remotely(deployment, prune));
    assert!(pruned.contains("kept 3 backups") && !has_journal(), "{pruned}");

    assert!(done(&verify(&format!("--until {}", times[2]))).contains(": 3 payments"));
    assert_fails(&verify(&format!("--until {}", times[0])), 2, "has a matching backup");
    assert!(done(&remotely(deployment, "backup fetch copy")).contains("backup 4 of"));
    assert!(done(&deployment.run(VERIFY_COPY)).contains(": 4 payments"));
    assert_fails(&remotely(deployment, "backup fetch local"), 2, "needs an empty directory");
    let local =
        done(&deployment.run(&format!("backup verify local --scratch . --until {}", times[1])));
    assert!(local.starts_with("backup 2 "), "{local}");

    assert!(deployment.alarm("BackupLost").is_none());
    fs::remove_dir_all(deployment.file("bucket")).unwrap();
    fs::remove_dir_all(deployment.file("copy")).unwrap();
    assert!(done(&remotely(deployment, "backup local")).contains("has lost backups"));
    deployment.wait_alarm("BackupLost", true);
    assert!(done(&verify("--max-age 1d")).contains(": 4 payments\nit is "));
    assert_fails(&verify("--max-age 1ms"), 1, "exceeds --max-age");
    fs::remove_file(deployment.file("data/site-1/backup-lost")).unwrap();
    deployment.wait_alarm("BackupLost", false);
}
