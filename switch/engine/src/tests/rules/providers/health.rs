//! Tests of the circuit breakers that route around failing channels (docs/providers/routing.md). A
//! shop is a merchant, and a signer is the provider account whose keys sign its requests.

mod grid;
mod random;

use super::adapters::{next, provider, world_with};
use super::*;
use crate::KeyVerdicts;
use crate::capacity::{Capacity, LinkCapacity, LinkReport, LinkSigning};
use crate::input::{Input, Obstacle};
use crate::merchant::Merchant;
use protocol::channel::ChannelStatus::{self, Declined, Success, Unavailable};
use protocol::channel::order_digest;
use protocol::code::OrderState;
use protocol::id::MchId;

/// A channel's status and detail.
type Response = (ChannelStatus, u16);

fn site(channels: Vec<ChannelConfig>) -> World {
    let mut world = world_with(channels);
    world.engine.swap_capacity(&mut Capacity::new(2));
    world
}

/// Returns two barcode channels with the wallets' default timeouts, and keys for each signer.
fn wallets(signers: u64) -> World {
    let wallet = |channel_id| ChannelConfig {
        reply_timeout_us: 15 * SECOND,
        reply_grace_us: 10 * SECOND,
        in_flight_max: 10_000,
        ..provider(channel_id)
    };
    let mut world = site(vec![wallet(1), wallet(2)]);
    for channel in [1, 2] {
        let confirmed = (0..signers).map(|it| short(&it.to_string())).collect();
        let verdicts = KeyVerdicts { confirmed, ..KeyVerdicts::default() }.into();
        world.feed(Input::ChannelKeys { channel, verdicts });
    }
    world
}

/// Starts a payment and returns its charge. Creates the shop if it does not exist.
fn charge_of(world: &mut World, shop: u64, signer: u64) -> Send {
    let mch_id = MchId::parse(format!("m{shop}").as_bytes()).unwrap();
    if world.engine.state.merchants.find(&mch_id).is_none() {
        world.put_merchant(Merchant { mch_id, ..merchant() });
        world.run_until_idle();
        world.put_account(Some(mch_id), &format!("{signer}/{shop}")).unwrap();
    }
    let mut pay = world.pay_input(&format!("p{}", world.log.len()), 1);
    (pay.origin.mch_id, pay.notify) = (mch_id, false);
    pay.digest = order_digest(&mch_id, &pay.out_trade_no);
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    world.sent(Operation::Charge)
}

const PAID: Response = (Success, 0);
const ERROR: Response = (Unavailable, Evidence::PROVIDER_ERROR);
const BLOCKED: Response = (Declined, Evidence::ACCOUNT_BLAMED);
const NO_MONEY: Response = (Declined, 0);
const THROTTLED: Response = (Unavailable, Evidence::THROTTLED);

/// Makes `count` payments at the shops in turn, with ten shops per signer. Returns how many charges
/// went to channel 1, which responds with `first`.
fn pay(world: &mut World, shops: &[u64], count: usize, first: Response) -> usize {
    let is_at_first = |shop: &u64| {
        world.out.sends.clear();
        let charge = charge_of(world, *shop, shop / 10);
        let (status, detail) = if charge.channel == 1 { first } else { PAID };
        world.respond_as(charge.operation, &charge, status, detail);
        charge.channel == 1
    };
    shops.iter().copied().cycle().take(count).filter(is_at_first).count()
}

fn lone_wallet() -> World {
    let mut world = wallets(1);
    world.feed(Input::ChannelUp { channel: 2, up: false });
    world
}

fn response(send: &Send, new_status: ChannelStatus, new_detail: u16) -> Option<Evidence> {
    let mut evidence = success(send, 1);
    if let Evidence::Response { status, detail, .. } = &mut evidence {
        (*status, *detail) = (new_status, new_detail);
    }
    Some(evidence)
}

