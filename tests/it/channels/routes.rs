//! Routing as operators control it and callers see it, at three sites with two wallets.

use protocol::code::{Code, Method, Scene};
use protocol::message::{FieldAtFault, OfferWallet, OrderReply, Pay};
use protocol::money::Currency;
use serde_json::{Value, json};
use tests::cluster::Cluster;
use tests::gateway::{Gateway, Merchant, merchant, now_ms, pay, signed_pay};
use tests::{Caller, Provider, Wallet, wait_until};

use crate::cluster::wait_for_balanced_leaders;
use crate::run;

const MERCHANTS: usize = 12;

struct World {
    cluster: Cluster,
    _wallet: Wallet,
    /// A merchant whose shard site 2 leads. That shard is not the one that records drains.
    shop: Merchant,
    /// The same for all orders, so that one can be repeated.
    time_expire_ms: u64,
}

impl World {
    /// Both channels lead to the simulated WeChat Pay. The second names another wallet.
    fn start() -> Self {
        let mut cluster = Cluster::init(3, MERCHANTS as u32);
        let deployment = &cluster.deployment;
        let wallet = deployment.wallet(Provider::WeChat, "--payer-after=1s\n--payer-never=100%\n");
        deployment.connect(&wallet, "order").set("reply_timeout_ms", 30_000);
        let other = deployment.connect(&wallet, "order");
        other.set("reply_timeout_ms", 30_000).set("name", "other-order").set("wallet", "other");
        deployment.route(["QR_CODE", "WALLET"], [2, 3]).set("any_wallet", true);
        deployment.receive_callbacks();
        // Each order has its own connection, which stays open until it times out.
        deployment.set("gateway.connections_per_identity_max", 512);
        cluster.start();
        cluster.deployment.wait_providers();
        wait_for_balanced_leaders(&cluster, 1);
        cluster.deployment.assign("*", &wallet);
        let mut shops = (0..MERCHANTS).map(|at| merchant(&cluster.deployment, at));
        let shop = shops.find(|shop| cluster.leader(1, shop.id.shard(12)) == 2).unwrap();
        Self { cluster, _wallet: wallet, shop, time_expire_ms: now_ms() + 1_800_000 }
    }

    /// Sends a payment to site 1, which forwards it. Returns the code, with the wallet or the
    /// field.
    fn forwarded(&self, order: &Pay<'_>) -> (Code, String) {
        let body = run(async {
            let mut gateway = Gateway::open(&self.cluster.deployment).await;
            gateway.write(&signed_pay(&self.shop, order, 1)).await;
            let (_, body) = gateway.read().await.unwrap();
            gateway.close().await;
            body
        });
        let (reply, parts) = OrderReply::decode_with_parts(&body).unwrap();
        let wallet = OfferWallet::of(parts).map(|OfferWallet(name)| name);
        let detail = wallet.or(FieldAtFault::of(parts).map(|FieldAtFault(name)| name));
        (reply.code, detail.unwrap_or_default().to_string())
    }

    fn qr_order(&self, id: &str) -> Pay<'static> {
        Pay {
            method: Method::QrCode,
            time_expire_ms: self.time_expire_ms,
            ..pay(&self.shop, id, 100)
        }
    }

    /// The wallet of a new QR order's offer, or the code of its rejection.
    fn wallet(&self, id: &str) -> Result<String, Code> {
        let (order, mut result) = (self.qr_order(id), (Code::Ok, String::new()));
        wait_until("the order has its offer", || {
            result = self.forwarded(&order);
            result != (Code::Ok, String::new())
        });
        if result.0 == Code::Ok { Ok(result.1) } else { Err(result.0) }
    }

    fn put(&self, id: &str, body: &Value) -> (u16, Value) {
        let response = Caller::new(&self.cluster.deployment).call("PUT", id, body);
        (response.status, response.json())
    }

    /// What `admin route` at site 3 prints for a QR order.
    fn route(&self, more: &[&str]) -> String {
        let args = "route --method QR_CODE --scene WEB --amount 100 --currency CNY --merchant";
        let args: Vec<_> = args.split(' ').chain([self.shop.id.as_str()]).collect();
        self.cluster.admin(3, &[&args, more].concat())
    }

    fn drain(&self, verb: &str, channel: usize) {
        self.cluster.admin(3, &["channel", verb, &channel.to_string()]);
        wait_until("every site knows", || {
            let drained =
                |site| self.cluster.status(site)["channels"][channel - 1]["drained"].take();
            self.cluster.sites().all(|site| drained(site).is_object() == (verb == "drain"))
        });
    }

    fn routes(&self, site: u8) -> Value {
        self.cluster.status(site)["routes"].take()
    }
}

