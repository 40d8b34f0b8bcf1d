//! WeChat Pay's agreements, and recurring charges that execute a day after their request.
//!
//! The simulator's day and the channel's deadline have their real lengths. The tests skip hours by
//! restarting the sites on a later clock.

mod repairs;

use std::process::Command;
use std::thread;

use serde_json::{Value, json};
use tests::caller::with;
use tests::cluster::Cluster;
use tests::{Caller, Deployment, Process, Provider, Wallet, text, wait_for, wait_until};

use crate::code_payments::retry_admin;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const DEADLINE_MS: u64 = 36 * HOUR_MS;
/// The harsh reading executes a renewal up to 35 hours after its request.
const ALL_EXECUTED_MS: u64 = 35 * HOUR_MS + 30 * MINUTE_MS;
const RENEWAL_PLAN: &str = "1002";
/// The prefixes of the simulator's test contracts.
const UNKNOWN: u32 = 400_010;
const PAYS_LATE: u32 = 400_012;
const FAILS_LATE: u32 = 400_013;
const NEEDS_REMINDER: u32 = 400_014;
/// Follows the prefix, so that one search finds any test contract.
const CONTRACT_MARK: &str = "918273645";
const AMOUNT: i64 = 1_250;
/// The simulator executes a charge of this amount, and drops its response.
const RESPONSE_LOST: i64 = 400_004;
/// The alarms about payments and channels. Killing sites raises others.
const ALARMS: &str = "AccountOut BacklogOld ChannelBlocking ChannelDown ChannelFull Conflict \
                      InDoubtTooLong InvariantViolated Manual OrphanSuccess RefundStuck \
                      UnclaimedCharges Unverified";

fn contract(prefix: u32, index: usize) -> String {
    format!("{prefix}{CONTRACT_MARK}{index:03}")
}

struct World {
    wallet: Wallet,
    caller: Caller,
    reading: &'static str,
    _api_server: Option<Process>,
    cluster: Cluster,
}

/// What the provider's ledger says about one order.
#[derive(Debug, Default, PartialEq)]
struct Booked {
    is_waiting: bool,
    charges: usize,
    refunds: usize,
}

impl World {
    /// Starts at 08:00 in Beijing, because the provider takes no charges at night.
    fn new(sites: u8, merchants: u32, reading: &'static str) -> Self {
        let mut cluster = Cluster::init(sites, merchants);
        let deployment = &cluster.deployment;
        deployment.set("log.expect_backups", false).share_clock();
        deployment.set_time(deployment.now_ms().next_multiple_of(DAY_MS));
        let wallet = deployment.wallet(Provider::WeChat, "");
        for product in ["agreement", "sign"] {
            let channel = deployment.connect(&wallet, product);
            channel.set("keys", "channels/wechat-v2.toml").set("refund_plan_ms", [300]);
        }
        deployment.route(["WALLET"], [2]).set("scenes", ["RECURRING"]);
        deployment.route(["WALLET"], [3]);
        deployment.receive_callbacks();
        cluster.start();
        cluster.deployment.wait_providers();
        for merchant in (1..=merchants).map(|it| format!("M{it:06}")) {
            retry_admin(&cluster, &["account", &merchant, "wechatpay", &wallet.account(0)]);
        }
        let _api_server = (sites > 1).then(|| cluster.deployment.api_server());
        let caller = Caller::new(&cluster.deployment).impatient();
        let world = Self { wallet, caller, reading, _api_server, cluster };
        world.replan(DAY_MS, "");
        world
    }

    fn deployment(&self) -> &Deployment {
        &self.cluster.deployment
    }

    fn replan(&self, day_ms: u64, faults: &str) {
        self.wallet.replan(&format!(
            "--test-values\n--payer-after=300ms\n--time-lapse=200\n--recurring-reading={}\n\
             --recurring-delay-ms={day_ms}\n{faults}",
            self.reading
        ));
    }

    fn skip_to(&mut self, time_ms: u64) {
        self.cluster.sites().for_each(|site| self.cluster.kill(site));
        self.deployment().set_time(time_ms);
        self.cluster.start();
        self.deployment().wait_providers();
    }

