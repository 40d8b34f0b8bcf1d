//! Simulates a whole cluster in one thread, as a queue of events in virtual time.

mod availability;
mod bandwidth;
mod busy;
mod captures;
mod cities;
mod congestion;
mod cost;
mod degraded;
mod external;
mod forwarding;
mod handovers;
mod injection;
mod links;
mod liveness;
mod members;
mod payers;
mod providers;
mod sites;

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::rc::Rc;

use bytes::Bytes;
use raft::eraftpb::Entry;
use storage::disk::Tear;

use super::check::Checker;
use super::client::{CallAction, Clients};
use super::faults::{self, CrashPhase, Fault};
use super::setup::{HEAL_US, MS, SECOND, Setup, Shape};
use super::site::Site;
use super::trace::{Random, Trace};
use crate::engine::Input;
use crate::engine::Stats;
use crate::engine::input::{Evidence, OperationId, Waiter};
use crate::engine::output::{ReplyBody, Send};
use crate::engine::testing::providers::{Channels, Later};
use crate::queues::exchange::Item;
use crate::queues::exchange::WakeOn;
use crate::replica::WantedEntries;
pub(super) use availability::{FaultImpact, LONG_FAULT_US};
pub(super) use cost::Cost;
use degraded::Degraded;
pub(super) use handovers::LoadResult;

/// All work must finish within this time after the faults end.
const FINISH_WITHIN_US: u64 = 40 * SECOND;
/// How long the engine waits before it trusts a provider's rejection of a refund.
const REJECTION_HOLD_US: u64 = 60 * SECOND;
/// Time for a new leader to repeat such a refund, and for the final restart.
const REPEAT_US: u64 = 10 * SECOND;
const CALLS: u64 = 90;

/// A scheduled event. A `boot_id` identifies one run of a site's process.
enum Event {
    /// A site's worker runs one loop iteration, unless this turn's ID has been superseded.
    Turn(u8, u64),
    /// A packet of replica messages reaches a site.
    Packet {
        from: u8,
        to: u8,
        bytes: Bytes,
    },
    /// A client starts a random call.
    Client,
    /// A call sends a request to this site, or to any site if it is 0.
    Call(usize, u8),
    /// A request reaches a site.
    Request {
        site: u8,
        correlation: u64,
        item: Box<Item>,
    },
    Forwarding(forwarding::Step),
    /// The request with this correlation ID times out.
    Timeout(u64),
    /// A response reaches its client.
    Response {
        site: u8,
        correlation: u64,
        body: Box<ReplyBody>,
    },
    /// A subscriber acknowledges an event.
    Acked {
        site: u8,
        boot_id: u32,
        event_id: u64,
        waiter: Waiter,
    },
    /// A request reaches its channel.
    Arrive {
        site: u8,
        boot_id: u32,
        send: Box<Send>,
    },
    /// A provider's response reaches the site that sent the request.
    Evidence {
        site: u8,
        boot_id: u32,
        operation: OperationId,
        evidence: Box<Evidence>,
    },
    /// A delayed effect of a request happens at its provider.
    Later(Box<Send>, Later),
    /// Operators give the merchants other accounts.
    ChangeAccounts,
    /// The merchants and accounts that are not in the log yet are proposed.
    Bootstrap,
    Fault(Fault),
    FaultEnd(Fault, u8),
    /// A process that is shutting down exits, if it still runs.
    Stop {
        site: u8,
        boot_id: u32,
        down_us: u64,
    },
    /// Old blocks were read back for another site.
    Fetched {
        site: u8,
        boot_id: u32,
        shard: usize,
        wanted: WantedEntries,
        entries: Vec<Entry>,
    },
    /// One background job runs.
    Work {
        site: u8,
        boot_id: u32,
    },
    Boot(u8),
    /// An operator adds or removes a member, and retries until that is done.
    ChangeMember {
        site: u8,
        member: bool,
    },
    /// An operator moves the votes to these sites, and retries until that is done.
    SwitchVoters {
        voters: u64,
        /// Whether further changes of voters follow, for as long as faults are enabled.
        repeats: bool,
    },
    /// Site `at` learns that the process of site `about` has exited.
    CrashHint {
        at: u8,
        about: u8,
    },
}