#[test]
fn operators_steer_payments_between_wallets_and_unroutable_ones_are_rejected() {
    let mut world = World::start();
    unroutable_requests_are_rejected(&world);
    a_drain_holds_at_every_site(&world);
    maintenance_is_scheduled_and_cancelled(&world);
    a_reload_takes_all_routes_or_none(&mut world);
    a_rate_is_added_raised_lowered_and_removed_site_by_site(&mut world);
    skips_are_explained_while_the_site_that_routed_is_up(&mut world);
}

fn unroutable_requests_are_rejected(world: &World) {
    let dollars = Pay { currency: Currency::new(*b"USD").unwrap(), ..world.qr_order("a") };
    assert_eq!(world.forwarded(&dollars), (Code::InvalidField, "currency".into()));
    let at_a_till = Pay { scene: Scene::Pos, ..pay(&world.shop, "a", 100) };
    assert_eq!(world.forwarded(&at_a_till), (Code::InvalidField, "scene".into()));
    assert_eq!(world.wallet("a").unwrap(), "wechatpay");

    let _api_server = world.cluster.deployment.api_server();
    let mut page = json!({
        "amount": 1250, "currency": "CNY", "method": "WALLET", "scene": "WEB",
        "time_expire": now_ms() + 600_000,
    });
    let (status, problem) = world.put("page", &page);
    assert_eq!((status, &problem["field"]), (400, &json!("client_ip")), "{problem}");
    (page["client_ip"], page["tags"]) = (json!("192.0.2.10"), json!({ "wallets": "wechat" }));
    let problem = world.put("page", &page).1.to_string();
    assert!(problem.contains("valid wallets: other, wechatpay"), "{problem}");
    page["tags"] = json!({ "wallets": "other" });
    wait_until("the number was free", || world.put("page", &page).1["offer"]["wallet"] == "other");
}

fn maintenance_is_scheduled_and_cancelled(world: &World) {
    let cluster = &world.cluster;
    let change = |args: &[&str], windows: usize, is_active: bool| {
        let echo = cluster.admin(3, &[&["channel"], args].concat());
        wait_until("every site knows", || {
            cluster.sites().map(|site| cluster.status(site)["channels"][1].take()).all(|it| {
                it["maintenance"].as_array().map_or(0, Vec::len) == windows
                    && it["drained"].is_object() == is_active
            })
        });
        echo
    };
    let until = books::rfc3339(now_ms() + 3_600_000, 0);
    let echo =
        change(&["drain", "2", "--from", "now", "--until", &until, "--nights", "3"], 3, true);
    assert!(echo.contains("+08:00 (active, ends in ") && echo.contains("(starts in "), "{echo}");
    assert!(cluster.admin(2, &["status"]).contains("\nchannel 2 has maintenance from "));
    let gauge = "channel_maintenance{site=\"2\",channel=\"wechat-order\"} 1\n";
    assert!(cluster.deployment.metrics(2).contains(gauge));
    assert!(world.route(&[]).contains("0.0  drained"));
    assert_eq!(world.wallet("in-window").unwrap(), "other");
    change(&["undrain", "2", "--window", "now"], 2, false);
    assert_eq!(world.wallet("between-windows").unwrap(), "wechatpay");
    change(&["undrain", "2", "--window", "all"], 0, false);
}

