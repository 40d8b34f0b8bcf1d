//! One frame of a gateway: decoded, authorised, and turned into an engine
//! input or into an answer.
//!
//! Allocates nothing per message: the canonical form is built in one reused
//! buffer, contents are copied once into the batch that goes to the worker.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use protocol::code::Code;
use protocol::frame::Header;
use protocol::id::MchId;
use protocol::message::{
    Ack, Auth, Capture, DecodeError, DeliveryAttempt, DeliveryCause, DomainToken, ErrorFrame,
    LongPoll, OAuthCode, OrderRef, OrderRequest, Parts, Pay, Ping, QueryRefund, Refund, Share,
    Stalled, Subscribe, kind,
};

use crate::clock;
use crate::cluster::forward::{Incoming, Placed};
use crate::engine::Input;
use crate::engine::Now;
use crate::engine::input::Waiter;
use crate::engine::output::Reply;
use crate::gateway::prehash::Prehashed;
use crate::gateway::stream::{Stream, stamp_stream};
use crate::gateway::{Connection, Front};
use crate::merchants::directory::{Peer, Signed};
use crate::metrics::Op;
use crate::queues::digests::PayDigests;
use crate::queues::exchange::Item;
use crate::queues::overload::Caller;
use crate::queues::requests::{Delivery, belongs, merchant_of};

thread_local! {
    static CANONICAL: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct Context<'a> {
    front: &'a Rc<Front>,
    connection: &'a Rc<Connection>,
    stream: &'a Rc<Stream>,
    waiter: Waiter,
    /// The time since the frame was read.
    waited_us: u64,
    caller: Caller,
    /// By the host's clock.
    now: Now,
}

/// Why a request is not taken.
struct Refusal {
    code: Code,
    /// The site to ask instead; 0: none is known.
    leader: u8,
    /// The field at fault.
    field: Option<&'static str>,
}

impl From<Code> for Refusal {
    fn from(code: Code) -> Self {
        Self { code, leader: 0, field: None }
    }
}

impl From<DecodeError> for Refusal {
    fn from(error: DecodeError) -> Self {
        Self { field: Some(error.field()), ..error.code().into() }
    }
}

/// The result of authorising a request.
struct Authorised<'a> {
    mch_id: &'a MchId,
    /// The result of [`Directory::authorise`](crate::merchants::directory::Directory::authorise).
    authority: u64,
    /// A second signature was verified.
    second: bool,
}

/// Handles one frame. Returns whether an answer was put into the stream's buffer. Frames of a
/// connection that is gone are ignored, because its close has already been announced.
pub fn frame(
    front: &Rc<Front>,
    connection: &Rc<Connection>,
    stream: &Rc<Stream>,
    header: Header,
    body: &[u8],
    prehashed: Option<&Prehashed<'_>>,
    now: Now,
) -> bool {
    if connection.gone.get() {
        return false;
    }
    let waited_us = stream.waited_us(now.mono_us);
    let waiter = Waiter {
        connection: connection.id,
        stream: stamp_stream(stream.slot, now.mono_us - waited_us),
        kind: header.kind,
        correlation: header.correlation,
    };
    let mut context =
        Context { front, connection, stream, waiter, waited_us, caller: Caller::default(), now };
    if let Some(op) = Op::from_kind(header.kind) {
        front.metrics.requests.of(op).add(1);
    }
    match header.kind {
        kind::PAY
        | kind::AUTHORISE
        | kind::LINK
        | kind::OAUTH
        | kind::DOMAIN_TOKEN
        | kind::CAPTURE
        | kind::QUERY
        | kind::REFUND
        | kind::QUERY_REFUND
        | kind::SHARE
        | kind::QUERY_SHARE
        | kind::CLOSE
        | kind::REVERSE => match context.request(body, prehashed) {
            Ok(()) => false,
            Err(refusal) => context.refuse(&refusal),
        },
        kind::PING => context.ping(body),
        kind::SUBSCRIBE_WEBHOOKS if !connection.peer.is_front => {
            context.error(Code::GatewayNotAllowed, "the gateway lacks front = true")
        }
        kind::SUBSCRIBE | kind::SUBSCRIBE_WEBHOOKS => context.subscribe(body),
        kind::ACK => context.ack(body),
        _ => context.error(Code::UnknownKind, "no such message kind"),
    }
}

