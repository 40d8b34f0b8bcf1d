//! An Alipay service provider from onboarding to statements, with charges under an agreement.

use protocol::code::{OrderState, Scene};
use protocol::message::Pay;
use tests::gateway::{Merchant, merchant, pay, signed_pay};

use super::*;
use crate::code_payments::stored_keys::StoredAccount;
use crate::onboarding::walk;

const MERCHANTS: [&str; 2] = ["M000001", "M000002"];
const SELLERS: [&str; 2] = ["2088000000000001", "2088000000000002"];
/// The first seller's token, the second one's, and the first one's after a new authorisation.
const TOKENS: [&str; 3] = ["202612BBfirst", "202612BBsecond", "202612BBrenewed"];
const AGREEMENT: &str = "20261228000000000001";

fn make_service_provider(deployment: &Deployment) {
    let (keys, simulator) =
        (deployment.settings("channels/alipay.toml"), deployment.settings("alipay.toml"));
    keys.set("accounts[0].service_provider", true)
        .set("sys_service_provider_id", "2088000000000888");
    let app = keys.text("accounts[0].app_id");
    for (seller, tokens) in SELLERS.iter().zip([vec![TOKENS[0], TOKENS[2]], vec![TOKENS[1]]]) {
        let entry = simulator.push("sellers");
        entry.set("provider", &*app).set("seller_id", *seller).set("tokens", tokens);
        entry.set("codes", [format!("code{seller}")]);
    }
    let account = format!("{app}/{}", SELLERS[0]);
    simulator.push("agreements").set("account", account).set("number", AGREEMENT);
}

/// Channels for agreements and orders. Only a callback can report an order as paid.
pub(super) fn add_channels(deployment: &Deployment, wallets: &[Wallet; 2]) {
    for (provider, product) in [(ALIPAY, "agreement"), (ALIPAY, "order"), (WECHAT, "order")] {
        let channel = deployment.connect(&wallets[provider], product);
        channel.set("first_query_after_ms", 100).set("query_plan_ms", [100]);
        channel.set("reply_timeout_ms", 30_000).set("payer_plan_ms", [600_000]);
    }
    deployment.route(["WALLET"], [4]).set("scenes", ["RECURRING"]);
    deployment.route(["WALLET"], [5]);
    deployment.route(["QR_CODE"], [5, 6]).set("any_wallet", true);
    deployment.receive_callbacks();
}

impl World {
    fn authorise(&self, merchant: usize, seller: usize, token: &str) -> Output {
        let (account, file) = (
            format!("{}/{}", self.accounts[ALIPAY], SELLERS[seller]),
            self.deployment.path("token"),
        );
        std::fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
        self.run(
            "admin",
            &["account", MERCHANTS[merchant], "alipay", &account, "--app-auth-token-file", &file],
        )
    }

    fn put(&self, path: &str, method: &str, scene: &str) -> Value {
        let today = Day::local(self.deployment.now_ms(), BEIJING_MIN);
        let mut order = json!({
            "amount": 1_000, "currency": "CNY", "method": method, "scene": scene,
            "time_expire": today.local_start_ms(BEIJING_MIN) + 13 * HOUR_MS,
        });
        if scene == "RECURRING" {
            order["payer_token"] = AGREEMENT.into();
        }
        self.caller.impatient().put(path, &order)
    }

