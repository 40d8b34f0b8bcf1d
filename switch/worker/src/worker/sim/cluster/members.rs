//! Simulates operators who add and remove members.

use super::super::setup::{MS, SECOND};
use super::{Cluster, Event};
use crate::queues::exchange::WakeOn;
use crate::replica::{ChangeOrigin, Stage};

impl Cluster {
    /// Schedules a site to join after the others have compacted the log that it would need.
    /// Sometimes one of them leaves at about the same time.
    pub(super) fn plan_changes(&mut self, new_site: u8) {
        let at = self.random.between(2 * SECOND, 4 * SECOND);
        self.member_changes += 1;
        self.schedule(at, Event::ChangeMember { site: new_site, member: true });
        if self.random.percent(60) {
            let site = self.random.between(1, u64::from(self.setup.voters)) as u8;
            let after = self.random.below(600 * MS);
            self.member_changes += 1;
            self.schedule(at + after, Event::ChangeMember { site, member: false });
        }
    }

    /// Has each shard's leader take the next step of a membership change, until all are done.
    pub(super) fn change_member(&mut self, site: u8, member: bool) {
        let mut all_done = true;
        for shard in 0..usize::from(self.setup.shards) {
            let Some(leader) = self.leader_of(shard) else {
                all_done = false;
                continue;
            };
            let by = ChangeOrigin { at_us: self.now(), ..ChangeOrigin::default() };
            let process = self.sites[usize::from(leader) - 1].process.as_mut();
            let stage = process.map(|process| {
                let replica = &mut process.worker.shards[shard].replica;
                replica.seek_member(u64::from(site), member, by)
            });
            all_done &= stage == Some(Ok(Stage::Done));
            self.wake(leader, WakeOn::Packets);
        }
        match all_done {
            true => self.member_changes -= 1,
            false => {
                let after = self.random.between(10 * MS, 60 * MS);
                self.schedule(after, Event::ChangeMember { site, member });
            }
        }
    }

    /// Returns a shard's leader. If several sites claim to lead, the latest term wins.
    pub(super) fn leader_of(&self, shard: usize) -> Option<u8> {
        let leads = self.sites.iter().filter_map(|site| {
            let replica = &site.process.as_ref()?.worker.shards[shard].replica;
            replica.leads().then_some((replica.term(), site.id))
        });
        leads.max().map(|(_, site)| site)
    }
}
