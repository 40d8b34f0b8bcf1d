//! Simulates operators who move the Raft voters between cities, as `payswitch admin switch` does.

use super::super::setup::{MS, SECOND};
use super::{Cluster, Event};
use crate::queues::exchange::WakeOn;
use crate::replica::{ChangeOrigin, Members, Stage};

/// The polling interval, which is shorter than any message's latency.
const POLL_US: u64 = 100;

impl Cluster {
    /// Starts making the sites in the bitmask `voters` the voters. The run waits for it to end.
    pub(in crate::worker::sim) fn start_switch(&mut self, voters: u64) {
        self.member_changes += 1;
        self.schedule(0, Event::SwitchVoters { voters, repeats: false });
    }

    /// Moves the votes to one random set of sites after another.
    pub(in crate::worker::sim) fn keep_switching(&mut self) {
        self.member_changes += 1;
        self.plan_next_switch();
    }

    fn plan_next_switch(&mut self) {
        let all = (1 << self.setup.sites) - 1;
        let voters = if self.random.percent(30) { all } else { self.random.between(1, all) };
        let after = self.random.between(50 * MS, 700 * MS);
        self.schedule(after, Event::SwitchVoters { voters: voters << 1, repeats: true });
    }

    pub(super) fn continue_switch(&mut self, voters: u64, repeats: bool) {
        if !self.switch_step(voters) {
            let after = self.random.between(MS, 30 * MS);
            self.schedule(after, Event::SwitchVoters { voters, repeats });
        } else if repeats && self.faults_enabled {
            self.plan_next_switch();
        } else {
            self.member_changes -= 1;
        }
    }

    /// Takes the next step at the first shard that needs one. Returns whether all are done.
    fn switch_step(&mut self, voters: u64) -> bool {
        (0..usize::from(self.setup.shards)).all(|shard| {
            let Some(leader) = self.leader_of(shard) else { return false };
            let by = ChangeOrigin { at_us: self.now(), ..ChangeOrigin::default() };
            let process = self.sites[usize::from(leader) - 1].process.as_mut().expect("it leads");
            let stage = process.worker.shards[shard].replica.seek_voters(voters, by);
            self.wake(leader, WakeOn::Packets);
            stage == Ok(Stage::Done)
        })
    }

    /// Runs the switch until shard 0's state has changed `steps` times at any site, and then
    /// abandons it. Returns whether that shard had already been switched.
    pub(in crate::worker::sim) fn run_partial_switch(&mut self, voters: u64, steps: u64) -> bool {
        let deadline = self.now() + 5 * SECOND;
        for _ in 0..steps {
            let before = self.switch_states();
            if before.iter().all(|(it, ..)| it.voters == voters && !it.is_joint()) {
                return true;
            }
            while self.switch_states() == before {
                assert!(self.now() < deadline, "the switch is stuck at {before:?}");
                self.switch_step(voters);
                self.run_until(self.now() + POLL_US);
            }
        }
        false
    }

    /// Returns what each running site knows of shard 0: its members and leader, and whether a
    /// handover or a change is in progress.
    fn switch_states(&self) -> Vec<(Members, u64, bool, bool)> {
        let running = self.sites.iter().filter_map(|site| site.process.as_ref());
        let replicas = running.map(|process| &process.worker.shards[0].replica);
        replicas
            .map(|it| (it.members(), it.leader(), it.is_handing_over(), it.is_changing()))
            .collect()
    }

    /// Returns the voters of every shard, as its leader knows them.
    pub(in crate::worker::sim) fn voters(&self) -> Vec<u64> {
        let voters = |shard| {
            let leader = &self.sites[usize::from(self.leader_of(shard)?) - 1];
            Some(leader.process.as_ref()?.worker.shards[shard].replica.members().voters)
        };
        (0..self.setup.shards.into()).map(|shard| voters(shard).unwrap_or(0)).collect()
    }
}
