//! The seeded model of one shard: a shop, its payers, operators and providers around a real engine.
//!
//! The model has no consensus and jumps from event to event, so a run can afford the real timers.
//! Each seed draws a [`Shape`] (the channels and the main failure) and a [`Mix`] (the rates of
//! faults and requests). A failed check panics with the number of its invariant or section in
//! docs/internals/state-machine.md.
//!
//! | file | what |
//! |---|---|
//! | `shop` | requests, and checks of their responses |
//! | `network` | the path to the providers, outages, and payers |
//! | `log` | commits and changes of leader |
//! | `operators` | decisions and accounts |
//! | `restore` | the loss of the log's end, and the search for the payments in it |
//! | `money` | the providers' ledgers against the log |
//! | `reversals` | deadlines that undo a sale which a query could have found paid |
//! | `progress` | timers, deadlines, and payments that are needlessly left to operators |

mod log;
mod money;
mod network;
mod operators;
mod progress;
mod restore;
mod reversals;
mod shape;
mod shop;

pub use shape::{Business, FailureMode, Product, Shape};

use super::Random;
use super::driver::{RESTORABLE, SECOND, START_WALL, World};
use super::mix::Mix;
use super::providers::{Channels, Charge, Later};
use super::replicas::Replicas;
use crate::config::{ChannelConfig, Contract};
use crate::input::{Evidence, Input, OperationId};
use crate::output::Send;
use crate::{Engine, Mutation};
use network::Outage;
use shop::{Call, Sale};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Sales (one for each order ID) begin within this time from the start of a run.
const SALES_US: u64 = 120 * SECOND;
/// Messages are lost and delayed for this long, from the start and again from a restore.
const FAULTS_US: u64 = 300 * SECOND;
const HOUR: u64 = 3_600 * SECOND;

/// A scheduled event. A `usize` is a sale's index, and a `u16` is a channel ID.
enum Event {
    Request(usize, Call),
    /// A request reaches its provider.
    Arrival(usize, Send),
    /// A provider's response, with the Raft term in which its request was sent.
    Response(u64, OperationId, Evidence),
    AtProvider(usize, Send, Later),
    Commit,
    LeaderChange,
    Outage(u16, Outage),
    Recovery(u16),
    LinkLost(u16),
    AccountChange,
    /// Operators decide what is MANUAL in a sale.
    Decision(usize),
    /// All sites stop, and the log's end is lost. The next three events are the recovery's steps.
    Disaster,
    Restore,
    Resume,
    Import(u16),
}

struct Model {
    shape: Shape,
    mix: Mix,
    random: Random,
    /// Future events, by their time and then by `planned_count`.
    events: BTreeMap<(u64, u64), Box<Event>>,
    planned_count: u64,
    world: World,
    /// A follower of the committed log.
    follower: Engine,
    /// Comparing replicas at each block costs more than all the rest, so few seeds do it.
    replicas: Option<Replicas>,
    /// Proposed blocks (batches of records, one per Raft entry) that are not committed yet.
    proposed: VecDeque<Vec<u8>>,
    is_commit_planned: bool,
    leads_since_us: u64,
    providers: Channels,
    outages: [Option<Outage>; 2],
    faults_until_us: u64,
    sales: Vec<Sale>,
    /// The requests without a response, by correlation ID, and whether each would close an unused
    /// order ID for ever.
    requests: BTreeMap<u64, (usize, Call, bool)>,
    /// How often the merchant's accounts have changed.
    account_changes: u8,
    stage: restore::Stage,
    is_traced: bool,
    /// The hash of the engine's outputs so far, if the run needs one.
    outputs: Option<DefaultHasher>,
}

impl Model {
    fn new(seed: u64, shape: Shape, mix: Mix, mutation: Option<Mutation>) -> Self {
        let mut random = Random::new(seed);
        let mut world = World::with_mutation(shape.config(mix, &mut random), mutation);
        operators::onboard(&mut world, shape.business);
        let follower = world.replay(world.log.len());
        let mut providers = Channels::new(2, mix);
        providers.expects_restore = shape.failure.restores();
        // An acquirer must recognise a refund's retries for as long as they can arrive. Each new
        // leader retries for `manual_after_us`, and a restore can add downtime.
        providers.repeat_memory_ms = (world.config.channels[0].manual_after_us + 2 * HOUR) / 1000;
        Self {
            shape,
            mix,
            events: BTreeMap::new(),
            planned_count: 0,
            replicas: (mutation.is_none() && random.percent(3))
                .then(|| Replicas::new(seed, &follower)),
            follower,
            proposed: VecDeque::new(),
            is_commit_planned: false,
            leads_since_us: 0,
            providers,
            outages: [None; 2],
            faults_until_us: if shape.failure == FailureMode::OnlyFailovers {
                0
            } else {
                FAULTS_US
            },
            sales: Vec::new(),
            requests: BTreeMap::new(),
            account_changes: 0,
            stage: restore::Stage::Intact { first_backup: world.log.len() },
            is_traced: false,
            outputs: None,
            world,
            random,
        }
    }

