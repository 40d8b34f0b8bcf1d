//! Tags, refunds' reasons and operators' notes in any script, before and from format level 6.

use super::services::{next, service, world_with};
use super::*;
use crate::input::{AdminCommand, AdminInput, Input, PayInput, Word};
use crate::record::{Record, Records};
use crate::{Level, Restore};
use protocol::channel::ChannelStatus;
use switch_contract::testing::content;

const REASON: &str = "商品质量问题，退款";
const SUBJECT: &str = "星巴克中杯拿铁咖啡两杯加蛋糕一份";

fn world_at_level_5() -> World {
    let level = Level::known(5).unwrap();
    let mut world = World::at_level(level, config(vec![service(1)]), None);
    world.out.admin.clear();
    world.put_account(None, "1900000109").unwrap();
    world
}

fn reason_of(send: &Send) -> Option<&str> {
    send.service.as_ref().expect("a service is asked").reason.as_deref()
}

/// Lets the service deny that it has the refund, and returns the refund as it is sent again.
fn sent_again(world: &mut World) -> Send {
    let question = next(world, Operation::QueryRefund);
    world.answer(&question, ChannelStatus::NotFound);
    next(world, Operation::Refund)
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
    let mut world = world_with(vec![service(1)]);
    world.paid("a", 100);
    world.refund_because("a", "r", 40, &format!("{REASON} 5%25"));
    world.settle();
    let written = format!("{REASON} 5%");
    assert_eq!(reason_of(&next(&mut world, Operation::Refund)), Some(&*written));
    world.refund_because("a", "r", 40, "another");

    world.crash_at(world.log.len());
    assert_eq!(reason_of(&sent_again(&mut world)), Some(&*written), "from the log");
    restart_from_checkpoint(&mut world);
    assert_eq!(reason_of(&sent_again(&mut world)), Some(&*written), "from a checkpoint");
}

#[test]
fn a_payment_that_left_memory_keeps_its_reasons() {
    let mut world = World::new();
    let pay = PayInput { notify: false, ..world.pay_input("a", 100) };
    world.give(Input::Pay(pay));
    world.settle();
    let charge = world.sent(Operation::Charge);
    world.answer(&charge, ChannelStatus::Success);
    for (number, reason) in [("r-1", REASON), ("r-2", ""), ("r-3", "%E5%A4%AA%E5%B0%8F")] {
        world.forget();
        world.refund_because("a", number, 10, reason);
        world.settle();
        let refund = world.sent(Operation::Refund);
        world.answer(&refund, ChannelStatus::Success);
    }
    let refunds = world.view("a").refunds;
    let reasons: Vec<_> = refunds.iter().map(|refund| refund.reason_text.as_deref()).collect();
    assert_eq!(reasons, [Some(REASON), None, Some("太小")]);
    world.assert_follower_agrees();
}

#[test]
fn below_level_6_a_reason_is_not_recorded_and_never_appears_in_a_repeat() {
    let mut world = world_at_level_5();
    world.paid("a", 100);
    let asked = world.refund_because("a", "r", 40, REASON);
    let refused = world.take_reply(asked).unwrap();
    assert_eq!((refused.code(), refused.field_at_fault), (Code::InvalidField, Some("reason")));

    world.refund_because("a", "r", 40, "%E5%A4%AA%E5%B0%8F");
    world.settle();
    let mut records = Records::new(world.log.last().unwrap()).unwrap();
    let Record::RefundStart(start) = records.next().unwrap().unwrap().record else { panic!() };
    assert_eq!(start.reason_text, "");
    assert_eq!(reason_of(&next(&mut world, Operation::Refund)), None);
    world.raise(Level::NEWEST);
    world.crash_at(world.log.len());
    assert_eq!(reason_of(&sent_again(&mut world)), None);
}

#[test]
fn a_long_tag_needs_level_6_and_leaves_its_number_free() {
    let mut world = world_at_level_5();
    let pay = |world: &mut World, number: &str, subject: &str| {
        let content = &content("token", "", &[("subject", subject)]);
        let pay = PayInput { content, ..world.pay_input(number, 100) };
        world.give(Input::Pay(pay));
        world.settle();
        let refused = world.take_reply(pay.origin.waiter.correlation);
        refused.map(|refused| (refused.code(), refused.field_at_fault))
    };
    assert_eq!(pay(&mut world, "a", SUBJECT), Some((Code::InvalidField, Some("tags"))));
    world.nothing_sent();
    assert_eq!(pay(&mut world, "b", &"x".repeat(128)), None, "its length is no character");
    world.sent(Operation::Charge);
    world.raise(Level::NEWEST);
    assert_eq!(pay(&mut world, "a", SUBJECT), None);
    world.sent(Operation::Charge);
}

#[test]
fn a_note_in_another_script_needs_level_6_and_survives_a_checkpoint() {
    let mut world = world_at_level_5();
    let say = |world: &mut World, command| {
        world.out.admin.clear();
        world.give(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
        world.settle();
        world.out.admin.pop().unwrap().1.map_err(|why| why.to_string())
    };
    let (mch_id, out_trade_no, out_refund_no) = (mch(), no("a"), None);
    let (word, second, checked) = (Word::NotMoved, short("ben"), note("已核对"));
    let notes = Box::new([note("OPS-7"), checked]);
    let suspend = AdminCommand::SuspendMerchant { mch_id, note: checked, suspended: true };
    for command in [
        AdminCommand::Weigh { mch_id, out_trade_no, out_refund_no, word, note: checked },
        AdminCommand::Decide { mch_id, out_trade_no, out_refund_no, word, second, notes },
        suspend.clone(),
    ] {
        let refused = say(&mut world, command).unwrap_err();
        assert!(refused.contains("not ASCII: this needs format level 6"), "{refused}");
    }
    world.raise(Level::NEWEST);
    say(&mut world, suspend.clone()).unwrap();
    restart_from_checkpoint(&mut world);
    assert!(say(&mut world, suspend).unwrap().ends_with("by anna: 已核对"));
}
