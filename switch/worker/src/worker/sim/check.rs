//! Checks the numbered invariants of `docs/internals/state-machine.md` (section C13) throughout a
//! simulation, against the providers' ledgers, all sites' committed logs and every response.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::channel::{ChannelStatus, charge_number};
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::{MchId, ShortText};
use protocol::message::{Offer, OrderReply, RefundReply};
use storage::{CHAIN_START, chain_next};

use super::setup::{LIMITED_BURST, LIMITED_INTERVAL_US, MS, SECOND, Setup};
use super::site::Process;
use crate::engine::input::{Operation, OperationId};
use crate::engine::order::{AttemptState, FollowUpKind};
use crate::engine::output::{AlarmKind, Outputs, Send};
use crate::engine::record::{Begin, Record, Records};
use crate::engine::testing::providers::{Channels, Charge, check_follow_ups, shares};
use crate::engine::{Engine, Now, OrderView};

/// A block (Raft entry) of a shard's log that some site has applied.
struct Block {
    term: u64,
    chain: [u8; 32],
    bytes: Bytes,
}

/// A shard's log as far as any site has applied it, and a *shadow* engine that replays it.
struct Shard {
    log: Vec<Block>,
    /// The highest commit index of any leader.
    committed: u64,
    shadow: Engine,
    /// The state's hash at every `HASH_EVERY`th index.
    hashes: BTreeMap<u64, [u8; 32]>,
    /// The timestamps of the rate-limited merchant's accepted payments.
    limited: Vec<u64>,
}

/// States are compared once in this many blocks, because hashing reads the whole state.
const HASH_EVERY: u64 = 4;

pub(super) struct Checker {
    shards: Vec<Shard>,
    /// The elected site by shard and term, and when the election was seen.
    leaders: BTreeMap<(u16, u64), (u8, u64)>,
    /// The charge IDs whose BEGIN record, which starts a payment, is committed.
    began: BTreeSet<String>,
    /// The requests whose BEGIN is committed, and those whose response said that no money moved.
    executed: BTreeSet<u64>,
    rejected: BTreeSet<u64>,
    /// The final states that clients received, by key (an index into `Setup::keys`).
    outcomes: BTreeMap<usize, OrderState>,
    /// Keys that were reported closed before their payment arrived. None may be accepted later.
    closed_early: BTreeSet<usize>,
    refund_outcomes: BTreeMap<(usize, u8), RefundState>,
    /// The sequence numbers of the delivered events, by key.
    events: BTreeMap<usize, BTreeSet<u32>>,
    /// How often the format level of a non-empty log was raised.
    pub(super) raised: u64,
    /// Merchants that the log knows.
    pub(super) merchants: BTreeSet<MchId>,
    /// The shards and provider kinds for which the log has an account.
    pub(super) accounts: BTreeSet<(u16, ShortText)>,
    /// The texts of the committed offers. Each text is the ID of its charge.
    offers: BTreeSet<String>,
    /// The attempts and follow-ups (such as refunds) whose unknown outcome raised an alarm: the
    /// shard, the payment's sequence, and the number within the payment.
    alarmed: BTreeSet<(usize, u64, u8)>,
    /// Each attempt's first charge, by shard, sequence and ordinal.
    pub(super) first_charges: BTreeMap<(u16, u64, u8), FirstCharge>,
    /// Whether to print the log as it grows, for debugging one seed.
    verbose: bool,
}

/// The first charge of the latest leader whose predecessors sent none.
pub(super) struct FirstCharge {
    pub(super) at_us: u64,
    /// When the shard's leader had been elected.
    pub(super) elected_us: u64,
    term: u64,
    has_left: bool,
}

impl Checker {
    pub(super) fn new(setup: &Setup, verbose: bool) -> Self {
        let shard = |shard| {
            let mut shadow = Engine::new(setup.engine(shard));
            shadow.break_rule(setup.rule());
            Shard {
                log: Vec::new(),
                committed: 0,
                shadow,
                hashes: BTreeMap::new(),
                limited: Vec::new(),
            }
        };
        Self {
            shards: (0..setup.shards).map(shard).collect(),
            leaders: BTreeMap::new(),
            began: BTreeSet::new(),
            executed: BTreeSet::new(),
            rejected: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            closed_early: BTreeSet::new(),
            refund_outcomes: BTreeMap::new(),
            events: BTreeMap::new(),
            raised: 0,
            merchants: BTreeSet::new(),
            accounts: BTreeSet::new(),
            offers: BTreeSet::new(),
            alarmed: BTreeSet::new(),
            first_charges: BTreeMap::new(),
            verbose,
        }
    }

