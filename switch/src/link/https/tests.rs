//! Tests the link against a mock provider, over TLS on loopback.

mod addresses;
mod connections;
mod idle;
mod keys;
mod saturation;
mod signing;

use super::http::start_on;
use super::signer_threads::SignerThreads;
use super::*;
use crate::channel::wechatpay;
use crate::channel::{
    Adapter, Callback, HostTime, HttpMessage, HttpRequest, Product, ProviderCall, ProviderReply,
    Unsent, Unverified,
};
use crate::channel::{Call, Loaded, ProbeError, Remark};
use crate::config::AccessUrl;
use crate::engine::KeyVerdicts;
use crate::engine::input::{Evidence, Operation, OperationId};
use crate::engine::output::{Payer, Priority, ProviderRequest, Send};
use crate::engine::payer::PayerDetails;
use crate::link::provider_limit::OpenMax;
use crate::link::send_by::SendBy;
use crate::link::send_by::testing::{Machine, set_virtual_time};
use crate::metrics::provider::ProviderState;
use protocol::channel::{ChannelRequest, ChannelStatus, charge_number, kind};
use protocol::code::{Method, Reason, Scene};
use protocol::id::{MchId, OutTradeNo};
use protocol::money::{Amount, Currency};
use rustls::pki_types::PrivateKeyDer;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;
use switch_contract::testing::content;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tokio_rustls::TlsAcceptor;

/// The payment's sequence number selects the mock provider's behaviour.
const RESPONDS: u64 = 1;
const RESPONDS_AND_CLOSES: u64 = 2;
const HANGS_UP: u64 = 3;
const WAITS: u64 = 4;
/// The request cannot be written to any connection.
const UNWRITABLE: u64 = 5;
/// The provider redirects to [`RESPONDS`].
const REDIRECTS: u64 = 6;
/// The response's timestamp is too old.
const STALE: u64 = 7;
/// The request's deadline passes at once.
const LATE: u64 = 8;
/// The provider responds with HTTP status 500. For a payment, that is a verified decline.
const FAILS: u64 = 9;
/// A flag for any of these behaviours: the request presents a client certificate.
const CERTIFIED: u64 = 1 << 30;
static LATE_WAS_SIGNED: AtomicBool = AtomicBool::new(false);

/// An adapter whose requests identify the payment, and that trusts every response.
pub(crate) struct StubAdapter;

/// The only callback that [`StubAdapter`] accepts.
pub(crate) const GENUINE: &[u8] = b"genuine";

/// The content of the [`GENUINE`] callback.
pub(crate) fn genuine() -> Callback {
    let outcome = ProviderReply::inconclusive(Currency::new(*b"CNY").unwrap());
    let outcome = ProviderReply { status: ChannelStatus::Success, amount: 1, ..outcome };
    let charge_no = charge_number(&[7; 16], 1);
    Callback {
        account: "1900000109".into(),
        charge_no,
        refund_no: None,
        begun_s: None,
        order: None,
        outcome,
    }
}

impl Adapter for StubAdapter {
    fn with_accounts(&self, _: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        Box::new(StubAdapter)
    }

