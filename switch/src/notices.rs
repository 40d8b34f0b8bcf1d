//! Receives notices: the notifications about payments that payment services send unasked.
//!
//! A notice is evidence, but never the only source: the switch also queries the service. A notice
//! counts once its signature is verified and it concerns a charge that the log knows. The site
//! acknowledges it only when the log has its payment or refund; until then the service resends
//! it. The server has its own threads, because untrusted clients can connect to it.
//!
//! Tested with a fake link, and by the system tests with the simulated service.

mod lost;
#[cfg(test)]
mod tests;

use crate::channel::{self, Callback, CallbackReply, Unverified};
use crate::clock;
use crate::config::notices::NoticesSection;
use crate::engine::Input;
use crate::engine::input::{Evidence, Operation, OperationId};
use crate::engine::{ChargeView, Engine, HistoryKey, signer};
use crate::failure::ServeError;
use crate::http::server::{Bounds, Port, ServerTls};
use crate::http::threads::Thread;
use crate::link::https::HttpLink;
use crate::open_files;
use crate::queues::exchange::Item;
use crate::tls::Shown;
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

/// Longest notice, and how long it may take to arrive.
const BODY_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the log may take to record a notice. Services wait for an answer for 5 s.
const REMEMBERED_MAX: Duration = Duration::from_secs(3);
/// The shortest and longest pause between two polls of the log.
const PAUSE: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// The least time between two warnings about unverified notices, which anyone can send.
const COMPLAINT_PAUSE_US: u64 = 60_000_000;

/// A channel whose service sends notices.
pub struct Service {
    /// The channel's number.
    pub number: u16,
    /// Its name, part of the address of its notices.
    pub name: String,
    /// Its kind of service.
    pub kind: &'static channel::Provider,
    /// The link, which holds the service's keys.
    pub link: HttpLink,
}

/// Receives notices until it is stopped.
pub struct NoticeServer {
    address: SocketAddr,
    tls: Option<ServerTls>,
    stop: watch::Sender<bool>,
    _threads: Vec<Thread>,
}

