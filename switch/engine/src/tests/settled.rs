//! Evicted payments can be found and refunded, and records about them have the same effect on every
//! replica, whether or not it has them in memory.

use super::driver::{SECOND, World, channel, config, mch, no, note, success};
use crate::input::{Input, Now, Operation};
use crate::order::{AttemptState, CancelCause, Class};
use crate::record::{CancelStart, Decision, NextAttempt, Outcome, Record, RefundOutcome};
use crate::{Engine, Level, Mutation, Outputs, record, rows};
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::ShortText;

/// Makes paid payments that ask for no events.
fn paid(world: &mut World, numbers: &[&str]) {
    for number in numbers {
        let pay = crate::input::PayInput { notify: false, ..world.pay_input(number, 100) };
        world.give(Input::Pay(pay));
        world.settle();
        let send = world.sent(Operation::Charge);
        world.give(Input::Evidence { operation: send.operation, evidence: success(&send, 100) });
        world.settle();
    }
}

/// A second replica that has applied the same log, with all payments in memory.
fn follower(world: &World) -> Engine {
    let mut follower = Engine::new(world.config.clone());
    for (at, block) in world.log.iter().enumerate() {
        let index = at as u64 + 1;
        follower.apply(index, 0, block, Now::default(), &mut Outputs::default()).expect("sound");
    }
    follower
}

#[test]
fn a_payment_that_left_memory_is_told_and_given_back() {
    let mut world = World::new();
    paid(&mut world, &["a", "b", "c"]);
    world.forget();
    assert_eq!(world.engine.held(), 0);
    assert_eq!(world.query("b").state, OrderState::Paid);
    let again = world.pay("b", 100);
    let reply = world.order_reply(again).expect("known");
    assert_eq!((reply.state, reply.replayed), (OrderState::Paid, true));
    world.nothing_sent();
    let other = world.pay("b", 101);
    assert_eq!(world.order_reply(other).expect("refused").code, Code::IdempotencyConflict);

    world.jump(world.now.mono_us + 20 * SECOND);
    world.engine.release(0, 100, world.now);
    assert_eq!(world.engine.held(), 0, "who asked has the answer");
    let asked = world.refund("b", "r", 40);
    world.settle();
    let send = world.sent(Operation::Refund);
    world.give(Input::Evidence { operation: send.operation, evidence: success(&send, 40) });
    world.settle();
    let reply = world.refund_reply(asked).expect("answered");
    assert_eq!((reply.state, reply.refunded), (RefundState::Success, 40));
    assert_eq!(follower(&world).state_hash(), world.engine.state_hash());

    // It is stored as it stands now.
    world.forget();
    world.jump(world.now.mono_us + 20 * SECOND);
    world.engine.release(0, 100, world.now);
    assert_eq!(world.engine.held(), 0);
    assert_eq!(world.query("b").refunded, 40);
    let more = world.refund("b", "s", 61);
    assert_eq!(world.refund_reply(more).expect("refused").code, Code::RefundExceedsPaid);
}

#[test]
fn what_is_open_stays_and_alone_fills_a_shard() {
    let mut config = config(vec![channel(1)]);
    config.orders_max = 2;
    let mut world = World::with(config);
    let open = world.pay("open", 100);
    world.settle();
    let charge = world.sent(Operation::Charge);
    paid(&mut world, &["a"]);
    let full = world.pay("b", 100);
    assert_eq!(world.order_reply(full).expect("refused").code, Code::CapacityReached);
    world.forget();
    paid(&mut world, &["b"]);
    world.forget();
    assert_eq!(world.engine.held(), 1);
    world.give(Input::Evidence { operation: charge.operation, evidence: success(&charge, 100) });
    world.settle();
    assert_eq!(world.order_reply(open).expect("answered").state, OrderState::Paid);
}

