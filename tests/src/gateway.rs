//! A gateway with one QUIC connection and one stream. It can also misbehave, which the product's
//! own client cannot.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use protocol::client::Signer;
use protocol::code::{Method, Scene};
use protocol::frame::{HEADER_LEN, Header};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::message::{
    Auth, Hello, OrderRef, OrderReply, OrderRequest, Pay, Refund, RefundReply, Tags, kind,
};
use protocol::money::{Amount, Currency};
use protocol::sign::SigningKey;
use quinn::crypto::rustls::QuicClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Deployment;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Credentials<'a> {
    pub alpn: &'a [u8],
    pub identity: Option<(&'a Path, &'a Path)>,
}

pub async fn connect(
    deployment: &Deployment,
    credentials: &Credentials<'_>,
) -> Result<quinn::Connection, String> {
    let address: SocketAddr = deployment.address("gateway", "listen").parse().expect("an address");
    client(deployment, credentials)
        .connect(address, "site-1.site.payswitch")
        .map_err(|error| error.to_string())?
        .await
        .map_err(|error| error.to_string())
}

pub fn client(deployment: &Deployment, credentials: &Credentials<'_>) -> quinn::Endpoint {
    let mut roots = rustls::RootCertStore::empty();
    for ca in CertificateDer::pem_file_iter(deployment.file("certs/ca.pem")).expect("the CAs") {
        roots.add(ca.expect("PEM")).expect("a usable CA");
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots);
    let mut tls = match credentials.identity {
        Some((cert, key)) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_file(cert).expect("a certificate")],
                PrivateKeyDer::from_pem_file(key).expect("a key"),
            )
            .expect("they belong together"),
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = vec![credentials.alpn.to_vec()];
    let crypto = QuicClientConfig::try_from(tls).expect("QUIC ciphers");
    let mut endpoint = quinn::Endpoint::client(([127, 0, 0, 1], 0).into()).expect("a socket");
    let mut transport = quinn::TransportConfig::default();
    // A test may block the thread that runs its connection.
    transport.max_idle_timeout(quinn::IdleTimeout::try_from(Duration::from_secs(120)).ok());
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport));
    endpoint.set_default_client_config(config);
    endpoint
}

#[derive(Clone)]
pub struct Merchant {
    pub id: MchId,
    pub key_id: u32,
    pub key: SigningKey,
    /// How far its clock is ahead of the true one.
    pub ahead_ms: i64,
}

impl Merchant {
    pub fn signer(&self) -> Signer {
        Signer::new(self.key_id, self.key.clone())
    }

    pub fn now_ms(&self) -> u64 {
        now_ms().saturating_add_signed(self.ahead_ms)
    }
}

/// Returns the merchant at this index in `gateway-merchants.toml`.
pub fn merchant(deployment: &Deployment, at: usize) -> Merchant {
    let text =
        std::fs::read_to_string(deployment.file("gateway-merchants.toml")).expect("the file");
    let table: toml::Table = text.parse().expect("TOML");
    let entry = &table["merchants"].as_array().expect("a list")[at];
    let key = &entry["keys"].as_array().expect("keys")[0];
    let secret = switch::hex::decode(key["secret"].as_str().expect("a secret")).expect("hex");
    let signing = match key["kind"].as_str() {
        Some("ed25519") => SigningKey::ed25519(&secret.try_into().expect("32 bytes")),
        _ => SigningKey::hmac(&secret),
    };
    Merchant {
        id: MchId::parse(entry["id"].as_str().expect("an id").as_bytes()).expect("an id"),
        key_id: key["key_id"].as_integer().expect("a number") as u32,
        key: signing,
        ahead_ms: 0,
    }
}

pub fn by_id(id: &str) -> OrderRef {
    OrderRef::OutTradeNo(OutTradeNo::parse(id.as_bytes()).expect("a number"))
}

pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

pub fn pay(merchant: &Merchant, id: &str, amount: i64) -> Pay<'static> {
    Pay {
        mch_id: merchant.id,
        out_trade_no: OutTradeNo::parse(id.as_bytes()).expect("a number"),
        amount: Amount::new(amount).expect("an amount"),
        currency: Currency::new(*b"CNY").expect("a currency"),
        method: Method::Wallet,
        scene: Scene::App,
        payer_token: b"tok_test",
        device_id: b"",
        client_ip: [0; 16],
        time_expire_ms: merchant.now_ms() + 600_000,
        notify: b"",
        wait_ms: 0,
        tags: Tags::default(),
        auth: auth(merchant),
        second: Auth::NONE,
    }
}

pub fn auth(merchant: &Merchant) -> Auth<'static> {
    Auth { key_id: merchant.key_id, timestamp_ms: merchant.now_ms(), nonce: 7, signature: &[] }
}

