//! Tests of the engine's support for risk rules: freezing merchants and logging payers' IPs. A
//! freeze is a suspension by a risk rule, and a release ends it.

use super::driver::*;
use crate::Engine;
use crate::input::{AdminCommand, AdminInput, Input, PayInput};
use crate::level::Level;
use crate::output::AdminError;
use crate::record::{ProviderData, Record, Records};
use crate::rejection::RejectKind;
use crate::routing::Routes;
use protocol::code::Scene;
use protocol::id::ShortText;
use std::sync::Arc;

fn send(world: &mut World, command: AdminCommand) {
    world.out.admin.clear();
    let operator = ShortText::new(b"somebody").unwrap();
    world.feed(Input::Admin(AdminInput { ticket: 3, operator, command }));
}

/// Requests a freeze by a rule that has read the log up to index `read`. Returns whether it is
/// accepted, which requires that the rule has seen every suspension and release.
fn freeze(world: &mut World, read: u64) -> bool {
    send(
        world,
        AdminCommand::FreezeMerchant {
            mch_id: mch(),
            note: note("takings 412%"),
            read_index: read,
        },
    );
    !matches!(&world.out.admin[..], [(_, Err(AdminError::Rejected(why)))] if why.kind == RejectKind::UnreadSuspension)
}

fn is_suspended(world: &mut World) -> bool {
    world.run_until_idle();
    world.engine.merchant(&mch()).unwrap().suspended.is_some()
}

#[test]
fn a_freeze_never_undoes_a_release() {
    let mut world = World::new();
    let found = world.engine.applied();
    world.paid("later", 100);
    assert!(freeze(&mut world, found));
    assert!(!freeze(&mut world, found), "the first is proposed");
    assert!(is_suspended(&mut world));
    let frozen = world.engine.applied();
    let resume = AdminCommand::SuspendMerchant { mch_id: mch(), note: note(""), suspended: false };
    send(&mut world, resume);
    assert!(!freeze(&mut world, frozen) && !is_suspended(&mut world), "the release is proposed");
    assert!(!freeze(&mut world, frozen) && !is_suspended(&mut world), "it is applied");

    let (released, mut chunks) = (world.engine.applied(), Vec::new());
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    let restored = Engine::restore(world.config.clone(), chunks).unwrap();
    assert!(restored.check_freeze(frozen).is_err() && restored.check_freeze(released).is_ok());
    assert!(freeze(&mut world, released) && is_suspended(&mut world));
}

#[test]
fn a_suspension_replaces_a_freeze_from_level_8_on() {
    for (level, expected) in [(7, "takings 412%"), (8, "OPS-7")] {
        let level = Level::known(level).unwrap();
        let mut world = World::at_level(level, config(vec![channel(1)]), None);
        let rule = crate::RISK_OPERATOR;
        for (by, text) in [(rule, "takings 412%"), ("anna", "OPS-7"), (rule, "x"), ("ben", "y")] {
            let (operator, note) = (ShortText::new(by.as_bytes()).unwrap(), note(text));
            let command = AdminCommand::SuspendMerchant { mch_id: mch(), note, suspended: true };
            world.feed(Input::Admin(AdminInput { ticket: 3, operator, command }));
            assert!(is_suspended(&mut world));
        }
        let suspension = world.engine.merchant(&mch()).unwrap().suspended.as_ref().unwrap();
        assert_eq!(suspension.note.as_str(), expected);
        world.assert_follower_agrees();
    }
}

#[test]
fn a_freeze_that_was_lost_with_its_leadership_can_be_sent_again() {
    let mut world = World::new();
    let found = world.engine.applied();
    assert!(freeze(&mut world, found));
    world.hand_over(false);
    assert!(!is_suspended(&mut world));
    assert!(freeze(&mut world, found) && is_suspended(&mut world));
}

#[test]
fn the_log_keeps_an_address_for_the_rule_and_the_leader_keeps_nothing() {
    for (logs_addresses, scene, client_ip, is_logged) in [
        (true, Scene::Pos, [9; 16], true),
        (true, Scene::Unattended, [9; 16], true),
        (true, Scene::Web, [9; 16], false),
        (true, Scene::Pos, [0; 16], false),
        (false, Scene::Pos, [9; 16], false),
    ] {
        let mut world = World::new();
        let routes = Routes { logs_addresses, ..Routes::new(Vec::new(), vec![1]) };
        world.feed(Input::Routes(Arc::new(routes)));
        let pay = PayInput { scene, client_ip, ..world.pay_input("A", 100) };
        world.feed(Input::Pay(pay));
        let block = world.propose();
        let first = Records::new(&block).unwrap().next().unwrap().unwrap();
        let Record::Begin(begin) = first.record else { panic!("no payment has begun") };
        assert_eq!(
            begin.provider,
            is_logged.then_some(ProviderData { account: "", client_ip, trace: None })
        );
        world.apply(&block);
        assert_eq!((world.out.sends.len(), world.engine.site.payers.capacity()), (1, 0));
        world.assert_follower_agrees();
    }
}
