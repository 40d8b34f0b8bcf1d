//! Forwards pay requests as the network thread does, with the real [`Copies`] and random delays.
//!
//! A site that is not the leader holds the request, and sends a *copy* to each new leader.
//! Meanwhile leadership moves back and forth, and merchants are suspended and resumed. So one
//! leader may accept a copy while another rejects one.

use std::collections::BTreeMap;

use protocol::code::Code;
use protocol::message::kind;

use super::super::faults::Fault;
use super::super::setup::{Flaw, HEAL_US, MS, SECOND};
use super::{Cluster, Event};
use crate::engine::input::{AdminCommand, PayInput};
use crate::engine::output::{Reply, ReplyBody};
use crate::engine::text::Note;
use crate::queues::copies::Copies;
use crate::queues::exchange::Item;

const POLL_US: u64 = 20 * MS;
const TIMEOUT_US: u64 = 1_500 * MS;

#[derive(Default)]
pub(super) struct Forwarding {
    is_on: bool,
    /// The requests that are being forwarded, by correlation ID.
    held: BTreeMap<u64, HeldRequest>,
}

/// A request at its forwarding site.
struct HeldRequest {
    site: u8,
    boot_id: u32,
    shard: u16,
    /// The newest copy. Its `waiter.stream` counts the copies from 1.
    pay: PayInput<'static>,
    copies: Copies,
    /// The site whose response is awaited.
    sent_to: Option<u8>,
    until_us: u64,
}

pub(super) enum Step {
    /// The forwarding site checks who leads the shard of the request with this correlation ID.
    Poll(u64),
    Arrive {
        site: u8,
        shard: u16,
        pay: Box<PayInput<'static>>,
    },
    Response(Box<Reply>),
    /// Suspends or resumes all merchants.
    Suspend(bool),
}

impl Cluster {
    pub(super) fn start_forwarding(&mut self) {
        self.forwarding.is_on = true;
        for _ in 0..20 {
            let (at, suspended) = (self.random.below(HEAL_US), self.random.percent(50));
            self.schedule(at, Event::Forwarding(Step::Suspend(suspended)));
            let at = self.random.below(HEAL_US);
            let to = self.random.between(1, self.setup.sites.into()) as u8;
            for shard in 0..self.setup.shards {
                self.schedule(at, Event::Fault(Fault::Transfer { shard, to }));
            }
        }
    }

    /// Returns whether the site holds this request for forwarding.
    pub(super) fn forward(&mut self, site: u8, shard: u16, item: &Item) -> bool {
        let (true, &Item::Pay(pay, _)) = (self.forwarding.is_on, item) else { return false };
        let (boot_id, until_us) =
            (self.sites[usize::from(site) - 1].boot_id, self.now() + TIMEOUT_US);
        let held = HeldRequest {
            site,
            boot_id,
            shard,
            pay,
            copies: Copies::default(),
            sent_to: None,
            until_us,
        };
        self.poll_held(held);
        true
    }

    pub(super) fn respond_to_copy(&mut self, reply: Reply) {
        self.send_delayed(Step::Response(Box::new(reply)));
    }

    pub(super) fn forwarding_step(&mut self, step: Step) {
        match step {
            Step::Poll(correlation) => {
                if let Some(held) = self.forwarding.held.remove(&correlation) {
                    self.poll_held(held);
                }
            }
            Step::Arrive { site, shard, pay } => {
                self.deliver(site, [(shard, Item::Pay(*pay, 0..0))]);
            }
            Step::Response(reply) => self.on_copy_response(*reply),
            Step::Suspend(suspended) => self.suspend_all(suspended),
        }
    }

    fn poll_held(&mut self, mut held: HeldRequest) {
        let (site, waiter) = (&self.sites[usize::from(held.site) - 1], held.pay.origin.waiter);
        let Some(process) = site.process.as_ref().filter(|_| site.boot_id == held.boot_id) else {
            return;
        };
        let view = &process.shared.cluster_view;
        let (term, leader) = view.leader_of(held.shard);
        if self.now() >= held.until_us {
            let unknown = Reply::rejection(waiter, Code::NoLeader, 0).body;
            return self.respond_to_client(held.site, waiter.correlation, unknown);
        }
        let loses_link = self.faults_enabled && self.random.percent(1);
        let abandoned = held.sent_to.take_if(|at| loses_link || leader != 0 && leader != *at);
        if abandoned.is_some() && self.setup.flaw != Some(Flaw::ForgetsCopies) {
            held.copies.abandon();
        }
        if held.sent_to.is_none() && leader != 0 {
            held.sent_to = Some(leader);
            held.copies.send(term);
            held.pay.origin.term = term;
            held.pay.origin.waiter.stream += 1;
            self.send_delayed(Step::Arrive {
                site: leader,
                shard: held.shard,
                pay: held.pay.into(),
            });
        }
        self.forwarding.held.insert(waiter.correlation, held);
        self.schedule(POLL_US, Event::Forwarding(Step::Poll(waiter.correlation)));
    }

    fn on_copy_response(&mut self, Reply { waiter, body }: Reply) {
        let Some(held) = self.forwarding.held.get_mut(&waiter.correlation) else { return };
        let is_awaited = held.pay.origin.waiter == waiter && held.sent_to.take().is_some();
        if is_awaited && held.copies.is_final(kind::PAY, &body) {
            let site = held.site;
            self.respond_to_client(site, waiter.correlation, body);
        }
    }

    fn respond_to_client(&mut self, site: u8, correlation: u64, body: ReplyBody) {
        self.forwarding.held.remove(&correlation);
        self.schedule(MS, Event::Response { site, correlation, body: Box::new(body) });
    }

    fn send_delayed(&mut self, step: Step) {
        let is_late = self.faults_enabled && self.random.percent(30);
        let after = self.random.between(100, if is_late { 2 * SECOND } else { MS });
        self.late_until_us = self.late_until_us.max(self.now() + after);
        self.schedule(after, Event::Forwarding(step));
    }

    fn suspend_all(&mut self, suspended: bool) {
        let note = Note::parse("review").unwrap();
        for index in 0..self.setup.merchants.len() {
            let mch_id = self.setup.merchants[index].mch_id;
            for site in 1..=self.setup.sites {
                let command = AdminCommand::SuspendMerchant { mch_id, note, suspended };
                self.command(site, mch_id.shard(self.setup.shards), command);
            }
        }
    }
}
