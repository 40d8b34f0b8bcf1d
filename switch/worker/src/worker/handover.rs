//! Moves a shard to another site without losing what is in flight (docs/internals/handover.md).
//!
//! A Raft leadership transfer discards unproposed outcomes and unsent provider requests, so the
//! leader first pauses until it has neither. It then sends the other sites a list of its in-flight
//! requests, and forwards their responses as they arrive. The "lease gate" is the check that lets
//! requests go to providers only while the leader has its lease.

mod expected;
mod outstanding;
mod packet;

use storage::disk::Disk;

use super::Worker;
use super::shard::Shard;
use crate::engine::{Input, Now};
use crate::queues::cluster_view::{ClusterView, Urgency};
use crate::queues::exchange::Item;
use expected::Expected;
use outstanding::Outstanding;
pub(super) use packet::is_handover;

/// A leader that cannot commit or send for this long transfers the shard regardless.
const DRAIN_MAX_US: u64 = 1_000_000;
/// The election timeouts to wait for a successor. Consensus gives up after one, but the successor
/// may only be slow, and resuming too early would lose what the leader then accepts.
const CAMPAIGN_TIMEOUTS: u64 = 3;

#[derive(Clone, Copy)]
enum Pause {
    /// Waiting until all proposals are applied, and all requests have passed the lease gate.
    Draining {
        until_us: u64,
    },
    Transferring {
        to: u64,
        until_us: u64,
    },
}

/// A shard's part in handovers, as the old or the new leader.
#[derive(Default)]
pub(super) struct Handover {
    pause: Option<Pause>,
    /// Inputs other than requests that arrived during the pause.
    held: Vec<Input<'static>>,
    /// The term in which this site last led.
    term: u64,
    /// The count of provider requests sent to the lease gate. `passed` of them have left it.
    pub(super) released: u64,
    passed: u64,
    outstanding: Outstanding,
    pub(super) expected: Expected,
}

impl Shard {
    /// Whether the engine must get no input, because the shard is about to move.
    pub(super) fn is_paused(&self) -> bool {
        self.handover.pause.is_some()
    }

    /// Inspects every item before the engine does. Returns whether it has consumed the item.
    #[inline]
    pub(super) fn intercept(&mut self, item: &Item) -> bool {
        if !self.is_paused() {
            if let Item::Input(input) = item {
                self.handover.outstanding.observe(input);
            }
            return false;
        }
        match (item.origin(), item) {
            // The site that accepted the request retries it as soon as the leader changes.
            (Some(origin), _) => self.reject(origin.waiter),
            (None, Item::Input(input)) => self.handover.held.push(input.clone()),
            (None, _) => return false,
        }
        true
    }

    /// Takes over the former leaders' requests. Call it just before the engine leads.
    pub(super) fn inherit_requests(&mut self, term: u64, now: Now) {
        self.handover.term = term;
        self.handover.outstanding.lead_again();
        self.engine.expect_responses(self.handover.expected.lead());
        self.handover.expected.await_list(&mut self.engine, now);
    }

    /// Records the requests whose responses the next leader will need. `is_final` means that the
    /// engine is about to step down, planned or not.
    pub(super) fn list_requests(&mut self, is_final: bool, now: Now) {
        let sends = self.engine.first_sends(now);
        self.handover.outstanding.add(sends, self.handover.term, is_final);
        for (send, response) in self.engine.uncommitted_responses(now) {
            self.handover.outstanding.add([send], self.handover.term, is_final);
            self.handover.outstanding.record_response(send.operation.pack(), response);
        }
    }

    /// Records the current leader, whose list of requests the next leader will wait for. This site
    /// records itself only once it no longer waits for its own predecessor's list.
    fn note_leader(&mut self, site: u8) {
        let (leader, term) = (self.replica.leader() as u8, self.replica.term());
        let has_taken_over = self.handover.term == term && !self.handover.expected.awaits_list();
        if leader != 0 && (leader != site || has_taken_over) {
            self.handover.expected.follow(leader, term);
        }
    }

    /// Call it after each applied block.
    pub(super) fn note_applied(&mut self, term: u64) {
        self.handover.expected.applied(term);
        let unsent = self.engine.take_unsent();
        if !unsent.is_empty() {
            self.handover.outstanding.add(unsent, term, true);
        }
    }

