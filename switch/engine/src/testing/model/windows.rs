//! Restores a run of the model with a hold. Its shop keeps retrying, closing and refunding, and
//! every outcome that it is told must agree with the providers' ledgers (C23).

use super::*;
use crate::query::view::RefundView;
use protocol::message::{OrderReply, RefundReply};
use switch_channel::wechatpay::ORDER;

struct Run<'a> {
    lost: &'a Model,
    model: Model,
    /// Each request's order, and its refund.
    asked: BTreeMap<u64, (String, String)>,
    /// The orders that were reported FAILED or CLOSED.
    unpaid: BTreeSet<String>,
}

fn model(seed: u64, mutation: Option<Mutation>) -> Model {
    let mut model = Model::new(seed, mutation, false, &ORDER.contract);
    model.start_us = START_WALL + RESTORABLE;
    model.world.now.wall_us = model.start_us;
    model
}

/// Returns how many paid orders were adopted.
fn restore_with_holds(seed: u64, mutation: Option<Mutation>) -> usize {
    let mut lost = model(seed, None);
    let first = lost.world.log.len();
    let disaster_us = (20 + lost.random.below(120)) * SECOND;
    lost.run(disaster_us);
    let adopted = |blocks| {
        println!("seed {seed}, {blocks} blocks");
        Run::new(&lost, (seed, blocks), mutation).finish()
    };
    (first..=lost.world.log.len()).step_by(5).map(adopted).sum()
}

impl<'a> Run<'a> {
    fn new(lost: &'a Model, (seed, blocks): (u64, usize), mutation: Option<Mutation>) -> Self {
        let mut model = Model {
            ledger: lost.ledger.clone(),
            random: Random(seed << 16 | blocks as u64),
            agenda: BinaryHeap::new(),
            replicas: None,
            keys: Vec::new(),
            replies: Some(Vec::new()),
            ..model(seed, mutation)
        };
        model.world.log.clone_from(&lost.world.log);
        model.world.jump(lost.world.now.mono_us + SECOND);
        model.world.restore_with_hold(blocks);
        model.world.command(AdminCommand::ReleaseChannels { keep_held: true }).unwrap();
        model.shadow = model.world.replay(model.world.log.len());
        model.subscribe();
        Self { lost, model, asked: BTreeMap::new(), unpaid: BTreeSet::new() }
    }

    fn finish(mut self) -> usize {
        let import_at = self.model.random.below(60);
        for step in 0..60 {
            self.model.faults = step < 15;
            if step == import_at {
                (1..=2).for_each(|channel| self.import(channel));
            }
            self.request();
            self.model.take_outputs();
            for pause_us in [10_000, 60_000, 100_000, 300_000, 4 * SECOND] {
                self.check_replies();
                self.model.run(self.model.world.now.mono_us + pause_us);
                if self.model.random.percent(1) {
                    self.model.crash();
                    self.model.take_outputs();
                }
            }
            self.check_replies();
        }
        let orders =
            self.lost.keys.iter().filter_map(|key| self.model.shadow.order_view(&mch(), &no(key)));
        orders
            .filter(|it| it.state == OrderState::Paid && self.model.shadow.is_adopted(it.sequence))
            .count()
    }

    /// Lists what the provider's portal would show as paid or pending.
    fn import(&mut self, channel: u16) {
        let mut entries = Vec::new();
        let id = |text: &String| ShortText::new(text.as_bytes()).unwrap();
        for (number, charge) in &self.lost.ledger[usize::from(channel) - 1] {
            if matches!(charge.state, Some(ChannelStatus::Success | ChannelStatus::Pending)) {
                entries.push(lost(id(number), false, charge.amount));
            }
            let done = charge.refunds.iter().filter(|(_, it)| it.1 == ChannelStatus::Success);
            entries.extend(done.map(|(number, it)| lost(id(number), true, it.0)));
        }
        let import = full_import(channel, entries);
        for command in [import, AdminCommand::FinishRestore { channel }] {
            let operator = ShortText::new(b"anna").unwrap();
            self.model.world.give(Input::Admin(AdminInput { ticket: 2, operator, command }));
            self.model.drain();
            self.model.world.out.admin.pop().unwrap().1.unwrap();
        }
    }

