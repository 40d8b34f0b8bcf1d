//! Operators at three sites of real processes: many merchants at once, merchants that are
//! suspended, sites that are drained or gone.

mod sessions;

use std::fmt::Write as _;
use std::process::Command;

use protocol::code::{Code, OrderState};
use protocol::message::Pay;
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{Merchant, merchant, pay, signed_pay};
use tests::{Deployment, binaries, done, text, wait_until};

use crate::send_one;

/// Returns the output of a command that must be rejected.
fn rejected(cluster: &Cluster, args: &[&str]) -> String {
    let output = cluster.deployment.admin(args);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    text(&output)
}

/// Writes a file with the entries of these merchants; the lines follow each id.
fn entries(cluster: &Cluster, ids: impl Iterator<Item = String>, lines: &str) -> String {
    let mut file = String::new();
    for id in ids {
        writeln!(file, "[[merchants]]\nid = \"{id}\"\n{lines}").expect("a String takes all");
    }
    let path = cluster.deployment.file("entries.toml");
    std::fs::write(&path, file).expect("writable");
    path.to_str().expect("a UTF-8 path").to_owned()
}

fn pays(cluster: &Cluster, merchant: &Merchant, order: &Pay<'_>) -> (Code, OrderState) {
    let reply = send_one(&cluster.deployment, &signed_pay(merchant, order, 1));
    (reply.code, reply.state)
}

#[test]
fn a_put_keeps_what_it_omits_unless_it_replaces() {
    let deployment = Deployment::init(1);
    let _switch = deployment.serve();
    let put = |lines: &str, options: &[&str]| {
        deployment.write("entry.toml", &format!("[[merchants]]\nid = 'strict'\n{lines}"));
        let file = deployment.file("entry.toml");
        done(&deployment.admin(&[&["merchant", "put", file.to_str().unwrap()], options].concat()));
    };
    let show = || {
        let shown = done(&deployment.admin_line("--json merchant show strict"));
        serde_json::from_str::<Value>(&shown).unwrap()
    };
    let key = |id: u32| {
        let public = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
        format!("keys = [{{ key_id = {id}, kind = 'ed25519', public_key = '{public}' }}]\n")
    };
    let protections = "status = 'dormant'\ngateways = ['gw-1']\naddresses = ['192.0.2.0/24']\n\
        [merchants.limits]\nrefund_per_minute = 0\nsecond_signature_from = 80\ndaily_cap = 900\n\
        utc_offset = '+08:00'\ncurrency.JPY = { daily_cap = 7, second_signature_from = 3 }";
    put(&(key(1) + protections), &[]);
    done(&deployment.admin_line("limit set strict --pay-per-minute 0 --for 1h"));
    let mut expected = show();
    let mut check = |change: fn(&mut Value)| {
        change(&mut expected);
        let shown = show();
        for field in ["status", "keys", "gateways", "addresses", "limits", "later"] {
            assert_eq!(shown[field], expected[field], "{field}");
        }
    };
    put(&(key(2) + "limits = {}"), &[]);
    check(|it| it["keys"][0]["key_id"] = json!(2));
    put("addresses = []\nlimits = { daily_cap = 0, currency.JPY.daily_cap = 8 }", &[]);
    check(|it| {
        it["addresses"] = json!([]);
        for limits in ["/limits", "/later/0/limits"] {
            let limits = it.pointer_mut(limits).unwrap();
            limits["daily_cap"] = json!(0);
            limits["currency"]["JPY"]["daily_cap"] = json!(8);
        }
    });

    put("", &["--replace"]);
    let shown = show();
    assert!(shown["status"] == "active" && shown["keys"] == json!([]), "{shown}");
    assert!(shown["limits"]["refund_per_minute"] == 50 && shown["later"].is_null(), "{shown}");
}

