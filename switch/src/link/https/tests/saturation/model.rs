//! Simulates sites that share one provider, in virtual time. Each site has a real engine,
//! admission, breakers, [`Meter`] and [`Queue`]. Only the transport and the provider are modelled.

use super::{Kind, Scenario};
use crate::channel::{http, iso8583, wechatpay};
use crate::engine::capacity::{Capacity, LinkReport};
use crate::engine::config::{CardConfig, CardRefunds, ChannelConfig, TracePeriod, TraceRange};
use crate::engine::input::{AccountOf, AdminCommand, Evidence, Operation};
use crate::engine::output::Send;
use crate::engine::testing::Random;
use crate::engine::testing::driver::{self, SECOND, World};
use crate::link::health::addresses::Addresses;
use crate::link::https::meter::Meter;
use crate::link::https::queue::{Job, Queue, Running};
use crate::link::open_requests::OpenRequests;
use crate::link::provider_limit::{Outcome, Request};
use crate::link::send_by::{SendBy, testing::set_virtual_time};
use protocol::channel::ChannelStatus;
use protocol::code::{Method, OrderState};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;
use tokio::time::Instant;

const CONNECTIONS: u16 = 2_048;
const HOLD: Duration = Duration::from_millis(3_500);
const OVERDUE_US: u64 = 5 * SECOND;
const TICK_US: u64 = 50_000;
const REPORT_US: u64 = 200_000;
pub(super) const SALES_END_S: f64 = 200.0;

#[derive(Default)]
pub(super) struct Sale {
    pub(super) at_s: f64,
    /// The channel of the sale's last charge, or 0 if the sale was rejected.
    pub(super) channel: u16,
    pub(super) paid_after_s: Option<f64>,
    pub(super) is_final: bool,
    /// Whether one of the sale's requests was lost in the outage.
    pub(super) is_lost: bool,
    /// Whether the provider would decline it.
    pub(super) is_declined: bool,
    pub(super) is_charged: bool,
    is_reversed: bool,
}

enum Event<'a> {
    Sale,
    /// A till gives up the sale with this ID.
    Cancel(usize),
    Tick,
    /// A request to this address has got its response, or has become overdue (`true`).
    Timing(usize, bool),
    /// A request ends. On an HTTPS link, it reserves a connection until then.
    End(Box<Send>, Option<ChannelStatus>, Option<Box<(Running<'a>, Request)>>),
}

struct Site<'a> {
    world: World,
    queue: &'a Queue,
    meter: Meter,
    addresses: Addresses,
    multiplexed: Option<OpenRequests>,
}

struct Run<'a> {
    scenario: &'a Scenario,
    random: Random,
    start: Instant,
    now_us: u64,
    events: BTreeMap<(u64, u64), (usize, Event<'a>)>,
    sites: Vec<Site<'a>>,
    /// When each of the provider's workers becomes free.
    workers: BinaryHeap<Reverse<u64>>,
    sales: Vec<Sale>,
}

pub(super) fn run(scenario: &Scenario, seed: u64) -> Vec<Sale> {
    let timeout = Duration::from_secs_f64(scenario.kind.timeout_s());
    let queues = Vec::from_iter((0..scenario.sites).map(|_| Queue::new(CONNECTIONS, timeout)));
    let site = |queue| Site {
        world: world(scenario),
        queue,
        meter: Meter::new(CONNECTIONS, timeout, scenario.budget),
        addresses: Addresses::new(1 + usize::from(scenario.has_second_address)),
        multiplexed: matches!(scenario.kind, Kind::Native | Kind::Cards)
            .then(|| OpenRequests::new(timeout, scenario.budget)),
    };
    let mut run = Run {
        scenario,
        random: Random::new(seed),
        start: Instant::now(),
        now_us: SECOND,
        events: BTreeMap::new(),
        sites: queues.iter().map(site).collect(),
        workers: vec![Reverse(0); scenario.workers].into(),
        sales: Vec::new(),
    };
    for site in 0..scenario.sites {
        run.after(0, site, Event::Tick);
        run.after(0, site, Event::Sale);
    }
    while run.now_s() < SALES_END_S + 30.0 {
        run.step();
    }
    run.sales
}