    fn request(&mut self) {
        let model = &mut self.model;
        let key = self.lost.keys[model.random.below(KEYS as u64) as usize].clone();
        let before = self.lost.shadow.order_view(&mch(), &no(&key));
        let refunds = before.iter().flat_map(|it| &it.refunds);
        let lost = refunds
            .filter(|it| it.kind == FollowUpKind::Merchant)
            .nth(model.random.below(2) as usize);
        let (refund, minor) =
            lost.map_or(("new".to_owned(), 7), |it| (it.out_refund_no.to_string(), it.amount));
        model.signs = false;
        let asked = match model.random.below(9) {
            0..=2 => model.pay_once(&key, before.map_or(100, |it| it.amount)),
            3 => model.world.close(&key),
            4 => model.world.reverse(&key),
            5 => model.world.ask_order(&key),
            6 => model.world.ask_refund(&key, &refund),
            _ => model.world.refund(&key, &refund, minor),
        };
        self.asked.insert(asked, (key, refund));
    }

    fn check_replies(&mut self) {
        for reply in self.model.replies.replace(Vec::new()).unwrap() {
            let (key, refund) = self.asked[&reply.waiter.correlation].clone();
            if matches!(reply.code(), Code::OrderNotFound | Code::Expired | Code::NotPaid) {
                assert_eq!(self.standing(&key), 0, "C23: {key} is denied but charged");
            }
            match reply.body.fields {
                Fields::Order(told) => self.check_order(key, &told),
                Fields::Refund(told) => self.check_refund(&key, &refund, &told),
            }
        }
        for key in &self.lost.keys {
            assert!(
                self.standing(key) <= u32::from(!self.unpaid.contains(key)),
                "C23: {key} is charged"
            );
        }
    }

    /// The charges that are not refunded in full.
    fn standing(&self, key: &str) -> u32 {
        self.model.charges(key).iter().filter(|it| it.1.standing() > 0).map(|it| it.1.charged).sum()
    }

    fn check_order(&mut self, key: String, told: &OrderReply) {
        match told.state {
            OrderState::Paid => {
                let charges = self.model.charges(&key);
                let paid = charges
                    .iter()
                    .find(|it| it.1.charged == 1)
                    .expect("C23: PAID needs a charge")
                    .1;
                assert!(
                    paid.amount == told.amount && told.refunded <= paid.given_back(),
                    "C23: {key}"
                );
                let was = self.lost.answered.get(&key).filter(|it| **it != OrderState::Paid);
                let is_refunded = paid.standing() == 0
                    && self.lost.charges(&key).iter().any(|it| it.1.charged == 1);
                assert!(was.is_none() || !is_refunded, "C23: {key} was undone and is PAID");
            }
            OrderState::Failed | OrderState::Closed => drop(self.unpaid.insert(key)),
            _ => {}
        }
    }

    /// One refund of the shop's moves money once, under whichever ID either log gave it.
    fn check_refund(&self, key: &str, id: &str, told: &RefundReply) {
        let views = [self.lost, &self.model].map(|it| it.shadow.order_view(&mch(), &no(key)));
        let named = |it: &&RefundView| it.out_refund_no.as_str() == id;
        let paid_out = |(model, refund): (&Model, &RefundView)| {
            let number = refund.refund_no.to_string();
            let done = Some(&(refund.amount, ChannelStatus::Success));
            let is_done = model.charges(key).iter().any(|it| it.1.refunds.get(&number) == done);
            is_done.then_some(number)
        };
        let refunds = [self.lost, &self.model].into_iter().zip(&views);
        let refunds = refunds
            .filter_map(|(model, view)| Some((model, view.as_ref()?.refunds.iter().find(named)?)));
        let count = refunds.filter_map(paid_out).collect::<BTreeSet<_>>().len();
        match (told.code, told.state) {
            (_, RefundState::Success) => assert_eq!(count, 1, "C23: {key} {id} has succeeded"),
            (Code::RefundNotFound, _) | (_, RefundState::Failed) => {
                assert_eq!(count, 0, "C23: {key} {id} is denied");
            }
            _ => {}
        }
    }
}

#[test]
fn every_outcome_after_a_restore_agrees_with_the_ledgers() {
    assert!((0..40).map(|seed| restore_with_holds(seed, None)).sum::<usize>() > 30);
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn a_restore_without_probes_is_caught() {
    let is_caught = |seed| {
        let run = || restore_with_holds(seed, Some(Mutation::AbsentIsUnpaid));
        let panic = std::panic::catch_unwind(run).err().and_then(|it| it.downcast::<String>().ok());
        panic.is_some_and(|text| text.contains("is denied but charged"))
    };
    assert!((0..40).any(is_caught));
}

#[cfg(test)]
mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn every_outcome_after_a_restore_agrees_with_the_ledgers_under_more_seeds() {
        let fails =
            |seed: &u64| std::panic::catch_unwind(|| restore_with_holds(*seed, None)).is_err();
        assert_eq!((40..600).filter(fails).collect::<Vec<_>>(), [0_u64; 0]);
    }
}
