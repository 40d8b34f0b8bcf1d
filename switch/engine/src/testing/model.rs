//! The seeded model: random requests against an honest channel over a network
//! that loses, delays, duplicates and reorders, with crashes at any moment.
//!
//! After every step the invariants (docs/internals/state-machine.md, C13) are checked against the
//! channel's ledger, the committed log and everything that was answered; after
//! the faults end everything must end. Every mutated rule must be caught by
//! the same checker. A failure prints its seed; `ENGINE_SEED=n` replays it.

#[cfg(test)]
mod restores;
#[cfg(test)]
mod windows;

use super::driver::*;
use super::replicas::Replicas;
use crate::Engine;
use crate::config::{ChannelConfig, Contract};
use crate::input::Now;
use crate::input::{
    AdminCommand, AdminInput, Evidence, Input, Operation, OperationId, PayInput, Waiter, Word,
};
use crate::level::Level;
use crate::mutation::Mutation;
use crate::order::{AttemptState, FollowUpKind};
use crate::output::{AlarmKind, Fields, Outputs, Priority, Reply, ReplyBody, Send};
use crate::record::{Begin, Record, Records};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::{OutRefundNo, ShortText};
use protocol::message::{Offer, OfferKind, kind};
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

pub struct Random(pub u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }
}

/// The channel's ledger entry for one charge number.
#[derive(Clone, Debug, Default)]
struct Charge {
    state: Option<ChannelStatus>,
    amount: i64,
    /// Money movements; more than one is a double charge.
    charged: u32,
    refunds: BTreeMap<String, (i64, ChannelStatus)>,
}

impl Charge {
    fn given_back(&self) -> i64 {
        self.refunds.values().filter(|(_, s)| *s == ChannelStatus::Success).map(|(a, _)| a).sum()
    }

    /// Money that stands charged.
    fn standing(&self) -> i64 {
        match self.state {
            Some(ChannelStatus::Success) => {
                self.amount * i64::from(self.charged) - self.given_back()
            }
            _ => 0,
        }
    }
}

enum Happening {
    Client,
    Arrive(Send),
    Reply(OperationId, Evidence),
    Commit,
    Link(u16, bool),
    LinkLost(u16),
    PayerActs(u16, String),
    Crash,
    /// The format level rises.
    Raise,
}

struct Model {
    world: World,
    random: Random,
    /// Follower of the committed log.
    shadow: Engine,
    /// The checks that replicas agree; skipped when a rule is mutated.
    replicas: Option<Replicas>,
    ledger: Vec<BTreeMap<String, Charge>>,
    agenda: BinaryHeap<std::cmp::Reverse<(u64, u64)>>,
    happenings: BTreeMap<u64, Happening>,
    made: u64,
    /// Sealed blocks that are not committed yet.
    sealed: std::collections::VecDeque<Vec<u8>>,
    commit_planned: bool,
    /// Decides when payments are evicted. A separate generator, so that runs do not depend on it.
    store: Random,
    faults: bool,
    keys: Vec<String>,
    /// Final answers by key.
    answered: BTreeMap<String, OrderState>,
    /// Requests are signed.
    signs: bool,
    /// When cancels were signed, by request.
    cancels: BTreeMap<u64, u64>,
    /// When the newest cancel was signed that was answered CLOSED before its payment came,
    /// by key; 0: one was unsigned.
    overtaken: BTreeMap<String, u64>,
    asked: BTreeMap<u64, String>,
    refund_answers: BTreeMap<(String, String), RefundState>,
    asked_refunds: BTreeMap<u64, (String, String)>,
    events: BTreeMap<String, BTreeSet<u32>>,
    began: BTreeSet<String>,
    down: Vec<bool>,
    /// The offers that payers were shown, and so can pay.
    shown: BTreeSet<String>,
    short_patience: bool,
    /// The channel breaks its message life: charges appear after their end.
    rogue: bool,
    /// It also says that it reversed charges that it keeps.
    liar: bool,
    /// Prints a trace, for debugging one seed.
    trace: bool,
    /// When the run began, Unix microseconds.
    start_us: u64,
    /// Collects the responses instead of checking them, where the log is incomplete.
    replies: Option<Vec<Reply>>,
}

const KEYS: usize = 5;

/// Turns a native channel into a payment service with offers.
fn brings_offers(channel: &mut ChannelConfig, orders: &Contract) {
    *channel = channel.clone().under_contract("wechatpay", orders, String::new());
    channel.refund_plan_us = vec![10 * SECOND, 60 * SECOND];
}

