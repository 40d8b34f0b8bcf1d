//! The leader's request handlers, and the volatile state that it drops when it steps down.
//!
//! Handlers read the committed state and the leader's own proposals. They change [`Leader`], the
//! site's counters and the outputs. To change the state they propose a record; `state/apply/` calls
//! them again once it commits. An order is a payment, and its sequence is its number in the shard.
//! An attempt is one charge on one channel, and a follow-up is a refund, capture or profit share. A
//! case is the leader's work to resolve one open attempt or follow-up.

mod cancel;
mod channels;
pub(crate) mod checkout;
pub(crate) mod events;
mod invariants;
mod leader_change;
pub(crate) mod limit_hits;
pub(crate) mod pay;
mod postponed;
mod queries;
pub(crate) mod refund;
pub(crate) mod resolve;
pub(crate) mod response;
pub(crate) mod restore;
mod send;
pub(crate) mod staff;
mod waiter;

pub(crate) use postponed::Postponed;
pub(crate) use response::transitions::{AttemptOp, Facts, Step, Transition};
pub(crate) use response::{Statement, decline_reason, is_response};
pub(crate) use restore::screen::named_order;
pub(crate) use waiter::Owner;

use crate::collections::Snapshot;
use crate::input::{Evidence, Now, Origin, Waiter};
use crate::output::{AdminError, Delay, Outputs, Reply};
use crate::record::Record;
use crate::state::{Gcra, Traces};
use crate::{Engine, Level, Mutation, Namespace};
use cancel::tombstones::ProposedTombstone;
use checkout::PayerUsage;
use limit_hits::LimitHits;
use pay::agreements::Unlogged;
use pay::retries::Retries;
use protocol::code::{Code, Method};
use protocol::id::MchId;
use protocol::message::OrderRef;
use resolve::{Abandoned, Backlog, Resolver};
use response::deferred::Deferred;
use response::late::Contradictions;
use restore::probe::Probes;
use staff::merchants::ProposedEntry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use waiter::Waiters;

/// An attempt's key: its payment's sequence, and its ordinal (its number within the payment).
pub(crate) type AttemptKey = (u64, u8);

/// The leader's volatile state. A step-down replaces it whole, so that no field is forgotten.
#[derive(Default)]
pub(super) struct Leader {
    pub(super) waiters: Waiters,
    pub(super) resolver: Resolver,
    /// The searches at providers for payments that a restore may have lost.
    pub(super) probes: Probes,
    /// The open payments that this leader has yet to take over.
    pub(super) to_resume: Snapshot,
    /// The packed IDs of requests whose response a former leader will forward.
    pub(super) inherited: BTreeSet<u64>,
    /// Whether a former leader may yet send the list of its card purchases in flight. Until then,
    /// every STARTED purchase counts as `inherited`.
    awaits_list: bool,
    /// The responses to card purchases whose outcome is only proposed, by payment.
    uncommitted: BTreeMap<u64, Evidence>,
    /// Payments whose offer is lost, or was requested by a former leader and has not arrived.
    pub(super) interrupted: BTreeSet<u64>,
    pub(super) retries: Retries,
    /// Authorisations that are not final, including proposed ones.
    pub(super) authorisations: BTreeSet<u64>,
    pub(super) payer_usage: PayerUsage,
    /// Each merchant's rate limiter for creating payment links.
    pub(super) link_rates: BTreeMap<u32, Gcra>,
    /// Each merchant's rate limiter for cancelling unknown order IDs.
    pub(super) tombstone_rates: BTreeMap<u32, Gcra>,
    pub(super) limit_hits: LimitHits,
    pub(super) unlogged: Unlogged,
    /// Sites whose drain this leader has proposed, one bit per site ID.
    pub(super) draining: u64,
    /// The number of proposed records that suspend or resume a merchant.
    pub(super) suspensions: u32,
    /// The merchants of proposed settings records (`None` for the shard's), in log order.
    pub(super) edits: VecDeque<Option<MchId>>,
    /// Merchants' entries after each proposed record that changes one, in log order.
    pub(super) entries: VecDeque<ProposedEntry>,
    /// The proposed cancellations of order IDs that have no payment, by the order ID's digest.
    pub(super) tombstones: BTreeMap<[u8; 16], ProposedTombstone>,
    /// The IDs of the operators' commands that await their commit, in log order.
    pub(super) tickets: VecDeque<u64>,
    /// Responses that might contradict a proposed outcome of their attempt or refund.
    pub(super) deferred: Vec<Deferred>,
    /// Work that waits for the commit of an outcome that may make its payment final.
    pub(super) postponed: Vec<Postponed>,
    /// The refund totals that providers reported, by payment. Each is recorded only when its
    /// payment has no open refund.
    pub(super) refunded_totals: BTreeMap<u64, i64>,
    pub(super) contradictions: Contradictions,
    /// The providers' orders that are being closed because their attempt has ended.
    pub(super) abandoned: Abandoned,
    /// The trace numbers (STANs) that card requests have taken, proposals included.
    pub(super) traces: Traces,
    /// The sequence of the first payment that this leader accepts.
    first_sequence: u64,
    /// Whether the leader lacks its lease, and so can send nothing to providers.
    lacks_lease: bool,
}