    /// Notes a request that an engine has released. A leader restarts the payer's time before it can
    /// know whether its charge leaves the site.
    pub(super) fn note_release(&mut self, send: &Send, at_us: u64) {
        let (id, term) = (send.operation, send.term);
        let attempt = (id.shard, id.sequence, id.ordinal);
        let is_first = |it: &FirstCharge| it.has_left || it.term >= term;
        if id.operation == Operation::Charge
            && !self.first_charges.get(&attempt).is_some_and(is_first)
        {
            let elected_us = self.elected_us(id.shard);
            self.first_charges
                .insert(attempt, FirstCharge { at_us, elected_us, term, has_left: false });
        }
    }

    /// Notes that a charge may reach its provider, so that no later one is the first.
    pub(super) fn note_charge_left(&mut self, id: OperationId) {
        let first = self.first_charges.get_mut(&(id.shard, id.sequence, id.ordinal));
        first.expect("it was released").has_left = true;
    }

    /// Returns the number of terms in which a leader was elected.
    pub(super) fn terms(&self) -> usize {
        self.leaders.len()
    }

    pub(super) fn last_election_us(&self) -> u64 {
        self.leaders.values().map(|(_, at_us)| *at_us).max().unwrap_or(0)
    }

    /// Returns when a shard's newest leader was elected.
    pub(super) fn elected_us(&self, shard: u16) -> u64 {
        self.leaders.range((shard, 0)..=(shard, u64::MAX)).next_back().map_or(0, |(_, it)| it.1)
    }

    pub(super) fn has_alarmed(&self, shard: u16, sequence: u64, ordinal: u8) -> bool {
        self.alarmed.contains(&(shard.into(), sequence, ordinal))
    }

    /// Returns how often a site was elected in a period.
    pub(super) fn election_count(&self, site: u8, from_us: u64, until_us: u64) -> usize {
        let of =
            |(leader, at_us): &&(u8, u64)| *leader == site && (from_us..until_us).contains(at_us);
        self.leaders.values().filter(of).count()
    }

    /// Returns the number of committed blocks in all shards.
    pub(super) fn blocks(&self) -> usize {
        self.shards.iter().map(|shard| shard.log.len()).sum()
    }

    pub(super) fn applied(&self, shard: u16) -> u64 {
        self.shards[usize::from(shard)].log.len() as u64
    }

    pub(super) fn shadow(&self, shard: u16) -> &Engine {
        &self.shards[usize::from(shard)].shadow
    }

    pub(super) fn view(&self, setup: &Setup, key: usize) -> Option<OrderView> {
        let key = &setup.keys[key];
        self.shadow(key.shard).order_view(&key.mch_id, &key.out_trade_no)
    }

