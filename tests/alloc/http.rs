//! The HTTP thread's allocations for a payment, at a site that runs in this process.

use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use switch::config::Config;
use switch::signals::Signals;
use tests::caller::payment;
use tests::{Deployment, wait_until};

/// A lone payment needs 22 allocations, including its own QUIC packets. On a slow host, an
/// acknowledgement may arrive separately.
const ALLOCATIONS_MAX: u64 = 24;
const PAYMENTS: usize = 200;

pub(super) fn check() {
    let deployment = Deployment::init(1);
    deployment.set("http.threads", 1);
    let _channel = deployment.channel(&["--latency=0ms"]);
    let (config, signals) = (Config::load(&deployment.site_file(1)).unwrap(), Signals::listen());
    let site = std::thread::spawn(|| switch::serve::serve(config, signals.unwrap()));
    let ready = || tests::http::get(&deployment.admin_address(1), "/ready");
    wait_until("the site is ready", || ready().is_ok_and(|it| it.status == 200));

    let mut stream = BufReader::new(TcpStream::connect(deployment.http_address()).unwrap());
    let token = deployment.read("http.token");
    let counts = (0..PAYMENTS).map(|index| {
        let before = super::allocations();
        pay(&mut stream, token.trim(), index);
        super::allocations() - before
    });
    // The thread's warm-up and its periodic work only add to a count.
    let least = counts.min().unwrap();
    println!("{least} allocations for an HTTP payment");

    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM)
        .unwrap();
    site.join().unwrap().unwrap();
    assert!((1..=ALLOCATIONS_MAX).contains(&least));
}

fn pay(stream: &mut BufReader<TcpStream>, token: &str, index: usize) {
    let fields = json!({ "method": "WALLET", "scene": "APP", "payer_token": "tok_1" });
    let body = payment(fields).to_string();
    let request = format!(
        "PUT /v1/payments/M000001/sale-{index} HTTP/1.1\r\nHost: site\r\n\
         Authorization: Bearer {token}\r\nPrefer: wait=60\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.get_mut().write_all(request.as_bytes()).unwrap();
    let head = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    let length = head.filter_map(|it| it.strip_prefix("content-length: ")?.parse().ok()).last();
    let mut body = vec![0; length.unwrap()];
    stream.read_exact(&mut body).unwrap();
    assert!(body.starts_with(br#"{"state":"PAID""#), "{}", String::from_utf8_lossy(&body));
}
