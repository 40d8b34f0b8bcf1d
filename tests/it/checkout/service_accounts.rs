//! A merchant whose WeChat Pay account is bound only to its own WeChat service account (服务号).

use super::{OTHER, Payer, SHOP, WECHAT, World};
use serde_json::{Value, json};
use std::process::Output;
use tests::http::Response;
use tests::{Deployment, Provider, assert_fails, done, text, wait_until};

pub(super) const APPID: &str = "wx0123456789abcdef";
pub(super) const SECRET: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e700";
pub(super) const TOKEN: &str = "AbCdEf0123456789";
pub(super) const WARNING: &str = "cannot be paid inside WeChat";
pub(super) const MINI_PROGRAM: &str = "wxfedcba9876543210";
const WRONG_SECRET: &str = "badbadbadbadbadbadbadbadbadbad00";

/// Binds the simulator's first account to [`APPID`] alone, and takes it out of the keys file.
fn unbind_platform(deployment: &Deployment) {
    deployment.write("own.secret", SECRET);
    deployment.write("wrong.secret", WRONG_SECRET);
    deployment.write(&format!("MP_verify_{TOKEN}.txt"), TOKEN);
    let file = deployment.read("wechatpay.toml");
    let line = |key| file.lines().find(|it| it.starts_with(key)).unwrap();
    let (oauth, appids) = (line("oauth = "), line("appids = "));
    let own = format!(", {{ appid = '{APPID}', secret = 'own.secret' }}]");
    let file = file.replacen(oauth, &(oauth.replacen('{', "[{", 1) + &own), 1);
    let file = file.replacen(appids, &format!("appids = [{{ official_account = '{APPID}' }}]"), 1);
    deployment.write("wechatpay.toml", &file);
    let keys = deployment.read("channels/wechat.toml");
    let parts = Vec::from_iter(keys.split("[[accounts]]"));
    let api = deployment.read("wechatpay.toml");
    let api = api.lines().find_map(|it| it.strip_prefix("listen = \"")).unwrap();
    let keys = format!("oauth_api = \"https://{api}\n{}[[accounts]]{}", parts[0], parts[2]);
    deployment.write("channels/wechat.toml", &keys);
}

impl World {
    /// `SHOP` has that account, without its AppSecret. `OTHER` takes the checkout's openids.
    pub(super) fn with_own_appid(configure: impl FnOnce(&Deployment) -> &Deployment) -> Self {
        let world = Self::prepared(unbind_platform, configure);
        done(&world.put_keys(&format!(
            "certificate=channels/apiclient_cert.pem key=channels/apiclient_key.pem \
             api_key=channels/apiclient_apiv3.key appid={APPID}"
        )));
        world.admin(&format!("account {SHOP} wechatpay {}", world.own_account()));
        world.admin(&format!("account {OTHER} wechatpay {}", world.wallets[0].partner().join("/")));
        world
    }

    pub(super) fn own_account(&self) -> String {
        self.wallets[0].simulator().text("accounts[0].mchid")
    }

    pub(super) fn put_keys(&self, fields: &str) -> Output {
        self.deployment.run(&format!("admin keys put wechatpay {} {fields}", self.own_account()))
    }

    /// The secret is stored, although the test that follows each edit fails.
    pub(super) fn put_wrong_secret(&self) {
        let output = self.put_keys("app_secret=wrong.secret");
        assert_fails(&output, 1, "WeChat rejects the AppSecret, errcode 40125");
    }

    /// Creates a collection code, which no server has cached. Returns the output and its URL.
    pub(super) fn new_code(&self, merchant: &str) -> (String, String) {
        let line = format!("merchant code create {merchant} --amount 1800");
        let printed = done(&self.deployment.admin_line(&line));
        let url = printed.lines().last().unwrap().to_owned();
        (printed, url)
    }

    /// Scans a new code once the profile has this appid, and returns from WeChat's OAuth.
    fn sign_in(&self, payer: &mut Payer<'_>, merchant: &str, appid: &str) -> (String, Response) {
        let (code, location) = tests::wait_for("the redirect to WeChat", || {
            let code = self.new_code(merchant).1;
            let location = payer.scan(&code);
            location.contains(&format!("authorize?appid={appid}&")).then_some((code, location))
        });
        (code, payer.send(&self.authorise(&location), ""))
    }