fn world(scenario: &Scenario) -> World {
    let channels = (1..=1 + u16::from(scenario.has_standby)).map(|it| channel(scenario.kind, it));
    let mut world = World::with(driver::config(channels.collect()));
    if let Some(provider) = &world.config.channels[0].provider {
        let (whose, kind) = (AccountOf::Merchant(driver::mch()), provider.set);
        let account = "190000010900001/19000001".into();
        world.command(AdminCommand::PutAccount { owner: whose, kind, account }).unwrap();
    }
    world.engine.swap_capacity(&mut Capacity::new(world.config.channels.len()));
    world
}

/// A channel with the default timers of its kind.
fn channel(kind: Kind, channel_id: u16) -> ChannelConfig {
    let mut channel = ChannelConfig {
        reply_timeout_us: micros(kind.timeout_s()),
        reply_grace_us: if kind == Kind::Wallet { 10 * SECOND } else { 0 },
        query_plan_us: [1, 2, 4, 8, 15, 30, 60, 300].map(|it| it * SECOND).into(),
        reverse_after_us: 30 * SECOND,
        in_flight_max: 65_536,
        ..driver::channel(channel_id)
    };
    let product = match kind {
        Kind::Native => return channel,
        Kind::Wallet => &wechatpay::BARCODE,
        Kind::Http => &http::CHARGE,
        Kind::Cards => &iso8583::PURCHASE,
    };
    channel.query_plan_us = product.contract.query_plan_ms.iter().map(|ms| ms * 1000).collect();
    channel.reverse_after_us = product.contract.reverse_after_ms * 1000;
    if kind != Kind::Cards {
        channel.first_query_after_us = channel.query_plan_us[0];
        return channel.under_contract(product.kind, &product.contract, String::new());
    }
    let cards = CardConfig {
        shards: 4,
        period: TracePeriod::Hour,
        range: TraceRange::new(1, 899_999).unwrap(),
        refunds: CardRefunds::Advice,
        terminals: vec!["*".into()],
    };
    channel.for_cards(product.kind, &product.contract, cards, String::new())
}

impl<'a> Run<'a> {
    fn now_s(&self) -> f64 {
        self.now_us as f64 / 1e6
    }

    fn after(&mut self, delay_us: u64, site: usize, event: Event<'a>) {
        self.events.insert((self.now_us + delay_us, self.random.next()), (site, event));
    }

    fn step(&mut self) {
        let ((now_us, _), (site, event)) = self.events.pop_first().unwrap();
        self.now_us = now_us;
        set_virtual_time(now_us);
        let world = &mut self.sites[site].world;
        world.advance(now_us - world.now.mono_us);
        match event {
            Event::Sale => self.sell(site),
            Event::Cancel(sale_id) => self.cancel(site, sale_id),
            Event::Tick => self.tick(site),
            Event::Timing(address, is_overdue) => {
                self.sites[site].addresses.record_timing(address, is_overdue)
            }
            Event::End(send, status, place) => self.end(site, &send, status, place.map(|it| *it)),
        }
        self.send_all(site);
    }

    fn sell(&mut self, site: usize) {
        let at_s = self.now_s();
        let is_declined = self.random.percent(self.scenario.declined_percent);
        self.sales.push(Sale { at_s, is_declined, ..Sale::default() });
        // The amount identifies the sale in its requests.
        let (sale_id, world) = (self.sales.len(), &mut self.sites[site].world);
        let mut pay = world.pay_input(&sale_id.to_string(), sale_id as i64);
        pay.notify = false;
        if self.scenario.kind == Kind::Cards {
            (pay.method, pay.content) = (Method::Card, &CARD);
        }
        with_capacity(world, |it, world| it.count([&mut world.engine].into_iter(), world.now));
        world.feed(crate::engine::Input::Pay(pay));
        world.run_until_idle();
        if let Some(patience_s) = self.scenario.cancel_after_s {
            self.after(micros(patience_s), site, Event::Cancel(sale_id));
        }
        let gap_s = self.scenario.sites as f64 / self.scenario.load(at_s);
        let gap_s = -gap_s * unit(&mut self.random).ln();
        if at_s + gap_s < SALES_END_S {
            self.after(micros(gap_s), site, Event::Sale);
        }
    }

