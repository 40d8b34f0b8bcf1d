//! Who counts as an operator in a cluster that was created without `--staff`.

use tests::{Deployment, done, text, wait_until};

use crate::code_payments::released_cluster;
use crate::keys::{assert_rejected, shell};

const SECOND: &str = "payswitch admin --cert certs/admin-2.pem --key certs/admin-2.key";

pub(crate) const PAGE: &str = "docs/back-office/staff.md";

#[test]
fn the_last_operator_cannot_leave() {
    let deployment = Deployment::init(1);
    let _site = deployment.serve();
    done(&shell(&deployment, &format!("payswitch admin status; {SECOND} staff disable admin-2")));
    for command in ["disable admin", "set admin --role viewer"] {
        assert_rejected(&deployment, &format!("payswitch admin staff {command}"), "last_operator");
    }
}

#[test]
fn the_list_shows_unlisted_operators() {
    let deployment = Deployment::init(1);
    let _site = deployment.serve();
    let list = done(&shell(&deployment, &format!("{SECOND} in-doubt; payswitch admin staff list")));
    assert!(list.lines().any(|it| it.starts_with("admin-2") && it.contains("operator")), "{list}");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn an_upgraded_cluster_enforces_its_list_as_documented() {
        let mut cluster = released_cluster();
        cluster.start();
        let until = |deployment: &Deployment, commands: &str, output: &str| {
            wait_until(output, || text(&shell(deployment, commands)).contains(output));
        };
        for site in cluster.sites() {
            cluster.upgrade(site);
            until(&cluster.deployment, "payswitch admin staff list", "also has access");
        }
        let deployment = &cluster.deployment;
        let check = done(&deployment.check(1));
        for advice in
            ["staff enforce NAME NAME", "admin.key can act as admin", "ca.key can act as any"]
        {
            assert!(check.contains(advice), "{check}");
        }
        crate::cluster::wait_for_balanced_leaders(&cluster, 1);
        let [issue, replace, list, enforce]: [String; 4] =
            crate::documents::steps(PAGE, "Enforce the list").try_into().unwrap();
        let adapted = |commands: &str| {
            let commands = commands
                .replace(" -o payswitch", "")
                .replace("/etc/payswitch/", "")
                .replace("site.toml", "site-1.toml");
            commands.replace("certs/alice", "certs/admin").replace("disable alice", "disable admin")
        };
        let prepare =
            format!("mkdir ca; cp certs/ca.pem ca; mv certs/ca.key ca\n{issue}\n{replace}\n{list}");
        done(&shell(deployment, &adapted(&prepare)));

        // Only a follower has seen this certificate.
        done(&shell(deployment, &format!("{SECOND} --config site-3.toml merchant list")));
        until(deployment, &enforce, "in use: admin-2");
        done(&shell(deployment, &format!("{SECOND} staff set admin-2 --role onboarding")));
        cluster.stop(3);
        until(&cluster.deployment, &enforce, "site 3 did not report");
        cluster.bring_up(3);
        let deployment = &cluster.deployment;
        until(
            deployment,
            &format!("{enforce}\npayswitch check"),
            "only names on the staff list have access",
        );
        for site in cluster.sites() {
            let viewer = "--cert certs/viewer.pem --key certs/viewer.key";
            until(
                deployment,
                &format!("payswitch admin --config site-{site}.toml {viewer} status"),
                "staff_unlisted",
            );
        }
    }
}