pub fn signed_pay(merchant: &Merchant, pay: &Pay<'_>, correlation: u64) -> Vec<u8> {
    let mut canonical = Vec::new();
    pay.canonical(&mut canonical);
    let mut signature = [0; 64];
    let len = merchant.key.sign(&canonical, &mut signature);
    let auth = Auth { signature: &signature[..len], ..pay.auth };
    let mut frame = Vec::new();
    Pay { auth, ..*pay }.encode_frame(correlation, &mut frame);
    frame
}

pub fn signed_order(merchant: &Merchant, kind: u8, order: OrderRef, correlation: u64) -> Vec<u8> {
    let request = OrderRequest {
        mch_id: merchant.id,
        order,
        refresh: false,
        wait_ms: 0,
        auth: auth(merchant),
    };
    signed_request(merchant, kind, request, correlation)
}

pub fn signed_request(
    merchant: &Merchant,
    kind: u8,
    request: OrderRequest<'_>,
    correlation: u64,
) -> Vec<u8> {
    let mut canonical = Vec::new();
    request.canonical(kind, &mut canonical);
    let mut signature = [0; 64];
    let len = merchant.key.sign(&canonical, &mut signature);
    let auth = Auth { signature: &signature[..len], ..request.auth };
    let mut frame = Vec::new();
    OrderRequest { auth, ..request }.encode_frame(kind, correlation, &mut frame);
    frame
}

pub fn signed_refund(
    merchant: &Merchant,
    order: OrderRef,
    id: &str,
    amount: i64,
    correlation: u64,
) -> Vec<u8> {
    let mut refund = Refund {
        mch_id: merchant.id,
        order,
        out_refund_no: OutRefundNo::parse(id.as_bytes()).expect("a number"),
        amount: Amount::new(amount).expect("an amount"),
        currency: Currency::new(*b"CNY").expect("a currency"),
        reason: b"",
        wait_ms: 0,
        auth: auth(merchant),
    };
    let mut canonical = Vec::new();
    refund.canonical(&mut canonical);
    let mut signature = [0; 64];
    let len = merchant.key.sign(&canonical, &mut signature);
    refund.auth.signature = &signature[..len];
    let mut frame = Vec::new();
    refund.encode_frame(correlation, &mut frame);
    frame
}

pub struct Gateway {
    pub quic: quinn::Connection,
    send: quinn::SendStream,
    recv: quinn::RecvStream,
    pub hello: Hello,
}

impl Gateway {
    pub async fn open(deployment: &Deployment) -> Self {
        let (cert, key) = (deployment.file("certs/gw-1.pem"), deployment.file("certs/gw-1.key"));
        let credentials = Credentials { alpn: b"payswitch/1", identity: Some((&cert, &key)) };
        Self::from_connection(connect(deployment, &credentials).await.expect("a connection")).await
    }

    pub async fn from_connection(quic: quinn::Connection) -> Self {
        let mut control = quic.accept_uni().await.expect("the control stream");
        let (header, body) = frame(&mut control).await.expect("HELLO");
        assert_eq!(header.kind, kind::HELLO);
        let (send, recv) = quic.open_bi().await.expect("a stream");
        Self { hello: Hello::decode(&body).expect("HELLO"), quic, send, recv }
    }

    /// Returns once the site has been sent the close. If the runtime ended before that, the
    /// connection would count towards `connections_per_identity_max` until its idle timeout.
    pub async fn close(self) {
        let sent = || self.quic.stats().udp_tx.datagrams;
        let before = sent();
        self.quic.close(0_u8.into(), b"");
        // Bounded, because nothing is sent if the site has closed it first.
        for _ in (0..100).take_while(|_| sent() == before) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub async fn write(&mut self, bytes: &[u8]) {
        self.send.write_all(bytes).await.expect("written");
    }

    pub async fn try_write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.send.write_all(bytes).await.map_err(|error| error.to_string())
    }

    pub async fn read(&mut self) -> Result<(Header, Vec<u8>), String> {
        frame(&mut self.recv).await
    }

    pub async fn order(&mut self, bytes: &[u8]) -> OrderReply {
        self.write(bytes).await;
        let (header, body) = self.read().await.expect("a response");
        assert!(header.kind & kind::REPLY != 0 && header.kind != kind::ERROR, "{header:?}");
        OrderReply::decode(&body).expect("an order reply")
    }

    pub async fn refund(&mut self, bytes: &[u8]) -> RefundReply {
        self.write(bytes).await;
        let (_, body) = self.read().await.expect("a response");
        RefundReply::decode(&body).expect("a refund reply")
    }
}

pub async fn frame(recv: &mut quinn::RecvStream) -> Result<(Header, Vec<u8>), String> {
    let read = async {
        let mut head = [0; HEADER_LEN];
        recv.read_exact(&mut head).await.map_err(|error| error.to_string())?;
        let header = Header::decode(&head).map_err(|error| format!("{error:?}"))?;
        let mut body = vec![0; header.length as usize];
        recv.read_exact(&mut body).await.map_err(|error| error.to_string())?;
        Ok((header, body))
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, read)
        .await
        .map_err(|_| "no response in time".to_owned())?
}
