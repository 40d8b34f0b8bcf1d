//! Purchases at an acquirer's host (docs/internals/state-machine.md, C19).

use super::services::next;
use super::*;
use crate::config::{CardConfig, CardRefunds, TracePeriod, TraceRange};
use crate::input::{Input, PayInput, RefundInput};
use crate::order::FollowUpKind;
use crate::record::{ChannelDrain, Record};
use crate::{Engine, Level, first_id};
use protocol::channel::ChannelStatus::{Declined, NotFound, Reversed, Success, Unavailable};
use protocol::code::{Method, OrderState, RefundState};
use switch_channel::iso8583::PURCHASE;
use switch_contract::testing::content;

/// Each shard has 100 trace numbers. The driver's is shard 3.
const SHARDS: u16 = 9_900;
const TRACES: [u32; 3] = [4, 9_904, 19_804];

pub(crate) fn host(number: u16, refunds: CardRefunds) -> ChannelConfig {
    let terminals = vec![format!("SHOP/T{number}*")];
    let cards = CardConfig {
        shards: SHARDS,
        period: TracePeriod::Hour,
        range: TraceRange::ALL,
        refunds,
        terminals,
    };
    let times = ChannelConfig {
        query_plan_us: vec![30 * SECOND],
        manual_after_us: 200 * SECOND + 1,
        ..channel(number)
    };
    let mut host = times.for_cards(PURCHASE.kind, &PURCHASE.contract, cards, String::new());
    // The driver's accounts are of that kind.
    host.service.as_mut().unwrap().set = short("wechatpay");
    host
}

pub(crate) fn world_with(channels: Vec<ChannelConfig>) -> World {
    let mut world = World::with(config(channels));
    world.put_account(None, "SHOP/T1/5411").unwrap();
    world
}

/// A host with a fence, and a native channel behind it.
fn world() -> World {
    world_with(vec![host(1, CardRefunds::Advice), channel(2)])
}

fn without_fence() -> World {
    world_with(vec![ChannelConfig { fence_on_cancel: false, ..host(1, CardRefunds::Advice) }])
}

fn pay_by_token(world: &mut World, number: &str) -> Send {
    let pay = world.pay_input(number, 100);
    world.give(Input::Pay(PayInput { content: &content("tok_1", "", &[]), ..pay }));
    world.settle();
    world.sent(Operation::Charge)
}

/// Token, trace number, the purchase's trace number, and whether it is a repeat.
fn named(send: &Send) -> (&str, u32, u32, bool) {
    let service = send.service.as_ref().unwrap();
    let card = service.card.as_ref().unwrap();
    (&card.token, card.trace, card.purchase_trace, service.again)
}

/// The next leader knows only a checkpoint and the history.
pub(crate) fn restart_from_checkpoint(world: &mut World) {
    world.assert_follower_agrees();
    world.forget();
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).unwrap();
    world.hand_over(false);
}

/// The first copy of a refund.
fn refund(world: &mut World) -> Send {
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.settle();
    world.sent(Operation::Refund)
}

fn refund_state(world: &mut World) -> RefundState {
    world.query_refund("a", "r").state
}

#[test]
fn silence_is_reversed_and_the_reversal_repeated_by_the_plan() {
    for settled_by_state in [false, true] {
        let mut host = host(1, CardRefunds::Advice);
        // With it, a reversal waits one millisecond for a query that this channel never gets.
        host.rules.settled_by_state = settled_by_state;
        let mut world = world_with(vec![host, channel(2)]);
        pay_by_token(&mut world, "a");
        let first = next(&mut world, Operation::Reverse);
        assert_eq!(named(&first), ("tok_1", 4, 4, false));
        world.answer(&first, Unavailable);
        world.pass(29 * SECOND);
        world.nothing_sent();
        let second = next(&mut world, Operation::Reverse);
        assert_eq!(named(&second), ("tok_1", 4, 4, true));
        world.answer(&second, Reversed);
        assert_eq!(world.view("a").state, OrderState::Failed);
        world.nothing_sent();
    }
}

#[test]
fn a_refusal_is_tried_nowhere_else() {
    let mut world = world();
    let purchase = world.charged("a", 100);
    world.answer(&purchase, Declined);
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.nothing_sent();
}

#[test]
fn any_leader_reverses_a_purchase_that_was_a_second_attempt() {
    let mut world = world_with(vec![channel(1), host(2, CardRefunds::Advice)]);
    world.put_account(None, "SHOP/T2/5411").unwrap();
    let first = pay_by_token(&mut world, "a");
    world.answer(&first, Declined);
    let begun_ms = world.sent(Operation::Charge).service.unwrap().begun_ms;
    for again in [false, true] {
        world.pass(SECOND);
        restart_from_checkpoint(&mut world);
        let reversal = world.sent(Operation::Reverse);
        assert_eq!(named(&reversal), ("tok_1", 4, 4, again));
        assert_eq!(reversal.service.unwrap().begun_ms, begun_ms);
    }
}

