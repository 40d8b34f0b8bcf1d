//! Tests of WeChat Pay's API v2 and global API, which have no fence: a charge can succeed after its
//! reversal.

use super::adapters::{next, provider, world_with};
use super::*;
use crate::output::Send;
use protocol::channel::ChannelStatus::{self, Declined, Reversed, Success, Unavailable};
use protocol::code::{OrderState, Reason, RefundState};
use switch_channel::wechatpay::{BARCODE_V2, GLOBAL_BARCODE};

/// A status and its detail. The constants below, except `NOTHING`, are WeChat Pay's trade states.
type Response = (ChannelStatus, u16);
const NOTHING: Response = (Unavailable, 0);
const USERPAYING: Response = (Unavailable, Evidence::FOUND);
const REVOKED: Response = (Reversed, Evidence::REVOKED);
const PAYERROR: Response = (Declined, 0);

fn charged((status, detail): Response) -> World {
    let times = ChannelConfig {
        max_msg_life_us: 120 * SECOND,
        manual_after_us: 600 * SECOND,
        ..provider(1)
    };
    let mut world =
        world_with(vec![times.under_contract("wechatpay", &BARCODE_V2.contract, String::new())]);
    let charge = world.pay_until_sent("a", 100);
    world.respond_as(charge.operation, &charge, status, detail);
    world
}

fn serve(world: &mut World, seconds: u32, mut respond: impl FnMut(&mut World, &Send)) {
    for _ in 0..seconds {
        world.run_until_idle();
        // The driver cannot stop exactly at a deadline that makes a query due at once.
        world.advance(SECOND + 7);
        for send in std::mem::take(&mut world.out.sends) {
            assert_ne!(send.operation.operation, Operation::Charge);
            respond(world, &send);
        }
    }
}

/// Responds to queries and reversals, and counts the reversals.
fn play(world: &mut World, seconds: u32, query: Response, reversal: Response) -> u32 {
    let mut reversals = 0;
    serve(world, seconds, |world, send| {
        let is_reversal = send.operation.operation == Operation::Reverse;
        reversals += u32::from(is_reversal);
        let response = if is_reversal { reversal } else { query };
        if response == PAYERROR {
            world.evidence(send.operation, Evidence::NeedsReversal { detail: 0 });
        } else {
            world.respond_as(send.operation, send, response.0, response.1);
        }
    });
    reversals
}

#[test]
fn revoked_is_final_only_for_a_charge_that_was_found_before_its_first_reversal() {
    for row @ (charge, early_query, fails_over, last_query, is_final) in [
        (USERPAYING, NOTHING, false, REVOKED, true),
        (NOTHING, USERPAYING, false, REVOKED, true),
        (NOTHING, PAYERROR, false, REVOKED, true),
        (NOTHING, (Success, 0), false, REVOKED, true),
        (NOTHING, NOTHING, false, REVOKED, false),
        (USERPAYING, USERPAYING, true, REVOKED, false),
        (USERPAYING, USERPAYING, false, (Reversed, 0), false),
    ] {
        let mut world = charged(charge);
        world.close("a");
        assert_eq!(play(&mut world, 10, early_query, NOTHING), 0);
        assert!(play(&mut world, 20, NOTHING, NOTHING) > 0);
        if fails_over {
            world.hand_over(false);
        }
        play(&mut world, 30, USERPAYING, NOTHING);
        play(&mut world, 60, last_query, NOTHING);
        assert_eq!(world.view("a").state.is_final(), is_final, "{row:?}");
        play(&mut world, 240, last_query, NOTHING);
        assert_eq!(world.query("a").state, OrderState::Closed, "{row:?}");
        world.assert_follower_agrees();
    }
}

#[test]
fn a_recalled_reversal_backs_off_and_stays_manual_until_it_works() {
    let mut world = charged(USERPAYING);
    let reversals = play(&mut world, 700, PAYERROR, NOTHING);
    assert!((10..30).contains(&reversals), "{reversals}");
    for _ in 0..100 {
        assert_eq!(world.view("a").state, OrderState::Manual);
        play(&mut world, 10, PAYERROR, NOTHING);
    }
    world.hand_over(false);
    play(&mut world, 700, PAYERROR, NOTHING);
    assert_eq!(world.view("a").state, OrderState::Manual);
    play(&mut world, 600, REVOKED, NOTHING);
    assert!(world.query("a").state.is_final());
}

#[test]
fn a_failure_counts_after_three_reversals_that_need_no_retry() {
    let mut world = charged(USERPAYING);
    assert_eq!(play(&mut world, 60, PAYERROR, (Unavailable, Evidence::NO_RECALL)), 3);
    assert_eq!(world.view("a").state, OrderState::Failed);
}

