//! Tokens and webhooks that change under load, and receivers that are in trouble.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tests::cluster::Cluster;
use tests::http::get;
use tests::{Deployment, Process, done, text, wait_until};

use crate::http::Caller;
use crate::shop::{SECRET, Shop, TAKEN, pay};

const NEW_SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";
/// The token `second`, and its entry.
const TOKEN: &str = "\n[[tokens]]\nname = \"second\"\nmerchants = [\"*\"]\n\
    sha256 = \"16367aacb67a4a017c8da8ab95682ccb390863780f7114dda0a0e0c55644c7c4\"\n";

/// A front's file, and the process that reads it.
pub struct Front<'a> {
    process: &'a Process,
    path: PathBuf,
    /// The file as it was at the start.
    first: String,
}

impl<'a> Front<'a> {
    pub fn new(process: &'a Process, path: PathBuf) -> Self {
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        Self { process, first: std::fs::read_to_string(&path).unwrap(), path }
    }

    /// Reloads with these tables after the first ones, and waits until the front says this.
    fn reload(&self, tables: &str, says: &str) {
        let said = || self.process.printed().matches(says).count();
        let before = said();
        std::fs::write(&self.path, format!("{}{tables}", self.first)).unwrap();
        self.process.signal("HUP");
        wait_until(says, || said() > before);
    }

    pub fn takes(&self, tables: &str) {
        self.reload(tables, "reload: tokens and webhooks updated");
    }
}

pub fn signed(table: &str) -> String {
    format!("{table}secret = \"{SECRET}\"\n")
}

