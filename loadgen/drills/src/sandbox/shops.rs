//! Four simulated shops that take payments through the HTTP API, as the manual recommends.

use super::saved::SavedState;
use super::webhook::Webhook;
use super::{DAY_S, IN_DOUBT_AMOUNT, hong_kong, setup};
use hyper::Method;
use loadgen_cluster::Deployment;
use loadgen_common::rng::Stream;
use loadgen_common::{Failure, Stop};
use loadgen_simulators::test_values::TestValue;
use loadgen_simulators::web::client::HttpSender;
use serde_json::{Value, json};
use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;

/// The prefix of the shops' order IDs.
pub(super) const SALE_PREFIX: &str = "sale-";
/// The merchant for the payments that the user makes by hand.
pub(super) const FIRST_SHOP: &str = SHOPS[0].mch_id;
/// The merchant of the application under test. It gets no other payments.
pub(super) const APPLICATION: &str = "M000005";
/// The merchant with an account at WeChat Pay's global API. Only the user pays there today.
pub(super) const HONG_KONG_SHOP: &str = "hk-shop";
const SALES_OF_YESTERDAY: u64 = 80;
/// Yesterday's sales in Hong Kong, in cents.
const SALES_IN_HONG_KONG: [(&str, i64); 3] =
    [("Milk tea", 2_800), ("蛋撻", 1_250), ("Tea set", 48_000)];
/// The number of order IDs reserved for each run, which is enough for three years.
const SALES_PER_RUN: u64 = 100_000_000;
/// The mean time between two sales.
const GAP_MS: u64 = 1_000;
/// How often a shop sends a request before it gives up.
const TRIES: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An order's lifetime. Simulated payers skip orders as short-lived as the checkout's.
const PAYABLE_S: i64 = 300;
const PAYER_TIMEOUT_S: u32 = 10;
/// One paid sale in this many is refunded.
const REFUNDED_ONE_IN: u64 = 10;
/// One sale by barcode or card in this many is declined.
const DECLINED_ONE_IN: u64 = 20;
const REFUND_REASONS: [&str; 3] = ["returned unopened", "rung up twice", "顾客退货"];
/// The index of the first random stream that this module uses.
const FIRST_STREAM: u64 = 500;

struct Shop {
    mch_id: &'static str,
    stores: &'static [&'static str],
    /// Product names and their prices in fen.
    goods: [(&'static str, i64); 3],
}

const SHOPS: [Shop; 4] = [
    Shop {
        mch_id: "M000001",
        stores: &["harbour", "old-town", "station"],
        goods: [("Espresso", 1_800), ("拿铁", 2_850), ("Cheesecake", 3_600)],
    },
    Shop {
        mch_id: "M000002",
        stores: &["campus", "market"],
        goods: [("牛肉面", 3_200), ("Dumplings", 2_280), ("Soy milk", 550)],
    },
    Shop {
        mch_id: "M000003",
        stores: &["mall", "online"],
        goods: [("Novel", 5_980), ("Atlas", 16_800), ("Notebook", 1_290)],
    },
    Shop {
        mch_id: "M000004",
        stores: &["riverside"],
        goods: [("Bicycle repair", 8_500), ("Helmet", 23_900), ("Day rental", 6_000)],
    },
];

/// Limits that suit a small chain of shops. They replace those for load tests.
const LIMITS: [&str; 6] = [
    "--pay-per-minute=600",
    "--query-per-minute=3000",
    "--refund-per-minute=300",
    "--burst=200",
    "--single-max=5000000",
    "--daily-cap=500000000",
];

pub(super) async fn set_limits(deployment: &Deployment) -> Result<(), Failure> {
    for shop in &SHOPS {
        let args = [&["limit", "set", shop.mch_id], LIMITS.as_slice()].concat();
        setup::admin(deployment, &args).await?;
    }
    Ok(())
}

/// Gives each shop a webhook that the cluster stores.
pub(super) async fn subscribe(
    deployment: &Deployment,
    webhook: &Webhook,
    saved: &mut SavedState,
) -> Result<(), Failure> {
    for shop in &SHOPS {
        webhook.accept(&saved.set_webhook(deployment, shop.mch_id, &webhook.url).await?)?;
    }
    Ok(())
}

/// Counts of the outcomes that the shops have seen.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) paid: u64,
    /// Sales that were declined, or abandoned by their payers.
    pub(super) unpaid: u64,
    pub(super) refunds: u64,
    pub(super) requests: u64,
    /// Requests that got no response, or a 5xx status.
    pub(super) failed: u64,
}

pub(super) struct Shops {
    /// The base URL of the HTTP API.
    api: String,
    token_file: PathBuf,
    pub(super) token: String,
    post: HttpSender,
    seed: u64,
    run: u64,
    sales: Cell<u64>,
    pub(super) tally: Cell<Tally>,
}

