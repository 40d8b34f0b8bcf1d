//! The switch's part in an examination: the five calls, and a note of every number that was sent.

use super::answer::{Answer, Status};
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
pub(super) const LIFE_MS: u64 = 600_000;

/// Why a trial did not show that a promise is kept.
#[derive(Clone, Debug)]
pub(super) enum Finding {
    /// The service broke the promise.
    Broken(String),
    /// An answer is not as the OpenAPI file says.
    Malformed(String),
    /// The service refused a request with this HTTP status.
    Refused(u16, String),
    /// The service did not let the trial come to its end.
    Stuck(String),
    /// The trial is not possible with this service and these options.
    Unseen(&'static str),
}

pub(super) type Found<T = ()> = Result<T, Finding>;

pub(super) struct Exam {
    pub(super) args: ExamineArgs,
    target: Target,
    token: String,
    /// The random beginning of all numbers of this examination.
    pub(super) run: String,
    count: Cell<u32>,
    /// The paths of all charges and refunds that were sent.
    sent: RefCell<BTreeSet<String>>,
    /// The newest answer to a query, by path.
    pub(super) told: RefCell<BTreeMap<String, Answer>>,
}

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

impl Exam {
    pub(super) fn new(args: ExamineArgs, target: Target, token: String, run: String) -> Self {
        let (count, sent, told) = Default::default();
        Self { args, target, token, run, count, sent, told }
    }

    /// A new number, as long as the switch's: 29 characters for a charge, 32 for a refund.
    fn number(&self, end: &str) -> String {
        self.count.set(self.count.get() + 1);
        format!("{}{:06}{end}", self.run, self.count.get())
    }

    /// The path of a new charge.
    pub(super) fn new_charge(&self) -> String {
        format!("/charges/{}", self.number("P01"))
    }

    /// The path of a new refund of a charge.
    pub(super) fn new_refund(&self, charge: &str) -> String {
        format!("{charge}/refunds/{}", self.number("R00001"))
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

    pub(super) fn authorisation(&self, path: &str, life_ms: u64) -> Call {
        let mut body = self.charge_body(path, &[("time_expire", now_ms() + life_ms)]);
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
            "time_expire": now_ms() + LIFE_MS, "sent_at": now_ms(), "mch_id": args.mch_id,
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

    /// Sends a request once. `Stuck`: the answer settles nothing.
    pub(super) async fn once(&self, call: &Call) -> Found<Answer> {
        let said = |what: &dyn std::fmt::Display| format!("{} {}: {what}", call.method, call.path);
        let heard = timeout(self.args.patience(), self.target.exchange(call)).await;
        let heard = heard.map_err(|_| Finding::Stuck(said(&"no response")))?;
        let (status, body) = heard.map_err(|error| Finding::Stuck(said(&error)))?;
        let http = || said(&format_args!("HTTP status {status}"));
        match status {
            200 => match Answer::read(&call.path, &body) {
                Ok(answer) if answer.status == Status::Unavailable => {
                    Err(Finding::Stuck(said(&answer)))
                }
                read => read.map_err(|fault| Finding::Malformed(said(&fault))),
            },
            408 | 429 | 500.. => Err(Finding::Stuck(http())),
            _ => Err(Finding::Refused(status, http())),
        }
    }

    /// Repeats a request while the service is busy.
    pub(super) async fn send(&self, call: &Call) -> Found<Answer> {
        let until = Instant::now() + self.args.patience();
        loop {
            match self.once(call).await {
                Err(Finding::Stuck(_)) if Instant::now() < until => sleep(PAUSE).await,
                heard => return heard,
            }
        }
    }

    /// Sends a request that must start nothing. The service may also refuse it by an HTTP status.
    pub(super) async fn attempt(&self, call: &Call) -> Found<Option<Answer>> {
        match self.send(call).await {
            Err(Finding::Refused(..)) => Ok(None),
            heard => heard.map(Some),
        }
    }

    /// Sends requests at the same moment, each on its own connection.
    pub(super) async fn together(self: &Rc<Self>, calls: Vec<Call>) -> Found<Vec<Answer>> {
        let start = |call: Call| {
            let exam = Rc::clone(self);
            spawn_local(async move { exam.send(&call).await })
        };
        let mut answers = Vec::new();
        for task in calls.into_iter().map(start).collect::<Vec<_>>() {
            answers.push(task.await.unwrap_or_else(|error| Err(Finding::Stuck(error.to_string()))));
        }
        // The service may refuse a request that collides with another.
        answers.into_iter().filter(|heard| !matches!(heard, Err(Finding::Refused(..)))).collect()
    }

    /// Sends a request whose answer is lost.
    pub(super) async fn lose(&self, call: &Call) -> Found {
        let sent = timeout(self.args.patience(), self.target.hang_up(call)).await;
        let sent = sent.unwrap_or_else(|elapsed| Err(elapsed.into()));
        sent.map_err(|error| Finding::Stuck(format!("{} {}: {error}", call.method, call.path)))
    }

    pub(super) async fn query(&self, path: &str) -> Found<Answer> {
        let answer = self.send(&self.get(path)).await?;
        self.told.borrow_mut().insert(path.to_owned(), answer.clone());
        Ok(answer)
    }

    /// Queries until the state is not `status` any more, or patience ends.
    pub(super) async fn query_past(&self, path: &str, status: Status) -> Found<Answer> {
        let until = Instant::now() + self.args.patience();
        loop {
            let answer = self.query(path).await?;
            if answer.status != status || Instant::now() >= until {
                return Ok(answer);
            }
            sleep(PAUSE).await;
        }
    }

    /// Lets the payer act on an offer. Only a query tells whether that paid.
    pub(super) async fn pay(&self, offered: &Answer) -> Found {
        let payer = self.args.payer.as_ref().ok_or(Finding::Unseen("it needs --payer"))?;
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

    /// Ends a test charge without money, and says whether that worked.
    pub(super) async fn give_back(&self, charge: &str) -> Found<bool> {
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
            let answer = self.query_past(refund, Status::Pending).await?;
            if answer.status == Status::Success {
                left = left.saturating_sub(answer.amount.unwrap_or_default());
            }
        }
        if left == 0 {
            return Ok(true);
        }
        let refund = self.new_refund(charge);
        self.send(&self.refund(&refund, left)).await?;
        Ok(self.query_past(&refund, Status::Pending).await?.status == Status::Success)
    }
}
