//! The whole cluster in one thread: an agenda in virtual time.

mod availability;
mod busy;
mod captures;
mod cities;
mod congestion;
mod cost;
mod degraded;
mod forwarding;
mod handovers;
mod lasting;
mod links;
mod members;
mod narrow;
mod outside;
mod payers;
mod providers;
mod sites;
mod trouble;

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;

use bytes::Bytes;
use raft::eraftpb::Entry;
use storage::disk::Tear;

use super::check::Checker;
use super::client::{Ask, Clients};
use super::faults::{self, Fault, Moment};
use super::random::{Random, Trace};
use super::setup::{HEAL_US, MS, SECOND, Setup, Shape};
use super::site::Site;
use crate::engine::Input;
use crate::engine::Stats;
use crate::engine::input::{Evidence, OperationId, Waiter};
use crate::engine::output::{ReplyBody, Send};
use crate::engine::testing::providers::{Channels, Later};
use crate::queues::exchange::Item;
use crate::queues::exchange::Listen;
use crate::replica::Wanted;
pub(super) use availability::{Endured, LASTING_US};
pub(super) use cost::Cost;
use degraded::Degraded;
pub(super) use handovers::Served;

/// After the faults everything has ended within this.
const PATIENCE_FOR_ALL_US: u64 = 40 * SECOND;
/// The engine waits this much longer before it believes that a payment service refused a refund.
const REFUSAL_HOLDS_US: u64 = 60 * SECOND;
/// Time for a new leader to repeat such a refund, and for the final restart.
const REPEAT_US: u64 = 10 * SECOND;
const CALLS: u64 = 90;

/// An event on the agenda.
enum Event {
    /// A site's turn, if it is still the one that is planned.
    Turn(u8, u64),
    /// A packet of replica messages reaches a site.
    Packet {
        from: u8,
        to: u8,
        bytes: Bytes,
    },
    /// A client wants something.
    Client,
    /// A call asks a site; 0: any.
    Ask(usize, u8),
    /// A request reaches a site.
    Request {
        site: u8,
        correlation: u64,
        item: Box<Item>,
    },
    Forwarding(forwarding::Step),
    /// Its answer has not come.
    Impatient(u64),
    /// An answer reaches its client.
    Answer {
        site: u8,
        correlation: u64,
        body: Box<ReplyBody>,
    },
    /// A subscriber acknowledges an event.
    Taken {
        site: u8,
        life: u32,
        event_id: u64,
        waiter: Waiter,
    },
    /// A request reaches its channel.
    Arrive {
        site: u8,
        life: u32,
        send: Box<Send>,
    },
    /// A channel's answer reaches the site that asked.
    Evidence {
        site: u8,
        life: u32,
        operation: OperationId,
        evidence: Box<Evidence>,
    },
    /// Something that a request has set off happens at its channel.
    Later(Box<Send>, Later),
    /// Operators give the merchants other accounts.
    Accounts,
    /// Merchants and accounts that are not there yet are proposed.
    Bootstrap,
    Fault(Fault),
    /// A fault is over.
    Over(Fault, u8),
    /// A process that was told to stop ends, if it still runs.
    Stop {
        site: u8,
        life: u32,
        down_us: u64,
    },
    /// Old blocks were read back for another site.
    Fetched {
        site: u8,
        life: u32,
        shard: usize,
        wanted: Wanted,
        entries: Vec<Entry>,
    },
    /// One background job runs.
    Work {
        site: u8,
        life: u32,
    },
    Boot(u8),
    /// An operator adds or removes a member, and retries until that is done.
    Seek {
        site: u8,
        member: bool,
    },
    /// An operator moves the votes to these sites, and retries until that is done.
    Switch {
        voters: u64,
        /// Another switch follows, for as long as faults happen.
        repeats: bool,
    },
    /// A site is told that another has ended.
    Hint {
        at: u8,
        about: u8,
    },
}

/// A crash that waits for its disk write.
struct Doom {
    at_write: u64,
    moment: Moment,
    tear: Tear,
    down_us: u64,
    hint: bool,
}