fn global_barcodes() -> World {
    let times = ChannelConfig {
        max_msg_life_us: 120 * SECOND,
        manual_after_us: 600 * SECOND,
        ..provider(1)
    };
    world_with(vec![times.under_contract("wechatpay", &GLOBAL_BARCODE.contract, String::new())])
}

#[test]
fn not_found_waits_out_a_late_global_charge() {
    let world = &mut global_barcodes();
    world.pay_until_sent("a", 100);
    play(world, 235, (ChannelStatus::NotFound, 0), NOTHING);
    assert_eq!(world.view("a").state, OrderState::Processing);
    play(world, 120, (ChannelStatus::NotFound, 0), NOTHING);
    assert_eq!(world.view("a").state, OrderState::Failed);
}

/// An account's "not found" may be an unlisted code until operators set it, and restart the site.
#[test]
fn a_lost_global_charge_stays_open_until_its_absence_counts() {
    for (unlisted_s, state) in [(400, OrderState::Processing), (900, OrderState::Manual)] {
        let world = &mut global_barcodes();
        world.pay_until_sent("a", 100);
        serve(world, unlisted_s, respond_unlisted);
        assert_eq!(world.view("a").state, state);
        world.crash_at(world.log.len());
        serve(world, 600, |world, send| match send.operation.operation {
            Operation::Query => world.respond(send, ChannelStatus::NotFound),
            _ => respond_unlisted(world, send),
        });
        assert!(matches!(world.view("a").state, OrderState::Failed | OrderState::Closed));
    }
}

/// Returns a global refund whose first request has failed.
fn failed_refund() -> (World, Send) {
    let mut world = global_barcodes();
    world.paid("a", 100);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let first = world.sent(Operation::FollowUp);
    world.respond(&first, Unavailable);
    (world, first)
}

fn respond_unlisted(world: &mut World, send: &Send) {
    world.evidence(send.operation, Evidence::Inconclusive { code: short("NOT_FOUND") });
}

#[test]
fn a_global_refund_is_repeated_unchanged_until_it_is_accepted() {
    let (mut world, first) = failed_refund();
    for status in [Unavailable, ChannelStatus::Pending] {
        let query = next(&mut world, Operation::QueryFollowUp);
        respond_unlisted(&mut world, &query);
        let repeat = world.sent(Operation::FollowUp);
        assert_eq!(repeat.request, first.request);
        assert!(repeat.provider.as_ref().unwrap().may_be_retry, "a rejection must not fail it");
        world.respond(&repeat, status);
    }
    let query = next(&mut world, Operation::QueryFollowUp);
    respond_unlisted(&mut world, &query);
    let query = next(&mut world, Operation::QueryFollowUp);
    world.respond(&query, Success);
    assert_eq!(world.view("a").refunded, 40);
    world.assert_follower_agrees();
}

#[test]
fn a_global_refund_whose_repeats_fail_or_are_rejected_becomes_manual() {
    for (detail, expected) in [(0, 3), (Reason::ChannelDeclined.wire(), 1)] {
        let (mut world, mut repeats) = (failed_refund().0, 0);
        serve(&mut world, 3_000, |world, send| match send.operation.operation {
            Operation::FollowUp => {
                repeats += 1;
                world.respond_as(send.operation, send, Unavailable, detail);
            }
            _ => respond_unlisted(world, send),
        });
        assert_eq!((world.query_refund("a", "r").state, repeats), (RefundState::Manual, expected));
    }
}

#[test]
fn a_global_refund_waits_for_sales_also_under_a_new_leader() {
    let mut world = failed_refund().0;
    let advice = Some(switch_contract::advice::AWAIT_SALES);
    world.crash_at(world.log.len());
    serve(&mut world, 20_000, |world, send| match send.operation.operation {
        Operation::FollowUp => world.evidence(send.operation, Evidence::RetryLater { advice }),
        _ => respond_unlisted(world, send),
    });
    let query = world.send_refund_query("a", "r");
    let cause = world.take_reply(query).unwrap().rare.and_then(|it| it.detail);
    assert_eq!(cause.map(|it| it.0).as_deref(), advice);
    serve(&mut world, 20_000, |world, send| match send.operation.operation {
        Operation::FollowUp => world.respond(send, Success),
        _ => respond_unlisted(world, send),
    });
    assert_eq!(world.view("a").refunded, 40);
}

#[test]
fn a_global_refund_whose_repeat_finds_no_balance_is_still_queried() {
    let (mut world, _) = failed_refund();
    let query = next(&mut world, Operation::QueryFollowUp);
    respond_unlisted(&mut world, &query);
    // The first request may have spent the balance.
    let repeat = world.sent(Operation::FollowUp);
    world.evidence(repeat.operation, Evidence::RetryLater { advice: Some("await sales") });
    let query = next(&mut world, Operation::QueryFollowUp);
    world.respond(&query, Success);
    assert_eq!(world.view("a").refunded, 40);
}