/// A rejection's code and its retry delay in milliseconds. The delay is 0 if it is unknown, or if a
/// retry does not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rejected(pub(crate) Code, pub(crate) u32);

impl From<Code> for Rejected {
    fn from(code: Code) -> Self {
        Self(code, 0)
    }
}

impl Rejected {
    pub(super) fn reply(self, waiter: Waiter) -> Reply {
        Reply::rejection(waiter, self.0, self.1)
    }
}

/// The rejection for a request about a record that is not durable yet, if the request cannot wait
/// for the commit: too many requests wait already, or the record is another request's.
pub(super) const CANNOT_WAIT: Rejected = Rejected(Code::Overloaded, BUSY_RETRY_MS);

/// Retry delay when a channel or queue is full or down, milliseconds.
pub(super) const BUSY_RETRY_MS: u32 = 200;

impl Engine {
    /// While a leader lacks its lease, it rejects new payments and refunds.
    pub fn set_lacks_lease(&mut self, lacks_lease: bool) {
        self.leader.lacks_lease = lacks_lease;
    }

    /// Sites and clients retry `NOT_LEADER` by themselves, here or at the next leader.
    fn require_lease(&self) -> Result<(), Code> {
        if self.leader.lacks_lease { Err(Code::NotLeader) } else { Ok(()) }
    }

    /// Whether this replica's term as leader has begun, so that it has applied all earlier terms.
    pub fn leads(&self) -> bool {
        self.term.is_some()
    }

    /// Begins a term as leader. All open work is in doubt, and volatile state starts from the log.
    pub(super) fn lead(&mut self, term: u64, now: Now, out: &mut Outputs) {
        debug_assert_eq!(self.state.orders.len(), self.state.orders.committed);
        self.state.clear_leader_fields(usize::MAX);
        (self.term, self.site.last_term) = (Some(term), Some(term));
        // A new leader queries everything that is open anyway.
        self.site.late_successes.clear();
        self.state.reset_admission();
        self.leader.traces = self.state.traces.clone();
        self.leader.first_sequence = self.state.orders.committed;
        self.propose_channel_names(now, out);
        self.begin_resuming(now, out);
        // A new leader does not know which subscriber has which event, so it sends them all.
        self.rescan_events();
        self.run_due(now, out);
    }

    /// Ends a term as leader: drops the proposals and rejects the waiting requests.
    pub(super) fn step_down(&mut self, out: &mut Outputs) {
        if self.term.take().is_none() {
            return;
        }
        self.leader
            .waiters
            .drain_all(|waiter| out.replies.push(Reply::rejection(waiter, Code::NotLeader, 0)));
        self.drop_proposed_tombstones(out);
        self.reject_postponed(out);
        self.leader.probes.step_down(out);
        self.drop_deferred(out);
        self.give_up_contradictions(out);
        if self.mutated(Mutation::StepDownKeepsProposals) {
            return;
        }
        self.state.roll_back();
        self.state.clear_leader_fields(self.config.leader_change_batch);
        for (channel, config) in self.site.channels.iter_mut().zip(&self.config.channels) {
            channel.backlog = Backlog::new(config);
            (channel.in_flight, channel.charges) = (0, 0);
            channel.silent_since_us = None;
            channel.name_proposed = false;
            channel.reply_deadlines.clear();
            channel.grace_deadlines.clear();
            channel.ready.clear();
        }
        self.reset_delivery();
        let ended = std::mem::take(&mut self.leader);
        out.admin
            .extend(ended.tickets.into_iter().map(|ticket| (ticket, Err(AdminError::NotLeader))));
    }

    /// Returns the merchant's index. Fails unless this replica leads in the request's term.
    pub(super) fn merchant_of(&self, origin: &Origin) -> Result<u32, Rejected> {
        // A forwarded request executes only in its own term. A leader since then may have rejected
        // another copy of it, and so told the caller that no money moved.
        let is_stale = origin.term != 0 && self.term != Some(origin.term);
        if self.term.is_none() || is_stale && !self.mutated(Mutation::StaleForwardExecutes) {
            return Err(Code::NotLeader.into());
        }
        self.state.merchants.find(&origin.mch_id).ok_or(Code::UnknownMerchant.into())
    }