#[test]
fn merchants_are_put_by_the_thousand_and_suspended_one_by_one() {
    let (mut cluster, _channel) = Cluster::serving(3, 20);

    // One command at one site: each merchant is recorded where its shard is led.
    let ids = || (0..3_000).map(|at| format!("bulk-{at}"));
    let key = format!(
        "[[merchants.keys]]\nkey_id = 1\nkind = \"ed25519\"\npublic_key = \"{}\"",
        "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"
    );
    let put = ["merchant", "put", &entries(&cluster, ids(), &key)];
    assert_eq!(cluster.admin(1, &put), "3000 merchants created\n");
    assert_eq!(cluster.admin(2, &put), "3000 merchants updated\n");
    // It also works just after a site has died: its shards get another leader.
    cluster.kill(3);
    assert_eq!(cluster.admin(1, &put), "3000 merchants updated\n");
    cluster.bring_up(3);
    for id in ["bulk-0", "bulk-1", "bulk-2999"] {
        assert!(cluster.admin(3, &["merchant", "show", id]).contains("1 (ed25519)"));
    }

    // Settings that an entry leaves out stay.
    let known = merchant(&cluster.deployment, 0);
    let id = || std::iter::once(known.id.to_string());
    let put = ["merchant", "put", &entries(&cluster, id(), "")];
    cluster.admin(1, &put);
    let put = ["merchant", "put", &entries(&cluster, id(), "gateways = [\"gw-77\"]")];
    assert!(rejected(&cluster, &put).contains("no gateway gw-77"));
    let before = pay(&known, "before", 900);
    assert_eq!(pays(&cluster, &known, &before), (Code::Ok, OrderState::Paid));

    let mch = known.id.to_string();
    let printed = cluster.admin(1, &["merchant", "suspend", &mch, "--note", "OPS-7"]);
    assert!(printed.contains("new payments are rejected"), "{printed}");
    assert_eq!(pays(&cluster, &known, &pay(&known, "suspended", 900)).0, Code::MerchantNotActive);
    assert_eq!(pays(&cluster, &known, &before), (Code::Ok, OrderState::Paid), "it is known");
    wait_until("site 2, which may only follow, has the suspension", || {
        cluster.admin(2, &["merchant", "show", &mch]).contains("suspended by admin (OPS-7)")
    });
    cluster.admin(3, &["merchant", "resume", &mch]);
    assert_eq!(pays(&cluster, &known, &pay(&known, "resumed", 900)), (Code::Ok, OrderState::Paid));
}

#[test]
fn the_last_site_is_not_drained_and_status_begins_with_the_sites() {
    let (mut cluster, _channel) = Cluster::serving(3, 1);
    for site in ["2", "3"] {
        let printed = cluster.admin(1, &["drain", site]);
        assert!(printed.contains(&format!("site {site} is drained")), "{printed}");
    }
    assert!(rejected(&cluster, &["drain", "1"]).contains("the last one that may lead"));
    cluster.kill(3);
    wait_until("site 1 misses site 3", || {
        let status = cluster.admin(1, &["status"]);
        let lines: Vec<_> = status.lines().take(3).collect();
        lines[..2] == ["site 1: up, leads 12 shards", "site 2: drained"]
            && lines[2].starts_with("site 3: unreachable since 20")
    });

    // The configuration need not be named in every command.
    let mut command = Command::new(binaries().join("payswitch"));
    command
        .args(["admin", "undrain", "2"])
        .env("PAYSWITCH_CONFIG", cluster.deployment.site_file(1));
    let output = command.output().expect("payswitch ends");
    assert_eq!(text(&output), "site 2 may lead again\n");
}

/// As in many containers, where root may read everything but cannot change its user.
#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_check_that_cannot_switch_user_reports_what_it_skipped_as_root() {
    let deployment = Deployment::init(1);
    let data_dir = deployment.file("data/site-1");
    std::fs::create_dir_all(&data_dir).unwrap();
    std::os::unix::fs::chown(&data_dir, Some(54_321), Some(54_321)).expect("root may");
    let checked = Command::new("setpriv")
        .args(["--bounding-set=-setuid,-setgid", "--inh-caps=-all"])
        .arg(binaries().join("payswitch"))
        .args(["check", "--config"])
        .arg(deployment.site_file(1))
        .output()
        .expect("setpriv runs");
    let output = done(&checked);
    assert!(output.contains("cannot switch to user 54321"), "{output}");
    assert!(output.ends_with("valid\n"), "{output}");
}