impl NoticeServer {
    /// Opens the port, with `tls` unless it is plain HTTP. `items` goes to the workers of this
    /// site's `shards`. Evidence in it goes on to the leader of the payment's shard.
    ///
    /// # Errors
    /// [`ServeError`]: certificate, port, or the system.
    pub fn start(
        section: &NoticesSection,
        tls: Option<Shown<Arc<ServerConfig>>>,
        services: Vec<Service>,
        shards: u16,
        items: mpsc::Sender<(u16, Item)>,
    ) -> Result<Self, ServeError> {
        let environment = |error: std::io::Error| {
            ServeError::Environment(format!("notices.listen {}: {error}", section.listen))
        };
        let tls = tls.map(|shown| ServerTls::new(shown.fit()));
        let listener = TcpListener::bind(section.listen).map_err(environment)?;
        let address = listener.local_addr().map_err(environment)?;
        let thread = |index| Thread::named("notices", index);
        let threads = (0..section.threads).map(thread).collect::<Result<Vec<_>, _>>();
        let threads = threads.map_err(environment)?;
        let runtimes: Vec<_> = threads.iter().map(|thread| thread.runtime.clone()).collect();
        let (stop, stopped) = watch::channel(false);
        let receiver = Receiver { services, shards, items, complained_us: AtomicU64::new(0) };
        let app = Router::new().fallback(answer).with_state(Arc::new(receiver));
        let _entered = runtimes[0].enter();
        let port = Port::new(listener, tls.clone(), bounds(section)).map_err(environment)?;
        let port = port.only_from(section.plain_from.peers()).shared_with(&runtimes[1..]);
        runtimes[0].spawn(port.serve(app, stopped));
        info!("listening for provider callbacks on {address}");
        Ok(Self { address, tls, stop, _threads: threads })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// New connections see this certificate from now on.
    pub fn replace(&self, shown: Option<Shown<Arc<ServerConfig>>>) {
        if let (Some(tls), Some(shown)) = (&self.tls, shown) {
            tls.replace(shown.fit());
        }
    }

    /// Stops accepting new notices.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }
}

fn bounds(section: &NoticesSection) -> Bounds {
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

/// Why a notice is not acknowledged.
struct Refusal(StatusCode, &'static str);

const NO_SUCH_ADDRESS: Refusal = Refusal(StatusCode::NOT_FOUND, "unknown callback URL");
const NOT_POSTED: Refusal = Refusal(StatusCode::METHOD_NOT_ALLOWED, "callbacks must use POST");
const SLOW: Refusal = Refusal(StatusCode::REQUEST_TIMEOUT, "timed out reading the body");
const UNREAD: Refusal =
    Refusal(StatusCode::PAYLOAD_TOO_LARGE, "the body is too large or incomplete");
const UNPROVEN: Refusal = Refusal(StatusCode::UNAUTHORIZED, "signature verification failed");
const FOREIGN: Refusal = Refusal(StatusCode::FORBIDDEN, "the callback is for another payment");
const NOT_YET: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "not recorded yet; retry later");

async fn answer(State(receiver): State<Arc<Receiver>>, request: Request) -> Response {
    let Some((service, charge)) = receiver.addressed(request.uri().path()) else {
        let Refusal(status, why) = NO_SUCH_ADDRESS;
        let body = format!("{{\"code\":\"FAIL\",\"message\":\"{why}\"}}");
        return (status, [(CONTENT_TYPE, "application/json")], body).into_response();
    };
    let outcome = receiver.hear(service, charge, request).await;
    let outcome = outcome.map_err(|Refusal(status, why)| (status.as_u16(), why));
    let CallbackReply { status, content_type, body } = (service.kind.callback_reply)(outcome);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    match body.is_empty() {
        true => status.into_response(),
        false => (status, [(CONTENT_TYPE, content_type)], body).into_response(),
    }
}

/// The state that all notice requests share.
struct Receiver {
    services: Vec<Service>,
    shards: u16,
    items: mpsc::Sender<(u16, Item)>,
    complained_us: AtomicU64,
}

impl Receiver {
    async fn hear(
        &self,
        service: &Service,
        charge: OperationId,
        request: Request,
    ) -> Result<(), Refusal> {
        let (parts, body) = request.into_parts();
        if parts.method != Method::POST {
            return Err(NOT_POSTED);
        }
        let body = timeout(BODY_TIMEOUT, to_bytes(body, BODY_MAX)).await.map_err(|_| SLOW)?;
        let headers = parts.headers.iter().filter_map(|(name, value)| {
            Some((name.as_str().to_owned(), value.to_str().ok()?.to_owned()))
        });
        let heard =
            service.link.verify_callback(headers.collect(), body.map_err(|_| UNREAD)?).await;
        let heard = heard.ok_or(NOT_YET)?;
        if heard == Err(Unverified::Undecryptable) {
            self.report_undecryptable(service, charge).await;
        }
        let notice = heard.map_err(|why| {
            self.complain(service, why);
            UNPROVEN
        })?;
        service.link.state().clear_undecryptable(&notice.account);
        match notice.reports_payment() || notice.outcome.refunded_total.is_some() {
            true => self.remember(service, charge, &notice).await,
            false => Ok(()),
        }
    }

    /// Parses the service and the charge from the end of a path. A prefix that a proxy left in
    /// place is ignored.
    fn addressed(&self, path: &str) -> Option<(&Service, OperationId)> {
        let mut parts = path.rsplit('/');
        let charge = channel::decode_operation(parts.next()?)?;
        let name = parts.next()?;
        let service = self.services.iter().find(|service| service.name == name)?;
        let is_ours = charge.operation == Operation::Charge && charge.shard < self.shards;
        is_ours.then_some((service, charge))
    }

    /// Returns once the log has recorded the content of a verified notice.
    async fn remember(
        &self,
        service: &Service,
        mut charge: OperationId,
        notice: &Callback,
    ) -> Result<(), Refusal> {
        let until = Instant::now() + REMEMBERED_MAX;
        let (mut pause, mut told) = (PAUSE.0, false);
        while Instant::now() < until {
            // A site that was away may not know the charge yet.
            let found = self.look(charge).await;
            let is_foreign = found.as_ref().is_some_and(|it| !is_about(notice, &it.0, service));
            if let Some((known, mch_id, out_trade_no)) = found.filter(|_| !is_foreign) {
                if is_recorded(notice, &known) {
                    if notice.reports_payment() {
                        service.link.record_callback(mch_id, out_trade_no);
                    }
                    return Ok(());
                }
                if !std::mem::replace(&mut told, true) {
                    let item = Item::Input(Input::Evidence {
                        operation: charge,
                        evidence: evidence(notice),
                    });
                    self.items.send((charge.shard, item)).await.map_err(|_| NOT_YET)?;
                }
            } else {
                match self.find_by_id(service, charge, notice).await {
                    Some(Lookup::Attempt(attempt)) => charge = attempt,
                    // The first pauses let a follower catch up with a new payment.
                    Some(Lookup::Lost(payment)) if notice.reports_payment() && pause == PAUSE.1 => {
                        return self.list(service, (charge.shard, payment), notice, until).await;
                    }
                    None if is_foreign => return Err(FOREIGN),
                    _ => {}
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE.1);
        }
        Err(NOT_YET)
    }

    /// The state of a charge in this site's log, whether or not this site leads its shard.
    async fn look(&self, charge: OperationId) -> Option<(ChargeView, MchId, OutTradeNo)> {
        let look = move |engine: &Engine| {
            let (mch_id, order) = engine.order_key(charge.sequence)?;
            Some((engine.charge_view(charge.sequence, charge.ordinal)?, *mch_id, *order))
        };
        self.inspect(charge.shard, Some(HistoryKey::Payment(charge.sequence)), look).await?
    }

    /// Names the account of the charge in the URL, because the body does not. The provider has
    /// signed the callback, but anybody can replay it to another URL, so this disables nothing.
    async fn report_undecryptable(&self, service: &Service, charge: OperationId) {
        let known = self.look(charge).await.filter(|(it, ..)| it.channel == service.number);
        if let Some(id) = known.map(|(it, ..)| signer(&it.account))
            && service.link.state().report_undecryptable(id)
        {
            warn!(
                "channel {}: the API v3 key of {id} does not decrypt its callbacks",
                service.name
            );
        }
    }

    fn complain(&self, service: &Service, why: Unverified) {
        let (now_us, last_us) = (clock::mono_us(), self.complained_us.load(Ordering::Relaxed));
        if last_us == 0 || now_us.saturating_sub(last_us) >= COMPLAINT_PAUSE_US {
            self.complained_us.store(now_us, Ordering::Relaxed);
            warn!("channel {}: a callback failed verification: {why}", service.name);
        }
    }
}

/// Whether a notice is about the charge that its URL names. An attacker could replay a genuine
/// notice to another charge's URL.
fn is_about(notice: &Callback, known: &ChargeView, service: &Service) -> bool {
    notice.charge_no == known.charge_no
        && notice.begun_s.is_none_or(|begun_s| begun_s == known.began_ms / 1000)
        && (service.kind.is_same_account)(&notice.account, &known.account)
        && service.number == known.channel
}

fn is_recorded(notice: &Callback, known: &ChargeView) -> bool {
    match notice.outcome.refunded_total {
        Some(total) => known.refunded.is_none_or(|recorded| recorded >= total),
        None => known.is_paid,
    }
}

fn evidence(notice: &Callback) -> Evidence {
    let said = &notice.outcome;
    if let Some(total) = said.refunded_total {
        return Evidence::RefundedTotal { charge_no: notice.charge_no, total };
    }
    Evidence::Response {
        status: said.status,
        detail: said.detail,
        charge_no: notice.charge_no,
        amount: said.amount,
        currency: said.currency,
        channel_ref: said.channel_ref,
        discount: said.discount,
    }
}
