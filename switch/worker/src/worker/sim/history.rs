//! Tests of payments that were evicted from memory to the history, and of a failing history.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use history::{Extent, History, HistoryError, MemoryHistory, Row};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::id::ShortText;

use super::client::{CallAction, item};
use super::level::{NEW, add_merchants, make_first_lead};
use super::manual::Sites;
use super::setup::SECOND;
use crate::engine::Engine;
use crate::engine::Input;
use crate::engine::input::{Evidence, Operation, PayInput};
use crate::engine::output::{Fields, Send};
use crate::queues::exchange::Item;
use crate::worker::parking::Lane;

/// A store that can be made to fail. Like the real one, it writes the index of order IDs (`keys`)
/// before the payments (`rows`).
#[derive(Default)]
struct FaultyHistory {
    rows: MemoryHistory,
    keys: Mutex<Keys>,
    fails: AtomicBool,
    /// Whether the filter reports every order ID as possibly stored.
    matches_all: AtomicBool,
    /// The write step, counted from 1, from which the store fails.
    fails_at_step: AtomicI64,
}

/// Each payment's shard and sequence number, by the hash of its merchant and order ID.
type Keys = HashMap<[u8; 16], (u16, u64)>;

impl FaultyHistory {
    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock().unwrap()
    }

    /// Marks a point at which a write may be interrupted.
    fn step(&self) -> Result<(), HistoryError> {
        if self.fails_at_step.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.fails.store(true, Ordering::Relaxed);
        }
        self.check()
    }

    fn check(&self) -> Result<(), HistoryError> {
        if self.fails.load(Ordering::Relaxed) { Err(HistoryError::Stopped) } else { Ok(()) }
    }
}

impl History for FaultyHistory {
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError> {
        self.step()?;
        let rows: Vec<Row> = Vec::from_iter(rows);
        self.keys().extend(rows.iter().map(|row| (row.digest, (shard, row.sequence))));
        for row in rows {
            self.step()?;
            self.rows.put(shard, block, &mut std::iter::once(row))?;
        }
        Ok(())
    }

    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        self.check()?;
        self.rows.state(shard, sequence)
    }

    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.check()?;
        Ok(self.keys().get(digest).copied())
    }

    fn may_contain(&self, digest: &[u8; 16]) -> bool {
        self.matches_all.load(Ordering::Relaxed) || self.keys().contains_key(digest)
    }

    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError> {
        self.step()?;
        self.rows.cover(shard, block)?;
        // The checkpoint's file is renamed into place after this.
        self.step()
    }

    fn extent(&self, shard: u16) -> Extent {
        self.rows.extent(shard)
    }

    fn rows(
        &self,
        shard: u16,
        since: u64,
        from: u64,
        take: &mut dyn FnMut(u64, &[u8]) -> bool,
    ) -> Result<(), HistoryError> {
        self.check()?;
        self.rows.rows(shard, since, from, take)
    }
}

/// A response's correlation ID, result code and state.
type Response = (u64, Code, OrderState);

/// One site with a payment that is paid and evicted from memory.
struct Scenario {
    sites: Sites,
    store: Arc<FaultyHistory>,
    key: usize,
    /// The last request to a channel.
    send: Send,
    last_id: u64,
}

/// Returns the next request that the first site sends to a channel.
fn next_send(sites: &mut Sites, work: impl Fn(&mut Sites)) -> Send {
    let mut sent = Vec::new();
    sites.run_until(|sites| {
        work(sites);
        while let Some(out) = sites.process(0).shared.exchange.pop_out() {
            sent.extend(out.sends.iter().cloned());
        }
        !sent.is_empty()
    });
    sent.remove(0)
}

/// Sends a pay without events, and returns its charge.
fn charge(sites: &mut Sites, key: usize) -> Send {
    let Item::Pay(pay, content) = item(key, CallAction::Pay { minor: 100 }, 1, &sites.setup) else {
        panic!("a pay")
    };
    sites.push(0, vec![(0, Item::Pay(PayInput { notify: false, ..pay }, content))]);
    next_send(sites, |_| {})
}

