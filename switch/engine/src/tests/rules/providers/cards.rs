//! Tests of card purchases at an acquirer's host (docs/internals/state-machine.md, C19).

use super::adapters::next;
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

/// Shards divide the trace numbers (STANs) among them, and this count leaves each shard 100.
const SHARDS: u16 = 9_900;
/// The first trace numbers of shard 3, which the test driver runs.
const TRACES: [u32; 3] = [4, 9_904, 19_804];

pub(crate) fn host(channel_id: u16, refunds: CardRefunds) -> ChannelConfig {
    let terminals = vec![format!("SHOP/T{channel_id}*")];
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
        ..channel(channel_id)
    };
    let mut host = times.for_cards(PURCHASE.kind, &PURCHASE.contract, cards, String::new());
    // The test driver stores all accounts in this set.
    host.provider.as_mut().unwrap().set = short("wechatpay");
    host
}

pub(crate) fn world_with(channels: Vec<ChannelConfig>) -> World {
    let mut world = World::with(config(channels));
    world.put_account(None, "SHOP/T1/5411").unwrap();
    world
}

/// Routes to a host with a fence (no charge after its reversal), and then to a native channel.
fn world() -> World {
    world_with(vec![host(1, CardRefunds::Advice), channel(2)])
}

fn without_fence() -> World {
    world_with(vec![ChannelConfig { fence_on_cancel: false, ..host(1, CardRefunds::Advice) }])
}

fn pay_by_token(world: &mut World, order_id: &str) -> Send {
    let pay = world.pay_input(order_id, 100);
    world.feed(Input::Pay(PayInput { content: &content("tok_1", "", &[]), ..pay }));
    world.run_until_idle();
    world.sent(Operation::Charge)
}

/// Returns the token, trace number, purchase's trace number, and whether the request is a repeat.
fn card_ids(send: &Send) -> (&str, u32, u32, bool) {
    let provider = send.provider.as_ref().unwrap();
    let card = provider.card.as_ref().unwrap();
    (&card.token, card.trace, card.purchase_trace, provider.may_be_retry)
}

/// Fails over to a leader that has only a checkpoint and the history.
pub(crate) fn restart_from_checkpoint(world: &mut World) {
    world.assert_follower_agrees();
    world.evict();
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    world.engine = Engine::restore(world.config.clone(), chunks).unwrap();
    world.hand_over(false);
}

/// Pays and refunds, and returns the refund's first request.
fn refund(world: &mut World) -> Send {
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    world.sent(Operation::FollowUp)
}

fn refund_state(world: &mut World) -> RefundState {
    world.query_refund("a", "r").state
}

#[test]
fn a_timeout_is_reversed_and_the_reversal_retried_on_schedule() {
    for by_state in [false, true] {
        let mut host = host(1, CardRefunds::Advice);
        // With this rule, a reversal waits 1 ms for a query that this channel never gets.
        host.rules.final_by_state = by_state;
        let mut world = world_with(vec![host, channel(2)]);
        pay_by_token(&mut world, "a");
        let first = next(&mut world, Operation::Reverse);
        assert_eq!(card_ids(&first), ("tok_1", 4, 4, false));
        world.respond(&first, Unavailable);
        world.advance(29 * SECOND);
        world.assert_nothing_sent();
        let second = next(&mut world, Operation::Reverse);
        assert_eq!(card_ids(&second), ("tok_1", 4, 4, true));
        world.respond(&second, Reversed);
        assert_eq!(world.view("a").state, OrderState::Failed);
        world.assert_nothing_sent();
    }
}

#[test]
fn a_decline_does_not_fail_over() {
    let mut world = world();
    let purchase = world.pay_until_sent("a", 100);
    world.respond(&purchase, Declined);
    assert_eq!(world.view("a").state, OrderState::Failed);
    world.assert_nothing_sent();
}