    /// Finds a merchant's payment by order ID or transaction ID, and returns its sequence.
    pub(super) fn find_order(
        &self,
        merchant: u32,
        order: &OrderRef,
        digest: &[u8; 16],
    ) -> Result<u64, Rejected> {
        let found = match order {
            OrderRef::OutTradeNo(no) => self.state.orders.find(digest, merchant, no),
            OrderRef::TransactionId(id) => self.sequence_of(*id).filter(|sequence| {
                self.state.orders.get(*sequence).is_some_and(|order| order.merchant == merchant)
            }),
        };
        found.ok_or(Code::OrderNotFound.into())
    }

    /// Proposes a higher format level. Its record must be alone in its log block, and nothing else
    /// may be proposed until it is applied: what was decided by the rules of one level is never
    /// applied by those of another.
    pub fn raise_level(&mut self, level: Level, now: Now, out: &mut Outputs) {
        debug_assert!(out.block.is_empty(), "a new level is alone in its block");
        self.propose(now, &Record::Level(level.number(), Namespace::NONE), out);
    }

    /// When [`crate::Input::Tick`] is wanted next, monotonic microseconds.
    pub fn next_due(&self) -> Option<u64> {
        if self.is_changing_role() {
            return Some(self.now.mono_us);
        }
        self.term?;
        let replies = self
            .site
            .channels
            .iter()
            .flat_map(|it| [it.reply_deadlines.first(), it.grace_deadlines.first()])
            .flatten();
        // A full channel needs no timer, because its next response frees capacity.
        let ready =
            self.site.channels.iter().zip(&self.config.channels).filter_map(|(channel, config)| {
                let usable =
                    channel.up && channel.name_ok && channel.in_flight < config.in_flight_max;
                let due_us =
                    channel.ready.first().map(|_| 0).or_else(|| channel.backlog.next_due());
                due_us.filter(|_| usable).map(|due_us| due_us.max(channel.budget.ready_at()))
            });
        let (waiters, outbox) = (self.leader.waiters.next_due(), self.events_due());
        [waiters, outbox, self.leader.resolver.next_due(), self.leader.contradictions.next_due()]
            .into_iter()
            .flatten()
            .chain(self.probes_due())
            .chain(self.leader.retries.next_due())
            .chain(self.leader.abandoned.next_due())
            .chain(replies.map(|(due, _)| due))
            .chain(ready)
            .min()
    }

    pub(crate) fn tick(&mut self, now: Now, out: &mut Outputs) {
        if self.term.is_none() {
            return self.state.clear_leader_fields(self.config.leader_change_batch);
        }
        self.continue_resuming(now, out);
        self.expire_waits(now, out);
        self.run_reply_timeouts(now, out);
        self.send_due_retries(now, out);
        // This comes first, or a backlog of polls would use up the channels' request budgets.
        self.close_abandoned(now, out);
        self.run_due(now, out);
        self.query_contradictions(now, out);
        self.deliver_due(now, out);
        self.run_probes(now, out);
    }

    fn propose(&self, now: Now, record: &Record<'_>, out: &mut Outputs) {
        debug_assert!(self.term.is_some(), "only a leader proposes");
        out.block_delay = match out.block_delay {
            _ if out.block.is_empty() => self.delay(record),
            Delay::None => Delay::None,
            earlier => earlier.min(self.delay(record)),
        };
        crate::record::append(&mut out.block, now.wall_us, record);
        out.block_records += 1;
    }

    fn delay(&self, record: &Record<'_>) -> Delay {
        let of =
            |sequence| self.state.orders.get(sequence).map(|it| (it.method, it.attempt.channel));
        let payment = match record {
            Record::Delivered { .. } => return Delay::Long,
            Record::Begin(begin) => Some((begin.method, begin.channel)),
            Record::Outcome(outcome) => of(outcome.sequence),
            Record::FollowUpStart(start) => of(start.sequence),
            Record::FollowUpOutcome(outcome) => of(outcome.sequence),
            Record::Doubt { sequence, .. } | Record::TradeEnd { sequence, .. } => of(*sequence),
            _ => None,
        };
        let is_wallet = |(method, channel)| {
            method != Method::Card && self.provider(channel).is_some_and(|it| it.cards.is_none())
        };
        if payment.is_some_and(is_wallet) { Delay::Short } else { Delay::None }
    }
}