    /// Follows a redirect to WeChat's OAuth at the simulator, and returns the callback's URL.
    fn authorise(&self, location: &str) -> String {
        let wechat = &self.wallets[0];
        let url = location.replace("https://open.weixin.qq.com", &wechat.url);
        wechat.visit(&url, &["-A", "MicroMessenger", "-w", "%{redirect_url}"])
    }

    /// Signs in, and gets WeChat Pay's order for this appid.
    fn assert_offers(&self, payer: &mut Payer<'_>, merchant: &str, appid: &str) {
        let (code, signed_in) = self.sign_in(payer, merchant, appid);
        assert_eq!(signed_in.status, 303, "{signed_in:?}");
        let purchase = payer.scan(&code);
        payer.pay(&purchase, WECHAT);
        let offer = tests::wait_for("the offer", || {
            payer.status(&purchase)["offer"]["text"].as_str().map(str::to_owned)
        });
        assert_eq!(serde_json::from_str::<Value>(&offer).unwrap()["appId"], appid);
    }

    /// Restarts WeChat's simulator with one text of its file replaced.
    pub(super) fn edit_wechat(self, from: &str, to: &str) -> Self {
        let Self { site, wallets: [wechat, alipay], deployment, url } = self;
        drop(wechat);
        deployment.write("wechatpay.toml", &deployment.read("wechatpay.toml").replace(from, to));
        let wechat = deployment.start_wallet(Provider::WeChat, "--manual-payers\n");
        Self { site, wallets: [wechat, alipay], deployment, url }
    }

    /// Returns from WeChat's OAuth with a code that it has not issued. Returns the status.
    pub(super) fn send_bad_code(&self, index: u32, merchant: &str) -> u16 {
        let mut payer = in_wechat(self, index);
        let state = tests::wait_for("the redirect to WeChat", || {
            let location = payer.scan(&self.new_code(merchant).1);
            Some(location.split_once("&state=")?.1.replace("#wechat_redirect", ""))
        });
        payer.send(&format!("/oauth?code=bad&state={state}"), "").status
    }

    pub(super) fn keys(&self) -> Value {
        let line = format!("keys show wechatpay {} --json", self.own_account());
        serde_json::from_str(&done(&self.deployment.admin_line(&line))).unwrap()
    }
}

fn in_wechat(world: &World, index: u32) -> Payer<'_> {
    Payer { agent: "MicroMessenger", ..world.payer(index) }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn an_accounts_own_secret_identifies_its_payers_and_never_appears() {
    let world = World::with_own_appid(|it| it.set("checkout.lookups_per_address_minute", 5));
    without_a_secret_wechat_is_offered_only_outside_it(&world);
    let file = format!("verification_file=MP_verify_{TOKEN}.txt");
    let path = format!("/MP_verify_{TOKEN}.txt");
    assert_eq!(world.payer(2).send(&path, "").status, 404);

    let mut printed = vec![tests::wait_for("the keys are in use", || {
        let output = world.put_keys(&format!("app_secret=wrong.secret {file}"));
        Some(text(&output)).filter(|it| it.contains("this version is in use"))
    })];
    only_a_stored_file_is_served(&world, &path);
    let (_, failed) = world.sign_in(&mut in_wechat(&world, 3), SHOP, APPID);
    assert_eq!(failed.status, 403);
    let account = world.own_account();
    world.site.wait_log(&format!("{APPID}: account {account}: WeChat rejects the AppSecret"));

    printed.push(done(&world.put_keys("app_secret=own.secret")));
    assert!(!world.new_code(SHOP).0.contains(WARNING));
    // One browser has an openid for each application in turn.
    let (mut payer, platform) = (in_wechat(&world, 4), world.wallets[0].keys().text("appid"));
    for (merchant, appid) in [(SHOP, APPID), (OTHER, &platform)] {
        world.assert_offers(&mut payer, merchant, appid);
    }
    printed.extend([failed.body, world.site.printed()]);
    world.deployment.assert_hides(&[SECRET, WRONG_SECRET], &printed);

    done(&world.put_keys("app_secret= verification_file="));
    assert!(world.new_code(SHOP).0.contains(WARNING));
    assert_eq!(world.payer(5).send(&path, "").status, 404);
}

