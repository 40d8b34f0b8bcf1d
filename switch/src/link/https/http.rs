//! The link to a payment service. Its own thread serves the connections, and leaves all signing and
//! verifying to the [`Pool`].
//!
//! A task for each allowed connection runs one request at a time, which the [`Queue`] chooses. A
//! request that waits too long is dropped and counts as not sent. The guarantee that a replaced
//! leader stops sending depends on this.
//!
//! An account takes no new charge until the service has given a verified answer under its keys. So
//! a wrong key, merchant number or clock is detected before it affects a payer.

use super::addresses::Addresses;
use super::connection::Answer;
use super::connections::Connections;
use super::grants;
use super::keyring::Keyring;
use super::meter::Meter;
use super::pool::Pool;
use super::queue::{Job, Queue};
use super::sources::Configured;
use super::transport::Sent;
use crate::channel::{
    AccountCall, Adapter, Call, Callback, HostTime, ProviderCall, ProviderReply, Remark, Unsent,
    Unverified,
};
use crate::clock;
use crate::config::{Access, Proxy};
use crate::engine::capacity::{LinkReport, Throttling};
use crate::engine::input::{Evidence, Obstacle, Operation, OperationId};
use crate::engine::output::{Priority, ProviderRequest, Send};
use crate::engine::payer::PayerDetails;
use crate::engine::{KeyVerdicts, LinkHealth, signer};
use crate::link::health::REPORT_EVERY;
use crate::link::send_by::SendBy;
use crate::metrics::service::{CALLBACK_REMARK, KeptRemark, ServiceState};
use crate::secret::Kek;
use hyper::body::Bytes;
use protocol::channel::{ChannelStatus, kind};
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::{error, info, warn};

/// A link's settings.
pub struct Settings {
    /// The channel's name, for messages.
    pub name: String,
    /// Where the service is reached, in order of preference; never empty.
    pub access: Vec<Access>,
    /// The proxy that connections go through.
    pub proxy: Option<Proxy>,
    /// Parallel connections.
    pub connections: u16,
    /// How long an answer is waited for.
    pub reply_timeout: Duration,
    /// A response that takes longer counts against its address.
    pub overdue: Duration,
    /// How long sent data may stay unacknowledged by the service.
    pub write_timeout: Duration,
    /// The TLS settings that authenticate the service.
    pub tls: Arc<rustls::ClientConfig>,
    /// Where the link keeps what operators may ask.
    pub state: Arc<ServiceState>,
    /// Unwraps sellers' authorisations.
    pub kek: Arc<Kek>,
}

/// A report from the link to the switch.
pub enum LinkEvent {
    /// The outcome of a request.
    Evidence(OperationId, Evidence),
    /// The service's verdicts on the keys: sent once all were tried, and on every change.
    Verdicts(Arc<KeyVerdicts>),
    /// The service refuses the keys of a reload.
    KeysRefused,
    /// Whether the service answers at all.
    Reached(bool),
    /// Whether probes fail too.
    Health(LinkHealth),
    /// How many charges the link or an account can take.
    Capacity(LinkReport),
    /// Whether the service's answers fail verification only because of their timestamps.
    ClockOff(bool),
}

/// The switch's end of a link.
#[derive(Clone)]
pub struct HttpLink {
    orders: mpsc::UnboundedSender<Order>,
    state: Arc<ServiceState>,
}

enum Order {
    Request(Box<Job>),
    Replace(Configured),
    Account(String, AccountCall, oneshot::Sender<Option<Result<String, String>>>),
    Notice(Answer, oneshot::Sender<Result<Callback, Unverified>>),
}

/// Consecutive stale answers that indicate clock skew. A single one may be a replay.
const STALE_MAX: u32 = 3;
/// Anybody can send callbacks, so only this many may wait for the pool.
const CALLBACKS_MAX: usize = 256;
/// If a request that has queued for longer runs out of time, its channel is not at fault.
const QUEUED_MAX: Duration = Duration::from_millis(100);