    /// Checks a site after a turn: elections, logs, states.
    pub(super) fn check_site(
        &mut self,
        site: u8,
        process: &mut Process,
        now_us: u64,
        setup: &Setup,
    ) {
        // The simulated providers are honest: each response was true when it was sent.
        let conflicts = process.shared.metrics.alarm(AlarmKind::Conflict).value();
        let quiet = conflicts == 0 || setup.flaw.is_some();
        assert!(quiet, "C8: site {site} reports a conflict");
        let violations = process.shared.metrics.alarm(AlarmKind::InvariantViolated).value();
        assert!(violations == 0, "7-8: site {site} reports a violated invariant");
        self.check_replay(site, process, setup);
        for (at, shard) in process.worker.shards.iter_mut().enumerate() {
            let replica = &shard.replica;
            if replica.is_elected() {
                let key = (at as u16, replica.term());
                let (leader, _) = *self.leaders.entry(key).or_insert((site, now_us));
                assert_eq!(leader, site, "two leaders of shard {at} in term {}", key.1);
                let committed = &mut self.shards[at].committed;
                *committed = replica.committed().max(*committed);
            }
            assert!(!replica.leads() || setup.witness != Some(site), "a witness leads shard {at}");
            assert!(!replica.leads() || shard.gap.is_none(), "site {site} leads without history");
            let doubts =
                shard.rig.alarms.drain(..).filter(|it| it.kind == AlarmKind::InDoubtTooLong);
            self.alarmed.extend(doubts.map(|it| (at, it.sequence, it.ordinal)));
            let applied = shard.engine.applied();
            for (index, term, bytes) in shard.tap.drain(..) {
                self.check_block(site, at, index, term, bytes, setup);
            }
            if process.checked[at] == applied {
                continue;
            }
            let known = &self.shards[at];
            let block = known.log.get(applied as usize - 1);
            let block = block.unwrap_or_else(|| panic!("site {site} applied {applied} by itself"));
            let chain = shard.replica.chain(applied).unwrap_or(block.chain);
            assert_eq!(chain, block.chain, "logs of shard {at} differ at {applied}, site {site}");
            if let Some(hash) = known.hashes.get(&applied) {
                let same = shard.engine.state_hash() == *hash;
                assert!(same, "state of shard {at} at {applied} differs at site {site}");
            }
            process.checked[at] = applied;
        }
    }

    /// Checks the blocks that a restart was the first to apply. Two followers can commit a block
    /// before their leader has written it, and the leader can crash right after that write.
    fn check_replay(&mut self, site: u8, process: &Process, setup: &Setup) {
        let log = &process.worker.log;
        for (at, shard) in process.worker.shards.iter().enumerate() {
            let replayed = shard.tap.first().map_or(shard.engine.applied(), |first| first.0 - 1);
            let known = &self.shards[at];
            for index in known.log.len() as u64 + 1..=replayed.min(known.committed) {
                let route = log.plan_read(at as u16, index, index + 1).expect("it was replayed");
                let mut blocks = Vec::new();
                let read = log.reader().blocks(&route, usize::MAX, &mut |frame| {
                    blocks.push((frame.term, Bytes::copy_from_slice(frame.payload)));
                });
                read.expect("it was replayed");
                let (term, bytes) = blocks.swap_remove(0);
                self.check_block(site, at, index, term, bytes, setup);
            }
        }
    }

    /// Invariant 12: a leader that was replaced stops sending when its lease ends.
    pub(super) fn check_send(&self, shard: u16, term: u64, now_us: u64, lease_us: u64) {
        let newer = self.leaders.range((shard, term + 1)..=(shard, u64::MAX)).next();
        if let Some((&(_, newer), &(leader, elected_us))) = newer {
            let late = now_us.saturating_sub(elected_us + lease_us);
            assert!(late == 0, "12: term {term} sends {late} us after {leader} leads in {newer}");
        }
    }

    fn check_block(
        &mut self,
        site: u8,
        at: usize,
        index: u64,
        term: u64,
        bytes: Bytes,
        setup: &Setup,
    ) {
        let shard = &mut self.shards[at];
        if let Some(known) = shard.log.get(index as usize - 1) {
            let same = known.term == term && known.bytes == bytes;
            assert!(same, "logs of shard {at} differ at {index}");
            return;
        }
        let before = shard.log.last().map_or(CHAIN_START, |block| block.chain);
        let block = Block { term, chain: chain_next(&before, &bytes), bytes };
        assert_eq!(index as usize, shard.log.len() + 1, "site {site} applied out of order");
        self.scan(at, &block.bytes, setup);
        let of_shard = |key: &usize| usize::from(setup.keys[*key].shard) == at;
        let keys: Vec<usize> = (0..setup.keys.len()).filter(of_shard).collect();
        let before: Vec<_> = keys.iter().map(|key| self.view(setup, *key)).collect();
        let shard = &mut self.shards[at];
        let mut out = Outputs::default();
        let applied = shard.shadow.apply(index, block.term, &block.bytes, Now::default(), &mut out);
        applied.unwrap_or_else(|error| panic!("block {index} of shard {at}: {error}"));
        shard.log.push(block);
        if index.is_multiple_of(HASH_EVERY) {
            shard.hashes.insert(index, shard.shadow.state_hash());
        }
        for (key, before) in keys.into_iter().zip(before) {
            let Some(before) = before else { continue };
            let now = self.view(setup, key).expect("payments stay");
            self.check_contracts(key, &now, setup);
            assert!(!before.state.is_final() || now.state == before.state, "11: {key} moved on");
            if before.follow_ups.is_empty() && !now.follow_ups.is_empty() {
                // Follow-ups reuse the ordinals of attempts, whose alarms must not count for them.
                self.alarmed.retain(|it| (it.0, it.1) != (at, now.sequence));
            }
            for (old, new) in before.attempts.iter().zip(&now.attempts) {
                let moved = old.state.is_definitive() && old.state != new.state;
                assert!(!moved, "11: {key} attempt left {:?}", old.state);
            }
        }
    }

