//! Shops that retry as a response's `again` field says. After the *disaster*, the loss of all
//! sites, they *follow up* each sale with one more request, to see how the restored cluster treats
//! it.

use super::{PAUSE, now_ms};
use crate::stage::Stage;
use hyper::Method;
use loadgen_common::Failure;
use loadgen_simulators::web::client::HttpSender;
use loadgen_simulators::{acquirer, alipay, unionpay, wechatpay};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The first merchants belong to the shops.
pub(in crate::drill) const MERCHANTS: u32 = 6;
/// The merchant that has only a collection code.
pub(super) const CODE_MERCHANT: &str = "M000006";
/// Refunds are told apart by their amounts: one comes before the disaster, and one after it.
pub(super) const EARLY_REFUND: i64 = 300;
pub(super) const LATE_REFUND: i64 = 200;
const INTERVAL: Duration = Duration::from_millis(70);
/// No new sale begins while this many have no response.
const QUEUE_MAX: usize = 3 * PRODUCTS.len();
const CONNECTIONS_MAX: usize = 128;
const EXPIRY_MS: u64 = 1_800_000;
const SHORT_EXPIRY_MS: u64 = 15_000;

/// Merchant, method, scene, and the start of the payer's token.
const PRODUCTS: [(&str, &str, &str, &str); 9] = [
    ("M000001", "WALLET", "APP", "tok_"),
    ("M000001", "QR_CODE", "WEB", ""),
    ("M000001", "MICROPAY", "POS", "134567890123"),
    ("M000002", "QR_CODE", "WEB", ""),
    ("M000002", "MICROPAY", "POS", "287634438256"),
    ("M000003", "MICROPAY", "POS", "6220001234567"),
    ("M000004", "CARD", "WEB", "tok_"),
    ("M000005", "MICROPAY", "POS", "6220001234567"),
    ("M000001", "MICROPAY", "POS", "287634438256"),
];

/// What a shop does about a sale after the disaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FollowUp {
    Retry,
    /// Retries the payment after its `time_expire`.
    RetryExpired,
    Query,
    Close,
    Reverse,
    Refund,
    RetryRefund,
    /// As `RetryRefund`, but the shop is silent until operators have imported the providers' lists,
    /// so only the bill shows a loss.
    AfterImport,
}

/// A payment, and everything that was reported to its shop.
#[derive(Clone, Debug, Default)]
pub(super) struct Sale {
    pub(super) index: usize,
    pub(super) began_ms: u64,
    /// Whether the sale began after the disaster.
    pub(super) is_new: bool,
    pub(super) has_response: bool,
    pub(super) is_followed_up: bool,
    /// When it was first reported as PAID.
    pub(super) paid_ms: Option<u64>,
    /// When its first refund began, and when that was reported as successful.
    pub(super) refund_began_ms: Option<u64>,
    pub(super) refunded_ms: Option<u64>,
    pub(super) reported_unpaid: bool,
    /// Whether a close or reversal was accepted.
    pub(super) is_cancelled: bool,
    /// The distinct transaction IDs.
    pub(super) transactions: Vec<String>,
    /// For each refund amount, whether each final response reported success.
    pub(super) refunds: BTreeMap<i64, Vec<bool>>,
    /// The latest state or error code.
    pub(super) last: String,
}

impl Sale {
    fn product(&self) -> (&'static str, &'static str, &'static str, &'static str) {
        PRODUCTS[self.index % PRODUCTS.len()]
    }