impl Shops {
    pub(super) fn new(deployment: &Deployment, seed: u64, run: u64) -> Result<Self, Failure> {
        let token_file = deployment.file("http.token");
        let token = std::fs::read_to_string(&token_file).map_err(|error| {
            Failure::environment(format_args!("cannot read {}: {error}", token_file.display()))
        })?;
        Ok(Self {
            api: format!("http://{}/v1", deployment.api_address()),
            token_file,
            token: token.trim().to_owned(),
            post: HttpSender::new(Vec::new(), None)?,
            seed,
            run,
            sales: Cell::new(run * SALES_PER_RUN),
            tally: Cell::default(),
        })
    }

    /// Returns the `curl` command for a QR order.
    pub(super) fn curl_to_pay(&self, merchant: &str) -> String {
        format!(
            "{} -X PUT \\\n    -d '{{\"amount\":1250,\"currency\":\"CNY\",\"method\":\"QR_CODE\",\
             \"scene\":\"WEB\",\"notify\":true}}'",
            self.curl(merchant)
        )
    }

    pub(super) fn curl_to_wait(&self, merchant: &str) -> String {
        format!("{} -H 'Prefer: wait=10'", self.curl(merchant))
    }

    /// A shell expression that reads the API token.
    pub(super) fn token_in_shell(&self) -> String {
        let file = self.token_file.to_string_lossy().replace('\'', r"'\''");
        format!("$(cat '{file}')")
    }

    fn curl(&self, merchant: &str) -> String {
        let token = self.token_in_shell();
        let url =
            format!("{}/payments/{merchant}/order-{}", self.api, self.run * SALES_PER_RUN + 1);
        format!("  curl {url} \\\n    -H \"Authorization: Bearer {token}\"")
    }

    /// Fails unless each provider takes a payment, and the application's shard responds. That
    /// merchant is only queried, so that its books stay empty.
    pub(super) async fn probe(&self) -> Result<(), Failure> {
        let (subject, amount) = SHOPS[0].goods[0];
        for (method, prefix) in
            [("CARD", "tok_"), ("MICROPAY", "13"), ("MICROPAY", "28"), ("MICROPAY", "620")]
        {
            let n = self.next_index();
            let order = json!({
                "amount": amount, "currency": "CNY", "method": method, "scene": "POS",
                "payer_token": format!("{prefix}{n:016}"), "time_expire": (now_s() + PAYABLE_S) * 1_000,
                "tags": {"store": SHOPS[0].stores[0], "subject": subject},
            });
            if !self.pay(&format!("payments/{FIRST_SHOP}/{SALE_PREFIX}{n:06}"), &order).await {
                return Err(Failure::environment(format_args!("a payment is not paid: {order}")));
            }
            self.count(|tally| tally.paid += 1);
        }
        match self
            .send(Method::GET, &format!("payments/{APPLICATION}/{SALE_PREFIX}0"), &Value::Null)
            .await
        {
            Some(response) if response["code"] == "ORDER_NOT_FOUND" => Ok(()),
            _ => Err(Failure::environment(format_args!("{APPLICATION} cannot be queried"))),
        }
    }

    /// Makes all sales of yesterday at once.
    pub(super) async fn sell_yesterday(self: &Rc<Self>) {
        let mut sales = JoinSet::new();
        for _ in 0..SALES_OF_YESTERDAY {
            sales.spawn_local(Rc::clone(self).sale(self.next_index(), -DAY_S));
        }
        for (subject, amount) in SALES_IN_HONG_KONG {
            let n = self.next_index();
            let order = json!({
                "amount": amount, "currency": hong_kong::CURRENCY, "method": "MICROPAY",
                "scene": "POS", "payer_token": format!("13{n:016}"),
                "time_expire": (now_s() - DAY_S + PAYABLE_S) * 1_000,
                "tags": {"store": "central", "subject": subject},
            });
            let is_paid =
                self.pay(&format!("payments/{HONG_KONG_SHOP}/{SALE_PREFIX}{n:06}"), &order).await;
            self.count(|tally| tally.paid += u64::from(is_paid));
        }
        sales.join_all().await;
    }

