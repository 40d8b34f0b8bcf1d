//! Decodes and authorises one frame of a gateway, and turns it into engine input or a response.
//!
//! Allocates nothing per message: the canonical form is built in one reused
//! buffer, contents are copied once into the batch that goes to the worker.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use protocol::code::Code;
use protocol::frame::{self, Header};
use protocol::id::MchId;
use protocol::message::{
    Ack, Auth, Capture, DecodeError, DeliveryAttempt, DeliveryCause, Detail, DomainToken,
    ErrorFrame, LongPoll, OAuthCode, OrderRef, OrderRequest, Parts, Pay, Ping, QueryRefund, Refund,
    Share, Stalled, Subscribe, kind,
};

use crate::clock;
use crate::cluster::forward::{Dispatch, Incoming};
use crate::engine::Input;
use crate::engine::Now;
use crate::engine::input::Waiter;
use crate::engine::output::Reply;
use crate::gateway::prehash::Prehashed;
use crate::gateway::stream::{Stream, stamp_stream};
use crate::gateway::{Connection, GatewayServer};
use crate::merchants::directory::{Peer, Signed};
use crate::metrics::Op;
use crate::queues::digests::PayDigests;
use crate::queues::exchange::Item;
use crate::queues::overload::Caller;
use crate::queues::requests::{RequestContext, check_shard, merchant_of};

thread_local! {
    static CANONICAL: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct Context<'a> {
    server: &'a Rc<GatewayServer>,
    connection: &'a Rc<Connection>,
    stream: &'a Rc<Stream>,
    waiter: Waiter,
    /// The time since the frame was read.
    waited_us: u64,
    caller: Caller,
    /// The current time by the host's clock.
    now: Now,
}

/// Why a request is rejected.
struct Rejection {
    code: Code,
    /// The site to try instead, or 0 if none is known.
    leader: u8,
    /// The field at fault.
    field: Option<&'static str>,
    /// The cause, in English.
    detail: Option<&'static str>,
}

impl Rejection {
    /// Adds a cause if the code is `UNKNOWN_KEY`.
    fn explain_key(self, cause: &'static str) -> Self {
        Self { detail: (self.code == Code::UnknownKey).then_some(cause), ..self }
    }
}

/// Why the credential got `UNKNOWN_KEY`. The text depends only on the request, because its sender
/// is not authenticated and must not learn which credentials the merchant has.
fn unknown_key_cause(auth: &Auth<'_>) -> &'static str {
    match (auth.key_id, auth.signature) {
        (0, []) => {
            "the request is unsigned, but this gateway must sign: use the merchant's signing key, \
             which an operator adds with `payswitch admin merchant put`"
        }
        (0, _) => "the API token is not valid for this merchant",
        _ => {
            "the merchant has no signing key with this ID; an operator adds one with `payswitch \
             admin merchant put`"
        }
    }
}

const UNKNOWN_SECOND_KEY: &str =
    "the second signature needs another of the merchant's signing keys, and no API token";

impl From<Code> for Rejection {
    fn from(code: Code) -> Self {
        Self { code, leader: 0, field: None, detail: None }
    }
}

impl From<DecodeError> for Rejection {
    fn from(error: DecodeError) -> Self {
        Self { field: Some(error.field()), ..error.code().into() }
    }
}

/// The result of authorising a request.
struct Authorised<'a> {
    mch_id: &'a MchId,
    /// The result of [`Directory::authorise`](crate::merchants::directory::Directory::authorise).
    auth_hash: u64,
    /// Whether a second signature was verified.
    second_signed: bool,
}

/// Handles one frame. Returns whether a response was put into the stream's buffer. Frames of a
/// connection that is gone are ignored, because its close has already been announced.
pub fn handle_frame(
    server: &Rc<GatewayServer>,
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
        Context { server, connection, stream, waiter, waited_us, caller: Caller::default(), now };
    if let Some(op) = Op::from_kind(header.kind) {
        server.metrics.requests.of(op).add(1);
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
            Err(rejection) => context.reject(&rejection),
        },
        kind::PING => context.ping(body),
        kind::SUBSCRIBE_WEBHOOKS if !connection.peer.is_api_server => {
            context.error(Code::GatewayNotAllowed, "the gateway lacks front = true")
        }
        kind::SUBSCRIBE | kind::SUBSCRIBE_WEBHOOKS => context.subscribe(body),
        kind::ACK => context.ack(body),
        _ => context.error(Code::UnknownKind, "no such message kind"),
    }
}