/// Starts the link's thread, which ends with the process.
///
/// # Errors
/// The system cannot create the runtime or the thread.
pub fn start(
    settings: Settings,
    keys: impl Into<Configured>,
    news: mpsc::UnboundedSender<LinkEvent>,
) -> std::io::Result<HttpLink> {
    start_on(Pool::shared()?, settings, keys.into(), news)
}

pub(super) fn start_on(
    pool: Arc<Pool>,
    settings: Settings,
    keys: Configured,
    news: mpsc::UnboundedSender<LinkEvent>,
) -> std::io::Result<HttpLink> {
    let (orders, taken) = mpsc::unbounded_channel();
    let state = Arc::clone(&settings.state);
    let mut keyring = Keyring::new(&settings.name, keys, Instant::now());
    let adapter = keyring.publish(&state).adapter;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .thread_name("link-helper")
        .enable_all()
        .build()?;
    std::thread::Builder::new().name(format!("link-{}", settings.name)).spawn(move || {
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, Link::new(pool, settings, adapter, news).run(keyring, taken));
    })?;
    Ok(HttpLink { orders, state })
}

impl HttpLink {
    /// Queues a request, which is written before `until` or never. Returns `false` if the
    /// link has stopped.
    pub fn send(&self, send: &Send, until: SendBy) -> bool {
        let job = Job::new(send.clone(), until);
        self.orders.send(Order::Request(Box::new(job))).is_ok()
    }

    /// Uses other keys, once the service has confirmed them.
    pub fn replace(&self, keys: impl Into<Configured>) {
        // A stopped link needs no keys.
        drop(self.orders.send(Order::Replace(keys.into())));
    }

    /// The adapter with the keys in use.
    pub fn adapter(&self) -> Arc<dyn Adapter> {
        self.state.adapter().expect("a link publishes its keys before it starts")
    }

    /// Sends an operator's request about an account. `None`: the link has no keys for it.
    pub async fn call_account(
        &self,
        account: &str,
        call: AccountCall,
    ) -> Option<Result<String, String>> {
        let (tell, told) = oneshot::channel();
        self.orders.send(Order::Account(account.into(), call, tell)).ok()?;
        told.await.ok()?
    }

    /// What operators can learn about the link.
    pub fn state(&self) -> &ServiceState {
        &self.state
    }

    /// Notes for operators that a verified callback has reported a payment as paid.
    pub fn keep_callback(&self, mch_id: MchId, out_trade_no: OutTradeNo) {
        let (at_ms, text) = (host_time().0, CALLBACK_REMARK.to_owned());
        self.state.keep(KeptRemark { mch_id, out_trade_no, at_ms, text }, false);
    }

    /// Verifies and reads a notice with the current keys. `None` if the link has stopped.
    pub async fn hear(
        &self,
        headers: Vec<(String, String)>,
        body: Bytes,
    ) -> Option<Result<Callback, Unverified>> {
        let (tell, told) = oneshot::channel();
        let notice = Answer { status: 200, headers, body };
        self.orders.send(Order::Notice(notice, tell)).ok()?;
        told.await.ok()
    }
}

pub(super) struct Link {
    pub(super) settings: Settings,
    pub(super) service: RefCell<Arc<dyn Adapter>>,
    news: mpsc::UnboundedSender<LinkEvent>,
    pub(super) queue: Queue,
    pub(super) connections: Vec<RefCell<Connections>>,
    pub(super) pool: Arc<Pool>,
    /// Accounts whose keys the service has confirmed.
    pub(super) proven: RefCell<BTreeSet<ShortText>>,
    /// Those of them whose keys an answer has put in doubt, and the signal that there are some.
    pub(super) suspects: RefCell<BTreeSet<ShortText>>,
    pub(super) suspected: Notify,
    /// Working accounts with pending keys, and when their requests were last held back for those.
    pub(super) rotating: RefCell<BTreeMap<ShortText, Option<Instant>>>,
    pub(super) keys_changed: Notify,
    /// Signals that a callback was signed by an unknown key.
    pub(super) unknown_key: Notify,
    pub(super) addresses: RefCell<Addresses>,
    pub(super) address_moved: Notify,
    is_down: Cell<bool>,
    meter: RefCell<Meter>,
    throttling: RefCell<Throttling>,
    /// Stale answers since the last verified one.
    stale: Cell<u32>,
    callbacks: Semaphore,
}