#[test]
fn any_leader_reverses_a_purchase_that_was_a_second_attempt() {
    let mut world = world_with(vec![channel(1), host(2, CardRefunds::Advice)]);
    world.put_account(None, "SHOP/T2/5411").unwrap();
    let first = pay_by_token(&mut world, "a");
    world.respond(&first, Declined);
    let begun_ms = world.sent(Operation::Charge).provider.unwrap().begun_ms;
    for again in [false, true] {
        world.advance(SECOND);
        restart_from_checkpoint(&mut world);
        let reversal = world.sent(Operation::Reverse);
        assert_eq!(card_ids(&reversal), ("tok_1", 4, 4, again));
        assert_eq!(reversal.provider.unwrap().begun_ms, begun_ms);
    }
}

#[test]
fn every_leader_refunds_an_evicted_payment_under_the_same_trace_number() {
    let mut world = world();
    let pay = world.pay_input("a", 100);
    world.feed(Input::Pay(PayInput { content: &content("tok_1", "", &[]), notify: false, ..pay }));
    world.run_until_idle();
    let purchase = world.sent(Operation::Charge);
    world.respond(&purchase, Success);
    world.evict();
    assert!(world.engine.resident_count() == 0 && world.engine.state.orders.purchases.is_empty());
    world.reverse("a");
    world.run_until_idle();
    assert_eq!(card_ids(&world.sent(Operation::FollowUp)), ("tok_1", TRACES[1], 4, false));
    restart_from_checkpoint(&mut world);
    assert_eq!(card_ids(&world.sent(Operation::FollowUp)), ("tok_1", TRACES[1], 4, true));
    assert_eq!(card_ids(&world.pay_until_sent("b", 100)).1, TRACES[2]);
}

#[test]
fn only_the_trace_numbers_of_lost_proposals_are_reused() {
    for (kept, trace) in [(true, TRACES[2]), (false, TRACES[0])] {
        let mut world = world();
        world.pay("a", 100);
        world.pay("b", 100);
        world.hand_over(kept);
        let reversed: Vec<_> = world.out.sends.drain(..).map(|send| card_ids(&send).1).collect();
        assert_eq!(reversed, TRACES[..2 * usize::from(kept)]);
        assert_eq!(card_ids(&world.pay_until_sent("c", 100)).1, trace);
    }
}

#[test]
fn trace_numbers_run_out_for_purchases_before_refunds_and_never_for_reversals() {
    let mut world = world();
    (0..89).for_each(|n| assert_eq!(world.paid(&format!("p{n}"), 100).channel, 1));
    let last = world.pay_until_sent("last", 100);
    assert_eq!((last.channel, world.pay_until_sent("over", 100).channel), (1, 2));
    for n in 0..10 {
        let expected = if n < 9 { Code::Ok } else { Code::ChannelUnavailable };
        assert_eq!(refund_code(&mut world, &format!("p{n}"), "r", 1), expected);
    }
    world.run_until_idle();
    world.out.sends.clear();
    world.evidence(last.operation, Evidence::Lost);
    next(&mut world, Operation::Reverse);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    let traces = ["x", "y"].map(|order_id| card_ids(&world.pay_until_sent(order_id, 100)).1);
    assert_eq!(traces, [980_104, 4]);
}

#[test]
fn a_channel_is_skipped_for_another_channels_terminals() {
    let channels = vec![host(1, CardRefunds::Off), host(2, CardRefunds::Off), channel(3)];
    let mut world = World::with(config(channels));
    world.put_account(None, "SHOP/T20/5411").unwrap();
    assert_eq!(world.pay_until_sent("b", 100).channel, 2);
}

#[test]
fn without_a_fence_a_reversal_is_repeated_for_two_message_lifetimes() {
    for status in [Reversed, NotFound] {
        let mut world = without_fence();
        let sent_us = world.now.mono_us;
        in_doubt(&mut world, "a");
        while world.view("a").state == OrderState::Processing {
            let reversal = next(&mut world, Operation::Reverse);
            world.respond(&reversal, status);
        }
        assert!((120..=151).contains(&((world.now.mono_us - sent_us) / SECOND)));
    }
}

#[test]
fn a_late_approval_counts_only_before_the_reversal_is_proposed() {
    for (late_us, state) in [(5_500_000, OrderState::Paid), (6_500_000, OrderState::Processing)] {
        let mut world = world();
        let purchase = world.pay_until_sent("a", 100);
        world.advance(late_us);
        world.respond(&purchase, Success);
        assert_eq!(world.view("a").state, state);
    }
}

