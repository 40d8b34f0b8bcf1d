//! Checks availability during a fault: once a site that may lead has reached every routed channel
//! and a majority (within the longest round trip that timeouts adapt to) for 15 s, new payments
//! must succeed.
//!
//! Reachability is taken from the simulated network, never from what the sites believe.

use protocol::code::OrderState;

use super::super::client::CallAction;
use super::super::faults::Fault;
use super::super::setup::{MS, SECOND};
use super::{Cluster, Event};
use crate::replica::Timing;

/// When the faults begin: by then the shards are at their preferred sites.
const START_US: u64 = 3 * SECOND;
const GRACE_US: u64 = 15 * SECOND;
/// For how long, and how often, each shard gets a new payment.
const PAYING_US: u64 = 18 * SECOND;
const PAY_EVERY_US: u64 = 500 * MS;
/// How long a payment may take, including the client's retries.
const PAID_WITHIN_US: u64 = 2 * SECOND;
const STEP_US: u64 = 10 * MS;
/// A fault of this length outlasts [`Cluster::run_faults`].
pub(in crate::worker::sim) const LONG_FAULT_US: u64 = PAYING_US + PAID_WITHIN_US + SECOND;

/// What merchants saw during the faults.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::worker::sim) struct FaultImpact {
    /// The number of payments that had to succeed.
    pub(in crate::worker::sim) checked: usize,
    /// Earlier payments that ended unpaid, which used up their order IDs.
    pub(in crate::worker::sim) failed: usize,
    /// The longest time that a payment was without an outcome.
    pub(in crate::worker::sim) wait_max_us: u64,
    /// The number of leader changes in all shards.
    pub(in crate::worker::sim) terms: usize,
}

struct Payment {
    key: usize,
    since_us: u64,
    must_succeed: bool,
}

impl Cluster {
    /// Injects faults into a steady cluster, and checks its availability while they last.
    pub(in crate::worker::sim) fn run_faults(&mut self, faults: &[Fault]) -> FaultImpact {
        self.channels.approves = true;
        self.run_until(START_US);
        faults.iter().for_each(|fault| self.inject(*fault));
        let (start_us, terms) = (self.now(), self.checker.terms());
        let (mut impact, mut open) = (FaultImpact::default(), Vec::new());
        let mut able_us = vec![0; self.sites.len()];
        for at_us in (0..=PAYING_US + PAID_WITHIN_US).step_by(STEP_US as usize) {
            self.run_until(start_us + at_us);
            for (site, able_us) in (1..).zip(&mut able_us) {
                *able_us = if self.can_serve(site) { *able_us + STEP_US } else { 0 };
            }
            if at_us < PAYING_US && at_us.is_multiple_of(PAY_EVERY_US) {
                let must_succeed = able_us.iter().any(|it| *it >= GRACE_US);
                for (site, _) in (1..).zip(&able_us).filter(|(_, it)| **it >= GRACE_US) {
                    self.check_forwarding(site);
                }
                for shard in 0..self.setup.shards {
                    open.push(Payment { key: self.pay(shard), since_us: self.now(), must_succeed });
                    impact.checked += usize::from(must_succeed);
                }
            }
            open.retain(|payment| self.is_open(payment, &mut impact));
        }
        FaultImpact { terms: self.checker.terms() - terms, ..impact }
    }

    /// Starts a payment that its client retries until it is accepted.
    pub(in crate::worker::sim) fn pay(&mut self, shard: u16) -> usize {
        self.start_payment(shard, 100, true)
    }

    /// Adds an unused order ID, whose payment would expire after `life_ms`.
    fn new_key(&mut self, shard: u16, life_ms: u64) -> usize {
        let (key, expiry_ms) = (self.setup.keys.len(), self.now() / MS + life_ms);
        let merchant = &self.setup.merchants[usize::from(shard)];
        self.setup.keys.push(self.setup.key(merchant, 1_000 + key as u64, expiry_ms));
        self.clients.add_key();
        key
    }

    pub(super) fn start_payment(&mut self, shard: u16, minor: i64, persistent: bool) -> usize {
        let key = self.new_key(shard, 60_000);
        let call = self.clients.call(key, CallAction::Pay { minor }, persistent);
        self.schedule(0, Event::Call(call, 0));
        key
    }

    /// Closes an unused order ID, and requests its payment eleven minutes later.
    #[cfg(debug_assertions)]
    pub(in crate::worker::sim) fn pay_long_after_a_close(&mut self) {
        self.run_until(START_US);
        let key = self.new_key(0, 15 * 60_000);
        for (action, wait_s) in [(CallAction::Close, 660), (CallAction::Pay { minor: 100 }, 3)] {
            let call = self.clients.call(key, action, true);
            self.schedule(0, Event::Call(call, 0));
            self.run_until(self.now() + wait_s * SECOND);
        }
    }