    fn offer(&self, path: &str) -> String {
        let payment = self.caller.until(path, |it| it["offer"]["data"].is_string());
        payment["offer"]["data"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    fn charge_agreement(&self, path: &str, state: &str) -> Value {
        self.put(path, "WALLET", "RECURRING");
        self.caller.ends(path, state)
    }
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_service_provider_charges_and_reconciles_each_seller_with_its_own_token() {
    let mut world = World::with(make_service_provider);
    assert_eq!(world.put("M000001/shared", "WALLET", "RECURRING")["code"], "NO_ROUTE");
    for (token, why) in [
        (TOKENS[1], "another seller"),
        (TOKENS[2], "no longer valid"),
        ("x", "NOT_EXISTED"),
        ("a+b", "letters"),
    ] {
        let output = world.authorise(0, 0, token);
        assert!(!output.status.success() && text(&output).contains(why), "{}", text(&output));
    }
    (0..2).for_each(|at| drop(done(&world.authorise(at, at, TOKENS[at]))));
    for path in ["M000001/qr", "M000002/qr"] {
        world.put(path, "QR_CODE", "WEB");
        world.caller.ends(path, "PAID");
    }
    offers_with_a_token_survive_a_restart(&mut world);
    an_agreement_is_charged_once_for_each_order(&world);
    a_revoked_token_stops_only_its_merchant(&world);
    a_former_account_still_refunds(&world);
    no_token_is_shown(&world);
    let sums = "log: paid 7001 refunded 250; provider: charged 7001 refunded 250";
    world.deployment.assert_audit(sums);
    a_seller_can_be_tried(&world);
    bills_are_fetched_for_days_with_attempts(&mut world);
    statements_need_the_bills_of_former_accounts(&world);
    one_sellers_rejected_token_hides_no_difference_of_another(&world);
}

#[test]
fn an_authorisation_code_is_exchanged_once_despite_mistakes_and_approval() {
    let world = World::with(make_service_provider);
    let admin = |line: &str| world.deployment.admin_line(line);
    let seller = |of_account: usize, of_code: usize| {
        let app = &world.accounts[ALIPAY];
        format!("{app}/{} --app-auth-code code{}", SELLERS[of_account], SELLERS[of_code])
    };
    for (line, why) in [
        (format!("account nobody alipay {}", seller(0, 0)), "no merchant"),
        (format!("account M000001 alipay {}", seller(1, 0)), "another seller"),
        (format!("account M000002 alipay {}", seller(0, 0)), "AUTH_CODE_NOT_VALID"),
        (format!("merchant create M000002 --account alipay={}", seller(1, 1)), "exists already"),
    ] {
        let output = admin(&line);
        assert!(!output.status.success() && text(&output).contains(why), "{}", text(&output));
    }
    done(&admin(&format!("merchant create tea --account alipay={}", seller(1, 1))));
    done(&admin("policy account-approval on"));
    let propose = format!("account M000001 alipay {} --propose", seller(0, 0));
    assert!(done(&admin(&propose)).contains("proposed"));
    done(&world.deployment.admin_as("admin-2", &propose));
    world.charge_agreement("M000001/january", "PAID");
}

const SCENE: &str = "INDUSTRY|MOBILE";

impl World {
    fn pay_and_sign(&self, id: &str, amount: i64, period: &str) -> Value {
        let order = json!({
            "amount": amount, "currency": "CNY", "method": "WALLET", "scene": "APP",
            "payer_token": "2088101117955611", "time_expire": self.deployment.now_ms() + HOUR_MS,
            "tags": {
                "page": "miniprogram", "appid": "2021", "to.alipay.sign_scene": SCENE,
                "to.alipay.sign_period": period, "to.alipay.sign_max_amount": "1000",
                "to.alipay.sign_first_date": self.day.to_string(),
            },
        });
        self.caller.impatient().put(id, &order)
    }
}

#[test]
fn a_payer_signs_with_a_payment_and_is_charged_until_the_agreement_ends() {
    let world = World::with(make_service_provider);
    let (caller, scene) = (&world.caller, SCENE.replace('|', "%7C"));
    let path = |id: &str| format!("{id}/agreement?sign_scene={scene}");
    let cancel = |id: &str| caller.post(&format!("{id}/agreement/cancel?sign_scene={scene}"));
    let charge = |id: &str, agreement_no: &str, amount: i64, state| {
        let order = json!({
            "amount": amount, "method": "WALLET", "scene": "RECURRING", "payer_token": agreement_no,
            "time_expire": world.deployment.now_ms() + HOUR_MS,
        });
        caller.pay(id, order);
        caller.ends(id, state)["reason"].take()
    };
    assert_eq!(world.pay_and_sign("a", 1, "7D")["code"], "NO_ROUTE");
    done(&world.authorise(0, 0, TOKENS[0]));
    assert_eq!(world.pay_and_sign("a", 1, "1Y")["field"], "to.alipay.sign_period");
    assert_eq!(caller.get(&path("a"))["code"], "ORDER_NOT_FOUND");
    world.replan(ALIPAY, "--test-values");
    let orders = [("unsigned", 400_006), ("a", 1), ("b", 1), ("c", 1)];
    orders.iter().for_each(|(id, amount)| drop(world.pay_and_sign(id, *amount, "7D")));
    orders.iter().for_each(|(id, _)| drop(caller.ends(id, "PAID")));
    let signed = ["a", "b", "c"].map(|id| caller.until(&path(id), |it| it["state"] == "ACTIVE"));
    let numbers = signed.each_ref().map(|it| it["agreement_no"].as_str().unwrap());
    assert_eq!(signed[0]["next_date"], world.day.to_string());
    assert_eq!(caller.get(&path("M000002/a"))["code"], "ORDER_NOT_FOUND");
    assert_eq!(caller.get("a/agreement?sign_scene=x")["field"], "sign_scene");
    assert_eq!(caller.post("a/agreement/cancel?sign_scene=INDUSTRY%7CX")["field"], "sign_scene");
    assert_eq!(cancel("unsigned")["state"], "ABSENT");
    charge("a-1", numbers[0], 1_000, "PAID");
    assert_eq!(charge("a-twice", numbers[0], 1_000, "FAILED"), "CHANNEL_DECLINED");
    assert_eq!(caller.get(&path("a"))["next_date"], world.day.plus(7).to_string());
    assert_eq!(charge("b-1", numbers[1], 1_001, "FAILED"), "CHANNEL_DECLINED");
    assert_eq!(cancel("a-1")["code"], "NOT_POSSIBLE");
    assert!(caller.get(&path("a-1")).to_string().contains("is a renewal, which signs nothing"));

    // Agreements stay with the account that signed them.
    done(&world.authorise(0, 1, TOKENS[1]));
    for (id, plan, expected) in [
        ("a", "--system-error=100%", ["CHANNEL_UNAVAILABLE", "ENDED"]),
        ("b", "--older-forms=100%", ["ENDED", "ABSENT"]),
        ("c", "--heard-twice=100%", ["ENDED", "ENDED"]),
    ] {
        world.replan(ALIPAY, plan);
        for (response, expected) in [cancel(id), cancel(id)].iter().zip(expected) {
            assert_eq!(response.get("state").unwrap_or(&response["code"]), expected, "{response}");
        }
    }
    world.replan(ALIPAY, "");
    done(&world.authorise(0, 0, TOKENS[0]));
    for (id, agreement_no) in ["a-2", "b-2", "c-2"].into_iter().zip(numbers) {
        assert_eq!(charge(id, agreement_no, 1_000, "FAILED"), "PAYER_INVALID");
    }
    let printed = world.site.as_ref().unwrap().printed();
    assert!(!printed.contains("callback failed"), "{printed}");
    let story = done(&world.deployment.admin(&["explain", "M000001", "a"]));
    world.deployment.assert_hides(&numbers, &[story, printed]);
    world.deployment.assert_audit("provider: charged 401009 refunded 0");
    world.replan(ALIPAY, "--bad-signature=100%");
    assert_eq!(caller.get(&path("a"))["code"], "CHANNEL_UNAVAILABLE");
}

#[test]
fn a_new_sellers_first_bill_is_fetched_by_its_id() {
    let mut world = World::with(make_service_provider);
    for (at, token) in TOKENS[..2].iter().enumerate() {
        done(&world.authorise(at, at, token));
        world.pay(ALIPAY, at as u64);
    }
    world.move_to(36 * HOUR_MS);
    let day = world.day.to_string();
    for (at, options) in [&["--day", &*day][..], &[]].into_iter().enumerate() {
        let named = ["--json", "--service", "alipay", "--account", SELLERS[at]];
        let report = tests::json_of(&world.run("reconcile", &[&named, options].concat()));
        assert_eq!([&report["bill"]["paid"], &report["books"]["paid"]], [1_000 + at; 2]);
    }
}

#[test]
fn a_key_rotation_keeps_sellers_tokens_and_waits_for_their_offers() {
    let mut world = World::with(make_service_provider);
    let admin = |world: &World, line: &str| world.deployment.admin_line(line);
    let use_keys = |world: &World, keys: &[&str]| {
        std::fs::write(world.deployment.path("kek.key"), keys.join("\n")).unwrap();
        crate::reload::reload(world.site.as_ref().unwrap(), crate::keys::RELOADED)
    };
    done(&world.authorise(1, 1, TOKENS[1]));
    world.put("M000002/app", "WALLET", "APP");
    let offer = world.offer("M000002/app");
    let (app, seller) = (&world.accounts[ALIPAY], SELLERS[0]);
    let propose = format!("account M000001 alipay {app}/{seller} --propose");
    done(&admin(&world, &format!("{propose} --app-auth-code code{seller}")));

    let (old, new) = (world.deployment.read("kek.key"), "ab".repeat(32));
    use_keys(&world, &[&new, &old]);
    done(&admin(&world, "kek rewrap"));
    done(&world.deployment.admin_as("admin-2", &propose));
    let early = use_keys(&world, &[&new]);
    assert!(early.contains("0 secrets and 1 open offers"), "{early}");
    assert_eq!(world.offer("M000002/app"), offer);
    world.charge_agreement("M000001/january", "PAID");

    use_keys(&world, &[&new, &old]);
    world.move_to(14 * HOUR_MS);
    assert!(!use_keys(&world, &[&new]).contains("reload failed"));
    (0..2).for_each(|merchant| _ = world.pay(ALIPAY, merchant));
}

fn offers_with_a_token_survive_a_restart(world: &mut World) {
    let paths = ["M000002/app", "M000002/page"];
    for (path, scene) in paths.into_iter().zip(["APP", "WEB"]) {
        world.put(path, "WALLET", scene);
    }
    let offers = paths.map(|path| world.offer(path));
    assert!(offers.iter().all(|offer| offer.contains(TOKENS[1])), "{offers:?}");
    world.move_to(12 * HOUR_MS + 10 * MINUTE_MS);
    assert_eq!(paths.map(|path| world.offer(path)), offers);
    let app: Value = serde_json::from_str(&offers[0]).unwrap();
    let order = ["--data-raw", app["order_string"].as_str().unwrap()];
    let alipay = &world.wallets[ALIPAY];
    alipay.visit(&format!("{}/payer/app", alipay.url), &order);
    alipay.visit(&offers[1], &[]);
    paths.into_iter().for_each(|path| drop(world.caller.ends(path, "PAID")));
}

#[test]
fn the_site_makes_the_requests_of_accounts_with_stored_keys() {
    let mut world = World::with(make_service_provider);
    done(&world.authorise(0, 0, TOKENS[0]));
    world.charge_agreement("M000001/january", "PAID");
    world.deployment.assign(MERCHANTS[0], &world.wallets[WECHAT]);
    world.pay(WECHAT, 0);
    for file in ["channels/wechat.toml", "channels/alipay.toml"] {
        let text = world.deployment.read(file);
        let without_first = Vec::from_iter(text.split("[[accounts]]").step_by(2));
        world.deployment.write(file, &without_first.join("[[accounts]]"));
    }
    world.move_to(36 * HOUR_MS);
    let try_wechat =
        |world: &World| world.run("try", &["wechat-order", "--account", &world.accounts[WECHAT]]);
    tests::assert_fails(&try_wechat(&world), 1, "this channel has no account");

    world.replan(WECHAT, "--payers=60s");
    for (provider, fields) in [
        (
            WECHAT,
            "certificate=@apiclient_cert.pem key=@apiclient_key.pem api_key=@apiclient_apiv3.key",
        ),
        (ALIPAY, "key=@app_key.pem alipay_key=@alipay_pub.pem service_provider=true"),
    ] {
        let (kind, fields) = (world.kind(provider), fields.replace('@', "channels/"));
        done(
            &world
                .deployment
                .run(&format!("admin keys put {kind} {} {fields}", world.accounts[provider])),
        );
        assert_eq!(world.report(provider, world.day, 0)["bill"]["payments"], 1);
    }
    let put = format!("admin keys put wechatpay {} appid=", world.accounts[WECHAT]);
    tests::assert_fails(&world.deployment.run(&format!("{put}wxmistyped")), 1, "`appid`");
    assert!(done(&world.deployment.run(&put)).contains("the test found no problem"));
    let printed = done(&try_wechat(&world));
    assert!(printed.contains("is created and unpaid") && printed.contains("can be downloaded"));
    a_seller_can_be_tried(&world);
    let key = world.deployment.read("channels/app_key.pem");
    let shown = world.deployment.run(&format!("admin keys show alipay {}", world.accounts[ALIPAY]));
    // This line of the key lies past the modulus, which is public.
    world.deployment.assert_hides(&[key.lines().nth(12).unwrap()], &[done(&shown)]);

    // Keys that no longer load must not drop their account from the run.
    world.wallets[WECHAT].keys().unset("appid");
    world.move_to(37 * HOUR_MS);
    let fault = format!("stored keys of {}", world.accounts[WECHAT]);
    tests::assert_fails(&world.run("reconcile", &["--service", "wechatpay"]), 2, &fault);

    assert!(world.site.take().unwrap().stop().success());
    tests::assert_fails(&try_wechat(&world), 1, "stored keys were not tested");
    tests::assert_fails(&world.run("reconcile", &[]), 3, "cannot list the accounts");
    let books = world.deployment.path("data/site-1/books");
    tests::assert_fails(&world.run("reconcile", &["--dir", &books]), 3, "cannot list the accounts");
}

#[test]
fn a_merchant_with_its_own_wechat_pay_account_is_not_paid_into_alipays_default() {
    let world = World::new();
    let admin = |line: &str| done(&world.deployment.admin_line(line));
    let account = &world.accounts[WECHAT];
    let assigned = admin(&format!("account M000001 wechatpay {account}"));
    let expiry = json!({ "time_expire": world.deployment.now_ms() + 10 * MINUTE_MS });
    let response =
        world.caller.pay("M000001/a", with(barcode(&Provider::Alipay.barcode(0)), expiry));
    assert!(response["code"] == "NO_ROUTE", "{response}");
    assert!(response.to_string().contains("alipay: the merchant needs its own"), "{response}");
    // The other merchant has no account of its own.
    world.pay(ALIPAY, 1);

    let created = admin(&format!("merchant create tea --account wechatpay={account}"));
    for (output, expected) in [
        (assigned, "M000001 takes no alipay payments"),
        (created, "tea takes no alipay payments"),
        (admin("merchant list M000001"), "alipay missing"),
        (admin("merchant show M000001"), "none; the default is only for"),
    ] {
        assert!(output.contains(expected), "{output}");
    }
    let removal = world.deployment.admin_line("account M000001 wechatpay ");
    tests::assert_fails(&removal, 1, "alipay payments of M000001 would go to the default account");
}

#[test]
fn a_run_skips_an_account_whose_revoked_keys_were_removed() {
    let mut world = World::new();
    world.pay(WECHAT, 0);
    let keys = StoredAccount::take_from(&world.deployment, &world.wallets[WECHAT]);
    assert!(world.site.take().unwrap().stop().success());
    world.site = Some(world.deployment.serve());
    keys.put(&world.deployment);
    done(&world.run("reconcile", &[]));

    world.replan(WECHAT, &format!("--revoked={}", keys.id));
    assert!(world.site.take().unwrap().stop().success());
    world.deployment.set_time(world.deployment.now_ms() + 48 * HOUR_MS);
    world.site = Some(world.deployment.serve());
    world.deployment.wait_alarm("AccountOut", true);
    world.deployment.wait_booked(1, world.deployment.now_ms());
    let failed = world.run("reconcile", &[]);
    assert!(!failed.status.success() && text(&failed).contains(&keys.id), "{}", text(&failed));
    world.deployment.wait_alarm("BillOverdue", true);

    done(&world.deployment.admin(&["account", "*", "wechatpay", ""]));
    let remove = format!("admin keys remove wechatpay {} --abandon-refunds", keys.id);
    done(&world.deployment.run(&remove));
    let first = done(&world.run("reconcile", &[]));
    assert!(first.contains(&format!("the keys of {} were removed", keys.id)), "{first}");
    assert!(!done(&world.run("reconcile", &[])).contains(&keys.id));
    world.deployment.wait_alarm("BillOverdue", false);
}

#[test]
fn without_stored_keys_a_run_with_no_due_bill_needs_no_site() {
    let mut world = World::with(make_service_provider);
    done(&world.run("reconcile", &[]));
    assert!(world.site.take().unwrap().stop().success());
    let output = world.run("reconcile", &[]);
    assert!(done(&output).contains("All due bills are reconciled."));
    assert!(String::from_utf8_lossy(&output.stderr).contains("only key files are used"));
}

fn a_seller_can_be_tried(world: &World) {
    let (account, file) =
        (format!("{}/{}", world.accounts[ALIPAY], SELLERS[1]), world.deployment.path("token"));
    std::fs::write(&file, TOKENS[1]).unwrap();
    let args = ["alipay-agreement", "--account", &account, "--app-auth-token-file", &file];
    let printed = done(&world.run("try", &args));
    assert!(printed.contains("query") && !printed.contains(TOKENS[1]), "{printed}");
    assert!(!world.run("try", &args[..3]).status.success());
}

fn an_agreement_is_charged_once_for_each_order(world: &World) {
    world.charge_agreement("M000001/january", "PAID");
    assert_eq!(world.put("M000001/january", "WALLET", "RECURRING")["replayed"], true);
    assert_eq!(world.charge_agreement("M000002/stranger", "FAILED")["reason"], "PAYER_INVALID");

    world.replan(ALIPAY, "--system-error=100%");
    let shop = Merchant { ahead_ms: world.deployment.ahead_ms(), ..merchant(&world.deployment, 0) };
    let payer_token = AGREEMENT.as_bytes();
    let order = Pay { scene: Scene::Recurring, payer_token, ..pay(&shop, "february", 1_000) };
    let reply = crate::send_one(&world.deployment, &signed_pay(&shop, &order, 1));
    assert!(matches!(reply.state, OrderState::Processing | OrderState::Paid));
    world.caller.ends("M000001/february", "PAID");

    // Alipay accepts this one with code 10000, and never collects the money.
    world.replan(ALIPAY, "--payers=1s\n--payers-never=100%");
    assert_eq!(world.put("M000001/march", "WALLET", "RECURRING")["state"], "PROCESSING");
    world.caller.post("M000001/march/close");
    world.caller.ends("M000001/march", "CLOSED");
}

fn a_revoked_token_stops_only_its_merchant(world: &World) {
    world.replan(ALIPAY, &format!("--revoked={}", TOKENS[0]));
    assert_eq!(
        world.charge_agreement("M000001/april", "FAILED")["channel_ref"],
        "invalid-app-auth-token"
    );
    world.deployment.wait_alarm("AccountOut", true);
    world.pay(ALIPAY, 1);
    done(&world.authorise(0, 0, TOKENS[2]));
    world.deployment.wait_alarm("AccountOut", false);
}

/// The charge was made with a token that has been replaced since.
fn a_former_account_still_refunds(world: &World) {
    done(&world.authorise(0, 1, TOKENS[1]));
    let refund = "M000001/january/refunds/r-1";
    world.caller.put(refund, &json!({ "amount": 250, "currency": "CNY" }));
    world.caller.ends(refund, "SUCCESS");
}

fn no_token_is_shown(world: &World) {
    let (deployment, log) = (&world.deployment, world.deployment.log_dir());
    let story = done(&deployment.admin(&["explain", "M000001", "april"]));
    deployment.assert_hides(&TOKENS, &[story, world.site.as_ref().unwrap().printed()]);
    assert!(deployment.dump().contains("alipay_token"));
    // Finding the tokens' neighbours proves that the search sees these files' content.
    let mut unseen = vec![("wal", "app_auth_token="), ("jsonl", "alipay_token")];
    wait_until("the log has the offers, and the change history the tokens' records", || {
        walk(log.parent().unwrap(), &mut |path, bytes| {
            let has = |text: &str| memchr::memmem::find(bytes, text.as_bytes()).is_some();
            assert!(!TOKENS.into_iter().any(has) && !has(AGREEMENT), "{}", path.display());
            unseen.retain(|&(kind, text)| {
                !(path.extension().is_some_and(|it| it == kind) && has(text))
            });
        });
        unseen.is_empty()
    });
}

fn bills_are_fetched_for_days_with_attempts(world: &mut World) {
    let fetched = |world: &World| {
        let report = done(&world.run("reconcile", &["--service", "alipay"]));
        SELLERS.map(|it| report.contains(&format!("account {it},")))
    };
    world.deployment.assign(MERCHANTS[0], &world.wallets[WECHAT]);
    world.move_to(36 * HOUR_MS);
    assert_eq!(fetched(world), [true; 2]);
    // This day's only order fails over from the second seller to WeChat Pay.
    world.replan(ALIPAY, &format!("--revoked={}", TOKENS[1]));
    world.put("M000001/elsewhere", "QR_CODE", "WEB");
    world.caller.ends("M000001/elsewhere", "PAID");
    world.replan(ALIPAY, "");
    world.move_to(73 * HOUR_MS);
    assert_eq!(fetched(world), [false, true]);
}

fn statements_need_the_bills_of_former_accounts(world: &World) {
    for owner in ["*", MERCHANTS[0]] {
        done(&world.run("admin", &["account", owner, "wechatpay", ""]));
    }
    assert_eq!(world.statement(MERCHANTS[0], 2, 3)["gaps"][0]["service"], "wechatpay");
    (0..2).for_each(|later| drop(world.report(WECHAT, world.day.plus(later), 0)));
    for (merchant, expected) in MERCHANTS.into_iter().zip([[4_000, 250], [4_001, 0]]) {
        let total = world.statement(merchant, 2, 0)["total"].take();
        assert_eq!([&total["paid"], &total["refunded"]], expected);
        assert!(total["expected_fees"].is_i64(), "{total}");
    }
}

fn one_sellers_rejected_token_hides_no_difference_of_another(world: &World) {
    world.inject_faults(ALIPAY, "missing");
    // The plan no longer revokes the first token, so the renewed one is rejected.
    let output = world.reconcile(ALIPAY, world.day, &[]);
    assert!(text(&output).contains("using the stored bill"), "{}", text(&output));
    assert!(output.status.code() == Some(1) && text(&output).contains("only_here"));
}
