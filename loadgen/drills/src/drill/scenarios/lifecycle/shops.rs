//! Shops that authorise, capture, void and pay profit shares over HTTP, and send conflicting
//! requests at once.
//!
//! The audit does not see their responses, so they query every final one again at the end.

use super::now_us;
use crate::sandbox::setup::share_at_alipay;
use hyper::Method;
use loadgen_cluster::Deployment;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::alipay;
use loadgen_simulators::web::client::HttpSender;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The provider on payswitch's own QUIC protocol, cards, WeChat Pay and Alipay.
const PROVIDERS: usize = 4;
const SHOPS: usize = 12 * PROVIDERS;
/// A lost barcode payment takes minutes to close, which a till does not wait for.
const TILL_TIMEOUT: Duration = Duration::from_secs(5);
const AMOUNT: i64 = 1_000;
const PAUSE: Duration = Duration::from_millis(300);
/// How long a request is retried, and how long an outcome may take.
const TIMEOUT: Duration = Duration::from_secs(150);
const EXPIRY_MS: u64 = 600_000;
/// Time to expiry of an authorisation that is left to expire.
const SHORT_EXPIRY_MS: u64 = 3_000;

type ShopResult<T = ()> = Result<T, Failure>;

pub(super) struct Shops {
    api: Rc<Api>,
    tasks: JoinSet<ShopResult>,
}

struct Api {
    payments_url: String,
    token: String,
    post: HttpSender,
    is_closing: Cell<bool>,
    /// The first final state and amount of each payment, refund and share, by path.
    outcomes: RefCell<BTreeMap<String, Value>>,
}

impl Shops {
    /// Starts to sell for merchants of these shards.
    pub(super) async fn open(deployment: &Deployment, shards: &[u16]) -> ShopResult<Self> {
        let token = std::fs::read_to_string(deployment.file("http.token")).map_err(|error| {
            Failure::environment(format_args!("cannot read http.token: {error}"))
        })?;
        let api = Rc::new(Api {
            payments_url: format!("http://{}/v1/payments", deployment.api_address()),
            token: format!("Bearer {}", token.trim()),
            post: HttpSender::new(Vec::new(), None)?,
            is_closing: Cell::new(false),
            outcomes: RefCell::default(),
        });
        let (merchants, run) = (deployment.gateway.load_merchants()?, now_us() / 1_000_000);
        let led =
            merchants.iter().filter(|it| shards.contains(&it.id.shard(deployment.gateway.shards)));
        let mut tasks = JoinSet::new();
        let Some(platform) = led.clone().next() else { return Ok(Self { api, tasks }) };
        share_at_alipay(deployment, platform.id.as_str()).await?;
        for (shop, merchant) in led.cycle().take(SHOPS).enumerate() {
            let merchant = if shop % PROVIDERS == 3 { platform } else { merchant };
            tasks.spawn_local(
                Rc::clone(&api).sell(format!("{}/life-{run:x}-{shop}", merchant.id), shop),
            );
        }
        Ok(Self { api, tasks })
    }

    /// Lets the open sales end, and checks that no outcome has changed.
    pub(super) async fn close(mut self) -> ShopResult {
        self.api.is_closing.set(true);
        while let Some(sold) = self.tasks.join_next().await {
            sold.map_err(Failure::environment)??;
        }
        let paths: Vec<String> = self.api.outcomes.borrow().keys().cloned().collect();
        for path in paths {
            let now = self.api.send(Method::GET, &path, &Value::Null).await?;
            ensure(now["final"] == true, &path, &now)?;
        }
        Ok(())
    }
}

fn ensure(holds: bool, path: &str, response: &Value) -> ShopResult {
    match holds {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Audit,
            format_args!("{path} got the unexpected response {response}"),
        )),
    }
}

fn money(amount: i64) -> Value {
    json!({"amount": amount, "currency": "CNY"})
}

fn payment(method: &str, expiry_ms: u64) -> Value {
    json!({
        "amount": AMOUNT, "currency": "CNY", "method": method, "scene": "WEB",
        "time_expire": now_us() / 1_000 + expiry_ms,
    })
}

