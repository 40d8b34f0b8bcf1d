//! A webhook receiver that records its requests, and responds as the test configures.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use data_encoding::BASE64;
use protocol::sign::HmacKey;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;
use tests::{Deployment, wait_until};

use crate::http::{Caller, order};

pub const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
pub const ACCEPTED: &str = "204 No Content";

#[derive(Clone)]
pub struct Shop {
    pub port: u16,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

struct State {
    /// Status line and headers of the next responses.
    response: &'static str,
    messages: Vec<Message>,
}

#[derive(Clone)]
pub struct Message {
    pub order_id: String,
    /// When the message arrived, before its response was written.
    pub at: Instant,
    pub is_accepted: bool,
    head: String,
    pub body: String,
}

impl Shop {
    pub fn open() -> Self {
        Self::listen(None)
    }

    /// Listens with a certificate from the deployment's CA, which the system does not trust.
    pub fn with_tls(deployment: &Deployment) -> Self {
        let chain = CertificateDer::pem_file_iter(deployment.file("certs/site-1.pem")).unwrap();
        let key = PrivateKeyDer::from_pem_file(deployment.file("certs/site-1.key")).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain.map(Result::unwrap).collect(), key);
        Self::listen(Some(Arc::new(tls.unwrap())))
    }

    fn listen(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let shop = Self {
            port: listener.local_addr().unwrap().port(),
            scheme: if tls.is_some() { "https" } else { "http" },
            state: Arc::new(Mutex::new(State { response: ACCEPTED, messages: Vec::new() })),
        };
        let served = shop.clone();
        std::thread::spawn(move || {
            for tcp in listener.incoming().flatten() {
                let (shop, tls) = (served.clone(), tls.clone());
                std::thread::spawn(move || match tls {
                    Some(tls) => {
                        shop.serve(StreamOwned::new(ServerConnection::new(tls).ok()?, tcp))
                    }
                    None => shop.serve(tcp),
                });
            }
        });
        shop
    }

    /// Serves requests until the connection closes.
    fn serve(&self, stream: impl Read + Write) -> Option<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                stream.read_line(&mut head).ok().filter(|length| *length > 0)?;
            }
            let mut body = vec![0; header(&head, "content-length").parse().unwrap()];
            stream.read_exact(&mut body).ok()?;
            let body = String::from_utf8(body).unwrap();
            let json: Value = serde_json::from_str(&body).unwrap();
            let order_id = json["data"]["out_trade_no"].as_str().unwrap().to_owned();
            let mut state = self.state.lock().unwrap();
            let (response, at) = (state.response, Instant::now());
            state.messages.push(Message {
                order_id,
                at,
                is_accepted: response == ACCEPTED,
                head,
                body,
            });
            drop(state);
            let response = format!("HTTP/1.1 {response}\r\nContent-Length: 0\r\n\r\n");
            stream.get_mut().write_all(response.as_bytes()).ok()?;
        }
    }

    pub fn url(&self) -> String {
        format!("{}://127.0.0.1:{}/in", self.scheme, self.port)
    }

    /// Returns its `[[webhooks]]` table for an HTTP API server's file, without a secret.
    pub fn table(&self, name: &str, merchant: &str) -> String {
        let (scheme, port) = (self.scheme, self.port);
        format!(
            "\n[[webhooks]]\nname = \"{name}\"\nurl = \"{scheme}://127.0.0.1:{port}/in\"\n\
             merchants = [\"{merchant}\"]\n"
        )
    }

    pub fn respond_with(&self, response: &'static str) {
        self.state.lock().unwrap().response = response;
    }

    pub fn messages(&self) -> Vec<Message> {
        self.state.lock().unwrap().messages.clone()
    }

    /// Waits until the shop has accepted the message about a payment.
    pub fn receive(&self, order_id: &str) -> Message {
        let find =
            || self.messages().into_iter().find(|it| it.is_accepted && it.order_id == order_id);
        wait_until(&format!("the shop takes {order_id}"), || find().is_some());
        find().unwrap()
    }
}

impl Message {
    pub fn id(&self) -> &str {
        header(&self.head, "webhook-id")
    }

    pub fn is_signed_with(&self, secret: &str) -> bool {
        let key = HmacKey::new(&BASE64.decode(&secret.as_bytes()["whsec_".len()..]).unwrap());
        let [id, timestamp, signatures] =
            ["id", "timestamp", "signature"].map(|it| header(&self.head, &format!("webhook-{it}")));
        let signature = key.sign(format!("{id}.{timestamp}.{}", self.body).as_bytes());
        signatures.split(' ').any(|it| it == format!("v1,{}", BASE64.encode(signature.as_ref())))
    }
}

fn header<'h>(head: &'h str, name: &str) -> &'h str {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap()
}

/// Makes a payment whose outcome is an event.
pub fn pay(caller: &Caller, order_id: &str) {
    let paid = caller.send("PUT", order_id, &order(100).replacen('{', "{\"notify\":\"yes\",", 1));
    assert_eq!((paid.status, paid.json()["state"].as_str()), (200, Some("PAID")), "{paid:?}");
}
