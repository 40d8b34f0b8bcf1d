//! The leader's side of forwarding: executes other sites' requests and sends back the responses.

use bytes::Bytes;
use protocol::code::Code;
use protocol::message::kind;

use super::envelope::{Malformed, Request, Response};
use super::{ForwardContext, Forwarder, IN_FLIGHT_MAX, SITE_BIT, Site, callback};
use crate::clock;
use crate::engine::Input;
use crate::engine::input::Waiter;
use crate::engine::output::Reply;
use crate::queues::exchange::Item;
use crate::queues::requests::{RequestContext, merchant_of};

/// The most response packets queued for a site before its requests are dropped and time out. Even a
/// rejection takes memory, so a site that sends but does not read gets no response.
pub(super) const BACKLOG_MAX: usize = 64;

impl Forwarder {
    /// Sends a worker's reply to the site that forwarded the request.
    pub(super) fn on_forwarded_reply(&self, reply: &Reply) {
        let (id, link) = (reply.waiter.connection as u8, (reply.waiter.connection >> 32) as u32);
        let Some(site) = self.site(id) else { return };
        // The request's connection has ended, so the request is no longer awaited or counted.
        if site.link.get() != link || !site.is_open.get() || site.executing.get() == 0 {
            return;
        }
        site.executing.set(site.executing.get() - 1);
        self.ctx.load.done(1);
        self.respond(site, reply);
    }

    fn respond(&self, site: &Site, reply: &Reply) {
        let mut responses = site.responses.borrow_mut();
        let out = &mut responses.open;
        let start = Response::begin(reply.waiter.correlation, reply.waiter.kind | kind::REPLY, out);
        reply.body.encode(out);
        Response::end(start, out);
        responses.seal_if_full();
        self.packet_started.notify_one();
    }

    /// Handles a packet of forwarded requests.
    pub(super) fn on_requests(&self, from: u8, link: u32, packet: &Bytes) {
        let Some(site) = self.site(from) else { return };
        if !self.advance_link(site, from, link) {
            return;
        }
        if site.responses.borrow().sealed.len() >= BACKLOG_MAX {
            self.ctx.metrics.peer(from).inspect(|peer| peer.dropped_received.add(1));
        } else if self.execute_all(site, from, packet).is_err() {
            self.count_malformed(from);
        }
    }

    fn execute_all(&self, site: &Site, from: u8, mut packet: &[u8]) -> Result<(), Malformed> {
        while let Some(request) = Request::decode(&mut packet)? {
            if matches!(request.kind, callback::KIND | callback::REFUND_KIND) {
                self.on_callback(&request)?;
                continue;
            }
            if let Some(metrics) = self.ctx.metrics.peer(from) {
                metrics.forwarded_here.add(1);
            }
            self.execute(site, from, &request);
        }
        Ok(())
    }

    /// Whether `link` is the newest connection of its site, and has not ended. A newer one replaces
    /// the current one. Requests on older ones are ignored: their sender retries them.
    fn advance_link(&self, site: &Site, from: u8, link: u32) -> bool {
        match link.wrapping_sub(site.link.get()).cast_signed() {
            0 => site.is_open.get(),
            ..0 => false,
            1.. => {
                self.on_closed(from, site.link.get());
                site.link.set(link);
                site.is_open.set(true);
                true
            }
        }
    }

    /// Gives another site's request to this site's worker. It is never forwarded again: two sites
    /// that each believe that the other leads would forward it back and forth.
    fn execute(&self, site: &Site, from: u8, request: &Request<'_>) {
        let waiter = Waiter {
            connection: u64::from(site.link.get()) << 32 | SITE_BIT | u64::from(from),
            stream: 0,
            kind: request.kind,
            correlation: request.ticket,
        };
        let delivery = RequestContext {
            waiter,
            gateway: request.gateway,
            wait_us: u64::from(request.wait_ms) * 1000,
            second_signed: request.second_signed,
            term: request.term,
        };
        let ForwardContext { load, merchants, requests, .. } = &self.ctx;
        let now_us = clock::mono_us();
        let caller = load.caller(|| merchant_of(request.kind, request.body), 0, now_us);
        let admitted = requests.deliver(&delivery, request.body, |shard, mch_id| {
            // This site knows every committed merchant. If the other site authorised the request
            // with different keys, gateways or addresses, its check is not trusted.
            let auth_hash = merchants.auth_hash(mch_id);
            if load.draining.get()
                || !merchants.is_authoritative(shard)
                || auth_hash != Some(request.auth_hash)
            {
                return Err(Code::NotLeader);
            }
            // This site does not know how many requests the gateway has outstanding.
            let congested =
                load.is_full(&caller, now_us) || load.is_congested(shard, usize::MAX, &caller);
            let has_capacity = !congested
                && !load.at_limit((site.executing.get(), IN_FLIGHT_MAX), &caller, now_us);
            if has_capacity { Ok(()) } else { Err(Code::Overloaded) }
        });
        match admitted {
            Ok(()) => {
                site.executing.set(site.executing.get() + 1);
                load.admit(&caller);
            }
            Err(code) => {
                let retry_ms = if code.retryable() { load.retry_after_ms() } else { 0 };
                self.respond(site, &Reply::rejection(waiter, code, retry_ms));
            }
        }
    }

    /// Cleans up after another site's connection has ended or been replaced.
    pub(super) fn on_closed(&self, from: u8, link: u32) {
        let Some(site) = self.site(from) else { return };
        if site.link.get() != link || !site.is_open.replace(false) {
            return;
        }
        let taken = site.executing.take();
        self.ctx.load.done(taken);
        // The other site would ignore these responses.
        site.responses.take();
        let connection = u64::from(link) << 32 | SITE_BIT | u64::from(from);
        self.ctx.inbox.push_for_all(Item::Input(Input::ConnectionClosed { connection }));
    }
}