    fn product(&self) -> &'static Product {
        &wechatpay::BARCODE
    }

    fn request(&self, call: &ProviderCall<'_>, _: HostTime, _: &[u8; 16]) -> Result<Call, Unsent> {
        LATE_WAS_SIGNED.fetch_or(call.id.sequence == LATE, Ordering::Relaxed);
        let space = if call.id.sequence == UNWRITABLE { " " } else { "" };
        let path = format!("/{space}{}", call.id.sequence % CERTIFIED);
        let request = HttpRequest { method: "POST", path, headers: Vec::new(), body: "{}".into() };
        Ok(match call.id.sequence < CERTIFIED {
            true => Call::Send(request),
            false => Call::SendAs(request, addresses::client_certificate()),
        })
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        message: &HttpMessage<'_>,
        _: HostTime,
        _: &[u8; 16],
    ) -> ProviderReply {
        if call.id.sequence == STALE {
            return ProviderReply::unverified(call.request.currency, Unverified::Clock);
        }
        if call.id.sequence == FAILS {
            return ProviderReply::declined(call.request.currency, Reason::PayerInvalid);
        }
        if message.status != 200 {
            let keys_rejected = message.status == 401;
            return ProviderReply {
                keys_rejected,
                ..ProviderReply::inconclusive(call.request.currency)
            };
        }
        assert_eq!(
            (message.status, message.body, message.header("X-Said")),
            (200, &b"ok"[..], Some("yes"))
        );
        ProviderReply {
            status: ChannelStatus::Success,
            ..ProviderReply::inconclusive(call.request.currency)
        }
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        let request_id = response.header("X-Said").unwrap_or_default().into();
        Remark { request_id, message: "code 134567890123456789".into(), ..Remark::default() }
    }

    fn accounts(&self) -> Vec<String> {
        vec!["1900000109".into()]
    }

    fn keys_request(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Option<HttpRequest> {
        None
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        None
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        _: &str,
        _: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        Err("they are fixed".into())
    }

    fn probe(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        Ok(HttpRequest { method: "GET", path: "/1".into(), headers: vec![], body: String::new() })
    }

    fn check_probe(
        &self,
        _: &str,
        message: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<(), ProbeError> {
        if message.status == 200 { Ok(()) } else { Err(ProbeError::Rejected("refused".into())) }
    }

    fn callback(&self, message: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        if message.body == GENUINE { Ok(genuine()) } else { Err(Unverified::Unsigned) }
    }

    fn bills(&self) -> Option<&dyn crate::channel::bill::Downloads> {
        None
    }
}

/// Wraps an adapter as if all its files had loaded.
pub(crate) fn loaded(adapter: Box<dyn Adapter>) -> Loaded {
    Loaded {
        adapter,
        broken: Vec::new(),
        other_kind: Vec::new(),
        certificates: Vec::new(),
        digests: Default::default(),
    }
}

pub(crate) fn local(port: u16) -> AccessUrl {
    AccessUrl { host: "localhost".into(), port, is_plain: false }
}

struct MockProvider {
    /// The status of every response, unless 0. A value below 100 makes that many requests hang.
    status: Arc<AtomicU16>,
    access: AccessUrl,
    ca: rustls::RootCertStore,
    connections: Arc<AtomicUsize>,
    /// A lock that makes handshakes hang while it is held.
    gate: Arc<tokio::sync::Mutex<()>>,
    /// Releases the requests with the behaviour [`WAITS`].
    release: Arc<Notify>,
    /// How long a link waits for a response.
    reply_timeout: Duration,
    overdue: Duration,
}

impl MockProvider {
    fn client_tls(&self) -> Arc<rustls::ClientConfig> {
        let tls = rustls::ClientConfig::builder_with_provider(crypto_provider());
        let tls = tls.with_safe_default_protocol_versions().unwrap();
        Arc::new(tls.with_root_certificates(self.ca.clone()).with_no_client_auth())
    }
}

/// Starts a mock provider on a port that the system chooses.
async fn start_mock() -> MockProvider {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let mut ca = rustls::RootCertStore::empty();
    ca.add(made.cert.der().clone()).unwrap();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (connections, release) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let (count, go) = (Arc::clone(&connections), Arc::clone(&release));
    let status = Arc::new(AtomicU16::new(0));
    let forced = Arc::clone(&status);
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let entrance = Arc::clone(&gate);
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::Relaxed);
            let (acceptor, go, forced) = (acceptor.clone(), Arc::clone(&go), Arc::clone(&forced));
            let entrance = Arc::clone(&entrance);
            tokio::spawn(async move {
                drop(entrance.lock().await);
                if let Ok(stream) = acceptor.accept(tcp).await {
                    serve(stream, &go, &forced).await;
                }
            });
        }
    });
    let [reply_timeout, overdue] = [Duration::from_secs(30); 2];
    MockProvider {
        status,
        access: local(port),
        ca,
        connections,
        gate,
        release,
        reply_timeout,
        overdue,
    }
}

