//! Generates the merchants' traffic for the peak-day drill. Each sale is a task that acts like a
//! POS terminal: it retries while the outcome is unknown, waits for the offer, and gets the result
//! by webhook.
//!
//! Every response and event about a payment goes into an acknowledgement log, for the audit.

pub(super) mod shop;

use super::evidence;
use super::figures::{Capacity, Day, Kill, PAYER_WAIT_MS, Phase, Product, Refund, Sale, Sample};
use super::{WALLETS, now_ms};
use crate::sandbox::webhook::Webhook;
use crate::stage::Stage;
use loadgen_cluster::Process;
use loadgen_common::Failure;
use loadgen_common::config::Merchant;
use loadgen_load::acks::{AckWriter, flag};
use loadgen_load::drive::{SiteResponse, cpu_of_stat};
use loadgen_load::http::{self, Client, Wait};
use loadgen_load::measure::BusinessState;
use loadgen_load::plan::schedule::{Arrival, Schedule};
use loadgen_load::plan::{Mix, Op, Params, Plan};
use loadgen_simulators::alipay;
use protocol::channel::order_digest;
use protocol::code::{Code, Method, OrderState, RefundState};
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::spawn_local;
use tokio::time::{sleep, sleep_until, timeout};

/// Request `k + REFUND_OFFSET` of the load plan is the refund of payment `k`, and all earlier
/// requests are payments. The plan gets this as its `lag`, with a `reach` of 1.
const REFUND_OFFSET: u64 = 1 << 32;
/// Bystanders, the merchants that take no part in the surge, refund one sale in this many.
const REFUNDED_ONE_IN: u64 = 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A sale that is sent later than this shows that the generator is overloaded.
const LATE_AFTER: Duration = Duration::from_millis(250);
/// Longest wait for the last payers and refunds. A throttled refund is retried after a minute.
const EVENT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);

/// The sales of one group of merchants, generated from one load plan.
pub(crate) struct SaleStream {
    shared: Rc<Shared>,
    plan: Plan,
    merchants: Vec<Merchant>,
    is_bystanders: bool,
    acks: RefCell<AckWriter>,
    /// The sales, indexed by their request's index in the plan.
    sales: RefCell<Vec<Sale>>,
}

struct Shared {
    client: Client,
    start: Instant,
    shards: u16,
    /// The time from an order's creation to its `time_expire`.
    lifetime: Duration,
    phase: Cell<usize>,
    /// Sales without a result, whose tasks still run.
    in_flight: Cell<u64>,
    late: Cell<u64>,
    is_over: Cell<bool>,
}

/// All merchants, and the HTTP API server that they use.
pub(crate) struct Traffic<'a> {
    stage: &'a Stage,
    shared: Rc<Shared>,
    streams: Rc<RefCell<Vec<Rc<SaleStream>>>>,
    phases: RefCell<Vec<Phase>>,
    /// Each site's process ID and CPU seconds when the current phase began.
    cpu: RefCell<Vec<Option<(u32, f64)>>>,
    pub(crate) webhook: Webhook,
    _server: Option<Process>,
}

impl<'a> Traffic<'a> {
    /// Starts the webhook receiver and the HTTP API server.
    pub(crate) async fn open(stage: &'a Stage, lifetime: Duration) -> Result<Self, Failure> {
        let deployment = &stage.deployment;
        let shared = Rc::new(Shared {
            client: Client::new(deployment.api_address(), &deployment.file("gateway.toml"))?,
            start: Instant::now(),
            shards: deployment.gateway.shards,
            lifetime,
            phase: Cell::new(0),
            in_flight: Cell::new(0),
            late: Cell::new(0),
            is_over: Cell::new(false),
        });
        let streams: Rc<RefCell<Vec<Rc<SaleStream>>>> = Rc::default();
        let receivers = Rc::downgrade(&streams);
        let webhook = Webhook::listen_with(move |body| {
            let event: Value = serde_json::from_slice(body).unwrap_or_default();
            if let Some(streams) = receivers.upgrade() {
                streams.borrow().iter().find_map(|stream| stream.receive(&event["data"]));
            }
        })
        .await?;
        deployment.add_webhook("peak", "*", &webhook.url, &webhook.secret)?;
        let server = match deployment.all_sites().count() {
            // A single site serves HTTP itself.
            1 => stage.reload(1, async || Ok(())).await.map(|()| None)?,
            _ => Some(deployment.start_api_server().await?),
        };
        let (phases, cpu) = Default::default();
        Ok(Self { stage, shared, streams, phases, cpu, webhook, _server: server })
    }

