//! The model's log: blocks (batches of records) commit after a delay, and leaders change.

use super::{Event, Model, Outage};
use crate::input::{AdminCommand, AdminInput, Input, Now};
use crate::record::{Record, Records};
use crate::testing::driver::short;
use crate::{AdminResult, Engine, Outputs};

impl Model {
    pub(super) fn propose(&mut self) {
        if !self.world.out.block.is_empty() && (self.proposed.is_empty() || self.random.percent(70))
        {
            self.proposed.push_back(self.world.propose());
        }
        if !self.proposed.is_empty() && !std::mem::replace(&mut self.is_commit_planned, true) {
            let bound_us = if self.happens("slow commit", 10) { 500_000 } else { 20_000 };
            self.plan_within(bound_us, Event::Commit);
        }
    }

    pub(super) fn commit(&mut self) {
        let Some(block) = self.proposed.pop_front() else { return };
        self.append(&block);
        let (index, term) = (self.world.log.len() as u64, self.world.term);
        self.world.feed(Input::Committed { index, term, block: &block });
        // The next block can change the payments, so the outputs are checked against this one now.
        self.take_outputs();
        if let Some(replicas) = &mut self.replicas {
            replicas.compare(&mut self.world, &self.follower);
        } else if self.happens("eviction", 4) {
            self.world.evict();
        }
    }

    fn commit_all(&mut self) {
        self.take_outputs();
        while !self.proposed.is_empty() {
            self.commit();
        }
    }

    /// Submits an operator's command, which commits like any other record.
    pub(super) fn submit(&mut self, command: AdminCommand) {
        self.world.feed(Input::Admin(AdminInput { ticket: 2, operator: short("anna"), command }));
    }

    /// Commits an operator's command at once.
    pub(super) fn command(&mut self, command: AdminCommand) -> AdminResult {
        self.commit_all();
        self.submit(command);
        self.commit_all();
        self.world.out.admin.pop().expect("a response").1
    }

    /// Makes a block durable, and checks the payments that it changes.
    fn append(&mut self, block: &[u8]) {
        self.world.log.push(block.to_vec());
        let (index, out) = (self.world.log.len() as u64, &mut Outputs::default());
        self.follower.apply(index, 0, block, Now::default(), out).expect("a sound block");
        if let Some(replicas) = &mut self.replicas {
            replicas.follow(index, block, &self.follower);
        }
        for stamped in Records::new(block).expect("a stamp").map(|it| it.expect("a record")) {
            let sequence = match &stamped.record {
                Record::Begin(it) if !it.is_marker() => it.sequence,
                Record::NextAttempt(it) => it.sequence,
                Record::Outcome(it) => it.sequence,
                Record::CancelStart(it) => it.sequence,
                Record::FollowUpStart(it) => it.sequence,
                Record::FollowUpOutcome(it) => it.sequence,
                Record::Decision(it) => it.sequence,
                Record::Doubt { sequence, .. } | Record::TradeEnd { sequence, .. } => *sequence,
                _ => continue,
            };
            let sale = self.sale_of(sequence);
            if self.is_traced {
                let mut json = String::new();
                stamped.to_json(&mut json);
                self.trace(format_args!("#{sale} log {}", json.trim_end()));
            }
            match &stamped.record {
                Record::Begin(begin) => self.check_begin(sale, begin),
                Record::CancelStart(cancel) => self.check_reversal(sale, cancel),
                _ => {}
            }
            self.update_payment(sale, self.follower.view(sequence).expect("it is committed"));
        }
    }

    pub(super) fn change_leader(&mut self) {
        self.trace(format_args!("the leader changes"));
        self.interrupt_requests();
        // Some of the proposed blocks may have reached a majority.
        let survivors = self.random.between(0, self.proposed.len() as u64) as usize;
        for block in std::mem::take(&mut self.proposed).iter().take(survivors) {
            self.append(block);
        }
        self.interrupt_requests();
        let world = &mut self.world;
        let deposed = std::mem::replace(&mut world.engine, Engine::new(world.config.clone()));
        let salt = deposed.mutation_salt.get();
        world.engine.mutation = deposed.mutation;
        let replicas = self.replicas.as_mut();
        let successor = replicas
            .and_then(|it| it.restart(deposed, &world.log, &mut world.store, &self.follower));
        world.engine = successor.unwrap_or_else(|| world.replay(world.log.len()));
        world.engine.mutation_salt.set(salt);
        // A site learns of restores from shard 0, and the model's only shard stands in for it.
        world.engine.site.shard0.newest_restore = world.engine.newest_restore();
        (world.out, world.term) = (Outputs::default(), world.term + 1);
        world.lead();
        self.connect();
    }

    /// Reports to a new leader which channels are down, and subscribes to its events.
    pub(super) fn connect(&mut self) {
        self.leads_since_us = self.now();
        self.sales.iter_mut().for_each(|it| it.last_query = Default::default());
        for (outage, channel) in self.outages.into_iter().zip(1..) {
            if outage == Some(Outage::LinkDown) {
                self.world.feed(Input::ChannelUp { channel, up: false });
            }
        }
        self.subscribe();
    }
}
