//! Tests of accounts at WeChat Pay's global API, whose orders cannot be closed for five minutes.

use super::*;
use crate::KeyVerdicts;
use crate::input::StoreProfile;
use protocol::code::Scene;
use protocol::money::Currency;
use switch_channel::wechatpay::{GLOBAL_ORDER, ORDER};

const ACCOUNT: &str = "1900000109/19";

/// Channel 1 is the mainland's, and channel 2 is global.
pub(crate) fn both_apis() -> World {
    let channel = |id, contract| ChannelConfig {
        max_msg_life_us: 60 * SECOND,
        in_doubt_alarm_us: 60 * SECOND,
        // Shorter than the wait for the close.
        manual_after_us: 120 * SECOND,
        payer_plan_us: vec![10 * SECOND, 30 * SECOND],
        ..provider(id).under_contract("wechatpay", contract, String::new())
    };
    let mut world =
        world_with(vec![channel(1, &ORDER.contract), channel(2, &GLOBAL_ORDER.contract)]);
    route_both_apis(&mut world);
    world
}

pub(crate) fn route_both_apis(world: &mut World) {
    let filter = |sale_check| ChannelFilter {
        wallet: Some(short("wechatpay")),
        sale_check,
        ..ChannelFilter::default()
    };
    let filters = vec![filter(None), filter(GLOBAL_ORDER.sale_check())];
    world.feed(Input::Routes(Arc::new(Routes { filters, ..Routes::new(Vec::new(), vec![1, 2]) })));
}

/// Reports keys that are marked for this channel, and whether it has accepted them.
pub(crate) fn mark_keys_for(world: &mut World, own: u16, is_confirmed: bool) {
    for channel in [1, 2] {
        let only_if = |is: bool| is.then(|| crate::signer(ACCOUNT)).into_iter().collect();
        let verdicts = KeyVerdicts {
            confirmed: only_if(channel == own && is_confirmed),
            rejected: only_if(channel == own && !is_confirmed),
            other_kind: only_if(channel != own),
            ..KeyVerdicts::default()
        };
        world.feed(Input::ChannelKeys { channel, verdicts: verdicts.into() });
    }
}

pub(crate) fn put_profile(world: &mut World, owner: Owner, name: &str) -> Result<String, String> {
    let profile = StoreProfile { mcc: "5812".into(), name: name.into(), address: name.into() };
    let changes = vec![Change::store_profile(ACCOUNT, &profile)];
    let edit = Edit::new(owner, world.engine.settings(owner).unwrap().clone(), changes);
    world.command(AdminCommand::EditSettings(Box::new(edit)))
}

fn abroad() -> World {
    let mut world = both_apis();
    mark_keys_for(&mut world, 2, true);
    put_profile(&mut world, Owner::Merchant(mch()), "Tea").unwrap();
    world
}

#[test]
fn a_payment_in_yuan_goes_to_the_api_of_its_account() {
    for own in [1, 2] {
        let mut world = abroad();
        mark_keys_for(&mut world, own, true);
        let charge = world.pay_until_sent("a", 100);
        let store = charge.provider.unwrap().store.clone().map(|it| it.name.clone());
        assert_eq!((charge.channel, store), (own, (own == 2).then(|| "Tea".to_owned())));
        assert_eq!(world.engine.missing_keys(world.now).next(), None);
        assert!(world.engine.has_all_keys());
    }
}

#[test]
fn a_global_account_needs_a_profile_and_a_currency_with_a_known_unit() {
    let mut world = both_apis();
    mark_keys_for(&mut world, 2, true);
    assert_eq!(start(&mut world, "a", 100, None).err(), Some(Code::InvalidField));
    assert_eq!(profile(&mut world, LINK).unwrap().wallets, []);
    // The default account's profile serves too.
    put_profile(&mut world, Owner::Shard(0), "").unwrap();
    assert_eq!(start(&mut world, "b", 100, None).unwrap().channel, 2);

    let currency = Currency::new(*b"KRW").unwrap();
    let pay = PayInput { currency, scene: Scene::Web, ..world.pay_input("c", 100) };
    world.feed(Input::Pay(pay));
    assert_eq!(world.order_reply(pay.origin.waiter.correlation).unwrap().code, Code::InvalidField);
}

