//! Tests where webhook requests may go, and how their failures are reported.

use super::*;
use crate::config::merchants::parse_range;
use crate::config::{Address, Proxy};
use crate::egress::Egress;
use crate::webhooks::outcome::Failure;
use crate::webhooks::sender::{AllowedHosts, Lookup};
use rustls::pki_types::PrivateKeyDer;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A sender whose name lookups return these addresses, one after the other, and then fail.
fn sender(allowed: &[&str], resolved: Vec<SocketAddr>) -> Arc<Sender> {
    let (_dir, mut config) = crate::tests::config();
    config.http.webhook_networks = allowed.iter().map(|it| parse_range(it).unwrap()).collect();
    let (mut sender, resolved) =
        (Sender::stored(&config).unwrap(), Mutex::new(resolved.into_iter()));
    let AllowedHosts::Filtered(filter) = &mut sender.hosts else { panic!("no filter") };
    filter.resolve = Box::new(move |_: Address| -> Lookup {
        let next = resolved.lock().unwrap().next().map(|address| vec![address]);
        Box::pin(std::future::ready(next.ok_or_else(|| std::io::Error::other("unknown"))))
    });
    Arc::new(sender)
}

/// A listener that no request may reach.
fn forbidden(address: &str) -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind(address).unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Responds to one request, in plain text.
fn responding(response: String) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let (mut tcp, _) = listener.accept().unwrap();
        tcp.read_exact(&mut [0]).unwrap();
        tcp.write_all(response.as_bytes()).unwrap();
        drop(tcp.read_to_end(&mut Vec::new()));
    });
    address
}

async fn result(sender: &Arc<Sender>, url: &str) -> DeliveryResult {
    Target::stored(&endpoint(url), sender).send(&event(1, 1)).await.attempt.result
}

#[tokio::test]
async fn a_non_public_address_gets_no_connection() {
    let (listener, address) = forbidden("127.0.0.1:0");
    let sender = sender(&[], vec![address]);
    for origin in ["https://shop.test", "http://127.0.0.1", "https://[::ffff:127.0.0.1]"] {
        let url = format!("{origin}:{}/", address.port());
        assert_eq!(result(&sender, &url).await, DeliveryResult::AddressBlocked, "{url}");
    }
    assert!(listener.accept().is_err());
}

#[tokio::test]
async fn a_name_is_checked_again_for_each_connection() {
    let allowed = responding("this is not TLS".to_owned());
    let (listener, rebound) = forbidden(&format!("127.0.0.2:{}", allowed.port()));
    let sender = sender(&["127.0.0.1"], vec![allowed, rebound]);
    let url = format!("https://shop.test:{}/", allowed.port());
    for expected in [DeliveryResult::Tls, DeliveryResult::AddressBlocked, DeliveryResult::Dns] {
        assert_eq!(result(&sender, &url).await, expected);
    }
    assert!(listener.accept().is_err());
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let (listener, target) = forbidden("127.0.0.1:0");
    let head = format!("HTTP/1.1 307 Moved\r\nlocation: http://{target}/\r\ncontent-length: 0");
    let url = format!("http://{}?a=b", responding(head + "\r\n\r\n"));
    assert_eq!(result(&sender(&["127.0.0.1"], vec![]), &url).await, DeliveryResult::Rejected);
    assert!(listener.accept().is_err());
}

/// Accepts one request, and returns its text.
async fn accept_request(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"}}") {
        assert!(stream.read_buf(&mut request).await.unwrap() > 0);
    }
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    String::from_utf8(request).unwrap()
}

async fn listen(scheme: &str) -> (tokio::net::TcpListener, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// Serves HTTPS with a self-signed certificate. Returns its URL and that certificate.
async fn with_certificate(name: &str, years: [i32; 2]) -> (String, String) {
    let mut params = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
    [params.not_before, params.not_after] = years.map(|year| rcgen::date_time_ymd(year, 1, 1));
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        );
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let (listener, url) = listen("https").await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            if let Ok(mut tls) = acceptor.accept(tcp).await {
                accept_request(&mut tls).await;
            }
        }
    });
    (url, certificate.pem())
}

/// Sends to a file webhook and to a stored one with the same settings.
async fn assert_both(expected: &str, webhook: impl Fn() -> WebhookSection) {
    let ((_dir, mut config), WebhookSection { url, ca, proxy, .. }) =
        (crate::tests::config(), webhook());
    config.http.webhook_networks = vec![parse_range("127.0.0.1").unwrap()];
    (config.http.webhook_ca, config.http.webhook_proxy) = (ca, proxy);
    let sender = Arc::new(Sender::stored(&config).unwrap());
    let stored = Target::stored(&endpoint(&url.0.to_string()), &sender);
    for target in [Target::for_file(&webhook()).unwrap(), stored] {
        let text = target.send(&event(1, 1)).await.to_string();
        assert!(text.starts_with(expected) && !text.contains("hunter2"), "{expected}: {text}");
    }
}