async fn serve(
    mut stream: tokio_rustls::server::TlsStream<tokio::net::TcpStream>,
    go: &Notify,
    forced: &AtomicU16,
) {
    let mut buffer = vec![0; 4096];
    while let Ok(length) = stream.read(&mut buffer).await {
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        let Some(path) = text.split(' ').nth(1) else { return };
        // The adapter for your own provider sends only probes here.
        let absent = path.strip_prefix("/charges/").map(|id| {
            let body = format!(r#"{{"status":"NOT_FOUND","charge_no":"{id}"}}"#);
            format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        });
        let behaviour: u64 = if absent.is_some() { RESPONDS } else { path[1..].parse().unwrap() };
        if behaviour == HANGS_UP {
            return;
        }
        if behaviour == WAITS {
            go.notified().await;
        }
        let status = forced.load(Ordering::Relaxed);
        if (1..100).contains(&status) {
            forced.store(status - 1, Ordering::Relaxed);
            return std::future::pending().await;
        }
        let rejection = format!("HTTP/1.1 {status} No\r\nx-said: no\r\ncontent-length: 0\r\n\r\n");
        let response = match behaviour {
            _ if status != 0 => &rejection,
            REDIRECTS => "HTTP/1.1 307 Elsewhere\r\nlocation: /1\r\ncontent-length: 0\r\n\r\n",
            FAILS => "HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n",
            _ => absent
                .as_deref()
                .unwrap_or("HTTP/1.1 200 OK\r\nx-said: yes\r\ncontent-length: 2\r\n\r\nok"),
        };
        if stream.write_all(response.as_bytes()).await.is_err() || behaviour == RESPONDS_AND_CLOSES
        {
            return;
        }
    }
}

fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

fn request(priority: Priority, operation: Operation, sequence: u64, merchant: &str) -> Send {
    let (amount, currency) = (Amount::new(100).unwrap(), Currency::new(*b"CNY").unwrap());
    let request = ChannelRequest {
        kind: if operation == Operation::Charge { kind::CHARGE } else { kind::QUERY },
        charge_no: charge_number(&[7; 16], 1),
        refund_no: None,
        amount,
        currency,
        time_expire_ms: 0,
    };
    let payer =
        Payer { client_ip: [0; 16], content: content("134567890123456789", "", &[]).into() };
    let details = ProviderRequest {
        card: None,
        account: "1900000109/19".into(),
        grant: None,
        total: amount,
        begun_ms: 0,
        charge_begun_ms: 0,
        freezes: false,
        store: None,
        receiver: None,
        method: Method::Micropay,
        scene: Scene::Pos,
        channel_ref: protocol::id::ShortText::EMPTY,
        reason: None,
        mch_id: MchId::parse(merchant.as_bytes()).unwrap(),
        out_trade_no: OutTradeNo::parse(b"a").unwrap(),
        may_be_retry: false,
        payer: Some((Method::Micropay, Scene::Pos, Arc::new(payer))),
    };
    let operation = OperationId {
        shard: 0,
        sequence,
        operation,
        ordinal: 1,
        phase: crate::engine::input::Phase::Open,
    };
    let details = Some(Arc::new(details));
    let since_us = crate::clock::mono_us();
    Send { channel: 1, operation, term: 1, since_us, priority, request, provider: details }
}

struct World {
    link: HttpLink,
    state: Arc<ProviderState>,
    events: mpsc::UnboundedReceiver<LinkEvent>,
}

impl World {
    async fn new(mock: &MockProvider, access: Vec<AccessUrl>, connections: u16) -> Self {
        let mut world = Self::unconfirmed(mock, access, connections);
        while world.verdicts().await.confirmed.is_empty() {}
        world
    }

    async fn verdicts(&mut self) -> Arc<KeyVerdicts> {
        loop {
            if let LinkEvent::Verdicts(verdicts) = self.events.recv().await.unwrap() {
                return verdicts;
            }
        }
    }

    fn unconfirmed(mock: &MockProvider, access: Vec<AccessUrl>, connections: u16) -> Self {
        Self::with(Box::new(StubAdapter), mock, access, connections)
    }

    fn with(
        keys: Box<dyn Adapter>,
        mock: &MockProvider,
        access: Vec<AccessUrl>,
        connections: u16,
    ) -> Self {
        let state = Arc::<ProviderState>::default();
        let settings = Settings {
            kek: crate::secret::Kek::new(&[1; 32]).into(),
            proxy: None,
            state: Arc::clone(&state),
            name: "played".into(),
            access,
            connections,
            reply_timeout: mock.reply_timeout,
            queue_budget: None,
            overdue: mock.overdue,
            write_timeout: Duration::from_secs(3),
            tls: mock.client_tls(),
        };
        let (sender, events) = mpsc::unbounded_channel();
        Self {
            link: start_on(SignerThreads::start(2).unwrap(), settings, loaded(keys).into(), sender)
                .unwrap(),
            state,
            events,
        }
    }

    fn send(&self, operation: Operation, sequence: u64) {
        let hold = Duration::from_secs(if sequence == LATE { 0 } else { 20 });
        self.send_within(operation, sequence, hold);
    }

    fn send_within(&self, operation: Operation, sequence: u64, hold: Duration) {
        self.send_as(Priority::of(operation), operation, sequence, hold);
    }

    fn send_as(&self, priority: Priority, operation: Operation, sequence: u64, hold: Duration) {
        let send = request(priority, operation, sequence, "m");
        assert!(self.link.send(&send, SendBy::after(hold)));
    }

    /// The next evidence, with the sequence number of its payment.
    async fn evidence(&mut self) -> (u64, Evidence) {
        loop {
            if let Some(LinkEvent::Evidence(operation, evidence)) = self.events.recv().await {
                return (operation.sequence, evidence);
            }
        }
    }
}

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

#[tokio::test]
async fn a_commands_get_returns_the_body() {
    let mock = start_mock().await;
    let (client, port) = (Client::new(mock.client_tls(), mock.reply_timeout), mock.access.port);
    let get = move || client.get(("localhost", port), format!("/{RESPONDS}"));
    assert_eq!(tokio::task::spawn_blocking(get).await.unwrap().unwrap(), b"ok");
}

#[test]
fn responses_arrive_and_connections_are_reused() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        let before = mock.connections.load(Ordering::Relaxed);
        for _ in 0..3 {
            world.send(Operation::Query, RESPONDS);
            let (sequence, evidence) = world.evidence().await;
            let success =
                matches!(evidence, Evidence::Response { status: ChannelStatus::Success, .. });
            assert!(sequence == RESPONDS && success, "{evidence:?}");
        }
        assert_eq!(mock.connections.load(Ordering::Relaxed), before + 1);
    });
}

