//! Tests of what keeps a delayed charge from being stranded: repeats, closes, queries after
//! callbacks, and the wait of a rejected account.

use super::*;

fn fail(world: &mut World, send: &Send, detail: u16) {
    world.respond_as(send.operation, send, Unavailable, detail);
}

/// Returns the requests of the next `seconds`, each of which `respond` handles.
fn run(world: &mut World, seconds: u64, respond: impl Fn(&mut World, &Send)) -> Vec<Send> {
    let mut all = Vec::new();
    for _ in 0..seconds {
        world.advance(SECOND);
        for send in std::mem::take(&mut world.out.sends) {
            respond(world, &send);
            all.push(send);
        }
    }
    all
}

fn count(sends: &[Send], operation: Operation) -> usize {
    sends.iter().filter(|it| it.operation.operation == operation).count()
}

/// Loses repeats, and finds nothing by queries.
fn lose(world: &mut World, send: &Send) {
    match send.operation.operation {
        Operation::Query => world.respond(send, NotFound),
        _ => world.evidence(send.operation, Evidence::Lost),
    }
}

fn advice(world: &mut World) -> Option<String> {
    let query = world.send_query("a");
    let advice = world.take_reply(query).unwrap().rare.and_then(|it| it.detail).map(|it| it.0);
    assert_eq!(advice.is_some(), world.view("a").lacks_acceptance);
    advice
}

#[test]
fn a_charge_is_repeated_unchanged_until_it_is_accepted() {
    let causes = [Evidence::PROVIDER_ERROR, Evidence::THROTTLED, Evidence::ACCOUNT_BLAMED];
    for cause in causes.map(Some).into_iter().chain([None]) {
        let mut world = world_with(vec![delayed(1), provider(2)]);
        renew(&mut world, "a");
        let first = world.sent(Operation::Charge);
        // Without a cause, the request hangs.
        cause.inspect(|it| fail(&mut world, &first, *it));
        world.put_account(Some(mch()), "another").unwrap();
        let sends = run(&mut world, 120, |world, send| match send.operation.operation {
            Operation::Charge => world.respond(send, Pending),
            _ => world.respond(send, NotFound),
        });
        assert_eq!(count(&sends, Operation::Charge), 1, "{cause:?}");
        let repeat = sends.iter().find(|it| it.operation == first.operation).unwrap();
        let [own, theirs] = [repeat, &first].map(|it| it.provider.as_deref().unwrap());
        assert_eq!((repeat.channel, repeat.request), (first.channel, first.request));
        assert_eq!((&own.account, own.payer.is_some()), (&theirs.account, true));
        assert_eq!((own.may_be_retry, theirs.may_be_retry), (true, false));
        assert_eq!((outcome(&mut world), advice(&mut world)), (WAITS, None));
    }
}

#[test]
fn four_repeats_are_spread_over_the_time_in_transit_and_then_advice_says_what_is_unknown() {
    let (mut world, _) = waiting(false);
    let life_s = world.config.channels[0].max_msg_life_us / SECOND;
    let early = count(&run(&mut world, life_s / 3, lose), Operation::Charge);
    let late = count(&run(&mut world, life_s - life_s / 3, lose), Operation::Charge);
    assert!(early + late == 4 && late > 0, "{early} {late}");
    assert_eq!(count(&run(&mut world, 600, lose), Operation::Charge), 0);
    world.crash_at(world.log.len());
    assert!(advice(&mut world).unwrap().starts_with("no acceptance"));
}

#[test]
fn a_charge_whose_decline_awaits_its_commit_gets_no_advice() {
    let mut world = world_with(vec![delayed(1)]);
    renew(&mut world, "a");
    let charge = world.sent(Operation::Charge);
    world.respond_uncommitted(&charge, Declined);
    assert!(!world.view("a").lacks_acceptance);
}

#[test]
fn a_close_a_new_leader_or_a_response_that_a_copy_would_not_change_stops_the_repeats() {
    let stops: [fn(&mut World, &Send); 5] = [
        |world, _| _ = world.close("a"),
        |world, _| world.hand_over(true),
        |world, _| world.crash_at(world.log.len()),
        |world, charge| fail(world, charge, 0),
        |world, charge| {
            world.evidence(charge.operation, Evidence::Inconclusive { code: short("X") })
        },
    ];
    for (at, stop) in stops.into_iter().enumerate() {
        let (mut world, charge) = waiting(false);
        stop(&mut world, &charge);
        world.run_until_idle();
        assert_eq!(count(&run(&mut world, 120, lose), Operation::Charge), 0, "{at}");
        assert_eq!(outcome(&mut world).0, OrderState::Processing, "{at}");
    }
}

#[test]
fn the_late_decline_of_one_copy_decides_nothing_but_a_later_callback_does() {
    for changes_leader in [false, true] {
        let (mut world, first) = waiting(false);
        run(&mut world, 10, |world, send| world.respond(send, Pending));
        if changes_leader {
            world.hand_over(true);
        }
        world.respond(&first, Declined);
        assert_eq!(outcome(&mut world), WAITS);
        run(&mut world, 300, lose);
        world.respond(&first, Declined);
        assert_eq!(outcome(&mut world).0, OrderState::Failed);
    }
}

