//! Forwards requests to the sites that lead their shards.
//!
//! Leadership may move at any time. So the network thread holds every pending request, and gives it
//! to the next leader if the last one did not respond. That is safe, because requests are
//! idempotent by their order or refund ID. Each send is a *copy* of the request. If an earlier copy
//! may have executed, or still can, no site responds that no money moved: see [`Copies`].
//!
//! A request makes one hop. A site that receives one and does not lead says so, and the forwarding
//! site decides. The leader trusts the forwarding site's check of merchant and signature only if
//! both have the same merchant data. A single-site deployment has no `Forwarder`.

mod callback;
mod envelope;
mod leader;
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
use crate::queues::cluster_view::{ClusterView, EnqueueError};
use crate::queues::copies::Copies;
use crate::queues::inbox::Inbox;
use crate::queues::overload::{Caller, Load};
use crate::queues::peer_inbox::{Arrival, PeerInbox};
use crate::queues::requests::Requests;
use envelope::{Request, Response};
use pending::{Location, Pending, PendingRequest};
use wait::Rejection;

/// The most pending requests at one other site. Further ones are shed.
const IN_FLIGHT_MAX: usize = 16_384;
/// The most requests that wait for a leader. Further ones are shed.
const WAITING_MAX: usize = 16_384;
/// A packet is sealed at this size, which leaves space for one more request or response.
const PACKET_BYTES: usize = 256 << 10;
/// The most sealed packets that wait for a peer connection before requests are shed.
const SEALED_MAX: usize = 8;

/// Marks a waiter that is another site. Slots of gateway connections stay far below this bit.
const SITE_BIT: u64 = 1 << 31;

/// A gateway's request, decoded and authorised.
#[derive(Clone, Copy)]
pub struct Incoming {
    pub waiter: Waiter,
    pub mch_id: MchId,
    /// A hash of the merchant data that authorised the request.
    pub auth_hash: u64,
    pub gateway: u16,
    pub shard: u16,
    /// Whether a second signature was verified.
    pub second_signed: bool,
}

pub enum Dispatch {
    /// This site's worker executes the request, with this waiter.
    Local(Waiter),
    /// The request was forwarded, or waits for a leader.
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

    fn seal_if_full(&mut self) {
        if self.open.len() >= PACKET_BYTES {
            self.seal();
        }
    }
}

/// Another site, seen from the network thread.
#[derive(Default)]
struct Site {
    forwards: RefCell<Outgoing>,
    responses: RefCell<Outgoing>,
    /// How many requests this site has forwarded there without a response yet.
    in_flight: Cell<usize>,
    /// How often our connection to the site had been lost, at the last check.
    losses: Cell<u64>,
    /// The sequence number of the site's newest connection that brought requests.
    link: Cell<u32>,
    /// Whether that connection is still open.
    is_open: Cell<bool>,
    /// How many requests from that connection this site is executing.
    executing: Cell<usize>,
}

pub struct ForwardContext {
    pub cluster_view: Arc<ClusterView>,
    pub peer_inbox: Arc<PeerInbox>,
    pub inbox: Rc<Inbox>,
    pub requests: Rc<Requests>,
    pub load: Rc<Load>,
    pub merchants: Rc<Merchants>,
    pub metrics: Arc<Metrics>,
}

/// A response for a gateway, and the parts that another site appended to it.
struct ReadyReply {
    reply: Reply,
    parts: Vec<u8>,
}

pub struct Forwarder {
    ctx: ForwardContext,
    /// The longest that the engine lets a request wait for its outcome.
    sync_wait_us: u64,
    /// How long a request waits for a leader that accepts it.
    leader_wait_us: Cell<u64>,
    pending: RefCell<Pending>,
    waiting: RefCell<VecDeque<u64>>,
    /// Indexed by site ID - 1. This site's own entry is unused.
    sites: Vec<Site>,
    /// Notified when a request starts waiting for a leader.
    parked: Notify,
    /// Notified when this site has all the merchants that it needs to lead a shard.
    merchants_ready: Notify,
    /// Responses for gateways, which wait for [`Self::drain_replies`].
    replies: RefCell<Vec<ReadyReply>>,
    /// Notified when a packet for another site is started.
    packet_started: Notify,
}

enum Target {
    Local,
    Site(u8),
    Nobody,
}

impl Forwarder {
    /// `sync_wait_us` is the engine's bound on a wait.
    pub fn new(ctx: ForwardContext, sync_wait_us: u64) -> Self {
        Self {
            sites: (0..SITES_MAX).map(|_| Site::default()).collect(),
            ctx,
            sync_wait_us,
            leader_wait_us: Cell::new(wait::LEADER_WAIT_US),
            pending: RefCell::default(),
            waiting: RefCell::default(),
            parked: Notify::new(),
            merchants_ready: Notify::new(),
            replies: RefCell::default(),
            packet_started: Notify::new(),
        }
    }

    fn cluster_view(&self) -> &ClusterView {
        &self.ctx.cluster_view
    }

    fn site(&self, site: u8) -> Option<&Site> {
        self.sites.get(usize::from(site).checked_sub(1)?)
    }

