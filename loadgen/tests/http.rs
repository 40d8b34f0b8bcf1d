//! `loadgen run --http` against a mock HTTP API server.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use loadgen_common::ca::{Ca, CertificateSpec};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;

/// An HTTP API server, perhaps behind a load balancer.
#[derive(Default)]
struct Mock {
    /// The paths of all PUT requests.
    paid: Mutex<BTreeSet<String>>,
    /// The balancer responds with 404 to other hosts.
    only_host: Option<&'static str>,
    /// The balancer responds with 429 to payments beyond this many, and closes the connection.
    payments_max: Option<u32>,
    payments: AtomicU32,
    tls: Option<Arc<ServerConfig>>,
}

impl Mock {
    /// Starts the mock, and returns it with its port.
    fn start(self) -> (Arc<Self>, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (mock, port) = (Arc::new(self), listener.local_addr().unwrap().port());
        let served = Arc::clone(&mock);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mock = Arc::clone(&served);
                thread::spawn(move || match mock.tls.clone() {
                    Some(tls) => {
                        serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream), &mock)
                    }
                    None => serve(stream, &mock),
                });
            }
        });
        (mock, port)
    }
}

/// Responds to payments until the peer disconnects. Without a rate limit, the third payment on each
/// connection closes the connection instead.
fn serve(stream: impl Read + Write, mock: &Mock) -> Option<()> {
    let mut reader = BufReader::new(stream);
    for nth in 1.. {
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            (reader.read_line(&mut line).ok()? > 0).then_some(())?;
            if line.trim().is_empty() {
                break;
            }
            head.push(line.trim().to_lowercase());
        }
        let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
        let length = header("content-length: ").map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let known = header("authorization: ") == Some("bearer secret");
        let host = header("host: ").and_then(|host| host.split(':').next());
        let is_limited = |most| mock.payments.fetch_add(1, Ordering::Relaxed) >= most;
        let (status, response) = if mock.only_host.is_some_and(|only| host != Some(only)) {
            (404, "<html>404 Not Found</html>")
        } else if head[0].starts_with("put ") && mock.payments_max.is_some_and(is_limited) {
            (429, "<html>429 Too Many Requests</html>")
        } else if !known {
            (401, r#"{"type":"urn:payswitch:code:UNAUTHORISED","detail":"unknown API token"}"#)
        } else if let Some(path) = head[0].strip_prefix("put ") {
            let order: Value = serde_json::from_slice(&body).unwrap();
            assert!(order["amount"].is_u64() && order["time_expire"].is_u64(), "{order}");
            mock.paid.lock().unwrap().insert(path.to_owned());
            if nth == 3 && mock.payments_max.is_none() {
                return None;
            }
            (200, "{\"state\":\"PAID\"}")
        } else {
            (404, "{\"code\":\"ORDER_NOT_FOUND\"}")
        };
        let length = response.len();
        let close = if status == 429 { "Connection: close\r\n" } else { "" };
        let text =
            format!("HTTP/1.1 {status} x\r\n{close}Content-Length: {length}\r\n\r\n{response}");
        reader.get_mut().write_all(text.as_bytes()).ok()?;
        reader.get_mut().flush().ok()?;
    }
    None
}

/// A gateway's files.
fn files() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| dir.path().join(name);
    let gateway = "name = \"gw-1\"\ncert = \"a\"\nkey = \"b\"\nca = \"c\"\nshards = 12\n\
                   merchants = \"merchants.toml\"\nchannel_ledger_dir = \"d\"\n[[sites]]\nid = 1\n\
                   address = \"127.0.0.1:1\"\nserver_name = \"s\"\nadmin = \"127.0.0.1:1\"\n";
    let secret = "00".repeat(32);
    let keys = format!("keys = [{{ key_id = 1, kind = \"hmac-sha256\", secret = \"{secret}\" }}]");
    fs::write(file("gateway.toml"), gateway).unwrap();
    fs::write(file("merchants.toml"), format!("[[merchants]]\nid = \"M1\"\n{keys}\n")).unwrap();
    fs::write(file("http.token"), "secret\n").unwrap();
    fs::write(file("other.token"), "other\n").unwrap();
    dir
}

fn file(dir: &tempfile::TempDir, name: &str) -> PathBuf {
    dir.path().join(name)
}

