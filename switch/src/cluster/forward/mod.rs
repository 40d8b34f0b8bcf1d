//! Forwards requests to the sites that lead their shards.
//!
//! Leadership may move at any time. So the network thread holds every unanswered request, and gives
//! it to the next leader if the last one did not answer. That is safe, because requests are
//! idempotent by their number. If another copy may have executed, or still can, no site responds
//! that no money moved: see [`Copies`].
//!
//! A request makes one hop. A site that receives one and does not lead says so, and the forwarding
//! site decides. The leader trusts the forwarding site's check of merchant and signature only if
//! both have the same merchant data. A single-site deployment has no `Forwarder`.

mod carry;
mod envelope;
mod notice;
mod pending;
#[cfg(test)]
mod tests;
mod wait;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::code::Code;
use protocol::id::MchId;
use protocol::message::{OrderReply, Parts, RefundReply, kind};
use tokio::sync::Notify;

use crate::clock;
use crate::config::SITES_MAX;
use crate::engine::input::Waiter;
use crate::engine::output::{Fields, Reply, ReplyBody};
use crate::merchants::Merchants;
use crate::metrics::Metrics;
use crate::queues::cluster_view::{ClusterView, Refused};
use crate::queues::copies::Copies;
use crate::queues::inbox::Inbox;
use crate::queues::overload::{Caller, Load};
use crate::queues::peer_inbox::{Arrival, PeerInbox};
use crate::queues::requests::Requests;
use envelope::{Answer, Request};
use pending::{Pending, PendingRequest, Place};
use wait::Refusal;

/// Requests that one site has not answered; more are shed.
const ASKED_MAX: usize = 16_384;
/// Requests that wait for a leader; more are shed.
const WAITING_MAX: usize = 16_384;
/// A packet closes at this size. One more request or answer still fits.
const PACKET_BYTES: usize = 256 << 10;
/// Closed packets that wait for the link before requests are shed.
const SEALED_MAX: usize = 8;

/// Marks a waiter that is another site. Slots of gateway connections stay far below this bit.
const SITE_BIT: u64 = 1 << 31;

/// A gateway's request, decoded and authorised.
#[derive(Clone, Copy)]
pub struct Incoming {
    pub waiter: Waiter,
    pub mch_id: MchId,
    /// See `Directory::authority`.
    pub authority: u64,
    pub gateway: u16,
    pub shard: u16,
    /// A second signature was verified.
    pub second: bool,
}

pub enum Placed {
    /// This site's worker executes the request, with this waiter.
    Here(Waiter),
    /// It was forwarded, or waits.
    Elsewhere,
}

#[derive(Default)]
struct Outgoing {
    open: Vec<u8>,
    sealed: VecDeque<Vec<u8>>,
}

impl Outgoing {
    fn seal(&mut self) {
        if !self.open.is_empty() {
            self.sealed.push_back(std::mem::take(&mut self.open));
        }
    }

    fn grown(&mut self) {
        if self.open.len() >= PACKET_BYTES {
            self.seal();
        }
    }
}

/// Another site, seen from the network thread.
#[derive(Default)]
struct Site {
    forwards: RefCell<Outgoing>,
    answers: RefCell<Outgoing>,
    /// Requests of this site that it has not answered.
    asked: Cell<usize>,
    /// The loss count of our link, as last handled.
    losses: Cell<u64>,
    /// Its newest connection that brought requests. Numbers count up.
    link: Cell<u32>,
    /// That connection has not ended.
    linked: Cell<bool>,
    /// Requests of that connection that this site has not answered.
    taken: Cell<usize>,
}

pub struct Around {
    pub cluster_view: Arc<ClusterView>,
    pub peer_inbox: Arc<PeerInbox>,
    pub inbox: Rc<Inbox>,
    pub requests: Rc<Requests>,
    pub load: Rc<Load>,
    pub merchants: Rc<Merchants>,
    pub metrics: Arc<Metrics>,
}

/// An answer for a gateway, and the parts that another site appended to it.
struct Answered {
    reply: Reply,
    parts: Vec<u8>,
}

