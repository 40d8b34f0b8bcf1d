//! Feeds the risk rules with the blocks (Raft entries) that the books apply, and shares the
//! *watcher*, which holds the rules' state. A *finding* is a triggered rule, and a *freeze* the
//! automatic suspension that may follow.
//!
//! Lock order: a ledger (a shard of the books) first, then the watcher. No disk I/O happens under
//! the watcher's lock, but the bookkeeper may stall while holding it, so no thread that serves
//! payments may take it.

use std::hash::RandomState;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use books::{BookRecord, State};
use protocol::code::{Reason, Scene};
use tracing::warn;

use super::ledger::Applied;
use super::risk::{Due, Freeze, Payment, Source, Watcher};
use crate::engine::Engine;
use crate::metrics::Metrics;
use crate::risk::{Finding, Mode, Rules};

/// A site's risk watcher, with its logging and metrics.
pub struct Watch {
    watcher: Mutex<Watcher>,
    metrics: Arc<Metrics>,
    has_new_rules: AtomicBool,
}

impl Watch {
    pub(super) fn new(rules: Rules, shards: u16, metrics: &Arc<Metrics>) -> Self {
        metrics.risk.digest.set(rules.digest());
        let watcher = Mutex::new(Watcher::new(rules, shards, RandomState::new()));
        Self { watcher, metrics: Arc::clone(metrics), has_new_rules: AtomicBool::new(false) }
    }

    /// The watcher. This may wait for the bookkeeper.
    pub fn lock(&self) -> MutexGuard<'_, Watcher> {
        // Poisoning is harmless: after a panic, the bookkeeper reloads every shard's state.
        self.watcher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses these rules from now on. Returns whether they are new.
    pub fn set_rules(&self, rules: Rules) -> bool {
        let mut watcher = self.lock();
        let are_new = *watcher.rules() != rules;
        self.metrics.risk.digest.set(rules.digest());
        watcher.set_rules(rules);
        self.has_new_rules.fetch_or(are_new, Ordering::Relaxed);
        are_new
    }

    /// The freezes to send now, for the shards that this site leads.
    pub fn poll_freezes(&self, now_ms: u64, leads: impl Fn(u16) -> bool) -> Vec<Freeze> {
        let Due { freezes, withheld } = self.lock().poll_freezes(now_ms, leads);
        withheld.iter().for_each(log_finding);
        freezes
    }

    /// Whether the rules have changed since the last call. If so, the shards must be saved.
    /// Otherwise a restart after a crash would replay earlier payments against the new rules.
    pub(super) fn take_new_rules(&self) -> bool {
        self.has_new_rules.swap(false, Ordering::Relaxed)
    }

    /// Whether new rules must be saved, or the means of one of the shards recounted.
    pub(super) fn awaits_bookkeeper(&self, shards: u16) -> bool {
        self.has_new_rules.load(Ordering::Relaxed)
            || (0..shards).any(|shard| self.lock().recount(shard).is_some())
    }

    /// Resumes a shard at this engine's last applied block.
    pub(super) fn load(&self, engine: &Engine, saved: Option<&str>) {
        let mut watcher = self.lock();
        watcher.load(engine.shard(), engine.applied(), saved, engine.merchants());
        self.report_frozen(&watcher);
    }

    /// Reads the block that the engine has just applied.
    pub(super) fn read(&self, engine: &Engine, applied: &Applied) {
        let (shard, mut watcher) = (engine.shard(), self.lock());
        for &(sequence, source) in &applied.sources {
            watcher.keep_source(shard, sequence, source);
        }
        for (record, at_ms) in &applied.suspensions {
            watcher.apply_suspend(shard, record, *at_ms);
            self.report_frozen(&watcher);
        }
        let ended = applied.ended.iter().zip(&applied.records);
        for (ended, booked) in ended.filter(|(ended, _)| ended.ordinal == 0) {
            let source = watcher.take_source(shard, ended.sequence);
            let paid = payment(engine, booked, source).map(|paid| watcher.count_paid(shard, &paid));
            let declined =
                decline(engine, booked, source).and_then(|it| watcher.count_declined(shard, &it));
            for finding in paid.into_iter().flatten().chain(declined) {
                self.metrics.risk.count(&finding);
                log_finding(&finding);
            }
        }
        watcher.mark_read(shard, engine.applied());
        self.metrics.risk.devices_evicted.add(watcher.take_evicted());
    }

    fn report_frozen(&self, watcher: &Watcher) {
        let last = watcher.frozen().max_by_key(|it| it.since_ms);
        let last = last.map(|it| format!("{}, {}", it.mch_id.0, it.note));
        self.metrics.risk.frozen_last.set(last.unwrap_or_default());
        self.metrics.risk.frozen.set(watcher.frozen().count() as u64);
    }
}

/// Returns `None` unless the record is PAID: strangers' failed attempts must not freeze a shop.
pub(super) fn payment(engine: &Engine, booked: &BookRecord, source: Source) -> Option<Payment> {
    to_payment(engine, booked, source).filter(|_| booked.state == State::Paid)
}

/// `None` unless the provider declined the payment. An outage says nothing about the payer.
fn decline(engine: &Engine, booked: &BookRecord, source: Source) -> Option<Payment> {
    use Reason::{ChannelDeclined, ChannelRisk, InsufficientFunds, PayerInvalid};
    match (booked.state, booked.reason) {
        (State::Failed, ChannelDeclined | ChannelRisk | InsufficientFunds | PayerInvalid) => {
            to_payment(engine, booked, source)
        }
        _ => None,
    }
}

fn to_payment(engine: &Engine, booked: &BookRecord, source: Source) -> Option<Payment> {
    let merchant = engine.merchant(&booked.mch_id)?;
    Some(Payment {
        mch_id: booked.mch_id,
        utc_offset_min: merchant.limits.utc_offset_min,
        is_suspended: !merchant.status_now().allows_payments(),
        // Only a wallet checks the agreement. Otherwise the scene would be a way around the rules.
        is_renewal: booked.scene == Scene::Recurring
            && booked.channel.is_some_and(|it| engine.charges_agreements(it)),
        at_ms: booked.at,
        amount: booked.moved.try_into().ok()?,
        currency: booked.currency,
        source,
    })
}

fn log_finding(finding: &Finding) {
    if finding.mode >= Mode::Alarm {
        let (rule, mch_id) = (finding.figures.rule().name(), finding.mch_id.0.as_str());
        warn!(rule, mch_id, "risk: rule {rule} triggered for {finding} ({})", finding.outcome);
    }
}