#[test]
fn an_approved_purchase_that_no_reversal_finds_goes_to_operators() {
    for is_partial in [false, true] {
        let mut world = world();
        let purchase = world.pay_until_sent("a", 100);
        let mut approval = success(&purchase, 100);
        match &mut approval {
            Evidence::Response { status, amount, .. } if is_partial => {
                (*status, *amount) = (Unavailable, 50)
            }
            _ => world.advance(7 * SECOND),
        }
        world.evidence(purchase.operation, approval);
        while world.view("a").state == OrderState::Processing {
            let reversal = next(&mut world, Operation::Reverse);
            world.respond(&reversal, NotFound);
        }
        world.hand_over(false);
        for (status, state) in [(NotFound, OrderState::Manual), (Reversed, OrderState::Failed)] {
            let reversal = next(&mut world, Operation::Reverse);
            world.respond(&reversal, status);
            assert_eq!(world.view("a").state, state);
        }
    }
}

#[test]
fn a_reversal_that_races_the_operators_decision_raises_an_alarm() {
    let mut world = world();
    in_doubt(&mut world, "a");
    let reversal = next(&mut world, Operation::Reverse);
    world.advance(300 * SECOND);
    world.decide(None, true, "ben");
    world.run_until_idle();
    assert_eq!(world.view("a").state, OrderState::Paid);
    world.respond(&reversal, Reversed);
    assert!(has_alarm(&world, AlarmKind::Conflict));
}

#[test]
fn a_host_may_forget_an_approval_that_it_has_reversed() {
    let mut world = without_fence();
    let (_, purchase) = in_doubt(&mut world, "a");
    let first = next(&mut world, Operation::Reverse);
    world.respond(&first, Reversed);
    world.respond(&purchase, Success);
    while world.view("a").state == OrderState::Processing {
        let reversal = next(&mut world, Operation::Reverse);
        world.respond(&reversal, NotFound);
    }
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn an_approval_after_its_reversal_is_never_refunded_and_alarms_unless_undone() {
    for (status, alarms) in [(Reversed, false), (NotFound, true)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.respond(&reversal, status);
        world.respond(&purchase, Success);
        world.assert_nothing_sent();
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), alarms);
    }
}

#[test]
fn a_partial_approval_after_its_reversal_alarms_unless_undone() {
    for (status, is_committed) in [(NotFound, true), (NotFound, false), (Reversed, true)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.respond_uncommitted(&reversal, status);
        if is_committed {
            world.run_until_idle();
        }
        let mut partial = success(&purchase, 50);
        if let Evidence::Response { status, .. } = &mut partial {
            *status = Unavailable;
        }
        world.evidence(purchase.operation, partial);
        world.run_until_idle();
        world.assert_nothing_sent();
        assert_eq!(has_alarm(&world, AlarmKind::Unverified), status == NotFound);
    }
}

#[test]
fn a_rejection_ends_a_refund_only_if_no_other_copy_was_sent() {
    for (first_result, state) in
        [(Evidence::NotSent, RefundState::Failed), (Evidence::Lost, RefundState::Processing)]
    {
        let mut world = world();
        let first = refund(&mut world);
        world.evidence(first.operation, first_result);
        let second = next(&mut world, Operation::FollowUp);
        assert_eq!(card_ids(&second).3, state == RefundState::Processing);
        world.respond(&second, Declined);
        assert_eq!(refund_state(&mut world), state);
    }
}

#[test]
fn a_refund_request_is_sent_once_and_doubt_goes_to_operators() {
    for changes_leader in [false, true] {
        let mut world = world_with(vec![host(1, CardRefunds::Request)]);
        let unsent = refund(&mut world);
        world.evidence(unsent.operation, Evidence::NotSent);
        let sent = next(&mut world, Operation::FollowUp);
        if changes_leader {
            world.hand_over(false)
        } else {
            world.advance(6 * SECOND)
        }
        assert_eq!(refund_state(&mut world), RefundState::Manual);
        world.advance(10_000 * SECOND);
        world.assert_nothing_sent();
        world.respond(&sent, Success);
        assert_eq!(refund_state(&mut world), RefundState::Success);
    }
}