/// Sends 200 payments. Returns the output, and the report if there is one.
fn run(dir: &tempfile::TempDir, url: &str, more: &[&str]) -> (Output, Value) {
    // A generator that waits for the CPU declares its run invalid.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();
    let json = file(dir, "run.json");
    drop(fs::remove_file(&json));
    let mut loadgen = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    loadgen.args(["run", "--rate", "200", "--duration", "1", "--warmup", "0", "--http", url]);
    loadgen.args(["--config", "gateway.toml", "--json", "run.json"]).args(more);
    let output = loadgen.current_dir(dir).env("SSL_CERT_FILE", "system.pem").output().unwrap();
    (output, fs::read(json).map_or(Value::Null, |json| serde_json::from_slice(&json).unwrap()))
}

fn assert_stops((output, report): (Output, Value), cause: &str) {
    assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    assert_eq!((output.status.code(), report), (Some(3), Value::Null), "{output:?}");
}

#[test]
fn each_planned_payment_is_made_once_over_http() {
    let dir = files();
    // A stall of the host makes a run invalid, which is neither a pass nor a failure.
    let valid = (0..30).find_map(|_| {
        let (mock, port) = Mock::default().start();
        let address = format!("127.0.0.1:{port}");
        let (output, report) = run(&dir, &address, &[]);
        assert_eq!(mock.paid.lock().unwrap().len(), 200, "{output:?}");
        assert_eq!(report["by_state"]["PAID"], 200, "{report:#}");
        let is_late = String::from_utf8_lossy(&output.stderr).contains("was the bottleneck");
        assert_eq!(output.status.code(), Some(if is_late { 5 } else { 0 }), "{output:?}");
        (!is_late).then_some(address)
    });
    let address = valid.expect("a valid run");
    assert_stops(run(&dir, &address, &["--token", "other.token"]), "unknown API token");
}

#[test]
fn a_load_balancer_gets_its_host_name_and_its_404_stops_the_run() {
    let (dir, (_, port)) =
        (files(), Mock { only_host: Some("localhost"), ..Mock::default() }.start());
    assert_stops(run(&dir, &format!("127.0.0.1:{port}"), &[]), "status 404");
    let (output, report) = run(&dir, &format!("localhost:{port}"), &[]);
    assert_eq!(report["by_state"]["PAID"], 200, "{output:?}");
}

#[test]
fn a_load_balancers_responses_are_counted_under_their_status() {
    let (dir, (_, port)) = (files(), Mock { payments_max: Some(50), ..Mock::default() }.start());
    let address = format!("127.0.0.1:{port}");
    let (output, report) = run(&dir, &address, &[]);
    assert_eq!(report["by_code"], serde_json::json!({ "OK": 50, "HTTP_429": 150 }), "{output:?}");
    assert_eq!([&report["refused"], &report["unanswered"]], [150, 0], "{output:?}");

    let (output, _) = run(&dir, &address, &[]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("no request succeeded (responses: HTTP_429 200)"), "{output:?}");
}

#[test]
fn https_trusts_the_systems_cas_or_only_the_given_one() {
    let (dir, ca) = (files(), Ca::new().unwrap());
    ca.issue(dir.path(), "server", &CertificateSpec::valid("localhost")).unwrap();
    fs::write(file(&dir, "ca.pem"), ca.pem()).unwrap();
    fs::write(file(&dir, "other.pem"), Ca::new().unwrap().pem()).unwrap();
    let chain = loadgen_common::tls::certificates(&file(&dir, "server.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(file(&dir, "server.key")).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
    let (_, port) = Mock { tls: Some(Arc::new(tls)), ..Mock::default() }.start();
    let url = format!("https://localhost:{port}");

    assert_stops(run(&dir, &url, &[]), "invalid peer certificate");
    let (output, report) = run(&dir, &url, &["--ca", "ca.pem"]);
    assert_eq!(report["by_state"]["PAID"], 200, "{output:?}");

    fs::write(file(&dir, "system.pem"), ca.pem()).unwrap();
    assert_stops(run(&dir, &url, &["--ca", "other.pem"]), "invalid peer certificate");
    let (output, report) = run(&dir, &url, &[]);
    assert_eq!(report["by_state"]["PAID"], 200, "{output:?}");
}
