//! An Alipay service provider from onboarding to statements, with charges under an agreement.

use protocol::code::{OrderState, Scene};
use protocol::message::Pay;
use tests::gateway::{Gateway, Merchant, merchant, pay, signed_pay};

use super::*;
use crate::onboarding::walk;

const WECHAT: usize = 0;
const ALIPAY: usize = 1;
const MERCHANTS: [&str; 2] = ["M000001", "M000002"];
const SELLERS: [&str; 2] = ["2088000000000001", "2088000000000002"];
/// The first seller's token, the second one's, and the first one's after a new authorisation.
const TOKENS: [&str; 3] = ["202612BBfirst", "202612BBsecond", "202612BBrenewed"];
const AGREEMENT: &str = "20261228000000000001";

fn make_service_provider(world: &mut World) {
    let keys = world.read("channels/alipay.toml");
    let app = keys.parse::<toml::Table>().unwrap()["accounts"][0]["app_id"].clone();
    let keys = keys.replacen("[[accounts]]", "[[accounts]]\nservice_provider = true", 1);
    let keys = format!("sys_service_provider_id = '2088000000000888'\n{keys}");
    std::fs::write(world.path("channels/alipay.toml"), keys).unwrap();
    let mut simulator = world.read("alipay.toml");
    for (seller, tokens) in SELLERS.iter().zip([vec![TOKENS[0], TOKENS[2]], vec![TOKENS[1]]]) {
        simulator += &format!(
            "[[sellers]]\nprovider = {app}\nseller_id = '{seller}'\ntokens = {tokens:?}\n\
             codes = ['code{seller}']\n"
        );
    }
    let account = format!("{}/{}", app.as_str().unwrap(), SELLERS[0]);
    simulator += &format!("[[agreements]]\naccount = '{account}'\nnumber = '{AGREEMENT}'\n");
    std::fs::write(world.path("alipay.toml"), simulator).unwrap();
}

/// Channels for agreements and orders. Only a callback can report an order as paid.
pub(super) fn channels(world: &World) -> String {
    let channel = |(number, service, product): (u8, usize, &str)| {
        let ((kind, files, ..), base) = (SERVICES[service], &world.bases[service]);
        format!(
            "[[channels]]\nnumber = {number}\nname = '{files}-{product}'\nkind = '{kind}'\n\
             product = '{product}'\nkeys = 'channels/{files}.toml'\naccess = ['{base}']\n\
             ca = 'channels/{files}-ca.pem'\nfirst_query_after_ms = 100\nquery_plan_ms = [100]\n\
             reply_timeout_ms = 30000\npayer_plan_ms = [600000]\n\n"
        )
    };
    let notices = format!("127.0.0.1:{}", world.deployment.port_base() + 40);
    [(4, ALIPAY, "agreement"), (5, ALIPAY, "order"), (6, WECHAT, "order")].map(channel).concat()
        + "[[routes]]\nmethods = ['WALLET']\nscenes = ['RECURRING']\nchannels = [4]\n\n\
           [[routes]]\nmethods = ['WALLET']\nchannels = [5]\n\n\
           [[routes]]\nmethods = ['QR_CODE']\nchannels = [5, 6]\nany_wallet = true\n\n"
        + &format!("[notices]\nlisten = '{notices}'\npublic = 'http://{notices}/notice'\n\n")
}

impl World {
    fn authorise(&self, merchant: usize, seller: usize, token: &str) -> Output {
        let (account, file) =
            (format!("{}/{}", self.accounts[ALIPAY], SELLERS[seller]), self.path("token"));
        std::fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
        self.run(
            "admin",
            &["account", MERCHANTS[merchant], "alipay", &account, "--app-auth-token-file", &file],
        )
    }

    fn put(&self, path: &str, method: &str, scene: &str) -> Value {
        let today = Day::local(now_ms() + self.ahead_ms, BEIJING_MIN);
        let mut order = json!({
            "amount": 1_000, "currency": "CNY", "method": method, "scene": scene,
            "time_expire": today.local_start_ms(BEIJING_MIN) + 13 * HOUR_MS,
        });
        if scene == "RECURRING" {
            order["payer_token"] = AGREEMENT.into();
        }
        self.ask("PUT", path, &order)
    }

    fn offer(&self, path: &str) -> String {
        let mut data = Value::Null;
        wait_until(&format!("{path} has an offer"), || {
            data = self.ask("GET", path, &Value::Null)["offer"]["data"].clone();
            data.is_string()
        });
        data.as_str().unwrap().to_owned()
    }

