//! Tests that payments evicted to the history can be found and refunded. Records about them must
//! have the same effect on every replica, whether or not it has them in memory.

use super::driver::{SECOND, World, channel, config, mch, no, note, success};
use crate::input::{Input, Now, Operation};
use crate::order::{AttemptState, CancelCause, Class};
use crate::record::{CancelStart, Decision, FollowUpOutcome, NextAttempt, Outcome, Record};
use crate::{Engine, Level, Mutation, Outputs, record, rows};
use protocol::code::{Code, OrderState, Reason, RefundState};
use protocol::id::ShortText;

/// Makes successful payments that request no events.
fn paid(world: &mut World, order_ids: &[&str]) {
    for order_id in order_ids {
        let pay = crate::input::PayInput { notify: false, ..world.pay_input(order_id, 100) };
        world.feed(Input::Pay(pay));
        world.run_until_idle();
        let send = world.sent(Operation::Charge);
        world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 100) });
        world.run_until_idle();
    }
}

/// Returns a second replica that has applied the same log, with all payments in memory.
fn follower(world: &World) -> Engine {
    let mut follower = Engine::new(world.config.clone());
    for (at, block) in world.log.iter().enumerate() {
        let index = at as u64 + 1;
        follower.apply(index, 0, block, Now::default(), &mut Outputs::default()).expect("sound");
    }
    follower
}

#[test]
fn an_evicted_payment_can_be_queried_and_refunded() {
    let mut world = World::new();
    paid(&mut world, &["a", "b", "c"]);
    world.evict();
    assert_eq!(world.engine.resident_count(), 0);
    assert_eq!(world.query("b").state, OrderState::Paid);
    let again = world.pay("b", 100);
    let reply = world.order_reply(again).expect("known");
    assert_eq!((reply.state, reply.replayed), (OrderState::Paid, true));
    world.assert_nothing_sent();
    let other = world.pay("b", 101);
    assert_eq!(world.order_reply(other).expect("a rejection").code, Code::IdempotencyConflict);

    world.jump(world.now.mono_us + 20 * SECOND);
    world.engine.evict(0, 100, world.now);
    assert_eq!(world.engine.resident_count(), 0, "the caller has its response");
    let request = world.refund("b", "r", 40);
    world.run_until_idle();
    let send = world.sent(Operation::FollowUp);
    world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 40) });
    world.run_until_idle();
    let reply = world.refund_reply(request).expect("a response");
    assert_eq!((reply.state, reply.refunded), (RefundState::Success, 40));
    assert_eq!(follower(&world).state_hash(), world.engine.state_hash());

    // The history stores the payment's new state.
    world.evict();
    world.jump(world.now.mono_us + 20 * SECOND);
    world.engine.evict(0, 100, world.now);
    assert_eq!(world.engine.resident_count(), 0);
    assert_eq!(world.query("b").refunded, 40);
    let more = world.refund("b", "s", 61);
    assert_eq!(world.refund_reply(more).expect("a rejection").code, Code::RefundExceedsPaid);
}

#[test]
fn only_open_payments_stay_in_memory_and_fill_a_shard() {
    let mut config = config(vec![channel(1)]);
    config.orders_max = 2;
    let mut world = World::with(config);
    let open = world.pay("open", 100);
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    paid(&mut world, &["a"]);
    let full = world.pay("b", 100);
    assert_eq!(world.order_reply(full).expect("a rejection").code, Code::CapacityReached);
    world.evict();
    paid(&mut world, &["b"]);
    world.evict();
    assert_eq!(world.engine.resident_count(), 1);
    world.feed(Input::Evidence { operation: charge.operation, evidence: success(&charge, 100) });
    world.run_until_idle();
    assert_eq!(world.order_reply(open).expect("a response").state, OrderState::Paid);
}

/// A site that restores the checkpoint relies on the payment's row in the history.
#[test]
fn a_payment_that_is_refunded_during_a_checkpoint_is_stored_as_it_was() {
    let mut world = World::new();
    paid(&mut world, &["a"]);
    let packed = world.engine.copy_for_record(1);
    world.engine.begin_checkpoint(&mut |_| {});
    world.refund("a", "r", 40);
    world.run_until_idle();
    world.engine.checkpoint_slice(u64::MAX, &mut |_| {});
    let stored = world.engine.take_checkpoint_rows();
    assert_eq!(Vec::from_iter(rows(&stored)), [(1, &packed[..])]);
}

/// A cluster that is restarted from a minority (a forced quorum) can lose its newest records. A
/// survivor's history may then have a refund that the log lacks. A new site reads the whole
/// surviving log, and has the payment in memory without that refund.
#[test]
fn the_payment_embedded_in_a_refund_record_replaces_the_one_in_memory() {
    let mut lost = World::new();
    let mut survivor =
        World::with_mutation(config(vec![channel(1)]), Some(Mutation::RowAheadOfLog));
    for world in [&mut lost, &mut survivor] {
        paid(world, &["a", "b"]);
        world.evict();
    }
    lost.refund("a", "lost", 40);
    lost.run_until_idle();
    let send = lost.sent(Operation::FollowUp);
    lost.evidence(send.operation, success(&send, 40));
    lost.evict();
    survivor.store = lost.store;

    survivor.refund("a", "later", 10);
    survivor.run_until_idle();
    let joined = survivor.replay(survivor.log.len());
    let payment = joined.order_view(&mch(), &no("a")).expect("found by its number");
    assert_eq!((payment.refunded, payment.reserved, payment.follow_ups.len()), (40, 10, 2));
    assert_eq!(joined.state_hash(), survivor.engine.state_hash());
}