fn is_accepted(response: &Value) -> bool {
    response["final"].is_boolean()
}

impl Api {
    async fn sell(self: Rc<Self>, prefix: String, shop: usize) -> ShopResult {
        // Shops that started together would be in the same state at each kill.
        sleep(PAUSE * shop as u32 / PROVIDERS as u32).await;
        for sale in (shop / PROVIDERS..).take_while(|_| !self.is_closing.get()) {
            let path = format!("{prefix}-{sale}");
            match shop % PROVIDERS {
                0 => self.authorise(&path, "WALLET", sale).await?,
                // Card voids are slow. Each shop keeps its kind of sale, so that some always capture.
                1 => self.authorise(&path, "CARD", shop / PROVIDERS).await?,
                2 => self.sell_at_wechat(&path, sale).await?,
                _ => self.sell_at_alipay(&path, sale).await?,
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn authorise(&self, path: &str, method: &str, sale: usize) -> ShopResult {
        let expires = sale % 7 == 6;
        let mut body = payment(method, if expires { SHORT_EXPIRY_MS } else { EXPIRY_MS });
        (body["capture"], body["payer_token"]) = ("manual".into(), "tok_lifecycle".into());
        let first = self.send(Method::PUT, path, &body).await?;
        if expires && first["code"] == "EXPIRED" {
            return Ok(());
        }
        ensure(is_accepted(&first), path, &first)?;
        let held = self.wait(path, "AUTHORISED").await?;
        ensure(held["state"] != "PAID", path, &held)?;
        self.check_no_refund(path, 1).await?;
        sleep(2 * PAUSE).await;
        let captured = if expires { None } else { self.race(path, sale).await? };
        let end = self.wait(path, "PAID").await?;
        if end["state"] != "PAID" {
            return self.check_no_refund(path, 1).await;
        }
        let amount = captured.unwrap_or(0);
        ensure(end["amount"] == amount, path, &end)?;
        self.check_no_refund(path, amount + 1).await?;
        if sale.is_multiple_of(3) {
            self.complete(&format!("{path}/refunds/all"), &money(amount)).await?;
        }
        Ok(())
    }

    /// Sends two captures or voids at once. Returns the only amount that may now be paid.
    async fn race(&self, path: &str, sale: usize) -> ShopResult<Option<i64>> {
        let races = [
            [Some(AMOUNT), Some(AMOUNT)],
            [None, Some(600)],
            [Some(600), Some(700)],
            [None, None],
            [Some(600), None],
        ];
        let pair = races[sale % races.len()];
        let send = async |capture: Option<i64>| match capture {
            Some(amount) => {
                self.send(Method::POST, &format!("{path}/capture"), &money(amount)).await
            }
            None => self.send(Method::POST, &format!("{path}/close"), &json!({})).await,
        };
        let (first, second) = tokio::try_join!(send(pair[0]), send(pair[1]))?;
        Ok(match (is_accepted(&first), is_accepted(&second)) {
            (true, true) if pair[0] == pair[1] => pair[0],
            (true, false) => pair[0],
            (false, true) => pair[1],
            _ => None,
        })
    }

    async fn check_no_refund(&self, path: &str, amount: i64) -> ShopResult {
        let path = format!("{path}/refunds/uncaptured");
        let response = self.send(Method::PUT, &path, &money(amount)).await?;
        let codes = ["ORDER_NOT_FINAL", "NOT_PAID", "REFUND_EXCEEDS_PAID"];
        ensure(codes.iter().any(|code| response["code"] == *code), &path, &response)
    }

    async fn sell_at_wechat(&self, path: &str, sale: usize) -> ShopResult {
        let mut body = payment("QR_CODE", EXPIRY_MS);
        body["tags"] = json!({"profit_sharing": "true", "wallets": "wechatpay"});
        if self.complete(path, &body).await?["state"] != "PAID" {
            return Ok(());
        }
        let shares = [(150, "MERCHANT_ID:1900000110"), (150, "PERSONAL_OPENID:oSimPartner")];
        self.share(path, sale, shares).await
    }

    async fn sell_at_alipay(&self, path: &str, sale: usize) -> ShopResult {
        let mut body = payment("MICROPAY", EXPIRY_MS);
        (body["scene"], body["payer_token"]) = ("POS".into(), format!("28{}", now_us()).into());
        body["tags"] = json!({"profit_sharing": "true"});
        let outcome = timeout(TILL_TIMEOUT, self.complete(path, &body)).await.ok().transpose()?;
        let Some(paid) = outcome.filter(|it| it["state"] == "PAID") else { return Ok(()) };
        ensure(paid["wallet"] == "alipay", path, &paid)?;
        // The amounts are so small that Alipay's limit would not stop a second payout.
        self.share(path, sale, [(50, alipay::RECEIVER), (60, alipay::RECEIVER)]).await
    }

    async fn share(&self, path: &str, sale: usize, shares: [(i64, &str); 2]) -> ShopResult {
        let [store, person] =
            shares.map(|(amount, to)| json!({"amount": amount, "currency": "CNY", "receiver": to}));
        let [first, second, rest] =
            ["first", "second", "rest"].map(|id| format!("{path}/shares/{id}"));
        tokio::try_join!(
            self.complete(&first, &store),
            self.complete(&first, &store),
            self.complete(&second, &person),
        )?;
        let other = self.send(Method::PUT, &first, &person).await?;
        ensure(other["code"] == "IDEMPOTENCY_CONFLICT", &first, &other)?;
        let finished = self.complete(&rest, &json!({"finish": true})).await?;
        ensure(finished["state"] == "SUCCESS", &rest, &finished)?;
        if sale.is_multiple_of(3) {
            self.complete(&format!("{path}/refunds/all"), &money(AMOUNT)).await?;
        }
        Ok(())
    }

    /// Creates a payment, refund or share, and waits for its outcome.
    async fn complete(&self, path: &str, body: &Value) -> ShopResult<Value> {
        let first = self.send(Method::PUT, path, body).await?;
        ensure(is_accepted(&first), path, &first)?;
        self.wait(path, "SUCCESS").await
    }

    /// Queries until the state is this one, or final.
    async fn wait(&self, path: &str, state: &str) -> ShopResult<Value> {
        let started = Instant::now();
        loop {
            let now = self.send(Method::GET, path, &Value::Null).await?;
            ensure(is_accepted(&now), path, &now)?;
            if now["final"] == true || now["state"] == state {
                return Ok(now);
            }
            if started.elapsed() > TIMEOUT {
                return Err(Failure::new(Exit::Missed, format_args!("{path} is stuck at {now}")));
            }
            sleep(PAUSE).await;
        }
    }

    /// Retries a request until it is accepted or rejected.
    async fn send(&self, method: Method, path: &str, body: &Value) -> ShopResult<Value> {
        let (url, started) = (format!("{}/{path}", self.payments_url), Instant::now());
        let body = if body.is_null() { String::new() } else { body.to_string() };
        while started.elapsed() < TIMEOUT {
            let headers =
                vec![("Authorization", self.token.clone()), ("Prefer", "wait=1".to_owned())];
            match self.post.request((method.clone(), &url), headers, &body).await {
                None | Some((429 | 500.., _)) => sleep(PAUSE).await,
                Some((_, bytes)) => {
                    let response: Value = serde_json::from_slice(&bytes).unwrap_or_default();
                    return self.record(path, &response).map(|()| response);
                }
            }
        }
        Err(Failure::new(Exit::Missed, format_args!("{method} {path} gets no response")))
    }

    /// Records an outcome, and fails unless all final responses about the operation agree.
    fn record(&self, path: &str, response: &Value) -> ShopResult {
        if response["final"] != true {
            return Ok(());
        }
        let subject = path.trim_end_matches("/capture").trim_end_matches("/close");
        let outcome = json!([response["state"], response["amount"]]);
        let mut all = self.outcomes.borrow_mut();
        ensure(
            *all.entry(subject.to_owned()).or_insert_with(|| outcome.clone()) == outcome,
            path,
            response,
        )
    }
}