    /// Returns a stream for all merchants except the first, which is the busy one.
    pub(crate) fn bystanders(&self) -> Result<Rc<SaleStream>, Failure> {
        self.stream(true, ordinary_mix())
    }

    /// Returns a stream for one merchant per shard, and one for all others as bystanders.
    pub(crate) fn large_and_small(&self) -> Result<[Rc<SaleStream>; 2], Failure> {
        let all = self.stage.deployment.gateway.load_merchants()?.into_iter();
        let mut shards = std::collections::HashSet::new();
        let (large, small) = all.partition(|it| shards.insert(it.id.shard(self.shared.shards)));
        let mix = ordinary_mix();
        Ok([self.stream_of(large, false, mix, 1)?, self.stream_of(small, true, mix, 2)?])
    }

    /// Returns a stream in which the first merchant sells one product.
    pub(crate) fn busy_merchant(&self, product: Product) -> Result<Rc<SaleStream>, Failure> {
        self.stream(false, mix_of(product))
    }

    /// Returns a stream in which merchants `ids` sell one product. `run_id` sets the order IDs.
    pub(crate) fn shop(
        &self,
        ids: &[String],
        product: Product,
        run_id: u64,
    ) -> Result<Rc<SaleStream>, Failure> {
        let mut merchants = self.stage.deployment.gateway.load_merchants()?;
        merchants.retain(|merchant| ids.iter().any(|id| id == merchant.id.as_str()));
        self.stream_of(merchants, false, mix_of(product), run_id)
    }

    fn stream(&self, is_bystanders: bool, mix: Mix) -> Result<Rc<SaleStream>, Failure> {
        let mut first = self.stage.deployment.gateway.load_merchants()?;
        let others = first.split_off(1);
        let merchants = if is_bystanders { others } else { first };
        let run_id = self.streams.borrow().len() as u64 + 1;
        self.stream_of(merchants, is_bystanders, mix, run_id)
    }

    fn stream_of(
        &self,
        merchants: Vec<Merchant>,
        is_bystanders: bool,
        mix: Mix,
        run_id: u64,
    ) -> Result<Rc<SaleStream>, Failure> {
        let (deployment, base) = (&self.stage.deployment, self.stage.plan.params());
        let params = Params {
            seed: base.seed.wrapping_add(run_id),
            run_id,
            mix: Mix { refund: u32::MAX, ..mix },
            duplicates_ppm: 0,
            conflicts_ppm: 0,
            // Events are recorded as responses, and `Day` counts the missing ones.
            notify: false,
            tags: false,
            lag: REFUND_OFFSET,
            reach: 1,
            merchants: merchants.iter().map(|merchant| merchant.id.to_string()).collect(),
            ..base.clone()
        };
        let acks = RefCell::new(AckWriter::create(&deployment.file("acks"), &params)?);
        let plan = Plan::new(params).ok_or_else(|| Failure::usage("invalid load parameters"))?;
        let (shared, sales) = (Rc::clone(&self.shared), RefCell::default());
        let stream = Rc::new(SaleStream { shared, plan, merchants, is_bystanders, acks, sales });
        self.streams.borrow_mut().push(Rc::clone(&stream));
        Ok(stream)
    }

    /// Starts a new phase, towards which all later sales count.
    pub(crate) fn begin_phase(&self, name: &'static str, capacity: Option<Capacity>) {
        self.end_phase();
        let mut phases = self.phases.borrow_mut();
        self.shared.phase.set(phases.len());
        phases.push(Phase { name, from_ms: now_ms(), cpu_s: None, capacity });
    }

    fn end_phase(&self) {
        let of_site = |site| {
            let id = self.stage.process_id(site).ok()?;
            Some((id, cpu_of_stat(&std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?)?))
        };
        let before = self.cpu.replace(self.stage.deployment.sites().map(of_site).collect());
        if let Some(phase) = self.phases.borrow_mut().last_mut() {
            let now = self.cpu.borrow();
            let both = before.into_iter().zip(now.iter()).map(|(before, now)| before.zip(*now));
            let spent = both.map(|it| it.filter(|(a, b)| a.0 == b.0).map(|(a, b)| b.1 - a.1));
            phase.cpu_s = spent.sum();
        }
    }

    /// Waits until every sale has its response or has timed out, but not for payers.
    pub(crate) async fn responses(&self) -> Vec<Sample> {
        while self.shared.in_flight.get() > 0 {
            sleep(POLL).await;
        }
        let streams = self.streams.borrow();
        streams.iter().flat_map(|it| it.sales.borrow().clone()).map(|it| it.sample(None)).collect()
    }

