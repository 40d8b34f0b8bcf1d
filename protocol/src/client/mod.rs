//! The gateway client: connects to all sites, keeps every request until it is
//! answered or its deadline passes, and says plainly when the outcome is
//! unknown.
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
//!     Ok(reply) => println!("{} {}", reply.code.name(), reply.state.name()),
//!     // Keep the number; ask by query, or send the same content again.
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
//! - The bytes of a request never change: copies of it, sent when a connection
//!   is lost, a site is silent or another site leads, are one request to the
//!   switch.
//! - A refusal is handed on only when no copy can have been carried out; else
//!   it is [`ClientError::OutcomeUnknown`].
//! - A lost connection is opened again, with growing pauses of at most a
//!   second, for as long as the client lives. A site that says GOAWAY gets
//!   nothing new; its answers are still taken.
//! - Each connection has a new source port, so no dead entry in a NAT or balancer outlasts it.
//! - Sites that a forced quorum removed get no request once a survivor has reported that.
//! - Everything is bounded: requests without answer ([`ClientError::Full`]
//!   when there are too many), copies, connections, frames.
//! - No input from a peer makes the client panic: it closes the connection or keeps waiting.
//!
//! Needs a tokio runtime with time and I/O, and spawns its tasks on it. Knows nothing of payments
//! beyond the codes. Tested against a mock server that drops, delays, refuses and drains
//! (`tests/client/`), and against the real switch by the system tests.

mod ask;
mod capture;
mod checkout;
mod config;
mod error;
mod forced_out;
mod link;
mod pending;
mod reply;
mod share;
mod signer;
mod sites;
mod subscription;
mod tls;
mod watch;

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
    DecodeError, OrderRef, OrderReply, OrderRequest, Pay, Ping, Pong, QueryRefund, Refund,
    RefundReply, Stalled, kind,
};
use ask::{Question, ask};
use reply::Reply;
use sites::{Shared, Slot, keep_connected};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Longest deadline of a request: the same bytes are sent again until then, and
/// after the switch's timestamp window (5 minutes) a copy would be refused.
pub const DEADLINE_MAX: Duration = Duration::from_secs(240);