pub(super) struct Cluster {
    setup: Setup,
    random: Random,
    clock: Rc<Cell<u64>>,
    agenda: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    made: u64,
    sites: Vec<Site>,
    dooms: Vec<Option<Doom>>,
    /// Links that drop everything, from and to, and how often.
    cuts: BTreeMap<(u8, u8), u32>,
    storms: Vec<u64>,
    degraded: Degraded,
    stuck: lasting::Stuck,
    busy: busy::Busy,
    narrow: Option<narrow::Narrow>,
    channels: Channels,
    detours: BTreeMap<(u8, u8), links::Detour>,
    down: BTreeMap<(u8, u16), u32>,
    /// Until when a site is in a pause that ends its native connections.
    severed_until_us: BTreeMap<u8, u64>,
    flaky: Vec<providers::Flaky>,
    congestion: Option<congestion::Congestion>,
    /// The charges whose offer no payer has seen yet, by the offer's text.
    unseen: BTreeMap<String, Send>,
    /// When the last of the channels' late answers arrives.
    late_until_us: u64,
    /// Added to the time of every response of a channel.
    latency_us: u64,
    clients: Clients,
    forwarding: forwarding::Forwarding,
    /// Since when each payment has waited for the operator's decision.
    manual_since: BTreeMap<usize, u64>,
    checker: Checker,
    trace: Trace,
    faults: bool,
    /// Changes of members that have not ended.
    seeking: u32,
    verbose: bool,
    pub(super) crashes: u64,
    /// Moments in which requests waited for a lease.
    held_back: u64,
    throttled: u64,
    /// Requests that were rejected for want of a channel.
    unavailable: usize,
    killed_in: u8,
    cost: Cost,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) trace: Trace,
    pub(super) virtual_us: u64,
    pub(super) events: u64,
    pub(super) crashes: u64,
    pub(super) terms: usize,
    pub(super) blocks: usize,
    pub(super) payments: u64,
    pub(super) answers: u64,
    /// Snapshots that sites installed.
    pub(super) installed: u64,
    /// History lookups for payments that may have left memory.
    pub(super) recalled: u64,
    /// Histories of shards that had to be copied.
    pub(super) gaps: usize,
    /// Shards whose format level rose under way.
    pub(super) raised: u64,
    /// Moments in which requests to channels waited for a lease.
    pub(super) held_back: u64,
    /// Bulk requests that were not executed.
    pub(super) throttled: u64,
    /// The states of captures and shares in which their leader was killed, a bit for each.
    pub(super) killed_in: u8,
    /// Split blocks that consensus refused.
    pub(super) refused_parts: u64,
    /// The products that took money, a bit for each position in `channel::products`.
    pub(super) products: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64, shape: Shape, verbose: bool) -> Self {
        let mut random = Random::new(seed);
        let setup = Setup::new(shape, &mut random);
        let sites = shape.sites;
        let mut cluster = Self {
            clock: Rc::new(Cell::new(SECOND / 10)),
            agenda: BinaryHeap::new(),
            events: BTreeMap::new(),
            made: 0,
            sites: (1..=sites).map(|site| Site::new(site, &setup, &mut random)).collect(),
            dooms: (0..sites).map(|_| None).collect(),
            cuts: BTreeMap::new(),
            storms: Vec::new(),
            degraded: Degraded::default(),
            stuck: lasting::Stuck::default(),
            busy: busy::Busy::default(),
            narrow: None,
            channels: Channels::new(setup.channels.len(), setup.mix),
            detours: BTreeMap::new(),
            down: BTreeMap::new(),
            severed_until_us: BTreeMap::new(),
            flaky: Vec::new(),
            congestion: None,
            unseen: BTreeMap::new(),
            late_until_us: 0,
            latency_us: 0,
            clients: Clients::new(&setup),
            forwarding: Default::default(),
            manual_since: BTreeMap::new(),
            checker: Checker::new(&setup, verbose),
            trace: Trace::new(),
            faults: !shape.calm,
            seeking: 0,
            verbose,
            crashes: 0,
            held_back: 0,
            throttled: 0,
            unavailable: 0,
            killed_in: 0,
            cost: Cost::default(),
            random,
            setup,
        };
        for site in 1..=sites {
            // A site that starts late misses the others' level announcements for 10 s.
            let after = if shape.level.is_some() { 0 } else { cluster.random.below(50 * MS) };
            cluster.plan(after, Event::Boot(site));
        }
        cluster.plan(200 * MS, Event::Bootstrap);
        for joins in shape.voters + 1..=sites {
            cluster.plan_changes(joins);
        }
        for _ in 0..if shape.quiet { 0 } else { CALLS } {
            let at = cluster.random.between(300 * MS, HEAL_US);
            cluster.plan(at, Event::Client);
        }
        for (at, fault) in faults::draw(&cluster.setup, &mut cluster.random) {
            cluster.plan(at, Event::Fault(fault));
        }
        if !cluster.setup.kinds().is_empty() {
            let at = cluster.random.between(SECOND, HEAL_US - SECOND);
            cluster.plan(at, Event::Accounts);
        }
        if shape.forwards {
            cluster.start_forwarding();
        }
        cluster
    }

    fn now(&self) -> u64 {
        self.clock.get()
    }

    /// Whether a minor fault happens now, at the rate that the seed's mix gives it.
    fn happens(&mut self, name: &str, usual_percent: u64) -> bool {
        self.faults && self.setup.mix.happens(&mut self.random, name, usual_percent)
    }

    fn plan(&mut self, after_us: u64, event: Event) {
        self.made += 1;
        self.agenda.push(Reverse((self.now() + after_us, self.made)));
        self.events.insert(self.made, event);
    }

    /// Runs faults, healing and the final settlement. Panics with any violated invariant.
    pub(super) fn run(mut self) -> Summary {
        self.run_until(HEAL_US);
        self.heal();
        if self.setup.lasting {
            self.outlast_a_minority();
        }
        let patience = self.await_holds();
        self.settle(patience);
        // Once more from what is on the disks.
        for site in 1..=self.setup.sites {
            self.crash(site, Tear::Nothing, 10 * MS, false);
        }
        self.run_until(self.now() + 20 * MS);
        self.settle(patience);
        for key in 0..self.setup.keys.len() {
            let call = self.clients.call(key, Ask::Query { refresh: false }, true);
            self.plan(0, Event::Ask(call, 0));
            for refund in self.clients.known_refunds(key).collect::<Vec<_>>() {
                let call = self.clients.call(key, Ask::QueryRefund { refund }, true);
                self.plan(0, Event::Ask(call, 0));
            }
        }
        self.settle(patience);
        self.checker.end(&self.channels, &self.setup);
        for (at, site) in self.sites.iter().enumerate() {
            let process = site.process.as_ref().expect("up");
            for (place, shard) in process.worker.shards.iter().enumerate() {
                let leader = self.leader_of(place).expect("somebody leads");
                let leader = &self.sites[usize::from(leader) - 1].process.as_ref().expect("up");
                if !leader.worker.shards[place].replica.members().contains(at as u64 + 1) {
                    continue;
                }
                let shadow = self.checker.shadow(shard.replica.shard());
                let same = shard.engine.state_hash() == shadow.state_hash();
                assert!(same, "site {} ends with another state", at + 1);
                let has_left =
                    |sequence: &u64| shard.engine.needed_payment_read(*sequence).is_some();
                for sequence in (1..=shadow.stats().orders).filter(has_left) {
                    let stored = site.history.state(place as u16, sequence).expect("sound");
                    let same = stored == Some(shadow.copy_for_record(sequence));
                    assert!(same, "state of shard {place}: row {sequence} at site {}", at + 1);
                }
            }
            if self.setup.archives && self.setup.flaw.is_none() {
                assert!(site.has_whole_log(), "site {} lost a part of its log", at + 1);
            }
        }
        Summary {
            trace: self.trace,
            virtual_us: self.now(),
            events: self.made,
            crashes: self.crashes,
            terms: self.checker.terms(),
            blocks: self.checker.blocks(),
            payments: (0..self.setup.shards).map(|it| self.checker.shadow(it).stats().orders).sum(),
            answers: self.clients.answers,
            installed: self.sites.iter().map(Site::installed).sum(),
            recalled: self.sites.iter().map(Site::recalled).sum(),
            gaps: self.sites.iter().map(|site| site.gaps).sum(),
            held_back: self.held_back,
            throttled: self.throttled,
            killed_in: self.killed_in,
            raised: self.checker.raised,
            refused_parts: self.sites.iter().map(Site::refused_parts).sum(),
            products: self.products_that_took(),
        }
    }

    /// For a while each write of a site's disk takes a second or three, while something is
    /// written for shard 0 all the time and once for the others; how often the site was
    /// elected after the first second of that.
    pub(super) fn elected_while_hanging(&mut self, site: u8, from_us: u64, for_us: u64) -> usize {
        let until_us = from_us + for_us;
        self.run_until(from_us);
        self.sites[usize::from(site) - 1].slow_down(4_000);
        (0..self.setup.shards).for_each(|shard| self.record(shard));
        while self.now() < until_us {
            self.run_until(self.now() + 300 * MS);
            self.record(0);
        }
        self.sites[usize::from(site) - 1].slow_down(1);
        self.checker.elected(site, from_us + SECOND, until_us)
    }

    fn run_until(&mut self, end: u64) {
        while let Some(Reverse((at, _))) = self.agenda.peek().copied() {
            if at > end {
                break;
            }
            let Some(Reverse((at, id))) = self.agenda.pop() else { break };
            self.clock.set(at.max(self.now()));
            if let Some(event) = self.events.remove(&id) {
                self.happen(event);
            }
        }
        self.clock.set(end.max(self.now()));
    }

    /// Runs while rejected refunds may be held, and returns by when everything must have ended.
    /// A hold is not logged, so a shard that returns to its site meanwhile starts it again.
    fn await_holds(&mut self) -> u64 {
        let patience = self.now() + PATIENCE_FOR_ALL_US;
        if self.setup.kinds().is_empty() {
            return patience;
        }
        let held_until = self.now() + REFUSAL_HOLDS_US;
        while self.now() < held_until && self.settled().is_err() {
            self.operate();
            self.run_until(self.now() + 50 * MS);
        }
        patience.max(self.checker.last_election_us() + REPEAT_US) + REFUSAL_HOLDS_US
    }

    /// Runs until everything has ended.
    fn settle(&mut self, patience: u64) {
        while let Err(left) = self.settled() {
            let replicas = || {
                let shards = self.sites.iter().filter_map(|site| site.process.as_ref());
                let shards = shards.flat_map(|process| process.worker.shards.iter());
                let lines =
                    shards.map(|s| format!("{} {}", s.replica.shard(), s.replica.describe()));
                lines.collect::<Vec<_>>().join("\n")
            };
            let patient = self.now() < patience;
            assert!(patient, "16-18: after the faults, there is still {left}\n{}", replicas());
            self.end_drains();
            self.operate();
            self.run_until(self.now() + 50 * MS);
        }
    }

    /// `Ok` if everything has ended; otherwise names the unfinished work.
    fn settled(&self) -> Result<(), String> {
        if self.now() < self.late_until_us {
            return Err("a late answer".into());
        }
        for (shard, number) in (0..self.setup.shards).map(|shard| (usize::from(shard), shard)) {
            let last = self.checker.applied(number);
            let mut leaders = 0;
            if self.seeking > 0 {
                return Err("a change of members".into());
            }
            let leader = self.leader_of(shard).ok_or("a shard without leader")?;
            let leader = self.sites[usize::from(leader) - 1].process.as_ref();
            let members = leader.map(|it| it.worker.shards[shard].replica.members());
            for site in &self.sites {
                let Some(process) = &site.process else { return Err("a site down".into()) };
                if members.is_some_and(|members| !members.contains(u64::from(site.number))) {
                    continue;
                }
                let shard = &process.worker.shards[shard];
                let applied = shard.engine.applied();
                if applied != last || shard.replica.last() != last {
                    return Err(format!(
                        "site {} at {applied} of {last} of shard {number}, log to {}",
                        site.number,
                        shard.replica.last()
                    ));
                }
                if let Some(gap) = shard.gap {
                    return Err(format!("{gap:?} in shard {number} of site {}", site.number));
                }
                if shard.replica.leads() {
                    leaders += 1;
                    at_rest(&shard.engine.stats())?;
                    if !shard.out.block.is_empty() {
                        return Err("an open block".into());
                    }
                }
            }
            if leaders != 1 {
                return Err(format!("{leaders} leaders of shard {shard}"));
            }
        }
        match self.clients.calls.iter().filter(|call| !call.done).count() {
            0 => Ok(()),
            open => Err(format!("{open} calls without answer")),
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Turn(site, turn) => self.turn(site, turn),
            Event::Packet { from, to, bytes } => self.packet(from, to, bytes),
            Event::Client => {
                let call = self.clients.random_call(&self.setup, &mut self.random);
                self.ask(call, 0);
            }
            Event::Ask(call, site) => self.ask(call, site),
            Event::Request { site, correlation, item } => {
                self.trace.add(correlation);
                let key = self.clients.asked(correlation).map_or(0, |(key, _)| key);
                let shard = self.setup.keys[key].shard;
                if !self.forward(site, shard, &item) && !self.give(site, [(shard, *item)]) {
                    // Refused at once.
                    self.plan(MS, Event::Impatient(correlation));
                }
            }
            Event::Forwarding(step) => self.forwarding_step(step),
            Event::Impatient(correlation) => {
                let next = self.clients.impatient(correlation, &mut self.random);
                self.next(next);
            }
            Event::Answer { site, correlation, body } => self.answer(site, correlation, &body),
            Event::Taken { site, life, event_id, waiter } => {
                if self.sites[usize::from(site) - 1].life == life {
                    let shard = crate::engine::Cell::default().event_shard(event_id);
                    self.give(site, [(shard, Item::Input(Input::EventAck { event_id, waiter }))]);
                }
            }
            Event::Arrive { site, life, send } => self.arrive(site, life, &send),
            Event::Evidence { site, life, operation, evidence } => {
                if self.sites[usize::from(site) - 1].life == life && !self.is_severed(site) {
                    self.trace.add(operation.pack());
                    if self.verbose {
                        println!("{:>10} site {site} hears {operation:?} {evidence:?}", self.now());
                    }
                    let item = Item::Input(Input::Evidence { operation, evidence: *evidence });
                    self.give(site, [(operation.shard, item)]);
                }
            }
            Event::Later(_, Later::Payer) if self.stuck.payers => self.plan(SECOND, event),
            Event::Later(send, later) => self.later(&send, &later),
            Event::Accounts => self.change_accounts(),
            Event::Bootstrap => self.bootstrap(),
            Event::Fault(fault) => self.fault(fault),
            Event::Over(fault, site) => self.over(fault, site),
            Event::Boot(site) => self.boot(site),
            Event::Stop { site, life, down_us } => self.stop(site, life, down_us),
            Event::Fetched { site, life, shard, wanted, entries } => {
                let found = &mut self.sites[usize::from(site) - 1];
                if let Some(process) = found.process.as_mut().filter(|_| found.life == life) {
                    process.worker.shards[shard].replica.fetched(wanted, entries);
                    self.nudge(site, Listen::Packets);
                }
            }
            Event::Work { site, life } => self.work(site, life),
            Event::Seek { site, member } => self.seek(site, member),
            Event::Switch { voters, repeats } => self.continue_switch(voters, repeats),
            Event::Hint { at, about } => {
                let site = &self.sites[usize::from(at) - 1];
                if let Some(process) = &site.process {
                    process.shared.cluster_view.report_gone(about);
                    self.nudge(at, Listen::Packets);
                }
            }
        }
    }
}

/// `Ok` if a leading engine has no work left; otherwise its statistics.
fn at_rest(stats: &Stats) -> Result<(), String> {
    let left = [
        stats.open,
        stats.proposed,
        stats.manual,
        stats.stuck_refunds,
        stats.backlog,
        stats.in_doubt,
        stats.outbox,
    ];
    let in_flight = stats.channels.iter().any(|channel| channel.in_flight + channel.charges > 0);
    match left == [0; 7] && stats.waiters == 0 && !in_flight {
        true => Ok(()),
        false => Err(format!("{stats:?}")),
    }
}