#[test]
fn the_page_learns_of_late_closes_and_of_a_missing_store() {
    for (own, name, expected) in [(1, "", (false, 0)), (2, "", (true, 1)), (2, "Tea", (true, 0))] {
        let mut world = both_apis();
        mark_keys_for(&mut world, own, true);
        put_profile(&mut world, Owner::Merchant(mch()), name).unwrap();
        let body = send_as(&mut world, kind::QUERY, "-", Checkout { profile: Some(cny()), ..LINK });
        let parts = body.rare.unwrap();
        assert_eq!((parts.closes_late, parts.without_h5.wallets().count()), expected);
    }
}

/// Serves the unpaid order "a" until it is final, with a change of leader after `handover_s`.
/// Returns the seconds until its first close and until its end, and the number of queries.
fn serve_unpaid(world: &mut World, handover_s: u64) -> (u64, u64, u32) {
    let (mut closed_s, mut queries) = (None, 0);
    for second in 1..900 {
        world.advance(SECOND);
        if second == handover_s {
            world.out.sends.clear();
            world.hand_over(false);
        }
        for send in std::mem::take(&mut world.out.sends) {
            let is_close = send.operation.operation == Operation::Reverse;
            queries += u32::from(!is_close);
            closed_s = closed_s.or(is_close.then_some(second));
            let status = match closed_s {
                _ if is_close => ChannelStatus::Unavailable,
                Some(_) => ChannelStatus::Reversed,
                None => ChannelStatus::Pending,
            };
            world.respond(&send, status);
        }
        assert!(world.out.alarms.is_empty(), "after {second} s, with a handover at {handover_s}");
        if world.view("a").state.is_final() {
            return (closed_s.unwrap(), second, queries);
        }
    }
    panic!("the order is still {:?}", world.view("a").state);
}

#[test]
fn an_unpaid_order_is_closed_after_five_minutes_without_an_alarm() {
    for handover_s in [0, 20, 200, 295].into_iter().chain(300..=310) {
        for ending in ["abandoned", "cancelled", "expired"] {
            let mut world = abroad();
            let time_expire_ms = world.now.wall_us / 1000 + 180_000;
            let mut pay = PayInput { time_expire_ms, ..world.pay_input("a", 100) };
            (pay.flags, pay.origin.checkout) = (PayFlags::LINK, Some(LINK));
            world.feed(Input::Pay(pay));
            world.run_until_idle();
            let charge = world.sent(Operation::Charge);
            offer(&mut world, &charge, "a");
            match ending {
                "abandoned" => drop(send_as(&mut world, kind::CLOSE, "a", LINK)),
                "cancelled" => drop(world.close("a")),
                _ => {}
            }
            let (closed_s, ended_s, queries) = serve_unpaid(&mut world, handover_s);
            let case = format!("{ending}, {handover_s}: {closed_s} {ended_s} {queries}");
            // The checkout's countdown ends after 320 s.
            assert!(closed_s >= 300 && ended_s <= 320 && queries <= 18, "{case}");
            assert_eq!(world.view("a").state, OrderState::Closed, "{case}");
        }
    }
}

#[test]
fn a_try_that_is_paid_before_it_can_be_closed_is_paid() {
    let mut world = abroad();
    show(&mut world, "a", 100, LINK).unwrap();
    send_as(&mut world, kind::CLOSE, "a", LINK);
    assert_eq!(finish(&mut world, "a", ChannelStatus::Success), OrderState::Paid);
}

#[test]
fn a_close_that_never_works_raises_the_alarm_after_the_wait() {
    let mut world = abroad();
    show(&mut world, "a", 100, LINK).unwrap();
    send_as(&mut world, kind::CLOSE, "a", LINK);
    for second in 1..=370 {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            world.respond(&send, ChannelStatus::Pending);
        }
        assert!(second > 360 || world.out.alarms.is_empty(), "{second}");
    }
    assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
}