    fn cancel(&mut self, site: usize, sale_id: usize) {
        if matches!(self.sales[sale_id - 1], Sale { channel: 1.., is_final: false, .. }) {
            self.sites[site].world.reverse(&sale_id.to_string());
            self.sites[site].world.run_until_idle();
        }
    }

    fn tick(&mut self, site: usize) {
        self.after(TICK_US, site, Event::Tick);
        let others = self.scenario.others / self.scenario.sites as f64 * TICK_US as f64 / 1e6;
        for _ in 0..(others + unit(&mut self.random)) as u32 {
            self.serve();
        }
        self.choose_address(site);
        let Site { world, queue, meter, multiplexed, .. } = &mut self.sites[site];
        queue.expire(|job| world.evidence(job.send.operation, job.too_late()));
        if !self.now_us.is_multiple_of(REPORT_US) {
            return;
        }
        let report = match multiplexed {
            Some(open) => open.report(self.now_us),
            None => Some(LinkReport::Capacity(meter.capacity(queue.busy(), self.now_us))),
        };
        with_capacity(world, |it, world| {
            report.iter().for_each(|report| it.report(1, report, world.now));
            it.age_failures(&world.engine, world.now).for_each(drop);
        });
        world.out.replies.clear();
    }

    /// Stands in for the link's probes, which wait in an address's queue like any request.
    fn choose_address(&mut self, site: usize) {
        let now = self.start + Duration::from_micros(self.now_us);
        let addresses = &mut self.sites[site].addresses;
        let has_drained = self.workers.peek().is_none_or(|it| it.0 <= self.now_us);
        if let Some(next) = addresses.alternative() {
            addresses.prefer(next, now);
        } else if addresses.may_return(now) && has_drained {
            addresses.choose(0);
        }
    }

