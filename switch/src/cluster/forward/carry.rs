//! The leader's side of forwarding: takes other sites' requests and sends back the answers.

use bytes::Bytes;
use protocol::code::Code;
use protocol::message::kind;

use super::envelope::{Answer, Malformed, Request};
use super::{ASKED_MAX, Around, Forwarder, SITE_BIT, Site, notice};
use crate::clock;
use crate::engine::Input;
use crate::engine::input::Waiter;
use crate::engine::output::Reply;
use crate::queues::exchange::Item;
use crate::queues::requests::{Delivery, merchant_of};

/// Packets of responses that may wait for one site's link before its requests are dropped. Even a
/// rejection takes memory, so a site that sends but does not read gets none. It times them out.
pub(super) const BACKLOG_MAX: usize = 64;

impl Forwarder {
    /// Takes a worker's reply to another site's request.
    pub(super) fn settle_forwarded(&self, reply: &Reply) {
        let (number, link) =
            (reply.waiter.connection as u8, (reply.waiter.connection >> 32) as u32);
        let Some(site) = self.site(number) else { return };
        // The request's connection has ended, so the request is no longer awaited or counted.
        if site.link.get() != link || !site.linked.get() || site.taken.get() == 0 {
            return;
        }
        site.taken.set(site.taken.get() - 1);
        self.around.load.done(1);
        self.answer(site, reply);
    }

    fn answer(&self, site: &Site, reply: &Reply) {
        let mut answers = site.answers.borrow_mut();
        let out = &mut answers.open;
        let start = Answer::begin(reply.waiter.correlation, reply.waiter.kind | kind::REPLY, out);
        reply.body.encode(out);
        Answer::end(start, out);
        answers.grown();
        self.begun.notify_one();
    }

    /// Handles a packet of forwarded requests.
    pub(super) fn requests(&self, from: u8, link: u32, packet: &Bytes) {
        let Some(site) = self.site(from) else { return };
        if !self.is_newest(site, from, link) {
            return;
        }
        if site.answers.borrow().sealed.len() >= BACKLOG_MAX {
            self.around.metrics.peer(from).inspect(|peer| peer.dropped_received.add(1));
        } else if self.carry_out_all(site, from, packet).is_err() {
            self.count_malformed(from);
        }
    }

    fn carry_out_all(&self, site: &Site, from: u8, mut packet: &[u8]) -> Result<(), Malformed> {
        while let Some(request) = Request::take(&mut packet)? {
            if matches!(request.kind, notice::KIND | notice::REFUND_KIND) {
                self.told(&request)?;
                continue;
            }
            if let Some(metrics) = self.around.metrics.peer(from) {
                metrics.forwarded_here.add(1);
            }
            self.carry_out(site, from, &request);
        }
        Ok(())
    }

    /// Whether `link` is the newest connection of its site, and has not ended. The other site took
    /// the requests of earlier connections back when it lost them.
    fn is_newest(&self, site: &Site, from: u8, link: u32) -> bool {
        match link.wrapping_sub(site.link.get()).cast_signed() {
            0 => site.linked.get(),
            ..0 => false,
            1.. => {
                self.closed(from, site.link.get());
                site.link.set(link);
                site.linked.set(true);
                true
            }
        }
    }

    /// Gives another site's request to this site's worker. It goes no further: two sites that each
    /// take the other for the leader would forward it back and forth.
    fn carry_out(&self, site: &Site, from: u8, request: &Request<'_>) {
        let waiter = Waiter {
            connection: u64::from(site.link.get()) << 32 | SITE_BIT | u64::from(from),
            stream: 0,
            kind: request.kind,
            correlation: request.ticket,
        };
        let delivery = Delivery {
            waiter,
            gateway: request.gateway,
            wait_us: u64::from(request.wait_ms) * 1000,
            second: request.second,
            term: request.term,
        };
        let Around { load, merchants, requests, .. } = &self.around;
        let now_us = clock::mono_us();
        let caller = load.caller(|| merchant_of(request.kind, request.body), 0, now_us);
        let admitted = requests.deliver(&delivery, request.body, |shard, mch_id| {
            // This site knows every committed merchant. If the other site knows other keys,
            // gateways or addresses, its check does not count.
            let authority = merchants.authority(mch_id);
            if load.draining.get()
                || !merchants.judges(shard)
                || authority != Some(request.authority)
            {
                return Err(Code::NotLeader);
            }
            // This site does not know how many requests the gateway has unanswered.
            let congested =
                load.is_full(&caller, now_us) || load.is_congested(shard, usize::MAX, &caller);
            let room = !congested && !load.reaches((site.taken.get(), ASKED_MAX), &caller, now_us);
            if room { Ok(()) } else { Err(Code::Overloaded) }
        });
        match admitted {
            Ok(()) => {
                site.taken.set(site.taken.get() + 1);
                load.taken(&caller);
            }
            Err(code) => {
                let retry_ms = if code.retryable() { load.retry_after_ms() } else { 0 };
                self.answer(site, &Reply::rejection(waiter, code, retry_ms));
            }
        }
    }

    /// A connection of another site ended, or a newer one replaced it.
    pub(super) fn closed(&self, from: u8, link: u32) {
        let Some(site) = self.site(from) else { return };
        if site.link.get() != link || !site.linked.replace(false) {
            return;
        }
        let taken = site.taken.take();
        self.around.load.done(taken);
        // The other site would ignore these answers.
        site.answers.take();
        let connection = u64::from(link) << 32 | SITE_BIT | u64::from(from);
        self.around.inbox.push_for_all(Item::Input(Input::ConnectionClosed { connection }));
    }
}
