//! Probes: queries to providers about orders and refunds that a restore may have lost. They write
//! no record, and end when their leader steps down. The *lost log* is the records that the backup
//! lacks, and the *list* holds its charges and refunds, from imports and callbacks. *Adoption*
//! recreates a lost payment.

use super::UNAVAILABLE;
use super::backlog::{QueryLimiter, is_within_share};
use super::findings::Finding;
use super::screen::HeldRequest;
use super::verdict::{ProbeResult, State, Verdict};
use crate::Engine;
use crate::collections::Budget;
use crate::input::{Evidence, Input, Now, Operation, OperationId, Phase};
use crate::leader::Rejected;
use crate::order::CancelCause;
use crate::output::{Outputs, ProviderRequest, Send};
use crate::state::restore::Digest;
use protocol::channel::{ChannelRequest, charge_number, kind};
use protocol::code::Code;
use protocol::id::{ChannelNo, OutTradeNo, ShortText};
use protocol::money::Amount;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The attempt number that marks probes and callbacks about lost charges. No real request has it.
pub(super) const PROBE_ORDINAL: u8 = 127;
/// The bit that marks an operation ID's payment number (sequence) as belonging to no payment.
pub(super) const NO_PAYMENT: u64 = 1 << 43;
/// The most probes of one merchant in a shard.
const PROBES_MAX: usize = 4_096;
/// How often cancelled order IDs are compared with the list of lost charges, and get their markers.
const SWEEP_US: u64 = 5_000_000;

/// One request of a probe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProbeQuery {
    pub(super) channel: u16,
    /// An index into [`Engine::possible_accounts`]. A known payment uses its attempt's account.
    pub(super) account: u16,
    pub(super) ordinal: u8,
    pub(super) topic: Topic,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Charge,
    /// Closes an unpaid order.
    Close,
    /// Queries the charge again after the close.
    Recheck,
    /// Queries the charge of another of a payment link's payments, by its digest.
    NextTry(Digest),
    Refund(ChannelNo),
}

pub(super) struct Probe {
    pub(super) merchant: u32,
    pub(super) digest: Digest,
    pub(super) out_trade_no: OutTradeNo,
    /// The payment, if only a refund of it is unknown.
    pub(super) known: Option<u64>,
    /// The payment, if only its later attempts are unknown.
    pub(super) failover_of: Option<u64>,
    /// The request that started the probe, or `None` if the leader did.
    pub(super) request: Option<HeldRequest>,
    /// Whether the order ID comes from an import or callback, and not from a merchant's request.
    pub(super) is_claim: bool,
    /// Later requests for the order. Each is checked again when the probe ends.
    pub(super) waiting: Vec<HeldRequest>,
    /// The charge whose adoption is being committed.
    pub(super) adopted: Option<ProbeResult>,
    /// The start, in Unix microseconds. A result is only as recent as its query.
    pub(super) began_us: u64,
    results: BTreeMap<ProbeQuery, ProbeResult>,
    /// The account that each query used.
    pub(super) accounts: Vec<(ProbeQuery, Option<Arc<str>>)>,
    /// The IDs of the queries without a result.
    pending: Vec<u64>,
    due_us: Option<u64>,
}

impl Probe {
    pub(super) fn new(
        merchant: u32,
        digest: Digest,
        out_trade_no: OutTradeNo,
        known: Option<u64>,
        now: Now,
    ) -> Self {
        Self {
            merchant,
            digest,
            out_trade_no,
            known,
            failover_of: None,
            request: None,
            is_claim: false,
            waiting: Vec::new(),
            adopted: None,
            began_us: now.wall_us,
            results: BTreeMap::new(),
            accounts: Vec::new(),
            pending: Vec::new(),
            due_us: None,
        }
    }

    /// Returns the results of these queries, or else a verdict that sends the missing ones.
    pub(super) fn results(&self, queries: &[ProbeQuery]) -> Result<Vec<ProbeResult>, Verdict> {
        let all: Option<_> = queries.iter().map(|it| self.results.get(it).copied()).collect();
        let missing = queries.iter().filter(|it| !self.results.contains_key(it));
        all.ok_or_else(|| Verdict::Query(missing.copied().collect()))
    }

    pub(super) fn result(&self, query: ProbeQuery) -> Result<ProbeResult, Verdict> {
        self.results.get(&query).copied().ok_or_else(|| Verdict::Query(vec![query]))
    }

