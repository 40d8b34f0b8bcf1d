//! Provider keys that the cluster stores.

use std::cell::RefCell;
use std::fs;
use std::process::Output;

use serde_json::{Value, json};
use tests::caller::{barcode, payment};
use tests::{Caller, assert_fails, json_of, wait_for};

use super::*;
use crate::browser::Browser;
use crate::keys::RELOADED;
use crate::reload::reload;

const BARCODE: &[u8] = b"134567890123456789";
const PAID: (Code, OrderState) = (Code::Ok, OrderState::Paid);
const KEYS_FILE: &str = "channels/wechat.toml";

/// An account whose keys move from the keys file to the cluster, and all commands' output.
pub(crate) struct StoredAccount {
    pub(crate) id: String,
    fields: String,
    printed: RefCell<String>,
}

impl StoredAccount {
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
        // This line of the key lies past the modulus, which is public.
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
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    let keys = StoredAccount::take_from(&cluster.deployment, &wallet);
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
    let keys = StoredAccount::take_from(deployment, &world.wallet);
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
    wait_until("a payment succeeds", || charge(deployment, "sale", BARCODE) == PAID);
    assert_fails(&remove(), 1, "needs the account");
    assign("");
    assert_fails(&remove(), 1, "can still be refunded");
    assert_fails(&keys.run(deployment, "put", "api_v2_key="), 1, "can still be refunded");
    done(&deployment.run("backup backups"));
    let m = merchant(deployment, 0);
    let refund = signed_refund(&m, by_id("sale"), "all", 1_234, 2);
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

#[test]
fn revoked_keys_can_be_removed_despite_refundable_payments_once_every_site_sees_it() {
    let mut cluster = Cluster::init(3, 1);
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "");
    let keys = StoredAccount::take_from(&cluster.deployment, &wallet);
    cluster.start();
    keys.put(&cluster.deployment);
    let abandon = |cluster: &Cluster| keys.run(&cluster.deployment, "remove", "--abandon-refunds");
    let assign =
        |cluster: &Cluster, id: &str| cluster.admin(1, &["account", "M000001", "wechatpay", id]);
    let shows_revoked = |cluster: &Cluster, site| {
        let shown = cluster.admin(site, &["keys", "show", "wechatpay", &keys.id, "--json"]);
        serde_json::from_str::<Value>(&shown).unwrap()["revoked"] == true
    };
    assign(&cluster, &keys.id);
    wait_until("a payment succeeds", || charge_anywhere(&cluster, "sale") == PAID);
    assert_fails(&abandon(&cluster), 1, "does not report that the provider rejects");

    wallet.replan(&format!("--revoked={}\n", keys.id));
    wait_until("all sites have noticed", || cluster.sites().all(|it| shows_revoked(&cluster, it)));
    assert_fails(&abandon(&cluster), 1, "needs the account");
    assign(&cluster, "");
    assert_fails(&keys.run(&cluster.deployment, "remove", ""), 1, "--abandon-refunds");
    cluster.stop(3);
    wait_until("the silent site is named", || text(&abandon(&cluster)).contains("site 3 does not"));

    cluster.bring_up(3);
    done(&cluster.deployment.admin_line("policy account-approval on"));
    wait_until("the removal is proposed", || abandon(&cluster).status.success());
    let version = wait_for("the proposal", || {
        keys.show(&cluster.deployment)["proposed"]["version"].as_str().map(str::to_owned)
    });
    assert!(done(&keys.run(&cluster.deployment, "show", "")).contains("despite refundable"));
    let approve = format!("keys approve wechatpay {} {version}", keys.id);
    done(&cluster.deployment.admin_as("admin-2", &approve));
    cluster.deployment.wait_alarm("AccountOut", false);
    assert_eq!(keys.show(&cluster.deployment)["state"], "missing");
}

#[test]
fn a_rejected_account_does_not_hide_the_next_one() {
    let world = World::start("");
    let (deployment, ids) = (&world.deployment, [0, 1].map(|at| world.wallet.account(at)));
    world.wallet.replan(&format!("--revoked={}\n", ids[0]));
    let site = deployment.serve();
    deployment.wait_alarm("AccountOut", true);
    done(&deployment.admin(&[
        "account",
        "M000001",
        "wechatpay",
        &world.wallet.partner().join("/"),
    ]));
    world.wallet.replan(&format!("--revoked={}\n--revoked={}\n", ids[0], ids[1]));
    let sale = payment(barcode(&Provider::WeChat.barcode(1))).to_string();
    Caller::new(deployment).impatient().send("PUT", "M000001/sale", &sale);
    let alarms = wait_for("an alarm for each account", || {
        let mut all = deployment.status().unwrap()["alarms"].as_array()?.clone();
        all.retain(|it| it["name"] == "AccountOut");
        (all.len() == 2).then_some(all)
    });
    for (alarm, id) in alarms.iter().rev().zip(&ids) {
        assert!(alarm["detail"].as_str().unwrap().starts_with(id), "the newest is first: {alarm}");
        wait_until("each alarm is logged", || {
            site.printed().lines().any(|it| it.contains("AccountOut") && it.contains(id))
        });
    }
    let status = done(&deployment.admin(&["status"]));
    let line = status.lines().find(|it| it.contains("accounts that are out: "));
    assert!(line.is_some_and(|line| ids.iter().all(|id| line.contains(id))), "{status}");
}