/// A site that restores the checkpoint relies on the payment's row.
#[test]
fn a_payment_that_is_refunded_during_a_checkpoint_is_stored_as_it_was() {
    let mut world = World::new();
    paid(&mut world, &["a"]);
    let settled = world.engine.brought_along(1);
    world.engine.begin_checkpoint(&mut |_| {});
    world.refund("a", "r", 40);
    world.settle();
    world.engine.checkpoint_slice(u64::MAX, &mut |_| {});
    let stored = world.engine.checkpoint_rows();
    assert_eq!(Vec::from_iter(rows(&stored)), [(1, &settled[..])]);
}

/// After a forced quorum the survivor's row may have a refund that only the lost log knew. A new
/// site reads the whole surviving log, and has the payment in memory without that refund.
#[test]
fn what_a_refund_brings_along_takes_the_place_of_what_is_in_memory() {
    let mut lost = World::new();
    let mut survivor = World::weak(config(vec![channel(1)]), Some(Mutation::RowAheadOfLog));
    for world in [&mut lost, &mut survivor] {
        paid(world, &["a", "b"]);
        world.forget();
    }
    lost.refund("a", "lost", 40);
    lost.settle();
    let send = lost.sent(Operation::Refund);
    lost.evidence(send.operation, success(&send, 40));
    lost.forget();
    survivor.store = lost.store;

    survivor.refund("a", "later", 10);
    survivor.settle();
    let joined = survivor.replay(survivor.log.len());
    let payment = joined.order_view(&mch(), &no("a")).expect("found by its number");
    assert_eq!((payment.refunded, payment.reserved, payment.refunds.len()), (40, 10, 2));
    assert_eq!(joined.state_hash(), survivor.engine.state_hash());
}

/// A refund is asked for while the outcome of another one is being written, which settles the
/// payment.
fn refunded_twice(rule: Option<Mutation>) -> (World, u64) {
    let mut world = World::weak(config(vec![channel(1)]), rule);
    paid(&mut world, &["a"]);
    world.forget();
    let first = world.refund("a", "r1", 10);
    world.settle();
    let send = world.sent(Operation::Refund);
    world.give(Input::Evidence { operation: send.operation, evidence: success(&send, 10) });
    let second = world.refund("a", "r2", 20);
    assert!(world.refund_reply(second).is_none());
    world.settle();
    (world, first)
}

/// Its record would not bring the payment along, and change nothing at any site.
#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn a_refund_that_does_not_wait_is_lost() {
    let (world, _) = refunded_twice(Some(Mutation::RefundsDoNotWait));
    world.nothing_sent();
}

#[test]
fn a_refund_waits_while_another_one_ends() {
    let (mut world, first) = refunded_twice(None);
    assert!(world.refund_reply(first).is_some());
    let send = world.sent(Operation::Refund);
    assert_eq!(send.request.amount.minor(), 20);
    world.give(Input::StepDown);
    let mut restarted =
        Engine::restore(world.config.clone(), super::replicas::chunks(&world.engine));
    let restored = restarted.as_mut().expect("sound");
    assert_eq!(restored.state_hash(), follower(&world).state_hash());
}