#[test]
fn a_host_without_refunds_gets_none() {
    let mut world = world_with(vec![host(1, CardRefunds::Off)]);
    world.paid("a", 100);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::NoRoute);
    let request = world.reverse("a");
    assert_eq!(world.order_reply(request).unwrap().code, Code::NoRoute);
}

/// Pays "a", then restores at the start of an hour and releases the channel at once.
fn restored() -> (World, Send) {
    let mut world = world();
    // The driver's clock starts before the epoch of transaction IDs.
    world.jump(world.now.mono_us + 100 * 86_400 * SECOND);
    let purchase = world.paid("a", 100);
    let first = first_id(world.now.wall_us / 1000).unwrap();
    Record::FirstId(first).append(world.now.wall_us, &mut world.out.block);
    world.run_until_idle();
    world.engine.site.shard0.newest_restore = first;
    (world, purchase)
}

#[test]
fn no_trace_number_is_taken_in_the_period_of_a_restore() {
    let (mut world, _) = restored();
    assert_eq!(world.paid("b", 100).channel, 2);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::ChannelUnavailable);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    assert_eq!(card_ids(&world.pay_until_sent("c", 100)).1, TRACES[1]);
    assert_eq!(refund_code(&mut world, "a", "r", 1), Code::Ok);
}

#[test]
fn an_automatic_refund_goes_to_operators_in_the_period_of_a_restore() {
    let (mut world, purchase) = restored();
    let (sequence, kind) = (purchase.operation.sequence, FollowUpKind::Reversal);
    world.engine.start_auto_refund(sequence, kind, 1, 100, world.now, &mut world.out);
    world.run_until_idle();
    world.advance(300 * SECOND);
    world.assert_nothing_sent();
    assert!(has_alarm(&world, AlarmKind::Manual));
    world.assert_follower_agrees();
}

/// Starts a leader from a backup, long after the payments in it have expired.
fn take_over_held(world: &mut World) {
    for hold in ChannelDrain::hold(1) {
        Record::ChannelDrain(hold).append(world.now.wall_us, &mut world.out.block);
    }
    Record::FirstId(5_000).append(world.now.wall_us, &mut world.out.block);
    world.run_until_idle();
    world.now.wall_us += 86_400 * SECOND;
    world.hand_over(false);
}

#[test]
fn a_purchase_that_a_restore_finds_open_goes_to_operators_and_is_not_reversed() {
    for (moved, state) in [(true, OrderState::Paid), (false, OrderState::Failed)] {
        let mut world = world();
        world.pay_until_sent("a", 100);
        take_over_held(&mut world);
        world.advance(120 * SECOND);
        world.assert_nothing_sent();
        assert_eq!(world.view("a").state, OrderState::Manual);
        world.decide(None, moved, "ben");
        world.run_until_idle();
        assert_eq!(world.view("a").state, state);
        world.assert_nothing_sent();
        world.assert_follower_agrees();
    }
}

#[test]
fn a_logged_reversal_continues_after_a_restore() {
    let mut world = world();
    in_doubt(&mut world, "a");
    next(&mut world, Operation::Reverse);
    take_over_held(&mut world);
    let reversal = next(&mut world, Operation::Reverse);
    world.respond(&reversal, Reversed);
    assert!(world.view("a").state.is_final());
}