fn a_drain_holds_at_every_site(world: &World) {
    world.drain("drain", 2);
    assert!(world.cluster.admin(2, &["status"]).contains("\nchannel 2 is drained, by "));
    assert_eq!(
        world.route(&[]),
        "routes[0] of site 2\n\
         channel  name          wallet     percent  why\n      \
         2  wechat-order  wechatpay      0.0  drained\n      \
         3  other-order   other        100.0\n"
    );
    assert_eq!(world.wallet("b").unwrap(), "other");
    assert!(world.route(&["--wallets", "-other"]).ends_with("rejected: CHANNEL_UNAVAILABLE\n"));
    world.drain("drain", 3);
    assert_eq!(world.wallet("c"), Err(Code::ChannelUnavailable));
    assert_eq!(world.wallet("a").unwrap(), "wechatpay", "an offer that was shown stays");
    wait_until("the leader counts", || {
        let page = world.cluster.deployment.metrics(2);
        page.contains("route_passed_total{site=\"2\",channel=\"wechat-order\",why=\"drained\"} 2\n")
    });
    world.drain("undrain", 2);
    world.drain("undrain", 3);
    assert_eq!(world.wallet("c").unwrap(), "wechatpay");
}

fn a_reload_takes_all_routes_or_none(world: &mut World) {
    let before = world.routes(2);
    let settings = world.cluster.deployment.site(2);
    settings.set("routes[0].weights", [0, 1]).set("channels[2].name", "unknown");
    world.cluster.process(2).signal("HUP");
    world.cluster.process(2).wait_log("was not started with unknown as channel 3");
    assert_eq!((world.routes(2), world.wallet("d").unwrap()), (before.clone(), "wechatpay".into()));

    settings.set("channels[2].name", "other-order").set("channels[2].connections", 7);
    world.cluster.process(2).signal("HUP");
    wait_until("site 2 has other routes", || world.routes(2)["digest"] != before["digest"]);
    assert_eq!(world.routes(2)["wait_for_restart"], json!(["channels[2].connections"]));
    assert_eq!((world.routes(1), world.wallet("e").unwrap()), (before, "other".into()));
    assert!(world.route(&[]).contains("0.0  standby\n"));
}

/// Site 2 prefers the other wallet by now, so only the excess goes to WeChat Pay.
fn a_rate_is_added_raised_lowered_and_removed_site_by_site(world: &mut World) {
    const KEY: &str = "channels[2].charges_per_second";
    let mut orders = (0..).map(|number| format!("rate-{number}"));
    for rate in [Some(1), Some(1_000_000), Some(1), None] {
        for site in world.cluster.sites() {
            let settings = world.cluster.deployment.site(site);
            match rate {
                Some(rate) => settings.set(KEY, rate),
                None => settings.unset(KEY),
            };
            world.cluster.process(site).signal("HUP");
            let rates = rate.map(|rate| format!("3={rate}")).unwrap_or_default();
            wait_until("the rate is in use", || world.routes(site)["rates"] == rates);
            world
                .cluster
                .process(site)
                .wait_log(&format!("charges_per_second by channel ID: {rates}"));
            world.wallet(&orders.next().unwrap()).unwrap();
        }
        assert_eq!(world.routes(1)["wait_for_restart"], json!([]));
        let mut burst = orders.by_ref().take(if rate == Some(1) { 100 } else { 4 });
        let excess = burst.find(|id| world.wallet(id).unwrap() == "wechatpay");
        assert_eq!(excess.is_some(), rate == Some(1), "{rate:?}");
        if let Some(id) = excess {
            let story = world.cluster.admin(3, &["explain", world.shop.id.as_str(), &id]);
            assert!(story.contains("skipped other-order: capacity (rate)"), "{story}");
        }
    }
}

fn skips_are_explained_while_the_site_that_routed_is_up(world: &mut World) {
    let (cluster, shop) = (&mut world.cluster, world.shop.id);
    let explain =
        |cluster: &Cluster, site, id| cluster.admin(site, &["explain", shop.as_str(), id]);
    cluster.admin(2, &["drain", "2"]);
    for site in cluster.sites() {
        wait_until("the former leader responds", || {
            explain(cluster, site, "b").contains("\n  skipped wechat-order: drained\n")
        });
    }
    wait_until("nothing was skipped", || !explain(cluster, 1, "a").contains("skipped"));
    cluster.kill(2);
    let story = explain(cluster, 1, "b");
    assert!(story.contains("no reachable site remembers"), "{story}");
}