    /// Sells until `stop`, and finishes the sales that have begun.
    pub(super) async fn sell(self: &Rc<Self>, stop: &Stop) {
        let mut sales = JoinSet::new();
        loop {
            let n = self.next_index();
            sales.spawn_local(Rc::clone(self).sale(n, 0));
            while sales.try_join_next().is_some() {}
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(self.draw(0, n, 2 * GAP_MS))) => {}
                () = stop.notified() => break,
            }
        }
        sales.join_all().await;
    }

    /// Makes a payment that stays in doubt. Returns its order ID, unless it is rejected.
    pub(super) async fn pay_into_doubt(&self) -> Option<String> {
        let order_id = format!("doubt-{}", self.next_index());
        let order = json!({
            "amount": IN_DOUBT_AMOUNT, "currency": "CNY", "method": "BANK", "scene": "POS",
            "payer_token": "tok_doubt", "time_expire": (now_s() + DAY_S) * 1_000, "notify": true,
            "tags": {"store": SHOPS[0].stores[0], "subject": "Espresso machine"},
        });
        let response =
            self.send(Method::PUT, &format!("payments/{FIRST_SHOP}/{order_id}"), &order).await?;
        response["state"].is_string().then_some(order_id)
    }

    /// Creates a payment link, and returns its URL.
    pub(super) async fn new_link(&self) -> Option<String> {
        let (subject, amount) = SHOPS[0].goods[0];
        let time_expire = (now_s() + DAY_S / 2) * 1_000;
        let link = json!({"amount": amount, "currency": "CNY", "subject": subject, "time_expire": time_expire});
        let path = format!("links/{FIRST_SHOP}/link-{}", self.next_index());
        Some(self.send(Method::PUT, &path, &link).await?["url"].as_str()?.to_owned())
    }

    /// Requests a session of the merchant portal, and returns the response.
    pub(super) async fn portal_session(&self, merchant: &str, request: &Value) -> Option<Value> {
        self.send(Method::POST, &format!("portal-sessions/{merchant}"), request).await
    }

    fn next_index(&self) -> u64 {
        self.sales.replace(self.sales.get() + 1) + 1
    }

    /// Draws a number below `bound` for sale `n`. Each `purpose` has its own random stream.
    fn draw(&self, purpose: u64, n: u64, bound: u64) -> u64 {
        Stream::new(self.seed, FIRST_STREAM + purpose).below(n, bound)
    }

    fn pick<'a, T>(&self, purpose: u64, n: u64, all: &'a [T]) -> &'a T {
        &all[self.draw(purpose, n, all.len() as u64) as usize]
    }

    /// Makes sale `n`, with the clock shifted by `ahead_s` seconds.
    async fn sale(self: Rc<Self>, n: u64, ahead_s: i64) {
        let shop = &SHOPS[*self.pick(1, n, &[0, 0, 0, 1, 1, 2, 3])];
        let (subject, price) = *self.pick(2, n, &shop.goods);
        let payer = self.draw(3, n, 10_u64.pow(16));
        let (method, scene, token) = match self.draw(4, n, 12) {
            0..4 => ("QR_CODE", "WEB", None),
            4..6 => ("MICROPAY", "POS", Some(format!("13{payer:016}"))),
            6..8 => ("MICROPAY", "POS", Some(format!("28{payer:016}"))),
            8..10 => ("MICROPAY", "POS", Some(format!("62{payer:017}"))),
            _ => ("CARD", "WEB", Some(format!("tok_{:x}", payer >> 24))),
        };
        let mut order = json!({
            "amount": price * self.pick(5, n, &[1, 1, 1, 2, 2, 3]), "currency": "CNY",
            "method": method, "scene": scene, "notify": true,
            "time_expire": (now_s() + ahead_s + PAYABLE_S) * 1_000,
            "tags": {"store": self.pick(6, n, shop.stores), "subject": subject},
        });
        if let Some(token) = token {
            order["payer_token"] = token.into();
            if self.draw(9, n, DECLINED_ONE_IN) == 0 {
                order["amount"] = (TestValue::Declined as i64).into();
                order["tags"]["subject"] = "Gift card".into();
            }
        }
        let path = format!("payments/{}/{SALE_PREFIX}{n:06}", shop.mch_id);
        if !self.pay(&path, &order).await {
            return self.count(|tally| tally.unpaid += 1);
        }
        self.count(|tally| tally.paid += 1);
        if self.draw(7, n, REFUNDED_ONE_IN) == 0 {
            let reason = self.pick(8, n, &REFUND_REASONS);
            let refund = json!({"amount": price, "currency": "CNY", "reason": reason});
            let response = self.send(Method::PUT, &format!("{path}/refunds/back-1"), &refund).await;
            let is_accepted = response.is_some_and(|response| response["state"].is_string());
            self.count(|tally| tally.refunds += u64::from(is_accepted));
        }
    }

    /// Pays, waits for the payer, and closes the payment on timeout. Returns whether it is paid.
    async fn pay(&self, path: &str, order: &Value) -> bool {
        let is_open =
            |response: &Option<Value>| response.as_ref().is_some_and(|it| it["final"] == false);
        let mut response = self.send(Method::PUT, path, order).await;
        for _ in 0..PAYER_TIMEOUT_S {
            if is_open(&response) {
                response = self.send(Method::GET, path, &Value::Null).await;
            }
        }
        if is_open(&response) {
            self.send(Method::POST, &format!("{path}/close"), &Value::Null).await;
            response = self.send(Method::GET, path, &Value::Null).await;
        }
        response.is_some_and(|response| response["state"] == "PAID")
    }

    /// Sends a request, with retries. The server waits up to a second for the outcome.
    async fn send(&self, method: Method, path: &str, body: &Value) -> Option<Value> {
        let url = format!("{}/{path}", self.api);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = vec![
            ("Authorization", format!("Bearer {}", self.token)),
            ("Prefer", "wait=1".to_owned()),
        ];
        for tried in 0..TRIES {
            tokio::time::sleep(RETRY_PAUSE * tried).await;
            self.count(|tally| tally.requests += 1);
            match self.post.request((method.clone(), &url), headers.clone(), &body).await {
                Some((..500, response)) => return serde_json::from_slice(&response).ok(),
                _ => self.count(|tally| tally.failed += 1),
            }
        }
        None
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.get();
        change(&mut tally);
        self.tally.set(tally);
    }
}

/// Unix seconds.
pub(super) fn now_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed()
}
