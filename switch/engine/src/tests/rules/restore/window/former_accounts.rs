//! Tests of provider accounts that are replaced around a restore. A payment that the restore has
//! lost may have used a former account, so the leader must query those too.

use super::super::adapters::assign;
use super::*;
use crate::ListPeriod;

/// A mock wallet whose accounts know only their own charges. `channel_ref` is the account's name.
struct Shop {
    it: Restored,
    charges: Vec<(&'static str, ChannelNo, ChannelStatus)>,
    /// The accounts whose requests fail, separated by spaces.
    rejecting: &'static str,
}

fn put(world: &mut World, is_own: bool, account: &str) {
    assign(world, is_own, "wechatpay", account).unwrap();
}

fn listed(account: &str, reference: &str) -> LostEntry {
    let (order, reference) = (Some(order_digest(&mch(), &no("a"))), short(reference));
    LostEntry { order, account: account.into(), reference, ..lost(charge_no("a", 1), false, 100) }
}

impl Shop {
    /// Restores a backup with the merchant's account `own`, and the default account D.
    fn restored(contract: &Contract, own: &str) -> Self {
        let mut world = world_with(vec![wallet(1, contract)]);
        put(&mut world, true, own);
        put(&mut world, false, "D");
        Self { it: Restored::resumed(world), charges: Vec::new(), rejecting: "" }
    }

    /// Restores a backup with account A, which B has since replaced.
    fn moved(contract: &Contract) -> Self {
        let mut shop = Self::restored(contract, "A");
        put(&mut shop.it.world, true, "B");
        shop
    }

    fn serve(&mut self) {
        let world = &mut self.it.world;
        world.run_until_idle();
        while !world.out.sends.is_empty() {
            let Send { operation, request, provider, .. } = world.out.sends.remove(0);
            let account = &*provider.as_ref().unwrap().account;
            let id = request.refund_no.unwrap_or(request.charge_no);
            let known = self.charges.iter().find(|it| (it.0, it.1) == (account, id));
            let (status, amount) = match known {
                _ if self.rejecting.split(' ').any(|it| it == account) => (Unavailable, 0),
                _ if operation.operation == Operation::Charge => {
                    self.it.moved.push(id);
                    (Success, 100)
                }
                Some(it) => (it.2, if it.2 == Success { 100 } else { 0 }),
                None => (NotFound, 0),
            };
            let mut evidence = evidence_of(request.charge_no, status, amount);
            if let Evidence::Response { channel_ref, .. } = &mut evidence {
                *channel_ref = short(account);
            }
            world.evidence(operation, evidence);
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.serve();
            self.it.world.advance(SECOND);
        }
        self.serve();
    }

    fn pay(&mut self, order: &str) -> (Code, OrderState) {
        let request = self.it.world.pay(order, 100);
        self.wait(2);
        self.it.assert_replicas_agree();
        let reply = self.it.world.order_reply(request).expect("a response");
        (reply.code, reply.state)
    }

    fn account(&self, order: &str) -> String {
        self.it.world.view(order).attempts.pop().unwrap().account.to_string()
    }

    fn failing(&self) -> String {
        self.it.world.engine.stats().failing_accounts.iter().map(|it| &*it.1).collect()
    }

    fn import(&mut self, account: &str, entries: Vec<LostEntry>) {
        self.import_until(account, entries, u64::MAX);
    }

