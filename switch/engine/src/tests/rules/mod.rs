//! The rules of docs/internals/state-machine.md, one check each; C3 and so on are their numbers.

mod bulk;
mod cancels;
mod capacity;
mod captures;
mod cards;
mod channels;
mod codes;
mod crashes;
mod decisions;
mod doubt;
mod duplicates;
mod endings;
mod external;
mod failed;
mod handovers;
mod holds;
mod invariants;
mod late;
mod missing;
mod namespace;
mod offers;
mod overtaken;
mod own_service;
mod polls;
mod proposals;
mod refunds;
mod refusals;
mod release;
mod restored;
mod routes;
mod services;
mod shares;
mod shut;
mod slices;
mod slow;
mod spacing;
mod staff_refunds;
mod step_downs;
mod takeovers;
mod texts;
mod unproven;
mod watches;
mod window;

use super::driver::*;
use crate::config::ChannelConfig;
use crate::input::{Evidence, Operation};
use crate::output::{AlarmKind, Send};
use protocol::code::Code;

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
