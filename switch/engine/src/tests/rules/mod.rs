//! The rules of docs/internals/state-machine.md, one check each; C3 and so on are their numbers.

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
use providers::{cards, offers, services};
use resolve::polls;

fn world_of(change: impl Fn(&mut ChannelConfig)) -> World {
    let mut channels = vec![channel(1), channel(2)];
    channels.iter_mut().for_each(change);
    World::with(config(channels))
}

/// An order whose charge stays without answer until it is in doubt.
fn in_doubt(world: &mut World, number: &str) -> (u64, Send) {
    let asked = world.pay(number, 100);
    world.settle();
    let send = world.sent(Operation::Charge);
    world.evidence(send.operation, Evidence::Lost);
    (asked, send)
}

fn has_alarm(world: &World, kind: AlarmKind) -> bool {
    world.out.alarms.iter().any(|alarm| alarm.kind == kind)
}

/// The code of the answer to a refund; one that is taken has none yet.
fn refund_code(world: &mut World, number: &str, refund: &str, minor: i64) -> Code {
    let asked = world.refund(number, refund, minor);
    world.refund_reply(asked).map_or(Code::Ok, |reply| reply.code)
}

/// Takes the requests that were sent.
fn operations(world: &mut World) -> Vec<Operation> {
    world.out.sends.drain(..).map(|it| it.operation.operation).collect()
}