pub struct Forwarder {
    around: Around,
    /// The engine's bound on a wait.
    sync_wait_us: u64,
    /// How long a request waits for a leader that takes it.
    patience_us: Cell<u64>,
    held: RefCell<Pending>,
    waiting: RefCell<VecDeque<u64>>,
    /// By number - 1; this site's own entry stays idle.
    sites: Vec<Site>,
    /// Notified when a request starts waiting for a leader.
    waits: Notify,
    /// Notified when this site has all the merchants that it needs to lead a shard.
    heard: Notify,
    /// Answers for gateways that [`Self::hand_out`] has not handed out.
    answered: RefCell<Vec<Answered>>,
    /// Notified when a packet for another site is started.
    begun: Notify,
}

enum Target {
    Here,
    Site(u8),
    Nobody,
}

impl Forwarder {
    /// `sync_wait_us` is the engine's bound on a wait.
    pub fn new(around: Around, sync_wait_us: u64) -> Self {
        Self {
            sites: (0..SITES_MAX).map(|_| Site::default()).collect(),
            around,
            sync_wait_us,
            patience_us: Cell::new(wait::PATIENCE_US),
            held: RefCell::default(),
            waiting: RefCell::default(),
            waits: Notify::new(),
            heard: Notify::new(),
            answered: RefCell::default(),
            begun: Notify::new(),
        }
    }

    fn cluster_view(&self) -> &ClusterView {
        &self.around.cluster_view
    }

    fn site(&self, site: u8) -> Option<&Site> {
        self.sites.get(usize::from(site).checked_sub(1)?)
    }

    /// A new leader gets its own site's requests only once it knows every committed merchant, so
    /// that no request is accepted with a revoked key.
    fn target(&self, shard: u16) -> Target {
        match self.cluster_view().leader(shard) {
            0 => Target::Nobody,
            leader if leader == self.cluster_view().site() => {
                match self.around.merchants.judges(shard) {
                    true => Target::Here,
                    false => Target::Nobody,
                }
            }
            leader if self.cluster_view().route(leader).is_some_and(|route| route.is_up()) => {
                Target::Site(leader)
            }
            _ => Target::Nobody,
        }
    }

    /// Holds a request, and forwards it unless this site leads. [`Code::Overloaded`] when a bound
    /// is reached. `wait_ms` 0: its gateway waits as long as the engine lets it.
    pub fn take(
        &self,
        incoming: Incoming,
        caller: &Caller,
        wait_ms: u32,
        body: &[u8],
    ) -> Result<Placed, Code> {
        let (target, now_us) = (self.target(incoming.shard), clock::mono_us());
        let shed = match target {
            Target::Here => false,
            Target::Site(site) => {
                let asked = self.site(site).map_or(0, |site| site.asked.get());
                self.around.load.reaches((asked, ASKED_MAX), caller, now_us) || !self.has_room(site)
            }
            Target::Nobody => self.waiting.borrow().len() >= WAITING_MAX,
        };
        if shed || self.held.borrow().full() {
            return Err(Code::Overloaded);
        }
        let wait_us = match u64::from(wait_ms) * 1000 {
            0 => self.sync_wait_us,
            wait_us => wait_us.min(self.sync_wait_us),
        };
        let mut held = PendingRequest {
            incoming,
            copies: Copies::default(),
            until_us: now_us + wait_us,
            patience_us: 0,
            place: if matches!(target, Target::Here) { Place::Here } else { Place::NOWHERE },
            body: Vec::new(),
        };
        if held.place == Place::Here {
            // A local copy is never abandoned, so it needs no term.
            held.next_copy(self.cluster_view());
        }
        let ticket = self.held.borrow_mut().insert(held, body);
        match target {
            Target::Here => {
                return Ok(Placed::Here(Waiter { correlation: ticket, ..incoming.waiter }));
            }
            Target::Site(site) => self.send(ticket, site, now_us),
            Target::Nobody => self.park(ticket, Refusal::NONE, now_us),
        }
        Ok(Placed::Elsewhere)
    }

    fn has_room(&self, site: u8) -> bool {
        self.site(site).is_some_and(|site| {
            site.asked.get() < ASKED_MAX && site.forwards.borrow().sealed.len() < SEALED_MAX
        })
    }