    /// The body of a recurring charge, which expires long before a renewal executes.
    fn charge_body(&self, contract: &str, amount: i64) -> Value {
        json!({
            "amount": amount, "currency": "CNY", "method": "WALLET", "scene": "RECURRING",
            "payer_token": contract, "time_expire": self.deployment().now_ms() + 10 * MINUTE_MS,
        })
    }

    #[track_caller]
    fn charge(&self, path: &str, contract: &str) -> Value {
        put(&self.caller, path, &self.charge_body(contract, AMOUNT))
    }

    #[track_caller]
    fn refund(&self, path: &str) {
        let path = format!("{path}/refunds/r");
        put(&self.caller, &path, &json!({ "amount": 250, "currency": "CNY" }));
        self.caller.ends(&path, "SUCCESS");
    }

    #[track_caller]
    fn payment(&self, path: &str) -> Value {
        self.caller.without_wait().until(path, |it| it["state"].is_string())
    }

    fn ledger(&self) -> Vec<Value> {
        self.wallet.ledger().lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Sums up the orders that charge a contract.
    fn booked(&self, contract: &str) -> Booked {
        let (ledger, mut booked) = (self.ledger(), Booked::default());
        for order in ledger.iter().filter(|it| it["order"]["papay"]["charges"] == contract) {
            let entries = ledger.iter().filter(|it| it["out_trade_no"] == order["out_trade_no"]);
            let states = |did: &'static str| {
                entries.clone().filter(move |it| it["did"] == did).map(|it| &it["state"])
            };
            booked.is_waiting |= states("charge").all(|it| it == "ACCEPT");
            booked.charges += states("charge").filter(|it| *it == "SUCCESS").count();
            booked.refunds += states("refund").filter(|it| *it == "SUCCESS").count();
        }
        booked
    }

    /// Has the running sites query until the provider has denied an order three times, so that the
    /// switch has certainly acted on a denial.
    fn query_absent_charges(&self) {
        let start = self.ledger().len();
        wait_until("the provider has denied a charge", || {
            for site in self.cluster.sites() {
                self.deployment().configured(site, "admin", &["ask", "--channel", "2"]);
            }
            let ledger = self.ledger();
            let denied = ledger[start..].iter().filter(|it| it["did"] == "missed");
            let ids = denied.map(|it| &it["out_trade_no"]);
            ids.clone().any(|id| ids.clone().filter(|it| *it == id).count() >= 3)
        });
    }

    /// What all sites have printed, also before their restarts. They must be running.
    fn output(&mut self) -> String {
        self.cluster.sites().map(|site| self.cluster.process(site).printed()).collect()
    }

    #[track_caller]
    fn assert_no_alarm(&mut self) {
        for site in self.cluster.sites() {
            let status = self.cluster.status(site);
            for alarm in status["alarms"].as_array().unwrap() {
                // The native channel does not run.
                let is_ours = alarm["labels"]["channel"] != "native-1";
                assert!(!(is_ours && ALARMS.split(' ').any(|it| alarm["name"] == it)), "{alarm}");
            }
        }
        // An alarm about a payment is logged with the command that explains it.
        assert_eq!(self.output().lines().find(|line| line.contains(" explain -- ")), None);
    }

    /// Searches the sites' messages, files and reports for contract IDs.
    fn assert_hides(&mut self, contracts: &[&str], payment: &str) {
        let (merchant, id) = payment.split_once('/').unwrap();
        let story = text(&self.deployment().admin(&["explain", merchant, id, "--records"]));
        assert!(story.contains("charge_no"), "{story}");
        let (output, deployment) = (self.output(), self.deployment());
        let api_server = std::fs::read_to_string(deployment.file("http.out")).unwrap_or_default();
        deployment.assert_hides(contracts, &[output, story, api_server]);
        for contract in contracts {
            let mut grep = Command::new("grep");
            let found = grep.args(["-rlF", contract, "data"]).current_dir(deployment.file(""));
            let files = String::from_utf8(found.output().unwrap().stdout).unwrap();
            assert_eq!(files, "data/channel/wechatpay.jsonl\n", "{contract}");
        }
    }
}