    /// Checks a payment's attempts against the contracts of their products
    /// (docs/internals/state-machine.md, section C16).
    fn check_contracts(&self, key: usize, view: &OrderView, setup: &Setup) {
        for attempt in &view.attempts {
            let Some(product) = setup.product(attempt.channel) else { continue };
            let waits = matches!(attempt.state, AttemptState::Unknown | AttemptState::Awaiting);
            let unseen =
                product.contract.rules.offers && !self.offers.contains(attempt.charge_no.as_str());
            assert!(!waits || !unseen, "C16: {key} waits for an order that nobody can pay");
            let is_last = usize::from(attempt.ordinal) == view.attempts.len();
            assert!(
                is_last || product.contract.rules.may_fail_over,
                "C16: {key} uses the payer's code again"
            );
        }
    }

    /// Checks that an offer is committed before it leaves a site.
    pub(super) fn check_offer(&self, offer: &Offer) {
        assert!(self.offers.contains(&offer.text), "C16: {} is shown uncommitted", offer.text);
    }

    /// Checks invariants 7 and 13 on the log, and records the charges that began.
    fn scan(&mut self, at: usize, block: &[u8], setup: &Setup) {
        // Attempts that end earlier in this very block.
        let mut ended = BTreeSet::new();
        let parsed = |stamped: Result<_, _>| stamped.expect("block: a committed one is unreadable");
        let records = || Records::new(block).expect("stamp").map(parsed);
        if records().any(|stamped| matches!(stamped.record, Record::Level(..))) {
            assert_eq!(records().count(), 1, "a new level is not alone in its block");
            self.raised += u64::from(!self.shards[at].shadow.is_blank());
        }
        for stamped in records() {
            if self.verbose {
                let mut line = String::new();
                stamped.to_json(&mut line);
                println!("{:>10} shard {at} log {line}", "");
            }
            match stamped.record {
                Record::Begin(begin) if !begin.is_marker() => {
                    self.check_begin(at, &begin, stamped.at_us, setup);
                }
                Record::Outcome(outcome) => {
                    self.offers.extend(outcome.offer.map(|offer| offer.text.clone()));
                    if matches!(outcome.attempt_state, AttemptState::Declined | AttemptState::Void)
                    {
                        ended.insert((outcome.sequence, outcome.attempt));
                    }
                }
                Record::NextAttempt(next) => {
                    let view = (0..setup.keys.len())
                        .filter(|key| usize::from(setup.keys[*key].shard) == at)
                        .filter_map(|key| Some((key, self.view(setup, key)?)))
                        .find(|(_, view)| view.sequence == next.sequence);
                    let (key, view) = view.expect("an attempt of a known payment");
                    let over =
                        |s: AttemptState| matches!(s, AttemptState::Declined | AttemptState::Void);
                    let proven = view.attempts.iter().all(|attempt| {
                        over(attempt.state) || ended.contains(&(next.sequence, attempt.ordinal))
                    });
                    assert!(proven, "7: {key} starts attempt {} before proof", next.ordinal);
                    let digest = &setup.keys[key].digest;
                    self.began.insert(charge_number(digest, next.ordinal).to_string());
                }
                Record::MerchantPut(put) => {
                    self.merchants.insert(put.merchant.mch_id);
                }
                Record::AccountPut(put) => {
                    self.accounts.insert((at as u16, put.kind));
                }
                _ => {}
            }
        }
    }