    pub(super) fn reject(self, rejection: Rejected, out: &mut Outputs) {
        let requests = self.request.iter().chain(&self.waiting);
        out.replies.extend(requests.map(|it| rejection.reply(it.origin.waiter)));
    }
}

/// A leader's probes.
#[derive(Default)]
pub(crate) struct Probes {
    pub(super) open: BTreeMap<Digest, Probe>,
    deadlines: BTreeSet<(u64, Digest)>,
    pending: BTreeMap<u64, (Digest, ProbeQuery, ChannelNo)>,
    /// Unsent queries, by channel. Their separate rate limit keeps probes and open payments from
    /// starving each other.
    queues: BTreeMap<u16, (Budget, VecDeque<Send>)>,
    /// Outstanding queries, by channel.
    limiters: BTreeMap<u16, QueryLimiter>,
    /// Open payments that the lost log has not refunded.
    pub(super) unreversed: BTreeSet<u64>,
    /// Open payments whose charge the lost log has refunded as an orphan (a late success).
    pub(super) orphans: BTreeSet<u64>,
    /// Whether a lost attempt may be paid, by open payment; `None` while it is being probed.
    pub(super) failovers: BTreeMap<u64, Option<bool>>,
    /// What providers have reported, by payment sequence and attempt ordinal.
    pub(super) findings: BTreeMap<(u64, u8), Finding>,
    /// The accounts that merchants have left and whose latest probe has failed, by channel, with
    /// that probe's merchant. The merchant's new payments are rejected while its probes fail.
    pub(super) failing_accounts: BTreeMap<(u16, Arc<str>), u32>,
    next_id: u32,
    next_sweep_us: u64,
    /// Cancelled or claimed orders that were found unpaid, with their list version at that time.
    pub(crate) swept: BTreeSet<(Digest, usize)>,
}

impl Probes {
    pub(crate) fn has_order(&self, digest: &Digest) -> bool {
        self.open.contains_key(digest)
    }

    pub(crate) fn step_down(&mut self, out: &mut Outputs) {
        for probe in std::mem::take(self).open.into_values() {
            probe.reject(Code::NotLeader.into(), out);
        }
    }

    pub(super) fn remove(&mut self, digest: &Digest) -> Option<Probe> {
        let probe = self.open.remove(digest)?;
        self.deadlines.remove(&(probe.due_us.unwrap_or_default(), *digest));
        for id in &probe.pending {
            self.pending.remove(id);
        }
        Some(probe)
    }
}

impl Engine {
    #[inline]
    pub(crate) fn probes_due(&self) -> Option<u64> {
        self.state.restore.since_ms()?;
        let probes = &self.leader.probes;
        let queues = probes.queues.values().filter(|(_, queue)| !queue.is_empty());
        let deadline = probes.deadlines.first().map(|(due_us, _)| *due_us);
        let sweep = self.has_sweep().then_some(probes.next_sweep_us);
        queues.map(|(budget, _)| budget.ready_at()).chain(deadline).chain(sweep).min()
    }

    pub(crate) fn run_probes(&mut self, now: Now, out: &mut Outputs) {
        while let Some(&(due_us, digest)) = self.leader.probes.deadlines.first()
            && due_us <= now.mono_us
            && let Some(probe) = self.leader.probes.remove(&digest)
        {
            probe.reject(UNAVAILABLE, out);
        }
        if self.has_sweep() && self.leader.probes.next_sweep_us <= now.mono_us {
            self.leader.probes.next_sweep_us = now.mono_us + SWEEP_US;
            self.sweep_cancelled(now, out);
            self.sweep_tombstones(now, out);
        }
        self.send_probe_queries(now, out);
    }

    fn has_sweep(&self) -> bool {
        !self.state.tombstones.since_restore.is_empty()
    }

    /// Returns a counter that rises when a charge of the order is listed, or confirmed by an
    /// import.
    pub(super) fn list_version(&self, order: Digest) -> usize {
        self.restore_window().charges(order).map(|(_, it)| 1 + usize::from(it.is_imported)).sum()
    }

    /// Whether an order without a payment is being probed, or has a listed charge that no probe
    /// has ruled out.
    pub(crate) fn may_adopt(&self, order: &Digest) -> bool {
        let (probes, listed) = (&self.leader.probes, self.list_version(*order));
        probes.has_order(order) || listed > 0 && !probes.swept.contains(&(*order, listed))
    }