    /// Returns where the shard's requests go. If this site has just become leader, they wait until
    /// it knows every committed merchant, so that none is accepted with a revoked key.
    fn target(&self, shard: u16) -> Target {
        match self.cluster_view().leader(shard) {
            0 => Target::Nobody,
            leader if leader == self.cluster_view().site() => {
                match self.ctx.merchants.is_authoritative(shard) {
                    true => Target::Local,
                    false => Target::Nobody,
                }
            }
            leader if self.cluster_view().route(leader).is_some_and(|route| route.is_up()) => {
                Target::Site(leader)
            }
            _ => Target::Nobody,
        }
    }

    /// Stores a request, and forwards it unless this site leads. Returns [`Code::Overloaded`] at a
    /// limit. A `wait_ms` of 0 means the engine's maximum.
    pub fn submit(
        &self,
        incoming: Incoming,
        caller: &Caller,
        wait_ms: u32,
        body: &[u8],
    ) -> Result<Dispatch, Code> {
        let (target, now_us) = (self.target(incoming.shard), clock::mono_us());
        let shed = match target {
            Target::Local => false,
            Target::Site(site) => {
                let in_flight = self.site(site).map_or(0, |site| site.in_flight.get());
                self.ctx.load.at_limit((in_flight, IN_FLIGHT_MAX), caller, now_us)
                    || !self.has_capacity(site)
            }
            Target::Nobody => self.waiting.borrow().len() >= WAITING_MAX,
        };
        if shed || self.pending.borrow().is_full() {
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
            give_up_us: 0,
            location: if matches!(target, Target::Local) {
                Location::Local
            } else {
                Location::NOWHERE
            },
            body: Vec::new(),
        };
        if held.location == Location::Local {
            // Only copies at other sites are abandoned, so this one need not be tied to a term.
            held.next_copy(self.cluster_view());
        }
        let ticket = self.pending.borrow_mut().insert(held, body);
        match target {
            Target::Local => {
                return Ok(Dispatch::Local(Waiter { correlation: ticket, ..incoming.waiter }));
            }
            Target::Site(site) => self.send(ticket, site, now_us),
            Target::Nobody => self.park(ticket, Rejection::NONE, now_us),
        }
        Ok(Dispatch::Elsewhere)
    }

    fn has_capacity(&self, site: u8) -> bool {
        self.site(site).is_some_and(|site| {
            site.in_flight.get() < IN_FLIGHT_MAX && site.forwards.borrow().sealed.len() < SEALED_MAX
        })
    }

    /// Encodes a pending request into the next packet for `site`.
    fn send(&self, ticket: u64, site: u8, now_us: u64) {
        let mut held = self.pending.borrow_mut();
        let (Some(request), Some(to)) = (held.get(ticket), self.site(site)) else { return };
        request.location = Location::At(site);
        to.in_flight.set(to.in_flight.get() + 1);
        let left_us = request.until_us.saturating_sub(now_us);
        let mut forwards = to.forwards.borrow_mut();
        let forwarded = Request {
            ticket,
            term: request.next_copy(self.cluster_view()),
            auth_hash: request.incoming.auth_hash,
            wait_ms: ((left_us / 1000) as u32).max(1),
            gateway: request.incoming.gateway,
            kind: request.incoming.waiter.kind,
            second_signed: request.incoming.second_signed,
            body: &request.body,
        };
        forwarded.encode(&mut forwards.open);
        forwards.seal_if_full();
        if let Some(metrics) = self.ctx.metrics.peer(site) {
            metrics.forwarded.add(1);
        }
        self.packet_started.notify_one();
    }

    /// Handles a worker's reply. Returns it with its original waiter if it is for a gateway.
    pub fn on_reply(&self, reply: &Reply) -> Option<Reply> {
        if reply.waiter.connection & SITE_BIT != 0 {
            self.on_forwarded_reply(reply);
            return None;
        }
        let ticket = reply.waiter.correlation;
        let ended = match self.pending.borrow_mut().get(ticket)? {
            held if held.location == Location::Local => held.is_ended_by(&reply.body),
            _ => return None,
        };
        if !ended {
            // Leadership may have moved while the request was queued for the worker.
            self.park(
                ticket,
                Rejection::by(self.cluster_view().site(), &reply.body),
                clock::mono_us(),
            );
            return None;
        }
        let held = self.pending.borrow_mut().remove(ticket)?;
        Some(Reply { waiter: held.incoming.waiter, body: reply.body.clone() })
    }