/// Retries a request until it is accepted, as a merchant would.
#[track_caller]
fn put(caller: &Caller, path: &str, body: &Value) -> Value {
    wait_for(&format!("{path} is accepted"), || {
        let response = caller.put(path, body);
        assert!(response["state"].is_string() || response["again"] == "same", "{response}");
        response["state"].is_string().then_some(response)
    })
}

/// Signs while paying, and returns the contract's ID.
fn sign(world: &World) -> String {
    let tags =
        json!({ "to.wechatpay.sign_plan": RENEWAL_PLAN, "to.wechatpay.sign_account": "安娜" });
    let order = json!({ "scene": "WEB", "tags": tags });
    put(&world.caller, "join", &with(world.charge_body("oAnna", AMOUNT), order.clone()));
    world.caller.ends("join", "PAID");
    let path = format!("join/agreement?sign_scene={RENEWAL_PLAN}");
    let agreement = world.caller.until(&path, |it| it["state"] == "ACTIVE");
    world.refund("join");

    // A payer who has a contract under the plan still pays, but gets no second one.
    put(&world.caller, "twice", &with(world.charge_body("oAnna", AMOUNT), order));
    world.caller.ends("twice", "PAID");
    world.refund("twice");
    world.caller.until(&path.replace("join", "twice"), |it| it["state"] == "ABSENT");
    agreement["agreement_no"].as_str().unwrap().to_owned()
}

/// With a day of one second, only callbacks can report these failures before the deadline.
fn callbacks_end_renewals(world: &World) {
    for (path, prefix, reason) in
        [("unknown", UNKNOWN, "PAYER_INVALID"), ("unnoticed", NEEDS_REMINDER, "CHANNEL_DECLINED")]
    {
        world.charge(path, &contract(prefix, 0));
        assert_eq!(world.caller.ends(path, "FAILED")["reason"], reason);
    }
    world.replan(1_000, "--notice-forged=100%\n--duplicate=100%");
    // Consecutive failures have callbacks of different forms.
    let failures = ["poor-0", "poor-1"];
    for (index, path) in failures.into_iter().enumerate() {
        world.charge(path, &contract(FAILS_LATE, index));
    }
    world.replan(1_000, "--system-error=100%");
    world.charge("despite-error", &contract(PAYS_LATE, 0));
    for path in failures {
        assert_eq!(world.caller.ends(path, "FAILED")["reason"], "INSUFFICIENT_FUNDS");
    }
    world.caller.ends("despite-error", "PAID");
    world.replan(DAY_MS, "");
}

fn renewals_wait_a_day(world: &mut World, signed: &str) {
    let (before_ms, cancelled) = (world.deployment().now_ms(), contract(PAYS_LATE, 1));
    let executes_by = world.charge("renewal", signed)["executes_by"].as_u64().unwrap();
    assert!(executes_by + MINUTE_MS > before_ms + DEADLINE_MS, "{executes_by}");
    wait_until("the provider has it", || world.booked(signed).is_waiting);
    // The provider drops this one, because another charge of its contract is waiting.
    world.charge("absent", signed);
    world.charge("cancelled", &cancelled);
    wait_until("the provider has it", || world.booked(&cancelled).is_waiting);
    assert_eq!(world.caller.post("cancelled/close")["state"], "PROCESSING");
    let after_ms = world.deployment().now_ms();

    world.skip_to(before_ms + 23 * HOUR_MS);
    world.query_absent_charges();
    for path in ["renewal", "absent", "cancelled"] {
        assert_eq!(world.payment(path)["state"], "PROCESSING", "{path}");
    }
    world.assert_no_alarm();

    world.skip_to(before_ms + ALL_EXECUTED_MS);
    world.query_absent_charges();
    world.caller.ends("renewal", "PAID");
    world.refund("renewal");
    world.caller.ends("cancelled", "CLOSED");
    assert_eq!(world.booked(&cancelled), Booked { is_waiting: false, charges: 1, refunds: 1 });
    assert_eq!(world.payment("absent")["state"], "PROCESSING");
    world.assert_no_alarm();

    world.skip_to(after_ms + DEADLINE_MS);
    assert_eq!(world.caller.ends("absent", "CLOSED")["reason"], "EXPIRED");
}