impl Link {
    fn new(
        pool: Arc<Pool>,
        settings: Settings,
        adapter: Arc<dyn Adapter>,
        news: mpsc::UnboundedSender<LinkEvent>,
    ) -> Rc<Self> {
        settings.state.signing_speed.get_or_init(|| Arc::clone(&pool.per_second));
        Rc::new(Self {
            meter: RefCell::new(Meter::new(settings.connections, settings.reply_timeout)),
            throttling: RefCell::default(),
            addresses: RefCell::new(Addresses::new(settings.access.len())),
            queue: Queue::new(settings.connections, settings.reply_timeout),
            connections: settings.access.iter().map(|_| RefCell::default()).collect(),
            settings,
            service: RefCell::new(adapter),
            news,
            pool,
            proven: RefCell::default(),
            suspects: RefCell::default(),
            suspected: Notify::new(),
            rotating: RefCell::default(),
            keys_changed: Notify::new(),
            unknown_key: Notify::new(),
            address_moved: Notify::new(),
            is_down: Cell::new(false),
            stale: Cell::new(0),
            callbacks: Semaphore::new(CALLBACKS_MAX),
        })
    }

    async fn run(self: Rc<Self>, keyring: Keyring, mut orders: mpsc::UnboundedReceiver<Order>) {
        let (fresh, replacements) = mpsc::unbounded_channel();
        tokio::task::spawn_local(Rc::clone(&self).keep_keys(keyring, replacements));
        tokio::task::spawn_local(Rc::clone(&self).watch_addresses());
        tokio::task::spawn_local(Rc::clone(&self).seek_faster_address());
        tokio::task::spawn_local(Rc::clone(&self).probe_when_idle());
        tokio::task::spawn_local(Rc::clone(&self).watch_health());
        let link = Rc::clone(&self);
        tokio::task::spawn_local(async move { link.queue.sweep(|job| link.give_up(job)).await });
        let mut tasks = 0;
        while let Some(order) = orders.recv().await {
            match order {
                Order::Request(job) => {
                    self.settings.state.charges.add(job.is_charge().into());
                    self.queue.push(*job);
                    if tasks < self.queue.connections_wanted() {
                        tasks += 1;
                        tokio::task::spawn_local(Rc::clone(&self).work());
                    }
                }
                // The key task runs as long as the link does.
                Order::Replace(keys) => drop(fresh.send(keys)),
                Order::Account(account, call, tell) => {
                    let link = Rc::clone(&self);
                    tokio::task::spawn_local(async move {
                        drop(tell.send(link.call_account(&account, call).await));
                    });
                }
                Order::Notice(notice, mut tell) => {
                    let link = Rc::clone(&self);
                    tokio::task::spawn_local(async move {
                        // The caller may stop waiting.
                        tokio::select! {
                            read = link.hear(notice) => drop(tell.send(read)),
                            () = tell.closed() => {}
                        }
                    });
                }
            }
        }
    }

    /// The adapter with the keys in use.
    pub(super) fn adapter(&self) -> Arc<dyn Adapter> {
        Arc::clone(&self.service.borrow())
    }

    pub(super) fn report_health(&self, is_down: bool) {
        if self.is_down.replace(is_down) != is_down {
            self.tell(LinkEvent::Health(LinkHealth { is_down, is_silent: false }));
        }
    }

    async fn watch_health(self: Rc<Self>) {
        let mut reported = None;
        loop {
            let capacity = self.meter.borrow_mut().capacity(self.queue.busy(), clock::mono_us());
            if reported.replace(capacity) != Some(capacity) {
                self.tell(LinkEvent::Capacity(LinkReport::Capacity(capacity)));
            }
            self.throttling.borrow_mut().forget_old(clock::mono_us());
            self.connections.iter().for_each(|it| it.borrow_mut().close_expired());
            tokio::time::sleep(REPORT_EVERY).await;
            self.report_health(self.addresses.borrow().is_down());
        }
    }

