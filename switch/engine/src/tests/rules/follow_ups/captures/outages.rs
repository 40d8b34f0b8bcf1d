//! Tests of card captures and voids that get no clear response.

use super::*;

/// Returns a world whose acquirer may still book a request that arrives after its reversal.
fn without_fence() -> World {
    let host = authorising(host(1, CardRefunds::Advice));
    world_with(vec![ChannelConfig { fence_on_cancel: false, ..host }])
}

/// Lets every request time out until the payment is MANUAL.
fn outage(world: &mut World) {
    world.run_until_idle();
    world.advance(300 * SECOND);
    world.out.sends.clear();
    assert_eq!(state(world).0, Manual);
}

fn manual_capture() -> World {
    let mut world = authorised(cards());
    capture(&mut world, 60);
    outage(&mut world);
    world
}

fn sign_on(world: &mut World) {
    world.feed(Input::ChannelUp { channel: 1, up: false });
    world.advance(11 * SECOND);
    world.feed(Input::ChannelUp { channel: 1, up: true });
}

#[test]
fn not_found_does_not_confirm_the_void_of_a_capture_that_may_be_booked() {
    for (decision, expected) in
        [(Ruling::Moved(None), (Paid, 60)), (Ruling::NotMoved, (Failed, 100))]
    {
        let world = &mut manual_capture();
        assert!(is_decided(world, Ruling::NotMoved));
        responds(world, REVERSE, NotFound);
        assert_eq!(state(world).0, Processing);
        restart_from_checkpoint(world);
        for _ in 0..400 {
            while let Some(void) = world.out.sends.pop() {
                world.respond(&void, NotFound);
            }
            world.advance(SECOND + 7);
        }
        assert!(is_decided(world, decision));
        assert_eq!((state(world).0, world.query("a").amount), expected);
    }
}

#[test]
fn the_first_confirmation_ends_the_void_of_an_approval() {
    for status in [Reversed, NotFound] {
        let world = &mut authorised(without_fence());
        world.close("a");
        next(world, REVERSE);
        restart_from_checkpoint(world);
        responds(world, REVERSE, status);
        assert_eq!(state(world).0, Closed);
    }
}

#[test]
fn a_confirmed_void_that_may_have_overtaken_its_authorisation_ends_despite_rejected_repeats() {
    for confirmation in [Reversed, NotFound] {
        let world = &mut without_fence();
        authorise(world, "a");
        next(world, AUTHORISE);
        responds(world, REVERSE, confirmation);
        assert_eq!(state(world).0, Processing);
        while state(world).0 == Processing {
            let repeat = next(world, REVERSE);
            world.evidence(repeat.operation, Evidence::Inconclusive { code: short("12") });
        }
        assert_eq!(state(world).0, Failed);
    }
}

#[test]
fn a_capture_is_resent_only_after_a_record_has_reopened_it() {
    let world = &mut manual_capture();
    sign_on(world);
    world.assert_nothing_sent();
    assert!(!is_decided(world, Ruling::NotMoved));
    responds(world, CAPTURE, Success);
    assert_eq!(state(world), (Paid, Reason::None));

    let world = &mut manual_capture();
    restart_from_checkpoint(world);
    responds(world, CAPTURE, Declined);
    assert_eq!(state(world).0, Processing, "an earlier copy may be booked");
}

#[test]
fn a_proposed_decision_prevents_the_reopening() {
    let world = &mut manual_capture();
    world.decide_as(None, Ruling::NotMoved, "ben");
    world.feed(Input::ChannelUp { channel: 1, up: true });
    next(world, REVERSE);
}

/// Two decisions agree only if both operators were shown the same text.
#[test]
fn a_reopening_voids_the_first_operators_decision_and_does_not_recur_for_ever() {
    let world = &mut manual_capture();
    let mut shown = std::collections::BTreeSet::new();
    for _ in 0..6 {
        let subject = world.engine.find_undecided(&mch(), &no("a"), None).unwrap();
        shown.insert(world.engine.preview_decision(subject, Ruling::NotMoved, None));
        sign_on(world);
        outage(world);
    }
    assert_eq!(shown.len(), 3);
    world.paid("b", 100);
    responds(world, CAPTURE, Success);
}

#[test]
fn duplicates_card_refunds_and_restored_or_expired_captures_are_not_reopened() {
    let duplicate = |is_late| {
        let mut world = authorised(cards());
        capture(&mut world, 60);
        let send = next(&mut world, CAPTURE);
        if is_late {
            outage(&mut world);
        }
        world.evidence(send.operation, Evidence::Duplicate);
        world
    };
    let (mut restored, mut lapsed, mut refund) =
        (manual_capture(), manual_capture(), without_fence());
    restored.restore_at(restored.log.len());
    lapsed.advance(3_600 * SECOND);
    refund.paid("a", 100);
    refund.refund("a", "r", 40);
    refund.run_until_idle();
    refund.advance(300 * SECOND);
    refund.out.sends.clear();
    for world in &mut [duplicate(false), duplicate(true), restored, lapsed, refund] {
        let blocks = world.log.len();
        sign_on(world);
        world.run_until_idle();
        world.hand_over(false);
        world.advance(300 * SECOND);
        world.assert_nothing_sent();
        assert_eq!(world.log.len(), blocks);
    }
}

/// A host that confirms unmatched reversals has all its confirmations reported as "not found".
#[test]
fn the_void_of_a_partial_approval_ends_like_that_of_a_full_one() {
    let world = &mut cards();
    authorise(world, "a");
    let send = next(world, AUTHORISE);
    let mut partial = success(&send, 40);
    if let Evidence::Response { status, .. } = &mut partial {
        *status = protocol::channel::ChannelStatus::Unavailable;
    }
    world.evidence(send.operation, partial);
    responds(world, REVERSE, NotFound);
    assert_eq!(state(world).0, Failed);
}

#[test]
fn an_approval_after_a_confirmed_void_needs_another_confirmation() {
    for confirmation in [Reversed, NotFound] {
        let world = &mut without_fence();
        authorise(world, "a");
        let overtaken = next(world, AUTHORISE);
        responds(world, REVERSE, confirmation);
        approve(world, &overtaken, 100);
        for _ in 0..5 {
            let repeat = next(world, REVERSE);
            world.evidence(repeat.operation, Evidence::Inconclusive { code: short("96") });
            assert_ne!(state(world).0, Failed, "the amount may still be reserved");
        }
        responds(world, REVERSE, confirmation);
        assert_eq!(state(world).0, Failed);
    }
}

#[test]
fn a_duplicate_that_races_the_manual_record_prevents_the_reopening() {
    let world = &mut authorised(cards());
    capture(world, 60);
    let operation = next(world, CAPTURE).operation;
    world.jump(world.now.mono_us + 300 * SECOND);
    world.feed(Input::Tick);
    assert!(world.engine.capture_of(1).unwrap().1.live.ending);
    world.feed(Input::Evidence { operation, evidence: Evidence::Duplicate });
    world.run_until_idle();
    sign_on(world);
    world.run_until_idle();
    world.assert_nothing_sent();
    assert_eq!(state(world).0, Manual);
}

#[test]
fn responses_to_other_requests_reopen_a_capture_four_times() {
    let world = &mut manual_capture();
    let is_resent = ["b", "c", "d", "e", "f"].map(|other| {
        world.paid(other, 100);
        world.advance(SECOND);
        let is_resent = world.out.sends.iter().any(|it| it.request.kind == CAPTURE);
        outage(world);
        is_resent
    });
    assert_eq!(is_resent, [true, true, true, true, false]);
}
