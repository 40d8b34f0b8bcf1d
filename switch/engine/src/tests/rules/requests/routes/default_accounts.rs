//! Tests of who may use a default account, where several kinds of provider have one.

use super::*;
use crate::settings::Owner;
use crate::state::merchants::accounts::is_wallet;

const WECHAT: u16 = 1;
const ALIPAY: u16 = 2;
const OWN_SERVICE: u16 = 3;
const ANY: Sale = Sale { wallets: "wechatpay,alipay", ..QR };

/// Returns a world with a default account for each channel, and a merchant without any account.
fn with_defaults() -> World {
    let kinds = ["wechatpay", "alipay", "http"];
    let channel =
        |(id, kind)| orders(id).under_contract(kind, &wechatpay::ORDER.contract, String::new());
    let mut world = World::with(config((1..).zip(kinds).map(channel).collect()));
    for kind in kinds {
        assign(&mut world, false, kind, kind).unwrap();
    }
    reroute(&mut world, &[WECHAT, ALIPAY, OWN_SERVICE]);
    world
}

fn reroute(world: &mut World, route: &[u16]) {
    world.route(vec![rule(route)], vec![wallet("wechatpay"), wallet("alipay")]);
}

#[test]
fn an_own_account_at_one_wallet_turns_off_the_defaults_of_all_wallets() {
    let mut world = with_defaults();
    for (set, account, channels, lost) in [
        ("http", "1", &[WECHAT, ALIPAY, OWN_SERVICE][..], None),
        ("http", "", &[WECHAT, ALIPAY, OWN_SERVICE], None),
        ("wechatpay", "2", &[WECHAT, OWN_SERVICE], Some("alipay")),
        ("alipay", "3", &[WECHAT, ALIPAY, OWN_SERVICE], None),
        ("wechatpay", "", &[ALIPAY, OWN_SERVICE], Some("wechatpay")),
        ("alipay", "", &[WECHAT, ALIPAY, OWN_SERVICE], None),
    ] {
        let lost = Vec::from_iter(lost.map(short));
        let stated = world.engine.accounts_after(Owner::Merchant(mch()), short(set), account);
        assert_eq!(Vec::from_iter(stated.iter().filter(|it| it.is_lost).map(|it| it.set)), lost);
        assign(&mut world, true, set, account).unwrap();
        assert_eq!(world.tries(ANY), channels, "{set} {account}");
        let shown = world.engine.merchant_use(&mch(), 0).unwrap();
        assert_eq!((shown.accounts.len(), shown.lost_wallets), (channels.len(), lost));
        assert_eq!(world.engine.wallet_routes(0, cny()).len(), 2 * (channels.len() - 1));
    }
}

#[test]
fn the_removal_of_the_last_account_names_each_default_that_takes_over() {
    let mut world = with_defaults();
    assign(&mut world, true, "wechatpay", "1").unwrap();
    let stated = world.engine.accounts_after(Owner::Merchant(mch()), short("wechatpay"), "");
    let defaults = stated.iter().filter(|it| it.is_default).map(|it| it.set.as_str());
    assert_eq!(Vec::from_iter(defaults), ["wechatpay", "alipay"]);
}

#[test]
fn a_payment_at_a_lost_default_replays_and_is_refunded_there_but_fails_over_to_no_other() {
    let mut world = with_defaults();
    reroute(&mut world, &[WECHAT, ALIPAY]);
    let alipay = Sale { wallets: "alipay", ..QR };
    let [open, other] = [("a", alipay), ("b", ANY)].map(|(id, it)| world.start(id, it).unwrap());
    assign(&mut world, true, "wechatpay", "1").unwrap();
    assert_eq!(world.next_charge(&other).map(|it| it.channel), None);
    world.respond(&open, ChannelStatus::Success);

    let content = content("", "", &[("wallets", "alipay")]);
    let [known, new] = ["a", "c"].map(|id| {
        let (method, scene) = (QR.method, QR.scene);
        let pay = PayInput { method, scene, content: &content, ..world.pay_input(id, 100) };
        world.feed(Input::Pay(pay));
        world.take_reply(pay.origin.waiter.correlation).unwrap()
    });
    assert_eq!((known.code(), new.code()), (Code::Ok, Code::NoRoute));
    assert!(format!("{new:?}").contains("alipay: the merchant needs its own account"), "{new:?}");

    world.refund("a", "r", 10);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    assert_eq!((refund.channel, &*refund.provider.unwrap().account), (ALIPAY, "alipay"));
}

#[test]
fn the_engine_knows_which_providers_are_wallets() {
    for provider in switch_channel::PROVIDERS {
        let has_wallet = provider.brand.is_some();
        assert_eq!(is_wallet(&short(provider.kind)), has_wallet, "{}", provider.kind);
    }
}