    /// Refunds payments twice, at growing intervals, so that some second refund arrives while the
    /// outcome of the first is being written.
    #[cfg(debug_assertions)]
    pub(in crate::worker::sim) fn race_refunds(&mut self) {
        self.channels.approves = true;
        self.run_until(START_US);
        for interval_ms in 0..40 {
            let key = self.pay(0);
            self.run_until(self.now() + 100 * MS);
            for (refund, after_us) in [(0, 0), (1, interval_ms * MS)] {
                let call = self.clients.call(key, CallAction::Refund { refund }, false);
                self.schedule(after_us, Event::Call(call, 0));
            }
        }
    }

    /// Freezes and isolates site 1 while its successor takes a payment, then queries site 1.
    #[cfg(debug_assertions)]
    pub(in crate::worker::sim) fn query_a_replaced_leader(&mut self) {
        let victim = super::super::faults::Victim::Site(1);
        self.channels.approves = true;
        self.run_until(START_US);
        self.inject(Fault::Pause { victim, for_us: 3 * SECOND });
        self.inject(Fault::Cut { victim, to: true, from: true, for_us: 4 * SECOND, hint: false });
        self.run_until(START_US + SECOND);
        let key = self.pay(0);
        let call = self.clients.call(key, CallAction::Query { refresh: false }, false);
        self.schedule(2 * SECOND - 10 * MS, Event::Call(call, 1));
        self.run_until(START_US + 4 * SECOND);
    }

    fn is_open(&self, payment: &Payment, impact: &mut FaultImpact) -> bool {
        let Payment { key, since_us, must_succeed } = *payment;
        let state = self.checker.view(&self.setup, key).map_or(OrderState::None, |it| it.state);
        let is_open = matches!(state, OrderState::None | OrderState::Processing);
        let (failed, wait_us) = (!is_open && state != OrderState::Paid, self.now() - since_us);
        assert!(
            !must_succeed || !failed && wait_us <= PAID_WITHIN_US,
            "availability: payment {key} of {since_us} us is {state:?} after {wait_us} us"
        );
        impact.failed += usize::from(failed);
        impact.wait_max_us = impact.wait_max_us.max(wait_us);
        is_open
    }

    /// Simulated clients try every site, but a real gateway may reach only this one.
    fn check_forwarding(&self, site: u8) {
        let process = self.sites[usize::from(site) - 1].process.as_ref().expect("it is able");
        let view = &process.shared.cluster_view;
        for shard in 0..self.setup.shards {
            let leader = view.leader(shard);
            assert!(
                leader == site || view.route(leader).is_some_and(|route| route.is_up()),
                "availability: site {site} cannot forward to the leader of shard {shard}"
            );
        }
    }

    /// Whether a site may lead, and reaches a majority and every channel.
    fn can_serve(&self, site: u8) -> bool {
        let is_drained = self.checker.shadow(0).drained() >> site & 1 == 1;
        let may_lead = site <= self.setup.voters && self.setup.witness != Some(site) && !is_drained;
        let others = (1..=self.setup.voters).filter(|it| *it != site && self.is_usable(site, *it));
        may_lead
            && (1 + others.count()) * 2 > usize::from(self.setup.voters)
            && self.channels_down.keys().all(|(at, _)| *at != site)
    }

    /// Whether two sites run, and their connection works within the round-trip cap.
    fn is_usable(&self, a: u8, b: u8) -> bool {
        let now_us = self.now();
        let runs = |site: u8| {
            let process = self.sites[usize::from(site) - 1].process.as_ref();
            process.is_some_and(|it| it.paused_until_us <= now_us)
        };
        let cap_us = Timing::ROUND_TRIP_CAP_US;
        [(a, b), (b, a)].iter().all(|link| runs(link.0) && !self.cuts.contains_key(link))
            && !self.degraded.is_cut([a, b], now_us)
            && 2 * self.setup.one_way_us + self.degraded.round_trip_us([a, b], now_us) <= cap_us
    }

    /// Advances the time, and returns each shard's leader, or 0 if it has none.
    pub(in crate::worker::sim) fn leaders_after(&mut self, time_us: u64) -> Vec<u8> {
        self.run_until(self.now() + time_us);
        (0..self.setup.shards).map(|shard| self.leader_of(shard.into()).unwrap_or(0)).collect()
    }

    /// Returns the lag of a site, as each site reports it.
    pub(in crate::worker::sim) fn lags_of(&self, site: u16) -> Vec<Option<u32>> {
        let running = self.sites.iter().filter_map(|site| site.process.as_ref());
        running.map(|it| it.shared.report.lock().unwrap().site(site)?.lag_s).collect()
    }

    /// Returns the sites that some site reports as flapping.
    pub(in crate::worker::sim) fn flapping(&self) -> Vec<u8> {
        let running = || self.sites.iter().filter_map(|site| site.process.as_ref());
        let is_reported = |site: &u8| running().any(|it| it.worker.probes.is_flapping(*site));
        (1..=self.setup.sites).filter(is_reported).collect()
    }
}
