//! Profit sharing, from both APIs to the provider and the books.

use super::*;
use crate::books::durability::wait_booked;
use crate::cluster::connect_to;
use crate::http::Caller;
use protocol::client::Client;
use protocol::id::OutRefundNo;
use protocol::message::{Auth, Capture, LongPoll, Payout, QueryRefund, Receiver, Share, Tags};
use protocol::money::Amount;
use serde_json::{Value, json};
use tests::caller::{barcode, payment, with};
use tests::json_of;

const WITHIN: Duration = Duration::from_secs(60);
const STORE: &str = "MERCHANT_ID:1900000110";

fn allow_sharing(deployment: &Deployment) -> &Deployment {
    deployment.set("channels[1].sharing", true).set("channels[1].share_after_ms", 200)
}

fn sale(is_frozen: bool) -> Value {
    let fields = json!({ "amount": 1_000, "tags": { "profit_sharing": is_frozen.to_string() } });
    payment(with(barcode("134567890123456789"), fields))
}

/// Creates a payment, refund or share, and returns its final state or its error.
fn outcome(caller: &Caller, path: &str, body: &Value) -> String {
    let mut response = caller.send("PUT", path, &body.to_string()).json();
    wait_until(path, || {
        if response["final"] == false {
            response = caller.send("GET", path, "").json();
        }
        response["final"] != false
    });
    response["code"].as_str().or(response["state"].as_str()).unwrap().to_owned()
}

#[test]
fn a_payment_is_shared_finished_and_refunded() {
    let world = World::start("--time-lapse 600");
    let deployment = &world.deployment;
    allow_sharing(deployment);
    let _switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(deployment);
    let share =
        |amount: i64, to: &str| json!({"amount": amount, "currency": "CNY", "receiver": to});
    for (path, body, expected) in [
        ("plain", sale(false), "PAID"),
        ("plain/shares/s", share(1, STORE), "INVALID_FIELD"),
        ("chain", sale(true), "PAID"),
        ("chain/shares/s", share(300, "1900000110"), "INVALID_FIELD"),
        ("chain/shares/s", json!({"finish": true, "amount": 1}), "INVALID_FIELD"),
        ("chain/shares/s", json!({}), "INVALID_FIELD"),
        ("chain/shares/thief", share(300, "MERCHANT_ID:7"), "FAILED"),
        ("chain/shares/s", share(300, STORE), "SUCCESS"),
        ("chain/shares/s", share(300, STORE), "SUCCESS"),
        ("chain/shares/t", share(701, STORE), "REFUND_EXCEEDS_PAID"),
        ("chain/shares/rest", json!({"finish": true}), "SUCCESS"),
        ("chain/refunds/r", json!({"amount": 900, "currency": "CNY"}), "SUCCESS"),
    ] {
        assert_eq!(outcome(&caller, path, &body), expected, "{path} {body}");
    }
    let explained = done(&deployment.admin(&["explain", "chain"]));
    assert!(explained.contains(&format!("for {STORE} succeeded")), "{explained}");
    wait_booked(deployment, 1);
    let totals = json_of(&deployment.run("books totals --from yesterday --json"));
    let days = totals["groups"].as_array().unwrap();
    let sum = |name: &str| days.iter().filter_map(|day| day[name].as_i64()).sum::<i64>();
    assert_eq!(["shared", "net", "refund_count", "returned"].map(sum), [300, 1_100, 1, 0]);
    let by_receiver = "books totals --from yesterday --kind share --by receiver --json";
    let totals = json_of(&deployment.run(by_receiver));
    let paid = totals["groups"].as_array().unwrap().iter().find(|it| it["shared"] == 300);
    assert_eq!(paid.unwrap()["group"], STORE);
}

#[test]
fn a_payment_that_asks_for_sharing_is_never_paid_unfrozen() {
    let world = World::start("");
    let switch = world.serve();
    world.assign_first_account();
    let caller = Caller::new(&world.deployment);
    let rejected = caller.pay("tagged", with(barcode("134567890123456789"), sale(true)));
    assert_eq!(rejected["code"], "NO_ROUTE", "{rejected}");
    assert!(rejected["detail"].as_str().unwrap().contains("not enable profit sharing"));
    assert!(switch.stop().success());

    allow_sharing(&world.deployment);
    let _switch = world.serve();
    for value in ["Y", "True", "1"] {
        let tags = json!({ "tags": { "profit_sharing": value } });
        let rejected = caller.pay("tagged", with(barcode("134567890123456789"), tags));
        assert_eq!(
            (&rejected["code"], &rejected["field"]),
            (&json!("INVALID_FIELD"), &json!("tags"))
        );
        assert!(rejected["detail"].as_str().unwrap().contains("must be \"true\""), "{rejected}");
    }
    assert_eq!(outcome(&caller, "tagged", &sale(false)), "PAID");
}