    /// Acts as the payer's browser or app.
    fn visit(&self, url: &str, options: &[&str]) {
        assert!(url.starts_with(&format!("{}/", self.bases[ALIPAY])), "{url}");
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", url, "--cacert"]);
        done(&curl.arg(self.path("channels/alipay-ca.pem")).args(options).output().unwrap());
    }

    #[track_caller]
    fn withhold(&self, path: &str, state: &str) -> Value {
        self.put(path, "WALLET", "RECURRING");
        self.ends(path, state);
        self.ask("GET", path, &Value::Null)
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
        world.ends(path, "PAID");
    }
    offers_with_a_token_survive_a_restart(&mut world);
    an_agreement_is_charged_once_for_each_order(&world);
    a_revoked_token_stops_only_its_merchant(&world);
    a_former_account_still_refunds(&world);
    no_token_is_shown(&world);
    the_log_agrees_with_alipays_ledger(&world);
    a_seller_can_be_tried(&world);
    bills_are_fetched_for_days_with_attempts(&mut world);
    statements_need_the_bills_of_former_accounts(&world);
    one_sellers_rejected_token_hides_no_difference_of_another(&world);
}

#[test]
fn an_authorisation_code_is_exchanged_once_despite_mistakes_and_approval() {
    let world = World::with(make_service_provider);
    let admin = |line: &str| world.run("admin", &Vec::from_iter(line.split(' ')));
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
    let second = world.path("certs/admin-2");
    done(&admin(&format!("{propose} --cert {second}.pem --key {second}.key")));
    world.withhold("M000001/january", "PAID");
}

#[test]
fn a_key_rotation_keeps_sellers_tokens_and_waits_for_their_offers() {
    let mut world = World::with(make_service_provider);
    let admin = |world: &World, line: &str| world.run("admin", &Vec::from_iter(line.split(' ')));
    let use_keys = |world: &World, keys: &[&str]| {
        std::fs::write(world.path("kek.key"), keys.join("\n")).unwrap();
        crate::reload::reload(world.site.as_ref().unwrap(), crate::keys::RELOADED)
    };
    done(&world.authorise(1, 1, TOKENS[1]));
    world.put("M000002/app", "WALLET", "APP");
    let offer = world.offer("M000002/app");
    let (app, seller) = (&world.accounts[ALIPAY], SELLERS[0]);
    let propose = format!("account M000001 alipay {app}/{seller} --propose");
    done(&admin(&world, &format!("{propose} --app-auth-code code{seller}")));

    let (old, new) = (world.read("kek.key"), "ab".repeat(32));
    use_keys(&world, &[&new, &old]);
    done(&admin(&world, "kek rewrap"));
    let second = world.path("certs/admin-2");
    done(&admin(&world, &format!("{propose} --cert {second}.pem --key {second}.key")));
    let early = use_keys(&world, &[&new]);
    assert!(early.contains("0 secrets and 1 open offers"), "{early}");
    assert_eq!(world.offer("M000002/app"), offer);
    world.withhold("M000001/january", "PAID");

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
    world.visit(&format!("{}/payer/app", world.bases[ALIPAY]), &order);
    world.visit(&offers[1], &[]);
    paths.into_iter().for_each(|path| world.ends(path, "PAID"));
}

/// No load generator has logged acknowledgements, so the audit's exit code says "no data".
fn the_log_agrees_with_alipays_ledger(world: &World) {
    std::fs::create_dir(world.path("acks")).unwrap();
    let audit = text(&world.deployment.loadgen(&["audit", &world.path("")]));
    let sums = "log: paid 7001 refunded 250; provider: charged 7001 refunded 250";
    assert!(audit.contains(": clean\n") && audit.contains(sums), "{audit}");
}

fn a_seller_can_be_tried(world: &World) {
    let (account, file) =
        (format!("{}/{}", world.accounts[ALIPAY], SELLERS[1]), world.path("token"));
    std::fs::write(&file, TOKENS[1]).unwrap();
    let args = ["alipay-agreement", "--account", &account, "--app-auth-token-file", &file];
    let printed = done(&world.run("try", &args));
    assert!(printed.contains("query") && !printed.contains(TOKENS[1]), "{printed}");
    assert!(!world.run("try", &args[..3]).status.success());
}