    async fn hear(&self, notice: Answer) -> Result<Callback, Unverified> {
        let _permit = self.callbacks.acquire().await;
        let adapter = self.adapter();
        let verify = move || notice.heard(|heard| adapter.callback(heard, host_time()));
        let read = self.pool.run_callback(verify).await;
        if let Err(why) = read {
            self.settings.state.refused_notice(why);
        }
        if read == Err(Unverified::UnknownKey) {
            self.unknown_key.notify_one();
        }
        read
    }

    pub(super) fn tell(&self, news: LinkEvent) {
        // The receiver is gone only when the process is ending.
        drop(self.news.send(news));
    }

    /// Reports a request whose time in the queue is over.
    fn give_up(&self, job: &Job) {
        self.settings.state.charges.sub(job.is_charge().into());
        self.tell(LinkEvent::Evidence(job.send.operation, job.too_late()));
    }

    async fn work(self: Rc<Self>) {
        loop {
            let arrived = self.queue.arrived();
            let open_max = self.meter.borrow().open_max(clock::mono_us());
            let Some(job) = self.queue.pop(open_max) else {
                arrived.await;
                continue;
            };
            let request =
                self.meter.borrow_mut().begin(job.is_charge(), job.age(), clock::mono_us());
            let evidence = self.carry_out(&job).await;
            let was_signed = job.charged_us.get().is_some();
            self.meter.borrow_mut().end(request, was_signed, job.outcome.get(), clock::mono_us());
            self.settings.state.charges.sub(job.is_charge().into());
            if let Some(evidence) = evidence {
                self.tell(LinkEvent::Evidence(job.send.operation, evidence));
            }
        }
    }

    /// Runs a request and returns the evidence; `None` if there is none and none will come.
    async fn carry_out(self: &Rc<Self>, job: &Job) -> Option<Evidence> {
        let Some(asked) = asked(&job.send) else { return Some(Evidence::NotSent) };
        let signer = signer(asked.account);
        self.await_rotation(signer, job.sign_by).await;
        if job.is_charge() && !self.proven.borrow().contains(&signer) {
            return Some(Evidence::NotSent);
        }
        let (adapter, nonce) = (self.adapter(), nonce()?);
        let Some(signed) = self.sign(&adapter, job, nonce).await else {
            return Some(job.too_late());
        };
        let (request, completed) = match signed {
            Ok(Call::Send(request)) if !asked.lacks_channel_ref() => (request, None),
            Ok(Call::SendAs(request, certificate)) => {
                let queued = job.age();
                let sent = self.send_as((signer, &certificate), &request, job.until).await;
                job.outcome.set(sent.outcome(job.age().saturating_sub(queued)));
                return self.certified_evidence(sent, adapter, job, nonce).await;
            }
            Ok(Call::Send(fallback) | Call::QueryFirst(fallback)) => {
                match self.with_charge_id(job, fallback, nonce).await {
                    Some(found) => found,
                    None => return Some(super::charge_id::postponed(&asked)),
                }
            }
            // It says nothing about the service's health.
            Ok(Call::Reply(reply)) => return Some(reply.evidence(&asked)),
            // The worker raises the alarm.
            Err(Unsent::NoKeys) => return Some(Evidence::NotSent),
            Err(unsent) => {
                let (name, account) = (&self.settings.name, asked.account);
                warn!("channel {name}: a request for {account} was not sent: {unsent}");
                return Some(Evidence::NotSent);
            }
        };
        self.meter_charge(job);
        let queued = job.age();
        let sent = self.send(&request, job).await;
        let took = job.age().saturating_sub(queued);
        job.outcome.set(sent.outcome(took));
        match sent {
            Sent::Answered(answer, at) => {
                let status = answer.status;
                let (reply, remark) =
                    self.verify(adapter, completed.as_ref().unwrap_or(job), answer, nonce).await?;
                let detail = self.weigh(job, &reply, (status, at, took), signer);
                self.keep_remark(remark, &reply, &asked, status);
                self.heed(&reply, &asked);
                if let Some(total) = reply.refunded_total {
                    // First, so that it replaces an older total that waits for this refund.
                    let total =
                        Evidence::RefundedTotal { charge_no: asked.request.charge_no, total };
                    self.tell(LinkEvent::Evidence(job.send.operation, total));
                }
                Some(match job.is_throttled(&reply) {
                    true => Evidence::Throttled { by_provider: true },
                    false => ProviderReply { detail, ..reply }.evidence(&asked),
                })
            }
            Sent::Never if queued > QUEUED_MAX && job.until.has_passed() => {
                Some(Obstacle::Busy.evidence(job.send.operation))
            }
            Sent::Never => Some(Obstacle::Connection.evidence(job.send.operation)),
            Sent::Lost => Some(Evidence::Lost),
            Sent::Silence => None,
        }
    }