/// A client. Clones share connections and bounds; the last one dropped closes
/// them. Use [`shutdown`](Self::shutdown) to let answers in flight arrive.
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
    /// Opens the client and waits until one site has greeted it; the others
    /// are connected in the background, and all are kept connected.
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
    /// [`ConnectError`]: settings, or no socket.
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

    /// Waits until a site that takes requests has greeted the client. Returns at once when
    /// one has.
    ///
    /// # Errors
    /// [`ConnectError::Unreachable`]: no site did so in time, or every site failed permanently.
    pub async fn greeted(&self, within: Duration) -> Result<(), ConnectError> {
        let shared = &self.0.shared;
        let mut changes = shared.changes.subscribe();
        let greeted = async {
            while shared.usable_links().is_empty() {
                if self.sites().iter().all(|site| site.is_err_and(|error| !error.is_passing())) {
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

    /// State of every site's connection, in the order of the settings: the
    /// greeting site's number, or why there is none.
    pub fn sites(&self) -> Vec<Result<u8, LinkError>> {
        let links = self.0.shared.lock_links();
        let state = |link: &Slot| link.as_ref().map(|link| link.hello.site).map_err(|it| it.error);
        links.iter().map(state).collect()
    }

    /// Whether a site is connected that has not reported being cut off from all leaders.
    pub fn reaches_leader(&self) -> bool {
        let links = self.0.shared.lock_links();
        links.iter().flatten().any(|link| !link.cut_off.load(std::sync::atomic::Ordering::Relaxed))
    }

    /// For logs: why each site has no connection, in more detail than [`Self::sites`]. `None` while
    /// it is connected, and during the first attempt.
    pub fn failures(&self) -> Vec<Option<String>> {
        let links = self.0.shared.lock_links();
        links.iter().map(|link| link.as_ref().err()?.text.clone()).collect()
    }

    /// The most informative link error: any other error is preferred to silence.
    fn last_error(&self) -> LinkError {
        let mut errors = self.sites().into_iter().filter_map(Result::err);
        errors.find(|error| *error != LinkError::Silent).unwrap_or(LinkError::Silent)
    }

    /// Charges a payer. The signer fills `pay.auth`, and `pay.second` when it
    /// holds a second key. A `wait_ms` some way below `within` brings an early
    /// `PROCESSING` instead of an unknown outcome.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn pay(
        &self,
        pay: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<OrderReply, ClientError> {
        self.pay_with_parts(pay, signer, within).await.map(|told| told.reply)
    }

    /// As [`pay`](Self::pay), but also returns the parts after the reply's fields: the
    /// [`Offer`](crate::message::Offer) for the payer, or the field for which the switch refused
    /// the request.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn pay_with_parts(
        &self,
        pay: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.begin(kind::PAY, pay, signer, within).await
    }

    async fn begin(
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
        let question = question(kind, Some(&pay.mch_id), key, within)?.waiting(pay.wait_ms);
        let asked = ask(self, question, |id, out| {
            signer.frame((kind, id), out, |out| pay.encode(out));
        });
        order_reply(asked.await?)
    }

    /// State of a payment.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn query(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<OrderReply, ClientError> {
        self.query_with_parts(request, signer, within).await.map(|told| told.reply)
    }

    /// As [`query`](Self::query), but also returns the parts after the reply's fields.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn query_with_parts(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.order(kind::QUERY, request, signer, within).await
    }

    /// Cancels a payment that is not paid.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn close(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<OrderReply, ClientError> {
        self.order(kind::CLOSE, request, signer, within).await.map(|told| told.reply)
    }

    /// Cancels a payment, or undoes it when it was just paid.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn reverse(
        &self,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<OrderReply, ClientError> {
        self.order(kind::REVERSE, request, signer, within).await.map(|told| told.reply)
    }

    async fn order(
        &self,
        kind: u8,
        request: &OrderRequest<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let signed =
            signer.sign(|auth, out| OrderRequest { auth, ..*request }.canonical(kind, out));
        let request = OrderRequest { auth: signed.auth(), ..*request };
        let key = order_key(&request.mch_id, &request.order);
        let question = question(kind, Some(&request.mch_id), key, within)?;
        let needs_provider = kind != kind::QUERY;
        let question = if needs_provider { question.waiting(request.wait_ms) } else { question };
        let asked = ask(self, question, |id, out| {
            signer.frame((kind, id), out, |out| request.encode(out));
        });
        order_reply(asked.await?)
    }

    /// Gives money back. [`text::encode`](crate::text::encode) makes the reason from any text.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn refund(
        &self,
        refund: &Refund<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<RefundReply, ClientError> {
        let signed = signer.sign(|auth, out| Refund { auth, ..*refund }.canonical(out));
        let refund = Refund { auth: signed.auth(), ..*refund };
        let mut body = Vec::new();
        refund.encode(&mut body);
        Refund::decode(&body).map_err(ClientError::Invalid)?;
        let key = order_key(&refund.mch_id, &refund.order);
        let question = question(kind::REFUND, Some(&refund.mch_id), key, within)?;
        let asked = ask(self, question.waiting(refund.wait_ms), |id, out| {
            signer.frame((kind::REFUND, id), out, |out| refund.encode(out));
        });
        refund_reply(asked.await?)
    }

    /// State of a refund.
    ///
    /// # Errors
    /// [`ClientError`]; a refusal by the switch is an `Ok` with its code.
    pub async fn query_refund(
        &self,
        query: &QueryRefund<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<RefundReply, ClientError> {
        let signed = signer.sign(|auth, out| QueryRefund { auth, ..*query }.canonical(out));
        let query = QueryRefund { auth: signed.auth(), ..*query };
        let key = order_key(&query.mch_id, &query.order);
        let question = question(kind::QUERY_REFUND, Some(&query.mch_id), key, within)?;
        let asked = ask(self, question, |id, out| {
            signer.frame((kind::QUERY_REFUND, id), out, |out| query.encode(out));
        });
        refund_reply(asked.await?)
    }

    /// Round trip to a site, any that is connected.
    ///
    /// # Errors
    /// [`ClientError`] when none answers in time.
    pub async fn ping(&self, token: u64, within: Duration) -> Result<Pong, ClientError> {
        let question = question(kind::PING, None, token, within)?;
        let asked = ask(self, question, |id, out| {
            Ping { token }.encode_frame(id, out);
        });
        match asked.await? {
            Reply::Pong(pong) => Ok(pong),
            other => Err(refused(other.code())),
        }
    }

    /// Tells one site which webhooks take no events. It is the same site while the connections last.
    ///
    /// # Errors
    /// [`ClientError`] when none answers in time.
    pub async fn report(&self, stalled: &Stalled, within: Duration) -> Result<(), ClientError> {
        let asked = ask(self, question(kind::PING, None, 0, within)?, |id, out| {
            let start = frame::begin(out, kind::PING, id);
            stalled.encode_ping(Ping { token: 0 }, out);
            frame::end(out, start);
        });
        match asked.await? {
            Reply::Pong(_) => Ok(()),
            other => Err(refused(other.code())),
        }
    }

    /// Subscribes to the outcome events of every merchant that this gateway may
    /// speak for, at every site. Returns when one has taken it; the others follow.
    ///
    /// # Errors
    /// [`ClientError::NoAnswer`]: no site took it in time. Else as
    /// [`Subscription::next`].
    pub async fn subscribe(&self, within: Duration) -> Result<Subscription, ClientError> {
        let opening = Subscription::open(&self.0.shared);
        timeout(within, opening).await.unwrap_or(Err(ClientError::NoAnswer))
    }

    /// Subscribes to the events of merchants with a stored webhook, without waiting for a site.
    /// Each carries its [`Endpoint`](crate::message::Endpoint). The gateway needs `front = true`.
    pub fn subscribe_webhooks(&self) -> Subscription {
        Subscription::start(&self.0.shared, kind::SUBSCRIBE_WEBHOOKS)
    }

    /// Takes nothing new, waits at most `within` for the answers in flight,
    /// then closes every connection. Tells whether all were answered.
    pub async fn shutdown(self, within: Duration) -> bool {
        let shared = &self.0.shared;
        let answered = shared.settle(within).await;
        shared.stop();
        // The close packet itself; a peer that is gone must not hold us up.
        drop(timeout(Duration::from_millis(500), shared.wait_idle()).await);
        answered
    }
}