#[track_caller]
fn order(deployment: &Deployment, id: &str) {
    let shown = Caller::new(deployment).pay(id, json!({ "method": "QR_CODE", "scene": "WEB" }));
    assert!(["WAIT_PAYER", "PAID"].iter().any(|state| shown["state"] == *state), "{shown}");
}

/// Stores a wrong API v3 key, which no probe can detect, and waits for its first callback.
fn fail_a_callback(deployment: &Deployment) -> (Wallet, Process, StoredAccount) {
    deployment.init_wallet(Provider::WeChat);
    deployment.settings("wechatpay.toml").set("accounts[0].public_key_only", true);
    shorten_platform_certificate(deployment);
    let wallet = deployment.start_wallet(Provider::WeChat, "--payer-after=1s\n");
    deployment.connect(&wallet, "order").set("payer_plan_ms", [3_600_000]);
    deployment.route(["QR_CODE"], [2]);
    deployment.receive_callbacks();
    let keys = StoredAccount::take_from(deployment, &wallet);
    let site = deployment.serve();
    done(&keys.run(deployment, "put", &keys.fields.replace("apiclient_apiv3", "partner_apiv3")));
    done(&deployment.admin(&["account", "M000001", "wechatpay", &keys.id]));
    order(deployment, "first");
    site.wait_log(&format!("the API v3 key of {} does not decrypt its callbacks", keys.id));
    (wallet, site, keys)
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_merchants_page_shows_failing_callbacks_and_the_platform_certificate() {
    const ACCOUNTS: &str = "[aria-label='Accounts at providers']";
    let deployment = &Deployment::init(2);
    let (wallet, _site, _) = fail_a_callback(deployment);
    let partner = wallet.partner();
    let fields = "certificate=@cert.pem key=@key.pem api_key=@apiv3.key";
    let fields = fields.replace('@', "channels/partner_");
    done(&deployment.run(&format!("admin keys put wechatpay {} {fields}", partner[0])));
    done(&deployment.admin(&["account", "M000002", "wechatpay", &partner.join("/")]));

    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page.visit("merchant?mch=M000001");
    page.shows(ACCOUNTS, "API v3 key does not decrypt");
    assert!(!page.text(ACCOUNTS).contains("platform certificate"));
    page.visit("merchant?mch=M000002");
    page.shows(ACCOUNTS, "platform certificate expires first");
    assert!(!page.text(ACCOUNTS).contains("does not decrypt"));
    assert_eq!(page.errors, Vec::<String>::new());
}

#[test]
fn a_wrong_api_key_is_named_by_its_callbacks_and_disables_nothing() {
    let deployment = &Deployment::init(1);
    let (_wallet, _site, keys) = fail_a_callback(deployment);
    assert!(done(&keys.run(deployment, "show", "")).contains("api_key does not decrypt"));
    let status = done(&deployment.admin(&["status"]));
    assert!(status.contains(&format!("cannot decrypt their callbacks: {}", keys.id)), "{status}");
    assert!(deployment.alarm("AccountOut").is_none(), "{status}");
    order(deployment, "second");

    keys.put(deployment);
    order(deployment, "third");
    Caller::new(deployment).ends("M000001/third", "PAID");
    assert_eq!(keys.show(deployment)["undecryptable_callbacks"], false);
}

/// Lets the simulator's first platform certificate expire in three days.
fn shorten_platform_certificate(deployment: &Deployment) {
    let key = rcgen::KeyPair::from_pem(&deployment.read("wechatpay/platform-1.key")).unwrap();
    let mut params = loadgen_common::ca::base_params("WeChat Pay", (-86_400, 3 * 86_400));
    params.serial_number = Some(vec![0x51; 20].into());
    deployment.write("wechatpay/platform-1.pem", &params.self_signed(&key).unwrap().pem());
}

#[test]
fn a_merchant_that_stops_its_migration_changes_keys_and_sees_the_certificate_expiry() {
    let deployment = &Deployment::init(1);
    let (wallet, _) = add_barcode_channel(deployment, "");
    let keys = StoredAccount::take_from(deployment, &wallet);
    let _site = deployment.serve();
    keys.put(deployment);
    assert_eq!(keys.show(deployment)["platform_expires_ms"], Value::Null);

    // Without its public key, the simulator signs with the platform certificate again.
    drop(wallet);
    let mut simulator: toml::Table = deployment.read("wechatpay.toml").parse().unwrap();
    simulator["platform"].as_array_mut().unwrap().truncate(1);
    deployment.write("wechatpay.toml", &simulator.to_string());
    shorten_platform_certificate(deployment);
    let _wallet = deployment.start_wallet(Provider::WeChat, "");
    done(&keys.run(deployment, "put", "api_v2_key="));
    assert_fails(&keys.run(deployment, "put", "public_key_id=PUB_KEY_ID_2"), 1, "check public_key");

    let shown = done(&keys.run(deployment, "put", "public_key= public_key_id="));
    assert!(shown.contains("platform certificate expires"), "{shown}");
    let shown = keys.show(deployment);
    let [first, own] = [&shown, &shown["current"]].map(|it| it["expires_ms"].as_u64().unwrap());
    assert!(first < own && shown["platform_expires_ms"] == first, "{shown}");
    let alarm = wait_for("the alarm", || deployment.alarm("CertificateEnds")).to_string();
    assert!(alarm.contains(&keys.id) && alarm.contains("platform certificate"), "{alarm}");
}
