//! Tokens and webhooks that change under load, and receivers that are in trouble.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::cluster::Cluster;
use tests::http::get;
use tests::{Deployment, Process, done, text, wait_until};

use crate::http::Caller;
use crate::shop::{ACCEPTED, SECRET, Shop, pay};

const NEW_SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";
/// The token `second`, and its entry.
const TOKEN: &str = "\n[[tokens]]\nname = \"second\"\nmerchants = [\"*\"]\n\
    sha256 = \"16367aacb67a4a017c8da8ab95682ccb390863780f7114dda0a0e0c55644c7c4\"\n";

/// An HTTP API server's process, and the configuration file that it reloads.
pub struct Reloader<'a> {
    process: &'a Process,
    path: PathBuf,
    /// The file as it was at the start.
    original: String,
}

impl<'a> Reloader<'a> {
    pub fn new(process: &'a Process, path: PathBuf) -> Self {
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        Self { process, original: std::fs::read_to_string(&path).unwrap(), path }
    }

    /// Reloads with `tables` appended to the original file, and waits for `message` in the log.
    fn reload(&self, tables: &str, message: &str) {
        let count = || self.process.printed().matches(message).count();
        let before = count();
        std::fs::write(&self.path, format!("{}{tables}", self.original)).unwrap();
        self.process.signal("HUP");
        wait_until(message, || count() > before);
    }

    pub fn apply(&self, tables: &str) {
        self.reload(tables, "reload: tokens and webhooks updated");
    }
}

pub fn signed(table: &str) -> String {
    format!("{table}secret = \"{SECRET}\"\n")
}