    /// Records that a client received a rejection, which means no money moved (invariant 27).
    pub(super) fn on_rejection(&mut self, request: u64) {
        assert!(!self.executed.contains(&request), "27: request {request} began and is rejected");
        self.rejected.insert(request);
    }

    fn check_begin(&mut self, at: usize, begin: &Begin<'_>, at_us: u64, setup: &Setup) {
        let request = begin.device_hash;
        assert!(!self.rejected.contains(&request), "27: request {request} was rejected and begins");
        self.executed.insert(request);
        self.began.insert(charge_number(&begin.digest, 1).to_string());
        let mut closed = self.closed_early.iter().map(|key| &setup.keys[*key]);
        let is_closed = closed.any(|key| key.digest == begin.digest);
        assert!(!is_closed, "3: {} begins behind its cancel", begin.out_trade_no);
        // With a large clock skew, the sites compute a different allowance.
        if begin.mch_id != setup.limited_merchant().mch_id || setup.skew_us > SECOND {
            return;
        }
        let stamps = &mut self.shards[at].limited;
        stamps.push(at_us);
        for (from, first) in stamps.iter().enumerate() {
            let taken = (stamps.len() - from) as u64;
            let elapsed = at_us.saturating_sub(*first) + 2 * setup.skew_us + MS;
            let allowed = u64::from(LIMITED_BURST) + elapsed.div_ceil(LIMITED_INTERVAL_US);
            assert!(taken <= allowed, "13: {taken} pays within {elapsed} us, {allowed} allowed");
        }
    }

    /// Checks a request that reaches a provider (invariant 2).
    pub(super) fn check_request(&self, send: &Send) {
        let charge_id = send.request.charge_no.to_string();
        assert!(self.began.contains(&charge_id), "2: {charge_id} has no committed BEGIN");
    }

    /// Checks a response that leaves a site (invariants 3, 4, 6).
    pub(super) fn check_response(&self, key: usize, body: &OrderReply, setup: &Setup) {
        let durable = self.view(setup, key).map(|view| view.state);
        let has_id = body.transaction_id.is_some();
        assert!(!has_id || durable.is_some(), "6: {key} told before it was committed");
        if is_outcome(body) && !has_id {
            assert_eq!((durable, body.state), (None, OrderState::Closed), "6: {key}");
        } else if is_outcome(body) {
            assert_eq!(
                durable,
                Some(body.state),
                "6: {key} got its outcome before it was committed"
            );
        }
    }

    /// Records a response about a payment that a client received (invariants 3 and 4). Returns
    /// whether it is the first to report the order as closed without a payment.
    pub(super) fn on_response(&mut self, key: usize, body: &OrderReply) -> bool {
        if is_outcome(body) && body.transaction_id.is_none() {
            return self.closed_early.insert(key);
        }
        if is_outcome(body) {
            let before = self.outcomes.insert(key, body.state);
            let same = before.is_none_or(|before| before == body.state);
            assert!(same, "4: {key} was {before:?}, is {:?}", body.state);
        }
        false
    }

    pub(super) fn on_refund_response(&mut self, key: usize, refund: u8, body: &RefundReply) {
        if body.code == Code::Ok && matches!(body.state, RefundState::Success | RefundState::Failed)
        {
            let before = self.refund_outcomes.insert((key, refund), body.state);
            let same = before.is_none_or(|before| before == body.state);
            assert!(same, "4: refund {refund} of {key} was {before:?}, is {:?}", body.state);
        }
    }

    pub(super) fn on_event(&mut self, key: usize, sequence: u32) {
        self.events.entry(key).or_default().insert(sequence);
    }

