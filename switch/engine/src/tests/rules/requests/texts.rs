//! Tests of non-ASCII tags, refund reasons and operators' notes, before and from version 6 of the
//! log's format (level 6).

use super::adapters::{next, provider, world_with};
use super::*;
use crate::Restore;
use crate::input::{AdminCommand, AdminInput, Input, PayInput};
use protocol::channel::ChannelStatus;

const REASON: &str = "商品质量问题，退款";

fn reason_of(send: &Send) -> Option<&str> {
    send.provider.as_ref().expect("a service is asked").reason.as_deref()
}

/// Lets the provider deny that it has the refund, and returns the refund as it is sent again.
fn sent_again(world: &mut World) -> Send {
    let query = next(world, Operation::QueryFollowUp);
    world.respond(&query, ChannelStatus::NotFound);
    next(world, Operation::FollowUp)
}

/// Replaces the engine by one that has only a checkpoint of it.
fn restart_from_checkpoint(world: &mut World) {
    let mut restore = Restore::new(world.config.clone());
    world.engine.checkpoint(&mut |chunk| restore.chunk(chunk).unwrap());
    (world.engine, world.out) = (restore.finish().unwrap(), Default::default());
    world.term += 1;
    world.lead();
}

#[test]
fn a_refund_is_repeated_with_its_first_reason_by_every_leader() {
    let mut world = world_with(vec![provider(1)]);
    world.paid("a", 100);
    world.refund_with_reason("a", "r", 40, &format!("{REASON} 5%25"));
    world.run_until_idle();
    let written = format!("{REASON} 5%");
    assert_eq!(reason_of(&next(&mut world, Operation::FollowUp)), Some(&*written));
    world.refund_with_reason("a", "r", 40, "another");

    world.crash_at(world.log.len());
    assert_eq!(reason_of(&sent_again(&mut world)), Some(&*written), "from the log");
    restart_from_checkpoint(&mut world);
    assert_eq!(reason_of(&sent_again(&mut world)), Some(&*written), "from a checkpoint");
}

#[test]
fn a_payment_that_left_memory_keeps_its_reasons() {
    let mut world = World::new();
    let pay = PayInput { notify: false, ..world.pay_input("a", 100) };
    world.feed(Input::Pay(pay));
    world.run_until_idle();
    let charge = world.sent(Operation::Charge);
    world.respond(&charge, ChannelStatus::Success);
    for (refund_id, reason) in [("r-1", REASON), ("r-2", ""), ("r-3", "%E5%A4%AA%E5%B0%8F")] {
        world.evict();
        world.refund_with_reason("a", refund_id, 10, reason);
        world.run_until_idle();
        let refund = world.sent(Operation::FollowUp);
        world.respond(&refund, ChannelStatus::Success);
    }
    let refunds = world.view("a").follow_ups;
    let reasons: Vec<_> = refunds.iter().map(|refund| refund.reason_text.as_deref()).collect();
    assert_eq!(reasons, [Some(REASON), None, Some("太小")]);
    world.assert_follower_agrees();
}

#[test]
fn a_note_in_another_script_survives_a_checkpoint() {
    let mut world = World::new();
    let run = |world: &mut World, command| {
        world.out.admin.clear();
        world.feed(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
        world.run_until_idle();
        world.out.admin.pop().unwrap().1.map_err(|why| why.to_string())
    };
    let suspend =
        AdminCommand::SuspendMerchant { mch_id: mch(), note: note("已核对"), suspended: true };
    run(&mut world, suspend.clone()).unwrap();
    restart_from_checkpoint(&mut world);
    assert!(run(&mut world, suspend).unwrap().ends_with("by anna: 已核对"));
}