    /// Probes for late charges of orders that were reported CLOSED, as no request will do so.
    fn sweep_cancelled(&mut self, now: Now, out: &mut Outputs) {
        if self.restore_window().lost.is_empty() {
            return;
        }
        let due = self.state.tombstones.since_restore.iter().filter_map(|(digest, no)| {
            (self.may_adopt(digest) && !self.leader.probes.has_order(digest)).then_some(())?;
            let merchant = self.state.tombstones.find(digest, now)?.merchant;
            let is_known = self.state.orders.find(digest, merchant, no).is_some();
            (!is_known).then(|| Probe::new(merchant, *digest, *no, None, now))
        });
        for probe in due.collect::<Vec<_>>() {
            self.advance_probe(probe, now, out);
        }
    }

    pub(super) fn on_probe_response(
        &mut self,
        id: u64,
        evidence: &Evidence,
        now: Now,
        out: &mut Outputs,
    ) {
        let probes = &mut self.leader.probes;
        probes.limiters.values_mut().for_each(|backlog| backlog.remove(id, now.mono_us));
        let Some((digest, query, charge_no)) = probes.pending.remove(&id) else { return };
        let Some(probe) = self.leader.probes.open.get(&digest) else { return };
        let mut found = ProbeResult::of(query, charge_no, evidence);
        if found.state == State::Unknown && self.list_replaces_query(probe, query) {
            found = ProbeResult { relies_on_list: true, ..ProbeResult::new(query, State::Absent) };
        }
        let probes = &mut self.leader.probes;
        let Some(probe) = probes.open.get_mut(&digest) else { return };
        probe.results.insert(query, found);
        probe.pending.retain(|other| *other != id);
        if probe.pending.is_empty()
            && let Some(probe) = probes.remove(&digest)
        {
            self.record_former_failures(&probe);
            self.advance_probe(probe, now, out);
        }
    }

    /// Whether the imported list stands in for a failed query at a former account, which may reject
    /// all queries. The list must have the order, or cover the last time at which it could be paid.
    fn list_replaces_query(&self, probe: &Probe, query: ProbeQuery) -> bool {
        let (channel, since_ms) = (query.channel, self.restore_window().since_ms);
        let quiet_ms = since_ms + self.contract(channel).max_msg_life_us / 1000;
        let quiet_ms = quiet_ms.max(self.list_end_ms(channel));
        let until_ms = match probe.request.as_ref().map(HeldRequest::input) {
            _ if self.list_version(probe.digest) > 0 => since_ms,
            _ if !self.has_offers(channel) => quiet_ms,
            Some(Input::Pay(pay)) => {
                pay.time_expire_ms.min(self.lost_orders_end_ms()).max(quiet_ms)
            }
            _ => self.lost_orders_end_ms(),
        };
        matches!(query.topic, Topic::Charge | Topic::NextTry(_))
            && self.probed_account(probe.merchant, query).is_some_and(|account| {
                self.account(probe.merchant, channel) != Some(account)
                    && self.has_list(channel, account, until_ms)
            })
    }

    pub(super) fn probed_account(&self, merchant: u32, query: ProbeQuery) -> Option<&Arc<str>> {
        self.possible_accounts(merchant, query.channel).nth(query.account.into())
    }

    /// Returns an attempt's queries, one per account. Without an account, its result is unknown.
    pub(super) fn account_queries(
        &self,
        merchant: u32,
        channel: u16,
        ordinal: u8,
    ) -> impl Iterator<Item = ProbeQuery> {
        let indexes = (0..=u16::MAX).take(self.possible_accounts(merchant, channel).count().max(1));
        indexes.map(move |account| ProbeQuery { channel, account, ordinal, topic: Topic::Charge })
    }

    pub(super) fn advance_probe(&mut self, mut probe: Probe, now: Now, out: &mut Outputs) {
        // Assigning an account changes the accounts' indexes.
        if probe
            .accounts
            .iter()
            .any(|(at, it)| self.probed_account(probe.merchant, *at) != it.as_ref())
        {
            probe.results.clear();
            probe.accounts.clear();
        }
        let input = probe.request.as_ref().map(HeldRequest::input);
        // These responses skip the read barrier, so only the lease rules out a newer leader.
        let verdict = match self.require_lease() {
            Ok(()) => self.verdict(&probe, input.as_ref(), now),
            Err(code) => Verdict::Reject(code.into()),
        };
        drop(input);
        self.apply_verdict(probe, verdict, now, out);
    }

