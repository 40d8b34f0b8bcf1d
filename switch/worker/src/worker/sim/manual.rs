//! A simulated cluster that a test steps by hand, without faults or random choices. A *turn* is one
//! iteration of a site's worker loop. Sites are indexed from 0, but their IDs start at 1.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use history::History;
use protocol::channel::ChannelStatus;
use protocol::code::OrderState;
use protocol::id::ShortText;
use storage::disk::Tear;

use super::client::{CallAction, item};
use super::setup::{SECOND, Setup, Shape};
use super::site::{Process, Site};
use super::trace::Random;
use crate::config::LevelSettings;
use crate::engine::IfExists;
use crate::engine::Input;
use crate::engine::input::{AdminCommand, AdminInput, Evidence, PayInput};
use crate::engine::output::Fields;
use crate::queues::cluster_view::Traffic;
use crate::queues::exchange::{Item, OutBatch, Packet};
use crate::worker::snapshot::is_snapshot;

const STEP_US: u64 = 250;
/// All traffic between workers. `Bulk` carries log blocks, and `Urgent` the other Raft messages.
pub(super) const ALL: [Traffic; 3] = [Traffic::Urgent, Traffic::Bulk, Traffic::Snapshots];

pub(super) struct Sites {
    pub(super) clock: Rc<Cell<u64>>,
    pub(super) setup: Setup,
    sites: Vec<Site>,
    /// The index of a site that acts as an older release, which announces no format level.
    pub(super) old_version: Option<usize>,
}

impl Sites {
    /// Starts `count` sites, whose setup has order IDs for payments in shards 0 and 1.
    pub(super) fn new(count: u8, levels: LevelSettings) -> Self {
        Self::with_voters(count, count, levels)
    }

    /// Like [`Self::new`], but only the first `voters` sites are members.
    pub(super) fn with_voters(count: u8, voters: u8, levels: LevelSettings) -> Self {
        let history = || crate::init::testing::history();
        Self::with(count, history, |setup| (setup.levels, setup.voters) = (levels, voters))
    }

    /// Starts sites with the given history stores, after `change` has adjusted the setup.
    pub(super) fn with(
        count: u8,
        history: impl Fn() -> Arc<dyn History>,
        change: impl FnOnce(&mut Setup),
    ) -> Self {
        let (mut setup, mut random) = (0..)
            .map(|seed| {
                let mut random = Random::new(seed);
                (Setup::new(Shape::of(count), &mut random), random)
            })
            .find(|(setup, _)| (0..2).all(|at| setup.keys.iter().any(|key| key.shard == at)))
            .unwrap();
        (setup.levels, setup.upgrade_us) = (LevelSettings::default(), u64::MAX);
        change(&mut setup);
        let clock = Rc::new(Cell::new(0));
        let mut sites: Vec<Site> =
            (1..=count).map(|number| Site::new(number, &setup, &mut random)).collect();
        for site in &mut sites {
            site.history = history();
            assert!(site.boot(&clock, &setup, 0));
        }
        Self { clock, setup, sites, old_version: None }
    }

    pub(super) fn count(&self) -> usize {
        self.sites.len()
    }

    pub(super) fn process(&mut self, site: usize) -> &mut Process {
        self.sites[site].process.as_mut().unwrap()
    }

    /// The power fails, and a new process starts.
    pub(super) fn restart(&mut self, site: usize) {
        self.sites[site].crash(Tear::Nothing);
        assert!(self.sites[site].boot(&self.clock, &self.setup, 0));
    }

    /// The power fails, operators force a quorum at this site, and it starts again.
    pub(super) fn force_quorum(&mut self, site: usize) {
        self.sites[site].crash(Tear::Nothing);
        self.sites[site].force_quorum(&self.setup);
        assert!(self.sites[site].boot(&self.clock, &self.setup, 0));
    }

    /// Runs one turn of a site, without delivering what it sends.
    pub(super) fn turn(&mut self, site: usize) {
        self.clock.set(self.clock.get() + STEP_US);
        let now_us = self.clock.get();
        let process = self.process(site);
        process.worker.turn(process.clocks(now_us)).unwrap();
    }

    /// Runs all pending background jobs of a site.
    pub(super) fn work(&mut self, site: usize) {
        while self.process(site).claim_work() {
            self.sites[site].work(true);
        }
    }

    /// Runs turns at all sites and delivers all messages until `done` returns true.
    pub(super) fn run_until(&mut self, mut done: impl FnMut(&mut Self) -> bool) {
        while !done(self) {
            assert!(self.clock.get() < 40 * SECOND, "it never comes");
            for site in 0..self.sites.len() {
                self.turn(site);
                let shared = Arc::clone(&self.process(site).shared);
                for to in shared.cluster_view.others() {
                    for traffic in ALL {
                        let queue = shared.cluster_view.route(to).unwrap().queue(traffic);
                        while let Some(packet) = queue.take() {
                            if is_snapshot(&packet) && self.old_version == Some(site) {
                                continue;
                            }
                            let packet =
                                Packet { from: site as u8 + 1, bytes: Bytes::from(packet) };
                            let to = self.process(usize::from(to) - 1);
                            assert!(to.shared.exchange.push_packet(packet).is_ok());
                        }
                    }
                }
            }
        }
    }