    /// Checks one payment against the providers' ledgers (invariants 1, 2, 3, 8, 9, 10).
    pub(super) fn check_ledgers(&self, key: usize, channels: &Channels, setup: &Setup) {
        let prefix = &setup.keys[key].prefix;
        let moved = channels.charges(prefix).filter(|charge| charge.net_amount() > 0).count();
        assert!(moved <= 1, "1: {key} is charged {moved} times");
        let twice = channels.charges(prefix).any(|charge| charge.charged > 1);
        assert!(!twice, "1: {key} is charged twice under one number");
        let balance: i64 = channels.charges(prefix).map(|charge| charge.net_amount()).sum();
        let charged = channels.charges(prefix).filter(|charge| charge.charged == 1).count();
        match self.outcomes.get(&key) {
            Some(OrderState::Failed | OrderState::Closed) => {
                assert_eq!(balance, 0, "3: {key} reported as not paid but charged");
            }
            Some(OrderState::Paid) => assert_eq!(charged, 1, "3: {key} reported as PAID"),
            _ => {}
        }
        let Some(view) = self.view(setup, key) else {
            assert_eq!(charged, 0, "2: {key} has no BEGIN");
            return;
        };
        check_offers(key, &view, channels);
        check_refunds(key, &view, channels, prefix);
        shares::check(key, &view, channels, prefix);
    }

    /// Final check: everything has ended, all sites agree, the books balance, and everything
    /// acknowledged is present (invariants 6, 14, 16 to 20).
    pub(super) fn check_end(&self, channels: &Channels, setup: &Setup) {
        for key in 0..setup.keys.len() {
            self.check_ledgers(key, channels, setup);
            let view = self.view(setup, key);
            let state = view.as_ref().map(|view| view.state);
            if let Some(outcome) = self.outcomes.get(&key) {
                assert_eq!(state, Some(*outcome), "6: the outcome of {key} is gone");
            }
            let Some(view) = view else { continue };
            for ((_, refund), outcome) in self.refund_outcomes.range((key, 0)..=(key, u8::MAX)) {
                let id = refund_id(*refund);
                let found = view.follow_ups.iter().find(|r| r.out_refund_no.as_str() == id);
                let state = found.map(|refund| refund.state);
                assert_eq!(state, Some(*outcome), "6: refund {refund} of {key} is gone");
            }
            let prefix = &setup.keys[key].prefix;
            let balance: i64 = channels.charges(prefix).map(|charge| charge.net_amount()).sum();
            let paid = view.state == OrderState::Paid;
            let capture = view.follow_ups.iter().find(|it| it.kind == FollowUpKind::Capture);
            let is_reserved = |charge: &Charge| charge.state == Some(ChannelStatus::Pending);
            assert!(
                !setup.authorises || !channels.charges(prefix).any(is_reserved),
                "20: the amount of {key} stays reserved"
            );
            let taken = capture.map_or(view.amount, |capture| capture.amount);
            let expected = if paid { taken - view.refunded } else { 0 };
            assert_eq!(balance, expected, "20: books of {key}: {view:?}");
            let seen = self.events.get(&key).cloned().unwrap_or_default();
            let all: BTreeSet<u32> = (1..=seen.len() as u32).collect();
            let notified = !seen.is_empty();
            assert!(notified == setup.keys[key].notify && seen == all, "14: {key} events {seen:?}");
        }
    }
}

pub(super) fn refund_id(refund: u8) -> String {
    format!("refund-{refund}")
}

fn is_outcome(body: &OrderReply) -> bool {
    matches!(body.code, Code::Ok | Code::OrderPaid) && body.state.is_final()
}

/// Checks that no attempt ends while a payer can still pay its offer.
fn check_offers(key: usize, view: &OrderView, channels: &Channels) {
    for attempt in view.attempts.iter().filter(|attempt| attempt.state.is_definitive()) {
        let is_payable = channels.charges(attempt.charge_no.as_str()).any(Charge::is_payable);
        assert!(!is_payable, "3: {} while its payer can still pay: {key}", view.state.name());
    }
}

fn check_refunds(key: usize, view: &OrderView, channels: &Channels, prefix: &str) {
    check_follow_ups(key, view);
    for charge in channels.charges(prefix) {
        let (refunded, taken) = (charge.refunded(), charge.taken());
        assert!(refunded <= taken, "8: {key} gave back {refunded} of a charge that holds {taken}");
        for refund_no in charge.refunds.keys().filter(|id| !charge.shares.contains_key(*id)) {
            let known = view.follow_ups.iter().any(|r| r.refund_no.as_str() == refund_no);
            assert!(known, "9: {key} refund {refund_no} has no record");
        }
    }
}