#[test]
fn a_request_that_met_a_closed_connection_takes_another_one() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        for _ in 0..5 {
            world.send(Operation::Query, RESPONDS_AND_CLOSES);
            let (_, evidence) = world.evidence().await;
            // If it was written just as the connection closed, its outcome is unknown.
            assert!(!evidence.is_unsent(), "{evidence:?}");
        }
    });
}

#[test]
fn a_provider_whose_new_connections_fail_is_not_flooded() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        let before = mock.connections.load(Ordering::Relaxed);
        world.send(Operation::Query, UNWRITABLE);
        let (sequence, evidence) = world.evidence().await;
        assert!(sequence == UNWRITABLE && matches!(evidence, Evidence::NotSent), "{evidence:?}");
        assert_eq!(mock.connections.load(Ordering::Relaxed), before + 1);
    });
}

#[test]
fn a_connection_that_ends_without_a_response_leaves_the_outcome_unknown() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        world.send(Operation::Charge, HANGS_UP);
        let (sequence, evidence) = world.evidence().await;
        assert!(sequence == HANGS_UP && matches!(evidence, Evidence::Lost), "{evidence:?}");
    });
}

#[test]
fn a_failing_provider_is_reported_unreachable_and_recovers_without_a_payment() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        (0..5).for_each(|_| world.send(Operation::Charge, HANGS_UP));
        let mut reached = Vec::new();
        while reached.len() < 2 {
            if let LinkEvent::Reachable(is) = world.events.recv().await.unwrap() {
                reached.push(is);
            }
        }
        assert_eq!(reached, [false, true]);
    });
}