#[test]
fn try_tests_the_secret_with_which_the_accounts_payers_sign_in() {
    let world = World::with_own_appid(|it| it);
    let run =
        |account: &str| world.deployment.run(&format!("try wechat-order --account {account}"));
    let shows = |account: &str, line: &str| {
        let printed =
            tests::wait_for(line, || Some(text(&run(account))).filter(|it| it.contains(line)));
        assert!(!printed.contains(SECRET) && !printed.contains(WRONG_SECRET), "{printed}");
    };
    let (own, partner) = (world.own_account(), world.wallets[0].partner().join("/"));
    let (passed, rejected) =
        ("passed     AppSecret", "WeChat rejects the AppSecret, errcode 40125");
    assert!(!done(&run(&own)).contains("AppSecret"), "nobody signs in to pay it");

    let file = "channels/wechat_app.secret";
    let checkouts = world.deployment.read(file);
    world.deployment.write(file, WRONG_SECRET);
    assert_fails(&run(&partner), 1, rejected);
    world.deployment.write(file, &checkouts);
    assert!(done(&run(&partner)).contains(passed));

    world.put_wrong_secret();
    shows(&own, &format!("failed     AppSecret: {APPID}: {rejected}"));
    done(&world.put_keys("app_secret=own.secret"));
    shows(&own, passed);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn no_edit_moves_a_secret_to_another_appid() {
    let world = World::with_own_appid(|it| it);
    let pair = || world.keys()["current"]["settings"]["app_secret_appid"].take();
    let mini_program = format!("appids.page={MINI_PROGRAM}");
    done(&world.put_keys("app_secret=own.secret"));
    done(&world.put_keys(&mini_program));
    world.assert_offers(&mut in_wechat(&world, 1), SHOP, APPID);
    world.put_wrong_secret();
    assert_eq!(pair(), APPID);
    done(&world.put_keys("app_secret=own.secret"));
    assert_eq!(pair(), APPID);

    // The manual's command, for an account that has used the checkout's appid.
    let platform = world.wallets[0].keys().text("appid");
    done(&world.put_keys(&format!("app_secret= appids.page={platform}")));
    assert_eq!(pair(), Value::Null);
    done(&world.put_keys(&format!("appid={APPID} app_secret=own.secret")));
    world.assert_offers(&mut in_wechat(&world, 2), SHOP, APPID);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_rejected_secret_is_reported_until_a_payer_signs_in_or_it_changes() {
    const ALARM: &str = "AppSecretRejected";
    let mut world = World::with_own_appid(|it| it);
    done(&world.put_keys("app_secret=own.secret"));
    let (account, own) =
        (world.own_account(), format!("{{ appid = '{APPID}', secret = 'own.secret'"));
    let count = |world: &World| {
        let name = "channel_app_secrets_rejected";
        let metrics = world.deployment.metrics(1);
        metrics.lines().filter(|it| it.contains(name) && it.ends_with("} 1")).count()
    };
    world.send_bad_code(1, SHOP);
    assert!(world.deployment.alarm(ALARM).is_none(), "a payer cannot raise it");
    let reset = own.replace("own.secret", "wrong.secret");
    for (errcode, entry) in [
        (40_125, reset.clone()),
        (40_001, format!("{{ appid = 'wxother', secret = 'own.secret' }}, {reset}")),
        (40_013, own.replace(APPID, "wxother")),
        (40_164, format!("{own}, fault = 'unlisted_ip'")),
        (40_243, format!("{own}, fault = 'frozen'")),
    ] {
        world = world.edit_wechat(&own, &entry);
        assert_eq!(world.send_bad_code(errcode, SHOP), 403);
        let alarm = world.deployment.alarm(ALARM).expect("an alarm");
        assert_eq!(alarm["detail"], format!("{account} (errcode {errcode})"));
        let keys = world.keys();
        assert!(keys["app_secret_errcode"] == errcode && keys["state"] == "active", "{keys}");
        world = world.edit_wechat(&entry, &own);
    }
    assert!(world.deployment.alarm("AccountOut").is_none() && world.routes_to("wechatpay"));
    done(&world.put_keys(&format!("appids.page={APPID},{MINI_PROGRAM}")));
    assert_eq!(count(&world), 1, "another edit leaves the secret as it is");
    world.assert_offers(&mut in_wechat(&world, 2), SHOP, APPID);
    assert_eq!((count(&world), world.deployment.alarm(ALARM)), (0, None));

    world = world.edit_wechat(&own, &reset);
    world.send_bad_code(3, SHOP);
    world.deployment.wait_alarm(ALARM, true);
    // This is the secret after the reset.
    done(&world.put_keys("app_secret=wrong.secret"));
    world.deployment.wait_alarm(ALARM, false);
    world.deployment.assert_hides(&[SECRET, WRONG_SECRET], &[world.site.printed()]);
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn the_checkouts_rejected_secret_has_a_metric() {
    let (working, frozen) = ("wechat_app.secret\"", "wechat_app.secret\", fault = 'frozen'");
    let is_rejected = |it: &World| it.deployment.metric("http_checkout_secret_rejected") == 1;
    let mut world = World::new().edit_wechat(working, frozen);
    assert!(!is_rejected(&world));
    world.send_bad_code(1, SHOP);
    assert!(is_rejected(&world));
    world = world.edit_wechat(frozen, working);
    let platform = world.wallets[0].keys().text("appid");
    world.assert_offers(&mut in_wechat(&world, 2), SHOP, &platform);
    assert!(!is_rejected(&world));

    world = world.edit_wechat(working, frozen);
    world.send_bad_code(3, SHOP);
    assert!(is_rejected(&world));
    world.deployment.write("channels/wechat_app.secret", SECRET);
    world.site.signal("HUP");
    wait_until("the new secret", || !is_rejected(&world));
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_callback_that_is_requested_twice_is_authorised_again_once() {
    let world = World::with_own_appid(|it| it);
    done(&world.put_keys("app_secret=own.secret"));
    // WeChat discards the first response, with its cookies.
    let request_twice = |payer: &mut Payer<'_>, location: &str| {
        let (callback, cookies) = (world.authorise(location), payer.cookies.clone());
        assert_eq!(payer.send(&callback, "").status, 303);
        payer.cookies = cookies;
        payer.send(&callback, "")
    };
    for merchant in [SHOP, OTHER] {
        let code = world.new_code(merchant).1;
        let mut payer = in_wechat(&world, 1);
        let first = payer.scan(&code);
        let second = request_twice(&mut payer, &first);
        let second = second.header("location").expect("another redirect to WeChat");
        let mut unlucky = Payer { cookies: payer.cookies.clone(), ..in_wechat(&world, 2) };
        let page = payer.scan(&world.authorise(second));
        assert!(payer.scan(&page).starts_with("/c/"), "the payer is signed in");
        assert_eq!(request_twice(&mut unlucky, second).status, 403, "there is no loop");
    }
}

fn without_a_secret_wechat_is_offered_only_outside_it(world: &World) {
    let (printed, code) = world.new_code(SHOP);
    assert!(printed.contains(WARNING) && printed.contains(&world.own_account()), "{printed}");
    assert!(!world.new_code(OTHER).0.contains(WARNING));
    let mut payer = in_wechat(world, 1);
    let purchase = payer.scan(&code);
    assert!(purchase.starts_with("/c/"), "there is no OAuth: {purchase}");
    assert_eq!(payer.status(&purchase)["wallets"], json!([]));

    let (link, mut desktop) = (world.link("a", Value::Null), world.payer(1));
    assert_eq!(desktop.status(&link)["scan"], json!(["alipay"]));
    desktop.pay(&link, WECHAT);
    wait_until("WeChat Pay's own QR code", || desktop.status(&link)["offer"]["kind"] == "qr");
}

fn only_a_stored_file_is_served(world: &World, path: &str) {
    let mut stranger = world.payer(6);
    let file = stranger.send(path, "");
    assert_eq!((file.status, &*file.body), (200, TOKEN));
    let mut guess = |at: u8| stranger.send(&format!("/MP_verify_{at:016}.txt"), "").status;
    assert_eq!(guess(0), 404);
    assert!((1..20).any(|at| guess(at) == 429));
}