    pub(super) fn merchant(&self) -> &'static str {
        self.product().0
    }

    pub(super) fn order(&self) -> String {
        format!("sale-{}", self.index)
    }

    /// Returns an amount that identifies the sale, because an acquirer never sees the order ID.
    pub(super) fn amount(&self) -> i64 {
        1_000 + self.index as i64
    }

    pub(super) fn is_by_card(&self) -> bool {
        self.product().1 == "CARD"
    }

    /// Whether its provider issues bills.
    pub(super) fn is_billed(&self) -> bool {
        matches!(self.product().1, "QR_CODE" | "MICROPAY")
    }

    /// Returns the sale's follow-up, chosen so that every product gets each kind.
    pub(super) fn follow_up(&self) -> FollowUp {
        use FollowUp::{
            AfterImport, Close, Query, Refund, Retry, RetryExpired, RetryRefund, Reverse,
        };
        let all = [
            Retry,
            RetryExpired,
            Query,
            AfterImport,
            Close,
            Reverse,
            Refund,
            RetryRefund,
            AfterImport,
        ];
        match all[(self.index % PRODUCTS.len() + self.index / PRODUCTS.len()) % all.len()] {
            _ if self.is_new => Query,
            // An offer takes minutes to expire.
            RetryExpired if self.product().1 == "QR_CODE" => Retry,
            other => other,
        }
    }

    fn request(&self, expire_ms: u64) -> Value {
        let (_, method, scene, token) = self.product();
        let mut body = json!({
            "amount": self.amount(), "currency": "CNY", "method": method, "scene": scene,
            "time_expire": expire_ms,
        });
        if !token.is_empty() {
            body["payer_token"] = format!("{token}{:06}", self.index).into();
        }
        body
    }

    fn record(&mut self, response: &Value) {
        let status = response["code"].as_str().or(response["state"].as_str()).unwrap_or_default();
        status.clone_into(&mut self.last);
        match status {
            "PAID" | "ORDER_PAID" => self.paid_ms = self.paid_ms.or(Some(now_ms())),
            "SUCCESS" => self.refunded_ms = self.refunded_ms.or(Some(now_ms())),
            "FAILED" if response["out_refund_no"].is_string() => {}
            "FAILED" | "CLOSED" | "EXPIRED" | "ORDER_NOT_FOUND" | "NOT_PAID" => {
                self.reported_unpaid = true;
            }
            _ => {}
        }
        self.transactions.extend(response["transaction_id"].as_str().map(str::to_owned));
        self.transactions.dedup();
    }
}

/// The running shops. Dropping this cancels all their requests.
pub(super) struct Shops {
    api: Rc<Api>,
    _task: JoinSet<()>,
}

struct Api {
    payments_url: String,
    token: String,
    post: HttpSender,
    connections: Semaphore,
    is_after_disaster: Cell<bool>,
    is_imported: Cell<bool>,
    sales: RefCell<Vec<Sale>>,
}

impl Shops {
    /// Assigns the accounts, and starts to sell.
    pub(super) async fn open(stage: &Stage) -> Result<Self, Failure> {
        let deployment = &stage.deployment;
        // Every account trades, because an idle one has no bill.
        for (merchant, kind, account) in [
            ("M000001", &wechatpay::KIND, 0),
            ("M000001", &alipay::KIND, 0),
            ("M000002", &alipay::KIND, 1),
            ("M000003", &unionpay::KIND, 0),
            ("M000004", &acquirer::KIND, 0),
            ("M000005", &unionpay::KIND, 1),
            (CODE_MERCHANT, &wechatpay::KIND, 1),
        ] {
            let (_, account) = deployment.accounts(kind)?.swap_remove(account);
            stage.retry_admin(1, &["account", merchant, kind.name, &account]).await?;
        }
        let token = std::fs::read_to_string(deployment.file("http.token")).map_err(|error| {
            Failure::environment(format_args!("cannot read http.token: {error}"))
        })?;
        let api = Rc::new(Api {
            payments_url: format!("http://{}/v1/payments", deployment.api_address()),
            token: format!("Bearer {}", token.trim()),
            post: HttpSender::new(Vec::new(), None)?,
            connections: Semaphore::new(CONNECTIONS_MAX),
            is_after_disaster: Cell::new(false),
            is_imported: Cell::new(false),
            sales: RefCell::default(),
        });
        let mut task = JoinSet::new();
        task.spawn_local(Rc::clone(&api).trade());
        Ok(Self { api, _task: task })
    }

    /// Starts the follow-ups, and a few new sales.
    pub(super) fn follow_up(&self) {
        self.api.is_after_disaster.set(true);
    }

    /// Starts the follow-ups that have waited for the import.
    pub(super) fn follow_up_late(&self) {
        self.api.is_imported.set(true);
    }

    pub(super) fn sales(&self) -> Vec<Sale> {
        self.api.sales.borrow().clone()
    }

    /// When the first new barcode payment was paid.
    pub(super) fn resumed_ms(&self) -> Option<u64> {
        let sales = self.api.sales.borrow();
        let new = sales.iter().filter(|it| it.is_new && it.product().1 == "MICROPAY");
        new.filter_map(|it| it.paid_ms).min()
    }
}