    /// Resumes input, after the shard has moved or the transfer was abandoned.
    pub(super) fn end_pause(&mut self, now: Now) {
        self.handover.pause = None;
        for input in std::mem::take(&mut self.handover.held) {
            self.dispatch(&Item::Input(input), &[], now);
        }
    }

    fn has_sent_all(&self) -> bool {
        self.out.sends.is_empty() && self.handover.passed == self.handover.released
    }

    fn begin_pause(&mut self, now: Now) {
        if self.replica.planned_target().is_some() {
            self.handover.pause = Some(Pause::Draining { until_us: now.mono_us + DRAIN_MAX_US });
        }
    }

    fn continue_pause(&mut self, view: &ClusterView, now: Now) {
        match self.handover.pause {
            Some(Pause::Draining { until_us }) => {
                let is_ready = self.is_drained() && self.has_sent_all();
                if is_ready || now.mono_us >= until_us || self.lapse.is_unfit() {
                    view.publish_handover(self.replica.shard(), self.handover.term);
                    self.transfer(now);
                }
            }
            Some(Pause::Transferring { to, until_us }) => {
                let may_campaign =
                    now.mono_us < until_us && self.replica.matched(to) == Some(self.replica.last());
                if !may_campaign && !self.replica.is_transferring() {
                    if self.replica.leads() {
                        view.publish_handover(self.replica.shard(), 0);
                    }
                    self.end_pause(now);
                }
            }
            None => {}
        }
    }

    fn transfer(&mut self, now: Now) {
        let to = self.replica.planned_target().unwrap_or_default();
        let until_us = now.mono_us + CAMPAIGN_TIMEOUTS * self.replica.timing().election_us();
        self.handover.pause = Some(Pause::Transferring { to, until_us });
        self.list_requests(false, now);
        self.replica.start_planned_transfer();
    }

    /// Reports to every site, including this one: any of them may lead when a response arrives.
    fn report_requests(&mut self, view: &ClusterView, now: Now) {
        let entries = self.handover.outstanding.take_due(&self.engine, now);
        for packet in packet::encode(&entries) {
            for route in view.others().filter_map(|site| view.route(site)) {
                route.offer(Urgency::Urgent, packet.clone());
            }
        }
        for entry in entries {
            self.handover.expected.receive(view.site(), entry, now);
        }
    }

    fn take_forwarded(&mut self, now: Now) {
        self.handover.expected.expire(now);
        self.handover.expected.expire_unlisted(&mut self.engine, now);
        if self.is_paused() || self.is_changing_level() {
            return;
        }
        while let Some(input) = self.handover.expected.next_input(self.handover.term) {
            let handled = self.engine.handle(input, now, &mut self.out);
            debug_assert!(handled.is_ok(), "only a committed block can fail to apply");
        }
    }
}

impl<D: Disk> Worker<D> {
    /// Runs once a turn, before Raft messages are sent, so a request list precedes its transfer.
    pub(super) fn run_handovers(&mut self, now: Now) {
        let view = &*self.shared.cluster_view;
        let mut is_forwarding = false;
        for shard in &mut self.shards {
            // A witness only passes the shard on, and has nothing to list.
            if !self.settings.witnesses.contains(&shard.replica.leader()) {
                shard.note_leader(view.site());
            }
            if shard.replica.leads() && !shard.is_paused() && !shard.is_changing_level() {
                shard.begin_pause(now);
            }
            shard.continue_pause(view, now);
            if !shard.handover.outstanding.is_empty() {
                shard.report_requests(view, now);
                is_forwarding = true;
            }
            shard.take_forwarded(now);
        }
        view.publish_forwarding(is_forwarding);
    }

    /// Learns which requests have left the lease gate.
    pub(super) fn watch_gate(&mut self) {
        for Shard { handover, replica, .. } in &mut self.shards {
            if handover.passed != handover.released {
                handover.passed = self.shared.cluster_view.gate_exits(replica.shard());
            }
        }
    }

    /// Receives another site's list of requests. Returns `None` if it is malformed.
    pub(super) fn receive_requests(&mut self, from: u8, bytes: &[u8], now: Now) -> Option<()> {
        for entry in packet::decode(bytes)? {
            let shard = self.shards.get_mut(usize::from(entry.operation.shard))?;
            shard.handover.expected.receive(from, entry, now);
        }
        Some(())
    }
}