#[test]
fn a_payment_from_the_history_is_refunded_under_one_number_by_every_leader() {
    let mut world = world();
    let pay = world.pay_input("a", 100);
    world.give(Input::Pay(PayInput { content: &content("tok_1", "", &[]), notify: false, ..pay }));
    world.settle();
    let purchase = world.sent(Operation::Charge);
    world.answer(&purchase, Success);
    world.forget();
    assert!(world.engine.held() == 0 && world.engine.state.orders.purchases.is_empty());
    world.reverse("a");
    world.settle();
    assert_eq!(named(&world.sent(Operation::Refund)), ("tok_1", TRACES[1], 4, false));
    restart_from_checkpoint(&mut world);
    assert_eq!(named(&world.sent(Operation::Refund)), ("tok_1", TRACES[1], 4, true));
    assert_eq!(named(&world.charged("b", 100)).1, TRACES[2]);
}

#[test]
fn proposals_take_numbers_and_only_lost_ones_are_taken_again() {
    for (kept, trace) in [(true, TRACES[2]), (false, TRACES[0])] {
        let mut world = world();
        world.pay("a", 100);
        world.pay("b", 100);
        world.hand_over(kept);
        let reversed: Vec<_> = world.out.sends.drain(..).map(|send| named(&send).1).collect();
        assert_eq!(reversed, TRACES[..2 * usize::from(kept)]);
        assert_eq!(named(&world.charged("c", 100)).1, trace);
    }
}

#[test]
fn purchases_stop_before_refunds_and_reversals_never() {
    let mut world = world();
    (0..89).for_each(|n| assert_eq!(world.paid(&format!("p{n}"), 100).channel, 1));
    let last = world.charged("last", 100);
    assert_eq!((last.channel, world.charged("over", 100).channel), (1, 2));
    for n in 0..10 {
        let expected = if n < 9 { Code::Ok } else { Code::ChannelUnavailable };
        assert_eq!(refund_code(&mut world, &format!("p{n}"), "r", 1), expected);
    }
    world.settle();
    world.out.sends.clear();
    world.evidence(last.operation, Evidence::Lost);
    next(&mut world, Operation::Reverse);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    let traces = ["x", "y"].map(|number| named(&world.charged(number, 100)).1);
    assert_eq!(traces, [980_104, 4]);
}

#[test]
fn a_channel_is_passed_over_below_its_level_and_for_the_terminals_of_another() {
    let channels = vec![host(1, CardRefunds::Off), host(2, CardRefunds::Off), channel(3)];
    let mut world = World::at_level(Level::known(6).unwrap(), config(channels), None);
    world.put_account(None, "SHOP/T20/5411").unwrap();
    assert_eq!(world.charged("a", 100).channel, 3);
    world.raise(Level::NEWEST);
    assert_eq!(world.charged("b", 100).channel, 2);
}

#[test]
fn without_a_fence_a_reversal_is_repeated_for_two_message_lives() {
    for status in [Reversed, NotFound] {
        let mut world = without_fence();
        let sent_us = world.now.mono_us;
        in_doubt(&mut world, "a");
        while world.view("a").state == OrderState::Processing {
            let reversal = next(&mut world, Operation::Reverse);
            world.answer(&reversal, status);
        }
        assert!((120..=151).contains(&((world.now.mono_us - sent_us) / SECOND)));
    }
}

#[test]
fn a_late_approval_counts_only_before_the_reversal_is_proposed() {
    for (late_us, state) in [(5_500_000, OrderState::Paid), (6_500_000, OrderState::Processing)] {
        let mut world = world();
        let purchase = world.charged("a", 100);
        world.pass(late_us);
        world.answer(&purchase, Success);
        assert_eq!(world.view("a").state, state);
    }
}

#[test]
fn an_approved_purchase_that_no_reversal_finds_goes_to_operators() {
    for is_partial in [false, true] {
        let mut world = world();
        let purchase = world.charged("a", 100);
        let mut approval = success(&purchase, 100);
        match &mut approval {
            Evidence::Answered { status, amount, .. } if is_partial => {
                (*status, *amount) = (Unavailable, 50)
            }
            _ => world.pass(7 * SECOND),
        }
        world.evidence(purchase.operation, approval);
        while world.view("a").state == OrderState::Processing {
            let reversal = next(&mut world, Operation::Reverse);
            world.answer(&reversal, NotFound);
        }
        world.hand_over(false);
        for (status, state) in [(NotFound, OrderState::Manual), (Reversed, OrderState::Failed)] {
            let reversal = next(&mut world, Operation::Reverse);
            world.answer(&reversal, status);
            assert_eq!(world.view("a").state, state);
        }
    }
}

