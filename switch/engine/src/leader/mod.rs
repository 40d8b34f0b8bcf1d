//! What only a leader holds, and how leadership begins and ends.
//!
//! Tested in `tests/rules/step_downs.rs` and `tests/rules/takeovers.rs`.

use super::agreements::Unlogged;
use super::checkout::PayerUsage;
use super::deferred::Deferred;
use super::in_doubt::{Backlog, Resolver};
use super::input::Now;
use super::late_answer::Contradictions;
use super::merchants::limit::Gcra;
use super::output::{NotDone, Outputs, Reply};
use super::postponed::Postponed;
use super::store::slab::Snapshot;
use super::traces::Traces;
use super::waiter::Waiters;
use super::window::Probes;
use super::{Engine, LimitHits, mutation};
use protocol::code::Code;
use protocol::id::MchId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The state that ends with a leadership. A step-down replaces it whole, so that no field can be
/// forgotten.
pub(super) struct Leading {
    pub(super) waiters: Waiters,
    pub(super) resolver: Resolver,
    pub(super) probes: Probes,
    /// The open payments that this leader has yet to take over.
    pub(super) untouched: Snapshot,
    /// The packed IDs of requests whose response a former leader will forward.
    pub(super) inherited: BTreeSet<u64>,
    /// Payments whose offer was due at a former leader, unless the provider has responded since.
    pub(super) interrupted: BTreeSet<u64>,
    /// Authorisations that are not final, including proposed ones.
    pub(super) authorisations: BTreeSet<u64>,
    pub(super) payer_usage: PayerUsage,
    /// What each merchant has used of its rate for creating links.
    pub(super) link_rates: BTreeMap<u32, Gcra>,
    pub(super) limit_hits: LimitHits,
    pub(super) unlogged: Unlogged,
    /// Sites whose drain this leader has proposed, a bit per number.
    pub(super) draining: u64,
    /// H records that are proposed.
    pub(super) suspensions: u32,
    /// The owners of proposed O records, in log order.
    pub(super) edits: VecDeque<Option<MchId>>,
    /// Refunds whose F record is proposed, in log order.
    pub(super) proposed_refunds: VecDeque<(u64, u32)>,
    /// Operators waiting for their record, in log order.
    pub(super) tickets: VecDeque<u64>,
    /// Statements that came while another outcome of their attempt or refund
    /// was proposed and that might contradict it.
    pub(super) deferred: Vec<Deferred>,
    /// Work that waits for an outcome that may settle its payment.
    pub(super) postponed: Vec<Postponed>,
    /// The providers' refund totals that wait for an open refund, by payment.
    pub(super) refunded_totals: BTreeMap<u64, i64>,
    pub(super) contradictions: Contradictions,
    /// The trace numbers that are taken, proposals included.
    pub(super) traces: Traces,
    /// Payments that have taken one lately, oldest first.
    pub(super) at_host: VecDeque<u64>,
    /// A handover to a site of an earlier version is planned.
    pub(super) winds_down: bool,
    /// Nothing can be sent to providers now.
    lacks_lease: bool,
}

impl Leading {
    pub(super) fn new() -> Self {
        Self {
            waiters: Waiters::new(),
            resolver: Resolver::new(),
            probes: Probes::default(),
            untouched: Snapshot::default(),
            inherited: BTreeSet::new(),
            interrupted: BTreeSet::new(),
            authorisations: BTreeSet::new(),
            payer_usage: PayerUsage::default(),
            link_rates: BTreeMap::new(),
            limit_hits: LimitHits::default(),
            unlogged: Unlogged::default(),
            draining: 0,
            suspensions: 0,
            edits: VecDeque::new(),
            proposed_refunds: VecDeque::new(),
            tickets: VecDeque::new(),
            deferred: Vec::new(),
            postponed: Vec::new(),
            refunded_totals: BTreeMap::new(),
            contradictions: Contradictions::new(),
            traces: Traces::default(),
            at_host: VecDeque::new(),
            winds_down: false,
            lacks_lease: false,
        }
    }
}

impl Engine {
    /// While a leader lacks its lease, it rejects new payments and refunds.
    pub fn set_lacks_lease(&mut self, lacks_lease: bool) {
        self.leading.lacks_lease = lacks_lease;
    }

    /// Sites and clients retry `NOT_LEADER` by themselves, here or at the next leader.
    pub(super) fn require_lease(&self) -> Result<(), Code> {
        if self.leading.lacks_lease { Err(Code::NotLeader) } else { Ok(()) }
    }

    /// Leadership begins: everything open is in doubt, volatile views start
    /// from what the log says.
    pub(super) fn lead(&mut self, term: u64, now: Now, out: &mut Outputs) {
        debug_assert_eq!(self.orders.len(), self.orders.committed);
        self.clear_leader_fields(usize::MAX);
        self.term = Some(term);
        // A leader asks about everything that is open.
        self.overheard.clear();
        self.merchants.forget_admitted();
        self.leading.traces = self.traces.clone();
        self.compare_channels(now, out);
        self.begin_takeover(now, out);
        // A new leader does not know who has which event: all of them are offered.
        self.outbox.look_again();
        self.work_due(now, out);
    }

    /// Leadership ends: forget what was proposed and who waits.
    pub(super) fn step_down(&mut self, out: &mut Outputs) {
        if self.term.take().is_none() {
            return;
        }
        self.leading
            .waiters
            .drain_all(|waiter| out.replies.push(Reply::refusal(waiter, Code::NotLeader, 0)));
        self.forget_proposed_shut(out);
        self.refuse_postponed(out);
        self.leading.probes.step_down(out);
        self.give_up_deferred(out);
        self.give_up_contradictions(out);
        if self.mutated(mutation::Mutation::StepDownKeepsProposals) {
            return;
        }
        for (sequence, place) in self.leading.proposed_refunds.drain(..).rev() {
            if let Some(refund) = self.orders.refunds.remove(place)
                && let Some(order) = self.orders.get_mut(sequence)
            {
                debug_assert_eq!(order.refunds, place);
                order.refunds = refund.next;
                order.refund_count -= u8::from(refund.kind.takes_next_ordinal());
                order.live.reserving = 0;
            }
        }
        while self.orders.pop_proposed().is_some() {}
        self.uncleared = self.orders.busy.snapshot();
        self.clear_leader_fields(self.config.takeover_slice);
        for (channel, config) in self.channels.iter_mut().zip(&self.config.channels) {
            channel.backlog = Backlog::new(config);
            (channel.in_flight, channel.charges) = (0, 0);
            channel.silent_us = None;
            channel.naming = false;
            channel.replies.clear();
            channel.ready.clear();
        }
        self.outbox.forget_offers();
        let ended = std::mem::replace(&mut self.leading, Leading::new());
        out.admin.extend(ended.tickets.into_iter().map(|ticket| (ticket, Err(NotDone::Moved))));
    }
}