    pub(super) fn apply_verdict(
        &mut self,
        probe: Probe,
        verdict: Verdict,
        now: Now,
        out: &mut Outputs,
    ) {
        let result = match verdict {
            Verdict::Query(queries) => return self.queue_probe_queries(probe, &queries, now, out),
            Verdict::Adopt(found) => return self.adopt(probe, found, now, out),
            Verdict::RecordRefund(sequence, refund) => {
                self.record_lost_refund(sequence, refund, now, out)
            }
            Verdict::Cancel(sequence) => {
                self.start_cancel(sequence, CancelCause::Merchant, now, out);
                return self.screen_again(probe.waiting, now, out);
            }
            Verdict::Orphan(sequence) => {
                self.leader.probes.orphans.insert(sequence);
                self.query_soon(sequence, now, out);
                return self.screen_again(probe.waiting, now, out);
            }
            Verdict::Failover(sequence, may_be_paid) => {
                self.leader.probes.failovers.insert(sequence, Some(may_be_paid));
                self.query_soon(sequence, now, out);
                return self.screen_again(probe.waiting, now, out);
            }
            Verdict::Reject(rejection) => Err(rejection),
            Verdict::Proceed => Ok(()),
        };
        match (&probe.request, result) {
            (Some(request), Ok(())) => self.execute(request, now, out),
            (Some(request), Err(rejection)) => {
                out.replies.push(rejection.reply(request.origin.waiter))
            }
            (None, Ok(())) => self.note_nothing_found(&probe, now, out),
            (None, Err(_)) => {}
        }
        self.screen_again(probe.waiting, now, out);
    }

    fn note_nothing_found(&mut self, probe: &Probe, now: Now, out: &mut Outputs) {
        if let Some(sequence) = probe.known {
            self.leader.probes.unreversed.insert(sequence);
            self.query_soon(sequence, now, out);
        } else {
            let listed = self.list_version(probe.digest);
            self.leader.probes.swept.insert((probe.digest, listed));
        }
    }

    pub(super) fn screen_again(&mut self, requests: Vec<HeldRequest>, now: Now, out: &mut Outputs) {
        for request in requests {
            if let Err(code) = self.require_lease() {
                out.replies.push(Rejected::from(code).reply(request.origin.waiter));
            } else if !self.screen_input(&request.input(), now, out) {
                self.execute(&request, now, out);
            }
        }
    }

    #[inline(never)]
    fn execute(&mut self, request: &HeldRequest, now: Now, out: &mut Outputs) {
        let result = self.dispatch(request.input(), now, out);
        debug_assert!(result.is_ok(), "only a block can fail");
    }

    fn queue_probe_queries(
        &mut self,
        mut probe: Probe,
        queries: &[ProbeQuery],
        now: Now,
        out: &mut Outputs,
    ) {
        self.leader.probes.limiters.values_mut().for_each(|backlog| backlog.expire(now.mono_us));
        if probe.due_us.is_none() && !self.has_probe_capacity(probe.merchant, queries) {
            return probe.reject(UNAVAILABLE, out);
        }
        let due_us = *probe.due_us.get_or_insert(now.mono_us + self.config.sync_wait_us);
        for &query in queries {
            probe.accounts.push((query, self.probed_account(probe.merchant, query).cloned()));
            let Some(send) = self.probe_request(&probe, query, now) else {
                probe.results.insert(query, ProbeResult::new(query, State::Unknown));
                continue;
            };
            let per_second = self.contract(query.channel).resolver_per_second;
            let (probes, id) = (&mut self.leader.probes, send.operation.sequence);
            probes.next_id = probes.next_id.wrapping_add(1);
            probes.pending.insert(id, (probe.digest, query, send.request.charge_no));
            probe.pending.push(id);
            let empty = QueryLimiter::new(self.config.sync_wait_us);
            probes.limiters.entry(query.channel).or_insert(empty).add(
                id,
                probe.merchant,
                now.mono_us,
            );
            let new = || (Budget::new(per_second), VecDeque::new());
            probes.queues.entry(query.channel).or_insert_with(new).1.push_back(send);
        }
        if probe.pending.is_empty() {
            return self.advance_probe(probe, now, out);
        }
        self.leader.probes.deadlines.insert((due_us, probe.digest));
        self.leader.probes.open.insert(probe.digest, probe);
        self.send_probe_queries(now, out);
    }