#[test]
fn a_reversal_that_crosses_the_operators_word_raises_an_alarm() {
    let mut world = world();
    in_doubt(&mut world, "a");
    let reversal = next(&mut world, Operation::Reverse);
    world.pass(300 * SECOND);
    world.decide(None, true, "ben");
    world.settle();
    assert_eq!(world.view("a").state, OrderState::Paid);
    world.answer(&reversal, Reversed);
    assert!(has_alarm(&world, AlarmKind::Conflict));
}

#[test]
fn a_host_may_forget_an_approval_that_it_has_reversed() {
    let mut world = without_fence();
    let (_, purchase) = in_doubt(&mut world, "a");
    let first = next(&mut world, Operation::Reverse);
    world.answer(&first, Reversed);
    world.answer(&purchase, Success);
    while world.view("a").state == OrderState::Processing {
        let reversal = next(&mut world, Operation::Reverse);
        world.answer(&reversal, NotFound);
    }
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn an_approval_behind_its_reversal_is_never_refunded_and_alarms_unless_it_was_undone() {
    for (status, alarms) in [(Reversed, false), (NotFound, true)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.answer(&reversal, status);
        world.answer(&purchase, Success);
        world.nothing_sent();
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), alarms);
    }
}

#[test]
fn a_partial_approval_behind_its_reversal_alarms_unless_it_was_undone() {
    for (status, is_committed) in [(NotFound, true), (NotFound, false), (Reversed, true)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.says(&reversal, status);
        if is_committed {
            world.settle();
        }
        let mut partial = success(&purchase, 50);
        if let Evidence::Answered { status, .. } = &mut partial {
            *status = Unavailable;
        }
        world.evidence(purchase.operation, partial);
        world.settle();
        world.nothing_sent();
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), status == NotFound);
    }
}

#[test]
fn a_refusal_ends_a_refund_only_if_no_other_copy_has_left() {
    for (first_fate, state) in
        [(Evidence::NotSent, RefundState::Failed), (Evidence::Lost, RefundState::Processing)]
    {
        let mut world = world();
        let first = refund(&mut world);
        world.evidence(first.operation, first_fate);
        let second = next(&mut world, Operation::Refund);
        assert_eq!(named(&second).3, state == RefundState::Processing);
        world.answer(&second, Declined);
        assert_eq!(refund_state(&mut world), state);
    }
}

#[test]
fn a_refund_request_leaves_once_and_doubt_goes_to_operators() {
    for changes_leader in [false, true] {
        let mut world = world_with(vec![host(1, CardRefunds::Request)]);
        let unsent = refund(&mut world);
        world.evidence(unsent.operation, Evidence::NotSent);
        let sent = next(&mut world, Operation::Refund);
        if changes_leader {
            world.hand_over(false)
        } else {
            world.pass(6 * SECOND)
        }
        assert_eq!(refund_state(&mut world), RefundState::Manual);
        world.pass(10_000 * SECOND);
        world.nothing_sent();
        world.answer(&sent, Success);
        assert_eq!(refund_state(&mut world), RefundState::Success);
    }
}

#[test]
fn a_host_without_refunds_gets_none() {
    let mut world = world_with(vec![host(1, CardRefunds::Off)]);
    world.paid("a", 100);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::NoRoute);
    let asked = world.reverse("a");
    assert_eq!(world.order_reply(asked).unwrap().code, Code::NoRoute);
}

#[test]
fn a_leader_that_winds_down_starts_nothing_and_waits_for_committed_results() {
    for is_refund in [false, true] {
        let mut world = world();
        world.paid("old", 100);
        let open = if is_refund { refund(&mut world) } else { world.charged("a", 100) };
        world.engine.wind_down(true);
        assert_eq!(world.charged("b", 100).channel, 2);
        assert_eq!(refund_code(&mut world, "old", "r", 1), Code::ChannelUnavailable);
        assert!(world.engine.awaits_host());
        world.says(&open, Success);
        assert!(world.engine.awaits_host(), "the result could still be lost");
        world.settle();
        assert!(!world.engine.awaits_host());
    }
}

