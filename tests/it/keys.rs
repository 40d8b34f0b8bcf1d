//! Runs the commands of docs/operate/keys.md.

use std::fs;
use std::process::{Command, Output};
use std::sync::mpsc;
use std::time::Duration;

use tests::cluster::Cluster;
use tests::{Deployment, binaries, done, text, wait_until};

use crate::documents::steps;
use crate::reload::{admin_works, certificate, paid, reload, served};

pub(crate) const RELOADED: &str = "reload: new connections";

const PAGE: &str = "docs/operate/keys.md";
const ROTATE: &str = "Rotate the key-encryption key";

/// Runs commands in the deployment's directory. The caller does their reloads.
pub(crate) fn shell(deployment: &Deployment, commands: &str) -> Output {
    let path = format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap());
    let mut bash = Command::new("bash");
    bash.args(["-ec", &format!("systemctl() {{ :; }}\n{commands}")]);
    bash.current_dir(deployment.file("")).env("PATH", path).env("PAYSWITCH_CONFIG", "site-1.toml");
    bash.output().unwrap()
}

#[track_caller]
pub(crate) fn assert_rejected(deployment: &Deployment, commands: &str, why: &str) {
    let output = shell(deployment, commands);
    assert!(!output.status.success() && text(&output).contains(why), "{}", text(&output));
}

#[test]
fn a_site_does_not_get_the_certificate_of_another_by_mistake() {
    let deployment = Deployment::init(1);
    let read = || fs::read(deployment.file("certs/site-1.pem")).unwrap();
    let before = read();
    let pasted =
        "payswitch certificate --ca certs --out certs/site-1 --force site-2.site.payswitch";
    assert_rejected(&deployment, pasted, "belongs to site-1.site.payswitch");
    assert_eq!(read(), before);
    done(&shell(&deployment, &pasted.replace("site-2", "site-1")));
    done(&shell(&deployment, &format!("{pasted} --host 127.0.0.2")));
    assert_rejected(&deployment, "payswitch certificate --ca certs --renew none", "none.pem");
}

#[test]
fn the_ca_is_replaced_at_a_running_site() {
    let deployment = Deployment::init(1);
    let site = deployment.serve();
    assert_rejected(&deployment, "payswitch ca certs", "has a CA already");
    for step in steps(PAGE, "Replace the CA") {
        done(&shell(&deployment, &step.replace("site http local", "site-1 http admin gw-1")));
        reload(&site, RELOADED);
        assert_eq!(served(&deployment), Ok(certificate(&deployment.file("certs/site-1.pem"))));
        assert!(admin_works(&deployment), "{step}");
        let old = "payswitch admin in-doubt --cert certs/admin-2.pem --key certs/admin-2.key";
        if step.contains(" > certs/ca.pem") {
            assert_rejected(&deployment, old, "the site does not trust the CA");
        } else {
            done(&shell(&deployment, old));
        }
    }
}

#[test]
fn a_client_that_trusts_only_another_ca_gets_a_clear_error() {
    let deployment = Deployment::init(1);
    let _site = deployment.serve();
    let commands = "payswitch ca other; cp other/ca.pem certs; payswitch admin status";
    assert_rejected(&deployment, commands, "this client does not trust the CA");
}

fn reload_all(cluster: &mut Cluster) -> String {
    cluster.sites().map(|site| reload(cluster.process(site), RELOADED)).collect()
}

/// Runs commands while a merchant keeps sending signed payments.
fn while_paying(deployment: &Deployment, commands: &str) {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || (done(&shell(deployment, commands)), drop(running)));
        for number in 0.. {
            paid(deployment, &format!("during-{number}"));
            let pause = ended.recv_timeout(Duration::from_millis(2));
            if pause == Err(mpsc::RecvTimeoutError::Disconnected) {
                break;
            }
        }
    });
}