#[test]
fn a_redirect_is_not_followed() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        world.send(Operation::Charge, REDIRECTS);
        let (_, evidence) = world.evidence().await;
        // At the redirect's target, the charge would succeed.
        let doubt =
            matches!(evidence, Evidence::Response { status: ChannelStatus::Unavailable, .. });
        assert!(doubt, "{evidence:?}");
    });
}

#[test]
fn a_query_is_sent_although_all_addresses_have_failed() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        (0..5).for_each(|_| world.send(Operation::Charge, HANGS_UP));
        while !matches!(world.events.recv().await.unwrap(), LinkEvent::Reachable(false)) {}
        world.send(Operation::Query, RESPONDS);
        let evidence = loop {
            if let (RESPONDS, evidence) = world.evidence().await {
                break evidence;
            }
        };
        assert!(matches!(evidence, Evidence::Response { .. }), "{evidence:?}");
    });
}

#[test]
fn three_stale_responses_in_a_row_report_clock_skew_until_one_verifies() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        for does in [STALE, STALE, RESPONDS, STALE, STALE, STALE, STALE, RESPONDS] {
            world.send(Operation::Query, does);
        }
        let (mut responses, mut reported) = (0, Vec::new());
        while responses < 8 {
            match world.events.recv().await.unwrap() {
                LinkEvent::Evidence(..) => responses += 1,
                LinkEvent::ClockSkew(is) => reported.push((responses + 1, is)),
                _ => {}
            }
        }
        assert_eq!(reported, [(6, true), (8, false)], "with which response");
    });
}

#[test]
fn an_unreachable_provider_does_not_count_against_the_keys() {
    run(async {
        let (mock, untrusted) = (start_mock().await, start_mock().await);
        let verdicts = World::unconfirmed(&mock, vec![untrusted.access], 1).verdicts().await;
        assert_eq!((verdicts.confirmed.len(), verdicts.unchecked.len()), (0, 1));
    });
}

#[test]
fn merchants_take_turns_for_a_connection() {
    let queue = super::queue::Queue::new(1, Duration::from_secs(600));
    let push = |sequence, merchant| {
        let send = request(Priority::Normal, Operation::Charge, sequence, merchant);
        queue.push(super::queue::Job::new(send, SendBy::after(Duration::from_secs(600))));
    };
    let pop = || queue.pop(OpenMax::default()).map(|job| job.send.operation.sequence);
    (1..=6).for_each(|sequence| push(sequence, "busy"));
    assert_eq!(pop(), Some(1));
    [(10, "a"), (20, "b"), (11, "a")].into_iter().for_each(|(at, merchant)| push(at, merchant));
    assert_eq!(Vec::from_iter(std::iter::from_fn(pop)), [2, 3, 10, 20, 4, 11, 5, 6]);
}

#[tokio::test]
async fn bulk_work_leaves_connections_to_charges_and_is_returned_if_it_waits() {
    let mock = start_mock().await;
    let mut world = World::new(&mock, vec![mock.access.clone()], 4).await;
    let hold = Duration::from_secs(600);
    (0..6).for_each(|_| world.send_as(Priority::Bulk, Operation::Query, WAITS, hold));
    world.send(Operation::Charge, RESPONDS);
    let mut received = Vec::new();
    while received.len() < 5 {
        received.push(world.evidence().await);
    }
    received.sort_by_key(|(sequence, _)| *sequence != RESPONDS);
    assert!(matches!(received[0], (RESPONDS, Evidence::Response { .. })), "{received:?}");
    let is_returned = |it: &(u64, _)| matches!(it.1, Evidence::Throttled { by_provider: false });
    assert!(received[1..].iter().all(is_returned), "{received:?}");
}