impl Context<'_> {
    fn request(&mut self, body: &[u8], prehashed: Option<&Prehashed<'_>>) -> Result<(), Rejection> {
        if self.server.load.draining.get() && !kind::is_query(self.waiter.kind) {
            return Err(Code::Draining.into());
        }
        if self.connection.in_flight.get() >= self.server.config.gateway.in_flight_max {
            return Err(Code::TooManyInFlight.into());
        }
        let (load, now_us) = (&self.server.load, self.now.mono_us);
        self.caller = load.caller(|| merchant_of(self.waiter.kind, body), self.waited_us, now_us);
        let own = (self.connection.gateway_load.get(), self.connection.gateway_load_max);
        if load.at_limit(own, &self.caller, now_us)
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

    fn pay(&self, body: &[u8], prehashed: Option<&Prehashed<'_>>) -> Result<(), Rejection> {
        let (pay, parts) = Pay::decode_with_parts(body)?;
        let shard = self.shard(&pay.mch_id)?;
        let (auth_hash, second_signed) = CANONICAL.with_borrow_mut(|canonical| {
            let signed = match prehashed.and_then(|it| it.signed) {
                Some(signed) => signed,
                None => {
                    canonical.clear();
                    self.server.merchants.directory.borrow().prefetch(&pay.mch_id);
                    pay.canonical_as(self.waiter.kind, canonical);
                    Signed::from(&*canonical)
                }
            };
            let auth_hash = self.authorise(&pay.mch_id, &pay.auth, parts, signed)?;
            if pay.second.key_id == 0 {
                return Ok((auth_hash, false));
            }
            let directory = self.server.merchants.directory.borrow();
            directory
                .verify_second(&pay.mch_id, &pay.auth, &pay.second, signed.canonical)
                .map(|()| (auth_hash, true))
                .map_err(|code| {
                    self.to_rejection(&pay.mch_id, code).explain_key(UNKNOWN_SECOND_KEY)
                })
        })?;
        let by = Authorised { mch_id: &pay.mch_id, auth_hash, second_signed };
        if let Some(to) = self.dispatch(shard, &by, pay.wait_ms, body)? {
            self.server.clocks.record_expiry(pay.time_expire_ms, self.now.wall_us / 1000);
            let digests = prehashed.map_or_else(|| PayDigests::of(&pay), |it| it.digests);
            self.server.requests.pay(shard, &pay, parts, digests, &to);
        }
        self.count_accepted();
        Ok(())
    }

    fn order(&self, body: &[u8]) -> Result<(), Rejection> {
        let (request, parts) = OrderRequest::decode_with_parts(body)?;
        let shard = self.shard_of_order(&request.mch_id, &request.order)?;
        let auth_hash = self.authorise_with(&request.mch_id, &request.auth, parts, |out| {
            request.canonical(self.waiter.kind, out);
        })?;
        let by = Authorised { mch_id: &request.mch_id, auth_hash, second_signed: false };
        if let Some(to) =
            self.dispatch(shard, &by, self.hold_ms(parts).unwrap_or(request.wait_ms), body)?
        {
            self.server.requests.order(shard, &request, parts, &to);
        }
        self.count_accepted();
        Ok(())
    }

    fn capture(&self, body: &[u8]) -> Result<(), Rejection> {
        let (capture, parts) = Capture::decode_with_parts(body)?;
        let shard = self.shard_of_order(&capture.mch_id, &capture.order)?;
        let auth_hash = self
            .authorise_with(&capture.mch_id, &capture.auth, parts, |out| capture.canonical(out))?;
        let by = Authorised { mch_id: &capture.mch_id, auth_hash, second_signed: false };
        if let Some(to) = self.dispatch(shard, &by, capture.wait_ms, body)? {
            self.server.requests.capture(shard, &capture, &to);
        }
        self.count_accepted();
        Ok(())
    }

    fn refund(&self, body: &[u8]) -> Result<(), Rejection> {
        let (refund, parts) = Refund::decode_with_parts(body)?;
        let shard = self.shard_of_order(&refund.mch_id, &refund.order)?;
        let auth_hash =
            self.authorise_with(&refund.mch_id, &refund.auth, parts, |out| refund.canonical(out))?;
        let by = Authorised { mch_id: &refund.mch_id, auth_hash, second_signed: false };
        if let Some(to) = self.dispatch(shard, &by, refund.wait_ms, body)? {
            self.server.requests.refund(shard, &refund, &to);
        }
        self.count_accepted();
        Ok(())
    }

    fn share(&self, body: &[u8]) -> Result<(), Rejection> {
        let (share, parts) = Share::decode_with_parts(body)?;
        let shard = self.shard_of_order(&share.mch_id, &share.order)?;
        let auth_hash =
            self.authorise_with(&share.mch_id, &share.auth, parts, |out| share.canonical(out))?;
        let by = Authorised { mch_id: &share.mch_id, auth_hash, second_signed: false };
        if let Some(to) = self.dispatch(shard, &by, share.wait_ms, body)? {
            self.server.requests.share(shard, &share, &to);
        }
        self.count_accepted();
        Ok(())
    }

    fn query_refund(&self, body: &[u8]) -> Result<(), Rejection> {
        let (query, parts) = QueryRefund::decode_with_parts(body)?;
        let shard = self.shard_of_order(&query.mch_id, &query.order)?;
        let auth_hash =
            self.authorise_with(&query.mch_id, &query.auth, parts, |out| match self.waiter.kind {
                kind::QUERY_SHARE => query.canonical_for_share(out),
                _ => query.canonical(out),
            })?;
        let by = Authorised { mch_id: &query.mch_id, auth_hash, second_signed: false };
        if let Some(to) = self.dispatch(shard, &by, self.hold_ms(parts).unwrap_or(0), body)? {
            self.server.requests.query_refund(shard, &query, parts, &to);
        }
        self.count_accepted();
        Ok(())
    }

    #[cold]
    fn service_account(&self, body: &[u8]) -> Result<(), Rejection> {
        if !self.connection.peer.is_api_server {
            return Err(Code::GatewayNotAllowed.into());
        }
        let accounts = &self.server.service_accounts;
        let exchange = match self.waiter.kind {
            kind::OAUTH => Some(accounts.admit(&OAuthCode::decode(body)?)?),
            _ if accounts.has_domain_token(&DomainToken::decode(body)?) => None,
            _ => return Err(Code::OrderNotFound.into()),
        };
        self.count_accepted();
        let (connections, waiter) = (Rc::clone(&self.server.connections), self.waiter);
        tokio::task::spawn_local(async move {
            let parts = if let Some(it) = exchange { it.run().await } else { Vec::new() };
            connections.respond(&Reply::rejection(waiter, Code::Ok, 0), &parts, clock::mono_us());
            connections.wake_streams();
        });
        Ok(())
    }

    /// Returns how long to hold a long poll. If it is forwarded, the forwarder caps this at a
    /// payment's wait, so only a poll sent directly to the leader is held for long.
    fn hold_ms(&self, parts: Parts<'_>) -> Option<u32> {
        let poll = LongPoll::of(parts).filter(|_| kind::is_query(self.waiter.kind))?;
        // A connection that is full of long polls would carry no payment until they end.
        let limit = self.server.config.gateway.in_flight_max;
        let has_space = self.connection.in_flight.get() < limit - limit.div_ceil(8);
        let may_hold = has_space && self.server.load.may_hold(self.connection.gateway_load.get());
        Some(if may_hold { poll.hold_ms.max(1) } else { 1 })
    }

    /// Decides where the request runs. Returns `None` if it was forwarded or waits for a leader,
    /// which never happens with a single site.
    fn dispatch(
        &self,
        shard: u16,
        by: &Authorised<'_>,
        wait_ms: u32,
        body: &[u8],
    ) -> Result<Option<RequestContext>, Code> {
        let (waiter, gateway) = (self.waiter, self.connection.gateway);
        let &Authorised { mch_id: &mch_id, auth_hash, second_signed } = by;
        let here = |waiter| RequestContext {
            waiter,
            gateway,
            wait_us: u64::from(wait_ms) * 1000,
            second_signed,
            term: 0,
        };
        let Some(forward) = &self.server.forward else { return Ok(Some(here(waiter))) };
        let incoming = Incoming { waiter, mch_id, auth_hash, gateway, shard, second_signed };
        Ok(match forward.submit(incoming, &self.caller, wait_ms, body)? {
            Dispatch::Local(waiter) => Some(here(waiter)),
            Dispatch::Elsewhere => None,
        })
    }

    fn ping(&self, body: &[u8]) -> bool {
        match Ping::decode(body) {
            Ok(ping) => {
                if let Some(attempt) = DeliveryAttempt::of_ping(body) {
                    self.webhook_attempt(attempt, DeliveryCause::of_ping(body));
                }
                if let Some(own) = self.connection.announced.borrow_mut().read_ping(body) {
                    self.server.announce_file_webhooks(self.connection.gateway, own);
                }
                if let Some(report) = Stalled::of_ping(body) {
                    self.server.metrics.stalls.record(&report, Instant::now());
                }
                let out = &mut self.stream.buffer.borrow_mut();
                ping.pong(self.now.wall_us / 1000).encode_frame(self.waiter.correlation, out);
                true
            }
            Err(error) => self.error(error.code(), "ping"),
        }
    }

    /// Passes a delivery report to the engine, but only from a subscribed stream, because other
    /// streams have no backpressure.
    fn webhook_attempt(&self, attempt: DeliveryAttempt, cause: Option<DeliveryCause>) {
        let shard = self.server.config.cell.event_shard(attempt.event_id);
        if self.connection.peer.is_api_server
            && self.stream.subscribed.get()
            && usize::from(shard) < self.server.cluster_view.shards()
        {
            self.server.inbox.push(shard, Item::Input(Input::WebhookAttempt(attempt, cause)));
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
        if self.server.inbox.is_full() {
            return self.error(Code::Overloaded, "subscribe");
        }
        self.stream.subscribed.set(true);
        let waiter = Waiter { stream: self.stream.id, ..self.waiter };
        let gateway = self.connection.gateway;
        self.server.inbox.push_for_all(Item::Input(match waiter.kind {
            kind::SUBSCRIBE_WEBHOOKS => Input::SubscribeWebhooks { waiter, gateway },
            _ => Input::Subscribe { waiter, gateway },
        }));
        if self.stream.paused.get() {
            self.server.inbox.push_for_all(Item::Input(Input::PauseEvents {
                connection: waiter.connection,
                stream: waiter.stream,
                paused: true,
            }));
        }
        let out = &mut self.stream.buffer.borrow_mut();
        let start = frame::begin(out, waiter.kind | kind::REPLY, waiter.correlation);
        out.extend_from_slice(&Code::Ok.wire().to_le_bytes());
        frame::end(out, start);
        true
    }

    fn ack(&self, body: &[u8]) -> bool {
        let waiter = Waiter { stream: self.stream.id, ..self.waiter };
        match Ack::decode(body) {
            Ok(ack) => {
                // An event's ID begins with its payment's shard.
                let shard = self.server.config.cell.event_shard(ack.event_id);
                // Only a subscribed stream can acknowledge an event. The engine makes the final
                // check.
                if self.stream.subscribed.get()
                    && usize::from(shard) < self.server.cluster_view.shards()
                {
                    self.server.inbox.push(
                        shard,
                        Item::Input(Input::EventAck { event_id: ack.event_id, waiter }),
                    );
                    let lag = self
                        .stream
                        .lag
                        .borrow_mut()
                        .on_acknowledged(ack.event_id, self.now.mono_us);
                    if let Some(lag_us) = lag {
                        self.server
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
    ) -> Result<u64, Rejection> {
        CANONICAL.with_borrow_mut(|canonical| {
            canonical.clear();
            self.server.merchants.directory.borrow().prefetch(mch_id);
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
    ) -> Result<u64, Rejection> {
        let directory = self.server.merchants.directory.borrow();
        let (connection, now_ms) = (self.connection, self.now.wall_us / 1000);
        // A reported client address replaces the connection's first and latest address.
        let caller = connection.peer.caller(parts);
        let peer = Peer { address: caller.unwrap_or(connection.peer.address), ..connection.peer };
        let newest = || caller.unwrap_or_else(|| connection.newest_address());
        let result = match peer.acts_for_payer(self.waiter.kind, parts)? {
            true => directory.authorise_payer(mch_id, &peer),
            false => directory.authorise(mch_id, &peer, newest, auth, now_ms, signed),
        };
        result.map_err(|code| match code {
            Code::Draining => {
                connection.start_drain();
                code.into()
            }
            Code::StaleTimestamp => {
                self.server.clocks.record_stale(auth.timestamp_ms, now_ms);
                self.to_rejection(mch_id, code)
            }
            code => self.to_rejection(mch_id, code).explain_key(unknown_key_cause(auth)),
        })
    }

    /// Turns the directory's error into a rejection. Only the leader of the merchant's shard
    /// rejects definitively. Another site, especially one that was unreachable or has just joined,
    /// may not yet know the merchant or its newest keys, gateways and addresses.
    fn to_rejection(&self, mch_id: &MchId, code: Code) -> Rejection {
        let shard = self.server.requests.shard(mch_id);
        // A wrong timestamp is wrong at every site.
        if code == Code::StaleTimestamp || self.server.merchants.is_authoritative(shard) {
            return code.into();
        }
        let cluster_view = &self.server.cluster_view;
        let leader = Some(cluster_view.leader(shard))
            .filter(|leader| *leader != cluster_view.site())
            .unwrap_or(0);
        Rejection { leader, ..Code::NotLeader.into() }
    }

    /// The merchant's shard, unless it is congested: then the request is shed
    /// before any signature is computed.
    fn shard(&self, mch_id: &MchId) -> Result<u16, Code> {
        let shard = self.server.requests.shard(mch_id);
        let own = self.connection.gateway_load.get();
        if self.server.load.is_congested(shard, own, &self.caller) {
            Err(Code::Overloaded)
        } else {
            Ok(shard)
        }
    }

    fn shard_of_order(&self, mch_id: &MchId, order: &OrderRef) -> Result<u16, Code> {
        let shard = self.shard(mch_id)?;
        check_shard(order, shard)?;
        Ok(shard)
    }

    fn count_accepted(&self) {
        self.stream.pending.set(self.stream.pending.get() + 1);
        self.connection.in_flight.set(self.connection.in_flight.get() + 1);
        self.connection.gateway_load.set(self.connection.gateway_load.get() + 1);
        self.connection.accepted.update(|taken| taken + 1);
        self.server.load.admit(&self.caller);
    }

    fn reject(&self, rejection: &Rejection) -> bool {
        let retry_ms =
            if rejection.code.retryable() { self.server.load.retry_after_ms() } else { 0 };
        self.server.metrics.rejections.of(rejection.code).add(1);
        let mut reply = Reply::rejection(self.waiter, rejection.code, retry_ms);
        reply.body.set_leader_hint(rejection.leader);
        reply.body.field_at_fault = rejection.field;
        let out = &mut self.stream.buffer.borrow_mut();
        let start = frame::begin(out, self.waiter.kind | kind::REPLY, self.waiter.correlation);
        reply.body.encode(out);
        if let Some(detail) = rejection.detail {
            Detail::encode_text(detail, out);
        }
        frame::end(out, start);
        true
    }

    fn error(&self, code: Code, detail: &str) -> bool {
        self.server.metrics.rejections.of(code).add(1);
        let retry_after_ms = if code.retryable() { self.server.load.retry_after_ms() } else { 0 };
        let frame = ErrorFrame { code, retry_after_ms, detail: detail.as_bytes() };
        frame.encode_frame(self.waiter.correlation, &mut self.stream.buffer.borrow_mut());
        true
    }
}
