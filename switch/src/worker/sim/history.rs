//! Payments that have left memory, and a store that fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use history::{Extent, History, HistoryError, MemoryHistory, Row};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::id::ShortText;

use super::client::{Ask, item};
use super::hand::Sites;
use super::level::{NEW, lead, with_merchants};
use super::setup::SECOND;
use crate::engine::input::{Evidence, Operation, PayInput};
use crate::engine::output::{Fields, Send};
use crate::queues::exchange::Item;

/// A store that can be made to fail.
#[derive(Default)]
struct Faulty {
    rows: MemoryHistory,
    fails: AtomicBool,
}

impl Faulty {
    fn check(&self) -> Result<(), HistoryError> {
        if self.fails.load(Ordering::Relaxed) { Err(HistoryError::Stopped) } else { Ok(()) }
    }
}

impl History for Faulty {
    fn put(
        &self,
        shard: u16,
        block: u64,
        rows: &mut dyn Iterator<Item = Row>,
    ) -> Result<(), HistoryError> {
        self.check()?;
        self.rows.put(shard, block, rows)
    }

    fn state(&self, shard: u16, sequence: u64) -> Result<Option<Vec<u8>>, HistoryError> {
        self.check()?;
        self.rows.state(shard, sequence)
    }

    fn find(&self, digest: &[u8; 16]) -> Result<Option<(u16, u64)>, HistoryError> {
        self.check()?;
        self.rows.find(digest)
    }

    fn perhaps(&self, digest: &[u8; 16]) -> bool {
        self.rows.perhaps(digest)
    }

