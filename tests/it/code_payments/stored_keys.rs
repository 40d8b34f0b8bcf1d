//! Provider keys that the cluster stores.

use std::cell::RefCell;
use std::fs;
use std::process::Output;

use serde_json::{Value, json};
use tests::{assert_fails, json_of, wait_for};

use super::*;
use crate::keys::RELOADED;
use crate::reload::reload;

const CODE: &[u8] = b"134567890123456789";
const PAID: (Code, OrderState) = (Code::Ok, OrderState::Paid);
const KEYS_FILE: &str = "channels/wechat.toml";

/// The account that the keys file has lost, and all that commands have printed.
pub(crate) struct Stored {
    pub(crate) id: String,
    fields: String,
    printed: RefCell<String>,
}

impl Stored {
    pub(crate) fn take_from(deployment: &Deployment, wallet: &Wallet) -> Self {
        let fields = format!(
            "certificate=channels/apiclient_cert.pem key=channels/apiclient_key.pem \
             api_key=channels/apiclient_apiv3.key api_v2_key=channels/apiclient_apiv2.key \
             public_key=channels/wx_pub.pem public_key_id={}",
            wallet.keys().text("accounts[0].platform[0].id")
        );
        let id = wallet.account(0);
        let file = deployment.read(KEYS_FILE);
        fs::write(deployment.file(KEYS_FILE), file.split("[[accounts]]").next().unwrap()).unwrap();
        Self { id, fields, printed: RefCell::default() }
    }

    fn run(&self, deployment: &Deployment, action: &str, rest: &str) -> Output {
        let output = deployment.run(&format!("admin keys {action} wechatpay {} {rest}", self.id));
        self.printed.borrow_mut().push_str(&text(&output));
        output
    }

    pub(crate) fn put(&self, deployment: &Deployment) {
        done(&self.run(deployment, "put", &self.fields));
    }

    fn show(&self, deployment: &Deployment) -> Value {
        json_of(&self.run(deployment, "show", "--json"))
    }

    /// Searches the outputs, and every file but the simulator's own: as text, in hex and as DER.
    fn assert_hidden(&self, deployment: &Deployment) {
        let pem = deployment.read("channels/apiclient_key.pem");
        // Past the modulus, which is public.
        let line = pem.lines().nth(12).unwrap();
        let [v3, v2] =
            [3, 2].map(|it| deployment.read(&format!("channels/apiclient_apiv{it}.key")));
        let texts = [line, v3.trim(), v2.trim()];
        deployment.assert_hides(&texts, &[self.printed.take()]);
        let mut secrets = vec![data_encoding::BASE64.decode(line.as_bytes()).unwrap()];
        for text in texts {
            secrets.extend([text.into(), data_encoding::HEXLOWER.encode(text.as_bytes()).into()]);
        }
        let mut found = files_with(&deployment.file(""), &secrets);
        assert!(found.contains(&deployment.file("channels/apiclient_key.pem")), "the search works");
        found.retain(|it| {
            !it.starts_with(deployment.file("channels")) && !it.ends_with("wechatpay.toml")
        });
        assert_eq!(found, [] as [PathBuf; 0]);
    }
}

fn files_with(path: &Path, secrets: &[Vec<u8>]) -> Vec<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|it| files_with(&it.unwrap().path(), secrets)).collect();
    }
    let bytes = fs::read(path).unwrap_or_default();
    let has = |secret: &Vec<u8>| memchr::memmem::find(&bytes, secret).is_some();
    Vec::from_iter(secrets.iter().any(has).then(|| path.to_owned()))
}

