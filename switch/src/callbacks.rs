//! Receives callbacks: the notifications about payments that providers send to payswitch.
//!
//! A callback is never the only source of a result: payswitch also queries the provider. A callback
//! counts once its signature is verified and its charge is in the log. The site acknowledges it
//! only when the log has its outcome or refund; until then the provider resends it. The server has
//! its own threads, because untrusted clients can connect to it.

mod lost;
#[cfg(test)]
mod tests;

use crate::channel::{self, Callback, CallbackReply, Unverified};
use crate::clock;
use crate::config::callbacks::CallbacksSection;
use crate::engine::Input;
use crate::engine::input::{Evidence, Operation, OperationId};
use crate::engine::{ChargeView, Engine, HistoryKey, signer};
use crate::failure::ServeError;
use crate::http::server::{Bounds, Port, ServerTls};
use crate::http::threads::Thread;
use crate::link::https::HttpLink;
use crate::open_files;
use crate::queues::exchange::Item;
use crate::tls::CheckedTls;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use lost::Lookup;
use protocol::id::{MchId, OutTradeNo};
use rustls::ServerConfig;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

/// The maximum size of a callback's body, in bytes.
const BODY_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the log may take to record a callback. Providers wait 5 s for a response.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest and longest pause between two polls of the log.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// The minimum time between warnings about unverified callbacks, which anyone can send.
const WARNING_INTERVAL_US: u64 = 60_000_000;

/// A channel whose provider sends callbacks.
pub struct CallbackChannel {
    /// The channel ID.
    pub id: u16,
    /// The channel's name, which is part of its callback URL.
    pub name: String,
    /// The kind of provider.
    pub kind: &'static channel::Provider,
    /// The channel's product.
    pub product: &'static channel::Product,
    /// The channel's link, which holds the keys that verify callbacks.
    pub link: HttpLink,
}

impl CallbackChannel {
    fn reply(&self, outcome: Result<(), (u16, &str)>) -> CallbackReply {
        self.product.callback_reply(outcome).unwrap_or_else(|| (self.kind.callback_reply)(outcome))
    }
}

/// The HTTP server that receives callbacks.
pub struct CallbackServer {
    address: SocketAddr,
    tls: Option<ServerTls>,
    stop: watch::Sender<bool>,
    _threads: Vec<Thread>,
}

impl CallbackServer {
    /// Opens the port, as plain HTTP if `tls` is `None`. Verified results go through `items` to the
    /// worker, which forwards them to the leader of the payment's shard.
    ///
    /// # Errors
    /// [`ServeError`]: certificate, port, or the system.
    pub fn start(
        section: &CallbacksSection,
        tls: Option<CheckedTls<Arc<ServerConfig>>>,
        channels: Vec<CallbackChannel>,
        shards: u16,
        items: mpsc::Sender<(u16, Item)>,
    ) -> Result<Self, ServeError> {
        let environment = |error: std::io::Error| {
            ServeError::Environment(format!("notices.listen {}: {error}", section.listen))
        };
        let tls = tls.map(|checked| ServerTls::new(checked.usable()));
        let listener = TcpListener::bind(section.listen).map_err(environment)?;
        let address = listener.local_addr().map_err(environment)?;
        let thread = |index| Thread::named("notices", index);
        let threads = (0..section.threads).map(thread).collect::<Result<Vec<_>, _>>();
        let threads = threads.map_err(environment)?;
        let runtimes: Vec<_> = threads.iter().map(|thread| thread.runtime.clone()).collect();
        let (stop, stopped) = watch::channel(false);
        let receiver = Receiver { channels, shards, items, warned_us: AtomicU64::new(0) };
        let app = Router::new().fallback(handle).with_state(Arc::new(receiver));
        let _entered = runtimes[0].enter();
        let port = Port::new(listener, tls.clone(), bounds(section)).map_err(environment)?;
        let port = port.only_from(section.plain_from.peers()).shared_with(&runtimes[1..]);
        runtimes[0].spawn(port.serve(app, stopped));
        info!("listening for provider callbacks on {address}");
        Ok(Self { address, tls, stop, _threads: threads })
    }

    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Replaces the certificate for new connections.
    pub fn replace_tls(&self, checked: Option<CheckedTls<Arc<ServerConfig>>>) {
        if let (Some(tls), Some(checked)) = (&self.tls, checked) {
            tls.replace(checked.usable());
        }
    }

    /// Stops accepting new callbacks.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }
}

fn bounds(section: &CallbacksSection) -> Bounds {
    let wanted = section.connections_max;
    let connections_max = open_files::for_callbacks(wanted);
    if connections_max < wanted {
        warn!("note: `ulimit -Hn` lowers notices.connections_max to {connections_max}");
    }
    Bounds {
        connections_max,
        handshake: Duration::from_secs(5),
        head: Duration::from_secs(10),
        head_max: 16 << 10,
        age: Duration::from_secs(600),
    }
}

