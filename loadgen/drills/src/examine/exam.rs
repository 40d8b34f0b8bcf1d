//! The switch's side of `loadgen examine`, which tests a provider's guarantees in *trials*. This
//! module builds and sends the provider's API calls, and records every ID.

use super::response::{Response, Status};
use super::target::{Call, Target};
use super::{ExamineArgs, Product};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::{Instant, sleep, timeout};

/// The pause before a request is sent again.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a test charge can be paid, milliseconds.
pub(super) const EXPIRY_MS: u64 = 600_000;

/// Why a trial did not confirm a guarantee.
#[derive(Clone, Debug)]
pub(super) enum Finding {
    /// The provider violated the guarantee.
    Broken(String),
    /// A response does not match the OpenAPI file.
    Malformed(String),
    /// The provider rejected a request with this HTTP status.
    Rejected(u16, String),
    /// The provider did not let the trial finish.
    Stuck(String),
    /// The trial is not possible with this provider and these options.
    Untested(&'static str),
}

pub(super) type TrialResult<T = ()> = Result<T, Finding>;

pub(super) struct Exam {
    pub(super) args: ExamineArgs,
    target: Target,
    token: String,
    /// The random prefix of all IDs of this examination.
    pub(super) id_prefix: String,
    count: Cell<u32>,
    /// The paths of all charges and refunds that were sent.
    sent: RefCell<BTreeSet<String>>,
    /// The newest response to a query, by path.
    pub(super) queried: RefCell<BTreeMap<String, Response>>,
}

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

impl Exam {
    pub(super) fn new(args: ExamineArgs, target: Target, token: String, id_prefix: String) -> Self {
        let (count, sent, queried) = Default::default();
        Self { args, target, token, id_prefix, count, sent, queried }
    }

    /// Returns a new ID, as long as the switch's: 29 characters for a charge, 32 for a refund.
    fn new_id(&self, suffix: &str) -> String {
        self.count.set(self.count.get() + 1);
        format!("{}{:06}{suffix}", self.id_prefix, self.count.get())
    }

    /// The path of a new charge.
    pub(super) fn new_charge(&self) -> String {
        format!("/charges/{}", self.new_id("P01"))
    }

    /// The path of a new refund of a charge.
    pub(super) fn new_refund(&self, charge: &str) -> String {
        format!("{charge}/refunds/{}", self.new_id("R00001"))
    }

    fn call(&self, method: &'static str, path: String, body: String) -> Call {
        Call { method, path, token: Some(self.token.clone()), body }
    }

    fn put(&self, path: &str, body: &Value) -> Call {
        self.sent.borrow_mut().insert(path.to_owned());
        self.call("PUT", path.to_owned(), body.to_string())
    }

    pub(super) fn charge(&self, path: &str) -> Call {
        self.charge_with(path, &[])
    }

    /// A charge with other values in some fields.
    pub(super) fn charge_with(&self, path: &str, changes: &[(&str, u64)]) -> Call {
        self.put(path, &self.charge_body(path, changes))
    }

    pub(super) fn authorisation(&self, path: &str, expiry_ms: u64) -> Call {
        let mut body = self.charge_body(path, &[("time_expire", now_ms() + expiry_ms)]);
        body["product"] = "authorise".into();
        self.put(path, &body)
    }

    pub(super) fn capture(&self, charge: &str, amount: u64) -> Call {
        let body = json!({"amount": amount, "currency": self.args.currency});
        self.call("PUT", format!("{charge}/capture"), body.to_string())
    }

    fn charge_body(&self, path: &str, changes: &[(&str, u64)]) -> Value {
        let args = &self.args;
        let (product, method, scene) = match args.product {
            Product::Charge => ("charge", "MICROPAY", "POS"),
            Product::Order => ("order", "QR_CODE", "WEB"),
        };
        let mut body = json!({
            "product": product, "amount": args.amount, "currency": args.currency,
            "method": args.method.as_deref().unwrap_or(method), "scene": scene,
            "time_expire": now_ms() + EXPIRY_MS, "sent_at": now_ms(), "mch_id": args.mch_id,
            "out_trade_no": path.rsplit('/').next(), "tags": {"subject": "examination 检查"},
        });
        let usual = (args.product == Product::Charge).then_some("examination");
        if let Some(payer_token) = args.payer_token.as_deref().or(usual) {
            body["payer_token"] = payer_token.into();
        }
        for (field, value) in changes {
            body[field] = (*value).into();
        }
        body
    }

    pub(super) fn refund(&self, path: &str, amount: u64) -> Call {
        self.put(path, &json!({"amount": amount, "currency": self.args.currency}))
    }

    pub(super) fn reversal(&self, charge: &str) -> Call {
        self.call("POST", format!("{charge}/reverse"), "{}".into())
    }

    pub(super) fn get(&self, path: &str) -> Call {
        self.call("GET", path.to_owned(), String::new())
    }