/// Each kind of record about a settled payment, at a replica that has it in memory and at one
/// that does not.
#[test]
fn a_record_about_a_settled_payment_does_the_same_with_and_without_it() {
    let mut world = World::new();
    paid(&mut world, &["a"]);
    let (sequence, reason, channel_ref) = (1, Reason::None, ShortText::EMPTY);
    let outcome = |class| {
        Record::Outcome(Outcome {
            sequence,
            attempt: 1,
            cancel_result: false,
            class,
            attempt_state: AttemptState::Void,
            order_state: OrderState::Failed,
            reason,
            amount: 0,
            channel_ref,
            offer: None,
            discount: None,
        })
    };
    let refund_end = RefundOutcome {
        sequence,
        ordinal: 1,
        class: Class::Success,
        state: RefundState::Success,
        reason,
        channel_ref,
    };
    let decision = Decision {
        sequence,
        ordinal: 1,
        refund: false,
        success: false,
        operator: channel_ref,
        second: channel_ref,
        note: note(""),
        money: None,
        second_note: note(""),
    };
    let cancel = CancelStart {
        sequence,
        attempt: 1,
        cause: CancelCause::Merchant,
        reversing: true,
        counted: true,
    };
    // So that there is a refund to speak of.
    world.refund("a", "r", 10);
    world.settle();
    let send = world.sent(Operation::Refund);
    world.give(Input::Evidence { operation: send.operation, evidence: success(&send, 10) });
    world.settle();
    let (mut with, mut without) = (follower(&world), follower(&world));
    without.begin_checkpoint(&mut |_| {});
    without.checkpoint_slice(100, &mut |_| {});
    without.checkpoint_is_durable(world.now);
    // The refund leaves no waiting event: the payment asked for none.
    without.release(0, 100, world.now);
    assert_eq!((with.held(), without.held()), (1, 0));
    let records = [
        outcome(Class::Success),
        outcome(Class::Noted),
        Record::NextAttempt(NextAttempt {
            purchase: None,
            sequence,
            ordinal: 2,
            channel: 1,
            account: "",
            hashed_refunds: false,
        }),
        Record::CancelStart(cancel),
        Record::RefundOutcome(refund_end),
        Record::Doubt { sequence, attempt: 1 },
        Record::TradeEnd { sequence, attempt: 1 },
        Record::Delivered { event_id: sequence | 1 << 44, taken: true },
        Record::SentAgain { event_id: sequence | 1 << 44, operator: channel_ref },
        Record::Decision(Box::new(decision)),
        Record::Decision(Box::new(Decision { refund: true, ..decision })),
    ];
    for record in &records {
        let mut block = Vec::new();
        record::append(&mut block, world.now.wall_us, record);
        let before = with.order_view(&mch(), &no("a")).expect("there");
        for engine in [&mut with, &mut without] {
            let index = engine.applied() + 1;
            engine
                .apply(index, 0, &block, Now::default(), &mut Outputs::default())
                .expect("no news");
        }
        assert_eq!(with.state_hash(), without.state_hash(), "{}", record.name());
        let after = with.order_view(&mch(), &no("a")).expect("there");
        assert_eq!(format!("{before:?}"), format!("{after:?}"), "{}", record.name());
    }
}

#[test]
fn a_log_of_before_forgets_once_its_level_has_risen() {
    let mut world = World::released(config(vec![channel(1)]));
    paid(&mut world, &["a", "b"]);
    world.forget();
    assert_eq!(world.engine.held(), 2, "nothing leaves at a level that cannot bring it back");
    world.raise(Level::NEWEST);
    world.forget();
    assert_eq!(world.engine.held(), 0);
    assert_eq!(world.query("a").state, OrderState::Paid);
}

/// A settled payment with a refund as format level 4 writes it: rows and logs have it for years.
const PACKED: &str = "\
    040073122373cda8dc6df095eb38cad90b4a6400000000000000000000000000000064000000000000002800\
    0000000000000000000000000000c00fa1b69a01000000e897b69a01000000e897b69a010000000000000000\
    000001000000434e590103030000016101030100010000000000e897b69a0100006400000000000000000100\
    280000000000000000e897b69a01000000e897b69a010000000001020101017200010000";

#[test]
fn a_settled_payment_keeps_its_bytes() {
    let level = crate::Level::known(4).expect("released");
    let mut world = World::at_level(level, config(vec![channel(1)]), None);
    paid(&mut world, &["a"]);
    world.refund("a", "r", 40);
    world.settle();
    let send = world.sent(Operation::Refund);
    world.give(Input::Evidence { operation: send.operation, evidence: success(&send, 40) });
    world.settle();
    world.engine.begin_checkpoint(&mut |_| {});
    world.engine.checkpoint_slice(100, &mut |_| {});
    let written = world.engine.checkpoint_rows();
    let (sequence, state) = rows(&written).next().expect("it is settled");
    let hex: String = state.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!((sequence, hex.as_str()), (1, PACKED));

    let before = format!("{:?}", world.view("a"));
    world.forget();
    assert_eq!(world.engine.held(), 0);
    world.raise(crate::Level::NEWEST);
    assert!(world.engine.recall(1, state, world.now));
    assert_eq!(format!("{:?}", world.view("a")), before);
}