fn a_membership(reading: &'static str) {
    let mut world = World::new(1, 1, reading);
    let signed = sign(&world);
    // For twelve hours after signing, even a renewal executes at once.
    world.charge("first", &signed);
    world.caller.ends("first", "PAID");
    world.refund("first");
    callbacks_end_renewals(&world);

    world.skip_to(world.deployment().now_ms() + 12 * HOUR_MS + MINUTE_MS);
    renewals_wait_a_day(&mut world, &signed);

    let cancel = format!("join/agreement/cancel?sign_scene={RENEWAL_PLAN}");
    assert_eq!([(); 2].map(|()| world.caller.post(&cancel)["state"].take()), ["ENDED"; 2]);
    world.charge("ended", &signed);
    assert_eq!(world.caller.ends("ended", "FAILED")["reason"], "PAYER_INVALID");
    assert_eq!(world.booked(&signed), Booked { is_waiting: false, charges: 2, refunds: 2 });
    world.assert_hides(&[&signed, CONTRACT_MARK], "M000001/renewal");
    world.deployment().assert_audit("provider: charged ");
}

#[test]
fn a_membership_works_where_a_charge_is_absent_until_it_is_paid() {
    a_membership("harsh");
}

#[test]
fn a_membership_works_where_queries_show_a_waiting_charge() {
    a_membership("mild");
}

#[test]
fn a_renewal_is_found_after_its_appid_changes_and_its_callback_is_lost() {
    let mut world = World::new(1, 1, "harsh");
    world.replan(DAY_MS, "--notice-never=1");
    let before_ms = world.deployment().now_ms();
    let renewals = [("accepted", AMOUNT), ("unconfirmed", RESPONSE_LOST)];
    for (index, (path, amount)) in renewals.into_iter().enumerate() {
        let contract = contract(PAYS_LATE, index);
        put(&world.caller, path, &world.charge_body(&contract, amount));
        wait_until("the provider has it", || world.booked(&contract).is_waiting);
    }
    // A new leader only queries, so no repeat confirms the second charge.
    world.skip_to(world.deployment().now_ms() + MINUTE_MS);
    // Each query follows the response to the last, so both charges have then been denied.
    (0..2).for_each(|_| world.query_absent_charges());
    assert_eq!(world.payment("accepted")["channel_ref"], Value::Null);

    let keys = world.deployment().settings("channels/wechat-v2.toml");
    let appids = "appids = { ";
    let other = format!("{appids}code = {}, ", keys.get("accounts[0].appids.app")[0]);
    let file = world.deployment().read("channels/wechat-v2.toml").replacen(appids, &other, 1);
    world.deployment().write("channels/wechat-v2.toml", &file);
    world.skip_to(before_ms + DEADLINE_MS + HOUR_MS);
    for (path, _) in renewals {
        world.caller.ends(path, "PAID");
    }
}

#[test]
fn alipay_gets_no_contract_of_a_merchant_that_names_no_wallet() {
    let mut world = World::new(1, 1, "harsh");
    let alipay = world.deployment().wallet(Provider::Alipay, "");
    world.deployment().connect(&alipay, "agreement");
    world.deployment().set("routes[0].channels", [2, 4]);
    world.skip_to(world.deployment().now_ms() + MINUTE_MS);
    let body = world.charge_body(&contract(PAYS_LATE, 0), AMOUNT);
    put(&world.caller, "before", &body);

    retry_admin(&world.cluster, &["account", "M000001", "alipay", &alipay.account(0)]);
    let response = world.caller.put("after", &body);
    assert!(response["code"] == "INVALID_FIELD", "{response}");
    assert!(response.to_string().contains("name one wallet in `wallets`"), "{response}");
    assert_eq!(put(&world.caller, "before", &body)["replayed"], true);
    assert_eq!(alipay.ledger(), "");
}

/// One of many renewals, each under its own contract.
struct Renewal {
    path: String,
    contract: String,
    amount: i64,
    is_cancelled: bool,
}

impl Renewal {
    const MERCHANTS: usize = 7;

