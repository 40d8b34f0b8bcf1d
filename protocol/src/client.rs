//! The gateway client: connects to all sites, retries every request until it has a response or its
//! deadline passes, and reports when the outcome is unknown.
//!
//! ```no_run
//! # use protocol::client::{Client, ClientConfig, ClientError, Signer, Site};
//! # use protocol::message::Pay;
//! # use std::time::Duration;
//! # async fn example(pay: Pay<'_>, signer: Signer) -> Result<(), Box<dyn std::error::Error>> {
//! let site = Site {
//!     address: "127.0.0.1:7400".parse()?,
//!     server_name: "site-1.site.payswitch".to_owned(),
//! };
//! let pem = |name| std::fs::read(name);
//! let config =
//!     ClientConfig::new(vec![site], pem("ca.pem")?, pem("gw-1.pem")?, pem("gw-1.key")?);
//! let client = Client::connect(config).await?;
//! match client.pay(&pay, &signer, Duration::from_secs(10)).await {
//!     Ok(reply) => match reply.offer() {
//!         Some(offer) => println!("show the payer a {}", offer.kind.name()),
//!         None => println!("{} {}", reply.code.name(), reply.state.name()),
//!     },
//!     // Keep the order ID: query it, or send the same request again.
//!     Err(error) if error.may_have_acted() => println!("unknown: {error}"),
//!     Err(error) => println!("not paid: {error}"),
//! }
//! client.shutdown(Duration::from_secs(5)).await;
//! # Ok(())
//! # }
//! ```
//!
//! `examples/pay.rs` is the whole program.
//!
//! Guarantees:
//!
//! - The bytes of a request never change. The switch treats its copies, which are sent when a
//!   connection is lost, a site is silent or another site leads, as one request.
//! - A rejection is returned only if no copy can have been executed. Otherwise the result is
//!   [`ClientError::OutcomeUnknown`].
//! - A lost connection is opened again, with growing pauses of at most a second, for as long as the
//!   client lives. A site that sends GOAWAY gets no new requests, but may still respond.
//! - Each connection has a new source port, so no dead entry in a NAT or balancer outlasts it.
//! - Sites that a forced quorum removed get no request once a survivor has reported that.
//! - Everything is bounded: outstanding requests ([`ClientError::Full`] when there are too many),
//!   copies, connections, frames.
//! - No input from a peer makes the client panic: it closes the connection or keeps waiting.
//!
//! The client needs a tokio runtime with time and I/O, and spawns its tasks on it.

mod call;
mod capture;
mod checkout;
mod config;
mod connection;
mod error;
mod forced_out;
mod long_poll;
mod pending;
mod reply;
mod share;
mod signer;
mod sites;
mod subscription;
mod tls;

pub use config::{ClientConfig, Site};
pub use error::{ClientError, ConnectError, LinkError};
pub use forced_out::ForcedOut;
pub use reply::WithParts;
pub use signer::Signer;
pub use subscription::{Receipt, Subscription};
pub use tls::{TlsError, Transport};

use crate::code::Code;
use crate::frame::{self, BODY_MAX};
use crate::id::MchId;
use crate::message::{
    DecodeError, LongPoll, OrderRef, OrderReply, OrderRequest, Pay, Ping, Pong, QueryRefund,
    Refund, RefundReply, Stalled, WebhookMerchants, kind,
};
use call::{CallOptions, call};
use reply::Reply;
use sites::{Shared, Slot, keep_connected};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The longest deadline of a request. The same bytes are resent until then, and the switch would
/// reject a copy outside its timestamp window of 5 minutes.
pub const DEADLINE_MAX: Duration = Duration::from_secs(240);

/// A client. Clones share connections and limits; the last one dropped closes them. Use
/// [`shutdown`](Self::shutdown) to let responses in flight arrive.
#[derive(Clone)]
pub struct Client(Arc<Handle>, Option<Arc<MayRetry>>);

/// See [`Client::retrying_while`].
type MayRetry = dyn Fn() -> bool + Send + Sync;