/// Returns a provider that fails the given tenths of each channel's charges.
fn failing(tenths: [u64; 2]) -> impl Fn(&Send) -> Option<Evidence> {
    move |send| match send.operation.sequence * 3 % 10 < tenths[usize::from(send.channel) - 1] {
        true => response(send, Unavailable, Evidence::PROVIDER_ERROR),
        false => response(send, Success, 0),
    }
}

fn with_capacity<T>(world: &mut World, work: impl FnOnce(&mut Capacity, &mut World) -> T) -> T {
    let mut capacity = Capacity::default();
    world.engine.swap_capacity(&mut capacity);
    let result = work(&mut capacity, world);
    world.engine.swap_capacity(&mut capacity);
    result
}

/// Ages the failure rates. Returns the highest, and how many are reported to leader placement.
fn age(world: &mut World) -> (u8, usize) {
    with_capacity(world, |capacity, world| {
        let worst = capacity.age_failures(&world.engine, world.now).max().unwrap_or(0);
        (worst, capacity.unavoided_failures().count())
    })
}

/// Makes 100 payments in ten seconds while queries work. Returns how many began at channel 1.
fn sell(world: &mut World, provider: impl Fn(&Send) -> Option<Evidence>) -> usize {
    let is_at_first = |_: &u32| {
        let charge = world.pay_until_sent(&format!("p{}", world.now.mono_us), 1);
        provider(&charge).into_iter().for_each(|it| world.evidence(charge.operation, it));
        world.advance(SECOND / 10);
        while let Some(send) = world.out.sends.pop() {
            world.respond(
                &send,
                if send.operation.operation == Operation::Query { Declined } else { Success },
            );
        }
        age(world);
        charge.channel == 1
    };
    (0..100).filter(is_at_first).count()
}

#[test]
fn traffic_leaves_a_failing_channel_tries_it_rarely_and_returns() {
    for kind in [channel, provider] {
        let world = &mut site(vec![kind(1), kind(2)]);
        assert_eq!(sell(world, failing([0, 0])), 100);
        assert!(sell(world, failing([10, 0])) <= 10);
        assert_eq!(sell(world, failing([10, 0])), 3);
        assert_eq!(age(world), (90, 0), "with a standby, no leader needs to move");
        assert!(sell(world, failing([0, 0])) >= 40);
        assert_eq!(sell(world, failing([0, 0])), 100);
    }
}

#[test]
fn silence_counts_once_it_is_overdue_and_trials_go_one_at_a_time() {
    let slow =
        ChannelConfig { reply_timeout_us: 15 * SECOND, reply_grace_us: 10 * SECOND, ..provider(1) };
    let world = &mut site(vec![slow, provider(2)]);
    let hangs = |send: &Send| response(send, Success, 0).filter(|_| send.channel == 2);
    assert!(sell(world, hangs) < 60);
    assert!(sell(world, hangs) <= 2);
}

#[test]
fn the_lower_rate_wins_and_nothing_is_rejected() {
    let world = &mut site(vec![provider(1), provider(2)]);
    sell(world, failing([10, 3]));
    assert!((2..=3).contains(&sell(world, failing([10, 3]))));
    assert_eq!(age(world).1, 1, "another site may do better at channel 2");
}

#[test]
fn declines_password_prompts_throttling_and_our_own_stalls_move_nothing() {
    let world = &mut site(vec![provider(1), provider(2)]);
    for status in [Declined, Unavailable] {
        assert_eq!(sell(world, |send| response(send, status, 0)), 100);
    }
    assert_eq!(sell(world, |send| response(send, Unavailable, Evidence::THROTTLED)), 100);
    for obstacle in [Obstacle::Lease, Obstacle::Busy] {
        assert_eq!(sell(world, |_| Some(Evidence::NotSentYet(obstacle))), 100);
    }
}