/// A restore at the start of an hour, with the channel released at once. "a" was paid before it.
fn restored() -> (World, Send) {
    let mut world = world();
    // The driver's clock starts before the epoch of ids.
    world.jump(world.now.mono_us + 100 * 86_400 * SECOND);
    let purchase = world.paid("a", 100);
    let first = first_id(world.now.wall_us / 1000).unwrap();
    Record::FirstId(first).append(world.now.wall_us, &mut world.out.block);
    world.settle();
    world.engine.site.shard0.newest_restore = first;
    (world, purchase)
}

#[test]
fn no_trace_number_is_taken_in_the_period_of_a_restore() {
    let (mut world, _) = restored();
    assert_eq!(world.paid("b", 100).channel, 2);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::ChannelUnavailable);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    assert_eq!(named(&world.charged("c", 100)).1, TRACES[1]);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::Ok);
}

#[test]
fn a_refund_of_the_switch_goes_to_operators_in_the_period_of_a_restore() {
    let (mut world, purchase) = restored();
    let (sequence, kind) = (purchase.operation.sequence, FollowUpKind::Reversal);
    world.engine.start_refund_of_our_own(sequence, kind, 1, 100, world.now, &mut world.out);
    world.settle();
    world.pass(300 * SECOND);
    world.nothing_sent();
    assert!(has_alarm(&world, AlarmKind::Manual));
    world.assert_follower_agrees();
}

/// A leader that starts from a backup, long after the payments in it have expired.
fn take_over_held(world: &mut World) {
    for hold in ChannelDrain::hold(1) {
        Record::ChannelDrain(hold).append(world.now.wall_us, &mut world.out.block);
    }
    Record::FirstId(5_000).append(world.now.wall_us, &mut world.out.block);
    world.settle();
    world.now.wall_us += 86_400 * SECOND;
    world.hand_over(false);
}

#[test]
fn a_purchase_that_a_restore_finds_open_goes_to_operators_and_is_not_reversed() {
    for (moved, state) in [(true, OrderState::Paid), (false, OrderState::Failed)] {
        let mut world = world();
        world.charged("a", 100);
        take_over_held(&mut world);
        world.pass(SECOND);
        world.nothing_sent();
        assert_eq!(world.view("a").state, OrderState::Manual);
        world.decide(None, moved, "ben");
        world.settle();
        assert_eq!(world.view("a").state, state);
        world.nothing_sent();
        world.assert_follower_agrees();
    }
}

#[test]
fn a_reversal_that_a_restore_finds_on_record_goes_on() {
    let mut world = world();
    in_doubt(&mut world, "a");
    next(&mut world, Operation::Reverse);
    take_over_held(&mut world);
    let reversal = next(&mut world, Operation::Reverse);
    world.answer(&reversal, Reversed);
    assert!(world.view("a").state.is_final());
}

#[test]
fn a_duplicate_refund_is_manual_until_its_approval_arrives() {
    let mut world = world();
    let first = refund(&mut world);
    let retry = next(&mut world, Operation::Refund);
    world.evidence(retry.operation, Evidence::Duplicate);
    world.settle();
    assert_eq!(refund_state(&mut world), RefundState::Manual);
    assert_eq!(refund_code(&mut world, "a", "rest", 61), Code::RefundExceedsPaid);
    world.answer(&first, Success);
    world.evidence(retry.operation, Evidence::Duplicate);
    assert_eq!(refund_state(&mut world), RefundState::Success);
    assert!(!has_alarm(&world, AlarmKind::Conflict));
}

#[test]
fn a_duplicate_reversal_repeats_only_a_confirmation_that_no_approval_followed() {
    for (status, is_approved_later, state) in [
        (Reversed, false, OrderState::Failed),
        (Reversed, true, OrderState::Manual),
        (NotFound, false, OrderState::Manual),
        (Unavailable, false, OrderState::Manual),
    ] {
        let mut world = without_fence();
        let sent_us = world.now.mono_us;
        let (_, purchase) = in_doubt(&mut world, "a");
        let first = next(&mut world, Operation::Reverse);
        world.answer(&first, status);
        if is_approved_later {
            world.answer(&purchase, Success);
        }
        while world.view("a").state == OrderState::Processing {
            let retry = next(&mut world, Operation::Reverse);
            world.evidence(retry.operation, Evidence::Duplicate);
            world.settle();
        }
        assert_eq!(world.view("a").state, state);
        assert!(world.now.mono_us - sent_us >= 120 * SECOND, "the purchase could still arrive");
    }
}