    fn now(&self) -> u64 {
        self.world.now.mono_us
    }

    fn channel(&self, id: u16) -> &ChannelConfig {
        &self.world.config.channels[usize::from(id) - 1]
    }

    fn happens(&mut self, name: &str, usual_percent: u64) -> bool {
        self.mix.happens(&mut self.random, name, usual_percent)
    }

    fn plan(&mut self, after_us: u64, event: Event) {
        self.planned_count += 1;
        self.events.insert((self.now() + after_us, self.planned_count), Box::new(event));
    }

    fn plan_within(&mut self, bound_us: u64, event: Event) {
        let after_us = self.random.below(bound_us);
        self.plan(after_us, event);
    }

    /// A random delay that is often tiny, to provoke races, and often long.
    fn any_delay(&mut self, bound_us: u64) -> u64 {
        let divisor = *self.random.pick(&[1, 1, 4, 30, 2_000]);
        self.random.below(bound_us / divisor)
    }

    fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:>10.3} {line}", self.now() as f64 / 1e6);
        }
    }

    fn plan_faults(&mut self) {
        // A charge that arrives later than the contract allows is revealed only by its response. In
        // such runs, leaders change only early, so that no crash loses that response.
        let is_honest = !self.shape.failure.breaks_contract();
        let span_us = if is_honest { 2 * SALES_US } else { 55 * SECOND };
        for _ in 0..self.mix.weight("leader change").div_ceil(25) {
            self.plan_within(span_us, Event::LeaderChange);
        }
        let has_outages = is_honest && self.shape.failure != FailureMode::OnlyFailovers;
        for channel in (1..=2).filter(|_| has_outages) {
            for (name, event) in [
                ("link down", Event::Outage(channel, Outage::LinkDown)),
                ("silent provider", Event::Outage(channel, Outage::Silence)),
                ("maintenance", Event::Outage(channel, Outage::Maintenance)),
                ("link lost", Event::LinkLost(channel)),
                ("account change", Event::AccountChange),
            ] {
                if self.happens(name, 40) {
                    self.plan_within(span_us, event);
                }
            }
        }
    }

    fn run(&mut self, sales: usize) {
        self.subscribe();
        (0..sales).for_each(|_| self.add_sale());
        self.plan_faults();
        if self.shape.failure == FailureMode::Flapping {
            let period_us = self.random.between(10 * SECOND, 40 * SECOND);
            (1..FAULTS_US / period_us)
                .for_each(|at| self.plan(at * period_us, Event::LeaderChange));
        } else if self.shape.failure.restores() {
            self.plan_within(2 * SALES_US, Event::Disaster);
        }
        let mut steps = 0..2_000_000;
        while self.step() {
            assert!(steps.next().is_some(), "16: the engine spins");
        }
        self.check_end();
    }

    /// Runs the next event or timer. Returns `false` when nothing is left to do.
    fn step(&mut self) -> bool {
        let planned = self.events.first_key_value().map(|((at_us, _), _)| *at_us);
        let is_idle = self.follower.state.orders.busy.count() == 0
            && self.follower.state.outbox.oldest_ms().is_none()
            && self.follower.state.tombstones.since_restore.is_empty()
            && self.now() > self.faults_until_us + 900 * SECOND;
        let ticks = self.stage != restore::Stage::Destroyed && !(is_idle && planned.is_none());
        let due = self.world.engine.next_due().filter(|_| ticks).map(|it| it.max(self.now() + 1));
        let Some(at_us) = planned.into_iter().chain(due).min().filter(|it| *it < 30 * HOUR) else {
            return false;
        };
        self.check_progress(at_us);
        self.world.jump(at_us);
        match self.events.first_entry().filter(|it| it.key().0 == at_us).map(|it| it.remove()) {
            Some(event) => self.handle(*event),
            None => self.world.feed(Input::Tick),
        }
        self.take_outputs();
        true
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrival(sale, send) => self.arrive(sale, send),
            Event::AtProvider(sale, send, later) => self.continue_at_provider(sale, &send, later),
            Event::Recovery(channel) => self.end_outage(channel),
            Event::Restore => self.restore(),
            _ if self.stage == restore::Stage::Destroyed => {}
            Event::Request(sale, call) => self.request(sale, call),
            Event::Response(term, operation, evidence) => self.respond(term, operation, evidence),
            Event::Commit => {
                self.is_commit_planned = false;
                self.commit();
            }
            Event::LeaderChange => self.change_leader(),
            Event::Outage(channel, outage) => self.begin_outage(channel, outage),
            Event::LinkLost(channel) => {
                self.interrupt_requests();
                self.world.feed(Input::LinkLost { channel });
            }
            Event::AccountChange => {
                self.account_changes += 1;
                self.assign_accounts(self.account_changes);
            }
            Event::Decision(sale) => self.decide(sale),
            Event::Disaster => self.destroy(),
            Event::Resume => self.resume(),
            Event::Import(channel) => self.import(channel),
        }
    }

    fn take_outputs(&mut self) {
        if self.stage == restore::Stage::Destroyed {
            return;
        }
        self.hash_outputs();
        // Acknowledgements are inputs, so they come before the other outputs are taken.
        self.acknowledge_events();
        for alarm in std::mem::take(&mut self.world.out.alarms) {
            self.note_alarm(&alarm);
        }
        for send in std::mem::take(&mut self.world.out.sends) {
            self.transmit(send);
        }
        for reply in std::mem::take(&mut self.world.out.replies) {
            self.check_response(&reply);
        }
        self.propose();
    }

    /// Hashes values, but no names of types or fields, so that a rename keeps the hash.
    fn hash_outputs(&mut self) {
        let (Some(hasher), World { out, engine, now, .. }) = (&mut self.outputs, &self.world)
        else {
            return;
        };
        (now.mono_us, engine.next_due(), &out.block, out.events.len()).hash(hasher);
        for Send { channel, operation, priority, request, provider, .. } in &out.sends {
            let is_retry = provider.as_ref().map(|it| it.may_be_retry);
            (channel, operation.pack(), *priority as u8, request.refund_no, is_retry).hash(hasher);
        }
        for reply in &out.replies {
            format!("{} {:?}", reply.waiter.correlation, reply.body.fields).hash(hasher);
        }
        out.alarms.iter().for_each(|it| (it.kind, it.sequence, it.ordinal).hash(hasher));
    }
}