/// A crash that is scheduled for a future disk write.
struct PendingCrash {
    at_write: u64,
    phase: CrashPhase,
    tear: Tear,
    down_us: u64,
    hint: bool,
}

pub(super) struct Cluster {
    setup: Setup,
    random: Random,
    clock: Rc<Cell<u64>>,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    last_event_id: u64,
    sites: Vec<Site>,
    pending_crashes: Vec<Option<PendingCrash>>,
    /// The connections (from, to) that drop everything, with the number of faults that cut each.
    cuts: BTreeMap<(u8, u8), u32>,
    loss_percents: Vec<u64>,
    degraded: Degraded,
    stuck: liveness::Stuck,
    busy: busy::Busy,
    bandwidth: Option<bandwidth::Bandwidth>,
    channels: Channels,
    detours: BTreeMap<(u8, u8), links::Detour>,
    channels_down: BTreeMap<(u8, u16), u32>,
    /// The time until which each site is in a pause that ends its native connections.
    severed_until_us: BTreeMap<u8, u64>,
    flaky: Vec<providers::Flaky>,
    congestion: Option<congestion::Congestion>,
    /// The charges whose offer no payer has seen yet, by the offer's text.
    unseen_offers: BTreeMap<String, Send>,
    /// The time at which the last delayed response arrives.
    late_until_us: u64,
    /// The extra latency of every response from a provider.
    latency_us: u64,
    clients: Clients,
    forwarding: forwarding::Forwarding,
    /// The time since which each payment has waited for an operator's decision.
    manual_since: BTreeMap<usize, u64>,
    checker: Checker,
    trace: Trace,
    faults_enabled: bool,
    /// The number of membership changes in progress.
    member_changes: u32,
    verbose: bool,
    pub(super) crashes: u64,
    /// How often requests waited for a lease.
    held_back: u64,
    throttled: u64,
    /// Requests that were rejected because no channel was available.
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
    pub(super) responses: u64,
    /// Snapshots that sites installed.
    pub(super) installed: u64,
    /// History lookups for payments that may have left memory.
    pub(super) lookups: u64,
    /// Histories of shards that had to be copied.
    pub(super) gaps: usize,
    /// Shards whose format level rose during the run.
    pub(super) levels_raised: u64,
    /// How often requests to channels waited for a lease.
    pub(super) held_back: u64,
    /// Requests of bulk priority that were throttled.
    pub(super) throttled: u64,
    /// A bitmask of the capture and share states in which a leader was killed.
    pub(super) killed_in: u8,
    /// Split blocks that Raft rejected.
    pub(super) rejected_parts: u64,
    /// A bitmask of the products that took money, by their index in `channel::products`.
    pub(super) products: u64,
}