    fn cover(&self, shard: u16, block: u64) -> Result<(), HistoryError> {
        self.check()?;
        self.rows.cover(shard, block)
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

/// Correlation, code and state.
type Answer = (u64, Code, OrderState);

/// One site with a payment that is paid and has left memory.
struct Scene {
    sites: Sites,
    store: Arc<Faulty>,
    key: usize,
    charge: Send,
    asked: u64,
}

impl Scene {
    fn new() -> Self {
        let store = Arc::new(Faulty::default());
        let history = || Arc::clone(&store) as Arc<dyn History>;
        let mut sites = Sites::with(1, history, |setup| {
            (setup.levels, setup.checkpoint_bytes, setup.recent_payments) = (NEW, 1, 0);
        });
        lead(&mut sites);
        with_merchants(&mut sites);
        let key = sites.setup.keys.iter().position(|key| key.shard == 0).unwrap();
        let Item::Pay(pay, content) = item(key, Ask::Pay { minor: 100 }, 1, &sites.setup) else {
            panic!("a pay")
        };
        sites.push(0, vec![(0, Item::Pay(PayInput { notify: false, ..pay }, content))]);
        let mut sent = Vec::new();
        sites.until(|sites| {
            while let Some(out) = sites.process(0).shared.exchange.pop_out() {
                sent.extend(out.sends.iter().cloned());
            }
            !sent.is_empty()
        });
        let mut scene = Self { sites, store, key, charge: sent.remove(0), asked: 1 };
        scene.says(ChannelStatus::Success);
        // The next checkpoint comes once the log has grown.
        scene.sites.until(|sites| {
            let records = sites.records(0, 1);
            sites.push(0, records);
            sites.work(0);
            while sites.process(0).shared.exchange.pop_out().is_some() {}
            let engine = &sites.process(0).worker.shards[0].engine;
            engine.stats().orders == 1 && engine.held() == 0
        });
        scene
    }

    /// The channel answers the charge, again.
    fn says(&mut self, status: ChannelStatus) {
        let Send { operation, request, .. } = &self.charge;
        let evidence = Evidence::Answered {
            status,
            detail: 0,
            charge_no: request.charge_no,
            amount: request.amount.minor(),
            currency: request.currency,
            channel_ref: ShortText::EMPTY,
        };
        self.sites.push(0, vec![(0, Item::Evidence(*operation, evidence))]);
    }

    fn ask(&mut self, ask: Ask) -> u64 {
        self.asked += 1;
        let item = item(self.key, ask, self.asked, &self.sites.setup);
        self.sites.push(0, vec![(0, item)]);
        self.asked
    }

    /// The answers after a while. Nobody is charged.
    fn answers(&mut self) -> Vec<Answer> {
        self.answers_beside(|sites| sites.work(0))
    }

    /// The same, while no look and no checkpoint gets anywhere.
    fn answers_without_store(&mut self) -> Vec<Answer> {
        self.answers_beside(|_| {})
    }

    fn answers_beside(&mut self, work: impl Fn(&mut Sites)) -> Vec<Answer> {
        let (mut answers, until_us) = (Vec::new(), self.sites.clock.get() + SECOND / 10);
        self.sites.until(|sites| {
            work(sites);
            while let Some(out) = sites.process(0).shared.exchange.pop_out() {
                let charges = |send: &Send| send.operation.operation == Operation::Charge;
                assert!(!out.sends.iter().any(charges), "the payer is charged again");
                answers.extend(out.replies.iter().map(|reply| match &reply.body.fields {
                    Fields::Order(fields) => (reply.waiter.correlation, fields.code, fields.state),
                    Fields::Refund(fields) => {
                        (reply.waiter.correlation, fields.code, OrderState::None)
                    }
                }));
            }
            sites.clock.get() > until_us
        });
        answers
    }
}

#[test]
fn a_payment_that_cannot_be_read_is_never_taken_for_a_new_one() {
    let mut scene = Scene::new();
    scene.store.fails.store(true, Ordering::Relaxed);
    let asked = [Ask::Pay { minor: 100 }, Ask::Query { refresh: false }].map(|ask| scene.ask(ask));
    let internal = |asked| (asked, Code::Internal, OrderState::None);
    assert_eq!(scene.answers(), asked.map(internal));
    // What a channel says is kept until the payment can be read.
    scene.says(ChannelStatus::Declined);
    assert_eq!(scene.answers(), []);
    let held = |scene: &mut Scene| scene.sites.process(0).worker.shards[0].engine.held();
    assert_eq!(held(&mut scene), 0);
    scene.store.fails.store(false, Ordering::Relaxed);
    scene.sites.clock.set(scene.sites.clock.get() + 2 * SECOND);
    assert_eq!(scene.answers(), []);
    assert_eq!(held(&mut scene), 1, "the contradiction was heard");
    let asked = [Ask::Pay { minor: 100 }, Ask::Query { refresh: false }].map(|ask| scene.ask(ask));
    assert_eq!(scene.answers(), asked.map(|asked| (asked, Code::Ok, OrderState::Paid)));
}

#[test]
fn requests_that_the_store_cannot_keep_up_with_are_refused() {
    let mut scene = Scene::new();
    for _ in 0..300 {
        scene.ask(Ask::Query { refresh: false });
        scene.sites.turn(0);
    }
    let answers = scene.answers();
    let of = |code| answers.iter().filter(|answer| answer.1 == code).count();
    assert_eq!((of(Code::Ok), of(Code::Overloaded)), (64, 236));
}

#[test]
fn a_query_pays_its_rate_once_and_before_the_store_is_asked() {
    let mut scene = Scene::new();
    let limits = &mut scene.sites.setup.merchants[0].limits;
    (limits.query_per_minute, limits.burst) = (1, 2);
    let merchant = scene.sites.records(0, 1);
    scene.sites.push(0, merchant);
    assert_eq!(scene.answers(), []);
    let (query, of_refund) = (Ask::Query { refresh: false }, Ask::QueryRefund { refund: 0 });
    let asked = [query, of_refund, query, of_refund].map(|ask| scene.ask(ask));
    let limited = |asked| (asked, Code::RateLimited, OrderState::None);
    assert_eq!(scene.answers_without_store(), [asked[2], asked[3]].map(limited));
    let paid = (asked[0], Code::Ok, OrderState::Paid);
    assert_eq!(scene.answers(), [paid, (asked[1], Code::RefundNotFound, OrderState::None)]);
}