#[test]
fn a_confirmation_that_may_have_overtaken_its_purchase_is_not_enough() {
    let mut world = without_fence();
    in_doubt(&mut world, "a");
    let first = next(&mut world, Operation::Reverse);
    world.answer(&first, Reversed);
    while world.view("a").state == OrderState::Processing {
        let retry = next(&mut world, Operation::Reverse);
        world.evidence(retry.operation, Evidence::Inconclusive { code: short("94") });
        world.settle();
    }
    assert_eq!(world.view("a").state, OrderState::Manual);
}

/// Sets a range that has ten numbers for each shard.
fn set_range(channel: &mut ChannelConfig, first: u32) {
    let cards = channel.service.as_mut().unwrap().cards.as_mut().unwrap();
    cards.range = TraceRange::new(first, first + 98_999).unwrap();
}

#[test]
fn a_new_range_starts_with_the_next_period_and_recorded_purchases_keep_their_numbers() {
    let mut world = world();
    world.paid("a", 100);
    set_range(&mut world.config.channels[0], 495_001);
    restart_from_checkpoint(&mut world);
    assert_eq!(named(&world.paid("b", 100)).1, TRACES[1]);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.refund("a", "r", 40);
    world.settle();
    let refund = world.sent(Operation::Refund);
    assert_eq!((named(&refund).1, named(&refund).2), (495_000 + TRACES[2], TRACES[0]));
    world.answer(&refund, Success);

    set_range(&mut world.config.channels[0], 1);
    restart_from_checkpoint(&mut world);
    for n in 0..8 {
        assert!((495_001..=594_000).contains(&named(&world.paid(&format!("p{n}"), 100)).1));
    }
    assert_eq!(world.charged("over", 100).channel, 2);
}

#[test]
fn a_range_waits_for_its_level_and_a_lost_proposal_is_made_again() {
    let mut host = host(1, CardRefunds::Off);
    set_range(&mut host, 495_001);
    let mut world = World::at_level(Level::known(7).unwrap(), config(vec![host]), None);
    world.put_account(None, "SHOP/T1/5411").unwrap();
    assert_eq!(named(&world.paid("a", 100)).1, TRACES[0]);
    world.raise(Level::NEWEST);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.pay("lost", 100);
    world.hand_over(false);
    assert_eq!(named(&world.paid("b", 100)).1, 495_000 + TRACES[1]);
    world.hand_over(false);
    assert_eq!(named(&world.paid("c", 100)).1, 495_000 + TRACES[2]);
}

#[test]
fn a_card_number_in_a_text_rejects_only_new_requests_about_card_payments() {
    for method in [Method::Card, Method::Micropay] {
        let mut world = World::new();
        let fault = |world: &mut World, input| {
            world.give(input);
            world.settle();
            world.out.replies.drain(..).find_map(|reply| reply.body.field_at_fault)
        };
        for (forbidden_tags, expected) in [(true, Some("tags")), (false, None), (true, None)] {
            let pay = PayInput { method, forbidden_tags, ..world.pay_input("a", 100) };
            assert_eq!(fault(&mut world, Input::Pay(pay)), expected);
        }
        let charge = world.sent(Operation::Charge);
        world.answer(&charge, Success);
        let rejected = (method == Method::Card).then_some("reason");
        for (card_like_reason, expected) in [(true, rejected), (false, None), (true, None)] {
            let refund = RefundInput { card_like_reason, ..world.refund_input("a", "r", 1, "") };
            assert_eq!(fault(&mut world, Input::Refund(refund)), expected);
        }
    }
}

#[test]
fn a_decline_or_an_error_behind_its_reversal_is_no_partial_approval() {
    for (late_status, late_amount) in [(Declined, 100), (Unavailable, 0)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.answer(&reversal, NotFound);
        let mut late = success(&purchase, late_amount);
        if let Evidence::Answered { status, .. } = &mut late {
            *status = late_status;
        }
        world.evidence(purchase.operation, late);
        assert_eq!(world.view("a").state, OrderState::Failed);
        assert!(!has_alarm(&world, AlarmKind::Unverified));
    }
}

#[test]
fn only_a_replica_that_may_send_the_charge_keeps_the_payers_details() {
    let wallet = services::world_with(vec![services::service(1)]);
    for (mut world, expected) in [(wallet, [1, 1, 0]), (world(), [1, 0, 0])] {
        pay_by_token(&mut world, "a");
        let (follower, mut bookkeeper) = (world.replay(world.log.len()), world.replay(0));
        bookkeeper.site.ended = Some(Vec::new());
        for (index, block) in (1..).zip(&world.log) {
            bookkeeper.apply(index, world.term, block, world.now, &mut world.out).unwrap();
        }
        assert_eq!([world.engine, follower, bookkeeper].map(|it| it.site.payers.len()), expected);
    }
}