impl Context<'_> {
    fn request(&mut self, body: &[u8], prehashed: Option<&Prehashed<'_>>) -> Result<(), Refusal> {
        if self.front.load.draining.get() && !kind::is_query(self.waiter.kind) {
            return Err(Code::Draining.into());
        }
        if self.connection.in_flight.get() >= self.front.config.gateway.in_flight_max {
            return Err(Code::TooManyInFlight.into());
        }
        let (load, now_us) = (&self.front.load, self.now.mono_us);
        self.caller = load.caller(|| merchant_of(self.waiter.kind, body), self.waited_us, now_us);
        let own = (self.connection.of_gateway.get(), self.connection.of_gateway_max);
        if load.reaches(own, &self.caller, now_us)
            || load.is_overloaded(&self.caller, self.waited_us, now_us)
        {
            return Err(Code::Overloaded.into());
        }
        match self.waiter.kind {
            kind::PAY | kind::AUTHORISE | kind::LINK => self.pay(body, prehashed),
            kind::OAUTH | kind::DOMAIN_TOKEN => self.service_account(body),
            kind::CAPTURE => self.capture(body),
            kind::REFUND => self.refund(body),
            kind::SHARE => self.share(body),
            kind::QUERY_REFUND | kind::QUERY_SHARE => self.query_refund(body),
            _ => self.order(body),
        }
    }

    fn pay(&self, body: &[u8], prehashed: Option<&Prehashed<'_>>) -> Result<(), Refusal> {
        let (pay, parts) = Pay::decode_with_parts(body)?;
        let shard = self.shard(&pay.mch_id)?;
        let (authority, second) = CANONICAL.with_borrow_mut(|canonical| {
            let signed = match prehashed.and_then(|it| it.signed) {
                Some(signed) => signed,
                None => {
                    canonical.clear();
                    self.front.merchants.directory.borrow().warm(&pay.mch_id);
                    pay.canonical_as(self.waiter.kind, canonical);
                    Signed::from(&*canonical)
                }
            };
            let authority = self.authorise(&pay.mch_id, &pay.auth, parts, signed)?;
            if pay.second.key_id == 0 {
                return Ok((authority, false));
            }
            let directory = self.front.merchants.directory.borrow();
            let judged = directory.second(&pay.mch_id, &pay.auth, &pay.second, signed.canonical);
            judged.map(|()| (authority, true)).map_err(|code| self.verdict(&pay.mch_id, code))
        })?;
        let by = Authorised { mch_id: &pay.mch_id, authority, second };
        if let Some(to) = self.place(shard, &by, pay.wait_ms, body)? {
            self.front.clocks.expires(pay.time_expire_ms, self.now.wall_us / 1000);
            let digests = prehashed.map_or_else(|| PayDigests::of(&pay), |it| it.digests);
            self.front.requests.pay(shard, (&pay, parts), digests, &to);
        }
        self.taken();
        Ok(())
    }

    fn order(&self, body: &[u8]) -> Result<(), Refusal> {
        let (request, parts) = OrderRequest::decode_with_parts(body)?;
        let shard = self.shard_of_order(&request.mch_id, &request.order)?;
        let authority = self.authorise_with(&request.mch_id, &request.auth, parts, |out| {
            request.canonical(self.waiter.kind, out);
        })?;
        let by = Authorised { mch_id: &request.mch_id, authority, second: false };
        if let Some(to) =
            self.place(shard, &by, self.hold_ms(parts).unwrap_or(request.wait_ms), body)?
        {
            self.front.requests.order(shard, (&request, parts), &to);
        }
        self.taken();
        Ok(())
    }

    fn capture(&self, body: &[u8]) -> Result<(), Refusal> {
        let (capture, parts) = Capture::decode_with_parts(body)?;
        let shard = self.shard_of_order(&capture.mch_id, &capture.order)?;
        let authority = self
            .authorise_with(&capture.mch_id, &capture.auth, parts, |out| capture.canonical(out))?;
        let by = Authorised { mch_id: &capture.mch_id, authority, second: false };
        if let Some(to) = self.place(shard, &by, capture.wait_ms, body)? {
            self.front.requests.capture(shard, &capture, &to);
        }
        self.taken();
        Ok(())
    }

    fn refund(&self, body: &[u8]) -> Result<(), Refusal> {
        let (refund, parts) = Refund::decode_with_parts(body)?;
        let shard = self.shard_of_order(&refund.mch_id, &refund.order)?;
        let authority =
            self.authorise_with(&refund.mch_id, &refund.auth, parts, |out| refund.canonical(out))?;
        let by = Authorised { mch_id: &refund.mch_id, authority, second: false };
        if let Some(to) = self.place(shard, &by, refund.wait_ms, body)? {
            self.front.requests.refund(shard, &refund, &to);
        }
        self.taken();
        Ok(())
    }

    fn share(&self, body: &[u8]) -> Result<(), Refusal> {
        let (share, parts) = Share::decode_with_parts(body)?;
        let shard = self.shard_of_order(&share.mch_id, &share.order)?;
        let authority =
            self.authorise_with(&share.mch_id, &share.auth, parts, |out| share.canonical(out))?;
        let by = Authorised { mch_id: &share.mch_id, authority, second: false };
        if let Some(to) = self.place(shard, &by, share.wait_ms, body)? {
            self.front.requests.share(shard, &share, &to);
        }
        self.taken();
        Ok(())
    }

    fn query_refund(&self, body: &[u8]) -> Result<(), Refusal> {
        let (query, parts) = QueryRefund::decode_with_parts(body)?;
        let shard = self.shard_of_order(&query.mch_id, &query.order)?;
        let authority =
            self.authorise_with(&query.mch_id, &query.auth, parts, |out| match self.waiter.kind {
                kind::QUERY_SHARE => query.canonical_for_share(out),
                _ => query.canonical(out),
            })?;
        let by = Authorised { mch_id: &query.mch_id, authority, second: false };
        if let Some(to) = self.place(shard, &by, self.hold_ms(parts).unwrap_or(0), body)? {
            self.front.requests.query_refund(shard, (&query, parts), &to);
        }
        self.taken();
        Ok(())
    }

    #[cold]
    fn service_account(&self, body: &[u8]) -> Result<(), Refusal> {
        if !self.connection.peer.is_front {
            return Err(Code::GatewayNotAllowed.into());
        }
        self.front.cluster_view.level().check_service_accounts().map_err(|_| Code::NoRoute)?;
        let accounts = &self.front.service_accounts;
        let exchange = match self.waiter.kind {
            kind::OAUTH => Some(accounts.admit(&OAuthCode::decode(body)?)?),
            _ if accounts.has_domain_token(&DomainToken::decode(body)?) => None,
            _ => return Err(Code::OrderNotFound.into()),
        };
        self.taken();
        let (connections, waiter) = (Rc::clone(&self.front.connections), self.waiter);
        tokio::task::spawn_local(async move {
            let parts = if let Some(it) = exchange { it.run().await } else { Vec::new() };
            connections.answer(&Reply::rejection(waiter, Code::Ok, 0), &parts, clock::mono_us());
            connections.wake_streams();
        });
        Ok(())
    }

    /// The wait of a long poll. Forwarding shortens it to a payment's, so that only its leader holds
    /// it for long.
    fn hold_ms(&self, parts: Parts<'_>) -> Option<u32> {
        let poll = LongPoll::of(parts).filter(|_| kind::is_query(self.waiter.kind))?;
        // A connection that is full of long polls would carry no payment until they end.
        let limit = self.front.config.gateway.in_flight_max;
        let has_room = self.connection.in_flight.get() < limit - limit.div_ceil(8);
        let may_hold = has_room && self.front.load.may_hold(self.connection.of_gateway.get());
        Some(if may_hold { poll.hold_ms.max(1) } else { 1 })
    }

    /// Decides where the request runs. `None`: not on this site's worker, at least not now. With a
    /// single site it always runs here.
    fn place(
        &self,
        shard: u16,
        by: &Authorised<'_>,
        wait_ms: u32,
        body: &[u8],
    ) -> Result<Option<Delivery>, Code> {
        let (waiter, gateway) = (self.waiter, self.connection.gateway);
        let &Authorised { mch_id: &mch_id, authority, second } = by;
        let here = |waiter| Delivery {
            waiter,
            gateway,
            wait_us: u64::from(wait_ms) * 1000,
            second,
            term: 0,
        };
        let Some(forward) = &self.front.forward else { return Ok(Some(here(waiter))) };
        let incoming = Incoming { waiter, mch_id, authority, gateway, shard, second };
        Ok(match forward.take(incoming, &self.caller, wait_ms, body)? {
            Placed::Here(waiter) => Some(here(waiter)),
            Placed::Elsewhere => None,
        })
    }

    fn ping(&self, body: &[u8]) -> bool {
        match Ping::decode(body) {
            Ok(ping) => {
                if let Some(attempt) = DeliveryAttempt::of_ping(body) {
                    self.webhook_attempt(attempt, DeliveryCause::of_ping(body));
                }
                if let Some(report) = Stalled::of_ping(body) {
                    self.front.metrics.stalls.hear(&report, Instant::now());
                }
                let out = &mut self.stream.buffer.borrow_mut();
                ping.pong(self.now.wall_us / 1000).encode_frame(self.waiter.correlation, out);
                true
            }
            Err(error) => self.error(error.code(), "ping"),
        }
    }

    /// Only a subscribed stream may report, because only those get backpressure.
    fn webhook_attempt(&self, attempt: DeliveryAttempt, cause: Option<DeliveryCause>) {
        let shard = self.front.config.cell.event_shard(attempt.event_id);
        if self.connection.peer.is_front
            && self.stream.subscribed.get()
            && usize::from(shard) < self.front.cluster_view.shards()
        {
            self.front.inbox.push(shard, Item::Input(Input::WebhookAttempt(attempt, cause)));
        }
    }

    fn subscribe(&self, body: &[u8]) -> bool {
        if let Err(error) = Subscribe::decode(body) {
            return self.error(error.code(), "subscribe");
        }
        if self.stream.closed.get() {
            // The stream could not deliver any events.
            return false;
        }
        if self.front.inbox.is_full() {
            return self.error(Code::Overloaded, "subscribe");
        }
        self.stream.subscribed.set(true);
        let waiter = Waiter { stream: self.stream.name, ..self.waiter };
        let gateway = self.connection.gateway;
        self.front.inbox.push_for_all(Item::Input(match waiter.kind {
            kind::SUBSCRIBE_WEBHOOKS => Input::SubscribeWebhooks { waiter, gateway },
            _ => Input::Subscribe { waiter, gateway },
        }));
        if self.stream.paused.get() {
            self.front.inbox.push_for_all(Item::Input(Input::PauseEvents {
                connection: waiter.connection,
                stream: waiter.stream,
                paused: true,
            }));
        }
        let out = &mut self.stream.buffer.borrow_mut();
        let start = protocol::frame::begin(out, waiter.kind | kind::REPLY, waiter.correlation);
        out.extend_from_slice(&Code::Ok.wire().to_le_bytes());
        protocol::frame::end(out, start);
        true
    }

    fn ack(&self, body: &[u8]) -> bool {
        let waiter = Waiter { stream: self.stream.name, ..self.waiter };
        match Ack::decode(body) {
            Ok(ack) => {
                // An event's id leads with its payment's transaction shard.
                let shard = self.front.config.cell.event_shard(ack.event_id);
                // Only a subscribed stream can acknowledge an event. The engine makes the final
                // check.
                if self.stream.subscribed.get()
                    && usize::from(shard) < self.front.cluster_view.shards()
                {
                    self.front.inbox.push(
                        shard,
                        Item::Input(Input::EventAck { event_id: ack.event_id, waiter }),
                    );
                    let lag =
                        self.stream.lag.borrow_mut().acknowledged(ack.event_id, self.now.mono_us);
                    if let Some(lag_us) = lag {
                        self.front
                            .inbox
                            .push_for_all(Item::Input(Input::EventLag { waiter, lag_us }));
                    }
                }
                false
            }
            Err(error) => self.error(error.code(), "ack"),
        }
    }

    fn authorise_with(
        &self,
        mch_id: &MchId,
        auth: &Auth<'_>,
        parts: Parts<'_>,
        canonical_form: impl FnOnce(&mut Vec<u8>),
    ) -> Result<u64, Refusal> {
        CANONICAL.with_borrow_mut(|canonical| {
            canonical.clear();
            self.front.merchants.directory.borrow().warm(mch_id);
            canonical_form(canonical);
            self.authorise(mch_id, auth, parts, Signed::from(&*canonical))
        })
    }

    fn authorise(
        &self,
        mch_id: &MchId,
        auth: &Auth<'_>,
        parts: Parts<'_>,
        signed: Signed<'_>,
    ) -> Result<u64, Refusal> {
        let directory = self.front.merchants.directory.borrow();
        let (connection, now_ms) = (self.connection, self.now.wall_us / 1000);
        // A named caller stands in for both ends of the connection's way.
        let caller = connection.peer.caller(parts);
        let peer = Peer { address: caller.unwrap_or(connection.peer.address), ..connection.peer };
        let newest = || caller.unwrap_or_else(|| connection.newest_address());
        let judged = match peer.speaks_for_payer(self.waiter.kind, parts)? {
            true => directory.authorise_payer(mch_id, &peer),
            false => directory.authorise(mch_id, &peer, newest, auth, now_ms, signed),
        };
        judged.map_err(|code| match code {
            Code::Draining => {
                connection.go_away();
                code.into()
            }
            Code::StaleTimestamp => {
                self.front.clocks.refused_stale(auth.timestamp_ms, now_ms);
                self.verdict(mch_id, code)
            }
            code => self.verdict(mch_id, code),
        })
    }

    /// Turns the directory's refusal into an answer. Only the leader of the merchant's shard
    /// refuses for good. Another site, especially one that was away or has just joined, may not yet
    /// know the merchant or its newest keys, gateways and addresses.
    fn verdict(&self, mch_id: &MchId, code: Code) -> Refusal {
        let shard = self.front.requests.shard(mch_id);
        // A wrong timestamp is wrong at every site.
        if code == Code::StaleTimestamp || self.front.merchants.judges(shard) {
            return code.into();
        }
        let cluster_view = &self.front.cluster_view;
        let leader = Some(cluster_view.leader(shard))
            .filter(|leader| *leader != cluster_view.site())
            .unwrap_or(0);
        Refusal { leader, ..Code::NotLeader.into() }
    }

    /// The merchant's shard, unless it is congested: then the request is shed
    /// before any signature is computed.
    fn shard(&self, mch_id: &MchId) -> Result<u16, Code> {
        let shard = self.front.requests.shard(mch_id);
        let own = self.connection.of_gateway.get();
        if self.front.load.is_congested(shard, own, &self.caller) {
            Err(Code::Overloaded)
        } else {
            Ok(shard)
        }
    }

    fn shard_of_order(&self, mch_id: &MchId, order: &OrderRef) -> Result<u16, Code> {
        let shard = self.shard(mch_id)?;
        belongs(order, shard)?;
        Ok(shard)
    }

    fn taken(&self) {
        self.stream.pending.set(self.stream.pending.get() + 1);
        self.connection.in_flight.set(self.connection.in_flight.get() + 1);
        self.connection.of_gateway.set(self.connection.of_gateway.get() + 1);
        self.connection.taken.update(|taken| taken + 1);
        self.front.load.taken(&self.caller);
    }

    fn refuse(&self, refusal: &Refusal) -> bool {
        let retry_ms = if refusal.code.retryable() { self.front.load.retry_after_ms() } else { 0 };
        self.front.metrics.refusals.of(refusal.code).add(1);
        let mut reply = Reply::rejection(self.waiter, refusal.code, retry_ms);
        reply.body.set_leader_hint(refusal.leader);
        reply.body.field_at_fault = refusal.field;
        let out = &mut self.stream.buffer.borrow_mut();
        crate::gateway::encode_reply(&reply, &[], out);
        true
    }

    fn error(&self, code: Code, detail: &str) -> bool {
        self.front.metrics.refusals.of(code).add(1);
        let retry_after_ms = if code.retryable() { self.front.load.retry_after_ms() } else { 0 };
        let frame = ErrorFrame { code, retry_after_ms, detail: detail.as_bytes() };
        frame.encode_frame(self.waiter.correlation, &mut self.stream.buffer.borrow_mut());
        true
    }
}