/// Runs a seed, and returns the hash of all that the engine has sent, logged and responded.
pub fn hash_seed(seed: u64, shape: Shape) -> u64 {
    let mut model = Model::new(seed, shape, Mix::from_seed(seed), None);
    model.outputs = Some(DefaultHasher::new());
    model.world.now.wall_us += RESTORABLE;
    model.run(12);
    model.outputs.expect("it was set above").finish()
}

/// Runs a seed, and returns the number of its payments. Panics at a violation.
pub fn run_seed(seed: u64, shape: Shape, mutation: Option<Mutation>, is_traced: bool) -> u64 {
    let mut model = Model { is_traced, ..Model::new(seed, shape, Mix::from_seed(seed), mutation) };
    model.trace(format_args!("{:?}", model.world.config.channels));
    model.world.now.wall_us += RESTORABLE;
    model.run(12);
    model.sales.iter().filter(|sale| sale.view.is_some()).count() as u64
}

/// The log of a run that begins a minute before a UTC midnight, and the money that the channels
/// hold at its end. `orders` is the contract of WeChat Pay's QR orders.
pub fn history(seed: u64, orders: &Contract) -> (Vec<Vec<u8>>, i64) {
    let failure = if seed % 3 == 2 { FailureMode::LateCharges } else { FailureMode::Ordinary };
    let wallet =
        (seed % 6 == 3).then_some(Product { kind: "wechatpay", name: "order", contract: *orders });
    let shape = Shape {
        products: [wallet, None],
        business: Business::Sales,
        failure,
        escalates_early: seed % 5 == 4,
    };
    let mut model = Model::new(seed, shape, Mix::EVEN, None);
    model.world.now.wall_us = START_WALL.next_multiple_of(24 * HOUR) - 60 * SECOND;
    model.run(6);
    let net = model.providers.charges("").map(Charge::net_amount).sum();
    (model.world.log, net)
}