    /// Queues inputs for a site's worker, each with its shard ID.
    pub(super) fn push(&mut self, site: usize, items: Vec<(u16, Item)>) {
        let now_us = self.clock.get();
        assert!(self.process(site).push(now_us, items));
    }

    /// Returns a pay request for a shard.
    pub(super) fn pay(&self, shard: u16, correlation: u64) -> (u16, Item) {
        let key = self.setup.keys.iter().position(|key| key.shard == shard).unwrap();
        (shard, item(key, CallAction::Pay { minor: 100 }, correlation, &self.setup))
    }

    /// Returns `count` commands that each log a merchant record. They stand in for providers'
    /// responses, which also log records without a waiting caller.
    pub(super) fn records(&self, shard: u16, count: usize) -> Vec<(u16, Item)> {
        let merchant = self.setup.merchants[usize::from(shard)].clone();
        let record = |_| {
            let command = AdminCommand::PutMerchant {
                merchant: merchant.clone(),
                existing: IfExists::Replaced,
            };
            let operator = ShortText::new(b"ops").unwrap();
            (shard, Item::Input(Input::Admin(AdminInput { ticket: 1, operator, command })))
        };
        (0..count).map(record).collect()
    }
}

/// Runs one turn of each site in `among`, and delivers only the traffic in `arrives`, and only
/// between them. Returns the errors of the sites that stopped.
pub(super) fn round(
    sites: &mut Sites,
    among: &[usize],
    arrives: &[Traffic],
) -> Vec<(usize, String)> {
    let mut stopped = Vec::new();
    for &site in among {
        sites.clock.set(sites.clock.get() + STEP_US);
        let now_us = sites.clock.get();
        let process = sites.process(site);
        let turn = process.worker.turn(process.clocks(now_us));
        stopped.extend(turn.err().map(|error| (site, error.to_string())));
        let shared = Arc::clone(&process.shared);
        for (to, traffic) in shared.cluster_view.others().flat_map(|to| ALL.map(|t| (to, t))) {
            let queue = shared.cluster_view.route(to).unwrap().queue(traffic);
            while let Some(packet) = queue.take() {
                let to = usize::from(to) - 1;
                if among.contains(&to) && arrives.contains(&traffic) {
                    let packet = Packet { from: site as u8 + 1, bytes: Bytes::from(packet) };
                    drop(sites.process(to).shared.exchange.push_packet(packet));
                }
            }
        }
    }
    stopped
}

/// Runs these sites until the first of them has an output that `take` wants.
pub(super) fn next_output<T>(
    sites: &mut Sites,
    among: &[usize],
    take: impl Fn(&OutBatch) -> Option<T>,
) -> T {
    loop {
        assert!(sites.clock.get() < 40 * SECOND, "it never comes");
        assert_eq!(round(sites, among, &ALL), []);
        sites.work(among[0]);
        while let Some(out) = sites.process(among[0]).shared.exchange.pop_out() {
            let view = &sites.process(among[0]).shared.cluster_view;
            out.sends.iter().for_each(|send| view.count_gate_exit(send.operation.shard));
            if let Some(taken) = take(&out) {
                return taken;
            }
        }
    }
}

/// Makes a payment without events at shard 0, and checks that the first of these sites reports it
/// as PAID. Returns its index in the setup's keys.
pub(super) fn make_payment(sites: &mut Sites, among: &[usize]) -> usize {
    let key = sites.setup.keys.iter().position(|key| key.shard == 0).unwrap();
    let Item::Pay(pay, content) = item(key, CallAction::Pay { minor: 100 }, 1, &sites.setup) else {
        panic!("a pay")
    };
    let pay = Item::Pay(PayInput { notify: false, ..pay }, content);
    sites.push(
        among[0],
        vec![(0, Item::Input(Input::ChannelUp { channel: 1, up: true })), (0, pay)],
    );
    let charge = next_output(sites, among, |out| out.sends.first().cloned());
    let evidence = Evidence::Response {
        status: ChannelStatus::Success,
        detail: 0,
        charge_no: charge.request.charge_no,
        amount: 100,
        currency: charge.request.currency,
        channel_ref: ShortText::EMPTY,
        discount: None,
    };
    sites.push(
        among[0],
        vec![(0, Item::Input(Input::Evidence { operation: charge.operation, evidence }))],
    );
    let response = next_output(sites, among, |out| Some(out.replies.first()?.body.fields));
    assert!(matches!(response, Fields::Order(reply) if reply.state == OrderState::Paid));
    key
}