    /// Encodes a held request into the packet towards `site`.
    fn send(&self, ticket: u64, site: u8, now_us: u64) {
        let mut held = self.held.borrow_mut();
        let (Some(request), Some(to)) = (held.get(ticket), self.site(site)) else { return };
        request.place = Place::At(site);
        to.asked.set(to.asked.get() + 1);
        let left_us = request.until_us.saturating_sub(now_us);
        let mut forwards = to.forwards.borrow_mut();
        let forwarded = Request {
            ticket,
            term: request.next_copy(self.cluster_view()),
            authority: request.incoming.authority,
            wait_ms: ((left_us / 1000) as u32).max(1),
            gateway: request.incoming.gateway,
            kind: request.incoming.waiter.kind,
            second: request.incoming.second,
            body: &request.body,
        };
        forwarded.encode(&mut forwards.open);
        forwards.grown();
        if let Some(metrics) = self.around.metrics.peer(site) {
            metrics.forwarded.add(1);
        }
        self.begun.notify_one();
    }

    /// Takes a worker's reply. Returns one for a gateway, with the waiter that the gateway's
    /// connection knows.
    pub fn settle(&self, reply: &Reply) -> Option<Reply> {
        if reply.waiter.connection & SITE_BIT != 0 {
            self.settle_forwarded(reply);
            return None;
        }
        let ticket = reply.waiter.correlation;
        let ended = match self.held.borrow_mut().get(ticket)? {
            held if held.place == Place::Here => held.is_ended_by(&reply.body),
            _ => return None,
        };
        if !ended {
            // Leadership may have moved while the request was on its way to the worker.
            self.park(
                ticket,
                Refusal::by(self.cluster_view().site(), &reply.body),
                clock::mono_us(),
            );
            return None;
        }
        let held = self.held.borrow_mut().remove(ticket)?;
        Some(Reply { waiter: held.incoming.waiter, body: reply.body.clone() })
    }