    /// The evidence of a [`Call::SendAs`]. It does not affect the health of address or channel.
    async fn certified_evidence(
        &self,
        sent: Sent,
        adapter: Arc<dyn Adapter>,
        job: &Job,
        nonce: [u8; 16],
    ) -> Option<Evidence> {
        let answer = match sent {
            Sent::Answered(answer, _) => answer,
            Sent::Never => return Some(Evidence::NotSent),
            Sent::Lost => return Some(Evidence::Lost),
            Sent::Silence => return None,
        };
        let (asked, status) = (asked(&job.send)?, answer.status);
        let (reply, remark) = self.verify(adapter, job, answer, nonce).await?;
        if reply.keys_rejected || reply.unverified.is_some() && !reply.throttled {
            self.suspect(signer(asked.account));
        }
        self.keep_remark(remark, &reply, &asked, status);
        self.heed(&reply, &asked);
        Some(reply.evidence(&asked))
    }

    /// Counts a charge that is about to leave.
    fn meter_charge(&self, job: &Job) {
        let Some(request) = job.send.provider.as_ref().filter(|_| job.is_charge()) else { return };
        let now_us = clock::mono_us();
        job.charged_us.set(Some(now_us));
        self.throttling.borrow_mut().sent(&request.account, now_us);
    }

    /// Reports a throttled charge. Queries and refunds have other quotas.
    fn report_throttling(&self, job: &Job) {
        if let Some((request, sent_us)) = job.send.provider.as_ref().zip(job.charged_us.get())
            && let Some(it) =
                self.throttling.borrow_mut().throttled(&request.account, sent_us, clock::mono_us())
        {
            self.tell(LinkEvent::Capacity(LinkReport::Throttled(it)));
        }
    }

    /// Has a request written and signed. Returns `None` at its deadline, however busy the pool is.
    pub(super) async fn sign(
        &self,
        adapter: &Arc<dyn Adapter>,
        job: &Job,
        nonce: [u8; 16],
    ) -> Option<Result<Call, Unsent>> {
        if job.sign_by.has_passed() {
            return None;
        }
        let (adapter, send) = (Arc::clone(adapter), job.send.clone());
        let (kek, waiting) = (Arc::clone(&self.settings.kek), &self.settings.state.signing);
        let counted = u64::from(send.priority != Priority::Bulk);
        waiting.add(counted);
        let signed = self.pool.sign(send.priority, job.sign_by, move || {
            let asked = asked(&send)?;
            Some(match &send.provider.as_ref()?.grant {
                Some(wrapped) => grants::sign(&kek, &*adapter, asked, wrapped, &nonce),
                None => adapter.request(&asked, host_time(), &nonce),
            })
        });
        let signed = timeout_at(job.until.timer(), signed).await;
        waiting.sub(counted);
        signed.ok()??
    }