    /// Hands packets to the peer thread after all ready streams had their turn.
    pub async fn run_packets(&self) {
        loop {
            self.packet_started.notified().await;
            while !self.flush() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// Queues all packets for the peer thread. Returns `false` if a queue is full.
    fn flush(&self) -> bool {
        let mut done = true;
        for id in self.cluster_view().others() {
            let (Some(site), Some(route)) = (self.site(id), self.cluster_view().route(id)) else {
                continue;
            };
            let mut forwards = site.forwards.borrow_mut();
            forwards.seal();
            while let Some(packet) = forwards.sealed.pop_front() {
                match route.offer_forwards(packet) {
                    Ok(()) => {}
                    // When the link is lost, [`Self::poll_arrivals`] takes its requests back.
                    Err(EnqueueError::Down) => forwards.sealed.clear(),
                    Err(EnqueueError::Full(packet)) => {
                        forwards.sealed.push_front(packet);
                        done = false;
                        break;
                    }
                }
            }
            let mut responses = site.responses.borrow_mut();
            responses.seal();
            while let Some(packet) = responses.sealed.pop_front() {
                if let Err(packet) = route.offer_responses(packet) {
                    responses.sealed.push_front(packet);
                    done = false;
                    break;
                }
            }
        }
        done
    }

    /// Handles arrivals from the peer links. Returns whether there were any.
    pub fn poll_arrivals(&self) -> bool {
        let mut any = false;
        while let Some(arrival) = self.ctx.peer_inbox.pop() {
            any = true;
            match arrival {
                Arrival::Forwards { from, link, packet } => {
                    self.on_requests(from, link, &packet);
                    // Otherwise a burst would fill the worker's batch, and the rest be rejected.
                    if self.ctx.inbox.is_filling() {
                        break;
                    }
                }
                Arrival::Responses { from, packet } => self.on_responses(from, &packet),
                Arrival::Closed { from, link } => self.on_closed(from, link),
            }
        }
        for id in self.cluster_view().others() {
            let (Some(site), Some(route)) = (self.site(id), self.cluster_view().route(id)) else {
                continue;
            };
            let losses = route.losses();
            if site.losses.replace(losses) != losses {
                self.recall(|held| held.location == Location::At(id));
            }
        }
        any
    }

    fn on_responses(&self, from: u8, packet: &Bytes) {
        let mut rest: &[u8] = packet;
        loop {
            match Response::decode(&mut rest) {
                // Even if its body is invalid, the following responses can be read.
                Ok(Some(response)) => {
                    if self.on_response(from, &response).is_err() {
                        self.count_malformed(from);
                    }
                }
                Ok(None) => return,
                Err(envelope::Malformed) => return self.count_malformed(from),
            }
        }
    }

    fn count_malformed(&self, from: u8) {
        if let Some(metrics) = self.ctx.metrics.peer(from) {
            metrics.malformed.add(1);
        }
    }

    fn on_response(&self, from: u8, response: &Response<'_>) -> Result<(), envelope::Malformed> {
        let waiter = match self.pending.borrow_mut().get(response.ticket) {
            Some(held) if held.location == Location::At(from) => held.incoming.waiter,
            // Another site has the request by now, or its gateway has gone.
            _ => return Ok(()),
        };
        if response.kind != waiter.kind | kind::REPLY {
            return Err(envelope::Malformed);
        }
        let (mut body, parts) = decode_response(waiter.kind, response.body)?;
        let ended =
            self.pending.borrow_mut().get(response.ticket).map(|held| held.is_ended_by(&body));
        if ended == Some(false) {
            self.park(response.ticket, Rejection::by(from, &body), clock::mono_us());
            return Ok(());
        }
        body.set_leader_hint(from);
        self.finish(response.ticket, body, parts);
        Ok(())
    }

    fn finish(&self, ticket: u64, body: ReplyBody, parts: Parts<'_>) {
        let Some(held) = self.pending.borrow_mut().remove(ticket) else { return };
        self.release(held.location);
        let reply = Reply { waiter: held.incoming.waiter, body };
        self.replies.borrow_mut().push(ReadyReply { reply, parts: parts.encoded().to_vec() });
    }

    /// Passes each ready response and its parts to `each`. Returns whether there were any.
    pub fn drain_replies(&self, mut each: impl FnMut(&Reply, &[u8])) -> bool {
        let mut ready = self.replies.borrow_mut();
        let any = !ready.is_empty();
        ready.drain(..).for_each(|ready| each(&ready.reply, &ready.parts));
        any
    }

    fn release(&self, location: Location) {
        if let Location::At(site) = location
            && let Some(site) = self.site(site)
        {
            site.in_flight.set(site.in_flight.get().saturating_sub(1));
        }
    }

    /// Drops the pending requests of a gateway connection that has ended.
    pub fn forget(&self, connection: u64) {
        let tickets =
            self.pending.borrow().tickets(|held| held.incoming.waiter.connection == connection);
        for ticket in tickets {
            let held = self.pending.borrow_mut().remove(ticket);
            if let Some(held) = held {
                self.release(held.location);
            }
        }
    }
}

/// Decodes another site's response to a request of this kind. Its parts pass unchanged, even those
/// that this version does not know.
fn decode_response(kind: u8, body: &[u8]) -> Result<(ReplyBody, Parts<'_>), envelope::Malformed> {
    let read = if kind::has_refund_reply(kind) {
        RefundReply::decode_with_parts(body).map(|(fields, parts)| (Fields::Refund(fields), parts))
    } else {
        OrderReply::decode_with_parts(body).map(|(fields, parts)| (Fields::Order(fields), parts))
    };
    read.map(|(fields, parts)| (fields.into(), parts)).map_err(|_| envelope::Malformed)
}