#[test]
fn stored_keys_reach_every_site_survive_rotations_and_never_appear_in_clear() {
    let mut cluster = Cluster::init(3, 1);
    let (wallet, _) = add_till(&cluster.deployment, "");
    let keys = Stored::take_from(&cluster.deployment, &wallet);
    cluster.start();
    cluster.stop(3);
    let deployment = &cluster.deployment;
    keys.put(deployment);
    let first = keys.show(deployment)["current"].clone();
    assert_eq!(first["unprovable"], json!(["api_key", "api_v2_key"]));
    cluster.admin(1, &["account", "M000001", "wechatpay", &keys.id]);
    wait_until("a payment succeeds", || charge_anywhere(&cluster, "first") == PAID);

    // Whoever has the private half of this key could forge callbacks.
    assert_fails(
        &keys.run(deployment, "put", "public_key=channels/partner_cert.pem"),
        1,
        "fails at channel wechat-code: ",
    );
    assert_fails(&keys.run(deployment, "put", "appid=wx1"), 1, "come from the pending version");
    let misplaced = deployment.read("channels/apiclient_apiv3.key");
    assert_fails(&keys.run(deployment, "put", &format!("api_key={misplaced}")), 2, "api_key: ");
    assert_fails(&keys.run(deployment, "put", &format!("appid={misplaced}")), 1, "appid: ");
    cluster.bring_up(3);

    let (old, new) = (cluster.deployment.read("kek.key"), "ab".repeat(32));
    fs::write(cluster.deployment.file("kek.key"), format!("{new}\n{old}")).unwrap();
    cluster.sites().for_each(|site| drop(reload(cluster.process(site), RELOADED)));
    let usage = json_of(&cluster.deployment.run("admin kek status --json"));
    assert_eq!(usage["1"][1]["secrets"], 3, "the merchant's key, and two versions");
    cluster.admin(1, &["kek", "rewrap"]);
    wait_until("the old key is unused", || {
        cluster.admin(1, &["kek", "status"]).matches("unused").count() == 3
    });
    done(&cluster.deployment.run("backup backups"));
    keys.assert_hidden(&cluster.deployment);
    cluster.sites().for_each(|site| cluster.kill(site));
    fs::write(cluster.deployment.file("kek.key"), new).unwrap();
    cluster.start();
    for site in cluster.sites() {
        wait_until("the site uses the old keys beside the rejected ones", || {
            let shown = cluster.admin(site, &["keys", "show", "wechatpay", &keys.id]);
            shown.contains(": active") && shown.contains("channel wechat-code: ")
        });
    }
    assert_eq!(keys.show(&cluster.deployment)["current"], first);
    wait_until("a payment succeeds", || charge_anywhere(&cluster, "second") == PAID);
}

#[test]
fn stored_keys_stay_while_they_are_needed_and_are_restored() {
    let world = World::start("");
    let deployment = &world.deployment;
    world
        .wallet
        .keys()
        .set("server_ip", "127.0.0.1")
        .set("accounts[0].api_v2_key", "apiclient_apiv2.key");
    deployment.connect(&world.wallet, "code-v2");
    deployment.set("default_route", [0; 0]);
    let file = deployment.read(KEYS_FILE);
    let keys = Stored::take_from(deployment, &world.wallet);
    let empty = deployment.read(KEYS_FILE);
    let site = deployment.serve();
    wait_until("a channel without accounts pages nobody", || {
        let status = deployment.status().unwrap();
        status["ready"] == true && !status["alarms"].to_string().contains("wechat-code")
    });
    let remove = || keys.run(deployment, "remove", "");
    let assign =
        |account: &str| done(&deployment.admin(&["account", "M000001", "wechatpay", account]));
    // One channel uses these keys, and the other rejects them.
    let mistyped = keys.fields.replace("apiclient_apiv2", "partner_apiv2");
    assert_fails(&keys.run(deployment, "put", &mistyped), 1, "channel wechat-code-v2: ");
    wait_until("they are in use", || keys.show(deployment)["state"] == "active");
    let pending = keys.show(deployment)["pending"].clone();
    assert_fails(
        &keys.run(deployment, "discard", pending["version"].as_str().unwrap()),
        1,
        "in use",
    );
    assert_eq!(keys.show(deployment)["pending"], pending);
    for fields in [&keys.fields, "api_v2_key=", &keys.fields] {
        done(&keys.run(deployment, "put", fields));
    }
    assign(&keys.id);
    wait_until("a payment succeeds", || charge(deployment, "sale", CODE) == PAID);
    assert_fails(&remove(), 1, "needs the account");
    assign("");
    assert_fails(&remove(), 1, "can still be refunded");
    assert_fails(&keys.run(deployment, "put", "api_v2_key="), 1, "can still be refunded");
    done(&deployment.run("backup backups"));
    let m = merchant(deployment, 0);
    let refund = signed_refund(&m, by_no("sale"), "all", 1_234, 2);
    run(async { Gateway::open(deployment).await.refund(&refund).await });
    wait_until("nothing needs the keys", || remove().status.success());
    wait_until("the link drops them", || keys.show(deployment)["state"] == "missing");

    site.kill();
    deployment.restore_in_place();
    let site = deployment.start_switch();
    wait_until("the keys are back", || {
        text(&keys.run(deployment, "show", "")).contains(": active")
    });
    assert_fails(&remove(), 1, "restore window");
    assign(&keys.id);

    fs::write(deployment.file(KEYS_FILE), file).unwrap();
    reload(&site, RELOADED);
    wait_until("the file wins", || keys.show(deployment)["warnings"] != json!([]));
    wait_until("the file replaces the stored keys", || remove().status.success());
    fs::write(deployment.file(KEYS_FILE), empty).unwrap();
    reload(&site, RELOADED);
    let alarm = wait_for("the alarm", || deployment.alarm("AccountMissing")).to_string();
    assert!(alarm.contains(&keys.id), "{alarm}");
}