    fn end(
        &mut self,
        site: usize,
        send: &Send,
        status: Option<ChannelStatus>,
        place: Option<(Running<'a>, Request)>,
    ) {
        let (now_s, now_us, site) = (self.now_s(), self.now_us, &mut self.sites[site]);
        let mut evidence = driver::success(send, 0);
        if let Evidence::Response { status: reported, .. } = &mut evidence {
            *reported = status.unwrap_or(ChannelStatus::Unavailable);
        }
        if let Some((_, request)) = place {
            let outcome = match status {
                Some(_) => Outcome::Response(Duration::from_micros(now_us - request.begun_us)),
                None => Outcome::Timeout,
            };
            site.meter.end(request, true, now_us);
            site.meter.provider.end(request, outcome, Some(&evidence), now_us);
        }
        let Some(status) = status else { return };
        if let Some(open) = site.multiplexed.as_mut().filter(|_| send.channel == 1) {
            open.end(send.operation, &evidence, now_us);
        }
        site.world.respond(send, status);
        let sale_id = send.request.amount.minor() as usize;
        let (state, sale) =
            (site.world.view(&sale_id.to_string()).state, &mut self.sales[sale_id - 1]);
        sale.is_final = state.is_final();
        if state == OrderState::Paid {
            sale.paid_after_s.get_or_insert(now_s - sale.at_s);
        }
    }

    fn send_all(&mut self, site: usize) {
        let queue = self.sites[site].queue;
        for send in std::mem::take(&mut self.sites[site].world.out.sends) {
            self.sales[send.request.amount.minor() as usize - 1].channel = send.channel;
            if send.channel == 2 {
                let end = Event::End(send.into(), Some(ChannelStatus::Success), None);
                self.after(SECOND / 3, site, end);
            } else if let Some(open) = &mut self.sites[site].multiplexed {
                open.begin(send.operation, self.now_us);
                if let Some((took_us, status)) = self.execute(&send, 0) {
                    self.after(took_us, site, Event::End(send.into(), Some(status), None));
                }
            } else {
                let until = SendBy::of(&send, HOLD);
                queue.push(Job::new(send, until));
            }
        }
        while let Some(job) = queue.pop(self.sites[site].meter.provider.open_max()) {
            self.start(site, job);
        }
    }

    fn start(&mut self, site: usize, job: Running<'a>) {
        let Site { meter, world, .. } = &mut self.sites[site];
        let request = meter.begin(job.is_charge(), job.age(), self.now_us);
        if job.sign_by.has_passed() {
            meter.end(request, false, self.now_us);
            meter.provider.end(request, Outcome::Unknown, None, self.now_us);
            return world.evidence(job.send.operation, job.too_late());
        }
        let timeout_us = micros(self.scenario.kind.timeout_s());
        let address = self.sites[site].addresses.current();
        let (took_us, status) =
            self.execute(&job.send, address).filter(|it| it.0 < timeout_us).unzip();
        if self.scenario.has_second_address {
            let known_us = took_us.unwrap_or(timeout_us).min(OVERDUE_US);
            self.after(known_us, site, Event::Timing(address, known_us == OVERDUE_US));
        }
        let end = Event::End(job.send.clone().into(), status, Some(Box::new((job, request))));
        self.after(took_us.unwrap_or(timeout_us), site, end);
    }

    /// The provider's response to a request, and its delay. The queue keeps the requests' order, so
    /// the response can be decided now.
    fn execute(&mut self, send: &Send, address: usize) -> Option<(u64, ChannelStatus)> {
        let operation = send.operation.operation;
        if self.scenario.outage.contains(&self.now_s()) {
            self.sales[send.request.amount.minor() as usize - 1].is_lost = true;
            return None;
        }
        if self.sales[send.request.amount.minor() as usize - 1].is_declined {
            return Some((SECOND / 10, ChannelStatus::Declined));
        }
        let is_fast =
            address > 0 || self.scenario.has_fast_queries && operation != Operation::Charge;
        let took_us = if is_fast { SECOND / 10 } else { self.serve() };
        let sale = &mut self.sales[send.request.amount.minor() as usize - 1];
        sale.is_charged |= operation == Operation::Charge;
        sale.is_reversed |= operation == Operation::Reverse;
        // WeChat Pay only accepts a reversal. A query must show its effect.
        let is_unproven = (operation, self.scenario.kind) == (Operation::Reverse, Kind::Wallet);
        let status = match sale {
            _ if is_unproven => ChannelStatus::Unavailable,
            Sale { is_reversed: true, .. } => ChannelStatus::Reversed,
            Sale { is_charged: true, .. } => ChannelStatus::Success,
            _ => ChannelStatus::NotFound,
        };
        (!self.random.percent(self.scenario.lost_percent)).then_some((took_us, status))
    }

    /// Gives a request to the next free worker, and returns the time until it is done.
    fn serve(&mut self) -> u64 {
        let worker = self.workers.pop();
        let start_us = worker.map_or(0, |it| it.0).max(self.now_us);
        let work_s = (self.scenario.work_time)(start_us as f64 / 1e6, &mut self.random);
        let done_us = start_us + micros(work_s * self.scenario.slowness(start_us as f64 / 1e6));
        self.workers.extend(worker.map(|_| Reverse(done_us)));
        done_us - self.now_us
    }
}

static CARD: std::sync::LazyLock<Vec<u8>> =
    std::sync::LazyLock::new(|| switch_contract::testing::content("tok_1", "", &[]));

/// Takes the site's capacity from its engine for a moment, as the worker does.
fn with_capacity(world: &mut World, work: impl FnOnce(&mut Capacity, &mut World)) {
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    work(&mut capacity, world);
    world.engine.swap_capacity(&mut capacity);
}

fn micros(seconds: f64) -> u64 {
    (seconds * 1e6) as u64
}

/// A uniform number between 0 and 1, both excluded.
pub(super) fn unit(random: &mut Random) -> f64 {
    (random.below(1 << 32) as f64 + 0.5) / 2_f64.powi(32)
}