#[test]
fn a_stall_excuses_missing_responses_but_no_errors() {
    for (fault, expected) in [("timeout", 1), ("short", 1), ("lost", 1), ("error", 2)] {
        let world = &mut site(vec![channel(1), channel(2)]);
        let charges = Vec::from_iter((0..20).map(|at| world.pay_until_sent(&format!("p{at}"), 1)));
        world.advance(if fault == "short" { 4 * SECOND } else { 0 });
        super::stalls::stall(world, if fault == "short" { SECOND } else { 4 * SECOND });
        for charge in &charges {
            match fault {
                "lost" => world.evidence(charge.operation, Evidence::Lost),
                "error" => world.respond(charge, Unavailable),
                _ => {}
            }
        }
        world.advance(2 * SECOND);
        world.out.sends.clear();
        assert_eq!(world.pay_until_sent("next", 1).channel, expected, "{fault}");
    }
}

#[test]
fn a_blocked_account_is_avoided_unless_it_is_the_only_one_and_raises_no_alarm() {
    for blame in [BLOCKED, (Unavailable, Evidence::ACCOUNT_BLAMED)] {
        for (mut world, charges) in [(wallets(1), 5), (lone_wallet(), 25)] {
            assert_eq!(pay(&mut world, &[0], 25, blame), charges);
            assert_eq!(age(&mut world), (0, 0));
        }
    }
}

#[test]
fn failures_spread_only_to_those_who_share_their_cause() {
    for (broken, stay) in [(&[0, 1][..], [1, 1]), (&[0, 1, 2], [0, 1]), (&[0, 10, 20], [0, 0])] {
        let world = &mut wallets(10);
        pay(world, broken, if stay == [1, 1] { 400 } else { 5 }, ERROR);
        assert_eq!([9, 99].map(|shop| pay(world, &[shop], 1, PAID)), stay, "{broken:?}");
    }
}

#[test]
fn merchants_recover_together_except_for_blocked_ones() {
    let world = &mut wallets(1);
    pay(world, &[0], 5, BLOCKED);
    pay(world, &[1], 5, ERROR);
    pay(world, &[2, 3, 4], 3, ERROR);
    assert_eq!(pay(world, &[5], 40, PAID), 20);
    assert_eq!([0, 1, 2].map(|shop| pay(world, &[shop], 1, PAID)), [0, 1, 1]);
}

#[test]
fn the_others_return_although_some_accounts_stay_broken_after_an_outage() {
    for (broken, fault) in [(&[0, 1][..], ERROR), (&[0, 1, 2, 3, 4, 5, 6, 7], BLOCKED)] {
        let world = &mut wallets(1);
        pay(world, &[0, 1, 2, 3, 4], 5, ERROR);
        let mut round = |at: usize| {
            pay(world, &[broken[at % broken.len()]], 1, fault);
            pay(world, &[9], 1, PAID)
        };
        let at_first = Vec::from_iter((0..2_000).map(&mut round));
        assert!(!at_first[1_500..].contains(&0), "{broken:?}");
    }
}

#[test]
fn one_merchants_failures_move_a_leader_only_if_few_others_succeed() {
    for (others, reported) in [(0, 1), (3, 0)] {
        let world = &mut lone_wallet();
        for burst in [1, 40, 1, 1, 1, 12] {
            pay(world, &[0], burst, ERROR);
            pay(world, &[1, 2, 3], others, PAID);
        }
        assert_eq!(age(world), (90, reported));
    }
}

#[test]
fn slow_charges_move_a_leader_only_once_they_are_lost() {
    for (takes_s, reported) in [(14, 0), (16, 1)] {
        let (world, mut open) = (&mut lone_wallet(), std::collections::VecDeque::new());
        for _ in 0..40 {
            world.out.sends.clear();
            open.push_back(charge_of(world, 0, 0));
            world.advance(SECOND);
            if open.len() == takes_s {
                let charge = open.pop_front().unwrap();
                world.respond(&charge, if takes_s < 15 { Success } else { Declined });
            }
        }
        assert_eq!(age(world), (90, reported), "{takes_s} s");
    }
}