fn an_agreement_is_charged_once_for_each_order(world: &World) {
    world.withhold("M000001/january", "PAID");
    assert_eq!(world.put("M000001/january", "WALLET", "RECURRING")["replayed"], true);
    assert_eq!(world.withhold("M000002/stranger", "FAILED")["reason"], "PAYER_INVALID");

    world.replan(ALIPAY, "--system-error=100%");
    let shop = Merchant { ahead_ms: world.ahead_ms as i64, ..merchant(&world.deployment, 0) };
    let payer_token = AGREEMENT.as_bytes();
    let order = Pay { scene: Scene::Recurring, payer_token, ..pay(&shop, "february", 1_000) };
    let reply = crate::run(async {
        Gateway::open(&world.deployment).await.order(&signed_pay(&shop, &order, 1)).await
    });
    assert!(matches!(reply.state, OrderState::Processing | OrderState::Paid));
    world.ends("M000001/february", "PAID");

    // Alipay accepts this one with code 10000, and never collects the money.
    world.replan(ALIPAY, "--payers=1s\n--payers-never=100%");
    assert_eq!(world.put("M000001/march", "WALLET", "RECURRING")["state"], "PROCESSING");
    world.ask("POST", "M000001/march/close", &Value::Null);
    world.ends("M000001/march", "CLOSED");
}

fn a_revoked_token_stops_only_its_merchant(world: &World) {
    world.replan(ALIPAY, &format!("--revoked={}", TOKENS[0]));
    assert_eq!(world.withhold("M000001/april", "FAILED")["channel_ref"], "invalid-app-auth-token");
    world.alarm_is("AccountOut", true);
    world.pay(ALIPAY, 1);
    done(&world.authorise(0, 0, TOKENS[2]));
    world.alarm_is("AccountOut", false);
}

/// The charge was made with a token that has been replaced since.
fn a_former_account_still_refunds(world: &World) {
    done(&world.authorise(0, 1, TOKENS[1]));
    let refund = "M000001/january/refunds/r-1";
    world.ask("PUT", refund, &json!({ "amount": 250, "currency": "CNY" }));
    world.ends(refund, "SUCCESS");
}

fn no_token_is_shown(world: &World) {
    let (deployment, log) = (&world.deployment, world.deployment.log_dir());
    let shown = [
        done(&deployment.payswitch(&["log", "dump", log.to_str().unwrap()])),
        done(&world.run("admin", &["explain", "M000001", "april"])),
        deployment.status().unwrap().to_string(),
        world.site.as_ref().unwrap().printed(),
        tests::http::get(&deployment.address("admin", "listen"), "/metrics").unwrap().body,
    ];
    assert!(shown[0].contains("alipay_token"));
    assert_eq!(shown.iter().position(|it| TOKENS.iter().any(|token| it.contains(token))), None);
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
    world.move_to(36 * HOUR_MS);
    assert_eq!(fetched(world), [true; 2]);
    // This day's only order fails over from the second seller to WeChat Pay.
    world.replan(ALIPAY, &format!("--revoked={}", TOKENS[1]));
    world.put("M000001/elsewhere", "QR_CODE", "WEB");
    world.ends("M000001/elsewhere", "PAID");
    world.replan(ALIPAY, "");
    world.move_to(73 * HOUR_MS);
    assert_eq!(fetched(world), [false, true]);
}

fn statements_need_the_bills_of_former_accounts(world: &World) {
    done(&world.run("admin", &["account", "*", "wechatpay", ""]));
    assert_eq!(world.statement(MERCHANTS[0], 2, 3)["gaps"][0]["service"], "wechatpay");
    (0..2).for_each(|later| drop(world.report(WECHAT, world.day.plus(later), 0)));
    for (merchant, expected) in MERCHANTS.into_iter().zip([[4_000, 250], [4_001, 0]]) {
        let total = world.statement(merchant, 2, 0)["total"].take();
        assert_eq!([&total["paid"], &total["refunded"]], expected);
        assert!(total["expected_fees"].is_i64(), "{total}");
    }
}

fn one_sellers_rejected_token_hides_no_difference_of_another(world: &World) {
    world.plant(ALIPAY, "missing");
    // The plan no longer revokes the first token, so the renewed one is rejected.
    let output = world.reconcile(ALIPAY, world.day, &[]);
    assert!(text(&output).contains("using the stored bill"), "{}", text(&output));
    assert!(output.status.code() == Some(1) && text(&output).contains("only_here"));
}