    /// Has an answer verified and read.
    pub(super) async fn verify(
        &self,
        adapter: Arc<dyn Adapter>,
        job: &Job,
        answer: Answer,
        nonce: [u8; 16],
    ) -> Option<(ProviderReply, Remark)> {
        let (send, now) = (job.send.clone(), host_time());
        let read = move || {
            let asked = asked(&send)?;
            Some(answer.heard(|it| (adapter.response(&asked, it, now, &nonce), adapter.remark(it))))
        };
        self.pool.run_first(read).await
    }

    /// Has an account's keys confirmed again, which also fetches the provider's new ones.
    pub(super) fn suspect(&self, signer: ShortText) {
        if self.suspects.borrow_mut().insert(signer) {
            self.suspected.notify_one();
        }
    }

    /// Counts an answer, of this status and address, for or against address and keys. Returns the
    /// `detail` for the engine, which keeps the health of the channel.
    fn weigh(
        &self,
        job: &Job,
        reply: &ProviderReply,
        (status, at, took): (u16, usize, Duration),
        signer: ShortText,
    ) -> u16 {
        let doubts_keys = reply.keys_rejected
            || matches!(reply.unverified, Some(Unverified::UnknownKey | Unverified::Forged));
        if doubts_keys {
            self.suspect(signer);
        }
        if reply.keys_rejected {
            self.hold_for_rotation(signer);
        }
        // Another address would not help against these.
        let is_our_fault =
            doubts_keys || reply.throttled || reply.unverified == Some(Unverified::Clock);
        // WeChat Pay declines some payments under status 500.
        let has_erred = status >= 500 && reply.status != ChannelStatus::Declined;
        match has_erred || reply.failed && !is_our_fault {
            true => self.judge(at, Err(&format!("the request failed with HTTP status {status}"))),
            false if took > self.settings.overdue => self.responded_late(at),
            false => self.judge(at, Ok(())),
        }
        if reply.throttled {
            self.report_throttling(job);
        }
        let has_failed = (has_erred || reply.failed) && !reply.throttled;
        match job.send.operation.operation {
            Operation::Charge if self.blames_account(reply) => Evidence::ACCOUNT_BLAMED,
            _ if reply.status != ChannelStatus::Unavailable => reply.detail,
            Operation::Charge if reply.keys_rejected => Evidence::ACCOUNT_BLAMED,
            Operation::Charge | Operation::Query if has_failed => Evidence::PROVIDER_ERROR,
            Operation::Charge | Operation::Query if reply.throttled => Evidence::THROTTLED,
            _ => reply.detail,
        }
    }

    fn blames_account(&self, reply: &ProviderReply) -> bool {
        (reply.status == ChannelStatus::Declined || reply.unverified.is_some())
            && self.adapter().blames_account(reply.channel_ref.as_str())
    }

    /// Keeps the service's own words for `admin explain`. Errors of requests that move money are
    /// logged too, which outlives a restart.
    fn keep_remark(
        &self,
        mut remark: Remark,
        reply: &ProviderReply,
        asked: &ProviderCall<'_>,
        status: u16,
    ) {
        // A service may quote what it refuses.
        if let Some(payer) = asked.payer.filter(|payer| !payer.payer_token.is_empty()) {
            remark.message = remark.message.replace(payer.payer_token, "(payer)");
        }
        let (call, moves_money) = match asked.id.operation {
            _ if asked.request.kind == kind::AUTHORISE => ("authorisation", true),
            _ if asked.request.kind == kind::CAPTURE => ("capture", true),
            _ if asked.request.kind == kind::QUERY_CAPTURE => ("capture query", false),
            _ if matches!(asked.request.kind, kind::SHARE | kind::FINISH) => ("share", true),
            _ if matches!(asked.request.kind, kind::QUERY_SHARE | kind::QUERY_FINISH) => {
                ("share query", false)
            }
            Operation::Charge => ("charge", true),
            Operation::Query => ("query", false),
            Operation::Reverse => ("reversal", true),
            Operation::Refund => ("refund", true),
            Operation::QueryRefund => ("refund query", false),
        };
        let (mch_id, out_trade_no) = (asked.mch_id, asked.out_trade_no);
        let problem = match reply.bad_field {
            Some(field) => format!("; the field `{field}` is missing or invalid"),
            None if reply.unknown_code => "; payswitch does not know this code".to_owned(),
            None => String::new(),
        };
        let text = format!("{call}: HTTP {status}{remark}{problem}");
        let is_error =
            !problem.is_empty() || moves_money && !(remark.code.is_empty() && status < 300);
        if is_error {
            let (mch_id, out_trade_no) = (mch_id.as_str(), out_trade_no.as_str());
            info!(mch_id, out_trade_no, "channel {}: {text}", self.settings.name);
        }
        let kept = KeptRemark { mch_id, out_trade_no, at_ms: host_time().0, text };
        self.settings.state.keep(kept, is_error);
    }