#[test]
fn slow_charges_never_delay_a_query() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 4).await;
        for _ in 0..8 {
            world.send(Operation::Charge, WAITS);
        }
        world.send(Operation::Query, RESPONDS);
        assert_eq!(world.evidence().await.0, RESPONDS);
        for _ in 0..8 {
            mock.release.notify_one();
            assert_eq!(world.evidence().await.0, WAITS);
        }
    });
}

#[test]
fn an_expired_request_is_not_signed() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        world.send(Operation::Charge, LATE);
        assert!(matches!(world.evidence().await, (LATE, Evidence::NotSentYet(_))));
        assert!(!LATE_WAS_SIGNED.load(Ordering::Relaxed));
    });
}

#[test]
fn a_request_is_given_up_at_its_deadline_while_no_connection_is_free() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        for does in [WAITS, WAITS, LATE] {
            world.send(Operation::Charge, does);
        }
        assert!(matches!(world.evidence().await, (LATE, Evidence::NotSentYet(_))));
        mock.release.notify_one();
        assert!(
            matches!(world.evidence().await, (WAITS, Evidence::Response { .. })),
            "not timed out"
        );
    });
}

#[test]
fn the_providers_remarks_are_stored_without_the_payers_barcode() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        mock.status.store(403, Ordering::Relaxed);
        world.send(Operation::Charge, RESPONDS);
        world.evidence().await;
        let kept =
            world.state.remarks(&MchId::parse(b"m").unwrap(), &OutTradeNo::parse(b"a").unwrap());
        assert_eq!(kept[0].text, "charge: HTTP 403, code (payer), request no");
    });
}

#[test]
fn an_unwritten_request_counts_as_not_sent_and_another_address_is_tried() {
    run(async {
        let mock = start_mock().await;
        // Nothing listens on this port: it was free a moment ago.
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
        let dead = local(closed);
        let mut world = World::new(&mock, vec![dead, mock.access.clone()], 1).await;
        world.send(Operation::Charge, RESPONDS);
        let (_, evidence) = world.evidence().await;
        assert!(matches!(evidence, Evidence::Response { .. }), "{evidence:?}");
    });
}

#[test]
fn addresses_are_names_with_https_or_loopback() {
    let access = |url: &str| AccessUrl::parse(url).map(|access| (access.host, access.port));
    assert_eq!(access("https://api.example.com"), Some(("api.example.com".into(), 443)));
    assert_eq!(access("https://localhost:18600"), Some(("localhost".into(), 18_600)));
    assert_eq!(access("http://127.0.0.1:8080/"), Some(("127.0.0.1".into(), 8080)));
    for wrong in [
        "http://a",
        "http://10.0.0.1",
        "ftp://localhost",
        "https://",
        "https://a:0",
        "https://a:b",
        "https://a/path",
        "a",
    ] {
        assert_eq!(access(wrong), None, "{wrong}");
    }
}

#[test]
fn charges_leave_a_quarter_of_the_connections_to_urgent_requests() {
    let queue = super::queue::Queue::new(8, Duration::from_secs(600));
    let start = |priority, operation| {
        for sequence in 0..8 {
            let until = SendBy::after(Duration::from_secs(600));
            queue.push(super::queue::Job::new(request(priority, operation, sequence, "m"), until));
        }
        Vec::from_iter(std::iter::from_fn(|| queue.pop(OpenMax::default())))
    };
    let charges = start(Priority::Normal, Operation::Charge);
    assert_eq!(charges.len(), 6);
    assert!(!start(Priority::Urgent, Operation::Query).is_empty());
}