/// The sum of a metric's samples at all sites, of those whose name and labels contain all `words`.
pub fn sum(deployment: &Deployment, sites: u8, words: &[&str]) -> u64 {
    let pages: String = (1..=sites).map(|site| deployment.metrics(site)).collect();
    let samples = pages.lines().filter(|line| line.starts_with("payswitch_"));
    let samples = samples.filter(|line| words.iter().all(|word| line.contains(word)));
    samples.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

/// The sites repeat no event within a test, so one that a front drops is missed.
fn without_repeats(deployment: &Deployment) {
    deployment.set("engine.event_retry_ms", 3_600_000);
}

/// Adds a token and a webhook, replaces its secret, moves it, and takes the token away again.
fn change_under_load(deployment: &Deployment, front: &Front<'_>) {
    let (shop, moved) = (Shop::open(), Shop::with_tls(deployment));
    let caller = Caller::new(deployment);
    let second = Caller { authorization: "Bearer second".to_owned(), ..caller.clone() };
    let is_known = || second.ask("GET", "none", "").status != 401;
    let changes = || {
        pay(&caller, "early");
        let first = format!("{TOKEN}{}", signed(&shop.table("shop", "*")));
        let lost = format!("{}ca = \"lost.pem\"\n", signed(&moved.table("other", "M000002")));
        front.reload(&format!("{first}{lost}"), "lost.pem");
        front.reload(&format!("{first}[[tokens"), "not valid TOML");
        assert!(!is_known() && shop.messages().is_empty(), "all or nothing");

        front.takes(&first);
        assert!(is_known() && shop.takes("early").is_signed_with(SECRET));
        let new = format!("secret = \"{NEW_SECRET}\"\n");
        front.takes(&format!("{}{new}old_secret = \"{SECRET}\"\n", shop.table("shop", "*")));
        assert!(!is_known());
        pay(&caller, "both");
        let both = shop.takes("both");
        assert!(both.is_signed_with(SECRET) && both.is_signed_with(NEW_SECRET));

        front.takes(&format!("{}{new}ca = \"certs/ca.pem\"\n", moved.table("shop", "*")));
        pay(&caller, "new");
        let new = moved.takes("new");
        assert!(!new.is_signed_with(SECRET) && new.is_signed_with(NEW_SECRET));
    };
    let is_over = AtomicBool::new(false);
    let paid = std::thread::scope(|scope| {
        let numbers = (0..).map(|at| format!("load-{at}"));
        let numbers = numbers.take_while(|_| !is_over.load(Ordering::Relaxed));
        let load = scope.spawn(|| numbers.inspect(|it| pay(&caller, it)).collect::<Vec<_>>());
        let changed = scope.spawn(changes).join();
        is_over.store(true, Ordering::Relaxed);
        changed.unwrap();
        load.join().unwrap()
    });
    wait_until("every payment's event has arrived", || {
        let messages = [shop.messages(), moved.messages()].concat();
        paid.iter().all(|number| messages.iter().any(|it| it.number == *number))
    });
    let printed = front.process.printed();
    assert!([SECRET, NEW_SECRET].iter().all(|secret| !printed.contains(&secret[6..])));
}

/// Leaves events without a subscriber, without a webhook, and with one that fails. Sites must tell
/// the three apart: their alarms rest on these gauges.
fn let_events_wait(deployment: &Deployment, sites: u8, front: &Front<'_>) {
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
    front.takes("");
    pay(&caller, "waits");
    only(Some(0));
    shop.answers("500 Internal Server Error");
    front.takes(&signed(&shop.table("till", "*")));
    only(Some(2));
    let status = done(&deployment.admin(&["status"]));
    assert!(!status.contains("webhook till"), "five minutes have not passed: {status}");
    // The front leaves younger events to other gateways.
    wait_until("the event has aged", || sum(deployment, 1, &["_outbox_age_seconds{"]) > 11);
    front.takes(&signed(&shop.table("till-2", "M000002")));
    only(Some(1));
    shop.answers(TAKEN);
    front.takes(&signed(&shop.table("till", "*")));
    shop.takes("waits");
    only(None);
}

#[test]
fn a_site_changes_tokens_and_webhooks_without_a_loss() {
    let deployment = Deployment::init(2);
    without_repeats(&deployment);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let front = Front::new(&switch, deployment.site_file(1));
    change_under_load(&deployment, &front);
    assert_eq!(deployment.labelled_metric("tls_reloads_total", "result=\"refused\""), 2);
}

#[test]
fn so_does_a_front_of_its_own_and_the_sites_know_why_its_events_wait() {
    let mut cluster = Cluster::init(3, 2);
    without_repeats(&cluster.deployment);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let process = cluster.deployment.http_front();
    let front = Front::new(&process, cluster.deployment.file("http.toml"));
    change_under_load(&cluster.deployment, &front);
    let_events_wait(&cluster.deployment, 3, &front);
}

#[test]
fn a_receiver_that_asks_for_a_pause_gets_nothing_until_its_end_and_then_everything() {
    let deployment = Deployment::init(1);
    without_repeats(&deployment);
    let shop = Shop::open();
    deployment.add(&signed(&shop.table("shop", "*")));
    let _running = (deployment.channel(&[]), deployment.serve());
    let caller = Caller::new(&deployment);
    shop.answers("429 Too Many Requests\r\nRetry-After: 3");
    pay(&caller, "refused");
    wait_until("the front has read the answer", || {
        get(&caller.address, "/metrics").unwrap().body.contains("result=\"not_taken\"} 1")
    });
    shop.answers(TAKEN);
    let numbers = ["a", "b", "c"];
    numbers.iter().for_each(|number| pay(&caller, number));
    let asked_at = shop.messages()[0].at;
    for number in numbers.into_iter().chain(["refused"]) {
        // A slow machine can only make this truer.
        assert!(shop.takes(number).at >= asked_at + Duration::from_secs(3), "{number}");
    }
}

#[test]
fn check_reads_the_authority_of_a_webhook() {
    let deployment = Deployment::init(1);
    let table = signed(&Shop::with_tls(&deployment).table("shop", "*"));
    deployment.add(&table).set("webhooks[0].ca", "lost.pem");
    let refused = deployment.check(1);
    assert!(refused.status.code() == Some(2) && text(&refused).contains("lost.pem"));
    deployment.set("webhooks[0].ca", "certs/ca.pem");
    done(&deployment.check(1));
}