impl Cluster {
    pub(super) fn new(seed: u64, shape: Shape, verbose: bool) -> Self {
        let mut random = Random::new(seed);
        let setup = Setup::new(shape, &mut random);
        let sites = shape.sites;
        let mut cluster = Self {
            clock: Rc::new(Cell::new(SECOND / 10)),
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            last_event_id: 0,
            sites: (1..=sites).map(|site| Site::new(site, &setup, &mut random)).collect(),
            pending_crashes: (0..sites).map(|_| None).collect(),
            cuts: BTreeMap::new(),
            loss_percents: Vec::new(),
            degraded: Degraded::default(),
            stuck: liveness::Stuck::default(),
            busy: busy::Busy::default(),
            bandwidth: None,
            channels: Channels::new(setup.channels.len(), setup.mix),
            detours: BTreeMap::new(),
            channels_down: BTreeMap::new(),
            severed_until_us: BTreeMap::new(),
            flaky: Vec::new(),
            congestion: None,
            unseen_offers: BTreeMap::new(),
            late_until_us: 0,
            latency_us: 0,
            clients: Clients::new(&setup),
            forwarding: Default::default(),
            manual_since: BTreeMap::new(),
            checker: Checker::new(&setup, verbose),
            trace: Trace::new(),
            faults_enabled: !shape.calm,
            member_changes: 0,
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
            // Scenarios expect each shard's preferred site to win the first election.
            let after = if shape.is_fixed { 0 } else { cluster.random.below(50 * MS) };
            cluster.schedule(after, Event::Boot(site));
        }
        cluster.schedule(200 * MS, Event::Bootstrap);
        for joins in shape.voters + 1..=sites {
            cluster.plan_changes(joins);
        }
        for _ in 0..if shape.quiet { 0 } else { CALLS } {
            let at = cluster.random.between(300 * MS, HEAL_US);
            cluster.schedule(at, Event::Client);
        }
        for (at, fault) in faults::draw(&cluster.setup, &mut cluster.random) {
            cluster.schedule(at, Event::Fault(fault));
        }
        if !cluster.setup.provider_kinds().is_empty() {
            let at = cluster.random.between(SECOND, HEAL_US - SECOND);
            cluster.schedule(at, Event::ChangeAccounts);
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
        self.faults_enabled && self.setup.mix.happens(&mut self.random, name, usual_percent)
    }

    fn schedule(&mut self, after_us: u64, event: Event) {
        self.last_event_id += 1;
        self.queue.push(Reverse((self.now() + after_us, self.last_event_id)));
        self.events.insert(self.last_event_id, event);
    }

    /// Injects and heals the faults, and runs until idle. Panics if an invariant is violated.
    pub(super) fn run(mut self) -> Summary {
        self.run_until(HEAL_US);
        self.heal();
        if self.setup.faulty_minority {
            self.run_with_faulty_minority();
        }
        let deadline = self.await_holds();
        self.run_until_idle(deadline);
        // Restart all sites, so that the checks also cover the state on their disks.
        for site in 1..=self.setup.sites {
            self.crash(site, Tear::Nothing, 10 * MS, false);
        }
        self.run_until(self.now() + 20 * MS);
        self.run_until_idle(deadline);
        for key in 0..self.setup.keys.len() {
            let call = self.clients.call(key, CallAction::Query { refresh: false }, true);
            self.schedule(0, Event::Call(call, 0));
            for refund in self.clients.known_refunds(key).collect::<Vec<_>>() {
                let call = self.clients.call(key, CallAction::QueryRefund { refund }, true);
                self.schedule(0, Event::Call(call, 0));
            }
        }
        self.run_until_idle(deadline);
        self.checker.check_end(&self.channels, &self.setup);
        for (at, site) in self.sites.iter().enumerate() {
            let process = site.process.as_ref().expect("up");
            for (index, shard) in process.worker.shards.iter().enumerate() {
                let leader = self.leader_of(index).expect("somebody leads");
                let leader = &self.sites[usize::from(leader) - 1].process.as_ref().expect("up");
                if !leader.worker.shards[index].replica.members().contains(at as u64 + 1) {
                    continue;
                }
                let shadow = self.checker.shadow(shard.replica.shard());
                let same = shard.engine.state_hash() == shadow.state_hash();
                assert!(same, "site {} ends with another state", at + 1);
                let is_evicted =
                    |sequence: &u64| shard.engine.needed_payment_read(*sequence).is_some();
                for sequence in (1..=shadow.stats().orders).filter(is_evicted) {
                    let stored = site.history.state(index as u16, sequence).expect("sound");
                    // A row begins with its format level, which may have risen since.
                    let same =
                        stored.is_some_and(|it| it[2..] == shadow.copy_for_record(sequence)[2..]);
                    assert!(same, "state of shard {index}: row {sequence} at site {}", at + 1);
                }
            }
            if self.setup.archives && self.setup.flaw.is_none() {
                assert!(site.has_whole_log(), "site {} lost a part of its log", at + 1);
            }
        }
        if self.verbose {
            // Two builds behave alike for this seed if they print the same line.
            let states = (0..self.setup.shards).map(|it| self.checker.shadow(it).state_hash());
            println!("final: {:x?}, states {:02x?}", self.trace, Vec::from_iter(states));
        }
        let stats = (0..self.setup.shards).map(|it| self.checker.shadow(it).stats());
        Summary {
            trace: self.trace,
            virtual_us: self.now(),
            events: self.last_event_id,
            crashes: self.crashes,
            terms: self.checker.terms(),
            blocks: self.checker.blocks(),
            payments: stats.map(|it| it.orders - it.markers).sum(),
            responses: self.clients.responses,
            installed: self.sites.iter().map(Site::installed).sum(),
            lookups: self.sites.iter().map(Site::lookups).sum(),
            gaps: self.sites.iter().map(|site| site.gaps).sum(),
            held_back: self.held_back,
            throttled: self.throttled,
            killed_in: self.killed_in,
            levels_raised: self.checker.raised,
            rejected_parts: self.sites.iter().map(Site::rejected_parts).sum(),
            products: self.charged_products(),
        }
    }

    /// Makes a site's disk writes take seconds, while shard 0 writes constantly and the others
    /// once. Returns how often the site was elected after the first second.
    pub(super) fn elected_while_hanging(&mut self, site: u8, from_us: u64, for_us: u64) -> usize {
        let until_us = from_us + for_us;
        self.run_until(from_us);
        self.sites[usize::from(site) - 1].slow_down(4_000);
        (0..self.setup.shards).for_each(|shard| self.add_record(shard));
        while self.now() < until_us {
            self.run_until(self.now() + 300 * MS);
            self.add_record(0);
        }
        self.sites[usize::from(site) - 1].slow_down(1);
        self.checker.election_count(site, from_us + SECOND, until_us)
    }

    fn run_until(&mut self, end: u64) {
        while let Some(Reverse((at, _))) = self.queue.peek().copied() {
            if at > end {
                break;
            }
            let Some(Reverse((at, id))) = self.queue.pop() else { break };
            self.clock.set(at.max(self.now()));
            if let Some(event) = self.events.remove(&id) {
                self.dispatch(event);
            }
        }
        self.clock.set(end.max(self.now()));
    }

    /// Runs while the engine may still distrust a refund's rejection (`REJECTION_HOLD_US`), and
    /// returns the deadline for all work. That wait is not logged, so it restarts with each new
    /// leader, as when a shard returns to its preferred site.
    fn await_holds(&mut self) -> u64 {
        let deadline = self.now() + FINISH_WITHIN_US;
        if self.setup.provider_kinds().is_empty() {
            return deadline;
        }
        let held_until = self.now() + REJECTION_HOLD_US;
        while self.now() < held_until && self.check_idle().is_err() {
            self.run_operator();
            self.run_until(self.now() + 50 * MS);
        }
        deadline.max(self.checker.last_election_us() + REPEAT_US) + REJECTION_HOLD_US
    }

    fn run_until_idle(&mut self, deadline: u64) {
        while let Err(left) = self.check_idle() {
            let replicas = || {
                let shards = self.sites.iter().filter_map(|site| site.process.as_ref());
                let shards = shards.flat_map(|process| process.worker.shards.iter());
                let lines =
                    shards.map(|s| format!("{} {}", s.replica.shard(), s.replica.describe()));
                lines.collect::<Vec<_>>().join("\n")
            };
            let in_time = self.now() < deadline;
            assert!(in_time, "16-18: after the faults, there is still {left}\n{}", replicas());
            self.end_drains();
            self.run_operator();
            self.run_until(self.now() + 50 * MS);
        }
    }

    /// Returns `Ok` if all work has ended, and otherwise describes what is unfinished.
    fn check_idle(&self) -> Result<(), String> {
        if self.now() < self.late_until_us {
            return Err("a late response".into());
        }
        for (shard, shard_id) in (0..self.setup.shards).map(|shard| (usize::from(shard), shard)) {
            let last = self.checker.applied(shard_id);
            let mut leaders = 0;
            if self.member_changes > 0 {
                return Err("a change of members".into());
            }
            let leader = self.leader_of(shard).ok_or("a shard without leader")?;
            let leader = self.sites[usize::from(leader) - 1].process.as_ref();
            let members = leader.map(|it| it.worker.shards[shard].replica.members());
            for site in &self.sites {
                let Some(process) = &site.process else { return Err("a site down".into()) };
                if members.is_some_and(|members| !members.contains(u64::from(site.id))) {
                    continue;
                }
                let shard = &process.worker.shards[shard];
                let applied = shard.engine.applied();
                if applied != last || shard.replica.last() != last {
                    return Err(format!(
                        "site {} at {applied} of {last} of shard {shard_id}, log to {}",
                        site.id,
                        shard.replica.last()
                    ));
                }
                if let Some(gap) = shard.gap {
                    return Err(format!("{gap:?} in shard {shard_id} of site {}", site.id));
                }
                if shard.replica.leads() {
                    leaders += 1;
                    check_engine_idle(&shard.engine.stats())?;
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
            open => Err(format!("{open} calls without a response")),
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Turn(site, turn) => self.turn(site, turn),
            Event::Packet { from, to, bytes } => self.receive_packet(from, to, bytes),
            Event::Client => {
                let call = self.clients.random_call(&self.setup, &mut self.random);
                self.send_call(call, 0);
            }
            Event::Call(call, site) => self.send_call(call, site),
            Event::Request { site, correlation, item } => {
                self.trace.add(correlation);
                let key = self.clients.call_of(correlation).map_or(0, |(key, _)| key);
                let shard = self.setup.keys[key].shard;
                if !self.forward(site, shard, &item) && !self.deliver(site, [(shard, *item)]) {
                    // The site did not take the request, so the client retries at once.
                    self.schedule(MS, Event::Timeout(correlation));
                }
            }
            Event::Forwarding(step) => self.forwarding_step(step),
            Event::Timeout(correlation) => {
                let next = self.clients.on_timeout(correlation, &mut self.random);
                self.retry(next);
            }
            Event::Response { site, correlation, body } => {
                self.on_response(site, correlation, &body)
            }
            Event::Acked { site, boot_id, event_id, waiter } => {
                if self.sites[usize::from(site) - 1].boot_id == boot_id {
                    let shard = crate::engine::Cell::default().event_shard(event_id);
                    self.deliver(
                        site,
                        [(shard, Item::Input(Input::EventAck { event_id, waiter }))],
                    );
                }
            }
            Event::Arrive { site, boot_id, send } => self.arrive(site, boot_id, &send),
            Event::Evidence { site, boot_id, operation, evidence } => {
                if self.sites[usize::from(site) - 1].boot_id == boot_id && !self.is_severed(site) {
                    self.trace.add(operation.pack());
                    if self.verbose {
                        println!("{:>10} site {site} hears {operation:?} {evidence:?}", self.now());
                    }
                    let item = Item::Input(Input::Evidence { operation, evidence: *evidence });
                    self.deliver(site, [(operation.shard, item)]);
                }
            }
            Event::Later(_, Later::Payer) if self.stuck.payers => self.schedule(SECOND, event),
            Event::Later(send, later) => self.later(&send, &later),
            Event::ChangeAccounts => self.change_accounts(),
            Event::Bootstrap => self.bootstrap(),
            Event::Fault(fault) => self.inject_if_enabled(fault),
            Event::FaultEnd(fault, site) => self.end_fault(fault, site),
            Event::Boot(site) => self.boot(site),
            Event::Stop { site, boot_id, down_us } => self.stop(site, boot_id, down_us),
            Event::Fetched { site, boot_id, shard, wanted, entries } => {
                let found = &mut self.sites[usize::from(site) - 1];
                if let Some(process) = found.process.as_mut().filter(|_| found.boot_id == boot_id) {
                    process.worker.shards[shard].replica.fetched(wanted, entries);
                    self.wake(site, WakeOn::Packets);
                }
            }
            Event::Work { site, boot_id } => self.work(site, boot_id),
            Event::ChangeMember { site, member } => self.change_member(site, member),
            Event::SwitchVoters { voters, repeats } => self.continue_switch(voters, repeats),
            Event::CrashHint { at, about } => {
                let site = &self.sites[usize::from(at) - 1];
                if let Some(process) = &site.process {
                    process.shared.cluster_view.report_gone(about);
                    self.wake(at, WakeOn::Packets);
                }
            }
        }
    }
}

/// Returns `Ok` if a leading engine has no work left; otherwise its statistics.
fn check_engine_idle(stats: &Stats) -> Result<(), String> {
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