#[tokio::test]
async fn certificate_errors_name_their_cause() {
    let ca = tempfile::NamedTempFile::new().unwrap();
    for (name, years, is_trusted, expected) in [
        ("127.0.0.1", [2020, 2999], true, "DELIVERED (204)"),
        ("127.0.0.1", [2020, 2999], false, "TLS (CERTIFICATE_UNTRUSTED)"),
        ("127.0.0.1", [2020, 2021], true, "TLS (CERTIFICATE_EXPIRED)"),
        ("127.0.0.1", [2998, 2999], true, "TLS (CERTIFICATE_NOT_YET_VALID)"),
        ("shop.test", [2020, 2999], true, "TLS (CERTIFICATE_WRONG_NAME)"),
    ] {
        let (url, pem) = with_certificate(name, years).await;
        std::fs::write(ca.path(), pem).unwrap();
        let ca = || is_trusted.then(|| ca.path().to_owned());
        assert_both(expected, || WebhookSection { ca: ca(), ..section(&url) }).await;
    }
}

#[tokio::test]
async fn network_and_proxy_errors_name_their_cause() {
    // This socket reserves the port, but does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap();
    let denying = || responding("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n".to_owned());
    let direct = |address: SocketAddr| section(&format!("http://{address}/hunter2"));
    let through = |proxy: SocketAddr| WebhookSection {
        proxy: Some(Proxy::try_from(format!("http://a:hunter2@{proxy}")).unwrap()),
        ..section(&format!("https://{closed}/hunter2"))
    };
    assert_both("CONNECT (REFUSED)", || direct(closed)).await;
    assert_both("REJECTED (403)", || direct(denying())).await;
    assert_both("BROKEN: ", || direct(responding("this is not HTTP".to_owned()))).await;
    assert_both("CONNECT (PROXY_UNREACHABLE)", || through(closed)).await;
    assert_both("CONNECT (PROXY_REJECTED)", || through(denying())).await;
}

#[tokio::test]
async fn timeouts_and_failed_lookups_name_their_cause() {
    let ((_silent, url), short) = (listen("http").await, Duration::from_millis(20));
    let mut sender = Sender::for_file(&section(&url)).unwrap();
    sender.limits.response_time = short;
    assert_eq!(result(&Arc::new(sender), &url).await, DeliveryResult::Timeout);

    let proxy = Proxy::try_from(url).unwrap();
    // A name with a NUL fails before any resolver is queried.
    for (host, proxy, expected) in
        [("a\0b", None, "DNS: "), ("shop.test", Some(&proxy), "CONNECT (PROXY_TIMEOUT)")]
    {
        let until = tokio::time::Instant::now() + short;
        let error = Egress::new(host, 443, proxy).dial(until).await.unwrap_err();
        let outcome = Outcome::new(1, 1, short, Err(Failure::connect(error, proxy.is_some())));
        assert!(outcome.to_string().starts_with(expected), "{outcome}");
    }
}

#[tokio::test]
async fn a_connection_is_reused_only_under_its_own_policy_and_replaced_once_closed() {
    let (listener, url) = listen("http").await;
    tokio::spawn(async move {
        for requests in [2, 1] {
            let mut tcp = listener.accept().await.unwrap().0;
            for _ in 0..requests {
                accept_request(&mut tcp).await;
            }
        }
    });
    let (of_file, stored) = (Target::for_file(&section(&url)).unwrap(), sender(&[], vec![]));
    for _ in 0..3 {
        assert!(of_file.send(&event(1, 1)).await.is_delivered());
        assert_eq!(result(&stored, &url).await, DeliveryResult::AddressBlocked);
    }
}

#[tokio::test]
async fn an_old_key_signs_only_until_it_expires() {
    let ((listener, origin), sender) = (listen("http").await, sender(&["127.0.0.1"], vec![]));
    let (url, payload) = (format!("{origin}?a=b"), event(1, 1));
    for (old_until_ms, signatures) in [(0, 1), (1, 1), (u64::MAX, 2)] {
        let target = Target::stored(&Endpoint { old_until_ms, ..endpoint(&url) }, &sender);
        let received = async { accept_request(&mut listener.accept().await.unwrap().0).await };
        let (_, request) = tokio::join!(target.send(&payload), received);
        let start = origin.replace("http://", "POST /?a=b HTTP/1.1\r\nhost: ");
        assert!(request.starts_with(&start), "{request}");
        assert_eq!(request.matches(" v1,").count(), signatures);
    }
}