struct Handle {
    shared: Arc<Shared>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl Client {
    /// Opens the client and waits until one site has sent HELLO; the others are connected in the
    /// background, and all are kept connected.
    ///
    /// # Errors
    /// [`ConnectError`]: invalid settings, no site within the connect time-out, or a permanent
    /// failure at every site.
    pub async fn connect(config: ClientConfig) -> Result<Self, ConnectError> {
        let within = config.connect_timeout;
        let client = Self::open(config)?;
        client.greeted(within).await?;
        Ok(client)
    }

    /// Opens the client without waiting for a site: for programs that start before the
    /// sites do. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ConnectError`] if the settings are invalid or no socket can be opened.
    pub fn open(config: ClientConfig) -> Result<Self, ConnectError> {
        Self::open_sharing(config, ForcedOut::default())
    }

    /// As [`Self::open`], for programs that have several clients or replace them. All clients with
    /// clones of `forced_out` avoid a removed site as soon as one of them learns of it.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_sharing(config: ClientConfig, forced_out: ForcedOut) -> Result<Self, ConnectError> {
        config.check()?;
        let quic = tls::client_config(&config)?;
        // Connections open their own sockets later. A process that may open none fails here.
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(ConnectError::Socket)?;
        let sites = config.sites.len();
        let shared = Arc::new(Shared::new(config, quic, forced_out));
        for site in 0..sites {
            tokio::spawn(keep_connected(Arc::clone(&shared), site));
        }
        Ok(Self(Arc::new(Handle { shared }), None))
    }