    /// Hands packets to the peer thread after all ready streams had their turn.
    pub async fn run_packets(&self) {
        loop {
            self.begun.notified().await;
            while !self.flush() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// `false`: a link is behind.
    fn flush(&self) -> bool {
        let mut done = true;
        for number in self.cluster_view().others() {
            let (Some(site), Some(route)) = (self.site(number), self.cluster_view().route(number))
            else {
                continue;
            };
            let mut forwards = site.forwards.borrow_mut();
            forwards.seal();
            while let Some(packet) = forwards.sealed.pop_front() {
                match route.offer_forwards(packet) {
                    Ok(()) => {}
                    // When the link is lost, [`Self::arrivals`] takes its requests back.
                    Err(Refused::Down) => forwards.sealed.clear(),
                    Err(Refused::Full(packet)) => {
                        forwards.sealed.push_front(packet);
                        done = false;
                        break;
                    }
                }
            }
            let mut answers = site.answers.borrow_mut();
            answers.seal();
            while let Some(packet) = answers.sealed.pop_front() {
                if let Err(packet) = route.offer_answers(packet) {
                    answers.sealed.push_front(packet);
                    done = false;
                    break;
                }
            }
        }
        done
    }

    /// Handles arrivals from the peer links. Returns whether there were any.
    pub fn arrivals(&self) -> bool {
        let mut any = false;
        while let Some(arrival) = self.around.peer_inbox.pop() {
            any = true;
            match arrival {
                Arrival::Forwards { from, link, packet } => {
                    self.requests(from, link, &packet);
                    // Otherwise one pass over a burst would fill the batch and refuse the rest.
                    if self.around.inbox.is_filling() {
                        break;
                    }
                }
                Arrival::Answers { from, packet } => self.answers(from, &packet),
                Arrival::Closed { from, link } => self.closed(from, link),
            }
        }
        for number in self.cluster_view().others() {
            let (Some(site), Some(route)) = (self.site(number), self.cluster_view().route(number))
            else {
                continue;
            };
            let losses = route.losses();
            if site.losses.replace(losses) != losses {
                self.recall(|held| held.place == Place::At(number));
            }
        }
        any
    }

    fn answers(&self, from: u8, packet: &Bytes) {
        let mut rest: &[u8] = packet;
        loop {
            match Answer::take(&mut rest) {
                // Its envelope is whole, so the answers behind it can be read.
                Ok(Some(answer)) => {
                    if self.answered(from, &answer).is_err() {
                        self.count_malformed(from);
                    }
                }
                Ok(None) => return,
                Err(envelope::Malformed) => return self.count_malformed(from),
            }
        }
    }

    fn count_malformed(&self, from: u8) {
        if let Some(metrics) = self.around.metrics.peer(from) {
            metrics.malformed.add(1);
        }
    }

    fn answered(&self, from: u8, answer: &Answer<'_>) -> Result<(), envelope::Malformed> {
        let waiter = match self.held.borrow_mut().get(answer.ticket) {
            Some(held) if held.place == Place::At(from) => held.incoming.waiter,
            // Another site has the request by now, or its gateway has gone.
            _ => return Ok(()),
        };
        if answer.kind != waiter.kind | kind::REPLY {
            return Err(envelope::Malformed);
        }
        let (mut body, parts) = read_answer(waiter.kind, answer.body)?;
        let ended = self.held.borrow_mut().get(answer.ticket).map(|held| held.is_ended_by(&body));
        if ended == Some(false) {
            self.park(answer.ticket, Refusal::by(from, &body), clock::mono_us());
            return Ok(());
        }
        if body.code() == Code::InvalidField && parts.encoded().is_empty() {
            // A released leader cannot read a text's long form, and does not name the field.
            let mut held = self.held.borrow_mut();
            let field = held.get(answer.ticket).and_then(|held| held.long_text());
            body.set_cause(field, field.map(|_| format!("a text {}", ReplyBody::LONG_TEXT)));
        }
        body.set_leader_hint(from);
        self.finish(answer.ticket, body, parts);
        Ok(())
    }

    fn finish(&self, ticket: u64, body: ReplyBody, parts: Parts<'_>) {
        let Some(held) = self.held.borrow_mut().remove(ticket) else { return };
        self.left(held.place);
        let reply = Reply { waiter: held.incoming.waiter, body };
        self.answered.borrow_mut().push(Answered { reply, parts: parts.encoded().to_vec() });
    }

    /// Gives every ready answer to `each`, with the parts behind it. Returns whether there was one.
    pub fn hand_out(&self, mut each: impl FnMut(&Reply, &[u8])) -> bool {
        let mut answered = self.answered.borrow_mut();
        let any = !answered.is_empty();
        answered.drain(..).for_each(|answered| each(&answered.reply, &answered.parts));
        any
    }

    fn left(&self, place: Place) {
        if let Place::At(site) = place
            && let Some(site) = self.site(site)
        {
            site.asked.set(site.asked.get().saturating_sub(1));
        }
    }

    /// Drops the pending requests of a gateway connection that has ended.
    pub fn forget(&self, connection: u64) {
        let tickets =
            self.held.borrow().tickets(|held| held.incoming.waiter.connection == connection);
        for ticket in tickets {
            let held = self.held.borrow_mut().remove(ticket);
            if let Some(held) = held {
                self.left(held.place);
            }
        }
    }
}

/// Another site's answer to a request of this kind. Its parts pass unchanged, even those that this
/// version does not know.
fn read_answer(kind: u8, body: &[u8]) -> Result<(ReplyBody, Parts<'_>), envelope::Malformed> {
    // A released leader rejects every unknown kind in the form of a payment's response.
    if matches!(
        kind,
        kind::AUTHORISE | kind::CAPTURE | kind::SHARE | kind::QUERY_SHARE | kind::LINK
    ) && let Ok((OrderReply { code: Code::UnknownKind, .. }, parts)) =
        OrderReply::decode_with_parts(body)
    {
        let waiter = Waiter { kind, ..Waiter::default() };
        return Ok((Reply::rejection(waiter, Code::NoRoute, 0).body, parts));
    }
    let read = if kind::has_refund_reply(kind) {
        RefundReply::decode_with_parts(body).map(|(fields, parts)| (Fields::Refund(fields), parts))
    } else {
        OrderReply::decode_with_parts(body).map(|(fields, parts)| (Fields::Order(fields), parts))
    };
    read.map(|(fields, parts)| (fields.into(), parts)).map_err(|_| envelope::Malformed)
}