impl Scenario {
    fn new() -> Self {
        Self::with_sites(1)
    }

    /// Like `new`, with `count - 1` followers.
    fn with_sites(count: u8) -> Self {
        let store = Arc::new(FaultyHistory::default());
        let of_first = Cell::new(Some(Arc::clone(&store)));
        let history = || of_first.take().unwrap_or_default() as Arc<dyn History>;
        let mut sites = Sites::with(count, history, |setup| {
            (setup.levels, setup.checkpoint_bytes, setup.recent_payments) = (NEW, 1, 0);
        });
        make_first_lead(&mut sites);
        add_merchants(&mut sites);
        let key = sites.setup.keys.iter().position(|key| key.shard == 0).unwrap();
        let send = charge(&mut sites, key);
        let mut scenario = Self { sites, store, key, send, last_id: 1 };
        scenario.respond(ChannelStatus::Success);
        scenario
            .checkpoint_until(|engine| engine.stats().orders == 1 && engine.resident_count() == 0);
        scenario
    }

    /// Grows the log, which causes checkpoints, until `done` returns true.
    fn checkpoint_until(&mut self, done: impl Fn(&Engine) -> bool) {
        self.sites.run_until(|sites| {
            let records = sites.records(0, 1);
            sites.push(0, records);
            sites.work(0);
            while sites.process(0).shared.exchange.pop_out().is_some() {}
            done(&sites.process(0).worker.shards[0].engine)
        });
    }

    /// Refunds a part of the old payment and pays three new ones, none of which gets to the store
    /// yet. Returns the keys of all four.
    fn finalize_more(&mut self) -> Vec<usize> {
        self.request(CallAction::Refund { refund: 0 });
        self.send = next_send(&mut self.sites, |sites| sites.work(0));
        self.respond(ChannelStatus::Success);
        let mut keys = vec![self.key];
        for index in 200..203 {
            let setup = &mut self.sites.setup;
            let (key, at) = (setup.key(&setup.merchants[0], index, 60_000), setup.keys.len());
            setup.keys.push(key);
            keys.push(at);
            self.send = charge(&mut self.sites, at);
            self.respond(ChannelStatus::Success);
        }
        self.stalled_responses();
        keys
    }

    /// Resends these pays: all are paid, and no new charge is sent.
    fn pay_again(&mut self, keys: &[usize]) {
        for key in keys {
            self.key = *key;
            let id = self.request(CallAction::Pay { minor: 100 });
            assert_eq!(self.responses(), [(id, Code::Ok, OrderState::Paid)]);
        }
    }

    /// Delivers the provider's response to the last request, perhaps a second time.
    fn respond(&mut self, status: ChannelStatus) {
        let Send { operation, request, .. } = &self.send;
        let evidence = Evidence::Response {
            status,
            detail: 0,
            charge_no: request.charge_no,
            amount: request.amount.minor(),
            currency: request.currency,
            channel_ref: ShortText::EMPTY,
            discount: None,
        };
        self.sites
            .push(0, vec![(0, Item::Input(Input::Evidence { operation: *operation, evidence }))]);
    }

    fn request(&mut self, action: CallAction) -> u64 {
        self.last_id += 1;
        let item = item(self.key, action, self.last_id, &self.sites.setup);
        self.sites.push(0, vec![(0, item)]);
        self.last_id
    }

    /// Runs for a while and returns the responses. Asserts that no charge is sent.
    fn responses(&mut self) -> Vec<Response> {
        self.responses_with(|sites| sites.work(0))
    }

    /// Like `responses`, while lookups and checkpoints are stalled.
    fn stalled_responses(&mut self) -> Vec<Response> {
        self.responses_with(|_| {})
    }