#[test]
#[ignore = "needs openssl: .ci/run tests"]
fn the_key_encryption_key_is_rotated_under_payments_and_each_backup_restores() {
    // A shard has more than one batch of merchants.
    let (mut cluster, _channel) = Cluster::serving(3, 1_600);
    let [add, show, activate, rewrap, remove]: [String; 5] =
        steps(PAGE, ROTATE).try_into().unwrap();
    let run = |cluster: &Cluster, commands: &str| done(&shell(&cluster.deployment, commands));
    cluster.admin(1, &["merchant", "webhook", "set", "M000002", "http://127.0.0.1:1/"]);
    run(&cluster, &format!("payswitch backup before; cp kek.key old.key\n{add}"));
    assert!(!run(&cluster, "payswitch check").contains("kek.key"));
    reload_all(&mut cluster);
    assert_eq!(run(&cluster, &show).matches("unused").count(), 3);

    run(&cluster, &format!("{activate}\ncp kek.key both.key"));
    reload(cluster.process(1), RELOADED);
    assert_rejected(&cluster.deployment, &rewrap, "give all sites the same keys.kek");
    reload_all(&mut cluster);
    assert!(run(&cluster, &format!("{remove}\npayswitch check")).contains("restore that key"));
    assert_eq!(reload_all(&mut cluster).matches("which 1601 secrets").count(), 3);
    run(&cluster, "cp both.key kek.key; payswitch backup during");

    while_paying(&cluster.deployment, &rewrap);
    wait_until("the old key is unused", || run(&cluster, &show).matches("unused").count() == 3);
    run(&cluster, &format!("{remove}\ncp kek.key new.key"));
    assert!(!reload_all(&mut cluster).contains("reload failed"));
    cluster.stop(1);
    cluster.bring_up(1);
    assert!(!cluster.process(1).printed().contains("others cannot be decrypted"));
    paid(&cluster.deployment, "after");
    run(&cluster, "payswitch backup after");
    cluster.sites().for_each(|site| cluster.kill(site));
    the_saved_directory_restores_each_backup(&cluster.deployment);
    fs::remove_file(cluster.deployment.file("kek.retired.key")).unwrap();
    each_backup_needs_its_keys(&cluster.deployment);
}

/// This also holds after a second rotation. The restored site gets only the keys that it needs.
fn the_saved_directory_restores_each_backup(deployment: &Deployment) {
    let id = deployment.config()["cluster"].as_str().unwrap().to_owned();
    let [add, _, activate, _, remove]: [String; 5] = steps(PAGE, ROTATE).try_into().unwrap();
    done(&shell(deployment, &format!("{add}\n{activate}\n{remove}")));
    for (backup, keys) in [("before", 2), ("during", 3)] {
        let commands = format!(
            "rm -rf data/site-1 new
             payswitch restore {backup} --like site-1.toml --dir new \
             <<< 'lose acknowledged payments of {id}'
             payswitch check --config new/site.toml"
        );
        let output = done(&shell(deployment, &commands));
        assert!(!output.contains("have no key"), "{output}");
        assert_eq!(deployment.read("new/kek.key").lines().count(), keys);
    }
}

fn each_backup_needs_its_keys(deployment: &Deployment) {
    let id = deployment.config()["cluster"].as_str().unwrap().to_owned();
    for (backup, wrong, right) in
        [("before", "new", "old"), ("during", "new", "both"), ("after", "old", "new")]
    {
        let restore = |key: &str| {
            format!(
                "rm -rf data/site-1 new; cp {key}.key kek.key
                 payswitch restore {backup} --like site-1.toml --dir new \
                 <<< 'lose acknowledged payments of {id}'"
            )
        };
        assert_rejected(deployment, &restore(wrong), "needs another key-encryption key");
        assert_rejected(deployment, &restore(wrong), "Add each missing key");
        done(&shell(deployment, &restore(right)));
        // With the site stopped, this tries the key on every merchant in the log.
        let check = || done(&shell(deployment, "payswitch check --config new/site.toml"));
        assert!(!check().contains("have no key"), "{}", check());
        fs::write(deployment.file("new/kek.key"), "ab".repeat(32)).unwrap();
        assert!(check().contains("1600 of 1600 merchants have no key"), "{}", check());
    }
}

#[test]
fn a_reload_with_the_missing_key_ends_a_lockout() {
    let (deployment, _channel, site) = Deployment::serving(1);
    assert!(site.stop().success());
    done(&shell(&deployment, "cp kek.key old.key; printf '%064d\\n' 1 > kek.key"));
    let site = deployment.start_switch();
    site.wait_log("others cannot be decrypted");
    wait_until("the site leads", || {
        deployment.status().is_ok_and(|status| status["shards"][0]["leader"] == 1)
    });
    done(&shell(&deployment, "cat old.key >> kek.key"));
    assert!(!reload(&site, RELOADED).contains("reload failed"));
    let _site = deployment.ready(site);
    paid(&deployment, "again");
}