impl Model {
    fn new(seed: u64, mutation: Option<Mutation>, rogue: bool, orders: &Contract) -> Self {
        let mut random = Random(seed);
        let mut channels = vec![channel(1), channel(2)];
        let short_patience = random.percent(30);
        let liar = rogue && random.percent(40);
        for channel in &mut channels {
            channel.reply_grace_us = seed / 3 % 2 * 10 * SECOND;
            channel.reply_timeout_us += channel.reply_grace_us;
            channel.reversible = random.percent(70);
            channel.queryable = random.percent(90) || !channel.reversible;
            channel.idempotent_pay = random.percent(60);
            channel.reverse_after_us = if random.percent(50) { 20 * SECOND } else { 0 };
            channel.resolver_per_second = 5;
            channel.fence_on_cancel = random.percent(80);
            if rogue {
                (channel.reversible, channel.queryable) = (liar, true);
                (channel.idempotent_pay, channel.fence_on_cancel) = (false, true);
            }
            channel.manual_after_us = if short_patience { 40 * SECOND } else { 86_400 * SECOND };
        }
        // A separate generator, so that the other seeds' runs do not depend on it.
        let mut services = Random(seed ^ 0x0ffe5);
        let offers = !rogue && services.percent(25);
        for channel in channels.iter_mut().filter(|_| offers && services.percent(70)) {
            brings_offers(channel, orders);
        }
        let mut config = config(channels);
        if mutation.is_none() && Random(seed ^ 0xb01c).percent(30) {
            config.takeover_slice = 1;
            for channel in &mut config.channels {
                (channel.bulk_in_flight_max, channel.slow_poll_us) = (1, 120 * SECOND);
            }
        }
        config.sync_wait_us = 3 * SECOND;
        config.event_tries_max = 200;
        // A separate generator, so that the other seeds' runs do not depend on it.
        let mut levels = Random(seed ^ 0x1e7e1);
        let rises = levels.percent(50) && !offers;
        let level = if rises { Level::FIRST } else { Level::NEWEST };
        let mut world = World::at_level(level, config.clone(), mutation);
        if offers {
            world.put_account(None, "1900000109").expect("the level knows accounts");
        }
        let mut shadow = Engine::new(config);
        shadow.mutation = mutation;
        let mut out = Outputs::default();
        for (at, block) in world.log.iter().enumerate() {
            shadow.apply(at as u64 + 1, 1, block, Now::default(), &mut out).expect("sound");
        }
        let replicas = mutation.is_none().then(|| Replicas::new(seed, &shadow));
        let keys = (0..KEYS).map(|at| format!("order-{at}")).collect();
        let mut model = Self {
            world,
            random,
            shadow,
            replicas,
            ledger: vec![BTreeMap::new(); 2],
            agenda: BinaryHeap::new(),
            happenings: BTreeMap::new(),
            made: 0,
            start_us: START_WALL,
            replies: None,
            sealed: Default::default(),
            commit_planned: false,
            store: Random(seed ^ 0x0005_704e),
            faults: true,
            keys,
            answered: BTreeMap::new(),
            signs: seed.is_multiple_of(2),
            cancels: BTreeMap::new(),
            overtaken: BTreeMap::new(),
            asked: BTreeMap::new(),
            refund_answers: BTreeMap::new(),
            asked_refunds: BTreeMap::new(),
            events: BTreeMap::new(),
            began: BTreeSet::new(),
            down: vec![false; 2],
            shown: BTreeSet::new(),
            short_patience,
            rogue,
            liar,
            trace: std::env::var("ENGINE_SEED").is_ok(),
        };
        model.subscribe();
        if rises {
            model.plan(levels.below(100 * SECOND), Happening::Raise);
        }
        for _ in 0..40 {
            let at = model.random.below(120 * SECOND);
            model.plan(at, Happening::Client);
        }
        for number in 1..=2 {
            if model.random.percent(50) {
                let (at, length) =
                    (model.random.below(60 * SECOND), model.random.below(60 * SECOND));
                model.plan(at, Happening::Link(number, false));
                model.plan(at + length, Happening::Link(number, true));
            }
            if model.random.percent(50) {
                let at = model.random.below(60 * SECOND);
                model.plan(at, Happening::LinkLost(number));
            }
        }
        for _ in 0..model.random.below(3) {
            let at = model.random.below(100 * SECOND);
            model.plan(at, Happening::Crash);
        }
        model
    }

    fn subscribe(&mut self) {
        let waiter = Waiter { connection: 1, stream: 9, kind: kind::SUBSCRIBE, correlation: 0 };
        self.world.give(Input::Subscribe { waiter, gateway: 1 });
    }

    fn plan(&mut self, after_us: u64, happening: Happening) {
        self.made += 1;
        let at = self.world.now.mono_us + after_us;
        self.agenda.push(std::cmp::Reverse((at, self.made)));
        self.happenings.insert(self.made, happening);
    }