/// Sums, over all sites, the metric samples whose name and labels contain all `parts`.
pub fn sum(deployment: &Deployment, sites: u8, parts: &[&str]) -> u64 {
    let pages: String = (1..=sites).map(|site| deployment.metrics(site)).collect();
    let samples = pages.lines().filter(|line| line.starts_with("payswitch_"));
    let samples = samples.filter(|line| parts.iter().all(|part| line.contains(part)));
    samples.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

/// Disables redelivery, so that the test detects any event that a server drops.
fn without_repeats(deployment: &Deployment) {
    deployment.set("engine.event_retry_ms", 3_600_000);
}

/// Adds a token and a webhook, replaces its secret, moves it, and removes the token.
fn change_under_load(deployment: &Deployment, server: &Reloader<'_>) {
    let (shop, moved) = (Shop::open(), Shop::with_tls(deployment));
    let caller = Caller::new(deployment);
    let second = Caller { authorization: "Bearer second".to_owned(), ..caller.clone() };
    let is_known = || second.send("GET", "none", "").status != 401;
    let changes = || {
        pay(&caller, "early");
        let first = format!("{TOKEN}{}", signed(&shop.table("shop", "*")));
        let lost = format!("{}ca = \"lost.pem\"\n", signed(&moved.table("other", "M000002")));
        server.reload(&format!("{first}{lost}"), "lost.pem");
        server.reload(&format!("{first}[[tokens"), "not valid TOML");
        assert!(!is_known() && shop.messages().is_empty(), "all or nothing");

        server.apply(&first);
        assert!(is_known() && shop.receive("early").is_signed_with(SECRET));
        let new = format!("secret = \"{NEW_SECRET}\"\n");
        server.apply(&format!("{}{new}old_secret = \"{SECRET}\"\n", shop.table("shop", "*")));
        assert!(!is_known());
        pay(&caller, "both");
        let both = shop.receive("both");
        assert!(both.is_signed_with(SECRET) && both.is_signed_with(NEW_SECRET));

        server.apply(&format!("{}{new}ca = \"certs/ca.pem\"\n", moved.table("shop", "*")));
        pay(&caller, "new");
        let new = moved.receive("new");
        assert!(!new.is_signed_with(SECRET) && new.is_signed_with(NEW_SECRET));
    };
    let is_over = AtomicBool::new(false);
    let paid = std::thread::scope(|scope| {
        let ids = (0..).map(|at| format!("load-{at}"));
        let ids = ids.take_while(|_| !is_over.load(Ordering::Relaxed));
        let load = scope.spawn(|| ids.inspect(|it| pay(&caller, it)).collect::<Vec<_>>());
        let changed = scope.spawn(changes).join();
        is_over.store(true, Ordering::Relaxed);
        changed.unwrap();
        load.join().unwrap()
    });
    wait_until("every payment's event has arrived", || {
        let messages = [shop.messages(), moved.messages()].concat();
        paid.iter().all(|id| messages.iter().any(|it| it.order_id == *id))
    });
    let printed = server.process.printed();
    assert!([SECRET, NEW_SECRET].iter().all(|secret| !printed.contains(&secret[6..])));
}

/// Leaves events without a subscriber, without a webhook, and with one that fails. Sites must tell
/// the three apart: their alarms rest on these gauges.
fn let_events_wait(deployment: &Deployment, sites: u8, server: &Reloader<'_>) {
    let (shop, caller) = (Shop::open(), Caller::new(deployment));
    let gauges: [&[&str]; 3] = [
        &["_events_unsubscribed{"],
        &["_events_without_webhook{"],
        &["_webhook_stalled{", "webhook=\"till\""],
    ];
    let only = |raised: Option<usize>| {
        wait_until(&format!("only gauge {raised:?} is raised"), || {
            (0..3).all(|at| (sum(deployment, sites, gauges[at]) > 0) == (raised == Some(at)))
        });
    };
    server.apply("");
    pay(&caller, "waits");
    only(Some(0));
    shop.respond_with("500 Internal Server Error");
    server.apply(&signed(&shop.table("till", "*")));
    only(Some(2));
    let status = done(&deployment.admin(&["status"]));
    assert!(!status.contains("webhook till"), "five minutes have not passed: {status}");
    // The server leaves younger events to other gateways.
    wait_until("the event has aged", || sum(deployment, 1, &["_outbox_age_seconds{"]) > 11);
    server.apply(&signed(&shop.table("till-2", "M000002")));
    only(Some(1));
    shop.respond_with(ACCEPTED);
    server.apply(&signed(&shop.table("till", "*")));
    shop.receive("waits");
    only(None);
}

#[test]
fn a_site_changes_tokens_and_webhooks_without_a_loss() {
    let deployment = Deployment::init(2);
    without_repeats(&deployment);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let server = Reloader::new(&switch, deployment.site_file(1));
    change_under_load(&deployment, &server);
    assert_eq!(deployment.labelled_metric("tls_reloads_total", "result=\"refused\""), 2);
}

#[test]
fn a_standalone_server_reloads_without_a_loss_and_sites_know_why_events_wait() {
    let mut cluster = Cluster::init(3, 2);
    without_repeats(&cluster.deployment);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let process = cluster.deployment.api_server();
    let server = Reloader::new(&process, cluster.deployment.file("http.toml"));
    change_under_load(&cluster.deployment, &server);
    let_events_wait(&cluster.deployment, 3, &server);
}

#[test]
fn a_receiver_that_requests_a_pause_gets_nothing_until_it_ends_and_then_everything() {
    let deployment = Deployment::init(1);
    without_repeats(&deployment);
    let shop = Shop::open();
    deployment.add(&signed(&shop.table("shop", "*")));
    let _running = (deployment.channel(&[]), deployment.serve());
    let caller = Caller::new(&deployment);
    shop.respond_with("429 Too Many Requests\r\nRetry-After: 3");
    pay(&caller, "refused");
    wait_until("the API server has read the response", || {
        get(&caller.address, "/metrics").unwrap().body.contains("result=\"not_taken\"} 1")
    });
    shop.respond_with(ACCEPTED);
    let ids = ["a", "b", "c"];
    ids.iter().for_each(|id| pay(&caller, id));
    let paused_at = shop.messages()[0].at;
    for id in ids.into_iter().chain(["refused"]) {
        // A slow machine only adds to the delay, so this cannot fail spuriously.
        assert!(shop.receive(id).at >= paused_at + Duration::from_secs(3), "{id}");
    }
}

#[test]
fn check_reads_the_ca_of_a_webhook() {
    let deployment = Deployment::init(1);
    let table = signed(&Shop::with_tls(&deployment).table("shop", "*"));
    deployment.add(&table).set("webhooks[0].ca", "lost.pem");
    let rejected = deployment.check(1);
    assert!(rejected.status.code() == Some(2) && text(&rejected).contains("lost.pem"));
    deployment.set("webhooks[0].ca", "certs/ca.pem");
    done(&deployment.check(1));
}