#[test]
fn charges_and_recovery_share_the_providers_limit() {
    let queue = super::queue::Queue::new(2_048, Duration::from_secs(600));
    let classes = [Priority::Urgent, Priority::Normal, Priority::Bulk];
    set_virtual_time(0);
    for priority in classes.repeat(20) {
        let until = SendBy::after(Duration::from_secs(600));
        queue.push(super::queue::Job::new(request(priority, Operation::Query, 1, "m"), until));
    }
    let open =
        Vec::from_iter(std::iter::from_fn(|| queue.pop(OpenMax { all: Some(10), tight: None })));
    let count = |class| open.iter().filter(|it| it.send.priority == class).count();
    assert_eq!(classes.map(count), [4, 5, 1]);
}

#[test]
fn charges_in_doubt_wait_for_their_own_limit_and_hold_up_nothing_else() {
    let queue = super::queue::Queue::new(2_048, Duration::from_secs(600));
    let classes = [Priority::Recovery, Priority::Urgent, Priority::Normal];
    set_virtual_time(0);
    for priority in classes.repeat(20) {
        let until = SendBy::after(Duration::from_secs(600));
        queue.push(super::queue::Job::new(request(priority, Operation::Query, 1, "m"), until));
    }
    let pop = || queue.pop(OpenMax { all: None, tight: Some(7) });
    let open = Vec::from_iter(std::iter::from_fn(pop));
    let count = |class| open.iter().filter(|it| it.send.priority == class).count();
    assert_eq!(classes.map(count), [6, 20, 20]);
    let others = Vec::from_iter(open.into_iter().filter(|it| it.send.priority != classes[0]));
    assert_eq!(Vec::from_iter(std::iter::from_fn(pop)).len(), 6);
    drop(others);
    assert_eq!(Vec::from_iter(std::iter::from_fn(pop)).len(), 7);
}

#[test]
fn a_busy_slow_provider_gets_more_recoveries_than_a_quiet_one() {
    set_virtual_time(0);
    // Charges take twice the tight budget, so they alone exceed its limit.
    for (tight, expected) in [(15, 6), (60, 6), (600, 60)] {
        let queue = super::queue::Queue::new(2_048, Duration::from_secs(600));
        let start = |priority, operation, count: u32| {
            for _ in 0..count {
                let until = SendBy::after(Duration::from_secs(600));
                queue.push(super::queue::Job::new(request(priority, operation, 1, "m"), until));
            }
            let open_max = OpenMax { all: None, tight: Some(tight) };
            Vec::from_iter(std::iter::from_fn(|| queue.pop(open_max)))
        };
        let _charges = start(Priority::Normal, Operation::Charge, 2 * tight);
        assert_eq!(start(Priority::Recovery, Operation::Query, 100).len(), expected, "{tight}");
    }
}

#[test]
fn a_query_must_be_sent_before_the_engine_times_it_out() {
    set_virtual_time(0);
    for timeout in [1, 3, 5].map(Duration::from_secs) {
        let queue = super::queue::Queue::new(8, timeout);
        let send = Send { since_us: 0, ..request(Priority::Urgent, Operation::Query, 1, "m") };
        queue.push(super::queue::Job::new(send, SendBy::after(Duration::from_millis(3_500))));
        assert!(
            queue.pop(OpenMax::default()).unwrap().until < SendBy::after(timeout),
            "{timeout:?}"
        );
    }
}

#[test]
fn queries_and_reversals_wait_equally_long_and_leave_the_provider_its_time() {
    let queue = super::queue::Queue::new(8, Duration::from_secs(5));
    set_virtual_time(0);
    for operation in [Operation::Query, Operation::Reverse, Operation::Charge] {
        let send = Send { since_us: 0, ..request(Priority::Urgent, operation, 1, "m") };
        queue.push(super::queue::Job::new(send, SendBy::after(Duration::from_millis(3_500))));
    }
    set_virtual_time(1_000_000);
    let mut expired = Vec::new();
    queue.expire(|job| expired.push((job.send.operation.operation, job.too_late().is_unsent())));
    assert_eq!(expired, [(Operation::Query, true), (Operation::Reverse, true)]);
}