#[test]
fn earlier_losses_move_no_leader_once_charges_are_only_slow() {
    let world = &mut lone_wallet();
    for (count, takes_s, status, reported) in
        [(10, 16, Declined, 1), (15, 6, Success, 1), (10, 6, Success, 0)]
    {
        for _ in 0..count {
            world.out.sends.clear();
            let charge = charge_of(world, 0, 0);
            world.advance(takes_s * SECOND);
            world.respond(&charge, status);
            world.advance(SECOND);
        }
        assert_eq!(age(world), (90, reported), "{count} of {takes_s} s");
    }
}

#[test]
fn a_report_expires_ever_later_until_a_recovery() {
    let world = &mut lone_wallet();
    for (successes, lasts_s) in [(0, 30), (0, 120), (0, 600), (0, 600), (20, 2), (0, 30)] {
        pay(world, &[0], 7, ERROR);
        pay(world, &[0], successes, PAID);
        for (later_us, expected) in [(lasts_s * SECOND - 1, (90, 1)), (1, (0, 0))] {
            world.jump(world.now.mono_us + later_us);
            assert_eq!(age(world), expected, "{lasts_s}");
        }
    }
}

#[test]
fn failures_outlast_a_quiet_hour_but_no_outage_that_probes_have_seen() {
    for (reached, seconds, at_first) in [(true, 3_600, 0), (false, 2, 0), (false, 3, 1)] {
        let world = &mut wallets(1);
        pay(world, &[0], 5, ERROR);
        world.feed(Input::ChannelReached { channel: 1, reached });
        age(world);
        world.jump(world.now.mono_us + seconds * SECOND);
        age(world);
        world.feed(Input::ChannelReached { channel: 1, reached: true });
        assert_eq!(pay(world, &[0], 1, PAID), at_first, "{seconds}");
    }
}

#[test]
fn a_failed_charge_that_turns_out_paid_is_not_lost() {
    let world = &mut wallets(1);
    for expected in [1, 1, 1, 1, 1, 2, 2, 2, 2, 2, 2] {
        let charge = charge_of(world, 0, 0);
        assert_eq!(charge.channel, expected);
        world.evidence(charge.operation, Evidence::Lost);
        let query = next(world, Operation::Query);
        world.respond(&query, if expected == 1 { Declined } else { Success });
    }
}

#[test]
fn a_throttled_charge_or_a_lost_offer_is_retried_rather_than_sent_to_a_worse_channel() {
    for evidence in [Evidence::NotSentYet(Obstacle::Busy), Evidence::Lost] {
        let world = &mut site(vec![offers::orders(1), offers::orders(2)]);
        world.feed(Input::ChannelUp { channel: 1, up: false });
        for at in 0..5 {
            let charge = world.pay_until_sent(&format!("p{at}"), 1);
            world.evidence(charge.operation, Evidence::NotSent);
        }
        world.feed(Input::ChannelUp { channel: 1, up: true });
        let charge = world.pay_until_sent("a", 1);
        world.evidence(charge.operation, evidence);
        world.out.sends.retain(|it| it.operation.operation == Operation::Charge);
        assert_eq!(next(world, Operation::Charge).channel, 1);
    }
}

#[test]
fn a_payment_that_cannot_be_signed_uses_up_no_trial() {
    let world = &mut site(vec![provider(1), provider(2)]);
    let mut set_backlog_and_pay = |waiting: u32, id: &str| {
        with_capacity(world, |capacity, world| {
            let link = LinkReport::Capacity(LinkCapacity {
                charges_max: 100,
                per_second: 0,
                provider_rate: None,
            });
            (1..=2).for_each(|channel| capacity.report(channel, &link, world.now));
            let signing = LinkSigning { charges: 0, waiting, per_second: 10, last_overdue_us: 0 };
            capacity.set_signing([Some(signing); 2].into_iter());
            capacity.count([&mut world.engine].into_iter(), world.now);
        });
        world.pay(id, 1);
        world.run_until_idle();
        let charge = world.out.sends.pop()?;
        world.evidence(charge.operation, failing([10, 0])(&charge)?);
        Some(charge.channel)
    };
    for at in 0..25 {
        set_backlog_and_pay(0, &format!("p{at}")).unwrap();
    }
    assert!((0..30).all(|_| set_backlog_and_pay(1_000, "a").is_none()));
    assert_eq!(set_backlog_and_pay(0, "a"), Some(1));
}