    /// Runs until nothing is planned and nothing is due before `end`.
    fn run(&mut self, end: u64) {
        for _ in 0..200_000 {
            let planned = self.agenda.peek().map(|std::cmp::Reverse((at, _))| *at);
            let due = self.world.engine.next_due().map(|due| due.max(self.world.now.mono_us));
            let Some(at) = planned.into_iter().chain(due).min().filter(|at| *at <= end) else {
                self.world.jump(end);
                return;
            };
            let stuck = at == self.world.now.mono_us && planned != Some(at);
            self.world.jump(if stuck { at + 1 } else { at });
            if planned == Some(at) {
                let std::cmp::Reverse((_, id)) = self.agenda.pop().expect("peeked");
                let happening = self.happenings.remove(&id).expect("planned");
                self.happen(happening);
            } else {
                self.world.give(Input::Tick);
            }
            self.take_outputs();
            self.check();
        }
        panic!("steps without end");
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Client => self.client(),
            Happening::Arrive(send) => self.arrive(&send),
            Happening::Reply(operation, evidence) => {
                if self.trace {
                    println!("{:>12} hears {operation:?} {evidence:?}", self.world.now.mono_us);
                }
                self.world.give(Input::Evidence { operation, evidence });
            }
            Happening::Commit => self.commit(),
            Happening::Link(channel, up) => {
                self.down[usize::from(channel) - 1] = !up;
                self.world.give(Input::ChannelUp { channel, up });
            }
            Happening::LinkLost(channel) => self.world.give(Input::LinkLost { channel }),
            Happening::PayerActs(channel, no) if self.is_order(channel) => {
                let charge = self.ledger[usize::from(channel) - 1].get_mut(&no).expect("an order");
                let in_time = self.world.now.wall_us < self.start_us + 140 * SECOND;
                let pays = self.random.percent(60) && in_time;
                if pays && charge.state == Some(ChannelStatus::Pending) {
                    (charge.charged, charge.state) = (1, Some(ChannelStatus::Success));
                }
            }
            Happening::PayerActs(channel, no) => {
                let charge = self.ledger[usize::from(channel) - 1].get_mut(&no).expect("pending");
                if charge.state == Some(ChannelStatus::Pending) {
                    // The switch stops watching an attempt once it has expired and was given up.
                    let over = self.rogue && self.world.now.wall_us >= self.start_us + 450 * SECOND;
                    let pays = self.random.percent(60) && !over;
                    charge.charged = u32::from(pays);
                    charge.state =
                        Some(if pays { ChannelStatus::Success } else { ChannelStatus::Declined });
                }
            }
            Happening::Crash => self.crash(),
            Happening::Raise => self.raise(),
        }
    }

    fn client(&mut self) {
        let key = self.keys[self.random.below(KEYS as u64) as usize].clone();
        let minor = if self.random.percent(10) { 999 } else { 100 };
        let refund = format!("r{}", self.random.below(4));
        self.world.signed_ms = if self.signs { self.world.now.wall_us / 1000 } else { 0 };
        match self.random.below(12) {
            0..=5 => {
                let asked = self.pay_once(&key, minor);
                self.asked.insert(asked, key);
            }
            6 => {
                let asked = self.world.close(&key);
                self.cancels.insert(asked, self.world.signed_ms);
                self.asked.insert(asked, key);
            }
            7 => {
                let asked = self.world.reverse(&key);
                self.cancels.insert(asked, self.world.signed_ms);
                self.asked.insert(asked, key);
            }
            8 => {
                let mut input = self.world.order_input(&key, kind::QUERY);
                input.refresh = self.random.percent(50);
                self.asked.insert(input.origin.waiter.correlation, key);
                self.world.give(Input::Query(input));
            }
            _ => {
                let minor = 30 + self.random.below(40) as i64;
                let asked = self.world.refund(&key, &format!("{refund}-{minor}"), minor);
                self.asked_refunds.insert(asked, (key, format!("{refund}-{minor}")));
            }
        }
    }

    /// A pay whose expiry is a function of its key, as a client would repeat it. It may have been
    /// delayed since it was signed; its content carries the signing time into the log.
    fn pay_once(&mut self, key: &str, minor: i64) -> u64 {
        let mut pay = self.world.pay_input(key, minor);
        // A charge that arrives after its expiry would be declined.
        let life = if self.rogue { 450 } else { 140 } * SECOND;
        pay.time_expire_ms = (self.start_us + life) / 1000 + key.len() as u64;
        if self.signs {
            pay.signed_ms -= self.random.below(60_000);
        }
        let signed = pay.signed_ms.to_string();
        let content = switch_contract::testing::content("", "", &[("signed", &signed)]);
        self.world.give(Input::Pay(PayInput { content: &content, ..pay }));
        pay.origin.waiter.correlation
    }

    /// Raises the level as the worker does: commits all proposals and their follow-up records, then
    /// the level record alone.
    fn raise(&mut self) {
        self.drain();
        let World { engine, now, out, .. } = &mut self.world;
        engine.raise_level(Level::NEWEST, crate::Namespace::NONE, *now, out);
        self.drain();
        assert_eq!(self.world.engine.level(), Level::NEWEST);
    }

    fn drain(&mut self) {
        while !self.sealed.is_empty() || !self.world.out.block.is_empty() {
            if !self.world.out.block.is_empty() {
                self.sealed.push_back(std::mem::take(&mut self.world.out.block));
            }
            self.commit();
        }
    }

    fn crash(&mut self) {
        // Some of the sealed blocks may have reached the disk.
        let survive = self.random.below(self.sealed.len() as u64 + 1) as usize;
        let survivors: Vec<_> = self.sealed.drain(..).take(survive).collect();
        for block in survivors {
            self.adopt(&block);
        }
        let mutation = self.world.engine.mutation;
        let salt = self.world.engine.salt.get();
        let deposed =
            std::mem::replace(&mut self.world.engine, Engine::new(self.world.config.clone()));
        let replicas = self.replicas.as_mut();
        let (log, store) = (&self.world.log, &mut self.world.store);
        let successor = replicas.and_then(|r| r.restart(deposed, log, store, &self.shadow));
        self.world.engine = successor.unwrap_or_else(|| self.world.replay(self.world.log.len()));
        self.world.engine.mutation = mutation;
        self.world.engine.salt.set(salt);
        self.world.out = Outputs::default();
        self.world.term += 1;
        self.commit_planned = false;
        self.happenings.retain(|_, h| !matches!(h, Happening::Commit));
        let planned: Vec<_> = self.agenda.drain().collect();
        self.agenda =
            planned.into_iter().filter(|r| self.happenings.contains_key(&r.0.1)).collect();
        self.world.lead();
        for number in 1..=2 {
            if self.down[usize::from(number) - 1] {
                self.world.give(Input::ChannelUp { channel: number, up: false });
            }
        }
        self.subscribe();
    }

    /// A block is on the log: the follower has it, and its records are scanned.
    fn adopt(&mut self, block: &[u8]) {
        self.world.log.push(block.to_vec());
        self.scan(block);
        let before: Vec<_> = self.keys.iter().map(|key| self.shadow_state(key)).collect();
        let mut out = Outputs::default();
        let index = self.world.log.len() as u64;
        self.shadow.apply(index, 0, block, Now::default(), &mut out).expect("sound");
        if let Some(replicas) = &mut self.replicas {
            replicas.follow(index, block, &self.shadow);
        }
        for (key, before) in self.keys.clone().iter().zip(before) {
            if let Some((state, attempts)) = before {
                let (now, attempts_now) = self.shadow_state(key).expect("orders stay");
                assert!(!state.is_final() || now == state, "11: {key} left its final state");
                for (old, new) in attempts.iter().zip(&attempts_now) {
                    assert!(!old.is_definitive() || old == new, "11: {key} attempt changed");
                }
            }
        }
    }

    fn shadow_state(&self, key: &str) -> Option<(OrderState, Vec<AttemptState>)> {
        let view = self.shadow.order_view(&mch(), &no(key))?;
        Some((view.state, view.attempts.iter().map(|a| a.state).collect()))
    }

    /// Invariants 7 and 10 on the log.
    fn scan(&mut self, block: &[u8]) {
        // Attempts that end earlier in this very block.
        let mut ended = BTreeSet::new();
        for stamped in Records::new(block).expect("stamp") {
            if self.trace {
                let mut line = String::new();
                stamped.clone().expect("sound").to_json(&mut line);
                println!("{:>12} log   {line}", self.world.now.mono_us);
            }
            match stamped.expect("sound").record {
                Record::Begin(begin) => {
                    let number = protocol::channel::charge_number(&begin.digest, 1);
                    self.began.insert(number.to_string());
                    self.judge_begin(&begin);
                }
                Record::Outcome(outcome)
                    if matches!(
                        outcome.attempt_state,
                        AttemptState::Declined | AttemptState::Void
                    ) =>
                {
                    ended.insert((outcome.sequence, outcome.attempt));
                }
                Record::NextAttempt(next) => {
                    let key = self.key_of(next.sequence);
                    let (_, attempts) = self.shadow_state(&key).expect("exists");
                    let over =
                        |a: &AttemptState| matches!(a, AttemptState::Declined | AttemptState::Void);
                    let proven = attempts.iter().zip(1..).all(|(attempt, ordinal)| {
                        over(attempt) || ended.contains(&(next.sequence, ordinal))
                    });
                    assert!(proven, "7: {key} starts before proof");
                    self.began.insert(charge_no(&key, next.ordinal).to_string());
                }
                _ => {}
            }
        }
    }

    /// Once a cancel was answered CLOSED, no pay from before that cancel may begin.
    fn judge_begin(&self, begin: &Begin<'_>) {
        let Some(cancel_ms) = self.overtaken.get(begin.out_trade_no.as_str()) else { return };
        let payer =
            crate::payer::PayerDetails::read(begin.method, begin.scene, [0; 16], begin.content);
        let pay_ms: u64 = payer.and_then(|it| it.tag("signed")?.parse().ok()).expect("a tag");
        let newer = *cancel_ms != 0 && pay_ms > *cancel_ms;
        assert!(newer, "3: {} begins behind its cancel", begin.out_trade_no);
    }

    fn key_of(&self, sequence: u64) -> String {
        self.shadow.state.orders[sequence].out_trade_no.to_string()
    }

    fn commit(&mut self) {
        self.commit_planned = false;
        let Some(block) = self.sealed.pop_front() else { return };
        self.adopt(&block);
        let (index, term) = (self.world.log.len() as u64, self.world.term);
        self.world.give(Input::Committed { index, term, block: &block });
        match &mut self.replicas {
            Some(replicas) => replicas.compare(&mut self.world, &self.shadow),
            None if self.store.percent(30) => self.world.forget(),
            None => {}
        }
    }

    fn take_outputs(&mut self) {
        for alarm in self.world.out.alarms.drain(..) {
            assert!(alarm.kind != AlarmKind::InvariantViolated, "7-8: {alarm:?}");
        }
        // First, because acknowledgements are records too, and nothing else may follow.
        for (waiter, event, _) in std::mem::take(&mut self.world.out.events) {
            self.events.entry(event.out_trade_no.to_string()).or_default().insert(event.sequence);
            if self.random.percent(70) {
                self.world.give(Input::EventAck { event_id: event.event_id, waiter });
            }
        }
        if !self.world.out.block.is_empty() && self.random.percent(70) {
            let block = std::mem::take(&mut self.world.out.block);
            self.sealed.push_back(block);
        }
        let pending = !self.sealed.is_empty() || !self.world.out.block.is_empty();
        if pending && !self.commit_planned {
            if self.sealed.is_empty() {
                let block = std::mem::take(&mut self.world.out.block);
                self.sealed.push_back(block);
            }
            self.commit_planned = true;
            let delay = self.random.below(20_000);
            self.plan(delay, Happening::Commit);
        }
        for send in std::mem::take(&mut self.world.out.sends) {
            self.transmit(send);
        }
        if let Some(replies) = &mut self.replies {
            replies.append(&mut self.world.out.replies);
        }
        for reply in std::mem::take(&mut self.world.out.replies) {
            self.show(&reply.body);
            match reply.body.fields {
                Fields::Order(body) => self.heard(reply.waiter, &body),
                Fields::Refund(body) => {
                    let is_final = matches!(body.state, RefundState::Success | RefundState::Failed);
                    let key = self.asked_refunds.get(&reply.waiter.correlation);
                    if let (Some(key), true) = (key, is_final) {
                        let before = self.refund_answers.insert(key.clone(), body.state);
                        assert!(before.is_none_or(|b| b == body.state), "4: refund {key:?}");
                    }
                }
            }
        }
    }

    /// Whether the channel answers a charge with an offer.
    fn is_order(&self, channel: u16) -> bool {
        self.world.config.channels[usize::from(channel) - 1].service.is_some()
    }

    /// Shows an offer to the payer, who can pay the order only from then on.
    fn show(&mut self, body: &ReplyBody) {
        let Fields::Order(reply) = &body.fields else { return };
        let waits = reply.state == OrderState::WaitPayer && self.is_order(reply.channel);
        assert_eq!(waits, body.offer.is_some(), "an offer stands with WAIT_PAYER: {reply:?}");
        let Some(offer) = &body.offer else { return };
        let (channel, no) = (reply.channel, offer.text.clone());
        if self.shown.insert(no.clone()) {
            let delay = self.random.below(100 * SECOND);
            self.plan(delay, Happening::PayerActs(channel, no));
        }
    }

    /// Invariants 3, 4 and 6 at the moment of an answer.
    fn heard(&mut self, waiter: Waiter, body: &protocol::message::OrderReply) {
        let Some(key) = self.asked.get(&waiter.correlation) else { return };
        let durable = self.shadow.order_view(&mch(), &no(key)).map(|view| view.state);
        let named = body.transaction_id.is_some();
        assert!(!named || durable.is_some(), "6: {key} told before it was durable");
        if !matches!(body.code, Code::Ok | Code::OrderPaid) || !body.state.is_final() {
            return;
        }
        if !named {
            assert_eq!((durable, body.state), (None, OrderState::Closed), "6: {key} is no payment");
            if let Some(signed_ms) = self.cancels.get(&waiter.correlation) {
                let newest = self.overtaken.entry(key.clone()).or_insert(*signed_ms);
                *newest = (*newest).max(*signed_ms);
            }
            return;
        }
        assert_eq!(durable, Some(body.state), "6: {key} answered before it was durable");
        let before = self.answered.insert(key.clone(), body.state);
        assert!(before.is_none_or(|b| b == body.state), "4: {key} {before:?} {:?}", body.state);
    }

    fn transmit(&mut self, send: Send) {
        let fate = if self.faults { self.random.below(100) } else { 50 };
        let charge = send.operation.operation == Operation::Charge;
        match fate {
            0..=5 => return,
            90.. if send.priority == Priority::Bulk && self.world.config.takeover_slice == 1 => {
                let evidence = Evidence::Throttled { by_provider: fate % 2 == 0 };
                return self.plan(1000, Happening::Reply(send.operation, evidence));
            }
            6..=8 => {
                let evidence = Evidence::NotSent;
                return self.plan(1000, Happening::Reply(send.operation, evidence));
            }
            70..=84 if charge => {
                use crate::input::Obstacle::{Busy, Connection, Lease};
                let evidence = Evidence::NotSentYet([Busy, Connection, Lease][fate as usize % 3]);
                let delay = self.delay();
                return self.plan(delay, Happening::Reply(send.operation, evidence));
            }
            9..=11 => {
                let evidence = Evidence::Lost;
                self.plan(1000, Happening::Reply(send.operation, evidence));
            }
            // A channel that is not idempotent is spoken to over a transport
            // that does not repeat.
            12..=15
                if !charge
                    || self.world.config.channels[usize::from(send.channel) - 1].idempotent_pay =>
            {
                let delay = self.delay();
                self.plan(delay, Happening::Arrive(send.clone()));
            }
            _ => {}
        }
        let overdue = self.rogue && charge && self.faults && self.random.percent(30);
        let delay = if overdue { self.random.below(400 * SECOND) } else { self.delay() };
        self.plan(delay, Happening::Arrive(send));
    }

    fn delay(&mut self) -> u64 {
        if !self.faults || self.random.percent(75) {
            return 1000 + self.random.below(50_000);
        }
        // Always below the channel's message life.
        self.random.below(55 * SECOND)
    }

    /// The honest channel acts on a request.
    fn arrive(&mut self, send: &Send) {
        let number = send.request.charge_no.to_string();
        let idempotent = self.world.config.channels[usize::from(send.channel) - 1].idempotent_pay;
        let fences = self.world.config.channels[usize::from(send.channel) - 1].fence_on_cancel;
        let (rogue, is_order) = (self.rogue, self.is_order(send.channel));
        let lies = self.liar && self.random.percent(60);
        let (chance, late) = (self.random.below(100), self.random.percent(90));
        let wall = self.world.now.wall_us / 1000;
        let refund_no = send.request.refund_no.map(|no| no.to_string());
        let minor = send.request.amount.minor();
        let charge = self.ledger[usize::from(send.channel) - 1].entry(number.clone()).or_default();
        let (mut payer, mut kept) = (false, false);
        let status = match send.operation.operation {
            Operation::Charge => {
                assert!(self.began.contains(&number), "2: {number} has no durable BEGIN");
                let again = charge.state.is_some() && idempotent;
                let fenced = charge.state == Some(ChannelStatus::Reversed) && fences;
                if !again && !fenced {
                    charge.amount = minor;
                    charge.state = Some(match chance {
                        _ if wall >= send.request.time_expire_ms => ChannelStatus::Declined,
                        0..=59 if is_order => ChannelStatus::Pending,
                        0..=59 => ChannelStatus::Success,
                        60..=79 => ChannelStatus::Declined,
                        _ => ChannelStatus::Pending,
                    });
                    payer = charge.state == Some(ChannelStatus::Pending) && !is_order;
                    charge.charged += u32::from(charge.state == Some(ChannelStatus::Success));
                }
                charge.state.expect("set")
            }
            Operation::Query => charge.state.unwrap_or(ChannelStatus::NotFound),
            // The service closes an unpaid order, and its answer says nothing about money.
            Operation::Reverse if is_order => {
                if charge.state == Some(ChannelStatus::Pending) {
                    charge.state = Some(ChannelStatus::Reversed);
                }
                ChannelStatus::Unavailable
            }
            Operation::Reverse => {
                if charge.refunds.is_empty() {
                    kept = lies && charge.state == Some(ChannelStatus::Success);
                    if !kept && (fences || charge.state.is_some()) {
                        charge.state = Some(ChannelStatus::Reversed);
                        charge.charged = 0;
                    }
                    ChannelStatus::Reversed
                } else {
                    ChannelStatus::Declined
                }
            }
            Operation::Refund => {
                let refund_no = refund_no.clone().expect("refunds have numbers");
                let fits = charge.standing() >= minor;
                let entry = charge.refunds.entry(refund_no);
                entry
                    .or_insert_with(|| {
                        let does = fits && chance < 90;
                        let status =
                            if does { ChannelStatus::Success } else { ChannelStatus::Declined };
                        (minor, status)
                    })
                    .1
            }
            Operation::QueryRefund => {
                let known = refund_no.as_ref().and_then(|no| charge.refunds.get(no));
                known.map_or(ChannelStatus::NotFound, |(_, status)| *status)
            }
        };
        // A probe does not know the amount.
        let minor = match &refund_no {
            _ if self.replies.is_none() => minor,
            Some(no) => charge.refunds.get(no).map_or(0, |(amount, _)| *amount),
            None => charge.amount,
        };
        if payer {
            let delay = self.random.below(100 * SECOND);
            self.plan(delay, Happening::PayerActs(send.channel, number.clone()));
        }
        if kept {
            self.tell_of_kept(send);
        }
        // Sometimes the channel acts but answers "busy". Not for a rogue channel's charge: the
        // switch would never learn of a charge made after its message life.
        let told = rogue && send.operation.operation == Operation::Charge;
        let busy = self.faults && self.random.percent(5) && !told;
        let status = if busy { ChannelStatus::Unavailable } else { status };
        if self.trace {
            println!(
                "{:>12} acts  {:?} {number} {status:?}",
                self.world.now.mono_us, send.operation
            );
        }
        let mut evidence = Evidence::Answered {
            status,
            detail: if late { 4 } else { 1 },
            charge_no: send.request.charge_no,
            amount: if status == ChannelStatus::Success { minor } else { 0 },
            currency: cny(),
            channel_ref: ShortText::new(b"ref").expect("short"),
            discount: crate::input::Discount::between(
                minor,
                minor + 1 - (send.operation.sequence % 3) as i64,
            ),
        };
        let is_charge = send.operation.operation == Operation::Charge;
        if is_order && is_charge && status == ChannelStatus::Pending {
            let (kind, until_ms) = (OfferKind::QrCode, send.request.time_expire_ms);
            let offer = Arc::new(Offer { kind, until_ms, text: number });
            evidence = Evidence::Offered { charge_no: send.request.charge_no, offer };
        }
        for _ in 0..if self.faults { 1 + u64::from(self.random.percent(5)) } else { 1 } {
            if !self.faults || rogue || !self.random.percent(12) {
                let delay = self.delay();
                self.plan(delay, Happening::Reply(send.operation, evidence.clone()));
            }
        }
    }

    /// Reports success for a charge that the channel kept despite a reversal. The answer comes
    /// after the last crash, because a new leader would forget its queries.
    fn tell_of_kept(&mut self, send: &Send) {
        let operation = OperationId { operation: Operation::Charge, ..send.operation };
        let delay = 200 * SECOND + self.random.below(200 * SECOND);
        let evidence = success(send, send.request.amount.minor());
        self.plan(delay, Happening::Reply(operation, evidence));
    }

    fn charges(&self, key: &str) -> Vec<(String, &Charge)> {
        let prefix = charge_no(key, 1).as_str()[..26].to_string();
        let all = self.ledger.iter().flat_map(|ledger| ledger.iter());
        all.filter(|(no, _)| no.starts_with(&prefix)).map(|(no, c)| (no.clone(), c)).collect()
    }

    /// The invariants that hold at every moment.
    fn check(&self) {
        for key in &self.keys {
            let charges = self.charges(key);
            if self.rogue {
                self.check_refunds(key, &charges);
                continue;
            }
            let moved = charges.iter().filter(|(_, c)| c.standing() > 0).count();
            assert!(moved <= 1, "1: {key} is charged {moved} times");
            assert!(charges.iter().all(|(_, c)| c.charged <= 1), "1: {key} charged twice");
            let standing: i64 = charges.iter().map(|(_, c)| c.standing()).sum();
            match self.answered.get(key) {
                Some(OrderState::Failed | OrderState::Closed) => {
                    assert_eq!(standing, 0, "3: {key} answered as not paid but charged");
                }
                Some(OrderState::Paid) => {
                    let charged = charges.iter().filter(|(_, c)| c.charged == 1).count();
                    assert_eq!(charged, 1, "3: {key} answered PAID");
                }
                _ => {}
            }
            self.check_refunds(key, &charges);
        }
    }

    fn check_refunds(&self, key: &str, charges: &[(String, &Charge)]) {
        let Some(view) = self.shadow.order_view(&mch(), &no(key)) else {
            assert!(charges.iter().all(|(_, c)| c.charged == 0), "2: {key} has no BEGIN");
            return;
        };
        let held: i64 = view
            .refunds
            .iter()
            .filter(|r| r.kind.reduces_payment() && r.state != RefundState::Failed)
            .map(|r| r.amount)
            .sum();
        assert!(held <= view.amount, "8: {key} holds {held} of {}", view.amount);
        let merchants = view.refunds.iter().position(|r| r.kind == FollowUpKind::Merchant);
        let reversal = view.refunds.iter().position(|r| r.kind == FollowUpKind::Reversal);
        if let (Some(refund), Some(reversal)) = (merchants, reversal) {
            assert!(refund > reversal, "10: {key} was reversed after a refund");
            let failed = view.refunds[reversal].state == RefundState::Failed;
            assert!(failed, "10: {key} was refunded after a reversal");
        }
        for (_, charge) in charges {
            assert!(charge.given_back() <= charge.amount, "8: {key} gave back too much");
            for number in charge.refunds.keys() {
                let known = view.refunds.iter().any(|r| r.refund_no.as_str() == number);
                assert!(known, "9: {key} refund {number} has no record");
            }
        }
    }

    /// After the faults: everything ends, and the books agree.
    fn finish(&mut self) {
        self.run(self.world.now.mono_us + if self.rogue { 600 } else { 125 } * SECOND);
        self.faults = false;
        for number in 1..=2 {
            self.happen(Happening::Link(number, true));
        }
        self.take_outputs();
        for _ in 0..8 {
            self.run(self.world.now.mono_us + 300 * SECOND);
            self.operate();
        }
        for key in self.keys.clone() {
            let asked = self.world.order_input(&key, kind::QUERY);
            self.asked.insert(asked.origin.waiter.correlation, key);
            self.world.give(Input::Query(asked));
            self.take_outputs();
        }
        self.check();
        self.check_end();
    }

    /// The operator decides by the channel's ledger.
    fn operate(&mut self) {
        if !self.short_patience && !self.rogue {
            return;
        }
        for key in self.keys.clone() {
            let Some(view) = self.shadow.order_view(&mch(), &no(&key)) else { continue };
            let attempt = view.attempts.last().expect("one at least");
            if attempt.state == AttemptState::Manual {
                let ledger = &mut self.ledger[usize::from(attempt.channel) - 1];
                let charge = ledger.entry(attempt.charge_no.to_string()).or_default();
                let success = charge.charged == 1;
                if !success {
                    // Decided for good: the operator has the number blocked.
                    charge.state = Some(ChannelStatus::Reversed);
                }
                self.decide(&key, None, success);
            }
            for refund in view.refunds.iter().filter(|r| r.state == RefundState::Manual) {
                let channel = usize::from(view.attempts[usize::from(refund.attempt) - 1].channel);
                let number = view.attempts[usize::from(refund.attempt) - 1].charge_no.to_string();
                let charge = self.ledger[channel - 1].entry(number).or_default();
                let entry = charge.refunds.entry(refund.refund_no.to_string());
                let done = entry.or_insert((refund.amount, ChannelStatus::Declined));
                if refund.kind == FollowUpKind::Orphan {
                    // The channel declined, so the operator refunded it another way.
                    done.1 = ChannelStatus::Success;
                }
                let success = done.1 == ChannelStatus::Success;
                self.decide(&key, Some(refund.out_refund_no), success);
            }
        }
        self.take_outputs();
    }

    fn decide(&mut self, key: &str, out_refund_no: Option<OutRefundNo>, success: bool) {
        let short = |text: &str| ShortText::new(text.as_bytes()).expect("short");
        self.world.give(Input::Admin(AdminInput {
            ticket: 2,
            operator: short("anna"),
            command: AdminCommand::Decide {
                mch_id: mch(),
                out_trade_no: no(key),
                out_refund_no,
                word: if success { Word::Moved(None) } else { Word::NotMoved },
                second: short("ben"),
                notes: Box::new([note("ledger"); 2]),
            },
        }));
    }

    fn check_end(&self) {
        let stats = self.world.engine.stats();
        assert_eq!(
            (stats.open, stats.proposed, stats.manual, stats.in_doubt, stats.outbox, stats.waiters),
            (0, 0, 0, 0, 0, 0),
            "16-18: {stats:?} {:?}",
            self.keys.iter().map(|k| self.shadow.order_view(&mch(), &no(k))).collect::<Vec<_>>()
        );
        assert_eq!(stats.backlog, 0, "waiting for ever: {stats:?}");
        assert!(
            stats.channels.iter().all(|c| c.in_flight + c.charges == 0),
            "in flight for ever: {stats:?}"
        );
        assert_eq!(self.world.engine.state_hash(), self.shadow.state_hash(), "replicas differ");
        for key in &self.keys {
            let Some(view) = self.shadow.order_view(&mch(), &no(key)) else { continue };
            let standing: i64 = self.charges(key).iter().map(|(_, c)| c.standing()).sum();
            let expected =
                if view.state == OrderState::Paid { view.amount - view.refunded } else { 0 };
            assert_eq!(standing, expected, "20: books of {key}: {view:?}");
            let newest = view.attempts.last().expect("one at least");
            let goes_back = view.refunds.iter().any(|refund| refund.kind == FollowUpKind::Reversal);
            let in_time = self.is_order(newest.channel) && view.reason == Reason::Expired;
            assert!(!(in_time && goes_back), "21: who paid {key} in time has paid: {view:?}");
            let seen = self.events.get(key).cloned().unwrap_or_default();
            let all: BTreeSet<u32> = (1..=seen.len() as u32).collect();
            assert!(!seen.is_empty() && seen == all, "14: {key} events {seen:?}");
        }
    }
}

/// Panics at a violation. `orders` is the contract of WeChat Pay's QR orders.
pub fn run_seed(seed: u64, mutation: Option<Mutation>, rogue: bool, orders: &Contract) {
    Model::new(seed, mutation, rogue, orders).finish();
}

/// The log of a run that begins a minute before a UTC midnight, and the money that the channels
/// hold at its end.
pub fn history(seed: u64, orders: &Contract) -> (Vec<Vec<u8>>, i64) {
    let mut model = Model::new(seed, None, seed % 3 == 2, orders);
    model.start_us = START_WALL.next_multiple_of(86_400 * SECOND) - 60 * SECOND;
    model.world.now.wall_us = model.start_us;
    model.finish();
    let standing = model.ledger.iter().flat_map(BTreeMap::values).map(Charge::standing).sum();
    (model.world.log, standing)
}