    /// Whether a new probe may start. Behind more than a second's worth of queued queries, it would
    /// use up budget and still time out.
    fn has_probe_capacity(&self, merchant: u32, queries: &[ProbeQuery]) -> bool {
        let probes = &self.leader.probes;
        let has_capacity = |it: &ProbeQuery| {
            let max = self.contract(it.channel).resolver_per_second as usize;
            let queued = probes.queues.get(&it.channel).map_or(0, |(_, queue)| queue.len());
            probes.limiters.get(&it.channel).is_none_or(|backlog| {
                backlog.has_capacity(merchant)
                    && is_within_share(queued, backlog.count_of(merchant), max)
            })
        };
        let own = probes.limiters.values().map(|it| it.count_of(merchant)).sum();
        is_within_share(probes.open.len(), own, PROBES_MAX) && queries.iter().all(has_capacity)
    }

    fn send_probe_queries(&mut self, now: Now, out: &mut Outputs) {
        let Probes { queues, pending, .. } = &mut self.leader.probes;
        for (budget, queue) in queues.values_mut() {
            while let Some(send) = queue.front() {
                let is_wanted = pending.contains_key(&send.operation.sequence);
                if is_wanted && !budget.take(now.mono_us) {
                    break;
                }
                out.sends.extend(queue.pop_front().filter(|_| is_wanted));
            }
        }
    }

    /// The digest in an order's IDs at a channel.
    pub(super) fn digest_at(&self, channel: u16, order: &Digest) -> Digest {
        self.namespace().provider_digest(order, self.provider(channel).is_some())
    }

    /// Builds a query's request, or returns `None` if the channel cannot be queried now.
    fn probe_request(&self, probe: &Probe, query: ProbeQuery, now: Now) -> Option<Send> {
        let ProbeQuery { channel, ordinal, topic, .. } = query;
        self.is_up(channel).then_some(())?;
        let (operation, kind, refund_no) = match topic {
            Topic::Close => (Operation::Reverse, kind::REVERSE, None),
            Topic::Refund(id) => (Operation::QueryFollowUp, kind::QUERY_REFUND, Some(id)),
            _ => (Operation::Query, kind::QUERY, None),
        };
        let order = if let Topic::NextTry(next) = topic { next } else { probe.digest };
        let charge_no = charge_number(&self.digest_at(channel, &order), ordinal);
        // The term keeps a response to an earlier leadership from passing for a new one.
        let sequence =
            NO_PAYMENT | (self.term? & 0x7ff) << 32 | u64::from(self.leader.probes.next_id);
        let (amount, (.., currency)) = (Amount::new(1)?, self.typical_payment(channel));
        let (shard, phase) = (self.config.shard, Phase::Open);
        Some(Send {
            channel,
            term: 0,
            since_us: 0,
            priority: crate::output::Priority::Normal,
            operation: OperationId { shard, sequence, operation, ordinal: PROBE_ORDINAL, phase },
            request: ChannelRequest {
                kind,
                charge_no,
                refund_no,
                amount,
                currency,
                time_expire_ms: 0,
            },
            provider: match probe.known {
                Some(sequence) => self.request_data(channel, sequence, operation, ordinal),
                None if !self.contract(channel).needs_payer() => None,
                None => Some(Arc::new(self.probe_details(probe, query, amount, now)?)),
            },
        })
    }

    fn probe_details(
        &self,
        probe: &Probe,
        query: ProbeQuery,
        total: Amount,
        now: Now,
    ) -> Option<ProviderRequest> {
        let account = self.probed_account(probe.merchant, query)?;
        let (method, scene, _) = self.typical_payment(query.channel);
        Some(ProviderRequest {
            account: Arc::clone(account),
            grant: self.grant(probe.merchant, account),
            total,
            begun_ms: now.wall_us / 1000,
            charge_begun_ms: now.wall_us / 1000,
            freezes: false,
            store: None,
            receiver: None,
            method,
            scene,
            channel_ref: ShortText::EMPTY,
            reason: None,
            mch_id: self.state.merchants.at(probe.merchant).merchant.mch_id,
            out_trade_no: probe.out_trade_no,
            may_be_retry: false,
            payer: None,
            card: None,
        })
    }
}