    /// A clone that sends another copy of a request only while `wanted` returns true, for example
    /// while its own caller is connected. It always sends the first copy, and awaits those it sent.
    #[must_use]
    pub fn retrying_while(&self, wanted: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::clone(&self.0), Some(Arc::new(wanted)))
    }

    /// Waits until a site that accepts requests has sent HELLO, unless one already has.
    ///
    /// # Errors
    /// [`ConnectError::Unreachable`]: no site did so in time, or every site failed permanently.
    pub async fn greeted(&self, within: Duration) -> Result<(), ConnectError> {
        let shared = &self.0.shared;
        let mut changes = shared.changes.subscribe();
        let greeted = async {
            while shared.usable_conns().is_empty() {
                if self.sites().iter().all(|site| site.is_err_and(|error| !error.is_transient())) {
                    return false;
                }
                // The sender lives as long as `shared`.
                drop(changes.changed().await);
            }
            true
        };
        match timeout(within, greeted).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(ConnectError::Unreachable(self.last_error())),
        }
    }

    /// Returns for each configured site, in order, its site ID or why it is not connected.
    pub fn sites(&self) -> Vec<Result<u8, LinkError>> {
        let conns = self.0.shared.lock_conns();
        let state = |conn: &Slot| conn.as_ref().map(|conn| conn.hello.site).map_err(|it| it.error);
        conns.iter().map(state).collect()
    }

    /// Whether a site is connected that has not reported being cut off from all leaders.
    pub fn reaches_leader(&self) -> bool {
        let conns = self.0.shared.lock_conns();
        conns.iter().flatten().any(|conn| !conn.cut_off.load(std::sync::atomic::Ordering::Relaxed))
    }

    /// For logs: why each site has no connection, in more detail than [`Self::sites`]. `None` while
    /// it is connected, and during the first attempt.
    pub fn failures(&self) -> Vec<Option<String>> {
        let conns = self.0.shared.lock_conns();
        conns.iter().map(|conn| conn.as_ref().err()?.text.clone()).collect()
    }

    /// The most informative connection error: any other error is preferred to silence.
    fn last_error(&self) -> LinkError {
        let mut errors = self.sites().into_iter().filter_map(Result::err);
        errors.find(|error| *error != LinkError::Silent).unwrap_or(LinkError::Silent)
    }

    /// Charges a payer. The signer fills `pay.auth`, and `pay.second` when it holds a second key. A
    /// `wait_ms` well below `within` yields an early `PROCESSING` instead of an unknown outcome.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn pay(
        &self,
        pay: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.send_pay(kind::PAY, pay, signer, within).await
    }

    async fn send_pay(
        &self,
        kind: u8,
        pay: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let signed = signer.sign(|auth, out| Pay { auth, ..*pay }.canonical_as(kind, out));
        let pay = Pay { auth: signed.auth(), second: signed.second(), ..*pay };
        check_pay(&pay)?;
        let key = stream_key(&pay.mch_id, pay.out_trade_no.as_bytes());
        let options = options(kind, Some(&pay.mch_id), key, within)?.waiting(pay.wait_ms);
        let sent = call(self, options, |id, out| {
            signer.frame((kind, id), out, |out| pay.encode(out));
        });
        order_reply(sent.await?)
    }

    /// Queries the state of a payment.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn query(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.order(kind::QUERY, request, None, signer, within).await
    }

    /// Cancels a payment that is not paid.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn close(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.order(kind::CLOSE, request, None, signer, within).await
    }

    /// Cancels a payment, or undoes it when it was just paid.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn reverse(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.order(kind::REVERSE, request, None, signer, within).await
    }

    async fn order(
        &self,
        kind: u8,
        request: &OrderRequest<'_>,
        poll: Option<LongPoll>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let signed =
            signer.sign(|auth, out| OrderRequest { auth, ..*request }.canonical(kind, out));
        let request = OrderRequest { auth: signed.auth(), ..*request };
        let key = order_key(&request.mch_id, &request.order);
        let options = options(kind, Some(&request.mch_id), key, within)?;
        let options = match poll {
            Some(poll) => options.waiting(poll.hold_ms),
            None if kind == kind::QUERY => options,
            None => options.waiting(request.wait_ms),
        };
        let sent = call(self, options, |id, out| {
            signer.frame((kind, id), out, |out| {
                request.encode(out);
                if let Some(poll) = poll {
                    poll.encode(out);
                }
            });
        });
        order_reply(sent.await?)
    }

    /// Refunds a payment. [`text::encode`](crate::text::encode) makes the reason from any text.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn refund(
        &self,
        refund: &Refund<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        let signed = signer.sign(|auth, out| Refund { auth, ..*refund }.canonical(out));
        let refund = Refund { auth: signed.auth(), ..*refund };
        let mut body = Vec::new();
        refund.encode(&mut body);
        Refund::decode(&body).map_err(ClientError::Invalid)?;
        let key = order_key(&refund.mch_id, &refund.order);
        let options = options(kind::REFUND, Some(&refund.mch_id), key, within)?;
        let sent = call(self, options.waiting(refund.wait_ms), |id, out| {
            signer.frame((kind::REFUND, id), out, |out| refund.encode(out));
        });
        refund_reply(sent.await?)
    }

    /// Queries the state of a refund.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn query_refund(
        &self,
        query: &QueryRefund<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        self.query_follow_up(kind::QUERY_REFUND, query, None, signer, within).await
    }

    /// Queries a refund or a share.
    async fn query_follow_up(
        &self,
        kind: u8,
        query: &QueryRefund<'_>,
        poll: Option<LongPoll>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        let signed = signer.sign(|auth, out| match kind {
            kind::QUERY_SHARE => QueryRefund { auth, ..*query }.canonical_for_share(out),
            _ => QueryRefund { auth, ..*query }.canonical(out),
        });
        let query = QueryRefund { auth: signed.auth(), ..*query };
        let key = order_key(&query.mch_id, &query.order);
        let options = options(kind, Some(&query.mch_id), key, within)?;
        let options = if let Some(poll) = poll { options.waiting(poll.hold_ms) } else { options };
        let sent = call(self, options, |id, out| {
            signer.frame((kind, id), out, |out| {
                query.encode(out);
                if let Some(poll) = poll {
                    poll.encode(out);
                }
            });
        });
        refund_reply(sent.await?)
    }

    /// Pings any connected site.
    ///
    /// # Errors
    /// [`ClientError`] if no site responds in time.
    pub async fn ping(&self, token: u64, within: Duration) -> Result<Pong, ClientError> {
        let options = options(kind::PING, None, token, within)?;
        let sent = call(self, options, |id, out| {
            Ping { token }.encode_frame(id, out);
        });
        match sent.await? {
            Reply::Pong(pong) => Ok(pong),
            other => Err(rejected(other.code())),
        }
    }

    /// Reports stalled webhooks to one site, which stays the same while the connections last.
    ///
    /// # Errors
    /// [`ClientError`] if no site responds in time.
    pub async fn report(&self, stalled: &Stalled, within: Duration) -> Result<(), ClientError> {
        let sent = call(self, options(kind::PING, None, 0, within)?, |id, out| {
            let start = frame::begin(out, kind::PING, id);
            stalled.encode_ping(Ping { token: 0 }, out);
            frame::end(out, start);
        });
        match sent.await? {
            Reply::Pong(_) => Ok(()),
            other => Err(rejected(other.code())),
        }
    }

    /// Subscribes to the outcome events of every merchant that this gateway may act for, at every
    /// site. Returns when one site has accepted; the others follow.
    ///
    /// # Errors
    /// [`ClientError::NoAnswer`]: no site accepted in time. Otherwise as
    /// [`Subscription::next`].
    pub async fn subscribe(&self, within: Duration) -> Result<Subscription, ClientError> {
        let opening = Subscription::open(&self.0.shared);
        timeout(within, opening).await.unwrap_or(Err(ClientError::NoAnswer))
    }

    /// Subscribes to the events of merchants with a stored webhook, without waiting for a site.
    /// Each carries its [`Endpoint`](crate::message::Endpoint). The gateway needs `front = true`.
    /// Each stream also announces `own`, the merchants of this gateway's own webhooks, even if the
    /// site rejects the subscription.
    pub fn subscribe_webhooks(&self, own: &WebhookMerchants) -> Subscription {
        let mut pings = Vec::new();
        own.encode_pings(&mut pings);
        Subscription::start(&self.0.shared, kind::SUBSCRIBE_WEBHOOKS, &pings)
    }

    /// Stops accepting requests, waits at most `within` for outstanding responses, then closes
    /// every connection. Returns whether all responses arrived.
    pub async fn shutdown(self, within: Duration) -> bool {
        let shared = &self.0.shared;
        let drained = shared.drain(within).await;
        shared.stop();
        // Wait only briefly for the close packets, so that a dead peer cannot delay the shutdown.
        drop(timeout(Duration::from_millis(500), shared.wait_idle()).await);
        drained
    }
}

