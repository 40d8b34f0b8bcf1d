//! Tests of the rules in docs/internals/state-machine.md, which numbers them C1, C2 and so on.

mod failover;
mod follow_ups;
mod providers;
mod requests;
mod resolve;
mod restore;

use super::driver::*;
use crate::config::ChannelConfig;
use crate::input::{Evidence, Operation};
use crate::output::{AlarmKind, Send};
use follow_ups::{captures, shares, staff_refunds};
use protocol::code::Code;
use providers::{adapters, cards, offers};
use resolve::polls;

fn world_of(change: impl Fn(&mut ChannelConfig)) -> World {
    let mut channels = vec![channel(1), channel(2)];
    channels.iter_mut().for_each(change);
    World::with(config(channels))
}

/// Starts a payment, and withholds the response to its charge until it is in doubt.
fn in_doubt(world: &mut World, order_id: &str) -> (u64, Send) {
    let request = world.pay(order_id, 100);
    world.run_until_idle();
    let send = world.sent(Operation::Charge);
    world.evidence(send.operation, Evidence::Lost);
    (request, send)
}

fn has_alarm(world: &World, kind: AlarmKind) -> bool {
    world.out.alarms.iter().any(|alarm| alarm.kind == kind)
}

/// Requests a refund. Returns the result code, or `Ok` if it was accepted and has no reply yet.
fn refund_code(world: &mut World, order_id: &str, refund: &str, minor: i64) -> Code {
    let request = world.refund(order_id, refund, minor);
    world.refund_reply(request).map_or(Code::Ok, |reply| reply.code)
}

/// Takes the requests that were sent.
fn operations(world: &mut World) -> Vec<Operation> {
    world.out.sends.drain(..).map(|it| it.operation.operation).collect()
}
