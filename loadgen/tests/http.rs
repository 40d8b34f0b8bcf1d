//! `loadgen run --http` against a mock front.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::Value;

/// Paths that were asked for with PUT.
type Paid = Arc<Mutex<BTreeSet<String>>>;

/// Answers every payment until the peer goes away; the third of each connection with a lost
/// connection.
fn play(stream: TcpStream, paid: &Paid) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut writer = stream;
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
        let (status, answer) = if !known {
            (401, "{\"code\":\"UNAUTHORISED\",\"detail\":\"unknown API token\"}")
        } else if let Some(path) = head[0].strip_prefix("put ") {
            let order: Value = serde_json::from_slice(&body).unwrap();
            assert!(order["amount"].is_u64() && order["time_expire"].is_u64(), "{order}");
            paid.lock().unwrap().insert(path.to_owned());
            if nth == 3 {
                return None;
            }
            (200, "{\"state\":\"PAID\"}")
        } else {
            (404, "{\"code\":\"ORDER_NOT_FOUND\"}")
        };
        let length = answer.len();
        write!(writer, "HTTP/1.1 {status} x\r\nContent-Length: {length}\r\n\r\n{answer}").ok()?;
    }
    None
}

#[test]
fn the_plan_is_paid_over_http_and_each_payment_once() {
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

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let paid = Paid::default();
    let played = Arc::clone(&paid);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let paid = Arc::clone(&played);
            thread::spawn(move || play(stream, &paid));
        }
    });
    let run = |more: &[&str]| -> Output {
        let mut loadgen = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        loadgen.args(["run", "--rate", "200", "--duration", "1", "--warmup", "0", "--config"]);
        loadgen.arg(file("gateway.toml")).args(["--http", &address]).args(more).output().unwrap()
    };
    let json = file("run.json");
    let output = run(&["--json", json.to_str().unwrap()]);
    let text = format!("{output:?}");
    assert!(output.status.success(), "{text}");
    assert_eq!(paid.lock().unwrap().len(), 200, "{text}");
    let report = fs::read_to_string(json).unwrap();
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["by_state"]["PAID"], 200, "{report:#}");

    let refused = run(&["--token", file("other.token").to_str().unwrap()]);
    assert!(format!("{refused:?}").contains("unknown API token"), "{refused:?}");
}