    /// Logs an answer's problems for operators, and watches for unknown keys and clock skew.
    fn heed(&self, said: &ProviderReply, asked: &ProviderCall<'_>) {
        let (name, number) = (&self.settings.name, asked.out_trade_no);
        self.settings.state.unknown_codes.add(said.unknown_code.into());
        if said.grant_rejected {
            self.settings.state.reject_grant(asked.account, asked.mch_id);
        }
        match (asked.id.operation, said.status) {
            (Operation::Charge, _) if self.blames_account(said) => {
                self.settings.state.blame_account(asked.account, asked.mch_id, said.channel_ref);
            }
            // An accepted barcode payment may have no result yet.
            (Operation::Charge, status)
                if status != ChannelStatus::Declined
                    && !(said.failed || said.throttled || said.unknown_code) =>
            {
                self.settings.state.clear_account(asked.account);
            }
            _ => {}
        }
        if let Some(advice) = said.advice {
            let (account, out_trade_no) = (asked.account, number.as_str());
            error!(kind = "ServiceNeedsHelp", channel = name, account, out_trade_no, "{advice}");
        }
        if said.unverified == Some(Unverified::UnknownKey) {
            self.suspect(signer(asked.account));
        }
        if let Some(why) = said.unverified {
            warn!("channel {name}: a response to {} failed verification: {why}", asked.account);
        }
        self.watch_clock(said.unverified);
    }

    fn watch_clock(&self, unverified: Option<Unverified>) {
        let stale = match unverified {
            None => 0,
            Some(Unverified::Clock) => self.stale.get().saturating_add(1),
            // This answer says nothing about the clocks.
            Some(_) => return,
        };
        let (was_off, is_off) = (self.stale.replace(stale) >= STALE_MAX, stale >= STALE_MAX);
        if was_off != is_off {
            self.tell(LinkEvent::ClockOff(is_off));
        }
    }
}

/// Converts an engine request for the adapter; `None` if it is not meant for a service.
fn asked(send: &Send) -> Option<ProviderCall<'_>> {
    let request = send.provider.as_deref()?;
    let ProviderRequest { account, total, begun_ms, out_trade_no, again, payer, .. } = request;
    let payer = payer.as_ref().and_then(|(method, scene, payer)| {
        PayerDetails::read(*method, *scene, payer.client_ip, &payer.content)
    });
    Some(ProviderCall {
        id: send.operation,
        request: send.request,
        account,
        grant: "",
        total: *total,
        begun_ms: *begun_ms,
        charge_begun_ms: request.charge_begun_ms,
        freezes: request.freezes,
        receiver: request.receiver.as_deref(),
        method: request.method,
        scene: request.scene,
        channel_ref: request.channel_ref,
        reason: request.reason.as_deref().unwrap_or_default(),
        mch_id: request.mch_id,
        out_trade_no: *out_trade_no,
        payer,
        is_repeat: *again,
    })
}

pub(crate) fn nonce() -> Option<[u8; 16]> {
    let mut nonce = [0; 16];
    aws_lc_rs::rand::fill(&mut nonce).ok()?;
    Some(nonce)
}

pub(crate) fn host_time() -> HostTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    HostTime(since.map_or(0, |since| since.as_millis() as u64))
}