#[test]
fn operators_add_and_remove_receivers() {
    let world = World::start("--time-lapse 600");
    let deployment = &world.deployment;
    allow_sharing(deployment);
    let _switch = world.serve();
    let admin = |line: &str| deployment.admin_line(line);
    world.assign_first_account();
    let caller = Caller::new(deployment);
    let share = |id: &str| {
        assert_eq!(outcome(&caller, id, &sale(true)), "PAID");
        let body = json!({"amount": 1, "currency": "CNY", "receiver": STORE});
        outcome(&caller, &format!("{id}/shares/s"), &body)
    };
    tests::assert_fails(&admin(&format!("receiver add M000001 {STORE}")), 2, "--relation");
    let unknown = text(&admin("receiver add M000001 OPENID:a --relation STORE"));
    assert!(unknown.contains("PERSONAL_SUB_OPENID"), "{unknown}");
    let add = format!("receiver add M000001 {STORE} --relation STORE");
    for (name, why) in [("", "legal name"), (" --name 别家", "PARAM_ERROR")] {
        let output = admin(&format!("{add}{name}"));
        assert!(!output.status.success() && text(&output).contains(why), "{}", text(&output));
    }
    let add = format!("{add} --name 示例门店");
    assert!(done(&admin(&add)).contains("confirmed"));
    for account in [world.wallet.partner().join("/"), world.wallet.account(0)] {
        let output = done(&admin(&format!("account M000001 wechatpay {account}")));
        assert!(output.contains("receiver add"), "{output}");
    }

    done(&admin("policy account-approval on"));
    done(&admin(&format!("receiver remove M000001 {STORE}")));
    (0..2).for_each(|_| assert!(done(&admin(&add)).contains("proposed")));
    assert_eq!(share("removed"), "FAILED");
    done(&deployment.admin_as("admin-2", &add));
    assert_eq!(share("added"), "SUCCESS");
    let dump = deployment.dump();
    assert!(dump.lines().any(|it| it.contains(r#""second":"admin-2""#) && it.contains(STORE)));
    assert!(!dump.contains("示例门店"));
}

/// Repeats a request until its response is as wanted.
async fn until<T: std::fmt::Debug>(
    request: impl AsyncFn() -> T,
    is_wanted: impl Fn(&T) -> bool,
) -> T {
    let started = std::time::Instant::now();
    loop {
        let response = request().await;
        if is_wanted(&response) {
            return response;
        }
        assert!(started.elapsed() < WITHIN, "{response:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
fn a_follower_forwards_signed_shares_and_captures() {
    let mut cluster = Cluster::init(3, 1);
    let (wallet, _) = add_barcode_channel(&cluster.deployment, "--time-lapse 600");
    let _native = cluster.deployment.channel(&[]);
    allow_sharing(&cluster.deployment).set("channels[0].authorise_max_h", 168);
    cluster.start();
    wait_for_balanced_leaders(&cluster, 1);
    cluster.deployment.assign("*", &wallet);
    let m = merchant(&cluster.deployment, 0);
    let follower = cluster.leader(1, m.id.shard(12)) % 3 + 1;
    run(async {
        let client = connect_to(&cluster, |site| site == follower).await;
        let signer = m.signer();
        shares(&client, &signer, &m).await;
        captures(&client, &signer, &m).await;
    });
}

async fn shares(client: &Client, signer: &Signer, m: &Merchant) {
    let mut buffer = Vec::new();
    let tags = Tags::build(&[Share::TAG], &mut buffer).unwrap();
    let frozen = Pay { tags, ..barcode_pay(m, "chain", b"134567890123456789") };
    let request = async || client.pay(&frozen, signer, WITHIN).await.unwrap();
    until(request, |it| it.state == OrderState::Paid).await;
    let (amount, receiver) =
        (Amount::new(300).unwrap(), Receiver::parse(STORE.as_bytes()).unwrap());
    let payout = Some(Payout { amount, currency: frozen.currency, receiver });
    let (mch_id, order, auth) = (m.id, by_id("chain"), Auth::NONE);
    let id = OutRefundNo::parse(b"s").unwrap();
    let share =
        Share { mch_id, order, out_share_no: id, payout, description: b"", wait_ms: 1, auth };
    let query = QueryRefund { mch_id, order, out_refund_no: id, auth };
    let request = async || client.share(&share, signer, WITHIN).await.unwrap();
    until(request, |it| it.code == Code::Ok).await;
    let known_state = RefundState::Processing.wire();
    let poll = LongPoll { hold_ms: LongPoll::HOLD_MAX_MS, known_state };
    let request = async || client.long_poll_share(&query, poll, signer).await.unwrap();
    assert_eq!(until(request, |it| it.state == RefundState::Success).await.amount, 300);
    let as_refund = client.query_refund(&query, signer, WITHIN).await.unwrap();
    assert_eq!(as_refund.code, Code::RefundNotFound);
}

async fn captures(client: &Client, signer: &Signer, m: &Merchant) {
    let held = pay(m, "held", 500);
    let request = async || client.authorise(&held, signer, WITHIN).await.unwrap();
    until(request, |it| it.authorised() == Some(500)).await;
    let Pay { mch_id, currency, wait_ms, auth, .. } = held;
    let amount = Amount::new(300).unwrap();
    let capture = Capture { mch_id, order: by_id("held"), amount, currency, wait_ms, auth };
    let request = async || client.capture(&capture, signer, WITHIN).await.unwrap().reply;
    assert_eq!(until(request, |it| it.state == OrderState::Paid).await.amount, 300);
}

/// The frozen payment "a", whose follow-ups become MANUAL after three seconds.
fn frozen_payment(plan: &str) -> (World, Process) {
    let world = World::start(plan);
    allow_sharing(&world.deployment)
        .set("channels[1].in_doubt_alarm_ms", 1_000)
        .set("channels[1].manual_after_ms", 3_000)
        .set("channels[1].query_plan_ms", [200]);
    let switch = world.serve();
    world.assign_first_account();
    assert_eq!(outcome(&Caller::new(&world.deployment), "a", &sale(true)), "PAID");
    (world, switch)
}

#[test]
fn a_finish_waits_for_the_providers_settlement() {
    let (world, _switch) = frozen_payment("--time-lapse 20");
    let caller = Caller::new(&world.deployment);
    assert_eq!(outcome(&caller, "a/shares/rest", &json!({"finish": true})), "SUCCESS");
}

#[test]
fn a_share_that_always_gets_an_unknown_code_stays_manual() {
    let (world, _switch) = frozen_payment("--follow-up-code NEW_RULE");
    let caller = Caller::new(&world.deployment);
    let share = json!({"amount": 100, "currency": "CNY", "receiver": STORE});
    caller.impatient().send("PUT", "a/shares/s", &share.to_string());
    let is_manual = || {
        let share = caller.send("GET", "a/shares/s", "").json();
        share["state"] == "MANUAL" && share["channel_ref"] == "NEW_RULE"
    };
    // By the site's own clock, this spans many of its queries.
    wait_until("queries leave it MANUAL", || {
        let end_ms = Some(tests::gateway::now_ms() + 4_000);
        let has_ended = || world.deployment.status().unwrap()["books"]["as_of"].as_u64() > end_ms;
        tests::wait_for("the site's time passes", || match is_manual() {
            true => has_ended().then_some(true),
            false => Some(false),
        })
    });
}

#[test]
fn after_a_restore_the_query_of_an_unknown_share_requires_its_put() {
    let (world, switch) = frozen_payment("--time-lapse 600");
    assert!(switch.stop().success());
    done(&world.deployment.configured(1, "recover", &["--restored", "--hold"]));
    let (_switch, caller) = (world.serve(), Caller::new(&world.deployment));
    done(&world.deployment.admin_line("restore resume"));
    let unknown = caller.get("a/shares/s");
    let fields = ["code", "again", "money"].map(|name| &unknown[name]);
    assert_eq!(fields, ["CHANNEL_UNAVAILABLE", "same", "possibly"]);
    assert!(unknown["detail"].as_str().unwrap().contains("repeat its PUT"));
    let share = json!({"amount": 100, "currency": "CNY", "receiver": STORE});
    assert_eq!(outcome(&caller, "a/shares/s", &share), "SUCCESS");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn waiting_shares_change_their_leader_during_an_upgrade() {
    let cluster = released_cluster();
    let (wallet, channel) = add_barcode_channel(&cluster.deployment, "--time-lapse 600");
    channel.set("sharing", true).set("share_after_ms", 3_000);
    let (mut cluster, _native) = cluster.serve();
    cluster.deployment.assign("*", &wallet);
    let (_api_server, caller) = (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
    let shard = merchant(&cluster.deployment, 0).id.shard(12);
    let share = |cluster: &Cluster, (from, to): (u8, u8), receiver: &str, state: &str| {
        cluster.deployment.wait_providers();
        cluster.transfer(shard, from);
        assert_eq!(outcome(&caller, &format!("at-{from}"), &sale(true)), "PAID");
        let path = format!("at-{from}/shares/s");
        caller
            .impatient()
            .put(&path, &json!({"amount": 1, "currency": "CNY", "receiver": receiver}));
        cluster.transfer(shard, to);
        caller.ends(&path, state);
    };
    cluster.upgrade(1);
    share(&cluster, (1, 2), STORE, "SUCCESS");
    share(&cluster, (2, 1), STORE, "SUCCESS");

    (2..=3).for_each(|site| cluster.upgrade(site));
    share(&cluster, (3, 1), "MERCHANT_ID:7", "FAILED");
    assert!(cluster.deployment.dump().contains("refund_reopened"), "shares start parked");
}