#[test]
fn a_standby_that_failed_long_ago_is_tried_as_soon_as_it_is_needed() {
    let world = &mut site(vec![provider(1), provider(2)]);
    for tenths in [[10, 10], [0, 10], [0, 0]] {
        sell(world, failing(tenths));
    }
    assert!(sell(world, failing([10, 0])) <= 10);
}

#[test]
fn a_stray_error_revives_no_report_but_diverted_payments_keep_it() {
    for (mut world, gap_s, expected) in [(lone_wallet(), 30, 0), (wallets(1), 20, 90)] {
        pay(&mut world, &[0], 26, ERROR);
        for response in [PAID, PAID, ERROR] {
            world.jump(world.now.mono_us + gap_s * SECOND);
            age(&mut world);
            pay(&mut world, &[0], 1, response);
        }
        assert_eq!(age(&mut world), (expected, 0));
    }
}

#[test]
fn the_number_of_shops_hardly_changes_the_losses() {
    for shops in [1, 2, 3, 4, 5, 7, 12, 40] {
        let (world, mut random) = (&mut wallets(4), crate::testing::Random(shops));
        let is_lost = |_: &u32| {
            let response = if random.percent(30) { ERROR } else { PAID };
            pay(world, &[random.below(shops)], 1, response) == 1 && response == ERROR
        };
        let lost = (0..280).filter(is_lost).count();
        assert!(lost <= 30, "{shops} shops lose {lost} sales");
    }
}

#[test]
fn a_payers_decline_allows_the_next_trial_at_once_but_throttling_does_not() {
    for (response, at_first, alarm) in [(NO_MONEY, 20, 0), (THROTTLED, 0, 90)] {
        let world = &mut wallets(1);
        assert_eq!(pay(world, &[0, 1, 2, 3, 4], 25, ERROR), 5);
        assert_eq!(pay(world, &[5], 1, response), 1);
        assert_eq!(pay(world, &[5], 20, PAID), at_first);
        world.jump(world.now.mono_us + 2 * SECOND);
        assert_eq!(age(world).0, alarm);
    }
}

#[test]
fn only_the_blocked_shops_move() {
    let (world, mut random) = (&mut wallets(1), crate::testing::Random(1));
    for _ in 0..1_000 {
        let shop = random.below(60);
        let (charge, is_blocked) = (charge_of(world, shop, 0), shop % 4 == 0);
        assert!(is_blocked || charge.channel == 1, "shop {shop} has moved");
        let (status, detail) = if is_blocked && charge.channel == 1 { BLOCKED } else { PAID };
        world.respond_as(charge.operation, &charge, status, detail);
    }
}

#[test]
fn a_block_and_its_end_move_nobody_else_although_responses_overtake_each_other() {
    let world = &mut wallets(1);
    for responses in [[PAID, BLOCKED, BLOCKED], [BLOCKED, PAID, PAID]] {
        for shop in 0..9 {
            let charges = responses.map(|_| {
                world.out.sends.clear();
                charge_of(world, shop, 0)
            });
            for at in [1, 0, 2] {
                let (charge, (status, detail)) = (&charges[at], responses[at]);
                world.respond_as(charge.operation, charge, status, detail);
            }
            assert_eq!(pay(world, &[9], 1, PAID), 1, "after shop {shop}");
        }
    }
}

#[test]
fn consecutive_account_errors_move_a_signer_until_one_charge_succeeds() {
    let world = &mut wallets(2);
    assert_eq!(pay(world, &Vec::from_iter(0..9), 27, BLOCKED), 8);
    assert_eq!([19, 9, 9].map(|shop| pay(world, &[shop], 1, PAID)), [1, 0, 1]);
    assert_eq!(pay(world, &[9], 2, THROTTLED), 2);
}