impl Api {
    async fn trade(self: Rc<Self>) {
        let mut tasks = JoinSet::new();
        let mut begin = |is_new| {
            let mut sales = self.sales.borrow_mut();
            let sale = Sale { index: sales.len(), began_ms: now_ms(), is_new, ..Sale::default() };
            sales.push(sale.clone());
            tasks.spawn_local(Rc::clone(&self).sell(sale));
        };
        while !self.is_after_disaster.get() {
            if self.sales.borrow().iter().filter(|it| !it.has_response).count() < QUEUE_MAX {
                begin(false);
            }
            sleep(INTERVAL).await;
        }
        (0..2 * PRODUCTS.len()).for_each(|_| begin(true));
        tasks.join_all().await;
    }

    fn sale(&self, index: usize) -> RefMut<'_, Sale> {
        RefMut::map(self.sales.borrow_mut(), |sales| &mut sales[index])
    }

    async fn sell(self: Rc<Self>, sale: Sale) {
        let (index, follow_up) = (sale.index, sale.follow_up());
        let expiry_ms =
            if follow_up == FollowUp::RetryExpired { SHORT_EXPIRY_MS } else { EXPIRY_MS };
        let expire_ms = now_ms() + expiry_ms;
        let request = sale.request(expire_ms);
        let mut response = self.send(index, Method::PUT, "", &request).await;
        self.sale(index).has_response = true;
        while response["final"] == false && !self.is_after_disaster.get() {
            sleep(PAUSE / 2).await;
            // Without retries, so that the follow-up is the new cluster's first request.
            response =
                self.try_send(index, Method::GET, "", &Value::Null).await.unwrap_or(response);
        }
        if matches!(follow_up, FollowUp::RetryRefund | FollowUp::AfterImport)
            && response["state"] == "PAID"
        {
            self.refund(index, EARLY_REFUND).await;
        }
        while !self.is_after_disaster.get() || expiry_ms == SHORT_EXPIRY_MS && now_ms() <= expire_ms
        {
            sleep(PAUSE).await;
        }
        if !self.sale(index).reported_unpaid {
            self.send_follow_up(index, follow_up, &request).await;
        }
        loop {
            let response = self.send(index, Method::GET, "", &Value::Null).await;
            self.sale(index).is_followed_up = true;
            if response["final"] != false {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    async fn send_follow_up(&self, index: usize, follow_up: FollowUp, request: &Value) {
        let is_paid = self.sale(index).paid_ms.is_some();
        match follow_up {
            FollowUp::Retry | FollowUp::RetryExpired => {
                self.send(index, Method::PUT, "", request).await;
            }
            FollowUp::Close | FollowUp::Reverse => {
                let path = if follow_up == FollowUp::Close { "/close" } else { "/reverse" };
                let response = self.send(index, Method::POST, path, &json!({})).await;
                self.sale(index).is_cancelled = response["final"].is_boolean();
            }
            FollowUp::Refund if is_paid => self.refund(index, LATE_REFUND).await,
            FollowUp::RetryRefund | FollowUp::AfterImport if is_paid => {
                self.refund(index, EARLY_REFUND).await;
            }
            _ => {}
        }
    }

    /// Repeats a refund until it is final or rejected.
    async fn refund(&self, index: usize, amount: i64) {
        let (path, body) =
            (format!("/refunds/r-{amount}"), json!({"amount": amount, "currency": "CNY"}));
        self.sale(index).refund_began_ms.get_or_insert_with(now_ms);
        loop {
            let response = self.send(index, Method::PUT, &path, &body).await;
            if response["final"] != false {
                let has_succeeded = response["state"] == "SUCCESS";
                return self.sale(index).refunds.entry(amount).or_default().push(has_succeeded);
            }
            sleep(PAUSE / 2).await;
        }
    }

    async fn send(&self, index: usize, method: Method, path: &str, body: &Value) -> Value {
        loop {
            match self.try_send(index, method.clone(), path, body).await {
                Some(response) => return response,
                None => sleep(PAUSE).await,
            }
        }
    }

    /// Sends a request once. Returns `None` if there is no response, or it calls for a retry.
    async fn try_send(
        &self,
        index: usize,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Option<Value> {
        let url = {
            let sale = self.sale(index);
            format!("{}/{}/{}{path}", self.payments_url, sale.merchant(), sale.order())
        };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let headers = vec![("Authorization", self.token.clone())];
        let _connection = self.connections.acquire().await.ok()?;
        let is_late = self.sale(index).follow_up() == FollowUp::AfterImport;
        if is_late && self.is_after_disaster.get() && !self.is_imported.get() {
            return None;
        }
        let (_, bytes) = self.post.request((method, &url), headers, &body).await?;
        let response: Value = serde_json::from_slice(&bytes).ok()?;
        self.sale(index).record(&response);
        (response["again"] != "same").then_some(response)
    }
}