    /// Waits for the last payers and refunds, and returns the day's counts. Abandoned orders and
    /// payments in doubt get `open_max` to become final.
    pub(crate) async fn finish(
        self,
        kill: Option<Kill>,
        open_max: Option<Duration>,
    ) -> Result<Day, Failure> {
        let (deployment, started) = (&self.stage.deployment, Instant::now());
        self.end_phase();
        self.shared.is_over.set(true);
        self.responses().await;
        let streams = self.streams.borrow().clone();
        let payers = evidence::read(&deployment.gateway.channel_ledger_dir)?;
        let waits =
            |it: &Sale| it.awaits_event(payers.get(&it.digest).copied().unwrap_or_default());
        let is_waiting = || streams.iter().any(|stream| stream.sales.borrow().iter().any(waits));
        while is_waiting() && started.elapsed() < EVENT_TIMEOUT {
            sleep(POLL).await;
        }
        self.close(open_max).await?;
        let sales: Vec<_> = streams.iter().flat_map(|it| it.sales.borrow().clone()).collect();
        let evidence = evidence::read(&deployment.gateway.channel_ledger_dir)?;
        let phases = self.phases.take();
        Ok(Day::new(&phases, &sales, &evidence, kill.as_ref(), self.shared.late.get()))
    }

    /// Gives open payments `open_max` to become final, and writes the acknowledgement logs.
    pub(crate) async fn close(&self, open_max: Option<Duration>) -> Result<(), Failure> {
        if let Some(bound) = open_max {
            self.stage.deployment.wait_final(bound).await;
            self.stage.deployment.wait_delivered(EVENT_TIMEOUT).await;
        }
        self.streams.take().iter().try_for_each(|stream| stream.acks.borrow_mut().flush())
    }
}

/// Returns the everyday mix: six QR orders to two barcode payments at each wallet.
fn ordinary_mix() -> Mix {
    Mix { qr: 6, ..Mix::of(0, 0, 0) }.with_barcodes(WALLETS, [2, 2])
}

fn mix_of(product: Product) -> Mix {
    let [qr, barcodes @ ..] = [Product::QrOrder, Product::WechatBarcode, Product::AlipayBarcode]
        .map(|it| u32::from(it == product));
    Mix { qr, ..Mix::of(0, 0, 0) }.with_barcodes(WALLETS, barcodes)
}

impl SaleStream {
    /// Begins sales at random times, at `rate` per second.
    pub(crate) async fn sell(self: &Rc<Self>, rate: f64, length: Duration) {
        let start = Instant::now();
        let seed = self.plan.params().seed ^ self.sales.borrow().len() as u64;
        for at_ns in Schedule::new(Arrival::Poisson, rate, length, seed) {
            let due = start + Duration::from_nanos(at_ns);
            sleep_until(due.into()).await;
            self.shared.late.update(|late| late + u64::from(due.elapsed() > LATE_AFTER));
            self.shared.in_flight.update(|count| count + 1);
            let (stream, k) = (Rc::clone(self), self.new_sale());
            spawn_local(async move {
                let paid = timeout(Duration::from_millis(PAYER_WAIT_MS), stream.pay(k)).await;
                if paid.is_err() && stream.with(k, |sale| sale.state == OrderState::None) {
                    stream.record(k, &SiteResponse::bare(Code::Ok), flag::UNKNOWN);
                }
                stream.shared.in_flight.update(|count| count - 1);
            });
        }
        sleep_until((start + length).into()).await;
    }

    /// Refunds every paid sale, at `rate` per second.
    pub(crate) async fn refund_all(self: &Rc<Self>, rate: f64) {
        let mut pace = tokio::time::interval(Duration::from_secs_f64(1.0 / rate));
        let count = self.sales.borrow().len() as u64;
        for k in (0..count).filter(|k| self.with(*k, |sale| sale.state == OrderState::Paid)) {
            pace.tick().await;
            self.start_refund(k);
        }
    }

    fn merchant(&self, k: u64) -> &Merchant {
        &self.merchants[self.plan.merchant(k) as usize]
    }

    fn with<T>(&self, k: u64, change: impl FnOnce(&mut Sale) -> T) -> T {
        change(&mut self.sales.borrow_mut()[k as usize])
    }

    fn new_sale(&self) -> u64 {
        let mut sales = self.sales.borrow_mut();
        let k = sales.len() as u64;
        let product = match self.plan.method(k) {
            Method::QrCode => Product::QrOrder,
            _ if self.plan.is_barcode_of(k, &alipay::KIND) => Product::AlipayBarcode,
            _ => Product::WechatBarcode,
        };
        let merchant = &self.merchant(k).id;
        sales.push(Sale {
            phase: self.shared.phase.get(),
            is_bystander: self.is_bystanders,
            product,
            shard: merchant.shard(self.shared.shards),
            digest: order_digest(merchant, &self.plan.out_trade_no(k)),
            sent_ms: now_ms(),
            responded_ms: None,
            ended_ms: None,
            state: OrderState::None,
            error: None,
            is_reported: false,
            refund: None,
        });
        k
    }