#[test]
fn an_undrain_and_the_end_of_a_maintenance_window_close_the_breakers() {
    use crate::input::AdminCommand::{DrainChannel, PlanMaintenance};
    for is_window in [false, true] {
        let world = &mut wallets(1);
        pay(world, &[0], 5, BLOCKED);
        let now_ms = world.now.wall_us / 1000;
        let periods = [(now_ms, now_ms + 60_000)].into_iter().collect();
        let command = match is_window {
            true => PlanMaintenance { channel: 1, scheduled: true, periods },
            false => DrainChannel { channel: 1, drained: false },
        };
        world.command(command).unwrap();
        age(world);
        world.jump(world.now.mono_us + 60 * SECOND);
        assert_eq!(pay(world, &[0], 6, BLOCKED), 5);
        age(world);
        assert_eq!(pay(world, &[0], 1, PAID), 0, "they close only once");
    }
}

#[test]
fn one_payers_five_errors_raise_no_alarm() {
    for mut world in [wallets(1), lone_wallet()] {
        pay(&mut world, &[0], 5, ERROR);
        for _ in 0..40 {
            assert_eq!(age(&mut world), (0, 0));
            pay(&mut world, &Vec::from_iter(0..8), 8, PAID);
        }
    }
}

#[test]
fn a_hopeless_standby_gets_only_trials_of_a_full_channels_excess() {
    for (fault, count, expected) in [(BLOCKED, 5, 1..=3), (ERROR, 20, 1..=3), (ERROR, 5, 13..=16)] {
        let world = &mut site(vec![provider(1), provider(2)]);
        let mut sell_with_limit = |charges_max: u32| {
            with_capacity(world, |capacity, world| {
                let link = LinkCapacity { charges_max, per_second: 0, provider_rate: None };
                capacity.report(1, &LinkReport::Capacity(link), world.now);
            });
            world.out.sends.clear();
            let request = world.pay(&format!("p{}", world.log.len()), 1);
            world.run_until_idle();
            let Some(charge) = world.out.sends.pop() else {
                let reply = world.order_reply(request).unwrap();
                assert_eq!(reply.code, protocol::code::Code::ChannelUnavailable);
                return false;
            };
            let (status, detail) = if charge.channel == 1 { PAID } else { fault };
            world.respond_as(charge.operation, &charge, status, detail);
            charge.channel == 2
        };
        (0..count).for_each(|_| _ = sell_with_limit(0));
        let at_standby = (0..200).filter(|at| sell_with_limit(at % 2 * 1_000)).count();
        assert!(expected.contains(&at_standby), "{at_standby} after {count} of {fault:?}");
    }
}

#[test]
fn open_breakers_are_listed_with_their_progress_and_outlast_their_reports() {
    let list = |world: &mut World| {
        with_capacity(world, |it, world| it.open_breakers(|_| Some(&world.engine)).next().unwrap())
    };
    for fault in [BLOCKED, ERROR] {
        let world = &mut wallets(1);
        pay(world, &[3], 26, fault);
        world.jump(world.now.mono_us + 3_600 * SECOND);
        assert_eq!(age(world), (0, 0));
        assert!(list(world).lost_percent.is_some());
        pay(world, &[3, 4, 5], 3 * 47, PAID);
        let all = list(world);
        let [it] = all.listed[..] else { panic!("{all:?}") };
        assert_eq!((it.merchant.unwrap().to_string(), all.lost_percent), ("m3".into(), None));
        assert_eq!((it.trip.is_blamed, it.trip.good_needed), (fault == BLOCKED, 13));
    }
}

#[test]
fn only_a_shops_first_two_failures_in_a_row_delay_its_signers_recovery() {
    let world = &mut lone_wallet();
    pay(world, &[0, 1, 2, 3, 4], 5, ERROR);
    for good_needed in [20, 20, 19, 18] {
        pay(world, &[5], 1, PAID);
        pay(world, &[6], 1, ERROR);
        let open = with_capacity(world, |it, _| it.open_breakers(|_| None).next().unwrap());
        let [signer] = open.listed[..] else { panic!("{open:?}") };
        assert_eq!(signer.trip.good_needed, good_needed);
    }
}