    fn new(index: usize) -> Self {
        Self {
            path: format!("M{:06}/renewal-{index}", 1 + index % Self::MERCHANTS),
            contract: contract(if index % 5 == 1 { FAILS_LATE } else { PAYS_LATE }, index),
            amount: if index % 4 == 2 { RESPONSE_LOST } else { AMOUNT },
            is_cancelled: index.is_multiple_of(3),
        }
    }

    fn send(&self, caller: &Caller, body: &Value) {
        put(caller, &self.path, body);
        let close = format!("{}/close", self.path);
        wait_until(&close, || !self.is_cancelled || caller.post(&close)["state"].is_string());
    }

    /// Compares the payment with the ledger, and returns its state.
    #[track_caller]
    fn check(&self, world: &World) -> String {
        let (payment, booked) = (world.payment(&self.path), world.booked(&self.contract));
        let state = payment["state"].as_str().unwrap();
        let agrees = match state {
            "PROCESSING" => true,
            "PAID" => !self.is_cancelled && (booked.charges, booked.refunds) == (1, 0),
            "FAILED" | "CLOSED" => {
                let refunds = if self.is_cancelled { booked.charges } else { 0 };
                !booked.is_waiting && (booked.charges, booked.refunds) == (refunds, refunds)
            }
            _ => false,
        };
        assert!(agrees && booked.charges <= 1, "{payment} {booked:?}");
        state.to_owned()
    }
}

impl World {
    /// Kills a site while it leads a shard, and restarts it once the others have queried.
    fn fail_over(&mut self, site: u8, meanwhile: impl FnOnce(&mut Self)) {
        self.cluster.transfer(u16::from(site) - 1, site);
        meanwhile(self);
        let observer = site % 3 + 1;
        wait_until("the others lead", || {
            let leads = self.cluster.leads(observer);
            leads[0] + leads[usize::from(site)] == 0
        });
        self.query_absent_charges();
        self.cluster.bring_up(site);
    }

    /// Sends renewals, and kills the site as soon as the provider has the first.
    fn renew_and_kill(&mut self, renewals: &[Renewal], site: u8) {
        thread::scope(|scope| {
            for renewal in renewals {
                let body = self.charge_body(&renewal.contract, renewal.amount);
                let caller = self.caller.clone();
                scope.spawn(move || renewal.send(&caller, &body));
            }
            wait_until("one waits", || {
                renewals.iter().any(|it| self.booked(&it.contract).is_waiting)
            });
            self.cluster.kill(site);
        });
    }
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn leaders_are_killed_while_charges_wait_and_responses_and_callbacks_are_lost() {
    let mut world = World::new(3, Renewal::MERCHANTS as u32, "harsh");
    world.replan(DAY_MS, "--notice-never=2");
    let renewals = Vec::from_iter((0..42).map(Renewal::new));
    let states = |world: &World| Vec::from_iter(renewals.iter().map(|it| it.check(world)));
    let count = |states: &[String], state: &str| states.iter().filter(|it| *it == state).count();

    let before_ms = world.deployment().now_ms();
    for (site, renewals) in (1..).zip(renewals.chunks(14)) {
        world.fail_over(site, |world| world.renew_and_kill(renewals, site));
    }
    let after_ms = world.deployment().now_ms();
    assert_eq!(count(&states(&world), "PAID"), 0);

    // After 23 hours all charges wait, and after 30 hours some have executed.
    for (site, hours) in [(2, 23), (1, 30)] {
        world.skip_to(before_ms + hours * HOUR_MS);
        world.fail_over(site, |world| world.cluster.kill(site));
        assert!(count(&states(&world), "PROCESSING") > 0);
        world.assert_no_alarm();
    }

    world.skip_to(after_ms + DEADLINE_MS);
    world.cluster.kill(3);
    wait_until("all have ended", || count(&states(&world), "PROCESSING") == 0);
    world.cluster.bring_up(3);
    let ends = states(&world);
    assert!(count(&ends, "PAID") > 0, "{ends:?}");
    assert!(renewals.iter().any(|it| world.booked(&it.contract).refunds == 1));
    world.assert_hides(&[CONTRACT_MARK], &renewals[2].path);
    world.deployment().assert_audit("provider: charged ");
}