fn question(
    kind: u8,
    mch_id: Option<&MchId>,
    key: u64,
    within: Duration,
) -> Result<Question<'_>, ClientError> {
    if within > DEADLINE_MAX {
        return Err(ClientError::DeadlineTooLong);
    }
    Ok(Question { kind, mch_id, key, deadline: Instant::now() + within, kept: Duration::ZERO })
}

/// Rejects a pay locally if the switch would refuse it or decode it differently.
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
        Reply::Order(told) => Ok(told),
        other => Err(refused(other.code())),
    }
}

fn refund_reply(reply: Reply) -> Result<RefundReply, ClientError> {
    refund_with_parts(reply).map(|told| told.reply)
}

fn refund_with_parts(reply: Reply) -> Result<WithParts<RefundReply>, ClientError> {
    match reply {
        Reply::Refund(reply) => Ok(reply),
        other => Err(refused(other.code())),
    }
}

/// Converts the code of a reply whose kind differs from the request's. Such a reply is an error
/// frame, which never reports that something was done.
fn refused(code: Code) -> ClientError {
    if code.may_have_acted() { ClientError::Unreadable } else { ClientError::Refused(code) }
}

/// Requests of one payment share a stream, so that they stay in order.
fn stream_key(mch_id: &MchId, number: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in mch_id.as_bytes().iter().chain(number) {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

fn order_key(mch_id: &MchId, order: &OrderRef) -> u64 {
    match order {
        OrderRef::OutTradeNo(number) => stream_key(mch_id, number.as_bytes()),
        OrderRef::TransactionId(id) => stream_key(mch_id, &id.as_u64().to_le_bytes()),
    }
}