    /// Sends a request once. Returns `Stuck` if the response is missing or inconclusive.
    pub(super) async fn send_once(&self, call: &Call) -> TrialResult<Response> {
        let describe =
            |what: &dyn std::fmt::Display| format!("{} {}: {what}", call.method, call.path);
        let result = timeout(self.args.patience(), self.target.exchange(call)).await;
        let result = result.map_err(|_| Finding::Stuck(describe(&"no response")))?;
        let (status, body) = result.map_err(|error| Finding::Stuck(describe(&error)))?;
        let http = || describe(&format_args!("HTTP status {status}"));
        match status {
            200 => match Response::read(&call.path, &body) {
                Ok(response) if response.status == Status::Unavailable => {
                    Err(Finding::Stuck(describe(&response)))
                }
                read => read.map_err(|fault| Finding::Malformed(describe(&fault))),
            },
            408 | 429 | 500.. => Err(Finding::Stuck(http())),
            _ => Err(Finding::Rejected(status, http())),
        }
    }

    /// Repeats a request while the provider is busy.
    pub(super) async fn send(&self, call: &Call) -> TrialResult<Response> {
        let until = Instant::now() + self.args.patience();
        loop {
            match self.send_once(call).await {
                Err(Finding::Stuck(_)) if Instant::now() < until => sleep(PAUSE).await,
                result => return result,
            }
        }
    }

    /// Sends a request that must start nothing. Returns `None` if an HTTP status rejects it.
    pub(super) async fn attempt(&self, call: &Call) -> TrialResult<Option<Response>> {
        match self.send(call).await {
            Err(Finding::Rejected(..)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Sends requests concurrently, each on its own connection.
    pub(super) async fn send_all(self: &Rc<Self>, calls: Vec<Call>) -> TrialResult<Vec<Response>> {
        let start = |call: Call| {
            let exam = Rc::clone(self);
            spawn_local(async move { exam.send(&call).await })
        };
        let mut responses = Vec::new();
        for task in calls.into_iter().map(start).collect::<Vec<_>>() {
            responses
                .push(task.await.unwrap_or_else(|error| Err(Finding::Stuck(error.to_string()))));
        }
        // The provider may reject a request that collides with another.
        responses
            .into_iter()
            .filter(|result| !matches!(result, Err(Finding::Rejected(..))))
            .collect()
    }

    /// Sends a request and disconnects, so that its response is lost.
    pub(super) async fn send_and_hang_up(&self, call: &Call) -> TrialResult {
        let sent = timeout(self.args.patience(), self.target.hang_up(call)).await;
        let sent = sent.unwrap_or_else(|elapsed| Err(elapsed.into()));
        sent.map_err(|error| Finding::Stuck(format!("{} {}: {error}", call.method, call.path)))
    }

    pub(super) async fn query(&self, path: &str) -> TrialResult<Response> {
        let response = self.send(&self.get(path)).await?;
        self.queried.borrow_mut().insert(path.to_owned(), response.clone());
        Ok(response)
    }

    /// Queries until the status is no longer `status`, or `--patience` has passed.
    pub(super) async fn query_while(&self, path: &str, status: Status) -> TrialResult<Response> {
        let until = Instant::now() + self.args.patience();
        loop {
            let response = self.query(path).await?;
            if response.status != status || Instant::now() >= until {
                return Ok(response);
            }
            sleep(PAUSE).await;
        }
    }

    /// Lets the payer act on an offer. Only a query tells whether that paid.
    pub(super) async fn pay(&self, offered: &Response) -> TrialResult {
        let payer = self.args.payer.as_ref().ok_or(Finding::Untested("it needs --payer"))?;
        let Some(offer) = &offered.offer else {
            return Err(Finding::Malformed("the response to an order has no offer".into()));
        };
        let mut command = Command::new("sh");
        command.args(["-c", payer, "payer", &offer.data]).stdout(Stdio::null());
        let ran = spawn_blocking(move || command.status()).await;
        let ran = ran.unwrap_or_else(|error| Err(error.into()));
        ran.map(drop).map_err(|error| Finding::Stuck(format!("--payer: {error}")))
    }

    /// The paths of the charges that were sent.
    pub(super) fn charges(&self) -> Vec<String> {
        self.sent.borrow().iter().filter(|path| !path.contains("/refunds/")).cloned().collect()
    }

    /// Reverses or refunds a test charge. Returns whether no money remains charged.
    pub(super) async fn undo(&self, charge: &str) -> TrialResult<bool> {
        let mut state = self.query(charge).await?;
        if matches!(state.status, Status::Pending | Status::Authorised) && !self.args.irreversible {
            state = self.send(&self.reversal(charge)).await?;
        }
        if state.status != Status::Success {
            return Ok(!state.is_live());
        }
        let (mut left, prefix) = (state.amount.unwrap_or_default(), format!("{charge}/"));
        let sent = self.sent.borrow().clone();
        for refund in sent.iter().filter(|path| path.starts_with(&prefix)) {
            let response = self.query_while(refund, Status::Pending).await?;
            if response.status == Status::Success {
                left = left.saturating_sub(response.amount.unwrap_or_default());
            }
        }
        if left == 0 {
            return Ok(true);
        }
        let refund = self.new_refund(charge);
        self.send(&self.refund(&refund, left)).await?;
        Ok(self.query_while(&refund, Status::Pending).await?.status == Status::Success)
    }
}