/// Why a callback is not acknowledged.
struct Rejection(StatusCode, &'static str);

const UNKNOWN_URL: Rejection = Rejection(StatusCode::NOT_FOUND, "unknown callback URL");
const NOT_POST: Rejection = Rejection(StatusCode::METHOD_NOT_ALLOWED, "callbacks must use POST");
const TIMED_OUT: Rejection = Rejection(StatusCode::REQUEST_TIMEOUT, "timed out reading the body");
const BAD_BODY: Rejection =
    Rejection(StatusCode::PAYLOAD_TOO_LARGE, "the body is too large or incomplete");
const UNVERIFIED: Rejection = Rejection(StatusCode::UNAUTHORIZED, "signature verification failed");
const WRONG_PAYMENT: Rejection =
    Rejection(StatusCode::FORBIDDEN, "the callback is for another payment");
const NOT_YET: Rejection =
    Rejection(StatusCode::SERVICE_UNAVAILABLE, "not recorded yet; retry later");

async fn handle(State(receiver): State<Arc<Receiver>>, request: Request) -> Response {
    let Some((provider, charge)) = receiver.parse_path(request.uri().path()) else {
        let Rejection(status, why) = UNKNOWN_URL;
        let body = format!("{{\"code\":\"FAIL\",\"message\":\"{why}\"}}");
        return (status, [(CONTENT_TYPE, "application/json")], body).into_response();
    };
    let outcome = receiver.receive(provider, charge, request).await;
    let outcome = outcome.map_err(|Rejection(status, why)| (status.as_u16(), why));
    let CallbackReply { status, content_type, body } = provider.reply(outcome);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    match body.is_empty() {
        true => status.into_response(),
        false => (status, [(CONTENT_TYPE, content_type)], body).into_response(),
    }
}

/// The state that all callback requests share.
struct Receiver {
    channels: Vec<CallbackChannel>,
    shards: u16,
    items: mpsc::Sender<(u16, Item)>,
    warned_us: AtomicU64,
}

impl Receiver {
    async fn receive(
        &self,
        provider: &CallbackChannel,
        charge: OperationId,
        request: Request,
    ) -> Result<(), Rejection> {
        let (parts, body) = request.into_parts();
        if parts.method != Method::POST {
            return Err(NOT_POST);
        }
        let body = timeout(BODY_TIMEOUT, to_bytes(body, BODY_MAX)).await.map_err(|_| TIMED_OUT)?;
        let headers = parts.headers.iter().filter_map(|(name, value)| {
            Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
        });
        let verified =
            provider.link.verify_callback(headers.collect(), body.map_err(|_| BAD_BODY)?).await;
        let verified = verified.ok_or(NOT_YET)?;
        if verified == Err(Unverified::Undecryptable) {
            self.report_undecryptable(provider, charge).await;
        }
        let callback = verified.map_err(|why| {
            self.warn_unverified(provider, why);
            UNVERIFIED
        })?;
        provider.link.state().clear_undecryptable(&callback.account);
        if callback.needs_query(provider.product) {
            return self.start_query(provider, charge, &callback).await;
        }
        let counts = match callback.reports_failure(provider.product) {
            true => self.trusts_failures(charge.shard, provider.id).await.ok_or(NOT_YET)?,
            false => callback.reports_payment() || callback.outcome.refunded_total.is_some(),
        };
        if counts { self.record(provider, charge, &callback).await } else { Ok(()) }
    }

    /// Has the leader query an open charge. Nothing is recorded, because polls would find the same.
    async fn start_query(
        &self,
        provider: &CallbackChannel,
        charge: OperationId,
        callback: &Callback,
    ) -> Result<(), Rejection> {
        let known = self.read_charge(charge).await;
        if known.is_none_or(|(it, ..)| it.is_final || !is_about(callback, &it, provider)) {
            return Ok(());
        }
        let input = Input::Evidence { operation: charge, evidence: evidence(callback) };
        self.items.send((charge.shard, Item::Input(input))).await.map_err(|_| NOT_YET)
    }

    /// After a restore, a failure may be that of a lost charge, whose retry has the same ID and can
    /// still execute. Queries decide then.
    async fn trusts_failures(&self, shard: u16, channel: u16) -> Option<bool> {
        let trusts = move |engine: &Engine| !engine.expects_lost_failures(channel, clock::now());
        self.inspect(shard, None, trusts).await
    }

    /// Parses the channel and the charge from the end of a path. A prefix that a proxy left in
    /// place is ignored.
    fn parse_path(&self, path: &str) -> Option<(&CallbackChannel, OperationId)> {
        let mut parts = path.rsplit('/');
        let charge = channel::decode_operation(parts.next()?)?;
        let name = parts.next()?;
        let provider = self.channels.iter().find(|provider| provider.name == name)?;
        let is_ours = charge.operation == Operation::Charge && charge.shard < self.shards;
        is_ours.then_some((provider, charge))
    }

    /// Returns once the log has recorded the content of a verified callback.
    async fn record(
        &self,
        provider: &CallbackChannel,
        mut charge: OperationId,
        callback: &Callback,
    ) -> Result<(), Rejection> {
        let deadline = Instant::now() + RECORD_TIMEOUT;
        let (mut pause, mut is_sent) = (POLL_BACKOFF.0, false);
        while Instant::now() < deadline {
            // A site that was unreachable may not know the charge yet.
            let found = self.read_charge(charge).await;
            let is_mismatch = found.as_ref().is_some_and(|it| !is_about(callback, &it.0, provider));
            if let Some((known, mch_id, out_trade_no)) = found.filter(|_| !is_mismatch) {
                if is_recorded(callback, &known) {
                    if callback.reports_payment() {
                        provider.link.record_callback(mch_id, out_trade_no);
                    }
                    return Ok(());
                }
                if !std::mem::replace(&mut is_sent, true) {
                    let item = Item::Input(Input::Evidence {
                        operation: charge,
                        evidence: evidence(callback),
                    });
                    self.items.send((charge.shard, item)).await.map_err(|_| NOT_YET)?;
                }
            } else {
                match self.find_by_id(provider, charge, callback).await {
                    Some(Lookup::Attempt(attempt)) => charge = attempt,
                    // The first pauses let a follower catch up with a new payment.
                    Some(Lookup::Lost(payment))
                        if callback.reports_payment() && pause == POLL_BACKOFF.1 =>
                    {
                        return self
                            .record_lost(provider, charge.shard, payment, callback, deadline)
                            .await;
                    }
                    None if is_mismatch => return Err(WRONG_PAYMENT),
                    _ => {}
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(POLL_BACKOFF.1);
        }
        Err(NOT_YET)
    }

    /// Returns a charge's state in this site's log, whether or not this site leads its shard.
    async fn read_charge(&self, charge: OperationId) -> Option<(ChargeView, MchId, OutTradeNo)> {
        let read = move |engine: &Engine| {
            let (mch_id, order) = engine.order_key(charge.sequence)?;
            Some((engine.charge_view(charge.sequence, charge.ordinal)?, *mch_id, *order))
        };
        self.inspect(charge.shard, Some(HistoryKey::Payment(charge.sequence)), read).await?
    }

    /// Reports that an account's key does not decrypt its callbacks. The account comes from the
    /// charge in the URL. Anybody can replay a signed callback to another URL, so this disables
    /// nothing.
    async fn report_undecryptable(&self, provider: &CallbackChannel, charge: OperationId) {
        let known = self.read_charge(charge).await.filter(|(it, ..)| it.channel == provider.id);
        if let Some(id) = known.map(|(it, ..)| signer(&it.account))
            && provider.link.state().report_undecryptable(id)
        {
            warn!(
                "channel {}: the API v3 key of {id} does not decrypt its callbacks",
                provider.name
            );
        }
    }

    fn warn_unverified(&self, provider: &CallbackChannel, why: Unverified) {
        let (now_us, last_us) = (clock::mono_us(), self.warned_us.load(Ordering::Relaxed));
        if last_us == 0 || now_us.saturating_sub(last_us) >= WARNING_INTERVAL_US {
            self.warned_us.store(now_us, Ordering::Relaxed);
            warn!("channel {}: a callback failed verification: {why}", provider.name);
        }
    }
}

/// Whether a callback is about the charge that its URL names. An attacker could replay a genuine
/// callback to another charge's URL.
fn is_about(callback: &Callback, known: &ChargeView, provider: &CallbackChannel) -> bool {
    callback.charge_no == known.charge_no
        && callback.begun_s.is_none_or(|begun_s| begun_s == known.began_ms / 1000)
        && (provider.kind.is_same_account)(&callback.account, &known.account)
        && provider.id == known.channel
}

fn is_recorded(callback: &Callback, known: &ChargeView) -> bool {
    match callback.outcome.refunded_total {
        Some(total) => known.refunded.is_none_or(|recorded| recorded >= total),
        None if callback.reports_payment() => known.is_paid,
        None => known.is_final,
    }
}

fn evidence(callback: &Callback) -> Evidence {
    let reported = &callback.outcome;
    if let Some(total) = reported.refunded_total {
        return Evidence::RefundedTotal { charge_no: callback.charge_no, total };
    }
    Evidence::Response {
        status: reported.status,
        detail: reported.detail,
        charge_no: callback.charge_no,
        amount: reported.amount,
        currency: reported.currency,
        channel_ref: reported.channel_ref,
        discount: reported.discount,
    }
}
