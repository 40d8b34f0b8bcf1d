//! Tests of the namespace, which makes the IDs sent to providers unique to a deployment.

use super::adapters::{next, provider};
use super::cards::restart_from_checkpoint;
use super::offers::orders;
use super::*;
use crate::{Level, Namespace, checkpoint_namespace};
use protocol::channel::{ChannelStatus, charge_number, hashed_refund_number, order_digest};
use protocol::code::OrderState;
use protocol::id::OutRefundNo;

const OURS: Namespace = Namespace::from_bytes(*b"0123456789abcdef");

/// Proposes the namespace, and gives the merchant an account.
fn with_namespace(mut world: World) -> World {
    crate::record::Record::Level(Level::NEWEST.number(), OURS)
        .append(world.now.wall_us, &mut world.out.block);
    world.run_until_idle();
    if !world.engine.leads() {
        world.lead();
    }
    world.put_merchant(merchant());
    world.run_until_idle();
    world.out.admin.clear();
    world.put_account(None, "1900000109").unwrap();
    world
}

fn new_log(channels: Vec<ChannelConfig>) -> World {
    with_namespace(World::following(config(channels)))
}

fn masked(order: &str) -> [u8; 16] {
    OURS.mask(&order_digest(&mch(), &no(order)))
}

#[test]
fn ids_keep_their_namespace_through_a_crash_and_a_checkpoint() {
    let world = &mut new_log(vec![provider(1)]);
    let id = world.pay_until_sent("a", 100).request.charge_no;
    assert_eq!(id, charge_number(&masked("a"), 1));
    assert_ne!(id, charge_no("a", 1));
    world.crash_at(world.log.len());
    let query = next(world, Operation::Query);
    assert_eq!(query.request.charge_no, id);
    world.respond(&query, ChannelStatus::Success);

    restart_from_checkpoint(world);
    world.refund("a", "r", 40);
    world.run_until_idle();
    let refund = next(world, Operation::FollowUp);
    let refund_id = hashed_refund_number(&masked("a"), &OutRefundNo::parse(b"r").unwrap());
    assert_eq!((refund.request.charge_no, refund.request.refund_no), (id, Some(refund_id)));
    world.respond(&refund, ChannelStatus::Success);
    let records =
        Vec::from_iter(world.engine.book_records(1).map(|it| (it.charge_no, it.refund_no, it.net)));
    assert_eq!(records, [(Some(id), None, 100), (Some(id), Some(refund_id), -40)]);

    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    assert_eq!(checkpoint_namespace(&chunks[0]), Some(OURS));
}

#[test]
fn another_deployments_id_neither_pays_nor_finds_the_order() {
    let world = &mut new_log(vec![provider(1)]);
    let mut charge = world.pay_until_sent("a", 100);
    charge.request.charge_no = charge_no("a", 1);
    world.respond(&charge, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Manual);
    let finds = |sent: [u8; 16]| {
        OURS.order_digests(sent).any(|it| world.engine.view_sent_as(&it, &sent).is_some())
    };
    assert_eq!([masked("a"), order_digest(&mch(), &no("a"))].map(finds), [true, false]);
}

#[test]
fn a_failover_to_a_native_channel_has_the_specified_id() {
    let world = &mut new_log(vec![orders(1), channel(2)]);
    let first = world.pay_until_sent("a", 100);
    world.evidence(first.operation, Evidence::NotSent);
    assert_eq!(next(world, Operation::Charge).request.charge_no, charge_no("a", 2));
    let shown = Vec::from_iter(world.view("a").attempts.iter().map(|it| it.charge_no));
    assert_eq!(shown, [charge_number(&masked("a"), 1), charge_no("a", 2)]);
}

#[test]
fn an_existing_log_never_takes_a_namespace() {
    for level in (1..=Level::NEWEST.number()).filter_map(Level::known) {
        let mut world = with_namespace(World::at_level(level, config(vec![provider(1)]), None));
        assert_eq!(
            world.pay_until_sent("a", 100).request.charge_no,
            charge_no("a", 1),
            "{level:?}"
        );
    }
}