    fn responses_with(&mut self, work: impl Fn(&mut Sites)) -> Vec<Response> {
        let (mut responses, until_us) = (Vec::new(), self.sites.clock.get() + SECOND / 10);
        self.sites.run_until(|sites| {
            work(sites);
            while let Some(out) = sites.process(0).shared.exchange.pop_out() {
                let charges = |send: &Send| send.operation.operation == Operation::Charge;
                assert!(!out.sends.iter().any(charges), "the payer is charged again");
                responses.extend(out.replies.iter().map(|reply| match &reply.body.fields {
                    Fields::Order(fields) => (reply.waiter.correlation, fields.code, fields.state),
                    Fields::Refund(fields) => {
                        (reply.waiter.correlation, fields.code, OrderState::None)
                    }
                }));
            }
            sites.clock.get() > until_us
        });
        responses
    }
}

#[test]
fn a_payment_that_cannot_be_read_is_never_taken_for_a_new_one() {
    let mut scenario = Scenario::new();
    scenario.store.fails.store(true, Ordering::Relaxed);
    let sent_id = [CallAction::Pay { minor: 100 }, CallAction::Query { refresh: false }]
        .map(|action| scenario.request(action));
    let internal = |sent_id| (sent_id, Code::Internal, OrderState::None);
    assert_eq!(scenario.responses(), sent_id.map(internal));
    // A provider's response is kept until the payment can be read.
    scenario.respond(ChannelStatus::Declined);
    assert_eq!(scenario.responses(), []);
    let held = |scenario: &mut Scenario| {
        scenario.sites.process(0).worker.shards[0].engine.resident_count()
    };
    assert_eq!(held(&mut scenario), 0);
    scenario.store.fails.store(false, Ordering::Relaxed);
    scenario.sites.clock.set(scenario.sites.clock.get() + 2 * SECOND);
    assert_eq!(scenario.responses(), []);
    assert_eq!(held(&mut scenario), 1, "the contradiction was heard");
    let sent_id = [CallAction::Pay { minor: 100 }, CallAction::Query { refresh: false }]
        .map(|action| scenario.request(action));
    let mut responses = scenario.responses();
    responses.sort_by_key(|it| it.0);
    assert_eq!(responses, sent_id.map(|sent_id| (sent_id, Code::Ok, OrderState::Paid)));
}

#[test]
fn requests_that_the_store_cannot_keep_up_with_are_rejected() {
    let mut scenario = Scenario::new();
    for _ in 0..300 {
        scenario.request(CallAction::Query { refresh: false });
        scenario.sites.turn(0);
    }
    let responses = scenario.responses();
    let of = |code| responses.iter().filter(|response| response.1 == code).count();
    assert_eq!((of(Code::Ok), of(Code::Overloaded)), (64, 236));
}

#[test]
fn a_merchant_may_have_as_many_pays_waiting_as_a_connection_has_in_flight() {
    let mut scenario = Scenario::new();
    for _ in 0..4_097 {
        scenario.request(CallAction::Pay { minor: 100 });
        scenario.sites.turn(0);
    }
    assert_eq!(
        scenario.stalled_responses(),
        [(scenario.last_id, Code::Overloaded, OrderState::None)]
    );
    assert_eq!(scenario.responses().len(), 4_096);
}

#[test]
fn a_new_payment_never_waits_behind_queries() {
    let mut scenario = Scenario::new();
    scenario.store.matches_all.store(true, Ordering::Relaxed);
    let first = scenario.sites.setup.keys.len();
    for index in 100..165 {
        let setup = &mut scenario.sites.setup;
        scenario.key = setup.keys.len();
        setup.keys.push(setup.key(&setup.merchants[0], index, 60_000));
        scenario.request(CallAction::Query { refresh: false });
        scenario.sites.turn(0);
    }
    // The merchant's limit and the readers' queue are full, and no query is ever read.
    assert_eq!(
        scenario.stalled_responses(),
        [(scenario.last_id, Code::Overloaded, OrderState::None)]
    );
    // No query waits for the first of these order IDs, but one waits for the second.
    for key in [scenario.key, first] {
        scenario.key = key;
        scenario.request(CallAction::Pay { minor: 100 });
        let read = Cell::new(0);
        let send = next_send(&mut scenario.sites, |sites| {
            let lookups = sites.process(0).worker.lookups.as_mut().unwrap();
            read.set(read.get() + u32::from(lookups.jobs_of(Lane::Pays).work()));
        });
        assert_eq!((send.operation.operation, read.get()), (Operation::Charge, 1));
    }
    assert_eq!(scenario.responses().iter().filter(|it| it.1 == Code::OrderNotFound).count(), 63);
}