/// Requests a refund while another one's outcome, which makes the payment evictable, is proposed.
fn refunded_twice(rule: Option<Mutation>) -> (World, u64) {
    let mut world = World::with_mutation(config(vec![channel(1)]), rule);
    paid(&mut world, &["a"]);
    world.evict();
    let first = world.refund("a", "r1", 10);
    world.run_until_idle();
    let send = world.sent(Operation::FollowUp);
    world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 10) });
    let second = world.refund("a", "r2", 20);
    assert!(world.refund_reply(second).is_none());
    world.run_until_idle();
    (world, first)
}

/// The refund's record would not embed the payment, and so would have no effect at any site.
#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn a_refund_that_does_not_wait_is_lost() {
    let (world, _) = refunded_twice(Some(Mutation::RefundsDoNotWait));
    world.assert_nothing_sent();
}

#[test]
fn a_refund_waits_while_another_one_ends() {
    let (mut world, first) = refunded_twice(None);
    assert!(world.refund_reply(first).is_some());
    let send = world.sent(Operation::FollowUp);
    assert_eq!(send.request.amount.minor(), 20);
    world.feed(Input::StepDown);
    let mut restarted =
        Engine::restore(world.config.clone(), super::replicas::chunks(&world.engine));
    let restored = restarted.as_mut().expect("sound");
    assert_eq!(restored.state_hash(), follower(&world).state_hash());
}

/// Applies each kind of record at a replica that has the payment in memory, and at one without it.
#[test]
fn records_have_the_same_effect_whether_or_not_their_payment_is_evicted() {
    let mut world = World::new();
    paid(&mut world, &["a"]);
    let (sequence, reason, channel_ref) = (1, Reason::None, ShortText::EMPTY);
    let outcome = |class| {
        Record::Outcome(Outcome {
            sequence,
            attempt: 1,
            is_reversal: false,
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
    let refund_end = FollowUpOutcome {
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
        is_refund: false,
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
    // Some of the records need a refund to refer to.
    world.refund("a", "r", 10);
    world.run_until_idle();
    let send = world.sent(Operation::FollowUp);
    world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 10) });
    world.run_until_idle();
    let (mut with, mut without) = (follower(&world), follower(&world));
    without.begin_checkpoint(&mut |_| {});
    without.checkpoint_slice(100, &mut |_| {});
    without.on_checkpoint_durable(world.now);
    // The refund leaves no waiting event: the payment requested none.
    without.evict(0, 100, world.now);
    assert_eq!((with.resident_count(), without.resident_count()), (1, 0));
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
        Record::FollowUpOutcome(refund_end),
        Record::Doubt { sequence, attempt: 1 },
        Record::TradeEnd { sequence, attempt: 1 },
        Record::Delivered { event_id: sequence | 1 << 44, acked: true },
        Record::Resent { event_id: sequence | 1 << 44, operator: channel_ref },
        Record::Decision(Box::new(decision)),
        Record::Decision(Box::new(Decision { is_refund: true, ..decision })),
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
fn an_old_log_evicts_payments_once_its_level_has_risen() {
    let mut world = World::at_level_1(config(vec![channel(1)]));
    paid(&mut world, &["a", "b"]);
    world.evict();
    assert_eq!(
        world.engine.resident_count(),
        2,
        "nothing leaves at a level that cannot bring it back"
    );
    world.raise(Level::NEWEST);
    world.evict();
    assert_eq!(world.engine.resident_count(), 0);
    assert_eq!(world.query("a").state, OrderState::Paid);
}

/// A final payment with a refund, in format level 4. Histories and logs keep this for years.
const PACKED: &str = "\
    040073122373cda8dc6df095eb38cad90b4a6400000000000000000000000000000064000000000000002800\
    0000000000000000000000000000c00fa1b69a01000000e897b69a01000000e897b69a010000000000000000\
    000001000000434e590103030000016101030100010000000000e897b69a0100006400000000000000000100\
    280000000000000000e897b69a01000000e897b69a010000000001020101017200010000";

#[test]
fn the_encoding_of_a_final_payment_is_stable() {
    let level = crate::Level::known(4).expect("released");
    let mut world = World::at_level(level, config(vec![channel(1)]), None);
    paid(&mut world, &["a"]);
    world.refund_with_reason("a", "r", 40, "");
    world.run_until_idle();
    let send = world.sent(Operation::FollowUp);
    world.feed(Input::Evidence { operation: send.operation, evidence: success(&send, 40) });
    world.run_until_idle();
    world.engine.begin_checkpoint(&mut |_| {});
    world.engine.checkpoint_slice(100, &mut |_| {});
    let written = world.engine.take_checkpoint_rows();
    let (sequence, state) = rows(&written).next().expect("it is settled");
    let hex: String = state.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!((sequence, hex.as_str()), (1, PACKED));

    let before = format!("{:?}", world.view("a"));
    world.evict();
    assert_eq!(world.engine.resident_count(), 0);
    world.raise(crate::Level::NEWEST);
    assert!(world.engine.load_payment(1, state, world.now));
    assert_eq!(format!("{:?}", world.view("a")), before);
}