fn options(
    kind: u8,
    mch_id: Option<&MchId>,
    key: u64,
    within: Duration,
) -> Result<CallOptions<'_>, ClientError> {
    if within > DEADLINE_MAX {
        return Err(ClientError::DeadlineTooLong);
    }
    Ok(CallOptions { kind, mch_id, key, deadline: Instant::now() + within, hold: Duration::ZERO })
}

/// Fails a payment locally if the switch would reject it or decode it differently.
fn check_pay(pay: &Pay<'_>) -> Result<(), ClientError> {
    let mut body = Vec::with_capacity(512);
    pay.encode(&mut body);
    let read = Pay::decode(&body).map_err(ClientError::Invalid)?;
    let same = read.tags.count == pay.tags.count && read.tags.encoded == pay.tags.encoded;
    if !same || body.len() > BODY_MAX {
        return Err(ClientError::Invalid(DecodeError::invalid("tags")));
    }
    Ok(())
}

fn order_reply(reply: Reply) -> Result<WithParts<OrderReply>, ClientError> {
    match reply {
        Reply::Order(it) => Ok(it),
        other => Err(rejected(other.code())),
    }
}

fn refund_reply(reply: Reply) -> Result<WithParts<RefundReply>, ClientError> {
    match reply {
        Reply::Refund(reply) => Ok(reply),
        other => Err(rejected(other.code())),
    }
}

/// Converts the code of a reply whose kind differs from the request's. Such a reply is an error
/// frame, which never reports that something was done.
fn rejected(code: Code) -> ClientError {
    if code.may_have_acted() { ClientError::Unreadable } else { ClientError::Refused(code) }
}

/// Requests of one payment share a stream, so that they stay in order.
fn stream_key(mch_id: &MchId, order_id: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in mch_id.as_bytes().iter().chain(order_id) {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

fn order_key(mch_id: &MchId, order: &OrderRef) -> u64 {
    match order {
        OrderRef::OutTradeNo(order_id) => stream_key(mch_id, order_id.as_bytes()),
        OrderRef::TransactionId(id) => stream_key(mch_id, &id.as_u64().to_le_bytes()),
    }
}
