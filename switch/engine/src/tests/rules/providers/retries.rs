//! Tests of retrying charges that provably were not sent, and offers that were lost
//! (docs/internals/state-machine.md, C3, C16).

use super::adapters::{next, provider, world_with};
use super::offers::orders;
use super::*;
use crate::config::CardRefunds;
use crate::input::AdminCommand;
use crate::input::Obstacle::{self, Busy, Connection, Lease};
use crate::order::AttemptState;
use protocol::channel::ChannelStatus;
use protocol::code::{OrderState, Reason};

fn obstruct(world: &mut World, charge: &Send, obstacle: Obstacle) {
    world.evidence(charge.operation, Evidence::NotSentYet(obstacle));
}

fn obstructed(channels: Vec<ChannelConfig>, obstacle: Obstacle) -> (World, Send) {
    let mut world = world_with(channels);
    let charge = world.pay_until_sent("a", 100);
    obstruct(&mut world, &charge, obstacle);
    (world, charge)
}

#[test]
fn a_throttled_barcode_is_sent_again_under_its_id_and_account() {
    let (mut world, first) = obstructed(vec![provider(1)], Busy);
    world.put_account(Some(mch()), "1900000110").unwrap();
    let retry = next(&mut world, Operation::Charge);
    assert_eq!((retry.operation, retry.request), (first.operation, first.request));
    let request = retry.provider.as_ref().unwrap();
    assert_eq!(
        (&*request.account, request.may_be_retry, request.payer.is_some()),
        ("1900000109/19", false, true)
    );
    world.respond(&retry, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
    assert_eq!(world.engine.stats().channels[0].in_flight, 0);
}

#[test]
fn two_retries_are_the_limit_and_missed_leases_do_not_count() {
    let (mut world, _) = obstructed(vec![provider(1)], Connection);
    for obstacle in [Lease, Lease, Busy, Lease, Busy] {
        let retry = next(&mut world, Operation::Charge);
        obstruct(&mut world, &retry, obstacle);
    }
    let reply = world.query("a");
    assert_eq!((reply.state, reply.reason), (OrderState::Failed, Reason::NotSent));
}

#[test]
fn a_charge_waits_five_seconds_for_its_lease() {
    for (seconds, sends, state) in [(4, 1, OrderState::Processing), (6, 0, OrderState::Failed)] {
        let mut world = world_with(vec![provider(1)]);
        world.pay("a", 100);
        world.engine.set_lacks_lease(true);
        world.run_until_idle();
        world.advance(seconds * SECOND);
        world.assert_nothing_sent();
        world.engine.set_lacks_lease(false);
        world.advance(SECOND);
        assert_eq!((world.out.sends.len(), world.view("a").state), (sends, state));
    }
}

#[test]
fn another_channel_goes_first_unless_the_fault_is_ours() {
    for (obstacle, expected) in [(Busy, 2), (Connection, 2), (Lease, 1)] {
        let (mut world, _) = obstructed(vec![channel(1), channel(2)], obstacle);
        assert_eq!(next(&mut world, Operation::Charge).channel, expected);
    }
}

#[test]
fn a_retry_has_its_own_timeout_after_which_nothing_is_proof() {
    let mut world = world_with(vec![provider(1)]);
    let charge = world.pay_until_sent("a", 100);
    world.advance(3 * SECOND);
    obstruct(&mut world, &charge, Busy);
    next(&mut world, Operation::Charge);
    for (seconds, state) in [(4, AttemptState::Started), (1, AttemptState::Unknown)] {
        world.advance(seconds * SECOND);
        assert_eq!(world.view("a").attempts[0].state, state);
    }
    obstruct(&mut world, &charge, Busy);
    next(&mut world, Operation::Query);
}

#[test]
fn a_close_or_drain_ends_a_waiting_retry_but_not_an_outstanding_one() {
    for (closes, state) in [(true, OrderState::Closed), (false, OrderState::Failed)] {
        for is_sent in [false, true] {
            let (mut world, _) = obstructed(vec![provider(1)], Busy);
            if is_sent {
                next(&mut world, Operation::Charge);
            }
            if closes {
                world.close("a");
            } else {
                world.command(AdminCommand::DrainChannel { channel: 1, drained: true }).unwrap();
            }
            world.advance(2 * SECOND);
            assert!(world.out.sends.iter().all(|it| it.operation.operation != Operation::Charge));
            assert_eq!(world.view("a").state, if is_sent { OrderState::Processing } else { state });
        }
    }
}

#[test]
fn a_card_purchase_and_a_lasting_cause_get_no_retry() {
    let card = cards::world_with(vec![cards::host(1, CardRefunds::Request)]);
    for (mut world, evidence) in
        [(card, Evidence::NotSentYet(Lease)), (world_with(vec![provider(1)]), Evidence::NotSent)]
    {
        let charge = world.pay_until_sent("a", 100);
        world.evidence(charge.operation, evidence);
        assert_eq!(world.view("a").state, OrderState::Failed);
    }
}

#[test]
fn retries_add_at_most_half_to_an_overload() {
    for (channel, evidence) in
        [(provider(1), Evidence::NotSentYet(Busy)), (orders(1), Evidence::Lost)]
    {
        let (mut world, mut charges) = (world_with(vec![channel]), 0);
        for payment in 0..200 {
            world.pay(&format!("p{payment}"), 1);
            world.run_until_idle();
            world.advance(SECOND / 5);
            for send in std::mem::take(&mut world.out.sends) {
                if send.operation.operation == Operation::Charge {
                    world.evidence(send.operation, evidence.clone());
                    charges += 1;
                }
            }
        }
        assert!((290..=310).contains(&charges), "{charges}");
    }
}

#[test]
fn a_lost_offer_is_closed_and_gets_one_more_attempt_under_another_id() {
    let mut world = world_with(vec![orders(1)]);
    let first = world.pay_until_sent("a", 100);
    world.evidence(first.operation, Evidence::Lost);
    let [close, second] = <[Send; 2]>::try_from(std::mem::take(&mut world.out.sends)).unwrap();
    assert_eq!(
        (close.operation.operation, close.request.charge_no),
        (Operation::Reverse, first.request.charge_no)
    );
    assert_eq!((second.operation.operation, second.operation.ordinal), (Operation::Charge, 2));
    world.evidence(second.operation, Evidence::Lost);
    assert_eq!(world.view("a").state, OrderState::Failed);
}

#[test]
fn any_sign_of_an_ending_forbids_sending_an_unsent_charge() {
    for sign in ["none", "ending", "reversing", "reversal", "expiry", "misfit", "no payer"] {
        let (mut world, charge) = obstructed(vec![provider(1)], Busy);
        let (engine, sequence) = (&mut world.engine, charge.operation.sequence);
        match sign {
            "ending" => engine.state.live_mut(sequence).ending = true,
            "reversing" => engine.state.live_mut(sequence).reversing = true,
            "reversal" => {
                for _ in 0..120 {
                    world.advance(SECOND);
                    for send in std::mem::take(&mut world.out.sends) {
                        world.evidence(send.operation, Evidence::Lost);
                    }
                }
                assert!(world.engine.state.orders[sequence].attempt.reversal_started);
            }
            "expiry" => world.now.wall_us += 86_400 * SECOND,
            "misfit" => engine.site.channels[0].name_ok = false,
            "no payer" => engine.site.payers.clear(),
            _ => {}
        }
        assert_eq!(world.engine.may_send_unsent(sequence, world.now), sign == "none", "{sign}");
    }
}