    fn import_until(&mut self, account: &str, entries: Vec<LostEntry>, to_ms: u64) {
        let mut import = full_import(1, entries);
        if let AdminCommand::ImportLost { periods, accounts, .. } = &mut import {
            periods[0] = ListPeriod { account: account.into(), to_ms, ..periods[0].clone() };
            accounts.extend(self.it.world.engine.list_accounts(1).into_iter().map(|it| it.0));
        }
        self.it.world.command(import).unwrap();
    }
}

#[test]
fn a_retry_finds_its_charge_at_every_account_since_the_backup() {
    // Each case has the account in the backup, its changes, and all that can have the charge.
    let cases = [
        ("A", vec![(true, "B"), (true, "C")], vec!["A", "B", "C"]),
        ("A", vec![(true, ""), (true, "B")], vec!["A", "D", "B"]),
        ("A", vec![(true, ""), (false, "")], vec!["A", "D"]),
        ("", vec![(false, "E"), (true, "B"), (false, "F")], vec!["D", "E", "B"]),
    ];
    for (own, changes, accounts) in cases {
        let mut shop = Shop::restored(&wechatpay::ORDER.contract, own);
        for (is_own, account) in changes {
            put(&mut shop.it.world, is_own, account);
        }
        let world = &mut shop.it.world;
        world.crash_at(world.log.len());
        let mut chunks = Vec::new();
        world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
        let copy = Engine::restore(world.config.clone(), chunks).unwrap();
        assert!(copy.possible_accounts(0, 1).eq(world.engine.possible_accounts(0, 1)));
        for account in accounts {
            shop.charges.push((account, charge_no(account, 1), Success));
            assert_eq!((shop.pay(account), &*shop.account(account)), (PAID, account));
        }
        assert_eq!(shop.it.moved, []);
    }
}

#[test]
fn a_default_account_is_searched_before_a_merchant_of_another_wallet_is_rejected() {
    let mut shop = Shop::restored(&wechatpay::ORDER.contract, "");
    assign(&mut shop.it.world, true, "alipay", "B").unwrap();
    shop.charges.push(("D", charge_no("a", 1), Success));
    assert_eq!((shop.pay("a"), &*shop.account("a")), (PAID, "D"));
    assert_eq!((shop.pay("b").0, &*shop.it.moved), (Code::NoRoute, &[][..]));
}

#[test]
fn an_assignment_during_a_probe_does_not_mix_up_the_accounts() {
    let mut shop = Shop::restored(&wechatpay::ORDER.contract, "A");
    shop.charges.push(("A", charge_no("a", 1), Success));
    shop.it.world.pay("a", 100);
    put(&mut shop.it.world, true, "B");
    assert_eq!((shop.pay("a"), &*shop.account("a")), (PAID, "A"));
}

#[test]
fn a_rejected_query_waits_for_the_list_of_its_account() {
    for is_finished in [false, true] {
        let mut shop = Shop { rejecting: "A", ..Shop::moved(&wechatpay::ORDER.contract) };
        shop.import("B", Vec::new());
        shop.it.world.evidence(lost_callback(1), evidence_of(charge_no("late", 1), Success, 100));
        let orders = ["a", "late", "new"];
        assert_eq!(orders.map(|it| shop.pay(it)), [UNAVAILABLE; 3]);
        match is_finished {
            true => shop.it.finish(1, vec![listed("", "")]),
            false => shop.import("A", vec![listed("", "")]),
        }
        assert_eq!(orders.map(|it| shop.pay(it)), [MANUAL, MANUAL, PAID]);
        assert_eq!(orders.map(|it| shop.account(it)), ["A", "A", "B"]);
        assert_eq!(shop.it.moved, [charge_no("new", 1)]);
    }
}

#[test]
fn a_list_that_ends_before_an_offer_does_cannot_deny_it() {
    for (product, unlisted) in [(&wechatpay::ORDER, UNAVAILABLE), (&wechatpay::BARCODE, PAID)] {
        let mut shop = Shop { rejecting: "A", ..Shop::moved(&product.contract) };
        shop.import_until("A", vec![listed("", "")], shop.it.world.now.wall_us / 1000);
        assert_eq!(["a", "b"].map(|it| shop.pay(it)), [MANUAL, unlisted]);
    }
}

#[test]
fn a_failure_at_one_account_does_not_deny_a_charge_at_another() {
    let mut shop = Shop { rejecting: "A", ..Shop::moved(&wechatpay::BARCODE.contract) };
    shop.charges.push(("B", charge_no("a", 1), ChannelStatus::Declined));
    assert_eq!(shop.pay("a"), UNAVAILABLE);
    shop.import("A", vec![listed("", "")]);
    assert_eq!((shop.pay("a"), &*shop.account("a")), (MANUAL, "A"));
}

#[test]
fn a_dismissal_does_not_cover_a_charge_that_is_listed_later() {
    let mut shop = Shop::moved(&wechatpay::BARCODE.contract);
    for (account, dismissed) in [("A", 0), ("A", 1), ("B", 0), ("B", 1)] {
        shop.import("", vec![listed(account, "")]);
        assert_eq!(shop.it.world.engine.restore_window().dismissed().count(), dismissed);
        let id = charge_no("a", 1).into();
        shop.it.world.command(AdminCommand::DismissCharge { channel: 1, id }).unwrap();
    }
}

#[test]
fn a_later_restore_probes_former_accounts_only_if_it_continues_their_window() {
    for (is_finished, expected) in [(false, UNAVAILABLE), (true, PAID)] {
        let mut shop = Shop { rejecting: "A", ..Shop::moved(&wechatpay::ORDER.contract) };
        if is_finished {
            shop.it.finish(1, Vec::new());
        }
        shop.it = Restored::resumed(shop.it.world);
        assert_eq!(shop.pay("a"), expected);
    }
}

#[test]
fn an_unqueryable_charge_is_adopted_at_the_account_that_its_list_names() {
    let mut shop = Shop::moved(&unionpay::BARCODE.contract);
    shop.it.world.evidence(lost_callback(1), evidence_of(charge_no("a", 1), Success, 100));
    assert_eq!(shop.pay("a"), UNAVAILABLE);
    shop.it.finish(1, vec![listed("", "ref")]);
    assert_eq!(shop.pay("a"), UNAVAILABLE);
    shop.import("", vec![listed("A", "ref")]);
    assert_eq!((shop.pay("a"), &*shop.account("a")), (MANUAL, "A"));
}

#[test]
fn a_card_retry_matches_an_entry_of_a_former_terminal() {
    let mut world =
        World::with(config(vec![adapters::in_set(cards::host(1, CardRefunds::Advice), "iso8583")]));
    assign(&mut world, true, "iso8583", "SHOP/T1/5411").unwrap();
    let mut it = Restored::resumed(world);
    assign(&mut it.world, true, "iso8583", "SHOP/T2/5411").unwrap();
    it.finish(1, vec![LostEntry { account: "SHOP/T1".into(), ..lost(short("rrn"), false, 100) }]);
    it.world.advance(7_200 * SECOND);
    assert_eq!(it.reply_to(account_sets::purchase), MANUAL);
    assert_eq!(&*it.world.view("a").attempts[0].account, "SHOP/T1/5411");
}

#[test]
fn a_lost_failover_is_sought_at_a_former_account() {
    let contract = &wechatpay::ORDER.contract;
    let mut world = world_with(vec![wallet(1, contract), wallet(2, contract)]);
    put(&mut world, true, "A");
    world.jump(RESTORABLE);
    let charge = world.pay_until_sent("a", 100);
    let offered = Evidence::Offered { charge_no: charge_no("a", 1), offer: offers::qr_code("a") };
    world.evidence(charge.operation, offered);
    let charges = vec![("A", charge_no("a", 1), Reversed), ("A", charge_no("a", 2), Success)];
    let mut shop = Shop { it: Restored::held(world), charges, rejecting: "" };
    put(&mut shop.it.world, true, "B");
    shop.wait(60);
    assert_eq!(shop.it.world.view("a").state, OrderState::Manual);
}

#[test]
fn a_list_keeps_both_charges_of_an_order_and_a_payment_claims_only_one() {
    for both in [[listed("A", ""), listed("B", "")], [listed("", "A"), listed("", "B")]] {
        let mut shop = Shop::restored(&wechatpay::ORDER.contract, "A");
        assert_eq!(shop.pay("a"), PAID);
        for _ in 0..2 {
            shop.import("", both.to_vec());
            assert_eq!(shop.it.world.engine.restore_window().lost_count(), 2);
        }
        let reported = both.each_ref().map(|it| shop.it.world.engine.is_reported(1, it));
        assert_eq!(reported, [Some(true), None]);
        shop.it.assert_replicas_agree();
        shop.import("", vec![LostEntry { amount: 0, ..both[0].clone() }]);
        assert!(shop.it.world.engine.restore_window().all_charges().eq([(1, &both[1])]));
    }
}

#[test]
fn an_order_that_two_accounts_have_charged_needs_operators() {
    for is_listed in [false, true] {
        let mut shop = Shop::moved(&wechatpay::ORDER.contract);
        shop.charges.push(("B", charge_no("a", 1), Success));
        match is_listed {
            true => shop.import("", vec![listed("B", "B"), listed("C", "C")]),
            false => shop.charges.push(("A", charge_no("a", 1), Success)),
        }
        assert_eq!(shop.pay("a"), MANUAL);
    }
}

#[test]
fn a_listed_charge_whose_attempt_failed_is_unclaimed() {
    let mut it = Restored::resumed(world_with(vec![provider(1)]));
    it.finish(1, Vec::new());
    it.has(1, charge_no("a", 1), ChannelStatus::Declined, 0);
    assert_eq!(it.reply_to(|world| world.pay("a", 100)).1, OrderState::Failed);
    assert_eq!(it.world.engine.is_reported(1, &listed("", "")), None);
}

#[test]
fn a_period_for_one_account_covers_neither_its_neighbours_nor_the_bill() {
    for (former, period) in [("P/1", "P/1"), ("P", "P/")] {
        let mut shop = Shop::restored(&wechatpay::ORDER.contract, former);
        put(&mut shop.it.world, true, "P/2");
        put(&mut shop.it.world, true, "P/3");
        shop.rejecting = former;
        assert_eq!((shop.pay("new"), &*shop.failing()), (UNAVAILABLE, former));
        shop.import(period, vec![listed(former, "")]);
        assert_eq!(shop.failing(), "");
        assert_eq!(["a", "new"].map(|it| shop.pay(it)), [MANUAL, PAID]);

        shop.rejecting = "P/2";
        assert_eq!((shop.pay("b"), &*shop.failing()), (UNAVAILABLE, "P/2"));
        shop.charges.push((former, charge_no("unlisted", 1), Success));
        shop.rejecting = "";
        assert_eq!((shop.pay("unlisted"), &*shop.failing()), (PAID, ""));
        assert_eq!(shop.it.moved, [charge_no("new", 1)]);

        let finish = || AdminCommand::FinishRestore { channel: 1 };
        assert!(shop.it.world.command(finish()).is_err());
        shop.import_until("P/2", Vec::new(), 1);
        shop.import("P", Vec::new());
        shop.import("D", Vec::new());
        shop.it.world.command(finish()).unwrap();
    }
}

#[test]
fn a_former_account_is_reported_only_while_it_is_the_obstacle() {
    let mut shop = Shop::moved(&wechatpay::ORDER.contract);
    for (rejecting, reported) in [("A B", ""), ("B", ""), ("A", "A"), ("A B", "A")] {
        shop.rejecting = rejecting;
        assert_eq!((shop.pay("a"), &*shop.failing()), (UNAVAILABLE, reported));
    }
    shop.it.finish(1, Vec::new());
    assert_eq!(shop.failing(), "");
}
