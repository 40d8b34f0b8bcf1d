//! Counts a cluster's packets, worker turns (loop iterations), wake-ups and disk writes.

use protocol::code::OrderState;

use super::super::setup::{MS, SECOND};
use super::Cluster;

/// Totals of all sites.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::worker::sim) struct Cost {
    /// A turn's packets for one site count as one, because they share a datagram.
    pub(in crate::worker::sim) packets: u64,
    pub(in crate::worker::sim) turns: u64,
    /// Turns after which the worker slept.
    pub(in crate::worker::sim) wake_ups: u64,
    pub(in crate::worker::sim) writes: u64,
    /// Turns after which a leader had no lease.
    pub(in crate::worker::sim) without_lease: u64,
}

impl Cluster {
    /// Starts a new cluster with correct clocks, and providers that approve after 100 ms.
    pub(in crate::worker::sim) fn warm_up(&mut self) {
        self.setup.make_ordinary();
        (self.channels.approves, self.latency_us) = (true, 100 * MS);
        self.run_until(7 * SECOND);
    }

    /// Returns the cost of a second in which this many payments begin. All must succeed.
    pub(in crate::worker::sim) fn cost_of_second(&mut self, sales: u64) -> Cost {
        let mut keys = Vec::new();
        let writes = |it: &Self| it.sites.iter().map(|site| site.disk.writes()).sum::<u64>();
        let mut writes_before = 0;
        // The first second fills the pipeline.
        for _ in 0..2 {
            (self.cost, writes_before) = (Cost::default(), writes(self));
            let start_us = self.now();
            for sale in 0..sales {
                self.run_until(start_us + sale * SECOND / sales);
                let shard = self.random.below(self.setup.shards.into());
                keys.push(self.pay(shard as u16));
            }
            self.run_until(start_us + SECOND);
        }
        let cost = Cost { writes: writes(self) - writes_before, ..self.cost };
        self.run_until(self.now() + SECOND);
        for key in keys {
            assert_eq!(self.checker.view(&self.setup, key).unwrap().state, OrderState::Paid);
        }
        cost
    }

    /// Makes a payment, and returns how long its records waited for the common tick, at which all
    /// sites propose together.
    pub(in crate::worker::sim) fn delay_of_sale_us(&mut self) -> u64 {
        let (key, mut waited_us) = (self.pay(0), 0);
        while self.checker.view(&self.setup, key).is_none_or(|it| it.state != OrderState::Paid) {
            assert!(self.now() < 60 * SECOND, "it is not paid");
            let mut workers = self.sites.iter().flat_map(|site| &site.process);
            waited_us +=
                100 * u64::from(workers.any(|it| it.worker.common_tick.awaited_us().is_some()));
            self.run_until(self.now() + 100);
        }
        // The delivery of this payment's event must not count for the next payment.
        self.run_until(self.now() + 203 * MS);
        waited_us
    }
}
