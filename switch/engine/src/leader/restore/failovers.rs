//! Payments that the restore found open, and whose last known attempt has ended unpaid. Probes
//! spare operators those that the lost log has not charged elsewhere.

use super::probe::Probe;
use super::verdict::{State, UNKNOWN, Verdict};
use crate::routing::ATTEMPTS_MAX;
use crate::{Engine, Now, Outputs};

impl Engine {
    /// Whether probes may yet rule out a lost failover. Starts them.
    #[cold]
    pub(crate) fn seeks_failover(&mut self, sequence: u64, now: Now, out: &mut Outputs) -> bool {
        if self.state.restore.since_ms() != self.state.ids.restored_us().map(|us| us / 1000)
            || self.leader.probes.failovers.entry(sequence).or_default().is_some()
        {
            return false;
        }
        let (order, probes) = (&self.state.orders[sequence], &self.leader.probes);
        let mut probe = Probe::new(order.merchant, (order.digest, order.out_trade_no), None, now);
        probe.failover_of = Some(sequence);
        match self.verdict(&probe, None, now) {
            Verdict::Failover(_, true) => return false,
            _ if probes.is_about(&probe.digest) => {}
            verdict => self.follow_verdict(probe, verdict, now, out),
        }
        true
    }

    /// Whether a lost failover is possible, once one was sought. An expiry or cancellation during
    /// the search must not pass for proof against it.
    pub(crate) fn suspects_failover(&self, sequence: u64) -> Option<bool> {
        self.leader.probes.failovers.get(&sequence).map(|result| result.unwrap_or(true))
    }

    pub(super) fn failover_verdict(
        &self,
        probe: &Probe,
        sequence: u64,
        now: Now,
    ) -> Result<Verdict, Verdict> {
        let (order, untried) = (&self.state.orders[sequence], self.untried_channels(sequence));
        let own = self.state.orders.charge_number(sequence, order.attempt.ordinal);
        let lacks_list = |&channel: &u16| {
            let mut accounts = self.lost_accounts(order.merchant, channel);
            // After a release, the list may never come.
            let is_released = self.window().is_open(channel) && !self.awaits_list(channel);
            self.is_unqueryable(channel) && is_released
                || accounts.any(|it| self.unassigned((channel, it), now).next().is_some())
        };
        let is_listed = self.window().charges(order.digest).any(|(channel, it)| {
            self.provider_of(channel) != self.provider_of(order.attempt.channel)
                || it.id != own.into()
        });
        if is_listed || untried.iter().any(lacks_list) {
            return Ok(Verdict::Failover(sequence, true));
        }
        let ordinals = (order.attempt.ordinal + 1..=ATTEMPTS_MAX).take(untried.len());
        let questions =
            untried.iter().filter(|it| !self.is_unqueryable(**it)).flat_map(|&channel| {
                ordinals
                    .clone()
                    .flat_map(move |it| self.ask_accounts(order.merchant, (channel, it)))
            });
        let results = probe.results(&questions.collect::<Vec<_>>())?;
        if results.iter().any(|it| it.state > State::Closed) {
            return Ok(Verdict::Failover(sequence, true));
        }
        let awaits_list = |it: &u16| self.is_unqueryable(*it) && self.awaits_list(*it);
        if results.iter().any(|it| it.state == State::Unknown) || untried.iter().any(awaits_list) {
            return Ok(UNKNOWN);
        }
        for channel in untried {
            self.require_quiet(probe, channel, Some(order.time_expire_ms))?;
        }
        Ok(Verdict::Failover(sequence, false))
    }
}