#[test]
fn a_duplicate_refund_is_manual_until_its_approval_arrives() {
    let mut world = world();
    let first = refund(&mut world);
    let retry = next(&mut world, Operation::FollowUp);
    world.evidence(retry.operation, Evidence::Duplicate);
    world.run_until_idle();
    assert_eq!(refund_state(&mut world), RefundState::Manual);
    assert_eq!(refund_code(&mut world, "a", "rest", 61), Code::RefundExceedsPaid);
    world.respond(&first, Success);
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
        world.respond(&first, status);
        if is_approved_later {
            world.respond(&purchase, Success);
        }
        while world.view("a").state == OrderState::Processing {
            let retry = next(&mut world, Operation::Reverse);
            world.evidence(retry.operation, Evidence::Duplicate);
            world.run_until_idle();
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
    world.respond(&first, Reversed);
    while world.view("a").state == OrderState::Processing {
        let retry = next(&mut world, Operation::Reverse);
        world.evidence(retry.operation, Evidence::Inconclusive { code: short("94") });
        world.run_until_idle();
    }
    assert_eq!(world.view("a").state, OrderState::Manual);
}

/// Sets a range that has ten trace numbers for each shard.
fn set_range(channel: &mut ChannelConfig, first: u32) {
    let cards = channel.provider.as_mut().unwrap().cards.as_mut().unwrap();
    cards.range = TraceRange::new(first, first + 98_999).unwrap();
}

#[test]
fn a_new_range_starts_with_the_next_period_and_recorded_purchases_keep_their_numbers() {
    let mut world = world();
    world.paid("a", 100);
    set_range(&mut world.config.channels[0], 495_001);
    restart_from_checkpoint(&mut world);
    assert_eq!(card_ids(&world.paid("b", 100)).1, TRACES[1]);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    assert_eq!((card_ids(&refund).1, card_ids(&refund).2), (495_000 + TRACES[2], TRACES[0]));
    world.respond(&refund, Success);

    set_range(&mut world.config.channels[0], 1);
    restart_from_checkpoint(&mut world);
    for n in 0..8 {
        assert!((495_001..=594_000).contains(&card_ids(&world.paid(&format!("p{n}"), 100)).1));
    }
    assert_eq!(world.pay_until_sent("over", 100).channel, 2);
}

#[test]
fn a_range_waits_for_its_level_and_a_lost_proposal_is_made_again() {
    let mut host = host(1, CardRefunds::Off);
    set_range(&mut host, 495_001);
    let mut world = World::at_level(Level::known(7).unwrap(), config(vec![host]), None);
    world.put_account(None, "SHOP/T1/5411").unwrap();
    assert_eq!(card_ids(&world.paid("a", 100)).1, TRACES[0]);
    world.raise(Level::NEWEST);
    world.jump(world.now.mono_us + 3_600 * SECOND);
    world.pay("lost", 100);
    world.hand_over(false);
    assert_eq!(card_ids(&world.paid("b", 100)).1, 495_000 + TRACES[1]);
    world.hand_over(false);
    assert_eq!(card_ids(&world.paid("c", 100)).1, 495_000 + TRACES[2]);
}

#[test]
fn a_card_number_in_a_text_rejects_only_new_requests_about_card_payments() {
    for method in [Method::Card, Method::Micropay] {
        let mut world = World::new();
        let fault = |world: &mut World, input| {
            world.feed(input);
            world.run_until_idle();
            world.out.replies.drain(..).find_map(|reply| reply.body.field_at_fault)
        };
        for (forbidden_tags, expected) in [(true, Some("tags")), (false, None), (true, None)] {
            let pay = PayInput { method, forbidden_tags, ..world.pay_input("a", 100) };
            assert_eq!(fault(&mut world, Input::Pay(pay)), expected);
        }
        let charge = world.sent(Operation::Charge);
        world.respond(&charge, Success);
        let rejected = (method == Method::Card).then_some("reason");
        for (card_like_reason, expected) in [(true, rejected), (false, None), (true, None)] {
            let refund = RefundInput { card_like_reason, ..world.refund_input("a", "r", 1, "") };
            assert_eq!(fault(&mut world, Input::Refund(refund)), expected);
        }
    }
}

#[test]
fn a_decline_or_an_error_after_its_reversal_is_no_partial_approval() {
    for (late_status, late_amount) in [(Declined, 100), (Unavailable, 0)] {
        let mut world = world();
        let (_, purchase) = in_doubt(&mut world, "a");
        let reversal = next(&mut world, Operation::Reverse);
        world.respond(&reversal, NotFound);
        let mut late = success(&purchase, late_amount);
        if let Evidence::Response { status, .. } = &mut late {
            *status = late_status;
        }
        world.evidence(purchase.operation, late);
        assert_eq!(world.view("a").state, OrderState::Failed);
        assert!(!has_alarm(&world, AlarmKind::Unverified));
    }
}

#[test]
fn only_a_replica_that_may_send_the_charge_keeps_the_payers_details() {
    let wallet = adapters::world_with(vec![adapters::provider(1)]);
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