#[test]
fn a_query_counts_against_the_rate_limit_once_and_before_the_lookup() {
    let mut scenario = Scenario::new();
    let limits = &mut scenario.sites.setup.merchants[0].limits;
    (limits.query_per_minute, limits.burst) = (1, 2);
    let merchant = scenario.sites.records(0, 1);
    scenario.sites.push(0, merchant);
    assert_eq!(scenario.responses(), []);
    let (query, of_refund) =
        (CallAction::Query { refresh: false }, CallAction::QueryRefund { refund: 0 });
    let sent_id = [query, of_refund, query, of_refund].map(|action| scenario.request(action));
    let limited = |sent_id| (sent_id, Code::RateLimited, OrderState::None);
    assert_eq!(scenario.stalled_responses(), [sent_id[2], sent_id[3]].map(limited));
    let paid = (sent_id[0], Code::Ok, OrderState::Paid);
    assert_eq!(scenario.responses(), [paid, (sent_id[1], Code::RefundNotFound, OrderState::None)]);
}

#[test]
fn requests_that_wait_for_the_store_are_sent_to_the_next_leader() {
    let mut scenario = Scenario::with_sites(3);
    let sent_id = [CallAction::Pay { minor: 100 }, CallAction::Query { refresh: false }]
        .map(|action| scenario.request(action));
    assert_eq!(scenario.stalled_responses(), []);
    scenario.sites.run_until(|sites| {
        let replica = &mut sites.process(0).worker.shards[0].replica;
        replica.transfer(2);
        !replica.leads()
    });
    let rejected = sent_id.map(|sent_id| (sent_id, Code::NotLeader, OrderState::None));
    assert_eq!(scenario.stalled_responses(), rejected);
    assert_eq!(scenario.responses(), [], "the lookup comes late, and nobody gets two responses");
}

/// Crashes at a step of storing, and starts again. Returns how many keys and states it found.
fn crash_while_storing(step: i64) -> (u64, u64) {
    let mut scenario = Scenario::new();
    let (keys, store) = (scenario.finalize_more(), Arc::clone(&scenario.store));
    let engine = &scenario.sites.process(0).worker.shards[0].engine;
    let expected = [1, 2, 3, 4].map(|sequence| Some(engine.copy_for_record(sequence)));
    store.fails_at_step.store(step, Ordering::Relaxed);
    scenario.checkpoint_until(|_| store.check().is_err());
    let found = (store.keys().len() as u64, store.extent(0).payments);

    store.fails.store(false, Ordering::Relaxed);
    scenario.sites.restart(0);
    make_first_lead(&mut scenario.sites);
    scenario.pay_again(&keys);
    scenario.checkpoint_until(|engine| engine.resident_count() == 0);
    let stored = [1, 2, 3, 4].map(|sequence| store.state(0, sequence).unwrap());
    assert_eq!(stored, expected, "step {step}");
    scenario.pay_again(&keys);
    assert_eq!(scenario.sites.process(0).worker.shards[0].engine.stats().orders, 4, "step {step}");
    found
}

/// Crashes before each step: storing the keys, storing each state, recording which block the
/// history has reached, and renaming the checkpoint.
#[test]
fn a_crash_at_every_step_of_storing_loses_nothing_and_doubles_nothing() {
    let found: Vec<_> = (1..=16).map(crash_while_storing).collect();
    assert!(found.iter().any(|(keys, states)| keys > states), "no put was cut off: {found:?}");
    assert_eq!(found.last(), Some(&(4, 4)), "the steps end too early");
}
