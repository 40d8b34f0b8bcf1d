//! Simulates sites whose requests to a provider sometimes fail although their probes pass, and a
//! load that shows whether leadership then moves.

use std::sync::Arc;

use super::super::setup::SECOND;
use super::Cluster;
use crate::engine::Input;
use crate::engine::output::Send;
use crate::engine::routing::{RouteRule, Routes};
use crate::queues::exchange::Item;

/// A site's unreliable link to channel 1.
pub(super) struct Flaky {
    site: u8,
    percent: u64,
    /// Which of its next requests fail, in no order.
    outcomes: Vec<bool>,
}

impl Cluster {
    pub(in crate::worker::sim) fn input(&mut self, site: u8, input: Input<'static>) {
        assert!(self.deliver(site, [(0, Item::Input(input))]));
    }

    pub(in crate::worker::sim) fn fail_requests(&mut self, site: u8, percent: u64) {
        self.flaky.push(Flaky { site, percent, outcomes: Vec::new() });
    }

    /// Decides whether a request fails. Every 20 requests have the exact rate, because a scenario
    /// is too short for independent draws to reach it.
    pub(super) fn fails(&mut self, site: u8, send: &Send) -> bool {
        let link = self.flaky.iter_mut().find(|it| (it.site, 1) == (site, send.channel));
        let Some(Flaky { percent, outcomes, .. }) = link else { return false };
        if outcomes.is_empty() {
            outcomes.extend((0..100).step_by(5).map(|it| it < *percent));
        }
        outcomes.swap_remove(self.random.below(outcomes.len() as u64) as usize)
    }

    /// Sends shard 0 one payment a second for each of these channels, each on a route without a
    /// standby channel. Returns the shard's successive leaders.
    pub(in crate::worker::sim) fn leaders_under(
        &mut self,
        channels: &[u8],
        seconds: u64,
    ) -> Vec<u8> {
        self.channels.approves = true;
        let rule = RouteRule { amount_max: 1, channels: vec![1], ..RouteRule::default() };
        let routes = Arc::new(Routes::new(vec![rule], vec![2]));
        (1..=self.setup.sites).for_each(|it| self.input(it, Input::Routes(Arc::clone(&routes))));
        let mut leaders = Vec::from_iter(self.leader_of(0));
        for channel in (0..seconds).flat_map(|_| channels) {
            self.start_payment(0, i64::from(*channel), false);
            self.run_until(self.now() + SECOND / channels.len() as u64);
            leaders.extend(self.leader_of(0));
        }
        leaders.dedup();
        leaders
    }
}