    /// Returns once the sale has an offer, a result or an error.
    async fn pay(&self, k: u64) {
        let expire_ms = now_ms() + self.shared.lifetime.as_millis() as u64;
        let (mut op, mut is_first) = (Op::Pay, true);
        while self.with(k, |sale| sale.responded_ms.is_none()) {
            let request = (&self.plan, self.merchant(k));
            match self.shared.client.send(request, k, op, k, expire_ms, Wait::ForOffer).await {
                Some(Ok(response)) => {
                    self.on_response(k, &response, if op == Op::Pay { 0 } else { flag::REQUERY });
                    op = Op::Query;
                }
                // After a request with an unknown outcome, a rejection proves nothing.
                Some(Err(it)) if is_first && it.is_rejection() || !it.is_retryable() => {
                    let error = Some((it.code.as_str().into(), it.is_rejection()));
                    self.with(k, |sale| (sale.error, sale.responded_ms) = (error, Some(now_ms())));
                }
                _ => sleep(RETRY_PAUSE).await,
            }
            is_first = false;
        }
    }

    fn start_refund(self: &Rc<Self>, k: u64) {
        // Once in a billion requests, the plan generates a payment here instead of a refund.
        if self.plan.op(k + REFUND_OFFSET) == Op::Refund {
            let (phase, stream) = (self.shared.phase.get(), Rc::clone(self));
            let refund = Refund { phase, state: RefundState::None, reported_ms: None };
            self.with(k, |sale| sale.refund = Some(refund));
            spawn_local(async move { timeout(EVENT_TIMEOUT, stream.refund(k)).await });
        }
    }

    /// Retries until the refund is accepted.
    async fn refund(&self, k: u64) {
        let (n, request) = (k + REFUND_OFFSET, (&self.plan, self.merchant(k)));
        loop {
            let sent = self.shared.client.send(request, n, Op::Refund, k, 0, Wait::ForOffer);
            let pause_ms = match sent.await {
                Some(Ok(response)) => return self.record(n, &response, 0),
                Some(Err(it)) if !it.is_retryable() => {
                    return self.end_refund(k, RefundState::Failed, None);
                }
                Some(Err(it)) => it.retry_after_ms,
                None => 0,
            };
            sleep(Duration::from_millis(pause_ms).max(RETRY_PAUSE)).await;
        }
    }

    fn end_refund(&self, k: u64, state: RefundState, reported_ms: Option<u64>) {
        self.with(k, |sale| {
            sale.refund = sale.refund.map(|it| Refund { state, reported_ms, ..it })
        });
    }

    fn record(&self, n: u64, response: &SiteResponse, flags: u8) {
        let at_ns = self.shared.start.elapsed().as_nanos() as u64;
        self.acks.borrow_mut().push(&response.ack(n, at_ns, flags));
    }

    fn on_response(&self, k: u64, response: &SiteResponse, flags: u8) {
        self.record(k, response, flags);
        let BusinessState::Order(state) = response.state else { return };
        // An event can overtake the response.
        self.with(k, |sale| sale.state = if sale.state.is_final() { sale.state } else { state });
        if state.is_final() {
            self.with(k, |sale| sale.ended_ms = sale.ended_ms.or(Some(now_ms())));
        }
        if state != OrderState::Processing {
            self.with(k, |sale| sale.responded_ms = sale.responded_ms.or(Some(now_ms())));
        }
    }

    /// Handles a webhook event. Returns `None` if it is not about a sale of this stream.
    fn receive(self: &Rc<Self>, data: &Value) -> Option<()> {
        let k = self.plan.request_of(data["out_trade_no"].as_str()?.as_bytes())?;
        self.sales.borrow().get(k as usize)?;
        let response = http::event(data)?;
        if let BusinessState::Refund(state) = response.state {
            self.record(k + REFUND_OFFSET, &response, 0);
            self.end_refund(k, state, Some(now_ms()));
            return Some(());
        }
        self.on_response(k, &response, flag::REQUERY);
        let is_new = !self.with(k, |sale| std::mem::replace(&mut sale.is_reported, true));
        let wants_refund = self.is_bystanders && k.is_multiple_of(REFUNDED_ONE_IN);
        let is_paid = response.state == BusinessState::Order(OrderState::Paid);
        if is_new && is_paid && wants_refund && !self.shared.is_over.get() {
            self.start_refund(k);
        }
        Some(())
    }
}