#[test]
fn a_charge_that_is_open_after_its_deadline_is_closed_and_only_a_query_decides() {
    for (found, expected) in [(Declined, OrderState::Failed), (Success, OrderState::Paid)] {
        let (mut world, _) = waiting(true);
        respond_until(&mut world, DEADLINE - SECOND, Pending);
        let sends = run(&mut world, 30, |world, send| match send.operation.operation {
            Operation::Reverse => world.respond(send, ChannelStatus::Reversed),
            _ => world.respond(send, Pending),
        });
        assert_eq!(sends[0].operation.operation, Operation::Query);
        assert!(count(&sends, Operation::Reverse) > 1, "it is closed again while it stays open");
        assert_eq!(outcome(&mut world).0, OrderState::Processing);
        respond_until(&mut world, DEADLINE + 120 * SECOND, found);
        assert_eq!((outcome(&mut world).0, world.view("a").follow_ups.len()), (expected, 0));
        world.assert_follower_agrees();
    }
}

#[test]
fn a_callback_without_an_outcome_starts_a_query_and_decides_nothing() {
    let (mut world, charge) = waiting(true);
    respond_until(&mut world, 20 * HOUR, NotFound);
    let blocks = world.log.len();
    fail(&mut world, &charge, Evidence::FOUND);
    let query = world.sent(Operation::Query);
    assert_eq!((outcome(&mut world), world.log.len()), (WAITS, blocks));
    world.respond(&query, Declined);
    assert_eq!(outcome(&mut world).0, OrderState::Failed);
}

#[test]
fn renewals_of_a_rejected_account_wait_for_one_trial_a_minute() {
    let mut world = world_with(vec![delayed(1)]);
    world.engine.swap_capacity(&mut crate::capacity::Capacity::new(1));
    let mut ids = (0..).map(|it| format!("o{it}"));
    // Returns the retry delay, or 0 if the charge was sent.
    let mut try_renewal = |world: &mut World, (status, detail)| {
        let request = renew(world, &ids.next().unwrap());
        let Some(charge) = world.out.sends.pop() else {
            let reply = world.order_reply(request).unwrap();
            assert_eq!(reply.code, Code::ChannelUnavailable);
            return reply.retry_after_ms;
        };
        world.respond_as(charge.operation, &charge, status, detail);
        0
    };
    let (rejected, accepted) = ((Declined, Evidence::ACCOUNT_BLAMED), (Pending, 0));
    let waits = Vec::from_iter((0..100).map(|_| try_renewal(&mut world, rejected)));
    assert_eq!((&waits[..5], &waits[5..]), (&[0; 5][..], &[60_000; 95][..]));
    world.advance(60 * SECOND);
    assert_eq!([(); 2].map(|()| try_renewal(&mut world, rejected)), [0, 60_000]);
    world.advance(60 * SECOND);
    assert_eq!([(); 30].map(|()| try_renewal(&mut world, accepted)), [0; 30]);
}

#[test]
fn the_late_decline_of_one_copy_does_not_contradict_the_success_of_another() {
    let (mut world, first) = waiting(false);
    run(&mut world, 10, |world, send| world.respond(send, Success));
    world.respond(&first, Declined);
    assert_eq!((outcome(&mut world).0, &*world.out.alarms), (OrderState::Paid, &[][..]));
}

#[test]
fn no_copy_is_sent_that_could_arrive_after_the_deadline() {
    let mut channel = delayed(1);
    channel.rules.executes_within_us = channel.max_msg_life_us;
    let mut world = world_with(vec![channel]);
    start(&mut world, "a", false);
    assert_eq!(count(&run(&mut world, 120, lose), Operation::Charge), 0);
}

#[test]
fn a_callback_that_overtakes_the_response_stops_the_repeats() {
    let mut world = world_with(vec![delayed(1)]);
    renew(&mut world, "a");
    let charge = world.sent(Operation::Charge);
    fail(&mut world, &charge, Evidence::FOUND);
    world.sent(Operation::Query);
    world.evidence(charge.operation, Evidence::Lost);
    assert_eq!(count(&run(&mut world, 120, lose), Operation::Charge), 0);
}

#[test]
fn a_callback_that_is_forwarded_as_the_response_ends_the_wait_for_it() {
    let mut world = world_with(vec![delayed(1)]);
    renew(&mut world, "a");
    let Send { operation, request, .. } = world.sent(Operation::Charge);
    world.feed(Input::StepDown);
    world.engine.expect_responses([operation].into_iter());
    world.term += 1;
    world.lead();
    let mut evidence =
        crate::testing::providers::SimReply::Status(Unavailable).evidence(&request, 0);
    if let Evidence::Response { detail, .. } = &mut evidence {
        *detail = Evidence::FOUND;
    }
    world.feed(Input::Forwarded { operation, evidence, is_only_copy: true });
    world.run_until_idle();
    assert!(count(&run(&mut world, 60, lose), Operation::Query) > 0);
    assert_eq!(world.engine.stats().channels[0].in_flight, 0);
}
